//! The records about backups at other sites. `meta::offsite` explains them.
//!
//! A separate backup process pulls the data into a *backup target*. Each *backup run* adds a
//! *restore point*. While it runs, its *pin* keeps garbage (unreferenced chunks) from being
//! deleted.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::feed::sites::RollbackChoice;
use crate::record::UnitRow;

/// The state of all backups at other sites, and of a restore from such a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsiteRow {
    /// The backups, by name.
    #[serde(rename = "sites")]
    pub backups: BTreeMap<String, BackupRegistration>,
    /// Whether the metadata was restored, and the data restore has not copied the chunks back yet.
    #[serde(rename = "needs_fill")]
    pub needs_data_restore: bool,
    /// Whether notifications and lifecycle rules are paused until the operator resumes them.
    pub is_paused: bool,
}

/// One backup. Its times are those of the leader, in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRegistration {
    /// SHA-256 of the token with which the backup process authenticates, in hex.
    pub token_hash: String,
    /// The id of the backup's encryption key, as it appears in its key file.
    pub key_id: String,
    /// When it was added.
    pub added_ms: u64,
    /// Whether a backup run has ever begun. If so, the backup target must have data, and an empty
    /// one is probably the wrong directory or disk.
    #[serde(rename = "has_target")]
    pub has_begun_a_run: bool,
    /// The backup run in progress.
    pub pin: Option<Pin>,
    /// The last backup run that has completed its restore point.
    #[serde(rename = "complete")]
    pub last_complete_run: Option<Pin>,
    /// The last report of the backup process.
    pub report: Report,
}

/// A running backup. It keeps the chunks that become garbage after its start from being deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    /// The random id of the run.
    #[serde(rename = "round")]
    pub backup_run: u64,
    /// The log index at which the run began.
    pub index: u64,
    /// The wall clock when the run began.
    pub begun_ms: u64,
    /// The cluster's monotonic time when the run began.
    pub begun_ticks: u64,
    /// The cluster's monotonic time when the run last reported progress.
    pub renewed_ticks: u64,
    /// Whether garbage from after `index` was reclaimed despite the pin.
    pub is_broken: bool,
}

/// The state of a backup target, as the backup process reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The time of the last check that has passed.
    pub checked_ms: Option<u64>,
    /// Why the last backup run or check has failed.
    pub problem: Option<String>,
    /// Whether the backup process keeps running between backup runs.
    pub is_continuous: bool,
}

/// What the store remembers about the target of one backup. With this record, `kvfs backup run`
/// notices a target that was exchanged, or that has lost its newest restore points.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetRecord {
    /// The random id of the target.
    pub id: u64,
    /// The number of its newest restore point.
    pub last_point: u64,
    /// The time between two backup runs, if the owner has declared it.
    pub interval_seconds: Option<u64>,
}

/// A change of the [`OffsiteRow`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OffsiteChange {
    /// Adds a backup.
    Add {
        /// SHA-256 of the token with which the backup process authenticates, in hex.
        token_hash: String,
        /// The id of the backup's encryption key.
        key_id: String,
    },
    /// Removes the backup, with its pin.
    Remove,
    /// Begins the backup run with this id, and replaces any run in progress.
    Begin(u64),
    /// Records that the backup run with this id has made progress.
    Renew(u64),
    /// Ends a backup run.
    End {
        /// The id of the run.
        #[serde(rename = "round")]
        backup_run: u64,
        /// Whether the run has written a complete restore point.
        is_complete: bool,
    },
    /// Stores a report.
    Report(Report),
    /// Records that the chunks have been copied back after a restore.
    #[serde(rename = "Filled")]
    DataRestored,
    /// Resumes the rules that a restore has paused. If the restore was a rollback to an older
    /// restore point, the store then takes the later changes from the sites that it replicates
    /// with.
    Resume,
    /// Stores the record of the target, which has a row of its own.
    RecordTarget(TargetRecord),
    /// Like `Resume`, with the operator's choice after a rollback.
    #[serde(rename = "Choose")]
    ResumeWithChoice(RollbackChoice),
}

impl Pin {
    /// Returns whether the pin protects a chunk or stripe: it is still referenced, or has lost its
    /// last reference after the run began.
    pub fn covers(&self, row: &UnitRow) -> bool {
        row.zero_at.is_none_or(|since| since.index() >= self.index)
    }
}
