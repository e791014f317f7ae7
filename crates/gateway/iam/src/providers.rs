//! The OIDC providers of an account.
//!
//! Registering a provider does not make any gateway contact it. Only the operator can allow that:
//! see [`crate::oidc::issuers`].

use s3_wire::error::Result;
use s3_wire::xml::XmlWriter;

use super::parameters::{invalid, is_text, shown};
use super::request::{Request, Rows, at_most, exists, members, write_created};
use super::rows::{self, Provider, host_of};
use super::tags;

/// Maximum number of client ids of a provider, and of its thumbprints.
const MAX_IN_LIST: usize = 100;

/// Fails unless `url` is a valid URL for an issuer.
pub(super) fn check_url(url: &str) -> Result<()> {
    let uri = url.parse::<http::Uri>().ok().filter(|_| url.len() <= 255);
    let has_scheme = uri.is_some_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    if !has_scheme || url.contains(['?', '#', '@', '*']) || !url.is_ascii() {
        let url = shown(url);
        return Err(invalid(format!(
            "The URL is {url}; expected one such as https://id.example.org."
        )));
    }
    Ok(())
}

/// Returns the configuration rows that apply `edit` to the provider in the parameter
/// `OpenIDConnectProviderArn`.
pub(super) fn edit(request: &Request<'_>, edit: impl FnOnce(&mut Provider) -> Result<()>) -> Rows {
    let mut provider = request.provider()?.clone();
    edit(&mut provider)?;
    save(request, &provider)
}

pub(super) fn create(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let url = request.parameters.required("Url")?;
    check_url(url)?;
    if request.account().providers.contains_key(host_of(url)) {
        return Err(exists("provider", url));
    }
    let mut provider = Provider {
        url: url.into(),
        client_ids: texts(request, "ClientIDList"),
        thumbprints: texts(request, "ThumbprintList"),
        created_ms: request.now_ms,
        tags: Default::default(),
    };
    tags::merge(&mut provider.tags, request.parameters)?;
    xml.text("OpenIDConnectProviderArn", arn(request, url));
    save(request, &provider)
}

pub(super) fn get(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let provider = request.provider()?;
    xml.text(
        "Url",
        provider
            .url
            .strip_prefix("https://")
            .unwrap_or(&provider.url),
    );
    members(xml, "ClientIDList", &provider.client_ids, |xml, id| {
        xml.content(id)
    });
    members(
        xml,
        "ThumbprintList",
        &provider.thumbprints,
        |xml, thumbprint| xml.content(thumbprint),
    );
    write_created(xml, provider.created_ms);
    tags::write(xml, &provider.tags);
    Ok(Vec::new())
}

pub(super) fn list(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let all = request.account().providers.values();
    members(xml, "OpenIDConnectProviderList", all, |xml, provider| {
        xml.text("Arn", arn(request, &provider.url));
    });
    Ok(Vec::new())
}

pub(super) fn delete(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    let host = host_of(&request.provider()?.url);
    Ok(vec![rows::removal(request.path("provider", host))])
}

pub(super) fn add_client(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    edit(request, |provider| {
        let id = request.parameters.required("ClientID")?.to_string();
        if !provider.client_ids.contains(&id) {
            provider.client_ids.push(id);
        }
        Ok(())
    })
}

pub(super) fn remove_client(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    edit(request, |provider| {
        let id = request.parameters.required("ClientID")?;
        provider.client_ids.retain(|client_id| client_id != id);
        Ok(())
    })
}

pub(super) fn set_thumbprints(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    edit(request, |provider| {
        provider.thumbprints = texts(request, "ThumbprintList");
        Ok(())
    })
}

fn texts(request: &Request<'_>, name: &str) -> Vec<String> {
    let list = request.parameters.list(name, "");
    list.into_iter().map(String::from).collect()
}

fn arn(request: &Request<'_>, url: &str) -> String {
    request.arn(&format!("oidc-provider/{}", host_of(url)))
}

fn save(request: &Request<'_>, provider: &Provider) -> Rows {
    for list in [&provider.client_ids, &provider.thumbprints] {
        at_most(list.len(), MAX_IN_LIST, "client ids or thumbprints")?;
        if let Some(wrong) = list
            .iter()
            .find(|item| item.is_empty() || !is_text(item, 255))
        {
            return Err(invalid(format!(
                "{} must have 1 to 255 characters.",
                shown(wrong)
            )));
        }
    }
    let path = request.path("provider", host_of(&provider.url));
    Ok(vec![rows::row(path, provider, None)])
}
