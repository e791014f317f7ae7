//! Measures what compression costs and saves: kvfs and MinIO, each with and without it.

use anyhow::{Result, ensure};
use harness::report::goal;
use harness::scenario::block_on;

use super::rows::Row;
use super::stores::{Program, Setup};
use super::{content, measure_rows, options, with_own_network};

const ROWS: [Row; 4] = [Row::LargePut, Row::FirstGet, Row::PopularGet, Row::Space];

const OTHERS: [Program; 4] = [
    Program::LastRelease,
    Program::KvfsUncompressed,
    Program::Minio,
    Program::MinioCompressed,
];

/// A row, the program to compare with, and the goal for the ratio of kvfs to that program.
type Goal = (Row, Program, f64);

/// The goals for text. The last one applies only to a single server.
const TEXT_GOALS: [Goal; 5] = [
    (Row::LargePut, Program::MinioCompressed, 1.25),
    (Row::FirstGet, Program::MinioCompressed, 1.0),
    (Row::Space, Program::MinioCompressed, 1.0),
    (Row::PopularGet, Program::Minio, 1.5),
    (Row::LargePut, Program::Minio, 0.75),
];

/// The goals for a file that hardly shrinks, such as the weights of a model.
const DENSE_GOALS: [Goal; 2] = [
    (Row::LargePut, Program::KvfsUncompressed, 0.95),
    (Row::FirstGet, Program::KvfsUncompressed, 0.95),
];

/// Compares the stores with text, or with the file in `BENCH_DATA`, which should hardly shrink.
pub fn run() -> Result<()> {
    if options::count("BENCH_SERVERS", 1)? == 1 {
        return block_on(compare(Setup::One));
    }
    with_own_network("compression", || block_on(compare(Setup::Coded)))
}

async fn compare(setup: Setup) -> Result<()> {
    let source = std::env::var("BENCH_DATA").unwrap_or_else(|_| content::TEXT.into());
    content::choose(&source)?;
    let goals = match (source == content::TEXT, setup) {
        (true, Setup::One) => &TEXT_GOALS[..],
        (true, _) => &TEXT_GOALS[..4],
        (false, _) => &DENSE_GOALS[..],
    };
    for (row, medians) in measure_rows(setup, &ROWS, &OTHERS).await? {
        if row == Row::Space && source == content::TEXT {
            let mib = medians.get(&Program::MinioCompressed);
            ensure!(
                mib.is_none_or(|&mib| mib < 1024.0),
                "MinIO has not compressed the text"
            );
        }
        for &(_, other, wanted) in goals.iter().filter(|(of, ..)| *of == row) {
            let Some(value) = medians.get(&other) else {
                continue;
            };
            let ratio = medians[&Program::Kvfs] / value;
            let (name, shown) = (row.about().0, format!("{ratio:.2} times {}", other.name()));
            if row.is_cost() {
                goal(name, shown, format!("at most {wanted}"), ratio <= wanted);
            } else {
                goal(name, shown, format!("at least {wanted}"), ratio >= wanted);
            }
        }
    }
    Ok(())
}
