//! Single requests to any HTTP or HTTPS address.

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
use hyper_util::rt::TokioExecutor;

use super::{Endpoint, FarConnector};

/// Opens a connection for each request.
pub struct OutsideClient {
    /// The authorities that TLS trusts. Without a file, those of the system.
    pub ca: Option<PathBuf>,
    /// The time for a request and its whole response.
    pub timeout: Duration,
}

impl OutsideClient {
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

        let connector = Arc::new(FarConnector::to(&endpoint, self.ca.as_deref())?);
        let client = Client::builder(TokioExecutor::new()).build(Connecting(connector));
        let response = client.request(Request::from_parts(head, Full::new(body)));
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
