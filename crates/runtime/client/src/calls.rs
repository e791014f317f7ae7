//! Sends requests to coordinators as *frames*, small binary messages that share one connection to
//! each coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::frames::{Call, CallResult, MAX_CHUNK_BYTES};
use bytes::Bytes;
use platform::sync::Mutex;

use crate::frames::{FrameClient, NoResponse, Silence};
use crate::http::Http;

/// When a connection has not responded for 50 ms, new requests are not sent on it, so that a Raft
/// follower misses only one heartbeat. The connection is closed much later, because it may only be
/// waiting for a commit on a slow disk.
const SILENCE: Silence = Silence {
    avoid_after: Duration::from_millis(50),
    close_after: Duration::from_secs(10),
};

/// Maximum number of cached connections. One more address empties the cache, which closes all
/// connections that are not in use.
const MAX_CONNECTIONS: usize = 1024;

/// Connections for the requests to one path.
pub struct Calls {
    http: Http,
    path: &'static str,
    connections: Mutex<BTreeMap<String, Arc<FrameClient<CallResult>>>>,
}

impl Calls {
    /// Returns connections for `path`. None is open yet.
    pub fn new(http: Http, path: &'static str) -> Self {
        Self {
            http,
            path,
            connections: Mutex::default(),
        }
    }

    /// Sends `call` to `address` as a frame. Returns the same body that an HTTP `POST` of `call`
    /// would get.
    pub async fn send_request(
        &self,
        address: &str,
        call: &Call,
        within: Duration,
    ) -> Result<Bytes, NoResponse> {
        if call.len() > MAX_CHUNK_BYTES {
            return Err(NoResponse::NotSent);
        }
        self.connection(address)
            .send_request(call, within)
            .await?
            .ok_or(NoResponse::Lost)
    }

    fn connection(&self, address: &str) -> Arc<FrameClient<CallResult>> {
        let mut connections = self.connections.lock();
        if let Some(known) = connections.get(address) {
            return known.clone();
        }
        if connections.len() >= MAX_CONNECTIONS {
            connections.clear();
        }
        let place = (address, self.path.to_string());
        let new = FrameClient::new(self.http.clone(), place, SILENCE, Arc::default());
        connections.insert(address.into(), new.clone());
        new
    }
}
