//! A site is restored from an older backup, and its operator keeps that rollback, which undoes the
//! site's later writes everywhere. Where the restored state would hide another site's newest
//! remaining version or delete marker, that site makes it current again.

use admin_api::recovery::offsite::OperatorRequest;
use domain::feed::sites::RollbackChoice;
use domain::{ObjectKey, codec};
use s3::replicas::{Action, Item, Reply, digest};
use sim::cluster::on_one_thread;

use super::expiries::{EXPIRE, OLD_VERSIONS};
use super::rollbacks::RestorePoint;
use super::{Response, Site, Sites};

impl Sites {
    /// Rolls the first site back, and keeps the rollback. No other site may lose an entry.
    async fn keep(&mut self, point: &RestorePoint) {
        self.settle().await;
        let mut before = Vec::new();
        for site in &self.all[1..] {
            before.push(site.paths("").await);
        }
        self.restore_first(point, true).await;
        assert!(
            self.all[0]
                .order(OperatorRequest::ResumeWithChoice(RollbackChoice::Keep))
                .await
        );
        self.settle_after_probes().await;
        for (site, before) in self.all[1..].iter().zip(before) {
            let after = site.paths("").await;
            assert!(before.iter().all(|path| after.contains(path)));
        }
    }

    async fn assert_all_read(&self, key: &str, content: &str) {
        for (nth, site) in self.all.iter().enumerate() {
            assert_eq!(site.content(key).await, content, "{key} at site {nth}");
        }
    }
}

impl Site {
    /// Asks with the key of the site `from` to make a version of the key `k` current again.
    async fn ask_to_reinstate(&self, from: &Site, path: &str) -> Response {
        let batch = codec::encode(&Item {
            key: ObjectKey::parse(b"k").unwrap(),
            action: Action::MakeCurrentAgain(path.rsplit_once('=').unwrap().1.parse().unwrap()),
        });
        let sender = from.run.store.site_id();
        let digest = digest(&batch);
        let headers = format!("x-kvfs-site:{sender} x-kvfs-arrivals:0");
        let head = format!("POST /docs?kvfs-replicas=1&digest={digest} {headers}");
        self.send_as("ann", &head, batch).await
    }
}

#[test]
fn the_overwritten_writes_of_the_other_sites_clients_become_current_again() {
    for (count, deletes_versions) in [(2, false), (2, true), (3, false)] {
        on_one_thread(async {
            let mut sites = Sites::start(1, count, 1).await;
            sites.connect(deletes_versions).await;
            let [a, b] = [&sites.all[0], &sites.all[1]];
            for key in ["deleted", "edited", "hidden", "ours", "undeleted"] {
                a.put(key, "point").await;
            }
            a.ok("DELETE /docs/undeleted", "").await;
            sites.settle().await;
            let point = a.restore_point().await;

            a.put("edited", "bad").await;
            sites.settle().await;
            for key in ["buried", "created", "edited", "hidden"] {
                b.put(key, "theirs").await;
            }
            b.ok("DELETE /docs/deleted", "").await;
            b.remove_newest("undeleted").await;
            sites.settle().await;
            for key in ["created", "deleted", "edited", "ours", "undeleted"] {
                a.put(key, "bad").await;
            }
            a.ok("DELETE /docs/hidden", "").await;
            // These versions fill more than two pages of the search.
            for _ in 0..40 {
                a.put("buried", "bad").await;
            }

            sites.keep(&point).await;
            for key in ["buried", "created", "edited", "hidden"] {
                sites.assert_all_read(key, "theirs").await;
            }
            sites.assert_all_read("deleted", "404").await;
            sites.assert_all_read("ours", "point").await;
            sites.assert_all_read("undeleted", "point").await;
            assert_eq!(sites.differences(0, 1).await.spared, 6);
        });
    }
}

#[test]
fn an_object_that_only_the_target_served_becomes_current_again() {
    for actions in [&[EXPIRE][..], &[EXPIRE, OLD_VERSIONS]] {
        on_one_thread(async {
            let mut sites = Sites::pair(false).await;
            let a = &sites.all[0];
            for key in ["deleted", "overwritten", "purged"] {
                a.put(key, "good").await;
            }
            sites.settle().await;
            a.remove_newest("purged").await;
            a.expire_with(actions, 3).await;
            a.ok("DELETE /docs?lifecycle", "").await;
            sites.settle().await;
            let point = a.restore_point().await;
            for key in ["deleted", "overwritten", "purged"] {
                a.put(key, "bad").await;
            }
            a.ok("DELETE /docs/deleted", "").await;

            sites.keep(&point).await;
            for key in ["deleted", "overwritten", "purged"] {
                sites.assert_all_read(key, "good").await;
            }
            let found = sites.differences(0, 1).await;
            assert_eq!((found.rolled_back, found.spared), (0, 3), "{found:?}");
        });
    }
}

#[test]
fn a_version_that_a_client_of_the_target_has_erased_does_not_return_there() {
    on_one_thread(async {
        let mut sites = Sites::pair(false).await;
        let [a, b] = [&sites.all[0], &sites.all[1]];
        a.put("older", "good").await;
        for key in ["older", "only"] {
            a.put(key, "erased").await;
        }
        sites.settle().await;
        let point = a.restore_point().await;
        for key in ["older", "only"] {
            b.remove_newest(key).await;
            a.put(key, "bad").await;
        }

        sites.keep(&point).await;
        assert_eq!(sites.all[1].content("older").await, "good");
        assert_ne!(sites.all[1].content("only").await, "erased");
        let found = sites.differences(0, 1).await;
        assert_eq!((found.rolled_back, found.spared), (0, 2), "{found:?}");
    });
}

#[test]
fn an_object_that_both_sites_had_expired_stays_absent() {
    on_one_thread(async {
        let mut sites = Sites::pair(false).await;
        sites.all[0].put("k", "old").await;
        sites.settle().await;
        for site in &sites.all {
            site.expire_with(&[EXPIRE], 1).await;
            site.ok("DELETE /docs?lifecycle", "").await;
        }
        let point = sites.all[0].restore_point().await;
        sites.all[0].put("k", "bad").await;

        sites.keep(&point).await;
        sites.assert_all_read("k", "404").await;
    });
}

#[test]
fn an_expiry_at_two_sites_does_not_become_a_delete_at_the_third() {
    on_one_thread(async {
        let mut sites = Sites::start(1, 3, 1).await;
        sites.connect(false).await;
        sites.all[0].put("k", "good").await;
        sites.settle().await;
        for site in &sites.all[..2] {
            site.expire_with(&[EXPIRE], 1).await;
            site.ok("DELETE /docs?lifecycle", "").await;
        }
        let point = sites.all[0].restore_point().await;
        sites.all[0].put("k", "bad").await;

        sites.keep(&point).await;
        sites.assert_all_read("k", "good").await;
    });
}

#[test]
fn a_write_that_is_still_on_its_way_wins_against_the_copy() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let [a, b] = [&sites.all[0], &sites.all[1]];
        let good = b.put("k", "good").await;
        sites.settle().await;
        a.put("k", "bad").await;
        sites.settle().await;
        sites.links.cut(0, 1);
        a.put("k", "later").await;

        b.ask_to_reinstate(a, &good).await;
        assert_eq!(b.content("k").await, "good");
        sites.links.mend();
        sites.settle().await;
        sites.assert_all_read("k", "later").await;
    });
}

#[test]
fn a_sender_takes_back_only_its_own_entries_and_only_once() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let [a, b] = [&sites.all[0], &sites.all[1]];
        let withdrawn = b.put("k", "withdrawn").await;
        let good = b.put("k", "good").await;
        sites.settle().await;
        a.put("k", "bad").await;
        sites.settle().await;

        let refused = b.ask_to_reinstate(a, &withdrawn).await;
        assert!(refused.body.contains("its own site"), "{refused:?}");
        assert_eq!(b.content("k").await, "bad");
        for _ in 0..2 {
            let done = b.ask_to_reinstate(a, &good).await;
            assert_eq!(done.body.as_bytes(), codec::encode(&vec![Reply::Done]));
            assert_eq!(b.content("k").await, "good");
            assert_eq!(b.paths("k").await.len(), 4);
        }
    });
}
