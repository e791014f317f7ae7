//! Pruning a backup frees what has expired, and nothing else. The target is the place that stores
//! the backup, and a pack is a file there that contains many chunks.

use super::*;

/// Replaces a large object, and runs the backup of the next day.
async fn next_day(site: &Site, far: &OtherSite, day: u64) -> offsite::StepReport {
    let body = content(100 + day, 400_000).into();
    site.clients[0]
        .send(Method::PUT, b"daily", body)
        .await
        .unwrap();
    pass(12 * SECOND).await;
    far.skip_days(1);
    far.run_once().await.unwrap()
}

#[test]
fn target_keeps_its_days_and_stops_growing() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        for day in 1..=12 {
            next_day(&site, &far, day).await;
            let numbers = Vec::from_iter(far.points().await.iter().map(|name| name.number));
            assert_eq!(numbers, Vec::from_iter(day.max(3) - 2..=day + 1));
        }
        // The target has four restore points, and one object in a pack that is marked for deletion.
        let bytes = far.open().await.size().await.unwrap();
        assert!((2_000_000..2_400_000).contains(&bytes), "{bytes}");
        // Each of the four days records its check, its expiry, unneeded packs and rewritten packs.
        assert!(far.files("notes").await.len() <= 4 * 4);
        assert_eq!(far.check().await.problems, [""; 0]);
        far.assert_whole().await;
    })
}

#[test]
fn wrong_clock_or_a_long_pause_expires_two_days() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        for day in 1..=5 {
            next_day(&site, &far, day).await;
        }
        let before = far.points().await;
        far.skip_days(3650);
        for _ in 0..3 {
            far.run_once().await.unwrap();
        }
        assert_eq!(far.points().await[..2], before[2..]);

        // The last point from before stays until a later one is three days old.
        for day in 6..=7 {
            next_day(&site, &far, day).await;
            assert_eq!(far.points().await[0], before[3]);
        }
        far.skip_days(-3650);
        next_day(&site, &far, 8).await;
        assert_eq!(far.points().await[0], before[3]);
        far.assert_whole().await;
    })
}

#[test]
fn power_can_fail_in_each_step() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        delete(&site, 0).await;
        for day in 1..=4 {
            next_day(&site, &far, day).await;
        }
        let image = far.disk.image();
        for change in (0..).step_by(3) {
            rewind(&far, &image).await;
            far.skip_days(1);
            far.disk.crash_at(1 + change);
            if let Ok(outcome) = far.run_once().await {
                let pruned = outcome.pruned.unwrap();
                assert!(
                    pruned.expired_points > 0 && pruned.deleted_bytes > 0,
                    "{pruned:?}"
                );
                return;
            }
            far.disk.restart();
            far.skip_days(1);
            let checked = far.run_once().await.unwrap().check.unwrap();
            assert!(
                checked.failure.is_none() && checked.problems.is_empty(),
                "{checked:?}"
            );
            far.assert_whole().await;
            far.skip_days(-2);
        }
    })
}

#[test]
fn damaged_rewrite_keeps_the_old_pack() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        let first = largest_pack(&far).await;
        // This object makes up most of the first pack.
        delete(&site, 0).await;
        for day in 1..=4 {
            next_day(&site, &far, day).await;
        }
        let (rewritten, _) = far.files("packs").await.pop_last().unwrap();
        assert!(rewritten.starts_with("packs/0000000006"), "{rewritten}");
        alter(&far, &rewritten, |bytes| bytes[5] ^= 1);
        for nth in 1..5 {
            delete(&site, nth).await;
        }
        next_day(&site, &far, 5).await;
        assert!(far.files("packs").await.contains_key(&first));
        next_day(&site, &far, 6).await;
        assert!(!far.files("packs").await.contains_key(&first));
        assert_eq!(far.check().await.problems, [""; 0]);
        far.assert_whole().await;
    })
}

#[test]
fn lost_point_or_full_target_deletes_no_pack() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        for day in 1..=5 {
            next_day(&site, &far, day).await;
        }
        let packs = far.files("packs").await;
        let points = far.points().await;
        far.disk.set_capacity(0);
        far.skip_days(1);
        far.run_once().await.unwrap_err();
        assert_eq!(far.points().await, points);
        until_warning(&site, 0, WarningCode::OffsiteBehind).await;

        far.disk.set_capacity(1 << 30);
        far.context
            .target
            .delete(&points[3].path("points"))
            .await
            .unwrap();
        assert!(far.run_once().await.unwrap().pruned.unwrap().is_uncertain);
        let after = far.files("packs").await;
        assert!(packs.keys().all(|pack| after.contains_key(pack)));
        for day in 6..=7 {
            next_day(&site, &far, day).await;
        }
        assert!(next_day(&site, &far, 8).await.pruned.unwrap().deleted_bytes > 0);
    })
}

#[test]
fn suspended_process_relies_on_no_pruned_pack() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        let mut idle = far.runner();
        step(&mut idle).await.unwrap();
        let others = async {
            delete(&site, 0).await;
            for day in 1..=6 {
                next_day(&site, &far, day).await;
            }
        };
        far.step_around(&mut far.runner(), others)
            .await
            .unwrap_err();

        put(&site, 0, 0..1).await;
        assert!(step(&mut idle).await.unwrap().backup_run.unwrap().bytes > 70_000);
        far.assert_whole().await;
    })
}
