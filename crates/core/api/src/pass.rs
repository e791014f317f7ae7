//! Long passes: background work that grows with the store.
//!
//! No request waits for such work. A pass takes bounded steps, pauses after each step so that it
//! uses only a [`Share`] of its device, and reports its [`Progress`] for `kvfs status`.
//!
//! Example: with a share of 10 %, a step of 20 ms is followed by a pause of 180 ms. A slower device
//! makes both longer, so there is no rate to tune. While clients are busy, the passes of the leader
//! also share one [`Budget`].

mod budget;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::budget::{Budget, Step};

/// The part of a device's time that a pass may use, in percent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share(u32);

impl Share {
    /// Returns a share of 1 to 100 percent.
    pub const fn percent(percent: u32) -> Self {
        assert!(percent >= 1 && percent <= 100);
        Self(percent)
    }

    /// Returns the pause that follows a step of this length.
    pub fn rest_after(self, worked: Duration) -> Duration {
        worked * (100 - self.0) / self.0
    }
}

/// The kind of a [`Pass`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum PassKind {
    /// A disk lists its files after a start.
    Listing,
    /// The names on a disk are compared with the metadata.
    #[serde(rename = "audit")]
    InventoryCheck,
    /// A disk reads the lengths of its files after a start.
    Lengths,
    /// All files are read and verified.
    Scrub,
    /// The placement of all chunks and stripes is checked against the current set of disks.
    Placement,
    /// The rows of the metadata are read and hashed.
    Hash,
    /// A full backup of the metadata is written.
    Backup,
    /// A restore test of the metadata backups on the disks.
    #[serde(rename = "rehearsal")]
    RestoreTest,
    /// A server receives a snapshot of the metadata.
    Transfer,
    /// A kind that only a later version knows.
    #[serde(other)]
    Unknown,
}

/// A pass that is running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Pass {
    /// Its kind.
    pub kind: PassKind,
    /// The address of the disk or coordinator. Empty if it concerns the whole store.
    pub subject: String,
    /// The part that is done.
    pub percent: u8,
    /// The time until its end, at its speed so far. `None` before its first step.
    pub seconds_left: Option<u64>,
}

/// How far a pass is, in a unit of its own, such as rows or bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Progress {
    /// The work that is done.
    pub done: u64,
    /// All work. It may be an estimate.
    pub total: u64,
    /// The time that `done` has taken.
    pub elapsed_ms: u64,
}

impl Progress {
    /// Returns the part that is done. A running pass stays below 100, even if it exceeds its
    /// estimate.
    pub fn percent(self) -> u8 {
        (u128::from(self.done) * 100 / u128::from(self.total.max(1))).min(99) as u8
    }

    /// Returns the report for the status.
    pub fn report(self, kind: PassKind, subject: impl Into<String>) -> Pass {
        let left = u128::from(self.total.saturating_sub(self.done));
        let left_ms = (left * u128::from(self.elapsed_ms)).checked_div(self.done.into());
        Pass {
            kind,
            subject: subject.into(),
            percent: self.percent(),
            seconds_left: left_ms.and_then(|left_ms| left_ms.div_ceil(1000).try_into().ok()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rest_follows_the_share() {
        for (percent, rest_ms) in [(10, 180), (50, 20), (100, 0)] {
            let rest = Share::percent(percent).rest_after(Duration::from_millis(20));
            assert_eq!(rest.as_millis(), rest_ms, "{percent} %");
        }
    }

    #[test]
    fn time_left_follows_the_speed_so_far() {
        for (done, expected) in [(0, (0, None)), (64, (25, Some(30))), (300, (99, Some(0)))] {
            let progress = Progress {
                done,
                total: 256,
                elapsed_ms: 10_000,
            };
            let pass = progress.report(PassKind::Listing, "a");
            assert_eq!((pass.percent, pass.seconds_left), expected, "{done}");
        }
    }
}
