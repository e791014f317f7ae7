//! Metrics for Prometheus, served at `GET /metrics`.
//!
//! Each process has one registry. This module measures requests, by operation and class of status.
//! Each role registers further metrics. Gauges are updated only when the metrics are requested:
//! [`Metrics::table`] takes a function that does it.
//!
//! The format is OpenMetrics text 1.0, which Prometheus supports since version 2.5. Names of
//! counters end in `_total`. Labels have only few possible values. Paths and keys are never labels,
//! because clients could then create any number of time series.

mod requests;
mod table;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::response::IntoResponse;
use axum::routing::get;
use futures_util::future::BoxFuture;
use http::{Method, StatusCode, header};
use platform::sync::Mutex;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use self::requests::Requests;
pub use self::requests::{BUCKET_SECONDS, Histogram, Outcome};
pub use self::table::{ByLabel, Row, Value};
use crate::system;

#[rustfmt::skip]
const PROCESS: &[Row<()>] = &[
    ("process_resident_memory_bytes", "Resident memory of the process",
        Value::Gauge(|()| system::resident_bytes())),
    ("process_open_fds", "Open files and sockets",
        Value::Gauge(|()| system::open_files())),
    ("kvfs_log_dropped_lines", "Log lines that were dropped because stderr was too slow",
        Value::Counter(|()| crate::log_queue::dropped())),
];

type Labels = Vec<(&'static str, String)>;
type Sampler = Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// The metrics of a process. Clones share them.
#[derive(Clone)]
pub struct Metrics(Arc<Shared>);

struct Shared {
    registry: Mutex<Registry>,
    samplers: Mutex<Vec<Arc<Sampler>>>,
    requests: Requests,
    in_flight: Gauge,
}

/// A group of counters, one for each combination of label values.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    labels: Vec<&'static str>,
    family: Family<Labels, Counter>,
}

impl Counters {
    /// Adds 1. `values` are in the order of the labels at the registration.
    pub fn count(&self, values: &[&str]) {
        self.add(values, 1);
    }

    /// Adds `more`.
    pub fn add(&self, values: &[&str], more: u64) {
        let labels = self
            .labels
            .iter()
            .copied()
            .zip(values.iter().map(|value| value.to_string()))
            .collect();
        self.family.get_or_create(&labels).inc_by(more);
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    /// Creates the metrics that every process has: requests, memory and open files.
    pub fn new() -> Self {
        let requests = Requests::default();
        let in_flight = Gauge::default();
        let mut registry = Registry::default();
        registry.register(
            "kvfs_request_duration_seconds",
            "Time until the response begins, by operation and class of status",
            requests.clone(),
        );
        registry.register(
            "kvfs_requests_in_flight",
            "Requests in progress",
            in_flight.clone(),
        );
        let shared = Shared {
            registry: Mutex::new(registry),
            samplers: Mutex::default(),
            requests,
            in_flight,
        };

        let metrics = Self(Arc::new(shared));
        metrics.table(PROCESS, async || ());
        metrics
    }

    /// Registers counters. `name` is given without `_total`.
    pub fn counters(&self, name: &str, help: &str, labels: &[&'static str]) -> Counters {
        let counters = Counters {
            labels: labels.into(),
            family: Family::default(),
        };
        self.0
            .registry
            .lock()
            .register(name, help, counters.family.clone());
        if labels.is_empty() {
            counters.add(&[], 0);
        }
        counters
    }

    /// Calls `sample` before each response to `/metrics`, to update gauges.
    fn before_each_scrape<F: Future<Output = ()> + Send + 'static>(
        &self,
        sample: impl Fn() -> F + Send + Sync + 'static,
    ) {
        let sampler: Sampler = Box::new(move || Box::pin(sample()));
        self.0.samplers.lock().push(Arc::new(sampler));
    }

    /// Returns all metrics as text.
    pub async fn render(&self) -> String {
        let samplers = self.0.samplers.lock().clone();
        futures_util::future::join_all(samplers.iter().map(|sample| sample())).await;
        let mut text = String::new();
        // Writing to a string does not fail.
        encode(&mut text, &self.0.registry.lock()).unwrap_or_default();
        text
    }

    /// Returns the route `/metrics`. If `shown` is false, it returns 503.
    pub fn router(&self, shown: bool) -> Router {
        let metrics = self.clone();
        let show = move || async move {
            if !shown {
                return (StatusCode::SERVICE_UNAVAILABLE, "metrics not enabled\n").into_response();
            }
            let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
            ([(header::CONTENT_TYPE, kind)], metrics.render().await).into_response()
        };
        Router::new().route("/metrics", get(show))
    }

    /// Counts a request as running until the returned value is dropped.
    pub fn begin(&self) -> InFlight {
        self.0.in_flight.inc();
        InFlight(self.0.in_flight.clone())
    }

    /// Records the duration of a request.
    pub fn took(&self, operation: &'static str, status: u16, time: Duration) {
        let status = ["1xx", "2xx", "3xx", "4xx", "5xx"][usize::from(status / 100).clamp(1, 5) - 1];
        self.0.requests.observe(Outcome { operation, status }, time);
    }

    /// Returns a histogram of the durations of all requests so far, for each operation and class of
    /// status.
    pub fn requests(&self) -> BTreeMap<Outcome, Histogram> {
        self.0.requests.snapshot()
    }
}

/// A running request.
pub struct InFlight(Gauge);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Returns the operation of a request, which is one of a few fixed names.
pub fn operation(method: &Method, path: &str) -> &'static str {
    let by_method = |put, get, head, delete| match method.as_str() {
        "PUT" | "POST" => put,
        "GET" => get,
        "HEAD" => head,
        "DELETE" => delete,
        _ => "other",
    };

    let surfaces: [(&str, &'static str); 10] = [
        (
            api::routes::OBJECT_PREFIX,
            by_method("object.put", "object.get", "object.head", "object.delete"),
        ),
        (api::routes::LIST_PREFIX, "object.list"),
        (admin_api::recovery::offsite::PULL_ROUTE.path, "admin"),
        (
            api::routes::BUCKETS,
            by_method("bucket.put", "bucket.get", "bucket.get", "bucket.delete"),
        ),
        ("/v1/admin/", "admin"),
        ("/v1/coord/", "metadata"),
        ("/chunks", "inventory"),
        (
            "/chunk/",
            by_method("chunk.put", "chunk.get", "chunk.head", "chunk.delete"),
        ),
        ("/node", "node"),
        (
            "/",
            if path.ends_with("z")
                || path == api::routes::SERVING
                || path.starts_with("/minio/health/")
            {
                "health"
            } else {
                "other"
            },
        ),
    ];
    surfaces
        .into_iter()
        .find(|(prefix, _)| path.starts_with(prefix))
        .map_or("other", |(_, operation)| operation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn render_contains_all_metrics() {
        let metrics = Metrics::new();
        let puts = metrics.counters("kvfs_put", "Puts", &["mode"]);
        puts.count(&["replication"]);
        puts.add(&["replication"], 2);
        const ROWS: &[Row<u64>] = &[
            (
                "kvfs_dns_runtime",
                "Nodes",
                Value::Gauge(|count| Some(*count)),
            ),
            ("unknown", "", Value::Gauge(|_| None)),
            ("reads", "", Value::Counter(|count| *count)),
            (
                "read_seconds",
                "",
                Value::Seconds("disk", |_| ByLabel::from([("/a \"b\"".into(), 1_500)])),
            ),
        ];
        metrics.table(ROWS, async || 3);

        metrics.took("object.put", 201, Duration::from_millis(3));
        let busy = metrics.begin();
        let text = metrics.render().await;
        for line in [
            "kvfs_put_total{mode=\"replication\"} 3",
            "kvfs_dns_runtime 3",
            "unknown -1",
            "reads_total{} 3",
            r#"read_seconds_total{disk="/a \"b\""} 0.0015"#,
            "kvfs_request_duration_seconds_bucket\
             {le=\"0.005\",operation=\"object.put\",status=\"2xx\"} 1",
            "kvfs_request_duration_seconds_count{operation=\"object.put\",status=\"2xx\"} 1",
            "kvfs_requests_in_flight 1",
            "# TYPE kvfs_put counter",
            "# EOF",
        ] {
            assert!(
                text.lines().any(|found| found == line),
                "{line} is not in:\n{text}"
            );
        }

        drop(busy);
        assert!(
            metrics
                .render()
                .await
                .contains("kvfs_requests_in_flight 0\n")
        );
    }

    #[test]
    fn operation_returns_fixed_names() {
        let table = [
            ("PUT", "/v1/o/b/k", "object.put"),
            ("HEAD", "/v1/o/b/k", "object.head"),
            ("BREW", "/v1/o/b/k", "other"),
            ("GET", "/v1/list/b", "object.list"),
            ("GET", "/v1/b", "bucket.get"),
            ("POST", "/v1/backup", "admin"),
            ("DELETE", "/chunk/x", "chunk.delete"),
            ("GET", "/chunks/merkle", "inventory"),
            ("GET", "/readyz", "health"),
            ("GET", "/x", "other"),
            ("GET", "*", "other"),
        ];
        for (method, path, expected) in table {
            assert_eq!(
                operation(&method.parse().unwrap(), path),
                expected,
                "{method} {path}"
            );
        }
    }
}
