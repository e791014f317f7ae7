//! The server's side of connections that carry many small binary requests, called *frames*, instead
//! of HTTP (see [`api::frames`]).
//!
//! All requests of a connection run concurrently in one task. Most of them only wait for a disk or
//! a peer, or are served from memory, so spawning a task for each would cost more than the work
//! itself.

use std::io;
use std::pin::pin;
use std::time::Duration;

use api::frames::{
    Call, CallResult, FrameError, FrameRequest, FrameResponse, Frames, HEADER_NONCE,
    MAX_CHUNK_BYTES, PROTOCOL,
};
use api::routes::COORD_RAFT;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::{Buf, BytesMut};
use domain::peer_auth::Side;
use futures_util::future::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use http::{Method, StatusCode, header};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use platform::Entropy;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::SystemEntropy;
use crate::access_log::{AccessLog, Logged, LoggedResponse};
use crate::metrics::operation;
use crate::peer_layer::SignedOpening;
use crate::server::Takeover;

/// Maximum number of concurrent requests on a connection. Further requests stay unread in its
/// buffers.
const MAX_AT_ONCE: usize = 1024;

/// Responses are sent when there are this many bytes, even if more are ready.
const MAX_OUTPUT_BYTES: usize = 256 << 10;

/// Bytes that are reserved in the input buffer before each read, so that one system call can fetch
/// many requests.
const READ_BYTES: usize = 64 << 10;

/// A connection that was upgraded from HTTP to frames.
pub struct Opened {
    /// The connection.
    pub connection: TokioIo<Upgraded>,
    /// The decoder for the frames that are received, and the encoder for those that are sent.
    pub frames: (Frames, Frames),
    /// Is cancelled when the process stops.
    pub shutdown: CancellationToken,
}

/// Accepts a request to upgrade the connection to `protocol`. Returns the response 101, and calls
/// `serve` after it was sent. `nonce` must be random, because it makes the signatures of frames
/// specific to this connection. If the request does not ask for that upgrade, the error says what
/// was expected.
pub fn accept<F: Future<Output = Result<(), FrameError>> + Send + 'static>(
    mut request: Request,
    (protocol, nonce): (&'static str, u128),
    serve: impl FnOnce(Opened, Option<AccessLog>) -> F + Send + 'static,
) -> Result<Response, String> {
    let is_wanted = request
        .headers()
        .get(header::UPGRADE)
        .is_some_and(|value| value == protocol);
    let takeover = request.extensions().get::<Takeover>().cloned();
    let takeover = takeover.filter(|_| is_wanted).ok_or_else(|| {
        format!("expected the headers `connection: upgrade` and `upgrade: {protocol}`")
    })?;

    let nonce = format!("{nonce:032x}");
    let opening = request.extensions().get::<SignedOpening>();
    let frames = |side| {
        let secret = opening.map(|opening| opening.secret.expose());
        let signature = opening.map_or("", |opening| &opening.signature);
        Frames::new(secret, signature, &nonce, side)
    };
    let frames = (frames(Side::Client), frames(Side::Server));
    let log = request.extensions().get::<AccessLog>().cloned();
    takeover.after(&mut request, move |connection, shutdown| async move {
        let opened = Opened {
            connection,
            frames,
            shutdown,
        };
        if let Err(error) = serve(opened, log).await {
            tracing::warn!(%error,
                "a connection from another process of the cluster was closed after an error");
        }
    });

    let upgrade = [(header::CONNECTION, "upgrade"), (header::UPGRADE, protocol)];
    Ok((
        StatusCode::SWITCHING_PROTOCOLS,
        upgrade,
        [(HEADER_NONCE, nonce)],
    )
        .into_response())
}

/// Upgrades a `GET` of `path` to frames. Each frame is handled and logged like a `POST` to that
/// path.
pub fn accept_calls<F: Future<Output = CallResult> + Send>(
    request: Request,
    path: &'static str,
    respond: impl Fn(Call) -> F + Send + Sync + 'static,
) -> Response {
    let serving = move |opened, log: Option<AccessLog>| async move {
        let (log, respond) = (&log, &respond);
        let logged = |id: Option<String>, call| async move {
            let work =
                respond(call).map(|body| body.filter(|bytes| bytes.len() <= MAX_CHUNK_BYTES));
            let Some(log) = log else { return work.await };
            let request = Logged {
                id: id.unwrap_or_default().into(),
                operation: operation(&Method::POST, path),
                method: "POST",
                path: &path,
                is_routine: path == COORD_RAFT,
            };
            let describe = |body: &CallResult| LoggedResponse {
                status: if body.is_some() { 200 } else { 421 },
                bytes: body.as_ref().map_or(0, |bytes| bytes.len() as u64),
                ..LoggedResponse::default()
            };
            log.measure(request, work, describe).await
        };
        serve(opened, logged).await
    };
    accept(request, (PROTOCOL, SystemEntropy.u128()), serving)
        .unwrap_or_else(|why| (StatusCode::UPGRADE_REQUIRED, why).into_response())
}

/// Handles requests until the other side closes the connection. After `shutdown`, it only finishes
/// the requests that have arrived. `respond` gets each operation, and the request id that it has in
/// the logs.
pub async fn serve<O: DeserializeOwned, R: Serialize, F: Future<Output = R>>(
    opened: Opened,
    respond: impl Fn(Option<String>, O) -> F,
) -> Result<(), FrameError> {
    let Opened {
        mut connection,
        frames: (mut received, mut sent),
        shutdown,
    } = opened;
    let (mut input, mut output, mut batch) = (BytesMut::new(), Vec::new(), Vec::new());
    let mut work = FuturesUnordered::new();
    let mut is_ending = false;
    loop {
        while work.len() < MAX_AT_ONCE
            && let Some(request) = received.decode::<FrameRequest<O>>(&mut input)?
        {
            let number = request.number;
            let result = respond(request.request_id, request.operation);
            work.push(result.map(move |result| FrameResponse { number, result }));
        }
        while output.len() < MAX_OUTPUT_BYTES
            && let Some(Some(reply)) = work.next().now_or_never()
        {
            sent.encode(&reply, &mut output);
        }

        if !output.is_empty() {
            std::mem::swap(&mut output, &mut batch);
            output.clear();
            let mut sending = pin!(send(&mut connection, batch.as_slice()));
            let is_sent = loop {
                // Keep polling the running requests while sending, because they may hold a permit
                // that other requests wait for.
                tokio::select! {
                    done = &mut sending => break done.is_ok(),
                    Some(reply) = work.next() => sent.encode(&reply, &mut output),
                }
            };
            if !is_sent {
                return Ok(());
            }
            continue;
        }
        if is_ending && work.is_empty() {
            return Ok(());
        }
        input.reserve(READ_BYTES);
        let is_idle = work.is_empty();
        tokio::select! {
            Some(reply) = work.next() => sent.encode(&reply, &mut output),
            read = connection.read_buf(&mut input), if !is_ending && work.len() < MAX_AT_ONCE => {
                // The other side has closed the connection, so no response can be sent any more.
                if !matches!(read, Ok(1..)) {
                    return Ok(());
                }
            }
            () = shutdown.cancelled(), if !is_ending => is_ending = true,
            () = sleep(IDLE_LIMIT), if is_idle => return Ok(()),
        }
    }
}

/// Time without requests after which the connection is closed, as over HTTP.
pub const IDLE_LIMIT: Duration = Duration::from_secs(10);

/// Time within which the other side must read a batch of responses.
pub const SEND_WITHIN: Duration = Duration::from_secs(10);

/// Sends all of `bytes`. Fails if that takes longer than [`SEND_WITHIN`].
pub async fn send(
    connection: &mut (impl AsyncWrite + Unpin),
    mut bytes: impl Buf,
) -> io::Result<()> {
    let sending = async {
        connection.write_all_buf(&mut bytes).await?;
        // If the socket is full, TLS keeps the last bytes in its own buffer.
        connection.flush().await
    };
    timeout(SEND_WITHIN, sending).await?
}
