//! Stores the versions that another site has sent, which are called *replicas* here (see
//! [`domain::change::replica`]).
//!
//! A replica passes the same checks as any other write, such as the quota, and appears in the
//! bucket's change feed. It differs in one point: its version number decides where it goes. If a
//! key has the versions 5 and 9, the replica 7 goes straight to the table of old versions, whereas
//! the replica 12 becomes current. So the rows of a key do not depend on the order in which its
//! versions have arrived.

use domain::change::replica::{Replica, ReplicaChange};
use domain::change::{Outcome, PutObject, PutOptions, Refusal};
use domain::feed::{ChangeKind, Problem};
use domain::record::ObjectName;
use domain::version::{AttributeClocks, MAX_ATTRIBUTES, Origin, VersionId, VersionRow, Versioning};
use domain::{BucketName, LogPosition};

use super::{at_position, bucket_info, find};
use crate::keys;
use crate::limits::within;
use crate::machine::{self, CommandError, Machine};
use crate::tables::{StorageError, Table, Tables};

/// Returns the number of changes that a bucket has received from other sites. The number only
/// grows, so a sender that finds a smaller one knows that this store was set back to a snapshot.
pub fn arrivals(tables: &dyn Tables, bucket: &BucketName) -> Result<u64, StorageError> {
    Ok(machine::get(tables, Table::Settings, &keys::arrivals(bucket))?.unwrap_or(0))
}

impl Machine<'_> {
    /// Executes [`Change::Replica`](domain::change::Change::Replica) for the holder of `lease`.
    pub(crate) fn receive_replica(
        &mut self,
        lease: LogPosition,
        change: &ReplicaChange,
    ) -> Result<Outcome, CommandError> {
        let name = change.name();
        match change {
            ReplicaChange::Put(replica, put) => {
                let options = PutOptions {
                    replica: Some(*replica),
                    ..put.options()
                };
                self.put_object(lease, &put.put, &options)
            }
            ReplicaChange::Marker {
                replica,
                settings,
                attributes,
                ..
            } => self.receive(&name.bucket, |machine| {
                within("bytes of attributes", attributes.len(), MAX_ATTRIBUTES)?;
                machine.check_settings(&name.bucket, *settings)?;
                machine.write_replica(name, *replica, "", |machine| {
                    machine.delete_current(name, attributes, None)?;
                    Ok(Outcome::Done)
                })
            }),
            ReplicaChange::Merge {
                set,
                settings,
                clocks,
            } => self.receive(&name.bucket, |machine| {
                machine.check_settings(&name.bucket, *settings)?;
                machine.check_foreign_clocks(&name.bucket, *clocks)?;
                machine.use_clock_numbers(&name.bucket)?;
                machine.set_attributes(set, ChangeKind::Attributes, Some(*clocks))?;
                Ok(Outcome::Done)
            }),
        }
    }

    /// Runs `put`, whose version gets the number and the time of `replica`.
    pub(super) fn put_replica(
        &mut self,
        object: &PutObject,
        replica: Replica,
        put: impl FnOnce(&mut Self) -> Result<Outcome, CommandError>,
    ) -> Result<Outcome, CommandError> {
        self.receive(&object.name.bucket, |machine| {
            machine.write_replica(&object.name, replica, &object.etag, put)
        })
    }

    /// Runs a change from another site if the bucket accepts it, and counts its arrival.
    fn receive(
        &mut self,
        bucket: &BucketName,
        change: impl FnOnce(&mut Self) -> Result<Outcome, CommandError>,
    ) -> Result<Outcome, CommandError> {
        self.must_exist(bucket)?;
        // Without versioning, a replica would destroy the object that it displaces.
        if bucket_info(&*self.tables, bucket)?.versioning != Versioning::Enabled {
            let why = "a bucket accepts replicas only while its versioning is enabled";
            return Err(Problem::Invalid.because(why).into());
        }

        let outcome = change(self)?;
        let count = arrivals(&*self.tables, bucket)? + 1;
        self.put(Table::Settings, &keys::arrivals(bucket), &count)?;
        Ok(outcome)
    }

    /// Inserts a replica among the versions of its key. Returns its id.
    pub(super) fn insert_replica(
        &mut self,
        name: &ObjectName,
        replica: Replica,
        mut row: VersionRow,
    ) -> Result<VersionId, CommandError> {
        row.object.created_ms = replica.created_ms;
        row.info.has_id = replica.has_id;
        row.info.set_origin(&Origin {
            written_at: self.at,
            arrived_ms: self.now_ms,
            is_replica: true,
            clocks: replica.clocks,
            ..Origin::default()
        });

        // Equality occurs only if the replica has the number 0 and the object has no version yet,
        // because a number that is taken was refused earlier.
        let is_newest = replica.number >= self.newest_number(name)?;
        if is_newest {
            self.retire_current(name)?;
        }
        self.insert_row(name, replica.number.position(), &row, is_newest)?;
        Ok(replica.id())
    }

    /// Checks that `replica` may be stored, and runs `write`, an ordinary put or delete. The
    /// version that `write` creates gets the number and time of `replica`.
    fn write_replica(
        &mut self,
        name: &ObjectName,
        replica: Replica,
        etag: &str,
        write: impl FnOnce(&mut Self) -> Result<Outcome, CommandError>,
    ) -> Result<Outcome, CommandError> {
        self.check_vacant(name, replica)?;
        if self.has_tombstone(name, replica.number)? {
            // This bucket has removed the version. Reply as if its number were taken. The gateway
            // then looks the key up, and finds the tombstone that records the removal.
            let etag = Some(String::new());
            return Err(Refusal::Precondition { etag }.into());
        }
        self.check_rank(name, replica, etag)?;
        self.check_foreign_number(&name.bucket, replica.number)?;
        self.check_foreign_clocks(&name.bucket, replica.clocks)?;
        self.use_clock_numbers(&name.bucket)?;
        self.confirm_clock(&name.bucket, replica.number)?;

        self.replica = Some(replica);
        let outcome = write(self);
        self.replica = None;
        outcome
    }

    /// Refuses a replica whose version number or version id is taken. The id is normally the
    /// number, but a version with the id `null` can have any number, so it needs a second lookup.
    fn check_vacant(&self, name: &ObjectName, replica: Replica) -> Result<(), CommandError> {
        let tables = &*self.tables;
        let at = replica.number.position();
        let mut found = at_position(tables, Table::Objects, name, at)?;
        if found.is_none() {
            found = at_position(tables, Table::History, name, at)?;
        }
        if found.is_none() && !replica.has_id {
            found = find(tables, name, Some(VersionId::Null))?;
        }
        match found.map(|found| found.row.object.etag) {
            None => Ok(()),
            etag => Err(Refusal::Precondition { etag }.into()),
        }
    }

    /// Refuses a replicated version if sorting by version number would make the older of two
    /// different objects current.
    ///
    /// That can happen if both sites have written the key before they began to replicate, for
    /// example because one was filled from the other. The version numbers are then positions in two
    /// unrelated logs.
    fn check_rank(
        &self,
        name: &ObjectName,
        replica: Replica,
        etag: &str,
    ) -> Result<(), CommandError> {
        if replica.number.clock_ms().is_some() {
            return Ok(());
        }
        let Some(newest) = find(&*self.tables, name, None)? else {
            return Ok(());
        };
        let origin = newest.row.origin(newest.at);
        let has_own_position = !origin.is_replica && origin.written_at == newest.at;
        let ranks_higher = replica.number.position() > newest.at;
        let is_later = replica.created_ms > newest.row.object.created_ms;
        if !has_own_position || ranks_higher == is_later || etag == newest.row.object.etag {
            return Ok(());
        }
        let why = "both sites wrote this key before the replication began, so its versions have no \
            common order: upload the right object again, or delete the key, at either site";
        Err(Problem::Invalid.because(why).into())
    }

    fn check_foreign_clocks(
        &self,
        bucket: &BucketName,
        clocks: AttributeClocks,
    ) -> Result<(), CommandError> {
        self.check_foreign_number(bucket, clocks.tags.max(clocks.legal_hold))
    }
}
