//! Members of release 0.8.0, which do not know the requests with fingerprints.

use std::time::Duration;

use consensus::Group;

use crate::common::*;
use crate::several::groups;
use crate::test_cluster::*;

#[test]
fn old_members_lead_and_follow_until_they_are_upgraded() {
    life(async {
        let cluster = TestCluster::default();
        (1..=3).for_each(|nth| cluster.set_old(nth, true));
        let groups = groups(&cluster.initialized().await).await;
        let all: Vec<&Group> = groups.iter().collect();
        let name = insist(&all, "mixed").await;
        for group in &all {
            assert!(marks(group).await.contains_key(&name));
        }

        (1..=3).for_each(|nth| cluster.set_old(nth, false));
        // waits: until the members offer the new requests again, in paused time.
        tokio::time::sleep(Duration::from_secs(6)).await;
        let unchecked = || {
            (1..=3)
                .map(|nth| cluster.unchecked_appends(nth))
                .sum::<u64>()
        };
        let before = unchecked();
        assert!(before > 0);
        insist(&all, "upgraded").await;
        assert_eq!(unchecked(), before);
    });
}

#[test]
fn lost_messages_do_not_switch_the_checks_off() {
    life(async {
        let cluster = TestCluster::default();
        let groups = groups(&cluster.initialized().await).await;
        let all: Vec<&Group> = groups.iter().collect();
        insist(&all, "first").await;
        for nth in 1..=3 {
            let others = all.iter().copied();
            let others = Vec::from_iter(others.filter(|group| group.node() != u64::from(nth)));
            for fault in [TestCluster::silence, TestCluster::cut_off] {
                fault(&cluster, nth);
                insist(&others, "without one").await;
                // waits: for several timeouts, in paused time.
                tokio::time::sleep(Duration::from_secs(2)).await;
                cluster.mend();
                insist(&all, "with all").await;
            }
        }
        for (nth, group) in (1..).zip(&all) {
            assert_eq!(cluster.unchecked_appends(nth), 0);
            assert_eq!(group.problem(), None);
        }
    });
}
