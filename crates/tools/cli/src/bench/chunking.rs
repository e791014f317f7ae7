//! `kvfs bench chunking`: measures how fast bodies are split into chunks.
//!
//! `cdc scan` finds content-defined boundaries in a body in memory. `cdc stream` receives the body
//! in frames of 64 KiB and also hashes each chunk (SHA-256), as a put does. `fixed stream` cuts
//! every 4 MiB and hashes the chunks, so it shows the cost without the search for boundaries. The
//! body is pseudorandom, so chunk sizes are distributed as in compressed or encrypted data.

use std::hint::black_box;

use anyhow::{Result, ensure};
use domain::ChunkId;
use domain::cdc::{Cutter, Profile, cuts};
use domain::chunking::DEFAULT_CHUNK_BYTES;
use domain::sha256::Sha256;
use serde::Serialize;

use super::{Effort, Task, body, mib, per_second, table};
use crate::session::Session;

/// Size of the frames in which a stream arrives.
const FRAME: usize = 64 << 10;

#[derive(Debug, Serialize)]
struct ChunkingResult {
    op: &'static str,
    body_bytes: usize,
    chunks: u64,
    mib_per_s: f64,
}

/// Splits a body of `bytes` bytes in each of the three ways.
pub fn run(session: &mut Session<'_>, bytes: usize, effort: Effort) -> Result<()> {
    ensure!(
        (1..=4 << 30).contains(&bytes),
        "invalid body size {bytes}: expected 1 byte to 4 GiB"
    );

    let body = body(bytes);
    let ways: [(&'static str, Splitter); 3] = [
        ("cdc scan", scan),
        ("cdc stream", stream),
        ("fixed stream", fixed),
    ];
    let mut tasks = ways.map(|(_, way)| Cutting {
        body: &body,
        way,
        chunks: 0,
    });

    let speeds = per_second(&mut tasks, effort);
    ensure!(
        tasks[0].chunks == tasks[1].chunks,
        "cdc stream and cdc scan found different boundaries"
    );

    let row = |((op, _), (task, speed)): ((&'static str, _), (&Cutting, f64))| ChunkingResult {
        op,
        body_bytes: bytes,
        chunks: task.chunks,
        mib_per_s: mib(speed),
    };

    let rows: Vec<_> = ways
        .into_iter()
        .zip(tasks.iter().zip(speeds))
        .map(row)
        .collect();

    session.show(&rows, |out, rows| {
        let head = ["op", "bytes", "chunks", "MiB/s"]
            .map(String::from)
            .to_vec();
        let line = |row: &ChunkingResult| {
            let numbers = [
                row.body_bytes.to_string(),
                row.chunks.to_string(),
                format!("{:.0}", row.mib_per_s),
            ];
            std::iter::once(row.op.to_string()).chain(numbers).collect()
        };
        table(
            out,
            &std::iter::once(head)
                .chain(rows.iter().map(line))
                .collect::<Vec<_>>(),
        )
    })
}

/// Splits a body and returns the number of chunks.
type Splitter = fn(&[u8]) -> u64;

struct Cutting<'a> {
    body: &'a [u8],
    way: Splitter,
    chunks: u64,
}

impl Task for Cutting<'_> {
    fn step(&mut self) -> u64 {
        self.chunks = (self.way)(black_box(self.body));
        self.body.len() as u64
    }
}

fn scan(body: &[u8]) -> u64 {
    cuts(body, Profile::DEFAULT).map(black_box).count() as u64
}

fn stream(body: &[u8]) -> u64 {
    let mut cutter = Cutter::new(Profile::DEFAULT);
    let mut sha = Sha256::new();
    let mut chunks = 0;
    for mut frame in body.chunks(FRAME) {
        while !frame.is_empty() {
            let cut = cutter.feed(frame);
            let (own, rest) = frame.split_at(cut.unwrap_or(frame.len()));
            sha.update(own);
            if cut.is_some() {
                black_box(ChunkId::from_digest(std::mem::take(&mut sha)));
                chunks += 1;
            }
            frame = rest;
        }
    }

    if cutter.pending() > 0 {
        black_box(ChunkId::from_digest(sha));
        chunks += 1;
    }

    chunks
}

fn fixed(body: &[u8]) -> u64 {
    let mut chunks = 0;
    for chunk in body.chunks(DEFAULT_CHUNK_BYTES as usize) {
        black_box(ChunkId::of(chunk));
        chunks += 1;
    }
    chunks
}

#[cfg(test)]
mod tests {
    use super::super::tests::{QUICK, rows_of};
    use super::*;

    #[test]
    fn stream_and_scan_find_the_same_chunks() {
        let rows = rows_of(|session| run(session, 9 << 20, QUICK));
        let chunks: Vec<_> = rows
            .iter()
            .map(|row| row["chunks"].as_u64().unwrap())
            .collect();
        // Known sizes: 3909362 + 4382925 + two more chunks.
        assert_eq!(chunks, [4, 4, 3]);
    }
}
