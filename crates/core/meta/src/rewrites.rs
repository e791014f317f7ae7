//! The steps that give existing objects another redundancy (see [`domain::change::rewrite`]).
//!
//! A *body* is the stored content of a version. A gateway first *stages* a new body with the same
//! bytes, and then *swaps* it in, which changes only which body the version points at. The new body
//! must have the same length, and inherits the compression and encryption record of the old one.
//! The one exception is a body that the rewrite has compressed: it has its own record, and may only
//! replace a body that is neither compressed nor encrypted, and has its original length.
//!
//! The part list of a multipart body is never changed in place, because readers and other versions
//! may still use it. The version gets a new list, in which some parts are replaced.

use std::collections::BTreeMap;

use domain::change::rewrite::{
    MAX_REWRITES, MAX_SWAPPED, Rewrite, RewriteRow, RewriteStep, RewrittenVersion,
};
use domain::change::{NewBody, Outcome, Refusal};
use domain::compression::{Compressed, CompressedLength, Encoding};
use domain::feed::Cursor;
use domain::level::COMPRESSING_REWRITE_LEVEL;
use domain::moving::MoveRefusal;
use domain::record::{BodyKind, BodyRow, RepairCause};
use domain::stripe::Unit;
use domain::{BucketName, LogPosition};

use crate::command::Reply;
use crate::limits::within;
use crate::machine::{self, CommandError, Machine, contradiction, damaged_key, decode};
use crate::tables::{StorageError, Table, Tables};
use crate::versions::{FoundRow, at_any_position};
use crate::{feed, holders, keys, query};

/// Returns the rewrite of a bucket, even if it has finished.
pub fn of_bucket(
    tables: &dyn Tables,
    bucket: &BucketName,
) -> Result<Option<RewriteRow>, StorageError> {
    machine::get(tables, Table::Cluster, &keys::rewrite(bucket))
}

/// Returns all rewrites, by bucket.
pub fn all(tables: &dyn Tables) -> Result<Vec<(BucketName, RewriteRow)>, StorageError> {
    let rows = machine::scan_prefix(tables, Table::Cluster, keys::REWRITES, usize::MAX)?;
    let parse = |(key, value): (Vec<u8>, Vec<u8>)| {
        let name = String::from_utf8_lossy(&key[keys::REWRITES.len()..]);
        let name = BucketName::parse(&name).map_err(|_| damaged_key(Table::Cluster))?;
        Ok((name, decode(Table::Cluster, &value)?))
    };
    rows.into_iter().map(parse).collect()
}

/// Returns the ids of the rewrites that compress, even if they have finished.
pub fn compressing(tables: &dyn Tables) -> Result<Vec<LogPosition>, StorageError> {
    let prefix = keys::COMPRESSING_REWRITES;
    let rows = machine::scan_prefix(tables, Table::Cluster, prefix, MAX_REWRITES)?;
    rows.iter()
        .map(|(_, value)| decode(Table::Cluster, value))
        .collect()
}

/// Returns whether the rewrite of a bucket compresses.
pub fn compresses(tables: &dyn Tables, bucket: &BucketName) -> Result<bool, StorageError> {
    let id: Option<LogPosition> =
        machine::get(tables, Table::Cluster, &keys::compressing_rewrite(bucket))?;
    Ok(id.is_some())
}

impl Machine<'_> {
    /// Starts the rewrite of a bucket from the beginning, or cancels it if `is_on` is `false`.
    pub(crate) fn set_rewrite(
        &mut self,
        bucket: &BucketName,
        is_on: bool,
    ) -> Result<Reply, CommandError> {
        let Some(row) = query::bucket(&*self.tables, bucket)? else {
            return Ok(Reply::NoSuch(format!("bucket {bucket} not found")));
        };
        self.forget_rewrite(bucket)?;
        if !is_on {
            return Ok(Reply::Done);
        }

        let others = all(&*self.tables)?;
        if others.len() >= MAX_REWRITES {
            let Some((done, _)) = others.iter().find(|(_, rewrite)| rewrite.progress.is_done)
            else {
                let reason = format!("{MAX_REWRITES} buckets are being rewritten already");
                return Ok(Reply::Refused(reason));
            };
            self.forget_rewrite(done)?;
        }
        let row = RewriteRow {
            id: self.at,
            keep: row.policy.unwrap_or_default().keep,
            worker: None,
            progress: Default::default(),
        };
        self.put(Table::Cluster, &keys::rewrite(bucket), &row)?;
        // Gateways watch the revision of the access keys. Raising it makes them fetch the cluster's
        // state again, and so notice the new rewrite.
        self.keys_changed()
    }

    /// Starts a rewrite that also compresses.
    pub(crate) fn start_compressing_rewrite(
        &mut self,
        bucket: &BucketName,
    ) -> Result<Reply, CommandError> {
        if !self.bucket_exists(bucket)? {
            return Ok(Reply::NoSuch(format!("bucket {bucket} not found")));
        }
        if let refusal @ Reply::Refused(_) = self.require_gateways(COMPRESSING_REWRITE_LEVEL)? {
            return Ok(refusal);
        }
        let reply = self.set_rewrite(bucket, true)?;
        if let Some(row) = of_bucket(&*self.tables, bucket)? {
            self.put(Table::Cluster, &keys::compressing_rewrite(bucket), &row.id)?;
        }
        Ok(reply)
    }

    /// Removes the rewrite of a bucket, which ends it.
    pub(crate) fn forget_rewrite(&mut self, bucket: &BucketName) -> Result<(), CommandError> {
        if compresses(&*self.tables, bucket)? {
            self.delete(Table::Cluster, &keys::compressing_rewrite(bucket))?;
        }
        self.delete(Table::Cluster, &keys::rewrite(bucket))
    }

    /// Executes a rewrite step for the gateway that holds `lease`.
    pub(crate) fn rewrite(
        &mut self,
        lease: LogPosition,
        Rewrite { bucket, id, step }: &Rewrite,
    ) -> Result<Outcome, CommandError> {
        let row = of_bucket(&*self.tables, bucket)?;
        let row = row.filter(|row| row.id == *id && !row.progress.is_done);
        let mut row = row.ok_or(Refusal::Changed)?;
        if !self.may_take_over(row.worker, lease)? {
            return Err(Refusal::Changed.into());
        }

        match step {
            RewriteStep::Save(progress) => {
                (row.worker, row.progress) = (Some(lease), progress.clone());
                self.put(Table::Cluster, &keys::rewrite(bucket), &row)?;
                Ok(Outcome::Done)
            }
            RewriteStep::Stage { body, size } => self.stage(lease, body, *size),
            RewriteStep::Swap { of, bodies } => {
                within("parts", bodies.len(), MAX_SWAPPED)?;
                let mut found = self.rewritten(of)?;
                let body = self.assemble(lease, of, bodies)?;
                found.row.object.body = body;
                self.put_version(found.table, &keys::object(&of.name, of.at), &found.row)?;
                self.drop_reference(of.body, &of.name)?;
                self.replace_kept(&of.name.bucket, None, of.body, body)?;
                Ok(Outcome::Body(body))
            }
            RewriteStep::Lower {
                of,
                part,
                extent,
                copies,
            } => {
                self.rewritten(of)?;
                self.lower(of, *part, *extent, *copies)
            }
        }
    }

    /// Executes a rewrite step for a replaced version that the bucket's change history keeps for
    /// restores. The history entry that keeps the version is the one directly before `place`.
    pub(crate) fn rewrite_kept(
        &mut self,
        lease: LogPosition,
        bucket: &BucketName,
        place: Cursor,
        step: &RewriteStep,
    ) -> Result<Outcome, CommandError> {
        let is_open =
            feed::of_bucket(&*self.tables, bucket)?.is_some_and(|feed| feed.id == place.feed);
        let kept = holders::kept_version(&*self.tables, bucket, place)?.filter(|_| is_open);
        let old = kept.ok_or(Refusal::NoSuchObject)?.row.object.body;
        match step {
            RewriteStep::Stage { body, size } => self.stage(lease, body, *size),
            RewriteStep::Swap { of, bodies } if of.body == old => {
                within("parts", bodies.len(), MAX_SWAPPED)?;
                let body = self.assemble(lease, of, bodies)?;
                self.replace_kept(bucket, Some(place.after), old, body)?;
                // Drop the initial reference from `assemble`, because each history entry that keeps
                // the body now holds its own reference.
                self.drop_reference(body, &of.name)?;
                Ok(Outcome::Body(body))
            }
            RewriteStep::Lower {
                of,
                part,
                extent,
                copies,
            } if of.body == old => self.lower(of, *part, *extent, *copies),
            _ => Err(Refusal::NoSuchObject.into()),
        }
    }

    /// Returns whether the gateway with `lease` may continue the work of the gateway with the lease
    /// `worker`: it is the same lease, or the worker's lease has ended.
    pub(crate) fn may_take_over(
        &self,
        worker: Option<LogPosition>,
        lease: LogPosition,
    ) -> Result<bool, CommandError> {
        match worker {
            Some(worker) if worker != lease => Ok(self.lease(worker)?.is_none()),
            _ => Ok(true),
        }
    }

    fn stage(
        &mut self,
        lease: LogPosition,
        body: &NewBody,
        size: u64,
    ) -> Result<Outcome, CommandError> {
        match body {
            NewBody::Whole { .. } | NewBody::Finish { .. } => {}
            // Only the start of a compressing rewrite locks out the gateways that cannot read such
            // a body.
            NewBody::Compressed { envelope: None, .. }
                if query::gateway_level(&*self.tables)? >= COMPRESSING_REWRITE_LEVEL => {}
            _ => return Err(Refusal::BodyKind { body: self.at }.into()),
        }
        let stored = body.stored_bytes(size);
        let id = self.with_encoding(body, size, |machine, content| {
            machine.complete_body(lease, content, stored)
        })?;
        let row = BodyRow {
            uses: 0,
            builder: Some(lease),
            ..self.existing_body(id)?
        };
        self.put_body(id, &row)?;
        self.put(Table::Uploads, &keys::pair(lease, id.0), &())?;
        Ok(Outcome::Body(id))
    }

    /// Builds the body that replaces the version's current body, with a reference count of 1.
    fn assemble(
        &mut self,
        lease: LogPosition,
        of: &RewrittenVersion,
        staged: &[(u16, LogPosition)],
    ) -> Result<LogPosition, CommandError> {
        let old = self.existing_body(of.body)?;
        if matches!(old.kind, BodyKind::Remote(_)) {
            return Err(Refusal::Move(MoveRefusal::NotFetched).into());
        }
        let mut bodies = self.bodies_in(of.body, &old)?;

        // Each staged body replaces another one with the same content.
        let mut replaced = BTreeMap::new();
        let mut whole = query::encoding(&*self.tables, of.body)?;
        for (index, id) in staged {
            let new = self.building(lease, *id)?;
            let before = bodies.get_mut(usize::from(*index));
            let before = before.filter(|before| !replaced.contains_key(*before));
            let before = std::mem::replace(before.ok_or(Refusal::Changed)?, *id);
            let size = self.existing_body(before)?.size;
            let fits = match query::encoding(&*self.tables, *id)?.compressed {
                None => new.size == size,
                Some(compressed) => {
                    whole.compressed = Some(with_part(whole.compressed, old.size, compressed));
                    compressed.original_bytes == size
                        && query::encoding(&*self.tables, before)? == Encoding::default()
                }
            };
            if !fits || replaced.insert(*id, (before, new)).is_some() {
                return Err(Refusal::Changed.into());
            }
        }
        if replaced.is_empty() {
            return Err(Refusal::Changed.into());
        }

        for (id, (before, new)) in &replaced {
            let row = BodyRow {
                uses: 1,
                builder: None,
                ..new.clone()
            };
            self.put_body(*id, &row)?;
            self.delete(Table::Uploads, &keys::pair(lease, id.0))?;
            // The old body of a newly compressed one has no encoding, so this keeps the new one.
            self.copy_encoding(*before, *id)?;
        }
        let mut body = bodies[0];
        if old.kind == BodyKind::Parts {
            let mut parts = query::parts_of_body(&*self.tables, of.body, &old)?;
            for (part, id) in parts.iter_mut().zip(bodies) {
                match replaced.get(&id) {
                    Some((_, new)) => (part.body, part.class) = (id, new.class),
                    None => self.add_reference(id)?,
                }
            }
            body = self.put_joined(parts, old.size)?;
            self.put_encoding(body, whole)?;
        }
        Ok(body)
    }

    fn lower(
        &mut self,
        of: &RewrittenVersion,
        part: u16,
        extent: u32,
        copies: u8,
    ) -> Result<Outcome, CommandError> {
        let whole = self.existing_body(of.body)?;
        let bodies = self.bodies_in(of.body, &whole)?;
        let id = *bodies.get(usize::from(part)).ok_or(Refusal::Changed)?;
        let body = self.existing_body(id)?;
        // Leave a shared body alone, because another object may need more copies.
        if whole.uses > 1 || body.uses > 1 || extent >= body.extents {
            return Ok(Outcome::Done);
        }

        let mut references: BTreeMap<Unit, u64> = BTreeMap::new();
        for unit in machine::units(&*self.tables, id, extent)? {
            *references.entry(unit).or_default() += 1;
        }
        for (unit, count) in references {
            let at = (body.class, unit);
            let before = self.unit(at)?;
            let before = before.filter(|before| before.scheme.is_none() && before.count == count);
            if let Some(before) = before.filter(|before| (1..before.copies).contains(&copies)) {
                let mut after = before.clone();
                after.copies = copies;
                self.put_unit(at, Some(&before), after, RepairCause::Nodes)?;
            }
        }
        Ok(Outcome::Done)
    }

    /// Returns the version, unless it is gone or has another body.
    fn rewritten(&self, of: &RewrittenVersion) -> Result<FoundRow, CommandError> {
        let found = at_any_position(&*self.tables, &of.name, of.at)?;
        let found = found.filter(|found| found.row.object.body == of.body);
        Ok(found.ok_or(Refusal::NoSuchObject)?)
    }

    /// Returns the parts of a body, or the body itself if it has none.
    fn bodies_in(&self, id: LogPosition, body: &BodyRow) -> Result<Vec<LogPosition>, CommandError> {
        if body.kind != BodyKind::Parts {
            return Ok(vec![id]);
        }
        let parts = query::parts_of_body(&*self.tables, id, body)?;
        Ok(parts.into_iter().map(|part| part.body).collect())
    }

    fn existing_body(&self, id: LogPosition) -> Result<BodyRow, CommandError> {
        self.body(id)?
            .ok_or_else(|| contradiction(format!("body {id} is missing")))
    }

    fn copy_encoding(&mut self, from: LogPosition, to: LogPosition) -> Result<(), CommandError> {
        let encoding = query::encoding(&*self.tables, from)?;
        self.put_encoding(to, encoding)
    }
}

/// Returns the compression of a multipart body of `size` bytes, after one more of its parts was
/// compressed.
fn with_part(whole: Option<Compressed>, size: u64, part: Compressed) -> Compressed {
    let before = whole.map_or(size, |whole| whole.length.0);
    let rest = before.saturating_sub(part.original_bytes);
    Compressed {
        codec: part.codec,
        original_bytes: size,
        length: CompressedLength(rest.saturating_add(part.length.0)),
    }
}
