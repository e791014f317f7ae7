//! A client for an S3 store that may be far away, slow, or in another region.
//!
//! It repeats requests after transient errors, with exponential backoff, follows a bucket to its
//! region and host, and gives up on a response that stalls.

mod connect;
mod credentials;
mod outside;
mod request;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::{Clock, Entropy};
use bootstrap::{SystemClock, SystemEntropy};
use bytes::{Bytes, BytesMut};
use client::{Connecting, Connector};
use http::{HeaderMap, Response, StatusCode, header};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use s3::wire::xml::Element;
use tokio::time::Instant;

pub use self::outside::OutsideClient;
pub use connect::{Endpoint, FarConnector};
pub use credentials::Credentials;
pub(crate) use request::Request;

use crate::error::{Result, TransferError};
use request::Place;

/// Attempts of a request, and the pause after the first. The pauses double, and add up to about
/// 20 s.
const ATTEMPTS: u32 = 9;
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// Attempts while a store has never answered. Its address is probably wrong.
const FIRST_ATTEMPTS: u32 = 3;

/// The longest document, in bytes. A page of a list with metadata has up to 12 MiB.
const MAX_DOCUMENT: usize = 64 << 20;

/// The longest error that is read, in bytes.
const MAX_ERROR: usize = 64 << 10;

pub(crate) type Body = BoxBody<Bytes, TransferError>;

/// The address of a store, and how to use it.
pub struct Settings {
    /// The store in messages, such as `the source`.
    pub name: String,
    /// Its address.
    pub endpoint: Endpoint,
    /// Connects to it.
    pub connector: Arc<dyn Connector>,
    /// The access key.
    pub credentials: Credentials,
    /// The region to sign with, until the store names another one.
    pub region: String,
    /// Whether the host names the bucket, and not the path.
    pub is_virtual: bool,
    /// The bucket that all requests go to, whichever they name.
    pub bucket: Option<String>,
    /// The longest time without a byte.
    pub timeout: Duration,
}

/// A client for one store. Clones share their connections.
#[derive(Clone)]
pub struct Remote(Arc<Shared>);

struct Shared {
    settings: Settings,
    client: Client<Connecting, Body>,
    /// The place of each bucket that the store has answered about.
    places: Mutex<HashMap<String, Place>>,
    clock: SystemClock,
}

/// A response whose body is still arriving.
pub(crate) struct Download {
    pub status: StatusCode,
    pub headers: HeaderMap,
    body: Incoming,
    remote: Remote,
}

impl Remote {
    /// Creates a client. It connects at its first request.
    pub fn new(settings: Settings) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(Duration::from_secs(8))
            .build(Connecting(settings.connector.clone()));
        Self(Arc::new(Shared {
            settings,
            client,
            places: Mutex::default(),
            clock: SystemClock::new(),
        }))
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.0.settings
    }

    /// Returns a short name for the store's address. Lists show it, so it is a hash.
    pub(crate) fn origin(&self) -> String {
        let address = self.0.settings.endpoint.address().to_ascii_lowercase();
        domain::id::hex(&<sha2::Sha256 as sha2::Digest>::digest(address)[..4])
    }

    /// Returns the wall clock of this machine, in milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        self.0.clock.wall_ms()
    }

    /// Calls `attempt` until it succeeds, fails for good, or has failed too often.
    pub(crate) async fn retrying<T, F>(&self, mut attempt: impl FnMut() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let mut failures = 0;
        loop {
            let error = match attempt().await {
                Err(error) if error.is_transient() => error,
                result => return result,
            };
            failures += 1;
            let is_known = !self.0.places.lock().is_empty();
            if failures >= if is_known { ATTEMPTS } else { FIRST_ATTEMPTS } {
                return Err(error);
            }
            // The random part keeps parallel requests from returning at the same moment.
            let share = 0.5 + (SystemEntropy.u64() % 1000) as f64 / 2000.0;
            tokio::time::sleep((FIRST_PAUSE * (1 << (failures - 1))).mul_f64(share)).await;
        }
    }

    /// Sends a request with a document, which may be empty. Returns the headers of the response.
    pub(crate) async fn call(&self, request: &Request<'_>, document: &[u8]) -> Result<HeaderMap> {
        let attempt = || async { Ok(self.exchange(request, document).await?.0) };
        self.retrying(attempt).await
    }

    /// Like [`Self::call`]. Returns the body of the response.
    pub(crate) async fn fetch(&self, request: &Request<'_>) -> Result<Bytes> {
        let attempt = || async { Ok(self.exchange(request, b"").await?.1) };
        self.retrying(attempt).await
    }

    /// Like [`Self::call`]. Returns what `read` finds in the response, whose root is `root`.
    pub(crate) async fn ask<T>(
        &self,
        request: &Request<'_>,
        document: &[u8],
        root: &str,
        read: impl Fn(&Element<'_>) -> s3::wire::error::Result<T>,
    ) -> Result<T> {
        let read = |root: &Element<'_>, _: &HeaderMap| read(root);
        self.ask_with_headers(request, document, root, read).await
    }

    /// Like [`Self::ask`]. `read` also gets the headers of the response.
    pub(crate) async fn ask_with_headers<T>(
        &self,
        request: &Request<'_>,
        document: &[u8],
        root: &str,
        read: impl Fn(&Element<'_>, &HeaderMap) -> s3::wire::error::Result<T>,
    ) -> Result<T> {
        let attempt = || async {
            let (headers, body) = self.exchange(request, document).await?;
            let found = Element::parse(&body, root).and_then(|root| read(&root, &headers));
            found.map_err(|error| self.broken(format!("{request}: {}", error.message)))
        };
        self.retrying(attempt).await
    }

    /// Like [`Self::call`], with one attempt.
    pub(crate) async fn exchange(
        &self,
        request: &Request<'_>,
        document: &[u8],
    ) -> Result<(HeaderMap, Bytes)> {
        let body = Full::new(Bytes::copy_from_slice(document)).map_err(|never| match never {});
        let mut download = self.send(request, body.boxed(), None).await?;
        let body = download.all(MAX_DOCUMENT).await?;
        // A store that has sent status 200 can still fail.
        if Element::parse(&body[..body.len().min(MAX_ERROR)], "Error").is_ok() {
            return Err(self.refusal(request, download.status, &body));
        }
        Ok((download.headers, body))
    }

    /// Sends a request once. `moved` is the last time at which a piece of `body` was taken.
    pub(crate) async fn send(
        &self,
        request: &Request<'_>,
        body: Body,
        moved: Option<&Mutex<Instant>>,
    ) -> Result<Download> {
        let settings = &self.0.settings;
        let renamed = settings.bucket.as_deref().map(|bucket| Request {
            bucket,
            ..request.clone()
        });
        let request = renamed.as_ref().unwrap_or(request);
        let known = self.0.places.lock().get(request.bucket).cloned();
        let place = known.unwrap_or_else(|| Place::first(settings, request.bucket));
        let key = settings.credentials.get().await?;
        let signed = request.signed(&place, &key, self.now_ms(), body)?;
        let (head, body) = self.respond(signed, moved).await?.into_parts();
        self.0
            .places
            .lock()
            .entry(request.bucket.into())
            .or_insert_with(|| place.clone());
        let mut download = Download {
            status: head.status,
            headers: head.headers,
            body,
            remote: self.clone(),
        };
        if head.status.is_success() {
            return Ok(download);
        }

        // The status alone is an answer too.
        let body = download.all(MAX_ERROR).await.unwrap_or_default();
        let error = self.refusal(request, head.status, &body);
        if error.is_one_of(&["ExpiredToken"]) {
            settings.credentials.forget().await;
        }
        match place.moved(request.bucket, &download, &body) {
            Some(moved) => {
                self.0.places.lock().insert(request.bucket.into(), moved);
                Err(self.broken(format!("it redirects {request} again and again")))
            }
            None => Err(error),
        }
    }

    /// Waits for the head of a response, as long as the body of the request moves.
    async fn respond(
        &self,
        request: http::Request<Body>,
        moved: Option<&Mutex<Instant>>,
    ) -> Result<Response<Incoming>> {
        let timeout = self.0.settings.timeout;
        let begun = Instant::now();
        // A body that is read from another store has the same timeout, which should end first.
        let deadline = || moved.map_or(begun + timeout, |moved| *moved.lock() + 2 * timeout);
        let mut response = std::pin::pin!(client::pool::send(&self.0.client, request));
        loop {
            match tokio::time::timeout_at(deadline(), &mut response).await {
                Ok(response) => return response.map_err(|error| self.failed(&*error)),
                Err(_) if deadline() > Instant::now() => {}
                Err(_) => return Err(self.stalled()),
            }
        }
    }

    pub(crate) fn refusal(
        &self,
        request: &Request<'_>,
        status: StatusCode,
        body: &[u8],
    ) -> TransferError {
        let document = Element::parse(body, "Error").unwrap_or_default();
        let text = |name| document.text_of(name).ok().flatten();
        TransferError::Refused {
            store: self.0.settings.name.clone(),
            request: request.to_string(),
            status,
            code: text("Code").unwrap_or(status.as_str()).into(),
            message: text("Message")
                .unwrap_or_default()
                .chars()
                .take(300)
                .collect(),
        }
    }

    pub(crate) fn broken(&self, reason: String) -> TransferError {
        let store = self.0.settings.name.clone();
        TransferError::Broken { store, reason }
    }

    fn stalled(&self) -> TransferError {
        let timeout = bootstrap::durations::show(self.0.settings.timeout);
        self.broken(format!("no byte has arrived for {timeout}"))
    }

    /// Describes a failed connection by its last cause. That can be the failure of a body.
    fn failed(&self, error: &(dyn std::error::Error + 'static)) -> TransferError {
        let causes = std::iter::successors(Some(error), |error| error.source());
        let cause = causes.last().unwrap_or(error);
        let own = cause.downcast_ref::<TransferError>().cloned();
        own.unwrap_or_else(|| self.broken(format!("the connection has failed: {cause}")))
    }
}

impl Download {
    /// Returns the next bytes, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        let timeout = self.remote.0.settings.timeout;
        loop {
            let frame = tokio::time::timeout(timeout, self.body.frame()).await;
            let Some(frame) = frame.map_err(|_| self.remote.stalled())? else {
                return Ok(None);
            };
            if let Ok(bytes) = frame.map_err(|it| self.remote.failed(&it))?.into_data() {
                return Ok(Some(bytes));
            }
        }
    }

    /// Returns the whole body, which must have at most `most` bytes.
    pub async fn all(&mut self, most: usize) -> Result<Bytes> {
        let mut all = BytesMut::new();
        while let Some(bytes) = self.next().await? {
            if all.len() + bytes.len() > most {
                let name = &self.remote.0.settings.name;
                let message = format!("{name} sends a document of more than {most} bytes");
                return Err(TransferError::Invalid(message));
            }
            all.extend_from_slice(&bytes);
        }
        Ok(all.freeze())
    }

    /// Returns the announced length of the body.
    pub fn length(&self) -> Option<u64> {
        text(&self.headers, header::CONTENT_LENGTH.as_str())?
            .parse()
            .ok()
    }
}

/// Returns the value of a header, if it is printable ASCII.
pub(crate) fn text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}
