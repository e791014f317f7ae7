//! The environment in which a backup command runs: its target, keys, clock and disk. The simulator
//! supplies its own.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bootstrap::BackupKey;
use bootstrap::sizes::human;
use platform::disk::DiskFile;
use platform::{Clock, Disk, Entropy};

use crate::target::BackupTarget;

/// The environment of a command.
#[derive(Clone)]
pub struct Context {
    /// The place that stores the backup, such as a directory or a bucket.
    pub target: Arc<dyn BackupTarget>,
    /// The keys that may open the target. The current key comes first.
    pub keys: Vec<BackupKey>,
    /// The clock for the times of restore points. The store's clock is never used for them.
    pub clock: Arc<dyn Clock>,
    /// The source of the random parts of file names.
    pub entropy: Arc<dyn Entropy>,
    /// The local file system.
    pub disk: Arc<dyn Disk>,
    /// A directory of this process for temporary metadata and indexes. It may be the empty path.
    pub scratch: PathBuf,
    /// The memory in bytes for replaying log entries onto the temporary metadata. The other buffers
    /// of a command are in proportion to it.
    pub buffer_bytes: usize,
    /// Shows a line of progress.
    pub progress: Arc<dyn Fn(String) + Send + Sync>,
}

impl Context {
    /// Returns for how many chunks an index or a list may be in memory. That is usually 524,288.
    pub(crate) fn chunks_in_memory(&self) -> usize {
        (self.buffer_bytes / 32).max(16)
    }

    /// Creates a temporary file. It has no name, so its space is free again when it is dropped or
    /// the process is killed.
    pub(crate) fn scratch_file(&self) -> io::Result<Box<dyn DiskFile>> {
        if self.scratch.as_os_str().is_empty() {
            return Err(io::Error::other("there is no temporary directory"));
        }
        self.disk.create_dir_all(&self.scratch)?;
        let path = self.scratch.join(format!("{:032x}", self.entropy.u128()));
        let file = self.disk.create(&path)?;
        self.disk.remove(&path)?;
        Ok(file)
    }

    pub(crate) fn show_progress(&self, text: impl Into<String>) {
        (self.progress)(text.into());
    }

    pub(crate) fn show_byte_progress(&self, phase: &str, done: u64, total: u64) {
        self.show_progress(format!("{phase}: {} of {}", human(done), human(total)));
    }
}
