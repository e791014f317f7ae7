//! Reclaims files that are not needed: the files of garbage, and replicas that were moved
//! elsewhere.
//!
//! Garbage is just a chunk or stripe for which all files are unneeded. So both cases use the
//! command `Reclaim` and follow the same steps, which [`crate::deletion::delete_protocol`]
//! explains. When the command is applied, it decides again which files of each *unit* (a chunk or
//! stripe) are unneeded. It skips units whose references or replicas have changed in the meantime.
//!
//! Before a surplus replica is deleted, the replicas that stay are read and verified against their
//! hashes. So nothing is deleted based on records alone. If a remaining file is bad, it is reported
//! and repaired first.

use std::collections::BTreeMap;

use api::MetaError;
use domain::change::Change;
use domain::layout::Layout;
use domain::record::UnitRow;
use domain::stripe::ClassUnit;
use domain::{ChunkId, NodeId, repair};
use futures_util::{StreamExt, stream};
use meta::{Command, MAX_UNITS, Reply, query};

use crate::core::Core;
use crate::deletion::delete_protocol::{Tokens, ask_tokens, delete, pass_barrier};
use crate::lease::change_under_lease;
use crate::verify::verify;

/// Number of units whose files are verified at the same time. It is multiplied by [`Core::width`].
const VERIFICATIONS: usize = 4;

/// Number of units that are verified before they are reclaimed together. A small number leaves a
/// disk little time to damage a file between its verification and the delete of its spare copy.
const VERIFIED: usize = 64;

/// Maximum number of files in one command. The commands of several batches can share a log entry,
/// and requests wait while it is applied.
const COMMAND_FILES: usize = 512;

/// Reclaims the unneeded files of these units. Returns the units whose remaining files are good.
pub(crate) async fn reclaim(
    core: &Core,
    units: Vec<ClassUnit>,
) -> Result<Vec<ClassUnit>, MetaError> {
    let tables = core.read().await?;
    let seen = tables.index();
    let layout = core.layout(&tables)?;
    let mut garbage = Vec::new();
    let mut surplus = Vec::new();
    let mut holders: BTreeMap<NodeId, Vec<ChunkId>> = BTreeMap::new();
    let mut most_files = 0;
    for at in units {
        let Some(row) = query::unit(&tables, at)? else {
            continue;
        };
        // The command recognizes garbage by `zero_at` alone, and would remove all of its files.
        let (_, unit) = at;
        if platform::invariant!(
            row.count == 0 || row.zero_at.is_none(),
            "{unit} has references, so it must not be marked as garbage"
        )
        .is_err()
        {
            continue;
        }
        let files = unneeded(at, &row, &layout);
        most_files = files.len().max(most_files);
        for (id, node) in files {
            holders.entry(node).or_default().push(id);
        }
        if row.count == 0 {
            garbage.push(at);
        } else {
            surplus.push((at, row));
        }
    }
    drop(tables);
    if garbage.is_empty() && surplus.is_empty() {
        return Ok(Vec::new());
    }

    // A node deletes a file only for its current token, and the barrier waits for all running
    // uploads. Get the tokens before the barrier. An upload that has already put or reused a file
    // then commits before the barrier is passed. An upload that does so later changes the token, so
    // the delete fails.
    let tokens = ask_tokens(core, &holders).await;
    let barrier = pass_barrier(core).await?;
    debug_assert!(seen < barrier, "the barrier must follow the plan");
    let passed = Passed {
        seen,
        barrier,
        tokens,
        command_units: units_per_command(most_files),
    };
    for units in garbage.chunks(MAX_UNITS.next_multiple_of(passed.command_units)) {
        let _step = core.budget.step_unless(|| core.is_short_of_space()).await;
        reclaim_now(core, &passed, units).await?;
    }

    // Verify the files that stay only now, because the barrier can take seconds, in which a disk
    // can fail.
    let mut reclaimed = garbage;
    for units in surplus.chunks(VERIFIED * core.width()) {
        let good = with_good_replicas(core, &layout, seen, units.to_vec()).await?;
        reclaim_now(core, &passed, &good).await?;
        reclaimed.extend(good);
    }
    Ok(reclaimed)
}

/// Returns the number of units in one command, if none of them has more than `most_files` files.
fn units_per_command(most_files: usize) -> usize {
    (COMMAND_FILES / most_files.max(1)).clamp(1, MAX_UNITS)
}

/// The result of the first three steps of the delete protocol.
struct Passed {
    /// Log index of the tables from which the unneeded files were chosen.
    seen: u64,
    barrier: u64,
    tokens: Tokens,
    /// Number of units in one command, so that it has at most [`COMMAND_FILES`] files.
    command_units: usize,
}

/// Takes the last two steps of the delete protocol: changes the records, and deletes the files.
async fn reclaim_now(core: &Core, passed: &Passed, units: &[ClassUnit]) -> Result<(), MetaError> {
    let mut left = units;
    while !left.is_empty() {
        let reclaim = Command::Reclaim {
            seen: passed.seen,
            barrier: passed.barrier,
            units: left[..left.len().min(passed.command_units)].to_vec(),
        };
        let (done, count, files) = match core.propose_removals(vec![reclaim]).await?.pop() {
            Some(Reply::Reclaimed {
                done: done @ 1..,
                changed,
                files,
            }) => (done as usize, changed, files),
            Some(Reply::Refused(reason)) => return Err(MetaError::Unavailable { reason }),
            other => {
                return Err(MetaError::Failed {
                    reason: format!("unexpected response to a release: {other:?}"),
                });
            }
        };
        debug_assert!(done <= left.len(), "only planned units may be released");
        // The records are removed before the files. So a crash can leave an orphan, which an
        // inventory check finds, but never a record without its file.
        let doomed = files.into_iter().filter_map(|file| {
            let token = passed.tokens.get(&file)?;
            Some((file.0, file.1, *token))
        });
        delete(core, doomed.collect()).await;
        core.gc.lock().records += count;
        left = &left[done.min(left.len())..];
    }
    Ok(())
}

/// Returns the files of a unit that can be reclaimed, with their nodes.
fn unneeded((class, unit): ClassUnit, row: &UnitRow, layout: &Layout) -> Vec<(ChunkId, NodeId)> {
    if row.count == 0 {
        let all = row.replicas();
        return all.map(|(_, id, replica)| (id, replica.node)).collect();
    }
    let surplus = repair::plan(class, &unit, row, layout).reclaim;
    let file = |(index, node): (u8, NodeId)| (row.files[usize::from(index)].id, node);
    surplus.into_iter().map(file).collect()
}

/// Reads the files of these units that stay. Returns the units whose files are all good, and
/// reports bad ones.
pub(crate) async fn with_good_replicas(
    core: &Core,
    layout: &Layout,
    seen: u64,
    units: Vec<(ClassUnit, UnitRow)>,
) -> Result<Vec<ClassUnit>, MetaError> {
    let mut checked = stream::iter(units)
        .map(|(at, row)| async move {
            let (class, unit) = at;
            let surplus = repair::plan(class, &unit, &row, layout).reclaim;
            // The verification reads only the files that stay, so it cannot notice that they are
            // too few.
            let mut remaining = row.clone();
            remaining.remove_replicas(&surplus);
            if platform::invariant!(
                surplus.is_empty() || repair::is_complete(&remaining, layout),
                "{unit} must be complete without its surplus files"
            )
            .is_err()
            {
                return None;
            }
            let stays = |index, node| !surplus.contains(&(index, node));
            Some((at, verify(core, &row, layout, stays).await))
        })
        .buffer_unordered(VERIFICATIONS * core.width());

    let mut good = Vec::new();
    let mut reports = Vec::new();
    while let Some(outcome) = checked.next().await {
        let Some((at, verified)) = outcome else {
            continue;
        };
        let (class, unit) = at;
        let copies = verified.bad;
        if !copies.is_empty() {
            reports.push(Change::Report {
                class,
                unit,
                seen,
                copies,
            });
        } else if verified.unread == 0 {
            good.push(at);
        }
    }
    change_under_lease(core, reports).await?;
    Ok(good)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_has_at_most_512_files_and_at_least_one_unit() {
        let cases = [(0, 256), (1, 256), (3, 170), (6, 85), (512, 1), (600, 1)];
        for (files, expected) in cases {
            assert_eq!(units_per_command(files), expected, "{files} files");
        }
    }
}
