//! Reads the tails of the log (`api::tail`), and decides whether they prove a recovery complete.
//!
//! The leader sends each marker to the recipients of the one before. So if all recipients of the
//! newest marker respond, there is no later one, and its holders have each acknowledged change.

use std::collections::BTreeMap;

use api::tail::{Marker, MarkerId, TailContents, TailRecord};
use bootstrap::BackupKey;
use bootstrap::backup_key::PieceId;
use domain::backup::{LogContent, LoggedEntry};
use domain::{Incarnation, codec};

/// The tails of all disks that respond. Each has at most `MAX_TAIL_BYTES`, and usually two exist.
#[derive(Default)]
pub(crate) struct Tails {
    markers: BTreeMap<Incarnation, Marker>,
    records: Vec<TailRecord>,
    cluster_id: u128,
}

/// The entries that the tails have of one generation, each with the time of its record.
#[derive(Default)]
pub(crate) struct Entries {
    by_index: BTreeMap<u64, (LoggedEntry, u64)>,
    /// The last entry of any record, even if that cannot be used.
    last: u64,
}

impl Tails {
    pub fn add(&mut self, cluster_id: u128, disk: Incarnation, contents: TailContents) {
        self.cluster_id = cluster_id;
        self.markers
            .extend(contents.marker.map(|marker| (disk, marker)));
        self.records.extend(contents.records);
    }

    /// Returns the generation whose tails end with this entry.
    pub fn generation_ending_at(&self, entry: u64) -> Option<u64> {
        let mut ends = Vec::from_iter(self.records.iter().map(|record| record.end.age()));
        ends.sort_by_key(|end| std::cmp::Reverse(*end));
        ends.dedup_by_key(|(generation, _)| *generation);
        Some(ends.into_iter().find(|(_, index)| *index == entry)?.0)
    }

    /// Decodes the records that go beyond entry `after`.
    pub fn entries(&self, (generation, after): (u64, u64), keys: &[BackupKey]) -> Entries {
        let mut entries = Entries::default();
        let mut first_conflict = u64::MAX;
        for record in &self.records {
            if record.end.generation != generation || record.end.index <= after {
                continue;
            }
            entries.last = entries.last.max(record.end.index);
            for entry in self.open(record, keys).unwrap_or_default() {
                if entries.contradict(&entry) {
                    first_conflict = first_conflict.min(entry.index);
                }
                entries
                    .by_index
                    .insert(entry.index, (entry, record.written_ms));
            }
        }
        // Two copies of a data directory have written these. A mixture would be neither history.
        entries.by_index.split_off(&first_conflict);
        entries
    }

    /// Returns the marker which proves that metadata with this last entry has all acknowledged
    /// changes, or else the changes that it may lack.
    pub fn prove(
        &self,
        (generation, index): (u64, u64),
        has_gap: bool,
    ) -> Result<MarkerId, String> {
        let newest = self.markers.values().max_by_key(|marker| marker.id);
        let Some(marker) = newest
            .filter(|marker| marker.id.generation == generation && !marker.holders.is_empty())
        else {
            return Err("the last changes, because the disks had no tail of the log then".into());
        };
        if has_gap || index < marker.acknowledged {
            return Err("the last changes, because the tail of the log is incomplete".into());
        }

        let recipients = marker.recipients.iter();
        let (holders, others): (Vec<_>, Vec<_>) = recipients
            .filter(|(disk, _)| !self.markers.contains_key(disk))
            .partition(|(disk, _)| marker.holders.contains(disk));
        match (holders.first(), others.first()) {
            (Some((_, address)), _) => Err(format!(
                "the last changes, because the tail of the log on {address} cannot be read"
            )),
            (None, Some((_, address))) => Err(format!(
                "only changes that the store accepted while the disks that are left were down. \
                 The absent disk {address} would show whether there are any"
            )),
            (None, None) => Ok(marker.id),
        }
    }

    fn open(&self, record: &TailRecord, keys: &[BackupKey]) -> Option<Vec<LoggedEntry>> {
        let place = PieceId::of_log(self.cluster_id, record.end.generation, record.end.index);
        let content: LogContent = if record.is_encrypted {
            codec::decode(
                &keys
                    .iter()
                    .find_map(|key| key.open(place, &record.content))?,
            )
            .ok()?
        } else {
            codec::decode(&record.content).ok()?
        };
        Some(content.entries)
    }
}

impl Entries {
    /// Returns whether another entry was committed in the place of this one.
    pub fn contradict(&self, entry: &LoggedEntry) -> bool {
        let known = self.by_index.get(&entry.index);
        known.is_some_and(|(known, _)| known != entry)
    }

    /// Takes the entries that follow `index` without a gap. Returns the time of the last one too.
    pub fn take_after(&mut self, index: u64) -> (Vec<LoggedEntry>, Option<u64>) {
        let following = (index + 1..u64::MAX).map_while(|next| self.by_index.remove(&next));
        let (entries, times): (_, Vec<_>) = following.unzip();
        (entries, times.last().copied())
    }

    /// Describes the entries that metadata with this last entry lacks.
    pub fn left_after(&self, index: u64) -> Option<String> {
        (self.last > index).then(|| {
            format!(
                "the tail of the log reaches entry {}, but entry {} is missing or needs another \
                 secret",
                self.last,
                index + 1
            )
        })
    }
}
