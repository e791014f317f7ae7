//! Opens the backup *target* (the directory or bucket that stores a backup) and loads its keys, as
//! the arguments of a command name them.

use std::fs::{self, Permissions};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use bootstrap::text::variable;
use bootstrap::{BackupKey, RealDisk, SystemClock, SystemEntropy};
use clap::Args;
use offsite::{BackupTarget, Context, DirectoryTarget, FileName, PointSelector, Repository};
use platform::{Clock, Disk};
use recovery::Workspace;
use transfer::remote::Credentials;

use super::bucket::BucketTarget;
use super::key_file;
use crate::errors::WrongUsage;
use crate::history::Keys;
use crate::moment::Moment;
use crate::output::progress::Progress;
use crate::recovery::node_backups;
use crate::remotes::{OtherStore, split_url};
use crate::session::Session;

// The arguments of all commands that read a target.
#[derive(Args)]
pub(super) struct TargetArgs {
    /// A directory, or a URL such as https://s3.example.org/bucket/prefix.
    #[allow(rustdoc::bare_urls, reason = "the comment is a help text")]
    #[arg(env = "KVFS_BACKUP_TARGET")]
    pub target: String,
    /// The file from `kvfs backup add`. Except for `run`, KVFS_CLUSTER_SECRET will do.
    #[arg(long, env = "KVFS_BACKUP_KEY", value_name = "FILE")]
    pub key: Vec<PathBuf>,
    #[command(flatten)]
    other: OtherStore,
}

impl TargetArgs {
    /// Returns the context for working on the target, and the token with which the first key file
    /// pulls from the store. The context has no scratch directory until `add_scratch_dir` is
    /// called.
    pub async fn open(
        &self,
        session: &Session<'_>,
        progress: &Progress,
    ) -> Result<(Context, Option<String>)> {
        let files = self.key.iter().map(|path| key_file::read(path));
        let (mut keys, tokens): (Vec<_>, Vec<_>) = files.collect::<Result<_>>()?;
        keys.extend(node_backups::keys(session)?);
        let missing = "the target is encrypted: pass --key FILE, or set KVFS_CLUSTER_SECRET";
        ensure!(!keys.is_empty(), WrongUsage(missing.into()));

        let target = open_target(&self.target, &self.other, None).await?;
        Ok((context(target, keys, progress), tokens.into_iter().next()))
    }
}

/// Returns the context for working on a target, without a scratch directory.
pub(crate) fn context(
    target: Arc<dyn BackupTarget>,
    keys: Vec<BackupKey>,
    progress: &Progress,
) -> Context {
    let progress = progress.clone();
    Context {
        target,
        keys,
        clock: Arc::new(SystemClock::new()),
        entropy: Arc::new(SystemEntropy),
        disk: Arc::new(RealDisk),
        scratch: PathBuf::new(),
        buffer_bytes: Workspace::DEFAULT_BUFFER_BYTES,
        progress: Arc::new(move |text| progress.show(text)),
    }
}

/// Opens the directory or the bucket at `location`. Without a `key`, the access key for a bucket is
/// found as the tools of AWS find it.
pub(crate) async fn open_target(
    location: &str,
    other: &OtherStore,
    key: Option<Credentials>,
) -> Result<Arc<dyn BackupTarget>> {
    let usage_error = || {
        WrongUsage(format!(
            "{location:?}: expected a directory, or a URL such as https://s3.example.org/bucket"
        ))
    };
    // Other tools write remote paths as `host:/path` or `remote:bucket`. Do not mistake those for
    // local directories.
    let first = location.split('/').next().unwrap_or_default();
    if !first.contains(':') {
        ensure!(!location.is_empty() && first != "~", usage_error());
        return Ok(Arc::new(DirectoryTarget {
            disk: Arc::new(RealDisk),
            root: location.into(),
        }));
    }
    let (endpoint, path) = split_url(location).ok_or_else(usage_error)?;
    let Keys {
        bucket: name,
        mut prefix,
    } = Keys::parse(path).with_context(usage_error)?;
    if !prefix.is_empty() && !prefix.ends_with('/') {
        prefix.push('/');
    }
    let remote = other.backup_target(endpoint, key).await?;
    Ok(Arc::new(BucketTarget {
        remote,
        name,
        prefix,
    }))
}

/// Returns the directory in which `ls` and `get` cache encrypted records of targets, if the user
/// has a place for caches.
pub(super) fn cache_dir() -> Option<PathBuf> {
    let absolute = |name: &str| {
        variable(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let caches = absolute("XDG_CACHE_HOME").or_else(|| Some(absolute("HOME")?.join(".cache")))?;
    Some(caches.join("kvfs/backup-records"))
}

/// Gives the context a scratch directory, which is removed when the result is dropped.
pub(super) fn add_scratch_dir(context: &mut Context) -> Result<impl Sized + use<>> {
    add_scratch_dir_in(context, &std::env::temp_dir())
}

/// Does the same as [`add_scratch_dir`], with a directory in `parent`.
pub(crate) fn add_scratch_dir_in(
    context: &mut Context,
    parent: &Path,
) -> Result<impl Sized + use<>> {
    const PREFIX: &str = "kvfs-check-";
    const TABLES: &str = "kvfs-tables";
    let mut builder = tempfile::Builder::new();
    let made = builder
        .prefix(PREFIX)
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent);
    let scratch = made.context(
        "failed to create a temporary directory for the metadata; set TMPDIR to a writable \
         directory",
    )?;
    let lock = RealDisk.lock(scratch.path())?;
    context.scratch = scratch.path().join(TABLES);
    fs::create_dir(&context.scratch)?;

    // Remove the scratch directories that killed processes have left behind. Such a directory is no
    // longer locked.
    let owner = scratch.path().metadata()?.uid();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry
                .metadata()
                .is_ok_and(|found| found.is_dir() && found.uid() == owner)
            && entry.path().join(TABLES).is_dir()
            && RealDisk.lock(&entry.path()).is_ok()
        {
            fs::remove_dir_all(entry.path()).ok();
        }
    }
    // Remove the directory on a signal too, because it can contain the names of all objects.
    let path = scratch.path().to_owned();
    let on_signal = transfer::files::Unfinished::new(async move {
        platform::workers::blocking(|| fs::remove_dir_all(path)).ok();
    });
    Ok((scratch, lock, on_signal))
}

/// Formats a time so that `--at` parses it back to exactly the same value.
pub(crate) fn format_time(ms: u64) -> String {
    let seconds = domain::timestamp::rfc3339(ms);
    format!("{}.{:03}Z", &seconds[..19], ms % 1000)
}

/// Returns the restore point that `--at` names by its id or by a time, or else the newest point.
///
/// A date without a time selects the last point before that day, which surprises those who have
/// copied the date from a list of points. So it causes a note on standard error, and so does a time
/// that may be a shortened copy of the time of a later point.
pub(crate) fn select_point(repository: &Repository, at: Option<&str>) -> Result<FileName> {
    let selector = match at.map(|text| (text, text.parse())) {
        None => PointSelector::Newest,
        Some((_, Ok(id))) => PointSelector::Id(id),
        Some((text, Err(_))) => {
            let moment = Moment::parse(text, &format_time(SystemClock::new().wall_ms()));
            let moment = moment.context("--at takes a time, or an id such as p12-3fa9")?;
            let points = repository.points.iter();
            let points = points.map(|(name, point)| (point.time_ms, *name));
            let note = match moment.next_day_ms {
                Some(next_day_ms) => Some(day_note(text, moment.ms..next_day_ms, points)),
                None => shortened_time_note(text, moment.ms, points),
            };
            if let Some(note) = note {
                eprintln!("note: {note}");
            }
            PointSelector::Until(moment.ms)
        }
    };
    repository.select(&selector)
}

/// Explains what the date `text` selects, and names the restore points of that day. `points` has
/// the time of each point.
fn day_note(
    text: &str,
    day_ms: Range<u64>,
    points: impl Iterator<Item = (u64, FileName)>,
) -> String {
    let mut of_day = Vec::from_iter(points.filter(|(time_ms, _)| day_ms.contains(time_ms)));
    of_day.sort_unstable();
    let advice = match of_day[..] {
        [] => "That day has no restore point".into(),
        [only] => format!("For the point of that day, {}, pass its id", describe(only)),
        [first, .., last] => format!(
            "For a point of that day, pass its id: the first is {}, and the last is {}",
            describe(first),
            describe(last)
        ),
    };
    format!(
        "{text:?} means the start of that day, so it selects the last restore point before it. \
         {advice}"
    )
}

/// Names the first restore point within the minute or the second that begins at `start_ms`, if
/// there is one. The time `text` does not select it.
fn shortened_time_note(
    text: &str,
    start_ms: u64,
    points: impl Iterator<Item = (u64, FileName)>,
) -> Option<String> {
    let (unit, unit_ms) = [("minute", 60_000), ("second", 1000)]
        .into_iter()
        .find(|(_, unit_ms)| start_ms.is_multiple_of(*unit_ms))?;
    let within = points.filter(|(time_ms, _)| (start_ms..start_ms + unit_ms).contains(time_ms));
    let first = within.min().filter(|(time_ms, _)| *time_ms > start_ms)?;
    Some(format!(
        "{text:?} means the start of that {unit}, so it selects the last restore point before it. \
         For the point {}, pass its id",
        describe(first)
    ))
}

fn describe((time_ms, name): (u64, FileName)) -> String {
    format!("{} of {}", name.id(), format_time(time_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn note_about_a_shortened_time_names_the_point_that_it_misses() {
        let points = [(60_166, 1), (95_400, 2), (180_000, 3), (190_000, 4)]
            .map(|(time_ms, number)| (time_ms, FileName { number, random: 0 }));
        for (start_ms, expected) in [
            (60_000, Some(("that minute", " p1-"))),
            (95_000, Some(("that second", " p2-"))),
            (0, None),
            (94_000, None),
            (95_399, None),
            (120_000, None),
            (180_000, None),
        ] {
            let note = shortened_time_note("then", start_ms, points.into_iter());
            assert_eq!(note.is_some(), expected.is_some(), "{start_ms}: {note:?}");
            if let Some((note, (unit, id))) = note.zip(expected) {
                assert!(note.contains(unit) && note.contains(id), "{note}");
            }
        }
    }

    #[test]
    fn note_about_a_date_names_the_points_of_that_day() {
        let points = [(999, 1), (1000, 2), (1999, 3), (2000, 4)]
            .map(|(time_ms, number)| (time_ms, FileName { number, random: 0 }));
        for (day_ms, named) in [
            (1000..2000, vec![2, 3]),
            (2000..3000, vec![4]),
            (3000..4000, vec![]),
        ] {
            let note = day_note("today", day_ms, points.into_iter());
            let found = (1..=4).filter(|number| note.contains(&format!(" p{number}-")));
            assert_eq!(Vec::from_iter(found), named, "{note}");
            assert!(note.contains("the start of that day"), "{note}");
        }
    }
}
