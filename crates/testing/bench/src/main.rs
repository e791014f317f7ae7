//! The benchmarks: `bench [SUITE [SECTION…]]`. They measure rates and times, and fail if a goal is
//! missed. The sections of `prove` that state goals run too.

mod erasure_coding;
mod history;
mod s3_api;
mod slow_node;
mod speed;

use std::process::ExitCode;

use prove::report::run;
use prove::section::{Section, Tier};

fn main() -> ExitCode {
    prove::main_with(|selection| {
        if selection == ["bare-server"] {
            return run(speed::serve()).map(|()| ExitCode::SUCCESS);
        }
        let mut sections = prove::sections()?;
        for (suite, own) in [
            ("erasure-coding", erasure_coding::sections()),
            ("faults", faults()),
            ("s3", s3()),
            ("speed", speed::sections()),
        ] {
            sections.extend(own.into_iter().map(|section| (suite, section)));
        }
        prove::run(sections, Tier::Bench, selection)
    })
}

fn faults() -> Vec<Section> {
    vec![Section::bench(
        "slow_node",
        "small puts while one node is 80 ms late",
        |quick| run(slow_node::run(quick)),
    )]
}

fn s3() -> Vec<Section> {
    vec![
        Section::bench("history-speed", "puts with a history, and restores", |_| {
            run(history::run())
        }),
        Section::bench("encryption-speed", "compared with plain objects", |_| {
            run(s3_api::encrypted())
        }),
        Section::bench("speed", "compared with the native API", |_| {
            run(s3_api::run())
        }),
    ]
}
