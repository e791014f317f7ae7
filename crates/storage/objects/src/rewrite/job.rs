//! Runs the *rewrite* of one bucket, which stores its versions again with another redundancy, and
//! saves the progress.
//!
//! The rewrite also covers the bucket's *history*, a list of changes that keeps the objects which
//! were replaced or deleted.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use api::Query;
use domain::change::rewrite::{Rewrite, RewriteProgress, RewriteRow, RewriteStep};
use domain::change::{Change, Refusal};
use domain::feed::{Cursor, PageQuery, Start};
use domain::record::ObjectName;
use domain::version::{Entry, ListRequest, Listed};
use domain::{BucketName, LogPosition, ObjectKey};
use futures_util::{StreamExt, stream};
use platform::retry::Backoff;
use platform::sync::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::version::{Holder, Task};
use crate::error::ObjectError;
use crate::policy::ResolvedPolicy;
use crate::service::Objects;

/// Number of versions in a page. After an interruption, at most this many are checked again.
const PAGE: usize = 64;
/// Number of versions that are written at the same time. A guess: enough to hide the latency of
/// small objects, and few enough to leave most of a gateway to its clients.
pub(super) const AT_A_TIME: usize = 4;
/// Interval at which the counts of rewritten versions and bytes are saved while a page is in
/// progress.
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// The first pause after a failed write.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
/// The pause after a failed write doubles up to this, because each attempt can leave garbage.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// If no version could be written for this long, failing versions are skipped instead of retried.
/// The space of rewritten versions is freed only after the next metadata backup, so this is twice
/// the default time between two backups.
const WRITABLE_WITHIN: Duration = Duration::from_secs(600);

/// The rewrite of one bucket.
pub(super) struct Job<'a> {
    objects: &'a Objects,
    bucket: &'a BucketName,
    row: &'a RewriteRow,
    pub policy: ResolvedPolicy,
    /// Whether the rewrite also compresses.
    pub compresses: bool,
    space_budget: &'a SpaceBudget,
    /// The progress before the current page, with all versions that were rewritten since.
    progress: Mutex<RewriteProgress>,
    saved_at: Mutex<Instant>,
}

/// Coordinates the wait for free space among the rewrites of all buckets.
pub(super) struct SpaceBudget {
    /// When the last version was written, or the pass over a bucket began.
    written_at: Mutex<Instant>,
    /// Versions that wait for free space retry one at a time, so that they do not take the space
    /// from each other.
    retries: Semaphore,
    /// Whether all buckets of the store are being compressed.
    compresses_all: bool,
}

/// A version to check.
pub(super) struct Found {
    key: ObjectKey,
    holder: Holder,
    pub size: u64,
    /// A hash that is equal for versions with equal contents.
    pub content: u64,
}

impl SpaceBudget {
    pub fn new(compresses_all: bool) -> Self {
        Self {
            written_at: Mutex::new(Instant::now()),
            retries: Semaphore::new(1),
            compresses_all,
        }
    }
}

impl<'a> Job<'a> {
    /// Claims the rewrite for this gateway. This and all other steps fail with [`Refusal::Changed`]
    /// if the rewrite was stopped, another gateway has claimed it, or the store has chosen another
    /// scheme.
    pub async fn claim(
        objects: &'a Objects,
        bucket: &'a BucketName,
        row: &'a RewriteRow,
        compresses: bool,
        space_budget: &'a SpaceBudget,
    ) -> Result<Self, ObjectError> {
        let job = Self {
            objects,
            bucket,
            row,
            policy: objects.resolve_policy(bucket, row.keep, None)?,
            compresses,
            space_budget,
            progress: Mutex::new(row.progress.clone()),
            saved_at: Mutex::new(Instant::now()),
        };
        job.save(None).await?;
        Ok(job)
    }

    /// Checks the remaining versions.
    pub async fn run(&self) -> Result<(), ObjectError> {
        *self.space_budget.written_at.lock() = Instant::now();
        let mut next = self.row.progress.clone();
        let mut last_change = None;
        while !next.is_done {
            let page = self.next_page(&mut next, &mut last_change, PAGE).await?;
            self.check(page, &mut next).await?;
            {
                let mut progress = self.progress.lock();
                next.rewritten = progress.rewritten;
                next.bytes = progress.bytes;
                progress.clone_from(&next);
            }
            self.save(None).await?;
        }
        tracing::info!(
            bucket = %self.bucket,
            versions = next.rewritten,
            failed = next.failed,
            "rewrote the objects of a bucket"
        );
        Ok(())
    }

    /// Returns the next versions after `place`, and advances `place`.
    pub async fn next_page(
        &self,
        place: &mut RewriteProgress,
        last_change: &mut Option<u64>,
        limit: usize,
    ) -> Result<Vec<Found>, ObjectError> {
        // The history comes last, because a concurrent delete moves an object there, and the object
        // must not be missed.
        match place.after.clone() {
            Some((key, after)) if key.is_empty() => {
                self.next_changes(after.0, last_change, place, limit).await
            }
            _ => self.next_versions(place, limit).await,
        }
    }

    /// Rewrites a version if it needs that, and counts it.
    pub async fn rewrite(&self, version: &Found) -> Result<(), ObjectError> {
        let task = Task {
            objects: self.objects,
            name: self.name_of(version),
            holder: version.holder,
            policy: self.policy,
            compresses: self.compresses,
            may_borrow: false,
            compresses_all: self.space_budget.compresses_all,
        };
        if !self.until_written(task).await? {
            return Ok(());
        }
        *self.space_budget.written_at.lock() = Instant::now();
        {
            let mut progress = self.progress.lock();
            progress.rewritten += 1;
            progress.bytes += version.size;
        }
        if self.saved_at.lock().elapsed() >= SAVE_EVERY {
            self.save(None).await?;
        }
        Ok(())
    }

    /// Saves the progress. `waits` is the reason why the rewrite cannot continue at the moment, if
    /// any.
    async fn save(&self, waits: Option<String>) -> Result<(), ObjectError> {
        *self.saved_at.lock() = Instant::now();
        let mut progress = self.progress.lock().clone();
        progress.last_error = waits.or(progress.last_error);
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
        limit: usize,
    ) -> Result<Vec<Found>, ObjectError> {
        let (after, after_place) = progress.after.clone().unzip();
        let browse = ListRequest {
            what: Listed::Versions,
            prefix: Vec::new(),
            delimiter: Vec::new(),
            after: after.unwrap_or_default(),
            after_place,
            limit,
        };
        let query = Query::browse(self.bucket.clone(), browse);
        let page = self.objects.query(query).await?;

        let mut found = Vec::new();
        for entry in page.entries {
            if let Entry::Version { key, at, row, .. } = entry {
                let holder = Holder::Version(row.id(at), self.row.id);
                let parsed = ObjectKey::parse(&key).ok().filter(|_| !row.info.is_marker);
                found.extend(parsed.map(|key| Found {
                    key,
                    holder,
                    size: row.object.size,
                    content: content(&row.object.etag, row.object.size),
                }));
                progress.after = Some((key, at));
            }
        }
        if !page.more {
            progress.after = Some((Vec::new(), LogPosition(0)));
        }
        Ok(found)
    }

    /// Returns the replaced versions that the next changes in the history keep. The first call
    /// stores the number of the newest change in `last`, where the pass ends. Later changes only
    /// keep versions that this rewrite has already checked.
    async fn next_changes(
        &self,
        after: u64,
        last: &mut Option<u64>,
        progress: &mut RewriteProgress,
        limit: usize,
    ) -> Result<Vec<Found>, ObjectError> {
        let read = |start| {
            let page = PageQuery {
                start,
                prefix: Vec::new(),
                limit,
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
        // If the history has already dropped the changes at this position, continue at its oldest
        // change.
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
            let before = change.row.before.as_ref();
            Found {
                size: before.map_or(0, |before| before.size),
                content: before.map_or(0, |before| content(&before.etag, before.size)),
                key: change.row.key,
                holder,
            }
        });
        Ok(found.collect())
    }

    async fn check(
        &self,
        page: Vec<Found>,
        progress: &mut RewriteProgress,
    ) -> Result<(), ObjectError> {
        let rewrite =
            |version: Found| async move { (self.rewrite(&version).await, self.name_of(&version)) };
        let mut results = stream::iter(page).map(rewrite).buffer_unordered(AT_A_TIME);
        while let Some((result, name)) = results.next().await {
            progress.checked += 1;
            match result {
                Ok(()) => {}
                // This error is not specific to the object, so stop. The whole page is repeated
                // later.
                Err(error) if !error.is_about_object() => return Err(error),
                Err(error) => {
                    let object = name.to_string();
                    tracing::warn!(?object, %error,
                        "an object was not rewritten, so it keeps its former redundancy and \
                         encryption");
                    progress.failed += 1;
                    progress.last_error = Some(format!("{name}: {error}"));
                }
            }
        }
        Ok(())
    }

    /// Retries a task while disks are full or missing. The space that earlier tasks have freed only
    /// becomes available some seconds later.
    async fn until_written(&self, mut task: Task<'_>) -> Result<bool, ObjectError> {
        let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        let mut outcome = task.run().await;
        while let Err(ObjectError::Write(error)) = &outcome
            && self.space_budget.written_at.lock().elapsed() < WRITABLE_WITHIN
        {
            // Report the wait in the progress. This save also ends the retries if the rewrite was
            // stopped meanwhile.
            self.save(Some(format!("{} waits: {error}", task.name)))
                .await?;
            tokio::time::sleep(backoff.next_pause()).await;

            // Once the pause has reached its maximum, let the task use the disks' reserved space.
            // By then, the space of earlier tasks has been freed. A disk that is still full may
            // have held none of their chunks, so waiting longer would not help: only rewriting
            // further versions can free space on it.
            task.may_borrow = backoff.pause() == LONGEST_PAUSE;
            let _turn = self.space_budget.retries.acquire().await;
            outcome = task.run().await;
        }
        outcome
    }

    fn name_of(&self, version: &Found) -> ObjectName {
        ObjectName {
            bucket: self.bucket.clone(),
            key: version.key.clone(),
        }
    }
}

/// Returns a hash that is equal for equal contents. A collision only changes the order of the work.
fn content(etag: &str, size: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    (etag, size).hash(&mut hasher);
    hasher.finish()
}
