//! Devices that fail behind the page cache, in the simulator (see [`simtest::disk_run`]).

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};
use harness::Scale;
use harness::report::number;
use simtest::disk_run::run_disks;

use crate::support::seeds;

#[test]
fn failing_devices_are_never_reported_safe() -> Result<()> {
    run(Scale::Test)
}

#[test]
#[ignore = "soak test"]
fn failing_devices_are_never_reported_safe_soak() -> Result<()> {
    run(Scale::Soak)
}

fn run(scale: Scale) -> Result<()> {
    let seeds = seeds(if scale.is_small() { 2 } else { 200 });
    let mut counts = BTreeMap::<String, u64>::new();
    for seed in seeds.clone() {
        for fault in run_disks(seed).map_err(|what| {
            anyhow!("{what}\nagain: KVFS_SEED={seed} cargo xtask soak healing::devices")
        })? {
            *counts.entry(fault).or_default() += 1;
        }
    }
    number("runs without a wrong \"safe\"", seeds.count());
    for (fault, count) in counts {
        number(&fault, count);
    }
    Ok(())
}
