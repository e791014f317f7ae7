//! `kvfs server` with millions of objects, and with little memory.

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result};
use harness::measure::median;
use harness::report::{goal, number};

use super::limits::{compare, load, start};
use super::load::Load;
use super::load::Operation::{Get, List, Put, Upload};
use super::rows::{LARGE, until_ready};
use super::stores::{Shape, Store};

const SIZE: u64 = 1 << 10;

/// Compares a server with 5 million objects, or `KVFS_OBJECTS`, and one with a tenth of them. They
/// take turns. The directory `BENCH_STORES` keeps them, so that the next run need not fill them.
pub async fn millions() -> Result<()> {
    let objects = std::env::var("KVFS_OBJECTS").map_or(Ok(5_000_000), |text| text.parse());
    let objects: u64 = objects.context("KVFS_OBJECTS is not a number")?;
    let temporary = tempfile::tempdir()?;
    let home = std::env::var_os("BENCH_STORES").map_or(temporary.path().into(), PathBuf::from);
    let mut stores = Vec::new();
    for objects in [objects, objects / 10] {
        stores.push((filled(&home, objects).await?, objects));
    }

    // The puts must last for several checkpoints.
    for (name, operation, connections, seconds) in [
        ("pages of a list", List, 16, 2),
        ("gets", Get, 16, 3),
        ("puts", Put, 64, 6),
    ] {
        let mut rates = [Vec::new(), Vec::new()];
        for run in 0..=3 {
            for (rates, (store, objects)) in rates.iter_mut().zip(&stores) {
                let mut load = load(operation, SIZE, connections);
                load.length = Duration::from_secs(seconds);
                // Each run uses other objects.
                load.objects = if operation == Put {
                    UNIX_EPOCH.elapsed()?.as_micros() as u64..u64::MAX
                } else {
                    0..objects - run
                };
                rates.push(load.run(&store.endpoint).await?.per_second);
            }
        }
        // The first run only fills the caches.
        compare(
            name,
            rates.map(|mut rates| median(&mut rates[1..])),
            "a second",
            0.85,
        );
    }
    for (store, objects) in stores {
        number(
            &format!("MiB with {objects} objects"),
            store.memory_mib()?.round(),
        );
        store.stop().await?;
    }
    Ok(())
}

/// Starts a server with this many objects.
async fn filled(home: &Path, objects: u64) -> Result<Store> {
    let store = Store::in_directory(&home.join(objects.to_string())).await?;
    until_ready(&store, false).await?;
    let progress = home.join(format!("{objects}.stored"));
    let mut stored: u64 =
        std::fs::read_to_string(&progress).map_or(Ok(0), |text| text.trim().parse())?;
    while stored < objects {
        let count = (objects - stored).min(250_000);
        let fill = Load {
            objects: stored..u64::MAX,
            count: (count, count),
            ..load(Put, SIZE, 256)
        };
        let rate = fill.run(&store.endpoint).await?.per_second;
        stored += count;
        std::fs::write(&progress, stored.to_string())?;
        number("filled", format!("{stored} objects, {rate:.0} a second"));
    }
    Ok(store)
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
        let peak = store.peak_mib()?.round();
        goal(&name, format!("{peak} MiB"), "at most 256", peak <= 256.0);
        store.stop().await?;
    }
    Ok(())
}
