//! `kvfs backup restore`, which writes the metadata of a restore point, and `kvfs backup fill`,
//! which copies the object data back from the backup.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use bootstrap::seal::Sealer;
use bootstrap::{BackupKey, Secret};
use clap::Args;
use domain::plural::counted_as;
use fsck::Verdict;
use offsite::{DataRestoreReport, OfflineRestoreReport, Point, Repository, StoreClient};

use super::place::{TargetArgs, add_scratch_dir, format_time, select_point};
use crate::confirmation::{Ask, Loss, amount};
use crate::errors::{BackupFault, Incomplete, WrongUsage};
use crate::output::human;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::recovery::{node_backups, offline, show_revocations};
use crate::session::Session;

/// The arguments of `restore`.
#[derive(Args)]
#[command(after_help = "\
`kvfs cluster recover --from TARGET` restores the metadata and the data in one step, while the \
servers are running.

Run this command while the server is stopped, with KVFS_CLUSTER_SECRET, and with the same \
variables and volumes as the server. The command then finds the same data directory.

Examples:
  kvfs backup restore /mnt/backup                      for a new server
  kvfs backup restore /backup /data1 /data2            for a container with `server /data1 /data2`
  kvfs backup restore /mnt/backup --at p12 --force     roll an existing store back")]
pub struct BackupRestore {
    /// Use the restore point with this id, or the last one until a time such as "2h ago". The
    /// default is the newest point.
    #[arg(long, value_name = "ID|TIME")]
    at: Option<String>,
    #[command(flatten)]
    target_args: TargetArgs,
    #[command(flatten)]
    pub destination: Destination,
}

/// The server whose metadata `kvfs backup restore` writes.
#[derive(Args)]
pub struct Destination {
    /// The disks of the server, exactly as on its command line. In a container, the data directory
    /// is often on one of them.
    #[arg(value_name = "DISK")]
    pub disks: Vec<String>,
    /// Write into this data directory. The default is the directory that `kvfs server` would use,
    /// which is ./kvfs-data outside of a container.
    #[arg(long, env = "KVFS_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Roll an existing store back, by moving its metadata aside. Also accept a restore point that
    /// lacks some objects.
    #[arg(long)]
    pub force: bool,
}

/// The arguments of `fill`.
#[derive(Args)]
#[command(after_help = "It can be repeated. The exit code is 11 if objects stay unreadable.")]
pub struct DataRestore {
    #[command(flatten)]
    target_args: TargetArgs,
}

impl BackupRestore {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let force = self.destination.force;
        let data_dir = self.destination.data_dir.as_deref();
        let data_dir = data_dir.context("name the data directory with --data-dir")?;
        let secrets = node_backups::secrets(session)?;
        let missing =
            "set KVFS_CLUSTER_SECRET to the secret of the store, which the server needs too";
        ensure!(!secrets.is_empty(), WrongUsage(missing.into()));
        let progress = Progress::of_text().delayed();
        let (mut context, _) = self.target_args.open(session, &progress).await?;
        offline::set_private_umask();
        let scratch = data_dir.join("meta.restoring");
        // Decrypt only with the cluster secrets. With the key file from `kvfs backup add`, a wrong
        // secret would go unnoticed until the server starts.
        context.keys = secrets.iter().map(BackupKey::derive).collect();
        let sealer = Sealer::new(secrets.iter().map(Secret::expose));
        context.scratch.clone_from(&scratch);

        let repository = Repository::open(context).await?;
        for problem in repository.problems() {
            progress.suspend(|| eprintln!("warning: {problem}"));
        }
        let name = select_point(&repository, self.at.as_deref())?;
        let point = &repository.points[&name];
        if force && data_dir.join("meta").exists() {
            let mut loss = Loss::of(format!(
                "give up all changes after {}",
                format_time(point.time_ms)
            ));
            loss.store = Some(data_dir.display().to_string());
            progress.suspend(|| loss.confirm(session, Ask::IfPromptIsVisible))?;
        }

        let restored = offsite::restore(&repository, name, data_dir, force, sealer).await;
        // Ignore errors: if the restore failed early, the scratch directory does not exist.
        std::fs::remove_dir_all(scratch).ok();
        progress.end();
        let restored = restored?;
        let mut value = serde_json::to_value(&restored)?;
        value["time"] = format_time(point.time_ms).into();
        value["id"] = name.id().into();
        value["data_dir"] = data_dir.display().to_string().into();
        session.show(&value, |out, _| self.show(out, data_dir, point, &restored))?;
        ensure!(restored.lost_objects == 0, BackupFault::Lost);
        Ok(())
    }

    fn show(
        &self,
        out: &mut dyn Write,
        data_dir: &Path,
        point: &Point,
        restored: &OfflineRestoreReport,
    ) -> io::Result<()> {
        let contents = amount(restored.objects, "object", restored.bytes);
        let dir = data_dir.display();
        writeln!(
            out,
            "restored  the metadata of {} into {dir}: {contents}",
            format_time(point.time_ms)
        )?;
        if !restored.is_in_place {
            writeln!(
                out,
                "space     the new disks need {} for all copies and parity, and a single \
                 disk needs {}",
                human(restored.space.full_bytes),
                human(restored.space.minimum_bytes)
            )?;
        }
        if self.destination.force && !restored.is_in_place {
            writeln!(
                out,
                "note      no server has used {dir}, so no store was rolled back"
            )?;
        }
        if restored.lost_objects > 0 {
            writeln!(
                out,
                "lost      {}, such as:",
                counted_as(
                    restored.lost_objects,
                    "object or version",
                    "objects or versions"
                )
            )?;
        }
        for name in restored.lost_names.iter().take(10) {
            writeln!(out, "            {}", OneLine(name))?;
        }
        if let Some(kept) = &restored.old_metadata_dir {
            writeln!(out, "kept      the former metadata, in {}", kept.display())?;
        }
        show_revocations(out, restored.disabled_keys.as_deref())?;
        let keys = if point.master_key_digest.is_some() {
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
            OneLine(&self.target_args.target)
        )
    }
}

impl DataRestore {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let progress = Progress::of_text().delayed();
        let (mut context, _) = self.target_args.open(session, &progress).await?;
        // Without a temporary directory, the index of the chunks stays in memory.
        let _scratch = add_scratch_dir(&mut context).ok();
        let store = StoreClient(session.admin()?);
        let data_restore = offsite::restore_data(&Repository::open(context).await?, &store).await?;
        progress.end();
        session.show(&data_restore, show_data_restore)?;
        ensure!(
            !data_restore.has_lost_objects,
            Incomplete(Verdict::Unreadable)
        );
        ensure!(
            data_restore.hold.is_none() || data_restore.disks_down.is_empty(),
            BackupFault::DisksDown
        );
        Ok(())
    }
}

fn show_data_restore(out: &mut dyn Write, data_restore: &DataRestoreReport) -> io::Result<()> {
    writeln!(
        out,
        "filled    {}",
        amount(data_restore.sent_units, "chunk", data_restore.bytes)
    )?;
    if data_restore.completes_restore {
        let restore = data_restore.restore.as_deref().unwrap_or("restored");
        writeln!(out, "restore   the store is now {}", OneLine(restore))?;
    } else {
        writeln!(
            out,
            "restore   no restore was waiting for its data, so the store keeps its current objects"
        )?;
    }
    if data_restore.has_lost_objects {
        writeln!(
            out,
            "missing   {} neither on the disks nor in the target; `kvfs status` names \
             the affected objects",
            counted_as(data_restore.missing_units, "chunk is", "chunks are")
        )?;
    }
    if data_restore.has_lost_objects && !data_restore.completes_restore {
        // The data restore matches chunks by their ids. It cannot help an object that was written
        // again after the backup, because that object has other chunks.
        writeln!(
            out,
            "next      if an object was rewritten or overwritten after the last restore point, the \
             target still has its earlier form. Copy it out with `kvfs backup get`, or return to \
             that point with `kvfs cluster recover --from TARGET --rollback`"
        )?;
    }
    if !data_restore.disks_down.is_empty() {
        writeln!(
            out,
            "down      {}",
            OneLine(data_restore.disks_down.join(", "))
        )?;
        writeln!(
            out,
            "          start their servers. If they are gone, restore as on new machines"
        )?;
    }
    if let Some(why) = &data_restore.hold {
        writeln!(out, "note      deletes stay on hold: {}", OneLine(why))?;
        writeln!(
            out,
            "          to accept that loss and allow deletes, run `kvfs meta release-hold \
             --force`"
        )?;
    }
    if data_restore.is_paused {
        writeln!(
            out,
            "next      replication, notifications and lifecycle rules wait for `kvfs cluster \
             resume`, which also allows deletes again. {}",
            super::resume::ROLLBACK_CHOICE_ADVICE
        )?;
    }
    Ok(())
}
