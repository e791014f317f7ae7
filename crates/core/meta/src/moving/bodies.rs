//! The life of a *remote body*, the content of a version whose bytes are still in its *original* at
//! the source of a move.
//!
//! A remote body counts as long as it exists, also in the trash. A body leaves the trash only when
//! no download reads it, so an original is never freed under a client that still reads its deleted
//! copy.

use domain::change::PutObject;
use domain::compression::Encoding;
use domain::encryption::Parent;
use domain::moving::{
    Amount, Loss, MAX_BATCH, MAX_FETCH_BYTES, MAX_PART_ATTRIBUTES, MoveRefusal, MoveRow,
    NewRemoteBody, RemoteBody, RemotePage, RemotePart, RemoteRow,
};
use domain::record::{BodyKind, BodyRow, ObjectName};
use domain::version::{MAX_PARTS, PartRef};
use domain::{BucketName, ClassId, LogPosition};

use super::{invalid, live_lease, of_bucket, originals, refused};
use crate::limits::within;
use crate::machine::{self, CommandError, Machine, contradiction, damaged_key, decode};
use crate::tables::{StorageError, Table, Tables};
use crate::{keys, query};

/// Returns the description of the body `id`, whose row is `body`, if it is remote.
pub fn remote_body(
    tables: &dyn Tables,
    id: LogPosition,
    body: &BodyRow,
) -> Result<Option<RemoteBody>, StorageError> {
    let BodyKind::Remote(move_id) = body.kind else {
        return Ok(None);
    };
    let missing = || StorageError(format!("the original of the remote body {id} is unknown"));
    let row: Option<RemoteRow> =
        machine::get(tables, Table::Cluster, &keys::remote_body(move_id, id))?;
    let row = row.ok_or_else(missing)?;

    Ok(Some(RemoteBody {
        id,
        source: of_bucket(tables, &row.bucket)?.ok_or_else(missing)?.source,
        bucket: row.bucket,
        version: row.version,
        has_parts: body.extents > 0,
        envelope: query::envelope(tables, id)?,
        loss: row.loss,
    }))
}

/// Returns the next remote bodies of a bucket's move after the body `after`, except those in the
/// trash. With `for_lease`, it also leaves out the bodies that another lease has claimed.
pub fn remote_bodies(
    tables: &dyn Tables,
    bucket: &BucketName,
    after: Option<LogPosition>,
    for_lease: Option<LogPosition>,
) -> Result<RemotePage, StorageError> {
    let Some(of) = of_bucket(tables, bucket)? else {
        return Ok(RemotePage::default());
    };
    let prefix = keys::remote_bodies_of(of.id);
    let mut from = keys::remote_body(of.id, after.unwrap_or_default());
    from.push(0);
    let rows = tables.scan(
        Table::Cluster,
        &from,
        &keys::after_prefix(&prefix),
        MAX_BATCH,
    )?;

    let mut page = RemotePage::default();
    for (key, value) in &rows {
        let id = body_in(key)?;
        page.next = (rows.len() == MAX_BATCH).then_some(id);
        let row: RemoteRow = decode(Table::Cluster, value)?;
        let is_taken = for_lease.is_some()
            && row.worker != for_lease
            && live_lease(tables, row.worker)?.is_some();
        if !is_taken {
            page.bodies.extend(in_use(tables, id)?);
        }
    }
    Ok(page)
}

/// Returns the first `limit` remote bodies of a bucket's move whose originals the source lacks.
pub fn lost_bodies(
    tables: &dyn Tables,
    bucket: &BucketName,
    limit: usize,
) -> Result<Vec<RemoteBody>, StorageError> {
    let Some(of) = of_bucket(tables, bucket)? else {
        return Ok(Vec::new());
    };
    let prefix = keys::lost_bodies_of(of.id);
    let mut bodies = Vec::new();
    for (key, _) in machine::scan_prefix(tables, Table::Cluster, &prefix, limit)? {
        bodies.extend(in_use(tables, body_in(&key)?)?);
    }
    Ok(bodies)
}

/// Returns the id of the body with which the key of a row ends.
pub(super) fn body_in(key: &[u8]) -> Result<LogPosition, StorageError> {
    let id = key
        .last_chunk::<8>()
        .and_then(|id| keys::parse_position(id));
    id.ok_or_else(|| damaged_key(Table::Cluster))
}

fn in_use(tables: &dyn Tables, id: LogPosition) -> Result<Option<RemoteBody>, StorageError> {
    match query::body(tables, id)? {
        Some(body) if body.uses > 0 => remote_body(tables, id, &body),
        _ => Ok(None),
    }
}

/// Refuses a remote body that could not be read or fetched as the content of `put`.
fn check(put: &PutObject, new: &NewRemoteBody) -> Result<(), CommandError> {
    let version = &new.version;
    originals::check(version)?;
    if version.key.as_bytes() != put.name.key.as_bytes() || version.size != put.size {
        return Err(invalid("its original has another key or length"));
    }
    // Without an ETag, a read could not tell the original from a later version.
    if version.is_marker || version.size == 0 || version.etag.is_empty() {
        return Err(invalid("its original has no content or no ETag"));
    }
    if let Some(envelope) = &new.envelope
        && (envelope.plain_bytes != put.size || matches!(envelope.parent, Parent::Client { .. }))
    {
        return Err(invalid(
            "its envelope has another length, or a client's key",
        ));
    }

    within("parts", new.parts.len(), MAX_PARTS)?;
    let mut sizes = Vec::with_capacity(new.parts.len());
    for RemotePart { size, attributes } in &new.parts {
        within("bytes of attributes", attributes.len(), MAX_PART_ATTRIBUTES)?;
        sizes.push(*size);
    }
    if sizes.is_empty() {
        sizes.push(put.size);
    }
    if !sizes
        .iter()
        .all(|size| (1..=MAX_FETCH_BYTES).contains(size))
    {
        return Err(invalid("it needs parts of 1 byte to 5 GiB"));
    }
    if sizes.iter().sum::<u64>() != put.size {
        return Err(invalid("its parts do not add up to its length"));
    }
    Ok(())
}

impl Machine<'_> {
    /// Checks and writes the remote body of a new version, with a reference count of 1. Writes
    /// nothing if it refuses.
    pub(crate) fn put_remote_body(
        &mut self,
        put: &PutObject,
        new: &NewRemoteBody,
    ) -> Result<LogPosition, CommandError> {
        let bucket = &put.name.bucket;
        let mut of = self.move_of(bucket)?;
        check(put, new)?;

        // A gateway may be deleting a recorded original at this moment, or a client may have
        // deleted its copy for good.
        let known = originals::recorded(&*self.tables, &of, &new.version)?;
        if known.is_some() && self.has_moved_in(bucket)? {
            return Err(refused(MoveRefusal::MovedIn));
        }

        let id = self.at;
        let parts = new.parts.iter().map(|part| PartRef {
            body: LogPosition::default(),
            class: ClassId::default(),
            size: part.size,
            attributes: part.attributes.clone(),
        });
        self.put_part_list(BodyKind::Remote(of.id), parts.collect(), put.size)?;
        let encoding = Encoding {
            compressed: None,
            envelope: new.envelope.clone(),
        };
        self.put_encoding(id, encoding)?;

        let row = RemoteRow {
            bucket: bucket.clone(),
            version: new.version.clone(),
            worker: None,
            loss: None,
        };
        self.put(Table::Cluster, &keys::remote_body(of.id, id), &row)?;
        self.record_original(&of, &new.version, |row| row.remote_bodies += 1)?;
        of.remote = of.remote.plus(Amount::of(put.size));
        of.end = None;
        self.put_move(bucket, &of)?;
        Ok(id)
    }

    /// Removes the rows of a remote body that leaves the trash, and drops its staged parts. The
    /// body has been in the trash `since` this position.
    pub(crate) fn forget_remote_body(
        &mut self,
        move_id: LogPosition,
        id: LogPosition,
        since: LogPosition,
    ) -> Result<(), CommandError> {
        for (number, part) in query::parts(&*self.tables, id)? {
            self.delete(Table::Parts, &keys::part(id, number))?;
            self.drop_reference(part.body, &"a fetched part")?;
        }

        let row = self.remote_row(move_id, id)?;
        let of = of_bucket(&*self.tables, &row.bucket)?.filter(|of| of.id == move_id);
        let mut of = of.ok_or_else(|| contradiction(format!("body {id} belongs to no move")))?;
        if row.loss.is_some() {
            self.forget_lost_original(move_id, &row.version, since)?;
        }
        self.settle_remote_body(&mut of, id, &row, None)?;
        self.put_move(&row.bucket, &of)
    }

    /// Handles the removal of a version of `name` that has the remote body `id`.
    ///
    /// A history must not keep that body if the version goes because the source lacks the original.
    /// An import removes its own copy only for that reason, and by deleting a lost version the
    /// administrator gives it up. Nobody else can bypass a history in this way.
    pub(crate) fn drop_remote_version(
        &mut self,
        move_id: LogPosition,
        id: LogPosition,
        name: &ObjectName,
    ) -> Result<(), CommandError> {
        let row = self.remote_row(move_id, id)?;
        let is_lost = row.loss.is_some();
        let is_own_copy =
            row.bucket == name.bucket && row.version.key.as_bytes() == name.key.as_bytes();

        // A history or a copy can keep the body until the source has the original again.
        if is_lost && is_own_copy {
            let at = self.at;
            self.forget_lost_original(move_id, &row.version, at)?;
        }
        if self.is_administrator && (is_lost || self.is_import && is_own_copy) {
            self.given_up = Some(id);
        }
        Ok(())
    }

    /// Records that the source lacks the original of a remote body, or has it again.
    pub(super) fn note_source_loss(
        &mut self,
        of: &mut MoveRow,
        id: LogPosition,
        loss: Option<Loss>,
    ) -> Result<(), CommandError> {
        // The report of a failed read can arrive after the delete that this failure has caused. So
        // a body in the trash can become lost, and then it stays lost.
        let kind = BodyKind::Remote(of.id);
        let may_change = |body: BodyRow| body.kind == kind && (body.uses > 0 || loss.is_some());
        if !self.body(id)?.is_some_and(may_change) {
            return Err(refused(MoveRefusal::NotRemote));
        }

        let mut row = self.remote_row(of.id, id)?;
        self.count_loss(of, id, &row, loss.is_some())?;
        row.loss = loss;
        self.put(Table::Cluster, &keys::remote_body(of.id, id), &row)
    }

    /// Ends the dependence of a remote body on its original. `copy` is the body that has the bytes
    /// from now on, or `None` if the remote body was deleted.
    pub(super) fn settle_remote_body(
        &mut self,
        of: &mut MoveRow,
        id: LogPosition,
        row: &RemoteRow,
        copy: Option<LogPosition>,
    ) -> Result<(), CommandError> {
        let original = originals::find(&*self.tables, of, &row.version)?;
        let mut original = original
            .filter(|original| original.remote_bodies > 0)
            .ok_or_else(|| contradiction(format!("no original counts the remote body {id}")))?;
        original.remote_bodies -= 1;
        original.copy = copy.or(original.copy);
        original.changed_at = self.at;
        self.put(
            Table::Cluster,
            &keys::original(of.id, &row.version),
            &original,
        )?;

        self.count_loss(of, id, row, false)?;
        of.remote = of.remote.minus(Amount::of(row.version.size));
        self.delete(Table::Cluster, &keys::remote_body(of.id, id))
    }

    /// Returns the rows of a remote body of this move. Refuses if it was fetched or deleted.
    pub(super) fn unfetched(
        &self,
        of: &MoveRow,
        id: LogPosition,
    ) -> Result<(BodyRow, RemoteRow), CommandError> {
        let is_wanted = |body: &BodyRow| body.kind == BodyKind::Remote(of.id) && body.uses > 0;
        let body = self.body(id)?.filter(is_wanted);
        let body = body.ok_or_else(|| refused(MoveRefusal::NotRemote))?;
        Ok((body, self.remote_row(of.id, id)?))
    }

    /// Returns the row of a body that is known to be remote.
    pub(super) fn remote_row(
        &self,
        move_id: LogPosition,
        id: LogPosition,
    ) -> Result<RemoteRow, CommandError> {
        self.get(Table::Cluster, &keys::remote_body(move_id, id))?
            .ok_or_else(|| contradiction(format!("the remote body {id} names no original")))
    }

    /// Updates the list and the count of the lost bodies. `row` has the former state.
    fn count_loss(
        &mut self,
        of: &mut MoveRow,
        id: LogPosition,
        row: &RemoteRow,
        is_lost: bool,
    ) -> Result<(), CommandError> {
        let amount = Amount::of(row.version.size);
        match (row.loss.is_some(), is_lost) {
            (false, true) => {
                of.lost = of.lost.plus(amount);
                self.put(Table::Cluster, &keys::lost_body(of.id, id), &())
            }
            (true, false) => {
                of.lost = of.lost.minus(amount);
                self.delete(Table::Cluster, &keys::lost_body(of.id, id))
            }
            _ => Ok(()),
        }
    }
}
