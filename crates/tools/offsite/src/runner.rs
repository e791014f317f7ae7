//! Runs the steps of `kvfs backup run`. Each *step* consists of a backup run, a check and a
//! pruning, as far as each is due, and then a report to the store. [`crate::schedule`] decides what
//! is due. In a service, a long check or pruning continues over many steps, beside their backup
//! runs (see [`crate::maintenance`]).
//!
//! The backup target keeps its chunks in files called *packs*. Each restore point lists the chunks
//! that it needs. It can continue the lists of the previous point, and such points form a *chain*.
//!
//! Everything that matters is in the target, so the process can be killed at any time. What the
//! runner remembers only saves work.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use admin_api::AdminError;
use admin_api::recovery::offsite::{BackupRequest, StoreInfo};
use anyhow::Result;
use client::backups::{StoreClient, UPGRADE_THE_STORE};
use domain::level::MINIMUM_LEVEL;
use domain::offsite::TargetRecord;
use domain::plural::counted;
use serde::Serialize;
use tokio::time::Instant;

use crate::backup_run::{BackupRun, BackupRunReport, NeedsIndex, RunSettings};
use crate::chain::Chain;
use crate::check::{CheckDepth, CheckReport};
use crate::context::Context;
use crate::expiry::RetentionPolicy;
use crate::format::CheckRecord;
use crate::maintenance::{Maintenance, MaintenanceReport, RunningMaintenance, run_alongside};
use crate::prune::PruneReport;
use crate::repository::Repository;
use crate::schedule::{self, DueCheck, StepResult};
use crate::target::TargetFull;
use crate::write_turns::WriteTurns;
use crate::{identity, reserve};

/// The settings of a backup.
#[derive(Clone, Copy, Debug)]
pub struct RunnerOptions {
    /// Without [`RetentionPolicy::keep`], nothing is deleted.
    pub policy: RetentionPolicy,
    /// Limit for the download from the store, in bytes per second.
    pub rate: Option<u64>,
    /// The time between two backup runs, if the operator has set one with `--interval`.
    pub interval: Option<Duration>,
    /// The number of days in which the daily checks read all packs. With 0, they read none.
    pub check_days: u32,
    /// Whether further steps will follow.
    pub is_continuous: bool,
}

/// The work of one step.
#[derive(Clone, Debug, Default, Serialize)]
#[expect(missing_docs)]
pub struct StepReport {
    #[serde(rename = "round")]
    pub backup_run: Option<BackupRunReport>,
    pub check: Option<CheckReport>,
    pub pruned: Option<PruneReport>,
    /// Findings that have not stopped the step.
    pub warnings: Vec<String>,
}

/// A running backup.
pub struct Runner {
    context: Context,
    store: StoreClient,
    options: RunnerOptions,
    /// `None` until a step has read the target, and after a step has failed.
    repository: Option<Repository>,
    /// The loaded packs of `repository`. They are discarded whenever `repository` is.
    chain: Option<Chain>,
    /// The store's revision just before the last complete restore point. Each change by a user
    /// alters the revision, so an equal revision means that there is nothing new to back up.
    revision: Option<(u64, u64)>,
    checks: CheckHistory,
    /// The warning about a key file that belongs to another target.
    target_warning: Option<String>,
    /// The warning about counts of the policy that are lower than those of the target.
    retention_warning: Option<String>,
    step_result: StepResult,
    /// The part of the pause that the last step has already spent on the maintenance.
    elapsed_pause: Duration,
    /// The maintenance that continues in the next step. During a step, that step holds it.
    running_maintenance: Option<RunningMaintenance>,
    stage: MaintenanceStage,
    turns: Arc<WriteTurns>,
}

/// The stage of the maintenance that runs beside the backup runs.
#[derive(Clone, Copy)]
enum MaintenanceStage {
    Idle,
    Running {
        started_at: Instant,
        /// When the progress of its check was last stored.
        progress_saved_at: Instant,
    },
    /// The runner has taken over the maintenance's view of the target, which may lack new points.
    Ended,
}

/// The results of checks and prunings so far.
#[derive(Default)]
struct CheckHistory {
    last: Option<CheckRecord>,
    last_passed_ms: Option<u64>,
    /// Whether this process has noticed missing chunks or points since the last check. This causes
    /// a backup run and an extra check.
    suspects_loss: bool,
    /// Number of checks in a row that have failed or were not possible.
    failures: u32,
    next_check_at: Option<Instant>,
    /// Why the last check was not possible.
    error: Option<String>,
    /// The problem of the last pruning.
    prune_problem: Option<String>,
}

impl Runner {
    /// Returns a backup that has not contacted the store or the target yet.
    pub fn new(context: Context, store: StoreClient, options: RunnerOptions) -> Self {
        Self {
            context,
            store,
            options,
            repository: None,
            chain: None,
            revision: None,
            checks: CheckHistory::default(),
            target_warning: None,
            retention_warning: None,
            step_result: StepResult::Done(Duration::ZERO),
            elapsed_pause: Duration::ZERO,
            running_maintenance: None,
            stage: MaintenanceStage::Idle,
            turns: Arc::default(),
        }
    }

    /// Returns the time until the next step.
    pub fn pause(&self) -> Duration {
        schedule::pause_after(self.step_result, self.options.interval)
            .saturating_sub(self.elapsed_pause)
    }

    /// Does what is due, and reports the result to the store. After an error, `outcome` still
    /// describes the work that was done before it.
    pub async fn step(&mut self, outcome: &mut StepReport) -> Result<()> {
        let last_step_succeeded = matches!(self.step_result, StepResult::Done(_));
        let mut running_maintenance = self.running_maintenance.take();
        if running_maintenance.is_none() && matches!(self.stage, MaintenanceStage::Running { .. }) {
            // The last step was cancelled, and has dropped the maintenance.
            self.stage = MaintenanceStage::Idle;
        }
        let mut result =
            run_alongside(running_maintenance.as_mut(), Box::pin(self.work(outcome))).await;
        running_maintenance = running_maintenance.or(self.running_maintenance.take());
        self.step_result = step_result(&result, outcome);
        self.elapsed_pause = Duration::ZERO;

        // Spend the pause on the maintenance. A short one thus ends in the step that has begun it.
        if let Some(maintenance) = &mut running_maintenance {
            let started_at = Instant::now();
            let finished = maintenance.work_for(self.pause()).await;
            if let Some((report, repository)) = finished {
                running_maintenance = None;
                let maintenance_result = self.checks.finish(repository.as_ref(), report, outcome);
                self.stage = MaintenanceStage::Ended;
                self.repository = repository.filter(|_| maintenance_result.is_ok());
                if let Some(repository) = &mut self.repository {
                    // A step writes records during its own turn, and must not wait for another.
                    repository.turns = Arc::default();
                    let stored_calendar = repository.next_check_record().calendar;
                    self.retention_warning =
                        self.options.policy.lower_counts_warning(stored_calendar);
                }
                result = result.and(maintenance_result);
                self.step_result = step_result(&result, outcome);
            }
            self.elapsed_pause = started_at.elapsed();
        }
        outcome.warnings.extend(self.retention_warning.clone());

        let report = self.report(result, last_step_succeeded, outcome);
        let reported = run_alongside(running_maintenance.as_mut(), Box::pin(report)).await;
        self.running_maintenance = running_maintenance;
        reported
    }

    /// Sends the result of a step to the store, and returns the first error of the two.
    async fn report(
        &self,
        result: Result<()>,
        last_step_succeeded: bool,
        outcome: &StepReport,
    ) -> Result<()> {
        let error = result.as_ref().err();
        // Do not report the first step that finds the store or the target unavailable. That happens
        // during any election, and the report would raise a warning in the store's status.
        let cause = error.and_then(|error| error.downcast_ref());
        if self.options.is_continuous
            && last_step_succeeded
            && matches!(cause, Some(AdminError::Unavailable(_)))
        {
            return result;
        }

        let now_ms = self.context.clock.wall_ms();
        let last_passed_ms = self
            .checks
            .last_passed_ms
            .filter(|_| self.target_warning.is_none());
        let report = BackupRequest::Report {
            check_age_ms: last_passed_ms.map(|then_ms| now_ms.abs_diff(then_ms)),
            problem: self.problem(error, outcome),
            is_continuous: self.options.is_continuous,
        };
        let reported = self.store.pull(&report).await;
        result.and(reported.map_err(Into::into))
    }

    /// Returns the problem that the operator must solve first, because the status shows only one.
    fn problem(&self, error: Option<&anyhow::Error>, outcome: &StepReport) -> Option<String> {
        if let Some(error) = error {
            return Some(match (self.step_result, &self.checks.prune_problem) {
                // The usual advice for a full target is to shorten the retention. That does not
                // help while pruning has a problem, so name that problem instead.
                (StepResult::TargetFull, Some(blocker)) => {
                    format!("the target is full, and {blocker}")
                }
                _ => format!("{error:#}"),
            });
        }
        if let Some(backup_run) = outcome
            .backup_run
            .as_ref()
            .filter(|backup_run| backup_run.missing_chunks > 0)
        {
            return Some(format!(
                "the store could not read {}",
                counted(backup_run.missing_chunks, "chunk")
            ));
        }
        // A failed check stops the pruning. Lesser damage does not, so it must not hide the warning
        // about points that are being deleted.
        let is_pruning = self.checks.failures == 0;
        let retention_warning = self.retention_warning.clone().filter(|_| is_pruning);
        let warning = self.target_warning.clone().or(retention_warning);
        warning.or_else(|| self.checks.problem())
    }

    async fn work(&mut self, outcome: &mut StepReport) -> Result<()> {
        let turns = self.turns.clone();
        let _turn = turns.take().await;

        // Ask the store before reading the target. In the other order, another process could add a
        // point in between, which the store would know and which would seem to be missing from the
        // target.
        let info: StoreInfo = self.store.pull(&BackupRequest::Describe).await?;
        let store_expectations = self.store.expectations().await?;
        identity::ensure_same_key(&self.context, &info, &store_expectations)?;
        let cached = self.take_if_current().await?;
        let is_cached = cached.is_some();
        let mut repository = match cached {
            Some(repository) => repository,
            None => identity::open_target(&self.context, &info).await?,
        };
        identity::ensure_same_store(&repository.key, &info)?;
        self.checks.read(&repository);

        let record = store_expectations.target;
        let settings = RunSettings {
            rate: self.options.rate,
            keep_ms: self.options.policy.keep_ms(),
            uses_reserve: false,
            target_id: identity::target_id(&repository, record),
            level: store_expectations.level,
        };
        self.target_warning = None;
        match record {
            Some(record) if record.id != settings.target_id => {
                self.target_warning = Some(identity::other_target_warning(&info.name));
            }
            Some(record) => self.checks.suspects_loss |= repository.expect_point(record.last_point),
            None => {}
        }
        // A higher count applies at once. Only a pruning lowers a count, step by step.
        let stored_calendar = repository.next_check_record().calendar;
        let wanted_calendar = stored_calendar.with_overrides(self.options.policy.calendar);
        repository
            .set_calendar(wanted_calendar.at_least(stored_calendar))
            .await?;
        self.save_progress(&mut repository).await?;

        // A full target must still be checked and pruned, because nothing else frees space.
        let mut add_result = self
            .add_point_if_due(&mut repository, &info, settings, outcome)
            .await;
        let is_target_full = add_result
            .as_ref()
            .is_err_and(|error| error.is::<TargetFull>());
        if add_result.is_err() && !is_target_full {
            return add_result;
        }
        if let Some(due) = self.due_check(&repository, outcome) {
            self.checks.suspects_loss = false;
            let maintenance = Maintenance {
                depth: match due {
                    DueCheck::Daily => CheckDepth::Daily(self.options.check_days),
                    DueCheck::Extra => CheckDepth::Index,
                },
                policy: self.options.policy,
                is_target_full,
            };
            // A full target takes no point before it is pruned, so nothing is lost by waiting.
            if self.options.is_continuous && !is_target_full {
                self.begin_maintenance(maintenance, &repository);
            } else {
                self.chain = None;
                if is_cached {
                    // Read the points and records again. The cached ones would hide files that were
                    // damaged or deleted since.
                    repository = repository.open_again().await?;
                }
                let report = maintenance.run(&mut repository).await;
                let maintenance_result = self.checks.finish(Some(&repository), report, outcome);
                if is_target_full
                    && let Some(settings) = retry_settings(&repository, outcome, settings)
                {
                    add_result = self
                        .add_point_if_due(&mut repository, &info, settings, outcome)
                        .await;
                }
                add_result = add_result.and(maintenance_result);
            }
        }
        let stored_calendar = repository.next_check_record().calendar;
        self.retention_warning = self.options.policy.lower_counts_warning(stored_calendar);
        add_result?;
        self.repository = Some(repository);
        Ok(())
    }

    fn begin_maintenance(&mut self, maintenance: Maintenance, repository: &Repository) {
        // New turns hold no progress of an earlier check.
        self.turns = Arc::default();
        self.running_maintenance = Some(maintenance.begin(repository, self.turns.clone()));
        self.stage = MaintenanceStage::Running {
            started_at: Instant::now(),
            progress_saved_at: Instant::now(),
        };
    }

    /// Stores how far the running check has read, so that it continues there after a restart. The
    /// check does not write this record itself, because each of its records makes the next backup
    /// run list the packs again.
    async fn save_progress(&mut self, repository: &mut Repository) -> Result<()> {
        let MaintenanceStage::Running {
            started_at,
            progress_saved_at,
        } = &mut self.stage
        else {
            return Ok(());
        };
        if schedule::is_progress_due(progress_saved_at.elapsed(), started_at.elapsed())
            && let Some(position) = self.turns.take_progress()
        {
            *progress_saved_at = Instant::now();
            let record = CheckRecord {
                read_until: Some(position),
                ..repository.next_check_record()
            };
            repository.add_check_record(record).await?;
        }
        Ok(())
    }

    /// Returns what the last step knew about the target, unless another process has changed it.
    async fn take_if_current(&mut self) -> Result<Option<Repository>> {
        let mut chain = self.chain.take();
        let stage = self.stage;
        if matches!(stage, MaintenanceStage::Ended) {
            self.stage = MaintenanceStage::Idle;
        }
        let Some(mut repository) = self.repository.take() else {
            return Ok(None);
        };
        // Read only the files that this process has added through its other view. Reading all
        // points again would delay the next point.
        let is_behind = match stage {
            MaintenanceStage::Idle => false,
            MaintenanceStage::Running { .. } => !repository.has_same_check_records().await?,
            MaintenanceStage::Ended => true,
        };
        if let Some(chain) = &mut chain {
            chain.is_stale |= is_behind;
        }
        if is_behind && repository.is_same_target().await? {
            repository.refresh().await?;
        }
        if !repository.is_current().await? {
            return Ok(None);
        }
        if let Some(chain) = chain
            && (chain.is_stale || chain.packs.sample_exists().await?)
        {
            self.chain = Some(chain);
        }
        Ok(Some(repository))
    }

    async fn add_point_if_due(
        &mut self,
        repository: &mut Repository,
        info: &StoreInfo,
        settings: RunSettings,
        outcome: &mut StepReport,
    ) -> Result<()> {
        // A failed run marks chunks in the index that no stored list names, and the next point
        // would leave them out of its lists. So take the chain, and put it back only after a
        // success.
        let mut chain = match self.chain.take() {
            Some(chain) if chain.is_stale => Box::pin(chain.update(repository)).await?,
            Some(chain) => chain,
            None => {
                // A service reads the indexes once for many runs, and so copies no chunk twice.
                let may_skip_index = !self.options.is_continuous;
                Box::pin(Chain::read(repository, may_skip_index)).await?
            }
        };
        self.checks.suspects_loss |= take(&mut chain.has_found_loss);
        let now_ms = self.context.clock.wall_ms();
        let age_ms = chain
            .base
            .map(|base| repository.points[&base].time_ms.abs_diff(now_ms));
        let has_changed = self.revision != Some(info.revision) || self.checks.suspects_loss;
        if schedule::is_run_due(has_changed, age_ms) {
            let previous_ms = repository
                .points
                .values()
                .next_back()
                .map(|point| point.time_ms);
            let run_report = loop {
                match self.run_backup(repository, &mut chain, settings).await {
                    Err(error) if error.is::<NeedsIndex>() => {
                        chain = Box::pin(Chain::read(repository, false)).await?;
                        self.checks.suspects_loss |= take(&mut chain.has_found_loss);
                    }
                    run_report => break run_report?,
                }
            };
            self.revision = (run_report.missing_chunks == 0).then_some(info.revision);
            chain.base = Some(run_report.point);
            outcome.warnings = self.warnings(&run_report, previous_ms, settings);
            outcome.backup_run = Some(run_report);

            // Top up the space that is set aside for pruning, which grows with the target. If it
            // does not fit, the next run reports that.
            TargetFull::none_if_full(
                reserve::fill(&self.context, chain.packs.total_bytes()).await,
            )?;
        }
        self.chain = Some(chain);
        Ok(())
    }

    async fn run_backup(
        &self,
        repository: &mut Repository,
        chain: &mut Chain,
        settings: RunSettings,
    ) -> Result<BackupRunReport> {
        if settings.uses_reserve {
            reserve::release_for_packs(&self.context).await?;
            reserve::fill_for_records(&self.context).await?;
        } else {
            reserve::fill(&self.context, chain.packs.total_bytes()).await?;
        }
        let backup_run = BackupRun::new(&self.store, self.context.entropy.u64(), settings);
        let run_report = backup_run
            .run(repository, &mut chain.packs, chain.base)
            .await;

        // The store keeps all chunks of this run from being deleted until the run ends. So end it
        // after a failure too, or the store could not delete its garbage.
        let is_own_target = self.target_warning.is_none();
        let end = BackupRequest::End {
            backup_run: backup_run.id,
            is_complete: is_own_target
                && run_report
                    .as_ref()
                    .is_ok_and(|run_report| run_report.missing_chunks == 0),
        };
        let ended = self.store.pull::<()>(&end).await;
        let run_report = run_report?;
        ended?;

        if is_own_target {
            let record = TargetRecord {
                id: settings.target_id,
                last_point: run_report.point.number,
                interval_seconds: self.options.interval.map(|interval| interval.as_secs()),
            };
            self.store
                .pull::<()>(&BackupRequest::RecordTarget(record))
                .await?;
        }
        Ok(run_report)
    }

    fn warnings(
        &self,
        run_report: &BackupRunReport,
        previous_ms: Option<u64>,
        settings: RunSettings,
    ) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.target_warning.clone());
        if let Some(previous_ms) = previous_ms.filter(|time_ms| *time_ms > run_report.time_ms) {
            warnings.push(format!(
                "the time has gone backwards: the restore point before this one is dated {}. \
                 Check this machine's clock, and select these two points by their ids",
                domain::timestamp::rfc3339(previous_ms)
            ));
        }
        if settings.level < MINIMUM_LEVEL {
            warnings.push(UPGRADE_THE_STORE.into());
        }
        warnings
    }

    fn due_check(&self, repository: &Repository, outcome: &StepReport) -> Option<DueCheck> {
        let next_check_at = self.checks.next_check_at;
        let is_pausing = next_check_at.is_some_and(|time| Instant::now() < time);
        if is_pausing || matches!(self.stage, MaintenanceStage::Running { .. }) {
            return None;
        }
        let current = repository.next_check_record();
        let daily = repository.records.values().rfind(|record| record.is_daily);
        let is_outdated = self.checks.last.as_ref().is_some_and(|last| {
            // The last check is outdated if it found damage and a new point was added since,
            // because that backup run has fetched the lost chunks again. It is also outdated if it
            // found a problem and points have been removed since.
            let has_damaged_points = !last.failed_points.is_empty()
                || last
                    .doubtful_points
                    .iter()
                    .any(|numbers| !numbers.is_empty());
            let is_repairable = last.failure.is_some()
                || (has_damaged_points && !last.marked_for_deletion.is_empty());
            let has_problem = last.failure.is_some() || last.problem.is_some();
            let has_fewer_points = (&last.forgotten_points, &last.expired_points)
                != (&current.forgotten_points, &current.expired_points);
            (is_repairable && outcome.backup_run.is_some()) || (has_problem && has_fewer_points)
        });
        let has_new_loss = self.checks.suspects_loss && outcome.backup_run.is_some();
        schedule::due_check(
            daily.map(|record| record.time_ms.abs_diff(current.time_ms)),
            is_outdated || has_new_loss || self.checks.error.is_some(),
        )
    }
}

fn step_result(result: &Result<()>, outcome: &StepReport) -> StepResult {
    match (result, &outcome.backup_run) {
        (Err(error), _) if error.is::<TargetFull>() => StepResult::TargetFull,
        (Err(_), _) => StepResult::Failed,
        (Ok(()), Some(backup_run)) => StepResult::Done(backup_run.scan_duration),
        (Ok(()), None) => StepResult::Done(Duration::ZERO),
    }
}

/// Returns the settings for a second backup run after a full target was pruned. Returns `None` if
/// that run could not succeed either.
fn retry_settings(
    repository: &Repository,
    outcome: &StepReport,
    settings: RunSettings,
) -> Option<RunSettings> {
    let pruned = outcome.pruned.as_ref()?;
    let newest = repository.points.values().next_back()?;
    let age_ms = repository
        .context
        .clock
        .wall_ms()
        .saturating_sub(newest.time_ms);
    // The newest point can only expire after a later point was added. If the store has shrunk
    // since, a small new point is the only way to free space. So when nothing else can expire, the
    // new point may use the space that the target keeps in reserve for pruning.
    let uses_reserve =
        pruned.expired_points == 0 && !pruned.is_uncertain && age_ms >= settings.keep_ms?;
    (uses_reserve || pruned.deleted_bytes > 0).then_some(RunSettings {
        uses_reserve,
        ..settings
    })
}

impl CheckHistory {
    /// Loads the results of checks that are recorded in the target.
    fn read(&mut self, repository: &Repository) {
        let last = repository.last_check();
        if self.last.as_ref().is_some_and(|old| old.problem.is_some())
            && last.is_some_and(|new| new.problem.is_none())
        {
            // The damage that has held up the last pruning is gone.
            self.prune_problem = None;
        }
        self.last = last.cloned();
        let mut records = repository.records.values();
        let passed =
            records.rfind(|record| record.checked_point.is_some() && record.failure.is_none());
        self.last_passed_ms = passed.map(|record| record.time_ms);
    }

    /// Notes the result of a maintenance, here and in `outcome`. Returns its error.
    fn finish(
        &mut self,
        repository: Option<&Repository>,
        report: MaintenanceReport,
        outcome: &mut StepReport,
    ) -> Result<()> {
        let MaintenanceReport {
            checked,
            check_duration,
            pruned,
        } = report;
        if let Some(repository) = repository {
            self.read(repository);
        }
        let has_passed = checked
            .as_ref()
            .is_ok_and(|checked| checked.failure.is_none());
        self.failures = if has_passed { 0 } else { self.failures + 1 };
        self.next_check_at =
            Some(Instant::now() + schedule::pause_after_check(self.failures, check_duration));
        self.error = checked.as_ref().err().map(|error| format!("{error:#}"));
        outcome.check = Some(checked?);

        if let Some(pruned) = pruned {
            self.prune_problem = match &pruned {
                Ok(pruned) => pruned.problem.clone(),
                Err(error) => Some(format!("{error:#}")),
            };
            outcome.pruned = Some(pruned?);
        }
        Ok(())
    }

    fn problem(&self) -> Option<String> {
        let recorded = self.last.as_ref().and_then(|record| match &record.failure {
            Some(why) => Some(format!("its check failed: {why}")),
            None => record.problem.clone(),
        });
        self.error
            .clone()
            .or(recorded)
            .or(self.prune_problem.clone())
    }
}
