//! A request to a store, the place of its bucket, and its signature.

use std::fmt;

use domain::sigv4::{AccessKey, Unsigned};
use http::{HeaderMap, HeaderValue, Method, header};
use percent_encoding::percent_encode;
use reqsign_aws_core::Credential;
use s3::wire::address::is_region;
use s3::wire::query::{ENCODED_PATH, encode};
use s3::wire::xml::Element;

use super::{Body, Download, Endpoint, Settings, text};
use crate::error::{Result, TransferError};

/// A request without its body.
#[derive(Clone)]
pub(crate) struct Request<'a> {
    pub method: Method,
    /// Empty for the list of buckets.
    pub bucket: &'a str,
    /// Empty for a request about the bucket.
    pub key: &'a str,
    pub query: Vec<(&'a str, String)>,
    pub headers: HeaderMap,
}

/// Where a store keeps a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    endpoint: Endpoint,
    region: String,
    is_virtual: bool,
}

impl<'a> Request<'a> {
    pub fn new(method: Method, bucket: &'a str, key: &'a str) -> Self {
        Self {
            method,
            bucket,
            key,
            query: Vec::new(),
            headers: HeaderMap::new(),
        }
    }

    /// Adds a parameter. A subresource has an empty value.
    pub fn with(mut self, name: &'a str, value: impl Into<String>) -> Self {
        self.query.push((name, value.into()));
        self
    }

    /// Sets a header. A store can list an entity tag that no header can contain.
    pub fn header(mut self, name: &'static str, value: &str) -> Result<Self> {
        let invalid = |_| TransferError::Invalid(format!("{value:?} cannot be sent as {name}"));
        self.headers
            .insert(name, HeaderValue::try_from(value).map_err(invalid)?);
        Ok(self)
    }

    /// Returns the request for hyper.
    pub(super) fn signed(
        &self,
        place: &Place,
        key: &Credential,
        now_ms: u64,
        body: Body,
    ) -> Result<http::Request<Body>> {
        let (mut endpoint, mut path) = (place.endpoint.clone(), String::new());
        if place.is_virtual {
            endpoint.host = format!("{}.{}", self.bucket, endpoint.host);
        } else if !self.bucket.is_empty() {
            path = format!("/{}", encode(self.bucket.as_bytes()));
        }
        if path.is_empty() || !self.key.is_empty() {
            path += &format!("/{}", percent_encode(self.key.as_bytes(), ENCODED_PATH));
        }
        let pair = |(name, value): &(&str, String)| format!("{name}={}", encode(value.as_bytes()));
        let query: Vec<String> = self.query.iter().map(pair).collect();

        let mut own = self
            .clone()
            .header("x-amz-content-sha256", "UNSIGNED-PAYLOAD")?;
        own = own.header("x-amz-date", &domain::timestamp::stamp(now_ms))?;
        if let Some(token) = key.session_token.as_ref().filter(|it| !it.is_empty()) {
            let invalid = |_| TransferError::Invalid("the session token is not one line".into());
            own = own.header("x-amz-security-token", token).map_err(invalid)?;
        }
        if let (&(Method::PUT | Method::POST), Some(length)) =
            (&self.method, hyper::body::Body::size_hint(&body).exact())
        {
            own.headers
                .entry(header::CONTENT_LENGTH)
                .or_insert(length.into());
        }
        // Proxies may change the others.
        let signed = own
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_bytes()));
        let signed: Vec<_> = signed
            .filter(|it| it.0.starts_with("x-amz-") || it.0 == "content-type")
            .collect();
        let host = endpoint.authority();
        let unsigned = Unsigned {
            method: self.method.as_str(),
            host: &host,
            path: &path,
            query: &query,
            headers: &[],
            payload: None,
        };
        let key = AccessKey {
            id: key.access_key_id.clone(),
            secret: key.secret_access_key.clone().into_bytes(),
            region: place.region.clone(),
        };
        let authorization = key.authorize(&unsigned, &signed, now_ms);
        let own = own
            .header("authorization", &authorization)?
            .header("host", &host)?;

        let mark = if query.is_empty() { "" } else { "?" };
        let target = format!(
            "http://{}{path}{mark}{}",
            endpoint.address(),
            query.join("&")
        );
        let invalid = |_| TransferError::Invalid(format!("{target} is not a valid URL"));
        let mut request = http::Request::new(body);
        *request.uri_mut() = target.parse().map_err(invalid)?;
        *request.method_mut() = own.method;
        *request.headers_mut() = own.headers;
        Ok(request)
    }
}

impl fmt::Display for Request<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.query.first() {
            Some(("list-type" | "versions", _)) => f.write_str("the list of keys"),
            Some(("changes", _)) => f.write_str("the change feed"),
            Some((name, value)) if value.is_empty() => write!(f, "{} ?{name}", self.method),
            _ if self.bucket.is_empty() => f.write_str("the list of buckets"),
            _ => write!(f, "{}", self.method),
        }
    }
}

impl Place {
    /// Returns where a bucket is looked for first.
    pub fn first(settings: &Settings, bucket: &str) -> Self {
        // The certificates of AWS cover one more label.
        let prefers = settings.endpoint.is_aws() && !bucket.contains('.');
        Self {
            endpoint: settings.endpoint.clone(),
            region: settings.region.clone(),
            is_virtual: !bucket.is_empty() && (settings.is_virtual || prefers),
        }
    }

    /// Returns the other place that a refusal names, if it names one. The scheme always stays.
    pub fn moved(&self, bucket: &str, refusal: &Download, body: &[u8]) -> Option<Self> {
        if !matches!(refusal.status.as_u16(), 301 | 302 | 307 | 308 | 400) {
            return None;
        }
        let document = Element::parse(body, "Error").unwrap_or_default();
        let element = |name| document.text_of(name).ok().flatten();
        let region = element("Region").or(text(&refusal.headers, "x-amz-bucket-region"));
        let mut moved = self.clone();
        if let Some(region) = region.filter(|it| is_region(it) && *it != self.region) {
            moved.region = region.into();
            if self.endpoint.is_aws() {
                moved.endpoint.host = format!("s3.{region}.amazonaws.com");
                return Some(moved);
            }
        }

        let location = text(&refusal.headers, "location").and_then(|it| it.split('/').nth(2));
        let host = element("Endpoint")
            .or(location)
            .filter(|_| refusal.status.is_redirection());
        if let Some(host) = host {
            let own = host
                .strip_prefix(bucket)
                .and_then(|it| it.strip_prefix('.'));
            moved.is_virtual = own.is_some();
            moved.endpoint = Endpoint::at(own.unwrap_or(host), self.endpoint.is_tls)?;
        }
        (moved != *self).then_some(moved)
    }
}
