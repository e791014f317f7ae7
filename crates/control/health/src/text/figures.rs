//! The counts of the health summary, and its sentences about hardware, repairs and backups.

use std::collections::BTreeMap;

use admin_api::repair::{DataReport, Reason};
use admin_api::status::data_health::HealthCode;
use admin_api::status::health::HealthCounts;
use admin_api::status::warning::WarningCode;
use admin_api::status::{ClusterStatus, OffsiteInfo};
use bootstrap::durations::span;
use bootstrap::sizes::human;
use domain::plural::counted;
use domain::record::Paused;

use crate::assess::hardware::{is_up, shared_devices};
use crate::assess::warnings::has_warning;

/// Maximum number of disks or servers that a sentence names.
const SHOWN_NAMES: usize = 4;

/// Describes the work that repairs have left, and what holds it up.
pub fn repair(report: &DataReport) -> Option<String> {
    let mut parts = Vec::new();
    // `copy_bytes` includes unreadable chunks, but there is nothing to copy them from. So report a
    // rebuild only if readable chunks lack copies.
    let is_rebuilding = report.critical + report.reduced > 0;
    // While a disk is down, copies that belong on it are written to other disks, and count as
    // misplaced. They cannot be moved until it is back, so do not report a rebalancing.
    let is_moving = report.misplaced > 0 && !report.reason_codes.contains(&Reason::Unreachable);
    if report.copy_bytes > 0 && (is_rebuilding || is_moving) {
        let purpose = if is_rebuilding {
            "restore the redundancy"
        } else {
            "rebalance the disks"
        };
        parts.push(format!(
            "{} to copy, in order to {purpose}",
            human(report.copy_bytes)
        ));

        let is_running = report.unreadable == 0 && report.paused == Paused::Nothing;
        if let Some(seconds) = report.moves_begin_seconds.filter(|_| !is_rebuilding) {
            parts.push(format!("this begins in {}", span(seconds)));
        } else if let Some(seconds) = report.seconds_left.filter(|left| is_running && *left > 0) {
            let speed = human(report.bytes_per_second);
            parts.push(format!("about {} left at {speed}/s", span(seconds)));
        }
    }
    match report.paused {
        Paused::Nothing => {}
        Paused::Most => parts.push("repairs are paused, except for data with one copy left".into()),
        Paused::All => parts.push("repairs are paused".into()),
    }
    if report.rate == 0 {
        parts.push("repairs are switched off by the settings".into());
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

pub(super) fn counts(status: &ClusterStatus, code: HealthCode) -> HealthCounts {
    let report = &status.data;
    let readable = (report.chunks + report.stripes).saturating_sub(report.unreadable);
    let incomplete = if code == HealthCode::Unprotected {
        // The store cannot hold a second copy, so no chunk counts as incomplete.
        0
    } else {
        // In the worst case, each file on an unreachable disk belongs to a different chunk.
        let queued = report.critical + report.reduced + report.waiting;
        readable.min(queued + report.unplanned + status.unreachable)
    };
    HealthCounts {
        complete: readable - incomplete,
        incomplete,
        unreadable: report.unreadable,
        disks_up: status
            .nodes
            .iter()
            .filter(|node| is_up(status, node))
            .count() as u64,
        servers_up: status.servers.iter().filter(|server| server.is_up).count() as u64,
    }
}

pub(super) fn hardware(status: &ClusterStatus, counts: HealthCounts) -> String {
    let mut text = String::new();
    if status.servers.len() > 1 {
        text = format!(
            "{} of {} servers and ",
            counts.servers_up,
            status.servers.len()
        );
    }
    text += &format!(
        "{} of {} up",
        counts.disks_up,
        counted(status.nodes.len() as u64, "disk")
    );
    if let Some(devices) = shared_devices(status) {
        text += &format!(", on only {}", counted(devices as u64, "device"));
    }

    let down = status.nodes.iter().filter(|node| !is_up(status, node));
    let mut down: Vec<_> = down
        .map(|node| node.disk.as_ref().unwrap_or(&node.addr).clone())
        .collect();
    down.sort();
    if !down.is_empty() {
        text += &format!(" (down: {})", some_of(&down, "and"));
    }
    text
}

/// Explains the space that other programs take on the drives, such as the source of a move.
pub(super) fn other_files(status: &ClusterStatus) -> Option<String> {
    // Disks in one file system report the same files, which must count once.
    let nodes = status.nodes.iter();
    let shared = nodes.filter_map(|node| Some((node.pool?, node.other_bytes(&status.nodes)?)));
    let shared = BTreeMap::from_iter(shared);
    (!shared.is_empty()).then(|| {
        format!(
            "other files take {} on {}",
            human(shared.values().sum()),
            counted(shared.len(), "shared drive")
        )
    })
}

pub(super) fn metadata(status: &ClusterStatus) -> String {
    let Some(age) = status.backup_age_seconds else {
        return "the store has not made an internal copy of its metadata yet".into();
    };
    let restore_test = status
        .restore_test_age_seconds
        .map_or(String::new(), |seconds| {
            format!("; a restore test passed {} ago", span(seconds))
        });
    format!(
        "the internal copy of the metadata is {} old{restore_test}",
        span(age)
    )
}

pub(super) fn backup(status: &ClusterStatus) -> String {
    if status.offsite.is_empty() {
        return "none; `kvfs backup --help` explains how to keep one at another site".into();
    }
    let describe = |site: &OffsiteInfo| {
        let point = site
            .point_age_seconds
            .map_or("no complete point is known".into(), |age| {
                format!("the newest point is {} old", span(age))
            });
        let check = site
            .check_age_seconds
            .map_or("no check is known".into(), |age| {
                format!("checked {} ago", span(age))
            });
        format!("{}: {point}; {check}", site.name)
    };
    let mut text = Vec::from_iter(status.offsite.iter().map(describe)).join(". ");
    // The metadata in a restore point is from before that point was complete.
    let codes = [WarningCode::DataRestoreNeeded, WarningCode::RulesPaused];
    if codes.into_iter().any(|code| has_warning(status, code)) {
        text += ". After a restore, this line is out of date until the backup has run again";
    }
    text
}

/// Joins names, as in `a, b or c`. A long list is shortened, as in `a, b, c or 5 others`.
pub(super) fn some_of(names: &[String], conjunction: &str) -> String {
    match names {
        [] => String::new(),
        [only] => only.clone(),
        [first @ .., last] if names.len() <= SHOWN_NAMES => {
            format!("{} {conjunction} {last}", first.join(", "))
        }
        _ => {
            let (shown, rest) = names.split_at(SHOWN_NAMES - 1);
            format!("{} {conjunction} {} others", shown.join(", "), rest.len())
        }
    }
}
