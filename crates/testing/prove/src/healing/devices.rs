//! Devices that fail behind the page cache, in the simulator (see [`simtest::disk_run`]).

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};
use simtest::disk_run::run_disks;
use testkit::entropy::first_seed;

use crate::report::number;

/// Runs the section.
pub fn run(quick: bool) -> Result<()> {
    let seeds = first_seed()..first_seed() + if quick { 2 } else { 200 };
    let mut counts = BTreeMap::<String, u64>::new();
    for seed in seeds.clone() {
        for fault in run_disks(seed).map_err(|what| {
            anyhow!("{what}\nagain: KVFS_SEED={seed} cargo xtask prove healing devices")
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
