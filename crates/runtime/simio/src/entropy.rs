//! Random numbers determined by a seed.

use platform::Entropy;
use platform::sync::Mutex;

/// Returns the first seed of a random test: 0, unless a nightly run has set `KVFS_SEED`.
///
/// # Panics
/// If the variable is not a number.
pub fn first_seed() -> u64 {
    std::env::var("KVFS_SEED").map_or(0, |seed| seed.parse().expect("KVFS_SEED is a number"))
}

/// Returns the next pseudorandom number and updates `state`, with the SplitMix64 algorithm.
///
/// Source: Steele, Lea, Flood, "Fast Splittable Pseudorandom Number Generators", OOPSLA 2014.
pub fn split_mix(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Returns the bytes of the next numbers of [`split_mix`].
pub fn random_bytes(state: &mut u64, length: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        bytes.extend_from_slice(&split_mix(state).to_le_bytes());
    }
    bytes.truncate(length);
    bytes
}

/// A source of random bytes. The same seed produces the same bytes.
#[derive(Debug)]
pub struct SeededEntropy(Mutex<u64>);

impl SeededEntropy {
    /// Creates a source for `seed`.
    pub fn new(seed: u64) -> Self {
        Self(Mutex::new(seed))
    }

    /// Continues with the bytes of another seed.
    pub fn reseed(&self, seed: u64) {
        *self.0.lock() = seed;
    }
}

impl Entropy for SeededEntropy {
    fn fill(&self, out: &mut [u8]) {
        let mut state = self.0.lock();
        for part in out.chunks_mut(8) {
            part.copy_from_slice(&split_mix(&mut state).to_le_bytes()[..part.len()]);
        }
    }
}
