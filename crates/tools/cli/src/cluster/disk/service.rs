//! `kvfs disk detach` and `kvfs disk attach`: take a disk out of service while its server keeps
//! running, and return it.

use admin_api::AdminError;
use admin_api::endpoints::requests::WhichDisk;
use admin_api::endpoints::responses::DiskCondition;
use admin_api::endpoints::{ATTACH_DISK, DETACH_DISK};
use anyhow::{Result, bail};
use clap::Args;
use client::HttpAdmin;
use domain::member::DiskId;
use health::advice::replacement;
use membership::disk_names;

use crate::cluster::disk_name::DiskName;
use crate::cluster::{list, named};
use crate::errors::NotFound;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// The arguments of `kvfs disk detach`.
#[derive(Args)]
#[command(after_help = "\
The disk keeps its data, and stays detached after a restart. Return it with `kvfs disk attach`, or \
mount a new disk at its path. Until then it counts as down, so kvfs rebuilds its data on the other \
disks after the repair delay. A disk that has failed needs no command.

Example: kvfs disk detach a:/mnt/d2")]
pub struct Detach {
    /// The disk, as `kvfs disk list` shows it.
    #[arg(value_name = "SERVER:PATH", value_parser = DiskName::parse)]
    disk: DiskName,
    /// Continue even if the disk may hold the only copies of some objects. Those objects are then
    /// unreadable until you attach it again.
    #[arg(long)]
    force: bool,
}

/// The arguments of `kvfs disk attach`.
#[derive(Args)]
#[command(after_help = "\
A disk waits for this command if it was detached, if it has failed to sync, or if it has failed \
again after its return. After a failed sync, first unmount the disk and mount it again. For a new \
disk, see `kvfs disk replace`.

Example: kvfs disk attach a:/mnt/d2")]
pub struct Attach {
    /// The disk, as `kvfs disk list` shows it.
    #[arg(value_name = "SERVER:PATH", value_parser = DiskName::parse)]
    disk: DiskName,
    /// Continue after a failed sync, although the server has not seen the disk unmounted. Without
    /// an unmount, kvfs may count data as stored that exists only in memory.
    #[arg(long)]
    force: bool,
}

impl Detach {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let admin = session.admin()?;
        let which = WhichDisk {
            // A disk that was removed has no data node, but its server still keeps it busy.
            addr: present_address(&admin, &self.disk).await?,
            force: self.force,
        };
        let change = admin.send(&DETACH_DISK, &which).await?;

        if change.stops_uploads {
            eprintln!("warning: without this disk, too few disks are up, so uploads fail");
        }
        let name = OneLine(format!("{}:{}", self.disk.server, change.disk.path));
        session.show(&change, |out, change| {
            if change.changed {
                writeln!(out, "detached {name}")?;
            } else {
                writeln!(out, "{name} is already detached")?;
            }
            if let Some(unmount) = replacement::unmount(&self.disk.server, &change.disk) {
                writeln!(out, "to take it out, {}", OneLine(unmount))?;
            }
            writeln!(
                out,
                "to use it again, run `kvfs disk attach {}`",
                disk_names::of_mount(&self.disk.server, &change.disk)
            )
        })
    }
}

impl Attach {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let admin = session.admin()?;
        let addr = match present_address(&admin, &self.disk).await {
            // Listing the disks needs a leader, but the server can find this one without it.
            Err(error) if matches!(error.downcast_ref(), Some(AdminError::Unavailable(_))) => {
                self.disk.to_string()
            }
            found => found?,
        };
        let which = WhichDisk {
            addr,
            force: self.force,
        };
        let change = admin.send(&ATTACH_DISK, &which).await?;

        let name = OneLine(format!("{}:{}", self.disk.server, change.disk.path));
        session.show(&change, |out, change| {
            if change.disk.condition == DiskCondition::ReadOnly {
                writeln!(out, "attached {name}, but only for reads")
            } else if change.changed {
                writeln!(out, "attached {name}; `kvfs status` shows its check")
            } else {
                writeln!(out, "{name} is already attached")
            }
        })
    }
}

/// Fetches the address of a disk. Fails if its server was started without the disk.
async fn present_address(admin: &HttpAdmin, name: &DiskName) -> Result<String> {
    let server = named(list(admin).await?, &name.server)?;
    let address = name.address(&server)?;
    let slot = DiskId::from_address(&address)
        .map(|disk| disk.slot)
        .filter(|slot| *slot > 0);
    let mut mounts = server.mounts.iter();
    if server.slots.is_some() && !mounts.any(|mount| Some(mount.slot) == slot) {
        bail!(NotFound(format!(
            "{} was started without the disk {name}; `kvfs status` shows the next step",
            server.name
        )));
    }
    Ok(address)
}
