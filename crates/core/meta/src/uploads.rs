//! Multipart uploads: parts that arrive separately, in any order, and become one object.
//!
//! A *body* is stored content: a list of references to chunks, or to the bodies of parts, in
//! sections called *extents*. A body without references goes to the *trash*, for garbage
//! collection.
//!
//! Each part has its own body, and its row in `parts` holds the only reference to that body. When
//! the upload is completed, the object gets a body that lists the bodies of its parts, and that
//! list takes over the references. So no data and no chunk records change, whatever the size of the
//! object. Parts that the object does not include lose their reference and go to the trash.
//!
//! A part is never a multipart body itself. Older releases allowed such nesting, so readers still
//! support it.
//!
//! An upload has no time limit and is not tied to a running gateway, because clients continue
//! uploads after days.

use domain::change::{NewBody, Outcome, PutPart, Refusal};
use domain::compression::{Compressed, CompressedLength, Encoding};
use domain::encryption::Envelope;
use domain::record::{BodyKind, BodyRow, MAX_EXTENT_CHUNKS, ObjectName};
use domain::usage::Usage;
use domain::version::{MAX_ATTRIBUTES, MAX_PARTS, PartExtent, PartRef, PartRow, UploadRow};
use domain::{BucketName, LogPosition, ObjectKey};

use crate::keys;
use crate::limits::within;
use crate::machine::{self, CommandError, Machine, contradiction, damaged_key, decode};
use crate::tables::{StorageError, Table, Tables};
use crate::unsized_rows::Unsized;

/// Maximum number of uploads that one command aborts. The value matches the limit on the deletes of
/// one command. The result of log entries depends on it, so a change needs a new level.
const MAX_ABORTS: usize = 1000;

/// Returns an upload.
pub fn upload(
    tables: &dyn Tables,
    name: &ObjectName,
    id: LogPosition,
) -> Result<Option<UploadRow>, StorageError> {
    machine::get(tables, Table::Multiparts, &keys::upload(name, id))
}

/// Returns the parts of an upload with their numbers, in order.
pub fn parts(tables: &dyn Tables, id: LogPosition) -> Result<Vec<(u16, PartRow)>, StorageError> {
    let rows = machine::scan_prefix(tables, Table::Parts, &keys::position(id), usize::MAX)?;
    let parse = |(key, value): (Vec<u8>, Vec<u8>)| {
        let number = keys::parse_part(&key).ok_or_else(|| damaged_key(Table::Parts))?;
        Ok((number, decode(Table::Parts, &value)?))
    };
    rows.into_iter().map(parse).collect()
}

/// Returns the length of all these parts.
pub(crate) fn size_of_parts(parts: &[(u16, PartRow)]) -> u64 {
    let sizes = parts.iter().map(|(_, row)| row.size);
    sizes.fold(0, u64::saturating_add)
}

/// Returns the parts of a body that consists of other bodies, in order.
pub fn parts_of_body(
    tables: &dyn Tables,
    id: LogPosition,
    body: &BodyRow,
) -> Result<Vec<PartRef>, StorageError> {
    let mut parts = Vec::new();
    for index in 0..body.extents {
        parts.extend(part_extent(tables, id, index)?);
    }
    Ok(parts)
}

/// Returns the parts in one extent of a body.
pub(crate) fn part_extent(
    tables: &dyn Tables,
    id: LogPosition,
    index: u32,
) -> Result<Vec<PartRef>, StorageError> {
    let key = keys::pair(id, u64::from(index));
    let extent: Option<PartExtent> = machine::get(tables, Table::Extents, &key)?;
    let extent =
        extent.ok_or_else(|| StorageError(format!("extent {index} of body {id} is missing")))?;
    Ok(extent.parts)
}

impl Machine<'_> {
    /// Begins an upload.
    pub fn begin_upload(
        &mut self,
        name: &ObjectName,
        attributes: &[u8],
    ) -> Result<Outcome, CommandError> {
        within("bytes of attributes", attributes.len(), MAX_ATTRIBUTES)?;
        self.must_exist(&name.bucket)?;
        self.check_unsized(&name.bucket, Unsized::Upload)?;
        self.add_unsized(&name.bucket, Unsized::Upload)?;
        let row = UploadRow {
            created_ms: self.now_ms,
            attributes: attributes.to_vec(),
        };
        self.put(Table::Multiparts, &keys::upload(name, self.at), &row)?;
        Ok(Outcome::Upload(self.at))
    }

    /// Adds a part, or replaces the one with its number.
    pub fn put_part(&mut self, lease: LogPosition, put: &PutPart) -> Result<Outcome, CommandError> {
        within("bytes of attributes", put.attributes.len(), MAX_ATTRIBUTES)?;
        within("parts", usize::from(put.number), MAX_PARTS)?;
        if upload(&*self.tables, &put.name, put.upload)?.is_none() {
            return Err(Refusal::NoSuchUpload.into());
        }
        self.check_size(put.size)?;
        // Refuse a multipart body as a part. Each level of nesting could double the size of an
        // object, and the work to read it. A remote body can become a multipart body.
        if let NewBody::Share(body) = put.body
            && self
                .body(body)?
                .is_some_and(|row| matches!(row.kind, BodyKind::Parts | BodyKind::Remote(_)))
            && self.is_enforcing()?
        {
            return Err(Refusal::BodyKind { body }.into());
        }
        self.check_encryption(&put.name.bucket, &put.body)?;
        self.check_quota_of_part(put)?;
        let body = self.with_encoding(&put.body, put.size, |machine, body| {
            machine.complete_body(lease, body, put.body.stored_bytes(put.size))
        })?;

        let key = keys::part(put.upload, put.number);
        if let Some(replaced) = self.get::<PartRow>(Table::Parts, &key)? {
            self.drop_reference(replaced.body, &"a part")?;
            self.count_parts(&put.name, put.upload, Usage::minus, replaced.size)?;
        }
        self.count_parts(&put.name, put.upload, Usage::plus, put.size)?;
        let class = self
            .body(body)?
            .map_or_else(Default::default, |row| row.class);
        let row = PartRow {
            body,
            class,
            size: put.size,
            etag: put.etag.clone(),
            created_ms: self.now_ms,
            attributes: put.attributes.clone(),
        };
        self.put(Table::Parts, &key, &row)?;
        Ok(Outcome::Stored {
            version: None,
            created_ms: self.now_ms,
        })
    }

    /// Aborts the uploads of a bucket. Stops early after [`MAX_ABORTS`] uploads, or once it has
    /// removed more than [`MAX_PARTS`] parts. Returns whether all uploads are gone.
    pub(crate) fn abort_uploads_of(&mut self, bucket: &BucketName) -> Result<bool, CommandError> {
        let prefix = keys::objects_of(bucket);
        let rows = machine::scan_prefix(&*self.tables, Table::Multiparts, &prefix, MAX_ABORTS + 1)?;
        let mut removed_parts = 0;
        for (aborted, (row_key, _)) in rows.iter().enumerate() {
            if aborted == MAX_ABORTS || removed_parts > MAX_PARTS {
                return Ok(false);
            }
            let damaged = || damaged_key(Table::Multiparts);
            let (key, id) = keys::parse_upload(&row_key[prefix.len()..]).ok_or_else(damaged)?;
            let name = ObjectName {
                bucket: bucket.clone(),
                key: ObjectKey::parse(&key).map_err(|_| damaged())?,
            };
            removed_parts += self.abort_upload(&name, id)?;
        }
        Ok(true)
    }

    /// Removes an upload and its parts. Returns the number of parts.
    pub fn abort_upload(
        &mut self,
        name: &ObjectName,
        id: LogPosition,
    ) -> Result<usize, CommandError> {
        if upload(&*self.tables, name, id)?.is_none() {
            return Err(Refusal::NoSuchUpload.into());
        }
        let parts = parts(&*self.tables, id)?;
        self.count_parts(name, id, Usage::minus, size_of_parts(&parts))?;
        for (number, part) in &parts {
            self.delete(Table::Parts, &keys::part(id, *number))?;
            self.drop_reference(part.body, &"a part")?;
        }
        self.remove_unsized(&name.bucket, Unsized::Upload, id)?;
        self.delete(Table::Multiparts, &keys::upload(name, id))?;
        Ok(parts.len())
    }

    /// Makes one body from parts of an upload, and ends the upload. Writes nothing if it refuses.
    pub fn join_parts(
        &mut self,
        name: &ObjectName,
        id: LogPosition,
        chosen: &[(u16, LogPosition)],
        size: u64,
        envelope: Option<&Envelope>,
    ) -> Result<LogPosition, CommandError> {
        within("parts", chosen.len(), MAX_PARTS)?;
        if upload(&*self.tables, name, id)?.is_none() {
            return Err(Refusal::NoSuchUpload.into());
        }
        let rows = parts(&*self.tables, id)?;
        let uploaded = size_of_parts(&rows);
        let mut rows = rows.into_iter();
        let mut joined = Vec::with_capacity(chosen.len());
        let mut surplus = Vec::new();
        for (number, body) in chosen {
            // Both lists are sorted by part number, so one pass finds all requested parts.
            let row = loop {
                match rows.next() {
                    Some((found, row)) if found < *number => surplus.push((found, row)),
                    Some((found, row)) if found == *number && row.body == *body => break row,
                    _ => return Err(Refusal::PartDiffers { number: *number }.into()),
                }
            };
            let encoding = crate::compression::encoding(&*self.tables, *body)?;
            let fits = match (encoding.envelope, envelope) {
                (Some(part), Some(whole)) => part.parent.is_like(&whole.parent),
                (part, whole) => part.is_none() && whole.is_none(),
            };
            if !fits {
                return Err(Refusal::PartDiffers { number: *number }.into());
            }
            joined.push((*number, row));
        }
        surplus.extend(rows);
        let found: u64 = joined.iter().map(|(_, row)| row.size).sum();
        if found != size {
            return Err(Refusal::BodyDiffers {
                body: id,
                found,
                said: size,
            }
            .into());
        }

        for (number, _) in joined.iter().chain(&surplus) {
            self.delete(Table::Parts, &keys::part(id, *number))?;
        }
        for (_, part) in &surplus {
            self.drop_reference(part.body, &"a part")?;
        }
        self.count_parts(name, id, Usage::minus, uploaded)?;
        self.remove_unsized(&name.bucket, Unsized::Upload, id)?;
        self.delete(Table::Multiparts, &keys::upload(name, id))?;
        let references = joined.into_iter().map(|(_, row)| PartRef {
            body: row.body,
            class: row.class,
            size: row.size,
            attributes: row.attributes,
        });
        self.put_joined_with_encoding(references.collect(), size, envelope.cloned())
    }

    /// Does the same as [`Self::put_joined`], and records the encoding that follows from the parts.
    pub(crate) fn put_joined_with_encoding(
        &mut self,
        references: Vec<PartRef>,
        size: u64,
        envelope: Option<Envelope>,
    ) -> Result<LogPosition, CommandError> {
        let mut codec = None;
        let mut length = CompressedLength(0);
        for part in &references {
            let compressed = crate::compression::encoding(&*self.tables, part.body)?.compressed;
            codec = codec.or(compressed.map(|compressed| compressed.codec));
            let part_bytes = compressed.map_or(part.size, |compressed| compressed.length.0);
            length.0 = length.0.saturating_add(part_bytes);
        }
        let body = self.put_joined(references, size)?;

        // If any part is compressed, the whole body is marked as compressed. A reader then looks up
        // the encoding of each part.
        let encoding = Encoding {
            compressed: codec.map(|codec| Compressed {
                codec,
                original_bytes: size,
                length,
            }),
            envelope,
        };
        self.put_encoding(body, encoding)?;
        Ok(body)
    }

    /// Writes a multipart body with a reference count of 1. The caller has already counted the
    /// references to the parts.
    pub(crate) fn put_joined(
        &mut self,
        references: Vec<PartRef>,
        size: u64,
    ) -> Result<LogPosition, CommandError> {
        self.put_part_list(BodyKind::Parts, references, size)
    }

    /// Writes a body of this kind whose extents list parts, with a reference count of 1.
    pub(crate) fn put_part_list(
        &mut self,
        kind: BodyKind,
        references: Vec<PartRef>,
        size: u64,
    ) -> Result<LogPosition, CommandError> {
        let mut extents = 0;
        for parts in references.chunks(MAX_EXTENT_CHUNKS) {
            let extent = PartExtent {
                parts: parts.to_vec(),
            };
            let key = keys::pair(self.at, u64::from(extents));
            self.put(Table::Extents, &key, &extent)?;
            extents += 1;
        }
        let body = BodyRow {
            kind,
            uses: 1,
            builder: None,
            class: Default::default(),
            size,
            extents,
        };
        self.put_body(self.at, &body)?;
        Ok(self.at)
    }

    /// Drops the references to the parts in one extent of a multipart body.
    pub fn release_parts(&mut self, id: LogPosition, index: u32) -> Result<(), CommandError> {
        for part in part_extent(&*self.tables, id, index)? {
            if part.body == id {
                return Err(contradiction(format!("body {id} contains itself")));
            }
            self.drop_reference(part.body, &"an object of parts")?;
        }
        Ok(())
    }
}
