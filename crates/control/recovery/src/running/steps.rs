//! The progress of a job. `kvfs cluster recover` shows it, and the duration of each step is logged.

use async_trait::async_trait;
use bootstrap::sizes::human;
use platform::sync::Mutex;
use tokio::time::Instant;

use crate::Progress;

/// The steps of one job.
#[derive(Default)]
pub struct StepProgress(Mutex<StepState>);

#[derive(Default)]
struct StepState {
    /// The name of the step, and when it has begun.
    step: Option<(&'static str, Instant)>,
    done: u64,
    total: u64,
    /// A text that is shown in place of the progress numbers.
    detail: Option<String>,
    /// Bytes that all steps have read.
    bytes: u64,
}

impl StepProgress {
    /// Ends the last step.
    pub fn end(&self) {
        self.0.lock().end();
    }

    /// Returns the bytes that all steps have read.
    pub fn bytes(&self) -> u64 {
        self.0.lock().bytes
    }

    /// Returns the name of the current step, followed by a colon and any details.
    pub fn describe(&self) -> Option<String> {
        let current = self.0.lock();
        let (name, _) = current.step?;
        Some(match (&current.detail, current.done, current.total) {
            (Some(detail), ..) => format!("{name}: {detail}"),
            (None, 0, 0) => name.into(),
            (None, bytes, 0) => format!("{name}: {}", human(bytes)),
            (None, done, total) => format!("{name}: {} %", (done * 100 / total).min(100)),
        })
    }
}

#[async_trait]
impl Progress for StepProgress {
    async fn advance(&self, bytes: u64) {
        let mut current = self.0.lock();
        current.bytes += bytes;
        current.done += bytes;
    }

    fn set_progress(&self, step: &'static str, done: u64, total: u64) {
        let mut current = self.0.lock();
        if current.step.is_none_or(|(name, _)| name != step) {
            current.end();
            current.step = Some((step, Instant::now()));
        }
        current.done = done;
        current.total = total;
    }

    fn set_detail(&self, detail: &str) {
        self.0.lock().detail = Some(detail.into());
    }
}

impl StepState {
    fn end(&mut self) {
        self.detail = None;
        if let Some((step, started_at)) = self.step.take() {
            let took_ms = started_at.elapsed().as_millis() as u64;
            tracing::info!(step, took_ms, "a step of the recovery has ended");
        }
    }
}
