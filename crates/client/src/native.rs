//! A client for the native object API: signs URLs and streams bodies in both directions.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use ::http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use api::{Clock, routes};
use bytes::Bytes;
use domain::BucketName;
use domain::sigv4::{AccessKey, Unsigned};
use domain::urlkey;
use futures_util::Stream;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full, StreamBody, combinators::BoxBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http1::SendRequest;
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::connect::{Connecting, Connector};
use crate::http::causes;

/// Characters that are not escaped in a query.
pub(crate) const UNRESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Characters that are not escaped in a path. A key can contain slashes.
pub(crate) const PATH: &AsciiSet = &UNRESERVED.remove(b'/');

/// Timeout for requests: fails if no bytes move in either direction for this long.
const SILENCE: Duration = Duration::from_secs(60);

/// Validity of the signatures in seconds.
const GOOD_FOR_S: i64 = 900;

type Body = BoxBody<Bytes, Box<dyn Error + Send + Sync>>;

/// A client for one gateway, which signs requests with a URL key.
#[derive(Clone)]
pub struct Native {
    client: Client<Connecting, Body>,
    connector: Arc<dyn Connector>,
    /// The connection of a client that uses only one.
    line: Option<Arc<tokio::sync::Mutex<Option<SendRequest<Body>>>>>,
    address: String,
    kid: String,
    secret: Arc<[u8]>,
    /// Signs requests to the S3 API, if that is used.
    access: Option<Arc<AccessKey>>,
    clock: Arc<dyn Clock>,
}

/// Why a request to a gateway failed.
#[derive(Debug, thiserror::Error)]
pub enum NativeError {
    /// The gateway did not respond.
    #[error("no response from {address}: {reason}")]
    Unreachable {
        /// Address of the gateway.
        address: String,
        /// Cause.
        reason: String,
    },
    /// The gateway rejected the request.
    #[error("{message}")]
    Refused {
        /// Status of the response.
        status: StatusCode,
        /// Message of the gateway.
        message: String,
    },
    /// The response was incomplete or invalid.
    #[error("invalid response from {address}: {reason}")]
    Broken {
        /// Address of the gateway.
        address: String,
        /// Cause.
        reason: String,
    },
}

/// Response to a put.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PutAnswer {
    /// Name of the bucket.
    pub bucket: String,
    /// Key of the object.
    pub key: String,
    /// Size in bytes.
    pub size: u64,
    /// Number of the new version.
    pub version: u64,
    /// Entity tag, without quotes.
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
    /// Entity tag, without quotes.
    pub etag: String,
    /// Time of the put.
    pub created_at: String,
}

/// A page of a list of objects.
#[derive(Clone, Debug, Deserialize)]
pub struct ListAnswer {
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
pub struct BucketsAnswer {
    /// Buckets in order of their names.
    pub buckets: Vec<ListedBucket>,
    /// The `after` parameter for the next page. `None` on the last page.
    pub next: Option<String>,
}

/// An object that is being downloaded.
pub struct Download {
    /// Headers of the response.
    pub headers: HeaderMap,
    /// Length of the body, if the gateway sent it.
    pub length: Option<u64>,
    body: Incoming,
    address: String,
}

impl Download {
    /// Returns the next bytes, or `None` at the end. Fails if the body ends early.
    pub async fn next(&mut self) -> Result<Option<Bytes>, NativeError> {
        while let Some(frame) = self.body.frame().await {
            let frame = frame.map_err(|error| broken(&self.address, &error))?;
            if let Ok(bytes) = frame.into_data() {
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }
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
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(Duration::from_secs(8))
            .build(Connecting(connector.clone()));
        Self {
            client,
            connector,
            line: None,
            address: address.into(),
            kid: kid.into(),
            secret: secret.into(),
            access: None,
            clock,
        }
    }

    /// Returns a client that sends the requests about objects to the S3 API of the same gateway.
    pub fn over_s3(&self, key: AccessKey) -> Self {
        Self {
            access: Some(Arc::new(key)),
            ..self.clone()
        }
    }

    /// Returns a client that sends its requests on one connection, one after the other. For
    /// benchmarks: it needs less processor time than a pool.
    pub fn on_one_connection(&self) -> Self {
        Self {
            line: Some(Arc::default()),
            ..self.clone()
        }
    }

    /// Returns the percent-encoded path of an object.
    pub fn object_path(bucket: &str, key: &[u8]) -> String {
        format!(
            "{}{}/{}",
            routes::OBJECT_PREFIX,
            percent_encode(bucket.as_bytes(), PATH),
            percent_encode(key, PATH)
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
    ) -> Result<PutAnswer, NativeError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send + Sync + 'static,
        E: Into<Box<dyn Error + Send + Sync>> + 'static,
    {
        let answer = self.upload(bucket, key, length, headers, body).await?;
        self.parse(answer).await
    }

    /// Stores an object, over any API. Returns the response.
    pub async fn upload<S, E>(
        &self,
        bucket: &str,
        key: &[u8],
        length: Option<u64>,
        headers: HeaderMap,
        body: S,
    ) -> Result<Response<Incoming>, NativeError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send + Sync + 'static,
        E: Into<Box<dyn Error + Send + Sync>> + 'static,
    {
        let path = self.path(bucket, key);
        self.put_body(&path, "", length, headers, body).await
    }

    /// Sends a put with a body to `path`. `length` is its length, if known.
    pub(crate) async fn put_body<S, E>(
        &self,
        path: &str,
        query: &str,
        length: Option<u64>,
        headers: HeaderMap,
        body: S,
    ) -> Result<Response<Incoming>, NativeError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send + Sync + 'static,
        E: Into<Box<dyn Error + Send + Sync>> + 'static,
    {
        use futures_util::StreamExt;
        // Each piece of the body that is sent restarts the timeout.
        let progress = Arc::new(Mutex::new(Instant::now()));
        let moved = progress.clone();
        let frames = body.map(move |bytes| {
            *moved.lock() = Instant::now();
            bytes.map(Frame::data).map_err(Into::into)
        });

        let mut headers = headers;
        if let Some(length) = length {
            headers.insert(header::CONTENT_LENGTH, HeaderValue::from(length));
        }
        let body = BoxBody::new(StreamBody::new(frames));
        let answer = self.send(Method::PUT, path, query, headers, body);
        self.unless_silent(progress, answer).await
    }

    /// Returns the address of the gateway.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    fn bucket_path(&self, bucket: &str) -> String {
        let prefix = if self.access.is_some() {
            "/"
        } else {
            routes::BUCKET_PREFIX
        };
        format!("{prefix}{}", percent_encode(bucket.as_bytes(), PATH))
    }

    fn path(&self, bucket: &str, key: &[u8]) -> String {
        if self.access.is_some() {
            format!("/{bucket}/{}", percent_encode(key, PATH))
        } else {
            Self::object_path(bucket, key)
        }
    }

    /// Reads an object. `headers` may select a range or a condition.
    pub fn get<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a [u8],
        headers: HeaderMap,
    ) -> BoxFuture<'a, Result<Download, NativeError>> {
        Box::pin(async move {
            let path = self.path(bucket, key);
            self.download(&path, "", headers).await
        })
    }

    /// Reads what is at `path`.
    pub(crate) async fn download(
        &self,
        path: &str,
        query: &str,
        headers: HeaderMap,
    ) -> Result<Download, NativeError> {
        let answer = self
            .send(Method::GET, path, query, headers, empty())
            .await?;
        let (head, body) = answer.into_parts();
        let length = head
            .headers
            .get(header::CONTENT_LENGTH)
            .and_then(|value| value.to_str().ok()?.parse().ok());
        Ok(Download {
            headers: head.headers,
            length,
            body,
            address: self.address.clone(),
        })
    }

    /// Returns the headers of an object.
    pub fn head<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<HeaderMap, NativeError>> {
        Box::pin(async move {
            let path = self.path(bucket, key);
            Ok(self
                .send(Method::HEAD, &path, "", HeaderMap::new(), empty())
                .await?
                .into_parts()
                .0
                .headers)
        })
    }

    /// Deletes an object.
    pub fn delete<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<(), NativeError>> {
        Box::pin(async move {
            let path = self.path(bucket, key);
            self.send(Method::DELETE, &path, "", HeaderMap::new(), empty())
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
    ) -> BoxFuture<'a, Result<ListAnswer, NativeError>> {
        Box::pin(async move {
            let path = format!(
                "{}{}",
                routes::LIST_PREFIX,
                percent_encode(bucket.as_bytes(), PATH)
            );
            let query = format!(
                "&prefix={}&after={}",
                percent_encode(prefix, NON_ALPHANUMERIC),
                after.unwrap_or_default()
            );
            self.json(Method::GET, &path, &query, HeaderMap::new(), empty())
                .await
        })
    }

    /// Returns a page of buckets.
    pub fn buckets<'a>(
        &'a self,
        after: Option<&'a str>,
    ) -> BoxFuture<'a, Result<BucketsAnswer, NativeError>> {
        Box::pin(async move {
            let query = format!(
                "&after={}",
                percent_encode(after.unwrap_or_default().as_bytes(), NON_ALPHANUMERIC)
            );
            self.json(
                Method::GET,
                routes::BUCKETS,
                &query,
                HeaderMap::new(),
                empty(),
            )
            .await
        })
    }

    /// Creates a bucket.
    pub fn create_bucket<'a>(&'a self, bucket: &'a str) -> BoxFuture<'a, Result<(), NativeError>> {
        Box::pin(async move {
            let path = self.bucket_path(bucket);
            let answer = self.send(Method::PUT, &path, "", HeaderMap::new(), empty());
            self.unless_silent(Arc::new(Mutex::new(Instant::now())), answer)
                .await
                .map(drop)
        })
    }

    /// Deletes an empty bucket.
    pub fn delete_bucket<'a>(&'a self, bucket: &'a str) -> BoxFuture<'a, Result<(), NativeError>> {
        Box::pin(async move {
            let path = self.bucket_path(bucket);
            self.send(Method::DELETE, &path, "", HeaderMap::new(), empty())
                .await
                .map(drop)
        })
    }

    /// Waits for `answer`. Fails if no bytes of the body are sent for the timeout.
    pub(crate) async fn unless_silent<T>(
        &self,
        progress: Arc<Mutex<Instant>>,
        answer: impl Future<Output = Result<T, NativeError>>,
    ) -> Result<T, NativeError> {
        let mut answer = std::pin::pin!(answer);
        loop {
            let until = *progress.lock() + SILENCE;
            match tokio::time::timeout_at(until, answer.as_mut()).await {
                Ok(answer) => return answer,
                Err(_) if *progress.lock() + SILENCE > Instant::now() => {}
                Err(_) => {
                    let reason = format!("no progress for {} s", SILENCE.as_secs());
                    return Err(NativeError::Unreachable {
                        address: self.address.clone(),
                        reason,
                    });
                }
            }
        }
    }

    async fn json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        query: &str,
        headers: HeaderMap,
        body: Body,
    ) -> Result<T, NativeError> {
        let answer = self.send(method, path, query, headers, body).await?;
        self.parse(answer).await
    }

    async fn parse<T: DeserializeOwned>(
        &self,
        answer: Response<Incoming>,
    ) -> Result<T, NativeError> {
        let bytes = answer
            .into_body()
            .collect()
            .await
            .map_err(|error| broken(&self.address, &error))?
            .to_bytes();
        serde_json::from_slice(&bytes).map_err(|error| broken(&self.address, &error))
    }

    /// Sends a request. Requests that only read are retried once if the connection breaks, because
    /// the gateway may just have closed it. It does so after rejecting an upload without reading
    /// its body.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        query: &str,
        headers: HeaderMap,
        body: Body,
    ) -> Result<Response<Incoming>, NativeError> {
        let reads = matches!(method, Method::GET | Method::HEAD);
        let begun = Instant::now();

        match self
            .send_once(method.clone(), path, query, headers.clone(), body)
            .await
        {
            Err(NativeError::Unreachable { .. }) if reads && begun.elapsed() < SILENCE => {
                self.send_once(method, path, query, headers, empty()).await
            }
            sent => sent,
        }
    }

    async fn send_once(
        &self,
        method: Method,
        path: &str,
        query: &str,
        headers: HeaderMap,
        body: Body,
    ) -> Result<Response<Incoming>, NativeError> {
        let signed = match &self.access {
            None => format!("{}{query}", self.sign(method.as_str(), path, GOOD_FOR_S)),
            Some(key) => {
                let pairs = query.split('&').filter(|pair| !pair.is_empty());
                let pairs: Vec<String> = pairs.map(str::to_string).collect();
                let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into();
                let signed = headers.iter();
                let signed = signed.filter(|(name, _)| name.as_str().starts_with("x-amz-"));
                let signed: Vec<(&str, String)> = signed
                    .map(|(name, value)| (name.as_str(), text(value)))
                    .collect();
                let request = Unsigned {
                    method: method.as_str(),
                    // Clients leave out the usual port.
                    host: self.address.strip_suffix(":80").unwrap_or(&self.address),
                    path,
                    query: &pairs,
                    headers: &signed,
                    payload: None,
                };
                let query = key.presign(&request, self.clock.wall_ms(), GOOD_FOR_S as u32);
                format!("{path}?{query}")
            }
        };
        let target = format!("http://{}{signed}", self.address);
        let unusable = |error: &(dyn Error + 'static)| NativeError::Unreachable {
            address: self.address.clone(),
            reason: causes(error),
        };

        let mut request = Request::builder()
            .method(method.clone())
            .uri(target)
            .body(body)
            .map_err(|error| unusable(&error))?;
        *request.headers_mut() = headers;
        // The response to a put comes after its body, which may take long. So `put` has its own
        // timeout.

        let answering = self.answer(request);
        let answer = if method == Method::PUT {
            answering.await
        } else {
            tokio::time::timeout(SILENCE, answering)
                .await
                .map_err(|_| NativeError::Unreachable {
                    address: self.address.clone(),
                    reason: format!("no response for {} s", SILENCE.as_secs()),
                })?
        };

        let answer = answer.map_err(|error| unusable(&*error))?;
        match answer.status() {
            status if status.is_success() => Ok(answer),
            status => Err(refused(status, answer).await),
        }
    }
}

impl Native {
    async fn answer(
        &self,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, Box<dyn Error + Send + Sync>> {
        let Some(line) = &self.line else {
            return crate::pool::send(&self.client, request).await;
        };
        let host = HeaderValue::from_str(&self.address)?;
        request.headers_mut().insert(header::HOST, host);
        let target = request
            .uri()
            .path_and_query()
            .map_or("/", |target| target.as_str());
        *request.uri_mut() = target.parse()?;

        let mut line = line.lock().await;
        let mut sender = match line.take().filter(|sender| !sender.is_closed()) {
            Some(sender) => sender,
            None => {
                let stream = TokioIo::new(self.connector.connect(&self.address).await?);
                let (sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
                tokio::spawn(connection);
                sender
            }
        };
        sender.ready().await?;
        let response = sender.send_request(request).await?;
        *line = Some(sender);
        Ok(response)
    }
}

async fn refused(status: StatusCode, answer: Response<Incoming>) -> NativeError {
    let body = answer
        .into_body()
        .collect()
        .await
        .map(|body| body.to_bytes())
        .unwrap_or_default();
    let said = serde_json::from_slice::<serde_json::Value>(&body).ok();
    let said = said.and_then(|json| json["error"].as_str().map(str::to_string));
    let said = said.or_else(|| message_of_s3(&body));
    let message = said.unwrap_or_else(|| match status {
        StatusCode::NOT_FOUND => "object not found".to_string(),
        _ => format!("the gateway responded with {status}"),
    });
    NativeError::Refused { status, message }
}

/// Returns code and message of an S3 error.
fn message_of_s3(body: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(body).ok()?;
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        rest.split_once('<').map(|(text, _)| text)
    };
    let (code, message) = (element("Code")?, element("Message").unwrap_or_default());
    let entities = [
        ("&quot;", "\""),
        ("&apos;", "'"),
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&amp;", "&"),
    ];
    let plain = |text: String, (entity, character): &(&str, &str)| text.replace(entity, character);
    Some(entities.iter().fold(format!("{code}: {message}"), plain))
}

/// Checks whether `name` is a valid bucket name, before a request is sent.
pub fn check_bucket(name: &str) -> Result<(), domain::id::ParseError> {
    BucketName::parse(name).map(drop)
}

fn empty() -> Body {
    Full::new(Bytes::new())
        .map_err(|never| match never {})
        .boxed()
}

pub(crate) fn broken(address: &str, error: &(dyn Error + 'static)) -> NativeError {
    NativeError::Broken {
        address: address.to_string(),
        reason: causes(error),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::TcpConnector;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// A clock that stands at 1970.
    pub(crate) struct Epoch;

    impl Clock for Epoch {
        fn wall_ms(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }
    }

    /// A request right after a rejected upload used to fail with "connection closed".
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
