//! A server's disk of 3 GiB is filled completely, emptied by deletes, and used again. That needs no
//! restart, and loses no data.

use anyhow::{Context, Result, bail, ensure};
use client::Native;
use harness::content::Content;
use harness::report::number;
use harness::{Machine, Scale, Servers, Stopwatch, eventually, scenario};
use http::StatusCode;
use needs::Need;

use crate::mount::Mount;
use crate::workload::{BUCKET, key, status_of};

const MIB: u64 = 1 << 20;
const OBJECT_BYTES: u64 = 8 * MIB;

#[test]
fn full_disk_accepts_writes_after_deletes() {
    scenario::run(&[Need::Mounts], run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn full_disk_accepts_writes_after_deletes_soak() {
    scenario::run(&[Need::Mounts], run(Scale::Soak));
}

/// Returns the free bytes of the disk. The coordinator's ballast file counts as free, because the
/// coordinator deletes it to gain space on a full disk, and creates it again afterwards.
fn free(server: &Machine) -> Result<u64> {
    let space = rustix::fs::statvfs(&server.dir)?;
    let ballast =
        std::fs::metadata(server.data_dir().join("meta/ballast")).map_or(0, |file| file.len());
    Ok(space.f_bavail * space.f_frsize + ballast)
}

async fn until_free(server: &Machine, wanted: u64) -> Result<()> {
    let is_free = || async {
        let free = free(server)?;
        ensure!(free >= wanted, "{free} of {wanted} bytes are free");
        Ok(())
    };
    server.eventually("the space is back", is_free).await
}

/// Needs root, to mount a file system.
async fn run(scale: Scale) -> Result<()> {
    let home = tempfile::tempdir()?;
    let disk_bytes = if scale.is_small() {
        1024 * MIB
    } else {
        3072 * MIB
    };
    let disk = Mount::create(home.path(), "disk", disk_bytes, &[]).await?;
    let mut servers = Servers::new_in(&disk.at, 1, 3)?;
    // By default, the store keeps so much space free that little would be left to fill on a disk
    // this small.
    let reserve_bytes = disk_bytes / 12;
    servers.set("KVFS_RESERVE_BYTES", &reserve_bytes.to_string());
    servers.start().await?;
    let server = &servers[0];
    let s3 = server.streaming_s3();
    s3.create_bucket(BUCKET).await?;

    let first = fill(&s3, 0).await?;
    number("objects of 8 MiB stored until the disk was full", first);
    let full = free(server)?;
    number(
        "free when the store said 507",
        format!("{} MiB of {} MiB", full / MIB, disk_bytes / MIB),
    );
    check(&s3, 0..first).await.context("on the full disk")?;

    let begun = Stopwatch::start();
    for index in 0..first / 2 {
        s3.delete(BUCKET, key(index).as_bytes())
            .await
            .context("deleting on a full disk")?;
    }

    // The store frees the space of deleted objects at once while less than twice the reserve is
    // free. It checks its free space once a second.
    until_free(server, 2 * reserve_bytes).await?;
    eventually("a put succeeds", || put(&s3, first)).await?;
    number(
        "a put succeeded again after",
        format!("{:.1?}", begun.elapsed()),
    );

    // If the disk had enough space again before the last delete, the store keeps the data of the
    // later deletes for `KVFS_GC_DELAY`. Each object has three copies, and one object is new.
    server.kvfs(&["gc", "--apply"]).await?;
    until_free(server, full + (first / 2 - 1) * OBJECT_BYTES * 3 * 9 / 10).await?;

    let second = fill(&s3, first + 1).await?;
    number("objects stored in the space that came back", second - first);
    ensure!(
        second - first > first / 4,
        "the store does not use the space that came back"
    );
    check(&s3, first / 2..second)
        .await
        .context("after the delete and the second fill")?;
    number(
        "objects alive at the end, all read back identical",
        second - first / 2,
    );
    servers.stop().await
}

async fn put(s3: &Native, index: u64) -> Result<()> {
    content(index).put(s3, BUCKET, &key(index)).await
}

async fn check(s3: &Native, indexes: std::ops::Range<u64>) -> Result<()> {
    for index in indexes {
        content(index).check(s3, BUCKET, &key(index)).await?;
    }
    Ok(())
}

fn content(index: u64) -> Content {
    Content {
        seed: index + 1,
        size: OBJECT_BYTES,
    }
}

/// Stores objects until the store says that it is full; any other refusal is a failure. Returns the
/// next index.
async fn fill(s3: &Native, from: u64) -> Result<u64> {
    for index in from..from + 10_000 {
        if let Err(error) = put(s3, index).await {
            let is_full = status_of(&error) == Some(StatusCode::INSUFFICIENT_STORAGE);
            ensure!(
                is_full && format!("{error:#}").contains("full"),
                "expected 507 and its cause: {error:#}"
            );
            return Ok(index);
        }
    }

    bail!("the disk never became full")
}
