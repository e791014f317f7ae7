//! Lists, copies and deletes objects within one store, over S3.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::{HeaderMap, Method};
use s3_wire::attributes::STORAGE_CLASS;
use s3_wire::query::{encode, pairs};
use s3_wire::settings::website::REDIRECT_LOCATION;

use crate::encryption::Encryption;
use crate::error::Result;
use crate::labels::Labels;
use crate::listing::{Listing, UNNAMED};
use crate::properties::Kind;
use crate::remote::{Remote, Request};

/// The slowest rate, in bytes per second, at which a store is assumed to copy an object's data. It
/// determines how long a copy request may take. The value is a guess.
const MIN_COPY_RATE: u64 = 1 << 20;

/// An object, one of its versions, or a delete marker.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs)]
pub struct Listed {
    pub key: String,
    /// `None` stands for the current object.
    pub version_id: Option<String>,
    pub bytes: u64,
    /// Without quotes. Empty for a delete marker.
    pub etag: String,
    pub modified_ms: u64,
    pub is_marker: bool,
    pub is_latest: bool,
    /// Only known after [`Objects::with_types`], and with the permission to read the object.
    pub content_type: Option<String>,
    /// Only known after [`Objects::with_labels`].
    pub labels: Option<Box<Labels>>,
    /// Only known after [`Objects::with_authors`], and to the administrator and operators.
    pub author: Option<String>,
}

/// An iterator over all objects with a prefix, in the order of their keys. It keeps one page of the
/// list in memory.
pub struct Objects {
    listing: Listing,
    has_versions: bool,
    /// The remaining versions of a key, the oldest first.
    entry: crate::listing::Entry,
}

impl Objects {
    /// Lists the current objects.
    pub fn current(store: &Remote, bucket: &str, prefix: &str) -> Self {
        Self::new(store, bucket, prefix, false)
    }

    /// Lists the current objects and the folders directly below `prefix`. A folder has only a key.
    pub fn one_level(store: &Remote, bucket: &str, prefix: &str) -> Self {
        let mut objects = Self::current(store, bucket, prefix);
        objects.listing.groups_folders = true;
        objects
    }

    /// Lists all versions and delete markers, the newest of each key first.
    pub fn versions(store: &Remote, bucket: &str, prefix: &str) -> Self {
        Self::new(store, bucket, prefix, true)
    }

    fn new(store: &Remote, bucket: &str, prefix: &str, has_versions: bool) -> Self {
        let mut listing = Listing::new(store, bucket, prefix, has_versions);
        listing.wants_metadata = false;
        listing.shows_own_keys = true;
        Self {
            listing,
            has_versions,
            entry: Default::default(),
        }
    }

    /// Asks for times with milliseconds. S3 lists whole seconds.
    pub fn with_exact_times(mut self) -> Self {
        self.listing.wants_exact_times = true;
        self
    }

    /// Also asks who has made each version.
    pub fn with_authors(mut self) -> Self {
        self.listing.wants_authors = true;
        self
    }

    /// Also asks for the media types.
    pub fn with_types(mut self) -> Self {
        self.listing.wants_metadata = true;
        self
    }

    /// Also asks for the media types, the tags and the user metadata.
    pub fn with_labels(mut self) -> Self {
        self.listing.wants_labels = true;
        self.with_types()
    }

    /// Returns the next object, or `None` at the end.
    pub fn read(&mut self) -> BoxFuture<'_, Result<Option<Listed>>> {
        Box::pin(async move {
            if self.entry.1.is_empty() {
                self.entry = self.listing.next().await?.unwrap_or_default();
            }
            Ok(self.entry.1.pop().map(|version| Listed {
                key: self.entry.0.clone(),
                version_id: self.has_versions.then_some(version.id),
                bytes: version.bytes,
                etag: version.etag,
                modified_ms: version.modified_ms.max(0) as u64,
                is_marker: version.is_marker,
                is_latest: version.is_latest,
                content_type: version.content_type,
                labels: version.labels,
                author: version.author,
            }))
        })
    }

    /// Describes the keys that were left out so far because they are not UTF-8. Only the native API
    /// of kvfs can create such keys.
    pub fn left_out(&self) -> impl Iterator<Item = String> {
        self.listing
            .unnamed
            .iter()
            .map(|key| format!("{key}: {UNNAMED}"))
    }
}

impl Listed {
    pub(super) fn request<'a>(&'a self, method: Method, bucket: &'a str) -> Request<'a> {
        let request = Request::new(method, bucket, &self.key);
        match &self.version_id {
            Some(id) => request.with("versionId", id),
            None => request,
        }
    }

    /// Makes this object the source of a copy request, which fails if the object was replaced.
    fn copied_by<'a>(&self, request: Request<'a>, bucket: &str) -> Result<Request<'a>> {
        let mut source = format!("/{bucket}/{}", encode(self.key.as_bytes()));
        if let Some(id) = &self.version_id {
            source += &format!("?versionId={id}");
        }
        request
            .header("x-amz-copy-source", &source)?
            .header("x-amz-copy-source-if-match", &format!("\"{}\"", self.etag))
    }
}

impl Remote {
    /// Returns the headers of an object.
    pub fn head<'a>(
        &'a self,
        bucket: &'a str,
        object: &'a Listed,
    ) -> BoxFuture<'a, Result<HeaderMap>> {
        Box::pin(async move { self.call_head(&object.request(Method::HEAD, bucket)).await })
    }

    /// Like [`Self::head`], and also asks who has made the object.
    pub fn head_with_author<'a>(
        &'a self,
        bucket: &'a str,
        object: &'a Listed,
    ) -> BoxFuture<'a, Result<HeaderMap>> {
        Box::pin(async move {
            let request = object.request(Method::HEAD, bucket);
            let request = request.header(api::headers::WANT_AUTHOR, "true")?;
            self.call_head(&request).await
        })
    }

    /// Returns the tags of an object.
    pub fn tags<'a>(
        &'a self,
        bucket: &'a str,
        object: &'a Listed,
    ) -> BoxFuture<'a, Result<BTreeMap<String, String>>> {
        Box::pin(async move {
            let (subresource, root) = Kind::Tags.names();
            let request = object.request(Method::GET, bucket).with(subresource, "");
            let query = self
                .send_request(&request, b"", root, |element| Kind::Tags.parse(element))
                .await?;
            let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
            Ok(pairs(&query)
                .map(|(name, value)| (text(name), text(value)))
                .collect())
        })
    }

    /// Deletes an object. If its ETag is known, a replacement with a different ETag is not deleted.
    pub fn delete<'a>(&'a self, bucket: &'a str, object: &'a Listed) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut request = object.request(Method::DELETE, bucket);
            if object.version_id.is_none() && !object.etag.is_empty() {
                request = request.header("if-match", &format!("\"{}\"", object.etag))?;
            }
            match self.call(&request, b"").await {
                Err(error) if error.is_one_of(&[client::ErrorCode::NoSuchKey]) => Ok(()),
                deleted => deleted.map(drop),
            }
        })
    }

    /// Asks the store to copy an object of `bucket`, with its metadata, tags and encryption, and
    /// with further `headers`. This is a single request, because kvfs has no size limit for a copy.
    pub fn copy_with<'a>(
        &'a self,
        bucket: &'a str,
        object: &'a Listed,
        (to_bucket, to_key): (&'a str, &'a str),
        headers: HeaderMap,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let found = self.head(bucket, object).await?;
            let mut request = Request::new(Method::PUT, to_bucket, to_key);
            request.headers = headers;
            request.work_time = Duration::from_secs(object.bytes / MIN_COPY_RATE);
            // `CopyObject` drops these headers, so set them again.
            for name in [REDIRECT_LOCATION, STORAGE_CLASS] {
                if let Some(value) = found.get(name) {
                    request.headers.insert(name, value.clone());
                }
            }
            let request = Encryption::of_object(&found).add_to(request)?;
            let request = object.copied_by(request, bucket)?;
            let copied = self.commit(&request, b"", "CopyObjectResult").await;
            copied.map(drop)
        })
    }
}
