//! The *fetch*, which gives a remote body its bytes. A *body* is the content of a version: a list
//! of chunks, stripes or parts, in sections called *extents*.
//!
//! The gateway writes the bytes like those of an upload, as a new body. That body's rows then take
//! the id of the remote body. So no version, history or fork that shares the remote body changes,
//! and no feed records anything. Afterwards it is an ordinary body, whose lookups cost no more.
//!
//! A body with parts is fetched one part at a time. The staged parts are rows of the table `parts`,
//! as if the remote body were a multipart upload. They do not depend on a lease (a gateway's
//! permission to commit), so any gateway can continue the fetch of a huge object.

use domain::change::{NewBody, Outcome, Refusal};
use domain::encryption::{Encryption, Envelope};
use domain::moving::{Amount, MAX_BATCH, MoveRow, RemoteRow};
use domain::record::{BodyKind, BodyRow, MAX_EXTENT_CHUNKS};
use domain::stripe::Unit;
use domain::version::{PartRef, PartRow};
use domain::{ClassId, LogPosition};

use super::{check_text, invalid};
use crate::limits::within;
use crate::machine::{self, CommandError, Machine, contradiction, decode_body};
use crate::tables::Table;
use crate::{keys, query, uploads};

impl Machine<'_> {
    /// Claims those of the remote `bodies` that no other lease has claimed.
    pub(super) fn claim_fetches(
        &mut self,
        lease: LogPosition,
        of: &MoveRow,
        bodies: &[LogPosition],
    ) -> Result<Outcome, CommandError> {
        let claimed = self.set_worker(lease, of, bodies, Some(lease))?;
        Ok(Outcome::Claimed(claimed))
    }

    /// Gives up the claims of a lease on these bodies.
    pub(super) fn unclaim_fetches(
        &mut self,
        lease: LogPosition,
        of: &MoveRow,
        bodies: &[LogPosition],
    ) -> Result<(), CommandError> {
        self.set_worker(lease, of, bodies, None).map(drop)
    }

    /// Gives a remote body without parts its bytes.
    pub(super) fn complete_fetch(
        &mut self,
        lease: LogPosition,
        of: &mut MoveRow,
        id: LogPosition,
        content: &NewBody,
    ) -> Result<(), CommandError> {
        let (body, row) = self.unfetched(of, id)?;
        if body.extents > 0 {
            return Err(invalid("it has parts, which are fetched separately"));
        }
        let fetched = self.put_fetched(lease, id, content, body.size)?;
        of.pace.add(body.size, self.ticks_ms);
        self.replace_remote_body(of, (id, &body), &row, fetched)
    }

    /// Stores the part of a remote body at this index, and returns the id of the part's body.
    pub(super) fn stage_fetched_part(
        &mut self,
        lease: LogPosition,
        of: &mut MoveRow,
        (id, index): (LogPosition, u16),
        content: &NewBody,
        digest: &str,
    ) -> Result<Outcome, CommandError> {
        check_text(digest)?;
        let (body, _) = self.unfetched(of, id)?;
        let extent = (usize::from(index) / MAX_EXTENT_CHUNKS) as u32;
        let mut size = None;
        if extent < body.extents {
            let parts = uploads::part_extent(&*self.tables, id, extent)?;
            let part = parts.get(usize::from(index) % MAX_EXTENT_CHUNKS);
            size = part.map(|part| part.size);
        }
        let size = size.ok_or_else(|| invalid("it has no such part"))?;

        let fetched = self.put_fetched(lease, id, content, size)?;
        let key = keys::part(id, index + 1);
        if let Some(replaced) = self.get::<PartRow>(Table::Parts, &key)? {
            self.drop_reference(replaced.body, &"a fetched part")?;
        }
        let part = PartRow {
            body: fetched,
            class: self
                .body(fetched)?
                .map_or_else(ClassId::default, |row| row.class),
            size,
            etag: digest.into(),
            created_ms: self.now_ms,
            attributes: Vec::new(),
        };
        self.put(Table::Parts, &key, &part)?;
        of.pace.add(size, self.ticks_ms);
        Ok(Outcome::Body(fetched))
    }

    /// Makes a remote body consist of its staged parts, if those are the `verified` ones.
    pub(super) fn join_fetched_parts(
        &mut self,
        of: &mut MoveRow,
        id: LogPosition,
        verified: &[LogPosition],
    ) -> Result<(), CommandError> {
        let (body, row) = self.unfetched(of, id)?;
        let wanted = query::parts_of_body(&*self.tables, id, &body)?;
        let staged = query::parts(&*self.tables, id)?;

        // Only the indexes of the wanted parts can be staged, so equal numbers mean that all are.
        if wanted.is_empty() || staged.len() != wanted.len() {
            return Err(invalid("not all of its parts were fetched"));
        }
        if !staged.iter().map(|(_, part)| &part.body).eq(verified) {
            return Err(Refusal::Changed.into());
        }

        let mut parts = Vec::with_capacity(wanted.len());
        for (wanted, (number, part)) in wanted.into_iter().zip(staged) {
            debug_assert_eq!(wanted.size, part.size, "a part was staged with its length");
            self.delete(Table::Parts, &keys::part(id, number))?;
            parts.push(PartRef {
                body: part.body,
                class: part.class,
                ..wanted
            });
        }
        let envelope = query::envelope(&*self.tables, id)?;
        let joined = self.put_joined_with_encoding(parts, body.size, envelope)?;
        self.replace_remote_body(of, (id, &body), &row, joined)
    }

    /// Gives each remote body that `lease` may take over this worker. Returns those bodies.
    fn set_worker(
        &mut self,
        lease: LogPosition,
        of: &MoveRow,
        bodies: &[LogPosition],
        worker: Option<LogPosition>,
    ) -> Result<Vec<LogPosition>, CommandError> {
        within("bodies", bodies.len(), MAX_BATCH)?;
        let mut changed = Vec::with_capacity(bodies.len());
        for id in bodies {
            let key = keys::remote_body(of.id, *id);
            if let Some(row) = self.get::<RemoteRow>(Table::Cluster, &key)?
                && self.may_take_over(row.worker, lease)?
            {
                self.put(Table::Cluster, &key, &RemoteRow { worker, ..row })?;
                changed.push(*id);
            }
        }
        Ok(changed)
    }

    /// Checks and writes `size` fetched bytes of the remote body `id`, as a body of their own with
    /// a reference count of 1. Writes nothing if it refuses.
    fn put_fetched(
        &mut self,
        lease: LogPosition,
        id: LogPosition,
        content: &NewBody,
        size: u64,
    ) -> Result<LogPosition, CommandError> {
        if matches!(content, NewBody::Share(_)) {
            return Err(invalid("its bytes must be written, and not shared"));
        }
        if self.has_fallback_copies(lease, content)? {
            return Err(invalid("its stripes were replaced by copies"));
        }

        let recorded = query::envelope(&*self.tables, id)?;
        let encryption = |envelope: &Envelope| Encryption::of(envelope, None);
        if recorded.as_ref().map(encryption) != content.envelope().map(encryption) {
            return Err(invalid("its bytes do not have the recorded encryption"));
        }
        if let Some(envelope) = content.envelope() {
            self.check_envelope(envelope)?;
        }

        self.with_encoding(content, size, |machine, inner| {
            machine.complete_body(lease, inner, content.stored_bytes(size))
        })
    }

    /// Returns whether some stripes of a new body were written as copies. Such copies would take
    /// the space that a move is short of, and their conversion is recorded under the body's id.
    fn has_fallback_copies(
        &mut self,
        lease: LogPosition,
        content: &NewBody,
    ) -> Result<bool, CommandError> {
        if let Some(id) = content.unfinished() {
            let body = self.building(lease, id)?;
            if matches!(body.kind, BodyKind::Stripes(_)) {
                for index in 0..body.extents {
                    let units = machine::units(&*self.tables, id, index)?;
                    if matches!(units.first(), Some(Unit::Chunk(_))) {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(content.has_copies())
    }

    /// Moves the rows of the new body `fetched` to the id of a remote body.
    fn replace_remote_body(
        &mut self,
        of: &mut MoveRow,
        (id, remote): (LogPosition, &BodyRow),
        row: &RemoteRow,
        fetched: LogPosition,
    ) -> Result<(), CommandError> {
        let encoding = query::encoding(&*self.tables, fetched)?;
        self.delete_encoding(fetched)?;
        self.delete_encoding(id)?;

        let value = self.tables.get(Table::Bodies, &keys::position(fetched))?;
        let value = value.ok_or_else(|| contradiction(format!("body {fetched} is missing")))?;
        let (mut body, inline) = decode_body(&value)?;
        debug_assert_eq!(body.uses, 1, "nothing else refers to the fetched body");
        debug_assert!(remote.extents <= body.extents, "no extent is left behind");
        for index in 0..u64::from(body.extents) {
            let key = keys::pair(fetched, index);
            if let Some(extent) = self.tables.get(Table::Extents, &key)? {
                self.delete(Table::Extents, &key)?;
                self.put_bytes(Table::Extents, &keys::pair(id, index), &extent)?;
            }
        }

        body.uses = remote.uses;
        self.delete(Table::Bodies, &keys::position(fetched))?;
        self.put_whole_body(id, &body, inline.to_vec())?;
        self.put_encoding(id, encoding)?;

        of.fetched = of.fetched.plus(Amount::of(remote.size));
        self.settle_remote_body(of, id, row, Some(id))
    }
}
