//! `kvfs fsck`, which checks a stopped store, and `kvfs recover`, which saves its objects as files.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use api::NodeDirectory;
use bootstrap::RealDisk;
use clap::Args;
use domain::plural::{counted, counted_as};
use domain::timestamp;
use fsck::{Nodes, Records, RecordsReader, Report, Verdict};
use platform::Disk;
use recovery::{BackupSource, Backups};

use crate::errors::{Incomplete, WrongUsage};
use crate::objects::target::looks_remote;
use crate::output::human;
use crate::output::terminal::OneLine;
use crate::recovery::node_backups;
use crate::recovery::recovery_keys::{KeyOptions, RecoveryKeys};
use crate::session::Session;

/// A store that does not run.
#[derive(Args)]
struct StoppedStoreArgs {
    /// A backup of the metadata, from `kvfs meta backup` or the scheduled backups. By default, the
    /// command uses the newest backup on the disks, for which it may need KVFS_CLUSTER_SECRET, and
    /// free space for the metadata in TMPDIR.
    #[arg(long, value_name = "FILE")]
    meta: Option<PathBuf>,
    /// The directories `DISK/kvfs` of all disks. Their servers must not be running.
    #[arg(long = "node", value_name = "DIR", num_args = 1.., required = true)]
    nodes: Vec<PathBuf>,
}

/// Compare a backup of the metadata with the files of all disks.
///
/// Reads every file and changes nothing. Exit codes: 0 if all replicas and shards are good, 10 if
/// some are missing or objects are only at the source of a move, 11 if objects or the newest
/// changes in the backup cannot be read.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs fsck --meta backup.kvfs --node /mnt/d*/kvfs         for a stopped server
  kvfs fsck --node /d1/kvfs /d2/kvfs                       with the newest backup on these disks

Objects that were written after the backup appear as orphans (files without a record), and \
objects that were deleted since can appear as missing. For an exact result, stop all writes \
before the backup.")]
pub struct Fsck {
    #[command(flatten)]
    store: StoppedStoreArgs,
}

/// Write all readable objects of a stopped store as files.
///
/// Missing shards are computed. The directory gets BUCKET/KEY for each object,
/// _versions/ID/BUCKET/KEY for each old version, and `unnamed.txt` for keys that cannot be file
/// names. `kvfs cp -r` puts the result into a new store.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs recover --meta backup.kvfs --node /d1/kvfs /d2/kvfs --to saved
  kvfs recover --node /d1/kvfs /d2/kvfs --to saved         with the newest backup on these disks

Encrypted objects need their master key: KVFS_CLUSTER_SECRET or --master-key-file. Exit code 11 \
means that the export is incomplete. Either the listed objects are lost, lack their key or are \
only at the source of a move, or the newest metadata backup is incomplete, so that later objects \
are missing.")]
pub struct Recover {
    #[command(flatten)]
    store: StoppedStoreArgs,
    /// An empty directory for the files.
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    #[command(flatten)]
    keys: KeyOptions,
}

/// The opened files of a store. The directories of its nodes are locked.
struct OpenedStore {
    records: Records,
    nodes: Nodes,
    /// Whether the disks list a backup of later metadata changes that cannot be read, so that
    /// `records` lacks those changes.
    has_unreadable_changes: bool,
    _locks: Vec<Box<dyn Send + Sync>>,
}

impl StoppedStoreArgs {
    /// Opens the backup and the directories.
    async fn open(&self, session: &Session<'_>) -> Result<OpenedStore> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let (mut directories, mut locks) = (Vec::new(), Vec::new());
        for path in &self.nodes {
            let name = path.display().to_string();
            let lock = disk.lock(path);
            locks.push(lock.with_context(|| format!("{name} is in use: stop its node first"))?);
            directories.push((name, dn::directory::open(disk.clone(), path)?));
        }

        let (records, has_unreadable_changes) = self.records(session, &directories).await?;
        let mut nodes = Nodes::new();
        for (name, directory) in directories {
            let node = records.owner(&*directory, &name)?;
            if nodes.insert(node, directory).is_some() {
                anyhow::bail!("{name}: another directory belongs to the same node");
            }
        }
        Ok(OpenedStore {
            records,
            nodes,
            has_unreadable_changes,
            _locks: locks,
        })
    }

    /// Reads the metadata backup: the given file, or the newest one in the directories. Also
    /// returns whether the data nodes list later changes that it lacks.
    async fn records(
        &self,
        session: &Session<'_>,
        directories: &[(String, Box<dyn NodeDirectory>)],
    ) -> Result<(Records, bool)> {
        let keys = node_backups::keys(session)?;
        let mut has_unreadable_changes = false;
        let nodes = directories.iter();
        let nodes = nodes.map(|(name, open)| BackupSource::Directory(&**open, name.clone()));
        let backups = Backups::find(nodes.collect()).await?;
        let mut records = match &self.meta {
            Some(path) => {
                let file = File::open(path);
                let mut file = file.with_context(|| format!("opening {}", path.display()))?;
                Records::read(&mut file)?
            }
            None => {
                let scratch = tempfile::tempdir().context("making a temporary directory")?;
                let mut loaded_backup = node_backups::read(&backups, &keys, scratch.path()).await?;
                has_unreadable_changes = loaded_backup.has_unreadable_changes;
                for skip_reasons in loaded_backup
                    .skip_reasons
                    .iter()
                    .chain(&loaded_backup.node_errors)
                {
                    eprintln!("not used: {skip_reasons}");
                }
                let written = timestamp::rfc3339(loaded_backup.info.written_ms);
                eprintln!("using the backup of {written} in these directories");
                let mut backup = loaded_backup
                    .candidate
                    .backup(loaded_backup.info.written_ms)?;
                let mut records = RecordsReader::default();
                while let Some(block) = backup.next_block()? {
                    records.push(&block)?;
                }
                records.finish()?
            }
        };
        records.add_backups(backups.files(&keys).await);
        Ok((records, has_unreadable_changes))
    }
}

impl Fsck {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let store = self.store.open(session).await?;
        let mut report = fsck::check(&store.records, &store.nodes)?;
        if store.has_unreadable_changes {
            report.verdict = Verdict::Unreadable;
            let problem = "the newest backup is incomplete, so later objects were not checked";
            report.problems.insert(0, problem.into());
        }
        session.show(&report, |out, report| show(out, report))?;
        match report.verdict {
            Verdict::Complete => Ok(()),
            verdict => Err(Incomplete(verdict).into()),
        }
    }
}

fn show(out: &mut dyn Write, report: &Report) -> std::io::Result<()> {
    for problem in &report.problems {
        writeln!(out, "{problem}")?;
    }
    for object in &report.unreadable {
        writeln!(out, "cannot be read: {}", OneLine(object))?;
    }
    if !report.nodes_not_given.is_empty() {
        let nodes = report.nodes_not_given.join(", ");
        writeln!(out, "not checked, because no directory was given: {nodes}")?;
    }
    if report.remote_objects > 0 {
        let remote = counted_as(report.remote_objects, "version is", "versions are");
        writeln!(out, "not checked: {remote} only at the source of a move")?;
    }
    let verdict = match report.verdict {
        Verdict::Complete => "complete",
        Verdict::Moving => "moving",
        Verdict::Reduced => "reduced",
        Verdict::Unreadable => "unreadable",
    };
    writeln!(
        out,
        "{verdict:<10} {} of {} and {} {} good; {} missing, {} damaged, {} \
        unrecorded, {} false records, {} wrong counts",
        counted(report.good_files, "file"),
        counted(report.chunks, "chunk"),
        counted(report.stripes, "stripe"),
        if report.good_files == 1 { "is" } else { "are" },
        report.missing,
        report.damaged_files,
        report.orphan_files,
        report.false_records,
        report.wrong_counts
    )
}

impl Recover {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        if looks_remote(&self.to.to_string_lossy()) {
            let usage = "--to takes a local directory; if that is its name, begin it with ./";
            return Err(WrongUsage(usage.into()).into());
        }
        let given = self.keys.read(session).await?;
        let store = self.store.open(session).await?;
        let keys = RecoveryKeys::open(given, &store.records.config);
        let recovered = fsck::recover(
            &store.records,
            &store.nodes,
            &|envelope| keys.parent(envelope),
            &self.to,
            bootstrap::os::sync_all,
        )?;
        session.show(&recovered, |out, recovered| {
            for object in &recovered.without_key {
                writeln!(out, "locked: {}", OneLine(object))?;
            }
            for object in &recovered.unreadable {
                writeln!(out, "lost: {}", OneLine(object))?;
            }
            for object in &recovered.remote {
                writeln!(out, "only at the source of a move: {}", OneLine(object))?;
            }
            let (objects, bytes) = (recovered.objects, human(recovered.bytes));
            writeln!(
                out,
                "saved {}, {bytes}, in {}",
                counted(objects, "object"),
                self.to.display()
            )?;
            if recovered.old_versions > 0 {
                let old = counted(recovered.old_versions, "old version");
                writeln!(out, "that size includes {old}, in _versions")?;
            }
            if recovered.numbered_files > 0 {
                let unnamed = counted_as(recovered.numbered_files, "object has", "objects have");
                writeln!(
                    out,
                    "{unnamed} a key that cannot be a file name; see unnamed.txt"
                )?;
            }
            Ok(())
        })?;
        if recovered.unreadable.is_empty()
            && recovered.without_key.is_empty()
            && recovered.remote.is_empty()
            && !store.has_unreadable_changes
        {
            Ok(())
        } else {
            Err(Incomplete(Verdict::Unreadable).into())
        }
    }
}
