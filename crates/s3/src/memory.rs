//! A store in memory: the model of what S3 promises.
//!
//! Everything happens under one lock, in the most direct way. So it is easy to see that the code is
//! right, and other implementations can be compared with it. It is for tests only.

mod identities;
mod operations;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use api::usage::{BucketUsage, QuotaJson};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use domain::change::Precondition;
use domain::encryption::{Cipher, ClientKey, DEFAULT_KEY, Encryption, Envelope, Parent};
use domain::record::ObjectName;
use domain::{BucketName, LogPosition, ObjectKey};
use futures_util::StreamExt;
use parking_lot::{Mutex, MutexGuard};

use crate::store::{
    AccessKey, Attributes, Body, Bucket, Content, Deleted, Deletion, Entry, Listed, NewMarker,
    Object, ObjectPart, Part, Readable, SourceMark, Stored, Summary, Upload, VersionId, Versioning,
};
use crate::wire::error::{Code, Result, S3Error};
use crate::wire::lifecycle::{self, Due, Seen};

/// A store in memory.
pub struct Memory {
    keys: BTreeMap<String, AccessKey>,
    identities: Mutex<identities::Held>,
    now_ms: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// The length of a day for lifecycle rules, in milliseconds.
    day_ms: u64,
    state: Mutex<MemoryState>,
}

#[derive(Default)]
struct MemoryState {
    /// The last number that was given to a version or an upload.
    last: u64,
    buckets: BTreeMap<BucketName, Contents>,
}

#[derive(Default)]
struct Contents {
    bucket: Bucket,
    /// The versions of each key, newest first.
    keys: BTreeMap<Vec<u8>, Vec<Held>>,
    /// Uploads by key and id.
    uploads: BTreeMap<UploadName, HeldUpload>,
    /// The results of uploads that were completed.
    completed: BTreeMap<UploadName, Stored>,
}

impl Contents {
    fn usage(&self, name: &BucketName) -> BucketUsage {
        let objects = self.keys.values().flatten().flat_map(|held| &held.object);
        let parts = self.uploads.values().flat_map(|held| held.parts.values());
        let upload_bytes: u64 = parts.map(|(part, _)| part.size).sum();
        BucketUsage {
            bucket: name.to_string(),
            owner: self.bucket.acl.owner.clone(),
            is_counted: true,
            objects: objects.clone().count() as u64,
            bytes: upload_bytes + objects.map(|(object, _)| object.size).sum::<u64>(),
            upload_bytes,
            quota: QuotaJson::default(),
            history_bytes: None,
        }
    }
}

/// A key and the id of an upload.
type UploadName = (Vec<u8>, String);

fn upload_name(name: &ObjectName, id: &str) -> UploadName {
    (name.key.as_bytes().to_vec(), id.to_string())
}

/// The content of an object.
#[derive(Clone)]
struct HeldBytes {
    bytes: Bytes,
    parts: Vec<ObjectPart>,
    envelope: Option<Envelope>,
}

#[async_trait]
impl Readable for HeldBytes {
    async fn read(&self, range: Range<u64>) -> Result<Body> {
        let part = self.bytes.slice(range.start as usize..range.end as usize);
        Ok(futures_util::stream::iter([Ok(part)]).boxed())
    }

    async fn parts(&self) -> Result<Vec<ObjectPart>> {
        Ok(self.parts.clone())
    }

    async fn body_for(
        &self,
        _: &BucketName,
        _: Option<&Encryption>,
    ) -> Result<Option<LogPosition>> {
        Ok(None)
    }

    fn envelope(&self) -> Option<&Envelope> {
        self.envelope.as_ref()
    }

    fn with_key(&self, _: ClientKey) -> Arc<dyn Readable> {
        Arc::new(self.clone())
    }
}

/// Returns an envelope that only tells the kind and checks a client's key. The bytes stay plain,
/// and the only named key is the default one.
fn envelope(encryption: Option<&Encryption>) -> Result<Option<Envelope>> {
    let salt = [0; 32];
    let named = |is_kms| Parent::Named {
        name: DEFAULT_KEY.into(),
        version: 1,
        is_kms,
    };
    let parent = match encryption {
        None => return Ok(None),
        Some(Encryption::Managed) => named(false),
        Some(Encryption::Named(name)) if name == DEFAULT_KEY => named(true),
        Some(Encryption::Named(_)) => return Err(Code::InvalidArgument.into()),
        Some(Encryption::Client(key)) => Parent::Client {
            check: key.check(&salt),
        },
    };
    Ok(Some(Envelope {
        cipher: Cipher::AesGcmPackets,
        parent,
        salt,
        plain_bytes: 0,
    }))
}

/// A version.
#[derive(Clone)]
struct Held {
    version: VersionId,
    /// The number of the change that wrote it.
    number: u64,
    modified_ms: u64,
    /// The user who wrote it.
    owner: String,
    /// The source mark of a delete marker.
    source: Option<SourceMark>,
    /// `None` for a delete marker.
    object: Option<(Object, HeldBytes)>,
}

impl Held {
    fn seen(&self) -> Seen<'_> {
        let object = self.object.as_ref().map(|(object, _)| object);
        Seen {
            modified_ms: self.modified_ms,
            size: object.map(|object| object.size),
            tags: object.map_or(&[], |object| &object.attributes.tags),
        }
    }
}

struct HeldUpload {
    upload: Upload,
    parts: BTreeMap<u16, (Part, Bytes)>,
}

impl Memory {
    /// Creates an empty store with these access keys. `now_ms` returns the wall clock.
    pub fn new(
        keys: impl IntoIterator<Item = (String, AccessKey)>,
        now_ms: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        Self {
            keys: keys.into_iter().collect(),
            identities: Mutex::default(),
            now_ms: Arc::new(now_ms),
            day_ms: lifecycle::DAY_MS,
            state: Mutex::default(),
        }
    }

    /// Changes the length of a day for lifecycle rules.
    pub fn with_day(self, day_ms: u64) -> Self {
        Self { day_ms, ..self }
    }

    /// Returns the state as of now: what lifecycle rules delete is gone.
    fn lock(&self) -> MutexGuard<'_, MemoryState> {
        let mut state = self.state.lock();
        let now_ms = (self.now_ms)();
        let number = state.next();
        for contents in state.buckets.values_mut() {
            if !contents.bucket.lifecycle.is_empty() {
                contents.expire(number, now_ms, self.day_ms);
            }
        }
        state
    }
}

/// Returns the bytes and the summary of the content.
async fn collect(content: Content) -> Result<(Bytes, Summary)> {
    match content {
        Content::New(incoming) => {
            let bytes = all(incoming.bytes).await?;
            Ok((bytes, (incoming.summary)()))
        }
        Content::Copy { source, range } => {
            let object = source.object;
            let wanted = range.clone().unwrap_or(0..object.size);
            let bytes = all(source.content.read(wanted).await?).await?;
            let summary = match range {
                None => Summary {
                    etag: object.etag,
                    checksum: object.checksum,
                },
                Some(_) => Summary {
                    etag: digest(&bytes),
                    checksum: None,
                },
            };
            Ok((bytes, summary))
        }
    }
}

async fn all(mut frames: Body) -> Result<Bytes> {
    let mut bytes = BytesMut::new();
    while let Some(frame) = frames.next().await {
        let frame = frame.map_err(|why| S3Error::new(Code::IncompleteBody, why))?;
        bytes.extend_from_slice(&frame);
    }
    Ok(bytes.freeze())
}

/// Returns the MD5 of `bytes`.
fn digest(bytes: &[u8]) -> String {
    use md5::Digest;
    domain::id::hex(&md5::Md5::digest(bytes))
}

impl MemoryState {
    fn contents(&self, bucket: &BucketName) -> Result<&Contents> {
        self.buckets
            .get(bucket)
            .ok_or_else(|| Code::NoSuchBucket.into())
    }

    fn contents_mut(&mut self, bucket: &BucketName) -> Result<&mut Contents> {
        self.buckets
            .get_mut(bucket)
            .ok_or_else(|| Code::NoSuchBucket.into())
    }

    fn next(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Writes a version of a key, and removes those that it replaces. Returns its id.
    fn write(&mut self, name: &ObjectName, mut held: Held) -> Result<VersionId> {
        let number = self.next();
        let contents = self.contents_mut(&name.bucket)?;
        let versions = contents
            .keys
            .entry(name.key.as_bytes().to_vec())
            .or_default();
        held.version = match contents.bucket.versioning {
            Versioning::Enabled => VersionId::Number(number),
            Versioning::Never | Versioning::Suspended => {
                versions.retain(|held| held.version != VersionId::Null);
                VersionId::Null
            }
        };
        let version = held.version;
        held.number = number;
        if let Some((object, _)) = &mut held.object {
            object.version = version;
            object.number = number;
        }
        versions.insert(0, held);
        Ok(version)
    }
}

impl Contents {
    fn version(&self, key: &ObjectKey, version: VersionId) -> Option<&Held> {
        let versions = self.keys.get(key.as_bytes())?;
        versions.iter().find(|held| held.version == version)
    }

    fn upload(&self, name: &ObjectName, id: &str) -> Result<&HeldUpload> {
        let held = self.uploads.get(&upload_name(name, id));
        held.ok_or_else(|| Code::NoSuchUpload.into())
    }

    fn current(&self, key: &ObjectKey) -> Option<&Held> {
        self.keys.get(key.as_bytes())?.first()
    }

    fn check(&self, key: &ObjectKey, when: &Precondition) -> Result<()> {
        let object = self.current(key).and_then(|held| held.object.as_ref());
        let etag = object.map(|(object, _)| object.etag.as_str());
        if when.holds(etag) {
            return Ok(());
        }
        let is_missing = etag.is_none() && when.if_match.is_some();
        Err(if is_missing {
            Code::NoSuchKey.into()
        } else {
            Code::PreconditionFailed.into()
        })
    }

    /// Deletes an object or a version. `number` is that of the change.
    fn delete(
        &mut self,
        number: u64,
        now_ms: u64,
        marker: &NewMarker,
        deletion: &Deletion,
    ) -> Result<Deleted> {
        self.check_deletion(deletion)?;
        let key = deletion.key.as_bytes();
        let Some(version) = deletion.version else {
            let versions = self.keys.entry(key.to_vec()).or_default();
            let version = match self.bucket.versioning {
                Versioning::Never => {
                    self.keys.remove(key);
                    return Ok(Deleted {
                        version: None,
                        is_marker: false,
                    });
                }
                Versioning::Enabled => VersionId::Number(number),
                Versioning::Suspended => {
                    versions.retain(|held| held.version != VersionId::Null);
                    VersionId::Null
                }
            };
            let marker = Held {
                version,
                number,
                modified_ms: now_ms,
                owner: marker.owner.clone(),
                source: marker.source.clone(),
                object: None,
            };
            versions.retain(|held| held.number != number);
            versions.insert(0, marker);
            return Ok(Deleted {
                version: Some(version),
                is_marker: true,
            });
        };

        let Some(versions) = self.keys.get_mut(key) else {
            return Ok(Deleted {
                version: Some(version),
                is_marker: false,
            });
        };
        let removed = versions.iter().position(|held| held.version == version);
        if let Some((object, _)) = removed.and_then(|at| versions[at].object.as_ref()) {
            let lock = &object.attributes.lock;
            lock.allow_delete(now_ms, deletion.bypass)?;
        }
        let removed = removed.map(|at| versions.remove(at));
        if versions.is_empty() {
            self.keys.remove(key);
        }
        Ok(Deleted {
            version: Some(version),
            is_marker: removed.is_some_and(|held| held.object.is_none()),
        })
    }

    fn check_deletion(&self, deletion: &Deletion) -> Result<()> {
        let found = match deletion.version {
            None => self.current(&deletion.key),
            Some(version) => self.version(&deletion.key, version),
        };
        if deletion.seen.is_some() && deletion.seen != found.map(|it| LogPosition(it.number)) {
            return Err(Code::OperationAborted.into());
        }
        let Some(version) = deletion.version else {
            return self.check(&deletion.key, &deletion.when);
        };
        let held = self.version(&deletion.key, version);
        let etag = held.and_then(|held| Some(held.object.as_ref()?.0.etag.as_str()));
        if deletion.when.holds(etag) {
            Ok(())
        } else {
            Err(Code::PreconditionFailed.into())
        }
    }

    /// Does what the lifecycle rules say.
    fn expire(&mut self, number: u64, now_ms: u64, day_ms: u64) {
        let rules = self.bucket.lifecycle.clone();
        let now = lifecycle::Now {
            ms: now_ms,
            date_ms: now_ms,
            day_ms,
        };
        for (key, versions) in std::mem::take(&mut self.keys) {
            let seen: Vec<Seen<'_>> = versions.iter().map(Held::seen).collect();
            let mut due = lifecycle::due(&rules, &key, &seen, 0, now);
            self.keys.insert(key.clone(), versions);
            // From the oldest version, so that the indexes stay right.
            while let Some(due) = due.pop() {
                let version = match due {
                    Due::Object => None,
                    Due::Version(at) => self.keys.get(&key).map(|versions| versions[at].version),
                };
                let Ok(key) = ObjectKey::parse(&key) else {
                    continue;
                };
                let deletion = Deletion {
                    key,
                    version,
                    when: Precondition::default(),
                    seen: None,
                    bypass: false,
                };
                // A locked version stays until its lock ends.
                self.delete(number, now_ms, &NewMarker::default(), &deletion)
                    .ok();
            }
        }
        self.uploads.retain(|(key, _), held| {
            !lifecycle::aborts(&rules, key, held.upload.begun_ms, now_ms, day_ms)
        });
    }

    /// Returns all entries of a list, without groups and limits.
    fn entries(&self, what: Listed) -> Vec<Entry> {
        if what == Listed::Uploads {
            let uploads = self.uploads.iter();
            return uploads
                .map(|((key, _), held)| Entry::Upload {
                    key: key.clone(),
                    upload: Box::new(held.upload.clone()),
                })
                .collect();
        }
        let mut entries = Vec::new();
        for (key, versions) in &self.keys {
            let shown = if what == Listed::Current {
                1
            } else {
                versions.len()
            };
            for (at, held) in versions.iter().take(shown).enumerate() {
                let is_latest = at == 0;
                match &held.object {
                    Some((object, _)) => entries.push(Entry::Object {
                        key: key.clone(),
                        object: Box::new(object.clone()),
                        is_latest,
                    }),
                    None if what == Listed::Current => {}
                    None => entries.push(Entry::Marker {
                        key: key.clone(),
                        version: held.version,
                        number: held.number,
                        modified_ms: held.modified_ms,
                        owner: held.owner.clone(),
                        source: held.source.clone(),
                        is_latest,
                    }),
                }
            }
        }
        entries
    }
}

impl Memory {
    /// Writes a version, after all checks.
    fn store(
        &self,
        state: &mut MemoryState,
        name: &ObjectName,
        mut attributes: Attributes,
        bytes: Bytes,
        summary: Summary,
        parts: Vec<ObjectPart>,
    ) -> Result<Stored> {
        let modified_ms = (self.now_ms)();
        let size = bytes.len() as u64;
        let bucket = &state.contents(&name.bucket)?.bucket;
        attributes.lock.add_default(bucket.lock, modified_ms);
        let envelope = envelope(attributes.encryption.take().as_ref())?;
        // The id and the number follow when it is written.
        let object = Object {
            version: VersionId::Null,
            number: 0,
            size,
            etag: summary.etag.clone(),
            checksum: summary.checksum.clone(),
            modified_ms,
            attributes,
        };
        let held = Held {
            source: None,
            version: VersionId::Null,
            number: 0,
            modified_ms,
            owner: object.attributes.acl.owner.clone(),
            object: Some((
                object,
                HeldBytes {
                    bytes,
                    parts,
                    envelope,
                },
            )),
        };
        Ok(Stored {
            version: state.write(name, held)?,
            size,
            modified_ms,
            etag: summary.etag,
            checksum: summary.checksum,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Attribute, Incoming, ObjectLookup, Store};

    /// Returns a body with these bytes.
    fn content(bytes: &'static [u8]) -> Content {
        Content::New(Incoming {
            length: None,
            bytes: futures_util::stream::iter([Ok(Bytes::from_static(bytes))]).boxed(),
            summary: Box::new(Summary::default),
        })
    }

    #[tokio::test]
    async fn a_replaced_version_stays_readable_and_cannot_be_changed() {
        let store = Memory::new([], || 0);
        let name = ObjectName {
            bucket: BucketName::parse("docs").unwrap(),
            key: ObjectKey::parse(b"a").unwrap(),
        };
        let bucket = Bucket::default();
        store.create_bucket(&name.bucket, bucket).await.unwrap();
        let put = |bytes| {
            store.put(
                &name,
                Attributes::default(),
                content(bytes),
                Precondition::default(),
            )
        };
        put(b"old").await.unwrap();
        let (_, ObjectLookup::Object(old)) = store.find(&name, None).await.unwrap() else {
            panic!("the object is missing");
        };
        put(b"new").await.unwrap();

        let bytes = all(old.content.read(0..3).await.unwrap()).await.unwrap();
        assert_eq!(bytes, "old");
        let held = Attribute::LegalHold(true);
        let changed = store.set_object(&name, &old.object, held, None).await;
        assert_eq!(changed, Err(Code::NoSuchKey.into()));
    }
}
