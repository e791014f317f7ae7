//! `kvfs bench placement`: measures how fast nodes are chosen for chunks, for several cluster
//! sizes, with and without racks and weights.

use std::hint::black_box;

use anyhow::{Result, ensure};
use domain::ChunkId;
use domain::placement::topology::{PlacementRequest, Site, place};
use serde::Serialize;

use super::{Effort, Task, per_second, table};
use crate::session::Session;

/// Number of different keys to place.
const KEYS: u32 = 1024;

#[derive(Debug, Serialize)]
struct PlacementResult {
    op: &'static str,
    nodes: usize,
    per_second: f64,
}

/// Places chunks on each number of nodes: equal nodes, racks of four nodes, and weights from 1 to
/// 4.
pub fn run(session: &mut Session<'_>, nodes: &[usize], effort: Effort) -> Result<()> {
    let mut rows = Vec::new();
    for &count in nodes {
        ensure!(
            (1..=1000).contains(&count),
            "invalid number of nodes {count}: expected 1 to 1000"
        );
        let names: Vec<_> = (1..=count)
            .map(|number| format!("dn{number}:8080"))
            .collect();
        let racks: Vec<_> = (0..count)
            .map(|number| format!("rack-{}", number / 4))
            .collect();

        let sites = |labelled: bool, weighted: bool| -> Vec<Site<'_>> {
            let site = |i: usize| Site {
                name: &names[i],
                domain: if labelled { &racks[i] } else { "" },
                class: Default::default(),
                weight: if weighted { 1 + i as u32 % 4 } else { 1 },
            };
            (0..count).map(site).collect()
        };
        let ops = [
            ("plain", sites(false, false)),
            ("racks", sites(true, false)),
            ("weights", sites(false, true)),
        ];

        let mut tasks = ops.each_ref().map(|(_, sites)| Placing {
            keys: keys(),
            next: 0,
            sites,
        });
        let speeds = per_second(&mut tasks, effort);
        rows.extend(
            ops.iter()
                .zip(speeds)
                .map(|((op, _), speed)| PlacementResult {
                    op,
                    nodes: count,
                    per_second: speed.round(),
                }),
        );
    }

    session.show(&rows, |out, rows| {
        let head = ["op", "nodes", "per second"].map(String::from).to_vec();
        let line = |row: &PlacementResult| {
            vec![
                row.op.to_string(),
                row.nodes.to_string(),
                format!("{:.0}", row.per_second),
            ]
        };
        table(
            out,
            &std::iter::once(head)
                .chain(rows.iter().map(line))
                .collect::<Vec<_>>(),
        )
    })
}

fn keys() -> Vec<String> {
    (0..KEYS)
        .map(|number| ChunkId::of(&number.to_be_bytes()).to_hex())
        .collect()
}

struct Placing<'a> {
    keys: Vec<String>,
    next: usize,
    sites: &'a [Site<'a>],
}

impl Task for Placing<'_> {
    fn step(&mut self) -> u64 {
        self.next = (self.next + 1) % self.keys.len();
        black_box(place(
            &self.keys[self.next],
            PlacementRequest {
                copies: 3,
                ..PlacementRequest::default()
            },
            black_box(self.sites),
        ));
        1
    }
}
