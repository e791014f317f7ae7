//! Reads and writes the chunks in a backup target.
//!
//! The chunks are in files called *packs*. A pack has one encrypted *record* for each chunk, and
//! ends with an index of them. A *chunk list* is a chunk with the ids of the chunks that a restore
//! point needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use admin_api::recovery::offsite::{BATCH_BYTES, BATCH_CHUNKS, Chunk};
use anyhow::Result;
use async_trait::async_trait;
use bytes::Bytes;
use datapath::compute;
use domain::ChunkId;
use futures_util::future::join_all;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use platform::sync::Mutex;

use crate::cache::{Cache, MAX_ENTRY_BYTES};
use crate::context::Context;
use crate::format::{
    self, CHUNK_AAD, FileName, MAX_PACK_BYTES, MAX_PACK_CHUNKS, PACK_BYTES, PACKS_FOLDER,
    PackWriter, RECORD_OVERHEAD,
};
use crate::index::{ChunkLocation, Entry, Index};
use crate::keys::TargetKey;

/// Size of the cache for chunk lists, which are read by a check and again by the pruning after it.
const CACHED_LIST_BYTES: usize = 16 << 20;

/// The smallest range that a disk can lose.
const SECTOR_BYTES: u64 = 512;

/// Number of concurrent small requests to the target.
pub const CONCURRENT_SMALL_READS: usize = 8;

/// Number of bytes that are read from the end of a pack, in the hope that they contain its whole
/// index.
const TAIL_BYTES: u64 = 16 << 10;

/// Maximum length of a read that fetches several records of a pack at once.
const MAX_READ_BYTES: u32 = 9 << 20;

/// Maximum gap between two records in one read. Reading a longer gap would cost more than another
/// request.
const MAX_GAP_BYTES: u32 = 256 << 10;

pub struct Pack {
    pub name: FileName,
    pub size: u64,
    /// Number of its chunks that are in the index.
    pub chunks: usize,
    /// The time of the check record that has marked the pack for deletion.
    pub marked_for_deletion_ms: Option<u64>,
    /// Whether the pack's index could be read. If not, the pack may contain unknown chunks.
    pub has_index: bool,
    pub is_damaged: bool,
}

/// A pack in the target that is not in the index yet.
pub struct WrittenPack {
    pub name: FileName,
    pub size: u64,
    pub chunks: Vec<Chunk>,
}

/// Reads and writes pack files, without the index of all chunks.
#[derive(Clone)]
pub struct PackFiles {
    pub context: Context,
    pub key: TargetKey,
    cache: Option<Arc<Cache>>,
    /// The paths of the packs that have failed a read. A failed read is normally retried after a
    /// pause, and later reads of these packs skip that pause.
    known_faults: Arc<Mutex<BTreeMap<String, PackFault>>>,
}

#[derive(Clone, Copy)]
enum PackFault {
    Damaged,
    Deleted,
}

/// Why a chunk of the metadata could not be read.
pub enum ReadFailure {
    /// No pack has this chunk intact.
    Missing(ChunkId),
    /// The target has failed, which says nothing about the chunk.
    Target(anyhow::Error),
}

/// The result of [`Packs::update`].
pub enum IndexUpdate {
    /// Each marked chunk that was in a usable pack still is in one.
    NeededChunksIntact,
    NeededChunksAtRisk,
    /// The temporary index could not be rewritten, so the packs must be loaded again.
    Failed,
}

/// What the reads so far have found.
#[derive(Default)]
struct ReadFindings {
    /// The positions of the packs in which a record could not be read.
    suspects: BTreeSet<usize>,
    failure: Option<ReadFailure>,
    lists: BTreeMap<ChunkId, Bytes>,
    list_bytes: usize,
}

/// All packs of a target.
pub struct Packs {
    pub files: PackFiles,
    pub all: Vec<Pack>,
    pub index: Index,
    /// Whether `index` covers all packs, and not only those that this process has written.
    pub is_indexed: bool,
    findings: Mutex<ReadFindings>,
    marks_used_chunks: AtomicBool,
}

impl Pack {
    /// Returns whether a new restore point may rely on this pack.
    pub fn is_usable(&self) -> bool {
        self.marked_for_deletion_ms.is_none() && !self.is_damaged
    }
}

impl PackFiles {
    pub fn new(context: Context, key: TargetKey, cache: Option<Arc<Cache>>) -> Self {
        Self {
            context,
            key,
            cache,
            known_faults: Arc::default(),
        }
    }

    /// Writes a pack with those of the `planned` chunks that arrive. `None` if none does.
    pub async fn write(
        &self,
        number: u64,
        planned: &[Chunk],
        batches: impl Stream<Item = Result<Vec<(ChunkId, Bytes)>>>,
    ) -> Result<Option<WrittenPack>> {
        let name = FileName {
            number,
            random: self.context.entropy.u128(),
        };
        let mut writer = PackWriter::new(self.key.cipher(&name.path(PACKS_FOLDER)), planned);
        let mut batches = std::pin::pin!(batches);
        while let Some(batch) = batches.try_next().await? {
            batch.iter().for_each(|(id, bytes)| writer.push(*id, bytes));
        }
        let (file, chunks) = writer.finish();
        if chunks.is_empty() {
            return Ok(None);
        }
        let size = file.len() as u64;
        self.context
            .target
            .put(&name.path(PACKS_FOLDER), file)
            .await?;
        Ok(Some(WrittenPack { name, size, chunks }))
    }

    async fn index(&self, name: FileName, size: u64) -> Result<Option<Vec<Chunk>>> {
        let path = name.path(PACKS_FOLDER);
        let cipher = self.key.cipher(&path);
        let open = |end: Vec<u8>| cipher.open_index(format::index_offset(size, &end)?, &end);
        let cached = self.cache.as_ref().and_then(|cache| cache.get(&path, size));
        if let Some(chunks) = cached.and_then(open) {
            return Ok(Some(chunks));
        }

        let mut start = size.saturating_sub(TAIL_BYTES);
        let mut tail = self.read(&path, start, size).await?;
        if tail.is_empty() {
            // The unreadable sector may lie before the index. So retry with only the last four
            // bytes, which hold the offset of the index.
            start = size.saturating_sub(4);
            tail = self.read(&path, start, size).await?;
        }
        let Some(offset) = format::index_offset(size, &tail) else {
            return Ok(None);
        };
        let end = match u64::from(offset).checked_sub(start) {
            Some(skipped) => tail.slice(skipped as usize..),
            None => self.read(&path, offset.into(), size).await?,
        };
        let chunks = cipher.open_index(offset, &end);
        if let Some(cache) = self.cache.as_ref().filter(|_| chunks.is_some()) {
            cache.put(&path, size, &end);
        }
        Ok(chunks)
    }

    /// Recovers the chunks of a pack whose index is lost, by reading its records up to the first
    /// damage.
    async fn salvage(&self, name: FileName, size: u64) -> Result<Vec<Chunk>> {
        let path = name.path(PACKS_FOLDER);
        let size = size.min(MAX_PACK_BYTES);
        // One bad sector fails a whole read. So halve the length after each failure, to get
        // everything before that sector.
        let mut file = Vec::new();
        let mut step = size.next_power_of_two().max(SECTOR_BYTES);
        while step >= SECTOR_BYTES {
            let start = file.len() as u64;
            file.extend_from_slice(&self.read(&path, start, size.min(start + step)).await?);
            step /= 2;
        }
        Ok(self.key.cipher(&path).salvage(&file))
    }

    /// Reads a range of a pack. Returns no bytes if the pack is missing, or if the range is
    /// unreadable.
    async fn read(&self, path: &str, start: u64, end: u64) -> Result<Bytes> {
        let failing = self.known_faults.lock().get(path).copied();
        let bytes = match failing {
            _ if start == end => return Ok(Bytes::new()),
            Some(PackFault::Deleted) => None,
            Some(PackFault::Damaged) => self.context.read_without_pause(path, start..end).await?,
            None => self.context.read(path, start..end).await?,
        };
        if bytes.is_none() && failing.is_none() {
            let exists = self
                .context
                .list(PACKS_FOLDER)
                .await?
                .iter()
                .any(|file| file.0 == path);
            let failing = if exists {
                PackFault::Damaged
            } else {
                PackFault::Deleted
            };
            self.known_faults.lock().insert(path.into(), failing);
        }
        Ok(bytes.unwrap_or_default())
    }
}

impl Packs {
    pub fn empty(files: PackFiles) -> Self {
        Self {
            index: Index::new(files.context.clone()),
            is_indexed: true,
            files,
            all: Vec::new(),
            findings: Mutex::default(),
            marks_used_chunks: AtomicBool::new(false),
        }
    }

    /// Reads the index of each pack.
    pub async fn load(
        files: PackFiles,
        marked_for_deletion: &BTreeMap<FileName, u64>,
    ) -> Result<Self> {
        let names = list(&files.context, PACKS_FOLDER).await?;
        let mut packs = Self::empty(files);
        packs.read_indexes(&names).await?;
        packs.index.compact();
        packs.set_marked_for_deletion(marked_for_deletion);
        Ok(packs)
    }

    async fn read_indexes(&mut self, names: &BTreeMap<FileName, u64>) -> Result<()> {
        let (files, old_pack_count) = (self.files.clone(), self.all.len());
        let indexes = stream::iter(names).map(|(name, size)| files.index(*name, *size));
        let mut indexes = indexes
            .buffered(CONCURRENT_SMALL_READS)
            .zip(stream::iter(names));
        while let Some((index, (&name, &size))) = indexes.next().await {
            let (chunks, has_index) = match index? {
                Some(chunks) => (chunks, true),
                None => (files.salvage(name, size).await?, false),
            };
            let pack = self.add(WrittenPack { name, size, chunks });
            pack.has_index = has_index;
            pack.is_damaged = !has_index;
            if !has_index {
                self.mark_suspect(self.all.len() - 1);
            }
            files.context.show_progress(format!(
                "reading the index: {} of {} packs",
                self.all.len() - old_pack_count,
                names.len()
            ));
        }
        Ok(())
    }

    /// Adds the new packs of the target, and removes those that are gone. Of the known packs, only
    /// the damaged ones are read again. The chunks keep their marks in the index.
    pub async fn update(
        &mut self,
        marked_for_deletion: &BTreeMap<FileName, u64>,
    ) -> Result<IndexUpdate> {
        assert!(self.is_indexed, "only a complete index can be updated");
        let mut new_packs = list(&self.files.context, PACKS_FOLDER).await?;
        self.findings = Mutex::default();
        self.files.known_faults = Arc::default();

        let mut removed_positions = BTreeSet::new();
        let mut has_fewer_usable = false;
        for (nth, pack) in self.all.iter_mut().enumerate() {
            let was_usable = pack.is_usable();
            pack.marked_for_deletion_ms = marked_for_deletion.get(&pack.name).copied();
            if !pack.is_damaged && new_packs.get(&pack.name) == Some(&pack.size) {
                new_packs.remove(&pack.name);
            } else {
                pack.is_damaged = true;
                removed_positions.insert(nth);
            }
            has_fewer_usable |= was_usable && !pack.is_usable();
        }
        self.read_indexes(&new_packs).await?;
        self.set_marked_for_deletion(marked_for_deletion);

        // Search before the removal, which also removes the mark of a chunk that has no copy left.
        let mut update = IndexUpdate::NeededChunksIntact;
        if has_fewer_usable {
            self.index.for_each_needed(|copies| {
                if !copies
                    .iter()
                    .any(|copy| self.pack(copy.location).is_usable())
                {
                    update = IndexUpdate::NeededChunksAtRisk;
                }
            })?;
        }
        if !removed_positions.is_empty() {
            let mut positions = Vec::new();
            for (nth, pack) in std::mem::take(&mut self.all).into_iter().enumerate() {
                if removed_positions.contains(&nth) {
                    positions.push(None);
                } else {
                    positions.push(Some(self.all.len() as u32));
                    self.all.push(pack);
                }
            }
            // The suspects are positions, which have just changed.
            self.findings = Mutex::default();
            if self.index.renumber_packs(&positions).is_err() {
                return Ok(IndexUpdate::Failed);
            }
        }
        Ok(update)
    }

    /// Lists the packs without reading their indexes, so that they seem to have no chunks.
    pub async fn unindexed(
        files: PackFiles,
        marked_for_deletion: &BTreeMap<FileName, u64>,
    ) -> Result<Self> {
        let names = list(&files.context, PACKS_FOLDER).await?;
        let mut packs = Self::empty(files);
        packs.is_indexed = false;
        for (name, size) in names {
            let chunks = Vec::new();
            packs.add(WrittenPack { name, size, chunks });
        }
        packs.set_marked_for_deletion(marked_for_deletion);
        Ok(packs)
    }

    /// Returns a checksum of the names and sizes of the packs on which a new restore point may
    /// rely.
    pub fn checksum(&self) -> String {
        let usable = self.all.iter().filter(|pack| pack.is_usable());
        format::packs_checksum(usable.map(|pack| (pack.name, pack.size)))
    }

    /// Updates the times at which packs were marked for deletion.
    pub fn set_marked_for_deletion(&mut self, marked_for_deletion: &BTreeMap<FileName, u64>) {
        for pack in &mut self.all {
            pack.marked_for_deletion_ms = marked_for_deletion.get(&pack.name).copied();
        }
    }

    pub fn total_bytes(&self) -> u64 {
        self.all.iter().map(|pack| pack.size).sum()
    }

    /// Checks that the oldest pack, the newest pack and a random pack still exist. This notices if
    /// the folder was deleted, or if a lifecycle rule of the bucket removes old packs. Listing all
    /// packs in each backup run would cost too much.
    pub async fn sample_exists(&self) -> Result<bool> {
        let context = &self.files.context;
        let usable = Vec::from_iter(self.all.iter().filter(|pack| pack.is_usable()));
        let random = usable.get(context.entropy.u64() as usize % usable.len().max(1));
        for pack in [usable.first(), usable.last(), random]
            .into_iter()
            .flatten()
        {
            if context
                .target
                .find(PACKS_FOLDER, &pack.name.to_string())
                .await?
                .is_empty()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Notes that the pack at this position may be damaged.
    pub fn mark_suspect(&self, nth: usize) {
        self.findings.lock().suspects.insert(nth);
    }

    pub fn suspects(&self) -> BTreeSet<usize> {
        self.findings.lock().suspects.clone()
    }

    /// Returns why [`recovery::Archive::chunk`] has failed since the last call.
    pub fn take_failure(&self) -> Option<ReadFailure> {
        self.findings.lock().failure.take()
    }

    /// Sets whether each chunk that a restore test reads or looks for is marked as needed in the
    /// index. Pruning uses this to find the chunks of a point whose chunk lists are lost.
    pub fn set_marks_used_chunks(&self, marks_used_chunks: bool) {
        self.marks_used_chunks
            .store(marks_used_chunks, Ordering::Relaxed);
    }

    fn mark_used_chunk(&self, id: &ChunkId) -> Result<()> {
        if self.marks_used_chunks.load(Ordering::Relaxed) {
            self.index.mark_needed(id)?;
        }
        Ok(())
    }

    /// Like [`Self::read_any_copy`], for a chunk list that may be needed again soon.
    pub async fn read_list(&self, id: &ChunkId) -> Result<Option<Bytes>> {
        if let Some(list) = self.findings.lock().lists.get(id) {
            return Ok(Some(list.clone()));
        }
        let list = self.read_any_copy(id).await?;
        let mut findings = self.findings.lock();
        if let Some(list) = &list
            && findings.list_bytes + list.len() <= CACHED_LIST_BYTES
        {
            findings.list_bytes += list.len();
            findings.lists.insert(*id, list.clone());
        }
        Ok(list)
    }

    pub fn add(&mut self, WrittenPack { name, size, chunks }: WrittenPack) -> &mut Pack {
        for (id, location) in locations(self.all.len(), &chunks) {
            self.index.insert(id, location);
        }
        self.all.push_mut(Pack {
            name,
            size,
            chunks: chunks.len(),
            marked_for_deletion_ms: None,
            has_index: true,
            is_damaged: false,
        })
    }

    pub fn pack(&self, location: ChunkLocation) -> &Pack {
        &self.all[location.pack as usize]
    }

    /// Returns the newest copy of a chunk in a pack that is neither damaged nor marked for
    /// deletion, or else any copy.
    pub fn find(&self, id: &ChunkId) -> Result<Option<ChunkLocation>> {
        Ok(self.best_copy(&self.index.copies(id)?))
    }

    /// Returns the one of a chunk's copies that [`Self::find`] chooses.
    pub fn best_copy(&self, copies: &[Entry]) -> Option<ChunkLocation> {
        let locations = copies.iter().map(|entry| entry.location);
        locations.max_by_key(|location| self.pack(*location).is_usable())
    }

    pub fn has_usable_copy(&self, id: &ChunkId) -> Result<bool> {
        let best_copy = self.find(id)?;
        Ok(best_copy.is_some_and(|location| self.pack(location).is_usable()))
    }

    /// Returns whether a restore would find a chunk. Reads the chunk only if all its packs are
    /// damaged or marked for deletion.
    pub async fn is_restorable(&self, id: &ChunkId) -> Result<bool> {
        self.mark_used_chunk(id)?;
        Ok(self.has_usable_copy(id)? || self.read_any_copy(id).await?.is_some())
    }

    /// Returns the chunks that can be read, in order. Chunks that lie close together in a pack
    /// share a request.
    pub async fn read(&self, ids: &[ChunkId]) -> Result<Vec<(ChunkId, Bytes)>> {
        let mut located_chunks = Vec::new();
        for id in ids {
            located_chunks.extend(self.find(id)?.map(|location| (*id, location)));
        }
        let mut chunks = Vec::new();
        for ((id, _), read) in located_chunks
            .iter()
            .zip(self.read_at(&located_chunks).await?)
        {
            let bytes = if read.is_some() {
                read
            } else {
                self.read_any_copy(id).await?
            };
            chunks.extend(bytes.map(|bytes| (*id, bytes)));
        }
        Ok(chunks)
    }

    /// Reads a chunk, trying each of its copies in turn.
    pub async fn read_any_copy(&self, id: &ChunkId) -> Result<Option<Bytes>> {
        for entry in self.index.copies(id)?.into_iter().rev() {
            if let Some(bytes) = self
                .read_at(&[(*id, entry.location)])
                .await?
                .pop()
                .flatten()
            {
                return Ok(Some(bytes));
            }
            self.mark_suspect(entry.location.pack as usize);
        }
        Ok(None)
    }

    /// Like [`Self::read_any_copy`], for a chunk of the metadata, which may be in the cache.
    async fn read_metadata(&self, id: &ChunkId) -> Result<Option<Bytes>> {
        self.mark_used_chunk(id)?;
        if let Some(cache) = &self.files.cache
            && let Some(location) = self.find(id)?
            && u64::from(location.length + RECORD_OVERHEAD) <= MAX_ENTRY_BYTES
        {
            let path = self.pack(location).name.path(PACKS_FOLDER);
            let cipher = self.files.key.cipher(&path);
            let start = u64::from(location.offset);
            let cached = cache.get(&path, start).unwrap_or_default();
            if let Some(bytes) = cipher.open(CHUNK_AAD, location.offset, &cached) {
                return Ok(Some(bytes));
            }
            let end = start + u64::from(location.length + RECORD_OVERHEAD);
            let record = self.files.read(&path, start, end).await?;
            if let Some(bytes) = cipher.open(CHUNK_AAD, location.offset, &record) {
                cache.put(&path, start, &record);
                return Ok(Some(bytes));
            }
        }
        self.read_any_copy(id).await
    }

    /// Reads the pack at this position, and compares each chunk with its id.
    pub async fn is_intact(&self, nth: usize) -> Result<bool> {
        let pack = &self.all[nth];
        let Some(chunks) = self.files.index(pack.name, pack.size).await? else {
            return Ok(false);
        };
        let all: Vec<_> = locations(nth, &chunks).collect();
        for batch in split_into_groups(&all, (PACK_BYTES, BATCH_CHUNKS), |(_, location)| {
            location.length.into()
        }) {
            let read = batch.iter().zip(self.read_at(batch).await?);
            let read = read.filter_map(|((id, _), bytes)| Some((*id, bytes?)));
            if keep_verified(read.collect()).await.len() < batch.len() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn read_at(&self, mut rest: &[(ChunkId, ChunkLocation)]) -> Result<Vec<Option<Bytes>>> {
        let end = |location: ChunkLocation| location.offset + location.length + RECORD_OVERHEAD;
        let mut chunks = Vec::new();
        while let Some(&(_, first)) = rest.first() {
            let follows = |pair: &&[(ChunkId, ChunkLocation)]| {
                let next = pair[1].1;
                let gap = next.offset.checked_sub(end(pair[0].1));
                next.pack == first.pack
                    && gap.is_some_and(|gap| gap <= MAX_GAP_BYTES)
                    && end(next) <= first.offset + MAX_READ_BYTES
            };
            let last = rest.windows(2).take_while(follows).count();
            let path = self.pack(first).name.path(PACKS_FOLDER);
            let span = self
                .files
                .read(&path, first.offset.into(), end(rest[last].1).into())
                .await?;
            let cipher = self.files.key.cipher(&path);
            chunks.extend(rest[..=last].iter().map(|(_, location)| {
                let from = (location.offset - first.offset) as usize;
                let record = span.get(from..(end(*location) - first.offset) as usize)?;
                cipher.open(CHUNK_AAD, location.offset, record)
            }));
            rest = &rest[last + 1..];
        }
        Ok(chunks)
    }
}

#[async_trait]
impl recovery::Archive for Packs {
    async fn chunk(&self, id: ChunkId) -> Result<Bytes, String> {
        let (text, failure) = match self.read_metadata(&id).await {
            Ok(Some(bytes)) => return Ok(bytes),
            Ok(None) => (
                format!("no pack file in the target has an intact copy of chunk {id}"),
                ReadFailure::Missing(id),
            ),
            Err(error) => (format!("{error:#}"), ReadFailure::Target(error)),
        };
        // The trait can return only text, but a check must tell a missing chunk from a failing
        // target. So keep the kind of the failure for `take_failure`.
        self.findings.lock().failure.get_or_insert(failure);
        Err(text)
    }
}

/// Returns the files of a folder, with their sizes.
pub async fn list(context: &Context, folder: &str) -> Result<BTreeMap<FileName, u64>> {
    let files = context.list(folder).await?.into_iter();
    let parse_name = |(path, size): (String, u64)| {
        Some((
            FileName::of_path(&path).filter(|name| name.path(folder) == path)?,
            size,
        ))
    };
    Ok(files.filter_map(parse_name).collect())
}

/// Returns the chunks that match their ids.
pub async fn keep_verified(mut chunks: Vec<(ChunkId, Bytes)>) -> Vec<(ChunkId, Bytes)> {
    let hashes = chunks
        .iter()
        .map(|(_, bytes)| compute::describe(bytes.clone(), None));
    let mut hashes = join_all(hashes).await.into_iter();
    chunks.retain(|(id, _)| hashes.next().is_some_and(|found| found.id == *id));
    chunks
}

/// The limits of [`split_into_groups`] for a pack, and for a request.
pub const PACK_LIMITS: (u64, usize) = (PACK_BYTES, MAX_PACK_CHUNKS);
pub const BATCH_LIMITS: (u64, usize) = (BATCH_BYTES, BATCH_CHUNKS);

/// Splits items into groups within a limit of bytes and of items. A longer item is its own group.
pub fn split_into_groups<T>(
    mut items: &[T],
    (bytes, count): (u64, usize),
    length: impl Fn(&T) -> u64,
) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let mut sum = 0;
        let fitting = items.iter().take(count).take_while(|item| {
            sum += length(item);
            sum <= bytes
        });
        let count = fitting.count().max(1);
        items.split_off(..count)
    })
}

fn locations(pack: usize, chunks: &[Chunk]) -> impl Iterator<Item = (ChunkId, ChunkLocation)> {
    chunks.iter().scan(0, move |next, &Chunk { id, length }| {
        let offset = *next;
        *next += length + RECORD_OVERHEAD;
        Some((
            id,
            ChunkLocation {
                pack: pack as u32,
                offset,
                length,
            },
        ))
    })
}
