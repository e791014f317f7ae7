//! Reads the heartbeat interval and the election timeouts of a group of coordinators.
//!
//! The heartbeat interval must be shorter than the minimum election timeout, and that shorter than
//! the maximum. The default of each timeout grows with the timer before it, so on a slow network it
//! is enough to set `ELECTION_HB_INTERVAL`.

use std::ops::RangeInclusive;
use std::time::Duration;

use bootstrap::durations;
use consensus::Timers;

use crate::settings::declared;
use crate::settings::role_reader::RoleReader;

/// The valid heartbeat intervals. The interval is also the timeout for appending to a follower's
/// Raft log, which cannot finish in less than the minimum. No usable network needs more than the
/// maximum.
const HEARTBEAT: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(10);

/// Longest value of `ELECTION_TIMEOUT_MIN`. `ELECTION_TIMEOUT_MAX` can be twice as long.
const LONGEST_MIN: Duration = Duration::from_secs(60);

/// Minimum difference between two timers, because openraft counts in whole milliseconds.
const STEP: Duration = Duration::from_millis(1);

/// Reads the timers. If this process is in no Raft group of several members, warns about each timer
/// that is set.
pub fn timers(reader: &mut RoleReader, has_group: bool) -> Timers {
    let heartbeat = timer(
        reader,
        "ELECTION_HB_INTERVAL",
        Duration::ZERO,
        HEARTBEAT,
        "",
    );
    let election_min = timer(
        reader,
        "ELECTION_TIMEOUT_MIN",
        3 * heartbeat,
        heartbeat + STEP..=LONGEST_MIN,
        ", longer than the heartbeat interval",
    );
    let election_max = timer(
        reader,
        "ELECTION_TIMEOUT_MAX",
        2 * election_min,
        election_min + STEP..=2 * LONGEST_MIN,
        ", longer than the shortest election timeout",
    );

    if !has_group {
        for setting in declared::ELECTION {
            reader.warn_if_given(setting.name, "this process is in no group of coordinators");
        }
    }

    Timers {
        heartbeat,
        election_min,
        election_max,
    }
}

/// Reads one timer. Its default is the declared one or `at_least`, whichever is longer. `reason`
/// explains `valid` in messages.
fn timer(
    reader: &mut RoleReader,
    name: &str,
    at_least: Duration,
    valid: RangeInclusive<Duration>,
    reason: &str,
) -> Duration {
    let declared = durations::parse(reader.role.default(name)).unwrap_or_default();
    let default = declared.max(at_least);

    let is_valid = |text: &str| durations::parse(text.trim()).is_ok_and(|at| valid.contains(&at));
    if let Some(text) = reader.given(name).filter(|text| !is_valid(text)) {
        let from = durations::show(*valid.start());
        let to = durations::show(*valid.end());
        let expected = format!("a duration from {from} to {to}{reason}");
        let variable = reader.role.variable(name);

        // A gateway only warns about an invalid value. Its variables have the same names as in the
        // older Go program, and a value that was written for it must not prevent a start.
        if reader.role.prefix == declared::EDGE.prefix {
            let default = durations::show(default);
            tracing::warn!(
                name = variable,
                "using {default} instead: expected {expected}"
            );
        } else {
            reader.problem(name, &text, &expected);
        }
        reader.reader.ignore(&variable);
    }

    reader.duration_or(name, default)
}
