//! Kernel for AVX-512 with GFNI: computes 64 products per instruction.
//!
//! `vgf2p8affineqb` multiplies each byte, as a vector of 8 bits, by an 8 × 8 matrix of bits.
//! Multiplication by a coefficient is such a matrix (see [`tables`]). So one
//! instruction replaces the masks, shifts, look-ups and XORs of AVX2, and the matrix takes 8 bytes
//! instead of 32.
//!
//! Costs for each coefficient and 64 bytes: one product and one XOR. A CPU that starts one of each
//! per cycle computes 64 products per cycle. With few rows, or with shards that do not fit into a
//! cache, loads limit the speed. So several registers of each source are processed at once, and the
//! matrix and the address of the source are loaded only once for them.
#![allow(
    unsafe_code,
    reason = "loads through pointers, and functions that need AVX-512 and GFNI"
)]

use core::arch::x86_64::*;

use super::vector::{self, Vector};
use super::{Entry, Group, tables};

pub(super) static ENTRY: Entry = Entry {
    name: "avx512-gfni",
    table_bytes: Gfni512::TABLE_BYTES,
    write_table: |c, tables| {
        tables.extend_from_slice(&tables::MATRICES[usize::from(c)].to_le_bytes())
    },
    multiply,
};

/// Implements [`Multiply`](super::Multiply), which lists the conditions for callers. The CPU must
/// support AVX-512F and GFNI.
#[target_feature(enable = "avx512f,gfni")]
unsafe fn multiply(group: &Group, sources: &[&[u8]], from: usize, outputs: &mut [&mut [u8]]) {
    // SAFETY: the caller guarantees the conditions.
    unsafe { vector::multiply::<Gfni512, 4, 4>(group, sources, from, outputs) }
}

#[derive(Clone, Copy)]
#[repr(transparent)]
struct Gfni512(__m512i);

// SAFETY: the register consists of 64 bytes with any values.
unsafe impl Vector for Gfni512 {
    const TABLE_BYTES: usize = 8;
    const PREFETCHES: bool = false;

    type Source = __m512i;
    /// The matrix, once for every 8 bytes.
    type Table = __m512i;

    #[inline]
    #[target_feature(enable = "avx512f,gfni")]
    unsafe fn into_source(self) -> Self::Source {
        self.0
    }

    #[inline]
    #[target_feature(enable = "avx512f,gfni")]
    unsafe fn load_table(table: *const u8) -> Self::Table {
        // SAFETY: the caller guarantees 8 bytes.
        _mm512_set1_epi64(unsafe { table.cast::<i64>().read_unaligned() })
    }

    #[inline]
    #[target_feature(enable = "avx512f,gfni")]
    unsafe fn add_product(self, table: Self::Table, source: Self::Source) -> Self {
        let product = _mm512_gf2p8affine_epi64_epi8::<0>(source, table);
        Self(_mm512_xor_si512(self.0, product))
    }
}
