//! The condition keys and variables that each kind of policy can use.

use super::Kind;
use super::principal::Principal;

/// The claims of an OIDC token that its temporary credentials keep.
pub const SESSION_CLAIMS: [&str; 3] = ["sub", "email", "preferred_username"];

/// Keys that all requests have.
#[rustfmt::skip]
const COMMON: &[&str] = &[
    "aws:currenttime", "aws:epochtime", "aws:principalaccount", "aws:principalarn",
    "aws:principaltype", "aws:sourceip", "aws:userid", "aws:username",
];

/// Keys of requests that are checked against bucket and identity policies.
#[rustfmt::skip]
const OF_REQUESTS: &[&str] = &[
    "aws:referer", "aws:securetransport", "aws:useragent", "s3:delimiter", "s3:max-keys",
    "s3:prefix", "s3:requestobjecttagkeys", "s3:versionid", "s3:x-amz-acl",
    "s3:x-amz-content-sha256", "s3:x-amz-copy-source", "s3:x-amz-metadata-directive",
    "s3:x-amz-server-side-encryption", "s3:x-amz-server-side-encryption-aws-kms-key-id",
    "s3:x-amz-server-side-encryption-customer-algorithm", "s3:x-amz-storage-class",
];

/// Beginnings of further such keys.
const GROUPS: &[&str] = &[
    "s3:x-amz-grant-",
    "s3:existingobjecttag/",
    "s3:requestobjecttag/",
];

/// Returns the usual spelling of a key, if a statement with these principals can use it. That is
/// lower case, except for the names of tags and claims.
pub(super) fn spelling(key: &str, kind: Kind, principals: &[Principal]) -> Option<String> {
    let lower = key.to_ascii_lowercase();
    let is_one_of = |keys: &[&str]| keys.contains(&lower.as_str());
    if is_one_of(COMMON) {
        return Some(lower);
    }
    if kind == Kind::Trust {
        if is_one_of(&["sts:externalid", "sts:rolesessionname"]) {
            return Some(lower);
        }
        return principals.iter().find_map(|principal| {
            let Principal::Provider { host, .. } = principal else {
                return None;
            };
            let claim = key.strip_prefix(host.as_str())?.strip_prefix(':')?;
            (!claim.is_empty()).then(|| key.to_string())
        });
    }

    if kind == Kind::Identity {
        let claim = lower.strip_prefix("jwt:");
        if claim.is_some_and(|it| SESSION_CLAIMS.contains(&it)) || lower == "iam:policyarn" {
            return Some(lower);
        }
    }
    if !is_one_of(OF_REQUESTS) && !GROUPS.iter().any(|group| lower.starts_with(group)) {
        return None;
    }
    Some(match key.split_once('/') {
        Some((group, tag)) => format!("{}/{tag}", group.to_ascii_lowercase()),
        None => lower,
    })
}

/// Returns whether an identity policy can have a condition on this key.
pub fn is_key(key: &str) -> bool {
    spelling(key, Kind::Identity, &[]).is_some()
}

/// Returns whether a key of a trust policy is a claim of a token.
pub(super) fn is_claim(key: &str) -> bool {
    !COMMON.contains(&key) && !key.starts_with("sts:")
}

/// Returns whether requests for an action can have a value. A statement with a condition that never
/// holds, or always, does not do what its author intends.
pub fn has_value(action: &str, key: &str) -> bool {
    let is_put = action == "s3:PutObject";
    match key.split('/').next().unwrap_or_default() {
        "s3:prefix" | "s3:delimiter" | "s3:max-keys" => action.starts_with("s3:ListBucket"),
        "s3:requestobjecttag" | "s3:requestobjecttagkeys" => is_put || action.ends_with("Tagging"),
        "s3:existingobjecttag" => {
            let others = ["s3:DeleteObject", "s3:DeleteObjectVersion"];
            action.contains("Object") && !is_put && !others.contains(&action)
        }
        _ => true,
    }
}
