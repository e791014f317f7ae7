//! A connection to an AMQP broker through lapin: its login, its exchange, and its errors in words.

use std::io;
use std::time::Duration;

use api::broker::{AmqpAddress, Message};
use bootstrap::library_runtime;
use futures_util::future::try_join_all;
use lapin::options::{BasicPublishOptions, ConfirmSelectOptions, ExchangeDeclareOptions};
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::protocol::{AMQPErrorKind, AMQPHardError, AMQPSoftError};
use lapin::types::{AMQPValue, FieldTable};
use lapin::uri::AMQPUri;
use lapin::{
    AsyncTcpStream, BasicProperties, Channel, Confirmation, ConnectionProperties, ErrorKind,
    ExchangeKind,
};
use tokio::time::timeout;

use super::socket::{self, Lender, Socket};
use crate::dial::{Dialer, lost};

/// The longest heartbeat timeout that we agree to. lapin gives up after twice this much silence.
const HEARTBEAT_S: u16 = 30;

/// The largest frame that we agree to. It is RabbitMQ's default.
const MAX_FRAME_BYTES: u32 = 128 << 10;

/// How long the broker gets to confirm that the connection closes. It is a guess.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// The delivery mode of a message that survives a restart of the broker.
const PERSISTENT: u8 = 2;

/// A connection that has logged in to its virtual host. Dropping it ends its socket and its thread.
pub(super) struct Connection {
    pub amqp: lapin::Connection,
    _lender: Lender,
}

impl Connection {
    pub async fn open(dialer: &Dialer, address: &AmqpAddress) -> Result<Self, String> {
        // The default user is `guest`. The host is not used, because lapin gets an open stream.
        let mut uri = AMQPUri {
            vhost: address.vhost.clone(),
            ..AMQPUri::default()
        };
        if let Some(login) = &dialer.broker.login {
            uri.authority.userinfo.username.clone_from(&login.user);
            uri.authority.userinfo.password.clone_from(&login.password);
        }
        uri.query.heartbeat = Some(HEARTBEAT_S);
        uri.query.frame_max = Some(MAX_FRAME_BYTES);
        let properties = ConnectionProperties::default()
            .with_client_property("product".into(), "kvfs".into())
            .with_client_property("version".into(), env!("CARGO_PKG_VERSION").into());

        let (lender, socket) = socket::lend(dialer.dial(&address.broker).await?);
        let opened = lapin::Connection::connector(
            uri,
            library_runtime::current::<Socket>(),
            async move |_, _| Ok(AsyncTcpStream::Plain(socket.clone())),
            properties,
        );
        match opened.await {
            Ok(amqp) => Ok(Self {
                amqp,
                _lender: lender,
            }),
            Err(error) => Err(match refusal(&error) {
                Some((AMQPSoftError::ACCESSREFUSED, reason)) => {
                    let reason = dialer.quote(reason.as_bytes());
                    format!("the broker refuses the login: {reason}")
                }
                _ => describe(dialer, &error),
            }),
        }
    }

    /// Creates the exchange if it is missing, and returns a channel that confirms its messages.
    pub async fn prepare(&self, address: &AmqpAddress) -> lapin::Result<Channel> {
        let mut channel = self.amqp.create_channel().await?;

        // Ask first, because a declaration that differs from an existing exchange is refused, and
        // because it needs a further permission. The default exchange always exists.
        if !address.exchange.is_empty()
            && let Err(error) = declare(&channel, address, true).await
        {
            let is_missing = match refusal(&error) {
                Some((AMQPSoftError::NOTFOUND, _)) => true,
                // RabbitMQ 4.2.6 and 4.3.0 refuse even the question to a user who may only write.
                // If the exchange is missing, the first message reveals that.
                Some((AMQPSoftError::ACCESSREFUSED, _)) => false,
                _ => return Err(error),
            };
            // A refusal closes its channel.
            channel = self.amqp.create_channel().await?;
            if is_missing {
                declare(&channel, address, false).await?;
            }
        }

        let options = ConfirmSelectOptions::default();
        channel.confirm_select(options).await?;
        Ok(channel)
    }

    /// Says goodbye, because RabbitMQ logs a warning for a connection that just ends.
    pub async fn close(&self) {
        // The connection ends in any case.
        drop(timeout(CLOSE_WITHIN, self.amqp.close(REPLY_SUCCESS, "".into())).await);
    }
}

/// Publishes messages with the properties that MinIO sends, and returns a confirm for each.
pub(super) async fn publish(
    channel: Channel,
    address: &AmqpAddress,
    messages: Vec<Message>,
) -> lapin::Result<Vec<Confirmation>> {
    let publish = |message: Message| publish_one(&channel, address, message);
    try_join_all(messages.into_iter().map(publish)).await
}

/// Returns an error of lapin as a clause that is safe to show.
pub(super) fn describe(dialer: &Dialer, error: &lapin::Error) -> String {
    const NOT_AMQP: &str =
        "the response is not in AMQP 0-9-1; check the port, and whether it expects TLS";
    match error.kind() {
        // This is how lapin reports the end of the stream.
        ErrorKind::IOError(error) if error.kind() == io::ErrorKind::ConnectionAborted => {
            lost(&io::ErrorKind::UnexpectedEof.into())
        }
        ErrorKind::IOError(error) => lost(error),
        ErrorKind::MissingHeartbeatError => "the broker has stopped its heartbeats".to_owned(),
        ErrorKind::ParsingError(_) | ErrorKind::InvalidProtocolVersion(_) => NOT_AMQP.to_owned(),
        ErrorKind::ProtocolError(error) => {
            let reason = dialer.quote(error.get_message().as_str().as_bytes());
            match error.kind() {
                AMQPErrorKind::Hard(AMQPHardError::FRAMEERROR) => format!("{NOT_AMQP} ({reason})"),
                AMQPErrorKind::Hard(_) => format!("the broker closes the connection: {reason}"),
                AMQPErrorKind::Soft(_) => format!("the broker closes the channel: {reason}"),
            }
        }
        _ => {
            let reason = dialer.quote(error.to_string().as_bytes());
            format!("the broker does what a publisher does not expect: {reason}")
        }
    }
}

/// Returns the code and the reason if the broker has refused a request.
fn refusal(error: &lapin::Error) -> Option<(&AMQPSoftError, &str)> {
    let ErrorKind::ProtocolError(error) = error.kind() else {
        return None;
    };
    match error.kind() {
        AMQPErrorKind::Soft(code) => Some((code, error.get_message().as_str())),
        AMQPErrorKind::Hard(_) => None,
    }
}

/// A passive declaration only asks whether the exchange exists.
async fn declare(channel: &Channel, address: &AmqpAddress, is_passive: bool) -> lapin::Result<()> {
    let options = ExchangeDeclareOptions {
        passive: is_passive,
        durable: address.is_durable,
        auto_delete: address.is_auto_deleted,
        internal: address.is_internal,
        nowait: false,
    };
    let name = address.exchange.as_str().into();
    let kind = ExchangeKind::Custom(address.exchange_type.clone());
    let declared = channel.exchange_declare(name, kind, options, FieldTable::default());
    declared.await
}

async fn publish_one(
    channel: &Channel,
    address: &AmqpAddress,
    message: Message,
) -> lapin::Result<Confirmation> {
    let mut headers = FieldTable::default();
    for (name, value) in [
        ("minio-bucket", message.bucket),
        ("minio-event", message.event_name),
    ] {
        headers.insert(name.into(), AMQPValue::LongString(value.into()));
    }
    let properties = BasicProperties::default()
        .with_content_type("application/json".into())
        .with_headers(headers)
        .with_delivery_mode(PERSISTENT);
    let options = BasicPublishOptions {
        mandatory: address.is_mandatory,
        immediate: false,
    };

    let exchange = address.exchange.as_str().into();
    let routing_key = address.routing_key.as_str().into();
    let written = channel.basic_publish(exchange, routing_key, options, &message.body, properties);
    written.await?.await
}
