//! Compares the log of the recovering server (the *survivor*) with the disks, and reads the newer
//! of the two.
//!
//! The disks have a metadata backup, and some of them, the *replica disks*, have *log replicas*
//! with the entries since that backup. After a regression, the two sides can be different
//! *histories*, each with changes that the other lacks.

use std::collections::BTreeSet;

use admin_api::recovery::RecoverySource;
use api::log_replica::LogEntryFingerprint;
use consensus::Group;
use domain::member::{Address, server_of};
use domain::registry::{self, Recognition};

use super::{DivergedHistory, MetadataSource, SurvivingCoordinator};
use crate::source::changes::{self, EntryTime};
use crate::source::log_replicas::ReplicaEntries;
use crate::source::proof::{self, PossibleLoss, RecoveredMetadata};
use crate::{Backups, CandidateTables, LoadedBackup, Result, Survey, Workspace, error_context};

/// Reads the metadata from the survivor or from the disks.
pub(super) struct SourceReader<'a> {
    pub backups: Backups<'static>,
    pub survey: &'a Survey,
    pub workspace: &'a Workspace<'a>,
}

impl SourceReader<'_> {
    /// Reads the newest metadata, apart from a history whose loss the operator has accepted.
    pub async fn newest(
        &mut self,
        survivor: Option<SurvivingCoordinator<'_>>,
    ) -> Result<MetadataSource> {
        let survey = self.survey;
        if !survey
            .servers
            .keys()
            .any(|name| survey.has_given_up_changes(name))
        {
            return self.newest_of_all_histories(survivor).await;
        }

        let is_given_up =
            |disk: &str| server_of(disk).is_some_and(|name| survey.has_given_up_changes(name));
        let disks = BTreeSet::from_iter(
            survey
                .disks
                .keys()
                .filter(|disk| is_given_up(disk))
                .cloned(),
        );
        let given_up_history = DivergedHistory {
            entry: self.backups.last_entry_on(&disks).unwrap_or(0),
            disks: Some(disks),
            is_given_up: true,
        };
        self.backups.keep_history_of(|disk| !is_given_up(disk))?;
        let mut source = match survivor.filter(|survivor| !survivor.group.must_be_replaced()) {
            // This metadata is outdated only relative to the history whose loss the operator has
            // accepted, so it can be used.
            Some(survivor) if survivor.has_regressed => self.read_survivor(survivor).await?,
            survivor => self.newest_of_all_histories(survivor).await?,
        };
        source.other_history = Some(given_up_history);
        Ok(source)
    }

    /// Reads the history that [`Self::newest`] has left out.
    pub async fn history(
        &mut self,
        history: &DivergedHistory,
        survivor: Option<SurvivingCoordinator<'_>>,
    ) -> Result<MetadataSource> {
        if let Some(disks) = &history.disks {
            self.backups.keep_history_of(|disk| disks.contains(disk))?;
            return MetadataSource::of_backup(self.load().await?);
        }
        let survivor = survivor
            .ok_or("it has stopped")
            .map_err(error_context("reading the local metadata"))?;
        let mut source = self.read_survivor(survivor).await?;
        source.other_history = None;
        Ok(source)
    }

    /// Reads the newest backup on the disks, with its log and the log replicas.
    pub async fn load(&self) -> Result<LoadedBackup> {
        self.backups.read(&self.survey.keys, self.workspace).await
    }

    async fn newest_of_all_histories(
        &mut self,
        survivor: Option<SurvivingCoordinator<'_>>,
    ) -> Result<MetadataSource> {
        let Some(survivor) = survivor else {
            let names = Vec::from_iter(self.survey.servers.keys().cloned()).join(", ");
            let action = format!("reading the disks of {names} (start all servers that are left)");
            let loaded = self.load().await.map_err(error_context(action))?;
            return self.source_of(loaded);
        };

        // The survivor's log is usually ahead of the backups on the disks. It is behind them if the
        // server was down or has regressed.
        let group = survivor.group;
        let generation = group.key().generation;
        let newest = self
            .backups
            .list()
            .next()
            .map(|backup| backup.state_after_replay().position());
        let mut disk_read_failure = None;
        if survivor.has_regressed || newest > Some((generation, group.status().applied)) {
            match self.read_disks_and_compare(survivor).await {
                Ok((source, true)) => return Ok(source),
                Ok((source, false)) => disk_read_failure = source.read_failure,
                Err(error) => disk_read_failure = Some(error.to_string()),
            }
        }

        let mut source = self.read_survivor(survivor).await?;
        let is_behind =
            survivor.has_regressed || newest > Some((generation, source.tables.index()));
        if is_behind && disk_read_failure.is_some() {
            source.read_failure = disk_read_failure;
            source.completeness = Some(Err(PossibleLoss::ReplicaGap));
        }
        Ok(source)
    }

    /// Reads the metadata on the disks. Also returns whether it is newer than the survivor's.
    async fn read_disks_and_compare(
        &mut self,
        survivor: SurvivingCoordinator<'_>,
    ) -> Result<(MetadataSource, bool)> {
        let SurvivingCoordinator {
            group,
            has_regressed,
        } = survivor;
        let generation = group.key().generation;
        let change = changes::last_accepted_change(group, has_regressed).await?;
        if let Some(EntryTime { index, .. }) = change {
            let entries = group.entries(index..=index).await?;
            self.backups.survivor_last_change = entries
                .first()
                .map(|entry| LogEntryFingerprint::of(generation, entry));
        }

        let mut loaded = self.load().await?;
        if has_regressed {
            let disks_ahead = self.disks_ahead_of(group).await?;
            if !loaded.divergence.diverged_disks.is_disjoint(&disks_ahead) {
                // The longest backup was written by the old data directory itself, and contradicts
                // the disks that are ahead. Read the history of those disks instead.
                let diverged_disks = std::mem::take(&mut loaded.divergence.diverged_disks);
                drop(loaded);
                self.backups
                    .keep_history_of(|disk| diverged_disks.contains(disk))?;
                loaded = self.load().await?;
            }
            // The survivor was set back to a snapshot. A replica disk that knows no more than the
            // survivor may have been set back with it, however briefly, so it cannot prove that
            // nothing is missing.
            let mut replicas = proof::replica_disks(&self.backups.log_replicas);
            if let Some(disk) = replicas.find(|disk| !disks_ahead.contains(*disk)) {
                loaded.completeness = loaded
                    .completeness
                    .and(Err(PossibleLoss::Regressed(Address::decode(disk))));
            }
            // Disks that are not ahead only have a copy of the survivor's history, which
            // `survivor_only_change` below accounts for. Do not report them as a separate history.
            if change.is_some() {
                loaded
                    .divergence
                    .diverged_disks
                    .retain(|disk| disks_ahead.contains(disk));
            }
        }

        // Find out whether the backup lacks the survivor's last change. A full backup contains no
        // log entries, so the entries at that index cannot always be compared. But a backup that
        // ends before that index, or was written before the change, cannot contain it.
        let survivor_only_change = change.filter(|change| {
            let is_later = (generation, change.index) > loaded.info.position()
                || change.wall_ms > loaded.info.written_ms;
            loaded.divergence.has_survivor_diverged || (has_regressed && is_later)
        });
        let (term, index) = group.end_of_log();
        let backup_end = (
            loaded.info.generation,
            loaded.candidate.term()?,
            loaded.info.index,
        );
        let mut source = self.source_of(loaded)?;
        if let Some(change) = survivor_only_change {
            source.other_history = Some(DivergedHistory {
                disks: None,
                entry: change.index,
                is_given_up: false,
            });
        }
        Ok((
            source,
            has_regressed || backup_end > (generation, term, index),
        ))
    }

    /// Copies the metadata of the recovering server, and continues it with the log replicas.
    async fn read_survivor(
        &self,
        SurvivingCoordinator {
            group,
            has_regressed,
        }: SurvivingCoordinator<'_>,
    ) -> Result<MetadataSource> {
        let keys = &self.survey.keys;
        let log_replicas = &self.backups.log_replicas;
        let generation = group.key().generation;
        let applied = (generation, group.status().applied);
        let mut divergence = self.backups.collect_fingerprints(applied, keys).await;
        divergence.compare_log(group).await;
        // An old copy of a data directory has diverged from the log replicas, so their entries must
        // not be applied to it.
        let mut replicas = if has_regressed {
            ReplicaEntries::default()
        } else {
            log_replicas.entries(applied, keys, &mut divergence)
        };

        let mut candidate =
            CandidateTables::of_survivor(group, &mut replicas, self.workspace).await?;
        let tables = candidate.tables()?;
        let read_failure = replicas.describe_unapplied(tables.index());
        let nodes = meta::query::nodes(&tables)?;
        let recovered = RecoveredMetadata {
            end: (generation, tables.index()),
            has_gap: has_regressed || read_failure.is_some(),
            nodes: &nodes,
        };
        Ok(MetadataSource {
            kind: RecoverySource::Survivor,
            completeness: Some(proof::prove(log_replicas, &recovered)),
            tables,
            written_ms: None,
            read_failure,
            other_history: self.history_on(divergence.diverged_disks),
            candidate: Some(candidate),
        })
    }

    /// Returns the disks that have seen newer metadata than this server: they have a log entry that
    /// it lacks, or a higher value of the counter that the leader keeps advancing on each disk.
    async fn disks_ahead_of(&self, group: &Group) -> Result<BTreeSet<String>> {
        let applied = (group.key().generation, group.status().applied);
        let mut divergence = self
            .backups
            .collect_fingerprints(applied, &self.survey.keys)
            .await;
        divergence.compare_log(group).await;
        divergence.mark_diverged_after(applied);

        let tables = group
            .stale_read()
            .map_err(error_context("reading the local metadata"))?;
        let mut disks_ahead = divergence.diverged_disks;
        for (id, row) in meta::query::nodes(&tables)? {
            if let Some((_, header)) = self.survey.disks.get(&row.addr)
                && let Recognition::AheadOfMetadata(_) =
                    registry::compare(header.cluster_id, id, &row, Some(header.disk_header()))
            {
                disks_ahead.insert(row.addr);
            }
        }
        Ok(disks_ahead)
    }

    fn source_of(&self, mut loaded: LoadedBackup) -> Result<MetadataSource> {
        let other_history = self.history_on(std::mem::take(&mut loaded.divergence.diverged_disks));
        Ok(MetadataSource {
            other_history,
            ..MetadataSource::of_backup(loaded)?
        })
    }

    /// Describes the history that these disks have. Returns `None` if there are no such disks.
    fn history_on(&self, disks: BTreeSet<String>) -> Option<DivergedHistory> {
        Some(DivergedHistory {
            entry: self.backups.last_entry_on(&disks)?,
            disks: Some(disks),
            is_given_up: false,
        })
    }
}
