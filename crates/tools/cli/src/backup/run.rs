//! `kvfs backup run`: copies a store into a backup *target*, which is a directory or a bucket. Each
//! *backup run* adds one restore point.

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use admin_api::AdminError;
use anyhow::{Result, bail, ensure};
use bootstrap::{SystemClock, durations, shutdown, sizes};
use clap::Args;
use client::backups::StoreClient;
use client::{Http, HttpAdmin};
use offsite::{Calendar, PruneReport, Runner, RunnerOptions, StepReport, TargetFull};

use super::inspect::{ensure_passed, show_check, show_remote};
use super::place::{TargetArgs, add_scratch_dir, format_time};
use super::prune::{Retention, show_pruned};
use crate::confirmation::{Ask, Loss, counted};
use crate::errors::{BackupFault, WrongUsage, exit_code};
use crate::output::human;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::remotes::{backup_connector, split_url};
use crate::session::Session;

/// The exit code for a store that is unavailable.
const EXIT_UNAVAILABLE: u8 = 5;

/// Maximum number of backup runs that `--once` attempts while the store responds but aborts each
/// run.
const ATTEMPTS: u32 = 3;

/// The arguments.
#[derive(Args)]
#[command(after_help = "\
Run this at the other site. It continues after a kill. The access key for a bucket comes from \
AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or from ~/.aws. It needs room in TMPDIR for the \
metadata, and about 130 bytes there for each chunk. So TMPDIR should be on a disk, not in memory.")]
pub struct Run {
    /// The URL of the store. Several servers are separated by commas.
    #[arg(long, env = "KVFS_BACKUP_FROM", value_name = "URL")]
    from: String,
    /// CA of the store, as a PEM file. Default: the CAs that this system trusts. KVFS_TLS_CA and
    /// the CA of a login to the same address are trusted as well.
    #[arg(long, env = "KVFS_BACKUP_FROM_CA", value_name = "FILE")]
    from_ca: Option<PathBuf>,
    #[command(flatten)]
    retention: Retention,
    /// Declare the time between two backup runs, such as 7d, so that `kvfs status` only warns when
    /// a run is overdue. Without --once, the command also waits this long between its runs.
    #[arg(long, env = "KVFS_BACKUP_INTERVAL", value_name = "DURATION", value_parser = interval)]
    interval: Option<Duration>,
    /// Let the daily checks read all data once within this many days. With 0, they read only the
    /// metadata and the indexes, which saves download fees.
    #[arg(
        long,
        env = "KVFS_BACKUP_CHECK_DAYS",
        value_name = "N",
        default_value_t = 30
    )]
    check_days: u32,
    /// Bytes per second from the store, such as 10MiB.
    #[arg(long, env = "KVFS_BACKUP_RATE", value_name = "SIZE", value_parser = rate)]
    rate: Option<u64>,
    /// Exit after one point. The exit codes are those of `check`.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    target_args: TargetArgs,
}

impl Run {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let progress = Progress::of_text().delayed();
        let (mut context, token) = self.target_args.open(session, &progress).await?;
        let missing = || WrongUsage("pass the output of `kvfs backup add` with --key FILE".into());
        let store = self.store(token.ok_or_else(missing)?)?;
        let policy = self.retention.policy();
        if let Some(keep) = policy.keep {
            let days = counted(keep.as_secs() / 86_400, "day");
            let exception = if policy.calendar == Calendar::default() {
                ""
            } else {
                " except the daily, weekly and monthly points"
            };
            let mut loss = Loss::of(format!(
                "keep points for {days}, and prune older ones{exception}"
            ));
            loss.store = Some(self.from.clone());
            loss.confirm(session, Ask::Never)?;
        }
        if self.target_args.key.len() > 1
            && context.target.list(offsite::KEYS_FOLDER).await?.is_empty()
        {
            let why = "the target is empty, although a second --key suggests that it has earlier \
                 backups: mount the target, or correct its name. A new target needs no old key";
            bail!(AdminError::Conflict(why.into()));
        }
        let _scratch = add_scratch_dir(&mut context)?;
        let options = RunnerOptions {
            policy,
            interval: self.interval,
            check_days: self.check_days,
            rate: self.rate,
            is_continuous: !self.once,
        };
        let runner = Runner::new(context, store, options);

        if !self.once && !io::stdin().is_terminal() {
            shutdown::ignore_hangup()?;
        }
        self.repeat(session, runner, &progress).await
    }

    async fn repeat(
        &self,
        session: &mut Session<'_>,
        mut runner: Runner,
        progress: &Progress,
    ) -> Result<()> {
        let mut has_begun = false;
        let mut attempts = 0;
        loop {
            let mut outcome = StepReport::default();
            let step_result = runner.step(&mut outcome).await;
            progress.clone().only_on_terminal().show("");
            if outcome.backup_run.is_some() || outcome.check.is_some() {
                has_begun = true;
                progress.suspend(|| session.show_line(&outcome, show))?;
            }
            // A full target must not end the process, because its daily pruning frees space there.
            has_begun |= step_result
                .as_ref()
                .is_err_and(|error| error.is::<TargetFull>());
            match step_result {
                Ok(()) if self.once => {
                    ensure!(
                        outcome
                            .backup_run
                            .is_none_or(|backup_run| backup_run.missing_chunks == 0),
                        BackupFault::Lost
                    );
                    return outcome.check.as_ref().map_or(Ok(()), ensure_passed);
                }
                Ok(()) => {}
                // An error before the first success points to a wrong key file or target, so exit,
                // unless the store is merely unavailable. Later errors may be temporary.
                Err(error) if !has_begun && exit_code(&error) != EXIT_UNAVAILABLE => {
                    return Err(error);
                }
                Err(error) if self.once => {
                    attempts += 1;
                    if has_begun || attempts == ATTEMPTS {
                        return Err(error);
                    }
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    continue;
                }
                Err(error) => {
                    progress.suspend(|| eprintln!("will retry: {}", OneLine(format!("{error:#}"))))
                }
            }
            tokio::time::sleep(runner.pause()).await;
        }
    }

    fn store(&self, token: String) -> Result<StoreClient> {
        let usage_error = || {
            WrongUsage(
                "--from: expected URLs such as https://a:9000, with one scheme and no bucket"
                    .into(),
            )
        };
        let parse = |url| Some(split_url(url).filter(|(_, path)| path.is_empty())?.0);
        let servers: Vec<_> = self
            .from
            .split(',')
            .map(parse)
            .collect::<Option<_>>()
            .ok_or_else(usage_error)?;
        ensure!(
            servers
                .iter()
                .all(|server| server.is_tls == servers[0].is_tls),
            usage_error()
        );
        let connector = backup_connector(&servers, self.from_ca.as_deref())?;
        let connector = connector.with_ca_option("--from-ca FILE");
        let http = Http::new(Arc::new(connector), Arc::new(SystemClock::new()), None);
        let addresses = servers.iter().map(|server| server.address()).collect();
        Ok(StoreClient(HttpAdmin::new(http, addresses, token)))
    }
}

fn interval(text: &str) -> Result<Duration, &'static str> {
    let allowed = 60..=366 * 86_400;
    let parsed = durations::parse(text)
        .ok()
        .filter(|interval| allowed.contains(&interval.as_secs()));
    parsed.ok_or("expected a time between a minute and a year, such as 1h or 7d")
}

fn rate(text: &str) -> Result<u64, &'static str> {
    if let Some(warning) = sizes::bits_warning(text) {
        eprintln!("warning: {warning}");
    }
    let parsed = sizes::parse_rate(text)
        .ok()
        .filter(|rate| *rate >= 16 << 10);
    parsed.ok_or("expected at least 16KiB, such as 10MiB")
}

fn show(out: &mut dyn Write, outcome: &StepReport) -> io::Result<()> {
    if let Some(backup_run) = &outcome.backup_run {
        let objects = counted(backup_run.objects, "object");
        write!(
            out,
            "point     {} has {objects}; {} added",
            format_time(backup_run.time_ms),
            human(backup_run.bytes)
        )?;
        match backup_run.missing_chunks {
            0 => writeln!(out)?,
            count => writeln!(
                out,
                ". INCOMPLETE: the store cannot read {}",
                counted(count, "chunk")
            )?,
        }
        show_remote(out, backup_run.remote_objects)?;
    }
    if outcome
        .backup_run
        .as_ref()
        .is_some_and(|backup_run| backup_run.is_behind)
    {
        writeln!(
            out,
            "warning   the previous restore point came from a restored store, whose changes this \
             store lacks"
        )?;
        writeln!(
            out,
            "          to get those changes, restore that point with --at before it expires"
        )?;
    }
    for warning in &outcome.warnings {
        writeln!(out, "warning   {}", OneLine(warning))?;
    }
    if let Some(checked) = &outcome.check {
        show_check(out, checked)?;
    }
    match &outcome.pruned {
        Some(pruned) if *pruned != PruneReport::default() => show_pruned(out, pruned),
        _ => Ok(()),
    }
}
