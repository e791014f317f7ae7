//! The parts of a gateway that handlers use, and the caller of one request.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use api::broker::Publisher;
use axum::http::request::Parts;
use bootstrap::Secret;
use bootstrap::admin_router::ErrorResponse;
use client::HttpAdmin;
use futures_util::future::join_all;
use iam::oidc::Providers;
use moving::SourceClients;
use objects::Objects;
use s3::service::{AdminCaller, S3Service};
use s3_wire::error::S3Error;
use serde::de::DeserializeOwned;

use crate::local::{Local, OtherServers, Topic};
use crate::named_keys::KeyService;
use crate::steps::{Sender, Steps};

/// Timeout of a request to another server.
const PEER_WITHIN: Duration = Duration::from_secs(3);

pub type Outcome<T> = Result<T, ErrorResponse>;

type UrlOfBucket = Box<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// The parts of a gateway that handlers use.
#[expect(missing_docs)]
pub struct Context {
    pub s3_service: S3Service,
    pub objects: Objects,
    /// The clients for the stores that buckets move from.
    pub sources: Arc<SourceClients>,
    pub providers: Arc<Providers>,
    /// Tests the address and the login of a new broker.
    pub publisher: Arc<dyn Publisher>,
    pub named_keys: KeyService,
    pub local: Arc<Local>,
    /// The other servers. `None` if the gateway runs as a separate process.
    pub others: Option<Arc<dyn OtherServers>>,
    /// Sends admin requests to the coordinators, which keep the metadata. It uses the all-powerful
    /// admin token, so a handler must check its caller first.
    pub admin: HttpAdmin,
    pub steps: Steps,
    pub serves_metrics: bool,
    /// A token that reads only the metrics. `None` if they need no token.
    pub scrape_token: Option<Secret>,
    pub public_url: Option<String>,
    /// The losses that MinIO would survive, if this server has MinIO's command line.
    pub tolerance_of_minio: Option<domain::tolerance::Tolerance>,
    /// Returns the URL of a bucket's website, if this gateway serves websites.
    pub website_url: UrlOfBucket,
}

/// An authorized request.
#[derive(Clone)]
pub struct Call {
    context: Arc<Context>,
    pub who: AdminCaller,
    sender: Sender,
}

impl Call {
    pub fn new(context: Arc<Context>, parts: &Parts) -> Self {
        let holder_of_key = parts.extensions.get::<AdminCaller>().cloned();
        let who =
            holder_of_key.unwrap_or_else(|| AdminCaller::with_token(&context.s3_service, parts));
        Self {
            context,
            who,
            sender: Sender::of(parts),
        }
    }

    /// Returns a client whose requests are authorized and audited as those of this caller.
    pub fn as_caller(&self) -> HttpAdmin {
        self.steps.client_for(&self.sender)
    }
}

impl Deref for Call {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.context
    }
}

impl Context {
    /// Sends a request to each server. Returns the responses by server name, and the servers that
    /// did not respond.
    pub(crate) async fn ask_all<T: DeserializeOwned>(
        &self,
        topic: impl Fn(&str) -> Topic,
    ) -> (Vec<(String, T)>, Vec<String>) {
        let (own, names) = self
            .others
            .as_ref()
            .map(|others| others.names())
            .unwrap_or_default();
        let ask = |name: String| {
            let topic = topic(&name);
            async move {
                let asked =
                    tokio::time::timeout(PEER_WITHIN, self.others.as_ref()?.ask(&name, topic));
                // Drop the error. The caller reports the server as unreachable, and `kvfs status`
                // says why.
                asked.await.ok()?
            }
        };
        // Respond before waiting for a slow server, so that all responses describe the same moment.
        let here = Some(self.local.respond(&topic(&own)));
        let values = join_all(names.iter().cloned().map(ask)).await;

        let mut responses = Vec::new();
        let mut unreachable = Vec::new();
        for (name, value) in [(own, here)]
            .into_iter()
            .chain(names.into_iter().zip(values))
        {
            match value.and_then(|json| serde_json::from_value(json).ok()) {
                Some(response) => responses.push((name, response)),
                None => unreachable.push(name),
            }
        }
        (responses, unreachable)
    }
}

pub fn failed(error: S3Error) -> ErrorResponse {
    ErrorResponse::new(error.code.status(), error.message.into_owned())
}
