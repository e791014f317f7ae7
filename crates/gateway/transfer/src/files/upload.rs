//! Stores a file or a pipe over S3. Each part is in memory, so that its request can be repeated.

use std::io::Read;

use bytes::Bytes;
use domain::id::hex;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, Method, StatusCode, header};
use md5::{Digest, Md5};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::blocking;
use crate::error::{Result, TransferError};
use crate::parts::{
    MAX_PARTS, MIN_PART, PARTS_AT_ONCE, USUAL_PART, Upload, Written, is_md5, written,
};
use crate::remote::{Remote, Request};

/// The length of parts, as in MinIO's client. Shorter files need one request.
const PART: u64 = 16 << 20;

/// Maximum number of bytes in memory, unless a single part is longer.
const BUFFER_BYTES: u32 = 256 << 20;

type Reader = Box<dyn Read + Send>;

/// Uploads files to one store. All its uploads share one memory limit.
pub struct Uploader {
    store: Remote,
    buffer: Semaphore,
    on_sent: Box<dyn Fn(u64) + Send + Sync>,
}

/// The content that is not read yet.
struct Rest {
    reader: Reader,
    /// The number of bytes that are left. `None` for a pipe, whose length is unknown.
    bytes: Option<u64>,
    part_bytes: u64,
}

struct Part<'a> {
    bytes: Bytes,
    md5: Vec<u8>,
    _reservation: SemaphorePermit<'a>,
}

impl Uploader {
    /// `on_sent` gets the length of each part that the store has acknowledged.
    pub fn new(store: Remote, on_sent: impl Fn(u64) + Send + Sync + 'static) -> Self {
        Self {
            store,
            buffer: Semaphore::new(BUFFER_BYTES as usize),
            on_sent: Box::new(on_sent),
        }
    }

    /// Stores the content of `reader`. Stores nothing if it does not have `length` bytes.
    pub fn put<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
        headers: HeaderMap,
        reader: Reader,
        length: Option<u64>,
    ) -> BoxFuture<'a, Result<Written>> {
        let all = Rest {
            reader,
            bytes: length,
            part_bytes: length.map_or(USUAL_PART, part_bytes),
        };
        self.put_all(bucket, key, headers, all)
    }

    /// Like [`Self::put`], for the copy of an object whose first part, or only request, has had
    /// `first_part_bytes`. The copy gets parts of that length if they fit into memory, so that it
    /// usually has the ETag of its original.
    pub fn put_with_part_size<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
        headers: HeaderMap,
        reader: Reader,
        length: u64,
        first_part_bytes: u64,
    ) -> BoxFuture<'a, Result<Written>> {
        let shortest = MIN_PART.max(length.div_ceil(MAX_PARTS));
        let is_possible = (shortest..=USUAL_PART).contains(&first_part_bytes);
        let all = Rest {
            reader,
            bytes: Some(length),
            part_bytes: if is_possible {
                first_part_bytes
            } else {
                part_bytes(length)
            },
        };
        self.put_all(bucket, key, headers, all)
    }

    fn put_all<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
        headers: HeaderMap,
        all: Rest,
    ) -> BoxFuture<'a, Result<Written>> {
        Box::pin(async move {
            let mut request = Request::new(Method::PUT, bucket, key);
            request.headers = headers;
            let (first, rest) = self.read(all).await?;
            if rest.is_none() {
                return self.send(request, first).await;
            }

            // Move `If-None-Match` to the request that completes the upload, because only that
            // request creates the object.
            let condition = request.headers.remove(header::IF_NONE_MATCH);
            let client_key = client_key(&request.headers);
            let upload = Upload::begin(&self.store, request).await?;
            let mut last = upload.request(Method::POST);
            last.headers
                .extend(condition.map(|value| (header::IF_NONE_MATCH, value)));
            let stored = async {
                let tags = self.send_parts(&upload, &client_key, first, rest).await?;
                upload.complete(&last, &tags).await
            };
            upload.end(stored.await).await
        })
    }

    /// Returns the ETags of the parts.
    fn send_parts<'a>(
        &'a self,
        upload: &'a Upload<'a>,
        client_key: &'a HeaderMap,
        first: Part<'a>,
        rest: Option<Rest>,
    ) -> BoxFuture<'a, Result<Vec<String>>> {
        let later = stream::try_unfold(rest, move |rest| async move {
            let Some(rest) = rest else { return Ok(None) };
            Ok(Some(self.read(rest).await?).filter(|part| !part.0.bytes.is_empty()))
        });
        let send = move |(at, part): (usize, Result<Part<'a>>)| async move {
            if at as u64 == MAX_PARTS {
                let most = (MAX_PARTS * USUAL_PART) >> 30;
                let message = format!(
                    "a pipe can have at most {most} GiB; save the data in a file, and upload that \
                     file"
                );
                return Err(TransferError::Invalid(message));
            }
            let mut request = upload.part(at);
            request.headers.extend(client_key.clone());
            Ok(self.send(request, part?).await?.etag)
        };
        let parts = stream::iter([Ok(first)]).chain(later).enumerate();
        Box::pin(parts.map(send).buffered(PARTS_AT_ONCE).try_collect())
    }

    /// Reads the next part. The rest is `None` at the end of the content.
    async fn read(&self, mut rest: Rest) -> Result<(Part<'_>, Option<Rest>)> {
        let wanted = rest.part_bytes.min(rest.bytes.unwrap_or(u64::MAX));
        let reservation = self
            .buffer
            .acquire_many(wanted.min(BUFFER_BYTES.into()) as u32);
        let _reservation = reservation.await.expect("the semaphore is never closed");
        let (bytes, md5, rest) = blocking(move || {
            // Try to read one extra byte, to detect that the file has grown.
            let limit = wanted + u64::from(rest.bytes == Some(wanted));
            let mut bytes = Vec::with_capacity(limit as usize);
            let count = rest.reader.by_ref().take(limit).read_to_end(&mut bytes)? as u64;
            if rest.bytes.is_some() && count != wanted {
                return Err(TransferError::Changed);
            }
            rest.bytes = rest.bytes.map(|bytes| bytes - count);
            let md5 = Md5::digest(&bytes).to_vec();
            Ok((Bytes::from(bytes), md5, (count == limit).then_some(rest)))
        })
        .await?;
        Ok((
            Part {
                bytes,
                md5,
                _reservation,
            },
            rest,
        ))
    }

    async fn send(&self, request: Request<'_>, part: Part<'_>) -> Result<Written> {
        let mut request = request.with_md5(&part.md5)?;
        request
            .headers
            .insert(header::CONTENT_LENGTH, part.bytes.len().into());
        let attempt = || self.store.exchange_bytes(&request, part.bytes.clone());
        let (headers, _) = self.store.retrying(attempt).await?;
        let written = written(&headers);

        // A store has compared the content with `Content-MD5`, so its ETag cannot be another MD5.
        // Only the ETag of an encrypted object can merely look like one.
        let mut names = headers.keys();
        let is_encrypted = names.any(|name| name.as_str().starts_with(s3_wire::encryption::TARGET));
        if !is_encrypted && is_md5(&written.etag) && written.etag != hex(&part.md5) {
            return Err(self.store.not_a_store(StatusCode::OK));
        }
        (self.on_sent)(part.bytes.len() as u64);
        Ok(written)
    }
}

/// Returns the headers of SSE-C, which each part must repeat.
fn client_key(headers: &HeaderMap) -> HeaderMap {
    let mut found = HeaderMap::new();
    for (name, value) in headers {
        if name
            .as_str()
            .starts_with("x-amz-server-side-encryption-customer-")
        {
            found.insert(name, value.clone());
        }
    }
    found
}

/// Returns the length of the parts for a file of this length.
pub(super) fn part_bytes(bytes: u64) -> u64 {
    bytes.div_ceil(MAX_PARTS).max(1).next_multiple_of(PART)
}
