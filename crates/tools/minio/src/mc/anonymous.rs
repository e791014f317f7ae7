//! Computes the bucket policy for `mc anonymous set`.

use anyhow::{Result, bail};
use serde_json::{Value, json};

use crate::policy::{statements, texts};

#[rustfmt::skip]
const WRITE: [&str; 4] = [
    "s3:AbortMultipartUpload", "s3:DeleteObject", "s3:ListMultipartUploadParts", "s3:PutObject",
];

/// Returns `policy` with this permission for everybody on the keys with `prefix`. Returns `None` if
/// no statement is left.
pub(super) fn set(
    policy: &Value,
    permission: &str,
    bucket: &str,
    prefix: &str,
) -> Result<Option<Value>> {
    let (reads, writes) = match permission {
        "none" | "private" => (false, false),
        "download" => (true, false),
        "upload" => (false, true),
        "public" => (true, true),
        _ => bail!(
            "{permission:?} is not a valid permission; expected private, download, upload or public"
        ),
    };
    let bucket = format!("arn:aws:s3:::{bucket}");
    let objects = format!("{bucket}/{prefix}*");
    let condition = (!prefix.is_empty()).then(|| json!({"StringEquals": {"s3:prefix": [prefix]}}));

    let mut all = statements(policy).to_vec();
    all.retain_mut(|statement| {
        let principal = &statement["Principal"];
        let is_public = texts(principal.get("AWS").unwrap_or(principal)) == ["*"];
        if !is_public || statement["Effect"] != "Allow" || statement.get("Resource").is_none() {
            return true;
        }
        let has_condition = statement.get("Condition") == condition.as_ref();
        let mut resources = texts(&statement["Resource"]);
        resources.retain(|resource| {
            !prefix.is_empty() && *resource != objects && (*resource != bucket || !has_condition)
        });
        let is_left = !resources.is_empty();
        statement["Resource"] = json!(resources);
        is_left
    });

    let mut allow = |actions: &[&str], resource: &str, condition: Option<&Value>| {
        let mut statement = json!({
            "Effect": "Allow", "Principal": {"AWS": ["*"]},
            "Action": actions, "Resource": [resource],
        });
        if let Some(condition) = condition {
            statement["Condition"] = condition.clone();
        }
        if !all.contains(&statement) {
            all.push(statement);
        }
    };
    if reads || writes {
        allow(&["s3:GetBucketLocation"], &bucket, None);
    }
    if reads {
        allow(&["s3:ListBucket"], &bucket, condition.as_ref());
        allow(&["s3:GetObject"], &objects, None);
    }
    if writes {
        allow(&WRITE, &objects, None);
    }
    Ok((!all.is_empty()).then(|| json!({"Version": "2012-10-17", "Statement": all})))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permission_replaces_only_that_of_its_prefix() {
        let set = |policy: &Value, permission, prefix| {
            set(policy, permission, "b", prefix)
                .unwrap()
                .unwrap_or_default()
        };
        let one = set(&Value::Null, "download", "a/");
        let both = set(&one, "public", "b/");
        assert_eq!(set(&both, "public", "b/"), both);
        assert_eq!(set(&both, "private", "b/"), one);
        assert_eq!(set(&both, "private", ""), Value::Null);

        let denial = json!({"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "*"});
        let kept = set(&json!({ "Statement": denial }), "private", "");
        assert_eq!(statements(&kept), [denial]);
    }
}
