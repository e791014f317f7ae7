//! Runs requests to openraft to their end, and stops openraft after a storage failure.

use openraft::errors::Fatal;
use tokio::task::JoinError;

use crate::failure::Failure;
use crate::raft::machine::Raft;

/// Stops openraft after a storage failure, and records failures that openraft reports.
pub(crate) async fn stop_on_failure(raft: Raft, failure: Failure) {
    let waiter = raft.wait(None);
    let stopped = waiter.metrics(
        |metrics| metrics.running_state.is_err(),
        "consensus stopped",
    );
    tokio::select! {
        biased;
        _ = failure.wait() => {}
        stopped = stopped => match stopped.map(|metrics| metrics.running_state) {
            Ok(Err(Fatal::Stopped)) | Ok(Ok(())) => return,
            Ok(Err(fatal)) => failure.note(fatal.to_string()),
            Err(error) => failure.note(error.to_string()),
        },
    }

    if let Err(error) = raft.shutdown().await {
        tracing::warn!(%error, "consensus did not stop cleanly");
    }
}

/// Runs a request in its own task, so that it completes even if its caller is dropped.
pub(crate) async fn spawn_uncancellable<T: Send + 'static>(
    request: impl Future<Output = T> + Send + 'static,
) -> Result<T, JoinError> {
    tokio::spawn(request).await
}
