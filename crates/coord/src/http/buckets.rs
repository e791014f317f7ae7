//! Policies of buckets over HTTP.

use api::bucket_policy::PolicyJson;
use api::endpoints::requests::{Nothing, WhichBucket};
use api::{AdminError, endpoints};
use domain::BucketName;

use super::routing::{Outcome, Routes, Shared};

/// Adds the routes.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .serve(&endpoints::BUCKET_POLICY, show)
        .serve(&endpoints::SET_BUCKET_POLICY, set)
}

async fn show(admin: Shared, which: WhichBucket, _: Nothing) -> Outcome<PolicyJson> {
    Ok(admin.bucket_policy(&name(&which)?).await?.into())
}

async fn set(admin: Shared, which: WhichBucket, json: PolicyJson) -> Outcome<PolicyJson> {
    let policy = json.policy().map_err(AdminError::Invalid)?;
    admin.set_bucket_policy(&name(&which)?, &policy).await?;
    Ok(policy.into())
}

fn name(which: &WhichBucket) -> Outcome<BucketName> {
    BucketName::parse(&which.bucket)
        .map_err(|error| AdminError::Invalid(format!("bucket: {error}")))
}
