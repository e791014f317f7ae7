//! The types and helpers that the handlers of a coordinator share.

use admin_api::AdminError;
use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bootstrap::admin_router::{self, render};
use futures_util::{Stream, TryStreamExt};

use crate::service::Coordinator;

/// The result of a handler.
pub(super) type Outcome<T> = Result<T, AdminError>;

pub(super) type Routes = admin_router::Routes<Coordinator>;

/// Returns the response that streams a backup.
pub(super) fn render_backup(
    backup: Outcome<impl Stream<Item = Outcome<Bytes>> + Send + 'static>,
) -> Response {
    let segments = match backup {
        Ok(segments) => segments.inspect_err(|error| {
            tracing::warn!(%error,
                "the download of a metadata backup was interrupted, so the client has no complete \
                 backup")
        }),
        Err(error) => return render::<()>(Err(error)),
    };
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (
            header::CONTENT_DISPOSITION,
            "attachment; filename=\"kvfs-meta-snapshot.kvfs\"",
        ),
    ];
    (headers, Body::from_stream(segments)).into_response()
}

/// Returns a parameter, or an error if it is empty.
pub(super) fn required<'a>(name: &str, value: &'a str) -> Outcome<&'a str> {
    if value.is_empty() {
        return Err(AdminError::Invalid(format!("missing {name}")));
    }
    Ok(value)
}
