//! Interprets the gossip of servers that run an old release.

use crate::Report;

/// Fills in the version for releases that do not report it correctly. Release 0.3, the first with
/// servers, sends no report. Release 0.4 calls itself 0.1.0, and is recognised by its level.
///
/// Last needed by release 0.4.
pub(crate) fn with_real_version(report: Option<Report>) -> Report {
    let version = match report.as_ref().map(|report| report.version.as_deref()) {
        None => Some("0.3.0 (level 8)"),
        Some(Some("0.1.0 (level 14)")) => Some("0.4.0 (level 14)"),
        Some(reported) => reported,
    };
    let version = version.map(String::from);
    Report {
        version,
        ..report.unwrap_or_default()
    }
}

/// Returns whether all servers are known to accept single disks as values of `--lost`. Any server
/// may make the plan of a recovery, and releases up to 0.7 accept only the names of servers. So all
/// `reports` must show the version of this server.
///
/// Last needed by release 0.7.
pub(crate) fn all_accept_lost_disks<'a>(
    own_version: Option<&str>,
    mut reports: impl Iterator<Item = &'a Report>,
) -> bool {
    reports.all(|report| report.version.as_deref() == own_version)
}
