//! The background tasks of a process.

use futures_util::future::BoxFuture;
use platform::background::essential;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Tasks that end together.
#[derive(Default)]
pub struct Tasks {
    tracker: TaskTracker,
    abort: CancellationToken,
}

impl Tasks {
    /// Runs `work` until it ends, or until [`Self::abort`]. A panic in the task ends the process.
    pub fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        // Box the future, so that tokio's task code is compiled for only one type.
        let work: BoxFuture<'static, ()> = Box::pin(work);
        self.tracker.spawn(
            self.abort
                .clone()
                .run_until_cancelled_owned(essential(name, work)),
        );
    }

    /// Waits until all tasks have ended.
    pub async fn join(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }

    /// Drops all tasks, including tasks that are spawned later.
    pub fn abort(&self) {
        self.abort.cancel();
    }
}
