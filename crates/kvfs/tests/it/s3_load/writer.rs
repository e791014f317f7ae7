//! One client of the load: chooses operations on its own keys, and records their results.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Result;
use harness::content::Content;
use testkit::entropy::split_mix;

use super::bucket::{Bucket, Part, Version};
use super::ledger::{Expected, Ledger};
use super::retry::is_transient;

/// Keys of a writer. They are few, so that each gets many versions.
const KEYS: u64 = 8;

/// The smallest size that S3 allows for a part that is not the last one.
const LARGE_BYTES: u64 = 5 << 20;

/// Largest size of other content. Chunks of more than 64 KiB reach their nodes in another way.
const SMALL_BYTES: u64 = 80 << 10;

/// The first writer makes one large upload and one append in this many operations.
const LARGE_EVERY: u64 = 400;

/// A kind of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// PutObject.
    Put,
    /// A multipart upload of one small part.
    Upload,
    /// CopyObject of a small version.
    Copy,
    /// UploadPartCopy of a range of a multipart object, as the only part.
    PartCopy,
    /// DeleteObject without a version id.
    Marker,
    /// DeleteObject of a version or a delete marker.
    Delete,
    /// A multipart upload of a large and a small part.
    LargeUpload,
    /// UploadPartCopy of a whole large multipart object, and one more part, as s3fs appends.
    Append,
}

impl Kind {
    /// All kinds. The two that make large objects come last.
    pub const ALL: [Self; 8] = [
        Self::Put,
        Self::Upload,
        Self::Copy,
        Self::PartCopy,
        Self::Marker,
        Self::Delete,
        Self::LargeUpload,
        Self::Append,
    ];
}

/// A client with its own keys.
pub struct Writer {
    pub id: u64,
    pub ledger: Ledger,
    /// Number of acknowledged operations of each kind that has any.
    pub acknowledged: BTreeMap<Kind, u64>,
    /// Number of operations whose result is unknown.
    pub failed: u64,
    bucket: Arc<Bucket>,
    random: u64,
    /// The versions that multipart uploads have made.
    uploaded: Vec<Version>,
    /// An operation that had to wait for a version to copy or delete.
    postponed: Option<Kind>,
}

impl Writer {
    /// Returns a writer whose choices depend on `id`.
    pub fn new(id: u64, bucket: Arc<Bucket>) -> Self {
        Self {
            id,
            ledger: Ledger::default(),
            acknowledged: BTreeMap::new(),
            failed: 0,
            bucket,
            random: id,
            uploaded: Vec::new(),
            postponed: None,
        }
    }

    /// Returns the prefix of its keys.
    pub fn prefix(&self) -> String {
        format!("w{}/", self.id)
    }

    /// Chooses the next operation.
    pub fn choose(&mut self) -> Kind {
        if let Some(kind) = self.postponed.take() {
            return kind;
        }
        let done: u64 = self.acknowledged.values().sum();
        let is_due = |kind| *self.acknowledged.get(kind).unwrap_or(&0) <= done / LARGE_EVERY;
        let (small, large) = Kind::ALL.split_at(Kind::ALL.len() - 2);
        match large.iter().find(|kind| is_due(*kind)) {
            Some(kind) if self.id == 0 => *kind,
            _ => small[self.below(small.len() as u64) as usize],
        }
    }

    /// Performs an operation. If it needs a version that does not exist, makes one instead. Fails
    /// if the store refuses a request with an error that SDKs do not retry.
    pub async fn perform(&mut self, wanted: Kind) -> Result<()> {
        let source = self.source(wanted);
        let kind = match (wanted, &source) {
            (Kind::Copy | Kind::Delete, None) => Kind::Put,
            (Kind::PartCopy, None) => Kind::Upload,
            (Kind::Append, None) => Kind::LargeUpload,
            _ => wanted,
        };
        self.postponed = (kind != wanted).then_some(wanted);
        let outcome = match (kind, source) {
            (Kind::Delete, Some(version)) => self.delete(version).await,
            (_, source) => self.write(kind, source).await,
        };
        match outcome {
            Ok(true) => *self.acknowledged.entry(kind).or_default() += 1,
            Err(error) if !is_transient(&error) => return Err(error.context(format!("{kind:?}"))),
            _ => self.failed += 1,
        }
        Ok(())
    }

    /// Chooses the version that an operation copies or deletes.
    fn source(&mut self, kind: Kind) -> Option<Version> {
        let dice = split_mix(&mut self.random) as usize;
        let live = &self.ledger.live;
        let size = |version: &Version| Some(live.get(version)?.as_ref()?.size());
        let is_large = |version: &&Version| size(version) > Some(LARGE_BYTES);
        let has_bytes = |version: &&Version| size(version).is_some();
        let all: Vec<_> = match kind {
            Kind::Copy => live
                .keys()
                .filter(|key| has_bytes(key) && !is_large(key))
                .collect(),
            Kind::PartCopy => self.uploaded.iter().filter(has_bytes).collect(),
            Kind::Append => self.uploaded.iter().filter(is_large).collect(),
            // The newest large object stays, so that the check always reads an appended one.
            Kind::Delete => {
                let kept = self.uploaded.iter().rfind(is_large);
                live.keys().filter(|key| Some(*key) != kept).collect()
            }
            _ => Vec::new(),
        };
        all.get(dice % all.len().max(1)).copied().cloned()
    }

    async fn delete(&mut self, version: Version) -> Result<bool> {
        self.ledger.live.remove(&version);
        self.bucket.delete(&version).await?;
        self.ledger.deleted.insert(version);
        Ok(true)
    }

    /// Makes a version or a delete marker. Returns whether it was acknowledged.
    async fn write(&mut self, kind: Kind, source: Option<Version>) -> Result<bool> {
        let key = format!("{}k{}", self.prefix(), self.below(KEYS));
        if kind == Kind::Marker {
            let marker = self.bucket.mark_deleted(&key).await?;
            self.ledger.live.insert(marker, None);
            return Ok(true);
        }

        let (parts, expected) = self.plan(kind, source);
        let sent = self.ledger.sent.entry(key.clone()).or_default();
        sent.push(expected.clone());
        let version = match (kind, &parts[0]) {
            (Kind::Put, Part::Sent(content)) => self.bucket.put(&key, *content).await?,
            (Kind::Copy, Part::Copied(source, _)) => self.bucket.copy(&key, source).await?,
            _ => {
                let Some(version) = self.bucket.upload(&key, &parts).await? else {
                    return Ok(false);
                };
                self.uploaded.push(version.clone());
                version
            }
        };
        self.ledger.live.insert(version, Some(expected));
        Ok(true)
    }

    /// Returns the parts of a new version, and the content that they make.
    fn plan(&mut self, kind: Kind, source: Option<Version>) -> (Vec<Part>, Expected) {
        let small = Content {
            seed: split_mix(&mut self.random),
            size: 1 + self.below(SMALL_BYTES),
        };
        let source = source.and_then(|key| Some((self.ledger.live.get(&key)?.clone()?, key)));
        match (kind, source) {
            (Kind::Append, Some((old, source))) => {
                let parts = vec![Part::Copied(source, None), Part::Sent(small)];
                (parts, old.and(small))
            }
            (Kind::PartCopy, Some((old, source))) => {
                let range = old.some_range();
                let expected = old.slice(&range);
                (vec![Part::Copied(source, Some(range))], expected)
            }
            (_, Some((old, source))) => (vec![Part::Copied(source, None)], old),
            (Kind::LargeUpload, None) => {
                let large = Content {
                    seed: split_mix(&mut self.random),
                    size: LARGE_BYTES,
                };
                let parts = vec![Part::Sent(large), Part::Sent(small)];
                (parts, Expected::of(large).and(small))
            }
            (_, None) => (vec![Part::Sent(small)], Expected::of(small)),
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        split_mix(&mut self.random) % bound
    }
}
