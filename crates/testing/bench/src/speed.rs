//! The speed of the store, compared with the machine: `cargo xtask bench speed::`.
//!
//! Absolute numbers of a shared machine mean little. So each benchmark also measures a limit of the
//! machine with the same client, right before the store: a bare HTTP server that stores nothing, or
//! three programs that only write to the disk. The results are ratios, the median of three runs.

mod apply;
mod bare_server;
mod disk;
mod growth;
mod peers;
mod placement;
mod sync;

use std::time::Duration;

use anyhow::Result;
use cli::bench::native::Measured;
use client::Native;
use harness::measure::{SMALL, measure_for, median};
use harness::report::{goal, number};
use harness::scenario::block_on;
use harness::{RoleCluster, Shape};
use needs::Need;

use self::bare_server::BareServer;
use self::peers::{Setup, counts, full_disks, limits, log_replicas, millions, six_disks, sizes};
use crate::benchmark::Benchmark;

pub use bare_server::serve;

/// Number of times that each measurement is made. The median is reported.
const RUNS: usize = 3;

/// Returns the benchmarks of this group.
pub fn benchmarks() -> Vec<Benchmark> {
    of_requests().into_iter().chain(others()).collect()
}

fn of_requests() -> Vec<Benchmark> {
    vec![
        Benchmark::new("speed::one", "one server, and other stores", || {
            block_on(peers::compare(Setup::One))
        }),
        Benchmark::new("speed::three", "three servers, and other stores", || {
            peers::with_own_network("three", || block_on(peers::compare(Setup::Three)))
        })
        .needs(&[Need::Namespaces]),
        Benchmark::new("speed::coded", "three servers with 4+2, and MinIO", || {
            peers::with_own_network("coded", || block_on(peers::compare(Setup::Coded)))
        })
        .needs(&[Need::Namespaces]),
        Benchmark::new("speed::six", "one server with 4+2, and MinIO", || {
            peers::with_own_network("six", || block_on(peers::compare(Setup::SixDisks)))
        })
        .needs(&[Need::Namespaces]),
        Benchmark::new("speed::no_tls", "4+2 and MinIO, without any TLS", || {
            peers::with_own_network("no_tls", || block_on(peers::compare(Setup::CodedPlain)))
        })
        .needs(&[Need::Namespaces]),
        Benchmark::new(
            "speed::all_tls",
            "4+2 and MinIO, with TLS on all links",
            || peers::with_own_network("all_tls", || block_on(peers::compare(Setup::CodedTls))),
        )
        .needs(&[Need::Namespaces]),
        Benchmark::new(
            "speed::compression",
            "kvfs and MinIO, with and without compression",
            peers::compression::run,
        ),
        Benchmark::new("speed::replication", "two sites, and MinIO", || {
            block_on(peers::replication::run())
        })
        .needs(&[Need::Program("minio"), Need::Program("mc")]),
        Benchmark::new("speed::apply", "a put among 180 disks", apply::run),
        Benchmark::new("speed::encrypted", "gets with SSE", || {
            block_on(limits::encrypted())
        }),
    ]
}

fn others() -> Vec<Benchmark> {
    vec![
        Benchmark::new("speed::jobs", "restic and pyarrow", peers::compare_jobs)
            .needs(&[Need::Program("restic")]),
        Benchmark::new("speed::clients", "features through real clients", || {
            peers::with_own_network("clients", || block_on(peers::clients::run()))
        })
        .needs(&[
            Need::Namespaces,
            Need::Program("minio"),
            Need::Program("mc"),
            Need::Program("aws"),
            Need::Program("rclone"),
            Need::Program("s5cmd"),
        ]),
        Benchmark::new("speed::counts", "the work of a small request", || {
            block_on(counts::run())
        })
        .needs(&[Need::Program("valgrind")]),
        Benchmark::new("speed::slow_disks", "syncs of 8 ms", || {
            block_on(limits::slow_disks())
        }),
        Benchmark::new("speed::long_links", "a round trip of 20 ms", || {
            block_on(limits::long_links())
        }),
        Benchmark::new("speed::idle", "the writes of an idle server", || {
            block_on(limits::idle())
        }),
        Benchmark::new(
            "speed::tls",
            "one server with TLS, and other stores",
            || block_on(peers::compare(Setup::Tls)),
        ),
        Benchmark::new("speed::growth", "a store at ten times its size", || {
            block_on(growth::run())
        }),
        Benchmark::new(
            "speed::millions",
            "a server with 10 million objects",
            || block_on(millions::run()),
        ),
        Benchmark::new("speed::stripes", "a scale model of a large store", || {
            block_on(peers::stripes::run())
        }),
        Benchmark::new("speed::search", "searches with `kvfs ls`", || {
            block_on(peers::search::run())
        }),
        Benchmark::new("speed::fork", "a fork of a million objects", || {
            block_on(millions::fork())
        }),
        Benchmark::new(
            "speed::slow_backup",
            "puts beside a slowly read backup",
            || block_on(millions::slow_backup()),
        ),
        Benchmark::new(
            "speed::little_memory",
            "64 large transfers in 256 MiB",
            || block_on(sizes::little_memory()),
        ),
        Benchmark::new(
            "speed::placement",
            "placement with 1,000 nodes",
            placement::run,
        ),
        Benchmark::new(
            "speed::sync",
            "10,000 small files, and other clients",
            || block_on(sync::run()),
        )
        .needs(&[Need::Program("rclone"), Need::Program("mc")]),
        Benchmark::new("speed::backup", "a backup and a fill, and rclone", || {
            block_on(peers::backup::run())
        })
        .needs(&[Need::Program("rclone")]),
        Benchmark::new("speed::small", "objects of 4 KiB", || block_on(small())),
        Benchmark::new("speed::large", "objects of 64 MiB", || block_on(large())),
        Benchmark::new(
            "speed::coordinators",
            "objects of 4 KiB with three coordinators",
            || block_on(coordinators()),
        ),
    ]
}

/// Returns the benchmarks on modelled hard disks.
pub fn on_hard_disks() -> Vec<Benchmark> {
    const NEEDS: &[Need] = &[Need::Namespaces, Need::Mounts, Need::HardDisks];
    vec![
        Benchmark::new("speed::hard_fill", "fills an aged store", || {
            peers::with_own_network("hard_fill", || block_on(full_disks::fill()))
        })
        .needs(NEEDS),
        Benchmark::new("speed::hard_reboot", "a start on a cold disk", || {
            peers::with_own_network("hard_reboot", || block_on(full_disks::reboot()))
        })
        .needs(NEEDS),
        Benchmark::new("speed::hard_rolling", "a rolling restart", || {
            peers::with_own_network("hard_rolling", || block_on(full_disks::rolling_restart()))
        })
        .needs(NEEDS),
        Benchmark::new("speed::hard_passes", "gets beside passes", || {
            peers::with_own_network("hard_passes", || block_on(full_disks::beside_passes()))
        })
        .needs(NEEDS),
        Benchmark::new("speed::hard_peers", "six disks, and MinIO", || {
            peers::with_own_network("hard_peers", || block_on(six_disks::compare()))
        })
        .needs(NEEDS),
        Benchmark::new("speed::hard_tails", "the cost of the log's tails", || {
            peers::with_own_network("hard_tails", || block_on(log_replicas::compare()))
        })
        .needs(&[
            Need::Namespaces,
            Need::Mounts,
            Need::HardDisks,
            Need::Program("minio"),
        ]),
    ]
}

/// The measurements of one kind of request: the store's rate in each run, and its ratio to the
/// machine's limit.
#[derive(Default)]
struct Ratio {
    of_limit: Vec<f64>,
    rates: Vec<f64>,
}

impl Ratio {
    fn add(&mut self, rate: f64, limit: f64) {
        self.of_limit.push(rate / limit);
        self.rates.push(rate);
    }

    /// Prints the medians next to the ratio that is required.
    fn show(mut self, name: &str, unit: &str, required: f64) {
        let (ratio, rate) = (median(&mut self.of_limit), median(&mut self.rates));
        let value = format!("{rate:.0} {unit}, {:.1} % of the limit", ratio * 100.0);
        let limit = format!("at least {:.1} %", required * 100.0);
        goal(name, value, limit, ratio >= required);
    }
}

/// Measures puts, gets, and repeated gets of objects that were read before, for four seconds each.
async fn measure(native: &Native, load: (u64, usize), is_bare: bool) -> Result<[Measured; 3]> {
    measure_for(Duration::from_secs(4), native, load, is_bare).await
}

async fn small() -> Result<()> {
    let mut ratios: [Ratio; 4] = Default::default();
    for _ in 0..RUNS {
        let bare = BareServer::start().await?;
        let [limit_put, limit_get, _] = measure(&bare.native, (SMALL, 16), true).await?;
        drop(bare);

        let home = tempfile::tempdir()?;
        let fleet = RoleCluster::hosted(3).start(home.path()).await?;
        for (connections, at) in [(16, 0), (64, 2)] {
            let found = measure(fleet.native(), (SMALL, connections), false).await?;
            ratios[at].add(found[0].per_second, limit_put.per_second);
            ratios[at + 1].add(found[2].per_second, limit_get.per_second);
        }
    }
    let [put_16, get_16, put_64, get_64] = ratios;
    put_16.show("put, 16 connections", "a second", 0.048);
    put_64.show("put, 64 connections", "a second", 0.075);
    get_16.show("get, 16 connections", "a second", 0.2);
    get_64.show("get, 64 connections", "a second", 0.2);
    Ok(())
}

async fn large() -> Result<()> {
    let load = (64 << 20, 16);
    let (mut puts, mut gets) = (Ratio::default(), Ratio::default());
    for _ in 0..RUNS {
        let home = tempfile::tempdir()?;
        let writers = disk::three_writers(home.path())?;
        let bare = BareServer::start().await?;
        let [_, limit_get, _] = measure(&bare.native, load, true).await?;
        drop(bare);

        let fleet = RoleCluster::hosted(3).start(home.path()).await?;
        let found = measure(fleet.native(), load, false).await?;
        puts.add(found[0].mib_per_second, writers);
        gets.add(found[2].mib_per_second, limit_get.mib_per_second);
    }
    puts.show("put", "MiB/s", 0.9);
    gets.show("get, second read", "MiB/s", 0.42);
    Ok(())
}

async fn coordinators() -> Result<()> {
    let (mut puts, mut gets) = (Ratio::default(), Ratio::default());
    for _ in 0..RUNS {
        let bare = BareServer::start().await?;
        let [limit_put, limit_get, _] = measure(&bare.native, (SMALL, 16), true).await?;
        drop(bare);

        let home = tempfile::tempdir()?;
        let shape = Shape {
            coords: 3,
            edges: 1,
            nodes: 3,
        };
        let group = RoleCluster::of(shape).start(home.path()).await?;
        let found = measure(&group.natives[0], (SMALL, 16), false).await?;
        puts.add(found[0].per_second, limit_put.per_second);
        gets.add(found[2].per_second, limit_get.per_second);
    }
    number("connections", 16);
    puts.show("put", "a second", 0.018);
    gets.show("get", "a second", 0.08);
    Ok(())
}
