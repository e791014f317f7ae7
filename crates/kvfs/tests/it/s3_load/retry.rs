//! Sends S3 requests to several gateways, and retries them as SDKs do.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use client::s3::S3Path;
use client::{NativeError, S3};
use harness::eventually;
use http::{HeaderMap, Method};
use platform::sync::watch;

/// Attempts for a request. This is the default of the AWS SDKs.
const ATTEMPTS: usize = 3;

/// The gateways of a store, as the clients behind a load balancer see them.
pub struct Gateways {
    clients: watch::Sender<Vec<S3>>,
    requests: AtomicUsize,
    retries: AtomicU64,
}

impl Gateways {
    /// Waits until each gateway accepts the access key of its client, which may be new.
    pub async fn connect(clients: Vec<S3>) -> Result<Self> {
        for s3 in &clients {
            let list = || async {
                Ok(s3
                    .send_request(Method::GET, S3Path::default(), HeaderMap::new(), "")
                    .await?)
            };
            eventually("the key is accepted", list).await?;
        }
        Ok(Self {
            clients: watch::Sender::new(clients),
            requests: AtomicUsize::new(0),
            retries: AtomicU64::new(0),
        })
    }

    /// Sends later attempts to `clients`. While there are none, attempts wait.
    pub fn replace(&self, clients: Vec<S3>) {
        self.clients.send_replace(clients);
    }

    /// Returns the number of attempts that were repeated.
    pub fn retries(&self) -> u64 {
        self.retries.load(Ordering::Relaxed)
    }

    /// Repeats a request after a [transient](is_transient) error, with exponential backoff and at
    /// most [`ATTEMPTS`] attempts. Each attempt goes to the next gateway.
    pub async fn retry<T, F>(&self, request: impl Fn(S3) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let first = self.requests.fetch_add(1, Ordering::Relaxed);
        let mut attempt = 0;
        loop {
            let outcome = request(self.client(first + attempt).await?).await;
            attempt += 1;
            if attempt == ATTEMPTS || !outcome.as_ref().is_err_and(is_transient) {
                return outcome;
            }
            self.retries.fetch_add(1, Ordering::Relaxed);
            // waits: as an SDK does
            tokio::time::sleep(Duration::from_millis(100 << attempt)).await;
        }
    }

    async fn client(&self, nth: usize) -> Result<S3> {
        let mut clients = self.clients.subscribe();
        let clients = clients.wait_for(|all| !all.is_empty()).await;
        let clients = clients.context("waiting for a gateway")?;
        Ok(clients[nth % clients.len()].clone())
    }
}

/// Returns whether an error is a broken connection or a status of 500 or more. The request may have
/// had its effect.
pub fn is_transient(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        Some(NativeError::Refused { status, .. }) => status.is_server_error(),
        other => other.is_some(),
    }
}
