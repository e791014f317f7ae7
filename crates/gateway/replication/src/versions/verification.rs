//! Proves that clients of this site and of its replication target get the same current object for a
//! key, or finds out why not.
//!
//! An *entry* is a version or a delete marker. Its *version number* sorts the entries of a key
//! alike at both sites.
//!
//! It is not enough that the target has all our versions, because a newer version or a delete
//! marker can hide them there. So the sender asks for the newest entry of the key. It repairs what
//! it can without destroying anything, counts the deliberate differences, such as a delete by one
//! site's lifecycle rule, and fails the key if any other difference remains.

use domain::ObjectKey;
use domain::feed::ChangeKind;
use domain::feed::sites::Difference;
use domain::version::VersionId;
use domain::version::number::VersionNumber;
use domain::version::tombstone::{RemovedBy, RemovedEntry};
use futures_util::FutureExt;
use futures_util::future::try_join_all;
use s3::replicas::comparison::{ComparisonPurpose, EntrySummary, KeyState, Offer, OfferedEntry};
use s3::replicas::{Action, MAX_ITEMS, Reply};
use s3::store::LocalVersion;
use transfer::Result;

use super::requests::{OutgoingItem, refusal, send_batches};
use super::{SendReport, Sender, is_local_only_marker, should_send};
use crate::KeyTask;

/// Maximum number of repairs for one key before the key fails. One is not enough, because removing
/// a delete marker at the target can reveal another marker below it.
const MAX_REPAIRS: usize = 8;

const STILL_DIFFERS_MESSAGE: &str = "the current object still differs at the target";

pub(super) struct LocalKeyState {
    pub key: ObjectKey,
    /// The greatest version number of the key, or 0.
    pub greatest_number: VersionNumber,
    /// The newest entry that the rule can send.
    pub newest: Option<LocalVersion>,
    /// Set if a delete marker that is never replicated hides `newest`, with the reason.
    pub hidden_by: Option<Difference>,
}

impl LocalKeyState {
    /// Returns whether clients get an object for the key.
    pub fn has_object(&self) -> bool {
        let is_version = |local: &LocalVersion| local.version.is_some();
        self.hidden_by.is_none() && self.newest.as_ref().is_some_and(is_version)
    }

    pub fn number(&self) -> Option<VersionNumber> {
        self.newest.as_ref().map(|local| local.replica.number)
    }

    /// Returns whether the target's newest entry is the same as ours. Two versions `null` can have
    /// different numbers, and count as the same because an earlier step has compared their ETags.
    pub fn is_same(&self, target_entry: &EntrySummary) -> bool {
        let local_entry = self.newest.as_ref();
        local_entry.is_some_and(|local_entry| local_entry.replica.id() == target_entry.replica.id())
    }
}

#[expect(
    clippy::large_enum_variant,
    reason = "a verdict is used at once, and never stored"
)]
enum KeyVerdict {
    Equal,
    Differs(Difference),
    /// The key is inspected again after this step.
    Repair(Action, Option<Difference>),
}

impl Sender<'_> {
    /// Verifies the keys of the tasks that ask for it, unless they have failed.
    pub(super) async fn verify(&self, tasks: &[KeyTask], report: &mut SendReport) -> Result<()> {
        let needs_verification = |task: &&KeyTask| {
            task.comparison.verifies_current_object && !report.failures.contains_key(&task.key)
        };
        let tasks: Vec<&KeyTask> = tasks.iter().filter(needs_verification).collect();
        for batch in tasks.chunks(MAX_ITEMS) {
            // Read our state only once. If it were read for each repair, a key that clients keep
            // writing would never match the target, and would fail.
            let keys: Vec<ObjectKey> = batch.iter().map(|task| task.key.clone()).collect();
            let states = self.local_states(&keys).await?;
            let mut pending: Vec<(&KeyTask, &LocalKeyState)> =
                batch.iter().copied().zip(&states).collect();
            for _ in 0..MAX_REPAIRS {
                pending = self.repair(pending, report).await?;
            }
            for (task, _) in pending {
                report.fail(task.key.clone(), STILL_DIFFERS_MESSAGE.into());
            }
        }
        Ok(())
    }

    /// Returns the state of each key at this site.
    pub(super) async fn local_states(&self, keys: &[ObjectKey]) -> Result<Vec<LocalKeyState>> {
        let mut reads = Vec::new();
        for key in keys {
            reads.push(self.local_state(key).boxed());
        }
        try_join_all(reads).await
    }

    /// Returns the state of each key at the target, or the reason why the target refuses to tell.
    pub(super) async fn inspect(&self, states: &[&LocalKeyState]) -> Result<Vec<Result<KeyState>>> {
        let mut items = Vec::new();
        for source_state in states {
            items.push(OutgoingItem::new(
                source_state.key.clone(),
                Action::Inspect(source_state.number()),
            ));
        }
        let replies = send_batches(self.link, items).await?.into_iter();
        let state = |(_, reply)| match reply {
            Reply::KeyState(state) => Ok(state),
            other => Err(refusal(other)),
        };
        Ok(replies.map(state).collect())
    }

    async fn local_state(&self, key: &ObjectKey) -> Result<LocalKeyState> {
        let entries = self
            .link
            .store
            .newest_versions(&self.object_name(key))
            .await?;
        let first = entries.first();
        let greatest_number = first.map(|local| local.replica.number).unwrap_or_default();
        let hidden_by = first
            .filter(|local| is_local_only_marker(self.link, local))
            .map(|marker| {
                if marker.is_expiry() {
                    Difference::Expired
                } else {
                    Difference::Removed
                }
            });
        let mut entries = entries.into_iter();
        Ok(LocalKeyState {
            key: key.clone(),
            greatest_number,
            newest: entries.find(|local| !is_local_only_marker(self.link, local)),
            hidden_by,
        })
    }

    /// Inspects keys, and sends one repair for each key that needs it. Returns the repaired keys.
    async fn repair<'k>(
        &self,
        pending: Vec<(&'k KeyTask, &'k LocalKeyState)>,
        report: &mut SendReport,
    ) -> Result<Vec<(&'k KeyTask, &'k LocalKeyState)>> {
        let source_state: Vec<&LocalKeyState> = pending
            .iter()
            .map(|(_, source_state)| *source_state)
            .collect();
        let mut repairs = Vec::new();
        let mut outgoing = Vec::new();
        for ((task, source_state), target_state) in
            pending.into_iter().zip(self.inspect(&source_state).await?)
        {
            match target_state {
                Err(error) => report.fail(task.key.clone(), error.to_string()),
                Ok(target_state) => {
                    match self.compare_key(task, source_state, &target_state).await? {
                        KeyVerdict::Equal => {}
                        KeyVerdict::Differs(difference) => {
                            report.differences.count(&task.key, difference)
                        }
                        KeyVerdict::Repair(action, difference_to_count) => {
                            outgoing.push(match &source_state.newest {
                                Some(local) if action.version_id() == Some(local.replica.id()) => {
                                    OutgoingItem::of_entry(local, action)
                                }
                                _ => OutgoingItem::new(task.key.clone(), action),
                            });
                            repairs.push((task, source_state, difference_to_count));
                        }
                    }
                }
            }
        }

        let mut repaired = Vec::new();
        let mut copy_tasks = Vec::new();
        let replies = send_batches(self.link, outgoing).await?;
        for ((task, source_state, difference_to_count), (item, reply)) in
            repairs.into_iter().zip(replies)
        {
            let is_version_offer = matches!(&item.action,
                Action::Compare(offer) if matches!(offer.entry, OfferedEntry::Version(_)));
            match (reply, item.action.version_id()) {
                (Reply::Done, _) => {
                    if let Some(difference) = difference_to_count {
                        report.differences.count(&task.key, difference);
                    }
                }
                // The marker is that of the target's own lifecycle rule.
                (Reply::Missing, _) if matches!(item.action, Action::UndoExpiry(_)) => {
                    report.differences.count(&task.key, Difference::Expired);
                    continue;
                }
                (Reply::Missing, Some(id)) => {
                    let purpose = task.comparison.purpose;
                    let mut copy = KeyTask::for_comparison(item.key, task.with_replicas, purpose);
                    copy.changes.push((id, ChangeKind::Put));
                    copy_tasks.push(copy);
                }
                // The target has removed the version. The comparison before this check has already
                // counted that difference.
                (Reply::Removed(_), _) if is_version_offer => continue,
                (Reply::Removed(_), _) => {
                    report.differences.count(&task.key, Difference::Removed);
                    continue;
                }
                (other, _) => report.fail(item.key, refusal(other).to_string()),
            }
            repaired.push((task, source_state));
        }
        self.copy_changed_versions(&copy_tasks, report).await?;
        repaired.retain(|(task, _)| !report.failures.contains_key(&task.key));
        Ok(repaired)
    }

    async fn compare_key(
        &self,
        task: &KeyTask,
        source_state: &LocalKeyState,
        target_state: &KeyState,
    ) -> Result<KeyVerdict> {
        let target_has_version = target_state.newest.is_some_and(|newest| !newest.is_marker);
        if !source_state.has_object() && (!target_has_version || target_state.expiry.is_some()) {
            return Ok(KeyVerdict::Equal);
        }
        let purpose = task.comparison.purpose;
        let target_number = target_state.newest.map(|newest| newest.replica.number);
        Ok(match (target_state.newest, &source_state.newest) {
            (Some(newest), _) if source_state.is_same(&newest) => {
                match (target_state.expiry, source_state.hidden_by) {
                    // The target's lifecycle rule that has expired the object is gone or has been
                    // corrected, so the object may come back.
                    (Some(expiry), _) if purpose == ComparisonPurpose::Resync && !expiry.is_due => {
                        KeyVerdict::Repair(
                            Action::Undelete(expiry.marker),
                            Some(Difference::Returned),
                        )
                    }
                    (Some(expiry), _) => self.explain_expiry(&task.key, expiry.marker).await?,
                    (None, Some(difference)) => KeyVerdict::Differs(difference),
                    (None, None) => KeyVerdict::Equal,
                }
            }
            (Some(newest), _) if target_number > source_state.number() => {
                self.explain_newer_entry(&task.key, &newest, purpose)
                    .await?
            }
            (_, Some(local)) if should_send(self.link, local, task.with_replicas) => {
                let offer = self.offer_of(local, purpose);
                KeyVerdict::Repair(Action::Compare(Box::new(offer)), None)
            }
            // Our newest entry has come from another site, and this task leaves it to that site to
            // send such entries.
            _ => KeyVerdict::Equal,
        })
    }

    /// Explains an expiry that hides our current object at the target. We may have sent its marker,
    /// and the target may have missed that a client has removed the marker here.
    async fn explain_expiry(&self, key: &ObjectKey, marker: VersionId) -> Result<KeyVerdict> {
        if let VersionId::Number(number) = marker {
            let number = VersionNumber(number);
            let tombstones = self
                .link
                .store
                .tombstones(&self.object_name(key), number)
                .await?;
            if let Some((first, older)) = tombstones.split_first()
                && first.number == number
                && let Some(undo @ Action::UndoExpiry(_)) =
                    self.marker_action(key, first, older).await?
            {
                return Ok(KeyVerdict::Repair(undo, None));
            }
        }
        Ok(KeyVerdict::Differs(Difference::Expired))
    }

    /// Explains an entry of the target that is newer than all of ours. Either a client has written
    /// it there, or we have removed it, and the target has not followed.
    async fn explain_newer_entry(
        &self,
        key: &ObjectKey,
        target_entry: &EntrySummary,
        purpose: ComparisonPurpose,
    ) -> Result<KeyVerdict> {
        let number = target_entry.replica.number;
        let store = &self.link.store;
        let key_tombstones = store
            .tombstones(&self.object_name(key), VersionNumber(u64::MAX))
            .await?;
        for (index, marker) in key_tombstones.iter().enumerate() {
            if marker.number < number || marker.entry == RemovedEntry::Version {
                continue;
            }
            match self
                .marker_action(key, marker, &key_tombstones[index + 1..])
                .await?
            {
                Some(undelete @ Action::Undelete(_))
                    if marker.number == number && target_entry.replica.has_id =>
                {
                    return Ok(KeyVerdict::Repair(undelete, None));
                }
                Some(Action::Marker(replica)) if !target_entry.is_marker => {
                    let offer = Offer {
                        entry: OfferedEntry::Marker(replica),
                        purpose,
                        was_delivered: marker.removed_at <= self.delivered_up_to,
                        replaced: None,
                    };
                    return Ok(KeyVerdict::Repair(Action::Compare(Box::new(offer)), None));
                }
                _ => {}
            }
        }

        let tombstone = key_tombstones
            .iter()
            .find(|tombstone| tombstone.number == number);
        Ok(KeyVerdict::Differs(
            match tombstone.map(|tombstone| tombstone.by) {
                Some(RemovedBy::Client) => Difference::Removed,
                Some(RemovedBy::Lifecycle) => Difference::Expired,
                None => Difference::Newer,
            },
        ))
    }
}
