//! Checksums that a client asks for without sending them.

use std::ops::Range;

use axum::body::Body;
use axum::http::HeaderMap;
use s3_wire::checksum::Algorithm;
use s3_wire::digests::Digests;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::signature::sigv4::Payload;

use super::body::CheckedBody;
use super::context::RequestContext;
use crate::store::{Content, Opened};

/// Returns the algorithm that a request names for the checksum of its object.
pub(super) fn wanted(call: &RequestContext<'_>) -> Result<Option<Algorithm>> {
    let name = call.header("x-amz-checksum-algorithm");
    let Some(name) = name.or(call.header("x-amz-sdk-checksum-algorithm")) else {
        return Ok(None);
    };
    Algorithm::by_name(name).map(Some).ok_or_else(|| {
        let names = Algorithm::ALL.map(Algorithm::name).join(", ");
        let message = format!("The checksum {name} is not supported; expected one of {names}.");
        S3Error::new(Code::InvalidRequest, message)
    })
}

/// Returns the content for a copy of `source` with a checksum of `algorithm`, which by default is
/// that of the source. If no new checksum is needed, the copy keeps the ETag, and can share the
/// stored content. Otherwise, and always with `is_written`, the bytes are read, hashed and written
/// again.
pub(super) async fn copy(
    source: Box<Opened>,
    range: Option<Range<u64>>,
    algorithm: Option<Algorithm>,
    is_written: bool,
) -> Result<Content> {
    let known = source.object.checksum.as_ref().filter(|_| range.is_none());
    let is_known = |algorithm| {
        known.is_some_and(|checksum| checksum.algorithm == algorithm && !checksum.is_composite)
    };
    if algorithm.is_none_or(is_known) && !is_written {
        return Ok(Content::Copy { source, range });
    }

    let algorithm = algorithm.or(known.map(|checksum| checksum.algorithm));
    let range = range.unwrap_or(0..source.object.size);
    let mut headers = HeaderMap::new();
    headers.insert("content-length", (range.end - range.start).into());
    let bytes = Body::from_stream(source.content.read(range).await?);
    let digests = Digests::expect(&headers, Payload::Unsigned)?.with(algorithm);
    let body = CheckedBody::new(bytes, &headers, digests, Payload::Unsigned, None, None)?;
    Ok(Content::New(body.into_incoming().0))
}
