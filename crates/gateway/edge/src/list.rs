//! Handler for lists of objects, in pages.

use admin_api::advice::OUTDATED_METADATA;
use api::ErrorCode;
use api::headers::ACCEPT_OUTDATED;
use api::metadata::{ListQuery, MAX_LIST};
use api::query::{decode, raw_pairs};
use axum::Json;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use domain::BucketName;
use domain::id::hex;
use domain::record::{ObjectName, ObjectRow};
use domain::timestamp::rfc3339;
use serde::Serialize;

use crate::reply::Failure;
use crate::request::bad_argument;
use crate::state::Edge;

/// An object in a list.
#[derive(Serialize)]
struct Entry {
    key: String,
    /// The key in hex, only if it is not valid UTF-8. Then `key` is not exact.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_hex: Option<String>,
    size: u64,
    version: u64,
    content_type: String,
    etag: String,
    created_at: String,
}

/// Handles `GET /v1/list/{bucket}?prefix=&after=&limit=`. Returns a page of objects in byte order
/// of their keys. `next` is the `after` parameter for the next page, and is missing on the last
/// page.
pub(crate) async fn list(
    edge: &Edge,
    bucket: BucketName,
    parts: &Parts,
) -> Result<Response, Failure> {
    ensure_may_list(edge, parts)?;
    let query = parse(bucket, parts.uri.query().unwrap_or_default())?;
    debug_assert!(
        (1..=MAX_LIST).contains(&query.limit),
        "each page has a limit, and makes progress"
    );
    let page = edge.objects.list(&query).await?;
    let next = page
        .objects
        .last()
        .filter(|_| page.more)
        .map(|(name, _)| encode(name.key.as_bytes()));
    let objects: Vec<_> = page
        .objects
        .into_iter()
        .map(|(name, row)| entry(&name, row))
        .collect();
    let body = serde_json::json!({
        "bucket": query.bucket.as_str(),
        "prefix": String::from_utf8_lossy(&query.prefix),
        "count": objects.len(),
        "objects": objects,
        "next": next,
    });

    Ok(Json(body).into_response())
}

/// Fails if the metadata is outdated, unless the client accepts that. A client that synchronizes
/// with the listing would delete its copies of the newer objects.
pub(crate) fn ensure_may_list(edge: &Edge, parts: &Parts) -> Result<(), Failure> {
    if edge.objects.is_metadata_outdated() && !parts.headers.contains_key(ACCEPT_OUTDATED) {
        return Err(Failure::new(ErrorCode::Unavailable, OUTDATED_METADATA));
    }
    Ok(())
}

fn parse(bucket: BucketName, query: &str) -> Result<ListQuery, Failure> {
    let mut wanted = ListQuery {
        bucket,
        prefix: Vec::new(),
        after: None,
        limit: MAX_LIST,
    };

    for (name, value) in raw_pairs(query) {
        let bytes = decode(value);
        match name {
            "prefix" => wanted.prefix = bytes,
            "after" if !bytes.is_empty() => wanted.after = Some(bytes),
            "limit" if !value.is_empty() => {
                let limit: usize =
                    value
                        .parse()
                        .ok()
                        .filter(|limit| *limit > 0)
                        .ok_or_else(|| {
                            bad_argument(format!(
                                "limit={value}: expected a whole number from 1 to {MAX_LIST}"
                            ))
                        })?;
                wanted.limit = limit.min(MAX_LIST);
            }
            _ => {}
        }
    }

    Ok(wanted)
}

fn entry(name: &ObjectName, row: ObjectRow) -> Entry {
    let text = std::str::from_utf8(name.key.as_bytes()).is_ok();
    Entry {
        key: name.key.to_string(),
        key_hex: (!text).then(|| hex(name.key.as_bytes())),
        size: row.size,
        version: row.revision,
        content_type: row.content_type,
        etag: row.etag,
        created_at: rfc3339(row.created_ms),
    }
}

/// Percent-encodes all reserved characters, so that any key can be used in a query.
fn encode(bytes: &[u8]) -> String {
    percent_encoding::percent_encode(bytes, percent_encoding::NON_ALPHANUMERIC).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_reads_list_queries() {
        let bucket = BucketName::parse("b").unwrap();
        let query = parse(bucket.clone(), "prefix=a%2Fb&after=%00x&limit=7&sig=1").unwrap();
        assert_eq!(
            (query.prefix, query.after, query.limit),
            (b"a/b".to_vec(), Some(b"\0x".to_vec()), 7)
        );
        assert_eq!(parse(bucket.clone(), "limit=5000").unwrap().limit, 1000);
        for bad in ["limit=0", "limit=-1", "limit=x"] {
            assert!(parse(bucket.clone(), bad).is_err(), "{bad}");
        }
    }
}
