//! The rows of format 1, which commit d6a45aa wrote, and what each of them becomes.
//!
//! Only the records that differ from the current format 5 are declared here. The others are decoded
//! with their current types, which cannot change (see `docs/adr/121-format-rule.md`).
//!
//! A *body* is the stored content of an object. Its list of chunks or stripes is split into rows
//! called *extents*.

use std::io;

use domain::chunk_health::ChunkHealth;
use domain::codec::{self, FIRST_FORMAT};
use domain::record::{self as new, BodyKind, BucketRow, Extent, ObjectRow, StripeExtent, UnitRow};
use domain::registry::{self, Loss, NodeState, RegressionCounter};
use domain::secret::{CredentialRow, UrlKeyRow};
use domain::sentences::StoredHold;
use domain::stripe::{ClassUnit, Unit};
use domain::{ChunkId, ClassId, Crc32c, Incarnation, LogPosition, NodeId, Scheme, StripeId};
use meta::{Table, keys};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::record::damaged;

/// What an old row becomes.
pub(super) enum Successor {
    /// Rows of the new tables: none, one or two.
    Rows(Vec<(Table, Vec<u8>, Vec<u8>)>),
    /// An object, which keeps its key.
    Object(ObjectRow),
    /// The record of a chunk or stripe. How many failures it survives is not computed yet.
    Unit(ClassUnit, UnitRow),
    /// The old totals. They produce no row, but the new totals must equal them.
    Totals(Totals),
}

/// The sizes of everything in the store, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Totals {
    pub(super) logical_bytes: u64,
    pub(super) unique_bytes: u64,
    pub(super) stored_bytes: u64,
}

/// Converts a row of the table with the name `table`.
pub(super) fn convert(table: &str, key: &[u8], value: &[u8]) -> io::Result<Successor> {
    let converted = convert_row(table, key, value);
    converted.map_err(|error| damaged(format!("a row of the table {table:?}: {error}")))
}

fn convert_row(table: &str, key: &[u8], value: &[u8]) -> io::Result<Successor> {
    Ok(match table {
        "cluster" if key == keys::TOTALS => Successor::Totals(decode(value)?),
        "cluster" => row(Table::Cluster, key, &cluster(decode(value)?)),
        "buckets" => row(Table::Buckets, key, &decode::<BucketRow>(value)?),
        "policies" => row(Table::Policies, key, &()),
        "objects" => Successor::Object(decode(value)?),
        "bodies" => body(key, value)?,
        "extents" => extent(key, value)?,
        "chunks" => chunk(key, decode(value)?)?,
        "stripes" => stripe(key, decode(value)?)?,
        "nodes" => row(Table::Nodes, key, &node(decode(value)?)),
        "urlkeys" => row(Table::UrlKeys, key, &decode::<UrlKeyRow>(value)?),
        "credentials" => row(Table::Credentials, key, &decode::<CredentialRow>(value)?),
        // These are derived again from bodies, chunks and stripes.
        "trash" | "garbage" | "misplaced" | "degraded" | "holdings" | "shards" => {
            Successor::Rows(Vec::new())
        }
        // Old gateways cannot reach a new coordinator, so their leases, sessions and unfinished
        // uploads are dropped.
        "leases" | "sessions" | "uploads" => Successor::Rows(Vec::new()),
        _ => return Err(damaged("format 1 has no such table".into())),
    })
}

/// The first byte of the record of an erasure-coded body. All other records begin with the number
/// of the format.
const STRIPED_BODY: u8 = 2;

#[derive(Deserialize)]
struct ClusterRow {
    cluster_id: u128,
    generation: u64,
    epoch: u64,
    next_node: u32,
    hold_deletes: Option<String>,
    ticks_ms: u64,
    classes: Vec<String>,
    _most_copies: u8,
    keys_revision: u64,
}

#[derive(Deserialize)]
struct BodyRow {
    uses: u32,
    _builder: Option<LogPosition>,
    class: ClassId,
    size: u64,
    extents: u32,
}

#[derive(Deserialize)]
struct ChunkRow {
    length: u32,
    crc: Crc32c,
    count: u64,
    zero_at: Option<LogPosition>,
    wanted: u8,
    placement: LogPosition,
    replicas: Vec<Replica>,
}

#[derive(Deserialize)]
struct StripeRow {
    scheme: Scheme,
    shard_bytes: u32,
    count: u64,
    zero_at: Option<LogPosition>,
    placement: LogPosition,
    shards: Vec<ShardRow>,
}

#[derive(Deserialize)]
struct ShardRow {
    id: ChunkId,
    crc: Crc32c,
    replicas: Vec<Replica>,
}

#[derive(Deserialize)]
struct Replica {
    node: NodeId,
    incarnation: Incarnation,
    state: ReplicaState,
}

/// The state of a replica in format 1. No command of that format writes `Incoming` or `Leaving`.
#[derive(Deserialize)]
enum ReplicaState {
    Incoming,
    Held,
    Leaving,
    Missing { since_ms: u64 },
}

#[derive(Deserialize)]
struct NodeRow {
    name: String,
    addr: String,
    incarnation: Option<Incarnation>,
    boot: u64,
    #[serde(rename = "witness")]
    regression_counter: u64,
    lost: Option<Loss>,
    /// The progress of marking the replicas of a lost disk as missing. Format 5 needs none, because
    /// each replica records the id of the disk that it was written to.
    _sweep: Option<Sweep>,
    state: NodeState,
    domain: String,
    class: ClassId,
    weight: u32,
    added: LogPosition,
}

#[derive(Deserialize)]
#[expect(dead_code, reason = "the fields are only decoded to find the next one")]
enum Sweep {
    Begin,
    Chunk(ClassId, ChunkId),
    Stripe(Option<(ClassId, StripeId)>),
}

fn decode<T: DeserializeOwned>(value: &[u8]) -> io::Result<T> {
    codec::decode_as(FIRST_FORMAT, value).map_err(io::Error::other)
}

fn row<T: Serialize>(table: Table, key: &[u8], value: &T) -> Successor {
    Successor::Rows(vec![(table, key.to_vec(), codec::encode(value))])
}

fn damaged_key() -> io::Error {
    damaged("its key is damaged".into())
}

fn cluster(old: ClusterRow) -> new::ClusterRow {
    new::ClusterRow {
        cluster_id: old.cluster_id,
        generation: old.generation,
        epoch: old.epoch,
        laid_out_at: 0,
        next_node: old.next_node,
        hold_deletes: old.hold_deletes.map(StoredHold::Sentence),
        outdated: None,
        ticks_ms: old.ticks_ms,
        classes: old.classes,
        keys_revision: old.keys_revision,
        repair: new::RepairSettings::default(),
    }
}

/// Converts a body. A body that no object uses goes to the trash, even if its upload was still in
/// progress.
fn body(key: &[u8], value: &[u8]) -> io::Result<Successor> {
    let (old, kind): (BodyRow, _) = if value.first() == Some(&STRIPED_BODY) {
        let (old, scheme) = codec::decode_as(STRIPED_BODY, value).map_err(io::Error::other)?;
        (old, BodyKind::Stripes(scheme))
    } else {
        (decode(value)?, BodyKind::Chunks)
    };
    let body = new::BodyRow {
        kind,
        uses: old.uses,
        builder: None,
        class: old.class,
        size: old.size,
        extents: old.extents,
    };

    let mut rows = vec![(Table::Bodies, key.to_vec(), codec::encode(&body))];
    if body.uses == 0 {
        // The trash is keyed by the log position at which a body became unused, which format 1 did
        // not record. Use the body's id instead. Any position is safe, because no read is running.
        let id = keys::parse_position(key).ok_or_else(damaged_key)?;
        rows.push((Table::Trash, keys::pair(id, id.0), codec::encode(&())));
    }
    Ok(Successor::Rows(rows))
}

/// Converts an extent. Only the extent's body says whether it lists chunks or stripes, so try both.
/// Neither encoding has changed, so bytes that are valid as both give the same row.
fn extent(key: &[u8], value: &[u8]) -> io::Result<Successor> {
    Ok(match decode::<Extent>(value) {
        Ok(chunks) => row(Table::Extents, key, &chunks),
        Err(_) => row(Table::Extents, key, &decode::<StripeExtent>(value)?),
    })
}

fn chunk(key: &[u8], old: ChunkRow) -> io::Result<Successor> {
    let (class, id) = keys::parse_chunk(key).ok_or_else(damaged_key)?;
    let row = new::ChunkRow {
        length: old.length,
        crc: old.crc,
        count: old.count,
        zero_at: old.zero_at,
        copies: old.wanted,
        replicas_changed_at: old.placement,
        chunk_health: ChunkHealth::default(),
        replicas: old.replicas.into_iter().map(replica).collect(),
    };
    Ok(Successor::Unit((class, Unit::Chunk(id)), row.into_unit(id)))
}

fn stripe(key: &[u8], old: StripeRow) -> io::Result<Successor> {
    let (class, id) = keys::parse_stripe(key).ok_or_else(damaged_key)?;
    let shard = |old: ShardRow| new::ShardRow {
        id: old.id,
        crc: old.crc,
        replicas: old.replicas.into_iter().map(replica).collect(),
    };
    let row = new::StripeRow {
        scheme: old.scheme,
        shard_bytes: old.shard_bytes,
        count: old.count,
        zero_at: old.zero_at,
        replicas_changed_at: old.placement,
        chunk_health: ChunkHealth::default(),
        shards: old.shards.into_iter().map(shard).collect(),
    };
    Ok(Successor::Unit((class, Unit::Stripe(id)), row.into_unit()))
}

fn replica(old: Replica) -> new::Replica {
    let missing = |since_ms| new::ReplicaState::Missing { since_ms };
    new::Replica {
        node: old.node,
        incarnation: old.incarnation,
        state: match old.state {
            ReplicaState::Held => new::ReplicaState::Held,
            ReplicaState::Missing { since_ms } => missing(since_ms),
            ReplicaState::Incoming | ReplicaState::Leaving => missing(0),
        },
    }
}

fn node(old: NodeRow) -> registry::NodeRow {
    registry::NodeRow {
        name: old.name,
        addr: old.addr,
        incarnation: old.incarnation,
        boot: old.boot,
        // Do not set `adopt`, which would accept any regression counter that the disk has. A
        // counter that is higher on the disk than here shows that an old copy of the metadata was
        // converted. If it were accepted, the files of all newer objects would be deleted, because
        // they have no records.
        regression_counter: RegressionCounter {
            before: old.regression_counter,
            last: old.regression_counter,
            adopt: false,
        },
        lost: old.lost,
        state: old.state,
        domain: old.domain,
        class: old.class,
        weight: old.weight,
        added: old.added,
    }
}
