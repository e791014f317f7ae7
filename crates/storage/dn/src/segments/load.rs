//! Builds the index of small chunks from the segment files on the disk, and detects segments that
//! were truncated.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use api::pass::Progress;
use domain::ChunkId;
use platform::sync::Mutex;

use super::format::{Batch, Scanned};
use super::index::{Index, Replay};
use super::injected_bug::InjectedBug;
use super::summary::{Cursor, Entry, SUMMARY};
use super::{Segments, numbers, path, read_batches, remove};

/// The progress of reading the segments at a start. This code has no clock, so `elapsed_ms` stays
/// 0.
pub type Opening = Arc<Mutex<Progress>>;

/// An index that is being built.
#[derive(Default)]
struct Loading {
    replay: Replay,
    opening: Opening,
    /// Number of segments so far.
    segments: usize,
    last_batch: u64,
    /// The segments whose batches came from the summary, in order.
    summarized: Vec<u32>,
    /// The segments with unreadable blocks.
    incomplete: Vec<u32>,
}

impl Loading {
    fn add(&mut self, segment: u32, batches: &[Batch]) {
        for batch in batches {
            self.replay.add(segment, batch, || add_step(&self.opening));
            self.last_batch = batch.table.number;
        }
        self.segments += 1;
        self.opening.lock().done += 1;
    }
}

impl Segments {
    /// Lets the start report its progress.
    pub fn report_to(&self, opening: Opening) {
        self.opening.get_or_init(|| opening);
    }

    /// Returns the names in the directory. On a full hard disk, that takes thousands of seeks, so
    /// it counts as progress.
    pub(super) fn list_names(&self) -> io::Result<Vec<String>> {
        let opening = self.opening.get_or_init(Opening::default);
        let mut names = Vec::new();
        for name in self.disk.names(&self.dir)? {
            names.push(name?);
            if names.len().is_multiple_of(4096) {
                add_step(opening);
            }
        }
        Ok(names)
    }

    /// Replays all batches of writes on the disk. Returns the index and the number of the last
    /// batch.
    pub(super) fn read_index(&self) -> io::Result<(Index, u64)> {
        let numbers = numbers(&*self.disk, &self.dir)?;
        let mut loading = self.begin_loading(numbers.len());
        // The order of the segments is also the order of the batches, because a segment is complete
        // before the next one begins.
        for number in numbers {
            self.load_segment(&mut loading, number)?;
        }
        self.finish_loading(loading)
    }

    /// Does the same as [`Self::read_index`] for the segments `numbers`, but takes their batches
    /// from the summary where possible, and adds the others to it. The segments `rescanned` had no
    /// index file. All segments must be closed and durable.
    pub(super) fn read_index_with_summary(
        &self,
        numbers: &[u32],
        rescanned: &[u32],
    ) -> io::Result<(Index, u64)> {
        let (mut loading, mut end) = match self.load_summary(numbers, rescanned)? {
            Some(loaded) => loaded,
            None => {
                tracing::warn!(path = %self.dir.display(),
                    "the summary does not match the segments, so this start reads all index files");
                remove(&*self.disk, &self.dir.join(SUMMARY))?;
                (self.begin_loading(numbers.len()), Cursor::default())
            }
        };
        let mut is_extending = numbers.len() >= self.summary_from;
        for &number in &numbers[loading.segments..] {
            let scanned = self.load_segment(&mut loading, number)?;
            if is_extending && scanned.is_complete {
                // An error must not prevent the start. The maintenance job tries again later, and
                // reports it.
                let appended = self.append_entry(SUMMARY, &mut end, (number, scanned.batches));
                is_extending = appended.unwrap_or(false);
            }
        }
        *self.summary_end.lock() = end;
        self.finish_loading(loading)
    }

    /// Loads the segments up to the last one that the summary has, and returns the place after its
    /// entry. Returns `None` if the summary contradicts a segment.
    fn load_summary(
        &self,
        numbers: &[u32],
        rescanned: &[u32],
    ) -> io::Result<Option<(Loading, Cursor)>> {
        let is_right = |entry: &Entry| -> io::Result<bool> {
            let own = read_batches(&*self.disk, &self.dir, entry.segment)?;
            Ok(own.batches == entry.batches || InjectedBug::SummaryIsTrusted.is_on())
        };
        let (mut loading, mut last) = (self.begin_loading(numbers.len()), None);
        for (entry, after) in self.read_summary() {
            let Ok(nth) = numbers.binary_search(&entry.segment) else {
                continue; // Compaction has removed the segment.
            };
            for &number in &numbers[loading.segments..nth] {
                self.load_segment(&mut loading, number)?;
            }
            if rescanned.binary_search(&entry.segment).is_ok() && !is_right(&entry)? {
                return Ok(None);
            }
            loading.add(entry.segment, &entry.batches);
            loading.summarized.push(entry.segment);
            last = Some((entry, after));
        }
        Ok(match last {
            Some((entry, after)) => is_right(&entry)?.then_some((loading, after)),
            None => Some((loading, Cursor::default())),
        })
    }

    fn begin_loading(&self, segments: usize) -> Loading {
        let opening = self.opening.get_or_init(Opening::default).clone();
        *opening.lock() = Progress {
            total: 2 * segments as u64,
            ..Progress::default()
        };
        Loading {
            opening,
            ..Loading::default()
        }
    }

    /// Adds the next segment from its own files, and returns its batches.
    fn load_segment(&self, loading: &mut Loading, number: u32) -> io::Result<Scanned> {
        let scanned = read_batches(&*self.disk, &self.dir, number)?;
        loading.add(number, &scanned.batches);
        if !scanned.is_complete {
            let path = path(&self.dir, number);
            tracing::warn!(path = %path.display(),
                "a segment file has unreadable blocks, so some of its chunks may need a repair \
                 from other disks; check this disk");
            loading.incomplete.push(number);
        }
        Ok(scanned)
    }

    /// Completes the index, and removes the chunks of truncated segments from it.
    fn finish_loading(&self, loading: Loading) -> io::Result<(Index, u64)> {
        let mut index = loading.replay.finish(|| add_step(&loading.opening));
        for segment in loading.incomplete {
            index.keep(segment);
        }
        for (segment, expected) in index.lengths() {
            loading.opening.lock().done += 1;
            if loading.summarized.binary_search(&segment).is_ok() {
                // Each length costs a seek, so these are read while the disk already serves.
                index.mark_unconfirmed(segment);
                continue;
            }
            let length = self.file_length(segment)?;
            if length < expected {
                report_cut(segment, index.cut(segment, length));
            }
        }
        Ok((index, loading.last_batch))
    }

    /// Returns how many segments are confirmed. `None` if no chunk needs [`Self::confirm`].
    pub fn confirmed(&self) -> Option<Progress> {
        let index = self.index.lock();
        let index = index.as_ref().filter(|index| index.has_unconfirmed());
        index.map(Index::confirmed)
    }

    /// Returns the chunks of `bucket` that need [`Self::confirm`].
    pub fn unconfirmed(&self, bucket: u8) -> Vec<ChunkId> {
        let index = self.index.lock();
        let index = index.as_ref().filter(|index| index.has_unconfirmed());
        let entries = index.into_iter().flat_map(|index| index.entries(bucket));
        let unconfirmed = entries.filter(|(_, length, _)| length.is_none());
        unconfirmed.map(|(id, ..)| id).collect()
    }

    /// Checks that the segment of a chunk is not truncated, unless that was done since the start.
    /// Returns the number of chunks that this has removed from the index.
    pub fn confirm(&self, id: &ChunkId) -> io::Result<usize> {
        let Some((segment, expected)) = self.index()?.unconfirmed_segment(id) else {
            return Ok(0);
        };
        self.forget_cut_off(segment, expected)
    }

    /// Does the same as [`Self::confirm`] for the oldest unconfirmed segment, if there is one.
    pub fn confirm_next(&self) -> io::Result<Option<usize>> {
        let Some((segment, expected)) = self.index()?.first_unconfirmed() else {
            return Ok(None);
        };
        self.forget_cut_off(segment, expected).map(Some)
    }

    /// Returns each segment with chunks, and the length that its file must have.
    pub fn expected_lengths(&self) -> io::Result<Vec<(u32, u64)>> {
        Ok(self.index()?.lengths())
    }

    /// Removes chunks from the index if their segment was cut off or removed. Returns their number.
    pub fn forget_cut_off(&self, segment: u32, expected: u64) -> io::Result<usize> {
        let length = self.file_length(segment)?;
        if length >= expected {
            self.index()?.mark_confirmed(segment);
            return Ok(0);
        }
        // Stop appending to this segment. A further batch would extend the file again, with zeros
        // where the lost chunks were.
        let mut writer = self.writer.lock();
        writer.open.take_if(|open| open.number == segment);
        let chunks = self.index()?.cut(segment, length);
        self.index()?.mark_confirmed(segment);
        if chunks > 0 {
            report_cut(segment, chunks);
        }
        Ok(chunks)
    }

    fn file_length(&self, segment: u32) -> io::Result<u64> {
        match self.disk.len(&path(&self.dir, segment)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
            length => length,
        }
    }
}

/// Reports a step that the total did not include, so that a long start is not taken for a hang.
fn add_step(opening: &Opening) {
    let mut progress = opening.lock();
    progress.done += 1;
    progress.total += 1;
}

fn report_cut(segment: u32, chunks: usize) {
    tracing::error!(
        segment,
        chunks,
        "a segment file was truncated or removed, so its missing chunks need a repair from other \
         disks; check this disk"
    );
}
