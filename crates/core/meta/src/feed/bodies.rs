//! The bodies that a history keeps: their size, and their replacement by a rewrite.
//!
//! A *history* is the numbered list of a bucket's changes, each with the version that it has
//! replaced. A *body* is the stored content of a version, and a *rewrite* stores it again with
//! another redundancy.
//!
//! Twenty changes of an object's tags refer to the same body twenty times. The table `KeptBodies`
//! lists the changes that refer to each body, so that the body's size is counted once and the body
//! is rewritten once. Changes from before [`HISTORY_LEVEL`] are not listed, so each of them counts
//! the size again.

use domain::feed::{FeedRow, MAX_CHANGES};
use domain::level::HISTORY_LEVEL;
use domain::record::ObjectRow;
use domain::{BucketName, LogPosition};

use super::{change, kept, of_bucket};
use crate::keys;
use crate::machine::{self, CommandError, Machine, contradiction, damaged_key};
use crate::tables::{Row, Table};

impl Machine<'_> {
    /// Returns the bytes by which a history grows if it keeps this object.
    pub(super) fn growth_by(
        &self,
        feed: &FeedRow,
        object: &ObjectRow,
    ) -> Result<u64, CommandError> {
        let is_new = self.keepers(feed, object.body, 1)?.is_empty();
        Ok(if is_new { object.size } else { 0 })
    }

    /// Adds the object that change `number` keeps to the history's counters.
    pub(super) fn count_kept(
        &mut self,
        feed: &mut FeedRow,
        number: u64,
        object: &ObjectRow,
    ) -> Result<(), CommandError> {
        feed.kept_versions += 1;
        feed.kept_bytes = feed.kept_bytes.wrapping_add(self.growth_by(feed, object)?);
        if self.has_level(HISTORY_LEVEL)? {
            self.put(
                Table::KeptBodies,
                &keys::kept_body(feed.id, object.body, number),
                &(),
            )?;
        }
        Ok(())
    }

    /// Undoes [`Self::count_kept`].
    pub(super) fn uncount_kept(
        &mut self,
        feed: &mut FeedRow,
        number: u64,
        object: &ObjectRow,
    ) -> Result<(), CommandError> {
        let key = keys::kept_body(feed.id, object.body, number);
        let mut freed = object.size;
        if self.tables.get(Table::KeptBodies, &key)?.is_some() {
            self.delete(Table::KeptBodies, &key)?;
            freed = self.growth_by(feed, object)?;
        }
        feed.kept_versions = feed.kept_versions.saturating_sub(1);
        feed.kept_bytes = feed.kept_bytes.wrapping_sub(freed);
        Ok(())
    }

    /// Replaces the body `old` with `new` in up to [`MAX_CHANGES`] changes that `KeptBodies` lists
    /// for `old`. The change with the number `first` is updated too, even if it is not listed.
    pub(crate) fn replace_kept(
        &mut self,
        bucket: &BucketName,
        first: Option<u64>,
        old: LogPosition,
        new: LogPosition,
    ) -> Result<(), CommandError> {
        let Some(mut feed) = of_bucket(&*self.tables, bucket)? else {
            return Ok(());
        };
        let mut numbers = self.keepers(&feed, old, MAX_CHANGES)?;
        numbers.extend(first.filter(|number| !numbers.contains(number)));

        for number in numbers {
            let mut row = change(&*self.tables, bucket, &feed, number)?;
            let missing = || contradiction(format!("change {number} of {bucket} keeps no body"));
            let mut version = kept(&row)?.ok_or_else(missing)?;
            self.uncount_kept(&mut feed, number, &version.object)?;
            version.object.body = new;
            self.count_kept(&mut feed, number, &version.object)?;

            row.kept = Some(version.encode_packed());
            self.put_change(&keys::change(bucket, feed.id, number), &row)?;
            self.add_reference(new)?;
            self.drop_reference(old, &row.key)?;
        }
        self.put_feed(bucket, &feed)
    }

    /// Makes up to [`MAX_CHANGES`] changes forget the version that they keep with this body.
    pub(super) fn forget_kept(
        &mut self,
        bucket: &BucketName,
        body: LogPosition,
    ) -> Result<(), CommandError> {
        let Some(mut feed) = of_bucket(&*self.tables, bucket)? else {
            return Ok(());
        };
        for number in self.keepers(&feed, body, MAX_CHANGES)? {
            let row = change(&*self.tables, bucket, &feed, number)?;
            self.release_version(bucket, &mut feed, number, row)?;
        }
        self.put_feed(bucket, &feed)
    }

    /// Returns the numbers of at most `limit` changes that keep a body.
    fn keepers(
        &self,
        feed: &FeedRow,
        body: LogPosition,
        limit: usize,
    ) -> Result<Vec<u64>, CommandError> {
        let prefix = keys::pair(feed.id, body.0);
        let rows = machine::scan_prefix(&*self.tables, Table::KeptBodies, &prefix, limit)?;
        let number = |(key, _): Row| key.last_chunk().copied().map(u64::from_be_bytes);
        let numbers: Option<_> = rows.into_iter().map(number).collect();
        Ok(numbers.ok_or_else(|| damaged_key(Table::KeptBodies))?)
    }
}
