//! The audit log of a gateway: one line of JSON for each request, through S3 or the native API.
//!
//! A line is written when the response has ended, so it contains the number of bytes that were
//! really sent. But its slot in the queue is reserved before the request is executed. So a store
//! that requires a record of every request can refuse the request, instead of finding out too late
//! that the log is full.
//!
//! Queries are left out, because they can contain signatures.

mod file;

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::ConnectInfo;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use domain::timestamp::rfc3339;
use http_body::{Frame, SizeHint};
use platform::{Clock, request_id};
use serde::Serialize;
use tokio::sync::mpsc::{OwnedPermit, Sender};
use tracing::Instrument;

pub use file::open;

/// A handle to the audit log.
#[derive(Clone, Debug)]
pub struct Audit {
    /// The queue to the writer of the log. The lines have no line break.
    pub lines: Sender<String>,
    /// Whether the last attempt to write lines has failed.
    pub is_failing: Arc<AtomicBool>,
    /// Whether to refuse requests whose lines cannot be written. Otherwise, the lines are lost.
    pub is_required: bool,
}

/// The audit log is required, but cannot take another line.
#[derive(Debug, thiserror::Error)]
#[error("The audit log cannot be written. Nothing is done without a record.")]
pub struct Unwritable;

/// The fields of an audit line that the handler of the request fills in.
#[derive(Default, Serialize)]
pub struct Action {
    /// The account. Empty for anonymous callers, the native API and lifecycle rules.
    pub user: String,
    /// The user or role within the account: `user/NAME` or `assumed-role/NAME/SESSION`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// The id of the access key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_key: Option<String>,
    /// For IAM and STS, the ARN that the action is about. For an admin request, its method and
    /// path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// The verified sender of a sign-in or an admin request, as in the request log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caller: Option<String>,
    /// What an admin request changes, and how. `photos, off` switches something off for the bucket
    /// `photos`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// How the request was signed: `header`, `url`, `old header`, `old url`, `form` or `native`.
    /// "Old" means Signature Version 2. The field is empty without a valid signature.
    pub signature: &'static str,
    /// The API and its operation, such as `s3.PutObject` or `native.PutObject`.
    pub operation: &'static str,
    /// The bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// The object key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The version that the request names, or else the one that it has read or written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// For a batch delete: the object keys that it has tried to delete, followed by the first few
    /// keys for which permission was denied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<NamedKey>,
    /// The source of a copy: `bucket/key`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The version of the source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_version: Option<String>,
    /// The S3 code of the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<&'static str>,
}

/// One of the objects in a batch delete.
#[derive(Serialize)]
pub struct NamedKey {
    /// The object key.
    pub key: String,
    /// The version that the request names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The S3 error code, if the object was not deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<&'static str>,
}

/// A line of the log.
#[derive(Default, Serialize)]
struct Line {
    time: String,
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    #[serde(flatten)]
    action: Action,
    status: u16,
    bytes_in: u64,
    bytes_out: u64,
    ms: u64,
    user_agent: String,
}

/// The reserved queue slot for the line of one request.
pub struct LogSlot {
    permit: OwnedPermit<String>,
    clock: Arc<dyn Clock>,
    begun: Duration,
}

/// Reserves a slot in the queue for a request's line. Returns `None` if there is no audit log, or
/// if the log is optional and its queue is full.
pub fn reserve(
    audit: Option<&Audit>,
    clock: &Arc<dyn Clock>,
) -> Result<Option<LogSlot>, Unwritable> {
    let Some(audit) = audit else {
        return Ok(None);
    };
    let is_stopped = audit.is_required && audit.is_failing.load(Ordering::Relaxed);
    match audit.lines.clone().try_reserve_owned() {
        Ok(permit) if !is_stopped => Ok(Some(LogSlot {
            permit,
            clock: clock.clone(),
            begun: clock.monotonic(),
        })),
        _ if audit.is_required => Err(Unwritable),
        _ => {
            tracing::warn!(
                "the audit log cannot be written, a line was lost; check the free space and the \
                 permissions of its directory"
            );
            Ok(None)
        }
    }
}

/// Runs a handler in a separate task, so that it always gets to write its audit line. Otherwise a
/// client that disconnects would cancel the handler, although its change is still committed.
pub async fn to_its_end(handler: impl Future<Output = Response> + Send + 'static) -> Response {
    let handler = platform::workers::watched("request", handler);
    let handled = tokio::spawn(request_id::carry(handler).in_current_span()).await;
    handled.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}

impl LogSlot {
    /// Writes the line of a request when the body of `response` has ended.
    pub fn follow(self, request: &Parts, action: Action, response: Response) -> Response {
        let agent = request.headers.get("user-agent");
        let agent = agent.map(|value| value.as_bytes()).unwrap_or_default();
        let peer = request.extensions.get::<ConnectInfo<SocketAddr>>();
        let line = Line {
            address: peer.map(|peer| peer.0.ip().to_string()),
            bytes_in: length(&request.headers),
            user_agent: String::from_utf8_lossy(agent).into_owned(),
            ..self.line(action, response.status())
        };
        let entry = Entry(Some((self, line)));
        response.map(|body| Body::new(Counted { body, entry }))
    }

    /// Writes the line of a change that no client has requested.
    pub fn write(self, action: Action, status: StatusCode) {
        let line = self.line(action, status);
        self.send(line);
    }

    fn line(&self, action: Action, status: StatusCode) -> Line {
        Line {
            time: rfc3339(self.clock.wall_ms()),
            id: request_id::current().as_deref().unwrap_or("-").to_string(),
            action,
            status: status.as_u16(),
            ..Line::default()
        }
    }

    fn send(self, mut line: Line) {
        line.ms = self
            .clock
            .monotonic()
            .saturating_sub(self.begun)
            .as_millis() as u64;
        match serde_json::to_string(&line) {
            Ok(line) => drop(self.permit.send(line)),
            Err(error) => tracing::error!(%error, "a line of the audit log cannot be encoded"),
        }
    }
}

/// Returns the length of the content of a request, without the framing of its chunks.
fn length(headers: &HeaderMap) -> u64 {
    let decoded = headers.get("x-amz-decoded-content-length");
    let length = decoded.or_else(|| headers.get("content-length"));
    let length = length.and_then(|value| value.to_str().ok()?.parse().ok());
    length.unwrap_or(0)
}

/// A pending audit line, which is sent to the log when this value is dropped.
struct Entry(Option<(LogSlot, Line)>);

impl Drop for Entry {
    fn drop(&mut self) {
        if let Some((slot, line)) = self.0.take() {
            slot.send(line);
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
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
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
