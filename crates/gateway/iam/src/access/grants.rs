//! Reads the permissions that the commands and the console have written into policies.
//!
//! A permission to read or write is stored as ordinary statements, so it needs no mechanism besides
//! policies, and every client sees it. The `Sid` of a statement says which permission it stands
//! for. In the inline policy [`BUCKETS`] of a user, group or role, it is `kvfs-read PLACE` or
//! `kvfs-write PLACE`, where a *place* is `BUCKET` or `BUCKET/FOLDER/`. In the policy of a bucket,
//! it is `kvfs-public`, `kvfs-ACCOUNT` or `kvfs-user/USER`.

use domain::BucketName;
use domain::id::ParseError;
use s3_wire::plans::access::{BucketPermissions, Permission};
use serde_json::Value;

use super::policy::{MANAGED_SID, WRITER_ACTIONS};

/// The name of the inline policy with the permissions for buckets.
pub const BUCKETS: &str = "kvfs-buckets";

/// The name that stands for anonymous callers.
pub const PUBLIC: &str = "public";

/// Marks the name of a user, as opposed to an account.
pub const USER: &str = "user/";

/// Returns the statements of a policy. An empty text, which stands for a missing policy, has none.
pub fn statements_in(policy: &str) -> Vec<Value> {
    let mut policy: Value = serde_json::from_str(policy).unwrap_or_default();
    match policy.get_mut("Statement").map(Value::take) {
        Some(Value::Array(all)) => all,
        one => Vec::from_iter(one),
    }
}

/// Returns the name in a generated statement of a bucket policy, and its permission.
pub fn grant_of(statement: &Value) -> Option<(&str, Permission)> {
    let name = statement["Sid"].as_str()?.strip_prefix(MANAGED_SID)?;
    let actions = statement["Action"].as_array()?;
    if actions.iter().any(|action| action == WRITER_ACTIONS[0]) {
        Some((name, Permission::Write))
    } else {
        Some((name, Permission::Read))
    }
}

/// Returns the place of a generated statement of the policy [`BUCKETS`]. The permission is `None`
/// for the second statement of a folder, which allows listing it.
pub fn place_of(statement: &Value) -> Option<(&str, Option<Permission>)> {
    match statement["Sid"].as_str()?.split_once(' ')? {
        ("kvfs-read", place) => Some((place, Some(Permission::Read))),
        ("kvfs-write", place) => Some((place, Some(Permission::Write))),
        ("kvfs-list", place) => Some((place, None)),
        _ => None,
    }
}

/// Returns the permissions in the statements of the policy [`BUCKETS`].
pub fn permissions_in(statements: &[Value]) -> BucketPermissions {
    let places = statements.iter().filter_map(place_of);
    places
        .filter_map(|(place, permission)| Some((place.to_string(), permission?)))
        .collect()
}

/// Returns the usual spelling of a place.
pub fn place(text: &str) -> Result<String, ParseError> {
    let text = text.strip_prefix("s3://").unwrap_or(text);
    let (bucket, folder) = text.split_once('/').unwrap_or((text, ""));
    BucketName::parse(bucket)?;
    // End a folder with a slash. Otherwise a permission for `logs/app` would also cover
    // `logs/app2`.
    Ok(match folder.trim_end_matches('*').trim_end_matches('/') {
        "" => bucket.into(),
        folder => format!("{bucket}/{folder}/"),
    })
}

/// Adds a permission to others. Of two permissions for the same place, the wider one counts.
pub fn widen(permissions: &mut BucketPermissions, place: String, permission: Permission) {
    let known = permissions.entry(place).or_insert(permission);
    *known = permission.max(*known);
}

/// Describes permissions in words, such as `write logs, read assets`.
pub fn describe(permissions: &BucketPermissions) -> String {
    let all = permissions
        .iter()
        .map(|(place, permission)| format!("{permission} {place}"));
    all.collect::<Vec<_>>().join(", ")
}
