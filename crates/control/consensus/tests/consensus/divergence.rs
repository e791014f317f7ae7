//! A majority that has lost committed entries, and the member that still has them.

use std::path::Path;

use consensus::snapshot::Reader;
use consensus::{Group, LOST_CHANGES_FILE, RegressionCause};
use testkit::sim_disk::SimDisk;

use crate::common::*;
use crate::several::groups;
use crate::test_cluster::*;

#[test]
fn member_saves_what_a_shorter_log_lacks() {
    life(lose_entries(1, false));
}

#[test]
fn member_saves_what_a_longer_log_lacks() {
    life(lose_entries(8, false));
}

#[test]
fn member_saves_what_a_snapshot_lacks() {
    life(lose_entries(200, false));
}

#[test]
fn member_saves_what_a_second_leader_of_its_term_lacks() {
    life(lose_entries(8, true));
}

/// A member wins a term with one voter, is rolled back, and wins the same term with the other.
#[test]
fn member_saves_what_a_leader_that_repeats_its_term_lacks() {
    life(async {
        consensus::seed_elections(1);
        let cluster = TestCluster::default();
        let formations = cluster.initialized().await;
        let groups = groups(&formations).await;
        let all: Vec<&Group> = groups.iter().collect();
        insist(&all, "before").await;
        let twice = leader(&all).await;
        let (present, absent) = ((twice + 1) % 3, (twice + 2) % 3);
        let before = all[twice].status().applied;
        until("all have applied it", || {
            all.iter().all(|group| group.status().applied >= before)
        })
        .await;

        // The leader's image has the longest log, so no other member can win an election.
        let image = |nth: usize| formations[nth].0.image();
        let (present_disk, absent_disk) = (image(present), image(absent));
        for nth in 0..2 {
            insist(&all, &format!("ahead {nth}")).await;
        }
        let (leader_disk, old_copy) = (image(twice), image(twice));
        for (nth, (disk, _)) in (1..).zip(&formations) {
            cluster.kill(nth, disk).await;
        }

        let start = async |nth: usize, disk: &SimDisk| {
            let formation = cluster.start(nth as u32 + 1, disk, &[1, 2, 3]).await;
            formation.unwrap().joined().await.unwrap()
        };
        let follower = start(present, &present_disk).await;
        let first = start(twice, &leader_disk).await;
        for nth in 0..3 {
            insist(&[&first], &format!("lost {nth}")).await;
        }
        let (term, lost) = (first.leadership().term, first.status().applied);
        until("the follower has applied them", || {
            follower.status().applied == lost
        })
        .await;
        let returning_disk = present_disk.image();
        cluster.kill(present as u32 + 1, &present_disk).await;
        cluster.kill(twice as u32 + 1, &leader_disk).await;

        let _voter = start(absent, &absent_disk).await;
        let second = start(twice, &old_copy).await;
        for nth in 0..6 {
            insist(&[&second], &format!("later {nth}")).await;
        }
        assert_eq!(second.leadership().term, term, "it leads the term again");

        let returned = start(present, &returning_disk).await;
        until("it has saved its tables", || {
            returned.has_saved_lost_changes()
        })
        .await;
        until("the leader knows the cause", || {
            second.members()[present].regression_cause() == Some(RegressionCause::LostChanges)
        })
        .await;
        assert!(returned.read().await.is_err());
        cluster.kill(present as u32 + 1, &returning_disk).await;
        assert_eq!(saved_index(&returning_disk), lost);
        insist(&[&second], "last").await;
    });
}

/// Rolls two members back by five entries, and optionally by an election. They then commit `later`
/// new entries before the former leader returns.
async fn lose_entries(later: usize, loses_election: bool) {
    consensus::seed_elections(1);
    let cluster = TestCluster::default();
    let formations = cluster.initialized().await;
    let groups = groups(&formations).await;
    let all: Vec<&Group> = groups.iter().collect();
    insist(&all, "before").await;
    let mut images: Vec<_> = formations.iter().map(|(disk, _)| disk.image()).collect();

    if loses_election {
        let first = all[leader(&all).await];
        first.hand_over().await;
        until("it has handed over", || !first.leadership().mine).await;
    }
    for nth in 0..5 {
        insist(&all, &format!("lost {nth}")).await;
    }
    // The leader's process is killed before a checkpoint.
    let former_leader = leader(&all).await;
    let status = all[former_leader].status();
    assert!(status.checkpointed < status.applied);
    images[former_leader] = formations[former_leader].0.image();
    for (nth, (disk, _)) in (1..).zip(&formations) {
        cluster.kill(nth, disk).await;
    }

    let start = async |nth: usize| {
        let formation = cluster
            .start(nth as u32 + 1, &images[nth], &[1, 2, 3])
            .await;
        formation.unwrap().joined().await.unwrap()
    };
    let others = [
        &start((former_leader + 1) % 3).await,
        &start((former_leader + 2) % 3).await,
    ];
    for nth in 0..later {
        insist(&others, &format!("later {nth}")).await;
    }
    let leading = others[leader(&others).await];
    until("only a long log is purged", || {
        (leading.status().purged > status.applied) == (later > 100)
    })
    .await;

    for _ in 0..2 {
        let returned = start(former_leader).await;
        until("it has saved its tables", || returned.must_be_replaced()).await;
        until("the leader names the file", || {
            leading.members()[former_leader]
                .rolled_back
                .as_ref()
                .is_some_and(|why| why.contains(LOST_CHANGES_FILE))
        })
        .await;
        let cause = leading.members()[former_leader].regression_cause();
        assert_eq!(cause, Some(RegressionCause::LostChanges));
        assert!(returned.has_saved_lost_changes());
        assert!(returned.read().await.is_err());
        cluster
            .kill(former_leader as u32 + 1, &images[former_leader])
            .await;
        assert_eq!(saved_index(&images[former_leader]), status.applied);
    }
    insist(&others, "last").await;
}

/// Verifies the backup, and returns its last entry.
fn saved_index(disk: &SimDisk) -> u64 {
    let bytes = platform::disk::read(disk, &Path::new(HOME).join(LOST_CHANGES_FILE)).unwrap();
    let mut reader = Reader::new();
    reader.push(&bytes, &mut |_| Ok(())).unwrap();
    reader.finish().unwrap().header.index()
}
