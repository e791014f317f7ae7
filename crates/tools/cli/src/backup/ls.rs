//! `kvfs backup ls`: the buckets and objects of a restore point, or the changes between two points.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use clap::Args;
use domain::BucketName;
use domain::timestamp::rfc3339;
use offsite::{Catalog, Change, Difference, FileName, Item, ListMode, Repository, Version};
use serde_json::json;
use transfer::files::Listed;

use super::place::{TargetArgs, add_scratch_dir, cache_dir, format_time, select_point};
use crate::objects::rows::Rows;
use crate::objects::target::RemotePath;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::output::{Output, human};
use crate::session::Session;

/// The arguments of `ls`.
#[derive(Args)]
#[command(after_help = "\
The command unpacks the metadata of each restore point into TMPDIR. `kvfs backup list` shows the \
restore points and their ids.

Examples:
  kvfs backup ls /mnt/backup --key offsite.key
  kvfs backup ls /mnt/backup docs/reports/ --key offsite.key --at 'yesterday 18:00'
  kvfs backup ls /mnt/backup --key offsite.key --since p11 --at p12")]
pub struct Ls {
    #[command(flatten)]
    target_args: TargetArgs,
    /// BUCKET or BUCKET/PREFIX. Without it, the command lists the buckets, or compares all of them.
    path: Option<String>,
    /// Use the restore point with this id, or the last one until a time such as "2h ago". The
    /// default is the newest point.
    #[arg(long, value_name = "ID|TIME")]
    at: Option<String>,
    /// Show only the objects that were added, changed or deleted since this other restore point.
    #[arg(long, value_name = "ID|TIME", conflicts_with_all = ["versions", "folders"])]
    since: Option<String>,
    /// Show all versions and delete markers with their ids, the newest first.
    #[arg(long, requires = "path")]
    versions: bool,
    /// Show one level: the objects and the folders directly in BUCKET/FOLDER/.
    #[arg(long, requires = "path", conflicts_with = "versions")]
    folders: bool,
}

impl Ls {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let path = self.path.as_deref().map(RemotePath::prefix).transpose()?;
        let progress = Progress::of_text().delayed();
        let (mut context, _) = self.target_args.open(session, &progress).await?;
        let _scratch = add_scratch_dir(&mut context)?;
        let repository = Repository::open_with_cache(context, cache_dir()).await?;
        let point = progress.suspend(|| select_point(&repository, self.at.as_deref()))?;
        let since = self
            .since
            .as_deref()
            .map(|since| progress.suspend(|| select_point(&repository, Some(since))));
        let since = since.transpose()?;
        progress.suspend(|| announce(session, &repository, point));

        let catalog = Catalog::open(&repository, point).await?;
        if let Some(since) = since {
            let earlier = catalog.open_another(&repository, since).await?;
            progress.end();
            let summary = show_changes(session, &earlier, &catalog, path.as_ref())?;
            if session.output == Output::Text {
                writeln!(
                    session.out,
                    "{summary} since {}",
                    describe(&repository, since)
                )?;
            }
            return Ok(());
        }

        progress.end();
        let mut rows = Rows::new(session, true);
        match path {
            Some(path) => self.add_objects(&mut rows, &catalog, &path)?,
            None => add_buckets(&mut rows, &catalog)?,
        }
        rows.finish()
    }

    fn add_objects(&self, rows: &mut Rows<'_>, catalog: &Catalog, path: &RemotePath) -> Result<()> {
        let bucket = BucketName::parse(&path.bucket)?;
        catalog.ensure_bucket(&bucket)?;
        let selection = if self.versions {
            ListMode::Versions
        } else if self.folders {
            ListMode::OneLevel
        } else {
            ListMode::Objects
        };
        let mut items = catalog.list(&bucket, &path.key, selection).peekable();
        if items.peek().is_none() {
            eprintln!(
                "note: this restore point has no objects in {bucket}/{}; choose another point with \
                 --at",
                OneLine(path.key_text())
            );
        }
        for item in items {
            match item? {
                Item::Folder(prefix) => rows.add_folder(&String::from_utf8_lossy(&prefix))?,
                Item::Version(version) => rows.add_listed(&self.listed(version))?,
            }
        }
        Ok(())
    }

    /// Converts a version, so that its row looks as in `kvfs ls`.
    fn listed(&self, version: Version) -> Listed {
        let row = *version.row;
        Listed {
            key: String::from_utf8_lossy(&version.key).into_owned(),
            bytes: row.object.size,
            etag: row.object.etag,
            content_type: Some(row.object.content_type),
            labels: None,
            author: None,
            modified_ms: row.object.created_ms,
            version_id: self.versions.then(|| version.id.to_string()),
            is_latest: version.is_latest,
            is_marker: row.info.is_marker,
        }
    }
}

/// Says on standard error which restore point is read. Also warns about damaged files in the
/// backup, because a newer restore point may be missing from the list for that reason.
pub(super) fn announce(session: &Session<'_>, repository: &Repository, point: FileName) {
    for problem in repository.problems() {
        eprintln!("warning: {problem}");
    }
    if session.output == Output::Text {
        eprintln!("reading {}", describe(repository, point));
    }
}

fn describe(repository: &Repository, point: FileName) -> String {
    let time = format_time(repository.points[&point].time_ms);
    format!("the restore point {} of {time}", point.id())
}

fn add_buckets(rows: &mut Rows<'_>, catalog: &Catalog) -> Result<()> {
    for (bucket, created_ms) in catalog.buckets()? {
        let created = rfc3339(created_ms);
        let json = json!({ "name": bucket.as_str(), "created_at": created });
        rows.add(&json, &created, bucket.as_str())?;
    }
    Ok(())
}

/// Prints each difference, and returns the counts of added, changed and deleted objects as a text.
fn show_changes(
    session: &mut Session<'_>,
    earlier: &Catalog,
    later: &Catalog,
    path: Option<&RemotePath>,
) -> Result<String> {
    let buckets: BTreeSet<_> = match path {
        Some(path) => {
            let bucket = BucketName::parse(&path.bucket)?;
            later
                .ensure_bucket(&bucket)
                .or_else(|_| earlier.ensure_bucket(&bucket))?;
            [bucket].into()
        }
        None => {
            let all = earlier.buckets()?.into_iter().chain(later.buckets()?);
            all.map(|(bucket, _)| bucket).collect()
        }
    };
    let prefix = path.map_or(&[][..], |path| &path.key);

    let mut rows = Rows::new(session, true);
    let mut counts = BTreeMap::from(
        [Change::Added, Change::Changed, Change::Deleted].map(|change| (change, 0_u64)),
    );
    for bucket in &buckets {
        later.compare(earlier, bucket, prefix, |Difference { change, object }| {
            *counts.entry(change).or_default() += 1;
            let key = String::from_utf8_lossy(&object.key);
            let row = &object.row.object;
            let created = rfc3339(row.created_ms);
            let json = json!({
                "change": label(change),
                "bucket": bucket.as_str(),
                "key": key,
                "size": row.size,
                "etag": row.etag,
                "created_at": created,
            });
            let details = format!("{:<7}  {:>10}  {created}", label(change), human(row.size));
            rows.add(&json, &details, &format!("{bucket}/{key}"))
        })?;
    }
    rows.finish()?;
    let counts = counts
        .iter()
        .map(|(change, count)| format!("{count} {}", label(*change)));
    Ok(Vec::from_iter(counts).join(", "))
}

fn label(change: Change) -> &'static str {
    match change {
        Change::Added => "added",
        Change::Changed => "changed",
        Change::Deleted => "deleted",
    }
}
