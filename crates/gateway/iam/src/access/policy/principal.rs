//! Principals: the callers that a statement of a bucket policy or a trust policy is about.

use std::cell::LazyCell;

use domain::tombstones::Holder;
use s3_wire::error::{Result, S3Error};

use super::caller::{Caller, MemberKind};
use super::document::{Effect, Pairs, RawPrincipal, strings};
use super::{Kind, malformed};
use crate::access::AccessRequest;
use crate::access::arn::{Arn, account_number, is_number};

/// A principal. Its account is given by name or by number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Principal {
    All,
    /// An account with its users and roles.
    Account(String),
    /// A user or a role. The path in its ARN is not compared, because names are unique.
    Member {
        account: String,
        kind: MemberKind,
        name: String,
    },
    /// The holders of tokens of an OIDC provider. `host` is its URL without the scheme.
    Provider {
        account: String,
        host: String,
    },
}

/// The ways in which a statement can be about a caller, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PrincipalMatch {
    /// The statement names the caller's account. A user in that account still needs a permission of
    /// its own.
    AsAccount,
    /// The statement applies to all callers.
    AsAnybody,
    /// The statement names the user, the role or the provider.
    ByName,
}

/// The name of a user, role or provider in a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Name<'a> {
    /// The name or the number of its account.
    pub account: &'a str,
    /// Whether it names a user, a role or a provider.
    pub holder: Holder,
    /// The name in any case, or the host of a provider.
    pub name: &'a str,
}

impl Principal {
    /// Returns the principal's name, if another identity could later reuse that name.
    pub fn name(&self) -> Option<Name<'_>> {
        let (account, holder, name) = match self {
            Self::All | Self::Account(_) => return None,
            Self::Member {
                account,
                kind,
                name,
            } => (account, kind.holder(), name),
            Self::Provider { account, host } => (account, Holder::Provider, host),
        };
        Some(Name {
            account,
            holder,
            name,
        })
    }
}

/// Returns the strongest way in which one of the principals of a statement is about the caller.
///
/// A name can be reused after its identity was deleted or renamed. For the principal at an index,
/// `written_at` returns the *revision* (a counter of changes to identities) at which its name was
/// written. An `Allow` applies only to the identity that had the name at that revision. A `Deny`
/// also applies to all later identities with that name.
pub(super) fn best_match(
    principals: &[Principal],
    effect: Effect,
    access: &AccessRequest<'_, '_>,
    written_at: &dyn Fn(usize) -> u64,
) -> Option<PrincipalMatch> {
    let caller = access.caller;
    let own = match caller {
        Caller::Token(token) => Some(&*token.account),
        _ => caller.account(),
    };
    // The account number is a hash, so compute it lazily and at most once.
    let number = LazyCell::new(|| {
        access.budget.spend(512);
        own.map(account_number)
    });
    let is_own = |account: &str| {
        own == Some(account) || is_number(account) && number.as_deref() == Some(account)
    };

    let means = |(nth, principal): (usize, &Principal)| match (principal, caller) {
        (Principal::Provider { account, host }, Caller::Token(token)) => {
            let is_bound = effect == Effect::Deny || token.since <= written_at(nth);
            (*host == token.host && is_own(account) && is_bound).then_some(PrincipalMatch::ByName)
        }
        // `*` in a trust policy means all callers with an access key, but not the holders of OIDC
        // tokens.
        (Principal::Provider { .. }, _) | (_, Caller::Token(_)) => None,
        (Principal::All, _) => Some(PrincipalMatch::AsAnybody),
        (Principal::Account(account), _) => is_own(account).then_some(PrincipalMatch::AsAccount),
        (
            Principal::Member {
                account,
                kind,
                name,
            },
            _,
        ) => {
            caller.member().filter(|member| member.kind == *kind)?;
            let mut tenures = caller.tenures_of(name, access.budget);
            let is_meant = tenures.any(|revisions| match effect {
                Effect::Allow => revisions.contains(&written_at(nth)),
                Effect::Deny => written_at(nth) < revisions.end,
            });
            (is_meant && is_own(account)).then_some(PrincipalMatch::ByName)
        }
    };
    access.budget.spend(16 * principals.len());
    principals.iter().enumerate().filter_map(means).max()
}

/// Parses `"*"`, `{"AWS": NAMES}`, or in a trust policy `{"Federated": PROVIDERS}`. `is_member`
/// tells whether an ARN names a user or role within an account.
pub(super) fn parse(
    raw: RawPrincipal,
    kind: Kind,
    is_member: &dyn Fn(&Arn<'_>) -> bool,
) -> Result<Vec<Principal>> {
    let pairs = match raw {
        RawPrincipal::All(all) if all == "*" => return Ok(vec![Principal::All]),
        RawPrincipal::All(other) => return Err(invalid(&other)),
        RawPrincipal::Named(Pairs(pairs)) if pairs.is_empty() => return Err(invalid("{}")),
        RawPrincipal::Named(Pairs(pairs)) => pairs,
    };
    let mut principals = Vec::new();
    for (group, names) in pairs {
        for name in strings(names).ok_or_else(|| invalid(&group))? {
            let principal = match group.as_str() {
                // Before accounts had users, `user/NAME` meant the account NAME. Only a bucket
                // policy can still have that meaning.
                "AWS" => with_key(&name, is_member).filter(|principal| {
                    kind == Kind::Bucket
                        || !name.contains('/')
                        || matches!(principal, Principal::Member { .. })
                }),
                "Federated" if kind == Kind::Trust => provider(&name),
                _ => return Err(invalid(&group)),
            };
            principals.push(principal.ok_or_else(|| invalid(&name))?);
        }
    }
    Ok(principals)
}

fn with_key(text: &str, is_member: &dyn Fn(&Arn<'_>) -> bool) -> Option<Principal> {
    if text == "*" {
        return Some(Principal::All);
    }
    // Refuse wildcards. Otherwise, `user/*` would be read as an account with the name `*`.
    if text.contains(['*', '?']) {
        return None;
    }
    let Some(rest) = text.strip_prefix("arn:") else {
        return Some(Principal::Account(text.into()));
    };
    if let Some(arn) = Arn::parse(text)
        && let Some(kind) = MemberKind::parse(arn.kind)
        && is_member(&arn)
    {
        return Some(Principal::Member {
            account: arn.account.into(),
            kind,
            name: arn.name().into(),
        });
    }

    // If the ARN does not name a member of a known account, `user/alice` has its older meaning: the
    // account alice.
    let root = rest.strip_prefix("aws:iam::");
    let root = root.and_then(|rest| rest.strip_suffix(":root"));
    let user = rest.rsplit_once("user/").map(|(_, name)| name);
    let name = root.or(user).filter(|name| !name.is_empty())?;
    Some(Principal::Account(name.into()))
}

fn provider(text: &str) -> Option<Principal> {
    let arn =
        Arn::parse(text).filter(|arn| arn.kind == "oidc-provider" && !arn.account.is_empty())?;
    Some(Principal::Provider {
        account: arn.account.into(),
        host: arn.rest.into(),
    })
}

fn invalid(what: &str) -> S3Error {
    malformed(format!(
        "the Principal {what} is not supported; expected \"*\" or {{\"AWS\": ARN}}, with the \
         ARN of an account, a user or a role"
    ))
}
