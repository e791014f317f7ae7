//! Buckets and their settings in a cluster.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ::objects::ObjectError;
use admin_api::buckets::usage::BucketUsage;
use api::Query;
use api::reads::FoundBucket;
use domain::BucketName;
use domain::change::{Change, Outcome, Refusal};
use domain::encryption::{BucketEncryption, Encryption};
use platform::sync::Mutex;
use s3_wire::error::{Code, Result, S3Error};

use super::attributes::{self, Outline};
use super::{Store, refused};
use crate::model::{Bucket, DecidedAt, ListedBucket, Setting};

/// Maximum number of buckets that a gateway remembers. Most have less than 1 KiB of settings.
const MAX_RECENT: usize = 4096;

/// A page of a list of buckets.
#[derive(Clone, Copy)]
pub struct BucketRange<'a> {
    /// The text with which the names begin.
    pub prefix: &'a str,
    /// The last name of the previous page, or an empty text.
    pub after: &'a str,
    /// Maximum number of buckets, at least 1.
    pub limit: usize,
}

/// Returns a text such that exactly the bucket names from `name` on sort behind it.
fn just_before(name: &str) -> String {
    let mut text = name.to_string();
    let lower = text.pop().and_then(|last| ('\0'..last).next_back());
    text.extend(lower.into_iter().flat_map(|lower| [lower, char::MAX]));
    text
}

impl Store {
    /// Returns the first `limit` buckets of a user that are wanted, in the order of their names. It
    /// reads only names that begin with `prefix` and sort behind `after`.
    pub async fn buckets_of(
        &self,
        owner: &str,
        BucketRange {
            prefix,
            after,
            limit,
        }: BucketRange<'_>,
        is_wanted: impl Fn(&ListedBucket) -> bool,
    ) -> Result<Vec<ListedBucket>> {
        let mut own = Vec::new();
        let start = just_before(prefix).max(after.into());
        let mut page = self.query(Query::buckets(Some(start))).await?;
        while !page.is_empty() {
            for found in &page {
                if !found.name.as_str().starts_with(prefix) {
                    return Ok(own);
                }
                let outline = Outline::of(found);
                let bucket = ListedBucket {
                    name: found.name.clone(),
                    created_ms: found.row.created_ms,
                    location: outline.location,
                };
                if outline.acl.owner == owner && is_wanted(&bucket) {
                    own.push(bucket);
                }
                if own.len() == limit {
                    return Ok(own);
                }
            }
            page = self.buckets_after(page.last()).await?;
        }
        Ok(own)
    }

    /// Returns the usage and the quotas of a user's buckets, in the order of their names. The list
    /// covers at least the names from `first` to `last`.
    pub async fn usage_of(&self, owner: &str, first: &str, last: &str) -> Result<Vec<BucketUsage>> {
        let mut own = Vec::new();
        let mut after = Some(just_before(first));
        loop {
            let page = self.query(Query::usage(after)).await?;
            let end = page.get(api::metadata::MAX_BUCKETS - 1);
            after = end
                .map(|(name, _)| name.to_string())
                .filter(|name| name.as_str() < last);
            let rows = page.into_iter().filter(|(_, row)| row.owner == owner);
            own.extend(rows.map(|(name, row)| BucketUsage::of(&name, row)));
            if after.is_none() {
                return Ok(own);
            }
        }
    }

    /// Returns the size of the gateway's memory for object data.
    pub(crate) fn budget_bytes(&self) -> usize {
        self.objects.settings().budget_bytes
    }

    /// Returns the cached settings of a bucket, which may be stale. A put that relies on them is
    /// refused at its commit if the settings have changed.
    pub fn recent_bucket(&self, name: &BucketName) -> Option<Arc<Bucket>> {
        // Empty the cache whenever the revision of the store's keys changes, which also happens
        // when a bucket gets a new default encryption. A put with the older settings would be
        // refused at its commit, but its plaintext would have reached the disks by then.
        let revision = self.objects.view().keys_revision;
        if self.keys_revision.swap(revision, Ordering::Relaxed) != revision {
            self.buckets.0.lock().clear();
        }
        self.buckets.get(name)
    }

    /// Returns a bucket, or the error `NoSuchBucket`.
    pub async fn bucket(&self, name: &BucketName) -> Result<Arc<Bucket>> {
        let found = self.query(Query::bucket(name.clone())).await?;
        self.learn(&found.ok_or(Code::NoSuchBucket)?)
    }

    /// Returns a bucket, or `None` if it does not exist.
    pub async fn bucket_if_any(&self, name: &BucketName) -> Result<Option<Arc<Bucket>>> {
        let found = self.query(Query::bucket(name.clone())).await?;
        found.map(|found| self.learn(&found)).transpose()
    }

    /// Creates a bucket. If the bucket already exists, returns it unchanged.
    pub async fn create_bucket(
        &self,
        name: &BucketName,
        mut bucket: Bucket,
    ) -> Result<Option<Arc<Bucket>>> {
        // Many clients create their bucket before each upload. A refused command would be logged,
        // and a recovery would have to take it for a change that it must not give up.
        if let Some(known) = self.bucket_if_any(name).await? {
            return Ok(Some(known));
        }
        if self.objects.encrypts_new(name) {
            self.new_envelope(Some(&Encryption::Managed)).await?;
            bucket.encryption = Some(BucketEncryption::default());
        }
        match self.commit_settings(name, None, &bucket).await? {
            Ok(()) => Ok(None),
            Err(ObjectError::Refused(Refusal::BucketExists { .. })) => {
                // If the bucket was deleted meanwhile, the request must be repeated.
                let known = self.bucket_if_any(name).await?;
                Ok(Some(known.ok_or(Code::OperationAborted)?))
            }
            Err(error) => Err(refused(error)),
        }
    }

    /// Changes a setting of a bucket. Fails if the settings have changed since they were read as
    /// `seen`.
    pub async fn set_bucket(
        &self,
        name: &BucketName,
        seen: &Bucket,
        setting: Setting,
    ) -> Result<()> {
        if let Setting::Encryption(settings) = &setting
            && let Some(default) = &settings.default
        {
            // Create or check the KMS key first, so that the bucket gets no default with which
            // every put would fail.
            self.new_envelope(Some(&default.encryption())).await?;
        }
        let mut bucket = seen.clone();
        let sets_rules = matches!(setting, Setting::Replication(_));
        bucket.set(setting);
        if sets_rules {
            self.note_own_rules(&seen.replication, &mut bucket).await?;
        }
        let seen = Some(seen.changed_at.unwrap_or_default());
        let result = self.commit_settings(name, seen, &bucket).await?;
        self.buckets.forget(name);
        result.map_err(refused)
    }

    /// Commits the settings of a bucket, together with the replication rules that it gets from
    /// [site rules](super::site_rules), which apply to all buckets. The inner result is that of the
    /// commit.
    async fn commit_settings(
        &self,
        name: &BucketName,
        seen: DecidedAt,
        bucket: &Bucket,
    ) -> Result<std::result::Result<(), ObjectError>> {
        let change = |bucket: &Bucket| -> Result<Change> {
            Ok(Change::SetBucket {
                bucket: name.clone(),
                seen,
                versioning: bucket.versioning,
                attributes: attributes::encode_bucket(bucket)?,
            })
        };
        if let Some(covered) = self.with_site_rules(bucket).await? {
            match self.objects.commit(change(&covered)?).await {
                // Each rule needs a cursor in the bucket's change feed. If the feed refuses another
                // cursor, commit the other settings without the site rules.
                Err(ObjectError::Refused(Refusal::Feed { .. })) => {}
                result => return Ok(result.map(drop)),
            }
        }
        Ok(self.objects.commit(change(bucket)?).await.map(drop))
    }

    /// Removes a bucket without objects. Its uploads are aborted.
    pub async fn delete_bucket(&self, name: &BucketName, settings: DecidedAt) -> Result<()> {
        let mut has_aborted = false;
        loop {
            let bucket = name.clone();
            let change = Change::DeleteBucketAndUploads { bucket, settings };
            match self.objects.commit(change).await {
                Ok(Outcome::Unfinished) => has_aborted = true,
                Ok(_) => {
                    self.buckets.forget(name);
                    return Ok(());
                }
                // A refusal would tell the client that nothing has changed.
                Err(ObjectError::Refused(refusal)) if has_aborted => {
                    let message = format!(
                        "Some uploads were aborted, but the bucket was not deleted: {refusal}."
                    );
                    return Err(S3Error::new(Code::ServiceUnavailable, message));
                }
                Err(error) => return Err(refused(error)),
            }
        }
    }

    /// Returns the buckets that belong to `user`, or name this user in their policy or ACL.
    pub async fn buckets_naming(&self, user: &str) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let mut page = self.buckets_after(None).await?;
        while !page.is_empty() {
            for found in &page {
                let bucket = attributes::bucket(found)?;
                if bucket.acl.names(user) || bucket.policy.is_some_and(|policy| policy.names(user))
                {
                    names.push(found.name.to_string());
                }
            }
            page = self.buckets_after(page.last()).await?;
        }
        Ok(names)
    }

    /// Returns the next buckets of all accounts. Empty after the last one.
    pub async fn bucket_page(&self, after: Option<String>) -> Result<Vec<(BucketName, Bucket)>> {
        let page = self.query(Query::buckets(after)).await?;
        page.iter()
            .map(|entry| Ok((entry.name.clone(), attributes::bucket(entry)?)))
            .collect()
    }

    /// Returns the next buckets with their encoded settings. Empty after the last one.
    pub(super) async fn buckets_after(
        &self,
        last: Option<&FoundBucket>,
    ) -> Result<Vec<FoundBucket>> {
        let after = last.map(|found| found.name.to_string());
        self.query(Query::buckets(after)).await
    }

    /// Decodes a bucket that was read, and caches it.
    pub(super) fn learn(&self, found: &FoundBucket) -> Result<Arc<Bucket>> {
        let bucket = Arc::new(attributes::bucket(found)?);
        self.buckets.keep(&found.name, &bucket);
        Ok(bucket)
    }
}

/// The buckets that were looked up recently.
#[derive(Default)]
pub(super) struct RecentBuckets(Mutex<HashMap<BucketName, Arc<Bucket>>>);

impl RecentBuckets {
    pub fn get(&self, name: &BucketName) -> Option<Arc<Bucket>> {
        self.0.lock().get(name).cloned()
    }

    fn keep(&self, name: &BucketName, bucket: &Arc<Bucket>) {
        let mut buckets = self.0.lock();
        if buckets.len() >= MAX_RECENT && !buckets.contains_key(name) {
            // Simply empty the full cache. Buckets that are still in use return to it with their
            // next request.
            buckets.clear();
        }
        buckets.insert(name.clone(), bucket.clone());
    }

    pub fn forget(&self, name: &BucketName) {
        self.0.lock().remove(name);
    }
}
