//! A recovery does not say `complete` after stalls, regressions or damage. If the metadata has
//! diverged, the recovery keeps the history that the operator has chosen.

use std::path::Path;

use api::log_replica::LogReplicaState;
use platform::Disk;
use sim::cluster::on_one_thread;
use sim::mounts::MountFault;
use simio::sim_disk::SimDisk;

use super::log_replicas::{COMPLETE, RECOVER, delete, lose_data_dir, replica_disks, until_state};
use super::*;

/// The objects that are put between a snapshot and the regression to it.
const MONDAY: Range<u64> = 100..160;

/// The objects that are put after the regression.
const TUESDAY: Range<u64> = 200..203;

#[test]
fn recovery_keeps_the_history_that_the_operator_has_kept() {
    for loses_data_dir in [false, true] {
        on_one_thread(async {
            let site = two_histories().await;
            let file = Path::new(SERVER_DIR)
                .join("meta")
                .join(consensus::LOST_CHANGES_FILE);
            site.files(1).remove(&file).unwrap();
            pass(5 * SECOND).await;
            if loses_data_dir {
                lose_data_dir(&site).await;
            }
            expect(
                &site,
                0,
                RECOVER,
                0,
                "60 objects that only the other history has",
            )
            .await;
            has_only(&site, TUESDAY, MONDAY).await;
        })
    }
}

#[test]
fn creation_of_an_existing_bucket_is_no_reason_for_a_choice() {
    on_one_thread(async {
        let site = roll_back_and(async |site| {
            // Many clients send this request before each upload. Its result does not matter here.
            let create = site.clients[0].send(http::Method::PUT, b"", "".into());
            create.await.ok();
        });
        let site = site.await;
        let output = site.run(0, RECOVER).await;
        assert_eq!(output.code, 0, "{output:?}");
        has_only(&site, MONDAY, TUESDAY).await;
    })
}

#[test]
fn operator_chooses_either_of_two_histories_by_its_name() {
    for (name, kept, dropped) in [("earlier", MONDAY, TUESDAY), ("current", TUESDAY, MONDAY)] {
        for loses_data_dir in [false, true] {
            let (kept, dropped) = (kept.clone(), dropped.clone());
            on_one_thread(async move {
                let site = two_histories().await;
                if loses_data_dir {
                    lose_data_dir(&site).await;
                }
                let plan = site.run(0, &format!("{RECOVER} --dry-run")).await;
                let command = format!("{RECOVER} --history {name}");
                assert_eq!(plan.code, 4, "{plan:?}");
                for part in [
                    "earlier (set aside after the rollback) has 60 objects",
                    "current (in use since the rollback) has 3 objects",
                    &format!("`{command}`"),
                ] {
                    assert!(plan.text.contains(part), "{plan:?}");
                }
                assert!(!plan.text.contains("--dry-run"), "{plan:?}");

                expect(&site, 0, &command, 0, "is given up").await;
                has_only(&site, kept, dropped).await;
                has_settled(&site, 1).await;
                expect(&site, 0, &command, 0, "nothing to recover").await;
            })
        }
    }
}

#[test]
fn force_and_entry_still_choose_a_history() {
    for keeps_monday in [true, false] {
        on_one_thread(async {
            let site = two_histories().await;
            if keeps_monday {
                expect(&site, 0, &format!("{RECOVER} --force"), 0, "may lack").await;
                has_only(&site, MONDAY, TUESDAY).await;
                return has_settled(&site, 1).await;
            }
            let plan = site.run(0, &format!("{RECOVER} --json")).await;
            let plan: serde_json::Value = serde_json::from_str(&plan.text).unwrap();
            let entry = plan["plan"]["histories"][1]["entry"].as_u64().unwrap();
            let other = format!("{RECOVER} --entry {entry}");
            let loss = "60 objects that only the other history has";
            expect(&site, 0, &other, 4, loss).await;
            expect(&site, 0, &format!("{other} --force"), 0, "may lack").await;
            has_only(&site, TUESDAY, MONDAY).await;
            has_not_settled(&site, 1).await;
        })
    }
}

#[test]
fn rollback_without_later_changes_needs_no_choice_and_no_force() {
    on_one_thread(async {
        let site = roll_back(0..0).await;
        expect(&site, 0, &format!("{RECOVER} --dry-run"), 0, "65 objects").await;
        follow(&site, 0, WarningCode::ChangesLost).await;
        has_only(&site, MONDAY, TUESDAY).await;
        has_settled(&site, 1).await;
    })
}

#[test]
fn three_voters_keep_either_history_even_if_only_the_saved_file_has_one() {
    let monday = MONDAY.start..MONDAY.start + 3;
    // After 25 seconds, the disks of the first server prove the regression, and the store stops.
    for seconds in [0, 25] {
        for (name, kept, dropped) in [
            ("earlier", monday.clone(), TUESDAY),
            ("current", TUESDAY, monday.clone()),
        ] {
            let monday = monday.clone();
            on_one_thread(async move {
                let site = start(THREE).await;
                site.cluster.kill(Server(2));
                let image = site.files(1).image();
                put(&site, 0, monday).await;
                pass(seconds * SECOND).await;
                site.cluster.kill(Server(0));
                site.restore(1, &image);
                site.switch_on(1);
                site.switch_on(2);
                pass(10 * SECOND).await;
                site.clients[1].until_serving().await.unwrap();
                put(&site, 1, TUESDAY).await;
                site.switch_on(0);
                pass(15 * SECOND).await;
                until_warning(&site, 1, WarningCode::ChangesLost).await;

                expect(&site, 1, RECOVER, 4, "two histories").await;
                if seconds == 0 {
                    // In a working store, `--force` alone gives nothing up.
                    expect(&site, 1, &format!("{RECOVER} --force"), 0, "stay on hold").await;
                    has_not_settled(&site, 0).await;
                }
                let command = format!("{RECOVER} --history {name}");
                expect(&site, 1, &command, 0, "is given up, and has 3 objects").await;
                has_only(&site, kept, dropped).await;
                has_settled(&site, 0).await;
            })
        }
    }
}

#[test]
fn history_is_refused_if_no_rollback_has_left_one() {
    on_one_thread(async {
        let site = start(Shape::of(&[2])).await;
        lose_data_dir(&site).await;
        let command = format!("{RECOVER} --history earlier --force");
        expect(&site, 0, &command, 1, "found no history").await;
        expect(&site, 0, RECOVER, 0, "recovered").await;
    })
}

#[test]
fn replica_disks_that_were_rolled_back_prove_nothing() {
    for keeps_old_data_dir in [true, false] {
        on_one_thread(async {
            let site = start(Shape::of(&[4])).await;
            pass(20 * SECOND).await;
            let image = site.files(0).image();
            pass(40 * SECOND).await;
            put(&site, 0, 5..9).await;
            for disk in replica_disks(&site).await {
                site.set_back(0, &disk, &image);
            }
            if keeps_old_data_dir {
                site.set_back(0, SERVER_DIR.as_ref(), &image);
                site.switch_on(0);
                until(&site, 0, |status| status.outdated.is_some()).await;
            } else {
                lose_data_dir(&site).await;
            }
            let plan = site.run(0, &format!("{RECOVER} --dry-run")).await.text;
            assert!(
                plan.contains("set back") && plan.contains("chunks of no object"),
                "{plan}"
            );
        })
    }
}

#[test]
fn disks_record_degraded_mode_before_they_acknowledge_a_put() {
    on_one_thread(async {
        let site = start(Shape::of(&[2])).await;
        for disk in &site.machines[&0].disks {
            site.mounts(0).fail(disk, MountFault::Hanging);
        }
        delete(&site, 4).await;
        site.mounts(0).mend();
        put(&site, 0, 5..9).await;
        lose_data_dir(&site).await;

        // The copies of the Raft log on the data disks may have caught up in time, and then nothing
        // is lost.
        let output = site.run(0, RECOVER).await;
        assert!(
            output.text.contains("may lack") || output.text.contains(" 8 objects"),
            "{output:?}"
        );
    })
}

#[test]
fn moved_data_directory_leaves_no_record_of_replicas_behind() {
    on_one_thread(async {
        let site = start(Shape::of(&[1])).await;
        let moved = Path::new("/mnt/d1/.kvfs");
        site.cluster.stop(Server(0)).await;
        site.move_data_dir(0, moved);
        site.switch_on(0);
        until_state(&site, LogReplicaState::OneDevice).await;
        site.restart(0).await;
        site.clients[0].until_serving().await.unwrap();
        put(&site, 0, 5..9).await;

        site.take_away(0, moved);
        site.switch_on(0);
        pass(15 * SECOND).await;
        expect(&site, 0, RECOVER, 0, "may lack  the last changes").await;
    })
}

#[test]
fn disk_with_the_data_directory_records_degraded_mode() {
    on_one_thread(async {
        let site = start(Shape::of(&[2])).await;
        let moved = Path::new("/mnt/d1/.kvfs");
        site.cluster.stop(Server(0)).await;
        site.move_data_dir(0, moved);
        // In `kvfs:minio`, the disk with the data directory has never had the record that says
        // which disks hold copies of the Raft log.
        site.files(0)
            .remove_all("/mnt/d1/kvfs/tail".as_ref())
            .unwrap();
        site.switch_on(0);
        site.clients[0].until_serving().await.unwrap();
        until_state(&site, LogReplicaState::OtherDevice).await;

        site.mounts(0).fail("/mnt/d2".as_ref(), MountFault::Hanging);
        delete(&site, 4).await;
        site.take_away(0, moved);
        site.mounts(0).mend();
        site.switch_on(0);
        pass(15 * SECOND).await;
        expect(
            &site,
            0,
            &format!("{RECOVER} --force"),
            0,
            "may lack  the last changes",
        )
        .await;
    })
}

#[test]
fn damaged_end_of_a_log_replica_is_reported() {
    let flip: fn(&SimDisk, &Path) = |files, path| {
        let content = platform::disk::read(files, path).unwrap();
        files.corrupt(path, content.iter().rposition(|byte| *byte != 0).unwrap());
    };
    let truncate: fn(&SimDisk, &Path) = |files, path| files.open(path).unwrap().set_len(0).unwrap();
    let remove: fn(&SimDisk, &Path) = |files, path| files.remove(path).unwrap();
    for damage in [flip, truncate, remove] {
        on_one_thread(async {
            let site = start(Shape::of(&[1])).await;
            put(&site, 0, 5..9).await;
            lose_data_dir(&site).await;
            expect(&site, 0, &format!("{RECOVER} --dry-run"), 0, COMPLETE).await;

            site.cluster.kill(Server(0));
            for path in site.files(0).files() {
                if path.starts_with("/mnt/d1/kvfs/tail") && !path.ends_with("marker") {
                    damage(site.files(0), &path);
                }
            }
            lose_data_dir(&site).await;
            expect(&site, 0, &format!("{RECOVER} --force"), 0, "is damaged").await;
        })
    }
}

/// Sets the first of two servers back to a snapshot, and lets it accept puts without the second.
async fn two_histories() -> Site {
    roll_back(TUESDAY).await
}

/// Does the same, and puts the objects `later` after the regression.
async fn roll_back(later: Range<u64>) -> Site {
    roll_back_and(async |site| put(site, 0, later).await).await
}

/// Does the same, and lets a client do `work` after the regression.
async fn roll_back_and(work: impl AsyncFnOnce(&Site)) -> Site {
    let site = start(Shape::of(&[2, 2])).await;
    until_state(&site, LogReplicaState::OtherServer).await;
    let image = site.files(0).image();
    put(&site, 0, MONDAY).await;
    pass(25 * SECOND).await;
    site.cluster.kill(Server(1));
    site.cluster.kill(Server(0));

    site.restore(0, &image);
    site.switch_on(0);
    pass(10 * SECOND).await;
    work(&site).await;
    pass(15 * SECOND).await;
    site.switch_on(1);
    until_warning(&site, 0, WarningCode::ChangesLost).await;
    until(&site, 0, |status| status.outdated.is_some()).await;
    site
}

async fn has_only(site: &Site, kept: Range<u64>, dropped: Range<u64>) {
    site.clients[0].until_serving().await.unwrap();
    read(site, 0, 0..5).await;
    read(site, 0, kept).await;
    let key = dropped.start.to_string();
    let found = site.clients[0]
        .send(Method::GET, key.as_bytes(), "".into())
        .await;
    assert!(found.unwrap_err().to_string().contains("NoSuchKey"));
}

/// Checks that the server `saver` still has its file, and that the hold protects its chunks.
async fn has_not_settled(site: &Site, saver: usize) {
    pass(20 * SECOND).await;
    until_warning(site, saver, WarningCode::ChangesLost).await;
    assert!(site.status(saver).await.unwrap().hold_deletes.is_some());
    let files = site.files(saver).files();
    let name = consensus::LOST_CHANGES_FILE;
    assert!(files.iter().any(|path| path.ends_with(name)));
}

/// Checks that the warning and the hold have ended without a further command, and that the server
/// `saver` has kept its file under another name.
async fn has_settled(site: &Site, saver: usize) {
    pass(20 * SECOND).await;
    let status = site.status(saver).await.unwrap();
    let mut codes = status.warnings.iter().map(|warning| warning.code);
    assert!(!codes.any(|code| code == WarningCode::ChangesLost));
    assert_eq!(status.hold_deletes, None);
    let files = site.files(saver).files();
    let has = |name: &str| files.iter().any(|path| path.ends_with(name));
    assert!(has("settled-changes.kvfs") && !has(consensus::LOST_CHANGES_FILE));
}
