//! The 64 steps of SHA-256 for a block (FIPS 180-4, section 6.2.2), for eight messages in vector
//! registers.

use super::interleave::Steps;
use super::word::Word;
use super::words::Words;
use super::{Block, State};

/// The first 32 bits of the fractions of the cube roots of the first 64 primes.
#[rustfmt::skip]
pub(super) const ROOTS: [u32; 64] = [
    0x428a2f98, 0x71374491, 0xb5c0fbcf, 0xe9b5dba5, 0x3956c25b, 0x59f111f1, 0x923f82a4, 0xab1c5ed5,
    0xd807aa98, 0x12835b01, 0x243185be, 0x550c7dc3, 0x72be5d74, 0x80deb1fe, 0x9bdc06a7, 0xc19bf174,
    0xe49b69c1, 0xefbe4786, 0x0fc19dc6, 0x240ca1cc, 0x2de92c6f, 0x4a7484aa, 0x5cb0a9dc, 0x76f988da,
    0x983e5152, 0xa831c66d, 0xb00327c8, 0xbf597fc7, 0xc6e00bf3, 0xd5a79147, 0x06ca6351, 0x14292967,
    0x27b70a85, 0x2e1b2138, 0x4d2c6dfc, 0x53380d13, 0x650a7354, 0x766a0abb, 0x81c2c92e, 0x92722c85,
    0xa2bfe8a1, 0xa81a664b, 0xc24b8b70, 0xc76c51a3, 0xd192e819, 0xd6990624, 0xf40e3585, 0x106aa070,
    0x19a4c116, 0x1e376c08, 0x2748774c, 0x34b0bcb5, 0x391c0cb3, 0x4ed8aa4a, 0x5b9cca4f, 0x682e6ff3,
    0x748f82ee, 0x78a5636f, 0x84c87814, 0x8cc70208, 0x90befffa, 0xa4506ceb, 0xbef9a3f7, 0xc67178f2,
];

/// The SHA-256 of eight messages.
///
/// A turn has 16 of the 64 steps. They are about as many instructions as a whole block of MD5, and
/// so fill the time in which the steps of MD5 wait for each other.
pub(super) struct VectorSha256 {
    /// The state before the current block.
    state: [Words; 8],
    words: [Words; 8],
    /// The last 16 words of the message schedule. No step needs an older one.
    schedule: [Words; 16],
}

impl Steps for VectorSha256 {
    const LANES: usize = Words::LANES;
    const TURNS: usize = 4;
    /// The number of the turn within its block.
    type Turn<'a> = usize;

    #[inline(always)]
    unsafe fn load(states: &[State]) -> Self {
        // SAFETY: the caller guarantees AVX2.
        let state = unsafe { Words::of_states(states) };
        Self {
            state,
            words: state,
            schedule: [state[0]; 16],
        }
    }

    #[inline(always)]
    fn begin(&mut self, blocks: &[&[Block]], turn: usize) -> usize {
        if turn.is_multiple_of(Self::TURNS) {
            self.schedule = self.state[0].of_blocks(blocks, turn / Self::TURNS);
            for word in &mut self.schedule {
                *word = word.swap_bytes();
            }
        }
        turn % Self::TURNS
    }

    #[inline(always)]
    fn advance<const PART: usize>(&mut self, &turn: &usize) {
        if turn > 0 {
            self.schedule[PART] = next_word(&self.schedule, PART);
        }
        let root = ROOTS[turn % Self::TURNS * 16 + PART];
        self.words = step(self.words, self.schedule[PART], root);
    }

    #[inline(always)]
    fn end(&mut self, &turn: &usize) {
        if turn + 1 == Self::TURNS {
            for at in 0..8 {
                self.state[at] = self.state[at] + self.words[at];
            }
            self.words = self.state;
        }
    }

    #[inline(always)]
    fn store(&self, states: &mut [State]) {
        Words::to_states(self.state, states);
    }
}

/// Returns the word of the message schedule that comes 16 steps after the one at `at`.
#[inline(always)]
fn next_word(schedule: &[Words; 16], at: usize) -> Words {
    let (early, late) = (schedule[(at + 1) % 16], schedule[(at + 14) % 16]);
    let early = early.rotate_right(7) ^ early.rotate_right(18) ^ early.shift_right(3);
    let late = late.rotate_right(17) ^ late.rotate_right(19) ^ late.shift_right(10);
    schedule[at] + early + schedule[(at + 9) % 16] + late
}

#[inline(always)]
fn step([a, b, c, d, e, f, g, h]: [Words; 8], word: Words, root: u32) -> [Words; 8] {
    let of_e = e.rotate_right(6) ^ e.rotate_right(11) ^ e.rotate_right(25);
    let of_a = a.rotate_right(2) ^ a.rotate_right(13) ^ a.rotate_right(22);
    let choice = g ^ (e & (f ^ g));
    let majority = (a & b) | (c & (a | b));
    let sum = h + word + word.all(root) + choice + of_e;
    [(sum + of_a + majority).fence(), a, b, c, d + sum, e, f, g]
}
