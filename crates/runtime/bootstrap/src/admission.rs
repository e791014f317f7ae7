//! Limits the connections of a port, without locking out new clients or health probes.
//!
//! A connection is **busy** from the header of a request until its response is sent, and
//! permanently after a protocol upgrade. Otherwise it is **idle**, even before its first request.
//! At most `max_busy` connections are busy, and [`PROBE_SLOTS`] more may be open. So a full port
//! always has idle connections, and closes the one that has been idle longest to accept a new one.
//! HTTP clients expect that an idle connection can be closed at any time (RFC 9112, section 9.5).
//!
//! While `max_busy` connections are busy, further requests get 503, except for health probes. The
//! connections of such probes still count as idle, so that nobody can occupy the spare slots by
//! sending probes.
//!
//! Limit: on a full port, a probe must finish before [`PROBE_SLOTS`] further connections arrive.
//! Otherwise its connection becomes the oldest idle one, and is closed.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body::{Frame, SizeHint};
use platform::sync::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::anonymous::AnonymousBudget;

/// Number of connections that may be open in addition to the busy ones. The value is a guess that
/// fits into a limit of 1,024 open files.
const PROBE_SLOTS: usize = 32;

/// The value of `Slot::ticket` while the connection is busy, and so is not in the idle list.
const BUSY: u64 = 0;

/// The connections of one port.
pub(crate) struct Admission {
    max_busy: usize,
    sockets: Arc<Semaphore>,
    state: Mutex<State>,
    anonymous_budget: Arc<AnonymousBudget>,
}

#[derive(Default)]
struct State {
    busy: usize,
    /// The cancellation tokens that close the idle connections. Each is keyed by its *ticket*, a
    /// rising number, so the first has been idle longest.
    idle: BTreeMap<u64, CancellationToken>,
    last_ticket: u64,
}

impl State {
    fn add_idle(&mut self, close: CancellationToken) -> u64 {
        self.last_ticket += 1;
        self.idle.insert(self.last_ticket, close);
        self.last_ticket
    }
}

impl Admission {
    pub fn new(max_busy: usize) -> Arc<Self> {
        Arc::new(Self {
            max_busy,
            sockets: Arc::new(Semaphore::new(max_busy + PROBE_SLOTS)),
            state: Mutex::default(),
            anonymous_budget: Arc::default(),
        })
    }

    /// Returns the permit for one more socket. On a full port, closes an idle connection and waits
    /// for its end, so that a burst cannot use up the open files.
    pub async fn make_room(&self) -> OwnedSemaphorePermit {
        if self.sockets.available_permits() == 0 {
            let oldest = self.state.lock().idle.pop_first();
            if let Some((_, close)) = oldest {
                tracing::debug!("too many connections, closed an idle one");
                close.cancel();
            }
        }
        let permit = self.sockets.clone().acquire_owned().await;
        permit.expect("the semaphore is never closed")
    }

    /// Adds a new connection, which must end when `close` is cancelled.
    pub fn add(self: &Arc<Self>, close: CancellationToken) -> Arc<Slot> {
        let ticket = self.state.lock().add_idle(close.clone());
        Arc::new(Slot {
            admission: self.clone(),
            close,
            ticket: ticket.into(),
            uses: 0.into(),
        })
    }
}

/// The state of one connection. Only the task of that connection changes it.
pub(crate) struct Slot {
    admission: Arc<Admission>,
    close: CancellationToken,
    /// The key of this connection in the map of idle connections, or [`BUSY`].
    ticket: AtomicU64,
    /// The number of requests whose responses have not ended. A protocol upgrade adds one for good.
    uses: AtomicU64,
}

impl Slot {
    /// Begins a request, and makes the connection busy if the limit allows it.
    pub fn begin(self: &Arc<Self>) -> Exchange {
        self.uses.fetch_add(1, Relaxed);
        let mut state = self.admission.state.lock();
        // The ticket is missing if the connection is busy already, or is being closed.
        if state.busy < self.admission.max_busy
            && state.idle.remove(&self.ticket.load(Relaxed)).is_some()
        {
            state.busy += 1;
            self.ticket.store(BUSY, Relaxed);
        }
        Exchange(self.clone())
    }

    /// Returns the budget that the connections of the port share.
    pub fn anonymous_budget(&self) -> Arc<AnonymousBudget> {
        self.admission.anonymous_budget.clone()
    }

    /// Records that all written bytes have reached the socket. The end of a body is too early to
    /// call a connection idle, because its last bytes are still in a buffer then.
    pub fn note_flushed(&self) {
        if self.is_busy() && self.uses.load(Relaxed) == 0 {
            let mut state = self.admission.state.lock();
            state.busy -= 1;
            self.ticket
                .store(state.add_idle(self.close.clone()), Relaxed);
        }
    }

    fn is_busy(&self) -> bool {
        self.ticket.load(Relaxed) == BUSY
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.admission.state.lock();
        if self.is_busy() {
            state.busy -= 1;
        } else {
            state.idle.remove(&self.ticket.load(Relaxed));
        }
    }
}

/// A request and its response. It ends when this is dropped.
pub(crate) struct Exchange(Arc<Slot>);

impl Exchange {
    /// Refuses a request above the limit, unless it is a health probe.
    pub fn check(&self, request: &Request<Body>) -> Result<(), (StatusCode, String)> {
        if self.0.is_busy() || is_probe(request) {
            return Ok(());
        }
        Err(self.refusal())
    }

    fn refusal(&self) -> (StatusCode, String) {
        let max = self.0.admission.max_busy;
        tracing::warn!(max, "too many connections, refused a request");
        let text = "the server has too many connections, try again later\n";
        (StatusCode::SERVICE_UNAVAILABLE, text.into())
    }

    /// Lets the exchange last as long as the body of `response`.
    pub fn end_with(self, mut response: Response<Body>) -> Response<ExchangeBody> {
        if !self.0.is_busy() {
            // Only probes are admitted above the limit. But a request for an object can have the
            // path of a probe, such as `/healthz` on a bucket's virtual host. Only objects have an
            // ETag, so refuse such a response now.
            if response.headers().contains_key(header::ETAG) {
                response = self.refusal().into_response();
            }
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        } else if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            self.0.uses.fetch_add(1, Relaxed);
        }
        response.map(|body| ExchangeBody {
            body,
            _exchange: self,
        })
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.0.uses.fetch_sub(1, Relaxed);
    }
}

/// The body of a response, which keeps its connection busy.
pub(crate) struct ExchangeBody {
    body: Body,
    _exchange: Exchange,
}

impl http_body::Body for ExchangeBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

fn is_probe(request: &Request<Body>) -> bool {
    let path = request.uri().path();
    let paths = [
        "/healthz",
        "/readyz",
        "/v1/coord/healthz",
        api::routes::SERVING,
    ];
    request.method().is_safe() && (paths.contains(&path) || path.starts_with("/minio/health/"))
}

#[cfg(test)]
mod tests;
