//! Erasure coding, content-defined chunks and failure domains.

mod chunking;
mod crates;
mod erasure;
mod placement;
mod releases;
mod silent;
mod striped;
mod stripes;

use needs::Need;

use crate::report::run;
use crate::section::Section;

/// Returns the sections of this suite.
pub fn sections() -> Vec<Section> {
    vec![
        Section::bench(
            "erasure",
            "the code, compared with ISA-L and the fastest crates",
            erasure::run,
        )
        .needs(&[Need::File("/usr/include/isa-l.h", "libisal-dev")]),
        Section::bench(
            "chunking-speed",
            "the speed of content-defined chunking",
            |_| chunking::speed(),
        ),
        Section::test(
            "chunking",
            "what an inserted byte costs with content-defined chunks",
            chunking::insertions,
        ),
        Section::long(
            "releases",
            "two releases of a source tree, cut by content",
            |quick| run(releases::run(quick)),
        ),
        Section::test("placement", "movement, loads and racks", placement::run),
        Section::test(
            "stripes",
            "large objects with M shards of each stripe gone, and with one more",
            |quick| run(stripes::run(quick)),
        ),
        Section::test(
            "silent",
            "what a stopped or killed node costs a read",
            |quick| run(silent::run(quick)),
        )
        .with_goals(),
    ]
}
