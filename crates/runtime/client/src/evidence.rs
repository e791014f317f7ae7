//! Decides whether a response with a successful status comes from a store.
//!
//! A maintenance page or the default site of a proxy responds to any request with status 200. A
//! command that took this for success would report a write that has not happened, and might then
//! delete its source.
//!
//! No single header proves the origin: some stores send no request id, proxies remove headers, and
//! a website can itself be served from a bucket. So a response must have the form that its request
//! calls for. The headers of a store only decide where that form says nothing, as for an empty
//! response.
//!
//! Limit: this guards against accidents. Only TLS guards against a server that imitates a store.

use ::http::{HeaderMap, Method, StatusCode, header};
use api::routes::HEADER_REQUEST_ID;

use crate::download::{Download, bare_etag};
use crate::error::ErrorDocument;
use crate::request::HttpError;

/// The beginnings of header names that only stores send.
const STORE_HEADERS: [&str; 4] = ["x-amz-", "x-kvfs-", "x-goog-", "x-guploader-"];

/// The length of an MD5 in hexadecimal, which is the shortest hash in the ETag of a store.
const MD5_DIGITS: usize = 32;

/// The form of the successful response to a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Expected {
    /// An object or its headers. Its content can be anything, also a web page.
    Object,
    /// An ETag without a body, for the upload of an object or a part.
    Upload,
    /// A document of S3.
    Document,
    /// The headers of a bucket.
    BucketHead,
    /// The confirmation of a change, which may be empty.
    Change,
    /// A response of an admin API, which the caller decodes.
    Admin,
    /// A JSON document of the native API.
    Json,
    /// A status other than 200, with which the native API confirms a change.
    Status(StatusCode),
}

impl Expected {
    /// Returns the form for a request to S3.
    pub fn of_s3(
        method: &Method,
        bucket: &str,
        key: &[u8],
        query: &[(&str, &str)],
        headers: &HeaderMap,
    ) -> Self {
        let has_only = |names: &[&str]| query.iter().all(|pair| names.contains(&pair.0));
        let is_about_object = !key.is_empty();
        let is_read = matches!(*method, Method::GET | Method::HEAD);
        let is_put = *method == Method::PUT;

        if matches!(bucket, "v1" | "minio") && key.starts_with(b"admin/") {
            Self::Admin
        } else if query.iter().any(|pair| pair.0 == "kvfs-plan") {
            Self::Json
        } else if is_about_object && is_read && has_only(&["versionId", "partNumber"]) {
            Self::Object
        } else if headers.contains_key("x-amz-copy-source") {
            Self::Document
        } else if is_about_object && is_put && has_only(&["uploadId", "partNumber"]) {
            Self::Upload
        } else {
            match *method {
                Method::HEAD => Self::BucketHead,
                Method::GET | Method::POST => Self::Document,
                _ => Self::Change,
            }
        }
    }

    /// Returns the form for a request to the native API about an object or a bucket.
    pub fn of_native(method: &Method) -> Self {
        match *method {
            Method::PUT => Self::Status(StatusCode::CREATED),
            Method::DELETE => Self::Status(StatusCode::NO_CONTENT),
            _ => Self::Object,
        }
    }

    /// Returns the response, unless it has a successful status and lacks this form.
    pub async fn check(self, mut response: Download) -> Result<Download, HttpError> {
        if !response.status.is_success() || self.is_met_by(&mut response).await? {
            return Ok(response);
        }
        Err(HttpError::NotAStore {
            address: response.address().into(),
            status: response.status,
        })
    }

    async fn is_met_by(self, response: &mut Download) -> Result<bool, HttpError> {
        let headers = &response.headers;
        let has_store_header = headers.keys().any(|name| {
            let mut starts = STORE_HEADERS.iter();
            starts.any(|start| name.as_str().starts_with(start))
        });
        // Google Cloud Storage declares its empty responses as HTML.
        let is_page = has_type(headers, "html") && response.length() != Some(0);
        let is_json = has_type(headers, "json");
        // `Location` confirms a new bucket. kvfs sends its request id with each response, so that
        // header remains behind a proxy that hides those of S3.
        let has_hint =
            headers.contains_key(header::LOCATION) || headers.contains_key(HEADER_REQUEST_ID);

        Ok(match self {
            Self::Object => has_store_header || is_hash(response.etag()),
            Self::Upload => {
                let has_etag = !response.etag().is_empty();
                let start = response.peek().await?;
                // A store can report an error after the status 200. The caller reads that error.
                has_etag && start.is_empty() || ErrorDocument(start).field("Code").is_some()
            }
            Self::Json => is_json,
            Self::Status(status) => response.status == status,
            Self::Admin => !is_page,
            Self::Change if response.status == StatusCode::NO_CONTENT => true,
            Self::BucketHead => has_store_header || !is_page && response.length().unwrap_or(0) == 0,
            _ if has_store_header => !is_page || response.peek().await?.is_empty(),
            Self::Document => !is_page && begins_document(response.peek().await?),
            Self::Change => has_hint && response.peek().await?.is_empty(),
        })
    }
}

fn has_type(headers: &HeaderMap, part: &str) -> bool {
    let value = headers.get(header::CONTENT_TYPE);
    let text = value.and_then(|value| value.to_str().ok());
    text.is_some_and(|text| text.to_ascii_lowercase().contains(part))
}

/// Returns whether an ETag is a hash, with or without a number of parts. Web servers build theirs
/// from the time and the size of a file.
fn is_hash(etag: &str) -> bool {
    let hash = bare_etag(etag).split('-').next().unwrap_or_default();
    hash.len() >= MD5_DIGITS && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns whether these first bytes of a body can belong to XML or to the JSON of a policy. A
/// store sends spaces while it works on a long request.
fn begins_document(start: &[u8]) -> bool {
    let text = start.trim_ascii_start();
    let begins = |wanted: &[u8]| {
        let first = text.get(..wanted.len());
        first.is_some_and(|first| first.eq_ignore_ascii_case(wanted))
    };
    let is_xml = begins(b"<") && !begins(b"<html") && !begins(b"<!");
    is_xml || begins(b"{") || text.is_empty() && !start.is_empty()
}
