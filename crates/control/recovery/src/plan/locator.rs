//! Finds the files of chunks and stripes on the disks, with one question for each file, however
//! many disks there are.
//!
//! The [`FileLocator`] is a compact index over the lists of all disks. It only says which disk to
//! ask, and a file counts as present once that disk has confirmed it. So the result equals that of
//! asking every disk about every file, and does not depend on where the metadata expects a file.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::{ChunkError, ChunkStore};
use domain::ChunkId;
use domain::record::UnitRow;
use futures_util::future::try_join_all;

use crate::{Result, error_context};

/// Maximum number of ids that `ChunkStore::tokens` takes.
const MAX_IDS_PER_REQUEST: usize = 4096;

/// Says which disk has listed a file. It takes four bytes for each file.
pub(crate) struct FileLocator<'a> {
    disks: &'a [Arc<dyn ChunkStore>],
    /// The sorted entries of the files whose ids begin with the same two bytes. An entry consists
    /// of the next four bytes of the id, with the number of the disk in place of the last bits.
    groups: Vec<Vec<u32>>,
    /// The bits of an entry that have the number of the disk.
    disk_mask: u32,
}

impl<'a> FileLocator<'a> {
    /// Creates an index without files. Call [`Self::list`] for all first bytes to fill it.
    pub fn new(disks: &'a [Arc<dyn ChunkStore>]) -> Self {
        Self {
            disks,
            groups: vec![Vec::new(); 1 << 16],
            disk_mask: (disks.len().next_power_of_two() - 1) as u32,
        }
    }

    /// Adds the files of all disks whose ids begin with the byte `first_byte`. Returns their ids in
    /// order, each only once.
    pub async fn list(&mut self, first_byte: u8) -> Result<Vec<ChunkId>> {
        let mut lists = Vec::new();
        for disk in self.disks {
            lists.push(list_disk(&**disk, first_byte));
        }
        let lists = try_join_all(lists).await?;
        let mut files = Vec::with_capacity(lists.iter().map(Vec::len).sum());
        for (disk, ids) in (0_u32..).zip(lists) {
            files.extend(ids.into_iter().map(|id| (id, disk)));
        }
        // The stable sort only has to merge the lists, which are sorted.
        files.sort();
        files.dedup_by_key(|(id, _)| *id);

        for group in files.chunk_by(|a, b| group_of(&a.0) == group_of(&b.0)) {
            let entries = group.iter().map(|(id, disk)| self.fingerprint(id) | disk);
            let mut entries = Vec::from_iter(entries);
            entries.sort_unstable();
            self.groups[group_of(&group[0].0)] = entries;
        }
        Ok(files.into_iter().map(|(id, _)| id).collect())
    }

    /// Returns for each chunk or stripe how many of its files the disks have. It may stop counting
    /// at the number that is needed to read the data.
    pub async fn count_files(&self, rows: &[&UnitRow]) -> Result<Vec<usize>> {
        let mut ids_by_disk = vec![Vec::new(); self.disks.len()];
        let mut counts = Vec::with_capacity(rows.len());
        for row in rows {
            let listed = row.files.iter();
            let listed = listed.filter_map(|file| Some((self.disk_of(&file.id)?, file.id)));
            let mut count = 0;
            for (disk, id) in listed.take(row.data()) {
                ids_by_disk[disk].push(id);
                count += 1;
            }
            counts.push(count);
        }

        let mut requests = Vec::new();
        for (disk, ids) in self.disks.iter().zip(&ids_by_disk) {
            requests.push(absent_from(&**disk, ids));
        }
        let unconfirmed = BTreeSet::from_iter(try_join_all(requests).await?.into_iter().flatten());
        if unconfirmed.is_empty() {
            return Ok(counts);
        }

        // A denial is rare: the file has vanished or moved since the listing, or another id has the
        // same fingerprint. Ask all disks about the files of such a chunk or stripe.
        let has_unconfirmed_file =
            |row: &UnitRow| row.files.iter().any(|file| unconfirmed.contains(&file.id));
        let mut to_search = BTreeSet::new();
        for row in rows {
            if has_unconfirmed_file(row) {
                to_search.extend(row.files.iter().map(|file| file.id));
            }
        }
        let absent = self.absent_from_all(to_search).await?;
        for (row, count) in rows.iter().zip(&mut counts) {
            if has_unconfirmed_file(row) {
                let present = row.files.iter().filter(|file| !absent.contains(&file.id));
                *count = present.count();
            }
        }
        Ok(counts)
    }

    /// Returns those of `ids` that no disk has.
    async fn absent_from_all(&self, mut ids: BTreeSet<ChunkId>) -> Result<BTreeSet<ChunkId>> {
        let all = Vec::from_iter(ids.iter().copied());
        let mut requests = Vec::new();
        for disk in self.disks {
            requests.push(absent_from(&**disk, &all));
        }
        for absent in try_join_all(requests).await? {
            ids.retain(|id| absent.contains(id));
        }
        Ok(ids)
    }

    /// Returns a disk that has probably listed this file. `None` means that no disk has listed it.
    fn disk_of(&self, id: &ChunkId) -> Option<usize> {
        let entries = &self.groups[group_of(id)];
        let wanted_fingerprint = self.fingerprint(id);
        let entry = *entries.get(entries.partition_point(|entry| *entry < wanted_fingerprint))?;
        (entry & !self.disk_mask == wanted_fingerprint).then_some((entry & self.disk_mask) as usize)
    }

    fn fingerprint(&self, id: &ChunkId) -> u32 {
        let [_, _, a, b, c, d, ..] = *id.as_bytes();
        u32::from_be_bytes([a, b, c, d]) & !self.disk_mask
    }
}

fn group_of(id: &ChunkId) -> usize {
    let [a, b, ..] = *id.as_bytes();
    u16::from_be_bytes([a, b]).into()
}

/// Returns the ids on a disk that begin with the byte `first_byte`.
///
/// After its start, a large disk uses these requests to read the lengths of its segments. So the
/// request is repeated without a pause, as long as the disk makes progress.
async fn list_disk(disk: &dyn ChunkStore, first_byte: u8) -> Result<Vec<ChunkId>> {
    let mut last_progress = None;
    loop {
        let listed = disk.merkle_bucket(first_byte).await;
        if !has_advanced(listed.as_ref().err(), &mut last_progress) {
            return listed.map_err(error_context("listing the chunks"));
        }
    }
}

/// Returns whether `error` says that a starting disk has moved on from `last_progress`, and updates
/// that.
pub(crate) fn has_advanced(
    error: Option<&ChunkError>,
    last_progress: &mut Option<(u64, u64)>,
) -> bool {
    let Some(ChunkError::Starting { progress }) = error else {
        return false;
    };
    let current_progress = (progress.done, progress.total);
    last_progress.replace(current_progress) != Some(current_progress)
}

/// Returns those of `ids` that this disk does not have.
async fn absent_from(disk: &dyn ChunkStore, ids: &[ChunkId]) -> Result<BTreeSet<ChunkId>> {
    let mut absent = BTreeSet::new();
    for ids in ids.chunks(MAX_IDS_PER_REQUEST) {
        let present = disk
            .tokens(ids)
            .await
            .map_err(error_context("looking for the chunks"))?;
        let present = Vec::from_iter(present.into_iter().map(|(id, _)| id));
        if present != ids {
            let present = BTreeSet::from_iter(present);
            absent.extend(ids.iter().filter(|id| !present.contains(*id)).copied());
        }
    }
    Ok(absent)
}
