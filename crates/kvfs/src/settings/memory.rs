//! Divides the memory of a server among its buffers and caches.
//!
//! *Bodies*, the object data of running requests, get up to half, and the cache of the metadata a
//! quarter, or an eighth on a small server. The write buffers of the metadata get half as much as
//! that cache, and background work gets an eighth. The pool of free buffers (`platform::pages`) has
//! no share of its own, because it only holds what bodies and background work have released. The
//! read cache uses the part of the first half that bodies do not need at the moment.

use bootstrap::{sizes, system};
use dn::BackgroundMemory;

use super::role_reader::RoleReader;

const MIB: u64 = 1 << 20;

/// Minimum memory of a server. The half for request bodies must hold two of the largest chunks.
const LEAST: u64 = 64 * MIB;

/// Below this memory, the cache of the metadata gets only an eighth. The program's code, the index
/// of the chunks and the memory that the allocator keeps for a second have no share, but together
/// take about 120 MiB under load. The kernel's page cache, which can shrink, serves the rest.
const SMALL: u64 = 512 * MIB;

/// Maximum memory for request bodies, for each disk of the server. More data would only queue up
/// for the disk, until its writes time out.
const BODIES_OF_A_DISK: u64 = 256 * MIB;

/// A single server gets at least the body memory of this many disks. With less, eight concurrent
/// uploads would have too few chunks in memory to hash them in parallel. The longer queue at the
/// disk does no harm, because only writes over the network time out.
const LEAST_DISKS_ALONE: usize = 3;

/// Minimum size of the read cache. A smaller cache would hold too little to be worth the memory of
/// a small container.
const LEAST_READ_CACHE: u64 = 256 * MIB;

/// The parts of the memory that have no setting of their own.
pub struct Derived {
    pub background: BackgroundMemory,
    /// The limit for the read cache and the bodies together, or 0 if there is no read cache.
    pub cache_limit_bytes: usize,
}

/// Reads `KVFS_MEMORY`, and derives the settings of its parts unless they are given.
pub fn divide(reader: &mut RoleReader, disks: usize) -> Derived {
    let variable = reader.role.variable("MEMORY");
    let usual = default_of(system::usable_memory().unwrap_or(1024 * MIB));
    if reader.given("MEMORY").is_none() {
        reader
            .reader
            .inherit(&variable, usual.to_string(), &variable);
    }
    let parse = |text: &str| sizes::parse(text).ok().filter(|bytes| *bytes >= LEAST);
    let memory = reader.optional("MEMORY", "a size of at least 64MiB", parse);
    let memory = memory.unwrap_or(usual);

    let disks = match reader.given("JOIN") {
        Some(_) => disks,
        None => disks.max(LEAST_DISKS_ALONE),
    };
    let given_budget = reader
        .given("BODY_BUDGET")
        .and_then(|text| sizes::parse(&text).ok());
    for (name, bytes) in shares(memory, disks) {
        if reader.given(name).is_none() {
            let name = reader.role.variable(name);
            reader.reader.inherit(&name, bytes.to_string(), &variable);
        }
    }
    Derived {
        background: BackgroundMemory::new((memory / 8) as usize),
        cache_limit_bytes: cache_limit(memory, given_budget) as usize,
    }
}

/// Returns the limit for the read cache and the bodies together. An operator who has limited the
/// memory for bodies does not expect a cache to exceed that limit.
fn cache_limit(memory: u64, given_budget: Option<u64>) -> u64 {
    let limit = (memory / 2).min(given_budget.unwrap_or(u64::MAX));
    if limit < LEAST_READ_CACHE { 0 } else { limit }
}

/// Returns the default of `KVFS_MEMORY` for a machine or container with `usable` bytes. On a large
/// machine, most memory is left to the page cache.
fn default_of(usable: u64) -> u64 {
    let share = (usable / 8).clamp(512 * MIB, 8192 * MIB);
    share.min(usable / 2).max(LEAST) / MIB * MIB
}

fn shares(memory: u64, disks: usize) -> [(&'static str, u64); 2] {
    let bodies = (memory / 2).min(BODIES_OF_A_DISK * disks.max(1) as u64);
    let tables = if memory < SMALL {
        (memory / 8).max(LEAST / 4)
    } else {
        memory / 4
    };
    [("BODY_BUDGET", bodies), ("TABLE_CACHE_BYTES", tables)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_containers_have_no_read_cache() {
        // (MiB of the machine, of a given body budget, and of the read cache)
        for (usable, budget, expected) in [
            (256, None, 0),
            (1000, None, 0),
            (1024, None, 256),
            (32 << 10, None, 2048),
            (32 << 10, Some(300), 300),
            (32 << 10, Some(128), 0),
        ] {
            let limit = cache_limit(default_of(usable * MIB), budget.map(|mib| mib * MIB));
            assert_eq!(limit / MIB, expected, "{usable} MiB, {budget:?}");
        }
    }

    #[test]
    fn shares_follow_the_memory_and_the_disks() {
        // (MiB of the machine, disks, MiB of bodies and of the cache)
        for (usable, disks, expected) in [
            (100, 1, [32, 16]),
            (256, 4, [64, 16]),
            (512, 4, [128, 32]),
            (2048, 4, [256, 128]),
            (32 << 10, 0, [256, 1024]),
            (32 << 10, 12, [2048, 1024]),
            (1 << 20, 60, [4096, 2048]),
        ] {
            let found = shares(default_of(usable * MIB), disks).map(|(_, bytes)| bytes / MIB);
            assert_eq!(found, expected, "{usable} MiB, {disks} disks");
        }
    }
}
