//! Who sends a request, and what the caller's own policies say about it.
//!
//! An *account* owns buckets and objects, and has keys that the operator creates. *Users* and
//! *roles* are the members of an account. They own nothing, and may only do what policies allow.
//! Temporary credentials stand for an account or a member, perhaps limited by a *session policy*.
//!
//! A *revision* counts the changes to the store's identities. Names can be reused, so a name in a
//! policy means the member that had it at the revision at which the policy was written.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use domain::tombstones::Holder;

use super::{Decision, Effect, Policy};
use crate::access::arn::account_number;
use crate::access::{AccessRequest, Budget};

/// Who sends a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A client without a signature.
    Anonymous,
    /// An account, with one of its own keys.
    Account(String),
    /// A member of an account, or temporary credentials.
    Within(Arc<Identity>),
    /// The holder of a verified OIDC token, who can only assume a role.
    Token(Arc<WebIdentity>),
}

/// A caller whose permissions can be fewer than those of its account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The name of the account.
    pub account: String,
    /// The user or role. `None` for temporary credentials of the account itself.
    pub member: Option<Arc<Member>>,
    /// The revisions at which the member has had each of its names.
    pub names: NameHistory,
    /// The policies of the member and of its groups.
    pub policies: Vec<Arc<NamedPolicy>>,
    /// The session of temporary credentials, or of a key that is limited by a policy. `None` for
    /// any other key.
    pub session: Option<Session>,
}

/// The revisions at which a name in a policy referred to this member: see [`domain::tombstones`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NameHistory {
    /// The revision from which the current name refers to this member.
    pub since: u64,
    /// The earlier names, each with the revisions at which it referred to this member.
    pub former: Vec<(String, Range<u64>)>,
}

/// A user or a role.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of IAM")]
pub struct Member {
    pub kind: MemberKind,
    pub name: String,
    pub path: String,
    pub id: String,
}

/// The kind of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberKind {
    /// A member with permanent access keys.
    User,
    /// A member that callers assume to get temporary credentials.
    Role,
}

/// The part of an identity that only temporary credentials and keys with a policy have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// The session name that the client has chosen.
    pub name: String,
    /// The session policy. If there is one, it must allow each request too.
    pub policy: Option<Policy>,
    /// Claims of the OIDC token for which the credentials were issued. A claim that the token
    /// lacks is missing or has no values.
    pub claims: BTreeMap<String, Vec<String>>,
}

/// A verified OIDC token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebIdentity {
    /// The account that has registered the token's OIDC provider.
    pub account: String,
    /// The URL of its issuer without the scheme.
    pub host: String,
    /// The revision since which `host` refers to this provider. Trust policies from before that
    /// revision refer to an earlier provider with the same host.
    pub since: u64,
    /// The token's claims. A nested claim is named by its path.
    pub claims: BTreeMap<String, Vec<String>>,
    /// Only the top-level claims, for trust policies that were saved before nested claims were
    /// supported. `None` if the token names a registered client id only in `azp`, and not in `aud`,
    /// because those older policies do not accept such a token.
    pub plain_claims: Option<BTreeMap<String, Vec<String>>>,
}

/// An identity policy with its label for messages.
#[derive(Debug, PartialEq, Eq)]
pub struct NamedPolicy {
    /// For example `the policy Logs of the group staff`.
    pub label: String,
    /// Its statements.
    pub policy: Policy,
}

/// The result of the caller's own policies for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::access) enum IdentityDecision<'a> {
    /// A statement denies the request.
    Denied(Source<'a>),
    /// The session policy does not allow the request.
    OutsideSession,
    /// No statement applies to the request.
    ImplicitDeny,
    /// A statement allows the request.
    Allowed(Source<'a>),
    /// The caller is no member, so it has the permissions of its account.
    OfAccount,
}

/// The statement that has decided a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Source<'a> {
    /// The name of the policy in messages.
    pub label: &'a str,
    /// The policy.
    pub policy: &'a Policy,
    /// The index of the statement.
    pub statement: usize,
}

impl Caller {
    /// Returns the account that owns what the caller creates. The caller may have fewer permissions
    /// than that account.
    pub fn account(&self) -> Option<&str> {
        match self {
            Self::Anonymous | Self::Token(_) => None,
            Self::Account(account) => Some(account),
            Self::Within(identity) => Some(&identity.account),
        }
    }

    /// Returns the user or role, if the caller is one.
    pub fn member(&self) -> Option<&Member> {
        self.identity()?.member.as_deref()
    }

    /// Returns the session, if the caller has temporary credentials or a key with a policy.
    pub fn session(&self) -> Option<&Session> {
        self.identity()?.session.as_ref()
    }

    /// Returns the policies of a member and of its groups.
    pub fn policies(&self) -> &[Arc<NamedPolicy>] {
        self.identity().map_or(&[], |identity| &identity.policies)
    }

    /// Returns the [optional OIDC claims](super::FURTHER_CLAIMS) that the caller's own policies
    /// use.
    pub fn further_claims(&self) -> BTreeSet<&'static str> {
        let limit = self.session().and_then(|session| session.policy.as_ref());
        let policies = self.policies().iter().map(|named| &named.policy);
        policies
            .chain(limit)
            .flat_map(Policy::further_claims)
            .collect()
    }

    /// Returns the name of the user, `ROLE/SESSION`, or the account. Empty without a key.
    pub fn name(&self) -> String {
        match (self.member(), self.session()) {
            (Some(role), Some(session)) if role.kind == MemberKind::Role => {
                format!("{}/{}", role.name, session.name)
            }
            (Some(member), _) => member.name.clone(),
            (None, _) => self.account().unwrap_or_default().into(),
        }
    }

    /// Returns whether the caller is a user or role without any policy.
    pub fn has_no_policies(&self) -> bool {
        let identity = self.identity();
        identity.is_some_and(|identity| identity.member.is_some() && identity.policies.is_empty())
    }

    /// Returns whether one of the caller's own statements allows an action, ignoring resources and
    /// conditions. If none does, no request for that action within the account is allowed.
    pub fn has_statement_for(&self, action: &str) -> bool {
        let allows = |policy: &Policy| {
            let mut statements = policy.statements().iter();
            statements.any(|statement| {
                statement.effect == Effect::Allow && statement.actions.has_action(action)
            })
        };
        let limit = self.session().and_then(|session| session.policy.as_ref());
        let policies = self.policies();
        self.account().is_some()
            && limit.is_none_or(allows)
            && (self.member().is_none() || policies.iter().any(|named| allows(&named.policy)))
    }

    /// Returns each range of revisions in which the member was called `name`.
    pub(super) fn tenures_of(
        &self,
        name: &str,
        budget: &Budget,
    ) -> impl Iterator<Item = Range<u64>> {
        let names = self.identity().map(|identity| &identity.names);
        let former = names.map_or(&[][..], |names| &names.former);
        budget.spend(8 * former.len());
        let present = self.member().zip(names);
        let present = present.map(|(member, names)| (&member.name, names.since..u64::MAX));
        let all = former
            .iter()
            .map(|(name, at)| (name, at.clone()))
            .chain(present);
        all.filter(move |entry| entry.0.eq_ignore_ascii_case(name))
            .map(|entry| entry.1)
    }

    fn identity(&self) -> Option<&Identity> {
        match self {
            Self::Within(identity) => Some(identity),
            _ => None,
        }
    }

    /// Returns `user/NAME` or `assumed-role/NAME/SESSION`, if the caller is a member.
    pub fn principal(&self) -> Option<String> {
        let member = self.member()?;
        Some(match (member.kind, self.session()) {
            (MemberKind::Role, Some(session)) => {
                format!("assumed-role/{}/{}", member.name, session.name)
            }
            _ => format!("{}{}{}", member.kind.name(), member.path, member.name),
        })
    }

    /// Returns the ARN of the user, the role or the account. `account` is its name or number.
    pub fn arn_in(&self, account: &str) -> String {
        match self.member() {
            None => format!("arn:aws:iam::{account}:root"),
            Some(it) => format!(
                "arn:aws:iam::{account}:{}{}{}",
                it.kind.name(),
                it.path,
                it.name
            ),
        }
    }

    /// Returns the value of `aws:userid`.
    pub fn id(&self) -> Option<String> {
        Some(match (self.member(), self.session()) {
            (None, _) => account_number(self.account()?),
            (Some(role), Some(session)) if role.kind == MemberKind::Role => {
                format!("{}:{}", role.id, session.name)
            }
            (Some(member), _) => member.id.clone(),
        })
    }

    /// Returns the values of a condition key about the caller, in a policy of the account `owner`.
    pub fn value(&self, key: &str, owner: &str) -> Option<Vec<String>> {
        if let Self::Token(token) = self {
            let claim = key.strip_prefix(token.host.as_str())?.strip_prefix(':')?;
            return token.claims.get(claim).cloned();
        }
        let one = |value: &str| Some(vec![value.to_string()]);
        match (key, self.member()) {
            // Any account can create a user "alice", who could then pass another account's
            // condition on that name. So the policies of other accounts see the account's name
            // instead of the user's name.
            ("aws:username", Some(member)) if self.account() == Some(owner) => {
                one(&member.name).filter(|_| member.kind == MemberKind::User)
            }
            ("aws:username", _) => one(self.account()?),
            ("aws:userid", _) => one(&self.id()?),
            ("aws:principalaccount", _) => one(&account_number(self.account()?)),
            ("aws:principalarn", _) => one(&self.arn_in(&account_number(self.account()?))),
            ("aws:principalisawsservice", _) => self.account().and(one("false")),
            ("aws:viaawsservice", _) => one("false"),
            ("aws:principaltype", None) => one(self.account().map_or("Anonymous", |_| "Account")),
            ("aws:principaltype", Some(member)) => one(match member.kind {
                MemberKind::User => "User",
                MemberKind::Role => "AssumedRole",
            }),
            _ => {
                let values = self.session()?.claims.get(key.strip_prefix("jwt:")?)?;
                (!values.is_empty()).then(|| values.clone())
            }
        }
    }

    /// Returns what the session policy and the identity policies say about a request.
    pub(in crate::access) fn own_permission(
        &self,
        access: &AccessRequest<'_, '_>,
    ) -> IdentityDecision<'_> {
        let Some(identity) = self.identity() else {
            return IdentityDecision::OfAccount;
        };
        let mut permission = match identity.member {
            Some(_) => IdentityDecision::ImplicitDeny,
            None => IdentityDecision::OfAccount,
        };
        for NamedPolicy { label, policy } in identity.policies.iter().map(|policy| &**policy) {
            let source = |statement| Source {
                label,
                policy,
                statement,
            };
            match policy.evaluate(access, &identity.account) {
                Decision::Deny(at) => return IdentityDecision::Denied(source(at)),
                Decision::Allow(at, _) if permission == IdentityDecision::ImplicitDeny => {
                    permission = IdentityDecision::Allowed(source(at));
                }
                Decision::Allow(..) | Decision::ImplicitDeny => {}
            }
        }

        let Some(policy) = self.session().and_then(|session| session.policy.as_ref()) else {
            return permission;
        };
        let label = "the session policy";
        match policy.evaluate(access, &identity.account) {
            Decision::Deny(statement) => IdentityDecision::Denied(Source {
                label,
                policy,
                statement,
            }),
            Decision::ImplicitDeny => IdentityDecision::OutsideSession,
            Decision::Allow(..) => permission,
        }
    }
}

impl WebIdentity {
    /// Returns `HOST:SUBJECT`, which identifies the token's subject across all providers.
    pub fn subject(&self) -> String {
        let subject = self.claims.get("sub").map(|values| values.concat());
        format!("{}:{}", self.host, subject.unwrap_or_default())
    }
}

impl IdentityDecision<'_> {
    /// Returns whether the caller's own policies permit the request, provided that its account may
    /// make it.
    pub fn is_given(self) -> bool {
        matches!(self, Self::Allowed(_) | Self::OfAccount)
    }
}

impl MemberKind {
    /// Returns the name of this kind in an ARN.
    pub fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Role => "role",
        }
    }

    /// Returns the corresponding kind in tombstones, the records of deleted and renamed names.
    pub fn holder(self) -> Holder {
        match self {
            Self::User => Holder::User,
            Self::Role => Holder::Role,
        }
    }

    /// The reverse of [`Self::name`].
    pub fn parse(name: &str) -> Option<Self> {
        [Self::User, Self::Role]
            .into_iter()
            .find(|kind| kind.name() == name)
    }
}
