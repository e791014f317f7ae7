//! The routes of backups: a stream of the metadata, and the state of the scheduled backups.

use api::endpoints::requests::{Force, Nothing};
use api::meta_admin::{BackupStream, HoldAudit};
use api::{AdminError, endpoints};
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::stream;

use super::routing::{Outcome, Routes, Shared, render};

/// Adds the routes.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .raw(&endpoints::BACKUP.route, backup)
        .raw(&endpoints::BACKUP_HISTORY.route, history)
        .serve(&endpoints::STATE_HASH, |admin, _, _| async move {
            admin.state_hash().await
        })
        .serve(
            &endpoints::HOLD,
            |admin, _, _| async move { admin.hold().await },
        )
        .serve(&endpoints::AUDIT_HOLD, |admin, _, _| async move {
            admin.audit_hold().await
        })
        .serve(&endpoints::RELEASE_HOLD, release_hold)
}

async fn backup(State(admin): State<Shared>) -> Response {
    let stream = match admin.backup().await {
        Ok(stream) => stream,
        Err(error) => return render::<()>(Err(error)),
    };

    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (
            header::CONTENT_DISPOSITION,
            "attachment; filename=\"kvfs-meta-snapshot.kvfs\"",
        ),
    ];
    (
        headers,
        Body::from_stream(stream::try_unfold(stream, piece)),
    )
        .into_response()
}

async fn piece(
    mut stream: Box<dyn BackupStream>,
) -> Result<Option<(Bytes, Box<dyn BackupStream>)>, AdminError> {
    let next = stream
        .next()
        .await
        .inspect_err(|error| tracing::warn!(%error, "a backup broke off"))?;
    Ok(next.map(|bytes| (bytes, stream)))
}

async fn release_hold(admin: Shared, Force { force }: Force, _: Nothing) -> Outcome<HoldAudit> {
    match force.as_str() {
        "" | "0" => admin.release_hold(false).await,
        "1" => admin.release_hold(true).await,
        _ => Err(AdminError::Invalid("force must be 0 or 1".into())),
    }
}

/// Without any backups, the response has only one field, as in the Go version.
async fn history(State(admin): State<Shared>) -> Response {
    match admin.backup_history().await {
        Ok(history) if !history.enabled && history.on_nodes.is_none() => {
            render(Ok(serde_json::json!({ "enabled": false })))
        }
        history => render(history),
    }
}
