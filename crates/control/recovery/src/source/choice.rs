//! Chooses the metadata with which a store continues.
//!
//! That is usually the newest metadata that exists. But a regression can split the log into two
//! histories, of which neither contains the other (see [`super::divergence`]). The source then
//! names the other [`DivergedHistory`], so that the operator can choose (ADR 180).

mod newest;

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::recovery::RecoverySource;
use api::log_replica::{CURRENT_REPLICA_SET_FILE, ReplicaSetId};
use consensus::{Group, Snapshot};
use domain::member::server_of;
use platform::workers::blocking;

use self::newest::SourceReader;
use crate::source::survey::Survey;
use crate::{CandidateTables, LoadedBackup, PossibleLoss, Result, Workspace};

/// Time in which a majority must confirm a read. It includes several elections.
const QUORUM_READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The coordinator of the recovering server, if that server still has its metadata.
#[derive(Clone, Copy)]
pub struct SurvivingCoordinator<'a> {
    /// Its Raft group.
    pub group: &'a Group,
    /// Whether the disks have seen newer metadata than this coordinator has.
    pub has_regressed: bool,
}

impl SurvivingCoordinator<'_> {
    /// Returns its tables, if a majority confirms them and the disks know no newer ones.
    pub async fn confirmed_tables(self) -> Option<Snapshot> {
        if self.has_regressed {
            return None;
        }
        tokio::time::timeout(QUORUM_READ_TIMEOUT, self.group.read())
            .await
            .ok()?
            .ok()
    }
}

/// The chosen metadata.
pub struct MetadataSource {
    /// Where it comes from.
    pub kind: RecoverySource,
    /// The tables. This field is declared first, so that it is dropped before the temporary file
    /// that it reads.
    pub tables: Snapshot,
    /// The time at which the metadata was written, if it comes from a backup.
    pub written_ms: Option<u64>,
    /// Why later changes on the disks could not be read.
    pub read_failure: Option<String>,
    /// The id of the record on the disks which proves that no acknowledged change is missing, or
    /// else the changes that may be missing. `None` if the current metadata stays.
    pub completeness: Option<Result<ReplicaSetId, PossibleLoss>>,
    /// A history with changes that this metadata lacks.
    pub other_history: Option<DivergedHistory>,
    candidate: Option<CandidateTables>,
}

/// One of two logs that have diverged after a regression.
#[derive(Clone, Debug)]
pub struct DivergedHistory {
    /// The disks that have it. `None` if it is in the log of the recovering server.
    pub disks: Option<BTreeSet<String>>,
    /// The log index by which `--entry` chooses it.
    pub entry: u64,
    /// Whether the operator has already accepted its loss.
    pub is_given_up: bool,
}

/// The metadata to read.
pub enum WantedMetadata {
    /// The current tables, if the store already works and only has to finish an interrupted
    /// recovery.
    Current(Snapshot),
    /// The newest metadata that the server or the disks have.
    Newest,
    /// The backup that ends at this log entry.
    Entry(u64),
    /// The history that the newest metadata has left out.
    History(DivergedHistory),
}

impl MetadataSource {
    /// Reads the wanted metadata, and decides whether it has every acknowledged change.
    pub async fn choose(
        survivor: Option<SurvivingCoordinator<'_>>,
        survey: &Survey,
        workspace: &Workspace<'_>,
        wanted: WantedMetadata,
    ) -> Result<Self> {
        let mut reader = SourceReader {
            backups: survey.backups().await?,
            survey,
            workspace,
        };
        let (mut source, possible_loss) = match wanted {
            WantedMetadata::Current(tables) => return Ok(Self::of_current(tables)),
            WantedMetadata::Newest => (reader.newest(survivor).await?, None),
            WantedMetadata::Entry(entry) => {
                reader.backups.select_entry(entry)?;
                (
                    Self::of_backup(reader.load().await?)?,
                    Some(PossibleLoss::ChosenEntry(entry)),
                )
            }
            WantedMetadata::History(history) => (
                reader.history(&history, survivor).await?,
                Some(PossibleLoss::OtherHistory),
            ),
        };

        let possible_loss = match &source.other_history {
            Some(other) if other.is_given_up => Some(PossibleLoss::LossAccepted),
            Some(_) => Some(PossibleLoss::OtherHistory),
            None if possible_loss.is_none() && matches!(source.completeness, Some(Ok(_))) => {
                source.undetectable_loss(survivor, survey)?
            }
            None => possible_loss,
        };
        if let Some(possible_loss) = possible_loss {
            source.completeness = Some(Err(possible_loss));
        }
        Ok(source)
    }

    /// Checks two causes of lost changes that leave no trace on the responding disks: the data
    /// directory is outdated, or a server is absent with all its disks.
    fn undetectable_loss(
        &self,
        survivor: Option<SurvivingCoordinator<'_>>,
        survey: &Survey,
    ) -> Result<Option<PossibleLoss>> {
        if let Some(SurvivingCoordinator {
            group,
            has_regressed,
        }) = survivor
            && has_regressed
            && !blocking(|| {
                group
                    .disk()
                    .exists(&group.dir().join(CURRENT_REPLICA_SET_FILE))
            })
        {
            return Ok(Some(PossibleLoss::OutdatedDataDir));
        }
        let nodes = meta::query::nodes(&self.tables)?;
        let formatted_nodes = nodes.iter().filter(|(_, row)| row.incarnation.is_some());
        let mut servers = formatted_nodes.filter_map(|(_, row)| row.server());
        let has_disk = |name| {
            survey
                .disks
                .keys()
                .any(|disk| server_of(disk) == Some(name))
        };
        Ok(servers
            .find(|name| !has_disk(*name))
            .map(|name| PossibleLoss::AbsentServer(name.into())))
    }

    /// Returns the metadata to restore. `None` if the current metadata stays.
    pub fn into_candidate(self) -> Option<CandidateTables> {
        self.candidate
    }

    /// Returns the term of its last log entry. `None` if the current metadata stays.
    pub(crate) fn term(&mut self) -> Result<Option<u64>> {
        Ok(self
            .candidate
            .as_mut()
            .map(CandidateTables::term)
            .transpose()?)
    }

    /// Returns the metadata that `server` has saved after a regression.
    pub(crate) fn of_saved_changes(mut candidate: CandidateTables, server: &str) -> Result<Self> {
        Ok(Self {
            kind: RecoverySource::Backup,
            tables: candidate.tables()?,
            written_ms: None,
            read_failure: None,
            completeness: Some(Err(PossibleLoss::NotInSavedChanges(server.into()))),
            other_history: None,
            candidate: Some(candidate),
        })
    }

    fn of_current(tables: Snapshot) -> Self {
        Self {
            kind: RecoverySource::AlreadyRestored,
            tables,
            written_ms: None,
            read_failure: None,
            completeness: None,
            other_history: None,
            candidate: None,
        }
    }

    fn of_backup(mut loaded: LoadedBackup) -> Result<Self> {
        Ok(Self {
            kind: RecoverySource::Backup,
            tables: loaded.candidate.tables()?,
            written_ms: Some(loaded.info.written_ms),
            read_failure: loaded
                .has_unreadable_changes
                .then(|| loaded.skip_reasons.join("; ")),
            completeness: Some(loaded.completeness),
            other_history: None,
            candidate: Some(loaded.candidate),
        })
    }
}
