//! Types for requests, responses and their errors.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use ::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use bytes::Bytes;
use domain::member::Address;

use crate::tls;

/// A request to a gateway fails if no bytes move in either direction for this long. The limit must
/// exceed the 10 s that a commit can take, and the 30 s of a long poll for a bucket's changes.
pub const GATEWAY_TIMEOUT: Duration = Duration::from_secs(60);

/// A request.
#[derive(Clone, Debug)]
pub struct HttpRequest {
    pub(crate) method: Method,
    pub(crate) target: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) timeout: Duration,
    pub(crate) max_reply_bytes: usize,
    pub(crate) repeatable: bool,
    pub(crate) pieces_received: Option<Arc<AtomicU64>>,
}

impl HttpRequest {
    /// Returns a request for `target`, a percent-encoded path with query. By default, its timeout
    /// is 2 s and responses may have up to 32 MiB.
    pub fn new(method: Method, target: impl Into<String>) -> Self {
        Self {
            method,
            target: target.into(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            timeout: api::chunk_store::CHUNK_TIMEOUT,
            max_reply_bytes: 32 << 20,
            repeatable: true,
            pieces_received: None,
        }
    }

    /// Adds a header. Skips values that are invalid in a header. That cannot happen for those that
    /// kvfs sends: hex, numbers, constants and tokens in UTF-8.
    pub fn header(mut self, name: &'static str, value: impl AsRef<str>) -> Self {
        if let Ok(value) = HeaderValue::from_bytes(value.as_ref().as_bytes()) {
            self.headers.insert(HeaderName::from_static(name), value);
        }
        self
    }

    /// Sets the body, without copying it.
    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    /// Sets the timeout. It starts again whenever bytes are sent or received.
    pub fn timeout(mut self, silence: Duration) -> Self {
        self.timeout = silence;
        self
    }

    /// Sets the maximum size of the response.
    pub fn max_reply_bytes(mut self, bytes: usize) -> Self {
        self.max_reply_bytes = bytes;
        self
    }

    /// Increments the counter `pieces` whenever bytes of the response arrive, so that the caller
    /// can observe progress.
    pub fn count_pieces(mut self, pieces: Arc<AtomicU64>) -> Self {
        self.pieces_received = Some(pieces);
        self
    }

    /// Disables the retry after a broken connection, for requests that must not be sent twice.
    pub fn once(mut self) -> Self {
        self.repeatable = false;
        self
    }

    /// Returns the `Content-Length` that is sent and signed. POST and PUT always have one, other
    /// methods only with a body.
    pub(crate) fn announced_length(&self) -> Option<usize> {
        let has_length = !self.body.is_empty() || matches!(self.method, Method::POST | Method::PUT);
        has_length.then_some(self.body.len())
    }

    /// Returns a request to a public API. Only a GET or a HEAD is retried after a broken
    /// connection.
    pub(crate) fn public(method: Method, target: String, mut headers: HeaderMap) -> Self {
        // The common rules of AWS WAF refuse a request without this header.
        headers
            .entry("user-agent")
            .or_insert(HeaderValue::from_static("kvfs"));
        Self {
            headers,
            timeout: GATEWAY_TIMEOUT,
            repeatable: matches!(method, Method::GET | Method::HEAD),
            ..Self::new(method, target)
        }
    }
}

/// A complete response.
#[derive(Clone, Debug)]
pub struct Reply {
    /// Status of the response.
    pub status: StatusCode,
    /// Headers of the response.
    pub headers: HeaderMap,
    /// Complete body.
    pub body: Bytes,
}

impl Reply {
    /// Returns the value of a header, or `""` if it is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or("")
    }

    /// Returns the start of the body in one line, for an error message.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body[..self.body.len().min(300)])
            .trim()
            .replace('\n', " ")
    }
}

/// Why there is no response.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The connection failed, so the request was not sent.
    #[error("cannot connect to {}: {reason}", peer_name(address))]
    Connect {
        /// Address of the other process.
        address: String,
        /// Cause.
        reason: String,
    },
    /// The timeout expired. The request may have been executed or not.
    #[error("no response from {} for {waited:?}", peer_name(address))]
    Silent {
        /// Address of the other process.
        address: String,
        /// The timeout.
        waited: Duration,
    },
    /// The connection broke. The request may have been executed or not.
    #[error("the connection to {} was lost: {reason}", peer_name(address))]
    Broken {
        /// Address of the other process.
        address: String,
        /// Cause.
        reason: String,
    },
    /// Something else than a store has responded with a successful status, such as a maintenance
    /// page. The request was probably not executed.
    #[error("{}: {}", peer_name(address), not_a_store(*status))]
    NotAStore {
        /// Address of the other process.
        address: String,
        /// Status of the response.
        status: StatusCode,
    },
    /// The address is invalid, or the response is too long.
    #[error("{}: {reason}", peer_name(address))]
    Invalid {
        /// Address of the other process.
        address: String,
        /// Cause.
        reason: String,
    },
}

/// Returns what an error calls the other side of a request. A client does not know the path of a
/// disk, so it writes `a:disk2`. A caller that knows the path puts that name before the error.
pub(crate) fn peer_name(address: &str) -> String {
    Address::decode(address).to_string()
}

/// Describes a successful status that does not come from a store.
pub fn not_a_store(status: StatusCode) -> String {
    format!(
        "the response with status {} does not come from an S3 store. Check the address, and that \
         no proxy responds by itself",
        status.as_u16()
    )
}

/// Returns the message of the innermost cause. The outer errors of hyper only say that something
/// failed.
pub(crate) fn causes(error: &(dyn Error + 'static)) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost
        .downcast_ref::<std::io::Error>()
        .map_or_else(|| innermost.to_string(), tls::said)
}

#[cfg(test)]
mod tests {
    use domain::member::{DiskId, server_address};

    use super::*;

    #[test]
    fn errors_show_no_internal_address() {
        let cases = [
            (server_address("a"), "cannot connect to a: refused"),
            (
                DiskId::new("a", 2).address(),
                "cannot connect to a:disk2: refused",
            ),
            ("dn1:8080".into(), "cannot connect to dn1:8080: refused"),
        ];
        for (address, expected) in cases {
            let reason = "refused".into();
            assert_eq!(HttpError::Connect { address, reason }.to_string(), expected);
        }
    }
}
