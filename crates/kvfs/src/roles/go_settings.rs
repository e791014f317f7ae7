//! Settings of the *Go version*, an older program with the same name and purpose, that kvfs does
//! not have under the same name.
//!
//! A setting with a counterpart passes its value on to that counterpart. The others get a warning,
//! because kvfs either always does what they ask for, or lacks the feature. An unusable value is a
//! warning too, so that no variable that was written for the Go version prevents a start.

use std::time::Duration;

use bootstrap::durations;

use crate::settings::declared::{self, MAX_CONCURRENCY};
use crate::settings::role_reader::RoleReader;

/// Each row has a variable of the Go version, the kvfs setting of the same role that takes its
/// value, and the kind of that value.
#[rustfmt::skip]
const COUNTERPARTS: &[(&str, &str, Kind)] = &[
    ("COORD_ANTI_ENTROPY_INTERVAL",   "SWEEP_INTERVAL",        Kind::Interval),
    ("COORD_AUTO_REPAIR_CONCURRENCY", "REPAIR_CONCURRENCY",    Kind::Workers { below_one: 1 }),
    ("EDGE_AUTO_CONCURRENCY",         "REBALANCE_CONCURRENCY", Kind::Workers { below_one: 4 }),
    ("EDGE_AUTO_GC_INTERVAL",         "GC_INTERVAL",           Kind::Interval),
    ("EDGE_AUTO_GC_MIN_AGE",          "GC_DELAY",              Kind::MinimumAge),
    ("EDGE_AUTO_GC_MIN_AGE",          "SWEEP_DELAY",           Kind::MinimumAge),
    ("EDGE_AUTO_REBALANCE_INTERVAL",  "REBALANCE_AFTER",       Kind::Interval),
];

/// The variables of the Go version that have no effect, each with the explanation for its warning.
const IGNORED: &[(&str, &str)] = &[
    (
        "COORD_TRANSACTIONAL_RAFT",
        "every commit waits for the log of a majority",
    ),
    (
        "EDGE_TRANSACTIONAL_RAFT",
        "every commit waits for the log of a majority",
    ),
    (
        "EDGE_STRICT_REPL",
        "every commit waits for the log of a majority",
    ),
    (
        "COORD_WAL_BATCH_INTERVAL",
        "commits that wait at the same time share a sync without waiting for a timer",
    ),
    (
        "EDGE_WAL_BATCH_INTERVAL",
        "commits that wait at the same time share a sync without waiting for a timer",
    ),
    (
        "EDGE_DNS_RESET",
        "nodes are added and removed with `kvfs node`",
    ),
    (
        "EDGE_AUTO",
        "garbage collection, repairs and moves always run; see `kvfs repair pause`",
    ),
    ("EDGE_HEARTBEAT_INTERVAL", "nodes are probed every second"),
    (
        "EDGE_HEARTBEAT_FAIL_THRESHOLD",
        "two missed probes make a node suspect, five seconds of them down",
    ),
    (
        "EDGE_CHUNKER_POOL_CAP_BYTES",
        "EDGE_BODY_BUDGET bounds the bytes of all bodies",
    ),
    (
        "EDGE_COORD_URLKEY_POLL_INTERVAL",
        "gateways follow the registry's keys by themselves",
    ),
    (
        "EDGE_FOLLOWER_PULL_INTERVAL",
        "gateways keep no metadata to pull",
    ),
    (
        "EDGE_S3_ACCESS_KEY",
        "access keys are managed with `kvfs keys`",
    ),
    (
        "EDGE_S3_SECRET_KEY",
        "access keys are managed with `kvfs keys`",
    ),
    (
        "EDGE_URLKEY_PRIMARY_KID",
        "only commands read it; `kvfs urlkey rotate` changes the primary key",
    ),
    (
        "EDGE_WAL_DIR",
        "EDGE_WAL_PATH names the metadata change log",
    ),
    (
        "COORD_DN_IO",
        "coordinators always read from and write to data nodes",
    ),
    (
        "COORD_AUTO_REPAIR_INTERVAL",
        "repairs run whenever there is work; see `kvfs repair pause`",
    ),
    (
        "COORD_AUTO_REPAIR_MAX",
        "COORD_REPAIR_RATE limits repairs, in bytes per second",
    ),
];

const NO_COORDINATOR: &str = "with EDGE_COORD_URL, the gateway runs no coordinator of its own";

/// Passes the values of the role's Go settings on to their counterparts, which must not have been
/// read yet. Logs a warning for each setting that has no effect.
pub fn apply(reader: &mut RoleReader, runs_coordinator: bool) {
    let prefix = reader.role.variable("");
    for (variable, instead) in IGNORED {
        if let Some(name) = variable.strip_prefix(&prefix) {
            reader.warn_if_given(name, instead);
        }
    }

    if !runs_coordinator {
        for name in declared::of_own_coordinator() {
            reader.warn_if_given(name, NO_COORDINATOR);
        }
    }

    for (variable, counterpart, kind) in COUNTERPARTS {
        match variable.strip_prefix(&prefix) {
            Some(name) if runs_coordinator => pass_on(reader, name, counterpart, *kind),
            Some(name) => reader.warn_if_given(name, NO_COORDINATOR),
            None => {}
        }
    }
}

/// Gives `counterpart` the value of `name`, unless it has one of its own.
fn pass_on(reader: &mut RoleReader, name: &str, counterpart: &str, kind: Kind) {
    let Some(text) = reader.given(name) else {
        return;
    };

    let value = if reader.given(counterpart).is_some() {
        Err("it is set as well".into())
    } else {
        kind.convert(text.trim(), reader.role.default(counterpart))
    };

    let name = reader.role.variable(name);
    let counterpart = reader.role.variable(counterpart);
    match value {
        Ok(value) => reader.reader.inherit(&counterpart, value, &name),
        Err(reason) => tracing::warn!(name, "this setting does not change {counterpart}: {reason}"),
    }
}

/// The meaning of a value in the Go version.
#[derive(Clone, Copy)]
enum Kind {
    /// Interval between runs of a task. In the Go version, 0 or less meant "never" or "the
    /// default". Such a value is not passed on, because here it would run the task without pause.
    Interval,
    /// Minimum age of an unused chunk before it is deleted. It is passed on only if it is at least
    /// the counterpart's default. A restored metadata backup needs the chunks that this delay
    /// keeps, and the Go version's default of 60 s would be far too short.
    MinimumAge,
    /// Number of workers. A value of 0 or less meant `below_one`.
    Workers { below_one: usize },
}

impl Kind {
    /// Returns the value for a counterpart with this `default`, or the reason why there is none.
    fn convert(self, text: &str, default: &str) -> Result<String, String> {
        let duration = durations::parse(text).unwrap_or(Duration::ZERO);
        match self {
            Self::Interval if !duration.is_zero() => Ok(text.into()),
            Self::Interval => Err("expected a duration above 0; this task always runs".into()),
            Self::MinimumAge if durations::parse(default).is_ok_and(|min| duration >= min) => {
                Ok(text.into())
            }
            Self::MinimumAge => Err(format!(
                "expected a duration of at least {default}, because backups need deleted chunks"
            )),
            Self::Workers { below_one } => match text.parse::<i64>() {
                Ok(..1) => Ok(below_one.to_string()),
                Ok(count) if count <= MAX_CONCURRENCY as i64 => Ok(count.to_string()),
                _ => Err(format!("expected a number up to {MAX_CONCURRENCY}")),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_variable_of_the_go_version_is_documented() {
        let path = "../../docs/appendix/settings-of-the-separate-roles.md";
        let page = std::fs::read_to_string(path).unwrap();
        let (_, section) = page.split_once("## Variables of the Go version").unwrap();
        let passed_on = COUNTERPARTS.iter().map(|row| row.0);
        for variable in passed_on.chain(IGNORED.iter().map(|row| row.0)) {
            let quoted = format!("`{variable}`");
            assert!(section.contains(&quoted), "{path} lacks {variable}");
        }
    }
}
