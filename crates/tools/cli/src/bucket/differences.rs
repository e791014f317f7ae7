//! Prints where the source and the target of a replication rule differ, and what an operator can do
//! about that.

use std::io::{self, Write};

use domain::feed::sites::Difference;
use s3_wire::settings::replication::differences::DifferenceReport;

use crate::confirmation::counted;
use crate::output::terminal::OneLine;

/// Prints a line for each kind of difference that the latest comparison has found, with its keys.
pub(super) fn show(out: &mut dyn Write, report: &DifferenceReport) -> io::Result<()> {
    #[rustfmt::skip]
    let kinds = [
        (Difference::RolledBack, "rollback", report.rolled_back, "key",
            "got a new version or a delete marker, so that the target follows the rollback"),
        (Difference::Spared, "spared", report.spared, "key",
            "kept the state of the target instead of the restore point, so that no change or object \
             of the target gets lost. Check each key, and take a bad write back at the target with \
             `kvfs restore BUCKET/KEY --to TIME`, where TIME is that of the restore point"),
        (Difference::Returned, "returned", report.returned, "version",
            "came back to the target after a removal or an expiry there"),
        (Difference::Healed, "healed", report.healed, "version",
            "had lost content at the target, which was copied again"),
        (Difference::Expired, "expired", report.expired, "version",
            "expired at only one site, through its own lifecycle rules"),
        (Difference::Removed, "removed", report.removed, "version",
            "had been permanently deleted at only one site. To copy such versions back, run \
             --resync at the site that still has them; otherwise, delete them there too"),
        (Difference::Newer, "newer", report.newer, "key",
            "had a later write or delete at the target. To take that change back, run `kvfs undo` \
             at the target, or upload the object again here"),
    ];
    for (kind, label, count, noun, text) in kinds {
        if count == 0 {
            continue;
        }
        writeln!(out, "{label:<9} {} {text}", counted(count, noun))?;
        for different in report.keys.iter().filter(|key| key.kind == kind) {
            writeln!(out, "            {}", OneLine(&different.key))?;
        }
    }
    Ok(())
}

/// Returns the counts in one line, such as `2 returned, 1 newer`, unless all are 0.
pub(super) fn summary(report: &DifferenceReport) -> Option<String> {
    let counts = [
        (report.rolled_back, "rolled back"),
        (report.spared, "spared"),
        (report.returned, "returned"),
        (report.healed, "healed"),
        (report.expired, "expired"),
        (report.removed, "removed"),
        (report.newer, "newer"),
    ];
    let found = counts.iter().filter(|(count, _)| *count > 0);
    let parts = Vec::from_iter(found.map(|(count, label)| format!("{count} {label}")));
    (!parts.is_empty()).then(|| parts.join(", "))
}
