//! Ends a *hold*, which keeps the disks from deleting anything. That cannot be undone, because the
//! disks then delete all data that the metadata does not know. So every command ends a hold through
//! [`release`], after the store has compared the files on its disks with its metadata.
//!
//! While a bucket *moves* in from another store, some of its objects are only at that *source*. The
//! store deletes them there once it has fetched them. So in older metadata, such an object can be
//! gone from the source, while its only chunks have no record. The gateways therefore compare those
//! objects with the source, and the hold waits for that as well.

use std::time::Duration;

use admin_api::AdminError;
use admin_api::endpoints::requests::Force;
use admin_api::endpoints::{AUDIT_HOLD, HOLD, RELEASE_HOLD, STATUS};
use admin_api::recovery::meta_admin::{HoldObjection, InventoryCheckState, InventoryReport};
use client::HttpAdmin;
use client::backups::StoreClient;
use domain::hold::HoldCause;
use domain::plural::counted;
use tokio::time::Instant;

use crate::plan::remote::is_being_compared;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Interval between requests for the status, while the gateways compare objects with a source.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// Time after which a command stops waiting for a comparison that does not advance. It lets a
/// gateway that has just started take over the work, and correct an error from the old metadata.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The losses that the operator has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// Whether objects may lack chunks, disks may be silent, and files may have no record.
    pub on_disks: bool,
    /// The number of objects that the source of a move may lack, or leave unconfirmed.
    pub at_sources: u64,
}

impl Accepted {
    /// Returns what `--force` accepts, which is everything.
    pub fn by_force(force: bool) -> Self {
        Self {
            on_disks: force,
            at_sources: if force { u64::MAX } else { 0 },
        }
    }

    fn covers_sources(self, inventory: &InventoryReport) -> bool {
        inventory.remote_lost + inventory.remote_unchecked <= self.at_sources
    }
}

/// A command that ends holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Releaser {
    /// `kvfs cluster recover`, after a recovery.
    Recovery,
    /// `kvfs backup fill`.
    DataRestore,
    /// `kvfs cluster resume`.
    Resume,
    /// `kvfs meta release-hold`, with which the operator asks for just that.
    Operator,
}

impl Releaser {
    /// Returns whether this command may end a hold.
    pub fn may_end(self, cause: &HoldCause) -> bool {
        match self {
            // The hold of a restore keeps the data that another restore point needs. Any other hold
            // was named in the plan that the operator has accepted.
            Self::Recovery => !cause.is_cluster_restore(),
            Self::DataRestore => matches!(cause, HoldCause::BackupRestore { .. }),
            Self::Resume => cause.is_point_restore(),
            Self::Operator => true,
        }
    }

    /// Returns whether a store has a hold that this command may end.
    pub fn may_end_hold_in(self, inventory: &InventoryReport) -> bool {
        inventory
            .hold_cause()
            .is_some_and(|cause| self.may_end(&cause))
    }
}

/// Ends the hold that `inventory` shows, unless the store has found more than the operator has
/// `accepted`.
pub async fn release(
    admin: &HttpAdmin,
    releaser: Releaser,
    inventory: &InventoryReport,
    accepted: Accepted,
) -> Result<InventoryReport, AdminError> {
    let cause = inventory.hold_cause();
    platform::invariant!(
        cause.as_ref().is_none_or(|cause| releaser.may_end(cause)),
        "a command must end only its own hold: {releaser:?}, {cause:?}"
    )
    .map_err(|violation| AdminError::Conflict(violation.to_string()))?;

    // The leader either makes all its objections or none. Its newest report is needed, because
    // `inventory` may be from before the gateways have found a loss.
    if accepted.on_disks
        && let Some(why) = source_refusal(&admin.fetch(&HOLD).await?, releaser, accepted)
    {
        return Err(AdminError::Conflict(why));
    }
    let force = Force::from(accepted.on_disks);
    admin.query(&RELEASE_HOLD, &force).await
}

/// Waits while the gateways compare objects with the source of a move, unless their loss is
/// `accepted`, or the source does not respond. Returns the newest report about the hold.
pub async fn wait_for_sources(
    store: &StoreClient,
    accepted: Accepted,
    show_progress: &dyn Fn(&str),
) -> Result<InventoryReport, AdminError> {
    let mut advanced_at = Instant::now();
    loop {
        let inventory = store.fetch_with_retries(&HOLD).await?;
        let is_settled = inventory.remote_unchecked == 0 || accepted.covers_sources(&inventory);
        if is_settled || advanced_at.elapsed() >= STALL_TIMEOUT {
            return Ok(inventory);
        }

        let moves = store.fetch_with_retries(&STATUS).await?.moves;
        if moves.iter().any(is_being_compared) {
            advanced_at = Instant::now();
        }
        let objects = counted(inventory.remote_unchecked, "object");
        show_progress(&format!("asking the source of a move: {objects}"));
        tokio::time::sleep(STATUS_INTERVAL).await;
    }
}

/// Returns why the hold must stay for the objects of a move, with the advice for this command.
pub(super) fn source_refusal(
    inventory: &InventoryReport,
    releaser: Releaser,
    accepted: Accepted,
) -> Option<String> {
    if accepted.covers_sources(inventory) {
        return None;
    }
    let (repeat, force) = match releaser {
        Releaser::Recovery => (
            "run `kvfs cluster recover`",
            "run `kvfs cluster recover --force`",
        ),
        _ => ("run this command again", "add --force"),
    };
    Some(if inventory.remote_lost > 0 {
        format!(
            "{}, and the disks may have the only copies. If the store has fetched them after this \
             metadata was saved, restore later metadata. To give them up, {force}",
            HoldObjection::LostAtSource(inventory.remote_lost)
        )
    } else {
        format!(
            "{}, and the disks may have the only copies. `kvfs status` says why the source does \
             not respond. When it does, {repeat}. To give up whatever the source lacks, {force}",
            HoldObjection::UncheckedSource(inventory.remote_unchecked)
        )
    })
}

/// Lets the store compare its disks with its metadata, and waits for the result. If a comparison is
/// already running, this waits for that one.
pub async fn compare_disks(
    store: &StoreClient,
    show_progress: &dyn Fn(&str),
) -> Result<InventoryReport, AdminError> {
    let started = store.fetch_with_retries(&AUDIT_HOLD).await?;
    let inventory = wait_for_comparison(store, show_progress).await?;
    // After an election, the new leader may return a result from its earlier time as leader.
    if inventory.index < started.index {
        return Ok(InventoryReport {
            hold: inventory.hold,
            delete_hold: inventory.delete_hold,
            ..InventoryReport::default()
        });
    }
    Ok(inventory)
}

/// Waits until no comparison of the disks is running, and returns the last result.
pub(super) async fn wait_for_comparison(
    store: &StoreClient,
    show_progress: &dyn Fn(&str),
) -> Result<InventoryReport, AdminError> {
    loop {
        let inventory = store.fetch_with_retries(&HOLD).await?;
        if inventory.state != InventoryCheckState::Running {
            return Ok(inventory);
        }
        show_progress(&describe_progress(&inventory));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn describe_progress(inventory: &InventoryReport) -> String {
    let (done, total) = (inventory.chunks_done, inventory.chunks);
    format!("comparing the disks: {done} of {total} chunks")
}

#[cfg(test)]
mod tests {
    use super::Releaser::{DataRestore, Operator, Recovery, Resume};
    use super::*;

    #[test]
    fn only_resume_and_the_operator_end_the_hold_of_a_rollback() {
        let (point_ms, backup_ms) = (1, 1);
        #[rustfmt::skip]
        let cases: [(HoldCause, &[Releaser]); 5] = [
            (HoldCause::ClusterRestore { point_ms },   &[Resume, Operator]),
            (HoldCause::BackupRestore { point_ms },    &[Recovery, DataRestore, Resume, Operator]),
            (HoldCause::ClusterRecovery,               &[Recovery, Operator]),
            (HoldCause::MetadataRestore { backup_ms }, &[Recovery, Operator]),
            (HoldCause::LostChanges,                   &[Recovery, Operator]),
        ];
        for (cause, expected) in cases {
            let mut releasers = vec![Recovery, DataRestore, Resume, Operator];
            releasers.retain(|releaser| releaser.may_end(&cause));
            assert_eq!(releasers, expected, "{cause:?}");
        }
    }

    #[test]
    fn a_hold_stays_for_more_unconfirmed_objects_than_the_operator_has_accepted() {
        #[rustfmt::skip]
        let cases = [
            // case                      lost  unchecked  accepted  refusal
            ("the source has all",       0,    0,         0,        None),
            ("one was freed",            1,    0,         0,        Some("restore later metadata")),
            ("the source is down",       0,    5,         0,        Some("does not respond")),
            ("the plan has named them",  1,    5,         6,        None),
            ("more than the plan named", 2,    0,         1,        Some("restore later metadata")),
        ];
        for (case, remote_lost, remote_unchecked, at_sources, expected) in cases {
            let inventory = InventoryReport {
                remote_lost,
                remote_unchecked,
                ..InventoryReport::default()
            };
            let accepted = Accepted {
                on_disks: true,
                at_sources,
            };
            let found = source_refusal(&inventory, Recovery, accepted);
            assert_eq!(found.is_some(), expected.is_some(), "{case}");
            let found = found.unwrap_or_default();
            assert!(found.contains(expected.unwrap_or_default()), "{case}");
            let forced = source_refusal(&inventory, Resume, Accepted::by_force(true));
            assert_eq!(forced, None, "{case}");
        }
    }
}
