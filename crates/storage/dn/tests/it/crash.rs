//! Simulates a power failure at every point of a sequence of operations. Afterwards, every
//! acknowledged chunk must exist, and no chunk may be partly written.
//!
//! To show that the checker can find bugs, it also runs on a disk that ignores syncs and on a store
//! that responds too early. It must report a violation in both cases.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use api::chunk_store::DiskHeaderUpdate;
use api::{ChunkError, ChunkStore};
use bytes::Bytes;
use dn::{Node, Options};
use domain::{ChunkId, Crc32c, NodeId};
use platform::Disk;
use testkit::sim_disk::SimDisk;

use crate::support::{HOME, no_reserve, node_on, open, packing};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Planted {
    Nothing,
    LyingSyncs,
    EarlyAnswers,
}

enum Step {
    Put(u8),
    Touch(u8),
    Delete(u8),
}

/// Stores chunks, stores them again, deletes them and stores them once more. Chunk 7 has 5,000
/// bytes, so its write can be torn between sectors. Chunk 0 is empty.
const STORY: &[Step] = &[
    Step::Put(1),
    Step::Put(7),
    Step::Put(1),
    Step::Put(0),
    Step::Delete(1),
    Step::Touch(7),
    Step::Put(2),
    Step::Put(1),
    Step::Delete(7),
    Step::Put(7),
    Step::Delete(2),
    Step::Delete(0),
    Step::Put(3),
];

const CHUNKS: [u8; 5] = [0, 1, 2, 3, 7];

fn bytes_of(n: u8) -> Bytes {
    let length = if n == 7 { 5_000 } else { usize::from(n) * 10 };
    (0..length)
        .map(|at| (at / 7) as u8 ^ n)
        .collect::<Vec<_>>()
        .into()
}

/// Runs a sequence of operations on a node and records what was acknowledged.
struct Teller {
    node: Node,
    planted: Planted,
    put_later: Option<Bytes>,
    must_be_there: BTreeSet<u8>,
}

impl Teller {
    async fn put(&mut self, n: u8) -> Result<(), ChunkError> {
        let mut bytes = bytes_of(n);
        if self.planted == Planted::EarlyAnswers {
            match self.put_later.replace(bytes) {
                Some(earlier) => bytes = earlier,
                None => return Ok(()),
            }
        }
        self.node
            .put(ChunkId::of(&bytes), Crc32c::of(&bytes), bytes)
            .await
            .map(drop)
    }

    async fn tell(&mut self, step: &Step) -> Result<(), ChunkError> {
        match step {
            Step::Put(n) => {
                self.put(*n).await?;
                self.must_be_there.insert(*n);
            }
            Step::Touch(n) => drop(self.node.touch(ChunkId::of(&bytes_of(*n))).await?),
            Step::Delete(n) => {
                self.must_be_there.remove(n); // From here on nobody promises anything.
                let id = ChunkId::of(&bytes_of(*n));
                let held = self.node.stat(&[id]).await?;
                let token = held.first().ok_or(ChunkError::Missing { id })?.token;
                self.node.delete(id, token).await?;
            }
        }

        Ok(())
    }
}

/// Runs `STORY` with a crash in place of disk change `n`, and checks the result. Returns the number
/// of disk changes, or the violation.
async fn crash_at(n: u64, seed: u64, planted: Planted, options: &Options) -> Result<u64, String> {
    let disk = SimDisk::new(seed);
    let node = node_on(&disk, options.clone()).await;
    let begun = disk.counters().changes;
    disk.lie_about_sync(planted == Planted::LyingSyncs);
    disk.crash_at(n);
    let mut teller = Teller {
        node,
        planted,
        put_later: None,
        must_be_there: BTreeSet::new(),
    };

    for step in STORY {
        if teller.tell(step).await.is_err() {
            break;
        }
    }

    let changes = disk.counters().changes - begun;
    if !disk.is_down() {
        disk.crash();
    }
    let must_be_there = teller.must_be_there.clone();
    drop(teller);
    disk.restart();
    disk.lie_about_sync(false);
    let node = open(Arc::new(disk.clone()), Path::new(HOME), options.clone())
        .await
        .map_err(|error| error.to_string())?;
    inspect(&node, &disk, &must_be_there)
        .await
        .map_err(|wrong| format!("crash at {n}, seed {seed}: {wrong}"))?;
    Ok(changes)
}

async fn inspect(node: &Node, disk: &SimDisk, must_be_there: &BTreeSet<u8>) -> Result<(), String> {
    let listed = node
        .inventory(None, 100)
        .await
        .map_err(|error| error.to_string())?;
    for n in CHUNKS {
        let bytes = bytes_of(n);
        let id = ChunkId::of(&bytes);
        match node.get(id, None).await {
            Ok(found) if found == bytes && listed.contains(&id) => {}
            Err(ChunkError::Missing { .. })
                if !must_be_there.contains(&n) && !listed.contains(&id) => {}
            other => {
                return Err(format!(
                    "chunk {n}: {other:?}, listed: {}",
                    listed.contains(&id)
                ));
            }
        }
        let again = node
            .put(id, Crc32c::of(&bytes), bytes)
            .await
            .map_err(|error| format!("put again: {error}"))?;
        if again.present != listed.contains(&id) {
            return Err(format!("chunk {n}: present is {}", again.present));
        }
    }

    if disk
        .list(&Path::new(HOME).join("tmp"))
        .map_err(|error| error.to_string())?
        .is_empty()
    {
        Ok(())
    } else {
        Err("temporary files stayed".into())
    }
}

/// Returns the first violation over all crash points and a few seeds.
async fn first_violation(planted: Planted, options: Options) -> Option<String> {
    for seed in 0..6 {
        let mut n = 1;
        loop {
            match crash_at(n, seed, planted, &options).await {
                Err(violation) => return Some(violation),
                Ok(changes) if changes < n => break, // The story ended before change `n`.
                Ok(_) => n += 1,
            }
        }
        assert!(n > 20, "the story has more changes than that");
    }
    None
}

#[tokio::test]
async fn acknowledged_chunks_survive_a_crash_at_every_change() {
    for options in [no_reserve(), packing()] {
        assert_eq!(first_violation(Planted::Nothing, options).await, None);
    }
}

#[tokio::test]
async fn the_checker_finds_missing_syncs_and_early_responses() {
    for planted in [Planted::LyingSyncs, Planted::EarlyAnswers] {
        for options in [no_reserve(), packing()] {
            assert!(first_violation(planted, options).await.is_some());
        }
    }
}

#[tokio::test]
async fn a_crash_while_formatting_leaves_a_node_or_none() {
    for n in (1..700).step_by(3) {
        let disk = SimDisk::new(n);
        let node = open(Arc::new(disk.clone()), Path::new(HOME), no_reserve())
            .await
            .expect("opens");
        disk.crash_at(n);
        let formatted = node.format(7, 1, NodeId(3)).await;
        disk.crash();
        drop(node);
        disk.restart();
        let node = open(Arc::new(disk.clone()), Path::new(HOME), no_reserve())
            .await
            .expect("opens again");
        if let Ok(identity) = &formatted {
            assert_eq!(
                node.identity().map(|found| found.incarnation),
                Some(identity.incarnation),
                "acknowledged at {n}"
            );
        }
        node.format(7, 1, NodeId(3))
            .await
            .expect("formats, or is formatted");
        let bytes = bytes_of(7);
        node.put(ChunkId::of(&bytes), Crc32c::of(&bytes), bytes)
            .await
            .expect("takes chunks");
    }
}

#[tokio::test]
async fn every_start_raises_the_boot_counter_durably() {
    for n in 1..300 {
        let disk = SimDisk::new(n);
        let first = node_on(&disk, no_reserve())
            .await
            .identity()
            .expect("formatted")
            .boot;
        disk.crash_at(n);
        let second = open(Arc::new(disk.clone()), Path::new(HOME), no_reserve()).await;
        let second = second
            .ok()
            .and_then(|node| node.identity())
            .map_or(first, |identity| identity.boot);
        disk.crash();
        disk.restart();
        let third = open(Arc::new(disk.clone()), Path::new(HOME), no_reserve())
            .await
            .expect("opens");
        assert!(
            third.identity().expect("formatted").boot > second,
            "crash at {n}: a token could come back"
        );
    }
}

#[tokio::test]
async fn regression_counter_is_durable_and_disk_header_is_atomic() {
    let (mut acknowledged, mut unacknowledged) = (0, 0);
    for n in 1..40 {
        let disk = SimDisk::new(n);
        let node = node_on(&disk, no_reserve()).await;
        let first = node.identity().expect("formatted");
        disk.crash_at(n % 6 + 1); // Two stamps are written and synced: four changes.
        let advanced = node.set_regression_counter(50).await;
        let disk_header = DiskHeaderUpdate {
            cluster_id: 7,
            generation: 1,
            node: NodeId(4),
            was: Some(first.incarnation),
            boot: first.boot + 9,
        };
        let restamped = node.update_disk_header(disk_header).await;
        disk.crash();
        drop(node);
        disk.restart();
        let node = open(Arc::new(disk.clone()), Path::new(HOME), no_reserve())
            .await
            .expect("opens again");
        let found = node.identity().expect("stamped");
        match (advanced, restamped) {
            (_, Ok(anew)) => {
                assert_eq!(
                    (found.node, found.incarnation, found.boot),
                    (NodeId(4), anew.incarnation, anew.boot + 1)
                );
                acknowledged += 1;
            }
            (Ok(_), Err(_)) if found.incarnation == first.incarnation => {
                assert_eq!(
                    (found.node, found.regression_counter),
                    (NodeId(3), 50),
                    "crash at {n}"
                );
                assert!(found.boot > first.boot, "crash at {n}");
                acknowledged += 1;
            }
            // The header must be entirely the old one or entirely the new one.
            _ if found.incarnation == first.incarnation => {
                assert_eq!(found.node, NodeId(3), "crash at {n}")
            }
            _ => assert_eq!(
                (found.node, found.regression_counter),
                (NodeId(4), 0),
                "crash at {n}"
            ),
        }
        unacknowledged += u32::from(found.regression_counter != 50 && found.node == NodeId(3));
    }

    assert!(
        acknowledged > 10 && unacknowledged > 2,
        "{acknowledged} were acknowledged, {unacknowledged} lost"
    );
}
