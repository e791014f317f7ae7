//! Prints the health summary and the operator's next steps, for `kvfs status` and `kvfs doctor`.

use std::io::{self, Write};

use admin_api::repair::DataReport;
use admin_api::status::health::HealthSummary;
use admin_api::status::warning::Step;

use crate::output::terminal::OneLine;

/// Maximum number of unreadable objects in the text.
const SHOWN_OBJECTS: usize = 10;

/// Writes the summary: whether the data is safe, whether clients are served, which failures the
/// store survives, and what to do next. `report` has the names of the unreadable objects.
pub(crate) fn summary(
    out: &mut dyn Write,
    summary: &HealthSummary,
    report: Option<&DataReport>,
) -> io::Result<()> {
    if let Some((first, further)) = summary.data.split_first() {
        writeln!(out, "data      {}: {}", summary.code.name(), OneLine(first))?;
        if let Some(report) = report {
            unreadable_objects(out, report)?;
        }
        lines(out, "", further)?;
    }
    lines(out, "clients", [&summary.clients])?;
    lines(out, "failures", &summary.failures)?;
    // Scripts treat a `next` line as a sign that an operator must act, so optional advice has
    // another label.
    lines(out, "advice", &summary.advice)?;
    summary
        .next
        .iter()
        .try_for_each(|next| step(out, "next", next))
}

/// Writes a step, with a line for each of its parts.
pub(crate) fn step(out: &mut dyn Write, label: &str, step: &Step) -> io::Result<()> {
    lines(out, label, step.numbered_parts())
}

/// Writes each text in a line, with the label in front of the first one.
pub(crate) fn lines(
    out: &mut dyn Write,
    mut label: &str,
    texts: impl IntoIterator<Item = impl AsRef<str>>,
) -> io::Result<()> {
    for text in texts {
        writeln!(out, "{label:<10}{}", OneLine(text.as_ref()))?;
        label = "";
    }
    Ok(())
}

/// Lists the first objects that cannot be read.
pub(super) fn unreadable_objects(out: &mut dyn Write, report: &DataReport) -> io::Result<()> {
    if report.unreadable == 0 {
        return Ok(());
    }
    let Some(objects) = report.unreadable_objects else {
        return lines(out, "", ["kvfs is searching for the names of the objects"]);
    };
    let shown = report.unreadable_names.len().min(SHOWN_OBJECTS);
    for name in &report.unreadable_names[..shown] {
        writeln!(out, "            {}", OneLine(name))?;
    }
    match objects.saturating_sub(shown as u64) {
        0 => Ok(()),
        more => writeln!(out, "            and {more} more, see --output json"),
    }
}
