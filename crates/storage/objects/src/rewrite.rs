//! Gives the existing objects of a bucket the redundancy of its policy (see
//! [`domain::change::rewrite`]).
//!
//! The bytes pass through this gateway, within its budget of memory, a few objects at a time.

mod version;

use std::time::Duration;

use api::Query;
use api::sync::Mutex;
use domain::change::rewrite::{Rewrite, RewriteProgress, RewriteRow, RewriteStep};
use domain::change::{Change, Refusal};
use domain::feed::{Cursor, PageQuery, Start};
use domain::level::HISTORY_LEVEL;
use domain::policy::Redundancy;
use domain::record::ObjectName;
use domain::version::{Entry, ListRequest, Listed};
use domain::{BucketName, LogPosition, ObjectKey};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::version::{Holder, Task};
use crate::error::ObjectError;
use crate::policy::ResolvedPolicy;
use crate::service::Objects;

/// Versions between two saves of the progress.
const PAGE: usize = 64;
/// Versions that are written at the same time. A guess: enough for the latency of small ones, and
/// few enough to leave most of a gateway to its clients.
const AT_A_TIME: usize = 4;
/// Interval between looks at rewrites that are not done.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// The pause after a failed write doubles up to this, because each attempt can leave garbage.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// If no version could be written for this long, those that fail no longer hold up the others. It
/// is twice the default time between two backups, for which deletes can wait.
const WRITABLE_WITHIN: Duration = Duration::from_secs(600);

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
                    // `objects` owns the sender.
                    drop(view.wait_for(|view| view.keys_revision != revision).await);
                }
            }
        })
    }

    /// Completes the rewrites on which no other gateway works. Returns whether there were any at
    /// all.
    pub fn rewrite_buckets(&self) -> BoxFuture<'_, Result<bool, ObjectError>> {
        Box::pin(async move {
            let all = self.query(Query::rewrites()).await?;
            for (bucket, row) in &all {
                // Otherwise the view is older than the rewrite.
                if self.policy(bucket).keep == row.keep {
                    let policy = self.resolve_policy(bucket, row.keep, None)?;
                    let job = Job {
                        objects: self,
                        bucket,
                        row,
                        policy,
                        written_at: Mutex::new(Instant::now()),
                        retries: Semaphore::new(1),
                    };
                    match job.run().await {
                        Ok(()) | Err(ObjectError::Refused(Refusal::Changed)) => {}
                        Err(error) => return Err(error),
                    }
                }
            }
            Ok(!all.is_empty())
        })
    }

    /// Gives the redundancy of its bucket to the version that the change before `place` keeps.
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
            };
            task.run().await.map(drop)
        })
    }
}

/// The rewrite of one bucket.
struct Job<'a> {
    objects: &'a Objects,
    bucket: &'a BucketName,
    row: &'a RewriteRow,
    policy: ResolvedPolicy,
    /// When the last version was written, or the job began.
    written_at: Mutex<Instant>,
    /// Versions that wait for room take turns, so that they do not take it from each other.
    retries: Semaphore,
}

/// A version to check, with its size.
type Found = (ObjectKey, Holder, u64);

impl Job<'_> {
    /// Fails with [`Refusal::Changed`] if the rewrite was stopped, another gateway has it, or the
    /// store has chosen another scheme.
    async fn run(&self) -> Result<(), ObjectError> {
        let mut progress = self.row.progress.clone();
        let mut last_change = None;
        loop {
            let saved = progress.clone();
            self.save(saved.clone()).await?;
            if progress.is_done {
                let (bucket, versions, failed) = (self.bucket, progress.rewritten, progress.failed);
                tracing::info!(%bucket, versions, failed, "rewrote the objects of a bucket");
                return Ok(());
            }

            // The history comes last, because a delete moves an object there.
            let page = match progress.after.clone() {
                Some((key, after)) if key.is_empty() => {
                    self.next_changes(after.0, &mut last_change, &mut progress)
                        .await?
                }
                _ => self.next_versions(&mut progress).await?,
            };
            self.check(page, &saved, &mut progress).await?;
        }
    }

    async fn save(&self, progress: RewriteProgress) -> Result<(), ObjectError> {
        let current = self
            .objects
            .resolve_policy(self.bucket, self.row.keep, None)?;
        if current.scheme != self.policy.scheme {
            return Err(ObjectError::Refused(Refusal::Changed));
        }
        let save = Rewrite {
            bucket: self.bucket.clone(),
            id: self.row.id,
            step: RewriteStep::Save(progress),
        };
        self.objects.commit(Change::Rewrite(save)).await.map(drop)
    }

    async fn next_versions(
        &self,
        progress: &mut RewriteProgress,
    ) -> Result<Vec<Found>, ObjectError> {
        let (after, after_place) = progress.after.clone().unzip();
        let browse = ListRequest {
            what: Listed::Versions,
            prefix: Vec::new(),
            delimiter: Vec::new(),
            after: after.unwrap_or_default(),
            after_place,
            limit: PAGE,
        };
        let query = Query::browse(self.bucket.clone(), browse);
        let page = self.objects.query(query).await?;

        let mut found = Vec::new();
        for entry in page.entries {
            if let Entry::Version { key, at, row, .. } = entry {
                let holder = Holder::Version(row.id(at), self.row.id);
                let parsed = ObjectKey::parse(&key).ok().filter(|_| !row.info.is_marker);
                found.extend(parsed.map(|key| (key, holder, row.object.size)));
                progress.after = Some((key, at));
            }
        }
        if !page.more {
            progress.after = Some((Vec::new(), LogPosition(0)));
            progress.is_done = !self.objects.has_level(HISTORY_LEVEL).await?;
        }
        Ok(found)
    }

    /// Returns the versions in the next changes. `last` is the newest change at the first call:
    /// later ones keep versions that were checked already.
    async fn next_changes(
        &self,
        after: u64,
        last: &mut Option<u64>,
        progress: &mut RewriteProgress,
    ) -> Result<Vec<Found>, ObjectError> {
        let read = |start| {
            let page = PageQuery {
                start,
                prefix: Vec::new(),
                limit: PAGE,
                is_for_restore: true,
            };
            self.objects
                .query(Query::changes(self.bucket.clone(), page))
        };
        // Only a bucket without a history refuses this.
        let Ok(mut page) = read(Start::Last(u64::MAX)).await? else {
            progress.is_done = true;
            return Ok(Vec::new());
        };
        // If the place has expired, the work continues at the oldest change.
        if after > page.start.after
            && let Ok(later) = read(Start::After(Cursor {
                after,
                ..page.start
            }))
            .await?
        {
            page = later;
        }

        progress.after = Some((Vec::new(), LogPosition(page.end.after)));
        progress.is_done = page.end.after >= page.newest.min(*last.get_or_insert(page.newest));
        let kept = page.changes.into_iter().filter(|change| change.is_kept);
        let found = kept.map(|change| {
            let holder = Holder::Change(Cursor {
                after: change.number,
                ..page.start
            });
            (
                change.row.key,
                holder,
                change.row.before.map_or(0, |before| before.size),
            )
        });
        Ok(found.collect())
    }

    async fn check(
        &self,
        page: Vec<Found>,
        saved: &RewriteProgress,
        progress: &mut RewriteProgress,
    ) -> Result<(), ObjectError> {
        let rewrite = |(key, holder, size): Found| async move {
            let name = ObjectName {
                bucket: self.bucket.clone(),
                key,
            };
            let task = Task {
                objects: self.objects,
                name,
                holder,
                policy: self.policy,
            };
            (self.until_written(&task, saved).await, task.name, size)
        };
        let mut results = stream::iter(page).map(rewrite).buffer_unordered(AT_A_TIME);
        while let Some((result, name, size)) = results.next().await {
            progress.checked += 1;
            match result {
                Ok(false) => {}
                Ok(true) => {
                    progress.rewritten += 1;
                    progress.bytes += size;
                }
                // Its page is repeated later.
                Err(error) if !error.is_about_object() => return Err(error),
                Err(error) => {
                    let object = name.to_string();
                    tracing::warn!(?object, %error, "an object was not rewritten");
                    progress.failed += 1;
                    progress.last_error = Some(format!("{name}: {error}"));
                }
            }
        }
        Ok(())
    }

    /// Repeats a task while disks are full or missing. The room that earlier tasks have freed comes
    /// back some seconds later. `saved` is the progress before the current page.
    async fn until_written(
        &self,
        task: &Task<'_>,
        saved: &RewriteProgress,
    ) -> Result<bool, ObjectError> {
        let mut pause = LOOK_EVERY;
        let mut outcome = task.run().await;
        while let Err(ObjectError::Write(error)) = &outcome
            && self.written_at.lock().elapsed() < WRITABLE_WITHIN
        {
            // This also fails if the rewrite was stopped meanwhile.
            let last_error = Some(format!("{} waits: {error}", task.name));
            self.save(RewriteProgress {
                last_error,
                ..saved.clone()
            })
            .await?;
            tokio::time::sleep(pause).await;
            pause = LONGEST_PAUSE.min(2 * pause);

            let _turn = self.retries.acquire().await;
            outcome = task.run().await;
        }
        if outcome == Ok(true) {
            *self.written_at.lock() = Instant::now();
        }
        outcome
    }
}
