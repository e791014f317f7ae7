//! Sends the requests of a [restore](s3_wire::plans::restore), and shows their progress.

use std::time::Duration;

use anyhow::{Result, ensure};
use bootstrap::shell;
use client::{NativeError, S3};
use platform::retry::{Backoff, retry};
use s3_wire::plans::PlanRequest;
use s3_wire::plans::restore::{Apply, Check, Findings, Goal, Scan, Scope, Token};
use transfer::UNNAMED;

use crate::output::Output;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::restore_plan::{BucketRestorePlan, Candidates, FoundKey, PlannedKey};
use crate::session::Session;

/// Timeout of a request that reads no object data, in seconds.
const TIMEOUT_SECONDS: u64 = 120;

/// The slowest rate, in bytes per second, at which the store is assumed to copy or compare objects.
/// The value is a guess.
const MIN_COPY_RATE: u64 = 1 << 20;

/// The attempts of a request that changes nothing, and their pauses. They add up to about 15 s,
/// which is a guess that outlasts an election or a restart.
const ATTEMPTS: u32 = 8;
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(4);

/// A restore whose keys have all been checked.
pub(super) struct Restore {
    pub plan: BucketRestorePlan,
    pub findings: Findings,
    /// The goal that takes back the steps so far.
    pub undo: Option<Goal>,
    /// The number of keys at the beginning of the plan whose steps have a result.
    pub applied: usize,
    s3: S3,
    bucket: String,
    output: Output,
    state: Token,
    batch: usize,
}

impl Restore {
    /// Finds and checks the keys, and changes nothing.
    pub async fn plan(
        session: &Session<'_>,
        bucket: &str,
        scope: Scope,
        goal: Goal,
    ) -> Result<Self> {
        let mut restore = Self {
            plan: BucketRestorePlan::default(),
            findings: Findings::default(),
            undo: None,
            applied: 0,
            s3: session.s3()?,
            bucket: bucket.into(),
            output: session.output,
            state: Token::default(),
            batch: 0,
        };
        let keys = restore.scan(scope, goal).await?;
        restore.check(&keys).await?;
        Ok(restore)
    }

    /// Changes the keys that have no error, and records their results in the plan. `show` gets each
    /// batch as soon as it is done, so that an interruption hides no result. Also warns about each
    /// property that a restored object lacks.
    pub async fn apply(&mut self, mut show: impl FnMut(&[PlannedKey]) -> Result<()>) -> Result<()> {
        let progress = self.progress();
        let total = self.plan.allowed().count();
        let mut is_named = false;
        while self.applied < total {
            progress.show(format_args!("restored {} of {total} objects", self.applied));
            let first = self.applied;
            let batch = &self.plan.keys[first..total.min(first + self.batch)];
            let request = Apply {
                state: self.state.clone(),
                steps: batch.iter().map(|key| key.planned.step.clone()).collect(),
            };
            let bytes = batch.iter().map(PlannedKey::size);
            let response = self
                .send(&request, bytes.fold(0, u64::saturating_add))
                .await?;
            self.applied += result_count(response.outcomes.len(), request.steps.len())?;
            self.state = response.state;
            self.undo = Some(response.undo);

            let done = &mut self.plan.keys[first..self.applied];
            for (key, outcome) in done.iter_mut().zip(response.outcomes) {
                key.planned.error = outcome.error;
                for gap in outcome.gaps {
                    if !gap.is_common || !std::mem::replace(&mut is_named, true) {
                        let name = OneLine(&key.key);
                        progress
                            .suspend(|| eprintln!("warning: {name}: {}", OneLine(&gap.message)));
                    }
                }
            }
            progress.suspend(|| show(done))?;
        }
        progress.end();
        Ok(())
    }

    async fn scan(&mut self, scope: Scope, goal: Goal) -> Result<Vec<FoundKey>> {
        let noun = match goal {
            Goal::History(_) => "changes",
            Goal::Versions { .. } => "versions",
        };
        let progress = self.progress();
        let mut request = Scan::Begin { scope, goal };
        let mut candidates = Candidates::default();
        let mut read = 0;
        loop {
            let page = self.read(&request, 0).await?;
            self.batch = page.batch;
            candidates.add(page.candidates);
            for key in page.left_out {
                eprintln!("warning: left out {key}: {UNNAMED}");
            }
            for key in page.stay_deleted {
                eprintln!(
                    "warning: an object that was created after that time stays deleted; run `kvfs \
                     undo {}`",
                    OneLine(shell::quote(&format!("{}/{key}", self.bucket)))
                );
            }
            if !page.more {
                progress.end();
                self.state = page.state;
                self.findings = page.findings;
                return Ok(candidates.into_keys());
            }
            read += page.read;
            progress.show(format_args!("read {read} {noun}"));
            request = Scan::Continue { state: page.state };
        }
    }

    async fn check(&mut self, keys: &[FoundKey]) -> Result<()> {
        let progress = self.progress();
        let mut checked = 0;
        while checked < keys.len() {
            progress.show(format_args!("checked {checked} of {} objects", keys.len()));
            let batch = &keys[checked..keys.len().min(checked + self.batch)];
            let request = Check {
                state: self.state.clone(),
                keys: batch.iter().map(|key| key.ends.clone()).collect(),
            };
            let bytes = batch
                .iter()
                .map(|key| key.bytes)
                .fold(0, u64::saturating_add);
            let response = self.read(&request, bytes).await?;
            checked += result_count(response.keys.len(), batch.len())?;
            self.state = response.state;
            self.plan.add(&self.bucket, batch, response.keys);
            if checked == keys.len() {
                self.plan.arrange(response.decision);
            }
        }
        progress.end();
        Ok(())
    }

    /// Sends a request that changes nothing, and repeats it while the store is unavailable.
    async fn read<Request: PlanRequest>(
        &self,
        request: &Request,
        bytes: u64,
    ) -> Result<Request::Response> {
        let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        // A store that has never responded is more likely stopped than restarting.
        let has_responded = self.batch > 0;
        retry(
            || self.send(request, bytes),
            |error: anyhow::Error, failures| {
                let is_transient = match error.downcast_ref::<NativeError>() {
                    Some(NativeError::Refused { status, .. }) => {
                        matches!(status.as_u16(), 429 | 500 | 502..=504)
                    }
                    Some(NativeError::Unreachable { .. } | NativeError::Broken { .. }) => {
                        has_responded
                    }
                    None => false,
                };
                if is_transient && failures.count < ATTEMPTS {
                    Ok(backoff.next_pause())
                } else {
                    Err(error)
                }
            },
        )
        .await
    }

    /// Sends a request for which the store may have to read `bytes`.
    async fn send<Request: PlanRequest>(
        &self,
        request: &Request,
        bytes: u64,
    ) -> Result<Request::Response> {
        let timeout = Duration::from_secs(TIMEOUT_SECONDS + bytes / MIN_COPY_RATE);
        let s3 = self.s3.clone().with_timeout(timeout);
        crate::plans::send(&s3, &self.bucket, request).await
    }

    fn progress(&self) -> Progress {
        Progress::of_text().delayed().unless_json(self.output)
    }
}

/// Fails unless a response has results for some of the keys that were sent.
fn result_count(results: usize, sent: usize) -> Result<usize> {
    ensure!(
        (1..=sent).contains(&results),
        "the store has reported {results} results for {sent} objects"
    );
    Ok(results)
}
