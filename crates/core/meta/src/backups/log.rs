//! The log in the backups on the data nodes (see [`domain::backup`]).
//!
//! Each piece is a body with one use, which is its row here. It loses the use when the oldest
//! backup that is kept contains all its entries.

use domain::LogPosition;
use domain::backup::{BackupInfo, LogHead, LogPiece, NAMED_PIECES};
use domain::change::{NewBody, Outcome, Refusal};
use serde::{Deserialize, Serialize};

use crate::command::Reply;
use crate::machine::{self, CommandError, Machine, decode};
use crate::tables::{StorageError, Table, Tables};
use crate::{backups, keys};

/// A piece costs at least this many bytes: its rows, and a request in a restore. So an idle store
/// does not collect pieces without end.
const MIN_COST_BYTES: u64 = 16 << 10;
/// Maximum number of pieces that one command gives up.
const TRIMMED: usize = 1024;

#[derive(Serialize, Deserialize)]
struct PieceRow {
    body: LogPosition,
    /// [`LogHead::bytes`] before this piece.
    bytes_before: u64,
}

/// Returns the end of the chain of pieces.
pub fn head(tables: &dyn Tables) -> Result<LogHead, StorageError> {
    Ok(machine::get(tables, Table::Cluster, keys::LOG_HEAD)?.unwrap_or_default())
}

/// Returns the cost of the pieces after a backup, in bytes.
pub fn bytes_after(tables: &dyn Tables, backup: &BackupInfo) -> Result<u64, StorageError> {
    let from = keys::log_piece(backup.index + 1);
    let to = keys::after_prefix(keys::LOG_PIECES);
    let Some((_, value)) = tables.scan(Table::Cluster, &from, &to, 1)?.pop() else {
        return Ok(0);
    };
    let first: PieceRow = decode(Table::Cluster, &value)?;
    Ok(head(tables)?.bytes.saturating_sub(first.bytes_before))
}

/// Returns the bodies of all pieces.
pub(super) fn bodies(tables: &dyn Tables) -> Result<Vec<LogPosition>, StorageError> {
    let rows = machine::scan_prefix(tables, Table::Cluster, keys::LOG_PIECES, usize::MAX)?;
    let rows = rows.iter().map(|(_, value)| decode(Table::Cluster, value));
    rows.map(|row| row.map(|row: PieceRow| row.body)).collect()
}

impl Machine<'_> {
    /// Completes the body of a piece, and makes it the newest one. After a gap, a new chain begins.
    pub(crate) fn put_log_piece(
        &mut self,
        lease: LogPosition,
        piece: &LogPiece,
        body: &NewBody,
    ) -> Result<Outcome, CommandError> {
        let mut head = head(&*self.tables)?;
        let end = head.newest.first().map_or(0, |newest| newest.last);
        if piece.first <= end || piece.first > piece.last || piece.last >= self.at.index() {
            return Err(Refusal::Changed.into());
        }
        let length = u64::from(piece.chunk.length);
        let row = PieceRow {
            body: self.complete_body(lease, body, length)?,
            bytes_before: head.bytes,
        };
        self.put(Table::Cluster, &keys::log_piece(piece.last), &row)?;

        if piece.first > end + 1 {
            (head.newest, head.since, head.confirmed) = (Vec::new(), piece.first, None);
        }
        head.newest.insert(0, *piece);
        head.newest.truncate(NAMED_PIECES);
        head.bytes += length.max(MIN_COST_BYTES);
        self.put(Table::Cluster, keys::LOG_HEAD, &head)?;
        Ok(Outcome::Body(row.body))
    }

    /// Executes [`Command::ConfirmBackupLog`](crate::Command::ConfirmBackupLog).
    pub(crate) fn confirm_log(&mut self, last: u64) -> Result<Reply, CommandError> {
        let mut head = head(&*self.tables)?;
        let Some(piece) = head.newest.iter().find(|piece| piece.last == last) else {
            return Ok(Reply::NoSuch(format!("no piece ends at entry {last}")));
        };
        head.confirmed = Some(*piece);
        self.put(Table::Cluster, keys::LOG_HEAD, &head)?;
        self.trim_log()?;
        Ok(Reply::Done)
    }

    /// Gives up pieces that no backup needs.
    pub(crate) fn trim_log(&mut self) -> Result<(), CommandError> {
        let Some(oldest) = backups::list(&*self.tables)?.pop() else {
            return Ok(());
        };
        let end = keys::log_piece(oldest.info.index.saturating_add(1));
        let rows = self
            .tables
            .scan(Table::Cluster, keys::LOG_PIECES, &end, TRIMMED)?;
        for (key, value) in rows {
            let row: PieceRow = decode(Table::Cluster, &value)?;
            self.delete(Table::Cluster, &key)?;
            self.drop_use(row.body, &"the log of a backup")?;
        }
        Ok(())
    }
}
