//! Makes the plan of a recovery on a running server, and stages its generation.
//!
//! The server queries all disks ([`Survey`]), reads the newest metadata ([`MetadataSource`]), and
//! finds what this metadata lacks.

use std::path::{Path, PathBuf};

use admin_api::recovery::{RecoveryOptions, RecoveryPlan, RecoverySource};
use anyhow::{Context, Result};
use consensus::Snapshot;
use domain::backup::Succession;
use platform::workers::blocking;
use tokio::time::Instant;

use crate::generation::revocations::{Access, Relation, Revocations};
use crate::generation::{Facts, HostKind, ReplacedGeneration, settled_changes};
use crate::job::{Job, Proposal, ReplacedStore};
use crate::plan::histories::{self, Histories, HistoryChoice};
use crate::plan::recovery::{self as rules, Planner, UnusedMetadata};
use crate::running::host::RunningHost;
use crate::running::jobs::AllowedPlan;
use crate::server::{Server, confirmed_tables};
use crate::source::choice::{MetadataSource, WantedMetadata};
use crate::source::{Source, changes};
use crate::{Candidate, Plan, Survey, Workspace};

/// Maximum time that a change takes to reach the metadata backup. A recovery accepts the loss of
/// changes that were made up to this long after the newest metadata that it finds.
const MAX_BACKUP_LAG_MS: u64 = 30_000;

/// Returns the plan, and the staged job if the plan replaces the metadata and may be applied.
pub async fn make(
    mut host: RunningHost,
    options: &RecoveryOptions,
) -> Result<(Plan, Option<AllowedPlan>)> {
    let server = host.server.clone();
    let confirmed = confirmed_tables(&*server).await;
    if let Some(tables) = &confirmed
        && !is_needed(&*server, tables, options)?
    {
        return Ok((Plan::Recovery(Box::default()), None));
    }

    let survey = server.survey(&*host.steps).await;
    let (newest, unused) = host.read_sources(&survey, confirmed, options.entry).await?;
    let choice = host
        .choose_history(&survey, newest, unused, options)
        .await?;
    let replaced = host.describe_replaced(&choice).await?;
    let last_index = newest_of(&choice).tables.index();
    let given_up = given_up(&choice)?;

    let planner = host.planner(&choice.source).await?;
    let source = choice.source;
    let mut plan = rules::make(&planner, &survey, &source, choice.unused, options).await?;
    plan.saved_changes_server = choice.saved_by;
    plan.blockers.extend(choice.blockers);
    if let Some((access, relation)) = &given_up.access {
        let sealer = &server.setup().sealer;
        plan.disabled_keys =
            Revocations::find(&source.tables, access, *relation, sealer)?.disabled_keys;
    }
    let unchanged = |plan: RecoveryPlan| Ok((Plan::Recovery(Box::new(plan)), None));
    if options.dry_run || !(options.force || plan.blockers.is_empty()) {
        return unchanged(plan);
    }

    host.proof = source.completeness.clone().and_then(Result::ok);
    let (Some(kind), Some(tables)) = (Source::of_recovery(plan.source), source.into_candidate())
    else {
        // The metadata stays in place, so no new generation records this choice.
        server.give_up_saved_changes(&choice.settled).await?;
        return unchanged(plan);
    };
    let replaced = ReplacedStore {
        generation: Some(replaced),
        ..given_up
    };
    let proposal = Proposal {
        candidate: Candidate::Tables {
            tables,
            written_ms: server.setup().environment.clock.wall_ms(),
        },
        facts: Facts::new(kind, HostKind::Running),
        read_replaced: Box::new(|| Ok(replaced)),
        last_index,
    };
    let mut job = Job::new(kind);
    (plan.first_index, _) = job.stage(&host, proposal).await?;
    let allowed = AllowedPlan {
        job,
        host,
        unstaged: None,
        unforced_file: None,
        planned_at: Instant::now(),
    };
    Ok((Plan::Recovery(Box::new(plan)), Some(allowed)))
}

/// Returns whether a store whose `tables` work still needs a recovery.
pub fn is_needed(
    server: &dyn Server,
    tables: &Snapshot,
    options: &RecoveryOptions,
) -> Result<bool> {
    if options.entry.is_some()
        || rules::has_releasable_hold(tables)?
        || rules::is_recovery_hold(tables)?
        || rules::has_unfinished_file_restore(tables)?
    {
        return Ok(true);
    }

    // Lost changes put deletes on hold, unless the hold of a restore is already in place.
    if !rules::has_restore_hold(tables)? {
        return Ok(false);
    }
    for report in server.peers().reports.into_values() {
        if histories::has_unreadable_file(&report) {
            return Ok(true);
        }
        for end in report.saved_changes {
            if !settled_changes::contains(tables, end)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns the newest metadata that was read, even if the operator prefers an older backup.
fn newest_of(choice: &HistoryChoice) -> &MetadataSource {
    match &choice.unused {
        Some(UnusedMetadata::Newer(newer)) => newer,
        _ => &choice.source,
    }
}

/// Returns what must outlast the metadata that the recovery gives up, apart from its generation.
fn given_up(choice: &HistoryChoice) -> Result<ReplacedStore> {
    // Metadata that stays in place is not rewritten.
    let is_rewritten = choice.source.kind != RecoverySource::AlreadyRestored;
    let (unused, relation) = match choice.unused.as_ref().filter(|_| is_rewritten) {
        None => return Ok(ReplacedStore::default()),
        Some(UnusedMetadata::Newer(newer)) => (newer, Relation::Successor),
        Some(UnusedMetadata::OtherHistory(other)) => (other, Relation::Diverged),
        Some(UnusedMetadata::RejectedHistory(other)) => (&other.source, Relation::Diverged),
    };
    Ok(ReplacedStore {
        generation: None,
        access: Some((Access::read(&unused.tables)?, relation)),
        moved_in: meta::moving::moved_in(&unused.tables)?,
    })
}

impl RunningHost {
    /// Reads the metadata to continue with, and any other metadata whose loss the plan must show.
    async fn read_sources(
        &self,
        survey: &Survey,
        confirmed_snapshot: Option<Snapshot>,
        entry: Option<u64>,
    ) -> Result<(MetadataSource, Option<UnusedMetadata>)> {
        // With `--entry`, the chosen backup and the newest one are open at the same time, so they
        // share the memory.
        let candidate_count = if entry.is_some() { 2 } else { 1 };
        let buffer_bytes = self.buffer_bytes(confirmed_snapshot.is_some())? / candidate_count;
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
        let saved_changes_dir = self.create_folder("saved")?;
        let survivor_dir = self.create_folder("own")?;
        let buffer_bytes = Workspace::DEFAULT_BUFFER_BYTES;
        let histories = Histories {
            survivor: self.server.survivor(),
            survey,
            server: &*self.server,
            saved_changes_workspace: self.workspace(&saved_changes_dir, buffer_bytes),
            survivor_workspace: self.workspace(&survivor_dir, buffer_bytes),
        };
        Ok(Box::pin(histories.choose(newest, unused, options)).await?)
    }

    /// Reads the wanted metadata into a directory of its own.
    async fn read(
        &self,
        survey: &Survey,
        wanted: WantedMetadata,
        buffer_bytes: usize,
    ) -> Result<MetadataSource> {
        let dir = self.create_folder(match wanted {
            WantedMetadata::Current(_) | WantedMetadata::Newest => "newest",
            WantedMetadata::Entry(_) | WantedMetadata::History(_) => "chosen",
        })?;
        let workspace = self.workspace(&dir, buffer_bytes);
        let reading = MetadataSource::choose(self.server.survivor(), survey, &workspace, wanted);
        Ok(Box::pin(reading).await?)
    }

    /// Describes the generation of the newest metadata.
    async fn describe_replaced(&self, choice: &HistoryChoice) -> Result<ReplacedGeneration> {
        let newest = newest_of(choice);
        let end_ms = match (newest.written_ms, self.server.group()) {
            (None, Some(group)) => changes::last_entry(&group)
                .await?
                .map(|entry| entry.wall_ms),
            (written_ms, _) => written_ms,
        };
        let now_ms = self.server.setup().environment.clock.wall_ms();
        let generation = meta::query::cluster(&newest.tables)?.map_or(0, |row| row.generation);

        let settled = Vec::from_iter(choice.settled.iter().map(|file| file.end));
        let ends = settled.iter().filter(|end| end.generation == generation);
        let mut discarded_ends = Vec::from_iter(ends.map(|end| end.index));
        discarded_ends.extend(
            choice
                .source
                .other_history
                .as_ref()
                .map(|other| other.entry),
        );
        if let Some(UnusedMetadata::OtherHistory(other)) = &choice.unused {
            discarded_ends.push(other.tables.index());
        }
        Ok(ReplacedGeneration {
            generation,
            succession: Succession {
                cutoff_ms: (end_ms.unwrap_or(0) + MAX_BACKUP_LAG_MS).min(now_ms),
                disks: self.server.peers().lineage.disks,
            },
            discarded_history_end: discarded_ends.into_iter().max(),
            settled,
        })
    }

    async fn planner(&self, source: &MetadataSource) -> Result<Planner<'_>> {
        let (server, setup) = (&*self.server, self.server.setup());
        Ok(Planner {
            undecryptable_kms_keys: server.undecryptable_kms_keys(&source.tables).await?,
            name: &setup.name,
            progress: &*self.steps,
            group: server.group(),
            survivor: server.survivor(),
            sealer: setup.sealer.clone(),
            write_quorum: setup.write_quorum,
            settings: server.coordinator_settings()?,
        })
    }

    /// Returns the size of the write buffer for replaying the log. Half of `KVFS_MEMORY` is meant
    /// for requests, and a server that serves no clients can use that half for the buffer. It
    /// equals twice the size of the table cache.
    fn buffer_bytes(&self, is_serving: bool) -> Result<usize> {
        if is_serving {
            return Ok(Workspace::DEFAULT_BUFFER_BYTES);
        }
        let cache = self.server.coordinator_settings()?.group.table_cache_bytes;
        // Cap the result, because the cache size can also be set directly, to most of the machine's
        // memory.
        let limit = self.server.setup().memory_bytes.unwrap_or(u64::MAX) / 4;
        Ok((cache as u64).saturating_mul(2).min(limit) as usize)
    }

    fn workspace<'a>(&'a self, dir: &'a Path, buffer_bytes: usize) -> Workspace<'a> {
        Workspace {
            disk: self.server.setup().environment.disk.clone(),
            dir,
            progress: &*self.steps,
            buffer_bytes,
        }
    }

    /// Creates a directory for one set of temporary tables.
    fn create_folder(&self, name: &str) -> Result<PathBuf> {
        let dir = self.scratch.join(name);
        let disk = &self.server.setup().environment.disk;
        blocking(|| disk.create_dir_all(&dir))
            .with_context(|| format!("making {}", dir.display()))?;
        Ok(dir)
    }
}
