//! Reads the rows that puts will need, in parallel, before one thread applies them.
//!
//! Names and chunk ids are random, so in tables that exceed the cache each put misses two pages.

use api::disk::{self, Disk};
use domain::change::{Change, NewBody, WrittenUnits};
use futures_util::future::join_all;
use meta::{Batch, Command, Table, Tables, keys};

use crate::record::{Kind, LogEntry};
use crate::tables::Snapshot;

/// Maximum number of parallel jobs, and the minimum number of rows that is worth them. A guess.
const JOBS: usize = 8;

/// The pages of a small object in all tables, in bytes.
const OBJECT_BYTES: u64 = 500;

/// Brings the pages for the puts in `entries` into the cache. The apply reports any error.
pub(super) async fn read_ahead(
    rows: Snapshot,
    disk: &dyn Disk,
    entries: &[LogEntry],
    cache_bytes: usize,
) {
    // To wake the threads costs more than to read from the cache.
    let count = |table| rows.count(table).unwrap_or(0);
    if count(Table::Objects).max(count(Table::Chunks)) * OBJECT_BYTES < cache_bytes as u64 {
        return;
    }

    let wanted = rows_of_puts(entries);
    if wanted.len() < JOBS {
        return;
    }
    let mut jobs = Vec::new();
    for some in wanted.chunks(wanted.len().div_ceil(JOBS)) {
        let some = some.to_vec();
        let rows = rows.clone();
        jobs.push(disk::run(disk, move || {
            for (table, key) in some {
                rows.get(table, &key).map_err(std::io::Error::other)?;
            }
            Ok(())
        }));
    }
    join_all(jobs).await;
}

fn rows_of_puts(entries: &[LogEntry]) -> Vec<(Table, Vec<u8>)> {
    let mut wanted = Vec::new();
    let entries = entries
        .iter()
        .filter(|entry| matches!(entry.kind, Kind::Commands));
    for batch in entries.filter_map(|entry| Batch::decode(&entry.body).ok()) {
        for change in batch.commands.iter().filter_map(Command::change) {
            let put = match change {
                Change::PutObject(put) => put,
                Change::PutVersion(version) => &version.put,
                _ => continue,
            };
            let name = keys::versions_of(&put.name.bucket, put.name.key.as_bytes());
            wanted.push((Table::Objects, name));
            if let NewBody::Whole {
                class,
                units: WrittenUnits::Chunks(chunks),
            } = &put.body
            {
                for written in chunks {
                    wanted.push((Table::Chunks, keys::chunk(*class, &written.chunk.id)));
                }
            }
        }
    }
    wanted
}
