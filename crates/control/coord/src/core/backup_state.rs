//! The state that the loops and requests of backups share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use admin_api::recovery::meta_admin::InventoryReport;
use api::MetaError;
use domain::ChunkId;
use domain::backup::BackupRef;
use platform::sync::Mutex;
use tokio::sync::Semaphore;

use super::restore_job::RestoreJob;

/// Maximum number of concurrent backups. A guess: one scheduled backup, and one by an operator.
pub(crate) const BACKUPS_AT_A_TIME: usize = 2;

/// Maximum size of [`OwnSegments`]. A busy store writes this many segments in about a week, and
/// their ids take about 4 MiB.
const MAX_OWN_SEGMENTS: usize = 1 << 16;

/// The state of the metadata backups, and of the check that ends a hold on deletes.
pub(crate) struct Backups {
    /// Limits the number of backups that run at the same time.
    pub backup_permits: Arc<Semaphore>,
    /// Results of the scheduled backups.
    pub scheduled_stats: Mutex<ScheduledBackupStats>,
    /// The error of the last backup to the data nodes, if it failed.
    pub full_backup_error: Mutex<Option<String>>,
    /// The error of the last backup of the log, if it failed.
    pub log_error: Mutex<Option<String>>,
    /// The ids of the backups that have lost a chunk.
    pub damaged: Mutex<BTreeSet<domain::LogPosition>>,
    /// The log index of the full backup that this leader has begun last.
    pub last_begun_index: Mutex<Option<u64>>,
    /// Held while a full backup is written.
    pub full_backup_lock: tokio::sync::Mutex<()>,
    /// Held while recent log entries are backed up to the data nodes.
    pub log_backup_lock: tokio::sync::Mutex<()>,
    /// Held while the list of backups is sent to the data nodes, so that an older list cannot
    /// overwrite a newer one.
    pub publish_lock: tokio::sync::Mutex<()>,
    pub restore_test: Mutex<RestoreTest>,
    pub restore_job: RestoreJob,
    /// The comparison of all disks with the metadata that is required before an operator can let
    /// deletes continue, for example after a restore.
    pub inventory_check: Mutex<InventoryReport>,
    pub own_segments: Mutex<OwnSegments>,
}

impl Backups {
    /// Returns the error of the last backup to the data nodes, full or not, if it failed.
    pub fn error_on_nodes(&self) -> Option<String> {
        let full = self.full_backup_error.lock().clone();
        full.or_else(|| self.log_error.lock().clone())
    }

    /// Returns whether a backup that is still in use has lost a chunk.
    pub fn is_damaged(&self, tables: &dyn meta::Tables) -> Result<bool, MetaError> {
        let damaged = self.damaged.lock().clone();
        Ok(!damaged.is_empty()
            && meta::backups::bodies(tables)?
                .iter()
                .any(|body| damaged.contains(body)))
    }
}

impl Default for Backups {
    fn default() -> Self {
        Self {
            backup_permits: Arc::new(Semaphore::new(BACKUPS_AT_A_TIME)),
            scheduled_stats: Default::default(),
            full_backup_error: Default::default(),
            log_error: Default::default(),
            damaged: Default::default(),
            last_begun_index: Default::default(),
            full_backup_lock: Default::default(),
            log_backup_lock: Default::default(),
            publish_lock: Default::default(),
            restore_test: Default::default(),
            restore_job: Default::default(),
            inventory_check: Default::default(),
            own_segments: Default::default(),
        }
    }
}

/// The chunks of metadata backups that this coordinator has sent to the nodes while deletes were on
/// hold.
///
/// Such a chunk has no record while it is being written, and never gets one if its backup fails.
/// Any other file without a record may belong to an object that is newer than the restored
/// metadata, and is therefore a reason to keep the hold. These chunks are not.
#[derive(Debug, Default)]
pub(crate) struct OwnSegments(BTreeSet<ChunkId>);

impl OwnSegments {
    /// Adds a chunk, unless the set is full. A chunk that is left out can only prolong the hold.
    pub fn insert(&mut self, id: ChunkId) {
        if self.0.len() < MAX_OWN_SEGMENTS {
            self.0.insert(id);
        }
    }

    pub fn contains(&self, id: &ChunkId) -> bool {
        self.0.contains(id)
    }
}

/// Results of the scheduled backups.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScheduledBackupStats {
    pub last_run_ms: Option<u64>,
    /// Wall clock time of the last successful backup, in milliseconds.
    pub last_good_ms: Option<u64>,
    pub last_bytes: Option<u64>,
    pub last_error: Option<String>,
    pub total: u64,
    pub errors: u64,
}

/// Results of this leader's restore tests, which restore the backup into temporary tables to prove
/// that it works.
#[derive(Clone, Debug, Default)]
pub(crate) struct RestoreTest {
    /// Monotonic time of the last successful test, or the time at which this leader learned of an
    /// earlier leader's test.
    pub passed_at: Option<Duration>,
    /// If an earlier leader ran the last successful test, how old that test already was at
    /// `passed_at`.
    pub inherited_age: Duration,
    /// Why the last test has failed.
    pub problem: Option<String>,
    /// Full backups before this log index must be replaced, because a restore test has failed.
    pub first_trusted_index: u64,
    /// Backups with changes that a restore has left out.
    pub backups_with_omitted_changes: Vec<BackupRef>,
}
