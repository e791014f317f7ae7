//! Appends the log of a sole voter to its *log replica* on one data disk. Responses to clients wait
//! until a replica has synced their entry. Entries that arrive during a sync share the next sync.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use api::MetaError;
use api::log_replica::{LogEntryFingerprint, LogReplicaRecord, LogReplicaRequest};
use bootstrap::BackupKey;
use bootstrap::backup_key::BackupSegmentId;
use domain::backup::LogContent;
use domain::codec;
use platform::sync::Mutex;
use tokio::task::AbortHandle;

use super::disks::{CandidateDisk, DiskFailure};
use crate::backups::backup_body::to_meta_failure;
use crate::backups::dependencies::RestoreSecrets;
use crate::backups::log_backups;
use crate::core::Core;
use crate::core::log_replica_gate::{GateState, raise_to};

/// A task that writes until this is dropped, or until its first error.
pub(super) struct Writer {
    shared: Arc<WriterState>,
    task: AbortHandle,
}

#[derive(Default)]
struct WriterState {
    /// The last entry in the log replica. 0 until the writer has caught up.
    synced: AtomicU64,
    releases_responses: AtomicBool,
    failure: Mutex<Option<DiskFailure>>,
}

impl Writer {
    /// Starts to copy the log to `target`. The copy begins after entry `backed_up_index`, the last
    /// entry in the metadata backup on the disks.
    pub fn start(core: Arc<Core>, target: CandidateDisk, backed_up_index: Arc<AtomicU64>) -> Self {
        let shared = Arc::new(WriterState::default());
        let task_shared = shared.clone();
        let task = tokio::spawn(async move {
            let failure = task_shared
                .replicate_log(&core, &target, &backed_up_index)
                .await
                .err();
            *task_shared.failure.lock() = failure;
            core.log_replicas.writer_changed.notify_one();
        });
        let task = task.abort_handle();
        Self { shared, task }
    }

    pub fn has_caught_up(&self) -> bool {
        self.shared.synced.load(SeqCst) > 0
    }

    pub fn failure(&self) -> Option<DiskFailure> {
        self.shared.failure.lock().clone()
    }

    /// From now on, each sync of this writer lets the responses pass that wait for the synced
    /// entries.
    pub fn start_releasing_responses(&self, core: &Core) {
        debug_assert!(
            self.has_caught_up(),
            "a replica with a gap must release no response"
        );
        self.shared.releases_responses.store(true, SeqCst);
        self.shared.release_responses(core);
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shared.releases_responses.store(false, SeqCst);
        self.task.abort();
    }
}

impl WriterState {
    async fn replicate_log(
        &self,
        core: &Core,
        target: &CandidateDisk,
        backed_up_index: &AtomicU64,
    ) -> Result<(), DiskFailure> {
        let mut awaited_index = core.log_replicas.awaited_index.subscribe();
        let mut builder = RecordBuilder::default();
        let mut goal_index = core.group.status().applied;
        let mut last = 0;
        loop {
            // Skip the entries that the backup already has. The replica is written only when a
            // response waits, so in an idle store the backup gets ahead of it.
            last = last.max(backed_up_index.load(SeqCst).min(goal_index - 1));
            while last < goal_index {
                let record = builder.record(core, last + 1).await?;
                debug_assert!(
                    record.last_entry.index > last,
                    "each record must continue the log"
                );
                last = record.last_entry.index;
                target.send(LogReplicaRequest::Append(record)).await?;
                core.log_replicas.records.fetch_add(1, SeqCst);
            }
            if self.synced.swap(last, SeqCst) == 0 {
                core.log_replicas.writer_changed.notify_one();
            }
            self.release_responses(core);

            match awaited_index
                .wait_for(|awaited_index| *awaited_index > last)
                .await
            {
                Ok(index) => goal_index = index,
                Err(_) => return Ok(()),
            }
        }
    }

    fn release_responses(&self, core: &Core) {
        // Check `releases_responses` while holding the lock of the shared state. Otherwise a writer
        // that was just dropped could let a response pass. The change would then be only on this
        // disk, which the next record no longer names as a replica disk, so a recovery would miss
        // it.
        core.log_replicas
            .state
            .send_if_modified(|state| match state {
                GateState::Replicated { synced } if self.releases_responses.load(SeqCst) => {
                    raise_to(synced, self.synced.load(SeqCst))
                }
                _ => false,
            });
    }
}

/// Builds and encrypts the records of a log replica. It caches the backup key until the store's
/// keys change.
#[derive(Default)]
struct RecordBuilder {
    revision: Option<u64>,
    key: Option<BackupKey>,
}

impl RecordBuilder {
    /// Returns a record with applied entries from `first` on.
    async fn record(&mut self, core: &Core, first: u64) -> Result<LogReplicaRecord, MetaError> {
        let entries = log_backups::entries(core, first).await?;
        // Read the key after the entries. Encryption begins once the operator has confirmed a copy
        // of the cluster secret, and an entry that was committed after that could otherwise be
        // stored unencrypted.
        let tables = core.group.stale_read().map_err(to_meta_failure)?;
        let cluster = tables.cluster()?.ok_or(MetaError::NotFound)?;
        if self.revision.replace(cluster.keys_revision) != self.revision {
            self.key = RestoreSecrets::read(core, &tables)?.key;
        }

        let end = LogEntryFingerprint::of(cluster.generation, &entries[entries.len() - 1]);
        let earlier = Vec::new();
        let mut content = codec::encode(&LogContent {
            earlier_segments: earlier,
            entries,
        });
        if let Some(key) = &self.key {
            let segment_id = BackupSegmentId::of_log(cluster.cluster_id, end.generation, end.index);
            content = key.seal(&*core.entropy, segment_id, &content);
        }
        Ok(LogReplicaRecord {
            last_entry: end,
            written_ms: core.clock.wall_ms(),
            is_encrypted: self.key.is_some(),
            content: content.into(),
        })
    }
}
