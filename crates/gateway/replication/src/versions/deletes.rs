//! Decides what the removal of a version or a delete marker at this site means for the target, the
//! other kvfs store to which a rule replicates the bucket.
//!
//! A rule with `deletes_versions` passes each removal on. Any other rule passes on only what
//! destroys nothing, and only what a client has done:
//!
//! - A client that removes a marker above an existing version *undeletes* the object. The target
//!   then removes its copy of the marker. That includes the marker of a lifecycle rule, which the
//!   target can have received in a first copy or a comparison.
//! - A client that removes a marker together with the versions below it *purges* the key. The
//!   target keeps those versions, so it needs the marker, even if the marker was gone before it was
//!   sent.
//!
//! With both kinds of rule, a removal can make an older version current again. The sender then
//! checks that the target still has that version, because the target's lifecycle rules may have
//! expired it while it was noncurrent.

use std::collections::BTreeSet;

use domain::change::replica::Replica;
use domain::feed::ChangeKind;
use domain::version::VersionId;
use domain::version::number::VersionNumber;
use domain::version::tombstone::{RemovedBy, RemovedEntry, Tombstone};
use domain::{LogPosition, ObjectKey};
use futures_util::FutureExt;
use s3::replicas::comparison::ComparisonPurpose;
use s3::replicas::{Action, MAX_ITEMS, Reply};
use s3::store::LocalVersion;
use transfer::Result;

use super::requests::{OutgoingItem, expect_done, run_limited, send_batches};
use super::{SendReport, Sender, list_request, streams};
use crate::KeyTask;

impl Sender<'_> {
    /// Sends the removals in the tasks to the target. If a key has failed, its removals wait until
    /// the key is retried.
    pub(super) async fn send_deletes(
        &self,
        tasks: &[KeyTask],
        report: &mut SendReport,
    ) -> Result<()> {
        self.offer_newly_current(tasks, report).await?;

        let mut lookups = Vec::new();
        for task in tasks {
            let ids = deleted_versions(task);
            match report.failures.get_mut(&task.key) {
                Some(reason) if self.link.rule.deletes_versions && !ids.is_empty() => {
                    reason.insert_str(0, "deletes of this key wait for a failed version: ");
                }
                Some(_) => {}
                None => {
                    for id in ids {
                        lookups.push(self.delete_item(&task.key, id).boxed());
                    }
                }
            }
        }
        let items = run_limited(lookups, MAX_ITEMS).await?;
        let mut items: Vec<OutgoingItem> = items.into_iter().flatten().collect();
        items.retain(|OutgoingItem { item, .. }| {
            platform::invariant!(
                !report.failures.contains_key(&item.key),
                "the target keeps the old versions of a key until it has the new ones"
            )
            .is_ok()
                && platform::invariant!(
                    self.link.rule.deletes_versions || !matches!(item.action, Action::Delete(_)),
                    "only a rule that passes on deletes of versions destroys one"
                )
                .is_ok()
        });
        for (item, reply) in send_batches(self.link, items).await? {
            let was_never_sent =
                matches!(item.action, Action::UndoExpiry(_)) && reply == Reply::Missing;
            if !was_never_sent && let Err(error) = expect_done(reply) {
                report.fail(item.key, error.to_string());
            }
        }
        Ok(())
    }

    /// Returns the step that tells the target about a removed marker, if the target should know.
    /// `older` are the key's tombstones, which record removals, for entries that are older than the
    /// marker.
    pub(super) async fn marker_action(
        &self,
        key: &ObjectKey,
        marker: &Tombstone,
        older: &[Tombstone],
    ) -> Result<Option<Action>> {
        let is_expiry = marker.entry == RemovedEntry::ExpiryMarker;
        if marker.entry == RemovedEntry::Version
            || marker.by != RemovedBy::Client
            || self.link.rule.skips_markers
        {
            return Ok(None);
        }

        // The marker's removal was an undelete if a version below it still existed at that time.
        // That holds even if a lifecycle rule here has expired the version since.
        let has_expired_since = older.iter().any(|tombstone| {
            tombstone.entry == RemovedEntry::Version
                && tombstone.by == RemovedBy::Lifecycle
                && tombstone.removed_at > marker.removed_at
        });
        let number = marker.number;
        if has_expired_since || self.has_version_below(key, number).await? {
            let id = VersionId::Number(number.0);
            return Ok(Some(if is_expiry {
                Action::UndoExpiry(id)
            } else {
                Action::Undelete(id)
            }));
        }
        let local_marker_ms = number
            .clock_ms()
            .filter(|_| marker.entry == RemovedEntry::OwnMarker);
        Ok(local_marker_ms.map(|created_ms| {
            Action::Marker(Replica {
                number,
                has_id: true,
                created_ms,
                clocks: Default::default(),
            })
        }))
    }

    /// Returns the item that passes on the removal of a version, if the rule wants that.
    async fn delete_item(&self, key: &ObjectKey, id: VersionId) -> Result<Option<OutgoingItem>> {
        let link = self.link;
        let action = if link.rule.deletes_versions {
            // Check that the version is still gone. Another site can have sent it back, or the key
            // can have a new version `null`.
            let is_gone = streams::open(link, key, id).await?.is_none();
            is_gone.then_some(Action::Delete(id))
        } else if let VersionId::Number(number) = id {
            let number = VersionNumber(number);
            let tombstones = link
                .store
                .tombstones(&self.object_name(key), number)
                .await?;
            match tombstones.split_first() {
                Some((first, older)) if first.number == number => {
                    self.marker_action(key, first, older).await?
                }
                // Without a tombstone, it is unknown whether the entry was a delete marker.
                // `Undelete` is safe, because the target applies it only to a marker.
                _ => {
                    let is_undelete = !link.rule.skips_markers
                        && self.has_version_below(key, number).await?
                        && streams::open(link, key, id).await?.is_none();
                    is_undelete.then_some(Action::Undelete(id))
                }
            }
        } else {
            None
        };
        Ok(action.map(|action| OutgoingItem::new(key.clone(), action)))
    }

    async fn has_version_below(&self, key: &ObjectKey, number: VersionNumber) -> Result<bool> {
        let mut request = list_request(key.as_bytes(), MAX_ITEMS);
        request.after = key.as_bytes().to_vec();
        request.after_place = Some(LogPosition(number.0));
        let link = self.link;
        let (older, _) = link.store.local_versions(&link.bucket, &request).await?;
        let is_object = |local: &LocalVersion| local.key == *key && local.version.is_some();
        Ok(older.iter().any(is_object))
    }

    /// Copies the versions that a removal has made current again, if the target has expired them.
    async fn offer_newly_current(&self, tasks: &[KeyTask], report: &mut SendReport) -> Result<()> {
        let mut lookups = Vec::new();
        for task in tasks {
            let ids = deleted_versions(task);
            if !ids.is_empty() {
                lookups.push(self.newly_current(&task.key, ids).boxed());
            }
        }
        let newly_current = run_limited(lookups, MAX_ITEMS).await?;
        let newly_current: Vec<LocalVersion> = newly_current.into_iter().flatten().collect();
        let offers = newly_current.iter().map(|local| {
            let offer = self.offer_of(local, ComparisonPurpose::Automatic);
            OutgoingItem::new(local.key.clone(), Action::Compare(Box::new(offer)))
        });

        let mut copy_tasks = Vec::new();
        let replies = send_batches(self.link, offers.collect()).await?;
        for (local, (item, reply)) in newly_current.iter().zip(replies) {
            let mut task = KeyTask::for_comparison(item.key, true, ComparisonPurpose::Automatic);
            match reply {
                Reply::Removed(removal) if removal.by != Some(RemovedBy::Client) => {
                    task.comparison
                        .numbers_to_readmit
                        .push(local.replica.number);
                }
                Reply::Missing if may_be_deleted_without_tombstone(local) => continue,
                Reply::Done | Reply::Removed(_) => continue,
                _ => {}
            }
            task.changes.push((local.replica.id(), ChangeKind::Put));
            copy_tasks.push(task);
        }
        self.copy_changed_versions(&copy_tasks, report).await
    }

    /// Returns the current version of a key, if it may have become current because a newer entry
    /// was removed.
    async fn newly_current(
        &self,
        key: &ObjectKey,
        removed: BTreeSet<VersionId>,
    ) -> Result<Option<LocalVersion>> {
        let entries = self
            .link
            .store
            .newest_versions(&self.object_name(key))
            .await?;
        Ok(entries.into_iter().next().filter(|newest| {
            let was_above = |id: &VersionId| match *id {
                VersionId::Null => true,
                VersionId::Number(number) => number > newest.replica.number.0,
            };
            newest.version.is_some() && removed.iter().any(was_above)
        }))
    }
}

/// Returns whether a version that the target lacks must not be copied, because it came from another
/// site. A store has no tombstones for the versions that it has deleted under release 0.7, and a
/// copy would undo such a delete.
fn may_be_deleted_without_tombstone(local: &LocalVersion) -> bool {
    local.origin.is_replica
}

fn deleted_versions(task: &KeyTask) -> BTreeSet<VersionId> {
    let changes = task.changes.iter();
    let deletes = changes.filter(|(_, kind)| *kind == ChangeKind::Delete);
    deletes.map(|(id, _)| *id).collect()
}
