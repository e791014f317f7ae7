//! Prepares puts and deletes in parallel, before one thread applies them: it reads their rows, and
//! computes their *placements*, the disks on which their chunks belong.
//!
//! Object names and chunk ids fall on random pages. So if the tables exceed the cache, each put has
//! two cache misses, for its name and its chunk. Each deleted object has two as well, for its
//! version and for its *body*, the record of its content. Parallel reads overlap these waits.
//!
//! In a store with stripes, each new chunk or shard is also looked up among all shards. That table
//! is by far the largest one, and needs the disk once it exceeds the page cache.

use domain::ChunkId;
use domain::change::{Change, EncryptedContent, NewBody, WrittenUnits};
use domain::record::ObjectName;
use domain::version::VersionId;
use futures_util::future::join_all;
use meta::placements::{Placements, wanted_by};
use meta::{Batch, Command, StorageError, Table, Tables, keys, query};
use platform::disk::{self, Disk};

use crate::progress::Progress;
use crate::record::{Kind, LogEntry};
use crate::settings::Settings;
use crate::tables::Snapshot;

/// Maximum number of parallel jobs. Fewer rows than this are not read ahead. The value is a guess.
const JOBS: usize = 8;

/// Estimated bytes of pages that one small object takes in all tables together.
const OBJECT_BYTES: u64 = 500;

/// Estimated bytes of the file for each shard, including its part of a stripe.
const SHARD_BYTES: u64 = 300;

/// Minimum number of disks for computing placements in advance. With fewer disks, a placement costs
/// less than the other work of a put.
const MANY_DISKS: u64 = 32;

/// Minimum number of hashes for which a separate job is started. They take about 0.3 ms. A
/// placement costs one hash for each disk.
const JOB_HASHES: u64 = 300;

/// Limit for the number of precomputed placements multiplied by the number of disks. This bounds
/// their memory, because a placement takes four bytes for each disk.
const MAX_HASHES: u64 = 1 << 20;

/// Computes the placements for `entries`, which directly follow the state in `rows`. Errors are
/// ignored, because the apply reports them.
pub(super) async fn place_ahead(
    rows: &Snapshot,
    disk: &dyn Disk,
    entries: &[LogEntry],
) -> Placements {
    let disks = rows.count(Table::Nodes).unwrap_or(0);
    if disks < MANY_DISKS {
        return Placements::default();
    }
    let wanted = batches_of(entries).flat_map(|batch| wanted_by(&batch));
    let wanted = Vec::from_iter(wanted.take((MAX_HASHES / disks) as usize));
    let each = wanted
        .len()
        .div_ceil(JOBS)
        .max(JOB_HASHES.div_ceil(disks) as usize);
    if wanted.len() <= each {
        return Placements::default();
    }

    let mut all = Placements::after(rows).unwrap_or_default();
    let mut jobs = Vec::new();
    for some in wanted.chunks(each) {
        let (clone, some) = (all.clone(), some.to_vec());
        jobs.push(disk::run(disk, move || Ok(clone.with(&some))));
    }
    for some in join_all(jobs).await.into_iter().flatten() {
        all.join(some);
    }
    all
}

fn batches_of(entries: &[LogEntry]) -> impl Iterator<Item = Batch> {
    entries
        .iter()
        .filter(|entry| matches!(entry.kind, Kind::Commands))
        .filter_map(|entry| Batch::decode(&entry.body).ok())
}

/// Brings the pages for `entries` into the cache. Errors are ignored, because the apply reports
/// them.
pub(super) async fn read_ahead(
    rows: Snapshot,
    disk: &dyn Disk,
    entries: &[LogEntry],
    settings: &Settings,
    progress: &Progress,
) {
    // Skip this if the tables fit into the cache, because waking the threads would cost more than
    // the reads.
    let count = |table| rows.count(table).unwrap_or(0);
    let versions = count(Table::Objects) + count(Table::History);
    let cache_bytes = settings.table_cache_bytes as u64;
    let mut wanted = Vec::new();
    if versions.max(count(Table::Chunks)) * OBJECT_BYTES >= cache_bytes {
        wanted = lookups_of(entries);
    }
    if count(Table::Shards) * SHARD_BYTES >= cache_bytes.max(settings.preload_bytes) {
        for batch in batches_of(entries) {
            let changes = batch.commands.iter().filter_map(Command::change);
            wanted.extend(changes.flat_map(shard_lookups_of));
        }
    }

    if wanted.len() < JOBS {
        return;
    }
    let mut jobs = Vec::new();
    for some in wanted.chunks(wanted.len().div_ceil(JOBS)) {
        let some = some.to_vec();
        let rows = rows.clone();
        let progress = progress.clone();
        jobs.push(disk::run(disk, move || {
            for lookup in some {
                lookup.read(&rows).map_err(std::io::Error::other)?;
                progress.step();
            }
            Ok(())
        }));
    }
    join_all(jobs).await;
}

#[derive(Clone)]
enum Lookup {
    Row(Table, Vec<u8>),
    /// A version and its body. `None` is the newest version.
    Version(ObjectName, Option<VersionId>),
}

impl Lookup {
    fn read(&self, rows: &Snapshot) -> Result<(), StorageError> {
        match self {
            Self::Row(table, key) => rows.get(*table, key).map(drop),
            Self::Version(name, id) => match query::version(rows, name, *id)? {
                Some(found) => query::body(rows, found.row.object.body).map(drop),
                None => Ok(()),
            },
        }
    }
}

fn lookups_of(entries: &[LogEntry]) -> Vec<Lookup> {
    let mut wanted = Vec::new();
    for batch in batches_of(entries) {
        for change in batch.commands.iter().filter_map(Command::change) {
            if let Some((bucket, deletions)) = change.deletions() {
                for deletion in deletions {
                    let name = ObjectName {
                        bucket: bucket.clone(),
                        key: deletion.key.clone(),
                    };
                    wanted.push(Lookup::Version(name, deletion.version));
                }
            }
            if let Change::DeleteObject { name, .. } = change {
                wanted.push(Lookup::Version(name.clone(), None));
            }
            let Some(put) = change.put_object() else {
                continue;
            };
            let name = keys::versions_of(&put.name.bucket, put.name.key.as_bytes());
            wanted.push(Lookup::Row(Table::Objects, name));
            if let NewBody::Whole {
                class,
                units: WrittenUnits::Chunks(chunks),
            }
            | NewBody::Compressed {
                content:
                    EncryptedContent::Whole {
                        class,
                        units: WrittenUnits::Chunks(chunks),
                    },
                ..
            } = &put.body
            {
                for written in chunks {
                    wanted.push(Lookup::Row(
                        Table::Chunks,
                        keys::chunk(*class, &written.chunk.id),
                    ));
                }
            }
        }
    }
    wanted
}

/// Returns a lookup in the table of shards for each file that `change` records. The keys of that
/// table begin with the id of a file.
fn shard_lookups_of(change: &Change) -> Vec<Lookup> {
    let lookup = |id: &ChunkId| Lookup::Row(Table::Shards, id.as_bytes().to_vec());
    match units_of(change) {
        None => Vec::new(),
        Some(WrittenUnits::Chunks(chunks) | WrittenUnits::Copies(_, chunks)) => {
            Vec::from_iter(chunks.iter().map(|written| lookup(&written.chunk.id)))
        }
        Some(WrittenUnits::Stripes(_, stripes)) => {
            let shards = stripes.iter().flat_map(|written| &written.shards);
            Vec::from_iter(shards.map(|shard| lookup(&shard.id)))
        }
    }
}

/// Returns the chunks or stripes that `change` adds to a body.
pub(crate) fn units_of(change: &Change) -> Option<&WrittenUnits> {
    use EncryptedContent::{Finish, Whole};

    match (change, change.body()) {
        (Change::Append { units, .. }, _)
        | (_, Some(NewBody::Whole { units, .. } | NewBody::Finish { last: units, .. }))
        | (
            _,
            Some(NewBody::Compressed {
                content: Whole { units, .. } | Finish { last: units, .. },
                ..
            }),
        ) => Some(units),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use domain::change::{WrittenShard, WrittenStripe};
    use domain::stripe::{StripeId, StripeRef};
    use domain::{Crc32c, LogPosition, Scheme};

    use super::*;

    #[test]
    fn each_new_shard_is_read_ahead_next_to_its_row() {
        let scheme = Scheme::new(2, 1).unwrap();
        let ids = [b"a", b"b", b"c"].map(|bytes| ChunkId::of(bytes));
        let id = StripeId::of(scheme, &ids);
        let shard = |id| WrittenShard {
            id,
            crc: Crc32c(0),
            responses: Vec::new(),
        };
        let stripe = WrittenStripe {
            stripe: StripeRef { id, length: 2 },
            shard_bytes: 1,
            shards: ids.map(shard).into(),
        };
        let append = Change::Append {
            body: LogPosition(1),
            extent: 0,
            units: WrittenUnits::Stripes(scheme, vec![stripe]),
        };

        let lookups = shard_lookups_of(&append);
        assert_eq!(lookups.len(), ids.len());
        for (lookup, id) in lookups.iter().zip(&ids) {
            let row = keys::shards_on(keys::NOWHERE, id);
            assert!(matches!(lookup, Lookup::Row(Table::Shards, key) if row.starts_with(key)));
        }
    }
}
