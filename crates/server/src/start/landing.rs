//! Handles `GET /` on a server's optional second address (`KVFS_UI_ADDR`).
//!
//! Some programs poll that port with `GET /` until they get a page. The S3 API would refuse these
//! requests.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use bootstrap::respond::{Respond, Service};
use futures_util::future::BoxFuture;

use crate::process::Process;

const PAGE: &str = "<!doctype html><html lang=en><title>kvfs</title>\
    <meta http-equiv=refresh content=0;url=/ui/><a href=/ui/>Open the console</a></html>\n";

/// Sends visitors to the console, and all other requests to `rest`.
pub struct Landing {
    pub process: Arc<Process>,
    pub rest: Service,
}

impl Respond for Landing {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        let is_visit = [Method::GET, Method::HEAD].contains(request.method())
            && request.uri().path() == "/"
            && request.uri().query().is_none()
            && !request.headers().contains_key(header::AUTHORIZATION);
        if !is_visit {
            return self.rest.respond(request);
        }
        let response = if self.process.ready.initialized() {
            Html(PAGE).into_response()
        } else {
            (StatusCode::SERVICE_UNAVAILABLE, "the server is starting\n").into_response()
        };
        Box::pin(std::future::ready(response))
    }
}
