//! Chooses the metadata with which a store continues: the newest that exist.

use std::time::Duration;

use anyhow::{Context, Result};
use api::recovery::RecoverySource;
use consensus::Snapshot;
use recovery::{Candidate, LoadedBackup, Workspace};

use super::survey::Survey;
use crate::cluster::state::State;

/// Time in which a majority must confirm a read. It includes several elections.
const READ_WITHIN: Duration = Duration::from_secs(3);

/// The chosen metadata.
pub struct Source {
    pub kind: RecoverySource,
    /// These are dropped before the candidate, whose file they read.
    pub tables: Snapshot,
    /// The time of a backup.
    pub written_ms: Option<u64>,
    /// Why later changes on the disks could not be read.
    pub dropped: Option<String>,
    candidate: Option<Candidate>,
}

/// Returns the tables of this server, if a majority confirms them and the disks know no newer ones.
pub async fn working_tables(state: &State) -> Option<Snapshot> {
    let own = state.leader.own().filter(|it| it.outdated().is_none())?;
    tokio::time::timeout(READ_WITHIN, own.group().read())
        .await
        .ok()?
        .ok()
}

impl Source {
    /// Reads the backup that ends at `entry`, or else the newest metadata.
    pub async fn choose(
        state: &State,
        survey: &Survey,
        workspace: &Workspace<'_>,
        working: Option<Snapshot>,
        entry: Option<u64>,
    ) -> Result<Self> {
        let mut backups = survey.backups().await?;
        if let Some(entry) = entry {
            backups.choose(entry)?;
            return Self::of_backup(backups.read(&survey.keys, workspace).await?);
        }
        if let Some(tables) = working {
            return Ok(Self {
                kind: RecoverySource::Restored,
                tables,
                written_ms: None,
                dropped: None,
                candidate: None,
            });
        }
        let Some(own) = state.leader.own() else {
            let loaded = backups.read(&survey.keys, workspace).await;
            let names: Vec<_> = survey.servers.keys().cloned().collect();
            let asked = || {
                format!(
                    "reading the disks of {} (start all servers that are left)",
                    names.join(", ")
                )
            };
            return Self::of_backup(loaded.with_context(asked)?);
        };

        // A survivor usually has more than the disks. It has less if it was off, or rolled back.
        let group = own.group();
        let generation = group.key().generation;
        let is_outdated = own.outdated().is_some();
        let newest = backups.list().next().map(|it| it.newest().age());
        let (term, index) = group.end_of_log();
        let mut problem = None;
        if is_outdated || newest > Some((generation, group.status().applied)) {
            match backups.read(&survey.keys, workspace).await {
                Ok(mut loaded) => {
                    let header = loaded.candidate.backup(0)?.header().clone();
                    if is_outdated
                        || (header.generation, header.term(), header.index())
                            > (generation, term, index)
                    {
                        return Self::of_backup(loaded);
                    }
                    problem = loaded.lacks_changes.then(|| loaded.skipped.join("; "));
                }
                Err(error) => problem = Some(error.to_string()),
            }
        }
        let mut candidate = Candidate::of_survivor(group, workspace).await?;
        Ok(Self {
            kind: RecoverySource::Survivor,
            tables: candidate.tables()?,
            written_ms: None,
            dropped: problem.filter(|_| is_outdated || newest > Some((generation, index))),
            candidate: Some(candidate),
        })
    }

    /// Returns the metadata to restore. `None` if the present ones stay.
    pub fn into_candidate(self) -> Option<Candidate> {
        self.candidate
    }

    fn of_backup(mut loaded: LoadedBackup) -> Result<Self> {
        Ok(Self {
            kind: RecoverySource::Backup,
            tables: loaded.candidate.tables()?,
            written_ms: Some(loaded.info.written_ms),
            dropped: loaded.lacks_changes.then(|| loaded.skipped.join("; ")),
            candidate: Some(loaded.candidate),
        })
    }
}
