//! AVX2 kernel: computes 32 products at a time, with two look-ups of half bytes each (see
//! [`tables`]).
//!
//! `vpshufb` uses each byte of one register as an index into a table of 16 bytes in another
//! register. It works separately for both 16-byte halves, so both contain the same table. Indexes
//! must be below 16. The low half of each source byte is extracted with a mask, and the high half
//! with a shift and a mask (the shift works on 16-bit numbers, because there is none for bytes).
//! This is done once per source for all rows.
//!
//! Costs for each coefficient and 32 bytes: two look-ups and two XORs. A CPU that executes two of
//! each per cycle computes 32 products per cycle.
#![allow(
    unsafe_code,
    reason = "loads through pointers, and functions that need AVX2"
)]

use core::arch::x86_64::*;

use super::vector::{self, Vector};
use super::{Entry, Group, tables};

pub(super) static ENTRY: Entry = Entry {
    name: "avx2",
    table_bytes: Avx2::TABLE_BYTES,
    write_table: |c, tables| tables.extend_from_slice(&tables::NIBBLES[usize::from(c)]),
    multiply,
};

/// Implements [`Multiply`](super::Multiply), which lists the conditions for callers. The CPU must
/// support AVX2.
#[target_feature(enable = "avx2")]
unsafe fn multiply(group: &Group, sources: &[&[u8]], from: usize, outputs: &mut [&mut [u8]]) {
    // SAFETY: the caller guarantees the conditions.
    unsafe { vector::multiply::<Avx2, 2, 2>(group, sources, from, outputs) }
}

#[derive(Clone, Copy)]
#[repr(transparent)]
struct Avx2(__m256i);

// SAFETY: the register consists of 32 bytes with any values.
unsafe impl Vector for Avx2 {
    const TABLE_BYTES: usize = 32;
    const PREFETCHES: bool = true;

    /// The low and the high half of each byte.
    type Source = [__m256i; 2];
    /// The products of all low halves, and those of all high halves.
    type Table = [__m256i; 2];

    #[inline]
    #[target_feature(enable = "avx2")]
    unsafe fn into_source(self) -> Self::Source {
        let low_half = _mm256_set1_epi8(0x0f);
        let low = _mm256_and_si256(self.0, low_half);
        let high = _mm256_and_si256(_mm256_srli_epi16::<4>(self.0), low_half);
        [low, high]
    }

    #[inline]
    #[target_feature(enable = "avx2")]
    unsafe fn load_table(table: *const u8) -> Self::Table {
        // SAFETY: the caller guarantees 32 bytes.
        unsafe {
            [
                _mm256_broadcastsi128_si256(_mm_loadu_si128(table.cast())),
                _mm256_broadcastsi128_si256(_mm_loadu_si128(table.add(16).cast())),
            ]
        }
    }

    #[inline]
    #[target_feature(enable = "avx2")]
    unsafe fn add_product(self, table: Self::Table, source: Self::Source) -> Self {
        let low = _mm256_shuffle_epi8(table[0], source[0]);
        let high = _mm256_shuffle_epi8(table[1], source[1]);
        Self(_mm256_xor_si256(self.0, _mm256_xor_si256(low, high)))
    }
}
