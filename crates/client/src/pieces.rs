//! Sending and receiving bodies, with timeouts that start again whenever bytes arrive or leave.

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use api::pages::Gathered;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::sync::watch;

use crate::ask::Ask;

/// Size of the pieces in which a body is passed to the connection. The pieces are not copied.
const PIECE_BYTES: usize = 256 << 10;

/// A request body that reports when a piece was sent.
pub(crate) struct Pieces {
    rest: Bytes,
    progress: watch::Sender<()>,
}

impl Pieces {
    /// Splits `body` into pieces. Returns a receiver that is notified of each piece sent.
    pub fn of(body: Bytes) -> (Self, watch::Receiver<()>) {
        let (progress, watching) = watch::channel(());
        (
            Self {
                rest: body,
                progress,
            },
            watching,
        )
    }
}

impl Body for Pieces {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.rest.is_empty() {
            return Poll::Ready(None);
        }
        self.progress.send_replace(());
        let length = self.rest.len().min(PIECE_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}

/// Runs `future`. Returns `None` if there is neither a result nor any progress for `timeout`.
pub(crate) async fn timeout_without_progress<T>(
    timeout: Duration,
    mut progress: watch::Receiver<()>,
    future: impl Future<Output = T>,
) -> Option<T> {
    let mut future = pin!(future);
    loop {
        tokio::select! {
            biased;
            done = &mut future => return Some(done),
            moved = progress.changed() => {
                if moved.is_err() {
                    // The body is sent. Only the response is missing.
                    return tokio::time::timeout(timeout, future).await.ok();
                }
            }
            () = tokio::time::sleep(timeout) => return None,
        }
    }
}

/// The reason why a response body could not be read.
pub(crate) enum Lost {
    Silent,
    TooLong,
    Broken(hyper::Error),
}

/// Reads the whole body of the response to `ask`. Fails if it is too long, or if no bytes arrive
/// for the timeout.
pub(crate) async fn collect(mut body: Incoming, ask: &Ask) -> Result<Bytes, Lost> {
    let limit = ask.max_reply_bytes;
    let timeout = ask.timeout;
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if announced > limit {
        return Err(Lost::TooLong);
    }

    let mut whole: Option<Gathered> = None;
    loop {
        let frame = match tokio::time::timeout(timeout, body.frame()).await {
            Err(_) => return Err(Lost::Silent),
            Ok(None) => return Ok(whole.map(Gathered::finish).unwrap_or_default()),
            Ok(Some(frame)) => frame.map_err(Lost::Broken)?,
        };
        ask.piece_received();
        let Ok(data) = frame.into_data() else {
            continue;
        };

        if whole.as_ref().map_or(0, Gathered::len) + data.len() > limit {
            return Err(Lost::TooLong);
        }
        if whole.is_none() && body.is_end_stream() {
            return Ok(data); // The body is complete, so it need not be copied.
        }
        whole
            .get_or_insert_with(|| Gathered::new(announced))
            .push(&data);
    }
}
