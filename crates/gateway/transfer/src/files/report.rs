//! The result of a copy.

use std::fmt::Display;

use serde::Serialize;

use crate::error::TransferError;

/// Maximum number of problems in a report. Further ones are only counted.
const MAX_PROBLEMS: usize = 20;

/// Maximum number of entries of [`CopyReport::changes`].
const MAX_CHANGES: usize = 1000;

/// The result of a copy, or in a dry run its forecast.
#[derive(Debug, Default, Serialize)]
#[expect(missing_docs)]
pub struct CopyReport {
    pub copied: u64,
    /// The number of copied files whose destination is known to have existed.
    pub replaced: u64,
    pub equal: u64,
    /// The number of links, devices, pipes and data directories of a kvfs server, which are never
    /// copied.
    pub skipped: u64,
    /// Files that the filter has excluded.
    pub excluded: u64,
    /// The number of entries that were deleted because only the destination had them.
    pub deleted: u64,
    pub failed: u64,
    /// The size of the copied files.
    pub bytes: u64,
    pub seconds: f64,
    pub problems: Vec<String>,
    /// All entries that were not copied, although they have neither failed nor been excluded.
    pub left_out: Vec<LeftOut>,
    pub is_dry_run: bool,
    /// In a dry run: the first changes, such as `delete photos/a.jpg`.
    pub changes: Vec<String>,
    /// In a dry run: all changes.
    pub plan: Vec<Change>,
    /// The error that has ended the copy early, because the store does not respond.
    #[serde(skip)]
    pub failure: Option<TransferError>,
}

/// An entry of the source that is not copied.
#[derive(Debug, Serialize)]
pub struct LeftOut {
    pub name: String,
    pub reason: &'static str,
}

/// A change that a run would make.
#[derive(Debug, Serialize, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    /// `copy`, `move` or `delete`.
    pub action: &'static str,
    pub name: String,
    /// `None` for a delete.
    pub destination: Option<String>,
    pub replaces: bool,
}

impl CopyReport {
    /// Names a source that is left out because nothing may be replaced.
    pub fn keep_existing(&mut self, source: &dyn Display) {
        self.leave_out(source, "its destination exists");
    }

    pub(super) fn problem(&mut self, text: String) {
        self.failed += 1;
        if self.problems.len() < MAX_PROBLEMS {
            self.problems.push(text);
        }
    }

    pub(super) fn leave_out(&mut self, source: &dyn Display, reason: &'static str) {
        self.left_out.push(LeftOut {
            name: source.to_string(),
            reason,
        });
    }

    pub(super) fn sort_changes(&mut self) {
        self.plan.sort();
        let first = self.plan.iter().take(MAX_CHANGES);
        self.changes = first
            .map(|change| format!("{} {}", change.action, change.name))
            .collect();
    }
}
