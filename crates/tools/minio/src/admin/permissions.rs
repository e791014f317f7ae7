//! Checks the permissions that exist in MinIO but not in AWS IAM: read-only admin actions, and
//! managing one's own service accounts. They apply only when kvfs runs as a replacement for MinIO.
//!
//! Conditions are not evaluated. To stay safe, an `Allow` with a condition grants nothing, and a
//! `Deny` with a condition always applies.

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::HeaderMap;
use iam::access::Caller;
use iam::access::policy::{Policy, names_action};
use iam::credentials::identify;
use iam::operators::user_keys;
use iam::{ADMIN, Identities};
use serde_json::Value;
use server::extension::Store;

use crate::policy::{statements, texts};

/// Returns whether a request has a valid token of `mc admin prometheus generate`. That is a JWT
/// whose subject is an access key id, signed with the secret of that key.
pub(crate) fn has_metrics_token(store: &Store, headers: &HeaderMap) -> bool {
    caller_of_token(store, headers).is_some_and(|caller| may_watch(&caller, "admin:Prometheus"))
}

/// Returns whether a caller has one of MinIO's read-only admin actions. `iam:*` counts as MinIO's
/// `consoleAdmin` policy, because such a caller could give itself any policy.
pub(super) fn may_watch(caller: &Caller, action: &str) -> bool {
    let allows = |statement: &Value| {
        statement["Effect"] == "Allow"
            && statement.get("Condition").is_none()
            && (has_action(statement, action)
                || has_action(statement, "iam:*") && texts(&statement["Resource"]).contains(&"*"))
    };
    let permits =
        |all: &[Value]| all.iter().any(allows) && !may_deny(all, action) && !may_deny(all, "iam:*");
    let limit = caller.session().and_then(|session| session.policy.as_ref());
    caller.account() == Some(ADMIN)
        && limit.is_none_or(|policy| permits(&statements_in(policy)))
        && (caller.member().is_none() || permits(&statements_of(caller)))
}

/// Returns whether a user may apply an action to its own service accounts, although no policy
/// allows it. The user must sign with its primary access key, which must have no expiry and no
/// policy of its own. Users with `kvfs:Monitor` (operators) are excluded, because only the root key
/// may create access keys for them.
pub(super) fn may_manage_own_keys(
    store: &Store,
    caller: &Caller,
    key_id: &str,
    action: &str,
) -> bool {
    let keys = store.buckets();
    let key = user_keys::find(&keys.directory(), key_id, keys.now_ms());
    caller.account() == Some(ADMIN)
        && caller.session().is_none()
        && caller.member().is_some_and(|member| member.name == key_id)
        && key.is_some_and(|key| key.expires_at.is_none())
        && !caller.has_statement_for("kvfs:Monitor")
        && !may_deny(&statements_of(caller), action)
}

fn caller_of_token(store: &Store, headers: &HeaderMap) -> Option<Caller> {
    let token = headers
        .get("authorization")?
        .to_str()
        .ok()?
        .strip_prefix("Bearer ")?;
    let keys = store.buckets();
    let find = |id: &str| {
        let found = identify(keys, id, None, keys.now_ms()).ok()?;
        Some((found.caller, found.secret))
    };
    verify_token(token, keys.now_ms() / 1000, find)
}

/// Returns the holder of a valid token. `find` returns the holder and the secret of an access key.
fn verify_token<T>(
    token: &str,
    now_s: u64,
    find: impl FnOnce(&str) -> Option<(T, Vec<u8>)>,
) -> Option<T> {
    let (signed, signature) = token.rsplit_once('.')?;
    let claims = URL_SAFE_NO_PAD.decode(signed.split_once('.')?.1).ok()?;
    let claims: Value = serde_json::from_slice(&claims).ok()?;
    let (holder, secret) = find(claims["sub"].as_str()?)?;

    // The algorithm is fixed, whatever the token's header says.
    let key = hmac::Key::new(hmac::HMAC_SHA512, &secret);
    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
    hmac::verify(&key, signed.as_bytes(), &signature).ok()?;
    let is_valid = claims["iss"] == "prometheus" && claims["exp"].as_u64()? > now_s;
    is_valid.then_some(holder)
}

fn may_deny(all: &[Value], action: &str) -> bool {
    all.iter().any(|statement| {
        statement["Effect"] == "Deny"
            && (statement.get("NotAction").is_some() || has_action(statement, action))
    })
}

fn has_action(statement: &Value, action: &str) -> bool {
    texts(&statement["Action"])
        .into_iter()
        .any(|pattern| names_action(pattern, action))
}

fn statements_of(caller: &Caller) -> Vec<Value> {
    caller
        .policies()
        .iter()
        .flat_map(|named| statements_in(&named.policy))
        .collect()
}

fn statements_in(policy: &Policy) -> Vec<Value> {
    // IAM stores only valid JSON.
    let document: Value = serde_json::from_str(policy.text()).unwrap_or_default();
    statements(&document).to_vec()
}

#[cfg(test)]
mod fuzz {
    use testkit::fuzz::{damage, edit};
    use testkit::fuzz_target;

    use super::*;

    #[test]
    fn no_changed_metrics_token_is_accepted() {
        let claims = r#"{|"sub"|:|"key"|,|"iss"|:|"prometheus"|,|"exp"|:|9|}"#;
        let words = [
            "[",
            "{",
            "\"",
            ":",
            ",",
            "null",
            "\"$serde_json::private::RawValue\"",
        ];
        let signed = |claims| format!("e30.{}", URL_SAFE_NO_PAD.encode::<Vec<u8>>(claims));
        let original = signed(edit(claims, &[], &[]));
        let key = hmac::Key::new(hmac::HMAC_SHA512, b"secret");
        let signature = URL_SAFE_NO_PAD.encode(hmac::sign(&key, original.as_bytes()));
        let issued = format!("{original}.{signature}");
        fuzz_target!(|input: &[u8]| {
            let edited = format!("{}.{signature}", signed(edit(claims, input, &words)));
            let damaged = String::from_utf8_lossy(&damage(issued.as_bytes(), input)).into_owned();
            for token in [edited, damaged] {
                let holder = verify_token(&token, 0, |_| Some(((), b"secret".to_vec())));
                assert_eq!(holder.is_some(), token == issued, "{token}");
            }
        });
    }
}
