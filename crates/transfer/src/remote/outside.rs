//! Single requests to any HTTP or HTTPS address.

use std::collections::HashMap;
use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::outside::{MAX_RESPONSE_BYTES, Outside};
use async_trait::async_trait;
use bytes::Bytes;
use client::Connecting;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;

use super::{Endpoint, FarConnector};

/// An idle connection is closed after this time. Many servers close theirs after 5 s.
const IDLE: Duration = Duration::from_secs(2);

/// The most addresses whose connections are kept.
const MAX_ADDRESSES: usize = 256;

type Pool = Client<Connecting, Full<Bytes>>;

/// A client that keeps its connections for a moment.
pub struct OutsideClient {
    ca: Option<PathBuf>,
    timeout: Duration,
    /// By address, and whether it has TLS.
    pools: Mutex<HashMap<(String, bool), Pool>>,
}

impl OutsideClient {
    /// Creates a client whose TLS trusts the authorities in `ca`, or else those of the system.
    /// `timeout` is for a request and its whole response.
    pub fn new(ca: Option<PathBuf>, timeout: Duration) -> Self {
        let pools = Mutex::default();
        Self { ca, timeout, pools }
    }

    fn pool(&self, endpoint: &Endpoint) -> crate::error::Result<Pool> {
        let (key, mut pools) = ((endpoint.address(), endpoint.is_tls), self.pools.lock());
        if let Some(pool) = pools.get(&key) {
            return Ok(pool.clone());
        }
        if pools.len() >= MAX_ADDRESSES {
            pools.clear();
        }
        let connector = Arc::new(FarConnector::to(endpoint, self.ca.as_deref())?);
        let pool = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE)
            .build(Connecting(connector));
        Ok(pools.entry(key).or_insert(pool).clone())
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
        head.uri = format!("http://{}{path}", endpoint.address()).parse()?;
        let host = endpoint.authority().parse()?;
        head.headers.entry("host").or_insert(host);

        let pool = self.pool(&endpoint)?;
        let response = client::pool::send(&pool, Request::from_parts(head, Full::new(body)));
        let (head, body) = response.await?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}

#[async_trait]
impl Outside for OutsideClient {
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        let exchanged = tokio::time::timeout(self.timeout, self.exchange(request)).await;
        let exchanged =
            exchanged.map_err(|_| format!("timeout after {} s", self.timeout.as_secs()))?;
        exchanged.map_err(|error| {
            let first: &(dyn Error + 'static) = &*error;
            let causes = std::iter::successors(Some(first), |&it| it.source());
            causes
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(": ")
        })
    }
}
