//! The progress of replication rules in MinIO's formats, for `mc replicate status` and
//! `mc replicate resync status`.
//!
//! kvfs counts changes, and neither bytes nor rates. `mc` shows the fields that are missing as 0.

use axum::response::Response;
use domain::feed::replication::{FailureQuery, RuleState};
use s3_wire::error::{Code, Result};
use s3_wire::settings::replication::target_name_in_arn;
use serde_json::{Map, Value, json};

use super::replication::GET_RULES_ACTION;
use crate::service;
use crate::service::context::RequestContext;

/// Responds to `GET /BUCKET?replication-metrics`.
pub(in crate::service) async fn metrics(call: &RequestContext<'_>) -> Result<Response> {
    let mut targets = Map::new();
    let mut total_counts = ReplicationCounts::default();
    for (arn, state) in states(call).await? {
        let counts = ReplicationCounts::of(&state);
        targets.insert(arn, counts.to_json());
        total_counts.replicated += counts.replicated;
        total_counts.waiting += counts.waiting;
        total_counts.failed += counts.failed;
    }

    let waiting = json!({ "count": total_counts.waiting });
    let queue = json!({ "curr": waiting, "avg": waiting, "peak": waiting });
    let mut totals = total_counts.to_json();
    totals["Stats"] = targets.into();
    totals["queued"] = queue.clone();
    // Only `replication-metrics=2` selects the newer format. The older format consists of the
    // totals alone.
    if call.parameter("replication-metrics") != Some("2") {
        return service::json(&totals);
    }
    service::json(&json!({
        "currStats": totals,
        "queueStats": { "nodes": [{ "nodeName": "kvfs", "queueStats": queue }] },
    }))
}

/// Responds to `GET /BUCKET?replication-reset-status`. Any full comparison of the bucket with its
/// target is reported as a resync, even if no operator has asked for it.
pub(in crate::service) async fn resync_status(call: &RequestContext<'_>) -> Result<Response> {
    let mut states = states(call).await?;
    if let Some(arn) = call.parameter("arn").filter(|arn| !arn.is_empty()) {
        let target = target_name_in_arn(arn)?;
        states.retain(|(_, state)| state.progress.scope.target == target);
        if states.is_empty() {
            return Err(Code::ReplicationConfigurationNotFoundError.into());
        }
    }

    let describe = |(arn, state): &(String, RuleState)| {
        let failed = ReplicationCounts::of(state).failed;
        let status = if state.progress.comparison.is_some() || state.is_cursor_invalid {
            "Ongoing"
        } else if failed > 0 {
            "Failed"
        } else {
            "Completed"
        };
        json!({
            "arn": arn,
            "bucket": state.bucket.as_str(),
            "resyncStatus": status,
            "failedReplicationCount": failed,
        })
    };
    let targets: Vec<Value> = states.iter().map(describe).collect();
    service::json(&json!({ "target": targets }))
}

/// Returns the ARN and the state of each target of the bucket.
async fn states(call: &RequestContext<'_>) -> Result<Vec<(String, RuleState)>> {
    let bucket = call.bucket(GET_RULES_ACTION, None).await?;
    if bucket.replication.is_empty() {
        return Err(Code::ReplicationConfigurationNotFoundError.into());
    }
    let states = call
        .store()
        .rule_states(Some(call.bucket_name()?), FailureQuery::Nothing)
        .await?;
    let with_arn = |state: RuleState| {
        let mut rules = bucket.replication.iter();
        let rule = rules.find(|rule| rule.target == state.progress.scope.target)?;
        Some((rule.arn(), state))
    };
    Ok(states.into_iter().filter_map(with_arn).collect())
}

/// The figures of one target, or of all targets.
#[derive(Default)]
struct ReplicationCounts {
    /// The number of changes that the target has received, if it is a kvfs bucket. Other targets do
    /// not count them, so for those this is the number of the bucket's changes that the rule has
    /// handled.
    replicated: u64,
    waiting: u64,
    /// The objects that are failing now.
    failed: u64,
}

impl ReplicationCounts {
    fn of(state: &RuleState) -> Self {
        let progress = &state.progress;
        Self {
            replicated: if progress.has_versions() {
                progress.target_arrivals
            } else {
                state.cursor.after
            },
            waiting: state.pending_changes,
            failed: progress.failed_key_count + progress.unrecorded_failures,
        }
    }

    fn to_json(&self) -> Value {
        let failed = json!({ "count": self.failed });
        json!({
            "replicationCount": self.replicated,
            "pendingReplicationCount": self.waiting,
            "failedReplicationCount": self.failed,
            "failed": { "lastMinute": failed, "lastHour": failed, "totals": failed },
        })
    }
}
