//! Sends a store the chunks and stripes that its disks lack, for a *data restore*
//! ([`recovery::command::fill()`]). They are read from the backup's *target* in the order of its
//! *packs*, the files that contain them.
//!
//! A data restore can take days. Meanwhile the target can be disconnected, or pruning can move
//! chunks to other packs. So a chunk counts as lost only if it is still missing after the indexes
//! of the packs were read again, and the target is reachable.

mod progress;

use admin_api::AdminError;
use admin_api::recovery::offsite::{
    MissingUnit, ORDER_ROUTE, OperatorRequest, Page, SpaceNeeded, decode, encode,
};
use anyhow::{Result, bail};
use async_trait::async_trait;
use client::backups::StoreClient;
use domain::ChunkId;
use domain::stripe::Unit;
use futures_util::{StreamExt, TryStreamExt, stream};
use recovery::{DataRestoreReport, DataSource};
use tokio::time::Instant;

use crate::index::ChunkLocation;
use crate::packs::{BATCH_LIMITS, Packs, split_into_groups};
use crate::repository::Repository;
use crate::restore::ensure_packs_present;

/// Number of concurrent requests to the store.
const CONCURRENT_REQUESTS: usize = 6;

/// Maximum number of passes, each of which reads the indexes again. A target is pruned only once a
/// day, and each pass sends only what the previous pass has missed, so three passes are usually
/// enough.
const MAX_PASSES: u32 = 10;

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

#[async_trait(?Send)]
impl DataSource for Repository {
    fn cluster_id(&self) -> String {
        self.key.cluster_id.clone()
    }

    /// Sends chunks and stripes until the store lacks nothing, or until a repeated pass finds
    /// nothing more in a reachable target.
    async fn send_missing(
        &self,
        store: &StoreClient,
        report: &mut DataRestoreReport,
    ) -> Result<()> {
        for pass in 0..MAX_PASSES {
            let packs = self.packs().await?;
            let sent_before = report.sent_units;
            send_once(&packs, store, report).await?;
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
}

/// Makes one pass, which sends everything that the store lacks and these packs have.
async fn send_once(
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
        let show_progress = |text: &str| context.show_progress(text);
        recovery::command::ensure_free_space(store, space, &show_progress).await?;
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

fn files(unit: &MissingUnit) -> &[ChunkId] {
    match &unit.unit.1 {
        Unit::Chunk(id) => std::slice::from_ref(id),
        Unit::Stripe(_) => &unit.shards,
    }
}

fn data_bytes((first, unit): &(ChunkLocation, MissingUnit)) -> u64 {
    u64::from(first.length) * files(unit).len() as u64
}
