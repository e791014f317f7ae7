//! The resources of the store: memory, bytes read, space and code.

mod engine;
mod index_memory;
mod many_objects;
mod resources;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cli::bench::native::{Measured, NativeBench};
use client::Native;
use needs::Need;

use crate::report::run;
use crate::section::Section;

/// Bytes of a small object.
pub const SMALL: u64 = 4 << 10;

/// Returns the sections of this suite.
pub fn sections() -> Vec<Section> {
    vec![
        Section::long(
            "engine",
            "crashes and planted defects of segments",
            engine::run,
        ),
        Section::test(
            "streams",
            "memory and bytes read with 16 large objects at once",
            |quick| run(resources::streams(quick)),
        )
        .with_goals(),
        Section::test(
            "ranges",
            "bytes read for a short range after a restart",
            |_| run(resources::ranges()),
        ),
        Section::long(
            "memory",
            "`kvfs up` with 16 writers of small objects",
            |quick| run(resources::small_writers(quick)),
        ),
        Section::long("index-memory", "a disk with 5 million chunks", |quick| {
            run(index_memory::run(quick))
        }),
        Section::long("code", "the size of the binary", |_| resources::code())
            .needs(&[Need::Program("size")]),
        Section::long(
            "many",
            "many objects of 1 KiB",
            |_| run(many_objects::run()),
        )
        .with_goals(),
    ]
}

/// Returns the median.
pub fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Measures puts, gets, and gets of what was read before, each for `length`.
pub async fn measure_for(
    length: Duration,
    native: &Native,
    (size, connections): (u64, usize),
    is_bare: bool,
) -> Result<[Measured; 3]> {
    let bench = NativeBench {
        sizes: vec![size],
        connections: vec![connections],
        length,
        rate: None,
        mix: Some(100),
        keep: true,
        verify: !is_bare,
        run: 1,
    };
    let measured = bench.run(native, |_| {}).await?;
    for one in &measured {
        let error = one.first_error.as_deref().unwrap_or_default();
        ensure!(one.errors == 0, "{} requests failed: {error}", one.errors);
    }
    measured
        .try_into()
        .ok()
        .context("there are three measurements")
}
