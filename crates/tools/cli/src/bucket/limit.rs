//! `kvfs bucket limit`: the maximum number of buckets for each account.

use admin_api::buckets::usage::{BucketLimit, UsageQuery};
use admin_api::endpoints::{SET_BUCKET_LIMIT, USAGE};
use anyhow::Result;
use clap::Args;

use crate::session::Session;

/// Show how many buckets each account may have. With a number, change it.
#[derive(Args)]
#[command(after_help = "\
An account that has more buckets keeps them, and cannot create another one.
Examples:
  kvfs bucket limit
  kvfs bucket limit 50000")]
pub struct Limit {
    /// The new limit.
    buckets: Option<u64>,
}

impl Limit {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let admin = session.admin()?;
        if let Some(limit) = self.buckets {
            let limit = BucketLimit {
                bucket_limit: limit,
            };
            admin.send(&SET_BUCKET_LIMIT, &limit).await?;
        }
        let bucket_limit = admin
            .query(&USAGE, &UsageQuery::default())
            .await?
            .bucket_limit;
        session.show(&BucketLimit { bucket_limit }, |out, _| {
            writeln!(
                out,
                "the limit on the buckets of each account is {bucket_limit}"
            )
        })
    }
}
