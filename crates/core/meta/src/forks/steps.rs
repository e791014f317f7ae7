//! The steps that fill a fork and open it, or remove it after a failure.
//!
//! A fork is a new bucket (the target) with the objects that a source bucket had at the *fork
//! point*. It first shares the source's current objects, and then undoes the changes since that
//! point.

use domain::change::Refusal;
use domain::event::{Event, EventKind};
use domain::feed::{FeedRow, MAX_CHANGES, Problem};
use domain::policy::{MAX_POLICIES, StoragePolicy};
use domain::record::ObjectName;
use domain::usage::{Usage, UsageRow};
use domain::version::{VersionInfo, VersionRow, Versioning};
use domain::{BucketName, ObjectKey};

use super::{ForkRow, Phase, private_attributes, private_settings};
use crate::machine::{self, CommandError, Machine, damaged_key, decode_version};
use crate::tables::Table;
use crate::{feed, keys, query, usage};

impl Machine<'_> {
    /// Takes one step, and returns the next phase. After a refusal, the fork must be removed.
    pub(super) fn advance_fork(
        &mut self,
        fork: &mut ForkRow,
        rows: u16,
    ) -> Result<Phase, CommandError> {
        let limit = usize::from(rows).clamp(1, MAX_CHANGES);
        match fork.phase.clone() {
            Phase::Sharing(from) => {
                let history = self.hold_for_fork(&fork.source, fork.place)?;
                let next = self.share_objects(fork, &from, limit)?;
                Ok(next.map_or(Phase::Undoing(history.newest), Phase::Sharing))
            }
            Phase::Undoing(last) => {
                let history = self.hold_for_fork(&fork.source, fork.place)?;
                if last == fork.place.after {
                    return self.open_fork(fork).map(|()| Phase::Done);
                }
                self.undo_changes(fork, &history, last, limit)
                    .map(Phase::Undoing)
            }
            Phase::Removing(reason) => {
                let prefix = keys::objects_of(&fork.target);
                let rows = machine::scan_prefix(&*self.tables, Table::Objects, &prefix, limit)?;
                for (key, _) in &rows {
                    let key = object_key(key, &fork.target)?;
                    self.remove_from_fork(fork, key)?;
                }
                Ok(if rows.len() < limit {
                    Phase::Failed(reason)
                } else {
                    Phase::Removing(reason)
                })
            }
            ended @ (Phase::Done | Phase::Failed(_)) => Ok(ended),
        }
    }

    /// Refuses if the target could not be created now. Returns the storage policy that it inherits.
    pub(super) fn check_space_for_fork(
        &self,
        source: &BucketName,
        target: &BucketName,
    ) -> Result<Option<StoragePolicy>, CommandError> {
        match self.check_new_bucket(target, &query::bucket_attributes(&*self.tables, source)?) {
            Err(CommandError::Refused(Refusal::TooMany { limit, .. })) => {
                let why = format!("the account has reached its limit of {limit} buckets");
                return Err(Problem::Full.because(why).into());
            }
            other => other?,
        }
        let policy = query::bucket(&*self.tables, source)?.and_then(|row| row.policy);
        if policy.is_some() && self.tables.count(Table::Policies)? >= MAX_POLICIES as u64 {
            let why = format!("{MAX_POLICIES} buckets have a redundancy of their own already");
            return Err(Problem::Full.because(why).into());
        }
        if crate::compression::setting(&*self.tables, Some(source))?.is_some()
            && let Some(why) = self.compression_limit()?
        {
            return Err(Problem::Full.because(why).into());
        }
        Ok(policy)
    }

    /// Adds the next objects of the source to the fork. Returns where to continue, if there may be
    /// more.
    fn share_objects(
        &mut self,
        fork: &mut ForkRow,
        from: &[u8],
        limit: usize,
    ) -> Result<Option<Vec<u8>>, CommandError> {
        let owner = self.owner_of(&fork.source)?;
        let end = keys::after_prefix(&keys::objects_of(&fork.source));
        let rows = self.tables.scan(Table::Objects, from, &end, limit)?;
        for (key, value) in &rows {
            let version = decode_version(Table::Objects, value)?;
            let key = object_key(key, &fork.source)?;
            self.add_to_fork(fork, key, version, &owner)?;
        }

        let Some((last, _)) = rows.get(limit - 1) else {
            return Ok(None);
        };
        // Continue after all versions of the last key. If a client deletes the current version, an
        // older one takes its place in this table, and the key would be added twice.
        let versions = keys::versions_of(&fork.source, object_key(last, &fork.source)?.as_bytes());
        Ok(Some(keys::after_prefix(&versions)))
    }

    /// Undoes up to `limit` changes, from number `last` downwards. Returns the next number to undo.
    fn undo_changes(
        &mut self,
        fork: &mut ForkRow,
        history: &FeedRow,
        last: u64,
        limit: usize,
    ) -> Result<u64, CommandError> {
        let owner = self.owner_of(&fork.source)?;
        let first = feed::change(&*self.tables, &fork.source, history, fork.place.after + 1)?;
        let next = last.saturating_sub(limit as u64).max(fork.place.after);
        for number in (next + 1..=last).rev() {
            let change = feed::change(&*self.tables, &fork.source, history, number)?;
            // Skip a change whose previous state is newer than the fork point. The earlier change
            // that created that state will be undone later.
            let is_later = change
                .before
                .as_ref()
                .is_some_and(|before| before.state > first.at);
            if is_later || change.before == change.after {
                continue;
            }

            self.remove_from_fork(fork, change.key.clone())?;
            if let Some(version) = feed::kept(&change)? {
                self.add_to_fork(fork, change.key, version, &owner)?;
            } else if change.before.is_some() {
                let why = format!(
                    "the history of {} has forgotten an object of that moment",
                    fork.source
                );
                return Err(Problem::Gone.because(why).into());
            }
        }
        Ok(next)
    }

    /// Adds a key that the fork does not have. The object keeps its creation time and its author,
    /// and loses its Object Lock.
    fn add_to_fork(
        &mut self,
        fork: &mut ForkRow,
        key: ObjectKey,
        VersionRow { object, info }: VersionRow,
        owner: &str,
    ) -> Result<(), CommandError> {
        let attributes = private_attributes(info.gateway_attributes(), owner).map_err(|error| {
            Problem::Invalid.because(format!("cannot read the attributes of an object: {error}"))
        })?;
        let info = VersionInfo {
            attributes,
            optional: info.optional,
            ..VersionInfo::default()
        };
        let bucket = fork.target.clone();
        fork.usage = fork.usage.plus(Usage::of_version(object.size));
        self.add_reference(object.body)?;
        let row = VersionRow { object, info };
        self.insert_row(&ObjectName { bucket, key }, self.at, &row, true)
    }

    fn remove_from_fork(&mut self, fork: &mut ForkRow, key: ObjectKey) -> Result<(), CommandError> {
        let bucket = fork.target.clone();
        let name = ObjectName { bucket, key };
        if let Some((_, version)) = machine::current(&*self.tables, &name)? {
            fork.usage = fork.usage.minus(Usage::of_version(version.object.size));
            self.retire_current(&name)?;
        }
        Ok(())
    }

    /// Creates the bucket. Its quota and default encryption are set only now, so that they cannot
    /// refuse any of the forked objects.
    fn open_fork(&mut self, fork: &ForkRow) -> Result<(), CommandError> {
        let ForkRow { source, target, .. } = fork;
        // Deleting the fork's row ends the reservation of the name, which would otherwise block the
        // creation of the bucket. The caller writes the row again, even after a refusal.
        self.delete(Table::Cluster, &keys::fork(target))?;
        let policy = self.check_space_for_fork(source, target)?;
        let settings = private_settings(&query::bucket_attributes(&*self.tables, source)?);
        self.set_bucket(target, None, Versioning::Never, &settings)?;
        self.set_bucket_policy(target, &policy.unwrap_or_default())?;
        self.inherit_compression(source, target)?;

        let row = UsageRow {
            usage: fork.usage,
            quota: usage::of_bucket(&*self.tables, source)?.quota,
            ..usage::of_bucket(&*self.tables, target)?
        };
        self.put(Table::Usage, &keys::bucket(target), &row)?;
        let event = Event::new(EventKind::BucketChanged, target);
        self.record(event.with(format_args!("it is a fork of {source}")))
    }
}

/// Returns the key of the object in a row of this bucket.
fn object_key(row_key: &[u8], bucket: &BucketName) -> Result<ObjectKey, CommandError> {
    let (key, _) = keys::parse_object(&row_key[keys::objects_of(bucket).len()..])
        .ok_or_else(|| damaged_key(Table::Objects))?;
    Ok(ObjectKey::parse(&key).map_err(|error| Problem::Invalid.because(error.to_string()))?)
}
