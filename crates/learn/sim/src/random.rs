//! Random choices, determined by a seed.

use simio::entropy::split_mix;

/// A pseudorandom generator.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    /// Returns the generator for `seed`. Similar seeds produce unrelated numbers.
    pub fn new(seed: u64) -> Self {
        let mut state = seed;
        Self(split_mix(&mut state))
    }

    /// Returns a new generator. Using it does not change the sequence of this one.
    pub fn fork(&mut self) -> Self {
        Self::new(self.number())
    }

    /// Returns any number.
    pub fn number(&mut self) -> u64 {
        split_mix(&mut self.0)
    }

    /// Returns a number below `limit`, which must not be 0.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.number() % limit
    }

    /// Returns true with a probability of `per_mille` / 1000.
    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    /// Returns one of `choices`, which must not be empty.
    pub fn pick<'a, T>(&mut self, choices: &'a [T]) -> &'a T {
        &choices[self.below(choices.len() as u64) as usize]
    }
}
