//! `kvfs disk`: all tasks on the disks of servers, by names such as `a:/mnt/d2`.

mod lose;
mod service;

use admin_api::endpoints::PLAN_DRAIN;
use admin_api::endpoints::requests::WhichNode;
use anyhow::Result;
use clap::Subcommand;

use super::disk_name::DiskName;
use super::node::{self, DrainRequest, Labels};
use super::remove::RemoveDisk;
use super::replace::Replace;
use super::servers::labelled_disk_table;
use super::{list, named, of_plan};
use crate::session::Session;

/// Disks: list, replace, detach, attach, remove, drain, lose, relabel.
#[derive(Subcommand)]
pub enum Disk {
    /// List the disks of all servers.
    List,
    /// Accept a new disk in the place of an old one, and rebuild the old disk's data.
    #[command(after_help = "\
First mount the new disk at the path of the old one. The server usually accepts it by itself, and \
`kvfs status` says if it needs this command or a restart. The command succeeds if the disk is \
already accepted.

Example: kvfs disk replace a:/mnt/d2")]
    Replace {
        /// The disk, as `kvfs disk list` shows it.
        #[arg(value_name = "SERVER:PATH", value_parser = DiskName::parse)]
        disk: DiskName,
        /// Continue even if the directory does not seem to be a mounted disk, or if the old disk
        /// may hold the only copies of some objects. Those objects then stay unreadable.
        #[arg(long)]
        force: bool,
    },
    /// Take a working disk out of service, so that it can be unmounted while its server runs.
    Detach(service::Detach),
    /// Check a disk that was detached or has failed, and use it again.
    Attach(service::Attach),
    /// Remove a disk for good, after moving its data to the others.
    Remove(RemoveDisk),
    /// Move all data away from a disk, without removing it. Reads and writes continue.
    #[command(after_help = "Example: kvfs disk drain a:/mnt/d2 --wait")]
    Drain {
        /// The disk, as `kvfs disk list` shows it.
        #[arg(value_name = "SERVER:PATH", value_parser = DiskName::parse)]
        disk: DiskName,
        /// Wait until the disk is empty, and show the progress.
        #[arg(long, conflicts_with = "undo")]
        wait: bool,
        /// Stop a drain that is in progress, and use the disk again.
        #[arg(long)]
        undo: bool,
    },
    /// Stop waiting for a disk that is down, and rebuild its data on the other disks at once.
    Lose(lose::Lose),
    /// Change a disk's storage class, failure domain or weight.
    #[command(after_help = "\
Examples:
  kvfs disk relabel a:/mnt/d2 --domain rack-1
  kvfs disk relabel a:/mnt/d2 --class ssd
  kvfs disk relabel a:/mnt/d2 --weight 3000         as much data as a disk of 3000 GiB
  kvfs disk relabel a:/mnt/d2 --class ''            back to the default class")]
    Relabel {
        /// The disk, as `kvfs disk list` shows it.
        #[arg(value_name = "SERVER:PATH", value_parser = DiskName::parse)]
        disk: DiskName,
        /// The new labels.
        #[command(flatten)]
        labels: Labels,
    },
}

impl Disk {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let admin = session.admin()?;
        match self {
            Self::List => {
                let listing = list(&admin).await?;
                let disks: Vec<_> = listing
                    .servers
                    .iter()
                    .flat_map(|server| &server.disks)
                    .collect();
                session.show(&disks, |out, disks| labelled_disk_table(out, disks))
            }
            Self::Replace { disk, force } => {
                let only = Some(disk.address(&named(list(&admin).await?, &disk.server)?)?);
                Replace {
                    name: disk.server,
                    force,
                    only,
                }
                .run(session)
                .await
            }
            Self::Detach(detach) => detach.run(session).await,
            Self::Attach(attach) => attach.run(session).await,
            Self::Remove(remove) => remove.run(session).await,
            Self::Drain { disk, wait, undo } => {
                let address = disk.fetch(&admin).await?.addr;
                if undo {
                    return node::node_drain(session, &address, wait, DrainRequest::Undo).await;
                }
                let plan = admin.query(&PLAN_DRAIN, &WhichNode::new(&address)).await;
                let plan = plan.map_err(of_plan)?;
                for warning in &plan.warnings {
                    eprintln!("warning: {warning}");
                }
                node::node_drain(session, &address, wait, DrainRequest::Planned(plan)).await
            }
            Self::Lose(lose) => lose.run(session).await,
            Self::Relabel { disk, labels } => {
                let address = disk.fetch(&admin).await?.addr;
                node::node_label(session, &address, &labels.into()).await
            }
        }
    }
}
