//! The policy that limits temporary credentials: the statements in `Policy`, together with those of
//! the managed policies in `PolicyArns`.
//!
//! A session token names managed policies by their ids, and does not contain their text. So the
//! token's holder cannot read that text, a new default version applies at once, and a new policy
//! that reuses an old name does not apply.

use s3_wire::error::Result;
use serde_json::{Value, json};

use super::directory::Account;
use super::parameters::{invalid, shown};
use super::request::{Request, at_most};
use crate::access::arn::{Arn, is_account};
use crate::access::policy::{Kind, Policy};

/// The longest `Policy`, in bytes. Each request carries it in a header.
const MAX_INLINE_BYTES: usize = 4 << 10;

/// Maximum number of managed policies, as in AWS.
const MAX_MANAGED: usize = 10;

/// The name of a managed policy in its account, and its id.
pub(super) type Reference = (String, String);

/// Returns the policies that a request for credentials of an account names.
pub(super) fn requested<'a>(
    request: &Request<'a>,
    account: &str,
) -> Result<(&'a str, Vec<Reference>)> {
    let inline = request.parameters.get("Policy").unwrap_or_default();
    if inline.len() > MAX_INLINE_BYTES {
        return Err(invalid(format!(
            "Policy is longer than {MAX_INLINE_BYTES} bytes."
        )));
    }
    if !inline.is_empty() {
        Policy::of_kind(Kind::Identity, inline)?;
    }

    let arns = request.parameters.list("PolicyArns", ".arn");
    at_most(arns.len(), MAX_MANAGED, "policies in PolicyArns")?;
    let known = request.directory.account(account);
    let find = |text: &str| {
        let arn = Arn::parse(text).filter(|arn| arn.kind == "policy")?;
        let name = match arn.account {
            "aws" => format!("aws/{}", arn.rest),
            owner if owner.is_empty() || is_account(account, owner) => arn.name().into(),
            _ => return None,
        };
        let name = name.to_ascii_lowercase();
        let id = known.policy(&name)?.managed.id.clone();
        Some((name, id))
    };
    let unknown = |text| {
        invalid(format!(
            "PolicyArns has {}; expected a policy of the account {account}.",
            shown(text)
        ))
    };
    let managed = arns
        .into_iter()
        .map(|text| find(text).ok_or_else(|| unknown(text)));
    let managed = managed.collect::<Result<Vec<_>>>()?;

    // The inline and the managed policies together must not exceed the limits of one policy.
    if !managed.is_empty() {
        Policy::of_kind(
            Kind::Identity,
            &text(known, inline, &managed).unwrap_or_default(),
        )?;
    }
    Ok((inline, managed))
}

/// Returns one policy with all statements, or an empty text if there are none. Returns `None` if a
/// managed policy is gone, because that policy may have had a `Deny`.
pub(super) fn text(account: &Account, inline: &str, managed: &[Reference]) -> Option<String> {
    if managed.is_empty() {
        return Some(inline.into());
    }
    let mut texts = Vec::from_iter(Some(inline).filter(|text| !text.is_empty()));
    for (name, id) in managed {
        let policy = Some(&account.policy(name)?.managed).filter(|policy| policy.id == *id)?;
        texts.push(&policy.versions.get(&policy.default)?.1);
    }

    let mut statements = Vec::new();
    for text in texts {
        let mut document: Value = serde_json::from_str(text).ok()?;
        match document.get_mut("Statement")?.take() {
            Value::Array(several) => statements.extend(several),
            one => statements.push(one),
        }
    }
    Some(json!({"Version": "2012-10-17", "Statement": statements}).to_string())
}
