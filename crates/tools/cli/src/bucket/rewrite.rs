//! `kvfs bucket rewrite`: writes existing objects again, so that they get the redundancy (copies or
//! erasure code) that their bucket now has, and can compress them.

use std::io::{self, Write};
use std::time::Duration;

use admin_api::AdminError;
use admin_api::buckets::compression::WhichCompression;
use admin_api::buckets::storage_policy::{RewriteReport, RewriteState};
use admin_api::endpoints::requests::WhichBucket;
use admin_api::endpoints::{
    COMPRESSION, FOOTPRINT, REWRITE, REWRITE_PLAN, START_COMPRESSING_REWRITE, START_REWRITE,
    STOP_REWRITE,
};
use admin_api::status::space::{RewritePlan, WhichRewrite};
use anyhow::{Result, bail, ensure};
use clap::Args;
use client::HttpAdmin;
use domain::BucketName;
use domain::change::rewrite::MAX_REWRITES;
use domain::compression::CompressionMode;
use health::advice::rewrite as advice;
use tokio::time::Instant;

use crate::output::human;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Interval between polls of the progress.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The time for which `--wait` tolerates a store that does not respond. It is enough for a reboot.
pub(super) const BACK_WITHIN: Duration = Duration::from_secs(600);

/// The advice after a rewrite.
pub(crate) const NEW_BACKUP: &str = "earlier backup files cannot restore rewritten objects: if \
    you keep such files, run `kvfs meta backup` after the rewrite";

/// Give the existing objects of a bucket the redundancy of its policy, or compress them.
#[derive(Args)]
#[command(after_help = "\
A server writes each object again, also old versions and those in the history, unless it has this \
redundancy already. Objects \
stay readable, and keep their ETags, times, version ids, locks and encryption. The old \
copies are deleted like those of deleted objects. Earlier backup files of the metadata know only \
the old copies, so if you keep such files, save a new one afterwards.

With --compress, it also compresses the unencrypted objects that an upload would compress. No \
rewrite decompresses an object.

Examples:
  kvfs bucket redundancy photos --ec 4+2 && kvfs bucket rewrite photos --wait
  kvfs bucket rewrite --all --wait
  kvfs bucket rewrite logs --compress --dry-run
  kvfs bucket rewrite photos --status
  kvfs bucket rewrite photos --stop")]
pub struct Rewrite {
    /// Name of the bucket.
    #[arg(required_unless_present = "all")]
    bucket: Option<String>,
    /// Rewrite all buckets.
    #[arg(long, conflicts_with = "bucket")]
    all: bool,
    /// Also compress the existing unencrypted objects, in buckets whose compression is on.
    #[arg(long, conflicts_with_all = ["status", "stop"])]
    compress: bool,
    /// Estimate what the rewrite would free and what the next backup would copy, and start nothing.
    #[arg(long, conflicts_with_all = ["status", "stop", "wait"])]
    dry_run: bool,
    /// Show the progress without starting a rewrite.
    #[arg(long, conflicts_with = "stop")]
    status: bool,
    /// Stop the rewrite. Objects that are already converted keep their new redundancy.
    #[arg(long)]
    stop: bool,
    /// Return when all objects are done. Fails if one of them could not be written again.
    #[arg(long, conflicts_with = "stop")]
    wait: bool,
}

impl Rewrite {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        if self.dry_run {
            let admin = session.admin()?;
            let buckets = self.buckets(&admin).await?;
            if let Some((bucket, _)) = buckets.first().filter(|_| !self.all) {
                // The plan of a bucket that does not exist would be empty, so ask for the bucket.
                admin.query(&REWRITE, bucket).await?;
            }
            self.check_compression(&admin, &buckets).await?;
            let gateway = session.gateway_admin()?;
            let plan = self.plan(&gateway, self.bucket.clone()).await?;
            let text = self.describe(&plan) + &self.sharing_warning(&admin, &plan).await?;
            return session.show(&plan, |out, _| writeln!(out, "{text}"));
        }

        let progress = Progress::of_text().only_on_terminal();
        let buckets = self.execute(&session.admin()?, &progress).await?;
        progress.end();

        let left_out = count_left_out(&buckets);
        let subject = match &self.bucket {
            Some(name) => name.clone(),
            None if left_out == 0 || left_out == buckets.len() => "all buckets".into(),
            None => format!("{} of {} buckets", buckets.len() - left_out, buckets.len()),
        };
        session.show(&sum(&buckets), |out, report| show(out, &subject, report))?;
        self.check_outcome(&buckets)
    }

    /// Returns the selected buckets, each with a report that nothing has begun.
    async fn buckets(&self, admin: &HttpAdmin) -> Result<Vec<(WhichBucket, RewriteReport)>> {
        let mut buckets = Vec::new();
        if let Some(name) = &self.bucket {
            let which = WhichBucket::new(&BucketName::parse(name)?);
            buckets.push((which, RewriteReport::default()));
        } else {
            for usage in admin.usage(None).await? {
                let report = RewriteReport {
                    objects: usage.objects,
                    ..RewriteReport::default()
                };
                buckets.push((
                    WhichBucket {
                        bucket: usage.bucket,
                    },
                    report,
                ));
            }
        }
        Ok(buckets)
    }

    /// Starts, stops or follows the rewrites, and returns the last report of each bucket.
    async fn execute(
        &self,
        admin: &HttpAdmin,
        progress: &Progress,
    ) -> Result<Vec<(WhichBucket, RewriteReport)>> {
        let mut buckets = self.buckets(admin).await?;
        self.check_compression(admin, &buckets).await?;

        let starts = !self.status && !self.stop;
        // The store tracks at most `MAX_REWRITES` rewrites, and drops the result of an old one to
        // begin another. With more buckets than that, rewrite them one after the other, so that
        // each result is read before it is dropped.
        let takes_turns = starts && buckets.len() > MAX_REWRITES;
        ensure!(
            self.wait || !takes_turns,
            "more than {MAX_REWRITES} buckets are rewritten one after the other: add --wait"
        );
        let mut is_checked = false;
        for nth in 0..buckets.len() {
            let (bucket, report) = &mut buckets[nth];
            let first = if self.stop { &STOP_REWRITE } else { &REWRITE };
            *report = self.or_removed(admin.query(first, bucket).await)?;
            // A running rewrite begins again if it has passed objects without compressing them.
            let is_under_way = report.runs() && (report.compresses || !self.compress);
            if starts && !is_under_way {
                if !std::mem::replace(&mut is_checked, true) {
                    self.check_space(admin).await?;
                }
                *report = self.start(admin, bucket).await?;
            }
            if takes_turns {
                self.until_done(admin, &mut buckets, progress).await?;
            }
        }
        if self.wait {
            self.until_done(admin, &mut buckets, progress).await?;
        }
        Ok(buckets)
    }

    /// Fails if the command has waited for a rewrite that has left objects unchanged.
    fn check_outcome(&self, buckets: &[(WhichBucket, RewriteReport)]) -> Result<()> {
        let report = sum(buckets);
        if self.wait && report.failed > 0 {
            bail!(
                "{} objects were not rewritten; run this again",
                report.failed
            );
        }
        if self.wait && !self.status && count_left_out(buckets) > 0 {
            bail!("the rewrite was stopped, or the policy has changed");
        }
        Ok(())
    }

    async fn start(&self, admin: &HttpAdmin, bucket: &WhichBucket) -> Result<RewriteReport> {
        let started = if self.compress {
            admin.query(&START_COMPRESSING_REWRITE, bucket).await
        } else {
            admin.query(&START_REWRITE, bucket).await
        };
        Ok(self.or_removed(started)?)
    }

    /// Fails if `--compress` would do nothing, because compression is off in all of the buckets.
    async fn check_compression(
        &self,
        admin: &HttpAdmin,
        buckets: &[(WhichBucket, RewriteReport)],
    ) -> Result<()> {
        if !self.compress || buckets.is_empty() {
            return Ok(());
        }
        for (which, _) in buckets {
            let bucket = Some(which.bucket.clone());
            let report = match admin
                .query(&COMPRESSION, &WhichCompression { bucket })
                .await
            {
                Err(AdminError::NotFound(_)) if self.all => continue,
                report => report?,
            };
            if report.setting != CompressionMode::Off {
                return Ok(());
            }
        }
        let why = match &self.bucket {
            Some(name) => format!(
                "compression is off in {name}, so nothing would be compressed. First run `kvfs \
                 bucket compression {name} on`"
            ),
            None => "compression is off in all buckets, so nothing would be compressed. First run \
                     `kvfs cluster compression on`"
                .to_string(),
        };
        bail!(AdminError::Conflict(why))
    }

    async fn plan(
        &self,
        admin: &HttpAdmin,
        bucket: Option<String>,
    ) -> Result<RewritePlan, AdminError> {
        let which = WhichRewrite {
            bucket,
            compress: self.compress,
        };
        admin.query(&REWRITE_PLAN, &which).await
    }

    /// Returns the lines that describe a plan.
    fn describe(&self, plan: &RewritePlan) -> String {
        let mut lines = Vec::new();
        if self.compress {
            let bytes = human(plan.compressible_bytes);
            lines.push(format!("about {bytes} of objects can be compressed"));
        }
        let gained = human(plan.gained_bytes);
        // The records do not say which buckets share a chunk.
        let condition = if self.compress && !self.all {
            ", unless other buckets share these objects"
        } else {
            ""
        };
        lines.push(format!(
            "the rewrite frees about {gained} on the disks{condition}"
        ));
        lines.push(format!(
            "the next run of `kvfs backup` copies about {} more",
            human(plan.backup_bytes)
        ));
        if plan.lacking_bytes > 0 {
            lines.push(format!(
                "the rewrite does not fit: the disks that are up lack room for about {} of objects",
                human(plan.lacking_bytes)
            ));
        } else {
            lines.extend(space_warning(plan));
        }
        lines.join("\n")
    }

    /// Returns a further line for the plan if compression can make the store fuller, and otherwise
    /// an empty text.
    async fn sharing_warning(&self, admin: &HttpAdmin, plan: &RewritePlan) -> Result<String> {
        if plan.compressible_bytes == 0 {
            return Ok(String::new());
        }
        let shared_bytes = admin.fetch(&FOOTPRINT).await?.shared_bytes;
        if shared_bytes == 0 {
            return Ok(String::new());
        }
        let advice = if self.all {
            ""
        } else {
            ". To compress a fork together with its source, use --all"
        };
        Ok(format!(
            "\nwarning: objects in this store share about {}, so the store can grow. Shared chunks \
             stay until all their objects are compressed, and only equal objects share their \
             compressed chunks reliably{advice}",
            human(shared_bytes)
        ))
    }

    /// Fails if the rewrite cannot fit on the disks, and warns if that is uncertain.
    async fn check_space(&self, admin: &HttpAdmin) -> Result<()> {
        let plan = match self.plan(admin, self.bucket.clone()).await {
            // Only gateways estimate a rewrite, so a separate coordinator lacks the endpoint.
            Err(AdminError::NotFound(_)) => return Ok(()),
            plan => plan?,
        };
        if plan.lacking_bytes == 0 {
            if self.compress {
                let warning = self.sharing_warning(admin, &plan).await?;
                eprintln!("{}{warning}", self.describe(&plan));
            } else if let Some(warning) = space_warning(&plan) {
                eprintln!("{warning}");
            }
            return Ok(());
        }
        let remedy = if self.bucket.is_some() && self.plan(admin, None).await?.lacking_bytes == 0 {
            remedy_for_shared_chunks(self.compress)
        } else {
            advice::MAKE_SPACE
        };
        bail!(advice::refusal(&plan, remedy))
    }

    /// Updates the reports until no rewrite runs.
    async fn until_done(
        &self,
        admin: &HttpAdmin,
        buckets: &mut [(WhichBucket, RewriteReport)],
        progress: &Progress,
    ) -> Result<()> {
        let mut responded_at = Instant::now();
        while let Some((bucket, report)) = buckets.iter_mut().find(|(_, report)| report.runs()) {
            match self.or_removed(admin.query(&REWRITE, bucket).await) {
                Err(AdminError::Unavailable(_)) if responded_at.elapsed() < BACK_WITHIN => {}
                outcome => {
                    *report = outcome?;
                    responded_at = Instant::now();
                }
            }
            if report.runs() {
                let all = sum(buckets);
                progress.show(format!(
                    "rewriting {} of {} objects",
                    all.checked, all.objects
                ));
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
        Ok(())
    }

    /// With `--all`, a bucket that was removed meanwhile counts as done.
    fn or_removed(
        &self,
        outcome: Result<RewriteReport, AdminError>,
    ) -> Result<RewriteReport, AdminError> {
        match outcome {
            Err(AdminError::NotFound(_)) if self.all => Ok(RewriteReport {
                state: RewriteState::Done,
                ..RewriteReport::default()
            }),
            other => other,
        }
    }
}

/// Returns the advice if only a rewrite of all buckets fits.
fn remedy_for_shared_chunks(compresses: bool) -> &'static str {
    if compresses {
        "Other buckets may share the old chunks. Give them the same redundancy and compression, \
         and run `kvfs bucket rewrite --all --compress --wait`"
    } else {
        "Other buckets may share the old chunks. Give them the same redundancy, and run `kvfs \
         bucket rewrite --all --wait`"
    }
}

fn space_warning(plan: &RewritePlan) -> Option<String> {
    advice::space_warning(plan).map(|warning| format!("warning: {warning}"))
}

fn count_left_out(buckets: &[(WhichBucket, RewriteReport)]) -> usize {
    buckets
        .iter()
        .filter(|(_, report)| report.state == RewriteState::None)
        .count()
}

fn sum(buckets: &[(WhichBucket, RewriteReport)]) -> RewriteReport {
    let reports = || buckets.iter().map(|(_, report)| report);
    let state = [
        RewriteState::Running,
        RewriteState::Waiting,
        RewriteState::Done,
    ]
    .into_iter()
    .find(|state| reports().any(|report| report.state == *state));
    RewriteReport {
        state: state.unwrap_or_default(),
        compresses: reports().any(|report| report.compresses),
        objects: reports().map(|report| report.objects).sum(),
        checked: reports().map(|report| report.checked).sum(),
        rewritten: reports().map(|report| report.rewritten).sum(),
        bytes: reports().map(|report| report.bytes).sum(),
        failed: reports().map(|report| report.failed).sum(),
        last_error: reports().rev().find_map(|report| report.last_error.clone()),
    }
}

fn show(out: &mut dyn Write, bucket: &str, report: &RewriteReport) -> io::Result<()> {
    let state = match report.state {
        RewriteState::None => return writeln!(out, "{bucket}: no rewrite"),
        RewriteState::Waiting => "is waiting for a gateway",
        RewriteState::Running => "runs",
        RewriteState::Done => "is done",
    };
    writeln!(
        out,
        "{bucket}: the rewrite {state}; {} of {} objects checked, {} rewritten ({}), {} failed",
        report.checked,
        // The bucket can have fewer objects than were checked, because clients may have deleted
        // some since.
        report.objects.max(report.checked),
        report.rewritten,
        human(report.bytes),
        report.failed
    )?;
    if report.rewritten > 0 || !matches!(report.state, RewriteState::Done) {
        writeln!(out, "{NEW_BACKUP}")?;
    }
    let mut errors = report.last_error.iter();
    errors.try_for_each(|error| writeln!(out, "last error: {}", OneLine(error)))
}
