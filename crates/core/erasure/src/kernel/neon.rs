//! NEON kernel: computes 16 products at a time, with two look-ups of half bytes each (see
//! [`tables`](super::tables)).
//!
//! `tbl` uses each byte of one register as an index into a table of 16 bytes in another one. NEON
//! can shift bytes, so the high half needs no mask. There are 32 registers, twice as many as in
//! AVX2, so each step computes four of them for every row.
#![allow(
    unsafe_code,
    reason = "loads through pointers, and functions that need NEON"
)]

use core::arch::aarch64::*;

use super::vector::{self, Vector};
use super::{Entry, Group, tables};

pub(super) static ENTRY: Entry = Entry {
    name: "neon",
    table_bytes: Neon::TABLE_BYTES,
    write_table: |c, tables| tables.extend_from_slice(&tables::NIBBLES[usize::from(c)]),
    multiply,
};

/// Implements [`Multiply`](super::Multiply), which lists the conditions for callers. The CPU must
/// support NEON.
#[target_feature(enable = "neon")]
unsafe fn multiply(group: &Group, sources: &[&[u8]], from: usize, outputs: &mut [&mut [u8]]) {
    // SAFETY: the caller guarantees the conditions.
    unsafe { vector::multiply::<Neon, 4, 4>(group, sources, from, outputs) }
}

#[derive(Clone, Copy)]
#[repr(transparent)]
struct Neon(uint8x16_t);

// SAFETY: the register consists of 16 bytes with any values.
unsafe impl Vector for Neon {
    const TABLE_BYTES: usize = 32;
    const PREFETCHES: bool = false;

    /// The low and the high half of each byte.
    type Source = [uint8x16_t; 2];
    /// The products of all low halves, and those of all high halves.
    type Table = [uint8x16_t; 2];

    #[inline]
    #[target_feature(enable = "neon")]
    unsafe fn into_source(self) -> Self::Source {
        [vandq_u8(self.0, vdupq_n_u8(0x0f)), vshrq_n_u8::<4>(self.0)]
    }

    #[inline]
    #[target_feature(enable = "neon")]
    unsafe fn load_table(table: *const u8) -> Self::Table {
        // SAFETY: the caller guarantees 32 bytes.
        unsafe { [vld1q_u8(table), vld1q_u8(table.add(16))] }
    }

    #[inline]
    #[target_feature(enable = "neon")]
    unsafe fn add_product(self, table: Self::Table, source: Self::Source) -> Self {
        let (low, high) = (
            vqtbl1q_u8(table[0], source[0]),
            vqtbl1q_u8(table[1], source[1]),
        );
        Self(veorq_u8(self.0, veorq_u8(low, high)))
    }
}
