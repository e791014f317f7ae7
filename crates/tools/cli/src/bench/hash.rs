//! `kvfs bench hash`: measures the two hashes that are computed over all data.

use std::hint::black_box;

use anyhow::{Result, ensure};
use domain::{ChunkId, Crc32c};
use serde::Serialize;

use super::{Effort, Task, body, mib, per_second, table};
use crate::session::Session;

#[derive(Debug, Serialize)]
struct HashResult {
    op: &'static str,
    bytes: usize,
    mib_per_s: f64,
}

/// Measures the chunk id (SHA-256) and the checksum (CRC-32C) for inputs of these lengths.
pub fn run(session: &mut Session<'_>, lengths: &[usize], effort: Effort) -> Result<()> {
    let mut rows = Vec::new();
    for &bytes in lengths {
        ensure!(
            (1..=1 << 30).contains(&bytes),
            "invalid input length {bytes}: expected 1 to 1073741824"
        );
        let body = body(bytes);
        let sha: fn(&[u8]) = |bytes| {
            black_box(ChunkId::of(bytes));
        };
        let crc: fn(&[u8]) = |bytes| {
            black_box(Crc32c::of(bytes));
        };

        let mut tasks = [Hashing(&body, sha), Hashing(&body, crc)];
        let speeds = per_second(&mut tasks, effort);
        rows.extend(
            ["sha256", "crc32c"]
                .into_iter()
                .zip(speeds)
                .map(|(op, speed)| HashResult {
                    op,
                    bytes,
                    mib_per_s: mib(speed),
                }),
        );
    }

    session.show(&rows, |out, rows| {
        let head = ["op", "bytes", "MiB/s"].map(String::from).to_vec();
        let line = |row: &HashResult| {
            vec![
                row.op.to_string(),
                row.bytes.to_string(),
                format!("{:.0}", row.mib_per_s),
            ]
        };
        table(
            out,
            &std::iter::once(head)
                .chain(rows.iter().map(line))
                .collect::<Vec<_>>(),
        )
    })
}

struct Hashing<'a>(&'a [u8], fn(&[u8]));

impl Task for Hashing<'_> {
    fn step(&mut self) -> u64 {
        self.1(black_box(self.0));
        self.0.len() as u64
    }
}
