//! A connection to an AMQP broker: its handshake, its one channel, and its exchange.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use api::broker::AmqpAddress;
use bytes::{Buf, BytesMut};
use client::Stream;
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::time::timeout;

use super::frames::{self, Frame, Id, MAX_FRAME_BYTES, MIN_FRAME_BYTES, method};
use crate::dial::{Dialer, lost};
use crate::wire::{Builder, Malformed};

/// The longest heartbeat timeout that we agree to. Each side sends two heartbeats in this time.
pub(super) const HEARTBEAT_S: u16 = 30;

/// How long the broker gets to confirm that the connection closes. It is a guess.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

const READ_BYTES: usize = 16 << 10;

// Reply codes.
const SUCCESS: u16 = 200;
const NOT_FOUND: u16 = 404;

/// A connection that has logged in to its virtual host.
pub(super) struct Connection<'a> {
    dialer: &'a Dialer,
    stream: Box<dyn Stream>,
    input: BytesMut,
    output: BytesMut,
    /// The agreed maximum size of a frame.
    pub frame_bytes: u32,
    /// The time between two of our heartbeats.
    pub beat_every: Duration,
    /// The error for callers while the broker does not read, because it lacks memory or disk space.
    pub alarm: Option<String>,
}

impl<'a> Connection<'a> {
    pub async fn open(dialer: &'a Dialer, address: &AmqpAddress) -> Result<Self, String> {
        let mut connection = Self {
            dialer,
            stream: dialer.dial(&address.broker).await?,
            input: BytesMut::new(),
            output: frames::PROTOCOL_HEADER.into(),
            frame_bytes: MAX_FRAME_BYTES,
            beat_every: Duration::from_secs(HEARTBEAT_S.into()) / 2,
            alarm: None,
        };
        connection.log_in().await?;
        let vhost = Builder::default().short(&address.vhost).short("").u8(0);
        let open = method(frames::OPEN, vhost);
        connection.call(&open, frames::OPEN_OK).await?;
        Ok(connection)
    }

    /// Opens the channel, creates the exchange if it is missing, and asks for confirms.
    pub async fn prepare(&mut self, address: &AmqpAddress) -> Result<(), String> {
        let open = method(frames::CHANNEL_OPEN, Builder::default().short(""));
        self.call(&open, frames::CHANNEL_OPEN_OK).await?;

        // Ask first, because a declaration that differs from an existing exchange is refused, and
        // because it needs a further permission. The default exchange always exists.
        if !address.exchange.is_empty() {
            self.send(&frames::declare(address, true));
            match self.response().await? {
                Frame::Other(frames::DECLARE_OK) => {}
                Frame::Close {
                    is_channel: true,
                    code: NOT_FOUND,
                    ..
                } => {
                    self.send(&method(frames::CHANNEL_CLOSE_OK, Builder::default()));
                    self.call(&open, frames::CHANNEL_OPEN_OK).await?;
                    let declare = frames::declare(address, false);
                    self.call(&declare, frames::DECLARE_OK).await?;
                }
                other => return Err(self.unexpected(&other)),
            }
        }

        let confirm = method(frames::CONFIRM, Builder::default().u8(0));
        self.call(&confirm, frames::CONFIRM_OK).await
    }

    /// Says goodbye, because RabbitMQ logs a warning for a connection that just ends.
    pub async fn close(mut self) {
        let arguments = Builder::default().u16(SUCCESS).short("").u32(0);
        let close = method(frames::CLOSE, arguments);
        // The connection ends in any case.
        drop(timeout(CLOSE_WITHIN, self.call(&close, frames::CLOSE_OK)).await);
    }

    /// Queues frames, which [`Self::receive`] writes.
    pub fn send(&mut self, frames: &[u8]) {
        self.output.extend_from_slice(frames);
    }

    /// Queues a heartbeat, unless other frames still wait.
    pub fn beat(&mut self) {
        if self.output.is_empty() {
            self.send(&frames::frame(frames::HEARTBEAT, 0, &[]));
        }
    }

    /// Waits for the next frame, and writes the queued frames meanwhile. So a broker that does not
    /// read can still be heard. It is safe to cancel.
    pub async fn receive(&mut self) -> Result<Frame, String> {
        loop {
            if let Some(frame) = Frame::take(&mut self.input).map_err(not_amqp)? {
                if let Frame::Blocked(reason) = &frame {
                    let reason = self.dialer.quote(reason);
                    self.alarm = Some(format!("the broker blocks its publishers: {reason}"));
                } else if frame == Frame::Unblocked {
                    self.alarm = None;
                }
                return Ok(frame);
            }
            let read = poll_fn(|context| self.poll_transfer(context)).await;
            read.map_err(|error| lost(&error))?;
        }
    }

    /// Returns the error for a frame that does not belong at this place.
    pub fn unexpected(&self, frame: &Frame) -> String {
        match frame {
            Frame::Close {
                is_channel, reason, ..
            } => {
                let closed = if *is_channel { "channel" } else { "connection" };
                let reason = self.dialer.quote(reason);
                format!("the broker closes the {closed}: {reason}")
            }
            _ => "the broker sends an AMQP frame that a publisher does not expect".to_owned(),
        }
    }

    async fn log_in(&mut self) -> Result<(), String> {
        let mechanisms = match self.response().await? {
            Frame::Start(mechanisms) => mechanisms,
            other => return Err(self.unexpected(&other)),
        };
        let mut names = mechanisms.split(|byte| *byte == b' ');
        if !names.any(|name| name == b"PLAIN") {
            let offered = self.dialer.quote(&mechanisms);
            return Err(format!(
                "the broker does not offer the SASL mechanism PLAIN; it offers {offered}"
            ));
        }
        self.send(&match &self.dialer.broker.login {
            Some(login) => frames::start_ok(&login.user, &login.password),
            None => frames::start_ok("guest", "guest"),
        });

        let (frame_bytes, heartbeat_s) = match self.response().await? {
            Frame::Tune {
                frame_bytes: frame_bytes @ (0 | MIN_FRAME_BYTES..),
                heartbeat_s,
            } => (frame_bytes, heartbeat_s),
            Frame::Close { reason, .. } => {
                let reason = self.dialer.quote(&reason);
                return Err(format!("the broker refuses the login: {reason}"));
            }
            other => return Err(self.unexpected(&other)),
        };
        if frame_bytes != 0 {
            self.frame_bytes = frame_bytes.min(MAX_FRAME_BYTES);
        }
        let heartbeat_s = match heartbeat_s {
            0 => HEARTBEAT_S,
            proposed => proposed.min(HEARTBEAT_S),
        };
        self.beat_every = Duration::from_secs(heartbeat_s.into()) / 2;
        let channels = 1;
        let limits = Builder::default().u16(channels).u32(self.frame_bytes);
        self.send(&method(frames::TUNE_OK, limits.u16(heartbeat_s)));
        Ok(())
    }

    async fn call(&mut self, request: &[u8], expected: Id) -> Result<(), String> {
        self.send(request);
        match self.response().await? {
            Frame::Other(id) if id == expected => Ok(()),
            other => Err(self.unexpected(&other)),
        }
    }

    /// Like [`Self::receive`], but skips the frames that can come at any time.
    async fn response(&mut self) -> Result<Frame, String> {
        loop {
            match self.receive().await? {
                Frame::Heartbeat | Frame::Blocked(_) | Frame::Unblocked => {}
                frame => return Ok(frame),
            }
        }
    }

    /// Writes as much as possible, and is ready when more input has arrived.
    fn poll_transfer(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = self.poll_write(context);
        // Read even after a failed write, because the broker may have sent its reason.
        self.input.reserve(READ_BYTES);
        let read = pin!(self.stream.read_buf(&mut self.input)).poll(context);
        match (read, written) {
            (Poll::Ready(Ok(0)), _) => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
            (Poll::Ready(read), _) => Poll::Ready(read.map(drop)),
            (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error)),
            (Poll::Pending, _) => Poll::Pending,
        }
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.output))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.output.advance(written),
            }
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }
}

fn not_amqp(_: Malformed) -> String {
    "the response is not in AMQP 0-9-1; check the port, and whether it expects TLS".to_owned()
}
