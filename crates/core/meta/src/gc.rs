//! Empties the trash: removes the chunk references of bodies that no object needs. A *body* is the
//! content of an object version: a list of references to chunks or stripes, in sections called
//! *extents*. The *trash* holds the bodies that have lost their last reference.
//!
//! This happens one extent at a time, once no read needs the body (see [`crate::reads`]). A chunk
//! or stripe whose reference count falls to 0 becomes garbage, and remembers the log position of
//! that moment. `Machine::reclaim` removes its record when no request can rely on it: every gateway
//! has finished the requests that began before the delete was planned, and the count has stayed 0
//! since then.

use domain::LogPosition;
use domain::record::{BodyKind, BodyRow, RepairCause};
use domain::stripe::ClassUnit;

use crate::command::Reply;
use crate::conversions::Mark;
use crate::keys;
use crate::machine::{self, CommandError, Machine, contradiction};
use crate::reads::Readers;
use crate::tables::Table;

impl Machine<'_> {
    /// Removes the last extent of a body in the trash, with its references. If no extent is left,
    /// removes the body too.
    pub fn empty_trash(
        &mut self,
        since: LogPosition,
        id: LogPosition,
    ) -> Result<Reply, CommandError> {
        let key = keys::pair(since, id.0);
        if self.tables.get(Table::Trash, &key)?.is_none() {
            return Ok(Reply::Done);
        }
        if let Some(holder) = Readers::of(&*self.tables)?.reader(&*self.tables, since, id)? {
            return Ok(Reply::Refused(format!("{holder} may still read body {id}")));
        }

        let Some(mut body) = self.body(id)? else {
            return Err(contradiction(format!(
                "body {id} is in the trash, and nowhere else"
            )));
        };
        debug_assert!(body.uses == 0, "body {id} is in the trash and in use");
        if body.extents > 0 {
            body.extents -= 1;
            self.release_extent(id, &body)?;
        }

        if body.extents > 0 {
            self.put_body(id, &body)?;
            return Ok(Reply::More);
        }

        if let BodyKind::Remote(move_id) = body.kind {
            self.forget_remote_body(move_id, id, since)?;
        }
        self.delete_encoding(id)?;
        self.delete(Table::Bodies, &keys::position(id))?;
        self.delete(Table::Trash, &key)?;
        Ok(Reply::Done)
    }

    fn release_extent(&mut self, id: LogPosition, body: &BodyRow) -> Result<(), CommandError> {
        let key = keys::pair(id, u64::from(body.extents));
        if machine::extent(&*self.tables, id, body.extents)?.is_none() {
            return Err(contradiction(format!(
                "extent {} of body {id} is missing",
                body.extents
            )));
        }
        match body.kind {
            BodyKind::Parts => self.release_parts(id, body.extents)?,
            BodyKind::Stripes(_) => self.unmark(Mark {
                body: id,
                extent: body.extents,
            })?,
            BodyKind::Chunks | BodyKind::Remote(_) => {}
        }
        for unit in machine::units(&*self.tables, id, body.extents)? {
            self.dereference((body.class, unit))?;
        }
        self.delete(Table::Extents, &key)
    }

    /// Removes one reference. Without references, the chunk or stripe is garbage.
    fn dereference(&mut self, at: ClassUnit) -> Result<(), CommandError> {
        let (_, unit) = at;
        let before = self
            .unit(at)?
            .ok_or_else(|| contradiction(format!("{unit} is referenced and has no record")))?;
        let mut row = before.clone();
        row.count = row
            .count
            .checked_sub(1)
            .ok_or_else(|| contradiction(format!("references of {unit} below zero")))?;
        debug_assert!(row.zero_at.is_none(), "referenced {unit} is garbage");
        if row.count == 0 {
            row.zero_at = Some(self.at);
        }
        // The last argument has no effect here. `put_unit` stores a cause only when a change of
        // the replicas requires a repair, and this call changes only the reference count.
        self.put_unit(at, Some(&before), row, RepairCause::ShortWrite)
    }
}
