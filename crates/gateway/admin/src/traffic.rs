//! The traffic of a gateway in the last hour, for the charts of the console.
//!
//! Every 10 s the gateway reads the counters behind its metrics, and keeps the difference from
//! the previous reading. So requests do no work for the history, and the console and Grafana show
//! the same numbers. The history is in memory, and a restart empties it.

mod bodies;
mod history;
mod latencies;
mod measurements;
mod sum;
mod totals;

use std::sync::Arc;
use std::time::Duration;

use admin_api::endpoints::NODES;
use admin_api::endpoints::responses::NodeList;
use admin_api::status::NodeInfo;
use admin_api::traffic::Capacity;
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use bootstrap::Secret;
use bootstrap::metrics::Metrics;
use bootstrap::respond::forward;
use platform::Clock;
use platform::sync::Mutex;
use tokio::time::{Instant, MissedTickBehavior, timeout};

pub use self::bodies::{Api, ByteCounters};
use self::history::{History, PERIOD};
pub(crate) use self::measurements::Measurements;
pub(crate) use self::sum::sum;
use self::totals::Totals;

/// Timeout for the list of data nodes, from which the capacity is computed. Sampling must continue
/// while the metadata is unavailable.
const CAPACITY_WITHIN: Duration = Duration::from_secs(3);

/// The traffic history of a gateway. Clones share the same history.
#[derive(Clone)]
pub struct Traffic {
    history: Arc<Mutex<History>>,
    clock: Arc<dyn Clock>,
}

impl Traffic {
    /// Creates an empty history. Call it before the gateway serves its first request.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let history = Arc::new(Mutex::new(History::new(Instant::now())));
        Self { history, clock }
    }

    /// Returns the samples of the last hour.
    pub(crate) fn report(&self) -> Measurements {
        self.history
            .lock()
            .report(Instant::now(), self.clock.wall_ms())
    }

    /// Adds a sample every [`PERIOD`], and never returns. `admin` is the router of the admin API.
    pub async fn sample(self, metrics: Metrics, bytes: ByteCounters, admin: Router, token: Secret) {
        let mut ticks = tokio::time::interval_at(Instant::now() + PERIOD, PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let nodes = timeout(CAPACITY_WITHIN, nodes(&admin, &token)).await;
            let capacity = match nodes {
                Ok(Some(nodes)) => Capacity::of(&nodes),
                Ok(None) | Err(_) => Capacity::default(),
            };
            let totals = Totals::read(&metrics, &bytes);
            self.history.lock().add(Instant::now(), totals, capacity);
        }
    }
}

/// Requests the list of data nodes through the admin API, which finds the metadata leader however
/// this process was started. Failures are not logged: they leave a gap in the chart, and `kvfs
/// status` explains them.
async fn nodes(admin: &Router, token: &Secret) -> Option<Vec<NodeInfo>> {
    let bearer = HeaderValue::from_bytes(&[b"Bearer ", token.expose()].concat()).ok()?;
    let request = Request::get(NODES.route.path).header(header::AUTHORIZATION, bearer);
    let response = forward(admin, request.body(Body::empty()).ok()?).await;
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
    let list: NodeList = serde_json::from_slice(&body.ok()?).ok()?;
    Some(list.nodes)
}

#[cfg(test)]
mod tests {
    use admin_api::traffic::TrafficReport;
    use bootstrap::SystemClock;

    use super::*;

    /// Starts to sample `metrics` with an admin API that never responds.
    fn start(metrics: &Metrics) -> Traffic {
        let traffic = Traffic::new(Arc::new(SystemClock::new()));
        let admin = Router::new().fallback(std::future::pending::<()>);
        let token = Secret::new("a token of more than 16 bytes").unwrap();
        tokio::spawn(traffic.clone().sample(
            metrics.clone(),
            ByteCounters::default(),
            admin,
            token,
        ));
        traffic
    }

    /// Returns the requests for S3 in each sample, once there are `count` samples.
    async fn requests(traffic: &Traffic, count: usize) -> Vec<f64> {
        for _ in 0..100 {
            let samples = TrafficReport::from(traffic.report()).samples;
            if samples.len() >= count {
                assert!(
                    samples
                        .iter()
                        .all(|sample| sample.capacity == Capacity::default())
                );
                let counts = samples
                    .iter()
                    .map(|sample| sample.s3_requests_per_s * sample.seconds);
                return counts.map(f64::round).collect();
            }
            tokio::time::sleep(Duration::from_secs(1)).await; // waits: the clock is paused
        }
        panic!("there are fewer than {count} samples");
    }

    #[tokio::test(start_paused = true)]
    async fn traffic_is_sampled_while_no_coordinator_responds() {
        let metrics = Metrics::new();
        let traffic = start(&metrics);
        (0..26).for_each(|_| metrics.took("s3.GetObject", 200, Duration::ZERO));
        assert_eq!(requests(&traffic, 1).await, [26.0]);
        (0..5).for_each(|_| metrics.took("s3.GetObject", 200, Duration::ZERO));
        assert_eq!(requests(&traffic, 3).await, [26.0, 5.0, 0.0]);
    }
}
