//! Tracks the progress of the long-running scans (*passes*) in this process, such as backups and
//! snapshot transfers.

use std::sync::{Arc, Weak};

use api::pass::{PassKind, Progress};
use platform::sync::Mutex;
use tokio::time::Instant;

/// The running passes. Clones share their state.
#[derive(Clone, Default)]
pub struct Passes(Arc<Mutex<Vec<Weak<RunningPass>>>>);

/// A pass, which is listed until it is dropped.
#[derive(Debug)]
pub struct RunningPass {
    kind: PassKind,
    subject: String,
    begun: Instant,
    progress: Mutex<Progress>,
}

impl Passes {
    /// Adds a pass with this much work, in any unit.
    pub fn begin(&self, kind: PassKind, subject: &str, total: u64) -> Arc<RunningPass> {
        let pass = Arc::new(RunningPass {
            kind,
            subject: subject.into(),
            begun: Instant::now(),
            progress: Mutex::new(Progress {
                total,
                ..Progress::default()
            }),
        });
        let mut all = self.0.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&pass));
        pass
    }

    /// Returns the kind, the subject and the progress of each pass.
    pub fn list(&self) -> Vec<(PassKind, String, Progress)> {
        let describe = |pass: Arc<RunningPass>| {
            let mut progress = *pass.progress.lock();
            progress.elapsed_ms = pass.begun.elapsed().as_millis() as u64;
            (pass.kind, pass.subject.clone(), progress)
        };
        self.0
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .map(describe)
            .collect()
    }
}

impl RunningPass {
    /// Adds to the work that is done.
    pub fn advance(&self, work: u64) {
        self.progress.lock().done += work;
    }
}
