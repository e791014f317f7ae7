//! The state machine in openraft's terms: it applies entries, returns replies, and builds
//! snapshots.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use platform::disk::{self, Disk};
use platform::sync::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::failure::Failure;
use crate::raft::divergence::Evidence;
use crate::raft::throttle::Throttle;
use crate::record::{Applied, EntryId, LogEntry, RaftLogId};
use crate::settings::Settings;
use crate::tables::{Ready, Store};
use crate::types::{Replies, SnapshotMeta, StoredMembership, TypeConfig};

pub(crate) type Raft = openraft::Raft<TypeConfig, Machine>;
pub(crate) type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotSource>;

/// The snapshot that openraft sees, which is only a handle. Building a snapshot copies nothing, and
/// sending it reads the rows in a transaction.
#[derive(Clone)]
pub(crate) enum SnapshotSource {
    /// The tables have a checkpoint, that is, they are durable up to the snapshot's log id.
    Checkpoint,
    /// Complete and durable tables that another member sent.
    Received(Arc<Mutex<Option<Ready>>>),
}

impl fmt::Debug for SnapshotSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Checkpoint => "a checkpoint",
            Self::Received(_) => "received tables",
        })
    }
}

/// The start time of the current apply, if there is one.
#[derive(Clone, Default)]
pub(crate) struct Applying(Arc<Mutex<Option<Instant>>>);

impl Applying {
    /// Records the start of an apply. It ends when the guard is dropped.
    pub(crate) fn begin(&self) -> ApplyGuard {
        *self.0.lock() = Some(Instant::now());
        ApplyGuard(self.clone())
    }

    /// Returns how long the current apply takes already.
    pub(crate) fn elapsed(&self) -> Duration {
        self.0
            .lock()
            .map_or(Duration::ZERO, |since| since.elapsed())
    }
}

pub(crate) struct ApplyGuard(Applying);

impl Drop for ApplyGuard {
    fn drop(&mut self) {
        *self.0.0.lock() = None;
    }
}

/// Payload after which a transaction ends. An `apply` call usually fits into one transaction, but a
/// replay after a restart may need several.
const TRANSACTION_BYTES: usize = 8 << 20;

/// Openraft's state machine, which applies entries to the tables. It runs blocking work on the
/// threads of `disk`.
#[derive(Clone)]
pub(crate) struct Machine {
    store: Arc<Store>,
    disk: Arc<dyn Disk>,
    /// A wrapper of `disk` that records failed writes and syncs. The tables of a received snapshot
    /// are opened through it.
    tracked: Arc<dyn Disk>,
    settings: Settings,
    failure: Failure,
    /// Notified after every apply.
    applied: Arc<Notify>,
    applying: Applying,
    evidence: Arc<Evidence>,
    throttle: Throttle,
}

impl Machine {
    pub(crate) fn new(
        store: Arc<Store>,
        disk: Arc<dyn Disk>,
        settings: Settings,
        failure: Failure,
        applied: Arc<Notify>,
        applying: Applying,
        evidence: Arc<Evidence>,
    ) -> Self {
        Self {
            store,
            tracked: disk.clone(),
            disk,
            settings,
            failure,
            applied,
            applying,
            evidence,
            throttle: Throttle::default(),
        }
    }

    /// Sets the disk through which the tables of a received snapshot are opened. It must record
    /// failed writes, so that a failure stops this member as it does for the original tables.
    pub(crate) fn installing_on(self, tracked: Arc<dyn Disk>) -> Self {
        Self { tracked, ..self }
    }

    /// Applies entries in one transaction, then sends the replies.
    async fn transact(
        &mut self,
        entries: Vec<LogEntry>,
        waiting: Vec<Option<ApplyResponder<TypeConfig>>>,
    ) -> io::Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let store = self.store.clone();
        let files = self.disk.clone();
        let evidence = self.evidence.clone();
        let applying = self.applying.begin();
        let settings = &self.settings;
        let rows = store.snapshot()?;
        let placements = super::read_ahead::place_ahead(&rows, &*files, &entries).await;
        super::read_ahead::read_ahead(rows, &*files, &entries, settings, &store.progress).await;
        let replies = disk::run(&*self.disk, move || {
            let replies = store.apply_placed(&entries, placements)?;
            evidence.note_applied(&store, &*files);
            Ok(replies)
        })
        .await;
        drop(applying);
        let replies = self.failure.noting("applying entries", replies)?;
        self.applied.notify_one();
        for (responder, replies) in waiting.into_iter().zip(replies) {
            if let Some(responder) = responder {
                responder.send(Replies(replies));
            }
        }

        self.throttle.after_apply(&self.store).await;
        Ok(())
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = SnapshotSource;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, StoredMembership)> {
        let applied = self.store.applied();
        Ok((applied.last.map(EntryId::to_raft), applied.membership()?))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let (mut batch, mut waiting, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let entry = LogEntry::of(entry);
            bytes += entry.body.len();
            batch.push(entry);
            waiting.push(responder);
            if bytes >= TRANSACTION_BYTES {
                self.transact(std::mem::take(&mut batch), std::mem::take(&mut waiting))
                    .await?;
                bytes = 0;
            }
        }
        self.transact(batch, waiting).await
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMeta,
        source: SnapshotSource,
    ) -> io::Result<()> {
        let ready = match source {
            SnapshotSource::Received(ready) => ready.lock().take(),
            SnapshotSource::Checkpoint => None,
        };

        let ready = ready
            .ok_or_else(|| io::Error::other("a snapshot without tables was to be installed"))?;
        let (store, disk, settings) = (
            self.store.clone(),
            self.tracked.clone(),
            self.settings.clone(),
        );
        let install = move || {
            store.install(
                &ready,
                &settings.dir,
                settings.table_cache_bytes,
                disk.as_ref(),
            )
        };

        self.failure.noting(
            "installing a snapshot",
            disk::run(&*self.disk, install).await,
        )
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let checkpointed = self.store.checkpointed();
        checkpointed
            .last
            .map(|_| snapshot_of(&checkpointed))
            .transpose()
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Machine {
    type SnapshotData = SnapshotSource;

    /// Makes a durable checkpoint. Copies nothing.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let store = self.store.clone();
        snapshot_of(&disk::run(&*self.disk, move || store.checkpoint()).await?)
    }
}

/// Returns the snapshot for a checkpoint.
fn snapshot_of(checkpoint: &Applied) -> io::Result<Snapshot> {
    let meta = SnapshotMeta {
        last_log_id: checkpoint.last.map(EntryId::to_raft),
        last_membership: checkpoint.membership()?,
    };
    Ok(Snapshot {
        meta,
        snapshot: SnapshotSource::Checkpoint,
    })
}
