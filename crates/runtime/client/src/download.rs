//! A response whose body is read piece by piece, so that it need not fit into memory.
//!
//! A proxy can change a body and adapt its `Content-Length`, for example when it decompresses an
//! object with `Content-Encoding: gzip`. So kvfs repeats the length in a header of its own if the
//! request [asks for the stored bytes](Download::ask_for_stored_bytes), and the download then fails
//! if it has another length.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ::http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use api::headers::{CONTENT_LENGTH_COPY, WANT_LENGTH};
use bytes::Bytes;
use http_body::Body;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use platform::pages::Gathered;

use crate::request::{HttpError, HttpRequest, causes};

/// A response that is being downloaded.
#[derive(Debug)]
pub struct Download {
    /// Status of the response.
    pub status: StatusCode,
    /// Headers of the response.
    pub headers: HeaderMap,
    body: Incoming,
    /// The bytes that [`Self::peek`] has taken from the body.
    peeked: Option<Bytes>,
    address: String,
    timeout: Duration,
    pieces_received: Option<Arc<AtomicU64>>,
    /// Whether the body must be an object's bytes as the store has sent them.
    is_exact: bool,
    /// The length of the body at the store, if it is known.
    stored_length: Option<u64>,
    received: u64,
}

impl Download {
    /// Adds the headers with which a GET of an object yields the stored bytes, or fails.
    pub fn ask_for_stored_bytes(headers: &mut HeaderMap) {
        // Without this header, Caddy and other proxies in Go decompress the response.
        let identity = HeaderValue::from_static("identity");
        headers.insert(header::ACCEPT_ENCODING, identity);
        headers.insert(WANT_LENGTH, HeaderValue::from_static("true"));
    }

    pub(crate) fn new(response: Response<Incoming>, address: &str, request: &HttpRequest) -> Self {
        let (head, body) = response.into_parts();
        let is_exact = request.method == Method::GET
            && head.status.is_success()
            && request.headers.contains_key(WANT_LENGTH);
        let copy = is_exact.then(|| head.headers.get(CONTENT_LENGTH_COPY));
        let download = Self {
            is_exact,
            stored_length: copy.flatten().and_then(number),
            received: 0,
            status: head.status,
            headers: head.headers,
            body,
            peeked: None,
            address: address.into(),
            timeout: request.timeout,
            pieces_received: request.pieces_received.clone(),
        };
        download.count_piece();
        download
    }

    /// Returns the length of the body, if the response announces it.
    pub fn length(&self) -> Option<u64> {
        number(self.headers.get(header::CONTENT_LENGTH)?)
    }

    /// Expects the size that a listing has shown, unless the object has been replaced since then.
    /// This protects a download through a proxy that drops the repeated length.
    pub fn expect_listed(&mut self, etag: &str, bytes: u64) {
        let found = bare_etag(self.etag());
        if !etag.is_empty() && found == etag {
            self.stored_length.get_or_insert(bytes);
        }
    }

    /// Returns the next bytes, or `None` at the end. Fails if the connection breaks, or if no bytes
    /// arrive for the timeout. Fails with [`HttpError::Invalid`] if the request has asked for the
    /// stored bytes, and a proxy has changed them.
    pub async fn next(&mut self) -> Result<Option<Bytes>, HttpError> {
        let piece = self.receive().await?;
        if self.is_exact {
            self.received += piece.as_ref().map_or(0, |piece| piece.len() as u64);
            self.check_unchanged(piece.is_none())?;
        }
        Ok(piece)
    }

    /// Returns the first bytes of the body, and leaves them for [`Self::next`]. They are empty only
    /// if the body is.
    pub(crate) async fn peek(&mut self) -> Result<&[u8], HttpError> {
        self.peeked = self.receive().await?;
        Ok(self.peeked.as_deref().unwrap_or_default())
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    async fn receive(&mut self) -> Result<Option<Bytes>, HttpError> {
        if self.peeked.is_some() {
            return Ok(self.peeked.take());
        }
        loop {
            let frame = tokio::time::timeout(self.timeout, self.body.frame()).await;
            let silent = |_| HttpError::Silent {
                address: self.address.clone(),
                waited: self.timeout,
            };
            match frame.map_err(silent)? {
                None => return Ok(None),
                Some(Err(error)) => {
                    return Err(HttpError::Broken {
                        address: self.address.clone(),
                        reason: causes(&error),
                    });
                }
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) if !data.is_empty() => {
                        self.count_piece();
                        return Ok(Some(data));
                    }
                    _ => {}
                },
            }
        }
    }

    /// Returns the whole body. Fails like [`Self::next`], or if it has more than `limit` bytes.
    pub async fn bytes(&mut self, limit: usize) -> Result<Bytes, HttpError> {
        let announced = usize::try_from(self.body.size_hint().lower()).unwrap_or(usize::MAX);
        if announced > limit {
            return Err(self.too_long(limit));
        }

        let mut whole: Option<Gathered> = None;
        while let Some(data) = self.next().await? {
            if whole.as_ref().map_or(0, Gathered::len) + data.len() > limit {
                return Err(self.too_long(limit));
            }
            if whole.is_none() && self.body.is_end_stream() {
                return Ok(data); // The body is complete, so it need not be copied.
            }
            whole
                .get_or_insert_with(|| Gathered::new(announced))
                .push(&data);
        }
        Ok(whole.map(Gathered::finish).unwrap_or_default())
    }

    /// Returns at most `limit` bytes of the body, for an error message.
    pub async fn text(mut self, limit: usize) -> Vec<u8> {
        let mut text = Vec::new();
        while let Ok(Some(piece)) = self.next().await {
            text.extend_from_slice(&piece[..piece.len().min(limit - text.len())]);
            if text.len() == limit {
                break;
            }
        }
        text
    }

    fn check_unchanged(&self, has_ended: bool) -> Result<(), HttpError> {
        let length = self.length().or(has_ended.then_some(self.received));
        let evidence = match self.stored_length {
            Some(stored) if self.received > stored || length.is_some_and(|own| own != stored) => {
                format!("it does not have the {stored} bytes that the store has sent")
            }
            // kvfs sends only strong ETags, and a proxy weakens the ETag of a body that it changes.
            None if self.etag().starts_with("W/") => "its ETag is marked as weak".into(),
            _ => return Ok(()),
        };
        Err(HttpError::Invalid {
            address: self.address.clone(),
            reason: format!(
                "a proxy has changed the download: {evidence}. Configure the proxy not to \
                 compress, decompress or rewrite responses"
            ),
        })
    }

    pub(crate) fn etag(&self) -> &str {
        let etag = self.headers.get(header::ETAG);
        etag.and_then(|etag| etag.to_str().ok()).unwrap_or_default()
    }

    fn count_piece(&self) {
        if let Some(pieces) = &self.pieces_received {
            pieces.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn too_long(&self, limit: usize) -> HttpError {
        HttpError::Invalid {
            address: self.address.clone(),
            reason: format!("the reply is longer than {limit} bytes"),
        }
    }
}

/// Returns an ETag without its quotes, and without the mark with which a proxy has weakened it.
pub fn bare_etag(etag: &str) -> &str {
    etag.trim_start_matches("W/").trim_matches('"')
}

fn number(value: &HeaderValue) -> Option<u64> {
    value.to_str().ok()?.parse().ok()
}
