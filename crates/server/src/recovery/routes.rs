//! Serves the routes of [`admin_api::recovery::restore`]. They work from the beginning of a start,
//! and never pass through the gateway, which would accept an access key in place of the admin
//! token.

use std::sync::Arc;

use admin::{Routine, Subject};
use admin_api::AdminError;
use admin_api::endpoints::Route;
use admin_api::recovery::restore::{
    CHALLENGE, DESCRIBE, RESTORE, RESUME, RestoreOptions, RestoreRequest, Resume, UPLOAD,
};
use api::routes::CallerName;
use axum::Router;
use axum::body::Bytes;
use axum::response::Response;
use bootstrap::admin_router::{Routes, render};
use client::backups::StoreClient;
use domain::feed::sites::RollbackChoice;
use platform::workers::blocking;
use recovery::command::resume::end_pause;
use recovery::running::Jobs;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::process::routing::paths::PathRouter;
use crate::recovery::host::LocalServer;
use crate::recovery::next_metadata;

/// What the handlers of these routes work with.
#[derive(Clone)]
struct SharedService {
    host: Arc<LocalServer>,
    jobs: Arc<Jobs>,
}

/// Adds the routes to the router of the S3 port. `with_audit_log` adds the audit log to a router.
/// The ports must already be bound, because this also removes the files of an interrupted job.
pub fn add(
    router: PathRouter,
    host: &Arc<LocalServer>,
    jobs: &Arc<Jobs>,
    with_audit_log: &dyn Fn(Router) -> Router,
) -> PathRouter {
    let routes = Routes::<SharedService>::default()
        .raw(&CHALLENGE, |restore: SharedService, _, _| async move {
            let host = &restore.host;
            let challenge = host
                .identity
                .secret_proofs
                .challenge(&*host.setup.environment.entropy);
            respond(Ok(challenge), None)
        })
        .raw(
            &RESUME,
            |restore: SharedService, _, body: Bytes| async move {
                let leader = StoreClient(restore.host.leader.admin());
                let subject = parse::<Resume>(&body).ok().map(subject_of_resume);
                let resumed = async { end_pause(&leader, parse(&body)?).await }.await;
                respond(resumed, subject)
            },
        );
    let routes = add_route_with_secret_proof(routes, &DESCRIBE, |restore, body| async move {
        let options: RestoreOptions = parse(&body)?;
        let situation = restore.jobs.describe(&options).await;
        Ok(respond(situation, None))
    });
    let routes = add_route_with_secret_proof(routes, &RESTORE, |restore, body| async move {
        let request: RestoreRequest = parse(&body)?;
        let subject = restore.jobs.audit_subject(&request);
        Ok(respond(restore.jobs.restore(request).await, subject))
    });
    let routes = add_route_with_secret_proof(routes, &UPLOAD, |restore, body| async move {
        let ((job, offset), bytes) = admin_api::recovery::offsite::decode::<(String, u64)>(&body)?;
        Ok(respond(
            restore.jobs.upload(&job, offset, bytes).await,
            None,
        ))
    });

    jobs.remove_leftovers();
    blocking(|| next_metadata::remove_staged(&host.identity.data_dir));

    let paths = routes.paths();
    let restore = SharedService {
        host: host.clone(),
        jobs: jobs.clone(),
    };
    let restore_router = routes
        .bind(move |_| restore.clone())
        .guard((&host.identity.keys.admin).into());
    let restore_router = with_audit_log(restore_router);
    let add = |router: PathRouter, path| router.with(path, restore_router.clone());
    paths.into_iter().fold(router, add)
}

/// Serves a route whose handler runs only for a request that proves the cluster secret.
fn add_route_with_secret_proof<F>(
    routes: Routes<SharedService>,
    route: &'static Route,
    handler: fn(SharedService, Bytes) -> F,
) -> Routes<SharedService>
where
    F: Future<Output = Result<Response, AdminError>> + Send + 'static,
{
    routes.raw(
        route,
        move |restore: SharedService, query: String, body: Bytes| async move {
            if let Err(error) = restore
                .host
                .identity
                .secret_proofs
                .verify(route, &query, &body)
            {
                return respond::<()>(Err(error), None);
            }
            let handled = handler(restore, body).await;
            handled.unwrap_or_else(|error| respond::<()>(Err(error), None))
        },
    )
}

/// Returns a response with its entry for the audit log. `subject` says what the request changes.
/// A request without one only prepares or follows a restore, and is recorded only if it fails.
fn respond<T: Serialize>(result: Result<T, AdminError>, subject: Option<String>) -> Response {
    let is_ok = result.is_ok();
    let mut response = render(result);
    let extensions = response.extensions_mut();
    extensions.insert(CallerName::admin_token());
    if let Some(subject) = subject {
        extensions.insert(Subject(subject));
    } else if is_ok {
        extensions.insert(Routine);
    }
    response
}

fn subject_of_resume(request: Resume) -> String {
    let choice = match request.choice {
        Some(RollbackChoice::Keep) => ", keep-rollback",
        Some(_) => ", catch-up",
        None => "",
    };
    let force = if request.force { ", force" } else { "" };
    format!("resume{choice}{force}")
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, AdminError> {
    serde_json::from_slice(body)
        .map_err(|error| AdminError::Invalid(format!("invalid request: {error}")))
}
