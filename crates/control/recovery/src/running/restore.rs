//! Executes the requests of a restore (ADR 194). The server never opens the backup.
//!
//! 1. The command uploads the metadata of a restore point, or a backup file.
//! 2. The server compares that metadata with the servers, the disks and the current metadata.
//! 3. When the operator applies the plan, all servers switch to a new generation.

use std::io;
use std::sync::Arc;

use admin_api::AdminError;
use admin_api::recovery::restore::{
    MAX_TEXT_BYTES, RestoreOptions, RestorePoint, RestoreRecord, RestoreRequest, RestoreSituation,
    RestoreState,
};
use anyhow::{Result, ensure};
use bootstrap::sizes::human;
use bytes::Bytes;
use domain::backup::Succession;
use platform::workers::blocking;
use tokio::time::Instant;

use super::host::RunningHost;
use super::jobs::{Activity, AllowedPlan, BUSY_MESSAGE, JobState, Jobs, Request};
use super::situation;
use crate::generation::revocations::{Access, Relation};
use crate::generation::{Facts, HostKind, ReplacedGeneration};
use crate::job::{Job, Proposal, ReplacedStore};
use crate::server::{Server, own_tables};
use crate::source::Source;
use crate::{Candidate, Plan, plan};

type AdminResult<T> = Result<T, AdminError>;

impl Jobs {
    /// Returns whether a command with these options begins a restore, or continues one.
    pub async fn describe(&self, options: &RestoreOptions) -> AdminResult<RestoreSituation> {
        situation::describe(&*self.server, options).await
    }

    /// Executes a request for a restore, and returns the state of its job.
    pub async fn restore(self: &Arc<Self>, request: RestoreRequest) -> AdminResult<RestoreState> {
        let id = match request {
            RestoreRequest::Begin { options, point } => self.begin_restore(options, point).await?,
            RestoreRequest::Plan { job } => {
                self.plan_restore(&job)?;
                job
            }
            RestoreRequest::Apply { job } => {
                self.apply_restore(&job).await?;
                job
            }
            RestoreRequest::Show { job } => job,
        };
        let (mut state, steps) = self.with_restore(&id, |job, _, _| {
            let failure = job.failure.as_ref();
            let state = RestoreState {
                job: id.clone(),
                step: "asking the servers".into(),
                plan: job.plan.as_ref().and_then(Plan::restore).cloned(),
                failure: failure.map(|failure| failure.text.clone()),
                may_repeat: failure.is_some_and(|failure| failure.may_repeat),
            };
            (state, job.steps.clone())
        })?;
        if let Some(step) = steps.describe() {
            state.step = step;
        }
        Ok(state)
    }

    /// Returns what a request changes in the store, for the audit log. Only the request that
    /// applies a plan changes anything.
    pub fn audit_subject(&self, request: &RestoreRequest) -> Option<String> {
        let RestoreRequest::Apply { job: id } = request else {
            return None;
        };
        let subject = self.with_restore(id, |job, options, point| {
            let plan = job.plan.as_ref().and_then(Plan::restore);
            let is_rollback = plan.is_some_and(|plan| plan.is_rollback);
            let kind = if is_rollback { "rollback" } else { "restore" };
            let force = if options.force { ", force" } else { "" };
            format!("{kind}, {}{force}", point.name)
        });
        subject.ok()
    }

    /// Writes a part of the metadata. It need not be durable, because a crash ends the job.
    pub async fn upload(&self, id: &str, offset: u64, bytes: Bytes) -> AdminResult<()> {
        let host = self.with_restore(id, |job, _, _| match job.activity {
            Activity::Uploading { bytes, .. } if offset <= bytes => Some(self.host_of(job)),
            _ => None,
        })?;
        let Some(host) = host else {
            let why = format!("the restore expects no metadata at offset {offset}");
            return Err(AdminError::Invalid(why));
        };

        let end = offset + bytes.len() as u64;
        let files = &self.server.setup().environment.disk;
        let (disk, path, directory) = (files.clone(), host.uploaded_file(), host.scratch);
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
        let written = platform::disk::run(&**files, write).await;
        self.with_restore(id, |job, _, _| {
            if let Activity::Uploading {
                bytes,
                last_part_at,
            } = &mut job.activity
            {
                *bytes = end.max(*bytes);
                *last_part_at = Instant::now();
            }
        })?;
        written.map_err(|error| {
            self.remove_scratch();
            self.write_error(&error)
        })
    }

    async fn begin_restore(
        &self,
        options: RestoreOptions,
        point: RestorePoint,
    ) -> AdminResult<String> {
        let at = options.at.as_deref().unwrap_or_default();
        let texts = [options.target.as_str(), at, point.name.as_str()];
        if texts.iter().any(|text| text.len() > MAX_TEXT_BYTES) {
            return Err(AdminError::Invalid(format!(
                "expected at most {MAX_TEXT_BYTES} bytes for the target, the time and the name of \
                 a restore point"
            )));
        }
        self.ensure_restore_not_begun(&options).await?;

        let request = Request::Restore(options, point);
        let Some(host) = self.begin(request) else {
            return Err(AdminError::Unavailable(BUSY_MESSAGE.into()));
        };
        let disk = &self.server.setup().environment.disk;
        let created = blocking(|| {
            disk.create_dir_all(&host.scratch)?;
            disk.create(&host.uploaded_file()).map(drop)
        });
        if let Err(error) = created {
            let error = self.write_error(&error);
            self.fail(&error.clone().into());
            return Err(error);
        }
        self.end_activity(|job| {
            job.activity = Activity::Uploading {
                bytes: 0,
                last_part_at: Instant::now(),
            }
        });
        Ok(host.job_id)
    }

    fn plan_restore(self: &Arc<Self>, id: &str) -> AdminResult<()> {
        let planning = self.with_restore(id, |job, options, point| {
            if !matches!(job.activity, Activity::Uploading { .. }) {
                return None;
            }
            job.activity = Activity::Planning;
            Some(make_plan(self.host_of(job), options, point))
        })?;
        if let Some(planning) = planning {
            self.plan_in_background(planning);
        }
        Ok(())
    }

    async fn apply_restore(self: &Arc<Self>, id: &str) -> AdminResult<()> {
        // Another operator may have completed the same restore since the plan was made.
        let options = self.with_restore(id, |_, options, _| options)?;
        self.ensure_restore_not_begun(&options).await?;

        let Some(allowed) = self.with_restore(id, |job, _, _| job.take_plan())? else {
            let why = "this restore has no plan that may be applied";
            return Err(AdminError::Conflict(why.into()));
        };
        self.server.announce_restore(Some(id));
        let jobs = self.clone();
        // The command learns the result from the state of the job, and from the restarted store.
        let work = async move { drop(jobs.apply(allowed).await) };
        self.server.spawn("restore", Box::pin(work));
        Ok(())
    }

    async fn ensure_restore_not_begun(&self, options: &RestoreOptions) -> AdminResult<()> {
        match self.describe(options).await? {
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

    fn with_restore<T>(
        &self,
        id: &str,
        action: impl FnOnce(&mut JobState, RestoreOptions, RestorePoint) -> T,
    ) -> AdminResult<T> {
        let mut current = self.current.lock();
        if let Some(job) = current.as_mut().filter(|job| job.id == id)
            && let Request::Restore(options, point) = job.request.clone()
        {
            return Ok(action(job, options, point));
        }
        let why = "a restart of the server or another command has interrupted this restore";
        Err(AdminError::Unavailable(why.into()))
    }

    fn write_error(&self, error: &io::Error) -> AdminError {
        let directory = self.scratch();
        AdminError::Conflict(format!("writing into {}: {error}", directory.display()))
    }
}

/// Returns the plan, and its job if the plan may be applied.
async fn make_plan(
    mut host: RunningHost,
    options: RestoreOptions,
    point: RestorePoint,
) -> Result<(Plan, Option<AllowedPlan>)> {
    let file = host.uploaded_file();
    let planning = plan::restore::make(&*host.server, &options, &host.scratch, &file, &*host.steps);
    let prepared = Box::pin(planning).await?;
    let plan = prepared.plan;
    if options.dry_run || !plan.is_allowed(options.force) {
        return Ok((Plan::Restore(Box::new(plan)), None));
    }

    let source = Source::of_restore(options.is_file);
    let unforced_file = (options.is_file && !options.force).then(|| options.clone());
    let facts = Facts {
        is_newest_point: point.is_newest,
        reuses_original_disks: prepared.reuses_original_disks,
        restore: Some(RestoreRecord {
            target: options.target,
            is_file: options.is_file,
            at: options.at,
            point,
            is_rollback: plan.is_rollback,
            servers: plan.servers.clone(),
            lacks_master_key: plan.lacks_master_key,
        }),
        ..Facts::new(source, HostKind::Running)
    };
    let (server, is_rollback) = (host.server.clone(), plan.is_rollback);
    let read_replaced = move || {
        if is_rollback {
            read_current_store(&*server)
        } else {
            Ok(ReplacedStore::default())
        }
    };
    let proposal = Proposal {
        candidate: Candidate::File(file),
        facts,
        read_replaced: Box::new(read_replaced),
        last_index: 0,
    };
    host.secret_fingerprint = prepared.secret_fingerprint;
    let allowed = AllowedPlan {
        job: Job::new(source),
        host,
        unstaged: Some(proposal),
        unforced_file,
        planned_at: Instant::now(),
    };
    Ok((Plan::Restore(Box::new(plan)), Some(allowed)))
}

/// Returns the facts of the current state that a rollback must not forget: the revoked access, the
/// buckets whose source may have been freed, and which generation the operator gives up until when.
/// A server that was declared lost and returns then joins by itself, unless it has served clients
/// since. Blocks.
fn read_current_store(server: &dyn Server) -> Result<ReplacedStore> {
    let lineage = server.peers().lineage;
    let current = own_tables(server);
    ensure!(
        current.is_some() || !lineage.has_metadata,
        "the current metadata cannot be read at the moment; run the command again"
    );
    let mut generation = lineage.generation;
    let mut access = None;
    let mut moved_in = Vec::new();
    if let Some(tables) = &current {
        access = Some((Access::read(tables)?, Relation::Successor));
        moved_in = meta::moving::moved_in(tables)?;
        generation = meta::query::cluster(tables)?.map_or(generation, |row| row.generation);
    }
    let generation = Some(ReplacedGeneration {
        generation,
        succession: Succession {
            cutoff_ms: server.setup().environment.clock.wall_ms(),
            disks: lineage.disks,
        },
        discarded_history_end: None,
        settled: Vec::new(),
    });
    Ok(ReplacedStore {
        generation,
        access,
        moved_in,
    })
}
