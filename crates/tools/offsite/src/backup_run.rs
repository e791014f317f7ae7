//! A backup run, which adds one restore point to the backup target. Stored files call a run a
//! *round*.
//!
//! 1. The store *pins* its current state, which keeps it from deleting that state's chunks, and
//!    names a backup of its metadata.
//! 2. The store lists all chunks that this metadata backup may refer to.
//! 3. The chunks that the target lacks are fetched, verified, and written in *packs*, which are
//!    encrypted files with many chunks each.
//! 4. The chunk lists are written next, and the restore point last. So a point only refers to files
//!    that are already durable. A point can continue the lists of an earlier point, its *base*, and
//!    then lists only the additional chunks.
//!
//! A backup run can be killed at any step. The next run reuses the packs that the killed run has
//! written.
//!
//! A run can do without the index of the existing packs, whose cost grows with the target. It then
//! copies every chunk that the store lists as changed since the base, even if the target has it.
//! Pruning removes such duplicates. If the changes are large, the run ends with [`NeedsIndex`].

mod listing;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use admin_api::AdminError;
use admin_api::recovery::offsite::{
    BackupRequest, Chunk, ChunkReadResult, PULL_ROUTE, Page, encode,
};
use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use client::backups::StoreClient;
use domain::ChunkId;
use domain::backup::{BackupRef, encode_list};
use domain::chunking::MAX_CHUNK_BYTES;
use futures_util::{StreamExt, TryStreamExt, stream};
use platform::rate_limit::RateLimiter;
use serde::Serialize;
use tokio::time::Instant;

use self::listing::Listing;
use crate::format::{CheckRecord, FileName, MAX_PACKS_PER_LIST, Point};
use crate::packs::{BATCH_LIMITS, PACK_LIMITS, Packs, keep_verified, split_into_groups};
use crate::repository::Repository;
use crate::schedule;
use crate::target::TargetFull;

/// Number of packs in progress at once. One is written while the chunks of the other are fetched.
const PACKS_AT_ONCE: usize = 2;

/// Number of concurrent requests to the store for each pack.
const CONCURRENT_READS: usize = 4;

/// Number of ids in one chunk list, and number of chunk lists in one pack. Each list is itself
/// stored as a chunk.
const IDS_PER_LIST: usize = 1 << 15;
const LISTS_PER_PACK: usize = 8;

/// Maximum number of chunks in a backup run, far beyond the largest supported store.
const MAX_CHUNKS: usize = 1 << 30;

/// Interval between two renewals of the pin, while chunks arrive.
const RENEW_EVERY: Duration = Duration::from_secs(60);

/// A run without the index may copy this fraction of the target, or this many times
/// [`Context::buffer_bytes`](crate::Context::buffer_bytes) if that is more (usually 64 MiB). These
/// guesses limit the duplicates.
const UNINDEXED_DIVISOR: u64 = 1024;
const UNINDEXED_BUFFERS: u64 = 4;

/// The run has written nothing, and must be repeated with the index of all packs.
#[derive(Debug, thiserror::Error)]
#[error("this backup run needs the indexes of the packs")]
pub struct NeedsIndex;

/// The result of a backup run.
#[derive(Clone, Debug, Serialize)]
pub struct BackupRunReport {
    /// The new point.
    pub point: FileName,
    /// The time of the new point.
    pub time_ms: u64,
    /// Number of objects in the new point.
    pub objects: u64,
    /// Number of its contents that are only at the source of a move, and so not in the backup.
    pub remote_objects: u64,
    /// Bytes of the new packs.
    pub bytes: u64,
    /// Number of new packs.
    pub packs: usize,
    /// Number of chunks that the store could not read.
    #[serde(rename = "missing")]
    pub missing_chunks: u64,
    /// Whether the new point has an older metadata generation than the previous point. Each restore
    /// raises the generation, so this happens if the store was restored elsewhere and this run has
    /// reached the old servers.
    pub is_behind: bool,
    /// The time that the store has spent scanning its chunk records.
    #[serde(skip)]
    pub scan_duration: Duration,
}

#[derive(Clone, Copy)]
pub struct RunSettings {
    /// Limit for the download from the store, in bytes per second.
    pub rate: Option<u64>,
    pub keep_ms: Option<u64>,
    /// Whether the new packs may use the space that the target keeps in reserve for pruning.
    pub uses_reserve: bool,
    /// The id of the target, by which the store notices that one key file is used for two targets.
    pub target_id: u64,
    /// The feature level that a release must have to read the new point's metadata.
    pub level: u32,
}

/// A backup run in progress.
pub struct BackupRun<'a> {
    store: &'a StoreClient,
    pub id: u64,
    settings: RunSettings,
    started_at: Instant,
    limiter: RefCell<RateLimiter>,
    renewed_at: Cell<Instant>,
    has_deleted_chunks: Cell<bool>,
    /// The bytes that were fetched, that are to be fetched in all, and that are in new packs.
    fetched_bytes: Cell<u64>,
    total_bytes: Cell<u64>,
    written_bytes: Cell<u64>,
}

impl<'a> BackupRun<'a> {
    pub fn new(store: &'a StoreClient, id: u64, settings: RunSettings) -> Self {
        Self {
            store,
            id,
            settings,
            started_at: Instant::now(),
            limiter: RefCell::default(),
            renewed_at: Cell::new(Instant::now()),
            has_deleted_chunks: Cell::new(false),
            fetched_bytes: Cell::new(0),
            total_bytes: Cell::new(0),
            written_bytes: Cell::new(0),
        }
    }

    /// Adds a restore point. In the index of `packs`, the caller must have marked as needed exactly
    /// those chunks that `base` lists.
    pub async fn run(
        &self,
        repository: &mut Repository,
        packs: &mut Packs,
        base: Option<FileName>,
    ) -> Result<BackupRunReport> {
        let context = repository.context.clone();
        context.show_progress("waiting while the store backs up its metadata");
        let (pinned_state, remote_objects) = self.store.begin_run(self.id).await?;
        let time_ms = context.clock.wall_ms();
        let CheckRecord {
            calendar,
            calendar_changes,
            ..
        } = repository.next_check_record();
        let base = base.filter(|base| {
            let begun_ms = repository.points[&repository.chain(*base)[0]].time_ms;
            !schedule::begins_chain(begun_ms, time_ms, self.settings.keep_ms, calendar)
        });
        if base.is_none() {
            packs.index.clear_marks();
        }

        let started_at = Instant::now();
        let complete_base = base
            .map(|base| &repository.points[&base])
            .filter(|base| base.missing_chunks == 0);
        ensure!(packs.is_indexed || complete_base.is_some(), NeedsIndex);
        let listing = self
            .list(packs, complete_base.map(|base| base.backup_run))
            .await?;
        let scan_duration = started_at.elapsed();

        let point_number = repository.next_point_number();
        let old_pack_count = packs.all.len();
        let (missing, lists) = self.copy(packs, point_number, listing).await?;

        // The lock keeps `prune --now` from deleting packs between the following check and the
        // write of the new point.
        let _lock = repository.lock().await?;
        if !repository.is_current().await? || !packs.sample_exists().await? {
            let why = "the target was changed by another process, or unmounted, during the backup \
                run; check that it is mounted, and run the backup again";
            bail!(AdminError::Unavailable(why.into()));
        }

        let new_packs = &packs.all[old_pack_count..];
        let backup = BackupRef {
            log: pinned_state.log,
            ..pinned_state.backup
        };
        let point = Point {
            time_ms,
            cluster_id: repository.key.cluster_id.clone(),
            generation: backup.info.generation,
            index: backup.state_after_replay().index,
            objects: pinned_state.objects,
            remote_objects,
            missing_chunks: missing,
            key_id: context.keys[0].id(),
            master_key_digest: pinned_state
                .master_key_digest
                .map(|digest| digest.chars().take(16).collect()),
            backup_run: self.id,
            base,
            chunk_lists: lists,
            packs: new_packs
                .iter()
                .map(|pack| pack.name)
                .take(MAX_PACKS_PER_LIST)
                .collect(),
            last_check_record: repository.next_check_record_number() - 1,
            metadata_backup_hex: domain::id::hex(&encode_list(&[backup])),
            target_id: Some(self.settings.target_id),
            level: self.settings.level,
            calendar,
            calendar_changes,
            packs_checksum: Some(packs.checksum()),
        };
        let previous_point = repository.points.values().next_back();
        Ok(BackupRunReport {
            is_behind: previous_point
                .is_some_and(|previous_point| previous_point.generation > point.generation),
            point: repository.add_point(point).await?,
            time_ms,
            objects: pinned_state.objects,
            remote_objects,
            bytes: new_packs.iter().map(|pack| pack.size).sum(),
            packs: new_packs.len(),
            missing_chunks: missing,
            scan_duration,
        })
    }

    /// Asks the store for its chunks, and returns those that the base and its own bases do not
    /// list. If the pin has been lost, the store refuses all further pages, so an incomplete list
    /// cannot go unnoticed.
    async fn list(&self, packs: &Packs, since: Option<u64>) -> Result<Listing> {
        let context = &packs.files.context;
        let unindexed_bytes = (packs.total_bytes() / UNINDEXED_DIVISOR)
            .max(UNINDEXED_BUFFERS * context.buffer_bytes as u64);
        let mut listing = Listing::new(context.clone());
        let mut next = Some(Vec::new());
        while let Some(after) = next {
            context.show_progress(format!("listing: {} chunks", listing.count));
            let request = BackupRequest::List {
                backup_run: self.id,
                since_backup_run: since,
                after: after.clone(),
            };
            let page: Page<Chunk> = self.store.pull(&request).await?;
            let is_valid = page
                .items
                .iter()
                .all(|chunk| chunk.length <= MAX_CHUNK_BYTES)
                && page.next.as_ref().is_none_or(|next| *next > after)
                && listing.count < MAX_CHUNKS;
            ensure!(is_valid, "the store has sent an invalid list");
            for chunk in page.items {
                if !packs.index.is_needed(&chunk.id)? {
                    listing.push(chunk, !packs.has_usable_copy(&chunk.id)?);
                }
            }
            ensure!(
                packs.is_indexed || listing.bytes_to_fetch <= unindexed_bytes,
                NeedsIndex
            );
            self.renew().await?;
            next = page.next;
        }
        Ok(listing)
    }

    /// Writes the packs and the chunk lists. Returns the number of chunks that the store did not
    /// deliver intact, and the ids of the lists.
    async fn copy(
        &self,
        packs: &mut Packs,
        point_number: u64,
        mut listing: Listing,
    ) -> Result<(u64, Vec<String>)> {
        self.total_bytes.set(listing.bytes_to_fetch);
        let mut missing = 0;
        let mut lists = Vec::new();
        while let Some(chunks) = listing.pop()? {
            missing += self.fetch(packs, point_number, &chunks).await?;
            if self.has_deleted_chunks.get() {
                let why = "the store has deleted chunks that this backup run needs, because it is \
                    nearly full or somebody ran `kvfs gc`; run the backup again";
                bail!(AdminError::Unavailable(why.into()));
            }
            lists.extend(write_lists(packs, point_number, chunks).await?);
            self.renew().await?;
        }
        Ok((missing, lists))
    }

    /// Fetches the chunks that the target lacks, and writes them into packs. Returns the number of
    /// chunks that the store did not deliver intact.
    async fn fetch(&self, packs: &mut Packs, point_number: u64, chunks: &[Chunk]) -> Result<u64> {
        let chunk = |nth: &u32| chunks[*nth as usize];
        let length = |nth: &u32| u64::from(chunk(nth).length);
        let mut to_fetch = Vec::new();
        for nth in 0..chunks.len() as u32 {
            if !packs.has_usable_copy(&chunk(&nth).id)? {
                to_fetch.push(nth);
            }
        }
        let listed_bytes: u64 = to_fetch.iter().map(length).sum();
        to_fetch.sort_unstable_by_key(|nth| (chunk(nth).id, *nth));
        to_fetch.dedup_by_key(|nth| chunk(nth).id);
        // Return to the order of the store's list, which keeps the shards of a stripe together.
        to_fetch.sort_unstable();

        let files = &packs.files.clone();
        let repeated_bytes = listed_bytes - to_fetch.iter().map(length).sum::<u64>();
        let total = self.total_bytes.get().saturating_sub(repeated_bytes);
        self.total_bytes.set(total);
        let done = &self.fetched_bytes;
        let count_progress = |batch: &Vec<(ChunkId, Bytes)>| {
            done.update(|done| {
                done + batch
                    .iter()
                    .map(|(_, bytes)| bytes.len() as u64)
                    .sum::<u64>()
            });
            files
                .context
                .show_byte_progress("copying", done.get(), total);
        };
        let writes =
            stream::iter(split_into_groups(&to_fetch, PACK_LIMITS, length)).map(async |group| {
                let planned: Vec<_> = group.iter().map(chunk).collect();
                let batches =
                    split_into_groups(&planned, BATCH_LIMITS, |chunk| chunk.length.into());
                let batches = stream::iter(batches).map(|batch| self.read(batch));
                files
                    .write(
                        point_number,
                        &planned,
                        batches
                            .buffered(CONCURRENT_READS)
                            .inspect_ok(count_progress),
                    )
                    .await
            });
        let mut writes = writes.buffer_unordered(PACKS_AT_ONCE);
        let mut missing = to_fetch.len();
        while let Some(mut written) = writes.next().await {
            // If the target is full, report the space that the whole point needs, and not only that
            // for one pack.
            if let Err(error) = &mut written
                && let Some(TargetFull(bytes)) = error.downcast_mut()
            {
                *bytes = total.saturating_sub(self.written_bytes.get()).max(*bytes);
            }
            if let Some(written) = written? {
                missing -= written.chunks.len();
                self.written_bytes.update(|bytes| bytes + written.size);
                packs.add(written);
            }
        }
        Ok(missing as u64)
    }

    async fn read(&self, batch: &[Chunk]) -> Result<Vec<(ChunkId, Bytes)>> {
        if let Some(rate) = self.settings.rate {
            let bytes = batch.iter().map(|chunk| u64::from(chunk.length)).sum();
            let start_after =
                self.limiter
                    .borrow_mut()
                    .reserve(self.started_at.elapsed(), bytes, rate);
            tokio::time::sleep_until(self.started_at + start_after).await;
        }
        let request = encode(&BackupRequest::Read(batch.to_vec()), &[]);
        let (read_results, mut data): (Vec<ChunkReadResult>, _) =
            self.store.send_with_retries(&PULL_ROUTE, request).await?;
        self.has_deleted_chunks
            .update(|before| before || read_results.contains(&ChunkReadResult::Deleted));
        let sent = batch
            .iter()
            .zip(read_results)
            .filter(|(_, read_results)| *read_results == ChunkReadResult::Sent);
        let sent = sent.map(|(chunk, _)| {
            (
                chunk.id,
                data.split_to(data.len().min(chunk.length as usize)),
            )
        });
        let chunks = keep_verified(sent.collect()).await;
        self.renew().await?;
        Ok(chunks)
    }

    async fn renew(&self) -> Result<()> {
        if self.renewed_at.get().elapsed() >= RENEW_EVERY {
            self.renewed_at.set(Instant::now());
            self.store
                .send_with_retries::<()>(&PULL_ROUTE, encode(&BackupRequest::Renew(self.id), &[]))
                .await?;
        }
        Ok(())
    }
}

/// Stores the ids of those `chunks` that the target has as chunk lists, and marks these chunks as
/// needed in the index. Returns the ids of the lists.
async fn write_lists(
    packs: &mut Packs,
    point_number: u64,
    listed: Vec<Chunk>,
) -> Result<Vec<String>> {
    let mut chunks = Vec::new();
    for chunk in listed {
        if packs.has_usable_copy(&chunk.id)? && packs.index.mark_needed(&chunk.id)? {
            chunks.push(chunk);
        }
    }
    let mut ids = Vec::new();
    for pack_chunks in chunks.chunks(IDS_PER_LIST * LISTS_PER_PACK) {
        let mut planned = Vec::new();
        let mut lists = Vec::new();
        for list_chunks in pack_chunks.chunks(IDS_PER_LIST) {
            let list: Bytes = list_chunks
                .iter()
                .flat_map(|chunk| *chunk.id.as_bytes())
                .collect();
            let id = ChunkId::of(&list);
            planned.push(Chunk {
                id,
                length: list.len() as u32,
            });
            lists.push((id, list));
            ids.push(id.to_hex());
        }
        if let Some(written) = packs
            .files
            .write(point_number, &planned, stream::iter([Ok(lists)]))
            .await?
        {
            packs.add(written);
        }
    }
    Ok(ids)
}
