//! Splits messages into blocks of 64 bytes, pads the last one, and assigns the messages to the
//! lanes of a kernel.

use crate::Algorithm;
use crate::kernel::{BLOCK, Block, Kernel, Lanes, State, compress_one};

/// The hash of a message so far.
#[derive(Clone)]
pub struct Hasher {
    algorithm: Algorithm,
    state: State,
    /// The bytes after the last whole block.
    pending: Block,
    length: u64,
}

impl Hasher {
    /// Starts without any bytes.
    pub fn new(algorithm: Algorithm) -> Self {
        #[rustfmt::skip]
        let state = match algorithm {
            Algorithm::Md5 => [0x67452301, 0xefcdab89, 0x98badcfe, 0x10325476, 0, 0, 0, 0],
            Algorithm::Sha256 => [
                0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a,
                0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19,
            ],
        };
        Self {
            algorithm,
            state,
            pending: [0; BLOCK],
            length: 0,
        }
    }

    /// Returns the algorithm that was given to [`Self::new`].
    pub fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    fn filled(&self) -> usize {
        (self.length % BLOCK as u64) as usize
    }

    /// Adds bytes, without a kernel.
    pub fn update(&mut self, mut bytes: &[u8]) {
        self.fill(&mut bytes);
        let (blocks, mut rest) = bytes.as_chunks();
        compress_one(self.algorithm, &mut self.state, blocks);
        self.length += (blocks.len() * BLOCK) as u64;
        self.fill(&mut rest);
    }

    /// Moves bytes from `bytes` into the pending block, if that block is already begun or `bytes`
    /// is shorter than a block.
    fn fill(&mut self, bytes: &mut &[u8]) {
        let filled = self.filled();
        if filled == 0 && bytes.len() >= BLOCK {
            return;
        }
        let (taken, rest) = bytes.split_at(bytes.len().min(BLOCK - filled));
        self.pending[filled..filled + taken.len()].copy_from_slice(taken);
        self.length += taken.len() as u64;
        *bytes = rest;
        if filled + taken.len() == BLOCK {
            compress_one(self.algorithm, &mut self.state, &[self.pending]);
        }
    }

    /// Returns the hash of all bytes. `N` must be 16 for MD5, and 32 for SHA-256.
    pub fn finish<const N: usize>(mut self) -> [u8; N] {
        let is_md5 = self.algorithm == Algorithm::Md5;
        assert_eq!(N, if is_md5 { 16 } else { 32 }, "the length of the hash");

        // The padding is a one bit, zeros, and the length in the last eight bytes of a block.
        let (bits, filled) = (self.length.wrapping_mul(8), self.filled());
        let mut last = [self.pending, [0; BLOCK]];
        last[0][filled..].fill(0);
        last[0][filled] = 0x80;
        let blocks = (filled + 9).div_ceil(BLOCK);
        last[blocks - 1][BLOCK - 8..].copy_from_slice(&if is_md5 {
            bits.to_le_bytes()
        } else {
            bits.to_be_bytes()
        });
        compress_one(self.algorithm, &mut self.state, &last[..blocks]);

        let words = if is_md5 {
            self.state.map(u32::to_le_bytes)
        } else {
            self.state.map(u32::to_be_bytes)
        };
        *words.as_flattened().first_chunk().expect("N is at most 32")
    }
}

/// A hash, and bytes that it has not taken yet.
#[expect(missing_docs)]
pub struct Message<'a> {
    pub hasher: &'a mut Hasher,
    pub input: &'a [u8],
}

impl Kernel {
    /// Hashes the beginnings of the messages' inputs, and removes them from there. Runs about
    /// `max_turns` turns of the kernel's loop, each of which hashes at most 64 bytes of a message,
    /// but stops near the end of the shortest input. Returns the number of turns. Each call makes
    /// progress, unless an input is empty.
    ///
    /// For each algorithm that the kernel computes, there must be at least one message, and at most
    /// as many as the kernel has lanes.
    pub fn hash(self, messages: &mut [Message<'_>], max_turns: usize) -> usize {
        let mut turns = max_turns.max(self.period());
        for Message { hasher, input } in messages.iter_mut() {
            hasher.fill(input);
            let available = input.len() / BLOCK * self.turns(hasher.algorithm);
            if available < self.period() {
                hasher.update(std::mem::take(input));
            }
            turns = turns.min(available);
        }
        turns -= turns % self.period();
        if turns == 0 {
            return 0;
        }

        let (mut lanes, mut used) = (<[Lanes<'_>; 2]>::default(), [0; 2]);
        for Message { hasher, input } in messages.iter_mut() {
            let (algorithm, at) = (hasher.algorithm, hasher.algorithm as usize);
            assert!(used[at] < self.lanes(algorithm), "too many messages");
            let (taken, rest) = input.split_at(turns / self.turns(algorithm) * BLOCK);
            // The later lanes repeat this message unless another one follows. Their results are
            // then dropped.
            lanes[at].states[used[at]..].fill(hasher.state);
            lanes[at].blocks[used[at]..].fill(taken.as_chunks().0);
            hasher.length += taken.len() as u64;
            *input = rest;
            used[at] += 1;
        }
        self.compress(&mut lanes, turns);
        for Message { hasher, .. } in messages.iter_mut().rev() {
            let at = hasher.algorithm as usize;
            used[at] -= 1;
            hasher.state = lanes[at].states[used[at]];
        }
        turns
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::LANES;

    fn expected(algorithm: Algorithm, message: &[u8]) -> Vec<u8> {
        match algorithm {
            Algorithm::Md5 => <md5::Md5 as md5::Digest>::digest(message).to_vec(),
            Algorithm::Sha256 => <sha2::Sha256 as sha2::Digest>::digest(message).to_vec(),
        }
    }

    fn digest(hasher: Hasher) -> Vec<u8> {
        match hasher.algorithm {
            Algorithm::Md5 => hasher.finish::<16>().to_vec(),
            Algorithm::Sha256 => hasher.finish::<32>().to_vec(),
        }
    }

    /// Hashes the inputs with `kernel` until one of them ends.
    fn hash_together(
        kernel: Kernel,
        work: &mut [(Hasher, &[u8])],
        limit: usize,
    ) -> Result<(), TestCaseError> {
        while work.iter().all(|(_, input)| !input.is_empty()) {
            let before: usize = work.iter().map(|(_, input)| input.len()).sum();
            let messages = work
                .iter_mut()
                .map(|(hasher, input)| Message { hasher, input });
            let mut messages: Vec<_> = messages.collect();
            kernel.hash(&mut messages, limit);
            let left: Vec<_> = messages.iter().map(|message| message.input.len()).collect();
            prop_assert!(left.iter().sum::<usize>() < before, "{kernel} is stuck");
            for ((_, input), left) in work.iter_mut().zip(left) {
                *input = &input[input.len() - left..];
            }
        }
        Ok(())
    }

    proptest! {
        #[test]
        fn each_kernel_agrees_with_the_libraries(
            // Each message begins with a part that leaves its hasher in the middle of a block.
            messages in vec((0..130_usize, vec(any::<u8>(), 700..1500)), 2 * LANES),
            counts in [0..LANES, 0..LANES],
            limit in 0..30_usize,
        ) {
            for kernel in Kernel::available() {
                let counts = Algorithm::ALL.into_iter().zip(counts);
                let algorithms = counts.flat_map(|(algorithm, count)| {
                    vec![algorithm; kernel.lanes(algorithm).min(count + 1)]
                });
                let mut work: Vec<_> = algorithms.zip(&messages).map(|(algorithm, (start, bytes))| {
                    let mut hasher = Hasher::new(algorithm);
                    hasher.update(&bytes[..*start]);
                    (hasher, &bytes[*start..])
                }).collect();

                hash_together(kernel, &mut work, limit)?;
                for ((mut hasher, rest), (_, bytes)) in work.into_iter().zip(&messages) {
                    hasher.update(rest);
                    let expected = expected(hasher.algorithm, bytes);
                    prop_assert_eq!(digest(hasher), expected, "{}", kernel);
                }
            }
        }
    }

    #[test]
    fn a_call_stops_at_its_limit() {
        let bytes = vec![7; 100 * BLOCK];
        for kernel in Kernel::available() {
            let mut hashers = Algorithm::ALL.map(Hasher::new);
            let messages = hashers
                .iter_mut()
                .filter(|hasher| kernel.lanes(hasher.algorithm) > 0);
            let input = &bytes;
            let mut messages: Vec<_> = messages.map(|hasher| Message { hasher, input }).collect();
            assert_eq!(kernel.hash(&mut messages, 40), 40);
            for message in messages {
                let taken = bytes.len() - message.input.len();
                assert!((10 * BLOCK..=40 * BLOCK).contains(&taken), "{kernel}");
            }
        }
    }

    #[test]
    fn each_length_is_padded() {
        for (length, algorithm) in (0..200).flat_map(|length| Algorithm::ALL.map(|of| (length, of)))
        {
            let (message, mut hasher) = (vec![7; length], Hasher::new(algorithm));
            // Single bytes leave old bytes behind the end of the pending block.
            message.chunks(1).for_each(|byte| hasher.update(byte));
            assert_eq!(digest(hasher), expected(algorithm, &message), "{length}");
        }
    }
}
