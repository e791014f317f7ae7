//! Statements: what each kind of policy requires of them, and when they apply.

use s3_wire::error::Result;

use super::actions::{self, On, actions_of, is_named};
use super::condition::Condition;
use super::document::{Effect, RawStatement, either};
use super::principal::{self, Principal, PrincipalMatch};
use super::template::Template;
use super::{Kind, keys, malformed};
use crate::access::arn::{Arn, with_account_number};
use crate::access::{AccessRequest, Case, Values};

/// The actions that a trust policy can name. `sts:TagSession` has no effect, but is accepted
/// because templates for Kubernetes often contain it.
const TRUST_ACTIONS: [&str; 3] = [
    "sts:AssumeRole",
    "sts:AssumeRoleWithWebIdentity",
    "sts:TagSession",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Statement {
    pub sid: Option<String>,
    pub effect: Effect,
    /// Empty in an identity policy, which applies to the identities that it is attached to.
    pub principals: Vec<Principal>,
    /// The action patterns, in lower case.
    pub actions: List,
    /// The S3 actions that `actions` matches, precomputed so that a request need not compare
    /// patterns.
    s3_actions: Vec<&'static str>,
    pub resources: List,
    pub conditions: Vec<Condition>,
}

/// The patterns of `Action` or `Resource`, or of `NotAction` or `NotResource`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct List {
    pub patterns: Vec<Template>,
    pub is_negated: bool,
}

impl Statement {
    /// Validates and converts a statement of a policy of this `kind`. `number` is its position, for
    /// error messages.
    pub fn check(
        raw: RawStatement,
        number: usize,
        kind: Kind,
        is_member: &dyn Fn(&Arn<'_>) -> bool,
    ) -> Result<Self> {
        let missing = |field| malformed(format!("statement {number} has no {field}"));
        let principals = match (raw.principal, kind) {
            (None, Kind::Identity) => Vec::new(),
            (None, _) => return Err(missing("Principal")),
            (Some(_), Kind::Identity) => {
                let what = "the policy of a user, group or role cannot have a Principal";
                return Err(malformed(what.into()));
            }
            (Some(raw), _) => principal::parse(raw, kind, is_member)?,
        };
        let key_of = |key: &str| keys::spelling(key, kind, &principals);

        let actions = either("Action", raw.action, raw.not_action)?;
        let actions = actions.ok_or_else(|| missing("Action"))?;
        let actions = List::of(actions, |text| action(text, kind))?;
        let usable =
            actions::checked().filter(|action| action.1 != On::Account || kind == Kind::Identity);
        let s3_actions = usable.map(|(action, _)| action);
        let s3_actions: Vec<_> = s3_actions
            .filter(|action| actions.has_action(action))
            .collect();

        let resources = match (either("Resource", raw.resource, raw.not_resource)?, kind) {
            (None, Kind::Trust) => List::everything(),
            (Some(_), Kind::Trust) => {
                return Err(malformed("a trust policy cannot have a Resource".into()));
            }
            (Some(list), _) => List::of(list, |text| resource(text, kind, &key_of))?,
            (None, Kind::Identity) if actions.is_for_other_stores() => List::default(),
            (None, _) => return Err(missing("Resource")),
        };

        let mut conditions = Vec::new();
        for (operator, values) in raw.condition.0 {
            for (key, expected) in values.0 {
                let condition = Condition::check(&operator, &key, expected, &key_of)?;
                let has_value = |action: &&str| keys::has_value(action, &condition.key);
                if s3_actions
                    .iter()
                    .any(|action| actions::is_validated(action))
                    && !s3_actions.iter().any(has_value)
                {
                    return Err(malformed(format!("no action of the statement has {key}")));
                }
                // The author of a Deny relies on it for each action that is named without a
                // wildcard. So the condition must be able to match for each of these actions.
                let named = actions
                    .patterns
                    .iter()
                    .filter(|pattern| pattern.is_exact() && !actions.is_negated);
                if kind == Kind::Identity
                    && raw.effect == Effect::Deny
                    && condition.needs_a_match()
                    && let Some((action, _)) = named
                        .flat_map(actions_of)
                        .find(|action| !has_value(&action.0))
                {
                    return Err(malformed(format!(
                        "{action} has no {key}, so the Deny would never apply to it"
                    )));
                }
                conditions.push(condition);
            }
        }

        let statement = Self {
            sid: raw.sid.filter(|sid| !sid.is_empty()),
            effect: raw.effect,
            principals,
            actions,
            s3_actions,
            resources,
            conditions,
        };
        statement.check_claims()?;
        Ok(statement)
    }

    /// Returns how the statement's principals match the caller, or `None` if the statement does not
    /// apply to the request. Names can be reused, so each principal's name is looked up at a
    /// *revision*, a counter of changes to identities. `written_at` returns that revision for a
    /// principal's index.
    pub fn applies(
        &self,
        access: &AccessRequest<'_, '_>,
        values: Values<'_>,
        written_at: &dyn Fn(usize) -> u64,
    ) -> Option<PrincipalMatch> {
        let budget = access.budget;
        let has_action = if access.action.starts_with("s3:") {
            budget.spend(16 + self.s3_actions.len()) && self.s3_actions.contains(&access.action)
        } else {
            budget.spend(128 * self.actions.patterns.len())
                && self.actions.has_action(access.action)
        };
        if !has_action {
            return None;
        }
        let meant = if self.principals.is_empty() {
            PrincipalMatch::ByName
        } else {
            principal::best_match(&self.principals, self.effect, access, written_at)?
        };

        if matches!(access.case, Case::Best | Case::Worst) {
            return self.counts_for_prefix(access, values).then_some(meant);
        }

        // A variable without a value matches nothing, unless that would make a `NotResource` grant
        // access.
        let if_unknown = self.resources.is_negated && self.effect == Effect::Allow;
        let hits = |template: &Template| {
            template.judge_values(self.resources_restrict(), values, budget, &|values| {
                template
                    .matches(access.resource, values, budget)
                    .unwrap_or(if_unknown)
            })
        };
        let has_resource = self.resources.patterns.iter().any(hits) != self.resources.is_negated;
        let holds = |condition: &Condition| {
            let is_unknown = |key: &str| {
                key.starts_with("s3:existingobjecttag/")
                    || key == "s3:versionid"
                        && access.action == "s3:DeleteObjectVersion"
                        && values(key, false).is_none()
            };
            if access.case == Case::AnyTags && is_unknown(&condition.key) {
                return self.effect == Effect::Deny;
            }
            condition.holds(values, self.effect, budget)
        };
        (has_resource && self.conditions.iter().all(holds)).then_some(meant)
    }

    /// Returns whether a resource that matches a pattern of the statement gets less access.
    pub fn resources_restrict(&self) -> bool {
        self.resources.is_negated == (self.effect == Effect::Allow)
    }

    /// Returns whether another statement differs from this one only in its principals or its `Sid`.
    pub fn has_same_permission(&self, other: &Self) -> bool {
        self.effect == other.effect
            && self.actions == other.actions
            && self.resources == other.resources
            && self.conditions == other.conditions
    }

    /// Returns all texts of the statement that can have wildcards or variables.
    pub fn templates(&self) -> impl Iterator<Item = &Template> {
        let expected = self
            .conditions
            .iter()
            .flat_map(|condition| &condition.expected);
        self.resources.patterns.iter().chain(expected)
    }

    /// Refuses a statement that trusts every token of a provider, because a public provider issues
    /// tokens to anybody.
    fn check_claims(&self) -> Result<()> {
        let is_on_claim =
            |condition: &Condition| keys::is_claim(&condition.key) && condition.needs_a_match();
        if self.effect == Effect::Deny || self.conditions.iter().any(is_on_claim) {
            return Ok(());
        }
        self.principals
            .iter()
            .try_for_each(|principal| match principal {
                Principal::Provider { host, .. } => Err(malformed(format!(
                    "a statement for {host} needs a Condition on a claim, such as {host}:sub"
                ))),
                _ => Ok(()),
            })
    }
}

impl List {
    fn of(
        (texts, is_negated): (Vec<String>, bool),
        parse: impl Fn(&str) -> Result<Template>,
    ) -> Result<Self> {
        let patterns = texts.iter().map(|text| parse(text));
        Ok(Self {
            patterns: patterns.collect::<Result<_>>()?,
            is_negated,
        })
    }

    fn everything() -> Self {
        Self {
            patterns: Vec::new(),
            is_negated: true,
        }
    }

    pub fn has_action(&self, action: &str) -> bool {
        self.patterns
            .iter()
            .any(|pattern| is_named(action, pattern))
            != self.is_negated
    }

    /// Returns whether all actions are MinIO's `admin:` or `kms:` actions. MinIO's policies give
    /// those no `Resource`, so such a statement is accepted without one.
    fn is_for_other_stores(&self) -> bool {
        let is_other = |pattern: &Template| {
            ["admin:", "kms:"]
                .iter()
                .any(|s| pattern.text().starts_with(s))
        };
        !self.is_negated && self.patterns.iter().all(is_other)
    }
}

fn action(text: &str, kind: Kind) -> Result<Template> {
    let pattern = Template::parse(&text.to_ascii_lowercase(), true, &|_| None)?;
    let is_valid = match kind {
        Kind::Bucket => {
            actions::known().any(|action| action.1 != On::Account && is_named(action.0, &pattern))
        }
        Kind::Trust => TRUST_ACTIONS
            .iter()
            .any(|action| is_named(action, &pattern)),
        // Policies from other stores name actions that kvfs lacks. Such actions match nothing.
        Kind::Identity => {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-*?".contains(&byte);
            let is_word = |word: &str| !word.is_empty() && word.bytes().all(is_allowed);
            let parts = text.split_once(':');
            text == "*" || parts.is_some_and(|(service, name)| is_word(service) && is_word(name))
        }
    };
    if !is_valid {
        return Err(malformed(format!("there is no action {text}")));
    }
    Ok(pattern)
}

fn resource(text: &str, kind: Kind, key_of: &dyn Fn(&str) -> Option<String>) -> Result<Template> {
    const S3: &str = "arn:aws:s3:::";
    // Accept only the known ARN prefixes, because a typo in the prefix would make a Deny match
    // nothing.
    let is_wide = text
        .split_once('*')
        .is_some_and(|(start, _)| S3.starts_with(start));
    let is_other_service = match text.splitn(4, ':').collect::<Vec<_>>()[..] {
        ["arn", "aws", "iam", _] => text.starts_with("arn:aws:iam::"),
        ["arn", "aws", service, _] => !service.is_empty() && !service.eq_ignore_ascii_case("s3"),
        ["arn", "minio", ..] => true,
        _ => false,
    };
    let is_valid = text == "*"
        || text.starts_with(S3)
        || kind == Kind::Identity && (is_wide || is_other_service);
    let pattern = with_account_number(text)
        .filter(|_| is_valid)
        .ok_or_else(|| {
            malformed(format!(
                "invalid Resource {text}; expected {S3}… or arn:aws:iam::ACCOUNT:…"
            ))
        })?;
    Template::parse(&pattern, true, key_of)
}
