//! Erasure coding, content-defined chunks and failure domains.

mod chunking;
mod placement;
mod releases;
pub mod striped;
mod stripes;

use crate::report::run;
use crate::section::Section;

/// Returns the sections of this suite.
pub fn sections() -> Vec<Section> {
    vec![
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
        Section::long(
            "stripes",
            "large objects with M shards of each stripe gone, and with one more",
            |quick| run(stripes::run(quick)),
        ),
    ]
}
