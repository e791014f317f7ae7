//! The files of a backup target, as `docs/internals/backup-format.md` defines them. They are
//! stable.
//!
//! Chunks are stored in *packs*. Each restore point is a file of its own, and so is each *check
//! record*, which holds the result of a check or a decision to delete something.
//!
//! ```text
//! record   length (4) │ ciphertext │ tag (16)
//! pack     record of each chunk │ record of the index │ offset of that record (4)
//! other    one record of JSON
//! ```
//!
//! Each file has a random name, and its own key that is derived from that name. So the offset of a
//! record is a unique nonce, and a record fails to decrypt if it is moved to another offset or
//! file.

#[cfg(test)]
mod fuzz;

use std::collections::BTreeSet;
use std::fmt;

use admin_api::recovery::offsite::Chunk;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use bytes::Bytes;
use domain::ChunkId;
use domain::backup::{BackupRef, decode_list};
use domain::chunking::MAX_CHUNK_BYTES;
use platform::pages::{self, Gathered};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::calendar::Calendar;
use crate::numbers::NumberSet;

/// The format that this program writes. It also reads format 1, whose records only lack some
/// fields.
pub const LATEST_FORMAT: u32 = 2;

/// The bytes of chunks in a full pack. Two packs are in memory during a backup run.
pub const PACK_BYTES: u64 = 32 << 20;

/// The bytes that an encrypted record adds to its content: the length and the authentication tag.
pub const RECORD_OVERHEAD: u32 = 20;

/// Maximum length of a record, and of each file but a pack.
pub const MAX_RECORD_BYTES: u64 = (MAX_CHUNK_BYTES + RECORD_OVERHEAD) as u64;

/// Maximum length of a pack.
pub const MAX_PACK_BYTES: u64 = 64 << 20;

/// Maximum number of chunks in a pack.
pub const MAX_PACK_CHUNKS: usize = 1 << 16;

/// Maximum number of packs that a restore point or a check record names in one field.
pub const MAX_PACKS_PER_LIST: usize = 100_000;

const INDEX_ENTRY_BYTES: usize = 36;

/// The associated data with which each kind of record is encrypted, so that one kind cannot pass
/// for another.
pub const CHUNK_AAD: &[u8] = b"chunk";
const INDEX_AAD: &[u8] = b"index";
pub const DOCUMENT_AAD: &[u8] = b"document";

/// The folder with the keys of a target.
pub const KEYS_FOLDER: &str = "keys";
/// The folders with the packs, the restore points and the check records.
pub const PACKS_FOLDER: &str = "packs";
pub const POINTS_FOLDER: &str = "points";
pub const CHECK_RECORDS_FOLDER: &str = "notes";

/// The name of a file in its folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct FileName {
    /// A sequence number for restore points and check records, starting at 1. A pack has the number
    /// that the next restore point was to get when the pack was written.
    pub number: u64,
    /// A random number, so that two processes never choose the same name.
    pub random: u128,
}

/// A restore point: a moment to which the store can be restored.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Point {
    /// The time of the point, by the backup machine's clock. The point contains no later change.
    pub time_ms: u64,
    /// The cluster id of the store, in hex.
    pub cluster_id: String,
    /// The generation of the store's metadata, which each restore raises.
    pub generation: u64,
    /// The last log index in the metadata.
    pub index: u64,
    /// Number of objects.
    pub objects: u64,
    /// Number of contents that the store had not fetched yet from the store from which they move
    /// in. The point names them, and lacks their bytes.
    #[serde(default)]
    pub remote_objects: u64,
    /// Number of chunks that the store could not read.
    #[serde(rename = "missing")]
    pub missing_chunks: u64,
    /// The id of the backup key that decrypts the point's metadata.
    pub key_id: String,
    /// If the store had a master key, a digest that changes with that key.
    #[serde(rename = "master_key")]
    pub master_key_digest: Option<String>,
    /// The id of the backup run that has added this point.
    #[serde(rename = "round")]
    pub backup_run: u64,
    /// The earlier point whose chunk lists this point continues. `None` if its own lists are
    /// complete.
    pub base: Option<FileName>,
    /// The ids of the *chunk lists*: chunks that contain the ids of the chunks which this point
    /// needs in addition to those of its base.
    #[serde(rename = "lists")]
    pub chunk_lists: Vec<String>,
    /// The packs that its backup run has written, so that a check can name those that are missing.
    pub packs: Vec<FileName>,
    /// The number of the newest check record when this point was added, so that a later check
    /// notices if records are missing.
    #[serde(rename = "last_note")]
    pub last_check_record: u64,
    /// The point's metadata backup, in hex. It has the format of a data node's list of backups,
    /// with one entry.
    #[serde(rename = "backup")]
    pub metadata_backup_hex: String,
    /// The id of the target that contains this point. Release 0.6 wrote none.
    pub target_id: Option<u64>,
    /// The feature level that a release must have to read the point's metadata, or 0 if that is not
    /// known.
    #[serde(default)]
    pub level: u32,
    /// How many daily, weekly and monthly points the target keeps. Each point repeats this, so that
    /// no monthly point expires if all check records are lost.
    #[serde(default)]
    pub calendar: Calendar,
    /// How often that calendar has been changed. The highest count identifies the newest calendar.
    #[serde(default)]
    pub calendar_changes: u64,
    /// A checksum of the packs on which this point could rely. While the target has exactly those,
    /// the next backup run need not read their indexes. Releases before 0.8 wrote none.
    pub packs_checksum: Option<String>,
}

/// A check record, or the record of a decision to delete something.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CheckRecord {
    pub time_ms: u64,
    /// The point that was checked. `None` for pruning.
    #[serde(rename = "checked")]
    pub checked_point: Option<FileName>,
    /// Why that point cannot be restored.
    pub failure: Option<String>,
    /// Describes the damage to other points, if the check has found any.
    pub problem: Option<String>,
    /// Whether this was a daily check that has passed. Such a check is followed by the daily
    /// pruning.
    pub is_daily: bool,
    /// The number of the retention boundary: the checked point that has most recently allowed older
    /// points to expire.
    #[serde(rename = "anchor")]
    pub retention_boundary: u64,
    /// Points with lower numbers have expired.
    pub first_point: u64,
    /// Check records with lower numbers have expired.
    #[serde(rename = "first_note")]
    pub first_check_record: u64,
    /// The packs that are marked for deletion. No later point may rely on them.
    #[serde(rename = "retired")]
    pub marked_for_deletion: Vec<FileName>,
    /// The new packs that replace the marked packs, so that a check can name those that are
    /// missing.
    #[serde(rename = "written")]
    pub replacement_packs: Vec<FileName>,
    /// The other points that have failed a restore test in this check.
    #[serde(rename = "failed")]
    pub failed_points: Vec<FileName>,
    /// The points that may lack chunks, and were not tested. Release 0.6 did not record them.
    #[serde(rename = "doubtful")]
    pub doubtful_points: Option<NumberSet>,
    /// The numbers of the check records that were damaged or missing at this check.
    #[serde(rename = "lost_notes")]
    pub lost_check_records: NumberSet,
    /// Where the next daily check continues to read packs. Each daily check reads the packs whose
    /// random name, cut to 32 bits, lies in the next range. In a record without `checked_point`,
    /// this is the progress of a daily check that has not ended yet.
    pub read_until: Option<u32>,
    /// The highest number that any point has had, so that no number is used twice.
    pub last_point: u64,
    /// The numbers of expired points that `first_point` does not cover.
    #[serde(rename = "expired")]
    pub expired_points: NumberSet,
    /// The points that the operator has given up with `kvfs backup forget`. Their files can remain
    /// as bases of other points.
    #[serde(rename = "forgotten")]
    pub forgotten_points: BTreeSet<FileName>,
    /// The daily, weekly and monthly points that this target keeps.
    pub calendar: Calendar,
    /// Counts the changes of the calendar. The record with the highest count applies.
    pub calendar_changes: u64,
}

/// The key of one file.
pub struct Cipher(LessSafeKey);

/// A pack that is being filled.
pub struct PackWriter {
    cipher: Cipher,
    bytes: Gathered,
    chunks: Vec<Chunk>,
}

impl CheckRecord {
    /// Returns whether the points with this number have expired.
    pub fn has_expired(&self, number: u64) -> bool {
        number < self.first_point || self.expired_points.contains(number)
    }
}

impl FileName {
    /// Returns the id under which commands show and accept a restore point, such as `p12-3fa9`.
    pub fn id(self) -> String {
        format!("p{}-{:04x}", self.number, self.random >> 112)
    }

    /// Returns the path of the file with this name in `folder`.
    pub fn path(self, folder: &str) -> String {
        format!("{folder}/{self}")
    }

    /// Returns the name in a path. Other files in a target are ignored.
    pub fn of_path(path: &str) -> Option<Self> {
        let text = path.rsplit('/').next()?;
        let (number, random) = text.split_once('-').filter(|parts| parts.0.len() == 10)?;
        let name = Self {
            number: number.parse().ok()?,
            random: u128::from_str_radix(random, 16).ok()?,
        };
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010}-{:032x}", self.number, self.random)
    }
}

impl From<FileName> for String {
    fn from(name: FileName) -> Self {
        name.to_string()
    }
}

impl TryFrom<String> for FileName {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::of_path(&text).ok_or("expected the name of a file")
    }
}

impl Point {
    pub(crate) fn backup(&self) -> Option<BackupRef> {
        decode_list(&domain::id::unhex_to_vec(&self.metadata_backup_hex)?)
            .ok()?
            .pop()
    }
}

impl Cipher {
    pub fn new(key: &[u8; 32], path: &str) -> Self {
        let key = UnboundKey::new(&AES_256_GCM, &derive(key, path));
        Self(LessSafeKey::new(key.expect("the key has 32 bytes")))
    }

    fn append(&self, kind: &[u8], content: &[u8], file: &mut Gathered) {
        let offset = file.len();
        file.push(&(content.len() as u32).to_le_bytes());
        file.push(content);
        let text = &mut file.as_mut()[offset + 4..];
        let tag = self
            .0
            .seal_in_place_separate_tag(nonce(offset as u32), Aad::from(kind), text);
        file.push(
            tag.expect("a record is within the limit of the cipher")
                .as_ref(),
        );
    }

    /// Returns the content of the record that began at `offset`. `None` if it is damaged.
    pub fn open(&self, kind: &[u8], offset: u32, record: &[u8]) -> Option<Bytes> {
        let (length, rest) = record.split_first_chunk()?;
        let (text, tag) = rest.split_last_chunk::<16>()?;
        if u32::from_le_bytes(*length) as usize != text.len() {
            return None;
        }
        let decrypt = |out: &mut [u8]| {
            let opened =
                self.0
                    .open_separate_gather(nonce(offset), Aad::from(kind), text, tag, out);
            opened.map_err(|_| std::io::ErrorKind::InvalidData.into())
        };
        pages::allocate_with(text.len(), decrypt).ok()
    }

    pub fn seal_document(&self, value: &impl Serialize) -> Bytes {
        let json = serde_json::to_vec(value).expect("documents are JSON");
        let mut file = Gathered::new(json.len() + RECORD_OVERHEAD as usize);
        self.append(DOCUMENT_AAD, &json, &mut file);
        file.finish()
    }

    pub fn open_document<T: DeserializeOwned>(&self, file: &[u8]) -> Option<T> {
        serde_json::from_slice(&self.open(DOCUMENT_AAD, 0, file)?).ok()
    }

    /// Returns the chunks that the index of a pack lists. `pack_tail` has the bytes of the pack
    /// from `offset`, where the index begins, to the end of the file.
    pub fn open_index(&self, offset: u32, pack_tail: &[u8]) -> Option<Vec<Chunk>> {
        let index = self.open(INDEX_AAD, offset, pack_tail.split_last_chunk::<4>()?.0)?;
        let chunks = decode_chunks(&index)?;
        (stored_bytes(&chunks) == u64::from(offset)).then_some(chunks)
    }

    /// Recovers the chunks of a pack whose index is lost, by reading its records up to the first
    /// damage.
    pub fn salvage(&self, pack: &[u8]) -> Vec<Chunk> {
        let mut offset = 0;
        let next = || {
            let rest = &pack[offset as usize..];
            let length = u32::from_le_bytes(*rest.first_chunk()?).min(MAX_CHUNK_BYTES);
            let content = self.open(
                CHUNK_AAD,
                offset,
                rest.get(..(length + RECORD_OVERHEAD) as usize)?,
            )?;
            offset += length + RECORD_OVERHEAD;
            let id = ChunkId::of(&content);
            Some(Chunk { id, length })
        };
        std::iter::from_fn(next).take(MAX_PACK_CHUNKS).collect()
    }
}

impl PackWriter {
    /// Begins a pack with room for the `planned` chunks.
    pub fn new(cipher: Cipher, planned: &[Chunk]) -> Self {
        let index_bytes = planned.len() * INDEX_ENTRY_BYTES + RECORD_OVERHEAD as usize + 4;
        // Round the capacity up, so that the allocator can reuse the buffers of earlier packs.
        let bytes = (stored_bytes(planned) as usize + index_bytes).next_multiple_of(4 << 20);
        Self {
            cipher,
            bytes: Gathered::new(bytes),
            chunks: Vec::new(),
        }
    }

    pub fn push(&mut self, id: ChunkId, content: &[u8]) {
        self.cipher.append(CHUNK_AAD, content, &mut self.bytes);
        let length = content.len() as u32;
        self.chunks.push(Chunk { id, length });
    }

    /// Returns the file, and its chunks.
    pub fn finish(mut self) -> (Bytes, Vec<Chunk>) {
        let offset = self.bytes.len() as u32;
        let index = encode_chunks(&self.chunks);
        self.cipher.append(INDEX_AAD, &index, &mut self.bytes);
        self.bytes.push(&offset.to_le_bytes());
        (self.bytes.finish(), self.chunks)
    }
}

/// Returns the ids and lengths of chunks, in the format of a pack's index.
pub fn encode_chunks(chunks: &[Chunk]) -> Vec<u8> {
    let mut index = Vec::with_capacity(chunks.len() * INDEX_ENTRY_BYTES);
    for chunk in chunks {
        index.extend(chunk.id.as_bytes());
        index.extend(chunk.length.to_le_bytes());
    }
    index
}

/// Reverses [`encode_chunks`]. Returns `None` for invalid bytes.
pub fn decode_chunks(index: &[u8]) -> Option<Vec<Chunk>> {
    let parse = |entry: &[u8]| {
        let (id, length) = entry.split_first_chunk()?;
        let length = u32::from_le_bytes(length.try_into().ok()?);
        let id = ChunkId::from_bytes(*id);
        (length <= MAX_CHUNK_BYTES).then_some(Chunk { id, length })
    };
    index.chunks(INDEX_ENTRY_BYTES).map(parse).collect()
}

/// Returns the offset of the index in a pack of this `size` that ends with `tail`.
pub fn index_offset(size: u64, tail: &[u8]) -> Option<u32> {
    let offset = u32::from_le_bytes(*tail.last_chunk()?);
    let index_bytes = size.checked_sub(u64::from(offset) + u64::from(RECORD_OVERHEAD) + 4)?;
    let fits =
        size <= MAX_PACK_BYTES && index_bytes <= (MAX_PACK_CHUNKS * INDEX_ENTRY_BYTES) as u64;
    fits.then_some(offset)
}

/// Returns [`Point::packs_checksum`] for packs with these names and sizes, in any order. A sum is
/// enough, because the names are random.
pub fn packs_checksum(packs: impl Iterator<Item = (FileName, u64)>) -> String {
    let terms = packs.map(|(name, size)| name.random.wrapping_mul(2 * u128::from(size) + 1));
    format!("{:032x}", terms.fold(0, u128::wrapping_add))
}

/// Returns the chunk ids that a chunk list contains.
pub fn listed_ids(list: &[u8]) -> impl Iterator<Item = ChunkId> {
    list.as_chunks().0.iter().copied().map(ChunkId::from_bytes)
}

/// Returns HMAC-SHA-256 of a text.
pub fn derive(key: &[u8; 32], text: &str) -> [u8; 32] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

fn stored_bytes(chunks: &[Chunk]) -> u64 {
    chunks
        .iter()
        .map(|chunk| u64::from(chunk.length + RECORD_OVERHEAD))
        .sum()
}

fn nonce(offset: u32) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..4].copy_from_slice(&offset.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Later releases must read these fields in the same way, so never change the values here.
    #[test]
    fn target_fields_of_release_0_8_keep_their_names_and_values() {
        let packs = [
            ("packs/0000000001-03bcbdf83b2ea117b67350773cd3844e", 1000),
            (
                "packs/0000000002-680342d737fff54c8424f8232482c323",
                32 << 20,
            ),
        ];
        let packs = packs.map(|(path, size)| (FileName::of_path(path).unwrap(), size));
        let checksum = "fb2c23f30189b3862c0ef73221cfe8d1";
        assert_eq!(packs_checksum(packs.into_iter()), checksum);

        let mut stored = serde_json::to_value(Point::default()).unwrap();
        stored["packs_checksum"] = json!(checksum);
        let point: Point = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(point.packs_checksum.as_deref(), Some(checksum));
        stored.as_object_mut().unwrap().remove("packs_checksum");
        let earlier: Point = serde_json::from_value(stored).unwrap();
        assert_eq!(earlier.packs_checksum, None);

        // The progress of a check is no check.
        let progress: CheckRecord = serde_json::from_value(json!({"read_until": 7})).unwrap();
        assert_eq!(
            (progress.read_until, progress.checked_point),
            (Some(7), None)
        );
        assert!(!progress.is_daily);
    }
}
