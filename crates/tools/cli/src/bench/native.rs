//! `kvfs bench native` and `kvfs bench s3`: puts and gets of objects through a gateway.
//!
//! Each connection sends one request after the other. All objects have different bytes, so the
//! store cannot save work by storing equal chunks once. Each object that is read is compared with
//! what was written.
//!
//! **Latency.** A client that waits for a slow response sends nothing meanwhile. So a pause of the
//! store looks like one slow request, although many users would have noticed it. This is known as
//! coordinated omission (G. Tene, "How NOT to measure latency", 2013). With `--rate`, each request
//! has a planned start, from which its latency is measured. Without `--rate`, the histogram is
//! corrected with samples for the requests that would have been sent during a slow response.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use bytes::Bytes;
use client::Native;
use futures_util::{StreamExt, stream};
use hdrhistogram::Histogram;
use http::HeaderMap;
use platform::sync::Mutex;
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::table;
use crate::output::human;

/// Bucket for the objects of the benchmark.
const BUCKET: &str = "kvfs-bench";

/// The distance in bytes between the unique numbers that are embedded in a body.
const PIECE: usize = 64 << 10;

/// After this many failures in a row, a connection gives up.
const MAX_FAILURES: u32 = 20;

/// The parameters of the benchmark.
#[derive(Clone, Debug)]
pub struct NativeBench {
    /// Sizes of the objects in bytes.
    pub sizes: Vec<u64>,
    /// Numbers of connections. Each combination with a size is measured.
    pub connections: Vec<usize>,
    /// Duration of each measurement.
    pub length: Duration,
    /// Requests per second of all connections together. `None` means as many as possible.
    pub rate: Option<f64>,
    /// Percentage of gets in a third measurement that mixes puts and gets. `None` skips that
    /// measurement.
    pub mix: Option<u8>,
    /// Whether the bytes of objects are compared with what was written.
    pub verify: bool,
    /// Whether the objects stay in the store.
    pub keep: bool,
    /// Number that distinguishes runs.
    pub run: u64,
}

/// The result of a measurement.
#[derive(Clone, Debug, Serialize)]
pub struct Measured {
    /// `put`, `get` or `mix`.
    pub operation: &'static str,
    /// Size of the objects in bytes.
    pub size: u64,
    /// Number of connections.
    pub connections: usize,
    /// Requests that succeeded.
    pub requests: u64,
    /// Requests that failed, or returned other bytes.
    pub errors: u64,
    /// The first error.
    pub first_error: Option<String>,
    /// Duration in seconds.
    pub seconds: f64,
    /// Requests per second.
    pub per_second: f64,
    /// MiB per second.
    pub mib_per_second: f64,
    /// Latency in milliseconds that a percentage of the requests does not exceed.
    pub latency_ms: Vec<(f64, f64)>,
}

/// The percentiles in the results.
const PERCENTILES: [f64; 8] = [50.0, 75.0, 90.0, 95.0, 99.0, 99.9, 99.99, 100.0];

impl Measured {
    /// Returns the latency in milliseconds that `percent` of the requests do not exceed.
    pub fn latency(&self, percent: f64) -> f64 {
        let mut known = self.latency_ms.iter();
        let found = known.find(|(known, _)| *known >= percent);
        found.map_or(0.0, |(_, ms)| *ms)
    }
}

impl NativeBench {
    /// Runs all measurements. Calls `begin` before each of them.
    pub async fn run(&self, native: &Native, mut begin: impl FnMut(&str)) -> Result<Vec<Measured>> {
        // Ignore an error, because this fails if the bucket already exists.
        native.create_bucket(BUCKET).await.ok();
        let mut results = Vec::new();
        for size in &self.sizes {
            for connections in &self.connections {
                let objects = Arc::new(Objects {
                    native: native.clone(),
                    size: *size,
                    verify: self.verify,
                    prefix: format!("{:016x}/{size}/{connections}/", self.run),
                    salt: self.run ^ (size << 20) ^ *connections as u64,
                    written: AtomicU64::new(0),
                    failed: Mutex::default(),
                });
                let mixes = [("put", 0), ("get", 100)].into_iter();
                for (operation, gets) in mixes.chain(self.mix.map(|gets| ("mix", gets))) {
                    begin(&format!("{operation} {} x {connections}", human(*size)));
                    let measured = self.measure(&objects, operation, gets, *connections);
                    results.push(measured.await?);
                }
                if !self.keep {
                    begin("deleting the objects");
                    objects.delete_all().await?;
                }
            }
        }
        Ok(results)
    }

    /// Sends requests on all connections. `gets` percent of them read objects.
    async fn measure(
        &self,
        objects: &Arc<Objects>,
        operation: &'static str,
        gets: u8,
        connections: usize,
    ) -> Result<Measured> {
        let known = objects.written.load(Ordering::Relaxed);
        let failed = objects.failed.lock().len() as u64;
        ensure!(
            gets == 0 || known > failed,
            "no object was written, so none can be read"
        );
        let plan = Arc::new(Plan {
            begun: Instant::now(),
            length: self.length,
            interval: self.rate.map(|rate| Duration::from_secs_f64(1.0 / rate)),
            gets,
            known,
            next: AtomicU64::new(0),
        });
        let mut workers = JoinSet::new();
        for _ in 0..connections {
            workers.spawn(work(objects.clone(), plan.clone()));
        }
        let mut all = Worked::new()?;
        while let Some(worked) = workers.join_next().await {
            all.add(&worked??)?;
        }
        let seconds = plan.begun.elapsed().as_secs_f64();

        let latency = if plan.interval.is_some() {
            all.latency
        } else {
            let usual = all.latency.value_at_quantile(0.5).max(1);
            all.latency.clone_correct(usual)
        };
        let milliseconds = |percent| latency.value_at_percentile(percent) as f64 / 1e3;
        let per_second = all.requests as f64 / seconds;
        Ok(Measured {
            operation,
            size: objects.size,
            connections,
            requests: all.requests,
            errors: all.errors,
            first_error: all.first_error,
            seconds,
            per_second,
            mib_per_second: per_second * objects.size as f64 / f64::from(1 << 20),
            latency_ms: PERCENTILES
                .map(|percent| (percent, milliseconds(percent)))
                .into(),
        })
    }
}

/// The schedule and the kinds of the requests in one measurement.
struct Plan {
    begun: Instant,
    length: Duration,
    /// Interval between requests.
    interval: Option<Duration>,
    gets: u8,
    /// Number of objects that can be read.
    known: u64,
    next: AtomicU64,
}

/// The results of a connection.
struct Worked {
    requests: u64,
    errors: u64,
    first_error: Option<String>,
    /// The latencies of the requests, in microseconds.
    latency: Histogram<u64>,
}

impl Worked {
    fn new() -> Result<Self> {
        Ok(Self {
            requests: 0,
            errors: 0,
            first_error: None,
            latency: Histogram::new(3)?,
        })
    }

    fn add(&mut self, other: &Self) -> Result<()> {
        self.requests += other.requests;
        self.errors += other.errors;
        self.first_error = self.first_error.take().or(other.first_error.clone());
        Ok(self.latency.add(&other.latency)?)
    }
}

/// Sends requests on one connection until the time is over.
async fn work(objects: Arc<Objects>, plan: Arc<Plan>) -> Result<Worked> {
    let native = objects.native.on_one_connection();
    let (mut worked, mut failures) = (Worked::new()?, 0);
    while failures < MAX_FAILURES {
        let number = plan.next.fetch_add(1, Ordering::Relaxed);
        let planned = plan
            .interval
            .map(|interval| plan.begun + interval.mul_f64(number as f64));
        let due = planned.unwrap_or_else(Instant::now);
        if due >= plan.begun + plan.length {
            break;
        }
        if planned.is_some() {
            // Sleep only if the rate is limited, because even a zero-length sleep costs a
            // millisecond.
            tokio::time::sleep_until(due).await;
        }

        let mixed = split_mix(number);
        let done = if mixed % 100 < u64::from(plan.gets) {
            let number = objects.existing(mixed / 100, plan.known);
            objects.get(&native, number).await
        } else {
            objects.put(&native).await
        };
        match done {
            Ok(()) => {
                failures = 0;
                worked.requests += 1;
                worked.latency.record(due.elapsed().as_micros() as u64)?;
            }
            Err(error) => {
                failures += 1;
                worked.errors += 1;
                worked
                    .first_error
                    .get_or_insert_with(|| format!("{error:#}"));
            }
        }
    }
    Ok(worked)
}

/// Numbered objects of one size.
struct Objects {
    native: Native,
    size: u64,
    verify: bool,
    prefix: String,
    salt: u64,
    /// Number of the next object.
    written: AtomicU64,
    /// Objects whose put has failed. They may not exist.
    failed: Mutex<BTreeSet<u64>>,
}

impl Objects {
    fn key(&self, number: u64) -> Vec<u8> {
        format!("{}{number}", self.prefix).into_bytes()
    }

    /// Returns the number of an object that exists, out of the first `known`.
    fn existing(&self, number: u64, known: u64) -> u64 {
        let failed = self.failed.lock();
        let mut candidates = (0..known).map(|nth| (number % known + nth) % known);
        candidates
            .find(|number| !failed.contains(number))
            .unwrap_or(0)
    }

    fn content(&self, number: u64) -> Content {
        Content {
            salt: self.salt.wrapping_add(split_mix(number)),
            size: self.size,
        }
    }

    async fn put(&self, native: &Native) -> Result<()> {
        let number = self.written.fetch_add(1, Ordering::Relaxed);
        let body = stream::iter(self.content(number).pieces().map(Ok::<_, io::Error>));
        let (key, headers) = (self.key(number), HeaderMap::new());
        let put = native.upload(BUCKET, &key, Some(self.size), headers, body);
        let stored = put.await.map(drop);
        if stored.is_err() {
            self.failed.lock().insert(number);
        }
        Ok(stored?)
    }

    async fn get(&self, native: &Native, number: u64) -> Result<()> {
        let key = self.key(number);
        let mut found = native.get(BUCKET, &key, HeaderMap::new()).await?;
        if !self.verify {
            while found.next().await?.is_some() {}
            return Ok(());
        }
        let (mut pieces, mut expected) = (self.content(number).pieces(), Bytes::new());
        while let Some(mut bytes) = found.next().await? {
            while !bytes.is_empty() {
                if expected.is_empty() {
                    expected = pieces.next().unwrap_or_default();
                }
                let length = bytes.len().min(expected.len());
                let same = length > 0 && bytes.split_to(length) == expected.split_to(length);
                ensure!(same, "object {number} differs from what was written");
            }
        }
        let is_complete = expected.is_empty() && pieces.next().is_none();
        ensure!(
            is_complete,
            "object {number} is shorter than it was written"
        );
        Ok(())
    }

    async fn delete_all(&self) -> Result<()> {
        let all = 0..self.written.load(Ordering::Relaxed);
        let deletes = stream::iter(all).map(|number| async move {
            // Ignore an error, because objects whose put has failed may not exist.
            let _ = self.native.delete(BUCKET, &self.key(number)).await;
        });
        deletes.buffer_unordered(64).collect::<()>().await;
        Ok(())
    }
}

/// The bytes of an object, computed from a number.
#[derive(Clone, Copy)]
struct Content {
    salt: u64,
    size: u64,
}

impl Content {
    /// Returns the bytes in pieces that alternate between a unique 8-byte number and a block of
    /// random bytes that all objects share. The numbers make each object different, and the shared
    /// block needs no computation or copy and cannot be compressed.
    fn pieces(self) -> impl Iterator<Item = Bytes> + Send + Sync {
        let numbers = self.size.div_ceil(PIECE as u64);
        (0..numbers).flat_map(move |nth| {
            let length = (self.size - nth * PIECE as u64).min(PIECE as u64) as usize;
            let number = split_mix(self.salt ^ nth).to_le_bytes();
            let (number, shared) = (&number[..length.min(8)], length.saturating_sub(8));
            let shared = Bytes::from_static(&shared_bytes()[..shared]);
            let pieces = [Bytes::copy_from_slice(number), shared];
            pieces.into_iter().filter(|piece| !piece.is_empty())
        })
    }
}

fn shared_bytes() -> &'static [u8] {
    static BYTES: std::sync::OnceLock<Vec<u8>> = std::sync::OnceLock::new();
    BYTES.get_or_init(|| super::body(PIECE))
}

/// Returns a number that looks random (splitmix64).
fn split_mix(number: u64) -> u64 {
    let mut x = number.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    x = (x ^ (x >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    x ^ (x >> 31)
}

/// Writes the results as a table.
pub fn show(out: &mut dyn Write, all: &[Measured]) -> io::Result<()> {
    let titles = [
        "OPERATION",
        "SIZE",
        "CONNECTIONS",
        "PER SECOND",
        "MIB/S",
        "P50 MS",
        "P99 MS",
    ];
    let titles = titles.into_iter().chain(["P99.9 MS", "MAX MS", "ERRORS"]);
    let mut rows = vec![titles.map(str::to_owned).collect::<Vec<_>>()];
    for one in all {
        let latency =
            [50.0, 99.0, 99.9, 100.0].map(|percent| format!("{:.2}", one.latency(percent)));
        let mut row = vec![
            one.operation.into(),
            human(one.size),
            one.connections.to_string(),
            format!("{:.0}", one.per_second),
            format!("{:.1}", one.mib_per_second),
        ];
        row.extend(latency);
        row.push(one.errors.to_string());
        rows.push(row);
    }
    table(out, &rows)?;
    for one in all.iter().filter(|one| one.errors > 0) {
        let error = one.first_error.as_deref().unwrap_or_default();
        writeln!(out, "{} {}: {error}", one.operation, human(one.size))?;
    }
    Ok(())
}

/// Returns a chart of the latencies as SVG: a line for each measurement.
pub fn chart(all: &[Measured]) -> Result<String> {
    let (width, height, left, top) = (900.0, 420.0, 70.0, 20.0);
    let latencies = all.iter().flat_map(|one| &one.latency_ms);
    let latencies = latencies.map(|(_, ms)| ms.max(0.01).log10());
    let highest = latencies.clone().fold(f64::MIN, f64::max).ceil();
    let lowest = latencies.fold(f64::MAX, f64::min).floor();
    ensure!(highest > lowest, "there are no results to draw");
    let x = |nth: usize| left + 620.0 * nth as f64 / (PERCENTILES.len() - 1) as f64;
    let y = |ms: f64| top + 360.0 * (highest - ms.max(0.01).log10()) / (highest - lowest);

    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
         font-family=\"sans-serif\" font-size=\"13\">\n\
         <title>Latency of requests, in milliseconds</title>\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n"
    );
    for power in lowest as i32..=highest as i32 {
        let (ms, y) = (10f64.powi(power), y(10f64.powi(power)));
        svg += &format!(
            "<path d=\"M{left} {y:.1}H690\" stroke=\"#ddd\"/>\
             <text x=\"{:.0}\" y=\"{:.1}\" text-anchor=\"end\">{ms} ms</text>\n",
            left - 8.0,
            y + 4.0
        );
    }
    for (nth, percent) in PERCENTILES.iter().enumerate() {
        let x = x(nth);
        svg += &format!("<text x=\"{x:.1}\" y=\"400\" text-anchor=\"middle\">{percent} %</text>\n");
    }
    // These colours can be told apart with all common kinds of colour vision (Okabe and Ito).
    let colours = [
        "#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#000",
    ];
    for (nth, (one, colour)) in all.iter().zip(colours.iter().cycle()).enumerate() {
        let points = one.latency_ms.iter().enumerate();
        let points = points.map(|(nth, (_, ms))| format!("{:.1},{:.1}", x(nth), y(*ms)));
        let (points, label_y) = (points.collect::<Vec<_>>().join(" "), 40 + 20 * nth);
        let dashes = if one.operation == "get" {
            "6 4"
        } else {
            "none"
        };
        let label = format!(
            "{} {} x {}",
            one.operation,
            human(one.size),
            one.connections
        );
        svg += &format!(
            "<polyline points=\"{points}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\" \
             stroke-dasharray=\"{dashes}\"/>\
             <text x=\"705\" y=\"{label_y}\" fill=\"{colour}\">{label}</text>\n"
        );
    }
    Ok(svg + "</svg>\n")
}

/// Parses requests per second.
pub fn rate(text: &str) -> Result<f64> {
    let rate = text
        .parse()
        .ok()
        .filter(|rate| (0.001..=1e7).contains(rate));
    rate.ok_or_else(|| anyhow!("--rate {text:?}: expected requests per second, such as 500"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_have_their_size_and_differ_everywhere() {
        for size in [0, 5, 8, PIECE as u64, PIECE as u64 * 2 + 3] {
            let whole = |salt| {
                Content { salt, size }
                    .pieces()
                    .flatten()
                    .collect::<Vec<u8>>()
            };
            assert_eq!(whole(1).len() as u64, size);
            assert_eq!(whole(1), whole(1));
            let different = whole(1)
                .chunks(PIECE)
                .zip(whole(2).chunks(PIECE))
                .all(|(a, b)| a != b);
            assert!(different, "{size} bytes");
        }
    }

    #[test]
    fn chart_has_a_line_for_each_measurement() {
        let measured = |operation| Measured {
            operation,
            size: 4096,
            connections: 16,
            requests: 10,
            errors: 0,
            first_error: None,
            seconds: 1.0,
            per_second: 10.0,
            mib_per_second: 0.1,
            latency_ms: PERCENTILES.map(|percent| (percent, percent / 10.0)).into(),
        };
        let svg = chart(&[measured("put"), measured("get")]).unwrap();
        assert_eq!(svg.matches("<polyline").count(), 2, "{svg}");
        assert!(chart(&[]).is_err());
    }

    #[test]
    fn rates_are_positive_numbers() {
        assert_eq!(rate("0.5").unwrap(), 0.5);
        for bad in ["", "0", "-1", "many", "NaN"] {
            assert!(rate(bad).is_err(), "{bad}");
        }
    }
}
