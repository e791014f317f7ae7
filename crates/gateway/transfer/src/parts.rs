//! The steps of a multipart upload, and the lengths of its parts.

use client::bare_etag;
use domain::id::{hex, unhex};
use http::{HeaderMap, Method};
use md5::{Digest, Md5};
use s3_wire::xml::{Element, NAMESPACE, XmlWriter};

use crate::error::Result;
use crate::remote::{Remote, Request, text};
use crate::unfinished::Unfinished;

/// Parts of an object that are copied at the same time.
pub(crate) const PARTS_AT_ONCE: usize = 4;

/// The shortest part that S3 accepts. `MAX_PARTS` is its maximum number of parts.
pub(crate) const MIN_PART: u64 = 5 << 20;
pub(crate) const MAX_PARTS: u64 = 10_000;

/// The part length that is used if the part lengths of the source's object cannot be kept.
pub(crate) const USUAL_PART: u64 = 64 << 20;

/// The longest object that is copied in one request, and the longest part. This is the limit of S3.
/// After an error, such a request is sent again as a whole.
pub(crate) const MAX_WHOLE: u64 = 5 << 30;

/// The length of an MD5 in hexadecimal. The tags of the native API are longer.
pub(crate) const MD5_DIGITS: usize = 32;

/// The id and the ETag of a new version.
#[derive(Clone)]
pub struct Written {
    /// The version id. `None` in a bucket without versions.
    pub id: Option<String>,
    /// The ETag, without quotes.
    pub etag: String,
    /// Whether `etag` can be a hash of the content.
    pub(crate) is_hashed: bool,
}

/// A multipart upload that has begun.
pub(crate) struct Upload<'a> {
    store: &'a Remote,
    bucket: &'a str,
    key: &'a str,
    begun: Begun,
}

/// The state of an upload that a later attempt needs in order to continue it.
pub(crate) struct Begun {
    id: String,
    unfinished: Unfinished,
}

impl Begun {
    /// Removes the upload from the store.
    pub async fn abort(self) {
        self.unfinished.remove().await;
    }
}

impl<'a> Upload<'a> {
    /// Begins an upload of the object that `request` describes.
    pub async fn begin(store: &'a Remote, mut request: Request<'a>) -> Result<Self> {
        request.method = Method::POST;
        let request = request.with("uploads", "");
        let id = |root: &Element<'_>| root.required("UploadId").map(str::to_string);
        let id = store
            .send_request(&request, b"", "InitiateMultipartUploadResult", id)
            .await?;
        let owned = store.clone();
        let [bucket, key, upload] = [request.bucket, request.key, &id].map(String::from);
        let unfinished =
            Unfinished::new(async move { abort(&owned, &bucket, &key, &upload).await });
        Ok(Self::resume(store, &request, Begun { id, unfinished }))
    }

    /// Continues an upload that has begun with the same `request`.
    pub fn resume(store: &'a Remote, request: &Request<'a>, begun: Begun) -> Self {
        Self {
            store,
            bucket: request.bucket,
            key: request.key,
            begun,
        }
    }

    /// Leaves the upload in the store, for [`Self::resume`].
    pub fn suspend(self) -> Begun {
        self.begun
    }

    pub fn request(&self, method: Method) -> Request<'a> {
        Request::new(method, self.bucket, self.key).with("uploadId", &self.begun.id)
    }

    /// Returns the request for the part with this index, counted from 0.
    pub fn part(&self, at: usize) -> Request<'a> {
        self.request(Method::PUT)
            .with("partNumber", (at + 1).to_string())
    }

    /// Completes the upload with `request`, which is a POST.
    pub async fn complete(&self, request: &Request<'_>, tags: &[String]) -> Result<Written> {
        let document = XmlWriter::document("CompleteMultipartUpload", NAMESPACE, |xml| {
            for (at, tag) in tags.iter().enumerate() {
                xml.element("Part", |xml| {
                    xml.text("PartNumber", at + 1);
                    xml.text("ETag", tag);
                });
            }
        });
        let root = "CompleteMultipartUploadResult";
        let headers = self
            .store
            .commit(request, document.as_bytes(), root)
            .await?;
        Ok(Written {
            etag: tag_of_parts(tags),
            ..written(&headers)
        })
    }

    /// Returns `outcome`, and first aborts the upload if `outcome` is an error.
    pub async fn end(&self, outcome: Result<Written>) -> Result<Written> {
        if outcome.is_err() {
            abort(self.store, self.bucket, self.key, &self.begun.id).await;
        }
        outcome
    }
}

async fn abort(store: &Remote, bucket: &str, key: &str, id: &str) {
    let request = Request::new(Method::DELETE, bucket, key).with("uploadId", id);
    // If this fails too, the upload stays until a lifecycle rule removes it.
    store.call(&request, b"").await.ok();
}

/// Returns whether an ETag has the form of a plain MD5, which does not depend on parts or chunks.
pub fn is_md5(etag: &str) -> bool {
    etag.len() == MD5_DIGITS
}

/// Returns the number of parts that the ETag of a multipart upload names.
pub(crate) fn part_count(etag: &str) -> Option<u64> {
    etag.rsplit_once('-')?.1.parse().ok()
}

/// Returns whether the ETag can be a hash of the content. With some encryption it is not.
pub(crate) fn is_hashed(headers: &HeaderMap) -> bool {
    encryption_of(headers).is_none_or(|algorithm| algorithm == "AES256")
}

/// Returns the server-side encryption that a store reports for an object.
pub(crate) fn encryption_of(headers: &HeaderMap) -> Option<&str> {
    text(headers, "x-amz-server-side-encryption")
}

pub(crate) fn written(headers: &HeaderMap) -> Written {
    Written {
        is_hashed: is_hashed(headers),
        id: text(headers, "x-amz-version-id").map(str::to_string),
        etag: bare_etag(text(headers, "etag").unwrap_or_default()).into(),
    }
}

/// Returns the ETag of an object whose parts have these ETags.
pub(crate) fn tag_of_parts(tags: &[String]) -> String {
    let mut all = Md5::new();
    for tag in tags {
        let mut bytes = [0; 16];
        unhex(tag, &mut bytes);
        all.update(bytes);
    }
    format!("{}-{}", hex(&all.finalize()), tags.len())
}

/// Guesses the part lengths of an object that has `count` parts. Most clients use the smallest
/// whole number of MiB that leads to this count.
pub(crate) fn even_parts(bytes: u64, count: u64) -> Vec<u64> {
    let guess = bytes.div_ceil(count.max(1)).next_multiple_of(1 << 20);
    let is_possible =
        (1..=MAX_PARTS).contains(&count) && guess <= MAX_WHOLE && (count == 1 || guess >= MIN_PART);
    let size = if is_possible {
        guess
    } else {
        USUAL_PART.max(bytes.div_ceil(MAX_PARTS))
    };
    (0..bytes.div_ceil(size))
        .map(|at| size.min(bytes - at * size))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_as_long_as_s3_requires() {
        const MIB: u64 = 1 << 20;
        assert_eq!(even_parts(13 * MIB, 3), [5 * MIB, 5 * MIB, 3 * MIB]);
        assert_eq!(even_parts(11 * MIB, 3), [11 * MIB]);
        assert_eq!(even_parts(10, 1), [10]);
        assert_eq!(even_parts(5 << 40, 0).len() as u64, MAX_PARTS);
    }
}
