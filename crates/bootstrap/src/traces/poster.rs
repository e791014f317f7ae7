//! Sends batches of spans to the collector, each on a connection of its own.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header;
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use opentelemetry_http::{HttpClient, HttpError, Request, Response};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::tls::{ClientFiles, ClientTls, system_cas};

/// The default timeout of exports in the specification.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A response only lists the spans that were refused.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Uses the runtime of the process, because the library calls it from a thread without one.
#[derive(Debug)]
pub(super) struct Poster {
    runtime: tokio::runtime::Handle,
    tls: Option<std::sync::Arc<rustls::ClientConfig>>,
    is_failing: AtomicBool,
}

impl Poster {
    /// Without `ca`, TLS trusts what this system trusts.
    pub(super) fn to(endpoint: &str, ca: Option<PathBuf>) -> Result<Self, String> {
        let tls = if endpoint.starts_with("https://") {
            let missing =
                "found no certificates of authorities; set OTEL_EXPORTER_OTLP_CERTIFICATE";
            let ca = ca.or_else(system_cas).ok_or(missing)?;
            let tls = ClientTls::open(ClientFiles { ca, pair: None });
            Some(
                tls.map_err(|error| format!("invalid OTEL_EXPORTER_OTLP_CERTIFICATE: {error}"))?
                    .current(),
            )
        } else {
            None
        };
        Ok(Self {
            runtime: tokio::runtime::Handle::current(),
            tls,
            is_failing: AtomicBool::new(false),
        })
    }
}

#[async_trait]
impl HttpClient for Poster {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let sending = post(self.tls.clone().map(TlsConnector::from), request);
        let sent = self
            .runtime
            .spawn(async { tokio::time::timeout(TIMEOUT, sending).await? })
            .await?;

        let problem = match &sent {
            Ok(response) if response.status().is_success() => None,
            Ok(response) => Some(response.status().to_string()),
            Err(error) => Some(error.to_string()),
        };
        let was_failing = self.is_failing.swap(problem.is_some(), Ordering::Relaxed);
        if let Some(error) = problem.filter(|_| !was_failing) {
            tracing::warn!(
                error,
                "the collector takes no traces; they are dropped until it does"
            );
        }
        sent
    }
}

async fn post(
    tls: Option<TlsConnector>,
    mut request: Request<Bytes>,
) -> Result<Response<Bytes>, HttpError> {
    let uri = request.uri().clone();
    let authority = uri.authority().ok_or("the address has no host")?;
    let host = authority.host().trim_matches(['[', ']']);
    let port = authority
        .port_u16()
        .unwrap_or(if tls.is_some() { 443 } else { 80 });
    *request.uri_mut() = uri.path_and_query().map_or("/", |it| it.as_str()).parse()?;
    request
        .headers_mut()
        .insert(header::HOST, authority.as_str().parse()?);

    let stream = TcpStream::connect((host, port)).await?;
    match tls {
        Some(tls) => {
            exchange(
                tls.connect(host.to_string().try_into()?, stream).await?,
                request,
            )
            .await
        }
        None => exchange(stream, request).await,
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, HttpError> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // The task ends when `sender` is dropped.
    tokio::spawn(connection);
    let (head, body) = sender
        .send_request(request.map(Full::new))
        .await?
        .into_parts();
    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?;
    Ok(Response::from_parts(head, body.to_bytes()))
}
