//! A response whose body is read piece by piece, so that it need not fit into memory.

use std::time::Duration;

use ::http::StatusCode;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;

use crate::ask::{Ask, HttpError};
use crate::http::Http;

/// A response that is being downloaded.
pub struct Download {
    /// Status of the response.
    pub status: StatusCode,
    body: Incoming,
    address: String,
    timeout: Duration,
}

impl Http {
    /// Sends `ask` once and returns as soon as the head of the response has arrived.
    pub async fn download(&self, address: &str, ask: &Ask) -> Result<Download, HttpError> {
        let (status, body) = self.begin(address, ask).await?;
        Ok(Download {
            status,
            body,
            address: address.to_owned(),
            timeout: ask.timeout,
        })
    }
}

impl Download {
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
                        reason: error.to_string(),
                    });
                }
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) if !data.is_empty() => return Ok(Some(data)),
                    _ => {}
                },
            }
        }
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
}
