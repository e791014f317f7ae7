//! Compares a range of keys with a replication target, and decides which versions to copy.
//!
//! The sender *offers* each entry (a version or a delete marker), which means that it describes the
//! entry without its content. A *resync* is a comparison that an operator has asked for. In the
//! table, *removed* means deleted by a client, and *expired* means deleted by a lifecycle rule.
//!
//! The target replies that it has a version, that it lacks the version, or that it has removed it.
//! A missing version is always copied. For a removed one, the purpose of the comparison decides:
//!
//! | The target has | An automatic comparison | A resync |
//! |---|---|---|
//! | removed a version | only counts it | sends it again |
//! | expired a version | only counts it | sends it again, unless a current rule would expire it |
//! | removed a delete marker | leaves it out | sends it only with a version that it hides |
//! | expired a delete marker | sends it only with a version that it hides | does the same |
//!
//! A marker that came back alone would hide an object that a client of the target has undeleted. A
//! version that came back without its marker would make a deleted object visible again.

use domain::ObjectKey;
use domain::change::replica::Replica;
use domain::feed::ChangeKind;
use domain::feed::sites::Difference;
use domain::version::tombstone::RemovedBy;
use s3::replicas::comparison::{ComparisonPurpose, NoncurrentInfo, Offer, OfferedEntry, Removal};
use s3::replicas::{Action, MAX_ITEMS, Reply};
use s3::store::LocalVersion;
use transfer::Result;

use super::requests::{OutgoingItem, send_batches};
use super::{
    SendReport, Sender, is_local_only_marker, item_without_content, list_request, should_send,
};
use crate::{ComparisonWork, KeyTask};

/// The number of versions in a page of a comparison.
const PAGE_VERSIONS: usize = 1000;

/// A page ends early once it has this many bytes to copy, because the bucket's new changes are not
/// replicated until the page is done.
const PAGE_BYTES: u64 = 1 << 30;

/// The work that the replies of the target leave for one key.
struct KeyPlan {
    task: KeyTask,
    /// The total length of the versions that the plan copies.
    bytes: u64,
}

/// The state that is carried from the newer versions of a key to its next older version, also
/// across pages.
#[derive(Default)]
struct VersionScan {
    /// The key of the last offered entry, and what to tell the target about that key's next older
    /// entry: when it was replaced, and how many newer versions it has.
    previous_entry: Option<(ObjectKey, NoncurrentInfo)>,
    /// The delete markers that the target has removed, and that would hide the next older version.
    /// They are sent again only together with that version.
    removed_markers: Vec<Replica>,
    /// Whether the key's current version stays expired at the target. An older version must not be
    /// sent then, because it would become current.
    is_current_expired: bool,
}

impl Sender<'_> {
    /// Offers the next page of versions to the target. Returns the work that remains for their
    /// keys, and the key after which the comparison continues. A comparison never deletes a
    /// version.
    pub async fn compare(
        &self,
        after: Option<&ObjectKey>,
        with_replicas: bool,
        purpose: ComparisonPurpose,
    ) -> Result<(Vec<KeyTask>, Option<ObjectKey>)> {
        let link = self.link;
        let mut request = list_request(link.rule.prefix.as_bytes(), PAGE_VERSIONS);
        request.after = after.map_or_else(Vec::new, |key| key.as_bytes().to_vec());
        let (mut versions, has_more) = link.covered_versions(&request).await?;
        // Also visit the keys whose versions were all removed here, because the target may have
        // missed those removals.
        let prefix = &link.rule.prefix;
        let removed = link.store.removed_keys(&link.bucket, prefix, after).await?;
        let last_listed = versions.last().filter(|_| has_more);
        let last = common_page_end(last_listed.map(|local| local.key.clone()), removed.last);

        // The page can end within the versions of its last key, so that key is compared separately.
        let is_in_page = |key: &ObjectKey| {
            last.as_ref().is_none_or(|last| key < last) && link.rule.covers(key.as_bytes())
        };
        versions.retain(|local| is_in_page(&local.key));
        let mut keys_to_verify = removed.keys;
        keys_to_verify.retain(is_in_page);
        if purpose == ComparisonPurpose::Resync {
            keys_to_verify.extend(versions.iter().map(|local| local.key.clone()));
        }
        keys_to_verify.sort();
        keys_to_verify.dedup();

        let new_task =
            |key: &ObjectKey| KeyTask::for_comparison(key.clone(), with_replicas, purpose);
        let mut plans = self
            .offer(versions, &new_task, &mut VersionScan::default())
            .await?;
        for key in keys_to_verify {
            let index = plans.partition_point(|plan| plan.task.key < key);
            if plans.get(index).is_none_or(|plan| plan.task.key != key) {
                let task = new_task(&key);
                plans.insert(index, KeyPlan { task, bytes: 0 });
            }
            plans[index].task.comparison.verifies_current_object = true;
        }

        let mut tasks = Vec::new();
        let mut bytes = 0;
        for plan in plans.into_iter().filter(|plan| plan.task.has_work()) {
            let key = plan.task.key.clone();
            tasks.push(plan.task);
            bytes += plan.bytes;
            if bytes >= PAGE_BYTES {
                return Ok((tasks, Some(key)));
            }
        }
        if let Some(key) = last.as_ref().filter(|key| link.rule.covers(key.as_bytes())) {
            let mut task = new_task(key);
            task.compares = true;
            task.comparison.verifies_current_object = true;
            tasks.push(task);
        }
        Ok((tasks, last))
    }

    /// Offers all versions of one key, page by page, and copies those that the target should get.
    pub(super) async fn copy_all_versions(
        &self,
        task: &KeyTask,
        report: &mut SendReport,
    ) -> Result<()> {
        let link = self.link;
        let new_task = |key: &ObjectKey| {
            KeyTask::for_comparison(key.clone(), task.with_replicas, task.comparison.purpose)
        };
        let mut request = list_request(task.key.as_bytes(), MAX_ITEMS);
        let mut scan = VersionScan::default();
        loop {
            let (mut versions, has_more) =
                link.store.local_versions(&link.bucket, &request).await?;
            // The request lists by prefix, so the page can also contain longer keys that begin with
            // this key. Leave those out.
            let last = versions
                .last()
                .filter(|last| has_more && last.key == task.key);
            request.after = task.key.as_bytes().to_vec();
            request.after_place = last.map(|last| last.replica.number.position());
            versions.retain(|local| local.key == task.key);

            let plans = self.offer(versions, &new_task, &mut scan).await?;
            let tasks: Vec<KeyTask> = plans.into_iter().map(|plan| plan.task).collect();
            self.copy_changed_versions(&tasks, report).await?;
            if request.after_place.is_none() {
                return Ok(());
            }
        }
    }

    /// Returns the offer of an entry.
    pub(super) fn offer_of(&self, local: &LocalVersion, purpose: ComparisonPurpose) -> Offer {
        // Normally, the target is known to have received each version that the rule's progress has
        // passed. That is not true of a key that is retried after a failure, so none of its
        // versions counts as delivered.
        let was_delivered = purpose != ComparisonPurpose::Retry
            && if local.origin.is_replica {
                local.is_from(&self.site_id)
            } else {
                local.origin.written_at <= self.delivered_up_to
            };
        let entry = match item_without_content(self.link, local).item.action {
            Action::Offer(version) => OfferedEntry::Version(version),
            _ => OfferedEntry::Marker(local.replica),
        };
        Offer {
            entry,
            purpose,
            was_delivered,
            replaced: None,
        }
    }

    /// Offers versions, which must be sorted by key and then newest first. Returns a plan for each
    /// of their keys.
    async fn offer(
        &self,
        versions: Vec<LocalVersion>,
        new_task: &(dyn Fn(&ObjectKey) -> KeyTask + Sync),
        scan: &mut VersionScan,
    ) -> Result<Vec<KeyPlan>> {
        let mut offers = Vec::new();
        let mut outgoing = Vec::new();
        for local in versions {
            if is_local_only_marker(self.link, &local) {
                continue;
            }
            let task = new_task(&local.key);
            let offer = Offer {
                replaced: scan.advance(&local),
                ..self.offer_of(&local, task.comparison.purpose)
            };
            if !should_send(self.link, &local, task.with_replicas) {
                continue;
            }
            let action = Action::Compare(Box::new(offer.clone()));
            outgoing.push(OutgoingItem::of_entry(&local, action));
            offers.push(offer);
        }

        let mut plans: Vec<KeyPlan> = Vec::new();
        for ((item, reply), offer) in send_batches(self.link, outgoing)
            .await?
            .into_iter()
            .zip(offers)
        {
            if plans.last().is_none_or(|plan| plan.task.key != item.key) {
                if !plans.is_empty() {
                    scan.removed_markers.clear();
                    scan.is_current_expired = false;
                }
                let task = new_task(&item.key);
                plans.push(KeyPlan { task, bytes: 0 });
            }
            let last = plans.len() - 1;
            scan.decide(&offer, &reply, &mut plans[last]);
        }
        Ok(plans)
    }
}

impl VersionScan {
    /// Advances to `local`. Returns when it was replaced and how many newer versions it has, or
    /// `None` for the newest entry of a key.
    fn advance(&mut self, local: &LocalVersion) -> Option<NoncurrentInfo> {
        let previous = self
            .previous_entry
            .take()
            .filter(|(key, _)| *key == local.key);
        let replaced = previous.map(|(_, replaced)| replaced);
        let next = NoncurrentInfo {
            at_ms: local.replica.created_ms,
            newer_versions: replaced
                .map_or(1, |replaced| replaced.newer_versions.saturating_add(1)),
        };
        self.previous_entry = Some((local.key.clone(), next));
        replaced
    }

    /// Adds the work for one reply to the plan of its key.
    fn decide(&mut self, offer: &Offer, reply: &Reply, plan: &mut KeyPlan) {
        let replica = offer.entry.replica();
        let is_resync = offer.purpose == ComparisonPurpose::Resync;
        let KeyPlan { task, bytes } = plan;
        let version = match (&offer.entry, reply) {
            (OfferedEntry::Marker(_), Reply::Done) => return,
            (OfferedEntry::Marker(_), Reply::Removed(removal)) => {
                let may_resend = is_resync || removal.by != Some(RemovedBy::Client);
                if may_resend && self.removed_markers.len() < MAX_ITEMS {
                    self.removed_markers.push(replica);
                }
                return;
            }
            (OfferedEntry::Version(_), Reply::Done) => return self.removed_markers.clear(),
            (OfferedEntry::Version(version), Reply::ContentLost(_) | Reply::Unreadable(_)) => {
                if matches!(reply, Reply::ContentLost(_)) {
                    *bytes += version.size;
                }
                task.comparison
                    .unreadable_versions
                    .push((replica.id(), reply.clone()));
                return self.removed_markers.clear();
            }
            (OfferedEntry::Version(version), Reply::Missing) => version,
            (OfferedEntry::Version(version), Reply::Removed(removal)) => {
                if !is_resync || !self.should_resend(offer, removal) {
                    let is_expired =
                        self.is_current_expired || removal.by != Some(RemovedBy::Client);
                    task.comparison.differences.push(match removal.by {
                        None if !removal.would_expire => Difference::Removed,
                        _ if is_expired => Difference::Expired,
                        _ => Difference::Removed,
                    });
                    return;
                }
                task.comparison.numbers_to_readmit.push(replica.number);
                task.comparison.differences.push(Difference::Returned);
                version
            }
            // The target has refused the entry. The attempt to copy it reports the reason.
            _ => return task.changes.push((replica.id(), ChangeKind::Put)),
        };

        for marker in self.removed_markers.drain(..) {
            task.comparison.numbers_to_readmit.push(marker.number);
            task.changes.push((marker.id(), ChangeKind::Marker));
        }
        task.changes.push((replica.id(), ChangeKind::Put));
        *bytes += version.size;
    }

    /// Returns whether a resync copies a version that the target has removed.
    fn should_resend(&mut self, offer: &Offer, removal: &Removal) -> bool {
        let stays_expired = removal.would_expire && removal.by != Some(RemovedBy::Client);
        self.is_current_expired |= stays_expired && offer.replaced.is_none();
        !stays_expired && !self.is_current_expired
    }
}

/// Returns the smaller of the last keys of two pages, up to which both pages are complete. `None`
/// stands for the end of the bucket.
pub(super) fn common_page_end(
    one: Option<ObjectKey>,
    other: Option<ObjectKey>,
) -> Option<ObjectKey> {
    one.into_iter().chain(other).min()
}

impl KeyTask {
    /// Returns a task of a comparison that has no work yet.
    pub(super) fn for_comparison(
        key: ObjectKey,
        with_replicas: bool,
        purpose: ComparisonPurpose,
    ) -> Self {
        Self {
            key,
            changes: Vec::new(),
            compares: false,
            with_replicas,
            comparison: ComparisonWork {
                purpose,
                ..ComparisonWork::default()
            },
        }
    }

    fn has_work(&self) -> bool {
        !self.changes.is_empty()
            || !self.comparison.unreadable_versions.is_empty()
            || self.comparison.verifies_current_object
            || !self.comparison.differences.is_empty()
    }
}
