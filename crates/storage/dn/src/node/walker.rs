//! Runs work that grows with the number of files in short steps, each a disk job of its own.
//!
//! So client requests can run between the steps, and a job that takes long always means that the
//! disk makes no progress.
//!
//! A *walk* is a pass over the names or lengths of the files. It updates the *inventory*, the list
//! of chunks in memory, which the leader compares with the metadata in an *inventory check*. A node
//! with few files is walked while that check waits. A large one is walked in the background, and
//! the next check sees the result.

use std::sync::{Arc, Weak};
use std::time::Duration;

use api::ChunkError;
use platform::background::essential;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::jobs::Queue;
use super::{Node, Shared};
use crate::store::FilesStore;
use crate::store::walk::{Goal, Walk};

/// A step ends after this time.
const STEP_TIME: Duration = Duration::from_millis(20);

/// Maximum number of operations in one step, on a node with many files. The time limit alone would
/// not end a step in the simulator, whose clock stands still during a job.
const STEP_OPERATIONS: usize = 16;

/// Time for which a request reads the lengths of segments. Its caller waits for two seconds.
const CONFIRM_TIME: Duration = Duration::from_millis(500);

/// Pause after an error of a walk.
const RETRY: Duration = Duration::from_secs(5);

/// Runs the next operation of the work whose state is `W`. Returns whether more operations remain.
type Operation<W> = fn(&FilesStore, &mut W) -> Result<bool, ChunkError>;

/// Starts the task for the walks in the background. The task holds only a weak reference, so it
/// does not keep the node alive and its directory locked.
pub(super) fn spawn(shared: &Arc<Shared>, mut woken: mpsc::Receiver<()>) {
    let node = Arc::downgrade(shared);
    tokio::spawn(essential("walks", async move {
        loop {
            while let Some(walk) = node.upgrade().and_then(|node| node.store.running_walk()) {
                if let Err(error) = complete(&node, walk).await {
                    tracing::warn!(%error, "the files of a disk cannot be listed, will retry");
                    tokio::time::sleep(RETRY).await;
                }
            }
            if woken.recv().await.is_none() {
                return;
            }
        }
    }));
}

async fn complete(node: &Weak<Shared>, mut walk: Walk) -> Result<(), ChunkError> {
    // The first walk after a start, which lists the files, runs without pauses. Until it is
    // complete, the node refuses deletes, and a rolling restart does not go on to the next server.
    let is_paced = walk.goal != Goal::Listing;
    let mut has_more = true;
    while has_more && let Some(shared) = node.upgrade() {
        let step = shared.step(Queue::Background, is_paced, walk, FilesStore::advance);
        (walk, has_more) = step.await?;
        let jobs = shared.jobs.clone();
        drop(shared);
        if is_paced {
            jobs.rest().await;
        }
        tokio::task::yield_now().await;
    }
    Ok(())
}

impl Shared {
    /// Runs some operations in one job. Also returns whether there are more.
    async fn step<W: Send + 'static>(
        &self,
        queue: Queue,
        is_paced: bool,
        mut work: W,
        operation: Operation<W>,
    ) -> Result<(W, bool), ChunkError> {
        let jobs = self.jobs.clone();
        let limit = if self.store.is_small() {
            usize::MAX
        } else {
            STEP_OPERATIONS
        };
        let step = move |store: &FilesStore| {
            let end = jobs.clock.monotonic() + STEP_TIME;
            for _ in (0..limit).take_while(|_| jobs.clock.monotonic() < end) {
                if !jobs.charge(is_paced, || operation(store, &mut work))? {
                    return Ok((work, false));
                }
            }
            Ok((work, true))
        };
        self.job(queue, step).await
    }
}

impl Node {
    /// Runs `operation` until the work is complete, in short disk jobs, and returns the final state
    /// of `work`.
    pub(super) async fn in_steps<W: Send + 'static>(
        &self,
        mut work: W,
        operation: Operation<W>,
    ) -> Result<W, ChunkError> {
        let mut has_more = true;
        while has_more {
            let step = self.shared.step(self.queue(), false, work, operation);
            (work, has_more) = self.unless_hung(std::pin::pin!(step)).await??;
        }
        Ok(work)
    }

    /// Reads the lengths of the segments that the start has left unread, so that the inventory has
    /// no chunk of a truncated segment. A hard disk needs minutes for that. So this fails with
    /// [`ChunkError::Starting`] before the caller's timeout, and the next call continues.
    pub(super) async fn confirm_segments(&self) -> Result<(), ChunkError> {
        let next = |store: &FilesStore, (): &mut ()| store.confirm_next_segment();
        let begun = Instant::now();
        while let Some(progress) = self.shared.store.confirmed_segments() {
            if begun.elapsed() >= CONFIRM_TIME {
                return Err(ChunkError::Starting { progress });
            }
            let step = self.shared.step(self.queue(), false, (), next);
            self.unless_hung(std::pin::pin!(step)).await??;
        }
        Ok(())
    }

    /// Compares the inventory with the disk. For a large store, this only starts the comparison in
    /// the background.
    pub(super) async fn check_files(&self) -> Result<(), ChunkError> {
        let store = &self.shared.store;
        store.check_listed(u8::MAX)?;
        if store.is_small() {
            self.in_steps(store.check()?, FilesStore::advance).await?;
        } else if store.begin_check() {
            // If the channel is full, a wake-up is already pending.
            self.shared.wake_walker.try_send(()).ok();
        }
        Ok(())
    }

    /// Reads the lengths of the chunk files whose ids begin with the byte `bucket`. A large store
    /// reads only the lengths that it does not know yet.
    pub(super) async fn read_lengths(&self, bucket: u8) -> Result<(), ChunkError> {
        let store = &self.shared.store;
        store.check_listed(bucket)?;
        let goal = if store.is_small() {
            Goal::AllLengths
        } else {
            Goal::UnreadLengths
        };
        self.in_steps(Walk::of_bucket(goal, bucket), FilesStore::advance)
            .await
            .map(drop)
    }
}
