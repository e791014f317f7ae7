//! The rows of the comparison, and one run of them on a new store.

mod further;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use http::Method;

use super::connection::Payload;
use super::jobs;
use super::load::{BUCKET, Load, Measured, Operation};
use super::stores::{Program, Setup, Store};

pub const SMALL: u64 = 4 << 10;
pub const LARGE: u64 = 64 << 20;

/// Time for a row, unless `BENCH_SECONDS` is set.
const LENGTH: Duration = Duration::from_secs(2);

/// Time for the latencies of a single client. It must span several files of the logs, whose
/// preparation causes most of the slow puts.
const LATENCY_LENGTH: Duration = Duration::from_secs(60);

/// Time in which a store must be ready.
const READY_WITHIN: Duration = Duration::from_secs(90);

/// Number of objects that show whether a store is ready.
const FIRST_PUTS: u64 = 30;

/// A row of the comparison table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Row {
    Put,
    SignedPut,
    Get,
    SinglePut,
    SingleGet,
    Head,
    Delete,
    LongerPut,
    MediumPut,
    LargePut,
    Stream,
    Upload,
    FirstGet,
    SecondGet,
    LargeGet,
    PopularGet,
    ColdGet,
    EncryptedGet,
    PutBesideGets,
    PutBesideLoops,
    P99BesidePuts,
    Percentile,
    SingleMedian,
    SingleP99,
    SingleP999,
    Memory,
    Space,
    Backup,
    Restore,
    Scan,
}

impl Row {
    /// Returns the rows that measure plain S3 requests in this set-up, as opposed to the jobs of
    /// real programs.
    pub fn requests(setup: Setup) -> Vec<Self> {
        use Row::*;
        let small: &[Self] = match setup {
            // kvfs stores small objects as copies even with 4+2, so two rows are enough.
            Setup::SixDisks | Setup::Coded | Setup::CodedPlain | Setup::CodedTls => &[Put, Get],
            Setup::Tls => &[Put, Get, Percentile, Memory],
            Setup::One | Setup::Three => &[
                Put, SignedPut, Get, SinglePut, SingleGet, Head, Delete, LongerPut, MediumPut,
                Percentile, Memory,
            ],
        };
        let mut rows = small.to_vec();
        if setup == Setup::One {
            rows.extend([SingleMedian, SingleP99, SingleP999]);
        }
        rows.extend([
            LargePut, Stream, Upload, FirstGet, SecondGet, LargeGet, PopularGet, ColdGet,
        ]);
        if matches!(setup, Setup::One | Setup::Coded) {
            rows.extend([EncryptedGet, PutBesideGets, PutBesideLoops, P99BesidePuts]);
        }
        rows
    }

    /// Returns the row's name, its unit, and the goals for one server and for three. The goals are
    /// ratios to the best other store, except that those for memory are in MiB.
    #[rustfmt::skip]
    pub fn about(self) -> (&'static str, &'static str, [f64; 2]) {
        match self {
            Self::Put =>        ("PUT 4 KiB × 16",                     "/s",    [3.0, 3.0]),
            Self::SignedPut =>  ("PUT 4 KiB × 16, signed payload",     "/s",    [1.0, 1.0]),
            Self::Get =>        ("GET 4 KiB × 16",                     "/s",    [2.5, 2.5]),
            Self::SinglePut =>  ("PUT 4 KiB × 1",                      "/s",    [1.2, 1.2]),
            Self::SingleGet =>  ("GET 4 KiB × 1",                      "/s",    [2.5, 1.2]),
            Self::Head =>       ("HEAD × 16",                          "/s",    [1.1, 1.1]),
            Self::Delete =>     ("DELETE × 16",                        "/s",    [2.0, 2.0]),
            Self::LongerPut =>  ("PUT 65 KiB × 16",                    "/s",    [1.0, 1.0]),
            Self::MediumPut =>  ("PUT 1 MiB × 16",                     "/s",    [1.0, 1.0]),
            Self::LargePut =>   ("PUT 64 MiB × 8",                     "MiB/s", [1.0, 1.2]),
            Self::Stream =>     ("PUT 64 MiB × 1",                     "MiB/s", [1.0, 1.0]),
            Self::Upload =>     ("64 MiB in signed parts × 8",         "MiB/s", [1.0, 1.0]),
            Self::LargeGet =>   ("third GET of 64 MiB × 8",            "MiB/s", [1.0, 1.0]),
            Self::PopularGet => ("popular GET of 64 MiB × 8",          "MiB/s", [1.2, 1.2]),
            Self::SecondGet =>  ("second GET of 64 MiB × 8",           "MiB/s", [1.0, 1.0]),
            Self::FirstGet =>   ("first GET of 64 MiB × 8",            "MiB/s", [1.0, 1.0]),
            Self::ColdGet =>    ("cold GET of 64 MiB × 8",             "MiB/s", [1.0, 1.0]),
            Self::EncryptedGet => ("GET 16 MiB with SSE-S3 × 8",       "MiB/s", [1.0, 1.0]),
            Self::PutBesideGets => ("PUT 16 MiB × 4 beside small gets", "MiB/s", [1.0, 1.0]),
            Self::PutBesideLoops => ("PUT 64 MiB × 4 beside busy loops", "MiB/s", [1.0, 1.0]),
            Self::P99BesidePuts => ("99th percentile of GET 4 KiB × 1 beside large puts", "µs", [1.0, 1.0]),
            Self::Percentile => ("99th percentile of PUT 4 KiB × 16",  "ms",    [1.0, 1.0]),
            Self::SingleMedian => ("median of PUT 4 KiB × 1",          "µs",    [0.5, 0.5]),
            Self::SingleP99 =>  ("99th percentile of PUT 4 KiB × 1",   "µs",    [1.0, 1.0]),
            Self::SingleP999 => ("99.9th percentile of PUT 4 KiB × 1", "µs",    [1.0, 1.0]),
            Self::Memory =>     ("idle memory of a server",            "MiB",   [40.0, 48.0]),
            Self::Space =>      ("space for 1 GiB of objects",         "MiB",   [1.0, 1.0]),
            Self::Backup =>     ("restic backup",                      "MiB/s", [1.0, 1.0]),
            Self::Restore =>    ("restic restore",                     "MiB/s", [1.0, 1.0]),
            Self::Scan =>       ("Parquet files in a scan",            "/s",    [1.0, 1.0]),
        }
    }

    /// Returns whether lower values are better.
    pub fn is_cost(self) -> bool {
        matches!(self.about().1, "ms" | "µs" | "MiB")
    }
}

/// A run on one store.
struct Run<'a> {
    store: &'a Store,
    program: Program,
    rows: &'a [Row],
    /// The number of the next new object.
    next: u64,
    values: BTreeMap<Row, f64>,
    costs: BTreeMap<Row, f64>,
}

/// Starts a store, and returns the value of each row. For the rows of large objects, it also
/// returns the seconds of processor time per GiB.
pub async fn measure(
    program: Program,
    setup: Setup,
    rows: &[Row],
) -> Result<[BTreeMap<Row, f64>; 2]> {
    let store = Store::start(program, setup).await?;
    let mut run = Run {
        store: &store,
        program,
        rows,
        next: FIRST_PUTS,
        values: BTreeMap::new(),
        costs: BTreeMap::new(),
    };
    let measured = run.all().await;
    measured
        .with_context(|| format!("{}, whose log ends with\n{}", program.name(), store.log()))?;
    let mut values = [run.values, run.costs];
    for table in &mut values {
        table.retain(|row, _| rows.contains(row));
    }
    store.stop().await?;
    Ok(values)
}

/// Creates the bucket, and waits until a put at each port reaches all its disks.
pub async fn until_ready(store: &Store, is_bare: bool) -> Result<()> {
    let (endpoint, begun) = (&store.endpoint, Instant::now());
    let puts = Load {
        operation: Operation::Put,
        size: SMALL,
        connections: endpoint.addresses.len(),
        objects: 0..FIRST_PUTS,
        count: (FIRST_PUTS, FIRST_PUTS),
        length: LENGTH,
        is_bare,
    };
    let mut has_bucket = false;
    loop {
        let attempt = async {
            if !has_bucket {
                let mut connection = endpoint.connect(0).await?;
                let created = connection
                    .send(Method::PUT, (BUCKET, &[]), Payload::default())
                    .await;
                // A starting MinIO can create the bucket in a request that fails.
                match created {
                    Err(error) if !error.to_string().contains("AlreadyOwned") => return Err(error),
                    _ => has_bucket = true,
                }
            }
            puts.clone().run(endpoint).await?;
            store.check_drives(&format!("{BUCKET}/{SMALL}/objects"), FIRST_PUTS)
        };
        match attempt.await {
            // waits: for another program to start
            Err(_) if begun.elapsed() < READY_WITHIN => tokio::time::sleep(LENGTH / 10).await,
            result => return result,
        }
    }
}

impl Run<'_> {
    async fn all(&mut self) -> Result<()> {
        until_ready(self.store, self.program == Program::Bare).await?;
        // waits: until the start-up work is over, which no store reports
        tokio::time::sleep(LENGTH).await;
        self.values.insert(Row::Memory, self.store.memory_mib()?);
        self.small().await?;
        self.large().await?;
        self.beside_others().await?;
        if self.wants_any(&[Row::Backup, Row::Restore]) {
            let [backup, restore] = jobs::restic(self.store).await?;
            self.values
                .extend([(Row::Backup, backup), (Row::Restore, restore)]);
        }
        if self.wants_any(&[Row::Scan]) {
            self.values.insert(Row::Scan, jobs::scan(self.store).await?);
        }
        // This row comes last, because it changes the bucket.
        let can_encrypt = !matches!(self.program, Program::Seaweed | Program::Garage);
        if self.wants_any(&[Row::EncryptedGet]) && can_encrypt {
            self.encrypted_gets().await?;
        }
        Ok(())
    }

    fn wants_any(&self, rows: &[Row]) -> bool {
        rows.iter().any(|row| self.rows.contains(row))
    }

    async fn small(&mut self) -> Result<()> {
        use Operation::{Delete, Get, Head, Put, SignedPut};
        let first = self.next;
        if self.wants_any(&[
            Row::Put,
            Row::Percentile,
            Row::Get,
            Row::Head,
            Row::SingleGet,
            Row::Delete,
        ]) {
            let (small, measured) = self.write(Row::Put, self.load(Put, SMALL, 16)).await?;
            self.values.insert(Row::Percentile, measured.p99_ms);
            for (row, operation, connections) in [
                (Row::Get, Get, 16),
                (Row::Head, Head, 16),
                (Row::SingleGet, Get, 1),
            ] {
                if self.wants_any(&[row]) {
                    self.row(row, self.load(operation, SMALL, connections), &small)
                        .await?;
                }
            }
        }
        self.write_if_wanted(Row::SinglePut, self.load(Put, SMALL, 1))
            .await?;
        self.single_latencies().await?;
        self.write_if_wanted(Row::SignedPut, self.load(SignedPut, SMALL, 16))
            .await?;
        if self.wants_any(&[Row::Delete]) {
            // The rows above have written objects with consecutive numbers.
            let written = first..self.next;
            let mut deletes = self.load(Delete, SMALL, 16);
            deletes.count = (1, written.end - first);
            self.row(Row::Delete, deletes, &written).await?;
        }
        self.write_if_wanted(Row::LongerPut, self.load(Put, 65 << 10, 16))
            .await?;
        self.write_if_wanted(Row::MediumPut, self.load(Put, 1 << 20, 16))
            .await
    }

    async fn single_latencies(&mut self) -> Result<()> {
        let rows = [Row::SingleMedian, Row::SingleP99, Row::SingleP999];
        if !self.wants_any(&rows) {
            return Ok(());
        }
        let mut puts = self.load(Operation::Put, SMALL, 1);
        puts.length = LATENCY_LENGTH;
        let (_, measured) = self.write(Row::SinglePut, puts).await?;
        let times = [measured.median_ms, measured.p99_ms, measured.p999_ms];
        self.values
            .extend(rows.into_iter().zip(times.map(|ms| ms * 1e3)));
        Ok(())
    }

    async fn large(&mut self) -> Result<()> {
        use Operation::{Get, Put, Upload};
        let gets = [
            Row::FirstGet,
            Row::SecondGet,
            Row::LargeGet,
            Row::PopularGet,
        ];
        if self.wants_any(&gets) || self.wants_any(&[Row::LargePut, Row::ColdGet, Row::Space]) {
            let mut puts = self.load(Put, LARGE, 8);
            puts.count = (16, 16);
            let used_mib = self.store.used_mib().await?;
            let (large, measured) = self.write(Row::LargePut, puts.clone()).await?;
            let space = self.store.used_mib().await? - used_mib;
            self.values.insert(Row::Space, space);
            let mut once = self.load(Get, LARGE, 8);
            once.count = (measured.count, measured.count);
            if self.wants_any(&gets) {
                self.row(Row::FirstGet, once.clone(), &large).await?;
            }
            if self.wants_any(&[Row::SecondGet, Row::LargeGet]) {
                self.row(Row::SecondGet, once.clone(), &large).await?;
                self.row(Row::LargeGet, self.load(Get, LARGE, 8), &large)
                    .await?;
            }
            if self.wants_any(&[Row::PopularGet]) {
                self.make_popular(&large).await?;
                self.row(Row::PopularGet, self.load(Get, LARGE, 8), &large)
                    .await?;
            }
            if self.wants_any(&[Row::ColdGet]) {
                // A cold get must not be served from the gateway's read cache, which cannot be
                // emptied. So if the objects were already read, write new ones.
                let mut unread = large;
                if self.wants_any(&gets) {
                    unread = self.next..self.next + measured.count;
                    self.next = unread.end;
                    puts.objects = unread.clone();
                    puts.run(&self.store.endpoint).await?;
                }
                self.store.drop_cache().await?;
                self.row(Row::ColdGet, once, &unread).await?;
            }
        }
        self.write_if_wanted(Row::Stream, self.load(Put, LARGE, 1))
            .await?;
        let mut uploads = self.load(Upload, LARGE, 8);
        uploads.count = (8, 8);
        self.write_if_wanted(Row::Upload, uploads).await
    }

    /// Gets the objects into the read cache of every server, by reading each one three times
    /// through each server.
    async fn make_popular(&self, objects: &Range<u64>) -> Result<()> {
        let mut gets = self.load(Operation::Get, LARGE, 8);
        let count = 3 * (objects.end - objects.start);
        (gets.objects, gets.count) = (objects.clone(), (count, count));
        let mut endpoint = self.store.endpoint.clone();
        for address in &self.store.endpoint.addresses {
            endpoint.addresses = vec![address.clone()];
            gets.clone().run(&endpoint).await?;
        }
        Ok(())
    }

    async fn write_if_wanted(&mut self, row: Row, load: Load) -> Result<()> {
        if self.wants_any(&[row]) {
            self.write(row, load).await?;
        }
        Ok(())
    }

    fn load(&self, operation: Operation, size: u64, connections: usize) -> Load {
        let seconds = std::env::var("BENCH_SECONDS").ok();
        let seconds = seconds.and_then(|text| text.parse().ok());
        Load {
            operation,
            size,
            connections,
            objects: 0..u64::MAX,
            count: (connections as u64, u64::MAX),
            length: seconds.map_or(LENGTH, Duration::from_secs_f64),
            is_bare: self.program == Program::Bare,
        }
    }

    /// Measures a row that writes new objects, and returns their numbers too.
    async fn write(&mut self, row: Row, load: Load) -> Result<(Range<u64>, Measured)> {
        let first = self.next;
        let measured = self.row(row, load, &(first..u64::MAX)).await?;
        self.next += measured.count;
        Ok((first..self.next, measured))
    }

    async fn row(&mut self, row: Row, mut load: Load, objects: &Range<u64>) -> Result<Measured> {
        let (name, unit, _) = row.about();
        load.objects = objects.clone();
        let factor = if unit == "MiB/s" { load.size >> 20 } else { 1 };
        let (before, written) = (self.store.processor_ms()?, self.store.written_bytes()?);
        let measured = load.run(&self.store.endpoint).await.context(name)?;
        let each_ms = (self.store.processor_ms()? - before) / measured.count as f64;
        let each_kb = (self.store.written_bytes()? - written) / measured.count as f64 / 1e3;
        let value = measured.per_second * factor as f64;
        println!(
            "     {:<12} {name:<32} {value:>7.0} {unit:<5} {each_ms:>8.3} ms of processor and \
             {each_kb:.0} KB written each, {:.0} MiB for a server",
            self.program.name(),
            self.store.memory_mib()?
        );
        self.values.insert(row, value);
        if factor > 1 {
            self.costs.insert(row, each_ms * 1.024 / factor as f64);
        }
        Ok(measured)
    }
}
