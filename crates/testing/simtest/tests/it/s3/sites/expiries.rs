//! Each site decides for itself how long it keeps its objects, and how long it locks its replicas.

use admin_api::recovery::offsite::OperatorRequest;
use sim::cluster::on_one_thread;

use super::links::Fault;
use super::{Site, Sites};
use crate::support::{SECOND, pass};

/// The length of a day for lifecycle rules. A rule of one day acts within two days.
const DAY_SECONDS: u32 = 5;

pub const EXPIRE: &str = "<Expiration><Days>1</Days></Expiration>";

pub const OLD_VERSIONS: &str =
    "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>";

impl Site {
    /// Stores a lifecycle rule with these actions, and applies it `passes` times, two days apart.
    pub(super) async fn expire_with(&self, actions: &[&str], passes: usize) {
        let rule = format!(
            "<Status>Enabled</Status><Filter></Filter>{}",
            actions.concat()
        );
        let rules = format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>");
        self.ok("PUT /docs?lifecycle", &rules).await;
        for _ in 0..passes {
            pass(2 * DAY_SECONDS * SECOND).await;
            let applied = self.run.store.apply_rules_once(DAY_SECONDS * SECOND, &None);
            assert!(!applied.await.unwrap().has_failed);
        }
    }
}

#[test]
fn an_expiry_stays_at_its_site_also_in_a_resync() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let [main, small] = &sites.all[..] else {
            panic!()
        };
        let path = main.put("k", "kept").await;
        sites.settle().await;
        small.expire_with(&[EXPIRE], 1).await;
        assert_eq!(small.content("k").await, "404");

        assert_eq!(sites.resync(1, 0).await.expired, 1);
        assert_eq!(sites.resync(0, 1).await.expired, 1);
        main.expire_with(&[OLD_VERSIONS], 2).await;
        assert_eq!(main.paths("").await, [path]);
        assert_eq!(small.content("k").await, "404");
    });
}

#[test]
fn a_failback_revives_no_expired_object_and_hides_none_at_an_archive() {
    on_one_thread(async {
        let mut sites = Sites::start(1, 3, 1).await;
        sites.connect(false).await;
        sites.all[0].put("k", "old").await;
        sites.all[0].ok("DELETE /docs/k", "").await;
        let path = sites.all[0].put("k", "x").await;
        sites.settle().await;
        sites.all[1].expire_with(&[EXPIRE], 1).await;

        // The first site is replaced, and gets its first copy from the site with the expiry.
        sites.links.fail(2, 0, Fault::Cut);
        sites.all[0].replicator.abort();
        sites.all[0] = sites.new_site(0, 99, 1).await;
        sites.connect(false).await;
        pass(80 * SECOND).await;
        assert_eq!(sites.all[0].content("k").await, "404");
        assert_eq!(sites.all[0].head(&path).await.status, 200);

        // The new store keeps the marker to itself, like an expiry of its own.
        sites.links.mend();
        for from in [0, 1] {
            assert_eq!(sites.resync(from, 2).await.expired, 1);
        }
        assert_eq!(sites.all[2].content("k").await, "x");
    });
}

#[test]
fn a_restored_archive_gets_an_expiry_only_in_a_resync() {
    on_one_thread(async {
        let mut sites = Sites::pair(false).await;
        sites.settle().await;
        let point = sites.all[0].restore_point().await;
        sites.all[1].put("k", "x").await;
        sites.settle().await;
        sites.all[1].expire_with(&[EXPIRE], 1).await;

        sites.restore_first(&point, false).await;
        assert!(sites.all[0].order(OperatorRequest::Resume).await);
        sites.settle_after_probes().await;
        assert_eq!(sites.all[0].content("k").await, "x");

        sites.all[0].remove_newest("k").await;
        assert_eq!(sites.resync(1, 0).await.returned, 1);
        assert_eq!(sites.all[0].content("k").await, "404");
    });
}

#[test]
fn a_restored_site_with_the_same_rule_gets_an_expired_object_as_expired() {
    on_one_thread(async {
        let mut sites = Sites::pair(false).await;
        sites.settle().await;
        sites.all[0].expire_with(&[EXPIRE], 0).await;
        let point = sites.all[0].restore_point().await;
        let path = sites.all[1].put("k", "x").await;
        sites.settle().await;
        sites.all[1].expire_with(&[EXPIRE], 1).await;

        sites.restore_first(&point, false).await;
        // This pass expires nothing, and only tells the new gateway the length of a day.
        let store = &sites.all[0].run.store;
        store
            .apply_rules_once(DAY_SECONDS * SECOND, &None)
            .await
            .unwrap();
        assert!(sites.all[0].order(OperatorRequest::Resume).await);
        sites.settle_after_probes().await;
        assert_eq!(sites.all[0].content("k").await, "404");
        assert_eq!(sites.all[0].head(&path).await.status, 200);
    });
}

#[test]
fn an_undelete_removes_a_received_expiry_but_not_the_targets_own() {
    on_one_thread(async {
        let sites = Sites::start(1, 2, 1).await;
        let [source, target] = &sites.all[..] else {
            panic!()
        };
        source.accept_replicas(false).await;
        source.put("received", "x").await;
        source.expire_with(&[EXPIRE], 1).await;
        sites.connect(false).await;
        source.put("own", "x").await;
        sites.settle().await;
        for site in [source, target] {
            site.expire_with(&[EXPIRE], 1).await;
        }
        assert_eq!(target.content("received").await, "404");

        for key in ["received", "own"] {
            source.remove_newest(key).await;
        }
        sites.settle().await;
        sites.compare_automatically(0, 1).await;
        assert_eq!(target.content("own").await, "404");
        target.expire_with(&[OLD_VERSIONS], 2).await;
        assert_eq!(target.content("received").await, "x");
        assert_eq!(source.rules().await[0].progress.failed_key_count, 0);
    });
}

#[test]
fn a_rule_that_deletes_versions_passes_expiries_on() {
    on_one_thread(async {
        let sites = Sites::pair(true).await;
        sites.all[0].put("k", "x").await;
        sites.settle().await;
        // The second expiry follows an undelete, so the target remembers that it has removed the
        // first delete marker.
        for _ in 0..2 {
            sites.all[0].expire_with(&[EXPIRE], 1).await;
            sites.settle().await;
            assert_eq!(sites.all[1].content("k").await, "404");
            sites.all[0].remove_newest("k").await;
            sites.settle().await;
            assert_eq!(sites.all[1].content("k").await, "x");
        }
        sites.all[0].expire_with(&[EXPIRE, OLD_VERSIONS], 3).await;
        sites.settle().await;
        assert!(sites.all[1].paths("").await.is_empty());
    });
}

#[test]
fn an_expiry_does_not_hide_a_newer_version_that_arrives_later() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        sites.all[0].put("k", "old").await;
        sites.settle().await;
        sites.links.fail(0, 1, Fault::Cut);
        sites.all[0].put("k", "new").await;
        sites.all[1].expire_with(&[EXPIRE], 1).await;
        assert_eq!(sites.all[1].content("k").await, "404");

        sites.links.mend();
        sites.settle().await;
        assert_eq!(sites.all[1].content("k").await, "new");
    });
}

#[test]
fn only_a_resync_repairs_the_damage_of_a_wrong_rule() {
    // One pass leaves a marker above the version, and three passes leave nothing.
    for passes in [1, 3] {
        on_one_thread(async {
            let sites = Sites::pair(false).await;
            let target = &sites.all[1];
            sites.all[0].put("k", "x").await;
            sites.settle().await;
            target.expire_with(&[EXPIRE, OLD_VERSIONS], passes).await;
            let left = target.paths("").await;
            let found = sites.resync(0, 1).await;
            assert_eq!((found.expired, found.returned), (1, 0), "{passes}");

            target.ok("DELETE /docs?lifecycle", "").await;
            sites.compare_automatically(0, 1).await;
            assert_eq!(target.paths("").await, left, "{passes}");
            let found = sites.resync(0, 1).await;
            assert_eq!((found.expired, found.returned), (0, 1), "{passes}");
            assert_eq!(target.content("k").await, "x");
        });
    }
}

#[test]
fn an_undeleted_version_is_sent_again_after_the_target_has_expired_it() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let [source, target] = &sites.all[..] else {
            panic!()
        };
        let path = source.put("k", "x").await;
        source.ok("DELETE /docs/k", "").await;
        sites.settle().await;
        target.expire_with(&[OLD_VERSIONS], 1).await;
        assert_eq!(target.head(&path).await.status, 404);

        sites.links.fail(0, 1, Fault::Cut);
        source.remove_newest("k").await;
        pass(SECOND).await;
        assert_eq!(
            source.head(&path).await.header("x-amz-replication-status"),
            "PENDING"
        );
        sites.links.mend();
        sites.settle().await;
        assert_eq!(target.content("k").await, "x");
    });
}

#[test]
fn a_rule_for_old_versions_removes_no_marker_at_the_other_site() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let site = &sites.all[0];
        let held = site.put("k", "first").await;
        site.set_hold(&held, "ON").await;
        site.ok("DELETE /docs/k", "").await;
        site.put("k", "second").await;
        sites.settle().await;
        site.expire_with(&[OLD_VERSIONS], 1).await;
        sites.settle().await;
        assert_eq!(site.paths("").await.len(), 2);
        assert_eq!(sites.all[1].paths("").await.len(), 3);
    });
}

#[test]
fn a_default_retention_travels_only_from_the_site_that_wrote_the_version() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let [main, vault] = &sites.all[..] else {
            panic!()
        };
        let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
            <DefaultRetention><Mode>COMPLIANCE</Mode><Years>10</Years></DefaultRetention></Rule>\
            </ObjectLockConfiguration>";
        vault.ok("PUT /docs?object-lock", lock).await;
        let of_main = main.put("a", "x").await;
        let of_vault = vault.put("b", "x").await;
        sites.settle().await;
        // Both a merge and a local change write the attributes of the replica again.
        for (site, tag) in [(main, "1"), (vault, "2")] {
            assert_eq!(site.set_tag(&of_main, tag).await.status, 200);
            sites.settle().await;
            site.set_hold(&of_main, "OFF").await;
            sites.settle().await;
        }
        sites.resync(1, 0).await;

        let mode = async |site: &Site, path| {
            site.head(path)
                .await
                .header("x-amz-object-lock-mode")
                .to_string()
        };
        assert_eq!(mode(main, &of_main).await, "");
        assert_eq!(mode(vault, &of_main).await, "COMPLIANCE");
        assert_eq!(mode(main, &of_vault).await, "COMPLIANCE");
    });
}
