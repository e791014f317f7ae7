//! Requests between the processes of a cluster, with signatures, pooled connections and timeouts.
//!
//! - **Timeouts restart with each piece of a body** that is sent or received. So a large body over
//!   a slow connection succeeds, but a stopped process is still noticed.
//! - **A pooled connection may have been closed** since its last use. If a connection breaks, the
//!   request is sent once more on a new one. [`Ask::once`] disables that for requests that must not
//!   be carried out twice.
//! - **Clocks may differ.** If the other process rejects a request because of its time, the
//!   response contains its own time, signed for this request. The client remembers the difference
//!   for this address and sends the request again.
//! - Responses are read to their end, so that the connection can be used again.

use std::collections::HashMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use ::http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header,
};
use api::routes::{HEADER_AUTH, HEADER_CRC, HEADER_REQUEST_ID, HEADER_TIME};
use api::{Clock, request_id};
use domain::Crc32c;
use domain::peer_auth::{self, Signed};
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;

use crate::ask::{Ask, HttpError, Reply};
use crate::connect::{Connecting, Connector};
use crate::pieces::{Lost, Pieces, collect, timeout_without_progress};
use crate::{pool, tls};

/// Maximum number of idle connections per address. A guess, based on a gateway with about 24
/// concurrent uploads.
const IDLE_PER_HOST: usize = 64;

/// Maximum number of bytes to read from a connection at once. Large enough to read a shard with few
/// system calls, small enough for many connections.
const READ_BYTES: usize = 128 << 10;

/// Timeout after which idle connections are closed. Lower than that of the servers (10 s), so that
/// they rarely close a connection that is about to be used.
const IDLE_TIMEOUT: Duration = Duration::from_secs(8);

/// Sends requests. Clones share their connections.
#[derive(Clone)]
pub struct Http(Arc<Inner>);

struct Inner {
    pooled: Client<Connecting, Pieces>,
    fresh: Client<Connecting, Pieces>,
    clock: Arc<dyn Clock>,
    secret: Option<Arc<[u8]>>,
    /// Clock difference to some addresses in milliseconds. Positive if their clock is ahead.
    offsets: Mutex<HashMap<String, i64>>,
}

/// The headers that sign a request.
struct Signature {
    time_ms: u64,
    auth: String,
    /// CRC-32C of the body, or the one that a read expects. Empty if there is neither.
    crc: String,
}

/// A connection that has left HTTP.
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
        let client = |idle| {
            Client::builder(TokioExecutor::new())
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(IDLE_TIMEOUT)
                .pool_max_idle_per_host(idle)
                .retry_canceled_requests(false)
                .http1_writev(true)
                .http1_max_buf_size(READ_BYTES)
                .build(Connecting(connector.clone()))
        };

        let pooled = client(IDLE_PER_HOST);
        let fresh = client(0);
        Self(Arc::new(Inner {
            pooled,
            fresh,
            clock,
            secret,
            offsets: Mutex::default(),
        }))
    }

    /// Sends `ask` to `address` (`host:port`) and returns the complete response, whatever its
    /// status.
    pub fn send<'a>(
        &'a self,
        address: &'a str,
        ask: &'a Ask,
    ) -> BoxFuture<'a, Result<Reply, HttpError>> {
        Box::pin(async move {
            let signature = self.sign(address, ask);
            let reply = self.send_signed(address, ask, signature.as_ref()).await?;

            if signature
                .is_some_and(|signature| self.learn_offset(address, ask, &signature, &reply))
            {
                self.send_signed(address, ask, self.sign(address, ask).as_ref())
                    .await
            } else {
                Ok(reply)
            }
        })
    }

    /// Sends `ask` once, and returns the status and body as soon as the head of the response has
    /// arrived.
    pub(crate) async fn begin(
        &self,
        address: &str,
        ask: &Ask,
    ) -> Result<(StatusCode, Incoming), HttpError> {
        let signature = self.sign(address, ask);
        let (head, body) = answer(&self.0.fresh, address, ask, signature.as_ref())
            .await?
            .into_parts();
        Ok((head.status, body))
    }

    /// Sends `ask`, which asks for another protocol on the same connection. `None` if the other
    /// side does not agree. Then a normal request shows the reason.
    pub(crate) async fn upgrade(&self, address: &str, ask: &Ask) -> Option<Opened> {
        let signature = self.sign(address, ask);
        let sent = answer(&self.0.fresh, address, ask, signature.as_ref()).await;
        let response = sent.ok()?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return None;
        }
        Some(Opened {
            headers: response.headers().clone(),
            signature: signature.map(|it| it.auth).unwrap_or_default(),
            connection: TokioIo::new(hyper::upgrade::on(response).await.ok()?),
        })
    }

    /// Returns the cluster secret.
    pub(crate) fn secret(&self) -> Option<Arc<[u8]>> {
        self.0.secret.clone()
    }

    async fn send_signed(
        &self,
        address: &str,
        ask: &Ask,
        signature: Option<&Signature>,
    ) -> Result<Reply, HttpError> {
        match exchange(&self.0.pooled, address, ask, signature).await {
            Err(HttpError::Broken { .. }) if ask.repeatable => {
                exchange(&self.0.fresh, address, ask, signature).await
            }
            ended => ended,
        }
    }

    fn sign(&self, address: &str, ask: &Ask) -> Option<Signature> {
        let secret = self.0.secret.as_ref()?;
        let offset = self.0.offsets.lock().get(address).copied().unwrap_or(0);
        let time_ms = self.0.clock.wall_ms().saturating_add_signed(offset);
        let given = ask
            .headers
            .get(HEADER_CRC)
            .and_then(|value| value.to_str().ok());
        let crc = match given {
            Some(given) => given.to_owned(),
            None if ask.body.is_empty() => String::new(),
            None => Crc32c::of(&ask.body).to_string(),
        };

        let length = announced_length(ask);
        let what = Signed {
            method: ask.method.as_str(),
            target: &ask.target,
            time_ms,
            length: &length,
            crc: &crc,
        };

        Some(Signature {
            time_ms,
            auth: peer_auth::sign(secret, &what),
            crc,
        })
    }

    /// If `reply` rejects the request because of its time, stores the difference of the clocks.
    /// Returns whether to send the request again.
    fn learn_offset(&self, address: &str, ask: &Ask, sent: &Signature, reply: &Reply) -> bool {
        let (Some(secret), Ok(theirs)) = (&self.0.secret, reply.header(HEADER_TIME).parse::<u64>())
        else {
            return false;
        };
        let what = peer_auth::time_reply(&ask.target, theirs, &sent.auth);
        // Pass their time as the current time. This checks only who signed the response.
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

async fn exchange(
    client: &Client<Connecting, Pieces>,
    address: &str,
    ask: &Ask,
    signature: Option<&Signature>,
) -> Result<Reply, HttpError> {
    let (head, body) = answer(client, address, ask, signature).await?.into_parts();
    ask.piece_received();
    let silent = || HttpError::Silent {
        address: address.to_owned(),
        waited: ask.timeout,
    };

    let body = collect(body, ask).await.map_err(|lost| match lost {
        Lost::Silent => silent(),
        Lost::TooLong => invalid(
            address,
            format!("the reply is longer than {} bytes", ask.max_reply_bytes),
        ),
        Lost::Broken(error) => HttpError::Broken {
            address: address.to_owned(),
            reason: causes(&error),
        },
    })?;
    Ok(Reply {
        status: head.status,
        headers: head.headers,
        body,
    })
}

/// Sends a request and waits for the head of the response.
async fn answer(
    client: &Client<Connecting, Pieces>,
    address: &str,
    ask: &Ask,
    signature: Option<&Signature>,
) -> Result<Response<Incoming>, HttpError> {
    let silent = || HttpError::Silent {
        address: address.to_owned(),
        waited: ask.timeout,
    };

    let (pieces, progress) = Pieces::of(ask.body.clone());
    let request = build(address, ask, signature, pieces)?;
    let answered = timeout_without_progress(ask.timeout, progress, pool::send(client, request))
        .await
        .ok_or_else(silent)?;
    answered.map_err(|error| explain(address, &*error))
}

fn build(
    address: &str,
    ask: &Ask,
    signature: Option<&Signature>,
    pieces: Pieces,
) -> Result<Request<Pieces>, HttpError> {
    let uri: Uri = format!("http://{address}{}", ask.target)
        .parse()
        .map_err(|error| invalid(address, format!("{error}")))?;
    let mut request = Request::new(pieces);
    *request.method_mut() = ask.method.clone();
    *request.uri_mut() = uri;
    *request.headers_mut() = ask.headers.clone();
    let mut header = |name: HeaderName, value: &str| {
        if let Ok(value) = HeaderValue::from_str(value) {
            request.headers_mut().insert(name, value);
        }
    };

    let length = announced_length(ask);
    if !length.is_empty() {
        header(header::CONTENT_LENGTH, &length);
    }
    if let Some(id) = request_id::current() {
        header(HeaderName::from_static(HEADER_REQUEST_ID), &id);
    }
    if let Some(signature) = signature {
        header(
            HeaderName::from_static(HEADER_TIME),
            &signature.time_ms.to_string(),
        );
        header(HeaderName::from_static(HEADER_AUTH), &signature.auth);
        if !signature.crc.is_empty() {
            header(HeaderName::from_static(HEADER_CRC), &signature.crc);
        }
    }

    Ok(request)
}

/// Returns the `Content-Length` that is sent and signed. POST and PUT always have one, other
/// methods only with a body.
fn announced_length(ask: &Ask) -> String {
    if ask.body.is_empty() && !matches!(ask.method, Method::POST | Method::PUT) {
        String::new()
    } else {
        ask.body.len().to_string()
    }
}

fn invalid(address: &str, reason: String) -> HttpError {
    HttpError::Invalid {
        address: address.to_owned(),
        reason,
    }
}

fn explain(address: &str, error: &(dyn Error + 'static)) -> HttpError {
    let address = address.to_owned();
    let reason = causes(error);
    if error.downcast_ref().is_some_and(legacy::Error::is_connect) {
        HttpError::Connect { address, reason }
    } else {
        HttpError::Broken { address, reason }
    }
}

/// Returns the message of the innermost cause. The outer errors of hyper only say that something
/// failed.
pub(crate) fn causes(error: &(dyn Error + 'static)) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost
        .downcast_ref::<std::io::Error>()
        .map_or_else(|| innermost.to_string(), tls::said)
}
