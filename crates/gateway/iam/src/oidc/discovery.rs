//! The address at which gateways reach an OIDC provider, and its relation to the provider's issuer.
//!
//! The *issuer* is the URL in the claim `iss`. The *address* is the URL of the discovery document,
//! without the standard path and the query. OpenID Connect Discovery 1.0, section 4.3, requires the
//! two to be equal. But a provider that runs beside the store often has the address
//! `http://keycloak:8080/realms/staff` and the issuer `https://id.example.org/realms/staff`.
//!
//! kvfs allows such a mismatch, but then nothing proves that the document belongs to the issuer
//! that it names. So it cannot claim an issuer that another provider already has. And the gateway
//! never sends its own OIDC token to such a provider.

use std::net::IpAddr;

use admin_api::keys::sign_on::Issuer;
use s3_wire::error::Result;

use crate::parameters::{invalid, shown};
use crate::providers::check_url;

/// The path of the discovery document below the URL of its issuer.
const STANDARD_PATH: &str = "/.well-known/openid-configuration";

/// The longest URL of a discovery document, in bytes.
const MAX_URL_BYTES: usize = 512;

/// Returns the address in the URL of an issuer or of a discovery document.
pub fn address_in(url: &str) -> &str {
    let url = url.split('?').next().unwrap_or_default();
    url.trim_end_matches('/')
        .strip_suffix(STANDARD_PATH)
        .unwrap_or(url)
}

/// Returns the URL if it names a discovery document, and `None` if it names an issuer.
pub fn document_in(url: &str) -> Option<&str> {
    url.contains("/.well-known/")
        .then(|| url.trim_end_matches('/'))
}

/// Returns the URL of a provider's discovery document.
pub fn document_of(issuer: &Issuer) -> String {
    let named = issuer.discovery_url.clone();
    named.unwrap_or_else(|| standard_document(&issuer.url))
}

/// Returns the standard URL of the discovery document of the issuer with this URL.
pub fn standard_document(url: &str) -> String {
    format!("{}{STANDARD_PATH}", url.trim_end_matches('/'))
}

/// Returns the address of a provider.
pub fn address_of(issuer: &Issuer) -> &str {
    let named = issuer.discovery_url.as_deref();
    named.map_or(issuer.url.as_str(), address_in)
}

/// Returns whether the address of a provider is its issuer.
pub fn is_at_own_address(issuer: &Issuer) -> bool {
    is_same_url(address_of(issuer), &issuer.url)
}

/// Returns whether two URLs differ at most in their trailing slashes.
pub fn is_same_url(one: &str, other: &str) -> bool {
    one.trim_end_matches('/') == other.trim_end_matches('/')
}

/// Returns whether two providers have the same address.
pub fn is_same_address(one: &Issuer, other: &Issuer) -> bool {
    is_same_url(address_of(one), address_of(other))
}

/// Returns a warning if a provider states a template as its issuer, as the documents of Microsoft
/// Entra for several tenants do. No token has that issuer.
pub fn warning_about_template(issuer: &Issuer) -> Option<String> {
    issuer.url.contains("{tenantid}").then(|| {
        format!(
            "nobody can sign in with {}, because its issuer {} is only a template. Use the \
             discovery document of your own tenant",
            address_of(issuer),
            issuer.url
        )
    })
}

/// Fails unless the URLs of a provider are valid.
pub(crate) fn check(issuer: &Issuer) -> Result<()> {
    check_url(&issuer.url)?;
    check_url(address_of(issuer))?;
    let document = document_of(issuer);
    if document.len() > MAX_URL_BYTES || document.parse::<http::Uri>().is_err() {
        return Err(invalid(format!(
            "The discovery document is {}; expected a URL of at most {MAX_URL_BYTES} bytes.",
            shown(&document)
        )));
    }
    Ok(())
}

/// Returns whether a request to this URL of a provider would use plain HTTP, and so needs the
/// operator's explicit permission. A loopback URL is exempt, but only if the provider's address is
/// on loopback too.
pub fn is_unprotected(issuer: &Issuer, url: &str) -> bool {
    let is_local = is_loopback(url) && is_loopback(address_of(issuer));
    !url.starts_with("https://") && !is_local
}

/// Fails if gateways may not send a request to this URL of a provider.
pub(crate) fn check_transport(issuer: &Issuer, url: &str) -> std::result::Result<(), String> {
    if is_unprotected(issuer, url) && !(issuer.allows_http && url.starts_with("http://")) {
        return Err(format!(
            "{url} needs https, because it is not on this machine; on a network that you \
             trust, add the provider with `kvfs oidc add --allow-http`"
        ));
    }
    Ok(())
}

fn is_loopback(url: &str) -> bool {
    let uri = url.parse::<http::Uri>().unwrap_or_default();
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost"
        || host
            .parse()
            .is_ok_and(|address: IpAddr| address.to_canonical().is_loopback())
}
