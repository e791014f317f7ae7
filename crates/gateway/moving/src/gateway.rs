//! The state that all work on moves shares within one gateway, and the limits of that work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use domain::BucketName;
use domain::change::Outcome;
use domain::change::moving::MoveStep;
use domain::moving::{MoveState, Stall};
use domain::policy::Redundancy;
use objects::Objects;
use platform::sync::{Mutex, watch};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::JoinError;
use tokio::time::{Instant, sleep};

use crate::clients::SourceClients;
use crate::failure::{Failure, Result};
use crate::space::{Admission, Budget};
use crate::stalls::{Stalls, Work};

/// The limits of the concurrent downloads of fetches. An import with its default of 16 keys has up
/// to 64 too.
const MIN_STREAMS: usize = 4;
const MAX_STREAMS: usize = 64;

/// A gateway runs one download for every this many bytes of its memory for bodies. This is the
/// usual length of a chunk.
const STREAM_BYTES: usize = 4 << 20;

/// Maximum number of sources that are listed or compared at the same time. The value is a guess.
const MAX_PASSES: usize = 4;

/// The interval at which a waiting fetch looks for memory or space again.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The states of the moves, by bucket.
pub(crate) type Moves = Arc<BTreeMap<BucketName, MoveState>>;

pub(crate) struct Gateway {
    pub objects: Objects,
    pub clients: Arc<SourceClients>,
    /// The states at the last read, which is up to a few seconds old.
    pub moves: watch::Sender<Moves>,
    pub budget: Mutex<Budget>,
    pub stalls: Mutex<Stalls>,
    pub max_streams: usize,
    streams: Semaphore,
    passes: Semaphore,
    /// Held by the one fetch that waits for memory, so that the others hold no stream meanwhile.
    memory_turn: tokio::sync::Mutex<()>,
    /// Held by the one fetch that waits for space, so that short bodies cannot starve a long one.
    space_turn: tokio::sync::Mutex<()>,
}

/// The space of a running fetch. It counts as taken until some time after this is dropped.
pub(crate) struct TakenSpace<'a> {
    budget: &'a Mutex<Budget>,
    bytes: u64,
}

impl Drop for TakenSpace<'_> {
    fn drop(&mut self) {
        self.budget.lock().release(self.bytes);
    }
}

impl Gateway {
    pub fn new(objects: Objects, clients: Arc<SourceClients>) -> Self {
        let affordable = objects.settings().budget_bytes / STREAM_BYTES;
        let max_streams = affordable.clamp(MIN_STREAMS, MAX_STREAMS);
        Self {
            objects,
            clients,
            moves: watch::Sender::new(Moves::default()),
            budget: Mutex::default(),
            stalls: Mutex::default(),
            max_streams,
            streams: Semaphore::new(max_streams),
            passes: Semaphore::new(MAX_PASSES),
            memory_turn: tokio::sync::Mutex::default(),
            space_turn: tokio::sync::Mutex::default(),
        }
    }

    pub fn state(&self, bucket: &BucketName) -> Option<MoveState> {
        self.moves.get().get(bucket).cloned()
    }

    /// Returns whether this gateway is the one that watches and frees the source of a move.
    pub fn is_worker(&self, state: &MoveState) -> bool {
        state.worker.is_some() && state.worker == self.objects.lease()
    }

    /// Commits a step of the move of a bucket.
    pub async fn commit(&self, bucket: &BucketName, step: MoveStep) -> Result<Outcome> {
        Ok(self.objects.move_step(bucket.clone(), step).await?)
    }

    /// Records a failure of some work, or with `None` a success.
    pub fn note(&self, bucket: &BucketName, work: Work, stall: Option<Stall>) {
        self.stalls.lock().note(bucket, work, stall, Instant::now());
    }

    /// Returns the bytes on the disks for a content of this length in a bucket.
    pub fn stored_bytes(&self, bucket: &BucketName, length: u64) -> Result<u64> {
        let policy = self
            .objects
            .resolve_policy(bucket, Redundancy::AsConfigured, None)?;
        Ok(self.budget.lock().stored_bytes(policy.rule(), length))
    }

    /// Waits until a fetch may write this many bytes to the disks. Fails if they do not fit.
    pub async fn take_space(&self, bytes: u64, is_worker: bool) -> Result<TakenSpace<'_>> {
        let _turn = self.space_turn.lock().await;
        loop {
            let admission = self.budget.lock().admit(bytes, is_worker);
            match admission {
                Admission::Now => {
                    let budget = &self.budget;
                    return Ok(TakenSpace { budget, bytes });
                }
                Admission::Later => sleep(LOOK_EVERY).await,
                Admission::NoSpace => return Err(Failure::NoSpace),
            }
        }
    }

    /// Waits until a fetch may begin a download. While requests wait for memory, fetches get only a
    /// few streams, so that they do not crowd out the clients.
    pub async fn take_stream(&self) -> SemaphorePermit<'_> {
        let _turn = self.memory_turn.lock().await;
        let permit = self.streams.acquire().await;
        while self.objects.budget_use().1 > 0
            && self.max_streams - self.streams.available_permits() > MIN_STREAMS
        {
            sleep(LOOK_EVERY).await;
        }
        permit.expect("the semaphore is never closed")
    }

    /// Waits until a worker may begin a pass over a bucket.
    pub async fn take_pass(&self) -> SemaphorePermit<'_> {
        let permit = self.passes.acquire().await;
        permit.expect("the semaphore is never closed")
    }
}

/// Returns the result of a task, or `None` if the runtime is stopping. A panic of the task
/// continues in the caller, which is a loop that the process cannot do without.
pub(crate) fn joined<T>(result: std::result::Result<T, JoinError>) -> Option<T> {
    match result {
        Ok(value) => Some(value),
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => None,
    }
}
