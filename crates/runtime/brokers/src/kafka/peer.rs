//! The broker's end of a connection, for tests.
//!
//! It reads and writes the bytes by hand, so it also checks how the producer uses its library.

use bytes::{Buf, Bytes};
use kafka_protocol::messages::ApiKey;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::timeout;

use super::messages;
use crate::mock::{FOREVER, Rig, message};

/// The lowest and the highest version of each request that a broker offers.
pub type Offer = [(ApiKey, i16, i16); 4];

pub const KAFKA_2_1: Offer = [
    (ApiKey::Produce, 0, 7),
    (ApiKey::Metadata, 0, 7),
    (ApiKey::SaslHandshake, 0, 1),
    (ApiKey::SaslAuthenticate, 0, 0),
];

/// A broker with the id 0 or 1, in a cluster with the topic `t`.
pub struct Peer {
    stream: DuplexStream,
    correlation: i32,
    /// The version of the last request, and whether that version has the compact encoding.
    pub version: i16,
    is_compact: bool,
    /// The pause that the responses demand.
    pub throttle_ms: i32,
}

impl Peer {
    /// Accepts the next connection, and offers the versions of Kafka 2.1.
    pub async fn accept(rig: &mut Rig, address: &str) -> Self {
        Self::offering(rig, address, &KAFKA_2_1).await
    }

    pub async fn offering(rig: &mut Rig, address: &str, offer: &[(ApiKey, i16, i16)]) -> Self {
        let mut peer = Self {
            stream: rig.accept(address).await,
            correlation: 0,
            version: 0,
            is_compact: false,
            throttle_ms: 0,
        };
        assert!(peer.expect(ApiKey::ApiVersions).await.is_empty());
        assert_eq!(peer.version, 0);
        peer.respond(&offered(offer)).await;
        peer
    }

    /// Returns the body of the next request.
    pub async fn expect(&mut self, key: ApiKey) -> Bytes {
        let length = timeout(FOREVER, self.stream.read_u32()).await.unwrap();
        let mut request = vec![0; length.unwrap() as usize];
        self.stream.read_exact(&mut request).await.unwrap();
        let mut request = Bytes::from(request);
        assert_eq!(request.get_i16(), key as i16);
        self.version = request.get_i16();
        self.correlation = request.get_i32();
        assert_eq!(&request.split_to(6)[..], b"\0\x04kvfs");
        self.is_compact = key.request_header_version(self.version) == 2;
        self.skip_tags(&mut request);
        request
    }

    pub async fn respond(&mut self, body: &[u8]) {
        let frame = Writer::new(self.is_compact).i32(self.correlation);
        let frame = frame.tags().raw(body).bytes;
        self.stream.write_u32(frame.len() as u32).await.unwrap();
        self.stream.write_all(&frame).await.unwrap();
    }

    /// Expects a request for the metadata, and names the leader of each partition.
    pub async fn describe(&mut self, code: i16, leaders: &[i32]) {
        self.expect(ApiKey::Metadata).await;
        let mut response = metadata(self.version, code, leaders);
        response[..4].copy_from_slice(&self.throttle_ms.to_be_bytes());
        self.respond(&response).await;
    }

    /// Expects one request with exactly these keys for each partition.
    pub async fn expect_records(&mut self, expected: &[(usize, &[&str])]) {
        let mut request = self.expect(ApiKey::Produce).await;
        let start = Writer::new(self.is_compact).null();
        let acks_all = -1;
        let start = start.i16(acks_all).i32(8000).count(1).string("t");
        let start = start.count(expected.len()).bytes;
        assert_eq!(request.split_to(start.len()), start);
        for (partition, keys) in expected {
            assert_eq!(request.get_u32() as usize, *partition);
            let batch = self.read_bytes(&mut request);
            let now_ms = batch.slice(27..).get_u64();
            let messages: Vec<_> = keys.iter().map(|key| message(key)).collect();
            let messages: Vec<_> = messages.iter().collect();
            assert_eq!(batch, messages::record_batch(&messages, now_ms).unwrap());
            self.skip_tags(&mut request);
        }
    }

    /// Responds to records with a code for each partition.
    pub async fn acknowledge(&mut self, codes: &[(i32, i16)]) {
        let response = produced(self.version, codes, self.throttle_ms);
        self.respond(&response).await;
    }

    /// Expects records for the partition 0, and responds with `code`.
    pub async fn store(&mut self, keys: &[&str], code: i16) {
        self.expect_records(&[(0, keys)]).await;
        self.acknowledge(&[(0, code)]).await;
    }

    pub async fn handshake(&mut self, mechanism: &str) {
        let request = self.expect(ApiKey::SaslHandshake).await;
        assert_eq!((self.version, &request[2..]), (1, mechanism.as_bytes()));
        self.respond(&[0; 6]).await;
    }

    /// Returns the next message of a SASL mechanism.
    pub async fn expect_sasl(&mut self) -> Bytes {
        let mut request = self.expect(ApiKey::SaslAuthenticate).await;
        self.read_bytes(&mut request)
    }

    pub async fn respond_sasl(&mut self, code: i16, reason: &str, next: &str) {
        let response = authenticated(self.version, code, reason, next);
        self.respond(&response).await;
    }

    /// Accepts a login with PLAIN.
    pub async fn admit(&mut self) {
        self.handshake("PLAIN").await;
        assert_eq!(&self.expect_sasl().await[..], b"\0ann\0s3cr3t");
        self.respond_sasl(0, "", "").await;
    }

    pub async fn assert_closed(mut self) {
        let read = timeout(FOREVER, self.stream.read(&mut [0])).await;
        assert_eq!(read.unwrap().unwrap(), 0);
    }

    fn read_bytes(&self, request: &mut Bytes) -> Bytes {
        let length = if self.is_compact {
            let length = request.get_u8();
            assert!(length < 0x80, "the tests need only lengths of one byte");
            usize::from(length - 1)
        } else {
            request.get_u32() as usize
        };
        request.split_to(length)
    }

    fn skip_tags(&self, request: &mut Bytes) {
        if self.is_compact {
            assert_eq!(request.get_u8(), 0);
        }
    }
}

/// Returns a response to ApiVersions.
pub fn offered(offer: &[(ApiKey, i16, i16)]) -> Vec<u8> {
    let mut out = Writer::new(false).i16(0).count(offer.len());
    for (key, min, max) in offer {
        out = out.i16(*key as i16).i16(*min).i16(*max);
    }
    out.bytes
}

/// Returns the metadata of the topic `t` on the brokers `k0:1` and `k1:1`.
pub fn metadata(version: i16, code: i16, leaders: &[i32]) -> Vec<u8> {
    let zeros = |versions: std::ops::RangeInclusive<i16>, count: usize| {
        vec![
            0_u8;
            if versions.contains(&version) {
                count
            } else {
                0
            }
        ]
    };
    let mut out = Writer::new(version >= 9).i32(0).count(2);
    for id in 0..2 {
        out = out.i32(id).string(&format!("k{id}")).i32(1).null().tags();
    }
    out = out.string("cluster").i32(0).count(1).i16(code).string("t");
    let topic_id = zeros(10..=12, 16);
    out = out.raw(&topic_id).raw(&[0]).count(leaders.len());

    // Kafka lists the partitions in any order.
    for (index, leader) in leaders.iter().enumerate().rev() {
        let epoch = zeros(7..=12, 4);
        out = out.i16(0).i32(index as i32).i32(*leader).raw(&epoch);
        out = out.count(1).i32(*leader).count(1).i32(*leader);
        if version >= 5 {
            out = out.count(0);
        }
        out = out.tags();
    }
    let topic_operations = zeros(8..=12, 4);
    let cluster_operations = zeros(8..=10, 4);
    out = out.raw(&topic_operations).tags();
    out.raw(&cluster_operations).tags().bytes
}

/// Returns a response to Produce.
pub fn produced(version: i16, codes: &[(i32, i16)], throttle_ms: i32) -> Vec<u8> {
    let mut out = Writer::new(version >= 9).count(1).string("t");
    out = out.count(codes.len());
    for (partition, code) in codes {
        out = out.i32(*partition).i16(*code).raw(&[0; 16]);
        if version >= 5 {
            out = out.raw(&[0; 8]);
        }
        if version >= 8 {
            out = out.count(0).null();
        }
        out = out.tags();
    }
    out.tags().i32(throttle_ms).tags().bytes
}

/// Returns a response to SaslAuthenticate.
pub fn authenticated(version: i16, code: i16, reason: &str, next: &str) -> Vec<u8> {
    let mut out = Writer::new(version >= 2).i16(code).string(reason);
    out = out.count(next.len()).raw(next.as_bytes());
    if version >= 1 {
        out = out.raw(&[0; 8]);
    }
    out.tags().bytes
}

/// Writes fields in the classic encoding, or in the compact one of later versions.
struct Writer {
    bytes: Vec<u8>,
    is_compact: bool,
}

impl Writer {
    fn new(is_compact: bool) -> Self {
        Self {
            bytes: Vec::new(),
            is_compact,
        }
    }

    fn raw(mut self, bytes: &[u8]) -> Self {
        self.bytes.extend_from_slice(bytes);
        self
    }

    fn i16(self, value: i16) -> Self {
        self.raw(&value.to_be_bytes())
    }

    fn i32(self, value: i32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    fn count(self, count: usize) -> Self {
        if self.is_compact {
            assert!(count < 0x7f, "the tests need only counts of one byte");
            self.raw(&[count as u8 + 1])
        } else {
            self.i32(count as i32)
        }
    }

    fn string(self, text: &str) -> Self {
        if self.is_compact {
            self.count(text.len()).raw(text.as_bytes())
        } else {
            self.i16(text.len() as i16).raw(text.as_bytes())
        }
    }

    /// Writes a missing string.
    fn null(self) -> Self {
        if self.is_compact {
            self.raw(&[0])
        } else {
            self.i16(-1)
        }
    }

    /// Ends a structure without tagged fields.
    fn tags(self) -> Self {
        if self.is_compact {
            self.raw(&[0])
        } else {
            self
        }
    }
}
