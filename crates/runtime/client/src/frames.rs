//! Sends small requests as *frames*, binary messages that share one connection (see
//! [`api::frames`]).
//!
//! The connection is opened in the background, at the first request. Requests use HTTP until it is
//! open, after it has broken, and while too many requests are queued on it. A caller can also wait
//! for the connection instead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ::http::Method;
use api::chunk_store::{CHUNK_TIMEOUT, ChunkError};
use api::frames::{FrameRequest, FrameResponse, Frames, HEADER_NONCE, PROTOCOL};
use bytes::BytesMut;
use domain::peer_auth::Side;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use platform::request_id;
use platform::sync::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::http::Http;
use crate::request::{HttpError, HttpRequest, peer_name};

/// Maximum number of requests that wait for responses. Further ones use HTTP.
const MAX_WAITING: usize = 1024;

/// Maximum number of bytes that wait to be sent.
const MAX_UNSENT_BYTES: usize = 4 << 20;

/// Bytes that are reserved in the input buffer before each read, so that one system call can fetch
/// many responses.
const READ_BYTES: usize = 64 << 10;

/// Time before another attempt to open a connection.
pub(crate) const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Time limits for a connection that receives nothing while requests wait. The network may have
/// dropped the connection. TCP would take minutes to report that, so it is faster to try a new
/// connection.
#[derive(Clone, Copy)]
pub(crate) struct Silence {
    /// After this time, further requests use HTTP until something arrives.
    pub avoid_after: Duration,
    /// After this time, the connection is closed.
    pub close_after: Duration,
}

/// Why a request has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoResponse {
    /// The request was not sent. Use HTTP.
    NotSent,
    /// The request may have been executed. Use HTTP if it is safe to repeat.
    Lost,
    /// The request has timed out.
    Late,
}

/// The connection to a process that responds with an `R`.
pub(crate) struct FrameClient<R> {
    http: Http,
    address: String,
    /// Path and query of the request that opens the connection.
    target: String,
    silence: Silence,
    /// A progress counter, which is incremented whenever bytes arrive.
    pieces: Arc<AtomicU64>,
    state: Mutex<ConnectionState<R>>,
    /// Is notified at the end of each attempt to connect.
    attempted: Notify,
    /// The error of the last attempt, if it got no response.
    failure: Mutex<Option<String>>,
}

enum ConnectionState<R> {
    Closed {
        retry_at: Option<Instant>,
    },
    /// The connection is being opened. Dropping the tasks in this state or the next cancels them.
    Opening {
        _task: JoinSet<()>,
    },
    Open {
        line: Arc<Line<R>>,
        _tasks: JoinSet<()>,
    },
}

impl<R: DeserializeOwned + Send + 'static> FrameClient<R> {
    /// Returns a client for `target` at `address`.
    pub fn new(
        http: Http,
        (address, target): (&str, String),
        silence: Silence,
        pieces: Arc<AtomicU64>,
    ) -> Arc<Self> {
        let closed = ConnectionState::Closed { retry_at: None };
        Arc::new(Self {
            http,
            address: address.into(),
            target,
            silence,
            pieces,
            state: Mutex::new(closed),
            attempted: Notify::new(),
            failure: Mutex::default(),
        })
    }

    /// Sends a request and returns its response.
    pub async fn send_request(
        self: &Arc<Self>,
        operation: impl Serialize,
        within: Duration,
    ) -> Result<R, NoResponse> {
        let line = self.line().ok_or(NoResponse::NotSent)?;
        let mut waiting = line.send(operation).ok_or(NoResponse::NotSent)?;
        let response = timeout(within, &mut waiting.receiver).await;
        response
            .map_err(|_| NoResponse::Late)?
            .map_err(|_| NoResponse::Lost)
    }

    /// Waits until the connection is open, or the other side has refused frames. All callers share
    /// one attempt to connect, and its error.
    pub async fn connect(self: &Arc<Self>) -> Result<(), String> {
        if self.is_open() {
            return Ok(());
        }

        let attempted = self.attempted.notified();
        // Skip the retry delay after a failed connection attempt, so that a restarted process is
        // usable at once.
        let has_failed = self.failure.lock().is_some();
        if has_failed && let ConnectionState::Closed { retry_at } = &mut *self.state.lock() {
            *retry_at = None;
        }
        let is_opening =
            self.line().is_none() && matches!(*self.state.lock(), ConnectionState::Opening { .. });
        if is_opening {
            attempted.await;
        }
        self.failure.lock().clone().map_or(Ok(()), Err)
    }

    /// Returns whether the connection is open.
    pub fn is_open(&self) -> bool {
        matches!(&*self.state.lock(), ConnectionState::Open { line, .. } if !line.is_over())
    }

    /// Returns the connection. If there is none, begins to open it.
    fn line(self: &Arc<Self>) -> Option<Arc<Line<R>>> {
        let mut state = self.state.lock();
        match &*state {
            ConnectionState::Open { line, .. } if !line.is_over() => return Some(line.clone()),
            ConnectionState::Opening { .. } => return None,
            ConnectionState::Closed { retry_at: Some(at) } if Instant::now() < *at => return None,
            ConnectionState::Open { .. } | ConnectionState::Closed { .. } => {}
        }
        let (mut task, client) = (JoinSet::new(), Arc::downgrade(self));
        task.spawn(async move {
            let Some(client) = client.upgrade() else {
                return;
            };
            let opened = open(&client.http, &client.address, &client.target, PROTOCOL).await;
            *client.failure.lock() = opened.as_ref().err().map(HttpError::to_string);
            let opened = opened.ok().flatten().map(|opened| client.run(opened));
            let closed = || ConnectionState::Closed {
                retry_at: Some(Instant::now() + RETRY_AFTER),
            };
            // The old state owns this very task. Dropping it is harmless, because the task is about
            // to end.
            let _opening =
                std::mem::replace(&mut *client.state.lock(), opened.unwrap_or_else(closed));
            client.attempted.notify_waiters();
        });
        *state = ConnectionState::Opening { _task: task };
        None
    }

    /// Starts the tasks of a new connection.
    fn run(&self, opened: FrameConnection) -> ConnectionState<R> {
        let line = Arc::new(Line::new(opened.sent, self.silence));

        let (reader, writer) = tokio::io::split(opened.connection);
        let mut tasks = JoinSet::new();
        tasks.spawn(line.clone().write_to(writer));
        let (line_in, pieces) = (line.clone(), self.pieces.clone());
        tasks.spawn(line_in.read_from(reader, opened.received, pieces));
        ConnectionState::Open {
            line,
            _tasks: tasks,
        }
    }
}

/// A new connection, with the encoder and the decoder of its frames.
pub(crate) struct FrameConnection {
    pub connection: TokioIo<Upgraded>,
    pub sent: Frames,
    pub received: Frames,
}

/// Opens a connection for `protocol`. `None` if the other side refuses it.
pub(crate) async fn open(
    http: &Http,
    address: &str,
    target: &str,
    protocol: &str,
) -> Result<Option<FrameConnection>, HttpError> {
    let request = HttpRequest::new(Method::GET, target)
        .header("connection", "upgrade")
        .header("upgrade", protocol);
    let opened = http.upgrade(address, &request).await?;
    Ok(opened.and_then(|opened| {
        let nonce = opened.headers.get(HEADER_NONCE)?.to_str().ok()?;
        let secret = http.secret();
        let frames = |side| Frames::new(secret.as_deref(), &opened.signature, nonce, side);
        let (sent, received) = (frames(Side::Client), frames(Side::Server));
        Some(FrameConnection {
            connection: opened.connection,
            sent,
            received,
        })
    }))
}

/// Returns the error for a request that has timed out.
pub(crate) fn silent(address: &str) -> ChunkError {
    let reason = format!(
        "no response from {} for {CHUNK_TIMEOUT:?}",
        peer_name(address)
    );
    ChunkError::Unreachable { reason }
}

/// An open connection.
struct Line<R> {
    silence: Silence,
    unsent: Mutex<Unsent>,
    /// Is notified when there are unsent bytes, and at the end.
    wake: Notify,
    waiting: Mutex<PendingRequests<R>>,
}

struct Unsent {
    frames: Frames,
    bytes: Vec<u8>,
}

/// The requests without a response, by number.
struct PendingRequests<R> {
    last: u32,
    /// An ordered map, so that a broken connection wakes its callers in a deterministic order, and
    /// a simulation is reproducible.
    callers: BTreeMap<u32, oneshot::Sender<R>>,
    /// Number of requests whose responses have not arrived, including those of callers that have
    /// gone.
    pending: u64,
    /// While `pending` is not zero, the time since which no response has arrived.
    silent_since: Instant,
    is_over: bool,
}

/// A request that waits for its response. If this value is dropped, the response is ignored.
struct Pending<'a, R> {
    line: &'a Line<R>,
    number: u32,
    receiver: oneshot::Receiver<R>,
}

impl<R> Drop for Pending<'_, R> {
    fn drop(&mut self) {
        self.line.waiting.lock().callers.remove(&self.number);
    }
}

impl<R: DeserializeOwned> Line<R> {
    fn new(frames: Frames, silence: Silence) -> Self {
        let bytes = Vec::new();
        Self {
            silence,
            unsent: Mutex::new(Unsent { frames, bytes }),
            wake: Notify::new(),
            waiting: Mutex::new(PendingRequests {
                last: 0,
                callers: BTreeMap::new(),
                pending: 0,
                silent_since: Instant::now(),
                is_over: false,
            }),
        }
    }

    fn is_over(&self) -> bool {
        self.waiting.lock().is_over
    }

    /// Queues a request. Returns `None` if too many requests are waiting, or the connection has
    /// been silent for too long.
    fn send(&self, operation: impl Serialize) -> Option<Pending<'_, R>> {
        let (sender, receiver) = oneshot::channel();
        let mut unsent = self.unsent.lock();
        let number = {
            let (mut waiting, now) = (self.waiting.lock(), Instant::now());
            if waiting.pending == 0 {
                waiting.silent_since = now;
            }
            let is_full =
                waiting.callers.len() >= MAX_WAITING || unsent.bytes.len() > MAX_UNSENT_BYTES;
            if waiting.is_over || is_full || now - waiting.silent_since > self.silence.avoid_after {
                return None;
            }
            waiting.last = waiting.last.wrapping_add(1);
            let number = waiting.last;
            waiting.pending += 1;
            waiting.callers.insert(number, sender);
            number
        };

        let request = FrameRequest {
            number,
            request_id: request_id::current().map(|id| id.to_string()),
            operation,
        };
        let Unsent { frames, bytes } = &mut *unsent;
        frames.encode(&request, bytes);
        drop(unsent);
        self.wake.notify_one();
        Some(Pending {
            line: self,
            number,
            receiver,
        })
    }

    /// Writes all queued frames in batches.
    async fn write_to(self: Arc<Self>, mut writer: impl AsyncWrite + Unpin) {
        let mut batch = Vec::new();
        while !self.is_over() {
            std::mem::swap(&mut self.unsent.lock().bytes, &mut batch);
            if batch.is_empty() {
                self.wake.notified().await;
                continue;
            }
            if writer.write_all(&batch).await.is_err() || writer.flush().await.is_err() {
                break;
            }
            batch.clear();
            batch.shrink_to(MAX_UNSENT_BYTES / 16);
        }
        self.end();
    }

    /// Waits for the next bytes. Returns `false` if the connection has ended, or if a request had
    /// no response for too long while nothing arrived.
    async fn receive(&self, reader: &mut (impl AsyncRead + Unpin), input: &mut BytesMut) -> bool {
        loop {
            let is_asked = self.waiting.lock().pending > 0;
            match timeout(self.silence.close_after, reader.read_buf(input)).await {
                Ok(read) => return matches!(read, Ok(1..)),
                Err(_) if is_asked => return false,
                Err(_) => {}
            }
        }
    }

    /// Passes responses to those who wait for them.
    async fn read_from(
        self: Arc<Self>,
        mut reader: impl AsyncRead + Unpin,
        mut frames: Frames,
        pieces: Arc<AtomicU64>,
    ) {
        let mut input = BytesMut::with_capacity(READ_BYTES);
        while self.receive(&mut reader, &mut input).await {
            pieces.fetch_add(1, Ordering::Relaxed);
            loop {
                match frames.decode::<FrameResponse<R>>(&mut input) {
                    Ok(None) => break,
                    Ok(Some(FrameResponse { number, result })) => {
                        let caller = {
                            let mut waiting = self.waiting.lock();
                            waiting.pending = waiting.pending.saturating_sub(1);
                            waiting.silent_since = Instant::now();
                            waiting.callers.remove(&number)
                        };
                        // The caller may have stopped waiting.
                        let _ = caller.map(|caller| caller.send(result));
                    }
                    Err(_) => return self.end(),
                }
            }
            input.reserve(READ_BYTES);
        }
        self.end();
    }

    /// Closes the connection. All waiting requests fail with `NoResponse::Lost`.
    fn end(&self) {
        let mut waiting = self.waiting.lock();
        waiting.is_over = true;
        waiting.callers.clear();
        drop(waiting);
        self.wake.notify_one();
    }
}
