//! The metrics that alerts for MinIO use, under MinIO's names and on its routes.
//!
//! Alerts matter most when the store has no leader. So the numbers of servers and drives come from
//! what this server knows by itself. Sizes need the leader, and are left out if it does not
//! respond.
//!
//! kvfs has no erasure sets. The whole store appears as set 0 of pool 0.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::endpoints::{LOCAL_STATUS, STATUS};
use admin_api::status::ClusterStatus;
use admin_api::status::data_health::HealthCode;
use admin_api::status::servers::LocalStatus;
use admin_api::traffic::Capacity;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use domain::view::Health;
use http::{StatusCode, Uri, header};
use server::extension::{Respond, Store};
use tokio::time::timeout;

use crate::admin;
use crate::extras::quota;

const V2: &str = "/minio/v2/metrics/";
const V3: &str = "/minio/metrics/v3";

/// The beginnings of the paths of MinIO's metrics.
pub(crate) const PATHS: [&str; 3] = [V2, V3, "/minio/prometheus/metrics"];

/// The time for the leader's response. By default, Prometheus gives up after ten seconds.
const LEADER_WITHIN: Duration = Duration::from_secs(2);

/// Maximum size of our own metrics, which is far more than a server with 256 disks has.
const MAX_OWN_BYTES: usize = 64 << 20;

/// Responds with MinIO's metrics for the path of a request, followed by our own metrics.
pub(crate) async fn respond(store: &Store, is_public: bool, mut request: Request) -> Response {
    let uri = std::mem::replace(request.uri_mut(), Uri::from_static("/metrics"));
    let is_open = is_public || admin::has_metrics_token(store, request.headers());
    let router = store.metrics(is_open);
    let (mut head, body) = router.respond(request).await.into_parts();
    if head.status == StatusCode::UNAUTHORIZED {
        head.status = StatusCode::FORBIDDEN;
    }
    if head.status != StatusCode::OK {
        return Response::from_parts(head, body);
    }

    // Fail the whole scrape on an error. A scrape that succeeds without MinIO's metrics would
    // silence their alerts.
    let own = axum::body::to_bytes(body, MAX_OWN_BYTES).await;
    let (Ok(own), Some(gauges)) = (own, collect(store, uri.path()).await) else {
        let text = "the server could not collect its metrics\n";
        return (StatusCode::SERVICE_UNAVAILABLE, text).into_response();
    };
    head.headers.remove(header::CONTENT_LENGTH);
    // Our metrics come last, because they end with the line `# EOF`.
    let all = [gauges.text().as_bytes(), &own[..]].concat();
    Response::from_parts(head, all.into())
}

async fn collect(store: &Store, path: &str) -> Option<Gauges> {
    let admin = store.admin();
    let local = admin.fetch(&LOCAL_STATUS).await.ok()?;
    let (status, buckets) = tokio::join!(
        timeout(LEADER_WITHIN, admin.fetch(&STATUS)),
        timeout(LEADER_WITHIN, quota::usage(&admin))
    );
    let status = status.ok().and_then(Result::ok);

    let mut gauges = Gauges::new(path, &local.server);
    add_counts(&mut gauges, store, &local);
    let verdict = status.as_ref().and_then(|status| status.verdict.as_ref());
    let is_healthy = local.leader.is_some()
        && store.is_writable()
        && verdict.is_none_or(|verdict| verdict.code != HealthCode::Unreadable);
    let health = u64::from(is_healthy);
    gauges.add(
        [
            "cluster_health_status",
            "cluster_erasure_set_overall_health",
        ],
        health,
    );
    let set = if gauges.is_v3 {
        ["pool_id", "set_id"]
    } else {
        ["pool", "set"]
    };
    let of_set = [
        "cluster_health_erasure_set_status",
        "cluster_erasure_set_health",
    ];
    gauges.add_labelled(of_set, &set.map(|label| (label, "0")), health);

    if let Some(status) = &status {
        add_space(&mut gauges, status);
    }
    if let Ok(Ok(buckets)) = buckets {
        let mut total = 0_u64;
        for usage in &buckets {
            total = total.saturating_add(usage.bytes);
            let bucket = [("bucket", usage.bucket.as_str())];
            #[rustfmt::skip]
            let rows = [
                (["bucket_usage_total_bytes", "cluster_usage_buckets_total_bytes"], Some(usage.bytes)),
                (["bucket_quota_total_bytes", "cluster_usage_buckets_quota_total_bytes"], usage.quota.bytes),
            ];
            gauges.add_known(&rows, &bucket);
        }
        gauges.add(
            [
                "cluster_usage_total_bytes",
                "cluster_usage_objects_total_bytes",
            ],
            total,
        );
    }
    Some(gauges)
}

/// Adds the numbers of servers and drives that are online and offline.
fn add_counts(gauges: &mut Gauges, store: &Store, local: &LocalStatus) {
    let up = local.servers.iter().filter(|server| server.is_up);
    let up = Vec::from_iter(up.map(|server| server.name.as_str()));
    let mut all = Drives::default();
    let mut own = Drives::default();
    for node in &store.view().nodes {
        let server = node.server().unwrap_or_default();
        // Also require that the drive's server is up, because without a leader the last known state
        // still shows the drives of a dead server as up.
        let is_online = node.health != Health::Down && up.contains(&server);
        all.count(is_online);
        if server == local.server {
            own.count(is_online);
        }
    }
    #[rustfmt::skip]
    let rows = [
        (["cluster_nodes_online_total",  "cluster_health_nodes_online_count"],   up.len()),
        (["cluster_nodes_offline_total", "cluster_health_nodes_offline_count"],  local.servers.len() - up.len()),
        (["cluster_drive_online_total",  "cluster_health_drives_online_count"],  all.online),
        (["cluster_drive_offline_total", "cluster_health_drives_offline_count"], all.offline),
        (["cluster_drive_total",         "cluster_health_drives_count"],         all.online + all.offline),
        // Earlier releases of MinIO have this name, and many alert rules still use it.
        (["cluster_disk_offline_total",  ""],                                    all.offline),
        (["node_drive_online_total",     "system_drive_online_count"],           own.online),
        (["node_drive_offline_total",    "system_drive_offline_count"],          own.offline),
        (["node_drive_total",            "system_drive_count"],                  own.online + own.offline),
    ];
    for (names, count) in rows {
        gauges.add(names, count as u64);
    }
}

/// Adds the space of the store, and that of this server's drives.
fn add_space(gauges: &mut Gauges, status: &ClusterStatus) {
    let own_prefix = format!("{}:", gauges.server);
    for node in status
        .nodes
        .iter()
        .filter(|node| node.health != Health::Down)
    {
        let (Some(total), Some(free)) = (node.total_bytes, node.free_bytes) else {
            continue;
        };
        if let Some(path) = node
            .disk
            .as_ref()
            .and_then(|disk| disk.strip_prefix(&own_prefix))
        {
            let drive = path.split("/.kvfs").next().unwrap_or(path);
            #[rustfmt::skip]
            let rows = [
                (["node_drive_total_bytes", "system_drive_total_bytes"], Some(total)),
                (["node_drive_free_bytes",  "system_drive_free_bytes"],  Some(free)),
                (["node_drive_used_bytes",  "system_drive_used_bytes"],  total.checked_sub(free)),
                (["node_drive_free_inodes", "system_drive_free_inodes"], node.free_inodes),
            ];
            gauges.add_known(&rows, &[("drive", drive)]);
        }
    }

    let capacity = Capacity::of(&status.nodes);
    let raw_total = capacity.total_bytes.unwrap_or(0);
    let raw_free = raw_total.saturating_sub(capacity.used_bytes.unwrap_or(0));
    let space = status.space.as_ref();
    let usable_free = space.map(|space| space.usable_bytes);
    let usable_total = store_share(status).map(|share| (raw_total as f64 * share) as u64);
    #[rustfmt::skip]
    let rows = [
        (["cluster_capacity_raw_total_bytes",    "cluster_health_capacity_raw_total_bytes"],    Some(raw_total)),
        (["cluster_capacity_raw_free_bytes",     "cluster_health_capacity_raw_free_bytes"],     Some(raw_free)),
        (["cluster_capacity_usable_total_bytes", "cluster_health_capacity_usable_total_bytes"], usable_total.max(usable_free)),
        (["cluster_capacity_usable_free_bytes",  "cluster_health_capacity_usable_free_bytes"],  usable_free),
    ];
    gauges.add_known(&rows, &[]);
}

/// Returns the share of the raw space that large objects can fill, such as 2/3 for the scheme 4+2.
fn store_share(status: &ClusterStatus) -> Option<f64> {
    let space = status.space.as_ref()?;
    let Some((data, parity)) = space.redundancy.split_once('+') else {
        return Some(1.0 / f64::from(space.small_copies.max(1)));
    };
    let data: f64 = data.parse().ok()?;
    Some(data / (data + parity.parse::<f64>().ok()?))
}

#[derive(Default)]
struct Drives {
    online: usize,
    offline: usize,
}

impl Drives {
    fn count(&mut self, is_online: bool) {
        self.online += usize::from(is_online);
        self.offline += usize::from(!is_online);
    }
}

/// The names of a metric in versions 2 and 3 of MinIO's metrics, without `minio_`.
type Names = [&'static str; 2];

/// The samples of one response.
struct Gauges {
    server: String,
    is_v3: bool,
    /// The beginning of the names that the route serves, such as `cluster`. A job often scrapes
    /// several routes, and a metric on all of them would raise its alert several times.
    group: String,
    /// The lines of each metric.
    samples: BTreeMap<&'static str, String>,
}

impl Gauges {
    fn new(path: &str, server: &str) -> Self {
        let group = path.strip_prefix(V3).or(path.strip_prefix(V2));
        Self {
            server: server.into(),
            is_v3: path.starts_with(V3),
            group: group
                .unwrap_or("cluster")
                .trim_matches('/')
                .replace(['/', '-'], "_"),
            samples: BTreeMap::new(),
        }
    }

    fn add(&mut self, names: Names, value: u64) {
        self.add_labelled(names, &[], value);
    }

    fn add_known(&mut self, rows: &[(Names, Option<u64>)], labels: &[(&str, &str)]) {
        for (names, value) in rows {
            if let Some(value) = value {
                self.add_labelled(*names, labels, *value);
            }
        }
    }

    fn add_labelled(&mut self, names: Names, labels: &[(&str, &str)], value: u64) {
        let name = names[usize::from(self.is_v3)];
        // MinIO also counts the servers on the route of a single node.
        let is_served = name.starts_with(&self.group)
            || (self.group == "node" && name.starts_with("cluster_nodes_"));
        if name.is_empty() || !is_served {
            return;
        }
        let mut line = format!("minio_{name}{{server=\"{}\"", self.server);
        for (label, text) in labels {
            let text = text
                .replace('\\', "\\\\")
                .replace('"', "\\\"")
                .replace('\n', "\\n");
            line += &format!(",{label}=\"{text}\"");
        }
        let lines = self.samples.entry(name).or_default();
        lines.push_str(&format!("{line}}} {value}\n"));
    }

    fn text(&self) -> String {
        let mut text = String::new();
        for (name, lines) in &self.samples {
            text += &format!("# TYPE minio_{name} gauge\n{lines}");
        }
        text
    }
}
