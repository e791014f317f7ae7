//! A *mirror* keeps a continuous one-way copy of a kvfs bucket, the *source*, in any S3 store, the
//! *target*.
//!
//! It follows the source's *feed*, the ordered list of the bucket's changes, and works in bounded
//! batches called *rounds*:
//!
//! 1. The mirror creates a named cursor in the [feed](domain::feed) of the source.
//! 2. It compares both buckets, and copies what differs.
//! 3. It follows the feed. It copies the current state of each changed key, and then moves the
//!    cursor.
//!
//! The source stores the cursor. It is created before the comparison, so a key that changes during
//! the comparison is copied again in step 3. A repeat is harmless, so a mirror can be killed at any
//! time. If the feed no longer has the changes after the cursor, the mirror begins again at step 1.
//!
//! **Guarantee:** the cursor passes a change only if the target has that state of the key, if the
//! feed has a later change of the key, or if the key is among the saved [`failures`]. If the source
//! was restored from a backup, a copy that may be newer than the source is kept (see [`stamp`]).

pub(crate) mod batch;
pub(crate) mod failures;
pub(crate) mod keys;
pub(crate) mod paths;
mod work;

use std::collections::BTreeMap;
use std::sync::Arc;

use domain::timestamp::parse_rfc3339_ms;
use http::Method;
use iam::access::lock::BucketLock;
use s3_wire::changes::{ChangesPage, MirrorCursor};
use s3_wire::query::encode;
use s3_wire::xml::Element;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::failures::{Failures, Known, Omission};
use self::keys::{Copier, Task};
use crate::error::{Result, TransferError};
use crate::job::{Job, Options, Skipped, Transfer};
use crate::listing::{Entry, Listing};
use crate::plan::Version;
use crate::remote::{Remote, Request};
use crate::report::Amount;
use crate::stamp;

/// Maximum number of replaced objects whose ETags are remembered for a key. The first few are
/// enough, because the target's copy was made from one of them.
const MAX_REPLACED: usize = 8;

/// The number of keys that one round compares. After an error, only these keys are compared again.
const KEYS_IN_A_ROUND: usize = 5000;

/// The timeout of the long poll for changes at the source, in seconds.
const WAIT_SECONDS: &str = "20";

/// The settings of a mirror.
#[derive(Clone, Debug)]
pub struct MirrorOptions {
    /// The bucket in the source.
    pub bucket: String,
    /// Only keys that begin with this are copied.
    pub prefix: String,
    /// The name of the cursor.
    pub name: String,
    /// The number of keys that are worked on at the same time.
    pub jobs: usize,
    /// Whether deletes in the feed are passed on.
    pub deletes: bool,
    /// Whether a comparison deletes the keys that only the target has.
    pub prunes: bool,
    /// Whether both buckets are compared first, even if the cursor is valid.
    pub compares: bool,
    /// Whether tags are left out.
    pub skips_tags: bool,
    /// Whether a copy is replaced or deleted even if it may be newer than the source, because the
    /// source was restored from a backup.
    pub overwrites: bool,
    /// Whether the target bucket's default alone decides about encryption, so that the copy of an
    /// encrypted object can be plaintext.
    pub allows_plaintext: bool,
    /// Whether an interrupted multipart upload stays in the target, for the next attempt.
    pub keeps_uploads: bool,
}

impl MirrorOptions {
    /// Returns the job that copies the bucket of this mirror.
    pub(crate) fn job(&self, transfer: Transfer) -> Job {
        let mut job = Job::new(transfer, &self.bucket);
        if self.keeps_uploads {
            job.interrupted.enable();
        }
        job
    }

    fn omits(&self, omission: Omission) -> bool {
        match omission {
            Omission::Deletes => !self.deletes,
            Omission::Tags => self.skips_tags,
            Omission::Encryption => self.allows_plaintext,
        }
    }
}

/// The report of one round.
#[derive(Debug, Default, Serialize)]
pub struct Round {
    /// Whether the round was a part of a comparison. Otherwise, it has followed the feed.
    pub is_comparison: bool,
    /// Whether all changes that the source had at the start of the round were tried.
    pub is_caught_up: bool,
    /// The mirror's position in the feed.
    pub cursor: String,
    /// Objects that were copied.
    pub copied: u64,
    /// The total size of the copied objects, in bytes.
    pub copied_bytes: u64,
    /// Objects that got other tags.
    pub updated: u64,
    /// Objects that were deleted.
    pub deleted: u64,
    /// Objects that were equal already.
    pub equal: u64,
    /// Objects that the source does not have, and that stay in the target.
    pub surplus: u64,
    /// Objects that cannot be copied.
    pub missed: u64,
    /// The keys of the objects that still differ, each with the reason.
    pub problems: Vec<String>,
    /// The total number of objects that are known to differ, including those found in earlier
    /// rounds and runs.
    pub different: u64,
}

/// A mirror.
pub struct Mirror {
    copier: Copier,
    failures: Failures,
    /// The cursor. `None` at the start and after an error.
    place: Option<MirrorCursor>,
    comparison: Option<Comparison>,
    /// Whether the source may still show an error that this mirror has reported to it.
    has_reported: bool,
    /// The summary of the failures that was last reported to the source.
    summary: Option<String>,
}

/// The progress of a comparison.
struct Comparison {
    /// The cursor at which the comparison has begun.
    cursor: String,
    last_key: Option<String>,
    /// The list of the target, and its next entry. `None` at the start and after an error.
    copies: Option<(Listing, Option<Entry>)>,
    /// The number of earlier failed keys that did not fit into the saved list of failures. The
    /// comparison finds them again.
    unlisted: u64,
}

impl Mirror {
    /// Returns a mirror. `target` must name its bucket.
    pub fn new(source: Remote, target: Remote, options: MirrorOptions) -> Self {
        let transfer = Transfer {
            source,
            target,
            options: Options {
                skipped: Vec::from_iter(options.allows_plaintext.then_some(Skipped::Encryption)),
                ..Options::default()
            },
            tally: Arc::default(),
        };
        Self {
            failures: Failures::new(stamp::list_key(&options.prefix, &options.name)),
            copier: Copier {
                job: options.job(transfer),
                options,
                advice: keys::FOR_COMMAND,
                timeline: String::new(),
                has_earlier_copies: false.into(),
                encryption: Default::default(),
            },
            place: None,
            comparison: None,
            has_reported: true,
            summary: None,
        }
    }

    /// Returns a function that tells how much was copied so far.
    pub fn progress(&self) -> impl Fn() -> Amount + use<> {
        let tally = self.copier.job.transfer.tally.clone();
        move || *tally.moved.lock()
    }

    /// Returns whether locked objects get unlocked copies. That is assumed if the source bucket has
    /// object lock, and the target bucket has no default retention.
    pub async fn drops_locks(&self) -> bool {
        let job = &self.copier.job;
        let request = job.request(Method::GET, "").with("object-lock", "");
        // Ignore errors. This only decides about a warning, and a mirror needs no permission to
        // read the setting.
        let theirs = job.transfer.source.fetch(&request).await;
        if !theirs.is_ok_and(|document| BucketLock::parse(&document).is_ok()) {
            return false;
        }
        let ours = job.transfer.target.fetch(&request).await;
        !ours.is_ok_and(|document| {
            BucketLock::parse(&document).is_ok_and(|lock| lock.default.is_some())
        })
    }

    /// Runs one round. With `waits`, the round waits some seconds for changes if there are none. An
    /// error is also reported to the source, which shows it in its status. The method can be called
    /// again after an error.
    pub async fn round(&mut self, waits: bool) -> Result<Round> {
        let mut done = self.try_round(waits).await;
        if matches!(done, Err(TransferError::Unordered)) {
            self.comparison = None;
            done = self.try_round(waits).await;
        }
        if let Err(error) = &done {
            self.has_reported = true;
            let report = self.step("report").with("problem", error.to_string());
            // Report the error to the source. If that fails because the source is the problem, its
            // status shows only the lag.
            self.copier
                .job
                .transfer
                .source
                .exchange(&report, b"")
                .await
                .ok();
        }
        done
    }

    async fn try_round(&mut self, waits: bool) -> Result<Round> {
        let mut place = match self.place.take() {
            Some(place) => place,
            None => self.resume().await?,
        };
        if waits && self.failures.is_pass_due() {
            self.copier.job.transfer.target.space().begin_pass();
            self.begin_pass(&mut place);
        }
        let mut round = if place.is_comparing {
            self.compare(&mut place).await?
        } else {
            let is_idle = !self.has_reported && self.failures.due.is_empty();
            self.follow(&mut place, waits && is_idle).await?
        };
        // Catch up with the feed before comparing. Otherwise, a key whose delete still waits in the
        // feed would be reported as existing only in the target.
        if round.is_caught_up && self.wants_omitted() {
            place.is_comparing = true;
            round.is_caught_up = false;
        }
        round.different = self.failures.count();
        round.cursor.clone_from(&place.cursor);
        self.place = Some(place);
        Ok(round)
    }

    /// Returns whether the options ask for deletes, tags or encryption that an earlier run has left
    /// out.
    fn wants_omitted(&self) -> bool {
        let mut omitted = self.failures.list.omitted.iter();
        omitted.any(|omission| !self.copier.options.omits(*omission))
    }

    fn note_if_omitted(&mut self, omission: Omission) {
        if self.copier.options.omits(omission) {
            self.failures.list.omitted.insert(omission);
        }
    }

    /// Returns the cursor, and creates the bucket in the target if it is missing. If the target is
    /// empty, a full comparison begins, because its bucket may have been deleted and created again.
    async fn resume(&mut self) -> Result<MirrorCursor> {
        let target = &self.copier.job.transfer.target;
        let mut copies = Listing::new(
            target,
            &self.copier.options.bucket,
            &self.copier.options.prefix,
            false,
        );
        copies.wants_metadata = false;
        let (is_missing, is_empty) = match copies.next().await {
            Err(error) if error.is_not_found() => (true, true),
            first => (false, first?.is_none()),
        };
        // If a comparison is needed, record that at the source before anything is written.
        // Otherwise, a mirror that is killed after its first write would find the target no longer
        // empty, and skip the comparison.
        let begins_again = is_empty || self.copier.options.compares;
        let step = if begins_again { "compare" } else { "resume" };
        let mut place: MirrorCursor = self.send_request(&self.step(step)).await?;
        if is_missing {
            let document = match target.settings().region.as_str() {
                "us-east-1" => String::new(),
                region => format!(
                    "<CreateBucketConfiguration><LocationConstraint>{region}</LocationConstraint>\
                     </CreateBucketConfiguration>"
                ),
            };
            target
                .call(
                    &self.copier.job.request(Method::PUT, ""),
                    document.as_bytes(),
                )
                .await?;
        }

        let timeline = self.timeline(&place.cursor).await?;
        self.copier.options.compares = false;
        self.comparison.take_if(|comparison| {
            begins_again || comparison.cursor != place.cursor || timeline != self.copier.timeline
        });
        self.copier.timeline = timeline;
        self.failures
            .load(&self.copier.job, &self.copier.timeline)
            .await?;
        self.note_if_omitted(Omission::Tags);
        self.note_if_omitted(Omission::Encryption);
        self.summary = self.failures.summary();
        if place.is_comparing {
            // A new cursor has no count of failures yet, so report all of them again.
            self.failures.uncounted = self.failures.list.keys.len() as u64;
        }
        self.begin_pass(&mut place);
        Ok(place)
    }

    /// Begins to retry all failed keys. Only a comparison finds the failed keys that did not fit
    /// into the list.
    fn begin_pass(&mut self, place: &mut MirrorCursor) {
        self.failures.begin_pass();
        self.copier.encryption.take();
        place.is_comparing |= self.failures.list.unlisted > 0;
    }

    /// Compares the next keys of both buckets.
    async fn compare(&mut self, place: &mut MirrorCursor) -> Result<Round> {
        let mut comparison = self.comparison.take().unwrap_or_else(|| {
            self.failures
                .list
                .keys
                .retain(|_, failure| !failure.known.is_unnamed);
            Comparison {
                cursor: place.cursor.clone(),
                last_key: None,
                copies: None,
                unlisted: self.failures.list.unlisted,
            }
        });
        let mut round = Round {
            is_comparison: true,
            ..Round::default()
        };
        let has_ended = self.compare_next(&mut comparison, &mut round).await;
        if !matches!(has_ended, Ok(true)) {
            self.comparison = Some(comparison);
            return has_ended.map(|_| round);
        }

        let list = &mut self.failures.list;
        list.omitted
            .retain(|omission| self.copier.options.omits(*omission));
        list.unlisted = list.unlisted.saturating_sub(comparison.unlisted);
        let has_listed_all = list.unlisted == 0 || self.copier.options.overwrites;
        if has_listed_all && *self.copier.has_earlier_copies.get_mut() {
            list.settled = Some(self.copier.timeline.clone());
        }
        self.save(&place.cursor).await?;
        place.is_comparing = false;
        Ok(round)
    }

    /// Compares the next keys. Returns whether both lists have ended.
    async fn compare_next(
        &mut self,
        comparison: &mut Comparison,
        round: &mut Round,
    ) -> Result<bool> {
        let (transfer, options) = (&self.copier.job.transfer, &self.copier.options);
        let after = comparison.last_key.as_deref();
        let list = |store| Listing::new(store, &options.bucket, &options.prefix, false);
        let mut sources = list(&transfer.source).after(after);
        let mut source = sources.next().await?;
        let (mut copies, mut copy) = match comparison.copies.take() {
            Some(begun) => begun,
            None => {
                let mut copies = list(&transfer.target).skipping(after);
                copies.wants_metadata = false;
                let first = copies.next().await?;
                (copies, first)
            }
        };

        let mut tasks = Vec::new();
        let mut last_key = None;
        for _ in 0..KEYS_IN_A_ROUND {
            let Some(key) = source
                .iter()
                .chain(&copy)
                .map(|entry| entry.0.clone())
                .min()
            else {
                break;
            };
            let original = source
                .take_if(|entry| entry.0 == key)
                .and_then(|mut entry| entry.1.pop());
            if original.is_some() {
                source = sources.next().await?;
            }
            if copy.as_ref().is_some_and(|entry| entry.0 == key) {
                copy = copies.next().await?;
            }
            if original.is_some() || options.deletes || !self.failures.known(&key).is_settled {
                let mut task = self.task(key.clone(), original);
                task.known.is_altered = false;
                tasks.push(task);
            } else {
                round.surplus += 1;
            }
            last_key = Some(key);
        }
        tasks.extend(sources.unnamed.into_iter().map(|key| Task {
            key,
            original: Some(Version::default()),
            known: Known {
                is_unnamed: true,
                ..Known::default()
            },
        }));

        self.check_timeline().await?;
        self.work(tasks, round).await?;
        if round.surplus > 0 {
            self.note_if_omitted(Omission::Deletes);
            self.failures.save(&self.copier.job).await?;
        }
        let has_ended = source.is_none() && copy.is_none();
        comparison.last_key = last_key;
        comparison.copies = Some((copies, copy));
        Ok(has_ended)
    }

    /// Passes on the next page of the feed, and tries some failed keys again.
    async fn follow(&mut self, place: &mut MirrorCursor, waits: bool) -> Result<Round> {
        let request = self.feed(Method::GET).with("after", &place.cursor);
        let request = request.with("wait", if waits { WAIT_SECONDS } else { "0" });
        let page: ChangesPage = self.send_request(&request).await?;

        let mut tasks = BTreeMap::new();
        for change in page.changes {
            if change.before == change.after || stamp::is_own_key(&change.key) {
                continue;
            }
            let key = change
                .key_hex
                .as_deref()
                .map_or(change.key, percent_encoded);
            let task = tasks.entry((key.clone(), change.key_hex.is_some()));
            let task = task.or_insert_with(|| self.task(key, None));
            task.known
                .replaced
                .extend(change.before.map(|before| before.etag));
            task.known.replaced.truncate(MAX_REPLACED);
            task.known.is_deleted = change.after.is_none();
            task.known.is_altered = false;
            task.known.is_unnamed = change.key_hex.is_some();
            task.original = change
                .after
                .map(|after| Version::current(after.etag, after.size));
        }
        if tasks.values().any(|task| task.original.is_none()) {
            self.note_if_omitted(Omission::Deletes);
        }
        // Keep the delete of a failed key even if deletes are not passed on. The key may have
        // failed because its copy is possibly newer than a restored source. The task checks whether
        // that still holds.
        let failed = &self.failures.list.keys;
        let tasks = tasks
            .into_values()
            .filter(|task| {
                task.original.is_some()
                    || self.copier.options.deletes
                    || failed.contains_key(&task.key)
            })
            .collect();

        let mut round = Round::default();
        self.work(tasks, &mut round).await?;
        if !page.more {
            self.retry(&mut round).await?;
        }
        if page.cursor != place.cursor
            || self.has_reported
            || self.summary != self.failures.summary()
        {
            self.save(&page.cursor).await?;
        }
        debug_assert!(
            page.cursor == place.cursor || self.failures.is_saved(),
            "the cursor passes a failed key only after the failure is saved"
        );
        place.cursor = page.cursor;
        round.is_caught_up = !page.more && self.failures.due.is_empty();
        Ok(round)
    }

    /// Tries as many failed keys as can run at the same time, so that new changes wait little.
    async fn retry(&mut self, round: &mut Round) -> Result<()> {
        let mut tasks = Vec::new();
        for key in self.failures.due.iter().take(self.copier.options.jobs) {
            let mut task = self.task(key.clone(), Some(Version::default()));
            if !task.known.is_unnamed {
                task.original = self
                    .copier
                    .listed(&self.copier.job.transfer.source, key)
                    .await?;
            }
            tasks.push(task);
        }
        if !tasks.is_empty() {
            self.check_timeline().await?;
            self.work(tasks, round).await?;
        }
        self.failures.end_pass();
        Ok(())
    }

    fn task(&self, key: String, original: Option<Version>) -> Task {
        Task {
            known: self.failures.known(&key),
            key,
            original,
        }
    }

    async fn timeline(&self, cursor: &str) -> Result<String> {
        let job = &self.copier.job;
        let request = Request::new(Method::GET, "", "").with("prefix", &job.bucket);
        let created_ms = |root: &Element<'_>| {
            for bucket in root
                .all("Buckets")
                .flat_map(|buckets| buckets.all("Bucket"))
            {
                if bucket.required("Name")? == job.bucket {
                    return Ok(parse_rfc3339_ms(bucket.required("CreationDate")?));
                }
            }
            Ok(None)
        };
        let source = &job.transfer.source;
        match source
            .send_request(&request, b"", "ListAllMyBucketsResult", created_ms)
            .await
        {
            // A mirror need not have the permission to list buckets. Without it, the id of the
            // source leaves out the bucket's creation time.
            Err(error) if !error.is_transient() => Ok(stamp::timeline(cursor, None)),
            found => Ok(stamp::timeline(cursor, found?)),
        }
    }

    /// Fails if the source was restored or replaced since the mirror read its *timeline*, the id
    /// that changes on such an event. The last list may then show older objects.
    async fn check_timeline(&self) -> Result<()> {
        let page: ChangesPage = self.send_request(&self.feed(Method::GET)).await?;
        if self.timeline(&page.cursor).await? == self.copier.timeline {
            return Ok(());
        }
        Err(self
            .copier
            .job
            .transfer
            .source
            .broken("it was restored or replaced".into()))
    }

    /// Saves the failures, moves the cursor, and tells the source what differs.
    async fn save(&mut self, cursor: &str) -> Result<()> {
        self.failures.save(&self.copier.job).await?;
        let summary = self.failures.summary();
        let mut steps = Vec::new();
        if summary.is_none() && self.summary.is_some() {
            // The source keeps warning about missed changes until it gets the step `compare`. So
            // send that step once the last failure is resolved.
            steps.push(self.step("compare"));
        }
        let missed = self.failures.uncounted.min(self.failures.count());
        steps.push(
            self.step("move")
                .with("to", cursor)
                .with("missed", missed.to_string()),
        );
        steps.extend(
            summary
                .iter()
                .map(|problem| self.step("report").with("problem", problem)),
        );
        for step in steps {
            self.copier.job.transfer.source.call(&step, b"").await?;
        }
        self.failures.uncounted = 0;
        self.summary = summary;
        self.has_reported = false;
        Ok(())
    }

    fn feed(&self, method: Method) -> Request<'_> {
        let request = self.copier.job.request(method, "").with("changes", "");
        request.with("prefix", &self.copier.options.prefix)
    }

    fn step(&self, step: &str) -> Request<'_> {
        self.feed(Method::PUT)
            .with("mirror", &self.copier.options.name)
            .with("step", step)
    }

    async fn send_request<T: DeserializeOwned>(&self, request: &Request<'_>) -> Result<T> {
        let source = &self.copier.job.transfer.source;
        let parsed = serde_json::from_slice(&source.fetch(request).await?);
        parsed.map_err(|_| {
            source.broken("it has no change feeds, so it is not a current kvfs".into())
        })
    }
}

/// Converts a key from hexadecimal to the percent-encoded form that lists have.
fn percent_encoded(hex: &str) -> String {
    let mut bytes = vec![0; hex.len() / 2];
    domain::id::unhex(hex, &mut bytes);
    encode(&bytes)
}
