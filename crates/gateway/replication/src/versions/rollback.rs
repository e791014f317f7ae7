//! Makes a replication target follow a rollback of this site, without removing a version there.
//!
//! A *site* is one of the stores that replicate to each other. A *rollback* restores this site from
//! a backup to an earlier moment, the *restore point*. An *entry* is a version or a delete marker.
//! Its *number* contains the time of its write, and the entry with the greatest number is current
//! at all sites.
//!
//! The target still has the versions that this site wrote after the restore point. They have the
//! greatest numbers, so they would become current here again. For each such key, this site
//! therefore writes its restored state once more, with a still greater number. Ordinary replication
//! then makes that new version, or that new delete marker, current at the target.
//!
//! Example: the restore point has version 5 of a key, and ransomware has written version 9. This
//! site copies version 5 to a new version 10. Both sites end with the versions 5, 9 and 10.
//!
//! Some keys are *spared*, as the report says: they keep the target's state, and are reported to
//! the operator. That applies if a client of another site may have changed the key, or if only the
//! target still had its object at the restore point. Entries that this site wrote after the restore
//! point may hide the state to keep. The target then writes its last good entry again, because only
//! the target has that content.
//!
//! Example: a client of the target has written version 7 before the ransomware wrote version 9. The
//! target copies version 7 to a new version 10, and its own rule sends that version here.

use domain::ObjectKey;
use domain::feed::sites::{Difference, Differences, RollbackPass};
use domain::version::VersionId;
use domain::version::number::VersionNumber;
use domain::version::tombstone::{RemovedBy, TombstoneSummary};
use futures_util::FutureExt;
use s3::model::{Attribute, Bucket};
use s3::replicas::comparison::{
    EntryOrigin, EntrySummary, KeyState, MAX_SEARCHED_ENTRIES, tags_fingerprint,
};
use s3::replicas::{Action, Item, MAX_ITEMS, Reply};
use s3::store::{LocalVersion, ObjectLookup};
use transfer::{Result, TransferError};

use super::comparison::common_page_end;
use super::requests::{expect_done, refusal, run_limited, send_item, send_query};
use super::verification::LocalKeyState;
use super::{Sender, list_request, placeholder_key};

/// The number of this site's versions that are handled in one page.
const PAGE_VERSIONS: usize = 500;

/// The time in a version's number can be this much earlier than the time of its write, because the
/// clock that generates a bucket's numbers follows a jump of the wall clock only slowly.
const NUMBER_MARGIN_MS: u64 = 86_400_000;

/// The clocks of two sites differ by at most this much, or else their signatures fail.
const CLOCK_MARGIN_MS: u64 = 15 * 60_000;

/// The facts that decide whether an entry of the target was written after the restore point.
struct RestorePointFacts<'a> {
    bucket: &'a Bucket,
    point_ms: u64,
    /// An entry whose number contains a time before this one is from before the restore point, or
    /// from a deleted bucket. In Unix milliseconds.
    since_ms: u64,
    tombstones: Option<TombstoneSummary>,
}

/// The action for one key.
enum RollbackDecision {
    /// The sites agree, or they already differed in this way at the restore point.
    NoChange,
    /// The sites differ, but a new write could hide what the target must keep. The key is only
    /// reported, and the operator decides.
    KeepTargetState,
    /// The restored state is written again, with a greater number than this.
    WriteAbove(VersionNumber),
    /// The key is spared, and the target must write the entry with this id again, because entries
    /// that this site wrote after the restore point hide it.
    Reinstate(VersionId),
}

/// The target's newest entry of a key, apart from those that this site wrote after the restore
/// point.
enum EntryToKeep {
    Entry {
        entry: EntrySummary,
        /// Whether a lifecycle rule of the target has expired the entry.
        is_expired: bool,
    },
    /// The target has no such entry.
    Nothing,
    /// The search has reached its limit of entries without a result.
    Unknown,
}

impl Sender<'_> {
    /// Handles the next keys. Returns the results, and the key after which the pass continues.
    pub async fn keep_rollback(
        &self,
        pass: &RollbackPass,
    ) -> Result<(Differences, Option<ObjectKey>)> {
        let link = self.link;
        let bucket = link.store.bucket(&link.bucket).await?;
        let since_ms = pass.point_ms.saturating_sub(NUMBER_MARGIN_MS);
        let restore_point = RestorePointFacts {
            bucket: &bucket,
            point_ms: pass.point_ms,
            since_ms: since_ms.max(bucket.created_ms),
            tombstones: link.store.inbound(&link.bucket).await?.tombstones,
        };
        let (keys, last) = self
            .keys_at_either_site(pass, restore_point.since_ms)
            .await?;
        if link.rule.deletes_versions {
            self.renew_legal_holds(&bucket, pass.after.as_ref(), last.as_ref())
                .await?;
        }

        let mut differences = Differences::default();
        for batch in keys.chunks(MAX_ITEMS) {
            let states = self.local_states(batch).await?;
            let states: Vec<&LocalKeyState> = states.iter().collect();
            let mut writes = Vec::new();
            for (source_state, target_state) in states.iter().zip(self.inspect(&states).await?) {
                writes.push(
                    self.roll_back_key(&restore_point, source_state, target_state?)
                        .boxed(),
                );
            }
            let mut results = run_limited(writes, MAX_ITEMS).await?;
            results.sort();
            for (key, difference) in results.into_iter().flatten() {
                differences.count(&key, difference);
            }
        }
        Ok((differences, last))
    }

    /// Sets the legal holds in a range of keys again, which makes them the latest change. After the
    /// restore point, a rule that passes on deletes of versions may have lifted them at the target.
    /// When the sites merge attributes, the later change wins, so the holds would otherwise be
    /// lifted here too.
    async fn renew_legal_holds(
        &self,
        bucket: &Bucket,
        after: Option<&ObjectKey>,
        last: Option<&ObjectKey>,
    ) -> Result<()> {
        let store = &self.link.store;
        let mut request = list_request(self.link.rule.prefix.as_bytes(), PAGE_VERSIONS);
        request.after = after.map_or_else(Vec::new, |key| key.as_bytes().to_vec());
        loop {
            let (versions, has_more) = self.link.covered_versions(&request).await?;
            for local in &versions {
                if last.is_some_and(|last| local.key > *last) {
                    return Ok(());
                }
                let hold = local
                    .version
                    .as_ref()
                    .and_then(|version| version.lock.legal_hold);
                if hold != Some(true) {
                    continue;
                }
                let name = self.object_name(&local.key);
                let (_, found) = store.find(&name, Some(local.replica.id())).await?;
                // A client of this site may have lifted the hold since the list.
                if let ObjectLookup::Object(found) = found
                    && found.object.attributes.lock.legal_hold == Some(true)
                {
                    let hold = Attribute::LegalHold(true);
                    store
                        .set_object(&name, &found.object, hold, bucket.changed_at)
                        .await?;
                }
            }
            let Some(end) = versions.last().filter(|_| has_more) else {
                return Ok(());
            };
            request.after = end.key.as_bytes().to_vec();
            request.after_place = Some(end.replica.number.position());
        }
    }

    /// Returns the next page of keys that exist here, or for which the target has an entry from
    /// this site since `since_ms`. Also returns the page's last key if more follow.
    async fn keys_at_either_site(
        &self,
        pass: &RollbackPass,
        since_ms: u64,
    ) -> Result<(Vec<ObjectKey>, Option<ObjectKey>)> {
        let link = self.link;
        let list = Item {
            key: placeholder_key(link),
            action: Action::ListReceived {
                after: pass.after.clone(),
                since_ms,
            },
        };
        // The target lists one prefix at a time. The page ends in the first prefix that has more
        // keys.
        let mut keys = Vec::new();
        let mut target_last = None;
        for prefix in link.rule.prefixes() {
            match send_query(link, prefix, &list).await? {
                Reply::Keys(found, last) if last.is_none() || last > pass.after => {
                    keys.extend(found);
                    target_last = last;
                }
                other => return Err(refusal(other)),
            }
            if target_last.is_some() {
                break;
            }
        }
        // The keys come from another site, and decoding does not check their length.
        keys.retain(|key| ObjectKey::parse(key.as_bytes()).is_ok());

        let mut request = list_request(link.rule.prefix.as_bytes(), PAGE_VERSIONS);
        request.after = (pass.after.as_ref()).map_or_else(Vec::new, |key| key.as_bytes().to_vec());
        let (versions, has_more) = link.covered_versions(&request).await?;
        let source_last = versions.last().filter(|_| has_more);
        let last = common_page_end(source_last.map(|local| local.key.clone()), target_last);
        keys.extend(versions.into_iter().map(|local| local.key));
        keys.retain(|key| {
            link.rule.covers(key.as_bytes()) && last.as_ref().is_none_or(|last| key <= last)
        });
        keys.sort();
        keys.dedup();
        Ok((keys, last))
    }

    /// Writes the state of a key again if the target needs that.
    async fn roll_back_key(
        &self,
        restore_point: &RestorePointFacts<'_>,
        source_state: &LocalKeyState,
        target_state: KeyState,
    ) -> Result<Option<(ObjectKey, Difference)>> {
        let key = &source_state.key;
        // `target_state.newest` leaves out the delete markers of the target's lifecycle rules. Such
        // a marker is never replicated, so the version that it hides could still become current
        // here.
        let decision = match target_state.newest {
            Some(newest) if source_state.is_same(&newest) => {
                if !has_later_tags(source_state, &newest) {
                    RollbackDecision::NoChange
                } else if newest.has_local_change {
                    RollbackDecision::KeepTargetState
                } else {
                    RollbackDecision::WriteAbove(source_state.greatest_number)
                }
            }
            Some(newest) if Some(newest.replica.number) > source_state.number() => {
                self.decide_on_newer_target_entry(
                    restore_point,
                    source_state,
                    newest,
                    &target_state,
                )
                .await?
            }
            _ => self.decide_on_missing_entry(restore_point, source_state, &target_state),
        };
        let difference = match decision {
            RollbackDecision::NoChange => return Ok(None),
            RollbackDecision::KeepTargetState => Difference::Spared,
            RollbackDecision::Reinstate(entry) => {
                self.reinstate(key, entry).await?;
                Difference::Spared
            }
            RollbackDecision::WriteAbove(above) => {
                let name = self.object_name(key);
                let store = &self.link.store;
                let written = store.supersede(
                    &name,
                    restore_point.bucket,
                    source_state.greatest_number,
                    above,
                );
                written.await.map_err(|error| {
                    TransferError::Invalid(format!(
                        "the rollback cannot be kept for {key}, until you upload or delete that \
                         object: {}",
                        error.message
                    ))
                })?;
                Difference::RolledBack
            }
        };
        if difference == Difference::Spared {
            let bucket = &self.link.bucket;
            tracing::info!(%bucket, ?key, "the rollback spares a key");
        }
        Ok(Some((key.clone(), difference)))
    }

    /// Lets the target make a copy of an old entry current.
    async fn reinstate(&self, key: &ObjectKey, entry: VersionId) -> Result<()> {
        let item = Item {
            key: key.clone(),
            action: Action::MakeCurrentAgain(entry),
        };
        expect_done(send_item(self.link, None, &item).await?).map_err(|error| {
            TransferError::Invalid(format!(
                "the rollback cannot be kept for {key}, until you upload or delete that object at \
                 the target, which has refused to make its version {entry} current again: {error}"
            ))
        })
    }

    /// Decides about a key whose newest entry at the target is newer than all of ours.
    async fn decide_on_newer_target_entry(
        &self,
        restore_point: &RestorePointFacts<'_>,
        source_state: &LocalKeyState,
        newest: EntrySummary,
        target_state: &KeyState,
    ) -> Result<RollbackDecision> {
        let key = &source_state.key;
        let is_absent_at_both = !source_state.has_object() && newest.is_marker;
        let keep_if_different = if is_absent_at_both {
            RollbackDecision::NoChange
        } else {
            RollbackDecision::KeepTargetState
        };
        if !is_written_by_this_site(restore_point, &newest) {
            return Ok(keep_if_different);
        }
        if !self
            .is_after_restore_point(restore_point, key, newest.replica.number)
            .await?
        {
            return Ok(RollbackDecision::NoChange);
        }
        let (entry_to_keep, is_expired) = match self
            .find_entry_to_keep(restore_point, source_state, &newest, target_state)
            .await?
        {
            EntryToKeep::Entry { entry, is_expired } => (Some(entry), is_expired),
            EntryToKeep::Nothing => (None, false),
            EntryToKeep::Unknown => return Ok(RollbackDecision::KeepTargetState),
        };

        // Spare the key if another site wrote one of the earlier entries. Our restored state would
        // hide that write too, although only our own later write is to be undone.
        let other_site_entry = entry_to_keep.filter(|entry_to_keep| {
            Some(entry_to_keep.replica.number) > source_state.number()
                && !is_written_by_this_site(restore_point, entry_to_keep)
        });
        let is_removed_by_client = target_state
            .removal
            .is_some_and(|removal| removal.by == Some(RemovedBy::Client));
        if source_state.has_object() {
            // A rule without `deletes_versions` cannot have removed our restored version at the
            // target. So a client there has erased it, and a new copy would bring it back.
            let is_erased = is_removed_by_client && !self.link.rule.deletes_versions;
            return Ok(
                match if is_erased {
                    entry_to_keep
                } else {
                    other_site_entry
                } {
                    Some(entry_to_keep) if entry_to_keep.is_marker && newest.is_marker => {
                        RollbackDecision::KeepTargetState
                    }
                    Some(entry_to_keep) => RollbackDecision::Reinstate(entry_to_keep.replica.id()),
                    None if is_erased => RollbackDecision::KeepTargetState,
                    None => RollbackDecision::WriteAbove(newest.replica.number),
                },
            );
        }
        if let Some(entry_to_keep) =
            other_site_entry.filter(|entry_to_keep| !entry_to_keep.is_marker)
            && self
                .is_after_restore_point(restore_point, key, entry_to_keep.replica.number)
                .await?
        {
            return Ok(RollbackDecision::Reinstate(entry_to_keep.replica.id()));
        }

        // If we have no delete marker above the target's object, this site may have expired or
        // purged the object before the restore point, while the target kept it on purpose. A new
        // delete marker from here would let the target's lifecycle rules erase that object.
        let our_marker = source_state
            .newest
            .as_ref()
            .filter(|local| local.version.is_none());
        let is_undeleted = is_removed_by_client;
        let object_to_keep = entry_to_keep.filter(|entry_to_keep| {
            let is_above =
                |marker: &LocalVersion| marker.replica.number > entry_to_keep.replica.number;
            !entry_to_keep.is_marker && (is_undeleted || !our_marker.is_some_and(is_above))
        });
        // A new delete marker would be replicated to all targets, and another target may still
        // serve the object.
        let has_other_targets = has_several_targets(restore_point.bucket);
        let has_hidden_version = source_state.newest.is_some() && our_marker.is_none();
        Ok(match object_to_keep {
            Some(entry_to_keep) if !is_expired => {
                RollbackDecision::Reinstate(entry_to_keep.replica.id())
            }
            _ if is_absent_at_both => RollbackDecision::NoChange,
            Some(entry_to_keep) if has_other_targets => {
                RollbackDecision::Reinstate(entry_to_keep.replica.id())
            }
            None if has_other_targets && has_hidden_version => RollbackDecision::KeepTargetState,
            _ => RollbackDecision::WriteAbove(newest.replica.number),
        })
    }

    /// Searches the target's entries below `newest` for the first one to keep. It skips the markers
    /// of lifecycle rules, and the entries that this site wrote after the restore point.
    async fn find_entry_to_keep(
        &self,
        restore_point: &RestorePointFacts<'_>,
        source_state: &LocalKeyState,
        newest: &EntrySummary,
        target_state: &KeyState,
    ) -> Result<EntryToKeep> {
        let mut page = target_state.older_entries.clone();
        let mut below = newest.replica.number;
        let mut is_expired = false;
        let mut searched_entries = 0;
        while searched_entries < MAX_SEARCHED_ENTRIES {
            for entry in page.entries.iter().copied() {
                below = entry.replica.number;
                let is_skipped = entry.is_expiry
                    || Some(below) > source_state.number()
                        && is_written_by_this_site(restore_point, &entry)
                        && self
                            .is_after_restore_point(restore_point, &source_state.key, below)
                            .await?;
                if !is_skipped {
                    return Ok(EntryToKeep::Entry { entry, is_expired });
                }
                is_expired = entry.is_expiry;
            }
            if !page.has_more {
                return Ok(EntryToKeep::Nothing);
            }
            // An empty page counts too, so that a faulty target cannot keep the search running.
            searched_entries += page.entries.len().max(1);
            let item = Item {
                key: source_state.key.clone(),
                action: Action::ListEarlier(below),
            };
            page = match send_item(self.link, None, &item).await? {
                Reply::Entries(next) => next,
                other => return Err(refusal(other)),
            };
        }
        Ok(EntryToKeep::Unknown)
    }

    /// Decides about a key whose newest entry here is missing at the target. Usually there is
    /// nothing to do, because a later comparison sends that entry. It does not if a client has
    /// removed the entry at the target.
    fn decide_on_missing_entry(
        &self,
        restore_point: &RestorePointFacts<'_>,
        source_state: &LocalKeyState,
        target_state: &KeyState,
    ) -> RollbackDecision {
        let is_removed_since = target_state.removal.is_some_and(|removal| {
            removal.by == Some(RemovedBy::Client)
                && removal.removed_ms.saturating_add(CLOCK_MARGIN_MS) >= restore_point.point_ms
        });
        let target_has_version = target_state.newest.is_some_and(|newest| !newest.is_marker);
        if !is_removed_since || !source_state.has_object() && !target_has_version {
            RollbackDecision::NoChange
        } else if source_state.has_object() && self.link.rule.deletes_versions {
            RollbackDecision::WriteAbove(source_state.greatest_number)
        } else {
            // The removal may be the target's own choice. A rule without `deletes_versions` cannot
            // have removed a version there. A marker may have been removed at either site, and a
            // new marker could hide what a client of the target has undeleted.
            RollbackDecision::KeepTargetState
        }
    }

    /// Returns whether an entry that only the target has was written after the restore point. It
    /// may instead be an older entry that this site had already removed or expired, and the target
    /// must keep those. A tombstone here, the record of such a removal, tells the two cases apart.
    async fn is_after_restore_point(
        &self,
        restore_point: &RestorePointFacts<'_>,
        key: &ObjectKey,
        number: VersionNumber,
    ) -> Result<bool> {
        let is_forgotten = |summary: TombstoneSummary| summary.may_have_forgotten(number);
        if number.clock_ms() < Some(restore_point.since_ms)
            || restore_point.tombstones.is_some_and(is_forgotten)
        {
            return Ok(false);
        }
        let tombstones = self
            .link
            .store
            .tombstones(&self.object_name(key), number)
            .await?;
        Ok(tombstones
            .first()
            .is_none_or(|first| first.number != number))
    }
}

/// Returns whether the target has newer tags on the current version than the restored site has.
/// Replication would bring those tags back here, where they could change which lifecycle rules and
/// policies apply.
fn has_later_tags(source_state: &LocalKeyState, target_entry: &EntrySummary) -> bool {
    let current = source_state
        .newest
        .as_ref()
        .filter(|_| source_state.has_object());
    current.is_some_and(|local| {
        target_entry.replica.clocks.tags > local.replica.clocks.tags
            && target_entry.tags_fingerprint != tags_fingerprint(local.version.as_ref())
    })
}

fn is_written_by_this_site(restore_point: &RestorePointFacts<'_>, newest: &EntrySummary) -> bool {
    match newest.source {
        EntryOrigin::Sender => true,
        EntryOrigin::Other => false,
        // The target does not know which site has written the entry. If this site has only one
        // target, assume that everything that was replicated to that target has come from here.
        EntryOrigin::Unknown => !has_several_targets(restore_point.bucket),
    }
}

fn has_several_targets(bucket: &Bucket) -> bool {
    let rules = &bucket.replication;
    rules.iter().any(|rule| rule.target != rules[0].target)
}
