//! Changes with which a site keeps its own decisions, such as lifecycle deletes and rollbacks to a
//! backup, from being undone by the other sites that replicate a bucket.

use serde::{Deserialize, Serialize};

use crate::level::{SENDERS_LEVEL, SITES_LEVEL};
use crate::record::ObjectName;
use crate::version::number::VersionNumber;
use crate::version::{Deletion, VersionId};
use crate::{BucketName, LogPosition, ObjectKey};

/// The content of [`Change::Site`](super::Change::Site).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteChange {
    /// The bucket.
    pub bucket: BucketName,
    /// The log position of the bucket settings with which the gateway has decided on the change.
    pub settings: Option<LogPosition>,
    /// What changes.
    pub step: SiteStep,
}

/// The kinds of [`SiteChange`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SiteStep {
    /// Deletes objects or versions for a lifecycle rule. By default, these deletes are not
    /// replicated to other sites.
    Expire {
        /// The keys.
        deletions: Vec<Deletion>,
        /// Attributes of new delete markers.
        attributes: Vec<u8>,
    },
    /// Removes the [tombstone](crate::version::tombstone) of a deleted version, so that the bucket
    /// accepts the version from other sites again.
    Readmit(ObjectKey, VersionNumber),
    /// Writes the current state of a key again: a copy of its current version, or else a delete
    /// marker. This is used after this site was rolled back to a backup. Once replicated, the copy
    /// hides the newer versions at the other sites, so they follow the rollback.
    Supersede {
        /// The key.
        key: ObjectKey,
        /// The change is refused unless this is still the greatest version number of the key, or 0
        /// if the key has no version.
        seen: VersionNumber,
        /// The new version gets a greater number than this.
        above: VersionNumber,
        /// Attributes of a new delete marker.
        attributes: Vec<u8>,
    },
    /// Lets the bucket accept versions from other sites again after a rollback.
    CatchUp,
    /// Records that a site with release 0.7 has replicated to the bucket. Gateways no longer send
    /// this step, but stored logs contain it.
    NoteOutdatedSender,
    /// Makes an old version or delete marker current by writing a copy of it, because another site
    /// has rolled back the versions that came after it. The copy gets the number directly above
    /// those versions, so that it cannot hide a later write.
    Reinstate {
        /// The key.
        key: ObjectKey,
        /// The change is refused unless this is still the greatest version number of the key.
        seen: VersionNumber,
        /// The version or the delete marker.
        entry: VersionId,
        /// Attributes of a new delete marker.
        attributes: Vec<u8>,
    },
    /// Records that the site with this id sends changes to the bucket. After a restore, the record
    /// shows whether the bucket has a rule for each such site.
    NoteSender(u128),
}

impl SiteChange {
    pub(super) fn level(&self) -> u32 {
        match self.step {
            SiteStep::NoteSender(_) => SENDERS_LEVEL,
            _ => SITES_LEVEL,
        }
    }

    /// Returns the objects that the change writes or removes.
    pub(super) fn objects(&self) -> Vec<ObjectName> {
        let keys = match &self.step {
            SiteStep::Expire { deletions, .. } => {
                deletions.iter().map(|deletion| &deletion.key).collect()
            }
            SiteStep::Supersede { key, .. } | SiteStep::Reinstate { key, .. } => vec![key],
            SiteStep::Readmit(..)
            | SiteStep::CatchUp
            | SiteStep::NoteOutdatedSender
            | SiteStep::NoteSender(_) => Vec::new(),
        };
        let named = |key: &ObjectKey| ObjectName {
            bucket: self.bucket.clone(),
            key: key.clone(),
        };
        keys.into_iter().map(named).collect()
    }
}
