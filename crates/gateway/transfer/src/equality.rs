//! Decides when two settings of a bucket are equal, for `kvfs apply`, `kvfs compare` and
//! `kvfs import`.
//!
//! Each setting has a *normal form* without the details that kvfs does not act on, such as the
//! order of tags, or whether a retention is written as one year or as 365 days. Two settings are
//! equal if their normal forms are. The public access block and the ownership have only one
//! spelling, so callers compare them with `==`.
//!
//! Settings with different effects must never be equal, because a command would then leave a wrong
//! setting in place. The opposite mistake costs only a needless write or report. So a normal form
//! keeps every field that it does not name, and does not detect that one rule covers another.
//!
//! The commands have different purposes, so each adds steps of its own:
//!
//! | Command | Step | Reason |
//! |---|---|---|
//! | `compare` | It uses [`rules_in_force`] and [`statement_in_force`]. | It reports only what would change for clients after a failover. The other commands also write ids and disabled rules. |
//! | `compare` | It leaves out the statements that let another site replicate. | They differ between sites by design. |
//! | `apply` | It compares the text of a policy. | The store returns the text as it was written, and must get the chance to refuse an invalid one. |
//! | `apply` | It accepts a notification rule in MinIO's form. | The file cannot name that form, and the receiver depends on it. |
//! | `apply` | `encrypt = true` accepts any default encryption. | That value names no method. |
//! | `apply`, `compare` | They use [`is_versioned`], while an import copies the exact status. | A bucket whose versioning is suspended cannot become one that never had versions. |
//! | `import` | It accepts a stricter encryption or public access block. | It never removes a protection. |

use domain::encryption::{BucketEncryption, Encryption};
use iam::access::acl::{Acl, Grantee};
use iam::access::lock::BucketLock;
use s3_wire::encryption::{Blocked, Configuration};
use s3_wire::settings::website::Website;
use s3_wire::settings::{cors, lifecycle, notification};
use serde_json::{Value, json};

/// The beginning of the ARN of a notification rule in MinIO's form.
const MINIO_ARN: &str = "arn:minio:";

/// The status of a website's redirect that names none.
const DEFAULT_REDIRECT: u16 = 301;

/// A setting of a bucket that can be written in several ways.
pub trait NormalForm: Clone + PartialEq {
    /// Returns the spelling that all equal settings share. The result is meant for comparisons and
    /// descriptions, and may not be valid as a setting.
    fn normal_form(self) -> Self;
}

/// A bucket policy as JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyDocument(pub Value);

/// Returns whether two settings differ at most in their spelling.
pub fn are_equal<T: NormalForm>(first: &T, second: &T) -> bool {
    first.clone().normal_form() == second.clone().normal_form()
}

/// Returns whether a bucket with this status of versioning keeps the objects that are replaced.
pub fn is_versioned(status: &str) -> bool {
    status == "Enabled"
}

/// Returns whether a bucket refuses SSE-C. A block of nothing is equal to no block.
pub fn blocks_client_keys(encryption: &Configuration) -> bool {
    encryption.blocked == Some(Blocked::ClientKeys)
}

/// Returns the normal form of the enabled lifecycle rules, without their ids.
pub fn rules_in_force(mut rules: Vec<lifecycle::Rule>) -> Vec<lifecycle::Rule> {
    rules.retain(|rule| rule.is_enabled);
    rules.iter_mut().for_each(|rule| rule.id.clear());
    rules.normal_form()
}

/// Returns the normal form of a statement of any kind of policy, without its `Sid`.
pub fn statement_in_force(statement: &Value) -> Value {
    let mut statement = normal_statement(statement);
    if let Some(fields) = statement.as_object_mut() {
        fields.remove("Sid");
    }
    statement
}

impl<T: NormalForm> NormalForm for Option<T> {
    fn normal_form(self) -> Self {
        self.map(T::normal_form)
    }
}

/// The order of tags has no effect.
impl NormalForm for Vec<(String, String)> {
    fn normal_form(mut self) -> Self {
        sort_as_set(&mut self);
        self
    }
}

/// Only the grants to others count, because the owner needs none.
impl NormalForm for Acl {
    fn normal_form(mut self) -> Self {
        let owner = Grantee::User(std::mem::take(&mut self.owner));
        self.grants.retain(|(grantee, _)| *grantee != owner);
        sort_as_set(&mut self.grants);
        self
    }
}

/// A retention in years is equal to the same retention in days.
impl NormalForm for BucketLock {
    fn normal_form(mut self) -> Self {
        if let Some(retention) = &mut self.default {
            retention.in_years = false;
        }
        self
    }
}

/// A KMS key can be named in several ways, and `BucketKeyEnabled` has no effect.
impl NormalForm for BucketEncryption {
    fn normal_form(mut self) -> Self {
        self.key_id = match self.encryption() {
            Encryption::Named(name) => Some(name),
            Encryption::Managed | Encryption::Client(_) => None,
        };
        self.has_bucket_key = false;
        self
    }
}

/// Routing rules keep their order, because the first match applies.
impl NormalForm for Website {
    fn normal_form(mut self) -> Self {
        for rule in &mut self.rules {
            rule.prefix.get_or_insert_default();
            rule.redirect.status.get_or_insert(DEFAULT_REDIRECT);
        }
        self
    }
}

/// CORS rules keep their order, because the first match applies. Nothing reads their ids.
impl NormalForm for Vec<cors::Rule> {
    fn normal_form(mut self) -> Self {
        for rule in &mut self {
            rule.id = None;
            sort_as_set(&mut rule.methods);
            for names in [&mut rule.headers, &mut rule.exposed] {
                names
                    .iter_mut()
                    .for_each(|name| name.make_ascii_lowercase());
                sort_as_set(names);
            }

            // The first origin that matches applies, and every origin but `*` allows credentials.
            // So an origin has an effect before `*`, and none after it.
            let wildcard = rule.origins.iter().position(|origin| origin == "*");
            rule.origins.truncate(wildcard.unwrap_or(usize::MAX));
            sort_as_set(&mut rule.origins);
            rule.origins.extend(wildcard.map(|_| "*".to_string()));
        }
        self
    }
}

/// The id of a lifecycle rule counts, because commands find a rule by its id.
impl NormalForm for lifecycle::Rule {
    fn normal_form(mut self) -> Self {
        self.is_old_form = false;
        self.filter.tags = self.filter.tags.normal_form();
        self
    }
}

/// All lifecycle rules apply, whatever their order.
impl NormalForm for Vec<lifecycle::Rule> {
    fn normal_form(self) -> Self {
        let mut rules: Self = self.into_iter().map(NormalForm::normal_form).collect();
        rules.sort_by_cached_key(|rule| format!("{rule:?}"));
        rules.dedup();
        rules
    }
}

/// The ids of notification rules do not count. Events report them, but the store generates them
/// from the position of a rule, and the file of `kvfs apply` cannot name them.
impl NormalForm for Vec<notification::Rule> {
    fn normal_form(mut self) -> Self {
        for rule in &mut self {
            rule.id.clear();
            rule.arn = if rule.is_for_minio() { MINIO_ARN } else { "" }.into();
            if !rule.depends_on_order() {
                sort_as_set(&mut rule.events);
            }
        }

        // A target gets one event for a change, in the form of the first rule that matches. So only
        // neighbouring rules of the same form may change places.
        self.sort_by(|one, other| one.target.cmp(&other.target));
        for run in
            self.chunk_by_mut(|one, other| one.target == other.target && one.arn == other.arn)
        {
            run.sort_by_cached_key(|rule| format!("{rule:?}"));
        }
        self.dedup();
        self
    }
}

/// The order of statements has no effect, and MinIO returns them in a different order each time.
/// Each `Sid` counts, because `kvfs bucket access` finds its statements by that id.
impl NormalForm for PolicyDocument {
    fn normal_form(mut self) -> Self {
        if let Some(statements) = self.0.get_mut("Statement") {
            let mut all: Vec<_> = match &*statements {
                Value::Array(all) => all.iter().map(normal_statement).collect(),
                one => vec![normal_statement(one)],
            };
            all.sort_by_cached_key(Value::to_string);
            all.dedup();
            *statements = all.into();
        }
        self
    }
}

/// Ignores the order of values, the case of actions, and whether a single value stands in a list.
fn normal_statement(statement: &Value) -> Value {
    let mut statement = statement.clone();
    for (name, value) in statement.as_object_mut().into_iter().flatten() {
        *value = match name.as_str() {
            "Action" | "NotAction" => normal_values(value, str::to_ascii_lowercase),
            "Principal" if *value == "*" => json!({ "AWS": ["*"] }),
            _ => normal_values(value, str::to_string),
        };
    }
    statement
}

/// Turns a value, or each value within an object, into a sorted list of texts.
fn normal_values(value: &Value, spell: fn(&str) -> String) -> Value {
    let values = match value {
        Value::Object(fields) => {
            let fields = fields.iter();
            let fields = fields.map(|(name, value)| (name.clone(), normal_values(value, spell)));
            return Value::Object(fields.collect());
        }
        Value::Array(all) => all.as_slice(),
        one => std::slice::from_ref(one),
    };
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), spell);
    let mut texts: Vec<_> = values.iter().map(text).collect();
    sort_as_set(&mut texts);
    texts.into()
}

fn sort_as_set<T: Ord>(items: &mut Vec<T>) {
    items.sort();
    items.dedup();
}

#[cfg(test)]
mod tests;
