//! Typed access to the rows, within the transaction of one log entry.
//!
//! A *body* is the content of an object version: a list of references to chunks or stripes, which
//! is stored in sections called *extents*. A *lease* is a gateway's permission to commit.

use std::collections::BTreeMap;
use std::sync::Arc;

use domain::author::AuthorId;
use domain::change::Refusal;
use domain::change::replica::Replica;
use domain::fallback::CodedExtent;
use domain::feed::ChangeRow;
use domain::layout::Layout;
use domain::level::SCALE_LEVEL;
use domain::record::{
    BodyKind, BodyRow, ChunkRow, ClusterRow, Extent, LeaseRow, ObjectName, StripeRow, TotalsRow,
    UnitRow,
};
use domain::registry::NodeRow;
use domain::stripe::{ClassUnit, Unit};
use domain::version::VersionRow;
use domain::version::number::VersionNumber;
use domain::version::tombstone::RemovedBy;
use domain::{ChunkId, ClassId, LogPosition, NodeId, codec};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::keys;
use crate::placements::Placements;
use crate::tables::{Row, StorageError, Table, Tables, TablesMut};

/// Returns the decoded value at `key`.
pub fn get<T: DeserializeOwned>(
    tables: &dyn Tables,
    table: Table,
    key: &[u8],
) -> Result<Option<T>, StorageError> {
    tables
        .get(table, key)?
        .map(|bytes| decode(table, &bytes))
        .transpose()
}

/// Decodes a stored value. If it is damaged, the error names the table.
pub fn decode<T: DeserializeOwned>(table: Table, bytes: &[u8]) -> Result<T, StorageError> {
    codec::decode(bytes).map_err(|error| StorageError(format!("table {}: {error}", table.name())))
}

/// Returns a body.
pub fn body(tables: &dyn Tables, id: LogPosition) -> Result<Option<BodyRow>, StorageError> {
    let value = tables.get(Table::Bodies, &keys::position(id))?;
    value.map(|value| Ok(decode_body(&value)?.0)).transpose()
}

/// Decodes a row of `Bodies`. A body with a single extent can store it in the same row. That
/// encoded extent is returned too, and is otherwise empty.
pub fn decode_body(value: &[u8]) -> Result<(BodyRow, &[u8]), StorageError> {
    codec::decode_first(value).map_err(|error| StorageError(format!("table bodies: {error}")))
}

/// Returns a body and its encoded extent `index`, if both exist.
pub fn extent(
    tables: &dyn Tables,
    id: LogPosition,
    index: u32,
) -> Result<Option<(BodyRow, Vec<u8>)>, StorageError> {
    let Some(value) = tables.get(Table::Bodies, &keys::position(id))? else {
        return Ok(None);
    };
    let (body, inline) = decode_body(&value)?;
    let extent = match inline {
        [] => tables.get(Table::Extents, &keys::pair(id, u64::from(index)))?,
        inline => (index == 0).then(|| inline.to_vec()),
    };
    Ok(extent.map(|extent| (body, extent)))
}

/// Returns the references of extent `index` of a body, in order.
pub fn units(tables: &dyn Tables, id: LogPosition, index: u32) -> Result<Vec<Unit>, StorageError> {
    let missing = || StorageError(format!("extent {index} of body {id} is missing"));
    let (body, value) = extent(tables, id, index)?.ok_or_else(missing)?;
    decode_units(body.kind, &value)
}

/// Decodes the references of an extent. `kind` is the kind of its body. A multipart or remote body
/// only lists its parts, so it has no references of its own.
pub fn decode_units(kind: BodyKind, value: &[u8]) -> Result<Vec<Unit>, StorageError> {
    Ok(match kind {
        BodyKind::Chunks => {
            let extent: Extent = decode(Table::Extents, value)?;
            extent
                .chunks
                .iter()
                .map(|chunk| Unit::Chunk(chunk.id))
                .collect()
        }
        BodyKind::Stripes(_) => match decode_coded(value)? {
            CodedExtent::Stripes(stripes) => stripes
                .iter()
                .map(|stripe| Unit::Stripe(stripe.id))
                .collect(),
            CodedExtent::Copies(chunks) => {
                chunks.iter().map(|chunk| Unit::Chunk(chunk.id)).collect()
            }
        },
        BodyKind::Parts | BodyKind::Remote(_) => Vec::new(),
    })
}

/// Decodes an extent of a body of stripes.
pub fn decode_coded(value: &[u8]) -> Result<CodedExtent, StorageError> {
    CodedExtent::decode(value).map_err(|error| StorageError(format!("table extents: {error}")))
}

/// Returns at most `limit` rows whose keys begin with `prefix`.
pub fn scan_prefix(
    tables: &dyn Tables,
    table: Table,
    prefix: &[u8],
    limit: usize,
) -> Result<Vec<Row>, StorageError> {
    tables.scan(table, prefix, &keys::after_prefix(prefix), limit)
}

/// Returns the current version of an object. `None` if the newest version is a delete marker.
pub fn current(
    tables: &dyn Tables,
    name: &ObjectName,
) -> Result<Option<(LogPosition, VersionRow)>, StorageError> {
    newest(tables, Table::Objects, name)
}

/// Returns the newest version of an object in this table.
pub fn newest(
    tables: &dyn Tables,
    table: Table,
    name: &ObjectName,
) -> Result<Option<(LogPosition, VersionRow)>, StorageError> {
    let prefix = keys::versions_of(&name.bucket, name.key.as_bytes());
    let Some((key, value)) = scan_prefix(tables, table, &prefix, 1)?.pop() else {
        return Ok(None);
    };
    let at = keys::parse_position(&key[prefix.len()..]).ok_or_else(|| damaged_key(table))?;
    Ok(Some((LogPosition(!at.0), decode_version(table, &value)?)))
}

/// Decodes a row of `Objects` or `History`.
pub fn decode_version(table: Table, bytes: &[u8]) -> Result<VersionRow, StorageError> {
    VersionRow::decode(bytes)
        .map_err(|error| StorageError(format!("table {}: {error}", table.name())))
}

/// Returns the row of `Changes` at `key`.
pub fn change(tables: &dyn Tables, key: &[u8]) -> Result<Option<ChangeRow>, StorageError> {
    let value = tables.get(Table::Changes, key)?;
    value.map(|bytes| decode_change(&bytes)).transpose()
}

/// Decodes a row of `Changes`.
pub fn decode_change(bytes: &[u8]) -> Result<ChangeRow, StorageError> {
    ChangeRow::decode(bytes).map_err(|error| StorageError(format!("table changes: {error}")))
}

/// Returns the record of a chunk or stripe.
pub fn unit(
    tables: &dyn Tables,
    (class, unit): ClassUnit,
) -> Result<Option<UnitRow>, StorageError> {
    Ok(match unit {
        Unit::Chunk(id) => {
            let row: Option<ChunkRow> = get(tables, Table::Chunks, &keys::chunk(class, &id))?;
            row.map(|row| row.into_unit(id))
        }
        Unit::Stripe(id) => {
            let row: Option<StripeRow> = get(tables, Table::Stripes, &keys::stripe(class, &id))?;
            row.map(StripeRow::into_unit)
        }
    })
}

/// Returns the stripes that have file `id` as a shard on `node`.
pub fn stripes_on(
    tables: &dyn Tables,
    node: NodeId,
    id: &ChunkId,
) -> Result<Vec<ClassUnit>, StorageError> {
    let prefix = keys::shards_on(node, id);
    let rows = scan_prefix(tables, Table::Shards, &prefix, usize::MAX)?;
    let parse = |(key, _): Row| {
        let (class, of) =
            keys::parse_stripe(&key[prefix.len()..]).ok_or_else(|| damaged_key(Table::Shards))?;
        Ok((class, Unit::Stripe(of)))
    };
    rows.into_iter().map(parse).collect()
}

/// Returns whether a record places file `id` on `node`, in any of the first `classes` storage
/// classes.
pub fn is_placed(
    tables: &dyn Tables,
    classes: usize,
    node: NodeId,
    id: &ChunkId,
) -> Result<bool, StorageError> {
    if !scan_prefix(tables, Table::Shards, &keys::shards_on(node, id), 1)?.is_empty() {
        return Ok(true);
    }
    for class in (0..=u8::MAX).take(classes).map(ClassId) {
        let row: Option<ChunkRow> = get(tables, Table::Chunks, &keys::chunk(class, id))?;
        if row.is_some_and(|row| row.replicas.iter().any(|copy| copy.node == node)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns all registered nodes, by number.
pub fn nodes(tables: &dyn Tables) -> Result<Vec<(NodeId, NodeRow)>, StorageError> {
    let rows = tables.scan(Table::Nodes, &[], &[], usize::MAX)?;
    rows.into_iter()
        .map(|(key, value)| {
            let number = key.try_into().map_err(|_| damaged_key(Table::Nodes))?;
            Ok((
                NodeId(u32::from_be_bytes(number)),
                decode(Table::Nodes, &value)?,
            ))
        })
        .collect()
}

/// Returns all leases.
pub fn leases(tables: &dyn Tables) -> Result<Vec<(LogPosition, LeaseRow)>, StorageError> {
    let parse = |(key, value): (Vec<u8>, Vec<u8>)| {
        let id = keys::parse_position(&key).ok_or_else(|| damaged_key(Table::Leases))?;
        Ok((id, decode(Table::Leases, &value)?))
    };
    tables
        .scan(Table::Leases, &[], &[], usize::MAX)?
        .into_iter()
        .map(parse)
        .collect()
}

/// Returns the error for a key that cannot be parsed.
pub fn damaged_key(table: Table) -> StorageError {
    StorageError(format!("table {}: a key is damaged", table.name()))
}

/// The reason why a command was not executed.
#[derive(Debug)]
pub(crate) enum CommandError {
    /// The command is refused. Other commands of the entry are not affected.
    Refused(Refusal),
    /// The command has found rows that contradict each other. This is a bug, and happens on every
    /// coordinator alike. The command's changes are undone, and it is refused.
    Contradiction(String),
    /// The tables cannot be read or written. This coordinator must stop, because the others may
    /// apply the command successfully, and the tables would diverge.
    Storage(StorageError),
}

impl CommandError {
    /// Converts the error of a step that cannot be refused.
    pub fn fatal(self) -> StorageError {
        match self {
            Self::Refused(refusal) => StorageError(refusal.to_string()),
            Self::Contradiction(what) => StorageError(what),
            Self::Storage(error) => error,
        }
    }
}

impl From<Refusal> for CommandError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<StorageError> for CommandError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

/// Returns the error for rows that contradict each other.
pub(crate) fn contradiction(what: impl Into<String>) -> CommandError {
    CommandError::Contradiction(what.into())
}

/// The tables during one command.
pub(crate) struct Machine<'a> {
    pub tables: &'a mut dyn TablesMut,
    /// Position of the command in the log.
    pub at: LogPosition,
    /// Wall clock of the leader when it wrote the entry, in milliseconds.
    pub now_ms: u64,
    /// The creation time of new versions. It is `now_ms`, unless the change imports a version with
    /// its original time.
    pub version_ms: u64,
    /// The number and the time of the new version, while a command stores a version from another
    /// site.
    pub replica: Option<Replica>,
    /// The author of the change that is being executed, if its gateway has named one.
    pub author: Option<AuthorId>,
    /// Whether that author is an import from another store.
    pub is_import: bool,
    /// Whether that author is the administrator.
    pub is_administrator: bool,
    /// The remote body that the current change of a version has given up, and that the bucket's
    /// history must not keep.
    pub given_up: Option<LogPosition>,
    /// Who is deleting: a lifecycle rule during an expiry, and otherwise a client.
    pub remover: RemovedBy,
    /// A lower bound for new version numbers. It is 0, except when an old version is written again
    /// after a rollback: its number must then exceed that of the newer version which another site
    /// still has.
    pub number_above: VersionNumber,
    /// Whether a new version in a replicated bucket gets the number directly after the key's
    /// greatest number, instead of a number from the clock.
    pub is_backdating: bool,
    /// The cluster's monotonic time at this entry. The copy in the cluster row is only updated
    /// about once a second.
    pub ticks_ms: u64,
    /// The row of the cluster, with the changes of this entry.
    pub cluster: ClusterRow,
    /// The totals, with the changes of this entry. They are written at its end.
    pub totals: TotalsRow,
    /// All nodes. Read at most once for each entry.
    pub nodes: Option<Vec<(NodeId, NodeRow)>>,
    /// The nodes as input for placement and repair plans, derived from `nodes`.
    pub layout: Option<Arc<Layout>>,
    /// Placements computed in advance. They are valid until a node's row changes.
    pub placements: Placements,
    /// Whether the store has any erasure-coded shards. `None` until the first lookup.
    pub has_shards: Option<bool>,
    /// For each lease, the key at which the scan that removes its old replies resumes. Otherwise
    /// each command would scan over the same deleted rows, which stay in memory until the next
    /// checkpoint.
    pub first_replies: BTreeMap<LogPosition, Vec<u8>>,
    /// The changes of the current command: table, key, and the value before.
    pub undo: Vec<(Table, Vec<u8>, Option<Vec<u8>>)>,
}

impl<'a> Machine<'a> {
    pub fn new(
        tables: &'a mut dyn TablesMut,
        at: LogPosition,
        now_ms: u64,
        cluster: ClusterRow,
        totals: TotalsRow,
    ) -> Self {
        Self {
            tables,
            at,
            now_ms,
            version_ms: now_ms,
            replica: None,
            author: None,
            is_import: false,
            is_administrator: false,
            given_up: None,
            remover: RemovedBy::Client,
            number_above: VersionNumber::default(),
            is_backdating: false,
            ticks_ms: cluster.ticks_ms,
            cluster,
            totals,
            nodes: None,
            layout: None,
            placements: Placements::default(),
            has_shards: None,
            first_replies: BTreeMap::new(),
            undo: Vec::new(),
        }
    }

    pub fn get<T: DeserializeOwned>(
        &self,
        table: Table,
        key: &[u8],
    ) -> Result<Option<T>, CommandError> {
        Ok(get(&*self.tables, table, key)?)
    }

    pub fn put<T: Serialize>(
        &mut self,
        table: Table,
        key: &[u8],
        row: &T,
    ) -> Result<(), CommandError> {
        self.put_bytes(table, key, &codec::encode(row))
    }

    pub fn put_bytes(
        &mut self,
        table: Table,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), CommandError> {
        let before = self.tables.put(table, key, value)?;
        self.note_change(table, key, before);
        Ok(())
    }

    /// Writes a version to `Objects` or `History`.
    pub fn put_version(
        &mut self,
        table: Table,
        key: &[u8],
        row: &VersionRow,
    ) -> Result<(), CommandError> {
        let value = if self.has_level(SCALE_LEVEL)? {
            row.encode_packed()
        } else {
            row.encode()
        };
        self.put_bytes(table, key, &value)
    }

    /// Writes a row of `Changes`.
    pub fn put_change(&mut self, key: &[u8], row: &ChangeRow) -> Result<(), CommandError> {
        self.put_bytes(Table::Changes, key, &row.encode())
    }

    pub fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), CommandError> {
        let before = self.tables.delete(table, key)?;
        self.note_change(table, key, before);
        Ok(())
    }

    fn note_change(&mut self, table: Table, key: &[u8], before: Option<Vec<u8>>) {
        if table == Table::Nodes {
            self.placements = Placements::default();
        }
        self.undo.push((table, key.to_vec(), before));
    }

    /// Undoes the changes of the current command.
    pub fn take_back(&mut self) -> Result<(), CommandError> {
        self.first_replies.clear();
        while let Some((table, key, before)) = self.undo.pop() {
            match before {
                Some(value) => self.tables.put(table, &key, &value)?,
                None => self.tables.delete(table, &key)?,
            };
        }
        Ok(())
    }

    pub fn put_cluster(&mut self) -> Result<(), CommandError> {
        let row = self.cluster.clone();
        self.put(Table::Cluster, keys::CLUSTER, &row)
    }

    pub fn lease(&self, id: LogPosition) -> Result<Option<LeaseRow>, CommandError> {
        self.get(Table::Leases, &keys::position(id))
    }

    pub fn body(&self, id: LogPosition) -> Result<Option<BodyRow>, CommandError> {
        Ok(body(&*self.tables, id)?)
    }

    /// Writes a body and its only extent, which is already encoded, into one row.
    pub fn put_whole_body(
        &mut self,
        id: LogPosition,
        row: &BodyRow,
        extent: Vec<u8>,
    ) -> Result<(), CommandError> {
        let mut value = codec::encode(row);
        value.extend(extent);
        self.put_bytes(Table::Bodies, &keys::position(id), &value)
    }

    /// Writes the record of a body. If the body's row also contains its extent, that extent is
    /// preserved.
    pub fn put_body(&mut self, id: LogPosition, row: &BodyRow) -> Result<(), CommandError> {
        let (key, mut value) = (keys::position(id), codec::encode(row));
        if let Some(before) = self.tables.get(Table::Bodies, &key)? {
            value.extend(decode_body(&before)?.1);
        }
        self.put_bytes(Table::Bodies, &key, &value)
    }

    /// Returns all registered nodes. After the first call of an entry, they come from memory.
    pub fn nodes(&mut self) -> Result<&[(NodeId, NodeRow)], CommandError> {
        if self.nodes.is_none() {
            self.nodes = Some(nodes(&*self.tables)?);
        }
        Ok(self.nodes.as_deref().unwrap_or_default())
    }
}
