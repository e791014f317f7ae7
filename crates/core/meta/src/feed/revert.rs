//! Gives keys the state that they had before a change.
//!
//! The version that the change has kept is written again, as a copy that shares its body. So no
//! data moves, the rules for any put apply, and the restore is in the feed like any other change.

use std::collections::BTreeSet;

use domain::change::{NewBody, Outcome, Precondition, PutObject, Refusal};
use domain::feed::{ChangeKind, ChangeRow, Cursor, MAX_CHANGES, Problem, Reversal};
use domain::record::ObjectName;
use domain::version::{Lock, MAX_ATTRIBUTES, VersionInfo, VersionRow};
use domain::{BucketName, LogPosition};

use super::read::{check_cursor, no_history};
use super::{Label, change, kept, of_bucket, summary};
use crate::limits::within;
use crate::machine::{self, CommandError, Machine};

impl Machine<'_> {
    /// Returns a result for each key. `marker` has the attributes of new delete markers.
    pub(super) fn revert(
        &mut self,
        lease: LogPosition,
        bucket: &BucketName,
        keys: &[Reversal],
        marker: &[u8],
    ) -> Result<Outcome, CommandError> {
        within("keys", keys.len(), MAX_CHANGES)?;
        within("bytes of attributes", marker.len(), MAX_ATTRIBUTES)?;
        // The id of a version is the position of its command, so a key can get only one.
        if keys.iter().map(|it| &it.key).collect::<BTreeSet<_>>().len() < keys.len() {
            return Err(Problem::Invalid.because("a key is named twice").into());
        }

        let mut results = Vec::with_capacity(keys.len());
        for reversal in keys {
            results.push(match self.revert_key(lease, bucket, reversal, marker) {
                Ok(()) => Ok(()),
                Err(CommandError::Refused(refusal)) => Err(refusal),
                Err(error) => return Err(error),
            });
        }
        Ok(Outcome::Reverted(results))
    }

    fn revert_key(
        &mut self,
        lease: LogPosition,
        bucket: &BucketName,
        reversal: &Reversal,
        marker: &[u8],
    ) -> Result<(), CommandError> {
        let name = ObjectName {
            bucket: bucket.clone(),
            key: reversal.key.clone(),
        };
        let first = self.change_before(&name, reversal.first)?;
        let last = self.change_before(&name, reversal.last)?;
        let current = machine::current(&*self.tables, &name)?;
        if current.as_ref().map(summary) != last.after {
            return Err(Refusal::Changed.into());
        }

        match (&first.before, kept(&first)?) {
            (None, _) if current.is_none() => Ok(()),
            (None, _) => self.delete_current(&name, marker).map(drop),
            (Some(before), Some(version)) => self.write_again(lease, name, version, before.state),
            (Some(_), None) => {
                let why = "the history has forgotten this version";
                Err(Problem::Gone.because(why).into())
            }
        }
    }

    /// Returns the change before a place, if it is one of this key within the history.
    fn change_before(&self, name: &ObjectName, place: Cursor) -> Result<ChangeRow, CommandError> {
        let bucket = &name.bucket;
        let feed = of_bucket(&*self.tables, bucket)?.ok_or_else(|| no_history(bucket))?;
        let number = check_cursor(&feed, self.cluster.generation, place)?;
        if !number.checked_sub(1).is_some_and(|it| feed.can_restore(it)) {
            let why = "the history no longer has this change";
            return Err(Problem::Gone.because(why).into());
        }

        let row = change(&*self.tables, bucket, &feed, number)?;
        if row.key != name.key {
            return Err(Problem::Invalid
                .because("this is a change of another key")
                .into());
        }
        Ok(row)
    }

    fn write_again(
        &mut self,
        lease: LogPosition,
        name: ObjectName,
        VersionRow { object, info }: VersionRow,
        state: LogPosition,
    ) -> Result<(), CommandError> {
        let put = PutObject {
            name,
            make_bucket: false,
            when: Precondition::default(),
            body: NewBody::Share(object.body),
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
        let lock = Some(info.lock).filter(|it| self.is_retained(it));
        let info = VersionInfo {
            lock: lock.unwrap_or(without_retention),
            attributes: info.attributes,
            ..VersionInfo::default()
        };
        let label = Label {
            kind: ChangeKind::Restore,
            restored: Some(state),
        };
        self.write_object(lease, &put, info, Some(label)).map(drop)
    }
}
