//! The backup service with a target that is so slow that a check takes many steps.

use std::sync::Arc;
use std::time::Duration;

use offsite::{Context, RetentionPolicy, Runner, RunnerOptions};

use super::faulty_target::FaultyTarget;
use super::*;

const MINUTE: Duration = Duration::from_secs(60);

/// Number of packs with a large object. Each stands for a twelfth of a large target.
const LARGE_PACKS: usize = 12;

/// Only the content of a large object is read in a range of this length.
const SLOW_BYTES: u64 = LARGE_BYTES as u64 * 3 / 4;

#[test]
fn restore_points_continue_during_a_check_of_hours() {
    on_one_thread(async {
        let (site, far, target) = start_slow_backup(11 * MINUTE).await;
        let mut runner = service(&far, &target, options(3).policy);
        let begun = tokio::time::Instant::now();
        let mut read_for = None;
        let mut times_ms = Vec::new();
        let mut numbers = 100..400;
        let ended = loop {
            let nth = numbers.next().expect("the check and the pruning end");
            put(&site, 0, nth..nth + 1).await;
            let outcome = step(&mut runner).await.unwrap();
            times_ms.push(outcome.backup_run.as_ref().unwrap().time_ms);
            if outcome.check.is_some() {
                break outcome;
            }
            // The pruning reads the large packs again to join them. Keep that shorter.
            let has_read_all = target.faults.lock().slowly_read.len() == LARGE_PACKS;
            if has_read_all && read_for.is_none() {
                read_for = Some(begun.elapsed());
                target.faults.lock().slow_reads = Some((SLOW_BYTES, MINUTE));
            }
            pass(runner.pause()).await;
        };
        put(&site, 0, 400..401).await;
        let next = step(&mut runner).await.unwrap();
        assert!(next.check.is_none(), "the check is not repeated");
        times_ms.push(next.backup_run.unwrap().time_ms);

        let read_for = read_for.expect("the check has read all large packs");
        let gaps_ms = times_ms.windows(2).map(|pair| pair[1] - pair[0]);
        let longest = Duration::from_millis(gaps_ms.max().unwrap());
        println!(
            "the check read for {} min and the pruning ended after {} min; {} restore points were \
             at most {} s apart",
            read_for.as_secs() / 60,
            begun.elapsed().as_secs() / 60,
            times_ms.len(),
            longest.as_secs()
        );
        assert!(read_for > 120 * MINUTE && longest <= 5 * MINUTE);
        let checked = ended.check.unwrap();
        assert_eq!((checked.failure, checked.problems), (None, Vec::new()));
        let pruned = ended.pruned.unwrap();
        assert!(
            pruned.marked_bytes > 0 && !pruned.is_uncertain,
            "{pruned:?}"
        );
        let after = far.check().await;
        assert_eq!((after.failure, after.problems), (None, Vec::new()));
    })
}

#[test]
fn check_reads_all_its_packs_although_the_service_is_restarted_often() {
    on_one_thread(async {
        // The check needs eight minutes, and each process lives for three.
        let (_site, far, target) = start_slow_backup(40 * SECOND).await;
        let mut restarts = 0;
        let checked = 'lives: loop {
            let mut runner = service(&far, &target, RetentionPolicy::default());
            for _ in 0..3 {
                if let Some(checked) = step(&mut runner).await.unwrap().check {
                    break 'lives checked;
                }
                pass(runner.pause()).await;
            }
            restarts += 1;
            assert!(restarts <= LARGE_PACKS, "the check makes no progress");
        };
        println!("the check has ended after {restarts} restarts");
        assert!(restarts >= 2);
        assert_eq!(target.faults.lock().slowly_read.len(), LARGE_PACKS);
        assert_eq!((checked.failure, checked.problems), (None, Vec::new()));
    })
}

#[test]
fn service_reads_only_new_packs_after_a_check_and_a_pruning() {
    on_one_thread(async {
        let site = start(ONE).await;
        put(&site, 0, 5..200).await;
        let far = OtherSite::add(&site, 1).await;
        far.run_once().await.unwrap();
        for nth in 5..150 {
            delete(&site, nth).await;
        }
        expect(&site, 0, "kvfs gc --apply", 0, "").await;

        let target = FaultyTarget::new(far.context.target.clone());
        let mut runner = service(&far, &target, options(3).policy);
        let mut deleted_bytes = 0;
        for day in 0..10 {
            far.skip_days(1);
            let known = far.files("packs").await;
            let mut steps = 0..1000;
            let pruned = loop {
                steps.next().expect("the daily check ends");
                let outcome = step(&mut runner).await.unwrap();
                if let Some(checked) = outcome.check {
                    assert_eq!((checked.failure, checked.problems), (None, Vec::new()));
                    break outcome.pruned;
                }
                pass(runner.pause()).await;
            };
            deleted_bytes += pruned.map_or(0, |pruned| pruned.deleted_bytes);

            target.faults.lock().read.clear();
            put(&site, 0, 300 + day..301 + day).await;
            assert!(step(&mut runner).await.unwrap().backup_run.is_some());
            let read = target.faults.lock().read.clone();
            let again = read.iter().filter(|path| known.contains_key(*path));
            assert_eq!(again.count(), 0, "day {day}: {read:?}");
        }
        assert!(deleted_bytes > 0);
        assert_eq!(far.check().await.failure, None);
        far.assert_whole().await;
    })
}

/// Returns a backup whose daily check is due, and whose large packs each take `time` to read.
async fn start_slow_backup(time: Duration) -> (Site, OtherSite, Arc<FaultyTarget>) {
    let (site, far) = start_backup(ONE).await;
    for nth in 0..LARGE_PACKS {
        assert!(put_large(&site, nth as u64).await);
        far.run_once().await.unwrap();
    }
    far.skip_days(1);
    let target = FaultyTarget::new(far.context.target.clone());
    target.faults.lock().slow_reads = Some((SLOW_BYTES, time));
    (site, far, target)
}

/// Returns a service whose daily check reads the whole target.
fn service(far: &OtherSite, target: &Arc<FaultyTarget>, policy: RetentionPolicy) -> Runner {
    let context = Context {
        target: target.clone(),
        ..far.context.clone()
    };
    let options = RunnerOptions {
        policy,
        check_days: 1,
        is_continuous: true,
        ..options(3)
    };
    Runner::new(context, far.store.clone(), options)
}
