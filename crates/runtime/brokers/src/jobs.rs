//! The queue between the callers of `publish` and the task of a target.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::broker::{Message, PublishError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

/// The time for connecting and publishing together. Webhooks get the same.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// A task without a job closes its connections after this time.
pub(crate) const IDLE: Duration = Duration::from_secs(30);

/// Maximum number of jobs in a queue, and of jobs that a task has taken from it. That is enough for
/// the rounds of 16 buckets. Further callers wait.
pub(crate) const MAX_JOBS: usize = 256;

/// A message whose caller waits for the broker's acknowledgement.
pub(crate) struct Job {
    pub message: Message,
    /// When the caller stops waiting.
    pub deadline: Instant,
    /// What the caller reports at the deadline, if the task knows more than [`late`] says.
    pub timeout_error: Arc<OnceLock<PublishError>>,
    reply: Option<oneshot::Sender<Result<(), PublishError>>>,
}

impl Job {
    pub fn new(message: Message) -> (Self, oneshot::Receiver<Result<(), PublishError>>) {
        let (reply, result) = oneshot::channel();
        let job = Self {
            message,
            deadline: Instant::now() + TIMEOUT,
            timeout_error: Arc::default(),
            reply: Some(reply),
        };
        (job, result)
    }

    /// Returns whether the caller still waits for a result.
    pub fn is_awaited(&self) -> bool {
        self.reply.as_ref().is_some_and(|reply| !reply.is_closed())
    }

    /// Gives the caller its result, unless it has one already or was cancelled.
    pub fn finish(&mut self, result: Result<(), String>) {
        self.finish_with(result.map_err(PublishError::Failed));
    }

    /// Like [`Self::finish`], for any kind of error.
    pub fn finish_with(&mut self, result: Result<(), PublishError>) {
        if let Some(reply) = self.reply.take() {
            // A caller that was cancelled sends the event again later.
            reply.send(result).ok();
        }
    }
}

/// The receiving end of the queue. It skips the jobs of cancelled callers.
pub(crate) struct Jobs(mpsc::Receiver<Job>);

impl Jobs {
    pub fn channel() -> (mpsc::Sender<Job>, Self) {
        let (sender, receiver) = mpsc::channel(MAX_JOBS);
        (sender, Self(receiver))
    }

    /// Waits for a job. Returns `None` once the queue is closed and empty. It is safe to cancel.
    pub async fn next(&mut self) -> Option<Job> {
        loop {
            let job = self.0.recv().await?;
            if job.is_awaited() {
                return Some(job);
            }
        }
    }

    /// Like [`Self::next`], but closes the queue if it stays empty until `idle_at`.
    pub async fn next_or_close(&mut self, idle_at: Instant) -> Option<Job> {
        if let Ok(job) = timeout_at(idle_at, self.next()).await {
            return job;
        }
        self.0.close();
        // A caller may have got its place in the queue just before.
        timeout(TIMEOUT, self.next()).await.ok()?
    }

    /// Returns a job that is already in the queue.
    pub fn waiting(&mut self) -> Option<Job> {
        std::iter::from_fn(|| self.0.try_recv().ok()).find(Job::is_awaited)
    }
}

/// Runs `work`, and fails if it has not ended at the deadline.
pub(crate) async fn before<T>(
    deadline: Instant,
    work: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    timeout_at(deadline, work).await.map_err(|_| late())?
}

/// Returns the error for a missed deadline.
pub(crate) fn late() -> String {
    format!("the broker does not respond within {} s", TIMEOUT.as_secs())
}
