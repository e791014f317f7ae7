//! `kvfs cluster resume`: ends the pause after a restore.
//!
//! A restore pauses events, replication and lifecycle rules, and puts all deletes on the disks on
//! *hold*. During that pause, the operator can test the store, and can still choose another restore
//! point. Its end gives up the data that was written after the restore point.

use std::time::Duration;

use admin_api::endpoints::{AUDIT_HOLD, HOLD, STATUS};
use admin_api::recovery::meta_admin::InventoryCheckState;
use admin_api::recovery::offsite::OperatorRequest;
use admin_api::recovery::restore::{RESUME, Resume, Resumed};
use admin_api::status::warning::WarningCode;
use admin_api::{AdminError, AdminErrorKind};
use anyhow::{Result, ensure};
use bytes::Bytes;
use domain::feed::sites::RollbackChoice;

use crate::store_client::StoreClient;

/// Number of attempts, and the pause between them. An election aborts the comparison of the disks,
/// and together they outlast one.
const MAX_ATTEMPTS: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Resumes the rules, and releases the hold of a restore. It is safe to repeat.
///
/// `show_progress` gets the progress. Before anything is changed, `confirm_deletes` gets the number
/// of files that will be deleted from the disks, and can stop the command with an error.
pub async fn resume(
    store: &StoreClient,
    request: Resume,
    show_progress: &dyn Fn(String),
    confirm_deletes: impl FnOnce(u64) -> Result<()>,
) -> Result<Resumed> {
    check_preconditions(store, request).await?;
    confirm_deletes(count_orphans(store, show_progress).await?)?;

    let mut attempts = 1;
    loop {
        match send(store, request).await {
            Err(error)
                if error.kind() == AdminErrorKind::Unavailable && attempts < MAX_ATTEMPTS =>
            {
                attempts += 1;
                tokio::time::sleep(RETRY_PAUSE).await;
                count_orphans(store, show_progress).await?;
            }
            resumed => return Ok(resumed?),
        }
    }
}

/// Returns whether a choice would give up a rollback that was kept earlier, and that the other
/// sites have not followed completely.
pub async fn cancels_kept_rollback(
    store: &StoreClient,
    choice: Option<RollbackChoice>,
) -> Result<bool> {
    if choice != Some(RollbackChoice::CatchUp) {
        return Ok(false);
    }
    Ok(store.order(&OperatorRequest::IsSendingRollback).await?)
}

/// Fails if the server would refuse the request whatever the disks have. The server checks the
/// same, but only after the comparison of the disks, which can take hours.
async fn check_preconditions(store: &StoreClient, request: Resume) -> Result<()> {
    let warnings = store.0.fetch(&STATUS).await?.warnings;
    let mut codes = warnings.iter().map(|warning| warning.code);
    let unfinished_message = "the restore has not copied all data yet, so nothing was changed. \
        Finish it first, with the command that `kvfs status` names";
    ensure!(
        !codes.any(|code| code == WarningCode::DataRestoreNeeded),
        AdminError::Conflict(unfinished_message.into())
    );

    let rollback = store.pending_rollback().await?;
    Ok(admin_api::recovery::restore::ensure_chosen(
        rollback.as_ref(),
        request.choice,
    )?)
}

/// Lets a server end the pause. The separate roles have no route for that, so the command then
/// takes the same steps itself.
async fn send(store: &StoreClient, request: Resume) -> Result<Resumed, AdminError> {
    let invalid = |error| AdminError::Invalid(format!("the message of a resume: {error}"));
    let body = Bytes::from(serde_json::to_vec(&request).map_err(invalid)?);
    match store.0.forward(&RESUME, "", body).await {
        Err(AdminError::NotFound(_)) => recovery::resume(&store.0, request).await,
        response => serde_json::from_slice(&response?).map_err(invalid),
    }
}

/// Lets the store compare its disks with its metadata if a restore holds its deletes. Returns the
/// number of files that the metadata does not know.
async fn count_orphans(store: &StoreClient, show_progress: &dyn Fn(String)) -> Result<u64> {
    let cause = store.0.fetch(&HOLD).await?.hold_cause();
    if !cause.is_some_and(|cause| cause.is_point_restore()) {
        return Ok(0);
    }
    let mut report = store.0.fetch(&AUDIT_HOLD).await?;
    while report.state == InventoryCheckState::Running {
        show_progress(format!(
            "comparing the disks: {} of {} chunks",
            report.chunks_done, report.chunks
        ));
        tokio::time::sleep(POLL_INTERVAL).await;
        report = store.0.fetch(&HOLD).await?;
    }
    Ok(report.copies_unknown)
}
