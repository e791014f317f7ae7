//! Sends long chunks to a data node, and receives them, without copies (see [`api::bulk`]).
//!
//! Each request has a connection of its own, which is used again. If there is none, or it breaks,
//! the request uses HTTP. All requests can be repeated.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::bulk::{BulkResponse, Operation, Outcome, PROTOCOL, Request};
use api::chunk_store::{CHUNK_TIMEOUT, ChunkError};
use api::frames::PATH;
use api::pages::Incoming;
use api::request_id;
use api::sync::Mutex;
use bytes::{Buf, Bytes, BytesMut};
use domain::chunking::MAX_CHUNK_BYTES;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use crate::frames::{FrameConnection, RETRY_AFTER, open};
use crate::http::Http;

/// Free memory for reading a response. What arrives together with it must be copied.
const RESPONSE_BYTES: usize = 512;

/// Nodes close a connection after 10 s without requests.
const MAX_IDLE: Duration = Duration::from_secs(8);

/// The connections to a node.
pub(crate) struct BulkClient {
    http: Http,
    address: String,
    /// Path and query of the request that opens a connection.
    target: String,
    /// Is increased whenever something arrives.
    pieces: Arc<AtomicU64>,
    idle: Mutex<Idle>,
}

#[derive(Default)]
struct Idle {
    /// Unused connections, the last used one at the end.
    lines: Vec<Line>,
    /// Set after a failed attempt to open one.
    retry_at: Option<Instant>,
}

struct Line {
    opened: FrameConnection,
    /// Bytes that were received and not used yet.
    input: BytesMut,
    used: Instant,
}

impl BulkClient {
    /// Returns a client for the node at `address`. `caller` is the query that identifies the
    /// caller.
    pub fn new(http: Http, address: &str, caller: &str, pieces: Arc<AtomicU64>) -> Self {
        Self {
            http,
            address: address.into(),
            target: format!("{PATH}?{caller}"),
            pieces,
            idle: Mutex::default(),
        }
    }

    /// Sends a request with `body`, and returns the response with the bytes that follow it. `None`
    /// if HTTP should be used.
    pub async fn send_request(
        &self,
        operation: Operation,
        body: Bytes,
    ) -> Option<Result<(Outcome, Bytes), ChunkError>> {
        let mut line = self.line().await?;
        match self.exchange(&mut line, operation, body).await {
            Ok(response) => {
                line.used = Instant::now();
                self.idle.lock().lines.push(line);
                Some(response)
            }
            Err(error) if error.kind() == ErrorKind::TimedOut => {
                let (address, waited) = (&self.address, CHUNK_TIMEOUT);
                let reason = format!("no response from {address} for {waited:?}");
                Some(Err(ChunkError::Unreachable { reason }))
            }
            Err(_) => None,
        }
    }

    /// Returns an unused connection, or opens one.
    async fn line(&self) -> Option<Line> {
        {
            let mut idle = self.idle.lock();
            idle.lines.retain(|line| line.used.elapsed() < MAX_IDLE);
            if let Some(line) = idle.lines.pop() {
                return Some(line);
            }
            if idle.retry_at.is_some_and(|at| Instant::now() < at) {
                return None;
            }
        }

        let opened = open(&self.http, &self.address, &self.target, PROTOCOL).await;
        self.idle.lock().retry_at = opened.is_none().then(|| Instant::now() + RETRY_AFTER);
        Some(Line {
            opened: opened?,
            input: BytesMut::new(),
            used: Instant::now(),
        })
    }

    /// Sends a request and receives its response. Fails if nothing moves for [`CHUNK_TIMEOUT`].
    async fn exchange(
        &self,
        line: &mut Line,
        operation: Operation,
        body: Bytes,
    ) -> io::Result<Result<(Outcome, Bytes), ChunkError>> {
        let Line { opened, input, .. } = line;
        let connection = &mut opened.connection;
        let request = Request {
            request_id: request_id::current().map(|id| id.to_string()),
            operation,
        };
        let mut frame = Vec::new();
        opened.sent.encode(&request, &mut frame);
        let mut all = Buf::chain(frame.as_slice(), body);
        while all.has_remaining() {
            if timeout(CHUNK_TIMEOUT, connection.write_buf(&mut all)).await?? == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
        timeout(CHUNK_TIMEOUT, connection.flush()).await??;

        let response = loop {
            let response = opened.received.decode::<BulkResponse>(input);
            if let Some(response) = response.map_err(io::Error::other)? {
                break response;
            }
            input.reserve(RESPONSE_BYTES);
            let read = timeout(CHUNK_TIMEOUT, connection.read_buf(input)).await??;
            self.arrived(read)?;
        };
        let length = match &response {
            Ok(Outcome::Part { length, .. }) if *length > MAX_CHUNK_BYTES => {
                return Err(io::Error::other(
                    "a response exceeds the maximum chunk size",
                ));
            }
            Ok(Outcome::Part { length, .. }) => *length as usize,
            _ => 0,
        };
        if length == 0 {
            return Ok(response.map(|outcome| (outcome, Bytes::new())));
        }

        let mut bytes = Incoming::new(length, input)?;
        while !bytes.missing().is_empty() {
            let read = timeout(CHUNK_TIMEOUT, connection.read(bytes.missing())).await??;
            self.arrived(read)?;
            bytes.add(read);
        }
        Ok(response.map(|outcome| (outcome, bytes.finish())))
    }

    /// Records that `bytes` have arrived. 0 means that the connection has ended.
    fn arrived(&self, bytes: usize) -> io::Result<()> {
        if bytes == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.pieces.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}
