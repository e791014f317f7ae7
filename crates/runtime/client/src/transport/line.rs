//! Gives connections to hyper, and records how they end.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;

use crate::connect::{Connector, Stream};
use crate::request::causes;

/// Adapts a [`Connector`] to the trait that hyper requires.
#[derive(Clone)]
pub(super) struct Connecting(pub Arc<dyn Connector>);

impl tower::Service<Uri> for Connecting {
    type Response = Line;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Line>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.0.clone();
        Box::pin(async move {
            let address = uri.authority().map_or("", |authority| authority.as_str());
            Ok(Line::new(connector.connect(address).await?))
        })
    }
}

/// Adapts a [`Stream`] to the traits that hyper requires.
pub(super) struct Line(TokioIo<Box<dyn Stream>>, Arc<Liveness>);

impl Line {
    pub fn new(stream: Box<dyn Stream>) -> Self {
        Self(TokioIo::new(stream), Arc::default())
    }

    pub fn liveness(&self) -> Arc<Liveness> {
        self.1.clone()
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        self.1.is_closed.store(true, Ordering::Release);
    }
}

/// Tells whether a [`Line`] has ended, and why.
#[derive(Default)]
pub(super) struct Liveness {
    is_closed: AtomicBool,
    read_error: OnceLock<String>,
}

impl Liveness {
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Returns the message of the first read that has failed.
    pub fn read_error(&self) -> Option<&str> {
        self.read_error.get().map(String::as_str)
    }
}

impl Connection for Line {
    fn connected(&self) -> Connected {
        Connected::new().extra(self.liveness())
    }
}

impl Read for Line {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.0).poll_read(cx, buf);
        if let Poll::Ready(Err(error)) = &read {
            self.1.read_error.get_or_init(|| causes(error));
        }
        read
    }
}

impl Write for Line {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, bufs)
    }
}
