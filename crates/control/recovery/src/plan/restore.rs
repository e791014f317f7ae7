//! Makes the plan of a restore: compares uploaded metadata with the servers, their disks and keys,
//! and the current metadata. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use admin_api::AdminError::Unavailable;
use admin_api::recovery::restore::{RestoreOptions, RestorePlan};
use anyhow::{Context, Result, ensure};
use bootstrap::seal::Sealer;
use bootstrap::sizes::human;
use consensus::Snapshot;
use domain::plural::{counted, counted_as};
use membership::generations::Lineage;
use meta::{Table, Tables, query};
use platform::Disk;
use platform::workers::blocking;

use super::remote::{self, RemoteBodies};
use super::{forceable, losses};
use crate::generation::revocations::{Access, Relation, Revocations};
use crate::restore_rules::{self, PlannedServers};
use crate::server::{Peers, Server, confirmed_tables, own_tables};
use crate::{CandidateTables, Progress, Survey, Workspace};

/// The level of the first release whose servers know the restore of a file.
const FILE_RESTORE_LEVEL: u32 = 21;

/// A plan, and what its job must know besides.
pub struct PreparedPlan {
    pub plan: RestorePlan,
    /// Whether the servers have a disk of the restore point. If they have none, they may be those
    /// of a drill, and the real servers must ignore the restored store (ADR 179).
    pub reuses_original_disks: bool,
    /// On new servers, the fingerprint of the form of the cluster secret with which the restored
    /// store continues. `None` in a rollback, which keeps the form of the store.
    pub secret_fingerprint: Option<String>,
}

/// Makes the plan for the metadata in `file`, with temporary tables in `scratch`.
pub async fn make(
    server: &dyn Server,
    options: &RestoreOptions,
    scratch: &Path,
    file: &Path,
    progress: &dyn Progress,
) -> Result<PreparedPlan> {
    let setup = server.setup();
    let workspace = Workspace {
        disk: setup.environment.disk.clone(),
        dir: scratch,
        progress,
        buffer_bytes: Workspace::DEFAULT_BUFFER_BYTES,
    };
    let unreadable = "the uploaded metadata cannot be read";
    let mut candidate = CandidateTables::of_file(file, &workspace)
        .await
        .context(unreadable)?;
    let tables = candidate.tables().context(unreadable)?;
    ensure!(
        query::level(&tables)? <= domain::level::LEVEL,
        "a later release of kvfs has written this restore point; upgrade the servers"
    );

    if options.is_file {
        ensure_same_file(&*workspace.disk, file, &options.target)?;
    }

    let survey = server.survey(progress).await;
    let current = confirmed_tables(server)
        .await
        .or_else(|| own_tables(server));
    let current = current.as_ref();
    let peers = server.peers();
    let reuses_original_disks = has_disk_of_restore_point(&survey, &tables)?;
    let known_disks = current.or(reuses_original_disks.then_some(&tables));
    let servers = PlannedServers {
        absent: absent_servers(&peers, &survey, known_disks, current.is_some())?,
        silent_addresses: silent_addresses(&setup.join, &peers, &survey),
        not_upgraded: servers_before_level(&survey, FILE_RESTORE_LEVEL),
        ..compare_stores(&peers, &tables)?
    };
    let non_peers = peers.non_peers.iter();
    let non_peers =
        BTreeMap::from_iter(non_peers.map(|(address, other)| (&other.profile.name, address)));
    let describe = |(name, address)| format!("{name} at {address}");
    let mut plan = RestorePlan {
        is_rollback: servers.has_store,
        servers: survey.servers.keys().cloned().collect(),
        absent_servers: servers.absent.iter().cloned().collect(),
        other_servers: non_peers.into_iter().map(describe).collect(),
        objects: tables.count(Table::Objects)?,
        blockers: restore_rules::blockers(&servers, options),
        ..RestorePlan::default()
    };

    if let Some(current) = current.filter(|_| !servers.is_other_store) {
        progress.set_progress("looking for later changes", 0, 0);
        add_losses(&mut plan, &setup.sealer, &tables, current).await?;
    }
    if !servers.is_other_store {
        add_lost_keys(&mut plan, server, &tables).await?;
        if !options.is_file {
            add_space_requirement(&mut plan, server, &survey, &tables, progress).await?;
        } else if servers.has_store {
            add_unreadable_objects(&mut plan, &survey, &tables, progress).await?;
        }
        // Only the current metadata has the addresses and the keys with which a gateway asks.
        let can_ask = current.map_or(Ok(false), |current| remote::can_ask(current, &tables))?;
        let sources = server.sources().filter(|_| can_ask);
        let remote = remote::compare(&tables, sources.as_deref(), progress).await?;
        add_remote_objects(&mut plan, remote);
    }
    let secret_fingerprint = server.secret_fingerprint(&tables)?;
    Ok(PreparedPlan {
        plan,
        reuses_original_disks,
        secret_fingerprint: (!servers.has_store).then_some(secret_fingerprint),
    })
}

/// Fails unless the uploaded `file` ends with the digest that the command has announced. A
/// scheduled backup may have replaced the command's file after it was verified.
fn ensure_same_file(disk: &dyn Disk, file: &Path, announced_digest: &str) -> Result<()> {
    let mut digest = [0; 32];
    blocking(|| {
        let file = disk.open_read_only(file)?;
        let offset = file.len()?.saturating_sub(digest.len() as u64);
        file.read_at(&mut digest, offset)
    })?;
    ensure!(
        domain::id::hex(&digest) == announced_digest,
        "the backup file has changed while it was read"
    );
    Ok(())
}

/// Returns whether a responding server has a disk that the restore point lists.
fn has_disk_of_restore_point(survey: &Survey, point: &Snapshot) -> Result<bool> {
    let reports = survey.servers.values().map(|(_, report)| report);
    let lineages = reports.filter_map(|report| report.lineage.as_ref());
    let server_disks = Vec::from_iter(lineages.flat_map(|lineage| lineage.disks.iter().copied()));
    let nodes = query::nodes(point)?;
    let mut point_disks = nodes.iter().filter_map(|(_, node)| node.incarnation);
    Ok(point_disks.any(|disk| server_disks.contains(&disk)))
}

/// Finds out whether the servers have a store, and whether it is that of the restore point.
fn compare_stores(peers: &Peers, point: &Snapshot) -> Result<PlannedServers> {
    let own_cluster_id = peers.cluster_id();
    let point_cluster_id = query::cluster(point)?.map(|row| format!("{:032x}", row.cluster_id));
    Ok(PlannedServers {
        has_store: own_cluster_id.is_some(),
        is_other_store: own_cluster_id.is_some() && own_cluster_id != point_cluster_id,
        ..PlannedServers::default()
    })
}

/// Returns the servers of the store that do not respond. `tables` is the newest metadata that lists
/// the disks of these servers, and `is_current` says whether it is the one in use.
fn absent_servers(
    peers: &Peers,
    survey: &Survey,
    tables: Option<&Snapshot>,
    is_current: bool,
) -> Result<BTreeSet<String>> {
    let mut servers = BTreeSet::new();
    for (_, report) in survey.servers.values() {
        let members = report.members.iter();
        let members = members.filter_map(|member| member.server());
        servers.extend(members.map(String::from));
    }
    if let Some(tables) = tables {
        for (_, node) in query::nodes(tables)? {
            servers.extend(node.server().map(String::from));
        }
    }
    // Without the current metadata, only the address book knows the servers that have joined after
    // the restore point.
    if !is_current && peers.cluster_id().is_some() {
        servers.extend(peers.known_servers.iter().cloned());
    }
    servers.retain(|name| !survey.servers.contains_key(name));
    Ok(servers)
}

/// Returns the responding servers whose release does not know `level`.
fn servers_before_level(survey: &Survey, level: u32) -> BTreeSet<String> {
    let is_before = |version: &String| domain::level::split_holder(version).1 < level;
    let servers = survey.servers.iter();
    let old = servers.filter(|(_, (_, report))| report.version.as_ref().is_some_and(is_before));
    old.map(|(name, _)| name.clone()).collect()
}

/// Returns the addresses in `join` with neither a server of the plan nor one of another store.
fn silent_addresses(join: &[String], peers: &Peers, survey: &Survey) -> BTreeSet<String> {
    let is_silent = |address: &&String| {
        let response = peers.responses.get(*address);
        let peer = response.and_then(|found| found.as_ref().ok());
        let is_planned = peer.is_some_and(|peer| survey.servers.contains_key(&peer.profile.name));
        // An empty stranger does not count, because a starting server looks like one.
        let mut strangers = peers.strangers.iter();
        let has_other_store =
            strangers.any(|(found, other)| found == *address && Lineage::of(other).generation > 0);
        !is_planned && !has_other_store
    };
    join.iter().filter(is_silent).cloned().collect()
}

async fn add_losses(
    plan: &mut RestorePlan,
    sealer: &Sealer,
    point: &Snapshot,
    current: &Snapshot,
) -> Result<()> {
    plan.knows_losses = true;
    (plan.later_objects, plan.later_names) = losses::later_objects(point, current).await?;
    let freed = remote::freed_before_move(current, point)?;
    if let Some(bucket) = freed.first().filter(|_| plan.later_objects > 0) {
        plan.blockers.push(forceable(format!(
            "this backup is from before the move of {}, such as {bucket}. The store has deleted \
             the moved objects at their source, so no import could bring them back: choose a \
             later backup",
            counted(freed.len() as u64, "bucket")
        )));
    }
    let current = Access::read(current)?;
    let revocations = Revocations::find(point, &current, Relation::Successor, sealer)?;
    plan.disabled_keys = revocations.disabled_keys;
    plan.returning_keys = revocations.returning_keys;
    Ok(())
}

async fn add_lost_keys(
    plan: &mut RestorePlan,
    server: &dyn Server,
    point: &Snapshot,
) -> Result<()> {
    let undecryptable = losses::lost_secrets(point, &server.setup().sealer)?;
    if !undecryptable.is_empty() {
        plan.blockers.push(forceable(
            "the cluster secret of the servers does not decrypt all keys of this restore point, so \
             their clients and encrypted objects would be locked out. Start the servers with the \
             secret of that time in KVFS_OLD_CLUSTER_SECRET"
                .into(),
        ));
    }
    plan.lost_keys.extend(undecryptable);

    let locked_kms_keys = server.undecryptable_kms_keys(point).await?;
    plan.lacks_master_key = !locked_kms_keys.is_empty();
    if plan.lacks_master_key {
        plan.blockers.push(forceable(format!(
            "{} lacks a master key of this restore point, so encrypted objects would be \
             unreadable. Start all servers with the master key of that time in \
             KVFS_MASTER_KEY_FILE or KVFS_WRAPPED_KEY_FILE",
            server.setup().name
        )));
    }
    let describe = |name: &String| format!("encryption key {name}");
    plan.lost_keys.extend(locked_kms_keys.iter().map(describe));
    Ok(())
}

/// Adds the objects of a backup file whose chunks are gone. No data restore can bring those back.
async fn add_unreadable_objects(
    plan: &mut RestorePlan,
    survey: &Survey,
    file: &Snapshot,
    progress: &dyn Progress,
) -> Result<()> {
    let differences = losses::compare(file, &survey.stores(), &BTreeSet::new(), progress).await;
    let differences = differences.map_err(|error| Unavailable(error.to_string()))?;
    plan.unreadable_objects = differences.unreadable_objects;
    plan.unreadable_names = differences.unreadable_names;
    if plan.unreadable_objects > 0 {
        plan.blockers.push(forceable(format!(
            "{} chunks, which a backup file cannot bring back: mount all disks, or choose a later \
             file or a backup of the whole store",
            counted_as(plan.unreadable_objects, "object lacks", "objects lack")
        )));
    }
    Ok(())
}

/// Adds the contents that are only at the source of a move. Those that the source does not confirm
/// block the restore like missing chunks.
fn add_remote_objects(plan: &mut RestorePlan, remote: RemoteBodies) {
    plan.remote_objects = remote.count;
    plan.remote_missing = remote.lost + remote.unchecked;
    plan.remote_missing_names = remote.names;
    if remote.lost > 0 {
        plan.blockers.push(forceable(format!(
            "{} not been fetched from the source of a move when this backup was made, and the \
             source no longer has the bytes: choose a later backup",
            counted_as(remote.lost, "object had", "objects had")
        )));
    }
    if remote.unchecked == 0 {
        return;
    }

    let why = match remote.errors.first_key_value() {
        Some((target, error)) => format!(
            "{error} (target {target}). Make it available again, or choose a backup from after \
             the move"
        ),
        None => "servers without its target cannot ask that source. Choose a backup from after \
                 the move, or continue with --force: the restored store then compares the objects \
                 with the source, before `kvfs cluster resume` deletes anything"
            .into(),
    };
    plan.blockers.push(forceable(format!(
        "{} only at the source of a move when this backup was made, and {why}",
        counted_as(remote.unchecked, "object was", "objects were")
    )));
}

async fn add_space_requirement(
    plan: &mut RestorePlan,
    server: &dyn Server,
    survey: &Survey,
    point: &Snapshot,
    progress: &dyn Progress,
) -> Result<()> {
    let mut free = Vec::new();
    let mut disks = 0;
    for (name, (_, report)) in &survey.servers {
        let free_on_server = server
            .free_space(name)
            .await
            .map_err(|error| Unavailable(format!("{name} has not responded ({error:#})")))?;
        free.extend(free_on_server);
        disks += report.slots.len();
    }
    let stores = survey.stores();
    (plan.missing_bytes, plan.space) = losses::missing_data(point, &stores, disks, progress)
        .await
        .map_err(|error| Unavailable(error.to_string()))?;
    plan.free_bytes = free.iter().fold(0, |sum, bytes| bytes.saturating_add(sum));
    if plan.space.fits(&free) {
        return Ok(());
    }

    let remedy = if plan.is_rollback {
        "The disks keep all later data until `kvfs cluster resume`, so that you can still choose \
         another restore point. Add disks, or continue with --force and free the space with `kvfs \
         meta release-hold --force` and `kvfs gc --apply`, which delete the later data permanently"
    } else {
        "Add disks or servers"
    };
    plan.blockers.push(forceable(format!(
        "the missing data needs {} with its copies and parity, but the disks have only {} free. \
         {remedy}",
        human(plan.space.full_bytes),
        human(plan.free_bytes)
    )));
    Ok(())
}

#[cfg(test)]
mod tests {
    use domain::moving::SourceError;

    use super::*;

    #[test]
    fn only_what_the_source_does_not_confirm_blocks_a_restore() {
        #[rustfmt::skip]
        let cases = [
            // case                lost  unchecked  has failed  blocker
            ("all are there",      0,    0,         false,      None),
            ("one was freed",      1,    0,         false,      Some("choose a later backup")),
            ("the source fails",   0,    2,         true,       Some("(target minio)")),
            ("new servers",        0,    2,         false,      Some("cannot ask that source")),
        ];
        for (case, lost, unchecked, has_failed, expected) in cases {
            let error = ("minio".to_string(), SourceError::OwnAddress);
            let remote = RemoteBodies {
                count: 2,
                lost,
                unchecked,
                names: Vec::new(),
                errors: BTreeMap::from_iter(has_failed.then_some(error)),
            };
            let mut plan = RestorePlan::default();
            add_remote_objects(&mut plan, remote);

            assert_eq!(plan.remote_objects, 2, "{case}");
            assert_eq!(plan.remote_missing, lost + unchecked, "{case}");
            assert_eq!(plan.is_allowed(false), expected.is_none(), "{case}");
            assert!(plan.is_allowed(true), "{case}");
            let texts = Vec::from_iter(plan.blockers.iter().map(|blocker| blocker.text.as_str()));
            assert!(texts.concat().contains(expected.unwrap_or("")), "{case}");
        }
    }
}
