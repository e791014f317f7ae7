//! Releases a *hold*, which suspends all deletes on the disks, after an *inventory check* has
//! compared the files of every node with the metadata.
//!
//! After a restore, the tables are older than the nodes. Some chunks that the tables name were
//! deleted since, and the nodes have other chunks without a record. As long as nothing is deleted,
//! a later backup can still be restored instead. Releasing the hold cannot be undone, because the
//! next inventory check deletes every file without a record. So the operator must first run an
//! inventory check of all nodes ([`crate::repair::inventory_check`]). Its result names the objects
//! that have lost chunks.
//!
//! The check compares names and lengths without reading the files, so it finds absent files, but
//! not damaged files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use admin_api::AdminError;
use admin_api::recovery::meta_admin::{HoldObjection, InventoryCheckState, InventoryReport};
use api::MetaError;
use domain::moving::MoveState;
use domain::repair;
use domain::sentences::StoredHold;
use domain::{ChunkId, NodeId};
use meta::query::FileUse;
use meta::{Command, Reply, Table, Tables, query};

use crate::backups::lists;
use crate::core::Core;
use crate::core::inventory_checks::NodeStart;
use crate::repair::inventory_check::Differences;
use crate::repair::{damaged_objects, inventory_check, scan};

/// Records that are read at once.
const PAGE: usize = 1024;

/// Returns the result of the last inventory check, and the current hold.
pub(crate) async fn report(core: &Core) -> Result<InventoryReport, AdminError> {
    let hold = present_hold(core).await?;
    let moves = meta::moving::states(&core.read().await?)?;
    let mut report = core.backups.inventory_check.lock().clone();
    report.hold = hold.as_ref().map(StoredHold::to_string);
    report.delete_hold = hold.as_ref().map(StoredHold::hold);

    // Restored metadata can name originals that were freed since. Their fetched chunks then have no
    // record, and are the only copies. Gateways compare the remote bodies with their sources.
    report.remote_lost = moves.iter().map(|state| state.lost.count).sum();
    report.remote_unchecked = moves.iter().map(MoveState::unchecked).sum();
    Ok(report)
}

/// Starts an inventory check in the background, unless one is running.
pub(crate) async fn begin(core: &Arc<Core>) -> Result<InventoryReport, AdminError> {
    let hold = present_hold(core).await?;
    let index = core.group.applied().get();
    {
        let mut report = core.backups.inventory_check.lock();
        if report.state != InventoryCheckState::Running {
            *report = InventoryReport {
                state: InventoryCheckState::Running,
                checked_hold: hold.as_ref().map(StoredHold::to_string),
                checked_hold_since_ms: hold.and_then(|stored| stored.hold().since_ms),
                index,
                ..InventoryReport::default()
            };
            let core = core.clone();
            tokio::spawn(async move { run(&core).await });
        }
    }

    self::report(core).await
}

/// Releases the hold if the result of the inventory check allows it.
pub(crate) async fn release(core: &Core, force: bool) -> Result<InventoryReport, AdminError> {
    let report = report(core).await?;
    let Some(hold) = &report.hold else {
        return Err(AdminError::Conflict("deletes are not on hold".into()));
    };
    if let Some(why) = objection(&report, force) {
        return Err(AdminError::Conflict(why));
    }
    core.inventory_checks.lock().hold_ended = core.clock.monotonic();
    let released = core
        .propose_in_term(Command::HoldDeletes { reason: None })
        .await;
    if let Reply::Refused(reason) = released?.1 {
        return Err(AdminError::Conflict(reason));
    }
    tracing::warn!(
        hold,
        force,
        objects_hurt = report.objects_hurt,
        "the hold on deletes is lifted, so garbage collection can delete unused chunks again"
    );
    self::report(core).await
}

/// Returns the reason why the hold must stay, if there is one.
fn objection(report: &InventoryReport, force: bool) -> Option<String> {
    match report.state {
        InventoryCheckState::Running => return Some(
            "the comparison of the disks with the metadata has not finished; try again when it \
             has"
            .into(),
        ),
        InventoryCheckState::Done if report.is_current() => {}
        InventoryCheckState::Failed => {
            return Some(format!(
                "the comparison of the disks with the metadata was interrupted: {}",
                report.failure.as_deref().unwrap_or("run the command again")
            ));
        }
        _ => return Some(
            "the disks have not been compared with the metadata since deletes were put on hold; \
             `kvfs meta release-hold` starts that comparison"
                .into(),
        ),
    }

    if force {
        return None;
    }
    let objection = report.objection()?;
    let advice = match objection {
        HoldObjection::LostChunks(_) => {
            "Restore a later backup, or remove these objects. With --force, deletes are allowed \
             anyway: the objects stay unreadable, and all chunks that the metadata does not know \
             are deleted permanently"
        }
        HoldObjection::LostAtSource(_) => {
            "If they were fetched and freed after this backup, restore a later one. With --force, \
             deletes are allowed anyway, and any chunks of these objects are deleted permanently"
        }
        HoldObjection::UncheckedSource(_) => {
            "The servers are comparing them, and `kvfs status` says if the source does not \
             respond. Run this command again when they have finished. With --force, deletes are \
             allowed at once, and objects that the source lacks are lost permanently"
        }
        HoldObjection::UnknownCopies(_) => {
            "They were written after the backup, for objects or for other backups. If objects are \
             missing, look for a later backup with `kvfs meta restore --from-nodes` and all nodes. \
             Otherwise --force lifts the hold, and these copies are deleted permanently"
        }
        HoldObjection::SilentNodes(_) => {
            "Bring them back, and run this command again. With --force, deletes are allowed \
             without a check of the files on these nodes"
        }
    };
    Some(format!("{objection}. {advice}"))
}

async fn present_hold(core: &Core) -> Result<Option<StoredHold>, AdminError> {
    let tables = core.read().await?;
    let cluster = query::cluster(&tables)?;
    Ok(cluster.and_then(|cluster| cluster.hold_deletes))
}

async fn run(core: &Arc<Core>) {
    let outcome = compare(core).await;
    let mut report = core.backups.inventory_check.lock();
    match outcome {
        Ok(()) => report.state = InventoryCheckState::Done,
        Err(error) => {
            tracing::warn!(%error,
                "the comparison of the disks with the metadata was interrupted, so deletes stay \
                 on hold; run `kvfs meta release-hold` again");
            (report.state, report.failure) = (InventoryCheckState::Failed, Some(error.to_string()));
        }
    }
}

async fn compare(core: &Arc<Core>) -> Result<(), MetaError> {
    let tables = core.read().await?;
    let records = tables.count(Table::Chunks)? + tables.count(Table::Stripes)?;
    drop(tables);
    core.backups.inventory_check.lock().chunks = records;

    // First recompute what each chunk and stripe needs, because the nodes may have changed since
    // the backup.
    scan::complete(core).await?;
    let present: BTreeMap<_, _> = inventory_check::present(core).into_iter().collect();
    let nodes = core.view.get().nodes.clone();
    let segments = segments_of_backups(core, present.keys()).await;
    let (mut silent, mut done) = (BTreeSet::new(), 0);
    for node in &nodes {
        let checked = match present.get(&node.id) {
            Some(start) => check_node(core, node.id, *start, &segments).await,
            None => Err(MetaError::Unavailable {
                reason: "it does not respond".into(),
            }),
        };
        done += 1;
        let mut report = core.backups.inventory_check.lock();
        report.chunks_done = records * done / nodes.len().max(1) as u64;
        match checked {
            // Orphans, which are files without a record, are only counted here. They are deleted
            // after the hold has ended.
            Ok(found) => {
                report.copies_missing += found.missing;
                report.copies_unknown += found.orphans;
            }
            Err(error) => {
                let sentence = domain::sentences::silent_node_sentence(&node.addr, &error);
                report.silent_nodes.push(sentence);
                silent.insert(node.id);
            }
        }
        drop(report);
        core.term()?;
    }

    let lost = damaged_objects::unreadable(core).await?;
    let unseen = if silent.is_empty() {
        0
    } else {
        only_on(core, &silent).await?
    };
    let damaged = damaged_objects::find(core, &lost).await?;
    let mut report = core.backups.inventory_check.lock();
    report.chunks_done = records;
    report.chunks_lost = lost.len() as u64;
    report.chunks_unseen = unseen;
    report.objects_hurt = damaged.count;
    report.hurt = damaged.names;
    Ok(())
}

/// Returns the chunks of the metadata backups that these nodes list.
async fn segments_of_backups(core: &Core, nodes: impl Iterator<Item = &NodeId>) -> Vec<ChunkId> {
    let mut segments = BTreeSet::new();
    for store in nodes.filter_map(|node| core.store(*node)) {
        // If the list cannot be read, the chunks of the backups count as orphans. That errs on the
        // safe side, because the hold cannot be released without `force` while there are orphans.
        for backup in lists::read_node_list(&*store).await.unwrap_or_default() {
            segments.extend(backup.chunks.iter().map(|chunk| chunk.id));
            segments.extend(backup.log.iter().map(|segment| segment.chunk.id));
            // A long backup lists its chunks in an index chunk, which can be read from any node
            // that has it.
            if let Some(index) = backup.index()
                && let Ok(bytes) = store.get(index.id, Some(index.crc)).await
                && let Ok(listed) = domain::codec::decode::<Vec<domain::record::ChunkRef>>(&bytes)
            {
                segments.extend(listed.iter().map(|chunk| chunk.id));
            }
        }
    }
    segments.into_iter().collect()
}

/// Runs the inventory check of one node. The chunks of metadata backups (`segments`) do not count
/// as orphans, because a backup never contains the records of its own chunks.
async fn check_node(
    core: &Core,
    node: NodeId,
    start: NodeStart,
    segments: &[ChunkId],
) -> Result<Differences, MetaError> {
    let (mut found, _) = inventory_check::attempt(core, node, start, None).await?;
    let Some(store) = core.store(node) else {
        return Ok(found);
    };
    for some in segments.chunks(PAGE) {
        let held = store.tokens(some).await.unwrap_or_default();
        let tables = core.read().await?;
        let layout = core.layout(&tables)?;
        for (segment, _) in held {
            // The check has not counted these, so subtracting them would hide other orphans.
            if core.backups.own_segments.lock().contains(&segment) {
                continue;
            }
            let is_orphan = query::use_of(&tables, &layout, node, &segment)? == FileUse::Surplus;
            found.orphans = found.orphans.saturating_sub(is_orphan.into());
        }
    }
    Ok(found)
}

/// Returns the number of chunks and stripes that can only be read if one of these nodes has its
/// files.
async fn only_on(core: &Core, silent: &BTreeSet<NodeId>) -> Result<u64, MetaError> {
    let (mut count, mut after) = (0, None);
    loop {
        let tables = core.read().await?;
        let layout = core.layout(&tables)?;
        let mut others = (*layout).clone();
        for node in others.nodes_mut() {
            if silent.contains(&node.id) {
                node.incarnation = None;
            }
        }
        let page = query::unit_page(&tables, after.as_deref(), PAGE)?;
        for ((class, unit), row) in page.rows {
            let margin = |layout| repair::plan(class, &unit, &row, layout).margin;
            count += u64::from(row.count > 0 && margin(&others) == 0 && margin(&layout) > 0);
        }
        after = page.next;
        if after.is_none() {
            return Ok(count);
        }
        tokio::task::yield_now().await;
    }
}
