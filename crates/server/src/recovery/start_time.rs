//! Chooses the time at which a recovery or a restore begins its generation.
//!
//! The number of the new generation and its first log index derive from that time. Both must be
//! above all earlier ones even if this server's clock is behind. Otherwise the disks and the other
//! servers would take the new metadata for an old one, and refuse it.

use membership::generations::Lineage;

use crate::peers::network::Network;
use crate::process::environment::Platform;
use crate::recovery::generation;

/// Returns the wall clock time, or a later time if some server has already used its generation.
/// `last_index` is the end of the log of any metadata that was read from the disks.
pub fn of_new_generation(platform: &Platform, network: &Network, last_index: u64) -> u64 {
    // The real store counts too, because the servers of a drill would join a later generation.
    let others = generation::non_peer_servers(network).into_iter();
    let others = others.map(|(_, other)| Lineage::of(&other).generation);
    let mut latest_generation = others.fold(last_index >> 16, u64::max);
    for report in network.reports().into_values() {
        let used_generations = [
            report.lineage.map(|lineage| lineage.generation),
            report.stopped_for.map(|promise| promise.generation),
            report.log.map(|log| log.index >> 16),
        ];
        latest_generation = used_generations
            .into_iter()
            .flatten()
            .fold(latest_generation, u64::max);
    }
    let earliest_ms = consensus::restored_at_ms(latest_generation + 1);
    platform.clock.wall_ms().max(earliest_ms)
}
