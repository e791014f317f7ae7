//! The replication rules of a bucket, their progress, and the replication status of a version.
//!
//! A rule reads the bucket's *feed*, the ordered list of its changes, at a cursor. It copies these
//! changes to a *target*, which is a bucket in another store.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use domain::feed::replication::{FailureQuery, RuleState};
use domain::feed::{PageQuery, Start};
use futures_util::future::try_join_all;
use iam::Identities;
use iam::access::acl::Acl;
use iam::access::{AccessRequest, Budget, Caller, Case, authorize};
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::operation::Operation;
use s3_wire::settings::replication::rule_warnings::{Checked, RuleWarning, add_headers};
use s3_wire::settings::replication::{self, FailedObject, Report, Rule, RuleReport};

use super::buckets::{MAX_DOCUMENT, change};
use super::changes::READ;
use super::rule_checks::{Checker, about_deletes};
use crate::model::{Bucket, ListRequest, Listed, Object, Setting, Versioning};
use crate::service::context::RequestContext;
use crate::service::{document, empty, json};

pub(super) const GET_RULES_ACTION: &str = "s3:GetReplicationConfiguration";
const PUT_RULES_ACTION: &str = "s3:PutReplicationConfiguration";

pub(in crate::service) async fn rules(call: &RequestContext<'_>) -> Result<Response> {
    if call.operation == Operation::GetBucketReplication {
        let bucket = call.bucket(GET_RULES_ACTION, None).await?;
        if bucket.replication.is_empty() {
            return Err(Code::ReplicationConfigurationNotFoundError.into());
        }
        return Ok(document(replication::document(&bucket.replication)));
    }
    let bucket = call.bucket(PUT_RULES_ACTION, None).await?;
    if call.operation == Operation::DeleteBucketReplication {
        change(call, &bucket, Setting::Replication(Vec::new())).await?;
        // S3 responds with 204, but MinIO responds with 200, and its Go client expects that.
        let is_minio = call
            .header("user-agent")
            .is_some_and(|agent| agent.contains("minio-go"));
        return Ok(empty(if is_minio {
            StatusCode::OK
        } else {
            StatusCode::NO_CONTENT
        }));
    }

    let rules = replication::parse(call.document(MAX_DOCUMENT).await?)?;
    if bucket.versioning != Versioning::Enabled {
        let message = format!(
            "Versioning must be 'Enabled' on the bucket to apply a replication configuration. \
             Enable it with `kvfs bucket versions {} on`.",
            call.bucket_name()?
        );
        return Err(S3Error::new(Code::InvalidRequest, message));
    }
    let warnings = check_rules(call, &bucket, &rules).await?;
    let mut response = change(call, &bucket, Setting::Replication(rules)).await?;
    add_headers(response.headers_mut(), &warnings);
    Ok(response)
}

/// Validates replication rules without storing them, and responds with the error or the warnings.
/// The bucket need not exist or have versioning, because `kvfs apply` asks before it sets up the
/// bucket.
pub(in crate::service) async fn check(call: &RequestContext<'_>) -> Result<Response> {
    let name = call.bucket_name()?;
    let bucket = match call.bucket(PUT_RULES_ACTION, None).await {
        Err(error) if error.code == Code::NoSuchBucket => {
            let is_permitted = |action| call.own_permission(action, name.as_str()).is_allowed();
            let owner = call.caller.account();
            let owner =
                owner.filter(|_| is_permitted("s3:CreateBucket") && is_permitted(PUT_RULES_ACTION));
            Arc::new(Bucket {
                acl: Acl::private(owner.ok_or(error)?),
                ..Bucket::default()
            })
        }
        found => found?,
    };
    let rules = replication::parse(call.document(MAX_DOCUMENT).await?)?;
    let warnings = check_rules(call, &bucket, &rules).await?;
    json(&Checked { warnings })
}

async fn check_rules(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    rules: &[Rule],
) -> Result<Vec<RuleWarning>> {
    for rule in rules {
        check_may_read(call, bucket, rule)?;
        if bucket.changed_at.is_some() {
            check_existing_objects(call, bucket, rule).await?;
        }
    }
    let directory = call.store().fresh_directory().await?;
    checker(call, bucket)?.check(&directory, rules).await
}

fn checker<'a>(call: &'a RequestContext<'_>, bucket: &'a Bucket) -> Result<Checker<'a>> {
    Ok(Checker {
        store: call.store(),
        name: call.bucket_name()?,
        bucket,
    })
}

/// Fails unless the caller may read every version that the rule would copy. Otherwise, the caller
/// could read those versions at the target.
fn check_may_read(call: &RequestContext<'_>, bucket: &Bucket, rule: &Rule) -> Result<()> {
    let access = AccessRequest {
        caller: &call.caller,
        action: "s3:GetObjectVersion",
        resource: &format!("arn:aws:s3:::{}/{}", call.bucket_name()?, rule.prefix),
        grant: None,
        case: Case::Worst,
        values: &|_, _| None,
        budget: &Budget::default(),
    };
    let is_owner = matches!(&call.caller, Caller::Account(name) if *name == bucket.acl.owner);
    if is_owner || authorize(bucket.scope(), &access).is_allowed() {
        return Ok(());
    }
    let message = "A replication rule needs the permission s3:GetObjectVersion for all its keys.";
    Err(S3Error::new(Code::AccessDenied, message))
}

/// Fails if a new rule asks to leave out existing objects, and there are such objects. The rule
/// would copy them against the will of its owner.
async fn check_existing_objects(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    rule: &Rule,
) -> Result<()> {
    let already_covers_prefix =
        |old: &Rule| old.target == rule.target && old.covers(rule.prefix.as_bytes());
    if !rule.skips_existing || bucket.replication.iter().any(already_covers_prefix) {
        return Ok(());
    }
    let request = ListRequest {
        what: Listed::Versions,
        prefix: rule.prefix.clone().into_bytes(),
        delimiter: Vec::new(),
        after: Vec::new(),
        after_place: None,
        limit: 1,
    };
    let page = call.store().browse(call.bucket_name()?, &request).await?;
    if page.entries.is_empty() {
        return Ok(());
    }
    let message = "The bucket already has objects that this rule covers, and a rule cannot leave \
        them out. Enable ExistingObjectReplication, or with mc, add existing-objects to \
        --replicate.";
    Err(S3Error::new(Code::NotImplemented, message))
}

pub(in crate::service) async fn resync(call: &RequestContext<'_>) -> Result<Response> {
    let bucket = call.bucket(PUT_RULES_ACTION, None).await?;
    if call.parameter("older-than").is_some() {
        let message = "A resync always compares all objects, so older-than is not supported.";
        return Err(S3Error::new(Code::NotImplemented, message));
    }
    let arn = call.parameter("arn").unwrap_or_default();
    let target = replication::target_name_in_arn(arn)?;
    Rule::merged(&bucket.replication, target).ok_or(Code::ReplicationConfigurationNotFoundError)?;
    let name = call.bucket_name()?;
    call.store().resync(name, target, bucket.changed_at).await?;
    let id = call.parameter("reset-id").unwrap_or_default();
    json(&serde_json::json!({ "target": [{ "arn": arn, "resetid": id }] }))
}

/// Responds with the progress of the rules. If the parameter `contact` names a target, the gateway
/// also asks that target to confirm that it has what the rule has sent. An empty value stands for
/// all targets.
pub(in crate::service) async fn report(call: &RequestContext<'_>) -> Result<Response> {
    let bucket = call.bucket(GET_RULES_ACTION, None).await?;
    // The report names keys, so it needs the permission to list them.
    if !call.is_authorized(&bucket, READ, None, call.target()?) {
        return Err(Code::AccessDenied.into());
    }
    let mut report = Report::default();
    if !bucket.replication.is_empty() {
        let name = Some(call.bucket_name()?);
        let states = call
            .store()
            .rule_states(name, FailureQuery::PageAfter(None));
        let states = states.await?;
        let mut rule_reports = Vec::new();
        for state in &states {
            rule_reports.push(describe_and_contact(call, &bucket, state));
        }
        report.rules = try_join_all(rule_reports).await?;
    }
    json(&report)
}

/// Describes a rule. If the request asks for it, this also contacts the rule's target, and reports
/// a problem unless the target confirms the rule's progress. The confirmation is skipped while the
/// rule is comparing the buckets or has failed objects, because the report already shows that the
/// target is behind.
async fn describe_and_contact(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    state: &RuleState,
) -> Result<RuleReport> {
    let mut report = describe(call, bucket, state).await?;
    let target = state.progress.scope.target.as_str();
    let is_contact_requested =
        matches!(call.parameter("contact"), Some(name) if name.is_empty() || name == target);
    if !is_contact_requested || report.problem.is_some() {
        return Ok(report);
    }

    let store = call.store();
    let site = store
        .fresh_directory()
        .await?
        .site(target, &bucket.acl.owner);
    let rule = Rule::merged(&bucket.replication, target);
    let rule = rule.ok_or_else(|| "the rule has just changed".to_string());
    let (site, rule) = match (site, rule) {
        (Ok(site), Ok(rule)) => (site, rule),
        (Err(why), _) | (_, Err(why)) => {
            report.problem = Some(why);
            return Ok(report);
        }
    };
    if !report.is_comparing && report.failed == 0 {
        report.problem = store.confirm_progress(&site, &rule, state).await?;
    }
    if rule.deletes_versions && report.problem.is_none() {
        // Check the target's permissions now, because rules for all buckets (`--all`) are stored
        // without that check, and the permissions of the target's access key can change at any
        // time.
        let inspection = store.contact_target(&site, &state.bucket, &rule.prefixes()[0]);
        // Only a warning depends on this contact, so do not report its failure as a problem of the
        // rule.
        let inspection = inspection.await.unwrap_or_default();
        report.warnings.extend(about_deletes(&rule, inspection));
    }
    Ok(report)
}

async fn describe(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    state: &RuleState,
) -> Result<RuleReport> {
    let mut lag_ms = 0;
    if state.pending_changes > 0 {
        // The feed may already have dropped the changes at the rule's cursor, and then refuses to
        // read there. It still has the newest of the waiting changes, so read those.
        let start = if state.is_cursor_invalid {
            Start::Last(state.pending_changes)
        } else {
            Start::After(state.cursor)
        };
        let query = PageQuery {
            start,
            prefix: Vec::new(),
            limit: 1,
            is_for_restore: false,
        };
        let page = call.store().changes(&state.bucket, &query).await?;
        lag_ms = page
            .changes
            .first()
            .map_or(0, |oldest| page.now_ms.saturating_sub(oldest.time_ms));
    }
    let progress = &state.progress;
    let comparison = progress.comparison.as_ref();
    let failures = state.failures.iter().map(|failure| FailedObject {
        key: failure.key.to_string(),
        reason: failure.reason.clone(),
    });
    let target = &progress.scope.target;
    let details = call.store().rule_details(&state.bucket, target).await?;
    // The settings were read before the state, so they can lack a rule that was just added.
    let rule = Rule::merged(&bucket.replication, &progress.scope.target).unwrap_or_else(|| Rule {
        prefix: progress.scope.prefix.clone(),
        ..Rule::default()
    });
    let address = call.store().directory().address_of(&progress.scope.target);
    let mut warnings = Vec::new();
    if let Some(address) = &address {
        let checker = checker(call, bucket)?;
        warnings = checker.of_target(&progress.scope.target, address).await?;
    }
    Ok(RuleReport {
        target: progress.scope.target.clone(),
        prefix: progress.scope.prefix.clone(),
        prefixes: rule.prefixes().to_vec(),
        skips_markers: progress.scope.skips_markers,
        deletes_versions: rule.deletes_versions,
        has_versions: progress.peer.as_ref().map(|_| progress.has_versions()),
        is_comparing: comparison.is_some() || state.is_cursor_invalid,
        compared_up_to: comparison
            .and_then(|comparison| Some(comparison.after.as_ref()?.to_string())),
        position: state.cursor.after,
        waiting: state.pending_changes,
        lag_seconds: lag_ms / 1000,
        problem: state.blocker().map(admin_api::advice::rule_blocker),
        failed: progress.failed_key_count + progress.unrecorded_failures,
        failures: failures.collect(),
        differences: (&details).into(),
        destination: address.map(|address| address.bucket_for(&state.bucket).into()),
        warnings,
    })
}

/// Returns the value of `x-amz-replication-status` for the version that a request reads.
pub(super) async fn status(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    object: &Object,
) -> Option<&'static str> {
    if object.origin.is_replica {
        return Some("REPLICA");
    }
    if bucket.replication.is_empty() || call.origin.is_replication {
        return None;
    }
    let name = call.object_name().ok()?;
    let is_current = call.version().ok()?.is_none();
    // The future is boxed, so that gets in buckets without rules do not pay for its size.
    Box::pin(
        call.store()
            .replication_status(&name, bucket, object, is_current),
    )
    .await
}
