//! Ends a *hold*, which keeps the disks from deleting anything. That cannot be undone, because the
//! disks then delete all data that the metadata does not know. So every command ends a hold through
//! [`release`], after the store has compared the files on its disks with its metadata.

use std::time::Duration;

use admin_api::AdminError;
use admin_api::endpoints::requests::Force;
use admin_api::endpoints::{AUDIT_HOLD, HOLD, RELEASE_HOLD};
use admin_api::recovery::meta_admin::{InventoryCheckState, InventoryReport};
use client::HttpAdmin;
use client::backups::StoreClient;
use domain::hold::HoldCause;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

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

/// Ends the hold that `inventory` shows. Unless `force` is set, the leader refuses if objects lack
/// chunks, if disks have not responded, or if they have files that the metadata does not know.
pub async fn release(
    admin: &HttpAdmin,
    releaser: Releaser,
    inventory: &InventoryReport,
    force: bool,
) -> Result<InventoryReport, AdminError> {
    let cause = inventory.hold_cause();
    platform::invariant!(
        cause.as_ref().is_none_or(|cause| releaser.may_end(cause)),
        "a command must end only its own hold: {releaser:?}, {cause:?}"
    )
    .map_err(|violation| AdminError::Conflict(violation.to_string()))?;
    admin.query(&RELEASE_HOLD, &Force::from(force)).await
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
}
