//! Rebuilds lost shards, or parts of them, from the remaining ones.
//!
//! K remaining shards are the product of K rows of the encoding matrix and the data. The inverse of
//! these rows converts them back to the data, and a row of the encoding matrix converts the data to
//! any shard. Both matrices are constant, so their product is constant too. So a lost data or
//! parity shard is the product of *one* row of K coefficients and the K remaining shards. This
//! costs the same as computing a parity shard, and only the requested shards are computed.
//!
//! Byte i of a lost shard depends only on the bytes i of the sources. So shards of any length can
//! be rebuilt in parts, which takes memory for K + (number of wanted shards) parts. It is also
//! possible to read a range of a lost shard without rebuilding the rest.
//!
//! Inverting a matrix takes K³ products, so results are cached for up to [`CACHED`] combinations of
//! lost shards. After the failure of a node, thousands of stripes have the same few combinations.
#![forbid(unsafe_code)]

use std::sync::{Arc, Mutex, PoisonError};

use crate::kernel::Kernel;
use crate::matrix::Matrix;
use crate::rows::Rows;
use crate::shards;
use crate::{Error, ShardSet};

/// The coefficients to compute certain shards from K others. Created by
/// [`Codec::rebuild`](crate::Codec::rebuild), which has an example.
#[derive(Debug)]
pub struct Rebuild {
    sources: ShardSet,
    wanted: ShardSet,
    rows: Rows,
}

impl Rebuild {
    /// Prepares to compute `wanted` from `sources`. Both are rows of `matrix`, and the number of
    /// sources must equal its number of columns.
    pub(crate) fn new(
        kernel: Kernel,
        matrix: &Matrix,
        sources: ShardSet,
        wanted: ShardSet,
    ) -> Result<Self, Error> {
        let data = matrix.select(sources.iter().map(usize::from)).inverse()?;
        let made = matrix.select(wanted.iter().map(usize::from)).times(&data);
        let rows: Vec<_> = (0..made.rows()).map(|r| made.row(r)).collect();
        Ok(Self {
            sources,
            wanted,
            rows: Rows::new(kernel, &rows),
        })
    }

    /// Returns the K shards to pass to [`run`](Self::run), in ascending order.
    pub fn sources(&self) -> ShardSet {
        self.sources
    }

    /// Returns the shards that [`run`](Self::run) computes, in ascending order.
    pub fn wanted(&self) -> ShardSet {
        self.wanted
    }

    /// Computes a part of each wanted shard from the same part of each source. All slices must have
    /// the same length, which may be 0. Overwrites `outputs`.
    ///
    /// # Errors
    ///
    /// [`Error::Count`] or [`Error::Length`] if slices are missing or differ in length. In this
    /// case, nothing is written.
    pub fn run(
        &self,
        sources: &[impl AsRef<[u8]>],
        outputs: &mut [impl AsMut<[u8]>],
    ) -> Result<(), Error> {
        let bytes = shards::check_inputs("source", sources, self.sources.len())?;
        shards::check_outputs("wanted", outputs, self.wanted.len(), bytes)?;
        shards::with_slices(sources, |sources| self.rows.multiply(sources, outputs));
        Ok(())
    }
}

/// Number of cached combinations. This is a guess for a cluster of a few racks with up to four of
/// 14 nodes down. Each entry takes up to 32 bytes × K × wanted shards: 1.3 KiB for 10+4, and 500
/// KiB for the largest codes.
pub(crate) const CACHED: usize = 64;

/// The cached entries. The last used one comes first.
#[derive(Debug, Default)]
pub(crate) struct Cache(Mutex<Vec<Arc<Rebuild>>>);

impl Cache {
    /// Returns the cached entry for these shards, or creates it with `make`. The lock is not held
    /// during that, so two threads may create the same entry.
    pub(crate) fn get(
        &self,
        sources: ShardSet,
        wanted: ShardSet,
        make: impl FnOnce() -> Result<Rebuild, Error>,
    ) -> Result<Arc<Rebuild>, Error> {
        if let Some(known) = self.find(sources, wanted) {
            return Ok(known);
        }
        let made = Arc::new(make()?);
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.truncate(CACHED - 1);
        kept.insert(0, made.clone());
        Ok(made)
    }

    fn find(&self, sources: ShardSet, wanted: ShardSet) -> Option<Arc<Rebuild>> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let at = kept
            .iter()
            .position(|known| known.sources == sources && known.wanted == wanted)?;
        kept[..=at].rotate_right(1);
        Some(kept[0].clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(wanted: u8) -> (ShardSet, ShardSet) {
        (ShardSet::all(4), ShardSet::from_iter([wanted]))
    }

    fn get(cache: &Cache, wanted: u8, made: &mut usize) {
        let matrix = Matrix::encoding(4, 200);
        let (sources, wanted) = pattern(wanted);
        let make = || {
            *made += 1;
            Rebuild::new(Kernel::scalar(), &matrix, sources, wanted)
        };
        let got = cache.get(sources, wanted, make).unwrap();
        assert_eq!((got.sources(), got.wanted()), (sources, wanted));
    }

    #[test]
    fn cache_keeps_the_last_used_entries() {
        let cache = Cache::default();
        let mut made = 0;
        let all = CACHED as u8;
        (0..all).for_each(|wanted| get(&cache, wanted, &mut made));
        (0..all).for_each(|wanted| get(&cache, wanted, &mut made));
        assert_eq!(made, CACHED, "all entries must be cached");
        get(&cache, 0, &mut made);
        get(&cache, all, &mut made);
        assert_eq!(cache.0.lock().unwrap().len(), CACHED);
        get(&cache, 0, &mut made);
        assert_eq!(made, CACHED + 1, "recently used entries must be kept");
        get(&cache, 1, &mut made);
        assert_eq!(
            made,
            CACHED + 2,
            "the least recently used entry must be replaced"
        );
    }
}
