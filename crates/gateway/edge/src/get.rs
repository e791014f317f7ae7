//! Handler for GET and HEAD of an object.

use admin_api::advice::OUTDATED_METADATA;
use api::conditions::{self, ConditionResult, ReadPart};
use api::{ErrorCode, routes};
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use domain::quorum;
use domain::record::ObjectName;
use objects::{GetRequest, ObjectError};

use crate::reply::{Failure, describe};
use crate::request::{bad_argument, text};
use crate::state::Edge;

/// Handles `GET` and `HEAD /v1/o/{bucket}/{key}`. Returns the object, a range of it, or only its
/// headers.
pub(crate) async fn get(edge: &Edge, name: ObjectName, parts: &Parts) -> Result<Response, Failure> {
    let wanted = text(&parts.headers, routes::HEADER_R)?.unwrap_or_default();
    let usual = edge.objects.policy(&name.bucket).read_quorum.unwrap_or(1);
    let read_quorum = quorum::parse("X-KVFS-R", wanted, u8::MAX, usual)
        .map_err(|error| bad_argument(error.to_string()))?;
    let opened = edge.objects.open(GetRequest { name, read_quorum }).await;
    let mut reader = opened.map_err(|error| lookup_failure(edge, error))?;
    let head = reader.head();

    if usize::from(read_quorum) > head.fewest_copies {
        let copies = head.fewest_copies;
        if wanted.trim().is_empty() {
            let message = format!(
                "the bucket's policy requires R={read_quorum}, but there are only {copies} copies"
            );
            return Err(Failure::new(ErrorCode::DataUnavailable, message));
        }
        return Err(bad_argument(format!(
            "X-KVFS-R={read_quorum}: exceeds available replicas {copies}"
        )));
    }

    conditions::check_tags(&parts.headers).map_err(bad_argument)?;
    conditions::check_dates(&parts.headers).map_err(bad_argument)?;
    let (etag, modified_ms) = (&head.row.etag, head.row.created_ms);
    match conditions::evaluate(&parts.headers, conditions::OBJECT, etag, modified_ms) {
        ConditionResult::Holds => {}
        ConditionResult::NotModified => {
            let mut response = StatusCode::NOT_MODIFIED.into_response();
            describe(&mut response, &head);
            return Ok(response);
        }
        ConditionResult::Failed => {
            return Err(Failure::new(
                ErrorCode::PreconditionFailed,
                "the object has a different ETag or date",
            ));
        }
    }

    edge.counts.get(head.scheme.is_some(), read_quorum);
    let size = head.row.size;
    let part = ReadPart::wanted(&parts.headers, etag, modified_ms).fitted(size);
    let Some(range) = part.of(size) else {
        return Ok(unsatisfiable(size));
    };
    let length = range.end - range.start;

    let mut response = if parts.method == Method::HEAD {
        Response::new(Body::empty())
    } else {
        if !api::headers::forbids_cache(&parts.headers) {
            reader.allow_cache();
        }
        Response::new(Body::from_stream(reader.read(range.clone()).await?))
    };

    describe(&mut response, &head);
    api::headers::set_content_length(&parts.headers, response.headers_mut(), length);
    if part != ReadPart::Whole {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        content_range(
            &mut response,
            &format!("bytes {}-{}/{size}", range.start, range.end - 1),
        );
    }

    Ok(response)
}

/// Converts the error of a lookup. Outdated metadata cannot prove that an object does not exist.
fn lookup_failure(edge: &Edge, error: ObjectError) -> Failure {
    let is_missing = matches!(error.code(), ErrorCode::NoSuchKey | ErrorCode::NoSuchBucket);
    if is_missing && edge.objects.is_metadata_outdated() {
        return Failure::new(ErrorCode::Unavailable, OUTDATED_METADATA);
    }
    error.into()
}

fn unsatisfiable(size: u64) -> Response {
    let message = format!("the range is outside of the object, which has {size} bytes");
    let mut response = Failure::new(ErrorCode::BadRange, message).into_response();
    content_range(&mut response, &format!("bytes */{size}"));
    response
}

fn content_range(response: &mut Response, value: &str) {
    if let Ok(value) = HeaderValue::try_from(value) {
        response.headers_mut().insert(header::CONTENT_RANGE, value);
    }
}
