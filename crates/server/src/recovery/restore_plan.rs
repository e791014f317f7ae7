//! Makes the plan of a restore: compares uploaded metadata with the servers, their disks and keys,
//! and the current metadata. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ::recovery::revocations::{Access, Relation, Revocations};
use ::recovery::{CandidateTables, Progress, Survey, Workspace, losses};
use admin_api::AdminError::Unavailable;
use admin_api::recovery::restore::{Blocker, RestoreOptions, RestorePlan};
use anyhow::{Context, Result, ensure};
use bootstrap::sizes::human;
use consensus::Snapshot;
use membership::generations::Lineage;
use membership::restore_rules::{self, PlannedServers};
use membership::secret::fingerprint;
use membership::secret_form::Evidence;
use meta::{Table, Tables, query};

use crate::config::ClusterConfig;
use crate::identity::{ServerIdentity, inspection};
use crate::peers::calls::{self, Request};
use crate::peers::network::Network;
use crate::process::Process;
use crate::process::environment::Platform;
use crate::recovery::discovery::{FIRST_PHASE, survey};
use crate::recovery::phases::PhaseProgress;
use crate::recovery::{RecoveryHost, generation, situation};
use crate::secrets::master_keys;

/// A plan, and what its switch must know besides.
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
    host: &RecoveryHost,
    options: &RestoreOptions,
    scratch: &Path,
    file: &Path,
    phases: &PhaseProgress,
) -> Result<PreparedPlan> {
    let workspace = Workspace {
        disk: host.platform.disk.clone(),
        dir: scratch,
        progress: phases,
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

    phases.set_progress(FIRST_PHASE, 0, 0);
    let survey = survey(host, |detail| phases.set_detail(detail)).await;
    let current = situation::current(&host.process, &host.leader).await;
    let current = current.as_ref().map(|current| &current.tables);
    let reuses_original_disks = has_disk_of_restore_point(&survey, &tables)?;
    let servers = servers(
        &host.settings,
        &host.network,
        &survey,
        &tables,
        current,
        reuses_original_disks,
    )?;
    let non_peers = generation::non_peer_servers(&host.network).into_iter();
    let non_peers =
        BTreeMap::from_iter(non_peers.map(|(address, other)| (other.profile.name, address)));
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
        phases.set_progress("looking for later changes", 0, 0);
        add_losses(&mut plan, &host.identity, &tables, current).await?;
    }
    if !servers.is_other_store {
        add_lost_keys(&mut plan, &host.process, &host.identity, &tables).await?;
        add_space_requirement(&mut plan, &host.network, &survey, &tables, phases).await?;
    }
    let form_fingerprint = secret_form_fingerprint(&host.identity, &tables)?;
    Ok(PreparedPlan {
        plan,
        reuses_original_disks,
        secret_fingerprint: (!servers.has_store).then_some(form_fingerprint),
    })
}

/// Returns the fingerprint of the form of the cluster secret that the restore point uses, which
/// can be a passphrase without key stretching. The key of its backup is derived from that form. If
/// the point has another secret, this server keeps its current form.
fn secret_form_fingerprint(identity: &ServerIdentity, point: &Snapshot) -> Result<String> {
    let keys = query::url_keys(point)?.into_iter();
    let evidence = Evidence::Keys(keys.map(|(_, row)| row.secret).collect());
    let mut forms = identity.keys.given.forms.iter();
    let form = forms.find(|form| evidence.accepts(form));
    Ok(fingerprint(form.unwrap_or(&identity.keys.cluster)))
}

/// Returns the free bytes of each file system with a disk of this server. It also works while the
/// disks are not open.
pub async fn free_space(machine: &Platform, identity: &ServerIdentity) -> Vec<u64> {
    let server_file = identity.server_file.lock().clone();
    let mut file_systems = BTreeMap::new();
    for disk in server_file.used() {
        let path = disk.path.as_ref().unwrap_or(&identity.data_dir.path);
        // The directory of a new disk may not exist yet. A disk that fails offers no space.
        let space = inspection::on_disk(machine, path, |at| {
            let existing = at.path.ancestors().find(|path| at.disk.exists(path));
            at.disk.space(existing.unwrap_or(Path::new(".")))
        });
        if let Ok(space) = space.await {
            file_systems.insert(space.device, space.free);
        }
    }
    file_systems.into_values().collect()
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

fn servers(
    settings: &ClusterConfig,
    network: &Network,
    survey: &Survey,
    point: &Snapshot,
    current: Option<&Snapshot>,
    reuses_original_disks: bool,
) -> Result<PlannedServers> {
    let own_cluster_id = situation::cluster_id(network);
    let point_cluster_id = query::cluster(point)?.map(|row| format!("{:032x}", row.cluster_id));
    let mut servers = PlannedServers {
        has_store: own_cluster_id.is_some(),
        is_other_store: own_cluster_id.is_some() && own_cluster_id != point_cluster_id,
        ..PlannedServers::default()
    };

    let mut expected_servers = BTreeSet::new();
    for (_, report) in survey.servers.values() {
        let members = report.members.iter();
        let members = members.filter_map(|member| member.server());
        expected_servers.extend(members.map(String::from));
    }
    if let Some(tables) = current.or(reuses_original_disks.then_some(point)) {
        for (_, node) in query::nodes(tables)? {
            expected_servers.extend(node.server().map(String::from));
        }
    }
    // Without the current metadata, only the address book knows the servers that have joined after
    // the restore point.
    if current.is_none() && servers.has_store {
        expected_servers.extend(network.address_book.addresses().into_keys());
    }
    expected_servers.retain(|name| !survey.servers.contains_key(name));
    servers.absent = expected_servers;

    let responses = network.responses.get();
    let strangers = network.gossiper.strangers();
    for address in &settings.join {
        let response = responses.get(address).and_then(|found| found.as_ref().ok());
        let is_planned =
            response.is_some_and(|peer| survey.servers.contains_key(&peer.profile.name));
        // An empty stranger does not count, because a starting server looks like one.
        let has_other_store = strangers
            .iter()
            .any(|(found, other)| found == address && Lineage::of(other).generation > 0);
        if !is_planned && !has_other_store {
            servers.silent_addresses.insert(address.clone());
        }
    }
    Ok(servers)
}

async fn add_losses(
    plan: &mut RestorePlan,
    identity: &ServerIdentity,
    point: &Snapshot,
    current: &Snapshot,
) -> Result<()> {
    plan.knows_losses = true;
    (plan.later_objects, plan.later_names) = losses::later_objects(point, current).await?;
    let current = Access::read(current)?;
    let revocations = Revocations::find(
        point,
        &current,
        Relation::Successor,
        &identity.keys.sealer(),
    )?;
    plan.disabled_keys = revocations.disabled_keys;
    plan.returning_keys = revocations.returning_keys;
    Ok(())
}

async fn add_lost_keys(
    plan: &mut RestorePlan,
    process: &Process,
    identity: &ServerIdentity,
    point: &Snapshot,
) -> Result<()> {
    let mut undecryptable = losses::undecryptable_secrets(point, &identity.keys.sealer())?;
    undecryptable.retain(|name| !name.starts_with(membership::rows::PREFIX));
    if !undecryptable.is_empty() {
        plan.blockers.push(forceable_blocker(
            "the cluster secret of the servers does not decrypt all keys of this restore point, so \
             their clients and encrypted objects would be locked out. Start the servers with the \
             secret of that time in KVFS_OLD_CLUSTER_SECRET"
                .into(),
        ));
    }
    plan.lost_keys.extend(undecryptable);

    let locked_kms_keys = master_keys::missing_in(process, point).await?;
    plan.lacks_master_key = !locked_kms_keys.is_empty();
    if plan.lacks_master_key {
        plan.blockers.push(forceable_blocker(format!(
            "{} lacks a master key of this restore point, so encrypted objects would be \
             unreadable. Start all servers with the master key of that time in \
             KVFS_MASTER_KEY_FILE or KVFS_WRAPPED_KEY_FILE",
            identity.name
        )));
    }
    let describe = |name: &String| format!("encryption key {name}");
    plan.lost_keys.extend(locked_kms_keys.iter().map(describe));
    Ok(())
}

async fn add_space_requirement(
    plan: &mut RestorePlan,
    network: &Network,
    survey: &Survey,
    point: &Snapshot,
    phases: &PhaseProgress,
) -> Result<()> {
    let mut free = Vec::new();
    let mut disks = 0;
    for (name, (_, report)) in &survey.servers {
        let free_on_server: Vec<u64> = calls::send(network, name, Request::FreeSpace)
            .await
            .map_err(|error| Unavailable(format!("{name} has not responded ({error:#})")))?;
        free.extend(free_on_server);
        disks += report.slots.len();
    }
    let stores = Vec::from_iter(survey.disks.values().map(|(store, _)| store.clone()));
    (plan.missing_bytes, plan.space) = losses::missing_data(point, &stores, disks, phases)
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
    plan.blockers.push(forceable_blocker(format!(
        "the missing data needs {} with its copies and parity, but the disks have only {} free. \
         {remedy}",
        human(plan.space.full_bytes),
        human(plan.free_bytes)
    )));
    Ok(())
}

fn forceable_blocker(text: String) -> Blocker {
    Blocker {
        text,
        is_forceable: true,
    }
}
