//! The beginning and the end of a move, and the target that has the address and the access key of
//! its source.
//!
//! **Guarantee:** while a move exists, no account may use its target, so no rule can send anything
//! with that key. The target stays until the last remote body is gone. Its removal ends the move.

use domain::config::{ConfigRow, SealedValue, TARGETS};
use domain::event::{Event, EventKind};
use domain::level::MOVING_LEVEL;
use domain::moving::freeing::Halt;
use domain::moving::{Amount, MAX_MOVES, MoveRefusal, MoveRow, Pace};
use domain::plural::counted;
use domain::{BucketName, LogPosition, NodeId};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{all, of_bucket, refused};
use crate::command::Reply;
use crate::keys;
use crate::limits::within;
use crate::machine::{self, CommandError, Machine, decode};
use crate::tables::{StorageError, Table, Tables};

/// Maximum number of rows of originals that one command removes, as many as one command deletes
/// objects.
const MAX_SWEPT: usize = 1000;

/// Returns the writable bytes of each node at the beginning of the first move.
pub fn initial_space(tables: &dyn Tables) -> Result<Vec<(NodeId, u64)>, StorageError> {
    Ok(machine::get(tables, Table::Cluster, keys::MOVE_SPACE)?.unwrap_or_default())
}

/// Returns whether rows of an ended move wait for [`Command::SweepMoves`](crate::Command).
pub fn has_ended_moves(tables: &dyn Tables) -> Result<bool, StorageError> {
    Ok(!machine::scan_prefix(tables, Table::Cluster, keys::ENDED_MOVES, 1)?.is_empty())
}

/// Returns the URL of a target, if the target exists and can be a source.
pub(super) fn url(tables: &dyn Tables, target: &str) -> Result<Option<String>, StorageError> {
    let path = format!("{TARGETS}{target}");
    let row: Option<ConfigRow> = machine::get(tables, Table::Config, path.as_bytes())?;
    Ok(row.and_then(|row| url_in(&row.value.document)))
}

/// Returns the URL in the document of a target, unless an account or a rule may use that target.
/// Gateways write the document as `iam::rows::StoredTarget`.
fn url_in(document: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Document {
        target: Target,
        site_rule: Option<IgnoredAny>,
    }
    #[derive(Deserialize)]
    struct Target {
        url: String,
        accounts: Vec<String>,
    }

    let Document { target, site_rule } = serde_json::from_slice(document).ok()?;
    (target.accounts.is_empty() && site_rule.is_none()).then_some(target.url)
}

impl Machine<'_> {
    /// Returns the row of a new move, or that of the same move if it has begun before.
    pub(super) fn begin_move(
        &mut self,
        bucket: &BucketName,
        source: &str,
        space: &[(NodeId, u64)],
    ) -> Result<MoveRow, CommandError> {
        self.must_exist(bucket)?;
        if url(&*self.tables, source)?.is_none() {
            let name = source.chars().take(80).collect();
            return Err(refused(MoveRefusal::NoSource(name)));
        }
        match of_bucket(&*self.tables, bucket)? {
            Some(row) if row.source == source => return Ok(row),
            Some(row) => return Err(refused(MoveRefusal::OtherSource(row.source))),
            None => {}
        }
        let others = machine::scan_prefix(&*self.tables, Table::Cluster, keys::MOVES, MAX_MOVES)?;
        within("moving buckets", others.len() + 1, MAX_MOVES)?;

        // An older gateway could neither decode the lookup of a remote body nor read its bytes.
        if let Reply::Refused(why) = self.require_gateways(MOVING_LEVEL)? {
            return Err(refused(MoveRefusal::OldRelease(why)));
        }

        if others.is_empty() {
            self.put(Table::Cluster, keys::MOVE_SPACE, &space)?;
        }
        let event = Event::new(EventKind::BucketChanged, bucket);
        self.record(event.with(format_args!("it moves in from the target {source}")))?;

        // Gateways watch the revision of the access keys, so raising it starts their fetches.
        self.keys_changed()?;
        Ok(MoveRow {
            id: self.at,
            source: source.into(),
            begun_ms: self.now_ms,
            compared_generation: self.cluster.generation,
            pace: Pace::new(self.ticks_ms),
            ..MoveRow::default()
        })
    }

    /// Returns why the row `path` of the configuration cannot get this value, if that row is the
    /// source of a move. An empty document removes a target.
    pub(crate) fn problem_with_source(
        &self,
        path: &str,
        value: &SealedValue,
    ) -> Result<Option<String>, CommandError> {
        let moves = self.moves_from(path)?;
        let Some((bucket, row)) = moves.first() else {
            return Ok(None);
        };

        let name = &row.source;
        if !value.document.is_empty() {
            return Ok(url_in(&value.document).is_none().then(|| {
                format!(
                    "the bucket {bucket} moves from the target {name}, so no account may use it"
                )
            }));
        }
        let remote: Amount = moves.iter().map(|(_, row)| row.remote).sum();
        Ok((remote.count > 0).then(|| {
            let objects = counted(remote.count, "object");
            format!("the target {name} still has the only bytes of {objects}")
        }))
    }

    /// Updates the moves from a target whose row is about to get this value.
    pub(crate) fn follow_source(
        &mut self,
        path: &str,
        value: &SealedValue,
    ) -> Result<(), CommandError> {
        for (bucket, mut row) in self.moves_from(path)? {
            if value.document.is_empty() {
                self.end_move(&bucket, &row)?;
            } else if url(&*self.tables, &row.source)? != url_in(&value.document) {
                // What was found at the former address says nothing about the new one.
                self.halt_freeing(&bucket, &mut row, &Halt::AddressChanged)?;
                row.rules = None;
                row.stall = None;
                row.end = None;
                self.put_move(&bucket, &row)?;
            }
        }
        Ok(())
    }

    /// Removes rows of the oldest move that has ended. Replies [`Reply::More`] if it has found one.
    pub(crate) fn sweep_moves(&mut self) -> Result<Reply, CommandError> {
        let mut ended = machine::scan_prefix(&*self.tables, Table::Cluster, keys::ENDED_MOVES, 1)?;
        let Some((ended_key, value)) = ended.pop() else {
            return Ok(Reply::Done);
        };

        let id: LogPosition = decode(Table::Cluster, &value)?;
        for prefix in [keys::originals_of(id), keys::import_removals_of(id)] {
            let rows = machine::scan_prefix(&*self.tables, Table::Cluster, &prefix, MAX_SWEPT)?;
            for (key, _) in &rows {
                self.delete(Table::Cluster, key)?;
            }
            if !rows.is_empty() {
                return Ok(Reply::More);
            }
        }
        self.delete(Table::Cluster, &ended_key)?;
        Ok(Reply::More)
    }

    /// Returns the moves whose source has the row `path` of the configuration.
    fn moves_from(&self, path: &str) -> Result<Vec<(BucketName, MoveRow)>, CommandError> {
        let Some(target) = path.strip_prefix(TARGETS) else {
            return Ok(Vec::new());
        };
        let mut moves = all(&*self.tables)?;
        moves.retain(|(_, row)| row.source == target);
        Ok(moves)
    }

    fn end_move(&mut self, bucket: &BucketName, row: &MoveRow) -> Result<(), CommandError> {
        debug_assert_eq!(row.remote.count, 0, "a remote body needs its move");
        self.delete(Table::Cluster, &keys::bucket_move(bucket))?;
        self.put(Table::Cluster, &keys::ended_move(row.id), &row.id)?;
        if machine::scan_prefix(&*self.tables, Table::Cluster, keys::MOVES, 1)?.is_empty() {
            self.delete(Table::Cluster, keys::MOVE_SPACE)?;
        }
        Ok(())
    }
}
