//! One site cannot destroy the data of another.

use domain::change::replica::Replica;
use domain::version::number::VersionNumber;
use domain::{ObjectKey, codec};
use s3::replicas::{Action, Item, digest};
use sim::cluster::on_one_thread;

use super::{Response, Site, Sites, VERSIONING};
use crate::support::{SECOND, pass};

const HOLD: &str = "x-amz-object-lock-legal-hold";

/// The length of a day for lifecycle rules. A rule of one day acts within two days.
const DAY_SECONDS: u32 = 20;

/// Deletes one version and lifts the hold of another at site 0. Returns what site 1 shows then: the
/// status of the first version, and the hold of the second.
async fn delete_and_lift(sites: &Sites) -> (u16, String) {
    let source = &sites.all[0];
    let deleted = source.put("deleted", "x").await;
    let held = source.put("held", "x").await;
    sites.settle().await;
    source.set_hold(&held, "ON").await;
    sites.settle().await;

    source.ok(&format!("DELETE {deleted}"), "").await;
    source.set_hold(&held, "OFF").await;
    sites.settle().await;
    let target = &sites.all[1];
    let hold = target.head(&held).await.header(HOLD).to_string();
    (target.head(&deleted).await.status, hold)
}

#[test]
fn deletes_and_lifted_holds_need_both_the_rule_and_the_permission() {
    for (is_in_rule, is_permitted, expected, failures) in [
        (false, true, (200, "ON"), 0),
        (true, false, (200, "ON"), 2),
        (true, true, (404, "OFF"), 0),
    ] {
        on_one_thread(async {
            let sites = Sites::pair(is_in_rule).await;
            sites.all[1].accept_replicas(is_permitted).await;
            let (status, hold) = delete_and_lift(&sites).await;
            assert_eq!(
                (status, hold.as_str()),
                expected,
                "{is_in_rule} {is_permitted}"
            );
            let reasons = sites.all[0].failures().await;
            assert_eq!(
                reasons.matches("--delete-versions").count(),
                failures,
                "{reasons}"
            );
        });
    }
}

#[test]
fn a_retention_only_grows_at_the_target() {
    on_one_thread(async {
        let sites = Sites::pair(true).await;
        let path = sites.all[0].put("k", "x").await;
        let bypass = "x-amz-bypass-governance-retention:true";
        for (year, expected) in [("2030", "2030"), ("2032", "2032"), ("2031", "2032")] {
            let date = format!("<RetainUntilDate>{year}-01-01T00:00:00Z</RetainUntilDate>");
            let retention = format!("<Retention><Mode>GOVERNANCE</Mode>{date}</Retention>");
            sites.all[0]
                .ok(&format!("PUT {path}&retention {bypass}"), &retention)
                .await;
            sites.settle().await;
            let replica = sites.all[1].head(&path).await;
            let date = replica.header("x-amz-object-lock-retain-until-date");
            assert!(date.starts_with(expected), "{year}: {replica:?}");
        }

        sites.all[0]
            .ok(&format!("DELETE {path} {bypass}"), "")
            .await;
        sites.settle().await;
        assert_eq!(sites.all[1].head(&path).await.status, 200);
        let failures = sites.all[0].failures().await;
        assert!(failures.contains("protects the version"), "{failures}");
    });
}

#[test]
fn the_version_null_of_one_site_never_replaces_or_deletes_that_of_another() {
    on_one_thread(async {
        let sites = Sites::start(1, 2, 1).await;
        sites.all[0].put("k", "first").await;
        sites.all[1].put("k", "second").await;
        sites.connect(true).await;
        sites.settle().await;
        let failures = sites.all[0].failures().await;
        assert!(failures.contains("a different version"), "{failures}");

        sites.all[0].ok("DELETE /docs/k?versionId=null", "").await;
        sites.settle().await;
        assert_eq!(sites.all[1].ok("GET /docs/k", "").await.body, "second");
    });
}

/// Sends a delete marker for the key `k` with the replication key.
async fn send_marker(site: &Site, number: u64) -> Response {
    let batch = codec::encode(&Item {
        key: ObjectKey::parse(b"k").unwrap(),
        action: Action::Marker(Replica {
            number: VersionNumber(number),
            has_id: true,
            created_ms: 0,
            clocks: Default::default(),
        }),
    });
    let head = format!("POST /docs?kvfs-replicas=1&digest={}", digest(&batch));
    site.send_as_site(&head, batch).await
}

#[test]
fn a_target_refuses_replicas_that_would_harm_it() {
    on_one_thread(async {
        let sites = Sites::start(1, 1, 1).await;
        let site = &sites.all[0];
        assert_eq!(send_marker(site, 1).await.status, 403);
        let unversioned = site.send("POST /docs?kvfs-replicas=1", "").await;
        assert_eq!(unversioned.status, 409, "{unversioned:?}");

        site.accept_replicas(false).await;
        let id = site.ok("PUT /docs/k", "x").await.version();
        let taken = u64::from_str_radix(&id, 16).unwrap();
        for (number, expected) in [(taken, "a different version"), (u64::MAX, "a day ahead")] {
            let response = send_marker(site, number).await;
            assert!(response.body.contains(expected), "{response:?}");
        }

        let policy = r#"{"Statement":[{"Effect":"Deny","Principal":"*",
            "Action":"s3:DeleteObject","Resource":"arn:aws:s3:::docs/*"}]}"#;
        site.ok("PUT /docs?policy", policy).await;
        let denied = send_marker(site, taken + 1).await;
        assert!(denied.body.contains("denies s3:DeleteObject"), "{denied:?}");

        let garbage = format!("POST /docs?kvfs-replicas=1&digest={}", digest(b"garbage"));
        let refused = site.send_as_site(&garbage, "garbage".into()).await;
        assert_eq!(refused.status, 400);
        assert!(!refused.body.contains("Upgrade"), "{refused:?}");
        assert_eq!(site.paths("").await, [format!("/docs/k?versionId={id}")]);
    });
}

/// Applies a rule that deletes versions which have not been current for a day, and delete markers
/// that hide nothing. Returns the number of versions that remain.
async fn expire(site: &Site) -> usize {
    let rules = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter></Filter>\
        <NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>\
        </NoncurrentVersionExpiration><Expiration><ExpiredObjectDeleteMarker>true\
        </ExpiredObjectDeleteMarker></Expiration></Rule></LifecycleConfiguration>";
    apply(site, rules).await
}

async fn apply(site: &Site, rules: &str) -> usize {
    site.ok("PUT /docs?lifecycle", rules).await;
    let applied = site
        .run
        .store
        .apply_rules_once(DAY_SECONDS * SECOND, &None)
        .await;
    assert!(!applied.unwrap().has_failed);
    site.paths("").await.len()
}

#[test]
fn lifecycle_rules_count_from_the_arrival_of_a_replica() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        sites.links.fail(0, 1, super::links::Fault::Cut);
        // At site 1, one replica will displace a version, and the other will arrive as an old one.
        for (site, key) in [(1, "a"), (0, "a"), (0, "b"), (1, "b")] {
            sites.all[site].put(key, "x").await;
            pass(SECOND).await;
        }
        pass(2 * DAY_SECONDS * SECOND).await;
        sites.links.mend();
        sites.settle().await;

        assert_eq!(expire(&sites.all[1]).await, 4);
        pass(2 * DAY_SECONDS * SECOND).await;
        assert_eq!(expire(&sites.all[1]).await, 2);
    });
}

#[test]
fn lifecycle_rules_spare_a_version_until_it_is_replicated() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        sites.links.cut(0, 1);
        sites.all[0].put("k", "old").await;
        sites.all[0].put("k", "new").await;
        pass(2 * DAY_SECONDS * SECOND).await;
        assert_eq!(expire(&sites.all[0]).await, 2);

        sites.links.mend();
        sites.settle().await;
        assert_eq!(expire(&sites.all[0]).await, 1);
        assert_eq!(sites.all[1].paths("").await.len(), 2);
    });
}

#[test]
fn a_marker_that_overtakes_its_version_does_not_expire_at_once() {
    on_one_thread(async {
        let sites = Sites::start(1, 1, 1).await;
        let site = &sites.all[0];
        site.accept_replicas(false).await;
        send_marker(site, 1).await;
        assert_eq!(expire(site).await, 1);
        pass(8 * DAY_SECONDS * SECOND).await;
        assert_eq!(expire(site).await, 0);
    });
}

#[test]
fn a_replica_gets_the_default_retention_of_its_target() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
            <DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>\
            </ObjectLockConfiguration>";
        sites.all[1].ok("PUT /docs?object-lock", lock).await;
        let path = sites.all[0].put("k", "x").await;
        sites.settle().await;
        assert_eq!(
            sites.all[1]
                .send(&format!("DELETE {path}"), "")
                .await
                .status,
            403
        );
    });
}

#[test]
fn an_outdated_copy_from_before_the_rule_does_not_become_current() {
    on_one_thread(async {
        let sites = Sites::start(1, 2, 1).await;
        for site in &sites.all {
            site.ok("PUT /docs?versioning", VERSIONING).await;
        }
        // The longer log gives the outdated copy the greater number.
        for _ in 0..50 {
            sites.all[1].ok("PUT /docs?versioning", VERSIONING).await;
        }
        let outdated = sites.all[1].put("k", "outdated").await;
        pass(SECOND).await;
        assert!(sites.all[0].put("k", "right").await < outdated);
        sites.connect(false).await;
        sites.settle().await;
        let read = sites.all[0].ok("GET /docs/k", "").await;
        assert_eq!(read.body, "right");
        assert_eq!(read.header("x-amz-replication-status"), "FAILED");

        // This is what the reason of the failure advises.
        sites.all[0].put("k", "right").await;
        pass(30 * SECOND).await;
        sites.compare().await.unwrap();
    });
}

#[test]
fn a_tag_from_another_site_starts_the_age_of_a_version_again() {
    on_one_thread(async {
        let rules = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Tag><Key>t\
            </Key><Value>trash</Value></Tag></Filter><NoncurrentVersionExpiration><NoncurrentDays>1\
            </NoncurrentDays></NoncurrentVersionExpiration></Rule></LifecycleConfiguration>";
        let sites = Sites::pair(false).await;
        let old = sites.all[1].put("k", "old").await;
        sites.all[1].put("k", "new").await;
        pass(2 * DAY_SECONDS * SECOND).await;
        assert_eq!(sites.all[0].set_tag(&old, "trash").await.status, 200);
        sites.settle().await;

        assert_eq!(apply(&sites.all[1], rules).await, 2);
        pass(2 * DAY_SECONDS * SECOND).await;
        assert_eq!(apply(&sites.all[1], rules).await, 1);
    });
}

#[test]
fn a_conflict_of_retentions_is_reported_and_does_not_stop_a_legal_hold() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let path = sites.all[0].put("k", "x").await;
        let retain = async |site: usize, mode: &str, year: u32| {
            let date = format!("<RetainUntilDate>{year}-01-01T00:00:00Z</RetainUntilDate>");
            let retention = format!("<Retention><Mode>{mode}</Mode>{date}</Retention>");
            sites.all[site]
                .ok(&format!("PUT {path}&retention"), &retention)
                .await;
        };
        sites.settle().await;
        sites.links.cut(0, 1);
        retain(0, "GOVERNANCE", 2032).await;
        retain(1, "COMPLIANCE", 2030).await;
        sites.all[0].set_hold(&path, "ON").await;
        sites.links.mend();
        sites.settle().await;
        assert_eq!(sites.all[1].head(&path).await.header(HOLD), "ON");
        let failures = sites.all[0].failures().await;
        assert!(failures.contains("to the same date"), "{failures}");

        retain(1, "COMPLIANCE", 2032).await;
        sites.settle().await;
        sites.compare().await.unwrap();
    });
}
