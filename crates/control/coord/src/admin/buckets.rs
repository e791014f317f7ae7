//! Policies, usage and quotas of buckets, for operators.

use admin_api::buckets::history::{HistoryChange, HistoryReport};
use admin_api::buckets::storage_policy::{PolicyJson, RewriteReport, RewriteState};
use admin_api::buckets::usage::{BucketLimit, BucketUsage, QuotaJson, UsageQuery, UsageReport};
use admin_api::endpoints::requests::{Nothing, WhichBucket, WhichHistory};
use admin_api::{AdminError, endpoints};
use api::metadata::MAX_BUCKETS;
use domain::BucketName;
use domain::policy::StoragePolicy;
use domain::usage::Quota;
use meta::{Command, query, usage};

use super::routing::{Outcome, Routes};
use crate::service::Coordinator;

/// Adds the routes.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .serve(&endpoints::BUCKET_POLICY, show)
        .serve(&endpoints::SET_BUCKET_POLICY, set)
        .serve(&endpoints::REWRITE, |coordinator, which, _| {
            rewrite(coordinator, which, None)
        })
        .serve(&endpoints::START_REWRITE, |coordinator, which, _| {
            rewrite(coordinator, which, Some(true))
        })
        .serve(&endpoints::START_COMPRESSING_REWRITE, compress)
        .serve(&endpoints::STOP_REWRITE, |coordinator, which, _| {
            rewrite(coordinator, which, Some(false))
        })
        .serve(&endpoints::HISTORY, history)
        .serve(&endpoints::CHANGE_HISTORY, change_history)
        .serve(&endpoints::HISTORIES, |coordinator, _, _| async move {
            super::history::buckets(&coordinator.core).await
        })
        .serve(&endpoints::USAGE, |coordinator, query, _| async move {
            coordinator.usage(&query).await
        })
        .serve(&endpoints::FOOTPRINT, super::footprint::estimate)
        .serve(&endpoints::SET_QUOTA, set_quota)
        .serve(&endpoints::SET_BUCKET_LIMIT, set_limit)
}

async fn show(coordinator: Coordinator, which: WhichBucket, _: Nothing) -> Outcome<PolicyJson> {
    let bucket = name(&which)?;
    let row = query::bucket(&coordinator.core.read().await?, &bucket)?;
    let row = row.ok_or_else(|| {
        AdminError::NotFound(format!("bucket {bucket} does not exist; create it first"))
    })?;
    Ok(row.policy.unwrap_or_default().into())
}

async fn set(
    coordinator: Coordinator,
    which: WhichBucket,
    json: PolicyJson,
) -> Outcome<PolicyJson> {
    let policy = json.policy().map_err(AdminError::Invalid)?;
    coordinator
        .set_bucket_policy(&name(&which)?, &policy)
        .await?;
    Ok(policy.into())
}

async fn rewrite(
    coordinator: Coordinator,
    which: WhichBucket,
    switch: Option<bool>,
) -> Outcome<RewriteReport> {
    coordinator.rewrite(&name(&which)?, switch).await
}

async fn compress(
    coordinator: Coordinator,
    which: WhichBucket,
    _: Nothing,
) -> Outcome<RewriteReport> {
    coordinator.start_compressing_rewrite(&name(&which)?).await
}

async fn history(
    coordinator: Coordinator,
    which: WhichBucket,
    _: Nothing,
) -> Outcome<HistoryReport> {
    coordinator.history(&name(&which)?, None).await
}

async fn change_history(
    coordinator: Coordinator,
    which: WhichHistory,
    change: HistoryChange,
) -> Outcome<HistoryReport> {
    let WhichHistory { bucket, by_key } = which;
    let bucket = name(&WhichBucket { bucket })?;
    if by_key {
        super::history::protect_strict(&coordinator.core, &bucket, &change).await?;
    }
    coordinator.history(&bucket, Some(&change)).await
}

async fn set_quota(
    coordinator: Coordinator,
    which: WhichBucket,
    quota: QuotaJson,
) -> Outcome<QuotaJson> {
    coordinator.set_quota(&name(&which)?, quota.into()).await?;
    Ok(quota)
}

async fn set_limit(
    coordinator: Coordinator,
    _: Nothing,
    limit: BucketLimit,
) -> Outcome<BucketLimit> {
    let command = Command::SetBucketLimit {
        limit: limit.bucket_limit,
    };
    coordinator.core.decide(command).await?;
    Ok(limit)
}

fn name(which: &WhichBucket) -> Outcome<BucketName> {
    BucketName::parse(&which.bucket)
        .map_err(|error| AdminError::Invalid(format!("bucket: {error}")))
}

impl Coordinator {
    /// Sets the policy of a bucket. An empty policy removes it. Gateways use the new policy within
    /// a second.
    pub async fn set_bucket_policy(
        &self,
        bucket: &BucketName,
        policy: &StoragePolicy,
    ) -> Result<(), AdminError> {
        let command = Command::SetBucketPolicy {
            bucket: bucket.clone(),
            policy: *policy,
        };
        self.core.decide(command).await?;
        // Publish a new view of the cluster, because gateways learn the policy from that view.
        Ok(self.core.refresh_view().await?)
    }

    /// Returns the progress of a rewrite, which gives the existing objects of a bucket the
    /// redundancy of its policy. `Some(true)` first begins a new rewrite, and `Some(false)` stops
    /// it.
    pub async fn rewrite(
        &self,
        bucket: &BucketName,
        switch: Option<bool>,
    ) -> Result<RewriteReport, AdminError> {
        if let Some(is_on) = switch {
            let bucket = bucket.clone();
            self.core
                .decide(Command::SetRewrite { bucket, is_on })
                .await?;
            self.core.refresh_view().await?;
        }
        let tables = self.core.read().await?;
        if query::bucket(&tables, bucket)?.is_none() {
            return Err(AdminError::NotFound(format!("bucket {bucket} not found")));
        }
        let kept = meta::feed::of_bucket(&tables, bucket)?.map_or(0, |feed| feed.kept_versions);
        let objects = usage::of_bucket(&tables, bucket)?.usage.objects + kept;
        let Some(row) = meta::rewrites::of_bucket(&tables, bucket)? else {
            return Ok(RewriteReport {
                objects,
                ..RewriteReport::default()
            });
        };
        let leases = query::leases(&tables)?;
        let state = if row.progress.is_done {
            RewriteState::Done
        } else if leases.iter().any(|(id, _)| Some(*id) == row.worker) {
            RewriteState::Running
        } else {
            RewriteState::Waiting
        };
        Ok(RewriteReport {
            state,
            compresses: meta::rewrites::compresses(&tables, bucket)?,
            objects,
            checked: row.progress.checked,
            rewritten: row.progress.rewritten,
            bytes: row.progress.bytes,
            failed: row.progress.failed,
            last_error: row.progress.last_error,
        })
    }

    /// Begins a new rewrite that also compresses the existing objects of a bucket. Fails while any
    /// server is too old for that.
    pub async fn start_compressing_rewrite(
        &self,
        bucket: &BucketName,
    ) -> Result<RewriteReport, AdminError> {
        let command = Command::StartCompressingRewrite {
            bucket: bucket.clone(),
        };
        self.core.decide(command).await?;
        self.core.refresh_view().await?;
        self.rewrite(bucket, None).await
    }

    /// Changes the bucket's history if a change is given, and returns the history's state. A
    /// history records the changes of a bucket, and keeps the objects that they have replaced.
    pub async fn history(
        &self,
        bucket: &BucketName,
        change: Option<&HistoryChange>,
    ) -> Result<HistoryReport, AdminError> {
        if let Some(change) = change {
            super::history::change(&self.core, bucket, change).await?;
        }
        super::history::report(&self.core, bucket).await
    }

    /// Returns the usage and the quotas of one bucket, or of a page of them.
    pub async fn usage(&self, wanted: &UsageQuery) -> Result<UsageReport, AdminError> {
        let tables = self.core.read().await?;
        let rows = match &wanted.bucket {
            None => usage::page(&tables, wanted.after.as_deref(), MAX_BUCKETS)?,
            Some(name) => {
                let bucket = BucketName::parse(name)
                    .map_err(|error| AdminError::Invalid(format!("bucket: {error}")))?;
                if query::bucket(&tables, &bucket)?.is_none() {
                    return Err(AdminError::NotFound(format!("bucket {bucket} not found")));
                }
                let row = usage::of_bucket(&tables, &bucket)?;
                vec![(bucket, row)]
            }
        };
        let next = rows.get(MAX_BUCKETS - 1).map(|(last, _)| last.to_string());
        let mut buckets = Vec::new();
        for (name, row) in rows {
            let feed = meta::feed::of_bucket(&tables, &name)?;
            buckets.push(BucketUsage::of(&name, row).with_feed(feed));
        }
        Ok(UsageReport {
            next,
            buckets,
            bucket_limit: query::bucket_limit(&tables)?,
        })
    }

    /// Replaces the quota of a bucket. It applies to each write that is committed afterwards.
    pub async fn set_quota(&self, bucket: &BucketName, quota: Quota) -> Result<(), AdminError> {
        let bucket = bucket.clone();
        let command = Command::SetQuota { bucket, quota };
        self.core.decide(command).await.map(drop)
    }
}
