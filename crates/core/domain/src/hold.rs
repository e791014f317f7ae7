//! The reasons why a store puts its deletes on hold. During a hold, no chunk is deleted from the
//! disks.
//!
//! The cluster's row stores the reason as a sentence for the operator, and every release must be
//! able to read that row. So the sentence stays the stored form, and this module is the only
//! code that looks inside it.

/// Why deletes are on hold. The cause decides which command ends the hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldCause {
    /// The metadata of a restore point was written for a stopped coordinator or server. `kvfs
    /// backup fill` ends this hold if that loses nothing, and `kvfs cluster resume` in any case.
    BackupRestore,
    /// `kvfs cluster recover --from` has restored the metadata from a restore point. No recovery
    /// ends this hold, so that the operator can still choose another point.
    ClusterRestore,
    /// `kvfs cluster recover` has replaced the metadata, and has not finished yet.
    ClusterRecovery,
    /// `kvfs meta restore` or `kvfs coord members recover` has replaced the metadata.
    MetadataRestore,
    /// The metadata was set back and has lost changes. A server has saved these changes in a file,
    /// and their chunks must be kept.
    LostChanges,
    /// The disks were used with newer metadata than the store has.
    OutdatedMetadata,
    /// Any other reason, such as rows of the metadata that contradict each other.
    Other,
}

impl HoldCause {
    /// Returns the cause of a stored reason.
    ///
    /// The first words decide, because the rest of a reason can mention any command as advice, and
    /// can contain names that users have chosen.
    pub fn parse(reason: &str) -> Self {
        match reason.split(' ').next() {
            Some("restored") if reason.contains("`kvfs backup fill") => Self::BackupRestore,
            Some("restored") if reason.contains("`kvfs cluster resume") => Self::ClusterRestore,
            Some("recovered") if reason.contains("`kvfs cluster recover") => Self::ClusterRecovery,
            Some("restored" | "recovered") => Self::MetadataRestore,
            _ if reason.starts_with("a rollback ") => Self::LostChanges,
            _ if reason.starts_with("data node ") => Self::OutdatedMetadata,
            _ => Self::Other,
        }
    }
}

/// Returns a stored reason as `kvfs status` shows it. The reason of a restore advises `kvfs backup
/// fill`. If that command has finished and the hold remains, the advice is replaced.
pub fn with_current_advice(reason: &str, needs_data_restore: bool) -> String {
    if needs_data_restore || HoldCause::parse(reason) != HoldCause::BackupRestore {
        return reason.into();
    }
    reason.replace("`kvfs backup fill`", "`kvfs cluster resume`")
}

/// Returns the part of a stored reason that says what has happened, without the advice after it.
pub fn without_advice(reason: &str) -> &str {
    reason.split_once(": ").map_or(reason, |(event, _)| event)
}

/// Returns the reason that a recovery at `time` stores. The text must contain the name of the
/// command, because [`HoldCause::parse`] searches for it.
pub fn cluster_recovery_reason(time: &str) -> String {
    format!(
        "recovered {time}: `kvfs cluster recover` looks for every copy, and then allows deletes \
         again"
    )
}

/// Returns the reason that a restore into running servers stores. `time` is that of its point.
pub fn cluster_restore_reason(time: &str) -> String {
    format!("restored from the point of {time}: `kvfs cluster resume` allows deletes again")
}

#[cfg(test)]
mod tests {
    use super::HoldCause::{self, *};

    #[test]
    fn reasons_of_all_releases_have_their_cause() {
        #[rustfmt::skip]
        let cases = [
            (BackupRestore, "restored from the point of 2026-12-29T12:05:37Z: `kvfs backup fill` \
                allows deletes again"),
            (ClusterRestore, "restored from the point of 2026-12-29T12:05:37Z: `kvfs cluster \
                resume` allows deletes again"),
            (ClusterRecovery, "recovered 2026-12-29T12:05:37Z: `kvfs cluster recover` looks for \
                every copy, and then allows deletes again"),
            (MetadataRestore, "recovered 2026-12-29T12:05:37Z from one coordinator: `kvfs meta \
                release-hold` looks for every copy, and then allows deletes again"),
            (MetadataRestore, "restored 2026-12-29T12:05:37Z from a backup of \
                2026-12-28T00:00:00Z: `kvfs meta release-hold` looks for every copy, and then \
                allows deletes again"),
            (LostChanges, "a rollback has lost changes, whose backup needs their chunks"),
            (OutdatedMetadata, "data node n1 was used with newer metadata than these: this \
                coordinator was started from an old copy of its directory"),
            (OutdatedMetadata, "data node n1 was used with newer metadata than this: this \
                coordinator was started from an old copy of its directory"),
            (OutdatedMetadata, "data node n1 was used with newer metadata than this: the data \
                directory is an old copy. Mount the newest one, or run `kvfs cluster recover`"),
            (Other, "the metadata contradicts itself at log position 7: `kvfs backup fill`"),
            (Other, "chunk 0a counts no references, and an object refers to it: the counts are \
                wrong"),
        ];
        for (cause, reason) in cases {
            assert_eq!(HoldCause::parse(reason), cause, "{reason}");
        }
    }

    #[test]
    fn advice_begins_after_the_time() {
        let reason = super::cluster_recovery_reason("2026-12-29T12:05:37Z");
        assert_eq!(
            super::without_advice(&reason),
            "recovered 2026-12-29T12:05:37Z"
        );
    }
}
