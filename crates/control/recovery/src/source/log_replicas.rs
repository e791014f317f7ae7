//! Reads the log replicas on the data disks (`api::log_replica`), and joins their entries.
//!
//! A store with only one Raft voter copies the log entries since its last metadata backup to data
//! disks. Such a copy is a *log replica*. It consists of *records*, each with some entries of one
//! *generation* of the metadata. Every restore starts a new generation.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use api::chunk_store::NodeIdentity;
use api::log_replica::{LogEntryFingerprint, LogReplicaRecord, ReplicaSetRecord};
use bootstrap::BackupKey;
use bootstrap::backup_key::BackupSegmentId;
use domain::backup::{LogContent, LoggedEntry};
use domain::codec;

use crate::source::divergence::Divergence;

/// The log replicas of all disks that respond, by the names of those disks. Each has at most
/// `MAX_LOG_REPLICA_BYTES`, and usually only two disks have any records.
#[derive(Default)]
pub(crate) struct LogReplicas {
    pub disks: BTreeMap<String, LogReplica>,
}

/// What one disk knows about the newest part of the log.
pub(crate) struct LogReplica {
    pub header: NodeIdentity,
    /// This disk's copy of the record that names the disks which store the log replicas.
    pub replica_set: Option<ReplicaSetRecord>,
    pub records: Vec<LogReplicaRecord>,
    /// Whether the bytes after the last record are damaged, so that later records may be lost.
    pub has_damaged_end: bool,
}

/// The entries of one generation that the replicas have, each with the time of its record.
#[derive(Default)]
pub(crate) struct ReplicaEntries {
    by_index: BTreeMap<u64, (LoggedEntry, u64)>,
    /// The last entry of any record, even if that record cannot be used.
    last_index: u64,
}

impl LogReplicas {
    /// Returns the generation whose replicas end with this entry.
    pub fn generation_ending_at(&self, entry: u64) -> Option<u64> {
        let records = self.disks.values().flat_map(|disk| &disk.records);
        let mut ends = Vec::from_iter(records.map(|record| record.last_entry.position()));
        ends.sort_by_key(|end| Reverse(*end));
        ends.dedup_by_key(|(generation, _)| *generation);
        Some(ends.into_iter().find(|(_, index)| *index == entry)?.0)
    }

    /// Decodes the records that go beyond entry `after`.
    ///
    /// After a regression, the disks can have two logs that contradict each other, and mixing their
    /// entries would give a log that never existed. So this leaves out the disks that `divergence`
    /// names, and adds each disk that contradicts a longer replica to `divergence`.
    pub fn entries(
        &self,
        after: (u64, u64),
        keys: &[BackupKey],
        divergence: &mut Divergence,
    ) -> ReplicaEntries {
        let mut disks = Vec::from_iter(&self.disks);
        disks.retain(|(name, _)| !divergence.diverged_disks.contains(*name));
        disks.sort_by_key(|(_, disk)| Reverse(disk.end().map(|end| end.position())));

        let mut merged_entries = ReplicaEntries::default();
        for (name, disk) in disks {
            let disk_entries = disk.entries(after, keys);
            if disk_entries
                .by_index
                .values()
                .any(|(entry, _)| merged_entries.conflicts_with(entry))
            {
                divergence.diverged_disks.insert(name.clone());
            } else {
                merged_entries.last_index = merged_entries.last_index.max(disk_entries.last_index);
                merged_entries.by_index.extend(disk_entries.by_index);
            }
        }
        merged_entries
    }
}

impl LogReplica {
    /// Returns its newest entry.
    pub fn end(&self) -> Option<LogEntryFingerprint> {
        self.records
            .iter()
            .map(|record| record.last_entry)
            .max_by_key(LogEntryFingerprint::position)
    }

    /// Returns its entry at this generation and index, if it has that entry.
    pub fn entry_at(
        &self,
        (generation, index): (u64, u64),
        keys: &[BackupKey],
    ) -> Option<LogEntryFingerprint> {
        let covers_index = |record: &&LogReplicaRecord| {
            record.last_entry.generation == generation && record.last_entry.index >= index
        };
        let record = self
            .records
            .iter()
            .filter(covers_index)
            .min_by_key(|record| record.last_entry.index)?;
        let entries = self.decode_record(record, keys)?;
        let entry = entries.iter().find(|entry| entry.index == index)?;
        Some(LogEntryFingerprint::of(generation, entry))
    }

    fn entries(&self, (generation, after): (u64, u64), keys: &[BackupKey]) -> ReplicaEntries {
        let mut entries = ReplicaEntries::default();
        let mut first_conflict = u64::MAX;
        for record in &self.records {
            if record.last_entry.generation != generation || record.last_entry.index <= after {
                continue;
            }
            entries.last_index = entries.last_index.max(record.last_entry.index);
            for entry in self.decode_record(record, keys).unwrap_or_default() {
                if entries.conflicts_with(&entry) {
                    first_conflict = first_conflict.min(entry.index);
                }
                entries
                    .by_index
                    .insert(entry.index, (entry, record.written_ms));
            }
        }
        // Two copies of a coordinator have written different entries to this disk. Keep what they
        // have in common.
        entries.by_index.split_off(&first_conflict);
        entries
    }

    fn decode_record(
        &self,
        record: &LogReplicaRecord,
        keys: &[BackupKey],
    ) -> Option<Vec<LoggedEntry>> {
        let LogEntryFingerprint {
            generation, index, ..
        } = record.last_entry;
        let content: LogContent = if record.is_encrypted {
            let segment_id = BackupSegmentId::of_log(self.header.cluster_id, generation, index);
            let plain = keys
                .iter()
                .find_map(|key| key.open(segment_id, &record.content))?;
            codec::decode(&plain).ok()?
        } else {
            codec::decode(&record.content).ok()?
        };
        Some(content.entries)
    }
}

impl ReplicaEntries {
    /// Returns whether these entries include a different entry at the index of `entry`.
    pub fn conflicts_with(&self, entry: &LoggedEntry) -> bool {
        let stored_entry = self.by_index.get(&entry.index);
        stored_entry.is_some_and(|(stored_entry, _)| stored_entry != entry)
    }

    /// Takes the entries that follow `index` without a gap. Returns the time of the last one too.
    pub fn take_after(&mut self, index: u64) -> (Vec<LoggedEntry>, Option<u64>) {
        let following = (index + 1..u64::MAX).map_while(|next| self.by_index.remove(&next));
        let (entries, times): (_, Vec<_>) = following.unzip();
        (entries, times.last().copied())
    }

    /// Describes the entries after `index` that could not be applied. Returns `None` if the
    /// replicas have no later entries.
    pub fn describe_unapplied(&self, index: u64) -> Option<String> {
        (self.last_index > index).then(|| {
            format!(
                "the log replicas reach entry {}, but entry {} is damaged, is missing, or needs \
                 another secret",
                self.last_index,
                index + 1
            )
        })
    }
}
