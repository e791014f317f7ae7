//! A receiver of event notifications on loopback.

use std::collections::HashSet;
use std::net::SocketAddr;

use axum::{Json, Router};
use http::StatusCode;
use platform::sync::watch;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// A webhook. It ends when it is dropped.
pub struct Webhook {
    /// Its address.
    pub address: SocketAddr,
    state: watch::Sender<State>,
    _server: JoinSet<std::io::Result<()>>,
}

#[derive(Clone, Default)]
struct State {
    is_down: bool,
    records: Vec<Value>,
}

impl Webhook {
    /// Begins to listen.
    pub async fn start() -> std::io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (address, state) = (listener.local_addr()?, watch::Sender::new(State::default()));
        let shared = state.clone();
        let receive = async move |Json(document): Json<Value>| {
            if shared.get().is_down {
                return StatusCode::SERVICE_UNAVAILABLE;
            }
            shared.send_modify(|state| state.records.push(document["Records"][0].clone()));
            StatusCode::OK
        };
        let mut server = JoinSet::new();
        server.spawn(axum::serve(listener, Router::new().fallback(receive)).into_future());
        Ok(Self {
            address,
            state,
            _server: server,
        })
    }

    /// Makes the webhook refuse all requests, or accept them again.
    pub fn set_down(&self, is_down: bool) {
        self.state.send_modify(|state| state.is_down = is_down);
    }

    /// Returns the events in the order of their arrival. An event that was delivered twice is
    /// recognized by its `sequencer` field and returned once.
    pub fn events(&self) -> Vec<String> {
        let (state, mut seen) = (self.state.get(), HashSet::new());
        let first = state
            .records
            .iter()
            .filter(|record| seen.insert(record["s3"]["object"]["sequencer"].to_string()));
        let shown = |record: &Value| {
            format!("{} {}", record["eventName"], record["s3"]["object"]["key"]).replace('"', "")
        };
        first.map(shown).collect()
    }
}
