//! Flips bits in the files of the tables. Each flip must be harmless or reported.

use std::path::Path;
use std::sync::Arc;

use meta::{Batch, Command, Row, Table, Tables};
use platform::disk::{self, Disk};
use testkit::entropy::split_mix;
use testkit::sim_disk::SimDisk;

use super::checksums::{self, BLOCK};
use super::{FILE, Store};
use crate::failure::Failure;
use crate::record::{EntryId, Kind, LogEntry};

const DIR: &str = "/meta";

fn open(disk: &SimDisk) -> (Option<Store>, Failure) {
    let failure = Failure::new(Path::new(DIR), Arc::new(disk.clone()));
    // Without a cache, each read uses the file.
    let store = Store::open(Path::new(DIR), None, 0, disk, failure.clone());
    (store.ok(), failure)
}

fn entry(index: u64) -> LogEntry {
    let batch = Batch {
        now_ms: index,
        ticks_ms: 0,
        expected_term: None,
        commands: vec![Command::OpenLease {
            holder: format!("invoice-{index:0100}"),
            known: 1,
        }],
    };
    LogEntry {
        at: EntryId { term: 1, index },
        kind: Kind::Commands,
        body: batch.encode().into(),
    }
}

/// Returns a disk with closed tables whose B-trees have several levels, and their rows.
fn written() -> (SimDisk, Vec<Row>) {
    let disk = SimDisk::new(1);
    disk.create_dir_all(Path::new(DIR)).unwrap();
    let store = open(&disk).0.unwrap();
    store.apply(&Vec::from_iter((1..=300).map(entry))).unwrap();
    store.checkpoint().unwrap();
    let rows = store.snapshot().unwrap();
    let rows = Tables::scan(&{ rows }, Table::Leases, &[], &[], usize::MAX).unwrap();
    (disk, rows)
}

/// Reads all rows, in order and by their keys. Returns `None` after an error.
fn are_right(store: &Store, expected: &[Row]) -> Option<bool> {
    let tables = store.snapshot().ok()?;
    let mut is_right = tables.scan(Table::Leases, &[], &[], usize::MAX).ok()? == expected;
    for (key, value) in expected.iter().step_by(7) {
        is_right &= tables.get(Table::Leases, key).ok()?.as_ref() == Some(value);
    }
    Some(is_right && tables.count(Table::Leases).ok()? == expected.len() as u64)
}

#[test]
fn a_flipped_bit_is_harmless_or_reported() {
    let (original, expected) = written();
    let path = Path::new(DIR).join(FILE);
    let bytes = disk::read(&original, &path).unwrap();
    let is_used = |block: &usize| {
        bytes[block * BLOCK..][..BLOCK]
            .iter()
            .any(|byte| *byte != 0)
    };
    let used: Vec<_> = (0..bytes.len() / BLOCK).filter(is_used).collect();

    let (mut random, mut reported) = (1, 0);
    for flip in 0..1000 {
        let mut below = |limit: usize| split_mix(&mut random) as usize % limit;
        // Aim some flips at the header, because it is small and is protected differently.
        let offset = match flip % 10 {
            0 => below(320),
            _ => used[below(used.len())] * BLOCK + below(BLOCK),
        };
        let (disk, bit) = (original.image(), below(8) as u8);
        let damage = || assert!(disk.flip(&path, offset, bit));
        // Flip the bit while the store is closed, while it is closed and has no checksum file, or
        // while it is open.
        match flip % 3 {
            0 => damage(),
            1 => disk
                .remove(&checksums::path(&path))
                .map(|()| damage())
                .unwrap(),
            _ => {}
        }
        let (store, failure) = open(&disk);
        if flip % 3 == 2 {
            damage();
        }

        // Falling back to an older checkpoint is correct too, because the log has the entries after
        // it.
        let found = store.and_then(|store| {
            let missing = (store.applied().index() + 1..=300).map(entry);
            store.apply(&Vec::from_iter(missing)).ok()?;
            are_right(&store, &expected)
        });
        assert_ne!(found, Some(false), "flip {flip} at byte {offset}");
        if found.is_none() {
            reported += 1;
            let error = failure.check_damage_marker().expect_err("a marker is left");
            assert!(
                matches!(error, crate::ConsensusError::Damaged { .. }),
                "{error}"
            );
        }
    }
    println!("{reported} of 1000 flips were reported, the others were harmless");
    assert!(reported > 300, "only {reported} flips have hit a row");
}

#[test]
fn empty_file_is_damage() {
    let (disk, _) = written();
    let file = disk.open(&Path::new(DIR).join(FILE)).unwrap();
    file.set_len(0).unwrap();
    let (opened, failure) = open(&disk);
    assert!(opened.is_none() && failure.check_damage_marker().is_err());
}

#[test]
fn only_a_start_without_valid_checksums_reads_everything() {
    let (disk, expected) = written();
    let saved = checksums::path(&Path::new(DIR).join(FILE));
    let verifies = |disk: &SimDisk| {
        let store = open(disk).0.unwrap();
        assert_eq!(are_right(&store, &expected), Some(true));
        store.was_verified()
    };
    assert!(!verifies(&disk), "after a stop");

    let running = open(&disk).0.unwrap();
    running.checkpoint().unwrap();
    running.apply(&[entry(301)]).unwrap();
    assert!(!verifies(&disk.image()), "after a kill");
    let killed = disk.image();

    for offset in [0, 8, usize::MAX] {
        let offset = offset.min(killed.len(&saved).unwrap() as usize - 1);
        assert!(killed.corrupt(&saved, offset));
        assert!(verifies(&killed), "with a flip at byte {offset}");
        assert!(!verifies(&killed));
    }

    // Simulate an earlier release, which changes the tables without updating the checksum file.
    let old = disk::read(&killed, &saved).unwrap();
    open(&killed).0.unwrap().checkpoint().unwrap();
    disk::replace(&killed, &saved, &old).unwrap();
    assert!(verifies(&killed), "with outdated checksums");
}
