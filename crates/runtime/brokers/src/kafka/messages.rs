//! The requests and responses of Kafka that a producer needs. Kafka 2.1 and later know them all.
//!
//! Source: "Kafka protocol guide", and "Message format" in the documentation of Apache Kafka.

use std::collections::BTreeMap;

use api::broker::{HostPort, Message};
use domain::Crc32c;

use crate::wire::{Builder, Fields, Malformed};

/// How long the leader may wait for its replicas. It is below our own deadline, so that the
/// leader's reason arrives in time.
const REPLICATE_WITHIN_MS: u32 = 8_000;

/// Maximum number of brokers in a cluster, which also limits the connections of a target.
const MAX_BROKERS: u32 = 4096;

/// A kind of request, in the version that we send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Api {
    pub key: u16,
    pub version: u16,
}

pub(super) const PRODUCE: Api = Api { key: 0, version: 7 };
pub(super) const METADATA: Api = Api { key: 3, version: 7 };
pub(super) const SASL_HANDSHAKE: Api = Api {
    key: 17,
    version: 1,
};
pub(super) const SASL_AUTHENTICATE: Api = Api {
    key: 36,
    version: 0,
};

/// An error code of Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Code(pub u16);

impl Code {
    pub const NONE: Self = Self(0);
    pub const LEADER_NOT_AVAILABLE: Self = Self(5);

    /// Returns whether new metadata can remove the error. A topic is unknown while it is created.
    pub fn needs_metadata(self) -> bool {
        matches!(self.0, 3 | 5 | 6 | 56)
    }

    pub fn is_too_large(self) -> bool {
        matches!(self.0, 10 | 18)
    }

    /// Returns the error as a clause, with the name under which Kafka documents it.
    pub fn describe(self) -> String {
        #[rustfmt::skip]
        let (meaning, name) = match self.0 {
            2 => ("the broker finds the message damaged", "CORRUPT_MESSAGE"),
            3 => ("the topic does not exist", "UNKNOWN_TOPIC_OR_PARTITION"),
            5 => ("the partition has no leader", "LEADER_NOT_AVAILABLE"),
            6 => ("the broker does not lead the partition", "NOT_LEADER_OR_FOLLOWER"),
            7 => ("the replicas do not confirm the message in time", "REQUEST_TIMED_OUT"),
            10 => ("the message is too large for the topic", "MESSAGE_TOO_LARGE"),
            17 => ("the broker refuses the name of the topic", "INVALID_TOPIC_EXCEPTION"),
            18 => ("the message is too large for a segment", "RECORD_LIST_TOO_LARGE"),
            19 => ("too few replicas are in sync", "NOT_ENOUGH_REPLICAS"),
            20 => ("too few replicas are in sync", "NOT_ENOUGH_REPLICAS_AFTER_APPEND"),
            29 => ("the user may not write to the topic", "TOPIC_AUTHORIZATION_FAILED"),
            32 => ("the broker refuses the time of the message", "INVALID_TIMESTAMP"),
            33 => ("the broker does not offer the SASL mechanism", "UNSUPPORTED_SASL_MECHANISM"),
            34 => ("the broker expects no login on this port", "ILLEGAL_SASL_STATE"),
            35 => ("the broker is older than Kafka 2.1", "UNSUPPORTED_VERSION"),
            38 => ("too few brokers run to create the topic", "INVALID_REPLICATION_FACTOR"),
            56 => ("a disk of the broker has failed", "KAFKA_STORAGE_ERROR"),
            58 => ("the broker refuses the login", "SASL_AUTHENTICATION_FAILED"),
            87 => ("the broker refuses the message", "INVALID_RECORD"),
            other => return format!("the broker responds with Kafka's error {}", other as i16),
        };
        format!("{meaning} ({name})")
    }
}

/// Where the partitions of a topic are.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Metadata {
    /// The error of the topic. Without one, there is at least one partition.
    pub code: Code,
    /// The brokers that are up, by their id.
    pub brokers: BTreeMap<u32, HostPort>,
    /// The id of the leader of each partition.
    pub leaders: Vec<u32>,
}

/// Returns a request with its length and its header.
pub(super) fn request(api: Api, correlation: u32, body: &[u8]) -> Vec<u8> {
    let header = Builder::default().u16(api.key).u16(api.version);
    let header = header.u32(correlation).string("kvfs").0;
    let length = (header.len() + body.len()) as u32;
    Builder::default().u32(length).raw(&header).raw(body).0
}

/// With `may_create`, a broker that creates topics automatically creates a missing topic.
pub(super) fn metadata_request(topic: &str, may_create: bool) -> Vec<u8> {
    let topics = Builder::default().u32(1).string(topic);
    topics.u8(may_create.into()).0
}

pub(super) fn parse_metadata(response: &[u8], topic: &str) -> Result<Metadata, Malformed> {
    let mut fields = Fields(response);
    let _throttle_ms = fields.u32()?;
    let count = fields.u32()?;
    if count > MAX_BROKERS {
        return Err(Malformed);
    }
    let mut brokers = BTreeMap::new();
    for _ in 0..count {
        let id = fields.u32()?;
        let host = String::from_utf8(fields.string()?.to_vec()).map_err(|_| Malformed)?;
        let port = fields.u32()?.try_into().map_err(|_| Malformed)?;
        let _rack = fields.string()?;
        brokers.insert(id, HostPort { host, port });
    }
    let _cluster = fields.string()?;
    let _controller = fields.u32()?;

    let topics = fields.u32()?;
    let code = Code(fields.u16()?);
    if topics != 1 || fields.string()? != topic.as_bytes() {
        return Err(Malformed);
    }
    let _is_internal = fields.u8()?;
    let mut partitions = Vec::new();
    for _ in 0..fields.u32()? {
        // The error of a partition can concern a mere replica. A missing leader has the id -1.
        let _code = fields.u16()?;
        let index = fields.u32()?;
        partitions.push((index, fields.u32()?));
        let _epoch = fields.u32()?;
        for _ in ["replicas", "in sync", "offline"] {
            let count = fields.u32()? as usize;
            fields.take(count.saturating_mul(4))?;
        }
    }

    partitions.sort_unstable();
    let has_gap = partitions.iter().zip(0..).any(|((at, _), nth)| *at != nth);
    if has_gap {
        return Err(Malformed);
    }
    let is_being_created = code == Code::NONE && partitions.is_empty();
    Ok(Metadata {
        code: if is_being_created {
            Code::LEADER_NOT_AVAILABLE
        } else {
            code
        },
        brokers,
        leaders: partitions.into_iter().map(|(_, leader)| leader).collect(),
    })
}

/// Returns a request that all replicas in sync must acknowledge, with a batch for each partition.
pub(super) fn produce_request(topic: &str, batches: &[(u32, Vec<u8>)]) -> Vec<u8> {
    let no_transaction = u16::MAX;
    let acks_all = u16::MAX;
    let mut request = Builder::default().u16(no_transaction).u16(acks_all);
    request = request.u32(REPLICATE_WITHIN_MS).u32(1).string(topic);
    request = request.u32(batches.len() as u32);
    for (partition, batch) in batches {
        request = request.u32(*partition).long(batch);
    }
    request.0
}

/// Returns the result of each partition.
pub(super) fn parse_produce(
    response: &[u8],
    topic: &str,
) -> Result<BTreeMap<u32, Code>, Malformed> {
    let mut fields = Fields(response);
    if fields.u32()? != 1 || fields.string()? != topic.as_bytes() {
        return Err(Malformed);
    }
    let mut codes = BTreeMap::new();
    for _ in 0..fields.u32()? {
        let partition = fields.u32()?;
        codes.insert(partition, Code(fields.u16()?));
        let _offsets_and_time = fields.take(24)?;
    }
    Ok(codes)
}

/// Returns a record batch of version 2, without compression. It needs at least one message.
pub(super) fn record_batch(messages: &[&Message], now_ms: u64) -> Vec<u8> {
    let count = messages.len() as u32;
    let attributes = 0;
    let no_producer_epoch_or_sequence = [0xff; 14];
    let mut batch = Builder::default().u16(attributes).u32(count - 1);
    batch = batch.u64(now_ms).u64(now_ms);
    batch = batch.raw(&no_producer_epoch_or_sequence).u32(count);
    for (offset, message) in messages.iter().enumerate() {
        let key = record_key(message);
        let attributes_and_time = [0, 0];
        let no_headers = 0;
        let mut record = varint(Builder::default().raw(&attributes_and_time), offset);
        record = varint(record, key.len()).raw(&key);
        record = varint(record, message.body.len()).raw(&message.body);
        record = varint(record, no_headers);
        batch = varint(batch, record.0.len()).raw(&record.0);
    }

    let no_leader_epoch = u32::MAX;
    let version = 2;
    let header = Builder::default().u32(no_leader_epoch).u8(version);
    let checked = header.u32(Crc32c::of(&batch.0).0).raw(&batch.0);
    let first_offset = 0;
    Builder::default().u64(first_offset).long(&checked.0).0
}

/// Returns `BUCKET/KEY`, not escaped.
pub(super) fn record_key(message: &Message) -> Vec<u8> {
    [message.bucket.as_bytes(), b"/", &message.key].concat()
}

/// Returns the partition that MinIO chooses for a key, so that a migration keeps each key's order.
/// It takes the 32-bit FNV-1a hash as a signed number, and drops the sign. This must never change.
pub(super) fn partition_of(key: &[u8], partitions: usize) -> u32 {
    let hash = key.iter().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
    });
    hash.cast_signed().unsigned_abs() % partitions as u32
}

/// Appends a number in the zigzag encoding, which doubles a number that is not negative.
fn varint(mut out: Builder, number: usize) -> Builder {
    let mut rest = number << 1;
    while rest >= 0x80 {
        out = out.u8(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.u8(rest as u8)
}
