//! The format of a snapshot stream, and its errors. A stream has all metadata tables in *frames*
//! with checksums: a header, the rows, and a trailer.

use std::collections::BTreeMap;
use std::io;

use domain::id::{Crc32c, CrcStream};
use meta::Table;
use serde::{Deserialize, Serialize};

use crate::MAX_ENTRY_BYTES;
use crate::record::Applied;

/// The first bytes of every stream.
pub(crate) const MAGIC: &[u8; 8] = b"kvfsmeta";

/// The first bytes of a backup that `kvfs meta backup` has encrypted.
pub const ENCRYPTED_MAGIC: &[u8; 8] = b"kvfsenc1";

/// The version of the format that [`super`] describes.
pub(crate) const VERSION: u32 = 1;

/// Length of the magic bytes and the version.
pub(crate) const PREAMBLE_BYTES: usize = 12;

/// Length of the fields before a frame's payload: its kind, length and checksum.
pub(crate) const HEAD_BYTES: usize = 9;

/// Length of the digest at the end.
pub(crate) const DIGEST_BYTES: usize = 32;

/// Payload after which a frame of rows ends.
pub(crate) const BLOCK_BYTES: usize = 256 << 10;

/// Maximum length of a row's key and value together. A command cannot write more than a log entry
/// contains.
pub(crate) const MAX_ROW_BYTES: usize = MAX_ENTRY_BYTES;

/// The largest payload of a frame: a row of the largest size, and the table's name.
pub(crate) const MAX_PAYLOAD_BYTES: usize = MAX_ROW_BYTES + 256;

/// The kind of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum FrameKind {
    Header = b'H',
    Rows = b'R',
    Trailer = b'T',
}

impl FrameKind {
    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        [Self::Header, Self::Rows, Self::Trailer]
            .into_iter()
            .find(|kind| *kind as u8 == byte)
    }
}

/// Returns the checksum of the frame with the number `ordinal`. It covers the number, the kind and
/// the payload.
pub(crate) fn checksum(ordinal: u64, kind: u8, payload: &[u8]) -> Crc32c {
    let mut crc = CrcStream::new();
    crc.update(&ordinal.to_le_bytes());
    crc.update(&[kind]);
    crc.update(&(payload.len() as u64).to_le_bytes());
    crc.update(payload);
    crc.finish()
}

/// The header of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The cluster's id; 0 if it was not initialized yet.
    pub cluster_id: u128,
    /// The cluster's generation, which changes with each restore; 0 if it was not initialized yet.
    pub generation: u64,
    /// Wall clock time at which the stream was begun, in milliseconds.
    pub written_ms: u64,
    /// Log position and membership of the rows.
    pub(crate) applied: Applied,
}

impl Header {
    /// Returns the term of the last applied entry; 0 if there is none.
    pub fn term(&self) -> u64 {
        self.applied.last.map_or(0, |last| last.term)
    }

    /// Returns the index of the last applied entry; 0 if there is none.
    pub fn index(&self) -> u64 {
        self.applied.index()
    }

    /// Returns all members: id, address, and `true` if it votes.
    pub fn members(&self) -> Vec<(u64, String, bool)> {
        self.applied.members.list()
    }
}

/// The last frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trailer {
    /// Number of rows in each table, by name.
    pub(crate) rows: Vec<(String, u64)>,
    /// The log position and the membership, as in the header.
    pub(crate) applied: Applied,
}

/// Summary of a complete stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The header.
    pub header: Header,
    /// Number of rows in each table, including empty ones.
    pub rows: BTreeMap<Table, u64>,
    /// Its length in bytes.
    pub bytes: u64,
    /// SHA-256 over all bytes except these 32. It identifies the stream.
    pub digest: [u8; 32],
}

/// The reason why a stream was refused. Its rows must not be used.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The first bytes are not those of a snapshot stream.
    #[error("this is not a metadata snapshot of kvfs: it does not begin with `kvfsmeta`")]
    Foreign,
    /// The stream is an encrypted backup, and must be decrypted first.
    #[error("this backup is encrypted")]
    Encrypted,
    /// It was written by another version of kvfs.
    #[error(
        "the snapshot has format {found}; this build reads format {VERSION}: use the build that \
        wrote it, or a newer one"
    )]
    Version {
        /// The version found.
        found: u32,
    },
    /// The backup has records in the old format 1, so it must be converted with `kvfs migrate`.
    #[error("it is a backup of an earlier version of kvfs, and must be converted")]
    NeedsMigration,
    /// The contents are invalid.
    #[error(
        "the snapshot is damaged in block {block}, at byte {offset}: {what}; use another copy of it"
    )]
    Damaged {
        /// Position of the error.
        offset: u64,
        /// Number of the frame; the header is 0.
        block: u64,
        /// The error.
        what: String,
    },
    /// The stream is incomplete.
    #[error(
        "the snapshot ends at byte {offset}, within block {block}: the rest is missing; use \
        another copy of it"
    )]
    Cut {
        /// Length of the stream.
        offset: u64,
        /// Number of the incomplete frame.
        block: u64,
    },
    /// The rows could not be written.
    #[error(transparent)]
    Sink(#[from] io::Error),
}

impl From<SnapshotError> for io::Error {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Sink(error) => error,
            other => Self::new(io::ErrorKind::InvalidData, other),
        }
    }
}
