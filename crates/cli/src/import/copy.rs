//! Copies a version of an object from one S3 store to another.

use std::ops::Range;

use anyhow::{Context, Result, bail};
use api::Clock;
use bootstrap::SystemClock;
use client::S3;
use client::native::Download;
use client::s3::Target;
use domain::timestamp::parse_rfc3339;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use s3::wire::query::encode;
use s3::wire::xml::{Element, NAMESPACE, XmlWriter};

use super::plan::Version;
use crate::progress::Progress;

/// Parts of an object that are copied at the same time. Several objects are copied at once anyway,
/// so this only matters for the last large one.
const PARTS_AT_ONCE: usize = 4;

const RETAIN_UNTIL: &str = "x-amz-object-lock-retain-until-date";

/// Headers of an object that are copied, besides `x-amz-meta-…` and `x-amz-object-lock-…`.
const COPIED: [HeaderName; 6] = [
    header::CACHE_CONTROL,
    header::CONTENT_DISPOSITION,
    header::CONTENT_ENCODING,
    header::CONTENT_LANGUAGE,
    header::CONTENT_TYPE,
    header::EXPIRES,
];

/// Two stores, and the bucket that both have.
#[derive(Clone)]
pub struct Copier {
    pub source: S3,
    pub target: S3,
    pub bucket: String,
    pub progress: Progress,
}

impl Copier {
    /// Copies one version of a key. It becomes the newest version in the target. Returns a message
    /// if the copy may have another content.
    pub async fn copy(&self, key: &str, version: &Version) -> Result<Option<String>> {
        if version.is_marker {
            let place = self.place(key, &[]);
            self.target
                .ask(Method::DELETE, place, HeaderMap::new(), "")
                .await?;
            return Ok(None);
        }

        let parts = version.etag.rsplit_once('-');
        let etag = match parts.and_then(|(_, count)| count.parse().ok()) {
            Some(count) => self.copy_parts(key, version, count).await?,
            None => self.copy_whole(key, version).await?,
        };
        // Tags of the same form are hashes of the content.
        let is_comparable = etag.contains('-') == version.etag.contains('-');
        let is_different = is_comparable && etag != version.etag;
        Ok(is_different.then(|| {
            format!(
                "the copy has the entity tag {etag} instead of {}. This is normal if the source \
                 encrypts the object (SSE-KMS, SSE-C), or if its parts have different sizes. \
                 Otherwise, the object is damaged in the source",
                version.etag
            )
        }))
    }

    fn place<'a>(&'a self, key: &'a str, query: &'a [(&'a str, &'a str)]) -> Target<'a> {
        Target {
            bucket: &self.bucket,
            key: key.as_bytes(),
            query,
        }
    }

    async fn copy_whole(&self, key: &str, version: &Version) -> Result<String> {
        let place = self.place(key, &[]);
        let found = self.read(key, version, None).await?;
        let headers = self.headers(key, version, &found.headers).await?;
        let body = body(found, self.progress.clone());
        let written = self.target.write(place, headers, version.bytes, body);
        Ok(tag(written.await?.get(header::ETAG)))
    }

    async fn read(
        &self,
        key: &str,
        version: &Version,
        range: Option<&Range<u64>>,
    ) -> Result<Download> {
        let mut headers = HeaderMap::new();
        // If the object was replaced since it was listed, the next comparison finds the new one.
        let listed = HeaderValue::try_from(format!("\"{}\"", version.etag))?;
        headers.insert(header::IF_MATCH, listed);
        if let Some(range) = range.filter(|range| !range.is_empty()) {
            let value = format!("bytes={}-{}", range.start, range.end - 1);
            headers.insert(header::RANGE, HeaderValue::try_from(value)?);
        }
        let query = [("versionId", version.id.as_str())];
        let query = if version.id.is_empty() {
            &[][..]
        } else {
            &query
        };
        let found = self.source.read(self.place(key, query), headers).await?;
        let expected = range.map_or(version.bytes, |range| range.end - range.start);
        match found.length {
            Some(length) if length != expected => {
                bail!("the source sends {length} bytes instead of {expected}")
            }
            _ => Ok(found),
        }
    }

    /// Returns the headers for the copy of an object, with its tags.
    async fn headers(&self, key: &str, version: &Version, found: &HeaderMap) -> Result<HeaderMap> {
        let mut headers = HeaderMap::new();
        for (name, value) in found {
            let is_copied = COPIED.contains(name)
                || name.as_str().starts_with("x-amz-meta-")
                || name.as_str().starts_with("x-amz-object-lock-");
            if is_copied {
                headers.append(name, value.clone());
            }
        }

        // The store refuses a retention that has ended, and the source still reports it.
        let until = headers.get(RETAIN_UNTIL).and_then(|it| it.to_str().ok());
        let now_s = (SystemClock::new().wall_ms() / 1000) as i64;
        if until.and_then(parse_rfc3339).is_some_and(|it| it <= now_s) {
            headers.remove(RETAIN_UNTIL);
            headers.remove("x-amz-object-lock-mode");
        }

        if found.contains_key("x-amz-tagging-count") {
            let mut query = vec![("tagging", "")];
            if !version.id.is_empty() {
                query.push(("versionId", &version.id));
            }
            let place = self.place(key, &query);
            let asked = self.source.ask(Method::GET, place, HeaderMap::new(), "");
            let (_, document) = asked.await.context("reading its tags")?;
            let tagging = Element::parse(&document, "Tagging")?;
            let tags = tagging.child("TagSet")?;
            let mut pairs = Vec::new();
            for tag in tags.into_iter().flat_map(|tags| tags.all("Tag")) {
                let (name, value) = (tag.required("Key")?, tag.required("Value")?);
                let pair = [name, value].map(|text| encode(text.as_bytes()));
                pairs.push(pair.join("="));
            }
            headers.insert("x-amz-tagging", HeaderValue::try_from(pairs.join("&"))?);
        }
        Ok(headers)
    }

    /// Copies an object in the parts in which it was uploaded, so that the copy gets the same
    /// entity tag.
    async fn copy_parts(&self, key: &str, version: &Version, count: u64) -> Result<String> {
        let mut query = vec![("partNumber", "1")];
        if !version.id.is_empty() {
            query.push(("versionId", &version.id));
        }
        let place = self.place(key, &query);
        let asked = self.source.ask(Method::HEAD, place, HeaderMap::new(), "");
        let (found, _) = asked.await?;
        let headers = self.headers(key, version, &found).await?;
        let first = found.get("x-amz-mp-parts-count").and_then(|_| {
            let length = found.get(header::CONTENT_LENGTH)?;
            length.to_str().ok()?.parse().ok()
        });
        let ranges = ranges(version.bytes, count, first);

        let (_, begun) = self
            .target
            .ask(
                Method::POST,
                self.place(key, &[("uploads", "")]),
                headers,
                "",
            )
            .await?;
        let begun = Element::parse(&begun, "InitiateMultipartUploadResult")?;
        let upload = begun.required("UploadId")?;
        let copied = self.fill(key, version, upload, ranges).await;
        if copied.is_err() {
            let query = [("uploadId", upload)];
            let place = self.place(key, &query);
            let aborted = self.target.ask(Method::DELETE, place, HeaderMap::new(), "");
            // If this fails too, the store removes the upload after some days.
            aborted.await.ok();
        }
        copied
    }

    /// Copies the parts of an upload, and completes it.
    async fn fill(
        &self,
        key: &str,
        version: &Version,
        upload: &str,
        ranges: Vec<Range<u64>>,
    ) -> Result<String> {
        let copying = ranges
            .into_iter()
            .enumerate()
            .map(|(at, range)| async move {
                let number = (at + 1).to_string();
                let found = self.read(key, version, Some(&range)).await?;
                let query = [("uploadId", upload), ("partNumber", number.as_str())];
                let (length, body) = (range.end - range.start, body(found, self.progress.clone()));
                let written =
                    self.target
                        .write(self.place(key, &query), HeaderMap::new(), length, body);
                Ok::<_, anyhow::Error>((number.clone(), tag(written.await?.get(header::ETAG))))
            });
        let copying = stream::iter(copying).buffered(PARTS_AT_ONCE);
        let parts: Vec<(String, String)> = copying.try_collect().await?;

        let document = XmlWriter::document("CompleteMultipartUpload", NAMESPACE, |xml| {
            for (number, etag) in &parts {
                xml.element("Part", |xml| {
                    xml.text("PartNumber", number);
                    xml.text("ETag", etag);
                });
            }
        });
        let query = [("uploadId", upload)];
        let place = self.place(key, &query);
        let asked = self
            .target
            .ask(Method::POST, place, HeaderMap::new(), document);
        let (_, completed) = asked.await?;
        let completed = Element::parse(&completed, "CompleteMultipartUploadResult")?;
        Ok(completed.required("ETag")?.trim_matches('"').into())
    }
}

fn tag(value: Option<&HeaderValue>) -> String {
    let text = value.and_then(|value| value.to_str().ok());
    text.unwrap_or_default().trim_matches('"').into()
}

/// Returns the content of a download as a stream.
fn body(
    found: Download,
    progress: Progress,
) -> impl stream::Stream<Item = Result<bytes::Bytes, client::NativeError>> + Send + Sync + 'static {
    stream::try_unfold((found, progress), |(mut found, progress)| async move {
        let piece = found.next().await?;
        progress.moved(piece.as_ref().map_or(0, |piece| piece.len() as u64));
        Ok(piece.map(|piece| (piece, (found, progress))))
    })
}

/// Returns the parts of an object that was uploaded in `count` parts. `first` is the size of the
/// first one, if the source says it. All parts but the last normally have this size. Otherwise,
/// most clients use the smallest number of MiB that leads to this count.
fn ranges(bytes: u64, count: u64, first: Option<u64>) -> Vec<Range<u64>> {
    let count = count.max(1);
    let fits = |size: &u64| bytes.div_ceil((*size).max(1)).max(1) == count;
    let guess = bytes.div_ceil(count).next_multiple_of(1 << 20);
    let size = first.filter(fits).unwrap_or(guess).max(1);
    let starts = (0..bytes.div_ceil(size).max(1)).map(|at| at * size);
    starts
        .map(|start| start..(start + size).min(bytes))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(
        clippy::single_range_in_vec_init,
        reason = "an object can have one part"
    )]
    fn parts_have_the_sizes_of_the_source() {
        const MIB: u64 = 1 << 20;
        #[rustfmt::skip]
        let cases = [
            (20 * MIB, 3, Some(8 * MIB), vec![0..8 * MIB, 8 * MIB..16 * MIB, 16 * MIB..20 * MIB]),
            (20 * MIB, 3, None, vec![0..7 * MIB, 7 * MIB..14 * MIB, 14 * MIB..20 * MIB]),
            (5, 1, Some(5), vec![0..5]),
            (5, 1, None, vec![0..5]),
            // The size of the first part does not lead to the count.
            (12 * MIB, 2, Some(2 * MIB), vec![0..6 * MIB, 6 * MIB..12 * MIB]),
        ];
        for (bytes, count, first, expected) in cases {
            assert_eq!(
                ranges(bytes, count, first),
                expected,
                "{bytes} {count} {first:?}"
            );
        }
    }
}
