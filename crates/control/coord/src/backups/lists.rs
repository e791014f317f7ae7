//! The list of metadata backups that each data node stores, so that they can be found without the
//! metadata. Each backup belongs to a *generation* of the metadata, and every restore starts a new
//! generation.

use std::time::Duration;

use api::{ChunkError, ChunkStore, MetaError};
use domain::NodeId;
use domain::backup::{BackupRef, BackupRow, KEPT_BACKUPS, decode_list, encode_list};
use domain::view::Health;
use futures_util::future::join_all;
use meta::{Tables, backups, query};

use super::backup_body::{SEGMENT_BYTES, needed_nodes};
use crate::core::Core;

/// Maximum number of backups of earlier generations in a list. That is enough for four restores in
/// a row.
const MAX_EARLIER_BACKUPS: usize = 4 * KEPT_BACKUPS;
/// Time limit for a node to store its list. It only has to write and sync a small file.
const STORE_LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// Stores the list of backups on all nodes that are up, and returns the number of nodes that have
/// stored it. Fails if they are fewer than the write quorum of a backup's chunks.
pub(super) async fn publish(core: &Core) -> Result<u32, MetaError> {
    let _guard = core.backups.publish_lock.lock().await;
    let tables = core.read().await?;
    let cluster = query::cluster(&tables)?;
    let cluster_id = cluster.as_ref().map_or(0, |cluster| cluster.cluster_id);
    let on_hold = cluster.filter(|cluster| cluster.hold_deletes.is_some());
    let generation_on_hold = on_hold.map(|cluster| cluster.generation);
    let newest = backups::list(&tables)?.into_iter().take(KEPT_BACKUPS);
    let newest = newest.map(|backup| backup_ref(&tables, cluster_id, backup));
    let list = newest.collect::<Result<Vec<_>, _>>()?;
    let needed = needed_nodes(&query::nodes(&tables)?).unwrap_or(1);
    drop(tables);

    let up: Vec<_> = {
        let view = core.view.get();
        let up = view.nodes.iter().filter(|node| node.health == Health::Up);
        up.map(|node| node.id).collect()
    };
    let store = |node: NodeId| {
        let list = list.clone();
        async move {
            let store = core.store(node).ok_or("it has no directory")?;
            let stored = store_list(&*store, list, generation_on_hold);
            let stored = tokio::time::timeout(STORE_LIST_TIMEOUT, stored).await;
            let stored =
                stored.map_err(|_| format!("no response within {STORE_LIST_TIMEOUT:?}"))?;
            stored.map_err(|error| error.to_string())
        }
    };
    let results: Vec<Result<(), String>> = join_all(up.into_iter().map(store)).await;
    let nodes = results.iter().filter(|result| result.is_ok()).count() as u32;
    if nodes < u32::from(needed) {
        let problems: Vec<_> = results.into_iter().filter_map(Result::err).collect();
        let reason = format!(
            "{nodes} of at least {needed} disks have stored the list of backups; {}",
            problems.join("; ")
        );
        return Err(MetaError::Unavailable { reason });
    }

    Ok(nodes)
}

/// Stores `list` on a node. While deletes are on hold, as after a restore, `generation` is the
/// current generation. The node then also keeps the backups of earlier generations that it lists,
/// so that an operator can still choose one of them.
async fn store_list(
    store: &dyn ChunkStore,
    mut list: Vec<BackupRef>,
    generation: Option<u64>,
) -> Result<(), ChunkError> {
    if let Some(generation) = generation {
        let mut earlier = read_node_list(store).await?;
        earlier.retain(|backup| backup.info.generation != generation && !list.contains(backup));
        // If there are too many, keep those of the oldest generation. They are from before the
        // first restore, and may have changes that every later generation lacks.
        earlier.sort_by_key(|backup| (backup.info.generation, !backup.info.index));
        list.extend(earlier.into_iter().take(MAX_EARLIER_BACKUPS));
    }
    store.set_backups(encode_list(&list).into()).await
}

/// Returns the backups that a node lists. A damaged list has none.
pub(crate) async fn read_node_list(store: &dyn ChunkStore) -> Result<Vec<BackupRef>, ChunkError> {
    let list = store.backups().await?;
    Ok(list
        .and_then(|list| decode_list(&list).ok())
        .unwrap_or_default())
}

/// Returns the list item for a backup: the ids of its chunks, and the log backups that continue it.
pub(crate) fn backup_ref(
    tables: &dyn Tables,
    cluster_id: u128,
    backup: BackupRow,
) -> Result<BackupRef, MetaError> {
    let extents = query::body(tables, backup.body)?.map_or(1, |body| body.extents);
    let has_chunk_list = u64::from(extents) > backup.info.bytes.div_ceil(SEGMENT_BYTES as u64);
    let first = if has_chunk_list { extents - 1 } else { 0 };
    let head = backups::log::head(tables)?;
    Ok(BackupRef {
        cluster_id,
        chunks: backups::chunks(tables, backup.body, first..extents)?,
        log: if head.continues(&backup.info) {
            head.newest_segments
        } else {
            Vec::new()
        },
        info: backup.info,
    })
}
