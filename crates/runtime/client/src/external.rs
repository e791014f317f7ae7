//! Single requests to services outside of the cluster, at any HTTP or HTTPS address.

mod connect;

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::http_client::{HttpClient, MAX_RESPONSE_BYTES};
use async_trait::async_trait;
use bytes::Bytes;
use http::{Request, Response};
use parking_lot::Mutex;

pub use self::connect::{Endpoint, ExternalConnector};
use crate::request::HttpRequest;
use crate::transport::{PoolSettings, Transport};

/// An idle connection is closed after this time. Many servers close theirs after 5 s.
const IDLE: Duration = Duration::from_secs(2);

/// The most addresses whose connections are kept.
const MAX_ADDRESSES: usize = 256;

/// A client that keeps its connections for a moment. It sends no request twice, and reads no file
/// before its first request.
pub struct ExternalClient {
    ca: Option<PathBuf>,
    timeout: Duration,
    /// By address, and whether it has TLS.
    transports: Mutex<BTreeMap<(String, bool), Transport>>,
}

impl ExternalClient {
    /// Creates a client whose TLS trusts the authorities in `ca`, or else those of the system.
    /// `timeout` is for a request and its whole response.
    pub fn new(ca: Option<PathBuf>, timeout: Duration) -> Self {
        Self {
            ca,
            timeout,
            transports: Mutex::default(),
        }
    }

    /// Like [`Self::new`], as the interface.
    pub fn shared(ca: Option<PathBuf>, timeout: Duration) -> Arc<dyn HttpClient> {
        Arc::new(Self::new(ca, timeout))
    }

    fn transport(&self, endpoint: &Endpoint) -> io::Result<Transport> {
        let key = (endpoint.address(), endpoint.is_tls);
        let mut transports = self.transports.lock();
        if let Some(known) = transports.get(&key) {
            return Ok(known.clone());
        }
        if transports.len() >= MAX_ADDRESSES {
            transports.clear();
        }

        let connector = Arc::new(ExternalConnector::to(endpoint, self.ca.as_deref())?);
        let pool = PoolSettings {
            idle_timeout: IDLE,
            ..PoolSettings::default()
        };
        let transport = Transport::with_pool(connector, pool);
        Ok(transports.entry(key).or_insert(transport).clone())
    }

    async fn exchange(
        &self,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Box<dyn Error + Send + Sync>> {
        let (mut head, body) = request.into_parts();
        let authority = head.uri.authority().map_or("", |it| it.as_str());
        let endpoint = Endpoint::at(authority, head.uri.scheme_str() == Some("https"));
        let endpoint = endpoint.ok_or_else(|| format!("invalid URL {}", head.uri))?;
        let path = head.uri.path_and_query().map_or("/", |it| it.as_str());
        let host = endpoint.authority().parse()?;
        head.headers.entry("host").or_insert(host);

        // The timeout of the whole exchange applies instead of one for each piece.
        let ask = HttpRequest::public(head.method, path.into(), head.headers)
            .timeout(Duration::MAX)
            .body(body)
            .max_reply_bytes(MAX_RESPONSE_BYTES)
            .once();
        let transport = self.transport(&endpoint)?;
        let reply = transport.exchange(&endpoint.address(), &ask).await?;

        let mut response = Response::new(reply.body);
        *response.status_mut() = reply.status;
        *response.headers_mut() = reply.headers;
        Ok(response)
    }
}

#[async_trait]
impl HttpClient for ExternalClient {
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        let exchanged = tokio::time::timeout(self.timeout, self.exchange(request)).await;
        let exchanged =
            exchanged.map_err(|_| format!("timeout after {} s", self.timeout.as_secs()))?;
        exchanged.map_err(|error| error.to_string())
    }
}
