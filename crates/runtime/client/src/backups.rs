//! The client with which backups and restores call a store. It sends the messages of
//! `admin_api::recovery::offsite`.

use std::time::Duration;

use admin_api::AdminError;
use admin_api::endpoints::requests::Nothing;
use admin_api::endpoints::{Endpoint, Route};
use admin_api::recovery::offsite::{
    self, BackupRequest, Expectations, ORDER_ROUTE, OperatorRequest, PULL_ROUTE, PinnedState,
};
use bytes::Bytes;
use domain::feed::sites::RollbackRow;
use platform::retry::retry;
use serde::de::DeserializeOwned;

use crate::HttpAdmin;

/// Number of attempts for a request of a long operation, and the pause between them. Together they
/// outlast an election.
const MAX_ATTEMPTS: u32 = 6;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The lowest level of a store that is backed up. A store of release 0.9.0 stays at this level for
/// as long as one of its voters has been down since the upgrade.
const LOWEST_STORE_LEVEL: u32 = 19;

/// The advice for a store that is too old for this program.
pub const UPGRADE_THE_STORE: &str = "the store runs a release before 0.9, or not all its \
    servers have started since its upgrade. Upgrade the store, and start all its servers";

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

    /// Begins a backup run. Returns the pinned state, and the number of its contents whose bytes
    /// are only in the store from which they move in.
    pub async fn begin_run(&self, backup_run: u64) -> AdminResult<(PinnedState, u64)> {
        let request = offsite::encode(&BackupRequest::Begin(backup_run), &[]);
        let (pinned, rest) = self.send::<PinnedState>(&PULL_ROUTE, request).await?;
        if rest.is_empty() {
            return Ok((pinned, 0));
        }
        Ok((pinned, offsite::decode::<u64>(&rest)?.0))
    }

    /// Sends a request of an operator.
    pub async fn order<T: DeserializeOwned>(&self, order: &OperatorRequest) -> AdminResult<T> {
        Ok(self
            .send(&ORDER_ROUTE, offsite::encode(order, &[]))
            .await?
            .0)
    }

    /// Fails if the store is too old for the requests of an operator, and says that it must be
    /// upgraded. Any other problem is left to the request that follows.
    pub async fn ensure_supported(&self) -> AdminResult<()> {
        // Every supported release knows this request, and no earlier one does.
        match self.order::<bool>(&OperatorRequest::HasOtherSites).await {
            Err(AdminError::Invalid(_)) => Err(AdminError::Conflict(
                "the store runs a release before 0.9, so nothing was changed. Upgrade the store"
                    .into(),
            )),
            _ => Ok(()),
        }
    }

    /// Returns the rollback that waits for the operator's choice, if there is one.
    pub async fn pending_rollback(&self) -> AdminResult<Option<RollbackRow>> {
        self.order(&OperatorRequest::DescribeRollback).await
    }

    /// Asks the store what it expects of the backup's key and target. Fails if the store is too old
    /// for a backup run.
    pub async fn expectations(&self) -> AdminResult<Expectations> {
        let response = self.pull::<Expectations>(&BackupRequest::Expectations);
        match response.await {
            Ok(expectations) if expectations.level >= LOWEST_STORE_LEVEL => Ok(expectations),
            Ok(_) | Err(AdminError::Invalid(_)) => {
                Err(AdminError::Conflict(UPGRADE_THE_STORE.into()))
            }
            Err(error) => Err(error),
        }
    }

    /// Repeats a message while the store is unavailable. Returns the decoded response, and the
    /// chunk bytes that follow it.
    pub async fn send_with_retries<T: DeserializeOwned>(
        &self,
        route: &Route,
        message: Bytes,
    ) -> AdminResult<(T, Bytes)> {
        with_retries(|| self.send(route, message.clone())).await
    }

    /// Calls an endpoint without arguments, and repeats the call while the store is unavailable.
    /// The endpoint must be safe to repeat.
    pub async fn fetch_with_retries<T: DeserializeOwned>(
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
        match self.0.forward(route, "", message).await {
            // An unknown backup name has its own error code, so a plain `NotFound` means that the
            // store does not have this endpoint.
            Err(AdminError::NotFound(why)) => Err(AdminError::NotFound(format!(
                "this command needs the S3 port of `kvfs server` 0.9 or later. To finish a restore \
                 of the separate roles, name a coordinator with --coord: {why}"
            ))),
            response => offsite::decode(&response?),
        }
    }
}

/// Repeats a request while the store is unavailable, for long enough to outlast an election.
pub async fn with_retries<T, F: Future<Output = AdminResult<T>>>(
    attempt: impl Fn() -> F,
) -> AdminResult<T> {
    retry(attempt, |error, failures| match error {
        AdminError::Unavailable(_) if failures.count < MAX_ATTEMPTS => Ok(RETRY_PAUSE),
        error => Err(error),
    })
    .await
}
