//! The data restore, which is `kvfs backup fill` and the last step of `kvfs cluster recover
//! --from`: sends a store the chunks and stripes that its disks lack. They are read from the
//! backup's *target* in the order of its *packs*, the files that contain them.
//!
//! A data restore can take days. Meanwhile the target can be disconnected, or pruning can move
//! chunks to other packs. So a chunk counts as lost only if it is still missing after the indexes
//! of the packs were read again, and the target is reachable. A restored store does not report
//! readiness until its data restore has finished.

mod progress;
mod space;

use std::time::Duration;

use admin_api::AdminError;
use admin_api::endpoints::requests::Force;
use admin_api::endpoints::{AUDIT_HOLD, HOLD, RELEASE_HOLD, STATUS};
use admin_api::recovery::meta_admin::{InventoryCheckState, InventoryReport};
use admin_api::recovery::offsite::{
    MissingUnit, ORDER_ROUTE, OperatorRequest, Page, SpaceNeeded, decode, encode,
};
use admin_api::repair::Reason;
use admin_api::status::ClusterStatus;
use admin_api::status::warning::WarningCode;
use anyhow::{Result, bail};
use domain::ChunkId;
use domain::hold::HoldCause;
use domain::member::DiskNames;
use domain::stripe::Unit;
use domain::view::Health;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use tokio::time::Instant;

use crate::context::Context;
use crate::index::ChunkLocation;
use crate::packs::{BATCH_LIMITS, Packs, split_into_groups};
use crate::repository::Repository;
use crate::restore::ensure_packs_present;
use crate::store_client::{StoreClient, with_retries};

/// Number of concurrent requests to the store.
const CONCURRENT_REQUESTS: usize = 6;

/// Maximum number of times that an interrupted comparison of the disks is started again.
const MAX_INTERRUPTIONS: u32 = 5;

/// Maximum number of passes, each of which reads the indexes again. A target is pruned only once a
/// day, and each pass sends only what the previous pass has missed, so three passes are usually
/// enough.
const MAX_PASSES: u32 = 10;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time for which a store may be unavailable, or have no disk, while it starts.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of a data restore.
#[derive(Clone, Debug, Default, Serialize)]
pub struct DataRestoreReport {
    /// Number of chunks and stripes that were sent.
    #[serde(rename = "sent")]
    pub sent_units: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Number of chunks and stripes that neither the disks nor the target have.
    #[serde(rename = "lacking")]
    pub missing_units: u64,
    /// Whether any object needs the lacking chunks and stripes. If not, they belong to old backups
    /// of the metadata.
    pub has_lost_objects: bool,
    /// The disks that are down or lost. They may include disks that were removed after the restore
    /// point, because the restored metadata still lists them.
    pub disks_down: Vec<String>,
    /// Why the store still blocks all deletes on its disks, if it does. A restore sets such a
    /// *hold*.
    pub hold: Option<String>,
    /// Whether notifications and lifecycle rules are paused since a restore.
    pub is_paused: bool,
    /// Whether the store was waiting for its data after a restore of its metadata.
    pub completes_restore: bool,
    /// The store's description of that restore, which names the time of its restore point.
    pub restore: Option<String>,
}

/// The chunks and stripes that a store lacks.
#[derive(Default)]
struct MissingUnits {
    /// The chunks and stripes that the target has, each with the location of its first chunk.
    available: Vec<(ChunkLocation, MissingUnit)>,
    /// Where the store's list continues, if not all of it fits into memory.
    next: Option<Vec<u8>>,
    /// The bytes of `available`.
    bytes: u64,
    /// The disk space that `available` needs.
    space: SpaceNeeded,
    /// The number of all missing chunks and stripes, whether or not the target has them.
    count: u64,
}

/// Restores the data of a store, and lets the store become ready. Can be interrupted and repeated.
pub async fn restore_data(
    repository: &Repository,
    store: &StoreClient,
) -> Result<DataRestoreReport> {
    let context = &repository.context;
    let status = wait_for_inventory_checks(context, store).await?;
    if status.cluster_id != repository.key.cluster_id {
        let why = "this store was not restored from this target: start the servers with empty \
            directories and KVFS_AWAIT_RESTORE=true, and run `kvfs cluster recover --from TARGET`";
        bail!(AdminError::Conflict(why.into()));
    }
    let has_warning = |code| status.warnings.iter().any(|warning| warning.code == code);
    let completes_restore = has_warning(WarningCode::DataRestoreNeeded);
    // End a hold on deletes only if a restore into a stopped coordinator has set it. The hold of a
    // restore into running servers lasts until `kvfs cluster resume`, and any other hold has an
    // unknown reason.
    let offline_restore_hold = status
        .hold()
        .filter(|hold| matches!(hold.cause, HoldCause::BackupRestore { .. }));
    let mut report = DataRestoreReport {
        completes_restore,
        restore: offline_restore_hold
            .as_ref()
            .filter(|_| completes_restore)
            .map(|hold| hold.describe(&DiskNames::default())),
        is_paused: completes_restore || has_warning(WarningCode::RulesPaused),
        ..DataRestoreReport::default()
    };

    send_all(repository, store, &mut report).await?;
    if completes_restore || offline_restore_hold.is_some() {
        verify_disks(repository, store, &mut report).await?;
    }
    if completes_restore {
        store
            .send_with_retries::<()>(&ORDER_ROUTE, encode(&OperatorRequest::DataRestored, &[]))
            .await?;
    }
    if offline_restore_hold.is_some() {
        // The store refuses to end the hold if objects are lost, or if its disks have chunks that
        // were written after the restore point.
        let unforced = &Force::from(false);
        match with_retries(|| store.0.query(&RELEASE_HOLD, unforced)).await {
            Err(AdminError::Conflict(why)) => {
                // The advice in `why` is meant for users of `kvfs meta release-hold`, so prefer the
                // bare finding.
                let inventory = store.fetch_with_retries(&HOLD).await?;
                let objection = inventory.objection().filter(|_| inventory.is_current());
                let why = objection.map_or(why, |found| found.to_string());
                // An attempt whose response was lost may have ended the hold.
                report.hold = inventory.hold.is_some().then_some(why);
            }
            released => drop(released?),
        }
    }
    report.disks_down = disks_down(store).await?;
    Ok(report)
}

/// Sends chunks and stripes until the store lacks nothing, or until a repeated pass finds nothing
/// more in a reachable target.
async fn send_all(
    repository: &Repository,
    store: &StoreClient,
    report: &mut DataRestoreReport,
) -> Result<()> {
    for pass in 0..MAX_PASSES {
        let packs = repository.packs().await?;
        let sent_before = report.sent_units;
        send_missing(&packs, store, report).await?;
        if report.missing_units == 0 {
            return Ok(());
        }
        if pass > 0 && report.sent_units == sent_before {
            return ensure_packs_present(&packs).await;
        }
    }
    bail!(AdminError::Unavailable(
        "the target or the disks of the store keep changing; run the command again".into()
    ))
}

/// Makes one pass, which sends everything that the store lacks and these packs have.
async fn send_missing(
    packs: &Packs,
    store: &StoreClient,
    report: &mut DataRestoreReport,
) -> Result<()> {
    let context = &packs.files.context;
    let mut missing = list_missing(packs, store, Vec::new()).await?;
    let mut total = missing.bytes;
    let mut space = missing.space;
    let mut count = missing.count;
    let mut next = missing.next.clone();
    while let Some(after) = next {
        let next_part = list_missing(packs, store, after).await?;
        total += next_part.bytes;
        space += next_part.space;
        count += next_part.count;
        next = next_part.next;
        context.show_progress(format!(
            "listing: the store lacks {count} chunks and stripes"
        ));
    }
    // A restored store is of no use until it has everything, so fail now if the data cannot fit,
    // instead of after hours of work. A store that has only lost disks skips this check, because
    // there each object that still fits is a gain.
    if report.completes_restore {
        space::ensure_free(context, store, space).await?;
    }

    let bytes_before = report.bytes;
    let started_at = Instant::now();
    report.missing_units = 0;
    loop {
        let MissingUnits {
            mut available,
            next,
            count,
            ..
        } = missing;
        available.sort_unstable_by_key(|(location, _)| *location);
        report.missing_units += count;
        let batches = stream::iter(split_into_groups(&available, BATCH_LIMITS, data_bytes));
        let mut sends = batches
            .map(|batch| send(packs, store, batch))
            .buffer_unordered(CONCURRENT_REQUESTS);
        while let Some((units, bytes)) = sends.try_next().await? {
            report.sent_units += units;
            report.missing_units -= units;
            report.bytes += bytes;
            let done = total.min(report.bytes - bytes_before);
            let bar = progress::bar(done, total, started_at.elapsed());
            context.show_progress(format!("filling: {bar}"));
        }
        let Some(after) = next else { break };
        missing = list_missing(packs, store, after).await?;
    }
    report.has_lost_objects = report.missing_units > 0;
    Ok(())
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
    context: &Context,
    store: &StoreClient,
) -> Result<ClusterStatus> {
    let started_at = Instant::now();
    // The comparison can take hours, so an outage counts from the last response.
    let mut last_response_at = started_at;
    loop {
        let is_within_timeout = started_at.elapsed() < START_TIMEOUT;
        match store.0.fetch(&STATUS).await {
            Err(AdminError::Unavailable(why)) if last_response_at.elapsed() < START_TIMEOUT => {
                context.show_progress(format!("waiting for the store: {why}"))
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
                context.show_progress("waiting until the store has looked at its disks");
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Lists what the store lacks after the position `after`, as far as it fits into memory.
async fn list_missing(packs: &Packs, store: &StoreClient, after: Vec<u8>) -> Result<MissingUnits> {
    // A stripe takes about four times the memory of an entry in the index.
    let limit = packs.files.context.chunks_in_memory() / 4;
    let mut missing = MissingUnits {
        next: Some(after),
        ..MissingUnits::default()
    };
    while missing.available.len() < limit
        && let Some(after) = missing.next.take()
    {
        let request = encode(&OperatorRequest::ListMissingUnits(after), &[]);
        let (page, rest): (Page<MissingUnit>, _) =
            store.send_with_retries(&ORDER_ROUTE, request).await?;
        let spaces: Vec<SpaceNeeded> = decode(&rest)?.0;
        missing.count += page.items.len() as u64;
        for (unit, space) in page.items.into_iter().zip(spaces) {
            if let Some(first) = files(&unit).first()
                && let Some(location) = packs.find(first)?
            {
                let located_unit = (location, unit);
                missing.bytes += data_bytes(&located_unit);
                missing.available.push(located_unit);
                missing.space += space;
            }
        }
        packs.files.context.show_progress(format!(
            "listing: the store lacks {} chunks and stripes",
            missing.count
        ));
        missing.next = page.next;
    }
    Ok(missing)
}

/// Sends the chunks and stripes of `batch` that can be read from the target. Returns their number
/// and bytes.
async fn send(
    packs: &Packs,
    store: &StoreClient,
    batch: &[(ChunkLocation, MissingUnit)],
) -> Result<(u64, u64)> {
    let ids = Vec::from_iter(batch.iter().flat_map(|(_, unit)| files(unit)).copied());
    let mut read = packs.read(&ids).await?.into_iter().peekable();
    let mut units = Vec::new();
    let mut data = Vec::new();
    for located_unit @ (_, unit) in batch {
        let unit_files = files(unit)
            .iter()
            .filter_map(|id| read.next_if(|chunk| chunk.0 == *id));
        let unit_files = Vec::from_iter(unit_files.map(|(_, bytes)| bytes));
        if unit_files.len() == files(unit).len() {
            units.push((unit.unit, data_bytes(located_unit).try_into()?));
            data.extend(unit_files);
        }
    }
    let sent = (
        units.len() as u64,
        data.iter().map(|bytes| bytes.len() as u64).sum(),
    );
    let message = encode(&OperatorRequest::StoreUnits(units), &data);
    drop(data);
    store
        .send_with_retries::<u64>(&ORDER_ROUTE, message)
        .await?;
    Ok(sent)
}

/// Lets the store compare its disks with its records, and returns the result.
async fn compare_disks(context: &Context, store: &StoreClient) -> Result<InventoryReport> {
    // The store would not start a comparison while an earlier one runs, whose result may be from
    // before the last chunks were sent.
    wait_for_comparison(context, store).await?;
    let started = store.fetch_with_retries(&AUDIT_HOLD).await?;
    let inventory = wait_for_comparison(context, store).await?;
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

async fn wait_for_comparison(context: &Context, store: &StoreClient) -> Result<InventoryReport> {
    let mut inventory = store.fetch_with_retries(&HOLD).await?;
    while inventory.state == InventoryCheckState::Running {
        context.show_progress(format!(
            "comparing the disks: {} of {} chunks",
            inventory.chunks_done, inventory.chunks
        ));
        tokio::time::sleep(POLL_INTERVAL).await;
        inventory = store.fetch_with_retries(&HOLD).await?;
    }
    Ok(inventory)
}

/// Lets the store compare its disks with its records, and sends whatever that finds missing.
async fn verify_disks(
    repository: &Repository,
    store: &StoreClient,
    report: &mut DataRestoreReport,
) -> Result<()> {
    let context = &repository.context;
    let mut first_result_at: Option<Instant> = None;
    let mut interruptions = 0;
    let inventory = loop {
        let inventory = compare_disks(context, store).await?;
        // An election ends the comparison without a result.
        let is_interrupted = inventory.state != InventoryCheckState::Done;
        interruptions += u32::from(is_interrupted);
        let is_starting = inventory.silent_nodes.len() > disks_down(store).await?.len();
        let sent_before = report.sent_units;
        if inventory.chunks_lost + inventory.chunks_unseen > 0 {
            // This may have been the first comparison of some disk with the metadata, and may have
            // revealed more missing chunks. So send those too.
            send_all(repository, store, report).await?;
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
    Ok(())
}

fn files(unit: &MissingUnit) -> &[ChunkId] {
    match &unit.unit.1 {
        Unit::Chunk(id) => std::slice::from_ref(id),
        Unit::Stripe(_) => &unit.shards,
    }
}

fn data_bytes((first, unit): &(ChunkLocation, MissingUnit)) -> u64 {
    u64::from(first.length) * files(unit).len() as u64
}
