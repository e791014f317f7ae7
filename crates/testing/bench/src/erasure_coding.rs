//! The speed of erasure coding, of chunking, and of reads without some shards.

mod chunking;
#[cfg(feature = "other-codes")]
mod crates;
#[cfg(feature = "other-codes")]
mod erasure;
mod silent;

use harness::scenario::block_on;

use crate::benchmark::Benchmark;

/// Returns the benchmarks of this group.
pub fn benchmarks() -> Vec<Benchmark> {
    vec![
        #[cfg(feature = "other-codes")]
        Benchmark::new(
            "erasure_coding::erasure",
            "the code, compared with ISA-L and the fastest crates",
            erasure::run,
        )
        .needs(&[needs::Need::File("/usr/include/isa-l.h", "libisal-dev")]),
        Benchmark::new(
            "erasure_coding::chunking_speed",
            "the speed of content-defined chunking",
            chunking::speed,
        ),
        Benchmark::new(
            "erasure_coding::silent",
            "what a stopped or killed node costs a read",
            || block_on(silent::run()),
        ),
    ]
}
