//! The content of object versions: readers for existing versions, and sources for new ones.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use ::objects::{ContentState, Healing, ObjectReader, PartList};
use domain::encryption::{ClientKey, Encryption, Envelope};
use domain::{BucketName, LogPosition};
use futures_util::stream::try_unfold;
use futures_util::{StreamExt, TryStreamExt};
use http::HeaderMap;
use s3_wire::digests::{Digested, Digests};
use s3_wire::error::Result;
use s3_wire::hashing::Hashing;
use s3_wire::signature::sigv4::Payload;

use super::{attributes, refused};
use crate::model::{Body, Incoming, Object, ObjectPart, Summary, VersionId};

/// The result of a search for an object.
pub enum ObjectLookup {
    /// The object exists.
    Object(Box<Opened>),
    /// The lookup found a delete marker. Older versions may exist.
    Marker {
        /// The id of the marker.
        version: VersionId,
        /// Wall clock of the delete, in milliseconds.
        modified_ms: u64,
    },
    /// There is no such key or version.
    Nothing,
}

/// A version that was found.
pub struct Opened {
    /// Its description.
    pub object: Object,
    /// Its bytes.
    pub content: Reader,
}

impl Opened {
    /// Reads the object, or a range of it, as the content of a copy. Without a range, the copy
    /// keeps the ETag. A copy of all bytes keeps the algorithm of the checksum.
    pub(super) async fn read_for_copy(self, range: Option<Range<u64>>) -> Result<Incoming> {
        let object = self.object;
        let wanted = range.clone().unwrap_or(0..object.size);
        let length = wanted.end - wanted.start;
        let checksum = object.checksum.filter(|_| length == object.size);

        // The copy has no parts, so nobody could verify a composite checksum against it.
        let composite = checksum.as_ref().filter(|checksum| checksum.is_composite);
        let algorithm = composite.map(|checksum| checksum.algorithm);
        let digested = Arc::new(OnceLock::new());
        let mut bytes = self.content.read(wanted).await?;
        if range.is_some() || algorithm.is_some() {
            let digests = Digests::expect(&HeaderMap::new(), Payload::Unsigned)?;
            bytes = hashed(bytes, digests.with(algorithm), digested.clone());
        }

        let summary = move || {
            let digested = || digested.get().expect("the copy has read all bytes");
            let computed = algorithm.and_then(|_| digested().checksum.as_ref());
            Summary {
                etag: range.map_or(object.etag, |_| digested().md5.clone()),
                checksum: computed.map(Into::into).or(checksum),
            }
        };
        Ok(Incoming {
            hash: None,
            length: Some(length),
            bytes,
            summary: Box::new(summary),
        })
    }
}

/// Passes `bytes` on, and sets `digested` before it reports their end.
fn hashed(bytes: Body, digests: Digests, digested: Arc<OnceLock<Digested>>) -> Body {
    let start = (bytes, Box::new(Hashing::new(digests)), digested);
    let frames = try_unfold(start, |(mut bytes, mut hashing, digested)| async move {
        let Some(frame) = bytes.try_next().await? else {
            let found = hashing
                .verify(&[])
                .await
                .map_err(|error| error.to_string())?;
            digested.get_or_init(|| found);
            return Ok(None);
        };
        hashing.add(frame.clone()).await;
        // A frame holds memory for reads, for which the next frame may have to wait.
        hashing.flush().await;
        Ok(Some((frame, (bytes, hashing, digested))))
    });
    frames.boxed()
}

/// The content of a new version or part.
pub enum Content {
    /// Sent by the client.
    New(Incoming),
    /// Bytes of an existing object.
    Copy {
        /// The object to copy from.
        source: Box<Opened>,
        /// The byte range to copy. `None` copies the whole object, and the copy then keeps its
        /// ETag.
        range: Option<Range<u64>>,
    },
}

/// The content of a version. It remains readable for some time after the version was replaced or
/// deleted, so that a reader never gets the beginning of one version and the end of another.
pub struct Reader(pub(super) ObjectReader);

impl Reader {
    /// Lets this reader use the gateway's read cache. Only a client's ordinary get may do that.
    pub fn allow_cache(&mut self) {
        self.0.allow_cache();
    }

    /// Reads a range of the content.
    pub async fn read(&self, range: Range<u64>) -> Result<Body> {
        let body = self.0.read(range).await.map_err(refused)?;
        Ok(body
            .map(|frame| frame.map_err(|error| error.to_string()))
            .boxed())
    }

    /// Returns whether the content is readable, as far as the metadata tells.
    pub async fn state(&self) -> Result<ContentState> {
        self.0.state().await.map_err(refused)
    }

    /// Restores lost chunks from `bytes`, which cover a range that [`Self::state`] has named.
    pub(crate) async fn heal(&self, range: Range<u64>, bytes: Body) -> Result<Healing> {
        self.0.heal(range, bytes).await.map_err(refused)
    }

    /// Returns the parts of the object, if it was uploaded in parts.
    pub async fn parts(&self) -> Result<Vec<ObjectPart>> {
        let list = self.part_list().await?;
        Ok(list.parts().iter().map(attributes::object_part).collect())
    }

    /// Returns the positions of the object's parts.
    pub async fn part_list(&self) -> Result<Arc<PartList>> {
        self.0.part_list().await.map_err(refused)
    }

    /// Returns the part at this index.
    pub async fn part(&self, index: usize) -> Result<Option<ObjectPart>> {
        let list = self.part_list().await?;
        Ok(list.parts().get(index).map(attributes::object_part))
    }

    /// Returns the id of this stored content, if a new object in `bucket` with this encryption can
    /// share the content instead of copying it.
    pub async fn body_for(
        &self,
        bucket: &BucketName,
        encryption: Option<&Encryption>,
    ) -> Result<Option<LogPosition>> {
        self.0.body_for(bucket, encryption).await.map_err(refused)
    }

    /// Returns whether the bytes are still at the source of a move.
    pub fn is_remote(&self) -> bool {
        self.0.remote().is_some()
    }

    /// Returns the envelope (the salt and the name of the parent key), if the content is encrypted.
    pub fn envelope(&self) -> Option<&Envelope> {
        self.0.envelope()
    }

    /// Returns the same content with the key of SSE-C, without which it cannot be read.
    pub fn with_key(&self, key: ClientKey) -> Self {
        Self(self.0.with_key(key))
    }
}
