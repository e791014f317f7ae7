//! The table that stores the log position of all other tables.

use std::io;

use domain::codec;
use redb::{ReadTransaction, TableDefinition, WriteTransaction};

use crate::record::{Applied, EntryId, decode};

pub(crate) const RAFT: TableDefinition<&[u8], &[u8]> = TableDefinition::new("raft");

/// The row with an [`Applied`].
pub(crate) const APPLIED_KEY: &[u8] = b"applied";

/// The optional row with a [`VotersRow`].
const VOTERS_KEY: &[u8] = b"voters";

/// The entry with a membership, and [`Applied::voters_at`] of that membership. Releases before 0.9
/// neither read nor update this row, so it counts only while that membership is the current one.
type VotersRow = (Option<EntryId>, u64);

/// Returns the log position that was last written.
pub(super) fn read(transaction: &ReadTransaction) -> io::Result<Applied> {
    let table = transaction.open_table(RAFT).map_err(io::Error::other)?;
    let Some(row) = table.get(APPLIED_KEY).map_err(io::Error::other)? else {
        return Ok(Applied::default());
    };
    let mut applied: Applied = decode(row.value())?;
    if let Some(row) = table.get(VOTERS_KEY).map_err(io::Error::other)? {
        let (members_at, voters_at): VotersRow = decode(row.value())?;
        applied.voters_at = (members_at == applied.members_at).then_some(voters_at);
    }
    Ok(applied)
}

/// Writes the log position.
pub(super) fn write(transaction: &WriteTransaction, applied: &Applied) -> io::Result<()> {
    let mut table = transaction.open_table(RAFT).map_err(io::Error::other)?;
    table
        .insert(APPLIED_KEY, codec::encode(applied).as_slice())
        .map_err(io::Error::other)?;
    if let Some(voters_at) = applied.voters_at {
        let row: VotersRow = (applied.members_at, voters_at);
        table
            .insert(VOTERS_KEY, codec::encode(&row).as_slice())
            .map_err(io::Error::other)?;
    }
    Ok(())
}
