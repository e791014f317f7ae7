//! Lists and summarizes a node's chunks, so that the leader can compare them with the metadata.
//!
//! The results come from the *inventory*, the list of chunks in memory, which `walk` keeps in line
//! with the disk. A *bucket* is the set of chunks whose ids have the same first byte.

use std::cmp::Reverse;

use api::ChunkError;
use api::chunk_store::{Listed, Listing, MerkleSummary};
use domain::record::HoldingRow;
use domain::{ChunkId, Token, merkle};

use super::{FilesStore, Length, StoreState};

/// The approximate number of files that one call of `tally` summarizes.
const TALLY_FILES: u64 = 1 << 15;

impl FilesStore {
    /// Returns up to `limit` ids after `after`, in order.
    pub fn page(&self, after: Option<ChunkId>, limit: usize) -> Result<Vec<ChunkId>, ChunkError> {
        self.check_listed(u8::MAX)?;
        let in_segments = self.layout.segments().page(after, limit);
        let mut ids = in_segments.map_err(|error| self.failed(error))?;
        ids.extend(self.state.lock().files.ids_after(after).take(limit));
        ids.sort_unstable();
        ids.truncate(limit);
        Ok(ids)
    }

    /// Returns the length of a chunk, if it is known without asking the disk.
    pub(crate) fn known_length(&self, id: &ChunkId) -> Option<u64> {
        // Once the directory is formatted, the index of the small chunks is in memory, so the
        // lookup below does not read the disk.
        self.identity().ok()?;
        if let Some(length) = self.layout.segments().length(id).ok()? {
            return Some(length);
        }
        match self.state.lock().files.get(id)?.length {
            Length::Bytes(length) => Some(length.into()),
            Length::Unread | Length::Absent => None,
        }
    }

    /// Returns the Merkle tree of the inventory. Only buckets that changed since the last call are
    /// hashed.
    pub fn merkle(&self) -> Result<MerkleSummary, ChunkError> {
        self.check_listed(u8::MAX)?;
        let mut buckets = [merkle::bucket([].iter()); merkle::BUCKETS];
        for (first, bucket) in (0..=u8::MAX).zip(&mut buckets) {
            let mut state = self.state.lock();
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
        self.check_listed(bucket)?;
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

    /// Returns the chunks of one bucket in order, without files that have disappeared.
    pub fn entries(&self, bucket: u8) -> Result<Vec<Listed>, ChunkError> {
        self.check_listed(bucket)?;
        let boot = self.identity()?.boot;
        let listed = |id, length: Option<u32>, draw| Listed {
            id,
            length: length.map(u64::from),
            token: Token { boot, draw },
        };

        let state = self.state.lock();
        let in_segments = self.layout.segments().entries(bucket);
        let mut all: Vec<_> = in_segments
            .map_err(|error| self.failed(error))?
            .into_iter()
            .map(|(id, length, draw)| listed(id, length, draw))
            .collect();
        for (id, file) in state.files.bucket(bucket) {
            match file.length {
                Length::Unread => all.push(listed(*id, None, file.draw)),
                Length::Bytes(bytes) => all.push(listed(*id, Some(bytes), file.draw)),
                Length::Absent => {}
            }
        }
        drop(state);

        // After a failed put, a chunk can be both in a segment and in its own file.
        all.sort_by_key(|file| (file.id, Reverse(file.token.draw)));
        all.dedup_by_key(|file| file.id);
        Ok(all)
    }

    /// Lists the `newest` most recently put or touched chunks of a bucket individually, and also
    /// those whose length is unknown. The other chunks are only summarized.
    pub fn listing(&self, bucket: u8, newest: usize) -> Result<Listing, ChunkError> {
        let mut all = self.entries(bucket)?;
        all.sort_by_key(|file| Reverse(file.token.draw));
        let mut listing = Listing::default();
        for (nth, file) in all.into_iter().enumerate() {
            match file.length {
                Some(length) if nth >= newest => listing.rest.add(&file.id, length),
                _ => listing.files.push(file),
            }
        }
        Ok(listing)
    }

    /// Returns the number, the total size and a digest of the files in each bucket from `first` on,
    /// until it has counted [`TALLY_FILES`].
    pub fn tally(&self, first: u8) -> Result<Vec<HoldingRow>, ChunkError> {
        self.check_walk()?;
        let (mut tallies, mut files) = (Vec::new(), 0);
        for bucket in first..=u8::MAX {
            let mut tally = HoldingRow::default();
            for file in self.entries(bucket)? {
                tally.add(&file.id, file.length.unwrap_or(0));
            }
            files += tally.files;
            tallies.push(tally);
            if files >= TALLY_FILES {
                break;
            }
        }
        Ok(tallies)
    }
}
