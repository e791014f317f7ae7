//! Tells the histories on the disks apart, and limits the backups to one of them.
//!
//! If a server is set back to an old snapshot and accepts new changes, the log splits into two
//! *histories*. A disk can have a part of either, in its backup or in its *log replica*, a copy of
//! the entries since that backup.

use std::collections::{BTreeMap, BTreeSet};

use api::log_replica::LogEntryFingerprint;
use bootstrap::BackupKey;

use super::{Backups, merge_backup_lists};
use crate::Result;
use crate::source::divergence::{Divergence, SampleOrigin};

impl Backups<'_> {
    /// Collects entries that identify each disk's history: the last entry of its backup, the last
    /// entry of its log replica, and the replica's entry at `backup_end`. `backup_end` is the
    /// generation and index at which the chosen backup ends, and from which the log replicas will
    /// be applied.
    pub(crate) async fn collect_fingerprints(
        &self,
        backup_end: (u64, u64),
        keys: &[BackupKey],
    ) -> Divergence {
        let mut divergence = Divergence::default();
        if let Some(change) = self.survivor_last_change {
            divergence.add_sample(SampleOrigin::Survivor, change);
        }
        for (name, replica) in &self.log_replicas.disks {
            for sample in [replica.end(), replica.entry_at(backup_end, keys)]
                .into_iter()
                .flatten()
            {
                divergence.add_sample(SampleOrigin::Disk(name.clone()), sample);
            }
        }

        // Most disks list the same last chunk of the backed-up log, so read each such chunk only
        // once.
        let mut last_entry_by_segment = BTreeMap::new();
        for (name, list) in &self.lists {
            // Skip the storage of `kvfs backup` at another site. It is not a disk, and has only one
            // history.
            if !self.log_replicas.disks.contains_key(name) {
                continue;
            }
            let Some(backup) = list
                .iter()
                .max_by_key(|backup| backup.state_after_replay().position())
            else {
                continue;
            };
            let Some(segment) = backup.log.first() else {
                continue;
            };
            let end = match last_entry_by_segment.get(&segment.chunk.id) {
                Some(end) => *end,
                None => {
                    // Ignore an unreadable segment. A disk that was unreachable can list a segment
                    // which has been deleted since.
                    let content = self.content(backup, segment, keys).await.ok();
                    let last = content.and_then(|mut content| content.entries.pop());
                    last.map(|entry| LogEntryFingerprint::of(segment.generation, &entry))
                }
            };
            last_entry_by_segment.insert(segment.chunk.id, end);
            if let Some(end) = end {
                divergence.add_sample(SampleOrigin::Disk(name.clone()), end);
            }
        }
        divergence
    }

    /// Returns the index of the newest entry that any of these disks has.
    pub(crate) fn last_entry_on(&self, disks: &BTreeSet<String>) -> Option<u64> {
        let lists = disks.iter().filter_map(|name| self.lists.get(name));
        let backup_ends = lists
            .flatten()
            .map(|backup| backup.state_after_replay().position());
        let replica_ends = disks
            .iter()
            .filter_map(|name| self.log_replicas.disks.get(name)?.end());
        let (_, index) = backup_ends
            .chain(replica_ends.map(|end| end.position()))
            .max()?;
        Some(index)
    }

    /// Forgets the lists of backups and the log replicas of the disks for which `is_kept` is false.
    /// Those disks still provide chunks, because the two histories share the backups from before
    /// their split.
    pub(crate) fn keep_history_of(&mut self, is_kept: impl Fn(&str) -> bool) -> Result<()> {
        self.lists.retain(|name, _| is_kept(name));
        self.backups = merge_backup_lists(&self.lists)?;
        for (name, replica) in &mut self.log_replicas.disks {
            if !is_kept(name) {
                replica.records.clear();
            }
        }
        Ok(())
    }
}
