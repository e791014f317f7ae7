//! Tests of the public functions: known values, comparisons of the kernels with the definition and
//! with another implementation, accesses outside of slices, random losses, and allocations.

mod allocations;
mod golden;
mod guard_pages;
mod kernels;
mod losses;
mod peer;
mod wrong_input;

use erasure::{gf, matrix::Matrix};

/// Returns `count` pseudorandom shards of `bytes` bytes each. `seed` determines their content.
fn noise(count: usize, bytes: usize, seed: u64) -> Vec<Vec<u8>> {
    let mut state = seed.wrapping_mul(2).wrapping_add(1);
    let mut next = || {
        // A linear congruential generator by Knuth. Its highest bits are the most random ones.
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    };
    (0..count)
        .map(|_| (0..bytes).map(|_| next()).collect())
        .collect()
}

/// Returns the parity of `data`, computed byte by byte according to the definition.
fn parity_by_definition(data: &[Vec<u8>], m: usize) -> Vec<Vec<u8>> {
    let (k, bytes) = (data.len(), data[0].len());
    let matrix = Matrix::encoding(k, m);
    let sum = |p: usize, i: usize| {
        let products = matrix
            .row(k + p)
            .iter()
            .zip(data)
            .map(|(&coefficient, shard)| gf::mul(coefficient, shard[i]));
        products.fold(0, gf::add)
    };
    (0..m)
        .map(|p| (0..bytes).map(|i| sum(p, i)).collect())
        .collect()
}
