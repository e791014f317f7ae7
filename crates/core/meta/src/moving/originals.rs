//! Records the *originals*, the versions in the source of a move, that this store has taken over.
//!
//! A recorded original without a copy was deleted by a client, and may be freed. An import removes
//! copies too, but only so that both stores become equal. That gives nothing up, so it ends the
//! records of all originals with that key, and the import's next round adopts the remaining copies
//! again. If it is interrupted, the originals stay in the source.
//!
//! The removal of a copy whose original the source lacks ends that record too. Such a copy is
//! removed because it cannot be read, and the source may only have lacked a drive.

use domain::change::moving::Adoption;
use domain::moving::{MAX_BATCH, MoveRow, OriginalRow, SourceVersion};
use domain::record::{BodyKind, ObjectName};
use domain::{BucketName, LogPosition, ObjectKey};

use super::{check_text, of_bucket};
use crate::limits::within;
use crate::machine::{self, CommandError, Machine};
use crate::tables::{StorageError, Table, Tables};
use crate::{keys, query};

/// Returns the body that has most recently received the bytes of an original in the source of
/// `bucket`. That body may be gone.
pub fn copy_of(
    tables: &dyn Tables,
    bucket: &BucketName,
    version: &SourceVersion,
) -> Result<Option<LogPosition>, StorageError> {
    let Some(of) = of_bucket(tables, bucket)? else {
        return Ok(None);
    };
    Ok(find(tables, &of, version)?.and_then(|row| row.copy))
}

/// Returns the row with the key, the id and the ETag of `version`.
pub(super) fn find(
    tables: &dyn Tables,
    of: &MoveRow,
    version: &SourceVersion,
) -> Result<Option<OriginalRow>, StorageError> {
    machine::get(tables, Table::Cluster, &keys::original(of.id, version))
}

/// Returns the row of `version`, if its record is still valid.
pub(super) fn recorded(
    tables: &dyn Tables,
    of: &MoveRow,
    version: &SourceVersion,
) -> Result<Option<OriginalRow>, StorageError> {
    let Some(row) = find(tables, of, version)?.filter(|row| row.describes(version, of)) else {
        return Ok(None);
    };
    let key = keys::import_removal(of.id, version.key.as_bytes());
    let removed_at: Option<LogPosition> = machine::get(tables, Table::Cluster, &key)?;

    // A put that replaces a copy records its own original at the same position.
    let is_valid = removed_at.is_none_or(|at| at <= row.recorded_at);
    Ok(is_valid.then_some(row))
}

/// Refuses a version whose texts are too long for the key of a row.
pub(super) fn check(version: &SourceVersion) -> Result<(), CommandError> {
    for text in [
        version.key.as_str(),
        version.listed_id(),
        version.etag.as_str(),
    ] {
        check_text(text)?;
    }
    Ok(())
}

impl Machine<'_> {
    /// Records that an import has taken over `version`, and applies `change` to its row.
    pub(super) fn record_original(
        &mut self,
        of: &MoveRow,
        version: &SourceVersion,
        change: impl FnOnce(&mut OriginalRow),
    ) -> Result<(), CommandError> {
        let mut row = OriginalRow {
            size: version.size,
            modified_ms: version.modified_ms,
            is_marker: version.is_marker,
            recorded_at: self.at,
            changed_at: self.at,
            ..find(&*self.tables, of, version)?.unwrap_or_default()
        };
        change(&mut row);
        self.put(Table::Cluster, &keys::original(of.id, version), &row)
    }

    /// Ends the records of the originals with this name, if an import is removing a version of it.
    /// In a bucket that has moved in they stay, because a gateway may be acting on their verdicts.
    pub(crate) fn forget_originals(&mut self, name: &ObjectName) -> Result<(), CommandError> {
        if self.is_import
            && let Some(of) = of_bucket(&*self.tables, &name.bucket)?
            && !self.has_moved_in(&name.bucket)?
        {
            let key = keys::import_removal(of.id, name.key.as_bytes());
            let at = self.at;
            self.put(Table::Cluster, &key, &at)?;
        }
        Ok(())
    }

    /// Ends the record of an original that the source lacks, and whose copy was removed at
    /// `removed_at`, unless an import has recorded it since. The row stays, because it counts the
    /// remote bodies. While it counts one, no gateway can be acting on a verdict.
    pub(super) fn forget_lost_original(
        &mut self,
        move_id: LogPosition,
        version: &SourceVersion,
        removed_at: LogPosition,
    ) -> Result<(), CommandError> {
        let key = keys::original(move_id, version);
        if let Some(mut row) = self.get::<OriginalRow>(Table::Cluster, &key)?
            && row.recorded_at < removed_at
        {
            debug_assert!(row.remote_bodies > 0, "the row counts the lost body");
            // No removal of the bucket is earlier than this, so the row describes no version.
            row.recorded_at = LogPosition::default();
            row.changed_at = self.at;
            self.put(Table::Cluster, &key, &row)?;
        }
        Ok(())
    }

    /// Records those originals whose copies are still the ones that the import has seen.
    pub(super) fn adopt_originals(
        &mut self,
        bucket: &BucketName,
        of: &MoveRow,
        adoptions: &[Adoption],
    ) -> Result<(), CommandError> {
        self.must_exist(bucket)?;
        within("versions", adoptions.len(), MAX_BATCH)?;
        for adoption in adoptions {
            check(&adoption.version)?;
        }
        for adoption in adoptions {
            self.adopt_original(bucket, of, adoption)?;
        }
        Ok(())
    }

    fn adopt_original(
        &mut self,
        bucket: &BucketName,
        of: &MoveRow,
        adoption: &Adoption,
    ) -> Result<(), CommandError> {
        let version = &adoption.version;
        let Ok(key) = ObjectKey::parse(version.key.as_bytes()) else {
            return Ok(());
        };
        let name = ObjectName {
            bucket: bucket.clone(),
            key,
        };

        let found = query::version(&*self.tables, &name, adoption.copy_id)?;
        let Some(copy) = found.map(|found| found.row).filter(|copy| {
            copy.info.is_marker == version.is_marker
                && copy.object.size == version.size
                && copy.object.etag == adoption.copy_etag
        }) else {
            return Ok(());
        };
        if version.is_marker {
            return self.record_original(of, version, |_| {});
        }

        let id = copy.object.body;
        match self.body(id)?.map(|body| body.kind) {
            // A remote body is a copy only of the original that it names. That original has a row,
            // but the source may have given it another time since.
            Some(BodyKind::Remote(move_id)) => {
                if self.names_original(move_id, id, of, version)? {
                    self.record_original(of, version, |_| {})?;
                }
                Ok(())
            }
            Some(_) => self.record_original(of, version, |row| row.copy = Some(id)),
            None => Ok(()),
        }
    }

    fn names_original(
        &self,
        move_id: LogPosition,
        body: LogPosition,
        of: &MoveRow,
        version: &SourceVersion,
    ) -> Result<bool, CommandError> {
        let named = self.remote_row(move_id, body)?.version;
        Ok(keys::original(move_id, &named) == keys::original(of.id, version))
    }
}
