//! Encodes, verifies and rebuilds the shards of a code.
#![forbid(unsafe_code)]

use std::sync::Arc;

use crate::cache::Cache;
use crate::kernel::Kernel;
use crate::matrix::Matrix;
use crate::rebuild::Rebuild;
use crate::rows::Rows;
use crate::shards::{self, MAX_SHARDS};
use crate::{Error, ShardSet};

/// A Reed–Solomon code with `k` data shards and `m` parity shards. Any `k` of the `k + m` shards
/// are enough to compute the others.
///
/// Create it once and share it. It takes a few KiB, and caches the last 64 combinations of lost
/// shards. Shards may have any length and alignment, but multiples of 64 bytes are fastest.
///
/// ```
/// use erasure::{Codec, ShardSet};
///
/// let codec = Codec::new(4, 2)?;
/// let data = [b"Any four", b" of six ", b"shards a", b"re it   "];
/// let mut parity = [[0; 8]; 2];
/// codec.encode(&data, &mut parity)?;
/// assert!(codec.verify(&data, &parity)?);
///
/// // Shards 0 and 3 are lost. Find out which shards are needed for shard 3, and compute it.
/// let rebuild = codec.rebuild(ShardSet::from_iter([1, 2, 4, 5]), ShardSet::from_iter([3]))?;
/// let sources = [data[1], data[2], &parity[0], &parity[1]];
/// let mut lost = [[0; 8]; 1];
/// rebuild.run(&sources, &mut lost)?;
/// assert_eq!(&lost[0], data[3]);
///
/// // Compute the same shard in two parts, with half the memory.
/// for part in [0..4, 4..8] {
///     let sources = sources.map(|shard| &shard[part.clone()]);
///     rebuild.run(&sources, &mut [&mut lost[0][part]])?;
/// }
/// assert_eq!(&lost[0], data[3]);
/// # Ok::<_, erasure::Error>(())
/// ```
#[derive(Debug)]
pub struct Codec {
    k: usize,
    m: usize,
    kernel: Kernel,
    matrix: Matrix,
    parity: Rows,
    cache: Cache,
}

impl Codec {
    /// Creates a code with `k` data shards and `m` parity shards. Uses the fastest kernel of this
    /// CPU.
    ///
    /// # Errors
    ///
    /// [`Error::Shape`] unless both are at least 1 and their sum is at most 255.
    pub fn new(k: usize, m: usize) -> Result<Self, Error> {
        Self::with_kernel(k, m, Kernel::best())
    }

    /// Creates a code that uses a specific kernel. All kernels compute the same bytes.
    ///
    /// # Errors
    ///
    /// The same as for [`new`](Self::new).
    pub fn with_kernel(k: usize, m: usize, kernel: Kernel) -> Result<Self, Error> {
        if k == 0 || m == 0 || k.saturating_add(m) > MAX_SHARDS {
            return Err(Error::Shape { k, m });
        }
        let matrix = Matrix::encoding(k, m);
        let rows: Vec<_> = (k..k + m).map(|r| matrix.row(r)).collect();
        let parity = Rows::new(kernel, &rows);
        Ok(Self {
            k,
            m,
            kernel,
            matrix,
            parity,
            cache: Cache::default(),
        })
    }

    /// Returns K, the number of data shards, which is also the number of shards needed to rebuild.
    pub fn data_shards(&self) -> usize {
        self.k
    }

    /// Returns M, the number of shards that may be lost.
    pub fn parity_shards(&self) -> usize {
        self.m
    }

    /// Returns the kernel.
    pub fn kernel(&self) -> Kernel {
        self.kernel
    }

    /// Computes the `m` parity shards of `k` data shards. All slices must have the same length,
    /// which may be 0. Overwrites `parity` and allocates no memory.
    ///
    /// May be called for parts of shards, because each byte depends only on the bytes at the same
    /// offset.
    ///
    /// # Errors
    ///
    /// [`Error::Count`] or [`Error::Length`] if slices are missing or differ in length. In this
    /// case, nothing is written.
    pub fn encode(
        &self,
        data: &[impl AsRef<[u8]>],
        parity: &mut [impl AsMut<[u8]>],
    ) -> Result<(), Error> {
        let bytes = shards::check_inputs("data", data, self.k)?;
        shards::check_outputs("parity", parity, self.m, bytes)?;
        shards::with_slices(data, |data| self.parity.multiply(data, parity));
        Ok(())
    }

    /// Returns whether `parity` is what [`encode`](Self::encode) computes for `data`. Stops soon
    /// after the first difference.
    ///
    /// This shows that a shard is wrong, but not which one. To find it, use checksums.
    ///
    /// # Errors
    ///
    /// The same as for [`encode`](Self::encode).
    pub fn verify(
        &self,
        data: &[impl AsRef<[u8]>],
        parity: &[impl AsRef<[u8]>],
    ) -> Result<bool, Error> {
        let bytes = shards::check_inputs("data", data, self.k)?;
        let parity_bytes = shards::check_inputs("parity", parity, self.m)?;
        shards::check_length("parity", 0, bytes, parity_bytes)?;
        let matches = |data: &[&[u8]]| self.parity.matches(data, parity);
        Ok(shards::with_slices(data, matches))
    }

    /// Prepares to compute the shards in `wanted` from the first `k` shards in `present`, in
    /// ascending order.
    ///
    /// The result contains the `k` shards to read. To choose them yourself, pass exactly `k`
    /// shards. Shards in `wanted` are also computed if they are present. Inverts a matrix (`k`³
    /// products), unless the result is cached.
    ///
    /// # Errors
    ///
    /// [`Error::TooFew`] if fewer than `k` shards are present. [`Error::NoSuchShard`] if an index
    /// is invalid.
    pub fn rebuild(&self, present: ShardSet, wanted: ShardSet) -> Result<Arc<Rebuild>, Error> {
        let shards = self.k + self.m;
        let known = ShardSet::all(shards);
        if let Some(index) = present
            .without(known)
            .iter()
            .chain(wanted.without(known).iter())
            .next()
        {
            return Err(Error::NoSuchShard {
                index: usize::from(index),
                shards,
            });
        }

        if present.len() < self.k {
            return Err(Error::TooFew {
                needed: self.k,
                present: present.len(),
            });
        }

        let sources = present.iter().take(self.k).collect();
        self.cache.get(sources, wanted, || {
            Rebuild::new(self.kernel, &self.matrix, sources, wanted)
        })
    }

    /// Replaces each `None` in `shards` by the lost shard. `shards` contains the `k` data shards,
    /// followed by the `m` parity shards.
    ///
    /// This allocates memory for the missing shards. For many or long shards, use
    /// [`rebuild`](Self::rebuild) instead.
    ///
    /// # Errors
    ///
    /// [`Error::Count`] if there are not `k + m` entries, [`Error::TooFew`] if fewer than `k` are
    /// present, and [`Error::Length`] if these differ in length (`index` counts only present
    /// shards). In these cases, nothing is changed.
    pub fn reconstruct(&self, shards: &mut [Option<Vec<u8>>]) -> Result<(), Error> {
        if shards.len() != self.k + self.m {
            return Err(Error::Count {
                kind: "data and parity",
                expected: self.k + self.m,
                found: shards.len(),
            });
        }

        let present: ShardSet = (0..)
            .zip(&*shards)
            .filter_map(|(index, shard)| shard.as_ref().map(|_| index))
            .collect();
        let there: Vec<_> = shards.iter().flatten().collect();
        let bytes = shards::check_inputs("present", &there, there.len())?;

        let missing = ShardSet::all(shards.len()).without(present);
        if missing.is_empty() {
            return Ok(());
        }

        let rebuild = self.rebuild(present, missing)?;
        let mut made = vec![vec![0; bytes]; missing.len()];
        rebuild.run(&there[..self.k], &mut made)?;
        shards
            .iter_mut()
            .filter(|shard| shard.is_none())
            .zip(made)
            .for_each(|(shard, made)| *shard = Some(made));
        Ok(())
    }
}
