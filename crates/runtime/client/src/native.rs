//! A client for the native object API: signs URLs and streams bodies in both directions.

use std::error::Error;
use std::sync::Arc;

use ::http::{HeaderMap, Method, StatusCode, header};
use api::query::ENCODED_PATH;
use api::routes;
use bytes::Bytes;
use domain::BucketName;
use domain::sigv4::AccessKey;
use domain::urlkey;
use futures_util::Stream;
use futures_util::future::BoxFuture;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use platform::Clock;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::connect::Connector;
use crate::download::Download;
use crate::error::{ErrorCode, NativeError, successful};
use crate::evidence::Expected;
use crate::request::HttpRequest;
use crate::s3::{GOOD_FOR_S, MAX_RESPONSE_BYTES, S3, S3Path, Settings};
use crate::transport::{Payload, Transport};

/// A client for one gateway. It signs each URL with a *URL key*, a secret that it shares with the
/// store and that has the id `kid`.
#[derive(Clone)]
pub struct Native {
    transport: Transport,
    address: String,
    kid: String,
    /// Empty if the client has no key. It then works only with a gateway that has authentication
    /// switched off.
    secret: Arc<[u8]>,
    /// The settings for the S3 API, if requests about objects and buckets go there.
    s3: Option<Arc<Settings>>,
    accepts_outdated: bool,
    clock: Arc<dyn Clock>,
}

/// Response to a put.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PutResponse {
    /// Name of the bucket.
    pub bucket: String,
    /// Key of the object.
    pub key: String,
    /// Size in bytes.
    pub size: u64,
    /// Number of the new version.
    pub version: u64,
    /// ETag, without quotes.
    pub etag: String,
    /// Chunks in order. For very long objects, only the last ones.
    #[serde(default)]
    pub chunks: Vec<PutChunk>,
    /// Stripes in order, if the object is erasure-coded. For very long objects, only the last ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stripes: Vec<PutStripe>,
}

/// A stripe of a stored object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PutStripe {
    /// Id in hex.
    pub stripe_id: String,
    /// Number of bytes of the object in this stripe.
    pub data_len: u32,
    /// Data shards, then parity shards. A shard without replicas is missing and will be written
    /// later.
    pub shards: Vec<PutChunk>,
}

/// A chunk of a stored object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PutChunk {
    /// Id: the SHA-256 of its bytes, in hex.
    pub chunk_id: String,
    /// Size in bytes.
    pub size: u32,
    /// Addresses of the nodes on which it was durable when the put was acknowledged.
    pub replicas: Vec<String>,
}

/// An object in a list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedObject {
    /// Key as text.
    pub key: String,
    /// Key in hex, if it is not valid text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_hex: Option<String>,
    /// Size in bytes.
    pub size: u64,
    /// Version number.
    pub version: u64,
    /// Media type.
    pub content_type: String,
    /// ETag, without quotes.
    pub etag: String,
    /// Time of the put.
    pub created_at: String,
}

/// A page of a list of objects.
#[derive(Clone, Debug, Deserialize)]
pub struct ListReply {
    /// Objects in byte order of their keys.
    pub objects: Vec<ListedObject>,
    /// The `after` parameter for the next page, percent-encoded. `None` on the last page.
    pub next: Option<String>,
}

/// A bucket in a list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedBucket {
    /// Name of the bucket.
    pub name: String,
    /// Time of its creation.
    pub created_at: String,
}

/// A page of a list of buckets.
#[derive(Clone, Debug, Deserialize)]
pub struct BucketsReply {
    /// Buckets in order of their names.
    pub buckets: Vec<ListedBucket>,
    /// The `after` parameter for the next page. `None` on the last page.
    pub next: Option<String>,
}

impl Native {
    /// Returns a client for the gateway at `address` (`host:port`) that signs with the key `kid`.
    pub fn new(
        connector: Arc<dyn Connector>,
        clock: Arc<dyn Clock>,
        address: impl Into<String>,
        kid: impl Into<String>,
        secret: &[u8],
    ) -> Self {
        Self {
            transport: Transport::new(connector),
            address: address.into(),
            kid: kid.into(),
            secret: secret.into(),
            s3: None,
            accepts_outdated: false,
            clock,
        }
    }

    /// Returns a client that sends the requests about objects to the S3 API of the same gateway.
    pub fn over_s3(&self, key: AccessKey) -> Self {
        Self {
            s3: Some(Arc::new(Settings::gateway(self.address.clone(), key))),
            ..self.clone()
        }
    }

    /// Lets the client list a store whose metadata is outdated.
    pub fn accepting_outdated(mut self) -> Self {
        self.accepts_outdated = true;
        self
    }

    /// Adds the session token for the key of [`Self::over_s3`].
    pub fn with_session_token(mut self, token: Option<String>) -> Self {
        if let Some(settings) = &mut self.s3 {
            Arc::make_mut(settings).session_token = token;
        }
        self
    }

    /// Returns a client that sends its requests on one connection, one after the other. For
    /// benchmarks: it needs less processor time than a pool.
    pub fn on_one_connection(&self) -> Self {
        Self {
            transport: self.transport.on_one_connection(),
            ..self.clone()
        }
    }

    /// Returns the percent-encoded path of an object.
    pub fn object_path(bucket: &str, key: &[u8]) -> String {
        format!(
            "{}{}/{}",
            routes::OBJECT_PREFIX,
            percent_encode(bucket.as_bytes(), ENCODED_PATH),
            percent_encode(key, ENCODED_PATH)
        )
    }

    /// Returns `path?query`, a signed URL that allows `method` on `path` for `ttl_s` seconds.
    /// `path` is percent-encoded.
    pub fn sign(&self, method: &str, path: &str, ttl_s: i64) -> String {
        let decoded: Vec<u8> = percent_encoding::percent_decode_str(path).collect();
        let exp = (self.clock.wall_ms() / 1000) as i64 + ttl_s;
        let sig = urlkey::sign(&self.secret, method, &decoded, exp);
        format!(
            "{path}?kid={}&sig={sig}&exp={exp}",
            percent_encode(self.kid.as_bytes(), NON_ALPHANUMERIC)
        )
    }

    /// Stores an object. `length` is the length of `body`, if known.
    pub async fn put<S, E>(
        &self,
        bucket: &str,
        key: &[u8],
        length: Option<u64>,
        headers: HeaderMap,
        body: S,
    ) -> Result<PutResponse, NativeError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send + Sync + 'static,
        E: Into<Box<dyn Error + Send + Sync>> + 'static,
    {
        let response = self.upload(bucket, key, length, headers, body).await?;
        self.parse(response).await
    }

    /// Stores an object through the native API, or through S3 after `over_s3`. Returns the raw
    /// response.
    pub async fn upload<S, E>(
        &self,
        bucket: &str,
        key: &[u8],
        length: Option<u64>,
        mut headers: HeaderMap,
        body: S,
    ) -> Result<Download, NativeError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send + Sync + 'static,
        E: Into<Box<dyn Error + Send + Sync>> + 'static,
    {
        if let Some(length) = length {
            headers.insert(header::CONTENT_LENGTH, length.into());
        }
        self.request(
            Method::PUT,
            bucket,
            Some(key),
            headers,
            Payload::stream(body),
        )
        .await
    }

    /// Reads an object as it is stored. `headers` may select a range or a condition.
    pub fn get<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a [u8],
        mut headers: HeaderMap,
    ) -> BoxFuture<'a, Result<Download, NativeError>> {
        Download::ask_for_stored_bytes(&mut headers);
        Box::pin(self.request(Method::GET, bucket, Some(key), headers, Payload::EMPTY))
    }

    /// Returns the headers of an object.
    pub fn head<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<HeaderMap, NativeError>> {
        Box::pin(async move {
            match self.plain(Method::HEAD, bucket, Some(key)).await {
                // Only the response to a GET has a body with the cause, such as SSE-C.
                Err(error) if error.code() == Some(&ErrorCode::Status(StatusCode::BAD_REQUEST)) => {
                    self.plain(Method::GET, bucket, Some(key)).await?;
                    Err(error)
                }
                found => Ok(found?.headers),
            }
        })
    }

    /// Deletes an object.
    pub fn delete<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<(), NativeError>> {
        Box::pin(async move {
            self.plain(Method::DELETE, bucket, Some(key))
                .await
                .map(drop)
        })
    }

    /// Returns a page of the objects whose keys start with `prefix`. `after` is `next` of the
    /// previous page.
    pub fn list<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a [u8],
        after: Option<&'a str>,
    ) -> BoxFuture<'a, Result<ListReply, NativeError>> {
        Box::pin(async move {
            let path = format!(
                "{}{}",
                routes::LIST_PREFIX,
                percent_encode(bucket.as_bytes(), ENCODED_PATH)
            );
            let query = format!(
                "&prefix={}&after={}",
                percent_encode(prefix, NON_ALPHANUMERIC),
                after.unwrap_or_default()
            );
            self.json(&path, &query).await
        })
    }

    /// Returns a page of buckets.
    pub fn buckets<'a>(
        &'a self,
        after: Option<&'a str>,
    ) -> BoxFuture<'a, Result<BucketsReply, NativeError>> {
        Box::pin(async move {
            let query = format!(
                "&after={}",
                percent_encode(after.unwrap_or_default().as_bytes(), NON_ALPHANUMERIC)
            );
            self.json(routes::BUCKETS, &query).await
        })
    }

    /// Creates a bucket.
    pub fn create_bucket<'a>(&'a self, bucket: &'a str) -> BoxFuture<'a, Result<(), NativeError>> {
        Box::pin(async move { self.plain(Method::PUT, bucket, None).await.map(drop) })
    }

    /// Deletes an empty bucket.
    pub fn delete_bucket<'a>(&'a self, bucket: &'a str) -> BoxFuture<'a, Result<(), NativeError>> {
        Box::pin(async move { self.plain(Method::DELETE, bucket, None).await.map(drop) })
    }

    /// Like [`Self::request`], without headers and content.
    async fn plain(
        &self,
        method: Method,
        bucket: &str,
        key: Option<&[u8]>,
    ) -> Result<Download, NativeError> {
        self.request(method, bucket, key, HeaderMap::new(), Payload::EMPTY)
            .await
    }

    /// Sends a request about an object, or without a `key` about its bucket.
    async fn request(
        &self,
        method: Method,
        bucket: &str,
        key: Option<&[u8]>,
        headers: HeaderMap,
        payload: Payload,
    ) -> Result<Download, NativeError> {
        if let Some(settings) = &self.s3 {
            let s3 = S3::on(self.transport.clone(), self.clock.clone(), settings.clone());
            let target = S3Path {
                bucket,
                key: key.unwrap_or_default(),
                query: &[],
            };
            return successful(s3.send(method, target, headers, payload).await).await;
        }

        let path = match key {
            Some(key) => Self::object_path(bucket, key),
            None => {
                let bucket = percent_encode(bucket.as_bytes(), ENCODED_PATH);
                format!("{}{bucket}", routes::BUCKET_PREFIX)
            }
        };
        let target = self.sign(method.as_str(), &path, GOOD_FOR_S.into());
        let expected = Expected::of_native(&method);
        let ask = HttpRequest::public(method, target, headers);
        self.send_signed(ask, payload, expected).await
    }

    async fn json<T: DeserializeOwned>(&self, path: &str, query: &str) -> Result<T, NativeError> {
        let target = self.sign("GET", path, GOOD_FOR_S.into()) + query;
        let mut request = HttpRequest::public(Method::GET, target, HeaderMap::new());
        if self.accepts_outdated {
            request = request.header(api::headers::ACCEPT_OUTDATED, "true");
        }
        let response = self.send_signed(request, Payload::EMPTY, Expected::Json);
        self.parse(response.await?).await
    }

    /// Sends a request to the native API. Without a key, a refusal names that as its cause.
    async fn send_signed(
        &self,
        request: HttpRequest,
        payload: Payload,
        expected: Expected,
    ) -> Result<Download, NativeError> {
        let sending = async {
            let response = self.transport.send(&self.address, request, payload).await?;
            expected.check(response).await
        };
        match successful(sending.await).await {
            Err(NativeError::Refused {
                status: status @ StatusCode::UNAUTHORIZED,
                ..
            }) if self.secret.is_empty() => Err(NativeError::Refused {
                status,
                code: ErrorCode::MissingAuthenticationToken,
                message: "no access key: run `kvfs login URL`, or set KVFS_SECRET_ACCESS_KEY"
                    .into(),
            }),
            response => response,
        }
    }

    async fn parse<T: DeserializeOwned>(&self, mut response: Download) -> Result<T, NativeError> {
        let bytes = response.bytes(MAX_RESPONSE_BYTES).await?;
        serde_json::from_slice(&bytes).map_err(|error| NativeError::Broken {
            address: self.address.clone(),
            reason: error.to_string(),
        })
    }
}

/// Checks whether `name` is a valid bucket name, before a request is sent.
pub fn check_bucket(name: &str) -> Result<(), domain::id::ParseError> {
    BucketName::parse(name).map(drop)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use super::*;
    use crate::TcpConnector;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// A clock that always shows the start of 1970.
    pub(crate) struct Epoch;

    impl Clock for Epoch {
        fn wall_ms(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }
    }

    /// A request right after a rejected upload must not fail with "connection closed".
    #[tokio::test]
    async fn reads_are_retried_when_the_gateway_closes_the_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let serving = tokio::spawn(async move {
            let mut request = [0; 4096];
            // Read the request and close the connection without a response.
            let (mut first, _) = listener.accept().await.unwrap();
            assert!(first.read(&mut request).await.unwrap() > 0);
            drop(first);
            let (mut second, _) = listener.accept().await.unwrap();
            assert!(second.read(&mut request).await.unwrap() > 0);
            second
                .write_all(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n")
                .await
                .unwrap();
        });

        let native = Native::new(
            Arc::new(TcpConnector),
            Arc::new(Epoch),
            address,
            "v1",
            b"secret",
        );
        let asked = native.head("bucket", b"key").await;
        assert!(
            matches!(
                asked,
                Err(NativeError::Refused {
                    status: StatusCode::NOT_FOUND,
                    ..
                })
            ),
            "{asked:?}"
        );
        serving.await.unwrap();
    }
}
