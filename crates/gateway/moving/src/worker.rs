//! The duties of a move's *worker*, the one gateway that watches and frees its source.
//!
//! | Duty | When |
//! |---|---|
//! | look for the originals of all remote bodies | after a restore or a recovery, before all else |
//! | look for the lost originals | every minute while there are some |
//! | read the rules of the source's bucket | every five minutes |
//! | survey the source, to free it or to find what it still has | see `Worker::survey` |
//!
//! A duty that has achieved nothing rests for a multiple of its own duration, so that a large
//! bucket is not listed all the time.

use std::sync::Arc;
use std::time::Duration;

use api::Query;
use domain::BucketName;
use domain::change::Refusal;
use domain::change::moving::MoveStep;
use domain::moving::freeing::{EndCheck, Freeing, MAX_NAMES};
use domain::moving::{Amount, MoveRefusal, MoveState, RemoteBody, SourceError, Stall};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use objects::ObjectError;
use platform::retry::Backoff;
use tokio::time::{Instant, sleep};
use transfer::source::{Source, shortened};

use crate::failure::{Failure, Result};
use crate::gateway::{Gateway, Moves};
use crate::stalls::Work;
use crate::survey::{self, Extent};

/// The interval at which a worker looks for duties that are due.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The shortest pause after a duty. After failures, and while a duty waits for something, it
/// doubles up to [`MAX_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// A duty that has achieved nothing rests this many times as long as it has run, but at most for
/// [`MAX_REST`]. Both values are guesses.
const REST_FACTOR: u32 = 3;
const MAX_REST: Duration = Duration::from_secs(600);

/// The interval between two searches for lost originals. The value is a guess.
const LOST_EVERY: Duration = Duration::from_secs(60);

/// The interval between two reads of the rules, and the shortest one between two surveys after a
/// complete end check.
const ROUTINE_EVERY: Duration = Duration::from_secs(300);

/// The shortest interval between two surveys of a whole bucket that still has remote bodies.
const WHOLE_EVERY: Duration = Duration::from_secs(60);

/// The number of originals that are looked for at the same time, as in an import.
const CHECKS_AT_ONCE: usize = 16;

/// Does the duties for a bucket while this gateway is its worker. Returns the bucket.
pub(crate) fn run(gateway: Arc<Gateway>, bucket: BucketName) -> BoxFuture<'static, BucketName> {
    Box::pin(async move {
        let mut moves = gateway.moves.subscribe();
        let has_ended = |moves: &Moves| {
            let state = moves.get(&bucket);
            !state.is_some_and(|state| gateway.is_worker(state))
        };
        let mut worker = Worker::new(gateway.clone(), bucket.clone());
        tokio::select! {
            biased;
            _ = moves.wait_for(has_ended) => {}
            () = worker.work() => {}
        }
        gateway.note(&bucket, Work::Duties, None);
        bucket.clone()
    })
}

struct Worker {
    gateway: Arc<Gateway>,
    bucket: BucketName,
    comparison: Duty,
    rules: Duty,
    survey: Duty,
    /// The time from which a survey covers the whole bucket again.
    whole_survey_at: Instant,
    seen: Option<Situation>,
}

/// The facts of a move after whose change a survey can have another result.
#[derive(PartialEq)]
struct Situation {
    url: Option<String>,
    freeing: Freeing,
    remote: Amount,
    has_end: bool,
}

/// The schedule of a duty.
struct Duty {
    due: Instant,
    /// The time before which not even a change of the move makes it due.
    earliest: Instant,
    backoff: Backoff,
    /// Why its last run has failed.
    problem: Option<Stall>,
}

/// When a duty should run again.
#[derive(Clone, Copy, Debug)]
enum Next {
    /// It has made progress, and more may be possible.
    AtOnce,
    /// It waits for something that may happen at any time.
    Soon,
    After(Duration),
}

impl Worker {
    fn new(gateway: Arc<Gateway>, bucket: BucketName) -> Self {
        let now = Instant::now();
        Self {
            gateway,
            bucket,
            comparison: Duty::new(now),
            rules: Duty::new(now),
            survey: Duty::new(now),
            whole_survey_at: now,
            seen: None,
        }
    }

    async fn work(&mut self) {
        while let Some(state) = self.gateway.state(&self.bucket) {
            self.notice_changes(&state);
            self.do_due_duties(&state).await;

            let duties = [&self.comparison, &self.survey, &self.rules];
            let problem = duties.into_iter().find_map(|duty| duty.problem.clone());
            self.gateway.note(&self.bucket, Work::Duties, problem);
            sleep(LOOK_EVERY).await;
        }
    }

    fn notice_changes(&mut self, state: &MoveState) {
        let situation = Situation {
            url: state.url.clone(),
            freeing: state.freeing.clone(),
            remote: state.remote,
            has_end: state.end.is_some(),
        };
        if self.seen.as_ref().is_some_and(|seen| seen.url != state.url) {
            self.comparison.hasten();
            self.rules.hasten();
        }
        if self.seen.as_ref() != Some(&situation) {
            self.survey.hasten();
        }
        self.seen = Some(situation);
    }

    async fn do_due_duties(&mut self, state: &MoveState) {
        let gateway = self.gateway.clone();
        let has_comparison = state.needs_comparison || state.lost.count > 0;
        if self.comparison.is_due(has_comparison, Instant::now()) {
            let _pass = gateway.take_pass().await;
            let begun = Instant::now();
            let result = self.compare(state).await;
            self.comparison.end(begun, Instant::now(), &result);
        }

        if self.rules.is_due(true, Instant::now()) {
            let begun = Instant::now();
            let result = self.read_rules(state).await;
            self.rules.end(begun, Instant::now(), &result);
        }

        let has_survey = state.freeing == Freeing::Allowed || state.remote.count == 0;
        if self.survey.is_due(has_survey, Instant::now()) {
            let _pass = gateway.take_pass().await;
            let begun = Instant::now();
            let result = self.survey(state).await;
            self.survey.end(begun, Instant::now(), &result);
        }
    }

    /// Looks for the originals of the lost bodies, or after a restore or a recovery for those of
    /// all remote bodies.
    async fn compare(&self, state: &MoveState) -> Result<Next> {
        let objects = &self.gateway.objects;
        let generation = objects.view().generation;
        let source = self.gateway.clients.get(&state.source).await?;
        let source = &source;

        let mut after = None;
        let mut first_failure = None;
        loop {
            let query = Query::remote_bodies(self.bucket.clone(), after, None);
            let mut page = objects.query(query).await?;
            page.bodies
                .retain(|body| state.needs_comparison || body.loss.is_some());
            let look_for = move |body: RemoteBody| self.look_for(source, body);
            let checks = stream::iter(page.bodies).map(look_for);
            let checks = checks.buffered(CHECKS_AT_ONCE);
            let failures: Vec<Option<SourceError>> = checks.try_collect().await?;
            first_failure = first_failure.or(failures.into_iter().flatten().next());
            after = page.next;
            if after.is_none() {
                break;
            }
        }

        if let Some(error) = first_failure {
            return Err(Failure::Source(error));
        }
        if state.needs_comparison {
            let step = MoveStep::NoteCompared { generation };
            self.gateway.commit(&self.bucket, step).await?;
        }
        Ok(Next::After(LOST_EVERY))
    }

    /// Asks the source for an original, and records a loss that has begun or ended. Returns a
    /// failure that concerns only this original, and so must not hide the losses of the others.
    fn look_for<'a>(
        &'a self,
        source: &'a Source,
        body: RemoteBody,
    ) -> BoxFuture<'a, Result<Option<SourceError>>> {
        Box::pin(async move {
            let (bucket, original) = (self.bucket.as_str(), &body.version);
            // Only a read ends a loss, because a source can describe an object without its bytes.
            let found = if body.loss.is_some() {
                source.read(bucket, original, 0..1).await.map(drop)
            } else {
                source.describe(bucket, original).await.map(drop)
            };
            let loss = match found {
                Ok(()) => None,
                Err(SourceError::Lost(loss)) => Some(loss),
                Err(error) => {
                    let single = source.single_failure(bucket, original, &error).await;
                    return single.map(Some).ok_or(Failure::Source(error));
                }
            };
            if loss == body.loss {
                return Ok(None);
            }

            let step = MoveStep::NoteLoss {
                body: body.id,
                loss,
            };
            match self
                .gateway
                .objects
                .move_step(self.bucket.clone(), step)
                .await
            {
                // Any other refusal leaves the loss unrecorded, so the comparison must fail.
                Ok(_) | Err(ObjectError::Refused(Refusal::Move(MoveRefusal::NotRemote))) => {
                    Ok(None)
                }
                Err(error) => Err(Failure::from(error)),
            }
        })
    }

    async fn read_rules(&self, state: &MoveState) -> Result<Next> {
        let source = self.gateway.clients.get(&state.source).await?;
        let rules = source.rules(self.bucket.as_str()).await?;
        // This gateway may not have learned of a new address yet.
        if Some(source.url()) != state.url.as_deref() {
            return Err(Failure::Outdated);
        }
        if state.rules != Some(rules) {
            let step = MoveStep::NoteRules(rules);
            self.gateway.commit(&self.bucket, step).await?;
        }
        Ok(Next::After(ROUTINE_EVERY))
    }

    /// Frees what may be freed. After the last fetch, it also records what the source still has.
    ///
    /// The fetch follows the order of the import, and may be waiting for space. So most surveys end
    /// where the fetched keys do, and only some cover the whole bucket.
    async fn survey(&mut self, state: &MoveState) -> Result<Next> {
        let source = self.gateway.clients.get(&state.source).await?;
        let is_fetched = state.remote.count == 0;
        let begun = Instant::now();
        let begun_ms = self.gateway.clients.now_ms();
        let extent = if is_fetched || begun >= self.whole_survey_at {
            Extent::Whole
        } else {
            Extent::FetchedKeys
        };
        let found = survey::run(&self.gateway, &self.bucket, &source, extent).await?;
        if extent == Extent::Whole {
            let rest = begun.elapsed() * REST_FACTOR;
            self.whole_survey_at = Instant::now() + rest.max(WHOLE_EVERY);
        }

        // A delete can reveal keys, because MinIO does not list `k/below` while it has `k`. So only
        // a survey that has deleted nothing knows what is left.
        if found.has_freed {
            return Ok(Next::AtOnce);
        }
        let mut next = Next::Soon;
        if is_fetched {
            let end = EndCheck {
                checked_ms: begun_ms,
                other_buckets: self.other_buckets(&source).await?,
                ..found.left
            };
            // The permission takes effect once the metadata backup has it.
            let awaits_backup =
                state.freeing == Freeing::Allowed && end.safe.count > 0 && !found.may_free;
            if end.is_complete() && !awaits_backup {
                // This can go on for months, so the rest has no upper limit.
                next = Next::After(ROUTINE_EVERY.max(begun.elapsed() * REST_FACTOR));
            }
            self.note_end(&source, end).await?;
        }
        match found.refusal {
            Some(refusal) => Err(Failure::Source(refusal)),
            None => Ok(next),
        }
    }

    /// Returns the first buckets of the source that have objects, and do not move from it. One
    /// source has several targets if its buckets were imported with several access keys.
    async fn other_buckets(&self, source: &Source) -> Result<Vec<String>> {
        let moves = self.gateway.moves.get();
        let mut others = Vec::new();
        for name in source.buckets().await? {
            let bucket = BucketName::parse(&name).ok();
            let state = bucket.and_then(|bucket| moves.get(&bucket));
            if others.len() < MAX_NAMES
                && state.is_none_or(|state| state.url.as_deref() != Some(source.url()))
                && source.may_have_objects(&name).await?
            {
                others.push(shortened(&name));
            }
        }
        Ok(others)
    }

    /// Records an end check, unless the last one has found the same.
    async fn note_end(&self, source: &Source, end: EndCheck) -> Result<()> {
        let state = self.gateway.state(&self.bucket).ok_or(Failure::Outdated)?;
        let last = state.end.map(|last| EndCheck {
            checked_ms: end.checked_ms,
            ..last
        });
        if last.as_ref() == Some(&end) {
            return Ok(());
        }

        // What was found at a former address says nothing about the current one.
        let objects = &self.gateway.objects;
        let current = objects.verdicts(self.bucket.clone(), Vec::new()).await?;
        if current.url.as_deref() != Some(source.url()) {
            return Err(Failure::Outdated);
        }
        let step = MoveStep::NoteEnd(end);
        self.gateway.commit(&self.bucket, step).await.map(drop)
    }
}

impl Duty {
    fn new(now: Instant) -> Self {
        Self {
            due: now,
            earliest: now,
            backoff: Backoff::new(FIRST_PAUSE, MAX_PAUSE),
            problem: None,
        }
    }

    /// Returns whether the duty should run. One that the move does not need has no problem either.
    fn is_due(&mut self, is_needed: bool, now: Instant) -> bool {
        if !is_needed {
            self.problem = None;
        }
        is_needed && now >= self.due
    }

    /// Schedules the next run.
    fn end(&mut self, begun: Instant, now: Instant, result: &Result<Next>) {
        self.problem = result.as_ref().err().and_then(Failure::stall);
        let took = now - begun;
        let rest = match result {
            Ok(Next::AtOnce) => Duration::ZERO,
            Ok(_) => took * REST_FACTOR,
            // A failure often takes as long as its timeouts, and the source may be back soon.
            Err(_) => took,
        };
        let pause = match result {
            Ok(Next::Soon) | Err(_) => self.backoff.next_pause(),
            Ok(Next::AtOnce) => Duration::ZERO,
            Ok(Next::After(pause)) => *pause,
        };
        if matches!(result, Ok(Next::AtOnce | Next::After(_))) {
            self.backoff.reset();
        }
        self.earliest = now + rest.clamp(FIRST_PAUSE, MAX_REST);
        self.due = self.earliest.max(now + pause);
    }

    /// Makes the duty due as soon as it has rested.
    fn hasten(&mut self) {
        self.backoff.reset();
        self.due = self.earliest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duty_that_achieves_nothing_runs_ever_more_rarely() {
        let down = || Err(Failure::Source(SourceError::OwnAddress));
        #[rustfmt::skip]
        let runs = [
            // duration, result,                  pause, pause after a change, has a problem
            (0,    Ok(Next::Soon),                 2,     2,   false),
            (0,    Ok(Next::Soon),                 4,     2,   false),
            (0,    down(),                         8,     2,   true),
            (90,   down(),                         90,    90,  true),
            (20,   Ok(Next::Soon),                 60,    60,  false),
            (9000, Ok(Next::Soon),                 600,   600, false),
            (9000, Ok(Next::AtOnce),               2,     2,   false),
            (0,    Err(Failure::Outdated),         2,     2,   false),
            (1,    Ok(Next::After(ROUTINE_EVERY)), 300,   3,   false),
        ];
        let mut duty = Duty::new(Instant::now());
        for (seconds, result, pause, shortest_pause, has_problem) in runs {
            let begun = duty.due;
            let now = begun + Duration::from_secs(seconds);
            duty.end(begun, now, &result);
            let found = ((duty.due - now).as_secs(), (duty.earliest - now).as_secs());
            assert_eq!(found, (pause, shortest_pause), "{seconds} s, {result:?}");
            assert_eq!(duty.problem.is_some(), has_problem, "{result:?}");
        }

        let earliest = duty.earliest;
        assert!(!duty.is_due(true, earliest));
        duty.hasten();
        assert!(duty.is_due(true, earliest) && !duty.is_due(false, earliest));
    }
}
