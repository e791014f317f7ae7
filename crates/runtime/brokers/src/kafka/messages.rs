//! What the producer asks Kafka, and what the responses mean.
//!
//! Source: "Kafka protocol guide", and "Message format" in the documentation of Apache Kafka.

use std::collections::BTreeMap;
use std::time::Duration;

use api::broker::{HostPort, Message};
use bytes::Bytes;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    MetadataRequest, MetadataResponse, ProduceRequest, ProduceResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{
    Compression, NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, Record,
    RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};

use super::protocol::{Malformed, not_encoded};

/// How long the leader may wait for its replicas. It is below our own deadline, so that the
/// leader's reason arrives in time.
pub(super) const REPLICATE_WITHIN: Duration = Duration::from_secs(8);

/// Maximum number of brokers in a cluster, which also limits the connections of a target.
const MAX_BROKERS: usize = 4096;

/// An error code of Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Code(pub i16);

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
            35 => ("the broker refuses the version of the request", "UNSUPPORTED_VERSION"),
            38 => ("too few brokers run to create the topic", "INVALID_REPLICATION_FACTOR"),
            56 => ("a disk of the broker has failed", "KAFKA_STORAGE_ERROR"),
            58 => ("the broker refuses the login", "SASL_AUTHENTICATION_FAILED"),
            87 => ("the broker refuses the message", "INVALID_RECORD"),
            other => return format!("the broker responds with Kafka's error {other}"),
        };
        format!("{meaning} ({name})")
    }
}

/// Where the partitions of a topic are.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Metadata {
    /// The error of the topic. Without one, there is at least one partition.
    pub code: Code,
    /// The id of the cluster, if the broker has one.
    pub cluster_id: Option<StrBytes>,
    /// The brokers that are up, by their id.
    pub brokers: BTreeMap<i32, HostPort>,
    /// The id of the leader of each partition.
    pub leaders: Vec<i32>,
}

/// With `may_create`, a broker that creates topics automatically creates a missing topic.
pub(super) fn metadata_request(topic: &str, may_create: bool) -> MetadataRequest {
    let topic = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
    MetadataRequest::default()
        .with_topics(Some(vec![topic]))
        .with_allow_auto_topic_creation(may_create)
}

pub(super) fn read_metadata(
    response: &MetadataResponse,
    topic: &str,
) -> Result<Metadata, Malformed> {
    let [described] = response.topics.as_slice() else {
        return Err(Malformed);
    };
    if described.name != Some(topic_name(topic)) || response.brokers.len() > MAX_BROKERS {
        return Err(Malformed);
    }
    let mut brokers = BTreeMap::new();
    for broker in &response.brokers {
        let host = broker.host.as_str().to_owned();
        let port = u16::try_from(broker.port).map_err(|_| Malformed)?;
        brokers.insert(broker.node_id.0, HostPort { host, port });
    }

    // The error of a partition can concern a mere replica. A missing leader has the id -1.
    let mut partitions = Vec::new();
    for partition in &described.partitions {
        partitions.push((partition.partition_index, partition.leader_id.0));
    }
    partitions.sort_unstable();
    let has_gap = partitions.iter().zip(0..).any(|((at, _), nth)| *at != nth);
    if has_gap {
        return Err(Malformed);
    }

    let code = Code(described.error_code);
    let is_being_created = code == Code::NONE && partitions.is_empty();
    Ok(Metadata {
        code: if is_being_created {
            Code::LEADER_NOT_AVAILABLE
        } else {
            code
        },
        cluster_id: response.cluster_id.clone(),
        brokers,
        leaders: partitions.into_iter().map(|(_, leader)| leader).collect(),
    })
}

/// Returns a request that all replicas in sync must acknowledge, with a batch for each partition.
pub(super) fn produce_request(topic: &str, batches: Vec<(u32, Bytes)>) -> ProduceRequest {
    let partitions = batches.into_iter().map(|(partition, batch)| {
        PartitionProduceData::default()
            .with_index(partition.cast_signed())
            .with_records(Some(batch))
    });
    let topic = TopicProduceData::default()
        .with_name(topic_name(topic))
        .with_partition_data(partitions.collect());
    let acks_all = -1;
    ProduceRequest::default()
        .with_acks(acks_all)
        .with_timeout_ms(REPLICATE_WITHIN.as_millis() as i32)
        .with_topic_data(vec![topic])
}

/// Returns the result of each partition.
pub(super) fn read_produce(
    response: &ProduceResponse,
    topic: &str,
) -> Result<BTreeMap<u32, Code>, Malformed> {
    let [results] = response.responses.as_slice() else {
        return Err(Malformed);
    };
    if results.name.0.as_str() != topic {
        return Err(Malformed);
    }
    let mut codes = BTreeMap::new();
    for result in &results.partition_responses {
        codes.insert(result.index.cast_unsigned(), Code(result.error_code));
    }
    Ok(codes)
}

/// Returns a record batch of version 2, without compression. It needs at least one message.
pub(super) fn record_batch(messages: &[&Message], now_ms: u64) -> Result<Bytes, String> {
    let mut records = Vec::new();
    for (offset, message) in (0_i32..).zip(messages) {
        records.push(Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
            producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
            timestamp_type: TimestampType::Creation,
            offset: i64::from(offset),
            // The library starts another batch unless the sequence grows with the offset, and Kafka
            // accepts only one. The batch stores only the sequence of its first record.
            sequence: NO_SEQUENCE + offset,
            timestamp: now_ms.cast_signed(),
            key: Some(Bytes::from(record_key(message))),
            value: Some(message.body.clone()),
            headers: Default::default(),
        });
    }

    let options = RecordEncodeOptions {
        version: 2,
        compression: Compression::None,
    };
    let mut batch = Vec::<u8>::new();
    RecordBatchEncoder::encode(&mut batch, &records, &options).map_err(not_encoded)?;
    Ok(Bytes::from(batch))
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

fn topic_name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}
