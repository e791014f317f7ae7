//! Changes the tables of a backup so that a cluster can continue with them.
//!
//! The nodes have chunks that the backup does not know, and may have deleted chunks that it still
//! lists. So a restore raises the **generation**, the number by which nodes and gateways tell
//! restored metadata from its predecessor. It also puts deletes **on hold** until the records have
//! been compared with the nodes. All leases (the gateways' permissions to commit) end, and the
//! replies that were kept for their retried requests are removed. The contents of unfinished puts,
//! called *bodies under construction*, go to the trash for garbage collection, as when a lease
//! expires.

use std::collections::BTreeMap;

use domain::backup::Succession;
use domain::hold::Hold;
use domain::record::ClusterRow;
use domain::{LogPosition, codec};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::keys;
use crate::machine::{self, CommandError, Machine};
use crate::tables::{StorageError, Table, Tables, TablesMut};
use crate::totals;

/// Maximum number of earlier generations to remember. They serve to judge the metadata backups on
/// the data nodes, and those backups span fewer generations than this.
const MAX_ANCESTORS: usize = 16;

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewGeneration {
    /// The cluster row after the restore.
    pub cluster: ClusterRow,
    /// Number of leases that have ended.
    pub leases: u64,
    /// Number of bodies under construction that went to the trash.
    pub bodies: u64,
}

/// Prepares the tables of a backup. The restore is the log entry at `index`, and it places
/// `hold` on deletes.
///
/// Returns an error if the cluster of the backup was never initialized. The cost grows with the
/// number of leases and their bodies.
pub fn restore(
    tables: &mut dyn TablesMut,
    index: u64,
    hold: Hold,
) -> Result<NewGeneration, StorageError> {
    begin_generation(tables, index, hold).map_err(CommandError::fatal)
}

/// Returns each generation from which these tables descend, with the last log index of that
/// generation which the tables include.
pub fn ancestors(tables: &dyn Tables) -> Result<BTreeMap<u64, u64>, StorageError> {
    Ok(machine::get(tables, Table::Cluster, keys::ANCESTORS)?.unwrap_or_default())
}

/// Records the generation and log index from which the tables were restored. No command reads this
/// row, so it is safe to write even while some coordinators run an older release.
pub fn add_ancestor(
    tables: &mut dyn TablesMut,
    generation: u64,
    index: u64,
) -> Result<(), StorageError> {
    // After a split brain, a recovery records the last log index of both diverged histories under
    // the same generation. Keep the higher index.
    let known = ancestors(&*tables)?.get(&generation).copied().unwrap_or(0);
    insert_by_generation(tables, keys::ANCESTORS, generation, index.max(known))
}

/// Returns the recoveries that have led to these tables, by the generation that each has replaced.
pub fn successions(tables: &dyn Tables) -> Result<BTreeMap<u64, Succession>, StorageError> {
    Ok(machine::get(tables, Table::Cluster, keys::SUCCESSIONS)?.unwrap_or_default())
}

/// Records the recovery that has replaced `generation`. No command reads this row, so it is safe to
/// write even while some coordinators run an older release.
pub fn add_succession(
    tables: &mut dyn TablesMut,
    generation: u64,
    succession: Succession,
) -> Result<(), StorageError> {
    insert_by_generation(tables, keys::SUCCESSIONS, generation, succession)
}

fn insert_by_generation<T: Serialize + DeserializeOwned>(
    tables: &mut dyn TablesMut,
    key: &[u8],
    generation: u64,
    value: T,
) -> Result<(), StorageError> {
    let mut all: BTreeMap<u64, T> =
        machine::get(&*tables, Table::Cluster, key)?.unwrap_or_default();
    all.insert(generation, value);
    if all.len() > MAX_ANCESTORS {
        all.pop_first();
    }
    tables
        .put(Table::Cluster, key, &codec::encode(&all))
        .map(drop)
}

fn begin_generation(
    tables: &mut dyn TablesMut,
    index: u64,
    hold: Hold,
) -> Result<NewGeneration, CommandError> {
    let cluster: Option<ClusterRow> = machine::get(&*tables, Table::Cluster, keys::CLUSTER)?;
    let uninitialized = || {
        StorageError(
            "the backup is of a cluster that was never initialized: there is nothing to restore"
                .into(),
        )
    };

    let cluster = cluster
        .filter(|row| row.cluster_id != 0)
        .ok_or_else(uninitialized)?;
    let totals = totals::totals(&*tables)?;
    let mut machine = Machine::new(tables, LogPosition::new(index, 0), 0, cluster, totals);
    let before = machine.tables.count(Table::Trash)?;
    let leases = machine.tables.scan(Table::Leases, &[], &[], usize::MAX)?;
    for (key, _) in &leases {
        let lease = keys::parse_position(key).ok_or_else(|| machine::damaged_key(Table::Leases))?;
        machine.close_lease(lease)?;
        machine.undo.clear();
    }

    // Two restores of the same backup use different log indexes, so deriving the generation from
    // the index keeps them apart.
    machine.cluster.generation = (machine.cluster.generation + 1).max(index >> 16);
    machine.cluster.hold_deletes = Some(machine.stored_form(hold)?);
    machine.cluster.outdated = None;
    machine.put_cluster()?;
    machine.drop_pins()?;
    // Each node's row and its disk hold the same growing number, the regression counter. A higher
    // value on the disk normally means that the metadata is outdated. After a restore that is
    // expected, so adopt the disks' values.
    for (id, mut row) in machine.nodes()?.to_vec() {
        row.regression_counter.adopt = true;
        machine.put(Table::Nodes, &keys::node(id), &row)?;
    }

    let bodies = machine.tables.count(Table::Trash)? - before;
    Ok(NewGeneration {
        cluster: machine.cluster,
        leases: leases.len() as u64,
        bodies,
    })
}
