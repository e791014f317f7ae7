//! Single sign-on to the console: the authorization code flow with PKCE (RFC 7636).
//!
//! The page generates a state, a nonce and a verifier, and keeps them in its tab. It sends the
//! person to the provider, who sends them back with a code. The gateway exchanges the code for an
//! ID token, adds the claims from the provider's UserInfo endpoint, and issues temporary
//! credentials for each role that trusts these claims. So no gateway has to remember anything, and
//! there is no cookie.
//!
//! Only roles of the account `admin` are offered. Otherwise any account could put a role of its own
//! into the list from which each person chooses.

use std::sync::Arc;
use std::time::Duration;

use admin_api::caller::SignedIn;
use admin_api::keys::sign_on::{Attempt, Issuer, RoleSession, SignOn};
use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use s3_wire::query::encode;
use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::access::{Caller, time_value};
use crate::claims::{self, Claims, Views};
use crate::claims::{named_policies, refusal};
use crate::directory::{ADMIN, WithSecret};
use crate::oidc::{Providers, Published};
use crate::rows::{Kind, host_of};
use crate::{Identities, change, credentials, revoked, sts};

/// Maximum number of roles that a person is offered.
const MAX_ROLES: usize = 50;

/// Maximum wait for storing the revocation of a token. It is short, because signing in with a
/// one-time link revokes that link, and must also work while the metadata has no leader.
const REVOKE_WITHIN: Duration = Duration::from_secs(6);

/// The identities of a store, as the console needs them.
pub struct ConsoleSignOn {
    /// The identities.
    pub store: Arc<dyn Identities>,
    /// The providers.
    pub providers: Arc<Providers>,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: Option<String>,
}

impl ConsoleSignOn {
    /// Returns the issuer that a sign-in attempt names, and the id of the console's client there.
    async fn issuer(&self, attempt: &Attempt) -> Result<(WithSecret<Issuer>, String), String> {
        let directory = self
            .store
            .fresh_directory()
            .await
            .map_err(|error| error.message)?;
        let issuer = directory.issuers.get(host_of(&attempt.issuer));
        let found = issuer.and_then(|issuer| Some((issuer.clone(), issuer.0.client_id.clone()?)));
        found.ok_or_else(|| "this provider is not set up for the console".into())
    }

    async fn published(&self, issuer: &Issuer) -> Result<Arc<Published>, String> {
        let directory = self.store.directory();
        self.providers.published(&directory, issuer, None).await
    }

    /// Returns the tokens for a code, and the client id that they must be for.
    async fn exchange(&self, attempt: &Attempt, code: &str) -> Result<(Tokens, String), String> {
        let ((issuer, secret), client_id) = self.issuer(attempt).await?;
        let published = self.published(&issuer).await?;
        let endpoint = published.token_endpoint.as_deref().unwrap_or_default();
        let mut request = http::Request::post(endpoint);
        request = request.header("content-type", "application/x-www-form-urlencoded");
        request = request.header("accept", "application/json");
        let mut pairs = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &attempt.redirect_uri),
            ("code_verifier", &attempt.verifier),
        ];

        // Identify the client in only one way, in the form or in the header, because some providers
        // refuse a request that has both (RFC 6749, 2.3).
        let methods = published.token_endpoint_auth_methods_supported.as_array();
        let offers =
            |method: &str| methods.is_some_and(|all| all.iter().any(|offered| offered == method));
        let secret = secret.as_deref().map(String::from_utf8_lossy);
        match secret.as_deref() {
            None => pairs.push(("client_id", &client_id)),
            Some(secret) if offers("client_secret_post") && !offers("client_secret_basic") => {
                pairs.extend([("client_id", &*client_id), ("client_secret", secret)]);
            }
            Some(secret) => {
                let pair = [&*client_id, secret]
                    .map(|part| encode(part.as_bytes()))
                    .join(":");
                request =
                    request.header("authorization", format!("Basic {}", STANDARD.encode(pair)));
            }
        }
        let form = form(&pairs);
        let tokens: Tokens = self
            .providers
            .send_request(&issuer, request.body(form.into()))
            .await?;
        Ok((tokens, client_id))
    }

    /// Returns the claims from the UserInfo endpoint, or `None` if the provider has none.
    async fn user_info(
        &self,
        attempt: &Attempt,
        tokens: &Tokens,
    ) -> Result<Option<Claims>, String> {
        let ((issuer, _), _) = self.issuer(attempt).await?;
        let published = self.published(&issuer).await?;
        let (Some(endpoint), Some(token)) = (&published.userinfo_endpoint, &tokens.access_token)
        else {
            return Ok(None);
        };
        let request = http::Request::get(endpoint)
            .header("accept", "application/json")
            .header("authorization", format!("Bearer {token}"));
        let request = request.body(Default::default());
        let info = self.providers.send_request(&issuer, request).await?;
        Ok(Some(claims::with_paths(&info)))
    }
}

#[async_trait]
impl SignOn for ConsoleSignOn {
    fn secret_of(&self, id: &str, token: Option<&str>) -> Option<Vec<u8>> {
        let found = credentials::identify(&*self.store, id, token, self.providers.clock.wall_ms());
        Some(found.ok()?.secret)
    }

    fn account_of(&self, id: &str, token: Option<&str>) -> Option<String> {
        let found = credentials::identify(&*self.store, id, token, self.providers.clock.wall_ms());
        found.ok()?.caller.account().map(String::from)
    }

    fn disabled_user(&self, id: &str) -> Option<String> {
        let account = self.account_of(id, None)?;
        let directory = self.store.directory();
        let user = directory.user_of_key(&account, id)?;
        directory.is_disabled(&account, user).then(|| user.into())
    }

    fn sessions_since(&self, id: &str) -> u64 {
        self.store.directory().key_since(id)
    }

    fn revocation_mark(&self, id: &str) -> Option<String> {
        credentials::revocation_mark(&self.store.directory(), id)
    }

    fn is_revoked(&self, token: &str) -> bool {
        revoked::contains(&self.store.directory(), token)
    }

    async fn revoke(
        &self,
        owner: Option<SignedIn>,
        token: &str,
        until_s: u64,
    ) -> Result<bool, String> {
        let store = &*self.store;
        let owner = match owner {
            Some(key) => {
                let found =
                    credentials::identify(store, &key.id, key.token.as_deref(), store.now_ms());
                found.map_err(|error| error.message)?.caller
            }
            None => Caller::Account(ADMIN.into()),
        };
        let added = revoked::add(store, &owner, token, until_s);
        match tokio::time::timeout(REVOKE_WITHIN, added).await {
            Ok(added) => added.map_err(|error| error.message.into()),
            Err(_) => Err("the coordinators do not respond".into()),
        }
    }

    async fn refresh_keys(&self) -> bool {
        let read = tokio::time::timeout(Duration::from_secs(1), self.store.fresh_directory());
        matches!(read.await, Ok(Ok(_)))
    }

    fn issuers(&self) -> Vec<String> {
        let directory = self.store.directory();
        let all = directory.issuers.values().map(|(issuer, _)| issuer);
        all.filter(|issuer| issuer.client_id.is_some())
            .map(|issuer| issuer.url.clone())
            .collect()
    }

    async fn begin(&self, attempt: &Attempt) -> Result<String, String> {
        let ((issuer, _), client_id) = self.issuer(attempt).await?;
        let published = self.published(&issuer).await?;
        let page = published
            .authorization_endpoint
            .as_deref()
            .unwrap_or_default();
        // Accept only HTTP URLs. The browser opens this URL in the console's tab, where a
        // `javascript:` URL would run as a script.
        if !page.starts_with("https://") && !page.starts_with("http://") {
            return Err(format!("{} has no sign-in page", issuer.url));
        }
        let scopes = format!("openid {}", issuer.scopes);
        let query = form(&[
            ("response_type", "code"),
            ("client_id", &client_id),
            ("redirect_uri", &attempt.redirect_uri),
            ("scope", scopes.trim()),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
            (
                "code_challenge",
                &URL_SAFE_NO_PAD.encode(Sha256::digest(&attempt.verifier)),
            ),
            ("code_challenge_method", "S256"),
        ]);
        let mark = if page.contains('?') { '&' } else { '?' };
        let prompt = if attempt.asks_for_login {
            "&prompt=login"
        } else {
            ""
        };
        Ok(format!("{page}{mark}{query}{prompt}"))
    }

    async fn finish(&self, attempt: &Attempt, code: &str) -> Result<Vec<RoleSession>, String> {
        let (tokens, client_id) = self.exchange(attempt, code).await?;
        let verified = self
            .providers
            .verify(&self.store.directory(), ADMIN, &tokens.id_token)
            .await;
        let mut person = verified.map_err(|error| error.message)?;
        let has = |name: &str, value| {
            let values = person
                .plain_claims
                .as_ref()
                .and_then(|claims| claims.get(name));
            values.is_some_and(|values| values.contains(value))
        };
        if !has("nonce", &attempt.nonce)
            || !has("aud", &client_id)
            || person.host != host_of(&attempt.issuer)
        {
            return Err("the provider's token belongs to another attempt to sign in".into());
        }

        // A failure of UserInfo is not fatal. Some providers refuse their own access tokens there,
        // but put all claims into the ID token.
        let mut failure = String::new();
        match self.user_info(attempt, &tokens).await {
            Ok(Some(info)) if info.get("sub") != person.claims.get("sub") => {
                return Err(
                    "the provider's UserInfo is about a different person than its token".into(),
                );
            }
            Ok(info) => claims::add_user_info(&mut person, info.unwrap_or_default()),
            Err(why) => {
                tracing::warn!(why, "failed to read UserInfo, using only the ID token");
                failure = format!(" The provider's UserInfo could not be read: {why}.");
            }
        }

        let views = Views::of(&person);
        let now_ms = self.providers.clock.wall_ms();
        let sessions = change(&*self.store, |directory| {
            let (mut directory, mut rows, mut sessions) =
                (directory.clone(), Vec::new(), Vec::new());
            let account = directory.account(ADMIN).clone();
            let values = |key: &str, _| time_value(key, now_ms);
            let trusting = account.all(Kind::Role).filter_map(|role| {
                let view = views.of_role(role)?;
                sts::trusts_token(role, view, &values).then_some((role, view))
            });
            let mut last_error = None;
            for (role, view) in trusting.take(MAX_ROLES) {
                let role = &role.entity;
                let mut grant = sts::web_grant(&view.verified)?;
                match named_policies::for_token(&account, role, &view.verified) {
                    Ok(names) => grant.named_policies = names,
                    Err(error) => {
                        last_error = Some(error);
                        continue;
                    }
                }
                grant.role = Some((role.id.clone(), role.revocations));
                grant.expires_s =
                    now_ms / 1000 + role.role.as_ref().map_or(0, |role| role.max_session_s);
                let issued = match sts::issue(&*self.store, &directory, &mut grant, "") {
                    Ok(issued) => issued,
                    Err(error) => {
                        last_error = Some(error);
                        continue;
                    }
                };
                // Issuing a store's first session token generates the key that signs all session
                // tokens. The tokens for the remaining roles must use the same key.
                if let Some((_, value)) = issued.rows.first() {
                    directory.token_key = value.secret.clone();
                }
                rows.extend(issued.rows);
                sessions.push(RoleSession {
                    role: role.name.clone(),
                    person: grant.name,
                    id: grant.id,
                    secret: issued.secret,
                    token: issued.token,
                });
            }
            match last_error {
                Some(error) if sessions.is_empty() => Err(error),
                _ => Ok((rows, sessions)),
            }
        });
        let sessions = sessions.await.map_err(|error| error.message)?;
        if sessions.is_empty() {
            let directory = self.store.directory();
            let account = directory.account(ADMIN);
            let values = |key: &str, _| time_value(key, now_ms);
            let needs_verified_email = account.all(Kind::Role).any(|role| {
                let view = views.of_role(role);
                view.is_some_and(|view| sts::would_trust_email(role, view, &values))
            });
            let cause = refusal::explain(account, &person, needs_verified_email);
            return Err(format!(
                "you have signed in, but no role trusts you. {cause}{failure}"
            ));
        }
        Ok(sessions)
    }
}

fn form(pairs: &[(&str, &str)]) -> String {
    let pairs = pairs
        .iter()
        .map(|(name, value)| format!("{name}={}", encode(value.as_bytes())));
    pairs.collect::<Vec<_>>().join("&")
}
