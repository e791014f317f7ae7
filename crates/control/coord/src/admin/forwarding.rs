//! Passes requests of the admin API on to the coordinators, without decoding them.
//!
//! Only declared endpoints are forwarded. The caller's headers are dropped, because the forwarding
//! client authenticates with the gateway's own credentials.

use admin_api::endpoints::{self, BACKUP, MEMBERS, Route, ServedBy};
use axum::body::Bytes;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bootstrap::admin_router::{AdminRouter, Routes, render};
use client::admin::{Backup, HttpAdmin};
use futures_util::stream;

use super::routing::render_backup;

/// Returns the routes of all endpoints that coordinators serve, without authentication.
pub(crate) fn router(admin: HttpAdmin) -> AdminRouter {
    // These two endpoints need their own handlers. Neither must wait for a leader, and a backup
    // must be streamed because it does not fit into memory.
    let special = [BACKUP.route.name, MEMBERS.route.name];
    let mut routes = Routes::<HttpAdmin>::default()
        .raw(&BACKUP.route, backup)
        .serve(
            &MEMBERS,
            |admin, _, _| async move { admin.coordinators().await },
        );

    for &route in endpoints::ALL {
        if route.by != ServedBy::Gateway && !special.contains(&route.name) {
            routes = routes.raw(route, move |admin, query, body| {
                forward(route, admin, query, body)
            });
        }
    }
    routes.bind(move |_| admin.clone())
}

async fn forward(route: &Route, admin: HttpAdmin, query: String, body: Bytes) -> Response {
    match admin.forward(route, &query, body).await {
        Ok(json) => ([(header::CONTENT_TYPE, "application/json")], json).into_response(),
        Err(error) => render::<()>(Err(error)),
    }
}

async fn backup(admin: HttpAdmin, _: String, _: Bytes) -> Response {
    let segments = |backup| {
        stream::try_unfold(backup, |mut backup: Backup| async move {
            Ok(backup.next().await?.map(|segment| (segment, backup)))
        })
    };
    render_backup(admin.backup().await.map(segments))
}
