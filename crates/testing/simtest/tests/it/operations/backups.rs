//! `kvfs backup`: backup runs, damage to the target, and restores. The target is the place that
//! stores the backup, and each run adds a restore point to it.

pub(super) mod backed_up;
mod claims;
mod costs;
mod drawn;
mod faulty_target;
mod mishaps;
mod online;
pub(super) mod other_site;
mod pruning;
mod restores;
mod retention;
mod slow_target;

use admin_api::recovery::offsite::{MissingUnit, ORDER_ROUTE, OperatorRequest, Page, encode};
use client::backups::StoreClient;
use sim::cluster::on_one_thread;
use sim::mounts::MountFault;
use simtest::site::RESERVE_BYTES;

use self::other_site::{OtherSite, fill, options, step};
use super::*;

#[test]
fn backup_waits_for_its_share_of_memory_while_clients_go_on() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        let far = OtherSite::add(&site, 1).await;
        let objects = site.cluster.handle(Server(0)).unwrap().objects().unwrap();
        let taken = objects.reserve_for_backup(usize::MAX).await.unwrap();
        assert!(put_large(&site, 0).await);

        let mut run = Box::pin(far.run_once());
        assert!(tokio::time::timeout(8 * SECOND, &mut run).await.is_err());
        read_large(&site, 0, 0..1).await;
        drop(taken);
        let ended = tokio::time::timeout(4 * SECOND, run).await;
        ended.expect("only the memory was missing").unwrap();
    })
}

#[test]
fn pin_keeps_garbage_unless_the_store_is_short_of_room() {
    for (overrule, seconds) in [("", 120), ("gc", 0), ("room", 100), ("silence", 3700)] {
        on_one_thread(async {
            let (site, far) = start_backup(ONE).await;
            collect_at_once(&site).await;
            put(&site, 0, 5..6).await;
            let meanwhile = async {
                delete(&site, 5).await;
                match overrule {
                    "gc" => expect(&site, 0, "kvfs gc --apply", 0, "").await,
                    // This simulates a disk that is 95 % full.
                    "room" => site
                        .mounts(0)
                        .fail("/mnt/d1".as_ref(), MountFault::Full(RESERVE_BYTES + 99_000)),
                    _ => {}
                }
                pass(seconds * SECOND).await;
            };
            let outcome = far.step_around(&mut far.runner(), meanwhile).await;
            match overrule {
                "" => assert_eq!(outcome.unwrap().backup_run.unwrap().objects, 6),
                _ => assert!(outcome.unwrap_err().to_string().contains("has deleted")),
            }
            assert_eq!(far.run_once().await.unwrap().backup_run.unwrap().objects, 5);
            far.assert_whole().await;
        })
    }
}

#[test]
fn list_is_refused_after_its_pin_broke() {
    on_one_thread(async {
        use admin_api::recovery::offsite::{BackupRequest, Chunk, PinnedState};
        let (site, far) = start_backup(ONE).await;
        far.store
            .pull::<PinnedState>(&BackupRequest::Begin(7))
            .await
            .unwrap();
        let list = BackupRequest::List {
            backup_run: 7,
            since_backup_run: None,
            after: Vec::new(),
        };
        far.store.pull::<Page<Chunk>>(&list).await.unwrap();
        delete(&site, 1).await;
        expect(&site, 0, "kvfs gc --apply", 0, "").await;
        far.store.pull::<Page<Chunk>>(&list).await.unwrap_err();
    })
}

#[test]
fn idle_store_gets_a_point_each_hour_and_the_status_knows() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        let mut runner = far.runner();
        let mut added = Vec::new();
        for _ in 0..=61 {
            added.extend(
                step(&mut runner)
                    .await
                    .unwrap()
                    .backup_run
                    .map(|backup_run| backup_run.bytes),
            );
            pass(runner.pause()).await;
        }
        println!("an idle hour adds {added:?} bytes");
        assert!(added.len() == 2 && added[1] < 256 << 10, "{added:?}");
        expect(
            &site,
            0,
            "kvfs status",
            0,
            "far1: the newest point is 2 min old; checked 62 min",
        )
        .await;
        let metrics = site.clients[0].probe("/metrics").await.unwrap();
        assert!(metrics.contains("kvfs_offsite_point_age_seconds{backup=\"far1\"} 12"));

        put(&site, 0, 5..6).await;
        assert!(step(&mut runner).await.unwrap().backup_run.unwrap().bytes < 60_000);
        site.cluster.set_skew_ms(31 * 3_600_000);
        let warning = until_warning(&site, 0, WarningCode::OffsiteBehind).await;
        assert!(warning.text.contains("no complete restore point for 31 h"));
    })
}

#[test]
fn check_names_each_damaged_file_and_the_next_backup_run_repairs() {
    let changes: [fn(&mut Vec<u8>); 6] = [
        |_| {},
        Vec::clear,
        |bytes| bytes.truncate(bytes.len() / 2),
        |bytes| bytes[30] ^= 1,
        |bytes| *bytes.last_mut().unwrap() ^= 1,
        |bytes| bytes.resize(17 << 20, 0),
    ];
    on_one_thread(async {
        let (_site, far) = start_backup(ONE).await;
        let mut paths = Vec::new();
        for folder in ["keys", "points", "notes", "packs"] {
            paths.extend(far.files(folder).await.into_keys());
        }
        assert_eq!(paths.len(), 5);
        far.run_once().await.unwrap();
        let image = far.disk.image();
        for path in &paths {
            for (nth, change) in changes.into_iter().enumerate() {
                rewind(&far, &image).await;
                let mut runner = far.runner();
                step(&mut runner).await.unwrap();
                match nth {
                    0 => _ = far.context.target.delete(path).await.unwrap(),
                    _ => alter(&far, path, change),
                }
                let problems = far.check().await.problems.join("; ");
                let is_pack = path.starts_with("packs");
                let name = if is_pack { path } else { &path[..16] };
                assert!(problems.contains(name), "{path}, change {nth}: {problems}");

                step(&mut runner).await.unwrap();
                let after = far.check().await;
                assert_eq!(after.failure, None, "{path}, change {nth}");
                assert!(
                    after
                        .problems
                        .iter()
                        .all(|problem| !problem.contains("keys/"))
                );
            }
        }
    })
}

#[test]
fn unreadable_chunk_makes_a_point_incomplete_until_it_returns() {
    on_one_thread(async {
        let site = start(Shape::of(&[4])).await;
        expect(&site, 0, "kvfs bucket redundancy data --copies 1", 0, "").await;
        pass(3 * SECOND).await;
        put(&site, 0, 5..30).await;
        let far = OtherSite::add(&site, 1).await;
        site.mounts(0).fail("/mnt/d4".as_ref(), MountFault::Dead);
        pass(10 * SECOND).await;
        let backup_run = far.run_once().await.unwrap().backup_run.unwrap();
        assert!(
            (1..25).contains(&backup_run.missing_chunks),
            "{backup_run:?}"
        );
        let line = "far1: no complete point is known";
        expect(&site, 0, "kvfs status", 0, line).await;
        let machine = site.files(8);
        far.restore_to(machine, backup_run.point, false)
            .await
            .unwrap_err();
        let forced = far
            .restore_to(machine, backup_run.point, true)
            .await
            .unwrap();
        assert_eq!(forced.lost_objects, backup_run.missing_chunks);

        site.mounts(0).mend();
        site.restart(0).await;
        pass(15 * SECOND).await;
        assert_eq!(
            far.run_once()
                .await
                .unwrap()
                .backup_run
                .unwrap()
                .missing_chunks,
            0
        );
        far.assert_whole().await;
    })
}

#[test]
fn check_and_status_name_the_faults_of_other_points() {
    on_one_thread(async {
        let (site, far) = start_backup(Shape::of(&[4])).await;
        far.run_once().await.unwrap();
        let first = far.points().await[0].path("points");
        far.context.target.delete(&first).await.unwrap();
        far.run_once().await.unwrap();
        assert_eq!(far.check().await.failure, None);
        far.run_once().await.unwrap();
        expect(&site, 0, "kvfs status", 0, "reports a problem").await;

        expect(&site, 0, "kvfs bucket redundancy data --copies 1", 0, "").await;
        pass(3 * SECOND).await;
        put(&site, 0, 5..30).await;
        site.mounts(0).fail("/mnt/d4".as_ref(), MountFault::Dead);
        pass(10 * SECOND).await;
        far.run_once().await.unwrap();
        let problems = far.check().await.problems.join("; ");
        assert!(
            problems.contains("1 later restore point is incomplete"),
            "{problems}"
        );
    })
}

#[test]
fn restored_store_is_unready_and_takes_only_its_own_bytes() {
    on_one_thread(async {
        let (_old, far) = start_backup(Shape {
            scheme: Some("4+2"),
            ..Shape::of(&[2, 2, 2])
        })
        .await;
        let site = far.start_restored(1, far.points().await[0], &[1]).await;
        for path in ["/readyz", api::routes::SERVING] {
            let why = site.clients[0].probe(path).await.unwrap_err();
            assert!(why.contains("kvfs backup fill"), "{why}");
        }
        let hold = site.status(0).await.unwrap().hold_deletes.unwrap();
        assert!(hold.contains("kvfs backup fill"), "{hold}");
        let next = site.status(0).await.unwrap().verdict.unwrap().next.unwrap();
        assert!(next.text.contains("kvfs backup fill"), "{next:?}");

        let store = StoreClient(site.clients[0].admin());
        let list = OperatorRequest::ListMissingUnits(Vec::new());
        let lacking: Page<MissingUnit> = store.order(&list).await.unwrap();
        for unit in &lacking.items {
            let forged = encode(
                &OperatorRequest::StoreUnits(vec![(unit.unit, 100)]),
                &[vec![0; 100].into()],
            );
            store.0.forward(&ORDER_ROUTE, "", forged).await.unwrap_err();
        }
        assert!(far.restore_data(&site).await.sent_units >= 5);
        assert_eq!(far.restore_data(&site).await.sent_units, 0);
        site.clients[0].until_serving().await.unwrap();
        read(&site, 0, 0..5).await;
        follow(&site, 0, WarningCode::RulesPaused).await;
    })
}

#[test]
fn store_is_rolled_back_in_place() {
    on_one_thread(async {
        let (site, far) = start_backup(THREE).await;
        delete(&site, 0).await;
        expect(&site, 0, "kvfs gc --apply", 0, "").await;
        put(&site, 0, 5..6).await;
        far.run_once().await.unwrap();
        let first = far.points().await[0];
        let restored = far.roll_back(&site, first, false).await.unwrap();
        let data_restore = restored.data.unwrap();
        assert!(
            (1..5).contains(&data_restore.sent_units),
            "{data_restore:?}"
        );
        read(&site, 2, 0..5).await;
        // Each server checks twice a second whether the data is back.
        until(&site, 0, |status| {
            let mut warnings = status.warnings.iter();
            warnings.all(|warning| warning.code != WarningCode::ServerUnready)
        })
        .await;
        for line in ["kvfs status", "kvfs status -v"] {
            let text = site.run(0, line).await.text;
            assert!(text.contains("kvfs cluster resume"), "{text}");
            assert!(!text.contains("kvfs backup fill"), "{text}");
        }
        expect(&site, 0, "kvfs gc --apply", 0, "deletes are on hold").await;
        expect(&site, 0, "kvfs cluster resume", 0, "").await;
        until_verdict(&site, 0, HealthCode::Safe).await;
        far.run_once().await.unwrap();
        assert_eq!(far.points().await.len(), 3);
        far.assert_whole().await;
    })
}

#[test]
fn fill_replaces_what_too_many_disks_have_lost() {
    on_one_thread(async {
        let site = start(Shape::of(&[6])).await;
        put(&site, 0, 5..60).await;
        let far = OtherSite::add(&site, 1).await;
        far.run_once().await.unwrap();
        for disk in &site.machines[&0].disks[..4] {
            site.mounts(0).fail(disk, MountFault::Dead);
        }
        pass(20 * SECOND).await;
        until_verdict(&site, 0, HealthCode::Unreadable).await;
        let data_restore = far.restore_data(&site).await;
        assert!((1..40).contains(&data_restore.sent_units) && !data_restore.has_lost_objects);
        read(&site, 0, 0..60).await;
    })
}

/// Returns a store with the objects 0 to 4, and a target with one point.
async fn start_backup(shape: Shape) -> (Site, OtherSite) {
    let site = start(shape).await;
    let far = OtherSite::add(&site, 1).await;
    assert_eq!(far.run_once().await.unwrap().check.unwrap().failure, None);
    (site, far)
}

async fn collect_at_once(site: &Site) {
    for nth in site.running() {
        site.cluster.configure(Server(nth), |config| {
            config.coordinator.as_mut().unwrap().loops.gc_delay = SECOND;
        });
        site.restart(nth).await;
        site.clients[nth].until_serving().await.unwrap();
    }
}

async fn delete(site: &Site, nth: u64) {
    let key = nth.to_string();
    site.clients[0]
        .send(Method::DELETE, key.as_bytes(), "".into())
        .await
        .unwrap();
}

/// Does the work of `kvfs backup forget`.
async fn forget(far: &OtherSite, id: &str) -> anyhow::Result<()> {
    let mut repository = far.open().await;
    let found = offsite::PointToForget::find(&repository, &id.parse().unwrap())?;
    found.forget(&mut repository).await
}

/// Returns the warning of the status about a backup.
async fn backup_warning(site: &Site) -> Option<String> {
    let mut warnings = site.status(0).await.unwrap().warnings.into_iter();
    let found = warnings.find(|warning| warning.code == WarningCode::OffsiteBehind);
    found.map(|warning| warning.text)
}

/// Returns the id in the command `kvfs backup forget` that a warning names.
fn id_to_forget(warning: &str) -> Option<&str> {
    let (_, rest) = warning.split_once("`kvfs backup forget TARGET --at ")?;
    rest.split('`').next()
}

/// Sets the target back to an earlier image of its disk, together with the store's record of the
/// newest restore point.
async fn rewind(far: &OtherSite, image: &simio::sim_disk::SimDisk) {
    use admin_api::recovery::offsite::{BackupRequest, Expectations};
    far.disk.restore(image);
    let expected: Expectations = far.store.pull(&BackupRequest::Expectations).await.unwrap();
    let mut record = expected.target.unwrap();
    record.last_point = far.points().await.pop().unwrap().number;
    far.store
        .pull::<()>(&BackupRequest::RecordTarget(record))
        .await
        .unwrap();
}

/// Limits the disk of the target, so that this many bytes are free.
fn leave_free(far: &OtherSite, bytes: u64) {
    far.disk.set_capacity(1 << 40);
    let space = platform::Disk::space(&far.disk, "/backup".as_ref()).unwrap();
    far.disk.set_capacity(space.total - space.free + bytes);
}

async fn largest_pack(far: &OtherSite) -> String {
    let packs = far.files("packs").await.into_iter();
    packs.max_by_key(|(_, size)| *size).unwrap().0
}

fn alter(far: &OtherSite, path: &str, change: fn(&mut Vec<u8>)) {
    let path = std::path::Path::new("/backup").join(path);
    let mut bytes = platform::disk::read(&far.disk, &path).unwrap();
    change(&mut bytes);
    platform::disk::replace(&far.disk, &path, &bytes).unwrap();
}
