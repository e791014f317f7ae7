//! [Moves](domain::moving): buckets that have the versions of another store, the *source*, before
//! they have their bytes.
//!
//! A *body* is the content of a version, and a *remote body* only names its *original* in the
//! source. All rows of a move are in the table `cluster`:
//!
//! | Row | Exists | Code |
//! |---|---|---|
//! | the move, with its counters | until its source's target is removed | here, `sources` |
//! | one for each remote body | until it is fetched, or leaves the trash | `bodies`, `fetch` |
//! | one for each original | until shortly after the end of its move | `originals` |
//! | one for each key of which an import has removed a version | as long | `originals` |
//! | the mark that a bucket has moved in | until the bucket is removed | `freeing` |
//!
//! **Invariant:** the row of an original counts the remote bodies that name it, and [`verdicts`]
//! lets a gateway delete the original only while that count is 0. Once a bucket is marked as moved
//! in, no new remote body can name a recorded original, so such a verdict stays true.
//!
//! A put or a delete of an ordinary body reads none of these rows.

mod bodies;
pub(crate) mod consistency;
mod fetch;
mod freeing;
mod originals;
mod sources;

use domain::change::moving::{MoveChange, MoveStep};
use domain::change::{Outcome, Refusal};
use domain::moving::freeing::{EndCheck, Halt, MAX_NAMES};
use domain::moving::{MAX_TEXT_BYTES, MoveRefusal, MoveRow, MoveState, SourceError, Stall};
use domain::{BucketName, LogPosition};

pub use self::bodies::{lost_bodies, remote_bodies, remote_body};
pub(crate) use self::freeing::lost_units;
pub use self::freeing::{mark_moved_in, moved_in, verdicts};
pub use self::originals::copy_of;
pub use self::sources::{has_ended_moves, initial_space};
use crate::limits::within;
use crate::machine::{self, CommandError, Machine, damaged_key, decode};
use crate::tables::{Row, StorageError, Table, Tables};
use crate::{keys, query};

/// Returns the move of a bucket.
pub fn of_bucket(
    tables: &dyn Tables,
    bucket: &BucketName,
) -> Result<Option<MoveRow>, StorageError> {
    machine::get(tables, Table::Cluster, &keys::bucket_move(bucket))
}

/// Returns all moves, by bucket.
pub fn all(tables: &dyn Tables) -> Result<Vec<(BucketName, MoveRow)>, StorageError> {
    by_bucket(tables, keys::MOVES)
}

/// Returns the states of all moves, by bucket. The cost does not depend on the number of objects.
pub fn states(tables: &dyn Tables) -> Result<Vec<MoveState>, StorageError> {
    let moves = all(tables)?;
    let Some(cluster) = query::cluster(tables)? else {
        return Ok(Vec::new());
    };

    let mut states = Vec::with_capacity(moves.len());
    for (bucket, row) in moves {
        states.push(MoveState {
            has_bucket: query::bucket(tables, &bucket)?.is_some(),
            url: sources::url(tables, &row.source)?,
            bytes_per_second: row.pace.bytes_per_second(cluster.ticks_ms),
            needs_comparison: row.remote.count > 0 && row.compared_generation != cluster.generation,
            freeing: freeing::state(tables, &row)?,
            worker: live_lease(tables, row.worker)?,
            bucket,
            source: row.source,
            begun_ms: row.begun_ms,
            remote: row.remote,
            lost: row.lost,
            fetched: row.fetched,
            freed: row.freed,
            rules: row.rules,
            stall: row.stall,
            end: row.end,
        });
    }
    Ok(states)
}

/// Returns the rows whose keys consist of `prefix` and the name of a bucket.
fn by_bucket<T: serde::de::DeserializeOwned>(
    tables: &dyn Tables,
    prefix: &[u8],
) -> Result<Vec<(BucketName, T)>, StorageError> {
    let parse = |(key, value): Row| -> Result<(BucketName, T), StorageError> {
        let name = String::from_utf8_lossy(&key[prefix.len()..]);
        let name = BucketName::parse(&name).map_err(|_| damaged_key(Table::Cluster))?;
        Ok((name, decode(Table::Cluster, &value)?))
    };
    let rows = machine::scan_prefix(tables, Table::Cluster, prefix, usize::MAX)?;
    rows.into_iter().map(parse).collect()
}

/// Returns `lease`, unless it has ended.
fn live_lease(
    tables: &dyn Tables,
    lease: Option<LogPosition>,
) -> Result<Option<LogPosition>, StorageError> {
    let Some(id) = lease else {
        return Ok(None);
    };
    Ok(tables.get(Table::Leases, &keys::position(id))?.map(|_| id))
}

fn refused(refusal: MoveRefusal) -> CommandError {
    Refusal::Move(refusal).into()
}

fn invalid(why: &str) -> CommandError {
    refused(MoveRefusal::Invalid(why.into()))
}

fn check_text(text: &str) -> Result<(), Refusal> {
    within("bytes of text", text.len(), MAX_TEXT_BYTES)
}

impl Machine<'_> {
    /// Executes a step of a move for the holder of `lease`.
    pub(crate) fn change_move(
        &mut self,
        lease: LogPosition,
        MoveChange { bucket, step }: &MoveChange,
    ) -> Result<Outcome, CommandError> {
        let mut row = match step {
            MoveStep::Begin { source, space } => self.begin_move(bucket, source, space)?,
            _ => self.move_of(bucket)?,
        };

        let mut outcome = Outcome::Done;
        match step {
            MoveStep::Begin { .. } => {}
            MoveStep::Adopt(adoptions) => self.adopt_originals(bucket, &row, adoptions)?,
            MoveStep::Claim(bodies) => outcome = self.claim_fetches(lease, &row, bodies)?,
            MoveStep::Unclaim(bodies) => self.unclaim_fetches(lease, &row, bodies)?,
            MoveStep::NoteLoss { body, loss } => self.note_source_loss(&mut row, *body, *loss)?,
            MoveStep::Complete { body, content } => {
                self.complete_fetch(lease, &mut row, *body, content)?;
            }
            MoveStep::StagePart {
                body,
                index,
                content,
                digest,
            } => {
                outcome =
                    self.stage_fetched_part(lease, &mut row, (*body, *index), content, digest)?;
            }
            MoveStep::JoinParts { body, parts } => {
                self.join_fetched_parts(&mut row, *body, parts)?
            }
            MoveStep::AllowFreeing { generation, rules } => {
                self.allow_freeing(bucket, &mut row, *generation, *rules)?;
            }
            MoveStep::Halt(halt) => self.halt_freeing(bucket, &mut row, halt)?,
            MoveStep::TakeOver => {
                if !self.may_take_over(row.worker, lease)? {
                    return Err(Refusal::Changed.into());
                }
                row.worker = Some(lease);
            }
            MoveStep::NoteRules(rules) => {
                row.rules = Some(*rules);
                if !rules.allow_freeing() {
                    self.halt_freeing(bucket, &mut row, &Halt::SourceRules)?;
                }
            }
            MoveStep::NoteStall(stall) => {
                check_stall(stall.as_ref())?;
                row.stall.clone_from(stall);
            }
            MoveStep::NoteCompared { generation } => {
                if *generation != self.cluster.generation {
                    return Err(Refusal::Changed.into());
                }
                row.compared_generation = *generation;
            }
            MoveStep::CountFreed(amount) => row.freed = row.freed.plus(*amount),
            MoveStep::NoteEnd(end) => {
                check_end(&row, end)?;
                row.end = Some(end.clone());
            }
        }

        self.put_move(bucket, &row)?;
        Ok(outcome)
    }

    fn move_of(&self, bucket: &BucketName) -> Result<MoveRow, CommandError> {
        of_bucket(&*self.tables, bucket)?.ok_or_else(|| refused(MoveRefusal::NoMove))
    }

    fn put_move(&mut self, bucket: &BucketName, row: &MoveRow) -> Result<(), CommandError> {
        self.put(Table::Cluster, &keys::bucket_move(bucket), row)
    }
}

fn check_stall(stall: Option<&Stall>) -> Result<(), Refusal> {
    match stall {
        Some(
            Stall::Store(text)
            | Stall::Source(SourceError::Unreachable(text) | SourceError::Refused(text)),
        ) => check_text(text),
        _ => Ok(()),
    }
}

fn check_end(row: &MoveRow, end: &EndCheck) -> Result<(), Refusal> {
    if row.remote.count > 0 {
        return Err(Refusal::Move(MoveRefusal::NotFetched));
    }
    for names in [&end.unknown_keys, &end.other_buckets] {
        within("names", names.len(), MAX_NAMES)?;
        for name in names {
            check_text(name)?;
        }
    }
    Ok(())
}
