//! The messages between `kvfs backup` and a store (ADR 175).
//!
//! A *backup run* adds one restore point to the *target*, the place that stores the backup. During
//! the run, a *pin* keeps the store from deleting the chunks that the run needs.
//!
//! A message is one record of `domain::codec`, optionally followed by the bytes of chunks. Add new
//! variants only at the end of an enum, because the encoding stores their index.

use std::time::Duration;

use bytes::Bytes;
use domain::backup::{BackupRef, LogSegment};
use domain::feed::sites::RollbackChoice;
use domain::offsite::TargetRecord;
use domain::record::UnitRow;
use domain::stripe::ClassUnit;
use domain::{ChunkId, codec};
use http::Method;
use platform::pages::Gathered;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::AdminError;
use crate::caller::AdminPermission;
use crate::route::{Route, ServedBy};

/// The endpoint that takes a [`BackupRequest`], authenticated by the token of a key file.
pub static PULL_ROUTE: Route = route("/v1/backup");

/// The endpoint that takes an [`OperatorRequest`]. Only the admin token itself is accepted. For the
/// routes in the table of endpoints, a gateway adds that token on behalf of an access key or a
/// console session, so this route is left out of the table.
pub static ORDER_ROUTE: Route = route("/v1/admin/offsite");

/// Maximum length of a [`BackupRequest`].
pub const MAX_PULL_BYTES: usize = 64 << 10;

/// Maximum length of an [`OperatorRequest`]. It must have room for the data of the longest stripe.
pub const MAX_ORDER_BYTES: usize = 1 << 30;

/// Maximum number of chunks in one message.
pub const BATCH_CHUNKS: usize = 1024;

/// Maximum bytes of a message with more than one chunk or stripe.
pub const BATCH_BYTES: u64 = 8 << 20;

const fn route(path: &'static str) -> Route {
    Route {
        name: "OFFSITE",
        summary: "",
        method: Method::POST,
        path,
        by: ServedBy::Leader,
        needs: AdminPermission::Root,
        example: "a message",
        timeout: Duration::from_secs(600),
    }
}

/// A chunk, or a data shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs)]
pub struct Chunk {
    pub id: ChunkId,
    pub length: u32,
}

/// A request of `kvfs backup run`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs)]
pub enum BackupRequest {
    /// Returns a [`StoreInfo`].
    Describe,
    /// Pins the current state for the backup run with this id, so that its chunks are not deleted.
    /// Returns a [`PinnedState`]. A second record follows with the number of contents that are only
    /// at the source of a move, as a `u64`. A store of release 0.9.0 sends none.
    Begin(u64),
    /// Returns a [`Page`] of the [`Chunk`]s that the pinned state can need. If `since` is the id of
    /// the last complete backup run, the chunks that this run has already covered are left out.
    List {
        #[serde(rename = "round")]
        backup_run: u64,
        #[serde(rename = "since")]
        since_backup_run: Option<u64>,
        after: Vec<u8>,
    },
    /// Returns a [`ChunkReadResult`] for each chunk, and then the bytes of those that are sent.
    Read(Vec<Chunk>),
    /// Keeps the pin of this backup run for another hour.
    Renew(u64),
    /// Ends the pin.
    End {
        #[serde(rename = "round")]
        backup_run: u64,
        is_complete: bool,
    },
    /// Reports the state of the backup target, for the status.
    Report {
        check_age_ms: Option<u64>,
        problem: Option<String>,
        is_continuous: bool,
    },
    /// Returns the [`Expectations`] of the store.
    Expectations,
    /// Stores the record of the target.
    RecordTarget(TargetRecord),
}

/// A request of an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperatorRequest {
    /// Adds a backup with this name. Returns its [`KeyFile`].
    Add(String),
    /// Removes the backup with this name.
    Remove(String),
    /// Returns a [`Page`] of the [`MissingUnit`] chunks and stripes after this position. A second
    /// record follows with the [`SpaceNeeded`] by each of them.
    #[serde(rename = "ListLacking")]
    ListMissingUnits(Vec<u8>),
    /// Stores these chunks and stripes on the disks. Their data follows, with these lengths.
    #[serde(rename = "Fill")]
    StoreUnits(Vec<(ClassUnit, u32)>),
    /// Reports that the chunks have been copied back, so that a restored store can become ready.
    #[serde(rename = "Filled")]
    DataRestored,
    /// Resumes the notifications and lifecycle rules of a restored store.
    Resume,
    /// A [`BackupRequest`] that a server passes on to the leader, with the hash of its token.
    Forward(String, BackupRequest),
    /// Like `Resume`, with the operator's choice after a rollback.
    #[serde(rename = "Choose")]
    ResumeWithChoice(RollbackChoice),
    /// Returns the [rollback](domain::feed::sites::RollbackRow) that waits for a choice, if any.
    DescribeRollback,
    /// Returns whether a replication rule is still returning its target to the restore point of a
    /// rollback that was kept.
    IsSendingRollback,
    /// Returns the buckets that cannot keep the rollback, because they receive changes from a site
    /// for which they have no rule.
    ListReceivingOnly,
    /// Returns whether another site may send versions to this store.
    HasOtherSites,
}

/// The response to [`BackupRequest::Describe`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreInfo {
    /// The cluster id of the store.
    pub cluster_id: u128,
    /// The name of the backup.
    pub name: String,
    /// Whether this backup has begun a backup run before.
    #[serde(rename = "has_target")]
    pub has_begun_a_run: bool,
    /// A value that differs after each change by a user, and after an election. While it stays the
    /// same, the store has nothing new to back up.
    pub revision: (u64, u64),
}

/// What the key file, the target and the program of a backup must match.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expectations {
    /// SHA-256 of the text of [`KeyFile::key`].
    pub key_digest: ChunkId,
    /// `None` until a backup run has stored the record.
    pub target: Option<TargetRecord>,
    /// The [level](domain::level) that a program needs to read the metadata.
    pub level: u32,
}

/// The state of the metadata that a backup run has pinned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedState {
    /// The last full backup of the metadata.
    pub backup: BackupRef,
    /// The log entries since that backup, as in [`BackupRef::log`].
    pub log: Vec<LogSegment>,
    /// Number of objects.
    pub objects: u64,
    /// If the store has a master key, a digest that changes with it.
    #[serde(rename = "master_key")]
    pub master_key_digest: Option<String>,
}

/// A part of a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page<T> {
    /// The items. A page can be empty even if it is not the last page.
    pub items: Vec<T>,
    /// The position of the next page.
    pub next: Option<Vec<u8>>,
}

/// The result of reading a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChunkReadResult {
    /// Its bytes follow.
    Sent,
    /// No disk could deliver the chunk.
    Unreadable,
    /// The chunk was deleted in spite of the pin.
    Deleted,
}

/// A chunk or stripe that the disks cannot deliver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingUnit {
    /// The storage class and the id of its metadata record.
    #[serde(rename = "at")]
    pub unit: ClassUnit,
    /// The data shards of a stripe. Empty for a chunk.
    pub shards: Box<[ChunkId]>,
}

/// The disk space that chunks and stripes take when a data restore writes them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceNeeded {
    /// The bytes with all parity shards, but with only one copy of each chunk.
    pub minimum_bytes: u64,
    /// The bytes with all parity shards and all copies.
    pub full_bytes: u64,
}

impl SpaceNeeded {
    /// Returns the space for `files` files of the chunk or stripe in `row`. A chunk has one file,
    /// and a stripe one for each shard. A chunk gets no more copies than the store has `disks`.
    pub fn of(row: &UnitRow, files: usize, disks: usize) -> Self {
        let minimum_bytes = u64::from(row.file_bytes) * files as u64;
        let copies = match row.scheme {
            Some(_) => 1,
            None => row.copies().min(disks).max(1),
        };
        Self {
            minimum_bytes,
            full_bytes: minimum_bytes * copies as u64,
        }
    }

    /// Returns whether the data fits with full redundancy into all file systems together, or with
    /// minimal redundancy into one. The second case is enough because the store accepts a single
    /// copy of a chunk once the other disks are full.
    pub fn fits(self, free_bytes: &[u64]) -> bool {
        let sum = free_bytes.iter().copied().fold(0, u64::saturating_add);
        sum >= self.full_bytes || free_bytes.iter().any(|bytes| *bytes >= self.minimum_bytes)
    }
}

impl std::ops::AddAssign for SpaceNeeded {
    fn add_assign(&mut self, other: Self) {
        self.minimum_bytes += other.minimum_bytes;
        self.full_bytes += other.full_bytes;
    }
}

/// The output of `kvfs backup add`.
#[derive(Clone, Serialize, Deserialize)]
pub struct KeyFile {
    /// The name of the backup.
    pub name: String,
    /// The token for [`PULL_ROUTE`].
    pub token: String,
    /// The backup key with its id, in hex.
    pub key: String,
}

/// Encodes a message.
pub fn encode(record: &impl Serialize, chunks: &[Bytes]) -> Bytes {
    let head = codec::encode(record);
    let mut message = Gathered::new(head.len() + chunks.iter().map(Bytes::len).sum::<usize>());
    message.push(&head);
    chunks.iter().for_each(|chunk| message.push(chunk));
    message.finish()
}

/// Returns the record of a message, and the bytes after it.
pub fn decode<T: DeserializeOwned>(message: &Bytes) -> Result<(T, Bytes), AdminError> {
    let invalid = |_| {
        AdminError::Invalid(
            "this version of kvfs does not know this backup request; run the same release on the \
             servers and at the backup site"
                .into(),
        )
    };
    let (record, rest) = codec::decode_first(message).map_err(invalid)?;
    Ok((record, message.slice_ref(rest)))
}
