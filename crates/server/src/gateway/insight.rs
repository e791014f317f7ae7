//! The endpoints that answer a person's questions: who has access, why a request has failed, and
//! what is set up badly. They combine the knowledge of the coordinators and of all gateways.

mod buckets;
mod doctor;
mod keys;
mod local;
mod requests;

use std::sync::Arc;
use std::time::Duration;

use api::AdminError;
use api::endpoints::requests::Nothing;
use api::endpoints::{self, Endpoint};
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::middleware::from_fn_with_state;
use axum::routing::{MethodFilter, MethodRouter, on};
use bootstrap::Secret;
use client::HttpAdmin;
use futures_util::future::join_all;
use s3::front::{AdminCaller, Front};
use s3::wire::error::S3Error;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::local::{Local, OtherServers, Topic};
pub use self::requests::record_authors;
use super::admin::admin_only;
use crate::config::{GatewayConfig, MetricsAccess};
use crate::routing::paths::PathRouter;

/// The time in which another server must respond.
const PEER_WITHIN: Duration = Duration::from_secs(3);

type Outcome<T> = Result<T, AdminError>;

/// What the endpoints use.
pub struct Insight {
    pub front: Front,
    pub local: Arc<Local>,
    /// `None` for the separate roles.
    pub others: Option<Arc<dyn OtherServers>>,
    /// Reaches the coordinators with the admin token. A handler must check its caller first.
    pub admin: HttpAdmin,
    pub metrics: MetricsAccess,
    pub settings: GatewayConfig,
}

impl Insight {
    /// Adds the endpoints, before all other paths.
    pub fn add_to(self, front: PathRouter, token: Secret) -> PathRouter {
        let all = [
            serve(&endpoints::CALLER, keys::caller),
            serve(&endpoints::ALL_KEYS, keys::list),
            serve(&endpoints::SWITCH_USER_KEY, keys::switch),
            serve(&endpoints::SCRAPE, keys::scrape),
            serve(&endpoints::BUCKETS, buckets::list),
            serve(&endpoints::SUMMARY, buckets::summary),
            serve(&endpoints::TRACE, requests::trace),
            serve(&endpoints::WHY, requests::why),
            serve(&endpoints::CLUSTER_TRAFFIC, requests::traffic),
            serve(&endpoints::DOCTOR, doctor::findings),
        ];
        let paths = all.each_ref().map(|it| it.0);
        let router = all
            .into_iter()
            .fold(Router::new(), |router, (path, it)| router.route(path, it));
        let router = router
            .with_state(Arc::new(self))
            .layer(from_fn_with_state(token, admin_only));
        paths
            .into_iter()
            .fold(front, |front, path| front.with_first(path, router.clone()))
    }

    /// Asks each server. Returns the responses by name, and the servers that gave none.
    async fn ask_all<T: DeserializeOwned>(
        &self,
        topic: impl Fn(&str) -> Topic,
    ) -> (Vec<(String, T)>, Vec<String>) {
        let (own, names) = self
            .others
            .as_ref()
            .map(|it| it.names())
            .unwrap_or_default();
        let ask = |name: String| {
            let topic = topic(&name);
            async move {
                let asked =
                    tokio::time::timeout(PEER_WITHIN, self.others.as_ref()?.ask(&name, topic));
                // The caller reports the server as unreachable, and the status says why.
                asked.await.ok()?.ok()
            }
        };
        let values = join_all(names.iter().cloned().map(ask)).await;
        let here = Some(self.local.answer(&topic(&own)));

        let mut responses = Vec::new();
        let mut unreachable = Vec::new();
        for (name, value) in [(own, here)]
            .into_iter()
            .chain(names.into_iter().zip(values))
        {
            match value.and_then(|it| serde_json::from_value(it).ok()) {
                Some(response) => responses.push((name, response)),
                None => unreachable.push(name),
            }
        }
        (responses, unreachable)
    }
}

/// Returns the path of an endpoint, and a route to a function of its caller and its query.
fn serve<Q, R, F>(
    endpoint: &Endpoint<Q, Nothing, R>,
    handler: fn(Arc<Insight>, AdminCaller, Q) -> F,
) -> (&'static str, MethodRouter<Arc<Insight>>)
where
    Q: DeserializeOwned + Send + 'static,
    R: Serialize + 'static,
    F: Future<Output = Outcome<R>> + Send + 'static,
{
    let typed = move |State(insight): State<Arc<Insight>>, mut parts: Parts| async move {
        let who = parts.extensions.remove::<AdminCaller>();
        let who = who.unwrap_or_else(|| AdminCaller::with_token(&insight.front, &parts));
        let query = serde_urlencoded::from_str(parts.uri.query().unwrap_or_default());
        coord::render(match query {
            Ok(query) => handler(insight, who, query).await,
            Err(error) => Err(AdminError::Invalid(format!("invalid query: {error}"))),
        })
    };
    let method = MethodFilter::try_from(endpoint.route.method.clone()).expect("a standard method");
    (endpoint.route.path, on(method, typed))
}

fn failed(error: S3Error) -> AdminError {
    let message = error.message.into_owned();
    match error.code.status() {
        StatusCode::NOT_FOUND => AdminError::NotFound(message),
        StatusCode::FORBIDDEN => AdminError::Refused(message),
        status if status.is_client_error() => AdminError::Invalid(message),
        _ => AdminError::Unavailable(message),
    }
}
