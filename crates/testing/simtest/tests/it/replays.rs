//! Replaying the log on top of a metadata backup reproduces the live tables, however many changed
//! rows are buffered in memory.

use std::sync::Arc;

use bytes::Bytes;
use consensus::snapshot::state_hash;
use consensus::{BackupMerge, Group, Settings};
use domain::backup::LoggedEntry;
use domain::change::guarded::BucketChange;
use domain::change::{Change, NewBody, Precondition, PutObject, Session, WrittenUnits};
use domain::record::ObjectName;
use domain::version::Deletion;
use domain::{BucketName, ClassId, ObjectKey};
use meta::{Command, Reply, Table, Tables};
use platform::Disk;
use sim::cluster::on_one_thread;
use sim::random::Random;
use simio::entropy::first_seed;
use testkit::clock::SimClock;
use testkit::sim_disk::SimDisk;

/// Changes in one entry of the log.
const CHANGES: u64 = 50;

/// A backup from the middle of a random log, the rest of that log, and the hash at its end.
struct Recorded {
    backup: Vec<Bytes>,
    log: Vec<LoggedEntry>,
    hash: [u8; 32],
}

#[test]
fn replay_equals_the_running_tables_and_writes_little() {
    // Few keys are replaced and deleted many times. Many keys spread over all pages.
    for (keys, entries) in [(100, 40), (1 << 40, 300)] {
        let recorded = on_one_thread(record(keys, entries));
        // With many keys, a buffer of 2 MiB needs more than one transaction.
        let written = [1, 20_000, 2 << 20, usize::MAX].map(|buffer_bytes| {
            let disk = SimDisk::new(1);
            let mut merge = load(&recorded, &disk, buffer_bytes);
            let before = disk.counters().writes;
            for entry in &recorded.log {
                merge.apply(vec![entry.clone()]).unwrap();
            }
            let hash = state_hash(&merge.rows().unwrap()).unwrap();
            assert_eq!(hash, recorded.hash, "{keys} keys, {buffer_bytes} bytes");
            // Redb writes each page of 4 KiB by itself.
            (disk.counters().writes - before) * 4096 / (entries / 2 * CHANGES)
        });
        let [unbuffered, _, buffered, in_memory] = written;
        assert!(
            unbuffered > 1000 && buffered < 500 && in_memory == 0,
            "{written:?}"
        );
    }
}

#[test]
fn replay_refuses_a_gap() {
    let recorded = on_one_thread(record(100, 8));
    for (buffer_bytes, missing) in [(1, 0), (usize::MAX, 2)] {
        let mut log = recorded.log.clone();
        log.remove(missing);
        let error = load(&recorded, &SimDisk::new(1), buffer_bytes)
            .apply(log)
            .unwrap_err();
        assert!(error.to_string().contains("does not follow"), "{error}");
    }
}

fn load(recorded: &Recorded, disk: &SimDisk, buffer_bytes: usize) -> BackupMerge {
    let mut merge = BackupMerge::begin("/".as_ref(), Arc::new(disk.clone()), buffer_bytes).unwrap();
    for block in &recorded.backup {
        merge.push(block).unwrap();
    }
    merge.apply(Vec::new()).unwrap();
    merge
}

async fn record(keys: u64, entries: u64) -> Recorded {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    let clock = Arc::new(SimClock::new(1_700_000_000_000));
    let group = Group::open(Settings::simulated("/group"), disk, clock)
        .await
        .unwrap();
    let _hold = group.hold_log();
    let init = Command::InitCluster { cluster_id: 7 };
    for command in [init, Command::raise_level_to(meta::LEVEL)] {
        group.propose(vec![command]).await.unwrap();
    }
    let open = Command::OpenLease {
        holder: "gateway".into(),
        known: 1,
    };
    let Reply::Lease(lease) = group.propose(vec![open]).await.unwrap().replies[0] else {
        panic!("no lease was opened");
    };

    let mut random = Random::new(first_seed());
    let mut middle = None;
    for entry in 0..entries {
        if entry == entries / 2 {
            middle = group.local_backup(0).ok();
        }
        let commands = (entry * CHANGES..(entry + 1) * CHANGES).map(|request| Command::Change {
            session: Session {
                lease,
                request,
                lowest: entry * CHANGES,
            },
            change: change(&mut random, keys),
        });
        group.propose(commands.collect()).await.unwrap();
    }

    let mut middle = middle.unwrap();
    let tables = group.read().await.unwrap();
    assert!(tables.count(Table::Objects).unwrap() > keys.min(entries * CHANGES) / 2);
    Recorded {
        log: group
            .applied_entries(middle.header().index() + 1)
            .await
            .unwrap(),
        backup: std::iter::from_fn(|| middle.next_block().unwrap()).collect(),
        hash: state_hash(&tables).unwrap(),
    }
}

fn change(random: &mut Random, keys: u64) -> Change {
    let bucket = BucketName::parse("photos").unwrap();
    let key = ObjectKey::parse(random.below(keys).to_string().as_bytes()).unwrap();
    let when = Precondition::default();
    if random.chance(200) {
        let deletions = vec![Deletion {
            key,
            version: None,
            when,
            seen: None,
            bypass: false,
        }];
        let delete = BucketChange::DeleteVersions {
            bucket,
            deletions,
            attributes: Vec::new(),
        };
        return delete.unguarded();
    }
    Change::PutObject(PutObject {
        name: ObjectName { bucket, key },
        make_bucket: true,
        when,
        body: NewBody::Whole {
            class: ClassId(0),
            units: WrittenUnits::Chunks(Vec::new()),
        },
        size: 0,
        etag: "0".into(),
        content_type: "text/plain".into(),
        user_metadata: Vec::new(),
    })
}
