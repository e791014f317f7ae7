//! Members that are absent for much longer than the log is usually kept, and interrupted snapshots.

use std::time::Duration;

use consensus::Group;
use futures_util::future::join;
use meta::{Command, Reply};
use testkit::sim_disk::SimDisk;

use crate::common::*;
use crate::large_tables::fill;
use crate::test_cluster::{TestCluster, address, insist, leader};

/// Stands for the default of 15 minutes. Heartbeats would make real hours expensive to simulate.
const LOG_KEEP: Duration = Duration::from_secs(5);

/// A cluster whose third member has just been switched off.
struct Absence {
    cluster: TestCluster,
    disks: Vec<SimDisk>,
    /// The two members that are running.
    present: Vec<Group>,
    /// The id of the absent member, and the last entry in its log.
    absent: (u64, u64),
}

impl Absence {
    async fn begin() -> Self {
        let cluster = TestCluster::keeping_log_for(LOG_KEEP);
        let (mut disks, mut present) = (Vec::new(), Vec::new());
        for (disk, formation) in cluster.initialized().await {
            disks.push(disk);
            present.push(formation.joined().await.unwrap());
        }
        let first = leader(&Vec::from_iter(&present)).await;
        fill(&present[first], 50).await;
        let filled = present[first].status().applied;
        write_for_hours(&present, "evening", 1).await;
        for group in &present {
            assert!(group.status().purged >= filled, "nobody is absent");
        }

        let third = present.pop().unwrap();
        let absent = (third.node(), third.status().last_log);
        cluster.kill(3, &disks[2]).await;
        Self {
            cluster,
            disks,
            present,
            absent,
        }
    }

    /// Returns for each running member whether it has all entries that the absent one lacks.
    fn have_the_log(&self) -> Vec<bool> {
        let has = |group: &Group| group.status().purged <= self.absent.1;
        self.present.iter().map(has).collect()
    }

    async fn leader(&self) -> usize {
        leader(&Vec::from_iter(&self.present)).await
    }

    async fn start(&self, nth: usize) -> Group {
        let started = self
            .cluster
            .start(nth as u32 + 1, &self.disks[nth], &[1, 2, 3]);
        started.await.unwrap().joined().await.unwrap()
    }
}

/// Writes now and then, for a number of hours on the scale of [`LOG_KEEP`].
async fn write_for_hours(groups: &[Group], name: &str, hours: u32) {
    for nth in 0..8 * hours {
        insist(&Vec::from_iter(groups), &format!("{name} {nth}")).await;
        // waits: lets the entries grow old, in paused time.
        tokio::time::sleep(LOG_KEEP / 2).await;
    }
}

#[test]
fn member_that_was_off_for_a_night_catches_up_from_the_log() {
    life(async {
        let mut night = Absence::begin().await;
        let snapshots = night.cluster.sent("snapshot");
        write_for_hours(&night.present, "before the restart", 6).await;
        assert_eq!(night.have_the_log(), [true, true]);

        let first = night.leader().await;
        let disk = &night.disks[first];
        night.cluster.kill(first as u32 + 1, disk).await;
        let restarted = night.start(first).await;
        night.present[first] = restarted;
        write_for_hours(&night.present, "after the restart", 6).await;
        assert_eq!(night.have_the_log(), [true, true]);

        let third = night.start(2).await;
        let first = &night.present[night.leader().await];
        let has_caught_up = || third.status().applied >= first.status().applied;
        until("it has caught up", has_caught_up).await;
        assert_eq!(marks(&third).await, marks(first).await);
        assert_eq!(night.cluster.sent("snapshot"), snapshots);

        write_for_hours(&night.present, "morning", 1).await;
        assert_eq!(night.have_the_log(), [false, false]);
    });
}

#[test]
fn log_is_not_kept_for_a_removed_member() {
    life(async {
        let night = Absence::begin().await;
        write_for_hours(&night.present, "absent", 1).await;
        assert_eq!(night.have_the_log(), [true, true]);

        let first = &night.present[night.leader().await];
        first.remove_member(night.absent.0).await.unwrap();
        write_for_hours(&night.present, "removed", 1).await;
        assert_eq!(night.have_the_log(), [false, false]);
    });
}

#[test]
fn log_that_outgrows_the_tables_is_not_kept() {
    life(async {
        let night = Absence::begin().await;
        write_for_hours(&night.present, "absent", 1).await;
        let first = &night.present[night.leader().await];
        while first.status().file_bytes < 2 * first.file_sizes().await.table_bytes {
            // A lease that is closed again leaves its long name only in the log.
            let opened = propose(first, &"x".repeat(1 << 15)).await.unwrap();
            let Reply::Lease(lease) = opened.replies[0] else {
                panic!("no lease was opened");
            };
            let close = Command::CloseLease { lease };
            first.propose(vec![close]).await.unwrap();
        }
        write_for_hours(&night.present, "long", 1).await;
        assert!(first.status().purged > night.absent.1);
    });
}

#[test]
fn snapshot_continues_after_a_lost_connection() {
    life(async {
        let cluster = TestCluster::default();
        let mut groups = Vec::new();
        for (_, formation) in &cluster.initialized().await {
            groups.push(formation.joined().await.unwrap());
        }
        let first = &groups[leader(&Vec::from_iter(&groups)).await];
        fill(first, 400).await;
        until("the log was purged", || first.status().purged > 0).await;

        cluster.set_round_trip(Duration::from_millis(40));
        let (disk, fourth) = (SimDisk::new(4), address(4));
        let newcomer = cluster.start(4, &disk, &[1, 2, 3]).await.unwrap();
        let parts = cluster.sent("snapshot");
        let interruption = async {
            let is_under_way = || cluster.sent("snapshot") >= parts + 3;
            until("the third of seven parts is under way", is_under_way).await;
            // The part arrives, but its response is lost.
            cluster.cut_off(4);
            // Each transfer begins with one such message.
            let transfers = cluster.sent("terms");
            // waits: the length of the interruption, in paused time.
            tokio::time::sleep(Duration::from_secs(5)).await;
            cluster.mend();
            transfers
        };
        let (added, transfers) = join(first.add_member(&fourth), interruption).await;
        added.unwrap();

        let joined = newcomer.joined().await.unwrap();
        let has_caught_up = || joined.status().applied >= first.status().applied;
        until("it has caught up", has_caught_up).await;
        assert_eq!(marks(&joined).await, marks(first).await);
        assert_eq!(cluster.sent("terms"), transfers);
    });
}
