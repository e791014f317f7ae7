//! Explains why the content of a version could not be replicated to the target store, and what an
//! operator can do about it.
//!
//! A key counts as failed for as long as any of its versions cannot be sent, even an old one.
//! Deleting that version ends the failure, but cannot be undone. So the explanation first names the
//! remedies that lose nothing. It does not suggest the delete if a rule would pass it on to another
//! store that may have the last good copy.

use domain::ObjectKey;
use domain::encryption::Parent;
use domain::feed::MAX_PROBLEM_CHARS;
use domain::record::ObjectName;
use domain::version::VersionId;
use s3::store::{ContentState, LocalVersion, Reader};
use s3_wire::settings::replication::Rule;
use transfer::{Result, TransferError};

use crate::RuleLink;

/// Maximum length of an explanation that spells out the key in its suggested command, in
/// characters. The rest of the allowed length is reserved for a note, added later, that the key's
/// deletes are waiting.
const MAX_REASON_CHARS: usize = MAX_PROBLEM_CHARS - 50;

/// What the target has of a version that could not be sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TargetCopy {
    Missing,
    /// The target has the version, but has lost its content.
    Lost,
}

/// Returns the reason for a key whose version has failed with `error`.
pub(super) async fn explain(
    link: &RuleLink,
    key: &ObjectKey,
    id: VersionId,
    target_copy: TargetCopy,
    error: &TransferError,
) -> Result<String> {
    let name = ObjectName {
        bucket: link.bucket.clone(),
        key: key.clone(),
    };
    let Some((local, content)) = link.store.local_version(&name, id).await? else {
        return Ok(format!("version {id}: {error}"));
    };
    if is_sse_c(&content) {
        let sentence_start = format!(
            "version {id} has SSE-C and cannot be replicated, because only its client has the key. \
            If you no longer need it"
        );
        return Ok(with_delete_command(&sentence_start, &name, &local));
    }

    if content.is_remote() {
        return Ok(format!(
            "version {id} is only at the source of a move, so see `kvfs status`: {error}"
        ));
    }

    // The state of the content only serves to improve the explanation. If it cannot be read, report
    // the original error.
    Ok(match content.state().await {
        Ok(ContentState::Lost(_)) => {
            let settings = link.store.bucket(&link.bucket).await?;
            let mut rules = settings.replication.clone();
            rules.retain(|rule| rule.covers(key.as_bytes()));
            explain_loss(link, &rules, target_copy, &name, &local)
        }
        Ok(ContentState::Unavailable) => format!(
            "version {id} cannot be read here, because disks are down. Bring them back, and do not \
            delete the version"
        ),
        _ => format!("version {id}: {error}"),
    })
}

/// Returns whether a version is encrypted with a key that only its client has (SSE-C).
pub(super) fn is_sse_c(content: &Reader) -> bool {
    let parent = content.envelope().map(|envelope| &envelope.parent);
    matches!(parent, Some(Parent::Client { .. }))
}

/// Explains a version whose content is lost here. `rules` are all rules that cover its key.
fn explain_loss(
    link: &RuleLink,
    rules: &[Rule],
    target_copy: TargetCopy,
    name: &ObjectName,
    local: &LocalVersion,
) -> String {
    let id = local.replica.id();
    let place = match target_copy {
        TargetCopy::Missing => "here, and the target lacks it",
        TargetCopy::Lost => "here and at the target",
    };
    let loss = format!("version {id} is lost {place}");
    let resync_hint = "If another site has it, a resync from there heals it";

    // A replicated delete could destroy a good copy at another target. If this target has the
    // version, it could also pass the delete on to its own targets.
    let may_destroy = |rule: &&Rule| {
        rule.deletes_versions
            && (rule.target != link.rule.target || target_copy == TargetCopy::Lost)
    };
    if let Some(rule) = rules.iter().find(may_destroy) {
        return format!(
            "{loss}. {resync_hint}. Do not delete the version before you have tried that, because \
            the rule for {} has --delete-versions, and would delete the other copies too",
            rule.target
        );
    }

    let has_other_target = rules.iter().any(|rule| rule.target != link.rule.target);
    let may_be_elsewhere =
        local.origin.is_replica || has_other_target || target_copy == TargetCopy::Lost;
    let sentence_start = if may_be_elsewhere {
        format!("{loss}. {resync_hint}. If no site or backup has it")
    } else {
        format!("{loss}. If no backup or old disk has it")
    };
    with_delete_command(&sentence_start, name, local)
}

/// Completes a sentence with the command that deletes a version.
fn with_delete_command(sentence_start: &str, name: &ObjectName, local: &LocalVersion) -> String {
    let id = local.replica.id();
    let has_hold = |version: &s3::replicas::Version| version.lock.legal_hold == Some(true);
    let is_locked = local.retention.is_some() || local.version.as_ref().is_some_and(has_hold);
    let unlock_condition = if is_locked {
        " once it is unlocked"
    } else {
        ""
    };
    let reason = |path: &str| {
        format!(
            "{sentence_start}, `kvfs rm {path} --version {id}` ends this failure{unlock_condition}"
        )
    };

    // Clients choose the keys, so put a key into the command only if it has no special meaning to a
    // shell.
    let path = format!("{}/{}", name.bucket, name.key);
    let is_shell_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"+,-./:=_".contains(&byte);
    let reason_with_key = reason(&path);
    if path.bytes().all(is_shell_safe) && reason_with_key.len() <= MAX_REASON_CHARS {
        reason_with_key
    } else {
        reason("BUCKET/KEY")
    }
}
