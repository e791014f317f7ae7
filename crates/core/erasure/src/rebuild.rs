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
#![forbid(unsafe_code)]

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
