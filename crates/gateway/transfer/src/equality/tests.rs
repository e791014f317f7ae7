//! Tables of changes to a setting, each with whether the setting stays equal.

use std::fmt::Debug;

use iam::access::acl::Permission;
use iam::access::lock::{DefaultRetention, Mode};
use s3_wire::settings::lifecycle::{Expire, Filter};
use s3_wire::settings::website::{self, Redirect};

use super::*;

/// A change, and whether the changed setting is equal to the original.
type Case<T> = (fn(&mut T), bool);

#[track_caller]
fn check<T: NormalForm + Debug>(original: &T, table: &[Case<T>]) {
    for (change, expected) in table {
        let mut changed = original.clone();
        change(&mut changed);
        assert_ne!(*original, changed);
        assert_eq!(are_equal(original, &changed), *expected, "{changed:?}");
    }
}

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| text.to_string()).collect()
}

fn tags() -> Vec<(String, String)> {
    vec![("a".into(), "1".into()), ("b".into(), "2".into())]
}

fn lifecycle_rules() -> Vec<lifecycle::Rule> {
    let rule = |id: &str, is_enabled| lifecycle::Rule {
        id: id.into(),
        is_enabled,
        filter: Filter {
            prefix: format!("{id}/"),
            tags: tags(),
            ..Filter::default()
        },
        expire: Some(Expire::Days(30)),
        ..lifecycle::Rule::default()
    };
    vec![rule("logs", true), rule("tmp", true), rule("old", false)]
}

#[test]
fn tags_are_a_set() {
    #[rustfmt::skip]
    check(&tags(), &[
        (|tags| tags.reverse(),         true),
        (|tags| tags[0].0 = "A".into(), false),
        (|tags| tags[0].1 = "2".into(), false),
    ]);
}

#[test]
fn an_acl_counts_the_grants_to_others() {
    let mut acl = Acl::private("alice");
    acl.grants.push((Grantee::Everybody, Permission::Read));
    acl.grants.push((Grantee::SignedIn, Permission::Write));
    #[rustfmt::skip]
    check(&acl, &[
        (|acl| acl.grants.reverse(),                true),
        (|acl| acl.grants[0].1 = Permission::Read,  true),
        (|acl| acl.grants[1].1 = Permission::Write, false),
        (|acl| acl.grants[1].0 = Grantee::SignedIn, false),
        (|acl| acl.owner = "bob".into(),            false),
    ]);
}

#[test]
fn a_retention_in_years_equals_its_days() {
    fn lock(mode: Mode, days: u32, in_years: bool) -> Option<BucketLock> {
        let default = Some(DefaultRetention {
            mode,
            days,
            in_years,
        });
        Some(BucketLock { default })
    }
    #[rustfmt::skip]
    check(&lock(Mode::Governance, 365, true), &[
        (|new| *new = lock(Mode::Governance, 365, false), true),
        (|new| *new = lock(Mode::Governance, 366, false), false),
        (|new| *new = lock(Mode::Compliance, 365, true),  false),
        (|new| *new = Some(BucketLock::default()),        false),
    ]);
    assert!(!are_equal(&Some(BucketLock::default()), &None));
}

#[test]
fn an_encryption_counts_its_method_and_key() {
    let encryption = BucketEncryption {
        is_kms: true,
        key_id: Some("finance".into()),
        has_bucket_key: false,
    };
    #[rustfmt::skip]
    check(&encryption, &[
        (|new| new.has_bucket_key = true,                 true),
        (|new| new.key_id = Some("alias/finance".into()), true),
        (|new| new.key_id = Some("sales".into()),         false),
        (|new| new.key_id = None,                         false),
        (|new| new.is_kms = false,                        false),
    ]);
}

#[test]
fn a_website_may_spell_out_its_defaults() {
    let rule = |prefix: Option<&str>| website::Rule {
        prefix: prefix.map(String::from),
        error: None,
        redirect: Redirect {
            host: Some("example.org".into()),
            ..Redirect::default()
        },
    };
    let site = Website {
        index: "index.html".into(),
        rules: vec![rule(Some("old/")), rule(None)],
        ..Website::default()
    };
    #[rustfmt::skip]
    check(&site, &[
        (|site| site.rules[0].redirect.status = Some(301),           true),
        (|site| site.rules[1].prefix = Some(String::new()),          true),
        (|site| site.rules[0].redirect.status = Some(302),           false),
        (|site| site.rules[0].redirect.prefix = Some(String::new()), false),
        (|site| site.rules[0].error = Some(404),                     false),
        (|site| site.rules.reverse(),                                false),
    ]);
}

#[test]
fn cors_counts_the_order_of_rules_and_the_place_of_the_wildcard() {
    let rule = |origins| cors::Rule {
        methods: texts(&["GET", "PUT"]),
        origins,
        headers: texts(&["range", "x-amz-*"]),
        exposed: texts(&["ETag"]),
        ..cors::Rule::default()
    };
    let rules = vec![
        rule(texts(&["https://a.org", "https://b.org", "*"])),
        rule(texts(&["https://c.org"])),
    ];
    #[rustfmt::skip]
    check(&rules, &[
        (|rules| rules[0].id = Some("web".into()),              true),
        (|rules| rules[0].methods.reverse(),                    true),
        (|rules| rules[0].headers.reverse(),                    true),
        (|rules| rules[0].exposed = texts(&["etag"]),           true),
        (|rules| rules[0].origins.swap(0, 1),                   true),
        (|rules| rules[0].origins.push("https://d.org".into()), true),
        (|rules| rules[0].origins.swap(1, 2),                   false),
        (|rules| rules[0].origins.truncate(2),                  false),
        (|rules| rules[0].headers = texts(&["range, x-amz-*"]), false),
        (|rules| rules[0].max_age = Some(60),                   false),
        (|rules| rules.reverse(),                               false),
    ]);
}

#[test]
fn lifecycle_rules_count_in_any_order_and_form() {
    #[rustfmt::skip]
    check(&lifecycle_rules(), &[
        (|rules| rules.reverse(),                         true),
        (|rules| rules[0].is_old_form = true,             true),
        (|rules| rules[0].filter.tags.reverse(),          true),
        (|rules| rules[0].id = "other".into(),            false),
        (|rules| rules.truncate(2),                       false),
        (|rules| rules[0].filter.tags.truncate(1),        false),
        (|rules| rules[0].expire = Some(Expire::Days(3)), false),
        (|rules| rules[0].all_versions = true,            false),
    ]);
}

#[test]
fn ids_and_disabled_rules_are_not_in_force() {
    #[rustfmt::skip]
    let table: [Case<Vec<lifecycle::Rule>>; 4] = [
        (|rules| rules[0].id = "zzz".into(),  true),
        (|rules| rules.truncate(2),           true),
        (|rules| rules[2].is_enabled = true,  false),
        (|rules| rules[0].is_enabled = false, false),
    ];
    for (change, expected) in table {
        let mut changed = lifecycle_rules();
        change(&mut changed);
        let is_equal = rules_in_force(changed.clone()) == rules_in_force(lifecycle_rules());
        assert_eq!(is_equal, expected, "{changed:?}");
    }
}

#[test]
fn notification_rules_count_their_form() {
    let rule = |arn: &str, prefix: &str, suffix: &str| notification::Rule {
        id: String::new(),
        target: "webhook-1".into(),
        arn: arn.into(),
        events: texts(&["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]),
        prefix: prefix.into(),
        suffix: suffix.into(),
    };
    let rules = vec![
        rule("arn:kvfs:sqs:::webhook-1", "a*b", "c"),
        rule("arn:kvfs:sqs:::webhook-1", "d", ""),
        rule("arn:minio:sqs::1:webhook", "", ""),
    ];
    #[rustfmt::skip]
    check(&rules, &[
        (|rules| rules[0].id = "photos".into(),                                   true),
        (|rules| rules[0].events.reverse(),                                       true),
        (|rules| rules[0].arn = "arn:aws:sqs:::webhook-1".into(),                 true),
        (|rules| rules.swap(0, 1),                                                true),
        (|rules| rules.swap(1, 2),                                                false),
        (|rules| rules[2].arn = "arn:kvfs:sqs:::webhook-1".into(),                false),
        (|rules| (rules[0].prefix, rules[0].suffix) = ("a".into(), "b*c".into()), false),
        (|rules| rules[0].target = "other".into(),                                false),
    ]);

    // The first of these two events decides how a change of tags is named.
    let mut tagging = rules[..1].to_vec();
    tagging[0].events = texts(&["s3:ObjectTagging:*", "s3:ObjectCreated:PutTagging"]);
    check(&tagging, &[(|rules| rules[0].events.reverse(), false)]);
}

#[test]
fn policies_ignore_only_their_spelling() {
    let original = r#"{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
        "Resource": ["b/x", "b/y"], "Condition": {"Bool": {"aws:SecureTransport": true}}}"#;
    let other = json!({ "Effect": "Deny", "Action": "s3:PutObject" });
    let policy = |statements: Value| PolicyDocument(json!({ "Statement": statements }));
    let statement: Value = serde_json::from_str(original).unwrap();

    #[rustfmt::skip]
    let table = [
        // The old and the new text, whether the policies are equal, and whether they are equal in
        // force.
        (r#""*""#,            r#"{"AWS": "*"}"#,         true,  true),
        (r#""s3:GetObject""#, r#"["s3:getobject"]"#,     true,  true),
        (r#""b/x", "b/y""#,   r#""b/y", "b/x", "b/y""#,  true,  true),
        ("true",              r#"["true"]"#,             true,  true),
        (r#""Effect""#,       r#""Sid": "a", "Effect""#, false, true),
        (r#""*""#,            r#"{"AWS": "alice"}"#,     false, false),
        ("Allow",             "Deny",                    false, false),
        ("Action",            "NotAction",               false, false),
        ("b/x",               "b/X",                     false, false),
        ("true",              "false",                   false, false),
    ];
    for (old, new, is_equal, is_equal_in_force) in table {
        let changed: Value = serde_json::from_str(&original.replace(old, new)).unwrap();
        assert_ne!(changed, statement);
        let first = policy(json!([statement, other]));
        let second = policy(json!([other, changed]));
        assert_eq!(are_equal(&first, &second), is_equal, "{new}");
        let in_force = statement_in_force(&statement) == statement_in_force(&changed);
        assert_eq!(in_force, is_equal_in_force, "{new}");
    }

    // The version decides whether `${…}` is a variable.
    #[rustfmt::skip]
    check(&policy(statement), &[
        (|new| new.0["Statement"] = json!([new.0["Statement"]]), true),
        (|new| new.0["Version"] = json!("2008-10-17"),           false),
    ]);
}
