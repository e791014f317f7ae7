//! A simulated cluster with three coordinators, for tests that kill its leader.

use std::sync::Arc;
use std::time::Duration;

use axum::body::to_bytes;
use s3::store::Store;
use sim::options::Options;
use sim::process_id::ProcessId;
use tower::ServiceExt;

use super::{Run, add_users, store_of};

/// The S3 API of a gateway.
pub struct Gateway {
    pub store: Arc<Store>,
    service: Run,
}

impl Gateway {
    pub async fn start(cluster: &sim::cluster::Cluster, nth: usize) -> Self {
        let clock = cluster.clock().clone();
        let store = store_of(cluster, nth, clock.clone()).await;
        let service = Run::new(store.clone(), clock, None, None);
        Self { store, service }
    }

    /// Sends a request of Alice, such as `GET /docs`. Returns the status and the body.
    pub async fn send(&self, head: &str, body: &str) -> (u16, String) {
        let request = self
            .service
            .request(&format!("alice {head}"), body.to_string());
        let response = self.service.router.clone().oneshot(request).await.unwrap();
        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
        (status, String::from_utf8_lossy(&body).into())
    }

    /// Runs a line of a script.
    pub async fn line(&self, line: &str) {
        let clock = self.service.clock.clone();
        let mut run = Run::new(self.store.clone(), clock, None, None);
        run.line(line).await;
    }

    /// Sends a request that must succeed.
    pub async fn send_request(&self, head: &str, body: &str) -> String {
        let (status, body) = self.send(head, body).await;
        assert_eq!(status, 200, "{head}: {body}");
        body
    }
}

pub async fn start_cluster(gateways: usize) -> sim::cluster::Cluster {
    let mut options = Options {
        coordinators: 3,
        gateways,
        streams: true,
        message_time: Duration::from_millis(1),
        ..Options::new(1)
    };
    options.coord.scrub_period = Duration::ZERO;
    let cluster = sim::cluster::Cluster::start(options).await.unwrap();
    add_users(&cluster).await;
    cluster
}

/// Kills the leader, and starts it again.
pub async fn restart_leader(cluster: &sim::cluster::Cluster) {
    let leader = ProcessId::Coordinator(cluster.leader().unwrap());
    cluster.kill(leader);
    cluster.boot(leader).await.unwrap();
}
