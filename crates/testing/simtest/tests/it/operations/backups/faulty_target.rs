//! A backup target (the place that stores a backup) that disappears, returns transient errors, has
//! bad sectors, or is slow.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use async_trait::async_trait;
use bytes::Bytes;
use offsite::{BackupTarget, DeleteOutcome, DirectoryTarget};
use platform::sync::Mutex;
use simio::sim_disk::SimDisk;

/// How a target behaves during an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// The target is an empty directory, like a mount point without its disk.
    Unmounted,
    /// Every request fails.
    Errors,
    /// Reads return nothing, as on a soft NFS mount that times out.
    EmptyReads,
}

#[derive(Default)]
pub struct Faults {
    /// Number of requests so far.
    pub requests: u64,
    /// An outage, and the numbers of the requests that it affects.
    pub outage: Option<(Outage, Range<u64>)>,
    /// The offset of a byte that cannot be read, by the path of its file.
    pub bad_sectors: BTreeMap<String, u64>,
    pub refuses_deletes: bool,
    /// The files of which a read has begun.
    pub read: BTreeSet<String>,
    /// A number of bytes, and the time that each read of at least that length takes.
    pub slow_reads: Option<(u64, Duration)>,
    /// The files of which a slow read has ended.
    pub slowly_read: BTreeSet<String>,
}

pub struct FaultyTarget {
    real: Arc<dyn BackupTarget>,
    mount_point: Arc<dyn BackupTarget>,
    pub faults: Mutex<Faults>,
}

impl FaultyTarget {
    pub fn new(real: Arc<dyn BackupTarget>) -> Arc<Self> {
        Arc::new(Self {
            real,
            mount_point: Arc::new(DirectoryTarget {
                disk: Arc::new(SimDisk::new(0)),
                root: "/backup".into(),
            }),
            faults: Mutex::new(Faults::default()),
        })
    }

    /// Plans an outage for these requests, of which the next one has the number 0.
    pub fn plan(&self, outage: Outage, requests: Range<u64>) {
        let mut faults = self.faults.lock();
        faults.requests = 0;
        faults.outage = Some((outage, requests));
    }

    pub fn end_outage(&self) {
        self.faults.lock().outage = None;
    }

    /// Counts a request, and returns the target that serves it.
    fn route(&self, is_read: bool) -> Result<Arc<dyn BackupTarget>> {
        let mut faults = self.faults.lock();
        let number = faults.requests;
        faults.requests += 1;
        let outage = faults.outage.clone();
        match outage.filter(|(_, requests)| requests.contains(&number)) {
            Some((Outage::Errors, _)) => bail!("the connection to the target failed"),
            Some((Outage::Unmounted, _)) => Ok(self.mount_point.clone()),
            Some((Outage::EmptyReads, _)) if is_read => Ok(self.mount_point.clone()),
            _ => Ok(self.real.clone()),
        }
    }
}

#[async_trait]
impl BackupTarget for FaultyTarget {
    async fn put(&self, path: &str, bytes: Bytes) -> Result<()> {
        let target = self.route(false)?;
        target.put(path, bytes).await?;
        self.faults.lock().bad_sectors.remove(path);
        Ok(())
    }

    async fn get(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        let target = self.route(true)?;
        self.faults.lock().read.insert(path.into());
        let bad_sector = self.faults.lock().bad_sectors.get(path).copied();
        if bad_sector.is_some_and(|offset| range.contains(&offset)) {
            return Ok(None);
        }
        let slow_reads = self.faults.lock().slow_reads;
        if let Some((bytes, time)) = slow_reads
            && range.end - range.start >= bytes
        {
            crate::support::pass(time).await;
            self.faults.lock().slowly_read.insert(path.into());
        }
        target.get(path, range).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        let target = self.route(false)?;
        target.list(folder).await
    }

    async fn delete(&self, path: &str) -> Result<DeleteOutcome> {
        let target = self.route(false)?;
        if self.faults.lock().refuses_deletes {
            return Ok(DeleteOutcome::Refused("the object is locked".into()));
        }
        target.delete(path).await
    }
}
