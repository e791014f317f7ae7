//! Tests of the publisher against a broker that each test plays.
//!
//! lapin works on a thread of its own, so the clock is held, and only the tests advance it.

mod peer;

use amq_protocol::frame::AMQPFrame;
use api::broker::{PublishError, Publisher};
use lapin::BasicProperties;
use lapin::protocol::{AMQPClass, basic, connection, exchange};
use lapin::types::{AMQPValue, FieldTable};
use tokio::io::AsyncWriteExt;
use tokio::time::advance;

use self::peer::{
    Peer, ack, close_channel, close_connection, declaration, encode, header, method, nack,
    publication, returned, start_of_return,
};
use super::socket::MAX_UNASKED_BYTES;
use crate::jobs::{IDLE, TIMEOUT};
use crate::mock::{Call, PASSWORD, Rig, assert_fails, assert_succeeds, hold_clock, message};

const URL: &str = "amqp://mq:1/v?exchange=e&routing-key=k&exchange-type=topic&durable=on";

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
    // lapin handles frames in order, so it has seen both confirms when it reports the alarm.
    peer.block().await;
    for call in [a, b, c] {
        assert_fails(call, "low on memory").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_without_a_confirm_may_have_left_copies() {
    let _held = hold_clock();
    let mut rig = Rig::new(URL);
    let (brokers, broker) = (rig.brokers.clone(), rig.broker.clone());
    let call = tokio::spawn(async move { brokers.publish("target", &broker, message("a")).await });
    let mut peer = Peer::prepare(&mut rig).await;
    peer.expect_message("a").await;
    advance(TIMEOUT).await;
    let error = call.await.unwrap().unwrap_err();
    assert!(matches!(error, PublishError::Partial(_)), "{error:?}");
    assert!(error.to_string().contains("does not respond within 10 s"));
    peer.expect_end().await;
}

#[tokio::test(start_paused = true)]
async fn a_nack_may_have_left_copies_but_a_return_has_not() {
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
