//! Runs the tasks of a round, and records their results.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::{StreamExt, stream};

use super::failures::Failure;
use super::keys::{Done, Task, invalid};
use super::paths::{Folders, HIDDEN, groups};
use super::{Mirror, Round};
use crate::error::{Result, TransferError};

const SURPLUS: &str = "only the target has it; --once --prune deletes it";

type Outcome = (Task, Result<Done>);

impl Mirror {
    /// Works on several keys at a time, and saves those that fail. All requests end before it
    /// returns, so that none can overtake one of the next round.
    pub(super) async fn work(&mut self, tasks: Vec<Task>, round: &mut Round) -> Result<()> {
        for (tasks, jobs) in groups(tasks, self.copier.options.jobs) {
            let mut tasks = tasks.into_iter();
            while tasks.len() > 0 {
                // If a store is down, each further key would wait for all of its attempts.
                let slow = AtomicUsize::new(0);
                let next = || (slow.load(Ordering::Relaxed) < jobs).then(|| tasks.next())?;
                let run = async |mut task: Task| {
                    let done = self.copier.run(&mut task).await;
                    let is_slow = done.as_ref().is_err_and(TransferError::is_transient);
                    slow.fetch_add(is_slow.into(), Ordering::Relaxed);
                    (task, done)
                };
                let running = stream::iter(std::iter::from_fn(next)).map(&run);
                let results: Vec<_> = running.buffer_unordered(jobs).collect().await;

                if slow.into_inner() > 0 {
                    self.check_timeline().await?;
                }
                for (task, done) in self.with_hidden(results).await.into_values() {
                    self.record(task, done, round);
                }
                self.failures.save(&self.copier.job).await?;
            }
        }
        Ok(())
    }

    /// Adds a failure for each key that the target does not list, now that all writes have ended.
    async fn with_hidden(&self, results: Vec<Outcome>) -> BTreeMap<(String, bool), Outcome> {
        let folders = Folders::default();
        let check = async |(task, done): Outcome| {
            let hidden = match &done {
                Ok(done) => self.copier.hidden(&task.key, done, &folders).await,
                Err(_) => Ok(Vec::new()),
            };
            let keys = hidden.iter().flatten();
            let mut all: Vec<_> = keys
                .map(|key| (self.task(key.clone(), None), Err(invalid(HIDDEN))))
                .collect();
            all.push((task, hidden.and(done)));
            all
        };
        let checks = stream::iter(results)
            .map(&check)
            .buffer_unordered(self.copier.options.jobs);
        let mut all = checks.concat().await;
        // Of two results for a key, the later one stays: a failure, and that of its own task.
        all.sort_by_key(|(task, done)| (done.is_err(), task.original.is_some()));
        all.into_iter()
            .map(|entry| ((entry.0.key.clone(), entry.0.known.is_unnamed), entry))
            .collect()
    }

    fn record(&mut self, task: Task, done: Result<Done>, round: &mut Round) {
        let mut reason = None;
        match done {
            Ok(Done::Copied(bytes)) => {
                round.copied += 1;
                round.copied_bytes += bytes;
            }
            Ok(Done::Updated) => round.updated += 1,
            Ok(Done::Deleted) => round.deleted += 1,
            Ok(Done::Equal) => round.equal += 1,
            Ok(Done::Nothing) => {}
            Ok(Done::Surplus) => {
                round.surplus += 1;
                reason = self.copier.options.deletes.then(|| SURPLUS.to_string());
            }
            Err(error) => {
                round.missed += 1;
                reason = Some(error.to_string());
            }
        }
        let Task { key, known, .. } = task;
        round
            .problems
            .extend(reason.iter().map(|reason| format!("{key}: {reason}")));
        self.failures
            .set(&key, reason.map(|reason| Failure { reason, known }));
    }
}
