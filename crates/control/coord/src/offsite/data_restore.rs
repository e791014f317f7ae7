//! The data restore: `kvfs backup fill` sends the *units* (chunks and stripes) that the disks lack
//! from a backup, and this module stores them.
//!
//! Like a repair, it writes the files under a lease, which keeps them from being deleted until they
//! are recorded. It accepts only bytes that match a record. If there are fewer disks than shards, a
//! disk gets several shards, so that every stripe can be read.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::AdminError;
use admin_api::recovery::offsite::{BATCH_CHUNKS, MissingUnit, Page, SpaceNeeded};
use api::chunk_store::HUNG_DISK;
use api::{ChunkError, MetaError};
use bytes::Bytes;
use datapath::compute;
use domain::change::{Change, LateReplica, ShardAt};
use domain::layout::Layout;
use domain::placement::topology::PlacementRequest;
use domain::record::{ShardRow, UnitRow};
use domain::view::Health;
use domain::{Incarnation, NodeId, Scheme};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use meta::objects::MAX_CONFIRM;
use meta::{ClassUnit, query};
use platform::pages::Gathered;

use super::scan;
use crate::core::Core;
use crate::lease::{change_and_close, open_lease};

/// Number of units of one request that are written at the same time. It is high, so that small
/// units can share a sync.
const CONCURRENT_WRITES: usize = 128;

/// The pause after a disk was busy.
const BUSY_PAUSE: Duration = Duration::from_millis(20);

type Outcome<T> = Result<T, AdminError>;

/// Returns units that are in use, and have too few files on the disks that respond. Also returns
/// the space that the missing files of each unit will take.
pub(super) async fn list_lacking_units(
    core: &Core,
    after: Vec<u8>,
) -> Outcome<(Page<MissingUnit>, Vec<SpaceNeeded>)> {
    let tables = core.read().await?;
    let layout = working_layout(core, &tables)?;
    let nodes = &core.view.get().nodes;
    let disks = nodes
        .iter()
        .filter(|node| node.health != Health::Down)
        .count();
    let add = |at, row: UnitRow, units: &mut Vec<(MissingUnit, SpaceNeeded)>| {
        let available_files = row
            .files
            .iter()
            .filter(|file| has_counted_replica(file, &layout))
            .count();
        if row.count > 0 && available_files < row.data() {
            let shards = row.files.iter().take(row.scheme.map_or(0, Scheme::data));
            let shards = shards.map(|file| file.id).collect();
            let space = SpaceNeeded::of(&row, row.files.len() - available_files, disks);
            units.push((MissingUnit { unit: at, shards }, space));
        }
    };
    let mut page = scan::page(&tables, after, add).await?;
    // Unless the store is being restored, leave out the chunks of its own metadata backups. The
    // backup at the other site is too old to have them, and the store replaces damaged metadata
    // backups by itself.
    if !page.items.is_empty() && !meta::offsite::row(&tables)?.needs_data_restore {
        let mut backup_units = BTreeSet::new();
        for body in meta::backups::bodies(&tables)? {
            backup_units.extend(query::units_of_body(&tables, body)?);
        }
        page.items
            .retain(|(unit, _)| !backup_units.contains(&unit.unit));
    }
    let (items, space) = page.items.into_iter().unzip();
    Ok((
        Page {
            items,
            next: page.next,
        },
        space,
    ))
}

/// Writes and records the missing files of these units, whose bytes follow each other in `data`.
/// Returns the number of files written.
pub(super) async fn store(
    core: &Core,
    units: Vec<(ClassUnit, u32)>,
    mut data: Bytes,
) -> Outcome<u64> {
    let bytes: u64 = units.iter().map(|(_, length)| u64::from(*length)).sum();
    if units.len() > BATCH_CHUNKS || bytes != data.len() as u64 {
        return Err(AdminError::Invalid(
            "the chunks in the request do not match the list that describes them".into(),
        ));
    }
    let tables = core.read().await?;
    let layout = &working_layout(core, &tables)?;
    let mut wanted = Vec::new();
    for (at, length) in units {
        let data = data.split_to(length as usize);
        // Skip units without a record, because an object can be deleted during the data restore.
        wanted.extend(query::unit(&tables, at)?.map(|row| (at, row, data)));
        tokio::task::consume_budget().await;
    }
    drop(tables);

    let lease = open_lease(core).await?;
    let writes = stream::iter(wanted).map(|(at, row, data)| async move {
        let files = verified_files(at, &row, data).await?;
        write(core, layout, at, row, &files).await
    });
    let written: Vec<_> = writes.buffer_unordered(CONCURRENT_WRITES).collect().await;
    let late: Vec<_> = written.iter().flatten().flatten().cloned().collect();
    let confirm = |late: &[LateReplica]| Change::Confirm {
        late: late.to_vec(),
    };
    change_and_close(core, lease, late.chunks(MAX_CONFIRM).map(confirm).collect()).await?;
    written.into_iter().try_for_each(|unit| unit.map(drop))?;
    Ok(late.len() as u64)
}

fn working_layout(core: &Core, tables: &dyn meta::Tables) -> Result<Layout, MetaError> {
    let view = core.view.get();
    let working = view.nodes.iter().filter(|node| node.health != Health::Down);
    Ok(core
        .layout(tables)?
        .only(&working.map(|node| node.id).collect()))
}

fn has_counted_replica(file: &ShardRow, layout: &Layout) -> bool {
    file.replicas.iter().any(|replica| layout.counts(replica))
}

/// Returns the files of a unit: the chunk itself, or the data and parity shards of a stripe. Fails
/// if the data does not match the recorded hashes. The parity shards are checked later, when the
/// disks compare them with their recorded CRCs.
async fn verified_files(
    (_, unit): ClassUnit,
    row: &UnitRow,
    mut data: Bytes,
) -> Outcome<Vec<Bytes>> {
    let mismatch = || {
        AdminError::Invalid(format!(
            "the bytes that were sent do not match the hash of {unit}"
        ))
    };
    if data.len() as u64 != row.data_bytes() {
        return Err(mismatch());
    }
    let length = row.file_bytes as usize;
    let mut files: Vec<_> = (0..row.data()).map(|_| data.split_to(length)).collect();
    let hashes = files
        .iter()
        .map(|file| compute::describe(file.clone(), None));
    let found = join_all(Vec::from_iter(hashes)).await;
    if found
        .iter()
        .zip(&row.files)
        .any(|(found, file)| found.id != file.id)
    {
        return Err(mismatch());
    }

    let Some(scheme) = row.scheme else {
        return Ok(files);
    };
    let encode = move || {
        let mut parity: Vec<_> = (0..scheme.parity())
            .map(|_| Gathered::new(length))
            .collect();
        parity.iter_mut().for_each(|shard| shard.pad(length));
        erasure::Codec::new(scheme.data(), scheme.parity())?.encode(&files, &mut parity)?;
        files.extend(parity.into_iter().map(Gathered::finish));
        Ok(files)
    };
    compute::run(length, encode)
        .await
        .map_err(|_: erasure::Error| mismatch())
}

/// Writes the missing files of a unit. If a disk refuses a file, the next disk in placement order
/// gets it.
async fn write(
    core: &Core,
    layout: &Layout,
    (class, unit): ClassUnit,
    mut row: UnitRow,
    files: &[Bytes],
) -> Outcome<Vec<LateReplica>> {
    let copies = row.copies();
    let mut order = layout.order(&unit, PlacementRequest { class, copies });
    let mut late = Vec::new();
    let mut problem =
        "the store has no disk that works; `kvfs status` shows the state of each disk".to_string();
    loop {
        let places = choose_destinations(&row, layout, &order);
        if places.is_empty() {
            break;
        }
        let puts = places.iter().map(|&(index, node)| {
            let index = usize::from(index);
            put(core, node, &row.files[index], &files[index])
        });
        let results = join_all(Vec::from_iter(puts)).await;
        for ((index, node), result) in places.into_iter().zip(results) {
            match result {
                Ok(incarnation) => {
                    layout.add_replica(&mut row, index, node);
                    let shard = ShardAt { class, unit, index };
                    late.push(LateReplica {
                        shard,
                        node,
                        incarnation,
                    });
                }
                Err(error) => {
                    order.retain(|other| *other != node);
                    problem = error;
                }
            }
        }
    }
    if row
        .files
        .iter()
        .all(|file| has_counted_replica(file, layout))
    {
        return Ok(late);
    }
    Err(AdminError::Unavailable(format!(
        "no disk accepts {unit}: {problem}"
    )))
}

/// Returns the index of each missing file, and the node that should get it. Nodes with the fewest
/// files of this unit are chosen first.
fn choose_destinations(row: &UnitRow, layout: &Layout, order: &[NodeId]) -> Vec<(u8, NodeId)> {
    let counted = || {
        row.replicas()
            .filter(|(.., replica)| layout.counts(replica))
    };
    let mut nodes = order.to_vec();
    if row.scheme.is_none() {
        let nodes_with_replica: BTreeSet<_> = counted().map(|(.., replica)| replica.node).collect();
        nodes.retain(|node| !nodes_with_replica.contains(node));
        nodes.truncate(row.copies().saturating_sub(nodes_with_replica.len()));
        return nodes.into_iter().map(|node| (0, node)).collect();
    }
    nodes.sort_by_key(|node| {
        counted()
            .filter(|(.., replica)| replica.node == *node)
            .count()
    });
    let missing = (0..=u8::MAX)
        .zip(&row.files)
        .filter(|(_, file)| !has_counted_replica(file, layout));
    missing
        .map(|(index, _)| index)
        .zip(nodes.into_iter().cycle())
        .collect()
}

async fn put(
    core: &Core,
    node: NodeId,
    file: &ShardRow,
    bytes: &Bytes,
) -> Result<Incarnation, String> {
    let store = core.store(node).ok_or("a disk is lost")?;
    let attempts = async {
        loop {
            match store.put(file.id, file.crc, bytes.clone()).await {
                Err(ChunkError::Busy) => tokio::time::sleep(BUSY_PAUSE).await,
                Err(error) => return Err(error.to_string()),
                Ok(stored) => return Ok(stored.incarnation),
            }
        }
    };
    let stored = tokio::time::timeout(2 * HUNG_DISK, attempts).await;
    stored.map_err(|_| "a disk does not respond")?
}
