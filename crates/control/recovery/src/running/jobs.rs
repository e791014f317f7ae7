//! Keeps the one job of a server between the requests of the operator's command.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use admin_api::AdminError;
use admin_api::recovery::RecoveryOptions;
use admin_api::recovery::restore::{RestoreOptions, RestorePoint};
use anyhow::{Result, ensure};
use domain::plural::counted;
use platform::sync::Mutex;
use platform::workers::blocking;
use tokio::time::Instant;

use super::host::RunningHost;
use super::steps::StepProgress;
use crate::job::{Job, Proposal};
use crate::server::Server;
use crate::{Phase, Plan, plan};

/// The folder of the data directory in which a job keeps its files.
const SCRATCH: &str = "meta.planned";

/// The folder in which release 0.9.0 has kept the files of a restore.
const FORMER_SCRATCH: &str = "meta.uploaded";

/// Time after the last part of an upload at which its command counts as gone. A part has only one
/// mebibyte.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) const BUSY_MESSAGE: &str = "this server is still busy with an earlier recovery or \
    restore; wait for that, and run the command again";

/// Runs recoveries and restores on one server, one at a time.
pub struct Jobs {
    pub(super) server: Arc<dyn Server>,
    pub(super) current: Mutex<Option<JobState>>,
}

/// The last job that a command has begun.
pub(super) struct JobState {
    pub id: String,
    pub request: Request,
    pub activity: Activity,
    pub steps: Arc<StepProgress>,
    pub plan: Option<Plan>,
    /// Why the job has ended without changing the store.
    pub failure: Option<Failure>,
}

/// What the operator has asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Recovery(RecoveryOptions),
    Restore(RestoreOptions, RestorePoint),
}

/// What the server does for a job.
pub(super) enum Activity {
    /// It receives the metadata of a restore.
    Uploading { bytes: u64, last_part_at: Instant },
    /// It prepares the files of the job, or makes its plan.
    Planning,
    /// It waits for the operator to apply the plan.
    Waiting(Box<AllowedPlan>),
    /// It runs the job up to its commit, and then restarts.
    Applying,
    /// The job can only be shown.
    Ended,
}

pub(super) struct Failure {
    pub text: String,
    /// Whether the cause may pass by itself, such as the restart of a server.
    pub may_repeat: bool,
}

/// A job whose plan the operator may apply.
pub(super) struct AllowedPlan {
    pub job: Job,
    pub host: RunningHost,
    /// The inputs of a job that has yet to be staged. A restore is staged only when it is applied,
    /// so that it keeps the revocations until then. A recovery is staged with its plan, which names
    /// the first log index of the new generation.
    pub unstaged: Option<Proposal>,
    /// The options of a restore from a file, unless the operator accepts unreadable objects.
    pub unforced_file: Option<RestoreOptions>,
    pub planned_at: Instant,
}

impl Jobs {
    /// Creates the state of a server without a job.
    pub fn new(server: Arc<dyn Server>) -> Self {
        Self {
            server,
            current: Mutex::default(),
        }
    }

    /// Removes the files of a job that a restart has ended. A start must call this only after it
    /// has bound its ports, so that a second process cannot delete those of a running server.
    pub fn remove_leftovers(&self) {
        self.remove_scratch();
        self.remove_folder(FORMER_SCRATCH);
    }

    /// Makes a new job the current one, and returns its host. It replaces a job that only waits
    /// for its command, which may have been killed. Returns `None` if the server is busy.
    pub(super) fn begin(&self, request: Request) -> Option<RunningHost> {
        let id = format!("{:016x}", self.server.setup().environment.entropy.u64());
        let new_job = JobState {
            id,
            request,
            activity: Activity::Planning,
            steps: Arc::default(),
            plan: None,
            failure: None,
        };
        let host = self.host_of(&new_job);
        {
            let mut current = self.current.lock();
            if current.as_ref().is_some_and(JobState::is_busy) {
                return None;
            }
            *current = Some(new_job);
        }
        self.remove_scratch();
        Some(host)
    }

    pub(super) fn host_of(&self, job: &JobState) -> RunningHost {
        RunningHost {
            server: self.server.clone(),
            job_id: job.id.clone(),
            scratch: self.scratch(),
            steps: job.steps.clone(),
            is_restore: job.is_restore(),
            proof: None,
            secret_fingerprint: None,
        }
    }

    /// Makes the plan of the current job in the background. `planning` also returns the job, if the
    /// plan may be applied.
    pub(super) fn plan_in_background(
        self: &Arc<Self>,
        planning: impl Future<Output = Result<(Plan, Option<AllowedPlan>)>> + Send + 'static,
    ) {
        let jobs = self.clone();
        let work = async move {
            let (plan, allowed) = match planning.await {
                Ok(planned) => planned,
                Err(error) => return jobs.fail(&error),
            };
            if allowed.is_none() {
                jobs.remove_scratch();
            }
            jobs.end_activity(|job| {
                job.plan = Some(plan);
                job.activity = allowed.map_or(Activity::Ended, |allowed| {
                    Activity::Waiting(Box::new(allowed))
                });
            });
        };
        self.server.spawn("recovery plan", Box::pin(work));
    }

    /// Runs a job up to its commit. Call this in a task of its own, so that the job goes on if the
    /// operator's command ends.
    pub(super) async fn apply(&self, mut allowed: AllowedPlan) -> Result<()> {
        let (job, host) = (&mut allowed.job, &allowed.host);
        let run = async {
            if let Some(proposal) = allowed.unstaged.take() {
                job.stage(host, proposal).await?;
            }
            if let Some(options) = &allowed.unforced_file {
                ensure_chunks_are_left(host, options).await?;
            }
            job.commit(host).await
        };
        let Err(error) = run.await else {
            return Ok(());
        };

        if allowed.job.phase() == Phase::Committed {
            tracing::error!("the new metadata may not have been installed: {error:#}");
            return Err(error.context("the new metadata may not have been installed"));
        }
        tracing::warn!("the job was given up, and nothing was changed: {error:#}");
        self.abandon(allowed.job, &error)?;
        Err(error)
    }

    /// Ends the current job before its commit, and lets the servers that have promised serve again.
    pub(super) fn abandon(&self, job: Job, error: &anyhow::Error) -> Result<()> {
        job.abandon()?;
        self.server.announce_restore(None);
        self.fail(error);
        Ok(())
    }

    pub(super) fn fail(&self, error: &anyhow::Error) {
        self.remove_scratch();
        self.end_activity(|job| {
            job.activity = Activity::Ended;
            job.failure = Some(Failure {
                text: format!("{error:#}"),
                may_repeat: matches!(error.downcast_ref(), Some(AdminError::Unavailable(_))),
            });
        });
    }

    /// Changes the job with which the server is busy. No other job can have replaced it meanwhile.
    pub(super) fn end_activity(&self, change: impl FnOnce(&mut JobState)) {
        let steps = self.current.lock().as_mut().map(|job| {
            change(job);
            job.steps.clone()
        });
        steps.inspect(|steps| steps.end());
    }

    pub(super) fn scratch(&self) -> PathBuf {
        self.server.setup().data_dir.join(SCRATCH)
    }

    pub(super) fn remove_scratch(&self) {
        self.remove_folder(SCRATCH);
    }

    fn remove_folder(&self, name: &str) {
        let setup = self.server.setup();
        // The folder usually does not exist. If the removal fails, the next job fails with an error
        // that names the path.
        blocking(|| {
            setup
                .environment
                .disk
                .remove_all(&setup.data_dir.join(name))
        })
        .ok();
    }
}

/// Fails if chunks of a backup file have been deleted since its plan. The store collects garbage
/// until the commit, and no data restore could bring those chunks back. The same holds for the
/// versions that it deletes at the source of a move.
async fn ensure_chunks_are_left(host: &RunningHost, options: &RestoreOptions) -> Result<()> {
    let file = host.uploaded_file();
    let planning = plan::restore::make(&*host.server, options, &host.scratch, &file, &*host.steps);
    let plan = Box::pin(planning).await?.plan;
    ensure!(
        plan.unreadable_objects == 0,
        "since the plan was made, the disks have lost chunks of {}. To see the new plan, run the \
         command again",
        counted(plan.unreadable_objects, "object")
    );
    ensure!(
        plan.remote_missing == 0,
        "since the plan was made, the source of a move has stopped confirming {}. To see the new \
         plan, run the command again",
        counted(plan.remote_missing, "object")
    );
    Ok(())
}

impl JobState {
    pub fn is_restore(&self) -> bool {
        matches!(self.request, Request::Restore(..))
    }

    pub fn is_busy(&self) -> bool {
        matches!(self.activity, Activity::Planning | Activity::Applying)
    }

    /// Returns whether a command is sending the metadata of a restore right now.
    pub fn is_uploading(&self) -> bool {
        matches!(self.activity, Activity::Uploading { last_part_at, .. }
            if last_part_at.elapsed() < UPLOAD_TIMEOUT)
    }

    /// Takes the plan in order to apply it, unless it may not be applied or was taken before.
    pub fn take_plan(&mut self) -> Option<AllowedPlan> {
        match std::mem::replace(&mut self.activity, Activity::Applying) {
            Activity::Waiting(allowed) => Some(*allowed),
            other => {
                self.activity = other;
                None
            }
        }
    }
}
