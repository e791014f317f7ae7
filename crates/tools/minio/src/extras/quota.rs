//! Reads and sets the quotas of buckets.

use admin_api::buckets::usage::{BucketUsage, QuotaJson, UsageQuery};
use admin_api::endpoints::requests::WhichBucket;
use admin_api::endpoints::{SET_QUOTA, USAGE};
use client::HttpAdmin;
use domain::BucketName;
use serde_json::Value;

use crate::error::{Refusal, Result};

/// Returns the limit in bytes from MinIO's JSON for a bucket quota, or `None` if it sets no limit.
pub(crate) fn in_document(document: &Value) -> Result<Option<u64>> {
    let number = |name: &str| match &document[name] {
        Value::Null => Ok(0),
        value => value
            .as_u64()
            .ok_or_else(|| Refusal::invalid(format!("{name} is not a number."))),
    };
    // Newer clients send the limit as `size`, and older ones as `quota`.
    let bytes = Some(number("size")?)
        .filter(|bytes| *bytes > 0)
        .unwrap_or(number("quota")?);
    if number("rate")? > 0
        || number("requests")? > 0
        || bytes > 0 && document["quotatype"] != "hard"
    {
        return Err(Refusal::unsupported(
            "Only hard quotas on the size of a bucket exist here.",
        ));
    }
    Ok((bytes > 0).then_some(bytes))
}

/// Returns the quota of a bucket in kvfs.
pub(crate) async fn of(admin: &HttpAdmin, bucket: &str) -> Result<QuotaJson> {
    let query = UsageQuery {
        bucket: Some(bucket.into()),
        after: None,
    };
    let found = admin.query(&USAGE, &query).await?.buckets.pop();
    Ok(found.map(|usage| usage.quota).unwrap_or_default())
}

/// Sets the limit on the size of a bucket. A limit on its number of objects is kept.
pub(crate) async fn set(admin: &HttpAdmin, bucket: &str, bytes: Option<u64>) -> Result<()> {
    let name = BucketName::parse(bucket).map_err(|error| Refusal::invalid(error.to_string()))?;
    let quota = QuotaJson {
        bytes,
        ..of(admin, bucket).await?
    };
    admin
        .call(&SET_QUOTA, &WhichBucket::new(&name), &quota)
        .await?;
    Ok(())
}

/// Returns the usage of all buckets.
pub(crate) async fn usage(admin: &HttpAdmin) -> Result<Vec<BucketUsage>> {
    let mut all = Vec::new();
    let mut query = UsageQuery {
        bucket: None,
        after: None,
    };
    loop {
        let page = admin.query(&USAGE, &query).await?;
        all.extend(page.buckets);
        query.after = page.next;
        if query.after.is_none() {
            return Ok(all);
        }
    }
}
