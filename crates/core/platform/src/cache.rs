//! Caches of a limited size that behave the same in each run of a simulation.
//!
//! The library `quick_cache` chooses what to evict, with a variant of CLOCK-Pro that resists scans.
//! It remembers evicted entries by their hash, so a random hasher would make that choice random.
//! Its caches with their own locks are not used, because their number of shards depends on the
//! machine. The owner of a cache puts it into a lock of [`crate::sync`].

use std::hash::{BuildHasherDefault, DefaultHasher, Hash, RandomState};

use quick_cache::Options;
pub use quick_cache::{OptionsBuilder, UnitWeighter, Weighter};

/// A cache with a fixed hasher. `W` gives each entry a weight, which is 1 by default.
pub type Cache<K, V, W = UnitWeighter> =
    quick_cache::unsync::Cache<K, V, W, BuildHasherDefault<DefaultHasher>>;

/// A cache for keys that clients choose. Its hasher is random, because a client could otherwise
/// slow it down with keys that collide. In return, it does not remember evicted entries.
pub type UntrustedCache<K, V, W> = quick_cache::unsync::Cache<K, V, W, RandomState>;

/// Creates a cache whose entries weigh at most `capacity` together.
pub fn new<K: Eq + Hash, V, W: Weighter<K, V>>(capacity: u64, weighter: W) -> Cache<K, V, W> {
    with_options(OptionsBuilder::new().weight_capacity(capacity), weighter)
}

/// Like [`new`], for keys that clients choose.
pub fn untrusted<K: Eq + Hash, V, W: Weighter<K, V>>(
    capacity: u64,
    weighter: W,
) -> UntrustedCache<K, V, W> {
    let mut options = OptionsBuilder::new();
    options.weight_capacity(capacity).ghost_allocation(0.0);
    UntrustedCache::with_options(
        finish(&mut options),
        weighter,
        RandomState::new(),
        Default::default(),
    )
}

/// Creates a cache with these options.
///
/// # Panics
///
/// Panics if the options have no capacity.
pub fn with_options<K: Eq + Hash, V, W: Weighter<K, V>>(
    options: &mut OptionsBuilder,
    weighter: W,
) -> Cache<K, V, W> {
    Cache::with_options(
        finish(options),
        weighter,
        Default::default(),
        Default::default(),
    )
}

fn finish(options: &mut OptionsBuilder) -> Options {
    options.shards(1).build().expect("the capacity is set")
}

#[cfg(test)]
mod tests {
    use std::hash::BuildHasher;

    use super::*;

    fn hits<B: BuildHasher>(
        mut cache: quick_cache::unsync::Cache<u64, (), UnitWeighter, B>,
    ) -> Vec<bool> {
        let request = |nth: u64| {
            let key = nth * nth % 1009 % 300;
            let is_hit = cache.get(&key).is_some();
            if !is_hit {
                cache.insert(key, ());
            }
            is_hit
        };
        (0..20_000).map(request).collect()
    }

    #[test]
    fn the_same_requests_have_the_same_hits() {
        let fixed = [(); 2].map(|()| hits(new(100, UnitWeighter)));
        let random = [(); 2].map(|()| hits(untrusted(100, UnitWeighter)));
        for [first, second] in [fixed, random] {
            assert!(first.contains(&true) && first[10_000..].contains(&false));
            assert!(first == second);
        }
    }
}
