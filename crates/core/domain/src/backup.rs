//! Backups of the metadata on the data nodes.
//!
//! Such a backup is stored like the content of an object, as a *body*: a list of replicated chunks,
//! which are the backup's *segments*. The tables contain a [`BackupRow`] for each backup. If the
//! tables are lost, the same backups are found through the list of [`BackupRef`] that every node
//! stores.
//!
//! Between two full backups, the log entries are written to the nodes as a chain of segments
//! ([`LogSegment`]):
//!
//! ```text
//! log index    100            900     1400    1700
//! full         A              B
//! segments      <-- 1 <-- 2 <-- 3 <--- 4 <--- 5      the list names the newest ones
//! ```
//!
//! Each segment refers to the segments before it, so the list on the nodes stays short. A restore
//! follows the chain back to a full backup, and applies the entries after that backup.

use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError};
use crate::record::ChunkRef;
use crate::{Crc32c, Incarnation, LogPosition};

/// Number of backups that are kept.
pub const KEPT_BACKUPS: usize = 2;

/// Number of earlier segments to which each log segment refers. If fewer consecutive segments than
/// this are lost, the entries before the gap can still be found.
pub const LINKED_SEGMENTS: usize = 16;
/// Length of the checksum at the start of a node's list of backups.
const CRC_BYTES: usize = 4;

/// Facts about a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupInfo {
    /// Generation of the metadata, a number that grows with every restore.
    pub generation: u64,
    /// The last log index that it contains.
    pub index: u64,
    /// Wall clock at its start, in milliseconds.
    pub written_ms: u64,
    /// Time that it took, in milliseconds.
    pub took_ms: u64,
    /// Version of the program that wrote the backup. It may be followed by a space and a digest of
    /// the encryption keys and secrets that a restore of the backup needs.
    pub program: String,
    /// Its length before encryption, in bytes.
    pub bytes: u64,
    /// Whether the segments are encrypted with a key that is derived from the cluster secret.
    pub encrypted: bool,
}

impl BackupInfo {
    /// Returns the version of the program that wrote it.
    pub fn version(&self) -> &str {
        self.program.split(' ').next().unwrap_or_default()
    }

    /// Returns the digest of the encryption keys and secrets that a restore of the backup needs, if
    /// it was recorded.
    pub fn keys_digest(&self) -> Option<&str> {
        Some(self.program.split_once(' ')?.1)
    }

    /// Returns the sort key of the backup. Newer backups have a higher generation, or the same
    /// generation and a higher log index.
    pub fn position(&self) -> (u64, u64) {
        (self.generation, self.index)
    }
}

/// A backup as the metadata tables record it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRow {
    /// The backup's log index, time and size.
    pub info: BackupInfo,
    /// The body that contains the backup's segments.
    pub body: LogPosition,
    /// Number of nodes that have stored a reference to it. 0 until that is confirmed.
    #[serde(rename = "nodes")]
    pub listing_node_count: u32,
}

/// A backup as the data nodes record it. With this reference, it can be read without the tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRef {
    /// The cluster.
    pub cluster_id: u128,
    /// The backup's log index, time and size.
    pub info: BackupInfo,
    /// The backup's segments in order, or only the [index](Self::index) chunk that lists them.
    pub chunks: Vec<ChunkRef>,
    /// The newest segments of the log that continues the backup, newest first. `encode_list` stores
    /// them in a separate record after the list of backups.
    #[serde(skip)]
    pub log: Vec<LogSegment>,
}

impl BackupRef {
    /// Returns the *index chunk*, if the backup has one. That chunk contains the list of segments
    /// as an encoded `Vec<ChunkRef>`. `chunks` holds an index if it has a single chunk that is
    /// shorter than the backup, because a single segment would be at least as long as the backup.
    pub fn index(&self) -> Option<ChunkRef> {
        match self.chunks[..] {
            [only] if u64::from(only.length) < self.info.bytes => Some(only),
            _ => None,
        }
    }

    /// Describes the state that results from restoring the backup and replaying its log.
    pub fn state_after_replay(&self) -> BackupInfo {
        self.info.after_replay(self.log.first())
    }
}

impl BackupInfo {
    /// Describes the state after the log has been replayed up to the segment `segment`.
    pub fn after_replay(&self, segment: Option<&LogSegment>) -> Self {
        let segment = segment.filter(|segment| segment.last > self.index);
        Self {
            index: segment.map_or(self.index, |segment| segment.last),
            written_ms: segment.map_or(self.written_ms, |segment| segment.written_ms),
            ..self.clone()
        }
    }
}

/// A log segment: consecutive log entries in one chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSegment {
    /// Generation of the metadata.
    pub generation: u64,
    /// Index of the first entry.
    pub first: u64,
    /// Index of the last entry.
    pub last: u64,
    /// Wall clock when it was written, in milliseconds.
    pub written_ms: u64,
    /// Whether the segment is encrypted with a key that is derived from the cluster secret.
    pub encrypted: bool,
    /// The chunk, which contains a [`LogContent`].
    pub chunk: ChunkRef,
}

/// The content of a [`LogSegment`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogContent {
    /// At most [`LINKED_SEGMENTS`] preceding segments, newest first.
    #[serde(rename = "earlier")]
    pub earlier_segments: Vec<LogSegment>,
    /// Its entries, in order.
    pub entries: Vec<LoggedEntry>,
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedEntry {
    /// Term of the leader that wrote it.
    pub term: u64,
    /// Its index.
    pub index: u64,
    /// Its encoded commands. Empty for entries that only concern Raft.
    pub commands: Vec<u8>,
}

/// The newest end of the chain of log segments, as the metadata tables record it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogHead {
    /// At most [`LINKED_SEGMENTS`] segments, newest first.
    #[serde(rename = "newest")]
    pub newest_segments: Vec<LogSegment>,
    /// The chain has no gap from this log index on.
    #[serde(rename = "since")]
    pub gapless_since_index: u64,
    /// The newest segment of this chain to which the backup lists on the nodes refer.
    #[serde(rename = "confirmed")]
    pub confirmed_segment: Option<LogSegment>,
    /// The total size of all segments so far. A small segment counts with a minimum size.
    pub bytes: u64,
}

impl LogHead {
    /// Returns whether the chain has the entry that follows a backup.
    pub fn continues(&self, backup: &BackupInfo) -> bool {
        self.newest_segments.first().is_some_and(|newest| {
            newest.generation == backup.generation
                && (self.gapless_since_index..=newest.last).contains(&(backup.index + 1))
        })
    }
}

/// The record of a recovery, which has replaced lost metadata with a new generation. It tells
/// servers that still have the old generation which changes and disks the recovery has taken into
/// account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    /// The recovery has either kept or discarded all changes up to this wall clock time, in
    /// milliseconds.
    pub cutoff_ms: u64,
    /// The disks of the server on which the recovery ran.
    pub disks: Vec<Incarnation>,
}

impl Succession {
    /// The record that the restore of a backup writes on new machines. Such a restore has used no
    /// disk of the old servers, and has discarded none of their changes. A real recovery never has
    /// a cutoff of 0, so the two can be told apart.
    pub const ON_NEW_MACHINES: Self = Self {
        cutoff_ms: 0,
        disks: Vec::new(),
    };
}

/// Encodes the list of backups that each node stores.
pub fn encode_list(backups: &[BackupRef]) -> Vec<u8> {
    let mut record = codec::encode(&backups);
    let logs: Vec<_> = backups.iter().map(|backup| &backup.log).collect();
    if logs.iter().any(|log| !log.is_empty()) {
        codec::append(&logs, &mut record);
    }
    let crc = Crc32c::of(&record).0.to_le_bytes();
    [&crc[..], &record].concat()
}

/// Decodes a node's list of backups. Fails if the list was damaged on the disk.
pub fn decode_list(bytes: &[u8]) -> Result<Vec<BackupRef>, CodecError> {
    let damaged = || CodecError::Damaged("its checksum does not match".into());
    let (crc, record) = bytes.split_at_checked(CRC_BYTES).ok_or_else(damaged)?;
    if Crc32c::of(record).0.to_le_bytes() != crc {
        return Err(damaged());
    }
    let (mut backups, rest): (Vec<BackupRef>, _) = codec::decode_first(record)?;
    if !rest.is_empty() {
        let logs: Vec<Vec<LogSegment>> = codec::decode(rest)?;
        for (backup, log) in backups.iter_mut().zip(logs) {
            backup.log = log;
        }
    }
    Ok(backups)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ChunkId;

    #[test]
    fn damaged_lists_are_refused() {
        let info = BackupInfo {
            generation: 3,
            index: 4711,
            written_ms: 5,
            took_ms: 6,
            program: "1.0.0".into(),
            bytes: 7,
            encrypted: true,
        };
        let chunk = ChunkRef {
            id: ChunkId::of(b"piece"),
            length: 5,
            crc: Crc32c::of(b"piece"),
        };
        let backup = BackupRef {
            cluster_id: 9,
            info,
            chunks: vec![chunk; 2],
            log: Vec::new(),
        };

        let list = encode_list(std::slice::from_ref(&backup));
        assert_eq!(decode_list(&list), Ok(vec![backup]));
        for at in 0..list.len() {
            let mut damaged = list.clone();
            damaged[at] ^= 1;
            assert!(decode_list(&damaged).is_err(), "byte {at}");
            assert!(decode_list(&list[..at]).is_err(), "cut at {at}");
        }
    }
}
