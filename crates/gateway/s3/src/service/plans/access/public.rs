//! Adds public access to the statements of a bucket policy, and takes it out of them.

use iam::access::acl::Acl;
use iam::access::policy::{Policy, is_managed_public};
use serde_json::{Value, json};

use super::statements::{for_public, values};
use crate::model::Bucket;
use crate::subject::Subject;

/// Lets everybody read the keys that begin with `prefix`, in addition to what is public already.
pub(super) fn publish(statements: &mut Vec<Value>, bucket: &str, prefix: &str) {
    let new = Value::from(format!("arn:aws:s3:::{bucket}/{prefix}*"));
    // A statement that somebody has edited stays apart. Otherwise its folders would lose their
    // conditions, or the new folder would get its further actions.
    let is_unedited = |statement: &Value| {
        let has_sid = statement.get("Sid").is_some();
        is_managed_public(statement, bucket)
            && (!has_sid || *statement == for_public(values(&statement["Resource"])))
    };
    let Some(statement) = statements.iter_mut().find(|known| is_unedited(known)) else {
        return statements.push(for_public(&[new]));
    };

    let mut resources = values(&statement["Resource"]).to_vec();
    if !resources.contains(&new) {
        if prefix.is_empty() {
            resources.clear();
        }
        resources.push(new);
        *statement = for_public(&resources);
    }
}

/// Returns the statements that replace `statement` so that it no longer publishes the keys that
/// begin with `prefix`. It stays as it is if it publishes none, or only as a part of more keys.
pub(super) fn withdraw(statement: &Value, bucket: &str, prefix: &str) -> Vec<Value> {
    let alone = with_only(std::slice::from_ref(statement));
    let subject = Subject::new(bucket, &alone);
    if subject.public().is_none() {
        return vec![statement.clone()];
    }

    let folders = subject.public_folders();
    let is_inside = prefix.is_empty()
        || !folders.is_empty() && (folders.iter()).all(|folder| folder.prefix.starts_with(prefix));
    let mut rest = None;
    if !is_inside {
        let inside = format!("arn:aws:s3:::{bucket}/{prefix}");
        let is_outside = |arn: &&Value| !arn.as_str().is_some_and(|arn| arn.starts_with(&inside));
        let resources = values(&statement["Resource"]);
        let outside: Vec<Value> = resources.iter().filter(is_outside).cloned().collect();
        if outside.len() == resources.len() {
            return vec![statement.clone()];
        }
        rest = (!outside.is_empty()).then(|| with(statement, "Resource", outside.into()));
    }

    // Those whom the statement also names keep it. Its resources must stay the same for them,
    // because a changed statement would pass from a removed user to a new one of that name.
    let principals = values(&statement["Principal"]["AWS"]).iter();
    let named: Vec<&Value> = principals.filter(|name| *name != "*").collect();
    if named.is_empty() {
        return Vec::from_iter(rest);
    }
    let for_named = with(statement, "Principal", json!({ "AWS": named }));
    let for_everybody = rest.map(|rest| with(&rest, "Principal", "*".into()));
    [for_named].into_iter().chain(for_everybody).collect()
}

/// Returns what these statements alone let anonymous callers do, such as `read in site/`.
pub(super) fn describe(statements: &[Value], bucket: &str) -> Option<String> {
    let alone = with_only(statements);
    let public = Subject::new(bucket, &alone).public();
    public.map(|holder| holder.text)
}

/// Returns a bucket in which nothing but these statements grants access.
fn with_only(statements: &[Value]) -> Bucket {
    let text = json!({ "Statement": statements }).to_string();
    Bucket {
        acl: Acl::private(iam::ADMIN),
        policy: Some(Policy::from(text)),
        ..Bucket::default()
    }
}

fn with(statement: &Value, name: &str, value: Value) -> Value {
    let mut statement = statement.clone();
    statement[name] = value;
    statement
}
