//! The speed of erasure coding, of chunking, and of reads without some shards.

mod chunking;
#[cfg(feature = "other-codes")]
mod crates;
#[cfg(feature = "other-codes")]
mod erasure;
mod silent;

use prove::report::run;
use prove::section::Section;

/// Returns the benchmarks of this suite.
pub fn sections() -> Vec<Section> {
    vec![
        #[cfg(feature = "other-codes")]
        Section::bench(
            "erasure",
            "the code, compared with ISA-L and the fastest crates",
            erasure::run,
        )
        .needs(&[needs::Need::File("/usr/include/isa-l.h", "libisal-dev")]),
        Section::bench(
            "chunking-speed",
            "the speed of content-defined chunking",
            |_| chunking::speed(),
        ),
        Section::bench(
            "silent",
            "what a stopped or killed node costs a read",
            |quick| run(silent::run(quick)),
        ),
    ]
}
