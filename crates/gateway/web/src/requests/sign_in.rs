//! Signs a person in, and finds the person behind a session.

use std::net::{IpAddr, SocketAddr};
use std::sync::PoisonError;

use api::ErrorCode;
use api::caller::UsedKey;
use api::sign_on::sign_in_signature;
use axum::Json;
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::json;
use subtle::ConstantTimeEq;

use super::{Refusal, Server, read};
use crate::session::{self, Kind, SigningKey, Subject};

/// The allowed difference between the time of a signature and the clock, as in S3.
const MAX_SKEW_S: u64 = 15 * 60;

/// The most used links that are remembered: far more than people open in their two minutes.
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
        let address = peer.map(|it| it.0.ip());
        let SignIn { login, wants_link } = read(request, "{\"token\": \"…\"}").await?;
        let named = match &login {
            Login::Key { id, .. } | Login::Signed { id, .. } => Some(self.holder_of(id)),
            Login::Link { .. } | Login::Admin { .. } => self.subject_of(&login),
        };
        let outcome = self.issue(login, wants_link, address).await;
        let mut response = outcome.into_response();
        if let Some(key) = named.and_then(|it| self.used_key(&it)) {
            response.extensions_mut().insert(key);
        }
        Ok(response)
    }

    /// Returns the key of a subject, if it exists. An unknown id can be a misplaced secret.
    pub(super) fn used_key(&self, subject: &Subject) -> Option<UsedKey> {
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
            // Otherwise, each link could be renewed before it expires.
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

        // The admin token does not depend on the keys.
        if self.subject_of(&login) != Some(Subject::Admin) && !matches!(login, Login::Admin { .. })
        {
            self.refresh_keys().await;
        }
        let found = self.subject_of(&login);
        // A link still signs in while another client at this address guesses.
        let is_link = matches!(login, Login::Link { .. });
        let now = self.console.clock.monotonic();
        if !is_link && !self.guesses.admit(address, found.is_some(), now) {
            let why = "too many wrong secrets from this address: try again in a few seconds";
            return Err(Refusal::new(ErrorCode::Busy, why));
        }

        let found = found.and_then(|subject| Some((self.signing_key(&subject)?, subject)));
        let (key, subject) = found.ok_or_else(|| Refusal::new(ErrorCode::Unsigned, wrong))?;
        let kind = if wants_link {
            Kind::Link
        } else {
            Kind::Session
        };
        let token = subject.issue(kind, &key, self.now_s());
        self.use_link_once(login, &token)?;
        Ok(Json(json!({ "session": token })).into_response())
    }

    /// Refuses a link that has signed in before, because a browser keeps it in its history.
    fn use_link_once(&self, login: Login, issued: &str) -> Result<(), Refusal> {
        let mut used = self
            .used_links
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let Login::Link { link } = login else {
            // Within one second, a person gets the same link again.
            used.retain(|it| it != issued);
            return Ok(());
        };
        if used.contains(&link) {
            let why = "the link was already used: run `kvfs ui` again";
            return Err(Refusal::new(ErrorCode::Forbidden, why));
        }
        if used.len() == MAX_USED_LINKS {
            used.pop_front();
        }
        used.push_back(link);
        Ok(())
    }

    /// Returns who has sent a request, or `None` if it has no session.
    ///
    /// Another gateway may just have changed the keys. So they are read first, also for a request
    /// to S3: that compares the key again, but cannot know that the session was revoked.
    pub(super) async fn subject(&self, headers: &HeaderMap) -> Result<Option<Subject>, Refusal> {
        match self.known_subject(headers) {
            Ok(subject @ (None | Some(Subject::Admin))) => Ok(subject),
            _ => {
                self.refresh_keys().await;
                self.known_subject(headers)
            }
        }
    }

    pub(super) fn known_subject(&self, headers: &HeaderMap) -> Result<Option<Subject>, Refusal> {
        let sent = headers.get(header::AUTHORIZATION);
        let sent = sent.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let Some(token) = sent.filter(|token| token.starts_with(Kind::Session.prefix())) else {
            return Ok(None);
        };
        let found = session::verify(token, Kind::Session, self.now_s(), |it| {
            self.signing_key(it)
        });
        let ended = || Refusal::new(ErrorCode::Unsigned, "the session has ended: sign in again");
        found.map(Some).ok_or_else(ended)
    }

    /// Returns the id and the secret of the root key, while it is enabled. If the operator has
    /// removed it, any account can give its id to a user.
    pub(super) fn root_key(&self) -> Option<(String, Vec<u8>)> {
        let id = self.console.root_key.as_ref()?;
        let keys = self.console.access_keys.borrow();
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
                let keys = self.console.access_keys.borrow();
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
                let found =
                    session::verify(link, Kind::Link, self.now_s(), |it| self.signing_key(it));
                // `kvfs ui` makes no links for temporary credentials.
                return found.filter(|it| !matches!(it, Subject::Temporary { .. }));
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
            sign_on.map_or(0, |it| it.sessions_since(id))
        };
        Some(match subject {
            // Earlier releases have signed the sessions of the root key with the token itself.
            Subject::Admin => [b"admin token\n", &secret[..]].concat()[..].into(),
            // It acts with the admin token, so it ends with either secret.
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

    async fn refresh_keys(&self) {
        if let Some(sign_on) = &self.console.sign_on {
            sign_on.refresh_keys().await;
        }
    }

    fn now_s(&self) -> u64 {
        self.console.clock.wall_ms() / 1000
    }
}
