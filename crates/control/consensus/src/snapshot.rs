//! Snapshot streams: all tables at one moment, with checksums.
//!
//! The same format is used for backups and for members that are too far behind for the log. A
//! stream is written block by block from a read transaction, while commands are still applied. The
//! reader verifies everything:
//!
//! ```text
//! "kvfsmeta" | version u32 | frame: header | frame: rows | … | frame: trailer | SHA-256
//!
//! frame    kind u8 | length u32 | crc32c u32 | payload; all numbers are little-endian
//! header   cluster id, generation, wall clock, log position and membership
//! rows     the table's name, then (key length u32, value length u32, key, value)… in key order
//! trailer  number of rows in each table, and the log position again
//! ```
//!
//! # How damage is found
//!
//! | Damage | Found by |
//! |---|---|
//! | a changed bit in a frame | the frame's CRC-32C, at most 4 MiB later |
//! | a missing, repeated or moved frame | its number in the CRC; key order; the row counts |
//! | an incomplete stream | the missing trailer or digest |
//! | several changes that together keep a CRC | the SHA-256 over all bytes |
//! | parts of another cluster's stream | the row of the cluster must match the header |
//!
//! These are not signatures: a person who can write the file can also write a matching digest. So a
//! backup is as trustworthy as the place that it is stored in.
//!
//! # Limits
//!
//! The payload of a frame is at most 256 KiB, unless one row is larger. A row is at most as large
//! as a log entry. A reader holds one frame in memory. Its buffer grows only as bytes arrive, so a
//! damaged length field cannot cause a large allocation.
//!
//! # Not included
//!
//! Streams are not compressed, because most rows contain ids and hashes, which do not shrink. There
//! are no incremental snapshots, because the log already records the changes.

mod copy;
pub(crate) mod format;
mod hash;
mod install;
mod read;
mod spool;
mod stream;
#[cfg(test)]
mod tests;
mod write;

#[cfg(test)]
pub(crate) use tests::sample;

pub use format::{ENCRYPTED_MAGIC, Header, SnapshotError, Summary};
pub(crate) use hash::range_hash;
pub use hash::{StateHash, state_hash};
pub(crate) use install::Installer;
pub(crate) use read::first_row;
pub use read::{Block, Reader};
pub use spool::SpooledStream;
pub(crate) use spool::Spools;
pub use stream::Stream;
pub use write::Writer;
