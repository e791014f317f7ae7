//! Reads, sets and removes the setting that makes a bucket a website.

use axum::response::Response;
use s3_wire::error::{Code, Result};
use s3_wire::operation::Operation;
use s3_wire::settings::website::Website;

use super::buckets::{MAX_DOCUMENT, change};
use crate::model::Setting;
use crate::service::context::RequestContext;
use crate::service::document;

pub(in crate::service) async fn setting(call: &RequestContext<'_>) -> Result<Response> {
    match call.operation {
        Operation::GetBucketWebsite => {
            let bucket = call.bucket("s3:GetBucketWebsite", None).await?;
            let site = bucket
                .website
                .as_ref()
                .ok_or(Code::NoSuchWebsiteConfiguration)?;
            Ok(document(site.document()))
        }
        Operation::DeleteBucketWebsite => {
            let bucket = call.bucket("s3:DeleteBucketWebsite", None).await?;
            change(call, &bucket, Setting::Website(None)).await
        }
        _ => {
            let bucket = call.bucket("s3:PutBucketWebsite", None).await?;
            let site = Website::parse(call.document(MAX_DOCUMENT).await?)?;
            change(call, &bucket, Setting::Website(Some(site))).await
        }
    }
}
