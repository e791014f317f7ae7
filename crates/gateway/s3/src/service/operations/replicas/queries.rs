//! Tells another *site*, a store that replicates to this one, how a key differs here (see
//! [`crate::replicas::comparison`]).
//!
//! An *entry* is a version or a delete marker, and its *number* sorts the entries of a key alike at
//! all sites. A *tombstone* records that this site has removed an entry.

use domain::ObjectKey;
use domain::record::ObjectName;
use domain::version::number::VersionNumber;
use domain::version::tombstone::Tombstone;
use s3_wire::error::Result;
use s3_wire::settings::lifecycle::{self, Seen};

use super::checks::{REPLICATE_ACTION, Receiver};
use crate::model::{ListRequest, Listed};
use crate::replicas::comparison::{
    EntryOrigin, EntryPage, EntrySummary, Expiry, KeyState, NoncurrentInfo, Offer, OfferedEntry,
    Removal, tags_fingerprint,
};
use crate::replicas::{Reply, Version};
use crate::store::LocalVersion;

/// Maximum number of versions that one request scans when it lists keys. The limit ensures that
/// their keys fit into one response.
const MAX_LISTED_VERSIONS: usize = 500;

impl Receiver<'_> {
    /// Returns the tombstone of the entry with this number, if there is one.
    pub async fn tombstone(&self, number: VersionNumber) -> Result<Option<Tombstone>> {
        let found = self.call.store().tombstones(&self.name, number).await?;
        Ok(found
            .first()
            .copied()
            .filter(|found| found.number == number))
    }

    /// Returns the removal that explains why this site lacks an entry. Old tombstones are
    /// discarded. So a removal is also assumed without a tombstone, if the sender once delivered
    /// the entry and the entry is old enough to have lost its tombstone.
    pub async fn removal(&self, offer: &Offer) -> Result<Option<Removal>> {
        let Some(summary) = self.inbound.tombstones else {
            return Ok(None);
        };
        let number = offer.entry.replica().number;
        let tombstone = self.tombstone(number).await?;
        // An entry that has never arrived cannot have been removed, however old it is.
        if tombstone.is_none() && !(offer.was_delivered && summary.may_have_forgotten(number)) {
            return Ok(None);
        }
        Ok(Some(Removal {
            by: tombstone.map(|tombstone| tombstone.by),
            removed_ms: tombstone.map_or(0, |tombstone| tombstone.removed_ms),
            would_expire: match &offer.entry {
                OfferedEntry::Version(version) => self.would_expire(version, offer.replaced),
                OfferedEntry::Marker(_) => false,
            },
        }))
    }

    /// Describes the newest entry of the key, and the removal of the entry whose number is
    /// `asked_number`.
    pub async fn inspect(&self, asked_number: Option<VersionNumber>) -> Result<Reply> {
        let (entries, has_more) = self.call.store().versions_below(&self.name, None).await?;
        let newest = entries.iter().find(|local| !local.is_expiry());
        let newest_version = newest.and_then(|local| local.version.as_ref());
        let expiry = entries.first().filter(|local| local.is_expiry());
        let tombstone = match asked_number {
            Some(number) => self.tombstone(number).await?,
            None => None,
        };
        let mut earlier = EntryPage::default();
        if newest.map(|local| local.replica.number) > asked_number {
            let older_entries = entries.iter().skip_while(|local| local.is_expiry()).skip(1);
            earlier.entries = older_entries.map(|local| self.describe(local)).collect();
            earlier.has_more = has_more;
        }
        Ok(Reply::KeyState(KeyState {
            newest: newest.map(|local| self.describe(local)),
            older_entries: earlier,
            expiry: expiry.map(|marker| Expiry {
                marker: marker.replica.id(),
                is_due: newest_version.is_some_and(|version| self.would_expire(version, None)),
            }),
            removal: tombstone.map(|tombstone| Removal {
                by: Some(tombstone.by),
                removed_ms: tombstone.removed_ms,
                would_expire: false,
            }),
        }))
    }

    /// Lists the next entries of the key below a number.
    pub async fn list_earlier(&self, below: VersionNumber) -> Result<Reply> {
        let store = self.call.store();
        let (entries, has_more) = store.versions_below(&self.name, Some(below)).await?;
        Ok(Reply::Entries(EntryPage {
            entries: entries.iter().map(|local| self.describe(local)).collect(),
            has_more,
        }))
    }

    /// Lists the next keys for which the sender has sent an entry from `since_ms` or later.
    pub async fn list_received(&self, after: Option<ObjectKey>, since_ms: u64) -> Result<Reply> {
        let request = ListRequest {
            what: Listed::Versions,
            prefix: self.call.parameter("prefix").unwrap_or_default().into(),
            delimiter: Vec::new(),
            after: after.map_or_else(Vec::new, |key| key.as_bytes().to_vec()),
            after_place: None,
            limit: MAX_LISTED_VERSIONS,
        };
        let bucket = &self.name.bucket;
        let (entries, has_more) = self.call.store().local_versions(bucket, &request).await?;
        let last = entries.last().filter(|_| has_more);
        let last = last.map(|local| local.key.clone());

        let mut keys = Vec::new();
        for local in entries {
            let is_recent = local.replica.number.clock_ms() >= Some(since_ms);
            if !is_recent || self.source_of(&local) == EntryOrigin::Other {
                continue;
            }
            let key_receiver = Receiver {
                name: ObjectName {
                    bucket: bucket.clone(),
                    key: local.key,
                },
                ..*self
            };
            if keys.last() != Some(&key_receiver.name.key)
                && key_receiver.require(REPLICATE_ACTION).is_ok()
            {
                keys.push(key_receiver.name.key);
            }
        }
        Ok(Reply::Keys(keys, last))
    }

    fn describe(&self, local: &LocalVersion) -> EntrySummary {
        EntrySummary {
            replica: local.replica,
            is_marker: local.version.is_none(),
            is_expiry: local.is_expiry(),
            source: self.source_of(local),
            tags_fingerprint: tags_fingerprint(local.version.as_ref()),
            has_local_change: local.origin.has_local_change,
        }
    }

    /// Returns whether an entry has come from the sender of this request, or from elsewhere.
    pub fn source_of(&self, local: &LocalVersion) -> EntryOrigin {
        if !local.origin.is_replica {
            EntryOrigin::Other
        } else if local.sender.is_none() {
            EntryOrigin::Unknown
        } else if local.is_from(self.sender) {
            EntryOrigin::Sender
        } else {
            EntryOrigin::Other
        }
    }

    /// Returns whether a lifecycle rule would have expired a version by now, had the version
    /// arrived when it was written.
    pub fn would_expire(&self, version: &Version, replaced: Option<NoncurrentInfo>) -> bool {
        let version_facts = Seen {
            modified_ms: version.replica.created_ms,
            size: Some(version.size),
            tags: &version.tags,
        };
        let rules = &self.bucket.lifecycle;
        let key = self.name.key.as_bytes();
        let now = self.call.store().lifecycle_now();
        let Some(replaced) = replaced else {
            return !lifecycle::due(rules, key, &[version_facts], 0, now).is_empty();
        };
        let successor = Seen {
            // Cap the sender's time at now. A huge value could overflow when a rule's days are
            // added to it.
            modified_ms: replaced.at_ms.min(now.ms),
            size: None,
            tags: &[],
        };
        let skipped_versions = replaced.newer_versions.saturating_sub(1) as usize;
        let due = lifecycle::due(
            rules,
            key,
            &[successor, version_facts],
            skipped_versions,
            now,
        );
        due.contains(&lifecycle::Due::Version(1))
    }
}
