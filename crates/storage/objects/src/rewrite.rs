//! Runs *rewrites*, which store the existing objects of a bucket again with the redundancy of its
//! policy, and can compress them (see [`domain::change::rewrite`]).
//!
//! The bytes pass through this gateway, within its budget of memory, a few objects at a time.

mod compressing;
mod equal;
mod job;
mod version;

use std::time::Duration;

use api::Query;
use domain::change::Refusal;
use domain::feed::Cursor;
use domain::policy::Redundancy;
use domain::record::ObjectName;
use futures_util::future::BoxFuture;

use self::job::{Job, SpaceBudget};
use self::version::{Holder, Task};
use crate::error::ObjectError;
use crate::service::Objects;

/// Interval between checks for unfinished rewrites.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// The option `--all` of `kvfs bucket rewrite` starts the buckets' rewrites one after another. The
/// work begins only once none was added for this long, so that buckets which share chunks are
/// handled together.
const STARTED_WITHIN: Duration = Duration::from_millis(500);

impl Objects {
    /// Works on the rewrites of buckets whenever there are any. Never returns.
    pub fn follow_rewrites(&self) -> BoxFuture<'static, ()> {
        let objects = self.clone();
        Box::pin(async move {
            let mut view = objects.views();
            loop {
                let revision = view.get().keys_revision;
                let is_left = objects.rewrite_buckets().await.unwrap_or_else(|error| {
                    tracing::debug!(%error, "a rewrite was interrupted, will continue");
                    true
                });
                if is_left {
                    tokio::time::sleep(LOOK_EVERY).await;
                } else {
                    // This cannot fail, because `objects` owns the sender.
                    drop(view.wait_for(|view| view.keys_revision != revision).await);
                }
            }
        })
    }

    /// Completes the rewrites on which no other gateway works. Returns whether there were any at
    /// all.
    pub fn rewrite_buckets(&self) -> BoxFuture<'_, Result<bool, ObjectError>> {
        Box::pin(async move {
            let mut all = self.query(Query::rewrites()).await?;
            let mut seen = 0;
            while all.len() > seen {
                seen = all.len();
                tokio::time::sleep(STARTED_WITHIN).await;
                all = self.query(Query::rewrites()).await?;
            }

            let mut compressing = Vec::new();
            if !all.is_empty() {
                compressing = self.query(Query::compressing_rewrites()).await?;
            }
            let mut compressed = Vec::new();
            for (bucket, row) in &all {
                if compressing.contains(&row.id) {
                    compressed.push(bucket.clone());
                }
            }
            let mut compresses_all = false;
            if !compressed.is_empty() {
                self.reload_compression().await?;
                compresses_all = self.compresses_all(&compressed).await?;
            }

            // Buckets can share chunks, which are freed only once all of those buckets are
            // rewritten. So one gateway does all rewrites together: the gateway that claims the
            // oldest one.
            all.sort_by_key(|(_, row)| row.id);
            let space_budget = SpaceBudget::new(compresses_all);
            let mut jobs = Vec::new();
            for (bucket, row) in &all {
                // If the policies differ, this gateway has not yet learned the policy that the
                // rewrite is for, so skip the bucket for now.
                if self.policy(bucket).keep == row.keep {
                    let compresses = compressing.contains(&row.id);
                    match Job::claim(self, bucket, row, compresses, &space_budget).await {
                        Err(ObjectError::Refused(Refusal::Changed)) => break,
                        job => jobs.push(job?),
                    }
                }
            }

            match equal::rewrite(&jobs).await {
                Err(ObjectError::Refused(Refusal::Changed)) => return Ok(true),
                outcome => outcome?,
            }
            for job in &jobs {
                match job.run().await {
                    Err(ObjectError::Refused(Refusal::Changed)) => {}
                    outcome => outcome?,
                }
            }
            Ok(!all.is_empty())
        })
    }

    /// Gives the bucket's redundancy to a version in its history, the list of changes that also
    /// keeps replaced objects. The version is the one that was replaced by the change just before
    /// `place`.
    pub fn rewrite_kept(
        &self,
        name: ObjectName,
        place: Cursor,
    ) -> BoxFuture<'_, Result<(), ObjectError>> {
        Box::pin(async move {
            let policy = self.resolve_policy(&name.bucket, Redundancy::AsConfigured, None)?;
            let task = Task {
                objects: self,
                name,
                holder: Holder::Change(place),
                policy,
                compresses: false,
                may_borrow: false,
                compresses_all: false,
            };
            task.run().await.map(drop)
        })
    }
}
