//! The facts that each gateway knows only about itself, and how another server requests them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use admin_api::status::warning::Warning;
use admin_api::trace::TraceQuery;
use async_trait::async_trait;
use bootstrap::tls::ServerTls;
use platform::Clock;
use s3::service::requests::Requests;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::traffic::Traffic;

/// Access to the other servers of the store.
#[async_trait]
pub trait OtherServers: Send + Sync {
    /// Returns the name of this server, and those of the others.
    fn names(&self) -> (String, Vec<String>);
    /// Returns the host at which this server reaches the server `name`.
    fn host_of(&self, name: &str) -> Option<String>;
    /// Makes each server check whether it could restart. Returns the warnings by server name.
    async fn try_starts(&self) -> BTreeMap<String, Vec<Warning>>;
    /// Returns the result of [`Local::respond`] on the server `name`, or `None` if it does not
    /// respond.
    async fn ask(&self, name: &str, topic: Topic) -> Option<Value>;
}

/// The subject of a request to another server.
#[derive(Clone, Serialize, Deserialize)]
pub enum Topic {
    /// Requests the server's recent client requests, as a `Trace`.
    Trace(Box<TraceQuery>),
    /// Requests the server's traffic of the last hour, as `Measurements`.
    Traffic,
    /// Requests the server's `KeyUses`.
    KeyUses,
    /// Requests the server's `Setup`.
    Setup,
}

/// The time of each access key's last request since the gateway started, in Unix milliseconds.
#[derive(Serialize, Deserialize)]
pub struct KeyUses {
    pub since_ms: u64,
    pub last_ms: HashMap<String, u64>,
}

/// A server's URLs, its settings that have no effect, and the expiry of its certificate.
#[derive(Serialize, Deserialize)]
pub struct Setup {
    pub urls: Vec<String>,
    pub ignored: Vec<String>,
    pub certificate_expires_s: Option<u64>,
}

/// The state from which this gateway responds to a [`Topic`].
#[expect(missing_docs)]
pub struct Local {
    pub requests: Arc<Requests>,
    pub traffic: Traffic,
    pub clock: Arc<dyn Clock>,
    pub started_ms: u64,
    pub tls: Option<Arc<ServerTls>>,
    pub urls: Vec<String>,
    pub ignored: Vec<String>,
}

impl Local {
    /// Returns the JSON for a topic.
    pub fn respond(&self, topic: &Topic) -> Value {
        match topic {
            Topic::Trace(query) => json!(self.requests.trace(
                query,
                self.started_ms,
                self.clock.wall_ms()
            )),
            Topic::Traffic => json!(self.traffic.report()),
            Topic::KeyUses => json!(KeyUses {
                since_ms: self.started_ms,
                last_ms: self.requests.uses()
            }),
            Topic::Setup => json!(Setup {
                urls: self.urls.clone(),
                ignored: self.ignored.clone(),
                certificate_expires_s: self
                    .tls
                    .as_ref()
                    .and_then(|tls| platform::workers::blocking(|| tls.expires_s())),
            }),
        }
    }
}
