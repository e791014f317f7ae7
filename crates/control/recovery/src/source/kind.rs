//! The four sources of new metadata.

use admin_api::recovery::RecoverySource;
use serde::Serialize;

/// Where the metadata of a new generation comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    /// The backup of the metadata that the store keeps on its data disks. The file in which a
    /// server has saved its changes after a regression counts as such a backup.
    Disks,
    /// The log of a member of the Raft group that has lost its majority.
    Survivor,
    /// A backup at another site, which has both the metadata and the data.
    RestorePoint,
    /// A backup file, which has only the metadata.
    File,
}

impl Source {
    /// Returns whether this source is a backup from outside of the store, so that using it gives up
    /// all later changes on purpose. The other sources belong to recoveries.
    pub fn is_restore(self) -> bool {
        matches!(self, Self::RestorePoint | Self::File)
    }

    pub(crate) fn of_restore(is_file: bool) -> Self {
        if is_file {
            Self::File
        } else {
            Self::RestorePoint
        }
    }

    /// Returns the source of a recovery's plan, or `None` if the current metadata stays.
    pub(crate) fn of_recovery(source: RecoverySource) -> Option<Self> {
        match source {
            RecoverySource::Backup => Some(Self::Disks),
            RecoverySource::Survivor => Some(Self::Survivor),
            RecoverySource::None | RecoverySource::AlreadyRestored => None,
        }
    }
}
