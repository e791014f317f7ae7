//! `mc replicate backlog`: lists the objects that a bucket's replication rules have yet to copy.
//!
//! A rule has three kinds of such objects. Some have failed, some have changed since the rule's
//! position in the bucket's list of changes, and some wait for a *comparison*, which is the pass
//! over all keys with which a new rule or a resync begins.

use std::collections::BTreeSet;

use axum::response::{IntoResponse, Response};
use domain::feed::replication::{FailureQuery, RuleState};
use domain::feed::{ChangeKind, MAX_CHANGES, PageQuery, Start};
use domain::version::{ListRequest, Listed};
use s3::store::Store;
use s3_wire::settings::replication::Rule;
use serde_json::json;

use super::call::Call;
use super::remote_targets::bucket_of;
use crate::error::Result;

/// Maximum number of keys of each kind that are listed for a target.
const MAX_KEYS: usize = 100;

/// Maximum number of pages of changes that are searched for the keys of a rule.
const MAX_PAGES: usize = 10;

/// Responds with one line of JSON for each key.
pub(super) async fn list(call: &Call<'_>) -> Result<Response> {
    let bucket = bucket_of(call)?;
    let buckets = call.store.buckets();
    let settings = buckets.bucket(&bucket).await?;
    let states = buckets
        .rule_states(Some(&bucket), FailureQuery::PageAfter(None))
        .await?;

    let mut keys = BTreeSet::new();
    for state in &states {
        let failed = state.failures.iter();
        keys.extend(failed.map(|failure| failure.key.as_bytes().to_vec()));
        if let Some(rule) = Rule::merged(&settings.replication, &state.progress.scope.target) {
            keys.extend(changed(buckets, state, &rule).await?);
            keys.extend(uncompared(buckets, state, &rule).await?);
        }
    }

    let mut lines = String::new();
    for key in keys {
        let object = String::from_utf8_lossy(&key);
        let line = json!({ "nodeName": "kvfs", "bucket": bucket.as_str(), "object": object });
        lines += &format!("{line}\n");
    }
    Ok(lines.into_response())
}

/// Returns the keys of the oldest changes that the rule has not sent.
async fn changed(buckets: &Store, state: &RuleState, rule: &Rule) -> Result<BTreeSet<Vec<u8>>> {
    let mut keys = BTreeSet::new();
    if state.is_cursor_invalid || state.pending_changes == 0 {
        return Ok(keys);
    }
    let mut cursor = state.cursor;
    for _ in 0..MAX_PAGES {
        let query = PageQuery {
            start: Start::After(cursor),
            prefix: rule.prefix.clone().into_bytes(),
            limit: MAX_CHANGES,
            is_for_restore: false,
        };
        let page = buckets.changes(&state.bucket, &query).await?;
        for change in &page.changes {
            let key = change.row.key.as_bytes();
            let stays = state.progress.scope.skips_markers && change.row.kind == ChangeKind::Marker;
            if keys.len() < MAX_KEYS && rule.covers(key) && !stays {
                keys.insert(key.to_vec());
            }
        }
        if keys.len() == MAX_KEYS || page.end.after >= page.newest {
            break;
        }
        cursor = page.end;
    }
    Ok(keys)
}

/// Returns the next keys of a comparison that is in progress, or that must follow because the rule
/// has lost its position.
async fn uncompared(buckets: &Store, state: &RuleState, rule: &Rule) -> Result<Vec<Vec<u8>>> {
    let after = match &state.progress.comparison {
        _ if state.is_cursor_invalid => None,
        Some(comparison) => comparison.after.as_ref(),
        None => return Ok(Vec::new()),
    };
    let mut keys = Vec::new();
    for prefix in rule.prefixes() {
        if keys.len() >= MAX_KEYS {
            break;
        }
        let request = ListRequest {
            what: Listed::Current,
            prefix: prefix.clone().into_bytes(),
            delimiter: Vec::new(),
            after: after.map_or_else(Vec::new, |key| key.as_bytes().to_vec()),
            after_place: None,
            limit: MAX_KEYS - keys.len(),
        };
        let page = buckets.browse(&state.bucket, &request).await?;
        keys.extend(page.entries.iter().map(|entry| entry.name().to_vec()));
    }
    Ok(keys)
}
