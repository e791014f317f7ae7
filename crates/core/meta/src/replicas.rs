//! Changes of replicas after their chunk or stripe was committed: more of them are confirmed, some
//! are found bad, and those that are not needed are released.
//!
//! A replica that does not count stays in the record until there are enough others, because it may
//! be the last one that can be read.

use std::collections::BTreeSet;

use domain::change::{BadCopy, LateReplica, ShardAt};
use domain::level::SCALE_LEVEL;
use domain::record::{RepairCause, Replica, ReplicaState, ScanRow, ShardRow, UnitRow};
use domain::stripe::ClassUnit;
use domain::{ChunkId, Incarnation, NodeId, repair};

use crate::command::Reply;
use crate::keys;
use crate::machine::{self, CommandError, Machine};
use crate::tables::Table;
use crate::units::shards;

/// The most chunks and stripes in one command that reviews or releases them.
pub const MAX_UNITS: usize = 256;

/// A command that has released this many files leaves the rest to the next one.
const MAX_FILES: usize = 1024;

impl Machine<'_> {
    /// Records replicas that were confirmed after their commit. Ignores those whose chunk, stripe
    /// or incarnation does not exist.
    pub fn confirm(&mut self, late: &[LateReplica]) -> Result<(), CommandError> {
        for replica in late {
            let ShardAt { class, unit, index } = replica.shard;
            let at = (class, unit);
            let Some(before) = self.unit(at)? else {
                continue;
            };
            let mut row = before.clone();
            let Some(file) = row.files.get_mut(usize::from(index)) else {
                continue;
            };
            self.hold(file, &[(replica.node, replica.incarnation)])?;
            if row != before {
                self.drop_stale(&mut row)?;
                self.put_unit(at, Some(&before), row, RepairCause::ShortWrite)?;
            }
        }
        Ok(())
    }

    /// Marks replicas that were found bad as missing, unless the replicas have changed since log
    /// index `seen`.
    pub fn report(
        &mut self,
        at: ClassUnit,
        seen: u64,
        bad: &[BadCopy],
    ) -> Result<(), CommandError> {
        let known = self.unit(at)?;
        let Some(before) = known.filter(|row| row.replicas_changed_at.index() <= seen) else {
            return Ok(());
        };

        let mut row = before.clone();
        let mut found = None;
        for copy in bad {
            let Some(id) = row.files.get(usize::from(copy.shard)).map(|file| file.id) else {
                continue;
            };
            // Equal shards are one file on a node, so all of them are bad.
            let equal = row.files.iter_mut().filter(|file| file.id == id);
            for replica in equal.flat_map(|file| &mut file.replicas) {
                let held = held(copy.node, copy.incarnation);
                if *replica == held {
                    let since_ms = self.now_ms;
                    replica.state = ReplicaState::Missing { since_ms };
                    found = Some(copy.cause);
                }
            }
        }

        let Some(cause) = found else { return Ok(()) };
        self.drop_stale(&mut row)?;
        self.put_unit(at, Some(&before), row, cause)
    }

    /// Plans chunks and stripes again, after the nodes have changed, and stores the progress of the
    /// pass.
    pub fn review(
        &mut self,
        units: &[ClassUnit],
        scan: Option<&ScanRow>,
    ) -> Result<Reply, CommandError> {
        if let Some(refusal) = too_many(units.len()) {
            return Ok(refusal);
        }
        for &at in units {
            let Some(before) = self.unit(at)? else {
                continue;
            };
            let mut row = before.clone();
            self.drop_stale(&mut row)?;
            self.put_unit(at, Some(&before), row, RepairCause::Nodes)?;
        }
        if let Some(scan) = scan {
            self.put(Table::Cluster, keys::PLACEMENT_SCAN, scan)?;
            if scan.is_complete(self.cluster.epoch) && self.has_level(SCALE_LEVEL)? {
                let none = BTreeSet::<NodeId>::new();
                self.put(Table::Cluster, keys::CHANGED_NODES, &none)?;
            }
        }
        Ok(Reply::Done)
    }

    /// Removes the records of garbage, and the replicas that are not needed from other records.
    /// Returns the files that no record places on their nodes any more.
    ///
    /// A unit whose references or replicas have changed since log index `seen` stays as it is. No
    /// lease may rely on anything before `barrier`.
    pub fn release(
        &mut self,
        seen: u64,
        barrier: u64,
        units: &[ClassUnit],
    ) -> Result<Reply, CommandError> {
        if let Some(reason) = &self.cluster.hold_deletes {
            return Ok(Reply::Refused(format!("deletes are on hold: {reason}")));
        }
        if let Some(refusal) = too_many(units.len()) {
            return Ok(refusal);
        }
        if let Some(holder) = self.holder_below(barrier)? {
            return Ok(Reply::Refused(format!(
                "{holder} may still rely on something before log index {barrier}"
            )));
        }

        let (mut done, mut changed, mut removed) = (0, 0, 0);
        let mut files = Vec::new();
        for &at in units {
            if removed >= MAX_FILES {
                break;
            }
            done += 1;
            let Some(before) = self.unit(at)? else {
                continue;
            };
            let after = if before.count > 0 {
                self.without_surplus(at, seen, &before)?
            } else {
                None
            };
            match (before.zero_at, after) {
                (Some(since), _) if since.index() <= seen => self.remove_unit(at, &before)?,
                (None, Some(after)) => {
                    self.put_unit(at, Some(&before), after, RepairCause::Nodes)?
                }
                _ => continue,
            }
            changed += 1;

            let after = self.unit(at)?;
            for (node, file) in shards(Some(&before)).difference(&shards(after.as_ref())) {
                removed += 1;
                if *node != keys::NOWHERE && !self.is_placed(*node, file)? {
                    files.push((*node, *file));
                }
            }
        }
        Ok(Reply::Released {
            done,
            changed,
            files,
        })
    }

    /// Returns the record without the replicas that are not needed. `None` if all are needed, or if
    /// the replicas or the nodes have changed since log index `seen`. Then the caller has verified
    /// other replicas than those that would stay.
    fn without_surplus(
        &mut self,
        (class, unit): ClassUnit,
        seen: u64,
        before: &UnitRow,
    ) -> Result<Option<UnitRow>, CommandError> {
        if before
            .replicas_changed_at
            .index()
            .max(self.cluster.laid_out_at)
            > seen
        {
            return Ok(None);
        }
        let surplus = repair::plan(class, &unit, before, self.layout()?).release;
        if surplus.is_empty() {
            return Ok(None);
        }
        let mut row = before.clone();
        for (index, node) in surplus {
            let replicas = &mut row.files[usize::from(index)].replicas;
            replicas.retain(|replica| replica.node != node);
        }
        Ok(Some(row))
    }

    /// Returns the holder of a lease that may rely on something before log index `barrier`.
    fn holder_below(&self, barrier: u64) -> Result<Option<String>, CommandError> {
        let leases = machine::leases(&*self.tables)?;
        let below = leases.into_iter().find(|(_, lease)| lease.floor < barrier);
        Ok(below.map(|(_, lease)| lease.holder))
    }

    /// Records the answers that count as replicas of a file.
    pub(crate) fn hold(
        &mut self,
        file: &mut ShardRow,
        answers: &[(NodeId, Incarnation)],
    ) -> Result<(), CommandError> {
        for (node, incarnation) in self.counting(answers)? {
            let held = held(node, incarnation);
            match file.replicas.iter_mut().find(|copy| copy.node == node) {
                Some(replica) => *replica = held,
                None => file.replicas.push(held),
            }
        }
        Ok(())
    }

    /// Removes replicas that do not count from the record, if there are enough others. Then nothing
    /// refers to their directories.
    pub(crate) fn drop_stale(&mut self, row: &mut UnitRow) -> Result<(), CommandError> {
        let layout = self.layout()?;
        let is_stale = |(_, _, copy): (u8, ChunkId, &Replica)| !layout.counts(copy);
        if row.replicas().any(is_stale) && repair::is_complete(row, layout) {
            for file in &mut row.files {
                file.replicas.retain(|copy| layout.counts(copy));
            }
        }
        Ok(())
    }
}

fn held(node: NodeId, incarnation: Incarnation) -> Replica {
    Replica {
        node,
        incarnation,
        state: ReplicaState::Held,
    }
}

fn too_many(units: usize) -> Option<Reply> {
    (units > MAX_UNITS).then(|| {
        Reply::Refused(format!(
            "{units} chunks and stripes in one command; at most {MAX_UNITS} are allowed"
        ))
    })
}
