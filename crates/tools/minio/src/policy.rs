//! Translates a policy of MinIO into one with the same meaning in kvfs.

pub(crate) mod parts;

use iam::access::policy::names_action;
pub(crate) use iam::minio_names::CANNED;
use serde_json::{Value, json};
use transfer::remote::Dialect;

/// Makes a bucket copy translate MinIO's policies and ignore its ACLs. It applies to copies from
/// MinIO's files, and from a running MinIO.
pub(crate) const DIALECT: Dialect = Dialect {
    translate_policy: of_bucket,
    ignores_acls: true,
};

const ARN: &str = "arn:aws:s3:::";

/// The `Sid` of the statement that makes a service account expire.
const EXPIRY: &str = "kvfs-expiry";

/// Pairs of actions. In MinIO, the first action also decides the requests that need the second
/// action in kvfs.
const IMPLIED: [(&str, &str); 2] = [
    ("s3:GetObjectVersion", "s3:GetObject"),
    ("s3:ListBucket", "s3:ListBucketVersions"),
];

/// Like [`IMPLIED`], for the actions that name a version by its id.
#[rustfmt::skip]
const IMPLIED_ON_VERSIONS: [(&str, &str); 5] = [
    ("s3:DeleteObject",        "s3:DeleteObjectVersion"),
    ("s3:DeleteObjectTagging", "s3:DeleteObjectVersionTagging"),
    ("s3:GetObject",           "s3:GetObjectVersion"),
    ("s3:GetObjectTagging",    "s3:GetObjectVersionTagging"),
    ("s3:PutObjectTagging",    "s3:PutObjectVersionTagging"),
];

/// Translates the policy of a user, a group or a key. MinIO ignores a `Principal` in those.
pub(crate) fn translate(mut policy: Value) -> Value {
    for statement in statements_mut(&mut policy) {
        if let Some(fields) = statement.as_object_mut() {
            fields.remove("Principal");
        }
    }
    add_implied(policy)
}

/// Returns a policy with the actions and the resources that MinIO implies.
fn add_implied(policy: Value) -> Value {
    // In MinIO, the id of a user is its name. The replaced key is spelled in another case, so that
    // a condition on both keys does not get a duplicate JSON name.
    let text = policy
        .to_string()
        .replace("${aws:userid}", "${aws:username}");
    let text = text.replace(r#""aws:userid":"#, r#""aws:UserName":"#);
    let mut policy = serde_json::from_str(&text).unwrap_or(policy);
    deny_administration(&mut policy);

    let original = policy.clone();
    for statement in statements_mut(&mut policy) {
        add_actions(statement, &original);
        add_buckets(statement);
        widen_total_denial(statement);
    }
    policy
}

/// Translates the policy of a bucket. MinIO applies it only to anonymous requests.
///
/// A policy that gives users no more than it gives to everybody gets no extra condition, so that
/// `mc anonymous` still recognizes it.
pub(crate) fn of_bucket(policy: Value) -> Value {
    let mut policy = add_implied(policy);
    if statements(&policy).iter().all(allows_everyone_alike) {
        return policy;
    }
    let can_have_fields = |value: &Value| value.is_object() || value.is_null();
    for statement in statements_mut(&mut policy) {
        // The store refuses a malformed statement later.
        if statement.is_object()
            && can_have_fields(&statement["Condition"])
            && can_have_fields(&statement["Condition"]["StringEquals"])
        {
            let wanted = &mut statement["Condition"]["StringEquals"]["aws:PrincipalType"];
            let can_match = wanted.is_null() || texts(wanted).contains(&"Anonymous");
            *wanted = if can_match { "Anonymous" } else { "Nobody" }.into();
        }
    }
    policy
}

/// Returns whether a statement is an `Allow` that does not depend on who signs a request.
fn allows_everyone_alike(statement: &Value) -> bool {
    const OF_CALLER: [&str; 4] = ["aws:user", "aws:principal", "s3:authtype", "s3:signature"];
    let principal = &statement["Principal"];
    let text = statement.to_string().to_ascii_lowercase();
    statement["Effect"] == "Allow"
        && texts(principal.get("AWS").unwrap_or(principal)) == ["*"]
        && !OF_CALLER.iter().any(|key| text.contains(key))
}

fn statements_mut(policy: &mut Value) -> Vec<&mut Value> {
    match policy.get_mut("Statement") {
        Some(Value::Array(several)) => several.iter_mut().collect(),
        one => Vec::from_iter(one),
    }
}

/// Denies all of IAM if a policy denies any of MinIO's actions on identities. Otherwise, the
/// remaining IAM permissions could be used to regain the denied one.
fn deny_administration(policy: &mut Value) {
    const SUBJECTS: [&str; 6] = ["*", "User", "Group", "Polic", "ServiceAccount", "IAM"];
    let is_on_identities = |action: &str| {
        action.starts_with("admin:") && SUBJECTS.iter().any(|subject| action.contains(subject))
    };
    let all = statements(policy);
    let mut denying = all.iter().filter(|statement| statement["Effect"] == "Deny");
    let added = json!({"Effect": "Deny", "Action": "iam:*", "Resource": "*"});
    if denying.any(|statement| {
        texts(&statement["Action"])
            .into_iter()
            .any(is_on_identities)
    }) && !all.contains(&added)
    {
        policy["Statement"] = json!([all, &[added]].concat());
    }
}

/// Adds the implied actions to a statement of `policy`.
///
/// Version ids can be guessed in kvfs, but not in MinIO. So a statement gives access to versions
/// only if the policy also lets its holder list them, and a bucket policy never does.
fn add_actions(statement: &mut Value, policy: &Value) {
    for field in ["Action", "NotAction"] {
        let grants_access = (statement["Effect"] == "Allow") == (field == "Action");
        if grants_access && statement.get("Principal").is_some() {
            continue;
        }
        let covers_versions = !grants_access
            || buckets_of(statement)
                .iter()
                .all(|bucket| allows_listing(policy, bucket));
        let on_versions = IMPLIED_ON_VERSIONS.iter().filter(|_| covers_versions);
        let mut actions = texts(&statement[field]);
        let has = |action| actions.iter().any(|pattern| names_action(pattern, action));
        let implied = on_versions.chain(&IMPLIED);
        let missing = implied.filter(|pair| has(pair.0) && !has(pair.1));
        let missing: Vec<_> = missing.map(|pair| pair.1).collect();
        if !missing.is_empty() {
            actions.extend(missing);
            statement[field] = json!(actions);
        }
    }
}

/// Returns the patterns for the buckets that a statement can be about.
fn buckets_of(statement: &Value) -> Vec<&str> {
    if statement.get("NotResource").is_some() {
        return vec!["*"];
    }
    let resources = texts(&statement["Resource"]).into_iter();
    resources
        .map(|resource| resource.strip_prefix(ARN).unwrap_or(resource))
        .map(|path| path.split_once('/').map_or(path, |parts| parts.0))
        .collect()
}

/// Returns whether a policy allows listing the buckets that match a pattern, at least in part.
fn allows_listing(policy: &Value, buckets: &str) -> bool {
    let is_about_listing = |statement: &&Value| {
        let names = |field: &str, action: &str| {
            let patterns = texts(&statement[field]);
            patterns.iter().any(|pattern| names_action(pattern, action))
        };
        let has_action = if statement.get("NotAction").is_some() {
            !names("NotAction", "s3:ListBucket")
        } else {
            names("Action", "s3:ListBucket") || names("Action", "s3:ListBucketVersions")
        };
        let covers = |pattern: &&str| match pattern.strip_suffix('*') {
            Some(start) => buckets.starts_with(start),
            None => *pattern == buckets,
        };
        has_action && buckets_of(statement).iter().any(covers)
    };
    let (allowing, denying): (Vec<_>, Vec<_>) = statements(policy)
        .iter()
        .filter(is_about_listing)
        .partition(|statement| statement["Effect"] == "Allow");
    !allowing.is_empty()
        && denying
            .iter()
            .all(|denial| denial.get("Condition").is_some())
}

/// Adds the resource `BUCKET` beside each `BUCKET/*`, if the statement is about a bucket. MinIO
/// lets that pattern match the bucket itself, for `Allow` and for `Deny`.
fn add_buckets(statement: &mut Value) {
    let is_on_bucket = |action: &&str| {
        action.contains(['*', '?']) || action.contains("Bucket") || action.ends_with("tion")
    };
    let is_about_buckets = statement.get("NotAction").is_some()
        || texts(&statement["Action"]).iter().any(is_on_bucket);
    for field in ["Resource", "NotResource"] {
        let mut resources = texts(&statement[field]);
        let split = resources
            .iter()
            .filter_map(|resource| resource.split_once('/'));
        let mut buckets: Vec<_> = split
            .filter(|parts| is_stars(parts.1))
            .map(|parts| parts.0)
            .collect();
        buckets.retain(|bucket| bucket.starts_with(ARN) && !resources.contains(bucket));
        if is_about_buckets && !buckets.is_empty() {
            resources.extend(buckets);
            statement[field] = json!(resources);
        }
    }
}

/// Lets a `Deny` of all actions on all buckets cover IAM. In MinIO, it stops administration too.
fn widen_total_denial(statement: &mut Value) {
    let mut resources = texts(&statement["Resource"]);
    if statement["Effect"] == "Deny"
        && statement.get("Principal").is_none()
        && texts(&statement["Action"]).into_iter().any(is_stars)
        && resources
            .iter()
            .any(|resource| resource.strip_prefix(ARN).is_some_and(is_stars))
        && !resources.contains(&"*")
    {
        resources.push("*");
        statement["Resource"] = json!(resources);
    }
}

fn is_stars(pattern: &str) -> bool {
    !pattern.is_empty() && pattern.bytes().all(|byte| byte == b'*')
}

/// Returns a policy in which the order of lists does not matter. MinIO shuffles them.
pub(crate) fn sorted(policy: &Value) -> Value {
    match policy {
        Value::Array(items) => {
            let mut items: Vec<_> = items.iter().map(sorted).collect();
            items.sort_by_key(Value::to_string);
            Value::Array(items)
        }
        Value::Object(fields) => fields
            .iter()
            .map(|field| (field.0.clone(), sorted(field.1)))
            .collect(),
        other => other.clone(),
    }
}

/// Returns whether a policy is MinIO's own one of that name. Operators can replace those.
pub(crate) fn is_canned(name: &str, policy: &Value) -> bool {
    let Some((_, actions, _)) = CANNED.iter().find(|canned| canned.0 == name) else {
        return false;
    };
    let (on_s3, others): (Vec<_>, Vec<_>) = statements(policy).iter().partition(|statement| {
        let named = texts(&statement["Action"]);
        named.is_empty() || !named.iter().all(|action| is_of_minio(action))
    });
    let usual = json!({"Effect": "Allow", "Action": actions, "Resource": [format!("{ARN}*")]});
    let is_admin = others.contains(&&json!({"Effect": "Allow", "Action": ["admin:*"]}))
        && others
            .iter()
            .all(|statement| statement["Effect"] == "Allow");
    matches!(on_s3[..], [one] if sorted(one) == usual) && is_admin == (name == "consoleAdmin")
}

/// Returns whether a policy allows one of MinIO's administrative actions, which kvfs lacks.
pub(crate) fn allows_administration(policy: &Value) -> bool {
    let mut allowing = statements(policy)
        .iter()
        .filter(|statement| statement["Effect"] == "Allow");
    allowing.any(|statement| texts(&statement["Action"]).into_iter().any(is_of_minio))
}

/// Returns the policy of a key that has these limits. `None` if it has none.
pub(crate) fn of_key(policy: Option<Value>, expiration: Option<&str>) -> Option<Value> {
    // Clients send an empty policy for a key with all permissions of its user.
    let policy =
        policy.filter(|policy| !policy.is_null() && *policy != json!({}) && !is_blank(policy));
    let policy = policy.map(translate);
    // Go writes a missing time as the year 1, and MinIO as the year 1970.
    let Some(end) = expiration.filter(|end| !end.starts_with("0001-") && !end.starts_with("1970-"))
    else {
        return policy;
    };

    let mut all = policy
        .as_ref()
        .map_or_else(|| vec![everything()], |policy| statements(policy).into());
    all.push(json!({
        "Sid": EXPIRY, "Effect": "Deny", "Action": "*", "Resource": "*",
        "Condition": {"DateGreaterThan": {"aws:CurrentTime": end}},
    }));
    Some(json!({"Version": "2012-10-17", "Statement": all}))
}

/// The reverse of [`of_key`]: returns the policy and the expiration.
pub(crate) fn limits_of_key(policy: &Value) -> (Option<Value>, Option<String>) {
    let (ends, others): (Vec<_>, Vec<_>) = statements(policy)
        .iter()
        .partition(|statement| statement["Sid"] == EXPIRY);
    let end = ends
        .first()
        .map(|statement| &statement["Condition"]["DateGreaterThan"]["aws:CurrentTime"]);
    let is_limited = others != [&everything()];
    (
        is_limited.then(|| json!({"Version": "2012-10-17", "Statement": others})),
        end.and_then(Value::as_str).map(Into::into),
    )
}

/// Returns the statements of a policy, which can be one without a list.
pub(crate) fn statements(policy: &Value) -> &[Value] {
    items(&policy["Statement"])
}

/// Returns the texts in a list, or a single one.
pub(crate) fn texts(value: &Value) -> Vec<&str> {
    items(value).iter().filter_map(Value::as_str).collect()
}

fn items(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(several) => several,
        one => std::slice::from_ref(one),
    }
}

fn is_blank(policy: &Value) -> bool {
    policy["Version"] == "" && statements(policy).is_empty()
}

fn is_of_minio(action: &str) -> bool {
    action.starts_with("admin:") || action.starts_with("kms:")
}

/// Returns a statement that allows everything.
pub(crate) fn everything() -> Value {
    json!({"Effect": "Allow", "Action": "*", "Resource": "*"})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(action: &str, resources: &str) -> Value {
        let resources: Vec<_> = resources
            .split(' ')
            .map(|resource| format!("{ARN}{resource}"))
            .collect();
        json!({"Statement": [{"Effect": "Allow", "Action": [action], "Resource": resources}]})
    }

    #[test]
    fn only_statements_about_a_whole_bucket_get_the_bucket() {
        #[rustfmt::skip]
        let cases = [
            ("s3:List*",     "b/*",     "b/* b"),
            ("s3:*",         "b/* c/*", "b/* c/* b c"),
            ("s3:*",         "b/**",    "b/** b"),
            ("s3:List*",     "b*/***",  "b*/*** b*"),
            ("s3:*",         "b b/*",   "b b/*"),
            ("s3:*",         "b/in/*",  "b/in/*"),
            ("s3:PutObject", "b/*",     "b/*"),
        ];
        for (action, before, after) in cases {
            assert_eq!(translate(policy(action, before)), policy(action, after));
        }
    }

    #[test]
    fn an_action_covers_versions_unless_that_would_publish_them() {
        #[rustfmt::skip]
        let cases = [
            // effect  field        of a bucket  actions            afterwards
            ("Deny",  "Action",    false, "s3:DeleteObject", "s3:DeleteObject s3:DeleteObjectVersion"),
            ("Deny",  "Action",    true,  "s3:Del*Object",   "s3:Del*Object s3:DeleteObjectVersion"),
            ("Allow", "Action",    false, "s3:GetObject",    "s3:GetObject"),
            ("Allow", "Action",    true,  "s3:GetObject",    "s3:GetObject"),
            ("Allow", "NotAction", true,  "s3:GetObject",    "s3:GetObject s3:GetObjectVersion"),
            ("Allow", "Action",    false, "s3:Get*",         "s3:Get*"),
        ];
        for (effect, field, is_of_bucket, before, after) in cases {
            let mut statement = json!({"Effect": effect, field: before, "Resource": "*"});
            if is_of_bucket {
                statement["Principal"] = "*".into();
            }
            let once = add_implied(json!({"Statement": statement}));
            assert_eq!(texts(&once["Statement"][field]).join(" "), after);
            assert_eq!(add_implied(once.clone()), once);
        }
    }

    #[test]
    fn a_replaced_canned_policy_is_no_longer_canned() {
        assert!(is_canned("readwrite", &policy("s3:*", "*")));
        assert!(!is_canned("readwrite", &policy("s3:*", "b/*")));
        assert!(!is_canned("consoleAdmin", &policy("s3:*", "*")));
        assert!(!is_canned("other", &policy("s3:*", "*")));
    }

    #[test]
    fn a_key_keeps_each_of_its_limits() {
        let mut own = policy("s3:PutObject", "b/*");
        own["Version"] = "2012-10-17".into();
        let end = "2030-01-01T00:00:00Z";
        for (own, end) in [
            (Some(own.clone()), Some(end)),
            (None, Some(end)),
            (Some(own), None),
        ] {
            let whole = of_key(own.clone(), end).unwrap();
            assert_eq!(limits_of_key(&whole), (own, end.map(Into::into)));
        }
        assert_eq!(
            of_key(Some(Value::Null), Some("1970-01-01T00:00:00Z")),
            None
        );
        // A policy that allows nothing is a limit too.
        assert!(
            of_key(
                Some(json!({"Version": "2012-10-17", "Statement": []})),
                None
            )
            .is_some()
        );
    }

    #[test]
    fn a_denial_of_everything_covers_administration() {
        for (action, resource, covers) in [
            ("*", "*", true),
            ("*", "*/*", true),
            ("*", "b/*", false),
            ("s3:*", "*", false),
        ] {
            let mut denial = policy(action, resource);
            denial["Statement"][0]["Effect"] = "Deny".into();
            let once = translate(denial);
            let resources = texts(&once["Statement"][0]["Resource"]);
            assert_eq!(resources.contains(&"*"), covers, "{once}");
            assert_eq!(translate(once.clone()), once);
        }
    }

    #[test]
    fn a_bucket_denies_only_anonymous_requests() {
        let condition = |statement: Value| {
            of_bucket(json!({"Statement": statement}))["Statement"]["Condition"].clone()
        };
        assert_eq!(
            condition(json!({"Effect": "Allow", "Principal": "*"})),
            Value::Null
        );
        assert_eq!(
            condition(json!({"Effect": "Deny"})),
            json!({"StringEquals": {"aws:PrincipalType": "Anonymous"}})
        );
        assert_eq!(
            condition(json!({"Effect": "Deny", "Condition": {"StringEquals": {"s3:prefix": "a"}}})),
            json!({"StringEquals": {"s3:prefix": "a", "aws:PrincipalType": "Anonymous"}})
        );
    }
}
