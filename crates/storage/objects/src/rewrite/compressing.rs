//! Finds the stored bodies that a rewrite can compress, and estimates the result for its plan.
//!
//! Both ask the code that decides about an upload, so a rewrite compresses exactly those bodies
//! that an upload would compress. Encrypted bodies are left out: their compressed bytes would have
//! to be encrypted again, which needs the key, and would reuse the nonces of the old salt.

use api::Query;
use api::reads::NO_SETTINGS;
use domain::located::LocatedExtent;
use domain::policy::Redundancy;
use domain::record::ObjectName;
use domain::rewrite_space::Shrinkage;
use domain::version::{Entry, ListRequest, Listed, VersionId};
use domain::{BucketName, ObjectKey};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt};

use crate::compression::FRAME_BYTES;
use crate::error::{BodyError, ObjectError};
use crate::get::{ObjectReader, StoredPart};
use crate::put::{Api, BodyRequest};
use crate::service::Objects;

/// Number of samples for an estimate. If half of the data shrinks, the standard error is 6 % of the
/// data.
const SAMPLES: u64 = 64;

/// Number of frames in a sample, which is the beginning of a body. An upload judges a long body by
/// as many.
const SAMPLE_FRAMES: usize = 16;

/// The samples of a bucket come from its first versions, which are listed in this many pages.
const PAGES: usize = 10;

/// Number of versions in a page.
const PAGE: usize = 1000;

/// A version from which samples can be taken.
struct Candidate {
    name: ObjectName,
    id: VersionId,
    size: u64,
}

impl Objects {
    /// Estimates what a rewrite would compress in these buckets, which have the given sizes. The
    /// samples are spread evenly over the bytes, so a large object weighs more than a small one.
    pub fn sample_shrinkage<'a>(
        &'a self,
        buckets: &'a [(BucketName, u64)],
    ) -> BoxFuture<'a, Result<Shrinkage, ObjectError>> {
        Box::pin(async move {
            self.reload_compression().await?;
            let sizes: Vec<_> = buckets.iter().map(|(_, bytes)| *bytes).collect();
            let mut found = Shrinkage {
                total_bytes: sizes.iter().copied().fold(0, u64::saturating_add),
                ..Shrinkage::default()
            };
            let weight = found.total_bytes as f64 / SAMPLES as f64;

            for (bucket, count) in spread(&sizes, SAMPLES) {
                let versions = self.candidates(&buckets[bucket].0).await?;
                let sizes: Vec<_> = versions.iter().map(|version| version.size).collect();
                for (version, count) in spread(&sizes, count) {
                    let share = match self.sample(&versions[version]).await {
                        // The rewrite cannot compress an unreadable object either.
                        Err(error) if error.is_about_object() => None,
                        share => share?,
                    };
                    if let Some(share) = share {
                        let bytes = weight * count as f64;
                        found.original_bytes += bytes as u64;
                        found.compressed_bytes += (bytes * share) as u64;
                    }
                }
            }
            Ok(found)
        })
    }

    /// Reads the compression settings again, because an operator usually switches compression on
    /// just before a rewrite.
    pub(super) async fn reload_compression(&self) -> Result<(), ObjectError> {
        if self.settings().keys.is_some() {
            self.keyring(true).await?;
        }
        Ok(())
    }

    /// Returns whether the settings allow the compression of this stored body.
    pub(super) async fn may_compress(
        &self,
        bucket: &BucketName,
        old: &StoredPart,
    ) -> Result<bool, ObjectError> {
        Ok(old.is_plain && self.compresses_upload(bucket, old.part.size).await?)
    }

    /// Returns whether all buckets of the store are among `rewritten`, and have compression on.
    /// Otherwise, a bucket that shares the uncompressed chunks of a body may keep them for good.
    pub(super) async fn compresses_all(
        &self,
        rewritten: &[BucketName],
    ) -> Result<bool, ObjectError> {
        let mut after: Option<BucketName> = None;
        loop {
            let last = after.as_ref().map(|name| name.as_str());
            let page = self.inner.meta.buckets(last, PAGE).await?;
            if page.is_empty() {
                return Ok(true);
            }
            for (bucket, _) in page {
                let length = FRAME_BYTES as u64;
                if !rewritten.contains(&bucket) || !self.compresses_upload(&bucket, length).await? {
                    return Ok(false);
                }
                after = Some(bucket);
            }
        }
    }

    /// Returns whether a stored body has content-defined chunks. Compression would end their
    /// deduplication, because an insertion changes all compressed bytes after it.
    pub(super) async fn is_content_defined(&self, old: &StoredPart) -> Result<bool, ObjectError> {
        let found = match self.inner.meta.extent(old.part.body, 0).await {
            Err(api::MetaError::NotFound) => return Ok(false),
            found => found?,
        };
        let LocatedExtent::Chunks(chunks) = found.located else {
            return Ok(false);
        };
        let lengths = Vec::from_iter(chunks.iter().map(|located| located.chunk.length));
        Ok(has_irregular_cuts(&lengths, self.settings().chunk_bytes))
    }

    async fn compresses_upload(
        &self,
        bucket: &BucketName,
        length: u64,
    ) -> Result<bool, ObjectError> {
        let upload = BodyRequest {
            bucket: bucket.clone(),
            length: Some(length),
            keep: Redundancy::AsConfigured,
            write_quorum: None,
            chunk_mode: None,
            encryption: None,
            hash: None,
            api: Api::S3,
        };
        Ok(self.compressible_length(&upload).await?.is_some())
    }

    /// Returns whether an upload of this stored body would be compressed. This reads only as much
    /// as that decision needs.
    pub(super) async fn shrinks(
        &self,
        reader: &ObjectReader,
        old: &StoredPart,
    ) -> Result<bool, ObjectError> {
        let length = old.part.size;
        let bytes = reader.read_stored(vec![old.part.clone()], 0..length);
        let mut bytes = bytes.await?.map_err(rejected).fuse();
        let is_compressed = self.compress_on_trial(&mut bytes, length).await?.is_some();
        Ok(is_compressed)
    }

    async fn candidates(&self, bucket: &BucketName) -> Result<Vec<Candidate>, ObjectError> {
        let mut found = Vec::new();
        let mut after = Vec::new();
        let mut after_place = None;
        for _ in 0..PAGES {
            let list = ListRequest {
                what: Listed::Versions,
                prefix: Vec::new(),
                delimiter: Vec::new(),
                after: after.clone(),
                after_place,
                limit: PAGE,
            };
            let page = self.query(Query::browse(bucket.clone(), list)).await?;
            for entry in page.entries {
                if let Entry::Version { key, at, row, .. } = entry {
                    found.extend(ObjectKey::parse(&key).ok().map(|key| Candidate {
                        name: ObjectName {
                            bucket: bucket.clone(),
                            key,
                        },
                        id: row.id(at),
                        size: row.object.size,
                    }));
                    after = key;
                    after_place = Some(at);
                }
            }
            if !page.more {
                break;
            }
        }
        Ok(found)
    }

    /// Returns the share of its length that a sample of a version keeps when it is compressed.
    /// `None` if a rewrite would not compress it.
    async fn sample(&self, version: &Candidate) -> Result<Option<f64>, ObjectError> {
        let name = &version.name;
        let opened = self.open_version(name, Some(version.id), Some(NO_SETTINGS));
        let opened = opened.await?.version;
        let Some(opened) = opened.filter(|opened| opened.reader.remote().is_none()) else {
            return Ok(None);
        };
        // Prefer a part before the middle, because the last one can be very short.
        let parts = opened.reader.stored_parts().await?;
        let old = &parts[(parts.len() - 1) / 2];
        if !self.may_compress(&name.bucket, old).await? || self.is_content_defined(old).await? {
            return Ok(None);
        }

        let length = old.part.size;
        let bytes = opened.reader.read_stored(vec![old.part.clone()], 0..length);
        let mut bytes = bytes.await?.map_err(rejected).fuse();
        let Some(frames) = self.compress_on_trial(&mut bytes, length).await? else {
            return Ok(None);
        };
        let mut frames = frames.take(SAMPLE_FRAMES);
        let mut compressed = 0_usize;
        while let Some(frame) = frames.try_next().await? {
            compressed += frame.len();
        }
        let original = length.min((SAMPLE_FRAMES * FRAME_BYTES) as u64);
        Ok(Some(compressed as f64 / original as f64))
    }
}

/// Returns whether chunks with these lengths were not cut at fixed offsets. The metadata does not
/// record how a body was cut, and the length of fixed chunks may have been another than
/// `fixed_bytes` at that time.
fn has_irregular_cuts(lengths: &[u32], fixed_bytes: u32) -> bool {
    match lengths {
        [] | [_] => false,
        [first, last] => last > first || (*first != fixed_bytes && !first.is_power_of_two()),
        [first, middle @ .., last] => last > first || middle.iter().any(|length| length != first),
    }
}

fn rejected(error: ObjectError) -> BodyError {
    BodyError::Rejected(Box::new(error))
}

/// Spreads `count` samples evenly over the bytes of items with these `sizes`. Returns the index of
/// each item that gets any, with its number of samples.
fn spread(sizes: &[u64], count: u64) -> Vec<(usize, u64)> {
    let total: u128 = sizes.iter().copied().map(u128::from).sum();
    let mut found = Vec::new();
    let mut end = 0;
    let mut taken = 0;
    for (index, size) in sizes.iter().enumerate() {
        end += u128::from(*size);
        // Round the number of samples up to the end of this item to the nearest integer.
        let due = ((end * u128::from(count) + total / 2) / total.max(1)) as u64;
        if due > taken {
            found.push((index, due - taken));
            taken = due;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_defined_chunks_are_recognized_by_their_lengths() {
        #[rustfmt::skip]
        let cases: [(&str, &[u32], bool); 8] = [
            // case                       lengths             irregular
            ("one chunk",                 &[777],             false),
            ("two fixed chunks",          &[1000, 7],         false),
            ("many fixed chunks",         &[1000, 1000, 7],   false),
            ("an earlier setting",        &[900, 900, 900],   false),
            ("that, with two chunks",     &[512, 7],          false),
            ("two cuts by the content",   &[777, 1300, 7],    true),
            ("one cut by the content",    &[777, 7],          true),
            ("that, at a round offset",   &[512, 777],        true),
        ];
        for (case, lengths, expected) in cases {
            assert_eq!(has_irregular_cuts(lengths, 1000), expected, "{case}");
        }
    }

    #[test]
    fn samples_are_spread_over_the_bytes() {
        assert_eq!(spread(&[], 4), []);
        assert_eq!(spread(&[0, 0], 4), []);
        assert_eq!(spread(&[0, 7, 0], 4), [(1, 4)]);
        assert_eq!(spread(&[300, 1, 100], 4), [(0, 3), (2, 1)]);
        assert_eq!(spread(&[1; 8], 2), [(1, 1), (5, 1)]);
        assert_eq!(spread(&[u64::MAX; 2], 64), [(0, 32), (1, 32)]);
    }
}
