//! Reads the bytes of a version. Each part consists of blocks, and each block follows its hash.
//!
//! These hashes are skipped. The ETag covers the same bytes, and the copy is compared
//! with it.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;

use super::xl_meta::Object;

const HASH_BYTES: u64 = 32;

/// The blocks in a range of an object.
pub(crate) struct Blocks {
    /// The directory of its key.
    place: PathBuf,
    object: Object,
    range: Range<u64>,
}

impl Object {
    /// Fails unless all its stored bytes are there, and are those of the object.
    pub fn check(&self, place: &Path) -> Result<()> {
        if let Some(obstacle) = self.obstacle {
            anyhow::bail!("it is {obstacle}");
        }
        for &(number, length) in self.parts.iter().filter(|part| part.1 > 0) {
            let found = match self.inline_part() {
                Some(inline) => inline.len() as u64,
                None => {
                    let path = self.file(place, number);
                    let found = path.metadata();
                    found
                        .with_context(|| format!("it is damaged: {}", path.display()))?
                        .len()
                }
            };
            let hashes = length.div_ceil(self.block_bytes).saturating_mul(HASH_BYTES);
            let expected = length.saturating_add(hashes);
            ensure!(
                found == expected,
                "it is damaged: part {number} has {found} bytes, not {expected}"
            );
        }
        Ok(())
    }

    /// Returns the blocks in a range. Call [`Self::check`] first.
    pub fn read(self, place: PathBuf, range: Range<u64>) -> Blocks {
        Blocks {
            place,
            range,
            object: self,
        }
    }

    fn inline_part(&self) -> Option<&Bytes> {
        self.inline
            .as_ref()
            .filter(|bytes| !bytes.is_empty() && self.parts.len() == 1)
    }

    fn file(&self, place: &Path, number: u64) -> PathBuf {
        place.join(&self.directory).join(format!("part.{number}"))
    }
}

impl Blocks {
    /// Returns whether the next block needs no file.
    pub fn is_in_memory(&self) -> bool {
        self.range.is_empty() || self.object.inline_part().is_some()
    }

    fn read(&mut self) -> Result<Bytes> {
        let mut offset = self.range.start;
        let mut parts = self.object.parts.iter();
        let (number, part_bytes) = loop {
            let &(number, length) = parts.next().context("the range ends after the object")?;
            if offset < length {
                break (number, length);
            }
            offset -= length;
        };
        let block = self.object.block_bytes;
        let left = (part_bytes - offset).min(self.range.end - self.range.start);
        let length = (block - offset % block).min(left);
        let stored_at = offset + (offset / block + 1) * HASH_BYTES;
        self.range.start += length;

        if let Some(inline) = self.object.inline_part() {
            return Ok(inline.slice(stored_at as usize..(stored_at + length) as usize));
        }
        let path = self.object.file(&self.place, number);
        let mut bytes = vec![0; length as usize];
        let read = File::open(&path).and_then(|file| file.read_exact_at(&mut bytes, stored_at));
        read.with_context(|| format!("reading {}", path.display()))?;
        Ok(bytes.into())
    }
}

impl Iterator for Blocks {
    type Item = Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        let block = (!self.range.is_empty()).then(|| self.read())?;
        if block.is_err() {
            self.range.start = self.range.end;
        }
        Some(block)
    }
}
