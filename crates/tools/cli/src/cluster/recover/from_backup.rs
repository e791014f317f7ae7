//! `kvfs cluster recover --from`: opens a backup as the source of a restore. That is either a
//! *target*, the directory or bucket of `kvfs backup run`, or a file from `kvfs meta backup`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin_api::AdminError;
use admin_api::recovery::restore::RestoreOptions;
use anyhow::{Context as _, Result, bail};
use bootstrap::shell;
use bootstrap::text::variable;
use bootstrap::{RealDisk, Secret, SystemClock};
use clap::Args;
use offsite::{ChosenPoint, Context, FileName, Repository};
use platform::Clock;
use recovery::command::{self, Connection, Outcome, Report};
use recovery::{BackupFile, RestoreSource};

use super::secrets::Secrets;
use super::{connect, review};
use crate::backup::place::{self, add_scratch_dir_in, format_time, open_target};
use crate::errors::WrongUsage;
use crate::moment::Moment;
use crate::output::progress::Progress;
use crate::recovery::offline;
use crate::remotes::OtherStore;
use crate::session::Session;

/// Time to wait for the client file of a server that has just been started.
const CLIENT_FILE_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The flags that choose among the metadata on the disks, and so do not fit a restore.
const DISK_RECOVERY_FLAGS: [&str; 2] = ["entry", "history"];

// The flags of a restore from a backup.
#[derive(Args)]
pub(super) struct FromBackup {
    /// Restore this backup: a target, which is a directory or a URL such as
    /// https://s3.example.org/bucket/prefix, or a file from `kvfs meta backup`. A target needs no
    /// key file.
    #[allow(rustdoc::bare_urls, reason = "the comment is a help text")]
    #[arg(long, value_name = "TARGET|FILE", conflicts_with_all = DISK_RECOVERY_FLAGS)]
    pub from: Option<String>,
    /// Use the restore point with this id, or the last one until a time such as "2h ago". The
    /// default is the newest point.
    #[arg(
        long,
        value_name = "ID|TIME",
        requires = "from",
        conflicts_with_all = DISK_RECOVERY_FLAGS
    )]
    at: Option<String>,
    /// Let the restore replace an existing store, which gives up all changes after the restore
    /// point. --force does not imply this.
    #[arg(long, requires = "from", conflicts_with_all = DISK_RECOVERY_FLAGS)]
    rollback: bool,
    /// Read AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN, KVFS_CLUSTER_SECRET and
    /// KVFS_OLD_CLUSTER_SECRET from the NAME=VALUE lines of this file; `-` is standard input.
    #[arg(long, value_name = "FILE", requires = "from", conflicts_with_all = DISK_RECOVERY_FLAGS)]
    env_file: Option<PathBuf>,
    #[command(flatten)]
    other: OtherStore,
}

impl FromBackup {
    /// Restores `backup`. `options` has the flags that all sources share. If this restore was
    /// already complete, this also returns the command that repeats it on purpose.
    pub async fn run(
        &self,
        session: &mut Session<'_>,
        backup: &str,
        mut options: RestoreOptions,
    ) -> Result<(Report, Option<String>)> {
        options.at.clone_from(&self.at);
        options.rollback = self.rollback;
        let store = session.store;
        platform::retry::retry(
            || std::future::ready(connect(store)),
            |error, failures| {
                let is_before_timeout = failures.elapsed < CLIENT_FILE_TIMEOUT;
                if is_before_timeout {
                    Ok(POLL_INTERVAL)
                } else {
                    Err(error)
                }
            },
        )
        .await?;
        let secrets = Secrets::find(session, self.env_file.as_deref())?;
        let progress = Progress::of_text().delayed();

        if is_file(backup)? {
            let file = self.open_file(Path::new(backup)).await?;
            let report = restore(session, &file, &secrets.cluster, options, &progress).await?;
            let at = || distinct_time(file.written_ms(), self.at.as_deref());
            return Ok(self.with_new_rollback(report, backup, at));
        }

        // Decrypt only with the cluster secrets. With the key file from `kvfs backup add`, a wrong
        // secret of the servers would go unnoticed until they open the restored metadata.
        let keys = secrets.backup_keys();
        let opened = open_target(backup, &self.other, secrets.target_key).await?;
        let mut context = place::context(opened, keys, &progress);
        offline::set_private_umask();
        let _scratch = add_scratch_dir(&mut context, store.client_path().as_deref())?;
        let repository = Repository::open(context).await?;
        for problem in repository.problems() {
            progress.suspend(|| eprintln!("warning: {problem}"));
        }
        let select = || progress.suspend(|| place::select_point(&repository, self.at.as_deref()));
        let point = ChosenPoint {
            repository: &repository,
            select: &select,
        };
        let report = restore(session, &point, &secrets.cluster, options, &progress).await?;
        // If the point has expired, the operator has to choose another one.
        let at = || {
            select().map_or("ID".into(), |name| {
                distinct_at_value(name, self.at.as_deref())
            })
        };
        Ok(self.with_new_rollback(report, backup, at))
    }

    async fn open_file(&self, path: &Path) -> Result<BackupFile> {
        let progress = Progress::of_one(None);
        let opened = BackupFile::open(Arc::new(RealDisk), path, &progress).await;
        progress.end();
        let mut file = opened?;

        // The clock that has dated the file may have been ahead of this one.
        let now = format_time(SystemClock::new().wall_ms().max(file.written_ms() + 1000));
        let until = self.at.as_deref().map(|text| Moment::parse(text, &now));
        let until = until.transpose();
        let until = until.context("with a file, --at takes only a time, and is not needed")?;
        file.until_ms = until.map(|moment| moment.ms);
        Ok(file)
    }

    /// Adds the command that rolls the store back once more, if the report says that nothing was
    /// changed. `at` returns the value of `--at` for that command.
    fn with_new_rollback(
        &self,
        report: Report,
        backup: &str,
        at: impl FnOnce() -> String,
    ) -> (Report, Option<String>) {
        if report.outcome != Outcome::AlreadyRestored {
            return (report, None);
        }
        let mut command = format!(
            "kvfs cluster recover --from {} --at {}",
            shell::quote(backup),
            at()
        );
        if let Some(file) = &self.env_file {
            command += &format!(" --env-file {}", shell::quote(&file.to_string_lossy()));
        }
        (report, Some(command + " --rollback"))
    }
}

/// Returns whether `backup` names a file. Otherwise it is left to be opened as a target.
fn is_file(backup: &str) -> Result<bool> {
    let is_local_path = !backup.is_empty() && !backup.contains(':') && !backup.starts_with('~');
    match std::fs::metadata(backup) {
        Ok(found) if found.is_file() || found.is_dir() => Ok(found.is_file()),
        Ok(_) => bail!(WrongUsage(format!(
            "{backup:?} is a pipe or a device; copy the backup to a file first"
        ))),
        Err(error) if error.kind() == io::ErrorKind::NotFound && is_local_path => {
            bail!(AdminError::NotFound(format!(
                "there is no backup file or target {backup:?}; is it mounted?"
            )))
        }
        Err(_) => Ok(false),
    }
}

async fn restore(
    session: &mut Session<'_>,
    backup: &dyn RestoreSource,
    secret: &Secret,
    options: RestoreOptions,
    progress: &Progress,
) -> Result<Report> {
    let (store, is_dry_run) = (session.store, options.dry_run);
    let connection = Connection {
        connect: &|| connect(store),
        show_progress: &|step| progress.show(step),
    };
    let review = |planned: &Report| progress.suspend(|| review(session, planned, is_dry_run));
    let report = Box::pin(command::restore(
        connection, backup, secret, options, review,
    ))
    .await;
    progress.end();
    report
}

/// Does the same as [`distinct_at_value`], for a file that was written at `time_ms`.
fn distinct_time(time_ms: u64, used: Option<&str>) -> String {
    let time = format_time(time_ms);
    if used == Some(time.as_str()) {
        format_time(time_ms + 1)
    } else {
        time
    }
}

/// Returns a value of `--at` for a restore point that differs from the text `used`. The same text
/// would count as a repetition of the last restore.
fn distinct_at_value(point: FileName, used: Option<&str>) -> String {
    let id = point.id();
    if used == Some(id.as_str()) {
        point.to_string()
    } else {
        id
    }
}

/// Adds a scratch directory in TMPDIR or /tmp. A container can have neither, and then the data
/// directory of the server is used, in which its `client_file` is.
fn add_scratch_dir(
    context: &mut Context,
    client_file: Option<&Path>,
) -> Result<impl Sized + use<>> {
    add_scratch_dir_in(context, &std::env::temp_dir()).or_else(|error| {
        let data_dir = client_file.and_then(Path::parent);
        match data_dir.filter(|_| variable("TMPDIR").is_none()) {
            Some(data_dir) => add_scratch_dir_in(context, data_dir).map_err(|_| error),
            None => Err(error),
        }
    })
}

#[cfg(test)]
mod tests {
    use offsite::PointId;

    use super::*;

    #[test]
    fn new_rollback_never_repeats_the_text_of_the_last_one() {
        let point = FileName {
            number: 12,
            random: 0x3fa9 << 112,
        };
        let file = point.to_string();
        for used in [None, Some("2h ago"), Some("p12-3fa9"), Some(file.as_str())] {
            let text = distinct_at_value(point, used);
            assert_ne!(Some(text.as_str()), used);
            assert!(text.parse::<PointId>().is_ok(), "{text}");
        }
        let first = distinct_time(1000, None);
        assert_ne!(distinct_time(1000, Some(&first)), first);
    }
}
