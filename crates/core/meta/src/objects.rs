//! Buckets, objects and their bodies. [`crate::versions`] writes and removes the rows of objects.
//!
//! A *body* is the content of an object version: a list of references to chunks or stripes, in
//! sections called *extents*. A gateway builds a long body in several commands, under its *lease*
//! (its permission to commit). Bodies without references go to the *trash*, for garbage collection.
//! A bucket can list its changes in a *feed*, and a *history* is a feed that also keeps the
//! replaced versions.
//!
//! Every change runs all its checks before its first write. So a refused change stores nothing but
//! its reply.

use std::fmt::Display;

use domain::change::{
    Change, NewBody, Outcome, Precondition, PutObject, PutOptions, Refusal, WrittenUnits,
};
use domain::event::EventKind;
use domain::fallback::{self, CodedExtent};
use domain::feed::ChangeKind;
use domain::level::SCALE_LEVEL;
use domain::record::{
    BodyKind, BodyRow, BucketRow, Extent, MAX_EXTENT_CHUNKS, ObjectName, ObjectRow,
};
use domain::stripe::MAX_EXTENT_ROWS;
use domain::version::{MAX_OBJECT_BYTES, VersionId, VersionInfo, VersionRow};
use domain::{BucketName, ClassId, LogPosition, codec};

use crate::conversions::Mark;
use crate::feed::Label;
use crate::keys;
use crate::limits::within;
use crate::machine::{self, CommandError, Machine, contradiction};
use crate::tables::Table;
use crate::unsized_rows::Unsized;

/// Maximum number of bodies that a lease may have under construction. The limit exists because the
/// command that removes the lease must move all of them to the trash.
pub const MAX_UPLOADS: usize = 1024;

/// Maximum number of late confirmations in one command. These report replicas that became durable
/// only after their write had reached its quorum. Each can change several rows: the stripe, the
/// node's file summary, and the repair queue.
pub const MAX_CONFIRM: usize = 512;

impl Machine<'_> {
    /// Executes `change` for the holder of `lease`.
    pub fn change(&mut self, lease: LogPosition, change: &Change) -> Result<Outcome, CommandError> {
        match change {
            Change::CreateBucket { bucket } => self.create_bucket(bucket)?,
            Change::DeleteBucket { bucket } => self.delete_bucket(bucket)?,
            Change::DeleteBucketAndUploads { bucket, settings } => {
                return self.delete_bucket_and_uploads(bucket, *settings);
            }
            Change::BeginBody { class, kind } => return self.begin_body(lease, *class, *kind),
            Change::Append {
                body,
                extent,
                units,
            } => self.append(lease, *body, *extent, units)?,
            Change::Abort { body } => {
                let row = self.building(lease, *body)?;
                self.discard_building(lease, *body, row)?;
            }
            Change::Put(put) => return self.put_object(lease, &put.object, &put.options),
            Change::PutObject(put) => return self.put_object(lease, put, &PutOptions::default()),
            Change::PutBackup(put) => return self.put_backup(lease, put),
            Change::PutBackupLog { segment, body } => {
                return self.put_log_segment(lease, segment, body);
            }
            Change::Convert {
                body,
                extent,
                stripes,
            } => self.convert(
                Mark {
                    body: *body,
                    extent: *extent,
                },
                stripes,
            )?,
            Change::Rewrite(rewrite) => return self.rewrite(lease, rewrite),
            Change::DeleteObject { name, when } => self.delete_object(name, when)?,
            Change::SetBucket {
                bucket,
                seen,
                versioning,
                attributes,
            } => self.set_bucket(bucket, *seen, *versioning, attributes)?,
            Change::PutVersion(put) => return self.put_object(lease, &put.put, &put.options()),
            Change::CopyOntoItself { seen, put } => {
                let options = PutOptions {
                    kind: Some(ChangeKind::Copy),
                    replaces: Some(*seen),
                    ..put.options()
                };
                return self.put_object(lease, &put.put, &options);
            }
            Change::Feed(change) => return self.change_feed(lease, change),
            Change::SetVersion(set) => self.set_version(set, ChangeKind::Attributes)?,
            Change::DeleteVersions {
                bucket,
                deletions,
                attributes,
            } => return self.delete_versions(bucket, deletions, attributes),
            Change::BeginUpload { name, attributes } => {
                return self.begin_upload(name, attributes);
            }
            Change::PutPart(put) => return self.put_part(lease, put),
            Change::AbortUpload { name, upload } => _ = self.abort_upload(name, *upload)?,
            Change::Guarded { settings, change } => {
                self.check_settings(change.bucket(), Some(*settings))?;
                return self.change(lease, &change.unguarded());
            }
            Change::Dated { created_ms, change } => {
                let change = change.undated();
                return self.dated(Some(*created_ms), |machine| machine.change(lease, &change));
            }
            Change::Replica(change) => return self.receive_replica(lease, change),
            Change::Site(change) => return self.change_site(lease, change),
            Change::Move(change) => return self.change_move(lease, change),
            Change::Confirm { late } => {
                within("late answers", late.len(), MAX_CONFIRM)?;
                self.record_late_replicas(late)?;
            }
            Change::Report {
                class,
                unit,
                seen,
                copies,
            } => self.mark_bad_replicas((*class, *unit), *seen, copies)?,
        }
        Ok(Outcome::Done)
    }

    fn create_bucket(&mut self, bucket: &BucketName) -> Result<(), CommandError> {
        if self.bucket_exists(bucket)? {
            return Err(Refusal::BucketExists {
                bucket: bucket.clone(),
            }
            .into());
        }
        self.check_new_bucket(bucket, &[])?;
        self.put_bucket(bucket, &[])
    }

    fn delete_bucket_and_uploads(
        &mut self,
        bucket: &BucketName,
        settings: Option<LogPosition>,
    ) -> Result<Outcome, CommandError> {
        self.check_settings(bucket, settings)?;
        self.check_removable(bucket, &[Table::Objects, Table::History])?;
        if !self.abort_uploads_of(bucket)? {
            return Ok(Outcome::Unfinished);
        }
        self.delete_bucket(bucket)?;
        Ok(Outcome::Done)
    }

    /// Refuses the removal of a bucket that has rows in one of `tables`, or whose history must
    /// stay.
    fn check_removable(&self, bucket: &BucketName, tables: &[Table]) -> Result<(), CommandError> {
        self.must_exist(bucket)?;
        let objects = keys::objects_of(bucket);
        for table in tables {
            if !machine::scan_prefix(&*self.tables, *table, &objects, 1)?.is_empty() {
                return Err(Refusal::BucketNotEmpty {
                    bucket: bucket.clone(),
                }
                .into());
            }
        }
        self.check_feed_may_end(bucket)
    }

    fn delete_bucket(&mut self, bucket: &BucketName) -> Result<(), CommandError> {
        self.check_removable(bucket, &[Table::Objects, Table::History, Table::Multiparts])?;

        self.end_feed_of_deleted(bucket)?;
        self.delete(Table::Policies, &keys::bucket(bucket))?;
        self.delete(Table::Settings, &keys::bucket_info(bucket))?;
        self.delete(Table::Settings, &keys::bucket_attributes(bucket))?;
        self.delete(Table::Settings, &keys::bucket_lock(bucket))?;
        self.set_encryption(bucket, &[])?;
        self.remove_bucket_clock(bucket)?;
        self.forget_compression(bucket)?;
        self.remove_usage(bucket)?;
        self.forget_rewrite(bucket)?;
        self.detach_move(bucket)?;
        self.delete(Table::Cluster, &keys::fork(bucket))?;
        self.delete(Table::Cluster, &keys::feed_end(bucket))?;
        self.delete(Table::Buckets, &keys::bucket(bucket))?;
        self.record_bucket(EventKind::BucketRemoved, bucket)
    }

    fn begin_body(
        &mut self,
        lease: LogPosition,
        class: ClassId,
        kind: BodyKind,
    ) -> Result<Outcome, CommandError> {
        if matches!(kind, BodyKind::Remote(_)) {
            return Err(Refusal::BodyKind { body: self.at }.into());
        }
        let uploads = keys::position(lease);
        let open = machine::scan_prefix(&*self.tables, Table::Uploads, &uploads, MAX_UPLOADS)?;
        within("uploads", open.len() + 1, MAX_UPLOADS)?;
        let row = BodyRow {
            kind,
            uses: 0,
            builder: Some(lease),
            class,
            size: 0,
            extents: 0,
        };

        self.put_body(self.at, &row)?;
        self.put(Table::Uploads, &keys::pair(lease, self.at.0), &())?;
        Ok(Outcome::Body(self.at))
    }

    fn append(
        &mut self,
        lease: LogPosition,
        id: LogPosition,
        extent: u32,
        units: &WrittenUnits,
    ) -> Result<(), CommandError> {
        let mut body = self.building(lease, id)?;
        if body.extents != extent {
            return Err(Refusal::BodyDiffers {
                body: id,
                found: body.extents.into(),
                said: extent.into(),
            }
            .into());
        }

        self.check_extent(id, &body, units)?;
        self.add_extent(id, &mut body, units)?;
        self.put_body(id, &body)
    }

    /// Moves a body under construction to the trash.
    pub fn discard_building(
        &mut self,
        lease: LogPosition,
        id: LogPosition,
        mut body: BodyRow,
    ) -> Result<(), CommandError> {
        body.builder = None;
        self.put_body(id, &body)?;
        self.delete(Table::Uploads, &keys::pair(lease, id.0))?;
        self.put(Table::Trash, &keys::pair(self.at, id.0), &())
    }

    /// Writes a new version. Returns its revision (its count among the writes of its key) and its
    /// id. `label` says how the feed describes the change. Without it, that is derived from the
    /// body.
    pub(crate) fn write_object(
        &mut self,
        lease: LogPosition,
        put: &PutObject,
        mut info: VersionInfo,
        label: Option<Label>,
    ) -> Result<(u64, VersionId), CommandError> {
        // Run all checks before the first write, so that a refused put changes nothing. The native
        // API can create the bucket together with its first object.
        let name = &put.name;
        let is_new_bucket = put.make_bucket && !self.bucket_exists(&name.bucket)?;
        if is_new_bucket {
            self.check_new_bucket(&name.bucket, &[])?;
        } else if !put.make_bucket {
            self.must_exist(&name.bucket)?;
        }

        // Check the client's condition, then the size limit and the rules of the bucket.
        let replaced = self.check_precondition(name, &put.when)?;
        self.check_size(put.size)?;
        info.lock = self.with_default(info.lock, self.check_replaced(name)?);
        self.check_encryption(&name.bucket, &put.body)?;
        self.check_quota_of_version(put)?;
        // A restore from the bucket's history is exempt from the limit on delete markers, because
        // its dry run has already checked the limits, and it must not fail halfway.
        if label.is_none_or(|label| label.restored.is_none()) {
            self.check_unsized(&name.bucket, Unsized::Marker)?;
        }

        // A full history can refuse the change, so check it before the body is written.
        let label = label.unwrap_or_else(|| Label::of_body(&put.body));
        let feed = self.feed_with_headroom(name, label.needs())?;

        // Complete the body, from uploaded parts or from chunks. This is the first write.
        let body = self.with_encoding(&put.body, put.size, |machine, body| match body {
            NewBody::Parts { upload, parts } => {
                machine.join_parts(name, *upload, parts, put.size, put.body.envelope())
            }
            NewBody::Remote(remote) => machine.put_remote_body(put, remote),
            body => machine.complete_body(lease, body, put.body.stored_bytes(put.size)),
        })?;

        // All checks have passed. Create the bucket if needed, and build the new row.
        if is_new_bucket {
            self.put_bucket(&name.bucket, &[])?;
        }
        let revision = replaced.map_or(0, |(_, old)| old.object.revision) + 1;
        let object = ObjectRow {
            size: put.size,
            etag: put.etag.clone(),
            content_type: put.content_type.clone(),
            user_metadata: put.user_metadata.clone(),
            body,
            revision,
            created_ms: self.version_ms,
        };

        // Make the key point to the new version, and record the change in the feed.
        let id = self.recorded(feed, name, label, |machine| {
            machine.add_version(name, VersionRow { object, info })
        })?;
        Ok((revision, id))
    }

    /// Refuses an object or a part that is too long. The gateway's limit on request bodies is not
    /// enough, because copies and multipart completions create objects without sending their bytes.
    pub(crate) fn check_size(&self, size: u64) -> Result<(), CommandError> {
        if size <= MAX_OBJECT_BYTES || !self.is_enforcing()? {
            return Ok(());
        }
        Err(Refusal::TooMany {
            what: "bytes".into(),
            found: size,
            limit: MAX_OBJECT_BYTES,
        }
        .into())
    }

    fn delete_object(
        &mut self,
        name: &ObjectName,
        when: &Precondition,
    ) -> Result<(), CommandError> {
        self.check_not_reserved(&name.bucket)?;
        let current = self.check_precondition(name, when)?;
        current.ok_or(Refusal::NoSuchObject)?;
        self.delete_current(name, &[], None).map(drop)
    }

    /// Returns the current version, if `when` allows the change.
    pub(crate) fn check_precondition(
        &mut self,
        name: &ObjectName,
        when: &Precondition,
    ) -> Result<Option<(LogPosition, VersionRow)>, CommandError> {
        let current = machine::current(&*self.tables, name)?;
        let etag = current.as_ref().map(|(_, row)| row.object.etag.as_str());
        if !when.holds(etag) {
            let etag = etag.map(str::to_string);
            return Err(Refusal::Precondition { etag }.into());
        }
        Ok(current)
    }

    /// Checks and writes the body of a new version, with a reference count of 1. Writes nothing if
    /// it refuses.
    pub(crate) fn complete_body(
        &mut self,
        lease: LogPosition,
        body: &NewBody,
        size: u64,
    ) -> Result<LogPosition, CommandError> {
        let (id, mut row, last) = match body {
            NewBody::Whole { class, units } => {
                let row = BodyRow {
                    kind: units.kind(),
                    uses: 0,
                    builder: None,
                    class: *class,
                    size: 0,
                    extents: 0,
                };
                (self.at, row, units)
            }
            NewBody::Finish { body, last } => (*body, self.building(lease, *body)?, last),
            NewBody::Share(body) => return self.share_body(*body, size),
            // Only an object can consist of parts, and `write_object` handles that case without
            // this function.
            NewBody::Parts { upload, .. } => {
                return Err(Refusal::BodyKind { body: *upload }.into());
            }
            NewBody::Encrypted { .. } | NewBody::Compressed { .. } | NewBody::Remote(_) => {
                return Err(Refusal::BodyKind { body: self.at }.into());
            }
        };

        debug_assert!(row.uses == 0, "unfinished body {id} has a use");
        self.check_extent(id, &row, last)?;
        let found = row.size + last.bytes();
        if found != size {
            return Err(Refusal::BodyDiffers {
                body: id,
                found,
                said: size,
            }
            .into());
        }

        let is_whole = matches!(body, NewBody::Whole { .. }) && !last.is_empty();
        if is_whole && self.has_level(SCALE_LEVEL)? {
            // Store the only extent in the body's row, which saves a second row.
            let extent = self.reference_extent(id, &mut row, last)?;
            row.uses = 1;
            self.put_whole_body(id, &row, extent)?;
            return Ok(id);
        }
        if !last.is_empty() {
            self.add_extent(id, &mut row, last)?;
        }
        if row.builder.take().is_some() {
            self.delete(Table::Uploads, &keys::pair(lease, id.0))?;
        }
        row.uses = 1;
        self.put_body(id, &row)?;
        Ok(id)
    }

    /// Checks that `units` may become the next extent of a body.
    pub(crate) fn check_extent(
        &mut self,
        id: LogPosition,
        body: &BodyRow,
        units: &WrittenUnits,
    ) -> Result<(), CommandError> {
        if body.kind != units.kind() {
            return Err(Refusal::BodyKind { body: id }.into());
        }
        // Refuse an unknown storage class, because lookups would never find its records.
        let class = body.class;
        if usize::from(class.0) >= self.cluster.classes.len() {
            return Err(Refusal::NoSuchClass { class }.into());
        }
        match units {
            WrittenUnits::Chunks(chunks) => {
                within("chunks", chunks.len(), MAX_EXTENT_CHUNKS)?;
                self.check_chunks(class, chunks)
            }
            WrittenUnits::Copies(scheme, chunks) => {
                within("chunks", chunks.len(), fallback::max_chunks(*scheme))?;
                self.check_chunks(class, chunks)
            }
            WrittenUnits::Stripes(scheme, stripes) => {
                within("rows of stripes", units.stripe_rows(), MAX_EXTENT_ROWS)?;
                self.check_stripes(class, *scheme, stripes)
            }
        }
    }

    /// Adds an extent after [`Self::check_extent`].
    fn add_extent(
        &mut self,
        id: LogPosition,
        body: &mut BodyRow,
        units: &WrittenUnits,
    ) -> Result<(), CommandError> {
        let key = keys::pair(id, u64::from(body.extents));
        let extent = self.reference_extent(id, body, units)?;
        self.put_bytes(Table::Extents, &key, &extent)
    }

    /// Adds the chunk or stripe references of the next extent, and counts the extent in `body`.
    /// Returns the encoded extent.
    fn reference_extent(
        &mut self,
        id: LogPosition,
        body: &mut BodyRow,
        units: &WrittenUnits,
    ) -> Result<Vec<u8>, CommandError> {
        self.reference(body.class, units)?;
        body.extents += 1;
        body.size += units.bytes();
        Ok(match units {
            WrittenUnits::Chunks(written) => {
                let chunks = written.iter().map(|write| write.chunk).collect();
                codec::encode(&Extent { chunks })
            }
            WrittenUnits::Stripes(_, written) => {
                let stripes = written.iter().map(|write| write.stripe).collect();
                CodedExtent::Stripes(stripes).encode()
            }
            WrittenUnits::Copies(_, written) => {
                let extent = body.extents - 1;
                self.mark(Mark { body: id, extent }, units.bytes())?;
                CodedExtent::Copies(written.iter().map(|write| write.chunk).collect()).encode()
            }
        })
    }

    /// Increments the reference count of a body, which must already be in use.
    pub(crate) fn add_reference(&mut self, id: LogPosition) -> Result<(), CommandError> {
        let body = self.body(id)?.filter(|body| body.uses > 0);
        let mut body = body.ok_or_else(|| contradiction(format!("body {id} is not in use")))?;
        body.uses += 1;
        self.put_body(id, &body)
    }

    /// Adds a reference to the body of an existing version.
    fn share_body(&mut self, id: LogPosition, size: u64) -> Result<LogPosition, CommandError> {
        let complete = |body: &BodyRow| body.uses > 0 && body.builder.is_none();
        let body = self.body(id)?.filter(complete);
        let mut body = body.ok_or(Refusal::BodyGone { body: id })?;
        let found = crate::compression::encoding(&*self.tables, id)?
            .original_bytes()
            .unwrap_or(body.size);
        if found != size {
            return Err(Refusal::BodyDiffers {
                body: id,
                found,
                said: size,
            }
            .into());
        }
        body.uses += 1;
        self.put_body(id, &body)?;
        Ok(id)
    }

    /// Decrements the reference count of a body. At 0, the body goes to the trash.
    pub(crate) fn drop_reference(
        &mut self,
        id: LogPosition,
        of: &dyn Display,
    ) -> Result<(), CommandError> {
        self.drop_use(id, of).map(drop)
    }

    /// Does the same as [`Self::drop_reference`], and returns the kind of the body.
    pub(crate) fn drop_use(
        &mut self,
        id: LogPosition,
        of: &dyn Display,
    ) -> Result<BodyKind, CommandError> {
        let mut body = self
            .body(id)?
            .ok_or_else(|| contradiction(format!("body {id} of {of} is missing")))?;
        debug_assert!(body.uses > 0, "body {id} of {of} has no use to drop");
        body.uses = body.uses.saturating_sub(1);
        if body.uses == 0 {
            self.put(Table::Trash, &keys::pair(self.at, id.0), &())?;
        }
        self.put_body(id, &body)?;
        Ok(body.kind)
    }

    /// Returns a body that the holder of `lease` is building.
    pub(crate) fn building(
        &mut self,
        lease: LogPosition,
        id: LogPosition,
    ) -> Result<BodyRow, CommandError> {
        let own = self.body(id)?.filter(|body| body.builder == Some(lease));
        Ok(own.ok_or(Refusal::BodyGone { body: id })?)
    }

    pub(crate) fn must_exist(&self, bucket: &BucketName) -> Result<(), CommandError> {
        if self.bucket_exists(bucket)? {
            return Ok(());
        }
        Err(Refusal::NoSuchBucket {
            bucket: bucket.clone(),
        }
        .into())
    }

    pub(crate) fn bucket_exists(&self, bucket: &BucketName) -> Result<bool, CommandError> {
        Ok(self
            .tables
            .get(Table::Buckets, &keys::bucket(bucket))?
            .is_some())
    }

    /// Adds a bucket. `attributes` are its settings, which name its owner.
    pub(crate) fn put_bucket(
        &mut self,
        bucket: &BucketName,
        attributes: &[u8],
    ) -> Result<(), CommandError> {
        let row = BucketRow {
            created_ms: self.now_ms,
            policy: None,
        };
        self.put(Table::Buckets, &keys::bucket(bucket), &row)?;
        self.add_usage(bucket, attributes)?;
        self.begin_default_history(bucket)?;
        self.record_bucket(EventKind::BucketCreated, bucket)
    }
}

/// Converts a size to `i64`. It saturates, which does not matter because no store has 2⁶³ bytes.
pub(crate) fn signed(size: u64) -> i64 {
    i64::try_from(size).unwrap_or(i64::MAX)
}
