//! The reference kernel, which works on every CPU: no intrinsics, no tables, no `unsafe`.
//!
//! The goal is to compute s = c₀·x₀ + c₁·x₁ + … for a block of bytes of the sources x. Write each
//! coefficient as bits, c = Σ 2ᵇ·(bit b of c), and exchange the sums:
//!
//! ```text
//! s = Σ 2ᵇ · ( sum of those x whose coefficient has bit b )
//!   = 2·( … 2·( 2·(those with bit 7) + (those with bit 6) ) + … ) + (those with bit 0)  (Horner)
//! ```
//!
//! So a block takes seven doublings, regardless of the number of sources, and about four XORs per
//! source. Doubling a byte is a shift, followed by an XOR with `0x1D` if the top bit was set. Loops
//! without branches do both for a block of bytes, so the compiler uses the vector instructions of
//! the target (16 bytes at a time on any x86-64).
//!
//! Example: 3·x + 2·y has bit 1 in both and bit 0 in the first: 2·(x + y) + x.
//!
//! Costs: one CPU cycle for about 1.5 bytes of data at 4+2, and for 0.9 at 10+4. Invariant: this
//! kernel defines the result, and all others must produce the same bytes. Source: Anvin, "The
//! mathematics of RAID-6", doubles blocks in this way.
#![forbid(unsafe_code)]

use super::Group;
use crate::gf;

/// Size of a block in bytes. The bits of the coefficients are checked once for each block. With 64
/// bytes, this took as long as the calculation itself. More than 256 bytes bring no further gain.
const BLOCK: usize = 128;

/// Sets `outputs[r][i]` to the sum over j of coefficient (r, j) × `sources[j][from + i]`.
pub(super) fn multiply(group: &Group, sources: &[&[u8]], from: usize, outputs: &mut [&mut [u8]]) {
    let bytes = outputs[0].len();
    let whole = bytes - bytes % BLOCK;
    for at in (0..whole).step_by(BLOCK) {
        for (r, output) in outputs.iter_mut().enumerate() {
            output[at..at + BLOCK].copy_from_slice(&sum_of_block(group, r, sources, from + at));
        }
    }
    for at in whole..bytes {
        for (r, output) in outputs.iter_mut().enumerate() {
            output[at] = sum_of_byte(group, r, sources, from + at);
        }
    }
}

/// Computes one byte of row `r` directly. This is slow, and only used for the last bytes.
fn sum_of_byte(group: &Group, r: usize, sources: &[&[u8]], at: usize) -> u8 {
    let products = sources
        .iter()
        .enumerate()
        .map(|(j, source)| gf::mul(group.coefficient(r, j), source[at]));
    products.fold(0, gf::add)
}

/// A block of row `r`, by Horner's rule.
fn sum_of_block(group: &Group, r: usize, sources: &[&[u8]], at: usize) -> [u8; BLOCK] {
    let mut sum = [0; BLOCK];
    for bit in (0..8).rev() {
        sum = sum.map(gf::double);
        for (j, source) in sources.iter().enumerate() {
            if group.coefficient(r, j) >> bit & 1 == 1 {
                add(&mut sum, &source[at..at + BLOCK]);
            }
        }
    }
    sum
}

fn add(sum: &mut [u8; BLOCK], summand: &[u8]) {
    for (byte, other) in sum.iter_mut().zip(summand) {
        *byte = gf::add(*byte, *other);
    }
}
