//! The settings of a group.

use std::path::PathBuf;
use std::time::Duration;

/// Directory, disk and memory limits of a group.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The directory of the group, which it locks. It contains `log/`, `tables.redb` and `ballast`.
    pub dir: PathBuf,
    /// Path of the change log, an optional file with one line of JSON for each applied entry.
    pub change_log: Option<PathBuf>,
    /// Size at which a log file is complete. With small files, a purge frees space earlier.
    pub log_file_bytes: usize,
    /// Payload of the entries that are cached in memory.
    pub log_cache_bytes: usize,
    /// Time for which applied entries are kept. Older ones stay only for a member that lacks them,
    /// while the log is smaller than the tables. With zero, they do not stay at all.
    pub log_keep: Duration,
    /// Maximum number of entries that are kept, however new they are.
    pub log_keep_entries: u64,
    /// If the log is larger than this on disk, entries are purged early. While a backup or a new
    /// member still needs the entries, the log may exceed this limit by the size of the tables.
    pub log_keep_bytes: u64,
    /// Size of the page cache of the tables, including changed pages. The two write buffers, which
    /// hold the rows that wait for a checkpoint, together take up to half of this amount in
    /// addition.
    pub table_cache_bytes: usize,
    /// If the file of the tables is no longer than this, it is read into the page cache after a
    /// start.
    pub preload_bytes: u64,
    /// Interval between checks of whether the file of the tables wastes enough space to be
    /// compacted.
    pub compact_every: Duration,
    /// Minimum number of wasted bytes for which the file is compacted.
    pub compact_above_bytes: u64,
    /// A checkpoint, which makes the tables durable, is due after this much log payload was
    /// applied.
    pub checkpoint_bytes: u64,
    /// A checkpoint is also due when an applied entry has waited this long for one.
    pub checkpoint_after: Duration,
    /// Interval in which the members compare their tables. It must be the same for all of them.
    pub compare_every: Duration,
    /// Bytes of rows that the members hash in one step of the comparison. Members with different
    /// values would get different hashes and stop as damaged. So a new value may be used only once
    /// all members report a new `level`.
    pub compare_bytes: u64,
    /// If less space is free, the ballast is removed, and callers should refuse commands that add
    /// rows.
    pub reserve_bytes: u64,
    /// Size of the ballast, a file that is removed on a full disk so that deletes can still be
    /// logged.
    pub ballast_bytes: u64,
    /// The command level that this member reports to the others. The level says which commands a
    /// release can apply, and tests lower it to simulate an older release.
    pub level: u32,
    /// The level that every other member is assumed to know, even if it does not respond. Tests
    /// lower it to simulate an upgrade that must wait for all voters.
    pub minimum_level: u32,
    /// Heartbeat interval and election timeouts.
    pub timers: Timers,
}

/// The timers of Raft. Each must be longer than the one before it, in whole milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timers {
    /// Interval between two heartbeats of the leader. Openraft also uses it as the timeout of each
    /// append, so it must be longer than a round trip between the members.
    pub heartbeat: Duration,
    /// Lower limit of the random election timeout.
    pub election_min: Duration,
    /// Upper limit of the random election timeout.
    pub election_max: Duration,
}

impl Default for Timers {
    /// Returns timers for members in one data centre or region.
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(300),
            election_max: Duration::from_millis(600),
        }
    }
}

impl Settings {
    /// Returns the level that a leader records before it does any other work: the minimum level,
    /// unless this member simulates a release that does not know it.
    pub fn required_level(&self) -> u32 {
        self.minimum_level.min(self.level)
    }

    /// Returns the defaults for a real directory.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        const MIB: usize = 1 << 20;
        Self {
            dir: dir.into(),
            change_log: None,
            log_file_bytes: 16 * MIB,
            log_cache_bytes: 8 * MIB,
            log_keep: Duration::from_secs(15 * 60),
            log_keep_entries: u64::MAX,
            log_keep_bytes: 2 << 30,
            table_cache_bytes: 32 * MIB,
            preload_bytes: 0,
            compact_every: Duration::from_secs(60),
            compact_above_bytes: 64 << 20,
            checkpoint_bytes: 32 << 20,
            checkpoint_after: Duration::from_secs(2),
            compare_every: Duration::from_secs(3600),
            compare_bytes: 32 << 20,
            reserve_bytes: 256 << 20,
            ballast_bytes: 64 << 20,
            level: meta::LEVEL,
            minimum_level: domain::level::MINIMUM_LEVEL,
            timers: Timers::default(),
        }
    }

    /// Returns the defaults for a simulated disk: a single thread and no ballast.
    pub fn simulated(dir: impl Into<PathBuf>) -> Self {
        Self {
            log_file_bytes: 1 << 18,
            ballast_bytes: 0,
            reserve_bytes: 0,
            ..Self::new(dir)
        }
    }
}
