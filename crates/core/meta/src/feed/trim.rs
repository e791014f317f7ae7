//! Shortens a feed from its oldest end, in two stages.
//!
//! A change first *releases* its version: when it has expired, and no snapshot is older. Later its
//! row is *removed*: when all targets and mirrors have passed it, too. So a webhook that is down
//! keeps small rows, and no deleted data. Above the limit, neither stage waits.

use domain::event::{Event, EventKind};
use domain::feed::{ChangeRow, FeedRow, MAX_CHANGES, Point, Reader};
use domain::{BucketName, LogPosition};

use super::{change, cursors, kept, of_bucket};
use crate::command::Reply;
use crate::keys;
use crate::machine::{CommandError, Machine};
use crate::tables::{StorageError, Table, Tables};

/// Ticks between two events about a history that its limit shortens.
const OVERFLOW_EVENT_MS: u64 = 3_600_000;

/// Returns whether a feed has something to trim.
pub fn is_due(
    tables: &dyn Tables,
    bucket: &BucketName,
    feed: &FeedRow,
) -> Result<bool, StorageError> {
    let Some(cluster) = super::read::cluster(tables)? else {
        return Ok(false);
    };
    let limits = Limits::of(tables, (bucket, feed), cluster.generation, cluster.ticks_ms)?;
    Ok(feed.is_closed || limits.next_stage(tables, bucket, feed)?.is_some())
}

enum Stage {
    Release,
    Remove,
    /// Both, before their time.
    Drop,
}

/// The time and the cursors that limit the trimming of a feed.
struct Limits {
    ticks_ms: u64,
    /// The place of the oldest snapshot.
    snapshots: u64,
    /// The place of the slowest target or mirror.
    readers: u64,
}

impl Limits {
    fn of(
        tables: &dyn Tables,
        (bucket, feed): (&BucketName, &FeedRow),
        generation: u64,
        ticks_ms: u64,
    ) -> Result<Self, StorageError> {
        let mut limits = Self {
            ticks_ms,
            snapshots: u64::MAX,
            readers: u64::MAX,
        };
        for cursor in cursors(tables, Some(bucket))? {
            let is_lost = cursor.row.is_lost(cursor.reader, feed, generation);
            let limit = match cursor.reader {
                Reader::Snapshot | Reader::Mirror if is_lost => continue,
                Reader::Snapshot => &mut limits.snapshots,
                Reader::Mirror | Reader::Target => &mut limits.readers,
            };
            *limit = cursor.row.after.min(*limit);
        }
        Ok(limits)
    }

    fn next_stage(
        &self,
        tables: &dyn Tables,
        bucket: &BucketName,
        feed: &FeedRow,
    ) -> Result<Option<Stage>, StorageError> {
        let is_expired = |number| {
            let time = change(tables, bucket, feed, number)?.time;
            Ok::<_, StorageError>(time.ticks_ms.saturating_add(feed.rule.keep_ms) <= self.ticks_ms)
        };
        let (oldest, holding) = (feed.removed + 1, feed.released + 1);

        if oldest <= feed.released
            && (feed.is_closed || oldest <= self.readers && is_expired(oldest)?)
        {
            return Ok(Some(Stage::Remove));
        }
        if holding <= feed.newest
            && (!feed.can_restore(feed.released)
                || holding <= self.snapshots && is_expired(holding)?)
        {
            return Ok(Some(Stage::Release));
        }
        let is_over = feed.changes() > feed.rule.max_changes && feed.may_drop_oldest();
        Ok(is_over.then_some(Stage::Drop))
    }
}

impl Machine<'_> {
    /// Carries out [`Command::TrimFeed`](crate::Command::TrimFeed).
    pub(crate) fn trim_feed(
        &mut self,
        bucket: &BucketName,
        id: LogPosition,
    ) -> Result<Reply, CommandError> {
        let closed = keys::closed_feed(bucket, id);
        let open = of_bucket(&*self.tables, bucket)?.filter(|feed| feed.id == id);
        let Some(mut feed) = open.or(self.get(Table::Feeds, &closed)?) else {
            return Ok(Reply::Done);
        };

        let generation = self.cluster.generation;
        let limits = Limits::of(&*self.tables, (bucket, &feed), generation, self.ticks_ms)?;
        let mut reply = Reply::More;
        for _ in 0..MAX_CHANGES {
            match limits.next_stage(&*self.tables, bucket, &feed)? {
                Some(Stage::Release) => self.release_oldest(bucket, &mut feed)?,
                Some(Stage::Remove) => self.remove_oldest(bucket, &mut feed)?,
                Some(Stage::Drop) => self.drop_oldest(bucket, &mut feed)?,
                None => {
                    reply = Reply::Done;
                    break;
                }
            }
        }

        if feed.is_closed && feed.changes() == 0 {
            self.delete(Table::Feeds, &closed)?;
        } else {
            self.put_feed(bucket, &feed)?;
        }
        Ok(reply)
    }

    /// Removes the oldest change because of the limit.
    pub(super) fn drop_oldest(
        &mut self,
        bucket: &BucketName,
        feed: &mut FeedRow,
    ) -> Result<(), CommandError> {
        let is_recent = |then: u64| self.ticks_ms.saturating_sub(then) < OVERFLOW_EVENT_MS;
        if feed.can_restore(feed.removed) && !feed.overflow_ticks.is_some_and(is_recent) {
            feed.overflow_ticks = Some(self.ticks_ms);
            self.record(Event::new(EventKind::HistoryShortened, bucket))?;
        }
        if feed.released == feed.removed {
            self.release_oldest(bucket, feed)?;
        }
        self.remove_oldest(bucket, feed)
    }

    fn release_oldest(
        &mut self,
        bucket: &BucketName,
        feed: &mut FeedRow,
    ) -> Result<(), CommandError> {
        feed.released += 1;
        let after = feed.released;
        let row = change(&*self.tables, bucket, feed, after)?;
        if let Some(earliest) = feed.earliest.as_mut().filter(|it| it.after < after) {
            *earliest = Point {
                after,
                time: row.time,
            };
        }
        self.release_version(bucket, feed, after, row)
    }

    /// Gives up the version that a change keeps, if any.
    pub(super) fn release_version(
        &mut self,
        bucket: &BucketName,
        feed: &mut FeedRow,
        number: u64,
        mut row: ChangeRow,
    ) -> Result<(), CommandError> {
        let Some(version) = kept(&row)? else {
            return Ok(());
        };
        row.kept = None;
        feed.kept_versions = feed.kept_versions.saturating_sub(1);
        feed.kept_bytes = feed.kept_bytes.wrapping_sub(version.object.size);
        self.put(Table::Changes, &keys::change(bucket, feed.id, number), &row)?;
        self.drop_use(version.object.body, &row.key)
    }

    fn remove_oldest(
        &mut self,
        bucket: &BucketName,
        feed: &mut FeedRow,
    ) -> Result<(), CommandError> {
        feed.removed += 1;
        self.delete(Table::Changes, &keys::change(bucket, feed.id, feed.removed))
    }
}
