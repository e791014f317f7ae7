//! Checks a backup target, and stores the result there as a *check record*.
//!
//! The target keeps chunks in encrypted files called *packs*. Each restore point has *chunk lists*,
//! which name the chunks that it needs. A *restore test* restores a point's metadata into a
//! temporary file, and looks for each of its chunks.
//!
//! A check runs a restore test on one chosen point, and *passes* if that test does. It also
//! compares the chunk lists of all other points with the packs, and tests the points that may lack
//! something. The check record marks damaged packs for deletion, so that the next backup run
//! fetches their chunks again.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::AdminError;
use anyhow::{Result, bail};
use domain::plural::counted_as;
use domain::timestamp::rfc3339;
use serde::Serialize;

use crate::format::{CheckRecord, FileName, MAX_PACKS_PER_LIST, PACKS_FOLDER};
use crate::numbers::NumberSet;
use crate::packs::Packs;
use crate::repository::{ChunkListState, Repository, forget_advice};
use crate::restore_test::{self, MAX_RESTORE_TESTS, TestResult};
use crate::schedule::PackSlice;
use crate::write_turns::WriteTurns;

/// The pause before a pack that seems damaged is read a second time.
const REREAD_DELAY: Duration = Duration::from_secs(3);

/// The packs whose contents a check reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckDepth {
    /// No contents, only the indexes of the packs.
    Index,
    /// One day's share of the packs. The daily checks together read all packs within this many
    /// days.
    Daily(u32),
    /// The contents of all packs.
    Content,
}

/// The result of a check.
#[derive(Clone, Debug, Serialize)]
pub struct CheckReport {
    /// The point whose metadata was restored.
    pub point: FileName,
    /// The time of that point.
    pub time_ms: u64,
    /// Number of its contents that are only at the source of a move, which no check asks.
    pub remote_objects: u64,
    /// Why that point cannot be restored, if it has failed.
    pub failure: Option<String>,
    /// Damaged and missing files, and the points that they affect.
    pub problems: Vec<String>,
    /// Bytes of the packs that were read.
    pub read_bytes: u64,
    /// Bytes of all packs.
    pub total_bytes: u64,
    /// Why the result could not be stored in the target, for example because the target is
    /// read-only.
    #[serde(rename = "unrecorded")]
    pub record_error: Option<String>,
}

/// A check that is not recorded yet. The pruning that follows reuses the packs that it has loaded.
pub(crate) struct UnrecordedCheck {
    pub checked: CheckReport,
    pub record: CheckRecord,
    pub packs: Packs,
}

/// What the chunk lists and the restore tests say about all restore points.
#[derive(Default)]
struct PointFindings {
    /// Why the point that was chosen for the check cannot be restored.
    failure: Option<String>,
    /// The points that list a lost chunk, have lost a chunk list, or have failed an earlier test.
    suspects: Vec<FileName>,
    /// The suspects that have failed a restore test, apart from the point that was chosen for the
    /// check.
    failed: Vec<FileName>,
    /// The suspects that were not tested.
    doubtful: Vec<(FileName, ChunkListState)>,
}

/// Checks the target with its newest complete restore point, and stores the result there.
pub async fn check(repository: &mut Repository, depth: CheckDepth) -> Result<CheckReport> {
    let point = newest_complete(repository)?;
    check_point(repository, point, depth).await
}

/// Like [`check`], with a restore point of the caller's choice.
pub async fn check_point(
    repository: &mut Repository,
    point: FileName,
    depth: CheckDepth,
) -> Result<CheckReport> {
    let UnrecordedCheck {
        mut checked,
        record,
        ..
    } = run_check(repository, point, depth).await?;
    let recorded = repository.add_check_record(record).await;
    checked.record_error = recorded.err().map(|error| format!("{error:#}"));
    Ok(checked)
}

/// Returns the point that a check tests by default. That is the newest *complete* point, for which
/// the store could read all chunks, or the newest point if none is complete.
pub fn newest_complete(repository: &Repository) -> Result<FileName> {
    let newest = repository
        .points
        .iter()
        .max_by_key(|(_, point)| point.missing_chunks == 0);
    let Some((name, _)) = newest else {
        let mut problems = repository.problems();
        problems.insert(
            0,
            "the target has no restore point; `kvfs backup run` creates one".into(),
        );
        bail!(AdminError::NotFound(problems.join("; ")));
    };
    Ok(*name)
}

/// Does the work of a check, and changes nothing.
pub(crate) async fn run_check(
    repository: &Repository,
    point: FileName,
    depth: CheckDepth,
) -> Result<UnrecordedCheck> {
    let slice = slice_to_read(repository, depth);
    let mut packs = repository.packs().await?;
    let read_bytes = read_packs(&packs, slice, &repository.turns).await?;

    // The search for suspects reads chunk lists and metadata, and can thereby discover more damaged
    // packs. It has counted the other chunks of those packs as present, so it must then be
    // repeated.
    let mut reread_packs = BTreeSet::new();
    confirm_damage(&mut packs, &mut reread_packs).await?;
    let point_findings = loop {
        let point_findings = point_findings(repository, &packs, point).await?;
        if !confirm_damage(&mut packs, &mut reread_packs).await? {
            break point_findings;
        }
    };

    let damaged = packs
        .all
        .iter()
        .filter(|pack| pack.is_damaged && pack.marked_for_deletion_ms.is_none());
    let damaged = damaged.map(|pack| (pack.name, "damaged"));
    let missing = missing_packs(repository, &packs, &point_findings.suspects);
    let missing = missing.into_iter().map(|name| (name, "missing"));
    let bad_packs = Vec::from_iter(damaged.chain(missing).take(MAX_PACKS_PER_LIST));

    // The status shows only the last problem, so the problems on which the operator must act come
    // last.
    let mut problems = Vec::from_iter(
        bad_packs
            .iter()
            .map(|(name, how)| format!("{} is {how}", name.path(PACKS_FOLDER))),
    );
    problems.extend(repository.problems());
    // The next backup run fetches lost chunks again, which can repair old points too. Until that
    // run has happened, do not advise the operator to forget a point.
    let newest = newest_complete(repository)?;
    let awaits_repair = !bad_packs.is_empty()
        || point_findings.failure.is_some()
        || point_findings.failed.contains(&newest);
    problems.extend(point_findings.problems(repository, awaits_repair));

    let is_daily = matches!(depth, CheckDepth::Daily(_));
    let record = CheckRecord {
        checked_point: Some(point),
        failure: point_findings.failure.clone(),
        problem: problems.last().cloned(),
        is_daily: is_daily && point_findings.failure.is_none(),
        marked_for_deletion: bad_packs.iter().map(|(name, _)| *name).collect(),
        doubtful_points: Some(NumberSet::of(
            point_findings.doubtful.iter().map(|(name, _)| name.number),
        )),
        failed_points: point_findings.failed,
        lost_check_records: repository.lost_check_records(),
        read_until: is_daily.then(|| slice.end()),
        ..repository.next_check_record()
    };
    let later_point_count = repository.points.range(newest..).count() - 1;
    if later_point_count > 0 {
        problems.push(format!(
            "{} incomplete, because the store could not read chunks",
            counted_as(
                later_point_count,
                "later restore point is",
                "later restore points are"
            )
        ));
    }
    let checked = CheckReport {
        point,
        time_ms: repository.points[&point].time_ms,
        remote_objects: repository.points[&point].remote_objects,
        failure: point_findings.failure,
        problems,
        read_bytes,
        total_bytes: packs.total_bytes(),
        record_error: None,
    };
    Ok(UnrecordedCheck {
        checked,
        record,
        packs,
    })
}

fn slice_to_read(repository: &Repository, depth: CheckDepth) -> PackSlice {
    match depth {
        CheckDepth::Index => PackSlice::NONE,
        CheckDepth::Content => PackSlice::ALL,
        CheckDepth::Daily(cycle_days) => {
            let now_ms = repository.context.clock.wall_ms();
            let positions = repository.records.iter().rev();
            let mut positions = positions
                .filter_map(|(name, record)| Some((name.number, record, record.read_until?)));
            let newest_position = positions.clone().next();
            let last_finished = positions.find(|(_, record, _)| record.checked_point.is_some());
            let (number, last_check_ms, start) = last_finished
                .map_or((0, now_ms, 0), |(number, record, end)| {
                    (number, record.time_ms, end)
                });
            let slice = PackSlice::next(start, now_ms.saturating_sub(last_check_ms), cycle_days);
            // A position after that of the last check is the progress of an interrupted one.
            match newest_position {
                Some((newest_number, _, position)) if newest_number > number => {
                    slice.rest_from(position)
                }
                _ => slice,
            }
        }
    }
}

/// Reads the contents of the packs that `slice` selects, and returns their total size.
async fn read_packs(packs: &Packs, slice: PackSlice, turns: &WriteTurns) -> Result<u64> {
    let mut packs_to_read = Vec::from_iter(packs.all.iter().enumerate());
    packs_to_read.retain(|(_, pack)| pack.is_usable() && slice.contains(pack.name.random as u32));
    packs_to_read.sort_by_key(|(_, pack)| slice.offset(pack.name.random as u32));
    let total = packs_to_read.iter().map(|(_, pack)| pack.size).sum();
    let mut done = 0;
    // Damage is only recorded at the end of the check. So the progress stops at the first damaged
    // pack, or a restart would skip that pack.
    let mut has_damage = false;
    for (nth, pack) in packs_to_read {
        if !has_damage {
            turns.set_progress(pack.name.random as u32);
        }
        if !packs.is_intact(nth).await? {
            packs.mark_suspect(nth);
            has_damage = true;
        }
        done += pack.size;
        packs
            .files
            .context
            .show_byte_progress("reading packs", done, total);
    }
    Ok(total)
}

/// Reads each pack a second time that has failed a read and is not in `reread_packs` yet, and
/// records whether it is really damaged. Returns whether there was such a pack.
///
/// The second read matters because a pack that is wrongly called damaged would be deleted, and its
/// chunks fetched from the store again.
async fn confirm_damage(packs: &mut Packs, reread_packs: &mut BTreeSet<usize>) -> Result<bool> {
    let mut suspects = packs.suspects();
    suspects.retain(|nth| {
        packs.all[*nth].marked_for_deletion_ms.is_none() && reread_packs.insert(*nth)
    });
    if suspects.is_empty() {
        return Ok(false);
    }
    tokio::time::sleep(REREAD_DELAY).await;
    for nth in suspects {
        let is_intact = packs.is_intact(nth).await?;
        let pack = &mut packs.all[nth];
        if is_intact && !pack.has_index {
            bail!(AdminError::Unavailable(format!(
                "no check was possible, because {} could not be read for a while: repeat the check",
                pack.name.path(PACKS_FOLDER)
            )));
        }
        pack.is_damaged = !is_intact;
    }
    Ok(true)
}

async fn point_findings(
    repository: &Repository,
    packs: &Packs,
    point: FileName,
) -> Result<PointFindings> {
    let mut point_findings = PointFindings {
        failure: test_with_lists(repository, packs, point).await?,
        ..PointFindings::default()
    };

    let all_points = Vec::from_iter(repository.points.keys().copied());
    let states = repository.mark_listed_chunks(packs, &all_points).await?;
    let failures = repository
        .records
        .values()
        .filter(|record| record.failure.is_some());
    let failed_before = BTreeSet::from_iter(failures.filter_map(|record| record.checked_point));
    point_findings.suspects = all_points;
    point_findings
        .suspects
        .retain(|name| states[name] >= ChunkListState::Lost || failed_before.contains(name));

    // A point can continue the lists of earlier points, and these also name chunks that only the
    // earlier points need. So a suspect may still be restorable. Test the oldest suspects first,
    // because the long-lived monthly points are among them.
    let others = point_findings
        .suspects
        .iter()
        .filter(|name| **name != point);
    for (nth, &name) in others.enumerate() {
        let test_result = if nth < MAX_RESTORE_TESTS {
            restore_test::test_if_possible(repository, packs, name).await?
        } else {
            None
        };
        match test_result {
            Some(TestResult::Passed { .. }) => {}
            Some(TestResult::Failed(_)) => point_findings.failed.push(name),
            None => point_findings.doubtful.push((name, states[&name])),
        }
    }
    Ok(point_findings)
}

/// Tests a point, and compares its lists with its metadata. Returns why it has failed.
async fn test_with_lists(
    repository: &Repository,
    packs: &Packs,
    point: FileName,
) -> Result<Option<String>> {
    let list_state = repository.mark_listed_chunks(packs, &[point]).await?[&point];
    Ok(match restore_test::test(repository, packs, point).await? {
        TestResult::Failed(why) => Some(why),
        // Incomplete lists are a failure too. Pruning trusts the lists, and would delete the chunks
        // that they omit.
        TestResult::Passed {
            unmarked_chunks: unmarked_chunks @ 1..,
        } if list_state.is_known() => Some(format!(
            "the chunk lists of the restore point lack {unmarked_chunks} of its chunks"
        )),
        TestResult::Passed { .. } => None,
    })
}

impl PointFindings {
    fn problems(&self, repository: &Repository, awaits_repair: bool) -> Vec<String> {
        let advice = |name: &FileName| {
            if awaits_repair {
                "The next `kvfs backup run` fetches them again if the store still has them".into()
            } else {
                forget_advice(&name.id())
            }
        };
        let time = |name: &FileName| rfc3339(repository.points[name].time_ms);
        let mut problems = Vec::new();
        let damaged_points = Vec::from_iter(
            self.doubtful
                .iter()
                .filter(|(_, list_state)| list_state.has_losses()),
        );
        if let (Some((first, _)), Some((last, _))) = (damaged_points.first(), damaged_points.last())
        {
            problems.push(format!(
                "{} of the restore points from {} to {} may lack chunks, such as {}. {}",
                damaged_points.len(),
                time(first),
                time(last),
                first.id(),
                advice(first)
            ));
        }
        problems.extend(self.failed.iter().map(|name| {
            format!(
                "the restore point of {} lacks chunks. {}",
                time(name),
                advice(name)
            )
        }));
        problems
    }
}

/// Returns the packs that the `suspects` may need, and that have vanished although no check record
/// has marked them for deletion.
fn missing_packs(
    repository: &Repository,
    packs: &Packs,
    suspects: &[FileName],
) -> BTreeSet<FileName> {
    if suspects.is_empty() {
        return BTreeSet::new();
    }
    let records = || repository.records.values();
    // Skip the points that are older than all remaining check records. A record that has since
    // expired may have marked their packs for deletion, so those packs would be reported wrongly.
    let first_check_record = repository.next_check_record().first_check_record;
    let points = suspects.iter().map(|name| &repository.points[name]);
    let recent = points.filter(|point| point.last_check_record + 1 >= first_check_record);
    let written = recent
        .flat_map(|point| &point.packs)
        .chain(records().flat_map(|record| &record.replacement_packs));

    let mut missing = BTreeSet::from_iter(written.copied());
    let present = packs.all.iter().map(|pack| &pack.name);
    for name in present.chain(records().flat_map(|record| &record.marked_for_deletion)) {
        missing.remove(name);
    }
    missing
}
