//! Decides which *originals*, the versions in the source of a move, may be deleted there.
//!
//! [`verdicts`] is the only place that allows such a delete. It requires all of these conditions:
//!
//! 1. An import has recorded exactly this version, since the bucket was last removed here, since an
//!    import has last removed a version of its key, and since a copy of it was last removed while
//!    the source lacked it.
//! 2. No remote body names it.
//! 3. Its copy has its full redundancy, on disks that respond.
//! 4. The metadata backup on the disks has the fetch or the delete of that copy, and the operator's
//!    permission. So a recovery from the disks brings back neither a remote body without its
//!    original, nor a bucket without its mark.
//! 5. The permission is of this generation of the metadata, and deletes are not on hold.
//! 6. The same holds for all older versions of its key.
//!
//! The loss of a chunk withdraws the permission. An operator deletes the objects that cannot be
//! read, and such a delete must not free the last good bytes.

use std::collections::BTreeSet;

use domain::change::Refusal;
use domain::event::{Event, EventKind};
use domain::layout::Layout;
use domain::level::MOVING_LEVEL;
use domain::moving::freeing::{
    Freeing, Halt, Permission, SourceRules, Verdict, VerdictQuery, Verdicts,
};
use domain::moving::{MAX_BATCH, MoveRefusal, MoveRow, OriginalRow, SourceVersion, Stall};
use domain::record::{TotalsRow, UnitRow};
use domain::repair::{self, Rank};
use domain::{BucketName, NodeId, codec};

use super::{all, by_bucket, check_text, of_bucket, originals, refused, sources};
use crate::machine::{CommandError, Machine};
use crate::tables::{StorageError, Table, Tables, TablesMut};
use crate::{backups, keys, offsite, query, totals};

/// After this many chunks and stripes, a response ends before the next key. Reading their records
/// takes about as long as a page of a list.
const MAX_CHECKED_UNITS: usize = 20_000;

/// Returns the verdicts on versions of the source. If their copies are large, it returns only those
/// on the first keys.
pub fn verdicts(
    tables: &dyn Tables,
    layout: &Layout,
    wanted: &VerdictQuery,
) -> Result<Verdicts, StorageError> {
    let versions = &wanted.versions[..wanted.versions.len().min(MAX_BATCH)];
    let mark = tables.get(Table::Cluster, &keys::moved_in(&wanted.bucket))?;
    let is_moved_in = mark.is_some();
    let Some(of) = of_bucket(tables, &wanted.bucket)? else {
        return Ok(Verdicts {
            url: None,
            is_moved_in,
            allowed_ms: None,
            verdicts: vec![Verdict::Unknown; versions.len()],
        });
    };

    let saved_index = backups::newest_restorable(tables)?.map_or(0, |backup| backup.index);
    let freeing = state(tables, &of)?;
    let may_free = is_moved_in
        && freeing == Freeing::Allowed
        && matches!(of.permission, Permission::Granted { at, .. } if at.index() <= saved_index);
    let mut judge = Judge {
        tables,
        layout,
        down: &wanted.down,
        of: &of,
        saved_index,
        is_store_sound: is_store_sound(tables, layout, &wanted.down)?,
        checked_units: 0,
    };

    let mut verdicts = Vec::with_capacity(versions.len());
    let mut staying_keys: BTreeSet<&str> = BTreeSet::new();
    for of_key in versions.chunk_by(|one, other| one.key == other.key) {
        if judge.checked_units > MAX_CHECKED_UNITS {
            break;
        }
        for version in of_key {
            let verdict = judge.verdict(version)?;
            if verdict == Verdict::Safe && may_free && !staying_keys.contains(version.key.as_str())
            {
                verdicts.push(Verdict::Free);
            } else {
                staying_keys.insert(&version.key);
                verdicts.push(verdict);
            }
        }
    }
    Ok(Verdicts {
        url: sources::url(tables, &of.source)?,
        is_moved_in,
        allowed_ms: match of.permission {
            Permission::Granted { at_ms, .. } if freeing != Freeing::Restored => Some(at_ms),
            _ => None,
        },
        verdicts,
    })
}

/// Returns the buckets that are marked as moved in, each with its time of creation.
pub fn moved_in(tables: &dyn Tables) -> Result<Vec<(BucketName, u64)>, StorageError> {
    by_bucket(tables, keys::MOVED_IN)
}

/// Adds the `marks` that [`moved_in`] has found in replaced metadata to restored tables, if they
/// have the same buckets. A rollback cannot bring the freed originals back, so an import must still
/// not delete their copies.
pub fn mark_moved_in(
    tables: &mut dyn TablesMut,
    marks: &[(BucketName, u64)],
) -> Result<(), StorageError> {
    // A coordinator below this level would keep the mark of a removed bucket, and so diverge.
    if query::level(&*tables)? < MOVING_LEVEL {
        return Ok(());
    }
    for (bucket, created_ms) in marks {
        if query::bucket(&*tables, bucket)?.is_some_and(|row| row.created_ms == *created_ms) {
            tables.put(
                Table::Cluster,
                &keys::moved_in(bucket),
                &codec::encode(created_ms),
            )?;
        }
    }
    Ok(())
}

/// Returns whether the store deletes at the source of a move right now.
pub(super) fn state(tables: &dyn Tables, of: &MoveRow) -> Result<Freeing, StorageError> {
    let generation = match &of.permission {
        Permission::Absent => return Ok(Freeing::NotAllowed),
        Permission::Halted(halt) => return Ok(Freeing::Halted(halt.clone())),
        Permission::Granted { generation, .. } => *generation,
    };
    let cluster = query::cluster(tables)?.filter(|cluster| cluster.generation == generation);
    let Some(cluster) = cluster else {
        return Ok(Freeing::Restored);
    };

    let restore = offsite::row(tables)?;
    let is_held = cluster.hold_deletes.is_some()
        || cluster.outdated.is_some()
        || restore.needs_data_restore
        || restore.is_paused;
    Ok(if is_held {
        Freeing::OnHold
    } else {
        Freeing::Allowed
    })
}

/// Returns the number of chunks and stripes that are in use and cannot be read.
pub(crate) fn lost_units(totals: &TotalsRow) -> u64 {
    let units = totals.units.iter();
    let lost = units.filter(|(health, _)| health.rank == Some(Rank::Unreadable));
    lost.map(|(_, count)| count.chunks + count.stripes).sum()
}

/// Returns whether all disks are there, and no chunk or stripe is close to its loss. A busy store
/// always has some writes whose last copy is on its way, so those do not count.
fn is_store_sound(
    tables: &dyn Tables,
    layout: &Layout,
    down: &[NodeId],
) -> Result<bool, StorageError> {
    let has_all_disks = layout.nodes().iter().all(|node| node.incarnation.is_some());
    let is_at_risk = totals::totals(tables)?.units.iter().any(|(health, count)| {
        matches!(health.rank, Some(Rank::Unreadable | Rank::Critical))
            && count.chunks + count.stripes > 0
    });
    let is_planned = query::placement_scan(tables)?.is_complete(layout.epoch);
    Ok(down.is_empty() && has_all_disks && is_planned && !is_at_risk)
}

/// The facts that the verdicts of one request share.
struct Judge<'a> {
    tables: &'a dyn Tables,
    layout: &'a Layout,
    down: &'a [NodeId],
    of: &'a MoveRow,
    /// The last log index in the metadata backup on the disks.
    saved_index: u64,
    is_store_sound: bool,
    checked_units: usize,
}

impl Judge<'_> {
    /// Returns the verdict on one version, regardless of the permission and of other versions.
    fn verdict(&mut self, version: &SourceVersion) -> Result<Verdict, StorageError> {
        let Some(row) = originals::recorded(self.tables, self.of, version)? else {
            return Ok(Verdict::Unknown);
        };
        Ok(if row.remote_bodies > 0 {
            Verdict::Remote
        } else if !self.is_protected(&row)? {
            Verdict::Degraded
        } else if row.changed_at.index() > self.saved_index {
            Verdict::Unsaved
        } else {
            Verdict::Safe
        })
    }

    /// Returns whether the bytes that this store keeps of an original have their redundancy.
    fn is_protected(&mut self, row: &OriginalRow) -> Result<bool, StorageError> {
        if row.size == 0 {
            return Ok(true);
        }

        // If the copy is gone, a rewrite or a client may have stored its bytes in another body.
        // Nothing records which, so the whole store must be in order.
        let Some(id) = row.copy else {
            return Ok(self.is_store_sound);
        };
        if query::body(self.tables, id)?.is_none_or(|body| body.uses == 0) {
            return Ok(self.is_store_sound);
        }

        let units = query::units_of_body(self.tables, id)?;
        debug_assert!(!units.is_empty(), "the copy {id} has bytes");
        for at in &units {
            self.checked_units += 1;
            if !query::unit(self.tables, *at)?.is_some_and(|unit| self.is_complete(&unit)) {
                return Ok(false);
            }
        }
        Ok(!units.is_empty())
    }

    fn is_complete(&self, unit: &UnitRow) -> bool {
        let copies = unit.replicas().map(|(_, _, copy)| copy);
        let valid: Vec<_> = copies.filter(|copy| self.layout.counts(copy)).collect();
        !valid.is_empty()
            && valid.iter().all(|copy| !self.down.contains(&copy.node))
            && repair::is_complete(unit, self.layout)
    }
}

impl Machine<'_> {
    /// Gives the permission to delete at the source, and marks the bucket as moved in.
    pub(super) fn allow_freeing(
        &mut self,
        bucket: &BucketName,
        of: &mut MoveRow,
        generation: u64,
        rules: SourceRules,
    ) -> Result<(), CommandError> {
        let Some(row) = query::bucket(&*self.tables, bucket)? else {
            let bucket = bucket.clone();
            return Err(Refusal::NoSuchBucket { bucket }.into());
        };
        if generation != self.cluster.generation {
            return Err(Refusal::Changed.into());
        }
        if !rules.allow_freeing() {
            return Err(refused(MoveRefusal::SourceRules));
        }

        // One command allows many buckets, so only the first of those that wait halves the space.
        if self.frees_and_lacks_space(of) {
            let mut moves = all(&*self.tables)?;
            moves.retain(|(_, other)| self.frees_and_lacks_space(other));
            if moves.first().is_some_and(|(first, _)| first == bucket) {
                let mut space = sources::initial_space(&*self.tables)?;
                space.iter_mut().for_each(|(_, bytes)| *bytes /= 2);
                self.put(Table::Cluster, keys::MOVE_SPACE, &space)?;
            }
        }

        of.rules = Some(rules);
        of.permission = Permission::Granted {
            generation,
            at: self.at,
            at_ms: self.now_ms,
        };
        self.put(Table::Cluster, &keys::moved_in(bucket), &row.created_ms)?;
        let event = Event::new(EventKind::BucketChanged, bucket);
        self.record(event.with("deletes at its source were allowed"))
    }

    fn frees_and_lacks_space(&self, of: &MoveRow) -> bool {
        self.has_permission(of) && matches!(of.stall, Some(Stall::NoSpace { .. }))
    }

    fn has_permission(&self, of: &MoveRow) -> bool {
        let current = self.cluster.generation;
        matches!(of.permission, Permission::Granted { generation, .. } if generation == current)
    }

    /// Withdraws the permissions of all moves, because the number of [`lost_units`] has changed. A
    /// smaller number counts too, because it can mean that an unreadable copy was deleted.
    pub(crate) fn halt_for_lost_units(&mut self) -> Result<(), CommandError> {
        for (bucket, mut of) in all(&*self.tables)? {
            if self.has_permission(&of) {
                self.halt_freeing(&bucket, &mut of, &Halt::LostChunks)?;
                self.put_move(&bucket, &of)?;
            }
        }
        Ok(())
    }

    /// Withdraws the permission to delete at the source, if the move has it. One from an earlier
    /// generation stays as it is, so that the status keeps warning against its renewal in a drill.
    pub(super) fn halt_freeing(
        &mut self,
        bucket: &BucketName,
        of: &mut MoveRow,
        halt: &Halt,
    ) -> Result<(), CommandError> {
        if let Halt::SourceChanged { key } = halt {
            check_text(key)?;
        }
        if !self.has_permission(of) {
            return Ok(());
        }
        of.permission = Permission::Halted(halt.clone());
        let event = Event::new(EventKind::BucketChanged, bucket);
        self.record(event.with("deletes at its source were stopped"))
    }

    /// Refuses a delete by an import in a bucket that has moved in. The import takes a copy for
    /// surplus if its original is gone, but this store has freed that original.
    pub(crate) fn check_import_may_delete(&self, bucket: &BucketName) -> Result<(), CommandError> {
        if self.is_import && self.has_moved_in(bucket)? {
            return Err(refused(MoveRefusal::MovedIn));
        }
        Ok(())
    }

    /// Makes sure that no original of a removed bucket is freed.
    pub(crate) fn detach_move(&mut self, bucket: &BucketName) -> Result<(), CommandError> {
        if self.has_moved_in(bucket)? {
            self.delete(Table::Cluster, &keys::moved_in(bucket))?;
        }
        let Some(mut of) = of_bucket(&*self.tables, bucket)? else {
            return Ok(());
        };
        of.removed_at = self.at;
        of.permission = Permission::Absent;
        of.end = None;
        self.put_move(bucket, &of)
    }

    pub(super) fn has_moved_in(&self, bucket: &BucketName) -> Result<bool, CommandError> {
        let mark = self.tables.get(Table::Cluster, &keys::moved_in(bucket))?;
        Ok(mark.is_some())
    }
}
