//! Turns the reports of an import into text, and into its exit code.

use std::io::Write;

use anyhow::{Result, anyhow};
use domain::plural::{counted, counted_as};
use minio::extras::USERS;
use transfer::Report;

use crate::errors::DifferentCopies;
use crate::output::human;
use crate::output::terminal::OneLine;

/// Fails unless both sides are equal.
pub(super) fn ensure_equal(reports: &[Report]) -> Result<()> {
    let mut failures = reports
        .iter()
        .filter_map(|report| Some((&report.bucket, report.failure.clone()?)));
    if let Some((bucket, error)) = failures.next() {
        return Err(anyhow!(error).context(format!("bucket {bucket}")));
    }
    if reports.iter().all(Report::is_equal) {
        return Ok(());
    }
    Err(DifferentCopies(reports.iter().map(Report::differences).sum()).into())
}

/// Prints the findings of a report, and then its counts.
pub(super) fn show(
    out: &mut dyn Write,
    report: &Report,
    only_compares: bool,
) -> std::io::Result<()> {
    for (label, lines) in [
        ("not copied", &report.problems),
        ("check this", &report.differences),
        ("left behind", &report.not_carried),
        ("replaced", &report.replaced),
    ] {
        lines
            .iter()
            .try_for_each(|line| writeln!(out, "{label}: {}", OneLine(line)))?;
    }
    writeln!(out, "{}", summary(report, only_compares))
}

/// Returns the line with the counts of a report. A comparison copies nothing, so its line does not
/// mention copies.
fn summary(report: &Report, only_compares: bool) -> String {
    if report.bucket == USERS {
        let equal = counted_as(report.equal, "is", "are");
        let counts = if only_compares {
            format!("{equal} equal in both stores")
        } else {
            let deleted = counted_as(report.deleted, "was", "were");
            format!("copied {}, {equal} equal, {deleted} deleted", report.copied)
        };
        return format!("users, groups and policies: {counts}");
    }

    let mut line = format!("{}: ", OneLine(&report.bucket));
    if !only_compares {
        let copied = counted(report.copied, "version");
        line += &format!("copied {copied} ({}), ", human(report.copied_bytes));
        if report.remote > 0 {
            let size = human(report.remote_bytes);
            line += &format!("{} of them without the bytes ({size}), ", report.remote);
        }
    }
    line += &counted_as(report.equal, "key is", "keys are");
    line += " equal in both stores";
    #[rustfmt::skip]
    let counts = [
        (report.updated,    "tag or lock was",      "tags or locks were",     "updated"),
        (report.deleted,    "version was",          "versions were",          "deleted from kvfs"),
        (report.skipped,    "archived version was", "archived versions were", "skipped"),
        (report.newer_here, "key was",              "keys were",              "changed in kvfs"),
        (report.missing,    "version is",           "versions are",           "missing in kvfs"),
        (report.surplus,    "version is",           "versions are",     "gone from the source"),
        (report.different,  "other difference was", "other differences were", "found"),
    ];
    for (count, singular, plural, what) in counts {
        if count > 0 {
            line += &format!(", {} {what}", counted_as(count, singular, plural));
        }
    }
    if report.only_at_source > 0 {
        let versions = counted(report.only_at_source, "version");
        line += &format!("; the bytes of {versions} are still only at the source");
    }
    if report.failure.is_some() {
        line += "; ended early";
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_says_which_store_was_changed() {
        let mut report = Report::new("photos");
        report.equal = 3;
        assert_eq!(
            summary(&report, true),
            "photos: 3 keys are equal in both stores"
        );

        report.copied = 1;
        report.deleted = 1;
        assert_eq!(
            summary(&report, false),
            "photos: copied 1 version (0 B), 3 keys are equal in both stores, 1 version was \
             deleted from kvfs"
        );
    }

    #[test]
    fn summary_says_which_bytes_are_not_here() {
        let mut report = Report::new("photos");
        report.equal = 3;
        report.copied = 3;
        report.remote = 2;
        report.remote_bytes = 10;
        report.only_at_source = 1;
        assert_eq!(
            summary(&report, false),
            "photos: copied 3 versions (0 B), 2 of them without the bytes (10 B), 3 keys are \
             equal in both stores; the bytes of 1 version are still only at the source"
        );
        assert!(summary(&report, true).ends_with("are still only at the source"));
    }
}
