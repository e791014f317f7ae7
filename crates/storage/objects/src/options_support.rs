//! Decides whether a gateway may send changes with optional fields, such as their author.
//!
//! Release 0.9.0 takes a record with further bytes for damaged. So a gateway sends exactly the
//! changes of that release until the store has recorded [`OPTIONS_LEVEL`], and every holder of a
//! lease (a gateway's permission to commit) knows that level. The result holds for one lease,
//! because the restore of an old backup brings an old level back, and ends all leases.

use std::time::Duration;

use api::reads::ClusterFacts;
use domain::LogPosition;
use domain::level::OPTIONS_LEVEL;
use tokio::time::Instant;

/// Interval between checks while an upgrade is unfinished. Each check delays one change by a read.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The result of the last check.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum OptionsSupport {
    #[default]
    Unchecked,
    /// At this time, a process did not know the level.
    Lacking(Instant),
    /// The changes under this lease may have optional fields.
    Confirmed(LogPosition),
}

impl OptionsSupport {
    /// Returns the result for facts that were read under `lease`, or just before it was opened.
    pub fn of(facts: &ClusterFacts, lease: LogPosition) -> Self {
        if facts.level.min(facts.gateway_level) >= OPTIONS_LEVEL {
            Self::Confirmed(lease)
        } else {
            Self::Lacking(Instant::now())
        }
    }

    /// Returns whether a change under `lease` may have optional fields. `None` if a check is due.
    pub fn allows(self, lease: LogPosition) -> Option<bool> {
        match self {
            Self::Confirmed(confirmed) if confirmed == lease => Some(true),
            Self::Lacking(since) if since.elapsed() < CHECK_EVERY => Some(false),
            Self::Unchecked | Self::Lacking(_) | Self::Confirmed(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: LogPosition = LogPosition(7);

    fn checked(level: u32, gateway_level: u32) -> OptionsSupport {
        let facts = ClusterFacts {
            level,
            gateway_level,
            clock: Default::default(),
        };
        OptionsSupport::of(&facts, LEASE)
    }

    #[tokio::test(start_paused = true)]
    async fn options_need_the_level_of_the_store_and_of_all_leases() {
        let old_store = checked(OPTIONS_LEVEL - 1, OPTIONS_LEVEL);
        let old_gateway = checked(OPTIONS_LEVEL, OPTIONS_LEVEL - 1);
        let upgraded = checked(OPTIONS_LEVEL, OPTIONS_LEVEL);
        let all = [old_store, old_gateway, upgraded];
        let results = || all.map(|support| support.allows(LEASE));
        assert_eq!(results(), [Some(false), Some(false), Some(true)]);

        tokio::time::advance(CHECK_EVERY).await;
        assert_eq!(results(), [None, None, Some(true)]);
        assert_eq!(upgraded.allows(LogPosition(8)), None, "after a restore");
    }
}
