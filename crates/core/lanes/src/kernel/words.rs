//! One word of each of eight messages, with the operators of `u32`.
//!
//! Everything is inlined into the hash function that calls it (the *kernel*), because only that
//! function is compiled with target features such as AVX2. A closure would not inherit these
//! features, so the code uses plain loops.

use core::arch::asm;
use core::arch::x86_64::*;
use core::mem::transmute;
use core::ops::{Add, BitAnd, BitOr, BitXor, Not};

use super::word::Word;
use super::{Block, State};

/// Eight words. A value exists only if the processor has AVX2, so its methods are safe.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub(super) struct Words(__m256i);

macro_rules! operators {
    ($($operator:ident $method:ident $instruction:ident;)*) => {$(
        impl $operator for Words {
            type Output = Self;

            #[inline(always)]
            fn $method(self, other: Self) -> Self {
                // SAFETY: a `Words` exists only if the processor has AVX2.
                Self(unsafe { $instruction(self.0, other.0) })
            }
        }
    )*};
}

operators! {
    Add add _mm256_add_epi32;
    BitAnd bitand _mm256_and_si256;
    BitOr bitor _mm256_or_si256;
    BitXor bitxor _mm256_xor_si256;
}

impl Not for Words {
    type Output = Self;

    #[inline(always)]
    fn not(self) -> Self {
        self ^ self.all(u32::MAX)
    }
}

impl Word for Words {
    const LANES: usize = 8;
    /// Element `i` has word `i` of every lane.
    type Blocks<'a> = [Self; 16];

    #[inline(always)]
    unsafe fn of_states(states: &[State]) -> [Self; 8] {
        let states = *states.first_chunk().expect("a state for each lane");
        // SAFETY: both types are 256 bytes with any values, and the caller guarantees AVX2.
        transposed(unsafe { transmute::<[State; 8], [Self; 8]>(states) })
    }

    #[inline(always)]
    fn to_states(words: [Self; 8], states: &mut [State]) {
        // SAFETY: both types are 256 bytes with any values.
        let all = unsafe { transmute::<[Self; 8], [State; 8]>(transposed(words)) };
        states[..Self::LANES].copy_from_slice(&all);
    }

    #[inline(always)]
    fn of_blocks(self, blocks: &[&[Block]], at: usize) -> [Self; 16] {
        let mut halves = [[self; 8]; 2];
        for (lane, blocks) in blocks[..Self::LANES].iter().enumerate() {
            // The processor does not foresee the reads of so many messages by itself.
            let later = blocks.as_ptr().wrapping_add(at + 4);
            // SAFETY: a prefetch accepts any address.
            unsafe { _mm_prefetch::<_MM_HINT_T1>(later.cast()) };
            // SAFETY: both types are 64 bytes with any values.
            [halves[0][lane], halves[1][lane]] =
                unsafe { transmute::<Block, [Self; 2]>(blocks[at]) };
        }
        let halves = [transposed(halves[0]), transposed(halves[1])];
        // SAFETY: both types are 16 values in a row.
        unsafe { transmute::<[[Self; 8]; 2], [Self; 16]>(halves) }
    }

    #[inline(always)]
    fn word(blocks: &[Self; 16], at: usize) -> Self {
        blocks[at]
    }

    #[inline(always)]
    fn all(self, word: u32) -> Self {
        // SAFETY: a `Words` exists only if the processor has AVX2.
        Self(unsafe { _mm256_set1_epi32(word.cast_signed()) })
    }

    #[inline(always)]
    fn rotate_right(self, bits: u32) -> Self {
        // SAFETY: a `Words` exists only if the processor has AVX2.
        self.shift_right(bits) | Self(unsafe { _mm256_sllv_epi32(self.0, self.all(32 - bits).0) })
    }

    #[inline(always)]
    fn fence(self) -> Self {
        #[inline]
        #[target_feature(enable = "avx2")]
        fn fence(mut words: __m256i) -> __m256i {
            // SAFETY: the assembly is empty.
            unsafe {
                asm!("/* {} */", inout(ymm_reg) words, options(nomem, nostack, preserves_flags))
            };
            words
        }
        // SAFETY: a `Words` exists only if the processor has AVX2.
        Self(unsafe { fence(self.0) })
    }
}

impl Words {
    #[inline(always)]
    pub fn shift_right(self, bits: u32) -> Self {
        // SAFETY: a `Words` exists only if the processor has AVX2.
        Self(unsafe { _mm256_srlv_epi32(self.0, self.all(bits).0) })
    }

    #[inline(always)]
    pub fn swap_bytes(self) -> Self {
        let (low, high) = (0x0405_0607_0001_0203, 0x0c0d_0e0f_0809_0a0b);
        // SAFETY: a `Words` exists only if the processor has AVX2.
        Self(unsafe { _mm256_shuffle_epi8(self.0, _mm256_setr_epi64x(low, high, low, high)) })
    }
}

/// Transposes a matrix of 8 × 8 words, by swapping blocks of 1 × 1, 2 × 2 and 4 × 4 words in turn.
#[inline(always)]
fn transposed(rows: [Words; 8]) -> [Words; 8] {
    let (mut pairs, mut fours, mut columns) = (rows, rows, rows);
    // SAFETY: a `Words` exists only if the processor has AVX2.
    unsafe {
        for at in [0, 2, 4, 6] {
            pairs[at].0 = _mm256_unpacklo_epi32(rows[at].0, rows[at + 1].0);
            pairs[at + 1].0 = _mm256_unpackhi_epi32(rows[at].0, rows[at + 1].0);
        }
        for (to, at) in [(0, 0), (2, 1), (4, 4), (6, 5)] {
            fours[to].0 = _mm256_unpacklo_epi64(pairs[at].0, pairs[at + 2].0);
            fours[to + 1].0 = _mm256_unpackhi_epi64(pairs[at].0, pairs[at + 2].0);
        }
        for at in 0..4 {
            columns[at].0 = _mm256_permute2x128_si256::<0x20>(fours[at].0, fours[at + 4].0);
            columns[at + 4].0 = _mm256_permute2x128_si256::<0x31>(fours[at].0, fours[at + 4].0);
        }
    }
    columns
}
