//! Switches feeds and histories on and off, and executes the other operator commands on them.
//!
//! A *feed* is the numbered list of a bucket's changes, and a *cursor* is a reader's position in
//! it. A *history* is a feed that also keeps the replaced versions.

use domain::BucketName;
use domain::change::Refusal;
use domain::feed::{
    Action, ChangeRow, FeedRow, HOLD_MS, Hold, MAX_CHANGES, Point, Problem, Reader, Rule,
    Safeguards,
};
use domain::level::{FEED_LEVEL, HISTORY_LEVEL};
use domain::record::ObjectName;
use domain::sentences::refusals;

use super::read::{no_cursor, no_history};
use super::{change, cursors, last_given_up, of_bucket, summary};
use crate::command::Reply;
use crate::keys;
use crate::limits::within;
use crate::machine::{self, CommandError, Machine};
use crate::tables::Table;

/// From this feature level on, the time at which a feed is switched off is recorded.
const FEED_END_LEVEL: u32 = 16;

/// Describes an action for the cluster's event log.
pub(crate) fn describe(action: &Action) -> String {
    match action {
        Action::Limit {
            rule,
            max_bytes: Some(most),
            ..
        } => {
            let seconds = rule.keep_ms / 1000;
            format!("its history lasts {seconds} s, and keeps at most {most} bytes")
        }
        Action::Keep(rule) | Action::Limit { rule, .. } => {
            format!("its history lasts {} s", rule.keep_ms / 1000)
        }
        Action::Off => "it has no history".into(),
        Action::Forget(..) => "its history has forgotten a key".into(),
        Action::Snapshot(name) => format!("it has the snapshot {name}"),
        Action::Remove(reader, name) => format!("its {} {name} was removed", reader.name()),
        Action::Skip(name, _) => format!("events for the target {name} were skipped"),
    }
}

/// Converts a refusal to the reply that the admin API expects.
pub(crate) fn reply_to_operator(outcome: Result<(), CommandError>) -> Result<Reply, CommandError> {
    match outcome {
        Ok(()) => Ok(Reply::Done),
        Err(CommandError::Refused(
            refusal @ (Refusal::NoSuchBucket { .. }
            | Refusal::Feed {
                problem: Problem::Missing,
                ..
            }),
        )) => Ok(Reply::NoSuch(refusal.to_string())),
        Err(CommandError::Refused(refusal)) => Ok(Reply::Refused(refusal.to_string())),
        Err(error) => Err(error),
    }
}

impl Machine<'_> {
    /// Executes an operator's change of a bucket's history or cursors.
    pub(crate) fn set_feed(
        &mut self,
        bucket: &BucketName,
        action: &Action,
    ) -> Result<Reply, CommandError> {
        reply_to_operator(
            self.must_exist(bucket)
                .and_then(|()| self.act(bucket, action)),
        )
    }

    pub(super) fn act(&mut self, bucket: &BucketName, action: &Action) -> Result<(), CommandError> {
        let feed = of_bucket(&*self.tables, bucket)?;
        match action {
            Action::Keep(rule) => self.keep(bucket, *rule),
            Action::Limit {
                rule,
                max_bytes,
                is_now,
            } => self.limit(bucket, *rule, *max_bytes, *is_now),
            Action::Off => feed.map_or(Ok(()), |feed| self.end_history(bucket, feed)),
            Action::Forget(id, numbers) => {
                within("changes", numbers.len(), MAX_CHANGES)?;
                let feed = feed.filter(|feed| feed.id == *id);
                let mut feed = feed.ok_or_else(|| no_history(bucket))?;
                let present = feed.removed + 1..=feed.newest;
                for number in numbers.iter().filter(|number| present.contains(number)) {
                    let mut row = change(&*self.tables, bucket, &feed, *number)?;
                    if self.has_level(HISTORY_LEVEL)? {
                        self.erase_summaries(bucket, &mut row)?;
                        self.put_change(&keys::change(bucket, feed.id, *number), &row)?;
                    }
                    self.release_version(bucket, &mut feed, *number, row)?;
                }
                self.put_feed(bucket, &feed)
            }
            Action::Snapshot(name) => {
                let feed = feed.filter(|feed| feed.rule.keeps_data && feed.rule != Rule::TEMPORARY);
                self.snapshot(bucket, &feed.ok_or_else(|| no_history(bucket))?, name)
            }
            Action::Remove(reader, name) => {
                let row = self.cursor(bucket, *reader, name)?;
                row.ok_or_else(|| no_cursor(bucket, *reader, name))?;
                self.delete(Table::Cursors, &keys::cursor(bucket, *reader, name))
            }
            Action::Skip(name, is_all) => {
                let feed = feed.ok_or_else(|| no_cursor(bucket, Reader::Target, name))?;
                self.skip(bucket, &feed, name, *is_all)
            }
        }
    }

    /// Erases the sizes and ETags in a change's row, so that nothing about a forgotten object
    /// remains. Those of the key's current object stay.
    fn erase_summaries(
        &self,
        bucket: &BucketName,
        row: &mut ChangeRow,
    ) -> Result<(), CommandError> {
        let name = ObjectName {
            bucket: bucket.clone(),
            key: row.key.clone(),
        };
        let current =
            machine::current(&*self.tables, &name)?.map(|version| summary(&version).state);
        let all = row.before.iter_mut().chain(&mut row.after);
        for earlier in all.filter(|earlier| Some(earlier.state) != current) {
            earlier.size = 0;
            earlier.etag.clear();
        }
        Ok(())
    }

    /// Returns the feed of a bucket. Switches it on if necessary.
    pub(super) fn open_feed(&mut self, bucket: &BucketName) -> Result<FeedRow, CommandError> {
        if let Some(feed) = of_bucket(&*self.tables, bucket)? {
            return Ok(feed);
        }
        // Refuse an invalid name, because the name becomes part of row keys, and scans fail on a
        // key that they cannot parse.
        BucketName::parse(bucket.as_str())
            .map_err(|error| Problem::Invalid.because(error.to_string()))?;
        // Refuse leases to older gateways from now on. They would drop the notification rules when
        // they save a bucket's settings, and cannot decode the refusals that a feed causes.
        if let Reply::Refused(why) = self.require_gateways(FEED_LEVEL)? {
            return Err(Problem::OldGateway.because(why).into());
        }

        let mut feed = FeedRow {
            id: self.at,
            rule: Rule::default(),
            is_closed: false,
            removed: 0,
            released: 0,
            newest: 0,
            earliest: None,
            highest_ms: 0,
            kept_versions: 0,
            kept_bytes: 0,
            overflow_ticks: None,
            safeguards: Safeguards::default(),
        };
        if self.has_level(HISTORY_LEVEL)? {
            feed.safeguards.began = Some(self.time_in(&mut feed));
        }
        self.put_feed(bucket, &feed)?;
        Ok(feed)
    }

    fn keep(&mut self, bucket: &BucketName, rule: Rule) -> Result<(), CommandError> {
        let mut feed = self.open_feed(bucket)?;
        let now = Point {
            after: feed.newest,
            time: self.time_in(&mut feed),
        };
        feed.earliest = feed.earliest.or(Some(now)).filter(|_| rule.keeps_data);
        feed.rule = rule;
        if !rule.keeps_data {
            feed.safeguards = Safeguards {
                began: feed.safeguards.began,
                restored: feed.safeguards.restored,
                ..Safeguards::default()
            };
        }
        self.put_feed(bucket, &feed)
    }

    /// Sets the rule and the byte limit of a history. If the new rule gives up more changes than
    /// the old one, these changes are kept for a grace period, unless `is_now` is set.
    fn limit(
        &mut self,
        bucket: &BucketName,
        rule: Rule,
        max_bytes: Option<u64>,
        is_now: bool,
    ) -> Result<(), CommandError> {
        let before = self.open_feed(bucket)?;
        self.keep(bucket, rule)?;
        let mut feed = self.open_feed(bucket)?;
        feed.safeguards.max_bytes = max_bytes.filter(|_| rule.keeps_data);

        let until_ticks = self.ticks_ms.saturating_add(HOLD_MS);
        let loses_more = |ticks_ms| {
            let last = |feed| last_given_up(&*self.tables, bucket, feed, ticks_ms);
            Ok::<_, CommandError>(last(&feed)? > last(&before)?)
        };
        if is_now {
            feed.safeguards.grace = None;
            feed.safeguards.holds.clear();
        } else if loses_more(self.ticks_ms)? || loses_more(until_ticks)? {
            feed.safeguards.grace = Some(Hold {
                after: feed.earliest.map_or(feed.newest, |earliest| earliest.after),
                until_ticks,
                max_changes: before.rule.max_changes.max(before.counted()),
            });
        }
        self.put_feed(bucket, &feed)
    }

    fn end_history(&mut self, bucket: &BucketName, feed: FeedRow) -> Result<(), CommandError> {
        let all = cursors(&*self.tables, Some(bucket))?;
        if all.iter().all(|cursor| cursor.reader == Reader::Snapshot) {
            // Record when the feed ended, so that a later feed is not mistaken for a gapless
            // continuation.
            if feed.rule != Rule::TEMPORARY && self.has_level(FEED_END_LEVEL)? {
                let time = self.time_in(&mut feed.clone());
                self.put(Table::Cluster, &keys::feed_end(bucket), &time)?;
            }
            return self.close_feed(bucket, feed);
        }
        for snapshot in all
            .iter()
            .filter(|cursor| cursor.reader == Reader::Snapshot)
        {
            let key = keys::cursor(bucket, Reader::Snapshot, &snapshot.name);
            self.delete(Table::Cursors, &key)?;
        }
        self.keep(bucket, Rule::default())
    }

    /// Refuses the removal of a bucket while its feed has versions to restore.
    pub(crate) fn check_feed_may_end(&self, bucket: &BucketName) -> Result<(), CommandError> {
        match of_bucket(&*self.tables, bucket)? {
            // A strict history, which never drops changes early, keeps the bucket from being
            // deleted even if the history is empty. Otherwise someone with a stolen access key
            // could get rid of the history by deleting and recreating the bucket.
            Some(feed)
                if feed.rule.keeps_data && (feed.kept_versions > 0 || feed.rule.is_strict) =>
            {
                let why = refusals::bucket_has_history(bucket);
                Err(Problem::KeepsData.because(why).into())
            }
            _ => Ok(()),
        }
    }

    /// Ends the feed of a bucket that is being deleted, after [`Self::check_feed_may_end`].
    pub(crate) fn end_feed_of_deleted(&mut self, bucket: &BucketName) -> Result<(), CommandError> {
        match of_bucket(&*self.tables, bucket)? {
            None => Ok(()),
            Some(feed) => self.close_feed(bucket, feed),
        }
    }

    /// Removes the cursors of a feed, and leaves its rows to [`Self::trim_feed`].
    fn close_feed(&mut self, bucket: &BucketName, feed: FeedRow) -> Result<(), CommandError> {
        for cursor in cursors(&*self.tables, Some(bucket))? {
            self.remove_cursor(bucket, cursor.reader, &cursor.name)?;
        }
        self.delete(Table::Feeds, &keys::bucket(bucket))?;
        let closed = FeedRow {
            is_closed: true,
            earliest: None,
            ..feed
        };
        self.put_feed(bucket, &closed)
    }
}
