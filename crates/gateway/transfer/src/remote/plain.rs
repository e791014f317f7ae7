//! Whole objects and their ranges, for callers that need no versions or metadata.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use client::{ErrorCode, Payload};
use http::{Method, StatusCode};
use s3_wire::xml::{Element, malformed};

use super::{Remote, Request, text};
use crate::error::{Result, TransferError};

/// The result of reading a range of an object.
pub enum Ranged {
    /// All bytes of the range.
    Bytes(Bytes),
    /// The store says that the object is missing or too short.
    Absent,
    /// The read has failed in a way that may concern only this object. For example, a store cuts
    /// off the response or reports an internal error if the object is damaged, and refuses to read
    /// an archived object.
    Failed(TransferError),
}

impl Remote {
    /// Stores an object whose bytes have this MD5.
    pub async fn put(&self, bucket: &str, key: &str, bytes: Bytes, md5: &[u8]) -> Result<()> {
        let request = Request::new(Method::PUT, bucket, key).with_md5(md5)?;
        let attempt = || self.exchange_bytes(&request, bytes.clone());
        self.retrying(attempt).await.map(drop)
    }

    /// Reads a range that is not empty.
    pub async fn range(&self, bucket: &str, key: &str, range: Range<u64>) -> Result<Ranged> {
        let header = format!("bytes={}-{}", range.start, range.end - 1);
        let request = Request::new(Method::GET, bucket, key).header("range", &header)?;
        let length = (range.end - range.start) as usize;
        let read = || async {
            let mut download = self.send(&request, Payload::Bytes(Bytes::new())).await?;
            download
                .bytes(length)
                .await
                .map_err(|error| self.failed(error))
        };
        let has_failed = AtomicBool::new(false);
        let attempt = || async {
            let error = match read().await {
                Ok(bytes) if bytes.len() == length => return Ok(Ranged::Bytes(bytes)),
                Ok(_) => return Ok(Ranged::Absent),
                Err(error) => error,
            };
            let is_throttled = error.is_one_of(&[ErrorCode::Other("SlowDown".into())]);
            match error.status().map(|status| status.as_u16()) {
                _ if error.is_one_of(&[ErrorCode::NoSuchKey]) => Ok(Ranged::Absent),
                _ if error.is_one_of(&[ErrorCode::InvalidObjectState]) => Ok(Ranged::Failed(error)),
                Some(416) => Ok(Ranged::Absent),
                // A maintenance page says nothing about this object.
                _ if matches!(error, TransferError::NotAStore { .. }) => Err(error),
                // Do not take a bare 404 for a missing object. A proxy sends one while the store
                // behind it is down.
                _ if error.is_one_of(&[ErrorCode::Status(StatusCode::NOT_FOUND)]) => {
                    Err(self.broken(format!("{request} got status 404 without an error of S3")))
                }
                // Retry only once. A damaged object fails each time, so further attempts would only
                // delay the caller.
                None | Some(500..)
                    if error.is_transient()
                        && !is_throttled
                        && has_failed.swap(true, Ordering::Relaxed) =>
                {
                    Ok(Ranged::Failed(error))
                }
                _ => Err(error),
            }
        };
        self.retrying(attempt).await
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

    /// Deletes an object, if it exists. Returns whether the store has only added a delete marker,
    /// and so keeps the object's bytes as an old version.
    pub async fn remove(&self, bucket: &str, key: &str) -> Result<bool> {
        let request = Request::new(Method::DELETE, bucket, key);
        match self.call(&request, b"").await {
            Ok(headers) => Ok(text(&headers, "x-amz-delete-marker") == Some("true")),
            Err(error) if error.is_one_of(&[ErrorCode::NoSuchKey]) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
