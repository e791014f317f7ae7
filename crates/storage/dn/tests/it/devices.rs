//! Devices that fail while the page cache still responds, and disks without any free byte.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::{ChunkError, ChunkStore};
use bytes::Bytes;
use dn::Node;
use domain::{ChunkId, Crc32c, Token};
use platform::Disk;
use testkit::sim_disk::{Device, SimDisk};

use crate::support::{HOME, no_reserve, node_on, open, packing, path_of};

fn bytes(nth: u32) -> Bytes {
    format!("{nth:01000}").into()
}

fn id(nth: u32) -> ChunkId {
    ChunkId::of(&bytes(nth))
}

async fn put(node: &Node, nth: u32) -> Result<api::Stored, ChunkError> {
    node.put(id(nth), Crc32c::of(&bytes(nth)), bytes(nth)).await
}

/// Returns the first segment, and the position of chunk `nth` in it.
fn place(disk: &SimDisk, nth: u32) -> (PathBuf, usize) {
    let path = Path::new(HOME).join("segments/00000001");
    let file = platform::disk::read(disk, &path).unwrap();
    let at = file
        .windows(1000)
        .position(|window| *window == bytes(nth)[..]);
    (path, at.expect("it is in the first segment"))
}

async fn start(disk: &SimDisk) -> Node {
    let node = open(Arc::new(disk.clone()), Path::new(HOME), packing());
    node.await.expect("starts")
}

/// Returns the status after the next check of the device.
async fn probe(node: &Node) -> Result<api::NodeStatus, ChunkError> {
    // waits: the clock is paused; a check is due after this time.
    tokio::time::sleep(Duration::from_secs(1)).await;
    node.status().await
}

async fn files(node: &Node) -> u64 {
    let tallies = node.tally(0).await.unwrap();
    tallies.iter().map(|tally| tally.files).sum()
}

#[tokio::test(start_paused = true)]
async fn status_fails_while_the_device_does() {
    for device in [Device::Dead, Device::ReadOnly] {
        let disk = SimDisk::new(1);
        let node = node_on(&disk, packing()).await;
        put(&node, 1).await.unwrap();
        disk.set_device(device);
        if device == Device::ReadOnly {
            node.set_regression_counter(5).await.unwrap_err();
        }
        node.get(id(1), None).await.expect("from the page cache");
        assert!(matches!(probe(&node).await, Err(ChunkError::Disk { .. })));

        disk.set_device(Device::Healthy);
        probe(&node).await.expect("works again");
    }
}

#[tokio::test(start_paused = true)]
async fn read_only_disk_serves_reads_after_a_start() {
    let disk = SimDisk::new(1);
    put(&node_on(&disk, packing()).await, 1).await.unwrap();
    disk.set_device(Device::ReadOnly);
    let node = start(&disk).await;
    assert_eq!(node.get(id(1), None).await.unwrap(), bytes(1));
    assert!(probe(&node).await.unwrap().poisoned.is_some());

    drop(node);
    disk.set_device(Device::Healthy);
    put(&start(&disk).await, 2).await.expect("no marker stays");
}

#[tokio::test(start_paused = true)]
async fn damaged_copy_is_distrusted_until_it_is_written() {
    // Damage first the chunk itself, and then the table by which it is found after a crash.
    for before in [0, 20] {
        let disk = SimDisk::new(1);
        let node = node_on(&disk, packing()).await;
        put(&node, 1).await.unwrap();
        let (path, at) = place(&disk, 1);
        assert!(disk.rot(&path, at - before, 0));
        node.verify(id(1), false).await.expect("the cache is good");

        node.verify(id(1), true).await.unwrap_err();
        node.verify(id(1), false).await.unwrap_err();
        node.touch(id(1)).await.unwrap_err();
        assert!(!put(&node, 1).await.unwrap().present);
        node.verify(id(1), true).await.unwrap();
        let restarted = start(&disk.device_image()).await;
        assert_eq!(restarted.get(id(1), None).await.unwrap(), bytes(1));
    }
}

#[tokio::test(start_paused = true)]
async fn put_compares_with_the_device() {
    let disk = SimDisk::new(1);
    let node = node_on(&disk, packing()).await;
    put(&node, 1).await.unwrap();
    let (path, at) = place(&disk, 1);
    assert!(disk.rot(&path, at, 0));
    assert!(!put(&node, 1).await.unwrap().present);
}

#[tokio::test(start_paused = true)]
async fn chunks_of_a_cut_segment_are_missing() {
    for restarts in [false, true] {
        let disk = SimDisk::new(1);
        let mut node = node_on(&disk, packing()).await;
        for nth in 0..3 {
            put(&node, nth).await.unwrap();
        }
        node.close().await;
        let (path, at) = place(&disk, 1);
        disk.open(&path).unwrap().set_len(at as u64 + 1).unwrap();
        if restarts {
            node = start(&disk.image()).await;
        }
        assert_eq!(files(&node).await, 1);
        assert_eq!(node.inventory(None, 9).await.unwrap(), [id(0)]);
    }
}

#[tokio::test(start_paused = true)]
async fn start_finds_each_chunk_before_the_cut_of_an_open_segment() {
    let disk = SimDisk::new(1);
    put(&node_on(&disk, packing()).await, 1).await.unwrap();
    let (path, at) = place(&disk, 1);
    let end = at + bytes(1).len();
    for length in [4096, 4097, at - 1, at, end - 1, end, end + 1, 8191] {
        let image = disk.image();
        image.open(&path).unwrap().set_len(length as u64).unwrap();
        let found = start(&image).await.get(id(1), None).await;
        assert_eq!(found.ok(), (length >= end).then(|| bytes(1)), "{length}");
    }
}

#[tokio::test(start_paused = true)]
async fn bad_sector_costs_only_its_chunks() {
    let disk = SimDisk::new(1);
    let node = node_on(&disk, packing()).await;
    for nth in 0..3 {
        put(&node, nth).await.unwrap();
    }
    let regression_counter = node
        .set_regression_counter(5)
        .await
        .unwrap()
        .regression_counter;
    let (segment, at) = place(&disk, 1);
    let disk_header = Path::new(HOME).join("stamp");
    for (path, at, left) in [
        (&segment, at as u64, 2),
        (&disk_header, 0, 3),
        (&disk_header, 4096, 3),
    ] {
        let image = disk.image();
        assert!(image.make_unreadable(path, at));
        let node = start(&image).await;
        assert_eq!(files(&node).await, left, "{path:?}");
        let status = probe(&node).await.unwrap();
        assert_eq!(
            status.identity.unwrap().regression_counter,
            regression_counter
        );
    }
}

#[tokio::test(start_paused = true)]
async fn deletes_free_space_on_a_disk_without_any() {
    delete_on_a_full_disk(false).await;
}

#[tokio::test(start_paused = true)]
async fn deletes_free_space_while_another_program_takes_it() {
    delete_on_a_full_disk(true).await;
}

async fn delete_on_a_full_disk(is_filled_again: bool) {
    let disk = SimDisk::new(1);
    let node = node_on(&disk, packing()).await;
    let mut tokens: Vec<Token> = Vec::new();
    for nth in 0..400 {
        tokens.push(put(&node, nth).await.unwrap().token);
    }
    probe(&node).await.unwrap();
    let used = || {
        let space = disk.space(Path::new("/")).unwrap();
        space.total - space.free
    };
    let full = used();
    disk.set_capacity(full);
    probe(&node).await.unwrap();

    for nth in (0..400).filter(|nth| nth % 10 != 0) {
        if is_filled_again && nth % 50 == 1 {
            disk.set_capacity(used());
        }
        node.delete(id(nth), tokens[nth as usize]).await.unwrap();
    }
    probe(&node).await.unwrap();
    let ballast = disk.len(&Path::new(HOME).join("segments/ballast"));
    let data = used() - ballast.unwrap_or(0);
    assert!(data < 256 << 10, "{data} of {full} bytes are still used");
    for nth in (0..400).step_by(10) {
        assert_eq!(node.get(id(nth), None).await.unwrap(), bytes(nth));
    }
}

#[tokio::test(start_paused = true)]
async fn inventory_checks_read_all_names_and_take_turns_with_the_lengths() {
    let disk = SimDisk::new(1);
    let node = node_on(&disk, no_reserve()).await;
    let in_first_bucket = (0..u32::MAX).filter(|nth| id(*nth).as_bytes()[0] == 0);
    let chunks: Vec<_> = in_first_bucket.take(96).collect();
    for nth in &chunks {
        put(&node, *nth).await.unwrap();
    }
    assert_eq!(node.tally(0).await.unwrap()[0].bytes, 96_000);

    let paths = chunks.iter().map(|nth| path_of(Path::new(HOME), id(*nth)));
    for path in paths.clone() {
        disk.open(&path).unwrap().set_len(0).unwrap();
    }
    for bytes in [64_000, 32_000, 0] {
        assert_eq!(node.tally(0).await.unwrap()[0].bytes, bytes);
    }
    paths.for_each(|path| disk.remove(&path).unwrap());
    assert_eq!(files(&node).await, 0);
}

#[tokio::test(start_paused = true)]
async fn long_interval_delays_the_check_only_until_an_operation_fails() {
    for is_used in [false, true] {
        let disk = SimDisk::new(1);
        let options = dn::Options {
            check_every: Duration::from_secs(60),
            ..no_reserve()
        };
        let node = node_on(&disk, options).await;
        probe(&node).await.unwrap();
        put(&node, 1).await.unwrap();
        disk.set_device(Device::Dead);
        if is_used {
            node.verify(id(1), true).await.unwrap_err();
        }
        let mut seconds = 1;
        while seconds < 100 && probe(&node).await.is_ok() {
            seconds += 1;
        }
        let expected = if is_used { 1..=1 } else { 55..=60 };
        assert!(expected.contains(&seconds), "noticed after {seconds} s");
    }
}

#[tokio::test(start_paused = true)]
async fn ballast_does_not_wait_for_a_long_interval() {
    let disk = SimDisk::new(1);
    let options = dn::Options {
        check_every: Duration::from_secs(3600),
        ..packing()
    };
    let node = node_on(&disk, options).await;
    for nth in 0..100 {
        put(&node, nth).await.unwrap();
    }
    let ballast = Path::new(HOME).join("segments/ballast");
    for _ in 0..2 {
        disk.remove(&ballast).unwrap();
        probe(&node).await.unwrap();
        assert!(disk.exists(&ballast));
    }
}

#[tokio::test(start_paused = true)]
async fn callers_give_up_when_the_disk_has_hung_for_a_minute() {
    let disk = SimDisk::new(1);
    let node = node_on(&disk, packing()).await;
    put(&node, 1).await.unwrap();
    disk.hang();

    // These calls wait for a batch, a job, the chunk lock of that job, and a job with steps, in
    // this order.
    let begun = tokio::time::Instant::now();
    let calls = async {
        [
            put(&node, 2).await.map(drop),
            node.verify(id(1), true).await,
            node.touch(id(1)).await.map(drop),
            node.stat(&[id(1)]).await.map(drop),
        ]
    };
    let ended = tokio::time::timeout(Duration::from_secs(600), calls).await;
    for result in ended.unwrap() {
        assert!(matches!(result, Err(ChunkError::Unreachable { .. })));
    }
    assert_eq!(begun.elapsed().as_secs(), 60 + 3 * 2);

    disk.respond();
    assert!(put(&node, 2).await.unwrap().present);
}
