//! Daily, weekly and monthly restore points, `kvfs backup forget`, and `kvfs backup prune`.
//!
//! An incremental restore point builds on earlier ones, its bases, with which it forms a chain. A
//! pack is a file of the backup that contains many chunks.

use std::collections::{BTreeMap, BTreeSet};

use domain::timestamp::rfc3339;
use offsite::{
    Calendar, FileName, PointToForget, PrunePlan, PruneReport, Reason, RetentionPolicy,
    RunnerOptions,
};

use super::*;

const OBJECT_BYTES: usize = 100_000;

#[test]
fn calendar_keeps_what_the_dry_run_names() {
    on_one_thread(Box::pin(run_for(51, [4, 2, 2])));
}

#[test]
#[ignore = "soak test"]
fn calendar_keeps_what_the_dry_run_names_soak() {
    on_one_thread(Box::pin(run_for(3 * 365 + 1, [7, 5, 12])));
}

/// Replaces one object and runs the backup on each of these days, with `--keep 2d` and the counts
/// of daily, weekly and monthly points.
async fn run_for(days: u64, counts: [u32; 3]) {
    let site = start(ONE).await;
    let far = OtherSite::add(&site, 1).await;
    let options = with_calendar(2, counts);
    let mut history = BTreeMap::new();
    let mut sizes = Vec::new();
    for day in 0..days {
        replace_object(&site, day).await;
        far.skip_days(1);

        // Add the day's point without pruning, make a dry run, and then repeat the day for real.
        let mut named = None;
        if day % 7 == 6 || day + 1 == days {
            let image = far.disk.image();
            let keeping_all = RunnerOptions {
                policy: RetentionPolicy::default(),
                ..options
            };
            step(&mut far.runner_with(keeping_all)).await.unwrap();
            named = Some(dry_run(&far, options.policy).await);
            rewind(&far, &image).await;
        }
        let outcome = step(&mut far.runner_with(options)).await.unwrap();
        assert_eq!(outcome.check.unwrap().problems, [""; 0], "day {day}");
        let backup_run = outcome.backup_run.unwrap();
        history.insert(backup_run.point.number, backup_run.time_ms);

        let kept = numbers(&far).await;
        assert_eq!(kept, expected_numbers(&history, counts), "day {day}");
        assert!(named.is_none_or(|named| named == kept), "day {day}");
        let mut bytes = 0;
        for folder in ["packs", "points", "notes", "reserve"] {
            bytes += far.files(folder).await.values().sum::<u64>();
        }
        sizes.push(bytes);
    }

    // After a third of the time, all counts are reached. Only the metadata still varies.
    let thirds = sizes.chunks(sizes.len().div_ceil(3));
    let peaks = Vec::from_iter(thirds.map(|third| *third.iter().max().unwrap()));
    let points = far.points().await;
    println!(
        "{} points after {days} days; peak bytes of each third: {peaks:?}",
        points.len()
    );
    assert!(peaks[2] <= peaks[1] + peaks[1] / 10, "{peaks:?}");
    site.cluster.power_cut();
    for point in points {
        assert_restores(&far, point, point.number - 1).await;
    }
}

/// Computes the points that must stay from the times of all points that were ever added.
fn expected_numbers(history: &BTreeMap<u64, u64>, counts: [u32; 3]) -> Vec<u64> {
    let begins_period: [fn(u64) -> bool; 3] = [
        |_| true,
        // 5 January 1970 was a Monday.
        |time_ms| time_ms / 86_400_000 % 7 == 4,
        |time_ms| rfc3339(time_ms).contains("-01T"),
    ];
    let mut kept = BTreeSet::from_iter(history.keys().rev().take(3).copied());
    for (begins, count) in begins_period.into_iter().zip(counts) {
        let firsts = history
            .iter()
            .filter(|(number, time_ms)| **number == 1 || begins(**time_ms));
        kept.extend(firsts.rev().take(count as usize).map(|(number, _)| *number));
    }
    Vec::from_iter(kept)
}

#[test]
fn target_remembers_its_calendar_and_raises_its_format() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        run_days(&site, &far, 1..3, options(1)).await;
        set_format_1(&far).await;
        prune(&far, options(1).policy, false).await;
        assert_eq!(format_of(&far).await, 2, "a pruning raises the format");

        set_format_1(&far).await;
        run_days(&site, &far, 3..4, with_calendar(1, [4, 0, 0])).await;
        assert_eq!(format_of(&far).await, 2);
        let (key, _) = far.files("keys").await.pop_first().unwrap();
        far.context.target.delete(&key).await.unwrap();
        run_days(&site, &far, 4..9, options(1)).await;
        assert_eq!(numbers(&far).await, [6, 7, 8, 9]);
        assert_eq!(
            format_of(&far).await,
            2,
            "a replaced key has the format too"
        );

        run_days(&site, &far, 9..10, with_calendar(1, [0; 3])).await;
        assert_eq!(numbers(&far).await, [8, 9, 10]);
        prune(&far, with_calendar(1, [0; 3]).policy, false).await;
        assert_eq!(numbers(&far).await, [9, 10]);
        assert_eq!(far.check().await.problems, [""; 0]);
    })
}

#[test]
fn lower_count_takes_effect_slowly_and_the_status_warns_meanwhile() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        let right = with_calendar(1, [36, 0, 0]);
        let mistyped = with_calendar(1, [3, 0, 0]);
        run_days(&site, &far, 1..7, right).await;
        assert_eq!(
            run_days(&site, &far, 7..8, mistyped).await.expired_points,
            0
        );
        let warning = backup_warning(&site).await.unwrap();
        assert!(warning.contains("--keep-daily 3 (now 8)"), "{warning}");

        // Further runs on the same day do not lower the count again.
        step(&mut far.runner_with(mistyped)).await.unwrap();
        assert_eq!(backup_warning(&site).await, Some(warning));
        run_days(&site, &far, 8..9, right).await;
        assert_eq!(numbers(&far).await, Vec::from_iter(1..=10));
        assert_eq!(backup_warning(&site).await, None);

        // The dry run of `prune` says which points only the lower count gives up.
        let plan = PrunePlan::new(far.open().await, mistyped.policy, false).await;
        let oldest = plan.unwrap().decisions().remove(0);
        assert!(oldest.reasons.is_empty());
        assert_eq!(oldest.earlier_reasons, BTreeSet::from([Reason::Daily]));

        // A count that stays low costs one point a day, and each new day displaces another.
        run_days(&site, &far, 9..11, mistyped).await;
        assert_eq!(numbers(&far).await[0], 3);
        prune(&far, mistyped.policy, false).await;
        assert_eq!(numbers(&far).await, [10, 11, 12]);
        step(&mut far.runner_with(mistyped)).await.unwrap();
        assert_eq!(backup_warning(&site).await, None);
    })
}

#[test]
fn forget_and_prune_name_the_points_that_hold_forgotten_data() {
    for (later, is_held) in [(3, false), (17, true)] {
        on_one_thread(async {
            let (site, far) = start_backup(ONE).await;
            let mut service = far.runner();
            for nth in 5..5 + later {
                put(&site, 0, nth..nth + 1).await;
                step(&mut service).await.unwrap();
            }
            far.check().await;
            let last = far.points().await.pop().unwrap();
            let mut repository = far.open().await;
            let first = PointToForget::find(&repository, &"p1".parse().unwrap()).unwrap();
            let held = first.held(&repository).unwrap();
            assert_eq!((held.dependents as u64, held.last_dependent), (later, last));
            first.forget(&mut repository).await.unwrap();

            // Only an immediate pruning reads the metadata of the later points, and only of a few.
            for (is_immediate, is_held) in [(false, true), (true, is_held)] {
                let plan =
                    PrunePlan::new(far.open().await, RetentionPolicy::default(), is_immediate);
                let held = Box::pin(plan).await.unwrap().retained_points();
                let found = held
                    .first()
                    .map(|held| (held.point.number, held.last_dependent));
                assert_eq!(found, is_held.then_some((1, last)), "{later} later points");
            }
        })
    }
}

#[test]
fn calendar_survives_the_loss_of_all_records() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        run_days(&site, &far, 1..3, with_calendar(1, [9, 0, 0])).await;
        for path in far.files("notes").await.keys() {
            far.context.target.delete(path).await.unwrap();
        }
        run_days(&site, &far, 3..6, options(1)).await;
        assert_eq!(numbers(&far).await, [1, 2, 3, 4, 5, 6]);
    })
}

#[test]
fn operator_can_prune_after_a_long_chain_has_lost_its_base() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        let mut service = far.runner();
        for nth in 5..22 {
            put(&site, 0, nth..nth + 1).await;
            step(&mut service).await.unwrap();
        }
        alter(&far, &far.points().await[0].path("points"), Vec::clear);
        forget(&far, "p1").await.unwrap();
        assert!(run_days(&site, &far, 1..2, options(3)).await.is_uncertain);
        let warning = backup_warning(&site).await.unwrap();
        assert!(
            warning.contains("backup prune") && id_to_forget(&warning).is_none(),
            "{warning}"
        );
        assert!(
            prune(&far, RetentionPolicy::default(), true)
                .await
                .deleted_bytes
                > 0
        );
        far.assert_whole().await;
    })
}

#[test]
fn immediate_pruning_deletes_a_damaged_pack_that_it_has_rewritten() {
    on_one_thread(async {
        let (_site, far) = start_backup(ONE).await;
        let pack = largest_pack(&far).await;
        alter(&far, &pack, |bytes| *bytes.last_mut().unwrap() ^= 1);
        prune(&far, RetentionPolicy::default(), true).await;
        assert!(!far.files("packs").await.contains_key(&pack));
        far.assert_whole().await;
    })
}

#[test]
fn shorter_retention_says_that_it_is_slow_and_prune_is_not() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        run_days(&site, &far, 1..12, options(30)).await;
        run_days(&site, &far, 12..14, options(2)).await;
        let pruned = run_days(&site, &far, 14..15, options(2)).await;
        assert_eq!(pruned.backlog_days, 7);

        let records = far.files("notes").await;
        assert_eq!(dry_run(&far, options(2).policy).await, [13, 14, 15]);
        assert_eq!(
            far.files("notes").await,
            records,
            "a dry run writes nothing"
        );
        let pruned = prune(&far, options(2).policy, false).await;
        assert_eq!(numbers(&far).await, [13, 14, 15]);
        assert!(pruned.marked_bytes > 1_000_000, "{pruned:?}");
        let again = prune(&far, options(2).policy, false).await;
        assert_eq!(again.deleted_bytes, 0, "marked packs wait for a day");
        far.assert_whole().await;
    })
}

#[test]
fn forgotten_point_stays_as_a_base_and_the_last_checked_one_is_refused() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        replace_object(&site, 1).await;
        far.run_once().await.unwrap();
        let refusal = forget(&far, "p1").await.unwrap_err().to_string();
        assert!(
            refusal.contains("no other restore point has passed"),
            "{refusal}"
        );
        forget(&far, "p3").await.unwrap_err();

        far.check().await;
        set_format_1(&far).await;
        forget(&far, "p1").await.unwrap();
        forget(&far, "p2").await.unwrap_err();
        assert_eq!((numbers(&far).await, format_of(&far).await), (vec![2], 2));
        for _ in 0..2 {
            prune(&far, RetentionPolicy::default(), false).await;
            far.skip_days(1);
        }
        assert_eq!(far.files("points").await.len(), 2);
        assert_eq!(far.check().await.problems, [""; 0]);
        assert_restores(&far, far.points().await[0], 1).await;
    })
}

/// All points form one chain, whose lists name every version of the object.
#[test]
fn target_that_one_chain_has_filled_recovers() {
    for is_manual in [false, true] {
        on_one_thread(async {
            let (site, far) = start_backup(ONE).await;
            run_days(&site, &far, 1..7, options(30)).await;
            leave_free(&far, 0);
            replace_object(&site, 7).await;
            far.skip_days(1);
            step(&mut far.runner_with(options(30))).await.unwrap_err();
            let warning = backup_warning(&site).await.unwrap();
            assert!(
                warning.contains("KiB of free space") && warning.contains("backup prune"),
                "{warning}"
            );
            assert_eq!(
                numbers(&far).await.len(),
                7,
                "a full target gives up no recent point"
            );

            if is_manual {
                let pruned = prune(&far, options(1).policy, true).await;
                assert!(pruned.deleted_bytes > 500_000, "{pruned:?}");
                assert_restores(&far, far.points().await[0], 6).await;
            }
            let mut days = 0;
            while let Err(error) = step(&mut far.runner_with(options(1))).await {
                assert!(!is_manual && days < 4, "{error:#}");
                far.assert_whole().await;
                far.skip_days(1);
                days += 1;
            }
            assert_eq!(backup_warning(&site).await, None);
            assert_eq!(far.check().await.problems, [""; 0]);
            far.assert_whole().await;
        })
    }
}

#[test]
fn target_that_its_only_point_has_filled_recovers_after_the_store_shrinks() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        leave_free(&far, 0);
        delete(&site, 0).await;
        pass(12 * SECOND).await;
        let mut has_run = Vec::new();
        for _ in 0..6 {
            far.skip_days(1);
            has_run.push(step(&mut far.runner_with(options(1))).await.is_ok());
        }
        assert!(has_run.ends_with(&[true; 2]), "{has_run:?}");
        assert!(far.open().await.size().await.unwrap() < 70_000);
        far.assert_whole().await;
    })
}

#[test]
fn immediate_pruning_and_a_backup_run_exclude_each_other() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        let plan = PrunePlan::new(far.open().await, RetentionPolicy::default(), true).await;
        let lock = far.context.target.lock().await.unwrap();
        replace_object(&site, 1).await;
        far.run_once().await.unwrap_err();
        plan.unwrap().apply().await.unwrap_err();
        drop(lock);

        // This run relies on the pack of the failed run, which the pruning deletes under it.
        let pruning = async {
            let pruned = prune(&far, RetentionPolicy::default(), true).await;
            assert!(pruned.deleted_bytes > OBJECT_BYTES as u64, "{pruned:?}");
        };
        far.step_around(&mut far.runner(), pruning)
            .await
            .unwrap_err();
        assert_eq!((numbers(&far).await, format_of(&far).await), (vec![1], 2));
        far.run_once().await.unwrap();
        far.assert_whole().await;
    })
}

#[test]
fn power_can_fail_in_each_step_of_an_immediate_pruning() {
    on_one_thread(async {
        let (site, far) = start_backup(ONE).await;
        delete(&site, 0).await;
        run_days(&site, &far, 1..5, options(30)).await;
        // All five points form one chain. A daily point keeps its bases, and a recent one does not.
        let daily = with_calendar(1, [1, 0, 0]).policy;
        let plan = PrunePlan::new(far.open().await, daily, true).await.unwrap();
        assert!(
            plan.decisions()
                .iter()
                .all(|decision| !decision.reasons.is_empty())
        );

        let policy = with_calendar(1, [0, 0, 1]).policy;
        let image = far.disk.image();
        for change in (1..).step_by(3) {
            far.disk.restore(&image);
            let plan = PrunePlan::new(far.open().await, policy, true)
                .await
                .unwrap();
            far.disk.crash_at(change);
            if let Ok(pruned) = plan.apply().await {
                assert!(pruned.deleted_bytes > 170_000, "{pruned:?}");
                return;
            }
            far.disk.restart();
            let checked = far.check().await;
            assert!(
                checked.failure.is_none() && checked.problems.is_empty(),
                "{checked:?}"
            );
            let kept = numbers(&far).await;
            assert!(kept == [1, 2, 3, 4, 5] || kept == [1, 4, 5], "{kept:?}");
        }
    })
}

fn with_calendar(keep_days: u32, counts: [u32; 3]) -> RunnerOptions {
    let [daily, weekly, monthly] = counts.map(Some);
    let mut options = options(keep_days);
    options.policy.calendar = Calendar {
        daily,
        weekly,
        monthly,
    };
    options
}

async fn replace_object(site: &Site, day: u64) {
    let body = content(100 + day, OBJECT_BYTES).into();
    site.clients[0]
        .send(Method::PUT, b"daily", body)
        .await
        .unwrap();
    pass(12 * SECOND).await;
}

/// Returns the pruning of the last day.
async fn run_days(
    site: &Site,
    far: &OtherSite,
    days: Range<u64>,
    options: RunnerOptions,
) -> PruneReport {
    let mut pruned = None;
    for day in days {
        replace_object(site, day).await;
        far.skip_days(1);
        pruned = step(&mut far.runner_with(options)).await.unwrap().pruned;
    }
    pruned.unwrap()
}

async fn dry_run(far: &OtherSite, policy: RetentionPolicy) -> Vec<u64> {
    let plan = PrunePlan::new(far.open().await, policy, false)
        .await
        .unwrap();
    let kept = plan
        .decisions()
        .into_iter()
        .filter(|decision| !decision.reasons.is_empty());
    kept.map(|decision| decision.point.number).collect()
}

async fn prune(far: &OtherSite, policy: RetentionPolicy, is_immediate: bool) -> PruneReport {
    let plan = Box::pin(PrunePlan::new(far.open().await, policy, is_immediate)).await;
    Box::pin(plan.unwrap().apply()).await.unwrap()
}

async fn numbers(far: &OtherSite) -> Vec<u64> {
    far.points().await.iter().map(|name| name.number).collect()
}

async fn format_of(far: &OtherSite) -> u64 {
    key_file(far).await.1["format"].as_u64().unwrap()
}

async fn set_format_1(far: &OtherSite) {
    let (path, mut json) = key_file(far).await;
    json["format"] = 1.into();
    let written = far.context.target.put(&path, json.to_string().into());
    written.await.unwrap();
}

/// Returns the path and the content of the first file in the folder `keys`.
async fn key_file(far: &OtherSite) -> (String, serde_json::Value) {
    let (path, size) = far.files("keys").await.pop_first().unwrap();
    let file = far.context.target.get(&path, 0..size).await.unwrap();
    (path, serde_json::from_slice(&file.unwrap()).unwrap())
}

/// Restores a point onto a new server, which must then have the object of this day.
async fn assert_restores(far: &OtherSite, point: FileName, day: u64) {
    let site = Box::pin(far.start_restored(1, point, &[1])).await;
    assert!(
        !Box::pin(far.restore_data(&site)).await.has_lost_objects,
        "{point}"
    );
    site.clients[0].until_serving().await.unwrap();
    read(&site, 0, 0..5).await;
    let found = site.clients[0].send(Method::GET, b"daily", "".into()).await;
    assert!(
        found.unwrap() == content(100 + day, OBJECT_BYTES),
        "{point}"
    );
    site.cluster.power_cut();
}
