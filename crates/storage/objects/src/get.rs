//! Reads an object: one lookup, then verified ranges of its chunks. The next ranges are read in
//! advance, as far as the [window](crate::window) allows.
//!
//! Chunks are read in ranges of 1 MiB, or less for slow clients (see [`crate::memory`]). With each
//! range, the node sends the checksums of the bytes before and after it. Combined with the checksum
//! of the range, they must equal the checksum in the metadata (see `api::chunk_store::ChunkPart`).
//! Only then is the range sent. If a node fails in the middle of a chunk, the next range comes from
//! another node, and the client does not notice. Stripes are read as a whole, because their shards
//! come from several nodes at once. Chunks are also read as a whole if a read quorum requires
//! several copies to agree.
//!
//! The first range is read before the response begins. So an unreadable object causes an error
//! status and not an interrupted download.
//!
//! The *body* of an object is its list of chunks. The metadata stores that list in pieces called
//! *extents*. The lookup returns the first, and further extents are requested when they are needed.
//! The body exists until the reader is dropped, even if the object is removed (see
//! [`crate::lease`]). The copies of its chunks can still move to other nodes, so a chunk that
//! cannot be read is looked up again.

mod compressed;
mod healing;
mod popular;
mod remote;
mod streaming;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::Query;
use api::metadata::LookupResult;
use api::reads::{FoundBucket, FoundObject, NO_SETTINGS};
use bytes::Bytes;
use domain::change::Refusal;
use domain::encryption::{ClientKey, Encryption, Envelope, Parent};
use domain::feed::Cursor;
use domain::form::BodyLength;
use domain::located::LocatedExtent;
use domain::moving::MoveRefusal;
use domain::policy::Redundancy;
use domain::record::{ObjectName, ObjectRow};
use domain::version::{PartRef, VersionId, VersionRow};
use domain::{BucketName, LogPosition, Scheme, packets};
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt, stream};

pub use self::healing::{ContentState, Healing};
use crate::compression::BodyForm;
use crate::encryption::{BodyKey, decrypt, plan};
use crate::error::ObjectError;
use crate::key_check::KeyCheck;
use crate::lease::WatermarkGuard;
use crate::part_lists::{ListId, PartList};
use crate::service::Objects;

/// A request to read an object.
#[derive(Clone, Debug)]
pub struct GetRequest {
    /// Bucket and key.
    pub name: ObjectName,
    /// Number of copies of each chunk that must be read and agree.
    pub read_quorum: u8,
}

/// An object without its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectHead {
    /// Id of the version.
    pub version: LogPosition,
    /// The version.
    pub row: ObjectRow,
    /// Its erasure coding, if it has stripes.
    pub scheme: Option<Scheme>,
    /// Number of extents.
    pub extents: u32,
    /// The smallest number of copies of any chunk in the first extent, including copies that were
    /// reported as bad. Does not apply to stripes.
    pub fewest_copies: usize,
}

/// An object that was looked up and can be read. Its body exists until the last clone and the last
/// stream are dropped.
#[derive(Clone)]
pub struct ObjectReader {
    objects: Objects,
    found: LookupResult,
    guard: Arc<WatermarkGuard>,
    request: GetRequest,
    /// The key in the request, for SSE-C.
    client_key: Option<ClientKey>,
    may_use_cache: bool,
}

/// A part of an object, or its single body, as the nodes store it.
pub(crate) struct StoredPart {
    /// The body, with its stored length.
    pub part: PartRef,
    pub length: BodyLength,
    /// Whether the body is neither compressed nor encrypted.
    pub is_plain: bool,
}

/// The result of a search for a version.
pub struct Opened {
    /// The bucket, if it exists.
    pub bucket: Option<FoundBucket>,
    /// The version, if it exists.
    pub version: Option<OpenedVersion>,
}

/// A version that was looked up.
pub struct OpenedVersion {
    /// The log position of the command that has created the version.
    pub at: LogPosition,
    /// The version.
    pub row: VersionRow,
    /// Reads its bytes. A delete marker has none.
    pub reader: ObjectReader,
}

impl Objects {
    /// Looks an object up. Its bytes can be read until the reader is dropped.
    pub fn open(&self, request: GetRequest) -> BoxFuture<'_, Result<ObjectReader, ObjectError>> {
        Box::pin(async move {
            // Take the guard that delays garbage collection before the lookup. Otherwise, the
            // chunks of an object that is deleted in between could be collected while they are
            // read.
            let guard = self.begin()?;
            let found = self.look_up(&request.name).await?;
            guard.reads(found.row.body);
            Ok(ObjectReader {
                objects: self.clone(),
                found,
                guard: Arc::new(guard),
                request,
                client_key: None,
                may_use_cache: false,
            })
        })
    }

    /// Looks up the version with this id, or the newest one, which may be a delete marker. `known`
    /// identifies the bucket settings that the caller already has, so that they are not sent again.
    pub fn open_version<'a>(
        &'a self,
        name: &'a ObjectName,
        id: Option<VersionId>,
        known: Option<LogPosition>,
    ) -> BoxFuture<'a, Result<Opened, ObjectError>> {
        self.open_with(name, Query::version(name.clone(), id, known))
    }

    /// Like [`Self::open_version`], for a caller that needs only the version's metadata and how it
    /// is encrypted. The caller must not ask the reader for bytes or parts.
    pub fn open_head<'a>(
        &'a self,
        name: &'a ObjectName,
        id: Option<VersionId>,
        known: Option<LogPosition>,
    ) -> BoxFuture<'a, Result<Opened, ObjectError>> {
        self.open_with(name, Query::head(name.clone(), id, known))
    }

    /// Looks up a version of `name` in the bucket's history, the list of changes that also keeps
    /// replaced objects. Returns the version that was replaced by the change just before `place`.
    pub fn open_kept<'a>(
        &'a self,
        name: &'a ObjectName,
        place: Cursor,
    ) -> BoxFuture<'a, Result<Opened, ObjectError>> {
        self.open_with(name, Query::kept_version(name.bucket.clone(), place))
    }

    fn open_with<'a>(
        &'a self,
        name: &'a ObjectName,
        query: Query<FoundObject>,
    ) -> BoxFuture<'a, Result<Opened, ObjectError>> {
        Box::pin(async move {
            // Delay garbage collection before the lookup, as in `open`.
            let guard = self.begin()?;

            let FoundObject { bucket, version } = self.query(query).await?;
            let Some(found) = version else {
                return Ok(Opened {
                    bucket,
                    version: None,
                });
            };
            self.inner.keeper.learn(found.index);
            if !found.row.info.is_marker {
                guard.reads(found.row.object.body);
            }
            let (at, row) = (found.at, found.row.clone());
            let policy = self.policy(&name.bucket);
            let reader = ObjectReader {
                objects: self.clone(),
                found: found.into(),
                guard: Arc::new(guard),
                client_key: None,
                may_use_cache: false,
                request: GetRequest {
                    name: name.clone(),
                    read_quorum: policy.read_quorum.unwrap_or(1),
                },
            };
            let version = Some(OpenedVersion { at, row, reader });
            Ok(Opened { bucket, version })
        })
    }

    /// Returns an object without its bytes.
    pub fn head<'a>(
        &'a self,
        name: &'a ObjectName,
    ) -> BoxFuture<'a, Result<ObjectHead, ObjectError>> {
        Box::pin(async move { Ok(head_of(&self.look_up(name).await?)) })
    }

    /// Asks the coordinators, or returns a cached response if this is permitted.
    async fn look_up(&self, name: &ObjectName) -> Result<LookupResult, ObjectError> {
        if let Some(found) = self.inner.lookups.get(name) {
            return Ok(found);
        }
        // If this gateway makes a change before the response arrives, the response may be stale and
        // is not cached.
        let begun = self.inner.lookups.begin();
        let found = if KeyCheck::current().is_some() {
            let query = Query::version(name.clone(), None, Some(NO_SETTINGS));
            self.query(query).await?.try_into()?
        } else {
            self.retrying(|| self.inner.meta.lookup(name)).await?
        };
        self.inner.keeper.learn(found.index);
        self.inner.lookups.put(name, &found, begun);
        Ok(found)
    }
}

fn head_of(found: &LookupResult) -> ObjectHead {
    ObjectHead {
        version: found.version,
        row: found.row.clone(),
        scheme: match &found.first {
            LocatedExtent::Stripes(stripes) => stripes.first().map(|stripe| stripe.scheme),
            LocatedExtent::Chunks(_) => None,
        },
        extents: found.extents,
        fewest_copies: match &found.first {
            LocatedExtent::Chunks(chunks) => chunks
                .iter()
                .map(|chunk| chunk.nodes.len())
                .min()
                .unwrap_or(usize::MAX),
            LocatedExtent::Stripes(_) => usize::MAX,
        },
    }
}

impl ObjectReader {
    /// Returns the object without its bytes.
    pub fn head(&self) -> ObjectHead {
        head_of(&self.found)
    }

    /// Returns the envelope of the body, if it is encrypted: its salt, and the name of the key from
    /// which its own key is derived.
    pub fn envelope(&self) -> Option<&Envelope> {
        self.found.envelope.as_ref()
    }

    /// Lets this reader use the gateway's read cache. Only ordinary client gets should do so: a
    /// read that is meant to check the stored data would succeed from the cache even if the disks
    /// had lost it. A read with a quorum bypasses the cache in any case.
    pub fn allow_cache(&mut self) {
        self.may_use_cache =
            self.request.read_quorum <= 1 && self.objects.inner.read_cache.is_enabled();
    }

    /// Returns a reader with the client's key of SSE-C.
    pub fn with_key(&self, key: ClientKey) -> Self {
        Self {
            client_key: Some(key),
            ..self.clone()
        }
    }

    /// Returns the id of this object's body if a server-side copy into `bucket` can share it. That
    /// requires the body to have the redundancy and the encryption that a new object would get
    /// there. This checks the body itself, since the policy of its own bucket may have changed
    /// after it was written.
    pub fn body_for<'a>(
        &'a self,
        bucket: &'a BucketName,
        encryption: Option<&'a Encryption>,
    ) -> BoxFuture<'a, Result<Option<LogPosition>, ObjectError>> {
        Box::pin(async move {
            let key = self.client_key.as_ref();
            match (self.envelope(), encryption) {
                (None, None) => {}
                (Some(envelope), Some(wanted))
                    if Encryption::of(envelope, key).as_ref() == encryption =>
                {
                    // This fails if the key is disabled, which must prevent the copy too.
                    let (new, _) = self.objects.new_envelope(wanted).await?;
                    if self.has_older_key(&new.parent).await? {
                        return Ok(None);
                    }
                }
                _ => return Ok(None),
            }
            let (objects, body) = (&self.objects, self.found.row.body);
            let wanted = objects.resolve_policy(bucket, Redundancy::AsConfigured, None)?;
            if let Some(remote) = self.remote() {
                return Ok((objects.rule_of_fetch(remote)? == wanted.rule()).then_some(body));
            }
            let found = objects.query(Query::redundancy(body)).await?;
            Ok(wanted.is_met_by(&found).then_some(body))
        })
    }

    /// Returns whether the body or one of its parts is encrypted with an earlier version of the KMS
    /// key than `newest`.
    async fn has_older_key(&self, newest: &Parent) -> Result<bool, ObjectError> {
        let Parent::Named {
            version: newest @ 2..,
            ..
        } = newest
        else {
            return Ok(false);
        };
        let list = self.part_list().await?;
        let envelopes = self.envelope().into_iter().chain(&list.envelopes);
        let mut parents = envelopes.map(|envelope| &envelope.parent);
        Ok(parents
            .any(|parent| matches!(parent, Parent::Named { version, .. } if version < newest)))
    }

    fn body_id(&self) -> ListId {
        ListId {
            body: self.found.row.body,
            lease: self.guard.lease(),
            created_ms: self.found.row.created_ms,
        }
    }

    /// Returns the bodies that the object consists of, if it was uploaded in parts.
    pub fn part_list(&self) -> BoxFuture<'_, Result<Arc<PartList>, ObjectError>> {
        Box::pin(async move {
            if !self.has_parts() {
                return Ok(Arc::default());
            }
            let objects = &self.objects;
            let id = self.body_id();
            if let Some(list) = objects.inner.part_lists.get(id) {
                return Ok(list);
            }

            let parts = objects.query(Query::encoded_parts(id.body)).await?;
            let list = Arc::new(PartList::encoded(parts));

            // The parts of a remote body get their bodies with its fetch, so the list would become
            // outdated in the cache.
            if self.remote().is_some() {
                return Ok(list);
            }
            if self.envelope().is_some() && list.envelopes.len() != list.parts().len() {
                return Err(ObjectError::Forged);
            }
            objects.inner.part_lists.put(id, &list);
            Ok(list)
        })
    }

    /// Returns the bytes in `range` as a stream. Reads the first bytes before it returns.
    pub fn read(&self, range: Range<u64>) -> BoxFuture<'_, Result<ObjectBody, ObjectError>> {
        if self.remote().is_some() {
            return Box::pin(self.read_remote(range));
        }
        match self.found.compressed {
            Some(compressed) => Box::pin(self.read_compressed(compressed, range)),
            None => self.read_payload(range),
        }
    }

    /// Returns a range of the payload, which is decrypted but not decompressed.
    fn read_payload(&self, range: Range<u64>) -> BoxFuture<'_, Result<ObjectBody, ObjectError>> {
        Box::pin(async move {
            match self.envelope() {
                None if self.has_parts() => {
                    let list = self.part_list().await?;
                    let (touched, range) = list.payload().touched(&range);
                    self.read_stored(list.payload().parts()[touched].to_vec(), range)
                        .await
                }
                None => self.read_stored(Vec::new(), range).await,
                Some(envelope) => self.read_encrypted(envelope, range).await,
            }
        })
    }

    /// Returns the parts of the object, or its single body, with their lengths as stored on the
    /// nodes.
    pub(crate) async fn stored_bodies(&self) -> Result<Vec<PartRef>, ObjectError> {
        if self.remote().is_some() {
            return Err(Refusal::Move(MoveRefusal::NotFetched).into());
        }
        let mut bodies = self.part_list().await?.payload().parts().to_vec();
        if bodies.is_empty() {
            bodies.push(PartRef {
                body: self.found.row.body,
                class: self.found.class,
                size: self.payload_bytes(),
                attributes: Vec::new(),
            });
        }
        for body in bodies.iter_mut().filter(|_| self.envelope().is_some()) {
            body.size = packets::stored_length(body.size);
        }
        Ok(bodies)
    }

    /// Returns [`Self::stored_bodies`], each with how it is encoded.
    pub(crate) async fn stored_parts(&self) -> Result<Vec<StoredPart>, ObjectError> {
        let list = self.part_list().await?;
        let mut forms = list.forms(0..list.parts().len());
        if forms.is_empty() {
            let unchanged = BodyForm::Unchanged(self.found.row.size);
            forms.push(
                self.found
                    .compressed
                    .map_or(unchanged, BodyForm::Compressed),
            );
        }
        let is_encrypted = self.envelope().is_some();
        let describe = |(part, form): (PartRef, BodyForm)| {
            let (uncompressed, is_plain) = match form {
                BodyForm::Unchanged(_) => (part.size, !is_encrypted),
                BodyForm::Compressed(compressed) if is_encrypted => {
                    (packets::stored_length(compressed.original_bytes), false)
                }
                BodyForm::Compressed(compressed) => (compressed.original_bytes, false),
            };
            let length = BodyLength {
                uncompressed,
                stored: part.size,
            };
            StoredPart {
                part,
                length,
                is_plain,
            }
        };
        let bodies = self.stored_bodies().await?.into_iter();
        Ok(bodies.zip(forms).map(describe).collect())
    }

    fn has_parts(&self) -> bool {
        match self.remote() {
            Some(remote) => remote.has_parts,
            None => self.found.row.size > 0 && self.found.first.references() == 0,
        }
    }

    async fn read_encrypted(
        &self,
        envelope: &Envelope,
        range: Range<u64>,
    ) -> Result<ObjectBody, ObjectError> {
        let (objects, client) = (&self.objects, self.client_key.as_ref());
        // Check the key here, so that even a read of an empty range requires it.
        objects.parent_key(envelope, client).await?;
        let list = self.part_list().await?;
        let (touched, range) = list.payload().touched(&range);
        let mut parts = list.payload().parts()[touched.clone()].to_vec();
        let envelopes = if self.has_parts() {
            &list.envelopes[touched]
        } else {
            std::slice::from_ref(envelope)
        };
        let (stored, runs) = plan(
            envelopes.iter().map(|envelope| envelope.plain_bytes),
            &range,
        );
        let mut keys = std::collections::BTreeMap::new();
        for run in &runs {
            let envelope = &envelopes[run.index];
            keys.insert(
                run.index,
                (objects.parent_key(envelope, client).await?, envelope.salt),
            );
        }
        if runs.is_empty() {
            return Ok(ObjectBody::empty());
        }
        for part in &mut parts {
            part.size = packets::stored_length(part.size);
        }

        let (counter, name) = (objects.clone(), self.request.name.clone());
        let forged = move || {
            tracing::error!(object = ?name.to_string(),
                "a part of an encrypted object failed its integrity check, so the download fails");
            counter.inner.forged.fetch_add(1, Ordering::Relaxed);
            ObjectError::Forged
        };
        let key = move |index| BodyKey::derive(&keys[&index].0, &keys[&index].1);
        let mut plain = decrypt(self.read_stored(parts, stored).await?, runs, key, forged).boxed();
        let first = plain.next().await.transpose()?;
        Ok(ObjectBody {
            inner: Box::pin(stream::iter(first.map(Ok)).chain(plain)),
        })
    }
}

/// The verified bytes of an object.
pub struct ObjectBody {
    inner: std::pin::Pin<Box<dyn Stream<Item = Result<Bytes, ObjectError>> + Send>>,
}

impl ObjectBody {
    fn empty() -> Self {
        Self {
            inner: Box::pin(stream::empty()),
        }
    }
}

impl Stream for ObjectBody {
    type Item = Result<Bytes, ObjectError>;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Self::Item>> {
        self.inner.as_mut().poll_next(context)
    }
}
