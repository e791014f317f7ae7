//! Reads a page of `ListObjectVersions`.

use domain::timestamp::parse_rfc3339_ms;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::query::{decode, encode};
use s3_wire::xml::Element;
use serde::{Deserialize, Serialize};

use crate::model::VersionId;
use crate::service::plans::steps::{Step, Steps};

/// A version or a delete marker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub id: VersionId,
    /// It is rounded down to a whole second.
    pub time_ms: u64,
    pub size: u64,
    /// Without quotes. It is empty for a delete marker.
    pub etag: String,
    pub is_marker: bool,
}

/// The position after a page.
#[derive(Serialize, Deserialize)]
pub(super) struct Marker {
    key: String,
    version: String,
}

#[derive(Default)]
pub(super) struct Page {
    /// The keys in order, each with its newest entry first.
    pub entries: Vec<(String, Entry)>,
    /// The keys that are not UTF-8, with percent-encoding.
    pub unnamed: Vec<String>,
    pub next: Option<Marker>,
}

/// Returns up to `limit` entries.
pub(super) async fn read(
    steps: &Steps<'_>,
    prefix: &str,
    after: Option<&Marker>,
    limit: usize,
) -> Result<Page> {
    let limit = limit.to_string();
    let mut query = vec![
        ("versions", ""),
        ("encoding-type", "url"),
        ("prefix", prefix),
        ("max-keys", &limit),
    ];
    if let Some(Marker { key, version }) = after {
        query.extend([("key-marker", &**key), ("version-id-marker", version)]);
    }
    let step = Step {
        query: &query,
        ..Step::default()
    };
    let reply = steps.s3(step).await?;
    let root = Element::parse(&reply.body, "ListVersionsResult")?;

    let mut page = Page::default();
    for element in &root.children {
        let is_marker = element.name == "DeleteMarker";
        if !is_marker && element.name != "Version" {
            continue;
        }
        match String::from_utf8(decode(element.required("Key")?)) {
            Ok(key) => page.entries.push((key, entry(element, is_marker)?)),
            Err(error) => page.unnamed.push(encode(error.as_bytes())),
        }
    }
    page.unnamed.dedup();
    if let Some(key) = root.text_of("NextKeyMarker")? {
        // A marker must be UTF-8. With another one, the list could repeat or skip keys.
        let key = String::from_utf8(decode(key)).map_err(|_| {
            let message = format!(
                "The list of versions cannot continue after the key {key}, which is not UTF-8. \
                 Restore smaller folders."
            );
            S3Error::new(Code::InvalidRequest, message)
        })?;
        let version = root.required("NextVersionIdMarker")?.into();
        page.next = Some(Marker { key, version });
    }
    Ok(page)
}

fn entry(element: &Element<'_>, is_marker: bool) -> Result<Entry> {
    let parse = || {
        let text = |name| element.text_of(name).ok().flatten();
        Some(Entry {
            id: text("VersionId")?.parse().ok()?,
            time_ms: parse_rfc3339_ms(text("LastModified")?)?.max(0) as u64,
            size: text("Size").unwrap_or("0").parse().ok()?,
            etag: text("ETag").unwrap_or_default().trim_matches('"').into(),
            is_marker,
        })
    };
    parse().ok_or_else(|| Code::InternalError.into())
}
