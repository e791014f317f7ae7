//! Reads the change feed of a bucket: the ordered list of changes to its objects. A *history* is a
//! feed that also keeps the replaced and deleted objects.

pub(crate) mod protection;

use anyhow::{Context, Result};
use api::headers::WANT_AUTHOR;
use client::S3;
use client::s3::S3Path;
use domain::BucketName;
use http::{HeaderMap, HeaderValue, Method};
use s3_wire::changes::{ChangeJson, ChangesPage};
use s3_wire::plans::restore::{Reach, Scope};
use serde::de::DeserializeOwned;

/// A bucket, or those of its keys that have a prefix.
#[derive(Clone)]
pub(crate) struct Keys {
    pub bucket: String,
    pub prefix: String,
}

impl Keys {
    /// Parses `BUCKET` or `BUCKET/PREFIX`, with or without `s3://`.
    pub fn parse(text: &str) -> Result<Self> {
        let path = text.strip_prefix("s3://").unwrap_or(text);
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        BucketName::parse(bucket)?;
        Ok(Self {
            bucket: bucket.into(),
            prefix: prefix.into(),
        })
    }

    /// Returns the object and the folder that have the prefix as their name.
    pub fn scope(&self) -> Scope {
        Scope {
            prefix: self.prefix.clone(),
            reach: Reach::Name,
        }
    }

    /// Returns whether the bucket is known to have a history.
    pub async fn has_history(&self, s3: &S3) -> bool {
        let page = self.page(s3, &[("history", "true")]).await;
        page.is_ok_and(|page| page.restorable_since.is_some())
    }

    /// Returns a page of the changes to these keys.
    pub async fn page(&self, s3: &S3, query: &[(&str, &str)]) -> Result<ChangesPage> {
        self.send_request(
            s3,
            Method::GET,
            &[&[("changes", "")], query].concat(),
            Vec::new(),
        )
        .await
    }

    pub async fn send_request<T: DeserializeOwned>(
        &self,
        s3: &S3,
        method: Method,
        query: &[(&str, &str)],
        body: Vec<u8>,
    ) -> Result<T> {
        let place = S3Path {
            bucket: &self.bucket,
            key: b"",
            query: &[query, &[("prefix", &self.prefix)]].concat(),
        };
        let mut headers = HeaderMap::new();
        headers.insert(WANT_AUTHOR, HeaderValue::from_static("true"));
        let (_, document) = s3.send_request(method, place, headers, body).await?;
        serde_json::from_slice(&document)
            .context("the response is not about a history; is this a kvfs store?")
    }
}

/// Returns whether a change has left its key without a current object.
pub(crate) fn is_delete(change: &ChangeJson) -> bool {
    change.before.is_some() && change.after.is_none()
}
