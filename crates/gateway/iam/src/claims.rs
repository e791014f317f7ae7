//! The claims of a verified OIDC token, as each role sees them.
//!
//! A role's trust policy must keep the meaning that it had when it was saved, although later
//! releases expose more claims. So there are two views of a token:
//!
//! - A policy that was saved with [`RoleSettings::sees_all_claims`] sees nested claims such as
//!   `realm_access.roles`, the claims from UserInfo, and `azp` as the audience.
//! - Any other policy sees only the claims at the top level of a token whose `aud` is a client id.
//!
//! An e-mail address that is marked as unverified must not grant access, but can still match a
//! `Deny`. So the trust policy must allow the token both with and without that address.
//!
//! Source: OpenID Connect Core 1.0, sections 5.1, 5.3 and 5.7.
//!
//! [`RoleSettings::sees_all_claims`]: super::rows::RoleSettings::sees_all_claims

pub(crate) mod named_policies;
pub(crate) mod refusal;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::directory::Parsed;
use crate::access::Caller;
use crate::access::caller::WebIdentity;

/// The longest path of a nested claim, in bytes. It bounds the memory for the paths of a token.
const MAX_PATH_BYTES: usize = 255;

/// Claims that describe a token and not a person, so that UserInfo cannot add them.
const OF_TOKENS: [&str; 7] = ["iss", "aud", "azp", "nonce", "acr", "amr", "auth_time"];

/// Names of claims, and their values.
pub(super) type Claims = BTreeMap<String, Vec<String>>;

/// Both views of a token.
pub(super) struct Views {
    all: View,
    plain: Option<View>,
}

/// A token as some roles see it.
pub(super) struct View {
    /// The token without any unverified e-mail address. Temporary credentials take their claims
    /// from it.
    pub verified: Arc<WebIdentity>,
    /// The token with an unverified address, if it has one, and then without it. A trust policy
    /// must accept each of these.
    pub callers: Vec<Caller>,
}

impl Views {
    pub fn of(token: &WebIdentity) -> Self {
        let is_unverified = is_unverified(&token.claims);
        let view = |claims: &Claims| {
            let mut seen = WebIdentity {
                claims: claims.clone(),
                ..token.clone()
            };
            let mut callers = Vec::new();
            if is_unverified {
                callers.push(Caller::Token(Arc::new(seen.clone())));
                seen.claims.remove("email");
            }
            let verified = Arc::new(seen);
            callers.push(Caller::Token(verified.clone()));
            View { verified, callers }
        };
        Self {
            all: view(&token.claims),
            plain: token.plain_claims.as_ref().map(view),
        }
    }

    /// Returns the token as a role sees it. `None` if the role sees only top-level claims, and the
    /// token's `aud` is not a client id.
    pub fn of_role(&self, role: &Parsed) -> Option<&View> {
        if role.entity.role.as_ref()?.sees_all_claims {
            Some(&self.all)
        } else {
            self.plain.as_ref()
        }
    }
}

/// Returns whether a trust policy that is saved now sees all claims. It does if it names a
/// provider, because no other policy sees any claims.
pub(super) fn sees_all(trust: &str) -> bool {
    trust.contains("\"Federated\"")
}

/// Returns the claims at the top level whose values are texts, numbers, truth values, or lists of
/// these.
pub(super) fn top_level(claims: &Map<String, Value>) -> Claims {
    let all = claims
        .iter()
        .map(|(name, value)| (name.clone(), texts_of(value)));
    all.filter(|(_, values)| !values.is_empty()).collect()
}

/// Returns the same as [`top_level`], and the nested claims by their paths.
pub(super) fn with_paths(claims: &Map<String, Value>) -> Claims {
    let mut all = top_level(claims);
    for (name, value) in claims {
        add_members(&mut all, name, value);
    }
    all
}

/// Adds the claims from UserInfo that a token lacks.
pub(super) fn add_user_info(token: &mut WebIdentity, info: Claims) {
    if is_unverified(&info) {
        token
            .claims
            .insert("email_verified".into(), vec!["false".into()]);
    }
    for (name, values) in info {
        if !OF_TOKENS.contains(&name.as_str()) {
            token.claims.entry(name).or_insert(values);
        }
    }
}

fn is_unverified(claims: &Claims) -> bool {
    let mut marks = claims.get("email_verified").into_iter().flatten();
    marks.any(|mark| mark.eq_ignore_ascii_case("false"))
}

fn add_members(all: &mut Claims, path: &str, value: &Value) {
    for (name, member) in value.as_object().into_iter().flatten() {
        if path.len() + 1 + name.len() > MAX_PATH_BYTES {
            continue;
        }
        let path = format!("{path}.{name}");
        add_members(all, &path, member);
        let values = texts_of(member);
        if !values.is_empty() {
            // A top-level claim whose name contains dots takes precedence over a nested claim with
            // the same path.
            all.entry(path).or_insert(values);
        }
    }
}

fn texts_of(value: &Value) -> Vec<String> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    };
    match value {
        Value::Array(values) => values.iter().filter_map(text).collect(),
        value => Vec::from_iter(text(value)),
    }
}
