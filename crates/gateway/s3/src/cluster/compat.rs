//! Fallbacks for a rolling upgrade, in which coordinators or other gateways run an older release.
//!
//! A [level](domain::level) is a number that says which features a release supports. Levels only
//! grow, so a level that was once reached is remembered. After the upgrade, these functions
//! therefore send no further requests.

use std::sync::atomic::Ordering;

use api::Query;
use domain::change::guarded::BucketChange;
use domain::level::ENFORCING_LEVEL;
use domain::record::ObjectName;
use domain::{BucketName, ObjectKey};

use super::{Cluster, refused};
use crate::store::{Attributes, DecidedAt, Entry, ListRequest, Listed};
use crate::wire::error::{Code, Result};

/// The number of uploads that are listed at once in order to abort them, before their bucket is
/// deleted.
const UPLOADS_PAGE: usize = 100;

impl Cluster {
    /// Returns whether all coordinators know this level.
    pub(super) async fn has_level(&self, level: u32) -> Result<bool> {
        self.objects.has_level(level).await.map_err(refused)
    }

    /// Returns whether all gateways can read multipart upload ids that contain a secret.
    ///
    /// Last needed by release 0.2.
    pub(super) async fn are_gateways_new(&self) -> Result<bool> {
        if !self.are_gateways_new.load(Ordering::Relaxed) {
            let are_new = self.query(Query::cluster()).await?.gateway_level >= ENFORCING_LEVEL;
            self.are_gateways_new.fetch_or(are_new, Ordering::Relaxed);
        }
        Ok(self.are_gateways_new.load(Ordering::Relaxed))
    }

    /// Returns the guard for a change: the state of the bucket's settings that the commit must
    /// still find. If the metadata's state machine does not know guards yet, the gateway compares
    /// the settings itself, which leaves a short window in which they can still change.
    ///
    /// Last needed by release 0.2.
    pub(super) async fn guard(
        &self,
        bucket: &BucketName,
        decided_at: DecidedAt,
    ) -> Result<DecidedAt> {
        if decided_at.is_none() || self.is_enforced().await? {
            return Ok(decided_at);
        }
        if self.bucket(bucket).await?.changed_at != decided_at {
            return Err(Code::OperationAborted.into());
        }
        Ok(None)
    }

    /// Adds the bucket's default retention, if the state machine is too old to add it.
    ///
    /// Last needed by release 0.2.
    pub(super) async fn add_default_retention(
        &self,
        bucket: &BucketName,
        attributes: &mut Attributes,
    ) -> Result<()> {
        if !self.is_enforced().await? {
            let lock = self.bucket(bucket).await?.lock;
            attributes.lock.add_default(lock, self.clock.wall_ms());
        }
        Ok(())
    }

    /// Aborts the uploads of a bucket without objects, and then deletes the bucket, if the state
    /// machine is too old to do both at once. If the delete is refused, the uploads are gone.
    ///
    /// Last needed by release 0.2.
    pub(super) async fn delete_after_uploads(
        &self,
        name: &BucketName,
        decided_at: DecidedAt,
    ) -> Result<()> {
        let first = |what, limit| ListRequest {
            what,
            prefix: Vec::new(),
            delimiter: Vec::new(),
            after: Vec::new(),
            after_place: None,
            limit,
        };
        let versions = self.browse(name, &first(Listed::Versions, 1)).await?;
        if !versions.entries.is_empty() {
            return Err(Code::BucketNotEmpty.into());
        }

        let uploads = first(Listed::Uploads, UPLOADS_PAGE);
        loop {
            let page = self.browse(name, &uploads).await?;
            for entry in &page.entries {
                let Entry::Upload { key, upload } = entry else {
                    continue;
                };
                let object = ObjectName {
                    bucket: name.clone(),
                    key: ObjectKey::parse(key).map_err(|_| Code::InternalError)?,
                };
                match self.abort(&object, &upload.id, decided_at).await {
                    // The client has completed or aborted the upload in the meantime.
                    Err(error) if error.code == Code::NoSuchUpload => {}
                    result => result?,
                }
            }
            if !page.more {
                break;
            }
        }

        let bucket = name.clone();
        let change = BucketChange::DeleteBucket { bucket };
        self.commit(change, decided_at).await.map(drop)
    }

    /// Returns whether the state machine knows guards and default retentions. It does unless an
    /// upgrade of the coordinators is in progress.
    async fn is_enforced(&self) -> Result<bool> {
        self.has_level(ENFORCING_LEVEL).await
    }
}
