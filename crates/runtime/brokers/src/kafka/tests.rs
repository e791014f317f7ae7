//! Tests of the producer against a broker that each test plays, and of Kafka's formats.

use api::broker::{Broker, Login};
use testkit::fuzz::damage;
use testkit::fuzz_target;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{Instant, timeout};

use super::MAX_ATTEMPTS;
use super::messages::{self, Api, METADATA, PRODUCE, SASL_AUTHENTICATE, SASL_HANDSHAKE};
use super::scram::{Hash, Scram};
use crate::jobs::IDLE;
use crate::mock::{FOREVER, PASSWORD, Rig, assert_fails, assert_succeeds, message, settle};
use crate::wire::{Builder, Fields, Malformed};

const URL: &str = "kafka://k0:1/t";
const NO_LEADER: u32 = u32::MAX;

/// The broker's end of a connection.
struct Peer {
    stream: DuplexStream,
    correlation: u32,
}

impl Peer {
    async fn accept(rig: &mut Rig, address: &str) -> Self {
        Self {
            stream: rig.accept(address).await,
            correlation: 0,
        }
    }

    /// Returns the body of the next request.
    async fn expect(&mut self, api: Api) -> Vec<u8> {
        let length = timeout(FOREVER, self.stream.read_u32()).await.unwrap();
        let mut request = vec![0; length.unwrap() as usize];
        self.stream.read_exact(&mut request).await.unwrap();
        let mut fields = Fields(&request);
        assert_eq!((fields.u16(), fields.u16()), (Ok(api.key), Ok(api.version)));
        self.correlation = fields.u32().unwrap();
        assert_eq!(fields.string().unwrap(), b"kvfs");
        fields.0.to_vec()
    }

    async fn respond(&mut self, body: &[u8]) {
        let response = Builder::default().u32(self.correlation).raw(body);
        let response = Builder::default().long(&response.0);
        self.stream.write_all(&response.0).await.unwrap();
    }

    async fn describe(&mut self, code: u16, leaders: &[u32]) {
        self.expect(METADATA).await;
        self.respond(&metadata(code, leaders)).await;
    }

    /// Expects one request with exactly these keys for each partition.
    async fn expect_records(&mut self, expected: &[(u32, &[&str])]) {
        let request = self.expect(PRODUCE).await;
        let mut fields = Fields(&request);
        let _transaction = fields.string();
        assert_eq!(fields.u16().unwrap().cast_signed(), -1, "acks=all");
        let _timeout_and_topics = fields.u64();
        assert_eq!(fields.string().unwrap(), b"t");
        assert_eq!(fields.u32().unwrap() as usize, expected.len());
        for (partition, keys) in expected {
            assert_eq!(fields.u32(), Ok(*partition));
            let batch = fields.long().unwrap();
            let now_ms = Fields(&batch[27..]).u64().unwrap();
            let messages: Vec<_> = keys.iter().map(|key| message(key)).collect();
            let messages: Vec<_> = messages.iter().collect();
            assert_eq!(batch, messages::record_batch(&messages, now_ms));
        }
    }

    /// Expects records for the partition 0, and responds with `code`.
    async fn store(&mut self, keys: &[&str], code: u16) {
        self.expect_records(&[(0, keys)]).await;
        self.respond(&produced(&[(0, code)])).await;
    }

    async fn handshake(&mut self, mechanism: &str) {
        let request = self.expect(SASL_HANDSHAKE).await;
        assert_eq!(&request[2..], mechanism.as_bytes());
        self.respond(&[0; 6]).await;
    }

    async fn assert_closed(mut self) {
        let read = timeout(FOREVER, self.stream.read(&mut [0])).await;
        assert_eq!(read.unwrap().unwrap(), 0);
    }
}

/// Returns the metadata of the topic `t` on the brokers `k0:1` and `k1:1`.
fn metadata(code: u16, leaders: &[u32]) -> Vec<u8> {
    let mut out = Builder::default().u32(0).u32(2);
    for id in 0..2 {
        out = out.u32(id).string(&format!("k{id}")).u32(1).u16(u16::MAX);
    }
    out = out.string("cluster").u32(0).u32(1).u16(code).string("t");
    out = out.u8(0).u32(leaders.len() as u32);
    // Kafka lists the partitions in any order.
    for (index, leader) in leaders.iter().enumerate().rev() {
        out = out.u16(0).u32(index as u32).u32(*leader).u32(0);
        out = out.u32(1).u32(*leader).u32(1).u32(*leader).u32(0);
    }
    out.0
}

fn produced(codes: &[(u32, u16)]) -> Vec<u8> {
    let mut out = Builder::default().u32(1).string("t");
    out = out.u32(codes.len() as u32);
    for (partition, code) in codes {
        out = out.u32(*partition).u16(*code).raw(&[0; 24]);
    }
    out.u32(0).0
}

fn authenticated(code: u16, reason: &str, next: &str) -> Vec<u8> {
    let out = Builder::default().u16(code).string(reason);
    out.long(next.as_bytes()).0
}

/// Returns a producer that has published one message to the only partition.
async fn connected() -> (Rig, Peer) {
    let mut rig = Rig::new(URL);
    let call = rig.publish("first");
    let mut peer = Peer::accept(&mut rig, "k0:1").await;
    peer.describe(0, &[0]).await;
    peer.store(&["first"], 0).await;
    assert_succeeds(call).await;
    (rig, peer)
}

#[test]
fn keys_get_the_partitions_of_minio() {
    // The last two hashes are negative as signed numbers: 0xe40c292c and 0xbf9cf968.
    for (key, partitions, expected) in [
        ("photos/cat.jpg", 7, 5),
        ("photos/a.txt", 7, 6),
        ("a", 1000, 76),
        ("foobar", 1000, 576),
    ] {
        assert_eq!(messages::partition_of(key.as_bytes(), partitions), expected);
    }
}

#[test]
fn a_record_has_the_unescaped_key_the_body_and_no_headers() {
    let batch = messages::record_batch(&[&message("a/ b")], 7);
    let mut fields = Fields(&batch);
    assert_eq!(fields.u64(), Ok(0));
    let mut fields = Fields(fields.long().unwrap());
    assert_eq!(fields.take(5).unwrap(), b"\xff\xff\xff\xff\x02");
    assert_eq!(fields.u32().unwrap(), domain::Crc32c::of(fields.0).0);
    assert_eq!(fields.take(6).unwrap(), [0; 6]);
    assert_eq!((fields.u64(), fields.u64()), (Ok(7), Ok(7)));
    assert_eq!(fields.take(14).unwrap(), [0xff; 14]);
    assert_eq!(fields.0, b"\0\0\0\x01\x2e\0\0\0\x16photos/a/ b\x0c{a/ b}\0");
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

    second.respond(&produced(&[(5, 0)])).await;
    assert_succeeds(cat).await;
    assert_succeeds(again).await;
    first.respond(&produced(&[(6, 19)])).await;
    assert_fails(text, "NOT_ENOUGH_REPLICAS").await;
}

#[tokio::test(start_paused = true)]
async fn a_response_without_the_partition_acknowledges_nothing() {
    let (rig, mut peer) = connected().await;
    let call = rig.publish("a");
    peer.expect(PRODUCE).await;
    peer.respond(&produced(&[(1, 0)])).await;
    assert_fails(call, "not in Kafka's protocol").await;
}

#[tokio::test(start_paused = true)]
async fn the_producer_waits_for_a_new_topic_and_follows_a_new_leader() {
    let mut rig = Rig::new(URL);
    let call = rig.publish("a");
    let mut old = Peer::accept(&mut rig, "k0:1").await;
    old.describe(3, &[]).await;
    old.describe(0, &[NO_LEADER]).await;
    old.describe(0, &[0]).await;
    old.store(&["a"], 6).await;
    old.describe(0, &[1]).await;
    let mut new = Peer::accept(&mut rig, "k1:1").await;
    new.store(&["a"], 0).await;
    assert_succeeds(call).await;
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_stays_missing_is_reported() {
    let mut rig = Rig::new(URL);
    let call = rig.publish("a");
    let mut peer = Peer::accept(&mut rig, "k0:1").await;
    for _ in 0..MAX_ATTEMPTS {
        peer.describe(3, &[]).await;
    }
    assert_fails(call, "the topic does not exist").await;
    peer.assert_closed().await;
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
    let mut peer = Peer::accept(&mut rig, "k0:1").await;
    peer.describe(0, &[0]).await;
    peer.store(&["a"], 0).await;
    assert_succeeds(call).await;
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
    peer.respond(&produced(&[(0, 0)])).await;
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
    old.expect(METADATA).await;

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
    peer.handshake("PLAIN").await;
    assert_eq!(&peer.expect(SASL_AUTHENTICATE).await[4..], b"\0ann\0s3cr3t");
    peer.respond(&authenticated(0, "", "")).await;
    assert_eq!(peer.expect(METADATA).await, b"\0\0\0\x01\0\x01t\0");
    peer.respond(&metadata(3, &[])).await;
    let mut named = Peer::accept(&mut rig, "k1:1").await;
    named.handshake("PLAIN").await;
    named.expect(SASL_AUTHENTICATE).await;
    named.respond(&authenticated(0, "", "")).await;
    assert_succeeds(call).await;
    peer.assert_closed().await;
    named.assert_closed().await;
}

#[tokio::test(start_paused = true)]
async fn a_test_names_an_advertised_broker_that_does_not_respond() {
    let mut rig = Rig::with_login(URL);
    let call = rig.test();
    let mut peer = Peer::accept(&mut rig, "k0:1").await;
    peer.handshake("PLAIN").await;
    peer.expect(SASL_AUTHENTICATE).await;
    peer.respond(&authenticated(0, "", "")).await;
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
    peer.expect(SASL_AUTHENTICATE).await;
    let reason = format!("{PASSWORD}\x1b[2J\n\u{202e}{}", "x".repeat(9000));
    peer.respond(&authenticated(58, &reason, "")).await;
    let expected = r"login (SASL_AUTHENTICATION_FAILED): ***\u{1b}[2J\n\u{202e}x";
    assert_fails(call, expected).await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_does_not_know_the_password_gets_no_event() {
    let mut rig = Rig::with_login("kafka://k0:1/t?sasl=scram-sha-512");
    let call = rig.publish("a");
    let mut peer = Peer::accept(&mut rig, "k0:1").await;
    peer.handshake("SCRAM-SHA-512").await;
    let first = peer.expect(SASL_AUTHENTICATE).await;
    let nonce = str::from_utf8(first[4..].strip_prefix(b"n,,n=ann,r=").unwrap()).unwrap();
    let challenge = format!("r={nonce}x,s=c2FsdA==,i=4096");
    peer.respond(&authenticated(0, "", &challenge)).await;
    peer.expect(SASL_AUTHENTICATE).await;
    peer.respond(&authenticated(0, "", "v=")).await;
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

#[test]
fn counts_beyond_the_response_are_refused() {
    let mut response = metadata(0, &[]);
    let count = response.len() - 4;
    response[count..].copy_from_slice(&i32::MAX.to_be_bytes());
    assert_eq!(messages::parse_metadata(&response, "t"), Err(Malformed));
    let response = Builder::default().u32(1).string("t").u32(u32::MAX);
    assert_eq!(messages::parse_produce(&response.0, "t"), Err(Malformed));
}

/// The producer divides by the number of partitions, so metadata without an error must have one.
#[test]
fn damaged_responses_are_read_or_rejected() {
    fuzz_target!(|input: &[u8]| {
        for response in [damage(&metadata(0, &[0, 1]), input), input.to_vec()] {
            if let Ok(metadata) = messages::parse_metadata(&response, "t") {
                assert!(metadata.code != messages::Code::NONE || !metadata.leaders.is_empty());
            }
        }
        let response = damage(&produced(&[(0, 0), (1, 6)]), input);
        if let Ok(codes) = messages::parse_produce(&response, "t") {
            assert!(codes.len() * 30 <= response.len());
        }
    });
}
