//! Enforces the minimum speed of connections that [`platform::pace`] defines.
//!
//! [`PacedBody`] measures the sender of a request. Hyper reads from the socket only while a handler
//! waits for the body, so time in which the handler is busy does not count. [`PacedStream`]
//! measures the reader of a response: it counts the time in which the socket accepts no data,
//! because the other side does not read. Both close connections that are too slow, which releases
//! the resources of the request, such as its part of the byte budget.
//!
//! A reader of a response may stay too slow for minutes, unless other requests need the memory. The
//! reason is that proxies and video players read nothing while their own buffers are full.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use platform::pace::{Pace, SLOWEST, TooSlow};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use crate::admission::Slot;
use crate::anonymous::ReadLimit;
use crate::closing::{Linger, Unread};
use crate::heads::HeadWatch;
use crate::interim::Interim;

/// A function that returns the current minimum speed in bytes per second.
#[derive(Clone)]
pub struct Slowest(Arc<dyn Fn() -> u64 + Send + Sync>);

impl Slowest {
    /// Creates a limit that calls `request` at the end of each measurement.
    pub fn new(request: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self(Arc::new(request))
    }
}

impl Default for Slowest {
    fn default() -> Self {
        Self::new(|| SLOWEST)
    }
}

impl std::fmt::Debug for Slowest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes per second", (self.0)())
    }
}

/// Measures the time spent waiting for the other side.
struct Watch {
    pace: Pace,
    window: Duration,
    slowest: Slowest,
    /// Time for which the other side may be too slow. While memory is short, `slowest` is above its
    /// default, and a single slow window ends the connection.
    timeout: Duration,
    /// Total length of the most recent consecutive windows that were too slow.
    slow_for: Duration,
    /// Start of the current wait, and a timer for the end of the measurement.
    waiting: Option<(Instant, Pin<Box<Sleep>>)>,
}

impl Watch {
    fn over(window: Duration, slowest: Slowest, timeout: Duration) -> Self {
        Self {
            pace: Pace::over(window),
            window,
            timeout,
            slow_for: Duration::ZERO,
            slowest,
            waiting: None,
        }
    }

    /// Records that `bytes` were transferred. Returns an error if the speed was too low.
    fn moved(&mut self, bytes: usize) -> Result<(), TooSlow> {
        let waited = self
            .waiting
            .take()
            .map_or(Duration::ZERO, |(since, _)| since.elapsed());
        self.step(waited, bytes as u64)
    }

    fn step(&mut self, waited: Duration, bytes: u64) -> Result<(), TooSlow> {
        let ends_window = waited >= self.pace.left();
        match self.pace.step(waited, bytes, (self.slowest.0)()) {
            Ok(()) if ends_window => self.slow_for = Duration::ZERO,
            Ok(()) => {}
            Err(slow) => {
                self.slow_for += slow.window;
                if self.slow_for >= self.timeout || slow.slowest > SLOWEST {
                    return Err(slow);
                }
                self.pace = Pace::over(self.window);
            }
        }
        Ok(())
    }

    /// Records that no data can be transferred now. Returns `Ready` once this has lasted too long.
    fn stuck(&mut self, context: &mut Context<'_>) -> Poll<TooSlow> {
        loop {
            let left = self.pace.left();
            let (since, alarm) = self
                .waiting
                .get_or_insert_with(|| (Instant::now(), Box::pin(tokio::time::sleep(left))));
            ready!(alarm.as_mut().poll(context));
            let waited = since.elapsed();
            self.waiting = None;
            if let Err(slow) = self.step(waited, 0) {
                return Poll::Ready(slow);
            }
        }
    }
}

/// A request body with a minimum speed.
pub(crate) struct PacedBody {
    inner: hyper::body::Incoming,
    watch: Watch,
    /// Whether the body has ended or failed.
    is_over: bool,
    unread: Unread,
}

impl PacedBody {
    /// Wraps `inner`. [`SLOWEST`] bytes per second must arrive in each `window` of waiting.
    pub(crate) fn new(inner: hyper::body::Incoming, window: Duration, unread: Unread) -> Self {
        unread.set(false);
        Self {
            inner,
            watch: Watch::over(window, Slowest::default(), window),
            is_over: false,
            unread,
        }
    }
}

impl Drop for PacedBody {
    fn drop(&mut self) {
        if !self.is_over && !http_body::Body::is_end_stream(&self.inner) {
            self.unread.set(true);
        }
    }
}

impl http_body::Body for PacedBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = &mut *self;
        let polled = match Pin::new(&mut this.inner).poll_frame(context) {
            Poll::Ready(Some(Ok(frame))) => {
                let bytes = frame.data_ref().map_or(0, Bytes::len);
                Poll::Ready(Some(
                    this.watch.moved(bytes).map(|()| frame).map_err(Into::into),
                ))
            }
            Poll::Ready(other) => Poll::Ready(other.map(|frame| frame.map_err(Into::into))),
            Poll::Pending => this.watch.stuck(context).map(|slow| Some(Err(slow.into()))),
        };
        this.is_over |= matches!(polled, Poll::Ready(None | Some(Err(_))));
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// A connection whose client must read responses at a minimum speed, and must send the header of
/// each request within a timeout.
pub(crate) struct PacedStream<S> {
    inner: S,
    watch: Watch,
    heads: HeadWatch,
    slot: Arc<Slot>,
    pub(crate) interim: Interim,
    pub(crate) unread: Unread,
    pub(crate) read_limit: ReadLimit,
    lingering: Option<Linger>,
}

impl<S> PacedStream<S> {
    pub(crate) fn new(
        inner: S,
        window: Duration,
        slowest: Slowest,
        send_timeout: Duration,
        heads: HeadWatch,
        slot: Arc<Slot>,
    ) -> Self {
        Self {
            inner,
            watch: Watch::over(window, slowest, send_timeout),
            heads,
            slot,
            interim: Interim::default(),
            unread: Unread::default(),
            read_limit: ReadLimit::default(),
            lingering: None,
        }
    }
}

impl<S: AsyncWrite + Unpin> PacedStream<S> {
    /// Writes the `100 Continue` that is queued, if any.
    fn catch_up(&mut self, is_flush: bool, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.interim.poll_send(&mut self.inner, is_flush, context) {
            Poll::Pending => self.watch.stuck(context).map(|slow| Err(late(slow))),
            sent => sent,
        }
    }

    fn outcome(
        &mut self,
        wrote: Poll<io::Result<usize>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        match wrote {
            Poll::Ready(Ok(bytes)) => {
                Poll::Ready(self.watch.moved(bytes).map(|()| bytes).map_err(late))
            }
            Poll::Ready(failed) => Poll::Ready(failed),
            Poll::Pending => self.watch.stuck(context).map(|slow| Err(late(slow))),
        }
    }
}

fn late(slow: TooSlow) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, slow)
}

/// Returns why a [`PacedStream`] has ended a connection, if `error` comes from that.
pub(crate) fn reason_of_cut(error: &hyper::Error) -> Option<&'static str> {
    let cause: &io::Error = std::error::Error::source(error)?.downcast_ref()?;
    let slow: &TooSlow = cause.get_ref()?.downcast_ref()?;
    Some(if slow.slowest > SLOWEST {
        "other downloads wait for memory"
    } else {
        "the send timeout has passed"
    })
}

impl<S: AsyncRead + Unpin> AsyncRead for PacedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = match self.read_limit.bytes() {
            Some(limit) => Pin::new(&mut (&mut self.inner).take(limit)).poll_read(context, buffer),
            None => Pin::new(&mut self.inner).poll_read(context, buffer),
        };
        if self.heads.read(polled.is_ready(), context).is_ready() {
            let message = "the header of a request takes too long";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, message)));
        }
        polled
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for PacedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.catch_up(false, context))?;
        let wrote = Pin::new(&mut self.inner).poll_write(context, bytes);
        self.outcome(wrote, context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.catch_up(false, context))?;
        let wrote = Pin::new(&mut self.inner).poll_write_vectored(context, bytes);
        self.outcome(wrote, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.catch_up(true, context))?;
        ready!(Pin::new(&mut self.inner).poll_flush(context))?;
        self.slot.note_flushed();
        Poll::Ready(Ok(()))
    }

    /// Closes the sending direction, and then discards what the client still sends. Closing with
    /// unread data would reset the connection before the client has read the response.
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.lingering.is_none() {
            ready!(Pin::new(&mut this.inner).poll_shutdown(context))?;
        }
        let linger = || Linger::new(this.unread.get());
        let linger = this.lingering.get_or_insert_with(linger);
        linger.poll(&mut this.inner, context).map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::Router;
    use axum::body::Body;
    use axum::extract::Request;
    use axum::routing::{get, put};
    use futures_util::StreamExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
    use tokio::time::sleep;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::server::{ServerOptions, serve_stream};

    const S: Duration = Duration::from_secs(1);

    fn connect(router: Router) -> DuplexStream {
        connect_with(router, ServerOptions::default())
    }

    fn connect_with(router: Router, options: ServerOptions) -> DuplexStream {
        let (here, there) = tokio::io::duplex(1 << 10);
        tokio::spawn(serve_stream(
            there,
            router,
            options,
            CancellationToken::new(),
        ));
        here
    }

    async fn eat(request: Request) -> String {
        let mut body = request.into_body().into_data_stream();
        let mut bytes = 0;
        while let Some(frame) = body.next().await {
            match frame {
                Ok(frame) => bytes += frame.len(),
                Err(error) => return format!("after {bytes}: {error}"),
            }
        }
        format!("all {bytes}")
    }

    #[tokio::test(start_paused = true)]
    async fn body_must_have_a_minimum_speed() {
        // (bytes per piece, interval in ms, result of the handler for 61,440 bytes)
        for (piece, every, seen) in [
            (1024, 900, "all 61440"),
            (1024, 1100, "after 27648: 27648 bytes arrived in 30 s"),
            (1, 7000, "after 4: 4 bytes"),
        ] {
            let mut client = connect(Router::new().route("/", put(eat)));
            client
                .write_all(
                    b"PUT / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\
                      content-length: 61440\r\n\r\n",
                )
                .await
                .unwrap();
            let (mut reader, mut writer) = tokio::io::split(client);
            let writing = tokio::spawn(async move {
                for _ in 0..61_440 / piece {
                    // waits: to send slowly, on a paused clock
                    sleep(Duration::from_millis(every)).await;
                    if writer.write_all(&vec![0; piece]).await.is_err() {
                        break;
                    }
                }
            });
            let mut reply = String::new();
            reader.read_to_string(&mut reply).await.unwrap();
            assert!(
                reply.contains(seen),
                "{piece} bytes every {every} ms: {reply}"
            );
            writing.abort();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn time_of_the_handler_does_not_count() {
        async fn late(request: Request) -> String {
            sleep(100 * S).await; // waits: a handler that is busy, on a paused clock
            eat(request).await
        }
        let mut client = connect(Router::new().route("/", put(late)));
        client
            .write_all(
                b"PUT / HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 3\r\n\r\nabc",
            )
            .await
            .unwrap();
        let mut reply = String::new();
        client.read_to_string(&mut reply).await.unwrap();
        assert!(reply.ends_with("all 3"), "{reply}");
    }

    /// Decrements a counter when it is dropped, like a resource that a response releases.
    struct Held(Arc<AtomicUsize>);

    impl Drop for Held {
        fn drop(&mut self) {
            self.0.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Returns a router with an endless response, and the number of responses that still exist.
    fn endless() -> (Router, Arc<AtomicUsize>) {
        let held = Arc::new(AtomicUsize::new(0));
        let counting = held.clone();
        let reply = move || async move {
            counting.fetch_add(1, Ordering::SeqCst);
            let guard = Held(counting);
            Body::from_stream(futures_util::stream::repeat_with(move || {
                let _held = &guard;
                Ok::<_, io::Error>(Bytes::from_static(&[0; 4096]))
            }))
        };
        (Router::new().route("/", get(reply)), held)
    }

    async fn until_released(held: &AtomicUsize) -> Duration {
        let since = Instant::now();
        while held.load(Ordering::SeqCst) > 0 {
            assert!(since.elapsed() < 100 * S, "the response still exists");
            sleep(S).await; // waits: for the server's timeout, on a paused clock
        }
        since.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn stopped_reader_releases_its_response() {
        let (router, held) = endless();
        let mut client = connect(router);
        client
            .write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
            .await
            .unwrap();
        let mut some = [0; 4096];
        // A reader with 2 KiB/s is fast enough.
        for _ in 0..100 {
            client.read_exact(&mut some).await.unwrap();
            sleep(2 * S).await; // waits: to read slowly, on a paused clock
        }

        assert_eq!(held.load(Ordering::SeqCst), 1);
        let took = until_released(&held).await;
        assert!((29..=61).contains(&took.as_secs()), "{took:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn reader_may_pause_until_the_send_timeout() {
        let (router, held) = endless();
        let options = ServerOptions {
            send_timeout: 300 * S,
            ..ServerOptions::default()
        };
        let mut client = connect_with(router, options);
        client
            .write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
            .await
            .unwrap();
        for _ in 0..3 {
            client.read_exact(&mut vec![0; 1 << 20]).await.unwrap();
            sleep(290 * S).await; // waits: a pause, on a paused clock
        }
        let took = until_released(&held).await;
        assert!((10..=41).contains(&took.as_secs()), "{took:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_reader_is_disconnected_when_others_wait() {
        let (router, held) = endless();
        let waiting = Arc::new(AtomicUsize::new(0));
        let others = waiting.clone();
        let slowest = Slowest::new(move || {
            if others.load(Ordering::SeqCst) > 0 {
                64 << 10
            } else {
                SLOWEST
            }
        });

        let mut client = connect_with(
            router,
            ServerOptions {
                slowest,
                send_timeout: 300 * S,
                ..ServerOptions::default()
            },
        );
        client
            .write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
            .await
            .unwrap();
        let reading = tokio::spawn(async move {
            let mut some = [0; 4096];
            while client.read_exact(&mut some).await.is_ok() {
                sleep(2 * S).await; // waits: to read slowly, on a paused clock
            }
        });

        // waits: to check that the reader stays connected while no others wait, on a paused clock
        sleep(200 * S).await;
        assert_eq!(held.load(Ordering::SeqCst), 1);
        waiting.store(1, Ordering::SeqCst);
        let took = until_released(&held).await;
        assert!(took < 61 * S, "{took:?}");
        reading.await.unwrap();
    }
}
