//! `kvfs cluster recover --from`: restores a backup into running servers, from the *target* that
//! stores it. [`offsite::OnlineRestore`] does the work.

mod report;
mod secrets;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use admin_api::AdminError;
use admin_api::recovery::restore::{RestoreOptions, RestorePlan};
use anyhow::{Result, bail, ensure};
use bootstrap::text::variable;
use clap::Args;
use fsck::Verdict;
use offsite::{Context, FileName, OnlineRestore, OnlineRestoreReport, Repository, RestoreOutcome};

use self::secrets::Secrets;
use crate::backup::place::{self, add_scratch_dir_in, format_time, open_target};
use crate::confirmation::{Ask, Loss};
use crate::errors::Incomplete;
use crate::output::Output;
use crate::output::progress::Progress;
use crate::output::terminal::{OneLine, quoted};
use crate::recovery::offline;
use crate::remotes::OtherStore;
use crate::session::Session;

/// Time to wait for the client file of a server that has just been started.
const CLIENT_FILE_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The flags that choose among the metadata on the disks, and so do not fit a restore.
const DISK_RECOVERY_FLAGS: [&str; 2] = ["entry", "history"];

// The flags of a restore from a backup.
#[derive(Args)]
pub(super) struct FromTarget {
    /// Restore the backup in this target: a directory, or a URL such as
    /// https://s3.example.org/bucket/prefix. It needs no key file.
    #[allow(rustdoc::bare_urls, reason = "the comment is a help text")]
    #[arg(long, value_name = "TARGET", conflicts_with_all = DISK_RECOVERY_FLAGS)]
    pub from: Option<String>,
    /// Use the restore point with this id, or the last one until a time such as "2h ago". The
    /// default is the newest point.
    #[arg(
        long,
        value_name = "ID|TIME",
        requires = "from",
        conflicts_with_all = DISK_RECOVERY_FLAGS
    )]
    at: Option<String>,
    /// Let the restore replace an existing store, which gives up all changes after the restore
    /// point. --force does not imply this.
    #[arg(long, requires = "from", conflicts_with_all = DISK_RECOVERY_FLAGS)]
    rollback: bool,
    /// Read AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN, KVFS_CLUSTER_SECRET and
    /// KVFS_OLD_CLUSTER_SECRET from the NAME=VALUE lines of this file; `-` is standard input.
    #[arg(long, value_name = "FILE", requires = "from", conflicts_with_all = DISK_RECOVERY_FLAGS)]
    env_file: Option<PathBuf>,
    #[command(flatten)]
    other: OtherStore,
}

impl FromTarget {
    /// Restores the backup in `target`. `options` has the flags that all recoveries share.
    pub async fn run(
        &self,
        session: &mut Session<'_>,
        target: &str,
        mut options: RestoreOptions,
    ) -> Result<()> {
        options.at.clone_from(&self.at);
        options.rollback = self.rollback;
        let store = session.store;
        let connect = || {
            let session = Session {
                store,
                output: Output::Text,
                out: &mut io::sink(),
            };
            session.admin()
        };
        platform::retry::retry(
            || std::future::ready(connect()),
            |error, failures| {
                let is_before_timeout = failures.elapsed < CLIENT_FILE_TIMEOUT;
                if is_before_timeout {
                    Ok(POLL_INTERVAL)
                } else {
                    Err(error)
                }
            },
        )
        .await?;

        // Decrypt only with the cluster secrets. With the key file from `kvfs backup add`, a wrong
        // secret of the servers would go unnoticed until they open the restored metadata.
        let secrets = Secrets::find(session, self.env_file.as_deref())?;
        let keys = secrets.backup_keys();
        let opened = open_target(target, &self.other, secrets.target_key).await?;
        let progress = Progress::of_text().delayed();
        let mut context = place::context(opened, keys, &progress);
        offline::set_private_umask();
        let _scratch = add_scratch_dir(&mut context, store.client_path().as_deref())?;
        let repository = Repository::open(context).await?;
        for problem in repository.problems() {
            progress.suspend(|| eprintln!("warning: {problem}"));
        }

        let select = || progress.suspend(|| place::select_point(&repository, self.at.as_deref()));
        let should_apply = !options.dry_run;
        let restore = OnlineRestore {
            repository: &repository,
            connect: &connect,
            secret: &secrets.cluster,
            options,
            select: &select,
        };
        let restored = restore
            .run(|planned| progress.suspend(|| review(session, planned, should_apply)))
            .await;
        progress.end();
        let restored = restored?;

        let new_rollback = (restored.outcome == RestoreOutcome::AlreadyRestored)
            .then(|| self.new_rollback(target, &repository));
        let mut value = serde_json::to_value(&restored)?;
        value["id"] = report::id(&restored.point).into();
        value["time"] = format_time(restored.point.time_ms).into();
        value["new_rollback"] = new_rollback.clone().into();
        session.show(&value, |out, _| {
            report::show_result(out, &restored, new_rollback.as_deref())
        })?;
        session.out.flush()?;

        if restored.outcome == RestoreOutcome::Refused {
            bail!(AdminError::Conflict(refusal(restored.plan.as_ref())));
        }
        ensure!(!restored.has_lost_objects, Incomplete(Verdict::Unreadable));
        Ok(())
    }

    /// Returns the command that rolls the store back to the point that `--at` names now.
    fn new_rollback(&self, target: &str, repository: &Repository) -> String {
        // If the point has expired, the operator has to choose another one.
        let point = place::select_point(repository, self.at.as_deref()).ok();
        let at = point.map_or("ID".into(), |name| {
            distinct_at_value(name, self.at.as_deref())
        });
        let mut command = format!("kvfs cluster recover --from {} --at {at}", quoted(target));
        if let Some(file) = &self.env_file {
            command += &format!(" --env-file {}", quoted(&file.to_string_lossy()));
        }
        command + " --rollback"
    }
}

/// Returns a value of `--at` for a restore point that differs from the text `used`. The same text
/// would count as a repetition of the last restore.
fn distinct_at_value(point: FileName, used: Option<&str>) -> String {
    let id = point.id();
    if used == Some(id.as_str()) {
        point.to_string()
    } else {
        id
    }
}

/// Adds a scratch directory in TMPDIR or /tmp. A container can have neither, and then the data
/// directory of the server is used, in which its `client_file` is.
fn add_scratch_dir(
    context: &mut Context,
    client_file: Option<&Path>,
) -> Result<impl Sized + use<>> {
    add_scratch_dir_in(context, &std::env::temp_dir()).or_else(|error| {
        let data_dir = client_file.and_then(Path::parent);
        match data_dir.filter(|_| variable("TMPDIR").is_none()) {
            Some(data_dir) => add_scratch_dir_in(context, data_dir).map_err(|_| error),
            None => Err(error),
        }
    })
}

/// Shows a plan, and asks on a terminal before a rollback.
fn review(
    session: &mut Session<'_>,
    planned: &OnlineRestoreReport,
    should_apply: bool,
) -> Result<()> {
    let Some(plan) = &planned.plan else {
        return Ok(());
    };
    if session.output == Output::Text {
        report::show_plan(session.out, planned, plan)?;
        session.out.flush()?;
    }
    if should_apply && plan.is_rollback && planned.outcome == RestoreOutcome::Planned {
        let after = format_time(planned.point.time_ms);
        Loss::of(format!("give up all changes after {after}"))
            .confirm(session, Ask::IfPromptIsVisible)?;
    }
    Ok(())
}

/// Returns the error for a plan with blockers. It repeats the first one that `--force` does not
/// accept, because a script may not show the plan.
fn refusal(plan: Option<&RestorePlan>) -> String {
    let mut blockers = plan.into_iter().flat_map(|plan| &plan.blockers);
    match blockers.find(|blocker| !blocker.is_forceable) {
        Some(blocker) => format!("nothing was changed: {}", OneLine(&blocker.text)),
        None => "nothing was changed; remove the obstacles, or accept them with --force".into(),
    }
}

#[cfg(test)]
mod tests {
    use offsite::PointId;

    use super::*;

    #[test]
    fn new_rollback_never_repeats_the_text_of_the_last_one() {
        let point = FileName {
            number: 12,
            random: 0x3fa9 << 112,
        };
        let file = point.to_string();
        for used in [None, Some("2h ago"), Some("p12-3fa9"), Some(file.as_str())] {
            let text = distinct_at_value(point, used);
            assert_ne!(Some(text.as_str()), used);
            assert!(text.parse::<PointId>().is_ok(), "{text}");
        }
    }
}
