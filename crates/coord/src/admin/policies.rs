//! Policies, usage and quotas of buckets, for operators.

use api::bucket_policy::{RewriteReport, RewriteState};
use api::history::{HistoryChange, HistoryReport};
use api::metadata::MAX_BUCKETS;
use api::usage::{BucketUsage, UsageQuery, UsageReport};
use api::{AdminError, BucketAdmin};
use async_trait::async_trait;
use domain::BucketName;
use domain::policy::BucketPolicy;
use domain::usage::Quota;
use meta::{Command, query, usage};

use crate::service::Coordinator;

#[async_trait]
impl BucketAdmin for Coordinator {
    async fn bucket_policy(&self, bucket: &BucketName) -> Result<BucketPolicy, AdminError> {
        let row = query::bucket(&self.core.read().await?, bucket)?;
        let row = row.ok_or_else(|| {
            AdminError::NotFound(format!("bucket {bucket} is not there; make it first"))
        })?;
        Ok(row.policy.unwrap_or_default())
    }

    async fn set_bucket_policy(
        &self,
        bucket: &BucketName,
        policy: &BucketPolicy,
    ) -> Result<(), AdminError> {
        let command = Command::SetBucketPolicy {
            bucket: bucket.clone(),
            policy: *policy,
        };
        self.core.decide(command).await?;
        // Gateways get the policy with the next view.
        Ok(self.core.refresh_view().await?)
    }

    async fn rewrite(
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
        let objects = usage::of_bucket(&tables, bucket)?.usage.objects;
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
            objects,
            checked: row.progress.checked,
            rewritten: row.progress.rewritten,
            bytes: row.progress.bytes,
            failed: row.progress.failed,
            last_error: row.progress.last_error,
        })
    }

    async fn history(
        &self,
        bucket: &BucketName,
        change: Option<&HistoryChange>,
    ) -> Result<HistoryReport, AdminError> {
        if let Some(change) = change {
            super::history::change(&self.core, bucket, change).await?;
        }
        super::history::report(&self.core, bucket).await
    }

    async fn usage(&self, wanted: &UsageQuery) -> Result<UsageReport, AdminError> {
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

    async fn set_quota(&self, bucket: &BucketName, quota: Quota) -> Result<(), AdminError> {
        let bucket = bucket.clone();
        let command = Command::SetQuota { bucket, quota };
        self.core.decide(command).await.map(drop)
    }

    async fn set_bucket_limit(&self, limit: u64) -> Result<(), AdminError> {
        let command = Command::SetBucketLimit { limit };
        self.core.decide(command).await.map(drop)
    }
}
