//! Schedules the disk jobs of a node: limits their number, prioritizes them, measures them, and
//! detects a hanging disk.
//!
//! A job is a blocking operation on the disk. While clients use the node, it runs one background
//! job (for repairs, scrubs, or comparisons of its files with the metadata) at a time, and
//! otherwise up to four. While there are clients, work that is not urgent is also *paced*: it
//! pauses between jobs, so that it takes only a share of the disk's time. So the operator has no
//! rate limit to tune.

use std::collections::BTreeSet;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use api::ChunkError;
use api::chunk_store::CHUNK_TIMEOUT;
use api::pass::Share;
use bytes::Bytes;
use domain::ChunkId;
use platform::latency::{Access, IoCounters};
use platform::sync::Mutex;
use platform::{Clock, disk};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{Node, Shared};
use crate::free_space::Purpose;
use crate::layout::Cache;
use crate::segments::Activity;
use crate::store::FilesStore;

/// Maximum number of concurrent jobs, apart from status probes and log replica writes, which have
/// one slot each. The limit is needed because each job occupies a thread, even while the disk
/// hangs.
const MAX_JOBS: usize = 16;

/// Maximum number of these jobs for background requests.
const BACKGROUND_JOBS: u32 = 4;

/// The share of the disk's time that all paced work gets while clients use the disk.
const SHARE: Share = Share::percent(12);

/// The disk still counts as used by clients for this long after a client's job.
const CLIENT_PAUSE: Duration = Duration::from_millis(200);

/// Shorter pauses are accumulated until they reach this length, because timers are not more
/// precise.
const MIN_REST: Duration = Duration::from_millis(5);

/// Maximum pause of paced work, so that its callers do not time out.
const MAX_REST: Duration = Duration::from_secs(1);

/// Once any job has been running for this long, the disk counts as hanging, and waiting callers get
/// an error. A disk in standby spins up in less time.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// The queue in which a job waits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Queue {
    Clients,
    Background,
    /// Status probes have their own queue, so that a busy node does not look unresponsive.
    Probes,
    /// Writes to this disk's copy of the metadata log have their own queue, because every metadata
    /// change may be waiting for them.
    LogReplica,
}

/// The disk jobs that have not ended.
pub(super) struct Jobs {
    pub clock: Arc<dyn Clock>,
    slots: Arc<Semaphore>,
    background_slots: Arc<Semaphore>,
    probe_slot: Arc<Semaphore>,
    log_replica_slot: Arc<Semaphore>,
    state: Mutex<JobsState>,
}

/// All times are monotonic.
#[derive(Default)]
struct JobsState {
    /// Start times. Several jobs can start at the same time, so each has a number.
    begun: BTreeSet<(Duration, u64)>,
    /// Number of jobs for clients, as opposed to background jobs.
    of_clients: u32,
    used_until: Duration,
    rest_until: Duration,
    /// The reads and writes of clients. Reads that the page cache serves at once are no jobs.
    counters: IoCounters,
    /// The end of the last request in `counters`.
    counted_at: Duration,
}

impl JobsState {
    fn count(&mut self, access: Access, bytes: usize, begun: Duration, now: Duration) {
        let gap = now.saturating_sub(self.counted_at);
        self.counted_at = now;
        self.counters
            .record(access, bytes, now.saturating_sub(begun), gap);
    }
}

/// A disk job that has not ended. Dropping it ends it.
pub(super) struct Job {
    jobs: Arc<Jobs>,
    at: (Duration, u64),
    is_background: bool,
    /// If the job is a client's write that shares a sync with others, the length of its chunk.
    pub written_bytes: Option<usize>,
}

impl Jobs {
    pub fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self {
            clock,
            slots: Arc::new(Semaphore::new(MAX_JOBS)),
            background_slots: Arc::new(Semaphore::new(BACKGROUND_JOBS as usize)),
            probe_slot: Arc::new(Semaphore::new(1)),
            log_replica_slot: Arc::new(Semaphore::new(1)),
            state: Mutex::default(),
        })
    }

    pub fn begin(self: &Arc<Self>, is_background: bool) -> Job {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        let same = state.begun.range((now, 0)..=(now, u64::MAX)).next_back();
        let at = (now, same.map_or(0, |(_, number)| number + 1));
        state.begun.insert(at);
        if !is_background {
            state.of_clients += 1;
            state.used_until = now + CLIENT_PAUSE;
        }
        Job {
            jobs: self.clone(),
            at,
            is_background,
            written_bytes: None,
        }
    }

    /// Returns the totals of the reads and writes of clients.
    pub fn counters(&self) -> IoCounters {
        self.state.lock().counters
    }

    /// Returns the age of the oldest job.
    pub fn oldest(&self) -> Duration {
        let oldest = self.state.lock().begun.first().map(|(begun, _)| *begun);
        oldest.map_or(Duration::ZERO, |begun| {
            self.clock.monotonic().saturating_sub(begun)
        })
    }

    /// Runs `work`. If `is_paced` is set and clients are using the disk, lengthens the next
    /// [`Self::rest`] in proportion to the time that `work` took.
    pub fn charge<T>(&self, is_paced: bool, work: impl FnOnce() -> T) -> T {
        let begun = self.clock.monotonic();
        let result = work();
        let (now, mut state) = (self.clock.monotonic(), self.state.lock());
        if is_paced && (state.of_clients > 0 || now < state.used_until) {
            // Charge only this job's share of the time, because client jobs used the disk as well.
            let worked = now.saturating_sub(begun) / (1 + state.of_clients);
            let until = state.rest_until.max(now) + SHARE.rest_after(worked);
            state.rest_until = until.min(now + MAX_REST);
        }
        result
    }

    /// Waits until paced work may go on.
    pub async fn rest(&self) {
        let until = self.state.lock().rest_until;
        let rest = until.saturating_sub(self.clock.monotonic());
        if rest >= MIN_REST {
            tokio::time::sleep(rest).await;
        }
    }

    /// Waits until a job may use the disk.
    async fn turn(&self, queue: Queue) -> [Option<OwnedSemaphorePermit>; 2] {
        let (background, slots) = match queue {
            Queue::Clients => (None, &self.slots),
            Queue::Probes => (None, &self.probe_slot),
            Queue::LogReplica => (None, &self.log_replica_slot),
            Queue::Background => {
                let is_used = self.state.lock().of_clients > 0;
                let share = if is_used { BACKGROUND_JOBS } else { 1 };
                let permit = self.background_slots.clone().acquire_many_owned(share);
                (permit.await.ok(), &self.slots)
            }
        };
        [background, slots.clone().acquire_owned().await.ok()]
    }
}

impl Activity for Jobs {
    fn now_if_used(&self) -> Option<Duration> {
        let (now, state) = (self.clock.monotonic(), self.state.lock());
        (state.of_clients > 0 || now < state.used_until).then_some(now)
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        let written = self
            .written_bytes
            .map(|bytes| (bytes, self.jobs.clock.monotonic()));
        let mut state = self.jobs.state.lock();
        state.begun.remove(&self.at);
        state.of_clients -= u32::from(!self.is_background);
        if let Some((bytes, now)) = written {
            state.count(Access::Write, bytes, self.at.0, now);
        }
    }
}

impl Shared {
    pub(super) async fn job<T: Send + 'static>(
        &self,
        queue: Queue,
        work: impl FnOnce(&FilesStore) -> Result<T, ChunkError> + Send + 'static,
    ) -> Result<T, ChunkError> {
        // Wait before taking a thread, so that a caller that is cancelled meanwhile never occupies
        // one.
        let turn = self.jobs.turn(queue).await;
        let store = self.store.clone();
        let timed = self.jobs.begin(queue != Queue::Clients);
        let work = move || {
            let _until_done = (timed, turn);
            work(&store)
        };
        let done = disk::run(&*self.disk, move || Ok(work())).await;
        done.unwrap_or_else(|error| {
            Err(ChunkError::Disk {
                reason: error.to_string(),
            })
        })
    }
}

impl Node {
    pub(super) fn queue(&self) -> Queue {
        if self.is_background {
            Queue::Background
        } else {
            Queue::Clients
        }
    }

    pub(super) async fn job<T: Send + 'static>(
        &self,
        work: impl FnOnce(&FilesStore) -> Result<T, ChunkError> + Send + 'static,
    ) -> Result<T, ChunkError> {
        self.unless_hung(pin!(self.shared.job(self.queue(), work)))
            .await?
    }

    /// Returns whether the caller's requests are those of clients, whose latency is measured.
    pub(super) fn is_measured(&self) -> bool {
        !self.is_background && self.purpose == Purpose::Objects
    }

    /// Runs a job that reads or writes a chunk, and counts it. `work` returns its result, and the
    /// number of bytes that it has transferred.
    ///
    /// The measured time includes the wait for a free slot. Otherwise the queue of a slow disk
    /// would look like a delay in the network.
    pub(super) async fn measured_job<T: Send + 'static>(
        &self,
        access: Access,
        work: impl FnOnce(&FilesStore) -> Result<(T, usize), ChunkError> + Send + 'static,
    ) -> Result<T, ChunkError> {
        let jobs = self.shared.jobs.clone();
        let begun = self.is_measured().then(|| jobs.clock.monotonic());
        self.job(move |store| {
            let (output, bytes) = work(store)?;
            if let Some(begun) = begun {
                let now = jobs.clock.monotonic();
                jobs.state.lock().count(access, bytes, begun, now);
            }
            Ok(output)
        })
        .await
    }

    /// Reads a range of a chunk in a job.
    pub(super) async fn read_range(
        &self,
        id: ChunkId,
        range: Range<u32>,
        cache: Cache,
    ) -> Result<Option<Bytes>, ChunkError> {
        let length = range.len();
        let read = move |store: &FilesStore| Ok((store.read_range(id, range, cache)?, length));
        self.measured_job(Access::Read, read).await
    }

    /// Returns the totals of the reads and writes of clients that have needed the disk.
    pub fn io_counters(&self) -> IoCounters {
        self.shared.jobs.counters()
    }

    /// Waits for a job, a batch of writes or a lock, and fails if the disk hangs. A job that has
    /// already begun keeps running after this failure.
    ///
    /// Callers in this process have no connection that could time out. Without the time limit here,
    /// one hanging disk would stop their work on all other disks.
    pub(super) async fn unless_hung<F: Future>(
        &self,
        mut waiting: Pin<&mut F>,
    ) -> Result<F::Output, ChunkError> {
        loop {
            if let Ok(output) = tokio::time::timeout(CHUNK_TIMEOUT, &mut waiting).await {
                return Ok(output);
            }
            if self.disk_wait() >= GIVE_UP_AFTER {
                let reason = "its disk hangs".into();
                return Err(ChunkError::Unreachable { reason });
            }
        }
    }
}
