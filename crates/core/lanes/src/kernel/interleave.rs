//! The loop of all kernels, which alternates between the steps of several hashes.
//!
//! A processor runs independent instructions at the same time, but it looks only about a hundred
//! instructions ahead. So the hashes must alternate after every few steps, and not after a block.

use super::{Block, Lanes, State};
use crate::LANES;

/// The compression function of a hash, cut into short parts.
///
/// One *turn* of the loop calls [`Self::begin`], then [`Self::advance`] for the parts 0 to 15, and
/// then [`Self::end`]. All methods must be inlined into the kernel, because only that function is
/// compiled with target features such as AVX2.
pub(super) trait Steps {
    /// The number of messages.
    const LANES: usize;

    /// The number of turns for one block.
    const TURNS: usize = 1;

    /// The input of one turn, which [`Self::begin`] prepares for the parts.
    type Turn<'a>;

    /// Begins with the first [`Self::LANES`] of `states`.
    ///
    /// # Safety
    ///
    /// The processor must have the instructions that the implementation uses.
    unsafe fn load(states: &[State]) -> Self;

    fn begin<'a>(&mut self, blocks: &[&'a [Block]], turn: usize) -> Self::Turn<'a>;

    fn advance<const PART: usize>(&mut self, turn: &Self::Turn<'_>);

    fn end(&mut self, turn: &Self::Turn<'_>);

    fn store(&self, states: &mut [State]);
}

/// Stands for the algorithm that a kernel does not compute.
pub(super) struct Nothing;

impl Steps for Nothing {
    const LANES: usize = 0;
    type Turn<'a> = ();

    unsafe fn load(_: &[State]) -> Self {
        Self
    }

    fn begin(&mut self, _: &[&[Block]], _: usize) {}

    fn advance<const PART: usize>(&mut self, (): &()) {}

    fn end(&mut self, (): &()) {}

    fn store(&self, _: &mut [State]) {}
}

/// Two hashes of the same algorithm, side by side.
impl<A: Steps, B: Steps> Steps for (A, B) {
    const LANES: usize = A::LANES + B::LANES;
    type Turn<'a> = (A::Turn<'a>, B::Turn<'a>);

    #[inline(always)]
    unsafe fn load(states: &[State]) -> Self {
        const { assert!(A::TURNS == 1 && B::TURNS == 1) };
        // SAFETY: the caller guarantees the instructions.
        unsafe { (A::load(states), B::load(&states[A::LANES..])) }
    }

    #[inline(always)]
    fn begin<'a>(&mut self, blocks: &[&'a [Block]], turn: usize) -> Self::Turn<'a> {
        let first = self.0.begin(blocks, turn);
        (first, self.1.begin(&blocks[A::LANES..], turn))
    }

    #[inline(always)]
    fn advance<const PART: usize>(&mut self, turn: &Self::Turn<'_>) {
        self.0.advance::<PART>(&turn.0);
        self.1.advance::<PART>(&turn.1);
    }

    #[inline(always)]
    fn end(&mut self, turn: &Self::Turn<'_>) {
        self.0.end(&turn.0);
        self.1.end(&turn.1);
    }

    #[inline(always)]
    fn store(&self, states: &mut [State]) {
        self.0.store(states);
        self.1.store(&mut states[A::LANES..]);
    }
}

/// Runs `turns` turns of the MD5 messages of `M` and the SHA-256 messages of `S`.
///
/// # Safety
///
/// The processor must have the instructions of `M` and `S`.
#[inline(always)]
pub(super) unsafe fn interleave<M: Steps, S: Steps>(lanes: &mut [Lanes<'_>; 2], turns: usize) {
    let [md5_lanes, sha256_lanes] = lanes;
    // SAFETY: the caller guarantees the instructions.
    let (mut md5, mut sha256) =
        unsafe { (M::load(&md5_lanes.states), S::load(&sha256_lanes.states)) };
    let md5_blocks = first_blocks::<M>(md5_lanes, turns);
    let sha256_blocks = first_blocks::<S>(sha256_lanes, turns);
    for turn in 0..turns {
        let md5_turn = md5.begin(&md5_blocks, turn);
        let sha256_turn = sha256.begin(&sha256_blocks, turn);
        // A macro unrolls the parts, because arrays stay in registers only if all indexes into them
        // are constants.
        macro_rules! parts {
            ($($part:literal)*) => {$(
                md5.advance::<$part>(&md5_turn);
                sha256.advance::<$part>(&sha256_turn);
            )*};
        }
        parts!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15);
        md5.end(&md5_turn);
        sha256.end(&sha256_turn);
    }
    md5.store(&mut md5_lanes.states);
    sha256.store(&mut sha256_lanes.states);
}

/// Returns the blocks for `turns` turns. With equal lengths, the loop needs only one bounds check.
#[inline(always)]
fn first_blocks<'a, T: Steps>(lanes: &Lanes<'a>, turns: usize) -> [&'a [Block]; LANES] {
    let mut all = lanes.blocks;
    for blocks in &mut all[..T::LANES] {
        *blocks = &blocks[..turns / T::TURNS];
    }
    all
}
