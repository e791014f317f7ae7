//! Devices that fail behind the page cache, in the simulator (see [`sim::disk_run`]).

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};
use sim::disk_run::run_disks;

use crate::report::number;

/// Runs the section.
pub fn run(quick: bool) -> Result<()> {
    let seeds = if quick { 6 } else { 200 };
    let mut counts = BTreeMap::<String, u64>::new();
    for seed in 0..seeds {
        for fault in run_disks(seed).map_err(|what| anyhow!("seed {seed}: {what}"))? {
            *counts.entry(fault).or_default() += 1;
        }
    }
    number("runs without a wrong \"safe\"", seeds);
    for (fault, count) in counts {
        number(&fault, count);
    }
    Ok(())
}
