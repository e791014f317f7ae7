//! The *kernels*: functions that hash a fixed number of messages with certain instructions.
#![allow(
    unsafe_code,
    reason = "calls functions whose instructions were detected"
)]

mod interleave;
mod md5;
#[cfg(target_arch = "x86_64")]
mod sha256_native;
#[cfg(target_arch = "x86_64")]
mod sha256_vector;
mod word;
#[cfg(target_arch = "x86_64")]
mod words;

use self::interleave::{Nothing, Steps, interleave};
use crate::{Algorithm, LANES};

pub(crate) const BLOCK: usize = 64;

pub(crate) type Block = [u8; BLOCK];

/// The internal state of a hash between two blocks. MD5 uses only the first four words.
pub(crate) type State = [u32; 8];

/// The input and the output of a kernel for one algorithm. A kernel uses only its first lanes.
#[derive(Default)]
pub(crate) struct Lanes<'a> {
    pub states: [State; LANES],
    pub blocks: [&'a [Block]; LANES],
}

/// Takes the lanes of MD5 and of SHA-256, and the number of turns.
type Compress = unsafe fn(&mut [Lanes<'_>; 2], usize);

/// A function that hashes several messages at once. Only [`Kernel::available`] creates one, so the
/// processor is known to have its instructions.
#[derive(Clone, Copy, Debug)]
pub struct Kernel {
    instructions: &'static str,
    /// The number of messages for MD5 and for SHA-256.
    lanes: [usize; 2],
    /// The number of turns of the loop for one block of each algorithm.
    turns: [usize; 2],
    compress: Compress,
}

/// Describes the kernel `$function::<$md5, $sha256>`.
macro_rules! kernel {
    ($function:ident, $md5:ty, $sha256:ty) => {
        Kernel {
            instructions: stringify!($function),
            lanes: [<$md5>::LANES, <$sha256>::LANES],
            turns: [<$md5>::TURNS, <$sha256>::TURNS],
            compress: $function::<$md5, $sha256>,
        }
    };
}

type OneMd5 = md5::Md5<word::Scalar>;

impl Kernel {
    /// Returns the kernels that this processor can run.
    pub fn available() -> Vec<Self> {
        let of_library = |lanes, compress| Self {
            instructions: "library",
            lanes,
            turns: [1, 1],
            compress,
        };
        let mut all = vec![
            of_library([1, 0], library::<0>),
            of_library([0, 1], library::<1>),
            kernel!(scalar, (OneMd5, OneMd5), Nothing),
            // A fourth MD5 would not fit into the 16 ordinary registers of x86-64.
            kernel!(scalar, (OneMd5, (OneMd5, OneMd5)), Nothing),
        ];
        all.extend(Self::of_architecture());
        all
    }

    #[cfg(target_arch = "x86_64")]
    fn of_architecture() -> Vec<Self> {
        use self::sha256_native::NativeSha256 as Native;
        use self::sha256_vector::VectorSha256;
        type VectorMd5 = md5::Md5<words::Words>;

        let mut all = Vec::new();
        let has_avx2 = is_x86_feature_detected!("avx2");
        if has_avx2 && is_x86_feature_detected!("avx512vl") {
            all.extend([
                kernel!(avx512, VectorMd5, Nothing),
                kernel!(avx512, Nothing, VectorSha256),
                kernel!(avx512, VectorMd5, VectorSha256),
            ]);
        }
        if has_avx2 {
            all.extend([
                kernel!(avx2, VectorMd5, Nothing),
                kernel!(avx2, Nothing, VectorSha256),
                kernel!(avx2, VectorMd5, VectorSha256),
            ]);
        }
        // The SHA instructions have only the old encoding of SSE, and Intel's processors stall if
        // that alternates with AVX. So their MD5 uses ordinary registers.
        if is_x86_feature_detected!("sha") && is_x86_feature_detected!("ssse3") {
            all.extend([
                kernel!(sha, Nothing, (Native, Native)),
                kernel!(sha, OneMd5, Native),
                kernel!(sha, OneMd5, (Native, Native)),
                kernel!(sha, (OneMd5, OneMd5), (Native, Native)),
                kernel!(sha, (OneMd5, OneMd5), (Native, (Native, Native))),
            ]);
        }
        all
    }

    #[cfg(not(target_arch = "x86_64"))]
    fn of_architecture() -> Vec<Self> {
        Vec::new()
    }

    /// Returns a kernel that can be compared with others, but must not run.
    #[cfg(test)]
    pub(crate) fn described(lanes: [usize; 2], sha256_turns: usize) -> Self {
        Self {
            instructions: "none",
            lanes,
            turns: [1, sha256_turns],
            compress: |_, _| unreachable!("this kernel is only a description"),
        }
    }

    /// Returns how many messages of this algorithm the kernel hashes at once.
    pub fn lanes(self, algorithm: Algorithm) -> usize {
        self.lanes[algorithm as usize]
    }

    /// Returns the number of turns of the kernel's loop for one block of this algorithm.
    pub(crate) fn turns(self, algorithm: Algorithm) -> usize {
        self.turns[algorithm as usize]
    }

    /// Returns the smallest number of turns that ends with whole blocks of both algorithms.
    pub(crate) fn period(self) -> usize {
        self.turns[0].max(self.turns[1])
    }

    /// Runs `turns` turns, which must be a multiple of [`Self::period`]. Panics if a lane has too
    /// few blocks.
    pub(crate) fn compress(self, lanes: &mut [Lanes<'_>; 2], turns: usize) {
        assert!(turns.is_multiple_of(self.period()));
        // SAFETY: the processor has the instructions, which is the only condition.
        unsafe { (self.compress)(lanes, turns) }
    }
}

impl std::fmt::Display for Kernel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [md5, sha256] = self.lanes;
        write!(f, "{md5} MD5 and {sha256} SHA-256 ({})", self.instructions)
    }
}

/// Hashes blocks into a single state, with a library.
pub(crate) fn compress_one(algorithm: Algorithm, state: &mut State, blocks: &[Block]) {
    match algorithm {
        _ if blocks.is_empty() => {}
        Algorithm::Md5 => {
            let words = state.first_chunk_mut().expect("a state has eight words");
            ::md5::block_api::compress(words, blocks);
        }
        // SAFETY: the function changes eight words, and reads this many blocks of 64 bytes.
        #[cfg(feature = "assembly")]
        Algorithm::Sha256 => unsafe {
            let bytes = blocks.as_flattened().as_ptr();
            aws_lc_sys::SHA256_TransformBlocks(state.as_mut_ptr(), bytes, blocks.len());
        },
        #[cfg(not(feature = "assembly"))]
        Algorithm::Sha256 => sha2::block_api::compress256(state, blocks),
    }
}

/// The kernel for one message of the algorithm with this index.
fn library<const AT: usize>(lanes: &mut [Lanes<'_>; 2], turns: usize) {
    let Lanes { states, blocks } = &mut lanes[AT];
    compress_one(Algorithm::ALL[AT], &mut states[0], &blocks[0][..turns]);
}

/// Defines a function that runs [`interleave`] with these target features.
macro_rules! compiled_with {
    ($(#[$attribute:meta])* $name:ident) => {
        $(#[$attribute])*
        ///
        /// # Safety
        ///
        /// The processor must have the function's target features, and `M` and `S` must need no
        /// others.
        unsafe fn $name<M: Steps, S: Steps>(lanes: &mut [Lanes<'_>; 2], turns: usize) {
            // SAFETY: the caller guarantees the instructions.
            unsafe { interleave::<M, S>(lanes, turns) }
        }
    };
}

compiled_with!(
    /// Runs on every processor.
    scalar
);

compiled_with!(
    /// Has eight lanes in each register.
    #[cfg(target_arch = "x86_64")]
    #[target_feature(enable = "avx2")]
    avx2
);

compiled_with!(
    /// The AVX2 code, compiled with AVX-512 enabled. The compiler then needs only one instruction
    /// for a rotation, and one for a Boolean function of three words. The registers keep 256 bits,
    /// because there are rarely enough shards or uploads for 16 lanes.
    #[cfg(target_arch = "x86_64")]
    #[target_feature(enable = "avx2,avx512vl")]
    avx512
);

compiled_with!(
    /// Has the instructions for SHA-256.
    #[cfg(target_arch = "x86_64")]
    #[target_feature(enable = "sha,ssse3")]
    sha
);
