//! Gives keys the state that they had before a change.
//!
//! The version that the change has kept is written again, as a copy that shares its body. So no
//! data moves, the rules for any put apply, and the restore is in the feed like any other change.

use std::collections::BTreeSet;

use domain::change::{NewBody, Outcome, Precondition, PutObject, Refusal};
use domain::feed::{ChangeKind, ChangeRow, Cursor, FeedRow, MAX_CHANGES, Problem, Reversal};
use domain::level::{HISTORY_LEVEL, KEPT_NULL_LEVEL};
use domain::record::ObjectName;
use domain::version::{BucketInfo, Lock, MAX_ATTRIBUTES, VersionInfo, VersionRow, Versioning};
use domain::{BucketName, LogPosition};

use super::read::{check_cursor, no_history};
use super::{Label, change, kept, of_bucket, summary};
use crate::keys;
use crate::limits::within;
use crate::machine::{self, CommandError, Machine};
use crate::tables::{Table, Tables};

/// The state that a key gets.
pub(crate) enum Wanted {
    /// It had no object, and has none.
    Unchanged,
    /// It had no object.
    Deleted,
    /// It had this version, in this state.
    Version(Box<VersionRow>, LogPosition),
}

impl Machine<'_> {
    /// Calls `change` with the history, the number in `place` and the cluster ticks.
    pub(super) fn change_hold(
        &mut self,
        bucket: &BucketName,
        place: Cursor,
        change: fn(&mut FeedRow, u64, u64),
    ) -> Result<Outcome, CommandError> {
        let feed = of_bucket(&*self.tables, bucket)?.filter(|feed| feed.rule.keeps_data);
        let mut feed = feed.ok_or_else(|| no_history(bucket))?;
        let after = check_cursor(&feed, self.cluster.generation, place)?;
        change(&mut feed, after, self.ticks_ms);
        self.put_feed(bucket, &feed).map(|()| Outcome::Done)
    }

    /// Returns a result for each key. `marker` has the attributes of new delete markers. `body`
    /// replaces the one that the history keeps.
    pub(super) fn revert(
        &mut self,
        lease: LogPosition,
        bucket: &BucketName,
        keys: &[Reversal],
        marker: &[u8],
        body: Option<&NewBody>,
    ) -> Result<Outcome, CommandError> {
        within("keys", keys.len(), MAX_CHANGES)?;
        within("bytes of attributes", marker.len(), MAX_ATTRIBUTES)?;
        // The id of a version is the position of its command, so a key can get only one.
        if keys
            .iter()
            .map(|reversal| &reversal.key)
            .collect::<BTreeSet<_>>()
            .len()
            < keys.len()
        {
            return Err(Problem::Invalid.because("a key is named twice").into());
        }

        let mut results = Vec::with_capacity(keys.len());
        for reversal in keys {
            results.push(
                match self.revert_key(lease, bucket, reversal, marker, body) {
                    Ok(()) => Ok(()),
                    Err(CommandError::Refused(refusal)) => Err(refusal),
                    Err(error) => return Err(error),
                },
            );
        }
        Ok(Outcome::Reverted(results))
    }

    fn revert_key(
        &mut self,
        lease: LogPosition,
        bucket: &BucketName,
        reversal: &Reversal,
        marker: &[u8],
        body: Option<&NewBody>,
    ) -> Result<(), CommandError> {
        let name = ObjectName {
            bucket: bucket.clone(),
            key: reversal.key.clone(),
        };
        match wanted(&*self.tables, self.cluster.generation, &name, reversal)? {
            Wanted::Unchanged => Ok(()),
            Wanted::Deleted => {
                let restored = self.has_level(HISTORY_LEVEL)?.then_some(LogPosition(0));
                self.delete_current(&name, marker, restored).map(drop)
            }
            Wanted::Version(version, state) => {
                let body = body.cloned().unwrap_or(NewBody::Share(version.object.body));
                let label = Label {
                    kind: ChangeKind::Restore,
                    restored: Some(state),
                };
                self.write_again(lease, name, *version, body, label)
            }
        }
    }

    /// Writes a copy of a version as the newest version of its key.
    pub(crate) fn write_again(
        &mut self,
        lease: LogPosition,
        name: ObjectName,
        VersionRow { object, info }: VersionRow,
        body: NewBody,
        label: Label,
    ) -> Result<(), CommandError> {
        let put = PutObject {
            name,
            make_bucket: false,
            when: Precondition::default(),
            body,
            size: object.size,
            etag: object.etag,
            content_type: object.content_type,
            user_metadata: object.user_metadata,
        };
        // In place of a retention that has ended, the new version gets the default of its bucket.
        let without_retention = Lock {
            is_held: info.lock.is_held,
            ..Lock::default()
        };
        let lock = Some(info.lock).filter(|lock| self.is_retained(lock));
        let info = VersionInfo {
            lock: lock.unwrap_or(without_retention),
            attributes: info.gateway_attributes().to_vec(),
            ..VersionInfo::default()
        };
        self.write_object(lease, &put, info, Some(label)).map(drop)
    }
}

/// Returns the state that a key gets. Refuses if that is gone, or if the key has changed again.
pub(crate) fn wanted(
    tables: &dyn Tables,
    generation: u64,
    name: &ObjectName,
    reversal: &Reversal,
) -> Result<Wanted, CommandError> {
    let first = change_before(tables, generation, name, reversal.first)?;
    let last = change_before(tables, generation, name, reversal.last)?;
    let current = machine::current(tables, name)?.map(|version| summary(&version).state);
    if current != last.after.map(|after| after.state) {
        return Err(Refusal::Changed.into());
    }

    match (&first.before, kept(&first)?) {
        (None, _) if current.is_none() => Ok(Wanted::Unchanged),
        _ if destroys_old_version(tables, name)? => {
            let why = "versioning is suspended, so this would destroy the old version null: enable \
                versioning, or delete that version";
            Err(Problem::Invalid.because(why).into())
        }
        (None, _) => Ok(Wanted::Deleted),
        (Some(before), Some(version)) => Ok(Wanted::Version(Box::new(version), before.state)),
        (Some(_), None) => {
            let why = "the history has forgotten this version";
            Err(Problem::Gone.because(why).into())
        }
    }
}

/// Returns whether the next write of a key replaces an old version. The history only keeps current
/// ones, so no undo could bring it back.
fn destroys_old_version(tables: &dyn Tables, name: &ObjectName) -> Result<bool, CommandError> {
    let info: Option<BucketInfo> =
        machine::get(tables, Table::Settings, &keys::bucket_info(&name.bucket))?;
    let level: Option<u32> = machine::get(tables, Table::Cluster, keys::LEVEL)?;
    if info.unwrap_or_default().versioning != Versioning::Suspended || level < Some(KEPT_NULL_LEVEL)
    {
        return Ok(false);
    }

    let Some(at) = machine::get(
        tables,
        Table::Nulls,
        &keys::versions_of(&name.bucket, name.key.as_bytes()),
    )?
    else {
        return Ok(false);
    };
    let row = tables.get(Table::History, &keys::object(name, at))?;
    let row = row
        .map(|bytes| machine::decode_version(Table::History, &bytes))
        .transpose()?;
    Ok(row.is_some_and(|row| !row.info.is_marker))
}

/// Returns the change before a place, if it is one of this key within the history.
fn change_before(
    tables: &dyn Tables,
    generation: u64,
    name: &ObjectName,
    place: Cursor,
) -> Result<ChangeRow, CommandError> {
    let bucket = &name.bucket;
    let feed = of_bucket(tables, bucket)?.ok_or_else(|| no_history(bucket))?;
    let number = check_cursor(&feed, generation, place)?;
    if !number
        .checked_sub(1)
        .is_some_and(|previous| feed.can_restore(previous))
    {
        let why = "the history no longer has this change";
        return Err(Problem::Gone.because(why).into());
    }

    let row = change(tables, bucket, &feed, number)?;
    if row.key != name.key {
        let why = "this is a change of another key";
        return Err(Problem::Invalid.because(why).into());
    }
    Ok(row)
}
