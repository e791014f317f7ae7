//! `kvfs backup get`: copies an object, a version or a folder out of a restore point, to files or
//! into a bucket. It skips what the destination already has, so it can be repeated.

mod files;
mod names;
mod objects;
mod source;

use std::cell::Cell;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use clap::Args;
use domain::BucketName;
use domain::version::VersionId;
use futures_util::{StreamExt, stream};
use offsite::{Catalog, Repository, UnreadableObject, Version};
use serde::Serialize;

use self::files::{DirectoryWriter, sync_names};
use self::objects::BucketWriter;
use self::source::{PointReader, SaveOutcome, SkippedObject};
use super::ls::announce;
use super::place::{TargetArgs, add_scratch_dir, cache_dir, format_time, select_point};
use crate::confirmation::amount;
use crate::errors::{BackupFault, NotFound, NotRestored, WrongUsage};
use crate::objects::sides::refuse_near_miss;
use crate::objects::target::RemotePath;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::recovery::recovery_keys::{KeyOptions, RecoveryKeys};
use crate::session::Session;

/// Number of objects that are read at the same time, to hide the latency of a backup in a remote
/// bucket. Each read holds one chunk in memory.
const CONCURRENT_OBJECTS: usize = 8;

/// Maximum number of problems in the JSON. Standard error gets all of them.
const MAX_PROBLEMS: usize = 1000;

/// The arguments of `get`.
#[derive(Args)]
#[command(after_help = "\
The command unpacks the metadata of the restore point into TMPDIR. The key file is enough, unless \
an object has server-side encryption. Such an object also needs the store's master key, or \
KVFS_CLUSTER_SECRET if the store has none. An object with SSE-C needs the client's key.

A destination that begins with s3:// is a bucket of the store that the other commands use. There, \
objects keep their headers, user metadata, tags and encryption, but not their ACLs and locks. \
Equal files and objects are skipped, so the command can be repeated.

The exit code is 11 if the target has lost an object, and 10 if an object was left out for another \
reason, such as a different file or object under its name, or a missing encryption key.

Examples:
  kvfs backup get /mnt/backup docs/plan.odt . --key offsite.key --at 'yesterday 18:00'
  kvfs backup get /mnt/backup docs/reports saved --recursive --key offsite.key
  kvfs backup get /mnt/backup docs/reports s3://docs/reports --recursive --key offsite.key")]
pub struct Get {
    #[command(flatten)]
    target_args: TargetArgs,
    /// BUCKET/KEY. With --recursive, BUCKET or BUCKET/FOLDER.
    object: String,
    /// The file or directory to write, or s3://BUCKET/KEY or s3://BUCKET/FOLDER/. For one object,
    /// `-` or nothing means standard output.
    #[arg(value_name = "DESTINATION")]
    file: Option<PathBuf>,
    /// Use the restore point with this id, or the last one until a time such as "2h ago". The
    /// default is the newest point.
    #[arg(long, value_name = "ID|TIME")]
    at: Option<String>,
    /// Copy all current objects of a folder into the directory or folder.
    #[arg(short, long)]
    recursive: bool,
    /// Copy this version of the object. `kvfs backup ls --versions` shows the ids.
    #[arg(long, value_name = "ID", value_parser = version_id, conflicts_with = "recursive")]
    version: Option<VersionId>,
    /// Replace files and objects that differ from the backup.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    keys: KeyOptions,
}

#[derive(Default, Serialize)]
struct Report {
    /// The id and the time of the restore point.
    id: String,
    time: String,
    /// The objects that were written, and their bytes.
    objects: u64,
    bytes: u64,
    /// The number of written objects whose files have escaped names.
    renamed: u64,
    /// The number of objects that the destination already had.
    #[serde(rename = "equal")]
    already_equal: u64,
    /// The number of objects that the destination still lacks.
    #[serde(rename = "left_out")]
    skipped_count: usize,
    /// The number of objects that were not written because the backup target has lost their data.
    lost: u64,
    problems: Vec<String>,
}

/// Where the objects go.
enum Destination<'a> {
    Stdout,
    Local(&'a Path),
    Bucket(Box<BucketWriter>),
}

/// A running copy.
struct Copier<'a> {
    source: &'a PointReader,
    bucket: &'a BucketName,
    may_replace: bool,
    report: Report,
}

impl Get {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let path = RemotePath::prefix(&self.object)?;
        let bucket = BucketName::parse(&path.bucket)?;
        let file = self.file.as_deref().filter(|file| *file != Path::new("-"));
        let usage = "expected BUCKET/KEY, or --recursive with a folder and a directory to write";
        let has_required_args = if self.recursive {
            file.is_some()
        } else {
            !path.key.is_empty()
        };
        ensure!(has_required_args, WrongUsage(usage.into()));
        let destination = Destination::new(session, file, self.force)?;
        let given_keys = self.keys.read(session).await?;

        let progress = Progress::of_text().delayed();
        let (mut context, _) = self.target_args.open(session, &progress).await?;
        let _scratch = add_scratch_dir(&mut context)?;
        let repository = Repository::open_with_cache(context, cache_dir()).await?;
        let point = progress.suspend(|| select_point(&repository, self.at.as_deref()))?;
        progress.suspend(|| announce(session, &repository, point));
        let catalog = Catalog::open(&repository, point).await?;
        let source = PointReader {
            keys: RecoveryKeys::open(given_keys, &catalog.config()?),
            catalog,
            progress,
            read_bytes: Cell::new(0),
        };

        let mut copier = Copier {
            source: &source,
            bucket: &bucket,
            may_replace: self.force,
            report: Report {
                id: point.id(),
                time: format_time(repository.points[&point].time_ms),
                ..Report::default()
            },
        };
        if self.recursive {
            copier.copy_folder(session, &path, &destination).await?;
        } else {
            copier
                .copy_object(session, &path, self.version, &destination)
                .await?;
        }
        let report = copier.report;
        source.progress.end();
        if report.lost > 0 {
            source.catalog.ensure_packs_present().await?;
        }

        if let Destination::Local(file) = destination {
            sync_names(file)?;
        }
        if let Some(file) = file {
            session.show(&report, |out, report| {
                let saved = amount(report.objects, "object", report.bytes);
                write!(out, "saved {saved} to {}", OneLine(file.display()))?;
                match report.already_equal {
                    0 => writeln!(out),
                    equal => writeln!(out, "; {equal} already equal"),
                }
            })?;
        }
        ensure!(report.lost == 0, BackupFault::Lost);
        ensure!(report.skipped_count == 0, NotRestored(report.skipped_count));
        Ok(())
    }
}

impl<'a> Destination<'a> {
    /// Reads the argument. Only `s3://` makes it a bucket, because `BUCKET/KEY` is also a path.
    fn new(session: &Session<'_>, file: Option<&'a Path>, may_replace: bool) -> Result<Self> {
        let Some(file) = file else {
            return Ok(Self::Stdout);
        };
        refuse_near_miss(&file.to_string_lossy())?;
        let Some(url) = file.to_str().filter(|text| text.starts_with("s3://")) else {
            return Ok(Self::Local(file));
        };
        let objects = BucketWriter::new(session, RemotePath::prefix(url)?, may_replace)?;
        Ok(Self::Bucket(Box::new(objects)))
    }
}

impl Copier<'_> {
    async fn copy_object(
        &mut self,
        session: &Session<'_>,
        path: &RemotePath,
        version: Option<VersionId>,
        destination: &Destination<'_>,
    ) -> Result<()> {
        let source = self.source;
        let row = source.catalog.find(self.bucket, &path.key, version)?;
        let name = path.key.rsplit(|byte| *byte == b'/').next();
        let name = name.unwrap_or_default();
        let outcome = match destination {
            Destination::Stdout => {
                let written = source.write(&row.object, &mut tokio::io::stdout()).await;
                written.map(|()| SaveOutcome::Written)
            }
            Destination::Local(file) => {
                let (files, name) =
                    DirectoryWriter::of_object(source, file, name, self.may_replace)?;
                files.save(&row.object, &name).await
            }
            Destination::Bucket(objects) => {
                objects.prepare(session, &source.progress).await?;
                let mut key = objects.path.key.clone();
                if key.is_empty() || key.ends_with(b"/") {
                    key.extend_from_slice(name);
                }
                objects.save(source, &row, &key).await
            }
        };
        self.record(&path.to_string(), row.object.size, outcome)
    }

    async fn copy_folder(
        &mut self,
        session: &Session<'_>,
        path: &RemotePath,
        destination: &Destination<'_>,
    ) -> Result<()> {
        let source = self.source;
        let bucket = self.bucket;
        let folder = path.folder().into_bytes();
        source.catalog.ensure_bucket(bucket)?;
        if source.catalog.objects(bucket, &folder).next().is_none() {
            bail!(NotFound(format!(
                "this restore point has no objects in {bucket}/{}; choose another point with --at",
                path.folder()
            )));
        }

        match destination {
            Destination::Stdout => unreachable!("--recursive needs a destination"),
            Destination::Local(directory) => {
                let files = DirectoryWriter::of_folder(source, directory, self.may_replace)?;
                let save =
                    async |version: &Version| files.save_in_folder(bucket, &folder, version).await;
                self.copy_all(&folder, save).await
            }
            Destination::Bucket(objects) => {
                objects.prepare(session, &source.progress).await?;
                let prefix = objects.path.folder();
                let save = async |version: &Version| {
                    let key = [prefix.as_bytes(), &version.key[folder.len()..]].concat();
                    objects.save(source, &version.row, &key).await
                };
                self.copy_all(&folder, save).await
            }
        }
    }

    /// Calls `save` for each current object of a folder, for several at once.
    async fn copy_all(
        &mut self,
        folder: &[u8],
        save: impl AsyncFn(&Version) -> Result<SaveOutcome>,
    ) -> Result<()> {
        let source = self.source;
        let bucket = self.bucket;
        let save = &save;
        let objects = source.catalog.objects(bucket, folder);
        let copies = stream::iter(objects).map(|version| async move {
            let version = version?;
            let outcome = save(&version).await;
            anyhow::Ok((version, outcome))
        });
        let mut copies = std::pin::pin!(copies.buffer_unordered(CONCURRENT_OBJECTS));
        while let Some(copy) = copies.next().await {
            let (version, outcome) = copy?;
            let name = format!("{bucket}/{}", String::from_utf8_lossy(&version.key));
            self.record(&name, version.row.object.size, outcome)?;
        }
        Ok(())
    }

    /// Counts the outcome for one object. Fails for an error that the next object would meet too,
    /// such as a full disk or a target that does not respond.
    fn record(&mut self, name: &str, bytes: u64, outcome: Result<SaveOutcome>) -> Result<()> {
        let progress = &self.source.progress;
        let report = &mut self.report;
        match outcome {
            Ok(SaveOutcome::Equal) => {
                report.already_equal += 1;
                progress.show(format!("comparing: {} already equal", report.already_equal));
            }
            Ok(saved) => {
                report.objects += 1;
                report.bytes += bytes;
                if let SaveOutcome::Renamed(path) = saved {
                    report.renamed += 1;
                    let note = format!("{name} cannot be a path, so it is {}", path.display());
                    progress.suspend(|| eprintln!("note: {}", OneLine(&note)));
                }
            }
            Err(error) if error.is::<UnreadableObject>() || error.is::<SkippedObject>() => {
                report.skipped_count += 1;
                report.lost += u64::from(matches!(
                    error.downcast_ref(),
                    Some(UnreadableObject::Lost(_) | UnreadableObject::Undecodable(_))
                ));
                let problem = format!("{name}: {error}");
                progress.suspend(|| eprintln!("left out {}", OneLine(&problem)));
                if report.problems.len() < MAX_PROBLEMS {
                    report.problems.push(problem);
                }
            }
            Err(error) => return Err(error.context(format!("copying {}", OneLine(name)))),
        }
        Ok(())
    }
}

fn version_id(text: &str) -> Result<VersionId, &'static str> {
    text.parse()
        .map_err(|()| "expected 16 hexadecimal digits, or null")
}
