//! The changes that a gateway requests, and their results.
//!
//! The same values are sent in requests and stored in the log, so they are never translated. Each
//! change names the gateway's *lease* (its renewable permission to commit) and a request number,
//! and is executed only once, even if it is sent twice.
//!
//! A *body* is the content of an object version: a list of references to chunks or stripes, in
//! sections called *extents*. A node's *incarnation* is the random id that its disk gets when it is
//! formatted. *Attributes* are bytes that only gateways interpret, such as tags and ACLs. A
//! *position* is a position in the Raft log, and also the id of whatever the command there has
//! created.

mod body;
pub mod dated;
pub mod guarded;
pub mod moving;
mod of_feed;
mod options;
mod put;
pub mod replica;
pub mod rewrite;
pub mod site;

pub use self::of_feed::{FeedChange, Forecast};
pub use self::options::ChangeOptions;
pub use self::put::{Put, PutOptions, VersionDetails};

use serde::{Deserialize, Serialize};

pub use self::body::{EncryptedContent, NewBody};
use self::dated::DatedChange;
use self::guarded::BucketChange;
use self::moving::MoveChange;
use self::replica::ReplicaChange;
use self::rewrite::Rewrite;
use self::site::{SiteChange, SiteStep};
use crate::backup::{BackupInfo, LogSegment};
pub use crate::condition::Precondition;
use crate::feed;
use crate::keys_version::KeysVersion;
use crate::level::{
    ATOMIC_LEVEL, COMPRESSION_LEVEL, DATED_LEVEL, ENCRYPTION_LEVEL, ENFORCING_LEVEL,
    FALLBACK_LEVEL, FEED_LEVEL, LOWEST_LEVEL, MOVING_LEVEL, OPTIONS_LEVEL, REPLICA_LEVEL,
    SCALE_LEVEL, VERSIONS_LEVEL,
};
use crate::moving::MoveRefusal;
use crate::record::{BodyKind, ChunkRef, ObjectName, RepairCause};
use crate::stripe::{StripeRef, Unit, rows_of};
use crate::usage::Limit;
use crate::version::{Deleted, Deletion, Lock, VersionId, Versioning};
use crate::{
    BucketName, ChunkId, ClassId, Crc32c, Incarnation, LogPosition, NodeId, Scheme, StripeId,
};

/// The lease and the number of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The lease of the gateway.
    pub lease: LogPosition,
    /// Number of the request under that lease, from 1. A retry has the same number.
    pub request: u64,
    /// The lowest request number whose response the gateway has not received. Stored replies below
    /// it can be removed.
    pub lowest: u64,
}

/// The state of a gateway, in each renewal of its lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// A sequence number. A renewal that arrives after a later one is ignored.
    pub number: u64,
    /// The low watermark: the log index that the gateway knew when its oldest running request
    /// began. Chunks that this request may have seen are not deleted yet.
    #[serde(rename = "floor")]
    pub low_watermark: u64,
    /// The lowest request number that still awaits a response. The gateway no longer waits for
    /// lower numbers, so such a request is refused if it arrives late.
    pub lowest: u64,
    /// Bodies that long downloads still read, at most [`MAX_NAMED_BODIES`]. They are protected
    /// individually, so that these downloads need not hold back the low watermark. This list
    /// replaces that of the previous renewal.
    pub bodies: Vec<LogPosition>,
}

/// Maximum number of bodies that one renewal may list. The value is a guess: it takes 8 KiB per
/// renewal, and exceeds the number of slow downloads that most gateways have.
pub const MAX_NAMED_BODIES: usize = 1024;

/// A chunk that a gateway has written, and the nodes that have confirmed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenChunk {
    /// The chunk.
    pub chunk: ChunkRef,
    /// Every node that made it durable, with the incarnation that responded.
    #[serde(rename = "answers")]
    pub responses: Vec<(NodeId, Incarnation)>,
    /// W: the number of valid confirmations that the chunk needs.
    pub quorum: u8,
    /// N: how many replicas the chunk should have.
    pub copies: u8,
}

/// A stripe that a gateway has written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenStripe {
    /// The stripe, and the number of bytes of the body in it.
    pub stripe: StripeRef,
    /// Length of each shard in bytes.
    pub shard_bytes: u32,
    /// The shards, data first, in order.
    pub shards: Vec<WrittenShard>,
}

/// A shard of a stripe, and the nodes that have confirmed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenShard {
    /// The chunk that it is stored as.
    pub id: ChunkId,
    /// CRC-32C of its bytes.
    pub crc: Crc32c,
    /// Every node that made it durable, with its incarnation. Empty if the shard is missing.
    #[serde(rename = "answers")]
    pub responses: Vec<(NodeId, Incarnation)>,
}

/// Written chunks or stripes, in the order of the body.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WrittenUnits {
    /// Chunks with replicas.
    Chunks(Vec<WrittenChunk>),
    /// Stripes of one scheme.
    Stripes(Scheme, Vec<WrittenStripe>),
    /// Replicated chunks that were written [in place of](crate::fallback) stripes of this scheme,
    /// because the stripes could not get their quorum.
    Copies(Scheme, Vec<WrittenChunk>),
}

impl WrittenUnits {
    /// Returns the kind of body that consists of these chunks or stripes.
    pub fn kind(&self) -> BodyKind {
        match self {
            Self::Chunks(_) => BodyKind::Chunks,
            Self::Stripes(scheme, _) | Self::Copies(scheme, _) => BodyKind::Stripes(*scheme),
        }
    }

    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Chunks(chunks) | Self::Copies(_, chunks) => chunks.is_empty(),
            Self::Stripes(_, stripes) => stripes.is_empty(),
        }
    }

    /// Returns how many bytes of the body they contain.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Chunks(chunks) | Self::Copies(_, chunks) => chunks
                .iter()
                .map(|placed| u64::from(placed.chunk.length))
                .sum(),
            Self::Stripes(_, stripes) => {
                let lengths = stripes.iter().map(|placed| u64::from(placed.stripe.length));
                lengths.sum()
            }
        }
    }

    /// Returns the maximum number of table rows that the commit of these stripes changes (see
    /// [`rows_of`]). 0 for chunks.
    pub fn stripe_rows(&self) -> usize {
        let Self::Stripes(_, stripes) = self else {
            return 0;
        };
        let responses = |stripe: &WrittenStripe| {
            let shards = stripe.shards.iter();
            shards.map(|shard| shard.responses.len().max(1)).sum()
        };
        stripes
            .iter()
            .map(|stripe| rows_of(responses(stripe)))
            .sum()
    }
}

/// Identifies the content of a file on a node: one shard of a stripe, or a whole chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardAt {
    /// Storage class of the chunk or stripe.
    pub class: ClassId,
    /// The chunk or stripe.
    pub unit: Unit,
    /// Index of the shard, from 0. A chunk has only one.
    pub index: u8,
}

/// A replica that was confirmed after its chunk or stripe was committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateReplica {
    /// The chunk or shard.
    pub shard: ShardAt,
    /// The node that has it.
    pub node: NodeId,
    /// The incarnation of the node's disk.
    pub incarnation: Incarnation,
}

/// A replica that a read has found absent or damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BadCopy {
    /// Index of the shard in its stripe, from 0. A chunk has only one.
    pub shard: u8,
    /// The node with the replica.
    pub node: NodeId,
    /// The incarnation of the node's disk.
    pub incarnation: Incarnation,
    /// Whether the replica was absent or damaged.
    pub cause: RepairCause,
}

/// A new version of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutObject {
    /// Bucket and key.
    pub name: ObjectName,
    /// `true` to create the bucket if it does not exist.
    pub make_bucket: bool,
    /// The condition for the change.
    pub when: Precondition,
    /// The content.
    pub body: NewBody,
    /// Length in bytes. It must match the body.
    pub size: u64,
    /// ETag, without quotes.
    pub etag: String,
    /// Media type.
    pub content_type: String,
    /// Further headers of the client.
    pub user_metadata: Vec<(String, String)>,
}

/// A new version, together with its Object Lock and its S3 attributes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutVersion {
    /// The object.
    pub put: PutObject,
    /// The Object Lock retention and legal hold.
    pub lock: Lock,
    /// Attributes for gateways, at most [`MAX_ATTRIBUTES`](crate::version::MAX_ATTRIBUTES) bytes.
    pub attributes: Vec<u8>,
    /// The log position of the bucket settings with which the gateway has authorized the write. The
    /// change is refused if the settings have changed since.
    pub settings: Option<LogPosition>,
}

/// A change of the Object Lock and the attributes of an existing version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetVersion {
    /// Bucket and key.
    pub name: ObjectName,
    /// The position of the version.
    pub at: LogPosition,
    /// The change is refused if the attributes have changed since this position.
    pub seen: LogPosition,
    /// The new Object Lock retention and legal hold.
    pub lock: Lock,
    /// The new attributes.
    pub attributes: Vec<u8>,
}

/// A part of an upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutPart {
    /// Bucket and key of the future object.
    pub name: ObjectName,
    /// The id of the upload.
    pub upload: LogPosition,
    /// The number of the part. It replaces one with the same number.
    pub number: u16,
    /// The content.
    pub body: NewBody,
    /// Length in bytes. It must match the body.
    pub size: u64,
    /// ETag, without quotes.
    pub etag: String,
    /// Attributes for gateways.
    pub attributes: Vec<u8>,
}

/// A complete backup of the metadata (see [`crate::backup`]).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutBackup {
    /// The backup's log index, time and size.
    pub info: BackupInfo,
    /// The body with the backup's segments.
    pub body: NewBody,
    /// Total length of the segments in bytes. It must match the body.
    pub size: u64,
}

/// A change of the metadata that a gateway may request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Creates a bucket. Refused if it exists.
    CreateBucket {
        /// Its name.
        bucket: BucketName,
    },
    /// Removes a bucket. Refused unless it is empty.
    DeleteBucket {
        /// Its name.
        bucket: BucketName,
    },
    /// Begins a body that is too long for one command.
    BeginBody {
        /// Storage class of its chunks or stripes.
        class: ClassId,
        /// Whether it consists of chunks or of stripes.
        kind: BodyKind,
    },
    /// Adds the next extent to a body under construction.
    Append {
        /// The body.
        body: LogPosition,
        /// Number of extents before this one.
        extent: u32,
        /// The extent's chunks or stripes.
        units: WrittenUnits,
    },
    /// Aborts a body under construction.
    Abort {
        /// The body.
        body: LogPosition,
    },
    /// A [`Change::Put`] without options, as it is written below [`OPTIONS_LEVEL`].
    PutObject(PutObject),
    /// Removes an object.
    DeleteObject {
        /// Bucket and key.
        name: ObjectName,
        /// The condition for the change.
        when: Precondition,
    },
    /// Adds replicas that were confirmed after their commit.
    Confirm {
        /// The replicas.
        late: Vec<LateReplica>,
    },
    /// Reports replicas of a chunk or stripe that a read found absent or damaged.
    Report {
        /// Storage class of the chunk or stripe.
        class: ClassId,
        /// The chunk or stripe.
        unit: Unit,
        /// Log index of the lookup that named the replicas. If they have changed since then, the
        /// report is ignored: a bad one may have been replaced.
        seen: u64,
        /// All bad replicas that the read has found. They must be in one report, because a second
        /// report from the same lookup would be ignored.
        copies: Vec<BadCopy>,
    },
    /// Completes a backup of the metadata. Only the leader does this.
    PutBackup(PutBackup),
    /// Sets the settings of a bucket.
    SetBucket {
        /// The bucket.
        bucket: BucketName,
        /// The change is refused if the settings have changed since this position. `None` creates
        /// the bucket, and is refused if it exists.
        seen: Option<LogPosition>,
        /// Whether the bucket keeps old versions.
        versioning: Versioning,
        /// All other settings.
        attributes: Vec<u8>,
    },
    /// A [`Change::Put`] of S3, as it is written below [`OPTIONS_LEVEL`].
    PutVersion(PutVersion),
    /// Changes the Object Lock and the attributes of a version.
    SetVersion(SetVersion),
    /// Deletes objects or versions, at most [`MAX_DELETIONS`](crate::version::MAX_DELETIONS). It is
    /// no error if one does not exist.
    DeleteVersions {
        /// Their bucket.
        bucket: BucketName,
        /// The keys.
        deletions: Vec<Deletion>,
        /// Attributes of new delete markers.
        attributes: Vec<u8>,
    },
    /// Begins a multipart upload.
    BeginUpload {
        /// Bucket and key of the future object.
        name: ObjectName,
        /// Attributes for gateways.
        attributes: Vec<u8>,
    },
    /// Adds a part to an upload.
    PutPart(PutPart),
    /// Removes an upload and its parts.
    AbortUpload {
        /// Bucket and key of the future object.
        name: ObjectName,
        /// The id of the upload.
        upload: LogPosition,
    },
    /// A change that is refused if its bucket has other settings by now (see
    /// [`crate::change::guarded`]).
    Guarded {
        /// The log position of the bucket settings with which the gateway has authorized the
        /// change.
        settings: LogPosition,
        /// The change.
        change: BucketChange,
    },
    /// Appends a log segment to the metadata backups. Only the leader does this.
    PutBackupLog {
        /// The description of the segment.
        #[serde(rename = "piece")]
        segment: LogSegment,
        /// The body with the segment's chunk.
        body: NewBody,
    },
    /// Takes a step in the [rewrite] of a bucket, which gives its objects another redundancy.
    Rewrite(Rewrite),
    /// A change that concerns the [feed] of a bucket, which is the list of its changes.
    Feed(FeedChange),
    /// Replaces the [copies](crate::fallback) in an extent with stripes. Only the leader does this.
    Convert {
        /// The body.
        body: LogPosition,
        /// Index of the extent.
        extent: u32,
        /// One stripe for each chunk, with the same bytes.
        stripes: Vec<WrittenStripe>,
    },
    /// Writes imported versions that [keep their original time](dated).
    Dated {
        /// The creation time in the source store, in Unix milliseconds.
        created_ms: u64,
        /// The change.
        change: DatedChange,
    },
    /// Stores a [replica] of a version from another site.
    Replica(ReplicaChange),
    /// A step that this [site] takes for itself, such as a lifecycle delete or a rollback, and that
    /// replication from other sites must not undo.
    Site(SiteChange),
    /// Removes a bucket without objects, and aborts its multipart uploads. If they are too many for
    /// one command, it only aborts some, and its outcome is [`Outcome::Unfinished`].
    DeleteBucketAndUploads {
        /// Its name.
        bucket: BucketName,
        /// The log position of the bucket settings with which the gateway has authorized the
        /// change.
        settings: Option<LogPosition>,
    },
    /// Writes a copy of an object onto itself, unless the object or its attributes have changed.
    CopyOntoItself {
        /// The log position of the last change of the object that was copied.
        seen: LogPosition,
        /// The new version.
        put: Box<PutVersion>,
    },
    /// Writes a new version of an object. A new kind of put is an option of this variant.
    Put(Put),
    /// Takes a step in the [move](crate::moving) of a bucket from another store.
    Move(MoveChange),
}

impl Change {
    /// Returns the bucket and the keys of a [`Change::DeleteVersions`], also if it is wrapped in
    /// `Guarded` or `Dated`, and those of a delete by a lifecycle rule.
    pub fn deletions(&self) -> Option<(&BucketName, &[Deletion])> {
        let inner = match self {
            Change::DeleteVersions {
                bucket, deletions, ..
            }
            | Change::Site(SiteChange {
                bucket,
                step: SiteStep::Expire { deletions, .. },
                ..
            }) => return Some((bucket, deletions)),
            Change::Guarded { change, .. } => change,
            Change::Dated {
                change: DatedChange::Delete(_, change),
                ..
            } => &**change,
            _ => return None,
        };
        match inner {
            BucketChange::DeleteVersions {
                bucket, deletions, ..
            } => Some((bucket, deletions)),
            _ => None,
        }
    }

    /// Returns the objects that the change writes or removes.
    pub fn objects(&self) -> Vec<ObjectName> {
        if let Some(put) = self.put_object() {
            return vec![put.name.clone()];
        }
        match self {
            Change::DeleteObject { name, .. } => vec![name.clone()],
            Change::DeleteVersions {
                bucket, deletions, ..
            } => {
                let named = |deletion: &Deletion| ObjectName {
                    bucket: bucket.clone(),
                    key: deletion.key.clone(),
                };
                deletions.iter().map(named).collect()
            }
            Change::Guarded { change, .. } => change.unguarded().objects(),
            Change::Dated { change, .. } => change.undated().objects(),
            Change::Replica(change) => vec![change.name().clone()],
            Change::Site(change) => change.objects(),
            Change::Feed(FeedChange::RevertAs { bucket, key, .. }) => vec![ObjectName {
                bucket: bucket.clone(),
                key: key.key.clone(),
            }],
            Change::Feed(FeedChange::Step {
                bucket,
                step: feed::Step::Revert { keys, .. },
                ..
            }) => {
                let named = |reversal: &feed::Reversal| ObjectName {
                    bucket: bucket.clone(),
                    key: reversal.key.clone(),
                };
                keys.iter().map(named).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the content that the change writes.
    pub fn body(&self) -> Option<&NewBody> {
        match self {
            Change::PutPart(put)
            | Change::Guarded {
                change: BucketChange::PutPart(put),
                ..
            } => Some(&put.body),
            Change::PutBackup(put) => Some(&put.body),
            Change::Dated {
                change: DatedChange::Delete(_, change),
                ..
            } => match &**change {
                BucketChange::PutPart(put) => Some(&put.body),
                _ => None,
            },
            Change::Feed(FeedChange::RevertAs { body, .. }) => Some(body),
            Change::Move(change) => change.step.content(),
            _ => self.put_object().map(|put| &put.body),
        }
    }

    /// Returns the feature level that a coordinator must support to apply the change.
    pub fn level(&self) -> u32 {
        match self {
            Change::Put(_) => OPTIONS_LEVEL,
            Change::Move(_) => MOVING_LEVEL,
            _ if matches!(self.body(), Some(NewBody::Remote(_))) => MOVING_LEVEL,
            Change::DeleteBucketAndUploads { .. } | Change::CopyOntoItself { .. } => ATOMIC_LEVEL,
            Change::Site(change) => change.level(),
            Change::Replica(_) => REPLICA_LEVEL,
            _ if matches!(self.body(), Some(NewBody::Compressed { .. })) => COMPRESSION_LEVEL,
            Change::Dated { .. } => DATED_LEVEL,
            Change::Feed(change) if change.level() > FEED_LEVEL => change.level(),
            Change::Convert { .. }
            | Change::Append {
                units: WrittenUnits::Copies(..),
                ..
            } => FALLBACK_LEVEL,
            _ if self.body().is_some_and(NewBody::has_copies) => FALLBACK_LEVEL,
            Change::Feed(_) => FEED_LEVEL,
            _ if matches!(self.body(), Some(NewBody::Encrypted { .. })) => ENCRYPTION_LEVEL,
            Change::CreateBucket { .. }
            | Change::DeleteBucket { .. }
            | Change::BeginBody { .. }
            | Change::Append { .. }
            | Change::Abort { .. }
            | Change::PutObject(_)
            | Change::DeleteObject { .. }
            | Change::Confirm { .. }
            | Change::Report { .. }
            | Change::PutBackup(_) => LOWEST_LEVEL,
            Change::SetBucket { .. }
            | Change::PutVersion(_)
            | Change::SetVersion(_)
            | Change::DeleteVersions { .. }
            | Change::BeginUpload { .. }
            | Change::PutPart(_)
            | Change::AbortUpload { .. } => VERSIONS_LEVEL,
            Change::Guarded { .. } => ENFORCING_LEVEL,
            Change::PutBackupLog { .. } => SCALE_LEVEL,
            Change::Rewrite(rewrite) => rewrite.step.level(),
        }
    }
}

/// The result of a change that was executed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Done.
    Done,
    /// A body was begun. This is its id.
    Body(LogPosition),
    /// A version was written.
    Put {
        /// Its position in the log.
        version: LogPosition,
        /// 1 for a new key, and one more after each overwrite.
        revision: u64,
        /// Wall clock of its commit, in milliseconds.
        created_ms: u64,
    },
    /// A version or a part was written through S3.
    Stored {
        /// The id of the version. Parts have none.
        version: Option<VersionId>,
        /// Wall clock of its commit, in milliseconds.
        created_ms: u64,
    },
    /// The result of each delete, in order.
    Deleted(Vec<Result<Deleted, Refusal>>),
    /// An upload was begun. This is its id.
    Upload(LogPosition),
    /// The result for each key of a restore, in order.
    Reverted(Vec<Result<(), Refusal>>),
    /// The position of a `kvfs mirror` client in the bucket's feed.
    Cursor {
        /// The cursor's position in the feed.
        at: feed::Cursor,
        /// Whether the client must compare the bucket with its copy before it advances the cursor.
        is_comparing: bool,
    },
    /// A part of the work was done. The same change must be sent again.
    Unfinished,
    /// The remote bodies that the gateway may fetch.
    Claimed(Vec<LogPosition>),
}

/// The reason why a change was refused. It is the same on every coordinator, and a retry gives the
/// same result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The lease has ended, so garbage collection may already have deleted the chunks that were
    /// written under it.
    #[error(
        "the lease is gone (not renewed in time, or closed); start the request again under a new \
        lease"
    )]
    LeaseGone,
    /// A request was repeated after its reply was removed.
    #[error("request {request} was already processed, and its reply is no longer stored")]
    Forgotten {
        /// Number of the request.
        request: u64,
    },
    /// There is no such bucket.
    #[error("bucket {bucket} not found")]
    NoSuchBucket {
        /// Its name.
        bucket: BucketName,
    },
    /// The bucket exists.
    #[error("bucket {bucket} already exists")]
    BucketExists {
        /// Its name.
        bucket: BucketName,
    },
    /// The bucket contains objects.
    #[error("bucket {bucket} is not empty: remove its objects first")]
    BucketNotEmpty {
        /// Its name.
        bucket: BucketName,
    },
    /// There is no such object.
    #[error("object not found")]
    NoSuchObject,
    /// The object does not satisfy the condition.
    #[error("precondition failed: {}", current(etag.as_deref()))]
    Precondition {
        /// The current ETag. `None` if there is no such object.
        etag: Option<String>,
    },
    /// This lease has no such body under construction.
    #[error("upload {body} is gone")]
    BodyGone {
        /// Its id.
        body: LogPosition,
    },
    /// The request disagrees with the body about the number of extents or the size.
    #[error("upload {body} has {found} where the request says {said}")]
    BodyDiffers {
        /// Its id.
        body: LogPosition,
        /// The number of extents or bytes that the body has.
        found: u64,
        /// The number that the request has stated.
        said: u64,
    },
    /// Too few nodes have confirmed the chunk.
    #[error(
        "chunk {chunk}: {counted} of {quorum} responses are from registered nodes in their current \
        incarnation"
    )]
    QuorumShort {
        /// The chunk.
        chunk: ChunkId,
        /// Number of confirmations from the current disks of registered nodes.
        counted: u8,
        /// Number of confirmations that are needed.
        quorum: u8,
    },
    /// A chunk with this id exists with another length or checksum.
    #[error(
        "chunk {chunk} is known with a different length or checksum: the bytes were damaged before \
        they were sent"
    )]
    ChunkDiffers {
        /// The chunk.
        chunk: ChunkId,
    },
    /// There is no storage class with this number.
    #[error("there is no storage class {}; label a node with a class to make one", class.0)]
    NoSuchClass {
        /// The number.
        class: ClassId,
    },
    /// The request exceeds a limit on the size of a command.
    #[error("{found} {what} in one request; at most {limit} are allowed")]
    TooMany {
        /// What there are too many of, such as `keys`.
        what: String,
        /// Their number.
        found: u64,
        /// The largest number that is allowed.
        limit: u64,
    },
    /// Too few shards of a stripe are on different nodes.
    #[error(
        "stripe {stripe}: {counted} of {needed} shards that must be durable are on registered \
        nodes in their current incarnation, one on each"
    )]
    StripeShort {
        /// The stripe.
        stripe: StripeId,
        /// Number of shards that are durable on different registered nodes.
        counted: u16,
        /// Number of shards that are needed.
        needed: u16,
    },
    /// A stripe with this id exists with other lengths or checksums.
    #[error(
        "stripe {stripe} is known with a different length or checksum: the bytes were damaged \
        before they were sent"
    )]
    StripeDiffers {
        /// The stripe.
        stripe: StripeId,
    },
    /// The description of the stripe is inconsistent in itself.
    #[error("stripe {stripe} {why}")]
    StripeMalformed {
        /// The stripe.
        stripe: StripeId,
        /// The contradiction.
        why: String,
    },
    /// The request mixes chunks and stripes in one body, or uses a different scheme than the body.
    #[error("upload {body} is of a different kind than what should be added to it")]
    BodyKind {
        /// Its id.
        body: LogPosition,
    },
    /// The settings of the bucket or the attributes of the version have changed since the gateway
    /// read them. It should read them again.
    #[error("the settings have changed in the meantime")]
    Changed,
    /// There is no such multipart upload.
    #[error("there is no such upload, or it was completed or aborted")]
    NoSuchUpload,
    /// An uploaded part differs from the part that the request lists.
    #[error("part {number} was not uploaded, or it was replaced")]
    PartDiffers {
        /// Its number.
        number: u16,
    },
    /// The version is protected against deletion.
    #[error("the version is locked")]
    Locked,
    /// The bucket has a default encryption, and the content is not encrypted.
    #[error("the bucket now encrypts its objects, and this content was written without that")]
    NotEncrypted,
    /// An encrypted body cannot be accepted right now.
    #[error("the object cannot be encrypted yet: {why}")]
    CannotEncrypt {
        /// The reason, and what to do.
        why: String,
    },
    /// The bucket would contain more than its quota allows.
    #[error(
        "this write would exceed the quota of bucket {bucket}, which is {limit}: delete objects, \
        old versions or unfinished uploads, or have the quota raised"
    )]
    QuotaExceeded {
        /// Its name.
        bucket: BucketName,
        /// The limit that would be exceeded.
        limit: Limit,
    },
    /// The bucket's feed, or its history of replaced objects, does not allow the change.
    #[error("{why}")]
    Feed {
        /// The reason, for programs.
        problem: feed::Problem,
        /// The reason, and what to do.
        why: String,
    },
    /// The gateway has authorized the request with outdated access keys and identities. The value
    /// is their current version. This reply is not recorded, so the gateway can authorize the
    /// request again, and resend it with the same request number.
    #[error("the keys have changed in the meantime")]
    OldKeys(KeysVersion),
    /// The move of a bucket, or a remote body, does not allow the change.
    #[error("{0}")]
    Move(MoveRefusal),
}

fn current(etag: Option<&str>) -> String {
    etag.map_or_else(
        || "there is no such object".into(),
        |etag| format!("the object's current ETag is {etag}"),
    )
}
