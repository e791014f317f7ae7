//! The commands in the log, and their replies.

use domain::change::{Change, Outcome, Refusal, Renewal, Session};
use domain::codec::{self, CodecError};
use domain::config::{
    FORMER_NAMES, IDENTITIES, REQUIRED_LEVELS, REVOKED_TOKENS, SealedValue, TARGETS,
};
use domain::event::{Event, EventKind};
use domain::keys_version::KeysVersion;
use domain::level::{
    AUTHOR_LEVEL, BOUND_LEVEL, ENCRYPTION_LEVEL, EVENTS_LEVEL, FALLBACK_LEVEL, FEED_LEVEL,
    HISTORY_LEVEL, IDENTITY_LEVEL, KEY_ID_LEVEL, KEYED_LEVEL, LOWEST_LEVEL, NAMED_LEVEL,
    RETENTION_LEVEL, SCALE_LEVEL, SIGN_OUT_LEVEL, USAGE_LEVEL,
};
use domain::policy::StoragePolicy;
use domain::record::{RepairSettings, ScanRow};
use domain::registry::{LossCause, NodeLabels};
use domain::secret::{CredentialState, Sealed};
use domain::stripe::{ClassUnit, Unit};
use domain::usage::Quota;
use domain::{BucketName, ChunkId, ClassId, Incarnation, LogPosition, NodeId};
use serde::{Deserialize, Serialize};

/// The content of one log entry: commands that are applied in order, in one transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// Wall clock of the leader, in milliseconds. Only stored as data.
    pub now_ms: u64,
    /// Monotonic time of the leader since it was elected, plus the ticks in the tables then. Only
    /// used for timeouts.
    pub ticks_ms: u64,
    /// The term in which the commands were planned. A later term refuses them. `None` if they are
    /// valid in any term.
    pub expected_term: Option<u64>,
    /// The commands. The position of a command is its slot.
    pub commands: Vec<Command>,
}

impl Batch {
    /// Encodes the entry.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes an entry.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(bytes)
    }
}

/// A chunk or stripe without references.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Garbage {
    /// The position at which it lost the last reference.
    pub since: LogPosition,
    /// Its storage class.
    pub class: ClassId,
    /// The chunk or stripe.
    pub unit: Unit,
}

/// A deterministic step of the state machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The cluster's first command: gives it its id. Later ones change nothing.
    InitCluster {
        /// Drawn by the coordinator that initializes the cluster.
        cluster_id: u128,
    },
    /// A change that a gateway has requested.
    Change {
        /// The lease and the number of the request.
        session: Session,
        /// The change.
        change: Change,
    },
    /// Opens a lease.
    OpenLease {
        /// A name for people.
        holder: String,
        /// Log index that was applied when the lease was requested. It is the first floor.
        known: u64,
    },
    /// Keeps a lease, raises its floor, and names the bodies that its holder is reading.
    RenewLease {
        /// Id of the lease.
        lease: LogPosition,
        /// Everything that its holder still needs.
        renewal: Renewal,
    },
    /// Ends a lease.
    CloseLease {
        /// Id of the lease.
        lease: LogPosition,
    },
    /// Removes a lease that was not renewed in time.
    ExpireLease {
        /// Id of the lease.
        lease: LogPosition,
        /// Time without a renewal, in milliseconds of ticks.
        after_ms: u64,
    },
    /// Does nothing. A delete waits until all floors have passed its log index.
    Barrier,
    /// Registers a node by its address.
    AddNode {
        /// The address, which is also the name for placement.
        addr: String,
    },
    /// Records the incarnation of a node that has none yet.
    StampNode {
        /// Number of the node.
        node: NodeId,
        /// The incarnation of its directory.
        incarnation: Incarnation,
    },
    /// Records the next witness of a node's directory before the directory gets it, or that it was
    /// stored (see `domain::registry`).
    WitnessNode {
        /// The node.
        node: NodeId,
        /// The incarnation of its directory.
        incarnation: Incarnation,
        /// Its boot counter.
        boot: u64,
        /// The witness that the directory shows now.
        shown: u64,
        /// The one that it gets next; the same if it has just stored one.
        next: u64,
    },
    /// Records that a data node has seen newer metadata than these.
    MarkOutdated {
        /// The reason, and what the operator can do.
        reason: String,
    },
    /// Records that a node's directory was rolled back or formatted again. Its answers stop
    /// counting, and its replicas are missing.
    LoseNode {
        /// Number of the node.
        node: NodeId,
        /// The lost incarnation. If the node has another one by now, nothing changes.
        incarnation: Incarnation,
        /// The stamp of the directory.
        cause: LossCause,
    },
    /// Accepts a new directory of a node. Replicas of earlier incarnations are missing.
    ReplaceNode {
        /// Number of the node.
        node: NodeId,
        /// The incarnation of the new directory.
        incarnation: Incarnation,
    },
    /// Accepts the directory of a lost node again, because it is the same as before. Its replicas
    /// count again.
    ReturnNode {
        /// Number of the node.
        node: NodeId,
        /// The incarnation of the directory.
        incarnation: Incarnation,
    },
    /// Changes a node's labels.
    LabelNode {
        /// Address of the node.
        addr: String,
        /// The new labels.
        labels: NodeLabels,
    },
    /// Records a node's new address. It keeps its name, and so its chunks.
    MoveNode {
        /// The old address.
        addr: String,
        /// The new address.
        to: String,
    },
    /// Removes a node that has no replica, unless too few nodes would remain.
    RemoveNode {
        /// Address of the node.
        addr: String,
        /// Number of nodes that must remain.
        copies: u8,
    },
    /// Adds a URL key as the primary one, if there is no key yet.
    SeedUrlKey {
        /// Name of the key.
        kid: String,
        /// Its sealed secret.
        secret: Sealed,
    },
    /// Adds a URL key, or changes the secret of an existing one.
    PutUrlKey {
        /// Name of the key.
        kid: String,
        /// Its sealed secret.
        secret: Sealed,
        /// `true` if new URLs are signed with it from now on.
        primary: bool,
    },
    /// Replaces a URL key's sealed secret, if it is still `was`.
    ResealUrlKey {
        /// Name of the key.
        kid: String,
        /// The secret under the old sealing key.
        was: Sealed,
        /// The same secret under the new one.
        secret: Sealed,
    },
    /// Removes a URL key that is neither the primary nor the last.
    RemoveUrlKey {
        /// Name of the key.
        kid: String,
    },
    /// Adds an S3 credential, or replaces the one with this access key id.
    PutCredential {
        /// The access key id.
        access_key: String,
        /// Its sealed secret.
        secret: Sealed,
        /// Name of the user.
        user: String,
        /// Whether the credential is active or disabled.
        state: CredentialState,
    },
    /// Removes an S3 credential.
    RemoveCredential {
        /// The access key id.
        access_key: String,
    },
    /// Removes the last extent of a body in the trash, with its references. If no extent is left,
    /// removes the body too. Refused while a read may need the body.
    EmptyTrash {
        /// Log position at which it lost its last object.
        since: LogPosition,
        /// Id of the body.
        body: LogPosition,
    },
    /// Plans chunks and stripes again, after the nodes have changed.
    Review {
        /// The chunks and stripes, at most [`MAX_UNITS`](crate::MAX_UNITS).
        units: Vec<ClassUnit>,
        /// The progress of the pass that has found them.
        scan: Option<ScanRow>,
    },
    /// Removes the records of garbage, and the replicas that are not needed from other records.
    Release {
        /// Units whose references or replicas have changed since this log index are left alone.
        seen: u64,
        /// No lease may rely on anything before this log index.
        barrier: u64,
        /// The chunks and stripes, at most [`MAX_UNITS`](crate::MAX_UNITS).
        units: Vec<ClassUnit>,
    },
    /// Stores the progress of the pass that verifies all files.
    SaveScrub {
        /// The progress.
        scan: ScanRow,
    },
    /// Pauses repairs, or changes their speed.
    SetRepair {
        /// The new settings.
        settings: RepairSettings,
    },
    /// Lets placement choose other nodes for everything on a node, or undoes that.
    DrainNode {
        /// Its address.
        addr: String,
        /// `false` to undo.
        drain: bool,
        /// Default number of replicas of a chunk. At least this many other nodes must remain.
        copies: u8,
    },
    /// Holds or allows deletes.
    HoldDeletes {
        /// The reason for the hold. `None` releases it.
        reason: Option<String>,
    },
    /// Sets the policy of a bucket. An empty policy removes it.
    SetBucketPolicy {
        /// The bucket.
        bucket: BucketName,
        /// The new policy.
        policy: StoragePolicy,
    },
    /// Records that nodes have stored a reference to a backup of the metadata. Only the newest ones
    /// are kept.
    ConfirmBackup {
        /// The body of the backup.
        body: LogPosition,
        /// Number of these nodes.
        nodes: u32,
    },
    /// Records that all voters know level 3. Later levels use [`Command::RaiseLevelTo`].
    RaiseLevel,
    /// Records events that only the leader can see.
    Record {
        /// What has happened.
        events: Vec<Event>,
    },
    /// Records that all voters know a level. The level is part of the command, so that all versions
    /// that apply it record the same.
    RaiseLevelTo {
        /// The level, at least [`NAMED_LEVEL`].
        level: u32,
    },
    /// Refuses leases to gateways below a level from now on. Is refused itself while such a gateway
    /// has a lease. Must succeed before the first use of a feature that they would ignore.
    RequireGateways {
        /// The level of the feature.
        level: u32,
    },
    /// Gives a node that was never stamped the number that its directory has. After a restore, the
    /// directory may have been added since the backup.
    RenumberNode {
        /// Its present number.
        node: NodeId,
        /// The number in the stamp. A node with this number that was never stamped gets the other.
        to: NodeId,
    },
    /// Gives a node the address at which its directory has answered. Another node that has this
    /// address gets the former one. If that node never had a directory, it is removed.
    FoundNode {
        /// Number of the node.
        node: NodeId,
        /// The address.
        addr: String,
    },
    /// Writes rows of the configuration. It requires gateways of its level.
    SetConfig {
        /// Nothing is written if the revision of the keys is another one by now.
        seen: u64,
        /// Paths and contents.
        rows: Vec<(String, SealedValue)>,
    },
    /// Counts the next rows of a bucket from before [`USAGE_LEVEL`]. Replies [`Reply::More`] until
    /// the count is complete.
    CountUsage {
        /// The bucket.
        bucket: BucketName,
        /// The number of rows. The parts of an upload are counted together, so it can be more.
        rows: u16,
    },
    /// Replaces the quota of a bucket. A limit requires gateways of this command's level.
    SetQuota {
        /// The bucket.
        bucket: BucketName,
        /// The new limits.
        quota: Quota,
    },
    /// Sets the most buckets that an account may have.
    SetBucketLimit {
        /// Accounts that have more keep them.
        limit: u64,
    },
    /// Records that the lists on the nodes name the log up to this piece.
    ConfirmBackupLog {
        /// Its last log index.
        last: u64,
    },
    /// Begins to give the existing objects of a bucket the redundancy of its policy, or stops that.
    SetRewrite {
        /// The bucket.
        bucket: BucketName,
        /// `true` to begin at the first key.
        is_on: bool,
    },
    /// Changes the history of a bucket, or a named cursor. It requires gateways of its level.
    SetFeed {
        /// The bucket.
        bucket: BucketName,
        /// The change.
        action: domain::feed::Action,
    },
    /// Removes the oldest versions and changes that a feed no longer keeps. Replies [`Reply::More`]
    /// if there may be others.
    TrimFeed {
        /// The bucket.
        bucket: BucketName,
        /// The id of the feed, which may be switched off.
        feed: LogPosition,
    },
    /// Gives up the oldest copies that [conversions](crate::conversions) have replaced.
    DropCopies {
        /// The log index up to which a restore would have the conversions.
        until: u64,
    },
    /// A [`Command::Change`] that is refused if there are newer keys.
    KeyedChange {
        /// The keys with which the gateway has checked the request.
        keys: KeysVersion,
        /// The lease and the number of the request.
        session: Session,
        /// The change.
        change: Change,
    },
}

impl Command {
    /// Returns whether an idle store writes this command too. Such entries are no reason for a
    /// backup or a checkpoint.
    pub fn is_routine(&self) -> bool {
        match self {
            Self::Change { change, .. } => matches!(
                change,
                Change::Confirm { .. } | Change::PutBackup(_) | Change::PutBackupLog { .. }
            ),
            Self::OpenLease { .. }
            | Self::RenewLease { .. }
            | Self::CloseLease { .. }
            | Self::ExpireLease { .. }
            | Self::Barrier
            | Self::WitnessNode { .. }
            | Self::SaveScrub { .. }
            | Self::ConfirmBackup { .. }
            | Self::ConfirmBackupLog { .. } => true,
            Self::InitCluster { .. }
            | Self::AddNode { .. }
            | Self::StampNode { .. }
            | Self::MarkOutdated { .. }
            | Self::LoseNode { .. }
            | Self::ReplaceNode { .. }
            | Self::ReturnNode { .. }
            | Self::LabelNode { .. }
            | Self::MoveNode { .. }
            | Self::RemoveNode { .. }
            | Self::SeedUrlKey { .. }
            | Self::PutUrlKey { .. }
            | Self::ResealUrlKey { .. }
            | Self::RemoveUrlKey { .. }
            | Self::PutCredential { .. }
            | Self::RemoveCredential { .. }
            | Self::EmptyTrash { .. }
            | Self::Review { .. }
            | Self::Release { .. }
            | Self::SetRepair { .. }
            | Self::DrainNode { .. }
            | Self::HoldDeletes { .. }
            | Self::SetBucketPolicy { .. }
            | Self::RaiseLevel
            | Self::Record { .. }
            | Self::RaiseLevelTo { .. }
            | Self::RequireGateways { .. }
            | Self::RenumberNode { .. }
            | Self::FoundNode { .. }
            | Self::SetConfig { .. }
            | Self::CountUsage { .. }
            | Self::SetQuota { .. }
            | Self::SetBucketLimit { .. }
            | Self::SetRewrite { .. }
            | Self::SetFeed { .. }
            | Self::TrimFeed { .. }
            | Self::DropCopies { .. }
            | Self::KeyedChange { .. } => false,
        }
    }

    /// Returns whether it changes objects, buckets or rights, so that a user would miss it.
    pub fn is_user_change(&self) -> bool {
        match self.change() {
            Some(change) => !matches!(
                change,
                Change::BeginBody { .. }
                    | Change::Append { .. }
                    | Change::Abort { .. }
                    | Change::Confirm { .. }
                    | Change::Report { .. }
                    | Change::PutBackup(_)
                    | Change::PutBackupLog { .. }
                    | Change::Rewrite(_)
                    | Change::Convert { .. }
            ),
            None => matches!(
                self,
                Self::PutUrlKey { .. }
                    | Self::RemoveUrlKey { .. }
                    | Self::PutCredential { .. }
                    | Self::RemoveCredential { .. }
                    | Self::SetBucketPolicy { .. }
                    | Self::SetConfig { .. }
                    | Self::SetQuota { .. }
                    | Self::SetBucketLimit { .. }
                    | Self::SetFeed { .. }
            ),
        }
    }

    /// Returns the change, if a gateway has requested this command.
    pub fn change(&self) -> Option<&Change> {
        match self {
            Self::Change { change, .. } | Self::KeyedChange { change, .. } => Some(change),
            _ => None,
        }
    }

    /// Returns the command that records `level`, which is at least [`EVENTS_LEVEL`].
    pub fn raise_level_to(level: u32) -> Self {
        if level < NAMED_LEVEL {
            Self::RaiseLevel
        } else {
            Self::RaiseLevelTo { level }
        }
    }

    /// Returns the level that a coordinator must have to apply this command. The leader only
    /// proposes it when all voters have this level (see `docs/adr/121-format-rule.md`).
    pub fn level(&self) -> u32 {
        match self {
            Self::Change { change, .. } => change.level(),
            Self::KeyedChange { change, .. } => change.level().max(KEYED_LEVEL),
            Self::Record { events }
                if events
                    .iter()
                    .any(|event| event.kind == EventKind::Administered) =>
            {
                RETENTION_LEVEL
            }
            Self::Record { events } if events.iter().any(|it| it.kind == EventKind::Changed) => {
                AUTHOR_LEVEL
            }
            Self::Record { .. } | Self::RaiseLevel => EVENTS_LEVEL,
            // The leader needs leases, too. So all voters must know the level of the gateways.
            Self::RaiseLevelTo { level } | Self::RequireGateways { level } => {
                NAMED_LEVEL.max(*level)
            }
            Self::RenumberNode { .. } | Self::FoundNode { .. } => NAMED_LEVEL,
            Self::SetConfig { rows, .. } => level_of_rows(rows),
            Self::CountUsage { .. } | Self::SetQuota { .. } | Self::SetBucketLimit { .. } => {
                USAGE_LEVEL
            }
            Self::ConfirmBackupLog { .. } | Self::SetRewrite { .. } => SCALE_LEVEL,
            Self::SetFeed {
                action: domain::feed::Action::Limit { .. },
                ..
            } => HISTORY_LEVEL,
            Self::SetFeed { .. } | Self::TrimFeed { .. } => FEED_LEVEL,
            Self::DropCopies { .. } => FALLBACK_LEVEL,
            Self::PutCredential { access_key, .. } if has_further_characters(access_key) => {
                KEY_ID_LEVEL
            }
            _ => LOWEST_LEVEL,
        }
    }
}

/// Returns whether only [`KEY_ID_LEVEL`] accepts the id of an access key.
pub(crate) fn has_further_characters(id: &str) -> bool {
    domain::secret::is_access_key_id(id) && !domain::secret::is_key_name(id)
}

/// Returns the level that a change of these rows of the configuration needs.
pub(crate) fn level_of_rows(rows: &[(String, SealedValue)]) -> u32 {
    let of_row = |path: &str| {
        if let Some(level) = path.strip_prefix(REQUIRED_LEVELS) {
            level.parse().unwrap_or(u32::MAX)
        } else if path.starts_with(REVOKED_TOKENS) {
            SIGN_OUT_LEVEL
        } else if path.starts_with(FORMER_NAMES) {
            BOUND_LEVEL
        } else if path.starts_with(TARGETS) {
            FEED_LEVEL
        } else if path.starts_with(IDENTITIES) {
            IDENTITY_LEVEL
        } else {
            ENCRYPTION_LEVEL
        }
    };
    let levels = rows.iter().map(|(path, _)| of_row(path));
    levels.max().unwrap_or(ENCRYPTION_LEVEL)
}

/// The reply to a command. It is the same on every coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Done, or there was nothing to do.
    Done,
    /// A change was carried out or refused.
    Changed(Result<Outcome, Refusal>),
    /// A lease was opened.
    Lease(LogPosition),
    /// The lease does not exist.
    LeaseGone,
    /// The number under which the node is registered.
    Node(NodeId),
    /// The command was refused, for this reason.
    Refused(String),
    /// The command names something that does not exist.
    NoSuch(String),
    /// Not finished: repeat the command.
    More,
    /// Files may be deleted.
    Released {
        /// Number of chunks and stripes that the command has looked at, from the first one.
        done: u32,
        /// Number of records that were removed or changed.
        changed: u64,
        /// Files that no record places on these nodes.
        files: Vec<(NodeId, ChunkId)>,
    },
}
