//! AVX2 kernel: computes 32 products at a time, with two look-ups of half bytes each (see
//! [`tables`](super::tables)).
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
    reason = "vector loads and stores through pointers, and functions that need AVX2"
)]

use core::arch::x86_64::*;

use super::{Entry, Group, prefetch, scalar, tables};

pub(super) static ENTRY: Entry = Entry {
    name: "avx2",
    table_bytes: 32,
    write_table: |c, tables| tables.extend_from_slice(&tables::NIBBLES[usize::from(c)]),
    multiply,
};

/// Size of a register in bytes.
const WIDTH: usize = 32;

/// Implements [`Multiply`](super::Multiply), which lists the conditions for callers. The CPU must
/// support AVX2.
#[target_feature(enable = "avx2")]
unsafe fn multiply(group: &Group, sources: &[&[u8]], from: usize, outputs: &mut [&mut [u8]]) {
    if outputs[0].len() < WIDTH {
        return scalar::multiply(group, sources, from, outputs);
    }
    // SAFETY: the outputs have at least `WIDTH` bytes, and their number is the number of rows. The
    // caller guarantees the other conditions.
    unsafe {
        match outputs {
            [a] => rows::<1, 4>(group, sources, from, [a]),
            [a, b] => rows::<2, 2>(group, sources, from, [a, b]),
            [a, b, c] => rows::<3, 2>(group, sources, from, [a, b, c]),
            [a, b, c, d] => rows::<4, 2>(group, sources, from, [a, b, c, d]),
            _ => unreachable!("a group has at most four rows"),
        }
    }
}

/// Computes `R` rows, with `WIDE` registers of each row at once as long as enough bytes remain.
///
/// # Safety
///
/// The same as for [`multiply`]. In addition, the outputs must have at least [`WIDTH`] bytes.
#[target_feature(enable = "avx2")]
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
/// The CPU must support AVX2. Every output must have `N * WIDTH` bytes after `at`, and every source
/// must have as many after `from + at`. `group` must have `R` rows, a column for each source, and a
/// table of 32 bytes for each coefficient.
#[inline]
#[target_feature(enable = "avx2")]
unsafe fn columns<const R: usize, const N: usize>(
    group: &Group,
    sources: &[&[u8]],
    from: usize,
    outputs: [*mut u8; R],
    at: usize,
) {
    let low_half = _mm256_set1_epi8(0x0f);
    let mut sums = [[_mm256_setzero_si256(); N]; R];
    for (j, source) in sources.iter().enumerate() {
        prefetch::ahead(source, from + at, N * WIDTH);
        let (mut low, mut high) = ([low_half; N], [low_half; N]);
        for n in 0..N {
            // SAFETY: the source has `WIDTH` bytes after `from + at + n * WIDTH`, because of the
            // conditions above.
            let bytes =
                unsafe { _mm256_loadu_si256(source.as_ptr().add(from + at + n * WIDTH).cast()) };
            low[n] = _mm256_and_si256(bytes, low_half);
            high[n] = _mm256_and_si256(_mm256_srli_epi16::<4>(bytes), low_half);
        }
        for (r, sum) in sums.iter_mut().enumerate() {
            // SAFETY: the group has 32 bytes for each of the `R` coefficients of each source. `j`
            // is the index of a source, and `r` is below `R`.
            let (of_low, of_high) = unsafe {
                let table: *const __m128i = group.tables.as_ptr().add((j * R + r) * 32).cast();
                (_mm_loadu_si128(table), _mm_loadu_si128(table.add(1)))
            };
            let (of_low, of_high) = (
                _mm256_broadcastsi128_si256(of_low),
                _mm256_broadcastsi128_si256(of_high),
            );
            for n in 0..N {
                let product = _mm256_xor_si256(
                    _mm256_shuffle_epi8(of_low, low[n]),
                    _mm256_shuffle_epi8(of_high, high[n]),
                );
                sum[n] = _mm256_xor_si256(sum[n], product);
            }
        }
    }

    for (output, sum) in outputs.iter().zip(sums) {
        for (n, bytes) in sum.into_iter().enumerate() {
            // SAFETY: the output has `WIDTH` bytes after `at + n * WIDTH`, because of the
            // conditions above.
            unsafe { _mm256_storeu_si256(output.add(at + n * WIDTH).cast(), bytes) };
        }
    }
}
