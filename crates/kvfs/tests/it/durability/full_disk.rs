//! A disk of 3 GiB, filled to the brim under `kvfs up`, emptied by deletes, and used again: no
//! restart, nothing lost.

use anyhow::{Context, Result, bail, ensure};
use harness::content::Content;
use harness::report::number;
use harness::{LegacyCluster, Scale, Stopwatch, eventually, scenario};
use http::StatusCode;
use needs::Need;

use crate::mount::Mount;
use crate::workload::{BUCKET, get_each, key, put_each, status_of};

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

/// Free bytes of the disk, the coordinator's ballast among them: it gives that up on a full disk,
/// and takes it back afterwards.
fn free(disk: &Mount) -> Result<u64> {
    let space = rustix::fs::statvfs(&disk.at)?;
    let ballast =
        std::fs::metadata(disk.at.join("kvfs-data/meta/ballast")).map_or(0, |file| file.len());
    Ok(space.f_bavail * space.f_frsize + ballast)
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
    // A twelfth of the disk is kept in reserve, instead of a GiB: on one this small the default
    // would leave little to fill.
    let config = disk.at.join("kvfs.toml");
    std::fs::write(
        &config,
        format!("[up]\nreserve_bytes = {}\n", disk_bytes / 12),
    )?;
    let config = config.to_str().context("a path that is text")?.to_string();
    let up = LegacyCluster::up()
        .arguments(&["--config", &config])
        .start(&disk.at)
        .await?;

    let first = fill(&up, 0).await?;
    number("objects of 8 MiB stored until the disk was full", first);
    let full = free(&disk)?;
    number(
        "free when the store said 507",
        format!("{} MiB of {} MiB", full / MIB, disk_bytes / MIB),
    );
    get_each(&up, 0..first, content)
        .await
        .context("on the full disk")?;

    let begun = Stopwatch::start();
    for index in 0..first / 2 {
        up.native()
            .delete(BUCKET, key(index).as_bytes())
            .await
            .context("deleting on a full disk")?;
    }

    // Three copies of each object; what the deletes gave back before this line counts too.
    let wanted = full + first / 2 * OBJECT_BYTES * 3 * 9 / 10;
    eventually("the space is back", || async {
        let free = free(&disk)?;
        ensure!(free >= wanted, "{free} of {wanted} bytes are free");
        Ok(())
    })
    .await?;
    number(
        "space of the deleted half was back after",
        format!("{:.1?}", begun.elapsed()),
    );

    // The store looks at its room once a second.
    eventually("a put succeeds", || {
        put_each(&up, first..first + 1, content)
    })
    .await?;
    let second = fill(&up, first + 1).await?;
    number("objects stored in the space that came back", second - first);
    get_each(&up, first / 2..second, content)
        .await
        .context("after the delete and the second fill")?;
    number(
        "objects alive at the end, all read back identical",
        second - first / 2,
    );
    up.stop().await
}

fn content(index: u64) -> Content {
    Content {
        seed: index + 1,
        size: OBJECT_BYTES,
    }
}

/// Stores objects until the store says that it is full; any other refusal is a failure. Returns the
/// next index.
async fn fill(up: &LegacyCluster, from: u64) -> Result<u64> {
    for index in from..from + 10_000 {
        if let Err(error) = put_each(up, index..index + 1, content).await {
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
