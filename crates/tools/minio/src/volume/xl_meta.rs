//! Parses `xl.meta`, the file with all versions of a key.
//!
//! ```text
//! "XL2 "  1 3 (two u16)  bin(versions)  the low 32 bits of its xxHash64  1  {id: inline data}
//! versions = two format numbers, a count, and for each version bin(header) and bin(map)
//! ```
//!
//! All but the first eight bytes and the byte 1 is MessagePack. The newest version comes first.

use std::collections::{BTreeMap, HashMap};

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use domain::id::hex;
use rmpv::ValueRef;

/// The id of a version that was written without versioning.
pub(crate) const NULL: &str = "null";

/// The names of the tags and of the locks in the metadata.
pub(crate) const TAGS: &str = "x-amz-tagging";
pub(crate) const MODE: &str = "x-amz-object-lock-mode";
pub(crate) const UNTIL: &str = "x-amz-object-lock-retain-until-date";
pub(crate) const HOLD: &str = "x-amz-object-lock-legal-hold";

/// The deepest nesting that the decoder accepts. It counts each level twice.
const MAX_DEPTH: usize = 16;

/// The longest block, in bytes. MinIO writes 1 MiB.
const MAX_BLOCK: u64 = 64 << 20;

/// A version or a delete marker.
pub(crate) struct Version {
    pub id: String,
    pub modified_ms: u64,
    /// `None` for a delete marker.
    pub object: Option<Object>,
}

/// The content and the metadata of a version.
pub(crate) struct Object {
    pub size: u64,
    /// The headers of its author, its ETag, tags and locks. The names are in lower case.
    pub metadata: BTreeMap<String, Bytes>,
    /// The header and the value of its checksum.
    pub checksum: Option<(&'static str, String)>,
    /// The number and the length of each part.
    pub parts: Vec<(u64, u64)>,
    pub block_bytes: u64,
    /// The name of the directory with the parts.
    pub directory: String,
    /// The only part, if it is in this file.
    pub inline: Option<Bytes>,
    /// Why the stored bytes are not those of the object.
    pub obstacle: Option<&'static str>,
}

impl Object {
    /// Returns an entry of the metadata, which is empty if it is missing.
    pub fn text(&self, name: &str) -> &str {
        let value = self
            .metadata
            .get(name)
            .map(|bytes| std::str::from_utf8(bytes));
        value.and_then(Result::ok).unwrap_or_default()
    }
}

/// Returns the versions in a file, the newest first.
pub(crate) fn parse(file: &Bytes) -> Result<Vec<Version>> {
    let mut rest = file
        .strip_prefix(b"XL2 \x01\x00\x03\x00")
        .context("it does not begin like version 1.3 of the format")?;
    let listed = next(&mut rest)?;
    let mut listed = bytes(&listed).context("it has no list of versions")?;
    let hash = twox_hash::XxHash64::oneshot(0, listed) & u64::from(u32::MAX);
    ensure!(
        next(&mut rest)?.as_u64() == Some(hash),
        "its checksum is wrong"
    );
    let inline = match rest {
        [] => ValueRef::Nil,
        [1, map @ ..] => next(&mut &*map)?,
        _ => bail!("its inline data has an unknown format"),
    };
    let inline: HashMap<_, _> = entries(&inline).collect();

    // The two format numbers describe the headers, which are not needed.
    next(&mut listed)?;
    next(&mut listed)?;
    let count = next(&mut listed)?
        .as_u64()
        .context("it has no count of versions")?;
    let mut versions = Vec::new();
    for _ in 0..count {
        next(&mut listed)?;
        let map = next(&mut listed)?;
        let mut map = bytes(&map).context("a version is not binary")?;
        versions.extend(version(file, &next(&mut map)?, &inline)?);
    }
    Ok(versions)
}

/// Reads a value of MessagePack.
pub(crate) fn next<'a>(rest: &mut &'a [u8]) -> Result<ValueRef<'a>> {
    rmpv::decode::read_value_ref_with_max_depth(rest, MAX_DEPTH).context("it is not MessagePack")
}

/// Returns the entries of a map whose keys and values are texts or binaries.
pub(crate) fn entries<'a>(map: &'a ValueRef<'a>) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
    pairs(map)
        .iter()
        .filter_map(|(key, value)| Some((bytes(key)?, bytes(value)?)))
}

/// Returns `None` for the record of an object that is already deleted from a remote tier.
fn version(
    file: &Bytes,
    map: &ValueRef<'_>,
    inline: &HashMap<&[u8], &[u8]>,
) -> Result<Option<Version>> {
    let is_marker = field(map, "DelObj").is_ok();
    let map = field(map, if is_marker { "DelObj" } else { "V2Obj" })?;
    let id = Some(uuid(map, "ID")?)
        .filter(|id| id.contains(|character| character != '0' && character != '-'));
    let id = id.unwrap_or_else(|| NULL.into());
    let system = lower_case(file, field(map, "MetaSys").unwrap_or(&ValueRef::Nil));
    let has = |word: &str| system.keys().any(|key| key.contains(word));
    if is_marker && has("free-version") {
        return Ok(None);
    }

    let obstacle = if has("server-side-encryption") {
        Some("encrypted")
    } else if has("compression") {
        Some("compressed")
    } else {
        let status = system.get("x-minio-internal-transition-status");
        status
            .filter(|status| *status == "complete")
            .map(|_| "in a remote tier")
    };
    let inline = inline.get(id.as_bytes()).map(|bytes| file.slice_ref(bytes));
    let object = (!is_marker).then(|| object(file, map)).transpose()?;
    let object = object.map(|object| Object {
        checksum: system
            .get("x-minio-internal-crc")
            .and_then(|bytes| checksum(bytes, &object)),
        inline,
        obstacle,
        ..object
    });
    let modified_ms = number(map, "MTime")? / 1_000_000;
    Ok(Some(Version {
        id,
        modified_ms,
        object,
    }))
}

fn object(file: &Bytes, map: &ValueRef<'_>) -> Result<Object> {
    ensure!(
        number(map, "EcM")? == 1,
        "it belongs to a set of several drives"
    );
    let numbers = |name: &str| -> Result<Vec<u64>> {
        let items = field(map, name)?.as_array().map_or(&[][..], |items| items);
        let all: Option<_> = items.iter().map(ValueRef::as_u64).collect();
        all.with_context(|| format!("{name} is not a list of numbers"))
    };
    let (size, block_bytes) = (number(map, "Size")?, number(map, "EcBSize")?);
    let (part_numbers, lengths) = (numbers("PartNums")?, numbers("PartSizes")?);
    let sum = lengths
        .iter()
        .try_fold(0, |sum: u64, length| sum.checked_add(*length));
    ensure!(
        part_numbers.len() == lengths.len() && sum == Some(size),
        "its parts do not add up to its size"
    );
    ensure!(
        (1..=MAX_BLOCK).contains(&block_bytes),
        "it has blocks of {block_bytes} bytes"
    );
    Ok(Object {
        size,
        metadata: lower_case(file, field(map, "MetaUsr")?),
        checksum: None,
        parts: part_numbers.into_iter().zip(lengths).collect(),
        block_bytes,
        directory: uuid(map, "DDir")?,
        inline: None,
        obstacle: None,
    })
}

/// Returns a checksum. It is stored as flags for its kind, and the digest. The flags `0xc0` mean
/// that it was computed from those of the parts. A copy in one part can still have such a one.
fn checksum(stored: &[u8], object: &Object) -> Option<(&'static str, String)> {
    let has_parts = object.text("etag").contains('-');
    let (kind, digest) = match stored {
        [flags, 1, rest @ ..] if flags & 0xc0 == 0xc0 && has_parts => (flags & 0x3f, rest),
        [flags, rest @ ..] if !has_parts => (*flags, rest),
        _ => return None,
    };
    let (header, length) = match kind {
        0x02 => ("x-amz-checksum-sha256", 32),
        0x04 => ("x-amz-checksum-sha1", 20),
        0x08 => ("x-amz-checksum-crc32", 4),
        0x10 => ("x-amz-checksum-crc32c", 4),
        _ => return None,
    };
    let mut value = STANDARD.encode(digest.get(..length)?);
    if has_parts {
        value += &format!("-{}", object.parts.len());
    }
    Some((header, value))
}

/// Of two names that differ in case, MinIO uses the one in lower case.
fn lower_case(file: &Bytes, map: &ValueRef<'_>) -> BTreeMap<String, Bytes> {
    let sorted: BTreeMap<_, _> = entries(map).collect();
    let entry = |(name, value)| {
        (
            String::from_utf8_lossy(name).to_ascii_lowercase(),
            file.slice_ref(value),
        )
    };
    sorted.into_iter().map(entry).collect()
}

fn pairs<'m, 'a>(map: &'m ValueRef<'a>) -> &'m [(ValueRef<'a>, ValueRef<'a>)] {
    match map {
        ValueRef::Map(pairs) => pairs,
        _ => &[],
    }
}

fn field<'m, 'a>(map: &'m ValueRef<'a>, name: &str) -> Result<&'m ValueRef<'a>> {
    let found = pairs(map)
        .iter()
        .find(|(key, _)| bytes(key) == Some(name.as_bytes()));
    Ok(&found.with_context(|| format!("a version has no {name}"))?.1)
}

fn number(map: &ValueRef<'_>, name: &str) -> Result<u64> {
    field(map, name)?
        .as_u64()
        .with_context(|| format!("{name} is not a number"))
}

fn uuid(map: &ValueRef<'_>, name: &str) -> Result<String> {
    let id = bytes(field(map, name)?).filter(|bytes| bytes.len() == 16);
    let id = id.with_context(|| format!("{name} is not a UUID"))?;
    Ok([0..4, 4..6, 6..8, 8..10, 10..16]
        .map(|range| hex(&id[range]))
        .join("-"))
}

fn bytes<'a>(value: &'a ValueRef<'_>) -> Option<&'a [u8]> {
    match value {
        ValueRef::Binary(bytes) => Some(bytes),
        ValueRef::String(text) => Some(text.as_bytes()),
        _ => None,
    }
}
