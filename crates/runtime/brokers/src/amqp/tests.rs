//! Tests of the publisher against a broker that each test plays, and of AMQP's frames.

use std::time::Duration;

use bytes::BytesMut;
use testkit::fuzz::damage;
use testkit::fuzz_target;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{Instant, sleep, timeout};

use super::SILENCE;
use super::frames::{self, BODY, Frame, HEADER, HEARTBEAT, Id, METHOD, frame, method};
use crate::jobs::{IDLE, TIMEOUT};
use crate::mock::{Call, FOREVER, PASSWORD, Rig, assert_fails, assert_succeeds, message, settle};
use crate::wire::{Builder, Fields};

const URL: &str = "amqp://mq:1/v?exchange=e&routing-key=k&exchange-type=topic&durable=on";

/// The broker's end of a connection.
struct Peer {
    stream: DuplexStream,
    heartbeats: usize,
}

impl Peer {
    /// Accepts a connection, and returns it with the client's login.
    async fn start(rig: &mut Rig) -> (Self, Vec<u8>) {
        let mut peer = Self {
            stream: rig.accept("mq:1").await,
            heartbeats: 0,
        };
        let header = peer.stream.read_u64().await.unwrap().to_be_bytes();
        assert_eq!(&header, b"AMQP\0\0\x09\x01");
        let start = Builder::default().u16(9).long(&[]).long(b"AMQPLAIN PLAIN");
        peer.send(&method(frames::START, start.long(b"en_US")))
            .await;
        let login = peer.expect(frames::START_OK).await;
        (peer, login)
    }

    async fn open(rig: &mut Rig) -> Self {
        let (mut peer, _) = Self::start(rig).await;
        let limits = Builder::default().u16(0).u32(4096).u16(60);
        peer.send(&method(frames::TUNE, limits)).await;
        assert_eq!(
            peer.expect(frames::TUNE_OK).await,
            b"\0\x01\0\0\x10\0\0\x1e"
        );
        assert_eq!(peer.grant(frames::OPEN).await, b"\x01v\0\0");
        peer
    }

    /// Plays a broker whose exchange exists.
    async fn prepare(rig: &mut Rig) -> Self {
        let mut peer = Self::open(rig).await;
        peer.grant(frames::CHANNEL_OPEN).await;
        let flags = peer.grant(frames::DECLARE).await[10];
        assert_eq!(flags & 1, 1, "the declaration is passive");
        peer.grant(frames::CONFIRM).await;
        peer
    }

    async fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
    }

    /// Returns the next frame that is no heartbeat, or `None` if the client has disconnected.
    async fn next(&mut self) -> Option<(u8, Vec<u8>)> {
        loop {
            let kind = timeout(FOREVER, self.stream.read_u8())
                .await
                .unwrap()
                .ok()?;
            self.stream.read_u16().await.unwrap();
            let length = self.stream.read_u32().await.unwrap();
            assert!(length + 8 <= 4096);
            let mut payload = vec![0; length as usize + 1];
            self.stream.read_exact(&mut payload).await.unwrap();
            assert_eq!(payload.pop(), Some(0xce));
            if kind != HEARTBEAT {
                return Some((kind, payload));
            }
            self.heartbeats += 1;
        }
    }

    /// Returns the arguments of the next method.
    async fn expect(&mut self, id: Id) -> Vec<u8> {
        let (kind, payload) = self.next().await.unwrap();
        let mut fields = Fields(&payload);
        let found = (fields.u16().unwrap(), fields.u16().unwrap());
        assert_eq!((kind, found), (METHOD, id));
        fields.0.to_vec()
    }

    /// Like [`Self::expect`], and responds with the method that reports success.
    async fn grant(&mut self, id: Id) -> Vec<u8> {
        let arguments = self.expect(id).await;
        let granted = method((id.0, id.1 + 1), Builder::default());
        self.send(&granted).await;
        arguments
    }

    async fn expect_message(&mut self, key: &str) {
        self.expect(frames::PUBLISH).await;
        assert_eq!(self.next().await.unwrap().0, HEADER);
        assert_eq!(self.next().await, Some((BODY, message(key).body.to_vec())));
    }

    async fn block(&mut self) {
        let reason = Builder::default().short("low on memory");
        self.send(&method(frames::BLOCKED, reason)).await;
    }
}

fn confirm(id: Id, tag: u64, is_multiple: bool) -> Vec<u8> {
    method(id, Builder::default().u64(tag).u8(is_multiple.into()))
}

fn close(id: Id, code: u16, reason: &str) -> Vec<u8> {
    method(id, Builder::default().u16(code).short(reason).u32(0))
}

fn returned(key: &str) -> Vec<u8> {
    let body = message(key).body;
    let reason = Builder::default().u16(312).short("NO_ROUTE");
    let header = Builder::default().u16(60).u16(0).u64(body.len() as u64);
    let frames = [
        method(frames::RETURN, reason.short("e").short("k")),
        frame(HEADER, 1, &header.u16(0).0),
        frame(BODY, 1, &body[..1]),
        frame(BODY, 1, &body[1..]),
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
    let mut rig = Rig::new(URL);
    let mut large = message("a");
    large.body = vec![b'x'; 5000].into();
    let call = rig.publish_message(large);
    let mut peer = Peer::prepare(&mut rig).await;
    assert_eq!(peer.expect(frames::PUBLISH).await, b"\0\0\x01e\x01k\x01");
    let header = b"\0\x3c\0\0\0\0\0\0\0\0\x13\x88\xb0\0\x10application/json\0\0\0\x3d\
        \x0cminio-bucketS\0\0\0\x06photos\x0bminio-eventS\0\0\0\x14s3:ObjectCreated:Put\x02";
    assert_eq!(peer.next().await, Some((HEADER, header.to_vec())));
    assert_eq!(peer.next().await, Some((BODY, vec![b'x'; 4088])));
    assert_eq!(peer.next().await, Some((BODY, vec![b'x'; 912])));
    settle().await;
    assert!(!call.is_finished());
    peer.send(&confirm(frames::ACK, 1, false)).await;
    assert_succeeds(call).await;
}

#[tokio::test(start_paused = true)]
async fn each_message_in_flight_gets_its_own_result() {
    let (_rig, mut peer, [a, b, c, d, e]) = sending(["a", "b", "c", "d", "e"]).await;
    peer.send(&confirm(frames::NACK, 3, false)).await;
    peer.send(&returned("b")).await;
    peer.send(&confirm(frames::ACK, 4, true)).await;
    assert_succeeds(a).await;
    assert_fails(b, "reaches no queue (NO_ROUTE)").await;
    assert_fails(c, "basic.nack").await;
    assert_succeeds(d).await;
    assert_fails(e, "does not respond within 10 s").await;
    assert_eq!(peer.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn frames_that_fit_no_message_acknowledge_nothing() {
    let huge = Builder::default().u32(0).u64(u64::MAX);
    let reason = Builder::default().u16(312).short("");
    let huge = [method(frames::RETURN, reason), frame(HEADER, 1, &huge.0)];
    for (frames, error) in [
        (confirm(frames::ACK, 2, true), "does not expect"),
        (returned("z"), "reaches no queue"),
        (huge.concat(), "does not expect"),
        (frame(BODY, 1, b"x"), "does not expect"),
        (method((99, 99), Builder::default()), "does not expect"),
        (close(frames::CHANNEL_CLOSE, 403, "NO"), "channel: NO"),
        (close(frames::CLOSE, 320, "FORCED"), "connection: FORCED"),
    ] {
        let (_rig, mut peer, [call]) = sending(["a"]).await;
        let ack = confirm(frames::ACK, 1, false);
        peer.send(&[frames, ack].concat()).await;
        assert_fails(call, error).await;
        assert_eq!(peer.next().await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_missing_exchange_is_created() {
    let mut rig = Rig::new(URL);
    let _call = rig.publish("a");
    let mut peer = Peer::open(&mut rig).await;
    peer.grant(frames::CHANNEL_OPEN).await;
    peer.expect(frames::DECLARE).await;
    peer.send(&close(frames::CHANNEL_CLOSE, 404, "")).await;
    peer.expect(frames::CHANNEL_CLOSE_OK).await;
    peer.grant(frames::CHANNEL_OPEN).await;
    let declared = peer.grant(frames::DECLARE).await;
    assert_eq!(declared, b"\0\0\x01e\x05topic\x02\0\0\0\0");
    peer.grant(frames::CONFIRM).await;
    peer.expect_message("a").await;

    let mut rig = Rig::new("amqp://mq:1/v?routing-key=k&mandatory=off");
    let _call = rig.publish("a");
    let mut peer = Peer::open(&mut rig).await;
    peer.grant(frames::CHANNEL_OPEN).await;
    peer.grant(frames::CONFIRM).await;
    assert_eq!(peer.expect(frames::PUBLISH).await, b"\0\0\0\x01k\0");
}

#[tokio::test(start_paused = true)]
async fn a_test_only_logs_in() {
    let mut rig = Rig::new(URL);
    let call = rig.test();
    let mut peer = Peer::open(&mut rig).await;
    peer.grant(frames::CLOSE).await;
    assert_succeeds(call).await;
    assert_eq!(peer.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_refused_login_gives_the_reason_without_the_password() {
    let mut rig = Rig::with_login(URL);
    let calls = ["a", "b"].map(|key| rig.publish(key));
    let (mut peer, login) = Peer::start(&mut rig).await;
    let login = String::from_utf8_lossy(&login);
    for part in [
        "\0ann\0s3cr3t",
        "authentication_failure_close",
        "connection.blocked",
    ] {
        assert!(login.contains(part), "{part}");
    }
    let reason = format!("ACCESS_REFUSED {PASSWORD}\n");
    peer.send(&close(frames::CLOSE, 403, &reason)).await;
    for call in calls {
        assert_fails(call, "refuses the login: ACCESS_REFUSED ***").await;
    }
    rig.assert_no_connection().await;
}

#[tokio::test(start_paused = true)]
async fn an_alarm_keeps_the_connection_and_adds_no_copies() {
    let (mut rig, mut peer, calls) = sending(["a", "b"]).await;
    peer.block().await;
    for call in calls {
        assert_fails(call, "blocks its publishers: low on memory").await;
    }
    for _ in 0..10 {
        // waits: the clock is paused, and the alarm must outlast every timeout.
        sleep(IDLE + Duration::from_secs(1)).await;
        peer.send(&frame(HEARTBEAT, 0, &[])).await;
        for key in ["a", "new"] {
            assert_fails(rig.publish(key), "low on memory").await;
        }
    }

    // One confirm comes before the next attempt of its message, and the other after it.
    peer.send(&method(frames::UNBLOCKED, Builder::default()))
        .await;
    peer.send(&confirm(frames::ACK, 1, false)).await;
    settle().await;
    assert_succeeds(rig.publish("a")).await;
    let call = rig.publish("b");
    settle().await;
    assert!(!call.is_finished());
    peer.send(&confirm(frames::ACK, 2, false)).await;
    assert_succeeds(call).await;
    peer.grant(frames::CLOSE).await;
    rig.assert_no_connection().await;
}

#[tokio::test(start_paused = true)]
async fn a_blocked_connection_ends_when_the_heartbeats_stop() {
    let (_rig, mut peer, _calls) = sending(["a"]).await;
    peer.block().await;
    let began = Instant::now();
    assert_eq!(peer.next().await, None);
    assert_eq!(began.elapsed(), SILENCE);
}

#[tokio::test(start_paused = true)]
async fn an_alarm_is_heard_while_a_write_is_stuck() {
    let mut rig = Rig::new(URL);
    let mut large = message("a");
    large.body = vec![b'x'; 1 << 20].into();
    let call = rig.publish_message(large);
    let mut peer = Peer::prepare(&mut rig).await;
    settle().await;
    peer.block().await;
    assert_fails(call, "low on memory").await;
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_leaves_its_confirm_to_no_other_message() {
    let (rig, mut peer, [cancelled]) = sending(["a"]).await;
    cancelled.abort();
    let began = Instant::now();
    let call = rig.publish("b");
    peer.expect_message("b").await;
    peer.send(&confirm(frames::ACK, 1, true)).await;
    assert_fails(call, "does not respond").await;
    assert_eq!(began.elapsed(), TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_sends_heartbeats_and_then_closes() {
    let (mut rig, mut peer, [call]) = sending(["a"]).await;
    let began = Instant::now();
    peer.send(&confirm(frames::ACK, 1, false)).await;
    assert_succeeds(call).await;
    peer.grant(frames::CLOSE).await;
    assert_eq!((began.elapsed(), peer.heartbeats), (IDLE, 1));
    rig.assert_no_connection().await;

    let _call = rig.publish("b");
    Peer::prepare(&mut rig).await.expect_message("b").await;
}

/// The frames that are read do not depend on how the network splits the bytes.
#[test]
fn damaged_frames_are_read_or_rejected() {
    let read = |bytes: &[u8], step: usize| {
        let mut input = BytesMut::new();
        let mut frames = Vec::new();
        for part in bytes.chunks(step) {
            input.extend_from_slice(part);
            while let Some(frame) = Frame::take(&mut input).transpose() {
                frames.push(frame);
                if frames.last().is_some_and(Result::is_err) {
                    return frames;
                }
            }
        }
        frames
    };
    let ack = confirm(frames::ACK, 1, true);
    let sample = [returned("a"), ack, close(frames::CLOSE, 320, "FORCED")].concat();
    assert_eq!(read(&sample, 1).into_iter().flatten().count(), 6);
    fuzz_target!(|input: &[u8]| {
        for bytes in [damage(&sample, input), frame(METHOD, 0, input)] {
            assert_eq!(read(&bytes, 7), read(&bytes, usize::MAX));
        }
    });
}
