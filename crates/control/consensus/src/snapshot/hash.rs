//! A hash of the whole state. Equal states have equal hashes on all members.

use std::io;
use std::ops::Bound;

use meta::Table;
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
    let mut hash = StateHash::new();
    for table in Table::ALL {
        rows.visit(table, Bound::Unbounded, &mut |key, value| {
            hash.row(table, key, value);
            true
        })?;
    }
    Ok(hash.finish())
}
