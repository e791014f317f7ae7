//! `kvfs import`: copies buckets from another S3 store. The crate `transfer` does the work.

mod progress;

use std::io::Write;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow};
use clap::{Args, ValueEnum};
use client::Endpoint;
use tokio::task::JoinSet;
use transfer::remote::Remote;
use transfer::{Options, Report, Skipped, Transfer};

use crate::errors::DifferentCopies;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::output::{Output, human};
use crate::replication::remotes::{OtherStore, own_store};
use crate::session::Session;

/// Copy buckets from another S3 store, such as MinIO, AWS, Garage or Ceph.
#[derive(Args)]
#[command(after_help = "\
The access key for the other store comes from AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and \
AWS_SESSION_TOKEN, or from a profile in ~/.aws.
Examples:
  kvfs import --from http://minio:9000 s3://photos          one bucket
  kvfs import --from http://minio:9000 s3://photos/2024/    only keys with this prefix
  kvfs import --from http://minio:9000 s3://                all buckets
  kvfs import --from http://minio:9000 --delete s3://       the last run, after writes have stopped
  kvfs import --from http://minio:9000 --compare s3://      show all differences

Versions, delete markers, metadata, tags, object locks, checksums and the settings of buckets are \
copied. An import can be interrupted and repeated at any time. What clients have written here is \
kept. The exit code is 0 if both sides are equal, and 10 if differences remain.")]
pub struct Import {
    /// What to copy: s3://BUCKET, s3://BUCKET/PREFIX, or s3:// for all buckets.
    #[arg(required = true, value_name = "S3-URL")]
    sources: Vec<String>,
    /// Address of the other store, for example http://minio:9000 or https://s3.amazonaws.com.
    #[arg(long, value_name = "URL")]
    from: String,
    #[command(flatten)]
    other: OtherStore,
    /// Number of keys to copy at the same time.
    #[arg(short, long, default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: u16,
    /// Only compare, and change nothing.
    #[arg(long)]
    compare: bool,
    /// With --compare, read each version on both sides, and compare its hash and its metadata.
    #[arg(long, requires = "compare")]
    content: bool,
    /// Delete imported versions that are gone from the other store.
    #[arg(long, conflicts_with = "compare")]
    delete: bool,
    /// Replace objects, tags, locks and settings that clients have changed here.
    #[arg(long, conflicts_with = "compare")]
    overwrite: bool,
    /// Neither copy nor compare these things. Separate them with commas.
    #[arg(long, value_delimiter = ',', value_name = "WHAT")]
    skip: Vec<Skip>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Skip {
    Archived,
    Versions,
    Tags,
    Locks,
    Policy,
    Lifecycle,
    Cors,
    Encryption,
    PublicAccessBlock,
    Settings,
}

impl From<Skip> for Skipped {
    fn from(skip: Skip) -> Self {
        match skip {
            Skip::Archived => Self::Archived,
            Skip::Versions => Self::Versions,
            Skip::Tags => Self::Tags,
            Skip::Locks => Self::Locks,
            Skip::Policy => Self::Policy,
            Skip::Lifecycle => Self::Lifecycle,
            Skip::Cors => Self::Cors,
            Skip::Encryption => Self::Encryption,
            Skip::PublicAccessBlock => Self::PublicAccessBlock,
            Skip::Settings => Self::Settings,
        }
    }
}

impl Import {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let endpoint = Endpoint::parse(&self.from);
        let endpoint =
            endpoint.context("--from: expected http://HOST:PORT or https://HOST:PORT")?;
        let transfer = Transfer {
            source: self.other.remote("source", endpoint, None).await?,
            target: own_store(session)?,
            options: Options {
                jobs: self.jobs.into(),
                only_compares: self.compare,
                compares_content: self.content,
                deletes: self.delete,
                overwrites: self.overwrite,
                skipped: self.skip.iter().copied().map(Skipped::from).collect(),
            },
            tally: Arc::default(),
        };
        let buckets = self.buckets(&transfer.source).await?;

        let is_text = session.output == Output::Text;
        let progress = Progress::of_text().delayed();
        // Dropping the set aborts its task.
        let mut estimating = JoinSet::new();
        if is_text {
            estimating.spawn(progress::run(
                transfer.clone(),
                buckets.clone(),
                progress.clone(),
            ));
        }
        let mut reports = Vec::new();
        for (bucket, prefix) in &buckets {
            let report = transfer::transfer(&transfer, bucket, prefix).await;
            if is_text {
                progress.suspend(|| show(session.out, &report))?;
            }
            reports.push(report);
        }
        estimating.shutdown().await;
        drop(progress);
        if self.sources.iter().any(|url| url == "s3://") {
            let present: Vec<&str> = buckets.iter().map(|it| it.0.as_str()).collect();
            for report in transfer::surplus_buckets(&transfer, &present).await? {
                if is_text {
                    show(session.out, &report)?;
                }
                reports.push(report);
            }
        }
        session.show(&reports, |_, _| Ok(()))?;

        let mut failures = reports
            .iter()
            .filter_map(|it| Some((&it.bucket, it.failure.clone()?)));
        if let Some((bucket, error)) = failures.next() {
            return Err(anyhow!(error).context(format!("bucket {bucket}")));
        }
        if reports.iter().all(Report::is_equal) {
            return Ok(());
        }
        Err(DifferentCopies(reports.iter().map(Report::differences).sum()).into())
    }

    /// Returns the buckets to copy, with the prefix of their keys.
    async fn buckets(&self, source: &Remote) -> Result<Vec<(String, String)>> {
        let mut buckets = Vec::new();
        for url in &self.sources {
            let path = url.strip_prefix("s3://");
            let path = path.with_context(|| format!("{url}: expected s3://BUCKET/PREFIX"))?;
            if path.is_empty() {
                let names = transfer::buckets(source).await?;
                buckets.extend(names.into_iter().map(|name| (name, String::new())));
            } else {
                let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
                client::native::check_bucket(bucket)?;
                buckets.push((bucket.to_string(), prefix.to_string()));
            }
        }
        Ok(buckets)
    }
}

fn show(out: &mut dyn Write, report: &Report) -> std::io::Result<()> {
    for (label, lines) in [
        ("not copied", &report.problems),
        ("check this", &report.differences),
        ("left behind", &report.not_carried),
        ("replaced", &report.replaced),
    ] {
        lines
            .iter()
            .try_for_each(|line| writeln!(out, "{label}: {}", OneLine(line)))?;
    }
    let (bucket, size) = (OneLine(&report.bucket), human(report.copied_bytes));
    write!(
        out,
        "{bucket}: copied {} versions ({size}), {} keys are equal",
        report.copied, report.equal
    )?;
    for (count, what) in [
        (report.updated, "tags or locks were updated"),
        (report.deleted, "versions were deleted"),
        (report.skipped, "archived versions were skipped"),
        (report.newer_here, "keys were changed here"),
        (report.missing, "versions are missing"),
        (report.surplus, "versions are gone from the source"),
        (report.different, "other differences"),
    ] {
        if count > 0 {
            write!(out, ", {count} {what}")?;
        }
    }
    writeln!(
        out,
        "{}",
        if report.failure.is_some() {
            "; ended early"
        } else {
            ""
        }
    )
}
