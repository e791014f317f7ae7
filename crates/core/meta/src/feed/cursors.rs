//! Named cursors: stored positions in a *feed*, the numbered list of a bucket's changes. Each
//! bucket snapshot, webhook (notification target), `kvfs mirror` client and replication rule has
//! one.
//!
//! A bucket's notification targets are in the JSON of its settings. The command that saves these
//! settings also creates and removes their cursors, so no later change can miss its notification.

mod shares;

use std::collections::BTreeSet;

use domain::change::{Outcome, Refusal};
use domain::event::{Event, EventKind};
use domain::feed::{
    Cursor, CursorRow, FeedRow, MAX_CURSORS, MAX_CURSORS_OF_KIND, MAX_PROBLEM_CHARS, MirrorStep,
    Problem, Reader,
};
use domain::level::{FEED_LEVEL, REPLICATION_LEVEL};
use domain::secret::is_key_name;
use domain::{BucketName, LogPosition};

use super::read::{check_cursor, no_cursor, no_feed};
use super::{cursors, of_bucket};
use crate::bucket_settings::{owner_in, replication_in, targets_in};
use crate::keys;
use crate::machine::{CommandError, Machine};
use crate::tables::Table;

impl Machine<'_> {
    /// Creates a cursor for each target in a bucket's new settings, and removes those of other
    /// targets.
    pub(crate) fn follow_targets(
        &mut self,
        bucket: &BucketName,
        attributes: &[u8],
    ) -> Result<(), CommandError> {
        if !self.has_level(FEED_LEVEL)? {
            return Ok(());
        }
        let mut rules = Vec::new();
        if self.has_level(REPLICATION_LEVEL)? {
            rules = replication_in(attributes);
        }
        let sites: BTreeSet<_> = rules.iter().map(|rule| rule.target.clone()).collect();

        // All checks come first, because a refused command must change nothing.
        let (mut new, mut unwanted) = (Vec::new(), Vec::new());
        for (reader, wanted) in [
            (Reader::Target, targets_in(attributes)),
            (Reader::Replication, sites),
        ] {
            let known = self.names(bucket, reader)?;
            for name in wanted.difference(&known) {
                self.check_new_cursor(reader, name, wanted.len())?;
                new.push((reader, name.clone()));
            }
            unwanted.extend(known.difference(&wanted).map(|name| (reader, name.clone())));
        }
        self.check_target_share(&owner_in(attributes), new.len())?;

        for (reader, name) in new {
            let feed = self.open_feed(bucket)?;
            self.put_cursor(bucket, reader, &name, &self.at_end(&feed))?;
        }
        for (reader, name) in unwanted {
            self.remove_cursor(bucket, reader, &name)?;
        }
        self.sync_progress_with_rules(bucket, rules)
    }

    /// Removes a cursor. Records an event if its target still had undelivered changes.
    pub(super) fn remove_cursor(
        &mut self,
        bucket: &BucketName,
        reader: Reader,
        name: &str,
    ) -> Result<(), CommandError> {
        let places = of_bucket(&*self.tables, bucket)?.zip(self.cursor(bucket, reader, name)?);
        let waiting = places.map_or(0, |(feed, row)| feed.newest.saturating_sub(row.after));
        if reader == Reader::Replication {
            self.remove_progress(bucket, name)?;
        }
        if matches!(reader, Reader::Target | Reader::Replication) && waiting > 0 {
            let detail =
                format!("{waiting} changes that waited for the target {name} are given up");
            self.record(Event::new(EventKind::BucketChanged, bucket).with(detail))?;
        }
        self.delete(Table::Cursors, &keys::cursor(bucket, reader, name))
    }

    pub(super) fn snapshot(
        &mut self,
        bucket: &BucketName,
        feed: &FeedRow,
        name: &str,
    ) -> Result<(), CommandError> {
        let known = self.names(bucket, Reader::Snapshot)?;
        if known.contains(name) {
            let why = format!("bucket {bucket} has a snapshot {name} already");
            return Err(Problem::Invalid.because(why).into());
        }
        self.check_new_cursor(Reader::Snapshot, name, known.len() + 1)?;
        self.put_cursor(bucket, Reader::Snapshot, name, &self.at_end(feed))
    }

    /// Advances the cursor of a notification target, and records that the gateway which holds
    /// `lease` is the one that delivers to this target.
    pub(super) fn deliver(
        &mut self,
        lease: LogPosition,
        (bucket, target): (&BucketName, &str),
        (from, to): (Cursor, u64),
        problem: Option<&str>,
    ) -> Result<Outcome, CommandError> {
        let feed = of_bucket(&*self.tables, bucket)?;
        let feed =
            feed.filter(|feed| feed.id == from.feed && from.after <= to && to <= feed.newest);
        let row = self.cursor(bucket, Reader::Target, target)?;
        let mut row = feed.and(row).ok_or(Refusal::Changed)?;
        if from.generation != self.cluster.generation || !self.may_take_over(row.worker, lease)? {
            return Err(Refusal::Changed.into());
        }

        // If the gateway began to read beyond the cursor, the feed's size limit has removed the
        // changes in between. Count them as missed.
        let lost = from.after.saturating_sub(row.after);
        self.count_missed(&mut row, lost);
        row.after = row.after.max(to);
        row.worker = Some(lease);
        // Discard the error if the cursor is already past the failed change, because an operator
        // has skipped it.
        row.problem = problem.filter(|_| row.after == to).map(shortened);
        self.put_cursor(bucket, Reader::Target, target, &row)?;
        Ok(Outcome::Done)
    }

    pub(super) fn skip(
        &mut self,
        bucket: &BucketName,
        feed: &FeedRow,
        target: &str,
        is_all: bool,
    ) -> Result<(), CommandError> {
        let row = self.cursor(bucket, Reader::Target, target)?;
        let mut row = row.ok_or_else(|| no_cursor(bucket, Reader::Target, target))?;
        if row.after == feed.newest || !is_all && row.problem.is_none() {
            let why = format!("no event of bucket {bucket} has failed at the target {target}");
            return Err(Problem::Invalid.because(why).into());
        }

        let next = (row.after.max(feed.removed) + 1).min(feed.newest);
        let to = if is_all { feed.newest } else { next };
        row.missed += to - row.after;
        (row.after, row.problem) = (to, None);
        self.put_cursor(bucket, Reader::Target, target, &row)
    }

    pub(super) fn mirror(
        &mut self,
        bucket: &BucketName,
        name: &str,
        owner: &str,
        step: &MirrorStep,
    ) -> Result<Outcome, CommandError> {
        let feed = of_bucket(&*self.tables, bucket)?.ok_or_else(|| no_feed(bucket))?;
        let generation = self.cluster.generation;
        let known = self.cursor(bucket, Reader::Mirror, name)?;
        if known.as_ref().is_some_and(|row| row.owner != owner) {
            let why = format!("the cursor of the mirror {name} belongs to another user");
            return Err(Problem::NotOwner.because(why).into());
        }

        let row = match (step, known) {
            (MirrorStep::Resume, Some(row)) if !row.is_lost(Reader::Mirror, &feed, generation) => {
                row
            }
            (MirrorStep::Resume | MirrorStep::Compare, known) => {
                if known.is_none() {
                    let count = self.names(bucket, Reader::Mirror)?.len() + 1;
                    self.check_new_cursor(Reader::Mirror, name, count)?;
                    self.check_mirror_share(bucket, owner)?;
                }
                CursorRow {
                    owner: owner.into(),
                    is_comparing: true,
                    ..self.at_end(&feed)
                }
            }
            (_, None) => return Err(no_cursor(bucket, Reader::Mirror, name).into()),
            (MirrorStep::Move { to, missed }, Some(mut row)) => {
                row.after = check_cursor(&feed, generation, *to)?;
                (row.is_comparing, row.problem) = (false, None);
                self.count_missed(&mut row, *missed);
                row
            }
            (MirrorStep::Report(problem), Some(row)) => CursorRow {
                problem: Some(shortened(problem)),
                ..row
            },
            (MirrorStep::Remove, Some(_)) => {
                self.delete(Table::Cursors, &keys::cursor(bucket, Reader::Mirror, name))?;
                return Ok(Outcome::Done);
            }
        };
        self.put_cursor(bucket, Reader::Mirror, name, &row)?;
        Ok(Outcome::Cursor {
            at: Cursor {
                generation,
                feed: feed.id,
                after: row.after,
            },
            is_comparing: row.is_comparing,
        })
    }

    pub(super) fn cursor(
        &self,
        bucket: &BucketName,
        reader: Reader,
        name: &str,
    ) -> Result<Option<CursorRow>, CommandError> {
        self.get(Table::Cursors, &keys::cursor(bucket, reader, name))
    }

    fn names(&self, bucket: &BucketName, reader: Reader) -> Result<BTreeSet<String>, CommandError> {
        let all = cursors(&*self.tables, Some(bucket))?.into_iter();
        Ok(all
            .filter(|cursor| cursor.reader == reader)
            .map(|cursor| cursor.name)
            .collect())
    }

    /// Refuses a new cursor if its name is invalid or a limit is reached. `count` is the number of
    /// cursors of this kind that the bucket would have with the new one.
    fn check_new_cursor(
        &self,
        reader: Reader,
        name: &str,
        count: usize,
    ) -> Result<(), CommandError> {
        let kind = reader.name();
        let why = if !is_key_name(name) {
            format!("the name of a {kind} has 1 to 64 letters, digits, '.', '_' or '-'")
        } else if count > MAX_CURSORS_OF_KIND {
            format!("a bucket has at most {MAX_CURSORS_OF_KIND} {kind}s")
        } else if reader != Reader::Snapshot && self.tables.count(Table::Cursors)? >= MAX_CURSORS {
            format!("the store has its {MAX_CURSORS} snapshots, targets and mirrors of buckets")
        } else {
            return Ok(());
        };
        Err(Problem::Invalid.because(why).into())
    }

    fn at_end(&self, feed: &FeedRow) -> CursorRow {
        CursorRow {
            after: feed.newest,
            generation: self.cluster.generation,
            created_ms: self.now_ms,
            ..CursorRow::default()
        }
    }

    fn count_missed(&self, row: &mut CursorRow, missed: u64) {
        if missed > 0 {
            row.missed = row.missed.saturating_add(missed);
            row.missed_ms = self.now_ms;
        }
    }

    pub(super) fn put_cursor(
        &mut self,
        bucket: &BucketName,
        reader: Reader,
        name: &str,
        row: &CursorRow,
    ) -> Result<(), CommandError> {
        self.put(Table::Cursors, &keys::cursor(bucket, reader, name), row)
    }
}

pub(super) fn shortened(problem: &str) -> String {
    problem.chars().take(MAX_PROBLEM_CHARS).collect()
}
