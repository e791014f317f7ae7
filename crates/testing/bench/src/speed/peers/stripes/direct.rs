//! The phase that writes the largest model directly, without a server and with the shortest shards.
//!
//! A real server first creates the store, with one object and without a backup of its metadata.
//! While it is off, one thread writes shards into the segments of its disks, and another applies
//! the puts of their objects to the metadata. Then the server starts again, and writes its first
//! backup. The binary must come from the same sources as the benchmark.

mod metadata;
mod shards;

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use admin_api::endpoints::{BACKUP_HISTORY, STATUS};
use anyhow::{Result, anyhow, ensure};
use bootstrap::RealDisk;
use domain::change::PutObject;
use domain::layout::Layout;
use harness::eventually_within;
use harness::report::number;
use http::Method;
use meta::MAX_COMMANDS;
use platform::Disk;
use tokio::task::spawn_blocking;

use self::metadata::Metadata;
use self::shards::Disks;
pub use self::shards::SHORT_OBJECT;
use super::clients::{Clients, Request};
use super::model::{Model, STRIPES_PER_OBJECT};
use crate::speed::peers::connection::Payload;
use crate::speed::peers::kept::{each_once, limit};
use crate::speed::peers::load::{Load, Operation};
use crate::speed::peers::options::count;

/// Number of objects that are written at once. It divides the number of commands in a log entry.
const ROUND: u64 = 4096;

/// The space that a stripe takes after its shards were written: its rows, three copies of them in
/// each of two metadata backups, and the files of the phases `recovery` and `backup`.
const LATER_BYTES_PER_STRIPE: u64 = 9000;

/// The space of its rows alone, which is all that a store without metadata backups needs.
const ROW_BYTES_PER_STRIPE: u64 = 1200;

/// Number of written objects that are read back through the server.
const SAMPLES: u64 = 1000;

/// The limits of the size, of which the first to be reached ends the writing.
#[derive(Clone, Copy)]
struct Limits {
    objects: u64,
    length: Duration,
    free_bytes: u64,
}

/// Writes the store, unless an earlier run has done so. Then waits until the server has backed up
/// its metadata, and checks that the store is healthy.
pub async fn write(model: &mut Model) -> Result<()> {
    ensure!(
        model.machines.len() == 1,
        "only the store of one server can be written directly"
    );
    let objects = match model.written_objects()? {
        Some(objects) => objects,
        None => create(model).await?,
    };
    number("stripes that were written", objects * STRIPES_PER_OBJECT);

    let begun = Instant::now();
    model.run_with(&[]).await?;
    number(
        "time until the server is ready",
        format!("{:.1?}", begun.elapsed()),
    );
    model.show_memory()?;
    let gets = Load {
        size: SHORT_OBJECT,
        count: (SAMPLES, SAMPLES),
        ..each_once(Operation::Get, 0..objects, 4)
    };
    let rate = gets.run(&model.endpoint()).await?.per_second;
    number("gets of written objects a second", rate.round());

    let admin = model.machines[0].admin()?;
    if has_backups() {
        let bytes = eventually_within(limit()?, "the metadata is backed up", || async {
            let backups = admin.fetch(&BACKUP_HISTORY).await?.on_nodes;
            let backups = backups.unwrap_or_default();
            let complete = backups.history.iter().find(|backup| backup.nodes > 0);
            let bytes = complete.map(|backup| backup.size_bytes);
            bytes.ok_or_else(|| anyhow!("{backups:?}"))
        })
        .await?;
        let value = format!("{} MiB, after {:.1?}", bytes >> 20, begun.elapsed());
        number("first backup of the metadata on the disks", value);
    }
    number("metadata file, MiB", model.table_mib()?);
    model.show_memory()?;

    eventually_within(limit()?, "no shard is missing", || async {
        let status = admin.fetch(&STATUS).await?;
        let counts = status.health.map(|health| health.counts);
        let is_healthy = counts
            .as_ref()
            .is_some_and(|counts| counts.incomplete + counts.unreadable == 0);
        ensure!(is_healthy, "{counts:?}");
        Ok(())
    })
    .await
}

/// Returns whether the server backs up its metadata, which `BENCH_SETTINGS` can switch off.
fn has_backups() -> bool {
    let settings = std::env::var("BENCH_SETTINGS").unwrap_or_default();
    !settings
        .split(' ')
        .any(|pair| pair == "KVFS_NODE_BACKUPS=0s")
}

/// Creates the store, and returns the number of objects that were written directly.
async fn create(model: &mut Model) -> Result<u64> {
    ensure!(
        model.objects()? == 0,
        "the store is not empty, so remove {} first",
        model.home.display()
    );
    let limits = Limits {
        objects: model.stripes.div_ceil(STRIPES_PER_OBJECT),
        length: Duration::from_secs(count("BENCH_WRITE_SECONDS", 1800)?),
        free_bytes: count("BENCH_FREE_GB", 15)? * 1_000_000_000,
    };
    // A backup from before the direct writes would lack their rows, and so would its log.
    model.run_with(&[("KVFS_NODE_BACKUPS", "0s")]).await?;
    let first = Clients::new(Request::PutStripes, 0..1);
    let first = first.run(&model.endpoint()).await;
    ensure!(first.errors == 0, "the first object was not stored");
    model.set_objects(1)?;
    lengthen_log(model, limits.objects.div_ceil(MAX_COMMANDS as u64)).await?;
    let server = &mut model.machines[0];
    server.stop().await?;

    let (dir, mounts) = (server.data_dir().join("meta"), server.disks.clone());
    let metadata = spawn_blocking(move || Metadata::open(&dir, limits.objects)).await??;
    let (layout, home) = (metadata.layout()?, model.home.clone());
    let (sender, receiver) = sync_channel(1);
    let shards = spawn_blocking(move || write_shards(&mounts, layout, &home, limits, &sender));
    let rows = spawn_blocking(move || write_rows(metadata, receiver));
    let (shards, rows) = tokio::try_join!(shards, rows)?;
    let objects = rows?;
    shards?;
    ensure!(objects > 0, "a limit was reached before the first object");
    model.set_written_objects(objects)?;
    Ok(objects)
}

/// Adds at least this many log entries that create no object. Their indexes give the written
/// objects their ids.
async fn lengthen_log(model: &Model, entries: u64) -> Result<()> {
    let mut connection = model.endpoint().connect(0).await?;
    for _ in 0..entries.div_ceil(2) {
        for method in [Method::PUT, Method::DELETE] {
            let sent = connection.send(method, ("/temporary", &[]), Payload::default());
            sent.await?;
        }
    }
    Ok(())
}

/// Writes shards until a limit is reached, and passes on the puts of their objects.
fn write_shards(
    mounts: &[PathBuf],
    layout: Layout,
    home: &Path,
    limits: Limits,
    puts: &SyncSender<Vec<PutObject>>,
) -> Result<()> {
    let (disks, begun) = (Disks::open(mounts, layout)?, Instant::now());
    let later_bytes = if has_backups() {
        LATER_BYTES_PER_STRIPE
    } else {
        ROW_BYTES_PER_STRIPE
    };
    let mut written = 0;
    let reason = loop {
        let later = written * STRIPES_PER_OBJECT * later_bytes;
        if written == limits.objects {
            break "the size";
        } else if begun.elapsed() > limits.length {
            break "BENCH_WRITE_SECONDS";
        } else if RealDisk.space(home)?.free < limits.free_bytes + later {
            break "BENCH_FREE_GB";
        }
        let end = limits.objects.min(written + ROUND);
        if puts.send(disks.write(written..end)?).is_err() {
            break "an error of the metadata";
        }
        written = end;
    };
    number("the limit that has ended the writing", reason);
    disks.close();
    Ok(())
}

/// Applies all puts, saves the tables, and returns the number of objects.
fn write_rows(mut metadata: Metadata, rounds: Receiver<Vec<PutObject>>) -> Result<u64> {
    let begun = Instant::now();
    for (round, puts) in rounds.into_iter().enumerate() {
        metadata.apply(puts)?;
        if round % 5 == 0 {
            let stripes = metadata.objects() * STRIPES_PER_OBJECT;
            let rate = stripes as f64 / begun.elapsed().as_secs_f64();
            number("written", format!("{stripes} stripes, {rate:.0} a second"));
        }
    }
    let (objects, begun) = (metadata.objects(), Instant::now());
    number("saving the metadata of", format!("{objects} objects"));
    metadata.save()?;
    number("saved after", format!("{:.1?}", begun.elapsed()));
    Ok(objects)
}
