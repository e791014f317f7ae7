//! Keeps other replicating sites from undoing what this site has decided: its deletes by lifecycle
//! rules (expiries), and its rollbacks to a restore point of a backup.
//!
//! After any restore, the other sites still have the later versions, and would send them back
//! within a minute. So the store accepts no replicated versions until its operator has made a
//! choice. To *catch up*, the store just accepts them again. To *keep the rollback*, each
//! replication rule first finds the objects that differ at the other site, and writes their local
//! state again as a new, newest version. The other sites' versions then arrive as noncurrent
//! versions.

use std::collections::BTreeSet;

use domain::change::site::{SiteChange, SiteStep};
use domain::change::{NewBody, Outcome, Refusal};
use domain::feed::ChangeKind;
use domain::feed::replication::{FailureQuery, RuleState};
use domain::feed::sites::{
    Differences, Inbound, RollbackChoice, RollbackPass, RollbackRow, Suspension,
};
use domain::record::ObjectName;
use domain::version::number::{BucketClock, VersionNumber};
use domain::version::tombstone::RemovedBy;
use domain::version::{MAX_ATTRIBUTES, VersionRow, Versioning};
use domain::{BucketName, LogPosition};

use crate::feed::{rule_details, rule_states};
use crate::limits::within;
use crate::machine::{self, CommandError, Machine};
use crate::offsite::RestoreFacts;
use crate::tables::{StorageError, Table, Tables};
pub use crate::versions::tombstones::{QUEUE_BYTES, of_key as tombstones_of_key, removed_keys};
use crate::versions::{arrivals, bucket_info, tombstones};
use crate::{keys, offsite, query};

/// Maximum number of sending sites that a bucket records. A further site replaces the one that has
/// been silent for longest.
const MAX_SENDERS: usize = 16;

/// A site that has sent nothing for this long before a restore point counts as retired.
const SENDER_RETIRES_MS: u64 = 30 * 86_400_000;

/// Returns what a gateway needs to know before it accepts versions from other sites for a bucket.
pub fn inbound(tables: &dyn Tables, bucket: &BucketName) -> Result<Inbound, StorageError> {
    Ok(Inbound {
        arrivals: arrivals(tables, bucket)?,
        suspension: suspension(tables, bucket)?,
        tombstones: tombstones::summary(tables, bucket)?,
        outdated_sender_ms: outdated_sender(tables)?.map(|(_, seen_ms)| seen_ms),
    })
}

/// Returns the bucket and the time that the last `SiteStep::NoteOutdatedSender` has stored.
fn outdated_sender(tables: &dyn Tables) -> Result<Option<(BucketName, u64)>, StorageError> {
    machine::get(tables, Table::Cluster, keys::OUTDATED_SENDER)
}

/// Returns the restore that still awaits the operator's choice between catching up and keeping it,
/// if there is one.
pub fn pending_rollback(tables: &dyn Tables) -> Result<Option<RollbackRow>, StorageError> {
    match machine::get(tables, Table::Cluster, keys::ROLLBACK)? {
        Some(row) if offsite::row(tables)?.is_paused => Ok(Some(row)),
        _ => Ok(None),
    }
}

/// Returns whether a replication rule is still returning its target to the restore point of a
/// rollback that was kept.
pub fn is_sending_rollback(tables: &dyn Tables) -> Result<bool, StorageError> {
    for rule in rule_states(tables, None, &FailureQuery::Nothing)? {
        if is_keeping_rollback(tables, &rule.bucket)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether another site may send versions to this store. That is assumed of each bucket
/// that takes part in replication, unless it has only sent plain copies to other kinds of stores.
pub fn has_other_sites(tables: &dyn Tables) -> Result<bool, StorageError> {
    for (bucket, _) in query::buckets(tables, None, usize::MAX)? {
        let clock: Option<BucketClock> =
            machine::get(tables, Table::Settings, &keys::bucket_clock(&bucket))?;
        let rules = rule_states(tables, Some(&bucket), &FailureQuery::Nothing)?;
        let sends_plain_copies =
            |rule: &RuleState| rule.progress.peer.is_some() && !rule.progress.has_versions();
        let only_sends_copies = !rules.is_empty() && rules.iter().all(sends_plain_copies);
        if clock.is_some() && !only_sends_copies || arrivals(tables, &bucket)? > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the buckets that cannot keep the open rollback, because they receive changes from a site
/// for which they have no rule.
pub fn receiving_only(tables: &dyn Tables) -> Result<Vec<BucketName>, StorageError> {
    let Some(pending) = pending_rollback(tables)? else {
        return Ok(Vec::new());
    };
    let mut found = Vec::new();
    for (bucket, _) in query::buckets(tables, None, usize::MAX)? {
        let rules = rule_states(tables, Some(&bucket), &FailureQuery::Nothing)?;
        let has_rule_for = |site: u128| {
            let id = format!("{site:x}");
            let mut peers = rules.iter().filter_map(|rule| rule.progress.peer.as_ref());
            peers.any(|peer| peer.site_id() == Some(&id))
        };
        let lacks_rule = senders(tables, &bucket)?
            .into_iter()
            .any(|(site, sent_ms)| {
                pending.point_ms.saturating_sub(sent_ms) < SENDER_RETIRES_MS && !has_rule_for(site)
            });
        // Release 0.8 has only counted the changes that a bucket received, without their senders.
        let has_no_rule = rules.is_empty() && arrivals(tables, &bucket)? > 0;
        if (lacks_rule || has_no_rule) && !pending.caught_up.contains(&bucket) {
            found.push(bucket);
        }
    }
    Ok(found)
}

/// Returns the id of each site that sends changes to a bucket, and the time of its latest record.
/// The site that was recorded last comes first.
fn senders(tables: &dyn Tables, bucket: &BucketName) -> Result<Vec<(u128, u64)>, StorageError> {
    Ok(machine::get(tables, Table::Settings, &keys::senders(bucket))?.unwrap_or_default())
}

fn is_keeping_rollback(tables: &dyn Tables, bucket: &BucketName) -> Result<bool, StorageError> {
    let rules = rule_details(tables, bucket)?;
    Ok(rules.iter().any(|(_, details)| details.rollback.is_some()))
}

fn suspension(
    tables: &dyn Tables,
    bucket: &BucketName,
) -> Result<Option<Suspension>, StorageError> {
    if pending_rollback(tables)?.is_some_and(|row| !row.caught_up.contains(bucket)) {
        return Ok(Some(Suspension::Undecided));
    }
    Ok(is_keeping_rollback(tables, bucket)?.then_some(Suspension::Keeping))
}

impl Machine<'_> {
    /// Executes [`Change::Site`](domain::change::Change::Site) for the holder of `lease`.
    pub(crate) fn change_site(
        &mut self,
        lease: LogPosition,
        change: &SiteChange,
    ) -> Result<Outcome, CommandError> {
        let bucket = &change.bucket;
        self.must_exist(bucket)?;
        self.check_settings(bucket, change.settings)?;
        let name_of = |key: &domain::ObjectKey| ObjectName {
            bucket: bucket.clone(),
            key: key.clone(),
        };
        match &change.step {
            SiteStep::Expire {
                deletions,
                attributes,
            } => {
                self.remover = RemovedBy::Lifecycle;
                let outcome = self.delete_versions(bucket, deletions, attributes);
                self.remover = RemovedBy::Client;
                return outcome;
            }
            SiteStep::Readmit(key, number) => self.remove_tombstone(&name_of(key), *number)?,
            SiteStep::Supersede {
                key,
                seen,
                above,
                attributes,
            } => {
                let name = name_of(key);
                self.check_rewrite(&name, *seen, attributes)?;
                self.check_foreign_number(bucket, *above)?;
                let current = machine::current(&*self.tables, &name)?.map(|(_, row)| row);
                self.number_above = *above;
                let written = self.write_entry_again(lease, name, current, attributes);
                self.number_above = VersionNumber::default();
                written?;
            }
            SiteStep::Reinstate {
                key,
                seen,
                entry,
                attributes,
            } => {
                let name = name_of(key);
                self.check_rewrite(&name, *seen, attributes)?;
                let found = query::version(&*self.tables, &name, Some(*entry))?;
                let row = found.ok_or(Refusal::Changed)?.row;
                let version = Some(row).filter(|row| !row.info.is_marker);
                self.is_backdating = true;
                let written = self.write_entry_again(lease, name, version, attributes);
                self.is_backdating = false;
                written?;
            }
            SiteStep::CatchUp => {
                if let Some(mut row) = pending_rollback(&*self.tables)? {
                    row.caught_up.insert(bucket.clone());
                    self.put(Table::Cluster, keys::ROLLBACK, &row)?;
                }
            }
            SiteStep::NoteOutdatedSender => {
                let row = (bucket, self.now_ms);
                self.put(Table::Cluster, keys::OUTDATED_SENDER, &row)?;
            }
            SiteStep::NoteSender(site) => {
                let mut all = senders(&*self.tables, bucket)?;
                all.retain(|(other, _)| other != site);
                all.insert(0, (*site, self.now_ms));
                all.truncate(MAX_SENDERS);
                self.put(Table::Settings, &keys::senders(bucket), &all)?;
            }
        }
        Ok(Outcome::Done)
    }

    /// Removes the record of the sites that send to a bucket, which is being deleted.
    pub(crate) fn forget_senders(&mut self, bucket: &BucketName) -> Result<(), CommandError> {
        if senders(&*self.tables, bucket)?.is_empty() {
            return Ok(());
        }
        self.delete(Table::Settings, &keys::senders(bucket))
    }

    /// Records a restore, which suspends the versions from other sites for all buckets.
    pub(crate) fn note_restore(&mut self, facts: RestoreFacts) -> Result<(), CommandError> {
        // If the backup was taken while an earlier restore awaited the operator's choice, that
        // choice is still open.
        let earlier = pending_rollback(&*self.tables)?;
        let is_rollback = facts.is_rollback() || earlier.as_ref().is_some_and(|row| row.has_sites);
        let row = RollbackRow {
            point_ms: earlier.map_or(facts.point_ms, |row| row.point_ms),
            has_sites: is_rollback && has_other_sites(&*self.tables)?,
            caught_up: BTreeSet::new(),
        };
        self.put(Table::Cluster, keys::ROLLBACK, &row)
    }

    /// Executes the operator's choice. Returns `false` if the choice is to keep a rollback, but
    /// there is none.
    pub(crate) fn choose_after_rollback(
        &mut self,
        choice: RollbackChoice,
    ) -> Result<bool, CommandError> {
        let pending = pending_rollback(&*self.tables)?;
        let mut is_keeping_rollback = false;
        for rule in rule_states(&*self.tables, None, &FailureQuery::Nothing)? {
            let target = &rule.progress.scope.target;
            let mut details = self.details_of(&rule.bucket, target)?;
            match (choice, &pending) {
                (RollbackChoice::CatchUp, _) => details.rollback = None,
                (RollbackChoice::Keep, Some(row)) if !row.caught_up.contains(&rule.bucket) => {
                    details.rollback_result = Differences::default();
                    details.rollback = Some(RollbackPass {
                        point_ms: row.point_ms,
                        after: None,
                    });
                }
                (RollbackChoice::Keep, _) => {}
            }
            is_keeping_rollback |= details.rollback.is_some();
            self.put_details(&rule.bucket, target, &details)?;
        }
        self.delete(Table::Cluster, keys::ROLLBACK)?;
        Ok(choice == RollbackChoice::CatchUp || pending.is_some() || is_keeping_rollback)
    }

    /// Refuses to write a new version of an object unless `seen` is still its greatest version
    /// number.
    fn check_rewrite(
        &self,
        name: &ObjectName,
        seen: VersionNumber,
        marker: &[u8],
    ) -> Result<(), CommandError> {
        within("bytes of attributes", marker.len(), MAX_ATTRIBUTES)?;
        // Without versioning, the new version would replace the one that it copies.
        let versioning = bucket_info(&*self.tables, &name.bucket)?.versioning;
        if versioning != Versioning::Enabled || self.newest_number(name)? != seen {
            return Err(Refusal::Changed.into());
        }
        Ok(())
    }

    /// Writes a copy of `version`, or else a delete marker with the attributes `marker`.
    fn write_entry_again(
        &mut self,
        lease: LogPosition,
        name: ObjectName,
        version: Option<VersionRow>,
        marker: &[u8],
    ) -> Result<(), CommandError> {
        match version {
            Some(version) => {
                let body = NewBody::Share(version.object.body);
                self.write_again(lease, name, version, body, ChangeKind::Copy.into())
            }
            None => self.delete_current(&name, marker, None).map(drop),
        }
    }
}
