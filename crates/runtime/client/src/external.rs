//! Single requests to services outside of the cluster, at any HTTP or HTTPS address.

mod connect;
mod proxy;
mod redirect;
mod tcp;

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::http_client::{HttpClient, IgnoreBody, MAX_RESPONSE_BYTES, TrustedCa};
use async_trait::async_trait;
use bytes::Bytes;
use http::{Request, Response};
use platform::sync::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

pub use self::connect::{Endpoint, ExternalConnector};
use crate::download::Download;
use crate::request::HttpRequest;
use crate::transport::{Payload, PoolSettings, Transport};

/// An idle connection is closed after this time. Many servers close theirs after 5 s.
const IDLE: Duration = Duration::from_secs(2);

/// Maximum number of addresses whose connections are kept.
const MAX_ADDRESSES: usize = 256;

/// Maximum number of redirects of one request.
const MAX_REDIRECTS: usize = 5;

/// The time and size limits for reading and discarding an unwanted response body, which keeps its
/// connection reusable. Both are guesses at the point where opening a new connection is cheaper.
const DRAIN_WITHIN: Duration = Duration::from_millis(50);
const DRAIN_BYTES: usize = 64 << 10;

/// A client that keeps idle connections for two seconds. It never retries a request. It reads the
/// CA files only at its first request.
pub struct ExternalClient {
    ca: Option<PathBuf>,
    timeout: Duration,
    returns_redirects: bool,
    ca_option: Option<&'static str>,
    transports: Mutex<BTreeMap<PoolKey, Transport>>,
}

/// The properties that requests must have in common to share connections.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PoolKey {
    url: String,
    /// The [`TrustedCa`] of the request.
    ca: Option<String>,
}

impl ExternalClient {
    /// Creates a client whose TLS trusts the authorities in `ca`, or else those of the system.
    /// `timeout` is for a request and its whole response.
    pub fn new(ca: Option<PathBuf>, timeout: Duration) -> Self {
        Self {
            ca,
            timeout,
            returns_redirects: false,
            ca_option: None,
            transports: Mutex::default(),
        }
    }

    /// Makes the client return a redirect that it does not follow as an ordinary response. By
    /// default, such a redirect is an error.
    pub fn returning_redirects(mut self) -> Self {
        self.returns_redirects = true;
        self
    }

    /// See [`ExternalConnector::with_ca_option`].
    pub fn with_ca_option(mut self, option: &'static str) -> Self {
        self.ca_option = Some(option);
        self
    }

    /// Like [`Self::new`], but returns a trait object.
    pub fn shared(ca: Option<PathBuf>, timeout: Duration) -> Arc<dyn HttpClient> {
        Arc::new(Self::new(ca, timeout))
    }

    fn transport(&self, endpoint: &Endpoint, ca: Option<String>) -> io::Result<Transport> {
        let url = endpoint.url();
        let key = PoolKey { url, ca };
        if let Some(known) = self.transports.lock().get(&key) {
            return Ok(known.clone());
        }

        // Creating the connector may block, because it reads the CA files.
        let mut connector = platform::workers::blocking(|| {
            ExternalConnector::to_target(endpoint, key.ca.as_deref(), self.ca.as_deref())
        })?;
        if let Some(option) = self.ca_option {
            connector = connector.with_ca_option(option);
        }
        let pool = PoolSettings {
            idle_timeout: IDLE,
            ..PoolSettings::default()
        };
        let transport = Transport::with_pool(Arc::new(connector), pool);
        let mut transports = self.transports.lock();
        if transports.len() >= MAX_ADDRESSES {
            transports.clear();
        }
        Ok(transports.entry(key).or_insert(transport).clone())
    }

    /// Sends a request, follows its redirects, and returns the head of the last response.
    async fn follow(
        &self,
        request: Request<Bytes>,
    ) -> Result<Download, Box<dyn Error + Send + Sync>> {
        let (mut head, body) = request.into_parts();
        let authority = head
            .uri
            .authority()
            .map_or("", |authority| authority.as_str());
        let endpoint = Endpoint::at(authority, head.uri.scheme_str() == Some("https"));
        let endpoint = endpoint.ok_or_else(|| format!("invalid URL {}", head.uri))?;
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        let host = endpoint.authority().parse()?;
        head.headers.entry("host").or_insert(host);

        let ca = head.extensions.remove().map(|TrustedCa(pem)| pem);
        let transport = self.transport(&endpoint, ca)?;
        let address = endpoint.address();
        let mut path = path.to_string();
        for _ in 0..=MAX_REDIRECTS {
            // Disable the idle timeout, because the caller has a deadline for the whole exchange.
            let ask = HttpRequest::public(head.method.clone(), path.clone(), head.headers.clone())
                .timeout(Duration::MAX)
                .once();
            let reply = transport
                .send(&address, ask, Payload::Bytes(body.clone()))
                .await?;
            let location = reply
                .headers
                .get("location")
                .and_then(|value| value.to_str().ok());
            let Some(location) = location.filter(|_| reply.status.is_redirection()) else {
                return Ok(reply);
            };

            let next = redirect::resolve(&endpoint, &path, location);
            let next = next.filter(|_| redirect::repeats(&head.method, reply.status));
            if next.is_none() && self.returns_redirects {
                return Ok(reply);
            }
            path = next.ok_or_else(|| redirect::refusal(reply.status, location))?;
        }
        Err(format!("it redirects more than {MAX_REDIRECTS} times").into())
    }
}

#[async_trait]
impl HttpClient for ExternalClient {
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        let deadline = Instant::now() + self.timeout;
        let late = |_| format!("timeout after {} s", self.timeout.as_secs());
        let ignores_body = request.extensions().get::<IgnoreBody>().is_some();
        let reply = timeout_at(deadline, self.follow(request))
            .await
            .map_err(late)?;
        let mut reply = reply.map_err(|error| error.to_string())?;

        let body = if ignores_body {
            // Drain the body so that the connection can be reused. If that fails, the next request
            // simply opens a new connection.
            timeout(DRAIN_WITHIN, reply.bytes(DRAIN_BYTES)).await.ok();
            Bytes::new()
        } else {
            let body = timeout_at(deadline, reply.bytes(MAX_RESPONSE_BYTES)).await;
            body.map_err(late)?.map_err(|error| error.to_string())?
        };

        let mut response = Response::new(body);
        *response.status_mut() = reply.status;
        *response.headers_mut() = reply.headers;
        Ok(response)
    }
}
