//! Holds on deletes. During a hold, no chunk is deleted from the disks.
//!
//! The cause of a hold decides what may end it. For example, a recovery ends its own hold, but
//! leaves that of a restore, whose operator may still want another restore point.
//!
//! These types are stored, so they follow the format rule: new variants are added at the end, and
//! existing ones never change.

use serde::{Deserialize, Serialize};

use crate::LogPosition;
use crate::member::{Address, DiskNames};
use crate::timestamp::rfc3339;

/// A hold on deletes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Hold {
    /// Why deletes are on hold.
    pub cause: HoldCause,
    /// When the hold began, in Unix milliseconds. `None` if an older release has not recorded that.
    pub since_ms: Option<u64>,
}

/// Why deletes are on hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum HoldCause {
    /// The metadata of a restore point was written for a stopped coordinator or server. The restore
    /// of the data ends this hold if that loses nothing.
    BackupRestore {
        /// The time of the restore point, in Unix milliseconds.
        point_ms: u64,
    },
    /// Running servers have restored the metadata from a restore point. No recovery ends this hold,
    /// so that the operator can still choose another point.
    ClusterRestore {
        /// The time of the restore point, in Unix milliseconds.
        point_ms: u64,
    },
    /// A recovery of the servers has replaced the metadata, and has not finished yet.
    ClusterRecovery,
    /// A stopped coordinator has become the only member of its group.
    SurvivorRecovery,
    /// A backup of the metadata was restored into the directory of a stopped coordinator.
    MetadataRestore {
        /// When that backup was written, in Unix milliseconds.
        backup_ms: u64,
    },
    /// The metadata has regressed and has lost changes. A server has saved these changes in a file,
    /// and their chunks must be kept.
    LostChanges,
    /// A disk was used with newer metadata than the store has. The store also accepts no changes.
    OutdatedMetadata {
        /// The address of that disk.
        #[cfg_attr(feature = "openapi", schemars(with = "String"))]
        address: Address,
        /// What on the disk is newer.
        evidence: Evidence,
    },
    /// An object refers to a chunk or stripe whose reference count is 0.
    WrongReferenceCount {
        /// The kind and the id of that chunk or stripe, as in `chunk 0a…`.
        unit: String,
    },
    /// A command has found rows of the metadata that contradict each other.
    Contradiction {
        /// The log position of that command.
        #[cfg_attr(feature = "openapi", schemars(with = "u64"))]
        at: LogPosition,
        /// A description of the rows.
        what: String,
    },
    /// Another release has stored or sent a reason that needs no treatment of its own.
    Unrecognized {
        /// The reason in the words of that release.
        text: String,
    },
}

/// The part of a disk which shows that the metadata is outdated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Evidence {
    /// The disk's regression counter has a value that this metadata has never issued.
    RegressionCounter,
    /// The disk's log replica has entries that the coordinator's log lacks.
    LogReplica,
}

impl Hold {
    /// Creates a hold that begins at `since_ms`.
    pub fn new(cause: HoldCause, since_ms: u64) -> Self {
        Self {
            cause,
            since_ms: Some(since_ms),
        }
    }

    /// Says what has happened, without advice.
    pub fn describe(&self, names: &DiskNames) -> String {
        let since = rfc3339(self.since_ms.unwrap_or_default());
        match &self.cause {
            HoldCause::BackupRestore { point_ms } | HoldCause::ClusterRestore { point_ms } => {
                format!("restored from the point of {}", rfc3339(*point_ms))
            }
            HoldCause::ClusterRecovery => format!("recovered {since}"),
            HoldCause::SurvivorRecovery => format!("recovered {since} from one coordinator"),
            HoldCause::MetadataRestore { backup_ms } => {
                format!("restored {since} from a backup of {}", rfc3339(*backup_ms))
            }
            HoldCause::LostChanges => {
                "a rollback has lost changes, whose backup needs their chunks".into()
            }
            HoldCause::OutdatedMetadata { address, evidence } => {
                let explanation = match evidence {
                    Evidence::RegressionCounter => {
                        "this coordinator was started from an old copy of its directory, or a copy \
                         of it runs elsewhere"
                    }
                    Evidence::LogReplica => "the data directory is an old copy",
                };
                let disk = names.name(address);
                format!("data node {disk} was used with newer metadata than this: {explanation}")
            }
            HoldCause::WrongReferenceCount { unit } => format!(
                "{unit} counts no references, and an object refers to it: the counts are wrong"
            ),
            HoldCause::Contradiction { at, what } => {
                format!("the metadata contradicts itself at log position {at}: {what}")
            }
            HoldCause::Unrecognized { text } => text.clone(),
        }
    }
}

impl HoldCause {
    /// Returns whether the metadata was restored from a restore point, in either way.
    pub fn is_point_restore(&self) -> bool {
        matches!(
            self,
            Self::BackupRestore { .. } | Self::ClusterRestore { .. }
        )
    }

    /// Returns whether running servers have restored the metadata from a restore point.
    pub fn is_cluster_restore(&self) -> bool {
        matches!(self, Self::ClusterRestore { .. })
    }
}
