//! `kvfs bucket quota`: the limits on the contents of a bucket.

use admin_api::buckets::usage::{BucketUsage, QuotaJson, UsageQuery};
use admin_api::endpoints::requests::WhichBucket;
use admin_api::endpoints::{SET_QUOTA, USAGE};
use anyhow::{Context, Result};
use bootstrap::sizes;
use clap::Args;
use client::HttpAdmin;
use domain::BucketName;

use crate::bucket::usage::table;
use crate::errors::needing_operator;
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
    /// Limit the number of objects, as in `20M`, or `none`.
    #[arg(long, value_name = "NUMBER")]
    #[arg(value_parser = |text: &str| NewLimit::parse(text, count))]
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
        if self.reset || self.size.is_some() || self.objects.is_some() {
            let kept = if self.reset {
                QuotaJson::default()
            } else {
                usage_of(&admin, &name)
                    .await
                    .map_err(needing_operator)?
                    .quota
            };
            let quota = QuotaJson {
                bytes: self.size.map_or(kept.bytes, |new| new.0),
                objects: self.objects.map_or(kept.objects, |new| new.0),
            };
            admin
                .call(&SET_QUOTA, &WhichBucket::new(&name), &quota)
                .await?;
        }
        let usage = usage_of(&admin, &name).await?;
        session.show(&usage, |out, usage| table(out, std::slice::from_ref(usage)))
    }
}

/// Parses a number of things, such as `1500`, `1.5k` or `20M`.
pub(crate) fn count(text: &str) -> Result<u64> {
    let lower = text.trim().replace('_', "").to_lowercase();
    let (number, zeros) = [('k', 3), ('m', 6), ('g', 9)]
        .into_iter()
        .find_map(|(unit, zeros)| Some((lower.strip_suffix(unit)?.trim_end(), zeros)))
        .unwrap_or((&lower, 0));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let count = format!("{whole}{fraction:0<zeros$}").parse().ok();
    count
        .filter(|_| !whole.is_empty() && fraction.len() <= zeros)
        .context("expected a whole number, such as 1500, 500k or 20M")
}

pub(crate) async fn usage_of(admin: &HttpAdmin, bucket: &BucketName) -> Result<BucketUsage> {
    let query = UsageQuery {
        bucket: Some(bucket.to_string()),
        after: None,
    };
    let found = admin.query(&USAGE, &query).await?.buckets.pop();
    found.context("the response does not contain the bucket")
}
