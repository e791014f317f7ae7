//! Groups whose members have different versions. Each member reports a *level*, a number that says
//! which commands it knows.

use consensus::ProposeError;
use domain::codec;
use domain::level::{MINIMUM_LEVEL, UPGRADE_RULE};
use meta::Command;
use testkit::sim_disk::SimDisk;

use crate::common::*;
use crate::test_cluster::*;

/// A command is only proposed when all voters know it. Otherwise the older one would stop at its
/// log entry.
#[test]
fn commands_wait_for_the_upgrade_of_all_voters() {
    life(async {
        let cluster = TestCluster::default();
        let formations = cluster.initialized().await;
        let mut groups = crate::several::groups(&formations).await;
        let leader = groups.remove(leader(&groups.iter().collect::<Vec<_>>()).await);
        let other = groups[0].node() as u32;
        drop(groups);
        let disk = &formations[other as usize - 1].0;

        cluster.kill(other, disk).await;
        let old = cluster.start_at_level(other, disk, &[1, 2, 3], 0).await;
        old.unwrap().joined().await.unwrap();
        let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(60);
        loop {
            match propose(&leader, "early").await {
                Err(error) => {
                    assert_eq!(error, ProposeError::OldVoter(u64::from(other)));
                    break;
                }
                // The leader has not heard from the older voter yet.
                Ok(_) => assert!(tokio::time::Instant::now() < deadline),
            }
        }

        cluster.kill(other, disk).await;
        let new = cluster.start(other, disk, &[1, 2, 3]).await.unwrap();
        new.joined().await.unwrap();
        while let Err(error) = propose(&leader, "after the upgrade").await {
            assert!(matches!(error, ProposeError::OldVoter(_)), "{error}");
            assert!(tokio::time::Instant::now() < deadline);
            // waits: between two attempts, with a deadline.
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    });
}

#[test]
fn a_learner_below_the_recorded_level_gets_no_vote() {
    life(async {
        let cluster = TestCluster::default();
        let formations = cluster.initialized().await;
        let groups = crate::several::groups(&formations).await;
        let all: Vec<_> = groups.iter().collect();
        insist(&all, "first").await;
        let leader = all[leader(&all).await];
        let raise = || vec![Command::raise_level_to(meta::LEVEL)];
        while leader.propose(raise()).await.is_err() {
            // waits: until all voters have told their level; paused time makes this a yield.
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }

        let disk = SimDisk::new(4);
        let old = cluster.start_at_level(4, &disk, &[], meta::LEVEL - 1);
        old.await.unwrap();
        let node = leader.add_member(&address(4)).await.unwrap();
        let refusals = [
            leader.promote_member(node).await,
            leader.replace_member(leader.node(), node).await,
        ];
        for refusal in refusals {
            assert!(refusal.unwrap_err().to_string().contains("upgrade it"));
        }

        cluster.kill(4, &disk).await;
        cluster.start(4, &disk, &[]).await.unwrap();
        leader.promote_member(node).await.unwrap();
    });
}

#[test]
fn the_minimum_level_is_recorded_without_a_silent_voter() {
    life(async {
        let cluster = TestCluster::default();
        let formations = cluster.initialized().await;
        for (nth, (disk, _)) in (1..).zip(&formations) {
            cluster.kill(nth, disk).await;
        }

        // Neither of these two has ever heard from the third.
        let mut restarted = Vec::new();
        for (nth, (disk, _)) in (1..=2).zip(formations) {
            let formation = cluster.start(nth, &disk, &[1, 2, 3]).await.unwrap();
            restarted.push((disk, formation));
        }
        let groups = crate::several::groups(&restarted).await;
        let leader = &groups[leader(&groups.iter().collect::<Vec<_>>()).await];

        let raise = |level| leader.propose(vec![Command::raise_level_to(level)]);
        raise(MINIMUM_LEVEL).await.unwrap();
        let refusal = raise(meta::LEVEL + 1).await.err();
        assert!(matches!(refusal, Some(ProposeError::OldVoter(_))));
    });
}

/// The leader assumes that every voter knows the minimum level, so no other member may take part.
#[test]
fn requests_from_below_the_minimum_level_are_refused() {
    life(async {
        let cluster = TestCluster::default();
        let formations = cluster.initialized().await;
        let groups = crate::several::groups(&formations).await;
        let all: Vec<_> = groups.iter().collect();
        insist(&all, "first").await;
        let receiver = leader(&all).await;
        let (group, sender) = (all[receiver], all[(receiver + 1) % 3].node());
        let before = group.leadership();

        // Each request begins with its number. The vote is that of a leader of the term 100.
        let vote = [100, 1, sender as u8];
        let requests = [
            ("Append", [&[0][..], &vote, &[0, 0, 0]].concat()),
            ("ReadIndex", vec![5]),
            ("Ballot", vec![8]),
            ("ReadIndexWith", [&[9][..], &vote].concat()),
        ];
        for (name, request) in requests {
            let envelope = codec::encode(&(2u8, group.key(), sender, group.node()));
            let message = [envelope, request].concat();
            let response = formations[receiver].1.handle(message.into()).await;
            let response = String::from_utf8_lossy(&response);
            assert!(response.contains(UPGRADE_RULE), "{name}: {response}");
        }
        assert_eq!(group.leadership(), before);
    });
}
