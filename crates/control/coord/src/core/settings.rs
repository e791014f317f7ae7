//! The settings of a coordinator, and their defaults.

use std::path::PathBuf;
use std::time::Duration;

use bootstrap::BackupKey;
use datapath::BackgroundMemory;
use domain::urlkey::UrlKey;

use crate::seal::Sealer;

/// Settings of a coordinator.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Addresses of nodes to register at the start.
    pub nodes: Vec<String>,
    /// The first key for signing URLs. It is used only if the metadata has no such key yet.
    pub url_key: Option<UrlKey>,
    /// Encrypts secrets before they go into the tables.
    pub sealer: Sealer,
    /// A gateway's lease, its permission to commit changes, is removed if it is not renewed for
    /// this long.
    pub lease_timeout: Duration,
    /// Default number of replicas of a chunk.
    pub copies: u8,
    /// The number of durable copies that a put needs by default, as far as this process knows.
    pub write_quorum: u8,
    /// Whether the store may run with fewer nodes than `copies`. If so, an operator may also remove
    /// nodes until only one is left.
    pub begins_small: bool,
    /// Interval between two probes of a node.
    pub probe_every: Duration,
    /// Interval at which the regression counter of each disk advances. That counter is stored on
    /// the disk and in the metadata, and a mismatch reveals that one of them was set back to an
    /// older copy.
    pub regression_counter_every: Duration,
    /// The interval of the regression counters while nothing changes. Used only if it is longer
    /// than `regression_counter_every`.
    pub idle_regression_counter_every: Duration,
    /// Time without a response after which the replicas of a node are created again elsewhere.
    pub repair_after: Duration,
    /// Time for which the set of nodes must stay unchanged before rebalancing begins to move
    /// replicas.
    pub rebalance_after: Duration,
    /// Time in which all files are verified once. 0 switches scrubbing off.
    pub scrub_period: Duration,
    /// Maximum number of bytes per second that repair reads and writes on each disk. 0 switches
    /// repair off.
    pub repair_rate: u64,
    /// Number of files that repairs create on each disk at the same time, at least 1. The number is
    /// lower while the receiving node is short of memory.
    pub repair_concurrency: usize,
    /// Number of files that rebalancing creates on each disk at the same time. It is lower than for
    /// repairs, because rebalancing restores no missing copy and should not slow clients down.
    pub rebalance_concurrency: usize,
    /// The memory for the files that the leader copies or converts itself.
    pub background_memory: BackgroundMemory,
    /// Interval between two passes of garbage collection.
    pub gc_every: Duration,
    /// Time for which unreferenced chunks are kept, so that older metadata backups can still be
    /// restored. Ignored while a node is short of space.
    pub gc_delay: Duration,
    /// Interval between two inventory checks of a node, which compare its files with the metadata.
    pub sweep_every: Duration,
    /// Time for which a file must have been without a record before it is deleted.
    pub sweep_delay: Duration,
    /// With fewer free bytes on the coordinator's disk, changes that add rows are refused.
    pub reserve_bytes: u64,
    /// Scheduled backups of the metadata, if any.
    pub backups: Option<BackupSchedule>,
    /// Minimum interval between two full backups of the metadata to the data nodes. 0 switches off
    /// all backups to the data nodes.
    pub node_backups_every: Duration,
    /// Whether a sole voter also writes its newest log entries to data disks (ADR 174). `None` if
    /// this kind of process does not support such log replicas.
    pub log_replicas: Option<bool>,
    /// Encrypts the backups on the data nodes. `None` without a cluster secret.
    pub backup_key: Option<BackupKey>,
    /// Whether the metrics show the name, the usage and the quota of each bucket.
    pub has_bucket_metrics: bool,
    /// Up to this many chunks and stripes, `kvfs status` reads all their records instead of
    /// estimating. That takes a few milliseconds.
    pub status_units: u64,
}

impl Settings {
    /// Returns the number of nodes that must remain when one is drained or removed.
    pub(crate) fn fewest_nodes(&self) -> u8 {
        if self.begins_small { 1 } else { self.copies }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            nodes: Vec::new(),
            url_key: None,
            sealer: Sealer::default(),
            lease_timeout: Duration::from_secs(60),
            copies: 1,
            write_quorum: 1,
            begins_small: false,
            probe_every: Duration::from_secs(1),
            regression_counter_every: Duration::from_secs(10),
            idle_regression_counter_every: Duration::ZERO,
            repair_after: Duration::from_secs(15 * 60),
            rebalance_after: Duration::from_secs(30),
            scrub_period: Duration::from_secs(14 * 24 * 3600),
            repair_rate: 128 << 20,
            repair_concurrency: 8,
            rebalance_concurrency: 2,
            background_memory: BackgroundMemory::default(),
            gc_every: Duration::from_secs(5),
            gc_delay: Duration::from_secs(3600),
            sweep_every: Duration::from_secs(600),
            sweep_delay: Duration::from_secs(3600),
            reserve_bytes: 128 << 20,
            backups: None,
            node_backups_every: Duration::ZERO,
            log_replicas: None,
            backup_key: None,
            has_bucket_metrics: false,
            status_units: 4096,
        }
    }
}

/// Where and when backups are written.
#[derive(Clone, Debug)]
pub struct BackupSchedule {
    /// The directory. It is created if necessary.
    pub dir: PathBuf,
    /// Interval between two backups.
    pub every: Duration,
    /// Number of backups that are kept, at least 1.
    pub keep: u32,
}
