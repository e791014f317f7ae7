//! Servers gossip with each other, to learn who has which address.
//!
//! A gossip message and its response both describe the sender, and list the servers that it has
//! seen. The listed addresses are only hints: a server records an address only after it has had a
//! response from there itself. So one address of one running server is enough to find all other
//! servers, and for all of them to find the caller.
//!
//! A link with a wrong MTU carries small messages such as heartbeats, but no chunks. To detect
//! that, some gossip messages are padded to be longer than any packet, and after a failure all
//! messages are. A server counts as up only while the padded messages get through.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, State};
use axum::response::IntoResponse;
use axum::routing::post;
use axum::{Json, Router};
use client::{Http, HttpRequest};
use domain::member::is_server_name;
use futures_util::future::join_all;
use http::{HeaderMap, Method};
use platform::sync::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::address_book::{DOWN_AFTER, ExchangeOutcome};
use crate::generations::Lineage;
use crate::{AddressBook, MAX_SERVERS, PeerStatus, Profile, Report};

/// The path on the cluster port.
pub const PATH: &str = "/v1/servers/greeting";

/// Interval between rounds of gossip.
pub const EVERY: Duration = Duration::from_secs(1);

/// Interval between rounds while a cluster forms, because each step of that waits for a round.
pub const FAST_EVERY: Duration = Duration::from_millis(50);

/// Time in which a server must respond.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The length of a long gossip message and of its response: more than a jumbo frame.
const PADDED_BYTES: usize = 10_000;

/// The header that asks for a long response.
const PADDED: &str = "x-kvfs-padded";

/// A gossip message, or its response.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Gossip {
    /// The sender.
    pub profile: Profile,
    /// Its cluster port.
    pub port: u16,
    /// The address that it wants to be reached at, in place of the one that it calls from.
    pub advertised: Option<String>,
    /// The other servers that it has seen.
    pub others: Vec<PeerStatus>,
    /// Its state. Without one, the sender is [too old](crate::old_servers) to work with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<Report>,
}

impl Gossip {
    fn to_json(&self, is_padded: bool) -> Vec<u8> {
        let mut json = serde_json::to_vec(self).unwrap_or_default();
        if is_padded {
            json.resize(json.len().max(PADDED_BYTES), b' ');
        }
        json
    }
}

impl Lineage {
    /// Returns the sender's generation, which changes with each recovery of the metadata, and the
    /// recoveries that have led to it. A server that is starting may send only the generation.
    pub fn of(message: &Gossip) -> Self {
        let Some(report) = &message.report else {
            return Self::default();
        };
        report.lineage.clone().unwrap_or_else(|| {
            let generation = report.log.map(|log| log.generation).or(report.generation);
            Self {
                generation: generation.unwrap_or(0),
                has_metadata: generation.is_some(),
                successions: Some(BTreeMap::new()),
                ..Self::default()
            }
        })
    }
}

/// The responses of a round, or why there was none, by address.
pub type Responses = BTreeMap<String, Result<Gossip, String>>;

/// Returns the address at which another server reaches the server `name`.
pub fn seen_at(responses: &Responses, name: &str) -> Option<String> {
    let mut seen = responses
        .values()
        .flatten()
        .flat_map(|gossip| &gossip.others);
    let found = seen.find(|server| server.profile.name == name)?;
    Some(found.address.clone())
}

/// Gossips with other servers, and responds to them.
#[derive(Clone)]
pub struct Gossiper {
    /// The address book, which gossip keeps up to date.
    pub address_book: Arc<AddressBook>,
    /// Connects to cluster ports.
    pub http: Http,
    /// The addresses of `--join`.
    pub join: Vec<String>,
    /// The cluster port of this server.
    pub port: u16,
    /// The address at which this server wants to be reached, if that differs from the address that
    /// it calls from.
    pub advertised: Option<String>,
    /// The state of this server.
    pub report: Arc<Mutex<Report>>,
    /// The *strangers* by address, with the time of their last contact: clones, and servers of
    /// other clusters or generations.
    pub strangers: Arc<Mutex<BTreeMap<String, (Instant, Gossip)>>>,
}

impl Gossiper {
    /// Returns the router for [`PATH`]. The caller must check the signatures of its requests.
    pub fn router(&self) -> Router {
        Router::new()
            .route(PATH, post(respond_to))
            .with_state(self.clone())
    }

    /// Gossips with all known addresses once.
    pub async fn round(&self) -> Responses {
        let mut addresses = self.address_book.take_addresses();
        addresses.extend(self.join.iter().cloned());
        let message = self.message();
        let request = |is_padded| {
            HttpRequest::new(Method::POST, PATH)
                .header("content-type", "application/json")
                .body(message.to_json(is_padded))
        };
        let short = &request(false);
        let long = &request(true).header(PADDED, "1");
        let messages = addresses.iter().map(|address| async move {
            let begun = Instant::now();
            let is_long = self.address_book.needs_long_message(address);
            let response = self
                .exchange(address, if is_long { long } else { short })
                .await;
            let outcome = match &response {
                Ok(_) => ExchangeOutcome::Responded { is_long },
                Err(_) if begun.elapsed() >= TIMEOUT => ExchangeOutcome::TimedOut,
                Err(_) => ExchangeOutcome::Refused,
            };
            self.address_book.note_outcome(address, outcome);
            response
        });
        let responses = join_all(messages).await;
        addresses.into_iter().zip(responses).collect()
    }

    async fn exchange(&self, address: &str, request: &HttpRequest) -> Result<Gossip, String> {
        let reply = tokio::time::timeout(TIMEOUT, self.http.send(address, request)).await;
        let reply = reply.map_err(|_| format!("{address} does not respond"))?;
        let reply = reply.map_err(|error| error.to_string())?;
        let response = serde_json::from_slice::<Gossip>(&reply.body).ok();
        let response = response.filter(|gossip| is_server_name(&gossip.profile.name));
        let response = response.ok_or_else(|| format!("{address}: {}", reply.text()))?;
        self.refuse_stranger(&response, address)?;
        self.address_book.note(response.profile.clone(), address);
        self.take_hints(&response);
        Ok(response)
    }

    /// Returns the strangers that still run, by their addresses.
    pub fn strangers(&self) -> Vec<(String, Gossip)> {
        let mut strangers = self.strangers.lock();
        strangers.retain(|_, (met, _)| met.elapsed() < DOWN_AFTER);
        strangers
            .iter()
            .map(|(address, (_, gossip))| (address.clone(), gossip.clone()))
            .collect()
    }

    /// Fails for a server that must not get into the address book, and remembers it.
    fn refuse_stranger(&self, message: &Gossip, address: &str) -> Result<(), String> {
        let problem = if message.profile.is_foreign_to(&self.address_book.own()) {
            format!("{address} belongs to another cluster with the same secret")
        } else if message
            .report
            .as_ref()
            .is_some_and(|report| report.is_clone)
        {
            format!("{address} has the name of another server")
        } else if self.lineage().is_apart_from(&Lineage::of(message)) {
            if self.lineage().either_ignores_other(&Lineage::of(message)) {
                self.address_book.note_separate_store(address);
            }
            format!("{address} has another generation of the metadata")
        } else {
            self.strangers.lock().remove(address);
            return Ok(());
        };
        let mut strangers = self.strangers.lock();
        if strangers.len() < MAX_SERVERS
            && strangers
                .insert(address.into(), (Instant::now(), message.clone()))
                .is_none()
        {
            tracing::warn!(name = message.profile.name, problem, "ignoring a server");
        }
        Err(problem)
    }

    /// Returns the generation of this server, and the recoveries that have led to it.
    pub fn lineage(&self) -> Lineage {
        self.report.lock().lineage.clone().unwrap_or_default()
    }

    /// Returns the gossip message of this server.
    pub fn message(&self) -> Gossip {
        let mut others = self.address_book.others();
        others.retain(|server| server.is_up);
        Gossip {
            profile: self.address_book.own(),
            port: self.port,
            advertised: self.advertised.clone(),
            others,
            report: Some(self.report.lock().clone()),
        }
    }

    fn take_hints(&self, message: &Gossip) {
        for other in &message.others {
            self.address_book.hint(&other.profile, &other.address);
        }
    }
}

async fn respond_to(
    State(gossiper): State<Gossiper>,
    ConnectInfo(caller): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
    Json(message): Json<Gossip>,
) -> impl IntoResponse {
    let seen = SocketAddr::new(caller.ip().to_canonical(), message.port).to_string();
    let address = message.advertised.as_ref().unwrap_or(&seen);
    if gossiper.refuse_stranger(&message, address).is_ok() {
        gossiper.address_book.hint(&message.profile, address);
        gossiper.take_hints(&message);
    }
    let json = gossiper.message().to_json(headers.contains_key(PADDED));
    ([("content-type", "application/json")], json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_learns_its_address_from_the_others() {
        let peer = |(name, address): (&str, &str)| PeerStatus {
            profile: Profile {
                name: name.into(),
                ..Profile::default()
            },
            address: address.into(),
            is_up: true,
        };
        let others = [("c", "10.0.0.3:9002"), ("a", "10.0.0.1:9002")]
            .map(peer)
            .into();
        let response = Gossip {
            others,
            ..Gossip::default()
        };
        let responses = [
            ("a".into(), Err("silent".into())),
            ("b".into(), Ok(response)),
        ]
        .into();
        assert_eq!(seen_at(&responses, "a").unwrap(), "10.0.0.1:9002");
        assert_eq!(seen_at(&responses, "d"), None);
    }
}
