//! A node with many files serves before it has listed them, and walks them in the background.

use std::path::Path;
use std::sync::Arc;

use api::pass::PassKind;
use api::{ChunkError, ChunkStore};
use bytes::Bytes;
use dn::{Node, Options};
use domain::{ChunkId, Crc32c, Token};
use platform::Disk;
use testkit::sim_disk::SimDisk;

use crate::support::{HOME, behind_http, no_reserve, node_on, open, packing, path_of};

#[tokio::test]
async fn first_get_needs_few_seeks_however_many_files_there_are() {
    for files in [600, 1800] {
        let (disk, node, before) = rebooted(files).await;
        node.get(id(0), None).await.unwrap();
        let seeks = disk.seeks() - before;
        assert!(seeks <= 16, "{seeks} seeks with {files} files");

        // The walk reads each directory and each inode once.
        while_walking(&node, |_| true).await;
        let seeks = disk.seeks() - before - u64::from(files);
        assert!((256..270).contains(&seeks), "{seeks} with {files} files");
        assert_eq!(totals(&node).await, (files.into(), u64::from(files) * 4));
    }
}

#[tokio::test]
async fn unlisted_files_are_used_but_neither_deleted_nor_denied() {
    let (_disk, node, _) = rebooted(600).await;
    let last = (0..600).max_by_key(|nth| id(*nth)).unwrap();
    let (id, unused) = (id(last), Token { boot: 2, draw: 0 });
    let remote = behind_http(&node);
    for refused in [
        node.delete(id, unused).await,
        node.tokens(&[id]).await.map(drop),
        node.inventory(None, 10).await.map(drop),
        node.merkle().await.map(drop),
        node.merkle_bucket(255).await.map(drop),
        node.deep_scan(255).await.map(drop),
        node.listing(255, 0).await.map(drop),
        remote.tally(0).await.map(drop),
    ] {
        assert!(
            matches!(refused, Err(ChunkError::Starting { .. })),
            "{refused:?}"
        );
    }

    assert_eq!(node.stat(&[id]).await.unwrap()[0].token, unused);
    assert!(put(&node, last).await.present);
    let token = node.touch(id).await.unwrap().token;
    assert!(
        remote
            .status()
            .await
            .unwrap()
            .progress(PassKind::Listing)
            .is_some()
    );

    while_walking(&node, |_| true).await;
    assert_eq!(remote.tokens(&[id]).await, Ok(vec![(id, token)]));
    assert!(matches!(
        node.delete(id, unused).await,
        Err(ChunkError::Touched { .. })
    ));
    node.delete(id, token).await.unwrap();
}

#[tokio::test]
async fn listing_names_unread_and_new_files_and_sums_up_the_rest() {
    let (_disk, node, _) = rebooted(600).await;
    let last = (0..600).map(id).max().unwrap();
    let bucket = last.as_bytes()[0];
    while_walking(&node, |kind| kind == PassKind::Listing).await;
    let all = node.listing(bucket, 0).await.unwrap().files;
    assert!(!all.is_empty() && all.iter().all(|file| file.length.is_none()));

    while_walking(&node, |_| true).await;
    node.touch(last).await.unwrap();
    let listing = behind_http(&node).listing(bucket, 1).await.unwrap();
    assert_eq!(
        (listing.files[0].id, listing.files[0].length),
        (last, Some(4))
    );
    assert_eq!(listing.rest.files, all.len() as u64 - 1);
}

#[tokio::test]
async fn second_inventory_check_sees_a_missing_and_a_short_file() {
    let (disk, node, _) = rebooted(600).await;
    while_walking(&node, |_| true).await;
    let path = |nth| path_of(Path::new(HOME), id(nth));
    disk.remove(&path(1)).unwrap();
    disk.open(&path(2)).unwrap().set_len(1).unwrap();

    totals(&node).await;
    while_walking(&node, |_| true).await;
    assert_eq!(totals(&node).await, (599, 598 * 4 + 1));
}

#[tokio::test]
async fn disk_that_is_unmounted_during_its_listing_has_failed() {
    let (disk, node, _) = rebooted(600).await;
    node.status().await.unwrap();
    disk.rename(Path::new(HOME), Path::new("/away")).unwrap();
    for _ in 0..1000 {
        tokio::task::yield_now().await;
    }
    assert!(matches!(node.status().await, Err(ChunkError::Disk { .. })));
    assert!(matches!(
        node.tally(0).await,
        Err(ChunkError::Starting { .. })
    ));
}

/// The callers of `tokens` wait for two seconds, which is the time of 200 seeks.
#[tokio::test(start_paused = true)]
async fn tokens_need_no_seeks_and_lists_leave_out_truncated_segments() {
    let disk = SimDisk::new(1);
    let node = node_on(&disk, packing()).await;
    let mut ids = Vec::new();
    // Each chunk fills a segment, and there are enough segments for a summary.
    for nth in 0..300_u32 {
        let bytes = Bytes::from(nth.to_le_bytes().repeat(16 << 10));
        let (id, crc) = (ChunkId::of(&bytes), Crc32c::of(&bytes));
        node.put(id, crc, bytes).await.unwrap();
        ids.push(id);
    }
    let segment = Path::new(HOME).join("segments/00000064");
    disk.open(&segment).unwrap().set_len(0).unwrap();
    disk.write_back();
    disk.crash();
    disk.restart();

    let opened = open(Arc::new(disk.clone()), Path::new(HOME), packing());
    let node = opened.await.unwrap();
    let before = disk.seeks();
    node.tokens(&ids).await.unwrap();
    assert_eq!(disk.seeks(), before);

    // The first list, of whichever bucket, confirms all segments.
    node.merkle_bucket(0).await.unwrap();
    assert_eq!(node.tokens(&ids).await.unwrap().len(), 299);
}

/// Returns a node that has just opened a cold disk, and the number of seeks before that.
async fn rebooted(files: u32) -> (SimDisk, Node, u64) {
    let disk = SimDisk::new(1);
    let node = node_on(&disk, no_reserve()).await;
    for nth in 0..files {
        put(&node, nth).await;
    }
    disk.write_back();
    disk.crash();
    disk.restart();

    let (before, options) = (
        disk.seeks(),
        Options {
            small_files: 256,
            ..no_reserve()
        },
    );
    let node = open(Arc::new(disk.clone()), Path::new(HOME), options)
        .await
        .unwrap();
    (disk, node, before)
}

/// The walk shares the test's thread, and takes a step at each yield.
async fn while_walking(node: &Node, waits_for: impl Fn(PassKind) -> bool) {
    while node
        .status()
        .await
        .unwrap()
        .pass
        .is_some_and(|(kind, _)| waits_for(kind))
    {
        tokio::task::yield_now().await;
    }
}

/// Returns the number of files and their bytes.
async fn totals(node: &Node) -> (u64, u64) {
    let rows = node.tally(0).await.unwrap();
    rows.iter().fold((0, 0), |(files, bytes), row| {
        (files + row.files, bytes + row.bytes)
    })
}

async fn put(node: &Node, nth: u32) -> api::Stored {
    let bytes = Bytes::copy_from_slice(&nth.to_be_bytes());
    node.put(id(nth), Crc32c::of(&bytes), bytes).await.unwrap()
}

fn id(nth: u32) -> ChunkId {
    ChunkId::of(&nth.to_be_bytes())
}
