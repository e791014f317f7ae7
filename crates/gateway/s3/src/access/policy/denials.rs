//! Refuses a `Deny` that can never apply, because its author would rely on it.
//!
//! Only new statements are checked. A stored policy keeps its meaning, and its owner can change one
//! statement although the user in another has been removed. An `Allow` that never applies opens
//! nothing, so it is accepted.

use super::actions::actions_of;
use super::caller::MemberKind;
use super::{Effect, Policy, Principal, Statement, Template, malformed};
use crate::wire::error::Result;
use crate::wire::pattern::matches;

/// Returns whether there is an account with this name or number, and this member in it.
type Exists<'a> = &'a dyn Fn(&str, Option<(MemberKind, &str)>) -> bool;

impl Policy {
    /// Returns the error if a user, a resource or an action of a new `Deny` matches no request for
    /// `bucket`. `old` is the policy that this one replaces.
    pub fn check_denials(
        &self,
        bucket: &str,
        old: Option<&Policy>,
        exists: Exists<'_>,
    ) -> Result<()> {
        let old = old.map(Policy::statements).unwrap_or_default();
        let statements = self.statements().iter();
        statements
            .filter(|it| it.effect == Effect::Deny && !old.contains(it))
            .try_for_each(|denial| check(denial, bucket, exists))
    }
}

fn check(denial: &Statement, bucket: &str, exists: Exists<'_>) -> Result<()> {
    for principal in &denial.principals {
        let what = match principal {
            Principal::Account(name) if !exists(name, None) => {
                format!("a Deny names {name}, but no enabled access key has this user")
            }
            Principal::Member {
                account,
                kind,
                name,
            } if !exists(account, Some((*kind, name))) => {
                format!(
                    "a Deny names the {} {name}, which {account} does not have",
                    kind.name()
                )
            }
            _ => continue,
        };
        return Err(malformed(what));
    }
    // A mistake in a negated list denies more, which its author notices.
    if denial.actions.is_negated || denial.resources.is_negated {
        return Ok(());
    }

    let own = format!("arn:aws:s3:::{bucket}");
    let objects = format!("{own}/");
    let mut has_bucket = false;
    let mut has_objects = false;
    for resource in denial.resources.patterns.iter().map(Template::widened) {
        let is_bucket = matches(&resource, &own);
        let is_object = can_match_below(&resource, &objects);
        if !is_bucket && !is_object {
            let what = format!("{resource} matches neither this bucket nor an object in it");
            return Err(malformed(what));
        }
        has_bucket |= is_bucket;
        has_objects |= is_object;
    }

    let applies = |action| {
        if is_for_objects(action) {
            has_objects
        } else {
            has_bucket
        }
    };
    let mut patterns = denial.actions.patterns.iter();
    match patterns.find(|pattern| !actions_of(pattern).any(applies)) {
        None => Ok(()),
        Some(pattern) => Err(malformed(format!(
            "{} does not apply to any resource of its statement; add {}",
            actions_of(pattern).next().unwrap_or_default(),
            if has_bucket { objects + "*" } else { own }
        ))),
    }
}

/// Returns whether a pattern matches some text that begins with `prefix` and is longer.
fn can_match_below(pattern: &str, prefix: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, _)) => start.starts_with(prefix) || prefix.starts_with(start),
        None => pattern.starts_with(prefix) && pattern != prefix,
    }
}

/// Returns whether the resource of an action is an object, and not the bucket.
fn is_for_objects(action: &str) -> bool {
    let words = ["Object", "MultipartUpload", "Retention"];
    !action.contains("Bucket") && words.iter().any(|word| action.contains(word))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_new_denials_must_be_able_to_apply() {
        #[rustfmt::skip]
        let table = [
            // user      actions                               resources      applies
            ("bob",      "s3:GetObject",                       "b/*",         true),
            ("bob",      "s3:GetObject s3:ListBucket",         "b b/k",       true),
            ("bob",      "s3:Get*",                            "b",           true),
            ("bob",      "s3:GetObject s3:ListBucket",         "b*",          true),
            ("bob",      "s3:AbortMultipartUpload",            "*.txt",       true),
            ("bob",      "s3:ListBucketMultipartUploads",      "b",           true),
            ("bob",      "s3:GetObject",                       "other/*",     false),
            ("bob",      "s3:GetObject",                       "b/* bb/*",    false),
            ("bob",      "s3:GetObject",                       "b",           false),
            ("bob",      "s3:GetObject",                       "b/",          false),
            ("bob",      "s3:GetObject s3:ListBucket",         "b/*",         false),
            ("bob",      "s3:PutBucketObjectLockConfiguration", "b/*",        false),
            ("carol",    "s3:GetObject",                       "b/*",         false),
            ("dept/bob", "s3:GetObject",                       "b/*",         false),
        ];
        for (user, actions, resources, applies) in table {
            let policy = |effect: &str| {
                let arns = resources.split(' ').map(|it| format!("arn:aws:s3:::{it}"));
                let statement = json!({
                    "Effect": effect,
                    "Principal": { "AWS": format!("arn:aws:iam:::user/{user}") },
                    "Action": actions.split(' ').collect::<Vec<_>>(),
                    "Resource": arns.collect::<Vec<_>>(),
                });
                Policy::parse(json!({ "Statement": statement }).to_string()).unwrap()
            };
            let is_accepted = |new: &Policy, old| {
                new.check_denials("b", old, &|name, _| name == "bob")
                    .is_ok()
            };
            let (deny, allow) = (policy("Deny"), policy("Allow"));
            let case = format!("{user} {actions} {resources}");
            assert_eq!(is_accepted(&deny, Some(&allow)), applies, "{case}");
            assert!(is_accepted(&deny, Some(&deny)), "{case}");
            assert!(is_accepted(&allow, None), "{case}");
        }
    }
}
