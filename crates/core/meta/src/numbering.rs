//! Chooses the numbers of new versions, and of changes of their attributes.
//!
//! A bucket numbers its versions by log position until it gets a replication rule or receives a
//! version from another site. From then on it uses [clock numbers](domain::version::number), which
//! come from a hybrid logical clock and sort alike at all sites. The bucket keeps using clock
//! numbers after its last rule is removed, because log positions are smaller, so new versions would
//! sort as older than the existing ones.
//!
//! A version with a clock number also stores its *origin*: where it comes from, and when this store
//! has committed it. A *tombstone* records that a version was removed.

use domain::feed::{ChangeKind, Now, Problem};
use domain::level::REPLICA_LEVEL;
use domain::record::ObjectName;
use domain::version::number::{BucketClock, VersionNumber, site_bits};
use domain::version::{Origin, VersionRow};
use domain::{BucketName, LogPosition};

use crate::command::Reply;
use crate::machine::{self, CommandError, Machine};
use crate::tables::Table;
use crate::{keys, query};

impl Machine<'_> {
    /// Gives clock numbers to all later versions of a bucket.
    pub(crate) fn use_clock_numbers(&mut self, bucket: &BucketName) -> Result<(), CommandError> {
        if self.bucket_clock(bucket)?.is_some() {
            return Ok(());
        }
        // Refuse leases to older gateways from now on, because they cannot decode a version that
        // has an origin.
        if let Reply::Refused(why) = self.require_gateways(REPLICA_LEVEL)? {
            return Err(Problem::OldGateway.because(why).into());
        }
        let clock = BucketClock::new(self.both_clocks());
        self.put(Table::Settings, &keys::bucket_clock(bucket), &clock)
    }

    /// Returns whether a bucket takes part in replication, or has done so.
    pub(crate) fn has_clock_numbers(&self, bucket: &BucketName) -> Result<bool, CommandError> {
        Ok(self.bucket_clock(bucket)?.is_some())
    }

    /// Removes the replication state of a bucket that is being deleted. The tombstones themselves
    /// stay, because there may be many. They are ignored once the bucket's summary row is gone, and
    /// newer tombstones push them out of the store's bounded queues.
    pub(crate) fn remove_bucket_clock(&mut self, bucket: &BucketName) -> Result<(), CommandError> {
        self.forget_senders(bucket)?;
        if self.bucket_clock(bucket)?.is_none() {
            return Ok(());
        }
        self.delete(Table::Settings, &keys::arrivals(bucket))?;
        self.delete(Table::Settings, &keys::tombstone_summary(bucket))?;
        self.delete(Table::Settings, &keys::bucket_clock(bucket))
    }

    /// Refuses a number from another site that is too far in the future.
    pub(crate) fn check_foreign_number(
        &self,
        bucket: &BucketName,
        number: VersionNumber,
    ) -> Result<(), CommandError> {
        let now = self.both_clocks();
        let clock = self.bucket_clock(bucket)?.unwrap_or(BucketClock::new(now));
        if clock.accepts(number, now, query::level(&*self.tables)?) {
            return Ok(());
        }
        let why = "the version is more than a day ahead of the target's clock: check the clocks of \
            both sites";
        Err(Problem::Invalid.because(why).into())
    }

    /// A bucket's clock does not follow a jump of the local wall clock at once, because the jump
    /// may be an error. This accepts the jump if `number`, which comes from another site, shows a
    /// similar time.
    pub(crate) fn confirm_clock(
        &mut self,
        bucket: &BucketName,
        number: VersionNumber,
    ) -> Result<(), CommandError> {
        let stored = self.bucket_clock(bucket)?;
        let level = query::level(&*self.tables)?;
        match stored.and_then(|clock| clock.confirmed_by(number, self.both_clocks(), level)) {
            Some(clock) => self.put(Table::Settings, &keys::bucket_clock(bucket), &clock),
            None => Ok(()),
        }
    }

    /// Returns the greatest number among the versions and delete markers of a key, or else 0.
    pub(crate) fn newest_number(&self, name: &ObjectName) -> Result<VersionNumber, CommandError> {
        let newest = match machine::current(&*self.tables, name)? {
            None => machine::newest(&*self.tables, Table::History, name)?,
            current => current,
        };
        Ok(VersionNumber(newest.map_or(0, |(at, _)| at.0)))
    }

    /// Returns the number of a version that a client of this site writes. If that is a clock
    /// number, the row gets its origin.
    pub(crate) fn number_version(
        &mut self,
        name: &ObjectName,
        row: &mut VersionRow,
    ) -> Result<LogPosition, CommandError> {
        let Some(clock_ms) = self.read_bucket_clock(&name.bucket)? else {
            return Ok(self.at);
        };
        row.info.set_origin(&Origin {
            written_at: self.at,
            arrived_ms: row.object.created_ms,
            ..Origin::default()
        });
        let newest = self.newest_number(name)?;
        if row.is_expiry() {
            // A lifecycle rule has expired the version, so number the delete marker directly above
            // it. With the current time, the marker would also hide a newer version that is still
            // on its way from another site. Skip the numbers of earlier markers that were removed,
            // because other sites have a tombstone for them too, and would refuse the new marker.
            let mut number = VersionNumber(newest.0 + 1);
            while self.has_tombstone(name, number)? {
                number.0 += 1;
            }
            return Ok(number.position());
        }
        let newest = newest.max(self.number_above);
        let clock_ms = if self.is_backdating { 0 } else { clock_ms };
        Ok(self.number_after(newest, clock_ms).position())
    }

    /// Returns the origin of a version after a client of this site has changed an attribute.
    /// Returns `None` if the bucket has no clock numbers, and so stores no origins.
    pub(crate) fn number_change(
        &mut self,
        bucket: &BucketName,
        mut origin: Origin,
        kind: ChangeKind,
        is_held: bool,
    ) -> Result<Option<Origin>, CommandError> {
        let Some(clock_ms) = self.read_bucket_clock(bucket)? else {
            return Ok(None);
        };
        let clocks = &mut origin.clocks;
        match kind {
            ChangeKind::Tags | ChangeKind::NoTags => {
                clocks.tags = self.number_after(clocks.tags, clock_ms);
            }
            ChangeKind::LegalHold if is_held => {
                clocks.legal_hold = self.number_after(clocks.legal_hold, clock_ms);
            }
            ChangeKind::LegalHold | ChangeKind::Retention => {}
            // The other attributes, such as the ACL, are not replicated.
            _ => return Ok(Some(origin)),
        }
        origin.has_local_change = true;
        Ok(Some(origin))
    }

    fn number_after(&self, seen: VersionNumber, clock_ms: u64) -> VersionNumber {
        let site = site_bits(self.cluster.cluster_id, self.cluster.generation, self.at);
        let number = seen.next(clock_ms, site);
        debug_assert!(number > seen, "{number:?} does not sort above {seen:?}");
        number
    }

    /// Returns the time for a new number, if the bucket uses clock numbers.
    fn read_bucket_clock(&mut self, bucket: &BucketName) -> Result<Option<u64>, CommandError> {
        let Some(stored) = self.bucket_clock(bucket)? else {
            return Ok(None);
        };
        let mut clock = stored;
        let clock_ms = clock.read(self.both_clocks(), query::level(&*self.tables)?);
        if clock != stored {
            self.put(Table::Settings, &keys::bucket_clock(bucket), &clock)?;
        }
        Ok(Some(clock_ms))
    }

    fn bucket_clock(&self, bucket: &BucketName) -> Result<Option<BucketClock>, CommandError> {
        self.get(Table::Settings, &keys::bucket_clock(bucket))
    }

    fn both_clocks(&self) -> Now {
        Now {
            wall_ms: self.now_ms,
            ticks_ms: self.ticks_ms,
        }
    }
}
