//! Signs a person in to the web console and out of it, and finds the person behind a session.
//!
//! The *subject* is the identity that has signed in, and a *session* is its bearer token. A *link*
//! is a short-lived token that `kvfs ui` prints, and that can be exchanged once for a session. The
//! *root key* is the administrator's access key.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};

use admin_api::caller::{SignedIn, UsedKey};
use admin_api::keys::sign_on::sign_in_signature;
use api::ErrorCode;
use api::routes::CallerName;
use axum::Json;
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use platform::sync::MutexGuard;
use serde::Deserialize;
use serde_json::json;
use subtle::ConstantTimeEq;

use super::{Refusal, Server, read};
use crate::session::{self, Kind, SigningKey, Subject};

/// The allowed difference between the time of a signature and the clock, as in S3.
const MAX_SKEW_S: u64 = 15 * 60;

/// Maximum number of used links that are remembered. That is far more than people open within the
/// two minutes for which a link is valid.
const MAX_USED_LINKS: usize = 4096;

/// A request to sign in.
#[derive(Deserialize)]
struct SignIn {
    #[serde(flatten)]
    login: Login,
    #[serde(default)]
    wants_link: bool,
}

/// The credentials of a person.
#[derive(Deserialize)]
#[serde(untagged)]
enum Login {
    Link {
        link: String,
    },
    Admin {
        token: String,
    },
    Key {
        id: String,
        secret: String,
    },
    Signed {
        id: String,
        time_s: u64,
        signature: String,
    },
}

impl Server {
    pub(super) async fn sign_in(&self, request: Request) -> Result<Response, Refusal> {
        let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
        let address = peer.map(|peer| peer.0.ip());
        let SignIn { login, wants_link } = read(request, "{\"token\": \"…\"}").await?;
        let named = match &login {
            Login::Key { id, .. } | Login::Signed { id, .. } => Some(self.holder_of(id)),
            Login::Link { .. } | Login::Admin { .. } => self.subject_of(&login),
        };
        let outcome = self.issue(login, wants_link, address).await;
        let mut response = outcome.into_response();
        if let Some(subject) = named {
            self.name_caller(&subject, &mut response);
        }
        Ok(response)
    }

    /// Names the subject for the logs. If the request was refused, the subject is only a claim, and
    /// is not recorded as the caller.
    pub(super) fn name_caller(&self, subject: &Subject, response: &mut Response) {
        let key = self.used_key(subject);
        let name = match subject {
            Subject::Admin => Some(CallerName::admin_token()),
            _ => key.as_ref().map(|key| CallerName(key.0.clone())),
        };
        if let Some(name) = name
            && response.status().is_success()
        {
            response.extensions_mut().insert(name);
        }
        if let Some(key) = key {
            response.extensions_mut().insert(key);
        }
    }

    /// Returns the subject's access key for the logs, if that key exists. An unknown id is never
    /// logged, because a person may have typed a secret into the field for the id.
    fn used_key(&self, subject: &Subject) -> Option<UsedKey> {
        self.secret_of(subject)?;
        match subject {
            Subject::Admin => None,
            Subject::Root => self.console.root_key.clone().map(UsedKey),
            Subject::Key(id) | Subject::Temporary { id, .. } => Some(UsedKey(id.clone())),
        }
    }

    /// Checks the credentials, and responds with a session or a link.
    async fn issue(
        &self,
        login: Login,
        wants_link: bool,
        address: Option<IpAddr>,
    ) -> Result<Response, Refusal> {
        let wrong = match login {
            // Do not issue a link for a link. Otherwise, a link could be renewed forever.
            Login::Link { .. } if wants_link => {
                let why = "a link can only be exchanged for a session: run `kvfs ui` for a new one";
                return Err(Refusal::new(ErrorCode::Forbidden, why));
            }
            Login::Admin { .. } if self.console.admin_token.is_none() => {
                let why = "this gateway has no admin token: set KVFS_ADMIN_TOKEN, or sign in with \
                           an access key";
                return Err(Refusal::new(ErrorCode::Forbidden, why));
            }
            Login::Signed { time_s, .. } if time_s.abs_diff(self.now_s()) > MAX_SKEW_S => {
                let why = "the clocks of the client and the server differ by more than 15 minutes";
                return Err(Refusal::new(ErrorCode::Unsigned, why));
            }
            Login::Link { .. } => "the link has expired: run `kvfs ui` again",
            Login::Admin { .. } => "the admin token is wrong",
            Login::Key { .. } | Login::Signed { .. } => {
                "the access key has expired or does not exist, or its secret is wrong"
            }
        };

        let has_newest_keys = self.refresh_keys().await;
        let found = self.subject_of(&login);
        // Links are exempt from the throttle, so that they work while another client at this
        // address guesses secrets.
        let is_link = matches!(login, Login::Link { .. });
        let now = self.console.clock.monotonic();
        if !is_link && !self.guesses.admit(address, found.is_some(), now) {
            let why = "too many wrong secrets from this address: try again in a few seconds";
            return Err(Refusal::new(ErrorCode::Busy, why));
        }

        let found = found.and_then(|subject| Some((self.signing_key(&subject)?, subject)));
        let names_key = matches!(login, Login::Key { .. } | Login::Signed { .. });
        if found.is_none() && names_key && !has_newest_keys {
            let why = "the credentials match none of the access keys that this server knows, and \
                       it cannot read the newest keys: try again";
            return Err(Refusal::new(ErrorCode::Unavailable, why));
        }
        let (key, subject) = found.ok_or_else(|| Refusal::new(ErrorCode::Unsigned, wrong))?;
        self.refuse_disabled(&subject)?;
        let kind = if wants_link {
            Kind::Link
        } else {
            Kind::Session
        };
        if let Login::Link { link } = &login {
            self.use_link_once(&subject, link).await?;
        }

        // Within one second, a subject would get the same token again. If that token was revoked,
        // make the new one differ by letting it expire a little earlier.
        let now_s = self.now_s();
        let token = (0..kind.valid_s() / 2)
            .map(|age_s| subject.issue(kind, &key, now_s.saturating_sub(age_s)))
            .find(|token| !self.is_revoked(token) && !self.used_links().contains(token));
        let why = "too many sign-ins: try again in a few seconds";
        let token = token.ok_or_else(|| Refusal::new(ErrorCode::Busy, why))?;
        Ok(Json(json!({ "session": token })).into_response())
    }

    /// Fails if the subject is a disabled user, whose session would only get refusals. Disabling a
    /// user also ends its earlier sessions.
    fn refuse_disabled(&self, subject: &Subject) -> Result<(), Refusal> {
        let (Subject::Key(id), Some(sign_on)) = (subject, &self.console.sign_on) else {
            return Ok(());
        };
        let Some(user) = sign_on.disabled_user(id) else {
            return Ok(());
        };
        let why = format!("the user {user} is disabled: ask an administrator to enable it");
        Err(Refusal::new(ErrorCode::Forbidden, why))
    }

    /// Fails if the link has been used before, and otherwise revokes it. A link must work only
    /// once, because it stays in the browser's history.
    async fn use_link_once(&self, subject: &Subject, link: &str) -> Result<(), Refusal> {
        let why = "the link was already used: run `kvfs ui` again";
        if self.is_revoked(link) || !self.remember_link(link) {
            return Err(Refusal::new(ErrorCode::Forbidden, why));
        }
        match self.revoke(subject, Kind::Link, link).await {
            Ok(false) => Err(Refusal::new(ErrorCode::Forbidden, why)),
            // Accept the link even if its revocation fails, because an operator needs the console
            // while the metadata cannot be written.
            Ok(true) | Err(_) => Ok(()),
        }
    }

    /// Returns `false` if the link has signed in at this gateway before.
    fn remember_link(&self, link: &str) -> bool {
        let mut used = self.used_links();
        if used.iter().any(|known| known == link) {
            return false;
        }
        if used.len() == MAX_USED_LINKS {
            used.pop_front();
        }
        used.push_back(link.into());
        true
    }

    fn used_links(&self) -> MutexGuard<'_, VecDeque<String>> {
        self.used_links.lock()
    }

    /// Revokes the session of a request on all gateways.
    pub(super) async fn sign_out(&self, headers: &HeaderMap) -> Result<Response, Refusal> {
        let subject = self.subject(headers).await?;
        let Some((subject, token)) = subject.zip(session_in(headers)) else {
            let why = "send the token of a session: `Authorization: Bearer TOKEN`";
            return Err(Refusal::new(ErrorCode::Unsigned, why));
        };
        let revoked = self.revoke(&subject, Kind::Session, token).await;
        revoked.map_err(|why| Refusal::new(ErrorCode::Unavailable, why))?;

        let mut response = Json(json!({})).into_response();
        self.name_caller(&subject, &mut response);
        Ok(response)
    }

    async fn revoke(&self, subject: &Subject, kind: Kind, token: &str) -> Result<bool, String> {
        let Some(sign_on) = &self.console.sign_on else {
            return Err("this gateway cannot revoke sessions".into());
        };
        // Keep the revocation beyond the token's expiry, because a gateway whose clock is behind
        // accepts the token for longer.
        let until_s = self.now_s() + kind.valid_s() + MAX_SKEW_S;
        sign_on
            .revoke(self.signed_in(subject), token, until_s)
            .await
    }

    fn is_revoked(&self, token: &str) -> bool {
        let sign_on = self.console.sign_on.as_ref();
        sign_on.is_some_and(|sign_on| sign_on.is_revoked(token))
    }

    /// Returns the access key of a subject. The admin token has none.
    pub(super) fn signed_in(&self, subject: &Subject) -> Option<SignedIn> {
        match subject.clone() {
            Subject::Admin => None,
            Subject::Root => self.root_key().map(|(id, _)| SignedIn { id, token: None }),
            Subject::Key(id) => Some(SignedIn { id, token: None }),
            Subject::Temporary { id, token } => Some(SignedIn {
                id,
                token: Some(token),
            }),
        }
    }

    /// Returns who has sent a request, or `None` if it has no session.
    ///
    /// Another gateway may just have changed the keys, so they are refreshed first. That also
    /// applies to a request for S3: the S3 service checks the key again, but cannot know that the
    /// session was revoked.
    pub(super) async fn subject(&self, headers: &HeaderMap) -> Result<Option<Subject>, Refusal> {
        if session_in(headers).is_none() {
            return Ok(None);
        }
        self.refresh_keys().await;
        self.known_subject(headers)
    }

    pub(super) fn known_subject(&self, headers: &HeaderMap) -> Result<Option<Subject>, Refusal> {
        let Some(token) = session_in(headers) else {
            return Ok(None);
        };
        let found = session::verify(token, Kind::Session, self.now_s(), |subject| {
            self.signing_key(subject)
        });
        let found = found.filter(|_| !self.is_revoked(token));
        let ended = || Refusal::new(ErrorCode::Unsigned, "the session has ended: sign in again");
        found.map(Some).ok_or_else(ended)
    }

    /// Returns the id and the secret of the root key, while it is enabled. The key's owner is
    /// checked too, because after its removal any account can give the same id to a user.
    pub(super) fn root_key(&self) -> Option<(String, Vec<u8>)> {
        let id = self.console.root_key.as_ref()?;
        let keys = self.console.access_keys.get();
        let mut own = keys
            .iter()
            .filter(|key| key.user == self.console.admin_user);
        let key = own.find(|key| key.id == *id)?;
        Some((id.clone(), key.secret.clone()))
    }

    /// Returns the secret with which a subject has signed in, if it is still valid.
    pub(super) fn secret_of(&self, subject: &Subject) -> Option<Vec<u8>> {
        match subject {
            Subject::Admin => Some(self.console.admin_token.as_ref()?.as_bytes().to_vec()),
            Subject::Root => self.root_key().map(|(_, secret)| secret),
            Subject::Key(id) => {
                let keys = self.console.access_keys.get();
                let of_account = keys
                    .iter()
                    .find(|key| key.id == *id)
                    .map(|key| key.secret.clone());
                drop(keys);
                of_account.or_else(|| self.console.sign_on.as_ref()?.secret_of(id, None))
            }
            Subject::Temporary { id, token } => {
                self.console.sign_on.as_ref()?.secret_of(id, Some(token))
            }
        }
    }

    /// Returns the subject whose credentials these are.
    fn subject_of(&self, login: &Login) -> Option<Subject> {
        let (subject, sent) = match login {
            Login::Link { link } => {
                let found = session::verify(link, Kind::Link, self.now_s(), |subject| {
                    self.signing_key(subject)
                });
                // `kvfs ui` makes no links for temporary credentials.
                return found.filter(|subject| !matches!(subject, Subject::Temporary { .. }));
            }
            Login::Admin { token } => (Subject::Admin, token),
            Login::Key { id, secret } => (self.holder_of(id), secret),
            Login::Signed { id, signature, .. } => (self.holder_of(id), signature),
        };
        let mut expected = self.secret_of(&subject)?;
        if let Login::Signed { id, time_s, .. } = login {
            expected = sign_in_signature(id, &expected, *time_s).into_bytes();
        }
        let is_right = expected.ct_eq(sent.as_bytes());
        bool::from(is_right).then_some(subject)
    }

    fn holder_of(&self, id: &str) -> Subject {
        let is_root = self.root_key().is_some_and(|(root, _)| root == id);
        if is_root && self.console.admin_token.is_some() {
            Subject::Root
        } else {
            Subject::Key(id.into())
        }
    }

    fn signing_key(&self, subject: &Subject) -> Option<SigningKey> {
        let secret = self.secret_of(subject)?;
        let since = |id| {
            let sign_on = self.console.sign_on.as_ref();
            sign_on.map_or(0, |sign_on| sign_on.sessions_since(id))
        };
        Some(match subject {
            // The prefix must not change, because a session must be valid at all servers during a
            // rolling upgrade.
            Subject::Admin => [b"admin token\n", &secret[..]].concat()[..].into(),
            // A root session acts with the admin token, so it must end when either the root key or
            // the token changes.
            Subject::Root => {
                let (id, token) = (self.root_key()?.0, self.console.admin_token.as_ref()?);
                SigningKey {
                    secret: [format!("root key {id}\n{token}\n").as_bytes(), &secret].concat(),
                    since: since(&id),
                }
            }
            Subject::Key(id) => SigningKey {
                secret,
                since: since(id),
            },
            Subject::Temporary { .. } => secret[..].into(),
        })
    }

    /// Returns `false` if the cached keys may be outdated.
    async fn refresh_keys(&self) -> bool {
        match &self.console.sign_on {
            Some(sign_on) => sign_on.refresh_keys().await,
            None => true,
        }
    }

    fn now_s(&self) -> u64 {
        self.console.clock.wall_ms() / 1000
    }
}

fn session_in(headers: &HeaderMap) -> Option<&str> {
    let sent = headers.get(header::AUTHORIZATION)?;
    let token = str::from_utf8(sent.as_bytes().strip_prefix(b"Bearer ")?).ok()?;
    session::is_session(token).then_some(token)
}
