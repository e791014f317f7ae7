//! The client with which `kvfs backup` calls the store that it backs up. It sends the messages of
//! `api::offsite`.

use std::time::Duration;

use api::AdminError;
use api::endpoints::requests::Nothing;
use api::endpoints::{Endpoint, Route};
use api::offsite::{self, BackupRequest, ORDER_ROUTE, OperatorRequest, PULL_ROUTE};
use api::retry::retry;
use bytes::Bytes;
use client::HttpAdmin;
use serde::de::DeserializeOwned;

/// Number of attempts for a request of a long operation, and the pause between them. Together they
/// outlast an election.
const MAX_ATTEMPTS: u32 = 6;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// A client for the store. It authenticates with the token from a backup's key file, or with the
/// admin token.
#[derive(Clone)]
pub struct StoreClient(pub HttpAdmin);

type AdminResult<T> = Result<T, AdminError>;

impl StoreClient {
    /// Sends a request of a backup run.
    pub async fn pull<T: DeserializeOwned>(&self, request: &BackupRequest) -> AdminResult<T> {
        Ok(self
            .send(&PULL_ROUTE, offsite::encode(request, &[]))
            .await?
            .0)
    }

    /// Sends a request of an operator.
    pub async fn order<T: DeserializeOwned>(&self, order: &OperatorRequest) -> AdminResult<T> {
        Ok(self
            .send(&ORDER_ROUTE, offsite::encode(order, &[]))
            .await?
            .0)
    }

    /// Repeats a message while the store is unavailable. Returns the decoded response, and the
    /// chunk bytes that follow it.
    pub(crate) async fn send_with_retries<T: DeserializeOwned>(
        &self,
        route: &Route,
        message: Bytes,
    ) -> AdminResult<(T, Bytes)> {
        with_retries(|| self.send(route, message.clone())).await
    }

    /// Calls an endpoint without arguments, and repeats the call while the store is unavailable.
    /// The endpoint must be safe to repeat.
    pub(crate) async fn fetch_with_retries<T: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<Nothing, Nothing, T>,
    ) -> AdminResult<T> {
        with_retries(|| self.0.fetch(endpoint)).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        route: &Route,
        message: Bytes,
    ) -> AdminResult<(T, Bytes)> {
        offsite::decode(&self.exchange(route, message).await?)
    }

    /// Sends a message, and returns the response without decoding it.
    pub(crate) async fn exchange(&self, route: &Route, message: Bytes) -> AdminResult<Bytes> {
        match self.0.forward(route, "", message).await {
            // An unknown backup name has its own error code, so a plain `NotFound` means that the
            // store does not have this endpoint.
            Err(AdminError::NotFound(why)) => {
                let needs = "`kvfs backup` needs the S3 port of `kvfs server` 0.6 or later";
                Err(AdminError::NotFound(format!("{needs}: {why}")))
            }
            response => response,
        }
    }
}

/// Repeats a request while the store is unavailable, for long enough to outlast an election.
pub(crate) async fn with_retries<T, F: Future<Output = AdminResult<T>>>(
    attempt: impl Fn() -> F,
) -> AdminResult<T> {
    retry(attempt, |error, failures| match error {
        AdminError::Unavailable(_) if failures.count < MAX_ATTEMPTS => Ok(RETRY_PAUSE),
        error => Err(error),
    })
    .await
}
