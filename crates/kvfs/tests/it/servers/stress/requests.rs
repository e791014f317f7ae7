//! The requests of Prometheus, the console and operators, in endless loops.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use admin_api::endpoints::{
    self, CHECK_DATA, LABEL_NODE, PLAN_REPAIRS, RUN_REPAIRS, Route, STATUS,
};
use anyhow::{Context, Result, ensure};
use client::HttpRequest;
use harness::report::number;
use harness::{Machine, ROOT_PASSWORD, ROOT_USER, Servers};
use http::{Method, StatusCode};
use platform::sync::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::servers::contents::BUCKET;

/// The pause of a loop, which leaves some processor time to the S3 load.
const PAUSE: Duration = Duration::from_millis(100);

/// Running loops. Dropping this ends them.
#[derive(Default)]
pub struct Requests {
    loops: JoinSet<()>,
    are_labels_held: Arc<AtomicBool>,
    outcomes: Arc<Mutex<BTreeMap<String, Outcomes>>>,
}

/// The responses for one method and path.
#[derive(Debug, Default)]
struct Outcomes {
    served: u64,
    last_refusal: String,
}

/// A request with its method and target.
type Named = (String, HttpRequest);

impl Requests {
    /// Sends all kinds of requests to each server.
    pub async fn all(servers: &Servers) -> Result<Self> {
        let mut requests = Self::default();
        let pause = PAUSE * servers.len() as u32;
        for machine in servers.iter() {
            let token = machine.admin_token()?;
            let mut repeat = |list, token: &str| requests.repeat(machine, list, token, pause);
            repeat(vec![get("/metrics")], &token);
            repeat(of_console(), &sign_in(machine).await?);
            repeat(labels(machine).await?, &token);
            let changes = [&RUN_REPAIRS.route, &CHECK_DATA.route, &PLAN_REPAIRS.route];
            repeat(changes.map(call).into(), &token);

            let routes = endpoints::ALL.iter().copied();
            let reads = Vec::from_iter(routes.filter(|route| route.method == Method::GET));
            for some in reads.chunks(reads.len().div_ceil(3)) {
                repeat(some.iter().copied().map(call).collect(), &token);
            }
        }
        Ok(requests)
    }

    /// Runs repairs and changes the weight of a disk, as fast as the server responds.
    pub async fn only_repairs(machine: &Machine) -> Result<Self> {
        let mut requests = Self::default();
        let token = machine.admin_token()?;
        for _ in 0..4 {
            for list in [labels(machine).await?, vec![call(&RUN_REPAIRS.route)]] {
                requests.repeat(machine, list, &token, Duration::ZERO);
            }
        }
        Ok(requests)
    }

    /// Stops or resumes the changes of a disk's weight. Each change restarts the pass that
    /// recomputes the placement of all chunks, and a run of the repairs waits for that pass.
    pub fn hold_labels(&self, are_held: bool) {
        self.are_labels_held.store(are_held, Ordering::Relaxed);
    }

    /// Waits until each kind of request has reached its handler, and ends the loops.
    pub async fn finish(self) -> Result<()> {
        harness::eventually("each request was served", || async {
            let all = self.outcomes.lock();
            let missing = Vec::from_iter(all.iter().filter(|(_, found)| found.served == 0));
            self.hold_labels(
                !missing
                    .iter()
                    .any(|(name, _)| name.contains(LABEL_NODE.route.path)),
            );
            ensure!(missing.is_empty(), "{missing:#?}");
            let total: u64 = all.values().map(|found| found.served).sum();
            number("other requests", format!("{total} of {} kinds", all.len()));
            Ok(())
        })
        .await
    }

    fn repeat(&mut self, machine: &Machine, list: Vec<Named>, token: &str, pause: Duration) {
        let mut authorized = Vec::new();
        for (name, request) in list {
            self.outcomes.lock().entry(name.clone()).or_default();
            authorized.push((
                name,
                request.header("authorization", format!("Bearer {token}")),
            ));
        }
        let address = machine.address.clone();
        let outcomes = self.outcomes.clone();
        let are_labels_held = self.are_labels_held.clone();
        self.loops.spawn(async move {
            let http = harness::http();
            for (name, request) in authorized.iter().cycle() {
                let is_held =
                    name.contains(LABEL_NODE.route.path) && are_labels_held.load(Ordering::Relaxed);
                if !is_held && let Ok(reply) = http.send(&address, request).await {
                    let mut all = outcomes.lock();
                    let found = all.entry(name.clone()).or_default();
                    // Some routes look for things that this store lacks.
                    if reply.status.is_success() || reply.status == StatusCode::NOT_FOUND {
                        found.served += 1;
                    } else {
                        found.last_refusal = format!("{} {}", reply.status, reply.text());
                    }
                }
                // waits: to limit the load
                tokio::time::sleep(pause).await;
            }
        });
    }
}

fn named(method: Method, target: &str, body: String) -> Named {
    let name = format!("{method} {target}");
    let request = HttpRequest::new(method, target).body(body);
    (
        name,
        request.timeout(harness::DEADLINE).max_reply_bytes(1 << 30),
    )
}

fn get(target: &str) -> Named {
    named(Method::GET, target, String::new())
}

fn call(route: &Route) -> Named {
    let query = match route.name {
        "OBJECT" => format!("bucket={BUCKET}&key=0"),
        "CHECK_SERVERS" => "without=a".into(),
        "PLAN_DRAIN" | "PLAN_REMOVAL" => "addr=2.a.kvfs:9002".into(),
        "RIGHTS" => "user=admin".into(),
        "RUN_REPAIRS" => "max=4".into(),
        _ if route.path.contains("/bucket/") => format!("bucket={BUCKET}"),
        _ => String::new(),
    };
    named(
        route.method.clone(),
        &format!("{}?{query}", route.path),
        String::new(),
    )
}

/// Returns requests that change the weight of a disk back and forth. Each change is sent to all
/// gateways.
async fn labels(machine: &Machine) -> Result<Vec<Named>> {
    let admin = machine.admin()?;
    let status = || async { Ok(admin.fetch(&STATUS).await?) };
    let status = machine.eventually("the status is served", status).await?;
    let node = &status.nodes[0];
    let target = format!("{}?addr={}", LABEL_NODE.route.path, node.addr);
    let set = |weight: u32| {
        named(
            Method::PUT,
            &target,
            json!({ "weight": weight }).to_string(),
        )
    };
    Ok(vec![set(node.weight + 1), set(node.weight)])
}

fn of_console() -> Vec<Named> {
    let link = json!({ "path": format!("/{BUCKET}/0"), "seconds": 60 });
    vec![
        get("/ui/"),
        get(STATUS.route.path),
        get(endpoints::BUCKETS.route.path),
        get(&format!("/{BUCKET}?list-type=2&delimiter=%2F")),
        get(&format!("/{BUCKET}/0")),
        named(Method::POST, "/v1/session/link", link.to_string()),
    ]
}

/// Returns the token of a session of the console.
async fn sign_in(machine: &Machine) -> Result<String> {
    let login = json!({ "id": ROOT_USER, "secret": ROOT_PASSWORD });
    let request = HttpRequest::new(Method::POST, "/v1/session").body(login.to_string());
    let attempt = || async {
        let reply = harness::http().send(&machine.address, &request).await?;
        let session: Value = serde_json::from_slice(&reply.body)?;
        Ok(session["session"].as_str().context(reply.text())?.into())
    };
    machine.eventually("root signs in", attempt).await
}
