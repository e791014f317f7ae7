//! Describes the settings of a bucket, for the plan of `kvfs apply` and for `kvfs compare`.
//!
//! The descriptions leave out ids and spellings, and are sorted wherever the order has no meaning.
//! Different S3 settings can get the same description, so compare them with
//! [`transfer::equality`].

use std::time::Duration;

use admin_api::buckets::history::HistoryReport;
use bootstrap::{durations, sizes};
use domain::encryption::{BucketEncryption, Encryption};
use domain::plural::counted;
use iam::access::PublicAccess;
use iam::access::acl::{Acl, Grantee};
use iam::access::lock::BucketLock;
use s3_wire::settings::website::{Redirect, Website};
use s3_wire::settings::{cors, notification};

/// Returns a size with its unit, or in bytes if the unit would round it.
pub fn exact_size(bytes: u64) -> String {
    let rounded = sizes::human(bytes);
    if sizes::parse::<u64>(&rounded) == Ok(bytes) {
        rounded
    } else {
        format!("{bytes} bytes")
    }
}

/// Returns the grants to others than the owner.
pub fn acl(acl: &Acl) -> Vec<String> {
    let grants = acl.grants.iter().filter_map(|(grantee, permission)| {
        let who = match grantee {
            Grantee::User(name) if *name == acl.owner => return None,
            Grantee::User(name) => format!("the account {name}"),
            Grantee::Everybody => "everybody".into(),
            Grantee::SignedIn => "all accounts".into(),
        };
        Some(format!("{} for {who}", permission.name()))
    });
    sorted(grants)
}

pub fn public_access(block: PublicAccess) -> Vec<String> {
    let parts = [
        (block.block_acls, "BlockPublicAcls"),
        (block.ignore_acls, "IgnorePublicAcls"),
        (block.block_policy, "BlockPublicPolicy"),
        (block.restrict, "RestrictPublicBuckets"),
    ];
    let set = parts.into_iter().filter(|(is_set, _)| *is_set);
    set.map(|(_, name)| name.into()).collect()
}

/// Returns the rules and their origins in their order, because the first match applies.
pub fn cors(rules: &[cors::Rule]) -> Vec<String> {
    let describe = |rule: &cors::Rule| {
        let methods = sorted(rule.methods.iter().cloned()).join(", ");
        let headers = |names: &[String]| {
            sorted(names.iter().map(|name| name.to_ascii_lowercase())).join(", ")
        };
        let mut text = format!("{methods} from {}", rule.origins.join(", "));
        if !rule.headers.is_empty() {
            text += &format!(" with the headers {}", headers(&rule.headers));
        }
        if !rule.exposed.is_empty() {
            text += &format!(", exposing {}", headers(&rule.exposed));
        }
        if let Some(seconds) = rule.max_age {
            text += &format!(", cached for {seconds} s");
        }
        text
    };
    rules.iter().map(describe).collect()
}

pub fn encryption(default: &BucketEncryption) -> String {
    match default.encryption() {
        Encryption::Named(key) => format!("SSE-KMS with the key {key}"),
        _ => "SSE-S3".into(),
    }
}

pub fn lock(lock: BucketLock) -> String {
    let Some(default) = lock.default else {
        return "on, without a default retention".into();
    };
    let mode = default.mode.name().to_lowercase();
    format!("{} in {mode} mode", counted(default.days, "day"))
}

pub fn tags(tags: &[(String, String)]) -> Vec<String> {
    sorted(
        tags.iter()
            .map(|(key, value)| format!("{key:?} = {value:?}")),
    )
}

pub fn website(site: &Website) -> Vec<String> {
    if let Some(all) = &site.redirect_all {
        return vec![format!("a redirect of all requests {}", redirect(all))];
    }
    let mut parts = vec![format!("the index page {}", site.index)];
    parts.extend(site.error.iter().map(|key| format!("the error page {key}")));
    for rule in &site.rules {
        let prefix = rule.prefix.as_deref().unwrap_or_default();
        let status = rule.error.map(|status| format!(" after a {status}"));
        let status = status.unwrap_or_default();
        let place = redirect(&rule.redirect);
        parts.push(format!("a redirect of {prefix}*{status} {place}"));
    }
    parts
}

pub fn notifications(rules: &[notification::Rule]) -> Vec<String> {
    sorted(rules.iter().map(|rule| {
        let events = sorted(rule.events.iter().cloned()).join(", ");
        let keys = format!("{}*{}", rule.prefix, rule.suffix);
        let form = if rule.is_for_minio() {
            ", in MinIO's form"
        } else {
            ""
        };
        format!("{events} of {keys} for the target {}{form}", rule.target)
    }))
}

/// Describes the settings of a bucket's history, which keeps replaced and deleted objects. Returns
/// `None` if the bucket has no history.
pub fn history(report: &HistoryReport) -> Option<String> {
    report.restorable_since.as_ref()?;
    let keep = durations::show(Duration::from_secs(report.keep_seconds));
    let mut text = format!("{keep}, up to {}", counted(report.max_changes, "change"));
    if let Some(bytes) = report.max_bytes {
        text += &format!(" and {}", exact_size(bytes));
    }
    if report.is_strict {
        text += ", strict";
    }
    Some(text)
}

fn redirect(redirect: &Redirect) -> String {
    let parts = [
        ("protocol", &redirect.protocol),
        ("host", &redirect.host),
        ("prefix", &redirect.prefix),
        ("key", &redirect.key),
    ];
    let mut text = format!("with the status {}", redirect.status.unwrap_or(301));
    for (name, value) in parts {
        if let Some(value) = value {
            text += &format!(", the {name} {value:?}");
        }
    }
    text
}

fn sorted(texts: impl Iterator<Item = String>) -> Vec<String> {
    let mut texts: Vec<_> = texts.collect();
    texts.sort();
    texts.dedup();
    texts
}
