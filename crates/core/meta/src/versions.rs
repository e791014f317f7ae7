//! Versions of objects: which one is current, and what happens to the others.
//!
//! The table `objects` has the newest version of each key, unless that is a delete marker. The
//! table `history` has everything else. So a list reads only rows that it shows, even if a million
//! deleted keys are between them. These invariants hold between two commands:
//!
//! - If a key has versions in both tables, the one in `objects` is the newest.
//! - If it has none in `objects`, its newest version in `history` is a delete marker.
//! - `nulls` names the version in `history` whose id is `null`, if there is one. Without this, the
//!   search for it would read all versions of the key.
//!
//! Example, in a bucket with versions: a put at log position 5 writes `objects[a, 5]`. A put at 8
//! moves that row to `history[a, 5]` and writes `objects[a, 8]`. A delete at 9 moves the version at
//! 8 to `history` as well, and writes a delete marker there. If the marker is deleted, the version
//! at 8 moves back to `objects`.
//!
//! Each of these changes costs the same, however many versions a key has.

mod received;
pub(crate) mod tombstones;

use domain::change::{Outcome, PutObject, PutOptions, Refusal, SetVersion, VersionDetails};
use domain::feed::ChangeKind;
use domain::record::{BodyKind, ObjectName, ObjectRow};
use domain::usage::Usage;
use domain::version::tombstone::RemovedBy;
use domain::version::{
    AttributeClocks, BucketInfo, Deleted, Deletion, EXPIRY_MARK, MAX_ATTRIBUTES, MAX_DELETIONS,
    Origin, VersionId, VersionInfo, VersionRow, Versioning,
};
use domain::{BucketName, LogPosition};

pub use self::received::arrivals;
use crate::feed::{Label, Needs};
use crate::keys;
use crate::limits::within;
use crate::machine::{self, CommandError, Machine, contradiction};
use crate::objects::signed;
use crate::tables::{StorageError, Table, Tables};
use crate::unsized_rows::Unsized;

/// Returns the settings of a bucket that the state machine interprets.
pub fn bucket_info(tables: &dyn Tables, bucket: &BucketName) -> Result<BucketInfo, StorageError> {
    let info = machine::get(tables, Table::Settings, &keys::bucket_info(bucket))?;
    Ok(info.unwrap_or_default())
}

/// A version and the table that contains it.
pub struct FoundRow {
    /// `Objects` for the current version, otherwise `History`.
    pub table: Table,
    /// The log position or version number under which the version is stored.
    pub at: LogPosition,
    /// The version.
    pub row: VersionRow,
}

/// Returns the version with this id. Without an id, returns the newest one, which may be a delete
/// marker.
pub fn find(
    tables: &dyn Tables,
    name: &ObjectName,
    id: Option<VersionId>,
) -> Result<Option<FoundRow>, StorageError> {
    find_beside(tables, name, id, machine::current(tables, name)?)
}

/// Like [`find`], for a caller that has read the current version.
fn find_beside(
    tables: &dyn Tables,
    name: &ObjectName,
    id: Option<VersionId>,
    current: Option<(LogPosition, VersionRow)>,
) -> Result<Option<FoundRow>, StorageError> {
    let current = current.map(|(at, row)| FoundRow {
        table: Table::Objects,
        at,
        row,
    });
    let Some(id) = id else {
        return Ok(match current {
            Some(current) => Some(current),
            None => newest_in_history(tables, name)?,
        });
    };
    if let Some(current) = current.filter(|found| found.row.id(found.at) == id) {
        return Ok(Some(current));
    }

    let at = match id {
        VersionId::Number(at) => Some(LogPosition(at)),
        VersionId::Null => null_in_history(tables, name)?,
    };
    let Some(at) = at else {
        return Ok(None);
    };
    let found = at_position(tables, Table::History, name, at)?;
    Ok(found.filter(|found| found.row.id(at) == id))
}

fn newest_in_history(
    tables: &dyn Tables,
    name: &ObjectName,
) -> Result<Option<FoundRow>, StorageError> {
    let newest = machine::newest(tables, Table::History, name)?;
    Ok(newest.map(|(at, row)| FoundRow {
        table: Table::History,
        at,
        row,
    }))
}

fn null_in_history(
    tables: &dyn Tables,
    name: &ObjectName,
) -> Result<Option<LogPosition>, StorageError> {
    let key = keys::versions_of(&name.bucket, name.key.as_bytes());
    machine::get(tables, Table::Nulls, &key)
}

/// Returns the current or old version at this position, unless it is a delete marker.
pub(crate) fn at_any_position(
    tables: &dyn Tables,
    name: &ObjectName,
    at: LogPosition,
) -> Result<Option<FoundRow>, StorageError> {
    let found = match at_position(tables, Table::Objects, name, at)? {
        None => at_position(tables, Table::History, name, at)?,
        current => current,
    };
    Ok(found.filter(|found| !found.row.info.is_marker))
}

fn at_position(
    tables: &dyn Tables,
    table: Table,
    name: &ObjectName,
    at: LogPosition,
) -> Result<Option<FoundRow>, StorageError> {
    let row = tables.get(table, &keys::object(name, at))?;
    let row = row.map(|bytes| machine::decode_version(table, &bytes));
    let row = row.transpose()?;
    Ok(row.map(|row| FoundRow { table, at, row }))
}

impl Machine<'_> {
    /// Creates a bucket with settings, or changes all settings of one.
    pub fn set_bucket(
        &mut self,
        bucket: &BucketName,
        seen: Option<LogPosition>,
        versioning: Versioning,
        attributes: &Vec<u8>,
    ) -> Result<(), CommandError> {
        within("bytes of settings", attributes.len(), MAX_ATTRIBUTES)?;
        let before = bucket_info(&*self.tables, bucket)?;
        match seen {
            None if self.bucket_exists(bucket)? => {
                let bucket = bucket.clone();
                return Err(Refusal::BucketExists { bucket }.into());
            }
            None => self.check_new_bucket(bucket, attributes)?,
            Some(seen) => {
                self.must_exist(bucket)?;
                // Versioning cannot go back to `Never`, because old versions may still exist.
                let forgets = versioning == Versioning::Never && before.versioning != versioning;
                if before.changed_at != seen || forgets {
                    return Err(Refusal::Changed.into());
                }
            }
        }

        let lock = self.check_bucket_lock(bucket, versioning, attributes)?;
        self.follow_targets(bucket, attributes)?;
        if let Some(lock) = lock {
            self.put(Table::Settings, &keys::bucket_lock(bucket), &lock)?;
        }
        if seen.is_none() {
            self.put_bucket(bucket, attributes)?;
        } else {
            self.follow_owner(bucket, attributes)?;
        }
        let info = BucketInfo {
            changed_at: self.at,
            versioning,
        };
        self.put(Table::Settings, &keys::bucket_info(bucket), &info)?;
        self.set_encryption(bucket, attributes)?;
        let key = keys::bucket_attributes(bucket);
        self.put(Table::Settings, &key, attributes)
    }

    /// Refuses a change if the bucket's settings have changed since the gateway read them. `seen`
    /// is the log position of the settings that it read.
    pub(crate) fn check_settings(
        &self,
        bucket: &BucketName,
        seen: Option<LogPosition>,
    ) -> Result<(), CommandError> {
        let changed_at = bucket_info(&*self.tables, bucket)?.changed_at;
        if seen.is_some_and(|seen| seen != changed_at) {
            return Err(Refusal::Changed.into());
        }
        Ok(())
    }

    /// Executes a put, in whichever variant the log has it.
    pub(crate) fn put_object(
        &mut self,
        lease: LogPosition,
        object: &PutObject,
        options: &PutOptions,
    ) -> Result<Outcome, CommandError> {
        self.dated(options.created_ms, |machine| match options.replica {
            None => machine.put_checked(lease, object, options),
            Some(replica) => machine.put_replica(object, replica, |machine| {
                machine.put_checked(lease, object, options)
            }),
        })
    }

    /// Runs `change`, whose new versions get the time `created_ms` unless that is in the future.
    pub(crate) fn dated(
        &mut self,
        created_ms: Option<u64>,
        change: impl FnOnce(&mut Self) -> Result<Outcome, CommandError>,
    ) -> Result<Outcome, CommandError> {
        let before = self.version_ms;
        self.version_ms = created_ms.map_or(before, |created_ms| self.now_ms.min(created_ms));
        let outcome = change(self);
        self.version_ms = before;
        outcome
    }

    /// Checks the conditions in the options of a put, and writes its version.
    fn put_checked(
        &mut self,
        lease: LogPosition,
        object: &PutObject,
        options: &PutOptions,
    ) -> Result<Outcome, CommandError> {
        if let Some(seen) = options.replaces {
            let current = find(&*self.tables, &object.name, None)?;
            if current.is_none_or(|current| current.row.origin(current.at).changed_at != seen) {
                return Err(Refusal::Changed.into());
            }
        }
        let mut info = VersionInfo::default();
        if let Some(VersionDetails { lock, attributes }) = &options.details {
            within("bytes of attributes", attributes.len(), MAX_ATTRIBUTES)?;
            info.lock = self.timed(*lock);
            info.attributes = attributes.clone();
        }
        if options.settings.is_some() {
            self.check_settings(&object.name.bucket, options.settings)?;
        }

        let label = options.kind.map(Label::from);
        let (revision, id) = self.write_object(lease, object, info, label)?;
        let created_ms = self.version_ms;
        Ok(match options.details {
            Some(_) => Outcome::Stored {
                version: Some(id),
                created_ms,
            },
            None => Outcome::Put {
                version: self.at,
                revision,
                created_ms,
            },
        })
    }

    /// Changes the attributes and the object lock of an existing version.
    pub fn set_version(&mut self, set: &SetVersion, kind: ChangeKind) -> Result<(), CommandError> {
        self.set_attributes(set, kind, None)
    }

    /// Like [`Self::set_version`]. A change from another site brings its own `clocks`, which order
    /// the changes of the attributes across sites.
    fn set_attributes(
        &mut self,
        set: &SetVersion,
        kind: ChangeKind,
        clocks: Option<AttributeClocks>,
    ) -> Result<(), CommandError> {
        within("bytes of attributes", set.attributes.len(), MAX_ATTRIBUTES)?;
        let found = at_any_position(&*self.tables, &set.name, set.at)?;
        let mut found = found.ok_or(Refusal::NoSuchObject)?;
        let origin = found.row.origin(set.at);
        let info = &mut found.row.info;
        if info.changed_at != set.seen {
            return Err(Refusal::Changed.into());
        }
        info.changed_at = self.at;
        info.lock = self.relocked(info.lock, set.lock)?;
        info.attributes = set.attributes.clone();
        let feed = self.feed_with_headroom(&set.name, Needs::of_version(found.table))?;

        let origin = match clocks {
            Some(clocks) => Some(Origin {
                clocks,
                last_merge: Some((self.at, self.now_ms)),
                ..origin
            }),
            None => self.number_change(&set.name.bucket, origin, kind, set.lock.is_held)?,
        };
        if let Some(origin) = origin {
            found.row.info.set_origin(&origin);
        }
        self.recorded(feed, &set.name, kind.into(), |machine| {
            machine.put_version(found.table, &keys::object(&set.name, set.at), &found.row)?;
            Ok(found.row.id(set.at))
        })?;
        Ok(())
    }

    /// Adds a version or a delete marker, which becomes the newest one of its key unless it comes
    /// from another site. Returns its id. `row.info.has_id` and the author are set here.
    pub fn add_version(
        &mut self,
        name: &ObjectName,
        mut row: VersionRow,
    ) -> Result<VersionId, CommandError> {
        row.info.optional.author = self.author;
        if let Some(replica) = self.replica {
            return self.insert_replica(name, replica, row);
        }
        let versioning = bucket_info(&*self.tables, &name.bucket)?.versioning;
        row.info.has_id = versioning == Versioning::Enabled;
        let at = match versioning {
            // Only replicated buckets number their versions by a clock, and replication needs
            // versioning. So use the log position without looking for a clock.
            Versioning::Never => self.at,
            Versioning::Enabled | Versioning::Suspended => self.number_version(name, &mut row)?,
        };

        self.retire_under(name, versioning)?;
        self.insert_row(name, at, &row, true)?;
        Ok(row.id(at))
    }

    /// Writes a new version row, and adds it to the totals and the bucket's usage. If `is_newest`
    /// is set, the caller must have retired the current version of the object.
    pub(crate) fn insert_row(
        &mut self,
        name: &ObjectName,
        at: LogPosition,
        row: &VersionRow,
        is_newest: bool,
    ) -> Result<(), CommandError> {
        if row.info.is_marker {
            self.put_in_history(name, at, row)?;
            return self.add_unsized(&name.bucket, Unsized::Marker);
        }
        self.count_logical(signed(row.object.size))?;
        self.count_version(name, at, Usage::plus, row.object.size)?;
        if is_newest {
            self.put_version(Table::Objects, &keys::object(name, at), row)
        } else {
            self.put_in_history(name, at, row)
        }
    }

    /// Makes way for a new version. Unless versioning is enabled, the key's `null` version is
    /// deleted, whether or not it is current. Any other current version moves from `objects` to
    /// `history`.
    pub(crate) fn retire_current(&mut self, name: &ObjectName) -> Result<(), CommandError> {
        let versioning = bucket_info(&*self.tables, &name.bucket)?.versioning;
        self.retire_under(name, versioning)
    }

    /// Like [`Self::retire_current`], for a caller that has read the bucket's versioning.
    fn retire_under(
        &mut self,
        name: &ObjectName,
        versioning: Versioning,
    ) -> Result<(), CommandError> {
        let mut current = machine::current(&*self.tables, name)?;
        if versioning != Versioning::Enabled {
            let null = current.take_if(|(at, row)| row.id(*at) == VersionId::Null);
            if let Some(null) = find_beside(&*self.tables, name, Some(VersionId::Null), null)? {
                self.drop_version(name, &null)?;
            }
        }
        if let Some((at, row)) = current {
            self.delete(Table::Objects, &keys::object(name, at))?;
            self.put_in_history(name, at, &row)?;
        }
        Ok(())
    }

    fn put_in_history(
        &mut self,
        name: &ObjectName,
        at: LogPosition,
        row: &VersionRow,
    ) -> Result<(), CommandError> {
        if !row.info.has_id {
            let key = keys::versions_of(&name.bucket, name.key.as_bytes());
            self.put(Table::Nulls, &key, &at)?;
        }
        self.put_version(Table::History, &keys::object(name, at), row)
    }

    /// Removes a version, and drops its reference to its stored content.
    fn drop_version(&mut self, name: &ObjectName, found: &FoundRow) -> Result<(), CommandError> {
        self.take_out(name, found)?;
        self.forget_originals(name)?;
        if found.row.info.is_marker {
            let written_at = found.row.origin(found.at).written_at;
            return self.remove_unsized(&name.bucket, Unsized::Marker, written_at);
        }
        self.count_logical(-signed(found.row.object.size))?;
        self.count_version(name, found.at, Usage::minus, found.row.object.size)?;

        let body = found.row.object.body;
        if let BodyKind::Remote(move_id) = self.drop_use(body, name)? {
            self.drop_remote_version(move_id, body, name)?;
        }
        Ok(())
    }

    /// Removes the row of a version.
    fn take_out(&mut self, name: &ObjectName, found: &FoundRow) -> Result<(), CommandError> {
        self.delete(found.table, &keys::object(name, found.at))?;
        if found.table == Table::History && !found.row.info.has_id {
            let key = keys::versions_of(&name.bucket, name.key.as_bytes());
            self.delete(Table::Nulls, &key)?;
        }
        Ok(())
    }

    /// Deletes objects or versions. Returns a result for each.
    pub fn delete_versions(
        &mut self,
        bucket: &BucketName,
        deletions: &[Deletion],
        attributes: &[u8],
    ) -> Result<Outcome, CommandError> {
        within("deletes", deletions.len(), MAX_DELETIONS)?;
        within("bytes of attributes", attributes.len(), MAX_ATTRIBUTES)?;
        self.must_exist(bucket)?;
        let mut results = Vec::with_capacity(deletions.len());
        for deletion in deletions {
            let name = ObjectName {
                bucket: bucket.clone(),
                key: deletion.key.clone(),
            };
            results.push(match self.delete_one(&name, deletion, attributes) {
                Ok(deleted) => Ok(deleted),
                Err(CommandError::Refused(refusal)) => Err(refusal),
                Err(error) => return Err(error),
            });
        }
        Ok(Outcome::Deleted(results))
    }

    fn delete_one(
        &mut self,
        name: &ObjectName,
        deletion: &Deletion,
        attributes: &[u8],
    ) -> Result<Deleted, CommandError> {
        let Some(id) = deletion.version else {
            let current = self.check_precondition(name, &deletion.when)?;
            if deletion.seen.is_some() && deletion.seen != current.map(|(at, _)| at) {
                return Err(Refusal::Changed.into());
            }
            return self.delete_current(name, attributes, None);
        };

        self.check_import_may_delete(&name.bucket)?;
        let found = find(&*self.tables, name, Some(id))?;
        let object = found.as_ref().filter(|found| !found.row.info.is_marker);
        let etag = object.map(|found| found.row.object.etag.clone());
        if !deletion.when.holds(etag.as_deref()) {
            return Err(Refusal::Precondition { etag }.into());
        }
        if deletion.seen.is_some() && deletion.seen != found.as_ref().map(|found| found.at) {
            return Err(Refusal::Changed.into());
        }
        let mut is_marker = false;
        if let Some(found) = found {
            if self.is_locked(&found.row.info.lock, deletion.bypass) {
                return Err(Refusal::Locked.into());
            }
            is_marker = found.row.info.is_marker;
            let feed = self.feed_with_headroom(name, Needs::of_version(found.table))?;
            self.recorded(feed, name, ChangeKind::Delete.into(), |machine| {
                machine.drop_version(name, &found)?;
                machine.add_tombstone(name, &found)?;
                machine.promote(name).map(|()| id)
            })?;
        }
        Ok(Deleted {
            version: Some(id),
            is_marker,
        })
    }

    /// Deletes a key. In a bucket with versions, this only adds a marker.
    pub fn delete_current(
        &mut self,
        name: &ObjectName,
        attributes: &[u8],
        restored: Option<LogPosition>,
    ) -> Result<Deleted, CommandError> {
        let versioning = bucket_info(&*self.tables, &name.bucket)?.versioning;
        self.check_replaced(name)?;
        let kind = match versioning {
            Versioning::Never => ChangeKind::Delete,
            _ => ChangeKind::Marker,
        };
        let label = Label { kind, restored };
        let feed = self.feed_with_headroom(name, label.needs())?;
        if versioning == Versioning::Never {
            self.check_import_may_delete(&name.bucket)?;

            // A delete of a missing key changes nothing, so it is left out of the bucket's change
            // feed.
            let is_missing = feed.is_some() && machine::current(&*self.tables, name)?.is_none();
            let feed = feed.filter(|_| !is_missing);
            self.recorded(feed, name, label, |machine| {
                machine.retire_current(name).map(|()| VersionId::Null)
            })?;
            return Ok(Deleted {
                version: None,
                is_marker: false,
            });
        }

        // The quota limits the number of delete markers. A marker for an existing object is exempt,
        // so that a full bucket can be emptied. A marker from another site is never exempt: it may
        // be older than the object and leave it visible, so any number of markers could claim the
        // exemption.
        if self.replica.is_some() || machine::current(&*self.tables, name)?.is_none() {
            self.check_unsized(&name.bucket, Unsized::Marker)?;
        }
        let marker = VersionRow {
            object: ObjectRow {
                size: 0,
                etag: String::new(),
                content_type: match self.remover {
                    RemovedBy::Lifecycle => EXPIRY_MARK.into(),
                    RemovedBy::Client => String::new(),
                },
                user_metadata: Vec::new(),
                body: LogPosition(0),
                revision: 0,
                created_ms: self.version_ms,
            },
            info: VersionInfo {
                is_marker: true,
                attributes: attributes.to_vec(),
                ..VersionInfo::default()
            },
        };
        let id = self.recorded(feed, name, label, |machine| {
            machine.add_version(name, marker)
        })?;
        Ok(Deleted {
            version: Some(id),
            is_marker: true,
        })
    }

    /// Makes the newest remaining version current after a delete, unless it is a delete marker.
    fn promote(&mut self, name: &ObjectName) -> Result<(), CommandError> {
        if machine::current(&*self.tables, name)?.is_some() {
            return Ok(());
        }
        let newest = newest_in_history(&*self.tables, name)?;
        let Some(newest) = newest.filter(|found| !found.row.info.is_marker) else {
            return Ok(());
        };
        if newest.row.object.body == LogPosition(0) {
            return Err(contradiction(format!("a version of {name} has no body")));
        }
        self.take_out(name, &newest)?;
        let key = keys::object(name, newest.at);
        self.put_version(Table::Objects, &key, &newest.row)
    }
}
