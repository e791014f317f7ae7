//! `kvfs server` with millions of objects, and with little memory.

use std::time::Duration;

use anyhow::{Context, Result};
use prove::report::{at_most, number};
use prove::speed::median;

use super::limits::{compare, load, start};
use super::load::Load;
use super::load::Operation::{Get, List, Put, Upload};
use super::rows::LARGE;
use super::stores::{Shape, Store};

const SIZE: u64 = 1 << 10;

/// Compares a server with 5 million objects, or `KVFS_OBJECTS`, and with a tenth of them.
pub async fn millions() -> Result<()> {
    let objects = std::env::var("KVFS_OBJECTS").map_or(Ok(5_000_000), |it| it.parse());
    let objects: u64 = objects.context("KVFS_OBJECTS is not a number")?;
    let store = start(Shape::default()).await?;
    let mut stored = 0;
    let mut rates = Vec::new();
    for tenths in 1..=10 {
        let count = (objects / 10 * tenths).saturating_sub(stored).max(1);
        let fill = Load {
            objects: stored..u64::MAX,
            count: (count, count),
            ..load(Put, SIZE, 256)
        };
        let rate = fill.run(&store.endpoint).await?.per_second;
        stored += count;
        let memory = store.memory_mib()?;
        number(
            "filled",
            format!("{stored} objects, {rate:.0} a second, {memory:.0} MiB"),
        );
        if tenths == 1 || tenths == 10 {
            rates.push(measure(&store, &mut stored).await?);
        }
    }
    for (nth, name) in ["puts", "gets", "pages of a list"].iter().enumerate() {
        compare(name, [rates[1][nth], rates[0][nth]], "a second", 0.85);
    }
    store.stop().await
}

/// Returns the median rates of puts, gets and lists.
async fn measure(store: &Store, stored: &mut u64) -> Result<[f64; 3]> {
    // The puts must last for several checkpoints.
    let loads = [(Put, 64, 8), (Get, 16, 3), (List, 16, 2)];
    let mut rates: [Vec<f64>; 3] = Default::default();
    for (rates, (operation, connections, seconds)) in rates.iter_mut().zip(loads) {
        for run in 0..3 {
            let mut load = load(operation, SIZE, connections);
            load.length = Duration::from_secs(seconds);
            // Each run reads other objects.
            load.objects = if operation == Put {
                *stored..u64::MAX
            } else {
                0..*stored - run
            };
            let measured = load.run(&store.endpoint).await?;
            *stored += if operation == Put { measured.count } else { 0 };
            rates.push(measured.per_second);
        }
    }
    Ok(rates.map(|mut runs| median(&mut runs)))
}

/// Runs 64 large transfers at once, with the default of a container of 256 MiB.
pub async fn little_memory() -> Result<()> {
    const MEMORY: (&str, &str) = ("KVFS_MEMORY", "128MiB");
    let coded = &[MEMORY, ("KVFS_REDUNDANCY", "4+2")];
    for (servers, disks, settings) in [(1, 0, &[MEMORY][..]), (3, 2, coded)] {
        let store = start(Shape {
            servers,
            disks,
            settings,
            ..Shape::default()
        })
        .await?;
        let run = |operation, first, count: u64| {
            let mut load = load(operation, LARGE / 2, count as usize);
            (load.objects, load.count) = (first..first + count, (count, count));
            load.run(&store.endpoint)
        };
        run(Put, 0, 64).await?;
        run(Get, 0, 64).await?;
        tokio::try_join!(run(Get, 0, 32), run(Upload, 64, 32))?;
        let name = format!("peak memory of each of {servers} servers");
        at_most(&name, store.peak_mib()?.round(), 256.0, "MiB")?;
        store.stop().await?;
    }
    Ok(())
}
