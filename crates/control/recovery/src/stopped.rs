//! The host for a server or coordinator that is not running: `kvfs meta restore` and `kvfs coord
//! members recover` write straight into its directory.
//!
//! This host has no peers and shows no plan. The operator has stopped the other servers, and has
//! accepted the losses with a flag.
//!
//! Its commit moves several files, behind a marker that keeps the directory from being opened. So
//! after a crash during the commit, the operator must repeat the command before the next start.
//!
//! The job ends with its commit. After a restore point, `kvfs backup fill` and `kvfs cluster
//! resume` follow. After any other source, nothing is paused, and `kvfs meta release-hold` ends the
//! hold.

use std::path::PathBuf;
use std::sync::Arc;

use admin_api::AdminError;
use admin_api::recovery::offsite::SpaceNeeded;
use admin_api::recovery::restore::RestorePoint;
use anyhow::{Context, Result};
use async_trait::async_trait;
use bootstrap::seal::Sealer;
use consensus::{RestoreReport, Settings, Snapshot, StagedRestore};
use domain::backup::{BackupInfo, BackupRef};
use meta::{Table, query};
use platform::disk;
use platform::workers::blocking;
use serde::Serialize;

use crate::generation::revocations::{Access, Relation};
use crate::generation::{Facts, HostKind};
use crate::job::{CommitError, Destination, Host, Job, Proposal, ReplacedStore};
use crate::source::Source;
use crate::{Candidate, CandidateTables, Environment, Progress, RestoreSource};

/// The directory of a stopped coordinator. Each of its methods can be repeated after a crash.
pub struct StoppedHost {
    /// The machine of the command.
    pub environment: Environment,
    /// The settings of the coordinator, which name its directory.
    pub settings: Settings,
    /// Its address, if other coordinators are to join it.
    pub own_address: Option<String>,
    /// Has the secrets that the command has found.
    pub sealer: Sealer,
    /// Whether to move existing metadata aside, and to accept a restore point that lacks objects.
    pub force: bool,
    /// Receives the progress of writing the metadata.
    pub progress: Arc<dyn Progress>,
}

/// The result of a job on a stopped host.
pub struct Installed {
    /// The new generation.
    pub restored: RestoreReport,
    /// The access keys that were revoked after the backup, and are disabled. `None` if there was no
    /// readable metadata that could tell.
    pub disabled_keys: Option<Vec<String>>,
    /// The URL keys and credentials that were removed, because their key file is lost.
    pub removed_keys: Vec<String>,
    /// The addresses of the data nodes in the new metadata.
    pub nodes: Vec<String>,
}

/// The result of [`StoppedHost::restore_point`].
#[derive(Clone, Debug, Serialize)]
pub struct InstalledPoint {
    /// The point that was restored.
    #[serde(skip)]
    pub point: RestorePoint,
    /// Number of objects.
    pub objects: u64,
    /// Bytes of their chunks, without copies and parity.
    pub bytes: u64,
    /// The space that they take on the disks.
    pub space: SpaceNeeded,
    /// Number of objects and versions of which the target lacks a chunk.
    pub lost_objects: u64,
    /// The first of their names.
    pub lost_names: Vec<String>,
    /// The directory to which the replaced metadata was moved, if there was any.
    #[serde(rename = "kept")]
    pub old_metadata_dir: Option<PathBuf>,
    /// See [`Installed::disabled_keys`].
    pub disabled_keys: Option<Vec<String>>,
}

impl StoppedHost {
    /// Installs a backup that was read from the disks. `other_backups` are the others there.
    pub async fn recover_from_disks(
        &self,
        mut tables: CandidateTables,
        backup: &BackupInfo,
        other_backups: &[BackupRef],
    ) -> Result<Installed> {
        // A store with a cluster secret encrypts its backups, unless a server has generated that
        // secret, and nobody has confirmed a copy of it yet.
        let has_unconfirmed_secret = query::plain_config(&tables.tables()?)?
            .iter()
            .any(|(path, _)| path == domain::config::UNCONFIRMED_SECRET);
        let facts = Facts {
            has_no_cluster_secret: !backup.encrypted && !has_unconfirmed_secret,
            ..Facts::new(Source::Disks, HostKind::Stopped)
        };
        let indexes = other_backups.iter();
        let indexes = indexes.map(|other| other.state_after_replay().index);
        let last_index = indexes.fold(backup.index, u64::max);
        let candidate = Candidate::Tables {
            tables,
            written_ms: backup.written_ms,
        };
        self.run(self.propose(candidate, facts, last_index)).await
    }

    /// Makes the coordinator the only member of a new group, with everything that its log has.
    /// This needs [`Self::force`], because it replaces the metadata that it reads.
    pub async fn recover_from_survivor(&self) -> Result<Installed> {
        let files = self.environment.disk.clone();
        let (settings, address) = (self.settings.clone(), self.own_address.clone());
        let now_ms = self.environment.clock.wall_ms();
        let save = move || {
            Ok(consensus::save_survivor(
                &settings,
                &files,
                address.as_deref(),
                now_ms,
            ))
        };
        let files = &*self.environment.disk;
        let path = disk::run(files, save).await??;

        // The source is the replaced metadata itself, so it already has all revocations.
        let proposal = Proposal {
            candidate: Candidate::File(path.clone()),
            facts: Facts::new(Source::Survivor, HostKind::Stopped),
            read_replaced: Box::new(|| Ok(ReplacedStore::default())),
            last_index: 0,
        };
        let installed = self.run(proposal).await?;
        blocking(|| files.remove(&path)).with_context(|| format!("removing {}", path.display()))?;
        Ok(installed)
    }

    /// Installs a backup file.
    pub async fn restore_file(&self, path: PathBuf) -> Result<Installed> {
        let facts = Facts::new(Source::File, HostKind::Stopped);
        self.run(self.propose(Candidate::File(path), facts, 0))
            .await
    }

    /// Installs a restore point for the separate roles. That metadata has no data nodes, so the
    /// store takes empty ones, and then needs a [data restore](crate::command::fill()).
    pub async fn restore_point(&self, source: &dyn RestoreSource) -> Result<InstalledPoint> {
        self.ensure_may_take_point(&source.cluster_id())?;
        let loaded = source.load(self.force).await?;
        let facts = Facts {
            is_newest_point: loaded.point.is_newest,
            reuses_original_disks: false,
            ..Facts::new(Source::RestorePoint, HostKind::Stopped)
        };
        let installed = self.run(self.propose(loaded.candidate, facts, 0)).await?;
        let rows = &installed.restored.summary.rows;
        Ok(InstalledPoint {
            point: loaded.point,
            objects: rows.get(&Table::Objects).copied().unwrap_or(0),
            bytes: loaded.data_bytes,
            space: loaded.space,
            lost_objects: loaded.lost_objects,
            lost_names: loaded.lost_names,
            old_metadata_dir: installed.restored.old_files_dir,
            disabled_keys: installed.disabled_keys,
        })
    }

    async fn run(&self, proposal: Proposal) -> Result<Installed> {
        let mut job = Job::new(proposal.facts.source);
        let (_, written) = job.stage(self, proposal).await?;
        Ok(Installed {
            restored: job.commit(self).await?,
            disabled_keys: written.disabled_keys,
            removed_keys: written.removed_keys,
            nodes: written.nodes,
        })
    }

    /// Adds what the metadata in the directory knows. Damage there is ignored, because it must not
    /// prevent the restore that replaces that metadata.
    fn propose(&self, candidate: Candidate, facts: Facts, last_index: u64) -> Proposal {
        let read = |tables: &Snapshot| {
            let has_store = query::cluster(tables)?.is_some_and(|row| row.cluster_id != 0);
            let replaced = ReplacedStore {
                generation: None,
                access: Some((Access::read(tables)?, Relation::Successor)),
                moved_in: meta::moving::moved_in(tables)?,
            };
            Ok(has_store.then_some((replaced, tables.index())))
        };
        let files = &self.environment.disk;
        let replaced = blocking(|| consensus::peek_newest(&self.settings.dir, files, read));
        let (replaced, replaced_index): (ReplacedStore, u64) =
            replaced.ok().flatten().unwrap_or_default();
        Proposal {
            candidate,
            facts,
            read_replaced: Box::new(|| Ok(replaced)),
            last_index: last_index.max(replaced_index),
        }
    }

    /// Fails if a restore point may not be written into the directory. This is checked first, so
    /// that no long work is wasted.
    fn ensure_may_take_point(&self, cluster_id: &str) -> Result<(), AdminError> {
        let (files, dir) = (&*self.environment.disk, &self.settings.dir);
        let refuse = |why: &str| Err(AdminError::Conflict(format!("{} {why}", dir.display())));
        if files.exists(&dir.with_file_name("server.toml")) {
            return refuse(
                "belongs to a `kvfs server`: start that server, and run `kvfs cluster recover \
                 --from TARGET --rollback`",
            );
        }
        if files.exists(dir)
            && let Err(error) = files.lock(dir)
        {
            return refuse(&format!(
                "cannot be locked ({error}): stop its coordinator first"
            ));
        }
        let identity = consensus::Identity::read(files, dir).ok().flatten();
        if identity.is_some_and(|identity| format!("{:032x}", identity.key.cluster) != cluster_id) {
            return refuse("belongs to another store: use an empty directory and empty data nodes");
        }
        Ok(())
    }
}

#[async_trait]
impl Host for StoppedHost {
    fn destination(&self) -> Result<Destination> {
        Ok(Destination {
            environment: self.environment.clone(),
            settings: self.settings.clone(),
            own_address: self.own_address.clone(),
            may_replace_files: self.force,
            sealer: self.sealer.clone(),
            latest_generation: 0,
            progress: self.progress.clone(),
        })
    }

    /// Asks nobody, because the operator has stopped all servers.
    async fn collect_promises(&self, _servers: &[String], _generation: u64) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    async fn commit(&self, staged: StagedRestore) -> Result<RestoreReport, CommitError> {
        let installed = crate::job::install(&*self.environment.disk, staged).await;
        installed.map_err(CommitError::Uncertain)
    }
}
