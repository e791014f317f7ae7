//! `kvfs bucket fork` and `kvfs bucket forks`: new buckets that share the data of others.

use std::io::{self, Write};
use std::time::Duration;

use admin_api::buckets::forks::{ForkReport, ForkState, NewFork};
use admin_api::endpoints::requests::WhichBucket;
use admin_api::endpoints::{CANCEL_FORK, FORKS, START_FORK};
use admin_api::{AdminCode, AdminError};
use anyhow::{Context, Result, bail};
use clap::Args;
use client::HttpAdmin;
use domain::BucketName;
use tokio::time::Instant;

use super::rewrite::BACK_WITHIN;
use crate::moment::Moment;
use crate::objects::target::without_scheme;
use crate::output::progress::Progress;
use crate::output::{Output, human};
use crate::session::Session;

/// Interval between polls of the progress. A small fork is complete at the first poll.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Create a writable copy of a bucket, as it is or as it was, without copying data.
#[derive(Args)]
#[command(after_help = "\
The command needs the root key or the admin token. To fork an earlier state, the bucket also \
needs a history (`kvfs bucket history`). The fork is private until you grant access with `kvfs \
bucket access`. A fork is not a backup, because both buckets use the same bytes on the disks. If \
the command is interrupted, the fork continues, and `kvfs bucket forks` shows it.

Examples:
  kvfs bucket fork photos trial
  kvfs bucket fork photos earlier --at '2h ago'
  kvfs bucket fork photos test-17 --snapshot fixtures")]
pub struct Fork {
    /// The bucket to fork.
    #[arg(value_parser = bucket_name)]
    source: String,
    /// Name of the new bucket.
    #[arg(value_parser = bucket_name)]
    target: String,
    /// Copy the bucket as it was at this time, such as "2026-12-24 14:00", "yesterday 14:00" or "2h
    /// ago".
    #[arg(long, value_name = "TIME", conflicts_with_all = ["snapshot", "cursor"])]
    at: Option<String>,
    /// Copy the bucket as it was at this snapshot.
    #[arg(long, value_name = "NAME", conflicts_with = "cursor")]
    snapshot: Option<String>,
    /// Copy the bucket as it was at this cursor, a position that `kvfs watch` prints.
    #[arg(long)]
    cursor: Option<String>,
}

/// List the running and recent forks, or cancel one.
#[derive(Args)]
pub struct Forks {
    /// Cancel the fork that is creating this bucket, and wait until the bucket's name is free.
    #[arg(long, value_name = "TARGET", value_parser = bucket_name)]
    cancel: Option<String>,
}

impl Fork {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let target = WhichBucket::new(&BucketName::parse(&self.target)?);
        let admin = session.admin()?;
        let now = match admin.fetch(&FORKS).await {
            // Replace the store's message, which names only the permission to list forks. Creating
            // a fork needs more.
            Err(AdminError::Coded(AdminCode::NeedsMonitor, _)) => {
                let why = "a fork needs the root key or the admin token";
                bail!(AdminError::Refused(why.into()))
            }
            listed => listed?.now,
        };
        let moment = self.at.map(|text| Moment::parse(&text, &now)).transpose()?;
        if moment
            .as_ref()
            .is_some_and(|moment| moment.next_day_ms.is_some())
        {
            eprintln!(
                "note: a date without a time means the start of that day. For its end, add the \
                 time 23:59:59"
            );
        }
        if let Some(moment) = &moment
            && session.output == Output::Text
        {
            writeln!(session.out, "time: {}", moment.shown)?;
            session.out.flush()?;
        }

        let new = NewFork {
            source: self.source,
            at: moment.map(|moment| moment.utc),
            snapshot: self.snapshot,
            cursor: self.cursor,
        };
        let begun = admin.call(&START_FORK, &target, &new).await?;
        let report = until_ended(&admin, begun, session.output).await?;
        session.show(&report, show)?;
        if report.state != ForkState::Done {
            bail!("bucket {} was not created", report.target);
        }
        Ok(())
    }
}

impl Forks {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let admin = session.admin()?;
        let mut found = admin.fetch(&FORKS).await?;
        if let Some(bucket) = self.cancel {
            let cancelled = admin.query(&CANCEL_FORK, &WhichBucket { bucket }).await?;
            found.forks = vec![until_ended(&admin, cancelled, session.output).await?];
        }
        session.show(&found, |out, found| {
            if found.forks.is_empty() {
                return writeln!(out, "no recent forks");
            }
            found.forks.iter().try_for_each(|fork| show(out, fork))
        })
    }
}

fn bucket_name(text: &str) -> Result<String> {
    let name = without_scheme(text).trim_end_matches('/');
    Ok(BucketName::parse(name)?.to_string())
}

async fn until_ended(
    admin: &HttpAdmin,
    mut fork: ForkReport,
    output: Output,
) -> Result<ForkReport> {
    let progress = Progress::of_text().delayed().unless_json(output);
    let mut responded_at = Instant::now();
    while matches!(fork.state, ForkState::Running | ForkState::Removing) {
        progress.show(describe(&fork));
        tokio::time::sleep(LOOK_EVERY).await;
        let all = match admin.fetch(&FORKS).await {
            Err(AdminError::Unavailable(_)) if responded_at.elapsed() < BACK_WITHIN => continue,
            outcome => outcome?.forks,
        };
        responded_at = Instant::now();
        let found = all.into_iter().find(|other| other.target == fork.target);
        fork = found.context("the store no longer lists this fork: see `kvfs bucket list`")?;
    }
    progress.end();
    Ok(fork)
}

fn show(out: &mut dyn Write, fork: &ForkReport) -> io::Result<()> {
    writeln!(out, "{}: {}", fork.target, describe(fork))
}

fn describe(fork: &ForkReport) -> String {
    let ForkReport {
        source,
        objects,
        remaining,
        ..
    } = fork;
    let error = fork.error.as_deref().unwrap_or_default();
    match fork.state {
        ForkState::Running => {
            format!("forking {source}: {objects} objects, about {remaining} left")
        }
        ForkState::Done => {
            let plural = if *objects == 1 { "" } else { "s" };
            format!(
                "forked from {source}, {objects} object{plural} ({})",
                human(fork.bytes)
            )
        }
        ForkState::Removing => format!("removing {objects} objects, because {error}"),
        ForkState::Failed => format!("the fork of {source} failed: {error}"),
    }
}
