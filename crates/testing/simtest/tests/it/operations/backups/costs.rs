//! The work of the backup's commands follows what has changed, and not the size or the history of
//! the target, which is the place that stores the backup. Its chunks are in files called packs.

use std::path::Path;
use std::sync::Arc;

use offsite::{BackupTarget, Catalog, Context, Repository};
use platform::{Disk, disk};
use simio::sim_disk::SimDisk;

use super::faulty_target::FaultyTarget;
use super::*;

const CACHE: &str = "/cache";

/// Adds a restore point for each of these objects.
async fn add_points(site: &Site, far: &OtherSite, objects: std::ops::Range<u64>) {
    for nth in objects {
        put(site, 0, nth..nth + 1).await;
        far.run_once().await.unwrap();
    }
}

/// Returns the number of objects in the newest point, and the requests that this has taken.
async fn list_with_cache(far: &OtherSite, local: &SimDisk) -> (usize, u64) {
    let target = FaultyTarget::new(far.context.target.clone());
    let context = Context {
        target: target.clone(),
        disk: Arc::new(local.clone()),
        ..far.context.clone()
    };
    let opened = Repository::open_with_cache(context, Some(CACHE.into())).await;
    let repository = opened.unwrap();
    let newest = *repository.points.keys().next_back().unwrap();
    let catalog = Catalog::open(&repository, newest).await.unwrap();
    let bucket = domain::BucketName::parse("data").unwrap();
    let objects = Vec::from_iter(catalog.objects(&bucket, b"").map(Result::unwrap));
    let requests = target.faults.lock().requests;
    (objects.len(), requests)
}

#[test]
fn cached_listing_takes_as_many_requests_with_more_points() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        let local = SimDisk::new(0);
        add_points(&site, &far, 5..37).await;
        let (objects, cold) = list_with_cache(&far, &local).await;
        assert_eq!(objects, 37);
        let (_, warm) = list_with_cache(&far, &local).await;
        assert!(warm < 20 && cold > 64, "{warm}, {cold}");

        add_points(&site, &far, 37..45).await;
        assert_eq!(list_with_cache(&far, &local).await.0, 45);
        assert_eq!(list_with_cache(&far, &local).await, (45, warm));

        // Give each entry the content of another, which is authentic but for a different file.
        let names = local.list(CACHE.as_ref()).unwrap();
        let paths = Vec::from_iter(names.iter().map(|name| Path::new(CACHE).join(name)));
        let mut previous = Vec::new();
        for path in &paths {
            let content = disk::read(&local, path).unwrap();
            assert!(!content.windows(7).any(|text| text == b"time_ms"));
            disk::replace(&local, path, &previous).unwrap();
            previous = content;
        }
        let (objects, requests) = list_with_cache(&far, &local).await;
        assert!(objects == 45 && requests > 64, "{objects}, {requests}");
        assert_eq!(list_with_cache(&far, &local).await, (45, warm));

        // The cache cannot be created where a file has its name.
        let blocked = SimDisk::new(0);
        disk::replace(&blocked, CACHE.as_ref(), b"file").unwrap();
        assert_eq!(list_with_cache(&far, &blocked).await.0, 45);
    })
}

#[test]
fn single_run_reads_no_pack_unless_the_packs_have_changed() {
    on_one_thread(async {
        let site = start(ONE).await;
        let large = content(9, 4 << 20).into();
        let sent = site.clients[0].send(Method::PUT, b"large", large).await;
        sent.unwrap();
        let mut far = OtherSite::add(&site, 1).await;
        far.run_once().await.unwrap();
        add_points(&site, &far, 0..2).await;

        // Choose the largest buffers with which the target counts as large.
        let bytes: u64 = far.files("packs").await.values().sum();
        far.context.buffer_bytes = bytes as usize / 32;
        let target = FaultyTarget::new(far.context.target.clone());
        far.context.target = target.clone();
        let requests = async |nth: u64| {
            target.faults.lock().requests = 0;
            add_points(&site, &far, nth..nth + 1).await;
            target.faults.lock().requests
        };
        let first = requests(2).await;
        requests(3).await;
        // Each run reads one more point, and nothing of the new packs.
        assert!(requests(4).await <= first + 2);
        far.assert_whole().await;

        let packs = far.files("packs").await;
        let (largest, _) = packs.iter().max_by_key(|(_, size)| **size).unwrap();
        let start = target.get(largest, 0..100).await.unwrap().unwrap();
        target.put(largest, start).await.unwrap();
        far.context.buffer_bytes /= 64;
        let point = far.run_once().await.unwrap().backup_run.unwrap().point;
        far.restore_to(&SimDisk::new(0), point, false)
            .await
            .unwrap();
    })
}

#[test]
fn backup_and_restore_work_with_an_index_in_files() {
    on_one_thread(async {
        let site = start(ONE).await;
        put(&site, 0, 5..200).await;
        let mut far = OtherSite::add(&site, 1).await;
        // This leaves memory for 32 chunks.
        far.context.buffer_bytes = 1024;
        far.run_once().await.unwrap();
        for nth in 5..150 {
            delete(&site, nth).await;
        }
        expect(&site, 0, "kvfs gc --apply", 0, "").await;
        let mut deleted_bytes = 0;
        for _ in 0..10 {
            far.skip_days(1);
            let pruned = far.run_once().await.unwrap().pruned;
            deleted_bytes += pruned.map_or(0, |pruned| pruned.deleted_bytes);
        }
        assert!(deleted_bytes > 0);
        assert_eq!(far.check().await.failure, None);
        far.assert_whole().await;

        let point = far.points().await.pop().unwrap();
        let restored = far.start_restored(1, point, &[1]).await;
        let filled = far.restore_data(&restored).await;
        assert!(
            filled.sent_units >= 55 && !filled.has_lost_objects,
            "{filled:?}"
        );
    })
}

#[test]
fn single_run_reads_the_indexes_rather_than_copy_everything_again() {
    on_one_thread(async {
        use admin_api::recovery::offsite::{BackupRequest, PinnedState};
        let site = start(ONE).await;
        let large = content(9, 4 << 20).into();
        let sent = site.clients[0].send(Method::PUT, b"large", large).await;
        sent.unwrap();
        let mut far = OtherSite::add(&site, 1).await;
        far.run_once().await.unwrap();
        // With these buffers, the target counts as large.
        let bytes: u64 = far.files("packs").await.values().sum();
        far.context.buffer_bytes = bytes as usize / 32;

        // After a run for another target, the store lists all its chunks as changed.
        far.store
            .pull::<PinnedState>(&BackupRequest::Begin(7))
            .await
            .unwrap();
        let end = BackupRequest::End {
            backup_run: 7,
            is_complete: true,
        };
        far.store.pull::<()>(&end).await.unwrap();

        // A day later, the run begins a new chain, which also lists all chunks.
        for (days, has_base) in [(0, true), (1, false)] {
            far.skip_days(days);
            let pulled = far.run_once().await.unwrap().backup_run.unwrap();
            assert!(pulled.bytes < bytes / 4, "{pulled:?}");
            let base = far.open().await.points[&pulled.point].base;
            assert_eq!(base.is_some(), has_base);
        }
        far.assert_whole().await;
    })
}
