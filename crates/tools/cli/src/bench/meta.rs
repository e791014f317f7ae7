//! `kvfs bench meta`: measures how many commits per second the coordinators process, and their
//! latency.
//!
//! It measures only the last step of a put: one command that makes a key refer to existing chunks.
//! The few chunks are stored first and shared by all keys. So a commit costs its log entry, its
//! part of a sync, and the update of the tables. With `--objects`, it fills a cluster with that
//! many objects, as fast as possible.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, bail};
use api::{MetaError, Metadata};
use bytes::Bytes;
use client::{HttpMetadata, Native};
use domain::change::{
    Change, NewBody, Precondition, PutObject, Renewal, Session, WrittenChunk, WrittenUnits,
};
use domain::record::{ChunkRef, ObjectName};
use domain::view::ClusterView;
use domain::{BucketName, ChunkId, ClassId, Crc32c, LogPosition, ObjectKey};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::HeaderMap;
use platform::sync::Mutex;
use serde::Serialize;
use tokio::task::JoinSet;

use crate::output::Column::Right;
use crate::output::Table;

/// Bucket for all objects of the benchmark.
const BUCKET: &str = "kvfs-bench";

/// Interval between renewals of the lease, without which the coordinators accept no commit.
const RENEW_EVERY: Duration = Duration::from_secs(5);

/// For this long, commits with an unknown outcome are retried.
const DEADLINE: Duration = Duration::from_secs(10);

/// Parameters of the benchmark.
#[derive(Clone, Debug)]
pub struct MetaBench {
    /// Numbers of concurrent commits, with one measurement each.
    pub concurrency: Vec<usize>,
    /// Duration of each measurement.
    pub length: Duration,
    /// Number of commits per measurement, instead of a duration. Used to fill a cluster.
    pub objects: Option<u64>,
    /// Number of chunks that all objects share.
    pub chunks: u64,
    /// Number that distinguishes runs. It is part of the keys.
    pub run: u64,
}

/// The result of a measurement.
#[derive(Clone, Debug, Serialize)]
pub struct Measured {
    /// Number of concurrent commits.
    pub concurrency: usize,
    /// Number of acknowledged commits.
    pub commits: u64,
    /// Start time in seconds of Unix time, to find the measurement in a trace.
    pub began: f64,
    /// Duration in seconds.
    pub seconds: f64,
    /// Commits per second.
    pub per_second: f64,
    /// Median latency in milliseconds.
    pub p50_ms: f64,
    /// Latency that 99 % of the commits do not exceed.
    pub p99_ms: f64,
    /// Latency that 99.9 % of the commits do not exceed.
    pub p999_ms: f64,
    /// Highest latency.
    pub max_ms: f64,
}

impl MetaBench {
    /// Stores the chunks, and runs a measurement for each concurrency.
    pub async fn run(&self, native: &Native, meta: HttpMetadata) -> Result<Vec<Measured>> {
        let meta: Arc<dyn Metadata> = Arc::new(meta);
        let chunks = put_chunks(native, &*meta, self.chunks).await;
        let chunks = Arc::new(chunks.context("storing the chunks")?);
        let mut all = Vec::new();
        for concurrency in &self.concurrency {
            let writer = Writer::open(meta.clone(), chunks.clone(), self.run, all.len()).await?;
            all.push(measure(Arc::new(writer), *concurrency, self).await?);
        }
        Ok(all)
    }
}

/// Stores small objects with one chunk each. They are not deleted, because the commits refer to
/// their chunks.
async fn put_chunks(native: &Native, meta: &dyn Metadata, count: u64) -> Result<Vec<WrittenChunk>> {
    let view = meta.view(0).await?;
    let put = |nth: u64| {
        let view = &view;
        async move {
            let bytes = Bytes::from(format!("kvfs bench chunk {nth}"));
            let body = stream::iter([Ok::<_, io::Error>(bytes.clone())]);
            let key = format!("chunks/{nth:06}");
            let length = Some(bytes.len() as u64);
            let response = native
                .put(BUCKET, key.as_bytes(), length, HeaderMap::new(), body)
                .await?;
            let replicas = response
                .chunks
                .first()
                .map(|chunk| chunk.replicas.clone())
                .unwrap_or_default();
            written(&bytes, &replicas, view)
        }
    };

    stream::iter((0..count).map(put).collect::<Vec<_>>())
        .buffered(16)
        .try_collect()
        .await
}

fn written(bytes: &Bytes, replicas: &[String], view: &ClusterView) -> Result<WrittenChunk> {
    let chunk = ChunkRef {
        id: ChunkId::of(bytes),
        length: bytes.len() as u32,
        crc: Crc32c::of(bytes),
    };

    let response = |addr: &String| {
        let node = view.nodes.iter().find(|node| node.addr == *addr)?;
        Some((node.id, node.incarnation?))
    };

    let responses: Vec<_> = replicas.iter().filter_map(response).collect();
    let copies = u8::try_from(responses.len()).context("more copies than 255")?;
    if copies == 0 {
        bail!("no registered node stores the chunk, according to the gateway: {replicas:?}");
    }
    Ok(WrittenChunk {
        chunk,
        responses,
        quorum: copies,
        copies,
    })
}

/// Sends commits under its own lease.
struct Writer {
    meta: Arc<dyn Metadata>,
    chunks: Arc<Vec<WrittenChunk>>,
    lease: LogPosition,
    prefix: String,
    requests: AtomicU64,
    /// The request numbers that have no response yet.
    open: Mutex<BTreeSet<u64>>,
    acknowledged: AtomicU64,
    took: Mutex<Vec<u32>>,
}

impl Writer {
    async fn open(
        meta: Arc<dyn Metadata>,
        chunks: Arc<Vec<WrittenChunk>>,
        run: u64,
        part: usize,
    ) -> Result<Self> {
        let holder = domain::level::holder("kvfs bench meta");
        let grant = meta.open_lease(&holder).await?;
        let prefix = format!("{run:x}/{part}/");
        let requests = AtomicU64::new(0);
        let acknowledged = AtomicU64::new(0);

        Ok(Self {
            meta,
            chunks,
            lease: grant.lease,
            prefix,
            requests,
            acknowledged,
            open: Mutex::default(),
            took: Mutex::default(),
        })
    }

    /// Sends one commit. While its outcome is unknown, retries it with the same request number.
    async fn commit(&self) -> Result<()> {
        let (request, lowest) = {
            let mut open = self.open.lock();
            let request = self.requests.fetch_add(1, Ordering::Relaxed) + 1;
            open.insert(request);
            (request, open.first().copied().unwrap_or(request))
        };

        let change = self.change(request)?;
        let session = Session {
            lease: self.lease,
            request,
            lowest,
        };

        let begun = Instant::now();
        loop {
            match self.meta.change(session, change.clone()).await {
                Ok(changed) => {
                    changed
                        .outcome
                        .map_err(|refusal| anyhow!("a commit was rejected: {refusal}"))?;
                    self.took
                        .lock()
                        .push(u32::try_from(begun.elapsed().as_micros()).unwrap_or(u32::MAX));
                    self.acknowledged.fetch_add(1, Ordering::Relaxed);
                    self.open.lock().remove(&request);
                    return Ok(());
                }
                Err(
                    MetaError::Unavailable { .. }
                    | MetaError::NotLeader { .. }
                    | MetaError::OutcomeUnknown { .. },
                ) if begun.elapsed() < DEADLINE => {
                    tokio::time::sleep(Duration::from_millis(50)).await
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn change(&self, request: u64) -> Result<Change> {
        let written = self.chunks[(request % self.chunks.len() as u64) as usize].clone();
        let key = format!("{}{request:09}", self.prefix);
        Ok(Change::PutObject(PutObject {
            name: ObjectName {
                bucket: BucketName::parse(BUCKET)?,
                key: ObjectKey::parse(key.as_bytes())?,
            },
            make_bucket: true,
            when: Precondition::default(),
            size: u64::from(written.chunk.length),
            etag: written.chunk.id.to_hex(),
            body: NewBody::Whole {
                class: ClassId::default(),
                units: WrittenUnits::Chunks(vec![written]),
            },
            content_type: "application/octet-stream".into(),
            user_metadata: Vec::new(),
        }))
    }
}

async fn measure(writer: Arc<Writer>, concurrency: usize, bench: &MetaBench) -> Result<Measured> {
    let keeper = writer.meta.clone();
    let lease = writer.lease;
    let renewing = tokio::spawn(async move {
        for number in 1.. {
            tokio::time::sleep(RENEW_EVERY).await;
            // If a renewal fails, the next one may succeed. If the lease expires, commits fail.
            keeper
                .renew_lease(
                    lease,
                    Renewal {
                        number,
                        ..Renewal::default()
                    },
                )
                .await
                .ok();
        }
    });

    // Run the workers until the time is over or all objects are stored.
    let begun = Instant::now();
    let began = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64();
    let left = Arc::new(AtomicU64::new(bench.objects.unwrap_or(u64::MAX)));
    let mut workers = JoinSet::new();
    for _ in 0..concurrency {
        let writer = writer.clone();
        let left = left.clone();
        let length = bench.length;
        let filling = bench.objects.is_some();
        workers.spawn(async move {
            let take = |left: u64| left.checked_sub(1);
            while (filling || begun.elapsed() < length)
                && left
                    .fetch_update(Ordering::Relaxed, Ordering::Relaxed, take)
                    .is_ok()
            {
                writer.commit().await?;
            }
            anyhow::Ok(())
        });
    }

    while let Some(worker) = workers.join_next().await {
        worker??;
    }

    let seconds = begun.elapsed().as_secs_f64();
    renewing.abort();
    // Ignore a failure, because the lease then expires by itself.
    writer.meta.close_lease(lease).await.ok();

    let mut took = std::mem::take(&mut *writer.took.lock());
    took.sort_unstable();
    let commits = writer.acknowledged.load(Ordering::Relaxed);
    let at = |share: f64| {
        let place = ((took.len() as f64 * share) as usize).min(took.len().saturating_sub(1));
        took.get(place)
            .map_or(0.0, |micros| f64::from(*micros) / 1e3)
    };

    Ok(Measured {
        concurrency,
        commits,
        began,
        seconds,
        per_second: commits as f64 / seconds,
        p50_ms: at(0.5),
        p99_ms: at(0.99),
        p999_ms: at(0.999),
        max_ms: at(1.0),
    })
}

/// Writes the measurements as a table.
pub fn table(out: &mut dyn Write, all: &[Measured]) -> io::Result<()> {
    let mut table = Table::new(&[
        Right("PARALLEL"),
        Right("COMMITS"),
        Right("PER SECOND"),
        Right("P50 MS"),
        Right("P99 MS"),
        Right("P99.9 MS"),
        Right("MAX MS"),
    ]);
    for one in all {
        table.row(&[
            &one.concurrency,
            &one.commits,
            &format!("{:.0}", one.per_second),
            &format!("{:.2}", one.p50_ms),
            &format!("{:.2}", one.p99_ms),
            &format!("{:.2}", one.p999_ms),
            &format!("{:.2}", one.max_ms),
        ]);
    }
    table.write(out)
}
