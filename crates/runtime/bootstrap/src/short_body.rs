//! Reads a request body that has a maximum length into memory.

use axum::body::Body;
use bytes::Bytes;
use futures_util::TryStreamExt;

/// Returns the whole body, or `None` if it is incomplete or longer than `max_bytes`. A body that
/// announces a greater length is refused unread, so that its client gets no `100 Continue`.
pub async fn read(body: Body, max_bytes: usize) -> Option<Bytes> {
    if http_body::Body::size_hint(&body).lower() > max_bytes as u64 {
        return None;
    }
    let mut all = Vec::new();
    let mut frames = body.into_data_stream();
    while let Some(frame) = frames.try_next().await.ok()? {
        if all.len() + frame.len() > max_bytes {
            return None;
        }
        all.extend_from_slice(&frame);
    }
    Some(all.into())
}
