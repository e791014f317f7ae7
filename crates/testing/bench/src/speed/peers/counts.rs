//! Counts the instructions, allocations and system calls of small requests, with callgrind.
//!
//! The counts are sums over all servers. They include the background work of the same time, and
//! no instructions of the kernel. The binary needs its symbols.

use std::collections::HashMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use harness::report::goal;

use super::limits::load;
use super::load::Operation::{self, Delete, Get, Head, Put};
use super::options::count;
use super::rows::{SMALL, until_ready};
use super::stores::{Shape, Store};

/// The reads come first, because puts and deletes cause background work that would be counted with
/// later operations.
const OPERATIONS: [Operation; 4] = [Head, Get, Put, Delete];

/// The goals for the instructions of one HEAD and one GET on one server.
const MAX_INSTRUCTIONS: [u64; 2] = [104_000, 115_000];

/// Number of objects that are read.
const READ_OBJECTS: u64 = 200;

/// The functions of mimalloc that Rust calls to allocate. They do not call each other, so no
/// allocation is counted twice.
const ALLOCATORS: [&str; 3] = [
    "mi_malloc_aligned",
    "mi_zalloc_aligned",
    "mi_realloc_aligned",
];

#[derive(Debug, Default, PartialEq, Eq)]
struct Counts {
    instructions: u64,
    allocations: u64,
    system_calls: u64,
}

pub async fn run() -> Result<()> {
    let servers = count("BENCH_SERVERS", 1)? as usize;
    let store = Store::of_shape(Shape {
        servers,
        has_callgrind: true,
        ..Shape::default()
    })
    .await?;
    measure(&store, servers)
        .await
        .with_context(|| store.log())?;
    store.stop().await
}

async fn measure(store: &Store, servers: usize) -> Result<()> {
    let requests = count("BENCH_REQUESTS", 2000)?;
    ensure!(requests > 0, "BENCH_REQUESTS must be at least 1");
    let send = |operation, objects, requests| {
        let mut load = load(operation, SMALL, 16);
        load.objects = objects;
        load.count = (requests, requests);
        load.run(&store.endpoint)
    };

    // Switching instrumentation on makes Valgrind translate all code again. That can stall the
    // servers long enough to cause an election, so wait until they are ready again.
    store.tell_callgrind("instrumentation on").await?;
    until_ready(store, false).await?;
    for operation in [Put, Head, Get] {
        send(operation, 0..READ_OBJECTS, READ_OBJECTS).await?;
    }
    // Each dump resets the counters, so this one discards the counts of the warm-up.
    store.tell_callgrind("dump").await?;
    for operation in OPERATIONS {
        let objects = match operation {
            Head | Get => 0..READ_OBJECTS,
            _ => READ_OBJECTS..READ_OBJECTS + requests,
        };
        send(operation, objects, requests).await?;
        store.tell_callgrind("dump").await?;
    }

    println!("\n| 4 KiB × 16 | Instructions | Allocations | System calls |\n|---|--:|--:|--:|");
    let mut instructions = Vec::new();
    for (number, operation) in (2..).zip(OPERATIONS) {
        let name = format!("{operation:?}").to_uppercase();
        let mut counts = Counts::default();
        for nth in 0..servers {
            let dump = std::fs::read_to_string(store.path(&format!("callgrind{nth}.{number}")))?;
            if let Some(directory) = std::env::var_os("BENCH_PROFILES") {
                std::fs::create_dir_all(&directory)?;
                let file = format!("callgrind.{name}.{}of{servers}", nth + 1);
                std::fs::write(Path::new(&directory).join(file), &dump)?;
            }
            counts
                .add_dump(&dump)
                .context("invalid dump of callgrind")?;
        }
        ensure!(
            counts.allocations > 0,
            "found no calls of mimalloc: use a binary with symbols"
        );
        println!(
            "| {name} | {} | {:.1} | {:.1} |",
            counts.instructions / requests,
            counts.allocations as f64 / requests as f64,
            counts.system_calls as f64 / requests as f64
        );
        instructions.push((name, counts.instructions / requests));
    }
    for ((name, count), most) in instructions.into_iter().zip(MAX_INSTRUCTIONS) {
        if servers == 1 {
            goal(&name, count, format!("at most {most}"), count <= most);
        } else {
            goal(&name, count, "none for several servers", true);
        }
    }
    Ok(())
}

impl Counts {
    /// Adds a dump with the events `Ir sysCount sysTime`.
    fn add_dump(&mut self, dump: &str) -> Option<()> {
        let mut names = HashMap::new();
        let (mut called, mut clock_reads) = ("", 0);
        for line in dump.lines() {
            match line.split_once('=') {
                Some(("fn" | "cfn", function)) => {
                    // Callgrind gives a function's name only at the first mention of its id. Cut
                    // off suffixes such as the recursion depth.
                    let (id, name) = function.split_once(' ').unwrap_or((function, ""));
                    called = *names.entry(id).or_insert(name.split(['\'', '@']).next()?);
                }
                Some(("calls", calls)) => {
                    let calls = calls.split(' ').next()?.parse::<u64>().ok()?;
                    if ALLOCATORS.contains(&called) {
                        self.allocations += calls;
                    } else if called == "clock_gettime" {
                        clock_reads += calls;
                    }
                }
                _ => {}
            }
        }

        let mut totals = dump.rsplit_once("\ntotals:")?.1.split_whitespace();
        self.instructions += totals.next()?.parse::<u64>().ok()?;
        // Do not count reads of the clock. They are system calls only under Valgrind, which has no
        // vDSO.
        self.system_calls += totals
            .next()?
            .parse::<u64>()
            .ok()?
            .saturating_sub(clock_reads);
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_into_the_allocator_are_allocations() {
        let dump = "fn=(1) mi_malloc_aligned\ncfn=(2) mi_theap_malloc_aligned\ncalls=5 0\n0 50\n\
            fn=(3) main\ncfn=(1)\ncalls=5 0\n0 60\ncfn=(4) mi_free\ncalls=9 0\n0 9\n\
            cfn=(5) mi_realloc_aligned'2\ncalls=2 0\n0 20\n\
            cfn=(6) clock_gettime@@GLIBC_2.17\ncalls=4 0\n0 8\n\ntotals: 900 7 41\n";
        let mut counts = Counts::default();
        counts.add_dump(dump).unwrap();
        let expected = Counts {
            instructions: 900,
            allocations: 7,
            system_calls: 3,
        };
        assert_eq!(counts, expected);
        assert_eq!(counts.add_dump("fn=(1) main\n"), None);
    }
}
