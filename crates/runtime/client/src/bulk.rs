//! Transfers long chunks to and from a data node without copying them in memory (see
//! [`api::bulk`]).
//!
//! Each request has a connection to itself, which is reused afterwards. If no such connection can
//! be opened, or it breaks, the request falls back to HTTP. That is safe because all requests are
//! idempotent.

use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::bulk::{BulkResponse, Operation, Outcome, PROTOCOL, Request};
use api::chunk_store::{CHUNK_TIMEOUT, ChunkError};
use api::frames::Recipient;
use bytes::{Buf, Bytes, BytesMut};
use domain::chunking::MAX_CHUNK_BYTES;
use platform::pages::Incoming;
use platform::request_id;
use platform::sync::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use crate::frames::{FrameConnection, RETRY_AFTER, open, silent};
use crate::http::Http;
use crate::request::HttpError;

/// Size of the buffer for reading the head of a response. It is small because chunk bytes that land
/// in it must be copied.
const RESPONSE_BYTES: usize = 512;

/// Maximum idle time of a connection. It is below the 10 s after which nodes close one.
const MAX_IDLE: Duration = Duration::from_secs(8);

/// The connections to a node, or to all disks of a server.
pub(crate) struct BulkClient {
    http: Http,
    address: String,
    /// Path and query of the request that opens a connection.
    target: String,
    idle: Mutex<Idle>,
}

/// A request with the bytes that follow it.
pub(crate) struct Transfer<'a> {
    pub operation: Operation,
    pub body: Bytes,
    /// A progress counter, which is incremented whenever bytes arrive.
    pub pieces: &'a AtomicU64,
}

/// A response with the bytes that follow it.
pub(crate) type Transferred = Result<(Outcome, Bytes), ChunkError>;

#[derive(Default)]
struct Idle {
    /// Unused connections, the last used one at the end.
    lines: Vec<Line>,
    /// The time of the next attempt to open a connection, after the other side has refused one.
    retry_at: Option<Instant>,
}

struct Line {
    opened: FrameConnection,
    /// Bytes that were received and not used yet.
    input: BytesMut,
    used: Instant,
}

impl BulkClient {
    /// Returns a client for `target` at `address`.
    pub fn new(http: Http, address: &str, target: String) -> Self {
        Self {
            http,
            address: address.into(),
            target,
            idle: Mutex::default(),
        }
    }

    /// Sends a request, and returns its response. Returns `None` if the caller should use HTTP
    /// instead, and an error if no connection can be made. `recipient` selects the disk, and is
    /// only needed on a connection that a server's disks share.
    pub async fn send_request(
        &self,
        recipient: Option<Recipient>,
        transfer: &Transfer<'_>,
    ) -> Result<Option<Transferred>, HttpError> {
        let Some(mut line) = self.line().await? else {
            return Ok(None);
        };
        Ok(match transfer.exchange(&mut line, recipient).await {
            Ok(response) => {
                line.used = Instant::now();
                self.idle.lock().lines.push(line);
                Some(response)
            }
            Err(error) if error.kind() == ErrorKind::TimedOut => Some(Err(silent(&self.address))),
            Err(_) => None,
        })
    }

    /// Returns an unused connection, or opens one.
    async fn line(&self) -> Result<Option<Line>, HttpError> {
        {
            let mut idle = self.idle.lock();
            idle.lines.retain(|line| line.used.elapsed() < MAX_IDLE);
            if let Some(line) = idle.lines.pop() {
                return Ok(Some(line));
            }
            if idle.retry_at.is_some_and(|at| Instant::now() < at) {
                return Ok(None);
            }
        }

        let opened = open(&self.http, &self.address, &self.target, PROTOCOL).await?;
        self.idle.lock().retry_at = opened.is_none().then(|| Instant::now() + RETRY_AFTER);
        Ok(opened.map(|opened| Line {
            opened,
            input: BytesMut::new(),
            used: Instant::now(),
        }))
    }
}

impl Transfer<'_> {
    /// Sends a request and receives its response. Fails if nothing moves for [`CHUNK_TIMEOUT`].
    async fn exchange(
        &self,
        line: &mut Line,
        recipient: Option<Recipient>,
    ) -> io::Result<Transferred> {
        let Line { opened, input, .. } = line;
        let connection = &mut opened.connection;
        let request = Request {
            request_id: request_id::current().map(|id| id.to_string()),
            operation: self.operation.clone(),
        };
        let mut frame = Vec::new();
        match recipient {
            Some(recipient) => opened.sent.encode(&(recipient, request), &mut frame),
            None => opened.sent.encode(&request, &mut frame),
        }
        let mut all = Buf::chain(frame.as_slice(), self.body.clone());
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
