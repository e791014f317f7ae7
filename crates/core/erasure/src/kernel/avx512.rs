//! Kernel for AVX-512 without GFNI. It works like [`avx2`](super::avx2), with registers of twice
//! the size.
//!
//! This is for the Xeons of 2017 to 2020 (Skylake, Cascade Lake). `vpternlog` adds the results of
//! both look-ups to the sum at once.
//!
//! Costs for each coefficient and 64 bytes: two look-ups and one XOR.
#![allow(
    unsafe_code,
    reason = "loads through pointers, and functions that need AVX-512"
)]

use core::arch::x86_64::*;

use super::vector::{self, Vector};
use super::{Entry, Group, tables};

pub(super) static ENTRY: Entry = Entry {
    name: "avx512",
    table_bytes: Avx512::TABLE_BYTES,
    write_table: |c, tables| tables.extend_from_slice(&tables::NIBBLES[usize::from(c)]),
    multiply,
};

/// The truth table of a ^ b ^ c for `vpternlog`.
const XOR_OF_THREE: i32 = 0x96;

/// Implements [`Multiply`](super::Multiply), which lists the conditions for callers. The CPU must
/// support AVX-512F and AVX-512BW.
#[target_feature(enable = "avx512f,avx512bw")]
unsafe fn multiply(group: &Group, sources: &[&[u8]], from: usize, outputs: &mut [&mut [u8]]) {
    // SAFETY: the caller guarantees the conditions.
    unsafe { vector::multiply::<Avx512, 4, 4>(group, sources, from, outputs) }
}

#[derive(Clone, Copy)]
#[repr(transparent)]
struct Avx512(__m512i);

// SAFETY: the register consists of 64 bytes with any values.
unsafe impl Vector for Avx512 {
    const TABLE_BYTES: usize = 32;
    const PREFETCHES: bool = true;

    /// The low and the high half of each byte.
    type Source = [__m512i; 2];
    /// The products of all low halves, and those of all high halves.
    type Table = [__m512i; 2];

    #[inline]
    #[target_feature(enable = "avx512f,avx512bw")]
    unsafe fn into_source(self) -> Self::Source {
        let low_half = _mm512_set1_epi8(0x0f);
        let low = _mm512_and_si512(self.0, low_half);
        let high = _mm512_and_si512(_mm512_srli_epi16::<4>(self.0), low_half);
        [low, high]
    }

    #[inline]
    #[target_feature(enable = "avx512f,avx512bw")]
    unsafe fn load_table(table: *const u8) -> Self::Table {
        // SAFETY: the caller guarantees 32 bytes.
        unsafe {
            [
                _mm512_broadcast_i32x4(_mm_loadu_si128(table.cast())),
                _mm512_broadcast_i32x4(_mm_loadu_si128(table.add(16).cast())),
            ]
        }
    }

    #[inline]
    #[target_feature(enable = "avx512f,avx512bw")]
    unsafe fn add_product(self, table: Self::Table, source: Self::Source) -> Self {
        let low = _mm512_shuffle_epi8(table[0], source[0]);
        let high = _mm512_shuffle_epi8(table[1], source[1]);
        Self(_mm512_ternarylogic_epi64::<XOR_OF_THREE>(self.0, low, high))
    }
}
