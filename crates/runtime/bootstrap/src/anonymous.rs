//! Limits the memory of request bodies that are read before their caller is known.
//!
//! A sign-in, a POST form and a signed admin request need their body to prove who sent them, so
//! anybody can make the server hold such a body. The server therefore charges each byte that a
//! handler reads to one budget of its port, until the handler calls [`mark_caller_known`]. A route
//! that forgets this call is limited like an anonymous client.
//!
//! When the budget is full, the oldest unfinished bodies fail, and their clients get 503. Refusing
//! the newest would let a few idle connections lock everybody out. A short body that arrives in one
//! piece, such as a sign-in, is never refused.
//!
//! Limit: the budget does not include headers and the buffers of connections, which are bounded by
//! the number of connections.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::task::{Context, Poll, Waker};

use axum::BoxError;
use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use http::{Extensions, Request, Response, StatusCode, header};
use http_body::{Frame, SizeHint};
use platform::sync::Mutex;

/// The budget of a port. Eight `DeleteObjects` documents of the maximum size nearly fill it.
const BUDGET_BYTES: usize = 16 << 20;

/// The longest body that is always accepted if it arrives in one piece. Its connection takes more
/// memory anyway.
const SHORT_BYTES: usize = 16 << 10;

/// The memory that a frame takes besides its bytes: its handle in a list, and an allocation.
const FRAME_OVERHEAD_BYTES: usize = 64;

/// Maximum length of a read from a connection while its body is charged. Hyper enlarges its buffer
/// after each read that fills it, and keeps that buffer until the connection is closed.
const READ_BYTES: u64 = 8 << 10;

/// Takes the body of a request out of the budget. Call it when the credentials are verified, or
/// when another limit takes over. `extensions` are those of the request.
pub fn mark_caller_known(extensions: &Extensions) {
    if let Some(charge) = extensions.get::<Arc<Charge>>() {
        charge.is_known.store(true, Relaxed);
        charge.release();
    }
}

/// Returns whether reading the body of a request has failed because the budget was full.
pub fn was_refused(extensions: &Extensions) -> bool {
    let charge = extensions.get::<Arc<Charge>>();
    charge.is_some_and(|charge| charge.was_refused.load(Relaxed))
}

/// The error of a body that has lost its memory.
#[derive(Debug, thiserror::Error)]
#[error("too many clients without credentials are sending requests, try again later")]
struct BudgetFull;

/// The charged bodies of one port.
#[derive(Default)]
pub(crate) struct AnonymousBudget(Mutex<Ledger>);

#[derive(Default)]
struct Ledger {
    used_bytes: usize,
    /// Each body is keyed by its *ticket*, a rising number, so the first is the oldest.
    bodies: BTreeMap<u64, Entry>,
    last_ticket: u64,
}

#[derive(Default)]
struct Entry {
    bytes: usize,
    /// Wakes the handler that reads the body. `None` once the body is complete.
    reader: Option<Waker>,
}

impl Ledger {
    fn remove(&mut self, ticket: u64) -> Option<Entry> {
        let entry = self.bodies.remove(&ticket)?;
        self.used_bytes -= entry.bytes;
        Some(entry)
    }

    /// Removes the oldest unfinished bodies until the rest fit. Returns their readers.
    fn evict(&mut self) -> Vec<Waker> {
        let mut readers = Vec::new();
        while self.used_bytes > BUDGET_BYTES
            && let Some((&oldest, _)) = self.bodies.iter().find(|(_, entry)| entry.reader.is_some())
        {
            readers.extend(self.remove(oldest).and_then(|entry| entry.reader));
        }
        readers
    }
}

/// Tells a connection whether the body that it receives is charged.
#[derive(Clone, Default)]
pub(crate) struct ReadLimit(Arc<AtomicBool>);

impl ReadLimit {
    /// Returns the maximum length of the next read.
    pub fn bytes(&self) -> Option<u64> {
        self.0.load(Relaxed).then_some(READ_BYTES)
    }
}

/// The part of the budget that one request holds, until it is dropped.
pub(crate) struct Charge {
    budget: Arc<AnonymousBudget>,
    read_limit: ReadLimit,
    /// The key in the ledger, or 0 while nothing is charged.
    ticket: AtomicU64,
    is_known: AtomicBool,
    was_refused: AtomicBool,
}

impl Charge {
    pub fn new(budget: Arc<AnonymousBudget>, read_limit: ReadLimit) -> Arc<Self> {
        Arc::new(Self {
            budget,
            read_limit,
            ticket: AtomicU64::new(0),
            is_known: AtomicBool::new(false),
            was_refused: AtomicBool::new(false),
        })
    }

    /// Returns the request with a body that is charged as it is read.
    pub fn attach<B>(self: &Arc<Self>, mut request: Request<B>) -> Request<Body>
    where
        B: http_body::Body<Data = Bytes, Error = BoxError> + Send + Unpin + 'static,
    {
        request.extensions_mut().insert(self.clone());
        let charge = self.clone();
        request.map(|inner| Body::new(ChargedBody { inner, charge }))
    }

    /// Replaces the response of a handler that has taken a refused body for a broken one, so that
    /// the client tries again.
    pub fn correct(&self, response: Response<Body>) -> Response<Body> {
        if !self.was_refused.load(Relaxed) || response.status() != StatusCode::BAD_REQUEST {
            return response;
        }
        let retry = [(header::RETRY_AFTER, "1")];
        let text = format!("{BudgetFull}\n");
        (StatusCode::SERVICE_UNAVAILABLE, retry, text).into_response()
    }

    fn has_ticket(&self) -> bool {
        self.ticket.load(Relaxed) != 0
    }

    /// Charges further bytes. Fails if the body was evicted, now or earlier.
    fn add(&self, bytes: usize, reader: &Waker, is_complete: bool) -> Result<(), BudgetFull> {
        let mut ledger = self.budget.0.lock();
        if !self.has_ticket() {
            ledger.last_ticket += 1;
            let ticket = ledger.last_ticket;
            ledger.bodies.insert(ticket, Entry::default());
            self.ticket.store(ticket, Relaxed);
            self.read_limit.0.store(true, Relaxed);
        }
        let ticket = self.ticket.load(Relaxed);

        let entry = ledger.bodies.get_mut(&ticket).ok_or(BudgetFull)?;
        entry.bytes += bytes;
        entry.reader = Some(reader.clone());
        ledger.used_bytes += bytes;
        let evicted = ledger.evict();
        let entry = ledger.bodies.get_mut(&ticket);
        let kept = entry.map(|entry| entry.reader.take_if(|_| is_complete));
        drop(ledger);

        evicted.into_iter().for_each(Waker::wake);
        kept.map(drop).ok_or(BudgetFull)
    }

    fn release(&self) {
        let ticket = self.ticket.swap(0, Relaxed);
        if ticket != 0 {
            self.budget.0.lock().remove(ticket);
            self.read_limit.0.store(false, Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.release();
    }
}

struct ChargedBody<B> {
    inner: B,
    charge: Arc<Charge>,
}

impl<B: http_body::Body<Data = Bytes, Error = BoxError> + Unpin> http_body::Body
    for ChargedBody<B>
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let polled = Pin::new(&mut self.inner).poll_frame(context);
        let charge = &self.charge;
        if charge.is_known.load(Relaxed) {
            return polled;
        }

        let bytes = match &polled {
            Poll::Ready(Some(Ok(frame))) => frame.data_ref().map_or(0, Bytes::len),
            _ => 0,
        };
        let is_complete = self.inner.is_end_stream() || matches!(polled, Poll::Ready(None));
        if !charge.has_ticket() && (bytes == 0 || is_complete && bytes <= SHORT_BYTES) {
            return polled;
        }
        if let Err(full) = charge.add(bytes + FRAME_OVERHEAD_BYTES, context.waker(), is_complete) {
            charge.was_refused.store(true, Relaxed);
            return Poll::Ready(Some(Err(full.into())));
        }
        // Copy the bytes, because even a frame of one byte keeps a whole read buffer in memory.
        polled.map_ok(|frame| frame.map_data(|data| Bytes::copy_from_slice(&data)))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_unfinished_body_makes_room() {
        let budget = Arc::new(AnonymousBudget::default());
        let charges = [(); 5].map(|()| Charge::new(budget.clone(), ReadLimit::default()));
        let add = |nth: usize, mib: usize, is_complete| {
            charges[nth]
                .add(mib << 20, Waker::noop(), is_complete)
                .is_ok()
        };
        assert!(add(0, 6, true) && add(1, 5, false) && add(2, 5, false));

        assert!(add(3, 1, true));
        assert!(!add(1, 0, false), "it was the oldest unfinished body");
        assert!(add(2, 0, true));
        assert!(!add(4, 5, true), "complete bodies keep their memory");

        drop(charges);
        let ledger = budget.0.lock();
        assert_eq!((ledger.used_bytes, ledger.bodies.len()), (0, 0));
    }
}
