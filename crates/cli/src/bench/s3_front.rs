//! `kvfs bench s3-front`: the cost of the S3 protocol for small requests, without socket or disk.

use std::sync::Arc;

use anyhow::{Result, anyhow, ensure};
use api::Clock;
use axum::Router;
use axum::body::{Body, to_bytes};
use bootstrap::SystemClock;
use bytes::Bytes;
use domain::sigv4::{AccessKey, Unsigned};
use http::{Method, Request, StatusCode};
use s3::front::{Front, Settings, router};
use s3::memory::Memory;
use s3::store;
use serde::Serialize;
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
/// permission, checksums and documents. The objects are in memory.
pub fn run(session: &mut Session<'_>, effort: Effort) -> Result<()> {
    // A runtime cannot start inside of another one.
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
    let known = store::AccessKey {
        secret: key.secret.clone(),
        user: "bench".into(),
    };
    let now = clock.clone();
    let store = Memory::new([(key.id.clone(), known)], move || now.wall_ms());
    let router = router(Front {
        providers: None,
        store: Arc::new(store),
        settings: Arc::new(Settings {
            cors: Vec::new(),
            region: None,
            domain: None,
            is_tls: false,
        }),
        clock: clock.clone(),
        audit: None,
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let client = Client {
        router,
        key,
        clock,
        runtime,
    };
    client.ask(Method::PUT, "/bench", Bytes::new())?;
    let content = Bytes::from(vec![7; BYTES]);
    client.ask(Method::PUT, "/bench/key", content.clone())?;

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

struct Client {
    router: Router,
    key: AccessKey,
    clock: Arc<SystemClock>,
    runtime: Runtime,
}

impl Client {
    /// Sends a signed request. Returns the number of bytes in the response.
    fn ask(&self, method: Method, path: &str, content: Bytes) -> Result<usize> {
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
        let asked = self
            .client
            .ask(self.method.clone(), "/bench/key", self.content.clone());
        u64::from(asked.is_ok())
    }
}
