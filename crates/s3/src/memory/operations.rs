//! The operations of a store in memory.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use api::usage::BucketUsage;
use async_trait::async_trait;
use bytes::BytesMut;
use domain::BucketName;
use domain::change::Precondition;
use domain::encryption::Encryption;
use domain::record::ObjectName;

use crate::store::{
    Attribute, Attributes, Browse, Bucket, Completion, Content, DecidedAt, Deleted, Deletion,
    Entry, Listed, ListedBucket, NewMarker, Object, ObjectLookup, ObjectPart, Opened, Page, Part,
    Setting, Store, Stored, Upload, VersionId,
};
use crate::wire::checksum::Algorithm;
use crate::wire::error::{Code, Result};

use super::{Contents, HeldUpload, Memory, collect, envelope, upload_name};

#[async_trait]
impl Store for Memory {
    async fn buckets_of(&self, owner: &str) -> Result<Vec<ListedBucket>> {
        let state = self.lock();
        let own = state
            .buckets
            .iter()
            .filter(|(_, it)| it.bucket.acl.owner == owner);
        Ok(own
            .map(|(name, it)| ListedBucket {
                name: name.clone(),
                created_ms: it.bucket.created_ms,
                location: it.bucket.location.clone(),
            })
            .collect())
    }

    async fn usage_of(&self, owner: &str) -> Result<Vec<BucketUsage>> {
        let state = self.state.lock();
        let own = state
            .buckets
            .iter()
            .filter(|(_, it)| it.bucket.acl.owner == owner);
        Ok(own.map(|(name, contents)| contents.usage(name)).collect())
    }

    fn recent_bucket(&self, _: &BucketName) -> Option<Arc<Bucket>> {
        None
    }

    async fn bucket(&self, name: &BucketName) -> Result<Arc<Bucket>> {
        Ok(Arc::new(self.lock().contents(name)?.bucket.clone()))
    }

    async fn create_bucket(
        &self,
        name: &BucketName,
        bucket: Bucket,
    ) -> Result<Option<Arc<Bucket>>> {
        let mut state = self.lock();
        if let Some(held) = state.buckets.get(name) {
            return Ok(Some(Arc::new(held.bucket.clone())));
        }
        let created_ms = (self.now_ms)();
        let contents = Contents {
            bucket: Bucket {
                created_ms,
                ..bucket
            },
            ..Contents::default()
        };
        state.buckets.insert(name.clone(), contents);
        Ok(None)
    }

    async fn set_bucket(&self, name: &BucketName, _: &Bucket, setting: Setting) -> Result<()> {
        if let Setting::Encryption(Some(default)) = &setting {
            envelope(Some(&default.encryption()))?;
        }
        let mut state = self.lock();
        state.contents_mut(name)?.bucket.set(setting);
        Ok(())
    }

    async fn delete_bucket(&self, name: &BucketName, _: DecidedAt) -> Result<()> {
        let mut state = self.lock();
        if !state.contents(name)?.keys.is_empty() {
            return Err(Code::BucketNotEmpty.into());
        }
        state.buckets.remove(name);
        Ok(())
    }

    async fn put(
        &self,
        name: &ObjectName,
        attributes: Attributes,
        content: Content,
        when: Precondition,
    ) -> Result<Stored> {
        let (bytes, summary) = collect(content).await?;
        let summary = summary.under(attributes.encryption.as_ref());
        let mut state = self.lock();
        state.contents(&name.bucket)?.check(&name.key, &when)?;
        self.store(&mut state, name, attributes, bytes, summary, Vec::new())
    }

    async fn find(
        &self,
        name: &ObjectName,
        version: Option<VersionId>,
    ) -> Result<(Arc<Bucket>, ObjectLookup)> {
        let state = self.lock();
        let contents = state.contents(&name.bucket)?;
        let held = match version {
            None => contents.current(&name.key),
            Some(version) => contents.version(&name.key, version),
        };
        let found = match held {
            None => ObjectLookup::Nothing,
            Some(held) => match &held.object {
                Some((object, content)) => ObjectLookup::Object(Box::new(Opened {
                    object: object.clone(),
                    content: Arc::new(content.clone()),
                })),
                None => ObjectLookup::Marker {
                    version: held.version,
                    modified_ms: held.modified_ms,
                },
            },
        };
        Ok((Arc::new(contents.bucket.clone()), found))
    }

    async fn set_object(
        &self,
        name: &ObjectName,
        object: &Object,
        attribute: Attribute,
        _: DecidedAt,
    ) -> Result<()> {
        let mut state = self.lock();
        let versions = state
            .contents_mut(&name.bucket)?
            .keys
            .get_mut(name.key.as_bytes());
        let held = versions.and_then(|versions| {
            versions
                .iter_mut()
                .find(|held| held.number == object.number)
        });
        let (object, _) = held
            .and_then(|held| held.object.as_mut())
            .ok_or(Code::NoSuchKey)?;
        object.attributes.set(attribute, (self.now_ms)())
    }

    async fn delete(
        &self,
        bucket: &BucketName,
        marker: NewMarker,
        deletions: Vec<Deletion>,
        _: DecidedAt,
    ) -> Result<Vec<Result<Deleted>>> {
        let mut state = self.lock();
        let now_ms = (self.now_ms)();
        // A key that is named twice gets one delete marker.
        let number = state.next();
        let delete = |deletion: &Deletion| {
            let contents = state.contents_mut(bucket)?;
            contents.delete(number, now_ms, &marker, deletion)
        };
        Ok(deletions.iter().map(delete).collect())
    }

    async fn browse(&self, bucket: &BucketName, query: &Browse) -> Result<Page> {
        let state = self.lock();
        let mut page = Page::default();
        for entry in state.contents(bucket)?.entries(query.what) {
            if !entry.name().starts_with(&query.prefix) {
                continue;
            }
            let entry = match query.group_of(entry.name()) {
                Some(group) => Entry::Group(group.to_vec()),
                None => entry,
            };
            let is_old = match entry.name().cmp(&query.after) {
                Ordering::Less => true,
                Ordering::Equal => match (entry.place(), query.after_place) {
                    (Some(place), Some(after)) if query.what == Listed::Uploads => place <= after,
                    (Some(place), Some(after)) => place >= after,
                    _ => true,
                },
                Ordering::Greater => false,
            };
            let is_same_group = page.entries.last().is_some_and(|last| {
                matches!((last, &entry), (Entry::Group(last), Entry::Group(group)) if last == group)
            });
            if is_old || is_same_group {
                continue;
            }
            if page.entries.len() == query.limit {
                page.more = query.limit > 0;
                break;
            }
            page.entries.push(entry);
        }
        Ok(page)
    }

    async fn begin_upload(
        &self,
        name: &ObjectName,
        initiator: &str,
        checksum: Option<(Algorithm, bool)>,
        attributes: Attributes,
    ) -> Result<String> {
        let mut state = self.lock();
        let id = format!("u{:016x}", state.next());
        let upload = Upload {
            id: id.clone(),
            begun_ms: (self.now_ms)(),
            initiator: initiator.to_string(),
            checksum,
            envelope: envelope(attributes.encryption.as_ref())?,
            attributes,
        };
        let contents = state.contents_mut(&name.bucket)?;
        let held = HeldUpload {
            upload,
            parts: BTreeMap::new(),
        };
        contents.uploads.insert(upload_name(name, &id), held);
        Ok(id)
    }

    async fn upload(&self, name: &ObjectName, id: &str) -> Result<Upload> {
        let state = self.lock();
        let held = state.contents(&name.bucket)?.upload(name, id)?;
        Ok(held.upload.clone())
    }

    async fn parts(&self, name: &ObjectName, id: &str) -> Result<Vec<Part>> {
        let state = self.lock();
        let held = state.contents(&name.bucket)?.upload(name, id)?;
        Ok(held.parts.values().map(|(part, _)| part.clone()).collect())
    }

    async fn put_part(
        &self,
        name: &ObjectName,
        id: &str,
        number: u16,
        content: Content,
        encryption: Option<&Encryption>,
        _: DecidedAt,
    ) -> Result<Part> {
        let (bytes, summary) = collect(content).await?;
        let summary = summary.under(encryption);
        let mut state = self.lock();
        let uploads = &mut state.contents_mut(&name.bucket)?.uploads;
        let held = uploads
            .get_mut(&upload_name(name, id))
            .ok_or(Code::NoSuchUpload)?;
        let part = Part {
            number,
            size: bytes.len() as u64,
            etag: summary.etag,
            checksum: summary.checksum,
            modified_ms: (self.now_ms)(),
        };
        held.parts.insert(number, (part.clone(), bytes));
        Ok(part)
    }

    async fn complete(&self, completion: Completion) -> Result<Stored> {
        let mut state = self.lock();
        let name = &completion.name;
        let key = upload_name(name, &completion.id);
        let contents = state.contents_mut(&name.bucket)?;
        let held = contents.uploads.get(&key).ok_or(Code::NoSuchUpload)?;
        let mut bytes = BytesMut::new();
        let mut parts = Vec::new();
        for (number, etag) in &completion.parts {
            let part = held
                .parts
                .get(number)
                .filter(|(part, _)| part.etag == *etag);
            let (part, data) = part.ok_or(Code::InvalidPart)?;
            bytes.extend_from_slice(data);
            parts.push(ObjectPart {
                size: part.size,
                checksum: part.checksum.clone(),
            });
        }
        let mut attributes = held.upload.attributes.clone();
        attributes.source.clone_from(&completion.source);
        contents.check(&name.key, &completion.when)?;
        contents.uploads.remove(&key);
        let summary = completion.summary.clone();
        let stored = self.store(&mut state, name, attributes, bytes.freeze(), summary, parts)?;
        let contents = state.contents_mut(&name.bucket)?;
        contents.completed.insert(key, stored.clone());
        Ok(stored)
    }

    async fn completed(&self, name: &ObjectName, id: &str) -> Result<Option<Stored>> {
        let state = self.lock();
        let completed = &state.contents(&name.bucket)?.completed;
        Ok(completed.get(&upload_name(name, id)).cloned())
    }

    async fn abort(&self, name: &ObjectName, id: &str, _: DecidedAt) -> Result<()> {
        let mut state = self.lock();
        let uploads = &mut state.contents_mut(&name.bucket)?.uploads;
        let removed = uploads.remove(&upload_name(name, id));
        removed.map(drop).ok_or_else(|| Code::NoSuchUpload.into())
    }
}
