//! Request bodies, replies and errors. Replies and errors have two formats.
//!
//! Callers that accept `application/x-kvfs-record` get *records*, the binary encoding of the types
//! of [`api`], so that a node behind HTTP behaves like one in the same process. All others get the
//! JSON of the older Go implementation, and errors as a line of text with their name in
//! `X-KVFS-Error`. [`status_and_code`] returns the status for each error.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::str::FromStr;

use api::ChunkError;
use api::chunk_store::CHUNK_TIMEOUT;
use api::pass::{PassKind, Progress};
use api::query::raw_assignments;
use api::routes::{
    HEADER_CRC, HEADER_ERROR, HEADER_PASS, MEDIA_RECORD, QUERY_BACKGROUND, QUERY_BACKUP,
    QUERY_BOOT, QUERY_GENERATION, QUERY_INCARNATION,
};
use axum::Json;
use axum::body::Body;
use axum::extract::{FromRequestParts, Path, Request};
use axum::response::{IntoResponse, Response};
use bootstrap::checked_body::OtherBody;
use bytes::Bytes;
use domain::registry::Directory;
use domain::{ChunkId, Crc32c, codec};
use http::request::Parts;
use http::{HeaderMap, StatusCode, header};
use http_body_util::BodyExt;
use platform::pages::Gathered;
use serde::Serialize;

use crate::budget::Share;
use crate::node::Node;

/// Returns HTTP status and name of each error.
pub fn status_and_code(error: &ChunkError) -> (StatusCode, &'static str) {
    match error {
        ChunkError::Missing { .. } => (StatusCode::NOT_FOUND, "missing"),
        ChunkError::Damaged { .. } => (StatusCode::INTERNAL_SERVER_ERROR, "damaged"),
        ChunkError::Mismatch { .. } => (StatusCode::BAD_REQUEST, "mismatch"),
        ChunkError::Touched { .. } => (StatusCode::CONFLICT, "touched"),
        ChunkError::Full { .. } => (StatusCode::INSUFFICIENT_STORAGE, "full"),
        ChunkError::Busy => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
        ChunkError::NotThisNode { .. } => (StatusCode::MISDIRECTED_REQUEST, "not-this-node"),
        ChunkError::Poisoned { .. } => (StatusCode::INTERNAL_SERVER_ERROR, "poisoned"),
        ChunkError::Disk { .. } => (StatusCode::INTERNAL_SERVER_ERROR, "disk"),
        ChunkError::Unreachable { .. } => (StatusCode::GATEWAY_TIMEOUT, "unreachable"),
        ChunkError::Refused { .. } => (StatusCode::UNAUTHORIZED, "refused"),
        ChunkError::Superseded { .. } => (StatusCode::CONFLICT, "superseded"),
        ChunkError::Starting { .. } => (StatusCode::SERVICE_UNAVAILABLE, "starting"),
    }
}

/// Returns the HTTP header that reports the progress of a running pass over the files.
pub fn pass_header(pass: (PassKind, Progress)) -> [(&'static str, String); 1] {
    [(HEADER_PASS, serde_json::json!(pass).to_string())]
}

/// The reason why a request failed.
#[derive(Debug)]
pub enum Failure {
    /// An error of the store.
    Chunk(ChunkError),
    /// The request is invalid.
    Request(StatusCode, String),
}

impl Failure {
    /// Creates the error for an invalid request.
    pub fn bad(text: impl Into<String>) -> Self {
        Self::Request(StatusCode::BAD_REQUEST, text.into())
    }
}

impl From<ChunkError> for Failure {
    fn from(error: ChunkError) -> Self {
        Self::Chunk(error)
    }
}

impl IntoResponse for Failure {
    /// Returns the error as text; [`as_asked`] turns it into a record.
    fn into_response(self) -> Response {
        match self {
            Self::Request(status, text) => (status, format!("{text}\n")).into_response(),
            Self::Chunk(error) => {
                let (status, name) = status_and_code(&error);
                let mut response =
                    (status, [(HEADER_ERROR, name)], format!("{error}\n")).into_response();
                if let ChunkError::Starting { progress } = error {
                    return (pass_header((PassKind::Listing, progress)), response).into_response();
                }
                if error == ChunkError::Busy {
                    response
                        .headers_mut()
                        .insert(header::RETRY_AFTER, header::HeaderValue::from_static("1"));
                }
                response.extensions_mut().insert(error);
                response
            }
        }
    }
}

/// Turns a [`Failure`] into a record if the caller asked for records.
pub fn as_asked(reply_format: Format, mut response: Response) -> Response {
    match (
        reply_format,
        response.extensions_mut().remove::<ChunkError>(),
    ) {
        (Format::Record, Some(error)) => {
            let record = (status_and_code(&error).0, reply_format.reply(&error, || ()));
            record.into_response()
        }
        _ => response,
    }
}

/// The format of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// JSON and text.
    Json,
    /// Records of `domain::codec`.
    Record,
}

impl Format {
    /// Returns the format that the request's headers ask for.
    pub fn of(headers: &HeaderMap) -> Self {
        if headers
            .get(header::ACCEPT)
            .is_some_and(|accept| accept == MEDIA_RECORD)
        {
            Self::Record
        } else {
            Self::Json
        }
    }

    /// Builds a reply from `record`: either in the binary record format, or as the JSON that `json`
    /// makes of it.
    pub fn reply<T: Serialize, J: Serialize>(
        self,
        record: &T,
        json: impl FnOnce() -> J,
    ) -> Response {
        match self {
            Self::Json => Json(json()).into_response(),
            Self::Record => (
                [(header::CONTENT_TYPE, MEDIA_RECORD)],
                codec::encode(record),
            )
                .into_response(),
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Format {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::of(&parts.headers))
    }
}

/// The chunk id in the path.
pub struct ChunkIdInPath(pub ChunkId);

impl<S: Send + Sync> FromRequestParts<S> for ChunkIdInPath {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        let Path(text) = Path::<String>::from_request_parts(parts, state)
            .await
            .map_err(|_| Failure::bad("bad chunk id: the path names none"))?;
        text.parse()
            .map(Self)
            .map_err(|error| Failure::bad(format!("bad chunk id: {error}")))
    }
}

/// The parameters of the query. They are numbers and ids, so percent-encoding is not supported.
pub struct Parameters(BTreeMap<String, String>);

impl Parameters {
    /// Returns the parameter `name`, if it is present. `expected` completes the error "must be …".
    pub fn get<T: FromStr>(&self, name: &str, expected: &str) -> Result<Option<T>, Failure> {
        let parse = |text: &String| {
            text.parse()
                .map_err(|_| Failure::bad(format!("{name} must be {expected}")))
        };
        self.0.get(name).map(parse).transpose()
    }

    /// Returns the parameter `name`. Fails if it is absent.
    pub fn need<T: FromStr>(&self, name: &str, expected: &str) -> Result<T, Failure> {
        self.get(name, expected)?
            .ok_or_else(|| Failure::bad(format!("{name} must be {expected}")))
    }
}

impl<S: Sync> FromRequestParts<S> for Parameters {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let pairs = raw_assignments(parts.uri.query().unwrap_or_default());
        Ok(Self(
            pairs
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        ))
    }
}

/// A handle to the node that refuses the request if it is meant for another disk, or if it is a
/// change from a process that predates a restore of the metadata.
pub struct NodeForCaller(pub Node);

impl FromRequestParts<Node> for NodeForCaller {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, node: &Node) -> Result<Self, Failure> {
        let Ok(query) = Parameters::from_request_parts(parts, node).await;
        let generation = query.get(
            QUERY_GENERATION,
            "a number: the metadata generation that the caller uses",
        )?;
        let incarnation = query.get(
            QUERY_INCARNATION,
            "16 hex digits: the incarnation that the caller expects",
        )?;
        let boot = query
            .get(QUERY_BOOT, "a number: how often the directory was opened")?
            .unwrap_or(0);
        let directory = incarnation.map(|incarnation| Directory { incarnation, boot });
        let mut node = node.for_caller(generation, directory);
        if let Some(1..) = query.get::<u8>(QUERY_BACKUP, "1 for a put of a backup")? {
            node = node.for_backups();
        }
        let is_background = query.get::<u8>(QUERY_BACKGROUND, "1 for a request that can wait")?;
        Ok(Self(match is_background {
            Some(1..) => node.in_background(),
            _ => node,
        }))
    }
}

/// Returns the CRC-32C header, if it is present.
pub fn crc(headers: &HeaderMap) -> Result<Option<Crc32c>, Failure> {
    let parse = |value: &http::HeaderValue| value.to_str().ok().and_then(|text| text.parse().ok());
    match headers.get(HEADER_CRC).map(parse) {
        Some(None) => Err(Failure::bad("X-KVFS-Crc32c must be 8 lowercase hex digits")),
        given => Ok(given.flatten()),
    }
}

/// Reads the body of a request. Its share of the write budget is reserved before the first byte is
/// read.
///
/// The request must contain its length (else 411), which can be `limit` at most (else 413). The
/// body must arrive fast enough (else 408).
pub async fn body(node: &Node, request: Request, limit: u64) -> Result<(Bytes, Share), Failure> {
    let announced = request
        .headers()
        .get(header::CONTENT_LENGTH)
        .and_then(|value| value.to_str().ok());
    let Some(length) = announced.and_then(|text| text.parse::<u64>().ok()) else {
        return Err(Failure::Request(
            StatusCode::LENGTH_REQUIRED,
            "a Content-Length is needed here".into(),
        ));
    };

    if length > limit {
        let text = format!("the body has {length} bytes, at most {limit} are accepted here");
        return Err(Failure::Request(StatusCode::PAYLOAD_TOO_LARGE, text));
    }

    match node.reserve(length) {
        Ok(share) => Ok((collect(request.into_body(), length as usize).await?, share)),
        Err(busy) => {
            // Read the rest of the body first, because a caller that is still sending would miss
            // the response.
            discard(request.into_body()).await;
            Err(busy.into())
        }
    }
}

async fn collect(mut body: Body, length: usize) -> Result<Bytes, Failure> {
    let mut whole = None;
    while let Some(data) = next(&mut body).await? {
        if data.len() == length {
            return Ok(data);
        }
        let whole = whole.get_or_insert_with(|| Gathered::new(length));
        whole.push(&data);
    }
    Ok(whole.map(Gathered::finish).unwrap_or_default())
}

async fn discard(mut body: Body) {
    while let Ok(Some(_)) = next(&mut body).await {}
}

fn interrupted(error: axum::Error) -> Failure {
    match error.into_inner().downcast::<OtherBody>() {
        Ok(other) => Failure::Request(StatusCode::UNAUTHORIZED, other.to_string()),
        Err(error) => Failure::bad(format!("the body ended early: {error}")),
    }
}

/// Returns the next bytes of a body. Skips empty frames and trailers.
async fn next(body: &mut Body) -> Result<Option<Bytes>, Failure> {
    loop {
        let frame = match tokio::time::timeout(CHUNK_TIMEOUT, body.frame()).await {
            Err(_) => {
                return Err(Failure::Request(
                    StatusCode::REQUEST_TIMEOUT,
                    "the body stopped arriving".into(),
                ));
            }
            Ok(None) => return Ok(None),
            Ok(Some(Err(error))) => return Err(interrupted(error)),
            Ok(Some(Ok(frame))) => frame,
        };
        match frame.into_data() {
            Ok(data) if !data.is_empty() => return Ok(Some(data)),
            _ => {}
        }
    }
}
