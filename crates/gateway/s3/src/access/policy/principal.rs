//! Principals: the callers that a statement of a bucket policy or a trust policy is about.

use super::caller::{Caller, MemberKind};
use super::document::{Pairs, RawPrincipal, strings};
use super::{Kind, malformed};
use crate::access::arn::{Arn, is_account};
use crate::wire::error::{Result, S3Error};

/// Accounts are given by their name or their number.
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
    /// It names the caller's account. A user of it still needs a right of its own.
    AsAccount,
    /// It is for all callers.
    AsAnybody,
    /// It names the user, the role or the provider.
    ByName,
}

impl Principal {
    /// Returns how it is about a caller, if it is.
    pub fn means(&self, caller: &Caller) -> Option<PrincipalMatch> {
        let is_own = |account: &str| caller.account().is_some_and(|it| is_account(it, account));
        match (self, caller) {
            (Self::Provider { account, host }, Caller::Token(token)) => {
                let is_meant = *host == token.host && is_account(&token.account, account);
                is_meant.then_some(PrincipalMatch::ByName)
            }
            // `*` in a trust policy means those with a key, and not all users of all providers.
            (Self::Provider { .. }, _) | (_, Caller::Token(_)) => None,
            (Self::All, _) => Some(PrincipalMatch::AsAnybody),
            (Self::Account(account), _) => is_own(account).then_some(PrincipalMatch::AsAccount),
            (
                Self::Member {
                    account,
                    kind,
                    name,
                },
                _,
            ) => {
                let member = caller.member()?;
                let is_meant = member.kind == *kind && member.name.eq_ignore_ascii_case(name);
                (is_meant && is_own(account)).then_some(PrincipalMatch::ByName)
            }
        }
    }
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
                // Only bucket policies have the older meaning of `user/NAME`.
                "AWS" => with_key(&name, is_member).filter(|it| {
                    kind == Kind::Bucket
                        || !name.contains('/')
                        || matches!(it, Principal::Member { .. })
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
    // Otherwise, `user/*` would be an account with the name `*`.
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

    // Without a known account before it, `user/alice` is the account alice.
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
