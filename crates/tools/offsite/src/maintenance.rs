//! The *maintenance* of a backup's target: a check, and the pruning that follows a daily check.
//!
//! Both can take hours, so the backup service runs them beside its backup runs. The maintenance has
//! its own view of the target, like a `kvfs backup prune` in another process, and the rules of
//! [`crate::prune`] protect the points that are added meanwhile.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures_util::FutureExt;
use futures_util::future::{Either, LocalBoxFuture, MaybeDone, maybe_done, select};
use tokio::time::Instant;

use crate::check::{CheckDepth, CheckReport, UnrecordedCheck, newest_complete, run_check};
use crate::expiry::{ExpiryPlan, RetentionPolicy};
use crate::format::CheckRecord;
use crate::packs::Packs;
use crate::prune::{PruneReport, Urgency, prune};
use crate::repository::Repository;
use crate::selection::PointState;
use crate::write_turns::WriteTurns;

/// The work of one maintenance.
#[derive(Clone, Copy)]
pub struct Maintenance {
    pub depth: CheckDepth,
    pub policy: RetentionPolicy,
    /// Whether the target is full.
    pub is_target_full: bool,
}

pub struct MaintenanceReport {
    pub checked: Result<CheckReport>,
    /// The duration of the check.
    pub check_duration: Duration,
    /// `None` if no pruning was due.
    pub pruned: Option<Result<PruneReport>>,
}

/// The result of a maintenance, and its view of the target unless that could not be opened.
pub type FinishedMaintenance = (MaintenanceReport, Option<Repository>);

/// A maintenance that runs beside the backup runs. It only advances inside [`run_alongside`] and
/// [`Self::work_for`], and dropping it is as harmless as killing the process.
pub struct RunningMaintenance(MaybeDone<LocalBoxFuture<'static, FinishedMaintenance>>);

impl Maintenance {
    /// Checks the target, and prunes it after a daily check that has passed.
    pub async fn run(self, repository: &mut Repository) -> MaintenanceReport {
        let started_at = Instant::now();
        let unrecorded_check = check(repository, self.depth).await;
        let check_duration = started_at.elapsed();
        let UnrecordedCheck {
            checked,
            record,
            packs,
        } = match unrecorded_check {
            Ok(unrecorded_check) => unrecorded_check,
            Err(error) => return MaintenanceReport::failed(error, check_duration),
        };

        let has_passed = repository.points.contains_key(&checked.point)
            && repository.state(checked.point) == PointState::Checked;
        let is_daily = matches!(self.depth, CheckDepth::Daily(_));
        let mut pruned = None;
        if has_passed && is_daily && self.policy.keep.is_some() {
            let result = self.prune(repository, &record, packs).await;
            pruned = Some(result.context("pruning failed"));
        }
        MaintenanceReport {
            checked: Ok(checked),
            check_duration,
            pruned,
        }
    }

    /// Begins the maintenance beside the backup runs, which use `repository` and `turns`.
    pub fn begin(self, repository: &Repository, turns: Arc<WriteTurns>) -> RunningMaintenance {
        // Read the points and records again. The cached ones would hide files that were damaged or
        // deleted since.
        let opening = repository.open_again();
        let work = async move {
            let started_at = Instant::now();
            match opening.await {
                Ok(mut own_repository) => {
                    own_repository.turns = turns;
                    let report = self.run(&mut own_repository).await;
                    (report, Some(own_repository))
                }
                Err(error) => (MaintenanceReport::failed(error, started_at.elapsed()), None),
            }
        };
        RunningMaintenance(maybe_done(work.boxed_local()))
    }

    async fn prune(
        self,
        repository: &mut Repository,
        check: &CheckRecord,
        packs: Packs,
    ) -> Result<PruneReport> {
        let mut expiry = ExpiryPlan::plan(repository, check, self.policy, false);
        repository.set_calendar(expiry.rules.calendar).await?;
        let mut urgency = Urgency::Routine;
        if self.is_target_full {
            expiry.expire_base_only_points(repository, &packs).await?;
            urgency = Urgency::Full;
        }
        prune(repository, packs, &expiry, urgency).await
    }
}

impl MaintenanceReport {
    fn failed(error: anyhow::Error, check_duration: Duration) -> Self {
        Self {
            checked: Err(error),
            check_duration,
            pruned: None,
        }
    }
}

impl RunningMaintenance {
    /// Works for at most `time`. Returns the result if the maintenance has ended.
    pub async fn work_for(&mut self, time: Duration) -> Option<FinishedMaintenance> {
        tokio::time::timeout(time, &mut self.0).await.ok()?;
        Pin::new(&mut self.0).take_output()
    }
}

/// Does `work` while the maintenance continues, if one is running. If the maintenance were
/// suspended instead, its open requests would time out, and long backup runs would starve it.
pub async fn run_alongside<T>(
    running_maintenance: Option<&mut RunningMaintenance>,
    work: impl Future<Output = T>,
) -> T {
    let Some(running_maintenance) = running_maintenance else {
        return work.await;
    };
    let work = pin!(work);
    match select(work, &mut running_maintenance.0).await {
        Either::Left((result, _)) => result,
        Either::Right(((), work)) => work.await,
    }
}

async fn check(repository: &mut Repository, depth: CheckDepth) -> Result<UnrecordedCheck> {
    let mut unrecorded_check = run_check(repository, newest_complete(repository)?, depth).await?;
    // The check's own record replaces its progress, which must not be stored after that record.
    repository.turns.take_progress();
    // A check can take hours. Meanwhile, points were added, and an operator may have forgotten a
    // point or changed the calendar. Pruning must not act on the earlier state.
    if repository.refresh().await? {
        drop(unrecorded_check.packs);
        unrecorded_check.packs = repository.packs().await?;
    }
    repository
        .add_check_record(unrecorded_check.record.clone())
        .await?;
    Ok(unrecorded_check)
}
