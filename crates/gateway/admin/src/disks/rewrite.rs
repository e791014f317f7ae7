//! Rewrites all buckets for a conversion, a batch of buckets at a time.

use admin_api::AdminError;
use admin_api::buckets::storage_policy::{RewriteReport, RewriteState};
use admin_api::buckets::usage::UsageQuery;
use admin_api::endpoints::requests::{Nothing, WhichBucket};
use admin_api::endpoints::{REWRITE, START_REWRITE, USAGE};
use admin_api::status::space::{RewritePlan, WhichRewrite};
use client::HttpAdmin;
use health::advice::rewrite;

use crate::context::Call;

/// Maximum number of buckets that one step starts or polls. The store keeps the results of ten
/// times as many rewrites.
const BATCH: usize = 100;

/// The position of a rewrite of all buckets, which the client keeps between two steps.
pub struct Rewrites {
    pub after: Option<String>,
    pub running: Vec<String>,
    pub finished: RewriteReport,
}

impl Rewrites {
    /// Polls the running rewrites, and starts the next batch when they have ended. Returns the
    /// number of checked objects, or `None` if all objects have the redundancy of their bucket.
    pub async fn advance(&mut self, admin: &HttpAdmin) -> Result<Option<u64>, AdminError> {
        if self.running.len() > BATCH {
            let why = format!("expected at most {BATCH} running rewrites");
            return Err(AdminError::Invalid(why));
        }
        let mut checked: u64 = 0;
        for bucket in std::mem::take(&mut self.running) {
            let which = WhichBucket { bucket };
            // A bucket that was removed meanwhile counts as done.
            let Some(report) = if_found(admin.query(&REWRITE, &which).await)? else {
                continue;
            };
            if report.runs() {
                checked += report.checked;
                self.running.push(which.bucket);
            } else {
                self.add(report)?;
            }
        }
        if self.running.is_empty() {
            self.start_batch(admin).await?;
        }

        if !self.running.is_empty() {
            return Ok(Some(self.finished.checked.saturating_add(checked)));
        }
        if self.finished.failed == 0 {
            return Ok(None);
        }
        let last = self.finished.last_error.as_ref();
        Err(AdminError::Conflict(format!(
            "{} objects were not rewritten; run this again{}",
            self.finished.failed,
            last.map_or(String::new(), |last| format!(
                ". The last error was: {last}"
            ))
        )))
    }

    fn add(&mut self, report: RewriteReport) -> Result<(), AdminError> {
        if report.state == RewriteState::None {
            let why = "the rewrite was stopped, or the policy has changed";
            return Err(AdminError::Conflict(why.into()));
        }
        let sum = &mut self.finished;
        sum.checked = sum.checked.saturating_add(report.checked);
        sum.rewritten = sum.rewritten.saturating_add(report.rewritten);
        sum.bytes = sum.bytes.saturating_add(report.bytes);
        sum.failed = sum.failed.saturating_add(report.failed);
        sum.last_error = report.last_error.or(sum.last_error.take());
        Ok(())
    }

    async fn start_batch(&mut self, admin: &HttpAdmin) -> Result<(), AdminError> {
        let page = UsageQuery {
            bucket: None,
            after: self.after.clone(),
        };
        let mut buckets = admin.query(&USAGE, &page).await?.buckets;
        buckets.truncate(BATCH);
        for usage in buckets {
            let which = WhichBucket {
                bucket: usage.bucket,
            };
            // The rewrite of an interrupted conversion continues where it is.
            let report = if_found(admin.query(&REWRITE, &which).await)?;
            if report.is_some_and(|report| !report.runs()) {
                if_found(admin.query(&START_REWRITE, &which).await)?;
            }
            self.after = Some(which.bucket.clone());
            self.running.push(which.bucket);
        }
        Ok(())
    }
}

/// Fails if the rewrite cannot fit on the disks. Returns a warning if that is uncertain.
pub async fn check_space(call: &Call) -> Result<Option<String>, AdminError> {
    let plan = estimate(call).await?;
    if plan.lacking_bytes > 0 {
        return Err(rewrite::refusal(&plan, rewrite::MAKE_SPACE));
    }
    Ok(rewrite::space_warning(&plan))
}

/// Estimates the rewrite of all buckets.
pub async fn estimate(call: &Call) -> Result<RewritePlan, AdminError> {
    let plan = crate::rewrites::plan(call.clone(), WhichRewrite::default(), Nothing {}).await;
    plan.map_err(|error| AdminError::Unavailable(error.to_string()))
}

/// Returns `None` for a bucket that was just removed, or an endpoint that the separate roles lack.
pub fn if_found<T>(response: Result<T, AdminError>) -> Result<Option<T>, AdminError> {
    match response {
        Err(AdminError::NotFound(_)) => Ok(None),
        response => response.map(Some),
    }
}
