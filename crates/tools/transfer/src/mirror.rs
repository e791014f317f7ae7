//! A continuous one-way copy of a kvfs bucket in any S3 store.
//!
//! 1. The mirror creates a named cursor in the [feed](domain::feed) of the source.
//! 2. It compares both buckets, and copies what differs.
//! 3. It follows the feed. It gives each changed key its state, and then moves the cursor.
//!
//! The cursor is its only state, and the source keeps it. It is older than the comparison, so a key
//! that changes meanwhile is copied again. A repeat is harmless, so a mirror can be killed at any
//! time. If the feed no longer has the changes after the cursor, the mirror begins again at step 1.
//!
//! **Guarantee:** the cursor passes a change only when the target has that state of its key, when a
//! later change of the key waits, or when the key was counted as missed.

mod keys;

use std::collections::BTreeMap;
use std::sync::Arc;

use api::changes::{ChangesPage, MirrorCursor};
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::keys::Task;
use crate::error::Result;
use crate::job::{Job, Options, Skipped, Transfer};
use crate::listing::Listing;
use crate::plan::Version;
use crate::remote::{Remote, Request};
use crate::report::{Amount, push};

/// The keys that one round compares. After an error, only they are compared again.
const KEYS_IN_A_ROUND: usize = 5000;

/// Time for which the source holds a request while nothing changes.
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
}

/// The report of one round.
#[derive(Debug, Default, Serialize)]
pub struct Round {
    /// Whether the round was a part of a comparison. Otherwise, it has followed the feed.
    pub is_comparison: bool,
    /// Whether the target now has all changes that the source had at the start of the round.
    pub is_caught_up: bool,
    /// The place in the feed.
    pub cursor: String,
    /// Objects that were copied.
    pub copied: u64,
    /// Their size.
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
    /// Their keys, with the reasons.
    pub problems: Vec<String>,
}

/// A mirror.
pub struct Mirror {
    job: Job,
    options: MirrorOptions,
    /// The cursor. `None` at the start and after an error.
    place: Option<MirrorCursor>,
    comparison: Comparison,
    /// Whether the source may still show a problem of this mirror.
    has_reported: bool,
}

/// The progress of a comparison.
#[derive(Default)]
struct Comparison {
    /// The cursor at which it has begun.
    cursor: String,
    last_key: Option<String>,
    missed: u64,
}

impl Mirror {
    /// Returns a mirror. `target` must name its bucket.
    pub fn new(source: Remote, target: Remote, options: MirrorOptions) -> Self {
        let transfer = Transfer {
            source,
            target,
            options: Options {
                jobs: options.jobs,
                skipped: options
                    .skips_tags
                    .then_some(Skipped::Tags)
                    .into_iter()
                    .collect(),
                ..Options::default()
            },
            tally: Arc::default(),
        };
        let job = Job {
            transfer,
            bucket: options.bucket.clone(),
            has_versions: false,
            has_lock: false,
            origin: String::new(),
            earlier_versioning: String::new(),
            versioning: Default::default(),
            access: Default::default(),
        };
        Self {
            job,
            options,
            place: None,
            comparison: Comparison::default(),
            has_reported: true,
        }
    }

    /// Returns a function that tells how much was copied so far.
    pub fn progress(&self) -> impl Fn() -> Amount + use<> {
        let tally = self.job.transfer.tally.clone();
        move || *tally.moved.lock()
    }

    /// Does the next piece of work. With `waits`, a round without changes takes some seconds. After
    /// an error, which the source shows in its status, it can be called again.
    pub async fn round(&mut self, waits: bool) -> Result<Round> {
        let done = self.try_round(waits).await;
        if let Err(error) = &done {
            self.has_reported = true;
            let report = self.step("report").with("problem", error.to_string());
            // If the source is the problem, its status shows the lag alone.
            self.job.transfer.source.exchange(&report, b"").await.ok();
        }
        done
    }

    async fn try_round(&mut self, waits: bool) -> Result<Round> {
        let mut place = match self.place.take() {
            Some(place) => place,
            None => self.resume().await?,
        };
        let mut round = if place.is_comparing {
            self.compare(&mut place).await?
        } else {
            self.follow(&mut place, waits && !self.has_reported).await?
        };
        round.cursor.clone_from(&place.cursor);
        self.place = Some(place);
        Ok(round)
    }

    /// Returns the cursor, and creates the bucket in the target if it is missing. An empty target
    /// may have been replaced, so it is compared.
    async fn resume(&mut self) -> Result<MirrorCursor> {
        let target = &self.job.transfer.target;
        let mut copies = Listing::new(target, &self.options.bucket, &self.options.prefix, false);
        copies.wants_metadata = false;
        let (is_missing, is_empty) = match copies.next().await {
            Err(error) if error.is_not_found() => (true, true),
            first => (false, first?.is_none()),
        };
        // The source learns first that the target is empty, because the mirror may be killed.
        let begins_again = is_empty || self.options.compares;
        let step = if begins_again { "compare" } else { "resume" };
        let place: MirrorCursor = self.send_request(&self.step(step)).await?;
        if is_missing {
            let document = match target.settings().region.as_str() {
                "us-east-1" => String::new(),
                region => format!(
                    "<CreateBucketConfiguration><LocationConstraint>{region}</LocationConstraint>\
                     </CreateBucketConfiguration>"
                ),
            };
            target
                .call(&self.job.request(Method::PUT, ""), document.as_bytes())
                .await?;
        }

        self.options.compares = false;
        if begins_again || place.cursor != self.comparison.cursor {
            self.comparison = Comparison {
                cursor: place.cursor.clone(),
                ..Comparison::default()
            };
        }
        Ok(place)
    }

    /// Compares the next keys of both buckets.
    async fn compare(&mut self, place: &mut MirrorCursor) -> Result<Round> {
        let (transfer, options) = (&self.job.transfer, &self.options);
        let after = self.comparison.last_key.as_deref();
        let list =
            |store| Listing::new(store, &options.bucket, &options.prefix, false).after(after);
        let (mut sources, mut copies) = (list(&transfer.source), list(&transfer.target));
        copies.wants_metadata = false;

        let (mut source, mut copy) = (sources.next().await?, copies.next().await?);
        let (mut tasks, mut last_key, mut surplus) = (Vec::new(), None, 0);
        for _ in 0..KEYS_IN_A_ROUND {
            let Some(key) = source.iter().chain(&copy).map(|it| it.0.clone()).min() else {
                break;
            };
            let (theirs, ours) = (
                source.take_if(|it| it.0 == key),
                copy.take_if(|it| it.0 == key),
            );
            if theirs.is_some() {
                source = sources.next().await?;
            }
            if ours.is_some() {
                copy = copies.next().await?;
            }
            match theirs.and_then(|mut it| it.1.pop()) {
                Some(version) => {
                    let ours = ours.and_then(|mut it| it.1.pop());
                    tasks.push((key.clone(), Task::Compare(version, ours.map(Box::new))));
                }
                // The source may have been restored to an older state.
                None if !options.prunes => surplus += 1,
                None => tasks.push((key.clone(), Task::Delete)),
            }
            last_key = Some(key);
        }

        let mut round = self.job.mirror_all(tasks).await?;
        (round.is_comparison, round.surplus) = (true, surplus);
        let missed =
            self.comparison.missed + round.missed + if options.deletes { surplus } else { 0 };
        if source.is_none() && copy.is_none() {
            self.save(&place.cursor, missed).await?;
            place.is_comparing = false;
            self.comparison = Comparison::default();
        } else {
            (self.comparison.last_key, self.comparison.missed) = (last_key, missed);
        }
        Ok(round)
    }

    /// Passes on the next page of the feed.
    async fn follow(&mut self, place: &mut MirrorCursor, waits: bool) -> Result<Round> {
        let request = self.feed(Method::GET).with("after", &place.cursor);
        let request = request.with("wait", if waits { WAIT_SECONDS } else { "0" });
        let page: ChangesPage = self.send_request(&request).await?;

        let changes = page.changes.into_iter().filter(|it| it.before != it.after);
        let states: BTreeMap<_, _> = changes.map(|it| ((it.key, it.key_hex), it.after)).collect();
        let (mut tasks, mut unnamed) = (Vec::new(), Vec::new());
        for ((key, hex), state) in states {
            match state {
                Some(_) if hex.is_some() => unnamed.push(key),
                Some(object) => tasks.push((
                    key,
                    Task::Follow(Version::current(object.etag, object.size)),
                )),
                None if self.options.deletes && hex.is_none() => tasks.push((key, Task::Delete)),
                None => {}
            }
        }

        let mut round = self.job.mirror_all(tasks).await?;
        for key in unnamed {
            round.miss(&key, "its name is not UTF-8");
        }
        if page.cursor != place.cursor || self.has_reported {
            self.save(&page.cursor, round.missed).await?;
        }
        (place.cursor, round.is_caught_up) = (page.cursor, !page.more);
        Ok(round)
    }

    async fn save(&mut self, cursor: &str, missed: u64) -> Result<()> {
        let request = self
            .step("move")
            .with("to", cursor)
            .with("missed", missed.to_string());
        self.job.transfer.source.call(&request, b"").await?;
        self.has_reported = false;
        Ok(())
    }

    fn feed(&self, method: Method) -> Request<'_> {
        let request = self.job.request(method, "").with("changes", "");
        request.with("prefix", &self.options.prefix)
    }

    fn step(&self, step: &str) -> Request<'_> {
        self.feed(Method::PUT)
            .with("mirror", &self.options.name)
            .with("step", step)
    }

    async fn send_request<T: DeserializeOwned>(&self, request: &Request<'_>) -> Result<T> {
        let source = &self.job.transfer.source;
        let parsed = serde_json::from_slice(&source.fetch(request).await?);
        parsed.map_err(|_| source.broken("it has no change feeds, so it is no current kvfs".into()))
    }
}

impl Round {
    fn miss(&mut self, key: &str, why: impl std::fmt::Display) {
        self.missed += 1;
        push(&mut self.problems, format!("{key}: {why}"));
    }
}
