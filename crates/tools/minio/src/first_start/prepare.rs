//! `minio server --prepare`: copies the objects while MinIO still serves them.
//!
//! The *real start* follows when MinIO has stopped. It compares all copies with MinIO's drives, for
//! which each copied version records its original. So it is harmless if this pass misses a change.
//! The pass leaves out policies, which would grant access, lifecycle rules, which would delete
//! copies, and locks, which could keep the real start from deleting an outdated copy.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use async_trait::async_trait;
use client::{Connector, Stream};
use platform::rate_limit::RateLimiter;
use platform::sync::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;
use transfer::{Skipped, Transfer};

use super::{FirstStart, MAX_NAMED};

/// The environment variable that limits the bandwidth of `--prepare`, in bytes per second.
pub(crate) const RATE: &str = "KVFS_IMPORT_RATE";

/// The default of [`RATE`]: about a third of what one hard disk reads.
pub(crate) const DEFAULT_RATE: u64 = 50 << 20;

/// Number of objects that are copied at the same time. It is low because the copy competes with
/// MinIO's clients for the same disks.
const JOBS: usize = 16;

/// The kinds of bucket settings that only the real start copies.
const LATER: [Skipped; 3] = [Skipped::Locks, Skipped::Policy, Skipped::Lifecycle];

/// Interval between checks of the free space. The rate limiter also saves up unused bandwidth for
/// at most this long.
const TICK: Duration = Duration::from_millis(50);

const PIECE_BYTES: usize = 64 << 10;

impl FirstStart {
    /// Copies the objects, except those that MinIO is changing. The copies may go to the drives
    /// that MinIO still writes to, so this stops with an error when such a drive is nearly full.
    pub(super) async fn copy_ahead(&self, transfer: &Transfer) -> Result<()> {
        let watch = async {
            loop {
                self.blocking(|own| own.target.check_space_of_minio(&own.volume))
                    .await??;
                tokio::time::sleep(TICK).await;
            }
        };
        tokio::select! {
            full = watch => full,
            copied = self.copy_objects(transfer) => copied,
        }
    }

    async fn copy_objects(&self, transfer: &Transfer) -> Result<()> {
        let mut passed_over = 0;
        for bucket in self.volume.buckets()? {
            let mut transfer = transfer.clone();
            transfer.options.jobs = JOBS;
            transfer.options.skipped.extend(LATER);
            let report = self.volume.transfer(&transfer, &bucket, "").await;
            if let Some(error) = &report.failure
                && self.volume.buckets()?.contains(&bucket)
            {
                bail!("{bucket}: {error}; run --prepare again to continue the copy");
            }
            passed_over += report.differences() + self.volume.notes(&bucket, "").len() as u64;
            let lines = report.problems.iter().chain(&report.differences);
            for line in lines.chain(&report.not_carried).take(MAX_NAMED) {
                tracing::info!("passed over: {}", line.replace(char::is_control, "?"));
            }
        }
        tracing::info!(
            copied = transfer.tally.moved.lock().versions,
            passed_over,
            "the move is prepared, and still needs all of MinIO's files. Repeat this to catch up, \
             or stop MinIO and start without --prepare"
        );
        Ok(())
    }
}

/// A connector that limits the bytes per second that all its connections send together.
pub(super) struct Paced {
    inner: Arc<dyn Connector>,
    rate: u64,
    limiter: Arc<Mutex<RateLimiter>>,
    /// The origin of the limiter's times.
    begun: Instant,
}

impl Paced {
    pub fn new(inner: Arc<dyn Connector>, rate: u64) -> Self {
        Self {
            inner,
            rate,
            limiter: Arc::default(),
            begun: Instant::now(),
        }
    }
}

#[async_trait]
impl Connector for Paced {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        let (mut responses, mut to_store) = tokio::io::split(self.inner.connect(address).await?);
        let (near, far) = tokio::io::duplex(PIECE_BYTES);
        let (mut requests, mut to_client) = tokio::io::split(far);
        let limiter = self.limiter.clone();
        let rate = self.rate;
        let begun = self.begun;
        let send = async move {
            let mut piece = vec![0; PIECE_BYTES];
            while let length @ 1.. = requests.read(&mut piece).await? {
                let until = {
                    // A sleep usually ends late, which would lose bandwidth. Backdating the
                    // reservation by one tick lets the limiter make up for that.
                    let mut limiter = limiter.lock();
                    limiter.reserve(begun.elapsed().saturating_sub(TICK), length as u64, rate);
                    begun + limiter.free_at(rate)
                };
                tokio::time::sleep_until(until).await;
                to_store.write_all(&piece[..length]).await?;
            }
            to_store.shutdown().await
        };
        // The client sees an error of either task as the end of its connection.
        tokio::spawn(send);
        tokio::spawn(async move {
            let copied = tokio::io::copy(&mut responses, &mut to_client).await;
            copied.and(to_client.shutdown().await)
        });
        Ok(Box::new(near))
    }
}
