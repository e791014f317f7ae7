//! The records of chunks and stripes, which are both called *units*, and everything that is derived
//! from them.
//!
//! A record says how many references a chunk or stripe has, and which nodes have its files. Four
//! things are derived from it, so that nobody has to read all records:
//!
//! - the queue of repairs, with what [`domain::repair`] plans for the record
//! - the numbers of chunks and stripes by their health, for the health report
//! - the files that each node should have, for comparisons with its disk (see
//!   `domain::record::HoldingRow`)
//! - for shards of stripes, which stripes need a file (table `shards`)
//!
//! [`Machine::put_unit`] and [`Machine::remove_unit`] are the only functions that write a record.
//! They compare the new record with the previous one and update all four, in the same transaction.
//! So the derived rows cannot contradict the record, and a new kind of change needs no code for
//! them.
//!
//! The same file can be a replica of chunks in two storage classes, and a shard of several stripes.
//! A node stores it once, so it counts once among the node's files, and it may be deleted only when
//! no record places it there ([`Machine::is_placed`]).

use std::collections::BTreeSet;
use std::sync::Arc;

use domain::layout::Layout;
use domain::record::{HoldingRow, RepairCause, RepairRow, UnitCount, UnitRow};
use domain::repair::{self, ChunkHealth};
use domain::stripe::{ClassUnit, Unit};
use domain::{ChunkId, ClassId, Incarnation, LogPosition, NodeId};

use crate::machine::{self, CommandError, Machine, contradiction};
use crate::tables::{StorageError, Table, TablesMut};
use crate::{keys, placements, totals};

/// A file on a disk: the node, the incarnation that identifies the node's disk, and the file's id.
type Placed = (NodeId, Incarnation, ChunkId);

/// What the other records say about a file that one record places on a disk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OtherUse {
    /// No other record lists the file on this node.
    Unlisted,
    /// Another record lists the file on this node, but only on another disk of the node.
    OtherDisk,
    /// Another record places the file on the same disk.
    SameDisk,
}

/// Imports records from a store in an older format, and creates the rows that are derived from
/// them. The tables must contain the cluster, its nodes and its totals. Repairs are queued with the
/// time `now_ms`.
pub fn add_units(
    tables: &mut dyn TablesMut,
    now_ms: u64,
    units: impl IntoIterator<Item = (ClassUnit, UnitRow)>,
) -> Result<(), StorageError> {
    let cluster = machine::get(&*tables, Table::Cluster, keys::CLUSTER)?;
    let cluster = cluster.ok_or_else(|| StorageError("the cluster has no row".into()))?;
    let totals = totals::totals(&*tables)?;
    let mut machine = Machine::new(tables, LogPosition::default(), now_ms, cluster, totals);
    for (at, row) in units {
        machine.at = row.replicas_changed_at;
        let added = machine.put_unit(at, None, row, RepairCause::Nodes);
        added.map_err(CommandError::fatal)?;
        machine.undo.clear();
    }

    let totals = machine.totals.clone();
    let written = machine.put(Table::Cluster, keys::TOTALS, &totals);
    written.map_err(CommandError::fatal)
}

impl Machine<'_> {
    /// Returns the record of a chunk or stripe.
    pub fn unit(&self, at: ClassUnit) -> Result<Option<UnitRow>, CommandError> {
        Ok(machine::unit(&*self.tables, at)?)
    }

    /// Writes the record of a chunk or stripe. `before` is the current one, and `cause` says why it
    /// changes.
    pub fn put_unit(
        &mut self,
        at: ClassUnit,
        before: Option<&UnitRow>,
        mut after: UnitRow,
        cause: RepairCause,
    ) -> Result<(), CommandError> {
        let has_moved = before.is_none_or(|before| before.files != after.files);
        if has_moved {
            after.replicas_changed_at = self.at;
            self.move_files(at, before, Some(&after))?;
        }
        // The unit was garbage and is in use again. The leader does not verify the replicas of
        // garbage, so a pending command to reclaim this unit must not now remove some replicas as
        // surplus: the remaining ones might be bad. Marking the replicas as changed makes that
        // command skip the unit.
        if after.count > 0 && before.is_some_and(|before| before.count == 0) {
            after.replicas_changed_at = self.at;
        }
        if before.is_none() {
            self.count_unique(after.data_bytes() as i64)?;
        }
        self.list_garbage(at, before, Some(&after))?;

        // The repair plan only changes with the replicas, the desired number of copies, the nodes,
        // or when the unit becomes or stops being garbage, which needs no repair.
        let is_planned = |before: &UnitRow| {
            let same_need = (before.copies, before.count == 0) == (after.copies, after.count == 0);
            same_need && !has_moved && cause != RepairCause::Nodes
        };
        if !before.is_some_and(is_planned) {
            self.queue_repair(at, before, Some(&mut after), cause)?;
        }
        self.write_unit(at, after)
    }

    /// Removes the record of a chunk or stripe. Returns those of its files that no other record
    /// lists on their nodes.
    pub fn remove_unit(
        &mut self,
        at: ClassUnit,
        before: &UnitRow,
    ) -> Result<BTreeSet<(NodeId, ChunkId)>, CommandError> {
        let unlisted = self.move_files(at, Some(before), None)?;
        self.count_unique(-(before.data_bytes() as i64))?;
        self.list_garbage(at, Some(before), None)?;
        self.queue_repair(at, Some(before), None, RepairCause::Nodes)?;
        let (class, unit) = at;
        match unit {
            Unit::Chunk(id) => self.delete(Table::Chunks, &keys::chunk(class, &id))?,
            Unit::Stripe(id) => self.delete(Table::Stripes, &keys::stripe(class, &id))?,
        }
        Ok(unlisted)
    }

    fn write_unit(&mut self, (class, unit): ClassUnit, row: UnitRow) -> Result<(), CommandError> {
        match (unit, row.scheme) {
            (Unit::Chunk(id), _) => {
                self.put(Table::Chunks, &keys::chunk(class, &id), &row.into_chunk())
            }
            (Unit::Stripe(id), Some(scheme)) => {
                let row = row.into_stripe(scheme);
                self.put(Table::Stripes, &keys::stripe(class, &id), &row)
            }
            (Unit::Stripe(id), None) => Err(contradiction(format!("stripe {id} has no scheme"))),
        }
    }

    /// Adds a unit to the garbage table when it loses its last reference, and removes it from there
    /// when it is used again or deleted.
    fn list_garbage(
        &mut self,
        (class, unit): ClassUnit,
        before: Option<&UnitRow>,
        after: Option<&UnitRow>,
    ) -> Result<(), CommandError> {
        let since = |row: Option<&UnitRow>| row.and_then(|row| row.zero_at);
        let (old, new) = (since(before), since(after));
        if old == new {
            return Ok(());
        }
        if let Some(since) = old {
            self.delete(Table::Garbage, &keys::garbage(since, class, &unit))?;
        }
        if let Some(since) = new {
            self.put(Table::Garbage, &keys::garbage(since, class, &unit), &())?;
        }
        Ok(())
    }

    /// Recomputes the unit's repair plan, and updates the repair queue and the counts by health.
    fn queue_repair(
        &mut self,
        at: ClassUnit,
        before: Option<&UnitRow>,
        after: Option<&mut UnitRow>,
        cause: RepairCause,
    ) -> Result<(), CommandError> {
        let (class, unit) = at;
        let old = before.filter(|row| row.count > 0);
        let queued = match old.and_then(|row| row.chunk_health.rank) {
            Some(rank) => {
                let key = keys::repair(rank, class, &unit);
                let entry: Option<RepairRow> = self.get(Table::Repair, &key)?;
                self.delete(Table::Repair, &key)?;
                entry.map(|entry| (rank, entry))
            }
            None => None,
        };
        if let Some(row) = old {
            let copy_bytes = queued.map_or(0, |(_, entry)| entry.copy_bytes);
            self.count_unit(at, row, copy_bytes, -1)?;
        }

        let Some(after) = after else { return Ok(()) };
        if after.count == 0 {
            after.chunk_health = ChunkHealth::default();
            return Ok(());
        }
        let wanted = (at, after.copies());
        let known = self.placements.orders.remove(&wanted);
        let layout = self.layout()?;
        let order = known.unwrap_or_else(|| placements::order(layout, wanted));
        let plan = repair::plan_in_order(order, after, layout);
        after.chunk_health = plan.chunk_health();
        let copy_bytes = plan.copy.len() as u64 * u64::from(after.file_bytes);
        if let Some(rank) = after.chunk_health.rank {
            // Keep the time at which the unit was queued, even if its urgency (`rank`) changes.
            // Reset that time only if the unit has begun or ceased to lack replicas.
            let known = queued.filter(|(old, _)| old.is_incomplete() == rank.is_incomplete());
            let entry = RepairRow {
                since_ms: known.map_or(self.now_ms, |(_, entry)| entry.since_ms),
                cause: match known {
                    Some((_, entry)) if cause == RepairCause::Nodes => entry.cause,
                    _ => cause,
                },
                copy_bytes,
            };
            self.put(Table::Repair, &keys::repair(rank, class, &unit), &entry)?;
        }
        self.count_unit(at, after, copy_bytes, 1)
    }

    /// Adds a unit to the counts by health, or subtracts it.
    fn count_unit(
        &mut self,
        (_, unit): ClassUnit,
        row: &UnitRow,
        copy_bytes: u64,
        by: i64,
    ) -> Result<(), CommandError> {
        let shifted = |count: u64, by: i64| {
            let wrong = || contradiction("the number of chunks and stripes is below zero");
            count.checked_add_signed(by).ok_or_else(wrong)
        };
        let count = self.totals.units.entry(row.chunk_health).or_default();
        match unit {
            Unit::Chunk(_) => count.chunks = shifted(count.chunks, by)?,
            Unit::Stripe(_) => count.stripes = shifted(count.stripes, by)?,
        }
        count.copy_bytes = shifted(count.copy_bytes, by * copy_bytes as i64)?;
        if *count == UnitCount::default() {
            self.totals.units.remove(&row.chunk_health);
        }

        if matches!(unit, Unit::Stripe(_)) {
            let width = self.totals.widths.entry(row.copies).or_default();
            *width = shifted(*width, by)?;
            if *width == 0 {
                self.totals.widths.remove(&row.copies);
            }
        }
        Ok(())
    }

    /// Updates the records of which files each node should have, after a change of a unit's
    /// replicas. Returns the files that the unit has lost and that no other record lists on their
    /// nodes.
    fn move_files(
        &mut self,
        at: ClassUnit,
        before: Option<&UnitRow>,
        after: Option<&UnitRow>,
    ) -> Result<BTreeSet<(NodeId, ChunkId)>, CommandError> {
        let bytes = before.or(after).map_or(0, |row| u64::from(row.file_bytes));
        let replicas = |row: Option<&UnitRow>| row.map_or(0, |row| row.replicas().count() as i64);
        self.count_stored((replicas(after) - replicas(before)) * bytes as i64)?;

        let (old, new) = (placed(before), placed(after));
        let mut unlisted = BTreeSet::new();
        for file in old.difference(&new) {
            let other_use = self.other_use(at, *file)?;
            if other_use != OtherUse::SameDisk {
                self.count_file(*file, |holding, id| holding.remove(id, bytes))?;
            }
            if other_use == OtherUse::Unlisted {
                unlisted.insert((file.0, file.2));
            }
        }
        for file in new.difference(&old) {
            if self.other_use(at, *file)? != OtherUse::SameDisk {
                self.count_file(*file, |holding, id| {
                    holding.add(id, bytes);
                    true
                })?;
            }
        }

        let (class, Unit::Stripe(id)) = at else {
            return Ok(unlisted);
        };
        let (old, new) = (shards(before), shards(after));
        for (node, file) in old.difference(&new) {
            self.delete(Table::Shards, &keys::shard(*node, file, class, &id))?;
        }
        for (node, file) in new.difference(&old) {
            self.put(Table::Shards, &keys::shard(*node, file, class, &id), &())?;
            self.has_shards = Some(true);
        }
        Ok(unlisted)
    }

    fn count_file(
        &mut self,
        (node, incarnation, id): Placed,
        change: impl FnOnce(&mut HoldingRow, &ChunkId) -> bool,
    ) -> Result<(), CommandError> {
        let key = keys::holding(node, incarnation, id.as_bytes()[0]);
        let mut holding: HoldingRow = self.get(Table::Holdings, &key)?.unwrap_or_default();
        if !change(&mut holding, &id) {
            return Err(contradiction(format!("files on {node} below zero")));
        }
        if holding == HoldingRow::default() {
            self.delete(Table::Holdings, &key)
        } else {
            self.put(Table::Holdings, &key, &holding)
        }
    }

    /// Returns how the records other than that of `at` use this file.
    fn other_use(
        &mut self,
        at: ClassUnit,
        (node, incarnation, id): Placed,
    ) -> Result<OtherUse, CommandError> {
        let has = |row: &UnitRow| {
            let mut files = row.replicas();
            files.any(|(_, file, copy)| {
                (copy.node, copy.incarnation, file) == (node, incarnation, id)
            })
        };
        let mut found = OtherUse::Unlisted;
        for class in (0..=u8::MAX).take(self.cluster.classes.len()) {
            let other = (ClassId(class), Unit::Chunk(id));
            if other != at
                && let Some(row) = self.unit(other)?
            {
                if has(&row) {
                    return Ok(OtherUse::SameDisk);
                }
                if row.replicas().any(|(_, _, copy)| copy.node == node) {
                    found = OtherUse::OtherDisk;
                }
            }
        }
        if !self.has_shards()? {
            return Ok(found);
        }
        for other in machine::stripes_on(&*self.tables, node, &id)? {
            if other == at {
                continue;
            }
            if self.unit(other)?.is_some_and(|row| has(&row)) {
                return Ok(OtherUse::SameDisk);
            }
            found = OtherUse::OtherDisk;
        }
        Ok(found)
    }

    /// Returns whether any record lists the file `id` on `node`, in which case the node must keep
    /// the file.
    pub fn is_placed(&self, node: NodeId, id: &ChunkId) -> Result<bool, CommandError> {
        Ok(machine::is_placed(
            &*self.tables,
            self.cluster.classes.len(),
            node,
            id,
        )?)
    }

    /// Returns whether the store has any erasure-coded shards. Most stores have none, and can skip
    /// one lookup for each replica.
    fn has_shards(&mut self) -> Result<bool, CommandError> {
        if let Some(known) = self.has_shards {
            return Ok(known);
        }
        let found = !self.tables.scan(Table::Shards, &[], &[], 1)?.is_empty();
        self.has_shards = Some(found);
        Ok(found)
    }

    /// Returns the nodes as input for placement and repair plans. The result is cached for the rest
    /// of the log entry.
    pub fn layout(&mut self) -> Result<&Layout, CommandError> {
        if self.layout.is_none() {
            let epoch = self.cluster.epoch;
            let level = crate::query::level(&*self.tables)?;
            self.layout = Some(match &self.placements.layout {
                Some(known) if known.is_of(epoch, level) => known.clone(),
                _ => Arc::new(Layout::new(epoch, level, self.nodes()?)),
            });
        }
        Ok(self.layout.get_or_insert_default())
    }
}

/// Returns the files of a unit on each disk. Equal shards on a node are one file.
fn placed(row: Option<&UnitRow>) -> BTreeSet<Placed> {
    let replicas = row.into_iter().flat_map(UnitRow::replicas);
    replicas
        .map(|(_, id, replica)| (replica.node, replica.incarnation, id))
        .collect()
}

/// Returns the shards of a stripe by node. Shards that are on no node yet are listed too, so that a
/// file which is found later can be matched to its stripe.
pub(crate) fn shards(row: Option<&UnitRow>) -> BTreeSet<(NodeId, ChunkId)> {
    let files = row.into_iter().flat_map(|row| &row.files);
    let nodes = files.flat_map(|file| {
        let nowhere = file.replicas.is_empty().then_some(keys::NOWHERE);
        let nodes = file.replicas.iter().map(|replica| replica.node);
        nodes.chain(nowhere).map(|node| (node, file.id))
    });
    nodes.collect()
}
