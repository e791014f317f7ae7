//! The *data restore*, which is `kvfs backup fill` and the phase `Filling` of a restore. It sends a
//! store the chunks and stripes that its disks lack, and has the disks compared with the metadata.
//! A restored store is not ready until its data restore has finished.

mod space;

use std::time::Duration;

use admin_api::AdminError;
use admin_api::endpoints::{HOLD, STATUS};
use admin_api::recovery::meta_admin::{InventoryCheckState, InventoryReport};
use admin_api::recovery::offsite::{ORDER_ROUTE, OperatorRequest, encode};
use admin_api::repair::Reason;
use admin_api::status::ClusterStatus;
use admin_api::status::warning::WarningCode;
use anyhow::{Result, bail};
use client::backups::{StoreClient, with_retries};
use domain::member::DiskNames;
use domain::view::Health;
use tokio::time::Instant;

pub use self::space::ensure_free_space;
use super::hold::{self, Accepted, Releaser};
use crate::{DataRestoreReport, DataSource};

/// Maximum number of times that an interrupted comparison of the disks is started again.
const MAX_INTERRUPTIONS: u32 = 5;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time for which a store may be unavailable, or have no disk, while it starts.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Restores the data of a store from `backup`, and lets the store become ready. Without a backup,
/// as after the restore of a file, nothing is copied. Can be interrupted and repeated.
pub async fn fill(
    backup: Option<&dyn DataSource>,
    store: &StoreClient,
    show_progress: &dyn Fn(&str),
) -> Result<DataRestoreReport> {
    let status = wait_for_inventory_checks(store, show_progress).await?;
    if backup.is_some_and(|backup| backup.cluster_id() != status.cluster_id) {
        let why = "this store was not restored from this target: start the servers with empty \
            directories and KVFS_AWAIT_RESTORE=true, and run `kvfs cluster recover --from TARGET`";
        bail!(AdminError::Conflict(why.into()));
    }
    let has_warning = |code| status.warnings.iter().any(|warning| warning.code == code);
    let completes_restore = has_warning(WarningCode::DataRestoreNeeded);
    let own_hold = status
        .hold()
        .filter(|hold| Releaser::DataRestore.may_end(&hold.cause));
    let mut report = DataRestoreReport {
        completes_restore,
        restore: own_hold
            .as_ref()
            .filter(|_| completes_restore)
            .map(|hold| hold.describe(&DiskNames::default())),
        is_paused: completes_restore || has_warning(WarningCode::RulesPaused),
        ..DataRestoreReport::default()
    };

    if let Some(backup) = backup {
        backup.send_missing(store, &mut report).await?;
    }
    if completes_restore || own_hold.is_some() {
        verify_disks(backup, store, show_progress, &mut report).await?;
    }
    if completes_restore {
        let restored = encode(&OperatorRequest::DataRestored, &[]);
        store
            .send_with_retries::<()>(&ORDER_ROUTE, restored)
            .await?;
    }
    if own_hold.is_some() {
        report.hold = release_if_harmless(store).await?;
    }
    report.disks_down = disks_down(store).await?;
    Ok(report)
}

/// Ends the hold of a restore into a stopped coordinator, unless objects are lost, or the disks
/// have chunks that were written after the restore point. Returns the reason if the hold stays.
async fn release_if_harmless(store: &StoreClient) -> Result<Option<String>> {
    // The data restore may have taken days, so the store can have another hold by now.
    let inventory = store.fetch_with_retries(&HOLD).await?;
    if !Releaser::DataRestore.may_end_hold_in(&inventory) {
        return Ok(inventory.hold);
    }
    let nothing = Accepted::by_force(false);
    let release = || hold::release(&store.0, Releaser::DataRestore, &inventory, nothing);
    let why = match with_retries(release).await {
        Ok(_) => return Ok(None),
        Err(AdminError::Conflict(why)) => why,
        Err(error) => return Err(error.into()),
    };

    // The advice in `why` is meant for users of `kvfs meta release-hold`, so prefer the bare
    // finding.
    let inventory = store.fetch_with_retries(&HOLD).await?;
    let objection = inventory.objection().filter(|_| inventory.is_current());
    let why = objection.map_or(why, |found| found.to_string());
    // An attempt whose response was lost may have ended the hold.
    Ok(inventory.hold.is_some().then_some(why))
}

async fn disks_down(store: &StoreClient) -> Result<Vec<String>> {
    let mut nodes = store.fetch_with_retries(&STATUS).await?.nodes;
    nodes.retain(|node| node.health == Health::Down || node.lost);
    Ok(nodes
        .into_iter()
        .map(|node| node.disk.unwrap_or(node.addr))
        .collect())
}

/// Waits until the store has compared each disk with its metadata, so that the metadata reflects
/// what the disks really have.
async fn wait_for_inventory_checks(
    store: &StoreClient,
    show_progress: &dyn Fn(&str),
) -> Result<ClusterStatus> {
    let started_at = Instant::now();
    // The comparison can take hours, so an outage counts from the last response.
    let mut last_response_at = started_at;
    loop {
        let is_within_timeout = started_at.elapsed() < START_TIMEOUT;
        match store.0.fetch(&STATUS).await {
            Err(AdminError::Unavailable(why)) if last_response_at.elapsed() < START_TIMEOUT => {
                show_progress(&format!("waiting for the store: {why}"))
            }
            Err(error) => return Err(error.into()),
            Ok(status) => {
                last_response_at = Instant::now();
                let any_node_is = |health| status.nodes.iter().any(|node| node.health == health);
                let is_new =
                    |node: &admin_api::status::NodeInfo| node.incarnation.is_none() && !node.lost;
                let is_starting = !any_node_is(Health::Up)
                    || any_node_is(Health::Suspect)
                    || status.nodes.iter().any(is_new);
                let reasons = &status.data.reason_codes;
                let is_checking_inventory = reasons.contains(&Reason::InventoryUnchecked)
                    && !reasons.contains(&Reason::InventoryCheckFailed);
                if !(is_checking_inventory || (is_starting && is_within_timeout)) {
                    return Ok(status);
                }
                show_progress("waiting until the store has looked at its disks");
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Runs a new comparison of the disks with the metadata. The result of one that is already running
/// may be from before the last chunks were sent.
async fn compare_disks_anew(
    store: &StoreClient,
    show_progress: &dyn Fn(&str),
) -> Result<InventoryReport> {
    hold::wait_for_comparison(store, show_progress).await?;
    Ok(hold::compare_disks(store, show_progress).await?)
}

/// Lets the store compare its disks with its records, and sends whatever that finds missing.
async fn verify_disks(
    backup: Option<&dyn DataSource>,
    store: &StoreClient,
    show_progress: &dyn Fn(&str),
    report: &mut DataRestoreReport,
) -> Result<()> {
    let mut first_result_at: Option<Instant> = None;
    let mut interruptions = 0;
    let inventory = loop {
        let inventory = compare_disks_anew(store, show_progress).await?;
        // An election ends the comparison without a result.
        let is_interrupted = inventory.state != InventoryCheckState::Done;
        interruptions += u32::from(is_interrupted);
        let is_starting = inventory.silent_nodes.len() > disks_down(store).await?.len();
        let sent_before = report.sent_units;
        if let Some(backup) = backup.filter(|_| inventory.chunks_lost + inventory.chunks_unseen > 0)
        {
            // This may have been the first comparison of some disk with the metadata, and may have
            // revealed more missing chunks. So send those too.
            backup.send_missing(store, report).await?;
        }
        // Count from the first result, because one comparison can take longer than the timeout.
        let waited = first_result_at.get_or_insert_with(Instant::now).elapsed();
        let may_change = is_starting && waited < START_TIMEOUT;
        let needs_result = is_interrupted && interruptions <= MAX_INTERRUPTIONS;
        if report.sent_units == sent_before && !may_change && !needs_result {
            break inventory;
        }
        tokio::time::sleep(10 * POLL_INTERVAL).await;
    };
    if inventory.state == InventoryCheckState::Done {
        report.has_lost_objects = inventory.objects_hurt + inventory.chunks_unseen > 0;
    }
    if backup.is_none() {
        report.missing_units = inventory.chunks_lost;
    }
    Ok(())
}
