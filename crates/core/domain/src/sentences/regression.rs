//! The reasons why a member of the Raft group no longer takes part after a regression. Its marker
//! file and its responses to the other members contain only this sentence.

use std::fmt::Display;

/// Name of the backup that a member writes into its directory if the group has lost changes.
pub const LOST_CHANGES_FILE: &str = "lost-changes.kvfs";

/// The reason of a member whose log differs, although it has no changes that the others lack.
pub const DIVERGED_REASON: &str = "the log of this coordinator differs from that of the others: it \
    was set back to an old copy. Replace it with `kvfs coord members replace`";

/// Returns the reason of a member whose log ends at `last`, before an entry that it has
/// `acknowledged`.
pub fn old_copy_reason(acknowledged: u64, last: u64) -> String {
    format!(
        "this coordinator once had log entry {acknowledged}, and its log ends at {last}: its \
         directory is an old copy. Replace it with `kvfs coord members replace`"
    )
}

/// Returns the reason of a member that saves lost changes, up to the entry `applied`, in `backup`.
pub fn lost_changes_reason(applied: u64, backup: impl Display, is_only_voter: bool) -> String {
    let loss = if is_only_voter {
        format!(
            "the group may lack changes up to log entry {applied}, because this coordinator was \
            rolled back to a copy in which it was the only voter. It"
        )
    } else {
        format!(
            "the group has lost changes up to log entry {applied}, because another coordinator \
            was rolled back to an old copy. This one"
        )
    };
    format!(
        "{loss} saves them in the backup {backup}. Keep its directory, and restore that file, or \
        accept the loss with `kvfs coord members replace`"
    )
}

/// Returns whether the member with this reason saves changes that the group has lost.
pub fn saves_lost_changes(reason: &str) -> bool {
    reason.contains(LOST_CHANGES_FILE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sentences::regression_without_advice;

    #[test]
    fn stored_reasons_keep_their_cause() {
        let backup = format!("meta/{LOST_CHANGES_FILE}");
        for (reason, expected) in [
            (old_copy_reason(9, 7), false),
            (DIVERGED_REASON.into(), false),
            (lost_changes_reason(9, &backup, false), true),
            (lost_changes_reason(9, &backup, true), true),
        ] {
            assert_eq!(saves_lost_changes(&reason), expected, "{reason}");
        }
    }

    #[test]
    fn stored_reasons_can_lose_their_advice() {
        assert_eq!(
            regression_without_advice(&lost_changes_reason(9, "/a/b.bak", false)),
            "the group has lost changes up to log entry 9, because another coordinator was rolled \
             back to an old copy. This one saves them in the backup /a/b.bak"
        );
    }
}
