//! Tests of the publisher against a broker that each test plays.
//!
//! lapin works on a thread of its own, so the clock is held, and only the tests advance it.

use amq_protocol::frame::{AMQPContentHeader, AMQPFrame, gen_frame, parse_frame};
use api::broker::{PublishError, Publisher};
use lapin::BasicProperties;
use lapin::protocol::{AMQPClass, basic, channel, confirm, connection, exchange};
use lapin::types::{AMQPValue, FieldTable};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::advance;

use super::socket::MAX_UNASKED_BYTES;
use crate::jobs::{IDLE, TIMEOUT};
use crate::mock::{Call, PASSWORD, Rig, assert_fails, assert_succeeds, hold_clock, message};

const URL: &str = "amqp://mq:1/v?exchange=e&routing-key=k&exchange-type=topic&durable=on";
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

/// The broker's end of a connection.
struct Peer {
    stream: DuplexStream,
    /// The channel of the last frame that the client has sent.
    channel: u16,
}

impl Peer {
    /// Accepts a connection, and returns it with the client's login.
    async fn start(rig: &mut Rig) -> (Self, connection::StartOk) {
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

    async fn open(rig: &mut Rig) -> Self {
        Self::open_with_heartbeat(rig, 60).await
    }

    async fn open_with_heartbeat(rig: &mut Rig, seconds: u16) -> Self {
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
    async fn prepare(rig: &mut Rig) -> Self {
        let mut peer = Self::open(rig).await;
        peer.grant_exchange().await;
        peer
    }

    async fn grant_exchange(&mut self) {
        self.grant_channel().await;
        self.expect(declaration(true)).await;
        self.send(method!(Exchange, exchange::DeclareOk)).await;
        self.grant_confirms().await;
    }

    /// Refuses the passive declaration, and grants the next channel.
    async fn refuse_exchange(&mut self, code: u16) {
        self.grant_channel().await;
        self.expect(declaration(true)).await;
        self.send(close_channel(code, "")).await;
        self.expect(method!(Channel, channel::CloseOk)).await;
        self.grant_channel().await;
    }

    async fn grant_channel(&mut self) {
        self.expect(method!(Channel, channel::Open)).await;
        self.send(method!(Channel, channel::OpenOk)).await;
    }

    async fn grant_confirms(&mut self) {
        self.expect(method!(Confirm, confirm::Select)).await;
        self.send(method!(Confirm, confirm::SelectOk)).await;
    }

    async fn grant_close(&mut self) {
        self.expect(method!(Connection, connection::Close { reply_code: 200 }))
            .await;
        self.send(method!(Connection, connection::CloseOk)).await;
    }

    async fn send(&mut self, method: AMQPClass) {
        let bytes = self.encode(method);
        self.stream.write_all(&bytes).await.unwrap();
    }

    fn encode(&self, method: AMQPClass) -> Vec<u8> {
        let is_global = matches!(method, AMQPClass::Connection(_));
        let channel = if is_global { 0 } else { self.channel };
        encode(&AMQPFrame::Method(channel, method))
    }

    async fn give_back(&mut self, key: &str) {
        self.stream.write_all(&returned(key)).await.unwrap();
    }

    async fn block(&mut self) {
        self.send(method!(
            Connection,
            connection::Blocked {
                reason: "low on memory".into()
            }
        ))
        .await;
    }

    /// Returns the next frame that is no heartbeat, or `None` if the client has disconnected.
    async fn next(&mut self) -> Option<AMQPFrame> {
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

    async fn next_method(&mut self) -> AMQPClass {
        match self.next().await {
            Some(AMQPFrame::Method(_, method)) => method,
            other => panic!("{other:?}"),
        }
    }

    async fn expect(&mut self, method: AMQPClass) {
        assert_eq!(self.next_method().await, method);
    }

    async fn expect_message(&mut self, key: &str) {
        self.expect(publication()).await;
        assert!(self.next().await.unwrap().is_header());
        let body = AMQPFrame::Body(self.channel, message(key).body.to_vec());
        assert_eq!(self.next().await, Some(body));
    }

    /// Waits until the client has disconnected. It may say why, but publishes nothing more.
    async fn expect_end(&mut self) {
        while let Some(frame) = self.next().await {
            assert!(matches!(frame, AMQPFrame::Method(..)), "{frame:?}");
        }
    }
}

fn encode(frame: &AMQPFrame) -> Vec<u8> {
    gen_frame(frame)(Vec::<u8>::new().into()).unwrap().write
}

fn declaration(is_passive: bool) -> AMQPClass {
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

fn publication() -> AMQPClass {
    method!(
        Basic,
        basic::Publish {
            exchange: "e".into(),
            routing_key: "k".into(),
            mandatory: true
        }
    )
}

fn ack(tag: u64, is_multiple: bool) -> AMQPClass {
    method!(
        Basic,
        basic::Ack {
            delivery_tag: tag,
            multiple: is_multiple
        }
    )
}

fn nack(tag: u64) -> AMQPClass {
    method!(Basic, basic::Nack { delivery_tag: tag })
}

fn close_channel(code: u16, reason: &str) -> AMQPClass {
    method!(
        Channel,
        channel::Close {
            reply_code: code,
            reply_text: reason.into()
        }
    )
}

fn close_connection(code: u16, reason: &str) -> AMQPClass {
    method!(
        Connection,
        connection::Close {
            reply_code: code,
            reply_text: reason.into()
        }
    )
}

fn header(body_size: u64, properties: BasicProperties) -> AMQPFrame {
    let header = AMQPContentHeader {
        class_id: 60,
        body_size,
        properties,
    };
    AMQPFrame::Header(1, header)
}

/// Returns the frames that precede the body of a returned message.
fn start_of_return(body_size: u64) -> Vec<u8> {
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

fn returned(key: &str) -> Vec<u8> {
    let body = message(key).body;
    let frames = [
        start_of_return(body.len() as u64),
        encode(&AMQPFrame::Body(1, body[..1].to_vec())),
        encode(&AMQPFrame::Body(1, body[1..].to_vec())),
    ];
    frames.concat()
}

/// Returns a publisher that has sent a message for each key, and has no confirm yet.
async fn sending<const N: usize>(keys: [&str; N]) -> (Rig, Peer, [Call; N]) {
    let mut rig = Rig::new(URL);
    let calls = keys.map(|key| rig.publish(key));
    let mut peer = Peer::prepare(&mut rig).await;
    for key in keys {
        peer.expect_message(key).await;
    }
    (rig, peer, calls)
}

#[tokio::test(start_paused = true)]
async fn a_message_is_mandatory_and_persistent_and_has_the_headers_of_minio() {
    let _held = hold_clock();
    let mut rig = Rig::new(URL);
    let mut large = message("a");
    large.body = vec![b'x'; 9000].into();
    let call = rig.publish_message(large);
    let mut peer = Peer::prepare(&mut rig).await;
    peer.expect(publication()).await;

    let mut headers = FieldTable::default();
    for (name, value) in [
        ("minio-bucket", "photos"),
        ("minio-event", "s3:ObjectCreated:Put"),
    ] {
        headers.insert(name.into(), AMQPValue::LongString(value.into()));
    }
    let properties = BasicProperties::default()
        .with_content_type("application/json".into())
        .with_headers(headers)
        .with_delivery_mode(2);
    assert_eq!(peer.next().await, Some(header(9000, properties)));
    assert_eq!(
        peer.next().await,
        Some(AMQPFrame::Body(1, vec![b'x'; 8184]))
    );
    assert_eq!(peer.next().await, Some(AMQPFrame::Body(1, vec![b'x'; 816])));
    assert!(!call.is_finished());
    peer.send(ack(1, false)).await;
    assert_succeeds(call).await;
}

#[tokio::test(start_paused = true)]
async fn each_message_in_flight_gets_its_own_result() {
    let _held = hold_clock();
    // In both cases, lapin attaches the return to the confirm of another message.
    for confirms in [[nack(3), ack(4, true)], [ack(1, false), nack(3)]] {
        let (_rig, mut peer, [a, b, c, d, e]) = sending(["a", "b", "c", "d", "e"]).await;
        peer.give_back("b").await;
        for confirm in confirms {
            peer.send(confirm).await;
        }
        peer.send(ack(5, true)).await;
        assert_succeeds(a).await;
        assert_fails(b, "reaches no queue (NO_ROUTE)").await;
        assert_fails(c, "basic.nack").await;
        assert_succeeds(d).await;
        assert_succeeds(e).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_confirm_does_not_count_while_its_return_may_be_with_another_message() {
    let _held = hold_clock();
    let (_rig, mut peer, [a, b, c]) = sending(["a", "b", "c"]).await;
    peer.give_back("a").await;
    peer.give_back("b").await;
    peer.send(ack(2, false)).await;
    peer.send(ack(3, false)).await;
    advance(TIMEOUT).await;
    for call in [a, b, c] {
        assert_fails(call, "does not respond within 10 s").await;
    }
    peer.expect_end().await;
}

#[tokio::test(start_paused = true)]
async fn only_a_nack_may_have_left_copies() {
    let _held = hold_clock();
    let mut rig = Rig::new(URL);
    let [nacked, returned] = ["a", "b"].map(|key| {
        let brokers = rig.brokers.clone();
        let broker = rig.broker.clone();
        tokio::spawn(async move { brokers.publish("target", &broker, message(key)).await })
    });
    let mut peer = Peer::prepare(&mut rig).await;
    peer.expect_message("a").await;
    peer.expect_message("b").await;
    peer.send(nack(1)).await;
    peer.give_back("b").await;
    peer.send(ack(2, false)).await;
    assert!(matches!(nacked.await, Ok(Err(PublishError::Partial(_)))));
    assert!(matches!(returned.await, Ok(Err(PublishError::Failed(_)))));
}

#[tokio::test(start_paused = true)]
async fn frames_that_fit_no_message_acknowledge_nothing() {
    let _held = hold_clock();
    let on = |channel, method| encode(&AMQPFrame::Method(channel, method));
    let unknown_method = b"\x01\0\x01\0\0\0\x04\0\x63\0\x63\xce".to_vec();
    let huge_frame = b"\x03\0\x01\0\x10\0\0".to_vec();
    for (frames, error) in [
        (on(1, ack(2, false)), "inexistant delivery_tag"),
        (returned("z"), "reaches no queue"),
        (encode(&AMQPFrame::Body(1, b"x".to_vec())), "unexpected"),
        (unknown_method, "not in AMQP"),
        (huge_frame, "frame too large"),
        (on(1, close_channel(403, "NO")), "channel: NO"),
    ] {
        let (_rig, mut peer, [call]) = sending(["a"]).await;
        let frames = [frames, peer.encode(ack(1, false))].concat();
        peer.stream.write_all(&frames).await.unwrap();
        assert_fails(call, error).await;
        peer.expect_end().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_closes_the_connection_gives_its_reason() {
    let _held = hold_clock();
    let (_rig, mut peer, [call]) = sending(["a"]).await;
    peer.send(close_connection(320, "FORCED")).await;
    assert_fails(call, "connection: FORCED").await;
    peer.expect_end().await;
}

#[tokio::test(start_paused = true)]
async fn an_endless_return_ends_the_connection() {
    let _held = hold_clock();
    let (_rig, mut peer, [call]) = sending(["a"]).await;
    let start = start_of_return(u64::MAX);
    peer.stream.write_all(&start).await.unwrap();
    let part = encode(&AMQPFrame::Body(1, vec![0; 8000]));
    let mut sent = 0;
    while peer.stream.write_all(&part).await.is_ok() {
        sent += part.len();
        assert!(sent < MAX_UNASKED_BYTES + (1 << 20));
    }
    assert_fails(call, "far more than it was sent").await;
}

#[tokio::test(start_paused = true)]
async fn only_a_missing_exchange_is_created() {
    let _held = hold_clock();
    let mut rig = Rig::new(URL);
    let call = rig.publish("a");
    let mut peer = Peer::open(&mut rig).await;
    peer.refuse_exchange(404).await;
    peer.expect(declaration(false)).await;
    peer.send(method!(Exchange, exchange::DeclareOk)).await;
    peer.grant_confirms().await;
    peer.expect_message("a").await;
    peer.send(ack(1, false)).await;
    assert_succeeds(call).await;

    let mut rig = Rig::new("amqp://mq:1/v?routing-key=k&mandatory=off");
    let _call = rig.publish("a");
    let mut peer = Peer::open(&mut rig).await;
    peer.grant_channel().await;
    peer.grant_confirms().await;
    peer.expect(method!(
        Basic,
        basic::Publish {
            routing_key: "k".into()
        }
    ))
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_user_who_may_not_ask_for_the_exchange_still_publishes() {
    let _held = hold_clock();
    let mut rig = Rig::new(URL);
    let call = rig.publish("a");
    let mut peer = Peer::open(&mut rig).await;
    peer.refuse_exchange(403).await;
    peer.grant_confirms().await;
    peer.expect_message("a").await;
    peer.send(ack(1, false)).await;
    assert_succeeds(call).await;
}

#[tokio::test(start_paused = true)]
async fn a_test_only_logs_in() {
    let _held = hold_clock();
    let mut rig = Rig::new(URL);
    let call = rig.test();
    let mut peer = Peer::open(&mut rig).await;
    peer.grant_close().await;
    assert_succeeds(call).await;
    assert_eq!(peer.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_refused_login_gives_the_reason_without_the_password() {
    let held = hold_clock();
    let mut rig = Rig::with_login(URL);
    let calls = ["a", "b"].map(|key| rig.publish(key));
    let (mut peer, login) = Peer::start(&mut rig).await;
    assert_eq!(login.response.as_bytes(), b"\0ann\0s3cr3t");
    let properties = format!("{:?}", login.client_properties);
    for part in ["kvfs", "authentication_failure_close", "connection.blocked"] {
        assert!(properties.contains(part), "{part}");
    }
    let reason = format!("ACCESS_REFUSED {PASSWORD}\n");
    peer.send(close_connection(403, &reason)).await;
    for call in calls {
        assert_fails(call, "refuses the login: ACCESS_REFUSED ***").await;
    }
    drop(held);
    rig.assert_no_connection().await;
}

#[tokio::test(start_paused = true)]
async fn an_alarm_keeps_the_connection_and_adds_no_copies() {
    let held = hold_clock();
    let (mut rig, mut peer, calls) = sending(["a", "b"]).await;
    peer.block().await;
    for call in calls {
        assert_fails(call, "blocks its publishers: low on memory").await;
    }
    for _ in 0..10 {
        advance(2 * IDLE).await;
        for key in ["a", "new"] {
            assert_fails(rig.publish(key), "low on memory").await;
        }
    }

    // The confirms and the return come long after their callers have left.
    peer.send(method!(Connection, connection::Unblocked)).await;
    peer.give_back("b").await;
    peer.send(ack(2, true)).await;
    while let Err(error) = rig.publish("a").await.unwrap() {
        assert!(error.contains("low on memory"), "{error}");
    }
    let call = rig.publish("b");
    peer.expect_message("b").await;
    peer.send(ack(3, false)).await;
    assert_succeeds(call).await;

    advance(IDLE).await;
    peer.grant_close().await;
    drop(held);
    rig.assert_no_connection().await;
}

#[tokio::test(start_paused = true)]
async fn a_blocked_connection_ends_when_the_heartbeats_stop() {
    let held = hold_clock();
    let mut rig = Rig::new(URL);
    let call = rig.publish("a");
    let mut peer = Peer::open_with_heartbeat(&mut rig, 1).await;
    peer.grant_exchange().await;
    peer.expect_message("a").await;
    peer.block().await;
    assert_fails(call, "low on memory").await;

    // lapin measures the silence with the real clock, but sleeps on the paused one.
    drop(held);
    assert_eq!(peer.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn an_alarm_is_heard_while_a_write_is_stuck() {
    let _held = hold_clock();
    let mut rig = Rig::new(URL);
    let mut large = message("a");
    large.body = vec![b'x'; 1 << 20].into();
    let call = rig.publish_message(large);
    let mut peer = Peer::prepare(&mut rig).await;
    peer.expect(publication()).await;
    peer.block().await;
    assert_fails(call, "low on memory").await;
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_leaves_its_confirm_to_no_other_message() {
    let _held = hold_clock();
    let (rig, mut peer, [cancelled]) = sending(["a"]).await;
    cancelled.abort();
    let call = rig.publish("b");
    peer.send(ack(1, true)).await;
    peer.expect_message("b").await;
    advance(TIMEOUT).await;
    assert_fails(call, "does not respond").await;
    peer.expect_end().await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_closes_and_the_next_message_opens_another() {
    let _held = hold_clock();
    let (mut rig, mut peer, [call]) = sending(["a"]).await;
    peer.send(ack(1, false)).await;
    assert_succeeds(call).await;
    advance(IDLE).await;
    peer.grant_close().await;
    assert_eq!(peer.next().await, None);

    let _call = rig.publish("b");
    Peer::prepare(&mut rig).await.expect_message("b").await;
}
