//! A router that is set after the process has started to listen.

use std::sync::{Arc, OnceLock};

use api::pass::{PassKind, Progress};
use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bootstrap::header_case::spell_like_aws;
use bootstrap::respond::{Respond, Service};
use futures_util::future::BoxFuture;
use s3::service::is_for_bucket;
use s3_wire::xml::XmlWriter;

/// A placeholder that responds with 503 until the real router is set, and then forwards requests to
/// it.
#[derive(Clone)]
pub struct DeferredRouter {
    router: Arc<OnceLock<Service>>,
    why: Arc<dyn Fn() -> String + Send + Sync>,
    progress: Arc<dyn Fn() -> Option<Progress> + Send + Sync>,
}

impl DeferredRouter {
    /// Creates the router. Until it is set, all requests get 503 with the text of `why`.
    pub fn new(why: impl Fn() -> String + Send + Sync + 'static) -> Self {
        Self {
            router: Arc::default(),
            why: Arc::new(why),
            progress: Arc::new(|| None),
        }
    }

    /// Adds the progress of opening a disk to the 503 responses.
    pub fn with_progress(
        self,
        progress: impl Fn() -> Option<Progress> + Send + Sync + 'static,
    ) -> Self {
        Self {
            progress: Arc::new(progress),
            ..self
        }
    }

    /// Creates another unset router that responds with the same reason.
    pub fn twin(&self) -> Self {
        Self {
            router: Arc::default(),
            ..self.clone()
        }
    }

    /// Sets the router.
    pub fn set(&self, router: impl Respond) {
        // Only the first call has an effect.
        self.router.set(router.into_service()).ok();
    }

    /// Returns the router for the listener.
    pub fn router(&self) -> Router {
        self.clone().into_router()
    }
}

impl Respond for DeferredRouter {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        if let Some(router) = self.router.get() {
            return router.respond(request);
        }
        let message = format!("not ready: {}", (self.why)());
        let mut response = if is_for_bucket(&request, None) {
            let error = XmlWriter::document("Error", "", |xml| {
                xml.text("Code", "ServiceUnavailable");
                xml.text("Message", &message);
            });
            let mut response = ([(header::CONTENT_TYPE, "application/xml")], error).into_response();
            spell_like_aws(&mut response);
            response
        } else {
            axum::Json(serde_json::json!({ "error": message })).into_response()
        };
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        let pass =
            (self.progress)().map(|progress| dn::wire::pass_header((PassKind::Listing, progress)));
        Box::pin(std::future::ready((pass, response).into_response()))
    }
}
