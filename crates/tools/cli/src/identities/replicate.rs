//! `kvfs user add --replicate`: the permissions of a user as whom another kvfs store (a *site*)
//! replicates into buckets.
//!
//! The other site stores the user's key, so an intruder there has the key too. Therefore the user
//! can only add versions and delete markers. It cannot read, list, overwrite or delete objects.

use anyhow::{Context, Result};
use clap::Args;
use client::S3;
use client::s3::S3Path;
use domain::BucketName;
use http::{HeaderMap, Method};
use s3::replicas::pairing::{PAIRED_HEADER, PAIRING_PARAMETER, SITE_POLICY_NAME, site_policy};
use serde_json::json;

/// The arguments of `kvfs user add` that concern replication.
#[derive(Args)]
#[command(group = clap::ArgGroup::new("replicated").multiple(true))]
pub(crate) struct ReplicationPermissions {
    /// Let another kvfs store replicate into this bucket with the user's key. This pairs the bucket
    /// with that store's bucket of the same name, also after one of them was deleted.
    #[arg(long, value_name = "BUCKET", group = "replicated")]
    pub replicate: Vec<String>,
    /// Let another kvfs store create copies of its buckets with the user's key, and replicate into
    /// the buckets that are paired with its own.
    #[arg(long, group = "replicated")]
    pub replicate_site: bool,
    /// With --replicate or --replicate-site, also let that store delete versions and lift legal
    /// holds.
    #[arg(long, requires = "replicated")]
    pub delete_versions: bool,
}

impl ReplicationPermissions {
    /// Returns the name and the text of an inline policy for each bucket, and for the whole site.
    pub fn policies(&self) -> Result<Vec<(String, String)>> {
        let mut actions = vec!["s3:ReplicateObject", "s3:ReplicateDelete"];
        if self.delete_versions {
            actions.push("s3:DeleteObjectVersion");
        }

        let mut policies = Vec::new();
        if self.replicate_site {
            policies.push((SITE_POLICY_NAME.into(), site_policy(self.delete_versions)));
        }
        for bucket in self.buckets()? {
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

    /// Records that the named buckets are the copies of the other site's buckets with the same
    /// names (*pairs* them). Call it after the policies are stored. Describes the changed pairings.
    pub async fn pair(&self, s3: &S3, user: &str) -> Result<Vec<String>> {
        let mut changes = Vec::new();
        for bucket in self.buckets()? {
            let path = S3Path {
                bucket: bucket.as_str(),
                key: b"",
                query: &[(PAIRING_PARAMETER, ""), ("user", user)],
            };
            match s3
                .send_request(Method::POST, path, HeaderMap::new(), "")
                .await
            {
                Ok((headers, _)) if headers.contains_key(PAIRED_HEADER) => {
                    changes.push(format!("pair the bucket {bucket} for the user {user}"));
                }
                Ok(_) => {}
                Err(error) => return Err(error).context(format!("pair the bucket {bucket}")),
            }
        }
        Ok(changes)
    }

    fn buckets(&self) -> Result<Vec<BucketName>> {
        let parse = |name: &String| {
            let name = name.strip_prefix("s3://").unwrap_or(name);
            BucketName::parse(name.trim_end_matches('/'))
                .context("--replicate needs the name of a bucket")
        };
        self.replicate.iter().map(parse).collect()
    }
}
