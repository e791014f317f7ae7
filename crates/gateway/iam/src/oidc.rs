//! Verifies the tokens of OIDC providers.
//!
//! A token is a JWT. It is accepted if one of its issuer's published keys has signed it, it is for
//! a client id that the account has registered, and it is valid now.
//!
//! The keys are fetched when they are first needed, each hour, and when a token has an unknown key
//! id. Any client can send such a token, so they are fetched at most once a minute. While a
//! provider is down, its old keys stay valid.
//!
//! Source: OpenID Connect Core 1.0, section 3.1.3.7, and OpenID Connect Discovery 1.0.

pub mod declared_logins;
pub mod discovery;
pub mod issuers;
mod jwt;
pub mod sign_on;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use admin_api::keys::sign_on::Issuer;
use api::http_client::HttpClient;
use bytes::Bytes;
use platform::Clock;
use platform::sync::Mutex;
use s3_wire::error::{Code, Result, S3Error};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use self::discovery::{document_of, is_same_url, is_unprotected};
use super::parameters::shown;
use super::providers::check_url;
use super::rows::host_of;
use super::{ADMIN, Directory, claims};
use crate::access::caller::WebIdentity;
use crate::oidc::jwt::{Jwt, PublicKey};

/// The timeout of a request to a provider. It is short, because a client may be waiting.
pub const PROVIDER_WITHIN: Duration = Duration::from_secs(5);

/// The setting for the private CA of a provider, as an error about its certificate names it.
pub const CA_OPTION: &str = "KVFS_OIDC_CA_FILE on all servers, and restart them";

/// How far the provider's clock may be ahead, in seconds.
const MAX_SKEW_S: f64 = 60.0;

/// The age at which keys are fetched again, so that a key which the provider has withdrawn stops
/// working.
const MAX_AGE: Duration = Duration::from_secs(3600);

/// Minimum time between two fetches of keys, if older keys are cached. `FIRST_PAUSE` applies while
/// there are none.
const PAUSE: Duration = Duration::from_secs(60);
const FIRST_PAUSE: Duration = Duration::from_secs(2);

/// Reads the current OIDC token of the gateway's own service account, for example in Kubernetes.
pub type OwnToken = Box<dyn Fn() -> std::io::Result<String> + Send + Sync>;

/// The providers that a gateway has contacted.
pub struct Providers {
    outside: Arc<dyn HttpClient>,
    pub(super) clock: Arc<dyn Clock>,
    own_token: Option<OwnToken>,
    /// The cached keys by the URL of their issuer. Concurrent requests for one issuer share one
    /// fetch.
    known: Mutex<HashMap<String, Arc<tokio::sync::Mutex<Known>>>>,
}

#[derive(Default)]
struct Known {
    /// Identifies the last removal of the issuer before these keys were fetched. If the issuer is
    /// removed again, the value changes, and the keys are dropped.
    since: u64,
    /// The URL of the discovery document from which these keys come.
    document: String,
    /// The issuer's discovery document and keys, and the time at which they were fetched.
    published: Option<(Arc<Published>, Duration)>,
    /// The time of the last fetch, and its error if it has failed.
    asked: Option<(Duration, String)>,
}

/// The description and the keys of an issuer.
#[derive(Deserialize)]
pub(super) struct Published {
    issuer: String,
    jwks_uri: String,
    pub authorization_endpoint: Option<String>,
    pub token_endpoint: Option<String>,
    pub userinfo_endpoint: Option<String>,
    /// Usually a list of strings. It is kept as raw JSON, so that another form does not make the
    /// whole document unreadable.
    #[serde(default)]
    pub token_endpoint_auth_methods_supported: Value,
    #[serde(skip)]
    keys: Vec<PublicKey>,
}

#[derive(Deserialize)]
struct KeySet {
    /// The keys as raw JSON, because a set can contain kinds of keys that the JWT library does not
    /// know.
    keys: Vec<Value>,
}

impl Providers {
    /// Creates an empty set. It contacts a provider when a token needs its keys.
    pub fn new(outside: Arc<dyn HttpClient>, clock: Arc<dyn Clock>) -> Self {
        let known = Mutex::default();
        Self {
            outside,
            clock,
            own_token: None,
            known,
        }
    }

    /// Sets the gateway's own token. Some issuers, such as Kubernetes, serve their keys only to
    /// callers that present one of their tokens. The token is sent only to its own issuer.
    pub fn with_own_token(self, own_token: Option<OwnToken>) -> Self {
        Self { own_token, ..self }
    }

    /// Returns the holder of a token, if `account` accepts it.
    pub async fn verify(
        &self,
        directory: &Directory,
        account: &str,
        token: &str,
    ) -> Result<WebIdentity> {
        // Files with tokens often end with a line break.
        let token = Jwt::parse(token.trim()).ok_or_else(|| refused("it is not a signed JWT"))?;
        let url = issuer_of(&token);
        let host = host_of(url);
        let issuer = directory.issuers.get(host).map(|(issuer, _)| issuer);
        // Google leaves out the scheme in some tokens.
        let has_no_scheme = !url.contains("://");
        let issuer = issuer.filter(|issuer| has_no_scheme || is_same_url(&issuer.url, url));
        let provider = directory.account(account).providers.get(host);
        let (issuer, provider) = issuer
            .zip(provider)
            .ok_or_else(|| unknown_issuer(directory, &token))?;

        let published = self
            .published(directory, issuer, token.key_id.as_deref())
            .await;
        let published = published.map_err(|why| S3Error::new(Code::IDPCommunicationError, why))?;
        if !published.keys.iter().any(|key| token.is_signed_by(key)) {
            return Err(refused("no key of its issuer has signed it"));
        }
        check_times(&token.claims, self.clock.wall_ms())?;

        // In an access token, `aud` names other services, and `azp` names the client that has
        // requested the token. So accept a client id in either claim.
        let mut plain = claims::top_level(&token.claims);
        let clients_in = |name: &str| {
            let all = plain.get(name).into_iter().flatten().cloned();
            all.filter(|audience| provider.client_ids.contains(audience))
                .collect::<Vec<_>>()
        };
        let is_for_client = !clients_in("aud").is_empty();
        let audiences = clients_in(if is_for_client { "aud" } else { "azp" });
        if audiences.is_empty() {
            let found = plain
                .get("aud")
                .map(|audiences| audiences.join(" "))
                .unwrap_or_default();
            let found = shown(&found);
            return Err(refused(&format!(
                "its audience {found} is no client id of the provider"
            )));
        }
        let mut claims = claims::with_paths(&token.claims);
        claims.insert("aud".into(), audiences.clone());
        plain.insert("aud".into(), audiences);
        if claims
            .get("sub")
            .is_none_or(|subject| subject.concat().is_empty())
        {
            return Err(refused("it has no subject"));
        }
        Ok(WebIdentity {
            since: directory.provider_since(account, host),
            account: account.into(),
            host: host.into(),
            claims,
            plain_claims: is_for_client.then_some(plain),
        })
    }

    /// Returns the discovery document and the keys of an issuer. Fetches them again if they are too
    /// old or lack `key_id`.
    pub(super) async fn published(
        &self,
        directory: &Directory,
        issuer: &Issuer,
        key_id: Option<&str>,
    ) -> std::result::Result<Arc<Published>, String> {
        let url = issuer.url.as_str();
        let known = self.known.lock().entry(url.into()).or_default().clone();
        let mut known = known.lock().await;
        // Drop the cache if the issuer was removed since the fetch. Removing an issuer and adding
        // it again is how an operator invalidates a withdrawn key at once. The keys from an
        // earlier address are dropped too.
        let document = document_of(issuer);
        let since = directory.provider_since(ADMIN, host_of(url));
        if known.since < since || known.document != document {
            *known = Known {
                since: since.max(known.since),
                document,
                ..Known::default()
            };
        }

        let age = |since: Duration| self.clock.monotonic().saturating_sub(since);
        let is_good = known.published.as_ref().is_some_and(|(published, at)| {
            let has_key = |wanted| {
                published
                    .keys
                    .iter()
                    .any(|key| key.id.as_deref() == Some(wanted))
            };
            age(*at) < MAX_AGE && key_id.is_none_or(has_key)
        });
        let pause = if known.published.is_some() {
            PAUSE
        } else {
            FIRST_PAUSE
        };
        if !is_good && known.asked.as_ref().is_none_or(|(at, _)| age(*at) >= pause) {
            // Record the attempt before the fetch. Otherwise, a client could bypass the rate limit
            // by hanging up, which cancels this future.
            known.asked = Some((self.clock.monotonic(), "the provider is being asked".into()));
            match self.fetch(issuer).await {
                Ok(published) => {
                    known.published = Some((Arc::new(published), self.clock.monotonic()))
                }
                Err(why) => {
                    tracing::warn!(
                        url,
                        why,
                        "failed to fetch the keys of an OIDC provider, so sign-ins with it may \
                         fail; check that this server can reach the provider"
                    );
                    known.asked = Some((self.clock.monotonic(), why));
                }
            }
        }
        let published = known
            .published
            .as_ref()
            .map(|(published, _)| published.clone());
        published.ok_or_else(|| known.asked.clone().unwrap_or_default().1)
    }

    /// Reads the discovery document of `named`. Returns the provider with the issuer that the
    /// document states, and the document. Clears `allows_http` in the result if none of the
    /// provider's URLs needs plain HTTP.
    pub(super) async fn locate(
        &self,
        named: &Issuer,
    ) -> std::result::Result<(Issuer, Published), String> {
        let document = document_of(named);
        let published: Published = self.get(named, &document).await?;
        let mut found = named.clone();
        if !is_same_url(&published.issuer, &named.url) {
            check_url(&published.issuer).map_err(|_| {
                let stated = shown(&published.issuer);
                format!("the issuer {stated} in {document} is not a valid URL")
            })?;
            found.url.clone_from(&published.issuer);
        }
        let contacted = [&document, &published.jwks_uri].into_iter();
        found.allows_http &= contacted
            .chain(&published.token_endpoint)
            .chain(&published.userinfo_endpoint)
            .any(|url| is_unprotected(named, url));
        found.discovery_url =
            (document != discovery::standard_document(&found.url)).then_some(document);
        Ok((found, published))
    }

    /// Asks an issuer for its description and its keys.
    async fn fetch(&self, issuer: &Issuer) -> std::result::Result<Published, String> {
        let published = self.get(issuer, &document_of(issuer)).await?;
        self.add_keys(issuer, published).await
    }

    /// Adds the keys to the discovery document of an issuer. Fails if it states another issuer.
    pub(super) async fn add_keys(
        &self,
        issuer: &Issuer,
        mut published: Published,
    ) -> std::result::Result<Published, String> {
        let url = &issuer.url;
        if !is_same_url(&published.issuer, url) {
            return Err(format!(
                "{url} calls itself {}; add the provider with that URL, or with the URL of its \
                 discovery document",
                shown(&published.issuer)
            ));
        }

        let set: KeySet = self.get(issuer, &published.jwks_uri).await?;
        published.keys = set.keys.into_iter().filter_map(PublicKey::parse).collect();
        if published.keys.is_empty() {
            return Err(format!("{url} publishes no key for RSA, ECDSA or EdDSA"));
        }
        Ok(published)
    }

    /// Returns a document of an issuer. Sends the gateway's own token only after a refusal.
    async fn get<T: DeserializeOwned>(
        &self,
        issuer: &Issuer,
        url: &str,
    ) -> std::result::Result<T, String> {
        let request = || http::Request::get(url);
        let (_, response) = self.send(issuer, request().body(Bytes::new())).await?;
        let refusal = match json_of(url, &response) {
            Err(refusal) if matches!(response.status().as_u16(), 401 | 403) => refusal,
            other => return other,
        };

        // Send the token only over a protected connection, and only to a provider whose address is
        // its issuer. Otherwise any provider could obtain the token by claiming that token's
        // issuer.
        if !discovery::is_at_own_address(issuer) || is_unprotected(issuer, url) {
            return Err(format!(
                "{refusal}; the server's own token is sent neither over plain HTTP nor to a \
                 provider whose issuer differs from its address"
            ));
        }
        let token = self.own_token.as_ref().map(|read| read()).transpose();
        let token =
            token.map_err(|error| format!("{refusal}; failed to read OIDC_TOKEN_FILE: {error}"))?;
        let token = token.as_deref().unwrap_or_default().trim();
        if !Jwt::parse(token).is_some_and(|jwt| is_same_url(issuer_of(&jwt), &issuer.url)) {
            return Err(format!(
                "{refusal}; if it needs one of its own tokens, set OIDC_TOKEN_FILE"
            ));
        }
        let request = request().header("authorization", format!("Bearer {token}"));
        self.send_request(issuer, request.body(Bytes::new())).await
    }

    /// Sends a request to an address of an issuer. Returns the JSON of its response.
    pub(super) async fn send_request<T: DeserializeOwned>(
        &self,
        issuer: &Issuer,
        request: http::Result<http::Request<Bytes>>,
    ) -> std::result::Result<T, String> {
        let (url, response) = self.send(issuer, request).await?;
        json_of(&url, &response)
    }

    /// Returns the URL of a request, and its response.
    async fn send(
        &self,
        issuer: &Issuer,
        request: http::Result<http::Request<Bytes>>,
    ) -> std::result::Result<(String, http::Response<Bytes>), String> {
        let request =
            request.map_err(|error| format!("{} has an invalid address: {error}", issuer.url))?;
        let url = request.uri().to_string();
        discovery::check_transport(issuer, &url)?;
        let response = self.outside.send(request).await;
        let response = response.map_err(|why| format!("no response from {url}: {why}"))?;
        Ok((url, response))
    }
}

fn json_of<T: DeserializeOwned>(
    url: &str,
    response: &http::Response<Bytes>,
) -> std::result::Result<T, String> {
    if !response.status().is_success() {
        let error: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let texts = ["error", "error_description"]
            .iter()
            .filter_map(|name| error[name].as_str());
        let said = texts
            .map(|text| format!(" {}", shown(text)))
            .collect::<Vec<_>>()
            .join(":");
        return Err(format!("{url} responds with {}{said}", response.status()));
    }
    let parsed = serde_json::from_slice(response.body());
    parsed.map_err(|error| format!("the response of {url} is invalid: {error}"))
}

fn issuer_of<'a>(token: &'a Jwt<'_>) -> &'a str {
    token
        .claims
        .get("iss")
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// Returns the error for a token whose issuer is unknown. If the token is for the console's client
/// at another issuer, the error names that issuer too. The token is not verified, but the sign-in
/// page shows these issuers to everybody.
fn unknown_issuer(directory: &Directory, token: &Jwt<'_>) -> S3Error {
    let url = issuer_of(token);
    let claims = claims::top_level(&token.claims);
    let is_audience = |client_id: &String| {
        let mut lists = ["aud", "azp"]
            .into_iter()
            .filter_map(|name| claims.get(name));
        lists.any(|audiences| audiences.contains(client_id))
    };
    let all = directory.issuers.values().map(|(issuer, _)| issuer);
    let expected: Vec<_> = all
        .filter(|issuer| !is_same_url(&issuer.url, url))
        .filter(|issuer| issuer.client_id.as_ref().is_some_and(is_audience))
        .map(|issuer| shown(&issuer.url))
        .collect();

    let url = shown(url);
    if expected.is_empty() {
        return refused(&format!(
            "its issuer {url} is unknown; `kvfs oidc add` adds one"
        ));
    }
    refused(&format!(
        "its issuer {url} is unknown, and its client is registered for {}. If that is the same \
         provider, its discovery document must state the issuer of its tokens: give Keycloak a \
         fixed --hostname, or use the document of your own Entra tenant. Otherwise, `kvfs oidc \
         add` adds a provider",
        expected.join(" and ")
    ))
}

fn check_times(claims: &Map<String, Value>, now_ms: u64) -> Result<()> {
    let now = now_ms as f64 / 1000.0;
    let end = claims.get("exp").and_then(Value::as_f64);
    if now >= end.ok_or_else(|| refused("it has no expiry"))? {
        return Err(Code::ExpiredTokenException.into());
    }
    match claims.get("nbf").map(Value::as_f64) {
        Some(start) if start.is_none_or(|start| start > now + MAX_SKEW_S) => {
            Err(refused("it is not valid yet"))
        }
        _ => Ok(()),
    }
}

fn refused(why: &str) -> S3Error {
    S3Error::new(
        Code::InvalidIdentityToken,
        format!("The token is refused: {why}."),
    )
}
