//! Single sign-on: the OIDC issuers that the operator has added, and what the console needs.

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::caller::SignedIn;

/// Name of the query parameter in which a shared link (a presigned URL) carries the
/// [`SignOn::revocation_mark`] of its access key. The link stops working when that mark changes.
pub const REVOCATION_MARK: &str = "kvfs-mark";

/// An OIDC provider that gateways may contact.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Issuer {
    /// Its URL, as in the claim `iss`.
    pub url: String,
    /// The client id with which people sign in to the console. Without one, they cannot.
    #[serde(default)]
    pub client_id: Option<String>,
    /// The scopes that the console requests, separated by spaces.
    #[serde(default)]
    pub scopes: String,
    /// The URL of its discovery document, if that is not at the standard path below `url`. A
    /// request may set `url` to just the provider's address in this URL. The issuer's real URL is
    /// then taken from the document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discovery_url: Option<String>,
    /// Whether gateways may use plain HTTP to reach it on another machine.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allows_http: bool,
}

/// An issuer in a response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct IssuerInfo {
    /// The issuer.
    #[serde(flatten)]
    pub issuer: Issuer,
    /// Whether a secret is stored for the console's client.
    pub has_client_secret: bool,
}

/// A request to add an issuer, or to change it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NewIssuer {
    /// The issuer.
    pub issuer: Issuer,
    /// The secret of the client, if the provider requires one.
    #[serde(default)]
    pub client_secret: Option<String>,
    /// Whether the stored secret stays if `client_secret` is missing. It stays only if the client
    /// id and the provider's address do not change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_client_secret: bool,
}

/// Names an issuer.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct WhichIssuer {
    /// Its URL.
    pub url: String,
}

/// One attempt to sign in. The console's page generates the random values, and keeps them in its
/// browser tab.
#[derive(Clone, Deserialize)]
pub struct Attempt {
    /// The URL of the issuer.
    pub issuer: String,
    /// The address of the page, to which the provider sends the person back.
    pub redirect_uri: String,
    /// Lets the page recognize the response to its own request.
    pub state: String,
    /// Binds the ID token to this attempt.
    pub nonce: String,
    /// The secret of PKCE, which binds the code to this attempt.
    pub verifier: String,
    /// Whether the provider must ask for a login, even if the person is still signed in there.
    #[serde(default)]
    pub asks_for_login: bool,
}

/// Temporary credentials for a role.
pub struct RoleSession {
    /// The name of the role.
    pub role: String,
    /// The person, as the provider names them.
    pub person: String,
    /// The access key id.
    pub id: String,
    /// The secret access key.
    pub secret: String,
    /// The session token.
    pub token: String,
}

/// Returns the signature with which `kvfs ui` signs in, so that it need not send the secret.
pub fn sign_in_signature(id: &str, secret: &[u8], time_s: u64) -> String {
    let text = format!("kvfs-sign-in\n{time_s}\n{id}");
    domain::id::hex(&domain::sigv4::hmac(secret, text.as_bytes()))
}

/// The identities that can sign in to the console, besides the keys of accounts.
#[async_trait]
pub trait SignOn: Send + Sync + 'static {
    /// Returns the secret of a user's access key, or with `token` of temporary credentials. `None`
    /// unless they are valid.
    fn secret_of(&self, id: &str, token: Option<&str>) -> Option<Vec<u8>>;
    /// Returns the account of an access key, or with `token` of temporary credentials. `None`
    /// unless they are valid.
    fn account_of(&self, id: &str, token: Option<&str>) -> Option<String>;
    /// Returns the name of the user who has this access key, if that user is disabled.
    fn disabled_user(&self, id: &str) -> Option<String>;
    /// Returns the point at which all sessions of this access key were last ended, or 0 if they
    /// never were. The point is a revision number, which grows with every change of keys or
    /// identities.
    fn sessions_since(&self, id: &str) -> u64;
    /// Returns a text that changes whenever the sessions and links of this access key's user are
    /// revoked. `None` if the key belongs to no user.
    fn revocation_mark(&self, id: &str) -> Option<String>;
    /// Returns whether a session or a link was revoked.
    fn is_revoked(&self, token: &str) -> bool;
    /// Revokes a session or a link on all gateways, until the wall clock `until_s`. Returns `false`
    /// if it was revoked before. `owner` is `None` for the admin token.
    async fn revoke(
        &self,
        owner: Option<SignedIn>,
        token: &str,
        until_s: u64,
    ) -> Result<bool, String>;
    /// Reloads the access keys and identities. It gives up after a short time, so that the console
    /// also works without a leader. Returns whether it has succeeded.
    async fn refresh_keys(&self) -> bool;
    /// Returns the URLs of the issuers with which people can sign in.
    fn issuers(&self) -> Vec<String>;
    /// Returns the address of the provider's page for an attempt.
    async fn begin(&self, attempt: &Attempt) -> Result<String, String>;
    /// Exchanges the provider's code. Returns credentials for each role that trusts the person.
    /// Fails with an explanation if there is no such role.
    async fn finish(&self, attempt: &Attempt, code: &str) -> Result<Vec<RoleSession>, String>;
}
