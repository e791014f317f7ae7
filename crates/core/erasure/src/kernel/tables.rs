//! Tables for multiplying by each of the 256 coefficients, computed at compile time: two tables of
//! 16 bytes, or an 8 × 8 matrix of bits.
//!
//! Both use that multiplication by a constant c is *linear*: c·(a + b) = c·a + c·b, where + is XOR.
//! So c·x is the sum of the products of c and the parts of x.
//!
//! **Nibbles** ([`NIBBLES`]). x = high·16 + low, so c·x = c·(high·16) + c·low. This takes one
//! look-up in a table of 16 products for each half byte, and an XOR. A table of 16 bytes fits into
//! a vector register, and `pshufb` does 16 look-ups at once (32 with AVX2). Example for c = 2: the
//! table for the low half is `0 2 4 … 1e`, and for the high half `0 20 40 … 1d^e0`.
//!
//! **Bits** ([`MATRICES`]). x is the sum of 2ʲ for its bits j, so c·x is the sum of the columns
//! c·2ʲ for these j. This is the product of a matrix of 8 × 8 bits and a vector of 8 bits, which
//! `gf2p8affineqb` computes for each byte of a register. (`gf2p8mulb` multiplies directly, but in
//! the field of AES, `0x11B`. Matrices work for any field.) Row i, which produces bit i of the
//! result, is in byte 7 − i. Example for c = 1, the identity matrix: row i is 2ⁱ, so the bytes from
//! lowest to highest are `80 40 20 10 08 04 02 01`.
//!
//! Costs: 8 KiB and 2 KiB of constants. Sources: Plank, Greenan & Miller, "Screaming Fast Galois
//! Field Arithmetic Using Intel SIMD Instructions", FAST 2013; Intel's "Galois Field New
//! Instructions (GFNI)" technology guide, 2018.
#![forbid(unsafe_code)]

use crate::gf;

/// For each c: its products with 0, 1, … 15, then with 0, 16, … 240.
pub(super) static NIBBLES: [[u8; 32]; 256] = nibbles();

/// For each c: the matrix that multiplies by c, in the format of `gf2p8affineqb`.
#[cfg_attr(not(target_arch = "x86_64"), allow(dead_code))]
pub(super) static MATRICES: [u64; 256] = matrices();

const fn nibbles() -> [[u8; 32]; 256] {
    let (mut all, mut c) = ([[0; 32]; 256], 0);
    while c < 256 {
        let mut x = 0;
        while x < 16 {
            all[c][x] = gf::mul_bitwise(c as u8, x as u8);
            all[c][16 + x] = gf::mul_bitwise(c as u8, (x as u8) << 4);
            x += 1;
        }
        c += 1;
    }
    all
}

const fn matrices() -> [u64; 256] {
    let (mut all, mut c) = ([0; 256], 0);
    while c < 256 {
        let mut j = 0;
        while j < 8 {
            // Bit i of column j belongs to row i, which is bit j of byte 7 - i.
            let (column, mut i) = (gf::mul_bitwise(c as u8, 1 << j), 0);
            while i < 8 {
                all[c] |= ((column >> i & 1) as u64) << (8 * (7 - i) + j);
                i += 1;
            }
            j += 1;
        }
        c += 1;
    }

    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nibbles_multiply_correctly() {
        for (c, table) in NIBBLES.iter().enumerate() {
            for x in 0..=255_u8 {
                let (low, high) = (table[usize::from(x & 15)], table[16 + usize::from(x >> 4)]);
                assert_eq!(low ^ high, gf::mul(c as u8, x), "{c} {x}");
            }
        }
    }

    #[test]
    fn matrices_multiply_correctly() {
        assert_eq!(
            MATRICES[1].to_le_bytes(),
            [0x80, 0x40, 0x20, 0x10, 8, 4, 2, 1]
        );
        for (c, matrix) in MATRICES.iter().enumerate() {
            let rows = matrix.to_be_bytes();
            for x in 0..=255_u8 {
                // By the definition of the instruction, bit i is the parity of row i AND x.
                let product = (0..8).fold(0, |sum, i| {
                    sum | ((rows[i] & x).count_ones() as u8 & 1) << i
                });
                assert_eq!(product, gf::mul(c as u8, x), "{c} {x}");
            }
        }
    }
}
