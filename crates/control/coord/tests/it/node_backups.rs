//! Backups of the metadata on the data nodes: they replace a lost coordinator, and garbage
//! collection respects them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::Metadata;
use bootstrap::backup_key::BackupSegmentId;
use bootstrap::{BackupKey, Secret};
use bytes::Bytes;
use coord::Settings;
use datapath::Connect;
use domain::backup::{BackupInfo, BackupRef, decode_list};
use domain::change::{
    Change, NewBody, Outcome, Precondition, PutBackup, PutObject, WrittenChunk, WrittenUnits,
};
use domain::hold::{Hold, HoldCause};
use domain::record::{ChunkRef, ObjectName};
use domain::{BucketName, ChunkId, ClassId, Crc32c, ObjectKey};
use meta::{backups, consistency};
use platform::Disk;
use testkit::sim_disk::SimDisk;

use crate::support::{Cluster, LOOK_EVERY, addr, change};

fn key() -> BackupKey {
    BackupKey::derive(&Secret::new("the secret of a cluster under test").unwrap())
}

/// Collects garbage at once, and writes backups at this interval.
fn eager(every: Duration) -> impl FnOnce(Settings) -> Settings {
    move |settings| Settings {
        node_backups_every: every,
        backup_key: Some(key()),
        gc_every: Duration::from_millis(100),
        gc_delay: Duration::ZERO,
        ..settings
    }
}

const HOUR: Duration = Duration::from_secs(3600);
const AT_ONCE: Duration = Duration::from_millis(200);

fn name(key: &str) -> ObjectName {
    ObjectName {
        bucket: BucketName::parse("b").unwrap(),
        key: ObjectKey::parse(key.as_bytes()).unwrap(),
    }
}

/// Stores a chunk with these bytes on all nodes.
async fn store(cluster: &Cluster, bytes: &str) -> WrittenUnits {
    let bytes = Bytes::from(bytes.to_string());
    let chunk = ChunkRef {
        id: ChunkId::of(&bytes),
        length: bytes.len() as u32,
        crc: Crc32c::of(&bytes),
    };
    let mut responses = Vec::new();
    for node in &cluster.coordinator.view(0).await.expect("view").nodes {
        let store = cluster.machines.connect(node);
        let stored = store.put(chunk.id, chunk.crc, bytes.clone()).await;
        responses.push((node.id, stored.expect("put").incarnation));
    }
    WrittenUnits::Chunks(vec![WrittenChunk {
        chunk,
        responses,
        quorum: 2,
        copies: 3,
    }])
}

/// Writes an object whose record has at least `row_bytes`. Returns the log index.
async fn put(cluster: &Cluster, key: &str, row_bytes: usize) -> u64 {
    let units = store(cluster, key).await;
    let put = PutObject {
        name: name(key),
        make_bucket: true,
        when: Precondition::default(),
        size: units.bytes(),
        body: NewBody::Whole {
            class: ClassId::default(),
            units,
        },
        etag: "e".into(),
        content_type: "x".repeat(row_bytes),
        user_metadata: vec![],
    };
    change(&cluster.coordinator, Change::PutObject(put)).await.0
}

async fn delete(cluster: &Cluster, key: &str) -> u64 {
    let delete = Change::DeleteObject {
        name: name(key),
        when: Precondition::default(),
    };
    change(&cluster.coordinator, delete).await.0
}

/// Waits until `look` returns something.
async fn until<T, F: Future<Output = Option<T>>>(what: &str, look: impl Fn() -> F) -> T {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(tokio::time::Instant::now() < deadline, "timed out: {what}");
        // waits: between two looks at the condition above, which has a deadline.
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Waits until all nodes know a backup that contains log index `index`. Returns it.
async fn until_backed_up(cluster: &Cluster, index: u64) -> BackupRef {
    let look = || async {
        let mut newest = None;
        for node in &cluster.coordinator.view(0).await.ok()?.nodes {
            let list = cluster.machines.connect(node).backups().await.ok()??;
            let first = decode_list(&list).unwrap().into_iter().next();
            newest = first.filter(|backup| backup.info.index >= index);
            newest.as_ref()?;
        }
        newest
    };
    until("a backup is on all nodes", look).await
}

/// Reads a chunk from any node. The slowest one may still lack it.
async fn read(cluster: &Cluster, chunk: &ChunkRef) -> Bytes {
    let mut found = None;
    for node in &cluster.coordinator.view(0).await.expect("view").nodes {
        let copy = cluster.machines.connect(node).get(chunk.id, None).await;
        found = found.or(copy.ok());
    }
    found.expect("on most nodes")
}

/// Returns the chunks in which a full backup is stored.
async fn segments(cluster: &Cluster, backup: &BackupRef) -> Vec<ChunkRef> {
    match backup.index() {
        Some(index) => domain::codec::decode(&read(cluster, &index).await).unwrap(),
        None => backup.chunks.clone(),
    }
}

/// Restores a backup from the nodes into the directory of a new coordinator.
async fn restore(cluster: &Cluster, backup: &BackupRef) -> SimDisk {
    let disk = SimDisk::new(7);
    disk.create_dir_all(Path::new("/kvfs")).unwrap();
    let file = disk.create(Path::new("/backup")).unwrap();
    let segments = segments(cluster, backup).await;
    let mut offset = 0;
    for (number, chunk) in (0..).zip(&segments) {
        let is_last = number as usize + 1 == segments.len();
        let place = BackupSegmentId::new(backup.cluster_id, &backup.info, number, is_last);
        let segment = key().open(place, &read(cluster, chunk).await);
        let segment = segment.expect("encrypted with the cluster secret");
        file.write_at(&segment, offset).unwrap();
        offset += segment.len() as u64;
    }
    assert_eq!(offset, backup.info.bytes);

    let params = consensus::RestoreParams {
        backup_path: "/backup".into(),
        force: false,
        now_ms: backup.info.written_ms + 1000,
        own_address: None,
    };
    let seam: Arc<dyn Disk> = Arc::new(disk.clone());
    let settings = consensus::Settings::simulated("/kvfs/meta");
    let hold = Hold::new(HoldCause::SurvivorRecovery, 0);
    let staged = consensus::stage_restore(&settings, &seam, &params, None, |_| {}, |_, _| Ok(hold));
    staged.expect("stages").install().expect("installs");
    disk
}

#[tokio::test(start_paused = true)]
async fn backup_replaces_a_lost_coordinator() {
    let cluster = Cluster::start().await;
    // Write more metadata than one chunk of a backup can contain.
    for nth in 0..3 {
        put(&cluster, &format!("large{nth}"), 3 << 20).await;
    }
    put(&cluster, "deleted before", 1).await;
    let index = delete(&cluster, "deleted before").await;
    let cluster = cluster.restart_coordinator(eager(HOUR)).await;
    let backup = until_backed_up(&cluster, index).await;
    assert_eq!(
        segments(&cluster, &backup).await.len(),
        2,
        "{:?}",
        backup.info
    );

    let before = cluster.coordinator.lookup(&name("large1")).await.unwrap();
    let disk = restore(&cluster, &backup).await;
    let restored = cluster.start_image(&disk).await;
    let after = restored.lookup(&name("large1")).await.unwrap();
    assert_eq!((after.row, after.first), (before.row, before.first));
    assert!(restored.lookup(&name("deleted before")).await.is_err());
    assert_eq!(restored.meta_info().await.unwrap().objects, 3);
    let tables = restored.group().stale_read().unwrap();
    assert_eq!(consistency::check(&tables), Ok(Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn garbage_is_kept_for_the_newest_backup() {
    let cluster = Cluster::start_with(eager(HOUR)).await;
    let index = cluster.coordinator.state_hash().await.unwrap().index;
    until_backed_up(&cluster, 1).await;
    let files = cluster.chunks(&addr(1));
    put(&cluster, "later", 1).await;
    delete(&cluster, "later").await;

    // Garbage collection runs several times, and removes nothing.
    let passes = cluster.coordinator.status().await.unwrap().gc.passes + 5;
    let collected = until("garbage collection", || async {
        let status = cluster.coordinator.status().await.unwrap();
        (status.garbage == 1 && status.gc.passes >= passes).then_some(status.gc)
    });
    assert_eq!(collected.await.copies, 0);
    assert_eq!(cluster.chunks(&addr(1)), files + 1);

    // The next backup no longer needs the chunk.
    let cluster = cluster.restart_coordinator(eager(AT_ONCE)).await;
    until_backed_up(&cluster, index + 1).await;
    until("the garbage is removed", || async {
        let info = cluster.coordinator.meta_info().await.unwrap();
        let view = cluster.coordinator.view(0).await.unwrap();
        let store = cluster.machines.connect(&view.nodes[0]);
        let held = store.stat(&[ChunkId::of(b"later")]).await.unwrap();
        (info.objects == 0 && held.is_empty()).then_some(())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn older_backups_are_removed() {
    let cluster = Cluster::start_with(eager(AT_ONCE)).await;
    let first = until_backed_up(&cluster, 1).await;
    until("the first backup is removed", || async {
        let view = cluster.coordinator.view(0).await.unwrap();
        let store = cluster.machines.connect(&view.nodes[0]);
        let held = store.stat(&[first.chunks[0].id]).await.unwrap();
        held.is_empty().then_some(())
    })
    .await;

    let history = cluster.coordinator.backup_history().await.unwrap();
    let on_nodes = history.on_nodes.expect("switched on");
    assert!(!history.enabled && on_nodes.last_err.is_none());
    assert!(on_nodes.history.len() >= 2, "{on_nodes:?}");
    assert_eq!(
        (on_nodes.history[1].nodes, on_nodes.history[1].encrypted),
        (3, true)
    );
    let tables = cluster.coordinator.group().stale_read().unwrap();
    assert_eq!(consistency::check(&tables), Ok(Vec::new()));
}

/// A leader may fail after it has committed a backup, and before the nodes know it.
#[tokio::test(start_paused = true)]
async fn next_leader_tells_the_nodes() {
    let cluster = Cluster::start_with(eager(HOUR)).await;
    let first = until_backed_up(&cluster, 1).await;
    let units = store(&cluster, "a backup").await;
    let info = BackupInfo {
        index: first.info.index + 1,
        ..first.info
    };
    let put = PutBackup {
        info: info.clone(),
        size: units.bytes(),
        body: NewBody::Whole {
            class: ClassId::default(),
            units,
        },
    };
    let (_, outcome) = change(&cluster.coordinator, Change::PutBackup(put)).await;

    let cluster = cluster.restart_coordinator(eager(HOUR)).await;
    let found = until_backed_up(&cluster, info.index).await;
    assert_eq!(
        (found.info, found.chunks[0].id),
        (info, ChunkId::of(b"a backup"))
    );
    until("it is confirmed", || async {
        let tables = cluster.coordinator.group().stale_read().unwrap();
        let newest = backups::newest_confirmed(&tables).unwrap()?;
        (Outcome::Body(newest.body) == outcome).then_some(())
    })
    .await;
}

/// No full backup is due here, so a new backup can only be caused by the log having just one copy.
#[tokio::test(start_paused = true)]
async fn log_that_was_written_without_two_disks_is_replaced() {
    let cluster = Cluster::start_with(eager(HOUR)).await;
    until_backed_up(&cluster, 1).await;
    for nth in [2, 3] {
        cluster.stop(&addr(nth));
    }
    for nth in [2, 3] {
        until("the node is lost", || async {
            cluster.coordinator.lose_node(&addr(nth), false).await.ok()
        })
        .await;
    }
    cluster.coordinator.flush_backups().await.unwrap();
    let tables = || cluster.coordinator.group().stale_read().unwrap();
    let segment = backups::log::head(&tables()).unwrap().newest_segments[0];

    for nth in [2, 3] {
        cluster.run(&addr(nth), &format!("new{nth}")).await;
        cluster.coordinator.replace_node(&addr(nth)).await.unwrap();
    }
    until("no backup needs that piece", || async {
        let listed = backups::list(&tables()).unwrap();
        listed
            .iter()
            .all(|backup| backup.info.index >= segment.last)
            .then_some(())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn restart_starts_no_restore_test() {
    let cluster = Cluster::start_with(eager(HOUR)).await;
    // waits: in simulated time, so that the first restore test ends and ages.
    tokio::time::sleep(Duration::from_secs(60)).await;
    let status = cluster.coordinator.status().await.unwrap();
    assert!(status.restore_test_age_seconds.is_some());
    let stored = async |cluster: &Cluster| {
        let tables = cluster.coordinator.group().read().await.unwrap();
        meta::passes::restore_test(&tables).unwrap().unwrap()
    };
    let before = stored(&cluster).await;

    let cluster = cluster.restart_coordinator(eager(HOUR)).await;
    // waits: in simulated time, long enough for a second restore test.
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(stored(&cluster).await, before);
    let status = cluster.coordinator.status().await.unwrap();
    assert!(status.restore_test_age_seconds > Some(60));
}
