//! Single mishaps of a backup: each is reported as what it is, and the operator can clear each
//! warning. A backup stores its chunks in large files called packs.

use std::sync::Arc;

use bootstrap::BackupKey;
use offsite::{CheckDepth, PointSelector, PointState, RetentionPolicy, RunnerOptions};
use simio::sim_disk::SimDisk;

use super::faulty_target::{FaultyTarget, Outage};
use super::other_site::DAY;
use super::*;

#[test]
fn wrong_clock_gets_a_warning_and_hides_no_point() {
    on_one_thread(async {
        let (_site, far) = start_backup(ONE).await;
        far.skip_days(-2000);
        let outcome = far.run_once().await.unwrap();
        assert!(outcome.warnings[0].contains("backwards"), "{outcome:?}");
        let repository = far.open().await;
        assert_eq!(repository.select(&PointSelector::Newest).unwrap().number, 2);
        for (name, point) in &repository.points {
            assert_eq!(
                repository
                    .select(&PointSelector::Until(point.time_ms))
                    .unwrap(),
                *name
            );
        }
    })
}

#[test]
fn service_continues_after_the_points_of_manual_runs() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        let mut service = far.runner();
        step(&mut service).await.unwrap();
        far.run_once().await.unwrap();
        far.run_once().await.unwrap();
        put(&site, 0, 5..6).await;
        let point = step(&mut service).await.unwrap().backup_run.unwrap().point;
        assert_eq!(point.number, 5);
        assert_eq!(
            far.open().await.select(&PointSelector::Newest).unwrap(),
            point
        );
        assert_eq!(backup_warning(&site).await, None);
    })
}

#[test]
fn service_notices_that_its_packs_are_gone() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        let mut service = far.runner();
        step(&mut service).await.unwrap();
        for path in far.files("packs").await.keys() {
            far.context.target.delete(path).await.unwrap();
        }
        put(&site, 0, 5..6).await;
        let point = step(&mut service).await.unwrap().backup_run.unwrap().point;
        far.restore_to(&SimDisk::new(0), point, false)
            .await
            .unwrap();
        assert!(backup_warning(&site).await.is_some());
    })
}

#[test]
fn full_scratch_directory_is_no_damage() {
    on_one_thread(async {
        let (site, mut far) = start_backup(ONE).await;
        let scratch = SimDisk::new(0);
        scratch.set_capacity(1000);
        far.context.disk = Arc::new(scratch.clone());
        far.skip_days(1);
        far.run_once().await.unwrap_err();
        let warning = backup_warning(&site).await.unwrap();
        assert!(
            warning.contains("no check was possible") && warning.contains("TMPDIR"),
            "{warning}"
        );
        assert_eq!(
            far.open().await.state(far.points().await[1]),
            PointState::Complete
        );

        scratch.set_capacity(1 << 40);
        far.run_once().await.unwrap();
        assert_eq!(backup_warning(&site).await, None);
    })
}

#[test]
fn checks_on_every_second_day_read_all_packs() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        for nth in 5..13 {
            put(&site, 0, nth..nth + 1).await;
            far.run_once().await.unwrap();
        }
        let mut repository = far.open().await;
        let mut read_bytes = 0;
        for _ in 0..15 {
            far.skip_days(2);
            read_bytes += offsite::check(&mut repository, CheckDepth::Daily(30))
                .await
                .unwrap()
                .read_bytes;
        }
        assert_eq!(read_bytes, repository.size().await.unwrap());
    })
}

#[test]
fn daily_run_reads_each_point_and_list_once() {
    on_one_thread(async {
        let (site, mut far) = start_backup(ONE).await;
        let target = make_faulty(&mut far);
        let mut service = far.runner_with(RunnerOptions {
            check_days: 0,
            ..options(30)
        });
        let mut requests = Vec::new();
        for first in [5, 15] {
            for nth in first..first + 10 {
                put(&site, 0, nth..nth + 1).await;
                step(&mut service).await.unwrap();
            }
            far.skip_days(1);
            target.faults.lock().requests = 0;
            assert!(step(&mut service).await.unwrap().pruned.is_some());
            requests.push(target.faults.lock().requests);
        }
        // Each of the 11 further points has its file, a list, the indexes of two packs, and a
        // segment of the log, which a restore test reads up to twice.
        println!("the daily steps have made {requests:?} requests");
        assert!(requests[1] - requests[0] <= 11 * 6 + 2, "{requests:?}");
    })
}

#[test]
fn point_in_another_target_is_not_credited() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        let mut second = OtherSite::add(&site, 2).await;
        second.run_once().await.unwrap();
        pass(120 * SECOND).await;

        second.store = far.store.clone();
        let outcome = second.run_once().await.unwrap();
        assert!(
            outcome.warnings[0].contains("another target"),
            "{outcome:?}"
        );
        let status = site.status(0).await.unwrap();
        assert!(status.offsite[0].point_age_seconds.unwrap() >= 120);
        assert!(
            backup_warning(&site)
                .await
                .unwrap()
                .contains("another target")
        );
        far.run_once().await.unwrap();
        assert_eq!(backup_warning(&site).await, None);
    })
}

#[test]
fn lost_points_warn_until_the_named_command_is_run() {
    for is_rollback in [false, true] {
        on_one_thread(async {
            let (site, far) = start_backup(ONE).await;
            let image = far.disk.image();
            let mut service = far.runner_with(RunnerOptions {
                policy: RetentionPolicy::default(),
                ..options(1)
            });
            far.run_once().await.unwrap();
            step(&mut service).await.unwrap();
            if is_rollback {
                far.disk.restore(&image);
            } else {
                alter(&far, &far.points().await[1].path("points"), |bytes| {
                    bytes[30] ^= 1
                });
                far.skip_days(1);
            }
            for _ in 0..2 {
                step(&mut service).await.unwrap();
                assert!(
                    backup_warning(&site)
                        .await
                        .unwrap()
                        .contains("points/0000000002")
                );
            }

            let points = far.points().await;
            let warning = backup_warning(&site).await.unwrap();
            forget(&far, id_to_forget(&warning).unwrap()).await.unwrap();
            assert_eq!(
                far.points().await,
                points,
                "the points that built on it stay"
            );
            step(&mut service).await.unwrap();
            assert_eq!(backup_warning(&site).await, None);
            far.assert_whole().await;
        })
    }
}

#[test]
fn nobody_is_told_to_forget_a_point_that_the_next_run_repairs() {
    on_one_thread(async {
        let (_site, far) = start_backup(ONE).await;
        far.run_once().await.unwrap();
        alter(&far, &largest_pack(&far).await, |bytes| bytes[40_000] ^= 1);
        for _ in 0..2 {
            let problems = far.check().await.problems.join("; ");
            assert!(
                problems.contains("lacks chunks") && id_to_forget(&problems).is_none(),
                "{problems}"
            );
        }
        assert_eq!(
            far.run_once().await.unwrap().check.unwrap().problems,
            [""; 0]
        );
        far.assert_whole().await;
    })
}

#[test]
fn weekly_backup_warns_only_when_it_is_overdue() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        let weekly = RunnerOptions {
            interval: Some(7 * DAY),
            ..options(30)
        };
        step(&mut far.runner_with(weekly)).await.unwrap();
        for (days, is_overdue) in [(8, false), (9, true)] {
            site.cluster.set_skew_ms(days * 86_400_000);
            pass(5 * SECOND).await;
            assert_eq!(
                backup_warning(&site).await.is_some(),
                is_overdue,
                "day {days}"
            );
        }
    })
}

#[test]
fn mistyped_key_writes_nothing() {
    on_one_thread(async {
        let site = start(ONE).await;
        let mut far = OtherSite::add(&site, 1).await;
        let right = far.context.keys[0].to_hex();
        for at in 0..right.len() {
            let mut wrong = right.clone();
            wrong.replace_range(
                at..=at,
                if right[at..].starts_with('0') {
                    "1"
                } else {
                    "0"
                },
            );
            far.context.keys = vec![BackupKey::from_hex(&wrong).unwrap()];
            let error = far.run_once().await.unwrap_err().to_string();
            assert!(
                error.contains("the key file is damaged"),
                "digit {at}: {error}"
            );
        }
        assert!(far.files("keys").await.is_empty());
    })
}

#[test]
fn bad_sector_in_an_index_loses_no_chunk() {
    on_one_thread(async {
        let site = start(ONE).await;
        // With these objects, the last sector of the pack holds only its index.
        put(&site, 0, 5..25).await;
        let mut far = OtherSite::add(&site, 1).await;
        far.run_once().await.unwrap();
        let pack = largest_pack(&far).await;
        let size = far.files("packs").await[&pack];
        make_faulty(&mut far)
            .faults
            .lock()
            .bad_sectors
            .insert(pack.clone(), size - 10);

        far.assert_whole().await;
        let checked = far.check().await;
        assert_eq!(
            (checked.failure, checked.problems),
            (None, vec![format!("{pack} is damaged")])
        );
    })
}

#[test]
fn outage_at_any_request_of_a_check_is_no_damage() {
    on_one_thread(async {
        let (_site, mut far) = start_backup(ONE).await;
        let target = make_faulty(&mut far);
        let image = far.disk.image();
        far.check().await;
        let requests = target.faults.lock().requests;
        for outage in [Outage::Unmounted, Outage::EmptyReads, Outage::Errors] {
            for (first, length) in (0..requests).flat_map(|first| [(first, 1), (first, 12)]) {
                far.disk.restore(&image);
                target.plan(outage, first..first + length);
                if let Ok(mut repository) = offsite::Repository::open(far.context.clone()).await
                    && let Ok(checked) = offsite::check(&mut repository, CheckDepth::Content).await
                {
                    let is_intact = checked.failure.is_none() && checked.problems.is_empty();
                    assert!(
                        is_intact,
                        "{outage:?} for {length} from {first}: {checked:?}"
                    );
                }
            }
        }
    })
}

#[test]
fn refused_deletes_warn_only_when_they_outlast_the_retention() {
    on_one_thread(async {
        let (site, mut far) = start_backup(ONE).await;
        let target = make_faulty(&mut far);
        let first = largest_pack(&far).await;
        delete(&site, 0).await;
        pass(12 * SECOND).await;
        // The first pack is marked for deletion on day 4, and may be deleted from day 5 on.
        for day in 1..=9 {
            target.faults.lock().refuses_deletes = day < 9;
            far.skip_days(1);
            let pruned = far.run_once().await.unwrap().pruned.unwrap();
            assert_eq!(
                pruned.refused_files > 0,
                (4..9).contains(&day),
                "day {day}: {pruned:?}"
            );
            assert_eq!(backup_warning(&site).await.is_some(), day == 8, "day {day}");
            assert_eq!(far.files("packs").await.contains_key(&first), day < 9);
        }
        assert_eq!(far.files("points").await.len(), 4);
    })
}

fn make_faulty(far: &mut OtherSite) -> Arc<FaultyTarget> {
    let target = FaultyTarget::new(far.context.target.clone());
    far.context.target = target.clone();
    target
}
