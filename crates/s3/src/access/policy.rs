//! Bucket policies: statements that allow or deny operations, with conditions.
//!
//! The language is that of AWS, without the parts that need its other services. Whatever is not
//! supported is refused when the policy is set. A policy that ignored a condition would allow more
//! than its author wanted.

mod denials;
mod shape;

use std::fmt;
use std::marker::PhantomData;

use domain::network::Network;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::{AccessRequest, Caller};
use crate::wire::error::{Code, Result, S3Error};
use crate::wire::pattern::matches;

/// The longest policy, in bytes.
pub const MAX_BYTES: usize = 20 << 10;

/// Beginning of the `Sid` of the statements that `kvfs bucket access` and the console write.
pub const MANAGED_SID: &str = "kvfs-";

/// The actions that a policy can allow or deny.
#[rustfmt::skip]
const ACTIONS: &[&str] = &[
    "s3:AbortMultipartUpload", "s3:BypassGovernanceRetention", "s3:DeleteBucket",
    "s3:DeleteBucketPolicy", "s3:DeleteObject", "s3:DeleteObjectTagging", "s3:DeleteObjectVersion",
    "s3:DeleteObjectVersionTagging", "s3:GetBucketAcl", "s3:GetBucketCORS", "s3:GetBucketLocation",
    "s3:GetBucketObjectLockConfiguration", "s3:GetBucketOwnershipControls", "s3:GetBucketPolicy",
    "s3:GetBucketPolicyStatus", "s3:GetBucketPublicAccessBlock", "s3:GetBucketTagging",
    "s3:GetBucketVersioning", "s3:GetEncryptionConfiguration", "s3:GetLifecycleConfiguration",
    "s3:GetObject", "s3:GetObjectAcl", "s3:GetObjectAttributes", "s3:GetObjectLegalHold",
    "s3:GetObjectRetention", "s3:GetObjectTagging", "s3:GetObjectVersion", "s3:GetObjectVersionAcl",
    "s3:GetObjectVersionAttributes", "s3:GetObjectVersionTagging", "s3:ListBucket",
    "s3:ListBucketMultipartUploads", "s3:ListBucketVersions", "s3:ListMultipartUploadParts",
    "s3:PutBucketAcl", "s3:PutBucketCORS", "s3:PutBucketObjectLockConfiguration",
    "s3:PutBucketOwnershipControls", "s3:PutBucketPolicy", "s3:PutBucketPublicAccessBlock",
    "s3:PutBucketTagging", "s3:PutBucketVersioning", "s3:PutEncryptionConfiguration",
    "s3:PutLifecycleConfiguration", "s3:PutObject",
    "s3:PutObjectAcl", "s3:PutObjectLegalHold", "s3:PutObjectRetention", "s3:PutObjectTagging",
    "s3:PutObjectVersionAcl", "s3:PutObjectVersionTagging", "s3:ReplicateObject",
];

/// Returns the action of a request that names a version, if it has one of its own.
pub fn with_version(action: &'static str) -> &'static str {
    match action {
        "s3:DeleteObject" => "s3:DeleteObjectVersion",
        "s3:DeleteObjectTagging" => "s3:DeleteObjectVersionTagging",
        "s3:GetObject" => "s3:GetObjectVersion",
        "s3:GetObjectAcl" => "s3:GetObjectVersionAcl",
        "s3:GetObjectAttributes" => "s3:GetObjectVersionAttributes",
        "s3:GetObjectTagging" => "s3:GetObjectVersionTagging",
        "s3:PutObjectAcl" => "s3:PutObjectVersionAcl",
        "s3:PutObjectTagging" => "s3:PutObjectVersionTagging",
        other => other,
    }
}

/// A policy. It is stored as the text that its author has written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Policy {
    text: String,
    /// `None` if the text is invalid. It was valid when it was set, perhaps for a newer version of
    /// this code.
    statements: Option<Vec<Statement>>,
}

/// The result of a policy for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// A statement denies it.
    Deny,
    /// A statement allows it, and none denies it.
    Allow,
    /// No statement is about it.
    Silent,
}

/// The document as it is sent.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Document {
    #[serde(rename = "Version", default)]
    _version: Option<String>,
    #[serde(rename = "Id", default)]
    _id: Option<String>,
    statement: OneOrMore<RawStatement>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct RawStatement {
    #[serde(rename = "Sid", default)]
    sid: Option<String>,
    effect: Effect,
    principal: Principal,
    action: OneOrMore<String>,
    resource: OneOrMore<String>,
    #[serde(default)]
    condition: Pairs<Pairs<Value>>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Principal {
    All(String),
    Named(Pairs<Value>),
}

/// The names and values of a JSON object. Usually, the last value wins if a name appears twice. But
/// then a condition would be lost, and the policy would allow more than its author wanted.
struct Pairs<T>(Vec<(String, T)>);

impl<T> Default for Pairs<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Pairs<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        deserializer.deserialize_map(PairsVisitor(PhantomData))
    }
}

struct PairsVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for PairsVisitor<T> {
    type Value = Pairs<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> std::result::Result<Pairs<T>, A::Error> {
        let mut pairs: Vec<(String, T)> = Vec::new();
        while let Some((name, value)) = map.next_entry::<String, T>()? {
            if pairs.iter().any(|(known, _)| *known == name) {
                return Err(A::Error::custom(format!("{name} appears twice")));
            }
            pairs.push((name, value));
        }
        Ok(Pairs(pairs))
    }
}

/// A list with one element may be written without brackets.
#[derive(Deserialize)]
#[serde(untagged)]
enum OneOrMore<T> {
    One(T),
    More(Vec<T>),
}

impl<T> OneOrMore<T> {
    /// Returns the elements. There must be one, because an empty list would never apply.
    fn into_vec(self) -> Result<Vec<T>> {
        match self {
            Self::One(one) => Ok(vec![one]),
            Self::More(more) if more.is_empty() => Err(malformed("a list is empty".to_string())),
            Self::More(more) => Ok(more),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
enum Effect {
    Allow,
    Deny,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Statement {
    effect: Effect,
    /// Names of users, or `*`.
    principals: Vec<String>,
    actions: Vec<&'static str>,
    /// The actions as their author has written them.
    patterns: Vec<String>,
    /// Whether its `Sid` begins with [`MANAGED_SID`].
    is_managed: bool,
    /// Patterns.
    resources: Vec<String>,
    conditions: Vec<Condition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Condition {
    /// The name of the value, in lower case.
    key: String,
    operator: Operator,
    /// Whether the condition holds if no value matches.
    is_negative: bool,
    /// Whether the condition holds if the request has no such value.
    if_exists: bool,
    expected: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equals,
    EqualsIgnoreCase,
    Like,
    Address,
    Null,
    Bool,
}

impl From<String> for Policy {
    fn from(text: String) -> Self {
        let statements = parse(&text).ok();
        Self { text, statements }
    }
}

impl From<Policy> for String {
    fn from(policy: Policy) -> Self {
        policy.text
    }
}

fn parse(text: &str) -> Result<Vec<Statement>> {
    if text.len() > MAX_BYTES {
        return Err(malformed(format!("it is longer than {MAX_BYTES} bytes")));
    }
    let document: Document =
        serde_json::from_str(text).map_err(|_| malformed(shape::problem(text)))?;
    let statements = document.statement.into_vec()?;
    statements.into_iter().map(Statement::check).collect()
}

/// Returns the actions that a pattern such as `s3:Get*` stands for.
fn actions_of(pattern: &str) -> impl Iterator<Item = &'static str> {
    let lower = pattern.to_ascii_lowercase();
    let all = ACTIONS.iter().copied();
    all.filter(move |action| matches(&lower, &action.to_ascii_lowercase()))
}

impl Policy {
    /// Parses a document. Refuses everything that would not be evaluated.
    pub fn parse(text: String) -> Result<Self> {
        let statements = Some(parse(&text)?);
        Ok(Self { text, statements })
    }

    fn statements(&self) -> &[Statement] {
        self.statements.as_deref().unwrap_or_default()
    }

    /// Returns the error if the policy is about anything but `bucket`.
    pub fn check_resources(&self, bucket: &str) -> Result<()> {
        let own = format!("arn:aws:s3:::{bucket}");
        for resource in self.statements().iter().flat_map(|it| &it.resources) {
            let is_own = resource
                .strip_prefix(&own)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
            if !is_own && !resource.contains('*') {
                return Err(malformed(format!("{resource} is not in this bucket")));
            }
        }
        Ok(())
    }

    /// Returns what the policy says about a request. An invalid policy denies everything.
    pub fn judge(&self, access: &AccessRequest<'_>) -> Decision {
        debug_assert!(ACTIONS.contains(&access.action), "{}", access.action);
        let Some(statements) = &self.statements else {
            return Decision::Deny;
        };
        let about = statements.iter().filter(|it| it.is_about(access));
        let effects: Vec<Effect> = about.map(|it| it.effect).collect();
        if effects.contains(&Effect::Deny) {
            Decision::Deny
        } else if effects.is_empty() {
            Decision::Silent
        } else {
            Decision::Allow
        }
    }

    /// Returns whether `kvfs bucket access` or the console has written one of the statements.
    pub fn is_managed(&self) -> bool {
        self.statements().iter().any(|it| it.is_managed)
    }

    /// Returns whether a statement is about this user by name.
    pub fn names(&self, user: &str) -> bool {
        let mut principals = self.statements().iter().flat_map(|it| &it.principals);
        principals.any(|name| name == user)
    }

    /// Returns whether the policy gives a right to the public.
    pub fn is_public(&self) -> bool {
        self.statements().iter().any(|it| {
            it.effect == Effect::Allow
                && it.principals.iter().any(|name| name == "*")
                && !it.conditions.iter().any(Condition::limits_callers)
        })
    }
}

impl Statement {
    fn check(raw: RawStatement) -> Result<Self> {
        let mut actions: Vec<&'static str> = Vec::new();
        let patterns = raw.action.into_vec()?;
        for pattern in &patterns {
            let before = actions.len();
            actions.extend(actions_of(pattern));
            if actions.len() == before {
                return Err(malformed(format!("there is no action {pattern}")));
            }
        }
        let resources = raw.resource.into_vec()?;
        for resource in &resources {
            check_pattern(resource)?;
            if resource != "*" && !resource.starts_with("arn:aws:s3:::") {
                return Err(malformed(format!(
                    "invalid resource {resource}; expected arn:aws:s3:::…"
                )));
            }
        }

        let mut conditions = Vec::new();
        for (operator, values) in raw.condition.0 {
            for (key, expected) in values.0 {
                let condition = Condition::check(&operator, &key, expected)?;
                if !actions
                    .iter()
                    .any(|action| has_value(action, &condition.key))
                {
                    return Err(malformed(format!("no action of the statement has {key}")));
                }
                conditions.push(condition);
            }
        }
        Ok(Self {
            effect: raw.effect,
            principals: principals(raw.principal)?,
            actions,
            patterns,
            is_managed: raw.sid.is_some_and(|sid| sid.starts_with(MANAGED_SID)),
            resources,
            conditions,
        })
    }

    fn is_about(&self, access: &AccessRequest<'_>) -> bool {
        let is_meant = self.principals.iter().any(|name| match access.caller {
            Caller::Anonymous => name == "*",
            Caller::User(user) => name == "*" || name == user,
        });
        let mut resources = self.resources.iter();
        let mut conditions = self.conditions.iter();
        is_meant
            && self.actions.contains(&access.action)
            && resources.any(|pattern| matches(pattern, access.resource))
            && conditions.all(|condition| condition.holds(access, self.effect))
    }
}

/// Refuses what AWS replaces or treats as a pattern, and we do not.
fn check_pattern(text: &str) -> Result<()> {
    match ["${", "?"].iter().find(|special| text.contains(**special)) {
        Some(special) => Err(malformed(format!("{special} is not supported in {text}"))),
        None => Ok(()),
    }
}

/// Returns the names of users in `"*"`, `{"AWS": "*"}` or `{"AWS": ["arn:aws:iam:::user/alice"]}`.
fn principals(principal: Principal) -> Result<Vec<String>> {
    let invalid = || {
        malformed("the principal must be \"*\" or {\"AWS\": \"arn:aws:iam:::user/NAME\"}".into())
    };
    let names = match principal {
        Principal::All(all) if all == "*" => return Ok(vec![all]),
        Principal::Named(Pairs(kinds)) => match <[_; 1]>::try_from(kinds) {
            Ok([(kind, names)]) if kind == "AWS" => strings(names).ok_or_else(invalid)?,
            _ => return Err(invalid()),
        },
        Principal::All(_) => return Err(invalid()),
    };
    let name = |value: String| {
        // Otherwise, `user/*` would be a user with the name `*`, which means all clients.
        if value != "*" && value.contains(['*', '?']) {
            return Err(invalid());
        }
        let Some(rest) = value.strip_prefix("arn:") else {
            return Ok(value);
        };
        // An account of AWS can have many users. Here, a user is an account.
        let account = rest
            .strip_prefix("aws:iam::")
            .and_then(|rest| rest.strip_suffix(":root"));
        let user = rest.rsplit_once("user/").map(|(_, name)| name);
        let name = account.or(user).filter(|name| !name.is_empty());
        name.map(str::to_string).ok_or_else(invalid)
    };
    names.into_iter().map(name).collect()
}

/// Returns the text of one value or of a list, which must not be empty.
fn strings(value: Value) -> Option<Vec<String>> {
    match value {
        Value::String(text) => Some(vec![text]),
        Value::Bool(flag) => Some(vec![flag.to_string()]),
        Value::Number(number) => Some(vec![number.to_string()]),
        Value::Array(values) if !values.is_empty() => {
            let texts = values
                .into_iter()
                .map(strings)
                .collect::<Option<Vec<_>>>()?;
            Some(texts.concat())
        }
        Value::Array(_) | Value::Null | Value::Object(_) => None,
    }
}

impl Condition {
    fn check(operator: &str, key: &str, expected: Value) -> Result<Self> {
        let (name, if_exists) = match operator.strip_suffix("IfExists") {
            Some(name) => (name, true),
            None => (operator, false),
        };
        let (kind, is_negative) = match name {
            "StringEquals" => (Operator::Equals, false),
            "StringNotEquals" => (Operator::Equals, true),
            "StringEqualsIgnoreCase" => (Operator::EqualsIgnoreCase, false),
            "StringNotEqualsIgnoreCase" => (Operator::EqualsIgnoreCase, true),
            "StringLike" | "ArnLike" | "ArnEquals" => (Operator::Like, false),
            "StringNotLike" | "ArnNotLike" | "ArnNotEquals" => (Operator::Like, true),
            "IpAddress" => (Operator::Address, false),
            "NotIpAddress" => (Operator::Address, true),
            "Null" => (Operator::Null, false),
            "Bool" => (Operator::Bool, false),
            _ => {
                return Err(malformed(format!(
                    "the operator {operator} is not supported"
                )));
            }
        };
        let lower = key.to_ascii_lowercase();
        if !is_known_key(&lower) {
            return Err(malformed(format!(
                "the condition key {key} is not supported"
            )));
        }
        let expected = strings(expected);
        let expected = expected.ok_or_else(|| malformed(format!("{key} has no valid value")))?;
        for value in &expected {
            let is_flag = matches!(kind, Operator::Null | Operator::Bool);
            if kind == Operator::Like {
                check_pattern(value)?;
            } else if is_flag && value != "true" && value != "false" {
                return Err(malformed(format!("{key} must be true or false")));
            } else if value.contains("${") {
                return Err(malformed(format!("variables are not supported in {value}")));
            } else if kind == Operator::Address && Network::parse(value).is_none() {
                return Err(malformed(format!(
                    "{key}: expected an address such as 10.0.0.0/8, found {value}"
                )));
            }
        }
        // The names of tags can contain capitals.
        let key = match key.split_once('/') {
            Some((_, tag)) => format!("{}/{tag}", lower.split('/').next().unwrap_or_default()),
            None => lower,
        };
        Ok(Self {
            key,
            operator: kind,
            is_negative,
            if_exists,
            expected,
        })
    }

    fn holds(&self, access: &AccessRequest<'_>, effect: Effect) -> bool {
        // A Deny for the tag `Secret` also applies to `secret`. Where ignoring the case would allow
        // more, names are compared exactly.
        let denies_matches = effect == Effect::Deny
            && !(self.is_negative || self.if_exists || self.operator == Operator::Null);
        let found = (access.values)(&self.key, denies_matches);
        // Each request has an address. If it is unknown, it must not open anything.
        if found.is_none() && self.key == "aws:sourceip" {
            return effect == Effect::Deny;
        }
        if self.operator == Operator::Null {
            return self
                .expected
                .iter()
                .any(|expected| *expected == found.is_none().to_string());
        }
        let Some(found) = found else {
            return self.is_negative || self.if_exists;
        };
        let hits = found.iter().any(|value| {
            self.expected
                .iter()
                .any(|expected| self.hits(expected, value))
        });
        hits != self.is_negative
    }

    fn hits(&self, expected: &str, value: &str) -> bool {
        match self.operator {
            Operator::Equals => expected == value,
            Operator::EqualsIgnoreCase | Operator::Bool => expected.eq_ignore_ascii_case(value),
            Operator::Like => matches(expected, value),
            Operator::Address => match (Network::parse(expected), value.parse()) {
                (Some(net), Ok(address)) => net.contains(address),
                _ => false,
            },
            Operator::Null => false,
        }
    }

    /// Returns whether only certain users or networks satisfy the condition.
    fn limits_callers(&self) -> bool {
        let is_narrow = |expected: &String| match self.operator {
            Operator::Equals | Operator::EqualsIgnoreCase => true,
            Operator::Like => !expected.contains('*'),
            Operator::Address => Network::parse(expected)
                .is_some_and(|net| net.bits >= if net.address.is_ipv4() { 8 } else { 32 }),
            Operator::Null | Operator::Bool => false,
        };
        ["aws:sourceip", "aws:username"].contains(&self.key.as_str())
            && !self.is_negative
            && !self.if_exists
            && self.expected.iter().all(is_narrow)
    }
}

/// Returns whether requests for an action can have a value. A statement with a condition that never
/// holds, or always, does not mean what its author believes.
fn has_value(action: &str, key: &str) -> bool {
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

/// Returns whether requests can have a value with this name.
fn is_known_key(key: &str) -> bool {
    let names = [
        "aws:sourceip",
        "aws:username",
        "aws:referer",
        "aws:useragent",
        "aws:securetransport",
        "s3:prefix",
        "s3:delimiter",
        "s3:max-keys",
        "s3:versionid",
        "s3:x-amz-acl",
        "s3:x-amz-copy-source",
        "s3:x-amz-metadata-directive",
        "s3:x-amz-content-sha256",
        "s3:x-amz-storage-class",
        "s3:x-amz-server-side-encryption",
        "s3:x-amz-server-side-encryption-aws-kms-key-id",
        "s3:x-amz-server-side-encryption-customer-algorithm",
        "s3:requestobjecttagkeys",
    ];
    let groups = [
        "s3:x-amz-grant-",
        "s3:existingobjecttag/",
        "s3:requestobjecttag/",
    ];
    names.contains(&key) || groups.iter().any(|group| key.starts_with(group))
}

fn malformed(what: String) -> S3Error {
    S3Error::new(
        Code::MalformedPolicy,
        format!("The policy is malformed: {what}."),
    )
}

#[cfg(test)]
mod tests;
