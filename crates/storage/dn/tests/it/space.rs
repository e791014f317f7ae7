//! The space that a node takes on its disk, and when it returns.

use std::path::Path;
use std::time::Duration;

use api::{ChunkError, ChunkStore};
use bytes::Bytes;
use dn::{Node, Options, SegmentSizes};
use domain::{ChunkId, Crc32c, Token};
use platform::Disk;
use testkit::sim_disk::SimDisk;

use crate::support::node_on;

const CHUNK_BYTES: usize = 60_000;

#[tokio::test(start_paused = true)]
async fn deletes_free_space_on_small_disks_without_a_reserve() {
    for capacity in [4_000_000, 40_000_000] {
        let disk = SimDisk::new(1);
        disk.set_capacity(capacity);
        let node = node_on(&disk, with_segments(SegmentSizes::default())).await;
        let stored = fill(&node, u32::MAX).await;

        // Another program takes the reserve.
        let full = used(&disk);
        disk.set_capacity(full);
        idle(&node).await;
        for (id, token) in stored.chunks(10).flat_map(|ten| &ten[1..]) {
            node.delete(*id, *token).await.unwrap();
        }
        idle(&node).await;

        assert!(used(&disk) < full / 3, "{} of {full} bytes", used(&disk));
        for (id, _) in stored.iter().step_by(10) {
            assert_eq!(ChunkId::of(&node.get(*id, None).await.unwrap()), *id);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn emptied_node_returns_its_space() {
    // A sixteenth of the default sizes.
    let sizes = SegmentSizes {
        first: 512 << 10,
        largest: 8 << 20,
    };
    let disk = SimDisk::new(1);
    let node = node_on(&disk, with_segments(sizes)).await;
    let stored = fill(&node, 220).await;
    idle(&node).await;
    assert!(used(&disk) > 3 * sizes.largest);

    for (id, token) in stored {
        node.delete(id, token).await.unwrap();
    }
    idle(&node).await;
    assert!(used(&disk) < 4 * sizes.first, "{} bytes", used(&disk));

    let changes = disk.counters().changes;
    idle(&node).await;
    assert_eq!(disk.counters().changes, changes, "an idle node writes");
}

#[tokio::test(start_paused = true)]
async fn node_is_full_while_it_refuses_puts() {
    let disk = SimDisk::new(1);
    disk.set_capacity(1 << 20);
    let node = node_on(
        &disk,
        Options {
            segments: None,
            ..Options::default()
        },
    )
    .await;
    let stored = fill(&node, u32::MAX).await;
    assert!(node.status().await.unwrap().is_full());

    for (id, token) in &stored[..2] {
        node.delete(*id, *token).await.unwrap();
    }
    assert!(!node.status().await.unwrap().is_full());
}

fn with_segments(sizes: SegmentSizes) -> Options {
    Options {
        segments: Some(sizes),
        ..Options::default()
    }
}

/// Stores `count` chunks, or as many as the node accepts.
async fn fill(node: &Node, count: u32) -> Vec<(ChunkId, Token)> {
    let mut stored = Vec::new();
    for nth in 0..count {
        let bytes = Bytes::from(nth.to_le_bytes().repeat(CHUNK_BYTES / 4));
        let id = ChunkId::of(&bytes);
        match node.put(id, Crc32c::of(&bytes), bytes).await {
            Err(ChunkError::Full { .. }) => break,
            put => stored.push((id, put.unwrap().token)),
        }
    }
    stored
}

/// Lets some seconds pass with the probes of a leader.
async fn idle(node: &Node) {
    for _ in 0..3 {
        tokio::time::advance(Duration::from_secs(2)).await;
        node.status().await.unwrap();
    }
}

fn used(disk: &SimDisk) -> u64 {
    let space = disk.space(Path::new("/")).unwrap();
    space.total - space.free
}
