//! Lists the keys of a bucket over S3, each with its versions.

use std::collections::VecDeque;

use anyhow::{Context, Result, bail};
use client::S3;
use client::s3::Target;
use domain::timestamp::parse_rfc3339;
use http::{HeaderMap, Method};
use s3::wire::query::decode;
use s3::wire::xml::Element;

use super::plan::Version;

/// A key and its versions, the oldest first.
pub type Entry = (String, Vec<Version>);

/// The keys of a bucket in order.
pub struct Listing {
    s3: S3,
    bucket: String,
    prefix: String,
    /// Whether all versions are listed, and not only the current one.
    has_versions: bool,
    /// Versions that were read, in the order of the list.
    read: VecDeque<(String, Version)>,
    /// The parameters of the next page. `None` after the last one.
    next: Option<Vec<(&'static str, String)>>,
}

impl Listing {
    /// Begins a list of the keys that start with `prefix`.
    pub fn new(s3: &S3, bucket: &str, prefix: &str, has_versions: bool) -> Self {
        Self {
            s3: s3.clone(),
            bucket: bucket.into(),
            prefix: prefix.into(),
            has_versions,
            read: VecDeque::new(),
            next: Some(Vec::new()),
        }
    }

    /// Returns the next key. `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Entry>> {
        let mut entry: Option<Entry> = None;
        loop {
            match (self.read.pop_front(), &mut entry) {
                (Some((key, version)), None) => entry = Some((key, vec![version])),
                (Some((key, version)), Some((current, versions))) if key == *current => {
                    versions.push(version);
                }
                (Some(later), Some((current, _))) => {
                    // Two lists are compared key by key, so their order matters.
                    if later.0 < *current {
                        bail!("{} does not list its keys in order", self.s3.address());
                    }
                    self.read.push_front(later);
                    break;
                }
                // The versions of a key can continue on the next page.
                (None, _) if self.next.is_some() => self.read_page().await?,
                (None, _) => break,
            }
        }
        Ok(entry.map(|(key, mut versions)| {
            // The newest version comes first in lists. Some stores list delete markers separately.
            versions.reverse();
            versions.sort_by_key(|version| version.modified);
            (key, versions)
        }))
    }

    async fn read_page(&mut self) -> Result<()> {
        let kind = if self.has_versions {
            ("versions", "")
        } else {
            ("list-type", "2")
        };
        let position = self.next.take().unwrap_or_default();
        let mut query = vec![kind, ("encoding-type", "url"), ("prefix", &self.prefix)];
        query.extend(position.iter().map(|(name, value)| (*name, value.as_str())));
        let place = Target {
            bucket: &self.bucket,
            key: b"",
            query: &query,
        };
        let (_, page) = self
            .s3
            .ask(Method::GET, place, HeaderMap::new(), "")
            .await?;

        let root = if self.has_versions {
            "ListVersionsResult"
        } else {
            "ListBucketResult"
        };
        let page = Element::parse(&page, root)?;
        let is_encoded = page.text_of("EncodingType")? == Some("url");
        let text = |text: &str| -> Result<String> {
            if is_encoded {
                Ok(String::from_utf8(decode(text))?)
            } else {
                Ok(text.to_string())
            }
        };
        for element in &page.children {
            if ["Contents", "Version", "DeleteMarker"].contains(&element.name.as_str()) {
                let key = text(element.required("Key")?)?;
                self.read.push_back((key, version(element)?));
            }
        }
        if page.flag("IsTruncated")? {
            let names: &[_] = if self.has_versions {
                &[
                    ("key-marker", "NextKeyMarker"),
                    ("version-id-marker", "NextVersionIdMarker"),
                ]
            } else {
                &[("continuation-token", "NextContinuationToken")]
            };
            let mut next = Vec::new();
            for (parameter, name) in names {
                let value = page.required(name)?;
                let value = if *parameter == "key-marker" {
                    text(value)?
                } else {
                    value.to_string()
                };
                next.push((*parameter, value));
            }
            if next == position {
                bail!("{} returns the same page again", self.s3.address());
            }
            self.next = Some(next);
        }
        Ok(())
    }
}

fn version(element: &Element<'_>) -> Result<Version> {
    let is_marker = element.name == "DeleteMarker";
    let modified = element.required("LastModified")?;
    let etag = element.text_of("ETag")?.unwrap_or_default();
    let bytes = element.text_of("Size")?.unwrap_or("0");
    Ok(Version {
        id: element.text_of("VersionId")?.unwrap_or_default().into(),
        etag: etag.trim_matches('"').into(),
        bytes: bytes.parse().with_context(|| format!("size {bytes}"))?,
        modified: parse_rfc3339(modified).with_context(|| format!("time {modified}"))?,
        is_marker,
    })
}
