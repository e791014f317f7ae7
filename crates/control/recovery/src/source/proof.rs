//! Decides whether the disks prove that recovered metadata has every acknowledged change.
//!
//! A sole Raft voter acknowledges a change only after one of two *replica disks* has a copy of its
//! log entry. A *replica set record* (`api::log_replica::ReplicaSetRecord`) names these disks. It
//! also names its *recipients*, the disks that store the record itself. The leader sends each new
//! record to the recipients of the previous one. So if all recipients of the newest known record
//! respond, no later record exists, and its replica disks together have every acknowledged change.
//!
//! That argument assumes that no disk has forgotten anything. So the record only counts if the
//! replicas are undamaged, and if the regression counters (`domain::registry::RegressionCounter`)
//! show that no disk was set back to a snapshot. The leader advances such a counter on each disk
//! and in the metadata, once in each *round*. Whenever the proof fails, the result is a
//! [`PossibleLoss`].
//!
//! **Limit:** the counters advance every ten seconds. A regression by less than about 30 s can go
//! unnoticed, and so does a regression of all disks together.

use api::chunk_store::NodeIdentity;
use api::log_replica::{ReplicaSetId, ReplicaSetRecord};
use domain::NodeId;
use domain::member::{Address, DiskNames};
use domain::registry::{NodeRow, RegressionCounter};

use crate::source::log_replicas::{LogReplica, LogReplicas};

/// Maximum normal lag between the regression counters of two disks. The leader advances all
/// counters at the same pace, but not at the same moment, so one disk can be a round behind. A
/// larger lag shows that the disk was down or was set back.
const MAX_COUNTER_LAG: u64 = 1;

/// The changes that recovered metadata may lack. [`Self::describe`] explains each case.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs)]
pub enum PossibleLoss {
    NoReplica,
    ReplicaGap,
    AbsentReplica(Address),
    DamagedReplica(Address),
    AbsentRecipient(Address),
    AbsentServer(String),
    Regressed(Address),
    OtherMetadata(Address),
    OutdatedDataDir,
    OtherHistory,
    LossAccepted,
    NotInSavedChanges(String),
    ChosenEntry(u64),
}

impl PossibleLoss {
    /// Returns the words that follow "may lack".
    pub fn describe(&self, names: &DiskNames) -> String {
        match self {
            Self::NoReplica => {
                "the last changes, because the disks had no replica of the log at that time".into()
            }
            Self::ReplicaGap => {
                "the last changes, because the replicas of the log are incomplete".into()
            }
            Self::AbsentReplica(disk) => format!(
                "the last changes, because the log replica on {} cannot be read",
                names.name(disk)
            ),
            Self::DamagedReplica(disk) => format!(
                "the last changes, because the end of the log replica on {} is damaged",
                names.name(disk)
            ),
            Self::AbsentRecipient(disk) => format!(
                "only changes that the store accepted while the disks that are left were down. The \
                 absent disk {} would show whether there are any",
                names.name(disk)
            ),
            Self::AbsentServer(server) => format!(
                "only changes that {server} accepted while the disks that are left were down"
            ),
            Self::Regressed(disk) => format!(
                "the last changes, because the disk {} may have been set back to an earlier state",
                names.name(disk)
            ),
            Self::OtherMetadata(disk) => format!(
                "the changes of other metadata, with which the disk {} was used",
                names.name(disk)
            ),
            Self::OutdatedDataDir => {
                "the changes that the outdated data directory has accepted".into()
            }
            Self::OtherHistory => {
                "the changes of the other history, because a rollback has split the log in two"
                    .into()
            }
            Self::LossAccepted => {
                "the changes whose loss you accepted by moving lost-changes.kvfs away".into()
            }
            Self::NotInSavedChanges(server) => {
                format!("the last changes before the rollback, if they had not reached {server}")
            }
            Self::ChosenEntry(index) => format!("all changes after entry {index}"),
        }
    }
}

/// The metadata to prove complete.
pub(crate) struct RecoveredMetadata<'a> {
    /// The generation, which changes with each restore, and the index of its last entry.
    pub end: (u64, u64),
    /// Whether the disks have later entries that could not be applied.
    pub has_gap: bool,
    /// The data nodes in this metadata, with the regression counter that each had at that entry.
    pub nodes: &'a [(NodeId, NodeRow)],
}

/// Returns the replica set record which proves that no acknowledged change is missing.
pub(crate) fn prove(
    log_replicas: &LogReplicas,
    recovered: &RecoveredMetadata<'_>,
) -> Result<ReplicaSetId, PossibleLoss> {
    let (generation, index) = recovered.end;
    let record = newest_record(log_replicas)
        .filter(|record| record.id.generation == generation && !record.replica_disks.is_empty())
        .ok_or(PossibleLoss::NoReplica)?;
    if recovered.has_gap || index < record.unreplicated_until {
        return Err(PossibleLoss::ReplicaGap);
    }

    let advances = log_replicas
        .disks
        .values()
        .filter_map(|disk| recovered.counter_advances(&disk.header));
    let max_advances = advances.max().unwrap_or(0);
    for (address, disk) in &log_replicas.disks {
        check_disk(address, disk, record, recovered, max_advances)?;
    }

    let mut absent_recipients = Vec::from_iter(&record.recipients);
    absent_recipients.retain(|(id, _)| {
        let mut disks = log_replicas.disks.values();
        !disks.any(|disk| disk.header.incarnation == *id && disk.replica_set.is_some())
    });
    if let Some((_, address)) = absent_recipients
        .iter()
        .find(|(id, _)| record.replica_disks.contains(id))
    {
        return Err(PossibleLoss::AbsentReplica(Address::decode(address)));
    }
    match absent_recipients.first() {
        Some((_, address)) => Err(PossibleLoss::AbsentRecipient(Address::decode(address))),
        None => Ok(record.id),
    }
}

/// Returns the names of the replica disks in the newest record.
pub(crate) fn replica_disks(log_replicas: &LogReplicas) -> impl Iterator<Item = &String> {
    let replica_disks = newest_record(log_replicas).map_or(&[][..], |record| &record.replica_disks);
    let disks = log_replicas.disks.iter();
    disks
        .filter(move |(_, disk)| replica_disks.contains(&disk.header.incarnation))
        .map(|(name, _)| name)
}

fn newest_record(log_replicas: &LogReplicas) -> Option<&ReplicaSetRecord> {
    let records = log_replicas
        .disks
        .values()
        .filter_map(|disk| disk.replica_set.as_ref());
    records.max_by_key(|record| record.id)
}

/// Fails if one disk gives a reason to distrust `record`. `max_advances` says how far the
/// regression counter of any disk has advanced since the recovered metadata.
fn check_disk(
    address: &str,
    disk: &LogReplica,
    record: &ReplicaSetRecord,
    recovered: &RecoveredMetadata<'_>,
    max_advances: u64,
) -> Result<(), PossibleLoss> {
    let header = &disk.header;
    if header.generation > record.id.generation {
        return Err(PossibleLoss::OtherMetadata(Address::decode(address)));
    }
    if !record
        .recipients
        .iter()
        .any(|(id, _)| *id == header.incarnation)
    {
        // The leader that wrote `record` has never reached this disk. If another leader has used
        // the disk since the recovered metadata, newer metadata exists elsewhere.
        let is_of_other_leader = disk.replica_set.as_ref().is_some_and(|disk_record| {
            disk_record.id.term != record.id.term
                || (disk_record.id == record.id && disk_record != record)
        });
        if is_of_other_leader && recovered.counter_advances(header) > Some(0) {
            return Err(PossibleLoss::OtherMetadata(Address::decode(address)));
        }
        return Ok(());
    }

    let is_replica = record.replica_disks.contains(&header.incarnation);
    // A replica disk always keeps its newest log record, so a replica disk without any record has
    // lost files.
    if is_replica && (disk.has_damaged_end || disk.records.is_empty()) {
        // The second replica cannot make up for this. A change is acknowledged as soon as the
        // faster replica has it, so the damaged replica may have had the only copy.
        return Err(PossibleLoss::DamagedReplica(Address::decode(address)));
    }
    let Some(row) = recovered.row(header) else {
        return Ok(());
    };
    let is_older_than_metadata =
        header.boot < row.boot || header.regression_counter < row.regression_counter.before;
    // An idle store backs up its counters only every few minutes, so `is_older_than_metadata`
    // misses a regression to a moment after that backup. Detect such a regression by comparing with
    // the other disks, whose counters have advanced further.
    let disk_advances =
        RegressionCounter::rounds_between(row.regression_counter.before, header.regression_counter);
    if is_older_than_metadata || (is_replica && max_advances > disk_advances + MAX_COUNTER_LAG) {
        return Err(PossibleLoss::Regressed(Address::decode(address)));
    }
    Ok(())
}

impl RecoveredMetadata<'_> {
    fn row(&self, header: &NodeIdentity) -> Option<&NodeRow> {
        let (_, row) = self.nodes.iter().find(|(id, _)| *id == header.node)?;
        let incarnation = row.incarnation.or(row.lost.map(|loss| loss.was));
        (incarnation == Some(header.incarnation)).then_some(row)
    }

    /// Returns how often the regression counter of a disk has advanced since this metadata. `None`
    /// if the metadata does not know that counter yet, as after a restore.
    fn counter_advances(&self, header: &NodeIdentity) -> Option<u64> {
        let recorded_counter = self.row(header)?.regression_counter;
        (!recorded_counter.adopt).then(|| {
            RegressionCounter::rounds_between(recorded_counter.last, header.regression_counter)
        })
    }
}
