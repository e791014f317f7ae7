//! Backups under load, damaged backups, and restores while the nodes have newer data than the
//! backup.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use admin_api::endpoints::STATUS;
use anyhow::{Context, Result, bail, ensure};
use bootstrap::RealDisk;
use client::Native;
use domain::ChunkId;
use harness::content::Content;
use harness::report::number;
use harness::{RoleCluster, Scale, Shape, binary, eventually, scenario, until_counted};
use testkit::entropy::split_mix;

use crate::files::chunks;
use crate::workload::{BUCKET, is_there, put, put_all};

/// The object `large`, which loses its chunk. Its copies are files, which can be removed.
const LARGE: Content = Content {
    seed: 7,
    size: 1_100_000,
};

#[test]
fn backups_under_load_can_be_restored() {
    scenario::run(&[], run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn backups_under_load_can_be_restored_soak() {
    scenario::run(&[], run(Scale::Soak));
}

async fn run(scale: Scale) -> Result<()> {
    let (objects, flips) = if scale.is_small() {
        (40, 10)
    } else {
        (3_000, 1_000)
    };
    let home = tempfile::tempdir()?;
    let mut group = RoleCluster::of(Shape {
        coords: 3,
        edges: 1,
        nodes: 3,
    })
    .start(home.path())
    .await?;
    put_all(&group, 0..objects).await?;
    LARGE.put(group.native(), BUCKET, "large").await?;
    let (before, after) = under_load(&group, objects).await?;
    flipped(&group, flips).await?;
    restored(&mut group, objects, before, after).await
}

/// Makes a backup while a writer adds objects. Returns how many were acknowledged before it began,
/// and how many were begun before it ended.
async fn under_load(group: &RoleCluster, first: u64) -> Result<(u64, u64)> {
    let (acknowledged, stop) = (
        Arc::new(AtomicU64::new(first)),
        Arc::new(AtomicBool::new(false)),
    );
    let writer = {
        let (native, acknowledged, stop) =
            (group.natives[0].clone(), acknowledged.clone(), stop.clone());
        tokio::spawn(async move {
            for nth in first.. {
                if stop.load(Ordering::Relaxed) {
                    break;
                }
                put(&native, nth).await?;
                acknowledged.store(nth + 1, Ordering::Relaxed);
            }
            anyhow::Ok(())
        })
    };

    until_counted("puts succeed", &acknowledged, first + 20).await?;
    let before = acknowledged.load(Ordering::Relaxed);
    group
        .kvfs(&[
            "meta",
            "backup",
            "--out",
            "backup.kvfs",
            "--coord",
            &group.coords_list(),
        ])
        .await?;
    let after = acknowledged.load(Ordering::Relaxed) + 1;
    until_counted("puts succeed", &acknowledged, after + 20).await?;
    stop.store(true, Ordering::Relaxed);
    writer.await??;
    number(
        "objects acknowledged before the backup, begun at its end",
        format!("{before}, {after}"),
    );
    Ok((before, after))
}

/// Flips one byte at each of many places, and checks that `kvfs meta verify` finds every flip.
async fn flipped(group: &RoleCluster, flips: u64) -> Result<()> {
    let (backup, spoilt) = (group.dir.join("backup.kvfs"), group.dir.join("spoilt.kvfs"));
    let mut bytes = std::fs::read(&backup)?;
    ensure!(
        verifies(&backup).await?,
        "the backup itself does not verify"
    );
    let mut random = 3;
    for _ in 0..flips {
        let place = (split_mix(&mut random) % bytes.len() as u64) as usize;
        let bits = (split_mix(&mut random) % 255 + 1) as u8;
        bytes[place] ^= bits;
        std::fs::write(&spoilt, &bytes)?;
        ensure!(
            !verifies(&spoilt).await?,
            "byte {place} was changed by {bits:#x}, and verify did not find it"
        );
        bytes[place] ^= bits;
    }

    number(
        "flipped bytes found",
        format!("{flips} of {flips}, in {} bytes", bytes.len()),
    );
    Ok(())
}

async fn verifies(file: &Path) -> Result<bool> {
    let output = tokio::process::Command::new(binary()?)
        .args(["meta", "verify"])
        .arg(file)
        .env_clear()
        .output()
        .await?;
    Ok(output.status.success())
}

/// Restores a backup while the nodes have newer data. Checks that the state is that of one log
/// position, that nothing is deleted until the operator allows deletes again, and that missing
/// objects are named.
async fn restored(group: &mut RoleCluster, objects: u64, before: u64, after: u64) -> Result<()> {
    put_all(group, after + 1_000..after + 1_020).await?;
    for nth in 0..3 {
        group.stop_coord(nth).await?;
    }
    let before_restore = copies(group)?;
    let own = group.coord_addrs[0].clone();
    let restore = [
        "meta",
        "restore",
        "--from",
        "backup.kvfs",
        "--data-dir",
        "coord0",
        "--force",
        "--self-url",
        &own,
    ];
    group.kvfs(&restore).await?;
    group.restart_coord(0).await?;
    group.until_led().await?;
    let last = prefix(group, objects, before, after).await?;
    number(
        "restored: the state of one log position",
        format!("objects up to {last}, and none after"),
    );
    // Several passes of the garbage collector go by.
    group.operator().until_collected(3).await?;
    ensure!(
        copies(group)? == before_restore,
        "chunks were deleted while deletes are on hold"
    );
    lose_large(group)?;
    let refused = group.kvfs(&["meta", "release-hold", "--coord", &own]).await;
    let told = refused
        .err()
        .context("the hold was lifted in spite of a loss")?
        .to_string();
    ensure!(
        told.contains("large"),
        "an object that lacks its chunk is not named: {told}"
    );
    ensure!(
        group.admin().fetch(&STATUS).await?.hold_deletes.is_some(),
        "the hold was lifted in spite of a loss"
    );
    group
        .kvfs(&["meta", "release-hold", "--force", "--coord", &own])
        .await?;
    ensure!(
        group.admin().fetch(&STATUS).await?.hold_deletes.is_none(),
        "the hold was not lifted by force"
    );
    number(
        "nothing was deleted before the release, the lost object was named",
        "yes",
    );
    Ok(())
}

/// Checks that the restored objects are a prefix of those written, and returns its length. That
/// length must be between `before`, the number acknowledged when the backup began, and `after`, the
/// number begun when it ended.
async fn prefix(group: &RoleCluster, objects: u64, before: u64, after: u64) -> Result<u64> {
    let native = &group.natives[0];
    let mut last = None;
    for nth in (objects..after + 20).chain(after + 1_000..after + 1_020) {
        match (told(native, nth).await?, last) {
            (true, None) => {}
            (false, None) => last = Some(nth),
            (true, Some(gap)) => bail!("object {nth} is there, and {gap} before it is not"),
            (false, Some(_)) => {}
        }
    }

    let last = last.context("everything is there, also what came after the backup")?;
    ensure!(
        (before..=after).contains(&last),
        "{last} objects; the backup was begun at {before} and done at {after}"
    );
    for nth in 0..objects {
        ensure!(told(native, nth).await?, "object {nth} is gone");
    }
    Ok(last)
}

/// Returns whether object `nth` exists. It retries, because the gateway responds with 503 until it
/// has registered with the restored metadata.
async fn told(native: &Native, nth: u64) -> Result<bool> {
    eventually("the gateway responds", || is_there(native, nth)).await
}

/// Returns the ids of the chunks on each node.
fn copies(group: &RoleCluster) -> Result<Vec<Vec<ChunkId>>> {
    let nodes = 0..group.node_addrs.len();
    nodes.map(|nth| chunks(&group.node_dir(nth))).collect()
}

/// Removes every copy of [`LARGE`].
fn lose_large(group: &RoleCluster) -> Result<()> {
    let id = ChunkId::of(&LARGE.bytes());
    let mut lost = 0;
    for (node, held) in copies(group)?.iter().enumerate() {
        if held.contains(&id) {
            dn::directory::open(Arc::new(RealDisk), &group.node_dir(node))?.remove(id)?;
            lost += 1;
        }
    }
    ensure!(lost > 0, "there are no copies to remove");
    Ok(())
}
