//! Conditional requests and ranges (RFC 9110, sections 13 and 14).
//!
//! A copy has the same conditions for its source, in headers with another name.

use std::ops::Range;
use std::time::UNIX_EPOCH;

use domain::change::Precondition;
use http::HeaderMap;

use super::error::{Code, Result, S3Error};

/// The names of the headers with conditions.
#[derive(Clone, Copy)]
pub struct Names {
    if_match: &'static str,
    if_none_match: &'static str,
    if_modified_since: &'static str,
    if_unmodified_since: &'static str,
}

/// Conditions for the object that is read or written.
pub const OBJECT: Names = Names {
    if_match: "if-match",
    if_none_match: "if-none-match",
    if_modified_since: "if-modified-since",
    if_unmodified_since: "if-unmodified-since",
};

/// Conditions for the source of a copy.
pub const SOURCE: Names = Names {
    if_match: "x-amz-copy-source-if-match",
    if_none_match: "x-amz-copy-source-if-none-match",
    if_modified_since: "x-amz-copy-source-if-modified-since",
    if_unmodified_since: "x-amz-copy-source-if-unmodified-since",
};

/// The result of the conditions of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConditionResult {
    /// All of them hold.
    Holds,
    /// The client has the object already.
    NotModified,
    /// One of them does not hold.
    Failed,
}

/// Returns the condition for a write.
pub fn precondition(headers: &HeaderMap) -> Precondition {
    Precondition {
        if_match: tags(headers, OBJECT.if_match),
        if_none_match: tags(headers, OBJECT.if_none_match),
    }
}

/// Evaluates the conditions of a read. Those about tags have precedence over those about times,
/// which have a resolution of one second.
pub fn evaluate(
    headers: &HeaderMap,
    names: Names,
    etag: &str,
    modified_ms: u64,
) -> ConditionResult {
    let modified = modified_ms / 1000;
    let hits = |tags: Vec<String>| tags.is_empty() || tags.iter().any(|tag| tag == etag);
    let is_as_expected = match tags(headers, names.if_match) {
        Some(tags) => hits(tags),
        None => seconds(headers, names.if_unmodified_since).is_none_or(|date| modified <= date),
    };
    if !is_as_expected {
        return ConditionResult::Failed;
    }
    let is_known = match tags(headers, names.if_none_match) {
        Some(tags) => hits(tags),
        None => seconds(headers, names.if_modified_since).is_some_and(|date| modified <= date),
    };
    if is_known {
        ConditionResult::NotModified
    } else {
        ConditionResult::Holds
    }
}

/// Returns whether a range is still about the object that the client knows (`If-Range`). Otherwise,
/// the client wants all of the new one.
pub fn range_applies(headers: &HeaderMap, etag: &str, modified_ms: u64) -> bool {
    let Some(value) = headers.get("if-range") else {
        return true;
    };
    match value.to_str().unwrap_or_default().strip_prefix('"') {
        Some(tag) => tag.strip_suffix('"') == Some(etag),
        None => seconds(headers, "if-range") == Some(modified_ms / 1000),
    }
}

/// Returns the bytes that a range such as `bytes=0-9` selects from an object. Returns `None` if the
/// whole object is meant. As the RFC demands, malformed ranges are ignored.
pub fn range(text: &str, size: u64) -> Result<Option<Range<u64>>> {
    let number = |text: &str| {
        let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| text.parse().unwrap_or(u64::MAX))
    };
    let Some((first, last)) = text
        .strip_prefix("bytes=")
        .and_then(|text| text.split_once('-'))
    else {
        return Ok(None);
    };
    let found = match (number(first), number(last)) {
        (Some(first), Some(last)) if first <= last => first..size.min(last.saturating_add(1)),
        (Some(first), None) if last.is_empty() => first..size,
        (None, Some(last)) if first.is_empty() => size.saturating_sub(last)..size,
        _ => return Ok(None),
    };
    if found.is_empty() {
        let error = S3Error::from(Code::InvalidRange);
        return Err(error.with("content-range", format!("bytes */{size}")));
    }
    Ok(Some(found))
}

/// Returns the entity tags of a header, without quotes. An empty list stands for `*`, and `None`
/// for a missing header.
fn tags(headers: &HeaderMap, name: &str) -> Option<Vec<String>> {
    let values = headers.get_all(name).iter();
    let texts: Vec<&str> = values
        .map(|value| value.to_str().unwrap_or_default())
        .collect();
    if texts.is_empty() {
        return None;
    }
    let tags = texts.iter().flat_map(|text| text.split(','));
    let tags: Vec<String> = tags
        .map(|tag| tag.trim().trim_matches('"').to_string())
        .collect();
    Some(if tags.iter().any(|tag| tag == "*") {
        Vec::new()
    } else {
        tags
    })
}

fn seconds(headers: &HeaderMap, name: &str) -> Option<u64> {
    let date = httpdate::parse_http_date(headers.get(name)?.to_str().ok()?).ok()?;
    date.duration_since(UNIX_EPOCH)
        .ok()
        .map(|since| since.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::sigv4::tests::headers;

    #[test]
    fn conditions_are_evaluated() {
        let (old, same) = (
            "Thu, 01 Jan 1970 00:00:09 GMT",
            "Thu, 01 Jan 1970 00:00:10 GMT",
        );
        use ConditionResult::*;
        #[rustfmt::skip]
        let table: [(&[(&'static str, &str)], ConditionResult); 13] = [
            (&[], Holds),
            (&[("if-match", "*")], Holds),
            (&[("if-match", "\"x\", \"tag\"")], Holds),
            (&[("if-match", "\"x\"")], Failed),
            (&[("if-none-match", "*")], NotModified),
            (&[("if-none-match", "tag")], NotModified),
            (&[("if-none-match", "\"x\"")], Holds),
            (&[("if-modified-since", old)], Holds),
            (&[("if-modified-since", same)], NotModified),
            (&[("if-unmodified-since", old)], Failed),
            (&[("if-unmodified-since", same)], Holds),
            (&[("if-unmodified-since", old), ("if-match", "\"tag\"")], Holds),
            (&[("if-modified-since", same), ("if-none-match", "\"x\"")], Holds),
        ];
        for (pairs, expected) in table {
            let found = evaluate(&headers(pairs), OBJECT, "tag", 10_999);
            assert_eq!(found, expected, "{pairs:?}");
        }
        let other = headers(&[("if-match", "\"x\"")]);
        assert_eq!(evaluate(&other, SOURCE, "tag", 0), Holds);
        assert_eq!(precondition(&other).if_match, Some(vec!["x".to_string()]));
    }

    #[test]
    fn a_range_can_depend_on_the_object() {
        for (value, expected) in [
            ("\"tag\"", true),
            ("\"other\"", false),
            ("W/\"tag\"", false),
            ("Thu, 01 Jan 1970 00:00:10 GMT", true),
            ("Thu, 01 Jan 1970 00:00:11 GMT", false),
        ] {
            let found = range_applies(&headers(&[("if-range", value)]), "tag", 10_999);
            assert_eq!(found, expected, "{value}");
        }
        assert!(range_applies(&HeaderMap::new(), "tag", 0));
    }

    #[test]
    fn ranges_are_resolved() {
        for (text, expected) in [
            ("bytes=0-0", Ok(Some(0..1))),
            ("bytes=4-7", Ok(Some(4..8))),
            ("bytes=4-99", Ok(Some(4..10))),
            ("bytes=4-", Ok(Some(4..10))),
            ("bytes=-4", Ok(Some(6..10))),
            ("bytes=-99", Ok(Some(0..10))),
            ("bytes=10-", Err(Code::InvalidRange)),
            ("bytes=-0", Err(Code::InvalidRange)),
            ("bytes=7-4", Ok(None)),
            ("bytes=-", Ok(None)),
            ("bytes=0-1,3-4", Ok(None)),
            ("lines=0-1", Ok(None)),
        ] {
            let found = range(text, 10).map_err(|error| error.code);
            assert_eq!(found, expected, "{text}");
        }
        assert!(range("bytes=0-", 0).is_err(), "an empty object");
    }
}
