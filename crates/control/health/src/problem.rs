//! The list of everything that can be wrong with a store.
//!
//! A new problem needs a variant here, its [`severity`], a rule in `detect` or `advice`, and a
//! sentence in `text`. A *unit* is a chunk or a stripe.

pub(crate) mod latency;
pub(crate) mod moves;
pub(crate) mod severity;

use std::time::Duration;

use admin_api::endpoints::responses::DiskCondition;
use admin_api::status::health::HealthSummary;
use admin_api::status::warning::{Step, Warning};
use domain::Scheme;
use domain::failure_forecast::UploadProblem;
use domain::hold::{Hold, HoldCause};
use domain::member::{Address, DiskId};
use domain::moving::Amount;

use self::latency::{SlowDisk, SlowLink};
use self::moves::MoveProblem;
use crate::remedy::Remedy;

/// Something that an operator should know about a store.
///
/// A variant has a `step` if the right step depends on the rest of the cluster, so that it has to
/// be chosen when the problem is detected. The steps of all other variants follow from their
/// fields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant explains its fields")]
#[rustfmt::skip]
pub enum Problem {
    // The stored data.
    /// This many units cannot be read.
    Unreadable(u64),
    /// So many disks do not respond that all copies of some unit may be on them.
    MayBeUnreadable,
    /// The failure of one more disk, or else of one failure domain, can destroy some units.
    Critical { units: u64, by_one_disk: bool },
    /// This many units lack a copy or shard.
    Reduced(u64),
    /// This many units should have more copies than there are disks.
    TooFewDisks(u64),
    /// This many copies or shards are on disks that do not respond.
    Unreachable(u64),
    /// So many disks do not respond that their data is not rebuilt automatically.
    HalfUnreachable,
    /// A disk was used with newer metadata than the store has now, so the metadata is an old copy.
    Outdated,
    /// The disks have changed, and the placement of some units has not been recomputed yet.
    Unplanned,
    /// The files of these disks have not been compared with the metadata since their start. A disk
    /// that is still listing its files has its progress in percent.
    InventoryUnchecked(Vec<(Address, Option<u8>)>),
    /// The last comparison of each of these disks has failed with this error.
    InventoryCheckFailed(Vec<(Address, String)>),
    /// No chunk is deleted from the disks.
    OnHold { hold: Hold, needs_data_restore: bool },
    /// These disks belong to another cluster.
    OtherCluster(Vec<Address>),
    /// The gateway cannot decrypt an enabled KMS key.
    KeyLocked { key: String, error: String },
    /// These contents have not been fetched from the store from which their buckets move in.
    OnlyAtSource(Amount),
    /// That store lacks this many contents that have not been fetched.
    LostAtSource(u64),

    // The availability of the store.
    /// Uploads fail.
    UploadsFail(UploadProblem),
    /// The data could be read, but no server is ready for clients.
    NoServerReady,
    /// Some of the servers that should vote have not become voters yet.
    TooFewVoters { voters: usize, wanted: usize },
    /// A server with data does not respond, although the probes of its disks have not failed yet.
    ServerSilent(String),

    // The metadata and its backups.
    /// A coordinator takes no part in the Raft group.
    CoordinatorDown { address: Address, absence: Absence },
    /// The tables of a coordinator differ from those of another one.
    CoordinatorDiffers(Address),
    /// The disk under a coordinator's data directory is full.
    CoordinatorFull { address: Address, refuses_uploads: bool },
    /// The newest changes are only in the data directory, or only on the disks of its server.
    LogReplicaDegraded { is_on_disks: bool, error: String },
    /// The store has no current backup of its metadata.
    BackupFails(BackupFault),
    /// Too few disks are up for the next backup of the metadata.
    TooFewDisksForBackups,
    /// The backup of the metadata is from before a change of a secret or key.
    BackupOutdated,
    /// No operator has confirmed a copy of the generated cluster secret.
    SecretUnconfirmed,
    /// The last restore test has failed with this error.
    RestoreFails(String),
    /// The backup that ends with the log entry `index` has changes that a restore has left out.
    ChangesLeftOut { index: u64, written_ms: u64, hold: HoldCause, needs_data_restore: bool },
    /// A server has saved changes that the cluster has lost in a regression.
    ChangesLost { server: String, file: String, is_readable: bool, was_only_voter: bool },
    /// The store is close to an estimated limit, which the text names.
    NearLimit(String),
    /// The store exceeds the supported size, as the text explains.
    BeyondSupportedSize(String),

    // Other sites.
    /// The chunks have yet to be copied back after a restore.
    DataRestoreNeeded(Remedy),
    /// A restored store has yet to choose between its own state and that of its other sites.
    SitesDiverge { was_rolled_back: bool },
    /// Notifications and lifecycle rules are paused since a restore.
    RulesPaused { suspends_replicas: bool, is_rollback: bool },
    /// A backup at another site fails or is overdue.
    OffsiteBehind { name: String, fault: OffsiteFault },
    /// Several buckets are replicated into one.
    BucketsMerged(Merge),
    /// Some buckets have a mirror, and `without` others have none. With many readers, that number
    /// is only an upper bound.
    BucketsWithoutMirror { without: u64, all: u64, is_exact: bool },

    // Moves from other stores.
    /// The move of some buckets needs an operator.
    Move(MoveProblem),

    // Histories and the readers of feeds.
    /// A history is close to its limit in bytes.
    HistoryNearMaxBytes { bucket: String, kept_bytes: u64, max_bytes: u64 },
    /// The histories take more space than is still free.
    HistoryFillsDisks { bucket: String, kept_bytes: u64 },
    /// A history is close to its limit in changes, at which a strict one refuses more.
    HistoryNearMaxChanges { bucket: String, changes: u64, max_changes: u64, is_strict: bool },
    /// A reader of a bucket's changes is behind, or has lost some of them.
    Reader {
        bucket: String, kind: String, name: String, fault: ReaderFault, error: Option<String>,
    },

    // Disks.
    /// A disk accepts no new data.
    DiskFull(Address),
    /// The drain of a disk cannot proceed.
    DrainWaits { disk: Address, blocker: MoveBlocker },
    /// Missing copies can only be written to these disks, which cannot take them.
    RepairWaits(Vec<(Address, DiskBlocker)>),
    /// A disk of a running server does not work. It has no condition if the server lacks it.
    DiskFailed {
        disk: DiskId, condition: Option<DiskCondition>, error: Option<String>, step: Step,
    },
    /// A slot has another disk than the registered one.
    DiskChanged { disk: DiskId, content: DiskContent, step: Step },
    /// An empty disk is at the path of a removed one.
    DiskUnregistered { disk: DiskId, path: String, step: Step },
    /// A server has left out a directory that does not seem to be mounted, as `evidence` says.
    DiskNotMounted { server: String, evidence: String, step: Step },
    /// A server has left out a disk whose header it could not read.
    DiskUnreadable {
        server: String, path: String, condition: DiskCondition, error: Option<String>, step: Step,
    },
    /// A server has left out a disk, because the one at `successor` has replaced it.
    DiskSuperseded { server: String, path: String, successor: String },
    /// A server has failed to accept an empty disk.
    DiskRefused { server: String, path: String, error: String },

    // The redundancy.
    /// The disks of a machine are not in one failure domain.
    SharedHost { host: String, first_disk: Address, domain: String },
    /// The disks of a server are in several failure domains.
    ServerInSeveralDomains { server: String, relabel: Remedy },
    /// Several disks share a device, so that the store would not survive the loss of a device.
    SharedDevices { disks: usize, devices: usize, redundancy: String },
    /// An erasure code does not suit the disks.
    SchemeMisfit { scheme: Scheme, misfit: Misfit },
    /// The erasure code of older objects no longer suits the disks. A rewrite has no room for
    /// `lacking_bytes` of them.
    OldStripesMisfit { scheme: Scheme, lacking_bytes: u64 },
    /// This many complete units would not survive the loss of a server until they have moved.
    PoorSpread(u64),

    // Servers.
    /// A server does not respond, or not in time.
    ServerDown { server: String, has_timed_out: bool, step: Step },
    /// Two servers do not respond to each other in time.
    LinkBroken([String; 2]),
    /// A server responds to the others, but serves no clients for the reason that it has sent.
    ServerUnready { server: String, reason: String, step: Step },
    /// The clock of a server differs from that of `reference`, which has the median time.
    ClockSkew { server: String, reference: String, skew_ms: u64, is_ahead: bool },
    /// A process that must not be part of this store has its secret.
    ServerConflict { server: String, address: String, conflict: Conflict },
    /// As its disks fill, a server will lack this many bytes.
    WillOutgrow { server: String, resource: Resource, bytes: u64 },
    /// A server could not start again: now if the error is fatal, and otherwise soon.
    StartWouldFail { server: String, error: String, is_fatal: bool },
    /// A setting of a server is unsafe, in the words of the code that reads the setting.
    ServerSetting { server: String, text: String },
    /// A server has peers, and no list of servers to join.
    NoJoinList(String),
    /// A remark that a server has made at its start.
    StartNote { server: String, text: String },
    /// A disk has delayed requests for a minute.
    SlowDisk(SlowDisk),
    /// The network between servers has delayed requests for a minute.
    SlowLink(SlowLink),
    /// The other servers are full before any of the space of this disk is needed.
    DiskAddsNoSpace { disk: DiskId, next_server: String },
    /// A warning that a server has sent in gossip.
    ReportedWarning(Warning),
    /// A note that a server has sent in gossip.
    ReportedNote(String),

    // Keys.
    /// The cluster secret is easy to guess.
    WeakSecret,
    /// A recovery has continued without the secret of this encryption key.
    KeyLost(String),
    /// A server has key versions, of which `example` is one, whose master key was given up.
    MasterKeyGivenUp { server: String, versions: usize, example: String },
    /// A server lacks the master key with which `owner` encrypts new keys.
    MasterKeyDiffers { server: String, owner: String },
    /// The access key with which commands on the servers sign their requests was removed.
    BuiltInKeyRemoved,
    /// The built-in access key, which has this id, is disabled.
    BuiltInKeyDisabled(String),

    // The checks of `kvfs doctor`. A `server` is empty for a separate gateway.
    /// The status does not call the data safe.
    DataAtRisk(Box<HealthSummary>),
    /// The store has no backup at another site.
    NoOffsiteBackup,
    /// This server has not responded with its settings.
    SettingsNotChecked(String),
    /// The buckets were not checked because of this error.
    BucketsNotChecked(String),
    /// A setting has no effect, in the words of the code that reads the setting.
    SettingIgnored { server: String, text: String },
    /// The certificate of a server expires soon.
    CertificateExpires { server: String, at_ms: u64, has_expired: bool },
    /// An access key expires soon. Some names of users cannot be pasted into a shell.
    AccessKeyExpires { id: String, user: String, at: String, is_shell_safe: bool },
    /// An access key has MinIO's default password.
    DefaultPassword { id: String, is_root: bool },
    /// The servers reach an OIDC provider, or else one of its endpoints, over plain HTTP.
    OidcPlainHttp { issuer: String, address: String, is_discovery_plain: bool },
    /// Anybody has some access to a bucket, which `access` describes.
    BucketPublic { bucket: String, access: String, is_writable: bool, step: Step },
    /// A bucket has neither versions nor a history.
    BucketNotRestorable { bucket: String, is_shell_safe: bool },
    /// A rewrite of all objects would free space, although some of them can grow.
    RewriteFreesSpace { freed_bytes: u64, stored_bytes: u64, growth_bytes: u64, needs_auto: bool },
    /// The store survives fewer lost disks than MinIO would. `setting` would improve that.
    LessParityThanMinio { disks: usize, disks_of_minio: usize, setting: Option<String> },
    /// A `Deny` of a policy protects less than it seems to.
    DenyIneffective { policy: String, reason: String },
    /// A statement of a policy compares `aws:SourceIp` as text.
    AddressAsText { policy: String, statement: String },
    /// Objects expire in a bucket, and stay at these targets of its replication.
    ExpiryNotReplicated { bucket: String, targets: Vec<String> },
    /// A target is notified of puts, and not of multipart uploads.
    MultipartNotNotified { bucket: String, target: String },
    /// The key of a website's error page begins with a slash.
    ErrorPageSlash { bucket: String, key: String },
}

/// The reason why a member takes no part in the Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Absence {
    /// The member has regressed, and has stored this reason.
    Regressed(String),
    /// The member has not responded for this long.
    Silent(Duration),
}

/// The reason why the store has no current backup of its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupFault {
    /// The last backup has failed with this error.
    Failed(String),
    /// The backup has lost a chunk.
    Damaged,
    /// No backup was written for this long.
    Overdue(Duration),
}

/// What is wrong with a backup at another site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OffsiteFault {
    /// The backup has reported this error.
    Failed(String),
    /// It has had no complete restore point for this many hours.
    NoPoint(u64),
    /// It has passed no check for this many hours.
    NoCheck(u64),
}

/// What is wrong with a reader of a feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReaderFault {
    /// A snapshot is lost, because the history was full.
    SnapshotLost,
    /// The changes after its position are no longer in the feed.
    PositionLost,
    /// It has been comparing all keys for this many minutes.
    Comparing(u64),
    /// It is behind by this many minutes.
    Behind(u64),
    /// It could not copy this many objects.
    NotCopied(u64),
    /// A mirror has missed changes, and cannot catch up.
    Incomplete,
    /// It has left out this many changes.
    Missed(u64),
    /// A replication rule has failed for this many minutes.
    Failing(u64),
}

/// The reason why no data leaves a disk that is being drained.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveBlocker {
    /// Deletes are on hold.
    Hold,
    /// An operator has paused the repairs.
    Paused,
    /// The settings switch the repairs off.
    SwitchedOff,
    /// There are fewer disks than copies.
    TooFewDisks,
    /// The data can only move to these disks, which cannot take it.
    Disks(Vec<(Address, DiskBlocker)>),
}

/// What a slot has in place of its registered disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskContent {
    /// A disk that was rolled back or given up.
    Stale,
    /// An empty directory on which nothing seems to be mounted.
    NotMounted,
    /// An empty disk.
    Empty,
}

/// The reason why an erasure code does not suit the disks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Misfit {
    /// A stripe has more shards than the store has disks.
    TooFewDisks,
    /// Each of these failure domains gets more shards than a stripe may lose.
    OverloadedDomains(Vec<String>),
}

/// The reason why a process with the cluster secret is not part of this store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// It belongs to another cluster.
    OtherCluster,
    /// It has the name of a running server.
    Clone,
    /// It waits for a restore.
    AwaitsRestore,
    /// It was restored from a backup of this store, as this generation.
    Restored(u64),
    /// It has recovered a copy of this store.
    Recovered,
    /// It continues the store from before the recovery that has begun this generation.
    IgnoresRecovery(u64),
    /// It has stopped until the operator takes this step, which chooses a generation.
    Stopped(Step),
}

/// Something that a server needs more of as its disks fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// The space for the metadata in the data directory.
    DataDirectory,
    /// The memory for the indexes of the disks.
    Memory,
}

/// The reason why a repair cannot write to a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskBlocker {
    /// The disk is not up.
    Down,
    /// The disk has too little free space.
    Full,
    /// The disk has refused a file a short time ago.
    Refused,
}

/// A bucket at another site into which several buckets are replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merge {
    /// The replication target.
    pub target: String,
    /// The first of the buckets.
    pub first_source: String,
    /// The names of the buckets, as a shortened list.
    pub sources: String,
}
