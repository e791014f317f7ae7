//! SHA-256 of one message, with the SHA instructions of x86-64.
//!
//! One instruction computes two steps, and takes several cycles for them. Other messages, and MD5,
//! can use the processor meanwhile.
//!
//! Source: Gulley et al., "Intel SHA Extensions", 2013.

use core::arch::asm;
use core::arch::x86_64::*;
use core::mem::transmute;

use super::interleave::Steps;
use super::sha256_vector::ROOTS;
use super::{Block, State};

/// The SHA-256 of one message. A value exists only if the processor has SHA and SSSE3.
pub(super) struct NativeSha256 {
    /// The state before the current block. The instructions want the words A, B, E and F in one
    /// register, and C, D, G and H in the other, each from the highest lane down.
    state: [__m128i; 2],
    words: [__m128i; 2],
    /// The last 16 words of the message schedule.
    schedule: [__m128i; 4],
}

impl Steps for NativeSha256 {
    const LANES: usize = 1;
    type Turn<'a> = ();

    #[inline(always)]
    unsafe fn load(states: &[State]) -> Self {
        let [a, b, c, d, e, f, g, h] = states[0];
        // SAFETY: both types are 32 bytes with any values.
        let state = unsafe { transmute::<State, [__m128i; 2]>([f, e, b, a, h, g, d, c]) };
        Self {
            state,
            words: state,
            schedule: [state[0]; 4],
        }
    }

    #[inline(always)]
    fn begin(&mut self, blocks: &[&[Block]], turn: usize) {
        // SAFETY: both types are 64 bytes with any values, and the processor has SSSE3.
        unsafe {
            let big_endian = _mm_set_epi64x(0x0c0d_0e0f_0809_0a0b, 0x0405_0607_0001_0203);
            self.schedule = transmute::<Block, [__m128i; 4]>(blocks[0][turn]);
            for words in &mut self.schedule {
                *words = _mm_shuffle_epi8(*words, big_endian);
            }
        }
    }

    #[inline(always)]
    fn advance<const PART: usize>(&mut self, (): &()) {
        let (schedule, [abef, cdgh]) = (&mut self.schedule, self.words);
        // SAFETY: the processor has the instructions, and four words are any 16 bytes.
        unsafe {
            if PART >= 4 {
                let (third, fourth) = (schedule[(PART + 2) % 4], schedule[(PART + 3) % 4]);
                let early = _mm_sha256msg1_epu32(schedule[PART % 4], schedule[(PART + 1) % 4]);
                let sum = _mm_add_epi32(early, _mm_alignr_epi8::<4>(fourth, third));
                schedule[PART % 4] = _mm_sha256msg2_epu32(sum, fourth);
            }
            let roots = transmute::<[u32; 4], __m128i>(ROOTS.as_chunks().0[PART]);
            let input = _mm_add_epi32(schedule[PART % 4], roots);
            // After two steps, the old A, B, E and F have become C, D, G and H.
            let middle = _mm_sha256rnds2_epu32(cdgh, abef, input);
            let mut last = _mm_sha256rnds2_epu32(abef, middle, _mm_shuffle_epi32::<0x0e>(input));
            // This does the same as `Word::fence`.
            asm!("/* {} */", inout(xmm_reg) last, options(nomem, nostack, preserves_flags));
            self.words = [last, middle];
        }
    }

    #[inline(always)]
    fn end(&mut self, (): &()) {
        for at in 0..2 {
            // SAFETY: every x86-64 processor has SSE2.
            self.state[at] = unsafe { _mm_add_epi32(self.state[at], self.words[at]) };
        }
        self.words = self.state;
    }

    #[inline(always)]
    fn store(&self, states: &mut [State]) {
        // SAFETY: both types are 32 bytes with any values.
        let [f, e, b, a, h, g, d, c] = unsafe { transmute::<[__m128i; 2], State>(self.state) };
        states[0] = [a, b, c, d, e, f, g, h];
    }
}
