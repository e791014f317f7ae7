//! The 64 steps of MD5 for a block (RFC 1321, section 3.4), for one message in an ordinary register
//! or for eight in a vector register.

use super::interleave::Steps;
use super::word::Word;
use super::{Block, State};

/// The first 32 bits of |sin(1)| to |sin(64)|.
#[rustfmt::skip]
const SINES: [u32; 64] = [
    0xd76aa478, 0xe8c7b756, 0x242070db, 0xc1bdceee, 0xf57c0faf, 0x4787c62a, 0xa8304613, 0xfd469501,
    0x698098d8, 0x8b44f7af, 0xffff5bb1, 0x895cd7be, 0x6b901122, 0xfd987193, 0xa679438e, 0x49b40821,
    0xf61e2562, 0xc040b340, 0x265e5a51, 0xe9b6c7aa, 0xd62f105d, 0x02441453, 0xd8a1e681, 0xe7d3fbc8,
    0x21e1cde6, 0xc33707d6, 0xf4d50d87, 0x455a14ed, 0xa9e3e905, 0xfcefa3f8, 0x676f02d9, 0x8d2a4c8a,
    0xfffa3942, 0x8771f681, 0x6d9d6122, 0xfde5380c, 0xa4beea44, 0x4bdecfa9, 0xf6bb4b60, 0xbebfbc70,
    0x289b7ec6, 0xeaa127fa, 0xd4ef3085, 0x04881d05, 0xd9d4d039, 0xe6db99e5, 0x1fa27cf8, 0xc4ac5665,
    0xf4292244, 0x432aff97, 0xab9423a7, 0xfc93a039, 0x655b59c3, 0x8f0ccc92, 0xffeff47d, 0x85845dd1,
    0x6fa87e4f, 0xfe2ce6e0, 0xa3014314, 0x4e0811a1, 0xf7537e82, 0xbd3af235, 0x2ad7d2bb, 0xeb86d391,
];

/// The rotations to the left in each round.
const ROTATIONS: [[u32; 4]; 4] = [
    [7, 12, 17, 22],
    [5, 9, 14, 20],
    [4, 11, 16, 23],
    [6, 10, 15, 21],
];

/// The MD5 of as many messages as `W` has lanes.
pub(super) struct Md5<W: Word> {
    /// The state before the current block.
    state: [W; 8],
    words: [W; 4],
}

impl<W: Word> Steps for Md5<W> {
    const LANES: usize = W::LANES;
    type Turn<'a> = W::Blocks<'a>;

    #[inline(always)]
    unsafe fn load(states: &[State]) -> Self {
        // SAFETY: the caller guarantees the instructions.
        let state = unsafe { W::of_states(states) };
        Self {
            state,
            words: [state[0], state[1], state[2], state[3]],
        }
    }

    #[inline(always)]
    fn begin<'a>(&mut self, blocks: &[&'a [Block]], turn: usize) -> W::Blocks<'a> {
        self.state[0].of_blocks(blocks, turn)
    }

    #[inline(always)]
    fn advance<const PART: usize>(&mut self, blocks: &W::Blocks<'_>) {
        self.step::<PART, 0>(blocks);
        self.step::<PART, 1>(blocks);
        self.step::<PART, 2>(blocks);
        self.step::<PART, 3>(blocks);
    }

    #[inline(always)]
    fn end(&mut self, _: &W::Blocks<'_>) {
        for at in 0..4 {
            self.state[at] = self.state[at] + self.words[at];
            self.words[at] = self.state[at];
        }
    }

    #[inline(always)]
    fn store(&self, states: &mut [State]) {
        W::to_states(self.state, states);
    }
}

impl<W: Word> Md5<W> {
    /// Only `b` comes from the step before, so each formula uses it as late as possible.
    #[inline(always)]
    fn step<const PART: usize, const NTH: usize>(&mut self, blocks: &W::Blocks<'_>) {
        let (round, at) = (PART / 4, PART % 4 * 4 + NTH);
        let [a, b, c, d] = self.words;
        let (mixed, word) = match round {
            0 => (d ^ (b & (c ^ d)), at),
            1 => (c ^ (d & (b ^ c)), 5 * at + 1),
            2 => (b ^ (c ^ d), 3 * at + 5),
            _ => (c ^ (b | !d), 7 * at),
        };
        // Left to itself, the compiler adds the constant last, and each step would take longer.
        let early = (a + W::word(blocks, word % 16) + a.all(SINES[16 * round + at])).fence();
        let sum = early + mixed;
        self.words = [d, b + sum.rotate_right(32 - ROTATIONS[round][NTH]), b, c];
    }
}
