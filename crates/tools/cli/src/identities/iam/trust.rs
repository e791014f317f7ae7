//! The trust policies of roles for OIDC tokens: writes them, and finds the groups that they admit.

use anyhow::Result;
use s3_wire::pattern;
use serde_json::{Value, json};

use super::Iam;
use crate::output::terminal::OneLine;

/// The operators of trust policies, for an exact value and for a pattern.
const EQUALS: &str = "ForAnyValue:StringEquals";
const LIKE: &str = "ForAnyValue:StringLike";

/// The tokens of a provider in which a claim has a value, such as the members of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Members {
    /// The ARN of the provider.
    pub provider: String,
    pub claim: String,
    /// The value as it is written in the policy.
    pub value: String,
    pub is_pattern: bool,
}

/// A trust policy in the form that `kvfs oidc add` writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Trust {
    pub client_id: String,
    pub members: Members,
}

/// The members that each role of an account admits.
pub(crate) struct Admitted(Vec<(String, Members)>);

/// Warns about the other roles that the groups or subjects of a revoked role can use.
pub(crate) async fn warn_about_other_roles(iam: &Iam, revoked: &str) {
    let admitted = match Admitted::read(iam).await {
        Ok(admitted) => admitted,
        Err(error) => {
            let error = OneLine(error.to_string());
            eprintln!("warning: cannot check whether other roles admit the same people: {error}");
            return;
        }
    };
    for (role, members) in admitted.others(revoked, Members::overlaps) {
        eprintln!(
            "warning: the role {role} trusts {}, so the same people may have sessions there. To \
             end those too, run `kvfs user revoke {role} --role`",
            OneLine(members.describe())
        );
    }
}

impl Members {
    /// Returns a description such as `"staff" in the claim groups`.
    pub fn describe(&self) -> String {
        format!("{:?} in the claim {}", self.value, self.claim)
    }

    /// Returns the URL of the provider's issuer, without the scheme.
    pub fn host(&self) -> &str {
        host_in(&self.provider)
    }

    /// Returns whether both name the same group or subject. A provider can send a group as a path,
    /// as in `/staff/analysts`, or only by its name, and it can do so in several claims.
    pub fn is_same(&self, other: &Self) -> bool {
        let is_name_of =
            |name: &str, path: &str| path.starts_with('/') && path.rsplit('/').next() == Some(name);
        self.is_comparable(other)
            && (self.value == other.value
                || is_name_of(&self.value, &other.value)
                || is_name_of(&other.value, &self.value))
    }

    /// Like [`Self::is_same`], but also holds if one is a pattern that matches the other.
    fn overlaps(&self, other: &Self) -> bool {
        let covers = |wide: &Self, narrow: &Self| {
            wide.is_pattern && pattern::matches(&wide.value, &narrow.value)
        };
        self.is_same(other)
            || self.is_comparable(other) && (covers(self, other) || covers(other, self))
    }

    fn is_comparable(&self, other: &Self) -> bool {
        self.host() == other.host() && (self.claim == "sub") == (other.claim == "sub")
    }

    /// Returns the members that the `Allow` statements of any trust policy name.
    fn all_in(policy: &Value) -> Vec<Self> {
        let mut all = Vec::new();
        let statements = items(&policy["Statement"]).iter();
        for statement in statements.filter(|statement| statement["Effect"] == "Allow") {
            let providers = items(&statement["Principal"]["Federated"]).iter();
            for provider in providers.filter_map(Value::as_str) {
                all.extend(Self::in_conditions(provider, &statement["Condition"]));
            }
        }
        all
    }

    fn in_conditions(provider: &str, conditions: &Value) -> Vec<Self> {
        let prefix = format!("{}:", host_in(provider));
        let mut all = Vec::new();
        for (operator, keys) in conditions.as_object().into_iter().flatten() {
            let is_pattern = operator.contains("StringLike");
            if !is_pattern && !operator.contains("StringEquals") {
                continue;
            }
            for (key, values) in keys.as_object().into_iter().flatten() {
                let Some(claim) = key.strip_prefix(&prefix).filter(|claim| *claim != "aud") else {
                    continue;
                };
                let values = items(values).iter().filter_map(Value::as_str);
                all.extend(values.map(|value| Self {
                    provider: provider.into(),
                    claim: claim.into(),
                    value: value.into(),
                    is_pattern,
                }));
            }
        }
        all
    }
}

impl Trust {
    /// Returns `None` unless the policy has exactly the form of [`Self::to_json`].
    pub fn parse(policy: &Value) -> Option<Self> {
        let members = Members::all_in(policy).pop()?;
        let audience = format!("{}:aud", members.host());
        let client_id = policy["Statement"][0]["Condition"]["StringEquals"][audience].as_str()?;
        let trust = Self {
            client_id: client_id.into(),
            members,
        };
        (trust.to_json() == *policy).then_some(trust)
    }

    pub fn to_json(&self) -> Value {
        let members = &self.members;
        let host = members.host();
        let operator = if members.is_pattern { LIKE } else { EQUALS };
        let statement = json!({
            "Effect": "Allow",
            "Principal": { "Federated": members.provider },
            "Action": "sts:AssumeRoleWithWebIdentity",
            "Condition": {
                "StringEquals": { format!("{host}:aud"): self.client_id },
                operator: { format!("{host}:{}", members.claim): members.value },
            },
        });
        json!({ "Version": "2012-10-17", "Statement": [statement] })
    }

    /// Returns whether both require the same value, perhaps of another issuer, client or claim.
    pub fn has_value_of(&self, other: &Self) -> bool {
        let (own, other) = (&self.members, &other.members);
        own.value == other.value && own.is_pattern == other.is_pattern
    }

    /// Returns whether both test the same claim of the same client's tokens.
    pub fn has_claim_of(&self, other: &Self) -> bool {
        self.client_id == other.client_id
            && self.members.provider == other.members.provider
            && self.members.claim == other.members.claim
    }
}

impl Admitted {
    pub async fn read(iam: &Iam) -> Result<Self> {
        let mut all = Vec::new();
        for role in iam.list("ListRoles", &[], "Roles").await? {
            let policy = serde_json::from_str(&role.policy("AssumeRolePolicyDocument"))?;
            let members = Members::all_in(&policy).into_iter();
            all.extend(members.map(|members| (role.get("RoleName").into(), members)));
        }
        Ok(Self(all))
    }

    /// Returns each other role once whose members are `related` to those of `role`.
    pub fn others(
        &self,
        role: &str,
        related: fn(&Members, &Members) -> bool,
    ) -> Vec<&(String, Members)> {
        let (own, mut others): (Vec<_>, Vec<_>) = self
            .0
            .iter()
            .partition(|(name, _)| name.eq_ignore_ascii_case(role));
        others.retain(|(_, members)| own.iter().any(|(_, own)| related(own, members)));
        others.dedup_by(|one, other| one.0 == other.0);
        others
    }
}

fn host_in(provider: &str) -> &str {
    provider
        .split_once(":oidc-provider/")
        .map_or(provider, |(_, host)| host)
}

/// Returns the items of a list. A policy can write a single item without a list.
fn items(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_overlap_by_name_path_or_pattern() {
        let members = |text: &str| {
            let words: Vec<_> = text.split(' ').collect();
            Members {
                provider: format!("arn:aws:iam::1:oidc-provider/{}", words[0]),
                claim: words[1].into(),
                value: words[2].into(),
                is_pattern: words[2].contains('*'),
            }
        };
        #[rustfmt::skip]
        let cases = [
            ("a groups staff",    "a groups /staff",   true),
            ("a groups staff",    "a groups /x/staff", true),
            ("a groups /staff",   "a roles staff",     true),
            ("a groups /x/staff", "a groups /x/*",     true),
            ("a groups /staff",   "a groups /x/staff", false),
            ("a groups staff",    "a groups /mystaff", false),
            ("a groups staff",    "b groups staff",    false),
            ("a groups staff",    "a sub staff",       false),
        ];
        for (one, other, expected) in cases {
            assert_eq!(
                members(one).overlaps(&members(other)),
                expected,
                "{one}, {other}"
            );
            assert_eq!(
                members(other).overlaps(&members(one)),
                expected,
                "{other}, {one}"
            );
        }
    }
}
