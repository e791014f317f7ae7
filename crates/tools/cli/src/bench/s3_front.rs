//! `kvfs bench s3-front`: the cost of small S3 requests, without socket or disk.

use std::sync::Arc;

use admin_api::keys::NewAccessKey;
use anyhow::{Result, anyhow, ensure};
use api::ChunkStore;
use axum::Router;
use axum::body::{Body, to_bytes};
use bootstrap::seal::Sealer;
use bootstrap::{SystemClock, SystemEntropy};
use bytes::Bytes;
use consensus::Group;
use coord::Coordinator;
use datapath::Connect;
use domain::sigv4::{AccessKey, Unsigned};
use domain::view::NodeView;
use http::{Method, Request, StatusCode};
use objects::Objects;
use platform::Clock;
use s3::service::{S3Service, Settings, router};
use s3::store::Store;
use serde::Serialize;
use simio::sim_disk::SimDisk;
use tokio::runtime::Runtime;
use tower::ServiceExt;

use super::{Effort, Task, per_second, table};
use crate::session::Session;

/// The size of the objects.
const BYTES: usize = 4096;

#[derive(Debug, Serialize)]
struct S3FrontResult {
    op: &'static str,
    microseconds: f64,
}

/// Measures requests from their parsed HTTP header to the last byte of the response: signature,
/// permission, checksums, metadata and chunks. The store runs on the thread that is measured.
pub fn run(session: &mut Session<'_>, effort: Effort) -> Result<()> {
    // Measure on a new thread, because `measure` starts a Tokio runtime, which cannot be done
    // inside another one.
    let measured = std::thread::spawn(move || measure(effort)).join();
    let rows = measured.map_err(|_| anyhow!("the benchmark panicked"))??;
    session.show(&rows, |out, rows| {
        let mut lines = vec![vec!["op".to_string(), "microseconds".to_string()]];
        let line =
            |row: &S3FrontResult| vec![row.op.to_string(), format!("{:.1}", row.microseconds)];
        lines.extend(rows.iter().map(line));
        table(out, &lines)
    })
}

fn measure(effort: Effort) -> Result<Vec<S3FrontResult>> {
    let key = AccessKey {
        id: "bench".into(),
        secret: b"a secret for one benchmark".to_vec(),
        region: "us-east-1".into(),
    };
    let clock = Arc::new(SystemClock::new());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let store = runtime.block_on(start_store(&key, clock.clone()))?;
    let router = router(S3Service {
        requests: Arc::default(),
        providers: None,
        store: Arc::new(store),
        settings: Arc::new(Settings {
            cors: Vec::new(),
            region: None,
            domain: None,
            is_tls: false,
            ignores_acl_headers: false,
            allows_acl_grants: true,
            min_part_bytes: s3::service::MIN_PART_BYTES,
        }),
        clock: clock.clone(),
        audit: None,
    });

    let client = Client {
        router,
        key,
        clock,
        runtime,
    };
    client.send_request(Method::PUT, "/bench", Bytes::new())?;
    let content = Bytes::from(vec![7; BYTES]);
    client.send_request(Method::PUT, "/bench/key", content.clone())?;

    let mut tasks = [
        Asking {
            client: &client,
            method: Method::GET,
            content: Bytes::new(),
        },
        Asking {
            client: &client,
            method: Method::PUT,
            content,
        },
    ];
    let speeds = per_second(&mut tasks, effort);
    let rows = ["GET of 4 KiB", "PUT of 4 KiB"].into_iter().zip(speeds);
    let row = |(op, speed)| S3FrontResult {
        op,
        microseconds: 1e6 / speed,
    };
    Ok(rows.map(row).collect())
}

/// Starts a store with one data node and one coordinator, on a disk in memory.
async fn start_store(key: &AccessKey, clock: Arc<dyn Clock>) -> Result<Store> {
    let disk = Arc::new(SimDisk::new(0));
    let entropy = Arc::new(SystemEntropy);
    let options = dn::Options {
        reserve_bytes: Some(0),
        ..dn::Options::default()
    };
    let node = dn::Node::open(
        disk.clone(),
        clock.clone(),
        entropy.clone(),
        "/data".into(),
        options,
    );
    let nodes = Arc::new(OnlyNode(Arc::new(node.await?)));

    let group = Group::open(consensus::Settings::simulated("/meta"), disk, clock.clone()).await?;
    let settings = coord::Settings {
        nodes: vec!["node".into()],
        sealer: Sealer::new([&key.secret[..]]),
        ..coord::Settings::default()
    };
    let started = Coordinator::start(
        group,
        nodes.clone(),
        clock.clone(),
        entropy.clone(),
        settings,
    );
    let coordinator = Arc::new(started.await?);
    let new_key = NewAccessKey {
        id: key.id.clone(),
        secret: String::from_utf8(key.secret.clone())?,
        user: "bench".into(),
    };
    coordinator.put_access_key(&new_key).await?;

    let settings = objects::Settings {
        copies: 1,
        write_quorum: 1,
        ..objects::Settings::default()
    };
    let objects = Objects::start(coordinator.clone(), nodes, settings);
    objects.until_ready(false).await;
    let store = Store::new(objects, coordinator, clock, entropy);
    store.until_keyed().await;
    Ok(store)
}

struct OnlyNode(Arc<dyn ChunkStore>);

impl Connect for OnlyNode {
    fn connect(&self, _: &NodeView) -> Arc<dyn ChunkStore> {
        self.0.clone()
    }
}

struct Client {
    router: Router,
    key: AccessKey,
    clock: Arc<SystemClock>,
    runtime: Runtime,
}

impl Client {
    /// Sends a signed request. Returns the number of bytes in the response.
    fn send_request(&self, method: Method, path: &str, content: Bytes) -> Result<usize> {
        let unsigned = Unsigned {
            method: method.as_str(),
            host: "localhost",
            path,
            query: &[],
            headers: &[],
            payload: None,
        };
        let query = self.key.presign(&unsigned, self.clock.wall_ms(), 60);
        let request = Request::builder()
            .method(method)
            .uri(format!("{path}?{query}"))
            .header("host", "localhost")
            .header("content-length", content.len())
            .body(Body::from(content))?;
        self.runtime.block_on(async {
            let response = self.router.clone().oneshot(request).await?;
            ensure!(response.status() == StatusCode::OK, "{response:?}");
            Ok(to_bytes(response.into_body(), BYTES).await?.len())
        })
    }
}

struct Asking<'a> {
    client: &'a Client,
    method: Method,
    content: Bytes,
}

impl Task for Asking<'_> {
    fn step(&mut self) -> u64 {
        let asked =
            self.client
                .send_request(self.method.clone(), "/bench/key", self.content.clone());
        u64::from(asked.is_ok())
    }
}
