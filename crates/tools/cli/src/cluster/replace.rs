//! `kvfs cluster replace`: accepts the empty disks of a server as new, and declares its missing
//! disks lost. `kvfs disk replace` does the same for one disk.

use admin_api::endpoints::requests::{NodeDrain, NodeLoss, WhichNode};
use admin_api::endpoints::responses::{DiskCondition, DiskSwap, Mount, Server};
use admin_api::endpoints::{ADD_NODE, DRAIN_NODE, LOSE_NODE, REPLACE_NODE};
use admin_api::status::{NodeInfo, WrongDirectory};
use admin_api::{AdminError, AdminErrorKind};
use anyhow::{Result, bail};
use clap::Args;
use client::HttpAdmin;
use domain::member::DiskId;
use health::advice::{LAST_COPIES, replacement};
use serde_json::json;

use super::{list, named};
use crate::output::terminal::OneLine;
use crate::session::Session;

/// The arguments.
#[derive(Args)]
#[command(after_help = "\
First start the server, or a new machine with the same server name.")]
pub struct Replace {
    /// The name of the server.
    pub(super) name: String,
    /// Continue even if the directory does not seem to be a mounted disk, or if the old disk may
    /// hold the only copies of some objects. Those objects then stay unreadable.
    #[arg(long)]
    pub(super) force: bool,
    /// The address of the only disk to replace.
    #[arg(skip)]
    pub(super) only: Option<String>,
}

impl Replace {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let admin = session.admin()?;
        // Run this check before listing the servers. It makes the leader probe the disks, so that
        // the list is up to date even for a server that has only just started.
        let has_all_data = match admin.has_all_data().await {
            // Ignore the error, because `--force` continues whatever the result is.
            Err(_) if self.force => false,
            checked => checked?,
        };
        let mut server = named(list(&admin).await?, &self.name)?;
        if let Some(address) = &self.only {
            server.disks.retain(|disk| disk.addr == *address);
            let slot = DiskId::from_address(address).map(|disk| disk.slot);
            server.mounts.retain(|mount| Some(mount.slot) == slot);
        }
        if !server.is_up {
            bail!(AdminError::Unavailable(format!(
                "{} does not respond; start it, or a new machine with its name",
                self.name
            )));
        }
        if let Some(blocker) = blocker(&server, has_all_data).filter(|_| !self.force) {
            let restart = if server.mounts.iter().all(is_watched) {
                String::new()
            } else {
                format!(" and restart {}", self.name)
            };
            bail!(AdminError::Conflict(format!(
                "{blocker}. Nothing was changed: mount the disks{restart}, or accept this with \
                 --force"
            )));
        }
        if let Some(problem) = unusable(&server, self.only.is_some()) {
            bail!(AdminError::Conflict(problem));
        }
        replace(session, &admin, server, self.only.is_some(), has_all_data).await
    }
}

/// Returns whether the running server notices another disk at this path.
fn is_watched(mount: &Mount) -> bool {
    matches!(mount.swap, DiskSwap::Live | DiskSwap::Container)
}

fn mount_of<'a>(server: &'a Server, disk: &NodeInfo) -> Option<&'a Mount> {
    let slot = disk.disk_id()?.slot;
    server.mounts.iter().find(|mount| mount.slot == slot)
}

/// Returns the reasons to refuse that `--force` overrides. The loss of last copies comes first, so
/// that nobody accepts it unseen while overriding a harmless reason.
fn blocker(server: &Server, has_all_data: bool) -> Option<String> {
    let warning = server.disks.iter().find_map(|disk| {
        let mount = mount_of(server, disk)?;
        // A running server reports an unmounted disk before the leader has probed its directory.
        let is_changed = disk.directory.is_some() || mount.condition == DiskCondition::NotMounted;
        mount.warning.clone().filter(|_| is_changed)
    });
    let mut left_out = server.mounts.iter().filter(|mount| mount.slot == 0);
    let warning = warning.or(left_out.find_map(|mount| mount.warning.clone()));

    let last_copies = (server.disks.iter().any(drops_copies) && !has_all_data)
        .then(|| "the old disks may have the last copies of some objects".to_string());
    let reasons = Vec::from_iter(last_copies.into_iter().chain(warning));
    (!reasons.is_empty()).then(|| reasons.join(". Besides, "))
}

/// Returns whether accepting the new directory of a disk gives up copies. A disk that was only set
/// back to an older state loses none, because its files are used again.
pub(super) fn drops_copies(disk: &NodeInfo) -> bool {
    disk.copies > 0 && disk.directory.is_some() && disk.directory != Some(WrongDirectory::Other)
}

/// Returns a reason to refuse that `--force` does not override, because the server cannot use the
/// disk. The replacement of a whole server skips a foreign disk, like any other faulty one.
fn unusable(server: &Server, is_one_disk: bool) -> Option<String> {
    let name = &server.name;
    server.mounts.iter().find_map(|mount| match &mount.chown {
        Some(chown) => Some(format!(
            "the server cannot write to {name}:{}, so nothing was changed. Run `{chown}` {}, \
             and then run this command again",
            mount.path,
            replacement::on_machine(name, mount)
        )),
        None if is_one_disk && mount.condition == DiskCondition::Foreign => Some(format!(
            "the disk at {name}:{} belongs to another cluster, another server or another path, and \
             may have the only copies of its data, so nothing was changed. Unmount it, and mount \
             an empty disk",
            mount.path
        )),
        None => None,
    })
}

/// Returns the next step for each disk that cannot store data, such as one that has failed.
fn faults(server: &Server, has_all_data: bool) -> Vec<String> {
    let name = &server.name;
    let faulty = server
        .mounts
        .iter()
        .filter(|mount| mount.condition.is_faulty());
    let caution = if has_all_data {
        String::new()
    } else {
        format!(", and {LAST_COPIES}. Only if you accept their loss")
    };
    let steps = faulty.map(|mount| {
        format!(
            "{name}:{} {}{caution}: {}",
            mount.path,
            mount.condition.phrase(),
            replacement::new_disk(name, mount)
        )
    });
    steps.collect()
}

/// Returns whether the store uses the disk that is now in the place of `disk`. A server can accept
/// a new disk by itself at any moment.
async fn is_accepted(admin: &HttpAdmin, server: &str, disk: &NodeInfo) -> Result<bool, AdminError> {
    // `disk` can already have the new incarnation, beside the result of an earlier probe. So let
    // the leader probe the disks again. The result of the check itself does not matter here.
    admin.has_all_data().await.ok();
    let now = named(list(admin).await?, server)?;
    Ok(now.disks.iter().any(|other| {
        let is_known = other.incarnation != disk.incarnation || other.directory.is_none();
        other.addr == disk.addr && !other.lost && is_known
    }))
}

async fn replace(
    session: &mut Session<'_>,
    admin: &HttpAdmin,
    server: Server,
    is_one_disk: bool,
    has_all_data: bool,
) -> Result<()> {
    let faults = faults(&server, has_all_data);
    let mut replaced = Vec::new();
    let has_new_disk = server.disks.iter().any(|disk| disk.directory.is_some());
    let is_missing = |disk: &&NodeInfo| {
        let slots = server.slots.as_ref().zip(disk.disk_id());
        slots.is_some_and(|(slots, id)| !slots.contains(&id.slot))
    };
    let (missing, present): (Vec<_>, Vec<_>) = server.disks.iter().partition(is_missing);
    let is_in_use = !present.is_empty();
    for disk in present {
        let is_read_only =
            mount_of(&server, disk).is_some_and(|mount| mount.condition == DiskCondition::ReadOnly);
        match admin.send(&REPLACE_NODE, &WhichNode::new(&disk.addr)).await {
            Ok(_) => replaced.push(disk.addr.clone()),
            // The disk is the one that the cluster already knows, so there is nothing to replace.
            Err(AdminError::Conflict(_)) if disk.directory.is_none() && !disk.lost => {}
            Err(error @ AdminError::Conflict(_)) => {
                if !is_accepted(admin, &server.name, disk).await? {
                    return Err(error.into());
                }
                replaced.push(disk.addr.clone());
            }
            // This disk has failed, and is not the new one. Skip it so that the new disk is still
            // accepted. `kvfs status` reports the failure. A read-only disk is no error even
            // without a new disk, whether or not its server has let go of it.
            Err(AdminError::Unavailable(_))
                if disk.directory.is_none() && (has_new_disk || is_read_only) => {}
            Err(AdminError::Unavailable(_)) if !faults.is_empty() => {
                bail!(AdminError::Unavailable(faults.join("; ")))
            }
            Err(error) => return Err(error.into()),
        }
    }

    // Also register each new disk that is mounted at the path of a removed one. It has no data node
    // yet, so the loop above has missed it.
    for mount in server
        .mounts
        .iter()
        .filter(|mount| mount.is_replaced && mount.warning.is_none())
    {
        let address = DiskId::new(&server.name, mount.slot).address();
        if server.disks.iter().all(|disk| disk.addr != address) {
            admin.send(&ADD_NODE, &WhichNode::new(&address)).await?;
            replaced.push(address);
        }
    }

    let given_up: Vec<_> = missing.iter().map(|disk| &disk.addr).collect();
    for address in &given_up {
        give_up(admin, address).await?;
    }
    session.show(
        &json!({ "replaced": replaced, "given_up": given_up, "faults": faults }),
        |out, _| {
            for disk in &missing {
                let name = OneLine(super::servers::disk_name(disk));
                writeln!(out, "gave up {name}, because the server runs without it")?;
            }
            for fault in &faults {
                writeln!(out, "{}", OneLine(fault))?;
            }
            match replaced.len() {
                0 if is_one_disk && is_in_use && faults.is_empty() => writeln!(
                    out,
                    "{} has no new disk at this path, because it already uses the disk there",
                    server.name
                ),
                0 if is_one_disk => writeln!(out, "{} has no new disk at this path", server.name),
                0 => writeln!(out, "{} has no new disk", server.name),
                count => writeln!(
                    out,
                    "accepted {count} of {} disks as new; `kvfs status` shows the repair",
                    server.disks.len().max(server.mounts.len())
                ),
            }
        },
    )
}

/// Declares a disk lost, so that repair creates its copies elsewhere, and drains it, so that its
/// server finally removes it from the list of disks.
async fn give_up(admin: &HttpAdmin, address: &str) -> Result<(), AdminError> {
    admin
        .send(&LOSE_NODE, &NodeLoss::new(address, false))
        .await?;
    let drain = NodeDrain::new(address, true);
    match admin.send(&DRAIN_NODE, &drain).await {
        // If too few other disks are left, the disk stays in the list as lost.
        Err(error) if error.kind() == AdminErrorKind::Conflict => Ok(()),
        drained => drained.map(drop),
    }
}
