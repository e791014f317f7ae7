//! Scrubbing: reads all files on the nodes again and again, to find damage before the last good
//! copy is gone.
//!
//! Disks lose data without an error: a bit changes, and nobody notices until the file is read,
//! which may be years later. So the leader goes through all records and lets the nodes compare each
//! file with its id. Damage is reported to the metadata, like the result of a read, and repaired.
//!
//! Each disk has a queue, and verifies one file at a time. The speed is chosen so that a pass over
//! all files takes `Settings::scrub_period` (14 days). The progress is in the tables, so a new
//! leader continues the pass instead of restarting it. A check that an operator has started does
//! not pause, and verifies several files on each disk at the same time.

use std::sync::Arc;
use std::time::Duration;

use api::MetaError;
use domain::change::Change;
use domain::record::{ScanRow, UnitRow};
use meta::{Command, query, totals};

use crate::core::Core;
use crate::lease::change_under_lease;
use crate::verify::verify_by_disk;

/// Maximum number of consecutive attempts to verify the files of one record and to report their
/// damage.
const LOOKS: usize = 10;

/// Maximum number of records in a step, for every four disks. That is at least a dozen files for
/// each disk.
const STEP_RECORDS: usize = 16;

/// Files that a check reads on each disk at the same time. A node runs up to four background jobs.
const CHECK_DEPTH: usize = 4;

/// Pause after an error, and between two passes over an empty store.
const RETRY: Duration = Duration::from_secs(5);

/// Time after which the progress is stored.
const SAVE_EVERY: Duration = Duration::from_secs(60);

/// Verifies all files, until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    if core.settings.scrub_period.is_zero() {
        return;
    }
    let mut saved = core.clock.monotonic();
    let mut scan = None;
    loop {
        let next = match &scan {
            Some(scan) => {
                // Yield, but use none of the budget. A step mostly waits for the nodes, which pace
                // the reads themselves.
                drop(core.budget.step().await);
                step(&core, scan, true).await
            }
            None => start(&core).await,
        };
        // Count only a pass that this leader has completed. The stored progress may be a complete
        // pass of the previous leader.
        let is_complete = scan.is_some() && next.as_ref().is_ok_and(|next| next.complete);
        match next {
            Ok(next) => scan = Some(next),
            Err(error) => {
                tracing::debug!(%error, "scrubbing was interrupted, will continue");
                tokio::time::sleep(RETRY).await;
                continue;
            }
        }
        let now = core.clock.monotonic();
        if !is_complete && now.saturating_sub(saved) < SAVE_EVERY {
            continue;
        }
        saved = now;
        if let Err(error) = save(&core, scan.clone().unwrap_or_default()).await {
            tracing::debug!(%error, "the progress of scrubbing was not stored");
        }
        if is_complete {
            core.repair.lock().report.scrubs += 1;
            // Pause, because the next pass over an empty store would be complete at once.
            tokio::time::sleep(RETRY.min(core.settings.scrub_period)).await;
        }
    }
}

/// Verifies all files once, as fast as possible. Calls `progress` with the bytes so far. Returns
/// the number of files that could not be read, because their nodes did not respond.
pub(crate) async fn all(core: &Core, progress: impl Fn(u64)) -> Result<u64, MetaError> {
    let mut scan = ScanRow::default();
    while !scan.complete {
        scan = step(core, &scan, false).await?;
        progress(scan.bytes);
    }
    let unread = scan.unread;
    save(core, scan).await?;
    Ok(unread)
}

/// Stores the progress. If a check by an operator has completed a pass more recently, that pass
/// stays recorded as the last complete one.
async fn save(core: &Core, mut scan: ScanRow) -> Result<(), MetaError> {
    let stored = start(core).await?;
    if stored.done_ms > scan.done_ms {
        (scan.done_ms, scan.epoch) = (stored.done_ms, stored.last_bytes());
    }
    core.propose_in_term(Command::SaveScrub { scan })
        .await
        .map(drop)
}

/// Returns the progress of the last leader.
async fn start(core: &Core) -> Result<ScanRow, MetaError> {
    Ok(query::scrub(&core.read().await?)?)
}

/// Verifies the files of the next records, and repeats that until no record still lists a bad file
/// as good. Returns the progress after these records.
///
/// The state machine ignores a report if the record has changed since it was read. So only another
/// attempt shows whether the damage was recorded.
async fn step(core: &Core, scan: &ScanRow, is_paced: bool) -> Result<ScanRow, MetaError> {
    let mut scan = scan.clone();
    if scan.complete {
        let last_bytes = scan.last_bytes();
        scan = scan.restarted(last_bytes, core.clock.wall_ms());
    }

    // A step lasts as long as the longest queue of any disk. Files fall on the disks at random, so
    // short queues would be uneven and leave disks idle. Therefore a step has more records if there
    // are more disks.
    let width = core.width();
    let (records, depth) = if is_paced {
        (width * width.min(STEP_RECORDS), 1)
    } else {
        (width * STEP_RECORDS, CHECK_DEPTH)
    };
    let begun = core.clock.monotonic();
    for _ in 0..LOOKS {
        let tables = core.read().await?;
        let seen = tables.index();
        let layout = core.layout(&tables)?;
        let after = Some(&scan.at[..]).filter(|at| !at.is_empty());
        let mut page = query::unit_page(&tables, after, records)?;
        drop(tables);

        // Garbage, and replicas that are known to be bad or lost, are not read. They still add to
        // the progress, because they are among the stored bytes.
        let stored = |row: &UnitRow| u64::from(row.file_bytes) * row.replicas().count() as u64;
        let passed: u64 = page.rows.iter().map(|(_, row)| stored(row)).sum();
        page.rows.retain(|(_, row)| row.count > 0);
        let rows = Vec::from_iter(page.rows.iter().map(|(_, row)| row));
        let results = verify_by_disk(core, &rows, &layout, depth).await;

        let mut reports = Vec::new();
        let mut unread = 0;
        let mut bytes = passed;
        for (((class, unit), row), verified) in page.rows.into_iter().zip(results) {
            unread += verified.unread;
            bytes -= verified.unread * u64::from(row.file_bytes);
            let copies = verified.bad;
            if copies.is_empty() {
                continue;
            }
            core.note_bad_files(copies.len() as u64);
            tracing::warn!(%unit, copies = copies.len(),
                "damage was found in a stored file, and will be repaired; if this happens often, \
                 check the disk");
            reports.push(Change::Report {
                class,
                unit,
                seen,
                copies,
            });
        }
        if !reports.is_empty() {
            change_under_lease(core, reports).await?;
            core.work.notify_one();
            continue;
        }

        scan.unread += unread;
        scan.bytes += bytes;
        scan.advance(page.next, core.clock.wall_ms());
        if is_paced {
            pause(core, begun, bytes).await?;
        }
        return Ok(scan);
    }
    Err(MetaError::Unavailable {
        reason: "a record keeps changing".into(),
    })
}

/// Paces the scrub: waits until the share of the scrub period that belongs to `bytes` has passed
/// since `begun`. The store may grow meanwhile, which makes that share smaller.
async fn pause(core: &Core, begun: Duration, bytes: u64) -> Result<(), MetaError> {
    loop {
        let stored = totals::totals(&core.read().await?)?.stored_bytes.max(1);
        let share = bytes as f64 / stored as f64;
        let pace = core.settings.scrub_period.mul_f64(share.min(1.0));
        let left = (begun + pace).saturating_sub(core.clock.monotonic());
        tokio::time::sleep(left.min(SAVE_EVERY)).await;
        if left <= SAVE_EVERY {
            return Ok(());
        }
    }
}
