//! `kvfs undo`: writes the previous state of one object again. That state comes from the object's
//! S3 versions, or from the bucket's *history*, which lists its changes and keeps the earlier
//! objects.

mod deleted;
mod folder;

use admin_api::AdminError;
use anyhow::{Result, bail};
use clap::Args;
use client::{NativeError, S3};
use http::Method;
use s3_wire::changes::{ChangeJson, RevertRequest, RevertResponse, Undone};
use serde::Serialize;
use transfer::TransferError;
use transfer::files::Objects;

use super::restore::COPY_TIMEOUT;
use super::{Keys, old_version};
use crate::errors::NotFound;
use crate::feed::protection::{Protection, refuse_suspended};
use crate::objects::target::RemotePath;
use crate::output::human;
use crate::output::terminal::{OneLine, quoted};
use crate::session::Session;

/// The numbers of recent changes to search in successive attempts. The first is small, because most
/// undos come soon after the change.
const SEARCHES: [u32; 3] = [1000, 100_000, i32::MAX as u32];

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
        let previous = match self.use_history(session, &target).await? {
            None => self.use_versions(session, &target).await?,
            found => found,
        };
        let Some(previous) = previous else {
            let word = OneLine(quoted(&target.to_string()));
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
                folder::undo(session, &target, &since, self.dry_run).await
            }
            since => deleted::undo(session, &protection, since, self.dry_run).await,
        }
    }

    async fn use_history(
        &self,
        session: &Session<'_>,
        target: &RemotePath,
    ) -> Result<Option<Previous>> {
        let s3 = session.s3()?;
        let keys = Keys {
            bucket: target.bucket.clone(),
            prefix: target.key_text(),
        };
        let change = match last_change(&s3, &keys).await {
            // A refusal usually means that the bucket has no history. If it has another cause,
            // listing the versions reports that.
            Err(error) if is_refusal(&error) => None,
            change => change?,
        };
        let Some(ChangeJson {
            before: Some(before),
            is_kept: true,
            cursor,
            time,
            ..
        }) = change
        else {
            return Ok(None);
        };

        let body = serde_json::to_vec(&RevertRequest {
            changes: vec![Undone {
                first: cursor.clone(),
                last: cursor,
            }],
            dry_run: self.dry_run,
            hold: None,
            is_last: false,
        })?;
        let s3 = s3.with_timeout(COPY_TIMEOUT);
        let response: RevertResponse = keys
            .send_request(&s3, Method::POST, &[("revert", "")], body)
            .await?;
        if let Some(error) = response.errors.into_iter().flatten().next() {
            bail!(AdminError::Conflict(format!(
                "{}: {}",
                error.code, error.message
            )));
        }
        Ok(Some(Previous {
            from: "history",
            size: before.size,
            etag: before.etag,
            changed_at: time,
        }))
    }

    async fn use_versions(
        &self,
        session: &Session<'_>,
        target: &RemotePath,
    ) -> Result<Option<Previous>> {
        let store = crate::objects::api::s3(session)?;
        let key = target.key_text();
        let mut versions = Objects::versions(&store, &target.bucket, &key);
        let mut changed_ms = 0;
        let mut is_unversioned = false;
        let mut newest = None;
        while let Some(version) = versions.read().await?.filter(|version| version.key == key) {
            let current = newest.get_or_insert_with(|| version.clone());
            if version.is_latest || version.is_marker {
                changed_ms = version.modified_ms;
                is_unversioned |=
                    !version.is_marker && version.version_id.as_deref() == Some("null");
                continue;
            }
            if is_unversioned {
                refuse_suspended(session, &target.bucket).await?;
            }
            // Copy the old version instead of deleting the newer one. A copy needs no permission to
            // delete versions, and works with object lock.
            if !self.dry_run {
                match old_version::restore(&store, &target.bucket, &version, current).await {
                    Err(error)
                        if error.is_overtaken()
                            || matches!(error, TransferError::NeedsClientKey) =>
                    {
                        let reason = old_version::explain(&error, &target.bucket, current);
                        let name = OneLine(target);
                        bail!(AdminError::Conflict(format!(
                            "{name} was not restored: {reason}"
                        )))
                    }
                    copied => copied?,
                }
            }
            return Ok(Some(Previous {
                from: "versions",
                size: version.bytes,
                etag: version.etag,
                changed_at: domain::timestamp::rfc3339(changed_ms),
            }));
        }
        Ok(None)
    }
}

/// Returns the newest change of the object whose key equals the prefix in `keys`.
async fn last_change(s3: &S3, keys: &Keys) -> Result<Option<ChangeJson>> {
    let is_wanted = |change: &ChangeJson| {
        change.key == keys.prefix && change.key_hex.is_none() && change.before != change.after
    };
    for count in SEARCHES {
        let mut last = None;
        let mut next = Some(("last", count.to_string()));
        while let Some((name, value)) = next {
            let page = keys
                .page(s3, &[("history", "true"), (name, &value)])
                .await?;
            last = page.changes.into_iter().rfind(is_wanted).or(last);
            next = page.more.then_some(("after", page.cursor));
        }
        if last.is_some() {
            return Ok(last);
        }
    }
    Ok(None)
}

fn is_refusal(error: &anyhow::Error) -> bool {
    let cause = error.downcast_ref();
    matches!(cause, Some(NativeError::Refused { status, .. }) if status.is_client_error())
}
