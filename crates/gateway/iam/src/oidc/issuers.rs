//! The OIDC issuers that gateways may contact. Only the operator changes this list.

use admin_api::keys::sign_on::{Issuer, IssuerInfo, NewIssuer};
use domain::secret::refuse_placeholder;
use s3_wire::error::{Code, Result, S3Error};

use super::discovery::{self, address_of, document_of, is_at_own_address, is_same_address};
use crate::oidc::Providers;
use crate::parameters::{invalid, is_text};
use crate::request::{at_most, missing};
use crate::rows::{self, host_of};
use crate::{Directory, Identities, change};

/// Maximum number of issuers.
const MAX_ISSUERS: usize = 64;

/// The longest client id, secret or list of scopes, in characters.
const MAX_TEXT: usize = 512;

/// Maximum number of roles that an error names.
const MAX_NAMED_ROLES: usize = 20;

/// Returns all issuers.
pub async fn list(store: &dyn Identities) -> Result<Vec<Issuer>> {
    let directory = store.fresh_directory().await?;
    let all = directory.issuers.values();
    Ok(all.map(|(issuer, _)| issuer.clone()).collect())
}

/// Returns all issuers, as the admin API shows them.
pub async fn describe(store: &dyn Identities) -> Result<Vec<IssuerInfo>> {
    let directory = store.fresh_directory().await?;
    let all = directory
        .issuers
        .values()
        .map(|(issuer, secret)| IssuerInfo {
            issuer: issuer.clone(),
            has_client_secret: secret.is_some(),
        });
    Ok(all.collect())
}

/// Returns the issuers that gateways may reach over plain HTTP.
pub fn with_plain_http(directory: &Directory) -> impl Iterator<Item = &Issuer> {
    let all = directory.issuers.values().map(|(issuer, _)| issuer);
    all.filter(|issuer| issuer.allows_http)
}

/// Adds or changes an issuer, if its keys can be fetched. Returns all issuers.
pub async fn put(
    store: &dyn Identities,
    providers: &Providers,
    new: &NewIssuer,
) -> Result<Vec<IssuerInfo>> {
    let NewIssuer {
        issuer,
        client_secret,
        keeps_client_secret,
    } = new;
    let named = Issuer {
        url: discovery::address_in(&issuer.url).into(),
        ..issuer.clone()
    };
    discovery::check(&named)?;
    let mut texts = client_secret
        .iter()
        .chain(&issuer.client_id)
        .chain([&issuer.scopes]);
    if !texts.all(|text| is_text(text, MAX_TEXT)) {
        return Err(invalid(format!(
            "The client id, its secret and the scopes have at most {MAX_TEXT} characters."
        )));
    }
    let unusable = |why: String| S3Error::new(Code::IDPCommunicationError, why);
    let (issuer, published) = providers.locate(&named).await.map_err(unusable)?;
    // If the operator has given only the URL of the discovery document, accept the issuer that the
    // document states. Otherwise the document must state the issuer that the operator has named.
    let is_stated = named.discovery_url.is_none() || !is_at_own_address(&named);
    let expected = if is_stated { &named } else { &issuer };
    let published = providers.add_keys(expected, published).await;
    let published = published.map_err(unusable)?;
    let has_pages =
        published.authorization_endpoint.is_some() && published.token_endpoint.is_some();
    if issuer.client_id.is_some() && !has_pages {
        return Err(invalid(format!(
            "{} has no sign-in page; add it with --no-console.",
            issuer.url
        )));
    }
    if issuer.client_id.is_some()
        && let Some(endpoint) = &published.token_endpoint
    {
        discovery::check_transport(&issuer, endpoint).map_err(unusable)?;
    }

    let host = host_of(&issuer.url);
    let plan = |directory: &Directory| -> Result<(Vec<rows::Row>, ())> {
        check_conflicts(directory, &issuer, is_stated)?;
        let others = directory
            .issuers
            .keys()
            .filter(|other| *other != host)
            .count();
        at_most(others + 1, MAX_ISSUERS, "issuers")?;
        let stored = directory
            .issuers
            .get(host)
            .and_then(|known| known.1.as_deref());
        if let Some(secret) = client_secret
            && stored != Some(secret.as_bytes())
        {
            refuse_placeholder(secret).map_err(|why| invalid(why.to_string()))?;
        }
        // The secret is sent to the provider, so it must not pass to another client or address.
        let kept = directory.issuers.get(host).filter(|(known, _)| {
            *keeps_client_secret
                && known.client_id == issuer.client_id
                && is_same_address(known, &issuer)
        });
        let secret = client_secret.clone().map(String::into_bytes);
        let secret = secret.or_else(|| kept?.1.clone());
        let row = rows::row(rows::path("", "issuer", host), &issuer, secret);
        Ok((vec![row], ()))
    };
    change(store, plan).await?;
    describe(store).await
}

/// Removes the issuer with this URL or address, and its provider in the operator's account. Returns
/// the remaining issuers.
pub async fn remove(store: &dyn Identities, url: &str) -> Result<Vec<IssuerInfo>> {
    change(store, |directory| {
        let mut all = directory.issuers.iter();
        let at_address =
            all.find(|(_, (issuer, _))| discovery::is_same_url(address_of(issuer), url));
        let host = match at_address {
            Some((host, _)) if !directory.issuers.contains_key(host_of(url)) => host.as_str(),
            _ => host_of(url),
        };
        let path = rows::path("", "issuer", host);
        if !directory.has_row(&path) {
            return Err(missing("issuer", url));
        }
        let provider = rows::path(crate::ADMIN, "provider", host);
        let paths = [path, provider].into_iter();
        let known = paths.filter(|path| directory.has_row(path));
        Ok((known.map(rows::removal).collect(), ()))
    })
    .await?;
    describe(store).await
}

/// Fails if a provider would take the place of another. `is_stated` is `true` if the operator has
/// named the issuer, and `false` if only the discovery document claims it.
fn check_conflicts(directory: &Directory, issuer: &Issuer, is_stated: bool) -> Result<()> {
    let (url, document) = (&issuer.url, document_of(issuer));
    let host = host_of(url);
    let mut all = directory.issuers.values().map(|(other, _)| other);
    if let Some(old) = all.find(|old| host_of(&old.url) != host && document_of(old) == document) {
        let mut roles = directory.roles_trusting(crate::ADMIN, host_of(&old.url));
        if roles.len() > MAX_NAMED_ROLES {
            roles.truncate(MAX_NAMED_ROLES);
            roles.push("and others");
        }
        let about_roles = if roles.is_empty() {
            String::new()
        } else {
            format!(
                " These roles trust the old issuer: {}. Name their groups and subjects when you \
                 add the provider again, and `kvfs oidc add` prints the commands that move them.",
                roles.join(", ")
            )
        };
        return Err(invalid(format!(
            "{document} now states the issuer {url}. If that is right, first run `kvfs oidc \
             remove {}`.{about_roles}",
            old.url
        )));
    }

    let is_taken = match directory.issuers.get(host) {
        Some((known, _)) => !is_same_address(known, issuer),
        None => directory.relies_on(host, |_| true),
    };
    if is_taken && !is_stated && !is_at_own_address(issuer) {
        return Err(invalid(format!(
            "{document} states the issuer {url}, which belongs to another provider. If both are \
             the same provider, confirm that with the option --issuer."
        )));
    }
    Ok(())
}
