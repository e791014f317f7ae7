//! Each command ends only its own hold on deletes. Above all, only `kvfs cluster resume` gives up
//! the data from after the restore point of a rollback.

use std::sync::Arc;

use domain::hold::HoldCause;
use recovery::command::Outcome::Restored;
use tokio::sync::Notify;

use super::*;

/// The objects that are put between a snapshot and the regression to it.
const MONDAY: Range<u64> = 100..103;

/// The objects that are put after the regression.
const TUESDAY: Range<u64> = 200..203;

#[test]
fn recovery_on_a_stopped_server_keeps_the_hold_of_a_rollback() {
    for source in [Source::Survivor, Source::Disks] {
        on_one_thread(Box::pin(async move {
            let store = rolled_back(ONE).await;
            let hold = store.hold().await;
            recover_while_stopped(&store, source).await;
            assert_eq!(store.hold().await, hold, "{source:?}");

            expect(&store.site, 0, RECOVER, 0, "").await;
            assert_eq!(store.hold().await, hold, "{source:?}");
            store.return_to_later_file().await;
            expect(&store.site, 0, RESUME, 0, "no longer on hold").await;
            assert_done(&store, Moment::Later).await;
        }))
    }
}

#[test]
fn resume_leaves_the_hold_of_a_stopped_host_and_the_pause_alone() {
    on_one_thread(Box::pin(async {
        let store = rolled_back(ONE).await;
        let site = &store.site;
        let release = "kvfs meta release-hold --force";
        expect(site, 0, release, 0, "").await;
        recover_while_stopped(&store, Source::Survivor).await;

        for line in [RESUME, "kvfs cluster resume --force"] {
            expect(site, 0, line, 4, "`kvfs meta release-hold`").await;
        }
        assert_eq!(store.hold().await, Some(HoldCause::SurvivorRecovery));
        assert!(store.is_paused().await);

        expect(site, 0, release, 0, "").await;
        expect(site, 0, RESUME, 0, "lifecycle rules run again").await;
        assert_done(&store, Moment::Earlier).await;
    }))
}

#[test]
fn resume_leaves_the_hold_of_an_interrupted_recovery_alone() {
    on_one_thread(Box::pin(async {
        let store = Box::pin(BackedUp::with_files(1, ONE)).await;
        let site = &store.site;
        lose_data_dirs(site).await;
        site.switch_on(0);
        pass(15 * SECOND).await;
        let is_held = Arc::new(Notify::new());
        let notifier = is_held.clone();
        let _listening = listen(move |line| {
            if line.phase() == Some(Phase::Held) {
                notifier.notify_one();
            }
        });
        tokio::select! {
            biased;
            () = is_held.notified() => {}
            output = site.run(0, RECOVER) => panic!("the command has ended too early: {output:?}"),
        }

        expect(site, 0, RESUME, 4, "`kvfs cluster recover`").await;
        assert_eq!(store.hold().await, Some(HoldCause::ClusterRecovery));
        expect(site, 0, RECOVER, 0, "recovered").await;
        expect(site, 0, RESUME, 0, "nothing was changed").await;
        assert_done(&store, Moment::Later).await;
    }))
}

#[test]
fn resume_waits_for_the_choice_between_two_histories() {
    choose_a_history_during_the_pause(0);
}

/// After 25 seconds, the disks of the first server prove the regression, and the store stops.
#[test]
#[ignore = "soak test"]
fn resume_waits_for_the_choice_between_two_histories_in_an_outdated_store_soak() {
    choose_a_history_during_the_pause(25);
}

/// Lets a regression give up a history that has lasted this many seconds.
fn choose_a_history_during_the_pause(seconds: u32) {
    on_one_thread(Box::pin(async move {
        let store = rolled_back(THREE).await;
        let site = &store.site;
        let hold = store.hold().await;
        split_history(site, seconds).await;

        for line in [RESUME, "kvfs cluster resume --force"] {
            expect(site, 1, line, 4, "`kvfs cluster recover`").await;
        }
        let plan = site.run(1, RECOVER).await;
        assert_eq!(plan.code, 4, "{plan:?}");
        for part in [
            "earlier (set aside after the rollback) has 3 objects",
            "current (in use since the rollback) has 3 objects",
        ] {
            assert!(plan.text.contains(part), "{plan:?}");
        }

        let choice = "kvfs cluster recover --history current";
        expect(site, 1, choice, 0, "is given up, and has 3 objects").await;
        store.assert_at(Moment::Earlier, 0..3).await;
        assert_eq!(store.hold().await, hold);
        assert!(store.is_paused().await);
        expect(site, 1, RESUME, 0, "no longer on hold").await;
        assert_done(&store, Moment::Earlier).await;
        read(site, 0, TUESDAY).await;
    }))
}

#[test]
fn history_from_before_a_rollback_is_refused_during_the_pause() {
    on_one_thread(Box::pin(async {
        let store = Box::pin(BackedUp::with_files(1, THREE)).await;
        let site = &store.site;
        split_history(site, 0).await;
        store.command(1, "--rollback").expect(Restored).await;
        until_warning(site, 1, WarningCode::ChangesLost).await;
        let (hold, restored) = (store.hold().await, generation(site, 1));
        assert!(hold.as_ref().unwrap().is_cluster_restore());

        expect(site, 1, RESUME, 4, "`kvfs cluster recover`").await;
        let earlier = "kvfs cluster recover --history earlier";
        expect(site, 1, earlier, 4, "this history lacks the last restore").await;
        expect(site, 1, "kvfs cluster recover --history current", 0, "").await;
        assert_eq!((store.hold().await, generation(site, 1)), (hold, restored));
        expect(site, 1, RESUME, 0, "no longer on hold").await;
        assert_done(&store, Moment::Earlier).await;
    }))
}

/// Returns a store during the pause after a rollback to the earlier restore point.
async fn rolled_back(shape: Shape) -> BackedUp {
    let store = Box::pin(BackedUp::with_files(1, shape)).await;
    store.command(0, "--rollback").expect(Restored).await;
    assert!(store.hold().await.unwrap().is_cluster_restore());
    pass(10 * SECOND).await;
    store
}

async fn recover_while_stopped(store: &BackedUp, source: Source) {
    store.site.cluster.stop(Server(0)).await;
    let host = stopped::host(store);
    stopped::run_command(store, &host, source).await.unwrap();
    store.site.switch_on(0);
    store.assert_at(Moment::Earlier, [0]).await;
}

/// Lets the first server keep Monday's objects, while the others continue from an older state.
async fn split_history(site: &Site, seconds: u32) {
    until(site, 0, |status| {
        with_role(status, ServerRole::Voter).len() == 2
    })
    .await;
    site.cluster.kill(Server(2));
    let image = site.files(1).image();
    put(site, 0, MONDAY).await;
    pass(seconds * SECOND).await;
    site.cluster.kill(Server(0));

    site.restore(1, &image);
    site.switch_on(1);
    site.switch_on(2);
    pass(10 * SECOND).await;
    site.clients[1].until_serving().await.unwrap();
    put(site, 1, TUESDAY).await;
    site.switch_on(0);
    pass(15 * SECOND).await;
    until_warning(site, 1, WarningCode::ChangesLost).await;
}
