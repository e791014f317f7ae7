//! Answers requests in frames (see [`api::frames`]).
//!
//! All requests of a connection run in one task. Chunks that are in memory are read at once, and
//! small chunks are written together. So most requests need no other thread.

use std::pin::pin;

use api::bulk;
use api::chunk_store::{ChunkError, ChunkStore};
use api::frames::{
    FrameError, FrameRequest, FrameResponse, Frames, HEADER_NONCE, MAX_CHUNK_BYTES, Operation,
    Outcome, PROTOCOL,
};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bootstrap::access_log::{AccessLog, LoggedResponse};
use bootstrap::peer_layer::SignedOpening;
use bootstrap::server::Takeover;
use bytes::BytesMut;
use domain::ChunkId;
use domain::peer_auth::Side;
use futures_util::future::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use http::{StatusCode, header};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::connection::{About, IDLE_LIMIT, logged, send};
use crate::node::Node;
use crate::wire::{Failure, NodeForCaller, situation};

/// The most requests of a connection at the same time. More wait in its buffers.
const MAX_AT_ONCE: usize = 1024;

/// Answers are sent when there are this many bytes, even if more are ready.
const MAX_OUTPUT_BYTES: usize = 256 << 10;

/// Free memory for each read, so that one system call can take many requests.
const READ_BYTES: usize = 64 << 10;

/// `GET /frames`: continues with frames on the same connection, for many small requests
/// ([`api::frames`]) or for long chunks ([`api::bulk`]).
pub async fn open(
    NodeForCaller(node): NodeForCaller,
    mut request: Request,
) -> Result<Response, Failure> {
    let headers = request.headers();
    let takeover = request.extensions().get::<Takeover>().cloned();
    let wanted = headers.get(header::UPGRADE);
    let protocol = [PROTOCOL, bulk::PROTOCOL]
        .into_iter()
        .find(|known| wanted.is_some_and(|wanted| wanted == known));
    let (Some(takeover), Some(protocol)) = (takeover, protocol) else {
        let text = format!("expected the headers `connection: upgrade` and `upgrade: {PROTOCOL}`");
        return Err(Failure::Request(StatusCode::UPGRADE_REQUIRED, text));
    };

    let nonce = format!("{:032x}", node.draw());
    let opening = request.extensions().get::<SignedOpening>();
    let frames = |side| {
        let secret = opening.map(|opening| opening.secret.expose());
        let signature = opening.map_or("", |opening| &opening.signature);
        Frames::new(secret, signature, &nonce, side)
    };
    let (received, sent) = (frames(Side::Client), frames(Side::Server));
    let log = request.extensions().get::<AccessLog>().cloned();
    takeover.after(&mut request, move |connection, shutdown| async move {
        let (log, frames) = (log.as_ref(), (received, sent));
        let served = if protocol == PROTOCOL {
            serve(&node, log, connection, frames, shutdown).await
        } else {
            crate::bulk::serve(&node, log, connection, frames, shutdown).await
        };
        if let Err(error) = served {
            tracing::warn!(%error, "a connection for frames was closed");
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

/// Answers questions until the other side closes the connection. After `shutdown`, only answers
/// those that have arrived.
async fn serve(
    node: &Node,
    log: Option<&AccessLog>,
    mut connection: impl AsyncRead + AsyncWrite + Unpin,
    (mut received, mut sent): (Frames, Frames),
    shutdown: CancellationToken,
) -> Result<(), FrameError> {
    let (mut input, mut output, mut batch) = (BytesMut::new(), Vec::new(), Vec::new());
    let mut work = FuturesUnordered::new();
    let mut is_ending = false;
    loop {
        while work.len() < MAX_AT_ONCE
            && let Some(question) = received.decode(&mut input)?
        {
            work.push(answer(node, log, question));
        }
        while output.len() < MAX_OUTPUT_BYTES
            && let Some(Some(answer)) = work.next().now_or_never()
        {
            sent.encode(&answer, &mut output);
        }

        if !output.is_empty() {
            std::mem::swap(&mut output, &mut batch);
            output.clear();
            let mut sending = pin!(send(&mut connection, batch.as_slice()));
            let is_sent = loop {
                // The other requests must continue: some may hold a place that others wait for.
                tokio::select! {
                    done = &mut sending => break done.is_ok(),
                    Some(answer) = work.next() => sent.encode(&answer, &mut output),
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
            Some(answer) = work.next() => sent.encode(&answer, &mut output),
            read = connection.read_buf(&mut input), if !is_ending && work.len() < MAX_AT_ONCE => {
                // After the end, no answer can be sent.
                if !matches!(read, Ok(1..)) {
                    return Ok(());
                }
            }
            () = shutdown.cancelled(), if !is_ending => is_ending = true,
            () = sleep(IDLE_LIMIT), if is_idle => return Ok(()),
        }
    }
}

/// Answers one question.
async fn answer(node: &Node, log: Option<&AccessLog>, question: FrameRequest) -> FrameResponse {
    let FrameRequest {
        number,
        request_id,
        operation,
    } = question;
    let about = match &operation {
        Operation::Put { id, .. } => About::put(*id),
        Operation::Get { id, .. } => About::get(*id),
        Operation::Touch { id } => About::touch(*id),
    };
    let result = logged(log, request_id, about, run(node, operation), describe).await;
    FrameResponse { number, result }
}

fn describe(result: &Result<Outcome, ChunkError>) -> LoggedResponse {
    let (status, bytes) = match result {
        Ok(Outcome::Bytes(bytes)) => (200, bytes.len() as u64),
        Ok(Outcome::Stored(stored)) if !stored.present => (201, 0),
        Ok(Outcome::Stored(_)) => (200, 0),
        Err(error) => (situation(error).0.as_u16(), 0),
    };
    LoggedResponse {
        status,
        bytes,
        operation: None,
    }
}

async fn run(node: &Node, operation: Operation) -> Result<Outcome, ChunkError> {
    match operation {
        Operation::Put { id, crc, bytes } => node.put(id, crc, bytes).await.map(Outcome::Stored),
        Operation::Touch { id } => node.touch(id).await.map(Outcome::Stored),
        Operation::Get { id, crc } => {
            let bytes = node.get(id, Some(crc)).await?;
            if bytes.len() > MAX_CHUNK_BYTES {
                return Err(too_long(id));
            }
            Ok(Outcome::Bytes(bytes))
        }
    }
}

fn too_long(id: ChunkId) -> ChunkError {
    let what = format!("length: a chunk in a frame has at most {MAX_CHUNK_BYTES} bytes");
    ChunkError::Mismatch { id, what }
}
