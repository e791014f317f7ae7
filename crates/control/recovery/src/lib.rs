//! Gets the metadata back from the disks of the data nodes.
//!
//! [`Backups`] finds the backups there, and reads one into temporary [`CandidateTables`].
//! `kvfs cluster recover`, `kvfs meta restore`, `kvfs fsck` and the leader's daily restore test all
//! use this code, so a restore test that passes shows that a restore would work. [`losses`]
//! compares a candidate with the disks before anything is changed.
//!
//! A recovery of servers takes a [`Survey`] of what is left, chooses a [`MetadataSource`], and
//! makes a [`plan`].

mod backups;
mod candidate;
pub mod changes;
mod divergence;
pub mod histories;
mod locator;
mod log_replicas;
pub mod losses;
pub mod lost_keys;
pub mod plan;
mod proof;
mod restore_client;
pub mod restore_record;
mod resume;
pub mod revocations;
pub mod settled_changes;
mod source;
mod survey;

pub use backups::{Archive, BackupSource, Backups, LoadedBackup, describe_backup};
pub use candidate::{CandidateTables, Progress, Workspace};
pub use proof::PossibleLoss;
pub use restore_client::RestoreClient;
pub use resume::resume;
pub use source::{DivergedHistory, MetadataSource, SurvivingCoordinator, WantedMetadata};
pub use survey::Survey;

/// Why the metadata cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The operator must name other nodes, or give a secret.
    #[error(transparent)]
    Request(#[from] admin_api::AdminError),
    /// A backup lacks one of its chunks, or cannot be decrypted.
    #[error("{0}")]
    Unreadable(String),
    /// A backup is damaged, or the temporary tables cannot be written.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// A row is damaged.
    #[error(transparent)]
    Tables(#[from] meta::StorageError),
}

type Result<T, E = RecoveryError> = std::result::Result<T, E>;

/// Returns a function that puts `what` in front of an error.
fn error_context<E: std::fmt::Display>(
    what: impl std::fmt::Display,
) -> impl FnOnce(E) -> RecoveryError {
    move |error| RecoveryError::Unreadable(format!("{what}: {error}"))
}
