//! `kvfs backup fill`, which copies the object data back from the backup.

use std::io::{self, Write};

use anyhow::{Result, ensure};
use clap::Args;
use domain::plural::counted_as;
use fsck::Verdict;
use offsite::Repository;
use recovery::DataRestoreReport;

use super::place::{TargetArgs, add_scratch_dir};
use super::{ROLLBACK_CHOICE_ADVICE, supported_store};
use crate::confirmation::amount;
use crate::errors::{BackupFault, Incomplete};
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// The arguments of `fill`.
#[derive(Args)]
#[command(after_help = "It can be repeated. The exit code is 11 if objects stay unreadable.")]
pub struct DataRestore {
    #[command(flatten)]
    target_args: TargetArgs,
}

impl DataRestore {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let progress = Progress::of_text().delayed();
        let (mut context, _) = self.target_args.open(session, &progress).await?;
        // Without a temporary directory, the index of the chunks stays in memory.
        let _scratch = add_scratch_dir(&mut context).ok();
        let store = supported_store(session).await?;
        let repository = Repository::open(context).await?;
        let show_progress = |text: &str| progress.show(text);
        let data_restore =
            recovery::command::fill(Some(&repository), &store, &show_progress).await?;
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
            "          to accept that loss and allow deletes, run `kvfs cluster resume`"
        )?;
    }
    if data_restore.is_paused {
        writeln!(
            out,
            "next      replication, notifications and lifecycle rules wait for `kvfs cluster \
             resume`, which also allows deletes again. {ROLLBACK_CHOICE_ADVICE}"
        )?;
    }
    Ok(())
}
