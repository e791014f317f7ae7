//! Chooses the redirects of a website.
//!
//! A browser takes `//host` and `/\host` for another site. So the part of a URL that comes from the
//! visitor is always percent-encoded, and no path begins with two slashes.

use percent_encoding::{AsciiSet, CONTROLS, percent_encode, utf8_percent_encode};

use s3_wire::query::ENCODED_PATH;
use s3_wire::settings::website::{Redirect, Website};

/// The characters that are encoded in a key from a routing rule. `?` and `#` are not, so that the
/// rule's author can add a query or a fragment.
const IN_RULES: &AsciiSet = &CONTROLS.add(b' ').add(b'\\').add(b'"').add(b'<').add(b'>');

/// The URL that a visitor has asked for.
#[derive(Clone, Copy)]
pub struct Url<'a> {
    pub scheme: &'a str,
    pub host: &'a str,
    /// The decoded path, without its first slash.
    pub key: &'a [u8],
    pub query: Option<&'a str>,
}

/// Returns the status and the location of the first rule that applies. `error` is `None` before the
/// object is read, or else the status with which the read has failed.
pub fn by_rule(site: &Website, url: Url<'_>, error: Option<u16>) -> Option<(u16, String)> {
    let of_rules = || {
        site.rules
            .iter()
            .filter(|rule| rule.error == error)
            .find_map(|rule| {
                let prefix = rule.prefix.as_deref().unwrap_or_default();
                Some((&rule.redirect, url.key.strip_prefix(prefix.as_bytes())?))
            })
    };
    let (redirect, rest) = site
        .redirect_all
        .as_ref()
        .map(|redirect| (redirect, url.key))
        .or_else(of_rules)?;
    let Redirect {
        protocol,
        host,
        prefix,
        key,
        status,
    } = redirect;

    let path = match (key, prefix) {
        (Some(key), _) => utf8_percent_encode(key, IN_RULES).to_string(),
        (None, Some(prefix)) => format!(
            "{}{}",
            utf8_percent_encode(prefix, IN_RULES),
            percent_encode(rest, ENCODED_PATH)
        ),
        (None, None) => percent_encode(url.key, ENCODED_PATH).to_string(),
    };
    let mut location = local(&path, url.query);
    if protocol.is_some() || host.is_some() {
        let scheme = protocol.as_deref().unwrap_or(url.scheme);
        location = format!(
            "{scheme}://{}{location}",
            host.as_deref().unwrap_or(url.host)
        );
    }
    Some((status.unwrap_or(301), location))
}

/// Returns the location that redirects a key to the folder of the same name, by appending a slash.
pub fn to_folder(url: Url<'_>) -> String {
    local(
        &format!("{}/", percent_encode(url.key, ENCODED_PATH)),
        url.query,
    )
}

/// Returns the location for the redirect of an object.
pub fn of_object(target: &str) -> String {
    match target.strip_prefix('/') {
        Some(path) => local(&utf8_percent_encode(path, IN_RULES).to_string(), None),
        None => target.into(),
    }
}

fn local(path: &str, query: Option<&str>) -> String {
    let path = path.trim_start_matches('/');
    debug_assert!(
        !path.starts_with(['/', '\\']),
        "a browser must not take a local redirect for another site"
    );
    match query.filter(|_| !path.contains(['?', '#'])) {
        Some(query) => format!("/{path}?{}", utf8_percent_encode(query, IN_RULES)),
        None => format!("/{path}"),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use s3_wire::settings::website::Rule;

    const TEXT: &str = "[/\\\\\t\n .:@a%?#]{0,8}";

    proptest! {
        #[test]
        fn only_a_rule_names_another_host(key in TEXT, old in "[/a]{0,1}", new in TEXT) {
            let url = Url { scheme: "http", host: "own", key: key.as_bytes(), query: Some(&key) };
            let redirect = Redirect { prefix: Some(new), ..Redirect::default() };
            let rule = Rule { prefix: Some(old), error: None, redirect };
            let mut site = Website { rules: vec![rule], ..Website::default() };
            let mut locations = vec![to_folder(url), of_object(&format!("/{key}"))];
            locations.extend(by_rule(&site, url, None).map(|redirect| redirect.1));
            for location in locations {
                // Normalize the location as browsers do.
                let read = location.replace(['\t', '\n'], "").replace('\\', "/");
                prop_assert!(read.starts_with('/') && !read.starts_with("//"), "{location}");
            }

            site.rules[0].redirect.host = Some("other".into());
            let found = by_rule(&site, url, None);
            prop_assert!(found.is_none_or(|redirect| redirect.1.starts_with("http://other/")));
        }
    }
}
