//! The document of `PutBucketWebsite`.

use serde::{Deserialize, Serialize};

use crate::error::{Code, Result, S3Error};
use crate::xml::{Element, NAMESPACE, XmlWriter};

/// The header that makes an object a redirect.
pub const REDIRECT_LOCATION: &str = "x-amz-website-redirect-location";

/// Maximum number of routing rules, as on AWS.
const MAX_RULES: usize = 50;

/// The longest key, prefix or host name, in bytes.
const MAX_TEXT: usize = 1024;

/// The setting that makes a bucket a website.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Website {
    /// The name of the index document, which is appended to the path of a folder. Empty with
    /// `redirect_all`.
    pub index: String,
    /// The key of the page for missing and forbidden objects.
    pub error: Option<String>,
    /// The host and the protocol to which all requests go.
    pub redirect_all: Option<Redirect>,
    /// The routing rules, of which the first match applies.
    pub rules: Vec<Rule>,
}

/// A routing rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// The beginning of the keys to which it applies.
    pub prefix: Option<String>,
    /// The error status after which the rule applies. Without one, it applies before the object is
    /// read.
    pub error: Option<u16>,
    /// Its effect.
    pub redirect: Redirect,
}

/// The parts of a URL that a redirect replaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs)]
pub struct Redirect {
    pub protocol: Option<String>,
    pub host: Option<String>,
    pub prefix: Option<String>,
    pub key: Option<String>,
    /// The status of the response, if it is not 301.
    pub status: Option<u16>,
}

impl Website {
    /// Parses a document.
    pub fn parse(document: &[u8]) -> Result<Self> {
        let root = Element::parse(document, "WebsiteConfiguration")?;
        if let Some(all) = root.child("RedirectAllRequestsTo")? {
            let alone = root.only(&["RedirectAllRequestsTo"]);
            alone.map_err(|_| invalid("RedirectAllRequestsTo allows no other setting"))?;
            all.only(&["HostName", "Protocol"])?;
            all.required("HostName")?;
            return Ok(Self {
                redirect_all: Some(Redirect::parse(all)?),
                ..Self::default()
            });
        }

        root.only(&["IndexDocument", "ErrorDocument", "RoutingRules"])?;
        let named = |outer, inner| -> Result<Option<String>> {
            let Some(element) = root.child(outer)? else {
                return Ok(None);
            };
            element.only(&[inner])?;
            let name = text(element, inner)?.filter(|name| !name.is_empty());
            name.map(Some)
                .ok_or_else(|| invalid(&format!("{outer} needs a {inner}")))
        };
        let index = named("IndexDocument", "Suffix")?.filter(|suffix| !suffix.contains('/'));
        let mut site = Self {
            index: index.ok_or_else(|| invalid("expected an index document without a slash"))?,
            error: named("ErrorDocument", "Key")?,
            ..Self::default()
        };
        if let Some(rules) = root.child("RoutingRules")? {
            rules.only(&["RoutingRule"])?;
            site.rules = rules
                .all("RoutingRule")
                .map(Rule::parse)
                .collect::<Result<_>>()?;
        }
        if site.rules.len() > MAX_RULES {
            return Err(invalid(&format!("the limit is {MAX_RULES} routing rules")));
        }
        Ok(site)
    }

    /// Returns its document.
    pub fn document(&self) -> String {
        XmlWriter::document("WebsiteConfiguration", NAMESPACE, |xml| {
            if let Some(all) = &self.redirect_all {
                return xml.element("RedirectAllRequestsTo", |xml| all.write(xml));
            }
            xml.element("IndexDocument", |xml| xml.text("Suffix", &self.index));
            if let Some(key) = &self.error {
                xml.element("ErrorDocument", |xml| xml.text("Key", key));
            }
            if !self.rules.is_empty() {
                xml.element("RoutingRules", |xml| {
                    for rule in &self.rules {
                        xml.element("RoutingRule", |xml| rule.write(xml));
                    }
                });
            }
        })
    }
}

impl Rule {
    fn parse(element: &Element<'_>) -> Result<Self> {
        element.only(&["Condition", "Redirect"])?;
        let redirect = element
            .child("Redirect")?
            .map(Redirect::parse)
            .transpose()?;
        let redirect = redirect.filter(|redirect| *redirect != Redirect::default());
        let mut rule = Self {
            redirect: redirect.ok_or_else(|| invalid("a rule needs a Redirect"))?,
            ..Self::default()
        };
        if let Some(condition) = element.child("Condition")? {
            condition.only(&["KeyPrefixEquals", "HttpErrorCodeReturnedEquals"])?;
            rule.prefix = text(condition, "KeyPrefixEquals")?;
            rule.error = status(condition, "HttpErrorCodeReturnedEquals", 400, 599)?;
        }
        Ok(rule)
    }

    fn write(&self, xml: &mut XmlWriter) {
        if self.prefix.is_some() || self.error.is_some() {
            xml.element("Condition", |xml| {
                optional(xml, "HttpErrorCodeReturnedEquals", self.error);
                optional(xml, "KeyPrefixEquals", self.prefix.as_ref());
            });
        }
        xml.element("Redirect", |xml| self.redirect.write(xml));
    }
}

impl Redirect {
    fn parse(element: &Element<'_>) -> Result<Self> {
        element.only(&[
            "HostName",
            "HttpRedirectCode",
            "Protocol",
            "ReplaceKeyPrefixWith",
            "ReplaceKeyWith",
        ])?;
        let redirect = Self {
            protocol: text(element, "Protocol")?,
            host: text(element, "HostName")?,
            prefix: text(element, "ReplaceKeyPrefixWith")?,
            key: text(element, "ReplaceKeyWith")?,
            status: status(element, "HttpRedirectCode", 301, 308)?,
        };
        // As on AWS, the host name can be followed by a path.
        let is_host = |text: &str| {
            let name = text.split('/').next().unwrap_or_default();
            name.parse::<http::uri::Authority>().is_ok()
                && !name.ends_with(':')
                && text.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if !matches!(redirect.protocol.as_deref(), None | Some("http" | "https")) {
            Err(invalid("Protocol must be http or https"))
        } else if !redirect.host.as_deref().is_none_or(is_host) {
            Err(invalid("expected a HostName such as example.org"))
        } else if redirect.prefix.is_some() && redirect.key.is_some() {
            Err(invalid(
                "a rule can replace the key or its prefix, but not both",
            ))
        } else {
            Ok(redirect)
        }
    }

    fn write(&self, xml: &mut XmlWriter) {
        optional(xml, "HostName", self.host.as_ref());
        optional(xml, "HttpRedirectCode", self.status);
        optional(xml, "Protocol", self.protocol.as_ref());
        optional(xml, "ReplaceKeyPrefixWith", self.prefix.as_ref());
        optional(xml, "ReplaceKeyWith", self.key.as_ref());
    }
}

fn text(element: &Element<'_>, name: &str) -> Result<Option<String>> {
    match element.text_of(name)? {
        Some(text) if text.len() > MAX_TEXT || text.contains(char::is_control) => Err(invalid(
            &format!("{name} must be a line of at most {MAX_TEXT} bytes"),
        )),
        text => Ok(text.map(String::from)),
    }
}

fn status(element: &Element<'_>, name: &str, least: u16, most: u16) -> Result<Option<u16>> {
    let parse = |text: &str| {
        let status = text
            .trim()
            .parse()
            .ok()
            .filter(|status| (least..=most).contains(status));
        status.ok_or_else(|| invalid(&format!("{name} must be from {least} to {most}")))
    };
    element.text_of(name)?.map(parse).transpose()
}

fn optional(xml: &mut XmlWriter, name: &str, value: Option<impl std::fmt::Display>) {
    if let Some(value) = value {
        xml.text(name, value);
    }
}

fn invalid(what: &str) -> S3Error {
    S3Error::new(
        Code::InvalidArgument,
        format!("The website is invalid: {what}."),
    )
}
