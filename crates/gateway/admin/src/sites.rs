//! The endpoints for replication rules that cover all buckets. This module also warns in `kvfs
//! status` about rules that *merge* buckets, by copying several of them into one bucket of another
//! store.

use std::time::Duration;

use admin_api::buckets::history::{SiteRule, WhichTarget};
use admin_api::endpoints::requests::{ExistingRules, Nothing};
use admin_api::status::warning::{Warning, WarningCode};
use iam::Identities;
use s3::store::{Route, Store};

use crate::context::{Call, Outcome, failed};

/// Maximum time for which `kvfs status` waits for the replication rules. It is short, because
/// operators need the status most while the store is slow.
const RULES_WITHIN: Duration = Duration::from_secs(1);

/// Maximum number of warnings about merged buckets in a status.
const MAX_WARNINGS: usize = 100;

pub async fn list_rules(call: Call, _: Nothing, _: Nothing) -> Outcome<Vec<SiteRule>> {
    let directory = call
        .s3_service
        .store
        .fresh_directory()
        .await
        .map_err(failed)?;
    Ok(directory.site_rules(None))
}

pub async fn put_rule(
    call: Call,
    existing: ExistingRules,
    rule: SiteRule,
) -> Outcome<Vec<SiteRule>> {
    let store = &call.s3_service.store;
    store
        .put_site_rule(&rule, existing.keep_options)
        .await
        .map_err(failed)?;
    list_rules(call, Nothing {}, Nothing {}).await
}

pub async fn remove_rule(call: Call, which: WhichTarget, _: Nothing) -> Outcome<Vec<SiteRule>> {
    let store = &call.s3_service.store;
    store.remove_site_rule(&which.name).await.map_err(failed)?;
    list_rules(call, Nothing {}, Nothing {}).await
}

/// Returns a warning for each bucket at another site into which rules merge several buckets.
pub async fn merge_warnings(store: &Store) -> Vec<Warning> {
    // If the rules cannot be read, add no warning, because the rest of the status says why.
    let Ok(Ok(merges)) = tokio::time::timeout(RULES_WITHIN, store.unintended_merges()).await else {
        return Vec::new();
    };
    let warning = |routes: &Vec<Route>| {
        let Route { source, target, .. } = &routes[0];
        let text = format!(
            "the buckets {} are replicated into the same bucket at the target {target}, where \
             their objects can replace each other: give each bucket a destination of its own",
            Route::sources(routes)
        );
        Warning::new(WarningCode::BucketsMerged, source, text)
    };
    merges.iter().take(MAX_WARNINGS).map(warning).collect()
}
