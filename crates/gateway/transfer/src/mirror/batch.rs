//! Runs a batch of copies into another S3 store, the *target*, for `kvfs mirror` and for a
//! replication rule.
//!
//! Each *task* brings one key up to date. A target that treats keys as paths can *hide* a key:
//! after `a` is written, for example, it may no longer list `a/b`.

use std::vec;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, stream};

use super::keys::{Copier, Done, Task};
use super::paths::Folders;
use crate::error::{Result, TransferError};

/// The copiers and the limits of a batch.
pub struct Batch<'a> {
    /// One copier for each prefix. There is at least one.
    pub copiers: &'a [Copier],
    /// The number of keys that are copied at the same time.
    pub jobs: usize,
    /// The number of keys that are looked up in the target's list at the same time.
    pub list_jobs: usize,
    /// After this many transient errors, no further task begins. If a store is down, each further
    /// key would wait for all of its attempts.
    pub max_transient_errors: usize,
}

/// A task that has ended.
pub struct Outcome {
    /// The key, and what is known about it afterwards.
    pub task: Task,
    /// What was done to the key at the target.
    pub done: Result<Done>,
    /// The other keys that the target no longer lists, because the new copy hides them.
    pub hidden: Vec<String>,
}

impl Batch<'_> {
    /// Runs tasks, and then checks that the target lists their keys. The tasks that have not begun
    /// stay in `tasks`. All requests end before this returns.
    ///
    /// After a transient error, it awaits `check_stores` and fails with its error, so that an
    /// outage does not count as the failure of single keys.
    pub async fn run(
        &self,
        tasks: &mut vec::IntoIter<Task>,
        check_stores: impl Future<Output = Result<()>>,
    ) -> Result<Vec<Outcome>> {
        let mut running = FuturesUnordered::new();
        let mut results = Vec::new();
        let mut transient_errors = 0;
        loop {
            while running.len() < self.jobs
                && transient_errors < self.max_transient_errors
                && let Some(task) = tasks.next()
            {
                running.push(self.copy(task).boxed());
            }
            let Some((task, done)) = running.next().await else {
                break;
            };
            transient_errors += usize::from(done.as_ref().is_err_and(TransferError::is_transient));
            results.push((task, done));
        }
        if transient_errors > 0 {
            check_stores.await?;
        }

        // One copy can hide another, so the lists are read only after all writes have ended.
        let folders = Folders::default();
        let mut checks = Vec::new();
        for (task, done) in results {
            checks.push(self.check_list(task, done, &folders).boxed());
        }
        let checks = stream::iter(checks).buffer_unordered(self.list_jobs);
        let outcomes: Vec<Outcome> = checks.collect().await;
        Ok(outcomes)
    }

    async fn copy(&self, mut task: Task) -> (Task, Result<Done>) {
        let done = self.copier_of(&task.key).run(&mut task).await;
        (task, done)
    }

    /// Fails a task whose copy the target does not list, and finds the keys that its copy hides.
    async fn check_list(&self, task: Task, mut done: Result<Done>, folders: &Folders) -> Outcome {
        let mut hidden = Vec::new();
        if let Ok(work) = &done {
            let copier = self.copier_of(&task.key);
            let found = copier.hidden(&task.key, work, folders).await;
            match found {
                Ok(keys) => hidden = keys,
                Err(error) => done = Err(error),
            }
        }
        Outcome { task, done, hidden }
    }

    fn copier_of(&self, key: &str) -> &Copier {
        let mut copiers = self.copiers.iter();
        let found = copiers.find(|copier| key.starts_with(&copier.options.prefix));
        found.unwrap_or(&self.copiers[0])
    }
}
