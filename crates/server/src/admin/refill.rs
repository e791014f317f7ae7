//! Puts a replaced drive into service without a command.
//!
//! [`membership::disks::refill`] has the conditions.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use admin_api::AdminError;
use admin_api::endpoints::requests::WhichNode;
use admin_api::endpoints::responses::{DiskCondition, Mount, NeedsReplace};
use admin_api::endpoints::{REPLACE_NODE, STATUS};
use admin_api::status::NodeInfo;
use anyhow::{Context, Result, bail};
use domain::member::DiskId;
use membership::disks::refill::{self, Candidate, Slot};
use membership::rows::Refill;
use objects::Objects;

use crate::admin::check;
use crate::disks::slot_states::Acceptance;
use crate::disks::{LocalDisks, drives, mounts};
use crate::identity::ServerIdentity;
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::peers::rows::Row;
use crate::process::Process;
use crate::process::environment::Platform;

/// Interval between checks of the disks that are out of service.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum number of attempts to record an accepted drive. They outlast a change of the leader.
const MAX_ATTEMPTS: u32 = 5;

/// A request to accept a drive is assumed to have no effect once it has failed this long ago.
const TAKES_EFFECT_WITHIN: Duration = Duration::from_secs(30);

/// Finds the replaced drives of this server, and asks the leader to accept them.
pub struct Refiller {
    pub process: Arc<Process>,
    pub machine: Platform,
    pub identity: Arc<ServerIdentity>,
    pub network: Arc<Network>,
    pub leader: ToLeader,
    pub local_disks: Arc<LocalDisks>,
}

/// Puts the replaced drives of this server into service, until the future is dropped.
pub async fn follow(refiller: Arc<Refiller>, objects: Objects) {
    let mut logged = String::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let view = objects.view();
        let has_candidate = |mount: &Mount| {
            let address = DiskId::new(&refiller.identity.name, mount.slot).address();
            matches!(mount.condition, DiskCondition::Good | DiskCondition::Empty)
                && view.nodes.iter().any(|node| {
                    node.addr == address
                        && refill::is_out_of_service(
                            node,
                            refiller.local_disks.local_node(&address),
                        )
                })
        };
        if !mounts::current(&refiller.local_disks)
            .iter()
            .any(has_candidate)
        {
            continue;
        }
        match accept_drives(&refiller).await {
            Ok(Some(reason)) if reason != logged => {
                tracing::warn!("{reason}; `kvfs status` shows the next step");
                logged = reason;
            }
            Ok(_) => {}
            Err(error) => tracing::debug!("failed to accept a drive, will retry: {error:#}"),
        }
    }
}

/// Starts the server again when a drive is mounted on a directory that was empty at the start, and
/// a watcher cannot take that drive.
pub async fn await_mounts(refiller: Arc<Refiller>) {
    let is_awaited = |mount: &Mount| {
        let is_watched = refiller.local_disks.slots.facts(mount.slot).is_watched;
        mounts::disk_header(&refiller.local_disks, mount.slot).is_none()
            && refill::awaits_mount(
                mount,
                &refiller.local_disks.at_start.dedicated_disks,
                is_watched,
            )
    };
    let mut awaited = mounts::current(&refiller.local_disks);
    loop {
        awaited.retain(is_awaited);
        if awaited.is_empty() {
            return;
        }
        let now = drives::dedicated(&refiller.machine, &refiller.process.config).await;
        let is_mounted = |mount: &&Mount| refill::is_among(mount, &now) && is_awaited(mount);
        if let Some(mount) = awaited.iter().find(is_mounted) {
            tracing::warn!("{} is mounted now, so the server starts again", mount.path);
            return refiller.process.restart.cancel();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Accepts all drives that meet the conditions. Returns why an empty drive stays unused.
async fn accept_drives(refiller: &Refiller) -> Result<Option<String>> {
    let status = refiller.leader.admin().fetch(&STATUS).await?;
    let is_store_recovering = status.outdated.is_some() || status.hold_deletes.is_some();

    let mut reason = None;
    let mut new_drives = Vec::new();
    for mount in mounts::current(&refiller.local_disks) {
        let address = DiskId::new(&refiller.identity.name, mount.slot).address();
        let Some(node) = status.nodes.iter().find(|node| node.addr == address) else {
            continue;
        };
        let slot = Slot {
            condition: mount.condition,
            state: node.state,
            directory: node.directory,
            is_store_recovering,
        };
        match refill::classify(slot) {
            Some(Candidate::Formatted) => reinstate_former_drive(refiller, node, &mount).await?,
            Some(Candidate::Empty) => match why_not_accepted(&mount) {
                Some(why) => {
                    let path = &mount.path;
                    reason = Some(format!(
                        "the empty drive {path} is not refilled automatically, because {why}"
                    ));
                }
                None => new_drives.push((node, mount)),
            },
            None => {}
        }
    }
    if new_drives.is_empty() {
        return Ok(reason);
    }

    let begun = tokio::time::Instant::now();
    let is_complete =
        refill::has_all_data(&check::ask_now(&refiller.network, &refiller.leader).await?);
    let pause = check::pause_after(begun);
    if !is_complete {
        tokio::time::sleep(pause).await;
        return Ok(Some(format!(
            "the empty drive {} is not refilled yet, because some objects may depend on the old \
             drive",
            new_drives[0].1.path
        )));
    }
    // The check can take long, so make sure that the same kind of drive is still there.
    for (node, mount) in new_drives {
        refiller.local_disks.slots.reinspect().await;
        if mounts::current(&refiller.local_disks).contains(&mount) {
            let path = &mount.path;
            match accept(&refiller.leader, &refiller.local_disks, node, &mount).await {
                Ok(()) => tracing::warn!("{path} is a new drive, and is being refilled"),
                Err(error) => {
                    reason = Some(format!(
                        "accepting the empty drive {path} failed: {error:#}"
                    ));
                    tokio::time::sleep(pause).await;
                }
            }
        }
    }
    Ok(reason)
}

/// Returns why an empty drive is not certain to be new, or cannot be written.
fn why_not_accepted(mount: &Mount) -> Option<&'static str> {
    let of_drive = mount.needs_replace.map(|reason| match reason {
        NeedsReplace::OtherFiles => "it has other files",
        NeedsReplace::SharedFileSystem => {
            "it is not a file system of its own, so the real drive may just not be mounted"
        }
        NeedsReplace::OtherMountPoint => {
            "it is not known to be mounted where the old drive was, so the real drive may just not \
             be mounted"
        }
    });
    let of_owner = mount
        .chown
        .as_ref()
        .map(|_| "the server may not write to it");
    of_owner.or(of_drive)
}

/// Puts an old drive back into service if it returns after this loop has accepted a new drive in
/// its place.
async fn reinstate_former_drive(refiller: &Refiller, node: &NodeInfo, mount: &Mount) -> Result<()> {
    let row = Row::read(&refiller.leader, Refill::path(node.id)).await?;
    // The server's own record only counts if the leader is too old to report a lost incarnation,
    // because an old drive can bring an outdated data directory back with it.
    let registered = node.incarnation.as_ref().or(node.lost_incarnation.as_ref());
    let recorded = refiller
        .identity
        .disk(mount.slot)
        .and_then(|disk| disk.incarnation);
    let last = registered.cloned().or(recorded);
    let local = refiller.local_disks.local_node(&node.addr);
    if refill::is_former_drive(node.id, local, &row.value, last.as_deref()) {
        accept(&refiller.leader, &refiller.local_disks, node, mount).await?;
        tracing::warn!(
            "the former drive is back at {}, and its files are used again",
            mount.path
        );
    }
    Ok(())
}

/// Asks the leader to accept the drive that is now mounted in the place of `node`. Records the
/// drive's incarnation (the id generated at formatting), so that [`reinstate_former_drive`] knows
/// that the replacement was automatic.
async fn accept(
    leader: &ToLeader,
    local_disks: &LocalDisks,
    node: &NodeInfo,
    mount: &Mount,
) -> Result<()> {
    let accepted = replace(leader, local_disks, node, mount).await?;

    // Another server can change the configuration at the same time. If all attempts fail, an old
    // drive that returns needs `kvfs disk replace`.
    let mut attempts = 0;
    loop {
        attempts += 1;
        match record(leader, node, accepted.incarnation.clone()).await {
            Err(_) if attempts < MAX_ATTEMPTS => tokio::time::sleep(POLL_INTERVAL).await,
            recorded => return recorded,
        }
    }
}

/// Sends [`REPLACE_NODE`]. While that can take effect, the watcher offers no other directory in
/// this slot, so the leader cannot format the bare mount point if the drive is unmounted meanwhile.
async fn replace(
    leader: &ToLeader,
    local_disks: &LocalDisks,
    node: &NodeInfo,
    mount: &Mount,
) -> Result<NodeInfo> {
    let slot = local_disks
        .slots
        .all
        .get(&mount.slot)
        .context("it has no slot")?;
    let found = local_disks.slots.found.lock().clone();
    let own = found.get(Path::new(&mount.path));
    let drive = own.and_then(|own| own.drive.clone());
    let announce = |ends_at: Option<tokio::time::Instant>| {
        let acceptance = drive.clone().map(|drive| Acceptance { drive, ends_at });
        slot.facts.lock().acceptance = acceptance;
    };

    // A watcher publishes its inspection before it offers a directory. So either it sees the
    // announcement, or this comparison sees the change.
    announce(None);
    if !mounts::current(local_disks).contains(mount) {
        announce(Some(tokio::time::Instant::now()));
        bail!("{} has changed a moment ago", mount.path);
    }
    let which = WhichNode::new(&node.addr);
    let accepted = leader.admin().send(&REPLACE_NODE, &which).await;
    let reason = match &accepted {
        Err(AdminError::Conflict(reason)) => Some(reason.clone()),
        _ => None,
    };
    slot.facts.lock().refusal = drive.clone().zip(reason);
    if accepted.is_ok() {
        slot.facts.lock().acceptance = None;
    } else {
        announce(Some(tokio::time::Instant::now() + TAKES_EFFECT_WITHIN));
    }
    Ok(accepted?)
}

async fn record(leader: &ToLeader, node: &NodeInfo, incarnation: Option<String>) -> Result<()> {
    let mut row = Row::read(leader, Refill::path(node.id)).await?;
    row.value.accepted_incarnation = incarnation;
    row.write(leader).await
}
