//! Arithmetic in GF(2⁸), a number system in which each of the 256 bytes is a number, and the
//! results of all operations are bytes too.
//!
//! Erasure codes solve linear equations. With ordinary numbers, this fails on a computer, because
//! sums overflow and quotients are rounded. A *field* is a set with an addition and a
//! multiplication that follow the usual rules, including division. There is a field with exactly
//! 256 elements. So shards can be processed byte by byte, and results need no additional space.
//!
//! **A byte is a polynomial** whose coefficients are bits: `0x13` = 0001_0011 is x⁴ + x + 1.
//!
//! **Addition is XOR.** Polynomials are added coefficient by coefficient, and bits are added modulo
//! 2: 1 + 1 = 0. So `a + b` is `a ^ b`, without carries. Each number is its own negative, so
//! subtraction is XOR as well.
//!
//! **Multiplication** multiplies the polynomials, and takes the remainder of the division by a
//! fixed polynomial of degree 8, here x⁸ + x⁴ + x³ + x² + 1 ([`POLYNOMIAL`], `0x11D`). Multiplying
//! by x ([`double`]) shifts the bits to the left. If the top bit is lost, x⁸ is replaced by x⁴ + x³
//! + x² + 1 = `0x1D`, which is the same number:
//!
//! ```
//! use erasure::gf;
//!
//! assert_eq!(gf::add(0x53, 0xCA), 0x99);
//! assert_eq!(gf::double(0x40), 0x80); // x · x⁶ = x⁷
//! assert_eq!(gf::double(0x80), 0x1D); // x · x⁷ = x⁸ = x⁴ + x³ + x² + 1
//! assert_eq!(gf::mul(0x80, 3), 0x1D ^ 0x80); // 3 = x + 1, so twice it plus once it
//! assert_eq!(gf::mul(0x53, gf::inverse(0x53).unwrap()), 1);
//! ```
//!
//! Division always works, because the polynomial cannot be factored: a product is 0 only if a
//! factor is 0. So multiplying the 255 nonzero numbers by any `a` ≠ 0 gives each of them exactly
//! once, including 1. With this polynomial, the powers of x = 2 reach *all* 255 nonzero numbers
//! before they repeat. So each of these is 2ⁿ for exactly one n, its logarithm. A product takes two
//! table look-ups and a sum: 2ᵃ · 2ᵇ = 2ᵃ⁺ᵇ.
//!
//! Costs: one XOR for an addition and three look-ups for a multiplication, in tables of 766 bytes
//! that are created at compile time. This is fast enough for matrices. Shards are processed by
//! [`kernel`](crate::kernel). Invariant: results do not depend on the machine, so the parity is the
//! same everywhere.
//!
//! There are other suitable polynomials. AES and the instruction `gf2p8mulb` use `0x11B`, which
//! also creates a field, but with different products. `0x11D` is usual for storage (RAID-6, ISA-L,
//! klauspost). Sources: Plank, "A Tutorial on Reed-Solomon Coding for Fault-Tolerance in RAID-like
//! Systems", Software: Practice & Experience 27(9), 1997, with the correction of 2003; Anvin, "The
//! mathematics of RAID-6", 2004.
#![forbid(unsafe_code)]

/// The polynomial that reduces products: x⁸ + x⁴ + x³ + x² + 1, including bit 8.
pub const POLYNOMIAL: u16 = 0x11D;

/// `EXP[n]` is 2ⁿ, for n from 0 to 509. It contains all powers twice, so that the sum of two
/// logarithms is a valid index.
static EXP: [u8; 510] = powers_of_two();

/// `LOG[a]` is the n below 255 with 2ⁿ = a. `LOG[0]` is unused, because no power of 2 is 0.
static LOG: [u8; 256] = logarithms();

/// Returns the sum, which is also the difference.
pub const fn add(a: u8, b: u8) -> u8 {
    a ^ b
}

/// Returns `a` times x. All other products are based on this step.
pub const fn double(a: u8) -> u8 {
    let fell_out = a >> 7;
    (a << 1) ^ (fell_out * POLYNOMIAL as u8)
}

/// Returns the product, computed with logarithms.
pub fn mul(a: u8, b: u8) -> u8 {
    if a == 0 || b == 0 {
        return 0;
    }
    EXP[usize::from(LOG[usize::from(a)]) + usize::from(LOG[usize::from(b)])]
}

/// Returns the product according to its definition: the sum of `a` times x⁰, x¹, … x⁷, for each bit
/// that is set in `b`.
///
/// This is slower than [`mul`], but independent of its tables. It creates the tables of the kernels
/// at compile time.
pub const fn mul_bitwise(mut a: u8, mut b: u8) -> u8 {
    let mut product = 0;
    while b != 0 {
        if b & 1 == 1 {
            product ^= a;
        }
        a = double(a);
        b >>= 1;
    }
    product
}

/// Returns the number whose product with `a` is 1, or `None` for 0.
pub fn inverse(a: u8) -> Option<u8> {
    (a != 0).then(|| EXP[255 - usize::from(LOG[usize::from(a)])])
}

/// Returns `a` to the power of `n`. 0⁰ is 1, as a Vandermonde matrix requires.
pub fn pow(a: u8, n: usize) -> u8 {
    match (a, n) {
        (_, 0) => 1,
        (0, _) => 0,
        // 2²⁵⁵ = 1, so calculate with exponents modulo 255.
        _ => EXP[usize::from(LOG[usize::from(a)]) * (n % 255) % 255],
    }
}

const fn powers_of_two() -> [u8; 510] {
    let mut exp = [0; 510];
    let mut n = 0;
    let mut power = 1;
    while n < 510 {
        exp[n] = power;
        power = double(power);
        n += 1;
    }
    exp
}

const fn logarithms() -> [u8; 256] {
    let exp = powers_of_two();
    let mut log = [0; 256];
    let mut n = 0;
    while n < 255 {
        log[exp[n] as usize] = n as u8;
        n += 1;
    }
    log
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> impl Iterator<Item = u8> + Clone {
        0..=255
    }

    #[test]
    fn powers_of_two_match_known_values() {
        let expected = "01020408102040801d3a74e8cd8713264c982d5ab475eac98f03060c183060c0";
        let found: String = (0..32).map(|n| format!("{:02x}", pow(2, n))).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn mul_matches_its_definition() {
        for a in all() {
            assert!(all().all(|b| mul(a, b) == mul_bitwise(a, b)), "{a}");
        }
    }

    #[test]
    fn field_axioms_hold() {
        for a in all() {
            assert_eq!((mul(a, 1), mul(a, 0), add(a, a)), (a, 0, 0));
            for b in all() {
                assert_eq!(mul(a, b), mul(b, a));
                let c = a.wrapping_mul(31) ^ b.rotate_left(3);
                assert_eq!(mul(a, mul(b, c)), mul(mul(a, b), c));
                assert_eq!(mul(a, add(b, c)), add(mul(a, b), mul(a, c)));
            }
        }
    }

    #[test]
    fn all_nonzero_numbers_have_an_inverse() {
        assert_eq!(inverse(0), None);
        assert!((1..=255).all(|a| mul(a, inverse(a).unwrap()) == 1));
    }

    #[test]
    fn pow_is_a_repeated_product() {
        for a in all() {
            let mut expected = 1;
            for n in 0..600 {
                assert_eq!(pow(a, n), expected, "{a}^{n}");
                expected = mul(expected, a);
            }
        }
    }
}
