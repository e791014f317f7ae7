//! The cost of a request when the store has many small objects.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::Native;
use futures_util::{StreamExt, TryStreamExt, stream};
use harness::measure::median;
use harness::report::{at_most, goal, number};
use harness::{Role, RoleCluster, Stopwatch, scenario};
use http::HeaderMap;
use testkit::entropy::split_mix;

/// Number of objects. The variable `KVFS_OBJECTS` replaces it: ten million take half an hour and 20
/// GB.
const OBJECTS: u64 = 500_000;

const OBJECT_BYTES: usize = 1 << 10;

/// Number of puts at the same time.
const WRITERS: usize = 64;

/// Number of requests of which the median is measured.
const SAMPLES: usize = 300;

/// The store is filled in this many parts.
const PARTS: u64 = 100;

/// Reads and lists are compared with those of a store with this many objects.
const FEW_OBJECTS: u64 = 100_000;

const NODES: usize = 3;

/// The memory of a node grows by this much for each chunk, and by [`FIXED_BYTES`] once. The limits
/// are 10 % above the measurements with half a million and with five million objects.
const BYTES_FOR_CHUNK: u64 = 72;
const FIXED_BYTES: u64 = 17 << 20;

#[test]
#[ignore = "soak test"]
fn requests_stay_cheap_with_many_objects_timed_soak() {
    scenario::run(&[], run());
}

/// Each object has one copy.
async fn run() -> Result<()> {
    let asked = std::env::var("KVFS_OBJECTS").ok();
    let asked = asked.map(|count| count.parse()).transpose();
    let asked = asked.context("KVFS_OBJECTS is not a number")?;
    let objects = asked.unwrap_or(OBJECTS);
    ensure!(objects >= PARTS, "KVFS_OBJECTS is less than {PARTS}");

    let home = tempfile::tempdir()?;
    let mut fleet = RoleCluster::hosted(NODES)
        .variables(Role::Edge, &[("EDGE_REPLICAS", "1")])
        .start(home.path())
        .await?;
    let empty_kib = fleet.node(0)?.memory_kib("VmRSS")?;

    let part = objects / PARTS;
    let few = FEW_OBJECTS.min(objects / 5);
    let mut seconds_by_tenth = [0.0; 10];
    let mut first = None;
    for nth in 0..PARTS {
        let stored = (nth + 1) * part;
        let begun = Stopwatch::start();
        put_all(fleet.native(), nth * part..stored).await?;
        seconds_by_tenth[(nth * 10 / PARTS) as usize] += begun.elapsed().as_secs_f64();
        if first.is_none() && stored >= few {
            first = Some((stored, Access::measure(fleet.native(), stored).await?));
        }
    }

    let rates = seconds_by_tenth.map(|seconds| (part * PARTS / 10) as f64 / seconds);
    let [_, second, .., last] = rates;
    number("objects", objects);
    number("puts a second in each tenth", format!("{rates:.0?}"));
    goal(
        "puts in the last tenth, compared with the second",
        format!(
            "{last:.0} of {second:.0} a second, {:.0} %",
            last / second * 100.0
        ),
        "at least 80 %",
        last >= second * 0.8,
    );

    let (few, first) = first.context("there is a first part")?;
    let now = Access::measure(fleet.native(), part * PARTS).await?;
    let show = |name: &str, before: f64, after: f64| {
        let value = format!("{after:.2} ms, {before:.2} ms with {few} objects");
        goal(name, value, "at most 1.3 times", after <= before * 1.3);
    };
    show("read of a random object", first.get_ms, now.get_ms);
    show("page of 1,000 names", first.list_ms, now.list_ms);

    fleet.kill_node(0).await?;
    let begun = Stopwatch::start();
    fleet.restart_node(0).await?;
    let started = begun.elapsed();
    goal(
        "start of a data node",
        format!("{:.2} s", started.as_secs_f64()),
        "at most 10 s",
        started <= Duration::from_secs(10),
    );
    let used = fleet
        .node(0)?
        .memory_kib("VmRSS")?
        .saturating_sub(empty_kib)
        << 10;
    let for_each = used * NODES as u64 / objects;
    let name = "memory of a data node for each chunk, after a start";
    at_most(
        name,
        for_each,
        BYTES_FOR_CHUNK + FIXED_BYTES * NODES as u64 / objects,
        "bytes",
    )
}

/// Medians of the times of requests, in milliseconds.
struct Access {
    get_ms: f64,
    list_ms: f64,
}

impl Access {
    /// Reads random objects and lists pages that begin at random names.
    async fn measure(native: &Native, objects: u64) -> Result<Self> {
        let mut random = 1;
        let mut key = || key(split_mix(&mut random) % objects);
        let (mut gets, mut lists) = (Vec::new(), Vec::new());
        for _ in 0..SAMPLES {
            let wanted = key();
            let begun = Stopwatch::start();
            let mut download = native.get("b", &wanted, HeaderMap::new()).await?;
            while download.next().await?.is_some() {}
            gets.push(begun.elapsed().as_secs_f64() * 1000.0);
        }
        for _ in 0..SAMPLES / 10 {
            let after = String::from_utf8(key())?;
            let begun = Stopwatch::start();
            native.list("b", b"", Some(&after)).await?;
            lists.push(begun.elapsed().as_secs_f64() * 1000.0);
        }
        Ok(Self {
            get_ms: median(&mut gets),
            list_ms: median(&mut lists),
        })
    }
}

/// Returns the name of an object. Neighbours in the order of creation are far apart in the order of
/// names.
fn key(nth: u64) -> Vec<u8> {
    format!("{:016x}", split_mix(&mut nth.clone())).into_bytes()
}

async fn put_all(native: &Native, objects: std::ops::Range<u64>) -> Result<()> {
    let put = |nth: u64| async move {
        let mut bytes = vec![7; OBJECT_BYTES];
        bytes[..8].copy_from_slice(&nth.to_le_bytes());
        let body = stream::iter([Ok::<_, std::io::Error>(Bytes::from(bytes))]);
        let length = Some(OBJECT_BYTES as u64);
        native
            .put("b", &key(nth), length, HeaderMap::new(), body)
            .await
            .map(drop)
    };
    stream::iter(objects)
        .map(put)
        .buffer_unordered(WRITERS)
        .try_collect()
        .await
        .context("putting objects")
}
