//! Writes each object that can be read as a file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Component, Path, PathBuf};

use domain::encryption::Envelope;
use domain::record::{BodyKind, ObjectName, StripeRow};
use domain::stripe::Unit;
use domain::{ChunkId, StripeId};
use erasure::Codec;
use serde::Serialize;

use crate::decompress::Decompressor;
use crate::decrypt::Decryptor;
use crate::records::{Body, Records};
use crate::{FsckError, Nodes};

/// Directory for objects whose keys cannot be file names.
const UNNAMED_DIR: &str = "unnamed";

/// Directory for old versions. No bucket can have this name.
const OLD_VERSIONS_DIR: &str = "_versions";

/// The file that lists the files in [`UNNAMED_DIR`], each with its object key.
const UNNAMED_LIST_FILE: &str = "unnamed.txt";

/// The result of a recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Recovered {
    /// Number of objects that were written.
    pub objects: u64,
    /// Number of old versions that were written in addition.
    pub old_versions: u64,
    /// Total bytes of the written objects and old versions.
    pub bytes: u64,
    /// Number of files that are named by a number, because the key cannot be a file name.
    #[serde(rename = "unnamed")]
    pub numbered_files: u64,
    /// Objects that cannot be read, with the reason.
    #[serde(rename = "lost")]
    pub unreadable: Vec<String>,
    /// Encrypted objects whose encryption key was not given, with the reason.
    #[serde(rename = "locked")]
    pub without_key: Vec<String>,
    /// Objects whose bytes are only in the store from which their bucket moves in.
    pub remote: Vec<String>,
}

/// Returns the key from which an object's encryption key is derived, or why it is not known.
pub type ParentKeys<'a> = &'a dyn Fn(&Envelope) -> Result<[u8; 32], String>;

/// Why an object was not saved.
enum SkipReason {
    Unreadable(String),
    KeyMissing(String),
}

/// Writes each readable object as the file `output_dir/BUCKET/KEY`, and each old version as
/// `output_dir/_versions/ID/BUCKET/KEY`. `output_dir` must be empty or absent. `sync` makes a file
/// durable.
pub fn recover(
    records: &Records,
    nodes: &Nodes,
    keys: ParentKeys<'_>,
    output_dir: &Path,
    sync: fn(&File) -> io::Result<()>,
) -> Result<Recovered, FsckError> {
    let error_context = || format!("writing to {}", output_dir.display());
    fs::create_dir_all(output_dir).map_err(FsckError::io(error_context()))?;
    if fs::read_dir(output_dir)
        .map_err(FsckError::io(error_context()))?
        .next()
        .is_some()
    {
        let not_empty = io::Error::other("it contains files; name an empty directory");
        return Err(FsckError::io(error_context())(not_empty));
    }

    let (mut recovered, mut unnamed_list) = (Recovered::default(), String::new());
    for version in records.versions() {
        if records.is_remote(version.body) {
            recovered.remote.push(version.to_string());
            continue;
        }
        let Some(bodies) = records.content(version.body) else {
            recovered
                .unreadable
                .push(format!("{version}: its body has no record"));
            continue;
        };
        let root = match version.old {
            Some(id) => output_dir.join(OLD_VERSIONS_DIR).join(id.to_string()),
            None => output_dir.to_owned(),
        };
        let (path, file) = match create_object_file(&root, version.name) {
            Some(created) => created,
            None => {
                recovered.numbered_files += 1;
                let relative = format!("{UNNAMED_DIR}/{:06}", recovered.numbered_files);
                unnamed_list += &format!("{relative}  {:?}\n", version.to_string());
                let path = output_dir.join(relative);
                let created_file = fs::create_dir_all(output_dir.join(UNNAMED_DIR))
                    .and_then(|()| File::create(&path));
                (path, created_file.map_err(FsckError::io(error_context()))?)
            }
        };
        match write_content(records, nodes, keys, bodies, &file)
            .map_err(FsckError::io(error_context()))?
        {
            Ok(bytes) => {
                sync(&file).map_err(FsckError::io(error_context()))?;
                recovered.objects += u64::from(version.old.is_none());
                recovered.old_versions += u64::from(version.old.is_some());
                recovered.bytes += bytes;
            }
            Err(skip_reason) => {
                fs::remove_file(&path).map_err(FsckError::io(error_context()))?;
                match skip_reason {
                    SkipReason::Unreadable(why) => {
                        recovered.unreadable.push(format!("{version}: {why}"))
                    }
                    SkipReason::KeyMissing(why) => {
                        recovered.without_key.push(format!("{version}: {why}"))
                    }
                }
            }
        }
    }

    if !unnamed_list.is_empty() {
        fs::write(output_dir.join(UNNAMED_LIST_FILE), unnamed_list)
            .map_err(FsckError::io(error_context()))?;
    }
    Ok(recovered)
}

/// Creates the file of an object. Returns `None` if its key cannot be a file name, or if another
/// object needs the same name for a directory.
fn create_object_file(output_dir: &Path, name: &ObjectName) -> Option<(PathBuf, File)> {
    let key = std::str::from_utf8(name.key.as_bytes()).ok()?;
    let is_name = |part: &str| !part.is_empty() && !part.contains('\0');
    let is_plain_path = Path::new(key)
        .components()
        .all(|part| matches!(part, Component::Normal(_)));
    if !is_plain_path || !key.split('/').all(|part| is_name(part) && part != ".") {
        return None;
    }
    let path = output_dir.join(name.bucket.as_str()).join(key);
    fs::create_dir_all(path.parent()?).ok()?;
    let file = File::create_new(&path).ok()?;
    Some((path, file))
}

/// Writes the content of an object to `file`. Returns its size, or why it cannot be read.
fn write_content<'a>(
    records: &Records,
    nodes: &Nodes,
    keys: ParentKeys<'_>,
    bodies: impl Iterator<Item = &'a Body>,
    mut file: &File,
) -> io::Result<Result<u64, SkipReason>> {
    let mut size = 0;
    // Skip the list of parts of a multipart upload, which has no bytes of its own. Each part says
    // itself how it is compressed or encrypted.
    for body in bodies.filter(|body| body.row.kind != BodyKind::Parts) {
        let decryptor = body
            .encoding
            .envelope
            .as_ref()
            .map(|envelope| Ok(Decryptor::new(&keys(envelope)?, &envelope.salt)));
        let mut decryptor = match decryptor.transpose() {
            Ok(decryptor) => decryptor,
            Err(why) => return Ok(Err(SkipReason::KeyMissing(why))),
        };
        let mut decompressor = Decompressor::new(body.encoding.compressed);
        for (unit_number, (unit, length)) in (1..).zip(&body.units) {
            let bytes = match unit {
                Unit::Chunk(id) => read(nodes, *id),
                Unit::Stripe(id) => read_stripe(records, nodes, *id, body),
            };
            let Some(mut bytes) = bytes.filter(|bytes| bytes.len() >= *length as usize) else {
                return Ok(Err(SkipReason::Unreadable(format!(
                    "{unit} cannot be read"
                ))));
            };
            bytes.truncate(*length as usize);
            if let Some(decryptor) = &mut decryptor {
                let Some(plaintext) = decryptor.push(&bytes, unit_number == body.units.len())
                else {
                    return Ok(Err(SkipReason::Unreadable(format!(
                        "{unit} cannot be decrypted"
                    ))));
                };
                bytes = plaintext;
            }
            decompressor.push(&bytes);
            while let Some(decoded) = decompressor.pop().transpose() {
                let original = match decoded {
                    Ok(original) => original,
                    Err(damage) => return Ok(Err(SkipReason::Unreadable(damage.to_string()))),
                };
                file.write_all(&original)?;
                size += original.len() as u64;
            }
        }
        if let Err(damage) = decompressor.finish() {
            return Ok(Err(SkipReason::Unreadable(damage.to_string())));
        }
    }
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
    let (data_shards, parity) = row.shards.split_at_checked(data)?;
    let mut shards: Vec<_> = data_shards
        .iter()
        .map(|shard| read(nodes, shard.id))
        .collect();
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
            create_object_file(&home, &name).map(|(path, _)| path)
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
