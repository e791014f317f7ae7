//! Tests of the producer against a broker that each test plays.

mod formats;

use std::time::Duration;

use api::broker::{Broker, Login};
use kafka_protocol::messages::ApiKey;
use tokio::time::{Instant, advance};

use super::link::MAX_PAUSE;
use super::peer::{KAFKA_2_1, Offer, Peer, metadata};
use super::scram::{Hash, Scram};
use super::{MAX_ATTEMPTS, METADATA_AGE};
use crate::jobs::IDLE;
use crate::mock::{PASSWORD, Rig, assert_fails, assert_succeeds, settle};

const URL: &str = "kafka://k0:1/t";
const NO_LEADER: i32 = -1;

/// Returns a producer that has published one message to the only partition.
async fn connected() -> (Rig, Peer) {
    connected_to(URL).await
}

async fn connected_to(url: &str) -> (Rig, Peer) {
    let mut rig = Rig::new(url);
    let call = rig.publish("first");
    let mut peer = Peer::accept(&mut rig, "k0:1").await;
    peer.describe(0, &[0]).await;
    peer.store(&["first"], 0).await;
    assert_succeeds(call).await;
    (rig, peer)
}

#[tokio::test(start_paused = true)]
async fn waiting_messages_share_one_request_for_each_leader_and_wait_for_its_response() {
    let mut rig = Rig::new(URL);
    let [cat, text, again] = ["cat.jpg", "a.txt", "cat.jpg"].map(|key| rig.publish(key));
    let mut first = Peer::accept(&mut rig, "k0:1").await;
    first.describe(0, &[0, 0, 0, 0, 0, 1, 0]).await;
    let mut second = Peer::accept(&mut rig, "k1:1").await;
    first.expect_records(&[(6, &["a.txt"])]).await;
    second.expect_records(&[(5, &["cat.jpg"; 2])]).await;
    settle().await;
    assert!(!cat.is_finished() && !text.is_finished());

    second.acknowledge(&[(5, 0)]).await;
    assert_succeeds(cat).await;
    assert_succeeds(again).await;
    first.acknowledge(&[(6, 19)]).await;
    assert_fails(text, "NOT_ENOUGH_REPLICAS").await;
}

#[tokio::test(start_paused = true)]
async fn a_response_without_the_partition_acknowledges_nothing() {
    let (rig, mut peer) = connected().await;
    let call = rig.publish("a");
    peer.expect(ApiKey::Produce).await;
    peer.acknowledge(&[(1, 0)]).await;
    assert_fails(call, "not in Kafka's protocol").await;
}

#[tokio::test(start_paused = true)]
async fn the_producer_waits_for_a_new_topic_and_follows_a_new_leader() {
    let mut rig = Rig::new(URL);
    let call = rig.publish("a");
    let mut old = Peer::accept(&mut rig, "k0:1").await;
    old.describe(3, &[]).await;
    // After each failure, the other broker is asked.
    let mut new = Peer::accept(&mut rig, "k1:1").await;
    new.describe(0, &[NO_LEADER]).await;
    old.describe(0, &[0]).await;
    old.store(&["a"], 6).await;
    new.describe(0, &[1]).await;
    new.store(&["a"], 0).await;
    assert_succeeds(call).await;
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_stays_missing_is_reported() {
    let mut rig = Rig::new(URL);
    let call = rig.publish("a");
    let mut peer = Peer::accept(&mut rig, "k0:1").await;
    peer.describe(3, &[]).await;
    let mut other = Peer::accept(&mut rig, "k1:1").await;
    for _ in 1..MAX_ATTEMPTS {
        other.describe(3, &[]).await;
        std::mem::swap(&mut peer, &mut other);
    }
    assert_fails(call, "the topic does not exist").await;
    peer.assert_closed().await;
    other.assert_closed().await;
}

#[tokio::test(start_paused = true)]
async fn brokers_of_the_url_that_are_down_or_frozen_are_passed_over() {
    let mut rig = Rig::new("kafka://down:1,frozen:1,k0:1/t");
    let call = rig.publish("a");
    let _frozen = rig.accept("frozen:1").await;
    let mut peer = Peer::accept(&mut rig, "k0:1").await;
    peer.describe(0, &[0]).await;
    peer.store(&["a"], 0).await;
    assert_succeeds(call).await;
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_the_broker_has_closed_is_replaced() {
    let (mut rig, peer) = connected().await;
    drop(peer);
    let call = rig.publish("a");
    let mut other = Peer::accept(&mut rig, "k1:1").await;
    other.describe(0, &[0]).await;
    let mut peer = Peer::accept(&mut rig, "k0:1").await;
    peer.store(&["a"], 0).await;
    assert_succeeds(call).await;
}

#[tokio::test(start_paused = true)]
async fn the_brokers_of_the_last_metadata_are_remembered_until_the_target_changes() {
    let (mut rig, peer) = connected().await;
    peer.assert_closed().await;
    rig.assert_no_connection().await;
    let call = rig.publish("a");
    drop(rig.accept("k0:1").await);
    let mut other = Peer::accept(&mut rig, "k1:1").await;
    other.describe(0, &[1]).await;
    other.store(&["a"], 0).await;
    assert_succeeds(call).await;

    rig.broker = Broker::parse("kafka://down:1/t", None).unwrap();
    assert_fails(rig.publish("a"), "connection refused").await;
    rig.assert_no_connection().await;
}

#[tokio::test(start_paused = true)]
async fn a_remembered_address_in_another_cluster_gets_no_topic_and_no_event() {
    let (mut rig, peer) = connected().await;
    peer.assert_closed().await;
    let call = rig.publish("a");
    drop(rig.accept("k0:1").await);
    let mut foreign = Peer::accept(&mut rig, "k1:1").await;
    let request = foreign.expect(ApiKey::Metadata).await;
    assert_eq!(&request[..], b"\0\0\0\x01\0\x01t\0");
    let mut response = metadata(7, 0, &[1]);
    let id = response.windows(7).position(|bytes| bytes == b"cluster");
    response[id.unwrap()] = b'b';
    foreign.respond(&response).await;
    assert_fails(call, "may expect TLS").await;
    foreign.assert_closed().await;

    // A broker of the URL may belong to another cluster than before.
    let call = rig.publish("a");
    let mut moved = Peer::accept(&mut rig, "k0:1").await;
    let request = moved.expect(ApiKey::Metadata).await;
    assert_eq!(&request[..], b"\0\0\0\x01\0\x01t\x01");
    moved.respond(&response).await;
    let mut leader = Peer::accept(&mut rig, "k1:1").await;
    leader.store(&["a"], 0).await;
    assert_succeeds(call).await;
}

#[tokio::test(start_paused = true)]
async fn a_remembered_broker_that_fails_or_hangs_does_not_hide_the_error_of_the_url() {
    for hangs in [false, true] {
        let (mut rig, mut peer) = connected().await;
        let call = rig.publish("a");
        peer.store(&["a"], 19).await;
        assert_fails(call, "NOT_ENOUGH_REPLICAS").await;
        drop(peer);

        let call = rig.publish("a");
        let _removed = hangs.then_some(rig.accept("k1:1").await);
        let _peer = Peer::offering(&mut rig, "k0:1", &[]).await;
        assert_fails(call, "does not offer").await;
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_timeout_or_a_lack_of_replicas_another_broker_names_the_leader() {
    for (code, reason) in [
        (Some(7), "REQUEST_TIMED_OUT"),
        (Some(19), "NOT_ENOUGH_REPLICAS"),
        (Some(20), "NOT_ENOUGH_REPLICAS_AFTER_APPEND"),
        (None, "does not respond"),
    ] {
        let (mut rig, mut fenced) = connected_to("kafka://k0:1,k1:1/t").await;
        let call = rig.publish("a");
        fenced.expect_records(&[(0, &["a"])]).await;
        if let Some(code) = code {
            fenced.acknowledge(&[(0, code)]).await;
        }
        assert_fails(call, reason).await;

        // The former leader is not asked even after the connections were idle.
        for _ in 0..2 {
            let call = rig.publish("a");
            let mut other = Peer::accept(&mut rig, "k1:1").await;
            other.describe(0, &[1]).await;
            other.store(&["a"], 0).await;
            assert_succeeds(call).await;
            other.assert_closed().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_fails_is_not_asked_who_leads() {
    let mut rig = Rig::new(URL);
    let call = rig.publish("a");
    let mut healthy = Peer::accept(&mut rig, "k0:1").await;
    healthy.describe(0, &[1]).await;
    let mut fenced = Peer::accept(&mut rig, "k1:1").await;
    fenced.store(&["a"], 7).await;
    assert_fails(call, "REQUEST_TIMED_OUT").await;

    let call = rig.publish("a");
    healthy.describe(0, &[0]).await;
    healthy.store(&["a"], 0).await;
    assert_succeeds(call).await;
    fenced.assert_closed().await;
}

#[tokio::test(start_paused = true)]
async fn each_request_has_the_highest_version_that_both_sides_know() {
    #[rustfmt::skip]
    let cases = [
        // broker      the highest offered   sent
        //             SASL Metadata Produce
        ("the oldest", [0,  4,       3],     [0, 4, 3]),
        ("Event Hubs", [1,  5,       7],     [1, 5, 7]),
        ("Kafka 2.1",  [0,  7,       7],     [0, 7, 7]),
        ("Kafka 2.4",  [1,  9,       8],     [1, 9, 8]),
        ("Kafka 4.1",  [2,  13,      13],    [2, 12, 12]),
    ];
    for (broker, [sasl, described, stored], expected) in cases {
        let offer: Offer = [
            (ApiKey::Produce, 3, stored),
            (ApiKey::Metadata, 0, described),
            (ApiKey::SaslHandshake, 0, 1),
            (ApiKey::SaslAuthenticate, 0, sasl),
        ];
        let mut rig = Rig::with_login(URL);
        let call = rig.publish("a");
        let mut peer = Peer::offering(&mut rig, "k0:1", &offer).await;
        peer.admit().await;
        let mut sent = vec![peer.version];
        peer.describe(0, &[0]).await;
        sent.push(peer.version);
        peer.store(&["a"], 0).await;
        sent.push(peer.version);
        assert_succeeds(call).await;
        assert_eq!(sent, expected, "{broker}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_without_a_common_version_is_reported() {
    #[rustfmt::skip]
    let cases = [
        (0, Some((0, 2)),   "no common version of Kafka's request Produce"),
        (0, Some((13, 20)), "offers 13 to 20, and kvfs knows 3 to 12"),
        (1, Some((0, 3)),   "no common version of Kafka's request Metadata"),
        (2, Some((0, 0)),   "no common version of Kafka's request SaslHandshake"),
        (3, None,           "does not offer Kafka's request SaslAuthenticate"),
    ];
    for (nth, versions, reason) in cases {
        let mut offer = KAFKA_2_1.to_vec();
        let (key, ..) = offer.remove(nth);
        offer.extend(versions.map(|(min, max)| (key, min, max)));
        for start in [|rig: &Rig| rig.publish("a"), Rig::test] {
            let mut rig = Rig::with_login(URL);
            let call = start(&rig);
            let peer = Peer::offering(&mut rig, "k0:1", &offer).await;
            assert_fails(call, reason).await;
            peer.assert_closed().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_connection_points_to_tls_or_to_a_missing_login() {
    let mut rig = Rig::new(URL);
    let call = rig.publish("a");
    drop(rig.accept("k0:1").await);
    assert_fails(call, "may expect TLS").await;
    let call = rig.publish("a");
    drop(Peer::accept(&mut rig, "k0:1").await);
    assert_fails(call, "may expect a login").await;
}

/// Returns a producer whose broker has just demanded a pause.
async fn throttled(throttle_ms: i32) -> (Rig, Peer) {
    let (rig, mut peer) = connected().await;
    let call = rig.publish("large");
    peer.throttle_ms = throttle_ms;
    peer.store(&["large"], 0).await;
    peer.throttle_ms = 0;
    assert_succeeds(call).await;
    (rig, peer)
}

#[tokio::test(start_paused = true)]
async fn a_message_waits_for_a_short_pause() {
    for (throttle_ms, pause_ms) in [(1500, 1500), (-1, 0)] {
        let (rig, mut peer) = throttled(throttle_ms).await;
        let began = Instant::now();
        let call = rig.publish("a");
        peer.store(&["a"], 0).await;
        assert_eq!(began.elapsed(), Duration::from_millis(pause_ms));
        assert_succeeds(call).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_metadata_can_demand_a_pause_too() {
    let mut rig = Rig::new(URL);
    let call = rig.publish("a");
    let mut peer = Peer::accept(&mut rig, "k0:1").await;
    peer.throttle_ms = 1000;
    let began = Instant::now();
    peer.describe(0, &[0]).await;
    peer.store(&["a"], 0).await;
    assert_eq!(began.elapsed(), Duration::from_secs(1));
    assert_succeeds(call).await;
}

#[tokio::test(start_paused = true)]
async fn a_long_pause_names_the_quota_and_keeps_the_connection() {
    let (mut rig, mut peer) = throttled(100_000).await;
    assert_fails(rig.publish("unsent"), "quota").await;

    // Neither the idle time nor new metadata replaces the connection.
    advance(METADATA_AGE).await;
    settle().await;
    let call = rig.publish("unsent");
    let mut second = Peer::accept(&mut rig, "k0:1").await;
    second.describe(0, &[0]).await;
    assert_fails(call, "quota").await;
    second.assert_closed().await;

    advance(Duration::from_secs(39)).await;
    let call = rig.publish("a");
    peer.store(&["a"], 0).await;
    assert_succeeds(call).await;
}

#[tokio::test(start_paused = true)]
async fn a_pause_ends_with_its_connection_or_at_the_limit() {
    let (mut rig, peer) = throttled(i32::MAX).await;
    drop(peer);
    let call = rig.publish("a");
    let mut other = Peer::accept(&mut rig, "k1:1").await;
    other.describe(0, &[1]).await;
    other.throttle_ms = i32::MAX;
    other.store(&["a"], 0).await;
    assert_succeeds(call).await;

    let began = Instant::now();
    other.assert_closed().await;
    assert_eq!(began.elapsed(), MAX_PAUSE);
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_is_too_large_for_the_topic_is_split() {
    let (rig, mut peer) = connected().await;
    let [small, large] = ["a", "b"].map(|key| rig.publish(key));
    peer.store(&["a", "b"], 10).await;
    peer.store(&["a"], 0).await;
    peer.store(&["b"], 10).await;
    assert_succeeds(small).await;
    assert_fails(large, "MESSAGE_TOO_LARGE").await;
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_is_neither_sent_later_nor_mistaken_for_another() {
    let (rig, mut peer) = connected().await;
    let sent = rig.publish("sent");
    peer.expect_records(&[(0, &["sent"])]).await;
    let queued = rig.publish("queued");
    settle().await;
    sent.abort();
    queued.abort();
    let next = rig.publish("next");
    settle().await;
    peer.acknowledge(&[(0, 0)]).await;
    peer.store(&["next"], 29).await;
    assert_fails(next, "may not write to the topic").await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_or_changed_target_loses_its_connection() {
    let (mut rig, peer) = connected().await;
    let began = Instant::now();
    peer.assert_closed().await;
    assert_eq!(began.elapsed(), IDLE);
    rig.assert_no_connection().await;
    let _call = rig.publish("a");
    let mut old = Peer::accept(&mut rig, "k0:1").await;
    old.expect(ApiKey::Metadata).await;

    let began = Instant::now();
    rig.broker = Broker::parse("kafka://k1:1/t", None).unwrap();
    let _call = rig.publish("a");
    rig.accept("k1:1").await;
    old.assert_closed().await;
    assert!(began.elapsed().is_zero());
}

#[tokio::test(start_paused = true)]
async fn a_test_logs_in_and_creates_no_topic() {
    let mut rig = Rig::with_login(URL);
    let call = rig.test();
    let mut peer = Peer::accept(&mut rig, "k0:1").await;
    peer.admit().await;
    let request = peer.expect(ApiKey::Metadata).await;
    assert_eq!(&request[..], b"\0\0\0\x01\0\x01t\0");
    peer.respond(&metadata(7, 3, &[])).await;
    let mut named = Peer::accept(&mut rig, "k1:1").await;
    named.admit().await;
    assert_succeeds(call).await;
    peer.assert_closed().await;
    named.assert_closed().await;
}

#[tokio::test(start_paused = true)]
async fn a_test_names_an_advertised_broker_that_does_not_respond() {
    let mut rig = Rig::with_login(URL);
    let call = rig.test();
    let mut peer = Peer::accept(&mut rig, "k0:1").await;
    peer.admit().await;
    peer.describe(0, &[1]).await;
    let _frozen = rig.accept("k1:1").await;
    assert_fails(call, "k1:1 in its advertised.listeners").await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_login_gives_a_short_printable_reason_without_the_password() {
    let mut rig = Rig::with_login(URL);
    let call = rig.publish("a");
    let mut peer = Peer::accept(&mut rig, "k0:1").await;
    peer.handshake("PLAIN").await;
    peer.expect_sasl().await;
    let reason = format!("{PASSWORD}\x1b[2J\n\u{202e}{}", "x".repeat(9000));
    peer.respond_sasl(58, &reason, "").await;
    let expected = r"login (SASL_AUTHENTICATION_FAILED): ***\u{1b}[2J\n\u{202e}x";
    assert_fails(call, expected).await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_does_not_know_the_password_gets_no_event() {
    let mut rig = Rig::with_login("kafka://k0:1/t?sasl=scram-sha-512");
    let call = rig.publish("a");
    let mut peer = Peer::accept(&mut rig, "k0:1").await;
    peer.handshake("SCRAM-SHA-512").await;
    let first = peer.expect_sasl().await;
    let nonce = str::from_utf8(first.strip_prefix(b"n,,n=ann,r=").unwrap()).unwrap();
    let challenge = format!("r={nonce}x,s=c2FsdA==,i=4096");
    peer.respond_sasl(0, "", &challenge).await;
    peer.expect_sasl().await;
    peer.respond_sasl(0, "", "v=").await;
    assert_fails(call, "does not prove").await;
    peer.assert_closed().await;
}

#[test]
fn scram_follows_the_example_of_rfc_7677_and_refuses_bad_challenges() {
    let login = Login {
        user: "user".to_owned(),
        password: "pencil".to_owned(),
    };
    let scram = Scram {
        hash: Hash::Sha256,
        login: &login,
        nonce: "rOprNGfwEbeRWgbNEkqO".to_owned(),
    };
    assert_eq!(scram.first_message(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
    let nonce = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    let challenge = format!("{nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
    let proof = scram.prove(challenge.as_bytes()).unwrap();
    let expected = format!("c=biws,{nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
    assert_eq!(proof.message, expected);
    let outcome = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
    assert_eq!(proof.verify(outcome.as_bytes()), Ok(()));
    assert!(proof.verify(outcome.replace('6', "7").as_bytes()).is_err());

    for (from, to) in [
        ("4096", "4095"),
        ("4096", "4000000000"),
        ("r=rO", "r=xO"),
        (",s=", ",s=!"),
    ] {
        assert!(scram.prove(challenge.replace(from, to).as_bytes()).is_err());
    }
}
