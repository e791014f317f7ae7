//! The policies that a session gets by name, as in MinIO, where a claim of the token lists them.
//!
//! For example, a token with the claim `"policy": "readonly,uploads"` gets MinIO's built-in policy
//! `readonly` and the account's policy `uploads`. The session token keeps only these names, so a
//! change to a policy applies to running sessions.
//!
//! **Invariant:** a name stands for a policy of the account or for one of MinIO's four built-in
//! policies. It never stands for `KvfsOperator` or `KvfsMonitor`, the policies for the admin API.
//! So whoever can name a group at the OIDC provider does not gain access to the disks and keys of
//! the store.

use std::collections::BTreeSet;
use std::sync::Arc;

use s3_wire::error::{Code, Result, S3Error};

use super::refusal::list_values;
use crate::access::Caller;
use crate::access::caller::{NamedPolicy, WebIdentity};
use crate::directory::{Account, BUILT_INS};
use crate::minio_names::{self, CANNED, MAX_POLICY};
use crate::parameters::{invalid, is_text};
use crate::request::{Request, at_most};
use crate::rows::{Entity, PolicySource};

/// Maximum length of all policy names of a session. Each request carries the names in a header.
const MAX_NAME_BYTES: usize = 2 << 10;

/// Maximum length of the name of a claim, in characters.
const MAX_CLAIM: usize = 255;

/// Returns where the sessions of a role get further policy names from: a claim, or a fixed list.
/// `None` for other entities, and for roles without such a setting.
pub(crate) fn source_of(entity: &Entity) -> Option<&PolicySource> {
    entity.role.as_ref()?.policy_source.as_ref()
}

/// Reads the parameter `KvfsPolicyClaim` of `CreateRole`.
pub(crate) fn requested_source(request: &Request<'_>) -> Result<Option<PolicySource>> {
    let Some(claim) = request.parameters.get("KvfsPolicyClaim") else {
        return Ok(None);
    };
    // The tokens of such a role can name any policy of the account. A user with only
    // `iam:CreateRole` must not be able to grant that much.
    if !matches!(request.caller, Caller::Account(_)) {
        let message = "Only a key of the account itself can create a role with KvfsPolicyClaim.";
        return Err(S3Error::new(Code::AccessDenied, message));
    }
    if !is_text(claim, MAX_CLAIM) {
        return Err(invalid(format!(
            "KvfsPolicyClaim must have at most {MAX_CLAIM} printable characters."
        )));
    }
    Ok(Some(PolicySource::Claim(claim.into())))
}

/// Returns the names of the policies that a token gets in a role. Fails if the role's claim names
/// no existing policy, or if a policy in the role's fixed list is missing.
pub(crate) fn for_token(
    account: &Account,
    role: &Entity,
    token: &WebIdentity,
) -> Result<Vec<String>> {
    let exists = |name: &String| find(account, name).is_some();
    let denied = |message: String| Err(S3Error::new(Code::AccessDenied, message));
    let names = match source_of(role) {
        None => return Ok(Vec::new()),
        Some(PolicySource::Claim(claim)) => {
            let values = token.claims.get(claim).cloned().unwrap_or_default();
            let mut names = split(&values.join(","));
            // A claim often lists all groups of a person, and most of those names are not policies.
            names.retain(exists);
            if names.is_empty() {
                let found = if values.is_empty() {
                    "Your token lacks that claim".into()
                } else {
                    format!("Your token has {}", list_values(&values))
                };
                return denied(format!(
                    "The claim {claim:?} of the token names no policy of this store. {found}."
                ));
            }
            names
        }
        Some(PolicySource::Fixed(list)) => {
            let names = split(list);
            // Fail if a policy is missing, because it could have had a Deny that limits the others.
            if let Some(missing) = names.iter().find(|name| !exists(name)) {
                return denied(format!(
                    "The role needs the policy {missing:?}, which does not exist."
                ));
            }
            names
        }
    };
    let bytes = names.iter().map(String::len).sum();
    at_most(bytes, MAX_NAME_BYTES, "bytes of policy names in a session")?;
    Ok(names)
}

/// Adds the policies with these names to a caller. Returns `None`, which ends the session, if one
/// of them was deleted, because the deleted policy may have had a `Deny`.
pub(crate) fn add_to(mut caller: Caller, account: &Account, names: &[String]) -> Option<Caller> {
    if let Caller::Within(identity) = &mut caller {
        for name in names {
            Arc::make_mut(identity)
                .policies
                .extend(find(account, name)?);
        }
    }
    Some(caller)
}

fn split(list: &str) -> Vec<String> {
    let names = list.split(',').map(str::trim);
    let unique = BTreeSet::from_iter(names.filter(|name| !name.is_empty()));
    unique.into_iter().map(String::from).collect()
}

/// Returns the policy that has this name in MinIO, with its further parts if an import has split
/// it.
fn find(account: &Account, name: &str) -> Option<Vec<Arc<NamedPolicy>>> {
    // Compare the name exactly, although IAM ignores case. In MinIO, a group `Admins` does not get
    // a policy `admins`.
    let own = |name: &str| {
        let policy = account.policies.get(&name.to_ascii_lowercase())?;
        (policy.managed.name == name).then(|| policy.default.clone())
    };
    let local = minio_names::local(name, MAX_POLICY);
    // Also try the substitute name, which an import gives to one of two policies whose names differ
    // only in case.
    let renamed = minio_names::substitute(&local);
    for first in [local, renamed] {
        let parts = (1..).map_while(|number| own(&minio_names::of_part(&first, number)));
        let parts: Vec<_> = parts.collect();
        if !parts.is_empty() {
            return Some(parts);
        }
    }
    let (_, _, built_in) = CANNED.iter().find(|canned| canned.0 == name)?;
    debug_assert!(
        !built_in.starts_with("Kvfs"),
        "a name in a token never grants access to the disks and keys of the store"
    );
    let built_in = BUILT_INS.get(&format!("aws/{}", built_in.to_ascii_lowercase()))?;
    Some(vec![built_in.default.clone()])
}
