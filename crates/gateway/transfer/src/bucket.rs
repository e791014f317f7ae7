//! Copies a bucket from another S3 store, the *source*, into the *target*. It works in rounds. Each
//! round lists both sides, and works on several keys at a time.

use std::sync::Arc;

use domain::change::moving::Adoption;
use domain::moving::MAX_BATCH;
use domain::plural::counted;
use http::Method;
use s3_wire::xml::Element;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::both_lists::{BothLists, KeyVersions};
use crate::error::{Result, TransferError};
use crate::job::{Job, Skipped, Transfer};
use crate::key::KeyWork;
use crate::listing::{Listing, UNNAMED};
use crate::remedy::Unrepaired;
use crate::remote::{Remote, Request};
use crate::report::{Amount, Report, push};
use crate::settings;

/// Maximum number of rounds that make changes. If clients of the source still write after that, a
/// last round only compares.
const MAX_ROUNDS: usize = 3;

/// The number of times that both sides are listed while the applications pause: to count the
/// deletes, to copy the last changes, to confirm them, and to compare.
const LISTS_IN_PAUSE: u64 = 4;

/// Returns the names of all buckets in a store.
pub async fn buckets(store: &Remote) -> Result<Vec<String>> {
    let all = dated_buckets(store).await?;
    Ok(all.into_iter().map(|bucket| bucket.0).collect())
}

/// Returns the name and the time of creation of all buckets in a store.
pub async fn dated_buckets(store: &Remote) -> Result<Vec<(String, String)>> {
    let page = |root: &Element<'_>| {
        let found = root
            .child("Buckets")?
            .into_iter()
            .flat_map(|buckets| buckets.all("Bucket"));
        let names = found.map(|bucket| {
            let created = bucket.text_of("CreationDate")?.unwrap_or_default();
            bucket
                .required("Name")
                .map(|name| (name.to_string(), created.to_string()))
        });
        let token = root
            .text_of("ContinuationToken")?
            .filter(|token| !token.is_empty());
        Ok((
            names.collect::<std::result::Result<Vec<_>, _>>()?,
            token.map(str::to_string),
        ))
    };
    let first = Request::new(Method::GET, "", "");
    let (mut all, mut request) = (Vec::new(), first.clone());
    loop {
        let (names, token) = store
            .send_request(&request, b"", "ListAllMyBucketsResult", page)
            .await?;
        if names.first().is_some_and(|name| all.contains(name)) {
            return Err(TransferError::Invalid(
                "the list of buckets repeats a page".into(),
            ));
        }
        all.extend(names);
        match token {
            Some(token) => request = first.clone().with("continuation-token", token),
            None => return Ok(all),
        }
    }
}

impl Transfer {
    /// Returns whether all versions of a bucket are copied, and not only the current ones.
    pub(crate) async fn lists_versions(&self, bucket: &str) -> Result<bool> {
        Ok(!self.options.skipped.contains(&Skipped::Versions)
            && !settings::versioning(&self.source, bucket).await?.is_empty())
    }
}

/// Returns the number and the size of the versions below `prefix` in the source.
pub async fn count(transfer: &Transfer, bucket: &str, prefix: &str) -> Result<Amount> {
    let has_versions = transfer.lists_versions(bucket).await?;
    let mut listing = Listing::new(&transfer.source, bucket, prefix, has_versions);
    listing.wants_metadata = false;
    let mut amount = Amount::default();
    while let Some((_, versions)) = listing.next().await? {
        versions
            .iter()
            .for_each(|version| amount.add(1, version.bytes));
    }
    Ok(amount)
}

/// Makes the keys below `prefix`, and the settings of their bucket, equal to those in the source.
pub async fn transfer(transfer: &Transfer, bucket: &str, prefix: &str) -> Report {
    let mut report = Report::new(bucket);
    if let Err(error) = rounds(transfer, bucket, prefix, &mut report).await {
        report.problems.push(format!("{bucket}: {error}"));
        report.failure = Some(error);
    }
    report
}

async fn rounds(
    transfer: &Transfer,
    bucket: &str,
    prefix: &str,
    report: &mut Report,
) -> Result<()> {
    let (job, versioning) = settings::begin(transfer, bucket, prefix, report).await?;
    let job = Arc::new(job);
    if job.keeps_null() {
        let mut round = Round::new(&job, 0, false);
        round.only_null = true;
        round.run(prefix).await?;
        // Keep only the counts of the work done. The next round reports the remaining differences
        // again, so they would otherwise be counted twice.
        report.add_work(&round.report);
    }
    let mut has_raced_here = false;
    for nth in 0.. {
        let begun = Instant::now();
        let mut round = Round::new(&job, nth, has_raced_here);
        let ended = round.run(prefix).await;
        let Round {
            repairs,
            report: found,
            ..
        } = round;
        let is_unordered = matches!(ended, Err(TransferError::Unordered));
        let may_differ = found.has_raced || found.has_changed() && !transfer.options.is_alone;
        if is_unordered || ended.is_ok() && repairs && may_differ {
            report.add_work(&found);
            has_raced_here = found.has_raced_here;
        } else {
            report.add(found);
            ended?;
            if transfer.options.lazy_source.is_some() && !job.moving.is_moved_in {
                report.pause_ms = Some(LISTS_IN_PAUSE * begun.elapsed().as_millis() as u64);
            }
            break;
        }
    }
    report_totals(&job, report);
    job.finish(&versioning, report).await
}

/// Adds the findings that take one line for the whole bucket.
fn report_totals(job: &Job, report: &mut Report) {
    let bucket = &job.bucket;
    if report.only_at_source > 0 && job.transfer.options.compares_content {
        report.differ(format!(
            "{bucket}: the bytes of {} were not compared, because only the source has them; \
             compare again when `kvfs status` shows that kvfs has fetched them",
            counted(report.only_at_source, "version")
        ));
    }
    if report.with_other_time > 0 {
        report.leave_behind(format!(
            "{bucket}: the times of {} versions: --keep-times changes no earlier copy, and with \
             versioning it needs s3:DeleteObjectVersion here",
            report.with_other_time
        ));
    }
}

/// One pass over both lists.
struct Round<'a> {
    job: &'a Arc<Job>,
    repairs: bool,
    /// The reason why it does not repair.
    unrepaired: Unrepaired,
    is_first: bool,
    /// Whether the round copies only the versions that keep the id `null`. They must be copied
    /// before versioning is enabled in the target.
    only_null: bool,
    working: JoinSet<Report>,
    /// The number of consecutive keys for which a store has not responded.
    failures: usize,
    /// The versions of the source that wait to be recorded in the move of the bucket.
    adoptions: Vec<Adoption>,
    report: Report,
}

impl<'a> Round<'a> {
    fn new(job: &'a Arc<Job>, nth: usize, has_raced_here: bool) -> Self {
        Self {
            job,
            repairs: !job.transfer.options.only_compares && !job.would_expose && nth < MAX_ROUNDS,
            unrepaired: Unrepaired::of(&job.transfer.options, job.would_expose, has_raced_here),
            is_first: nth == 0,
            only_null: false,
            working: JoinSet::new(),
            failures: 0,
            adoptions: Vec::new(),
            report: Report::default(),
        }
    }

    async fn run(&mut self, prefix: &str) -> Result<()> {
        let listed = self.list(prefix).await;
        // Wait for all keys in progress even after an error. Otherwise their multipart uploads
        // would stay in the target.
        let mut finished = Ok(());
        while !self.working.is_empty() {
            finished = finished.and(self.finish_until(0).await);
        }
        listed.and(finished)?;
        self.job.adopt_originals(&self.adoptions).await
    }

    async fn list(&mut self, prefix: &str) -> Result<()> {
        let job = self.job;
        let mut lists = BothLists::open(job, prefix).await?;
        while let Some(found) = lists.next().await? {
            // After a move, a key that only the target has was freed, or is the work of a client.
            if found.source.is_empty() && job.moving.is_moved_in {
                continue;
            }
            self.finish_until(job.transfer.options.jobs - 1).await?;
            self.begin(found);
            if self.adoptions.len() >= MAX_BATCH {
                job.adopt_originals(&self.adoptions).await?;
                self.adoptions.clear();
            }
        }
        for key in lists.unnamed() {
            self.report.missing += 1;
            push(
                &mut self.report.problems,
                format!("{}/{key}: {UNNAMED}", job.bucket),
            );
        }
        Ok(())
    }

    /// Begins the work on a key.
    fn begin(&mut self, found: KeyVersions) {
        let KeyVersions {
            key,
            mut source,
            here,
        } = found;
        let (job, repairs, is_first) = (self.job.clone(), self.repairs, self.is_first);
        let unrepaired = self.unrepaired;
        let has_null = source.first().is_some_and(|oldest| job.stays_null(oldest));
        if self.only_null {
            if !has_null {
                return;
            }
            source.truncate(1);
        }
        // In the round for the `null` versions, leave a key alone that already has a version in the
        // target, because a second version would enable versioning too early.
        let repairs = repairs && (!self.only_null || here.is_empty());
        let uncounted = &source[usize::from(has_null && !self.only_null)..];
        let versions = uncounted.len() as u64;
        let bytes: u64 = uncounted.iter().map(|version| version.bytes).sum();
        self.working.spawn(async move {
            let work = KeyWork {
                job: &job,
                key: &key,
                source,
                here,
                repairs,
                unrepaired,
                report: Report::default(),
            };
            let report = work.run().await;
            if is_first {
                // A comparison of the content has already counted the bytes that it has read.
                let is_read = job.transfer.options.compares_content;
                let bytes = if is_read {
                    0
                } else {
                    bytes.saturating_sub(report.copied_bytes)
                };
                job.transfer
                    .tally
                    .passed
                    .lock()
                    .add(versions.saturating_sub(report.copied), bytes);
            }
            report
        });
    }

    /// Waits until at most `most` keys are in progress. Fails if a store seems to be down, or if
    /// the target is full.
    async fn finish_until(&mut self, most: usize) -> Result<()> {
        while self.working.len() > most {
            let Some(done) = self.working.join_next().await else {
                break;
            };
            let mut report = done.map_err(|error| TransferError::Invalid(error.to_string()))?;
            let failure = report.failure.take();
            self.adoptions.append(&mut report.adoptions);
            self.report.add(report);
            if matches!(failure, Some(TransferError::NoSpace)) {
                return Err(TransferError::NoSpace);
            }
            self.failures = if failure.is_some() {
                self.failures + 1
            } else {
                0
            };
            // Stop if a store is down. Otherwise, each further key would wait through all of its
            // retries.
            if let Some(error) =
                failure.filter(|_| self.failures > 2 * self.job.transfer.options.jobs)
            {
                if !self.do_stores_respond().await {
                    return Err(error);
                }
                self.failures = 0;
            }
        }
        Ok(())
    }

    /// Returns whether other requests succeed, so that the failures are about single objects.
    async fn do_stores_respond(&self) -> bool {
        let request = self.job.request(Method::HEAD, "");
        for store in [&self.job.transfer.source, &self.job.transfer.target] {
            if store
                .exchange(&request, b"")
                .await
                .is_err_and(|error| error.is_transient())
            {
                return false;
            }
        }
        true
    }
}
