//! Kernel for AVX2 with GFNI. It works like [`gfni512`](super::gfni512), with registers of half the
//! size.
//!
//! This is for CPUs with GFNI but without AVX-512, which are most Intel desktop CPUs since 2021.
#![allow(
    unsafe_code,
    reason = "loads through pointers, and functions that need AVX2 and GFNI"
)]

use core::arch::x86_64::*;

use super::vector::{self, Vector};
use super::{Entry, Group, tables};

pub(super) static ENTRY: Entry = Entry {
    name: "avx2-gfni",
    table_bytes: Gfni256::TABLE_BYTES,
    write_table: |c, tables| {
        tables.extend_from_slice(&tables::MATRICES[usize::from(c)].to_le_bytes())
    },
    multiply,
};

/// Implements [`Multiply`](super::Multiply), which lists the conditions for callers. The CPU must
/// support AVX2 and GFNI.
#[target_feature(enable = "avx2,gfni")]
unsafe fn multiply(group: &Group, sources: &[&[u8]], from: usize, outputs: &mut [&mut [u8]]) {
    // SAFETY: the caller guarantees the conditions.
    unsafe { vector::multiply::<Gfni256, 4, 2>(group, sources, from, outputs) }
}

#[derive(Clone, Copy)]
#[repr(transparent)]
struct Gfni256(__m256i);

// SAFETY: the register consists of 32 bytes with any values.
unsafe impl Vector for Gfni256 {
    const TABLE_BYTES: usize = 8;
    const PREFETCHES: bool = false;

    type Source = __m256i;
    /// The matrix, once for every 8 bytes.
    type Table = __m256i;

    #[inline]
    #[target_feature(enable = "avx2,gfni")]
    unsafe fn into_source(self) -> Self::Source {
        self.0
    }

    #[inline]
    #[target_feature(enable = "avx2,gfni")]
    unsafe fn load_table(table: *const u8) -> Self::Table {
        // SAFETY: the caller guarantees 8 bytes.
        _mm256_set1_epi64x(unsafe { table.cast::<i64>().read_unaligned() })
    }

    #[inline]
    #[target_feature(enable = "avx2,gfni")]
    unsafe fn add_product(self, table: Self::Table, source: Self::Source) -> Self {
        let product = _mm256_gf2p8affine_epi64_epi8::<0>(source, table);
        Self(_mm256_xor_si256(self.0, product))
    }
}
