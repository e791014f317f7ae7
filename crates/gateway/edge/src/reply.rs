//! Creates responses: errors, and the headers of an object.

use admin_api::advice::with_advice;
use api::{ErrorCode, routes};
use axum::Json;
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use bootstrap::browsers::sandbox;
use objects::{ObjectError, ObjectHead};

use crate::path::PathError;

/// An error response.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub code: ErrorCode,
    pub message: String,
}

impl Failure {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let status = self.code.response().0;
        if self.code == ErrorCode::NotModified {
            return status.into_response();
        }
        let mut response =
            (status, Json(serde_json::json!({ "error": self.message }))).into_response();
        if let Some(seconds) = self.code.retry_after() {
            response
                .headers_mut()
                .insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        response
    }
}

impl From<PathError> for Failure {
    fn from(error: PathError) -> Self {
        match error {
            PathError::Unknown => Failure::new(
                ErrorCode::NoSuchRoute,
                "no such path; objects are at /v1/o/{bucket}/{key}, \
                     lists at /v1/list/{bucket}, buckets at /v1/b",
            ),
            PathError::Bucket(why) => Failure::new(ErrorCode::BadBucketName, why),
            PathError::Key(why) => {
                Failure::new(ErrorCode::BadKey, format!("bucket and key required: {why}"))
            }
        }
    }
}

impl From<ObjectError> for Failure {
    fn from(error: ObjectError) -> Self {
        error.log();
        Failure::new(error.code(), with_advice(&error, error.prerequisite()))
    }
}

/// Adds the headers for an object to a response.
pub(crate) fn describe(response: &mut Response, head: &ObjectHead) {
    let modified = std::time::UNIX_EPOCH + std::time::Duration::from_millis(head.row.created_ms);
    #[rustfmt::skip]
    let pairs = [
        (header::ETAG, format!("\"{}\"", head.row.etag)),
        (header::LAST_MODIFIED, httpdate::fmt_http_date(modified)),
        (header::ACCEPT_RANGES, "bytes".to_string()),
        (HeaderName::from_static(routes::HEADER_VERSION), head.row.revision.to_string()),
        (header::CONTENT_TYPE, head.row.content_type.clone()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_string()),
    ];

    let count = match head.row.size {
        0 => 0,
        _ => domain::etag::chunks_of(&head.row.etag),
    };
    let pieces = match head.scheme {
        None => vec![(routes::HEADER_CHUNKS, count.to_string())],
        Some(scheme) => vec![
            (routes::HEADER_EC, scheme.to_string()),
            (routes::HEADER_STRIPES, count.to_string()),
        ],
    };

    let pieces = pieces
        .into_iter()
        .map(|(name, value)| (HeaderName::from_static(name), value));
    for (name, value) in pairs.into_iter().chain(pieces) {
        // Stored values were valid headers when they were written. Skip any that are invalid now,
        // so that damaged metadata cannot cause a panic.
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            response.headers_mut().insert(name, value);
        }
    }
    sandbox::isolate(response.status(), response.headers_mut());
}
