//! Holds responses back until a tail has their entries. `crate::tails` moves the gate.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::MetaError;
use api::sync::watch;
use api::tail::TailReport;
use tokio::sync::Notify;

/// The value of [`TailGate::safe`] while no response waits.
pub(crate) const OPEN: u64 = u64::MAX;

/// Time after which a waiting request fails. The tails move or lapse before that.
const MAX_WAIT: Duration = Duration::from_secs(15);

/// The state that requests share with the writers of the tails.
pub(crate) struct TailGate {
    /// The entries up to this one may be acknowledged.
    pub safe: watch::Sender<u64>,
    /// The last entry that a request has waited for.
    pub wanted: watch::Sender<u64>,
    /// `None` unless this coordinator is the only voter.
    pub report: watch::Sender<Option<TailReport>>,
    pub records: AtomicU64,
    /// Notified when a writer has caught up or failed.
    pub writer_changed: Notify,
}

impl Default for TailGate {
    fn default() -> Self {
        Self {
            safe: watch::Sender::new(OPEN),
            wanted: watch::Sender::new(0),
            report: watch::Sender::new(None),
            records: AtomicU64::new(0),
            writer_changed: Notify::new(),
        }
    }
}

impl TailGate {
    /// Waits until the applied entry `index` may be acknowledged, and so may all before it.
    pub async fn pass(&self, index: u64) -> Result<(), MetaError> {
        if self.safe.get() >= index {
            return Ok(());
        }
        self.wanted.send_if_modified(|wanted| raise(wanted, index));
        let mut safe = self.safe.subscribe();
        match tokio::time::timeout(MAX_WAIT, safe.wait_for(|safe| *safe >= index)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(MetaError::OutcomeUnknown {
                reason: "the change has not reached a second disk".into(),
            }),
        }
    }

    /// Returns whether a request waits, or has given up.
    pub fn has_waiters(&self) -> bool {
        self.wanted.get() > self.safe.get()
    }

    /// Returns the report for the status.
    pub fn current_report(&self) -> Option<TailReport> {
        Some(TailReport {
            records: self.records.load(Ordering::Relaxed),
            ..self.report.get()?
        })
    }
}

/// Makes `value` at least `to`, and returns whether it has changed.
pub(crate) fn raise(value: &mut u64, to: u64) -> bool {
    std::mem::replace(value, to.max(*value)) < to
}
