//! The broker's end of a connection, and the frames that it sends and expects.

use amq_protocol::frame::{AMQPContentHeader, AMQPFrame, gen_frame, parse_frame};
use lapin::BasicProperties;
use lapin::protocol::{AMQPClass, basic, channel, confirm, connection, exchange};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use crate::mock::{Rig, message};

const FRAME_BYTES: usize = 8192;

/// Builds a method, such as `method!(Basic, basic::Ack { delivery_tag: 1 })`. Fields that are left
/// out have their defaults.
macro_rules! method {
    ($class:ident, $module:ident::$name:ident $({ $($field:ident: $value:expr),* })?) => {{
        #[allow(clippy::needless_update)]
        let fields = $module::$name { $($($field: $value,)*)? ..Default::default() };
        AMQPClass::$class($module::AMQPMethod::$name(fields))
    }};
}
pub(super) use method;

/// The broker's end of a connection.
pub struct Peer {
    pub stream: DuplexStream,
    /// The channel of the last frame that the client has sent.
    channel: u16,
}

impl Peer {
    /// Accepts a connection, and returns it with the client's login.
    pub async fn start(rig: &mut Rig) -> (Self, connection::StartOk) {
        let mut peer = Self {
            stream: rig.accept("mq:1").await,
            channel: 0,
        };
        let header = peer.stream.read_u64().await.unwrap().to_be_bytes();
        assert_eq!(&header, b"AMQP\0\0\x09\x01");
        let start = method!(
            Connection,
            connection::Start {
                mechanisms: "AMQPLAIN PLAIN".into()
            }
        );
        peer.send(start).await;
        match peer.next_method().await {
            AMQPClass::Connection(connection::AMQPMethod::StartOk(login)) => (peer, login),
            other => panic!("{other:?}"),
        }
    }

    pub async fn open(rig: &mut Rig) -> Self {
        Self::open_with_heartbeat(rig, 60).await
    }

    pub async fn open_with_heartbeat(rig: &mut Rig, seconds: u16) -> Self {
        let (mut peer, _) = Self::start(rig).await;
        let bytes = FRAME_BYTES as u32;
        let offer = method!(
            Connection,
            connection::Tune {
                channel_max: 9,
                frame_max: bytes,
                heartbeat: seconds
            }
        );
        peer.send(offer).await;
        let agreed = method!(
            Connection,
            connection::TuneOk {
                channel_max: 9,
                frame_max: bytes,
                heartbeat: seconds.min(30)
            }
        );
        peer.expect(agreed).await;
        peer.expect(method!(
            Connection,
            connection::Open {
                virtual_host: "v".into()
            }
        ))
        .await;
        peer.send(method!(Connection, connection::OpenOk)).await;
        peer
    }

    /// Plays a broker whose exchange exists.
    pub async fn prepare(rig: &mut Rig) -> Self {
        let mut peer = Self::open(rig).await;
        peer.grant_exchange().await;
        peer
    }

    pub async fn grant_exchange(&mut self) {
        self.grant_channel().await;
        self.expect(declaration(true)).await;
        self.send(method!(Exchange, exchange::DeclareOk)).await;
        self.grant_confirms().await;
    }

    /// Refuses the passive declaration, and grants the next channel.
    pub async fn refuse_exchange(&mut self, code: u16) {
        self.grant_channel().await;
        self.expect(declaration(true)).await;
        self.send(close_channel(code, "")).await;
        self.expect(method!(Channel, channel::CloseOk)).await;
        self.grant_channel().await;
    }

    pub async fn grant_channel(&mut self) {
        self.expect(method!(Channel, channel::Open)).await;
        self.send(method!(Channel, channel::OpenOk)).await;
    }

    pub async fn grant_confirms(&mut self) {
        self.expect(method!(Confirm, confirm::Select)).await;
        self.send(method!(Confirm, confirm::SelectOk)).await;
    }

    pub async fn grant_close(&mut self) {
        self.expect(method!(Connection, connection::Close { reply_code: 200 }))
            .await;
        self.send(method!(Connection, connection::CloseOk)).await;
    }

    pub async fn send(&mut self, method: AMQPClass) {
        let bytes = self.encode(method);
        self.stream.write_all(&bytes).await.unwrap();
    }

    pub fn encode(&self, method: AMQPClass) -> Vec<u8> {
        let is_global = matches!(method, AMQPClass::Connection(_));
        let channel = if is_global { 0 } else { self.channel };
        encode(&AMQPFrame::Method(channel, method))
    }

    pub async fn give_back(&mut self, key: &str) {
        self.stream.write_all(&returned(key)).await.unwrap();
    }

    pub async fn block(&mut self) {
        self.send(method!(
            Connection,
            connection::Blocked {
                reason: "low on memory".into()
            }
        ))
        .await;
    }

    /// Returns the next frame that is no heartbeat, or `None` if the client has disconnected.
    pub async fn next(&mut self) -> Option<AMQPFrame> {
        loop {
            let mut bytes = vec![0; 7];
            self.stream.read_exact(&mut bytes).await.ok()?;
            let length = 8 + u32::from_be_bytes(bytes[3..].try_into().unwrap()) as usize;
            assert!(length <= FRAME_BYTES);
            bytes.resize(length, 0);
            self.stream.read_exact(&mut bytes[7..]).await.unwrap();
            let (_, frame) = parse_frame(&bytes[..]).unwrap();
            if frame != AMQPFrame::Heartbeat {
                self.channel = frame.channel_id();
                return Some(frame);
            }
        }
    }

    pub async fn next_method(&mut self) -> AMQPClass {
        match self.next().await {
            Some(AMQPFrame::Method(_, method)) => method,
            other => panic!("{other:?}"),
        }
    }

    pub async fn expect(&mut self, method: AMQPClass) {
        assert_eq!(self.next_method().await, method);
    }

    pub async fn expect_message(&mut self, key: &str) {
        self.expect(publication()).await;
        assert!(self.next().await.unwrap().is_header());
        let body = AMQPFrame::Body(self.channel, message(key).body.to_vec());
        assert_eq!(self.next().await, Some(body));
    }

    /// Waits until the client has disconnected. It may say why, but publishes nothing more.
    pub async fn expect_end(&mut self) {
        while let Some(frame) = self.next().await {
            assert!(matches!(frame, AMQPFrame::Method(..)), "{frame:?}");
        }
    }
}

pub fn encode(frame: &AMQPFrame) -> Vec<u8> {
    gen_frame(frame)(Vec::<u8>::new().into()).unwrap().write
}

pub fn declaration(is_passive: bool) -> AMQPClass {
    method!(
        Exchange,
        exchange::Declare {
            exchange: "e".into(),
            kind: "topic".into(),
            passive: is_passive,
            durable: true
        }
    )
}

pub fn publication() -> AMQPClass {
    method!(
        Basic,
        basic::Publish {
            exchange: "e".into(),
            routing_key: "k".into(),
            mandatory: true
        }
    )
}

pub fn ack(tag: u64, is_multiple: bool) -> AMQPClass {
    method!(
        Basic,
        basic::Ack {
            delivery_tag: tag,
            multiple: is_multiple
        }
    )
}

pub fn nack(tag: u64) -> AMQPClass {
    method!(Basic, basic::Nack { delivery_tag: tag })
}

pub fn close_channel(code: u16, reason: &str) -> AMQPClass {
    method!(
        Channel,
        channel::Close {
            reply_code: code,
            reply_text: reason.into()
        }
    )
}

pub fn close_connection(code: u16, reason: &str) -> AMQPClass {
    method!(
        Connection,
        connection::Close {
            reply_code: code,
            reply_text: reason.into()
        }
    )
}

pub fn header(body_size: u64, properties: BasicProperties) -> AMQPFrame {
    let header = AMQPContentHeader {
        class_id: 60,
        body_size,
        properties,
    };
    AMQPFrame::Header(1, header)
}

/// Returns the frames that precede the body of a returned message.
pub fn start_of_return(body_size: u64) -> Vec<u8> {
    let method = method!(
        Basic,
        basic::Return {
            reply_code: 312,
            reply_text: "NO_ROUTE".into()
        }
    );
    let header = header(body_size, BasicProperties::default());
    [encode(&AMQPFrame::Method(1, method)), encode(&header)].concat()
}

pub fn returned(key: &str) -> Vec<u8> {
    let body = message(key).body;
    let frames = [
        start_of_return(body.len() as u64),
        encode(&AMQPFrame::Body(1, body[..1].to_vec())),
        encode(&AMQPFrame::Body(1, body[1..].to_vec())),
    ];
    frames.concat()
}
