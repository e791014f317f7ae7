//! The complete check that operators ask for: compares all files with the records, reads each file,
//! and waits until all damage that was found is repaired. Afterwards, the health report reflects
//! the verified state of the disks.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use admin_api::repair::{CheckReport, CheckState};
use api::MetaError;
use domain::repair::Rank;
use meta::{query, totals};

use crate::core::Core;
use crate::repair::{inventory_check, scan, scrub};

/// Interval at which a check polls the progress of the repairs.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// If no file is repaired for this long, the check stops waiting for the repairs.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// Starts a check. If one is already running, another follows it, because the running check may
/// have read some files before this request.
pub(crate) fn begin(core: &Arc<Core>) {
    let mut check = core.check.lock();
    let is_over = matches!(
        check.state,
        CheckState::None | CheckState::Done | CheckState::Failed
    );
    if is_over {
        *check = CheckReport {
            state: CheckState::Comparing,
            ..CheckReport::default()
        };
        let core = core.clone();
        tokio::spawn(async move { run(&core).await });
    } else {
        core.check_again.store(true, Ordering::Relaxed);
    }
}

async fn run(core: &Arc<Core>) {
    let (checked, mut report) = loop {
        core.check_again.store(false, Ordering::Relaxed);
        let checked = check(core).await;
        let mut report = core.check.lock();
        if checked.is_err() || !core.check_again.load(Ordering::Relaxed) {
            break (checked, report);
        }
        *report = CheckReport {
            state: CheckState::Comparing,
            bad_files: report.bad_files,
            ..CheckReport::default()
        };
    };
    match checked {
        Ok(()) => report.state = CheckState::Done,
        Err(error) => {
            // Report only the reason. The full message of this error says that the metadata is
            // unavailable, but the usual cause here is a data disk that does not respond.
            let error = match error {
                MetaError::Unavailable { reason } => reason,
                other => other.to_string(),
            };
            tracing::warn!(%error,
                "a check of the stored files is incomplete, so damage may have gone unnoticed; \
                 run the check again");
            (report.state, report.failure) = (CheckState::Failed, Some(error));
        }
    }
}

async fn check(core: &Arc<Core>) -> Result<(), MetaError> {
    let verified = core.group.verify_tables().await;
    verified.map_err(|error| MetaError::Failed {
        reason: error.to_string(),
    })?;
    scan::complete(core).await?;
    // If a node cannot be compared, the files of the others are read all the same.
    let checked = inventory_check::all(core).await;
    core.term()?;

    let all_bytes = totals::totals(&core.read().await?)?.stored_bytes;
    {
        let mut report = core.check.lock();
        report.state = CheckState::Reading;
        report.all_bytes = all_bytes;
    }
    let unread = scrub::all(core, |bytes| core.check.lock().read_bytes = bytes).await?;

    core.check.lock().state = CheckState::Repairing;
    let copies = || core.repair.lock().report.replicas;
    let (mut last, mut since) = (copies(), core.clock.monotonic());
    while !core.check_again.load(Ordering::Relaxed) && can_be_repaired(core).await? {
        core.term()?;
        let (now, present) = (core.clock.monotonic(), copies());
        if present != last {
            (last, since) = (present, now);
        }
        if now.saturating_sub(since) >= STUCK_AFTER {
            let problem = core.repair.lock().report.last_error.clone();
            let problem = problem.unwrap_or_else(|| "no disk can take them".into());
            let reason = format!("some files cannot be created again: {problem}");
            return Err(MetaError::Unavailable { reason });
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    if unread > 0 {
        let reason = format!(
            "{unread} files were not read, because their disks did not respond; repeat the check \
            when they do"
        );
        return Err(MetaError::Unavailable { reason });
    }
    checked
}

/// Returns whether any copy is missing that a repair can create.
async fn can_be_repaired(core: &Core) -> Result<bool, MetaError> {
    let totals = totals::totals(&core.read().await?)?;
    let mut ranks = totals
        .units
        .keys()
        .filter_map(|chunk_health| chunk_health.rank);
    let is_left = ranks.any(|rank| matches!(rank, Rank::Critical | Rank::Reduced));
    let cluster = query::cluster(&core.read().await?)?;
    let is_running = cluster.is_some_and(|row| row.repair.paused == Default::default());
    Ok(is_left && is_running && core.settings.repair_rate > 0)
}
