//! Executes the requests of a recovery (ADR 151).
//!
//! The request for a plan goes to the server with the newest log, so that two operators cannot
//! begin two generations. When the operator applies the plan, that server restarts as the only
//! voter of the new generation. It has told the other servers, so they move their metadata aside
//! and join.

mod planning;

use std::sync::Arc;
use std::time::Duration;

use admin_api::recovery::{
    HistoryName, RecoveryJob, RecoveryOptions, RecoveryPlan, RecoveryRequest, RecoveryState,
};
use anyhow::{Context, Result, anyhow, ensure};
use membership::generation_rules::recovering_server;
use tokio::sync::oneshot;

use super::choice;
use super::jobs::{Activity, BUSY_MESSAGE, JobState, Jobs, Request};
use crate::server::{Peers, confirmed_tables};
use crate::{Plan, Survey};

/// Time for which a plan can be applied. An older plan may be wrong, because servers and disks may
/// have returned.
const PLAN_LIFETIME: Duration = Duration::from_secs(60);

const EXPIRED_MESSAGE: &str =
    "this recovery plan is invalid or has expired; run `kvfs cluster recover` again";

impl Jobs {
    /// Sends an operator's request for a recovery to the server that executes it.
    pub async fn route(self: &Arc<Self>, request: RecoveryRequest) -> Result<RecoveryState> {
        let server = match &request {
            RecoveryRequest::Show(job) | RecoveryRequest::Apply(job) => job.server.clone(),
            RecoveryRequest::Plan(_) => {
                self.server.discover_servers().await;
                let reports = self.server.peers().reports;
                recovering_server(reports).context("no server has responded")?
            }
            RecoveryRequest::ChooseGeneration { .. } | RecoveryRequest::KeepSide { .. } => {
                return self.recover(request).await;
            }
        };
        self.server.forward(&server, request).await
    }

    /// Executes a request for a recovery on this server, and returns the state of the job.
    pub async fn recover(self: &Arc<Self>, request: RecoveryRequest) -> Result<RecoveryState> {
        let server = &*self.server;
        let id = match request {
            RecoveryRequest::Plan(options) => return self.begin_recovery(options).await,
            RecoveryRequest::Show(id) => id,
            RecoveryRequest::Apply(id) => {
                self.apply_recovery(&id).await?;
                id
            }
            RecoveryRequest::ChooseGeneration { generation } => {
                return Ok(choice::keep_generation(server, generation).await);
            }
            RecoveryRequest::KeepSide { side } => return Ok(choice::keep_side(server, side).await),
        };
        self.recovery_state(&id.id)
    }

    async fn begin_recovery(self: &Arc<Self>, options: RecoveryOptions) -> Result<RecoveryState> {
        // A request that needs no job must not replace a restore that waits for its operator.
        let job = RecoveryJob {
            server: self.server.setup().name.clone(),
            id: String::new(),
        };
        if let Err(why) = ensure_may_recover(&self.server.peers()) {
            return Ok(RecoveryState {
                job,
                failure: Some(why.to_string()),
                ..RecoveryState::default()
            });
        }
        if self.has_job(JobState::is_restore)
            && let Some(tables) = confirmed_tables(&*self.server).await
            && !planning::is_needed(&*self.server, &tables, &options)?
        {
            return Ok(RecoveryState {
                job,
                plan: Some(RecoveryPlan::default()),
                ..RecoveryState::default()
            });
        }
        ensure!(!self.has_job(JobState::is_uploading), BUSY_MESSAGE);

        let request = Request::Recovery(options.clone());
        if let Some(host) = self.begin(request.clone()) {
            let id = host.job_id.clone();
            self.plan_in_background(async move { Box::pin(planning::make(host, &options)).await });
            return self.recovery_state(&id);
        }

        // An operator who repeats an interrupted command sees the progress of its job.
        let is_same =
            |job: &&JobState| job.request == request && matches!(job.activity, Activity::Planning);
        let same_job = self
            .current
            .lock()
            .as_ref()
            .filter(is_same)
            .map(|job| job.id.clone());
        self.recovery_state(&same_job.context(BUSY_MESSAGE)?)
    }

    fn has_job(&self, is_wanted: impl Fn(&JobState) -> bool) -> bool {
        self.current.lock().as_ref().is_some_and(is_wanted)
    }

    async fn apply_recovery(self: &Arc<Self>, id: &RecoveryJob) -> Result<()> {
        let has_leader = confirmed_tables(&*self.server).await.is_some();
        ensure_may_recover(&self.server.peers())?;
        let (allowed, request) =
            self.with_recovery(&id.id, |job| (job.take_plan(), job.request.clone()))?;
        let allowed = allowed.context(EXPIRED_MESSAGE)?;

        let replaces_working_store = matches!(&request, Request::Recovery(options)
            if options.entry.is_some() || options.history == Some(HistoryName::Earlier));
        let objection = if allowed.planned_at.elapsed() >= PLAN_LIFETIME {
            Some(anyhow!(EXPIRED_MESSAGE))
        } else {
            let why = "the store works again, so nothing was changed";
            (has_leader && !replaces_working_store).then(|| anyhow!(why))
        };
        if let Some(error) = objection {
            self.abandon(allowed.job, &error)?;
            return Err(error);
        }

        tracing::warn!(?request, "applying the plan of a recovery");
        let (sender, applied) = oneshot::channel();
        let jobs = self.clone();
        // Nobody receives the result if the command has disconnected.
        let work = async move { drop(sender.send(jobs.apply(allowed).await)) };
        self.server.spawn("recovery", Box::pin(work));
        applied.await.context("this server has stopped")?
    }

    fn recovery_state(&self, id: &str) -> Result<RecoveryState> {
        let (steps, plan, failure) = self.with_recovery(id, |job| {
            let failure = job.failure.as_ref().map(|failure| failure.text.clone());
            (job.steps.clone(), job.plan.clone(), failure)
        })?;
        Ok(RecoveryState {
            job: RecoveryJob {
                server: self.server.setup().name.clone(),
                id: id.into(),
            },
            step: steps.describe().unwrap_or(Survey::STEP.into()),
            bytes: steps.bytes(),
            plan: plan.as_ref().and_then(Plan::recovery).cloned(),
            failure,
            generation: None,
        })
    }

    /// Finds a recovery by its id. It never finds a restore, whose requests must prove the cluster
    /// secret.
    fn with_recovery<T>(&self, id: &str, action: impl FnOnce(&mut JobState) -> T) -> Result<T> {
        let mut current = self.current.lock();
        let job = current
            .as_mut()
            .filter(|job| job.id == id && !job.is_restore());
        job.map(action).context(
            "another recovery or a restart has interrupted this recovery; `kvfs status` shows \
             whether the store still needs one",
        )
    }
}

/// Fails if a restore or another recovery excludes a recovery.
fn ensure_may_recover(peers: &Peers) -> Result<()> {
    ensure!(
        !peers.lineage.is_waiting(),
        "this server is empty, and waits for a restore: name the backup with --from"
    );
    let own_report = peers.own.report.as_ref();
    let is_switching = own_report.is_some_and(|report| report.switching.is_some());
    ensure!(
        !is_switching && peers.binding_promise().is_none(),
        "the servers are switching to a restored backup; `kvfs status` has the next step"
    );
    ensure!(
        peers.lineage.rival_generation.is_none(),
        "the store was already recovered on another server; `kvfs status` has the next step"
    );
    Ok(())
}
