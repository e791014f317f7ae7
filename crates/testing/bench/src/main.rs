//! The benchmarks: `bench --list` or `bench NAME`. They measure rates and times, and fail if a goal
//! is missed. `cargo xtask bench` runs them, and also the soak tests that have goals.

mod benchmark;
mod erasure_coding;
mod history;
mod s3_api;
mod slow_node;
mod speed;

use std::process::ExitCode;

use anyhow::{Context, Result};
use harness::scenario::block_on;

use crate::benchmark::Benchmark;

fn main() -> ExitCode {
    let argument = std::env::args().nth(1).unwrap_or_default();
    match dispatch(&argument) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}error: {error:#}", harness::logs::keep());
            ExitCode::FAILURE
        }
    }
}

fn dispatch(argument: &str) -> Result<()> {
    let groups = [
        erasure_coding::benchmarks(),
        faults(),
        s3(),
        speed::benchmarks(),
        speed::on_hard_disks(),
    ];
    let mut all = groups.iter().flatten();
    match argument {
        "bare-server" => block_on(speed::serve()),
        "--list" => {
            // This is the format of libtest, so that `cargo xtask` reads both in the same way.
            for benchmark in all {
                println!("{}: benchmark", benchmark.name);
            }
            Ok(())
        }
        name => all
            .find(|benchmark| benchmark.name == name)
            .context("usage: bench --list | NAME")?
            .run(),
    }
}

fn faults() -> Vec<Benchmark> {
    vec![Benchmark::new(
        "faults::slow_node",
        "small puts while one node is 80 ms late",
        || block_on(slow_node::run()),
    )]
}

fn s3() -> Vec<Benchmark> {
    vec![
        Benchmark::new(
            "s3::history_speed",
            "puts with a history, and restores",
            || block_on(history::run()),
        ),
        Benchmark::new(
            "s3::encryption_speed",
            "compared with plain objects",
            || block_on(s3_api::encrypted()),
        ),
        Benchmark::new("s3::speed", "compared with the native API", || {
            block_on(s3_api::run())
        }),
    ]
}
