//! Shortens a feed from its oldest end, in two stages. A *feed* is the numbered list of a bucket's
//! changes. In a *history*, each change also keeps the version that it has replaced.
//!
//! First, a change drops the version that it keeps, once the change has expired and no snapshot of
//! the bucket is older. Later its row is removed, once all readers (webhooks, mirror clients and
//! replication rules) have passed it too. So a webhook that is down retains only small rows, and no
//! deleted object data. If the feed exceeds its size limit, neither stage waits.

use domain::event::{Event, EventKind};
use domain::feed::{ChangeRow, FeedRow, MAX_CHANGES, Point, Reader};
use domain::{BucketName, LogPosition};

use super::read::{at_key, last_up_to};
use super::{change, cursors, kept, of_bucket};
use crate::command::Reply;
use crate::keys;
use crate::machine::{CommandError, Machine};
use crate::tables::{StorageError, Table, Tables};

/// Minimum interval between two events which report that a history's size limit has shortened it.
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

/// Returns the number of the last change that a history's settings would drop by `ticks_ms`,
/// ignoring any temporary protection of changes. This is a lower bound: changes by restores do not
/// count towards the size limit, so trimming goes further if they are among the oldest.
pub fn last_given_up(
    tables: &dyn Tables,
    bucket: &BucketName,
    feed: &FeedRow,
    ticks_ms: u64,
) -> Result<u64, StorageError> {
    // The generation of the metadata is passed as 0. It only affects `limits.readers`, which is not
    // used here.
    let limits = Limits::of(tables, (bucket, feed), 0, ticks_ms)?;
    let end_of = |number| {
        let time = change(tables, bucket, feed, number)?.time;
        Ok(time.ticks_ms.saturating_add(feed.rule.keep_ms))
    };
    let first = feed.earliest.map_or(feed.newest, |earliest| earliest.after);
    let expired = last_up_to(ticks_ms, first, feed.newest.min(limits.snapshots), end_of)?;
    if feed.rule.is_strict {
        return Ok(expired);
    }
    Ok(expired.max(feed.removed + feed.counted().saturating_sub(feed.rule.max_changes)))
}

enum Stage {
    Release,
    Remove,
    /// Drops the version and removes the row early, because the feed exceeds its size limit.
    Drop,
}

/// The current time and the positions of the readers, which limit the trimming of a feed.
struct Limits {
    ticks_ms: u64,
    /// The change number of the oldest snapshot.
    snapshots: u64,
    /// The change number that the slowest webhook, mirror client or replication rule has reached.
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
                Reader::Snapshot | Reader::Mirror | Reader::Replication if is_lost => continue,
                Reader::Snapshot => &mut limits.snapshots,
                Reader::Mirror | Reader::Target | Reader::Replication => &mut limits.readers,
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
            Ok::<_, StorageError>(feed.is_expired(number, time, self.ticks_ms))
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
        Ok(feed.must_drop_oldest(self.ticks_ms).then_some(Stage::Drop))
    }
}

impl Machine<'_> {
    /// Trims a feed by up to `MAX_CHANGES` steps. Replies `Reply::More` if work may remain.
    pub(crate) fn trim_feed(
        &mut self,
        bucket: &BucketName,
        id: LogPosition,
    ) -> Result<Reply, CommandError> {
        let closed = keys::closed_feed(bucket, id);
        let open = of_bucket(&*self.tables, bucket)?.filter(|feed| feed.id == id);
        let Some(mut feed) = open.or(at_key(&*self.tables, &closed)?) else {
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

    /// Removes the oldest change because the feed exceeds its size limit.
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
        if let Some(earliest) = feed
            .earliest
            .as_mut()
            .filter(|earliest| earliest.after < after)
        {
            *earliest = Point {
                after,
                time: row.time,
            };
        }
        self.release_version(bucket, feed, after, row)
    }

    /// Drops the version that a change keeps, if any.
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
        self.uncount_kept(feed, number, &version.object)?;
        self.put_change(&keys::change(bucket, feed.id, number), &row)?;
        self.drop_reference(version.object.body, &row.key)
    }

    fn remove_oldest(
        &mut self,
        bucket: &BucketName,
        feed: &mut FeedRow,
    ) -> Result<(), CommandError> {
        feed.removed += 1;
        if feed.safeguards.restored > 0 {
            let row = change(&*self.tables, bucket, feed, feed.removed)?;
            feed.safeguards.restored -= u64::from(row.restored.is_some());
        }
        self.delete(Table::Changes, &keys::change(bucket, feed.id, feed.removed))
    }
}
