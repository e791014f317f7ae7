//! Decides which reads use the page cache. A long range of a chunk enters the cache only when it is
//! read a second time, and only at a limited rate (ADR 176).
//!
//! A direct read from an SSD takes as much processor time as a read from the cache, and filling the
//! cache takes more than twice as much. So caching only pays off for data that is read often.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use platform::rate_limit::RateLimiter;
use platform::sync::Mutex;

use crate::blocks::Verified;
use crate::layout::Cache;

/// Shorter reads always use the cache.
pub const LONG_BYTES: usize = 1 << 20;

/// Maximum rate at which reads of long ranges from one disk may fill the page cache, in bytes per
/// second.
const FILL_RATE: u64 = 16 << 20;

/// The maximum burst, expressed as time at `FILL_RATE`.
const BURST: Duration = Duration::from_millis(250);

/// Decides which reads from one disk use the page cache.
#[derive(Default)]
pub struct Caching {
    limiter: Mutex<RateLimiter>,
    /// Whether the kernel has ever reported a range as cached. Some file systems never do, so a
    /// report of "not cached" is trusted only after the first hit.
    has_hits: AtomicBool,
}

impl Caching {
    /// Decides whether these blocks of a chunk are read through the page cache. `probe` asks the
    /// kernel whether the blocks are cached.
    pub fn choose(
        &self,
        chunk: &Verified,
        blocks: &Range<u32>,
        now: Duration,
        probe: impl FnOnce() -> bool,
    ) -> Cache {
        let is_repeated = chunk.read.contains(blocks);
        chunk.read.insert(blocks);
        if blocks.len() < LONG_BYTES {
            return Cache::Fill;
        }
        if chunk.cached.contains(blocks) {
            let is_hit = probe();
            let had_hits = self.has_hits.fetch_or(is_hit, Ordering::Relaxed);
            if is_hit || !had_hits {
                return Cache::Fill;
            }
            chunk.cached.remove(blocks);
            return Cache::Bypass;
        }
        let mut limiter = self.limiter.lock();
        if !is_repeated || limiter.free_at(FILL_RATE) >= now + BURST {
            return Cache::Bypass;
        }
        limiter.reserve(now, blocks.len() as u64, FILL_RATE);
        chunk.cached.insert(blocks);
        Cache::Fill
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_long_reads_enter_the_cache_at_its_rate() {
        let (caching, chunk) = (Caching::default(), Verified::new(&vec![0; 16 << 20]));
        let cached_of_16 = |length: u32, second, is_hit| {
            let now = Duration::from_secs(second);
            let reads = (0..16).map(|mib| {
                caching.choose(&chunk, &(mib << 20..(mib << 20) + length), now, || is_hit)
            });
            reads.filter(|cache| matches!(cache, Cache::Fill)).count()
        };
        assert_eq!(cached_of_16(256 << 10, 0, false), 16);
        let counts = [0, 0, 0, 1, 2, 3].map(|second| cached_of_16(1 << 20, second, false));
        assert_eq!(counts, [0, 4, 4, 8, 12, 16], "without a working probe");
        assert_eq!(cached_of_16(1 << 20, 4, true), 16);
        assert_eq!(cached_of_16(1 << 20, 5, false), 0, "after an eviction");
        assert_eq!(cached_of_16(1 << 20, 6, true), 4);
    }
}
