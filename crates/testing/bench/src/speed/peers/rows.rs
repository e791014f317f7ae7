//! The rows of the comparison, and one run of them on a new store.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use http::Method;

use super::connection::Payload;
use super::load::{BUCKET, Load, Measured, Operation};
use super::stores::{Program, Setup, Store};

pub const SMALL: u64 = 4 << 10;
pub const LARGE: u64 = 64 << 20;

/// Time for a row, unless `BENCH_SECONDS` is set.
const LENGTH: Duration = Duration::from_secs(2);

/// Time in which a store must be ready.
const READY_WITHIN: Duration = Duration::from_secs(90);

/// Number of objects that show whether a store is ready.
const FIRST_PUTS: u64 = 30;

/// A row.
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
    LargeGet,
    FirstGet,
    Percentile,
    Memory,
}

impl Row {
    /// Returns its name, its unit, and the goals for one server, for three, and for three with 4+2.
    /// These are ratios to the best peer, and MiB for the memory.
    #[rustfmt::skip]
    pub fn about(self) -> (&'static str, &'static str, [f64; 3]) {
        match self {
            Self::Put =>        ("PUT 4 KiB × 16",                     "/s",    [3.0, 3.0, 3.0]),
            Self::SignedPut =>  ("PUT 4 KiB × 16, signed payload",     "/s",    [1.0, 1.0, 1.0]),
            Self::Get =>        ("GET 4 KiB × 16",                     "/s",    [3.0, 2.0, 2.0]),
            Self::SinglePut =>  ("PUT 4 KiB × 1",                      "/s",    [1.2, 1.2, 1.2]),
            Self::SingleGet =>  ("GET 4 KiB × 1",                      "/s",    [2.5, 1.2, 1.2]),
            Self::Head =>       ("HEAD × 16",                          "/s",    [1.2, 1.1, 1.1]),
            Self::Delete =>     ("DELETE × 16",                        "/s",    [3.0, 2.0, 2.0]),
            Self::LongerPut =>  ("PUT 65 KiB × 16",                    "/s",    [1.0, 1.0, 1.0]),
            Self::MediumPut =>  ("PUT 1 MiB × 16",                     "/s",    [1.0, 1.0, 1.0]),
            Self::LargePut =>   ("PUT 64 MiB × 8",                     "MiB/s", [1.0, 1.2, 1.0]),
            Self::Stream =>     ("PUT 64 MiB × 1",                     "MiB/s", [1.0, 1.0, 1.0]),
            Self::Upload =>     ("64 MiB in signed parts × 8",         "MiB/s", [1.0, 1.0, 1.0]),
            Self::LargeGet =>   ("GET 64 MiB × 8",                     "MiB/s", [1.3, 1.0, 1.2]),
            Self::FirstGet =>   ("first GET of 64 MiB × 8",            "MiB/s", [0.9, 0.9, 0.9]),
            Self::Percentile => ("99th percentile of PUT 4 KiB × 16",  "ms",    [1.0, 1.0, 1.0]),
            Self::Memory =>     ("idle memory of a server",            "MiB",   [40.0, 48.0, 48.0]),
        }
    }

    /// Returns whether lower values are better.
    pub fn is_cost(self) -> bool {
        matches!(self, Self::Percentile | Self::Memory)
    }
}

/// A run on one store.
struct Run<'a> {
    store: &'a Store,
    program: Program,
    /// The number of the next new object.
    next: u64,
    values: BTreeMap<Row, f64>,
}

/// Starts a store, and returns the value of each row.
pub async fn measure(program: Program, setup: Setup) -> Result<BTreeMap<Row, f64>> {
    let store = Store::start(program, setup).await?;
    let mut run = Run {
        store: &store,
        program,
        next: FIRST_PUTS,
        values: BTreeMap::new(),
    };
    let measured = run.all(setup).await;
    measured
        .with_context(|| format!("{}, whose log ends with\n{}", program.name(), store.log()))?;
    let values = run.values;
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
                connection
                    .send(Method::PUT, (BUCKET, &[]), Payload::default())
                    .await?;
                has_bucket = true;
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
    async fn all(&mut self, setup: Setup) -> Result<()> {
        until_ready(self.store, self.program == Program::Bare).await?;
        // waits: until the work of the start is over, which no store tells
        tokio::time::sleep(LENGTH).await;
        // Small objects are copies with 4+2 too.
        if setup != Setup::Coded && std::env::var_os("BENCH_ONLY_LARGE").is_none() {
            self.values.insert(Row::Memory, self.store.memory_mib()?);
            self.small(setup).await?;
        }
        if std::env::var_os("BENCH_ONLY_SMALL").is_none() {
            self.large().await?;
        }
        Ok(())
    }

    async fn small(&mut self, setup: Setup) -> Result<()> {
        use Operation::{Delete, Get, Head, Put, SignedPut};
        let (small, measured) = self.write(Row::Put, self.load(Put, SMALL, 16)).await?;
        self.values.insert(Row::Percentile, measured.p99_ms);
        self.row(Row::Get, self.load(Get, SMALL, 16), &small)
            .await?;
        if setup != Setup::Tls {
            self.row(Row::Head, self.load(Head, SMALL, 16), &small)
                .await?;
            self.row(Row::SingleGet, self.load(Get, SMALL, 1), &small)
                .await?;
            self.write(Row::SinglePut, self.load(Put, SMALL, 1)).await?;
            self.write(Row::SignedPut, self.load(SignedPut, SMALL, 16))
                .await?;
            // These three rows have written objects with consecutive numbers.
            let mut deletes = self.load(Delete, SMALL, 16);
            deletes.count = (1, self.next - small.start);
            self.row(Row::Delete, deletes, &small).await?;
            self.write(Row::LongerPut, self.load(Put, 65 << 10, 16))
                .await?;
            self.write(Row::MediumPut, self.load(Put, 1 << 20, 16))
                .await?;
        }
        Ok(())
    }

    async fn large(&mut self) -> Result<()> {
        use Operation::{Get, Put, Upload};
        let mut puts = self.load(Put, LARGE, 8);
        puts.count = (8, 16);
        let (large, measured) = self.write(Row::LargePut, puts).await?;
        let mut once = self.load(Get, LARGE, 8);
        once.count = (measured.count, measured.count);
        self.row(Row::FirstGet, once, &large).await?;
        self.row(Row::LargeGet, self.load(Get, LARGE, 8), &large)
            .await?;
        self.write(Row::Stream, self.load(Put, LARGE, 1)).await?;
        let mut uploads = self.load(Upload, LARGE, 8);
        uploads.count = (8, 8);
        self.write(Row::Upload, uploads).await.map(drop)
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
        let factor = if load.size == LARGE { LARGE >> 20 } else { 1 };
        let (before, written) = (self.store.processor_ms()?, self.store.written_bytes()?);
        let measured = load.run(&self.store.endpoint).await.context(name)?;
        let each_ms = (self.store.processor_ms()? - before) / measured.count as f64;
        let each_kb = (self.store.written_bytes()? - written) / measured.count as f64 / 1e3;
        let value = measured.per_second * factor as f64;
        println!(
            "     {:<12} {name:<32} {value:>7.0} {unit:<5} {each_ms:>8.3} ms of processor and \
             {each_kb:.0} KB written each",
            self.program.name()
        );
        self.values.insert(row, value);
        Ok(measured)
    }
}
