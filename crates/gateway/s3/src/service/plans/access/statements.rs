//! Generates the statements that [stand for permissions](iam::access::grants).

use iam::access::grants::{PUBLIC, USER, statements_in};
use iam::access::policy::{MANAGED_SID, READER_ACTIONS, WRITER_ACTIONS};
use s3_wire::plans::access::Permission;
use serde_json::{Value, json};

/// The action of readers that the statements of release 0.9.0 lack.
const VERSION_TAGS: &str = "s3:GetObjectVersionTagging";

/// Returns the statement of a bucket policy that lets everybody read these resources.
pub(super) fn for_public(resources: &[Value]) -> Value {
    json!({
        "Sid": format!("{MANAGED_SID}{PUBLIC}"), "Effect": "Allow", "Principal": "*",
        "Action": READER_ACTIONS[..1], "Resource": resources,
    })
}

/// Returns the statement of a bucket policy for `ACCOUNT`, or for `user/USER` of the `owner`.
pub(super) fn for_name(bucket: &str, owner: &str, name: &str, permission: Permission) -> Value {
    let principal = if name.starts_with(USER) {
        format!("arn:aws:iam::{owner}:{name}")
    } else {
        format!("arn:aws:iam:::user/{name}")
    };
    let bucket = format!("arn:aws:s3:::{bucket}");
    let objects = format!("{bucket}/*");
    json!({
        "Sid": format!("{MANAGED_SID}{name}"), "Effect": "Allow",
        "Principal": { "AWS": [principal] },
        "Action": actions(permission), "Resource": [bucket, objects],
    })
}

/// Returns the statements of an identity policy for `BUCKET` or `BUCKET/FOLDER/`.
pub(super) fn for_place(place: &str, permission: Permission) -> Vec<Value> {
    let sid = format!("{MANAGED_SID}{permission} {place}");
    let mut actions = actions(permission);
    let (bucket, folder) = place.split_once('/').unwrap_or((place, ""));
    let bucket = format!("arn:aws:s3:::{bucket}");
    if folder.is_empty() {
        // Let a writer create the bucket, because many programs try to do that at each start, and
        // fail if it is denied.
        actions.extend((permission == Permission::Write).then_some("s3:CreateBucket"));
        let resources = [format!("{bucket}/*"), bucket];
        return vec![
            json!({"Sid": sid, "Effect": "Allow", "Action": actions, "Resource": resources}),
        ];
    }

    let literal = |character: char| {
        if "*?$".contains(character) {
            format!("${{{character}}}")
        } else {
            character.into()
        }
    };
    let pattern = folder.chars().map(literal).collect::<String>() + "*";
    let (lists, on_objects): (Vec<&str>, Vec<&str>) = actions
        .into_iter()
        .partition(|action| action.contains("Bucket"));
    let objects = format!("{bucket}/{pattern}");
    vec![
        json!({"Sid": sid, "Effect": "Allow", "Action": on_objects, "Resource": objects}),
        // Only list requests have an `s3:prefix`. `IfExists` keeps the condition from refusing the
        // other bucket actions, such as `GetBucketLocation`.
        json!({
            "Sid": format!("{MANAGED_SID}list {place}"), "Effect": "Allow",
            "Action": lists, "Resource": bucket,
            "Condition": {"StringLikeIfExists": {"s3:prefix": pattern}},
        }),
    ]
}

/// Returns whether stored statements are still as they were generated.
pub(super) fn are_unedited(stored: &[Value], generated: &[Value]) -> bool {
    let comparable = |statement: &Value| {
        let mut statement = statement.clone();
        if let Some(Value::Array(actions)) = statement.get_mut("Action") {
            actions.retain(|action| action != VERSION_TAGS);
        }
        statement
    };
    let stored = stored.iter().map(comparable);
    stored.eq(generated.iter().map(comparable))
}

/// Returns the text of the policy `old` with these statements, or `None` if there are none. The
/// text stays exactly the same if the statements do.
pub(super) fn policy_with(old: Option<&str>, statements: &[Value]) -> Option<String> {
    let text = old.unwrap_or_default();
    if statements == statements_in(text) {
        return old.map(String::from);
    }
    let mut policy = match serde_json::from_str(text) {
        Ok(Value::Object(fields)) => fields,
        _ => serde_json::Map::new(),
    };
    policy.insert("Version".into(), "2012-10-17".into());
    policy.insert("Statement".into(), statements.into());
    (!statements.is_empty()).then(|| Value::Object(policy).to_string())
}

/// Returns the values of an element that is one value or a list.
pub(super) fn values(element: &Value) -> &[Value] {
    match element {
        Value::Null => &[],
        Value::Array(all) => all,
        one => std::slice::from_ref(one),
    }
}

fn actions(permission: Permission) -> Vec<&'static str> {
    match permission {
        Permission::Read => READER_ACTIONS.to_vec(),
        Permission::Write => [READER_ACTIONS, WRITER_ACTIONS].concat(),
    }
}
