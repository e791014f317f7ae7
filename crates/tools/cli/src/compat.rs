//! Interprets the responses of servers that run an older release.
//!
//! Those servers lack some error codes and fields, so their responses are recognized by the text of
//! their messages.

use anyhow::{Result, bail};
use api::AdminError;
use api::history::NewTarget;
use api::sign_on::{IssuerInfo, NewIssuer};
use api::space::RewritePlan;
use api::summary::{BucketSummary, Holder};
use client::{NativeError, Reply};
use http::StatusCode;
use s3::wire::replication::RuleReport;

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

/// Returns the words to append to a message about the removal of the console's client secret.
/// Release 0.8 does not report whether there was a secret.
///
/// Last needed by release 0.8.
pub(crate) fn suffix_for_unknown_secret(before: &IssuerInfo) -> &'static str {
    before.has_client_secret.map_or(", if it had one", |_| "")
}

/// Returns whether the server that has reported `issuer` drops the client secret when the issuer
/// changes. Such a server does not report whether it has a secret either.
///
/// Last needed by release 0.8.
pub(crate) fn cannot_keep_client_secret(issuer: &IssuerInfo) -> bool {
    issuer.has_client_secret.is_none()
}

/// Returns the bucket to which a rule copies. Release 0.7 reports none, so the result is then
/// `in_url`, the bucket in the target's URL.
///
/// Last needed by release 0.7.
pub(crate) fn destination_of<'a>(rule: &'a RuleReport, in_url: &'a str) -> &'a str {
    rule.destination.as_deref().unwrap_or(in_url)
}

/// Returns the prefixes of a rule, followed by their common beginning, which is the only prefix
/// that release 0.7 reports.
///
/// Last needed by release 0.7.
pub(crate) fn prefixes_of(rule: &RuleReport) -> impl Iterator<Item = &String> {
    rule.prefixes.iter().chain([&rule.prefix])
}

/// Returns an empty plan if the server cannot estimate a rewrite. Release 0.5 lacks the endpoint,
/// and so do the separate coordinators of all releases.
///
/// Last needed by release 0.5, except for separate coordinators, which still need it.
pub(crate) fn rewrite_plan_or_default(
    response: Result<RewritePlan, AdminError>,
) -> Result<RewritePlan, AdminError> {
    match response {
        Err(AdminError::NotFound(_)) => Ok(RewritePlan::default()),
        response => response,
    }
}

/// Explains a "not found" for a disk of `server` that the store has just listed. The server that
/// was asked then lacks the endpoints that detach and attach disks.
///
/// Last needed by release 0.7.
pub(crate) fn explain_missing_disk_endpoint(error: AdminError, server: &str) -> AdminError {
    match error {
        AdminError::NotFound(_) => AdminError::NotFound(format!(
            "the server that was asked runs kvfs 0.7 or older, which cannot detach or attach \
             disks. Upgrade all servers, or stop {server} while you change its disks"
        )),
        other => other,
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

    #[test]
    fn only_a_missing_endpoint_is_blamed_on_the_version() {
        let missing =
            explain_missing_disk_endpoint(AdminError::NotFound("no such path".into()), "a");
        assert!(
            missing
                .to_string()
                .contains("Upgrade all servers, or stop a")
        );
        let refused =
            explain_missing_disk_endpoint(AdminError::Conflict("last copies".into()), "a");
        assert_eq!(refused.to_string(), "last copies");
    }
}
