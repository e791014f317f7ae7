//! Buckets and objects in a cluster: a [`Store`] over the object service.
//!
//! The coordinators decide about everything that two gateways could do at the same time:
//! conditions, versions, locks, and whether an upload is complete. Each change names the settings
//! of the bucket with which it was allowed, and fails if they have changed (see
//! [`domain::change::guarded`]). The front then repeats the request from the check of its rights.
//!
//! Buckets that were created through the native API belong to the user [`ADMIN`].

mod attributes;
mod expiry;
mod feeds;
mod identities;
mod notify;
mod objects;
mod uploads;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use ::objects::encryption::KeyError;
use ::objects::{ObjectError, ObjectReader, Objects};
use api::reads::{ClusterFacts, Credential, FoundBucket, Read, ReadResponse};
use api::usage::BucketUsage;
use api::{Clock, Entropy, ErrorCode, Metadata};
use async_trait::async_trait;
use domain::change::guarded::BucketChange;
use domain::change::{Change, Outcome, Precondition, Refusal};
use domain::encryption::{BucketEncryption, ClientKey, Encryption, Envelope};
use domain::feed::Problem;
use domain::level::ENFORCING_LEVEL;
use domain::record::ObjectName;
use domain::{BucketName, LogPosition};
use futures_util::StreamExt;
use parking_lot::Mutex;
use tokio::sync::watch;

use self::attributes::Outline;
pub use self::notify::Notifier;
use crate::store::{
    Attribute, Attributes, Body, Browse, Bucket, Completion, Content, DecidedAt, Deleted, Deletion,
    Feeds, Listed, ListedBucket, NewMarker, Object, ObjectLookup, ObjectPart, Page, Part, Readable,
    Setting, Store, Stored, Upload, VersionId,
};
use crate::wire::checksum::Algorithm;
use crate::wire::error::{Code, Result, S3Error};

pub use crate::iam::ADMIN;

/// The buckets and objects of a cluster.
pub struct Cluster {
    objects: Objects,
    keys: watch::Receiver<Arc<Vec<Credential>>>,
    directory: Arc<identities::Followed>,
    buckets: RecentBuckets,
    /// The revision of the keys when `buckets` was last emptied.
    keys_revision: AtomicU64,
    /// The level that the metadata is known to have.
    level: AtomicU32,
    /// Whether all gateways were seen to have [`ENFORCING_LEVEL`].
    are_gateways_new: AtomicBool,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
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
    pub fn new(
        objects: Objects,
        meta: Arc<dyn Metadata>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Self {
        let directory = identities::Followed::start(meta.clone(), objects.views());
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
            directory,
            buckets: RecentBuckets::default(),
            keys_revision: AtomicU64::new(0),
            level: AtomicU32::new(0),
            are_gateways_new: AtomicBool::new(false),
            clock,
            entropy,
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

    /// Returns an envelope without a length. Fails if its key cannot be used.
    async fn new_envelope(&self, encryption: Option<&Encryption>) -> Result<Option<Envelope>> {
        match encryption {
            Some(it) => Ok(Some(
                self.objects.new_envelope(it).await.map_err(refused)?.0,
            )),
            None => Ok(None),
        }
    }

    async fn facts(&self) -> Result<ClusterFacts> {
        match self.read(Read::Cluster).await? {
            ReadResponse::Cluster(facts) => Ok(facts),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns whether the state machine knows guards and default retentions. It does unless an
    /// upgrade of the coordinators is under way.
    async fn is_enforced(&self) -> Result<bool> {
        self.has_level(ENFORCING_LEVEL).await
    }

    async fn has_level(&self, level: u32) -> Result<bool> {
        if self.level.load(Ordering::Relaxed) < level {
            self.level
                .fetch_max(self.facts().await?.level, Ordering::Relaxed);
        }
        Ok(self.level.load(Ordering::Relaxed) >= level)
    }

    /// Returns whether all gateways know upload ids with a secret.
    async fn are_gateways_new(&self) -> Result<bool> {
        if !self.are_gateways_new.load(Ordering::Relaxed) {
            let are_new = self.facts().await?.gateway_level >= ENFORCING_LEVEL;
            self.are_gateways_new.fetch_or(are_new, Ordering::Relaxed);
        }
        Ok(self.are_gateways_new.load(Ordering::Relaxed))
    }

    /// Returns the guard for a change. Without guards in the state machine, the gateway compares
    /// the settings itself, which leaves only a moment in which they can change.
    async fn guard(&self, bucket: &BucketName, decided_at: DecidedAt) -> Result<DecidedAt> {
        if decided_at.is_none() || self.is_enforced().await? {
            return Ok(decided_at);
        }
        if self.bucket(bucket).await?.changed_at != decided_at {
            return Err(Code::OperationAborted.into());
        }
        Ok(None)
    }

    async fn commit(&self, change: BucketChange, decided_at: DecidedAt) -> Result<Outcome> {
        let settings = self.guard(change.bucket(), decided_at).await?;
        let change = change.guarded_by(settings);
        self.objects.commit(change).await.map_err(refused)
    }

    /// Returns the buckets that belong to `user`, or name this user in their policy or ACL.
    pub async fn buckets_naming(&self, user: &str) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let mut page = self.buckets_after(None).await?;
        while !page.is_empty() {
            for found in &page {
                let bucket = attributes::bucket(found)?;
                if bucket.acl.names(user) || bucket.policy.is_some_and(|it| it.names(user)) {
                    names.push(found.name.to_string());
                }
            }
            page = self.buckets_after(page.last()).await?;
        }
        Ok(names)
    }

    /// Returns the next buckets with their encoded settings. Empty after the last one.
    async fn buckets_after(&self, last: Option<&FoundBucket>) -> Result<Vec<FoundBucket>> {
        let read = Read::Buckets {
            after: last.map(|found| found.name.as_str().to_string()),
            limit: api::reads::MAX_BUCKETS,
        };
        match self.read(read).await? {
            ReadResponse::Buckets(page) => Ok(page),
            other => Err(unexpected(&other)),
        }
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
    error.log();
    let code = match &error {
        ObjectError::Refused(Refusal::Changed) => Code::OperationAborted,
        ObjectError::Refused(Refusal::NotEncrypted) => Code::InvalidRequest,
        ObjectError::Key(KeyError::Disabled(_)) => {
            return S3Error::new(Code::AccessDenied, error.to_string());
        }
        ObjectError::Key(KeyError::Unknown(_) | KeyError::OfClient) => Code::InvalidArgument,
        ObjectError::Refused(Refusal::Feed { problem, why }) => {
            let code = match problem {
                Problem::Missing => Code::NoSuchFeed,
                Problem::Gone => Code::ChangesGone,
                Problem::Full => Code::QuotaExceeded,
                Problem::KeepsData => Code::BucketNotEmpty,
                Problem::NotOwner => Code::AccessDenied,
                Problem::Invalid => Code::InvalidArgument,
                Problem::OldGateway => Code::ServiceUnavailable,
            };
            return S3Error::new(code, why.clone());
        }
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
            ErrorCode::QuotaExceeded => Code::QuotaExceeded,
            ErrorCode::TooManyBuckets => Code::TooManyBuckets,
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

    async fn body_for(
        &self,
        bucket: &BucketName,
        encryption: Option<&Encryption>,
    ) -> Result<Option<LogPosition>> {
        self.0.body_for(bucket, encryption).await.map_err(refused)
    }

    fn envelope(&self) -> Option<&Envelope> {
        self.0.envelope()
    }

    fn with_key(&self, key: ClientKey) -> Arc<dyn Readable> {
        Arc::new(Self(self.0.with_key(key)))
    }
}

#[async_trait]
impl Store for Cluster {
    async fn buckets_of(&self, owner: &str) -> Result<Vec<ListedBucket>> {
        let mut own = Vec::new();
        let mut page = self.buckets_after(None).await?;
        while !page.is_empty() {
            own.extend(page.iter().filter_map(|found| {
                let outline = Outline::of(found);
                (outline.acl.owner == owner).then(|| ListedBucket {
                    name: found.name.clone(),
                    created_ms: found.row.created_ms,
                    location: outline.location,
                })
            }));
            page = self.buckets_after(page.last()).await?;
        }
        Ok(own)
    }

    async fn usage_of(&self, owner: &str) -> Result<Vec<BucketUsage>> {
        let (mut own, mut after) = (Vec::new(), None);
        loop {
            let page = match self.read(Read::Usage(after)).await? {
                ReadResponse::Usage(page) => page,
                other => return Err(unexpected(&other)),
            };
            let last = page.get(api::metadata::MAX_BUCKETS - 1);
            after = last.map(|(name, _)| name.to_string());
            let rows = page.into_iter().filter(|(_, row)| row.owner == owner);
            own.extend(rows.map(|(name, row)| BucketUsage::of(&name, row)));
            if after.is_none() {
                return Ok(own);
            }
        }
    }

    fn recent_bucket(&self, name: &BucketName) -> Option<Arc<Bucket>> {
        // A new default encryption raises the revision. The commit of a put with older settings
        // would be refused, but its plaintext would have reached the disks by then.
        let revision = self.objects.view().keys_revision;
        if self.keys_revision.swap(revision, Ordering::Relaxed) != revision {
            self.buckets.0.lock().clear();
        }
        self.buckets.get(name)
    }

    async fn bucket(&self, name: &BucketName) -> Result<Arc<Bucket>> {
        self.learn(&self.found_bucket(name).await?)
    }

    async fn create_bucket(
        &self,
        name: &BucketName,
        mut bucket: Bucket,
    ) -> Result<Option<Arc<Bucket>>> {
        if self.objects.encrypts_new(name) {
            self.new_envelope(Some(&Encryption::Managed)).await?;
            bucket.encryption = Some(BucketEncryption::default());
        }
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

    async fn set_bucket(&self, name: &BucketName, seen: &Bucket, setting: Setting) -> Result<()> {
        if let Setting::Encryption(Some(default)) = &setting {
            // Once the key exists, all coordinators and gateways obey the default.
            self.new_envelope(Some(&default.encryption())).await?;
        }
        let mut bucket = seen.clone();
        bucket.set(setting);
        let change = Change::SetBucket {
            bucket: name.clone(),
            seen: Some(seen.changed_at.unwrap_or_default()),
            versioning: bucket.versioning,
            attributes: attributes::encode_bucket(&bucket)?,
        };
        let result = self.objects.commit(change).await;
        self.buckets.forget(name);
        result.map(drop).map_err(refused)
    }

    async fn delete_bucket(&self, name: &BucketName, decided_at: DecidedAt) -> Result<()> {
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
        self.abort_all(name, decided_at).await?;
        let bucket = name.clone();
        self.commit(BucketChange::DeleteBucket { bucket }, decided_at)
            .await?;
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
        decided_at: DecidedAt,
    ) -> Result<()> {
        self.set_attribute(name, object, attribute, decided_at)
            .await
    }

    async fn delete(
        &self,
        bucket: &BucketName,
        marker: NewMarker,
        deletions: Vec<Deletion>,
        decided_at: DecidedAt,
    ) -> Result<Vec<Result<Deleted>>> {
        self.delete_objects(bucket, marker, deletions, decided_at)
            .await
    }

    async fn browse(&self, bucket: &BucketName, query: &Browse) -> Result<Page> {
        let read = Read::Browse(bucket.clone(), query.clone());
        match self.read(read).await? {
            ReadResponse::Browse(listing) => attributes::page(listing),
            other => Err(unexpected(&other)),
        }
    }

    fn feeds(&self) -> Result<&dyn Feeds> {
        Ok(self)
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
        encryption: Option<&Encryption>,
        decided_at: DecidedAt,
    ) -> Result<Part> {
        self.store_part(name, id, number, content, encryption, decided_at)
            .await
    }

    async fn complete(&self, completion: Completion) -> Result<Stored> {
        self.join(completion).await
    }

    async fn completed(&self, name: &ObjectName, id: &str) -> Result<Option<Stored>> {
        self.joined(name, id).await
    }

    async fn abort(&self, name: &ObjectName, id: &str, decided_at: DecidedAt) -> Result<()> {
        let change = BucketChange::AbortUpload {
            name: name.clone(),
            upload: uploads::position(id)?,
        };
        self.commit(change, decided_at).await.map(drop)
    }
}
