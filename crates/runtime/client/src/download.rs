//! A response whose body is read piece by piece, so that it need not fit into memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ::http::{HeaderMap, Response, StatusCode, header};
use api::pages::Gathered;
use bytes::Bytes;
use http_body::Body;
use http_body_util::BodyExt;
use hyper::body::Incoming;

use crate::request::{HttpError, HttpRequest, causes};

/// A response that is being downloaded.
#[derive(Debug)]
pub struct Download {
    /// Status of the response.
    pub status: StatusCode,
    /// Headers of the response.
    pub headers: HeaderMap,
    body: Incoming,
    address: String,
    timeout: Duration,
    pieces_received: Option<Arc<AtomicU64>>,
}

impl Download {
    pub(crate) fn new(response: Response<Incoming>, address: &str, request: &HttpRequest) -> Self {
        let (head, body) = response.into_parts();
        let download = Self {
            status: head.status,
            headers: head.headers,
            body,
            address: address.into(),
            timeout: request.timeout,
            pieces_received: request.pieces_received.clone(),
        };
        download.count_piece();
        download
    }

    /// Returns the length of the body, if the response announces it.
    pub fn length(&self) -> Option<u64> {
        let value = self.headers.get(header::CONTENT_LENGTH)?;
        value.to_str().ok()?.parse().ok()
    }

    /// Returns the next bytes, or `None` at the end. Fails if the connection breaks, or if no bytes
    /// arrive for the timeout.
    pub async fn next(&mut self) -> Result<Option<Bytes>, HttpError> {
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
