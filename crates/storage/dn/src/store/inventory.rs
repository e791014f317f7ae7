//! Lists and sums of a directory's chunks, for audits.
//!
//! To read the length of a file can cost a seek, and a disk has millions of them. So a tally reads
//! all names, but only some lengths, in turn. It takes the others from memory.

use api::ChunkError;
use api::chunk_store::{Held, MerkleSummary};
use domain::record::HoldingRow;
use domain::{ChunkId, merkle};

use super::{FilesStore, StoreState};

/// Files that one request adds up, roughly. That takes about 100 ms.
const TALLY_FILES: u64 = 1 << 15;

/// Maximum number of known lengths in a bucket that a tally reads again: 8,192 on a disk.
const MEASURED_FILES: usize = 32;

impl FilesStore {
    /// Returns up to `limit` ids after `after`, in order.
    pub fn page(&self, after: Option<ChunkId>, limit: usize) -> Result<Vec<ChunkId>, ChunkError> {
        self.identity()?;
        let in_segments = self.layout.segments().page(after, limit);
        let mut ids = in_segments.map_err(|error| self.failed(error))?;
        ids.extend(self.state.lock().files.ids_after(after).take(limit));
        ids.sort_unstable();
        ids.truncate(limit);
        Ok(ids)
    }

    /// Returns the Merkle tree of the inventory. Only buckets that changed since the last call are
    /// hashed.
    pub fn merkle(&self) -> Result<MerkleSummary, ChunkError> {
        self.identity()?;
        let mut state = self.state.lock();
        let mut buckets = [merkle::bucket([].iter()); merkle::BUCKETS];
        for (first, bucket) in (0..=u8::MAX).zip(&mut buckets) {
            *bucket = match state.buckets[usize::from(first)] {
                Some(known) => known,
                None => merkle::bucket(self.ids_of(&state, first)?.iter()),
            };
            state.buckets[usize::from(first)] = Some(*bucket);
        }
        Ok(MerkleSummary::of(&buckets))
    }

    /// Returns the ids of one bucket, in order.
    pub fn bucket(&self, bucket: u8) -> Result<Vec<ChunkId>, ChunkError> {
        self.identity()?;
        self.ids_of(&self.state.lock(), bucket)
    }

    fn ids_of(&self, state: &StoreState, bucket: u8) -> Result<Vec<ChunkId>, ChunkError> {
        let mut ids = self
            .layout
            .segments()
            .ids(bucket)
            .map_err(|error| self.failed(error))?;
        ids.extend(state.files.bucket(bucket).map(|(id, _)| *id));
        ids.sort_unstable();
        Ok(ids)
    }

    /// Returns names, lengths and tokens of one bucket as they are on the disk, in order.
    pub fn deep_scan(&self, bucket: u8) -> Result<Vec<Held>, ChunkError> {
        let ids = self
            .layout
            .scan(bucket)
            .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
        self.held(&ids)
    }

    /// Returns number, size and sum of the files in each bucket from `first` on, until it has
    /// counted [`TALLY_FILES`].
    pub fn tally(&self, first: u8) -> Result<Vec<HoldingRow>, ChunkError> {
        self.identity()?;
        if first == 0 {
            self.state.lock().audits += 1;
            let lost = self.layout.segments().forget_cut_off();
            if lost.map_err(|error| self.failed(error))? > 0 {
                self.state.lock().buckets.fill(None);
            }
        }
        let (mut tallies, mut files) = (Vec::new(), 0);
        for bucket in first..=u8::MAX {
            let ids = self
                .layout
                .scan(bucket)
                .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
            self.forget_some_lengths(bucket);
            let mut tally = HoldingRow::default();
            for id in ids {
                if let Some(length) = self.known_length(id)? {
                    tally.add(&id, length);
                }
            }
            files += tally.files;
            tallies.push(tally);
            if files >= TALLY_FILES {
                break;
            }
        }
        Ok(tallies)
    }

    /// Forgets the lengths of those files in a bucket whose turn it is.
    fn forget_some_lengths(&self, bucket: u8) {
        let mut state = self.state.lock();
        let ids: Vec<_> = state.files.bucket(bucket).map(|(id, _)| *id).collect();
        let turn = state.audits % ids.len().div_ceil(MEASURED_FILES).max(1);
        for id in ids.iter().skip(turn * MEASURED_FILES).take(MEASURED_FILES) {
            if let Some(file) = state.files.get_mut(id) {
                file.length = None;
            }
        }
    }

    /// Returns the length of a chunk, from memory if possible.
    fn known_length(&self, id: ChunkId) -> Result<Option<u64>, ChunkError> {
        let known = self
            .state
            .lock()
            .files
            .get(&id)
            .and_then(|file| file.length);
        known.map_or_else(|| self.measure(id), |length| Ok(Some(length.into())))
    }

    /// Returns the length of a chunk as it is on the disk, and remembers it.
    pub(super) fn measure(&self, id: ChunkId) -> Result<Option<u64>, ChunkError> {
        let length = self.layout.length(id).map_err(|error| self.failed(error))?;
        if let Some(file) = self.state.lock().files.get_mut(&id) {
            file.length = length.and_then(|length| length.try_into().ok());
        }
        Ok(length)
    }
}
