//! `kvfs undo -r`: brings back the deleted objects of a folder. They come from S3 versions, or from
//! the bucket's *history*, which lists its changes and keeps the earlier objects.
//!
//! Each key gets the object that it had just before its last delete. The store writes that object
//! only if the key is still deleted, so a newer object is never replaced, even if a client uploads
//! it while the command runs.
//!
//! Without a time, the command undoes the last *deletion*, which is a series of deletes without a
//! long pause. Deletes that were already undone still count when it looks for that deletion. So a
//! second run continues an interrupted one, and does not go further back.

use std::collections::{BTreeMap, BTreeSet};

use crate::restore_plan::ChangedKeys;
use anyhow::{Context, Result, bail, ensure};
use domain::timestamp::rfc3339;
use s3_wire::changes::ChangeJson;
use serde::Serialize;
use transfer::files::{Listed, Objects};

use super::folder::whole_seconds_ms;
use crate::confirmation::amount;
use crate::errors::{NotFound, NotRestored};
use crate::feed::protection::{Protection, refuse_suspended};
use crate::feed::{Keys, is_delete};
use crate::history::old_version;
use crate::history::restore::place;
use crate::moment::{Moment, unix_ms};
use crate::output::Output;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// The longest pause between two deletes that still count as one series. It is a guess that allows
/// for a client's retries.
const MAX_PAUSE_MS: u64 = 60_000;

/// The progress of the command, and in the end its JSON output.
#[derive(Default, Serialize)]
struct Undeletion {
    object: String,
    /// `history` or `versions`.
    from: &'static str,
    objects: u64,
    size: u64,
    failed: usize,
    is_dry_run: bool,
    /// The time from which deletes are undone. `None` until a deletion is found.
    #[serde(skip)]
    since_ms: Option<u64>,
}

pub(super) async fn undo(
    session: &mut Session<'_>,
    protection: &Protection,
    since: Option<Moment>,
    is_dry_run: bool,
) -> Result<()> {
    let folder = &protection.folder;
    let mut work = Undeletion {
        object: protection.path(),
        is_dry_run,
        ..Undeletion::default()
    };
    let begins = protection
        .history
        .as_ref()
        .and_then(|page| page.restorable_since.as_deref());
    let begins_ms = begins.map(unix_ms).transpose()?;
    let since_ms = since.as_ref().map(|moment| moment.ms);
    let is_before_history = since_ms.is_some() && since_ms < begins_ms;

    // The history has exact times, but the versions may go further back.
    let prefers_versions = is_before_history && protection.has_versions;
    if let Some(begins_ms) = begins_ms.filter(|_| !prefers_versions) {
        if is_before_history {
            let begins = rfc3339(begins_ms);
            eprintln!("note: the history begins at {begins}, so earlier deletes cannot be undone");
        }
        work.since_ms = since_ms.map(|ms| ms.max(begins_ms));
        let deletes = work.read_history(session, folder, begins_ms).await?;
        work.revert(session, folder, deletes).await?;
    }
    if protection.has_versions && work.since_ms.is_none() {
        work.since_ms = since.as_ref().map(whole_seconds_ms);
        work.use_versions(session, folder).await?;
    }

    if work.objects == 0 && work.failed == 0 {
        bail!(NotFound(explain_nothing(protection, since.as_ref())));
    }
    session.show(&work, |out, work| {
        writeln!(
            out,
            "{} {} from the {}, deleted since {}",
            work.verb(),
            amount(work.objects, "object", work.size),
            work.from,
            rfc3339(work.since_ms.unwrap_or_default())
        )
    })?;
    ensure!(work.failed == 0, NotRestored(work.failed));
    Ok(())
}

impl Undeletion {
    /// Returns the last delete of each key that is still deleted. If no time was given, it finds
    /// the time of the last deletion. The history begins at `begins_ms`.
    async fn read_history(
        &mut self,
        session: &Session<'_>,
        folder: &Keys,
        begins_ms: u64,
    ) -> Result<Vec<ChangeJson>> {
        let s3 = session.s3()?;
        let progress = progress(session);
        let wants_last = self.since_ms.is_none();
        let mut deletes = BTreeMap::new();
        let mut previous_ms: Option<u64> = None;
        let mut next = Some(match self.since_ms {
            // Ask for one millisecond earlier, because the store leaves out the changes of exactly
            // the time that it is given.
            Some(ms) if ms > begins_ms => ("since", rfc3339(ms - 1)),
            _ => ("last", i32::MAX.to_string()),
        });
        while let Some((name, value)) = next {
            let page = folder
                .page(&s3, &[("history", "true"), (name, &value)])
                .await?;
            for change in page.changes {
                let key = (change.key.clone(), change.key_hex.clone());
                if is_delete(&change) {
                    let time_ms = unix_ms(&change.time)?;
                    if wants_last && previous_ms.is_none_or(|ms| time_ms > ms + MAX_PAUSE_MS) {
                        deletes.clear();
                        self.since_ms = Some(time_ms);
                    }
                    previous_ms = Some(time_ms);
                    deletes.insert(key, change);
                } else if change.after.is_some() {
                    deletes.remove(&key);
                }
            }
            let left = place(&page.end)?
                .after
                .saturating_sub(place(&page.cursor)?.after);
            progress.show(format_args!("reading the history: {left} changes left"));
            next = page.more.then_some(("after", page.cursor));
        }
        progress.end();
        Ok(deletes.into_values().collect())
    }

    /// Undoes deletes of the history, with the checks and requests of `kvfs restore`.
    async fn revert(
        &mut self,
        session: &mut Session<'_>,
        folder: &Keys,
        deletes: Vec<ChangeJson>,
    ) -> Result<()> {
        self.from = "history";
        // Start the plan just before the first delete. The store keeps the history from that
        // position until the work is done, so that the deleted objects cannot expire meanwhile.
        let places = deletes.iter().map(|change| place(&change.cursor));
        let places = places.collect::<Result<Vec<_>>>()?;
        let Some(mut start) = places.into_iter().min_by_key(|cursor| cursor.after) else {
            return Ok(());
        };
        start.after = start.after.saturating_sub(1);
        let mut sizes = BTreeMap::new();
        let mut changed = ChangedKeys::default();
        for change in deletes {
            sizes.insert(
                change.key.clone(),
                change.before.as_ref().map_or(0, |object| object.size),
            );
            changed.add(change);
        }

        let s3 = session.s3()?;
        let mut plan = changed.plan(start.to_string(), false);
        folder.check(&s3, &mut plan, progress(session)).await?;
        if let Some(refusal) = plan.decide() {
            let error = anyhow::Error::from(NotRestored(plan.keys.len()));
            return Err(error.context(refusal.message));
        }
        if !self.is_dry_run {
            let done = folder.execute(&s3, &mut plan, progress(session)).await;
            done.context("some objects are still deleted; run the command again")?;
        }

        plan.keys.sort_by(|one, other| one.key.cmp(&other.key));
        for planned in &plan.keys {
            match &planned.error {
                None => self.add(session, folder, &planned.key, sizes[&planned.key])?,
                Some(error) => self.fail(&planned.key, &error.message),
            }
        }
        Ok(())
    }

    /// Copies the version below each recent delete marker to a new, current version.
    async fn use_versions(&mut self, session: &mut Session<'_>, folder: &Keys) -> Result<()> {
        let Keys { bucket, prefix } = folder;
        refuse_suspended(session, bucket).await?;
        let store = crate::objects::api::s3(session)?;
        self.from = "versions";
        if self.since_ms.is_none() {
            self.since_ms = last_deletion_ms(Objects::versions(&store, bucket, prefix)).await?;
        }
        let Some(since_ms) = self.since_ms else {
            return Ok(());
        };

        let mut newest = Listed::default();
        let mut versions = Objects::versions(&store, bucket, prefix);
        // Whether all versions of the current key so far, newest first, are delete markers from
        // `since_ms` or later. If so, the next real version is the one to restore.
        let mut is_wanted = false;
        while let Some(version) = versions.read().await? {
            if version.is_latest {
                newest = version.clone();
            }
            if version.is_marker {
                is_wanted = (is_wanted || version.is_latest) && version.modified_ms >= since_ms;
                continue;
            }
            if !std::mem::take(&mut is_wanted) || version.is_latest {
                continue;
            }

            let key = version.key.as_str();
            let copied = if self.is_dry_run {
                Ok(())
            } else {
                old_version::restore(&store, bucket, &version, &newest).await
            };
            match copied {
                Ok(()) => self.add(session, folder, key, version.bytes)?,
                Err(error) if error.is_transient() => return Err(error.into()),
                Err(error) => self.fail(key, &old_version::explain(&error, bucket, &newest)),
            }
        }
        crate::objects::ls::note_left_out(&versions);
        Ok(())
    }

    fn add(
        &mut self,
        session: &mut Session<'_>,
        folder: &Keys,
        key: &str,
        bytes: u64,
    ) -> Result<()> {
        self.objects += 1;
        self.size += bytes;
        if session.output == Output::Text {
            writeln!(
                session.out,
                "{} {}/{}",
                self.verb(),
                folder.bucket,
                OneLine(key)
            )?;
        }
        Ok(())
    }

    fn fail(&mut self, key: &str, reason: &str) {
        self.failed += 1;
        eprintln!("failed: {}: {}", OneLine(key), OneLine(reason));
    }

    fn verb(&self) -> &'static str {
        if self.is_dry_run {
            "would restore"
        } else {
            "restored"
        }
    }
}

fn progress(session: &Session<'_>) -> Progress {
    Progress::of_text().delayed().unless_json(session.output)
}

/// Returns the time at which the last series of delete markers begins.
async fn last_deletion_ms(mut versions: Objects) -> Result<Option<u64>> {
    let mut times_ms: BTreeSet<u64> = BTreeSet::new();
    while let Some(version) = versions.read().await? {
        times_ms.extend(version.is_marker.then_some(version.modified_ms));
    }
    let newest_first = times_ms.into_iter().rev();
    Ok(newest_first.reduce(|start, earlier| {
        if start - earlier <= MAX_PAUSE_MS {
            earlier
        } else {
            start
        }
    }))
}

/// Says why no object comes back, and what else the user can try.
fn explain_nothing(protection: &Protection, since: Option<&Moment>) -> String {
    let path = OneLine(protection.path());
    let found = match since {
        Some(moment) => format!(
            "found nothing to bring back in {path} since {}",
            moment.shown
        ),
        None => format!("found nothing to bring back from the last deletion in {path}"),
    };
    let advice = if protection.history.is_some() {
        "For earlier deletes, use --since TIME --no-clobber. To undo overwrites, use `kvfs restore`"
    } else if protection.has_versions {
        "For earlier deletes, use --since TIME --no-clobber. `kvfs ls --versions` shows the times"
    } else {
        "The bucket has neither a history nor versioning, so it does not keep deleted objects. If \
         you have a backup, `kvfs backup get` can copy the objects out of it"
    };
    format!("{found}. {advice}")
}
