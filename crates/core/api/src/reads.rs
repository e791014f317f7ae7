//! Reads of versions, settings, lists and uploads, for S3.
//!
//! A *body* is the stored content of an object version: a list of chunks, divided into *extents*. A
//! *feed* is the ordered list of a bucket's changes, and a *cursor* is a position in it.

use domain::author::Author;
use domain::change::rewrite::RewriteRow;
use domain::change::{Forecast, Refusal};
use domain::clock_history::ClockHistory;
use domain::compression::{Compressed, Encoding};
use domain::config::Config;
use domain::encryption::{BucketEncryption, Envelope};
use domain::feed::replication::{FailureQuery, RuleState};
use domain::feed::sites::{Inbound, RuleDetails};
use domain::feed::{Cursor, KeptChange, Page, PageQuery, Reversal, Waiting};
use domain::located::LocatedExtent;
use domain::moving::RemoteBody;
use domain::record::{BucketRow, ObjectName};
use domain::usage::{Destination, UsageRow};
use domain::version::number::VersionNumber;
use domain::version::tombstone::{RemovedKeys, Tombstone};
use domain::version::{
    BucketInfo, ListRequest, Listing, PartRef, PartRow, UploadRow, VersionId, VersionRow,
};
use domain::{BucketName, ClassId, LogPosition, ObjectKey, Scheme};
use serde::{Deserialize, Serialize};

use crate::damage::{Damage, DamageQuery};
use crate::moving::{MovingRead, MovingResponse};

/// A request for metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Read {
    /// A bucket with its settings.
    Bucket(BucketName),
    /// At most `limit` buckets with their settings, in order.
    Buckets {
        /// Only buckets after this one.
        after: Option<String>,
        /// At most [`MAX_BUCKETS`].
        limit: usize,
    },
    /// A bucket and a version in it.
    Version {
        /// Bucket and key.
        name: ObjectName,
        /// The id of the version, or `None` for the newest one.
        id: Option<VersionId>,
        /// The `changed_at` of the bucket settings that the reader already has. If they are still
        /// current, they are not sent again. With [`NO_SETTINGS`], no settings are sent.
        known: Option<LogPosition>,
    },
    /// A page of a list, with at most [`MAX_LIST`](crate::metadata::MAX_LIST) entries.
    #[serde(rename = "Browse")]
    List(BucketName, ListRequest),
    /// A multipart upload.
    Upload(ObjectName, LogPosition),
    /// All parts of an upload.
    Parts(LogPosition),
    /// The parts of a multipart body, each of which is a body itself.
    PartsOfBody(LogPosition),
    /// All credentials that are active.
    Credentials,
    /// The feature levels and the clock of the cluster.
    Cluster,
    /// How the content of a body is stored.
    Redundancy(LogPosition),
    /// The configuration without identities.
    Config,
    /// The default encryption of a bucket.
    BucketEncryption(BucketName),
    /// Whether the quota would allow a write of this many bytes now.
    Admission(Destination, u64),
    /// The usage of at most [`MAX_BUCKETS`](crate::metadata::MAX_BUCKETS) buckets after this one,
    /// in order.
    Usage(Option<String>),
    /// The rows of users, roles and policies, unless the caller's copy is current. The pair
    /// identifies that copy by the metadata's generation, which each restore raises, and its
    /// revision.
    Identities(Option<(u64, u64)>),
    /// The unfinished rewrites, which change the redundancy of a bucket's existing objects.
    Rewrites,
    /// A page of the feed of a bucket.
    Changes(BucketName, PageQuery),
    /// The change just before each of these cursors, with the replaced version that it keeps.
    Kept(BucketName, Vec<Cursor>),
    /// The webhooks, brokers and replication targets that have undelivered changes.
    Waiting,
    /// The effect of a restore.
    Forecast(BucketName, Vec<Reversal>),
    /// The version that was replaced by the change just before this cursor. The response is the
    /// same as for `Version`.
    KeptVersion(BucketName, Cursor),
    /// The time since which the feed of a bucket has recorded changes, in Unix milliseconds.
    FeedBegan(BucketName),
    /// Whether the gateway with this lease (its session with the coordinators) has the exclusive
    /// turn to apply the lifecycle rules. With `true`, the gateway takes the turn if it is free.
    /// With `false`, it gives the turn up.
    LifecycleTurn(LogPosition, bool),
    /// Like `Version`, but the response omits the locations of the chunks and their storage class.
    Head(ObjectName, Option<VersionId>, Option<LogPosition>),
    /// The replication rules of one bucket, or of all buckets.
    Replication(Option<BucketName>, FailureQuery),
    /// The number of changes that a bucket has received from other sites.
    Arrivals(BucketName),
    /// Whether a body is lost, or needs nodes that are down.
    Damage(DamageQuery),
    /// Whether a bucket accepts versions that other sites replicate to it.
    Inbound(BucketName),
    /// The details of a bucket's replication rules.
    RuleDetails(BucketName),
    /// The records of a key's removed versions, from this version number downwards.
    Tombstones(ObjectName, VersionNumber),
    /// The object keys from which clients have removed a version or a delete marker. Only keys with
    /// the given prefix and after the given key are returned.
    RemovedKeys(BucketName, Vec<u8>, Option<ObjectKey>),
    /// The ids of the rewrites that also compress.
    CompressingRewrites,
    /// The authors of versions and delete markers, each given by its key and its number. At most
    /// [`MAX_LIST`](crate::metadata::MAX_LIST) are read.
    VersionAuthors(BucketName, Vec<(ObjectKey, LogPosition)>),
    /// The authors of the changes just before these cursors. At most
    /// [`MAX_CHANGES`](domain::feed::MAX_CHANGES) are read.
    ChangeAuthors(BucketName, Vec<Cursor>),
    /// What is needed to read a body, whether or not a version still has it.
    Content(LogPosition),
    /// A read about the moves from other stores.
    Moving(MovingRead),
}

/// The value of `known` for a reader that needs no bucket settings.
pub const NO_SETTINGS: LogPosition = LogPosition(u64::MAX);

/// Maximum number of buckets in the response to [`Read::Buckets`]. Each can have 256 KiB of
/// settings.
pub const MAX_BUCKETS: usize = 100;

/// The response to a [`Read`]. Most variants have the name of the request that they respond to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants of `Read` have the same names")]
pub enum ReadResponse {
    Bucket(Option<FoundBucket>),
    Buckets(Vec<FoundBucket>),
    Version(Box<FoundObject>),
    #[serde(rename = "Browse")]
    List(Listing),
    Upload(Option<UploadRow>),
    Parts(Vec<(u16, PartRow)>),
    PartsOfBody(Vec<PartRef>),
    Credentials(Vec<Credential>),
    Cluster(ClusterFacts),
    Redundancy(BodyRedundancy),
    Config(Config),
    /// `None` if there is no such bucket.
    BucketEncryption(Option<Option<BucketEncryption>>),
    /// In place of `Version`, for an encrypted body.
    EncryptedVersion(Box<FoundObject>, Envelope),
    /// In place of `PartsOfBody`, for an encrypted body.
    EncryptedParts(Vec<(PartRef, Envelope)>),
    Admission(Result<(), Refusal>),
    Usage(Vec<(BucketName, UsageRow)>),
    /// The generation and the rows. `None` if the caller's copy is current.
    Identities(Option<(u64, Config)>),
    Rewrites(Vec<(BucketName, RewriteRow)>),
    Changes(Result<Page, Refusal>),
    Kept(Vec<Option<KeptChange>>),
    Waiting(Vec<Waiting>),
    Forecast(Forecast),
    FeedBegan(u64),
    LifecycleTurn(bool),
    Replication(Vec<RuleState>),
    Arrivals(u64),
    /// In place of `Version`, for a compressed body.
    CompressedVersion(Box<FoundObject>, Encoding),
    /// In place of `PartsOfBody`, if at least one part is compressed.
    CompressedParts(Vec<(PartRef, Encoding)>),
    Damage(Damage),
    Inbound(Inbound),
    RuleDetails(Vec<(String, RuleDetails)>),
    Tombstones(Vec<Tombstone>),
    RemovedKeys(RemovedKeys),
    CompressingRewrites(Vec<LogPosition>),
    /// To `VersionAuthors` and `ChangeAuthors`, in the order of the request.
    Authors(Vec<Option<Author>>),
    /// In place of `Version`, for a body whose bytes are still at the source of a move.
    RemoteVersion(Box<FoundObject>, Box<RemoteBody>),
    /// `None` if there is no such body.
    Content(Option<Box<FoundContent>>),
    Moving(MovingResponse),
}

/// The response to [`Read::Redundancy`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BodyRedundancy {
    /// The schemes of its stripes, each once.
    pub schemes: Vec<Scheme>,
    /// The smallest number of copies that one of its chunks should have. `None` without chunks.
    pub fewest_copies: Option<u8>,
    /// Length of its longest chunk, in bytes.
    pub longest_chunk: u32,
}

/// The response to [`Read::Cluster`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterFacts {
    /// The level that all voters know.
    pub level: u32,
    /// The level that all gateways with a lease know.
    pub gateway_level: u32,
    /// The cluster's monotonic ticks, and how the wall clock has moved relative to them.
    pub clock: ClockHistory,
}

/// A bucket and its settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundBucket {
    /// Its name.
    pub name: BucketName,
    /// Its row.
    pub row: BucketRow,
    /// The settings that the state machine interprets.
    pub info: BucketInfo,
    /// All other settings. Empty if there are none, and `None` if the reader knows them.
    pub attributes: Option<Vec<u8>>,
}

/// A bucket and a version in it, as of the same moment. So a reader's permissions are checked
/// against the bucket settings that apply to this version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundObject {
    /// The bucket, if it exists.
    pub bucket: Option<FoundBucket>,
    /// The version, if it exists.
    pub version: Option<FoundVersion>,
}

/// A version, and what is needed to read its first bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundVersion {
    /// Log index of the state that was read.
    pub index: u64,
    /// The log position of the command that has created the version.
    pub at: LogPosition,
    /// The version.
    pub row: VersionRow,
    /// Number of extents of the body.
    pub extents: u32,
    /// Storage class of its chunks.
    pub class: ClassId,
    /// The first extent. It is empty if the body consists of other bodies.
    pub first: LocatedExtent,
    /// The salt and the name of the encryption key, if the body is encrypted. This field is not
    /// part of the encoded struct, and is sent in `ReadResponse::EncryptedVersion` or
    /// `ReadResponse::CompressedVersion`.
    #[serde(skip)]
    pub envelope: Option<Envelope>,
    /// The lengths of the body, if it is compressed. This field is also transmitted separately.
    #[serde(skip)]
    pub compressed: Option<Compressed>,
    /// The original of the body, if that is remote. It is sent in `ReadResponse::RemoteVersion`.
    #[serde(skip)]
    pub remote: Option<Box<RemoteBody>>,
}

/// What is needed to read the first bytes of a body. [`FoundVersion`] explains the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    missing_docs,
    reason = "the fields of `FoundVersion` have the same names"
)]
pub struct FoundContent {
    pub index: u64,
    pub extents: u32,
    pub class: ClassId,
    pub first: LocatedExtent,
    pub envelope: Option<Envelope>,
    pub compressed: Option<Compressed>,
    pub remote: Option<Box<RemoteBody>>,
}

/// An access key with its secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The access key id.
    pub id: String,
    /// The secret.
    pub secret: Vec<u8>,
    /// The account that owns the key.
    pub user: String,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credential")
            .field("id", &self.id)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}
