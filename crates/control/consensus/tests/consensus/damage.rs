//! Members with other rows than the majority, damaged logs, and directories in the wrong role.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use consensus::{ConsensusError, Group};
use futures_util::FutureExt;
use meta::Command;
use platform::disk::Disk;
use testkit::sim_disk::SimDisk;

use crate::common::*;
use crate::several::groups;
use crate::test_cluster::*;

/// Lets the members compare their tables twice.
async fn compare(all: &[&Group], name: &str) {
    for round in 0..2 {
        // waits: the clock is paused; the members hash their tables after the next entry.
        tokio::time::sleep(Duration::from_secs(120)).await;
        insist(all, &format!("{name} {round}")).await;
    }
    // waits: the clock is paused; the leader collects the hashes, and then announces the
    // majority's.
    tokio::time::sleep(Duration::from_secs(11)).await;
}

#[test]
fn member_with_other_rows_than_the_majority_stops() {
    // Two clusters have equal logs, except for one letter. One member gets the other's tables.
    let lived = |letter: &str| {
        life(async {
            let cluster = TestCluster::default();
            let formations = cluster.initialized().await;
            let groups = groups(&formations).await;
            let all: Vec<_> = groups.iter().collect();
            insist(&all, letter).await;
            let last = all[leader(&all).await].status().applied;
            until("all have it", || {
                all.iter().all(|group| group.status().applied >= last)
            })
            .await;
            for (_, formation) in &formations {
                formation.shutdown().await.unwrap();
            }
            Vec::from_iter(formations.into_iter().map(|(disk, _)| disk))
        })
    };
    consensus::seed_elections(1);
    let disks = lived("a");
    consensus::seed_elections(1);
    let tables = Path::new(HOME).join("tables.redb");
    let other = platform::disk::read(&lived("b")[2], &tables).unwrap();
    platform::disk::replace(&disks[2], &tables, &other).unwrap();

    life(async {
        let cluster = TestCluster::default();
        let mut groups = Vec::new();
        for (nth, disk) in (1..).zip(&disks) {
            let formation = cluster.start(nth, disk, &[1, 2, 3]).await.unwrap();
            groups.push(formation.joined().await.unwrap());
        }
        let all: Vec<_> = groups.iter().collect();
        insist(&all, "first").await;
        compare(&all, "later").await;

        let failed = all.iter().map(|group| group.failed().now_or_never());
        let [None, None, Some(why)] = &Vec::from_iter(failed)[..] else {
            panic!("exactly the third member must stop");
        };
        assert!(why.contains("differ from those of the majority"), "{why}");
        insist(&all[..2], "without it").await;

        cluster.kill(3, &disks[2]).await;
        let again = cluster.start(3, &disks[2], &[1, 2, 3]).await.err();
        assert!(matches!(again, Some(ConsensusError::Damaged { .. })));
    });
}

#[test]
fn recovery_uses_what_is_left_of_a_damaged_log() {
    // An applied entry is damaged, or one that only the log has.
    for (damaged, kept) in [("mark 2", 8), ("mark 6", 6)] {
        let disk = SimDisk::new(1);
        life(async {
            let settings = consensus::Settings::simulated(HOME);
            let group = open_sim_with(&disk, settings).await.unwrap();
            let init = Command::InitCluster { cluster_id: 7 };
            group.propose(vec![init]).await.unwrap();
            for nth in 0..8 {
                let addr = format!("mark {nth}");
                group
                    .propose(vec![Command::AddNode { addr }])
                    .await
                    .unwrap();
                if nth == 4 {
                    group.checkpoint().await.unwrap();
                }
            }
            disk.crash();
        });
        disk.restart();
        let mut files = disk.files().into_iter();
        let log = files
            .find(|path| path.extension() == Some("log".as_ref()))
            .unwrap();
        let bytes = platform::disk::read(&disk, &log).unwrap();
        let at = bytes
            .windows(6)
            .position(|window| window == damaged.as_bytes());
        assert!(disk.corrupt(&log, at.unwrap()));

        life(async {
            let refused = open_sim(&disk).await.unwrap_err();
            let consensus::ConsensusError::Storage { source, .. } = &refused else {
                panic!("{refused}");
            };
            let cause = source.get_ref().and_then(|payload| payload.downcast_ref());
            assert!(
                matches!(cause, Some(consensus::FileError::DamagedLog { .. })),
                "{refused}"
            );
            let shared: Arc<dyn Disk> = Arc::new(disk.clone());
            let now_ms = 1_700_000_000_000;
            crate::restores::recover(&shared, None, now_ms);
            let group = open_sim(&disk).await.unwrap();
            let nodes = meta::query::nodes(&group.read().await.unwrap()).unwrap();
            assert_eq!(nodes.len(), kept, "{damaged}");
        });
    }
}

#[test]
fn member_does_not_start_without_its_group() {
    life(async {
        let cluster = TestCluster::default();
        let formations = cluster.initialized().await;
        let groups = groups(&formations).await;
        insist(&Vec::from_iter(&groups), "first").await;
        for (disk, formation) in &formations {
            let group = formation.group().unwrap();
            until("it has applied an entry", || group.status().applied > 0).await;
            formation.shutdown().await.unwrap();
            let refused = open_sim(disk).await.unwrap_err().to_string();
            assert!(refused.contains("COORD_PEERS"), "{refused}");
        }
    });
}
