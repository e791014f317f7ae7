//! Policies, usage and quotas of buckets over HTTP.

use api::bucket_policy::{PolicyJson, RewriteReport};
use api::endpoints::requests::{Nothing, WhichBucket};
use api::history::{HistoryChange, HistoryReport};
use api::usage::{BucketLimit, QuotaJson, UsageQuery, UsageReport};
use api::{AdminError, endpoints};
use domain::BucketName;

use super::routing::{Outcome, Routes, Shared};

/// Adds the routes.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .serve(&endpoints::BUCKET_POLICY, show)
        .serve(&endpoints::SET_BUCKET_POLICY, set)
        .serve(&endpoints::REWRITE, |admin, which, _| {
            rewrite(admin, which, None)
        })
        .serve(&endpoints::START_REWRITE, |admin, which, _| {
            rewrite(admin, which, Some(true))
        })
        .serve(&endpoints::STOP_REWRITE, |admin, which, _| {
            rewrite(admin, which, Some(false))
        })
        .serve(&endpoints::HISTORY, |admin, which, _| {
            history(admin, which, None)
        })
        .serve(&endpoints::CHANGE_HISTORY, |admin, which, change| {
            history(admin, which, Some(change))
        })
        .serve(&endpoints::USAGE, usage)
        .serve(&endpoints::SET_QUOTA, set_quota)
        .serve(&endpoints::SET_BUCKET_LIMIT, set_limit)
}

async fn show(admin: Shared, which: WhichBucket, _: Nothing) -> Outcome<PolicyJson> {
    Ok(admin.bucket_policy(&name(&which)?).await?.into())
}

async fn set(admin: Shared, which: WhichBucket, json: PolicyJson) -> Outcome<PolicyJson> {
    let policy = json.policy().map_err(AdminError::Invalid)?;
    admin.set_bucket_policy(&name(&which)?, &policy).await?;
    Ok(policy.into())
}

async fn rewrite(
    admin: Shared,
    which: WhichBucket,
    switch: Option<bool>,
) -> Outcome<RewriteReport> {
    admin.rewrite(&name(&which)?, switch).await
}

async fn history(
    admin: Shared,
    which: WhichBucket,
    change: Option<HistoryChange>,
) -> Outcome<HistoryReport> {
    admin.history(&name(&which)?, change.as_ref()).await
}

async fn usage(admin: Shared, query: UsageQuery, _: Nothing) -> Outcome<UsageReport> {
    admin.usage(&query).await
}

async fn set_quota(admin: Shared, which: WhichBucket, quota: QuotaJson) -> Outcome<QuotaJson> {
    admin.set_quota(&name(&which)?, quota.into()).await?;
    Ok(quota)
}

async fn set_limit(admin: Shared, _: Nothing, limit: BucketLimit) -> Outcome<BucketLimit> {
    admin.set_bucket_limit(limit.bucket_limit).await?;
    Ok(limit)
}

fn name(which: &WhichBucket) -> Outcome<BucketName> {
    BucketName::parse(&which.bucket)
        .map_err(|error| AdminError::Invalid(format!("bucket: {error}")))
}
