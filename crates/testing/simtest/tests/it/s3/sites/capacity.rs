//! A replication rule uses the link to its target sparingly: it keeps to a bandwidth limit, sends
//! little to a full target, and needs no further request to recognize a kvfs.

use admin_api::buckets::history::NewTarget;
use domain::BucketName;
use domain::usage::Quota;
use sim::cluster::on_one_thread;

use super::{Site, Sites};
use crate::s3::{leader_of, secret};
use crate::support::{SECOND, pass, timed, until};

/// The length of an object that is too long for a batch.
const LONG: usize = 70_000;

async fn set_quota(site: &Site, bytes: usize) {
    let quota = Quota {
        bytes: Some(bytes as u64),
        objects: None,
    };
    let bucket = BucketName::parse("docs").unwrap();
    let leader = leader_of(&site.cluster);
    leader.set_quota(&bucket, quota).await.unwrap();
}

async fn set_bandwidth(site: &Site, rate: Option<u64>) {
    let store = &*site.run.store;
    let mut target = iam::targets::list(store).await.unwrap().remove(0);
    target.bandwidth = rate;
    let token = Some(format!("ann:{}", secret("ann")));
    let new = NewTarget {
        target,
        token,
        ca: None,
    };
    iam::targets::put(store, &new).await.unwrap();
}

async fn problem(site: &Site) -> String {
    site.rules().await.remove(0).problem.unwrap_or_default()
}

async fn until_full(site: &Site) {
    let is_full = async || {
        let problem = problem(site).await;
        problem.starts_with("the target at site-1:9000 is full")
    };
    until("the rule names the full site", is_full).await;
}

#[test]
fn a_full_target_gets_one_upload_at_a_time_and_still_gets_deletes() {
    on_one_thread(async {
        let sites = Sites::pair(true).await;
        let source = &sites.all[0];
        let target = &sites.all[1];
        let old = source.put("old", &"x".repeat(8 * LONG)).await;
        sites.settle().await;
        set_quota(target, 8 * LONG + 100).await;
        source.put("first", &"x".repeat(LONG)).await;
        until_full(source).await;

        // The passes over the failed keys begin after 5 and 10 seconds, or somewhat later.
        let before = sites.links.state.lock().streams;
        for nth in 0..5 {
            source.put(&format!("long-{nth}"), &"x".repeat(LONG)).await;
        }
        let short = source.put("short", "fits").await;
        source.ok("DELETE /docs/old", "").await;
        pass(25 * SECOND).await;
        let streams = sites.links.state.lock().streams - before;
        assert!((1..=3).contains(&streams), "{streams} streams");
        assert_eq!(target.head(&short).await.status, 200);
        assert_eq!(target.head("/docs/old").await.status, 404);
        assert_eq!(source.failures().await.matches("is full").count(), 6);
        until_full(source).await;

        source.ok(&format!("DELETE {old}"), "").await;
        let is_healthy =
            async || source.failures().await.is_empty() && problem(source).await.is_empty();
        until("the delete has made room for all", is_healthy).await;
        sites.compare().await.unwrap();
    });
}

#[test]
fn short_objects_are_not_sent_to_a_target_with_full_disks() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let source = &sites.all[0];
        let cluster = &sites.all[1].cluster;
        sites.settle().await;
        for nth in 0..cluster.options().nodes {
            cluster.node_disk(nth).set_capacity(0);
        }
        source.put("first", &"x".repeat(30_000)).await;
        until_full(source).await;

        let before = sites.links.state.lock().bytes;
        for nth in 0..10 {
            source.put(&nth.to_string(), &"x".repeat(30_000)).await;
        }
        sites.settle().await;
        let bytes = sites.links.state.lock().bytes - before;
        assert!(bytes < 3 * 30_000, "{bytes} bytes");
    });
}

#[test]
fn a_low_bandwidth_limit_delays_uploads_but_ends_none() {
    on_one_thread(async {
        const RATE: usize = 16 << 10;
        let sites = Sites::pair(false).await;
        let source = &sites.all[0];
        set_bandwidth(source, Some(RATE as u64)).await;
        sites.links.cut(0, 1);
        // The first object takes longer than each timeout. The next ones would starve each other if
        // they ran at once, and the last ones travel in a batch.
        let sizes = [[1_000_000].as_slice(), &[LONG; 18], &[50_000; 4]].concat();
        for (nth, size) in sizes.iter().enumerate() {
            source.put(&nth.to_string(), &"x".repeat(*size)).await;
        }
        sites.links.mend();

        let bytes: usize = sizes.iter().sum();
        let seconds = timed(sites.settle()).await.as_secs() as usize;
        let least = bytes / RATE - 3;
        assert!((least..least + 30).contains(&seconds), "{seconds} s");
        assert_eq!(source.failures().await, "");
        assert_eq!(sites.links.state.lock().streams, 19);
        sites.compare().await.unwrap();

        // A change of the limit also applies to an upload that has begun.
        source.put("late", &"x".repeat(1_000_000)).await;
        pass(5 * SECOND).await;
        set_bandwidth(source, None).await;
        assert!(timed(sites.settle()).await < 10 * SECOND);
    });
}

#[test]
fn the_rules_for_a_target_share_its_bandwidth() {
    on_one_thread(async {
        const RATE: usize = 32 << 10;
        let sites = Sites::start(1, 2, 1).await;
        let source = &sites.all[0];
        let target = &sites.all[1];
        let buckets = ["photos", "videos"];
        for bucket in buckets {
            source.create_with(bucket, "a").await;
        }
        target.admit_site().await;
        source.join_site(1, &[]).await;
        set_bandwidth(source, Some(RATE as u64)).await;

        let content = "x".repeat(15 * RATE);
        let time = timed(async {
            for bucket in buckets {
                source.ok(&format!("PUT /{bucket}/b"), &content).await;
            }
            for bucket in buckets {
                let has_both = async || target.keys_in(bucket).await.as_deref() == Some("a b");
                until("the objects arrive", has_both).await;
            }
        })
        .await;
        assert!((29..40).contains(&time.as_secs()), "{time:?}");
    });
}

#[test]
fn a_kvfs_target_is_recognized_once() {
    on_one_thread(async {
        let mut sites = Sites::pair(false).await;
        sites.settle().await;
        // The check of a new rule and its first round can each send a list, which the replication
        // key may not read.
        let lists = sites.links.state.lock().lists;
        assert!((2..=4).contains(&lists), "{lists}");

        sites.restart_gateway(0).await;
        let path = sites.all[0].put("k", "x").await;
        sites.settle().await;
        assert_eq!(sites.all[1].head(&path).await.status, 200);
        assert_eq!(sites.links.state.lock().lists, lists);
    });
}
