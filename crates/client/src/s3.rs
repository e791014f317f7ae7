//! A client for the S3 API of this store, or of another one.

use std::error::Error;
use std::sync::Arc;

use ::http::{HeaderMap, Method};
use api::Clock;
use bytes::Bytes;
use domain::sigv4::AccessKey;
use futures_util::Stream;
use http_body_util::{BodyExt, Full};
use parking_lot::Mutex;
use percent_encoding::percent_encode;
use tokio::time::Instant;

use crate::connect::Connector;
use crate::native::{Download, Native, NativeError, PATH, UNRESERVED, broken};

/// Sends signed requests to an S3 API.
#[derive(Clone)]
pub struct S3(Native);

/// The address of a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Target<'a> {
    /// The bucket. Empty for requests about the whole store.
    pub bucket: &'a str,
    /// The key. Empty for requests about a bucket.
    pub key: &'a [u8],
    /// Names and values of the parameters. They are encoded here.
    pub query: &'a [(&'a str, &'a str)],
}

impl S3 {
    /// Returns a client for the store at `address` (`host:port`).
    pub fn new(
        connector: Arc<dyn Connector>,
        clock: Arc<dyn Clock>,
        address: impl Into<String>,
        key: AccessKey,
    ) -> Self {
        Self(Native::new(connector, clock, address, "", b"").over_s3(key))
    }

    /// Sends a request with a document, which may be empty. Returns the headers and the document of
    /// the response.
    pub async fn ask(
        &self,
        method: Method,
        place: Target<'_>,
        headers: HeaderMap,
        document: impl Into<Bytes>,
    ) -> Result<(HeaderMap, Bytes), NativeError> {
        let body = Full::new(document.into());
        let body = body.map_err(|never| match never {}).boxed();
        let (path, query) = place.encoded();
        let sending = self.0.send(method, &path, &query, headers, body);
        let begun = Arc::new(Mutex::new(Instant::now()));
        let response = self.0.unless_silent(begun, sending).await?;
        let (head, body) = response.into_parts();
        let body = body.collect().await;
        let body = body.map_err(|error| broken(self.address(), &error))?;
        Ok((head.headers, body.to_bytes()))
    }

    /// Reads an object.
    pub async fn read(
        &self,
        place: Target<'_>,
        headers: HeaderMap,
    ) -> Result<Download, NativeError> {
        let (path, query) = place.encoded();
        self.0.download(&path, &query, headers).await
    }

    /// Writes an object or a part of `length` bytes. Returns the headers of the response.
    pub async fn write<S, E>(
        &self,
        place: Target<'_>,
        headers: HeaderMap,
        length: u64,
        body: S,
    ) -> Result<HeaderMap, NativeError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send + Sync + 'static,
        E: Into<Box<dyn Error + Send + Sync>> + 'static,
    {
        let (path, query) = place.encoded();
        let sending = self.0.put_body(&path, &query, Some(length), headers, body);
        Ok(sending.await?.into_parts().0.headers)
    }

    /// Returns the address of the store.
    pub fn address(&self) -> &str {
        self.0.address()
    }
}

impl Target<'_> {
    fn encoded(&self) -> (String, String) {
        let mut path = format!("/{}", self.bucket);
        if !self.key.is_empty() {
            path += &format!("/{}", percent_encode(self.key, PATH));
        }
        let encode = |text: &str| percent_encode(text.as_bytes(), UNRESERVED).to_string();
        let pairs = self.query.iter();
        let pairs = pairs.map(|(name, value)| format!("&{}={}", encode(name), encode(value)));
        (path, pairs.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_encoded() {
        let place = Target {
            bucket: "b",
            key: b"a b/\xff?",
            query: &[("versions", ""), ("prefix", "a/+")],
        };
        let (path, query) = place.encoded();
        assert_eq!(path, "/b/a%20b/%FF%3F");
        assert_eq!(query, "&versions=&prefix=a%2F%2B");
    }
}
