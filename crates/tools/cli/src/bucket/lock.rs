//! `kvfs bucket lock`: object lock, and the default retention of new versions.

use anyhow::Result;
use clap::{Args, ValueEnum};
use iam::access::lock::{BucketLock, DefaultRetention, Mode};
use serde_json::json;

use crate::bucket_settings::{Change, Settings};
use crate::confirmation::{Ask, Loss, counted};
use crate::session::Session;

/// Show how long new versions cannot be deleted. With options, change it.
#[derive(Args)]
#[command(after_help = "\
The bucket needs versions: `kvfs bucket versions BUCKET on`. Object lock cannot be switched off \
again. A change applies only to new versions.
Examples:
  kvfs bucket lock backups --days 30
  kvfs bucket lock backups --days 365 --mode compliance
  kvfs bucket lock backups --reset")]
pub struct Lock {
    /// Name of the bucket.
    bucket: String,
    /// Protect each new version for this number of days.
    #[arg(long, value_parser = days)]
    days: Option<u32>,
    /// Choose who can end a retention early. Default: the current mode, or governance.
    #[arg(long, requires = "days", ignore_case = true)]
    mode: Option<LockMode>,
    /// Remove the default retention.
    #[arg(long, conflicts_with_all = ["days", "mode"])]
    reset: bool,
    /// Do not ask for confirmation. The prompt only appears on a terminal.
    #[arg(short, long)]
    yes: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum LockMode {
    /// Users with the permission s3:BypassGovernanceRetention.
    Governance,
    /// Nobody, not even the root key.
    Compliance,
}

impl Lock {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let s3 = session.s3()?;
        let bucket = &self.bucket;
        let settings = Settings::of(&s3, bucket);
        let mut lock = settings.lock().await?;
        // Skip `--reset` for a bucket without object lock, because storing any lock setting would
        // switch object lock on for good.
        if self.days.is_some() || self.reset && lock.is_some() {
            let mode = match self.mode {
                Some(LockMode::Governance) => Mode::Governance,
                Some(LockMode::Compliance) => Mode::Compliance,
                None => lock
                    .and_then(|lock| lock.default)
                    .map_or(Mode::Governance, |default| default.mode),
            };
            let default = self.days.map(|days| DefaultRetention {
                mode,
                days,
                in_years: false,
            });
            if let Some(days) = self.days
                && (mode == Mode::Compliance || lock.is_none())
            {
                let days = counted(days.into(), "day");
                let what = if mode == Mode::Compliance {
                    format!(
                        "lock new versions in {bucket} for {days}, so that not even root can \
                     delete them"
                    )
                } else {
                    format!("enable object lock in {bucket} permanently")
                };
                Loss::of(what).confirm(session, Ask::IfPromptIsVisible.unless(self.yes))?;
            }
            settings.set(Change::Lock(BucketLock { default })).await?;
            lock = settings.lock().await?;
        }

        let default = lock.and_then(|lock| lock.default);
        let (mode, days) = default
            .map(|default| (default.mode.name().to_lowercase(), default.days))
            .unzip();
        let json =
            json!({ "bucket": bucket, "is_enabled": lock.is_some(), "mode": mode, "days": days });
        session.show(&json, |out, _| match mode.zip(days) {
            Some((mode, 1)) => writeln!(out, "{bucket}: locks new versions for a day ({mode})"),
            Some((mode, days)) => {
                writeln!(out, "{bucket}: locks new versions for {days} days ({mode})")
            }
            None if lock.is_some() => writeln!(out, "{bucket}: object lock, no default retention"),
            None => writeln!(out, "{bucket}: no object lock"),
        })
    }
}

fn days(text: &str) -> Result<u32, &'static str> {
    let days = super::lifecycle::days(text)?;
    (days <= 36_500)
        .then_some(days)
        .ok_or("expected at most 36500 days")
}
