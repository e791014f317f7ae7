//! The headers of a request and their limits, and the headers that describe an object.

use std::borrow::Cow;
use std::time::{Duration, UNIX_EPOCH};

use api::headers::Named;
use axum::http::header::{ACCEPT_RANGES, CONTENT_TYPE, COOKIE, ETAG, LAST_MODIFIED};
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::Response;
use s3_wire::attributes::{STORAGE_CLASS, STORAGE_CLASSES};
use s3_wire::checksum::Algorithm;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::operation::Operation;
use s3_wire::query;
use s3_wire::settings::lifecycle::{self, DAY_MS, Seen};
use s3_wire::settings::website::REDIRECT_LOCATION;

use super::set;
use crate::model::{Bucket, Object, StoredChecksum, VersionId, Versioning};

/// Maximum number of bytes of the headers and the query of a request. AWS allows 8 KiB of headers.
/// Twice that fits the longest metadata, 10 tags and the longest source of a copy together.
const MAX_REQUEST: usize = 16 << 10;

/// The header or parameter with the token of temporary credentials.
pub(super) const SESSION_TOKEN: &str = "x-amz-security-token";

/// Maximum number of bytes of headers that begin with `x-amz-meta-`, without that prefix.
const MAX_METADATA: usize = 2 << 10;

/// Maximum number of bytes of all stored headers of an object. The limit keeps lists cheap, because
/// they read these headers with each key.
const MAX_STORED: usize = 8 << 10;

/// Maximum number of tags of an object.
pub(super) const MAX_TAGS: usize = 10;

/// Headers that are stored and returned as they are.
pub(super) const STORED: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];

/// Headers that ask for features that kvfs lacks. They are refused, because a client would rely on
/// the feature if they were ignored.
const REFUSED: [&str; 3] = [
    "x-amz-object-lock-event-hold",
    "x-amz-rename-source",
    "x-amz-write-offset-bytes",
];

/// The header that asks to unpack a tar archive and store its files instead, if its value is
/// `true`.
const EXTRACT: &str = "x-amz-meta-snowball-auto-extract";

/// Prefixes of the headers that are kept even with an empty value, because that differs from
/// sending no header.
const NEVER_DROPPED: [&str; 3] = ["x-amz-copy-source", "x-amz-if-", "x-amz-meta-"];

/// Parameters of a presigned URL that are not headers.
const OF_SIGNATURE: [&str; 8] = [
    "x-amz-algorithm",
    "x-amz-content-sha256",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-expires",
    SESSION_TOKEN,
    "x-amz-signature",
    "x-amz-signedheaders",
];

/// The last date that a header can contain: the end of the year 9999, in Unix milliseconds.
pub(super) const LAST_DATE: u64 = 253_402_300_799_999;

/// Returns the headers of a request, together with those in its query. The author of a URL
/// can put headers such as `x-amz-acl` there, so that its user does not have to send them.
pub(super) fn with_query<'h>(headers: &'h HeaderMap, query: &str) -> Result<Cow<'h, HeaderMap>> {
    admit(headers, query)?;
    let sent = headers;
    let mut headers = Cow::Borrowed(sent);
    let is_old_url = query::raw_pairs(query).any(|(name, _)| name == "AWSAccessKeyId");
    for (name, value) in query::pairs(query) {
        let name = name.to_ascii_lowercase();
        let is_one_of = |names: &[&str]| names.iter().any(|known| known.as_bytes() == name);
        // Ignore checksums in the query, as AWS does. The JavaScript SDK puts the checksum of an
        // empty body into presigned URLs.
        let is_checksum = is_one_of(&Algorithm::ALL.map(Algorithm::header)) && !is_old_url;
        // In a presigned URL with Signature Version 2, botocore sends these two headers as query
        // parameters.
        let is_moved = ["content-md5", "content-type"]
            .iter()
            .any(|moved| moved.as_bytes() == name && !sent.contains_key(*moved))
            && is_old_url;
        if !(name.starts_with(b"x-amz-") || is_moved) || is_one_of(&OF_SIGNATURE) || is_checksum {
            continue;
        }
        let invalid = || {
            let name = String::from_utf8_lossy(&name);
            let message = format!("The parameter {name} is not a valid header, or has two values.");
            S3Error::new(Code::InvalidArgument, message)
        };
        let header = HeaderName::from_bytes(&name).map_err(|_| invalid())?;
        let value = HeaderValue::from_bytes(&value).map_err(|_| invalid())?;
        let replaced = headers.to_mut().insert(header, value.clone());
        if replaced.is_some_and(|other| other != value) {
            return Err(invalid());
        }
    }

    // Drop empty headers, because some SDKs send one for each option that is not set.
    for (name, _) in sent.iter().filter(|(_, value)| value.is_empty()) {
        let begins = |start: &&str| name.as_str().starts_with(start);
        let is_empty = || sent.get_all(name).iter().all(HeaderValue::is_empty);
        if is_empty() && begins(&"x-amz-") && !NEVER_DROPPED.iter().any(begins) {
            headers.to_mut().remove(name);
        }
    }
    super::keywords::normalize(&mut headers);
    Ok(headers)
}

/// Refuses a request whose headers and query are too long. This runs before the signature is
/// checked, so it bounds the input of signatures, policy conditions and stored attributes.
pub(super) fn admit(headers: &HeaderMap, query: &str) -> Result<()> {
    // Cookies do not count. Browsers add those of other programs on the same host, and S3 never
    // reads them.
    let counted = headers.iter().filter(|(name, _)| *name != COOKIE);
    let lengths = counted.map(|(name, value)| name.as_str().len() + value.len());
    if lengths.sum::<usize>() + query.len() > MAX_REQUEST {
        let error = S3Error::from(Code::RequestHeaderSectionTooLarge);
        return Err(error.detail("MaxSizeAllowed", MAX_REQUEST));
    }
    Ok(())
}

/// Returns the token of temporary credentials, from a header or the query.
pub(super) fn session_token(headers: &HeaderMap, query: &str) -> Option<String> {
    let in_header = headers
        .named(SESSION_TOKEN)
        .map(|value| value.as_bytes().to_vec());
    let in_query =
        query::raw_pairs(query).filter(|(name, _)| name.eq_ignore_ascii_case(SESSION_TOKEN));
    let mut tokens = in_header
        .into_iter()
        .chain(in_query.map(|(_, value)| query::decode(value)));
    // Some clients send an empty token if they have none.
    tokens
        .find(|token| !token.is_empty())
        .map(|token| text(&token))
}

/// Converts the bytes of a header to text, one character for each byte. Clients use different
/// encodings, and get back what they have sent.
pub(super) fn text(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if text.is_ascii() => text.into(),
        _ => bytes.iter().copied().map(char::from).collect(),
    }
}

/// Sorts tags. They have no order of their own, but clients compare them as lists.
pub(super) fn sorted(mut tags: Vec<(String, String)>) -> Vec<(String, String)> {
    tags.sort();
    tags
}

/// Refuses headers that are invalid, or that ask for a feature which this store lacks.
pub(super) fn check(headers: &HeaderMap) -> Result<()> {
    let is_readable = |name: &str, value: &HeaderValue| {
        let is_ours = name.starts_with("x-amz-") && !name.starts_with("x-amz-meta-");
        !is_ours || value.to_str().is_ok()
    };
    let mut pairs = headers.iter();
    if let Some((name, _)) = pairs.find(|(name, value)| !is_readable(name.as_str(), value)) {
        let message = format!("The value of {name} is not printable ASCII.");
        return Err(S3Error::new(Code::InvalidArgument, message));
    }
    let mut names = headers.keys().map(|name| name.as_str());
    if let Some(name) = names.find(|name| REFUSED.iter().any(|refused| name.starts_with(refused))) {
        let message = format!("This store does not support {name}.");
        return Err(S3Error::new(Code::NotImplemented, message).detail("Header", name));
    }
    if headers
        .named(EXTRACT)
        .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"))
    {
        let message = "This store does not extract archives. Upload each file.";
        return Err(S3Error::new(Code::NotImplemented, message).detail("Header", EXTRACT));
    }
    let namespace = headers.named("x-amz-bucket-namespace");
    if namespace.is_some_and(|value| value != "global") {
        let message = "This store only supports x-amz-bucket-namespace: global.";
        return Err(S3Error::new(Code::NotImplemented, message));
    }
    let class = headers.named(STORAGE_CLASS);
    if class.is_some_and(|class| !STORAGE_CLASSES.iter().any(|known| class == known)) {
        let message = format!(
            "{STORAGE_CLASS} must be one of {}.",
            STORAGE_CLASSES.join(", ")
        );
        return Err(S3Error::new(Code::InvalidStorageClass, message));
    }
    let dates = api::conditions::check_dates(headers);
    dates.map_err(|problem| S3Error::new(Code::InvalidArgument, problem + "."))
}

/// Refuses a condition or a range that the operation would otherwise silently ignore.
pub(super) fn check_limits(operation: Operation, headers: &HeaderMap) -> Result<()> {
    let is_ignored = |name: &str, value: &HeaderValue| match name {
        "x-amz-if-match-size" | "x-amz-if-match-last-modified-time" => {
            operation != Operation::DeleteObject
        }
        "x-amz-if-match-initiated-time" => operation != Operation::AbortMultipartUpload,
        "if-match" | "if-none-match" => operation == Operation::DeleteObjects,
        "content-range" => operation == Operation::PutObject && !is_whole(value),
        _ => name.starts_with("x-amz-if-"),
    };
    match headers
        .iter()
        .find(|(name, value)| is_ignored(name.as_str(), value))
    {
        Some((name, _)) => {
            let message = format!("This store does not support {name} in {operation:?}.");
            Err(S3Error::new(Code::NotImplemented, message).detail("Header", name))
        }
        None => Ok(()),
    }
}

/// Returns whether a `Content-Range` reaches from the first byte to the last.
fn is_whole(range: &HeaderValue) -> bool {
    let rest = range
        .to_str()
        .ok()
        .and_then(|text| text.strip_prefix("bytes 0-"));
    let numbers = rest.and_then(|rest| rest.split_once('/'));
    let numbers = numbers.and_then(|(last, length)| last.parse().ok().zip(length.parse().ok()));
    numbers.is_some_and(|(last, length): (u64, u64)| length.checked_sub(1) == Some(last))
}

/// Returns the headers that readers get back.
pub(super) fn stored(headers: &HeaderMap) -> Result<Vec<(String, String)>> {
    let mut found: Vec<(String, String)> = Vec::new();
    let mut length = 0;
    for (name, value) in headers {
        let name = name.as_str();
        if let Some(own) = name.strip_prefix("x-amz-meta-") {
            length += own.len() + value.len();
        } else if name == REDIRECT_LOCATION {
            if !["/", "http://", "https://"]
                .iter()
                .any(|prefix| value.as_bytes().starts_with(prefix.as_bytes()))
            {
                let message = format!("{name} must begin with /, http:// or https://.");
                return Err(S3Error::new(Code::InvalidArgument, message));
            }
        } else if !(STORED.contains(&name) || name == STORAGE_CLASS && value != "STANDARD") {
            continue;
        }
        let mut value = text(value.as_bytes());
        let is_framing = |encoding: &str| encoding.trim().eq_ignore_ascii_case("aws-chunked");
        if name == "content-encoding" && (value.is_empty() || value.split(',').any(is_framing)) {
            let encodings = value.split(',').map(str::trim);
            let encodings: Vec<&str> = encodings.filter(|encoding| !is_framing(encoding)).collect();
            value = encodings.join(", ");
            if value.is_empty() {
                continue;
            }
        }
        // A header that was sent twice becomes a list.
        match found.iter_mut().find(|(known, _)| known == name) {
            Some((_, list)) => *list = format!("{list},{value}"),
            None => found.push((name.to_string(), value)),
        }
    }
    let all: usize = found
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    if length > MAX_METADATA || all > MAX_STORED {
        let (size, max) = if length > MAX_METADATA {
            (length, MAX_METADATA)
        } else {
            (all, MAX_STORED)
        };
        let error = S3Error::from(Code::MetadataTooLarge);
        return Err(error.detail("Size", size).detail("MaxSizeAllowed", max));
    }
    Ok(found)
}

/// Adds the version to a response, if the bucket has versions.
pub(super) fn describe_version(response: &mut Response, bucket: &Bucket, version: VersionId) {
    if bucket.versioning != Versioning::Never {
        set(response, "x-amz-version-id", &version.to_string());
    }
}

/// Adds the headers of an object to a response.
pub(super) fn describe(response: &mut Response, bucket: &Bucket, object: &Object) {
    let headers = response.headers_mut();
    // Also reserve space for the headers that outer layers add.
    headers.reserve(12);
    headers.insert(ACCEPT_RANGES, const { HeaderValue::from_static("bytes") });
    headers.insert(
        CONTENT_TYPE,
        const { HeaderValue::from_static("binary/octet-stream") },
    );
    let etag = ["\"", &object.etag, "\""].concat();
    for (name, text) in [(ETAG, etag), (LAST_MODIFIED, date(object.modified_ms))] {
        if let Ok(value) = HeaderValue::try_from(text) {
            headers.insert(name, value);
        }
    }
    for (name, value) in &object.attributes.headers {
        set(response, name, value);
    }
    if !object.attributes.tags.is_empty() {
        let count = object.attributes.tags.len().to_string();
        set(response, "x-amz-tagging-count", &count);
    }
    let lock = &object.attributes.lock;
    if let Some(retention) = &lock.retention {
        let until = domain::timestamp::rfc3339(retention.until_ms);
        set(response, "x-amz-object-lock-mode", retention.mode.name());
        set(response, "x-amz-object-lock-retain-until-date", &until);
    }
    if let Some(is_held) = lock.legal_hold {
        set(
            response,
            "x-amz-object-lock-legal-hold",
            if is_held { "ON" } else { "OFF" },
        );
    }
    describe_version(response, bucket, object.version);
}

/// Adds the time at which a lifecycle rule will delete the object, if any rule will.
pub(super) fn describe_expiration(
    response: &mut Response,
    bucket: &Bucket,
    key: &[u8],
    seen: &Seen<'_>,
) {
    let expiration = lifecycle::expiration(&bucket.lifecycle, key, seen, DAY_MS);
    if let Some((date, rule)) = expiration.filter(|(date, _)| *date <= LAST_DATE) {
        let date = self::date(date);
        let value = format!("expiry-date=\"{date}\", rule-id=\"{}\"", rule.id);
        set(response, "x-amz-expiration", &value);
    }
}

/// Adds the time at which a lifecycle rule will abort an upload, if any rule will.
pub(super) fn describe_abortion(
    response: &mut Response,
    bucket: &Bucket,
    key: &[u8],
    begun_ms: u64,
) {
    let abortion = lifecycle::abortion(&bucket.lifecycle, key, begun_ms, DAY_MS);
    if let Some((at_ms, rule)) = abortion.filter(|(at_ms, _)| *at_ms <= LAST_DATE) {
        set(response, "x-amz-abort-date", &date(at_ms));
        set(response, "x-amz-abort-rule-id", &rule.id);
    }
}

/// Formats Unix milliseconds for a header.
pub(super) fn date(ms: u64) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(ms))
}

/// Adds a checksum to a response.
pub(super) fn describe_checksum(response: &mut Response, checksum: Option<&StoredChecksum>) {
    if let Some(checksum) = checksum {
        set(response, checksum.algorithm.header(), &checksum.value);
        set(
            response,
            "x-amz-checksum-type",
            checksum_type(checksum.is_composite),
        );
    }
}

/// Returns the name for the kind of a checksum.
pub(super) fn checksum_type(is_composite: bool) -> &'static str {
    if is_composite {
        "COMPOSITE"
    } else {
        "FULL_OBJECT"
    }
}
