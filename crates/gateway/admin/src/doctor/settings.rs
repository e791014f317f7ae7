//! Finds stored settings that do less than their owner expects, often because an earlier release
//! accepted them without a warning or gave them another effect.
//!
//! These are the checks of the upgrade notes that a running store can do. All findings are notes,
//! so that an upgrade never changes the exit code of `kvfs doctor --check`.

use std::collections::BTreeSet;

use health::Problem;
use iam::access::policy::Policy;
use iam::{Identities, actions};
use s3::model::Bucket;
use s3_wire::pattern::matches;
use s3_wire::settings::lifecycle::Expire;
use s3_wire::settings::notification;

use crate::context::Call;

/// The secret of MinIO's default root key.
const DEFAULT_PASSWORD: &str = "minioadmin";

/// Returns the notes about the keys of accounts, and about the policies of users, groups, roles and
/// keys.
pub(super) async fn of_identities(call: &Call) -> Vec<Problem> {
    let store = &call.s3_service.store;
    let keys = store.access_keys().get();
    let mut found = Vec::new();
    for key in keys.iter() {
        found.extend(of_key(&key.id, &key.secret, store.is_root(&key.id)));
    }

    let others = Vec::from_iter(actions::ALL.iter().map(|action| action.permission));
    let policies = store.directory().stored_policies();
    for (account, named) in policies {
        let subject = format!("{} in the account {account}", named.label);
        let problems = named.policy.ineffective_denials(&others);
        found.extend(of_policy(&subject, &named.policy, &problems));
        tokio::task::consume_budget().await;
    }
    let policies = store.directory().trust_policies();
    for (account, named) in policies {
        // A trust policy names no resources, so only its conditions are checked.
        let subject = format!("{} in the account {account}", named.label);
        found.extend(of_policy(&subject, &named.policy, &[]));
    }
    found
}

/// Returns a note if an enabled key has the default password.
fn of_key(id: &str, secret: &[u8], is_root: bool) -> Option<Problem> {
    (secret == DEFAULT_PASSWORD.as_bytes()).then(|| Problem::DefaultPassword {
        id: id.into(),
        is_root,
    })
}

/// Returns the notes about the settings of a bucket.
pub(super) fn of_bucket(name: &str, bucket: &Bucket) -> Vec<Problem> {
    let mut found = Vec::new();
    if let Some(policy) = &bucket.policy {
        // Accept all principals, because a `Deny` for a user who has been removed does no harm.
        let refusal = policy.check_denials(name, None, &|_, _| true).err();
        let mut problems = Vec::from_iter(refusal.map(|error| error.message.to_string()));
        // A `Deny` can be accepted and still miss its aim, such as a folder without `*`.
        problems.extend(policy.ineffective_denials(&[]));
        let subject = format!("the policy of bucket {name}");
        found.extend(of_policy(&subject, policy, &problems));
    }
    found.extend(of_expiries(name, bucket));
    found.extend(of_notifications(name, bucket));

    let website = bucket.website.as_ref();
    let error_page = website.and_then(|website| website.error.as_deref());
    if let Some(key) = error_page.filter(|key| key.starts_with('/')) {
        found.push(Problem::ErrorPageSlash {
            bucket: name.into(),
            key: key.into(),
        });
    }
    found
}

/// Returns the notes about a policy. `problems` are those of its `Deny` statements.
fn of_policy(subject: &str, policy: &Policy, problems: &[String]) -> Vec<Problem> {
    let mut found = Vec::new();
    if let Some(problem) = problems.first() {
        found.push(Problem::DenyIneffective {
            policy: subject.into(),
            reason: problem.clone(),
        });
    }
    if let Some(statement) = policy.compares_address_as_text() {
        found.push(Problem::AddressAsText {
            policy: subject.into(),
            statement,
        });
    }
    found
}

/// Returns a note if objects expire in a bucket, but stay at a target of its replication.
fn of_expiries(name: &str, bucket: &Bucket) -> Option<Problem> {
    let expires_below = |prefix: &str| {
        bucket.lifecycle.iter().any(|rule| {
            let own = rule.filter.prefix.as_str();
            rule.is_enabled
                && matches!(rule.expire, Some(Expire::Days(_) | Expire::Date(_)))
                && (own.starts_with(prefix) || prefix.starts_with(own))
        })
    };
    let targets: BTreeSet<&str> = bucket
        .replication
        .iter()
        .filter(|rule| !rule.is_disabled && !rule.deletes_versions && expires_below(&rule.prefix))
        .map(|rule| rule.target.as_str())
        .collect();
    (!targets.is_empty()).then(|| Problem::ExpiryNotReplicated {
        bucket: name.into(),
        targets: targets.iter().copied().map(String::from).collect(),
    })
}

/// Returns a note if a target hears of small uploads, but not of large ones.
fn of_notifications(name: &str, bucket: &Bucket) -> Option<Problem> {
    let sends = |rule: &notification::Rule, event: &str| {
        rule.events.iter().any(|pattern| matches(pattern, event))
    };
    // Another rule fills the gap only if it applies to all keys of the rule for puts.
    let is_covered = |rule: &notification::Rule| {
        bucket.notifications.iter().any(|other| {
            other.target == rule.target
                && rule.prefix.starts_with(other.prefix.as_str())
                && rule.suffix.ends_with(other.suffix.as_str())
                && sends(other, "s3:ObjectCreated:CompleteMultipartUpload")
        })
    };
    let mut rules = bucket.notifications.iter();
    let rule = rules.find(|rule| sends(rule, "s3:ObjectCreated:Put") && !is_covered(rule))?;
    Some(Problem::MultipartNotNotified {
        bucket: name.into(),
        target: rule.target.clone(),
    })
}

#[cfg(test)]
mod tests {
    use admin_api::status::doctor::Finding;
    use iam::access::policy::Kind;
    use s3_wire::settings::website::Website;
    use s3_wire::settings::{lifecycle, replication};
    use serde_json::json;

    use super::*;

    fn codes(found: Vec<Problem>) -> String {
        let found = Vec::from_iter(found.iter().map(Finding::from));
        assert!(found.iter().all(|finding| !finding.is_warning));
        Vec::from_iter(found.into_iter().map(|finding| finding.code)).join(" ")
    }

    #[test]
    fn key_with_the_default_password_gets_advice_that_replaces_it() {
        for (id, is_root, advice) in [
            ("minioadmin", true, "KVFS_ROOT_PASSWORD"),
            ("admin", true, "KVFS_ROOT_PASSWORD"),
            ("minioadmin", false, "`kvfs keys remove`"),
        ] {
            let found = Finding::from(&of_key(id, b"minioadmin", is_root).unwrap());
            assert_eq!(found.code, "default-password");
            assert_eq!(found.subject, id);
            assert!(found.fix.unwrap().text.contains(advice), "{id} {is_root}");
            assert!(of_key(id, b"another password", is_root).is_none());
        }
    }

    #[test]
    fn ineffective_parts_of_policies_get_notes() {
        #[rustfmt::skip]
        let cases = [
            // effect, resource,     operator,     value,           codes
            ("Deny",  "photos/*",      "IpAddress",  "10.1.0.0/16",   ""),
            ("Deny",  "s3://photos/*", "IpAddress",  "10.1.0.0/16",   "deny-ineffective"),
            ("Allow", "s3://photos/*", "IpAddress",  "10.1.0.0/16",   ""),
            ("Deny",  "photos",        "IpAddress",  "10.1.0.0/16",   "deny-ineffective"),
            ("Deny",  "photos/2026/",  "IpAddress",  "10.1.0.0/16",   "deny-ineffective"),
            ("Deny",  "photos/2026/*", "IpAddress",  "10.1.0.0/16",   ""),
            ("Deny",  "photos/*",      "StringLike", "::ffff:10.1.*", "address-as-text"),
        ];
        for (effect, resource, operator, value, expected) in cases {
            let mut document = json!({ "Version": "2012-10-17", "Statement": {
                "Effect": effect,
                "Action": "s3:DeleteObject",
                "Resource": format!("arn:aws:s3:::{resource}"),
                "Condition": { operator: { "aws:SourceIp": value } },
            }});
            let policy = Policy::of_kind(Kind::Identity, &document.to_string()).unwrap();
            let found = of_policy("p", &policy, &policy.ineffective_denials(&[]));
            assert_eq!(codes(found), expected, "{document}");

            document["Statement"]["Principal"] = "*".into();
            let bucket = Bucket {
                policy: Some(Policy::parse(document.to_string()).unwrap()),
                ..Bucket::default()
            };
            assert_eq!(codes(of_bucket("photos", &bucket)), expected, "{document}");
        }
    }

    #[test]
    fn expiry_that_stays_at_the_target_gets_a_note() {
        for (prefix, deletes_versions, expected) in [
            ("", false, "expiry-not-replicated"),
            ("", true, ""),
            ("other/", false, ""),
        ] {
            let mut expiry = lifecycle::Rule {
                is_enabled: true,
                expire: Some(Expire::Days(1)),
                ..lifecycle::Rule::default()
            };
            expiry.filter.prefix = "logs/".into();
            let bucket = Bucket {
                lifecycle: vec![expiry],
                replication: vec![replication::Rule {
                    prefix: prefix.into(),
                    deletes_versions,
                    ..replication::Rule::default()
                }],
                ..Bucket::default()
            };
            assert_eq!(codes(of_bucket("b", &bucket)), expected, "{prefix}");
        }
    }

    #[test]
    fn rule_without_multipart_uploads_gets_a_note() {
        for (event, expected) in [
            ("s3:ObjectCreated:Put", "multipart-not-notified"),
            ("s3:ObjectCreated:*", ""),
            ("s3:ObjectRemoved:*", ""),
        ] {
            let bucket = Bucket {
                notifications: vec![notification::Rule {
                    id: String::new(),
                    target: "hook".into(),
                    arn: String::new(),
                    events: vec![event.into()],
                    prefix: String::new(),
                    suffix: String::new(),
                }],
                ..Bucket::default()
            };
            assert_eq!(codes(of_bucket("b", &bucket)), expected, "{event}");
        }
    }

    #[test]
    fn rule_for_other_keys_does_not_hide_missed_multipart_uploads() {
        let rule = |event: &str, prefix: &str, suffix: &str| notification::Rule {
            id: String::new(),
            target: "hook".into(),
            arn: String::new(),
            events: vec![format!("s3:ObjectCreated:{event}")],
            prefix: prefix.into(),
            suffix: suffix.into(),
        };
        for (prefix, suffix, expected) in [
            ("", "", ""),
            ("videos/", ".mp4", ""),
            ("photos/", "", "multipart-not-notified"),
            ("videos/", ".jpg", "multipart-not-notified"),
        ] {
            let bucket = Bucket {
                notifications: vec![
                    rule("Put", "videos/", ".mp4"),
                    rule("CompleteMultipartUpload", prefix, suffix),
                ],
                ..Bucket::default()
            };
            assert_eq!(
                codes(of_bucket("b", &bucket)),
                expected,
                "{prefix}*{suffix}"
            );
        }
    }

    #[test]
    fn note_about_expiries_names_each_target_once() {
        let rule = |target: &str| replication::Rule {
            target: target.into(),
            ..replication::Rule::default()
        };
        let bucket = Bucket {
            lifecycle: vec![lifecycle::Rule {
                is_enabled: true,
                expire: Some(Expire::Days(1)),
                ..lifecycle::Rule::default()
            }],
            replication: vec![rule("west"), rule("east"), rule("west")],
            ..Bucket::default()
        };
        assert_eq!(
            Finding::from(&of_expiries("b", &bucket).unwrap()).text,
            "the objects that expire in bucket b stay at the target east and at the target west"
        );
    }

    #[test]
    fn error_page_with_a_slash_gets_a_note() {
        for (key, expected) in [("/404.html", "error-page-slash"), ("404.html", "")] {
            let bucket = Bucket {
                website: Some(Website {
                    index: "index.html".into(),
                    error: Some(key.into()),
                    redirect_all: None,
                    rules: Vec::new(),
                }),
                ..Bucket::default()
            };
            assert_eq!(codes(of_bucket("b", &bucket)), expected, "{key}");
        }
    }
}
