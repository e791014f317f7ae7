//! The server's side of `kvfs cluster recover --from`: a recovery whose metadata comes from a
//! backup at another site (ADR 194). The server never opens that backup.
//!
//! 1. The command uploads the metadata of a restore point into a file.
//! 2. The server compares that metadata with the servers, the disks and the current metadata
//!    ([`restore_plan`]).
//! 3. When the operator applies the plan, all servers switch to a new generation ([`switch`]).
//!
//! A job exists only in memory. Whatever interrupts it before the switch, the store is unchanged.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use admin_api::AdminError;
use admin_api::recovery::RecoveryState;
use admin_api::recovery::restore::{
    MAX_TEXT_BYTES, RestoreOptions, RestorePoint, RestoreRecord, RestoreRequest, RestoreSituation,
    RestoreState,
};
use axum::body::Bytes;
use bootstrap::sizes::human;
use platform::sync::Mutex;
use platform::workers::blocking;

use crate::recovery::phases::PhaseProgress;
use crate::recovery::switch::{self, GenerationSwitch};
use crate::recovery::{RecoveryHost, next_metadata, restore_plan, situation};

type AdminResult<T> = Result<T, AdminError>;

/// Runs restores on this server, one at a time.
pub struct RestoreService {
    pub host: Arc<RecoveryHost>,
    job: Mutex<Job>,
}

#[derive(Default)]
struct Job {
    status: RestoreState,
    stage: Stage,
    phases: Arc<PhaseProgress>,
    options: RestoreOptions,
    point: RestorePoint,
}

#[derive(Default)]
enum Stage {
    /// There is no job, or it can only be shown.
    #[default]
    Ended,
    /// The file has this number of bytes.
    Uploading(u64),
    Planning,
    Planned(Box<GenerationSwitch>),
    Switching,
}

impl RestoreService {
    /// Also removes the files of a job that a restart has interrupted.
    pub fn new(host: Arc<RecoveryHost>) -> Self {
        let restore = Self {
            host,
            job: Mutex::default(),
        };
        restore.remove_scratch();
        blocking(|| next_metadata::remove_staged(&restore.host.identity.data_dir));
        restore
    }

    /// Executes a request, and returns the state of its job.
    pub async fn step(self: &Arc<Self>, request: RestoreRequest) -> AdminResult<RestoreState> {
        let id = match request {
            RestoreRequest::Begin { options, point } => self.begin(options, point).await?,
            RestoreRequest::Plan { job } => {
                self.plan(&job)?;
                job
            }
            RestoreRequest::Apply { job } => {
                self.apply(&job).await?;
                job
            }
            RestoreRequest::Show { job } => job,
        };
        let (mut status, phases) =
            self.with_job(&id, |job| Ok((job.status.clone(), job.phases.clone())))?;
        let mut progress = RecoveryState::default();
        phases.write_progress_to(&mut progress);
        if !progress.step.is_empty() {
            status.step = progress.step;
        }
        Ok(status)
    }

    /// Returns what a request changes in the store, for the audit log. Only the request that
    /// applies a plan changes anything.
    pub fn audit_subject(&self, request: &RestoreRequest) -> Option<String> {
        let RestoreRequest::Apply { job: id } = request else {
            return None;
        };
        let subject = self.with_job(id, |job| {
            let plan = job.status.plan.as_ref();
            let is_rollback = plan.is_some_and(|plan| plan.is_rollback);
            let kind = if is_rollback { "rollback" } else { "restore" };
            let force = if job.options.force { ", force" } else { "" };
            Ok(format!("{kind}, {}{force}", job.point.name))
        });
        subject.ok()
    }

    /// Writes a part of the metadata. It need not be durable, because a crash ends the job.
    pub async fn upload(&self, id: &str, offset: u64, bytes: Bytes) -> AdminResult<()> {
        self.with_job(id, |job| match job.stage {
            Stage::Uploading(length) if offset <= length => Ok(()),
            _ => Err(AdminError::Invalid(format!(
                "the restore expects no metadata at offset {offset}"
            ))),
        })?;

        let end = offset + bytes.len() as u64;
        let disk = self.host.identity.data_dir.disk.clone();
        let directory = self.scratch();
        let path = self.file(id);
        let write = move || {
            // The current metadata shares this file system, and must not run out of space. The
            // restored tables take about twice the bytes of the file.
            let free = disk.space(&directory)?.free;
            if free < 2 * end {
                let why = format!("only {} are free for the restored metadata", human(free));
                return Err(io::Error::new(io::ErrorKind::StorageFull, why));
            }
            disk.open(&path)?.write_at(&bytes, offset)
        };
        let written = platform::disk::run(&*self.host.identity.data_dir.disk, write).await;
        self.with_job(id, |job| {
            if let Stage::Uploading(length) = &mut job.stage {
                *length = end.max(*length);
            }
            Ok(())
        })?;
        written.map_err(|error| {
            self.remove_scratch();
            self.write_error(&error)
        })
    }

    async fn begin(&self, options: RestoreOptions, point: RestorePoint) -> AdminResult<String> {
        let at = options.at.as_deref().unwrap_or_default();
        let texts = [options.target.as_str(), at, point.name.as_str()];
        if texts.iter().any(|text| text.len() > MAX_TEXT_BYTES) {
            return Err(AdminError::Invalid(format!(
                "expected at most {MAX_TEXT_BYTES} bytes for the target, the time and the name of \
                 a restore point"
            )));
        }
        self.ensure_restore_not_begun(&options).await?;

        let id = format!("{:016x}", self.host.platform.entropy.u64());
        {
            let mut job = self.job.lock();
            if matches!(job.stage, Stage::Planning | Stage::Switching) {
                let why = "this server is still busy with an earlier restore command";
                return Err(AdminError::Unavailable(why.into()));
            }
            *job = Job {
                status: RestoreState {
                    job: id.clone(),
                    step: "asking the servers".into(),
                    ..RestoreState::default()
                },
                stage: Stage::Uploading(0),
                phases: Arc::default(),
                options,
                point,
            };
        }
        self.remove_scratch();
        let disk = &self.host.identity.data_dir.disk;
        blocking(|| {
            disk.create_dir_all(&self.scratch())?;
            disk.create(&self.file(&id)).map(drop)
        })
        .map_err(|error| self.write_error(&error))?;
        Ok(id)
    }

    fn plan(self: &Arc<Self>, id: &str) -> AdminResult<()> {
        let job_inputs = self.with_job(id, |job| {
            if !matches!(job.stage, Stage::Uploading(_)) {
                return Ok(None);
            }
            job.stage = Stage::Planning;
            Ok(Some((
                job.options.clone(),
                job.point.clone(),
                job.phases.clone(),
            )))
        })?;
        let Some((options, point, phases)) = job_inputs else {
            return Ok(());
        };

        let restore = self.clone();
        let id = id.to_string();
        self.host.process.loops.spawn("restore plan", async move {
            let file = restore.file(&id);
            let scratch = restore.scratch();
            let result =
                restore_plan::make(&restore.host, &options, &scratch, &file, &phases).await;
            let prepared_plan = match result {
                Ok(prepared_plan) => prepared_plan,
                Err(error) => return restore.fail(&error),
            };

            let plan = prepared_plan.plan;
            let stage = if options.dry_run || !plan.is_allowed(options.force) {
                restore.remove_scratch();
                Stage::Ended
            } else {
                Stage::Planned(Box::new(GenerationSwitch {
                    job: id,
                    file,
                    scratch,
                    reuses_original_disks: prepared_plan.reuses_original_disks,
                    secret_fingerprint: prepared_plan.secret_fingerprint,
                    record: RestoreRecord {
                        target: options.target,
                        at: options.at,
                        point,
                        is_rollback: plan.is_rollback,
                        servers: plan.servers.clone(),
                        lacks_master_key: plan.lacks_master_key,
                    },
                }))
            };
            phases.end();
            let mut job = restore.job.lock();
            job.stage = stage;
            job.status.plan = Some(plan);
        });
        Ok(())
    }

    async fn apply(self: &Arc<Self>, id: &str) -> AdminResult<()> {
        // Another operator may have completed the same restore since the plan was made.
        let options = self.with_job(id, |job| Ok(job.options.clone()))?;
        self.ensure_restore_not_begun(&options).await?;

        let (planned_switch, phases) = self.with_job(id, |job| {
            match std::mem::replace(&mut job.stage, Stage::Switching) {
                Stage::Planned(planned_switch) => Ok((planned_switch, job.phases.clone())),
                other => {
                    job.stage = other;
                    let why = "this restore has no plan that may be applied";
                    Err(AdminError::Conflict(why.into()))
                }
            }
        })?;
        switch::announce_switching_job(&self.host.network, Some(id));
        let restore = self.clone();
        self.host.process.loops.spawn("restore", async move {
            if let Err(error) = planned_switch.run(&restore.host, &phases).await {
                tracing::warn!("the restore was given up, and nothing was changed: {error:#}");
                switch::announce_switching_job(&restore.host.network, None);
                restore.fail(&error);
            }
        });
        Ok(())
    }

    async fn ensure_restore_not_begun(&self, options: &RestoreOptions) -> AdminResult<()> {
        match situation::describe(&self.host, options).await? {
            RestoreSituation::New { .. } => Ok(()),
            RestoreSituation::Switching { server } => Err(AdminError::Unavailable(format!(
                "{server} is switching to restored metadata"
            ))),
            RestoreSituation::Wait { reason } => Err(AdminError::Unavailable(reason)),
            RestoreSituation::Incomplete(_) | RestoreSituation::Complete(_) => {
                Err(AdminError::Unavailable(
                    "the servers already have the metadata of this restore; run the command again \
                     to continue it"
                        .into(),
                ))
            }
        }
    }

    /// Ends the job that is being planned or applied.
    fn fail(&self, error: &anyhow::Error) {
        self.remove_scratch();
        let mut job = self.job.lock();
        job.stage = Stage::Ended;
        job.status.failure = Some(format!("{error:#}"));
        job.status.may_repeat = matches!(error.downcast_ref(), Some(AdminError::Unavailable(_)));
    }

    fn with_job<T>(
        &self,
        id: &str,
        action: impl FnOnce(&mut Job) -> AdminResult<T>,
    ) -> AdminResult<T> {
        let mut job = self.job.lock();
        if id.is_empty() || job.status.job != id {
            let why = "a restart of the server or another command has interrupted this restore";
            return Err(AdminError::Unavailable(why.into()));
        }
        action(&mut job)
    }

    fn write_error(&self, error: &io::Error) -> AdminError {
        let directory = self.scratch();
        AdminError::Conflict(format!("writing into {}: {error}", directory.display()))
    }

    fn scratch(&self) -> PathBuf {
        self.host.identity.data_dir.path.join("meta.uploaded")
    }

    /// Returns the file with the uploaded metadata. Its name has the id of the job, so that a late
    /// write of an abandoned job cannot change it.
    fn file(&self, id: &str) -> PathBuf {
        self.scratch().join(format!("{id}.kvfs"))
    }

    fn remove_scratch(&self) {
        // The directory usually does not exist. If the removal fails, the next job fails with an
        // error that names the path.
        blocking(|| self.host.identity.data_dir.disk.remove_all(&self.scratch())).ok();
    }
}
