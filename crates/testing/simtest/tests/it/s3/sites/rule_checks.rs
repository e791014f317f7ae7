//! The server checks a replication rule when it is stored.

use admin_api::buckets::history::SiteRule;
use s3::model::Setting;
use s3::replicas::pairing::site_policy;
use s3_wire::settings::replication::rule_warnings::{
    Checked, RuleWarning, WarningKind, in_headers,
};
use s3_wire::settings::replication::{Rule, arn_of, document, parse};
use sim::cluster::on_one_thread;

use super::links::Fault;
use super::whole::catch_up;
use super::{Response, Site, Sites};

const EXPIRATION: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/>\
    <Expiration><Days>30</Days></Expiration></Rule></LifecycleConfiguration>";

const MAY_DELETE: &str = r#"{"Statement":[{"Effect":"Allow","Action":"s3:DeleteObjectVersion",
    "Resource":"arn:aws:s3:::photos/*"}]}"#;

fn rule(prefix: &str) -> Rule {
    Rule {
        id: "rule".into(),
        target: "site-b".into(),
        prefix: prefix.into(),
        ..Rule::default()
    }
}

/// Starts two sites. The first has the bucket `photos`, and the target `site-b` for its empty copy.
async fn with_target() -> Sites {
    let sites = Sites::start(1, 2, 1).await;
    let [a, b] = [&sites.all[0], &sites.all[1]];
    a.create_with("photos", "2026/a").await;
    b.ok("PUT /photos x-amz-bucket-object-lock-enabled:true", "")
        .await;
    b.pair_by_name("photos").await;
    let added = a.add_target("site-b", "s3+http://site-1:9000/photos");
    added.await.unwrap();
    sites
}

impl Site {
    async fn put_rule(&self, bucket: &str, rule: Rule) -> Response {
        let head = format!("PUT /{bucket}?replication");
        self.send(&head, &document(&[rule])).await
    }

    /// Checks a rule in a dry run, and then stores it. Returns the warnings, on which both agree.
    async fn warnings_for(&self, bucket: &str, rule: Rule) -> Vec<WarningKind> {
        let (read, text) = (format!("GET /{bucket}?replication"), document(&[rule]));
        let before = self.send(&read, "").await.status;
        let check = format!("POST /{bucket}?replication-check");
        let Checked { warnings } =
            serde_json::from_str(&self.ok(&check, &text).await.body).unwrap();
        assert_eq!(self.send(&read, "").await.status, before);

        let stored = self.ok(&format!("PUT /{bucket}?replication"), &text).await;
        let messages = warnings.iter().map(|warning| warning.message.clone());
        assert_eq!(in_headers(&stored.headers), Vec::from_iter(messages));
        warnings.iter().map(|warning| warning.code).collect()
    }

    async fn lasting_warnings(&self, bucket: &str) -> Vec<WarningKind> {
        let report = self.reports_of(bucket).await.remove(0);
        report.warnings.iter().map(|warning| warning.code).collect()
    }
}

#[test]
fn a_second_bucket_is_merged_only_if_its_rule_names_the_destination() {
    on_one_thread(async {
        let sites = with_target().await;
        let a = &sites.all[0];
        assert_eq!(a.warnings_for("photos", rule("")).await, []);
        a.create_with("invoices", "private").await;
        let added = a.add_target("twin", "s3+http://SITE-1:9000/photos/");
        added.await.unwrap();

        let to = |target: &str| Rule {
            target: target.into(),
            ..rule("")
        };
        for (wanted, reason) in [
            (to("site-b"), "would merge invoices with the bucket photos"),
            (to("twin"), "would merge invoices with the bucket photos"),
            (
                to("site-b").with_destination_bucket("invoices"),
                "and not to invoices",
            ),
        ] {
            let text = document(&[wanted]);
            for head in [
                "PUT /invoices?replication",
                "POST /invoices?replication-check",
            ] {
                let refused = a.send(head, &text).await;
                assert!(
                    refused.status == 400 && refused.body.contains(reason),
                    "{refused:?}"
                );
            }
        }
        let planned = document(&[to("site-b")]);
        let refused = a.send("POST /planned?replication-check", &planned).await;
        assert!(refused.body.contains("would merge planned"), "{refused:?}");
        catch_up().await;
        assert_eq!(sites.all[1].keys_in("photos").await.unwrap(), "2026/a");

        let named = rule("").with_destination_bucket("photos");
        assert_eq!(a.warnings_for("invoices", named).await, []);
        catch_up().await;
        let keys = sites.all[1].keys_in("photos").await.unwrap();
        assert_eq!(keys, "2026/a private");
        assert_eq!(a.lasting_warnings("photos").await, []);
        assert!(a.run.store.unintended_merges().await.unwrap().is_empty());
    });
}

#[test]
fn rules_that_merge_buckets_since_an_earlier_release_get_a_warning() {
    on_one_thread(async {
        let sites = with_target().await;
        let a = &sites.all[0];
        a.warnings_for("photos", rule("")).await;
        a.create_with("invoices", "2026/b").await;
        let (store, name) = (&a.run.store, domain::BucketName::parse("invoices").unwrap());
        let seen = store.bucket(&name).await.unwrap();
        let unchecked = Setting::Replication(vec![rule("")]);
        store.set_bucket(&name, &seen, unchecked).await.unwrap();

        for bucket in ["photos", "invoices"] {
            assert_eq!(
                a.lasting_warnings(bucket).await,
                [WarningKind::MergesBuckets]
            );
        }
        assert_eq!(store.unintended_merges().await.unwrap()[0].len(), 2);
        let changed = a.warnings_for("invoices", rule("2026/")).await;
        assert_eq!(changed, [WarningKind::MergesBuckets]);
        a.ok("DELETE /invoices?replication", "").await;
        assert_eq!(a.lasting_warnings("photos").await, []);
    });
}

#[test]
fn only_a_stored_arn_of_minio_may_name_another_bucket() {
    on_one_thread(async {
        let sites = with_target().await;
        let a = &sites.all[0];
        let with_arn = |prefix| {
            let arn = "arn:minio:replication::site-b:other";
            let text = document(&[rule(prefix)]).replace(&arn_of("site-b"), arn);
            parse(text.as_bytes()).unwrap().remove(0)
        };
        let refused = a.put_rule("photos", with_arn("")).await;
        assert!(refused.body.contains("and not to other"), "{refused:?}");

        let (store, name) = (&a.run.store, domain::BucketName::parse("photos").unwrap());
        let seen = store.bucket(&name).await.unwrap();
        let unchecked = Setting::Replication(vec![with_arn("")]);
        store.set_bucket(&name, &seen, unchecked).await.unwrap();
        let changed = a.put_rule("photos", with_arn("2026/")).await;
        assert_eq!(changed.status, 200, "{changed:?}");
    });
}

#[test]
fn the_bucket_of_a_target_in_use_cannot_be_changed() {
    on_one_thread(async {
        let sites = with_target().await;
        let a = &sites.all[0];
        let moved = "s3+http://site-1:9000/invoices";
        a.add_target("site-b", moved).await.unwrap();
        a.create_with("invoices", "a").await;
        a.add_target("site-b", "s3+http://site-1:9000/photos")
            .await
            .unwrap();
        a.put_rule("invoices", rule("")).await;

        for url in [moved, "s3+http://site-1:9000"] {
            let refusal = a.add_target("site-b", url).await.unwrap_err();
            assert!(
                refusal.contains("rules of these buckets: invoices"),
                "{refusal}"
            );
        }
        let same_bucket = "s3+http://site-1:9000/photos?region=eu";
        a.add_target("site-b", same_bucket).await.unwrap();
    });
}

#[test]
fn a_prefix_that_matches_nothing_is_a_warning_until_it_matches() {
    on_one_thread(async {
        let sites = with_target().await;
        let a = &sites.all[0];
        for (prefix, expected) in [
            ("2026/*", vec![WarningKind::WildcardPrefix]),
            ("/2026/", vec![WarningKind::WildcardPrefix]),
            ("2026/", vec![]),
            ("2027/", vec![WarningKind::MatchesNothing]),
        ] {
            assert_eq!(a.warnings_for("photos", rule(prefix)).await, expected);
            assert_eq!(a.lasting_warnings("photos").await, expected);
        }
        a.ok("PUT /photos/2027/a", "x").await;
        assert_eq!(a.lasting_warnings("photos").await, []);
    });
}

#[test]
fn an_unreachable_target_is_a_warning_only_for_a_new_or_changed_rule() {
    on_one_thread(async {
        let sites = with_target().await;
        let a = &sites.all[0];
        sites.links.fail(0, 1, Fault::Cut);
        let unreachable = [WarningKind::UnreachableTarget];
        assert_eq!(a.warnings_for("photos", rule("")).await, unreachable);
        assert_eq!(a.warnings_for("photos", rule("")).await, []);
        assert_eq!(a.warnings_for("photos", rule("2026/")).await, unreachable);
        let disabled = Rule {
            is_disabled: true,
            ..rule("2026/")
        };
        assert_eq!(a.warnings_for("photos", disabled).await, []);
        a.ok("DELETE /photos?replication", "").await;
    });
}

#[test]
fn a_target_with_objects_of_its_own_is_a_warning_that_explains_the_cost() {
    for url in ["s3+http://site-1:9000/photos", "s3+http://site-1:9000"] {
        on_one_thread(async {
            let sites = with_target().await;
            let [a, b] = [&sites.all[0], &sites.all[1]];
            a.add_target("site-b", url).await.unwrap();
            b.ok("PUT /photos/2026/a", "2026/a").await;
            let stored = a.put_rule("photos", rule("")).await;
            let warnings = in_headers(&stored.headers).join("\n");
            assert!(warnings.contains("stored twice"), "{url}: {stored:?}");
        });
    }
}

#[test]
fn the_second_direction_of_a_pair_gets_no_warning() {
    on_one_thread(async {
        let sites = with_target().await;
        let [a, b] = [&sites.all[0], &sites.all[1]];
        assert_eq!(a.warnings_for("photos", rule("")).await, []);
        catch_up().await;
        b.ok("PUT /photos/own", "x").await;
        a.pair_by_name("photos").await;
        let added = b.add_target("site-b", "s3+http://site-0:9000/photos");
        added.await.unwrap();
        assert_eq!(b.warnings_for("photos", rule("")).await, []);
    });
}

#[test]
fn deletes_of_versions_and_an_expiration_warn_in_either_order() {
    on_one_thread(async {
        let sites = with_target().await;
        let a = &sites.all[0];
        sites.all[1].give_ann("deletes", MAY_DELETE).await;
        let deleting = Rule {
            deletes_versions: true,
            ..rule("")
        };
        assert_eq!(a.warnings_for("photos", deleting.clone()).await, []);
        let stored = a.ok("PUT /photos?lifecycle", EXPIRATION).await;
        let warnings = in_headers(&stored.headers).join("\n");
        assert!(warnings.contains("deleted at site-b too"), "{stored:?}");

        assert_eq!(a.warnings_for("photos", rule("")).await, []);
        let expected = [WarningKind::PassesExpiries];
        assert_eq!(a.warnings_for("photos", deleting).await, expected);
        assert_eq!(a.lasting_warnings("photos").await, expected);
    });
}

#[test]
fn a_dry_run_changes_nothing_at_a_whole_site() {
    on_one_thread(async {
        let sites = with_target().await;
        let [a, b] = [&sites.all[0], &sites.all[1]];
        b.admit_site().await;
        b.create_with("taken", "b").await;
        a.add_target("site-b", "s3+http://site-1:9000")
            .await
            .unwrap();
        let text = document(&[rule("")]);
        let free = a.ok("POST /planned?replication-check", &text).await;
        assert_eq!(free.body, r#"{"warnings":[]}"#);
        let taken = a.ok("POST /taken?replication-check", &text).await;
        assert!(taken.body.contains("not paired"), "{taken:?}");
        assert_eq!(b.keys_in("planned").await, None);
    });
}

#[test]
fn a_rule_that_deletes_versions_gets_a_warning_unless_its_key_may_delete() {
    for url in ["s3+http://site-1:9000/photos", "s3+http://site-1:9000"] {
        on_one_thread(async {
            let sites = with_target().await;
            let [a, b] = [&sites.all[0], &sites.all[1]];
            a.add_target("site-b", url).await.unwrap();
            let deleting = || Rule {
                deletes_versions: true,
                ..rule("")
            };
            let warnings = a.warnings_for("photos", deleting()).await;
            assert_eq!(warnings, [WarningKind::DeletesRefused], "{url}");
            assert_eq!(a.warnings_for("photos", rule("")).await, [], "{url}");

            b.give_ann("deletes", MAY_DELETE).await;
            assert_eq!(a.warnings_for("photos", deleting()).await, [], "{url}");
        });
    }
}

#[test]
fn the_key_of_a_whole_site_is_checked_for_a_missing_bucket_and_for_the_rule_for_all_buckets() {
    for may_delete in [false, true] {
        on_one_thread(async {
            let sites = Sites::start(1, 2, 1).await;
            let [a, b] = [&sites.all[0], &sites.all[1]];
            b.give_ann("site", &site_policy(may_delete)).await;
            let added = a.add_target("site-b", "s3+http://site-1:9000");
            added.await.unwrap();
            a.create_with("photos", "a").await;
            let expected = Vec::from_iter((!may_delete).then_some(WarningKind::DeletesRefused));
            let kinds = |all: Vec<RuleWarning>| Vec::from_iter(all.iter().map(|one| one.code));

            let planned = document(&[Rule {
                deletes_versions: true,
                ..rule("")
            }]);
            let checked = a.ok("POST /photos?replication-check", &planned).await;
            let Checked { warnings } = serde_json::from_str(&checked.body).unwrap();
            assert_eq!(kinds(warnings), expected);

            let for_all = SiteRule {
                target: "site-b".into(),
                deletes_versions: true,
                except: Vec::new(),
            };
            a.run.store.put_site_rule(&for_all, false).await.unwrap();
            catch_up().await;
            assert_eq!(kinds(a.confirmed_report("photos").await.warnings), expected);
        });
    }
}
