//! Restores from a backup: with old servers, with full disks, while the backup changes, and of
//! single objects. The target is the place that stores the backup, and a pack is a file there that
//! contains many chunks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use anyhow::Result;
use bytes::Bytes;
use domain::BucketName;
use offsite::{BackupTarget, Catalog, Context, DeleteOutcome, Item, ListMode, Repository};
use recovery::DataRestoreReport;
use recovery::stopped::InstalledPoint;
use simio::sim_disk::SimDisk;

use super::*;

/// The machine on which the operator practises a restore.
const SPARE: usize = 5;

#[test]
fn old_servers_keep_their_later_objects_until_the_operator_chooses() {
    on_one_thread(async {
        let (site, far) = start_backup(THREE).await;
        put(&site, 0, 5..8).await;
        pass(10 * SECOND).await;
        site.cluster.cut(&[0, 1, 2].map(Server));
        site.wipe(0);
        pass(10 * SECOND).await;
        restore_first(&far, &site, 0).await;
        site.switch_on(0);
        pass(15 * SECOND).await;
        far.restore_data(&site).await;

        site.switch_all_on();
        pass(40 * SECOND).await;
        read(&site, 1, 0..8).await;
        // The old servers remember the name of the restored server as that of their leader.
        let disks = site.status(0).await.unwrap().nodes;
        assert_eq!(disks.len(), 1, "old disks were added to the restored store");
        until_printed(&site, 0, "kvfs cluster choose").await;
        let printed = until_printed(&site, 1, "was restored from a backup").await;
        let choose = printed
            .split('`')
            .find(|part| part.starts_with("kvfs cluster choose"));
        expect(&site, 1, choose.expect(&printed), 0, "").await;
        put(&site, 0, 20..21).await;
        pass(40 * SECOND).await;
        for server in [1, 2] {
            read(&site, server, 20..21).await;
        }
    })
}

#[test]
fn store_ignores_a_drill_with_its_own_settings() {
    on_one_thread(async {
        let (site, far) = start_backup(THREE).await;
        restore_first(&far, &site, SPARE).await;
        site.cluster.stop(Server(2)).await;
        pass(10 * SECOND).await;
        site.switch_on_with(SPARE, &site.machines[&0], |_| {});
        for nth in 5..40 {
            pass(SECOND / 2).await;
            put(&site, nth as usize % 2, nth..nth + 1).await;
        }
        until_printed(&site, 0, "was restored from a backup").await;
        site.switch_on(2);
        site.clients[2].until_serving().await.unwrap();
        read(&site, 2, 0..40).await;
    })
}

#[test]
fn metadata_of_a_server_is_not_replaced_while_it_is_stopped() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        site.cluster.stop(Server(0)).await;
        let point = far.points().await[0];
        let refusal = far.restore_to(site.files(0), point, true).await;
        let refusal = refusal.unwrap_err().to_string();
        assert!(refusal.contains("kvfs cluster recover --from"), "{refusal}");
    })
}

#[test]
fn second_drill_on_one_machine_needs_no_disk_of_the_real_store() {
    on_one_thread(async {
        let (_real, far) = start_backup(ONE).await;
        let point = far.points().await[0];
        let spare = far.start_restored(1, point, &[1]).await;
        far.restore_data(&spare).await;
        // The spare machine has none of the disks of the point, so it must not wait for them.
        let restored = far.roll_back(&spare, point, false).await.unwrap();
        assert_eq!(restored.data.unwrap().disks_down, [""; 0]);
        assert_eq!(spare.status(0).await.unwrap().nodes.len(), 1);
        read(&spare, 0, 0..5).await;
    })
}

#[test]
fn failing_scratch_directory_is_not_blamed_on_the_target() {
    on_one_thread(async {
        let (_site, far) = start_backup(ONE).await;
        let disk = SimDisk::new(0);
        disk.crash();
        let context = Context {
            disk: Arc::new(disk),
            ..far.context.clone()
        };
        let repository = Repository::open(context).await.unwrap();
        let opened = Catalog::open(&repository, far.points().await[0]).await;
        let error = opened.map(drop).unwrap_err();
        assert!(error.to_string().contains("TMPDIR"), "{error:#}");
    })
}

#[test]
fn unfinished_copy_of_a_target_names_a_whole_point() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        let copied = far.files("packs").await;
        for nth in 5..7 {
            put(&site, 0, nth..nth + 1).await;
            far.run_once().await.unwrap();
        }
        for path in far.files("packs").await.keys() {
            if !copied.contains_key(path) {
                far.context.target.delete(path).await.unwrap();
            }
        }
        let points = far.points().await;
        let error = far.restore_to(&SimDisk::new(0), points[2], false).await;
        let error = format!("{:#}", error.unwrap_err());
        assert!(
            error.ends_with(&format!("--at {}", points[0].id())),
            "{error}"
        );
        restore_first(&far, &site, SPARE).await;
    })
}

#[test]
fn rollback_of_a_full_store_names_the_commands_that_free_space() {
    on_one_thread(async {
        let site = start(ONE).await;
        // Large chunks are files, whose space is free as soon as they are deleted.
        site.cluster
            .configure(Server(0), |config| config.nodes.segments = None);
        site.restart(0).await;
        site.clients[0].until_serving().await.unwrap();
        let far = OtherSite::add(&site, 1).await;
        for seed in [1, 2] {
            let large = content(seed, 1_000_000);
            site.clients[0]
                .send(Method::PUT, b"9", large.into())
                .await
                .unwrap();
            if seed == 1 {
                far.run_once().await.unwrap();
                delete(&site, 9).await;
                expect(&site, 0, "kvfs gc --apply", 0, "").await;
                pass(10 * SECOND).await;
            }
        }

        // Shrink the disk until it has space for only half of the object.
        let resize = |bytes| {
            site.mounts(0)
                .fail("/mnt/d1".as_ref(), MountFault::Small(bytes))
        };
        resize(1 << 30);
        pass(10 * SECOND).await;
        let free_bytes = site.status(0).await.unwrap().nodes[0]
            .writable_bytes
            .unwrap();
        resize((1 << 30) - free_bytes + 500_000);
        pass(10 * SECOND).await;

        let point = far.points().await[0];
        let error = far.roll_back(&site, point, true).await.unwrap_err();
        let error = format!("{error:#}");
        assert!(error.contains("release-hold"), "{error}");
        for command in error.split('`').filter(|part| part.starts_with("kvfs ")) {
            expect(&site, 0, command, 0, "").await;
        }
        let continued = far.roll_back(&site, point, true).await.unwrap();
        assert!(continued.data.is_some() && !continued.has_lost_objects);
        site.clients[0].until_serving().await.unwrap();
        let found = site.clients[0].send(Method::GET, b"9", "".into()).await;
        assert!(found.unwrap() == content(1, 1_000_000));
    })
}

#[test]
fn needed_space_includes_parity_but_no_garbage() {
    on_one_thread(async {
        let old = start(Shape {
            scheme: Some("4+2"),
            ..Shape::of(&[6])
        })
        .await;
        for seed in [1, 2] {
            let large = content(seed, 1_000_000);
            old.clients[0]
                .send(Method::PUT, b"9", large.into())
                .await
                .unwrap();
        }
        pass(60 * SECOND).await;
        let far = OtherSite::add(&old, 1).await;
        far.run_once().await.unwrap();
        let restored = restore_first(&far, &old, SPARE).await;
        assert!(
            (1_070_000..1_400_000).contains(&restored.bytes),
            "{restored:?}"
        );
        assert!(
            restored.space.minimum_bytes >= restored.bytes + 500_000,
            "{restored:?}"
        );

        let site = far.start_restored(1, far.points().await[0], &[1]).await;
        let free = MountFault::Full(RESERVE_BYTES + restored.bytes + 100_000);
        site.mounts(0).fail("/mnt/d1".as_ref(), free);
        pass(10 * SECOND).await;
        let error = restore_data_from(far.context.clone(), &site)
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("the missing data needs 1."), "{error}");
        site.mounts(0).mend();
        assert!(far.restore_data(&site).await.bytes >= 1_070_000);
    })
}

#[test]
fn store_stays_unready_if_the_target_goes_away() {
    on_one_thread(async {
        let (_old, far) = start_backup(ONE).await;
        let site = far.start_restored(1, far.points().await[0], &[1]).await;
        let image = far.disk.image();
        let disk = far.disk.clone();
        let context = after_indexes(&far, move || disk.wipe());
        restore_data_from(context, &site).await.unwrap_err();
        pass(10 * SECOND).await;
        site.clients[0].probe("/readyz").await.unwrap_err();

        far.disk.restore(&image);
        assert!(far.restore_data(&site).await.completes_restore);
        site.clients[0].until_serving().await.unwrap();
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn files_of_a_failed_metadata_backup_do_not_keep_the_hold() {
    on_one_thread(async {
        let (_old, far) = start_backup(ONE).await;
        let site = far.start_restored(1, far.points().await[0], &[2]).await;
        let files = |status: ClusterStatus| -> u64 {
            status.nodes.iter().filter_map(|node| node.chunks).sum()
        };
        let before = files(site.status(0).await.unwrap());

        // A metadata backup needs both disks. So each attempt leaves a file on the first disk, and
        // that file never gets a record. The next backup is due within five minutes.
        site.mounts(0).fail("/mnt/d2".as_ref(), MountFault::Full(0));
        pass(330 * SECOND).await;
        until_warning(&site, 0, WarningCode::BackupFails).await;
        assert!(files(site.status(0).await.unwrap()) > before);
        site.mounts(0).mend();
        pass(15 * SECOND).await;

        assert_eq!(far.restore_data(&site).await.hold, None);
        assert_eq!(site.status(0).await.unwrap().hold_deletes, None);
    })
}

#[test]
fn data_restore_follows_chunks_into_other_packs() {
    on_one_thread(async {
        let (_old, far) = start_backup(ONE).await;
        let site = far.start_restored(1, far.points().await[0], &[1]).await;
        // The next backup run puts the chunks of this pack into a new one, as pruning would.
        let before = far.disk.image();
        far.context
            .target
            .delete(&largest_pack(&far).await)
            .await
            .unwrap();
        far.run_once().await.unwrap();
        let rewritten = far.disk.image();
        far.disk.restore(&before);

        let disk = far.disk.clone();
        let context = after_indexes(&far, move || disk.restore(&rewritten));
        let data_restore = restore_data_from(context, &site).await.unwrap();
        assert!(!data_restore.has_lost_objects, "{data_restore:?}");
        site.clients[0].until_serving().await.unwrap();
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn object_costs_only_its_own_chunks_and_lists_span_pages() {
    on_one_thread(async {
        let site = start(ONE).await;
        put(&site, 0, 5..1100).await;
        let far = OtherSite::add(&site, 1).await;
        far.run_once().await.unwrap();
        let target = Arc::new(Counting(far.context.target.clone(), AtomicU64::new(0)));
        let context = Context {
            target: target.clone(),
            ..far.context.clone()
        };
        let repository = Repository::open(context).await.unwrap();
        let catalog = Catalog::open(&repository, far.points().await[0])
            .await
            .unwrap();

        let bucket = BucketName::parse("data").unwrap();
        let mut expected = Vec::from_iter((0..1100).map(|nth: u32| nth.to_string().into_bytes()));
        expected.sort();
        for selection in [ListMode::Objects, ListMode::Versions, ListMode::OneLevel] {
            let keys = catalog
                .list(&bucket, b"", selection)
                .map(|item| match item.unwrap() {
                    Item::Version(version) => version.key,
                    Item::Folder(prefix) => prefix,
                });
            assert!(Vec::from_iter(keys) == expected, "{selection:?}");
        }

        target.1.store(0, Relaxed);
        let object = catalog.find(&bucket, b"7", None).unwrap().object;
        let mut found = Vec::<u8>::new();
        let collect = async |bytes: Bytes| -> Result<()> {
            found.extend_from_slice(&bytes);
            Ok(())
        };
        catalog
            .read(&object, &|_| Err("no key".into()), collect, &|_| {})
            .await
            .unwrap();
        assert_eq!(found, body(7));
        // A record in a pack is 20 bytes longer than its chunk.
        assert_eq!(target.1.load(Relaxed), object.size + 20);
    })
}

async fn restore_first(far: &OtherSite, site: &Site, machine: usize) -> InstalledPoint {
    let first = far.points().await[0];
    far.restore_to(site.files(machine), first, false)
        .await
        .unwrap()
}

async fn restore_data_from(context: Context, site: &Site) -> Result<DataRestoreReport> {
    let repository = Repository::open(context).await?;
    fill(&repository, &StoreClient(site.clients[0].admin())).await
}

/// Returns a context that calls `event` once, between reading the indexes and reading the chunks.
fn after_indexes(far: &OtherSite, event: impl Fn() + Send + Sync + 'static) -> Context {
    let has_happened = AtomicBool::new(false);
    let progress = move |text: String| {
        if text.starts_with("listing: the store lacks") && !has_happened.swap(true, Relaxed) {
            event();
        }
    };
    Context {
        progress: Arc::new(progress),
        ..far.context.clone()
    }
}

/// A target that counts the bytes that are read from it.
struct Counting(Arc<dyn BackupTarget>, AtomicU64);

#[async_trait::async_trait]
impl BackupTarget for Counting {
    async fn put(&self, path: &str, bytes: Bytes) -> Result<()> {
        self.0.put(path, bytes).await
    }

    async fn get(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        self.1.fetch_add(range.end - range.start, Relaxed);
        self.0.get(path, range).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        self.0.list(folder).await
    }

    async fn delete(&self, path: &str) -> Result<DeleteOutcome> {
        self.0.delete(path).await
    }
}
