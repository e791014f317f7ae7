//! `kvfs bench`: measures a store ([`native`], [`meta`]), or single components on one core, like
//! `openssl speed`.
//!
//! The benchmarks of components start no processes and store nothing. Each number is the median of
//! several short runs. The rows of a table take turns, so that other load on the machine affects
//! all of them equally. Only the CPU time of the thread counts, so waiting for a core does not
//! change the result. Other load can still affect it through the caches and the clock rate.

mod chunking;
mod erasure;
mod hash;
mod meta;
pub mod native;
mod placement;
mod s3_front;
mod urlkey;

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use bootstrap::{SystemEntropy, durations, sizes};
use clap::{Args, Subcommand};
use client::Native;
use platform::Entropy;
use rustix::time::{ClockId, clock_gettime};

use self::meta::MetaBench;
use self::native::NativeBench;
use crate::output::Column::{Left, Right};
use crate::output::{Output, Table};
use crate::session::Session;

/// Duration of a benchmark.
#[derive(Args, Clone, Copy, Debug)]
pub struct Effort {
    /// Runs of each row. The median is shown.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub runs: u16,
    /// Milliseconds of each run.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=60_000))]
    pub run_ms: u32,
}

/// Options for puts and gets of objects.
#[derive(Args)]
pub struct ObjectBench {
    /// Sizes of the objects, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "4KiB,1MiB")]
    sizes: Vec<String>,
    /// Numbers of connections, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "16")]
    connections: Vec<usize>,
    /// Duration of each measurement.
    #[arg(long, default_value = "5s")]
    length: String,
    /// Requests per second. Default: as many as possible.
    #[arg(long, value_name = "PER SECOND")]
    rate: Option<String>,
    /// Also measure puts and gets together, with this percentage of gets.
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(1..=99))]
    mix: Option<u8>,
    /// Write a chart of the latencies to this file, as SVG.
    #[arg(long, value_name = "FILE")]
    chart: Option<PathBuf>,
    /// Keep the objects, in the bucket kvfs-bench.
    #[arg(long)]
    keep: bool,
}

impl ObjectBench {
    async fn run(self, session: &mut Session<'_>, native: &Native) -> Result<()> {
        let sizes = self.sizes.iter().map(|size| Ok(sizes::parse(size)?));
        let bench = NativeBench {
            sizes: sizes.collect::<Result<_>>()?,
            connections: self.connections,
            length: duration(&self.length)?,
            rate: self.rate.as_deref().map(native::rate).transpose()?,
            mix: self.mix,
            verify: true,
            keep: self.keep,
            run: SystemEntropy.u64(),
        };
        let is_text = session.output == Output::Text;
        let begin = |what: &str| {
            if is_text {
                eprintln!("{what}");
            }
        };
        let measured = bench.run(native, begin).await?;
        if let Some(path) = self.chart {
            let written = std::fs::write(&path, native::chart(&measured)?);
            written.with_context(|| format!("writing {}", path.display()))?;
        }
        session.show(&measured, |out, measured| native::show(out, measured))
    }
}

/// Measure the speed of a store, or of single parts.
#[derive(Subcommand)]
pub enum Bench {
    /// Objects: puts and gets per second and their latency, with verification of what is read.
    #[command(after_help = "\
Each size is measured with each number of connections: first puts, then gets. The objects are \
deleted at the end.
Run it on another machine than the store, or both share the processor.

Examples:
  kvfs bench native
  kvfs bench native --sizes 4KiB,1MiB,64MiB --connections 1,16,64 --chart latency.svg
  kvfs bench native --sizes 4KiB --mix 90 --rate 500    latency at 500 requests per second, 90 % \
of them gets")]
    Native(ObjectBench),
    /// Measure the same as `kvfs bench native`, but through the S3 API, with presigned URLs.
    S3(ObjectBench),
    /// Commits: number per second and duration, with different numbers of writers.
    #[command(after_help = "\
It needs KVFS_CLUSTER_SECRET and the coordinators (--coord) besides a gateway, and leaves its \
objects in the bucket kvfs-bench.

Examples:
  kvfs bench meta --coord 127.0.0.1:9000 --concurrency 1,16,256
  kvfs bench meta --coord a:9000,b:9000,c:9000 --objects 1000000 --concurrency 256    fill a \
cluster")]
    Meta {
        /// Numbers of concurrent commits, separated by commas. Each is measured separately.
        #[arg(long, value_delimiter = ',', default_value = "1,16,256")]
        concurrency: Vec<usize>,
        /// Duration of each measurement.
        #[arg(long, default_value = "10s")]
        length: String,
        /// Number of commits in each measurement, instead of a duration.
        #[arg(long)]
        objects: Option<u64>,
        /// Number of chunks that all objects share.
        #[arg(long, default_value_t = 1_000)]
        chunks: u64,
    },
    /// Erasure coding: encoding and rebuilding on one core, with each implementation that this CPU
    /// supports.
    #[command(after_help = "\
Each speed counts the data bytes (K x shard), and is the median of short alternating runs. The \
result of each implementation is compared with the result of the scalar one.

Example: kvfs bench erasure --shapes 4+2,10+4 --shard-bytes 65536,1048576 --output json")]
    Erasure {
        /// K+M, separated by commas.
        #[arg(long, value_delimiter = ',', default_value = "4+2,10+4")]
        shapes: Vec<String>,
        /// Shard lengths, separated by commas.
        #[arg(long, value_delimiter = ',', default_value = "65536,1048576")]
        #[arg(value_parser = sizes::parse::<usize>)]
        shard_bytes: Vec<usize>,
        /// Duration.
        #[command(flatten)]
        effort: Effort,
    },
    /// Chunking: content-defined, and fixed chunks of 4 MiB.
    Chunking {
        /// Length of the body.
        #[arg(long, default_value_t = 64 << 20)]
        #[arg(value_parser = sizes::parse::<usize>)]
        body_bytes: usize,
        /// Duration.
        #[command(flatten)]
        effort: Effort,
    },
    /// Placement of chunks.
    Placement {
        /// Numbers of nodes, separated by commas.
        #[arg(long, value_delimiter = ',', default_value = "3,10,100")]
        nodes: Vec<usize>,
        /// Duration.
        #[command(flatten)]
        effort: Effort,
    },
    /// Requests to the S3 API, without a socket or a disk.
    S3Front {
        /// Duration.
        #[command(flatten)]
        effort: Effort,
    },
    /// Signing and verifying URLs.
    Urlkey {
        /// Duration.
        #[command(flatten)]
        effort: Effort,
    },
    /// The hashes of all stored bytes.
    Hash {
        /// Lengths, separated by commas.
        #[arg(long, value_delimiter = ',', default_value = "1024,65536,4194304")]
        #[arg(value_parser = sizes::parse::<usize>)]
        bytes: Vec<usize>,
        /// Duration.
        #[command(flatten)]
        effort: Effort,
    },
}

impl Bench {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        match self {
            Bench::Native(bench) => {
                let native = session.native()?;
                bench.run(session, &native).await
            }
            Bench::S3(bench) => {
                let native = session
                    .native()?
                    .over_s3(session.access_key()?)
                    .with_session_token(session.session_token()?);
                bench.run(session, &native).await
            }
            Bench::Meta {
                concurrency,
                length,
                objects,
                chunks,
            } => {
                let bench = MetaBench {
                    concurrency,
                    length: duration(&length)?,
                    objects,
                    chunks: chunks.max(1),
                    run: SystemEntropy.u64(),
                };
                let measured = bench.run(&session.native()?, session.metadata()?).await?;
                session.show(&measured, |out, measured| meta::table(out, measured))
            }
            Bench::Erasure {
                shapes,
                shard_bytes,
                effort,
            } => {
                let shapes = shapes.iter().map(|shape| erasure::shape(shape));
                let shapes = shapes.collect::<Result<Vec<_>>>()?;
                erasure::run(session, &shapes, &shard_bytes, effort)
            }
            Bench::Chunking { body_bytes, effort } => chunking::run(session, body_bytes, effort),
            Bench::Placement { nodes, effort } => placement::run(session, &nodes, effort),
            Bench::S3Front { effort } => s3_front::run(session, effort),
            Bench::Urlkey { effort } => urlkey::run(session, effort),
            Bench::Hash { bytes, effort } => hash::run(session, &bytes, effort),
        }
    }
}

fn duration(text: &str) -> Result<Duration> {
    durations::parse(text).map_err(|error| anyhow!("--length {text:?}: {error}"))
}

/// An operation that is measured by repeating it.
trait Task {
    /// Runs the operation once and returns the amount of work: bytes, keys or signatures.
    fn step(&mut self) -> u64;
}

/// Returns the work per second of each task, as the median of its runs.
fn per_second(tasks: &mut [impl Task], effort: Effort) -> Vec<f64> {
    let mut speeds = vec![Vec::new(); tasks.len()];
    for _ in 0..effort.runs.max(1) {
        for (task, speeds) in tasks.iter_mut().zip(&mut speeds) {
            speeds.push(one_run(task, f64::from(effort.run_ms) / 1e3));
        }
    }
    speeds.iter_mut().map(|speeds| median(speeds)).collect()
}

fn one_run(task: &mut impl Task, run_seconds: f64) -> f64 {
    let start = thread_seconds();
    let mut done = 0;
    loop {
        done += task.step();
        let seconds = thread_seconds() - start;
        if seconds >= run_seconds {
            return done as f64 / seconds;
        }
    }
}

fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Returns the CPU time of this thread, in seconds.
pub fn thread_seconds() -> f64 {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    now.tv_sec as f64 + now.tv_nsec as f64 * 1e-9
}

fn mib(bytes_per_second: f64) -> f64 {
    (bytes_per_second / f64::from(1 << 20) * 10.0).round() / 10.0
}

/// Returns pseudorandom bytes (xorshift64*), the same on every machine. Do not change the
/// generator, because tests expect the chunk boundaries of exactly these bytes.
fn body(bytes: usize) -> Vec<u8> {
    let mut x: u64 = 0x9E37_79B9_7F4A_7C15;
    let mut body = vec![0; bytes];
    for eight in body.chunks_mut(8) {
        x ^= x >> 12;
        x ^= x << 25;
        x ^= x >> 27;
        let next = x.wrapping_mul(0x2545_F491_4F6C_DD1D).to_le_bytes();
        eight.copy_from_slice(&next[..eight.len()]);
    }
    body
}

/// Writes a table. The first column is aligned to the left, the others to the right.
fn table(out: &mut dyn Write, rows: &[Vec<String>]) -> io::Result<()> {
    let mut columns = vec![Left("")];
    columns.resize(rows.first().map_or(0, Vec::len), Right(""));
    let mut table = Table::new(&columns);
    for row in rows {
        table.row_of(row);
    }
    table.write(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClientOptions, Output};

    /// The shortest possible measurement, for tests.
    pub(super) const QUICK: Effort = Effort { runs: 1, run_ms: 0 };

    /// Returns the rows that a benchmark shows as JSON.
    pub(super) fn rows_of(
        run: impl FnOnce(&mut Session<'_>) -> Result<()>,
    ) -> Vec<serde_json::Value> {
        let mut out = Vec::new();
        let mut session = Session {
            store: &ClientOptions::default(),
            output: Output::Json,
            out: &mut out,
        };
        run(&mut session).unwrap();
        serde_json::from_slice(&out).unwrap()
    }

    struct Counting(u64);

    impl Task for Counting {
        fn step(&mut self) -> u64 {
            self.0 += 1;
            1_000
        }
    }

    #[test]
    fn tasks_take_turns_and_medians_are_used() {
        let mut tasks = [Counting(0), Counting(0)];
        let speeds = per_second(&mut tasks, Effort { runs: 3, run_ms: 0 });
        assert_eq!(tasks.map(|task| task.0), [3, 3]);
        assert!(speeds.iter().all(|speed| *speed > 0.0));
        assert_eq!(median(&mut [3.0, 1.0, 100.0]), 3.0);
    }

    #[test]
    fn table_aligns_columns() {
        let mut out = Vec::new();
        let row = |cells: [&str; 2]| cells.map(String::from).to_vec();
        table(&mut out, &[row(["op", "MiB/s"]), row(["encode", "1"])]).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "op      MiB/s\nencode      1\n"
        );
    }
}
