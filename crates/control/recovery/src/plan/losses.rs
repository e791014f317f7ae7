//! Compares metadata with the disks and the cluster secret, to show what restoring it would lose.
//!
//! Only the names of chunk files are compared. It does not matter on which disk the metadata
//! expects a file, because after a restore, the leader checks all disks and records each copy where
//! it is found.
//!
//! The search reads the list of each disk once, and the tables in key order. So its time grows with
//! the number of files, and not with the number of disks.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use admin_api::recovery::offsite::SpaceNeeded;
use api::ChunkStore;
use bootstrap::seal::{Purpose, Sealer};
use domain::record::UnitRow;
use domain::{ChunkId, LogPosition};
use meta::{ClassUnit, StorageError, Table, Tables, holders, keys, query};

use crate::plan::locator::FileLocator;
use crate::plan::remote;
use crate::{Progress, Result};

/// Records that are read at once.
const PAGE_ROWS: usize = 1024;

/// Records whose files are looked for at once. With many, even a store with many disks asks each
/// disk about many files in one request.
const UNIT_PAGE_ROWS: usize = 4096;

const LISTING_PHASE: &str = "listing the chunks on the disks";

/// Maximum number of object names to report.
const MAX_NAMES: usize = 100;

/// Maximum number of unreadable chunks and stripes that are kept in memory: 34 MiB.
const MAX_UNREADABLE_UNITS: usize = 1 << 20;

/// The differences between metadata and the disks.
#[derive(Debug, PartialEq, Eq)]
pub struct Differences {
    /// The number of objects and versions that need a chunk or stripe which the disks cannot
    /// supply. The search stops at `MAX_UNREADABLE_UNITS` such chunks and stripes, so it can be too
    /// small.
    pub unreadable_objects: u64,
    /// Their first names.
    pub unreadable_names: Vec<String>,
    /// The number of chunks and shards on the disks that have no record. They were written later
    /// than the metadata, or by uploads that were interrupted.
    pub unknown_chunks: u64,
}

/// Compares the metadata with the disks. `backups` are the files of the metadata backups, which do
/// not count as unknown.
pub async fn compare(
    tables: &(dyn Tables + Sync),
    disks: &[Arc<dyn ChunkStore>],
    backups: &BTreeSet<ChunkId>,
    progress: &dyn Progress,
) -> Result<Differences> {
    let mut locator = FileLocator::new(disks);
    let mut unknown_chunks = 0;
    let classes = query::cluster(tables)?.map_or(0, |row| row.classes.len());
    for first_byte in 0..=u8::MAX {
        progress.set_progress(LISTING_PHASE, first_byte.into(), 256);
        let mut ids = locator.list(first_byte).await?;
        remove_recorded(tables, Table::Shards, &[first_byte], &mut ids).await?;
        for class in (0..=u8::MAX).take(classes) {
            remove_recorded(tables, Table::Chunks, &[class, first_byte], &mut ids).await?;
        }
        unknown_chunks += ids.iter().filter(|id| !backups.contains(*id)).count() as u64;
    }

    let mut lost_units = BTreeSet::new();
    let add = |unit_id: ClassUnit, _: &UnitRow, _: usize| {
        lost_units.insert(unit_id);
        lost_units.len() < MAX_UNREADABLE_UNITS
    };
    visit_unreadable(tables, &locator, progress, add).await?;
    drop(locator);
    let (unreadable_objects, unreadable_names) = objects_using_units(tables, &lost_units).await?;
    Ok(Differences {
        unreadable_objects,
        unreadable_names,
        unknown_chunks,
    })
}

/// Removes those of the sorted `ids` that the keys of `table` name. The keys begin with `prefix`,
/// whose last byte is the first byte of the id.
async fn remove_recorded(
    tables: &(dyn Tables + Sync),
    table: Table,
    prefix: &[u8],
    ids: &mut Vec<ChunkId>,
) -> Result<()> {
    let id_offset = prefix.len() - 1;
    let (mut from, to) = (prefix.to_vec(), keys::after_prefix(prefix));
    let mut remaining_ids = std::mem::take(ids).into_iter().peekable();
    while remaining_ids.peek().is_some() {
        let rows = tables.scan(table, &from, &to, PAGE_ROWS)?;
        for (key, _) in &rows {
            let recorded_id = key.get(id_offset..).and_then(<[u8]>::first_chunk::<32>);
            let damaged = || StorageError(format!("table {}: a key is damaged", table.name()));
            let recorded_id = ChunkId::from_bytes(*recorded_id.ok_or_else(damaged)?);
            while let Some(id) = remaining_ids.next_if(|id| *id <= recorded_id) {
                ids.extend((id != recorded_id).then_some(id));
            }
        }
        tokio::task::yield_now().await;
        match rows.last() {
            Some((last, _)) if rows.len() == PAGE_ROWS => {
                from = [last.as_slice(), &[0][..]].concat()
            }
            _ => break,
        }
    }
    ids.extend(remaining_ids);
    Ok(())
}

/// Returns the bytes of data that the disks cannot supply, and the space that a data restore needs
/// for them in a store with `disk_count` disks.
pub async fn missing_data(
    tables: &(dyn Tables + Sync),
    disks: &[Arc<dyn ChunkStore>],
    disk_count: usize,
    progress: &dyn Progress,
) -> Result<(u64, SpaceNeeded)> {
    let mut locator = FileLocator::new(disks);
    for first_byte in 0..=u8::MAX {
        progress.set_progress(LISTING_PHASE, first_byte.into(), 256);
        locator.list(first_byte).await?;
        tokio::task::yield_now().await;
    }

    let mut bytes = 0;
    let mut space = SpaceNeeded::default();
    let add = |_: ClassUnit, row: &UnitRow, present_files: usize| {
        bytes += row.data_bytes();
        space += SpaceNeeded::of(row, row.files.len() - present_files, disk_count);
        true
    };
    visit_unreadable(tables, &locator, progress, add).await?;
    Ok((bytes, space))
}

/// Calls `visit` with each used chunk and stripe that the disks cannot supply, and with the number
/// of its files that they have. Stops when `visit` returns `false`.
async fn visit_unreadable(
    tables: &(dyn Tables + Sync),
    locator: &FileLocator<'_>,
    progress: &dyn Progress,
    mut visit: impl FnMut(ClassUnit, &UnitRow, usize) -> bool + Send,
) -> Result<()> {
    let total = tables.count(Table::Chunks)? + tables.count(Table::Stripes)?;
    let mut done = 0;
    let mut after = None;
    loop {
        let mut page = query::unit_page(tables, after.as_deref(), UNIT_PAGE_ROWS)?;
        done += page.rows.len() as u64;
        progress.set_progress("looking for the chunks of all objects", done, total);
        page.rows.retain(|(_, row)| row.count > 0);
        let rows = Vec::from_iter(page.rows.iter().map(|(_, row)| row));
        let counts = locator.count_files(&rows).await?;
        for ((unit_id, row), present_files) in page.rows.iter().zip(counts) {
            if present_files < row.data() && !visit(*unit_id, row, present_files) {
                return Ok(());
            }
        }
        after = page.next;
        if after.is_none() {
            return Ok(());
        }
        tokio::task::yield_now().await;
    }
}

/// Returns the number of objects and versions that need one of these chunks and stripes, and the
/// first names.
pub async fn objects_using_units(
    tables: &(dyn Tables + Sync),
    lost_units: &BTreeSet<ClassUnit>,
) -> Result<(u64, Vec<String>)> {
    if lost_units.is_empty() {
        return Ok((0, Vec::new()));
    }
    find_objects(tables, |body| {
        Ok(query::units_of_body(tables, body)?
            .iter()
            .any(|unit| lost_units.contains(unit)))
    })
    .await
}

/// Returns the number and the first names of the objects in `replaced` that `chosen` has never had.
pub async fn later_objects(
    chosen: &consensus::Snapshot,
    replaced: &(dyn Tables + Sync),
) -> Result<(u64, Vec<String>)> {
    let mut last_index_by_generation = meta::ancestors(chosen)?;
    last_index_by_generation
        .extend(query::cluster(chosen)?.map(|cluster| (cluster.generation, chosen.index())));
    // The id of a body, the stored content of an object, is the log position that created it. So
    // the id shows whether the log of `chosen` ever included that creation, even if the body was
    // deleted later.
    find_objects(replaced, |body| {
        let is_in_generation = |(generation, last): (&u64, &u64)| {
            (first_index_of(*generation)..=*last).contains(&body.index())
        };
        Ok(!last_index_by_generation.iter().any(is_in_generation)
            && query::body(chosen, body)?.is_none())
    })
    .await
}

/// Returns the number and the first names of the objects that only the `dropped_tables` one of two
/// diverged logs has. Both logs use the same indexes, so one id can name two different bodies.
pub async fn objects_of_other_history(
    kept_tables: &(dyn Tables + Sync),
    dropped_tables: &(dyn Tables + Sync),
) -> Result<(u64, Vec<String>)> {
    find_objects(dropped_tables, |body| {
        if query::body(kept_tables, body)?.is_none_or(|row| row.uses == 0) {
            return Ok(true);
        }
        if let Some(is_same) = remote::has_same_content(kept_tables, dropped_tables, body)? {
            return Ok(!is_same);
        }
        Ok(query::units_of_body(kept_tables, body)? != query::units_of_body(dropped_tables, body)?)
    })
    .await
}

/// Returns the names of the keys and other secrets that `sealer` cannot decrypt, apart from the
/// encryption keys that an earlier recovery has marked as lost.
pub fn undecryptable_secrets(tables: &dyn Tables, sealer: &Sealer) -> Result<BTreeSet<String>> {
    let mut undecryptable = BTreeSet::new();
    for (id, row) in query::url_keys(tables)? {
        let opened = sealer.open(Purpose::UrlKey, &id, &row.secret);
        undecryptable.extend(opened.is_err().then(|| format!("URL key {id}")));
    }
    for (id, row) in query::credentials(tables, None, usize::MAX)? {
        let opened = sealer.open(Purpose::Credential, &id, &row.secret);
        undecryptable.extend(opened.is_err().then(|| format!("access key {id}")));
    }
    for (path, row) in query::config(tables)? {
        let is_undecryptable = |sealed| sealer.open(Purpose::Config, &path, &sealed).is_err();
        if row.value.secret.is_some_and(is_undecryptable)
            && row.value.document != domain::config::LOST_KEY
        {
            let name = path.replacen(domain::config::USER_KEYS, "access key ", 1);
            undecryptable.insert(name.replacen(domain::config::NAMED_KEYS, "encryption key ", 1));
        }
    }
    Ok(undecryptable)
}

/// Returns those [`undecryptable_secrets`] that a server does not create again when it starts.
pub fn lost_secrets(tables: &dyn Tables, sealer: &Sealer) -> Result<BTreeSet<String>> {
    let mut lost = undecryptable_secrets(tables, sealer)?;
    lost.retain(|name| !name.starts_with(membership::rows::PREFIX));
    Ok(lost)
}

async fn find_objects(
    tables: &(dyn Tables + Sync),
    is_wanted: impl Fn(LogPosition) -> Result<bool>,
) -> Result<(u64, Vec<String>)> {
    let mut count = 0;
    let mut names = Vec::new();
    for table in holders::TABLES {
        let mut after = None;
        loop {
            let (page, next) = holders::page(tables, table, after.as_deref(), PAGE_ROWS)?;
            for (name, body) in page {
                if is_wanted(body)? {
                    count += 1;
                    names.extend((names.len() < MAX_NAMES).then_some(name));
                }
            }
            after = next;
            if after.is_none() {
                break;
            }
            tokio::task::yield_now().await;
        }
    }
    Ok((count, names))
}

/// Returns approximately the log index at which a restore has begun this generation of the
/// metadata. `meta::restore` derives the generation's number from that index.
fn first_index_of(generation: u64) -> u64 {
    if generation > 1 { generation << 16 } else { 0 }
}
