//! Restore tests: restores the metadata backup on trial, because only a restore shows that a backup
//! works.
//!
//! The leader reads the backup from the data nodes into temporary tables, with the code of `kvfs
//! cluster recover`. It uses only what a real restore would have. So it does not locate the
//! backup's chunks through the metadata. It uses only the current cluster secret, and only if an
//! operator is known to have a copy. Then it checks that each encrypted key in the restored tables
//! can be decrypted.
//!
//! A test runs after each upgrade, restore and change of a secret or key, and once a day. The last
//! success is stored in the tables, so an election does not start a test. After a failure, `kvfs
//! status` warns, and new backups replace those on the nodes.
//!
//! A running test continues when its coordinator loses the leadership. The new leader learns of it
//! through gossip, waits for it, and stores its pass ([`crate::core::restore_job`]). So elections
//! cannot keep the test from ending. A restart of the process discards the temporary tables.
//!
//! **Cost:** space for one more copy of the tables. A test takes a tenth of one core in its first
//! hour, and then 40 %, so that it ends well within its day. It always counts against the budget of
//! background work. The nodes serve its reads in the background, like the reads of scrubbing.

use std::sync::Arc;
use std::time::Duration;

use api::MetaError;
use api::pass::{PassKind, Share, Step};
use async_trait::async_trait;
use consensus::passes::RunningPass;
use domain::backup::BackupRef;
use domain::sizing::restore_test_bytes;
use domain::view::Health;
use meta::passes::{self, RestoreTestRow};
use meta::{Command, backups, query};
use platform::retry::Backoff;
use platform::sync::Mutex;
use recovery::plan::losses::undecryptable_secrets;
use recovery::{BackupSource, Backups, Progress, RecoveryError, Workspace};

use super::backup_body::PROGRAM_VERSION;
use super::dependencies::RestoreSecrets;
use crate::core::restore_job::{TestFailure, TestRequest, TestResult};
use crate::core::{Core, RestoreTest};

/// Interval between restore tests if nothing changes.
const TEST_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Interval between checks of whether a restore test is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The first pause after a failed test. It gives a small store enough time to replace the bad
/// backups. The pause doubles up to an hour.
const FIRST_RETRY_PAUSE: Duration = Duration::from_secs(10);

/// The share of the time in which a restore test works. It pauses for the rest.
const WORK_TIME_SHARE: Share = Share::percent(10);

/// After this time, a test works at [`HURRIED_SHARE`]. The alert about restore tests allows a test
/// one day, in which a test can then do more than nine hours of work.
const HURRY_AFTER: Duration = Duration::from_secs(3600);
const HURRIED_SHARE: Share = Share::percent(40);

/// A test that has not ended after this time fails. The age of the last pass cannot reveal a test
/// that hangs after an upgrade, because no test has passed with the new release yet.
const TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// A new access key or setting usually triggers a restore test at once. If the last test took
/// longer than this, the next one waits. Otherwise a large store with frequent changes would run
/// tests all the time.
const LONG_TEST_DURATION: Duration = Duration::from_secs(60);

/// Runs restore tests until the future is dropped, if the settings ask for backups on the nodes.
pub(crate) async fn run(core: Arc<Core>) {
    if core.settings.node_backups_every.is_zero() {
        return;
    }
    *core.backups.restore_test.lock() = RestoreTest::default();
    let mut last_passed_test = None;
    let mut backoff = Backoff::new(FIRST_RETRY_PAUSE, TEST_INTERVAL / 24);
    loop {
        // Retry without logging the error. The loop that writes the backups already reports why the
        // tables cannot be read.
        let Ok(current_row) = until_due(&core, &mut last_passed_test).await else {
            continue;
        };
        let result = next_result(&core, current_row).await;
        record_findings(&core, &result);
        if let Some(TestFailure { problem, .. }) = result.failure {
            tracing::warn!(
                problem,
                "the restore test of the metadata backup failed, so a recovery from the disks may \
                 not work, will retry"
            );
            save(&core, None).await;
            tokio::time::sleep(backoff.next_pause()).await;
        } else {
            tracing::info!("the backup on the data nodes can be restored");
            let age_ms = core.clock.wall_ms().saturating_sub(result.row.worked_ms);
            save(&core, Some(result.row.clone())).await;
            record_success(&core, Duration::from_millis(age_ms));
            last_passed_test = Some(result.row);
            backoff.reset();
        }
    }
}

/// Does the work of the tests that [`run`] requests, also after this coordinator has lost the
/// leadership. Returns on shutdown.
pub(crate) async fn run_requested_tests(core: Arc<Core>) {
    let mut leadership = core.group.watch_leadership();
    // The channel closes when the group shuts down.
    let shut_down = async { leadership.wait_for(|_| false).await.is_err() };
    let tests = async {
        loop {
            let request = core.backups.restore_job.begin().await;
            let result = Box::pin(attempt(&core, request)).await;
            core.backups.restore_job.end(result);
        }
    };
    tokio::select! {
        biased;
        _ = shut_down => {}
        () = tests => {}
    }
}

/// Returns the time since the last successful restore test. `None` on a follower.
pub(crate) fn age(core: &Core) -> Option<Duration> {
    core.term().ok()?;
    let last = core.backups.restore_test.lock();
    Some(core.clock.monotonic().saturating_sub(last.passed_at?) + last.inherited_age)
}

/// Waits for the result of a test. A test whose backup was replaced meanwhile says nothing about
/// the current backups, so it is repeated once, at the highest pace.
async fn next_result(core: &Core, row: RestoreTestRow) -> TestResult {
    // If the tables cannot be read, the leader merely runs a test of its own.
    let tables = core.group.stale_read().ok();
    let read = tables.and_then(|tables| {
        let cluster = query::cluster(&tables).ok().flatten()?;
        Some((
            passes::restore_test(&tables).ok()?,
            cluster.hold_deletes.is_none(),
        ))
    });
    let (stored, may_adopt) = read.unwrap_or_default();
    let job = &core.backups.restore_job;
    // While deletes are on hold, each leader needs the changes that its own test finds left out.
    if may_adopt && let Some(row) = job.pass_of_another(&row.setup, stored.as_ref()).await {
        return TestResult {
            row,
            failure: None,
            backups_with_omitted_changes: None,
        };
    }

    let mut request = TestRequest {
        row,
        is_hurried: false,
    };
    loop {
        let result = job.result(request.clone(), stored.as_ref()).await;
        let failure = result.failure.as_ref();
        let is_overtaken = failure.is_some_and(|failure| failure.is_overtaken);
        if request.is_hurried || !is_overtaken {
            return result;
        }
        request.is_hurried = true;
    }
}

fn record_findings(core: &Core, result: &TestResult) {
    let mut last = core.backups.restore_test.lock();
    let failure = result.failure.as_ref();
    last.problem = failure.map(|failure| failure.problem.clone());
    if let Some(failure) = failure {
        last.first_trusted_index = last.first_trusted_index.max(failure.first_trusted_index);
    }
    if let Some(left_out) = &result.backups_with_omitted_changes {
        last.backups_with_omitted_changes.clone_from(left_out);
    }
}

fn record_success(core: &Core, age: Duration) {
    let mut last = core.backups.restore_test.lock();
    last.passed_at = Some(core.clock.monotonic());
    last.inherited_age = age;
}

/// Stores the result for later leaders.
async fn save(core: &Core, row: Option<RestoreTestRow>) {
    let saved = async {
        let tables = core.read().await?;
        let is_needed = passes::restore_test(&tables)? != row;
        drop(tables);
        if is_needed {
            core.propose_in_term(Command::SaveRestoreTest { row })
                .await?;
        }
        Ok::<_, MetaError>(())
    };
    if let Err(error) = saved.await {
        tracing::debug!(%error, "the result of the restore test was not stored");
    }
}

/// Returns the age at which the `last` restore test must be repeated, given the `current` state.
fn valid_for(last: &RestoreTestRow, current: &RestoreTestRow) -> Duration {
    let took = Duration::from_millis(last.took_ms);
    if last.setup != current.setup {
        Duration::ZERO
    } else if last.keys_revision == current.keys_revision {
        TEST_INTERVAL
    } else if took > LONG_TEST_DURATION {
        WORK_TIME_SHARE.rest_after(took).min(TEST_INTERVAL)
    } else {
        Duration::ZERO
    }
}

/// Waits until a restore test is due, and the nodes have a backup with the current keys.
async fn until_due(
    core: &Core,
    last_passed_test: &mut Option<RestoreTestRow>,
) -> Result<RestoreTestRow, MetaError> {
    let mut due = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let tables = core.read().await?;
        let Some(cluster) = query::cluster(&tables)? else {
            continue;
        };
        let dependencies = RestoreSecrets::read(core, &tables)?;
        let current_row = RestoreTestRow {
            worked_ms: 0,
            took_ms: 0,
            setup: format!(
                "{PROGRAM_VERSION} {} {}",
                cluster.generation, dependencies.digest
            ),
            keys_revision: cluster.keys_revision,
        };
        let has_failed = core.backups.restore_test.lock().problem.is_some();
        // Adopt the result of an earlier leader, except while deletes are on hold, as after a
        // restore. Each leader must then run its own test, to find the changes that the restore has
        // left out.
        if last_passed_test.is_none()
            && !has_failed
            && cluster.hold_deletes.is_none()
            && let Some(stored) = passes::restore_test(&tables)?
            && stored.setup == current_row.setup
            && let Some(age_ms) = core.clock.wall_ms().checked_sub(stored.worked_ms)
        {
            record_success(core, Duration::from_millis(age_ms));
            *last_passed_test = Some(stored);
        }
        let last = last_passed_test.as_ref();
        if last
            .zip(age(core))
            .is_some_and(|(last, age)| age < valid_for(last, &current_row))
        {
            continue;
        }

        // If only access keys or settings have changed, wait for the next backup of the log. Before
        // that, the backup on the nodes lacks the change that is to be tested.
        let now = core.clock.monotonic();
        let has_same_setup = last.is_some_and(|last| last.setup == current_row.setup);
        let (current_row, since) = due.get_or_insert((current_row, now));
        let is_change_backed_up =
            !has_same_setup || now.saturating_sub(*since) > super::log_backups::LOG_BACKUP_INTERVAL;
        let newest = backups::newest_confirmed(&tables)?;
        let has_backup = newest.is_some_and(|backup| backup.info.generation == cluster.generation);
        // Wait for the probes. While servers start, it is not yet known whether their disks are up.
        let is_probed = core
            .view
            .get()
            .nodes
            .iter()
            .all(|node| node.health != Health::Suspect);
        if is_change_backed_up && has_backup && is_probed && !dependencies.have_changed(&tables)? {
            return Ok(current_row.clone());
        }
    }
}

/// Runs one restore test, within its time limit.
async fn attempt(core: &Core, request: TestRequest) -> TestResult {
    let begun = core.clock.monotonic();
    let mut left_out = None;
    let test = test_restore(core, request.is_hurried, &mut left_out);
    let failure = match tokio::time::timeout(TIMEOUT, test).await {
        Ok(ended) => ended.err(),
        Err(_) => Some(error_text("it has not ended within a day").into()),
    };
    let row = RestoreTestRow {
        worked_ms: core.clock.wall_ms(),
        took_ms: core.clock.monotonic().saturating_sub(begun).as_millis() as u64,
        ..request.row
    };
    TestResult {
        row,
        failure,
        backups_with_omitted_changes: left_out,
    }
}

/// Restores the backup. Fails with the reason if a restore would fail, or would lose more than the
/// last seconds.
async fn test_restore(
    core: &Core,
    is_hurried: bool,
    left_out: &mut Option<Vec<BackupRef>>,
) -> Result<(), TestFailure> {
    let tables = core.read().await.map_err(error_text)?;
    let dependencies = RestoreSecrets::read(core, &tables).map_err(error_text)?;
    let expected_position = backups::newest_restorable(&tables)
        .map_err(error_text)?
        .map(|state| state.position());
    let sealer = core.settings.sealer.without_old_keys();
    let already_undecryptable =
        undecryptable_secrets(&tables, &core.settings.sealer).map_err(error_text)?;
    let replicated_index = core.log_replicas.synced();
    let start_index = tables.index();
    let newest = backups::newest_confirmed(&tables).map_err(error_text)?;
    let bytes = match &newest {
        Some(full) => {
            full.info.bytes + backups::log::bytes_after(&tables, &full.info).map_err(error_text)?
        }
        None => 0,
    };
    drop(tables);
    ensure_space(core, bytes).await?;

    let restore = async {
        let backups = Backups::find(nodes(core)).await?;
        let throttle = Throttle {
            core,
            pass: core.group.passes().begin(PassKind::RestoreTest, "", bytes),
            is_hurried,
            begun: core.clock.monotonic(),
            last_pause_end: Mutex::new(core.clock.monotonic()),
            step: Mutex::new(None),
        };
        let workspace = Workspace {
            disk: core.group.disk().clone(),
            dir: core.group.dir(),
            progress: &throttle,
            buffer_bytes: Workspace::DEFAULT_BUFFER_BYTES,
        };
        let mut loaded = backups
            .read(dependencies.key.as_slice(), &workspace)
            .await?;
        let restored = loaded.candidate.tables()?;
        *left_out = Some(backups.with_omitted_changes(&restored)?);

        let mut problems = loaded.skip_reasons;
        let lacks_log_replica =
            loaded.completeness.is_ok() && Some(loaded.info.index) < replicated_index;
        if Some(loaded.info.position()) < expected_position || lacks_log_replica {
            problems.push("the newest changes are missing".into());
        }
        let undecryptable = undecryptable_secrets(&restored, &sealer)?;
        let undecryptable = undecryptable.difference(&already_undecryptable).next();
        problems.extend(undecryptable.map(|name| format!("{name} needs an earlier secret")));
        Ok::<_, RecoveryError>(problems)
    };
    let problems = restore
        .await
        .unwrap_or_else(|error| vec![error_text(error)]);
    if problems.is_empty() {
        return Ok(());
    }

    // If the tables cannot be read, the failure is reported as it is.
    let tables = core.group.stale_read().ok();
    let listed = tables.and_then(|tables| backups::list(&tables).ok());
    let is_overtaken = newest
        .zip(listed)
        .is_some_and(|(tested, listed)| listed.iter().all(|backup| backup.body != tested.body));
    Err(TestFailure {
        problem: problems.join("; "),
        first_trusted_index: start_index,
        is_overtaken,
    })
}

/// Fails unless the data directory has space to restore a backup of this length, with its log.
async fn ensure_space(core: &Core, backup_bytes: u64) -> Result<(), String> {
    let free = core.group.disk_space().await.map_err(error_text)?.free;
    // A log that overwrites the same rows is long, but does not make the tables larger.
    let limit = 2 * core.group.file_sizes().await.table_bytes;
    let needed = restore_test_bytes(backup_bytes).min(limit) + core.settings.reserve_bytes;
    if free < needed {
        return Err(format!(
            "it needs {} MiB in the leader's data directory",
            needed >> 20
        ));
    }
    Ok(())
}

/// Returns the nodes that respond.
fn nodes(core: &Core) -> Vec<BackupSource<'static>> {
    let nodes = core.view.get().nodes.clone();
    let up = nodes.into_iter().filter(|node| node.health == Health::Up);
    let names = core.disk_names();
    up.filter_map(|node| {
        Some(BackupSource::Running {
            store: core.background_store(node.id)?,
            name: names.name_of(&node.addr),
            address: node.addr,
        })
    })
    .collect()
}

fn error_text(error: impl ToString) -> String {
    error.to_string()
}

/// Returns the pause after a step of a test that has run for `elapsed`.
fn pause_after_step(worked: Duration, elapsed: Duration, is_hurried: bool) -> Duration {
    if is_hurried || elapsed >= HURRY_AFTER {
        HURRIED_SHARE.rest_after(worked)
    } else {
        // A very long step must not postpone the higher pace.
        let rest = WORK_TIME_SHARE
            .rest_after(worked)
            .min(HURRY_AFTER - elapsed);
        rest.max(HURRIED_SHARE.rest_after(worked))
    }
}

struct Throttle<'a> {
    core: &'a Core,
    pass: Arc<RunningPass>,
    is_hurried: bool,
    begun: Duration,
    last_pause_end: Mutex<Duration>,
    /// Charges the work since the last pause to the budget of background work.
    step: Mutex<Option<Step<'a>>>,
}

#[async_trait]
impl Progress for Throttle<'_> {
    async fn advance(&self, bytes: u64) {
        self.pass.advance(bytes);
        let step = self.step.lock().take();
        drop(step);
        let now = self.core.clock.monotonic();
        let worked = now.saturating_sub(*self.last_pause_end.lock());
        let elapsed = now.saturating_sub(self.begun);
        tokio::time::sleep(pause_after_step(worked, elapsed, self.is_hurried)).await;

        let step = self.core.budget.step().await;
        *self.step.lock() = Some(step);
        *self.last_pause_end.lock() = self.core.clock.monotonic();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_restore_test_ends_within_its_day() {
        // Each step is a second of work.
        for (work_minutes, is_hurried, expected_minutes) in [
            (1, false, 10),
            (6, false, 60),
            (30, false, 120),
            (540, false, 1395),
            (30, true, 75),
        ] {
            let step = Duration::from_secs(1);
            let mut elapsed = Duration::ZERO;
            for _ in 0..work_minutes * 60 {
                elapsed += step;
                elapsed += pause_after_step(step, elapsed, is_hurried);
            }
            assert_eq!(elapsed.as_secs(), expected_minutes * 60, "{work_minutes}");
            assert!(elapsed < TIMEOUT);
        }
    }
}
