//! A site keeps a tombstone for each version that its clients have removed, so that other sites do
//! not send it again. A resync compares all keys, and tells where the sites differ.

use admin_api::status::warning::WarningCode;
use domain::feed::replication::{ComparisonDepth, FinishedWork, RuleStep};
use domain::record::ObjectName;
use domain::{BucketName, ObjectKey, codec};
use s3::replicas::{Action, Item, Reply, digest};
use s3_wire::settings::replication::differences::DifferenceReport;
use s3_wire::settings::replication::{Report, arn_of};
use sim::cluster::on_one_thread;

use super::links::Fault;
use super::{Site, Sites, VERSIONING};
use crate::support::{SECOND, leader, pass};

impl Sites {
    /// Runs a resync, which must not fail for any key. Returns what it has found.
    pub(super) async fn resync(&self, from: usize, to: usize) -> DifferenceReport {
        let arn = arn_of(&format!("site-{to}"));
        let head = format!("PUT /docs?replication-reset&arn={arn}");
        self.all[from].ok(&head, "").await;
        self.differences(from, to).await
    }

    /// Runs the comparison with which a rule reacts to a recovery of its target.
    pub(super) async fn compare_automatically(&self, from: usize, to: usize) -> DifferenceReport {
        let site = &self.all[from];
        let target = format!("site-{to}");
        let rules = site.rules().await;
        let rule = rules
            .iter()
            .find(|rule| rule.progress.scope.target == target)
            .unwrap();
        let step = RuleStep::BeginComparison(
            rule.progress.peer.clone().unwrap(),
            ComparisonDepth::WithReplicas,
        );
        site.run
            .store
            .apply_rule_step(&rule.bucket, &target, step)
            .await
            .unwrap();
        self.differences(from, to).await
    }

    pub(super) async fn differences(&self, from: usize, to: usize) -> DifferenceReport {
        self.settle().await;
        let body = self.all[from]
            .ok("GET /docs?replication-status", "")
            .await
            .body;
        let report: Report = serde_json::from_str(&body).unwrap();
        let target = format!("site-{to}");
        let rule = report
            .rules
            .into_iter()
            .find(|rule| rule.target == target)
            .unwrap();
        assert_eq!((rule.failed, &rule.problem), (0, &None), "{rule:?}");
        rule.differences
    }
}

impl Site {
    /// Returns the content of an object, or else the status.
    pub(super) async fn content(&self, key: &str) -> String {
        let response = self.send(&format!("GET /docs/{key}"), "").await;
        match response.status {
            200 => response.body,
            status => status.to_string(),
        }
    }

    /// Permanently deletes the newest version or delete marker of a key.
    pub(super) async fn remove_newest(&self, key: &str) {
        let path = self.paths(key).await.remove(0);
        self.ok(&format!("DELETE {path}"), "").await;
    }

    /// Removes the newest version of the key `k` together with its tombstone.
    pub(super) async fn remove_without_trace(&self) {
        let entries = self.run.store.newest_versions(&name_of("k")).await.unwrap();
        self.remove_newest("k").await;
        let readmit = Action::ClearTombstone(entries[0].replica.number);
        let body = post_item(self, readmit).await.body;
        assert_eq!(body.as_bytes(), codec::encode(&vec![Reply::Done]));
    }

    /// Returns the texts of the status's warnings of one kind.
    async fn warnings_of_kind(&self, code: WarningCode) -> Vec<String> {
        let status = leader(&self.cluster).await.status().await.unwrap();
        let found = status
            .warnings
            .into_iter()
            .filter(|warning| warning.code == code);
        found.map(|warning| warning.text).collect()
    }
}

fn name_of(key: &str) -> ObjectName {
    ObjectName {
        bucket: BucketName::parse("docs").unwrap(),
        key: ObjectKey::parse(key.as_bytes()).unwrap(),
    }
}

#[test]
fn only_a_resync_returns_a_removed_version() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let site = &sites.all[0];
        site.put("k", "good").await;
        site.put("k", "bad").await;
        sites.settle().await;
        site.remove_newest("k").await;

        assert_eq!(sites.compare_automatically(1, 0).await.removed, 1);
        assert_eq!(site.content("k").await, "good");
        let found = sites.resync(0, 1).await;
        assert_eq!((found.removed, found.keys[0].key.as_str()), (1, "k"));
        assert_eq!(sites.resync(1, 0).await.returned, 1);
        sites.compare().await.unwrap();
    });
}

#[test]
fn a_repeated_request_does_not_bring_a_removed_version_back() {
    for content in ["short".to_string(), "long".repeat(20_000)] {
        on_one_thread(async {
            let sites = Sites::pair(false).await;
            let target = &sites.all[1];
            sites.all[0].put("k", &content).await;
            sites.settle().await;
            // This change makes the sender look at the version again.
            let path = target.paths("k").await.remove(0);
            target.remove_newest("k").await;
            sites.all[0].set_tag(&path, "1").await;
            sites.links.fail(0, 1, Fault::LosesResponses);
            sites.all[0].put("other", "x").await;
            pass(2 * SECOND).await;
            target.remove_newest("other").await;

            sites.links.mend();
            sites.settle().await;
            assert!(target.paths("").await.is_empty());
            assert_eq!(sites.all[0].failures().await, "");
        });
    }
}

#[test]
fn a_resync_returns_a_removed_marker_only_with_the_version_that_it_hides() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let [source, target] = &sites.all[..] else {
            panic!()
        };
        for key in ["purged", "undeleted"] {
            source.put(key, "x").await;
            source.ok(&format!("DELETE /docs/{key}"), "").await;
        }
        sites.settle().await;
        target.ok("DELETE /docs?replication", "").await;
        for key in ["purged", "purged", "undeleted"] {
            target.remove_newest(key).await;
        }

        let found = sites.resync(0, 1).await;
        assert_eq!((found.returned, found.removed), (1, 1));
        assert_eq!(target.paths("purged").await, source.paths("purged").await);
        assert_eq!(target.content("undeleted").await, "x");
    });
}

#[test]
fn a_delete_arrives_although_its_marker_was_purged_first() {
    // With a new rule, only the comparison can find the delete.
    for has_new_rule in [false, true] {
        on_one_thread(async {
            let sites = Sites::pair(false).await;
            let [source, target] = &sites.all[..] else {
                panic!()
            };
            let path = source.put("k", "x").await;
            source.put("undeleted", "x").await;
            source.ok("DELETE /docs/undeleted", "").await;
            sites.settle().await;
            sites.links.cut(0, 1);
            source.ok("DELETE /docs/k", "").await;
            for key in ["k", "k", "undeleted"] {
                source.remove_newest(key).await;
            }
            if has_new_rule {
                source.ok("DELETE /docs?replication", "").await;
                sites.connect(false).await;
            }

            sites.links.mend();
            sites.settle().await;
            assert_eq!(target.content("k").await, "404");
            assert_eq!(target.head(&path).await.status, 200);
            assert_eq!(target.content("undeleted").await, "x");
        });
    }
}

#[test]
fn a_resync_lists_the_keys_that_are_newer_at_the_target() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let [source, target] = &sites.all[..] else {
            panic!()
        };
        target.ok("DELETE /docs?replication", "").await;
        for key in ["deleted", "equal", "overwritten"] {
            source.put(key, "x").await;
        }
        sites.settle().await;
        target.ok("DELETE /docs/deleted", "").await;
        target.put("overwritten", "y").await;

        let found = sites.resync(0, 1).await;
        let keys = Vec::from_iter(found.keys.iter().map(|key| key.key.as_str()));
        assert_eq!((found.newer, keys), (2, vec!["deleted", "overwritten"]));
    });
}

/// Fills the queue of tombstones of clients, with delete markers of the longest keys.
async fn push_out_tombstones(site: &Site) {
    site.ok("PUT /filler", "").await;
    site.ok("PUT /filler?versioning", VERSIONING).await;
    // A rule gives the bucket its tombstones. It is disabled, so that it sends nothing.
    let rules = site.ok("GET /docs?replication", "").await.body;
    let rules = rules
        .replacen("Enabled", "Disabled", 1)
        .replace("site-0<", "site-0/docs<");
    site.ok("PUT /filler?replication", &rules).await;
    site.ok("DELETE /filler?replication", "").await;

    let store = &site.run.store;
    let bucket = BucketName::parse("filler").unwrap();
    for round in 0..=meta::sites::QUEUE_BYTES / (2 * 1024 * 250) {
        let deletion = |nth| domain::version::Deletion {
            key: ObjectKey::parse(format!("{round:04}{nth:01020}").as_bytes()).unwrap(),
            version: None,
            when: Default::default(),
            seen: None,
            bypass: false,
        };
        let mut deletions = Vec::from_iter((0..250).map(deletion));
        let markers = store.delete(&bucket, Default::default(), deletions.clone(), None);
        for (deletion, marker) in deletions.iter_mut().zip(markers.await.unwrap()) {
            deletion.version = marker.unwrap().version;
        }
        store
            .delete(&bucket, Default::default(), deletions, None)
            .await
            .unwrap();
    }
}

#[test]
fn a_site_that_has_forgotten_its_removals_gets_only_what_it_never_had() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let [source, target] = &sites.all[..] else {
            panic!()
        };
        source.put("removed", "x").await;
        sites.settle().await;
        sites.links.fail(0, 1, Fault::Cut);
        source.put("unsent", "x").await;
        pass(SECOND).await;
        target.put("own", "x").await;
        pass(2 * SECOND).await;
        target.remove_newest("removed").await;
        target.remove_newest("own").await;
        push_out_tombstones(target).await;
        let docs = BucketName::parse("docs").unwrap();
        let removed = target
            .run
            .store
            .removed_keys(&docs, "", None)
            .await
            .unwrap();
        assert!(removed.keys.is_empty(), "{removed:?}");

        // The rule's position in the list of changes skips the unsent version, as after an overflow
        // of that list.
        let name = name_of("unsent");
        let unsent = source
            .run
            .store
            .newest_versions(&name)
            .await
            .unwrap()
            .remove(0);
        let summary = target
            .run
            .store
            .inbound(&docs)
            .await
            .unwrap()
            .tombstones
            .unwrap();
        assert!(summary.may_have_forgotten(unsent.replica.number));
        let peer = source.rules().await.remove(0).progress.peer.unwrap();
        let compare = RuleStep::BeginComparison(peer, ComparisonDepth::WithReplicas);
        source
            .run
            .store
            .apply_rule_step(&docs, "site-1", compare)
            .await
            .unwrap();
        let rule = source.rules().await.remove(0);
        let skip = RuleStep::Advance {
            based_on: rule.progress.changed_at,
            target_arrivals: rule.progress.target_arrivals,
            work: FinishedWork::SentChanges(rule.cursor.after + rule.pending_changes),
            failures: Vec::new(),
        };
        source
            .run
            .store
            .apply_rule_step(&docs, "site-1", skip)
            .await
            .unwrap();

        sites.links.mend();
        assert_eq!(sites.differences(0, 1).await.removed, 2);
        assert_eq!(target.paths("").await, source.paths("unsent").await);
        assert_eq!(sites.resync(0, 1).await.returned, 2);
        sites.compare().await.unwrap();
    });
}

/// Sends an item for the key `k`.
pub(super) async fn post_item(site: &Site, action: Action) -> super::Response {
    let key = ObjectKey::parse(b"k").unwrap();
    let batch = codec::encode(&Item { key, action });
    let head = format!("POST /docs?kvfs-replicas=1&digest={}", digest(&batch));
    site.send_as_site(&head, batch).await
}

#[test]
fn a_lost_target_of_an_idle_rule_ends_completed_and_raises_a_warning() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let [source, target] = &sites.all[..] else {
            panic!()
        };
        let path = source.put("k", "x").await;
        sites.settle().await;
        sites.links.fail(1, 0, Fault::Cut);
        target.remove_newest("k").await;
        target.ok("DELETE /docs", "").await;
        pass(400 * SECOND).await;
        assert_eq!(
            source.head(&path).await.header("x-amz-replication-status"),
            "PENDING"
        );
        let warnings = source.warnings_of_kind(WarningCode::ReaderBehind).await;
        assert!(warnings[0].contains("NoSuchBucket"), "{warnings:?}");
    });
}

#[test]
fn a_problem_of_an_idle_rule_becomes_a_warning_after_five_minutes() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let source = &sites.all[0];
        sites.settle().await;
        sites.links.cut(0, 1);
        pass(200 * SECOND).await;
        assert!(
            source
                .warnings_of_kind(WarningCode::ReaderBehind)
                .await
                .is_empty()
        );
        pass(200 * SECOND).await;
        let warnings = source.warnings_of_kind(WarningCode::ReaderBehind).await;
        assert!(warnings[0].contains("has failed for"), "{warnings:?}");
    });
}
