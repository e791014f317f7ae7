//! `kvfs bucket rewrite`: gives existing objects the redundancy of their bucket's policy.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::{Result, bail};
use api::bucket_policy::{RewriteReport, RewriteState};
use api::endpoints::requests::WhichBucket;
use api::endpoints::{REWRITE, START_REWRITE, STOP_REWRITE};
use clap::Args;
use domain::BucketName;

use crate::output::human;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Interval between looks at the progress.
const LOOK_EVERY: Duration = Duration::from_millis(250);

const NEW_BACKUP: &str = "earlier backup files cannot restore rewritten objects: run `kvfs meta \
                          backup` after the rewrite";

/// Give the existing objects of a bucket the redundancy of its policy, in the background.
#[derive(Args)]
#[command(after_help = "\
A server writes each object again, also old versions and those in the history, unless it has this \
redundancy already. Objects \
stay readable, and keep their ETags, times, version ids, locks and encryption. The old \
copies are deleted like those of deleted objects. Earlier backup files of the metadata know only \
the old copies, so run `kvfs meta backup` afterwards.

Examples:
  kvfs bucket redundancy photos --ec 4+2 && kvfs bucket rewrite photos --wait
  kvfs bucket rewrite photos --status
  kvfs bucket rewrite photos --stop")]
pub struct Rewrite {
    /// Name of the bucket.
    bucket: String,
    /// Show the progress without starting a rewrite.
    #[arg(long, conflicts_with = "stop")]
    status: bool,
    /// Stop. Objects keep the redundancy that they have by then.
    #[arg(long)]
    stop: bool,
    /// Return when all objects are done. Fails if one of them could not be written again.
    #[arg(long, conflicts_with = "stop")]
    wait: bool,
}

impl Rewrite {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let name = BucketName::parse(&self.bucket)?;
        let admin = session.admin()?;
        let runs = |report: &RewriteReport| {
            matches!(report.state, RewriteState::Waiting | RewriteState::Running)
        };
        let bucket = WhichBucket::new(&name);
        let first = if self.stop { &STOP_REWRITE } else { &REWRITE };
        let mut report = admin.query(first, &bucket).await?;
        if !self.status && !self.stop && !runs(&report) {
            report = admin.query(&START_REWRITE, &bucket).await?;
        }

        let progress = Progress::of_text().only_on_terminal();
        while self.wait && runs(&report) {
            progress.show(format!("{} of {} objects", report.checked, report.objects));
            tokio::time::sleep(LOOK_EVERY).await;
            report = admin.query(&REWRITE, &bucket).await?;
        }
        progress.end();

        session.show(&report, |out, report| show(out, &name, report))?;
        match report.state {
            RewriteState::Done if self.wait && report.failed > 0 => {
                bail!(
                    "{} objects were not rewritten; run this again",
                    report.failed
                )
            }
            RewriteState::None if self.wait && !self.status => {
                bail!("the rewrite was stopped, or the policy has changed")
            }
            _ => Ok(()),
        }
    }
}

fn show(out: &mut dyn Write, bucket: &BucketName, report: &RewriteReport) -> io::Result<()> {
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
        // Clients may have deleted objects that were checked.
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
