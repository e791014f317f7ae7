//! Finds out whether a file has the ETag of an object.
//!
//! The ETag depends on whether the object was written over S3 or over the native API of kvfs, and
//! on how it was split into parts or chunks. The usual sizes of parts and chunks are tried. If the
//! object was split at another size, the file counts as different and is copied.

use std::fs::File;
use std::io::{self, Read, Seek};

use domain::ChunkId;
use domain::cdc::{Cutter, Profile};
use domain::chunking::{ChunkMode, DEFAULT_CHUNK_BYTES};
use domain::etag::{EtagHasher, chunks_of};
use domain::id::hex;
use md5::{Digest, Md5};

use super::Entry;
use super::upload::part_bytes;
use crate::parts::{MD5_DIGITS, MIN_PART, USUAL_PART, is_md5, tag_of_parts};

/// The length of the parts that the tools of AWS send.
const AWS_PART: u64 = 8 << 20;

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
        return Ok(md5(file)? == *etag);
    }

    let count = chunks_of(etag);
    if etag.find('-') == Some(MD5_DIGITS) {
        let sizes = [part_bytes(bytes), AWS_PART, MIN_PART, USUAL_PART];
        for size in sizes
            .into_iter()
            .filter(|size| bytes.div_ceil(*size) == count)
        {
            file.rewind()?;
            let tags = (0..count).map(|_| md5(file.take(size)));
            if tag_of_parts(&tags.collect::<io::Result<Vec<_>>>()?) == *etag {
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

fn md5(mut reader: impl Read) -> io::Result<String> {
    let mut digest = Md5::new();
    let mut buffer = [0; 32 << 10];
    loop {
        match reader.read(&mut buffer)? {
            0 => return Ok(hex(&digest.finalize())),
            count => digest.update(&buffer[..count]),
        }
    }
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
