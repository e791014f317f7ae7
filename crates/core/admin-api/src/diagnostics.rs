//! Diagnostics for operators: the heartbeat, the role of a process, and the record of an object.
//!
//! They have the JSON fields of the *Go version*, an older implementation of kvfs, and some more.

use domain::view::Health;
use serde::{Deserialize, Serialize};

/// The probes of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Heartbeat {
    /// Always `true`: nodes are always probed.
    pub enabled: bool,
    /// Each node, by address.
    pub statuses: Vec<NodeHeartbeat>,
}

/// The probes of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NodeHeartbeat {
    /// Address of the node.
    pub addr: String,
    /// `true` if the node is up.
    pub healthy: bool,
    /// Time of the last successful probe, RFC 3339; year 1 if there was none.
    pub last_seen: String,
    /// The error of the last failed probe.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// Duration of the last successful probe.
    pub latency_ms: u64,
    /// Number of failed probes since the last successful one.
    pub consec_fails: u32,
    /// Number of probes by the current leader.
    pub total_probes: u64,
    /// The resulting state: up, suspect or down.
    pub health: Health,
    /// Number of gateways that can reach the node. A gateway reports on a node only while the node
    /// seems silent or is not up.
    pub gateways_reaching: usize,
    /// Number of gateways that do not reach it.
    pub gateways_missing: usize,
}

/// The role of a process, with the fields of the Go version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct RoleInfo {
    /// `primary` if the process accepts changes, else `follower`.
    pub role: String,
    /// Address of the process that accepts changes, if it is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary_url: Option<String>,
    /// Always year 1, which means never. In the Go version, this is the time at which a follower
    /// last copied the primary's metadata. Here, Raft replicates it continuously.
    pub last_sync: String,
    /// Always 0. In the Go version, the number of times that a follower has copied the metadata.
    pub total_syncs: u64,
    /// Always 0. In the Go version, the number of failed attempts to copy the metadata.
    pub total_errors: u64,
}

impl RoleInfo {
    /// Returns the role of a process that accepts changes.
    pub fn primary() -> Self {
        Self {
            role: "primary".into(),
            primary_url: None,
            last_sync: NEVER.into(),
            total_syncs: 0,
            total_errors: 0,
        }
    }

    /// Returns the role of a coordinator that does not lead. `leader` is the address of the leader,
    /// if it is known.
    pub fn follower(leader: Option<String>) -> Self {
        let primary_url = leader.map(|address| format!("http://{address}"));
        Self {
            role: "follower".into(),
            primary_url,
            ..Self::primary()
        }
    }
}

/// Stands for "never", as in the Go version.
pub const NEVER: &str = "0001-01-01T00:00:00Z";

/// The record of an object, with the fields of the Go version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct ObjectRecord {
    /// The key name and the salt, if the object is encrypted. Its chunks then contain ciphertext.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<EnvelopeRecord>,
    /// Its length after compression, if it is compressed. Its chunks then have zstd frames.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compressed_bytes: Option<u64>,
    /// The target from which its bucket moves in, while its bytes are only there. It then has no
    /// chunks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Its bucket.
    pub bucket: String,
    /// Its key. Bytes that are not valid UTF-8 are shown as U+FFFD.
    pub key: String,
    /// Bytes.
    pub size: u64,
    /// Its media type.
    pub content_type: String,
    /// Its ETag.
    pub etag: String,
    /// Number of times the key was written.
    pub version: u64,
    /// Time at which this version was written, RFC 3339.
    pub created_at: String,
    /// Its storage class, by name; empty is the default class.
    pub class: String,
    /// Its chunks in order: all of them, or the first [`MAX_RECORD_CHUNKS`].
    pub chunks: Vec<ChunkRecord>,
    /// Its erasure coding, if it has stripes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ec: Option<SchemeRecord>,
    /// Its stripes in order: all of them, or those whose shards are among the first
    /// [`MAX_RECORD_CHUNKS`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stripes: Vec<StripeRecord>,
    /// `true` if it has more chunks or stripes than are shown.
    pub more: bool,
}

/// The values from which the key of an encrypted object is derived.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct EnvelopeRecord {
    /// The KMS key and its version, as in `default/1`. `None` if the client supplies the key
    /// (SSE-C).
    pub key: Option<String>,
    /// The salt, in hex. Each part of a multipart upload has another one.
    pub salt: String,
}

/// The erasure coding of an object, with the fields of the Go version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct SchemeRecord {
    /// Data shards.
    pub k: usize,
    /// Parity shards.
    pub m: usize,
    /// Length of a shard of the first stripe, in bytes.
    pub shard_size: u64,
    /// Bytes of the object.
    pub data_size: u64,
}

/// One stripe of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct StripeRecord {
    /// Its id: SHA-256 over K, M and the ids of its shards.
    pub stripe_id: String,
    /// Bytes of the object in it.
    pub data_len: u64,
    /// Its shards, data first.
    pub shards: Vec<ChunkRecord>,
}

/// One chunk of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct ChunkRecord {
    /// SHA-256 of its bytes.
    pub chunk_id: String,
    /// Bytes.
    pub size: u64,
    /// Addresses of the nodes with a good copy, then of those with a damaged one.
    pub replicas: Vec<String>,
}

/// Maximum number of chunks that a record shows: 40 GiB of fixed chunks.
pub const MAX_RECORD_CHUNKS: usize = 10_240;

/// Events in one response, if the request does not say otherwise.
pub const PAGE_EVENTS: u64 = 100;

/// Maximum number of events in one response.
pub const MAX_PAGE_EVENTS: u64 = 1000;

/// What has happened to the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Events {
    /// Number of the newest event of all. 0 if there is none.
    pub newest: u64,
    /// Events, oldest first.
    pub events: Vec<EventInfo>,
}

/// One event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct EventInfo {
    /// Its number.
    pub id: u64,
    /// Its time, RFC 3339.
    pub time: String,
    /// What has happened, for programs: `node-lost`.
    pub kind: String,
    /// The node, coordinator, bucket or key to which it has happened. Can be empty.
    pub subject: String,
    /// What has happened, in words.
    pub text: String,
}

/// Maximum number of `Authorship` entries in one request to the admin endpoint `RECORD_AUTHORS`.
pub const MAX_AUTHORSHIPS: usize = 100;

/// A change of a setting, and who has made it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Authorship {
    /// The caller, with its access key.
    pub who: String,
    /// The operation, such as `PutBucketPolicy`.
    pub action: String,
    /// The bucket, identity or node. Can be empty.
    pub subject: String,
    /// Whether the caller has used the admin API, or changed an identity of the account `admin`.
    #[serde(default)]
    pub is_administration: bool,
}
