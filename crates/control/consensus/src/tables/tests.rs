//! Tests of the write buffers and their checkpoints.

use bytes::Bytes;
use meta::{Batch, Command, Table, Tables};
use proptest::prelude::*;
use testkit::mem_tables::MemTables;
use testkit::sim_disk::SimDisk;

use super::*;
use crate::record::EntryId;

fn lease(index: u64) -> LogEntry {
    let command = Command::OpenLease {
        holder: "x".repeat(500),
        known: 1,
    };

    let body: Bytes = Batch {
        now_ms: 1,
        ticks_ms: 1,
        expected_term: None,
        commands: vec![command],
    }
    .encode()
    .into();
    LogEntry {
        at: EntryId { term: 1, index },
        kind: Kind::Commands,
        body,
    }
}

fn open(disk: &SimDisk) -> Store {
    let failure = Failure::new(Path::new("/"), std::sync::Arc::new(disk.clone()));
    Store::open(Path::new("/"), None, 1 << 20, disk, failure).unwrap()
}

/// Requests share a snapshot, but never get one that is older than what was applied.
#[test]
fn snapshots_contain_everything_that_was_applied() {
    let store = open(&SimDisk::new(1));
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while store.applied().index() < 2_000 {
                    let applied = store.applied().index();
                    assert!(store.snapshot().unwrap().index() >= applied);
                }
            });
        }
        for index in 1..=2_000 {
            store.apply(&[lease(index)]).unwrap();
        }
    });
}

/// A crash removes exactly the changes after the checkpoint.
#[test]
fn a_crash_goes_back_to_the_last_checkpoint() {
    for seed in 0..20 {
        let disk = SimDisk::new(seed);
        let store = open(&disk);
        for index in 1..=300 {
            store.apply(&[lease(index)]).unwrap();
            if index == 200 {
                assert_eq!(store.checkpoint().unwrap().index(), 200);
            }
        }
        assert_eq!(
            (store.applied().index(), store.checkpointed().index()),
            (300, 200)
        );
        disk.crash();
        drop(store);
        disk.restart();
        let store = open(&disk);
        let rows = store.snapshot().unwrap();
        assert_eq!(
            (rows.index(), rows.count(Table::Leases)),
            (200, Ok(200)),
            "seed {seed}"
        );
    }
}

#[test]
fn entries_are_applied_during_a_checkpoint_and_are_not_part_of_it() {
    let disk = SimDisk::new(1);
    let store = open(&disk);
    let leases = |store: &Store| store.snapshot().unwrap().count(Table::Leases).unwrap();
    store.apply(&[lease(1)]).unwrap();

    let file = store.file.lock();
    let frozen = store.freeze().unwrap();
    store.apply(&[lease(2)]).unwrap();
    assert_eq!(leases(&store), 2);
    store.save(file.as_ref().unwrap(), &frozen).unwrap();

    assert_eq!((leases(&store), store.checkpointed().index()), (2, 1));
    assert!(store.unsaved().is_some());
    let restarted = open(&disk.image());
    assert_eq!((leases(&restarted), restarted.applied().index()), (1, 1));
}

#[test]
fn full_buffer_is_saved_before_the_next_entry() {
    let store = open(&SimDisk::new(1));
    let replies = store.apply(&Vec::from_iter((1..=5_000).map(lease)));
    assert_eq!(replies.unwrap().len(), 5_000);
    let rows = store.snapshot().unwrap();
    assert!(rows.0.active.bytes() < store.buffer_bytes + 1_000);
    assert_eq!(rows.count(Table::Leases), Ok(5_000));
}

#[test]
fn row_that_was_never_saved_leaves_no_tombstone() {
    let store = open(&SimDisk::new(1));
    let mut rows = store.layers().unwrap();
    rows.put(Table::Sessions, b"key", b"value").unwrap();
    rows.delete(Table::Sessions, b"key").unwrap();
    assert_eq!(rows.active.get(Table::Sessions, b"key"), None);
    assert_eq!(rows.active.bytes(), 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn each_snapshot_equals_a_map_during_and_after_checkpoints(
        steps in prop::collection::vec((0..8_u8, 0..12_u8, any::<u8>()), 0..80),
        (from, to, limit) in (0..12_u8, 0..13_u8, 0..6_usize),
    ) {
        const TABLE: Table = Table::Config;
        let read = |rows: &dyn Tables| (
            rows.scan(TABLE, &[], &[], usize::MAX),
            rows.scan(TABLE, &[from], &[to], limit),
            Vec::from_iter((0..12).map(|key| rows.get(TABLE, &[key]))),
            rows.count(TABLE),
        );
        let store = open(&SimDisk::new(1));
        let (mut model, mut frozen, mut past) = (MemTables::default(), None, Vec::new());
        for (action, key, value) in steps {
            let change = |rows: &mut dyn TablesMut| match action {
                0..4 => rows.put(TABLE, &[key], &[value]),
                _ => rows.delete(TABLE, &[key]),
            };
            if action < 7 {
                let mut rows = store.layers()?;
                prop_assert_eq!(change(&mut rows), change(&mut model));
                store.publish(rows, None);
            } else if let Some(frozen) = frozen.take() {
                store.save(store.file.lock().as_ref().unwrap(), &frozen)?;
            } else {
                frozen = Some(store.freeze()?);
            }
            past.push((store.snapshot()?, read(&model)));
        }
        for (snapshot, expected) in past {
            prop_assert_eq!(read(&snapshot), expected);
        }
    }
}

#[test]
fn rows_of_applies_and_checkpoints_are_progress_and_lookups_are_not() {
    let store = open(&SimDisk::new(1));
    store.apply(&[lease(1)]).unwrap();
    let applied = store.progress.steps();
    assert!(applied > 1, "each row counts, and not only the entry");

    meta::query::leases(&store.snapshot().unwrap()).unwrap();
    assert_eq!(store.progress.steps(), applied);

    store.checkpoint().unwrap();
    assert!(store.progress.steps() > applied);
}
