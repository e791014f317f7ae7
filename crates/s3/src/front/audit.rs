//! The audit log: one line of JSON for each request.
//!
//! A line is written when the response has ended, so it contains the bytes that were really sent.
//! Its place in the queue is reserved before the request is carried out. So a store that must not
//! do anything without a record can refuse the request, instead of finding out too late.
//!
//! Queries are left out, because they can contain signatures.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use api::Clock;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::ConnectInfo;
use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::response::Response;
use domain::timestamp::rfc3339;
use http_body::{Frame, SizeHint};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::mpsc::{OwnedPermit, Sender};

use super::Front;
use crate::wire::address::{Address, parse_source};
use crate::wire::error::{Code, Result, S3Error};
use crate::wire::operation::Operation;
use crate::wire::query;

/// Where the lines go.
#[derive(Clone, Debug)]
pub struct Audit {
    /// Takes the lines, without a line break.
    pub lines: Sender<String>,
    /// Whether the last attempt to write lines has failed.
    pub is_failing: Arc<AtomicBool>,
    /// Whether to refuse requests whose lines cannot be written. Otherwise, the lines are lost.
    pub is_required: bool,
}

/// What was found out about a request while it was answered.
#[derive(Default)]
pub(super) struct Seen {
    pub operation: OnceLock<Operation>,
    /// The user, and how the request was signed.
    pub caller: OnceLock<(String, &'static str)>,
    /// The key of a form, which is not in the path.
    pub form_key: OnceLock<String>,
    /// The keys of DeleteObjects.
    pub keys: Mutex<Vec<NamedKey>>,
}

/// One of several keys of a request.
#[derive(Serialize)]
pub(super) struct NamedKey {
    pub key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// A line of the log.
#[derive(Serialize)]
struct Line {
    time: String,
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    /// Empty for anonymous callers.
    user: String,
    /// `header`, `url`, `old url` or `form`. Empty for anonymous callers.
    signature: &'static str,
    operation: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    bucket: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    /// The keys that DeleteObjects has tried to delete, without those that the caller may not.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keys: Vec<NamedKey>,
    /// The source of a copy: `bucket/key`.
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source_version: Option<String>,
    status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'static str>,
    bytes_in: u64,
    bytes_out: u64,
    ms: u64,
    user_agent: String,
}

/// The place of a request in the log.
pub(super) struct LogSlot {
    permit: OwnedPermit<String>,
    clock: Arc<dyn Clock>,
    begun: Duration,
}

/// Reserves a line for a request. Returns `None` if there is no log, or no room in it.
pub(super) fn reserve(front: &Front) -> Result<Option<LogSlot>> {
    let Some(audit) = &front.audit else {
        return Ok(None);
    };
    let is_stopped = audit.is_required && audit.is_failing.load(Ordering::Relaxed);
    match audit.lines.clone().try_reserve_owned() {
        Ok(permit) if !is_stopped => Ok(Some(LogSlot {
            permit,
            clock: front.clock.clone(),
            begun: front.clock.monotonic(),
        })),
        _ if audit.is_required => Err(S3Error::new(
            Code::ServiceUnavailable,
            "The audit log cannot be written. Nothing is done without a record.",
        )),
        _ => {
            tracing::warn!("the audit log cannot be written, a line was lost");
            Ok(None)
        }
    }
}

impl LogSlot {
    /// Writes the line when the body of `response` has ended.
    pub fn follow(
        self,
        front: &Front,
        parts: &Parts,
        id: &str,
        seen: &Seen,
        error: Option<Code>,
        response: Response,
    ) -> Response {
        let text = |name: &str| {
            let value = parts.headers.get(name).map(|value| value.as_bytes());
            String::from_utf8_lossy(value.unwrap_or_default()).into_owned()
        };
        let domain = front.settings.domain.as_deref();
        let address = Address::parse(parts.uri.path(), &text("host"), domain);
        let (bucket, key) = match address.unwrap_or(Address::Service) {
            Address::Service => (None, None),
            Address::Bucket(bucket) => (Some(bucket), None),
            Address::Object(bucket, key) => (Some(bucket), Some(key)),
        };
        let mut pairs = query::pairs(parts.uri.query().unwrap_or_default());
        let version = pairs.find(|(name, _)| name == b"versionId");
        let source = text("x-amz-copy-source");
        let source = parse_source(&source).ok();
        let peer = parts.extensions.get::<ConnectInfo<SocketAddr>>();
        let (user, signature) = seen.caller.get().cloned().unwrap_or_default();
        let line = Line {
            time: rfc3339(front.clock.wall_ms()),
            id: id.to_string(),
            address: peer.map(|peer| peer.0.ip().to_string()),
            user,
            signature,
            operation: seen
                .operation
                .get()
                .map_or("", |operation| operation.name()),
            bucket: bucket.map(|bucket| bucket.to_string()),
            key: seen
                .form_key
                .get()
                .cloned()
                .or(key.map(|key| key.to_string())),
            keys: std::mem::take(&mut seen.keys.lock()),
            source: source.as_ref().map(|(name, _)| name.to_string()),
            source_version: source.and_then(|(_, version)| version.map(String::from)),
            version: version.map(|(_, id)| String::from_utf8_lossy(&id).into_owned()),
            status: response.status().as_u16(),
            error: error.map(Code::name),
            bytes_in: length(&parts.headers),
            bytes_out: 0,
            ms: 0,
            user_agent: text("user-agent"),
        };
        let entry = Entry(Some((self, line)));
        response.map(|body| Body::new(Counted { body, entry }))
    }
}

/// Returns the length of the content of a request, without the framing of its chunks.
fn length(headers: &HeaderMap) -> u64 {
    let decoded = headers.get("x-amz-decoded-content-length");
    let length = decoded.or_else(|| headers.get("content-length"));
    let length = length.and_then(|value| value.to_str().ok()?.parse().ok());
    length.unwrap_or(0)
}

/// Writes its line when it is dropped.
struct Entry(Option<(LogSlot, Line)>);

impl Drop for Entry {
    fn drop(&mut self) {
        let Some((place, mut line)) = self.0.take() else {
            return;
        };
        let took = place.clock.monotonic().saturating_sub(place.begun);
        line.ms = took.as_millis() as u64;
        match serde_json::to_string(&line) {
            Ok(line) => drop(place.permit.send(line)),
            Err(error) => tracing::error!(%error, "a line of the audit log cannot be encoded"),
        }
    }
}

/// The body of a response, whose bytes are counted.
struct Counted {
    body: Body,
    entry: Entry,
}

impl HttpBody for Counted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<std::result::Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        if let (Poll::Ready(Some(Ok(frame))), Some((_, line))) = (&polled, &mut self.entry.0) {
            line.bytes_out += frame.data_ref().map_or(0, |bytes| bytes.len() as u64);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
