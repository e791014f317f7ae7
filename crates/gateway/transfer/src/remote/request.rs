//! A request to an S3 store, and the *place* of its bucket: the region and the host at which the
//! store serves that bucket.

use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::error::ErrorDocument;
use client::{Download, Endpoint};
use domain::sigv4::AccessKey;
use http::{HeaderMap, HeaderValue, Method};
use md5::{Digest, Md5};
use reqsign_aws_core::Credential;
use s3_wire::address::is_region;

use super::{Settings, text};
use crate::error::{Result, TransferError};

/// A request without its body.
#[derive(Clone)]
pub struct Request<'a> {
    /// The HTTP method.
    pub method: Method,
    /// Empty for the list of buckets.
    pub bucket: &'a str,
    /// Empty for a request about the bucket.
    pub key: &'a str,
    /// The parameters of the query, not yet encoded.
    pub query: Vec<(&'a str, String)>,
    /// The headers, without those of the signature.
    pub headers: HeaderMap,
    /// The time that the store may work before it responds, besides the usual timeout.
    pub(crate) work_time: Duration,
}

/// Where a store keeps a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    endpoint: Endpoint,
    region: String,
    is_virtual: bool,
}

impl<'a> Request<'a> {
    /// Creates a request without a query and without headers.
    pub fn new(method: Method, bucket: &'a str, key: &'a str) -> Self {
        Self {
            method,
            bucket,
            key,
            query: Vec::new(),
            headers: HeaderMap::new(),
            work_time: Duration::ZERO,
        }
    }

    /// Adds a parameter. A subresource has an empty value.
    pub fn with(mut self, name: &'a str, value: impl Into<String>) -> Self {
        self.query.push((name, value.into()));
        self
    }

    /// Makes a read of an object fail if a proxy changes the bytes.
    pub(crate) fn for_stored_bytes(mut self) -> Self {
        Download::ask_for_stored_bytes(&mut self.headers);
        self
    }

    /// Sets `Content-MD5` for this body.
    pub(crate) fn with_digest(self, body: &[u8]) -> Result<Self> {
        self.with_md5(&Md5::digest(body))
    }

    pub(crate) fn with_md5(self, md5: &[u8]) -> Result<Self> {
        self.header("content-md5", &STANDARD.encode(md5))
    }

    /// Sets a header. This can fail, because a store can list an ETag that is not a valid header
    /// value.
    pub fn header(mut self, name: &'static str, value: &str) -> Result<Self> {
        let invalid = |_| TransferError::Invalid(format!("{value:?} cannot be sent as {name}"));
        self.headers.insert(
            name,
            HeaderValue::from_bytes(value.as_bytes()).map_err(invalid)?,
        );
        Ok(self)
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
        // The wildcard TLS certificates of AWS cover only one DNS label, so a bucket whose name has
        // dots cannot be addressed as a subdomain.
        let prefers = settings.endpoint.is_aws() && !bucket.contains('.');
        Self {
            endpoint: settings.endpoint.clone(),
            region: settings.region.clone(),
            // The admin API of kvfs is requested like a bucket named `v1`, so that name must stay
            // in the path.
            is_virtual: !matches!(bucket, "" | "v1") && settings.is_virtual.unwrap_or(prefers),
        }
    }

    /// Returns the settings of a client for `bucket` at this place.
    pub fn settings(
        &self,
        bucket: &str,
        key: &Credential,
        timeout: Duration,
    ) -> client::s3::Settings {
        let mut endpoint = self.endpoint.clone();
        if self.is_virtual {
            endpoint.host = format!("{bucket}.{}", endpoint.host);
        }
        client::s3::Settings {
            address: endpoint.address(),
            host: endpoint.authority(),
            is_virtual: self.is_virtual,
            key: AccessKey {
                id: key.access_key_id.clone(),
                secret: key.secret_access_key.clone().into_bytes(),
                region: self.region.clone(),
            },
            session_token: key.session_token.clone().filter(|token| !token.is_empty()),
            is_presigned: false,
            timeout,
        }
    }

    /// Returns the other place that a redirect or an error names, if it names one. The URL scheme
    /// never changes.
    pub fn moved(&self, bucket: &str, refusal: &Download, body: &[u8]) -> Option<Self> {
        if !matches!(refusal.status.as_u16(), 301 | 302 | 307 | 308 | 400) {
            return None;
        }
        let document = ErrorDocument(body);
        let region = document.field("Region");
        let region = region
            .as_deref()
            .or(text(&refusal.headers, "x-amz-bucket-region"));
        let mut moved = self.clone();
        if let Some(region) = region.filter(|region| is_region(region) && *region != self.region) {
            moved.region = region.into();
            if self.endpoint.is_aws() {
                moved.endpoint.host = format!("s3.{region}.amazonaws.com");
                return Some(moved);
            }
        }

        let location =
            text(&refusal.headers, "location").and_then(|location| location.split('/').nth(2));
        let host = document.field("Endpoint");
        let host = host
            .as_deref()
            .or(location)
            .filter(|_| refusal.status.is_redirection());
        if let Some(host) = host {
            let own = host
                .strip_prefix(bucket)
                .and_then(|rest| rest.strip_prefix('.'));
            moved.is_virtual = own.is_some();
            moved.endpoint = Endpoint::at(own.unwrap_or(host), self.endpoint.is_tls)?;
        }
        (moved != *self).then_some(moved)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_s3_are_aws() {
        let is_aws = |name| {
            Endpoint::at(&format!("{name}.amazonaws.com"), true)
                .unwrap()
                .is_aws()
        };
        for name in [
            "s3",
            "s3.eu-west-1",
            "s3-fips.dualstack.us-east-1",
            "bucket.vpce-1.s3.us-east-1.vpce",
        ] {
            assert!(is_aws(name), "{name}");
        }
        for name in [
            "minio-1.eu-west-1.elb",
            "s3-1.elb.eu-west-1",
            "ec2-192-0-2-1.compute-1",
        ] {
            assert!(!is_aws(name), "{name}");
        }
    }
}
