//! A client for the S3 API of this store, or of another one.
//!
//! It addresses and signs requests. The crate `transfer` adds backoff, redirects and the
//! renewal of temporary credentials.

use std::sync::Arc;
use std::time::Duration;

use ::http::{HeaderMap, HeaderValue, Method, StatusCode};
use api::query::{ENCODED, ENCODED_PATH};
use bytes::Bytes;
use domain::sigv4::{AccessKey, Unsigned};
use domain::timestamp::stamp;
use percent_encoding::percent_encode;
use platform::Clock;

use crate::connect::Connector;
use crate::download::Download;
use crate::error::{ErrorCode, NativeError, successful};
use crate::evidence::Expected;
use crate::request::{GATEWAY_TIMEOUT, HttpError, HttpRequest};
use crate::transport::{Payload, Transport};

/// The header with the session token of temporary credentials.
pub(crate) const SESSION_TOKEN: &str = "x-amz-security-token";

/// Validity of the signatures in seconds.
pub(crate) const GOOD_FOR_S: u32 = 900;

/// Maximum size of a gateway's response that is read into memory. It is large because the response
/// can be a whole object.
pub(crate) const MAX_RESPONSE_BYTES: usize = 1 << 30;

/// Sends signed requests to an S3 API.
#[derive(Clone)]
pub struct S3 {
    transport: Transport,
    clock: Arc<dyn Clock>,
    settings: Arc<Settings>,
    /// Extra headers for IAM requests, such as the admin token.
    iam_headers: HeaderMap,
}

/// Where requests go, and how they are signed.
#[derive(Clone)]
pub struct Settings {
    /// The `host:port` to connect to.
    pub address: String,
    /// The value of the header `Host`.
    pub host: String,
    /// Whether the host names the bucket, so that the path does not.
    pub is_virtual: bool,
    /// The access key, with the region to sign for.
    pub key: AccessKey,
    /// The session token, if the key is temporary.
    pub session_token: Option<String>,
    /// Whether the signature is in the URL, and not in the header `Authorization`.
    pub is_presigned: bool,
    /// A request fails if no byte is sent or received for this long.
    pub timeout: Duration,
}

/// The address of a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct S3Path<'a> {
    /// The bucket. Empty for requests about the whole store.
    pub bucket: &'a str,
    /// The object key. Empty for requests about a bucket.
    pub key: &'a [u8],
    /// Names and values of the query parameters, not yet percent-encoded.
    pub query: &'a [(&'a str, &'a str)],
}

impl Settings {
    pub(crate) fn gateway(address: String, key: AccessKey) -> Self {
        Self {
            host: host_of(&address).into(),
            address,
            is_virtual: false,
            key,
            session_token: None,
            is_presigned: true,
            timeout: GATEWAY_TIMEOUT,
        }
    }
}

/// Returns the header `Host` for an address. Clients leave out the usual ports.
pub(crate) fn host_of(address: &str) -> &str {
    address
        .strip_suffix(":80")
        .or(address.strip_suffix(":443"))
        .unwrap_or(address)
}

impl S3 {
    /// Returns a client for the gateway at `address` (`host:port`).
    pub fn new(
        connector: Arc<dyn Connector>,
        clock: Arc<dyn Clock>,
        address: impl Into<String>,
        key: AccessKey,
    ) -> Self {
        let settings = Settings::gateway(address.into(), key);
        Self::on(Transport::new(connector), clock, Arc::new(settings))
    }

    /// Returns a client for any store, which shares the connections of `transport`.
    pub fn on(transport: Transport, clock: Arc<dyn Clock>, settings: Arc<Settings>) -> Self {
        Self {
            transport,
            clock,
            settings,
            iam_headers: HeaderMap::new(),
        }
    }

    /// Returns a client whose requests fail if no byte is sent or received for `timeout`.
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        Arc::make_mut(&mut self.settings).timeout = timeout;
        self
    }

    /// Returns a client that signs with another, permanent access key, and sends no session token.
    pub fn with_key(mut self, id: &str, secret: &[u8]) -> Self {
        let key = &mut Arc::make_mut(&mut self.settings).key;
        key.id = id.into();
        key.secret = secret.into();
        self.with_session_token(None)
    }

    /// Returns a client that sends the session token of its temporary key.
    pub fn with_session_token(mut self, token: Option<String>) -> Self {
        Arc::make_mut(&mut self.settings).session_token = token;
        self
    }

    /// Returns a client that also sends the admin token with its IAM requests. The store requires
    /// that token for granting admin permissions to a user or role.
    pub fn with_admin_token(mut self, token: &str) -> Self {
        // Skip a token that is not a valid header value, because no store would accept it anyway.
        if let Ok(mut token) = HeaderValue::from_str(token) {
            token.set_sensitive(true);
            self.iam_headers
                .insert(admin_api::caller::HEADER_ADMIN_TOKEN, token);
        }
        self
    }

    /// Returns a client whose calls of `GetCallerIdentity` only test its secret, so that the store
    /// does not show its access key as used.
    pub fn testing_secret(mut self) -> Self {
        self.iam_headers
            .insert(api::headers::TESTS_SECRET, HeaderValue::from_static("true"));
        self
    }

    /// Returns a client that sends its signatures in a header.
    pub fn signing_headers(mut self) -> Self {
        Arc::make_mut(&mut self.settings).is_presigned = false;
        self
    }

    /// Sends a request with a document, which may be empty. Returns the headers and the document of
    /// the response.
    pub async fn send_request(
        &self,
        method: Method,
        target: S3Path<'_>,
        headers: HeaderMap,
        document: impl Into<Bytes>,
    ) -> Result<(HeaderMap, Bytes), NativeError> {
        let payload = Payload::Bytes(document.into());
        // A plan passes on the errors of its steps.
        let is_for_policy = matches!(target.query, [("policy", "")] | [("kvfs-plan", ""), ..]);
        let sent = self.send(method, target, headers, payload).await;
        let mut response = successful(sent).await.map_err(|error| match error {
            // S3 gives 405 to another account than the bucket's owner. For callers, that is a
            // missing permission like any other.
            NativeError::Refused {
                status: StatusCode::METHOD_NOT_ALLOWED,
                message,
                ..
            } if is_for_policy => NativeError::Refused {
                status: StatusCode::FORBIDDEN,
                code: ErrorCode::AccessDenied,
                message,
            },
            error => error,
        })?;
        let body = response.bytes(MAX_RESPONSE_BYTES).await?;
        Ok((response.headers, body))
    }

    /// Sends a request whose document says what to do, as those for IAM and for plans do. Returns
    /// the document of the response.
    pub async fn send_signed_document(
        &self,
        method: Method,
        target: S3Path<'_>,
        document: Bytes,
    ) -> Result<Bytes, NativeError> {
        // Sign the document's hash, and put the signature into a header. Otherwise anyone who sees
        // the request, or its signed URL in a log, could reuse the signature for any action.
        let mut headers = HeaderMap::new();
        if target.bucket.is_empty() {
            headers.clone_from(&self.iam_headers);
        }
        let hash = domain::ChunkId::of(&document).to_hex();
        headers.insert(
            "x-amz-content-sha256",
            hash.parse().expect("hex fits into a header"),
        );
        let client = self.clone().signing_headers();
        let sending = client.send_request(method, target, headers, document);
        Ok(sending.await?.1)
    }

    /// Sends a request. Returns as soon as the head of the response has arrived, whatever its
    /// status. Fails if a successful response does not come from a store.
    pub async fn send(
        &self,
        method: Method,
        target: S3Path<'_>,
        headers: HeaderMap,
        payload: Payload,
    ) -> Result<Download, HttpError> {
        let expected = Expected::of_s3(&method, target.bucket, target.key, target.query, &headers);
        let request = self.sign(method, target, headers)?;
        let response = self
            .transport
            .send(self.address(), request, payload)
            .await?;
        expected.check(response).await
    }

    /// Returns the address of the store.
    pub fn address(&self) -> &str {
        &self.settings.address
    }

    fn sign(
        &self,
        method: Method,
        target: S3Path<'_>,
        mut headers: HeaderMap,
    ) -> Result<HttpRequest, HttpError> {
        let settings = &self.settings;
        if let Some(token) = &settings.session_token {
            let token = HeaderValue::from_str(token).map_err(|_| HttpError::Invalid {
                address: self.address().into(),
                reason: "the session token is not one line".into(),
            })?;
            headers.insert(SESSION_TOKEN, token);
        }

        let path = target.path(settings.is_virtual);
        let pairs = target.pairs();
        let request = Unsigned {
            method: method.as_str(),
            host: &settings.host,
            path: &path,
            query: &pairs,
            headers: &[],
            payload: None,
        };
        // A store shows no authors to a presigned URL, which anybody may hold.
        let wants_author = headers.contains_key(api::headers::WANT_AUTHOR);
        let query = if settings.is_presigned && !wants_author {
            self.presign(request, &headers)
        } else {
            self.authorize(request, &mut headers)?;
            pairs.join("&")
        };

        let mark = if query.is_empty() { "" } else { "?" };
        let ask = HttpRequest::public(method, format!("{path}{mark}{query}"), headers);
        Ok(ask.header("host", &settings.host).timeout(settings.timeout))
    }

    /// Returns the query with the signature.
    fn presign(&self, request: Unsigned<'_>, headers: &HeaderMap) -> String {
        let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
        let signed: Vec<_> = headers
            .iter()
            .filter(|(name, _)| name.as_str().starts_with("x-amz-"))
            .map(|(name, value)| (name.as_str(), text(value)))
            .collect();
        let request = Unsigned {
            headers: &signed,
            ..request
        };
        let now_ms = self.clock.wall_ms();
        self.settings.key.presign(&request, now_ms, GOOD_FOR_S)
    }

    /// Adds the headers with the signature. It covers the body if `headers` have its hash.
    fn authorize(&self, request: Unsigned<'_>, headers: &mut HeaderMap) -> Result<(), HttpError> {
        let value = |text: &str| {
            HeaderValue::from_str(text).map_err(|_| HttpError::Invalid {
                address: self.address().into(),
                reason: "the access key id or the region is not one line".into(),
            })
        };
        let now_ms = self.clock.wall_ms();
        let hash = headers.entry("x-amz-content-sha256");
        let hash = hash.or_insert(value("UNSIGNED-PAYLOAD")?).clone();
        let request = Unsigned {
            payload: hash.to_str().ok(),
            ..request
        };
        headers.insert("x-amz-date", value(&stamp(now_ms))?);

        // Sign only these headers, because proxies may change the others.
        let signed: Vec<_> = headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_bytes()))
            .filter(|(name, _)| name.starts_with("x-amz-") || *name == "content-type")
            .collect();
        let authorization = self.settings.key.authorize(&request, &signed, now_ms);
        headers.insert("authorization", value(&authorization)?);
        Ok(())
    }
}

impl S3Path<'_> {
    fn path(&self, is_virtual: bool) -> String {
        let bucket = percent_encode(self.bucket.as_bytes(), ENCODED);
        let key = percent_encode(self.key, ENCODED_PATH);
        if is_virtual {
            format!("/{key}")
        } else if self.key.is_empty() {
            format!("/{bucket}")
        } else {
            format!("/{bucket}/{key}")
        }
    }

    /// Returns each parameter as `name=value`.
    fn pairs(&self) -> Vec<String> {
        let encode = |text: &str| percent_encode(text.as_bytes(), ENCODED).to_string();
        let pair = |(name, value): &(&str, &str)| format!("{}={}", encode(name), encode(value));
        self.query.iter().map(pair).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_encoded() {
        let target = S3Path {
            bucket: "b",
            key: b"a b/\xff?",
            query: &[("versions", ""), ("prefix", "a/+")],
        };
        assert_eq!(target.path(false), "/b/a%20b/%FF%3F");
        assert_eq!(target.path(true), "/a%20b/%FF%3F");
        assert_eq!(target.pairs(), ["versions=", "prefix=a%2F%2B"]);
        assert_eq!(S3Path::default().path(false), "/");
    }
}
