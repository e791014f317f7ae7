//! A server can take its disk away from a node, and can run a node on a disk without touching it.

use std::io;
use std::path::Path;
use std::sync::Arc;

use api::{ChunkError, ChunkStore};
use domain::NodeId;
use platform::Disk;
use platform::disk::revocable::{RevocableDisk, is_revoked};
use platform::disk::vacant::VacantDirectory;
use testkit::chunk_suite::chunk;
use testkit::sim_disk::SimDisk;

use crate::support::{HOME, open, packing};

/// Returns a revocable disk on `disk`, whose files are closed by the jobs of `threads`.
fn revocable(disk: &SimDisk, threads: &SimDisk) -> Arc<RevocableDisk> {
    let threads = Arc::new(threads.clone());
    Arc::new(RevocableDisk::new(Arc::new(disk.clone()), threads))
}

fn vacant(disk: &SimDisk, is_same_disk: bool) -> Arc<VacantDirectory> {
    let by_path: Arc<dyn Disk> = Arc::new(disk.clone());
    let claimed = by_path.clone();
    let claim = move || {
        let changed = || io::Error::other("another disk");
        is_same_disk.then(|| claimed.clone()).ok_or_else(changed)
    };
    let home = Path::new(HOME);
    let root = Path::new("/");
    Arc::new(VacantDirectory::new(by_path, home, root, Box::new(claim)))
}

#[tokio::test]
async fn a_second_node_takes_over_although_handles_of_the_first_remain() {
    let disk = SimDisk::new(1);
    let files = revocable(&disk, &disk);
    let home = Path::new(HOME);
    let first = open(files.clone(), home, packing()).await.unwrap();
    first.format(7, 1, NodeId(3)).await.unwrap();
    let (id, crc, bytes) = chunk("before");
    first.put(id, crc, bytes.clone()).await.unwrap();
    assert!(disk.lock(home).is_err());

    files.revoke();
    assert!(files.is_closed());
    let changes = disk.counters().changes;
    let (late, late_crc, late_bytes) = chunk("late");
    assert!(first.put(late, late_crc, late_bytes).await.is_err());
    assert_eq!(disk.counters().changes, changes);
    assert!(!first.is_read_only() && !files.take_failed_sync());

    // The old inventory would soon be wrong, so it is not offered any more.
    first.retire();
    let refused = first.inventory(None, 10).await;
    assert!(matches!(refused, Err(ChunkError::Unreachable { .. })));

    let second = open(revocable(&disk, &disk), home, packing())
        .await
        .unwrap();
    assert_eq!(second.get(id, Some(crc)).await.unwrap(), bytes);
}

#[test]
fn calls_fail_at_once_and_the_lock_stays_until_the_files_are_closed() {
    let disk = SimDisk::new(1);
    let threads = SimDisk::new(2);
    let files = revocable(&disk, &threads);
    let root = Path::new("/");
    files.lock(root).unwrap();
    let file = files.create(Path::new("/file")).unwrap();
    let directory = files.open_dir(root).unwrap();
    let mut names = files.names(root).unwrap();

    threads.hang();
    files.revoke();
    let errors = [
        file.write_at(b"late", 0).unwrap_err(),
        file.sync_data().unwrap_err(),
        directory.sync().unwrap_err(),
        names.next().unwrap().unwrap_err(),
        files.remove(Path::new("/file")).unwrap_err(),
    ];
    assert!(errors.iter().all(is_revoked), "{errors:?}");
    assert!(!files.is_closed() && disk.lock(root).is_err());

    threads.respond();
    assert!(files.is_closed() && disk.lock(root).is_ok());
    assert_eq!(disk.len(Path::new("/file")).unwrap(), 0);
}

#[test]
fn a_failed_sync_is_remembered_outside_the_disk() {
    let disk = SimDisk::new(1);
    let files = revocable(&disk, &disk);
    let file = files.create(Path::new("/file")).unwrap();
    disk.fail_sync(1);
    assert!(!is_revoked(&file.sync_data().unwrap_err()));
    files.revoke();
    assert!(files.take_failed_sync());
    assert!(!files.take_failed_sync());
}

#[tokio::test]
async fn a_node_on_a_vacant_directory_writes_nothing_until_it_is_formatted() {
    let disk = SimDisk::new(1);
    let files = vacant(&disk, true);
    let home = Path::new(HOME);
    let node = open(files.clone(), home, packing()).await.unwrap();
    assert_eq!(node.status().await.unwrap().identity, None);
    assert!(!files.is_claimed() && disk.lock(home).is_ok());
    assert_eq!(disk.counters().changes, 0);

    node.format(7, 1, NodeId(3)).await.unwrap();
    assert!(files.is_claimed() && disk.lock(home).is_err());
    let (id, crc, bytes) = chunk("stored");
    node.put(id, crc, bytes.clone()).await.unwrap();
    assert_eq!(node.get(id, Some(crc)).await.unwrap(), bytes);
}

#[tokio::test]
async fn a_disk_that_was_exchanged_meanwhile_is_not_formatted() {
    let disk = SimDisk::new(1);
    let node = open(vacant(&disk, false), Path::new(HOME), packing());
    let node = node.await.unwrap();
    assert!(node.format(7, 1, NodeId(3)).await.is_err());
    assert_eq!(disk.counters().changes, 0);
}
