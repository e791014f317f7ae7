//! Stores the versions that another site has sent (see [`domain::change::replica`]).
//!
//! A replica passes the same checks as any other write, such as the quota, and is in the feed. It
//! differs in one point: its number decides where it goes. If a key has the versions 5 and 9, the
//! replica 7 goes straight to `history`, whereas the replica 12 becomes current. So the rows of a
//! key do not depend on the order in which its versions have arrived.

use domain::change::replica::{Replica, ReplicaChange};
use domain::change::{Outcome, Refusal};
use domain::feed::{ChangeKind, Problem};
use domain::record::ObjectName;
use domain::version::{AttributeClocks, MAX_ATTRIBUTES, Origin, VersionId, VersionRow, Versioning};
use domain::{BucketName, LogPosition};

use super::{at_position, bucket_info, find};
use crate::limits::within;
use crate::machine::{CommandError, Machine};
use crate::tables::Table;

impl Machine<'_> {
    /// Executes [`Change::Replica`](domain::change::Change::Replica) for the holder of `lease`.
    pub(crate) fn receive_replica(
        &mut self,
        lease: LogPosition,
        change: &ReplicaChange,
    ) -> Result<Outcome, CommandError> {
        let name = change.name();
        self.must_exist(&name.bucket)?;
        // Without versioning, a replica would destroy the object that it displaces.
        if bucket_info(&*self.tables, &name.bucket)?.versioning != Versioning::Enabled {
            let why = "a bucket accepts replicas only while its versioning is enabled";
            return Err(Problem::Invalid.because(why).into());
        }

        match change {
            ReplicaChange::Put(replica, put) => self.write_replica(name, *replica, |machine| {
                machine.put_version_of(lease, put, None)
            }),
            ReplicaChange::Marker {
                replica,
                settings,
                attributes,
                ..
            } => {
                within("bytes of attributes", attributes.len(), MAX_ATTRIBUTES)?;
                self.check_settings(&name.bucket, *settings)?;
                self.write_replica(name, *replica, |machine| {
                    machine.delete_current(name, attributes, None)?;
                    Ok(Outcome::Done)
                })
            }
            ReplicaChange::Merge {
                set,
                settings,
                clocks,
            } => {
                self.check_settings(&name.bucket, *settings)?;
                self.check_foreign_clocks(&name.bucket, *clocks)?;
                self.use_clock_numbers(&name.bucket)?;
                // Replication skips this kind of change, so the merge does not travel back.
                self.set_attributes(set, ChangeKind::Attributes, Some(*clocks))?;
                Ok(Outcome::Done)
            }
        }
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

        // The numbers can only be equal if both are 0 and the key has no version.
        let is_newest = replica.number >= self.newest_number(name)?;
        if is_newest {
            self.retire_current(name)?;
        }
        self.insert_row(name, replica.number.position(), &row, is_newest)?;
        Ok(replica.id())
    }

    /// Runs an ordinary put or delete, whose new version then becomes this replica.
    fn write_replica(
        &mut self,
        name: &ObjectName,
        replica: Replica,
        write: impl FnOnce(&mut Self) -> Result<Outcome, CommandError>,
    ) -> Result<Outcome, CommandError> {
        self.check_vacant(name, replica)?;
        self.check_foreign_number(&name.bucket, replica.number)?;
        self.check_foreign_clocks(&name.bucket, replica.clocks)?;
        self.use_clock_numbers(&name.bucket)?;

        self.replica = Some(replica);
        let outcome = write(self);
        self.replica = None;
        outcome
    }

    /// Refuses a replica whose number or id is taken. These are two conditions, because the version
    /// `null` has a number too.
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

    fn check_foreign_clocks(
        &self,
        bucket: &BucketName,
        clocks: AttributeClocks,
    ) -> Result<(), CommandError> {
        self.check_foreign_number(bucket, clocks.tags.max(clocks.legal_hold))
    }
}
