//! The endpoints for replication rules that cover all buckets. This module also finds, for `kvfs
//! status`, the rules that *merge* buckets by copying several of them into one bucket of another
//! store.

use std::time::Duration;

use admin_api::buckets::history::{SiteRule, WhichTarget};
use admin_api::endpoints::requests::{ExistingRules, Nothing};
use health::Merge;
use iam::Identities;
use s3::store::{Route, Store};

use crate::context::{Call, Outcome, failed};

/// Maximum time for which `kvfs status` waits for the replication rules. It is short, because
/// operators need the status most while the store is slow.
const RULES_WITHIN: Duration = Duration::from_secs(1);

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

/// Returns each bucket at another site into which rules merge several buckets.
pub async fn merges(store: &Store) -> Vec<Merge> {
    // If the rules cannot be read, report none, because the rest of the status says why.
    let Ok(Ok(merges)) = tokio::time::timeout(RULES_WITHIN, store.unintended_merges()).await else {
        return Vec::new();
    };
    let merge = |routes: &Vec<Route>| Merge {
        target: routes[0].target.clone(),
        first_source: routes[0].source.to_string(),
        sources: Route::sources(routes),
    };
    merges.iter().map(merge).collect()
}
