//! `kvfs disk lose`: ends the wait for a disk that is down, so that its data is rebuilt at once.

use anyhow::Result;
use clap::Args;
use domain::view::Health;
use membership::disk_names;

use crate::cluster::disk_name::DiskName;
use crate::cluster::node::node_lose;
use crate::cluster::servers::disk_name;
use crate::confirmation::{Ask, Loss};
use crate::session::Session;

/// The arguments.
#[derive(Args)]
#[command(after_help = "\
kvfs does this by itself after the repair delay (KVFS_REPAIR_AFTER), unless half of the disks are \
down. The disk stays in the store, and its copies are used again if it returns.

Example: kvfs disk lose a:/mnt/d2")]
pub struct Lose {
    /// The disk, as `kvfs disk list` shows it.
    #[arg(value_name = "SERVER:PATH", value_parser = DiskName::parse)]
    disk: DiskName,
    /// Give the disk up even if it responds. It stays unused until you run `kvfs disk replace`.
    #[arg(long)]
    force: bool,
    /// Continue without asking. The question only appears on a terminal, and only with --force or
    /// if the disk may have the last copies of some objects.
    #[arg(short, long)]
    yes: bool,
}

impl Lose {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let admin = session.admin()?;
        let disk = self.disk.fetch(&admin).await?;
        let name = disk_name(&disk);

        let mut loss = Loss::of(format!("give up the disk {name}"));
        // A failed check must not block this command, which is meant for emergencies. It only
        // causes the warning. The store itself refuses to give up the last copies on a disk that
        // is up.
        if disk.health != Health::Up
            && disk.copies > 0
            && !admin.has_all_data().await.unwrap_or(false)
        {
            loss.warnings.push(format!(
                "{name} may have the last copies of some objects, which kvfs cannot rebuild. Do \
                 not erase the disk"
            ));
        }
        if self.force {
            loss.warnings.push(format!(
                "kvfs will not use this disk again, even if it works, until you run `kvfs disk \
                 replace {}`",
                disk_names::argument(&disk)
            ));
        }
        loss.confirm(session, Ask::IfWarned.unless(self.yes))?;

        node_lose(session, &disk.addr, name, self.force).await
    }
}
