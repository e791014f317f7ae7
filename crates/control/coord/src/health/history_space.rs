//! Collects the totals from which the space of the buckets' histories is estimated.

use std::collections::BTreeMap;

use domain::record::StorageError;
use health::facts::HistorySpace;
use meta::{Tables, feed, totals, usage};

use crate::core::Core;

pub(super) fn facts(core: &Core, tables: &dyn Tables) -> Result<HistorySpace, StorageError> {
    let totals = totals::totals(tables)?;
    let saved_bytes = meta::compression::totals(tables)?.saved_bytes();
    let mut excess_bytes = 0;
    for (bucket, feed) in feed::all(tables)? {
        if !feed.is_closed && feed.rule.keeps_data {
            let current = usage::of_bucket(tables, &bucket)?.usage.bytes();
            excess_bytes += u128::from(feed.kept_bytes).saturating_sub(current);
        }
    }
    Ok(HistorySpace {
        excess_bytes,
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
