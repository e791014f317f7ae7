//! Wraps the S3 client of the crate `client`, for a store that may be far away, slow, or in another
//! region.
//!
//! This layer repeats requests after transient errors, with exponential backoff, follows a bucket
//! to its region and host, and renews temporary credentials. It also keeps to a [`Bandwidth`], and
//! remembers whether the store has [`Space`].

mod bandwidth;
mod credentials;
mod plain;
mod request;
mod space;
mod targets;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bootstrap::{SystemClock, SystemEntropy};
use bytes::Bytes;
use client::error::{ErrorDocument, MAX_ERROR_BYTES};
use client::s3::S3Path;
use client::{Connector, Download, Endpoint, ErrorCode, HttpError, Payload, S3, Transport};
use futures_util::future::BoxFuture;
use futures_util::{Stream, TryStreamExt};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use iam::targets::SiteAddress;
use platform::retry::{Backoff, retry, retry_after_s};
use platform::sync::Mutex;
use platform::{Clock, Entropy};
use s3_wire::xml::Element;
use tokio::sync::SemaphorePermit;

pub use bandwidth::{Bandwidth, Bandwidths};
pub use credentials::Credentials;
pub use plain::Ranged;
pub use request::Request;
pub use space::Space;
pub use targets::connector_to_target;

use crate::error::{Result, TransferError};
use bandwidth::Throttle;
use request::Place;

/// Maximum number of attempts of a request. The pauses between them begin with `FIRST_PAUSE`,
/// double each time, and add up to about 20 s.
const ATTEMPTS: u32 = 9;
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of attempts while a store has never responded, or something else responds in its
/// place. The limit is low, because the address or a proxy is then probably wrong.
const FIRST_ATTEMPTS: u32 = 3;

/// A store that asks to slow down gets further attempts until their pauses add up to this time.
/// No single pause is longer. The value is a guess.
const THROTTLED_FOR: Duration = Duration::from_secs(60);

/// Maximum size of a document, in bytes. A page of a list with metadata has up to 12 MiB.
const MAX_DOCUMENT: usize = 64 << 20;

const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// Maximum size of a version that is read through a [`Shortcut`], in bytes. For longer versions,
/// the overhead of a request no longer matters.
pub const SHORT_BYTES: u64 = 128 << 10;

/// Reads short versions of a store in this process, without a request.
pub trait Shortcut: Send + Sync {
    /// Returns the headers and the bytes of a version. After `None`, the caller sends an ordinary
    /// request, which reports the reason.
    fn read(&self, bucket: &str, key: &str, id: &str) -> BoxFuture<'_, Option<(HeaderMap, Bytes)>>;
}

/// How the permissions of a store differ from those of S3.
#[derive(Clone, Copy)]
pub struct Dialect {
    /// Translates a bucket policy of that store into a policy with the same meaning in kvfs.
    pub translate_policy: fn(serde_json::Value) -> serde_json::Value,
    /// Whether the store accepts ACL headers and ignores them, so that its clients may be sending
    /// public ACLs.
    pub ignores_acls: bool,
}

/// The address of a store, and how to use it.
pub struct Settings {
    /// The name of the store in messages, such as `the source`.
    pub name: String,
    /// Its address.
    pub endpoint: Endpoint,
    /// Opens the connections to the store.
    pub connector: Arc<dyn Connector>,
    /// The access key.
    pub credentials: Credentials,
    /// The region to sign with, until the store names another one.
    pub region: String,
    /// Whether the bucket is named in the host (virtual-hosted style), and not in the path. `None`
    /// chooses that style only for AWS.
    pub is_virtual: Option<bool>,
    /// If set, all requests go to this bucket, whichever bucket they name.
    pub bucket: Option<String>,
    /// Maximum time without receiving or sending a byte.
    pub timeout: Duration,
}

/// A client for one store. Clones share their connections.
#[derive(Clone)]
pub struct Remote(Arc<Shared>);

struct Shared {
    settings: Settings,
    transport: Transport,
    /// The region and the host of each bucket that the store has responded about.
    places: Mutex<HashMap<String, Place>>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    /// Maximum number of attempts of a request, once the store has responded to any request.
    attempts: u32,
    is_unordered: AtomicBool,
    /// Whether the store has responded to the replication protocol of kvfs.
    is_kvfs: AtomicBool,
    /// Whether this is the kvfs store that the `kvfs` command is signed in to.
    is_own_store: AtomicBool,
    accepts_outdated: AtomicBool,
    /// Whether the store has refused a list with the parameter `metadata`.
    has_plain_lists: AtomicBool,
    /// How far the store's clock is ahead of this machine's, by the `Date` of its last list.
    ahead_ms: AtomicI64,
    space: Space,
    throttle: OnceLock<Throttle>,
    shortcut: OnceLock<Arc<dyn Shortcut>>,
    dialect: OnceLock<Dialect>,
    /// The id of the store that reads this one as the source of a move.
    reader: OnceLock<HeaderValue>,
}

impl Remote {
    /// Creates a client. It connects at its first request.
    pub fn new(settings: Settings) -> Self {
        let space = Space::of(settings.name.clone());
        Self::build(
            settings,
            space,
            Arc::new(SystemClock::new()),
            Arc::new(SystemEntropy),
            ATTEMPTS,
        )
    }

    /// Creates a client for the replication rules that run in a gateway. It stops after a few
    /// attempts, because the gateway shows the error in the rule's status and then repeats the
    /// whole batch of work.
    pub fn in_gateway(
        settings: Settings,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Self {
        let address = settings.endpoint.address();
        let space = Space::of(format!("{} at {address}", settings.name));
        Self::build(settings, space, clock, entropy, FIRST_ATTEMPTS)
    }

    fn build(
        settings: Settings,
        space: Space,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        attempts: u32,
    ) -> Self {
        Self(Arc::new(Shared {
            transport: Transport::new(settings.connector.clone()),
            settings,
            places: Mutex::default(),
            is_unordered: AtomicBool::new(false),
            is_kvfs: AtomicBool::new(false),
            is_own_store: AtomicBool::new(false),
            accepts_outdated: AtomicBool::new(false),
            has_plain_lists: AtomicBool::new(false),
            ahead_ms: AtomicI64::new(0),
            space,
            throttle: OnceLock::new(),
            shortcut: OnceLock::new(),
            dialect: OnceLock::new(),
            reader: OnceLock::new(),
            clock,
            entropy,
            attempts,
        }))
    }

    /// Adds a shortcut for this client and its clones.
    pub fn with_shortcut(self, shortcut: Arc<dyn Shortcut>) -> Self {
        self.0.shortcut.get_or_init(|| shortcut);
        self
    }

    pub(crate) fn shortcut(&self) -> Option<&Arc<dyn Shortcut>> {
        self.0.shortcut.get()
    }

    /// Sets the dialect for this client and its clones.
    pub fn with_dialect(self, dialect: Dialect) -> Self {
        self.0.dialect.get_or_init(|| dialect);
        self
    }

    /// Makes this client and its clones send [`api::moving::HEADER_READER`] with each request.
    pub(crate) fn with_reader(self, cluster_id: HeaderValue) -> Self {
        self.0.reader.get_or_init(|| cluster_id);
        self
    }

    /// Marks the store as the kvfs store that the `kvfs` command is signed in to. Its errors then
    /// say so.
    pub fn into_own_store(self) -> Self {
        self.0.is_own_store.store(true, Ordering::Relaxed);
        self
    }

    /// Lets this client and its clones list a kvfs store whose metadata is outdated.
    pub(crate) fn accepting_outdated(self) -> Self {
        self.0.accepts_outdated.store(true, Ordering::Relaxed);
        self
    }

    pub(crate) fn dialect(&self) -> Option<&Dialect> {
        self.0.dialect.get()
    }

    /// Makes this client and its clones keep to a bandwidth limit.
    pub fn limit(&self, bandwidth: Arc<Bandwidth>) {
        self.0.throttle.get_or_init(|| Throttle::new(bandwidth));
    }

    /// Waits until the bandwidth limit allows a further upload. The upload counts as running until
    /// the result is dropped. Call this before the content is opened, so that no timeout runs
    /// during the wait.
    pub async fn upload_slot(&self) -> Option<SemaphorePermit<'_>> {
        self.0.throttle.get()?.slot().await
    }

    /// Returns what is known about the free space of the store.
    pub fn space(&self) -> &Space {
        &self.0.space
    }

    /// Returns whether the URL of a target, such as `s3+http://minio:9000`, has this address.
    pub fn has_address_of(&self, target_url: &str) -> bool {
        let address = SiteAddress::parse(target_url);
        let endpoint = address.and_then(|address| Endpoint::parse(&address.endpoint));
        endpoint.as_ref() == Some(&self.0.settings.endpoint)
    }

    /// Returns whether the store is Amazon S3.
    pub fn is_aws(&self) -> bool {
        self.0.settings.endpoint.is_aws()
    }

    /// Returns the id of the access key.
    pub async fn key_id(&self) -> Result<String> {
        Ok(self
            .0
            .settings
            .credentials
            .get()
            .await?
            .access_key_id
            .clone())
    }

    /// Returns the access key as `ID:SECRET`, unless it is temporary.
    pub async fn permanent_key(&self) -> Result<Option<String>> {
        let key = self.0.settings.credentials.get().await?;
        let has_token = key
            .session_token
            .as_ref()
            .is_some_and(|token| !token.is_empty());
        let is_permanent = !has_token && key.expires_in.is_none();
        Ok(is_permanent.then(|| format!("{}:{}", key.access_key_id, key.secret_access_key)))
    }

    /// Returns the body of a GET for `/BUCKET/KEY`, which must be short. It also serves for paths
    /// of the admin API.
    pub async fn get(&self, bucket: &str, key: &str, query: &[(&str, &str)]) -> Result<Bytes> {
        let mut request = Request::new(Method::GET, bucket, key);
        // The admin API of kvfs refuses an unsigned payload, so sign the hash of the empty body.
        let hash = HeaderValue::from_static(EMPTY_SHA256);
        request.headers.insert("x-amz-content-sha256", hash);
        self.fetch(
            &query
                .iter()
                .fold(request, |request, pair| request.with(pair.0, pair.1)),
        )
        .await
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.0.settings
    }

    /// Returns whether one of the store's lists was not in byte order.
    pub(crate) fn is_unordered(&self) -> bool {
        self.0.is_unordered.load(Ordering::Relaxed)
    }

    pub(crate) fn set_unordered(&self) {
        self.0.is_unordered.store(true, Ordering::Relaxed);
    }

    /// Returns whether the store is known to understand the replication protocol of kvfs.
    pub fn is_kvfs(&self) -> bool {
        self.0.is_kvfs.load(Ordering::Relaxed)
    }

    /// Records whether the store is a kvfs.
    pub fn set_kvfs(&self, is_kvfs: bool) {
        self.0.is_kvfs.store(is_kvfs, Ordering::Relaxed);
    }

    /// Returns whether the store is known to refuse lists with the metadata of their objects.
    pub(crate) fn has_plain_lists(&self) -> bool {
        self.0.has_plain_lists.load(Ordering::Relaxed)
    }

    pub(crate) fn set_plain_lists(&self) {
        self.0.has_plain_lists.store(true, Ordering::Relaxed);
    }

    /// Returns whether an error is a refusal by this store.
    pub(crate) fn has_sent(&self, error: &TransferError) -> bool {
        matches!(error, TransferError::Refused { store, .. } if *store == self.0.settings.name)
    }

    /// Returns a short name for the store's address. Imported copies record that name and lists
    /// show it, so it is a hash that does not reveal the address.
    pub(crate) fn origin(&self) -> String {
        let address = self.0.settings.endpoint.address().to_ascii_lowercase();
        domain::id::hex(&<sha2::Sha256 as sha2::Digest>::digest(address)[..4])
    }

    /// Returns the wall clock of this machine, in milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        self.0.clock.wall_ms()
    }

    /// Records the store's time in a response that has just arrived, in Unix seconds.
    pub(crate) fn note_date(&self, date: i64) {
        let date_ms = date.saturating_mul(1000);
        let ahead_ms = date_ms.saturating_sub_unsigned(self.now_ms());
        self.0.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    /// Converts a time in a list of the store to the clock of this machine, to about a second.
    pub(crate) fn local_ms(&self, listed_ms: i64) -> i64 {
        listed_ms.saturating_sub(self.0.ahead_ms.load(Ordering::Relaxed))
    }

    /// Calls `attempt` until it succeeds, fails for good, or has failed too often.
    pub async fn retrying<T, F>(&self, attempt: impl FnMut() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let mut paused = Duration::ZERO;
        // Jitter shortens each pause by up to half. So let the backoff grow to twice
        // `THROTTLED_FOR`, which a pause can then still reach.
        let mut backoff = Backoff::new(FIRST_PAUSE, 2 * THROTTLED_FOR);
        retry(attempt, move |error: TransferError, failures| {
            let is_known = !self.0.places.lock().is_empty();
            let attempts = if is_known && !matches!(error, TransferError::NotAStore { .. }) {
                self.0.attempts
            } else {
                FIRST_ATTEMPTS
            };
            let requested = error.requested_pause();
            let is_over = match requested {
                Some(_) => paused >= THROTTLED_FOR,
                None => failures.count >= attempts,
            };
            if !error.is_transient() || is_over {
                return Err(error);
            }
            // Jitter keeps parallel requests from all retrying at the same moment.
            let share = 0.5 + (self.0.entropy.u64() % 1000) as f64 / 2000.0;
            let pause = backoff
                .next_pause()
                .mul_f64(share)
                .max(requested.unwrap_or_default())
                .min(THROTTLED_FOR);
            paused += pause;
            Ok(pause)
        })
        .await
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
    pub async fn send_request<T>(
        &self,
        request: &Request<'_>,
        document: &[u8],
        root: &str,
        read: impl Fn(&Element<'_>) -> s3_wire::error::Result<T>,
    ) -> Result<T> {
        let read = |root: &Element<'_>, _: &HeaderMap| read(root);
        self.ask_with_headers(request, document, root, read).await
    }

    /// Like [`Self::send_request`]. `read` also gets the headers of the response.
    pub(crate) async fn ask_with_headers<T>(
        &self,
        request: &Request<'_>,
        document: &[u8],
        root: &str,
        read: impl Fn(&Element<'_>, &HeaderMap) -> s3_wire::error::Result<T>,
    ) -> Result<T> {
        let attempt = || async {
            let (headers, body) = self.exchange(request, document).await?;
            let found = Element::parse(&body, root).and_then(|root| read(&root, &headers));
            found.map_err(|error| self.broken(format!("{request}: {}", error.message)))
        };
        self.retrying(attempt).await
    }

    /// Like [`Self::call`], for a copy or the completion of an upload. Their status comes before
    /// their work, so only the document `root` with an ETag proves that the object exists.
    pub(crate) async fn commit(
        &self,
        request: &Request<'_>,
        document: &[u8],
        root: &str,
    ) -> Result<HeaderMap> {
        let attempt = || async {
            let (headers, body) = self.exchange(request, document).await?;
            let result = Element::parse(body.trim_ascii_start(), root);
            if result.is_ok_and(|result| result.required("ETag").is_ok()) {
                Ok(headers)
            } else {
                Err(self.not_a_store(StatusCode::OK))
            }
        };
        self.retrying(attempt).await
    }

    /// Sends a HEAD request for an object. Its response has no body, so after status 400 a GET
    /// finds out the cause.
    pub(crate) async fn call_head(&self, request: &Request<'_>) -> Result<HeaderMap> {
        let unexplained = match self.call(request, b"").await {
            Err(error) if error.status() == Some(StatusCode::BAD_REQUEST) => error,
            found => return found,
        };
        let get = Request {
            method: Method::GET,
            ..request.clone()
        };
        // A plain read can be invalid in only one way.
        let invalid = [ErrorCode::Other("InvalidRequest".into())];
        Err(match self.send(&get, Payload::EMPTY).await {
            Err(error) if error.is_one_of(&invalid) => TransferError::NeedsClientKey,
            Err(error) => error,
            Ok(_) => unexplained,
        })
    }

    /// Like [`Self::call`], with one attempt.
    pub async fn exchange(
        &self,
        request: &Request<'_>,
        document: &[u8],
    ) -> Result<(HeaderMap, Bytes)> {
        self.exchange_bytes(request, Bytes::copy_from_slice(document))
            .await
    }

    /// Like [`Self::exchange`], without a copy of the body.
    pub(crate) async fn exchange_bytes(
        &self,
        request: &Request<'_>,
        bytes: Bytes,
    ) -> Result<(HeaderMap, Bytes)> {
        let download = self.send(request, Payload::Bytes(bytes)).await?;
        self.finish(request, download).await
    }

    /// Reads a response to its end.
    async fn finish(
        &self,
        request: &Request<'_>,
        mut download: Download,
    ) -> Result<(HeaderMap, Bytes)> {
        let body = download.bytes(MAX_DOCUMENT).await;
        let body = body.map_err(|error| self.failed(error))?;
        // S3 can report an error in the body of a response with status 200.
        if Element::parse(&body[..body.len().min(MAX_ERROR_BYTES)], "Error").is_ok() {
            return Err(self.refusal(request, &download, &body));
        }
        Ok((download.headers, body))
    }

    /// Like [`Self::exchange`], with a body that is read from another store.
    pub async fn upload(
        &self,
        request: &Request<'_>,
        body: impl Stream<Item = Result<Bytes>> + Send + 'static,
    ) -> Result<(HeaderMap, Bytes)> {
        // If the read from the other store fails, this upload breaks too. Report the failed read as
        // the cause.
        let cause = Arc::new(Mutex::new(None));
        let noted = cause.clone();
        let body = body.inspect_err(move |error| *noted.lock() = Some(error.clone()));
        let sent = self.send(request, Payload::stream(body)).await;
        let download = sent.map_err(|error| cause.lock().take().unwrap_or(error))?;
        self.finish(request, download).await
    }

    /// Sends a request without backoff, and returns the beginning of a successful response.
    pub async fn send(&self, request: &Request<'_>, payload: Payload) -> Result<Download> {
        let settings = &self.0.settings;
        let renamed = settings.bucket.as_deref().map(|bucket| Request {
            bucket,
            ..request.clone()
        });
        let request = renamed.as_ref().unwrap_or(request);
        let place = self.place_of(request.bucket);
        let mut download = self.send_to(&place, request, payload).await?;
        self.0
            .places
            .lock()
            .entry(request.bucket.into())
            .or_insert_with(|| place.clone());
        if download.status.is_success() {
            return Ok(download);
        }

        // If the body cannot be read, build the error from the status alone.
        let body = download.bytes(MAX_ERROR_BYTES).await.unwrap_or_default();
        let error = self.refusal(request, &download, &body);
        if error.is_one_of(&[ErrorCode::ExpiredToken]) {
            settings.credentials.forget().await;
        }
        match place.moved(request.bucket, &download, &body) {
            Some(moved) => {
                self.0.places.lock().insert(request.bucket.into(), moved);
                Err(self.broken(format!("it redirects {request} too many times")))
            }
            None => Err(error),
        }
    }

    /// Sends a request without a body once, and returns the response whatever its status. It
    /// follows no redirect.
    pub(crate) async fn probe(&self, request: &Request<'_>) -> Result<Download> {
        let place = self.place_of(request.bucket);
        self.send_to(&place, request, Payload::EMPTY).await
    }

    fn place_of(&self, bucket: &str) -> Place {
        let known = self.0.places.lock().get(bucket).cloned();
        known.unwrap_or_else(|| Place::first(&self.0.settings, bucket))
    }

    async fn send_to(
        &self,
        place: &Place,
        request: &Request<'_>,
        payload: Payload,
    ) -> Result<Download> {
        let key = self.0.settings.credentials.get().await?;
        let mut headers = request.headers.clone();
        if self.0.accepts_outdated.load(Ordering::Relaxed) {
            headers.insert(
                api::headers::ACCEPT_OUTDATED,
                HeaderValue::from_static("true"),
            );
        }
        if let Some(reader) = self.0.reader.get() {
            headers.insert(api::moving::HEADER_READER, reader.clone());
        }
        let timeout = match payload {
            Payload::Bytes(_) => self.0.settings.timeout + request.work_time,
            // A streamed body is read from another store. Double the timeout, so that the timeout
            // of that read fires first and is reported as the cause.
            Payload::Stream(_) => 2 * self.0.settings.timeout,
        };
        let payload = match self.0.throttle.get() {
            Some(throttle) => throttle.pace(payload, &mut headers),
            None => payload,
        };
        let settings = Arc::new(place.settings(request.bucket, &key, timeout));
        let s3 = S3::on(self.0.transport.clone(), self.0.clock.clone(), settings);

        let query: Vec<_> = request
            .query
            .iter()
            .map(|pair| (pair.0, &*pair.1))
            .collect();
        let target = S3Path {
            bucket: request.bucket,
            key: request.key.as_bytes(),
            query: &query,
        };
        let sending = s3.send(request.method.clone(), target, headers, payload);
        sending.await.map_err(|error| self.failed(error))
    }

    pub(crate) fn refusal(
        &self,
        request: &Request<'_>,
        response: &Download,
        body: &[u8],
    ) -> TransferError {
        let status = response.status;
        let seconds = text(&response.headers, "retry-after")
            .and_then(|value| retry_after_s(value, self.now_ms()));
        let document = ErrorDocument(body);
        let message = document.field("Message").unwrap_or_default();
        let mut message: String = message.chars().take(300).collect();
        if request.method == Method::HEAD && status == StatusCode::FORBIDDEN {
            // The response to a HEAD has no body with a reason.
            message = "access denied: the access key may not read this, or is not valid".into();
        }
        TransferError::Refused {
            store: self.0.settings.name.clone(),
            request: request.to_string(),
            status,
            code: document.code(status),
            message,
            retry_after: seconds.map(Duration::from_secs),
        }
    }

    /// Returns the error for a response that breaks the S3 protocol.
    pub fn broken(&self, reason: String) -> TransferError {
        let store = self.0.settings.name.clone();
        TransferError::Broken {
            store,
            reason,
            is_own_store: self.0.is_own_store.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn not_a_store(&self, status: StatusCode) -> TransferError {
        let store = self.0.settings.name.clone();
        TransferError::NotAStore { store, status }
    }

    /// Describes a failed request to this store.
    pub(crate) fn failed(&self, error: HttpError) -> TransferError {
        match error {
            HttpError::Silent { waited, .. } => {
                let waited = bootstrap::durations::show(waited);
                self.broken(format!("no byte has arrived for {waited}"))
            }
            HttpError::Connect { reason, .. } | HttpError::Broken { reason, .. } => {
                self.broken(format!("the connection failed: {reason}"))
            }
            HttpError::NotAStore { status, .. } => self.not_a_store(status),
            HttpError::Invalid { reason, .. } => {
                TransferError::Invalid(format!("{}: {reason}", self.0.settings.name))
            }
        }
    }
}

/// Returns the value of a header, if it is printable ASCII.
pub fn text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}
