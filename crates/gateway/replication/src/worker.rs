//! Runs one replication rule, which copies a bucket to a *target* in another store.
//!
//! The work is done in bounded *rounds*. A round sends the bucket's next changes and moves the
//! rule's cursor past them, continues any full *comparison* of both buckets, and retries failed
//! keys. A *resync* is a comparison that an operator has asked for. After a *rollback* to a backup,
//! a store refuses replicated versions until it is told to catch up, or has made the other stores
//! follow the rollback.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use client::ErrorCode;
use domain::feed::replication::{
    ComparisonDepth, FAILURES_IN_PAGE, FailedKey, FailureQuery, FinishedWork, MAX_FAILURES,
    PeerBucket, RuleState, RuleStep,
};
use domain::feed::sites::{Differences, RollbackPass, RuleDetails};
use domain::feed::{MAX_CHANGES, MAX_PROBLEM_CHARS, Page, PageQuery, Start};
use domain::version::VersionId;
use domain::{LogPosition, ObjectKey};
use iam::Identities;
use iam::targets::Site;
use platform::retry::Backoff;
use s3::replicas::comparison::ComparisonPurpose;
use s3::replicas::describe_suspension;
use s3_wire::settings::replication::Rule;
use tokio::time::Instant;

use super::current_objects::CurrentObjectSender;
use super::versions::{ExpiryForwarding, Sender};
use super::{
    ComparisonWork, KeyTask, RoundError, RoundResult, RuleLink, contact, read_state,
    target_detection, versions,
};

/// The interval at which an idle rule checks that its target is still the same bucket.
const PROBE_EVERY: Duration = Duration::from_secs(60);

/// A round begins by probing the target if the last probe is older than this. The probe detects a
/// restore of the target by a drop in its count of received changes.
const PROBE_VALID_FOR: Duration = Duration::from_secs(2);

/// After this time, a round interrupts its comparison, so that new changes are replicated.
const MAX_COMPARISON_TIME: Duration = Duration::from_secs(5);

/// The pause before failed keys are tried again. It doubles up to the limit.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(5);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(300);

/// A round takes no further key once it has reached this many bytes and a minimum of keys. So the
/// cursor also moves while many large objects are sent, and a failover repeats little.
const ROUND_BYTES: u64 = 1 << 30;
const MIN_ROUND_KEYS: usize = 8;

const NO_VERSIONING_MESSAGE: &str = "the target no longer accepts versions; enable versioning on \
    its bucket, or run `kvfs bucket replicate --resync` to send only current objects from now on";

/// What a gateway remembers about a rule between its rounds.
pub(super) struct Worker {
    link: RuleLink,
    site: Site,
    /// The account that owns the bucket.
    owner: String,
    timeline: String,
    current: CurrentObjectSender,
    probed_at: Option<Instant>,
    /// The number of received changes that the target has reported at the last probe.
    target_arrivals: u64,
    /// The rule's stored details, such as a rollback in progress, as they were at the start of this
    /// round.
    details: RuleDetails,
    next_retry: Instant,
    backoff: Backoff,
    /// The last failed key that the current pass over the failures has tried.
    retried_up_to: Option<ObjectKey>,
}

impl Worker {
    pub fn new(link: RuleLink, site: Site, owner: String, timeline: String) -> Self {
        Self {
            current: CurrentObjectSender::new(&link, &timeline),
            link,
            site,
            owner,
            timeline,
            probed_at: None,
            target_arrivals: 0,
            details: RuleDetails::default(),
            next_retry: Instant::now(),
            backoff: Backoff::new(FIRST_RETRY_DELAY, MAX_RETRY_DELAY),
            retried_up_to: None,
        }
    }

    pub fn link(&self) -> &RuleLink {
        &self.link
    }

    /// Returns whether the worker was created with these settings.
    pub fn matches_settings(&self, rule: &Rule, site: &Site, timeline: &str) -> bool {
        self.link.rule == *rule && self.site == *site && self.timeline == timeline
    }

    /// Returns whether a rule in this state needs a round.
    pub fn has_work(&self, state: &RuleState) -> bool {
        let directory = self.link.store.directory();
        let site = directory.site(&self.link.rule.target, &self.owner);
        state.pending_changes > 0
            || state.is_cursor_invalid
            || state.problem.is_some()
            || state.progress.comparison.is_some()
            || self.is_retry_due(state)
            || self.probed_at.is_none_or(|at| at.elapsed() >= PROBE_EVERY)
            || site.as_ref() != Ok(&self.site)
    }

    fn is_retry_due(&self, state: &RuleState) -> bool {
        state.progress.failed_key_count + state.progress.unrecorded_failures > 0
            && self.next_retry <= Instant::now()
    }

    /// Does a bounded amount of each kind of work, so that new changes do not wait for the end of a
    /// long comparison. Returns whether more work waits.
    pub async fn round(&mut self, state: RuleState) -> RoundResult<bool> {
        let link = &self.link;
        self.details = link
            .store
            .rule_details(&link.bucket, &link.rule.target)
            .await?;

        // Probe the target first. While it is down, the round then fails here, before it reads any
        // object.
        let is_target_unconfirmed = state.problem.is_some() || state.progress.peer.is_none();
        if is_target_unconfirmed
            || self
                .probed_at
                .is_none_or(|at| at.elapsed() >= PROBE_VALID_FOR)
        {
            self.probe(&state).await?;
        }
        if state.progress.failed_key_count + state.progress.unrecorded_failures == 0 {
            self.backoff.reset();
            self.next_retry = Instant::now() + FIRST_RETRY_DELAY;
            self.link.target().space().forget();
        }

        if let Some(pass) = self.details.rollback.clone() {
            self.keep_rollback(&pass).await?;
            return Ok(true);
        }

        let mut has_more = false;
        let is_target_full = self.link.target().space().problem().is_some();
        if state.pending_changes > 0 || state.problem.is_some() && !is_target_full {
            has_more |= self.send_changes(&state).await?;
        }
        if state.progress.comparison.is_some() {
            has_more |= self.compare().await?;
        }
        if self.is_retry_due(&state) {
            self.retry().await?;
        }
        // Report a full target only when no other work is left, because a reported problem delays
        // the next round.
        match self.link.target().space().problem() {
            Some(problem) if !has_more && self.retried_up_to.is_none() => Err(problem.into()),
            _ => Ok(has_more),
        }
    }

    /// Checks that the target is still the bucket that has received what the rule's progress
    /// records. If it is another bucket, or was restored, a comparison begins and the round ends.
    async fn probe(&mut self, state: &RuleState) -> RoundResult<()> {
        target_detection::set_kind_from_progress(&self.link, state.progress.peer.as_ref());
        let recorded_peer = state.progress.peer.as_ref();
        let target_state = match (versions::probe(&self.link).await, recorded_peer) {
            // The target's bucket was deleted, and all copies with it. Begin a comparison, so that
            // no version is still reported as replicated.
            (Err(error), Some(recorded_peer))
                if error.is_one_of(&[ErrorCode::NoSuchBucket])
                    && state.progress.comparison.is_none() =>
            {
                self.step(RuleStep::BeginComparison(
                    recorded_peer.clone(),
                    ComparisonDepth::WithReplicas,
                ))
                .await?;
                return Err(error.into());
            }
            (target_state, _) => target_state?,
        };
        self.target_arrivals = target_state
            .as_ref()
            .map_or(0, |target_state| target_state.arrivals);
        let suspension = target_state
            .as_ref()
            .and_then(|target_state| target_state.suspension);
        let identity = target_state.map(|target_state| target_state.identity);
        if identity.is_none() {
            // A faulty proxy can make a kvfs look like another kind of store. Falling back to plain
            // copies would then add a second version of each object.
            if state.progress.has_versions() {
                return Err(RoundError::Failed(NO_VERSIONING_MESSAGE.into()));
            }
        }
        let peer = contact::peer_of(&self.link, &self.site, identity);
        let previous_arrivals = self
            .link
            .arrivals
            .swap(self.target_arrivals, Ordering::Relaxed);
        if !contact::is_progress_valid(state, &peer, self.target_arrivals)
            || self.target_arrivals < previous_arrivals
        {
            self.step(RuleStep::BeginComparison(
                peer,
                ComparisonDepth::WithReplicas,
            ))
            .await?;
            return Err(RoundError::Outdated);
        }
        // Stop if the target refuses replicated versions, unless this store is making it follow a
        // rollback. That work sends no versions, so two rolled-back stores can do it at once.
        if let Some(suspension) = suspension.filter(|_| self.details.rollback.is_none()) {
            return Err(RoundError::Failed(describe_suspension(suspension).into()));
        }
        self.probed_at = Some(Instant::now());
        Ok(())
    }

    /// Makes the target follow the rollback of this store, for the next keys.
    async fn keep_rollback(&mut self, pass: &RollbackPass) -> RoundResult<()> {
        let state = self.state(FailureQuery::Nothing).await?;
        let (differences, last) = if state.progress.has_versions() {
            self.sender(&state).keep_rollback(pass).await?
        } else {
            // A target that keeps only current objects never replicates back to this store, and a
            // resync overwrites its copies. So there is nothing to do.
            (Differences::default(), None)
        };
        self.probe(&state).await?;
        self.save_progress(
            &state,
            FinishedWork::RolledBack(last, differences),
            Vec::new(),
        )
        .await
    }

    fn sender(&self, state: &RuleState) -> Sender<'_> {
        let progress = &state.progress;
        let peer = progress.peer.as_ref();
        let is_first_copy = self.details.delivered == LogPosition(0);
        let is_resync = progress.comparison.is_some() && progress.depth == ComparisonDepth::Resync;
        let expiry_forwarding = if is_first_copy || is_resync {
            ExpiryForwarding::Always
        } else if progress.comparison.is_some() {
            ExpiryForwarding::IfDue
        } else {
            ExpiryForwarding::Never
        };
        Sender {
            link: &self.link,
            expiry_forwarding,
            site_id: peer
                .and_then(PeerBucket::site_id)
                .unwrap_or_default()
                .into(),
            delivered_up_to: self.details.delivered,
        }
    }

    /// Sends the next changes. Returns whether more changes wait.
    async fn send_changes(&mut self, state: &RuleState) -> RoundResult<bool> {
        let query = PageQuery {
            start: Start::After(state.cursor),
            prefix: self.link.rule.prefix.clone().into_bytes(),
            limit: MAX_CHANGES,
            is_for_restore: false,
        };
        let mut page = self.link.store.changes(&self.link.bucket, &query).await?;
        page.changes
            .retain(|change| self.link.rule.covers(change.row.key.as_bytes()));
        self.check_rule_unchanged().await?;
        let (tasks, last_change_number) = tasks_for_page(&page);
        debug_assert!(
            page.changes
                .iter()
                .take_while(|change| change.number <= last_change_number)
                .all(|change| tasks.iter().any(|task| task.key == change.row.key)),
            "the cursor passes only changes whose keys are sent"
        );
        let (failures, _) = self.send(state, &tasks).await?;
        debug_assert!(
            failures.iter().all(|failure| {
                let mut tasks_of_key = tasks.iter().filter(|task| task.key == failure.key);
                tasks_of_key.all(|task| task.changes == failure.changes)
            }),
            "a failed key keeps all changes that the cursor passes"
        );
        self.save_progress(
            state,
            FinishedWork::SentChanges(last_change_number),
            failures,
        )
        .await?;
        Ok(last_change_number < page.newest)
    }

    /// Compares the next keys. Returns whether more keys follow.
    async fn compare(&mut self) -> RoundResult<bool> {
        let state = self.state(FailureQuery::Nothing).await?;
        let progress = &state.progress;
        let after = progress
            .comparison
            .as_ref()
            .ok_or(RoundError::Outdated)?
            .after
            .as_ref();
        let (tasks, mut last) = if progress.has_versions() {
            let purpose = if progress.depth == ComparisonDepth::Resync {
                ComparisonPurpose::Resync
            } else {
                ComparisonPurpose::Automatic
            };
            let with_replicas = progress.depth >= ComparisonDepth::WithReplicas;
            let sender = self.sender(&state);
            sender.compare(after, with_replicas, purpose).await?
        } else {
            CurrentObjectSender::compare(
                &self.link,
                after,
                progress.depth == ComparisonDepth::Resync,
            )
            .await?
        };

        // The sizes of the objects are not known here. So the first group of keys is small, and
        // the groups grow for as long as there is time.
        let started_at = Instant::now();
        let mut failures = Vec::new();
        let mut differences = Differences::default();
        let mut sent_tasks = 0;
        while sent_tasks < tasks.len() {
            if sent_tasks > 0 && started_at.elapsed() >= MAX_COMPARISON_TIME {
                last = Some(tasks[sent_tasks - 1].key.clone());
                break;
            }
            let end = tasks.len().min(MIN_ROUND_KEYS.max(6 * sent_tasks));
            let (group_failures, group_differences) =
                self.send(&state, &tasks[sent_tasks..end]).await?;
            failures.extend(group_failures);
            differences.add(&group_differences);
            sent_tasks = end;
        }
        debug_assert!(
            sent_tasks == tasks.len() || last.is_some(),
            "a comparison ends only after all of its keys were sent"
        );
        let has_more = last.is_some();
        let work = if differences == Differences::default() {
            FinishedWork::Compared(last)
        } else {
            FinishedWork::ComparedWithDifferences(last, differences)
        };
        self.save_progress(&state, work, failures).await?;
        if !has_more {
            // Retry now, because the comparison may have copied keys that are still recorded as
            // failed.
            self.next_retry = Instant::now();
        }
        Ok(has_more)
    }

    /// Tries the next failed keys again.
    async fn retry(&mut self) -> RoundResult<()> {
        // The pause is set first, so that it also applies if this attempt ends with an error.
        self.next_retry = Instant::now() + self.backoff.pause();
        self.current.reset_encryption_check();
        if self.retried_up_to.is_none() {
            self.link.target().space().begin_pass();
        }
        let was_target_full = self.link.target().space().problem().is_some();
        let state = self
            .state(FailureQuery::PageAfter(self.retried_up_to.clone()))
            .await?;
        let mut keys = Vec::new();
        let mut tasks = Vec::new();
        for failure in &state.failures {
            keys.push(failure.key.clone());
            if self.link.rule.covers(failure.key.as_bytes()) {
                tasks.push(KeyTask {
                    key: failure.key.clone(),
                    changes: failure.changes.clone(),
                    compares: true,
                    with_replicas: failure.with_replicas,
                    comparison: ComparisonWork {
                        purpose: ComparisonPurpose::Retry,
                        verifies_current_object: true,
                        ..ComparisonWork::default()
                    },
                });
            }
        }
        self.retried_up_to = keys.get(FAILURES_IN_PAGE - 1).cloned();
        let (mut failures, _) = self.send(&state, &tasks).await?;
        if was_target_full && self.link.target().space().problem().is_none() {
            self.backoff.reset();
        }
        keys.retain(|key| failures.iter().all(|failure| failure.key != *key));
        // Leave out the keys that have failed for the same reason as before, because their stored
        // record is still correct.
        failures.retain(|failure| !state.failures.contains(failure));
        if !keys.is_empty() || !failures.is_empty() {
            self.save_progress(&state, FinishedWork::Retried(keys), failures)
                .await?;
        }

        self.next_retry = Instant::now();
        if self.retried_up_to.is_some() {
            return Ok(());
        }
        self.next_retry += self.backoff.next_pause();
        // Keys that failed while the list of failures was full were only counted. Now that the list
        // has space again, begin a comparison to find them.
        let progress = &state.progress;
        if progress.unrecorded_failures > 0
            && progress.failed_key_count < MAX_FAILURES / 2
            && let Some(peer) = progress.peer.clone()
        {
            self.step(RuleStep::BeginComparison(
                peer,
                ComparisonDepth::LocalVersions,
            ))
            .await?;
        }
        Ok(())
    }

    /// Runs the tasks. Returns the failed keys, and the differences that the other tasks have
    /// found.
    async fn send(
        &mut self,
        state: &RuleState,
        tasks: &[KeyTask],
    ) -> RoundResult<(Vec<FailedKey>, Differences)> {
        let mut report = versions::SendReport::default();
        if tasks.is_empty() {
            return Ok((Vec::new(), report.differences));
        }
        if state.progress.has_versions() {
            report = self.sender(state).send(tasks).await?;
        } else {
            report.failures = BTreeMap::from_iter(self.current.send(&self.link, tasks).await?);
        }
        // The results count only if the target is still the same bucket. This also tells an outage
        // of the target from the failure of single keys.
        self.probe(state).await?;

        let failure = |(key, reason): (ObjectKey, String)| {
            let task = tasks.iter().find(|task| task.key == key);
            FailedKey {
                changes: task.map(|task| task.changes.clone()).unwrap_or_default(),
                with_replicas: task.is_some_and(|task| task.with_replicas),
                reason: reason.chars().take(MAX_PROBLEM_CHARS).collect(),
                key,
            }
        };
        let failures = report.failures.into_iter().map(failure);
        Ok((failures.collect(), report.differences))
    }

    /// Reads the rule's state again, before the next step of a round.
    async fn state(&self, failures: FailureQuery) -> RoundResult<RuleState> {
        let link = &self.link;
        let state = read_state(&link.store, &link.bucket, &link.rule.target, failures).await?;
        self.check_rule_unchanged().await?;
        if state.is_cursor_invalid || state.progress.peer.is_none() {
            return Err(RoundError::Outdated);
        }
        Ok(state)
    }

    /// Ends the round if the rule has changed. Call this after reading the changes to send.
    /// Otherwise, a delete could be passed on although the operator had switched off the
    /// replication of deletes before it happened.
    async fn check_rule_unchanged(&self) -> RoundResult<()> {
        let settings = self.link.store.bucket(&self.link.bucket).await?;
        Rule::merged(&settings.replication, &self.link.rule.target)
            .filter(|rule| *rule == self.link.rule)
            .map(drop)
            .ok_or(RoundError::Outdated)
    }

    async fn save_progress(
        &self,
        state: &RuleState,
        work: FinishedWork,
        failures: Vec<FailedKey>,
    ) -> RoundResult<()> {
        debug_assert!(
            self.probed_at.is_some(),
            "progress is saved only for a target that was recognized"
        );
        debug_assert!(
            match &work {
                FinishedWork::Retried(copied) =>
                    failures.iter().all(|failed| !copied.contains(&failed.key)),
                _ => true,
            },
            "a key that has failed again stays recorded as failed"
        );
        let based_on = state.progress.changed_at;
        self.step(RuleStep::Advance {
            target_arrivals: self.target_arrivals,
            based_on,
            work,
            failures,
        })
        .await
    }

    async fn step(&self, step: RuleStep) -> RoundResult<()> {
        let link = &self.link;
        Ok(link
            .store
            .apply_rule_step(&link.bucket, &link.rule.target, step)
            .await?)
    }
}

/// Groups the first changes of a page by key. Also returns the number of the last change taken.
fn tasks_for_page(page: &Page) -> (Vec<KeyTask>, u64) {
    let mut tasks: BTreeMap<&ObjectKey, KeyTask> = BTreeMap::new();
    let mut bytes = 0;
    for change in &page.changes {
        if bytes >= ROUND_BYTES && tasks.len() >= MIN_ROUND_KEYS {
            return (tasks.into_values().collect(), change.number - 1);
        }
        let row = &change.row;
        let task = tasks.entry(&row.key).or_insert_with(|| KeyTask {
            key: row.key.clone(),
            changes: Vec::new(),
            compares: false,
            with_replicas: false,
            comparison: ComparisonWork::default(),
        });
        task.changes
            .push((row.version.unwrap_or(VersionId::Null), row.kind));
        bytes += row.after.as_ref().map_or(0, |after| after.size);
    }
    (tasks.into_values().collect(), page.end.after)
}
