//! The operations on 32-bit words that the steps of a hash need, so that the same steps serve one
//! message and eight.

use core::arch::asm;
use core::hint::black_box;
use core::num::Wrapping;
use core::ops::{Add, BitAnd, BitOr, BitXor, Not};

use super::{Block, State};

/// One word of each of several messages. A value exists only if the processor has the instructions
/// for its type, so the methods that take one are safe.
pub(super) trait Word:
    Copy
    + Add<Output = Self>
    + BitAnd<Output = Self>
    + BitOr<Output = Self>
    + BitXor<Output = Self>
    + Not<Output = Self>
{
    /// The number of messages.
    const LANES: usize;

    /// One block of each message.
    type Blocks<'a>;

    /// Transposes the states, so that element `i` of the result has word `i` of every lane.
    ///
    /// # Safety
    ///
    /// The processor must have the instructions for this type.
    unsafe fn of_states(states: &[State]) -> [Self; 8];

    /// The reverse of [`Self::of_states`].
    fn to_states(words: [Self; 8], states: &mut [State]);

    /// Returns block `at` of each lane.
    fn of_blocks<'a>(self, blocks: &[&'a [Block]], at: usize) -> Self::Blocks<'a>;

    /// Returns the little-endian word `at` of each block.
    fn word(blocks: &Self::Blocks<'_>, at: usize) -> Self;

    /// Returns `word` in each lane.
    fn all(self, word: u32) -> Self;

    fn rotate_right(self, bits: u32) -> Self;

    /// Returns the word unchanged, but hides that from the compiler, and costs no instruction. The
    /// compiler keeps all fences in their order, so it cannot undo the interleaving of two hashes.
    fn fence(self) -> Self;
}

/// A word of one message, in an ordinary register.
pub(super) type Scalar = Wrapping<u32>;

impl Word for Scalar {
    const LANES: usize = 1;
    type Blocks<'a> = &'a Block;

    #[inline(always)]
    unsafe fn of_states(states: &[State]) -> [Self; 8] {
        states[0].map(Wrapping)
    }

    #[inline(always)]
    fn to_states(words: [Self; 8], states: &mut [State]) {
        states[0] = words.map(|word| word.0);
    }

    #[inline(always)]
    fn of_blocks<'a>(self, blocks: &[&'a [Block]], at: usize) -> &'a Block {
        // Otherwise the compiler keeps the start and the offset, and runs out of registers.
        black_box(&blocks[0][at])
    }

    #[inline(always)]
    fn word(block: &&Block, at: usize) -> Self {
        Wrapping(u32::from_le_bytes(block.as_chunks().0[at]))
    }

    #[inline(always)]
    fn all(self, word: u32) -> Self {
        Wrapping(word)
    }

    #[inline(always)]
    fn rotate_right(self, bits: u32) -> Self {
        Wrapping(self.0.rotate_right(bits))
    }

    #[inline(always)]
    #[allow(asm_sub_register, reason = "the register is only named in a comment")]
    fn fence(mut self) -> Self {
        // SAFETY: the assembly is empty.
        unsafe { asm!("/* {} */", inout(reg) self.0, options(nomem, nostack, preserves_flags)) };
        self
    }
}
