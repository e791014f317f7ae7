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

#[cfg(test)]
mod tests {
    use redb::backends::InMemoryBackend;
    use redb::{Database, ReadableDatabase};

    use super::*;

    fn applied(members_index: u64, voters_at: Option<u64>) -> Applied {
        let at = EntryId {
            term: 2,
            index: members_index,
        };
        Applied {
            last: Some(at),
            members_at: Some(at),
            voters_at,
            ..Applied::default()
        }
    }

    #[test]
    fn row_of_the_voters_counts_only_for_its_own_membership() {
        let backend = InMemoryBackend::new();
        let database = Database::builder().create_with_backend(backend).unwrap();
        let voters_since_after_writing = |applied: Applied| {
            let transaction = database.begin_write().unwrap();
            write(&transaction, &applied).unwrap();
            transaction.commit().unwrap();
            let stored = read(&database.begin_read().unwrap()).unwrap();
            stored.voters_since()
        };

        assert_eq!(voters_since_after_writing(applied(7, Some(3))), 3);
        // Release 0.8 has stored only the position, and left the row of the voters as it was.
        assert_eq!(voters_since_after_writing(applied(7, None)), 3);
        assert_eq!(voters_since_after_writing(applied(9, None)), 9);
    }
}
