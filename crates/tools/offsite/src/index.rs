//! The index of where each chunk is in the *packs*, the files of a backup. Each command builds it
//! from the ends of the packs, and it ends with the command.
//!
//! It is a small log-structured merge tree. New entries are in memory, in 65,536 short sorted
//! lists. The first two bytes of a chunk's id choose the list, and spread the chunks evenly because
//! ids are hashes. When the lists are full, they are merged with the smaller *runs*, which are
//! sorted temporary files, into a new run. Each run is larger than the next one, so there are few.
//!
//! **Cost:** a chunk takes 48 bytes in the scratch directory, twice that during a merge, and one
//! bit of memory for its mark. A lookup reads about a kilobyte from each run. If the scratch
//! directory is missing or full, the entries stay in memory.

mod run;

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, Result};
use domain::ChunkId;
use platform::sync::Mutex;

use self::run::{Run, RunWriter};
use crate::context::Context;

const READ_FAILED: &str = "the temporary index of the chunks cannot be read; check TMPDIR";

/// The location of a chunk's record in a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChunkLocation {
    /// The index of the pack in the list of loaded packs.
    pub pack: u32,
    pub offset: u32,
    /// The length of the chunk.
    pub length: u32,
}

/// A copy of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub id: ChunkId,
    /// A number that is unique in the index, and higher for a newer copy of the same chunk.
    serial: u32,
    pub location: ChunkLocation,
}

pub struct Index {
    context: Context,
    /// The runs, oldest first.
    runs: Vec<Run>,
    recent: Vec<Vec<Entry>>,
    recent_count: usize,
    /// The number of recent entries at which they are written to a run.
    recent_limit: usize,
    count: u32,
    /// One bit for each serial number. The mark of a chunk is the bit of its oldest copy.
    marks: Vec<AtomicU64>,
    /// The result of the last lookup in the runs. Callers often look for a chunk, and then mark it.
    last_lookup: Mutex<Option<(ChunkId, Vec<Entry>)>>,
}

impl Index {
    pub fn new(context: Context) -> Self {
        Self {
            recent_limit: context.chunks_in_memory(),
            context,
            runs: Vec::new(),
            recent: vec![Vec::new(); 1 << 16],
            recent_count: 0,
            count: 0,
            marks: Vec::new(),
            last_lookup: Mutex::new(None),
        }
    }

    pub fn insert(&mut self, id: ChunkId, location: ChunkLocation) {
        let serial = self.count;
        self.count = serial
            .checked_add(1)
            .expect("a target has fewer than 2^32 chunks");
        self.marks
            .resize_with(serial as usize / 64 + 1, AtomicU64::default);

        let list = &mut self.recent[recent_list_index(&id)];
        if list.len() == list.capacity() {
            list.reserve_exact(list.len() / 8 + 2);
        }
        let at = list.partition_point(|entry| entry.id <= id);
        list.insert(
            at,
            Entry {
                id,
                serial,
                location,
            },
        );
        self.recent_count += 1;

        if self.recent_count >= self.recent_limit {
            let mut merged_entries = self.recent_count;
            let mut first_merged_run = self.runs.len();
            while first_merged_run > 0 && self.runs[first_merged_run - 1].count() <= merged_entries
            {
                first_merged_run -= 1;
                merged_entries += self.runs[first_merged_run].count();
            }
            self.merge_from(first_merged_run);
        }
    }

    /// Merges all entries into one run, so that a lookup takes one read. A small index stays in
    /// memory.
    pub fn compact(&mut self) {
        if self
            .runs
            .first()
            .is_some_and(|run| run.count() < self.count as usize)
        {
            self.merge_from(0);
        }
    }

    /// Moves the entries from memory to a file, unless they are few. This suits a command that
    /// looks up few chunks, and needs the memory for other work.
    pub fn release_memory(&mut self) {
        if self.recent_count >= self.context.chunks_in_memory() / 4 {
            self.merge_from(0);
        }
    }

    /// Moves the entries of each pack to its new position, and removes those of the packs that have
    /// none. A chunk keeps its mark as long as it has a copy. After an error, nothing has changed.
    pub fn renumber_packs(&mut self, positions: &[Option<u32>]) -> io::Result<()> {
        let mut new = Self::new(self.context.clone());
        new.marks.resize_with(self.marks.len(), AtomicU64::default);
        let mut writer = if self.runs.is_empty() {
            None
        } else {
            let file = self.context.scratch_file()?;
            Some(RunWriter::new(file, self.count as usize))
        };
        let (mut previous, mut is_marked) = (None, false);
        self.visit_from(0, |mut entry| {
            if previous.replace(entry.id) != Some(entry.id) {
                is_marked = self.has_mark(&[entry]);
            }
            let Some(pack) = positions[entry.location.pack as usize] else {
                return Ok(());
            };
            entry.location.pack = pack;
            entry.serial = new.count;
            new.count += 1;
            if std::mem::take(&mut is_marked) {
                let (word, bit) = new.mark_of(&entry);
                word.fetch_or(bit, Ordering::Relaxed);
            }
            if let Some(writer) = &mut writer {
                return writer.push(&entry);
            }
            new.recent[recent_list_index(&entry.id)].push(entry);
            new.recent_count += 1;
            Ok(())
        })?;
        new.runs.extend(writer.map(RunWriter::finish).transpose()?);
        *self = new;
        Ok(())
    }

    /// Returns the copies of a chunk, oldest first.
    pub fn copies(&self, id: &ChunkId) -> Result<Vec<Entry>> {
        let mut copies = self.copies_in_runs(id).context(READ_FAILED)?;
        let list = &self.recent[recent_list_index(id)];
        let from = &list[list.partition_point(|entry| entry.id < *id)..];
        copies.extend(from.iter().take_while(|entry| entry.id == *id));
        Ok(copies)
    }

    /// Marks a chunk as needed, as in mark and sweep. Returns whether the chunk exists and was not
    /// marked before.
    pub fn mark_needed(&self, id: &ChunkId) -> Result<bool> {
        Ok(self.copies(id)?.first().is_some_and(|oldest| {
            let (word, bit) = self.mark_of(oldest);
            word.fetch_or(bit, Ordering::Relaxed) & bit == 0
        }))
    }

    pub fn is_needed(&self, id: &ChunkId) -> Result<bool> {
        Ok(self.has_mark(&self.copies(id)?))
    }

    /// Calls `visit` with the copies of each marked chunk, oldest first.
    pub fn for_each_needed(&self, mut visit: impl FnMut(&[Entry])) -> Result<()> {
        let mut copies = Vec::<Entry>::new();
        let mut finish = |copies: &mut Vec<Entry>| {
            if self.has_mark(copies) {
                visit(copies);
            }
            copies.clear();
        };
        let visited = self.visit_from(0, |entry| {
            if copies.first().is_some_and(|first| first.id != entry.id) {
                finish(&mut copies);
            }
            copies.push(entry);
            Ok(())
        });
        visited.context(READ_FAILED)?;
        finish(&mut copies);
        Ok(())
    }

    pub fn clear_marks(&self) {
        for word in &self.marks {
            word.store(0, Ordering::Relaxed);
        }
    }

    fn mark_of(&self, oldest: &Entry) -> (&AtomicU64, u64) {
        let word = &self.marks[oldest.serial as usize / 64];
        (word, 1 << (oldest.serial % 64))
    }

    fn has_mark(&self, copies: &[Entry]) -> bool {
        copies.first().is_some_and(|oldest| {
            let (word, bit) = self.mark_of(oldest);
            word.load(Ordering::Relaxed) & bit != 0
        })
    }

    fn copies_in_runs(&self, id: &ChunkId) -> io::Result<Vec<Entry>> {
        let mut copies = Vec::new();
        if self.runs.is_empty() {
            return Ok(copies);
        }
        if let Some((last, found)) = &*self.last_lookup.lock()
            && last == id
        {
            return Ok(found.clone());
        }
        for run in &self.runs {
            run.find(id, &mut copies)?;
        }
        *self.last_lookup.lock() = Some((*id, copies.clone()));
        Ok(copies)
    }

    /// Replaces the recent entries, and the runs from the position `first_run` on, by one run.
    fn merge_from(&mut self, first_run: usize) {
        match self.write_run(first_run) {
            Ok(run) => {
                self.runs.truncate(first_run);
                self.runs.push(run);
                self.recent.fill_with(Vec::new);
                self.recent_count = 0;
                self.recent_limit = self.context.chunks_in_memory();
                *self.last_lookup.lock() = None;
            }
            Err(error) => {
                // A lack of temporary space must not stop a backup or a restore.
                self.context
                    .show_progress(format!("keeping the index in memory: {error}"));
                self.recent_limit = self.recent_limit.saturating_mul(2);
            }
        }
    }

    fn write_run(&self, first_run: usize) -> io::Result<Run> {
        let in_runs: usize = self.runs[first_run..].iter().map(Run::count).sum();
        let mut writer = RunWriter::new(self.context.scratch_file()?, in_runs + self.recent_count);
        self.visit_from(first_run, |entry| writer.push(&entry))?;
        writer.finish()
    }

    /// Visits the recent entries, and those of the runs from the position `first_run` on, in order.
    fn visit_from(
        &self,
        first_run: usize,
        mut visit: impl FnMut(Entry) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut sources = Vec::<Box<dyn Iterator<Item = io::Result<Entry>> + '_>>::new();
        for run in &self.runs[first_run..] {
            sources.push(Box::new(run.entries()));
        }
        sources.push(Box::new(self.recent.iter().flatten().copied().map(Ok)));

        let mut heads = Vec::new();
        for (source, entries) in sources.iter_mut().enumerate() {
            heads.extend(entries.next().transpose()?.map(|entry| (entry, source)));
        }
        while let Some(lowest) = (0..heads.len()).min_by(|a, b| heads[*a].cmp(&heads[*b])) {
            let (entry, source): (Entry, usize) = heads[lowest];
            visit(entry)?;
            if let Some(next) = sources[source].next().transpose()? {
                heads[lowest].0 = next;
            } else {
                heads.swap_remove(lowest);
            }
        }
        Ok(())
    }
}

fn recent_list_index(id: &ChunkId) -> usize {
    u16::from_be_bytes([id.as_bytes()[0], id.as_bytes()[1]]).into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use simio::clock::SimClock;
    use simio::entropy::SeededEntropy;
    use simio::sim_disk::SimDisk;

    use super::*;
    use crate::target::DirectoryTarget;

    /// Returns an index that keeps up to 512 entries in memory.
    fn index_on(disk: Arc<SimDisk>) -> Index {
        Index::new(Context {
            target: Arc::new(DirectoryTarget {
                disk: disk.clone(),
                root: "/backup".into(),
            }),
            keys: Vec::new(),
            clock: Arc::new(SimClock::new(0)),
            entropy: Arc::new(SeededEntropy::new(0)),
            disk,
            scratch: "/scratch".into(),
            buffer_bytes: 16 << 10,
            progress: Arc::new(drop),
        })
    }

    #[test]
    fn index_releases_its_memory_unless_it_is_small() {
        for (count, expected) in [(127, (0, 127)), (128, (1, 0))] {
            let mut index = index_on(Arc::new(SimDisk::new(0)));
            let id = |nth: u32| ChunkId::of(&nth.to_le_bytes());
            for pack in 0..count {
                let location = ChunkLocation {
                    pack,
                    offset: 0,
                    length: 1,
                };
                index.insert(id(pack), location);
            }
            index.release_memory();
            assert_eq!((index.runs.len(), index.recent_count), expected);
            for pack in 0..count {
                assert_eq!(index.copies(&id(pack)).unwrap()[0].location.pack, pack);
            }
        }
    }

    #[test]
    fn index_equals_a_map_with_and_without_temporary_space() {
        for has_space in [true, false] {
            let disk = Arc::new(SimDisk::new(0));
            if !has_space {
                disk.set_capacity(1000);
            }
            let mut index = index_on(disk);
            let id = |nth: u32| ChunkId::of(&(nth % 2500).to_le_bytes());
            let locations =
                |copies: &[Entry]| Vec::from_iter(copies.iter().map(|copy| copy.location));
            let mut expected = BTreeMap::<ChunkId, Vec<ChunkLocation>>::new();
            for nth in 0..6000 {
                let location = ChunkLocation {
                    pack: nth,
                    offset: nth + 1,
                    length: nth + 2,
                };
                index.insert(id(nth), location);
                expected.entry(id(nth)).or_default().push(location);
                assert_eq!(
                    locations(&index.copies(&id(nth)).unwrap()),
                    expected[&id(nth)]
                );
                if nth % 10 == 0 {
                    assert_eq!(index.mark_needed(&id(nth)).unwrap(), nth < 2500);
                }
            }
            // 6,000 entries are eleven times the limit of 512, and 368 more.
            let shape = (index.runs.len(), index.recent_count);
            assert_eq!(shape, if has_space { (3, 368) } else { (0, 6000) });
            assert!(!index.mark_needed(&ChunkId::of(b"absent")).unwrap());

            let marked = (0..2500).step_by(10);
            let marked = marked.map(|nth| (id(nth), expected[&id(nth)].clone()));
            let marked = Vec::from_iter(BTreeMap::from_iter(marked));
            for _ in 0..2 {
                let mut found = Vec::new();
                let visit = |copies: &[Entry]| found.push((copies[0].id, locations(copies)));
                index.for_each_needed(visit).unwrap();
                assert_eq!(found, marked);
                index.compact();
                assert_eq!(index.runs.len(), usize::from(has_space));
            }

            // Remove the oldest copy of the first 1,500 chunks, and all copies of chunk 1200.
            let moved = |pack: u32| pack.checked_sub(1500).filter(|_| pack != 3700);
            index
                .renumber_packs(&Vec::from_iter((0..6000).map(moved)))
                .unwrap();
            for nth in 0..2500 {
                let kept = expected[&id(nth)].iter().filter_map(|location| {
                    moved(location.pack).map(|pack| ChunkLocation { pack, ..*location })
                });
                assert_eq!(
                    locations(&index.copies(&id(nth)).unwrap()),
                    Vec::from_iter(kept)
                );
                assert_eq!(
                    index.is_needed(&id(nth)).unwrap(),
                    nth % 10 == 0 && nth != 1200
                );
            }
            index.clear_marks();
            assert!(!index.is_needed(&id(10)).unwrap());
        }
    }
}
