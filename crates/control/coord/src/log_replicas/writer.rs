//! Appends the log of a sole voter to its *log replica* on one data disk. Responses to clients wait
//! until a replica has synced their entry. Entries that arrive during a sync share the next sync.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use api::MetaError;
use api::log_replica::{LogEntryFingerprint, LogReplicaRecord, LogReplicaRequest};
use api::sync::Mutex;
use bootstrap::BackupKey;
use bootstrap::backup_key::BackupSegmentId;
use domain::backup::LogContent;
use domain::codec;
use tokio::task::AbortHandle;

use super::disks::{Failure, Target};
use crate::backups::backup_body::failed;
use crate::backups::dependencies::Dependencies;
use crate::backups::log_backups;
use crate::core::Core;
use crate::core::log_replica_gate::{GateState, raise};

/// A task that writes until this is dropped, or until its first error.
pub(super) struct Writer {
    shared: Arc<Shared>,
    task: AbortHandle,
}

#[derive(Default)]
struct Shared {
    /// The last entry in the log replica. 0 until the writer has caught up.
    synced: AtomicU64,
    is_counted: AtomicBool,
    failure: Mutex<Option<Failure>>,
}

impl Writer {
    /// Starts to copy the log to `target`. The copy begins after entry `saved`, the last entry in
    /// the metadata backup on the disks.
    pub fn start(core: Arc<Core>, target: Target, saved: Arc<AtomicU64>) -> Self {
        let shared = Arc::new(Shared::default());
        let own = shared.clone();
        let task = tokio::spawn(async move {
            let failure = own.follow(&core, &target, &saved).await.err();
            *own.failure.lock() = failure;
            core.log_replicas.writer_changed.notify_one();
        });
        let task = task.abort_handle();
        Self { shared, task }
    }

    pub fn has_caught_up(&self) -> bool {
        self.shared.synced.load(SeqCst) > 0
    }

    pub fn failure(&self) -> Option<Failure> {
        self.shared.failure.lock().clone()
    }

    /// From now on, each sync of this writer lets the responses pass that wait for the synced
    /// entries.
    pub fn count(&self, core: &Core) {
        debug_assert!(
            self.has_caught_up(),
            "a replica with a gap must release no response"
        );
        self.shared.is_counted.store(true, SeqCst);
        self.shared.release(core);
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shared.is_counted.store(false, SeqCst);
        self.task.abort();
    }
}

impl Shared {
    async fn follow(&self, core: &Core, target: &Target, saved: &AtomicU64) -> Result<(), Failure> {
        let mut wanted = core.log_replicas.wanted.subscribe();
        let mut sealer = Sealer::default();
        let mut goal = core.group.status().applied;
        let mut last = 0;
        loop {
            // Skip the entries that the backup already has. The replica is written only when a
            // response waits, so in an idle store the backup gets ahead of it.
            last = last.max(saved.load(SeqCst).min(goal - 1));
            while last < goal {
                let record = sealer.record(core, last + 1).await?;
                debug_assert!(record.end.index > last, "each record must continue the log");
                last = record.end.index;
                target.send(LogReplicaRequest::Append(record)).await?;
                core.log_replicas.records.fetch_add(1, SeqCst);
            }
            if self.synced.swap(last, SeqCst) == 0 {
                core.log_replicas.writer_changed.notify_one();
            }
            self.release(core);

            match wanted.wait_for(|wanted| *wanted > last).await {
                Ok(index) => goal = index,
                Err(_) => return Ok(()),
            }
        }
    }

    fn release(&self, core: &Core) {
        // Check `is_counted` while holding the lock of the shared state. Otherwise a writer that
        // was just dropped could let a response pass. The change would then be only on this disk,
        // which the next record no longer names as a replica disk, so a recovery would miss it.
        core.log_replicas
            .state
            .send_if_modified(|state| match state {
                GateState::Replicated { synced } if self.is_counted.load(SeqCst) => {
                    raise(synced, self.synced.load(SeqCst))
                }
                _ => false,
            });
    }
}

/// Builds and encrypts the records of a log replica. It caches the backup key until the store's
/// keys change.
#[derive(Default)]
struct Sealer {
    revision: Option<u64>,
    key: Option<BackupKey>,
}

impl Sealer {
    /// Returns a record with applied entries from `first` on.
    async fn record(&mut self, core: &Core, first: u64) -> Result<LogReplicaRecord, MetaError> {
        let entries = log_backups::entries(core, first).await?;
        // Read the key after the entries. Encryption begins once the operator has confirmed a copy
        // of the cluster secret, and an entry that was committed after that could otherwise be
        // stored unencrypted.
        let tables = core.group.stale_read().map_err(failed)?;
        let cluster = tables.cluster()?.ok_or(MetaError::NotFound)?;
        if self.revision.replace(cluster.keys_revision) != self.revision {
            self.key = Dependencies::read(core, &tables)?.key;
        }

        let end = LogEntryFingerprint::of(cluster.generation, &entries[entries.len() - 1]);
        let earlier = Vec::new();
        let mut content = codec::encode(&LogContent { earlier, entries });
        if let Some(key) = &self.key {
            let place = BackupSegmentId::of_log(cluster.cluster_id, end.generation, end.index);
            content = key.seal(&*core.entropy, place, &content);
        }
        Ok(LogReplicaRecord {
            end,
            written_ms: core.clock.wall_ms(),
            is_encrypted: self.key.is_some(),
            content: content.into(),
        })
    }
}
