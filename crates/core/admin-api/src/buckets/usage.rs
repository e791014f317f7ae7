//! The usage and the quotas of buckets, as operators see them.

use domain::BucketName;
use domain::usage::{Progress, Quota, UsageRow};
use serde::{Deserialize, Serialize};

/// Chooses the buckets of a [`UsageReport`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct UsageQuery {
    /// Only this bucket, which must exist.
    pub bucket: Option<String>,
    /// Only buckets after this one.
    pub after: Option<String>,
}

/// The usage of up to 1,000 buckets.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct UsageReport {
    /// The buckets, by name.
    pub buckets: Vec<BucketUsage>,
    /// The `after` of the next page. `null` on the last one.
    pub next: Option<String>,
    /// Maximum number of buckets that an account may have.
    pub bucket_limit: u64,
}

/// The usage of a bucket, and its quota.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct BucketUsage {
    /// Its name.
    pub bucket: String,
    /// The account that owns it.
    pub owner: String,
    /// `false` while the bucket's existing objects are still being counted after an upgrade. The
    /// numbers are too low until then.
    pub is_counted: bool,
    /// The number of versions, without delete markers.
    pub objects: u64,
    /// The length of all versions, and of the parts of unfinished uploads.
    pub bytes: u64,
    /// The part of `bytes` that belongs to unfinished uploads.
    pub upload_bytes: u64,
    /// The limits for `bytes` and `objects`.
    pub quota: QuotaJson,
    /// The bytes of replaced and deleted objects that the bucket's history keeps for restores. They
    /// do not count for the quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_bytes: Option<u64>,
}

impl BucketUsage {
    /// Converts the row of a bucket. A size above 2⁶⁴ is shown as the largest number.
    pub fn of(bucket: &BucketName, row: UsageRow) -> Self {
        let shown = |bytes: u128| u64::try_from(bytes).unwrap_or(u64::MAX);
        Self {
            bucket: bucket.to_string(),
            owner: row.owner,
            is_counted: row.progress == Progress::Complete,
            objects: row.usage.objects,
            bytes: shown(row.usage.bytes()),
            upload_bytes: shown(row.usage.part_bytes),
            quota: row.quota.into(),
            history_bytes: None,
        }
    }

    /// Fills in `history_bytes` from the bucket's change feed, if that keeps replaced objects.
    pub fn with_feed(self, feed: Option<domain::feed::FeedRow>) -> Self {
        let history_bytes = feed
            .filter(|feed| feed.rule.keeps_data)
            .map(|feed| feed.kept_bytes);
        Self {
            history_bytes,
            ..self
        }
    }
}

/// The limits of a bucket. A field that is absent or `null` has no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct QuotaJson {
    /// Maximum number of bytes.
    pub bytes: Option<u64>,
    /// Maximum number of versions.
    pub objects: Option<u64>,
}

impl From<Quota> for QuotaJson {
    fn from(Quota { bytes, objects }: Quota) -> Self {
        Self { bytes, objects }
    }
}

impl From<QuotaJson> for Quota {
    fn from(QuotaJson { bytes, objects }: QuotaJson) -> Self {
        Self { bytes, objects }
    }
}

/// The limit on the buckets of each account.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BucketLimit {
    /// Maximum number of buckets that an account may have. An account that already has more buckets
    /// keeps them.
    pub bucket_limit: u64,
}
