//! The steps of a restore into running servers, from a restore point or a file (ADR 194).
//!
//! 1. The command reads the metadata from the backup, and uploads it to one server.
//! 2. That server makes a plan. When the command applies it, all servers switch to that metadata.
//! 3. The command waits for the servers and their disks, and copies the missing data.

mod disks;

use std::time::Duration;

use admin_api::endpoints::{CHANGE_NAMED_KEYS, LOCAL_STATUS, STATUS};
use admin_api::recovery::restore::{RestoreOptions, RestoreRecord, RestoreSituation};
use admin_api::repair::DataState;
use admin_api::status::warning::WarningCode;
use admin_api::{AdminError, AdminErrorKind};
use anyhow::{Context as _, Result, bail, ensure};
use api::key_change::KeyChange;
use bootstrap::Secret;
use bootstrap::sizes::human;
use client::HttpAdmin;
use client::backups::{StoreClient, with_retries};
use membership::secret_proof::Prover;
use tokio::time::Instant;

use super::fill::fill;
use super::flow::{self, Connection, Outcome, Procedure, Report};
use super::restore_client::RestoreClient;
use crate::phase::{Change, Phase, PhaseTracker};
use crate::{Plan, RestoreSource, Source};

/// Interval between requests while the servers start.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Timeout for the servers to start, and to restart with the restored metadata.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// Timeout for the first response. It is shorter, because the server may not be running at all.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Time to wait for the servers to become ready once the data is back. They need a few seconds,
/// unless they have a problem that the restore cannot solve, such as too few disks for writes.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

const UNFINISHED_MESSAGE: &str =
    "the metadata is restored, but not yet all data; run the same command again to continue";

/// Restores a backup into running servers. It can be interrupted at any time, and repeated.
///
/// `secret` is the current cluster secret of the servers, as the operator knows it. The fields of
/// `options` that describe the backup are filled in here. `review` gets each new plan before
/// anything is changed, and can stop the restore with an error.
pub async fn restore(
    connection: Connection<'_>,
    backup: &dyn RestoreSource,
    secret: &Secret,
    mut options: RestoreOptions,
    review: impl FnOnce(&Report) -> Result<()>,
) -> Result<Report> {
    options.target = backup.id();
    options.is_file = backup.data().is_none();
    let is_dry_run = options.dry_run;
    let restore = Restore {
        connection,
        backup,
        prover: Prover::new(secret),
        options,
        job: String::new(),
        record: RestoreRecord::default(),
    };
    flow::run(restore, is_dry_run, review).await
}

/// One run of a restore.
struct Restore<'a> {
    connection: Connection<'a>,
    backup: &'a dyn RestoreSource,
    prover: Prover,
    options: RestoreOptions,
    /// The id of the server's job, once it has a plan.
    job: String,
    /// The store's record of this restore, once it has committed.
    record: RestoreRecord,
}

impl Procedure for Restore<'_> {
    async fn plan(&mut self) -> Result<Report> {
        match self.wait_until_stable(RESPONSE_TIMEOUT).await? {
            StableSituation::New { cluster_id } => {
                if cluster_id.is_some_and(|id| id != self.backup.cluster_id()) {
                    bail!(AdminError::Conflict(self.describe_other_store()));
                }
                self.upload_and_plan().await
            }
            StableSituation::Incomplete(record) => {
                let mut report = Report::new(Outcome::Unfinished, Some(self.source()));
                report.point = Some(record.point.clone());
                self.record = record;
                Ok(report)
            }
            StableSituation::Complete(record) => self.already_restored(record).await,
        }
    }

    async fn commit(&mut self, report: &mut Report) -> Result<()> {
        let admin = self.admin()?;
        let show_step = self.connection.show_progress;
        self.client(&admin).apply(&self.job, show_step).await?;

        // Only the record tells whether the servers have switched.
        match self.wait_until_stable(START_TIMEOUT).await? {
            StableSituation::New { .. } => bail!(AdminError::Unavailable(
                "the servers were interrupted before they switched to the restored metadata, so \
                 nothing was changed; run the same command again, unless `kvfs status` shows that \
                 another command has restored the store meanwhile"
                    .into()
            )),
            StableSituation::Incomplete(record) => {
                report.outcome = Outcome::Unfinished;
                report.point = Some(record.point.clone());
                self.record = record;
            }
            // Another operator has run the same command at the same time.
            StableSituation::Complete(record) => *report = self.already_restored(record).await?,
        }
        Ok(())
    }

    async fn complete(&mut self, report: &mut Report) -> Result<()> {
        self.copy_data(report).await.context(UNFINISHED_MESSAGE)
    }
}

impl Restore<'_> {
    fn source(&self) -> Source {
        Source::of_restore(self.options.is_file)
    }

    fn describe_other_store(&self) -> String {
        if self.options.is_file {
            return "the file is a backup of another store than the one on these servers, so \
                nothing was changed"
                .into();
        }
        "the target is the backup of another store than the one on these servers, so nothing was \
         changed. For a restore on new machines, start the servers with empty directories and \
         KVFS_AWAIT_RESTORE=true"
            .into()
    }

    /// Sends the metadata to the server, and waits for the plan.
    async fn upload_and_plan(&mut self) -> Result<Report> {
        let loaded = self.backup.load(self.options.force).await?;
        let admin = self.admin()?;
        let client = self.client(&admin);
        let job = client.begin(&self.options, &loaded.point).await?;
        // The upload consumes the temporary tables, because the server may need their space.
        let progress = |bytes| self.show(&format!("sending the metadata: {}", human(bytes)));
        let upload = client.upload(&job, loaded.candidate, loaded.disk, progress);
        upload.await?;
        let plan = client.plan(&job, self.connection.show_progress).await?;
        self.job = job;

        let (lost_objects, lost_names) = if self.options.is_file {
            (plan.unreadable_objects, plan.unreadable_names.clone())
        } else {
            (loaded.lost_objects, loaded.lost_names)
        };
        let plan = Plan::Restore(Box::new(plan));
        Ok(Report {
            point: Some(loaded.point),
            lost_objects,
            lost_names,
            ..Report::of_plan(plan, Some(self.source()), self.options.force)
        })
    }

    /// Copies the missing data into servers that have switched, and checks the result.
    async fn copy_data(&self, report: &mut Report) -> Result<()> {
        let mut tracker = PhaseTracker::new(self.source(), Phase::Committed);
        // Wait for all servers first, so that the data is spread over their disks, and so that
        // nothing is copied that one of them still has.
        let mut servers = self.record.servers.clone();
        servers.retain(|name| !self.options.lost.contains(name));
        disks::accept_disks(self.connection, &servers).await?;
        tracker.advance(Change::Fill)?;

        let store = StoreClient(self.admin()?);
        // This request can be repeated, and leaves a key alone that the servers have got since.
        if self.record.lacks_master_key {
            let give_up = KeyChange::GiveUp {};
            with_retries(|| store.0.send(&CHANGE_NAMED_KEYS, &give_up)).await?;
        }
        let data = fill(self.backup.data(), &store, self.connection.show_progress).await?;

        let situation = self.wait_until_stable(START_TIMEOUT).await?;
        let lacks_data = !matches!(situation, StableSituation::Complete(_));
        ensure!(
            !lacks_data,
            AdminError::Unavailable("the store has not recorded the end of this restore".into())
        );
        tracker.advance(Change::Hold { lacks_data })?;
        report.outcome = Outcome::Restored;
        // If no comparison of the disks has finished, only the plan knows the losses of a file.
        report.has_lost_objects =
            data.has_lost_objects || (self.options.is_file && report.lost_objects > 0);
        report.data = Some(data);
        report.unready_servers = self.until_ready(&servers).await;
        report.is_paused = true;
        Ok(())
    }

    /// Waits until the `servers` are ready, so that the operator's next request does not get status
    /// 503. Returns those that are not ready in time.
    async fn until_ready(&self, servers: &[String]) -> Vec<String> {
        let started_at = Instant::now();
        loop {
            let status = async { anyhow::Ok(self.admin()?.fetch(&LOCAL_STATUS).await?) };
            // The request fails while the server restarts, and then no server counts as ready.
            let mut ready = status.await.unwrap_or_default().servers;
            ready.retain(|server| server.is_up && server.waits_for.is_none());
            let mut unready = servers.to_vec();
            unready.retain(|name| ready.iter().all(|server| server.name != *name));
            if unready.is_empty() || started_at.elapsed() >= READY_TIMEOUT {
                return unready;
            }
            self.show(&format!("waiting for {} to be ready", unready.join(", ")));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Reports the state of a complete restore. The command that has completed it may have been
    /// interrupted before it could report a loss or name the next step.
    async fn already_restored(&self, record: RestoreRecord) -> Result<Report> {
        let admin = self.admin()?;
        let status = with_retries(|| admin.fetch(&STATUS)).await?;
        let mut codes = status.warnings.iter().map(|warning| warning.code);
        let is_held = status
            .hold()
            .is_some_and(|hold| hold.cause.is_point_restore());
        Ok(Report {
            point: Some(record.point),
            has_lost_objects: status.data.state == DataState::Unreadable,
            is_paused: is_held || codes.any(|code| code == WarningCode::RulesPaused),
            ..Report::new(Outcome::AlreadyRestored, Some(self.source()))
        })
    }

    /// Waits until the servers are neither starting nor switching. Gives up if the server has not
    /// responded at all after `response_timeout`.
    async fn wait_until_stable(&self, response_timeout: Duration) -> Result<StableSituation> {
        let mut started_at = Instant::now();
        let mut timeout = response_timeout;
        loop {
            // The server writes its client file anew when it restarts.
            let situation = match &self.admin() {
                Ok(admin) => self.client(admin).describe(&self.options).await,
                Err(error) => Err(AdminError::Unavailable(format!("{error:#}"))),
            };
            let reason = match situation {
                Ok(RestoreSituation::New { cluster_id }) => {
                    return Ok(StableSituation::New { cluster_id });
                }
                Ok(RestoreSituation::Incomplete(record)) => {
                    return Ok(StableSituation::Incomplete(record));
                }
                Ok(RestoreSituation::Complete(record)) => {
                    return Ok(StableSituation::Complete(record));
                }
                Ok(RestoreSituation::Switching { server }) => {
                    // The timeout is for the restart, which follows the switch.
                    (started_at, timeout) = (Instant::now(), START_TIMEOUT);
                    format!("{server} is switching to restored metadata")
                }
                Ok(RestoreSituation::Wait { reason }) => {
                    timeout = START_TIMEOUT;
                    reason
                }
                Err(error) if error.kind() == AdminErrorKind::Unavailable => error.to_string(),
                // The long timeout means that the server has accepted this command before.
                Err(error) if timeout == START_TIMEOUT && is_restarting(&error) => {
                    error.to_string()
                }
                // Release 0.9.0 refuses the option that announces a file.
                Err(AdminError::Invalid(_)) if self.options.is_file => bail!(AdminError::Conflict(
                    "this server runs a release that cannot take a backup file while it is \
                     running, so nothing was changed. Upgrade all servers, or stop them and use \
                     `kvfs meta restore`"
                        .into()
                )),
                Err(error) => return Err(error.into()),
            };
            ensure!(
                started_at.elapsed() < timeout,
                AdminError::Unavailable(format!(
                    "{reason}. When the servers are running, run the same command again"
                ))
            );
            self.show(&format!("waiting for the servers: {reason}"));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn client<'a>(&'a self, admin: &'a HttpAdmin) -> RestoreClient<'a> {
        let prover = &self.prover;
        RestoreClient { admin, prover }
    }

    fn admin(&self) -> Result<HttpAdmin> {
        (self.connection.connect)()
    }

    fn show(&self, step: &str) {
        (self.connection.show_progress)(step);
    }
}

/// A [`RestoreSituation`] that needs no further waiting.
enum StableSituation {
    New { cluster_id: Option<String> },
    Incomplete(RestoreRecord),
    Complete(RestoreRecord),
}

/// Returns whether an error can come from a restart. That includes a refusal, because new servers
/// change their admin token if the restored store has rotated its credentials.
fn is_restarting(error: &AdminError) -> bool {
    [AdminErrorKind::Unavailable, AdminErrorKind::Refused].contains(&error.kind())
}
