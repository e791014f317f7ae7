//! Chooses the metadata with which a store continues: the newest that exists.

use std::time::Duration;

use api::recovery::RecoverySource;
use api::tail::{MarkerId, OWN_MARKER};
use api::workers::blocking;
use consensus::{Group, Snapshot};
use membership::names;

use crate::survey::Survey;
use crate::{Candidate, LoadedBackup, Result, Workspace, about};

/// Time in which a majority must confirm a read. It includes several elections.
const READ_WITHIN: Duration = Duration::from_secs(3);

/// The coordinator of the recovering server, if that still has its metadata.
#[derive(Clone, Copy)]
pub struct Survivor<'a> {
    /// Its Raft group.
    pub group: &'a Group,
    /// Whether the disks have seen newer metadata.
    pub is_outdated: bool,
}

impl Survivor<'_> {
    /// Returns its tables, if a majority confirms them and the disks know no newer ones.
    pub async fn working_tables(self) -> Option<Snapshot> {
        if self.is_outdated {
            return None;
        }
        tokio::time::timeout(READ_WITHIN, self.group.read())
            .await
            .ok()?
            .ok()
    }
}

/// The chosen metadata.
pub struct Source {
    /// Where it comes from.
    pub kind: RecoverySource,
    /// These are dropped before the candidate, whose file they read.
    pub tables: Snapshot,
    /// The time of a backup.
    pub written_ms: Option<u64>,
    /// Why later changes on the disks could not be read.
    pub dropped: Option<String>,
    /// The marker which proves that no acknowledged change is missing, or those that may be.
    /// `None` if the current metadata stays.
    pub proof: Option<Result<MarkerId, String>>,
    candidate: Option<Candidate>,
}

impl Source {
    /// Reads the backup that ends at `entry`, or else the newest metadata.
    pub async fn choose(
        survivor: Option<Survivor<'_>>,
        survey: &Survey,
        workspace: &Workspace<'_>,
        working: Option<Snapshot>,
        entry: Option<u64>,
    ) -> Result<Self> {
        let mut source = Self::read(survivor, survey, workspace, working, entry).await?;
        if let Some(Ok(_)) = source.proof
            && let Some(changes) = source.unrecorded_changes(survivor, survey)?
        {
            source.proof = Some(Err(changes));
        }
        Ok(source)
    }

    /// Describes the changes of which no marker on these disks could tell.
    fn unrecorded_changes(
        &self,
        survivor: Option<Survivor<'_>>,
        survey: &Survey,
    ) -> Result<Option<String>> {
        if let Some(Survivor { group, is_outdated }) = survivor
            && is_outdated
            && !blocking(|| group.disk().exists(&group.dir().join(OWN_MARKER)))
        {
            return Ok(Some(
                "the changes that the outdated data directory has accepted".into(),
            ));
        }
        let nodes = meta::query::nodes(&self.tables)?;
        let used = nodes.iter().filter(|(_, row)| row.incarnation.is_some());
        let mut servers = used.filter_map(|(_, row)| names::server(&row.addr));
        let has_disk = |name| {
            survey
                .disks
                .keys()
                .any(|disk| names::server(disk) == Some(name))
        };
        Ok(servers.find(|name| !has_disk(*name)).map(|name| {
            format!("only changes that {name} accepted while the disks that are left were down")
        }))
    }

    async fn read(
        survivor: Option<Survivor<'_>>,
        survey: &Survey,
        workspace: &Workspace<'_>,
        working: Option<Snapshot>,
        entry: Option<u64>,
    ) -> Result<Self> {
        let mut backups = survey.backups().await?;
        if let Some(entry) = entry {
            backups.choose(entry)?;
            let mut loaded = backups.read(&survey.keys, workspace).await?;
            loaded.proof = Err(format!("all changes after entry {entry}"));
            return Self::of_backup(loaded);
        }
        if let Some(tables) = working {
            return Ok(Self {
                kind: RecoverySource::Restored,
                tables,
                written_ms: None,
                dropped: None,
                proof: None,
                candidate: None,
            });
        }
        let Some(Survivor { group, is_outdated }) = survivor else {
            let loaded = backups.read(&survey.keys, workspace).await;
            let names: Vec<_> = survey.servers.keys().cloned().collect();
            let asked = format!(
                "reading the disks of {} (start all servers that are left)",
                names.join(", ")
            );
            return Self::of_backup(loaded.map_err(about(asked))?);
        };

        // A survivor usually has more than the disks. It has less if it was off, or rolled back.
        let generation = group.key().generation;
        let newest = backups.list().next().map(|backup| backup.newest().age());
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
        let mut tail = backups
            .tails
            .entries((generation, group.status().applied), &survey.keys);
        // An old copy of a data directory has gone its own way, which no tail continues.
        if is_outdated {
            tail = Default::default();
        }
        let mut candidate = Candidate::of_survivor(group, &mut tail, workspace).await?;
        let tables = candidate.tables()?;
        let reached = (generation, tables.index());
        let dropped = problem.filter(|_| is_outdated || newest > Some(reached));
        let dropped = dropped.or(tail.left_after(tables.index()));
        Ok(Self {
            kind: RecoverySource::Survivor,
            proof: Some(backups.tails.prove(reached, dropped.is_some())),
            tables,
            written_ms: None,
            dropped,
            candidate: Some(candidate),
        })
    }

    /// Returns the metadata to restore. `None` if the current metadata stays.
    pub fn into_candidate(self) -> Option<Candidate> {
        self.candidate
    }

    fn of_backup(mut loaded: LoadedBackup) -> Result<Self> {
        Ok(Self {
            kind: RecoverySource::Backup,
            tables: loaded.candidate.tables()?,
            written_ms: Some(loaded.info.written_ms),
            dropped: loaded.lacks_changes.then(|| loaded.skipped.join("; ")),
            proof: Some(loaded.proof),
            candidate: Some(loaded.candidate),
        })
    }
}
