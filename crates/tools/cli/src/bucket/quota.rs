//! `kvfs bucket quota`: the limits on the contents of a bucket.

use anyhow::{Context, Result};
use api::endpoints::requests::WhichBucket;
use api::endpoints::{SET_QUOTA, USAGE};
use api::usage::{BucketUsage, QuotaJson, UsageQuery};
use bootstrap::sizes;
use clap::Args;
use client::HttpAdmin;
use domain::BucketName;

use crate::bucket::usage::table;
use crate::session::Session;

/// Show how much a bucket may contain. With options, change it.
#[derive(Args)]
#[command(after_help = "\
Old versions and the parts of unfinished uploads count. A write that would exceed a limit is \
refused, and deletes always succeed. A limit that you do not name stays as it is.
Examples:
  kvfs bucket quota photos                                   show it
  kvfs bucket quota photos --size 500GiB --objects 1000000
  kvfs bucket quota photos --objects none                    remove one limit
  kvfs bucket quota photos --reset                           remove both")]
pub struct Quota {
    /// Name of the bucket.
    bucket: String,
    /// Limit the size, as in `500GiB`, or `none`.
    #[arg(long, value_parser = |text: &str| NewLimit::parse(text, |size| Ok(sizes::parse(size)?)))]
    size: Option<NewLimit>,
    /// Limit the number of objects, or `none`.
    #[arg(long, value_name = "NUMBER")]
    #[arg(value_parser = |text: &str| NewLimit::parse(text, |count| Ok(count.parse()?)))]
    objects: Option<NewLimit>,
    /// Remove the quota.
    #[arg(long, conflicts_with_all = ["size", "objects"])]
    reset: bool,
}

/// The value of an option. `None` removes the limit.
#[derive(Clone, Copy)]
pub(super) struct NewLimit(pub Option<u64>);

impl NewLimit {
    pub fn parse(text: &str, number: fn(&str) -> Result<u64>) -> Result<Self> {
        (text != "none").then(|| number(text)).transpose().map(Self)
    }
}

impl Quota {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let name = BucketName::parse(&self.bucket)?;
        let admin = session.admin()?;
        let mut usage = usage_of(&admin, &name).await?;
        if self.reset || self.size.is_some() || self.objects.is_some() {
            let kept = if self.reset {
                QuotaJson::default()
            } else {
                usage.quota
            };
            let quota = QuotaJson {
                bytes: self.size.map_or(kept.bytes, |new| new.0),
                objects: self.objects.map_or(kept.objects, |new| new.0),
            };
            admin
                .call(&SET_QUOTA, &WhichBucket::new(&name), &quota)
                .await?;
            usage = usage_of(&admin, &name).await?;
        }
        session.show(&usage, |out, usage| table(out, std::slice::from_ref(usage)))
    }
}

pub(crate) async fn usage_of(admin: &HttpAdmin, bucket: &BucketName) -> Result<BucketUsage> {
    let query = UsageQuery {
        bucket: Some(bucket.to_string()),
        after: None,
    };
    let found = admin.query(&USAGE, &query).await?.buckets.pop();
    found.context("the response does not contain the bucket")
}
