//! `kvfs undo`: writes the previous state of one object again. That state comes from the object's
//! S3 versions, or from the bucket's *history*, which lists its changes and keeps the earlier
//! objects.

mod folder;

use admin_api::AdminError;
use anyhow::{Result, bail};
use bootstrap::shell;
use clap::Args;
use client::NativeError;
use s3_wire::plans::restore::{Action, Goal, HistoryGoal, Reach, Scope, Start, Wanted};
use serde::Serialize;

use super::driver::Restore;
use crate::errors::NotFound;
use crate::feed::protection::Protection;
use crate::objects::target::RemotePath;
use crate::output::human;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Bring back an object that was deleted or replaced.
#[derive(Args)]
#[command(after_help = "\
The bucket needs a history (`kvfs bucket history BUCKET --keep 7d`) or versioning. The restored \
object has its headers, tags and ACL, and the command names whatever it could not bring back. That \
object becomes the newest state, so a second undo reverses the first.

With -r, the command takes back the last deletion in a folder, and changes no existing object. \
Deletes that are at most a minute apart count as one deletion. Only with --since in a bucket with \
versioning does it also undo overwrites, and the newer content then stays as an old version. To \
return a folder to an earlier time in any bucket, use `kvfs restore --to`.

Examples:
  kvfs undo photos/cat.jpg
  kvfs undo -r photos/2026
  kvfs undo -r photos/2026 --since '2h ago' --dry-run")]
pub struct Undo {
    /// BUCKET/KEY, or with -r, BUCKET/FOLDER.
    object: String,
    /// Bring back the deleted objects of a folder.
    #[arg(short, long)]
    recursive: bool,
    /// With -r: undo what has happened at or after this time, such as "2h ago".
    #[arg(long, value_name = "TIME", requires = "recursive")]
    since: Option<String>,
    /// With -r: only bring back deleted objects, and never undo an overwrite.
    #[arg(long, requires = "recursive")]
    no_clobber: bool,
    /// Show what would come back, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

/// The earlier state of the object, which the undo restores.
#[derive(Serialize)]
struct Previous {
    /// `history` or `versions`.
    from: &'static str,
    size: u64,
    etag: String,
    /// The time at which it was deleted or replaced.
    changed_at: String,
}

impl Undo {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        if self.recursive {
            return self.run_on_folder(session).await;
        }
        let target = RemotePath::object(&self.object)?;
        let name = OneLine(&target);
        let Some(previous) = self.run_on_object(session, &target).await? else {
            let word = OneLine(shell::quote(&target.to_string()));
            bail!(NotFound(format!(
                "found no delete or replacement of {name} in a history or in versions. If it is a \
                 folder, run `kvfs undo -r {word}`. `kvfs bucket history {}` shows what is kept",
                target.bucket
            )));
        };

        let mut json = serde_json::to_value(&previous)?;
        json["object"] = target.to_string().into();
        json["is_dry_run"] = self.dry_run.into();
        session.show(&json, |out, _| {
            let verb = if self.dry_run {
                "would restore"
            } else {
                "restored"
            };
            let Previous {
                from, changed_at, ..
            } = &previous;
            let size = human(previous.size);
            writeln!(
                out,
                "{verb} {name} from the {from}: {size}, as before {changed_at}"
            )
        })
    }

    async fn run_on_folder(&self, session: &mut Session<'_>) -> Result<()> {
        let target = RemotePath::prefix(&self.object)?;
        let protection = Protection::of(session, &target.bucket, &target.folder()).await;
        let since = self
            .since
            .as_deref()
            .map(|text| protection.moment(text))
            .transpose()?;
        match since {
            Some(since) if protection.has_versions && !self.no_clobber => {
                folder::undo_changes(session, &target, &protection, &since, self.dry_run).await
            }
            since => folder::undo_deletes(session, &protection, since, self.dry_run).await,
        }
    }

    async fn run_on_object(
        &self,
        session: &Session<'_>,
        target: &RemotePath,
    ) -> Result<Option<Previous>> {
        let last_change = Goal::History(HistoryGoal {
            start: Start::LastChange,
            until: None,
            only_deletes: false,
            deletes_new: false,
        });
        let in_history = match plan(session, target, last_change).await {
            // A refusal usually means that the bucket has no history. If it has another cause,
            // listing the versions reports that.
            Err(error) if is_refusal(&error) => None,
            found => found?,
        };
        let is_in_history = in_history.is_some();
        let (from, restore) = match in_history {
            Some(restore) => ("history", Some(restore)),
            None => {
                let previous = Goal::Versions {
                    wanted: Wanted::Previous,
                    deletes_new: false,
                };
                ("versions", plan(session, target, previous).await?)
            }
        };
        let Some(mut restore) = restore else {
            return Ok(None);
        };

        if !self.dry_run {
            restore.apply(|_| Ok(())).await?;
        }
        let planned = restore.plan.keys.swap_remove(0).planned;
        if let Some(error) = planned.error {
            let reason = OneLine(&error.message);
            bail!(AdminError::Conflict(if is_in_history {
                format!("{}: {reason}", error.code)
            } else {
                format!("{} was not restored: {reason}", OneLine(target))
            }));
        }
        Ok(planned.earlier.map(|earlier| Previous {
            from,
            size: earlier.size,
            etag: earlier.etag,
            changed_at: earlier.changed_at,
        }))
    }
}

/// Returns the restore of one object, if its earlier state is kept.
async fn plan(session: &Session<'_>, target: &RemotePath, goal: Goal) -> Result<Option<Restore>> {
    let scope = Scope {
        prefix: target.key_text(),
        reach: Reach::Key,
    };
    let restore = Restore::plan(session, &target.bucket, scope, goal).await?;
    let key = restore.plan.keys.first();
    let is_kept = key.is_some_and(|key| key.planned.action != Action::Forgotten);
    Ok(is_kept.then_some(restore))
}

fn is_refusal(error: &anyhow::Error) -> bool {
    let cause = error.downcast_ref();
    matches!(cause, Some(NativeError::Refused { status, .. }) if status.is_client_error())
}
