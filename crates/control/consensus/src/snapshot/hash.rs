//! A hash of the whole state. Equal states have equal hashes on all members.

use std::io;
use std::ops::Bound;

use meta::Table;
use meta::passes::RowCursor;
use sha2::{Digest, Sha256};

use super::Block;
use crate::tables::Snapshot;

/// SHA-256 over all rows of all tables in order. Each table name, key and value has its length
/// before it.
///
/// Log position and membership are not included, because a replay reaches the same state with
/// another log.
#[derive(Clone, Debug, Default)]
pub struct StateHash(Sha256);

impl StateHash {
    /// Returns the hash of an empty state.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a block of rows, in the order of a stream.
    pub fn block(&mut self, block: &Block<'_>) {
        block
            .rows()
            .for_each(|(key, value)| self.row(block.table, key, value));
    }

    /// Returns the hash of all rows so far.
    pub fn finish(&self) -> [u8; 32] {
        self.0.clone().finalize().into()
    }

    fn row(&mut self, table: Table, key: &[u8], value: &[u8]) {
        for part in [table.name().as_bytes(), key, value] {
            self.0.update((part.len() as u64).to_le_bytes());
            self.0.update(part);
        }
    }
}

/// Returns the hash of all rows in a snapshot. Reads everything; blocks.
pub fn state_hash(rows: &Snapshot) -> io::Result<[u8; 32]> {
    Ok(range_hash(rows, &RowCursor::default(), u64::MAX)?.0)
}

/// Hashes rows until their keys and values have `max_bytes`. Returns the hash, and the next row if
/// there is one. Blocks.
pub(crate) fn range_hash(
    rows: &Snapshot,
    from: &RowCursor,
    max_bytes: u64,
) -> io::Result<([u8; 32], Option<RowCursor>)> {
    let mut hash = StateHash::new();
    let mut bytes = 0;
    let mut count = from.rows;
    let mut next = None;
    let mut start = Bound::Included(&from.key[..]);
    for (number, table) in (0u8..).zip(Table::ALL).skip(from.table.into()) {
        rows.visit(table, start, &mut |key, value| {
            if bytes >= max_bytes {
                next = Some(RowCursor {
                    table: number,
                    key: key.to_vec(),
                    rows: count,
                    steps: from.steps + 1,
                });
                return false;
            }
            hash.row(table, key, value);
            bytes += (key.len() + value.len()) as u64;
            count += 1;
            true
        })?;
        if next.is_some() {
            break;
        }
        start = Bound::Unbounded;
    }
    Ok((hash.finish(), next))
}
