//! `kvfs import --free-source`: lets the servers delete at the source of a move what is safely in
//! this store.
//!
//! The command deletes nothing itself. It shows a plan, asks, and gives the permission. The servers
//! then check each version again before they delete it.

use std::io::{self, Write};
use std::time::Duration;

use admin_api::buckets::moving::{FreeingPlan, FreeingRequest};
use admin_api::endpoints::{FREE_SOURCE, MOVES};
use anyhow::{Context, Result, bail, ensure};
use client::HttpAdmin;
use domain::moving::{Amount, SourceVersion};
use domain::plural::{counted, counted_as};
use serde_json::json;
use transfer::source::{Preview, preview};
use transfer::{Transfer, TransferError};

use super::estimate::{Sizes, check_fit};
use super::lazy::check_address;
use crate::confirmation::amount;
use crate::errors::WrongUsage;
use crate::output::Output;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// The interval between two updates of the progress.
const PROGRESS_EVERY: Duration = Duration::from_millis(250);

/// Maximum number of keys that a message names. The JSON has more.
const MAX_SHOWN_KEYS: usize = 3;

const NO_WAY_BACK: &str = "this ends the way back: the freed objects are gone for everything else \
    that reads the source, such as applications or another kvfs, and for the restore points and \
    backups of this store from before their fetch";

const NO_WRITERS: &str = "first disable all access keys of the source except the one that kvfs \
    uses, because a write to the source during the deletes can be lost";

const NO_LAST_RUN: &str = "later imports of these buckets refuse --delete and --overwrite, and \
    copy neither settings nor users, so import those first";

/// What the user must know before allowing the deletes.
const WARNINGS: [&str; 3] = [NO_WAY_BACK, NO_WRITERS, NO_LAST_RUN];

/// Shows what the servers would delete for these buckets, and allows it if the user agrees.
pub(super) async fn run(
    session: &mut Session<'_>,
    transfer: &Transfer,
    buckets: &[&str],
    yes: bool,
) -> Result<()> {
    ensure!(!buckets.is_empty(), "the source has no buckets");
    let admin = session.gateway_admin()?;
    check_moves(&admin, transfer, buckets).await?;
    let mut request = FreeingRequest {
        buckets: buckets.iter().map(ToString::to_string).collect(),
        generation: None,
    };
    let plan = admin.send(&FREE_SOURCE, &request).await?;
    check_blockers(&plan)?;

    let progress = Progress::of_text().delayed().unless_json(session.output);
    let (previews, sizes) = tokio::select! {
        biased;
        found = preview_all(transfer, buckets) => found?,
        never = show_progress(transfer, &progress) => match never {},
    };
    drop(progress);
    check_late_writes(&previews)?;
    let space = check_fit(session, transfer, &sizes).await?;
    if session.output == Output::Text {
        for preview in &previews {
            show(&mut *session.out, preview)?;
        }
        writeln!(session.out, "{space}")?;
        session.out.flush()?;
    }

    let is_allowed = confirm(session, &previews, yes)?;
    if is_allowed {
        // The question may have been open for a long time.
        check_moves(&admin, transfer, buckets).await?;
        request.generation = Some(plan.generation);
        let allowed = admin.send(&FREE_SOURCE, &request).await?;
        check_blockers(&allowed)?;
        ensure!(allowed.is_allowed, "the store has not allowed the deletes");
    }
    let result = json!({ "buckets": previews, "is_allowed": is_allowed });
    session.show(&result, |out, _| {
        if !is_allowed {
            return Ok(());
        }
        let text = "the servers now delete at the source what is safely here";
        writeln!(out, "{text}; `kvfs status` shows the progress")
    })?;
    if is_allowed {
        return Ok(());
    }
    for warning in WARNINGS {
        eprintln!("warning: {warning}");
    }
    let advice = "to let the servers delete at the source, add --yes. Nothing was changed";
    Err(WrongUsage(advice.into()).into())
}

/// Fails unless the command lists the store at which the servers would delete.
async fn check_moves(admin: &HttpAdmin, transfer: &Transfer, buckets: &[&str]) -> Result<()> {
    let moves = admin.fetch(&MOVES).await.context(
        "--free-source needs the administrator's credentials, and all servers must be upgraded",
    )?;
    for state in &moves {
        if buckets.contains(&state.bucket.as_str()) {
            check_address(state, &transfer.source)?;
        }
    }
    Ok(())
}

fn check_blockers(plan: &FreeingPlan) -> Result<()> {
    let mut blockers = Vec::new();
    for bucket in &plan.buckets {
        let lines = bucket.blockers.iter();
        blockers.extend(lines.map(|blocker| format!("{}: {blocker}", bucket.bucket)));
    }
    ensure!(
        blockers.is_empty(),
        "the source cannot be freed. {}. Nothing was changed",
        OneLine(blockers.join(". "))
    );
    Ok(())
}

/// Returns the preview of each bucket, and the sizes for the estimate of the space.
async fn preview_all(transfer: &Transfer, buckets: &[&str]) -> Result<(Vec<Preview>, Sizes)> {
    let mut previews = Vec::new();
    let mut sizes = Sizes::default();
    for bucket in buckets {
        let mut found = preview_bucket(transfer, bucket, sizes.clone()).await;
        // After this error, the lists of that store are sorted in memory.
        if matches!(found, Err(TransferError::Unordered)) {
            found = preview_bucket(transfer, bucket, sizes.clone()).await;
        }
        let (preview, sum) = found.with_context(|| format!("bucket {bucket}"))?;
        previews.push(preview);
        sizes = sum;
    }
    Ok((previews, sizes))
}

/// Returns the preview of a bucket, and the sum of `sizes` and the sizes of its versions.
async fn preview_bucket(
    transfer: &Transfer,
    bucket: &str,
    mut sizes: Sizes,
) -> transfer::Result<(Preview, Sizes)> {
    let mut unfetched_bytes = 0_u64;
    let mut add = |original: SourceVersion, stays: bool| {
        if !stays {
            unfetched_bytes = unfetched_bytes.saturating_add(original.size);
        }
        sizes.add(bucket, original, stays);
    };
    let found = preview(transfer, bucket, &mut add).await?;
    sizes.add_fetched(found.freed.bytes.saturating_sub(unfetched_bytes));
    Ok((found, sizes))
}

async fn show_progress(transfer: &Transfer, progress: &Progress) -> std::convert::Infallible {
    loop {
        tokio::time::sleep(PROGRESS_EVERY).await;
        let versions = transfer.tally.passed.lock().versions;
        progress.show(format!("comparing both stores: {versions} versions"));
    }
}

/// Fails if the source has newer versions than this store, because its writers may still run.
fn check_late_writes(previews: &[Preview]) -> Result<()> {
    let keys: u64 = previews.iter().map(|preview| preview.outdated).sum();
    let Some(first) = previews.iter().find(|preview| preview.outdated > 0) else {
        return Ok(());
    };
    bail!(
        "{} newer in the source than in kvfs, such as {} in the bucket {}. Stop all writes to the \
         source, and run the import again with --lazy. If that reports such a key as changed in \
         kvfs, save its newest versions from the source if you need them, and delete them there. \
         Nothing was changed",
        counted_as(keys, "key is", "keys are"),
        some_of(&first.outdated_keys),
        OneLine(&first.bucket)
    )
}

/// Asks the user. Returns `false` if nobody can be asked, and fails if the user declines.
fn confirm(session: &Session<'_>, previews: &[Preview], yes: bool) -> Result<bool> {
    let freed: Amount = previews.iter().map(|preview| preview.freed).sum();
    let what = format!(
        "let the servers delete {} of {} at the source",
        versions(freed),
        counted(previews.len(), "bucket")
    );
    let mut loss = super::loss(session, what)?;
    let without_copy: Amount = previews.iter().map(|preview| preview.without_copy).sum();
    if without_copy.count > 0 {
        loss.warnings.push(format!(
            "the source also loses the {} whose copies were deleted or replaced in kvfs; such \
             content survives only if an object in kvfs still has it, as after a rename, a copy, \
             a change of metadata or a fork",
            versions(without_copy)
        ));
    }
    for warning in WARNINGS {
        loss.warnings.push(warning.into());
    }
    loss.offer(session, yes)
}

fn show(out: &mut dyn Write, preview: &Preview) -> io::Result<()> {
    let bucket = OneLine(&preview.bucket);
    let freed = versions(preview.freed);
    writeln!(
        out,
        "{bucket}: {freed} to delete at the source, once safely here"
    )?;

    let unknown = format!(
        "to stay at the source, because no import with --lazy has recorded them, such as {}",
        some_of(&preview.unknown_keys)
    );
    for (found, what) in [
        (
            preview.without_copy,
            "of these deleted or replaced in kvfs, and lost unless an object there has the content",
        ),
        (
            preview.locked,
            "to stay at the source while they are locked",
        ),
        (preview.unknown, unknown.as_str()),
        (
            preview.behind_others,
            "to stay at the source, because an older version of their key does",
        ),
    ] {
        if found.count > 0 {
            writeln!(out, "  {} {what}", versions(found))?;
        }
    }
    Ok(())
}

fn versions(found: Amount) -> String {
    amount(found.count, "version", found.bytes)
}

fn some_of(keys: &[String]) -> String {
    OneLine(keys[..keys.len().min(MAX_SHOWN_KEYS)].join(", ")).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn photos() -> Preview {
        Preview {
            bucket: "photos".into(),
            freed: Amount { count: 3, bytes: 9 },
            ..Preview::default()
        }
    }

    #[test]
    fn the_plan_names_what_stays_and_what_has_no_copy() {
        let lines = |preview: &Preview| {
            let mut out = Vec::new();
            show(&mut out, preview).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(
            lines(&photos()),
            "photos: 3 versions (9 B) to delete at the source, once safely here\n"
        );

        let text = lines(&Preview {
            without_copy: Amount::of(2),
            unknown: Amount::of(5),
            unknown_keys: vec!["late\nkey".into()],
            ..photos()
        });
        assert_eq!(text.lines().count(), 3, "{text}");
        assert!(text.contains("1 version (2 B) of these deleted"), "{text}");
        assert!(text.contains("lost unless an object there"), "{text}");
        assert!(text.contains("such as late"), "{text}");
    }

    #[test]
    fn a_newer_version_at_the_source_is_refused() {
        assert!(check_late_writes(&[photos()]).is_ok());
        let outdated = Preview {
            outdated: 1,
            outdated_keys: vec!["cat.jpg".into()],
            ..photos()
        };
        let error = check_late_writes(&[photos(), outdated]).unwrap_err();
        let expected = "1 key is newer in the source than in kvfs, such as cat.jpg";
        assert!(error.to_string().starts_with(expected), "{error}");
    }
}
