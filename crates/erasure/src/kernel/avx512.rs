//! Kernel for AVX-512 without GFNI. It works like [`avx2`](super::avx2), with registers of twice
//! the size.
//!
//! This is for the Xeons of 2017 to 2020 (Skylake, Cascade Lake). `vpternlog` adds the results of
//! both look-ups to the sum at once.
//!
//! Costs for each coefficient and 64 bytes: two look-ups and one XOR.
#![allow(
    unsafe_code,
    reason = "vector loads and stores through pointers, and functions that need AVX-512"
)]

use core::arch::x86_64::*;

use super::{Entry, Group, prefetch, scalar, tables};

pub(super) static ENTRY: Entry = Entry {
    name: "avx512",
    table_bytes: 32,
    write_table: |c, tables| tables.extend_from_slice(&tables::NIBBLES[usize::from(c)]),
    multiply,
};

/// Size of a register in bytes.
const WIDTH: usize = 64;

/// The truth table of a ^ b ^ c for `vpternlog`.
const XOR_OF_THREE: i32 = 0x96;

/// Implements [`Multiply`](super::Multiply), which lists the conditions for callers. The CPU must
/// support AVX-512F and AVX-512BW.
#[target_feature(enable = "avx512f,avx512bw")]
unsafe fn multiply(group: &Group, sources: &[&[u8]], from: usize, outputs: &mut [&mut [u8]]) {
    if outputs[0].len() < WIDTH {
        return scalar::multiply(group, sources, from, outputs);
    }
    // SAFETY: the outputs have at least `WIDTH` bytes, and their number is the number of rows. The
    // caller guarantees the other conditions.
    unsafe {
        match outputs {
            [a] => rows::<1, 4>(group, sources, from, [a]),
            [a, b] => rows::<2, 4>(group, sources, from, [a, b]),
            [a, b, c] => rows::<3, 4>(group, sources, from, [a, b, c]),
            [a, b, c, d] => rows::<4, 4>(group, sources, from, [a, b, c, d]),
            _ => unreachable!("a group has at most four rows"),
        }
    }
}

/// Computes `R` rows, with `WIDE` registers of each row at once as long as enough bytes remain.
///
/// # Safety
///
/// The same as for [`multiply`]. In addition, the outputs must have at least [`WIDTH`] bytes.
#[target_feature(enable = "avx512f,avx512bw")]
unsafe fn rows<const R: usize, const WIDE: usize>(
    group: &Group,
    sources: &[&[u8]],
    from: usize,
    outputs: [&mut [u8]; R],
) {
    let bytes = outputs[0].len();
    let outputs = outputs.map(|output| output.as_mut_ptr());
    // Start of the aligned part of the first output. Other outputs usually have the same alignment.
    let mut at = outputs[0].addr().wrapping_neg() % WIDTH;
    // SAFETY: each call accesses `WIDE * WIDTH` or `WIDTH` bytes after its offset. The conditions
    // of the loops ensure that these are within `bytes`. `bytes` is at least `WIDTH`, so this is
    // also true for the first and the last call.
    unsafe {
        if at > 0 {
            columns::<R, 1>(group, sources, from, outputs, 0);
        }
        while at + WIDE * WIDTH <= bytes {
            columns::<R, WIDE>(group, sources, from, outputs, at);
            at += WIDE * WIDTH;
        }
        while at + WIDTH <= bytes {
            columns::<R, 1>(group, sources, from, outputs, at);
            at += WIDTH;
        }
        if at < bytes {
            columns::<R, 1>(group, sources, from, outputs, bytes - WIDTH);
        }
    }
}

/// Computes `N` registers of each row, at offset `at` of the outputs.
///
/// # Safety
///
/// The CPU must support AVX-512F and AVX-512BW. Every output must have `N * WIDTH` bytes after
/// `at`, and every source must have as many after `from + at`. `group` must have `R` rows, a column
/// for each source, and a table of 32 bytes for each coefficient.
#[inline]
#[target_feature(enable = "avx512f,avx512bw")]
unsafe fn columns<const R: usize, const N: usize>(
    group: &Group,
    sources: &[&[u8]],
    from: usize,
    outputs: [*mut u8; R],
    at: usize,
) {
    let low_half = _mm512_set1_epi8(0x0f);
    let mut sums = [[_mm512_setzero_si512(); N]; R];
    for (j, source) in sources.iter().enumerate() {
        prefetch::ahead(source, from + at, N * WIDTH);
        let (mut low, mut high) = ([low_half; N], [low_half; N]);
        for n in 0..N {
            // SAFETY: the source has `WIDTH` bytes after `from + at + n * WIDTH`, because of the
            // conditions above.
            let bytes =
                unsafe { _mm512_loadu_si512(source.as_ptr().add(from + at + n * WIDTH).cast()) };
            low[n] = _mm512_and_si512(bytes, low_half);
            high[n] = _mm512_and_si512(_mm512_srli_epi16::<4>(bytes), low_half);
        }
        for (r, sum) in sums.iter_mut().enumerate() {
            // SAFETY: the group has 32 bytes for each of the `R` coefficients of each source. `j`
            // is the index of a source, and `r` is below `R`.
            let (of_low, of_high) = unsafe {
                let table: *const __m128i = group.tables.as_ptr().add((j * R + r) * 32).cast();
                (_mm_loadu_si128(table), _mm_loadu_si128(table.add(1)))
            };
            let (of_low, of_high) = (
                _mm512_broadcast_i32x4(of_low),
                _mm512_broadcast_i32x4(of_high),
            );
            for n in 0..N {
                sum[n] = _mm512_ternarylogic_epi64::<XOR_OF_THREE>(
                    sum[n],
                    _mm512_shuffle_epi8(of_low, low[n]),
                    _mm512_shuffle_epi8(of_high, high[n]),
                );
            }
        }
    }

    for (output, sum) in outputs.iter().zip(sums) {
        for (n, bytes) in sum.into_iter().enumerate() {
            // SAFETY: the output has `WIDTH` bytes after `at + n * WIDTH`, because of the
            // conditions above.
            unsafe { _mm512_storeu_si512(output.add(at + n * WIDTH).cast(), bytes) };
        }
    }
}
