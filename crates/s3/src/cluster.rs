//! Buckets and objects in a cluster: a [`Store`] over the object service.
//!
//! The coordinators decide about everything that two gateways could do at the same time:
//! conditions, versions, locks, and whether an upload is complete. A setting or attribute is
//! changed in two steps: read it, and write the new value if the old one is still there. Otherwise,
//! both steps are repeated.
//!
//! Buckets that were created through the native API belong to the user [`ADMIN`].

mod attributes;
mod expiry;
mod objects;
mod uploads;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ::objects::{ObjectError, ObjectReader, Objects};
use api::reads::{Credential, FoundBucket, Read, ReadResponse};
use api::{Clock, ErrorCode, Metadata};
use async_trait::async_trait;
use domain::change::{Change, Outcome, Precondition, Refusal};
use domain::record::ObjectName;
use domain::{BucketName, LogPosition};
use futures_util::StreamExt;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::store::{
    AccessKey, Attribute, Attributes, Body, Browse, Bucket, Completion, Content, Deleted, Deletion,
    Listed, Object, ObjectLookup, ObjectPart, Page, Part, Readable, Setting, Store, Stored, Upload,
    VersionId,
};
use crate::wire::checksum::Algorithm;
use crate::wire::error::{Code, Result, S3Error};

pub use attributes::ADMIN;

/// Attempts for a change while others change the same thing. Each time, one of them succeeds.
const ATTEMPTS: usize = 20;

/// Time in which gateways learn of a new access key.
const NEWS_WITHIN: Duration = Duration::from_millis(300);

/// The buckets and objects of a cluster.
pub struct Cluster {
    objects: Objects,
    keys: watch::Receiver<Arc<Vec<Credential>>>,
    buckets: RecentBuckets,
    /// Held while settings are changed, so that the requests of one gateway do not compete.
    changing: tokio::sync::Mutex<()>,
    clock: Arc<dyn Clock>,
}

/// The most buckets that a gateway remembers. Most have less than 1 KiB of settings.
const MAX_RECENT: usize = 4096;

/// The buckets that were looked up recently.
#[derive(Default)]
struct RecentBuckets(Mutex<HashMap<BucketName, Arc<Bucket>>>);

impl RecentBuckets {
    fn get(&self, name: &BucketName) -> Option<Arc<Bucket>> {
        self.0.lock().get(name).cloned()
    }

    fn keep(&self, name: &BucketName, bucket: &Arc<Bucket>) {
        let mut buckets = self.0.lock();
        if buckets.len() >= MAX_RECENT && !buckets.contains_key(name) {
            // Those in use come back with their next request.
            buckets.clear();
        }
        buckets.insert(name.clone(), bucket.clone());
    }

    fn forget(&self, name: &BucketName) {
        self.0.lock().remove(name);
    }
}

impl Cluster {
    /// Creates the store. Access keys are kept up to date in the background.
    pub fn new(objects: Objects, meta: Arc<dyn Metadata>, clock: Arc<dyn Clock>) -> Self {
        let keys = ::objects::follow_keys(objects.views(), false, move || {
            let meta = meta.clone();
            async move {
                match meta.read(&Read::Credentials).await? {
                    ReadResponse::Credentials(keys) => Ok(keys),
                    other => Err(api::MetaError::Failed {
                        reason: format!("access keys were answered with {other:?}"),
                    }),
                }
            }
        });
        Self {
            objects,
            keys,
            buckets: RecentBuckets::default(),
            changing: tokio::sync::Mutex::default(),
            clock,
        }
    }

    /// Converts a bucket that was read, and remembers it.
    fn learn(&self, found: &FoundBucket) -> Result<Arc<Bucket>> {
        let bucket = Arc::new(attributes::bucket(found)?);
        self.buckets.keep(&found.name, &bucket);
        Ok(bucket)
    }

    /// Returns the access keys, and later changes of them.
    pub fn access_keys(&self) -> watch::Receiver<Arc<Vec<Credential>>> {
        self.keys.clone()
    }

    /// Waits until there is an access key.
    pub async fn until_keyed(&self) {
        // This cannot fail, because the sender exists as long as there is a receiver.
        self.keys
            .clone()
            .wait_for(|keys| !keys.is_empty())
            .await
            .ok();
    }

    async fn read(&self, read: Read) -> Result<ReadResponse> {
        self.objects.read_metadata(&read).await.map_err(refused)
    }

    async fn commit(&self, change: Change) -> Result<Outcome> {
        self.objects.commit(change).await.map_err(refused)
    }

    async fn found_bucket(&self, name: &BucketName) -> Result<FoundBucket> {
        match self.read(Read::Bucket(name.clone())).await? {
            ReadResponse::Bucket(Some(found)) => Ok(found),
            ReadResponse::Bucket(None) => Err(Code::NoSuchBucket.into()),
            other => Err(unexpected(&other)),
        }
    }
}

/// Returns the error for an answer that does not belong to the request.
fn unexpected(answer: &impl std::fmt::Debug) -> S3Error {
    tracing::error!(?answer, "the metadata gave an answer to another question");
    Code::InternalError.into()
}

/// Converts an error of the object service.
fn refused(error: ObjectError) -> S3Error {
    let code = match &error {
        ObjectError::Refused(Refusal::Changed) => Code::OperationAborted,
        ObjectError::Refused(Refusal::NoSuchUpload) => Code::NoSuchUpload,
        ObjectError::Refused(Refusal::PartDiffers { .. }) => Code::InvalidPart,
        error => match error.code() {
            ErrorCode::NoSuchKey => Code::NoSuchKey,
            ErrorCode::NoSuchBucket => Code::NoSuchBucket,
            ErrorCode::BucketExists => Code::BucketAlreadyExists,
            ErrorCode::BucketNotEmpty => Code::BucketNotEmpty,
            ErrorCode::PreconditionFailed => Code::PreconditionFailed,
            ErrorCode::Forbidden => Code::AccessDenied,
            ErrorCode::BodyBroken => Code::IncompleteBody,
            ErrorCode::TooSlow => Code::RequestTimeout,
            ErrorCode::TooLarge => Code::EntityTooLarge,
            ErrorCode::BadRange => Code::InvalidRange,
            ErrorCode::Full => Code::InsufficientStorage,
            ErrorCode::Busy => Code::SlowDown,
            ErrorCode::Unavailable | ErrorCode::DataUnavailable => Code::ServiceUnavailable,
            ErrorCode::Conflict => Code::OperationAborted,
            _ => Code::InternalError,
        },
    };
    match code {
        // The default text of these is better than that of the native API.
        Code::NoSuchKey | Code::PreconditionFailed | Code::BucketNotEmpty | Code::AccessDenied => {
            code.into()
        }
        _ => S3Error::new(code, error.to_string()),
    }
}

/// Converts a refusal of a change with a condition. A missing object is not a failed condition,
/// because SDKs would not find out that it is missing.
fn refused_condition(error: ObjectError, when: &Precondition) -> S3Error {
    match error {
        ObjectError::Refused(Refusal::Precondition { etag: None }) if when.if_match.is_some() => {
            Code::NoSuchKey.into()
        }
        error => refused(error),
    }
}

/// The content of a version.
struct Reader(ObjectReader);

#[async_trait]
impl Readable for Reader {
    async fn read(&self, range: Range<u64>) -> Result<Body> {
        let body = self.0.read(range).await.map_err(refused)?;
        Ok(body
            .map(|frame| frame.map_err(|error| error.to_string()))
            .boxed())
    }

    async fn parts(&self) -> Result<Vec<ObjectPart>> {
        let parts = self.0.parts().await.map_err(refused)?;
        Ok(parts.into_iter().map(attributes::object_part).collect())
    }

    fn body_for(&self, bucket: &BucketName) -> Option<LogPosition> {
        self.0.body_for(bucket)
    }
}

#[async_trait]
impl Store for Cluster {
    fn access_key(&self, id: &str) -> Option<AccessKey> {
        let keys = self.keys.borrow();
        let key = keys.iter().find(|key| key.id == id)?;
        Some(AccessKey {
            secret: key.secret.clone(),
            user: key.user.clone(),
        })
    }

    async fn until_keys_change(&self) {
        let mut keys = self.keys.clone();
        keys.mark_unchanged();
        // If there is no news, the key does not exist.
        tokio::time::timeout(NEWS_WITHIN, keys.changed()).await.ok();
    }

    fn is_user(&self, name: &str) -> bool {
        self.keys.borrow().iter().any(|key| key.user == name)
    }

    async fn buckets(&self) -> Result<Vec<(BucketName, Bucket)>> {
        let mut buckets: Vec<(BucketName, Bucket)> = Vec::new();
        loop {
            let last = buckets.last().map(|(name, _)| name.as_str().to_string());
            let read = Read::Buckets {
                after: last,
                limit: api::reads::MAX_BUCKETS,
            };
            let page = match self.read(read).await? {
                ReadResponse::Buckets(page) => page,
                other => return Err(unexpected(&other)),
            };
            if page.is_empty() {
                return Ok(buckets);
            }
            for found in page {
                buckets.push((found.name.clone(), attributes::bucket(&found)?));
            }
        }
    }

    fn recent_bucket(&self, name: &BucketName) -> Option<Arc<Bucket>> {
        self.buckets.get(name)
    }

    async fn bucket(&self, name: &BucketName) -> Result<Arc<Bucket>> {
        self.learn(&self.found_bucket(name).await?)
    }

    async fn create_bucket(
        &self,
        name: &BucketName,
        bucket: Bucket,
    ) -> Result<Option<Arc<Bucket>>> {
        let change = Change::SetBucket {
            bucket: name.clone(),
            seen: None,
            versioning: bucket.versioning,
            attributes: attributes::encode_bucket(&bucket)?,
        };
        match self.objects.commit(change).await {
            Ok(_) => Ok(None),
            Err(ObjectError::Refused(Refusal::BucketExists { .. })) => {
                self.bucket(name).await.map(Some)
            }
            Err(error) => Err(refused(error)),
        }
    }

    async fn set_bucket(&self, name: &BucketName, setting: Setting) -> Result<()> {
        let _changing = self.changing.lock().await;
        for _ in 0..ATTEMPTS {
            let found = self.found_bucket(name).await?;
            let mut bucket = attributes::bucket(&found)?;
            bucket.set(setting.clone());
            let change = Change::SetBucket {
                bucket: name.clone(),
                seen: Some(found.info.changed_at),
                versioning: bucket.versioning,
                attributes: attributes::encode_bucket(&bucket)?,
            };
            let result = self.objects.commit(change).await;
            self.buckets.forget(name);
            match result {
                Err(ObjectError::Refused(Refusal::Changed)) => {}
                result => return result.map(drop).map_err(refused),
            }
        }
        Err(Code::OperationAborted.into())
    }

    async fn delete_bucket(&self, name: &BucketName) -> Result<()> {
        let first = |what| Browse {
            what,
            prefix: Vec::new(),
            delimiter: Vec::new(),
            after: Vec::new(),
            after_place: None,
            limit: 1,
        };
        if !self
            .browse(name, &first(Listed::Versions))
            .await?
            .entries
            .is_empty()
        {
            return Err(Code::BucketNotEmpty.into());
        }
        self.abort_all(name).await?;
        let bucket = name.clone();
        self.commit(Change::DeleteBucket { bucket }).await?;
        self.buckets.forget(name);
        Ok(())
    }

    async fn put(
        &self,
        name: &ObjectName,
        attributes: Attributes,
        content: Content,
        when: Precondition,
    ) -> Result<Stored> {
        self.put_object(name, attributes, content, when).await
    }

    async fn find(
        &self,
        name: &ObjectName,
        version: Option<VersionId>,
    ) -> Result<(Arc<Bucket>, ObjectLookup)> {
        self.find_object(name, version).await
    }

    async fn set_object(
        &self,
        name: &ObjectName,
        object: &Object,
        attribute: Attribute,
    ) -> Result<()> {
        self.set_attribute(name, object, attribute).await
    }

    async fn delete(
        &self,
        bucket: &BucketName,
        user: &str,
        deletions: Vec<Deletion>,
    ) -> Result<Vec<Result<Deleted>>> {
        self.delete_objects(bucket, user, deletions).await
    }

    async fn browse(&self, bucket: &BucketName, query: &Browse) -> Result<Page> {
        let read = Read::Browse(bucket.clone(), query.clone());
        match self.read(read).await? {
            ReadResponse::Browse(listing) => attributes::page(listing),
            other => Err(unexpected(&other)),
        }
    }

    async fn begin_upload(
        &self,
        name: &ObjectName,
        initiator: &str,
        checksum: Option<(Algorithm, bool)>,
        attributes: Attributes,
    ) -> Result<String> {
        self.begin(name, initiator, checksum, attributes).await
    }

    async fn upload(&self, name: &ObjectName, id: &str) -> Result<Upload> {
        self.find_upload(name, id).await
    }

    async fn parts(&self, name: &ObjectName, id: &str) -> Result<Vec<Part>> {
        self.find_upload(name, id).await?;
        let parts = self.found_parts(id).await?;
        parts.into_iter().map(attributes::part).collect()
    }

    async fn put_part(
        &self,
        name: &ObjectName,
        id: &str,
        number: u16,
        content: Content,
    ) -> Result<Part> {
        self.store_part(name, id, number, content).await
    }

    async fn complete(&self, completion: Completion) -> Result<Stored> {
        self.join(completion).await
    }

    async fn completed(&self, name: &ObjectName, id: &str) -> Result<Option<Stored>> {
        self.joined(name, id).await
    }

    async fn abort(&self, name: &ObjectName, id: &str) -> Result<()> {
        let change = Change::AbortUpload {
            name: name.clone(),
            upload: uploads::position(id)?,
        };
        self.commit(change).await.map(drop)
    }
}
