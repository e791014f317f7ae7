//! Divides the memory of a server among its buffers and caches.
//!
//! Bodies get up to half, and the cache of the metadata a quarter. The write buffers of the
//! metadata and background work get an eighth each. Unused buffers (`api::pages`) have no share of
//! their own, because they are what bodies and background work have released.

use bootstrap::{sizes, system};
use dn::BackgroundMemory;

use super::role_reader::RoleReader;

const MIB: u64 = 1 << 20;

/// Bodies need two of the largest chunks.
const LEAST: u64 = 64 * MIB;

/// More bodies would only wait for the disk, until their writes time out.
const BODIES_OF_A_DISK: u64 = 256 * MIB;

/// A server on its own has the bodies of at least this many disks. With fewer, eight uploads hash
/// their chunks in groups that are too small. Its writes have no timeout of the network.
const LEAST_DISKS_ALONE: usize = 3;

/// Reads `KVFS_MEMORY`, and derives the settings of its parts unless they are given. Returns the
/// part for background work, which has no setting.
pub fn divide(reader: &mut RoleReader, disks: usize) -> BackgroundMemory {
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
    for (name, bytes) in shares(memory, disks) {
        if reader.given(name).is_none() {
            let name = reader.role.variable(name);
            reader.reader.inherit(&name, bytes.to_string(), &variable);
        }
    }
    BackgroundMemory::new((memory / 8) as usize)
}

/// Returns the default for a machine or container. Most of a large one stays for the page cache.
fn default_of(usable: u64) -> u64 {
    let share = (usable / 8).clamp(512 * MIB, 8192 * MIB);
    share.min(usable / 2).max(LEAST) / MIB * MIB
}

fn shares(memory: u64, disks: usize) -> [(&'static str, u64); 2] {
    let bodies = (memory / 2).min(BODIES_OF_A_DISK * disks.max(1) as u64);
    [("BODY_BUDGET", bodies), ("TABLE_CACHE_BYTES", memory / 4)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_follow_the_memory_and_the_disks() {
        // (MiB of the machine, disks, MiB of bodies and of the cache)
        for (usable, disks, expected) in [
            (100, 1, [32, 16]),
            (256, 4, [64, 32]),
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
