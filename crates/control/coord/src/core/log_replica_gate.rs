//! Holds responses back until a log replica has their entries. `crate::log_replicas` changes the
//! state that lets them pass.
//!
//! A *log replica* is a copy of the newest log entries on a data disk, which a store with only one
//! voter keeps. If no disk can take one, the store enters *degraded mode*, in which responses do
//! not wait. It records that on the disks, so that a recovery knows that changes may be missing.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::MetaError;
use api::log_replica::LogReplicaReport;
use platform::sync::watch;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

/// Time for which responses wait for disks that may be spinning up. A disk that has woken needs a
/// moment more, to pass a health probe and to store a record.
const SPIN_UP_TIMEOUT: Duration = platform::disk::SPIN_UP.saturating_add(Duration::from_secs(2));

/// Time after which a waiting request fails. It is long enough for the log replicas to move to
/// other disks, or for the store to enter degraded mode. Callers wait even longer, for
/// [`api::metadata::RESPONSE_WITHIN`].
const MAX_WAIT: Duration = SPIN_UP_TIMEOUT.saturating_add(Duration::from_secs(2));

/// What a response has to wait for.
///
/// | From | To | When |
/// |---|---|---|
/// | any | `Replicated` | a sole voter begins its term, or a replica disk has caught up |
/// | `Replicated` | `Open` | no disk can take a replica, and the disks have recorded that |
/// | `Replicated` | `Unrecorded` | no disk can take a replica, or even record that |
/// | `Unrecorded` | `Open` | a disk responds again, and records the degraded mode |
/// | any | `Open` | the store has several voters, or its metadata is outdated |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GateState {
    /// Each change waits for a log replica. The entries up to `synced` have reached one.
    Replicated { synced: u64 },
    /// The store is in degraded mode, but no disk could record that. A recovery would wrongly
    /// conclude from the disks that the log replicas have every change.
    ///
    /// A put has written chunks, so some disk works again. Therefore a put waits for one more
    /// attempt to record the degraded mode. Such an attempt has been made for the entries up to
    /// `attempted_index`. Other changes do not wait, because an operator must be able to revoke an
    /// access key while all disks hang.
    ///
    /// Disks that spin up look like disks that hang. But they do so every day, and soon take the
    /// record. So while that is possible, no response passes before `not_before`.
    Unrecorded {
        attempted_index: u64,
        not_before: Option<Instant>,
    },
    /// No response waits.
    Open,
}

impl GateState {
    /// Returns the future time until which all responses wait for disks that may be spinning up.
    fn held_until(self) -> Option<Instant> {
        match self {
            Self::Unrecorded { not_before, .. } => not_before.filter(|end| Instant::now() < *end),
            Self::Replicated { .. } | Self::Open => None,
        }
    }
}

/// The state that requests share with the writers of the log replicas.
pub(crate) struct LogReplicaGate {
    pub state: watch::Sender<GateState>,
    /// The highest log index that a request has waited for.
    pub awaited_index: watch::Sender<u64>,
    /// The log index of the request that was the first to wait since the replicas last caught up
    /// with such a request, and the time at which it began to wait.
    pub first_waiter: watch::Sender<Option<(u64, Instant)>>,
    /// The state of the log replicas, for `kvfs status`. `None` unless this coordinator is the only
    /// voter.
    pub report: watch::Sender<Option<LogReplicaReport>>,
    pub records: AtomicU64,
    /// Notified when a writer has caught up or failed.
    pub writer_changed: Notify,
}

impl Default for LogReplicaGate {
    fn default() -> Self {
        Self {
            state: watch::Sender::new(GateState::Open),
            awaited_index: watch::Sender::new(0),
            first_waiter: watch::Sender::new(None),
            report: watch::Sender::new(None),
            records: AtomicU64::new(0),
            writer_changed: Notify::new(),
        }
    }
}

impl LogReplicaGate {
    /// Waits until the applied entry `index` and all earlier entries may be acknowledged.
    pub async fn wait_for_replica(&self, index: u64) -> Result<(), MetaError> {
        self.wait_for_replica_of_change(index, false).await
    }

    /// Does the same as [`Self::wait_for_replica`] for an entry that may be a put.
    pub async fn wait_for_replica_of_change(
        &self,
        index: u64,
        is_put: bool,
    ) -> Result<(), MetaError> {
        let may_pass = |state: &GateState| match *state {
            GateState::Replicated { synced } => synced >= index,
            GateState::Unrecorded {
                attempted_index, ..
            } => !is_put || attempted_index >= index,
            GateState::Open => true,
        };
        let current = self.state.get();
        if may_pass(&current) && current.held_until().is_none() {
            return Ok(());
        }
        if let GateState::Replicated { synced } = current {
            self.first_waiter.send_if_modified(|first| {
                let is_first = first.is_none_or(|(awaited, _)| awaited <= synced);
                if is_first {
                    *first = Some((index, Instant::now()));
                }
                is_first
            });
        }
        self.awaited_index
            .send_if_modified(|awaited_index| raise_to(awaited_index, index));
        let mut state = self.state.subscribe();
        let wait = async {
            while let Some(end) = state.wait_for(may_pass).await.ok()?.held_until() {
                // Look again after a change of the state, or else at the end of the wait.
                timeout_at(end, state.changed())
                    .await
                    .unwrap_or(Ok(()))
                    .ok()?;
            }
            Some(())
        };
        match timeout(MAX_WAIT, wait).await {
            Ok(Some(())) => Ok(()),
            _ => Err(MetaError::OutcomeUnknown {
                reason: "the change has not reached a second disk".into(),
            }),
        }
    }

    /// Returns the time by which sleeping disks have woken, if the first waiting request woke them.
    pub fn end_of_spin_up(&self) -> Option<Instant> {
        let (_, since) = self.first_waiter.get()?;
        Some(since + SPIN_UP_TIMEOUT)
    }

    /// Returns the last entry that a log replica has. `None` if responses do not wait for one.
    pub fn synced(&self) -> Option<u64> {
        match self.state.get() {
            GateState::Replicated { synced } => Some(synced),
            GateState::Unrecorded { .. } | GateState::Open => None,
        }
    }

    /// Returns whether a request waits for a log replica, or has given up waiting.
    pub fn has_waiters(&self) -> bool {
        self.synced()
            .is_some_and(|synced| self.awaited_index.get() > synced)
    }

    /// Returns the state of the log replicas for `kvfs status`.
    pub fn current_report(&self) -> Option<LogReplicaReport> {
        Some(LogReplicaReport {
            records: self.records.load(Ordering::Relaxed),
            ..self.report.get()?
        })
    }
}

/// Makes `value` at least `to`, and returns whether it has changed.
pub(crate) fn raise_to(value: &mut u64, to: u64) -> bool {
    std::mem::replace(value, to.max(*value)) < to
}
