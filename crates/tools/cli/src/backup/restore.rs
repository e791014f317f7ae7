//! `kvfs backup restore` and `fill`.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use offsite::{Filled, Point, Repository, Restored, Store};

use super::place::{Place, select, time};
use crate::errors::{BackupFault, WrongUsage};
use crate::gate::{Ask, Loss, amount};
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::recovery::{REVOKE_AGAIN, node_backups, offline};
use crate::session::Session;

/// The arguments of `restore`.
#[derive(Args)]
pub struct Restore {
    /// Use the last point until this time, such as "2h ago". Default: the newest.
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// The data directory of the first server, which must not run.
    #[arg(
        long,
        env = "KVFS_DATA_DIR",
        value_name = "DIR",
        default_value = "kvfs-data"
    )]
    data_dir: PathBuf,
    /// Move existing metadata aside, and accept a point that lacks objects.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    place: Place,
}

/// The arguments of `fill`.
#[derive(Args)]
#[command(after_help = "It can be repeated. The exit code is 11 if objects stay unreadable.")]
pub struct Fill {
    #[command(flatten)]
    place: Place,
}

impl Restore {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let secrets = node_backups::keys(session)?;
        let missing =
            "set KVFS_CLUSTER_SECRET to the secret of the store, which the server needs too";
        ensure!(!secrets.is_empty(), WrongUsage(missing.into()));
        let progress = Progress::of_text().delayed();
        let (mut context, _) = self.place.open(session, &progress).await?;
        offline::keep_private();
        let scratch = self.data_dir.join("meta.restoring");
        // A key file would hide a wrong secret until the start of the server.
        context.keys = secrets;
        context.scratch.clone_from(&scratch);

        let repository = Repository::open(context).await?;
        for problem in repository.problems() {
            progress.suspend(|| eprintln!("warning: {problem}"));
        }
        let name = select(&repository, self.at.as_deref())?;
        let point = &repository.points[&name];
        if self.force && self.data_dir.join("meta").exists() {
            let mut loss = Loss::of(format!("give up all changes after {}", time(point.time_ms)));
            loss.store = Some(self.data_dir.display().to_string());
            progress.suspend(|| loss.pass(session, Ask::IfSeen))?;
        }

        let restored = offsite::restore(&repository, name, &self.data_dir, self.force).await;
        // After an early error, it does not exist.
        std::fs::remove_dir_all(scratch).ok();
        progress.end();
        let restored = restored?;
        let mut value = serde_json::to_value(&restored)?;
        value["time"] = time(point.time_ms).into();
        session.show(&value, |out, _| self.show(out, point, &restored))?;
        ensure!(restored.lost_objects == 0, BackupFault::Lost);
        Ok(())
    }

    fn show(&self, out: &mut dyn Write, point: &Point, restored: &Restored) -> io::Result<()> {
        let contents = amount(restored.objects, "object", restored.bytes);
        let dir = self.data_dir.display();
        writeln!(
            out,
            "restored  the metadata of {} into {dir}: {contents}",
            time(point.time_ms)
        )?;
        if restored.lost_objects > 0 {
            writeln!(
                out,
                "lost      {} objects or versions, such as:",
                restored.lost_objects
            )?;
        }
        for name in restored.lost_names.iter().take(10) {
            writeln!(out, "            {}", OneLine(name))?;
        }
        if let Some(kept) = &restored.kept {
            writeln!(out, "kept      the former metadata, in {}", kept.display())?;
        }
        writeln!(out, "note      {REVOKE_AGAIN}")?;
        let keys = if point.master_key.is_some() {
            "secret and its master key"
        } else {
            "secret"
        };
        if restored.is_in_place {
            writeln!(out, "next      start this server, and then the others")?;
        } else {
            writeln!(
                out,
                "next      start `kvfs server` with empty disks and this {keys}"
            )?;
            writeln!(
                out,
                "          let further servers join it, but none of the old store"
            )?;
        }
        writeln!(
            out,
            "          run `kvfs backup fill {}`",
            OneLine(&self.place.target)
        )
    }
}

impl Fill {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let progress = Progress::of_text().delayed();
        let (context, _) = self.place.open(session, &progress).await?;
        let store = Store(session.admin()?);
        let filled = offsite::fill(&Repository::open(context).await?, &store).await?;
        progress.end();
        session.show(&filled, show_fill)?;
        ensure!(!filled.has_lost_objects, BackupFault::Lost);
        ensure!(
            filled.hold.is_none() || filled.disks_down.is_empty(),
            BackupFault::DisksDown
        );
        Ok(())
    }
}

fn show_fill(out: &mut dyn Write, filled: &Filled) -> io::Result<()> {
    writeln!(
        out,
        "filled    {}",
        amount(filled.sent, "chunk", filled.bytes)
    )?;
    if filled.has_lost_objects {
        writeln!(
            out,
            "lost      the target lacks {} more; `kvfs status` names the objects",
            filled.lacking
        )?;
    }
    if !filled.disks_down.is_empty() {
        writeln!(out, "down      {}", OneLine(filled.disks_down.join(", ")))?;
        writeln!(
            out,
            "          start their servers. If they are gone, restore as on new machines"
        )?;
    }
    if let Some(why) = &filled.hold {
        writeln!(out, "note      deletes stay on hold: {}", OneLine(why))?;
        writeln!(
            out,
            "          to give that up, run `kvfs meta release-hold --force`"
        )?;
    }
    if filled.is_paused {
        writeln!(
            out,
            "next      webhooks and lifecycle rules wait for `kvfs backup resume`"
        )?;
    }
    Ok(())
}
