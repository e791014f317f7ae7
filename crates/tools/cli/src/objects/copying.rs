//! Runs the plan of a copy, or prints it.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, anyhow, ensure};
use serde::Serialize;
use transfer::files::{CopyOptions, CopyReport, Plan, Rules, S3Uploads, Step, Store};

use super::api;
use super::files::media_type;
use super::sides::{Scope, Sides};
use super::upload_api::UploadApi;
use crate::confirmation::{Ask, Loss, amount};
use crate::identities::built_in_key;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::output::{Output, human};
use crate::remotes::own_store;
use crate::session::Session;

/// A copy that is planned.
pub(super) struct Copying {
    pub plan: Plan,
    /// When to ask before the bucket of the destination is created.
    pub ask_to_create: Ask,
    store: Store,
    /// The bucket of the destination.
    bucket: Option<String>,
    moves: bool,
    /// Why the objects that the plan replaces may be in another store than the user means.
    ambiguities: Vec<String>,
    summary: Summary,
}

#[derive(Serialize)]
struct Summary {
    sources: Vec<String>,
    destination: String,
    /// The URL of the server.
    store: String,
    #[serde(flatten)]
    report: CopyReport,
}

impl Summary {
    fn new(session: &Session<'_>, sides: &Sides) -> Result<Self> {
        Ok(Self {
            sources: sides.sources.iter().map(ToString::to_string).collect(),
            destination: sides.destination.to_string(),
            store: format!("{}://{}", session.scheme(), session.gateway()?.0),
            report: CopyReport::default(),
        })
    }
}

impl Copying {
    /// Makes the plan, and says how the arguments were understood.
    pub async fn plan(
        session: &Session<'_>,
        store: Store,
        sides: &Sides,
        scope: Scope,
        rules: Rules,
    ) -> Result<Self> {
        let moves = rules.moves;
        let plan = sides.plan(&store, scope, rules).await?;
        let summary = Summary::new(session, sides)?;
        if session.output != Output::Json {
            let from = match &summary.sources[..] {
                [only] => only.clone(),
                all => format!("{} sources", all.len()),
            };
            eprintln!(
                "from {} to {}, with the store at {}",
                OneLine(from),
                OneLine(&summary.destination),
                summary.store
            );
        }
        let bucket = sides.destination.remote().map(|path| path.bucket.clone());
        let mut ambiguities = Vec::new();
        if bucket.is_some() && plan.replaces_files() {
            ambiguities.extend(session.describe_store()?.1.iter().map(ToString::to_string));
        }
        Ok(Self {
            ambiguities,
            plan,
            store,
            ask_to_create: Ask::IfPromptIsVisible,
            bucket,
            moves,
            summary,
        })
    }

    /// Returns what the plan deletes, with its warnings. `which` describes the deleted files.
    pub fn loss(&self, which: &str) -> Loss {
        let plan = &self.plan;
        let count = plan.deleted_sizes().count() as u64;
        let amount = amount(count, "file", plan.deleted_sizes().sum());
        let mut loss = Loss {
            what: (count > 0).then(|| format!("delete {amount} {which}")),
            store: None,
            warnings: plan.warnings.iter().cloned().collect(),
            rejected_arguments: plan.rejected_arguments.iter().cloned().collect(),
        };
        // A loss that deletes something checks the store by itself.
        if count == 0 {
            loss.reject(&self.ambiguities);
        }
        loss
    }

    /// Runs the plan, and prints the result.
    pub async fn run(self, session: &mut Session<'_>, mut options: CopyOptions) -> Result<()> {
        let Self {
            plan,
            store,
            mut summary,
            ..
        } = self;
        let written = self
            .bucket
            .filter(|_| !options.is_dry_run && !plan.is_empty());
        if let Some(bucket) = &written {
            api::provide_bucket(&store, bucket, self.ask_to_create).await?;
            if let Store::Native(_) = &store {
                options.s3_uploads = s3_uploads(session, bucket).await?;
            }
        }
        let uploads_over_s3 = options.s3_uploads.is_some();

        let begun = Instant::now();
        let verb = match (self.moves, options.is_dry_run) {
            (false, false) => "copied",
            (false, true) => "would copy",
            (true, false) => "moved",
            (true, true) => "would move",
        };
        let longest = plan.sizes().max().unwrap_or(0);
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

        if let Some(bucket) = written.filter(|_| report.copied > 0 && report.failure.is_none())
            && !uploads_over_s3
        {
            api::note_copies(session, &store, &bucket, longest).await;
        }
        summary.report = report;
        session.show(&summary, |out, summary| show(out, &summary.report, verb))?;
        let report = summary.report;
        if let Some(failure) = report.failure {
            return Err(
                anyhow!(failure).context("the store does not respond; run the command again")
            );
        }
        ensure!(
            report.failed == 0,
            "{} of {} files failed{}; correct the causes, and run the command again",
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
}

/// Returns the client for the uploads of a copy whose plan uses the native API, or `None` if S3
/// cannot take them.
async fn s3_uploads(session: &Session<'_>, bucket: &str) -> Result<Option<S3Uploads>> {
    let is_required = match UploadApi::of(session, bucket).await? {
        UploadApi::Either => false,
        UploadApi::S3ByPolicy | UploadApi::Unknown => true,
        UploadApi::Native(None) => return Ok(None),
        UploadApi::Native(Some(reason)) => {
            eprintln!(
                "note: S3 cannot take these uploads, so they use the native API, which skips \
                 compression and the store's erasure code. The reason is: {}",
                OneLine(reason)
            );
            if session.signs_with_client_file()
                && let Err(problem) = built_in_key::check(session).await
            {
                eprintln!("note: {problem}");
            }
            return Ok(None);
        }
    };
    let store = own_store(session)?;
    Ok(Some(S3Uploads { store, is_required }))
}

/// Prints the result of a `put --no-clobber` that the store has refused because the object exists.
pub(super) fn show_kept(session: &mut Session<'_>, sides: &Sides) -> Result<()> {
    let mut summary = Summary::new(session, sides)?;
    summary.report.keep_existing(&sides.sources[0]);
    session.show(&summary, |out, summary| {
        show(out, &summary.report, "copied")
    })
}

/// Returns the options of a copy that skips equal files.
pub(super) fn options(jobs: u16, is_dry_run: bool) -> CopyOptions {
    CopyOptions {
        jobs: jobs.into(),
        copies_equal: false,
        is_dry_run,
        media_type,
        headers: http::HeaderMap::new(),
        s3_uploads: None,
        observer: Arc::new(drop),
    }
}

// The flags that `put` and `get` share with the other copies.
#[derive(clap::Args, Default)]
pub(super) struct Caution {
    /// Do not overwrite anything that exists at the destination.
    #[arg(long)]
    pub no_clobber: bool,
    /// Show what would be written and replaced, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
}

impl Caution {
    /// Returns whether `put` or `get` should go on to transfer its file. If `--dry-run` or
    /// `--no-clobber` prevents that, it prints the result instead.
    pub async fn allows(&self, session: &mut Session<'_>, sides: &Sides) -> Result<bool> {
        if !self.is_set() {
            return Ok(true);
        }
        let rules = Rules {
            keeps_existing: self.no_clobber,
            ..Rules::default()
        };
        let copying =
            Copying::plan(session, api::store(session)?, sides, Scope::Files, rules).await?;
        if !self.dry_run && !copying.plan.is_empty() {
            return Ok(true);
        }
        let options = CopyOptions {
            copies_equal: true,
            ..options(1, self.dry_run)
        };
        copying.run(session, options).await.map(|()| false)
    }

    pub fn is_set(&self) -> bool {
        self.no_clobber || self.dry_run
    }
}

fn show(out: &mut dyn Write, report: &CopyReport, verb: &str) -> io::Result<()> {
    for change in &report.plan {
        write!(out, "would {} {}", change.action, OneLine(&change.name))?;
        if let Some(destination) = &change.destination {
            write!(out, " to {}", OneLine(destination))?;
        }
        writeln!(
            out,
            "{}",
            if change.replaces {
                ", and replace it"
            } else {
                ""
            }
        )?;
    }
    for entry in &report.left_out {
        writeln!(out, "left out: {}: {}", OneLine(&entry.name), entry.reason)?;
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

    let [replaced, deleted] = if report.is_dry_run {
        ["to replace", "to delete"]
    } else {
        ["replaced", "deleted"]
    };
    for (count, what) in [
        (report.replaced, replaced),
        (report.deleted, deleted),
        (report.equal, "already equal"),
        (report.excluded, "excluded"),
        (report.left_out.len() as u64, "left out"),
        (report.failed, "failed"),
    ] {
        if count > 0 {
            write!(out, ", {count} {what}")?;
        }
    }
    writeln!(out)
}
