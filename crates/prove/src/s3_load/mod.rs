//! An S3 load that runs while a section causes faults, and a check of its results.
//!
//! Each writer has its own keys in a bucket with versioning. It puts, uploads in parts, copies and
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
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use client::S3;
use tokio::task::JoinSet;

use crate::report::number;
use bucket::Bucket;
use retry::Gateways;
use writer::{Kind, Writer};

/// Pause of a writer between operations. It limits the versions that the check must read.
const PAUSE: Duration = Duration::from_millis(50);

/// Time after the faults in which each kind of operation must succeed. Generous, for busy machines.
const COMPLETE_WITHIN: Duration = Duration::from_secs(120);

/// A running load.
pub struct S3Load {
    bucket: Arc<Bucket>,
    is_over: Arc<AtomicBool>,
    writers: JoinSet<Result<Writer>>,
}

impl S3Load {
    /// Creates the bucket and starts `count` writers. `clients` has one client for each gateway.
    pub async fn start(clients: Vec<S3>, count: u64) -> Result<Self> {
        let bucket = Arc::new(Bucket::create(Gateways::connect(clients).await?).await?);
        let is_over = Arc::new(AtomicBool::new(false));
        let mut writers = JoinSet::new();
        for id in 0..count {
            let mut writer = Writer::new(id, bucket.clone());
            let is_over = is_over.clone();
            writers.spawn(async move {
                while !is_over.load(Ordering::Relaxed) {
                    let kind = writer.choose();
                    writer.perform(kind).await?;
                    tokio::time::sleep(PAUSE).await;
                }
                Ok(writer)
            });
        }
        Ok(Self {
            bucket,
            is_over,
            writers,
        })
    }

    /// Returns the gateways, so that a section can replace one that restarts at another address.
    pub fn gateways(&self) -> &Gateways {
        &self.bucket.gateways
    }

    /// Ends the load when each kind of operation has been acknowledged, and checks all versions.
    /// Returns the number of operations that failed in spite of their retries.
    pub async fn check(self) -> Result<u64> {
        self.is_over.store(true, Ordering::Relaxed);
        let writers = self.writers.join_all().await.into_iter();
        let mut writers = writers.collect::<Result<Vec<_>>>().context("S3 load")?;
        writers.sort_by_key(|writer| writer.id);

        let begun = Instant::now();
        for kind in Kind::ALL {
            while !acknowledged(&writers).contains_key(&kind) {
                let is_in_time = begun.elapsed() < COMPLETE_WITHIN;
                ensure!(is_in_time, "no S3 {kind:?} was acknowledged");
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
