//! The steps of a run of `kvfs backup`, which copies the store to another site: setting the pin,
//! listing the chunks, and reading them.
//!
//! The *pin* is a log index. Chunks that become garbage after it are kept until the run ends. A
//! complete run adds a *restore point*, a moment to which the store can be restored.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use admin_api::AdminError;
use admin_api::recovery::offsite::{
    BATCH_BYTES, BATCH_CHUNKS, BackupRequest, Chunk, ChunkReadResult, Expectations, Page,
    PinnedState, StoreInfo, encode,
};
use api::chunk_store::fetch::FETCH_WITHIN;
use api::frames;
use bootstrap::BackupKey;
use bytes::Bytes;
use consensus::Snapshot;
use domain::change::Change;
use domain::config::NAMED_KEYS;
use domain::layout::Layout;
use domain::record::UnitRow;
use domain::stripe::{ClassUnit, Unit};
use domain::view::Health;
use domain::{ChunkId, ClassId};
use futures_util::{StreamExt, stream};
use meta::offsite::{BackupRegistration, OffsiteChange, Pin, Report};
use meta::{Command, Table, Tables, backups, query};
use tokio::time::timeout;

use super::scan;
use crate::backups::dependencies::RestoreSecrets;
use crate::backups::{lists, node_backups};
use crate::core::Core;
use crate::core::refusals::RUN_ENDED_MESSAGE;
use crate::lease::change_under_lease;
use crate::repair::copy::{first_source, order_for};
use crate::verify::verify;

/// Number of chunks that one request reads at the same time.
const CONCURRENT_READS: usize = 8;

/// Maximum number of records that a [`RecordFinder`] reads ahead.
const MAX_READ_AHEAD: usize = 128;

/// Maximum number of characters of a reported problem.
const MAX_PROBLEM_CHARS: usize = 400;

type Outcome<T> = Result<T, AdminError>;

/// The records from which a chunk can be read.
type Records = Arc<[(ClassUnit, UnitRow)]>;

/// Finds the records of the chunks in one request.
///
/// The client asks in the order of [`list`]. So a shard is usually in the same stripe as the
/// previous one, or in the next stripe. Trying these first replaces a random lookup in the table of
/// the shards by a sequential read.
#[derive(Default)]
struct RecordFinder {
    last: Option<Records>,
    /// The records that follow `last`.
    read_ahead: VecDeque<(ClassUnit, UnitRow)>,
    /// Number of right guesses in a row. No more than that are read ahead, so that a request for
    /// scattered chunks wastes little.
    consecutive_hits: usize,
}

impl RecordFinder {
    fn find(&mut self, tables: &dyn Tables, chunk: Chunk) -> Outcome<Records> {
        // A record without a margin may be unreadable, while another one has the same bytes.
        let has_chunk = |row: &UnitRow| {
            row.chunk_health.margin > 0
                && row.file_bytes == chunk.length
                && row.files.iter().any(|file| file.id == chunk.id)
        };
        if let Some(last) = &self.last
            && let [(at, row)] = &last[..]
        {
            if has_chunk(row) {
                return Ok(last.clone());
            }
            if self.read_ahead.is_empty() && row.scheme.is_some() {
                let after = query::unit_position(*at);
                let count = self.consecutive_hits.clamp(1, MAX_READ_AHEAD);
                let page = query::unit_page(tables, Some(&after[..]), count)?;
                self.read_ahead.extend(page.rows);
            }
        }
        let records: Records = if let Some(next) = self
            .read_ahead
            .pop_front()
            .filter(|(_, row)| has_chunk(row))
        {
            self.consecutive_hits += 1;
            Arc::new([next])
        } else {
            self.consecutive_hits = 0;
            self.read_ahead.clear();
            records_with(tables, chunk)?.into()
        };
        self.last = Some(records.clone());
        Ok(records)
    }
}

/// Serves a request of the backup client whose token has this hash.
pub(super) async fn serve(core: &Core, token_hash: &str, request: BackupRequest) -> Outcome<Bytes> {
    let tables = core.read().await?;
    let (name, site) = find_site(&tables, token_hash)?;
    let step = match request {
        BackupRequest::Describe => return Ok(encode(&describe(core, &tables, name, &site)?, &[])),
        BackupRequest::Begin(backup_run) => {
            describe(core, &tables, name.clone(), &site)?;
            // The metadata backup is made between the two counts. Fetches lower the number
            // meanwhile, and imports raise it.
            let before = count_remote_bodies(&tables)?;
            drop(tables);
            let pinned = begin(core, name, token_hash, backup_run).await?;
            let remote = before.max(count_remote_bodies(&core.read().await?)?);
            return Ok(encode(&pinned, &[encode(&remote, &[])]));
        }
        BackupRequest::List {
            backup_run,
            since_backup_run: since,
            after,
        } => {
            let previous_pin = site
                .last_complete_run
                .filter(|last| Some(last.backup_run) == since);
            let page = list(&tables, intact_pin(&site, backup_run)?, previous_pin, after).await?;
            return Ok(encode(&page, &[]));
        }
        BackupRequest::Read(chunks) => return read_all(core, tables, chunks).await,
        BackupRequest::Expectations => {
            let expectations = Expectations {
                key_digest: ChunkId::of(backup_key(core, &tables)?.to_hex().as_bytes()),
                target: meta::offsite::targets(&tables)?.remove(&name),
                level: query::level(&tables)?,
            };
            return Ok(encode(&expectations, &[]));
        }
        BackupRequest::RecordTarget(record) => OffsiteChange::RecordTarget(record),
        BackupRequest::Renew(backup_run) => OffsiteChange::Renew(backup_run),
        BackupRequest::End {
            backup_run,
            is_complete,
        } => OffsiteChange::End {
            backup_run,
            is_complete,
        },
        BackupRequest::Report {
            check_age_ms,
            problem,
            is_continuous,
        } => OffsiteChange::Report(Report {
            checked_ms: check_age_ms.and_then(|age| core.clock.wall_ms().checked_sub(age)),
            problem: problem.map(|text| text.chars().take(MAX_PROBLEM_CHARS).collect()),
            is_continuous,
        }),
    };
    drop(tables);
    core.decide(Command::Offsite { name, step }).await?;
    Ok(encode(&(), &[]))
}

/// Returns the key of the metadata backups, or the reason why no restore point can be made.
pub(super) fn backup_key(core: &Core, tables: &dyn Tables) -> Outcome<BackupKey> {
    if core.settings.node_backups_every.is_zero() {
        let why = "KVFS_NODE_BACKUPS is 0s, so the store has no backups of its metadata to send; \
            remove that setting, and restart the servers";
        return Err(AdminError::Conflict(why.into()));
    }
    let why = "a restore needs the cluster secret. Save the output of `kvfs cluster secret` at \
        another site, and then run `kvfs cluster secret --confirm`";
    let key = RestoreSecrets::read(core, tables)?.key;
    key.ok_or_else(|| AdminError::Conflict(why.into()))
}

fn find_site(tables: &dyn Tables, token_hash: &str) -> Outcome<(String, BackupRegistration)> {
    let mut sites = meta::offsite::row(tables)?.backups.into_iter();
    let why = "this store does not know the key file: `kvfs backup add NAME` prints a new one";
    sites
        .find(|(_, site)| site.token_hash == token_hash)
        .ok_or_else(|| AdminError::Refused(why.into()))
}

fn describe(
    core: &Core,
    tables: &dyn Tables,
    name: String,
    site: &BackupRegistration,
) -> Outcome<StoreInfo> {
    if backup_key(core, tables)?.id() != site.key_id {
        return Err(AdminError::Conflict(format!(
            "the cluster secret has changed. Run `kvfs backup remove {name}` and `kvfs backup add \
             {name} > new.key`, and then run `kvfs backup run` once with both key files: --key \
             new.key --key OLD"
        )));
    }
    if meta::offsite::row(tables)?.needs_data_restore {
        return Err(AdminError::Conflict(
            "the store is being restored, and cannot be backed up until its data is back; `kvfs \
             status` there has the next step"
                .into(),
        ));
    }
    // A fetch is no change by a user. But the source of a move may soon lose the fetched bytes, so
    // the backup needs them just as soon.
    let moves = meta::moving::all(tables)?;
    let fetched: u64 = moves.iter().map(|(_, row)| row.fetched.count).sum();
    let changes = core.last_user_change.load(Ordering::Relaxed) + fetched;
    Ok(StoreInfo {
        cluster_id: query::cluster(tables)?.map_or(0, |row| row.cluster_id),
        name,
        has_begun_a_run: site.has_begun_a_run,
        revision: (core.term()?, changes),
    })
}

/// Returns the number of contents whose bytes are only in the store from which they move in.
fn count_remote_bodies(tables: &dyn Tables) -> Outcome<u64> {
    let moves = meta::moving::all(tables)?;
    Ok(moves.iter().map(|(_, row)| row.remote.count).sum())
}

fn intact_pin(site: &BackupRegistration, backup_run: u64) -> Outcome<Pin> {
    let why = match site.pin.filter(|pin| pin.backup_run == backup_run) {
        Some(pin) if !pin.is_broken => return Ok(pin),
        Some(_) => {
            "the store has deleted garbage that this backup run may need, because it is nearly \
             full or somebody ran `kvfs gc`; run the backup again"
        }
        None => RUN_ENDED_MESSAGE,
    };
    Err(AdminError::Unavailable(why.into()))
}

/// Starts a backup run by setting its pin. Returns a backup of the metadata that is at least as new
/// as the pinned log index.
async fn begin(
    core: &Core,
    name: String,
    token_hash: &str,
    backup_run: u64,
) -> Outcome<PinnedState> {
    let step = OffsiteChange::Begin(backup_run);
    core.decide(Command::Offsite { name, step }).await?;
    node_backups::flush(core).await?;

    let tables = core.read().await?;
    let pin = intact_pin(&find_site(&tables, token_hash)?.1, backup_run)?;
    let cluster_id = query::cluster(&tables)?.map_or(0, |row| row.cluster_id);
    let newest = backups::newest_confirmed(&tables)?;
    let backup = newest
        .map(|row| lists::backup_ref(&tables, cluster_id, row))
        .transpose()?;
    let Some(backup) = backup.filter(|backup| backup.state_after_replay().index >= pin.index)
    else {
        let why = "the store cannot back up its metadata right now; see `kvfs status` there";
        return Err(AdminError::Unavailable(why.into()));
    };
    Ok(PinnedState {
        log: backup.log.clone(),
        backup,
        objects: tables.count(Table::Objects)?,
        master_key_digest: master_key_digest(&tables)?,
    })
}

/// Returns a digest that changes with the master key, which encrypts (*wraps*) the KMS keys. A new
/// master key wraps all KMS keys again, so it is enough to hash the oldest wrapped key.
fn master_key_digest(tables: &dyn Tables) -> Outcome<Option<String>> {
    let mut rows = query::plain_config(tables)?;
    rows.retain(|(path, _)| path.starts_with(NAMED_KEYS));
    rows.sort_by_key(|(_, row)| row.created_ms);
    Ok(rows.iter().find_map(|(_, row)| {
        let document: serde_json::Value = serde_json::from_slice(&row.value.document).ok()?;
        let wrapped = document["wrapped"].as_str()?;
        Some(ChunkId::of(wrapped.as_bytes()).to_hex()[..16].into())
    }))
}

/// Returns a page of the chunks that the pinned state needs. Skips records that have not changed
/// since the `previous_pin` backup run began, because that run has already listed them.
async fn list(
    tables: &Snapshot,
    pin: Pin,
    previous_pin: Option<Pin>,
    after: Vec<u8>,
) -> Outcome<Page<Chunk>> {
    let since = previous_pin.map_or(0, |previous_pin| previous_pin.index);
    let add = |_, row: UnitRow, chunks: &mut Vec<Chunk>| {
        if pin.covers(&row) && row.replicas_changed_at.index() >= since {
            let length = row.file_bytes;
            let data = row.files.iter().take(row.data());
            chunks.extend(data.map(|file| Chunk {
                id: file.id,
                length,
            }));
        }
    };
    Ok(scan::page_since(tables, since, after, add).await?)
}

async fn read_all(core: &Core, tables: Snapshot, chunks: Vec<Chunk>) -> Outcome<Bytes> {
    let bytes: u64 = chunks.iter().map(|chunk| u64::from(chunk.length)).sum();
    if chunks.len() > BATCH_CHUNKS || (chunks.len() > 1 && bytes > BATCH_BYTES) {
        return Err(AdminError::Invalid("too many chunks in one request".into()));
    }
    let layout = core.layout(&tables)?;
    let seen = tables.index();
    let mut wanted = Vec::with_capacity(chunks.len());
    let mut search = RecordFinder::default();
    for chunk in chunks {
        wanted.push((chunk.id, search.find(&tables, chunk)?));
        tokio::task::consume_budget().await;
    }
    drop(tables);

    let layout = &*layout;
    let reads = stream::iter(wanted).map(|(id, records)| async move {
        for (_, row) in &*records {
            if let Some(bytes) = read(core, layout, row, id).await {
                return (ChunkReadResult::Sent, bytes);
            }
        }
        report_bad_copies(core, layout, &records, seen).await;
        let why = if records.is_empty() {
            ChunkReadResult::Deleted
        } else {
            ChunkReadResult::Unreadable
        };
        (why, Bytes::new())
    });
    let (found, data): (Vec<_>, Vec<_>) = reads.buffered(CONCURRENT_READS).unzip().await;
    Ok(encode(&found, &data))
}

/// Reports the copies that a backup run could not read, so that the status names the affected
/// objects.
async fn report_bad_copies(
    core: &Core,
    layout: &Layout,
    records: &[(ClassUnit, UnitRow)],
    seen: u64,
) {
    let view = core.view.get();
    let is_up = |_, node| {
        view.node(node)
            .is_some_and(|node| node.health == Health::Up)
    };
    let mut reports = Vec::new();
    for &((class, unit), ref row) in records {
        let copies = verify(core, row, layout, is_up).await.bad;
        if !copies.is_empty() {
            reports.push(Change::Report {
                class,
                unit,
                seen,
                copies,
            });
        }
    }
    // If the report fails, the next backup run reports the copies again.
    change_under_lease(core, reports).await.ok();
}

fn records_with(tables: &dyn Tables, chunk: Chunk) -> Outcome<Vec<(ClassUnit, UnitRow)>> {
    // Try the record of a plain chunk first, because the search for stripes takes one lookup for
    // each disk.
    let at = (ClassId::default(), Unit::Chunk(chunk.id));
    let plain_chunk_row = query::unit(tables, at)?.filter(|row| row.chunk_health.margin > 0);
    let mut rows = Vec::from_iter(plain_chunk_row.map(|row| (at, row)));
    if rows.is_empty() {
        rows.extend(query::records_with(tables, &chunk.id)?);
    }
    rows.retain(|(_, row)| row.file_bytes == chunk.length);
    Ok(rows)
}

/// Reads a chunk for the backup. The first replica is only checked against its CRC and not hashed,
/// because the backup client hashes the chunk anyway. If that read fails, tries the other replicas
/// or rebuilds the shard.
async fn read(core: &Core, layout: &Layout, row: &UnitRow, id: ChunkId) -> Option<Bytes> {
    let index = row.files.iter().position(|file| file.id == id)?;
    let file = &row.files[index];
    let first = first_source(file, &core.view.get(), layout);
    if let Some(first) = &first {
        let store = core.connect.connect_in_background(first);
        let read = if row.file_bytes as usize <= frames::MAX_CHUNK_BYTES {
            store.get_small(id, file.crc)
        } else {
            store.get(id, Some(file.crc))
        };
        if let Ok(Ok(bytes)) = timeout(FETCH_WITHIN, read).await {
            return Some(bytes);
        }
    }

    let mut order = order_for(row, index as u8, &core.view.get(), layout);
    if let Some(first) = first {
        let source = &mut order.files[index];
        source.counted.retain(|node| node.id != first.id);
        source.doubtful.push(first);
    }
    timeout(
        6 * FETCH_WITHIN,
        datapath::read_file(&*core.connect, &order, &core.settings.background_memory),
    )
    .await
    .ok()?
    .ok()
}
