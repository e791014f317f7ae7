//! Responses to requests that are refused.
//!
//! Error documents have the same extra elements as those of AWS, because some clients read them.
//! This module adds the elements that repeat a part of the request. The others are added where the
//! error is detected.

use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, header};
use axum::response::Response;
use bootstrap::browsers::navigation::{self, is_navigation};
use futures_util::StreamExt;
use s3_wire::address::Address;
use s3_wire::error::{Code, S3Error};
use s3_wire::query;
use s3_wire::xml::XmlWriter;

use super::S3Service;

/// Maximum number of bytes that are drained from the body of a refused request.
const DRAINED: usize = 1 << 20;

/// Maximum time for draining that body.
const DRAIN_WITHIN: Duration = Duration::from_secs(1);

/// Returns the response for an error. `id` is that of the request.
pub(super) fn refusal(
    s3_service: &S3Service,
    parts: &Parts,
    id: &str,
    mut error: S3Error,
) -> Response {
    for name in elements_of(error.code) {
        let is_known = error.details.iter().any(|(known, _)| known == name);
        if !is_known && let Some(text) = in_request(s3_service, parts, name) {
            error = error.detail(name, text);
        }
    }

    let has_body = parts.method != Method::HEAD && error.code != Code::NotModified;
    let is_for_person = parts.method == Method::GET && is_navigation(&parts.headers);
    let (content_type, document) = if is_for_person {
        (navigation::ERROR_TYPE, sentences(&error, id))
    } else {
        ("application/xml", document(&error, parts.uri.path(), id))
    };
    let mut response = Response::new(if has_body {
        Body::from(document)
    } else {
        Body::empty()
    });
    *response.status_mut() = error.code.status();
    let headers = response.headers_mut();
    if has_body {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    }
    for (name, value) in error.headers {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            headers.insert(name, value);
        }
    }
    response
}

/// Reads the rest of a short body, so that the connection can be used again.
pub(super) async fn drain(parts: &Parts, body: Body) {
    if parts.headers.contains_key(header::EXPECT) {
        return;
    }
    let read = async {
        let mut body = body.into_data_stream();
        let mut left = DRAINED;
        while let Some(Ok(frame)) = body.next().await {
            match left.checked_sub(frame.len()) {
                Some(rest) => left = rest,
                None => return,
            }
        }
    };
    // If the client is slower than this, the server closes the connection.
    tokio::time::timeout(DRAIN_WITHIN, read).await.ok();
}

/// Returns the elements of an error that repeat a part of the request.
fn elements_of(code: Code) -> &'static [&'static str] {
    use Code::*;
    match code {
        BucketAlreadyExists
        | BucketAlreadyOwnedByYou
        | BucketNotEmpty
        | InvalidBucketName
        | NoSuchBucket
        | NoSuchBucketPolicy
        | NoSuchCORSConfiguration
        | NoSuchLifecycleConfiguration
        | NoSuchPublicAccessBlockConfiguration
        | NoSuchTagSet
        | NoSuchWebsiteConfiguration
        | ObjectLockConfigurationNotFoundError
        | OwnershipControlsNotFoundError
        | ServerSideEncryptionConfigurationNotFoundError => &["BucketName"],
        NoSuchKey => &["Key"],
        NoSuchVersion => &["Key", "VersionId"],
        InvalidPart | InvalidPartOrder | NoSuchUpload => &["UploadId"],
        InvalidDigest => &["Content-MD5"],
        InvalidRange => &["RangeRequested"],
        InvalidStorageClass => &["StorageClassRequested"],
        MethodNotAllowed => &["Method", "ResourceType"],
        PreconditionFailed => &["Condition"],
        _ => &[],
    }
}

/// Returns the text for an element that `elements_of` names, if the request has the value.
fn in_request(s3_service: &S3Service, parts: &Parts, element: &str) -> Option<String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let header = |name: &str| Some(text(parts.headers.get(name)?.as_bytes()));
    let parameter = |name: &str| {
        let mut pairs = query::pairs(parts.uri.query()?);
        Some(text(&pairs.find(|pair| pair.0 == name.as_bytes())?.1))
    };
    let host = header("host").unwrap_or_default();
    let address = Address::parse(
        parts.uri.path(),
        &host,
        s3_service.settings.domain.as_deref(),
    );
    match (element, address.ok()?) {
        ("BucketName", Address::Bucket(name) | Address::Object(name, _)) => Some(name.to_string()),
        ("Key", Address::Object(_, key)) => Some(text(key.as_bytes())),
        ("VersionId", _) => parameter("versionId"),
        ("UploadId", _) => parameter("uploadId"),
        ("Content-MD5", _) => header("content-md5"),
        ("RangeRequested", _) => header("x-amz-copy-source-range").or_else(|| header("range")),
        ("StorageClassRequested", _) => header("x-amz-storage-class"),
        ("Method", _) => Some(parts.method.to_string()),
        ("ResourceType", Address::Service) => Some("SERVICE".into()),
        ("ResourceType", Address::Bucket(_)) => Some("BUCKET".into()),
        ("ResourceType", Address::Object(..)) => Some("OBJECT".into()),
        ("Condition", _) => failed_condition(parts).map(String::from),
        _ => None,
    }
}

/// Returns the header whose condition has failed, or `None` if that is ambiguous.
fn failed_condition(parts: &Parts) -> Option<&'static str> {
    let is_sent = |name: &&str| parts.headers.contains_key(*name);
    if parts.method == Method::GET {
        // `If-Match` has precedence over `If-Unmodified-Since`. The other conditions of a get give
        // 304, and not this error.
        return ["If-Match", "If-Unmodified-Since"]
            .into_iter()
            .find(is_sent);
    }
    let of_changes = [
        "If-Match",
        "If-None-Match",
        "x-amz-if-match-initiated-time",
        "x-amz-if-match-last-modified-time",
        "x-amz-if-match-size",
    ];
    let mut sent = of_changes.into_iter().filter(is_sent);
    sent.next().filter(|_| sent.next().is_none())
}

/// Returns the document for an error. Clients print the id of the request, and operators find it in
/// the logs. `resource` is the path of the request.
fn document(error: &S3Error, resource: &str, request_id: &str) -> String {
    XmlWriter::document("Error", "", |xml| {
        xml.text("Code", error.code.name());
        xml.text("Message", readable(&error.full_message()));
        xml.text("Resource", resource);
        xml.text("RequestId", request_id);
        xml.text("HostId", request_id);
        for (name, text) in &error.details {
            xml.text(name, readable(text));
        }
    })
}

/// Returns an error as text for a person who has opened a link.
fn sentences(error: &S3Error, request_id: &str) -> String {
    format!(
        "This link cannot be opened.\n\n{}\n\nError code: {}\nRequest ID: {request_id}\n",
        readable(&error.full_message()),
        error.code.name()
    )
}

/// Replaces the characters that XML 1.0 forbids. Clients could not parse a document with them.
fn readable(text: &str) -> String {
    let is_forbidden =
        |ch| matches!(ch, '\0'..' ' | '\u{fffe}' | '\u{ffff}') && !"\t\n\r".contains(ch);
    text.replace(is_forbidden, "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_documents() {
        let error = S3Error::new(Code::NoSuchKey, "no object \"a&b\"").detail("Region", "eu");
        assert_eq!(
            document(&error, "/bucket/a&b", "17"),
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>NoSuchKey</Code>\
             <Message>no object &quot;a&amp;b&quot;</Message><Resource>/bucket/a&amp;b</Resource>\
             <RequestId>17</RequestId><HostId>17</HostId><Region>eu</Region></Error>"
        );
    }
}
