//! `kvfs cp`, `kvfs sync` and `kvfs mv`, which run the plans of [`transfer::files`].

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, anyhow, ensure};
use clap::{Args, value_parser};
use transfer::files::{CopyOptions, CopyReport, Plan, Step, Store};

use super::api;
use super::files::media_type;
use super::removal::Consent;
use super::sides::{Place, Sides, Verb};
use crate::output::human;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::remotes::own_store;
use crate::session::Session;

/// Copy files and folders into the store, out of it, or within it.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs cp -r photos s3://backup/photos       every file below photos
  kvfs cp -r s3://backup/photos restored     and back
  kvfs cp s3://docs/a.txt s3://backup/       within the store

Without s3://, a source that exists here is uploaded, and any other one is downloaded.
Files with the same size and entity tag are skipped, so an interrupted copy continues when you \
repeat it. Symbolic links, devices and empty directories are left out. A key that is no file name \
(.., //) is reported and not fetched.")]
pub struct Cp {
    /// A file or directory here, or s3://BUCKET/KEY.
    source: String,
    /// s3://BUCKET/KEY, or a file or directory here.
    destination: String,
    /// Copy everything below a directory or a folder.
    #[arg(short, long)]
    recursive: bool,
    /// Number of files to copy at the same time.
    #[arg(short, long, default_value_t = 8, value_parser = value_parser!(u16).range(1..=256))]
    jobs: u16,
    /// Also copy files that are equal already.
    #[arg(long)]
    force: bool,
}

/// Copy the files of a folder that are new or have changed.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs sync site s3://www
  kvfs sync s3://www copy --delete --dry-run
  kvfs sync s3://www s3://backup/www --delete

Files are compared by their size and content. --delete removes nothing if the source is empty, or \
cannot be listed completely.")]
pub struct SyncFolder {
    /// A directory here, or s3://BUCKET/FOLDER.
    source: String,
    /// s3://BUCKET/FOLDER, or a directory here.
    destination: String,
    /// Also delete the files that only the destination has.
    #[arg(long)]
    delete: bool,
    /// Number of files to copy at the same time.
    #[arg(short, long, default_value_t = 64, value_parser = value_parser!(u16).range(1..=256))]
    jobs: u16,
    #[command(flatten)]
    consent: Consent,
}

/// Move or rename objects and files.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs mv s3://docs/draft.txt s3://docs/final.txt
  kvfs mv -r s3://docs/2025 s3://archive/2025
  kvfs mv report.pdf s3://docs/

Each original is deleted when its copy is durable. Repeat the command after an interruption.")]
pub struct Mv {
    /// s3://BUCKET/KEY, or a file or directory here.
    source: String,
    /// s3://BUCKET/KEY, or a file or directory here.
    destination: String,
    /// Move everything below a directory or a folder.
    #[arg(short, long)]
    recursive: bool,
    /// Number of files to move at the same time.
    #[arg(short, long, default_value_t = 8, value_parser = value_parser!(u16).range(1..=256))]
    jobs: u16,
    /// Show what would be moved, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

impl Cp {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let sides = Sides::parse(&self.source, &self.destination)?;
        let store = if sides.are_both_remote() {
            Store::S3(own_store(session)?)
        } else {
            api::store(session)?
        };
        let plan = sides.plan(&store, Verb::Copy, self.recursive).await?;
        let options = CopyOptions {
            copies_equal: self.force,
            ..options(self.jobs)
        };
        carry_out(session, &store, &sides, plan, options).await
    }
}

impl SyncFolder {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let parse = if self.delete {
            Sides::parse_marked
        } else {
            Sides::parse
        };
        let sides = parse(&self.source, &self.destination)?;
        let store = Store::S3(own_store(session)?);
        let plan = sides.plan_all(&store, self.delete).await?;
        let count = plan.surplus_sizes().count() as u64;
        let place = format!("that only {} has", self.destination);
        self.consent
            .ask(count, "file", plan.surplus_sizes().sum(), &place)?;
        let options = CopyOptions {
            is_dry_run: self.consent.dry_run,
            ..options(self.jobs)
        };
        carry_out(session, &store, &sides, plan, options).await
    }
}

impl Mv {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let sides = Sides::parse_marked(&self.source, &self.destination)?;
        let store = Store::S3(own_store(session)?);
        let plan = sides.plan(&store, Verb::Move, self.recursive).await?;
        let options = CopyOptions {
            // An object with the same bytes can have other tags and metadata.
            copies_equal: true,
            moves: true,
            is_dry_run: self.dry_run,
            ..options(self.jobs)
        };
        carry_out(session, &store, &sides, plan, options).await
    }
}

fn options(jobs: u16) -> CopyOptions {
    CopyOptions {
        jobs: jobs.into(),
        copies_equal: false,
        moves: false,
        is_dry_run: false,
        media_type,
        observer: Arc::new(drop),
    }
}

async fn carry_out(
    session: &mut Session<'_>,
    store: &Store,
    sides: &Sides,
    plan: Plan,
    mut options: CopyOptions,
) -> Result<()> {
    let begun = Instant::now();
    let mut new_bucket = None;
    if let Place::Remote(path) = &sides.destination
        && !options.is_dry_run
        && (!plan.is_empty() || options.moves && plan.has_markers())
        && store.provide_bucket(&path.bucket).await?
    {
        new_bucket = Some(&path.bucket);
    }

    let verb = match (options.moves, options.is_dry_run) {
        (false, false) => "copied",
        (false, true) => "would copy",
        (true, false) => "moved",
        (true, true) => "would move",
    };
    let surplus = plan.surplus_sizes().count() as u64;
    let progress = Progress::of_many(plan.sizes().count() as u64, plan.sizes().sum())
        .unless_json(session.output);
    let shown = progress.clone();
    options.observer = Arc::new(move |step| match step {
        Step::Moved(bytes) => shown.moved(bytes),
        Step::Spared(bytes) => shown.spared(bytes),
        Step::FileDone => shown.file_done(),
    });
    let mut report = plan.run(options).await;
    progress.end();
    report.seconds = begun.elapsed().as_secs_f64();

    if let Some(bucket) = new_bucket
        && (report.copied > 0 || matches!(store, Store::S3(_)))
    {
        api::note_new_bucket(bucket);
    }
    session.show(&report, |out, report| show(out, report, verb))?;
    if let Some(failure) = report.failure {
        return Err(anyhow!(failure).context("the store does not respond; run the command again"));
    }
    ensure!(
        report.failed == 0,
        "{} of {} files have failed{}; run the command again to retry only those",
        report.failed,
        report.failed + report.copied + report.equal + report.deleted,
        if report.deleted < surplus {
            ", and files remain to be deleted"
        } else {
            ""
        }
    );
    Ok(())
}

fn show(out: &mut dyn Write, report: &CopyReport, verb: &str) -> io::Result<()> {
    for change in &report.changes {
        writeln!(out, "would {}", OneLine(change))?;
    }
    for problem in &report.problems {
        writeln!(out, "failed: {}", OneLine(problem))?;
    }
    write!(out, "{verb} {} ({}", report.copied, human(report.bytes))?;
    if !report.is_dry_run {
        let rate = report.bytes as f64 / report.seconds.max(0.001);
        write!(out, ", {}/s", human(rate as u64))?;
    }
    write!(out, ")")?;

    let deleted = if report.is_dry_run {
        "to delete"
    } else {
        "deleted"
    };
    for (count, what) in [
        (report.deleted, deleted),
        (report.equal, "already equal"),
        (report.skipped, "neither files nor directories"),
        (report.failed, "failed"),
    ] {
        if count > 0 {
            write!(out, ", {count} {what}")?;
        }
    }
    writeln!(out)
}
