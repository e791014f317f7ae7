//! Requests between the processes of a cluster: the [`Transport`], with signatures and request ids.
//!
//! - **Clocks may differ.** If the other process rejects a request because of its time, the
//!   response contains its own time, signed for this request. The client remembers the difference
//!   for this address and sends the request again.
//! - Responses are read to their end, so that the connection can be used again.

use std::collections::HashMap;
use std::sync::Arc;

use ::http::{HeaderMap, StatusCode};
use api::routes::{HEADER_AUTH, HEADER_CRC, HEADER_REQUEST_ID, HEADER_TIME};
use domain::Crc32c;
use domain::peer_auth::{self, Signed};
use futures_util::future::BoxFuture;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use platform::sync::Mutex;
use platform::{Clock, request_id};

use crate::connect::Connector;
use crate::download::Download;
use crate::request::{HttpError, HttpRequest, Reply};
use crate::transport::{PoolSettings, Transport};

/// Sends requests. Clones share their connections.
#[derive(Clone)]
pub struct Http(Arc<Inner>);

struct Inner {
    transport: Transport,
    clock: Arc<dyn Clock>,
    secret: Option<Arc<[u8]>>,
    /// Clock difference to some addresses in milliseconds. Positive if their clock is ahead.
    offsets: Mutex<HashMap<String, i64>>,
}

/// A connection that was upgraded from HTTP to another protocol.
pub(crate) struct Opened {
    /// Headers of the response.
    pub headers: HeaderMap,
    /// Signature of the request. Empty without a secret.
    pub signature: String,
    pub connection: TokioIo<Upgraded>,
}

impl Http {
    /// Returns a client that signs requests with `secret`, if given.
    pub fn new(
        connector: Arc<dyn Connector>,
        clock: Arc<dyn Clock>,
        secret: Option<Arc<[u8]>>,
    ) -> Self {
        // Only their timeout limits the idle connections. All disks of a server share one address,
        // and a repair sends it hundreds of requests at once. With a smaller pool, each batch would
        // repeat most of the TLS handshakes.
        let pool = PoolSettings {
            moves_unsent: false,
            ..PoolSettings::default()
        };
        Self(Arc::new(Inner {
            transport: Transport::with_pool(connector, pool),
            clock,
            secret,
            offsets: Mutex::default(),
        }))
    }

    /// Sends `request` to `address` (`host:port`) and returns the complete response, whatever its
    /// status.
    pub fn send<'a>(
        &'a self,
        address: &'a str,
        request: &'a HttpRequest,
    ) -> BoxFuture<'a, Result<Reply, HttpError>> {
        Box::pin(async move {
            let signed = self.sign(address, request);
            let reply = self.0.transport.exchange(address, &signed).await?;
            if !self.learn_offset(address, &signed, &reply) {
                return Ok(reply);
            }
            let signed = self.sign(address, request);
            self.0.transport.exchange(address, &signed).await
        })
    }

    /// Sends `request` once and returns as soon as the head of the response has arrived.
    pub async fn download(
        &self,
        address: &str,
        request: &HttpRequest,
    ) -> Result<Download, HttpError> {
        let signed = self.sign(address, request);
        let response = self.0.transport.send_alone(address, &signed).await?;
        Ok(Download::new(response, address, request))
    }

    /// Sends a request to upgrade the connection to another protocol. Returns `None` if the other
    /// side does not agree. The caller then falls back to plain HTTP, whose error shows any real
    /// problem.
    pub(crate) async fn upgrade(
        &self,
        address: &str,
        request: &HttpRequest,
    ) -> Result<Option<Opened>, HttpError> {
        let signed = self.sign(address, request);
        let response = match self.0.transport.send_alone(address, &signed).await {
            Ok(response) if response.status() == StatusCode::SWITCHING_PROTOCOLS => response,
            Ok(_) | Err(HttpError::Broken { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let headers = response.headers().clone();
        let upgraded = hyper::upgrade::on(response).await.ok();
        Ok(upgraded.map(|connection| Opened {
            headers,
            signature: signature(&signed).into(),
            connection: TokioIo::new(connection),
        }))
    }

    pub(crate) fn wall_ms(&self) -> u64 {
        self.0.clock.wall_ms()
    }

    /// Returns the cluster secret.
    pub(crate) fn secret(&self) -> Option<Arc<[u8]>> {
        self.0.secret.clone()
    }

    /// Returns `request` with the id of the current request, and with a signature if there is a
    /// secret.
    fn sign(&self, address: &str, request: &HttpRequest) -> HttpRequest {
        let mut signed = request.clone();
        if let Some(id) = request_id::current() {
            signed = signed.header(HEADER_REQUEST_ID, &*id);
        }
        let Some(secret) = &self.0.secret else {
            return signed;
        };

        let offset = self.0.offsets.lock().get(address).copied().unwrap_or(0);
        let time_ms = self.0.clock.wall_ms().saturating_add_signed(offset);
        // A request to read a chunk has no body, but already has this header, with the CRC-32C that
        // it expects of the chunk. The receiver includes the header in the signature, so sign that
        // value.
        let given = request
            .headers
            .get(HEADER_CRC)
            .and_then(|value| value.to_str().ok());
        let crc = match given {
            Some(given) => given.to_owned(),
            None if request.body.is_empty() => String::new(),
            None => Crc32c::of(&request.body).to_string(),
        };

        let length = request.announced_length().map(|length| length.to_string());
        let what = Signed {
            method: request.method.as_str(),
            target: &request.target,
            time_ms,
            length: length.as_deref().unwrap_or_default(),
            crc: &crc,
        };

        if !crc.is_empty() {
            signed = signed.header(HEADER_CRC, &crc);
        }
        signed
            .header(HEADER_TIME, time_ms.to_string())
            .header(HEADER_AUTH, peer_auth::sign(secret, &what))
    }

    /// If `reply` rejects the request because of its time, stores the difference of the clocks.
    /// Returns whether to send the request again.
    fn learn_offset(&self, address: &str, sent: &HttpRequest, reply: &Reply) -> bool {
        let (Some(secret), Ok(theirs)) = (&self.0.secret, reply.header(HEADER_TIME).parse::<u64>())
        else {
            return false;
        };
        let what = peer_auth::time_reply(&sent.target, theirs, signature(sent));
        // Pass the other side's time as the current time, so that only the signature is checked,
        // and not the clock skew.
        if reply.status != StatusCode::UNAUTHORIZED
            || peer_auth::verify(secret, &what, reply.header(HEADER_AUTH), theirs).is_err()
        {
            return false;
        }

        let offset = theirs as i64 - self.0.clock.wall_ms() as i64;
        self.0.offsets.lock().insert(address.to_owned(), offset);
        true
    }
}

/// Returns the signature of a request. Empty if it has none.
fn signature(signed: &HttpRequest) -> &str {
    let value = signed.headers.get(HEADER_AUTH);
    value
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}
