//! `kvfs import`: copies buckets from another S3 store. The crate `transfer` does the work.

mod from_kvfs;
mod progress;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bootstrap::text::variable;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use client::Endpoint;
use domain::plural::{counted, counted_as};
use minio::blocker::Skips;
use minio::extras::{Extras, FOR_EVERYONE, Source, USERS};
use minio::volume::{Scan, Volume};
use tokio::task::JoinSet;
use transfer::remote::Remote;
use transfer::{Options, Report, SkipSyntax, Skipped, Transfer};

use self::from_kvfs::OtherKvfs;
use crate::confirmation::{Ask, Loss};
use crate::errors::{DifferentCopies, WrongUsage};
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::output::{Output, human};
use crate::remotes::{OtherStore, own_store};
use crate::session::{Session, StoreAmbiguity};

/// A warning about objects that MinIO leaves out of every listing, even one with the prefix `k/` of
/// the example. An import cannot detect them.
const UNLISTED_KEYS_WARNING: &str = "MinIO with several drives does not list a key such as k/below \
    while an object k exists. To find such keys, see \
    docs/operations/start/import-from-another-store.md#keys-that-minio-does-not-list";

/// A warning that users can still grant access through ACLs, whatever the settings of an imported
/// bucket are.
const ACL_WARNING: &str = "Users can give permissions with ACLs, as in new buckets, unless the \
    servers have KVFS_IGNORE_ACL_HEADERS=true and KVFS_ACL_GRANTS=false";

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
  kvfs import --from-dir /mnt/minio s3://                   the volume of a MinIO that is stopped

The import copies versions, delete markers, metadata, tags, object locks, checksums and the \
settings of buckets. From MinIO, it also copies quotas, and users if you import all buckets \
(s3://). You can interrupt and repeat an import at any time. It keeps what clients have written \
to kvfs. The exit code is 0 if both sides are equal, and 10 if differences remain.")]
pub struct Import {
    /// What to copy: s3://BUCKET, s3://BUCKET/PREFIX, or s3:// for all buckets.
    #[arg(required = true, value_name = "S3-URL")]
    sources: Vec<String>,
    /// Address of the other store, for example http://minio:9000 or https://s3.amazonaws.com.
    #[allow(rustdoc::bare_urls, reason = "the comment is a help text")]
    #[arg(long, value_name = "URL", required_unless_present = "from_dir")]
    from: Option<String>,
    /// Read the drives of a stopped MinIO. Repeat the flag for each drive, or write `/data{1...4}`.
    /// Versions keep their times.
    #[arg(long, value_name = "DIR", conflicts_with = "from")]
    from_dir: Vec<PathBuf>,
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
    /// Let --delete remove more than half of a bucket without asking.
    #[arg(short, long)]
    yes: bool,
    /// Replace objects, tags, locks and settings that clients have changed in kvfs.
    #[arg(long, conflicts_with = "compare")]
    overwrite: bool,
    /// Give each copy the time of its original. Lifecycle rules then count from that time.
    #[arg(long)]
    keep_times: bool,
    /// Neither copy nor compare these things. Separate them with commas.
    #[arg(long, value_delimiter = ',', value_name = "WHAT", value_parser = skipped())]
    skip: Vec<Skipped>,
    /// Leave out single items of MinIO. Name them as the error messages do, such as
    /// user:ann,lifecycle:logs.
    #[arg(long, value_name = "KIND:NAME")]
    skip_item: Vec<String>,
}

fn skipped() -> impl TypedValueParser<Value = Skipped> {
    let names = PossibleValuesParser::new(Skipped::NAMES.map(|entry| entry.0));
    names.try_map(|name| Skipped::named(&name).ok_or("unknown"))
}

impl Import {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let mut skips = Skips::parse(&self.skip_item.join(",")).context("--skip-item")?;
        skips.words.extend(&self.skip);
        let volume = self.volume(&skips)?;
        let transfer = Transfer {
            source: match &volume {
                Some(volume) => volume.remote(SkipSyntax::Flags),
                None => self.running_source().await?,
            },
            target: own_store(session)?,
            options: Options {
                jobs: self.jobs.into(),
                only_compares: self.compare,
                compares_content: self.content,
                deletes: self.delete,
                overwrites: self.overwrite,
                keeps_times: self.keep_times,
                skipped: skips.words.clone(),
                skip_syntax: SkipSyntax::Flags,
                is_from_files: volume.is_some(),
                is_alone: false,
            },
            tally: Arc::default(),
        };
        let buckets = self.buckets(&transfer.source).await?;
        if self.delete || self.overwrite {
            let sources = self.sources.join(", ");
            let what = format!(
                "delete or replace the copies in {sources} that differ from their originals"
            );
            loss(session, what)?.confirm(session, Ask::Never)?;
        }

        let is_text = session.output == Output::Text;
        let imports_all_buckets = self.sources.iter().any(|url| url == "s3://");
        let progress = Progress::of_text().delayed();
        if let Some(volume) = volume.clone() {
            let only = (!imports_all_buckets).then(|| buckets.clone());
            scan(volume, only, is_text.then_some(&progress)).await?;
        }
        let uncounted = self
            .confirm_deletions(session, &transfer, &buckets, &skips, &progress)
            .await?;
        let extras = extras(session, &transfer, volume, &skips).await?;
        let bucket_names: Vec<&str> = buckets.iter().map(|bucket| bucket.0.as_str()).collect();
        if let Some(extras) = &extras {
            warn(extras, &transfer.source, &bucket_names, imports_all_buckets).await;
        }
        let kvfs = match &extras {
            Some(_) => None,
            None => OtherKvfs::detect(&transfer.source).await,
        };
        let mut reports = Vec::new();
        // Copy the server-wide settings first, because the notification rules of buckets need their
        // webhooks.
        let of_server = match (&extras, &kvfs) {
            (Some(extras), _) if imports_all_buckets => extras.of_server().await,
            (_, Some(kvfs)) if imports_all_buckets => {
                Some(kvfs.of_store(&bucket_names, &skips.words).await)
            }
            _ => None,
        };

        // Dropping the set aborts its task.
        let mut estimating = JoinSet::new();
        if is_text {
            estimating.spawn(progress::run(
                transfer.clone(),
                buckets.clone(),
                progress.clone(),
            ));
        }
        for (bucket, prefix) in &buckets {
            let mut transfer = transfer.clone();
            transfer.options.skipped = skips.of_bucket(bucket);
            transfer.options.deletes &= !uncounted.contains(bucket);
            let mut report = copy(&transfer, extras.as_ref(), bucket, prefix).await;
            if let Some(kvfs) = &kvfs
                && prefix.is_empty()
                && report.failure.is_none()
            {
                kvfs.of_bucket(&mut report, &transfer.options.skipped).await;
            }
            if is_text {
                progress.suspend(|| show(session.out, &report, self.compare))?;
            }
            reports.push(report);
        }
        estimating.shutdown().await;
        drop(progress);
        if imports_all_buckets {
            let surplus = transfer::surplus_buckets(&transfer, &bucket_names).await?;
            for report in surplus.into_iter().chain(of_server) {
                if is_text {
                    show(session.out, &report, self.compare)?;
                }
                reports.push(report);
            }
        }
        session.show(&reports, |_, _| Ok(()))?;
        ensure_equal(&reports)
    }

    /// Fails unless the user agrees to each deletion of more than half of a bucket. Returns the
    /// buckets whose deletions could not be counted, and in which nothing may be deleted.
    async fn confirm_deletions(
        &self,
        session: &Session<'_>,
        transfer: &Transfer,
        buckets: &[(String, String)],
        skips: &Skips,
        progress: &Progress,
    ) -> Result<BTreeSet<String>> {
        let mut prefixes = BTreeMap::<&str, Vec<&str>>::new();
        for (bucket, prefix) in buckets.iter().filter(|_| self.delete && !self.yes) {
            prefixes.entry(bucket).or_default().push(prefix);
        }

        let mut amounts = Vec::new();
        let mut uncounted = BTreeSet::new();
        for (bucket, prefixes) in prefixes {
            let mut transfer = transfer.clone();
            transfer.options.skipped = skips.of_bucket(bucket);
            match transfer::mass_deletion(&transfer, bucket, &prefixes).await {
                Ok(found) => amounts.extend(found.map(|found| {
                    let total = counted(found.total, "version");
                    format!("{} of {total} in {bucket}", found.deleted)
                })),
                Err(error) => {
                    let note = format!("nothing is deleted in {bucket}, because {error}");
                    progress.suspend(|| eprintln!("note: {}", OneLine(note)));
                    uncounted.insert(bucket.to_string());
                }
            }
        }
        if amounts.is_empty() {
            return Ok(uncounted);
        }

        let what = format!(
            "delete {}, which the source no longer has, and of which kvfs may have the only copies",
            amounts.join(" and ")
        );
        let loss = loss(session, what.clone())?;
        ensure!(
            progress.suspend(|| loss.offer(session, false))?,
            WrongUsage(format!(
                "the import would {what}. To keep them, leave out --delete. To delete them, add \
                 --yes. Nothing was changed"
            ))
        );
        Ok(uncounted)
    }

    fn volume(&self, skips: &Skips) -> Result<Option<Arc<Volume>>> {
        let mut drives = Vec::<PathBuf>::new();
        for path in &self.from_dir {
            match path.to_str().filter(|_| !path.exists()) {
                Some(pattern) => drives.extend(
                    minio::launch::expand(pattern)?
                        .into_iter()
                        .map(PathBuf::from),
                ),
                None => drives.push(path.clone()),
            }
        }
        if drives.is_empty() {
            return Ok(None);
        }
        let volume = Volume::open(&drives, skips.clone())?;
        if let Some(warning) = volume.check_drives()? {
            eprintln!("note: {warning}");
        }
        Ok(Some(volume))
    }

    async fn running_source(&self) -> Result<Remote> {
        let endpoint = self.from.as_deref().and_then(Endpoint::parse);
        let endpoint =
            endpoint.context("--from: expected http://HOST:PORT or https://HOST:PORT")?;
        self.other.remote("source", endpoint, None).await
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

/// Returns a loss in the store of the session. The variables of the AWS tools cause no ambiguity
/// about that store, because in an import they are meant for the source.
fn loss(session: &Session<'_>, what: String) -> Result<Loss> {
    let (store, mut ambiguities) = session.describe_store()?;
    ambiguities.retain(|ambiguity| !matches!(ambiguity, StoreAmbiguity::AwsVariable(..)));
    let mut loss = Loss::of(what);
    loss.store = Some(store);
    loss.reject(ambiguities);
    Ok(loss)
}

/// Fails unless both sides are equal.
fn ensure_equal(reports: &[Report]) -> Result<()> {
    let mut failures = reports
        .iter()
        .filter_map(|report| Some((&report.bucket, report.failure.clone()?)));
    if let Some((bucket, error)) = failures.next() {
        return Err(anyhow!(error).context(format!("bucket {bucket}")));
    }
    if reports.iter().all(Report::is_equal) {
        return Ok(());
    }
    Err(DifferentCopies(reports.iter().map(Report::differences).sum()).into())
}

/// Scans MinIO's drives, and fails if something on them cannot be copied.
async fn scan(
    volume: Arc<Volume>,
    only: Option<Vec<(String, String)>>,
    progress: Option<&Progress>,
) -> Result<()> {
    let scanned_versions = Arc::new(AtomicU64::new(0));
    let counter = scanned_versions.clone();
    let mut scanning = tokio::task::spawn_blocking(move || {
        volume.scan(Scan::default(), only.as_deref(), &counter)
    });
    loop {
        if let Ok(scanned) = tokio::time::timeout(Duration::from_millis(250), &mut scanning).await {
            return scanned??.check("--skip-item");
        }
        if let Some(progress) = progress {
            progress.show(format!(
                "checking the volume: {} versions",
                scanned_versions.load(Ordering::Relaxed)
            ));
        }
    }
}

/// Returns the users and quotas of the source, if that is a MinIO.
async fn extras(
    session: &Session<'_>,
    transfer: &Transfer,
    volume: Option<Arc<Volume>>,
    skips: &Skips,
) -> Result<Option<Extras>> {
    let (source, root) = match volume {
        Some(volume) => (Some(Source::Volume(volume)), variable("MINIO_ROOT_USER")),
        None => (
            Source::detect(&transfer.source).await,
            Some(transfer.source.key_id().await?),
        ),
    };
    let Some(source) = source else {
        return Ok(None);
    };
    Ok(Some(Extras {
        source,
        root,
        s3: session.s3()?,
        admin: session.admin()?,
        options: transfer.options.clone(),
        skips: skips.clone(),
    }))
}

/// Warns about the differences that an import from MinIO cannot remove.
async fn warn(extras: &Extras, source: &Remote, buckets: &[&str], has_users: bool) {
    if matches!(extras.source, Source::Running(_)) {
        eprintln!("note: {UNLISTED_KEYS_WARNING}");
    }
    eprintln!("note: {FOR_EVERYONE}. {ACL_WARNING}");
    // No API reports whether the servers have `KVFS_TRUSTED_PROXIES`, so look for it in the
    // environment of this command instead.
    if variable("KVFS_TRUSTED_PROXIES").is_none()
        && let Some(problem) = extras
            .problem_with_proxies(source, buckets, has_users)
            .await
    {
        eprintln!(
            "warning: {problem}. Set the variable on all servers, and also for this command to \
             end the warning"
        );
    }
}

/// Copies the keys below a prefix. For a whole bucket, it also copies the MinIO settings in
/// `extras`.
async fn copy(transfer: &Transfer, extras: Option<&Extras>, bucket: &str, prefix: &str) -> Report {
    let objects = Box::pin(async {
        match extras.map(|extras| &extras.source) {
            Some(Source::Volume(volume)) => volume.transfer(transfer, bucket, prefix).await,
            _ => transfer::transfer(transfer, bucket, prefix).await,
        }
    });
    let Some(extras) = extras.filter(|_| prefix.is_empty()) else {
        return objects.await;
    };
    let mut report = extras.without_quota(bucket, objects).await;
    extras.of_bucket(&mut report).await;
    report
}

fn show(out: &mut dyn Write, report: &Report, only_compares: bool) -> std::io::Result<()> {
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
    writeln!(out, "{}", summary(report, only_compares))
}

/// Returns the line with the counts of a report. A comparison copies nothing, so its line does not
/// mention copies.
fn summary(report: &Report, only_compares: bool) -> String {
    if report.bucket == USERS {
        let equal = counted_as(report.equal, "is", "are");
        let counts = if only_compares {
            format!("{equal} equal in both stores")
        } else {
            let deleted = counted_as(report.deleted, "was", "were");
            format!("copied {}, {equal} equal, {deleted} deleted", report.copied)
        };
        return format!("users, groups and policies: {counts}");
    }

    let mut line = format!("{}: ", OneLine(&report.bucket));
    if !only_compares {
        let copied = counted(report.copied, "version");
        line += &format!("copied {copied} ({}), ", human(report.copied_bytes));
    }
    line += &counted_as(report.equal, "key is", "keys are");
    line += " equal in both stores";
    #[rustfmt::skip]
    let counts = [
        (report.updated,    "tag or lock was",      "tags or locks were",     "updated"),
        (report.deleted,    "version was",          "versions were",          "deleted from kvfs"),
        (report.skipped,    "archived version was", "archived versions were", "skipped"),
        (report.newer_here, "key was",              "keys were",              "changed in kvfs"),
        (report.missing,    "version is",           "versions are",           "missing in kvfs"),
        (report.surplus,    "version is",           "versions are",     "gone from the source"),
        (report.different,  "other difference was", "other differences were", "found"),
    ];
    for (count, singular, plural, what) in counts {
        if count > 0 {
            line += &format!(", {} {what}", counted_as(count, singular, plural));
        }
    }
    if report.failure.is_some() {
        line += "; ended early";
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_says_which_store_was_changed() {
        let mut report = Report::new("photos");
        report.equal = 3;
        assert_eq!(
            summary(&report, true),
            "photos: 3 keys are equal in both stores"
        );

        report.copied = 1;
        report.deleted = 1;
        assert_eq!(
            summary(&report, false),
            "photos: copied 1 version (0 B), 3 keys are equal in both stores, 1 version was \
             deleted from kvfs"
        );
    }
}
