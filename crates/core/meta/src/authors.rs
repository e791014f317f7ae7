//! Stores the [authors](domain::author) of changes, and finds those of versions and of the entries
//! of a feed.
//!
//! Each author has two rows: one finds its id, and the other finds the author by that id. A change
//! by a known author costs one more lookup, and at most five more bytes in each row that it adds.

use domain::author::{Author, AuthorId, MAX_AUTHORS, MAX_AUTHORS_OF_ACCOUNT, RowFields};
use domain::feed::{ChangeRow, Cursor};
use domain::record::ObjectName;
use domain::{BucketName, LogPosition, ObjectKey};

use crate::keys;
use crate::machine::{self, CommandError, Machine};
use crate::tables::{StorageError, Table, Tables};

/// Returns the author of the version or delete marker with the number `at`. `None` if the version
/// is gone, or has no recorded author.
pub fn of_version(
    tables: &dyn Tables,
    bucket: &BucketName,
    key: &ObjectKey,
    at: LogPosition,
) -> Result<Option<Author>, StorageError> {
    let name = ObjectName {
        bucket: bucket.clone(),
        key: key.clone(),
    };
    let row_key = keys::object(&name, at);
    for table in [Table::Objects, Table::History] {
        if let Some(bytes) = tables.get(table, &row_key)? {
            let row = machine::decode_version(table, &bytes)?;
            return named_in(tables, row.info.optional);
        }
    }
    Ok(None)
}

/// Returns the author of the change directly before a cursor. `None` if the change is gone, or has
/// no recorded author.
pub fn of_change(
    tables: &dyn Tables,
    bucket: &BucketName,
    cursor: Cursor,
) -> Result<Option<Author>, StorageError> {
    // After a restore of the metadata, the same number can belong to another change.
    if crate::query::cluster(tables)?.is_none_or(|row| row.generation != cursor.generation) {
        return Ok(None);
    }
    let key = keys::change(bucket, cursor.feed, cursor.after);
    match machine::change(tables, &key)? {
        Some(ChangeRow { optional, .. }) => named_in(tables, optional),
        None => Ok(None),
    }
}

fn named_in(tables: &dyn Tables, fields: RowFields) -> Result<Option<Author>, StorageError> {
    match fields.author {
        Some(id) => machine::get(tables, Table::Cluster, &keys::author(id)),
        None => Ok(None),
    }
}

impl Machine<'_> {
    /// Returns the id of an author, which is stored first if it is new. `None` for a new user or
    /// role whose account or store has reached its limit.
    pub(crate) fn author_id(&mut self, author: &Author) -> Result<Option<AuthorId>, CommandError> {
        let key = keys::author_id(author);
        if let Some(id) = self.get(Table::Cluster, &key)? {
            return Ok(Some(id));
        }

        let count: u32 = self.get(Table::Cluster, keys::AUTHOR_COUNT)?.unwrap_or(0);
        if let Some(member) = author.member() {
            let share_key = keys::author_count_of(&member.account);
            let share: u32 = self.get(Table::Cluster, &share_key)?.unwrap_or(0);
            if count >= MAX_AUTHORS || share >= MAX_AUTHORS_OF_ACCOUNT {
                return Ok(None);
            }
            self.put(Table::Cluster, &share_key, &(share + 1))?;
        }
        let id = AuthorId(count + 1);
        self.put(Table::Cluster, keys::AUTHOR_COUNT, &id.0)?;
        self.put(Table::Cluster, &keys::author(id), author)?;
        self.put(Table::Cluster, &key, &id)?;
        Ok(Some(id))
    }
}
