//! `kvfs ready`: a health check for containers, which have no `curl`.

use std::sync::Arc;
use std::time::Duration;

use admin_api::AdminError;
use anyhow::Result;
use bootstrap::{SystemClock, durations};
use clap::Args;
use client::{Http, HttpRequest};
use http::Method;
use serde_json::{Value, json};

use crate::session::Session;

const ASK_EVERY: Duration = Duration::from_millis(100);

/// Check whether the store accepts writes, and this server is ready.
///
/// A server is ready when it has caught up with the metadata, and its disks hold their copies.
/// Wait for this before you stop the next server.
#[derive(Args)]
pub struct Ready {
    /// Retry for up to this long, such as 30s.
    #[arg(long, default_value = "0s", value_name = "DURATION", value_parser = durations::parse)]
    wait: Duration,
}

impl Ready {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let begun = tokio::time::Instant::now();
        // Retry after any error. A server that has just started has not even written the file with
        // its address yet.
        while let Err(error) = send_request(session).await {
            if begun.elapsed() >= self.wait {
                return Err(error);
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
        session.show(&json!({ "status": "ready" }), |out, _| {
            writeln!(out, "ready")
        })
    }
}

async fn send_request(session: &Session<'_>) -> Result<()> {
    let (address, connector) = session.gateway()?;
    let http = Http::new(connector, Arc::new(SystemClock::new()), None);
    let get = async |path| {
        let reply = http
            .send(&address, &HttpRequest::new(Method::GET, path))
            .await;
        reply.map_err(|error| AdminError::Unavailable(error.to_string()))
    };
    let mut reply = get("/readyz").await?;
    if reply.status.is_success() {
        // A maintenance page has the status 200 too.
        let body: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        if body["status"] != "ready" {
            let reason = format!("{address}: {}", client::not_a_store(reply.status));
            return Err(AdminError::Unavailable(reason).into());
        }
        reply = get(api::routes::SERVING).await?;
        // Only a 5xx means "not ready". Processes other than `kvfs server` lack this route, and
        // respond with a 4xx.
        if !reply.status.is_server_error() {
            return Ok(());
        }
    }
    let body: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    let reason = body["error"]
        .as_str()
        .map_or_else(|| reply.text(), str::to_string);
    Err(AdminError::Unavailable(reason).into())
}
