//! `kvfs cluster recover`: replaces the metadata of running servers, from any source. The crate
//! `recovery` does the work, and this command shows its plan and its report.

mod from_backup;
mod report;
mod secrets;

use std::io;

use admin_api::AdminError;
use admin_api::recovery::restore::RestoreOptions;
use admin_api::recovery::{HistoryName, RecoveryOptions};
use anyhow::{Result, bail, ensure};
use clap::Args;
use client::HttpAdmin;
use fsck::Verdict;
use recovery::Plan;
use recovery::command::{self, Connection, Outcome, Report};

use self::from_backup::FromBackup;
use crate::backup::place::format_time;
use crate::confirmation::{Ask, Loss};
use crate::errors::Incomplete;
use crate::output::Output;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::{ClientOptions, Session};

/// The arguments.
#[derive(Args)]
#[command(after_help = "\
Start all servers that are left, with their usual settings, and run this on one of them. It takes \
the newest metadata that a server or the disks have. It can be interrupted and repeated.

If something would be lost that you may be able to save, it says how, changes nothing, and ends \
with exit code 4.

With --from, it restores a backup target or a backup file instead: it shows a plan, restores the \
metadata, copies the missing data, and checks the result. Start new servers with the saved \
KVFS_CLUSTER_SECRET and with KVFS_AWAIT_RESTORE=true. The same command continues an interrupted \
restore, and never rolls back a second time. A target needs room for the metadata in TMPDIR. \
Afterwards, run `kvfs cluster resume`.

Examples:
  kvfs cluster recover                                                 from the store's own disks
  kvfs cluster recover --from /mnt/backup                              on a new server
  kvfs cluster recover --from /mnt/backup --at '2h ago' --rollback     set an existing store back
  kvfs cluster recover --from backup.kvfs --rollback                   from `kvfs meta backup`
  kubectl exec -i kvfs-0 -- kvfs cluster recover --from URL --env-file - < backup.env")]
pub struct Recover {
    /// Show what would be restored and lost, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Confirm that these absent disks are gone for good. Name a disk as SERVER:PATH, or all absent
    /// disks of a server as SERVER. The servers stay in the cluster. With --from, name servers.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    lost: Vec<String>,
    /// Keep this one of the two histories that a rollback has left, and give the other one up:
    /// `current` is the one that the store has used since then, and `earlier` the other one.
    #[arg(long, value_name = "NAME", conflicts_with = "entry")]
    history: Option<HistoryName>,
    /// Use the backup on the disks that ends at this log entry, even if the store works.
    #[arg(long, value_name = "NUMBER")]
    entry: Option<u64>,
    /// Accept the losses that --dry-run shows.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    restore: FromBackup,
}

impl Recover {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let (report, new_rollback) = match &self.restore.from {
            Some(backup) => {
                let options = RestoreOptions {
                    lost: self.lost.clone(),
                    force: self.force,
                    dry_run: self.dry_run,
                    ..RestoreOptions::default()
                };
                Box::pin(self.restore.run(session, backup, options)).await?
            }
            None => (Box::pin(self.recover(session)).await?, None),
        };

        let mut value = serde_json::to_value(&report)?;
        value["recovered"] = [Outcome::Recovered, Outcome::Restored]
            .contains(&report.outcome)
            .into();
        value["id"] = report.point.as_ref().map(report::id).into();
        value["time"] = report
            .point
            .as_ref()
            .map(|point| format_time(point.time_ms))
            .into();
        value["new_rollback"] = new_rollback.clone().into();
        session.show(&value, |out, _| {
            report::show_result(out, &report, new_rollback.as_deref())
        })?;
        session.out.flush()?;

        if report.outcome == Outcome::Refused {
            bail!(AdminError::Conflict(refusal(report.plan.as_ref())));
        }
        if let Some(why) = &report.source_refusal {
            bail!(AdminError::Conflict(why.clone()));
        }
        // A recovery has only the losses of its plan, which the operator has accepted.
        let recovery = report.plan.as_ref().and_then(Plan::recovery);
        let is_restore = recovery.is_none_or(|plan| plan.finishes_restore);
        ensure!(
            !(is_restore && report.has_lost_objects),
            Incomplete(Verdict::Unreadable)
        );
        Ok(())
    }

    /// Recovers the metadata that the servers or their disks have.
    async fn recover(&self, session: &mut Session<'_>) -> Result<Report> {
        let ask = || Ask::IfPromptIsVisible.unless(self.force);
        if let Some(kept_history) = self.history.filter(|_| !self.dry_run) {
            let other = kept_history.other();
            let what = format!("give up all changes that only the {other} history has");
            Loss::of(what).confirm(session, ask())?;
        }
        if !self.lost.is_empty() && !self.dry_run {
            let what = format!(
                "give up all data and changes that only the absent disks have ({})",
                self.lost.join(", ")
            );
            Loss::of(what).confirm(session, ask())?;
        }

        let options = RecoveryOptions {
            dry_run: self.dry_run,
            force: self.force,
            entry: self.entry,
            history: self.history,
            lost: self.lost.clone(),
        };
        let (store, progress) = (session.store, Progress::of_text());
        let connection = Connection {
            connect: &|| connect(store),
            show_progress: &|step| progress.phase(step),
        };
        let review = |planned: &Report| {
            progress.end_phase();
            progress.suspend(|| review(session, planned, self.dry_run))
        };
        let report = command::recover(connection, options, review).await?;
        progress.end_phase();
        Ok(report)
    }
}

/// Recovers the store of a starting server if that loses nothing, and returns whether it has done
/// so. See [`command::automatic::recover_if_complete`].
pub async fn recover_if_complete(
    store: &ClientOptions,
    is_alone: bool,
    report: impl FnMut(&str),
) -> Result<bool> {
    command::automatic::recover_if_complete(&|| connect(store), is_alone, report).await
}

/// Returns a new client, because a restart can change the port in the server's client file.
fn connect(store: &ClientOptions) -> Result<HttpAdmin> {
    let session = Session {
        store,
        output: Output::Text,
        out: &mut io::sink(),
    };
    session.admin()
}

/// Shows a plan, and asks on a terminal before a rollback.
fn review(session: &mut Session<'_>, planned: &Report, is_dry_run: bool) -> Result<()> {
    if session.output == Output::Text {
        // A closed pipe must not end the command here, because that counts as a success. Any error
        // of the output shows again when the result is printed.
        let shown = report::show_plan(session.out, planned);
        shown.and_then(|()| session.out.flush()).ok();
    }
    let restore = planned.plan.as_ref().and_then(Plan::restore);
    if let Some(point) = &planned.point
        && restore.is_some_and(|plan| plan.is_rollback)
        && planned.outcome == Outcome::Planned
        && !is_dry_run
    {
        let after = format_time(point.time_ms);
        Loss::of(format!("give up all changes after {after}"))
            .confirm(session, Ask::IfPromptIsVisible)?;
    }
    Ok(())
}

/// Returns the error for a plan with blockers. It repeats the first one that `--force` does not
/// accept, because a script may not show the plan.
fn refusal(plan: Option<&Plan>) -> String {
    let mut blockers = plan.into_iter().flat_map(Plan::blockers);
    match blockers.find(|blocker| !blocker.is_forceable) {
        Some(blocker) => format!("nothing was changed: {}", OneLine(&blocker.text)),
        None => "nothing was changed; remove the obstacles, or accept them with --force".into(),
    }
}
