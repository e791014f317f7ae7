//! Decides when to make checkpoints, and how much of the log to keep.
//!
//! A *checkpoint* makes the applied entries durable in the tables, so that the log no longer needs
//! them. A *hold* keeps entries in the log for somebody who still needs them, such as a backup or a
//! member that is catching up. [`retention`] keeps entries for a member that is absent.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use platform::disk::{self, Disk};
use platform::workers::blocking;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::retention;
use crate::error::ConsensusError;
use crate::log::Log;
use crate::raft::machine::Raft;
use crate::raft::metrics;
use crate::raft::transfer::Sender;
use crate::settings::Settings;
use crate::tables::{FILE, Store};

/// The state of the checkpoint task.
pub(crate) struct Checkpoints {
    pub(crate) store: Arc<Store>,
    pub(crate) log: Arc<Log>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) raft: Raft,
    pub(crate) sender: Arc<Sender>,
    pub(crate) settings: Settings,
    /// Notified after every apply.
    pub(crate) applied: Arc<Notify>,
    /// Earlier checkpoints, oldest first: time and log index.
    pub(crate) past: VecDeque<(Instant, u64)>,
}

/// Minimum time between two checkpoints that are recorded in `past`. That list tells which log
/// entries are old enough to purge, and this interval makes it accurate to within a minute.
const REMEMBER_EVERY: Duration = Duration::from_secs(30);

/// Factor by which the checkpoint interval grows if the store is idle and logs only routine
/// entries, such as lease renewals. A checkpoint writes far more than these entries do, and a
/// restart replays them quickly.
const IDLE_FACTOR: u32 = 150;

impl Checkpoints {
    /// Makes a checkpoint whenever one is due. Ends after a failure, which stops the group.
    pub(crate) async fn run(mut self) {
        loop {
            self.until_due().await;
            if let Err(error) = self.once().await {
                tracing::error!(%error,
                    "failed to write a checkpoint of the metadata, so this coordinator stops; \
                     check the disk of the data directory");
                return;
            }
        }
    }

    /// Waits until enough entries were applied, or until the oldest of them is old enough.
    async fn until_due(&self) {
        let mut deadline: Option<Instant> = None;
        loop {
            if let Some(unsaved) = self.store.unsaved() {
                if unsaved.is_half_full || unsaved.bytes >= self.settings.checkpoint_bytes {
                    return;
                }
                let factor = if unsaved.has_changes { 1 } else { IDLE_FACTOR };
                let at = Instant::now() + self.settings.checkpoint_after * factor;
                deadline = Some(deadline.map_or(at, |earlier| earlier.min(at)));
            }
            let wait = deadline.map_or(Duration::MAX, |at| {
                at.saturating_duration_since(Instant::now())
            });
            tokio::select! {
                biased;
                () = tokio::time::sleep(wait), if deadline.is_some() => return,
                () = self.applied.notified() => {}
            }
        }
    }

    async fn once(&mut self) -> Result<(), ConsensusError> {
        let reached = checkpoint(&self.store, &self.disk).await;
        let reached = reached.map_err(ConsensusError::storage("checkpointing the tables"))?;
        if self
            .past
            .back()
            .is_none_or(|(at, _)| at.elapsed() >= REMEMBER_EVERY.min(self.settings.log_keep))
        {
            self.past.push_back((Instant::now(), reached));
        }
        self.purge().await
    }

    /// Lets openraft purge entries that are no longer needed.
    ///
    /// Openraft only purges entries that one of its snapshots covers, so this triggers a snapshot
    /// first. Here, building a snapshot just means making a checkpoint.
    async fn purge(&mut self) -> Result<(), ConsensusError> {
        let Some(upto) = self.purgeable() else {
            return Ok(());
        };
        self.sender.prepare_purge(upto).await;
        let built = self.raft.trigger().snapshot().await;
        built.map_err(ConsensusError::raft("building a snapshot"))?;
        let covered = |metrics: &openraft::RaftMetrics<_>| {
            metrics
                .snapshot
                .as_ref()
                .is_some_and(|at| at.index() >= upto)
        };

        let waited = self
            .raft
            .wait(None)
            .metrics(covered, "a snapshot covers what is to be purged")
            .await;
        waited.map_err(ConsensusError::raft("waiting for a snapshot"))?;
        self.raft
            .trigger()
            .purge_log(upto)
            .await
            .map_err(ConsensusError::raft("purging the log"))
    }

    /// Returns the index up to which the log can be purged: old entries, and entries beyond the
    /// size limits, unless a hold keeps them. Old entries also stay for an absent member. Returns
    /// `None` if there are too few to purge.
    fn purgeable(&mut self) -> Option<u64> {
        let last = self.store.checkpointed().last?.index;
        let first = self.log.first_index();
        let mut old = 0;
        while let Some((at, reached)) = self.past.front()
            && at.elapsed() >= self.settings.log_keep
        {
            old = *reached;
            self.past.pop_front();
        }

        let held = last.saturating_sub(first);
        let file_bytes = self.log.file_bytes().max(1);
        // Returns the index to purge up to, so that about `bytes` and `entries` remain at most.
        let surplus = |bytes: u64, entries: u64| {
            let fits = bytes.checked_mul(held);
            let keep = entries.min(fits.map_or(u64::MAX, |product| product / file_bytes));
            // Purge only once the log exceeds its limit by a tenth. Purges are then rare, and large
            // enough to remove whole log files.
            if held > keep.saturating_add(keep / 10) {
                last - keep
            } else {
                0
            }
        };
        let tables = || blocking(|| self.disk.len(&self.settings.dir.join(FILE))).unwrap_or(0);
        let replicated = self.log.replicated.load(Ordering::Relaxed);
        if old > replicated {
            let space = blocking(|| self.disk.space(&self.settings.dir));
            let free = space.map_or(0, |space| space.free);
            let allowed = retention::allowed_bytes(&self.settings, tables(), free);
            old = old.min(replicated.max(surplus(allowed, retention::MAX_ENTRIES)));
        }
        let most_bytes = self.settings.log_keep_bytes;
        let mut upto = old.max(surplus(most_bytes, self.settings.log_keep_entries));

        if let Some(needed) = self.first_needed(last) {
            // Let holds keep at most as many extra bytes of log as the tables have. Beyond that,
            // sending the log takes longer than sending another snapshot, and the log could fill
            // the disk.
            let too_much = surplus(most_bytes.saturating_add(tables()), u64::MAX);
            upto = upto.min(needed.saturating_sub(1).max(too_much));
        }
        Some(upto).filter(|upto| *upto > first)
    }

    /// Returns the first entry that is still needed. `last` is the index of the last checkpoint.
    fn first_needed(&self, last: u64) -> Option<u64> {
        let replication = metrics::read(&self.raft.metrics(), |now| now.replication.clone());
        let matched = |member| Some(replication.as_ref()?.get(&member)?.as_ref()?.index());
        self.sender.follow(last, matched);
        self.log.holds.first()
    }
}

/// Makes a durable checkpoint and returns its index.
pub(crate) async fn checkpoint(store: &Arc<Store>, disk: &Arc<dyn Disk>) -> io::Result<u64> {
    let store = store.clone();
    Ok(disk::run(&**disk, move || store.checkpoint())
        .await?
        .index())
}
