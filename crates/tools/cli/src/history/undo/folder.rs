//! `kvfs undo -r --since`: gives each object of a folder the version that it had before a time.

use anyhow::{Result, ensure};
use serde_json::json;
use transfer::files::Objects;

use crate::errors::{NotFound, NotRestored};
use crate::feed::protection::refuse_suspended;
use crate::history::old_version;
use crate::moment::Moment;
use crate::objects::target::RemotePath;
use crate::output::terminal::{OneLine, quoted};
use crate::output::{Output, human};
use crate::session::Session;

/// Restores the objects of a folder. Skips objects that already equal their old version, so a
/// second run continues an interrupted one. An object that a client changes meanwhile keeps that
/// change.
pub(super) async fn undo(
    session: &mut Session<'_>,
    target: &RemotePath,
    moment: &Moment,
    is_dry_run: bool,
) -> Result<()> {
    let bucket = &target.bucket;
    let since_ms = whole_seconds_ms(moment);
    let verb = if is_dry_run {
        "would restore"
    } else {
        "restored"
    };

    refuse_suspended(session, bucket).await?;

    let store = crate::objects::api::s3(session)?;
    let mut versions = Objects::versions(&store, bucket, &target.folder());
    let mut objects = 0_u64;
    let mut bytes = 0;
    let mut failed = 0;
    // The newest entry of the key that is being listed. It is reset to `None` once the listing
    // reaches the version that the key had at `since_ms`.
    let mut current = None;
    let mut is_deleted = false;
    // The key that is being listed, if it is deleted and all its versions so far were written after
    // `since_ms`. Such a key stays deleted, with a warning.
    let mut younger = None;
    while let Some(version) = versions.read().await? {
        if version.is_latest {
            current = Some(version.clone());
            is_deleted = version.is_marker;
            note_younger(bucket, younger.take());
        }
        if is_deleted && !version.is_marker && current.is_some() {
            younger = (version.modified_ms >= since_ms).then(|| version.key.clone());
        }
        let Some(current) = current.take_if(|_| version.modified_ms < since_ms) else {
            continue;
        };
        if version.is_marker
            || version.is_latest
            || old_version::is_restored(&store, bucket, &version, &current).await?
        {
            continue;
        }

        let key = &version.key;
        if !is_dry_run
            && let Err(error) = old_version::restore(&store, bucket, &version, &current).await
        {
            if error.is_transient() {
                let context = format!("restoring {}", OneLine(key));
                return Err(anyhow::Error::from(error).context(context));
            }
            let reason = old_version::explain(&error, bucket, &current);
            eprintln!("failed: {}: {}", OneLine(key), OneLine(reason));
            failed += 1;
            continue;
        }
        if session.output == Output::Text {
            writeln!(session.out, "{verb} {bucket}/{}", OneLine(key))?;
        }
        objects += 1;
        bytes += version.bytes;
    }
    note_younger(bucket, younger);
    crate::objects::ls::note_left_out(&versions);

    let time = &moment.shown;
    ensure!(
        objects > 0 || failed > 0,
        NotFound(format!(
            "the versions below {} show no delete or replacement of what existed at {time}. \
             To bring back all objects that were deleted since then, add --no-clobber",
            OneLine(target)
        ))
    );
    let json = json!({
        "object": target.to_string(), "from": "versions", "objects": objects, "size": bytes,
        "failed": failed, "is_dry_run": is_dry_run,
    });
    session.show(&json, |out, _| {
        writeln!(out, "{verb} {objects} ({}), as before {time}", human(bytes))
    })?;
    ensure!(failed == 0, NotRestored(failed));
    Ok(())
}

/// Rounds a time down, because a list of versions has only whole seconds.
pub(super) fn whole_seconds_ms(moment: &Moment) -> u64 {
    moment.ms / 1000 * 1000
}

fn note_younger(bucket: &str, key: Option<String>) {
    if let Some(key) = key {
        eprintln!(
            "warning: an object that was created after that time stays deleted; run `kvfs undo {}`",
            OneLine(quoted(&format!("{bucket}/{key}")))
        );
    }
}
