//! `kvfs user add --replicate`: the permissions of a site that replicates into a bucket.
//!
//! The other site stores the user's key, so an intruder there has the key too. Therefore the user
//! can only add versions and delete markers. It cannot read, list, overwrite or delete objects.

use anyhow::{Context, Result};
use clap::Args;
use domain::BucketName;
use serde_json::json;

/// The arguments of `kvfs user add` that concern replication.
#[derive(Args)]
pub(super) struct ReplicationPermissions {
    /// Let another kvfs store replicate into this bucket with the user's key.
    #[arg(long, value_name = "BUCKET")]
    replicate: Vec<String>,
    /// With --replicate, also let that store delete versions and lift legal holds.
    #[arg(long, requires = "replicate")]
    delete_versions: bool,
}

impl ReplicationPermissions {
    /// Returns the name and the text of an inline policy for each bucket.
    pub fn policies(&self) -> Result<Vec<(String, String)>> {
        let mut actions = vec!["s3:ReplicateObject", "s3:ReplicateDelete"];
        if self.delete_versions {
            actions.push("s3:DeleteObjectVersion");
        }

        let mut policies = Vec::new();
        for name in &self.replicate {
            let name = name.strip_prefix("s3://").unwrap_or(name);
            let bucket = BucketName::parse(name.trim_end_matches('/'))
                .context("--replicate needs the name of a bucket")?;
            let statement = json!({
                "Effect": "Allow",
                "Action": actions,
                "Resource": format!("arn:aws:s3:::{bucket}/*"),
            });
            let policy = json!({ "Version": "2012-10-17", "Statement": [statement] });
            policies.push((format!("replicate-{bucket}"), policy.to_string()));
        }
        Ok(policies)
    }
}
