//! The OIDC issuers that gateways may contact. Only the operator changes this list.

use api::sign_on::{Issuer, NewIssuer};

use super::oidc::Providers;
use super::parameters::{invalid, is_text};
use super::providers::check_url;
use super::request::{at_most, missing};
use super::rows::{self, host_of};
use super::{Identities, change};
use crate::wire::error::{Code, Result, S3Error};

/// Maximum number of issuers.
const MAX_ISSUERS: usize = 64;

/// The longest client id, secret or list of scopes, in characters.
const MAX_TEXT: usize = 512;

/// Returns all issuers.
pub async fn list(store: &dyn Identities) -> Result<Vec<Issuer>> {
    let directory = store.fresh_directory().await?;
    let all = directory.issuers.values();
    Ok(all.map(|(issuer, _)| issuer.clone()).collect())
}

/// Adds or changes an issuer, if its keys can be fetched. Returns all issuers.
pub async fn put(
    store: &dyn Identities,
    providers: &Providers,
    new: &NewIssuer,
) -> Result<Vec<Issuer>> {
    let NewIssuer {
        issuer,
        client_secret,
    } = new;
    let issuer = &Issuer {
        url: super::oidc::issuer_url(&issuer.url).into(),
        ..issuer.clone()
    };
    check_url(&issuer.url)?;
    let mut texts = client_secret
        .iter()
        .chain(&issuer.client_id)
        .chain([&issuer.scopes]);
    if !texts.all(|text| is_text(text, MAX_TEXT)) {
        return Err(invalid(format!(
            "The client id, its secret and the scopes have at most {MAX_TEXT} characters."
        )));
    }
    let published = providers.fetch(&issuer.url).await;
    let published = published.map_err(|why| S3Error::new(Code::IDPCommunicationError, why))?;
    let has_pages =
        published.authorization_endpoint.is_some() && published.token_endpoint.is_some();
    if issuer.client_id.is_some() && !has_pages {
        return Err(invalid(format!(
            "{} has no sign-in page; add it with --no-console.",
            issuer.url
        )));
    }

    let host = host_of(&issuer.url);
    change(store, |directory| {
        let others = directory
            .issuers
            .keys()
            .filter(|other| *other != host)
            .count();
        at_most(others + 1, MAX_ISSUERS, "issuers")?;
        let secret = client_secret.clone().map(String::into_bytes);
        Ok((
            vec![rows::row(rows::path("", "issuer", host), issuer, secret)],
            (),
        ))
    })
    .await?;
    list(store).await
}

/// Removes an issuer, and its provider in the operator's account. Returns the remaining issuers.
pub async fn remove(store: &dyn Identities, url: &str) -> Result<Vec<Issuer>> {
    let path = rows::path("", "issuer", host_of(url));
    change(store, |directory| {
        if !directory.has_row(&path) {
            return Err(missing("issuer", url));
        }
        let provider = rows::path(super::ADMIN, "provider", host_of(url));
        let paths = [path.clone(), provider].into_iter();
        let known = paths.filter(|path| directory.has_row(path));
        Ok((known.map(rows::removal).collect(), ()))
    })
    .await?;
    list(store).await
}
