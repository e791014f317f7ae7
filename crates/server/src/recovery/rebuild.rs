//! The server's side of `kvfs cluster recover`, which rebuilds lost metadata (ADR 151). Each
//! recovery starts a new *generation* of the metadata, identified by a higher number.
//!
//! 1. The request goes to the server with the newest log, so that two operators cannot begin two
//!    generations.
//! 2. That server queries all disks ([`Survey`]), reads the newest metadata ([`MetadataSource`]),
//!    and finds what this metadata lacks ([`plan`]). It restores the metadata into a second
//!    directory.
//! 3. When the operator applies the plan, the server restarts with the restored metadata, as the
//!    only voter of a new generation. It has told the other servers the new generation, so they
//!    move their metadata aside and join.
//!
//! With `--from`, the command sends the metadata of a backup instead: see [`super::restore`].

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ::recovery::histories::{Histories, HistoryChoice};
use ::recovery::plan::{self, Planner, UnusedMetadata};
use ::recovery::revocations::{Access, Relation, Revocations};
use ::recovery::{
    CandidateTables, MetadataSource, Progress, Survey, WantedMetadata, Workspace, lost_keys,
};
use ::recovery::{restore_record, settled_changes};
use admin_api::recovery::{
    HistoryName, RecoveryJob, RecoveryOptions, RecoveryPlan, RecoveryRequest, RecoverySource,
    RecoveryState, Side,
};
use anyhow::{Context, Result, ensure};
use consensus::snapshot::Summary;
use domain::backup::Succession;
use domain::hold::{Hold, HoldCause};
use domain::member::server_address;
use membership::LogEnd;
use membership::generation_rules::recovering_server;
use meta::TablesMut;
use platform::sync::Mutex;
use platform::workers::blocking;
use tokio::time::Instant;

use crate::config::ClusterConfig;
use crate::identity::ServerIdentity;
use crate::peers::calls::{self, Request};
use crate::process::Process;
use crate::recovery::discovery::{
    FIRST_PHASE, confirmed_tables, survey, survivor, wait_for_server_discovery,
};
use crate::recovery::phases::PhaseProgress;
use crate::recovery::{
    RecoveryHost, generation, next_metadata, promise, saved_changes, start_time,
};
use crate::secrets::master_keys;

/// Time for which a plan can be applied. An older plan may be wrong, because servers and disks may
/// have returned.
const PLAN_LIFETIME: Duration = Duration::from_secs(60);

/// Maximum time that a change takes to reach the metadata backup. A recovery accepts the loss of
/// changes that were made up to this long after the newest metadata that it finds.
const MAX_BACKUP_LAG_MS: u64 = 30_000;

/// Runs recoveries on this server, one at a time.
pub struct Recovery {
    host: Arc<RecoveryHost>,
    job: Mutex<Job>,
}

#[derive(Default)]
struct Job {
    status: RecoveryState,
    phases: Arc<PhaseProgress>,
    options: RecoveryOptions,
    is_running: bool,
    /// When the restore into the second directory was complete.
    staged_at: Option<Instant>,
    /// The generation of the metadata in that directory.
    generation: u64,
}

/// The information about the old generation that is written into the recovered metadata.
struct ReplacedGeneration {
    generation: u64,
    /// The index of its last log entry.
    last_index: u64,
    /// The record from which absent servers later learn whether the recovery lacks their changes.
    succession: Succession,
    /// The last log entry of a diverging history of the metadata, which the operator has chosen to
    /// discard. Such a history arises when the metadata is set back to an older copy and then
    /// changed.
    discarded_history_end: Option<u64>,
    /// The last log entry of each file with saved changes that the recovery settles.
    settled: Vec<LogEnd>,
}

impl Recovery {
    pub fn new(host: Arc<RecoveryHost>) -> Self {
        Self {
            host,
            job: Mutex::default(),
        }
    }

    /// Sends the request of an operator to the server that executes it.
    pub async fn route(&self, request: RecoveryRequest) -> Result<RecoveryState> {
        let server = match &request {
            RecoveryRequest::Show(job) | RecoveryRequest::Apply(job) => job.server.clone(),
            RecoveryRequest::ChooseGeneration { generation } => {
                return Ok(self.choose(*generation).await);
            }
            RecoveryRequest::KeepSide { side } => return Ok(self.keep_side(*side).await),
            RecoveryRequest::Plan(_) => {
                wait_for_server_discovery(&self.host.network).await;
                recovering_server(self.host.network.reports()).context("no server has responded")?
            }
        };
        calls::send(&self.host.network, &server, Request::Recover(request)).await
    }

    /// Executes a request on this server, and returns the state of the recovery.
    pub async fn step(self: &Arc<Self>, request: RecoveryRequest) -> Result<RecoveryState> {
        match request {
            RecoveryRequest::Plan(options) => self.begin(options)?,
            RecoveryRequest::Show(id) => self.job.lock().ensure_id_matches(&id)?,
            RecoveryRequest::Apply(id) => self.apply(&id).await?,
            RecoveryRequest::ChooseGeneration { generation } => {
                return Ok(self.choose(generation).await);
            }
            RecoveryRequest::KeepSide { side } => return Ok(self.keep_side(side).await),
        }
        let mut status = self.job.lock().status.clone();
        self.phases().write_progress_to(&mut status);
        Ok(status)
    }

    async fn keep_side(&self, side: Side) -> RecoveryState {
        match generation::generation_of_side(&self.host.network, side) {
            Ok(chosen_generation) => RecoveryState {
                generation: Some(chosen_generation),
                ..self.choose(chosen_generation).await
            },
            Err(why) => RecoveryState {
                failure: Some(why.into()),
                ..RecoveryState::default()
            },
        }
    }

    async fn choose(&self, chosen_generation: u64) -> RecoveryState {
        let servers = generation::choose_everywhere(&self.host.network, chosen_generation).await;
        let unknown = || {
            format!("this server has not seen generation {chosen_generation}; see `kvfs status`")
        };
        RecoveryState {
            failure: servers.is_none().then(unknown),
            step: match Vec::from_iter(servers.unwrap_or_default())
                .join(", ")
                .as_str()
            {
                "" => {
                    "no responding server is waiting for this choice, so nothing was changed; see \
                     `kvfs status`"
                        .into()
                }
                names => format!("chose generation {chosen_generation} for {names}"),
            },
            ..RecoveryState::default()
        }
    }

    fn begin(self: &Arc<Self>, options: RecoveryOptions) -> Result<()> {
        let mut job = self.job.lock();
        if job.is_running {
            // If a job is running, accept only the same options. An operator who repeats an
            // interrupted command then sees the progress of the running job.
            ensure!(
                job.options == options,
                "another recovery is being planned; try again"
            );
            return Ok(());
        }
        let id = RecoveryJob {
            server: self.host.identity.name.clone(),
            id: format!("{:016x}", self.host.platform.entropy.u64()),
        };
        *job = Job {
            status: RecoveryState {
                job: id,
                step: FIRST_PHASE.into(),
                ..RecoveryState::default()
            },
            options: options.clone(),
            is_running: true,
            ..Job::default()
        };

        let recovery = self.clone();
        self.host.process.loops.spawn("recovery", async move {
            let plan_result = recovery.plan(&options).await;
            let is_staged = plan_result.as_ref().is_ok_and(|plan| plan.first_index > 0);
            if !is_staged {
                recovery.remove_scratch();
            }
            let mut job = recovery.job.lock();
            job.phases.end();
            job.is_running = false;
            job.staged_at = is_staged.then(Instant::now);
            match plan_result {
                Ok(plan) => job.status.plan = Some(plan),
                Err(error) => job.status.failure = Some(format!("{error:#}")),
            }
        });
        Ok(())
    }

    async fn plan(&self, options: &RecoveryOptions) -> Result<RecoveryPlan> {
        let host = &self.host;
        promise::ensure_no_restore(&host.identity, &host.network)?;
        ensure!(
            host.network.gossiper.lineage().rival_generation.is_none(),
            "the store was already recovered on another server; `kvfs status` has the next step"
        );
        let confirmed_snapshot = confirmed_tables(&host.leader).await;
        if let Some(tables) = &confirmed_snapshot
            && options.entry.is_none()
            && !plan::has_releasable_hold(tables)?
            && !plan::is_recovery_hold(tables)?
        {
            return Ok(RecoveryPlan::default());
        }
        let phases = self.phases();
        phases.set_progress(FIRST_PHASE, 0, 0);
        let survey = survey(host, |detail| phases.set_detail(detail)).await;

        self.remove_scratch();
        let (source, unused) = self
            .read_sources(&survey, confirmed_snapshot, options.entry)
            .await?;
        let HistoryChoice {
            source,
            unused,
            saved_by,
            settled,
            blockers,
        } = self
            .choose_history(&survey, source, unused, options)
            .await?;
        let newest = match &unused {
            Some(UnusedMetadata::Newer(newer)) => newer,
            _ => &source,
        };
        let mut replaced = self.describe_replaced(newest).await?;
        replaced.settled.extend(settled.iter().map(|file| file.end));
        replaced.discarded_history_end = match &unused {
            Some(UnusedMetadata::OtherHistory(other)) => Some(other.tables.index()),
            _ => None,
        }
        .max(source.other_history.as_ref().map(|other| other.entry))
        .max(
            settled
                .iter()
                .filter(|file| file.end.generation == replaced.generation)
                .map(|file| file.end.index)
                .max(),
        );
        let revocations = revocations(&host.identity, &source, unused.as_ref())?;
        let planner = planner(host, &source, &phases).await?;
        let mut plan = plan::make(&planner, &survey, &source, unused, options).await?;
        plan.saved_changes_server = saved_by;
        plan.blockers.extend(blockers);
        plan.disabled_keys.clone_from(&revocations.disabled_keys);
        let may_apply = !options.dry_run && (options.force || plan.blockers.is_empty());
        if may_apply && plan.source == RecoverySource::AlreadyRestored {
            // The metadata stays in place, so no new generation records this choice.
            saved_changes::give_up(&host.network, &settled).await?;
        }
        let completeness = source.completeness.clone().and_then(Result::ok);
        if let Some(candidate) = source.into_candidate().filter(|_| may_apply) {
            plan.first_index = self.stage(candidate, replaced, revocations).await?;
            if let Some(replica_set) = completeness {
                let path = self
                    .scratch()
                    .join("meta")
                    .join(api::log_replica::PROVEN_REPLICA_SET_FILE);
                host.identity
                    .data_dir
                    .write(&path, &domain::codec::encode(&replica_set))?;
            }
        }
        Ok(plan)
    }

    /// Reads the metadata to continue with, and any other metadata whose loss the plan must show.
    async fn read_sources(
        &self,
        survey: &Survey,
        confirmed_snapshot: Option<consensus::Snapshot>,
        entry: Option<u64>,
    ) -> Result<(MetadataSource, Option<UnusedMetadata>)> {
        // With `--entry`, the chosen backup and the newest one are open at the same time, so they
        // share the memory.
        let candidate_count = if entry.is_some() { 2 } else { 1 };
        let buffer_bytes = buffer_bytes(
            &self.host.process,
            &self.host.settings,
            confirmed_snapshot.is_some(),
        )? / candidate_count;
        let wanted = confirmed_snapshot.map_or(WantedMetadata::Newest, WantedMetadata::Current);
        let newest = self.read(survey, wanted, buffer_bytes).await;
        let other = newest
            .as_ref()
            .ok()
            .and_then(|source| source.other_history.clone());

        match (entry, other) {
            (Some(entry), Some(other)) if entry == other.entry => {
                let chosen = self
                    .read(survey, WantedMetadata::History(other), buffer_bytes)
                    .await?;
                Ok((chosen, newest.ok().map(UnusedMetadata::OtherHistory)))
            }
            // Ignore an error in reading the newest metadata, because that error may be the reason
            // why the operator has chosen an older backup.
            (Some(entry), _) => {
                let chosen = self
                    .read(survey, WantedMetadata::Entry(entry), buffer_bytes)
                    .await?;
                Ok((chosen, newest.ok().map(UnusedMetadata::Newer)))
            }
            // The disks also hold a diverging history of the metadata. If it cannot be read, the
            // plan still names it, but not its objects.
            (None, Some(other)) => {
                let other = self
                    .read(
                        survey,
                        WantedMetadata::History(other),
                        Workspace::DEFAULT_BUFFER_BYTES,
                    )
                    .await;
                Ok((newest?, other.ok().map(UnusedMetadata::OtherHistory)))
            }
            (None, None) => Ok((newest?, None)),
        }
    }

    /// Chooses between the histories that a regression has left, if there are two.
    async fn choose_history(
        &self,
        survey: &Survey,
        newest: MetadataSource,
        unused: Option<UnusedMetadata>,
        options: &RecoveryOptions,
    ) -> Result<HistoryChoice> {
        let phases = self.phases();
        let saved_changes_dir = self.create_scratch_subdir("saved")?;
        let survivor_dir = self.create_scratch_subdir("own")?;
        let histories = Histories {
            survivor: survivor(&self.host.leader),
            survey,
            saved_changes_reader: &*self.host.network,
            saved_changes_workspace: self.small_workspace(&saved_changes_dir, &phases),
            survivor_workspace: self.small_workspace(&survivor_dir, &phases),
        };
        Ok(Box::pin(histories.choose(newest, unused, options)).await?)
    }

    fn small_workspace<'a>(&self, dir: &'a Path, phases: &'a PhaseProgress) -> Workspace<'a> {
        Workspace {
            disk: self.host.platform.disk.clone(),
            dir,
            progress: phases,
            buffer_bytes: Workspace::DEFAULT_BUFFER_BYTES,
        }
    }

    /// Creates a directory for one set of temporary tables.
    fn create_scratch_subdir(&self, name: &str) -> Result<PathBuf> {
        let dir = self.scratch().join(name);
        blocking(|| self.host.identity.data_dir.disk.create_dir_all(&dir))
            .with_context(|| format!("making {}", dir.display()))?;
        Ok(dir)
    }

    /// Reads the wanted metadata into a directory of its own.
    async fn read(
        &self,
        survey: &Survey,
        wanted: WantedMetadata,
        buffer_bytes: usize,
    ) -> Result<MetadataSource> {
        let dir = self.create_scratch_subdir(match wanted {
            WantedMetadata::Current(_) | WantedMetadata::Newest => "newest",
            WantedMetadata::Entry(_) | WantedMetadata::History(_) => "chosen",
        })?;
        let workspace = Workspace {
            disk: self.host.platform.disk.clone(),
            dir: &dir,
            progress: &*self.phases(),
            buffer_bytes,
        };
        Ok(Box::pin(MetadataSource::choose(
            survivor(&self.host.leader),
            survey,
            &workspace,
            wanted,
        ))
        .await?)
    }

    /// Describes the generation of the `newest` metadata.
    async fn describe_replaced(&self, newest: &MetadataSource) -> Result<ReplacedGeneration> {
        let host = &self.host;
        let end_ms = match (newest.written_ms, host.process.group()) {
            (None, Some(group)) => ::recovery::changes::last_entry(&group)
                .await?
                .map(|entry| entry.wall_ms),
            (written_ms, _) => written_ms,
        };
        let succession = Succession {
            cutoff_ms: (end_ms.unwrap_or(0) + MAX_BACKUP_LAG_MS).min(host.platform.clock.wall_ms()),
            disks: host.network.gossiper.lineage().disks,
        };
        let cluster = meta::query::cluster(&newest.tables)?;
        Ok(ReplacedGeneration {
            generation: cluster.map_or(0, |row| row.generation),
            last_index: newest.tables.index(),
            succession,
            discarded_history_end: None,
            settled: Vec::new(),
        })
    }

    /// Restores into the scratch directory. Returns the first log index of the new generation.
    async fn stage(
        &self,
        mut candidate: CandidateTables,
        replaced: ReplacedGeneration,
        revocations: Revocations,
    ) -> Result<u64> {
        let host = self.host.clone();
        let now_ms = host.platform.clock.wall_ms();
        let params = consensus::RestoreParams {
            backup_path: self.scratch(),
            force: false,
            now_ms: start_time::of_new_generation(
                &host.platform,
                &host.network,
                replaced.last_index,
            ),
            own_address: Some(server_address(&host.identity.name)),
        };
        let settings = consensus::Settings {
            dir: self.scratch().join("meta"),
            change_log: None,
            ..host.process.coordinator_config()?.group.clone()
        };

        // Copy the rows instead of moving the candidate's database file, because the file lacks the
        // rows that are still in the write buffer, and can have many free pages.
        let replaced_generation = replaced.generation;
        let phases = self.phases();
        let restore = move || -> Result<consensus::RestoreReport> {
            let rows = meta::passes::row_count(&candidate.tables()?)?;
            let progress = |done| phases.set_progress("writing the metadata", done, rows);
            progress(0);
            let edit_tables = |_: &Summary, tables: &mut dyn TablesMut| {
                phases.set_progress("verifying the metadata", 0, 0);
                revocations.apply(tables).map_err(std::io::Error::other)?;
                lost_keys::retire(
                    tables,
                    &host.identity.keys.sealer(),
                    &*host.platform.entropy,
                )
                .map_err(std::io::Error::other)?;
                if let Some(index) = replaced.discarded_history_end {
                    // Record the discarded history as an ancestor of the new generation, so that
                    // its entries count as dealt with. Otherwise `kvfs status` would offer to
                    // restore that history, although the operator has decided against it.
                    meta::add_ancestor(tables, replaced.generation, index)
                        .map_err(std::io::Error::other)?;
                }
                settled_changes::add(tables, &replaced.settled, now_ms)
                    .map_err(std::io::Error::other)?;
                meta::add_succession(tables, replaced.generation, replaced.succession)
                    .map_err(std::io::Error::other)?;
                let cluster = meta::query::cluster(&*tables).map_err(std::io::Error::other)?;
                let restore_hold = cluster
                    .and_then(|row| row.hold())
                    .filter(|hold| hold.cause.is_cluster_restore());
                if restore_hold.is_some() {
                    restore_record::mark_recovered(tables).map_err(std::io::Error::other)?;
                }
                Ok(restore_hold.unwrap_or_else(|| Hold::new(HoldCause::ClusterRecovery, now_ms)))
            };
            let disk = &host.platform.disk;
            let backup = candidate.backup(now_ms)?;
            let restored =
                consensus::restore_rows(&settings, disk, &params, backup, progress, edit_tables);
            drop(candidate);
            Ok(restored?)
        };
        let restored =
            platform::disk::run(&*self.host.identity.data_dir.disk, move || Ok(restore()))
                .await??;
        platform::invariant!(
            restored.new_generation.cluster.generation > replaced_generation,
            "a recovery must begin a later generation than the one that it replaces"
        )?;
        self.job.lock().generation = restored.new_generation.cluster.generation;
        Ok(restored.index)
    }

    async fn apply(&self, id: &RecoveryJob) -> Result<()> {
        let host = &self.host;
        let has_leader = confirmed_tables(&host.leader).await.is_some();
        promise::ensure_no_restore(&host.identity, &host.network)?;
        let generation = self.job.lock().take_staged_plan(id, has_leader)?;
        // Save a generated cluster secret now. It has encrypted keys in this metadata, so the next
        // start needs it.
        host.identity.persist(&host.network.address_book)?;
        next_metadata::prepare(&host.identity.data_dir, Some(&self.scratch().join("meta")))?;
        self.remove_scratch();

        // Restart when this guard is dropped, so that the restart also happens if the caller
        // disconnects during the next call.
        let _restart = host.process.restart.clone().drop_guard();
        generation::send_choice(&host.network, Vec::new(), generation).await;

        Ok(())
    }

    fn phases(&self) -> Arc<PhaseProgress> {
        self.job.lock().phases.clone()
    }

    fn scratch(&self) -> PathBuf {
        self.host.identity.data_dir.path.join("meta.planned")
    }

    fn remove_scratch(&self) {
        // The directory usually does not exist. If the removal fails, the next plan fails with an
        // error that names the path.
        blocking(|| self.host.identity.data_dir.disk.remove_all(&self.scratch())).ok();
    }
}

impl Job {
    /// Consumes the plan, and returns its generation. `has_leader` says whether the store has a
    /// leader.
    fn take_staged_plan(&mut self, id: &RecoveryJob, has_leader: bool) -> Result<u64> {
        self.ensure_id_matches(id)?;
        let is_fresh = self
            .staged_at
            .take()
            .is_some_and(|at| at.elapsed() < PLAN_LIFETIME);
        ensure!(
            is_fresh,
            "this recovery plan is invalid or has expired; run `kvfs cluster recover` again"
        );
        ensure!(
            !has_leader
                || self.options.entry.is_some()
                || self.options.history == Some(HistoryName::Earlier),
            "the store works again, so nothing was changed"
        );
        tracing::warn!(options = ?self.options,
            "this server restarts to continue with the recovered metadata");
        Ok(self.generation)
    }

    fn ensure_id_matches(&self, id: &RecoveryJob) -> Result<()> {
        ensure!(
            self.status.job == *id,
            "another recovery or a restart has interrupted this recovery; `kvfs status` shows \
             whether the store still needs one"
        );
        Ok(())
    }
}

/// Returns the access in `source` that the `unused` metadata has revoked.
fn revocations(
    identity: &ServerIdentity,
    source: &MetadataSource,
    unused: Option<&UnusedMetadata>,
) -> Result<Revocations> {
    // Metadata that stays in place is not rewritten.
    let (unused, relation) = match unused.filter(|_| source.kind != RecoverySource::AlreadyRestored)
    {
        None => return Ok(Revocations::default()),
        Some(UnusedMetadata::Newer(newer)) => (newer, Relation::Successor),
        Some(UnusedMetadata::OtherHistory(other)) => (other, Relation::Diverged),
        Some(UnusedMetadata::RejectedHistory(other)) => (&other.source, Relation::Diverged),
    };
    let unused = Access::read(&unused.tables)?;
    Ok(Revocations::find(
        &source.tables,
        &unused,
        relation,
        &identity.keys.sealer(),
    )?)
}

/// Returns the size of the write buffer for replaying the log. Half of `KVFS_MEMORY` is meant for
/// requests, and a server that serves no clients can use that half for the buffer. It equals twice
/// the size of the table cache.
fn buffer_bytes(process: &Process, settings: &ClusterConfig, is_serving: bool) -> Result<usize> {
    if is_serving {
        return Ok(Workspace::DEFAULT_BUFFER_BYTES);
    }
    let cache = process.coordinator_config()?.group.table_cache_bytes;
    // Cap the result, because the cache size can also be set directly, to most of the machine's
    // memory.
    let limit = settings.memory_bytes.unwrap_or(u64::MAX) / 4;
    Ok((cache as u64).saturating_mul(2).min(limit) as usize)
}

async fn planner<'a>(
    host: &'a RecoveryHost,
    source: &MetadataSource,
    phases: &'a PhaseProgress,
) -> Result<Planner<'a>> {
    let loops = &host.process.coordinator_config()?.loops;
    let objects = host.process.config.objects.as_ref();
    Ok(Planner {
        undecryptable_kms_keys: master_keys::missing_in(&host.process, &source.tables).await?,
        name: &host.identity.name,
        progress: phases,
        group: host.process.group(),
        survivor: survivor(&host.leader),
        sealer: host.identity.keys.sealer(),
        replaceable_row_prefix: membership::rows::PREFIX,
        write_quorum: objects.map_or(2, |settings| settings.write_quorum.into()),
        backup_every: loops.node_backups_every,
        regression_counter_every: loops.regression_counter_every,
    })
}
