//! The frames of AMQP 0-9-1 that a publisher sends and receives.
//!
//! A frame has a type, a channel, a payload with its length, and an end marker. The payload of a
//! method starts with the method's id.
//!
//! Source: "AMQP 0-9-1 complete reference guide", and RabbitMQ's "Protocol extensions".

use api::broker::{AmqpAddress, Message};
use bytes::{Buf, BytesMut};

use crate::wire::{Builder, Fields, Malformed};

pub(super) const PROTOCOL_HEADER: &[u8] = b"AMQP\0\0\x09\x01";

/// The limits of a frame's size. The minimum is that of the protocol, and the maximum is RabbitMQ's
/// default.
pub(super) const MIN_FRAME_BYTES: u32 = 4096;
pub(super) const MAX_FRAME_BYTES: u32 = 128 << 10;

/// The bytes of a frame besides its payload.
const OVERHEAD_BYTES: usize = 8;
const END: u8 = 0xce;

// The types of frames.
pub(super) const METHOD: u8 = 1;
pub(super) const HEADER: u8 = 2;
pub(super) const BODY: u8 = 3;
pub(super) const HEARTBEAT: u8 = 8;

/// The only channel besides 0, which belongs to the connection.
const CHANNEL: u16 = 1;

/// The numbers of a method's class and of the method.
pub(super) type Id = (u16, u16);

pub(super) const START: Id = (10, 10);
pub(super) const START_OK: Id = (10, 11);
pub(super) const TUNE: Id = (10, 30);
pub(super) const TUNE_OK: Id = (10, 31);
pub(super) const OPEN: Id = (10, 40);
pub(super) const OPEN_OK: Id = (10, 41);
pub(super) const CLOSE: Id = (10, 50);
pub(super) const CLOSE_OK: Id = (10, 51);
pub(super) const BLOCKED: Id = (10, 60);
pub(super) const UNBLOCKED: Id = (10, 61);
pub(super) const CHANNEL_OPEN: Id = (20, 10);
pub(super) const CHANNEL_OPEN_OK: Id = (20, 11);
pub(super) const CHANNEL_CLOSE: Id = (20, 40);
pub(super) const CHANNEL_CLOSE_OK: Id = (20, 41);
pub(super) const DECLARE: Id = (40, 10);
pub(super) const DECLARE_OK: Id = (40, 11);
pub(super) const PUBLISH: Id = (60, 40);
pub(super) const RETURN: Id = (60, 50);
pub(super) const ACK: Id = (60, 80);
pub(super) const NACK: Id = (60, 120);
pub(super) const CONFIRM: Id = (85, 10);
pub(super) const CONFIRM_OK: Id = (85, 11);

/// A frame from the broker.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Frame {
    /// Begins the handshake, with the names of the mechanisms for a login.
    Start(Vec<u8>),
    /// Proposes limits. Zero means that the broker has none.
    Tune {
        frame_bytes: u32,
        heartbeat_s: u16,
    },
    /// Closes the connection or the channel.
    Close {
        is_channel: bool,
        code: u16,
        reason: Vec<u8>,
    },
    /// Says why the broker has stopped reading from publishers.
    Blocked(Vec<u8>),
    Unblocked,
    /// Says why a message comes back. Its `Header` and `Body` follow.
    Return(Vec<u8>),
    /// Announces a body of this many bytes.
    Header(u64),
    Body(Vec<u8>),
    /// Settles the message with the number `tag`, and with `is_multiple` all before it too.
    Confirm {
        is_ack: bool,
        tag: u64,
        is_multiple: bool,
    },
    Heartbeat,
    /// A method whose arguments do not matter.
    Other(Id),
}

impl Frame {
    /// Removes the first frame from `input`. Returns `None` if that frame is not complete yet.
    pub fn take(input: &mut BytesMut) -> Result<Option<Self>, Malformed> {
        let mut fields = Fields(input);
        let Ok(kind) = fields.u8() else {
            return Ok(None);
        };
        if ![METHOD, HEADER, BODY, HEARTBEAT].contains(&kind) {
            return Err(Malformed);
        }
        let (Ok(channel), Ok(length)) = (fields.u16(), fields.u32()) else {
            return Ok(None);
        };
        if channel > CHANNEL || length > MAX_FRAME_BYTES {
            return Err(Malformed);
        }
        let Ok([payload @ .., end]) = fields.take(length as usize + 1) else {
            return Ok(None);
        };
        if *end != END {
            return Err(Malformed);
        }

        let mut fields = Fields(payload);
        let frame = match kind {
            METHOD => Self::parse_method(fields)?,
            HEADER => {
                let _class_and_weight = fields.u32()?;
                Self::Header(fields.u64()?)
            }
            BODY => Self::Body(payload.to_vec()),
            _ => Self::Heartbeat,
        };
        input.advance(length as usize + OVERHEAD_BYTES);
        Ok(Some(frame))
    }

    fn parse_method(mut fields: Fields<'_>) -> Result<Self, Malformed> {
        let id = (fields.u16()?, fields.u16()?);
        Ok(match id {
            START => {
                let _version = fields.u16()?;
                let _properties = fields.long()?;
                Self::Start(fields.long()?.to_vec())
            }
            TUNE => {
                let _channels = fields.u16()?;
                Self::Tune {
                    frame_bytes: fields.u32()?,
                    heartbeat_s: fields.u16()?,
                }
            }
            CLOSE | CHANNEL_CLOSE => Self::Close {
                is_channel: id == CHANNEL_CLOSE,
                code: fields.u16()?,
                reason: fields.short()?.to_vec(),
            },
            BLOCKED => Self::Blocked(fields.short()?.to_vec()),
            UNBLOCKED => Self::Unblocked,
            RETURN => {
                let _code = fields.u16()?;
                Self::Return(fields.short()?.to_vec())
            }
            ACK | NACK => Self::Confirm {
                is_ack: id == ACK,
                tag: fields.u64()?,
                is_multiple: fields.u8()? & 1 == 1,
            },
            _ => Self::Other(id),
        })
    }
}

pub(super) fn frame(kind: u8, channel: u16, payload: &[u8]) -> Vec<u8> {
    let head = Builder::default().u8(kind).u16(channel);
    head.long(payload).u8(END).0
}

pub(super) fn method(id: Id, arguments: Builder) -> Vec<u8> {
    let channel = if id.0 == START.0 { 0 } else { CHANNEL };
    let payload = Builder::default().u16(id.0).u16(id.1).raw(&arguments.0);
    frame(METHOD, channel, &payload.0)
}

/// Logs in with PLAIN. Without the two capabilities, RabbitMQ would report neither a wrong password
/// nor an alarm.
pub(super) fn start_ok(user: &str, password: &str) -> Vec<u8> {
    let mut capabilities = Builder::default();
    for name in ["authentication_failure_close", "connection.blocked"] {
        capabilities = capabilities.short(name).u8(b't').u8(1);
    }
    let properties = text_field(Builder::default(), "product", "kvfs");
    let properties = properties.short("capabilities").u8(b'F');
    let properties = properties.long(&capabilities.0);

    let login = format!("\0{user}\0{password}");
    let arguments = Builder::default().long(&properties.0).short("PLAIN");
    method(START_OK, arguments.long(login.as_bytes()).short("en_US"))
}

/// A passive declaration only asks whether the exchange exists.
pub(super) fn declare(address: &AmqpAddress, is_passive: bool) -> Vec<u8> {
    let flags = u8::from(is_passive)
        | u8::from(address.is_durable) << 1
        | u8::from(address.is_auto_deleted) << 2
        | u8::from(address.is_internal) << 3;
    let names = Builder::default().u16(0).short(&address.exchange);
    let names = names.short(&address.exchange_type);
    method(DECLARE, names.u8(flags).long(&[]))
}

/// Returns the frames of a persistent message, with the properties that MinIO sends.
pub(super) fn publish(address: &AmqpAddress, message: &Message, frame_bytes: u32) -> Vec<u8> {
    let route = Builder::default().u16(0).short(&address.exchange);
    let route = route.short(&address.routing_key);
    let mut frames = method(PUBLISH, route.u8(address.is_mandatory.into()));

    let headers = text_field(Builder::default(), "minio-bucket", &message.bucket);
    let headers = text_field(headers, "minio-event", &message.event_name);
    let has_type_headers_and_mode = 0b1011 << 12;
    let persistent = 2;
    let mut header = Builder::default().u16(PUBLISH.0).u16(0);
    header = header.u64(message.body.len() as u64);
    header = header.u16(has_type_headers_and_mode);
    header = header.short("application/json").long(&headers.0);
    frames.extend(frame(HEADER, CHANNEL, &header.u8(persistent).0));

    for part in message.body.chunks(frame_bytes as usize - OVERHEAD_BYTES) {
        frames.extend(frame(BODY, CHANNEL, part));
    }
    frames
}

fn text_field(table: Builder, name: &str, value: &str) -> Builder {
    table.short(name).u8(b'S').long(value.as_bytes())
}
