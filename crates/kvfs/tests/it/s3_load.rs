//! An S3 load that runs while a test causes faults, and a check of its results.
//!
//! Each writer has its own keys in a bucket with versioning. It puts, multipart uploads, copies and
//! deletes, and records the id and the expected content of each acknowledged version. At the end,
//! each of these versions must be listed and read back, whole and by a range, and no version whose
//! delete was acknowledged may be back. A request without a response may or may not have had its
//! effect, but a version that it left must have the content that was sent.

mod bucket;
mod ledger;
pub mod retry;
mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::S3;
use harness::report::number;
use harness::until_counted;
use tokio::task::JoinSet;

use crate::throttle::Throttle;
use bucket::Bucket;
use retry::Gateways;
use writer::{Kind, Writer};

/// Pause of a writer between operations. It limits the versions that the check must read.
const PAUSE: Duration = Duration::from_millis(50);

/// Attempts after the faults, in which each kind of operation must succeed.
const LAST_ATTEMPTS: usize = 20;

/// A running load.
pub struct S3Load {
    bucket: Arc<Bucket>,
    is_over: Arc<AtomicBool>,
    /// Number of acknowledged operations.
    progress: Arc<AtomicU64>,
    throttle: Arc<Throttle>,
    writers: JoinSet<Result<Writer>>,
}

impl S3Load {
    /// Creates the bucket and starts `count` writers. `clients` has one client for each gateway.
    pub async fn start(clients: Vec<S3>, count: u64) -> Result<Self> {
        let bucket = Arc::new(Bucket::create(Gateways::connect(clients).await?).await?);
        let is_over = Arc::new(AtomicBool::new(false));
        let progress = Arc::<AtomicU64>::default();
        let throttle = Arc::<Throttle>::default();
        let mut writers = JoinSet::new();
        for id in 0..count {
            let mut writer = Writer::new(id, bucket.clone());
            let (is_over, progress) = (is_over.clone(), progress.clone());
            let throttle = throttle.clone();
            writers.spawn(async move {
                while !is_over.load(Ordering::Relaxed) {
                    let (kind, failed) = (writer.choose(), writer.failed);
                    writer.perform(kind).await?;
                    progress.fetch_add((writer.failed == failed).into(), Ordering::Relaxed);
                    throttle.pause(PAUSE).await;
                }
                Ok(writer)
            });
        }
        Ok(Self {
            bucket,
            is_over,
            progress,
            throttle,
            writers,
        })
    }

    /// Waits until `count` more operations were acknowledged.
    pub async fn go_on(&mut self, count: u64) -> Result<()> {
        let wanted = self.progress.load(Ordering::Relaxed) + count;
        tokio::select! {
            counted = until_counted("S3 operations succeed", &self.progress, wanted) => counted,
            // Only an error ends a writer now.
            Some(ended) = self.writers.join_next() => ended?.map(drop).context("S3 load"),
        }
    }

    /// Slows the writers down until `waiting` has ended.
    pub async fn throttled<T>(&self, waiting: impl Future<Output = T>) -> T {
        self.throttle.during(waiting).await
    }

    /// Ends the load when each kind of operation has been acknowledged, and checks all versions.
    /// Returns the number of operations that failed in spite of their retries.
    pub async fn check(self) -> Result<u64> {
        self.is_over.store(true, Ordering::Relaxed);
        let writers = self.writers.join_all().await.into_iter();
        let mut writers = writers.collect::<Result<Vec<_>>>().context("S3 load")?;
        writers.sort_by_key(|writer| writer.id);

        for kind in Kind::ALL {
            let mut attempts = 0..LAST_ATTEMPTS;
            while !acknowledged(&writers).contains_key(&kind) {
                ensure!(attempts.next().is_some(), "no S3 {kind:?} was acknowledged");
                writers[0].perform(kind).await.context("S3 load")?;
            }
        }

        let mut read = 0;
        for writer in &writers {
            let checked = writer.ledger.check(&self.bucket, &writer.prefix()).await;
            read += checked.context("S3 check")?;
        }
        let failed = writers.iter().map(|writer| writer.failed).sum();
        let retries = self.bucket.gateways.retries();
        number("S3: acknowledged", format!("{:?}", acknowledged(&writers)));
        number(
            "S3: versions read back, retries, operations that failed",
            format!("{read}, {retries}, {failed}"),
        );
        Ok(failed)
    }
}

/// Counts the acknowledged operations of each kind.
fn acknowledged(writers: &[Writer]) -> BTreeMap<Kind, u64> {
    let mut total = BTreeMap::new();
    for (kind, count) in writers.iter().flat_map(|writer| &writer.acknowledged) {
        *total.entry(*kind).or_default() += count;
    }
    total
}
