//! The rows of a metadata backup that are needed to find files and to name objects.
//!
//! A *body* is the stored content of an object version. Its list of chunks or stripes is split into
//! rows called *extents*.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};

use api::NodeDirectory;
use consensus::snapshot::{Block, Reader};
use domain::codec;
use domain::compression::{Encoding, EncodingRow};
use domain::config::ConfigRow;
use domain::fallback::CodedExtent;
use domain::level::LEVEL;
use domain::record::{BodyKind, BodyRow, ChunkRow, Extent, ObjectName, ObjectRow, StripeRow};
use domain::registry::NodeRow;
use domain::stripe::Unit;
use domain::version::{PartExtent, PartRow, VersionId, VersionRow};
use domain::{ChunkId, ClassId, LogPosition, NodeId, StripeId};
use meta::{Table, keys};
use serde::de::DeserializeOwned;

use crate::FsckError;
use crate::usage::Counts;

/// Number of bytes that are read at once.
const PIECE_BYTES: usize = 1 << 20;

/// The metadata of a backup.
#[derive(Default)]
pub struct Records {
    /// Id of the cluster.
    pub cluster_id: u128,
    /// The registered nodes.
    pub nodes: BTreeMap<NodeId, NodeRow>,
    /// The configuration, which has the KMS keys.
    pub config: Vec<(String, ConfigRow)>,
    /// The newest version of each object.
    pub(crate) objects: BTreeMap<ObjectName, ObjectRow>,
    /// All other versions with their bodies, except delete markers.
    pub(crate) old_versions: Vec<(ObjectName, VersionId, LogPosition)>,
    /// An index of `old_versions` by body and object name, so that the same content is not listed
    /// twice.
    old_contents: BTreeSet<(LogPosition, ObjectName)>,
    /// The bodies of all versions of all objects, and of the parts of uploads.
    pub(crate) named_bodies: BTreeSet<LogPosition>,
    pub(crate) bodies: BTreeMap<LogPosition, Body>,
    /// The records of the chunks. They are ordered by id first, because files are checked in this
    /// order.
    pub(crate) chunks: BTreeMap<(ChunkId, ClassId), ChunkRow>,
    pub(crate) stripes: BTreeMap<(StripeId, ClassId), StripeRow>,
    /// The chunks of the metadata backups on the nodes.
    pub(crate) backups: BTreeSet<ChunkId>,
    pub(crate) usage: Counts,
}

/// Reads a backup whose bytes arrive in blocks.
#[derive(Default)]
pub struct RecordsReader {
    records: Records,
    reader: Reader,
}

impl RecordsReader {
    /// Takes the next bytes.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), FsckError> {
        let records = &mut self.records;
        Ok(self.reader.push(bytes, &mut |block| records.take(&block))?)
    }

    /// Returns the records if the backup is complete.
    pub fn finish(self) -> Result<Records, FsckError> {
        let cluster_id = self.reader.finish()?.header.cluster_id;
        Ok(Records {
            cluster_id,
            ..self.records
        })
    }
}

/// A version of an object.
pub(crate) struct Version<'a> {
    pub name: &'a ObjectName,
    /// Its id, unless it is the newest one.
    pub old: Option<VersionId>,
    pub body: LogPosition,
}

impl std::fmt::Display for Version<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.old {
            Some(id) => f.write_str(&meta::holders::old_version(self.name, id)),
            None => self.name.fmt(f),
        }
    }
}

/// The record of a body, together with its list of chunks, stripes or parts.
pub(crate) struct Body {
    pub row: BodyRow,
    /// Its chunks or stripes in order, and the number of their bytes that belong to it.
    pub units: Vec<(Unit, u32)>,
    /// The bodies that it consists of, in order, if it was uploaded in parts.
    pub parts: Vec<LogPosition>,
    /// Whether it is compressed or encrypted.
    pub encoding: Encoding,
}

impl Records {
    /// Reads and verifies a backup.
    pub fn read(source: &mut dyn Read) -> Result<Self, FsckError> {
        let mut reader = RecordsReader::default();
        let mut piece = vec![0; PIECE_BYTES];
        loop {
            let count = source
                .read(&mut piece)
                .map_err(FsckError::io("reading the backup of the metadata"))?;
            if count == 0 {
                return reader.finish();
            }
            reader.push(&piece[..count])?;
        }
    }

    /// Adds the files of the metadata backups on the nodes, so that they do not count as orphans. A
    /// backup cannot contain the records of its own files or of later ones.
    pub fn add_backups(&mut self, files: impl IntoIterator<Item = ChunkId>) {
        self.backups.extend(files);
    }

    /// Returns the node to which a directory belongs.
    pub fn owner(&self, directory: &dyn NodeDirectory, path: &str) -> Result<NodeId, FsckError> {
        let Some(identity) = directory.identity() else {
            return Err(FsckError::Foreign(format!(
                "{path} has no disk header (the file `stamp`): it is not the directory of a node, \
                 or the node was never added"
            )));
        };
        if identity.cluster_id != self.cluster_id {
            return Err(FsckError::Foreign(format!(
                "{path} belongs to cluster {:032x}, and the backup to cluster {:032x}",
                identity.cluster_id, self.cluster_id
            )));
        }
        Ok(identity.node)
    }

    /// Returns the name of a node for people.
    pub(crate) fn node_name(&self, node: NodeId) -> String {
        let row = self.nodes.get(&node);
        row.map_or_else(|| format!("node {node}"), |row| row.addr.clone())
    }

    /// Returns all versions: the name, the id unless it is the newest one, and the body.
    pub(crate) fn versions(&self) -> impl Iterator<Item = Version<'_>> {
        let newest = self
            .objects
            .iter()
            .map(|(name, row)| (name, None, row.body));
        let old = self.old_versions.iter();
        let all = newest.chain(old.map(|(name, id, body)| (name, Some(*id), *body)));
        all.map(|(name, old, body)| Version { name, old, body })
    }

    /// Returns the chunks and stripes that only removed objects contain. The store deletes them
    /// soon.
    pub(crate) fn removed_units(&self) -> BTreeSet<(ClassId, Unit)> {
        let mut named = self.named_bodies.clone();
        let bodies = self
            .named_bodies
            .iter()
            .filter_map(|id| self.bodies_of(*id));
        named.extend(bodies.flat_map(BTreeMap::into_keys));
        let named = &named;
        let units = |is_named: bool| {
            let bodies = self.bodies.iter();
            let bodies = bodies.filter(move |(id, _)| named.contains(id) == is_named);
            bodies.flat_map(|(_, body)| body.units.iter().map(|(unit, _)| (body.row.class, *unit)))
        };
        let mut removed: BTreeSet<_> = units(false).collect();
        if !removed.is_empty() {
            units(true).for_each(|unit| _ = removed.remove(&unit));
        }
        removed
    }

    /// Returns whether the bytes of a body are still in the store from which its bucket moves in.
    pub(crate) fn is_remote(&self, id: LogPosition) -> bool {
        let body = self.bodies.get(&id);
        body.is_some_and(|body| matches!(body.row.kind, BodyKind::Remote(_)))
    }

    /// Returns a body and its parts, each once. `None` if one has no record.
    pub(crate) fn bodies_of(&self, id: LogPosition) -> Option<BTreeMap<LogPosition, &Body>> {
        let (mut found, mut open) = (BTreeMap::new(), vec![id]);
        while let Some(id) = open.pop() {
            let body = self.bodies.get(&id)?;
            if found.insert(id, body).is_none() {
                open.extend(&body.parts);
            }
        }
        Some(found)
    }

    /// Returns a body and its parts, in the order of the object's content. `None` if one has no
    /// record. In stores that early releases have written, a part can itself have parts.
    pub(crate) fn content(&self, id: LogPosition) -> Option<impl Iterator<Item = &Body>> {
        let (bodies, mut open) = (self.bodies_of(id)?, vec![id]);
        Some(std::iter::from_fn(move || {
            let body = bodies[&open.pop()?];
            open.extend(body.parts.iter().rev());
            Some(body)
        }))
    }

    fn take(&mut self, block: &Block<'_>) -> io::Result<()> {
        let table = block.table;
        for (key, value) in block.rows() {
            if (table, key) == (Table::Cluster, keys::LEVEL) {
                check_level(value)?;
            }
            let taken = match table {
                Table::Nodes => self.node(key, value),
                Table::Objects => self.object(key, value),
                Table::History => self.old_version(key, value),
                Table::Parts => self.part(value),
                Table::Changes => self.change(key, value),
                Table::Bodies => self.body(key, value),
                Table::Extents => self.extent(key, value),
                Table::Chunks => self.chunk(key, value),
                Table::Stripes => self.stripe(key, value),
                Table::Envelopes => self.encoding(key, value),
                Table::Config => self.config_row(key, value),
                _ => Some(()),
            };
            taken
                .and_then(|()| self.usage.take(table, key, value))
                .ok_or_else(|| {
                    io::Error::other(format!("a row of {} cannot be read", table.name()))
                })?;
        }
        Ok(())
    }

    fn node(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let id = NodeId(u32::from_be_bytes(key.try_into().ok()?));
        self.nodes.insert(id, decode(value)?);
        Some(())
    }

    fn object(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        // The rows of an object key are sorted newest first, so keep the first.
        let (name, _) = keys::parse_name(key)?;
        let row = VersionRow::decode(value).ok()?.object;
        self.named_bodies.insert(row.body);
        self.objects.entry(name).or_insert(row);
        Some(())
    }

    fn old_version(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let (name, at) = keys::parse_name(key)?;
        let row = VersionRow::decode(value).ok()?;
        if !row.info.is_marker {
            self.old_contents.insert((row.object.body, name.clone()));
            self.old_versions.push((name, row.id(at), row.object.body));
            self.named_bodies.insert(row.object.body);
        }
        Some(())
    }

    /// Reads a row of a bucket's history, which keeps replaced and deleted objects. The backup has
    /// these rows after those of all versions. An object that the history keeps is listed as an old
    /// version. It is skipped if another version of the same object has the same body, as after a
    /// change of tags.
    fn change(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let kept = meta::holders::in_history(key, value).ok()?;
        if let Some((name, id, body)) = kept
            && self
                .objects
                .get(&name)
                .is_none_or(|object| object.body != body)
            && self.old_contents.insert((body, name.clone()))
        {
            self.named_bodies.insert(body);
            self.old_versions.push((name, id, body));
        }
        Some(())
    }

    fn part(&mut self, value: &[u8]) -> Option<()> {
        self.named_bodies.insert(decode::<PartRow>(value)?.body);
        Some(())
    }

    fn body(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let (row, extent) = codec::decode_first(value).ok()?;
        let body = Body {
            row,
            units: Vec::new(),
            parts: Vec::new(),
            encoding: Encoding::default(),
        };
        self.bodies.insert(keys::parse_position(key)?, body);
        match extent {
            [] => Some(()),
            extent => self.extent(key, extent),
        }
    }

    /// Appends an extent to its body. The backup has all bodies before the extents, and the extents
    /// of each body in order.
    fn extent(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let body = self.bodies.get_mut(&keys::parse_position(key.get(..8)?)?)?;
        match body.row.kind {
            BodyKind::Chunks => {
                let chunks = decode::<Extent>(value)?.chunks.into_iter();
                let units = chunks.map(|chunk| (Unit::Chunk(chunk.id), chunk.length));
                body.units.extend(units);
            }
            BodyKind::Stripes(_) => match CodedExtent::decode(value).ok()? {
                CodedExtent::Stripes(stripes) => {
                    let units = stripes
                        .iter()
                        .map(|stripe| (Unit::Stripe(stripe.id), stripe.length));
                    body.units.extend(units);
                }
                CodedExtent::Copies(chunks) => {
                    let units = chunks
                        .iter()
                        .map(|chunk| (Unit::Chunk(chunk.id), chunk.length));
                    body.units.extend(units);
                }
            },
            BodyKind::Parts => {
                let parts = decode::<PartExtent>(value)?.parts;
                body.parts.extend(parts.iter().map(|part| part.body));
            }
            // These extents only give the lengths of parts that have no bodies yet.
            BodyKind::Remote(_) => {}
        }
        Some(())
    }

    fn encoding(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        self.bodies.get_mut(&keys::parse_position(key)?)?.encoding =
            decode::<EncodingRow>(value)?.into();
        Some(())
    }

    fn config_row(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        self.config
            .push((String::from_utf8(key.into()).ok()?, decode(value)?));
        Some(())
    }

    fn chunk(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let (class, id) = keys::parse_chunk(key)?;
        self.chunks.insert((id, class), decode(value)?);
        Some(())
    }

    fn stripe(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let (class, id) = keys::parse_stripe(key)?;
        self.stripes.insert((id, class), decode(value)?);
        Some(())
    }
}

fn decode<T: DeserializeOwned>(value: &[u8]) -> Option<T> {
    codec::decode(value).ok()
}

/// Refuses a backup of a newer release, whose rows can have fields that look like damage. The level
/// is in the first table, so this check comes before any of those rows.
fn check_level(row: &[u8]) -> io::Result<()> {
    let level: u32 = codec::decode(row).map_err(io::Error::other)?;
    if level <= LEVEL {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "the backup has level {level}, and this version of kvfs knows levels up to {LEVEL}: use a \
         newer version"
    )))
}

#[cfg(test)]
mod tests {
    use domain::{BucketName, ObjectKey};

    use super::*;
    use crate::{Nodes, Verdict, check, recover};

    /// Returns the records of the empty object `b/empty`, and of `b/remote` with a remote body.
    fn during_a_move() -> Records {
        let mut records = Records::default();
        let remote = BodyKind::Remote(LogPosition(1));
        for (id, key, kind, size) in [(2, "empty", BodyKind::Chunks, 0), (3, "remote", remote, 5)] {
            let body = LogPosition(id);
            let row = BodyRow {
                kind,
                uses: 1,
                builder: None,
                class: ClassId(0),
                size,
                extents: 0,
            };
            let taken = records.body(&keys::position(body), &codec::encode(&row));
            taken.unwrap();
            let name = ObjectName {
                bucket: BucketName::parse("b").unwrap(),
                key: ObjectKey::parse(key.as_bytes()).unwrap(),
            };
            let object = ObjectRow {
                size,
                etag: String::new(),
                content_type: String::new(),
                user_metadata: Vec::new(),
                body,
                revision: 1,
                created_ms: 0,
            };
            records.objects.insert(name, object);
        }
        records
    }

    #[test]
    fn a_version_that_only_its_source_has_is_neither_complete_nor_exported() {
        let records = during_a_move();
        let report = check(&records, &Nodes::new()).unwrap();
        assert_eq!(report.verdict, Verdict::Moving);
        assert_eq!(report.remote_objects, 1);

        let to = std::env::temp_dir().join(format!("kvfs-remote-{}", std::process::id()));
        let saved = recover(&records, &Nodes::new(), &|_| Ok([0; 32]), &to, |_| Ok(())).unwrap();
        let files = ["b/empty", "b/remote"].map(|name| to.join(name).exists());
        std::fs::remove_dir_all(&to).unwrap();
        assert_eq!(files, [true, false]);
        assert_eq!(saved.objects, 1);
        assert_eq!(saved.remote, ["b/remote"]);
    }

    #[test]
    fn a_backup_of_a_newer_release_is_refused_for_its_level() {
        assert_eq!(Table::ALL[0], Table::Cluster);
        assert!(check_level(&codec::encode(&LEVEL)).is_ok());
        let error = check_level(&codec::encode(&(LEVEL + 1))).unwrap_err();
        assert!(error.to_string().contains("use a newer version"), "{error}");
    }
}
