//! Whole objects and their ranges, for callers that need no versions or metadata.

use std::ops::Range;

use bytes::Bytes;
use client::Payload;
use http::{Method, StatusCode};
use s3::wire::xml::{Element, malformed};

use super::{Remote, Request};
use crate::error::{Result, TransferError};

impl Remote {
    /// Stores an object whose bytes have this MD5.
    pub async fn put(&self, bucket: &str, key: &str, bytes: Bytes, md5: &[u8]) -> Result<()> {
        let request = Request::new(Method::PUT, bucket, key).with_md5(md5)?;
        let attempt = || self.send(&request, Payload::Bytes(bytes.clone()));
        self.retrying(attempt).await.map(drop)
    }

    /// Returns a range that is not empty. `None` if the object is missing or too short.
    pub async fn range(&self, bucket: &str, key: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        let header = format!("bytes={}-{}", range.start, range.end - 1);
        let request = Request::new(Method::GET, bucket, key).header("range", &header)?;
        let length = (range.end - range.start) as usize;
        let attempt = || async {
            let mut download = self.send(&request, Payload::Bytes(Bytes::new())).await?;
            download
                .bytes(length)
                .await
                .map_err(|error| self.failed(error))
        };
        match self.retrying(attempt).await {
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) if error.status() == Some(StatusCode::RANGE_NOT_SATISFIABLE) => Ok(None),
            bytes => Ok(Some(bytes?).filter(|bytes| bytes.len() == length)),
        }
    }

    /// Returns the keys with a prefix, and their sizes.
    pub async fn sizes(&self, bucket: &str, prefix: &str) -> Result<Vec<(String, u64)>> {
        let read = |root: &Element<'_>| {
            let mut page = Vec::new();
            for entry in root.all("Contents") {
                let size = entry.required("Size")?.parse().map_err(malformed)?;
                page.push((entry.required("Key")?.to_string(), size));
            }
            let next = root
                .flag("IsTruncated")?
                .then(|| root.required("NextContinuationToken"));
            Ok((page, next.transpose()?.map(String::from)))
        };
        let mut all = Vec::new();
        let mut token: Option<String> = None;
        loop {
            let request = Request::new(Method::GET, bucket, "").with("list-type", "2");
            let mut request = request.with("prefix", prefix);
            request
                .query
                .extend(token.clone().map(|token| ("continuation-token", token)));
            let (page, next) = self
                .send_request(&request, b"", "ListBucketResult", read)
                .await?;
            all.extend(page);
            match next {
                None => return Ok(all),
                _ if next == token => return Err(TransferError::Unordered),
                _ => token = next,
            }
        }
    }

    /// Deletes an object, if it exists.
    pub async fn remove(&self, bucket: &str, key: &str) -> Result<()> {
        match self
            .call(&Request::new(Method::DELETE, bucket, key), b"")
            .await
        {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }
}
