//! Counts the events of a simulation, and keeps the last ones for error reports.

use std::collections::VecDeque;

/// Number of events to keep for error reports.
const TRACE_LINES: usize = 60;

/// Numbers of events in one or more simulations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Requests.
    pub operations: u64,
    /// Acknowledged changes.
    pub acknowledged: u64,
    /// Requests whose outcome is unknown.
    pub unknown: u64,
    /// Faults of any kind.
    pub faults: u64,
    /// Processes that ended: by a power failure, a kill, or a storage error.
    pub crashes: u64,
    /// Power failures of all machines at once.
    pub power_cuts: u64,
    /// Restarts after which all objects were read.
    pub restarts: u64,
    /// Objects that were read and compared after restarts.
    pub verified: u64,
    /// Copies that garbage collection deleted, as far as it reported them before a crash.
    pub collected: u64,
    /// Copies that garbage collection kept, because an upload stored or reused them in the
    /// meantime.
    pub spared: u64,
    /// Flipped bits.
    pub flipped: u64,
    /// Recoveries that have replaced the metadata.
    pub recoveries: u64,
    /// Recoveries that have said `complete`.
    pub complete: u64,
    /// Complete recoveries that lack a change of which no surviving device has any trace.
    pub without_trace: u64,
    /// Complete recoveries that lack a change after a rollback too short to be detected.
    pub short_rollbacks: u64,
    /// Rollbacks that have left no readable backup of the metadata.
    pub beyond_recovery: u64,
    /// Times that the operator had to choose between two diverged histories of the metadata.
    pub choices: u64,
    /// Commands that the operator ran although `kvfs status` had not advised them.
    pub commands: u64,
    /// Disks that the operator has attached on the advice of `kvfs status`.
    pub attached: u64,
    /// Disks that the operator has removed on the advice of `kvfs status`.
    pub removed: u64,
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.operations += other.operations;
        self.acknowledged += other.acknowledged;
        self.unknown += other.unknown;
        self.faults += other.faults;
        self.crashes += other.crashes;
        self.power_cuts += other.power_cuts;
        self.restarts += other.restarts;
        self.verified += other.verified;
        self.collected += other.collected;
        self.spared += other.spared;
        self.flipped += other.flipped;
        self.recoveries += other.recoveries;
        self.complete += other.complete;
        self.without_trace += other.without_trace;
        self.short_rollbacks += other.short_rollbacks;
        self.beyond_recovery += other.beyond_recovery;
        self.choices += other.choices;
        self.commands += other.commands;
        self.attached += other.attached;
        self.removed += other.removed;
    }
}

/// Events of a simulation, which are also available after a panic.
#[derive(Default)]
pub(crate) struct Notes {
    pub counts: Counts,
    pub trace: VecDeque<String>,
    pub digest: u64,
}

impl Notes {
    /// Adds an event.
    pub fn add(&mut self, line: String) {
        // FNV-1a. Any hash that depends on all bytes would do.
        for byte in line.as_bytes() {
            self.digest = (self.digest ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
        if self.trace.len() == TRACE_LINES {
            self.trace.pop_front();
        }
        self.trace.push_back(line);
    }
}
