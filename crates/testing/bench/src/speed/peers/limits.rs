//! Compares kvfs with itself, on hardware that this machine lacks: slow disks and long links.

use std::time::Duration;

use anyhow::Result;
use harness::report::goal;

use super::load::Operation::{Get, Put};
use super::load::{Load, Operation};
use super::options::count;
use super::rows::{LARGE, until_ready};
use super::stores::{Shape, Store};
use crate::speed::{RUNS, median};

const LENGTH: Duration = Duration::from_secs(3);

/// Time in which a load reaches its steady state.
const WARM_UP: Duration = Duration::from_secs(1);

pub(super) fn load(operation: Operation, size: u64, connections: usize) -> Load {
    Load {
        operation,
        size,
        connections,
        objects: 0..u64::MAX,
        count: (connections as u64, u64::MAX),
        length: LENGTH,
        is_bare: false,
    }
}

pub(super) async fn start(shape: Shape) -> Result<Store> {
    let store = Store::of_shape(shape).await?;
    until_ready(&store, false).await?;
    Ok(store)
}

/// Returns the mean time of a request of `single` in ms, while `others` runs.
async fn ms_beside(store: &Store, single: Load, mut others: Load) -> Result<f64> {
    others.length += WARM_UP;
    let measured = async {
        // waits: for a steady load, for which there is no signal
        tokio::time::sleep(WARM_UP).await;
        single.run(&store.endpoint).await
    };
    let (measured, _) = tokio::try_join!(measured, others.run(&store.endpoint))?;
    Ok(1e3 / measured.per_second)
}

/// States the goal for the ratio `first / second`. A `wanted` above 1 is a maximum, and any other
/// is a minimum.
pub(super) fn compare(name: &str, [first, second]: [f64; 2], unit: &str, wanted: f64) {
    let ratio = first / second;
    let value = format!("{ratio:.2} times: {first:.2} and {second:.2} {unit}");
    if wanted > 1.0 {
        goal(name, value, format!("at most {wanted}"), ratio <= wanted);
    } else {
        goal(name, value, format!("at least {wanted}"), ratio >= wanted);
    }
}

/// Measures puts while each sync of a data disk takes 8 ms.
pub async fn slow_disks() -> Result<()> {
    let with = |disks| Shape {
        disks,
        has_slow_disks: true,
        ..Shape::default()
    };
    let mut empty = [0.0; 2];
    for (ms, disks) in empty.iter_mut().zip([6, 3]) {
        let store = start(with(disks)).await?;
        *ms = ms_beside(&store, load(Put, 0, 1), load(Put, 100 << 10, 64)).await?;
        store.stop().await?;
    }
    compare(
        "an empty put beside 64 writers, six disks against three",
        empty,
        "ms",
        2.0,
    );

    let (store, mut rates) = (start(with(12)).await?, [0.0; 2]);
    for (rate, kib) in rates.iter_mut().zip([65, 64]) {
        *rate = load(Put, kib << 10, 64)
            .run(&store.endpoint)
            .await?
            .per_second;
    }
    compare("puts of 65 KiB against 64 KiB", rates, "a second", 0.8);
    store.stop().await
}

/// Measures one download from six servers, of which each has half of the chunks.
pub async fn long_links() -> Result<()> {
    const SIZE: u64 = 256 << 20;
    let mut rates = [0.0; 2];
    for (rate, ms) in rates.iter_mut().zip([20, 0]) {
        let shape = Shape {
            servers: 6,
            round_trip: Some(Duration::from_millis(ms)),
            ..Shape::default()
        };
        let mut store = start(shape).await?;
        // The read cache would serve the repeated downloads without using the slow links.
        store.endpoint.bypasses_cache = true;
        let (mut put, mut get) = (load(Put, SIZE, 1), load(Get, SIZE, 1));
        (put.count, get.objects) = ((1, 1), 0..1);
        put.run(&store.endpoint).await?;
        // This fills the page cache.
        get.clone().run(&store.endpoint).await?;
        *rate = get.run(&store.endpoint).await?.per_second * (SIZE >> 20) as f64;
        store.stop().await?;
    }
    compare(
        "one download at a round trip of 20 ms, against 0",
        rates,
        "MiB/s",
        0.6,
    );
    Ok(())
}

/// Counts the bytes that a server writes without clients.
pub async fn idle() -> Result<()> {
    const MINUTE: Duration = Duration::from_secs(60);
    let store = start(Shape::default()).await?;
    // waits: until the metadata backups have caught up with the objects that `start` has put
    tokio::time::sleep(MINUTE / 2).await;
    let before = store.written_bytes()?;
    // waits: this is the measurement
    tokio::time::sleep(MINUTE).await;
    let mb = (store.written_bytes()? - before) * 60.0 / 1e6;
    let value = format!("{mb:.0} MB an hour");
    goal("written by an idle server", value, "at most 15", mb <= 15.0);
    store.stop().await
}

/// Compares repeated gets of encrypted objects with those of plain ones.
pub async fn encrypted() -> Result<()> {
    let kinds: [&[_]; 2] = [&[("KVFS_ENCRYPT_NEW_BUCKETS", "true")], &[]];
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..count("BENCH_RUNS", RUNS as u64)? {
        for (rates, settings) in rates.iter_mut().zip(kinds) {
            let store = start(Shape {
                settings,
                ..Shape::default()
            })
            .await?;
            let (mut put, mut get) = (load(Put, LARGE, 8), load(Get, LARGE, 8));
            (put.count, get.objects) = ((8, 8), 0..8);
            put.run(&store.endpoint).await?;
            rates.push(get.run(&store.endpoint).await?.per_second * (LARGE >> 20) as f64);
            store.stop().await?;
        }
    }
    let medians = rates.map(|mut rates| median(&mut rates));
    compare("encrypted gets against plain ones", medians, "MiB/s", 0.75);
    Ok(())
}
