//! Step 4 of the delete protocol: removes the metadata records of chunks and stripes, so that their
//! files may be deleted from the nodes. This concerns surplus replicas and *garbage*, which means
//! chunks and stripes without references.
//!
//! Beforehand, the leader has written a *barrier*, an empty log entry. Each gateway reports in its
//! lease a *low watermark*, the oldest log index that its running requests rely on. Once all
//! watermarks have reached the barrier, no request from before it is still running.
//!
//! The leader plans what to reclaim from tables that are already outdated when its command is
//! applied. So the state machine checks the plan again while it applies the command, which is the
//! only moment at which no upload can commit. `coord::deletion::delete_protocol` explains all five
//! steps.

use std::collections::BTreeSet;

use domain::record::{RepairCause, UnitRow};
use domain::repair;
use domain::stripe::ClassUnit;

use crate::command::Reply;
use crate::keys;
use crate::machine::{self, CommandError, Machine};
use crate::replicas::refuse_too_many_units;
use crate::tables::{StorageError, Tables};
use crate::units::shards;

/// A command stops after it has reclaimed this many files, and leaves the rest to the next command.
const MAX_FILES: usize = 1024;

impl Machine<'_> {
    /// Removes the records of garbage, and removes surplus replicas from the other records. Returns
    /// the files that may now be deleted, because no record places them on their nodes any more.
    ///
    /// A chunk or stripe whose references or replicas have changed since log index `seen` stays as
    /// it is. The command is refused until the low watermark of every lease has reached `barrier`.
    pub fn reclaim(
        &mut self,
        seen: u64,
        barrier: u64,
        units: &[ClassUnit],
    ) -> Result<Reply, CommandError> {
        if let Some(reason) = &self.cluster.hold_deletes {
            return Ok(Reply::Refused(format!("deletes are on hold: {reason}")));
        }
        if let Some(refusal) = refuse_too_many_units(units.len()) {
            return Ok(refusal);
        }
        let garbage = match decide(&*self.tables, seen, barrier, units)? {
            Decision::Remove(garbage) => garbage,
            Decision::WaitFor { holder } => {
                return Ok(Reply::Refused(format!(
                    "{holder} may still rely on something before log index {barrier}"
                )));
            }
        };

        let mut done = 0;
        let mut changed = 0;
        let mut removed = 0;
        let mut files = Vec::new();
        for &at in units {
            if removed >= MAX_FILES {
                break;
            }
            done += 1;
            let Some(before) = self.unit(at)? else {
                continue;
            };
            if garbage.contains(&at) {
                debug_assert!(before.count == 0, "garbage must have no references");
                self.break_pins(&before)?;
                files.extend(self.remove_unit(at, &before)?);
                removed += shards(Some(&before)).len();
                changed += 1;
            } else if before.count > 0
                && before.zero_at.is_none()
                && let Some(after) = self.without_surplus(at, seen, &before)?
            {
                let kept = shards(Some(&after));
                self.put_unit(at, Some(&before), after, RepairCause::Nodes)?;
                for (node, file) in shards(Some(&before)).difference(&kept) {
                    removed += 1;
                    if *node != keys::NOWHERE && !self.is_placed(*node, file)? {
                        files.push((*node, *file));
                    }
                }
                changed += 1;
            }
        }
        Ok(Reply::Reclaimed {
            done,
            changed,
            files,
        })
    }

    /// Returns the record without its surplus replicas, or `None` if it has none. Also returns
    /// `None` if the replicas or the nodes have changed since log index `seen`, because the
    /// replicas that would remain might then not be those that the leader has verified.
    fn without_surplus(
        &mut self,
        (class, unit): ClassUnit,
        seen: u64,
        before: &UnitRow,
    ) -> Result<Option<UnitRow>, CommandError> {
        if before
            .replicas_changed_at
            .index()
            .max(self.cluster.laid_out_at)
            > seen
        {
            return Ok(None);
        }
        let surplus = repair::plan(class, &unit, before, self.layout()?).reclaim;
        if surplus.is_empty() {
            return Ok(None);
        }
        let mut row = before.clone();
        row.remove_replicas(&surplus);
        debug_assert!(
            self.layout()
                .is_ok_and(|layout| repair::is_complete(&row, layout)),
            "a release has left {unit} incomplete"
        );
        Ok(Some(row))
    }
}

/// The result of checking the leader's plan to reclaim garbage.
enum Decision {
    /// Nothing may be reclaimed yet, because a request of this gateway may still rely on the
    /// garbage.
    WaitFor { holder: String },
    /// The records of these chunks and stripes may be removed.
    Remove(BTreeSet<ClassUnit>),
}

/// Decides which of `units` may lose their records. The leader has chosen them at log index `seen`,
/// and has then written a barrier at log index `barrier`.
fn decide(
    tables: &dyn Tables,
    seen: u64,
    barrier: u64,
    units: &[ClassUnit],
) -> Result<Decision, StorageError> {
    for (_, lease) in machine::leases(tables)? {
        if lease.low_watermark < barrier {
            let holder = lease.holder;
            return Ok(Decision::WaitFor { holder });
        }
    }

    let mut garbage = BTreeSet::new();
    for &unit in units {
        let zero_at = machine::unit(tables, unit)?.and_then(|row| row.zero_at);
        if zero_at.is_some_and(|since| since.index() <= seen) {
            garbage.insert(unit);
        }
    }
    Ok(Decision::Remove(garbage))
}
