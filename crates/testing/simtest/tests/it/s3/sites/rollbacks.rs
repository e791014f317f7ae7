//! After a site was rolled back to an older backup, its operator chooses whether the other site's
//! changes come back.

use std::path::Path;
use std::sync::Arc;

use admin_api::recovery::offsite::{OperatorRequest, encode};
use admin_api::status::warning::WarningCode;
use consensus::snapshot::Summary;
use domain::BucketName;
use domain::feed::sites::{RollbackChoice, RollbackRow};
use domain::hold::{Hold, HoldCause};
use meta::TablesMut;
use platform::Disk;
use s3::replicas::Action;
use sim::cluster::{META, on_one_thread};
use sim::process_id::ProcessId;
use simio::sim_disk::SimDisk;

use super::expiries::{EXPIRE, OLD_VERSIONS};
use super::prefixes::set_rules;
use super::removals::post_item;
use super::{Site, Sites, secret};
use crate::support::{MS, SECOND, leader, pass, status, until};

/// The request of `kvfs cluster resume --catch-up`.
pub(super) const CATCH_UP: OperatorRequest =
    OperatorRequest::ResumeWithChoice(RollbackChoice::CatchUp);

/// The metadata of a site at one moment.
pub struct RestorePoint {
    metadata: Vec<u8>,
    time_ms: u64,
}

impl Site {
    pub(super) async fn restore_point(&self) -> RestorePoint {
        let mut stream = leader(&self.cluster).await.backup().await.unwrap();
        let mut point = RestorePoint {
            metadata: Vec::new(),
            time_ms: self.cluster.clock().wall_ms(),
        };
        while let Some(block) = stream.next().await.unwrap() {
            point.metadata.extend_from_slice(&block);
        }
        point
    }

    /// Sends a request of `kvfs backup`, and returns whether the store has accepted it.
    pub(super) async fn order(&self, order: OperatorRequest) -> bool {
        let admin = leader(&self.cluster).await;
        admin.serve_offsite(encode(&order, &[])).await.is_ok()
    }

    /// Returns whether the site was rolled back, so that its operator must name a choice.
    pub(super) async fn needs_choice(&self) -> bool {
        let admin = leader(&self.cluster).await;
        let request = encode(&OperatorRequest::DescribeRollback, &[]);
        let response = admin.serve_offsite(request).await.unwrap();
        let pending: Option<RollbackRow> =
            admin_api::recovery::offsite::decode(&response).unwrap().0;
        pending.is_some_and(|rollback| rollback.has_sites)
    }

    /// Returns the buckets for which `--keep-rollback` would be refused.
    async fn buckets_without_rules(&self) -> Vec<String> {
        let admin = leader(&self.cluster).await;
        let request = encode(&OperatorRequest::ListReceivingOnly, &[]);
        let response = admin.serve_offsite(request).await.unwrap();
        admin_api::recovery::offsite::decode(&response).unwrap().0
    }
}

impl RestorePoint {
    /// Returns a coordinator's disk with this metadata, as the restore of a backup writes it. The
    /// store keeps its data disks, which no command does for the separate roles.
    pub fn restored(&self, now_ms: u64, is_rollback: bool) -> SimDisk {
        let restored = SimDisk::new(0);
        let disk: Arc<dyn Disk> = Arc::new(restored.clone());
        platform::disk::replace(&*disk, Path::new("/backup"), &self.metadata).unwrap();
        let how = consensus::RestoreParams {
            backup_path: "/backup".into(),
            force: false,
            now_ms,
            own_address: None,
        };
        let settings = consensus::Settings::simulated(META);
        let facts = meta::offsite::RestoreFacts {
            point_ms: self.time_ms,
            is_newest: !is_rollback,
            is_in_place: false,
            reuses_original_disks: true,
        };
        let edit = |summary: &Summary, tables: &mut dyn TablesMut| {
            let at = (summary.header.index(), now_ms);
            meta::offsite::prepare_data_restore(tables, at, facts, &|_| {}).unwrap();
            Ok(Hold::new(HoldCause::MetadataRestore { backup_ms: 0 }, 0))
        };
        let staged = consensus::stage_restore(&settings, &disk, &how, None, |_| {}, edit);
        staged.unwrap().install().unwrap();
        restored
    }
}

impl Sites {
    /// Restores the first site. Its data disks still have the chunks of the point.
    pub(super) async fn restore_first(&mut self, point: &RestorePoint, is_rollback: bool) {
        let cluster = self.all[0].cluster.clone();
        self.all[0].replicator.abort();
        cluster.power_cut();
        pass(50 * MS).await;
        let restored = point.restored(cluster.clock().wall_ms(), is_rollback);
        cluster
            .power()
            .disk(ProcessId::Coordinator(0))
            .restore(&restored);
        cluster.restart().await.unwrap();
        cluster.objects().unwrap().until_ready(true).await;
        self.all[0] = self.serve(0, cluster).await;
        assert!(self.all[0].order(OperatorRequest::DataRestored).await);
    }

    /// Returns two sites whose key `k` ransomware has overwritten. The first is rolled back.
    pub(super) async fn rolled_back() -> Self {
        let mut sites = Self::pair(false).await;
        sites.all[0].put("k", "good").await;
        sites.settle().await;
        let point = sites.all[0].restore_point().await;
        sites.all[0].put("k", "bad").await;
        sites.settle().await;
        sites.restore_first(&point, true).await;
        sites
    }

    /// Waits until each rule has checked its target again, and has done the work that follows.
    pub(super) async fn settle_after_probes(&self) {
        pass(70 * SECOND).await;
        self.settle().await;
    }
}

#[test]
fn a_rule_for_a_third_site_cannot_keep_the_rollback_against_the_sender() {
    // The first site has a rule only for the second. The sender is the third site, and then the
    // second.
    for (sender, expected) in [(2, &["docs"][..]), (1, &[])] {
        on_one_thread(async {
            let mut sites = Sites::start(1, 3, 1).await;
            sites.connect(false).await;
            set_rules(&sites.all[0], &[""]).await;
            sites.all[3 - sender]
                .ok("DELETE /docs?replication", "")
                .await;
            sites.all[sender].put("k", "x").await;
            sites.settle().await;
            let point = sites.all[0].restore_point().await;
            sites.all[sender].replicator.abort();
            sites.restore_first(&point, true).await;
            assert_eq!(sites.all[0].buckets_without_rules().await, expected);
        });
    }
}

#[test]
fn the_author_of_a_forwarded_version_is_no_sender() {
    // The second site sends back a version of the first, and then forwards one of the third.
    for author in [0, 2] {
        on_one_thread(async {
            let mut sites = Sites::start(1, 3, 1).await;
            sites.connect(false).await;
            let path = sites.all[author].put("k", "x").await;
            sites.settle().await;
            sites.all[0].ok(&format!("DELETE {path}"), "").await;
            sites.settle().await;
            sites.resync(1, 0).await;
            sites.all[0].ok(&format!("GET {path}"), "").await;

            let point = sites.all[0].restore_point().await;
            sites.restore_first(&point, true).await;
            assert_eq!(sites.all[0].buckets_without_rules().await, [""; 0]);
        });
    }
}

#[test]
fn a_site_that_only_tests_a_restored_bucket_is_no_sender() {
    on_one_thread(async {
        let mut sites = Sites::start(1, 3, 1).await;
        sites.connect(false).await;
        set_rules(&sites.all[0], &[""]).await;
        sites.all[2].ok("DELETE /docs?replication", "").await;
        sites.all[1].put("k", "x").await;
        sites.settle().await;
        let point = sites.all[0].restore_point().await;
        sites.restore_first(&point, true).await;

        let key = format!("ann:{}", secret("ann"));
        let target = iam::targets::Site::parse("s3+http://site-0:9000/docs", Some(&key));
        let (target, store) = (target.unwrap(), &sites.all[2].run.store);
        // `kvfs target add` tests with a source bucket that does not exist.
        for source in ["docs", "absent"] {
            let source = BucketName::parse(source).unwrap();
            store.contact_target(&target, &source, "").await.unwrap();
            assert_eq!(sites.all[0].buckets_without_rules().await, [""; 0]);
        }
    });
}

#[test]
fn the_other_site_waits_until_the_operator_names_a_choice() {
    on_one_thread(async {
        let sites = Sites::rolled_back().await;
        sites.all[1].put("later", "x").await;
        pass(70 * SECOND).await;
        assert_eq!(sites.all[0].paths("").await.len(), 1);
        let problem = sites.all[1].rules().await.remove(0).problem.unwrap();
        assert!(problem.contains("--keep-rollback"), "{problem}");

        assert!(!sites.all[0].order(OperatorRequest::Resume).await);
        assert!(sites.all[0].order(CATCH_UP).await);
        sites.settle_after_probes().await;
        assert_eq!(sites.all[0].content("k").await, "bad");
        sites.compare().await.unwrap();
        assert!(
            !sites.all[0]
                .order(OperatorRequest::ResumeWithChoice(RollbackChoice::Keep))
                .await
        );
    });
}

#[test]
fn a_resync_at_the_other_site_waits_for_the_choice() {
    let keep = OperatorRequest::ResumeWithChoice(RollbackChoice::Keep);
    for (order, expected) in [(CATCH_UP, "bad"), (keep, "good")] {
        on_one_thread(async {
            let sites = Sites::rolled_back().await;
            let reset = "PUT /docs?replication-reset&arn=arn:kvfs:s3:::site-0";
            sites.all[1].ok(reset, "").await;
            pass(40 * SECOND).await;
            assert_eq!(sites.all[0].content("k").await, "good");
            let problem = sites.all[1].rules().await.remove(0).problem.unwrap();
            assert!(problem.contains("--keep-rollback"), "{problem}");

            assert!(sites.all[0].order(order).await);
            sites.settle_after_probes().await;
            for site in &sites.all {
                assert_eq!(site.content("k").await, expected);
            }
        });
    }
}

#[test]
fn no_request_of_a_sender_ends_the_pause() {
    on_one_thread(async {
        let sites = Sites::rolled_back().await;
        let response = post_item(&sites.all[0], Action::CatchUp).await;
        assert_eq!(response.status, 409, "{}", response.body);
        pass(70 * SECOND).await;
        assert_eq!(sites.all[0].content("k").await, "good");
    });
}

#[test]
fn a_write_that_returns_after_a_restore_reaches_the_third_site() {
    for is_delete in [false, true] {
        on_one_thread(async {
            let mut sites = Sites::start(1, 3, 1).await;
            sites.connect(false).await;
            sites.all[0].put("k", "old").await;
            sites.settle().await;
            let point = sites.all[0].restore_point().await;

            // Only the second site gets the change.
            sites.links.cut(0, 2);
            let expected = if is_delete {
                sites.all[0].ok("DELETE /docs/k", "").await;
                "404"
            } else {
                sites.all[0].put("k", "new").await;
                "new"
            };
            let has_arrived = async |site: &Site| site.content("k").await == expected;
            until("the second site has it", async || {
                has_arrived(&sites.all[1]).await
            })
            .await;

            // The restored site has compared itself with the third before the change returns.
            sites.all[1].replicator.abort();
            sites.restore_first(&point, true).await;
            sites.links.mend();
            assert!(sites.all[0].order(CATCH_UP).await);
            pass(70 * SECOND).await;
            assert_eq!(sites.all[2].content("k").await, "old");

            sites.all[1] = sites.serve(1, sites.all[1].cluster.clone()).await;
            sites.settle_after_probes().await;
            for site in &sites.all {
                assert_eq!(site.content("k").await, expected);
            }
        });
    }
}

#[test]
fn the_newest_point_waits_too_and_allows_both_choices() {
    let keep = OperatorRequest::ResumeWithChoice(RollbackChoice::Keep);
    for (order, expected) in [(OperatorRequest::Resume, "bad"), (keep, "good")] {
        on_one_thread(async {
            let mut sites = Sites::pair(true).await;
            sites.all[0].put("k", "good").await;
            sites.settle().await;
            let point = sites.all[0].restore_point().await;
            sites.all[0].put("k", "bad").await;
            sites.settle().await;

            sites.restore_first(&point, false).await;
            pass(70 * SECOND).await;
            assert_eq!(sites.all[0].content("k").await, "good");
            let warnings = format!("{:?}", status(&sites.all[0].cluster).await.warnings);
            for part in ["accepts no changes", "--keep-rollback", "--catch-up"] {
                assert!(warnings.contains(part), "{warnings}");
            }

            assert!(sites.all[0].order(order).await);
            sites.settle_after_probes().await;
            for site in &sites.all {
                assert_eq!(site.content("k").await, expected);
            }
        });
    }
}

#[test]
fn the_status_of_a_rollback_names_only_the_pause() {
    on_one_thread(async {
        let sites = Sites::rolled_back().await;
        let mut all = status(&sites.all[0].cluster).await.warnings;
        // The rules are paused on purpose, so it is no further problem that they have lost their
        // position in the list of changes.
        let is_lost = all
            .iter()
            .any(|other| other.text.contains("lost its place"));
        assert!(!is_lost, "{all:?}");
        all.retain(|other| other.code == WarningCode::RulesPaused);
        assert!(all[0].text.contains("accepts no changes"), "{all:?}");
    });
}

#[test]
fn keeping_a_rollback_changes_only_the_keys_that_this_site_has_damaged() {
    for deletes_versions in [false, true] {
        on_one_thread(async {
            let mut sites = Sites::pair(deletes_versions).await;
            let keys = [
                "deleted",
                "equal",
                "overwritten",
                "purged",
                "theirs",
                "undeleted",
            ];
            for key in keys {
                sites.all[0].put(key, "good").await;
            }
            sites.all[0].ok("DELETE /docs/undeleted", "").await;
            sites.settle().await;
            let point = sites.all[0].restore_point().await;
            for key in ["created", "overwritten", "theirs"] {
                sites.all[0].put(key, "bad").await;
            }
            sites.all[0].ok("DELETE /docs/deleted", "").await;
            sites.all[0].remove_newest("purged").await;
            sites.all[0].remove_newest("undeleted").await;
            sites.settle().await;
            sites.all[1].put("theirs", "theirs").await;
            sites.settle().await;
            let before = sites.all[1].paths("").await;

            sites.restore_first(&point, true).await;
            assert!(
                sites.all[0]
                    .order(OperatorRequest::ResumeWithChoice(RollbackChoice::Keep))
                    .await
            );
            sites.settle_after_probes().await;
            let found = sites.differences(0, 1).await;
            let written = 3 + u64::from(deletes_versions);
            assert_eq!((found.rolled_back, found.spared), (written, 2), "{found:?}");
            assert_eq!(found.keys[0].key, "theirs");
            for site in &sites.all {
                let mut read = vec![site.content("created").await];
                for key in keys {
                    read.push(site.content(key).await);
                }
                assert_eq!(
                    read,
                    ["404", "good", "good", "good", "good", "theirs", "good"]
                );
            }
            let after = sites.all[1].paths("").await;
            assert!(before.iter().all(|path| after.contains(path)));
            assert_eq!(after.len() as u64, before.len() as u64 + written);
        });
    }
}

#[test]
fn keeping_a_rollback_spares_the_writes_that_this_site_has_only_returned() {
    on_one_thread(async {
        let mut sites = Sites::pair(false).await;
        sites.all[0].put("deleted", "x").await;
        sites.settle().await;
        let point = sites.all[0].restore_point().await;
        let long = "x".repeat(100_000);
        sites.all[1].put("short", "x").await;
        sites.all[1].put("long", &long).await;
        sites.all[1].upload("parts", "", &["1", "2"]).await;
        sites.all[1].ok("DELETE /docs/deleted", "").await;
        sites.settle().await;

        // The second site is replaced, and gets its clients' writes back from the first site.
        sites.all[1].replicator.abort();
        sites.all[1] = sites.new_site(1, 99, 1).await;
        sites.connect(false).await;
        sites.settle_after_probes().await;
        let returned = sites.all[1].paths("").await;
        assert_eq!(returned.len(), 5);

        sites.restore_first(&point, true).await;
        let keep = OperatorRequest::ResumeWithChoice(RollbackChoice::Keep);
        assert!(sites.all[0].order(keep).await);
        sites.settle_after_probes().await;
        for site in &sites.all {
            assert_eq!(site.paths("").await, returned);
        }
    });
}

#[test]
fn keeping_a_rollback_finds_the_created_keys_in_each_folder() {
    on_one_thread(async {
        let mut sites = Sites::pair(false).await;
        set_rules(&sites.all[0], &["a/", "b/"]).await;
        sites.settle().await;
        let point = sites.all[0].restore_point().await;
        for key in ["a/created", "b/created"] {
            sites.all[0].put(key, "bad").await;
        }
        sites.settle().await;
        assert_eq!(sites.all[1].content("b/created").await, "bad");

        sites.restore_first(&point, true).await;
        let keep = OperatorRequest::ResumeWithChoice(RollbackChoice::Keep);
        assert!(sites.all[0].order(keep).await);
        sites.settle_after_probes().await;
        for site in &sites.all {
            assert_eq!(site.content("a/created").await, "404");
            assert_eq!(site.content("b/created").await, "404");
        }
    });
}

#[test]
fn keeping_a_rollback_leaves_what_this_site_had_expired_before_the_point() {
    on_one_thread(async {
        let mut sites = Sites::pair(false).await;
        let path = sites.all[0].put("archived", "x").await;
        sites.settle().await;
        sites.all[0].expire_with(&[EXPIRE, OLD_VERSIONS], 3).await;
        assert!(sites.all[0].paths("").await.is_empty());
        let point = sites.all[0].restore_point().await;

        sites.restore_first(&point, true).await;
        assert!(
            sites.all[0]
                .order(OperatorRequest::ResumeWithChoice(RollbackChoice::Keep))
                .await
        );
        sites.settle_after_probes().await;
        assert_eq!(sites.all[1].paths("").await, [path]);
    });
}

#[test]
fn the_old_markers_of_a_restored_site_do_not_hide_an_undeleted_object() {
    on_one_thread(async {
        let mut sites = Sites::pair(false).await;
        sites.all[0].put("k", "x").await;
        sites.all[0].ok("DELETE /docs/k", "").await;
        sites.settle().await;
        let point = sites.all[0].restore_point().await;
        sites.all[0].remove_newest("k").await;
        sites.all[0].put("later", "x").await;
        sites.settle().await;

        sites.restore_first(&point, false).await;
        assert!(sites.all[0].order(OperatorRequest::Resume).await);
        sites.settle_after_probes().await;
        assert_eq!(sites.all[0].content("later").await, "x");
        assert_eq!(sites.all[1].content("k").await, "x");
        sites.compare().await.unwrap();
    });
}

#[test]
fn keeping_a_rollback_restores_the_tags_that_this_site_had_changed() {
    on_one_thread(async {
        let mut sites = Sites::pair(false).await;
        let mut paths = Vec::new();
        for key in ["ours", "theirs"] {
            let path = sites.all[0].put(key, "x").await;
            sites.all[0].set_tag(&path, "good").await;
            paths.push(path);
        }
        sites.settle().await;
        let point = sites.all[0].restore_point().await;
        for (site, path) in sites.all.iter().zip(&paths) {
            site.set_tag(path, "later").await;
        }
        sites.settle().await;

        sites.restore_first(&point, true).await;
        assert!(
            sites.all[0]
                .order(OperatorRequest::ResumeWithChoice(RollbackChoice::Keep))
                .await
        );
        sites.settle_after_probes().await;
        for site in &sites.all {
            for (key, value) in [("ours", "good"), ("theirs", "later")] {
                let tags = site.ok(&format!("GET /docs/{key}?tagging"), "").await.body;
                assert!(tags.contains(value), "{key}: {tags}");
            }
        }
    });
}

#[test]
fn keeping_a_rollback_hides_nothing_that_only_the_other_site_has() {
    on_one_thread(async {
        let mut sites = Sites::pair(false).await;
        sites.all[0].put("expired", "good").await;
        sites.settle().await;
        sites.all[0].expire_with(&[EXPIRE], 1).await;
        sites.all[0].ok("DELETE /docs?lifecycle", "").await;
        sites.all[0].put("purged-there", "unwanted").await;
        sites.settle().await;
        let point = sites.all[0].restore_point().await;
        sites.all[1].put("written-there", "good").await;
        sites.all[1].remove_newest("purged-there").await;
        sites.settle().await;
        for key in ["expired", "written-there"] {
            sites.all[0].put(key, "bad").await;
        }
        sites.settle().await;
        let before = sites.all[1].paths("").await;

        sites.restore_first(&point, true).await;
        assert!(
            sites.all[0]
                .order(OperatorRequest::ResumeWithChoice(RollbackChoice::Keep))
                .await
        );
        sites.settle_after_probes().await;
        let found = sites.differences(0, 1).await;
        assert_eq!((found.rolled_back, found.spared), (0, 3), "{found:?}");
        let after = sites.all[1].paths("").await;
        assert!(before.iter().all(|path| after.contains(path)));
        assert_eq!(after.len(), before.len() + 2);
        for site in &sites.all {
            assert_eq!(site.content("expired").await, "good");
            assert_eq!(site.content("written-there").await, "good");
        }
        assert_eq!(sites.all[1].content("purged-there").await, "404");
    });
}

#[test]
fn keeping_a_rollback_restores_a_legal_hold_that_was_lifted() {
    on_one_thread(async {
        let mut sites = Sites::pair(true).await;
        let path = sites.all[0].put("k", "old").await;
        sites.all[0].set_hold(&path, "ON").await;
        sites.all[0].put("k", "new").await;
        sites.settle().await;
        let point = sites.all[0].restore_point().await;
        sites.all[0].set_hold(&path, "OFF").await;
        sites.settle().await;

        sites.restore_first(&point, true).await;
        assert!(
            sites.all[0]
                .order(OperatorRequest::ResumeWithChoice(RollbackChoice::Keep))
                .await
        );
        sites.settle_after_probes().await;
        for site in &sites.all {
            let held = site.head(&path).await;
            assert_eq!(held.header("x-amz-object-lock-legal-hold"), "ON");
        }
    });
}
