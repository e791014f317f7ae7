//! The body of a request, and a timeout that restarts whenever a piece of the body is sent.

use std::error::Error;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, TryStreamExt};
use http_body::{Frame, SizeHint};
use platform::sync::Mutex;
use tokio::time::{Instant, timeout_at};

/// Size of the pieces in which a body is passed to the connection. The pieces are not copied.
const PIECE_BYTES: usize = 256 << 10;

type StreamError = Box<dyn Error + Send + Sync>;

/// The content of a request.
pub enum Payload {
    /// Bytes in memory.
    Bytes(Bytes),
    /// Bytes that arrive while the request is sent. They cannot be sent again.
    Stream(BoxStream<'static, Result<Bytes, StreamError>>),
}

impl Payload {
    /// No content.
    pub const EMPTY: Self = Self::Bytes(Bytes::new());

    /// Returns the payload for a stream. Its length, if known, belongs into the request's headers.
    pub fn stream<E: Into<StreamError> + 'static>(
        pieces: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
    ) -> Self {
        Self::Stream(pieces.map_err(Into::into).boxed())
    }
}

/// The last time at which a request has made progress.
#[derive(Clone)]
pub(super) struct Activity(Arc<Mutex<Instant>>);

impl Activity {
    pub fn begin() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    /// Runs `future`. Returns `None` if there is neither a result nor any progress for `idle`.
    pub async fn timeout<T>(&self, idle: Duration, future: impl Future<Output = T>) -> Option<T> {
        let mut future = pin!(future);
        loop {
            let last = *self.0.lock();
            let Some(deadline) = last.checked_add(idle) else {
                return Some(future.await);
            };
            match timeout_at(deadline, &mut future).await {
                Ok(done) => return Some(done),
                Err(_) if *self.0.lock() > last => {}
                Err(_) => return None,
            }
        }
    }

    fn record(&self) {
        *self.0.lock() = Instant::now();
    }
}

/// A payload that records when a piece of it is taken.
pub(super) struct Body {
    pub payload: Payload,
    pub activity: Activity,
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = StreamError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StreamError>>> {
        let piece = match &mut self.payload {
            Payload::Bytes(rest) if rest.is_empty() => None,
            Payload::Bytes(rest) => Some(Ok(rest.split_to(rest.len().min(PIECE_BYTES)))),
            Payload::Stream(pieces) => ready!(pieces.poll_next_unpin(cx)),
        };
        self.activity.record();
        Poll::Ready(piece.map(|piece| piece.map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        matches!(&self.payload, Payload::Bytes(rest) if rest.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match &self.payload {
            Payload::Bytes(rest) => SizeHint::with_exact(rest.len() as u64),
            Payload::Stream(_) => SizeHint::default(),
        }
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        // Hyper drops the body once the request is sent. Restart the timeout, so that the response
        // gets all of it, however long connecting took.
        self.activity.record();
    }
}
