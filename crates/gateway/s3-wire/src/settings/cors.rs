//! Rules about which other sites can use a bucket from a browser.
//!
//! A browser sends the origin of the page with each request, and shows the response to the page
//! only if the server allows that origin. This protects the users, and not the server: without it,
//! any page could use the credentials that a user's browser has.

use serde::{Deserialize, Serialize};

use crate::error::{Code, Result, S3Error};
use crate::pattern::matches;
use crate::xml::{Element, XmlWriter, malformed};

/// Maximum number of rules of a bucket.
const MAX_RULES: usize = 100;

/// Maximum number of headers that a preflight request can name. The limit bounds the work, because
/// each header is compared with all patterns.
const MAX_HEADERS: usize = 100;

const METHODS: [&str; 5] = ["GET", "PUT", "POST", "DELETE", "HEAD"];

/// A rule. Patterns contain at most one `*`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// Its name, for people.
    pub id: Option<String>,
    /// The methods that the sites can use.
    pub methods: Vec<String>,
    /// Patterns for the origins of the sites.
    pub origins: Vec<String>,
    /// Patterns for the headers that they can send.
    pub headers: Vec<String>,
    /// The headers that they can read.
    pub exposed: Vec<String>,
    /// The time for which a browser remembers the rule, in seconds.
    pub max_age: Option<u32>,
}

impl Rule {
    /// Returns a rule that allows everything to these sites. `None` if a pattern is no origin.
    pub fn for_sites(origins: &[&str]) -> Option<Self> {
        let is_origin = |origin: &&str| {
            let host = origin.split_once("://").map(|(_, host)| host);
            *origin == "*"
                || origin.matches('*').count() <= 1 && host.is_some_and(|host| !host.contains('/'))
        };
        let owned = |texts: &[&str]| texts.iter().map(|text| text.to_string()).collect();
        origins.iter().all(is_origin).then(|| Self {
            methods: owned(&METHODS),
            origins: owned(origins),
            headers: owned(&["*"]),
            exposed: owned(&["ETag", "Content-Range", "x-amz-version-id", "*"]),
            ..Self::default()
        })
    }
}

/// Parses the document of `PutBucketCors`.
pub fn parse(document: &[u8]) -> Result<Vec<Rule>> {
    let root = Element::parse(document, "CORSConfiguration")?;
    root.only(&["CORSRule"])?;
    let rules = root.all("CORSRule").map(rule).collect::<Result<Vec<_>>>()?;
    if (1..=MAX_RULES).contains(&rules.len()) {
        Ok(rules)
    } else {
        Err(malformed(format!("expected 1 to {MAX_RULES} rules")))
    }
}

fn rule(element: &Element<'_>) -> Result<Rule> {
    element.only(&[
        "ID",
        "AllowedMethod",
        "AllowedOrigin",
        "AllowedHeader",
        "ExposeHeader",
        "MaxAgeSeconds",
    ])?;
    let texts = |name: &str| -> Vec<String> {
        element
            .all(name)
            .map(|child| child.text.trim().to_string())
            .collect()
    };
    let max_age = element
        .text_of("MaxAgeSeconds")?
        .map(|text| text.trim().parse());
    let rule = Rule {
        id: element.text_of("ID")?.map(str::to_string),
        methods: texts("AllowedMethod"),
        origins: texts("AllowedOrigin"),
        headers: texts("AllowedHeader"),
        exposed: texts("ExposeHeader"),
        max_age: max_age
            .transpose()
            .map_err(|_| malformed("MaxAgeSeconds is not a number"))?,
    };
    if rule.methods.is_empty() || rule.origins.is_empty() {
        return Err(malformed(
            "a rule needs an AllowedMethod and an AllowedOrigin",
        ));
    }
    if let Some(method) = rule
        .methods
        .iter()
        .find(|method| !METHODS.contains(&method.as_str()))
    {
        return Err(malformed(format!("there is no method {method}")));
    }
    let patterns = rule.origins.iter().chain(&rule.headers);
    if patterns
        .into_iter()
        .any(|pattern| pattern.matches('*').count() > 1)
    {
        let message = "An AllowedOrigin or AllowedHeader can contain at most one *.";
        return Err(S3Error::new(Code::InvalidRequest, message));
    }
    Ok(rule)
}

/// Writes the content of a document.
pub fn write(rules: &[Rule], xml: &mut XmlWriter) {
    for rule in rules {
        xml.element("CORSRule", |xml| {
            if let Some(id) = &rule.id {
                xml.text("ID", id);
            }
            for (name, values) in [
                ("AllowedMethod", &rule.methods),
                ("AllowedOrigin", &rule.origins),
                ("AllowedHeader", &rule.headers),
                ("ExposeHeader", &rule.exposed),
            ] {
                values.iter().for_each(|value| xml.text(name, value));
            }
            if let Some(seconds) = rule.max_age {
                xml.text("MaxAgeSeconds", seconds);
            }
        });
    }
}

/// Returns the headers that allow a request, or `None` if no rule does. `headers` are those that
/// the site wants to send.
pub fn allow(
    rules: &[Rule],
    origin: &str,
    method: &str,
    headers: &str,
) -> Option<Vec<(&'static str, String)>> {
    let headers: Vec<String> = headers
        .split(',')
        .map(|header| header.trim().to_ascii_lowercase())
        .filter(|header| !header.is_empty())
        .collect();
    if headers.len() > MAX_HEADERS {
        return None;
    }
    let spellings = spellings(origin);
    let is_for_origin = |pattern: &&String| {
        let lower = pattern.trim_end_matches('/').to_ascii_lowercase();
        matches(pattern, origin) || spellings.iter().any(|spelling| matches(&lower, spelling))
    };
    let (rule, pattern) = rules.iter().find_map(|rule| {
        let pattern = rule.origins.iter().find(is_for_origin)?;
        let is_known = |header: &String| {
            let mut patterns = rule.headers.iter();
            patterns.any(|pattern| matches(&pattern.to_ascii_lowercase(), header))
        };
        let fits =
            rule.methods.iter().any(|allowed| allowed == method) && headers.iter().all(is_known);
        fits.then_some((rule, pattern))
    })?;

    let mut allowed = vec![
        ("access-control-allow-methods", rule.methods.join(", ")),
        (
            "vary",
            "Origin, Access-Control-Request-Headers, Access-Control-Request-Method".into(),
        ),
    ];
    if pattern == "*" {
        allowed.push(("access-control-allow-origin", "*".into()));
    } else {
        allowed.push(("access-control-allow-origin", origin.into()));
        allowed.push(("access-control-allow-credentials", "true".into()));
    }
    if !headers.is_empty() {
        allowed.push(("access-control-allow-headers", headers.join(", ")));
    }
    if !rule.exposed.is_empty() {
        allowed.push(("access-control-expose-headers", rule.exposed.join(", ")));
    }
    if let Some(seconds) = rule.max_age {
        allowed.push(("access-control-max-age", seconds.to_string()));
    }
    Some(allowed)
}

/// Returns an origin in lower case, with and without the default port of its scheme (RFC 6454).
/// Patterns are matched against both forms. The default port is not stripped from the patterns
/// instead, because `https://*:443` would become `https://*`, which matches every port.
fn spellings(origin: &str) -> Vec<String> {
    let origin = origin.to_ascii_lowercase();
    let (host, port) = match origin.split_once("://") {
        Some(("http", host)) => (host, ":80"),
        Some(("https", host)) => (host, ":443"),
        _ => return vec![origin],
    };
    let has_port = !host.ends_with(']') && host.contains(':');
    let other = if has_port {
        origin.strip_suffix(port).map(String::from)
    } else {
        Some(format!("{origin}{port}"))
    };
    other.into_iter().chain([origin]).collect()
}

/// Returns whether a browser can send an origin that matches this pattern.
pub fn can_match(pattern: &str) -> bool {
    let is_allowed =
        |character: char| character.is_ascii_alphanumeric() || "*+-._:/[]".contains(character);
    pattern.chars().all(is_allowed) && !pattern.starts_with(':') && !pattern.ends_with(':')
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: &str = "<CORSConfiguration>\
        <CORSRule><ID>one</ID><AllowedMethod>GET</AllowedMethod>\
        <AllowedOrigin>https://*.example.com</AllowedOrigin>\
        <AllowedHeader>x-amz-*</AllowedHeader><ExposeHeader>ETag</ExposeHeader>\
        <MaxAgeSeconds>60</MaxAgeSeconds></CORSRule>\
        <CORSRule><AllowedMethod>PUT</AllowedMethod><AllowedOrigin>*</AllowedOrigin></CORSRule>\
        </CORSConfiguration>";

    #[test]
    fn documents_round_trip() {
        let rules = parse(RULES.as_bytes()).unwrap();
        let document = XmlWriter::document("CORSConfiguration", "", |xml| write(&rules, xml));
        assert_eq!(parse(document.as_bytes()), Ok(rules));
        for (old, new) in [
            ("GET", "get"),
            ("https://*.", "*://*."),
            (">60<", ">x<"),
            ("AllowedOrigin", "Origin"),
            ("CORSRule", "Rule"),
        ] {
            assert!(parse(RULES.replace(old, new).as_bytes()).is_err(), "{new}");
        }
    }

    #[test]
    fn rules_allow_requests() {
        let rules = parse(RULES.as_bytes()).unwrap();
        for (origin, method, headers, expected) in [
            (
                "https://a.example.com",
                "GET",
                "",
                Some("https://a.example.com"),
            ),
            (
                "https://a.example.com",
                "GET",
                "X-Amz-Date, x-amz-acl",
                Some("https://a.example.com"),
            ),
            ("https://a.example.com", "GET", "x-other", None),
            (
                "https://a.example.com",
                "GET",
                &"x-amz-date,".repeat(101),
                None,
            ),
            ("https://example.com", "GET", "", None),
            ("https://example.com", "PUT", "", Some("*")),
            ("https://a.example.com", "DELETE", "", None),
        ] {
            let allowed = allow(&rules, origin, method, headers);
            let found = allowed.as_ref().map(|allowed| {
                let mut headers = allowed.iter();
                let header = headers.find(|(name, _)| *name == "access-control-allow-origin");
                header.unwrap().1.as_str()
            });
            assert_eq!(found, expected, "{origin} {method} {headers}");
        }
    }

    #[test]
    fn spellings_of_an_origin_are_the_same_site() {
        #[rustfmt::skip]
        let table = [
            ("https://app.example.org:443", "https://app.example.org",      true),
            ("http://[::1]:80",             "http://[::1]",                 true),
            ("HTTPS://App.Example.org",     "https://app.example.org",      true),
            ("https://app.example.org/",    "https://app.example.org",      true),
            ("https://app.example.org",     "https://app.example.org:443",  true),
            ("https://*.example.org:443",   "https://app.example.org",      true),
            ("https://*:443",               "https://app.example.org:8443", false),
            ("https://app.example.org:80",  "https://app.example.org",      false),
            ("http://app.example.org:443",  "https://app.example.org",      false),
            ("https://app.example.org",     "https://app.example.org:8443", false),
        ];
        for (pattern, origin, expected) in table {
            let rule = Rule {
                methods: vec!["GET".into()],
                origins: vec![pattern.into()],
                ..Rule::default()
            };
            let is_allowed = allow(&[rule], origin, "GET", "").is_some();
            assert_eq!(is_allowed, expected, "{pattern} {origin}");
        }
    }
}
