//! The machine on which a command runs. The simulator supplies its own.

use std::path::PathBuf;
use std::sync::Arc;

use api::{Clock, Disk, Entropy};
use bootstrap::BackupKey;
use bootstrap::sizes::human;

use crate::target::Target;

/// The surroundings of a command.
#[derive(Clone)]
pub struct Context {
    /// The place of the backup.
    pub target: Arc<dyn Target>,
    /// The keys that may open it. The current one comes first.
    pub keys: Vec<BackupKey>,
    /// Dates the points. The clock of the store has no say.
    pub clock: Arc<dyn Clock>,
    /// Names the files.
    pub entropy: Arc<dyn Entropy>,
    /// The local file system.
    pub disk: Arc<dyn Disk>,
    /// A directory of this process for temporary metadata.
    pub scratch: PathBuf,
    /// Memory for the replay of its log.
    pub buffer_bytes: usize,
    /// Shows a line of progress.
    pub progress: Arc<dyn Fn(String) + Send + Sync>,
}

impl Context {
    pub(crate) fn say(&self, text: impl Into<String>) {
        (self.progress)(text.into());
    }

    pub(crate) fn say_bytes(&self, phase: &str, done: u64, total: u64) {
        self.say(format!("{phase}: {} of {}", human(done), human(total)));
    }
}
