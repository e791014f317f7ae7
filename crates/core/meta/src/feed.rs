//! Writes the [feed](domain::feed) of a bucket, in the same command as each change.
//!
//! A feed is the numbered list of the changes of a bucket's objects. A *history* is a feed that
//! also keeps the replaced versions with their content (their *bodies*), so that a *restore* can
//! bring them back.
//!
//! Every change of a version goes through `Machine::recorded`, for S3, the native API and lifecycle
//! rules. That function compares the current object before and after the change, so it works with
//! and without versioning. In a history, the change's row also keeps the replaced version and holds
//! a reference to its body. So garbage collection leaves the old data alone, and repair protects it
//! like any other data.
//!
//! A change in a bucket without a feed costs one more lookup in a small table. With a feed, it
//! costs two more reads and two more writes, and with a history three writes for the old body.

mod bodies;
pub(crate) mod consistency;
mod cursors;
mod default_history;
mod for_forks;
mod read;
mod replication;
mod revert;
mod rule_details;
mod rules;
mod trim;

use domain::author::RowFields;
use domain::change::{FeedChange, NewBody, Outcome, PutOptions};
use domain::feed::{ChangeKind, ChangeRow, FeedRow, Problem, Step, Summary, Time};
use domain::level::HISTORY_LEVEL;
use domain::record::ObjectName;
use domain::sentences::refusals;
use domain::version::{VersionId, VersionRow};
use domain::{BucketName, LogPosition};

pub use self::read::{
    NamedCursor, all, began_ms, change, changes, cursors, of_bucket, page, rows_before, waiting,
};
pub use self::replication::{rule_state, rule_states};
pub(crate) use self::revert::{Wanted, wanted};
pub use self::rule_details::rule_details;
pub(crate) use self::rules::{describe, reply_to_operator};
pub use self::trim::{is_due, last_given_up};
use crate::keys;
use crate::machine::{self, CommandError, Machine};
use crate::tables::{StorageError, Table};

/// The fields of a change's row that cannot be derived from the object before and after the change.
#[derive(Clone, Copy)]
pub(crate) struct Label {
    pub kind: ChangeKind,
    /// For a change by a restore: the log position of the state that it brings back (see
    /// [`ChangeRow::restored`]).
    pub restored: Option<LogPosition>,
}

/// Which limit of a history a change counts against.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    /// The change affects a noncurrent version, so the history stores only a row.
    Row,
    /// The history also keeps the replaced object, which counts against its byte limit.
    Bytes,
    /// The change is part of a restore. Such changes have a limit of their own. Otherwise a large
    /// restore would fill the history, and push out the old changes that it has yet to undo.
    Allowance,
}

impl Needs {
    /// Returns the limit that applies to a change of a version in `table`.
    pub fn of_version(table: Table) -> Self {
        if table == Table::Objects {
            Self::Bytes
        } else {
            Self::Row
        }
    }
}

impl Label {
    /// Returns the limit that applies when a change with this label replaces the current object.
    pub fn needs(self) -> Needs {
        self.restored.map_or(Needs::Bytes, |_| Needs::Allowance)
    }

    /// Derives the label of a put from its body, for puts whose gateway has not stated the
    /// `ChangeKind`.
    pub fn of_body(body: &NewBody) -> Self {
        Self::from(match body {
            NewBody::Share(_) => ChangeKind::Copy,
            _ if body.upload().is_some() => ChangeKind::Complete,
            _ => ChangeKind::Put,
        })
    }
}

impl From<ChangeKind> for Label {
    fn from(kind: ChangeKind) -> Self {
        let restored = None;
        Self { kind, restored }
    }
}

/// Returns the replaced version that the history keeps in this row, if any.
pub fn kept(row: &ChangeRow) -> Result<Option<VersionRow>, StorageError> {
    let decode = |bytes| machine::decode_version(Table::Changes, bytes);
    row.kept.as_deref().map(decode).transpose()
}

fn summary((at, row): &(LogPosition, VersionRow)) -> Summary {
    Summary {
        state: row.origin(*at).changed_at,
        size: row.object.size,
        etag: row.object.etag.clone(),
    }
}

impl Machine<'_> {
    /// Runs `change`, and appends it to the feed. `change` returns the id of the affected version.
    /// It must not return a refusal, because rows have been written by then, and a refusal does not
    /// undo them.
    pub(crate) fn recorded(
        &mut self,
        feed: Option<FeedRow>,
        name: &ObjectName,
        label: Label,
        change: impl FnOnce(&mut Self) -> Result<VersionId, CommandError>,
    ) -> Result<VersionId, CommandError> {
        let Some(mut feed) = feed else {
            return change(self);
        };

        // Add the history's reference to the old body first. Otherwise the change would drop the
        // last reference, and move the body to the trash.
        let replaced = machine::current(&*self.tables, name)?;
        let before = replaced.as_ref().map(summary);
        let mut kept = replaced.filter(|_| feed.rule.keeps_data);
        if let Some((_, row)) = &kept {
            self.add_reference(row.object.body)?;
        }
        self.given_up = None;
        let version = change(self)?;
        let after = machine::current(&*self.tables, name)?.as_ref().map(summary);

        // A change of a noncurrent version leaves the current object as it was, so there is nothing
        // to keep.
        if let Some((_, row)) = kept.take_if(|_| before == after) {
            self.drop_reference(row.object.body, name)?;
        }

        if let Some((_, row)) = &kept {
            let number = feed.newest + 1;
            self.count_kept(&mut feed, number, &row.object)?;
        }
        let row = ChangeRow {
            at: self.at,
            time: self.time_in(&mut feed),
            key: name.key.clone(),
            kind: label.kind,
            version: Some(version).filter(|version| *version != VersionId::Null),
            before,
            after,
            restored: label.restored,
            kept: kept.map(|(_, row)| row.encode_packed()),
            optional: RowFields {
                author: self.author,
            },
        };
        self.append_change(&name.bucket, feed, &row)?;
        if let Some(body) = self.given_up.take() {
            self.forget_kept(&name.bucket, body)?;
        }
        Ok(version)
    }

    fn append_change(
        &mut self,
        bucket: &BucketName,
        mut feed: FeedRow,
        row: &ChangeRow,
    ) -> Result<(), CommandError> {
        feed.newest += 1;
        self.note_revival(bucket, feed.newest, row)?;
        let key = keys::change(bucket, feed.id, feed.newest);
        self.put_change(&key, row)?;
        if feed.earliest.is_none() && feed.kept_versions == 0 {
            feed.released = feed.newest;
        }
        if row.restored.is_some() && self.has_level(HISTORY_LEVEL)? {
            feed.safeguards.restored += 1;
        }
        if feed.must_drop_oldest(self.ticks_ms) {
            self.drop_oldest(bucket, &mut feed)?;
        }
        self.put_feed(bucket, &feed)
    }

    /// Returns the feed of a bucket, if it has one. Refuses the change if it would exceed a limit
    /// of the feed.
    pub(crate) fn feed_with_headroom(
        &self,
        name: &ObjectName,
        needs: Needs,
    ) -> Result<Option<FeedRow>, CommandError> {
        let bucket = &name.bucket;
        let Some(feed) = of_bucket(&*self.tables, bucket)? else {
            return Ok(None);
        };

        let problem = if feed.changes() >= feed.rule.max_changes && !feed.may_drop_oldest() {
            format!("has its {} changes, and is strict", feed.rule.max_changes)
        } else if needs == Needs::Allowance
            && !feed.rule.is_strict
            && feed.headroom_for_restores() == 0
        {
            format!("has {} changes by restores", feed.safeguards.restored)
        } else if let (Needs::Bytes, Some(most)) = (needs, feed.safeguards.max_bytes)
            && let Some((_, current)) = machine::current(&*self.tables, name)?
            && self.growth_by(&feed, &current.object)? > most.saturating_sub(feed.kept_bytes)
        {
            format!("would keep more than {most} bytes of objects")
        } else {
            return Ok(Some(feed));
        };
        let why = refusals::history_is_full(bucket, &problem);
        Err(Problem::Full.because(why).into())
    }

    /// Executes [`Change::Feed`](domain::change::Change::Feed) for the holder of `lease`.
    pub(crate) fn change_feed(
        &mut self,
        lease: LogPosition,
        change: &FeedChange,
    ) -> Result<Outcome, CommandError> {
        match change {
            FeedChange::Put(kind, put) => {
                let options = PutOptions {
                    kind: Some(*kind),
                    ..put.options()
                };
                self.put_object(lease, &put.put, &options)
            }
            FeedChange::Set {
                kind,
                settings,
                set,
            } => {
                self.check_settings(&set.name.bucket, *settings)?;
                self.set_version(set, *kind).map(|()| Outcome::Done)
            }
            FeedChange::Step {
                bucket,
                settings,
                step,
            } => {
                self.must_exist(bucket)?;
                self.check_settings(bucket, *settings)?;
                self.take_step(lease, bucket, step)
            }
            FeedChange::RevertAs {
                bucket,
                settings,
                key,
                body,
            } => {
                self.check_settings(bucket, *settings)?;
                self.revert(lease, bucket, std::slice::from_ref(key), &[], Some(body))
            }
            FeedChange::Rewrite {
                bucket,
                place,
                step,
            } => self.rewrite_kept(lease, bucket, *place, step),
        }
    }

    fn take_step(
        &mut self,
        lease: LogPosition,
        bucket: &BucketName,
        step: &Step,
    ) -> Result<Outcome, CommandError> {
        match step {
            Step::Open => self.open_feed(bucket).map(|_| Outcome::Done),
            Step::Revert { keys, marker } => self.revert(lease, bucket, keys, marker, None),
            Step::Hold(place) => self.change_hold(bucket, *place, FeedRow::hold),
            Step::EndHold(place) => self.change_hold(bucket, *place, FeedRow::end_hold),

            Step::Deliver {
                target,
                from,
                to,
                problem,
            } => self.deliver(lease, (bucket, target), (*from, *to), problem.as_deref()),
            Step::Replicate(target, step) => self.apply_rule_step(lease, bucket, target, step),
            Step::Mirror { name, owner, step } => self.mirror(bucket, name, owner, step),
        }
    }

    /// Returns the current time, and updates the highest wall clock time that the feed has seen.
    fn time_in(&self, feed: &mut FeedRow) -> Time {
        feed.highest_ms = feed.highest_ms.max(self.now_ms);
        Time {
            wall_ms: self.now_ms,
            highest_ms: feed.highest_ms,
            ticks_ms: self.ticks_ms,
        }
    }

    fn put_feed(&mut self, bucket: &BucketName, feed: &FeedRow) -> Result<(), CommandError> {
        let key = if feed.is_closed {
            keys::closed_feed(bucket, feed.id)
        } else {
            keys::bucket(bucket)
        };
        self.put_bytes(Table::Feeds, &key, &feed.encode())
    }
}
