//! Keeps verified ranges of popular objects in the gateway's memory (ADR 187).
//!
//! A chunk or stripe is named by its content, so a cached range is never stale. A hit needs no
//! disk, no checksum and no other server. The cache holds the bytes as the disks store them, and
//! each get still looks up its object. So permissions and encryption keys are checked as without
//! the cache. Only a compressed object without encryption is kept in another form: the cache holds
//! its decoded bytes under the id of its body, whose content never changes either.
//!
//! To enter the cache, a range must be copied into new memory, which takes more processor time than
//! a read from a local SSD. That only pays off for ranges that are read often. So a range is
//! admitted at its third read, and objects that are read only once or twice never pay for the
//! cache. The library `quick_cache` chooses what to evict, with a variant of CLOCK-Pro that resists
//! scans.
//!
//! The cache shares its memory with the bodies of requests, and shrinks when they need more. A
//! range without a hit for two minutes leaves the cache, and its memory returns to the system. That
//! also removes deleted objects, whichever gateway has deleted them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use datapath::{Part, compute};
use domain::stripe::Unit;
use platform::cache::{self, Cache, OptionsBuilder, Weighter};
use platform::pages;
use platform::sync::Mutex;

use crate::memory::{Memory, SHORT_RANGE_BYTES};
use crate::part_lists::ListId;
use crate::parts::Wanted;

/// The cache grows and shrinks in steps of its limit divided by this number. The same fraction of
/// the cache is for ranges that have not had a hit yet.
const STEPS: usize = 32;

/// A range enters the cache when [`RecentMisses`] has counted this many misses of it.
const MISSES_TO_ENTER: u8 = 3;

/// The interval at which the cache looks for idle ranges.
const SWEEP_EVERY: Duration = Duration::from_secs(30);

/// A range leaves the cache at this sweep after its last hit. A range that is read more rarely
/// saves too little processor time to be worth its memory.
const IDLE_SWEEPS: u64 = 4;

/// A download waits for its copy if this many bytes already wait for theirs. With a longer backlog,
/// further reads would need new buffers, and a busy machine would spend its time on providing them.
const MAX_UNCOPIED_BYTES: usize = 4 << 20;

/// The bytes whose copy no compute thread has begun. All caches of a process share those threads.
static UNCOPIED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The bytes that a range is a part of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Origin {
    /// A chunk or stripe, as the disks store it.
    Stored(Unit),
    /// The original bytes of a compressed, unencrypted object.
    Decoded(ListId),
}

/// Names a range in the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RangeKey {
    origin: Origin,
    offset: u64,
    length: usize,
}

impl RangeKey {
    /// Returns the key of a range, or `None` if the range is too short for the cache. The page
    /// cache of the data nodes already keeps short ranges.
    pub fn of(wanted: &Wanted) -> Option<Self> {
        let (unit, offset, length) = match wanted {
            Wanted::Chunk(located, part) => {
                let range = match part {
                    Part::Whole => 0..located.chunk.length,
                    Part::Range(range) => range.clone(),
                };
                (
                    Unit::Chunk(located.chunk.id),
                    range.start.into(),
                    range.len(),
                )
            }
            Wanted::Stripe(located, part, length) => {
                let shard_start = u64::from(part.shards.start) * u64::from(located.shard_bytes);
                let offset = shard_start + u64::from(part.stretch.start);
                (Unit::Stripe(located.stripe.id), offset, *length)
            }
        };
        (length >= SHORT_RANGE_BYTES as usize).then_some(Self {
            origin: Origin::Stored(unit),
            offset,
            length,
        })
    }

    /// Returns the key of a range of the original bytes of a compressed body.
    pub fn decoded(body: ListId, range: &Range<u64>) -> Self {
        Self {
            origin: Origin::Decoded(body),
            offset: range.start,
            length: (range.end - range.start) as usize,
        }
    }
}

/// The figures of a gateway's read cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadCacheUse {
    /// The bytes that the cache holds.
    pub bytes: u64,
    /// The bytes that gets have taken from the cache.
    pub hit_bytes: u64,
    /// The bytes that gets have looked for in the cache, and then read from the disks.
    pub missed_bytes: u64,
}

pub(crate) struct ReadCache {
    /// The limit for the cache and the bodies of requests together. 0 disables the cache.
    limit: usize,
    requests: Memory,
    state: Mutex<State>,
    hit_bytes: AtomicU64,
    missed_bytes: AtomicU64,
}

struct State {
    ranges: Cache<RangeKey, Cached, ByLength>,
    misses: RecentMisses,
    /// The number of sweeps so far, which serves as the cache's clock.
    sweeps: u64,
}

struct Cached {
    buffers: Vec<Bytes>,
    /// The value of [`State::sweeps`] at the last hit, or when the range entered the cache.
    used_at: Cell<u64>,
}

#[derive(Clone)]
struct ByLength;

impl Weighter<RangeKey, Cached> for ByLength {
    fn weight(&self, key: &RangeKey, _: &Cached) -> u64 {
        key.length as u64
    }
}

/// Counts the recent misses of each range. It keeps a newer and an older set of counts, and forgets
/// old misses by dropping the older set.
#[derive(Default)]
struct RecentMisses {
    current: BTreeMap<RangeKey, u8>,
    current_bytes: usize,
    previous: BTreeMap<RangeKey, u8>,
}

impl RecentMisses {
    /// Records a miss, and returns whether the range has now been missed often enough to enter the
    /// cache. A count is remembered at least until `window_bytes` of other ranges have been missed,
    /// and at most twice as long. The sweeps forget it earlier if there are few misses.
    fn is_popular(&mut self, key: RangeKey, window_bytes: usize) -> bool {
        let misses = self.current.entry(key).or_insert_with(|| {
            self.current_bytes += key.length;
            self.previous.remove(&key).unwrap_or(0)
        });
        // The count starts again, so a range that is evicted later needs as many misses to enter
        // the cache again.
        *misses = (*misses + 1) % MISSES_TO_ENTER;
        let is_popular = *misses == 0;
        if self.current_bytes >= window_bytes {
            self.forget_older();
        }
        is_popular
    }

    fn forget_older(&mut self) {
        self.previous = std::mem::take(&mut self.current);
        self.current_bytes = 0;
    }
}

impl ReadCache {
    /// Creates a cache that takes at most `limit` bytes together with the `requests`.
    pub fn new(limit: usize, requests: Memory) -> Self {
        let mut options = OptionsBuilder::new();
        options
            .weight_capacity(whole_steps(limit))
            .hot_allocation(1.0 - 1.0 / STEPS as f64);
        let state = State {
            ranges: cache::with_options(&mut options, ByLength),
            misses: RecentMisses::default(),
            sweeps: 0,
        };
        Self {
            limit,
            requests,
            state: Mutex::new(state),
            hit_bytes: AtomicU64::new(0),
            missed_bytes: AtomicU64::new(0),
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.limit > 0
    }

    /// Returns a range, and counts all of it as a hit or a miss.
    pub fn get(&self, key: &RangeKey) -> Option<Vec<Bytes>> {
        let found = self.find(key);
        if found.is_some() {
            self.count_hit(key.length);
        } else {
            self.count_miss(key.length);
        }
        found
    }

    /// Returns a range, in the buffers in which it was inserted. The caller counts what it uses.
    pub fn find(&self, key: &RangeKey) -> Option<Vec<Bytes>> {
        let state = self.state.lock();
        let cached = state.ranges.get(key)?;
        cached.used_at.set(state.sweeps);
        Some(cached.buffers.clone())
    }

    pub fn contains(&self, key: &RangeKey) -> bool {
        self.state.lock().ranges.contains_key(key)
    }

    pub fn count_hit(&self, bytes: usize) {
        self.hit_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub fn count_miss(&self, bytes: usize) {
        self.missed_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Keeps a verified range that [`Self::admits`] has admitted. Another thread then replaces the
    /// buffers by copies, for which the download waits only if that thread lags behind. The buffers
    /// must hold their memory reservations.
    pub async fn insert(self: &Arc<Self>, key: RangeKey, buffers: Vec<Bytes>) {
        let length: usize = buffers.iter().map(Bytes::len).sum();
        debug_assert_eq!(
            length, key.length,
            "a key must describe all bytes of its piece"
        );
        {
            let mut state = self.state.lock();
            let cached = Cached {
                buffers: buffers.clone(),
                used_at: Cell::new(state.sweeps),
            };
            state.ranges.insert(key, cached);
        }

        // The read's own buffers cannot stay. They can be twice as large as their contents, and a
        // buffer from a local disk would permanently occupy a part of that disk's memory budget for
        // reads.
        let cache = self.clone();
        let is_lagging = UNCOPIED_BYTES.fetch_add(length, Ordering::Relaxed) >= MAX_UNCOPIED_BYTES;
        let fill = move || {
            UNCOPIED_BYTES.fetch_sub(length, Ordering::Relaxed);
            let copies: std::io::Result<_> = buffers
                .iter()
                .map(|bytes| pages::lasting_copy(bytes))
                .collect();
            let ranges = &mut cache.state.lock().ranges;
            match copies {
                Ok(copies) => {
                    if let Some(mut cached) = ranges.peek_mut(&key) {
                        cached.buffers = copies;
                    }
                }
                // If the system has no memory for the copy, the range leaves the cache again.
                Err(_) => drop(ranges.remove(&key)),
            }
        };
        let copied = compute::run(length, fill);
        if is_lagging {
            copied.await;
        }
    }

    /// Records a miss, and returns whether the range should now enter the cache.
    pub fn admits(&self, key: RangeKey) -> bool {
        let mut state = self.state.lock();
        state.misses.is_popular(key, self.limit) && !state.ranges.contains_key(&key)
    }

    /// Evicts ranges until the cache fits beside the running requests. An upload calls this once
    /// for each chunk or stripe, and a download once for each range.
    pub fn yield_to_requests(&self) {
        if !self.is_enabled() {
            return;
        }
        // Leave at least one step (1/32 of the limit) free for the memory that requests reserve
        // before the next call. Rounding to steps also keeps the capacity from changing with each
        // request.
        let step = self.limit.div_ceil(STEPS);
        let taken = self.requests.used().next_multiple_of(step) + step;
        let capacity = whole_steps(self.limit.saturating_sub(taken));
        let mut state = self.state.lock();
        if state.ranges.capacity() != capacity {
            state.ranges.set_capacity(capacity);
        }
    }

    /// Keeps returning the memory of idle ranges to the system, and that of the idle buffers
    /// through which they were read.
    pub async fn release_idle(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SWEEP_EVERY).await;
            let idle = self.sweep();
            // The system takes a while to free many pages, so requests must not wait for that.
            let release = move || {
                drop(idle);
                pages::release_idle();
            };
            compute::run(self.limit, release).await;
        }
    }

    /// Advances the cache's clock. Removes the ranges that have become idle, and returns them.
    fn sweep(&self) -> Vec<(RangeKey, Cached)> {
        let mut state = self.state.lock();
        state.sweeps += 1;
        let now = state.sweeps;
        // Forget old misses too. Otherwise, a rarely read range would enter the cache again and
        // again, and leave it each time before its first hit.
        if now.is_multiple_of(IDLE_SWEEPS) {
            state.misses.forget_older();
        }
        let idle: Vec<RangeKey> = state
            .ranges
            .iter()
            .filter(|(_, cached)| now - cached.used_at.get() >= IDLE_SWEEPS)
            .map(|(key, _)| *key)
            .collect();
        idle.iter()
            .filter_map(|key| state.ranges.remove(key))
            .collect()
    }

    pub fn usage(&self) -> ReadCacheUse {
        ReadCacheUse {
            bytes: self.state.lock().ranges.weight(),
            hit_bytes: self.hit_bytes.load(Ordering::Relaxed),
            missed_bytes: self.missed_bytes.load(Ordering::Relaxed),
        }
    }
}

/// Rounds a capacity down to a multiple of `STEPS`, so that the share for ranges without a hit is a
/// whole number of bytes. Otherwise, each change of the capacity would add a rounding error to that
/// share.
fn whole_steps(bytes: usize) -> u64 {
    ((bytes / STEPS).max(1) * STEPS) as u64
}

#[cfg(test)]
mod tests {
    use domain::ChunkId;

    use super::*;
    use crate::source::holding;

    const RANGE: usize = SHORT_RANGE_BYTES as usize;
    const LIMIT: usize = 64 * RANGE;

    fn cache() -> Arc<ReadCache> {
        Arc::new(ReadCache::new(LIMIT, Memory::new(LIMIT)))
    }

    /// Reads the ranges with these numbers as a get does, and returns the number of hits.
    async fn hits(cache: &Arc<ReadCache>, numbers: Range<u32>) -> usize {
        let mut hits = 0;
        for number in numbers {
            let bytes = [Bytes::from(number.to_le_bytes().repeat(RANGE / 4))];
            let key = RangeKey {
                origin: Origin::Stored(Unit::Chunk(ChunkId::of(b"a chunk"))),
                offset: u64::from(number) * RANGE as u64,
                length: RANGE,
            };
            cache.yield_to_requests();
            match cache.get(&key) {
                Some(found) => {
                    assert!(found == bytes, "piece {number} has other bytes");
                    hits += 1;
                }
                None if cache.admits(key) => cache.insert(key, bytes.into()).await,
                None => {}
            }
            assert!(cache.usage().bytes as usize + cache.requests.used() <= LIMIT);
        }
        hits
    }

    /// Reads the ranges just often enough for them to enter the cache.
    async fn read_often(cache: &Arc<ReadCache>, numbers: Range<u32>) {
        for _ in 0..MISSES_TO_ENTER {
            hits(cache, numbers.clone()).await;
        }
    }

    #[tokio::test]
    async fn ranges_enter_at_their_third_read() {
        let cache = cache();
        for expected in [0, 0, 0, 40] {
            assert_eq!(hits(&cache, 0..40).await, expected);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_range_hits_before_it_is_copied_and_then_releases_its_reservation() {
        // Occupy all compute threads, so that the copy has to wait.
        let threads = std::thread::available_parallelism().unwrap().get();
        let gate = Arc::new(std::sync::Barrier::new(threads + 1));
        for gate in vec![gate.clone(); threads] {
            drop(compute::run(RANGE, move || gate.wait()));
        }

        let cache = cache();
        let key = RangeKey {
            origin: Origin::Stored(Unit::Chunk(ChunkId::of(b"a chunk"))),
            offset: 0,
            length: RANGE,
        };
        let reservation = cache.requests.uploads.reserve(RANGE, 0).await;
        let buffers = vec![holding(reservation, vec![7; RANGE].into())];
        cache.insert(key, buffers).await;
        let early = cache.get(&key).map(|buffers| buffers.concat());
        let reserved = cache.requests.used();
        gate.wait();
        assert!(early == Some(vec![7; RANGE]));
        assert_eq!(reserved, RANGE);

        while cache.requests.used() > 0 {
            tokio::task::yield_now().await;
        }
        assert!(cache.get(&key).unwrap().concat() == vec![7; RANGE]);
    }

    #[tokio::test]
    async fn repeated_scans_neither_enter_nor_evict_popular_ranges() {
        let cache = cache();
        read_often(&cache, 0..30).await;
        read_often(&cache, 100..356).await;
        assert_eq!(cache.usage().bytes as usize, 30 * RANGE);
        assert_eq!(hits(&cache, 0..30).await, 30);
    }

    #[tokio::test]
    async fn a_scan_that_enters_the_cache_does_not_evict_popular_ranges() {
        let cache = cache();
        read_often(&cache, 0..30).await;
        assert_eq!(hits(&cache, 0..30).await, 30);
        for number in 100..356 {
            read_often(&cache, number..number + 1).await;
        }
        assert!(cache.usage().bytes as usize > 50 * RANGE);
        assert_eq!(hits(&cache, 0..30).await, 30);
    }

    #[tokio::test]
    async fn new_popular_ranges_replace_those_that_are_no_longer_read() {
        let cache = cache();
        read_often(&cache, 100..160).await;
        for _ in 0..3 {
            read_often(&cache, 0..20).await;
        }
        assert_eq!(hits(&cache, 0..20).await, 20);
    }

    #[tokio::test]
    async fn the_cache_gives_its_memory_to_requests_and_takes_it_back() {
        let cache = cache();
        let ranges = || cache.usage().bytes as usize / RANGE;
        read_often(&cache, 0..60).await;
        assert_eq!(ranges(), 60);

        let upload = cache.requests.uploads.reserve(32 * RANGE, 0).await;
        cache.yield_to_requests();
        assert_eq!(ranges(), 30);

        drop(upload);
        read_often(&cache, 0..60).await;
        assert_eq!(ranges(), 60);
    }

    #[tokio::test]
    async fn sweeps_remove_only_the_ranges_without_a_recent_hit() {
        let cache = cache();
        read_often(&cache, 0..30).await;
        for sweep in 1..=3 * IDLE_SWEEPS {
            assert_eq!(hits(&cache, 0..10).await, 10);
            let idle = if sweep == IDLE_SWEEPS { 20 } else { 0 };
            assert_eq!(cache.sweep().len(), idle, "sweep {sweep}");
        }
        assert_eq!(cache.usage().bytes as usize, 10 * RANGE);
    }

    #[tokio::test]
    async fn rarely_read_ranges_never_enter() {
        let cache = cache();
        for _ in 0..2 * MISSES_TO_ENTER {
            hits(&cache, 0..10).await;
            assert_eq!(cache.usage().bytes, 0);
            for _ in 0..2 * IDLE_SWEEPS {
                cache.sweep();
            }
        }
    }
}
