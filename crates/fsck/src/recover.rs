//! Writes each object that can be read as a file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Component, Path, PathBuf};

use domain::record::{ObjectName, StripeRow};
use domain::stripe::Unit;
use domain::{ChunkId, StripeId};
use erasure::Codec;
use serde::Serialize;

use crate::records::{Body, Records};
use crate::{FsckError, Nodes};

/// Directory for objects whose keys cannot be file names.
const UNNAMED: &str = "unnamed";

/// Directory for old versions. No bucket can have this name.
const OLD_VERSIONS: &str = "_versions";

/// List of the files in [`UNNAMED`], with their keys.
const NAMES: &str = "unnamed.txt";

/// The result of a recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Recovered {
    /// Number of objects that were written.
    pub objects: u64,
    /// Number of old versions that were written in addition.
    pub old_versions: u64,
    /// The bytes of both.
    pub bytes: u64,
    /// Number of files that are named by a number, because the key cannot be a file name.
    pub unnamed: u64,
    /// Objects that cannot be read, with the reason.
    pub lost: Vec<String>,
}

/// Writes each readable object as the file `to/BUCKET/KEY`, and each old version as
/// `to/_versions/ID/BUCKET/KEY`. `to` must be empty or absent.
pub fn recover(records: &Records, nodes: &Nodes, to: &Path) -> Result<Recovered, FsckError> {
    let doing = || format!("writing to {}", to.display());
    fs::create_dir_all(to).map_err(FsckError::io(doing()))?;
    if fs::read_dir(to)
        .map_err(FsckError::io(doing()))?
        .next()
        .is_some()
    {
        let full = io::Error::other("it contains files; name an empty directory");
        return Err(FsckError::io(doing())(full));
    }

    let (mut recovered, mut names) = (Recovered::default(), String::new());
    for version in records.versions() {
        let Some(bodies) = records.content(version.body) else {
            recovered
                .lost
                .push(format!("{version}: its body has no record"));
            continue;
        };
        let root = match version.old {
            Some(id) => to.join(OLD_VERSIONS).join(id.to_string()),
            None => to.to_owned(),
        };
        let (path, file) = match create(&root, version.name) {
            Some(created) => created,
            None => {
                recovered.unnamed += 1;
                let relative = format!("{UNNAMED}/{:06}", recovered.unnamed);
                names += &format!("{relative}  {:?}\n", version.to_string());
                let path = to.join(relative);
                let made = fs::create_dir_all(to.join(UNNAMED)).and_then(|()| File::create(&path));
                (path, made.map_err(FsckError::io(doing()))?)
            }
        };
        match copy(records, nodes, bodies, file).map_err(FsckError::io(doing()))? {
            Ok(bytes) => {
                recovered.objects += u64::from(version.old.is_none());
                recovered.old_versions += u64::from(version.old.is_some());
                recovered.bytes += bytes;
            }
            Err(unit) => {
                fs::remove_file(&path).map_err(FsckError::io(doing()))?;
                recovered
                    .lost
                    .push(format!("{version}: {unit} cannot be read"));
            }
        }
    }

    if !names.is_empty() {
        fs::write(to.join(NAMES), names).map_err(FsckError::io(doing()))?;
    }
    Ok(recovered)
}

/// Creates the file of an object. Returns `None` if its key cannot be a file name, or if another
/// object needs the same name for a directory.
fn create(to: &Path, name: &ObjectName) -> Option<(PathBuf, File)> {
    let key = std::str::from_utf8(name.key.as_bytes()).ok()?;
    let is_name = |part: &str| !part.is_empty() && !part.contains('\0');
    let plain = Path::new(key)
        .components()
        .all(|part| matches!(part, Component::Normal(_)));
    if !plain || !key.split('/').all(|part| is_name(part) && part != ".") {
        return None;
    }
    let path = to.join(name.bucket.as_str()).join(key);
    fs::create_dir_all(path.parent()?).ok()?;
    let file = File::create_new(&path).ok()?;
    Some((path, file))
}

/// Writes the content of an object to `file`. Returns its size, or the first unit that cannot be
/// read.
fn copy<'a>(
    records: &Records,
    nodes: &Nodes,
    bodies: impl Iterator<Item = &'a Body>,
    mut file: File,
) -> io::Result<Result<u64, Unit>> {
    let mut size = 0;
    let units = bodies.flat_map(|body| body.units.iter().map(move |unit| (body, unit)));
    for (body, (unit, length)) in units {
        let bytes = match unit {
            Unit::Chunk(id) => read(nodes, *id),
            Unit::Stripe(id) => read_stripe(records, nodes, *id, body),
        };
        let length = *length as usize;
        let Some(bytes) = bytes.filter(|bytes| bytes.len() >= length) else {
            return Ok(Err(*unit));
        };
        file.write_all(&bytes[..length])?;
        size += length as u64;
    }
    file.sync_all()?;
    Ok(Ok(size))
}

/// Returns the bytes of a chunk from any node that has them.
fn read(nodes: &Nodes, id: ChunkId) -> Option<Vec<u8>> {
    let mut copies = nodes.values().filter_map(|node| node.read(id).ok()?);
    copies.find(|bytes| id.names(bytes))
}

/// Returns the data of a stripe. Computes missing data shards.
fn read_stripe(records: &Records, nodes: &Nodes, id: StripeId, body: &Body) -> Option<Vec<u8>> {
    let row: &StripeRow = records.stripes.get(&(id, body.row.class))?;
    let data = row.scheme.data();
    let (first, parity) = row.shards.split_at_checked(data)?;
    let mut shards: Vec<_> = first.iter().map(|shard| read(nodes, shard.id)).collect();
    if shards.iter().any(Option::is_none) {
        let parity = parity.iter();
        shards.extend(parity.map(|shard| read(nodes, shard.id)));
        let codec = Codec::new(data, row.scheme.parity()).ok()?;
        codec.reconstruct(&mut shards).ok()?;
    }
    let shards: Option<Vec<_>> = shards.into_iter().take(data).collect();
    Some(shards?.concat())
}

#[cfg(test)]
mod tests {
    use domain::{BucketName, ObjectKey};

    use super::*;

    #[test]
    fn keys_that_cannot_be_file_names_create_no_file() {
        let home = std::env::temp_dir().join(format!("kvfs-recover-{}", std::process::id()));
        let create = |key: &str| {
            let name = ObjectName {
                bucket: BucketName::parse("b").unwrap(),
                key: ObjectKey::parse(key.as_bytes()).unwrap(),
            };
            create(&home, &name).map(|(path, _)| path)
        };
        assert_eq!(create("a/b"), Some(home.join("b/a/b")));
        for key in [
            "a", "a/b", "a/b/c", "../x", "x//y", "/x", "x/", "./x", "x/./y",
        ] {
            assert_eq!(create(key), None, "{key}");
        }
        fs::remove_dir_all(&home).unwrap();
    }
}
