//! The job that stages and commits a new generation. Every source runs through it, on every host.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use async_trait::async_trait;
use bootstrap::seal::Sealer;
use consensus::snapshot::Summary;
use consensus::{RestoreParams, RestoreReport, Settings, StagedRestore};
use domain::BucketName;
use meta::TablesMut;
use platform::Disk;

use crate::generation::revocations::{Access, Relation};
use crate::generation::write::{GenerationWriter, Written};
use crate::generation::{Facts, ReplacedGeneration};
use crate::phase::{Change, Phase, PhaseTracker};
use crate::source::Source;
use crate::{Candidate, Environment, Progress};

/// The machine that gets the new metadata.
#[async_trait]
pub trait Host: Sync {
    /// Says where and how the new generation is written.
    fn destination(&self) -> Result<Destination>;

    /// Makes these servers stop serving for a restore that begins `generation`. Returns those that
    /// have stopped, including the host.
    async fn collect_promises(&self, servers: &[String], generation: u64) -> Result<Vec<String>>;

    /// Replaces the current metadata with the staged one.
    async fn commit(&self, staged: StagedRestore) -> Result<RestoreReport, CommitError>;
}

/// Where and how a host writes a new generation.
pub struct Destination {
    pub environment: Environment,
    /// The settings of a coordinator in the directory that gets the tables.
    pub settings: Settings,
    /// The address at which other members reach that coordinator, if it is to have any.
    pub own_address: Option<String>,
    /// Whether that directory may already have metadata.
    pub may_replace_files: bool,
    /// Has all secrets that may have encrypted the keys of the store.
    pub sealer: Sealer,
    /// The highest generation that is known to be in use. 0 if the host knows none.
    pub latest_generation: u64,
    pub progress: Arc<dyn Progress>,
}

/// Why a commit has failed.
pub enum CommitError {
    /// The current metadata is still in place.
    Unchanged(anyhow::Error),
    /// The metadata may have been replaced, and only the next start can tell.
    Uncertain(anyhow::Error),
}

/// The inputs of a new generation.
pub struct Proposal {
    pub candidate: Candidate,
    pub facts: Facts,
    /// Is called after the rows were copied, which can take minutes. So a rollback also keeps the
    /// revocations that a serving store has made meanwhile. May block.
    pub read_replaced: Box<dyn FnOnce() -> Result<ReplacedStore> + Send>,
    /// The end of the newest log that was read for the plan, or 0.
    pub last_index: u64,
}

/// What a host knows about the metadata that it replaces.
#[derive(Default)]
pub struct ReplacedStore {
    /// See [`Facts::replaced`].
    pub generation: Option<ReplacedGeneration>,
    /// The keys and users of the metadata that is given up, if the host can read them.
    pub access: Option<(Access, Relation)>,
    /// The buckets whose source that metadata was allowed to free, each with its time of creation.
    pub moved_in: Vec<(BucketName, u64)>,
}

/// One recovery or restore, from its accepted plan to its commit.
pub struct Job {
    source: Source,
    tracker: PhaseTracker,
    /// The servers that must promise to stop.
    servers: Vec<String>,
    staged: Option<StagedRestore>,
}

impl Job {
    /// Begins a job whose plan the operator has accepted.
    pub fn new(source: Source) -> Self {
        Self {
            source,
            tracker: PhaseTracker::new(source, Phase::Planned),
            servers: Vec::new(),
            staged: None,
        }
    }

    pub fn phase(&self) -> Phase {
        self.tracker.phase()
    }

    /// Writes the new generation beside the current metadata. Returns its first log index, and what
    /// the operator must know about it.
    pub async fn stage(&mut self, host: &dyn Host, proposal: Proposal) -> Result<(u64, Written)> {
        let destination = host.destination()?;
        let latest_generation = destination.latest_generation.max(proposal.last_index >> 16);
        let record = proposal.facts.restore.as_ref();
        self.servers = record.map_or_else(Vec::new, |record| record.servers.clone());

        let disk = destination.environment.disk.clone();
        let write = move || Ok(write_tables(&destination, proposal, latest_generation));
        let (staged, written) = platform::disk::run(&*disk, write).await??;

        let report = staged.report();
        let cluster = &report.new_generation.cluster;
        self.tracker.advance(Change::Stage {
            generation: cluster.generation,
            latest_generation,
            has_hold: cluster.hold_deletes.is_some(),
        })?;
        let first_index = report.index;
        self.staged = Some(staged);
        Ok((first_index, written))
    }

    /// Replaces the current metadata. A restore first collects the promises of the other servers.
    /// After an error, [`Self::phase`] says whether the metadata may have been replaced.
    pub async fn commit(&mut self, host: &dyn Host) -> Result<RestoreReport> {
        let staged = self.staged.take().context("no metadata is staged")?;
        if self.source.is_restore() {
            let generation = staged.report().new_generation.cluster.generation;
            let stopped = host.collect_promises(&self.servers, generation).await?;
            let serving = self.servers.iter().filter(|name| !stopped.contains(name));
            let serving_servers = serving.count();
            self.tracker.advance(Change::Promise { serving_servers })?;
        }

        self.tracker.check(Change::Commit)?;
        let committed = match host.commit(staged).await {
            Ok(report) => Ok(report),
            Err(CommitError::Uncertain(error)) => Err(error),
            Err(CommitError::Unchanged(error)) => return Err(error),
        };
        self.tracker.advance(Change::Commit)?;
        committed
    }

    /// Gives the job up. This fails after its commit, when the promises must not be released.
    pub fn abandon(mut self) -> Result<()> {
        Ok(self.tracker.advance(Change::Abandon)?)
    }
}

/// Turns the directory of staged tables into one that a coordinator can open.
pub async fn install(disk: &dyn Disk, staged: StagedRestore) -> Result<RestoreReport> {
    Ok(platform::disk::run(disk, move || Ok(staged.install())).await??)
}

/// Copies the rows of the candidate into new tables, and adds the records of a new generation. It
/// cannot move the file of temporary tables instead, because that file lacks the rows in their
/// write buffer, and can have many free pages. Blocks.
fn write_tables(
    destination: &Destination,
    mut proposal: Proposal,
    latest_generation: u64,
) -> Result<(StagedRestore, Written)> {
    let Destination {
        environment,
        settings,
        progress,
        ..
    } = destination;
    let now_ms = environment.clock.wall_ms();
    let (backup_path, rows, row_count): (PathBuf, _, _) = match &mut proposal.candidate {
        Candidate::File(path) => (path.clone(), None, 0),
        Candidate::Tables { tables, written_ms } => {
            let row_count = meta::passes::row_count(&tables.tables()?)?;
            let rows = tables.backup(*written_ms)?;
            (settings.dir.clone(), Some(rows), row_count)
        }
    };
    let params = RestoreParams {
        backup_path,
        force: destination.may_replace_files,
        now_ms: start_time(now_ms, latest_generation),
        own_address: destination.own_address.clone(),
    };

    let (mut facts, read_replaced) = (proposal.facts, proposal.read_replaced);
    let mut written = Written::default();
    let mut edit_error = None;
    let edit = |summary: &Summary, tables: &mut dyn TablesMut| {
        progress.set_progress("verifying the metadata", 0, 0);
        let edited = read_replaced().and_then(|replaced| {
            facts.replaced = replaced.generation;
            let writer = GenerationWriter {
                facts: &facts,
                replaced_access: replaced.access.as_ref(),
                moved_in: &replaced.moved_in,
                sealer: &destination.sealer,
                entropy: &*environment.entropy,
                now_ms,
                progress: &**progress,
            };
            writer.write(summary, tables)
        });
        let hold;
        (hold, written) = edited.map_err(|error| {
            edit_error = Some(error);
            io::Error::other("the tables were not changed")
        })?;
        Ok(hold)
    };
    let show_rows = |done| progress.set_progress("writing the metadata", done, row_count);
    show_rows(0);
    let disk = &environment.disk;
    let staged = consensus::stage_restore(settings, disk, &params, rows, show_rows, edit);
    match edit_error {
        // Report such an error by itself, because it says nothing about the backup.
        Some(error) => Err(error),
        None => Ok((staged?, written)),
    }
}

/// Returns the time from which the number and the first log index of a new generation derive. Both
/// must be above all earlier ones even if the host's clock is behind. Otherwise the disks and the
/// other servers would take the new metadata for an old one, and refuse it.
fn start_time(now_ms: u64, latest_generation: u64) -> u64 {
    now_ms.max(consensus::restored_at_ms(latest_generation + 1))
}
