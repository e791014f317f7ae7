//! The log segments that continue the metadata backups on the data nodes (see [`domain::backup`]).
//!
//! A segment is a run of Raft log entries. It is stored like the content of an object, as a *body*
//! (a list of chunks), whose only reference is a row of this module. The row is removed once the
//! oldest retained backup contains all entries of the segment.

use domain::LogPosition;
use domain::backup::{BackupInfo, LINKED_SEGMENTS, LogHead, LogSegment};
use domain::change::{NewBody, Outcome, Refusal};
use serde::{Deserialize, Serialize};

use crate::command::Reply;
use crate::machine::{self, CommandError, Machine, decode};
use crate::tables::{StorageError, Table, Tables};
use crate::{backups, keys};

/// Each segment counts as at least this many bytes towards the log size that triggers the next full
/// backup. Even a tiny segment costs rows, and one request during a restore, so an idle store must
/// not accumulate them without limit.
const MIN_COST_BYTES: u64 = 16 << 10;
/// Maximum number of log segments that one command drops.
const MAX_TRIMMED_SEGMENTS: usize = 1024;

#[derive(Serialize, Deserialize)]
struct SegmentRow {
    body: LogPosition,
    /// The value of [`LogHead::bytes`] before this segment was added.
    bytes_before: u64,
}

/// Returns the row that describes the newest log segments.
pub fn head(tables: &dyn Tables) -> Result<LogHead, StorageError> {
    Ok(machine::get(tables, Table::Cluster, keys::LOG_HEAD)?.unwrap_or_default())
}

/// Returns the size of the log segments that follow a backup. Each counts as at least
/// `MIN_COST_BYTES`.
pub fn bytes_after(tables: &dyn Tables, backup: &BackupInfo) -> Result<u64, StorageError> {
    let from = keys::log_segment(backup.index + 1);
    let to = keys::after_prefix(keys::LOG_SEGMENTS);
    let Some((_, value)) = tables.scan(Table::Cluster, &from, &to, 1)?.pop() else {
        return Ok(0);
    };
    let first: SegmentRow = decode(Table::Cluster, &value)?;
    Ok(head(tables)?.bytes.saturating_sub(first.bytes_before))
}

/// Returns the bodies of all log segments.
pub(super) fn bodies(tables: &dyn Tables) -> Result<Vec<LogPosition>, StorageError> {
    let rows = machine::scan_prefix(tables, Table::Cluster, keys::LOG_SEGMENTS, usize::MAX)?;
    let rows = rows.iter().map(|(_, value)| decode(Table::Cluster, value));
    rows.map(|row| row.map(|row: SegmentRow| row.body))
        .collect()
}

impl Machine<'_> {
    /// Completes the body of a log segment, and appends the segment to the chain. If entries are
    /// missing before it, the segment starts a new chain.
    pub(crate) fn put_log_segment(
        &mut self,
        lease: LogPosition,
        segment: &LogSegment,
        body: &NewBody,
    ) -> Result<Outcome, CommandError> {
        let mut head = head(&*self.tables)?;
        let end = head.newest_segments.first().map_or(0, |newest| newest.last);
        if segment.first <= end || segment.first > segment.last || segment.last >= self.at.index() {
            return Err(Refusal::Changed.into());
        }
        let length = u64::from(segment.chunk.length);
        let row = SegmentRow {
            body: self.complete_body(lease, body, length)?,
            bytes_before: head.bytes,
        };
        self.put(Table::Cluster, &keys::log_segment(segment.last), &row)?;

        if segment.first > end + 1 {
            (
                head.newest_segments,
                head.gapless_since_index,
                head.confirmed_segment,
            ) = (Vec::new(), segment.first, None);
        }
        head.newest_segments.insert(0, *segment);
        head.newest_segments.truncate(LINKED_SEGMENTS);
        head.bytes += length.max(MIN_COST_BYTES);
        self.put(Table::Cluster, keys::LOG_HEAD, &head)?;
        Ok(Outcome::Body(row.body))
    }

    /// Records that the data nodes have stored a reference to the segment that ends at log index
    /// `last`, so that a restore can find it.
    pub(crate) fn confirm_log(&mut self, last: u64) -> Result<Reply, CommandError> {
        let mut head = head(&*self.tables)?;
        let Some(segment) = head
            .newest_segments
            .iter()
            .find(|segment| segment.last == last)
        else {
            return Ok(Reply::NoSuch(format!("no piece ends at entry {last}")));
        };
        head.confirmed_segment = Some(*segment);
        self.put(Table::Cluster, keys::LOG_HEAD, &head)?;
        self.trim_log()?;
        Ok(Reply::Done)
    }

    /// Drops the log segments whose entries the oldest backup already contains.
    pub(crate) fn trim_log(&mut self) -> Result<(), CommandError> {
        let Some(oldest) = backups::list(&*self.tables)?.pop() else {
            return Ok(());
        };
        let end = keys::log_segment(oldest.info.index.saturating_add(1));
        let rows = self.tables.scan(
            Table::Cluster,
            keys::LOG_SEGMENTS,
            &end,
            MAX_TRIMMED_SEGMENTS,
        )?;
        for (key, value) in rows {
            let row: SegmentRow = decode(Table::Cluster, &value)?;
            self.delete(Table::Cluster, &key)?;
            self.drop_reference(row.body, &"the log of a backup")?;
        }
        Ok(())
    }
}
