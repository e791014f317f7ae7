//! The runtime for a library that is written against `async-rs`, such as the AMQP client.
//!
//! Such a library accepts only connections of its runtime's type. This runtime has Tokio's tasks
//! and the real clock, but any type of connection, so the caller can supply one that is open.

use std::io;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use async_rs::traits::Reactor;
use async_rs::util::{DummyIO, RuntimeParts};
use async_rs::{Runtime, Tokio};
use futures_io::{AsyncRead, AsyncWrite};
use futures_util::Stream;

/// Tokio's timers, with `S` as the type of connections. It opens no connection itself.
#[derive(Clone, Debug)]
pub struct Timers<S>(Tokio, PhantomData<fn() -> S>);

/// Returns the current runtime, with `S` as the type of its connections.
pub fn current<S>() -> Runtime<RuntimeParts<Tokio, Timers<S>>>
where
    S: AsyncRead + AsyncWrite + std::fmt::Debug + Send + Unpin + 'static,
{
    let timers = Timers(Tokio::current(), PhantomData);
    Runtime::new(RuntimeParts::new(Tokio::current(), timers))
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Reactor for Timers<S> {
    type TcpStream = S;
    type Sleep = <Tokio as Reactor>::Sleep;

    fn sleep(&self, duration: Duration) -> Self::Sleep {
        self.0.sleep(duration)
    }

    fn interval(&self, period: Duration) -> impl Stream<Item = Instant> + Send + 'static {
        self.0.interval(period)
    }

    fn register<H>(
        &self,
        _: H,
    ) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + 'static> {
        Err::<DummyIO, io::Error>(io::ErrorKind::Unsupported.into())
    }

    fn tcp_connect_addr(
        &self,
        _: SocketAddr,
    ) -> impl Future<Output = io::Result<Self::TcpStream>> + Send + 'static {
        std::future::ready(Err(io::Error::from(io::ErrorKind::Unsupported)))
    }
}
