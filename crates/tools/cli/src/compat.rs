//! Interprets the responses of servers that run an older release.
//!
//! Those servers lack some error codes and fields, so their responses are recognized by the text of
//! their messages.

use anyhow::{Result, bail};
use api::AdminError;
use api::history::NewTarget;
use api::sign_on::{IssuerInfo, NewIssuer};
use api::summary::{BucketSummary, Holder};
use client::{NativeError, Reply};
use http::StatusCode;

/// Returns whether the access summary of a bucket leaves out users and roles. Release 0.7 says so
/// only in a note.
///
/// Last needed by release 0.7.
pub(crate) fn omits_users(summary: &BucketSummary) -> bool {
    let is_about_users = |note: &String| note.starts_with("Users and roles");
    summary
        .omits_users
        .unwrap_or_else(|| summary.access_notes.iter().any(is_about_users))
}

/// Returns whether `source`, one origin of the permissions of a user or account, is a statement of
/// the bucket policy. Release 0.7 says so only in the text of `source`.
///
/// Last needed by release 0.7.
pub(crate) fn is_in_bucket_policy(holder: &Holder, source: &str) -> bool {
    match &holder.policy_statements {
        Some(statements) => statements.iter().any(|statement| statement == source),
        None => source.ends_with("the bucket policy"),
    }
}

/// Returns whether a server has refused a signed sign-in to the console, because it only accepts
/// the secret itself.
///
/// Last needed by release 0.4.
pub(crate) fn lacks_signed_sign_in(reply: &Reply) -> bool {
    reply.status == StatusCode::BAD_REQUEST
        && String::from_utf8_lossy(&reply.body).contains("expected a JSON body")
}

/// Returns whether a server has refused to check replication rules, because it has no such checks.
///
/// Last needed by release 0.7.
pub(crate) fn lacks_replication_check(error: &NativeError) -> bool {
    let NativeError::Refused {
        status, message, ..
    } = error
    else {
        return false;
    };
    *status == StatusCode::NOT_IMPLEMENTED && message.contains("replication-check")
}

/// Returns whether a gateway has refused to revert changes, because it knows no dry runs.
///
/// Last needed by release 0.3.
pub(crate) fn lacks_dry_runs(error: &anyhow::Error) -> bool {
    let Some(NativeError::Refused { message, .. }) = error.downcast_ref() else {
        return false;
    };
    message.contains("unknown field")
}

/// Returns whether a server has refused to pair a bucket, because it has no pairings. The policy
/// alone then decides about access.
///
/// Last needed by release 0.8.
pub(crate) fn lacks_pairings(error: &NativeError) -> bool {
    matches!(error, NativeError::Refused { status, .. } if *status == StatusCode::NOT_IMPLEMENTED)
}

/// Fails if a target needs a feature that a server without checks of targets lacks too.
///
/// Last needed by release 0.8.
pub(crate) fn require_old_features_only(new: &NewTarget) -> Result<()> {
    let why = if new.target.kind().is_broker() {
        "a broker as a target needs kvfs 0.9 or later: upgrade all servers"
    } else if new.ca.is_some() {
        "the CA of a target needs kvfs 0.9 or later: upgrade all servers"
    } else {
        return Ok(());
    };
    bail!(AdminError::Conflict(why.into()))
}

/// Takes the request to remove a target's CAs out of `new`, because an old server has no CAs, and
/// would refuse the field.
///
/// Last needed by release 0.8.
pub(crate) fn omit_removal_of_ca(new: &mut NewTarget) {
    new.ca.take_if(|ca| ca.is_empty());
}

/// Returns a substitute for an issuer that is missing from the server's list, because the server
/// has ignored the URL of the discovery document.
///
/// Last needed by release 0.7.
pub(crate) fn issuer_as_sent(new: &NewIssuer) -> IssuerInfo {
    IssuerInfo {
        issuer: new.issuer.clone(),
        has_client_secret: None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const STATEMENT: &str = "statement 1 of the bucket policy";

    /// Returns a summary as release 0.7 sends it, with these notes.
    fn old_summary(notes: &[&str]) -> Value {
        let own = json!({
            "kind": api::summary::HolderKind::User,
            "rights": api::summary::ObjectPermissions::default(),
            "name": "ann", "folders": [], "text": "read", "because": [STATEMENT],
        });
        json!({
            "name": "photos", "owner": "admin", "created_at": "", "versioning": "never",
            "is_public": false, "has_history": false, "can_undo": false, "is_encrypted": false,
            "is_locked": false, "is_website": false, "own": own, "actions": [],
            "access_notes": notes,
        })
    }

    #[test]
    fn fields_decide_and_words_count_only_without_them() {
        let note = "Users and roles are left out, because you may not check their permissions.";
        let mut summary: BucketSummary = serde_json::from_value(old_summary(&[note])).unwrap();
        assert!(omits_users(&summary));
        assert!(is_in_bucket_policy(&summary.brief.own, STATEMENT));
        assert!(!is_in_bucket_policy(
            &summary.brief.own,
            "the ACL of the bucket"
        ));

        summary.omits_users = Some(false);
        summary.brief.own.policy_statements = Some(vec!["in other words".into()]);
        assert!(!omits_users(&summary));
        assert!(is_in_bucket_policy(&summary.brief.own, "in other words"));
        assert!(!is_in_bucket_policy(&summary.brief.own, STATEMENT));

        let complete: BucketSummary = serde_json::from_value(old_summary(&[])).unwrap();
        assert!(!omits_users(&complete));
    }
}
