//! The usage of each bucket, and its quota (see [`domain::usage`]).
//!
//! The row of a bucket changes in the same command as its versions and parts, and a write is
//! compared with the quota in that command, too. The log orders all commands. So the quota is exact
//! for any number of gateways and writers, and needs neither locks nor reservations.
//!
//! A bucket from a release that did not track usage (before [`USAGE_LEVEL`]) is counted once, in
//! steps, while clients change it. Each step adds the next rows and stores the key of the last one.
//! The invariant: the usage is the sum of the rows up to that key. So a change updates the usage
//! only if its row has already been counted. Example: the count has reached `m`. A put of `c` adds
//! its size. A put of `x` does not, because a later step finds it. A version that becomes
//! noncurrent moves from the table `objects` to `history`, but keeps its row key, so the move does
//! not affect the count.
//!
//! Each write costs two more reads and one more write of a small row.

use domain::change::{PutObject, PutPart, Refusal};
use domain::level::USAGE_LEVEL;
use domain::record::ObjectName;
use domain::usage::{Destination, Progress, Quota, Usage, UsageRow};
use domain::version::{PartRow, VersionId, Versioning};
use domain::{BucketName, LogPosition};

use crate::blocker::Blocker;
use crate::bucket_settings::owner_in;
use crate::command::Reply;
use crate::machine::{self, CommandError, Machine, damaged_key, decode_version};
use crate::tables::{Row, StorageError, Table, Tables};
use crate::{keys, query, uploads, versions};

/// Whether a quota allows a write.
pub type Admission = Result<(), Refusal>;

/// Returns the usage row of a bucket. An older bucket whose initial count has not begun gets an
/// empty row that is marked as incomplete.
pub fn of_bucket(tables: &dyn Tables, bucket: &BucketName) -> Result<UsageRow, StorageError> {
    if let Some(row) = stored(tables, bucket)? {
        return Ok(row);
    }
    let attributes = query::bucket_attributes(tables, bucket)?;
    Ok(empty_row(&attributes, Progress::Versions(Vec::new())))
}

/// Returns at most `limit` buckets after `after` with their rows, in order.
pub fn page(
    tables: &dyn Tables,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<(BucketName, UsageRow)>, StorageError> {
    let buckets = query::buckets(tables, after, limit)?.into_iter();
    buckets
        .map(|(name, _)| of_bucket(tables, &name).map(|row| (name, row)))
        .collect()
}

/// Returns whether the quota would allow a write of `size` bytes now. A write whose precondition
/// fails is allowed here, so that its commit reports the failed precondition instead.
pub fn check(tables: &dyn Tables, to: &Destination, size: u64) -> Result<Admission, StorageError> {
    match to {
        Destination::Version(name, when) => {
            let current = machine::current(tables, name)?;
            if !when.holds(current.as_ref().map(|(_, row)| row.object.etag.as_str())) {
                return Ok(Ok(()));
            }
            check_version(tables, name, size, None)
        }
        Destination::Part(name, upload, number) => check_part(tables, name, *upload, *number, size),
    }
}

/// Checks a new version against the quota. If the version completes an `upload`, the upload's parts
/// no longer count.
fn check_version(
    tables: &dyn Tables,
    name: &ObjectName,
    size: u64,
    upload: Option<LogPosition>,
) -> Result<Admission, StorageError> {
    let Some(row) = with_quota(tables, &name.bucket)? else {
        return Ok(Ok(()));
    };
    let mut after = row.usage.plus(Usage::of_version(size));
    if let Some(id) = upload {
        // Report the missing upload rather than a full quota, because the client may be retrying a
        // completion that has already succeeded.
        if uploads::upload(tables, name, id)?.is_none() {
            return Ok(Err(Refusal::NoSuchUpload));
        }
        let parts = uploads::parts(tables, id)?;
        after = after.minus(Usage::of_parts(uploads::size_of_parts(&parts)));
    }
    if let Some(size) = replaced(tables, name)? {
        after = after.minus(Usage::of_version(size));
    }
    Ok(admit(&name.bucket, &row, after))
}

/// Returns the size of the version that the next put or delete of a key removes, if any.
pub(crate) fn replaced(
    tables: &dyn Tables,
    name: &ObjectName,
) -> Result<Option<u64>, StorageError> {
    if versions::bucket_info(tables, &name.bucket)?.versioning == Versioning::Enabled {
        return Ok(None);
    }
    let null = versions::find(tables, name, Some(VersionId::Null))?;
    Ok(null
        .filter(|version| !version.row.info.is_marker)
        .map(|version| version.row.object.size))
}

/// Checks a new part, which replaces one with the same number.
fn check_part(
    tables: &dyn Tables,
    name: &ObjectName,
    upload: LogPosition,
    number: u16,
    size: u64,
) -> Result<Admission, StorageError> {
    let Some(row) = with_quota(tables, &name.bucket)? else {
        return Ok(Ok(()));
    };
    let replaced: Option<PartRow> =
        machine::get(tables, Table::Parts, &keys::part(upload, number))?;
    let replaced = Usage::of_parts(replaced.map_or(0, |part| part.size));
    let after = row.usage.plus(Usage::of_parts(size)).minus(replaced);
    Ok(admit(&name.bucket, &row, after))
}

fn admit(bucket: &BucketName, row: &UsageRow, after: Usage) -> Admission {
    let Some(limit) = row.quota.exceeded(row.usage, after) else {
        return Ok(());
    };
    let bucket = bucket.clone();
    Err(Refusal::QuotaExceeded { bucket, limit })
}

fn with_quota(tables: &dyn Tables, bucket: &BucketName) -> Result<Option<UsageRow>, StorageError> {
    Ok(stored(tables, bucket)?.filter(|row| row.quota != Quota::default()))
}

/// Returns the stored usage row of a bucket. Before [`USAGE_LEVEL`] no such row exists, so callers
/// have nothing to update.
fn stored(tables: &dyn Tables, bucket: &BucketName) -> Result<Option<UsageRow>, StorageError> {
    machine::get(tables, Table::Usage, &keys::bucket(bucket))
}

fn empty_row(attributes: &[u8], progress: Progress) -> UsageRow {
    UsageRow {
        owner: owner_in(attributes),
        usage: Usage::default(),
        progress,
        quota: Quota::default(),
    }
}

/// [`Usage::plus`] or [`Usage::minus`].
type Operation = fn(Usage, Usage) -> Usage;

impl Machine<'_> {
    /// Refuses a new version that exceeds the quota.
    pub(crate) fn check_quota_of_version(&self, put: &PutObject) -> Result<(), CommandError> {
        Ok(check_version(
            &*self.tables,
            &put.name,
            put.size,
            put.body.upload(),
        )??)
    }

    /// Refuses a new part that exceeds the quota.
    pub(crate) fn check_quota_of_part(&self, put: &PutPart) -> Result<(), CommandError> {
        Ok(check_part(
            &*self.tables,
            &put.name,
            put.upload,
            put.number,
            put.size,
        )??)
    }

    /// Adds the row of a new bucket with these settings.
    pub(crate) fn add_usage(
        &mut self,
        bucket: &BucketName,
        attributes: &[u8],
    ) -> Result<(), CommandError> {
        if !self.has_level(USAGE_LEVEL)? {
            return Ok(());
        }
        let row = empty_row(attributes, Progress::Complete);
        self.count_buckets(&row.owner, 1)?;
        self.put_usage(bucket, &row)
    }

    /// Removes the row of a bucket, and with it the quota.
    pub(crate) fn remove_usage(&mut self, bucket: &BucketName) -> Result<(), CommandError> {
        let Some(row) = stored(&*self.tables, bucket)? else {
            return Ok(());
        };
        self.count_buckets(&row.owner, -1)?;
        self.forget_unsized(bucket)?;
        self.delete(Table::Usage, &keys::bucket(bucket))
    }

    /// If the new `attributes` give a bucket another owner, updates the number of buckets of both
    /// accounts.
    pub(crate) fn follow_owner(
        &mut self,
        bucket: &BucketName,
        attributes: &[u8],
    ) -> Result<(), CommandError> {
        let Some(row) = stored(&*self.tables, bucket)? else {
            return Ok(());
        };
        let owner = owner_in(attributes);
        if owner == row.owner {
            return Ok(());
        }
        self.count_buckets(&row.owner, -1)?;
        self.count_buckets(&owner, 1)?;
        self.put_usage(bucket, &UsageRow { owner, ..row })
    }

    /// Returns the account that a bucket belongs to.
    pub(crate) fn owner_of(&self, bucket: &BucketName) -> Result<String, CommandError> {
        Ok(of_bucket(&*self.tables, bucket)?.owner)
    }

    /// Adds the version at position `at` to its bucket's usage, or subtracts it. Does nothing if
    /// the initial count has not reached that version yet.
    pub(crate) fn count_version(
        &mut self,
        name: &ObjectName,
        at: LogPosition,
        operation: Operation,
        size: u64,
    ) -> Result<(), CommandError> {
        let row = stored(&*self.tables, &name.bucket)?;
        let Some(mut row) = row.filter(|row| row.progress.has_version(&keys::object(name, at)))
        else {
            return Ok(());
        };
        row.usage = operation(row.usage, Usage::of_version(size));
        self.put_usage(&name.bucket, &row)
    }

    /// Adds or subtracts parts of an upload.
    pub(crate) fn count_parts(
        &mut self,
        name: &ObjectName,
        id: LogPosition,
        operation: Operation,
        size: u64,
    ) -> Result<(), CommandError> {
        let row = stored(&*self.tables, &name.bucket)?;
        let Some(mut row) = row.filter(|row| row.progress.has_upload(&keys::upload(name, id)))
        else {
            return Ok(());
        };
        row.usage = operation(row.usage, Usage::of_parts(size));
        self.put_usage(&name.bucket, &row)
    }

    pub(crate) fn set_quota(
        &mut self,
        bucket: &BucketName,
        quota: Quota,
    ) -> Result<Reply, CommandError> {
        if !self.bucket_exists(bucket)? {
            return Ok(Reply::NoSuch(format!("bucket {bucket} not found")));
        }
        let row = of_bucket(&*self.tables, bucket)?;
        if row.quota == quota {
            return Ok(Reply::Done);
        }
        if row.progress != Progress::Complete {
            let bucket = bucket.clone();
            return Ok(Reply::Blocked(Blocker::UsageNotCounted { bucket }));
        }
        // Lock out older gateways, because they could not decode the refusal of a write that
        // exceeds the quota.
        if let refusal @ Reply::Refused(_) = self.require_gateways(USAGE_LEVEL)? {
            return Ok(refusal);
        }
        self.put_usage(bucket, &UsageRow { quota, ..row })?;
        Ok(Reply::Done)
    }

    /// Counts about `rows` further rows of a bucket whose initial count is incomplete.
    pub(crate) fn count_usage(
        &mut self,
        bucket: &BucketName,
        rows: u16,
    ) -> Result<Reply, CommandError> {
        if !self.bucket_exists(bucket)? {
            return Ok(Reply::Done);
        }
        let mut row = of_bucket(&*self.tables, bucket)?;
        if stored(&*self.tables, bucket)?.is_none() {
            self.count_buckets(&row.owner, 1)?;
        }

        let mut step = CountStep {
            tables: &*self.tables,
            bucket,
            rows: usize::from(rows).max(1),
            found: Usage::default(),
        };
        if let Progress::Versions(last) = &row.progress {
            row.progress = step.versions(last)?;
        }
        if let Progress::Uploads(last) = &row.progress {
            row.progress = step.uploads(last)?;
        }
        row.usage = row.usage.plus(step.found);

        self.put_usage(bucket, &row)?;
        Ok(match row.progress {
            Progress::Complete => Reply::Done,
            _ => Reply::More,
        })
    }

    fn put_usage(&mut self, bucket: &BucketName, row: &UsageRow) -> Result<(), CommandError> {
        self.put(Table::Usage, &keys::bucket(bucket), row)
    }
}

/// One step of the count of a bucket.
struct CountStep<'a> {
    tables: &'a dyn Tables,
    bucket: &'a BucketName,
    /// The number of rows that this step may still count, at least 1.
    rows: usize,
    found: Usage,
}

impl CountStep<'_> {
    /// Counts the versions after the row key `last`. The rows of the tables `objects` and `history`
    /// are merged in key order.
    fn versions(&mut self, last: &[u8]) -> Result<Progress, StorageError> {
        let mut versions = Vec::new();
        for table in [Table::Objects, Table::History] {
            for (key, value) in self.rows_after(table, last)? {
                let row = decode_version(table, &value)?;
                versions.push((key, (!row.info.is_marker).then_some(row.object.size)));
            }
        }
        versions.sort();

        for (key, size) in versions {
            self.found = self
                .found
                .plus(size.map(Usage::of_version).unwrap_or_default());
            if self.is_over_after(1) {
                return Ok(Progress::Versions(key));
            }
        }
        Ok(Progress::Uploads(Vec::new()))
    }

    /// Counts the parts of the uploads after the key `last`.
    fn uploads(&mut self, last: &[u8]) -> Result<Progress, StorageError> {
        let prefix = keys::objects_of(self.bucket).len();
        for (key, _) in self.rows_after(Table::Multiparts, last)? {
            let (_, id) =
                keys::parse_upload(&key[prefix..]).ok_or_else(|| damaged_key(Table::Multiparts))?;
            let parts = uploads::parts(self.tables, id)?;
            self.found = self
                .found
                .plus(Usage::of_parts(uploads::size_of_parts(&parts)));
            if self.is_over_after(1 + parts.len()) {
                return Ok(Progress::Uploads(key));
            }
        }
        Ok(Progress::Complete)
    }

    fn is_over_after(&mut self, counted: usize) -> bool {
        self.rows = self.rows.saturating_sub(counted);
        self.rows == 0
    }

    fn rows_after(&self, table: Table, last: &[u8]) -> Result<Vec<Row>, StorageError> {
        let prefix = keys::objects_of(self.bucket);
        let end = keys::after_prefix(&prefix);
        let from = [last, &[0]].concat().max(prefix);
        self.tables.scan(table, &from, &end, self.rows)
    }
}
