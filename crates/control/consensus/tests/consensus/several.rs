//! Three coordinators remain one group whatever happens to one of them, and never form two groups.

use consensus::{Group, MembersError, ProposeError};
use domain::hold::{Hold, HoldCause};
use platform::disk::Disk;
use testkit::sim_disk::SimDisk;

use crate::common::*;
use crate::test_cluster::*;

pub async fn groups(cluster: &[(SimDisk, consensus::Formation)]) -> Vec<Group> {
    let mut groups = Vec::new();
    for (_, formation) in cluster {
        groups.push(formation.joined().await.unwrap());
    }
    groups
}

#[test]
fn three_empty_coordinators_initialize_one_group() {
    life(async {
        let cluster = TestCluster::default();
        let formations = cluster.initialized().await;
        let groups = groups(&formations).await;
        let all: Vec<_> = groups.iter().collect();
        let marked = insist(&all, "first").await;
        for group in &all {
            assert!(
                marks(group).await.contains_key(&marked),
                "a read at each member sees what was acknowledged"
            );
            assert_eq!(group.key(), all[0].key());
        }
        let mut ids: Vec<_> = all.iter().map(|group| group.node()).collect();
        ids.sort();
        assert_eq!(ids, [1, 2, 3]);
        assert_eq!(
            all.iter().filter(|group| group.leadership().mine).count(),
            1
        );
    });
}

#[test]
fn different_peer_lists_initialize_no_group() {
    life(async {
        let cluster = TestCluster::default();
        let (one, two) = (SimDisk::new(1), SimDisk::new(2));
        let first = cluster.start(1, &one, &[1, 2]).await.unwrap();
        let second = cluster.start(2, &two, &[1, 2, 3]).await.unwrap();
        until("the difference is reported", || {
            first
                .waiting()
                .is_some_and(|why| why.contains("another list"))
        })
        .await;
        until("the other one waits, too", || {
            second
                .waiting()
                .is_some_and(|why| why.contains("another list"))
        })
        .await;
        assert!(first.group().is_none() && second.group().is_none());
    });
}

/// An initializer that stops after writing its own identity continues after a restart.
#[test]
fn initialization_continues_after_a_crash() {
    life(async {
        let cluster = TestCluster::default();
        let disks: Vec<_> = (1..=3).map(SimDisk::new).collect();
        for nth in [2, 3] {
            cluster
                .start(nth, &disks[nth as usize - 1], &[1, 2, 3])
                .await
                .unwrap();
        }
        let initializer = cluster.start(1, &disks[0], &[1, 2, 3]).await.unwrap();
        until("the initializer is a member", || {
            initializer.group().is_some()
        })
        .await;
        cluster.kill(1, &disks[0]).await;
        let initializer = cluster.start(1, &disks[0], &[1, 2, 3]).await.unwrap();
        let group = initializer.joined().await.unwrap();
        until("the group is initialized", || {
            group.leadership().leader.is_some()
        })
        .await;
        assert_eq!(group.members().len(), 3);
    });
}

/// An initializer on a slow machine disconnects before the other coordinator has opened its files.
/// The other one must still become a member. Regression test: opening was cancelled, and the next
/// attempt found the log locked.
#[test]
fn join_survives_initializer_disconnect() {
    life(async {
        let cluster = TestCluster::default();
        let disks = [1, 2, 3].map(SimDisk::new);
        let mut formations = Vec::new();
        for nth in [2, 3, 1] {
            cluster.hang_up_on(nth);
            formations.push(
                cluster
                    .start(nth, &disks[nth as usize - 1], &[1, 2, 3])
                    .await
                    .unwrap(),
            );
        }
        until("it is a member", || formations[0].group().is_some()).await;
        cluster.mend();
        let group = formations[0].joined().await.unwrap();
        until("the group is initialized", || {
            group.leadership().leader.is_some()
        })
        .await;
    });
}

#[test]
fn the_others_go_on_without_the_leader() {
    life(async {
        let cluster = TestCluster::default();
        let mut formations = cluster.initialized().await;
        let mut first = groups(&formations).await;
        let lost = leader(&first.iter().collect::<Vec<_>>()).await;
        let kept = insist(&first.iter().collect::<Vec<_>>(), "before").await;
        let (disk, _) = formations.remove(lost);
        let gone = first.remove(lost);
        let nth = gone.node() as u32;
        cluster.kill(nth, &disk).await;
        drop(gone);
        let rest: Vec<_> = first.iter().collect();
        let after = insist(&rest, "after").await;
        let back = cluster
            .start(nth, &disk, &[1, 2, 3])
            .await
            .unwrap()
            .joined()
            .await
            .unwrap();
        until("it follows again", || back.leadership().leader.is_some()).await;
        let found = marks(&back).await;
        assert!(
            found.contains_key(&kept) && found.contains_key(&after),
            "{found:?}"
        );
    });
}

/// Regression test: a group with one voter never reported that it leads, because no other member
/// responds.
#[test]
fn a_sole_voter_leads_a_majority() {
    life(async {
        let cluster = TestCluster::default();
        let disk = SimDisk::new(1);
        let group = cluster
            .start(1, &disk, &[1])
            .await
            .unwrap()
            .joined()
            .await
            .unwrap();
        until("it leads", || group.leads_a_majority()).await;
    });
}

/// The only voter reads without asking anyone. This must end when there are other voters.
#[test]
fn a_former_sole_voter_asks_the_others() {
    life(async {
        let cluster = TestCluster::default();
        let first = cluster.start(1, &SimDisk::new(1), &[1]).await.unwrap();
        let first = first.joined().await.unwrap();
        insist(&[&first], "alone").await;

        let mut others = Vec::new();
        for nth in 2..=3 {
            let disk = SimDisk::new(u64::from(nth));
            let formation = cluster.start(nth, &disk, &[]).await.unwrap();
            let node = first.add_member(&address(nth)).await.unwrap();
            others.push(formation.joined().await.unwrap());
            until("it has caught up", || {
                let members = first.members();
                let mut learners = members.iter().filter(|member| member.node == node);
                learners.any(|member| member.matched > Some(0))
            })
            .await;
            first.promote_member(node).await.unwrap();
        }
        assert!(first.read().await.is_ok());

        cluster.cut_off(1);
        insist(&[&others[0], &others[1]], "elsewhere").await;
        let read = tokio::time::timeout(std::time::Duration::from_secs(5), first.read()).await;
        assert!(!matches!(read, Ok(Ok(_))), "it read without a majority");
    });
}

/// A leader that is cut off from the majority serves neither reads nor proposals.
#[test]
fn partitioned_leader_serves_no_requests() {
    life(async {
        let cluster = TestCluster::default();
        let formations = cluster.initialized().await;
        let groups = groups(&formations).await;
        let all: Vec<_> = groups.iter().collect();
        let old = leader(&all).await;
        until("it hears from a majority", || all[old].leads_a_majority()).await;
        cluster.cut_off(all[old].node() as u32);
        let rest: Vec<_> = all
            .iter()
            .enumerate()
            .filter(|(nth, _)| *nth != old)
            .map(|(_, group)| *group)
            .collect();
        insist(&rest, "elsewhere").await;
        let read = tokio::time::timeout(std::time::Duration::from_secs(5), all[old].read()).await;
        assert!(!matches!(read, Ok(Ok(_))), "it read without a majority");
        let lost =
            tokio::time::timeout(std::time::Duration::from_secs(5), propose(all[old], "lost"))
                .await;
        assert!(
            !matches!(lost, Ok(Ok(_))),
            "it proposed without a majority: {lost:?}"
        );
        assert!(
            !all[old].leads_a_majority(),
            "it reports that it leads, without followers"
        );
        assert_eq!(
            rest.iter().filter(|group| group.leads_a_majority()).count(),
            1,
            "one of the others does"
        );
        cluster.mend();
        let mended = insist(&all, "mended").await;
        let (here, there) = (marks(all[old]).await, marks(rest[0]).await);
        assert!(
            here == there && here.contains_key(&mended) && !here.contains_key("lost"),
            "{here:?}"
        );
    });
}

/// Commands that a leader planned are refused in the next leader's term.
#[test]
fn plans_are_refused_in_a_later_term() {
    life(async {
        let cluster = TestCluster::default();
        let formations = cluster.initialized().await;
        let groups = groups(&formations).await;
        let all: Vec<_> = groups.iter().collect();
        let leader = leader(&all).await;
        let term = all[leader].leadership().term;
        let own = all[leader]
            .propose_in(Some(term), vec![mark("planned")])
            .await
            .unwrap();
        assert!(matches!(own.replies[..], [meta::Reply::Lease(_)]));
        let late = all[leader]
            .propose_in(Some(term - 1), vec![mark("outlived")])
            .await
            .unwrap();
        assert!(
            matches!(&late.replies[..], [meta::Reply::Refused(why)] if why.contains("term")),
            "{late:?}"
        );
        assert!(!marks(all[leader]).await.contains_key("outlived"));
    });
}

/// Two of three members lose their disks. They do not initialize a second group, and their error
/// names a member of the first group. The third member keeps its data.
#[test]
fn two_wiped_members_initialize_no_second_group() {
    life(async {
        let cluster = TestCluster::default();
        let formations = cluster.initialized().await;
        let groups = groups(&formations).await;
        let all: Vec<_> = groups.iter().collect();
        let kept = insist(&all, "kept").await;
        for group in &all {
            assert!(marks(group).await.contains_key(&kept));
        }
        let mut wiped = Vec::new();
        for nth in [1, 2] {
            cluster.kill(nth, &formations[nth as usize - 1].0).await;
            wiped.push(
                cluster
                    .start(nth, &SimDisk::new(u64::from(nth) + 10), &[1, 2, 3])
                    .await
                    .unwrap(),
            );
        }
        for formation in &wiped {
            let told = || {
                formation.waiting().is_some_and(|why| {
                    why.contains("coord3:9000 is coordinator 3") && why.contains("GroupExists")
                })
            };
            until("it says where the group is", told).await;
        }
        tokio::time::advance(std::time::Duration::from_secs(30)).await;
        assert!(
            wiped.iter().all(|formation| formation.group().is_none()),
            "no second group"
        );
        let survivor = formations[2].1.group().unwrap();
        assert!(
            survivor.read().await.is_err(),
            "one of three is no majority"
        );
        let rows = survivor.stale_read().unwrap();
        assert!(
            meta::Tables::count(&rows, meta::Table::Leases).unwrap() >= 1,
            "and yet it has its rows"
        );
    });
}

/// One of three members loses its disk. It returns with a new id and catches up by snapshot, while
/// commands continue.
#[test]
fn wiped_member_is_replaced() {
    life(async {
        let cluster = TestCluster::default();
        let formations = cluster.initialized().await;
        let groups = groups(&formations).await;
        let all: Vec<_> = groups.iter().collect();
        let at = leader(&all).await;
        // Write enough entries for a purge, so that the new member needs a snapshot.
        for nth in 0..120 {
            propose(all[at], &format!("row{nth}")).await.unwrap();
        }
        until("the log was purged", || all[at].status().purged > 0).await;
        let lost = (0..3).find(|nth| *nth != at).unwrap();
        let (nth, old) = (all[lost].node() as u32, all[lost].node());
        cluster.kill(nth, &formations[lost].0).await;
        let newcomer = cluster
            .start(nth, &SimDisk::new(77), &[1, 2, 3])
            .await
            .unwrap();
        until("it knows that it is new", || {
            newcomer
                .waiting()
                .is_some_and(|why| why.contains("lost its disk"))
        })
        .await;
        let node = all[at].add_member(&address(nth)).await.unwrap();
        assert!(node > 1_000, "not a new id: {node}");
        let group = newcomer.joined().await.unwrap();
        for nth in 0..30 {
            propose(all[at], &format!("meanwhile{nth}")).await.unwrap();
        }
        let reached = || group.status().applied >= all[at].status().applied;
        until("the newcomer has caught up", reached).await;
        until("the leader knows", || {
            all[at]
                .members()
                .iter()
                .any(|member| member.node == node && member.matched.is_some())
        })
        .await;
        all[at].replace_member(old, node).await.unwrap();
        let replaced = || {
            let members = all[at].members();
            members.iter().all(|member| member.node != old)
                && members.iter().filter(|member| member.voter).count() == 3
        };
        until("it has the vote of the lost one", replaced).await;
        assert_eq!(marks(&group).await, marks(all[at]).await);
        assert!(marks(&group).await.len() >= 150);
        // The new member votes: together with the leader it is a majority.
        let third = (0..3).find(|nth| *nth != at && *nth != lost).unwrap();
        cluster.cut_off(all[third].node() as u32);
        insist(&[all[at], &group], "two of three").await;
    });
}

#[test]
fn unsafe_membership_changes_are_refused() {
    life(async {
        let cluster = TestCluster::default();
        let formations = cluster.initialized().await;
        let groups = groups(&formations).await;
        let all: Vec<_> = groups.iter().collect();
        let at = leader(&all).await;
        let refused =
            |result: Result<(), MembersError>| matches!(result, Err(MembersError::Refused(_)));
        assert!(
            refused(all[at].promote_member(99).await) && refused(all[at].remove_member(99).await)
        );
        assert!(
            refused(all[at].add_member(&address(2)).await.map(drop)),
            "a member already"
        );
        assert!(
            refused(all[at].add_member(&address(8)).await.map(drop)),
            "no response"
        );
        let follower = (0..3).find(|nth| *nth != at).unwrap();
        let elsewhere = all[follower].remove_member(all[at].node()).await;
        assert!(
            matches!(elsewhere, Err(MembersError::NotLeader(_))),
            "{elsewhere:?}"
        );
        // Add a fourth member as a learner, promote it, and remove it again.
        let fourth = cluster.start(4, &SimDisk::new(4), &[]).await.unwrap();
        let node = all[at].add_member(&address(4)).await.unwrap();
        let group = fourth.joined().await.unwrap();
        assert!(
            all[at]
                .members()
                .iter()
                .any(|member| member.node == node && !member.voter)
        );
        until("it has caught up", || {
            all[at]
                .members()
                .iter()
                .any(|member| member.node == node && member.matched > Some(0))
        })
        .await;
        all[at].promote_member(node).await.unwrap();
        assert!(
            all[at]
                .members()
                .iter()
                .any(|member| member.node == node && member.voter)
        );
        until("it knows the leader", || {
            group.leadership().leader.is_some()
        })
        .await;
        let elsewhere = propose(&group, "here").await;
        assert!(
            matches!(elsewhere, Err(ProposeError::Unavailable(_))),
            "{elsewhere:?}"
        );
        all[at].remove_member(node).await.unwrap();
        assert_eq!(all[at].members().len(), 3);
        insist(&all, "three again").await;
    });
}

/// The directory of a group of one cannot be opened as a member of a larger group, and the error
/// says so.
#[test]
fn a_directory_without_identity_is_refused() {
    life(async {
        let disk = SimDisk::new(9);
        let alone = open_sim(&disk).await.unwrap();
        propose(&alone, "mine").await.unwrap();
        alone.shutdown().await.unwrap();
        assert!(
            disk.list(HOME.as_ref())
                .unwrap()
                .iter()
                .any(|name| name == "tables.redb")
        );
        let refused = TestCluster::default()
            .start(1, &disk, &[1, 2, 3])
            .await
            .unwrap_err();
        assert!(
            refused.to_string().contains("start it as it was"),
            "{refused}"
        );
    });
}

/// Two of three members are lost for good. The third is recovered as a new group (a new generation)
/// with all its data. New members can join, and the lost ones cannot.
#[test]
fn a_survivor_begins_a_new_generation() {
    use std::sync::Arc;
    let town_life = || {
        life(async {
            let cluster = TestCluster::default();
            let formations = cluster.initialized().await;
            let groups = groups(&formations).await;
            let all: Vec<_> = groups.iter().collect();
            let init = meta::Command::InitCluster {
                cluster_id: all[0].key().cluster,
            };
            all[leader(&all).await].propose(vec![init]).await.unwrap();
            let kept = insist(&all, "kept").await;
            assert!(marks(all[2]).await.contains_key(&kept));
            let disks: Vec<_> = formations.iter().map(|(disk, _)| disk.clone()).collect();
            for nth in [1, 2, 3] {
                cluster.kill(nth, &disks[nth as usize - 1]).await;
            }
            (disks, kept)
        })
    };

    let (disks, kept) = town_life();
    let survivor: Arc<dyn Disk> = Arc::new(disks[2].clone());
    let recovered =
        life(async { crate::restores::recover(&survivor, Some(&address(3)), 1_700_000_000_000) });

    assert!(recovered.new_generation.cluster.generation > 1);
    assert_eq!(
        recovered.new_generation.cluster.hold(),
        Some(Hold::new(HoldCause::SurvivorRecovery, 0))
    );
    life(async {
        let cluster = TestCluster::default();
        let formation = cluster.start(3, &disks[2], &[1, 2, 3]).await.unwrap();
        let group = formation.joined().await.unwrap();
        until("it leads by itself", || group.leadership().mine).await;
        // The row that the test has written is a lease, and a recovery drops all leases. So check
        // the number of dropped leases to see that the row was recovered.
        assert!(
            recovered.new_generation.leases >= 1,
            "{kept} was in the tables: {recovered:?}"
        );
        insist(&[&group], "in the new generation").await;
        // A lost member returns with its old files. It belongs to the old generation, so it cannot
        // join or vote.
        let lost = cluster.start(1, &disks[0], &[1, 2, 3]).await.unwrap();
        let stranger = group.add_member(&address(1)).await.unwrap_err();
        assert!(
            matches!(&stranger, MembersError::Refused(why) if why.contains("generation 1")),
            "{stranger}"
        );
        assert!(lost.group().is_some_and(|old| !old.leadership().mine));
        // With an empty directory, it is accepted.
        let pristine = cluster
            .start(2, &SimDisk::new(22), &[1, 2, 3])
            .await
            .unwrap();
        let node = group.add_member(&address(2)).await.unwrap();
        let second = pristine.joined().await.unwrap();
        until("it has caught up", || {
            second.status().applied >= group.status().applied
        })
        .await;
        until("the leader knows", || {
            group
                .members()
                .iter()
                .any(|member| member.node == node && member.matched > Some(0))
        })
        .await;
        group.promote_member(node).await.unwrap();
        insist(&[&group, &second], "with a second voter").await;
    });
}

/// One coordinator can initialize a group alone if it is told to. Others can join it.
#[test]
fn single_coordinator_initializes_on_request() {
    life(async {
        let cluster = TestCluster::default();
        let disk = SimDisk::new(5);
        let entropy = testkit::entropy::SeededEntropy::new(5);
        let key = consensus::init(HOME.as_ref(), &disk, &address(1), &entropy).unwrap();
        let again = consensus::init(HOME.as_ref(), &disk, &address(1), &entropy).unwrap_err();
        assert!(again.to_string().contains("already"), "{again}");
        let group = cluster
            .start(1, &disk, &[1, 2, 3])
            .await
            .unwrap()
            .joined()
            .await
            .unwrap();
        until("it leads by itself", || group.leadership().mine).await;
        assert_eq!((group.key(), group.members().len()), (key, 1));
        let second = cluster
            .start(2, &SimDisk::new(6), &[1, 2, 3])
            .await
            .unwrap();
        let node = group.add_member(&address(2)).await.unwrap();
        assert_eq!(second.joined().await.unwrap().node(), node);
    });
}

/// Regression test: after the signal to stop, a leader led until the last request had ended. New
/// connections were refused meanwhile, so writes could fail for up to 10 s.
#[test]
fn a_leader_hands_over_before_it_stops() {
    life(async {
        let cluster = TestCluster::default();
        let formations = cluster.initialized().await;
        let groups = groups(&formations).await;
        let all: Vec<_> = groups.iter().collect();
        let old = leader(&all).await;
        until("it hears from a majority", || all[old].leads_a_majority()).await;
        all[old].hand_over().await;
        until("another one leads", || !all[old].leadership().mine).await;
        insist(&all, "after").await;
    });
}
