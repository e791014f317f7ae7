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
fn changes_of_addresses_do_not_count_as_changes_of_the_voters() {
    let disk = SimDisk::new(1);
    let mut store = open(&disk);
    // Each case is the index of an entry, its only voter, and the entry that has named that voter.
    for (index, voter, since) in [(1, 7, 1), (2, 7, 1), (3, 7, 1), (4, 8, 4), (5, 8, 4)] {
        let members = Members::alone(voter, &format!("host-{index}"));
        let entry = LogEntry {
            at: EntryId { term: 1, index },
            kind: Kind::Members,
            body: domain::codec::encode(&members).into(),
        };
        store.apply(&[entry]).unwrap();
        let saved = store.checkpoint().unwrap();
        assert_eq!(saved.voters_since(), since);
        drop(store);
        store = open(&disk);
        assert_eq!(store.applied(), saved);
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

/// Returns a store with 3 MB of leases and one row in a later table, and an empty copy of it.
fn store_with_copy(disk: &SimDisk) -> Store {
    let store = open(disk);
    store
        .apply(&Vec::from_iter((1..=6_000).map(lease)))
        .unwrap();
    change(&store, Table::Config, b"early", Some(b"1"));
    store.checkpoint().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    store.begin_copy(Path::new(COPY), &disk).unwrap();
    store
}

const COPY: &str = "/tables.new.compact";

fn change(store: &Store, table: Table, key: &[u8], value: Option<&[u8]>) {
    let mut rows = store.layers().unwrap();
    match value {
        Some(value) => rows.put(table, key, value).unwrap(),
        None => rows.delete(table, key).unwrap(),
    };
    store.publish(rows, store.unsaved());
}

fn hash(rows: &Snapshot) -> [u8; 32] {
    crate::snapshot::state_hash(rows).unwrap()
}

#[test]
fn copy_follows_checkpoints_and_replaces_the_file_under_the_buffer() {
    let disk = SimDisk::new(1);
    let store = store_with_copy(&disk);
    let switch = || store.switch_to_copy(Path::new("/"), 1 << 20, &disk);
    let scan = |rows: Snapshot| rows.scan(Table::Leases, &[], &[], usize::MAX);
    let leases = scan(store.snapshot().unwrap()).unwrap();
    assert!(switch().is_err(), "the copy is incomplete");

    // After each step, change rows before and after the next row to copy.
    let mut steps = 0;
    while !store.extend_copy().unwrap() {
        steps += 1;
        for (key, _) in leases.iter().skip(steps).step_by(1_000) {
            change(&store, Table::Leases, key, None);
        }
        for table in [Table::Buckets, Table::Config] {
            change(&store, table, &[steps as u8], Some(b"new"));
            change(&store, table, b"early", Some(&[steps as u8]));
        }
        store.checkpoint().unwrap();
    }
    assert!(steps > Table::ALL.len(), "the leases need several steps");
    store.apply(&[lease(6_001)]).unwrap();
    store.checkpoint().unwrap();
    let [file, copy] = store.file_and_copy().unwrap().map(|rows| hash(&rows));
    assert_eq!(file, copy);

    // The switch neither saves nor applies any row, however many wait in the buffer.
    store.apply(&[lease(6_002)]).unwrap();
    let before = store.snapshot().unwrap();
    let (expected, rows_written) = (hash(&before), store.progress.steps());
    let old = switch().unwrap();
    assert_eq!(store.progress.steps(), rows_written);
    assert_eq!(store.checkpointed().index(), 6_001);
    assert!(store.unsaved().is_some());
    assert_eq!(hash(&store.snapshot().unwrap()), expected);
    assert_eq!(hash(&before), expected, "the old file is still open");
    drop(before);
    assert_eq!(Arc::strong_count(&old), 1);

    let restarted = open(&disk.image());
    assert_eq!(hash(&restarted.snapshot().unwrap()), file);
    store.checkpoint().unwrap();
    let restarted = open(&disk.image());
    assert_eq!(hash(&restarted.snapshot().unwrap()), expected);
}

#[test]
fn failed_write_of_the_copy_does_not_stop_the_tables() {
    let (disk, other) = (SimDisk::new(1), SimDisk::new(2));
    let store = store_with_copy(&disk);
    let failing: Arc<dyn Disk> = Arc::new(other.clone());
    store.begin_copy(Path::new(COPY), &failing).unwrap();
    while !store.extend_copy().unwrap() {}

    other.crash();
    store.apply(&[lease(6_001)]).unwrap();
    assert_eq!(store.checkpoint().unwrap().index(), 6_001);
    let switched = store.switch_to_copy(Path::new("/"), 1 << 20, &disk);
    assert!(switched.is_err());
    store.abandon_copy();
    store.apply(&[lease(6_002)]).unwrap();
    assert_eq!(store.checkpoint().unwrap().index(), 6_002);
}

#[test]
fn backlog_needs_a_running_checkpoint_and_a_half_full_buffer() {
    let store = open(&SimDisk::new(1));
    let half = vec![0; store.buffer_bytes / 2];
    change(&store, Table::Config, b"a", Some(&half));
    assert_eq!(store.room_in_backlog(), None);

    let frozen = store.freeze().unwrap();
    assert_eq!(store.room_in_backlog(), None);
    change(&store, Table::Config, b"b", Some(&half));
    assert!(
        store
            .room_in_backlog()
            .is_some_and(|room| room < half.len())
    );

    let file = store.file.lock();
    store.save(file.as_ref().unwrap(), &frozen).unwrap();
    assert_eq!(store.room_in_backlog(), None);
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
