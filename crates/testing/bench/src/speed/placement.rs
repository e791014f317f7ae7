//! The cost of one placement in a large cluster, with and without failure domains.

use std::hint::black_box;
use std::time::Instant;

use anyhow::Result;
use domain::placement::topology::{PlacementRequest, Site, place};
use domain::{ChunkId, ClassId};
use harness::report::goal;

use super::{RUNS, median};

const NODES: usize = 1000;
const RACKS: usize = 10;
const CHUNKS: u32 = 2000;

pub fn run() -> Result<()> {
    let (mut plain, mut racks) = (Vec::new(), Vec::new());
    for _ in 0..RUNS {
        plain.push(microseconds(|_| String::new()));
        racks.push(microseconds(|node| format!("rack-{}", node % RACKS)));
    }
    let (plain, racks) = (median(&mut plain), median(&mut racks));
    let value = format!(
        "{racks:.0} µs, {plain:.0} µs without: {:.2} times",
        racks / plain
    );
    goal(
        "1,000 nodes in 10 racks",
        value,
        "at most 1.5 times",
        racks <= 1.5 * plain,
    );
    Ok(())
}

fn microseconds(domain: fn(usize) -> String) -> f64 {
    let labels: Vec<_> = (0..NODES)
        .map(|node| (format!("dn{node}:8080"), domain(node)))
        .collect();
    let (class, weight) = (ClassId::default(), 1);
    let sites: Vec<_> = labels
        .iter()
        .map(|(name, domain)| Site {
            name,
            domain,
            class,
            weight,
        })
        .collect();
    let begun = Instant::now();
    for chunk in 0..CHUNKS {
        let key = ChunkId::of(&chunk.to_le_bytes()).to_hex();
        black_box(place(&key, PlacementRequest { class, copies: 3 }, &sites));
    }
    begun.elapsed().as_secs_f64() * 1e6 / f64::from(CHUNKS)
}
