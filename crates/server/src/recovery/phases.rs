//! The progress of a recovery. `kvfs cluster recover` shows it, and the duration of each phase is
//! logged.

use ::recovery::Progress;
use admin_api::recovery::RecoveryState;
use async_trait::async_trait;
use bootstrap::sizes::human;
use platform::sync::Mutex;
use tokio::time::Instant;

/// The phases of one job.
#[derive(Default)]
pub struct PhaseProgress(Mutex<PhaseState>);

#[derive(Default)]
struct PhaseState {
    /// The name of the phase, and when it has begun.
    phase: Option<(&'static str, Instant)>,
    done: u64,
    total: u64,
    /// A text that is shown in place of the progress numbers.
    detail: Option<String>,
    /// Bytes that all phases have read.
    bytes: u64,
}

impl PhaseProgress {
    /// Says what the current phase is waiting for.
    pub fn set_detail(&self, detail: &str) {
        self.0.lock().detail = Some(detail.into());
    }

    /// Ends the last phase.
    pub fn end(&self) {
        self.0.lock().end();
    }

    /// Writes the progress to `state`, as the name of the phase, followed by a colon and any
    /// details.
    pub fn write_progress_to(&self, state: &mut RecoveryState) {
        let current = self.0.lock();
        state.bytes = current.bytes;
        let Some((name, _)) = current.phase else {
            return;
        };
        state.step = match (&current.detail, current.done, current.total) {
            (Some(detail), ..) => format!("{name}: {detail}"),
            (None, 0, 0) => name.into(),
            (None, bytes, 0) => format!("{name}: {}", human(bytes)),
            (None, done, total) => format!("{name}: {} %", (done * 100 / total).min(100)),
        };
    }
}

#[async_trait]
impl Progress for PhaseProgress {
    async fn advance(&self, bytes: u64) {
        let mut current = self.0.lock();
        current.bytes += bytes;
        current.done += bytes;
    }

    fn set_progress(&self, phase: &'static str, done: u64, total: u64) {
        let mut current = self.0.lock();
        if current.phase.is_none_or(|(name, _)| name != phase) {
            current.end();
            current.phase = Some((phase, Instant::now()));
        }
        current.done = done;
        current.total = total;
    }
}

impl PhaseState {
    fn end(&mut self) {
        self.detail = None;
        if let Some((phase, started_at)) = self.phase.take() {
            let took_ms = started_at.elapsed().as_millis() as u64;
            tracing::info!(phase, took_ms, "a phase of the recovery has ended");
        }
    }
}
