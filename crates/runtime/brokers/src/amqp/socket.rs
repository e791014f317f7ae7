//! Hands a connection of our dialer to lapin, and takes it away again.
//!
//! lapin serves each connection on a thread of its own. When it is dropped, it says goodbye and
//! waits for the broker, which may be frozen. So the stream is only lent. When the [`Lender`] is
//! dropped, the stream closes, lapin's next read fails, and its thread ends.
//!
//! lapin collects a returned message of any size. A broker only echoes what a publisher has sent,
//! so the socket refuses to read much more than it has written.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::{fmt, io};

use client::Stream;
use futures_io::{AsyncRead, AsyncWrite};
use platform::sync::Mutex;
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};

/// Maximum size of what a broker sends without being asked. The returns of a batch are smaller.
pub(super) const MAX_UNASKED_BYTES: usize = 16 << 20;

/// The owner of a stream that lapin uses.
pub(super) struct Lender(Socket);

/// lapin's end of the stream.
#[derive(Clone)]
pub(super) struct Socket(Arc<Mutex<Shared>>);

struct Shared {
    /// `None` after the lender has taken it back.
    stream: Option<Box<dyn Stream>>,
    reader: Waker,
    /// How many bytes may still be read.
    credit_bytes: usize,
}

/// Returns the owner of `stream`, and the end for lapin.
pub(super) fn lend(stream: Box<dyn Stream>) -> (Lender, Socket) {
    let socket = Socket(Arc::new(Mutex::new(Shared {
        stream: Some(stream),
        reader: Waker::noop().clone(),
        credit_bytes: MAX_UNASKED_BYTES,
    })));
    (Lender(socket.clone()), socket)
}

impl Drop for Lender {
    fn drop(&mut self) {
        let mut shared = self.0.0.lock();
        shared.stream = None;
        shared.reader.wake_by_ref();
    }
}

impl Shared {
    fn stream(&mut self) -> io::Result<Pin<&mut Box<dyn Stream>>> {
        let stream = self.stream.as_mut().map(Pin::new);
        stream.ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Socket").finish_non_exhaustive()
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut shared = self.0.lock();
        shared.reader.clone_from(context.waker());
        let mut buffer = ReadBuf::new(buffer);
        if let Err(error) = ready!(shared.stream()?.poll_read(context, &mut buffer)) {
            // After an error, lapin discards its input, which may have the broker's reason.
            return Poll::Ready(match error.kind() {
                io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => Ok(0),
                _ => Err(error),
            });
        }

        let read = buffer.filled().len();
        let credit = shared.credit_bytes.checked_sub(read);
        shared.credit_bytes =
            credit.ok_or_else(|| io::Error::other("it sends far more than it was sent"))?;
        Poll::Ready(Ok(read))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut shared = self.0.lock();
        let written = ready!(shared.stream()?.poll_write(context, bytes))?;
        // A return and its confirm are a little longer than their message.
        shared.credit_bytes = (shared.credit_bytes + 2 * written).min(MAX_UNASKED_BYTES);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().stream()?.poll_flush(context)
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().stream()?.poll_shutdown(context)
    }
}
