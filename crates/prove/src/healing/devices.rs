//! Devices that fail behind the page cache, in the simulator (see [`sim::disk_run`]).

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};
use sim::disk_run::run_disks;

use crate::report::number;

/// Runs the section. The variable `KVFS_FIRST_SEED` skips the seeds before it.
pub fn run(quick: bool) -> Result<()> {
    let first = std::env::var("KVFS_FIRST_SEED").map_or(Ok(0), |first| first.parse());
    let seeds = first.context("KVFS_FIRST_SEED is not a number")?..if quick { 6 } else { 200 };
    let mut counts = BTreeMap::<String, u64>::new();
    for seed in seeds.clone() {
        for fault in run_disks(seed).map_err(|what| anyhow!("seed {seed}: {what}"))? {
            *counts.entry(fault).or_default() += 1;
        }
    }
    number("runs without a wrong \"safe\"", seeds.count());
    for (fault, count) in counts {
        number(&fault, count);
    }
    Ok(())
}
