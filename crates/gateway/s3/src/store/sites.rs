//! Reads and changes the decisions of this site that replication from other sites must respect.
//!
//! A *site* is one of several stores that replicate buckets to each other, and a *replica* is a
//! version that another site sends. A *tombstone* records that this site has removed a version, so
//! that the version is not sent again. After a *rollback* to a backup, the site refuses replicas
//! until its operator has chosen whether to catch up. A version's *number* sorts it among the
//! versions of its key, alike at all sites.

use std::collections::BTreeMap;

use api::Query;
use domain::change::Change;
use domain::change::site::{SiteChange, SiteStep};
use domain::feed::sites::{Inbound, RuleDetails};
use domain::record::ObjectName;
use domain::version::number::VersionNumber;
use domain::version::tombstone::{RemovedKeys, Tombstone};
use domain::{BucketName, ObjectKey};
use s3_wire::error::Result;

use super::{Store, attributes, refused};
use crate::model::{Bucket, DecidedAt, NewMarker, VersionId};

/// The interval at which a gateway records that a site still sends changes to a bucket.
const NOTE_SENDER_EVERY_MS: u64 = 3_600_000;

/// Maximum number of records that a gateway remembers. A forgotten record is only written again.
const MAX_NOTED_SENDERS: usize = 10_000;

/// The time at which this gateway has recorded a sender. The key has the name and the creation time
/// of the bucket, and the id of the sending site.
pub(super) type NotedSenders = platform::sync::Mutex<BTreeMap<(BucketName, u64, u128), u64>>;

impl Store {
    /// Returns the id by which other sites know this store.
    pub fn site_id(&self) -> String {
        format!("{:x}", self.objects.view().cluster_id)
    }

    /// Returns whether a bucket accepts replicas, and what it has received and removed.
    pub async fn inbound(&self, bucket: &BucketName) -> Result<Inbound> {
        self.query(Query::inbound(bucket.clone())).await
    }

    /// Returns the details of the rule that replicates `bucket` to `target`.
    pub async fn rule_details(&self, bucket: &BucketName, target: &str) -> Result<RuleDetails> {
        let all = self.query(Query::rule_details(bucket.clone())).await?;
        let found = all.into_iter().find(|(name, _)| name == target);
        Ok(found.map(|(_, details)| details).unwrap_or_default())
    }

    /// Returns the first tombstones of a key, from the number `from` downwards.
    pub async fn tombstones(
        &self,
        name: &ObjectName,
        from: VersionNumber,
    ) -> Result<Vec<Tombstone>> {
        self.query(Query::tombstones(name.clone(), from)).await
    }

    /// Returns the next keys below a prefix for which clients have removed a version or a delete
    /// marker.
    pub async fn removed_keys(
        &self,
        bucket: &BucketName,
        prefix: &str,
        after: Option<&ObjectKey>,
    ) -> Result<RemovedKeys> {
        self.query(Query::removed_keys(
            bucket.clone(),
            prefix.into(),
            after.cloned(),
        ))
        .await
    }

    /// Writes the current state of a key again, with a version number greater than `above`. Fails
    /// with `OperationAborted` unless `seen` is still the key's greatest version number.
    pub async fn supersede(
        &self,
        name: &ObjectName,
        bucket: &Bucket,
        seen: VersionNumber,
        above: VersionNumber,
    ) -> Result<()> {
        let step = SiteStep::Supersede {
            key: name.key.clone(),
            seen,
            above,
            attributes: marker_of_owner(bucket),
        };
        self.change_site(&name.bucket, bucket.changed_at, step)
            .await
    }

    /// Makes a copy of an old version or delete marker current. Fails with `OperationAborted`
    /// unless `seen` is still the key's greatest number.
    pub(crate) async fn reinstate(
        &self,
        name: &ObjectName,
        bucket: &Bucket,
        seen: VersionNumber,
        entry: VersionId,
    ) -> Result<()> {
        let step = SiteStep::Reinstate {
            key: name.key.clone(),
            seen,
            entry,
            attributes: marker_of_owner(bucket),
        };
        self.change_site(&name.bucket, bucket.changed_at, step)
            .await
    }

    /// Records that a site sends changes to a bucket, unless this gateway has done so lately.
    pub(crate) async fn note_sender(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        site: u128,
    ) -> Result<()> {
        let key = (name.clone(), bucket.created_ms, site);
        let now_ms = self.clock.wall_ms();
        let noted_ms = self.noted_senders.lock().get(&key).copied();
        if noted_ms.is_some_and(|noted_ms| now_ms.abs_diff(noted_ms) < NOTE_SENDER_EVERY_MS) {
            return Ok(());
        }
        self.change_site(name, None, SiteStep::NoteSender(site))
            .await?;

        let mut noted = self.noted_senders.lock();
        if noted.len() >= MAX_NOTED_SENDERS {
            noted.clear();
        }
        noted.insert(key, now_ms);
        Ok(())
    }

    /// Commits a change of this site's replication state that returns no result.
    pub(crate) async fn change_site(
        &self,
        bucket: &BucketName,
        settings: DecidedAt,
        step: SiteStep,
    ) -> Result<()> {
        let change = Change::Site(SiteChange {
            bucket: bucket.clone(),
            settings,
            step,
        });
        self.objects.commit(change).await.map(drop).map_err(refused)
    }
}

/// Returns the attributes of a delete marker that belongs to the owner of the bucket.
fn marker_of_owner(bucket: &Bucket) -> Vec<u8> {
    attributes::of_marker(NewMarker {
        owner: bucket.acl.owner.clone(),
        ..NewMarker::default()
    })
}
