//! Read-only queries on a consistent view of the tables.
//!
//! A *body* is the content of an object version: a list of references to chunks or stripes, in
//! sections called *extents*. The *trash* holds the bodies that have lost their last reference. A
//! *level* says which features a release supports, and a *lease* is a gateway's permission to
//! commit.

use std::collections::BTreeSet;

use domain::change::ShardAt;
use domain::clock_history::ClockHistory;
use domain::fallback::CodedExtent;
use domain::layout::Layout;
use domain::level::LOWEST_LEVEL;
use domain::located::{LocatedChunk, LocatedExtent, LocatedShard, LocatedStripe};
use domain::policy::StoragePolicy;
use domain::record::{
    BodyKind, BodyRow, BucketRow, ChunkRef, ChunkRow, ClusterRow, Extent, HoldingRow, ObjectName,
    ObjectRow, RepairRow, Replica, ScanRow, ShardRow, StripeRow, UnitRow,
};
use domain::repair::{self, Rank};
use domain::secret::{CredentialRow, UrlKeyRow};
use domain::stripe::{ClassUnit, StripeRef, Unit};
use domain::version::PartExtent;
use domain::{BucketName, ChunkId, ClassId, Incarnation, LogPosition, NodeId, ObjectKey, StripeId};
use serde::de::DeserializeOwned;

use crate::command::Garbage;
use crate::keys;
use crate::machine::{self, damaged_key, decode, get};
use crate::reads::Readers;
use crate::tables::{StorageError, Table, Tables};

pub use crate::accounts::bucket_limit;
pub use crate::browse::browse;
pub use crate::compression::encoding;
pub use crate::config::{
    config, has_identities, identities, plain_config, store_redundancy, was_removed,
};
pub use crate::encryption::{bucket_encryption, envelope};
pub use crate::machine::{body, leases, nodes, unit};
pub use crate::uploads::{parts, parts_of_body, upload};
pub use crate::versions::{FoundRow, arrivals, bucket_info, find as version};

/// Returns the newest version of an object. `None` if it was deleted.
pub fn object(
    tables: &dyn Tables,
    name: &ObjectName,
) -> Result<Option<(LogPosition, ObjectRow)>, StorageError> {
    let current = machine::current(tables, name)?;
    Ok(current.map(|(at, row)| (at, row.object)))
}

/// Returns the settings of a bucket that only gateways interpret.
pub fn bucket_attributes(
    tables: &dyn Tables,
    bucket: &BucketName,
) -> Result<Vec<u8>, StorageError> {
    let attributes = get(tables, Table::Settings, &keys::bucket_attributes(bucket))?;
    Ok(attributes.unwrap_or_default())
}

/// Returns the chunks and stripes of a body, with those of its parts. A part that occurs several
/// times is listed once.
pub fn units_of_body(tables: &dyn Tables, id: LogPosition) -> Result<Vec<ClassUnit>, StorageError> {
    let (mut found, mut open, mut seen) = (Vec::new(), vec![id], std::collections::BTreeSet::new());
    while let Some(id) = open.pop() {
        if !seen.insert(id) {
            continue;
        }
        let Some(body) = body(tables, id)? else {
            continue;
        };
        if body.kind == BodyKind::Parts {
            let parts = parts_of_body(tables, id, &body)?;
            open.extend(parts.iter().rev().map(|part| part.body));
        }
        for index in 0..body.extents {
            let units = machine::units(tables, id, index)?;
            found.extend(units.into_iter().map(|unit| (body.class, unit)));
        }
    }
    Ok(found)
}

/// Returns the row of the cluster. `None` before it is initialized.
pub fn cluster(tables: &dyn Tables) -> Result<Option<ClusterRow>, StorageError> {
    get(tables, Table::Cluster, keys::CLUSTER)
}

/// Returns the highest level of the commands in the log. All voters support that level, because
/// otherwise they could not have applied the log.
pub fn level(tables: &dyn Tables) -> Result<u32, StorageError> {
    Ok(get(tables, Table::Cluster, keys::LEVEL)?.unwrap_or(LOWEST_LEVEL))
}

/// Returns the level that a gateway needs for a lease.
pub fn gateway_level(tables: &dyn Tables) -> Result<u32, StorageError> {
    Ok(get(tables, Table::Cluster, keys::GATEWAY_LEVEL)?.unwrap_or(LOWEST_LEVEL))
}

/// Returns the lowest level of the gateways that have a lease.
pub fn level_of_leases(tables: &dyn Tables) -> Result<u32, StorageError> {
    let leases = crate::machine::leases(tables)?;
    let levels = leases
        .iter()
        .map(|(_, lease)| domain::level::split_holder(&lease.holder).1);
    Ok(levels.min().unwrap_or(LOWEST_LEVEL))
}

/// Returns the cluster's monotonic time, and the offsets that the wall clock has had from it.
pub fn clock_history(tables: &dyn Tables) -> Result<ClockHistory, StorageError> {
    Ok(ClockHistory {
        ticks_ms: cluster(tables)?.map_or(0, |cluster| cluster.ticks_ms),
        offsets: get(tables, Table::Cluster, keys::CLOCK_OFFSETS)?.unwrap_or_default(),
    })
}

/// Returns the record of a chunk.
pub fn chunk(
    tables: &dyn Tables,
    class: ClassId,
    id: &ChunkId,
) -> Result<Option<ChunkRow>, StorageError> {
    get(tables, Table::Chunks, &keys::chunk(class, id))
}

/// Returns the record of a stripe.
pub fn stripe(
    tables: &dyn Tables,
    class: ClassId,
    id: &StripeId,
) -> Result<Option<StripeRow>, StorageError> {
    get(tables, Table::Stripes, &keys::stripe(class, id))
}

/// Returns the nodes as input for placement and repair plans.
pub fn layout(tables: &dyn Tables) -> Result<Layout, StorageError> {
    let epoch = cluster(tables)?.map_or(0, |row| row.epoch);
    Ok(Layout::new(epoch, level(tables)?, &nodes(tables)?))
}

/// Summarizes the files that a node's disk should have, among those whose ids begin with the byte
/// `first`.
pub fn holding(
    tables: &dyn Tables,
    node: NodeId,
    incarnation: Incarnation,
    first: u8,
) -> Result<HoldingRow, StorageError> {
    let row = get(
        tables,
        Table::Holdings,
        &keys::holding(node, incarnation, first),
    )?;
    Ok(row.unwrap_or_default())
}

/// Summarizes the files that records place on a node, on its current disk and on all earlier ones.
pub fn files_on(tables: &dyn Tables, node: NodeId) -> Result<HoldingRow, StorageError> {
    let mut sum = HoldingRow::default();
    let prefix = keys::holdings_of(node);
    for (_, value) in machine::scan_prefix(tables, Table::Holdings, &prefix, usize::MAX)? {
        let part: HoldingRow = decode(Table::Holdings, &value)?;
        sum.files += part.files;
        sum.bytes += part.bytes;
    }
    Ok(sum)
}

/// Does the same as [`files_on`] for the files that the records still place on earlier disks of a
/// node, whose disk now has the incarnation `current`.
pub fn files_on_earlier_disks(
    tables: &dyn Tables,
    node: NodeId,
    current: Option<domain::Incarnation>,
) -> Result<HoldingRow, StorageError> {
    let mut sum = HoldingRow::default();
    let prefix = keys::holdings_of(node);
    for (key, value) in machine::scan_prefix(tables, Table::Holdings, &prefix, usize::MAX)? {
        let parts = keys::parse_holding(&key);
        let (_, incarnation, _) = parts.ok_or_else(|| machine::damaged_key(Table::Holdings))?;
        if Some(incarnation) != current {
            let part: HoldingRow = decode(Table::Holdings, &value)?;
            sum.files += part.files;
            sum.bytes += part.bytes;
        }
    }
    Ok(sum)
}

/// Maximum number of stripes with the same shard that [`use_of`] looks at.
const MAX_EQUAL_SHARDS: usize = 256;

/// Returns the records of all chunks and stripes that contain a file with these bytes.
fn units_with(tables: &dyn Tables, id: &ChunkId) -> Result<Vec<ClassUnit>, StorageError> {
    let classes = cluster(tables)?.map_or(0, |row| row.classes.len());
    let classes = (0..=u8::MAX).take(classes).map(ClassId);
    let mut units: BTreeSet<_> = classes.map(|class| (class, Unit::Chunk(*id))).collect();
    for (key, _) in machine::scan_prefix(tables, Table::Shards, id.as_bytes(), MAX_EQUAL_SHARDS)? {
        // The key consists of the file's id (32 bytes), the node (4 bytes) and the stripe.
        let stripe = key.get(36..).and_then(keys::parse_stripe);
        let (class, of) = stripe.ok_or_else(|| machine::damaged_key(Table::Shards))?;
        units.insert((class, Unit::Stripe(of)));
    }
    Ok(units.into_iter().collect())
}

/// Whether the store needs a file that exists on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileUse {
    /// A record lists the file as a valid replica on this node.
    Recorded,
    /// No record lists the file on this node, but these chunks and shards could use it: they have
    /// the same bytes, and either lack a replica or belong on this node.
    Useful(Vec<ShardAt>),
    /// No chunk or stripe needs the file on this node.
    Surplus,
}

/// Returns whether a file that exists on `node` is recorded or could be used.
pub fn use_of(
    tables: &dyn Tables,
    layout: &Layout,
    node: NodeId,
    id: &ChunkId,
) -> Result<FileUse, StorageError> {
    let mut useful = Vec::new();
    for (class, unit) in units_with(tables, id)? {
        let Some(row) = machine::unit(tables, (class, unit))? else {
            continue;
        };
        let mut replicas = row.replicas();
        if replicas.any(|(_, file, copy)| file == *id && copy.node == node && layout.counts(copy)) {
            return Ok(FileUse::Recorded);
        }
        if row.count == 0 {
            continue;
        }
        let plan = repair::plan(class, &unit, &row, layout);
        for (index, file) in (0..=u8::MAX).zip(&row.files) {
            let is_missing = match unit {
                Unit::Chunk(_) => plan.missing > 0,
                Unit::Stripe(_) => !file.replicas.iter().any(|copy| layout.counts(copy)),
            };
            if file.id == *id && (is_missing || plan.copy.contains(&(index, node))) {
                useful.push(ShardAt { class, unit, index });
            }
        }
    }
    Ok(if useful.is_empty() {
        FileUse::Surplus
    } else {
        FileUse::Useful(useful)
    })
}

/// Returns the records of all chunks and stripes that contain these bytes.
pub fn records_with(
    tables: &dyn Tables,
    id: &ChunkId,
) -> Result<Vec<(ClassUnit, UnitRow)>, StorageError> {
    let mut records = Vec::new();
    for at in units_with(tables, id)? {
        records.extend(machine::unit(tables, at)?.map(|row| (at, row)));
    }
    Ok(records)
}

/// Returns an extent of a body. For each chunk or shard, it lists the nodes with a valid replica
/// first, and then those whose replica is bad or on a lost disk. `None` if the body or extent does
/// not exist.
pub fn extent(
    tables: &dyn Tables,
    layout: &Layout,
    id: LogPosition,
    index: u32,
) -> Result<Option<LocatedExtent>, StorageError> {
    Ok(body_with_extent(tables, layout, id, index)?.and_then(|(_, extent)| extent))
}

/// Returns a body together with its [`extent`], which is usually in the same row.
pub fn body_with_extent(
    tables: &dyn Tables,
    layout: &Layout,
    id: LogPosition,
    index: u32,
) -> Result<Option<(BodyRow, Option<LocatedExtent>)>, StorageError> {
    let Some((body, value)) = machine::extent(tables, id, index)? else {
        return Ok(machine::body(tables, id)?.map(|body| (body, None)));
    };
    let extent = match body.kind {
        BodyKind::Chunks => CodedExtent::Copies(decode::<Extent>(Table::Extents, &value)?.chunks),
        BodyKind::Stripes(_) => machine::decode_coded(&value)?,
        // A multipart body has no chunks of its own. Readers get the bodies of the parts, and ask
        // for their extents. A remote body has no chunks at all.
        BodyKind::Parts | BodyKind::Remote(_) => return Ok(Some((body, None))),
    };
    let located = match extent {
        CodedExtent::Copies(chunks) => {
            let chunks = chunks.into_iter();
            let located = chunks.map(|chunk| locate_chunk(tables, layout, body.class, chunk));
            LocatedExtent::Chunks(located.collect::<Result<_, _>>()?)
        }
        CodedExtent::Stripes(stripes) => {
            let stripes = stripes.into_iter();
            let located = stripes.map(|stripe| locate_stripe(tables, layout, body.class, stripe));
            LocatedExtent::Stripes(located.collect::<Result<_, _>>()?)
        }
    };
    Ok(Some((body, Some(located))))
}

fn locate_chunk(
    tables: &dyn Tables,
    layout: &Layout,
    class: ClassId,
    reference: ChunkRef,
) -> Result<LocatedChunk, StorageError> {
    let row = chunk(tables, class, &reference.id)?.ok_or_else(|| {
        StorageError(format!(
            "chunk {} is referenced and has no record",
            reference.id
        ))
    })?;
    let (mut nodes, doubtful) = sources(layout, &row.replicas);
    if !nodes.is_empty() {
        // The first node depends on the chunk, so that the nodes share the load.
        let first = usize::from(reference.id.as_bytes()[31]) % nodes.len();
        nodes.rotate_left(first);
    }
    nodes.extend(doubtful);
    Ok(LocatedChunk {
        chunk: reference,
        nodes,
    })
}

fn locate_stripe(
    tables: &dyn Tables,
    layout: &Layout,
    class: ClassId,
    reference: StripeRef,
) -> Result<LocatedStripe, StorageError> {
    let row = stripe(tables, class, &reference.id)?.ok_or_else(|| {
        StorageError(format!(
            "stripe {} is referenced and has no record",
            reference.id
        ))
    })?;
    let locate = |shard: &ShardRow| {
        let (mut nodes, doubtful) = sources(layout, &shard.replicas);
        nodes.extend(doubtful);
        LocatedShard {
            id: shard.id,
            crc: shard.crc,
            nodes,
        }
    };

    let shards = row.shards.iter().map(locate).collect();
    Ok(LocatedStripe {
        stripe: reference,
        scheme: row.scheme,
        shard_bytes: row.shard_bytes,
        shards,
    })
}

/// Splits the nodes of `replicas` into those with a valid replica, and the rest.
fn sources(layout: &Layout, replicas: &[Replica]) -> (Vec<NodeId>, Vec<NodeId>) {
    let (good, doubtful): (Vec<&Replica>, Vec<&Replica>) =
        replicas.iter().partition(|replica| layout.counts(replica));
    let nodes = |replicas: Vec<&Replica>| replicas.iter().map(|replica| replica.node).collect();
    (nodes(good), nodes(doubtful))
}

/// Returns a page of objects in the order of their keys, and whether there are more.
pub fn list(
    tables: &dyn Tables,
    bucket: &BucketName,
    prefix: &[u8],
    after: Option<&[u8]>,
    limit: usize,
) -> Result<(Vec<(ObjectName, ObjectRow)>, bool), StorageError> {
    let start = keys::objects_with_prefix(bucket, prefix);
    let end = keys::after_prefix(&start);
    let resume = after.map(|key| keys::after_prefix(&keys::versions_of(bucket, key)));
    let from = resume.filter(|resume| *resume > start).unwrap_or(start);
    let skip = keys::objects_of(bucket).len();
    let mut rows = if from < end {
        tables.scan(Table::Objects, &from, &end, limit.saturating_add(1))?
    } else {
        Vec::new()
    };

    let more = rows.len() > limit;
    rows.truncate(limit);
    let parse = |(key, value): (Vec<u8>, Vec<u8>)| {
        let (key, _) =
            keys::parse_object(&key[skip..]).ok_or_else(|| damaged_key(Table::Objects))?;
        let key = ObjectKey::parse(&key).map_err(|_| damaged_key(Table::Objects))?;
        Ok((
            ObjectName {
                bucket: bucket.clone(),
                key,
            },
            machine::decode_version(Table::Objects, &value)?.object,
        ))
    };

    Ok((rows.into_iter().map(parse).collect::<Result<_, _>>()?, more))
}

/// Returns a bucket, if it exists.
pub fn bucket(tables: &dyn Tables, name: &BucketName) -> Result<Option<BucketRow>, StorageError> {
    get(tables, Table::Buckets, &keys::bucket(name))
}

/// Returns at most `limit` buckets after `after`, in order.
pub fn buckets(
    tables: &dyn Tables,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<(BucketName, BucketRow)>, StorageError> {
    let from = after.map_or_else(Vec::new, |name| [name.as_bytes(), &[0]].concat());
    let parse = |(key, value): (Vec<u8>, Vec<u8>)| {
        let name = std::str::from_utf8(&key)
            .ok()
            .and_then(|name| BucketName::parse(name).ok());
        Ok((
            name.ok_or_else(|| damaged_key(Table::Buckets))?,
            decode(Table::Buckets, &value)?,
        ))
    };

    tables
        .scan(Table::Buckets, &from, &[], limit)?
        .into_iter()
        .map(parse)
        .collect()
}

/// Returns the policies of all buckets that have one, by name.
pub fn policies(tables: &dyn Tables) -> Result<Vec<(BucketName, StoragePolicy)>, StorageError> {
    let mut found = Vec::new();
    for (key, _) in tables.scan(Table::Policies, &[], &[], usize::MAX)? {
        let name = std::str::from_utf8(&key)
            .ok()
            .and_then(|name| BucketName::parse(name).ok());
        let name = name.ok_or_else(|| damaged_key(Table::Policies))?;
        if let Some(policy) = bucket(tables, &name)?.and_then(|row| row.policy) {
            found.push((name, policy));
        }
    }
    Ok(found)
}

/// Returns all keys that sign URLs of the native API, by name.
pub fn url_keys(tables: &dyn Tables) -> Result<Vec<(String, UrlKeyRow)>, StorageError> {
    named(tables, Table::UrlKeys, None, usize::MAX)
}

/// Returns at most `limit` S3 credentials after the access key id `after`, in order.
pub fn credentials(
    tables: &dyn Tables,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<(String, CredentialRow)>, StorageError> {
    named(tables, Table::Credentials, after, limit)
}

fn named<T: DeserializeOwned>(
    tables: &dyn Tables,
    table: Table,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<(String, T)>, StorageError> {
    let from = after.map_or_else(Vec::new, |name| [name.as_bytes(), &[0]].concat());
    let parse = |(key, value): (Vec<u8>, Vec<u8>)| {
        Ok((
            String::from_utf8(key).map_err(|_| damaged_key(table))?,
            decode(table, &value)?,
        ))
    };
    tables
        .scan(table, &from, &[], limit)?
        .into_iter()
        .map(parse)
        .collect()
}

/// A body in the trash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrashedBody {
    /// The log position at which the body lost its last reference.
    pub since: LogPosition,
    /// The body.
    pub body: LogPosition,
}

/// Returns how many of `bodies`, from the first on, can each lose their last extent without
/// removing more than `max_references` references in total. A body counts as at least one
/// reference. The first body is always included, because an extent is removed as a whole.
pub fn trash_within<'a>(
    tables: &dyn Tables,
    bodies: impl IntoIterator<Item = &'a TrashedBody>,
    max_references: usize,
) -> Result<usize, StorageError> {
    let (mut count, mut references) = (0, 0);
    for trashed in bodies {
        references += references_in_last_extent(tables, trashed.body)?.max(1);
        if count > 0 && references > max_references {
            break;
        }
        count += 1;
    }
    Ok(count)
}

/// Returns the number of chunks, stripes or parts in the last extent of a body, or 0 if it has no
/// extent.
fn references_in_last_extent(tables: &dyn Tables, id: LogPosition) -> Result<usize, StorageError> {
    let Some(last) = machine::body(tables, id)?.and_then(|row| row.extents.checked_sub(1)) else {
        return Ok(0);
    };
    let Some((row, value)) = machine::extent(tables, id, last)? else {
        return Ok(0);
    };
    if row.kind == BodyKind::Parts {
        return Ok(decode::<PartExtent>(Table::Extents, &value)?.parts.len());
    }
    Ok(machine::decode_units(row.kind, &value)?.len())
}

/// Returns at most `limit` bodies in the trash that no read needs, oldest first.
pub fn trash(tables: &dyn Tables, limit: usize) -> Result<Vec<TrashedBody>, StorageError> {
    let readers = Readers::of(tables)?;
    let low_watermark = readers.lowest_watermark().min(u64::MAX >> 16);
    let end = keys::after_prefix(&keys::position(LogPosition::new(low_watermark, u16::MAX)));
    let mut found = Vec::new();
    let mut from = Vec::new();
    while found.len() < limit {
        let rows = tables.scan(Table::Trash, &from, &end, limit)?;
        for (key, _) in &rows {
            let since = key.get(..8).and_then(keys::parse_position);
            let body = keys::parse_second(key).map(LogPosition);
            let (Some(since), Some(body)) = (since, body) else {
                return Err(damaged_key(Table::Trash));
            };
            if readers.reader(tables, since, body)?.is_none() {
                found.push(TrashedBody { since, body });
            }
        }
        match rows.last() {
            Some((key, _)) if rows.len() == limit => from = [key, &[0][..]].concat(),
            _ => break,
        }
    }

    found.truncate(limit);
    Ok(found)
}

/// Returns a page of the chunks and stripes that lost their last reference before log index
/// `until`, oldest first.
pub fn garbage_page(
    tables: &dyn Tables,
    until: u64,
    after: Option<&[u8]>,
    limit: usize,
) -> Result<Page<Garbage>, StorageError> {
    let mut page = page(tables, Table::Garbage, after, limit, |key, _| {
        keys::parse_garbage(key).ok_or_else(|| damaged_key(Table::Garbage))
    })?;
    let old = page.rows.iter().take_while(|row| row.since.index() < until);
    let old = old.count();
    if old < page.rows.len() {
        page.rows.truncate(old);
        page.next = None;
    }
    Ok(page)
}

/// Some rows of a table, in the order of their keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The rows.
    pub rows: Vec<T>,
    /// The key after which the next page begins. `None` if this is the last page.
    pub next: Option<Vec<u8>>,
}

/// Returns at most `limit` rows after the key `after`.
fn page<T>(
    tables: &dyn Tables,
    table: Table,
    after: Option<&[u8]>,
    limit: usize,
    mut parse: impl FnMut(&[u8], &[u8]) -> Result<T, StorageError>,
) -> Result<Page<T>, StorageError> {
    let from = after.map_or_else(Vec::new, |key| [key, &[0]].concat());
    let rows = tables.scan(table, &from, &[], limit)?;
    let last = rows.last().filter(|_| rows.len() == limit);
    Ok(Page {
        next: last.map(|(key, _)| key.clone()),
        rows: rows
            .iter()
            .map(|(key, value)| parse(key, value))
            .collect::<Result<_, _>>()?,
    })
}

/// Returns a page of the records of all chunks, and then of all stripes.
pub fn unit_page(
    tables: &dyn Tables,
    after: Option<&[u8]>,
    limit: usize,
) -> Result<Page<(ClassUnit, UnitRow)>, StorageError> {
    // A position consists of the table and a key. Without a key, it is before the first record.
    let (table, after) = match after {
        Some([STRIPES, key @ ..]) => (STRIPES, key),
        Some([_, key @ ..]) => (CHUNKS, key),
        Some([]) | None => (CHUNKS, &[][..]),
    };
    let after = Some(after).filter(|key| !key.is_empty());
    let mut page = if table == CHUNKS {
        page(tables, Table::Chunks, after, limit, |key, value| {
            let (class, id) = keys::parse_chunk(key).ok_or_else(|| damaged_key(Table::Chunks))?;
            let row: ChunkRow = decode(Table::Chunks, value)?;
            Ok(((class, Unit::Chunk(id)), row.into_unit(id)))
        })?
    } else {
        page(tables, Table::Stripes, after, limit, |key, value| {
            let (class, id) = keys::parse_stripe(key).ok_or_else(|| damaged_key(Table::Stripes))?;
            let row: StripeRow = decode(Table::Stripes, value)?;
            Ok(((class, Unit::Stripe(id)), row.into_unit()))
        })?
    };
    page.next = match page.next {
        Some(key) => Some([&[table][..], &key].concat()),
        None if table == CHUNKS => Some(vec![STRIPES]),
        None => None,
    };
    Ok(page)
}

/// The first byte of a position in [`unit_page`], which says whether it is among the chunks or the
/// stripes.
const CHUNKS: u8 = 0;
const STRIPES: u8 = 1;

/// Returns the position of a record in the order of [`unit_page`].
pub fn unit_position((class, unit): ClassUnit) -> Vec<u8> {
    match unit {
        Unit::Chunk(id) => [&[CHUNKS][..], &keys::chunk(class, &id)].concat(),
        Unit::Stripe(id) => [&[STRIPES][..], &keys::stripe(class, &id)].concat(),
    }
}

/// An entry in the queue of repairs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueuedRepair {
    /// Its urgency.
    pub rank: Rank,
    /// The chunk or stripe.
    pub at: ClassUnit,
    /// Since when the repair has been waiting, and its cause.
    pub entry: RepairRow,
}

/// Returns a page of the queue of repairs, most urgent first.
pub fn repair_page(
    tables: &dyn Tables,
    after: Option<&[u8]>,
    limit: usize,
) -> Result<Page<QueuedRepair>, StorageError> {
    page(tables, Table::Repair, after, limit, |key, value| {
        let (rank, class, unit) =
            keys::parse_repair(key).ok_or_else(|| damaged_key(Table::Repair))?;
        let (at, entry) = ((class, unit), decode(Table::Repair, value)?);
        Ok(QueuedRepair { rank, at, entry })
    })
}

/// Returns the progress of the scan that checks whether each chunk and stripe is on the right
/// nodes.
pub fn placement_scan(tables: &dyn Tables) -> Result<ScanRow, StorageError> {
    Ok(get(tables, Table::Cluster, keys::PLACEMENT_SCAN)?.unwrap_or_default())
}

/// Returns the progress of the pass that verifies all files.
pub fn scrub(tables: &dyn Tables) -> Result<ScanRow, StorageError> {
    Ok(get(tables, Table::Cluster, keys::SCRUB)?.unwrap_or_default())
}

/// Returns the nodes that have changed since the last complete placement scan, which checks whether
/// each chunk and stripe is on the right nodes. `None` if they are not known.
pub fn changed_nodes(tables: &dyn Tables) -> Result<Option<BTreeSet<NodeId>>, StorageError> {
    get(tables, Table::Cluster, keys::CHANGED_NODES)
}
