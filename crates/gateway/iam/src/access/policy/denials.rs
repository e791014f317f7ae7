//! Refuses a `Deny` that can never apply, because its author would rely on a protection that does
//! not exist.
//!
//! Only new statements are checked. So a stored policy keeps its meaning, and its owner can edit
//! one statement even if another names a user who has been removed. An `Allow` that never applies
//! grants nothing, so it is accepted. The commands refuse such a `Deny` in an identity policy too.
//! The IAM API and an import accept it, because policies from other stores name actions that kvfs
//! lacks.

use domain::BucketName;
use s3_wire::error::Result;
use s3_wire::pattern::matches;

use super::actions::{self, On, actions_of, is_named};
use super::caller::MemberKind;
use super::{Effect, Policy, Principal, Statement, Template, malformed};

/// Returns whether there is an account with this name or number and, if one is given, this user or
/// role in it.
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
            .filter(|statement| statement.effect == Effect::Deny && !old.contains(statement))
            .try_for_each(|denial| check(denial, bucket, exists))
    }

    /// Returns warnings about the parts of an identity policy that have no effect, probably by
    /// mistake. `others` are the actions of IAM and STS.
    pub fn warnings(&self, others: &[&str]) -> Vec<String> {
        self.warnings_about(|_| true, |_| true, others)
    }

    /// Returns those of the [`Self::warnings`] that concern a `Deny`.
    pub fn ineffective_denials(&self, others: &[&str]) -> Vec<String> {
        self.warnings_about(
            |statement| statement.effect == Effect::Deny,
            |_| true,
            others,
        )
    }

    /// Returns those of the [`Self::ineffective_denials`] that cannot be intended. A `Deny` of
    /// writes to `folder/` can be meant to protect the empty object that marks the folder.
    pub fn mistaken_denials(&self, others: &[&str]) -> Vec<String> {
        self.warnings_about(
            |statement| statement.effect == Effect::Deny,
            |statement| statement.actions.has_action("s3:GetObject"),
            others,
        )
    }

    /// Describes the first statement that tests `aws:SourceIp` with a string operator. Such a test
    /// depends on how the server spells an address.
    pub fn compares_address_as_text(&self) -> Option<String> {
        let at = self.statements().iter().position(|statement| {
            let mut conditions = statement.conditions.iter();
            conditions.any(|condition| condition.key == "aws:sourceip" && condition.compares_text())
        })?;
        Some(self.describe(at))
    }

    fn warnings_about(
        &self,
        is_chosen: fn(&Statement) -> bool,
        checks_folders: fn(&Statement) -> bool,
        others: &[&str],
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        let statements = self.statements().iter().enumerate();
        for (at, statement) in statements.filter(|(_, statement)| is_chosen(statement)) {
            for pattern in &statement.actions.patterns {
                let found = problem_with_action(statement, pattern, others);
                warnings.extend(found.map(|warning| format!("{}: {warning}", self.describe(at))));
            }
            if statement.effect == Effect::Deny && !statement.resources.is_negated {
                let patterns = statement.resources.patterns.iter();
                for resource in patterns.filter(|resource| names_no_bucket(&resource.widened())) {
                    warnings.push(format!(
                        "{}: the Deny of {} has no effect, because no bucket can have that name; \
                         write arn:aws:s3:::BUCKET or arn:aws:s3:::BUCKET/*",
                        self.describe(at),
                        resource.text()
                    ));
                }
                let resources = || statement.resources.patterns.iter().map(Template::text);
                for folder in resources().filter(|resource| resource.ends_with('/')) {
                    let all = format!("{folder}*");
                    if checks_folders(statement) && !resources().any(|resource| *resource == *all) {
                        warnings.push(format!(
                            "{}: the Deny of {folder} covers no key below it; write {all}",
                            self.describe(at)
                        ));
                    }
                }
            }
            if self.lists_in_vain(statement) {
                warnings.push(format!(
                    "{}: lists need the resource arn:aws:s3:::BUCKET, and not only BUCKET/*",
                    self.describe(at)
                ));
            }
        }
        warnings
    }

    /// Returns whether a statement allows `s3:ListBucket` in vain, because the policy allows that
    /// action only on object resources, and never on a bucket.
    fn lists_in_vain(&self, statement: &Statement) -> bool {
        let allows_lists = |statement: &Statement| {
            statement.effect == Effect::Allow && statement.actions.has_action("s3:ListBucket")
        };
        let has_bucket = |statement: &Statement| {
            let mut resources = statement.resources.patterns.iter();
            statement.resources.is_negated
                || resources.any(|resource| !resource.widened().contains('/'))
        };
        let mut all = self.statements().iter();
        allows_lists(statement) && !all.any(|other| allows_lists(other) && has_bucket(other))
    }
}

/// Returns whether a pattern is meant for S3, but can match neither a bucket nor an object.
fn names_no_bucket(pattern: &str) -> bool {
    let Some(path) = pattern.strip_prefix("arn:aws:s3:::") else {
        return false;
    };

    // A wildcard can match a slash, so the text after it may belong to the key.
    let bucket = path.split('/').next().unwrap_or_default();
    match bucket.split_once('*') {
        Some(("" | "." | "..", _)) => false,
        Some((start, _)) => BucketName::parse(start).is_err(),
        None => BucketName::parse(bucket).is_err(),
    }
}

/// Returns why one action in a statement of an identity policy does nothing.
fn problem_with_action(
    statement: &Statement,
    pattern: &Template,
    others: &[&str],
) -> Option<String> {
    let text = pattern.text();
    let is_denial = statement.effect == Effect::Deny;
    let mut all = actions::known()
        .map(|action| action.0)
        .chain(others.iter().copied());
    if !all.any(|action| is_named(action, pattern)) {
        // Do not warn about an `Allow` for another AWS service, because that is common and
        // harmless. MinIO's policies also deny its `admin:` and `kms:` actions.
        let is_of_minio = text.starts_with("admin:") || text.starts_with("kms:");
        let is_suspect = text.starts_with("s3:") || is_denial && !is_of_minio;
        return is_suspect
            .then(|| format!("there is no action {text} here, so it matches nothing"));
    }
    if !is_denial || statement.actions.is_negated || statement.resources.is_negated {
        return None;
    }

    let resources: Vec<_> = statement
        .resources
        .patterns
        .iter()
        .map(Template::widened)
        .collect();
    let has = |on| {
        resources.iter().any(|resource| match on {
            On::Object => resource.contains(['/', '*']),
            On::Bucket | On::Account => !resource.contains('/'),
        })
    };
    let (action, on) = actions_of(pattern).next()?;
    let applies = actions_of(pattern).any(|(_, on)| has(on));
    let needed = if on == On::Object {
        "BUCKET/*"
    } else {
        "BUCKET"
    };
    (!applies).then(|| format!("the Deny of {action} needs the resource arn:aws:s3:::{needed}"))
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
    // Skip negated lists. A typo in one makes the statement deny more, which its author will
    // notice.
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

    let applies = |(_, on)| {
        if on == On::Object {
            has_objects
        } else {
            has_bucket
        }
    };
    for pattern in &denial.actions.patterns {
        // Check only the actions that kvfs implements, because requests for other actions fail
        // anyway.
        if let Some((action, _)) = actions_of(pattern).next()
            && !actions_of(pattern).any(applies)
        {
            let needed = if has_bucket { objects + "*" } else { own };
            return Err(malformed(format!(
                "{action} does not apply to any resource of its statement; add {needed}"
            )));
        }
    }
    Ok(())
}

/// Returns whether a pattern matches some text that begins with `prefix` and is longer.
fn can_match_below(pattern: &str, prefix: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, _)) => start.starts_with(prefix) || prefix.starts_with(start),
        None => pattern.starts_with(prefix) && pattern != prefix,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn idle_parts_of_identity_policies_get_warnings() {
        #[rustfmt::skip]
        let table = [
            ("Deny",  "s3:DeleteObjects",   "b/*", "no action s3:deleteobjects"),
            ("Deny",  "iam:CreateUsers",    "*",   "no action iam:createusers"),
            ("Allow", "s3:ListObjects",     "b",   "no action s3:listobjects"),
            ("Deny",  "s3:DeleteObject",    "b",   "needs the resource arn:aws:s3:::BUCKET/*"),
            ("Deny",  "s3:DeleteObject*",   "b",   "needs the resource arn:aws:s3:::BUCKET/*"),
            ("Deny",  "s3:Delete*",         "b",   ""),
            ("Deny",  "s3:ListBucket",      "b/*", "needs the resource arn:aws:s3:::BUCKET"),
            ("Allow", "s3:*",               "b/*", "lists need the resource arn:aws:s3:::BUCKET"),
            ("Allow", "s3:*",               "b*",  ""),
            ("Allow", "s3:GetObject",       "b/*", ""),
            ("Deny",  "s3:DeleteObject",    "b*",  ""),
            ("Deny",  "s3:ReplicateTags", "b/*", ""),
            ("Deny",  "iam:Create*",        "*",   ""),
            ("Allow", "admin:ServerInfo",   "*",   ""),
            ("Deny",  "admin:ServerInfo",   "*",   ""),
        ];
        for (effect, action, resource, expected) in table {
            let resource = format!("arn:aws:s3:::{resource}");
            let statement = json!({ "Effect": effect, "Action": action, "Resource": resource });
            let text = json!({ "Statement": statement }).to_string();
            let policy = Policy::of_kind(super::super::Kind::Identity, &text).unwrap();
            let found = policy.warnings(&["iam:CreateUser"]).concat();
            assert!(found.contains(expected), "{text}: {found}");
            assert_eq!(found.is_empty(), expected.is_empty(), "{text}: {found}");
        }
    }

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
                let arns = resources
                    .split(' ')
                    .map(|resource| format!("arn:aws:s3:::{resource}"));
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
