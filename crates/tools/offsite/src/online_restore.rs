//! `kvfs cluster recover --from`: restores a backup into running servers (ADR 194).
//!
//! 1. The command reads the metadata of a restore point from the backup target, and uploads it to
//!    one server.
//! 2. That server makes a plan. When the command applies it, all servers switch to that metadata.
//! 3. The command waits for the servers and their disks, and copies the missing data.
//!
//! The command keeps no state. The restored metadata has a record of its restore, so the server can
//! tell a repeated command whether to begin, to continue with step 3, or to change nothing.

mod disks;

use std::time::Duration;

use admin_api::endpoints::{CHANGE_NAMED_KEYS, LOCAL_STATUS, STATUS};
use admin_api::recovery::restore::{
    RestoreOptions, RestorePlan, RestorePoint, RestoreRecord, RestoreSituation,
};
use admin_api::repair::DataState;
use admin_api::status::warning::WarningCode;
use admin_api::{AdminError, AdminErrorKind};
use anyhow::{Context as _, Result, bail, ensure};
use api::key_change::KeyChange;
use bootstrap::Secret;
use bootstrap::sizes::human;
use client::HttpAdmin;
use membership::secret_proof::Prover;
use recovery::RestoreClient;
use serde::Serialize;
use tokio::time::Instant;

use crate::data_restore::{DataRestoreReport, restore_data};
use crate::format::FileName;
use crate::identity::target_id;
use crate::repository::Repository;
use crate::restore::{is_newest, load_restorable};
use crate::store_client::{StoreClient, with_retries};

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

/// A restore into running servers. It can be interrupted at any time, and repeated.
pub struct OnlineRestore<'a> {
    /// The target. Its context needs a scratch directory.
    pub repository: &'a Repository,
    /// Returns a client for one server, with the admin token. It is called again and again, because
    /// a restart can change the server's port.
    pub connect: &'a dyn Fn() -> Result<HttpAdmin>,
    /// The current cluster secret of the servers, as the operator knows it.
    pub secret: &'a Secret,
    /// The operator's decisions. [`Self::run`] fills in the field `target`.
    pub options: RestoreOptions,
    /// Returns the restore point that `options.at` names. It is not called for a restore that has
    /// already begun, because a text such as `2h ago` may name another point by now.
    pub select: &'a dyn Fn() -> Result<FileName>,
}

/// How far an [`OnlineRestore`] has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestoreOutcome {
    /// There is a plan, which has not been applied.
    Planned,
    /// The plan has blockers, so nothing was changed.
    Refused,
    /// A dry run has found that this restore has begun, and still lacks data.
    Unfinished,
    /// The store has the metadata and the data of the restore point.
    Restored,
    /// An earlier command has completed this restore, so nothing was changed.
    AlreadyRestored,
}

/// The result of an [`OnlineRestore`].
#[derive(Clone, Debug, Serialize)]
#[expect(missing_docs)]
pub struct OnlineRestoreReport {
    pub outcome: RestoreOutcome,
    pub point: RestorePoint,
    /// `None` if an earlier command has applied the plan.
    pub plan: Option<RestorePlan>,
    /// Number of objects and versions in the plan of which the target lacks a chunk.
    pub lost_objects: u64,
    /// The first of their names.
    pub lost_names: Vec<String>,
    /// What this command has copied, if it has come that far.
    pub data: Option<DataRestoreReport>,
    /// Whether the restored store has objects that cannot be read.
    pub has_lost_objects: bool,
    /// The servers that were still not ready some time after this command had copied the data.
    pub unready_servers: Vec<String>,
    /// Whether the restored store waits for `kvfs cluster resume`.
    pub is_paused: bool,
}

impl OnlineRestoreReport {
    fn new(outcome: RestoreOutcome, point: RestorePoint) -> Self {
        Self {
            outcome,
            point,
            plan: None,
            lost_objects: 0,
            lost_names: Vec::new(),
            data: None,
            has_lost_objects: false,
            unready_servers: Vec::new(),
            is_paused: false,
        }
    }
}

impl OnlineRestore<'_> {
    /// Begins or continues the restore. `review` gets each new plan before anything is changed, and
    /// can stop the restore with an error.
    pub async fn run(
        mut self,
        review: impl FnOnce(&OnlineRestoreReport) -> Result<()>,
    ) -> Result<OnlineRestoreReport> {
        self.options.target = format!(
            "{}-{:016x}",
            self.repository.key.cluster_id,
            target_id(self.repository, None)
        );
        let prover = &Prover::new(self.secret);

        match self.wait_until_stable(prover, RESPONSE_TIMEOUT).await? {
            StableSituation::New { cluster_id } => {
                let is_other_store =
                    cluster_id.is_some_and(|id| id != self.repository.key.cluster_id);
                let why = "the target is the backup of another store than the one on these \
                    servers, so nothing was changed. For a restore on new machines, start the \
                    servers with empty directories and KVFS_AWAIT_RESTORE=true";
                ensure!(!is_other_store, AdminError::Conflict(why.into()));
                Box::pin(self.begin(prover, review)).await
            }
            StableSituation::Incomplete(record) => {
                let report =
                    OnlineRestoreReport::new(RestoreOutcome::Unfinished, record.point.clone());
                if self.options.dry_run {
                    return Ok(report);
                }
                let completed = Box::pin(self.complete(prover, &record, report)).await;
                completed.context(UNFINISHED_MESSAGE)
            }
            StableSituation::Complete(record) => self.already_restored(record).await,
        }
    }

    /// Makes a plan, and applies it if the options allow that.
    async fn begin(
        &self,
        prover: &Prover,
        review: impl FnOnce(&OnlineRestoreReport) -> Result<()>,
    ) -> Result<OnlineRestoreReport> {
        let (job, report) = self.plan(prover).await?;
        review(&report)?;
        if self.options.dry_run || report.outcome == RestoreOutcome::Refused {
            return Ok(report);
        }

        let admin = &(self.connect)()?;
        let show_progress = |step: &str| self.repository.context.show_progress(step);
        let client = RestoreClient { admin, prover };
        client.apply(&job, show_progress).await?;
        // Only the record tells whether the servers have switched.
        match self.wait_until_stable(prover, START_TIMEOUT).await? {
            StableSituation::New { .. } => bail!(AdminError::Unavailable(
                "the servers were interrupted before they switched to the restored metadata, so \
                 nothing was changed; run the same command again"
                    .into()
            )),
            StableSituation::Incomplete(record) => {
                let completed = self.complete(prover, &record, report).await;
                completed.context(UNFINISHED_MESSAGE)
            }
            // Another operator has run the same command at the same time.
            StableSituation::Complete(record) => self.already_restored(record).await,
        }
    }

    /// Sends the metadata to the server. Returns the id of the server's job, and its plan.
    async fn plan(&self, prover: &Prover) -> Result<(String, OnlineRestoreReport)> {
        let context = &self.repository.context;
        let name = (self.select)()?;
        let point = RestorePoint {
            name: name.to_string(),
            time_ms: self.repository.points[&name].time_ms,
            is_newest: is_newest(self.repository, name),
        };
        let mut loaded = load_restorable(self.repository, name, self.options.force).await?;

        let admin = &(self.connect)()?;
        let client = RestoreClient { admin, prover };
        let job = client.begin(&self.options, &point).await?;
        let backup = loaded.candidate.backup(point.time_ms)?;
        let progress =
            |bytes| context.show_progress(format!("sending the metadata: {}", human(bytes)));
        let sent = client.upload(&job, backup, context.disk.clone(), progress);
        sent.await.map_err(|error| match error {
            recovery::RecoveryError::Request(refusal) => anyhow::Error::from(refusal),
            other => other.into(),
        })?;
        // Remove the temporary tables now, because the server may need their space.
        drop(loaded.candidate);

        let plan = client
            .plan(&job, |step| context.show_progress(step))
            .await?;
        let outcome = if plan.is_allowed(self.options.force) {
            RestoreOutcome::Planned
        } else {
            RestoreOutcome::Refused
        };
        let planned = OnlineRestoreReport {
            plan: Some(plan),
            lost_objects: loaded.lost_objects,
            lost_names: loaded.lost_names,
            ..OnlineRestoreReport::new(outcome, point)
        };
        Ok((job, planned))
    }

    /// Copies the missing data into servers that have switched, and checks the result.
    async fn complete(
        &self,
        prover: &Prover,
        record: &RestoreRecord,
        report: OnlineRestoreReport,
    ) -> Result<OnlineRestoreReport> {
        // Wait for all servers first, so that the data is spread over their disks, and so that
        // nothing is copied that one of them still has.
        let mut servers = record.servers.clone();
        servers.retain(|name| !self.options.lost.contains(name));
        disks::accept_disks(&self.repository.context, self.connect, &servers).await?;

        let store = StoreClient((self.connect)()?);
        // This request can be repeated, and leaves a key alone that the servers have got since.
        if record.lacks_master_key {
            let give_up = KeyChange::GiveUp {};
            with_retries(|| store.0.send(&CHANGE_NAMED_KEYS, &give_up)).await?;
        }
        let data = restore_data(self.repository, &store).await?;

        let situation = self.wait_until_stable(prover, START_TIMEOUT).await?;
        ensure!(
            matches!(situation, StableSituation::Complete(_)),
            AdminError::Unavailable("the store has not recorded the end of this restore".into())
        );
        Ok(OnlineRestoreReport {
            outcome: RestoreOutcome::Restored,
            point: record.point.clone(),
            has_lost_objects: data.has_lost_objects,
            data: Some(data),
            unready_servers: self.until_ready(&servers).await,
            is_paused: true,
            ..report
        })
    }

    /// Waits until the `servers` are ready, so that the operator's next request does not get status
    /// 503. Returns those that are not ready in time.
    async fn until_ready(&self, servers: &[String]) -> Vec<String> {
        let started_at = Instant::now();
        loop {
            let status = async { anyhow::Ok((self.connect)()?.fetch(&LOCAL_STATUS).await?) };
            // The request fails while the server restarts, and then no server counts as ready.
            let mut ready = status.await.unwrap_or_default().servers;
            ready.retain(|server| server.is_up && server.waits_for.is_none());
            let mut unready = servers.to_vec();
            unready.retain(|name| ready.iter().all(|server| server.name != *name));
            if unready.is_empty() || started_at.elapsed() >= READY_TIMEOUT {
                return unready;
            }
            let context = &self.repository.context;
            context.show_progress(format!("waiting for {} to be ready", unready.join(", ")));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Reports the state of a complete restore. The command that has completed it may have been
    /// interrupted before it could report a loss or name the next step.
    async fn already_restored(&self, record: RestoreRecord) -> Result<OnlineRestoreReport> {
        let status = (self.connect)()?.fetch(&STATUS).await?;
        let mut codes = status.warnings.iter().map(|warning| warning.code);
        let is_held = status
            .hold()
            .is_some_and(|hold| hold.cause.is_point_restore());
        Ok(OnlineRestoreReport {
            has_lost_objects: status.data.state == DataState::Unreadable,
            is_paused: is_held || codes.any(|code| code == WarningCode::RulesPaused),
            ..OnlineRestoreReport::new(RestoreOutcome::AlreadyRestored, record.point)
        })
    }

    /// Waits until the servers are neither starting nor switching. Gives up if the server has not
    /// responded at all after `response_timeout`.
    async fn wait_until_stable(
        &self,
        prover: &Prover,
        response_timeout: Duration,
    ) -> Result<StableSituation> {
        let mut started_at = Instant::now();
        let mut timeout = response_timeout;
        loop {
            // The server writes its client file anew when it restarts.
            let situation = match &(self.connect)() {
                Ok(admin) => {
                    let client = RestoreClient { admin, prover };
                    client.describe(&self.options).await
                }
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
                Err(error) => return Err(error.into()),
            };
            ensure!(
                started_at.elapsed() < timeout,
                AdminError::Unavailable(format!(
                    "{reason}. When the servers are running, run the same command again"
                ))
            );
            let context = &self.repository.context;
            context.show_progress(format!("waiting for the servers: {reason}"));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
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
