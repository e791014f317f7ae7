//! Finds the secret and the caller of an access key id, and issues temporary credentials.
//!
//! Temporary credentials are not stored, because table catalogs request them for each table that a
//! query opens. Their session token contains a *grant*, which names their identity and their
//! *signer*, the access key that has requested them. The token ends with an HMAC. Their secret key
//! is a second HMAC, so any gateway can compute both from the token:
//!
//! ```text
//! token  = base64(grant, session policy) . HMAC(token key, grant, policy, secret of the signer)
//! secret = HMAC(token key, "secret", that HMAC)
//! ```
//!
//! The token names identities, and contains no permissions. Each request looks up the current
//! policies. So the credentials stop working when their user, their role, their provider, or the
//! key that has requested them is removed. A new identity with the same name does not revive them:
//! see [`since`].
//!
//! Credentials for an OIDC token also carry the claims that their policies use. They stop working
//! when a policy begins to use another claim, because a `Deny` on that claim could not apply.
//!
//! An account without an enabled key of its own is suspended, and so are its users and roles.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use domain::id::hex;
use domain::sigv4::hmac;
use s3_wire::error::{Code, Result, S3Error};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

use super::claims::Claims;
use super::directory::Parsed;
use super::{Directory, Identities};
use crate::access::Caller;
use crate::access::caller::{Identity, Session};
use crate::access::policy::{Kind, Policy};
use crate::directory::sessions::Verified;

/// The beginning of the ids of temporary keys, as in AWS.
pub const TEMPORARY: &str = "ASIA";

/// Maximum size of a grant's `further_claims` as JSON. It is small, because each request carries
/// the session token in a header.
const MAX_FURTHER_BYTES: usize = 4 << 10;

/// The secret of an access key id, and its caller.
pub struct Credential {
    /// The secret that signs requests.
    pub secret: Vec<u8>,
    /// The caller of these requests.
    pub caller: Caller,
}

/// The content of a session token. Its serialized field names are short, because each request
/// carries the token.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Grant {
    /// The temporary access key id.
    #[serde(rename = "k")]
    pub id: String,
    #[serde(rename = "a")]
    pub account: String,
    /// The id of the role, and the role's count of revocations when the credentials were issued. A
    /// later revocation changes the count, and so ends the session. Without a role, the credentials
    /// act as the signer.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub role: Option<(String, u32)>,
    /// The id of the access key that has requested the credentials.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub signer: Option<String>,
    /// The host of the OIDC provider, if the credentials were requested with one of its tokens.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    #[serde(rename = "c", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<String, String>,
    /// The OIDC claims beyond those in `claims` that the session's policies use. A claim that the
    /// OIDC token lacks has no values.
    #[serde(rename = "j", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub further_claims: Claims,
    /// The managed policies that are part of the session policy.
    #[serde(rename = "m", default, skip_serializing_if = "Vec::is_empty")]
    pub managed: Vec<super::session_policy::Reference>,
    /// The names of the policies that the session has beside those of its role.
    #[serde(rename = "l", default, skip_serializing_if = "Vec::is_empty")]
    pub named_policies: Vec<String>,
    /// The name of the session.
    #[serde(rename = "n")]
    pub name: String,
    /// The expiry, in Unix seconds.
    #[serde(rename = "x")]
    pub expires_s: u64,
    /// The value of [`since`] when the credentials were issued.
    #[serde(rename = "t", default, skip_serializing_if = "is_zero")]
    pub since: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A permanent key that can be used.
struct Permanent<'d> {
    secret: Vec<u8>,
    account: String,
    /// `None` for a key of the account itself.
    user: Option<&'d Parsed>,
}

/// Returns the credential of an access key id. Temporary ones need their session token.
pub fn identify(
    store: &dyn Identities,
    id: &str,
    token: Option<&str>,
    now_ms: u64,
) -> Result<Credential> {
    let directory = store.directory();
    match token {
        None => {
            let key = permanent(store, &directory, id)
                .ok_or_else(|| unusable_key(&directory, id, store.now_ms()))?;
            let limit = directory.key_policies.get(id).map(|policy| Session {
                name: id.into(),
                policy: Some(policy.clone()),
                claims: BTreeMap::new(),
            });
            let caller = match key.user {
                Some(user) => directory.caller(&key.account, user, limit),
                None => Caller::Account(key.account),
            };
            let secret = key.secret;
            Ok(Credential { secret, caller })
        }
        Some(token) if id.starts_with(TEMPORARY) => {
            let found = temporary(store, &directory, id, token).ok_or(Code::InvalidToken)?;
            if now_ms / 1000 >= found.expires_s {
                return Err(Code::ExpiredToken.into());
            }
            Ok(Credential {
                secret: found.secret.clone(),
                caller: found.caller.clone(),
            })
        }
        Some(_) => Err(stray_token()),
    }
}

/// Returns a text that changes when the user of a key is revoked or replaced.
///
/// Links that are shared from the console carry this text, so that a revocation ends them. They
/// cannot use [`Directory::key_since`], because that relies on tombstones which are dropped after a
/// day, and a link can last longer.
pub fn revocation_mark(directory: &Directory, id: &str) -> Option<String> {
    let key = &directory.keys.get(id)?.0;
    let user = &directory.account(&key.account).with_id(&key.user)?.entity;
    Some(format!("{}.{}", user.id, user.revocations))
}

/// Returns the error for a session token that belongs to no temporary key.
pub fn stray_token() -> S3Error {
    let message = "Only temporary credentials have a session token. Sign the request without it: \
                   unset AWS_SESSION_TOKEN.";
    S3Error::new(Code::InvalidToken, message)
}

/// Returns the secret access key and the session token. `None` if the signer's key is gone.
pub(super) fn issue(
    store: &dyn Identities,
    directory: &Directory,
    token_key: &[u8],
    grant: &Grant,
    policy: &str,
) -> Option<(String, String)> {
    let signer = signer_of(store, directory, grant)?;
    let content = format!("{}\n{policy}", serde_json::to_string(grant).ok()?);
    let seal = seal(token_key, content.as_bytes(), signer.first());
    let encoded = [content.as_bytes(), &seal].map(|part| URL_SAFE_NO_PAD.encode(part));
    Some((secret_of(token_key, &seal), encoded.join(".")))
}

/// Reduces the further claims of a grant for an OIDC token to those that its policies use.
pub(super) fn keep_used_claims(
    directory: &Directory,
    grant: &mut Grant,
    policy: &str,
) -> Result<()> {
    let mut offered = std::mem::take(&mut grant.further_claims);
    let account = directory.account(&grant.account);
    let role = grant.role.as_ref().and_then(|(id, _)| account.with_id(id));
    let caller = caller_of(directory, grant, role, policy).ok_or(Code::AccessDenied)?;
    for name in caller.further_claims() {
        let values = offered.remove(name).unwrap_or_default();
        grant.further_claims.insert(name.into(), values);
    }

    // Refuse claims that are too long instead of truncating a list, because a `Deny` may depend on
    // any of its values.
    let bytes = serde_json::json!(grant.further_claims).to_string().len();
    if bytes > MAX_FURTHER_BYTES {
        let names = Vec::from_iter(caller.further_claims()).join(", ");
        let message = format!(
            "The claims that the policies use ({names}) have more than {MAX_FURTHER_BYTES} bytes. \
             Let the provider send fewer values."
        );
        return Err(S3Error::new(Code::InvalidIdentityToken, message));
    }
    Ok(())
}

/// Returns the revision (the counter of changes to identities) at which a grant's key or provider
/// was last removed or revoked, or 0.
pub(super) fn since(directory: &Directory, grant: &Grant) -> u64 {
    let of_key = grant.signer.as_ref().map(|id| directory.key_since(id));
    let provider = grant.provider.as_ref();
    let of_provider = provider.map(|host| directory.provider_since(&grant.account, host));
    of_key.max(of_provider).unwrap_or(0)
}

fn permanent<'d>(
    store: &dyn Identities,
    directory: &'d Directory,
    id: &str,
) -> Option<Permanent<'d>> {
    let Some((key, secret)) = directory.keys.get(id).map(|entry| &**entry) else {
        return store.access_key(id).map(|key| Permanent {
            secret: key.secret,
            account: key.user,
            user: None,
        });
    };
    let user = directory.account(&key.account).with_id(&key.user)?;
    (key.works_at(store.now_ms()) && store.is_user(&key.account)).then_some(Permanent {
        secret: secret.clone()?,
        account: key.account.clone(),
        user: Some(user),
    })
}

/// Returns the error for a key that does not work. S3 has no code for an expired key.
fn unusable_key(directory: &Directory, id: &str, now_ms: u64) -> S3Error {
    match directory.keys.get(id).and_then(|entry| entry.0.expires_ms) {
        Some(end_ms) if end_ms <= now_ms => S3Error::new(
            Code::InvalidAccessKeyId,
            "The access key has expired. Create a new one.",
        ),
        _ => Code::InvalidAccessKeyId.into(),
    }
}

/// Returns the signer of a grant as a list with one key, or an empty list if an OIDC token has
/// requested the grant. Returns `None` if the key is gone. Also returns `None` if a policy now
/// limits the key, because the grant would bypass that policy.
fn signer_of<'d>(
    store: &dyn Identities,
    directory: &'d Directory,
    grant: &Grant,
) -> Option<Vec<Permanent<'d>>> {
    let ids = grant.signer.iter();
    let is_unlimited = |id: &str| !directory.key_policies.contains_key(id);
    ids.map(|id| permanent(store, directory, id).filter(|_| is_unlimited(id)))
        .collect()
}

/// Returns temporary credentials if they are valid. Their expiry is not checked here.
fn temporary(
    store: &dyn Identities,
    directory: &Directory,
    id: &str,
    token: &str,
) -> Option<Arc<Verified>> {
    let found = directory.sessions.get(id, token).or_else(|| {
        let verified = Arc::new(verify(store, directory, id, token)?);
        directory.sessions.keep(id, &verified);
        Some(verified)
    })?;

    // Check the signer even for a cached token. The cache is emptied when users or roles change,
    // but not when the keys of an account itself change.
    let has_signer = found.signer.as_ref().is_none_or(|(id, account, secret)| {
        permanent(store, directory, id)
            .is_some_and(|key| key.account == *account && key.secret == *secret)
    });
    (has_signer && store.is_user(found.caller.account()?)).then_some(found)
}

/// Checks the HMAC of a token, and looks up its identities.
fn verify(
    store: &dyn Identities,
    directory: &Directory,
    id: &str,
    token: &str,
) -> Option<Verified> {
    let token_key = directory.token_key.as_ref()?;
    let (content, sent) = token.split_once('.')?;
    let content = String::from_utf8(URL_SAFE_NO_PAD.decode(content).ok()?).ok()?;
    let (grant, policy) = content.split_once('\n')?;
    let grant: Grant = serde_json::from_str(grant).ok()?;
    let signer = signer_of(store, directory, &grant)?;
    let seal = seal(token_key, content.as_bytes(), signer.first());
    if !bool::from(seal.ct_eq(&URL_SAFE_NO_PAD.decode(sent).ok()?)) || grant.id != id {
        return None;
    }

    let account = directory.account(&grant.account);
    let is_known =
        |host| directory.issuers.contains_key(host) && account.providers.contains_key(host);
    if !grant.provider.as_ref().is_none_or(is_known) || grant.since < since(directory, &grant) {
        return None;
    }
    let member = match &grant.role {
        Some((id, revocations)) => Some(
            account
                .with_id(id)
                .filter(|record| record.entity.revocations == *revocations)?,
        ),
        None => signer.first()?.user,
    };

    let caller = caller_of(directory, &grant, member, policy)?;
    let is_carried = |name: &&str| grant.further_claims.contains_key(*name);
    if grant.provider.is_some() && !caller.further_claims().iter().all(is_carried) {
        return None;
    }
    let signer = grant.signer.zip(signer.into_iter().next());
    Some(Verified {
        token: token.into(),
        secret: secret_of(token_key, &seal).into_bytes(),
        caller,
        expires_s: grant.expires_s,
        signer: signer.map(|(id, key)| (id, key.account, key.secret)),
    })
}

/// Returns the caller that a grant stands for, or `None` if one of its policies is gone.
fn caller_of(
    directory: &Directory,
    grant: &Grant,
    member: Option<&Parsed>,
    policy: &str,
) -> Option<Caller> {
    let account = directory.account(&grant.account);
    let policy = &super::session_policy::text(account, policy, &grant.managed)?;
    let mut claims = grant.further_claims.clone();
    for (name, value) in &grant.claims {
        claims.insert(name.clone(), vec![value.clone()]);
    }
    let session = Some(Session {
        name: grant.name.clone(),
        policy: (!policy.is_empty()).then(|| Policy::stored(Kind::Identity, policy)),
        claims,
    });
    let caller = match member {
        Some(member) => directory.caller(&grant.account, member, session),
        None => Caller::Within(Arc::new(Identity {
            account: grant.account.clone(),
            member: None,
            names: Default::default(),
            policies: Vec::new(),
            session,
        })),
    };
    crate::claims::named_policies::add_to(caller, account, &grant.named_policies)
}

/// Returns the HMAC of a token. It changes when the signer's id is given to another secret, account
/// or user, and when the sessions of that user are revoked.
fn seal(token_key: &[u8], content: &[u8], signer: Option<&Permanent<'_>>) -> [u8; 32] {
    let mut message = format!("token {}\n", content.len()).into_bytes();
    message.extend(content);
    if let Some(signer) = signer {
        let user = signer.user.map(|user| &user.entity);
        let (id, revocations) = user.map_or(("", 0), |user| (&user.id, user.revocations));
        message.extend(format!("{} {id} {revocations} ", signer.account).bytes());
        message.extend(&signer.secret);
    }
    hmac(token_key, &message)
}

fn secret_of(token_key: &[u8], seal: &[u8; 32]) -> String {
    hex(&hmac(token_key, &[&b"secret\n"[..], seal].concat())[..20])
}
