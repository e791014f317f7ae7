//! `kvfs import`: copies buckets from another S3 store. The crate `transfer` does the work.

mod estimate;
mod free_source;
mod from_kvfs;
mod lazy;
mod outcome;
mod progress;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bootstrap::text::variable;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use client::Endpoint;
use domain::plural::counted;
use minio::blocker::Skips;
use minio::extras::{Extras, FOR_EVERYONE, Source};
use minio::volume::{Scan, Volume};
use tokio::task::JoinSet;
use transfer::remote::Remote;
use transfer::{Amount, Options, Report, SkipSyntax, Skipped, Transfer, originals};

use self::from_kvfs::OtherKvfs;
use self::lazy::SourceTargets;
use self::outcome::{ensure_equal, show};
use crate::confirmation::{Ask, Loss};
use crate::errors::WrongUsage;
use crate::output::Output;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::remotes::{OtherStore, own_store};
use crate::session::{Session, StoreAmbiguity};

/// A warning about objects that MinIO leaves out of every listing, even one with the prefix `k/` of
/// the example. An import cannot detect them.
const UNLISTED_KEYS_WARNING: &str = "MinIO with several drives does not list a key such as k/below \
    while an object k exists. To find such keys, see \
    docs/operations/start/import-from-another-store.md#keys-that-minio-does-not-list";

/// A warning that users can still grant access through ACLs, whatever the settings of an imported
/// bucket are.
const ACL_WARNING: &str = "users can give permissions with ACLs, as in new buckets. To prevent \
    that, the servers need KVFS_IGNORE_ACL_HEADERS=true and KVFS_ACL_GRANTS=false, which are \
    the defaults of the image kvfs:minio for a new store";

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
  kvfs import --from http://minio:9000 --lazy s3://         names first, and the bytes afterwards
  kvfs import --from http://minio:9000 --free-source s3://  delete there what is safely here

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
    /// Let --delete remove more than half of a bucket, or --free-source begin, without asking.
    #[arg(short, long)]
    yes: bool,
    /// Replace objects, tags, locks and settings that clients have changed in kvfs.
    #[arg(long, conflicts_with = "compare")]
    overwrite: bool,
    /// Create all versions without their bytes, which the servers then fetch in the background.
    /// Clients can use kvfs at once. The servers store the access key of the other store.
    #[arg(long, conflicts_with = "from_dir")]
    lazy: bool,
    /// After --lazy, let the servers delete in the other store what is safely in kvfs. This ends
    /// the way back, so the command shows its plan and asks.
    #[arg(long, conflicts_with_all = ["from_dir", "lazy", "compare", "delete", "overwrite"])]
    free_source: bool,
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

/// What an import has found out before its first change.
struct Prepared {
    /// The stores, and the options that all buckets share.
    transfer: Transfer,
    skips: Skips,
    /// The buckets, each with the prefix of its keys.
    buckets: Vec<(String, String)>,
    /// The buckets whose source the store may free, and which therefore keep their settings.
    moved_in: BTreeSet<String>,
    /// The buckets whose deletions could not be counted, and in which nothing may be deleted.
    uncounted: BTreeSet<String>,
    /// For a lazy import, the targets through which the servers read the source.
    targets: Option<SourceTargets>,
    /// All versions in the source, if they were counted.
    total: Option<Amount>,
}

impl Prepared {
    fn bucket_names(&self) -> Vec<&str> {
        Vec::from_iter(self.buckets.iter().map(|bucket| bucket.0.as_str()))
    }

    /// Returns the transfer with the options of one bucket.
    fn transfer_of(&self, bucket: &str) -> Transfer {
        let mut transfer = self.transfer.clone();
        transfer.options.skipped = self.skips.of_bucket(bucket);
        transfer.options.deletes &= !self.uncounted.contains(bucket);
        let targets = self.targets.as_ref();
        transfer.options.lazy_source = targets.map(|targets| targets.name_for(bucket).into());
        transfer
    }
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
                lazy_source: None,
            },
            tally: Arc::default(),
        };
        let buckets = self.buckets(&transfer.source).await?;
        if self.free_source {
            return self.free(session, transfer, &buckets).await;
        }
        let mut prepared = Prepared {
            moved_in: self.moved_in(&transfer.target, &buckets).await?,
            transfer,
            skips,
            buckets,
            uncounted: BTreeSet::new(),
            targets: None,
            total: None,
        };
        if self.lazy && !self.compare {
            let source = &prepared.transfer.source;
            let names = prepared.bucket_names();
            let targets = SourceTargets::choose(session, source, &self.other, &names).await?;
            prepared.targets = Some(targets);
        }
        if self.delete || self.overwrite {
            let sources = self.sources.join(", ");
            let what = format!(
                "delete or replace the copies in {sources} that differ from their originals"
            );
            loss(session, what)?.confirm(session, Ask::Never)?;
        }

        let is_text = session.output == Output::Text;
        let progress = Progress::of_text().delayed();
        if let Some(volume) = volume.clone() {
            let only = (!self.imports_all_buckets()).then(|| prepared.buckets.clone());
            scan(volume, only, is_text.then_some(&progress)).await?;
        }
        if self.checks_space(&prepared) {
            prepared.total = estimate::check_import(session, &prepared, &progress).await?;
        }
        prepared.uncounted = self
            .confirm_deletions(session, &prepared, &progress)
            .await?;
        if let Some(targets) = &prepared.targets {
            targets.store(session).await?;
        }

        let extras = extras(session, &prepared.transfer, volume, &prepared.skips).await?;
        let reports = self.copy_all(session, &prepared, extras, progress).await?;
        if is_text
            && !self.is_last_run()
            && let Some(line) = estimate::pause(&reports)
        {
            writeln!(session.out, "{line}")?;
        }
        session.show(&reports, |_, _| Ok(()))?;
        ensure_equal(&reports)
    }

    fn imports_all_buckets(&self) -> bool {
        self.sources.iter().any(|url| url == "s3://")
    }

    /// Returns whether this is the import for which the applications pause.
    fn is_last_run(&self) -> bool {
        self.delete || self.overwrite
    }

    /// Returns whether the import first lists both sides, to find out whether its versions fit.
    fn checks_space(&self, prepared: &Prepared) -> bool {
        // Applications wait for the last run, which copies little and can free space.
        let targets = prepared.targets.as_ref();
        !self.compare && (!self.is_last_run() || targets.is_some_and(SourceTargets::begins_a_move))
    }

    /// Lets the servers delete at the source of whole buckets.
    async fn free(
        &self,
        session: &mut Session<'_>,
        mut transfer: Transfer,
        buckets: &[(String, String)],
    ) -> Result<()> {
        let mut names = BTreeSet::new();
        for (bucket, prefix) in buckets {
            ensure!(
                prefix.is_empty(),
                WrongUsage(format!(
                    "--free-source applies to whole buckets, so write s3://{bucket}"
                ))
            );
            names.insert(bucket.as_str());
        }
        // The plan must cover everything in the source, whatever the imports have left out.
        transfer.options.skipped.clear();
        free_source::run(session, &transfer, &Vec::from_iter(names), self.yes).await
    }

    /// Returns the buckets that have moved in. Fails if this import would undo such a move.
    async fn moved_in(
        &self,
        target: &Remote,
        buckets: &[(String, String)],
    ) -> Result<BTreeSet<String>> {
        let mut moved_in = BTreeSet::new();
        for (bucket, _) in buckets {
            if originals::is_moved_in(target, bucket).await? {
                let refusal = originals::undoes_move(bucket);
                ensure!(
                    !self.delete && !self.overwrite,
                    WrongUsage(format!("{refusal}. Nothing was changed"))
                );
                moved_in.insert(bucket.clone());
            }
        }
        Ok(moved_in)
    }

    /// Copies the users and the buckets, and prints each report as text if that is the output.
    async fn copy_all(
        &self,
        session: &mut Session<'_>,
        prepared: &Prepared,
        extras: Option<Extras>,
        progress: Progress,
    ) -> Result<Vec<Report>> {
        let transfer = &prepared.transfer;
        let bucket_names = prepared.bucket_names();
        let is_text = session.output == Output::Text;
        let has_users = self.imports_all_buckets() && prepared.moved_in.is_empty();
        if let Some(extras) = &extras {
            warn(extras, &transfer.source, &bucket_names, has_users).await;
            if !has_users && !self.compare && !prepared.skips.words.contains(&Skipped::Users) {
                eprintln!("note: {}", without_users(&prepared.moved_in));
            }
        }
        let kvfs = match &extras {
            Some(_) => None,
            None => OtherKvfs::detect(&transfer.source).await,
        };
        // Copy the server-wide settings first, because the notification rules of buckets need their
        // webhooks.
        let of_server = match (&extras, &kvfs) {
            (Some(extras), _) if has_users => extras.of_server().await,
            (_, Some(kvfs)) if has_users => {
                Some(kvfs.of_store(&bucket_names, &prepared.skips.words).await)
            }
            _ => None,
        };

        // Dropping the set aborts its task.
        let mut estimating = JoinSet::new();
        if is_text {
            let work = progress::Work {
                transfer: transfer.clone(),
                buckets: prepared.buckets.clone(),
                total: prepared.total,
                copies_bytes: prepared.targets.is_none(),
            };
            estimating.spawn(progress::run(work, progress.clone()));
        }
        let mut reports = Vec::new();
        let mut is_full = false;
        for (bucket, prefix) in &prepared.buckets {
            let transfer = prepared.transfer_of(bucket);
            let has_settings = prefix.is_empty() && !prepared.moved_in.contains(bucket);
            let mut report = copy(&transfer, extras.as_ref(), bucket, prefix, has_settings).await;
            if let Some(kvfs) = &kvfs
                && has_settings
                && report.failure.is_none()
            {
                kvfs.of_bucket(&mut report, &transfer.options.skipped).await;
            }
            if is_text {
                progress.suspend(|| show(session.out, &report, self.compare))?;
            }
            is_full = report.has_filled_target();
            reports.push(report);
            if is_full {
                break;
            }
        }
        estimating.shutdown().await;
        drop(progress);

        let mut surplus = Vec::new();
        if self.imports_all_buckets() && !is_full {
            surplus = transfer::surplus_buckets(transfer, &bucket_names).await?;
        }
        for report in surplus.into_iter().chain(of_server) {
            if is_text {
                show(session.out, &report, self.compare)?;
            }
            reports.push(report);
        }
        Ok(reports)
    }

    /// Fails unless the user agrees to each deletion of more than half of a bucket. Returns the
    /// buckets whose deletions could not be counted, and in which nothing may be deleted.
    async fn confirm_deletions(
        &self,
        session: &Session<'_>,
        prepared: &Prepared,
        progress: &Progress,
    ) -> Result<BTreeSet<String>> {
        let mut prefixes = BTreeMap::<&str, Vec<&str>>::new();
        for (bucket, prefix) in prepared.buckets.iter().filter(|_| self.delete && !self.yes) {
            prefixes.entry(bucket).or_default().push(prefix);
        }

        let mut amounts = Vec::new();
        let mut uncounted = BTreeSet::new();
        for (bucket, prefixes) in prefixes {
            let transfer = prepared.transfer_of(bucket);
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
    if !extras.options.only_compares {
        eprintln!("note: {FOR_EVERYONE}. If no bucket is public, that changes nothing");
        eprintln!("note: {ACL_WARNING}");
    }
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

/// Returns the reason why an import from MinIO leaves out the users.
fn without_users(moved_in: &BTreeSet<String>) -> String {
    match moved_in.first() {
        Some(bucket) => format!(
            "users, groups and policies are not copied, because the bucket {bucket} has moved to \
             kvfs, where they may have been changed since"
        ),
        None => "users, groups and policies are not copied, because they can have access to any \
                 bucket; an import of all buckets (s3://) copies them, but not after --free-source"
            .into(),
    }
}

/// Copies the keys below a prefix. With `has_settings`, it also copies the MinIO settings in
/// `extras`.
async fn copy(
    transfer: &Transfer,
    extras: Option<&Extras>,
    bucket: &str,
    prefix: &str,
    has_settings: bool,
) -> Report {
    let objects = Box::pin(async {
        match extras.map(|extras| &extras.source) {
            Some(Source::Volume(volume)) => volume.transfer(transfer, bucket, prefix).await,
            _ => transfer::transfer(transfer, bucket, prefix).await,
        }
    });
    let Some(extras) = extras.filter(|_| has_settings) else {
        return objects.await;
    };
    let mut report = extras.without_quota(bucket, objects).await;
    extras.of_bucket(&mut report).await;
    report
}
