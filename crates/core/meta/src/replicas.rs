//! Changes of replicas after their chunk or stripe was committed: late confirmations, and reports
//! of bad replicas. The module `reclaim` removes surplus replicas.
//!
//! A replica that is bad or on a lost disk stays in the record until there are enough good
//! replicas, because it may be the last one that can still be read.

use std::collections::BTreeSet;

use domain::change::{BadCopy, LateReplica, ShardAt};
use domain::level::SCALE_LEVEL;
use domain::record::{RepairCause, Replica, ReplicaState, ScanRow, ShardRow, UnitRow};
use domain::stripe::ClassUnit;
use domain::{ChunkId, Incarnation, NodeId, repair};

use crate::command::Reply;
use crate::keys;
use crate::machine::{CommandError, Machine};
use crate::tables::Table;

/// Maximum number of chunks and stripes that one command replans or reclaims.
pub const MAX_UNITS: usize = 256;

impl Machine<'_> {
    /// Records replicas that were confirmed after their commit. Ignores those whose chunk or stripe
    /// no longer exists, or whose disk was lost or replaced meanwhile.
    pub fn record_late_replicas(
        &mut self,
        late_replicas: &[LateReplica],
    ) -> Result<(), CommandError> {
        for replica in late_replicas {
            let ShardAt { class, unit, index } = replica.shard;
            let unit_id = (class, unit);
            let Some(old_row) = self.unit(unit_id)? else {
                continue;
            };
            let mut row = old_row.clone();
            let Some(file) = row.files.get_mut(usize::from(index)) else {
                continue;
            };
            self.record_replicas(file, &[(replica.node, replica.incarnation)])?;
            if row != old_row {
                self.drop_stale_replicas(&mut row)?;
                self.put_unit(unit_id, Some(&old_row), row, RepairCause::ShortWrite)?;
            }
        }
        Ok(())
    }

    /// Marks replicas that were found bad as missing, unless the replicas have changed since log
    /// index `observed_index`.
    pub fn mark_bad_replicas(
        &mut self,
        unit_id: ClassUnit,
        observed_index: u64,
        bad_copies: &[BadCopy],
    ) -> Result<(), CommandError> {
        let stored_row = self.unit(unit_id)?;
        let Some(old_row) =
            stored_row.filter(|row| row.replicas_changed_at.index() <= observed_index)
        else {
            return Ok(());
        };

        let mut row = old_row.clone();
        let mut repair_cause = None;
        for copy in bad_copies {
            let Some(id) = row.files.get(usize::from(copy.shard)).map(|file| file.id) else {
                continue;
            };
            // A node stores shards with equal bytes as one file, so all of them are bad.
            let identical_files = row.files.iter_mut().filter(|file| file.id == id);
            for replica in identical_files.flat_map(|file| &mut file.replicas) {
                let held_replica = held_replica(copy.node, copy.incarnation);
                if *replica == held_replica {
                    let since_ms = self.now_ms;
                    replica.state = ReplicaState::Missing { since_ms };
                    repair_cause = Some(copy.cause);
                }
            }
        }

        let Some(cause) = repair_cause else {
            return Ok(());
        };
        self.drop_stale_replicas(&mut row)?;
        self.put_unit(unit_id, Some(&old_row), row, cause)
    }

    /// Recomputes the repair plans of `units`. After a change of the nodes, the leader goes through
    /// all records in this way, and `scan` stores how far it has got.
    pub fn replan_units(
        &mut self,
        units: &[ClassUnit],
        scan: Option<&ScanRow>,
    ) -> Result<Reply, CommandError> {
        if let Some(refusal) = refuse_too_many_units(units.len()) {
            return Ok(refusal);
        }
        for &unit_id in units {
            let Some(old_row) = self.unit(unit_id)? else {
                continue;
            };
            let mut row = old_row.clone();
            self.drop_stale_replicas(&mut row)?;
            self.put_unit(unit_id, Some(&old_row), row, RepairCause::Nodes)?;
        }
        if let Some(scan) = scan {
            self.put(Table::Cluster, keys::PLACEMENT_SCAN, scan)?;
            if scan.is_complete(self.cluster.epoch) && self.has_level(SCALE_LEVEL)? {
                let no_nodes = BTreeSet::<NodeId>::new();
                self.put(Table::Cluster, keys::CHANGED_NODES, &no_nodes)?;
            }
        }
        Ok(Reply::Done)
    }

    /// Records a replica of `file` for each node that has confirmed it in `responses`. Ignores a
    /// response whose incarnation (disk id) is not that of the node's current disk.
    pub(crate) fn record_replicas(
        &mut self,
        file: &mut ShardRow,
        responses: &[(NodeId, Incarnation)],
    ) -> Result<(), CommandError> {
        for (node, incarnation) in self.counting(responses)? {
            let held_replica = held_replica(node, incarnation);
            match file.replicas.iter_mut().find(|copy| copy.node == node) {
                Some(replica) => *replica = held_replica,
                None => file.replicas.push(held_replica),
            }
        }
        Ok(())
    }

    /// Removes bad replicas and those on lost disks from the record, if enough good replicas exist.
    /// Afterwards the record no longer refers to the lost disks.
    pub(crate) fn drop_stale_replicas(&mut self, row: &mut UnitRow) -> Result<(), CommandError> {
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

fn held_replica(node: NodeId, incarnation: Incarnation) -> Replica {
    Replica {
        node,
        incarnation,
        state: ReplicaState::Held,
    }
}

pub(crate) fn refuse_too_many_units(units: usize) -> Option<Reply> {
    (units > MAX_UNITS).then(|| {
        Reply::Refused(format!(
            "{units} chunks and stripes in one command; at most {MAX_UNITS} are allowed"
        ))
    })
}
