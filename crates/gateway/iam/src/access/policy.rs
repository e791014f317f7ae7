//! Policies: statements that allow or deny actions, with conditions.
//!
//! The language is that of AWS, without the parts that need its other services. Whatever is not
//! supported is refused when the policy is set. A policy that ignored a condition would allow more
//! than its author wanted.
//!
//! | Kind | Belongs to | Says |
//! |---|---|---|
//! | bucket policy | a bucket | who may do what in it |
//! | identity policy | a user, group, role or session | what its holder may do |
//! | trust policy | a role | who may assume it |

mod actions;
mod binding;
mod bucket_patterns;
pub mod caller;
mod condition;
mod denials;
mod document;
mod keys;
mod prefixes;
mod principal;
mod shape;
mod statement;
mod template;

use std::cell::RefCell;

use serde::{Deserialize, Serialize};

pub use self::actions::{
    READER_ACTIONS, WRITER_ACTIONS, bucket_actions, names_action, s3_action, with_version,
    without_version,
};
pub use self::binding::{Binding, Names};
use self::condition::Condition;
use self::document::{Document, Effect};
pub use self::keys::{
    CLIENT_ALGORITHM, ENCRYPTION, FURTHER_CLAIMS, KMS_KEY, SESSION_CLAIMS, has_value, is_key,
};
use self::principal::Principal;
pub use self::principal::{Name, PrincipalMatch};
use self::statement::Statement;
use self::template::Template;
use super::AccessRequest;
use super::arn::{Arn, is_account};
use s3_wire::error::{Code, Result, S3Error};

/// The longest policy, in bytes.
pub const MAX_BYTES: usize = 20 << 10;

/// Maximum total number of wildcards and variables in those patterns of a policy that contain `?`
/// or a variable. Matching each one can take a pass over a string of the request, such as the
/// object key.
const MAX_SPECIAL: usize = 256;

/// Beginning of the `Sid` of the statements that `kvfs bucket access` and the console write.
pub const MANAGED_SID: &str = "kvfs-";

/// Returns whether a statement was written by `kvfs bucket access --read public`, or by the setting
/// `KVFS_BUCKETS=NAME:public`. `kvfs bucket access --remove public` removes only these statements.
pub fn is_managed_public(statement: &serde_json::Value, bucket: &str) -> bool {
    let of_setting = serde_json::json!({
        "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
        "Resource": format!("arn:aws:s3:::{bucket}/*"),
    });
    statement["Sid"] == *format!("{MANAGED_SID}public") || *statement == of_setting
}

/// Returns the value of the header [`s3_wire::plans::access::OLD_POLICY`] for the text of a policy.
pub fn digest(text: Option<&str>) -> String {
    domain::ChunkId::of(text.unwrap_or_default().as_bytes()).to_hex()
}

/// A stored bucket policy can have extra lines that say which identities its principals refer to.
/// This character separates those lines from the JSON text. JSON cannot contain it, so an older
/// gateway finds such a policy invalid and denies everything, instead of misreading its principals.
const AFTER_MEMBERS: char = '\0';

/// A policy. It is stored as the text that its author has written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Policy {
    text: String,
    /// The principal ARNs of a bucket policy that named a user or role of a known account when the
    /// policy was set. Any other ARN has its older meaning, in which
    /// `arn:aws:iam::ANYTHING:user/alice` is the account alice.
    members: Vec<String>,
    bindings: Vec<Binding>,
    /// `None` if the stored text cannot be parsed. The text was valid when it was set, so a newer
    /// release may have written it.
    statements: Option<Vec<Statement>>,
}

/// The kind of a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the table above explains them")]
pub enum Kind {
    Bucket,
    Identity,
    Trust,
}

/// The result of a policy for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The statement at this index denies the request.
    Deny(usize),
    /// The statement at this index allows the request, and no statement denies it.
    Allow(usize, PrincipalMatch),
    /// No statement applies to the request.
    ImplicitDeny,
}

impl From<String> for Policy {
    /// Reads a stored bucket policy.
    fn from(stored: String) -> Self {
        let (head, text) = stored.split_once(AFTER_MEMBERS).unwrap_or(("", &stored));
        let members = head.lines().filter(|line| binding::parse(line).is_none());
        let members: Vec<String> = members.map(String::from).collect();
        let is_member = |arn: &Arn<'_>| members.iter().any(|member| member == arn.text);
        Self {
            statements: parse(text, Kind::Bucket, &is_member).ok(),
            text: text.into(),
            members,
            bindings: head.lines().filter_map(binding::parse).collect(),
        }
    }
}

impl From<Policy> for String {
    fn from(policy: Policy) -> Self {
        let mut head = policy.members;
        head.extend(policy.bindings.iter().map(binding::line));
        if head.is_empty() {
            return policy.text;
        }
        format!("{}{AFTER_MEMBERS}{}", head.join("\n"), policy.text)
    }
}

impl Policy {
    /// Parses a bucket policy that names only accounts.
    pub fn parse(text: String) -> Result<Self> {
        Self::for_bucket(text, None, &|_| false)
    }

    /// Parses a bucket policy that replaces `old`, and refuses any element that kvfs does not
    /// support. `is_member` tells whether a new ARN names a user or role. ARNs that `old` already
    /// contains keep their meaning.
    pub fn for_bucket(
        text: String,
        old: Option<&Policy>,
        is_member: &dyn Fn(&Arn<'_>) -> bool,
    ) -> Result<Self> {
        let members = RefCell::new(Vec::new());
        let note = |arn: &Arn<'_>| {
            let found = match old.filter(|old| old.text.contains(&format!("\"{}\"", arn.text))) {
                Some(old) => old.members.iter().any(|member| member == arn.text),
                None => is_member(arn),
            };
            if found {
                members.borrow_mut().push(arn.text.to_string());
            }
            found
        };
        Ok(Self {
            statements: Some(parse(&text, Kind::Bucket, &note)?),
            members: members.into_inner(),
            bindings: Vec::new(),
            text,
        })
    }

    /// Parses an identity policy or a trust policy.
    pub fn of_kind(kind: Kind, text: &str) -> Result<Self> {
        let statements = parse(text, kind, &|arn| !arn.account.is_empty());
        let statements = statements
            .map_err(|error| S3Error::new(Code::MalformedPolicyDocument, error.message))?;
        Ok(Self {
            text: text.into(),
            members: Vec::new(),
            bindings: Vec::new(),
            statements: Some(statements),
        })
    }

    /// Reads a stored identity policy or trust policy. An invalid one denies everything.
    pub fn stored(kind: Kind, text: &str) -> Self {
        Self::of_kind(kind, text).unwrap_or_else(|_| Self {
            text: text.into(),
            members: Vec::new(),
            bindings: Vec::new(),
            statements: None,
        })
    }

    /// Returns the document as its author has written it.
    pub fn text(&self) -> &str {
        &self.text
    }

    fn statements(&self) -> &[Statement] {
        self.statements.as_deref().unwrap_or_default()
    }

    /// Fails if a resource without wildcards is neither `bucket` nor an object in it.
    pub fn check_resources(&self, bucket: &str) -> Result<()> {
        let own = format!("arn:aws:s3:::{bucket}");
        let statements = self.statements().iter();
        for resource in statements.flat_map(|statement| &statement.resources.patterns) {
            let is_own = resource
                .text()
                .strip_prefix(&own)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
            if !is_own && resource.is_exact() {
                let resource = resource.text();
                return Err(malformed(format!("{resource} is not in this bucket")));
            }
        }
        Ok(())
    }

    /// Returns what the policy of the account `owner` says about a request. An invalid policy
    /// denies everything, and so does one whose evaluation exceeds the request's work limit.
    pub(super) fn evaluate(&self, access: &AccessRequest<'_, '_>, owner: &str) -> Decision {
        let Some(statements) = &self.statements else {
            return Decision::Deny(0);
        };
        let values = |key: &str, any_case| {
            let of_caller = access.caller.value(key, owner);
            let found = of_caller.or_else(|| (access.values)(key, any_case));
            let bytes: usize = found.iter().flatten().map(String::len).sum();
            access.budget.spend(256 + bytes);
            found
        };
        let mut decision = Decision::ImplicitDeny;
        for (at, statement) in statements.iter().enumerate() {
            let meant = statement.applies(access, &values, &|nth| self.written_at(at, nth));
            match (meant, decision) {
                _ if access.budget.is_spent() => return Decision::Deny(at),
                (None, _) => {}
                (Some(_), _) if statement.effect == Effect::Deny => return Decision::Deny(at),
                (Some(meant), Decision::Allow(_, known)) if known >= meant => {}
                (Some(meant), _) => decision = Decision::Allow(at, meant),
            }
        }
        decision
    }

    /// Describes the statement at an index for messages, as in `statement 2 ("Logs")`.
    pub fn describe(&self, at: usize) -> String {
        match self.statements().get(at).map(|statement| &statement.sid) {
            None => "the unreadable text".into(),
            Some(None) => format!("statement {}", at + 1),
            Some(Some(sid)) => format!("statement {} ({sid:?})", at + 1),
        }
    }

    /// Returns the JSON of the statement at an index.
    pub fn json_of(&self, at: usize) -> Option<String> {
        let document: serde_json::Value = serde_json::from_str(&self.text).ok()?;
        let all = document.get("Statement")?;
        Some(all.get(at).unwrap_or(all).to_string())
    }

    /// Returns whether `kvfs bucket access` or the console has written one of the statements.
    pub fn is_managed(&self) -> bool {
        let mut sids = self
            .statements()
            .iter()
            .filter_map(|statement| statement.sid.as_ref());
        sids.any(|sid| sid.starts_with(MANAGED_SID))
    }

    /// Returns whether a statement is about the OIDC provider with this host.
    pub fn names_provider(&self, name: &str) -> bool {
        let mut principals = self
            .statements()
            .iter()
            .flat_map(|statement| &statement.principals);
        principals.any(
            |principal| matches!(principal, Principal::Provider { host, .. } if **host == *name),
        )
    }

    /// Returns the claims of the OIDC provider with this host that the conditions test.
    pub fn tested_claims<'a>(&'a self, host: &'a str) -> impl Iterator<Item = &'a str> {
        let statements = self.statements().iter();
        let conditions = statements.flat_map(|statement| &statement.conditions);
        conditions.filter_map(move |condition| condition.key.strip_prefix(host)?.strip_prefix(':'))
    }

    /// Returns whether a statement is about this account, or about a user or role of it.
    pub fn names(&self, name: &str) -> bool {
        let mut principals = self
            .statements()
            .iter()
            .flat_map(|statement| &statement.principals);
        principals.any(|principal| match principal {
            Principal::Account(it) | Principal::Member { account: it, .. } => is_account(name, it),
            Principal::All | Principal::Provider { .. } => false,
        })
    }

    /// Returns each of the [`FURTHER_CLAIMS`] that a condition or a variable uses.
    fn further_claims(&self) -> impl Iterator<Item = &'static str> {
        let used = self.statements().iter().flat_map(|statement| {
            let conditions = statement.conditions.iter();
            let of_conditions = conditions.map(|condition| condition.key.as_str());
            of_conditions.chain(statement.templates().flat_map(Template::variables))
        });
        used.filter_map(keys::further_claim)
    }

    /// Returns whether the policy gives a permission to the public.
    pub fn is_public(&self) -> bool {
        self.statements().iter().any(|statement| {
            statement.effect == Effect::Allow
                && statement.principals.contains(&Principal::All)
                && !statement.conditions.iter().any(Condition::limits_callers)
        })
    }
}

fn parse(text: &str, kind: Kind, is_member: &dyn Fn(&Arn<'_>) -> bool) -> Result<Vec<Statement>> {
    if text.len() > MAX_BYTES {
        return Err(malformed(format!("it is longer than {MAX_BYTES} bytes")));
    }
    let document: Document =
        serde_json::from_str(text).map_err(|_| malformed(shape::problem(text)))?;
    // kvfs always expands `${…}` as a variable, but the first version of the language treats it as
    // ordinary text. So a policy that contains it must not name another version.
    match document.version.as_deref() {
        None | Some("2012-10-17") => {}
        Some(_) if !text.contains("${") && kind == Kind::Bucket => {}
        Some("2008-10-17") if !text.contains("${") => {}
        Some(other) => {
            return Err(malformed(format!(
                "Version is {other}; expected 2012-10-17"
            )));
        }
    }

    let statements = document.statement.into_vec()?.into_iter();
    let statements = statements
        .zip(1..)
        .map(|(raw, number)| Statement::check(raw, number, kind, is_member));
    let statements = statements.collect::<Result<Vec<_>>>()?;
    let templates = statements.iter().flat_map(Statement::templates);
    if templates.map(Template::special_pieces).sum::<usize>() > MAX_SPECIAL {
        let what = format!("its texts with ? or variables have more than {MAX_SPECIAL} wildcards");
        return Err(malformed(what));
    }
    Ok(statements)
}

fn malformed(what: String) -> S3Error {
    S3Error::new(
        Code::MalformedPolicy,
        format!("The policy is malformed: {what}."),
    )
}

#[cfg(test)]
mod tests;
