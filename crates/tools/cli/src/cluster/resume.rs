//! `kvfs cluster resume`: ends the pause after a restore. It resumes events, replication and
//! lifecycle rules, and releases the *hold* that keeps the disks from deleting anything.

mod choice;

use std::io::{self, Write};

use admin_api::recovery::restore::Resumed;
use anyhow::Result;
use clap::Args;
use recovery::command::resume;

use self::choice::{RollbackFlags, choice_name, show_choice};
use crate::backup::supported_store;
use crate::confirmation::{Ask, Loss, counted};
use crate::output::progress::Progress;
use crate::session::Session;

/// The arguments.
#[derive(Args)]
#[command(after_help = "\
Run this with the admin token, when you are sure that you have restored the right point. The data \
that was written after that point is then deleted permanently, and lifecycle rules delete \
everything that has expired in the meantime. Do not run it in a test of a restore.

Until then, the store accepts no changes from other sites. If it was rolled back and has another \
site, you must pass --catch-up or --keep-rollback. Otherwise, it catches up by default.

If deletes are on hold for another reason, or if the store has two histories to choose from, the \
command changes nothing, names the right command, and ends with exit code 4.")]
pub struct Resume {
    #[command(flatten)]
    choice: RollbackFlags,
    /// Allow deletes even if objects lack data, if disks are down, or if the source of a move does
    /// not confirm its objects. With --keep-rollback, let a bucket catch up with the sites for
    /// which it has no replication rule.
    #[arg(long)]
    force: bool,
}

impl Resume {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let store = supported_store(session).await?;
        let pending = store.pending_rollback().await?;
        self.choice.check(&store, self.force).await?;

        let request = admin_api::recovery::restore::Resume {
            choice: self.choice.chosen(),
            force: self.force,
        };
        let cancels_rollback = resume::cancels_kept_rollback(&store, request.choice).await?;
        let is_default_catch_up = self.choice.is_default_catch_up(&store, pending.as_ref());
        let is_default_catch_up = is_default_catch_up.await?;
        let progress = Progress::of_text().delayed();
        let say = |text: &str| progress.show(text);
        let review = |later_copies: u64| {
            let mut what = String::from("let lifecycle rules delete objects again");
            if is_default_catch_up {
                what += ", and take the later changes and deletes of the other sites, as with \
                    --catch-up";
            }
            if cancels_rollback {
                what += ", and give up the rest of the rollback that was kept";
            }
            let mut ask = Ask::IfWarned;
            if later_copies > 0 {
                let files = counted(later_copies, "file");
                what += &format!(", and delete {files} from after the restore point permanently");
                ask = Ask::IfPromptIsVisible;
            }
            progress.suspend(|| Loss::of(what).confirm(session, ask))
        };
        let resumed = resume::resume(&store, request, &say, review).await;
        progress.end();
        let resumed = resumed?;

        // A choice has no effect unless a rollback was waiting for it, or it gives up a rollback
        // that was kept.
        let choice = request
            .choice
            .filter(|_| pending.is_some() || cancels_rollback);
        let mut value = serde_json::to_value(resumed)?;
        value["rollback"] = choice.map(choice_name).into();
        session.show(&value, |out, _| {
            show(out, resumed, cancels_rollback)?;
            show_choice(out, choice)
        })
    }
}

fn show(out: &mut dyn Write, resumed: Resumed, cancels_rollback: bool) -> io::Result<()> {
    if !resumed.rules_resumed && !resumed.hold_released && !cancels_rollback {
        return writeln!(
            out,
            "no restore is waiting for this command, so nothing was changed"
        );
    }
    if resumed.rules_resumed {
        writeln!(
            out,
            "resumed   replication, notifications and lifecycle rules run again"
        )?;
    }
    if cancels_rollback {
        writeln!(
            out,
            "stopped   the rules no longer return their targets to the restore point"
        )?;
    }
    if resumed.hold_released {
        writeln!(out, "released  deletes are no longer on hold")?;
    }
    if resumed.hold_released && resumed.later_copies > 0 {
        writeln!(
            out,
            "note      {} from after the restore point will be deleted in the background. To free \
             the space at once, run `kvfs gc --apply`",
            counted(resumed.later_copies, "file")
        )?;
    }
    Ok(())
}
