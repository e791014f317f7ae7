//! The S3 requests of the load, each with its retries.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result};
use bytes::Bytes;
use client::s3::S3Path;
use harness::content::Content;
use http::{HeaderMap, Method, StatusCode, header};
use s3_wire::xml::{Element, NAMESPACE, XmlWriter};

use super::retry::Gateways;
use crate::workload::status_of;

const NAME: &str = "versions-under-faults";

/// A bucket with versioning.
pub struct Bucket {
    /// The gateways that serve it.
    pub gateways: Gateways,
}

/// The key and the id of a version or a delete marker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    pub key: String,
    pub id: String,
}

/// A part of a multipart upload.
pub enum Part {
    /// UploadPart.
    Sent(Content),
    /// UploadPartCopy of a version, or of a range of it.
    Copied(Version, Option<Range<u64>>),
}

/// A request about a key, or about the bucket if the key is empty.
#[derive(Default)]
struct Request<'a> {
    key: &'a str,
    query: &'a [(&'a str, &'a str)],
    headers: HeaderMap,
    body: Bytes,
}

impl Bucket {
    /// Creates the bucket and enables versioning.
    pub async fn create(gateways: Gateways) -> Result<Self> {
        let bucket = Self { gateways };
        bucket.send(Method::PUT, Request::default()).await?;
        let document = XmlWriter::document("VersioningConfiguration", NAMESPACE, |xml| {
            xml.text("Status", "Enabled");
        });
        let request = Request {
            query: &[("versioning", "")],
            body: document.into(),
            ..Request::default()
        };
        bucket.send(Method::PUT, request).await?;
        Ok(bucket)
    }

    /// Sends PutObject.
    pub async fn put(&self, key: &str, content: Content) -> Result<Version> {
        let mut request = Request::new(key, &[]);
        request.body = content.bytes().into();
        version(key, &self.send(Method::PUT, request).await?.0)
    }

    /// Sends CopyObject.
    pub async fn copy(&self, key: &str, source: &Version) -> Result<Version> {
        let mut request = Request::new(key, &[]);
        request.headers = copy_headers(source, None)?;
        version(key, &self.send(Method::PUT, request).await?.0)
    }

    /// Creates a multipart upload, sends its parts and completes it. Returns `None` if a retry does
    /// not find the upload, because an attempt without a response may have completed it.
    pub async fn upload(&self, key: &str, parts: &[Part]) -> Result<Option<Version>> {
        let request = Request::new(key, &[("uploads", "")]);
        let (_, created) = self.send(Method::POST, request).await?;
        let created = Element::parse(&created, "InitiateMultipartUploadResult")?;
        let upload = created.required("UploadId")?;

        let mut tags = Vec::new();
        for (number, part) in (1..).zip(parts) {
            tags.push((number, self.upload_part(key, upload, number, part).await?));
        }

        let document = XmlWriter::document("CompleteMultipartUpload", NAMESPACE, |xml| {
            for (number, tag) in &tags {
                xml.element("Part", |xml| {
                    xml.text("PartNumber", number);
                    xml.text("ETag", tag);
                });
            }
        });
        let query = [("uploadId", upload)];
        let mut request = Request::new(key, &query);
        request.body = document.into();
        let attempts = AtomicUsize::new(0);
        let completed = self.gateways.retry(|s3| {
            attempts.fetch_add(1, Ordering::Relaxed);
            request.send(s3, Method::POST)
        });
        match completed.await {
            Ok((headers, _)) => version(key, &headers).map(Some),
            Err(error) if is_not_found(&error) && attempts.into_inner() > 1 => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Sends DeleteObject without a version id. Returns the delete marker.
    pub async fn mark_deleted(&self, key: &str) -> Result<Version> {
        let (headers, _) = self.send(Method::DELETE, Request::new(key, &[])).await?;
        version(key, &headers)
    }

    /// Deletes a version or a delete marker for good.
    pub async fn delete(&self, version: &Version) -> Result<()> {
        let query = [("versionId", version.id.as_str())];
        let request = Request::new(&version.key, &query);
        self.send(Method::DELETE, request).await.map(drop)
    }

    /// Reads a version, or a range of it. Returns `None` if it does not exist.
    pub async fn read(
        &self,
        version: &Version,
        range: Option<&Range<u64>>,
    ) -> Result<Option<Bytes>> {
        let query = [("versionId", version.id.as_str())];
        let mut request = Request::new(&version.key, &query);
        if let Some(range) = range {
            request.headers.insert(header::RANGE, bytes(range).parse()?);
        }
        match self.send(Method::GET, request).await {
            Ok((_, body)) => Ok(Some(body)),
            Err(error) if is_not_found(&error) => Ok(None),
            Err(error) => Err(error.context(format!("reading {version:?}"))),
        }
    }

    /// Lists the versions under a prefix with their sizes. Delete markers have no size.
    pub async fn list(&self, prefix: &str) -> Result<BTreeMap<Version, Option<u64>>> {
        let mut listed = BTreeMap::new();
        let mut after: Option<Version> = None;
        loop {
            let mut query = vec![("versions", ""), ("prefix", prefix)];
            if let Some(Version { key, id }) = &after {
                query.extend([("key-marker", key.as_str()), ("version-id-marker", id)]);
            }
            let (_, page) = self.send(Method::GET, Request::new("", &query)).await?;
            let page = Element::parse(&page, "ListVersionsResult")?;
            for entry in page.all("Version").chain(page.all("DeleteMarker")) {
                let version = Version {
                    key: entry.required("Key")?.into(),
                    id: entry.required("VersionId")?.into(),
                };
                let size = entry.text_of("Size")?.map(str::parse).transpose()?;
                listed.insert(version, size);
            }
            if !page.flag("IsTruncated")? {
                return Ok(listed);
            }
            after = Some(Version {
                key: page.required("NextKeyMarker")?.into(),
                id: page.required("NextVersionIdMarker")?.into(),
            });
        }
    }

    /// Returns the ETag of the part.
    async fn upload_part(
        &self,
        key: &str,
        upload: &str,
        number: u32,
        part: &Part,
    ) -> Result<String> {
        let number = number.to_string();
        let query = [("partNumber", number.as_str()), ("uploadId", upload)];
        let mut request = Request::new(key, &query);
        match part {
            Part::Sent(content) => {
                request.body = content.bytes().into();
                let (headers, _) = self.send(Method::PUT, request).await?;
                text(&headers, "etag")
            }
            Part::Copied(source, range) => {
                request.headers = copy_headers(source, range.as_ref())?;
                let (_, result) = self.send(Method::PUT, request).await?;
                let result = Element::parse(&result, "CopyPartResult")?;
                Ok(result.required("ETag")?.into())
            }
        }
    }

    async fn send(&self, method: Method, request: Request<'_>) -> Result<(HeaderMap, Bytes)> {
        let attempt = |s3| request.send(s3, method.clone());
        self.gateways.retry(attempt).await
    }
}

impl<'a> Request<'a> {
    fn new(key: &'a str, query: &'a [(&'a str, &'a str)]) -> Self {
        Self {
            key,
            query,
            ..Self::default()
        }
    }

    /// Makes one attempt.
    async fn send(&self, s3: client::S3, method: Method) -> Result<(HeaderMap, Bytes)> {
        let target = S3Path {
            bucket: NAME,
            key: self.key.as_bytes(),
            query: self.query,
        };
        let response = s3.send_request(method, target, self.headers.clone(), self.body.clone());
        Ok(response.await?)
    }
}

fn version(key: &str, headers: &HeaderMap) -> Result<Version> {
    Ok(Version {
        key: key.into(),
        id: text(headers, "x-amz-version-id")?,
    })
}

fn text(headers: &HeaderMap, name: &str) -> Result<String> {
    let value = headers.get(name);
    let value = value.with_context(|| format!("the response has no {name}"))?;
    Ok(value.to_str()?.into())
}

fn copy_headers(source: &Version, range: Option<&Range<u64>>) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    let source = format!("/{NAME}/{}?versionId={}", source.key, source.id);
    headers.insert("x-amz-copy-source", source.parse()?);
    if let Some(range) = range {
        headers.insert("x-amz-copy-source-range", bytes(range).parse()?);
    }
    Ok(headers)
}

fn bytes(range: &Range<u64>) -> String {
    format!("bytes={}-{}", range.start, range.end - 1)
}

fn is_not_found(error: &anyhow::Error) -> bool {
    status_of(error) == Some(StatusCode::NOT_FOUND)
}
