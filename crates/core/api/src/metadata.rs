//! The interface between gateways and coordinators.
//!
//! A *lease* is a gateway's renewable permission to commit changes. A *body* is the stored content
//! of an object version: a list of chunks, divided into *extents*. The *view* describes the nodes
//! of the cluster to the gateways.

mod query;

use std::time::Duration;

use async_trait::async_trait;
use domain::change::{Change, ChangeOptions, Outcome, Refusal, Renewal, Session};
use domain::compression::Compressed;
use domain::config::Value;
use domain::encryption::Envelope;
use domain::keys_version::KeysVersion;
use domain::located::LocatedExtent;
use domain::moving::RemoteBody;
use domain::record::{BucketRow, ObjectName, ObjectRow, StorageError};
use domain::urlkey::UrlKey;
use domain::view::ClusterView;
use domain::{BucketName, ClassId, LogPosition, NodeId};
use serde::{Deserialize, Serialize};

pub use self::query::Query;
use crate::reads::{FoundContent, FoundObject, FoundVersion, NO_SETTINGS, Read, ReadResponse};

/// A new lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// Its id.
    pub lease: LogPosition,
    /// The log index at which it was granted. The holder relies on no older state.
    pub index: u64,
}

/// The response to a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed {
    /// Log index of the command.
    pub index: u64,
    /// The result. A refusal is final.
    pub outcome: Result<Outcome, Refusal>,
}

/// An extent of a body, as it was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundExtent {
    /// Log index of the state that was read.
    pub index: u64,
    /// The extent.
    pub located: LocatedExtent,
}

/// An object, as it was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LookupResult {
    /// Log index of the state that was read.
    pub index: u64,
    /// The id of the version.
    pub version: LogPosition,
    /// The version.
    pub row: ObjectRow,
    /// Number of extents of the body.
    pub extents: u32,
    /// Storage class of its chunks.
    pub class: ClassId,
    /// The first extent.
    pub first: LocatedExtent,
    /// The salt and the name of the encryption key, if the body is encrypted. This field is not
    /// part of the encoded struct, and is transmitted separately.
    #[serde(skip)]
    pub envelope: Option<Envelope>,
    /// The lengths of the body, if it is compressed. This field is also transmitted separately.
    #[serde(skip)]
    pub compressed: Option<Compressed>,
    /// The original of the body, if that is remote. This field is also transmitted separately.
    #[serde(skip)]
    pub remote: Option<Box<RemoteBody>>,
}

impl LookupResult {
    /// Replaces what is known about the body with a later lookup of the same body.
    pub fn set_content(&mut self, content: FoundContent) {
        self.index = content.index;
        self.extents = content.extents;
        self.class = content.class;
        self.first = content.first;
        self.envelope = content.envelope;
        self.compressed = content.compressed;
        self.remote = content.remote;
    }
}

impl From<FoundVersion> for LookupResult {
    fn from(found: FoundVersion) -> Self {
        Self {
            index: found.index,
            version: found.at,
            row: found.row.object,
            extents: found.extents,
            class: found.class,
            first: found.first,
            envelope: found.envelope,
            compressed: found.compressed,
            remote: found.remote,
        }
    }
}

impl TryFrom<FoundObject> for LookupResult {
    type Error = MetaError;

    fn try_from(found: FoundObject) -> Result<Self, MetaError> {
        let version = found.version.filter(|version| !version.row.info.is_marker);
        Ok(version.ok_or(MetaError::NotFound)?.into())
    }
}

/// A request for a list of objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListQuery {
    /// The bucket.
    pub bucket: BucketName,
    /// Only keys that begin with these bytes.
    pub prefix: Vec<u8>,
    /// Only keys after this one.
    pub after: Option<Vec<u8>>,
    /// The largest number of entries; at most [`MAX_LIST`].
    pub limit: usize,
}

/// Maximum number of entries in one page of a list.
pub const MAX_LIST: usize = 1000;

/// A page of a list, in byte order of the keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListPage {
    /// `true` if the bucket exists.
    pub bucket_exists: bool,
    /// Keys and their current versions.
    pub objects: Vec<(ObjectName, ObjectRow)>,
    /// `true` if there are more keys.
    pub more: bool,
}

/// The reason why the metadata could not be read or changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MetaError {
    /// There is no such object.
    #[error("object not found")]
    NotFound,
    /// No coordinator responded, or none leads. Nothing was changed; the caller can try again.
    #[error("the metadata is not available: {reason}; try again")]
    Unavailable {
        /// The requests that failed.
        reason: String,
    },
    /// Another coordinator leads. Nothing was changed; the caller should ask the leader.
    #[error(
        "this coordinator is not the leader; {}",
        leader
            .as_deref()
            .map(domain::member::Address::decode)
            .map_or("no leader is currently known".into(), |leader| format!("{leader} does"))
    )]
    NotLeader {
        /// The leader's address, if it is known.
        leader: Option<String>,
    },
    /// The change may or may not happen. The caller must read to find out.
    #[error("outcome unknown: {reason}; read the object to see")]
    OutcomeUnknown {
        /// The reason.
        reason: String,
    },
    /// The coordinator stopped, because its disk failed or its state is damaged.
    #[error("the metadata failed: {reason}")]
    Failed {
        /// The error.
        reason: String,
    },
    /// The coordinator's disk is nearly full. It refuses changes that need space, and accepts those
    /// that free space.
    #[error("the coordinator's disk is full: {reason}; delete objects or free up space")]
    Full {
        /// The free and the required space.
        reason: String,
    },
    /// A data node has seen newer metadata, so changes are refused. Trying again does not help.
    #[error("the metadata accepts no changes: {reason}")]
    Outdated {
        /// The reason, and what the operator can do.
        reason: String,
    },
    /// The caller has another cluster secret, or runs a version that is too old to get a lease.
    #[error("the coordinator refused the request: {reason}")]
    Refused {
        /// The response of the coordinator.
        reason: String,
    },
}

impl From<StorageError> for MetaError {
    fn from(error: StorageError) -> Self {
        Self::Failed {
            reason: error.to_string(),
        }
    }
}

/// The metadata, as gateways use it. Reads are linearizable: each contains all changes that were
/// acknowledged before it began.
///
/// Implemented by `coord::Coordinator`, and by [`rpc::Remote`](crate::rpc::Remote) for a
/// coordinator in another process.
#[async_trait]
pub trait Metadata: Send + Sync + 'static {
    /// Opens a lease.
    async fn open_lease(&self, holder: &str) -> Result<Grant, MetaError>;
    /// Renews a lease. `renewal` reports the log index and the bodies that the gateway's running
    /// requests still need. Returns the current log index, or `None` if the lease has ended.
    async fn renew_lease(
        &self,
        lease: LogPosition,
        renewal: Renewal,
    ) -> Result<Option<u64>, MetaError>;
    /// Ends a lease. The uploads that it has not completed become garbage.
    async fn close_lease(&self, lease: LogPosition) -> Result<(), MetaError>;
    /// Commits a change. A retry with the same request number in `session` is not executed again.
    async fn change(&self, session: Session, change: Change) -> Result<Changed, MetaError>;
    /// Returns the current version of an object, without the settings of its bucket.
    async fn lookup(&self, name: &ObjectName) -> Result<LookupResult, MetaError> {
        let query = Query::version(name.clone(), None, Some(NO_SETTINGS));
        query.send(self).await?.try_into()
    }
    /// Returns extent `extent` of a body.
    async fn extent(&self, body: LogPosition, extent: u32) -> Result<FoundExtent, MetaError>;
    /// Returns a page of a bucket's objects.
    async fn list(&self, query: &ListQuery) -> Result<ListPage, MetaError>;
    /// Returns up to `limit` buckets after `after`, in order.
    async fn buckets(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(BucketName, BucketRow)>, MetaError>;
    /// Returns the cluster view as soon as its revision differs from `known`, or after
    /// [`VIEW_POLL`].
    async fn view(&self, known: u64) -> Result<ClusterView, MetaError>;
    /// Reports the state of up to [`MAX_SEEN`] nodes. The leader marks a node as down only if no
    /// gateway reaches it. With [`BUSY_CLIENTS`], its background work yields to the clients.
    async fn report_nodes(
        &self,
        lease: LogPosition,
        seen: &[(NodeId, Seen)],
    ) -> Result<(), MetaError>;
    /// Returns the keys that sign URLs of the native API, with their secrets.
    async fn url_keys(&self) -> Result<Vec<UrlKey>, MetaError>;
    /// Reads versions, settings, lists or uploads. Callers use a [`Query`].
    async fn read(&self, read: &Read) -> Result<ReadResponse, MetaError>;
    /// Writes rows of the configuration. Returns `false` if its revision is no longer `seen`.
    async fn set_config(&self, seen: u64, rows: Vec<(String, Value)>) -> Result<bool, MetaError>;

    /// Does the same as [`Self::read`], and also returns the current version of the access keys and
    /// identities, so that the gateway can tell whether its cache of them is outdated.
    async fn keyed_read(&self, read: &Read) -> Result<(KeysVersion, ReadResponse), MetaError>;

    /// Does the same as [`Self::change`], with options. If [`ChangeOptions::only_keys`] applies,
    /// the coordinators need only the minimum level.
    async fn change_with(
        &self,
        session: Session,
        change: Change,
        options: ChangeOptions,
    ) -> Result<Changed, MetaError>;
}

/// The state of a node, as seen by a gateway that used it recently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Seen {
    /// The node responds.
    Answers,
    /// The node did not respond in time.
    Silent,
}

/// The largest number of nodes in a report.
pub const MAX_SEEN: usize = 256;

/// An additional entry in a report, which says that the clients of the gateway are busy. No node
/// has this id, so the entry cannot be mistaken for that of a node.
pub const BUSY_CLIENTS: (NodeId, Seen) = (NodeId(0), Seen::Answers);

/// Interval between reports of a gateway, while its clients are busy, it finds a node silent, or
/// the view says that a node is not up.
pub const REPORT_EVERY: Duration = Duration::from_secs(1);

/// Time for which a report is valid: three times [`REPORT_EVERY`].
pub const SEEN_FOR: Duration = Duration::from_secs(3);

/// Time after which a request for the view returns even if nothing changed.
pub const VIEW_POLL: Duration = Duration::from_secs(20);

/// How long callers wait for a coordinator that is working on a change, or on a read that waits for
/// one. The coordinator may wait for a disk to spin up, and then needs a few syncs.
pub const RESPONSE_WITHIN: Duration =
    platform::disk::SPIN_UP.saturating_add(Duration::from_secs(5));

/// The largest number of buckets in a page.
pub const MAX_BUCKETS: usize = 1000;
