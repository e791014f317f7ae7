//! Compares the search with one that asks every disk about every file, and counts its work.

use async_trait::async_trait;
use bytes::Bytes;
use domain::record::{Replica, ReplicaState, ShardRow};
use domain::repair::ChunkHealth;
use domain::stripe::Unit;
use domain::{ClassId, Crc32c, Incarnation, NodeId, Scheme, StripeId, codec};
use meta::mem_tables::MemTables;
use meta::{Batch, Command, TablesMut};
use testkit::entropy::split_mix;
use testkit::mem_chunk_store::{Fault, MemChunkStore};

use super::*;
use crate::plan::locator::has_advanced;

struct Quiet;

#[async_trait]
impl Progress for Quiet {
    async fn advance(&self, _bytes: u64) {}
}

/// Metadata, and disks that more or less agree with it.
struct Store {
    tables: MemTables,
    disks: Vec<Arc<MemChunkStore>>,
    units: Vec<(ClassUnit, UnitRow)>,
    random: u64,
}

fn id_of(file: u64) -> ChunkId {
    ChunkId::of(&file.to_le_bytes())
}

impl Store {
    fn new(disks: u32, seed: u64) -> Self {
        let mut tables = MemTables::default();
        let batch = Batch {
            now_ms: 0,
            ticks_ms: 0,
            expected_term: None,
            commands: vec![Command::InitCluster { cluster_id: 1 }],
        };
        meta::apply(&mut tables, (1, 1), &batch).unwrap();
        let disk = |node| Arc::new(MemChunkStore::formatted(NodeId(node), seed));
        Self {
            tables,
            disks: (0..disks).map(disk).collect(),
            units: Vec::new(),
            random: seed,
        }
    }

    fn below(&mut self, limit: usize) -> usize {
        (split_mix(&mut self.random) % limit as u64) as usize
    }

    fn stores(&self) -> Vec<Arc<dyn ChunkStore>> {
        let store = |disk: &Arc<MemChunkStore>| -> Arc<dyn ChunkStore> { disk.clone() };
        self.disks.iter().map(store).collect()
    }

    /// Records a chunk if there is one file, and otherwise a stripe of 4+2. Each file has its
    /// number and the disk on which the record expects it.
    fn record(&mut self, files: &[(u64, usize)], count: u64) {
        let class = ClassId(0);
        let shard = |(file, disk): &(u64, usize)| ShardRow {
            id: id_of(*file),
            crc: Crc32c(0),
            replicas: vec![Replica {
                node: NodeId(*disk as u32),
                incarnation: Incarnation(1),
                state: ReplicaState::Held,
            }],
        };
        let row = UnitRow {
            scheme: (files.len() > 1).then(|| Scheme::new(4, 2).unwrap()),
            copies: files.len() as u8,
            file_bytes: 8,
            count,
            zero_at: None,
            replicas_changed_at: LogPosition::default(),
            chunk_health: ChunkHealth::default(),
            files: files.iter().map(shard).collect(),
        };

        let first = row.files[0].id;
        let unit = if let Some(scheme) = row.scheme {
            let id = StripeId::from_bytes(*first.as_bytes());
            let value = codec::encode(&row.clone().into_stripe(scheme));
            self.put(Table::Stripes, &keys::stripe(class, &id), &value);
            for file in &row.files {
                let key = keys::shard(file.replicas[0].node, &file.id, class, &id);
                self.put(Table::Shards, &key, &codec::encode(&()));
            }
            Unit::Stripe(id)
        } else {
            let value = codec::encode(&row.clone().into_chunk());
            self.put(Table::Chunks, &keys::chunk(class, &first), &value);
            Unit::Chunk(first)
        };
        self.units.push(((class, unit), row));
    }

    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) {
        self.tables.put(table, key, value).unwrap();
    }

    async fn write(&self, file: u64, disk: usize) {
        let bytes = Bytes::copy_from_slice(&file.to_le_bytes());
        let written = self.disks[disk].put(id_of(file), Crc32c::of(&bytes), bytes);
        written.await.unwrap();
    }

    /// Removes a file from all disks, and returns whether one had it.
    async fn erase(&self, file: u64) -> bool {
        let mut was_there = false;
        for disk in &self.disks {
            for held in disk.stat(&[id_of(file)]).await.unwrap() {
                disk.delete(held.id, held.token).await.unwrap();
                was_there = true;
            }
        }
        was_there
    }

    /// Asks every disk about every file. Returns the unreadable units with their numbers of files.
    async fn ask_all_disks(&self) -> BTreeSet<(ClassUnit, usize)> {
        let mut unreadable = BTreeSet::new();
        for (at, row) in &self.units {
            let ids = Vec::from_iter(row.files.iter().map(|file| file.id));
            let mut present = BTreeSet::new();
            for disk in &self.disks {
                present.extend(disk.stat(&ids).await.unwrap().iter().map(|held| held.id));
            }
            let found = ids.iter().filter(|id| present.contains(*id)).count();
            if row.count > 0 && found < row.data() {
                unreadable.insert((*at, found));
            }
        }
        unreadable
    }

    /// Looks up every file of every disk, and returns those without a record.
    async fn look_up_all_files(&self) -> BTreeSet<ChunkId> {
        let mut unknown = BTreeSet::new();
        for disk in &self.disks {
            for id in disk.inventory(None, 1 << 20).await.unwrap() {
                if query::records_with(&self.tables, &id).unwrap().is_empty() {
                    unknown.insert(id);
                }
            }
        }
        unknown
    }
}

/// Returns a store with missing, moved, doubled, shared and unknown files, and with lost disks.
async fn disordered_store(seed: u64) -> Store {
    let disks: usize = [1, 3, 8, 13][seed as usize % 4];
    let mut store = Store::new(disks as u32, seed);
    for unit in 0..200_u64 {
        let width: u64 = [1, 6][store.below(2)];
        let mut files = Vec::new();
        for index in 0..width {
            // A few shards have equal bytes, within a stripe and across stripes.
            let is_shared = index > 0 && store.below(10) == 0;
            let file = if is_shared {
                store.below(12) as u64
            } else {
                unit * 6 + index
            };
            let expected = store.below(disks);
            let other = store.below(disks);
            let places = match store.below(6) {
                0 => vec![],
                1 => vec![other],
                2 => vec![expected, other],
                _ => vec![expected],
            };
            for disk in places {
                store.write(file, disk).await;
            }
            files.push((file, expected));
        }
        // Some chunks and stripes are garbage, and some have no record.
        match store.below(10) {
            0 => {}
            1 => store.record(&files, 0),
            _ => store.record(&files, 1),
        }
    }
    let lost = store.below(3).min(disks - 1);
    store.disks.drain(..lost);
    store
}

#[tokio::test]
async fn search_equals_asking_every_disk_about_every_file() {
    for seed in 0..12 {
        let mut store = disordered_store(seed).await;
        let disks = store.stores();

        let mut unknown = store.look_up_all_files().await;
        let backups = BTreeSet::from_iter(unknown.pop_first());
        let found = compare(&store.tables, &disks, &backups, &Quiet).await;
        assert!(!unknown.is_empty());
        assert_eq!(found.unwrap().unknown_chunks, unknown.len() as u64);

        let mut locator = FileLocator::new(&disks);
        for first in 0..=u8::MAX {
            locator.list(first).await.unwrap();
        }
        for round in 0..2 {
            let mut unreadable = BTreeSet::new();
            let add = |at: ClassUnit, _: &UnitRow, found: usize| unreadable.insert((at, found));
            let visited = visit_unreadable(&store.tables, &locator, &Quiet, add).await;
            visited.unwrap();
            let expected = store.ask_all_disks().await;
            assert!(!expected.is_empty() && expected.len() < store.units.len());
            assert_eq!(unreadable, expected, "seed {seed}, round {round}");

            // In the second round, listed files have vanished, or have moved to another disk.
            for file in (0..1200_u64).step_by(5) {
                if store.erase(file).await && file % 2 == 0 {
                    let disk = store.below(disks.len());
                    store.write(file, disk).await;
                }
            }
        }
    }
}

#[tokio::test]
async fn search_asks_about_each_file_at_most_once_with_any_number_of_disks() {
    const STRIPES: u64 = 500;
    for (disks, present) in [(8_usize, 6_u64), (64, 6), (8, 3), (64, 3), (64, 0)] {
        let mut store = Store::new(disks as u32, 1);
        for stripe in 0..STRIPES {
            let mut files = Vec::new();
            for index in 0..6_u64 {
                // The records are wrong about most of the disks.
                let (expected, actual) = (store.below(disks), store.below(disks));
                if index < present {
                    store.write(stripe * 6 + index, actual).await;
                }
                files.push((stripe * 6 + index, expected));
            }
            store.record(&files, 1);
        }

        let stores = store.stores();
        let missing = missing_data(&store.tables, &stores, disks, &Quiet).await;
        let (bytes, space) = missing.unwrap();
        let unreadable = if present < 4 { STRIPES } else { 0 };
        assert_eq!(bytes, unreadable * 4 * 8);
        assert_eq!(space.full_bytes, unreadable * (6 - present) * 8);

        let work = Vec::from_iter(store.disks.iter().map(|disk| disk.stats()));
        assert!(work.iter().all(|(requests, _)| *requests <= 1), "{work:?}");
        let ids: u64 = work.iter().map(|(_, ids)| *ids).sum();
        assert_eq!(ids, STRIPES * present.min(4), "{disks} disks");
    }
}

#[tokio::test]
async fn search_finds_records_beyond_the_first_page() {
    let mut tables = MemTables::default();
    let id = |number: u16| {
        let mut bytes = [7; 32];
        bytes[1..3].copy_from_slice(&number.to_be_bytes());
        ChunkId::from_bytes(bytes)
    };
    for number in (0..6000_u16).filter(|number| number % 2 == 1) {
        let key = keys::chunk(ClassId(0), &id(number));
        tables.put(Table::Chunks, &key, &[]).unwrap();
    }
    let mut ids = Vec::from_iter((0..=6000).map(id));
    let removed = remove_recorded(&tables, Table::Chunks, &[0, 7], &mut ids).await;
    removed.unwrap();
    assert_eq!(ids, Vec::from_iter((0..=6000).step_by(2).map(id)));
}

#[tokio::test]
async fn search_fails_if_a_disk_stops_responding() {
    let store = disordered_store(2).await;
    let disks = store.stores();
    let mut locator = FileLocator::new(&disks);
    for first in 0..=u8::MAX {
        locator.list(first).await.unwrap();
    }
    store.disks[0].set_fault(Fault::Fail(api::ChunkError::Busy));
    let ignore = |_: ClassUnit, _: &UnitRow, _: usize| true;
    let visited = visit_unreadable(&store.tables, &locator, &Quiet, ignore).await;
    assert!(visited.is_err());
    let compared = compare(&store.tables, &disks, &BTreeSet::new(), &Quiet).await;
    assert!(compared.is_err());
}

#[test]
fn search_waits_for_a_starting_disk_only_while_it_advances() {
    let starting = |done| api::ChunkError::Starting {
        progress: api::pass::Progress {
            done,
            total: 100,
            elapsed_ms: 0,
        },
    };
    let mut reached = None;
    for (error, is_repeated) in [
        (Some(starting(0)), true),
        (Some(starting(50)), true),
        (Some(starting(50)), false),
        (Some(api::ChunkError::Busy), false),
        (None, false),
    ] {
        let found = has_advanced(error.as_ref(), &mut reached);
        assert_eq!(found, is_repeated, "{error:?}");
    }
}
