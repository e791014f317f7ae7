//! Finds out whether a file has the ETag of an object.
//!
//! The ETag depends on whether the object was written over S3 or over the native API of kvfs, and
//! on how it was split into parts or chunks. The usual sizes of parts and chunks are tried. If the
//! object was split at another size, the file counts as different and is copied.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use datapath::compute::{Algorithm, Hasher, LANES, Message, hash_side_by_side};
use domain::ChunkId;
use domain::cdc::{Cutter, Profile};
use domain::chunking::{ChunkMode, DEFAULT_CHUNK_BYTES};
use domain::etag::{EtagHasher, chunks_of};
use domain::id::hex;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::Entry;
use super::upload::part_bytes;
use crate::parts::{MD5_DIGITS, MIN_PART, USUAL_PART, is_md5, tag_of_parts};

/// The length of the parts that the tools of AWS send.
const AWS_PART: u64 = 8 << 20;

/// The bytes that are read from one part at a time. Shorter reads would keep a hard disk seeking
/// between the parts.
const READ_BYTES: u64 = 1 << 20;

/// The same for a file with one part, which is read sequentially.
const SEQUENTIAL_READ_BYTES: u64 = 64 << 10;

/// Limits the files whose parts a sync hashes at once, and so their buffers to 32 MiB.
static FILES_WITH_PARTS: Semaphore = Semaphore::const_new(4);

/// Waits until a file may be compared with this ETag. The permit must be kept meanwhile.
pub(super) async fn wait_for_buffers(etag: &str) -> Option<SemaphorePermit<'static>> {
    if !has_parts(etag) {
        return None;
    }
    FILES_WITH_PARTS.acquire().await.ok()
}

fn has_parts(etag: &str) -> bool {
    etag.find('-') == Some(MD5_DIGITS)
}

/// Returns whether a file is known to have the content of an object with this size and ETag.
pub fn has_etag(file: &File, bytes: u64, etag: String) -> io::Result<bool> {
    is_equal(file, &Entry { bytes, etag })
}

pub(super) fn is_equal(mut file: &File, object: &Entry) -> io::Result<bool> {
    let Entry { bytes, ref etag } = *object;
    if file.metadata()?.len() != bytes {
        return Ok(false);
    }
    if is_md5(etag) {
        return Ok(md5_of_parts(file, bytes, u64::MAX)? == [etag.as_str()]);
    }

    let count = chunks_of(etag);
    if has_parts(etag) {
        let sizes = [part_bytes(bytes), AWS_PART, MIN_PART, USUAL_PART];
        for size in sizes
            .into_iter()
            .filter(|size| bytes.div_ceil(*size) == count)
        {
            if tag_of_parts(&md5_of_parts(file, bytes, size)?) == *etag {
                return Ok(true);
            }
        }
        return Ok(false);
    }

    // Over S3, the native ETag of an object with one chunk is shown with the suffix `-1`.
    let etag = etag.strip_suffix("-1").unwrap_or(etag);
    for mode in [ChunkMode::Fixed, ChunkMode::ContentDefined] {
        file.rewind()?;
        if possible(mode, bytes, count) && tag_of(file, mode)? == etag {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the MD5 of each part of a file with `bytes`, whose parts are hashed side by side. An
/// empty file has one part.
fn md5_of_parts(file: &File, bytes: u64, part_bytes: u64) -> io::Result<Vec<String>> {
    let range =
        |nth: u64| nth * part_bytes..bytes.min((nth * part_bytes).saturating_add(part_bytes));
    let ranges: Vec<_> = (0..bytes.div_ceil(part_bytes).max(1)).map(range).collect();
    let read_bytes = if ranges.len() > 1 {
        READ_BYTES
    } else {
        SEQUENTIAL_READ_BYTES
    };
    let mut buffers = vec![Vec::new(); LANES];
    let mut tags = Vec::new();
    for group in ranges.chunks(LANES) {
        let begin = |range: &Range<u64>| (Hasher::new(Algorithm::Md5), range.clone());
        let mut parts: Vec<_> = group.iter().map(begin).collect();
        while parts.iter().any(|(_, left)| !left.is_empty()) {
            let mut messages = Vec::new();
            for ((hasher, left), input) in parts.iter_mut().zip(&mut buffers) {
                input.resize((left.end - left.start).min(read_bytes) as usize, 0);
                file.read_exact_at(input, left.start)?;
                left.start += input.len() as u64;
                messages.push(Message { hasher, input });
            }
            hash_side_by_side(messages);
        }
        tags.extend(
            parts
                .into_iter()
                .map(|(hasher, _)| hex(&hasher.finish::<16>())),
        );
    }
    if file.metadata()?.len() != bytes {
        return Err(io::Error::other("the file has changed while it was read"));
    }
    Ok(tags)
}

/// Returns whether a file of `bytes` bytes can have this number of chunks.
fn possible(mode: ChunkMode, bytes: u64, chunks: u64) -> bool {
    let least = |longest: u32| bytes.div_ceil(u64::from(longest)).max(1);
    match mode {
        ChunkMode::Fixed => chunks == least(DEFAULT_CHUNK_BYTES),
        ChunkMode::ContentDefined => {
            (least(Profile::DEFAULT.max())..=least(Profile::DEFAULT.min())).contains(&chunks)
        }
    }
}

fn tag_of(mut file: impl Read, mode: ChunkMode) -> io::Result<String> {
    let mut hasher = EtagHasher::default();
    let mut chunk = Vec::new();
    let longest = match mode {
        ChunkMode::Fixed => DEFAULT_CHUNK_BYTES,
        ChunkMode::ContentDefined => Profile::DEFAULT.max(),
    };

    loop {
        let missing = u64::from(longest) - chunk.len() as u64;
        Read::take(&mut file, missing).read_to_end(&mut chunk)?;
        if chunk.is_empty() {
            return Ok(hasher.finish());
        }

        let cut = match mode {
            ChunkMode::Fixed => None,
            ChunkMode::ContentDefined => Cutter::new(Profile::DEFAULT).feed(&chunk),
        };
        let rest = chunk.split_off(cut.unwrap_or(chunk.len()));
        hasher.add(&ChunkId::of(&chunk));
        chunk = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_of_file_matches_object_etag() {
        let tag = |bytes: &[u8], mode| tag_of(bytes, mode).unwrap();
        assert_eq!(tag(b"", ChunkMode::Fixed), ChunkId::of(b"").to_hex());
        for mode in [ChunkMode::Fixed, ChunkMode::ContentDefined] {
            assert_eq!(tag(b"hello", mode), ChunkId::of(b"hello").to_hex());
        }
        let bytes: Vec<u8> = (0..20_000_000_u32)
            .map(|i| (i.wrapping_mul(2_654_435_761) >> 13) as u8)
            .collect();
        assert!(tag(&bytes, ChunkMode::Fixed).ends_with("-5"));
        let mut hasher = EtagHasher::default();
        domain::cdc::cuts(&bytes, Profile::DEFAULT)
            .for_each(|cut| hasher.add(&ChunkId::of(&bytes[cut])));
        assert_eq!(tag(&bytes, ChunkMode::ContentDefined), hasher.finish());
    }

    #[test]
    fn each_part_gets_its_own_md5() {
        use md5::{Digest, Md5};
        let content: Vec<u8> = (0..3_000_001_u32)
            .map(|at| (at % 251 + at / 9973) as u8)
            .collect();
        // More parts than lanes, parts that need several reads, and a short last part.
        for (bytes, part_bytes) in [
            (3_000_001, 250_007),
            (3_000_001, 1_400_000),
            (90, 30),
            (5, 99),
        ] {
            let (file, content) = (tempfile::tempfile().unwrap(), &content[..bytes]);
            file.write_all_at(content, 0).unwrap();
            let expected = content
                .chunks(part_bytes)
                .map(|part| hex(&Md5::digest(part)));
            let found = md5_of_parts(&file, bytes as u64, part_bytes as u64).unwrap();
            assert_eq!(found, Vec::from_iter(expected), "{bytes} {part_bytes}");
        }
        let grown = tempfile::tempfile().unwrap();
        grown.write_all_at(b"longer", 0).unwrap();
        assert!(md5_of_parts(&grown, 4, 99).is_err());
        let empty = tempfile::tempfile().unwrap();
        assert!(has_etag(&empty, 0, hex(&Md5::digest(b""))).unwrap());
    }

    #[test]
    fn possible_checks_the_number_of_chunks() {
        let mib = 1 << 20;
        for (mode, bytes, chunks, expected) in [
            (ChunkMode::Fixed, 0, 1, true),
            (ChunkMode::Fixed, 8 * mib, 2, true),
            (ChunkMode::Fixed, 8 * mib + 1, 2, false),
            (ChunkMode::ContentDefined, 17 * mib, 1, false),
            (ChunkMode::ContentDefined, 17 * mib, 2, true),
            (ChunkMode::ContentDefined, 17 * mib, 17, true),
            (ChunkMode::ContentDefined, 17 * mib, 18, false),
        ] {
            assert_eq!(
                possible(mode, bytes, chunks),
                expected,
                "{mode:?} {bytes} {chunks}"
            );
        }
    }
}
