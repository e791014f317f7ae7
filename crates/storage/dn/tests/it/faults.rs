//! Disks that fail, fill up or are slow, and callers that disconnect.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use api::{ChunkError, ChunkStore};
use bootstrap::{RealDisk, SystemClock, SystemEntropy};
use bytes::Bytes;
use dn::{Node, Options};
use domain::NodeId;
use platform::Disk;
use testkit::chunk_suite::chunk;
use testkit::sim_disk::SimDisk;

use crate::support::{HOME, no_reserve, node_on, open};

#[tokio::test]
async fn failed_sync_poisons_permanently() {
    for (sync, case) in [(1, "of the data"), (2, "of the directory")] {
        let disk = SimDisk::new(1);
        let node = node_on(&disk, no_reserve()).await;
        let (good, good_crc, bytes) = chunk("good");
        let token = node
            .put(good, good_crc, bytes.clone())
            .await
            .expect("put")
            .token;
        let watched = tokio::spawn(node.poisoned());
        disk.fail_sync(sync);
        let (bad, bad_crc, more) = chunk("bad");
        let poisoned =
            |result: Result<(), ChunkError>| matches!(result, Err(ChunkError::Poisoned { .. }));
        assert!(
            poisoned(node.put(bad, bad_crc, more.clone()).await.map(drop)),
            "{case}"
        );
        for node in [node.clone(), reopened(node, &disk).await] {
            assert!(
                poisoned(node.put(bad, bad_crc, more.clone()).await.map(drop)),
                "{case}: no retry"
            );
            assert!(
                poisoned(node.put(good, good_crc, bytes.clone()).await.map(drop)),
                "{case}: not even for what is there"
            );
            assert!(poisoned(node.touch(good).await.map(drop)), "{case}");
            assert!(poisoned(node.delete(good, token).await), "{case}");
            assert_eq!(
                node.get(good, Some(good_crc)).await.as_ref(),
                Ok(&bytes),
                "{case}: reads still work"
            );
            assert!(
                node.status().await.expect("status").poisoned.is_some(),
                "{case}"
            );
        }
        assert!(
            watched.await.expect("ends").contains("sync failed"),
            "{case}"
        );
    }
}

#[tokio::test]
async fn a_failed_sync_at_the_start_poisons_too() {
    let (id, crc, bytes) = chunk("good");
    let disk = SimDisk::new(1);
    node_on(&disk, no_reserve())
        .await
        .put(id, crc, bytes.clone())
        .await
        .expect("put");
    disk.fail_sync(100);
    let node = open(Arc::new(disk.clone()), Path::new(HOME), no_reserve())
        .await
        .expect("comes up, for its reads");
    assert!(node.status().await.expect("status").poisoned.is_some());
    assert_eq!(node.get(id, Some(crc)).await, Ok(bytes));
}

/// `node` after a restart of its process.
async fn reopened(node: Node, disk: &SimDisk) -> Node {
    drop(node);
    disk.crash();
    disk.restart();
    open(Arc::new(disk.clone()), Path::new(HOME), no_reserve())
        .await
        .expect("opens")
}

#[tokio::test]
async fn below_the_reserve_only_deletes_work() {
    let disk = SimDisk::new(1);
    disk.set_capacity(100_000);
    let node = node_on(
        &disk,
        Options {
            reserve_bytes: Some(50_000),
            ..Options::default()
        },
    )
    .await;
    let (first, first_crc, bytes) = chunk(vec![1; 30_000]);
    let (second, second_crc, more) = chunk(vec![2; 30_000]);
    node.put(first, first_crc, bytes.clone())
        .await
        .expect("there is room for one");
    let full = node.put(second, second_crc, more.clone()).await;
    assert!(
        matches!(
            full,
            Err(ChunkError::Full {
                reserve_bytes: 50_000,
                ..
            })
        ),
        "{full:?}"
    );
    let token = node
        .put(first, first_crc, bytes)
        .await
        .expect("what is there needs no room")
        .token;
    node.delete(first, token).await.expect("deletes work");
    node.put(second, second_crc, more)
        .await
        .expect("and make room");
}

#[tokio::test]
async fn a_disk_that_fills_up_in_the_middle_of_a_put_loses_nothing() {
    let disk = SimDisk::new(1);
    let node = node_on(&disk, no_reserve()).await;
    let (first, first_crc, bytes) = chunk(vec![1; 30_000]);
    let token = node
        .put(first, first_crc, bytes.clone())
        .await
        .expect("put")
        .token;
    disk.set_capacity(40_000); // What the node was told a moment ago says otherwise.
    let (second, second_crc, more) = chunk(vec![2; 30_000]);
    assert!(matches!(
        node.put(second, second_crc, more.clone()).await,
        Err(ChunkError::Full { .. })
    ));
    assert_eq!(
        disk.list(&Path::new(HOME).join("tmp")).expect("list"),
        Vec::<String>::new()
    );
    assert_eq!(node.status().await.expect("status").poisoned, None);
    assert_eq!(node.get(first, Some(first_crc)).await, Ok(bytes));
    node.delete(first, token).await.expect("delete");
    node.put(second, second_crc, more).await.expect("fits now");
}

#[tokio::test]
async fn node_starts_on_a_full_disk() {
    let disk = SimDisk::new(1);
    let node = node_on(&disk, no_reserve()).await;
    let (id, crc, bytes) = chunk(vec![1; 30_000]);
    node.put(id, crc, bytes.clone()).await.expect("put");
    let boot = node.identity().expect("formatted").boot;
    disk.set_capacity(0);
    let node = reopened(node, &disk).await;
    assert_eq!(node.identity().expect("formatted").boot, boot + 1);
    assert_eq!(node.status().await.expect("status").poisoned, None);
    assert_eq!(node.get(id, Some(crc)).await, Ok(bytes));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn equal_puts_at_once_are_one_put() {
    let home = tempfile::tempdir().expect("a place for files");
    let node = real_node(home.path()).await;
    let (id, crc, bytes) = chunk(vec![7; 1 << 20]);
    let puts: Vec<_> = (0..32)
        .map(|_| {
            let (node, bytes) = (node.clone(), bytes.clone());
            tokio::spawn(async move {
                let stored = node
                    .put(id, crc, bytes.clone())
                    .await
                    .expect("every one succeeds");
                assert_eq!(
                    node.get(id, Some(crc)).await.expect("at once readable"),
                    bytes
                );
                stored
            })
        })
        .collect();
    let mut stored = Vec::new();
    for put in puts {
        stored.push(put.await.expect("ends"));
    }
    assert_eq!(
        stored.iter().filter(|stored| !stored.present).count(),
        1,
        "one writes, the others find it"
    );
    let tokens: std::collections::BTreeSet<_> = stored.iter().map(|stored| stored.token).collect();
    assert_eq!(tokens.len(), 32);
    assert_eq!(
        node.stat(&[id]).await.expect("stat")[0].token,
        *tokens.last().expect("some")
    );
}

async fn real_node(home: &Path) -> Node {
    let (disk, clock) = (Arc::new(RealDisk), Arc::new(SystemClock::new()));
    let node = Node::open(
        disk,
        clock,
        Arc::new(SystemEntropy),
        home.to_owned(),
        no_reserve(),
    )
    .await
    .expect("opens");
    node.format(7, 1, NodeId(3)).await.expect("formats");
    node
}

/// Work for a disk.
type Job = Box<dyn FnOnce() + Send>;

/// A disk whose jobs wait until the test lets them run.
struct Held {
    disk: SimDisk,
    jobs: Sender<Job>,
}

impl Held {
    fn new(disk: SimDisk) -> (Arc<Self>, Receiver<Job>) {
        let (jobs, waiting) = channel();
        (Arc::new(Self { disk, jobs }), waiting)
    }
}

impl Disk for Held {
    fn is_local(&self, _: &Path) -> bool {
        false
    }
    fn open_cached(&self, path: &Path) -> Option<Box<dyn platform::DiskFile>> {
        self.disk.open_cached(path)
    }
    fn spawn(&self, job: Job) {
        let _ = self.jobs.send(job);
    }
    fn open(&self, path: &Path) -> std::io::Result<Box<dyn platform::DiskFile>> {
        self.disk.open(path)
    }
    fn create(&self, path: &Path) -> std::io::Result<Box<dyn platform::DiskFile>> {
        self.disk.create(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> std::io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> std::io::Result<()> {
        self.disk.remove(path)
    }
    fn create_dir_all(&self, path: &Path) -> std::io::Result<()> {
        self.disk.create_dir_all(path)
    }
    fn list(&self, path: &Path) -> std::io::Result<Vec<String>> {
        self.disk.list(path)
    }
    fn len(&self, path: &Path) -> std::io::Result<u64> {
        self.disk.len(path)
    }
    fn open_dir(&self, path: &Path) -> std::io::Result<Box<dyn platform::disk::DiskDir>> {
        self.disk.open_dir(path)
    }
    fn space(&self, path: &Path) -> std::io::Result<platform::disk::Space> {
        self.disk.space(path)
    }
    fn drop_cache(&self, path: &Path) -> std::io::Result<()> {
        self.disk.drop_cache(path)
    }
    fn lock(&self, path: &Path) -> std::io::Result<Box<dyn Send + Sync>> {
        self.disk.lock(path)
    }
}

/// Polls `future` once; it must not be done.
async fn begin<T>(future: &mut (impl Future<Output = T> + Unpin)) {
    let pending = futures_util::future::poll_fn(|cx| {
        std::task::Poll::Ready(std::pin::Pin::new(&mut *future).poll(cx).is_pending())
    });
    assert!(pending.await, "it waits for the disk");
}

/// Runs a future that must need one job of the disk.
async fn with_one_job<T>(jobs: &Receiver<Job>, future: impl Future<Output = T>) -> T {
    let mut future = Box::pin(future);
    begin(&mut future).await;
    jobs.recv().unwrap()();
    future.await
}

#[tokio::test]
async fn cached_reads_of_a_network_file_system_need_a_job() {
    let disk = SimDisk::new(1);
    drop(node_on(&disk, no_reserve()).await);
    let (held, jobs) = Held::new(disk);
    let opening = open(held, Path::new(HOME), no_reserve());
    let node = with_one_job(&jobs, opening).await.unwrap();

    let (id, crc, bytes) = chunk("small");
    with_one_job(&jobs, node.put(id, crc, bytes)).await.unwrap();
    with_one_job(&jobs, node.get(id, None)).await.unwrap();

    let (id, crc, bytes) = chunk(vec![1; 2 << 20]);
    with_one_job(&jobs, node.put(id, crc, bytes)).await.unwrap();
    with_one_job(&jobs, node.part(id, crc, 0..9)).await.unwrap();
}

#[tokio::test]
async fn puts_survive_cancellation_and_respect_the_budget() {
    let disk = SimDisk::new(1);
    drop(node_on(&disk, no_reserve()).await);
    let (held, jobs) = Held::new(disk);
    let opening = open(
        held.clone(),
        Path::new(HOME),
        Options {
            write_budget_bytes: 0,
            ..no_reserve()
        },
    );
    let mut opening = Box::pin(opening);
    begin(&mut opening).await;
    jobs.recv().expect("the opening")();
    let node = opening.await.expect("opens");

    let (id, crc, bytes) = chunk(vec![1; 10 << 20]);
    let mut put = Box::pin(node.put(id, crc, bytes.clone()));
    begin(&mut put).await;
    let (other, other_crc, more) = chunk(vec![2; 10 << 20]);
    assert_eq!(
        node.put(other, other_crc, more).await,
        Err(ChunkError::Busy),
        "10 + 10 MiB are more than 16"
    );
    let mut second = Box::pin(node.touch(id));
    begin(&mut second).await;
    drop(put);
    assert_eq!(
        node.in_flight().0,
        10 << 20,
        "the job continues without its caller and keeps its share"
    );
    jobs.recv().expect("the put")();
    assert_eq!(node.in_flight().0, 0, "and gives it back");
    begin(&mut second).await; // It has the lock now.
    jobs.recv().expect("the touch")();
    assert!(second.await.expect("the chunk is there").present);
}

#[tokio::test]
async fn read_bytes_are_lent_until_the_reader_drops_them() {
    let disk = SimDisk::new(1);
    let node = node_on(
        &disk,
        Options {
            read_budget_bytes: 0,
            ..no_reserve()
        },
    )
    .await;
    let (id, crc, bytes) = chunk(vec![1; 10 << 20]);
    node.put(id, crc, bytes).await.expect("put");
    let lent = node.get_range(id, crc, 5..10 << 20).await;
    assert!(lent.is_ok(), "{lent:?}");
    assert_eq!(
        node.get(id, Some(crc)).await.map(drop),
        Err(ChunkError::Busy),
        "a long part holds the whole chunk"
    );
    drop(lent);
    let _lent = node.get_range(id, crc, 5..6).await.expect("another read");
    let held = node.in_flight().1;
    assert_eq!(held, 256 << 10, "a short part holds only its block");
    assert!(node.get(id, Some(crc)).await.is_ok());
}

/// Once a chunk was verified, reading a part only reads the blocks of that part. Damage in those
/// blocks is detected, and damage elsewhere in the chunk does not matter.
#[tokio::test]
async fn parts_of_a_verified_chunk_are_compared_block_by_block() {
    let disk = SimDisk::new(1);
    let node = node_on(&disk, no_reserve()).await;
    let (id, crc, bytes) = chunk(vec![1; 1 << 20]);
    node.put(id, crc, bytes.clone()).await.expect("put");
    let third = 600_000..600_010;
    let part = node.get_range(id, crc, third.clone()).await;
    assert_eq!(part.expect("sound").bytes, bytes[600_000..600_010]);
    assert!(disk.corrupt(&crate::support::path_of(Path::new(HOME), id), 3));
    let part = node.get_range(id, crc, third).await;
    let part = part.expect("its block is sound").bytes;
    assert_eq!(part, bytes[600_000..600_010]);
    assert_eq!(
        node.get_range(id, crc, 100..110).await,
        Err(ChunkError::Damaged { id })
    );
}

#[tokio::test]
async fn only_the_second_read_of_a_long_range_fills_the_page_cache() {
    for (range, expected) in [(1 << 20..2 << 20, [1, 1, 0]), (0..1000, [1, 0, 0])] {
        let disk = SimDisk::new(1);
        let node = node_on(&disk, no_reserve()).await;
        let (id, crc, bytes) = chunk(testkit::entropy::random_bytes(&mut 1, 2 << 20));
        node.put(id, crc, bytes.clone()).await.unwrap();
        disk.drop_cache(&crate::support::path_of(Path::new(HOME), id))
            .unwrap();
        for seeks in expected {
            let before = disk.seeks();
            let part = node.get_range(id, crc, range.clone()).await.unwrap();
            assert!(part.bytes == bytes[range.start as usize..range.end as usize]);
            assert_eq!(disk.seeks() - before, seeks, "{range:?}");
        }
    }
}

#[tokio::test]
async fn put_replaces_corrupt_copy() {
    let disk = SimDisk::new(1);
    let node = node_on(&disk, no_reserve()).await;
    let (id, crc, bytes) = chunk("good bytes");
    node.put(id, crc, bytes.clone()).await.expect("put");
    assert!(disk.corrupt(&crate::support::path_of(Path::new(HOME), id), 3));
    assert_eq!(
        node.get(id, Some(crc)).await,
        Err(ChunkError::Damaged { id })
    );
    let wrong = Bytes::from_static(b"bad bytes!");
    let refused = node.put(id, domain::Crc32c::of(&wrong), wrong).await;
    assert!(
        matches!(refused, Err(ChunkError::Mismatch { .. })),
        "{refused:?}"
    );
    assert!(
        !node
            .put(id, crc, bytes.clone())
            .await
            .expect("heals")
            .present
    );
    disk.crash();
    disk.restart();
    let node = open(Arc::new(disk.clone()), Path::new(HOME), no_reserve())
        .await
        .expect("opens");
    assert_eq!(node.get(id, Some(crc)).await, Ok(bytes), "healed for good");
}

#[tokio::test]
async fn hung_disk_takes_a_limited_number_of_threads() {
    let disk = SimDisk::new(1);
    let node = node_on(&disk, no_reserve()).await;
    disk.hang();
    let puts: Vec<_> = (0..40)
        .map(|nth| {
            let (node, (id, crc, bytes)) = (node.clone(), chunk(format!("chunk {nth}")));
            tokio::spawn(async move { node.put(id, crc, bytes).await })
        })
        .collect();
    // All tasks run on this thread, so each has started its job after this.
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert_eq!(disk.held_jobs(), 16);

    disk.respond();
    for put in puts {
        put.await.expect("ends").expect("is stored");
    }
}

/// A delete is not synced. After a power failure, the file may reappear, and is then intact.
#[tokio::test]
async fn deleted_chunk_may_return_after_a_power_failure() {
    let disk = SimDisk::new(1);
    let node = node_on(&disk, no_reserve()).await;
    let (id, crc, bytes) = chunk("good");
    let token = node.put(id, crc, bytes.clone()).await.expect("put").token;
    let syncs = disk.counters().syncs;
    node.delete(id, token).await.expect("deleted");
    assert_eq!(disk.counters().syncs, syncs);
    assert!(node.get(id, Some(crc)).await.is_err());

    drop(node);
    disk.crash();
    disk.restart();
    let node = node_on(&disk, no_reserve()).await;
    match node.get(id, Some(crc)).await {
        Ok(found) => assert_eq!(found, bytes),
        Err(error) => assert!(matches!(error, ChunkError::Missing { .. }), "{error}"),
    }
}
