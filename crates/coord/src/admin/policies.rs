//! Policies of buckets, for operators.

use api::{AdminError, BucketAdmin};
use async_trait::async_trait;
use domain::BucketName;
use domain::policy::BucketPolicy;
use meta::{Command, query};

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
}
