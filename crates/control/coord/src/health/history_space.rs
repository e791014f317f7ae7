//! Collects the totals from which the space of the buckets' histories is estimated.

use std::collections::BTreeMap;

use domain::record::StorageError;
use health::facts::HistorySpace;
use meta::{Tables, totals};

use crate::core::Core;

pub(super) fn facts(core: &Core, tables: &dyn Tables) -> Result<HistorySpace, StorageError> {
    let totals = totals::totals(tables)?;
    let saved_bytes = meta::compression::totals(tables)?.saved_bytes();
    Ok(HistorySpace {
        logical_bytes: totals.logical_bytes,
        unique_bytes: u128::from(totals.unique_bytes) + u128::from(saved_bytes),
        stored_bytes: totals.stored_bytes,
        free_bytes: free_bytes(core),
    })
}

/// Returns the free space on all file systems. `None` before any node has responded.
fn free_bytes(core: &Core) -> Option<u128> {
    let probes = core.probes.lock();
    let known = probes.values().filter_map(|probe| probe.status.as_ref());
    let free = known.map(|status| {
        (
            status.device,
            status.free_bytes.saturating_sub(status.reserve_bytes),
        )
    });
    let by_device: BTreeMap<_, _> = free.collect();
    by_device
        .into_values()
        .map(u128::from)
        .reduce(|sum, bytes| sum + bytes)
}
