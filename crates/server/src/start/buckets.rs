//! Creates the buckets that the settings name.

use anyhow::{Context, Result};
use client::s3::S3Path;
use client::{NativeError, S3};
use http::{HeaderMap, Method, StatusCode};
use serde_json::json;

use crate::peers::leader::ToLeader;
use crate::secrets::seed;

/// Creates the missing buckets. A public bucket gets its policy only once, so that a restart does
/// not bring back a policy that was deleted.
pub async fn create(
    leader: &ToLeader,
    s3: &S3,
    buckets: &[(String, Option<&'static str>)],
) -> Result<()> {
    // Check first that the access key works. Otherwise the 403 for an unknown key would be mistaken
    // for a bucket that belongs to another user.
    s3.send_request(Method::GET, S3Path::default(), HeaderMap::new(), "")
        .await
        .context("listing the buckets")?;
    for (bucket, public_action) in buckets {
        let ask = |method, query, document: String| {
            let target = S3Path {
                bucket,
                key: b"",
                query,
            };
            s3.send_request(method, target, HeaderMap::new(), document)
        };
        let created = async {
            let is_new = is_missing(ask(Method::HEAD, &[], String::new()).await)?;
            if is_new {
                ask(Method::PUT, &[], String::new()).await?;
            }
            let mark = format!("public/{bucket}");
            if let Some(action) = *public_action
                && (is_new || seed::mark(leader, &mark).await?.is_none())
            {
                if is_missing(ask(Method::GET, &[("policy", "")], String::new()).await)? {
                    ask(
                        Method::PUT,
                        &[("policy", "")],
                        public_policy(bucket, action),
                    )
                    .await?;
                }
                // Set the mark last, so that the next start still sets the policy if this one is
                // interrupted.
                seed::set_mark(leader, &mark, "").await?;
            }
            anyhow::Ok(())
        };
        created
            .await
            .with_context(|| format!("creating the bucket {bucket}"))?;
    }
    Ok(())
}

/// Returns whether the response is a 404. A 403 means that the bucket exists and belongs to another
/// user, so it is left alone.
fn is_missing<T>(response: Result<T, NativeError>) -> Result<bool, NativeError> {
    match response {
        Err(NativeError::Refused {
            status: StatusCode::NOT_FOUND,
            ..
        }) => Ok(true),
        Ok(_)
        | Err(NativeError::Refused {
            status: StatusCode::FORBIDDEN,
            ..
        }) => Ok(false),
        Err(error) => Err(error),
    }
}

fn public_policy(bucket: &str, action: &str) -> String {
    let objects = format!("arn:aws:s3:::{bucket}/*");
    let statement = json!({
        "Effect": "Allow", "Principal": "*", "Action": action, "Resource": objects,
    });
    json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
}
