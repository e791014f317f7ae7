//! `kvfs meta restore`: writes a metadata backup into the directory of a stopped coordinator.

use std::cmp::Ordering;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use api::NodeDirectory;
use bootstrap::{RealDisk, SystemClock, durations};
use clap::Args;
use domain::backup::BackupRef;
use domain::timestamp;
use futures_util::future::join_all;
use platform::{Clock, Disk};
use recovery::stopped::{Installed, StoppedHost};
use recovery::{BackupSource, Backups, LoadedBackup};
use serde_json::{Value, json};

use crate::errors::{ChangesDropped, WrongUsage};
use crate::output::human;
use crate::output::progress::Progress;
use crate::recovery::offline::{host_port, set_private_umask};
use crate::recovery::{node_backups, stopped};
use crate::remotes::OtherStore;
use crate::session::Session;

/// Restore a backup into a directory of metadata. Its server must not be running.
///
/// Buckets and objects are as they were when the backup was made. Later changes are lost.
/// No chunk is deleted until `kvfs meta release-hold` has checked all copies. Data nodes stay
/// as they are. Stop all old coordinators: the nodes refuse them. For a running `kvfs server`, use
/// `kvfs cluster recover --from FILE --rollback` instead.
///
/// With --from-nodes, the backup comes from the data nodes, where the coordinator sends its changes
/// every ten seconds. This needs no other file. Set KVFS_CLUSTER_SECRET as in all processes of the
/// cluster, and KVFS_OLD_CLUSTER_SECRET if it has just changed. The exit code is 10 if the newest
/// changes cannot be read. For `kvfs server`, use `kvfs cluster recover`.
///
/// If --from names the target of `kvfs backup run`, the command restores that store for the
/// separate roles. Set KVFS_CLUSTER_SECRET. Then start the roles with empty data nodes, and run
/// `kvfs backup fill` and `kvfs cluster resume`. For `kvfs server`, use `kvfs cluster recover
/// --from`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs meta restore --from backup.kvfs --data-dir coord-data
  kvfs meta restore --from backup.kvfs --data-dir kvfs-data/meta --force    for a server; the old \
files are kept beside
  kvfs meta restore --from /mnt/backup --at p12 --data-dir coord-data
  kvfs meta restore --from-nodes dn1:8080 dn2:8080 dn3:8080 --data-dir coord-data
  kvfs meta restore --from-nodes /d1/kvfs /d2/kvfs --data-dir coord-data  for nodes that do not \
run")]
pub struct MetaRestore {
    /// The backup: a file, or the directory or URL of a backup target.
    #[arg(
        long,
        value_name = "FILE|TARGET",
        required_unless_present = "from_nodes",
        conflicts_with = "from_nodes"
    )]
    pub(crate) from: Option<PathBuf>,
    /// Use the restore point of the target with this id, or the last one until a time such as "2h
    /// ago". The default is the newest point.
    #[arg(long, value_name = "ID|TIME", conflicts_with = "from_nodes")]
    pub(crate) at: Option<String>,
    /// Restore the newest complete backup on these data nodes. Give the address of each running
    /// node, or the directory of each stopped node. Name all nodes that are left.
    #[arg(long, value_name = "HOST:PORT|DIR", num_args = 1.., value_delimiter = ',')]
    from_nodes: Vec<String>,
    /// Use the backup of this log entry, instead of the newest one on the nodes.
    #[arg(long, value_name = "NUMBER", conflicts_with = "from")]
    entry: Option<u64>,
    /// The coordinator's directory. For `kvfs server` it is kvfs-data/meta.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    /// Address of this coordinator (COORD_SELF_URL), if others are to join it with `kvfs coord
    /// members add`.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) self_url: Option<String>,
    /// Restore into a directory that is not empty, and move its files to a subdirectory. Also
    /// accept a restore point that lacks some objects.
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) other: OtherStore,
}

/// Timeout for asking a data node whether it has a newer backup, after a restore from a file.
const NODE_QUERY_TIMEOUT: Duration = Duration::from_secs(3);

impl MetaRestore {
    /// Returns whether `--from` names a backup target instead of a file.
    pub(crate) fn has_target(&self) -> bool {
        let is_target = |from: &Path| from.is_dir() || from.to_string_lossy().contains("://");
        self.from.as_deref().is_some_and(is_target)
    }

    /// Fails if `--data-dir` names the directory that contains the directory of the metadata.
    pub(crate) fn ensure_directory_of_metadata(&self) -> Result<()> {
        let dir = &self.data_dir;
        if dir.join("secrets").exists() {
            bail!(
                "{} is the directory of a `kvfs up` or `kvfs server`; its metadata is in {}",
                dir.display(),
                dir.join("meta").display()
            );
        }
        Ok(())
    }

    /// Returns the host that writes into `--data-dir`.
    pub(crate) fn host(&self, session: &Session<'_>, progress: &Progress) -> Result<StoppedHost> {
        let own_address = self.self_url.as_deref().map(host_port);
        Ok(StoppedHost {
            sealer: stopped::all_secrets(session, &self.data_dir)?,
            force: self.force,
            ..stopped::host(&self.data_dir, own_address, progress)
        })
    }

    /// Runs the command, for a file or for the backups on the data nodes.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        self.ensure_directory_of_metadata()?;
        let why = "--at needs a backup target, but --from names neither a directory nor a URL";
        ensure!(self.at.is_none(), WrongUsage(why.into()));

        set_private_umask();
        let progress = Progress::of_text().delayed();
        let host = self.host(session, &progress)?;
        let Some(from) = &self.from else {
            return self.restore_from_nodes(session, &host, &progress).await;
        };
        let result = host.restore_file(from.clone()).await;
        progress.end();
        let result = result?;
        let other_backups = self.later_backups(session, &result).await;
        let value = json!({ "from": from, "other_backups": last_indexes(&other_backups) });
        session.show(&self.describe(&result, value), |out, _| {
            self.show(out, &result)?;
            show_other_backups(out, &other_backups, &result)
        })
    }

    /// Returns the backups on the data nodes that are newer than the restored one. Nodes that do
    /// not respond are left out. A backup that is overlooked this way is not lost, because a
    /// restored store deletes nothing until `kvfs meta release-hold`.
    async fn later_backups(&self, session: &Session<'_>, result: &Installed) -> Vec<BackupRef> {
        // In the directory of `kvfs up`, the data nodes are next to the metadata.
        let local_nodes = std::fs::read_dir(self.data_dir.join("../nodes"));
        let open = |path: PathBuf| dn::directory::open(Arc::new(RealDisk), &path).ok();
        let local_nodes = local_nodes.into_iter().flatten().flatten();
        let directories: Vec<_> = local_nodes.filter_map(|entry| open(entry.path())).collect();
        let stopped = directories
            .iter()
            .map(|directory| BackupSource::Directory(&**directory, String::new()));
        let running = result.nodes.iter().filter(|addr| addr.contains(':'));
        let running = running.filter_map(|addr| running_node(session, addr).ok());

        let queries = stopped.chain(running);
        let queries =
            queries.map(|node| tokio::time::timeout(NODE_QUERY_TIMEOUT, Backups::find(vec![node])));
        let found: Vec<_> = join_all(queries)
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect();
        let header = &result.restored.summary.header;
        let is_later = |backup: &&BackupRef| {
            backup.cluster_id == header.cluster_id
                && backup.state_after_replay().position() > (header.generation, header.index())
        };
        let all = found.iter().flat_map(Backups::list);
        let mut later: Vec<_> = all.filter(is_later).cloned().collect();
        later.sort_by_key(|backup| std::cmp::Reverse(backup.state_after_replay().position()));
        later.dedup_by_key(|backup| backup.state_after_replay().position());
        later
    }

    async fn restore_from_nodes(
        &self,
        session: &mut Session<'_>,
        host: &StoppedHost,
        progress: &Progress,
    ) -> Result<()> {
        let now_ms = SystemClock::new().wall_ms();
        let dir = &self.data_dir;
        std::fs::create_dir_all(dir).with_context(|| format!("making {}", dir.display()))?;
        let directories = self.directories()?;
        let (loaded_backup, other_backups) = self.fetch(session, &directories).await?;
        let result = host
            .recover_from_disks(loaded_backup.candidate, &loaded_backup.info, &other_backups)
            .await;
        progress.end();
        let result = result?;

        let (info, unasked_node_count) = (
            &loaded_backup.info,
            result
                .nodes
                .len()
                .saturating_sub(loaded_backup.responding_node_count),
        );
        let age = Duration::from_millis(now_ms.saturating_sub(info.written_ms));
        let value = json!({
            "from_nodes": loaded_backup.nodes, "age_seconds": age.as_secs(), "entry": info.index,
            "skipped": loaded_backup.skip_reasons, "lost_keys": result.removed_keys,
            "other_backups": last_indexes(&other_backups),
            "silent_nodes": loaded_backup.node_errors,
            "nodes_not_asked": unasked_node_count,
        });
        let value = self.describe(&result, value);
        session.show(&value, |out, _| {
            for skip_reasons in &loaded_backup.skip_reasons {
                writeln!(out, "not used: {skip_reasons}")?;
            }
            for silent in &loaded_backup.node_errors {
                writeln!(out, "no response: {silent}")?;
            }
            if unasked_node_count > 0 {
                writeln!(
                    out,
                    "warning: {unasked_node_count} of the {} data nodes were not asked, or have \
                    not responded. They may have a later backup: if they still exist, restore \
                    again with all of them and --force",
                    result.nodes.len()
                )?;
            }
            let age = if info.written_ms > now_ms {
                "of unknown age, because its time is ahead of this clock".to_string()
            } else {
                format!(
                    "{} old",
                    durations::show(Duration::from_secs(age.as_secs()))
                )
            };
            let which = self.entry.map_or("newest", |_| "chosen");
            let (nodes, size) = (loaded_backup.nodes, human(info.bytes));
            writeln!(
                out,
                "the {which} backup on the nodes is {age}; {nodes} nodes know it, and it has \
                {size}"
            )?;
            self.show(out, &result)?;
            show_lost_keys(out, &result.removed_keys)?;
            show_other_backups(out, &other_backups, &result)
        })?;
        if loaded_backup.has_unreadable_changes {
            return Err(ChangesDropped.into());
        }
        Ok(())
    }

    /// Opens the arguments of `--from-nodes` that name directories instead of addresses.
    fn directories(&self) -> Result<Vec<(Box<dyn NodeDirectory>, String)>> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let paths = self.from_nodes.iter();
        let paths = paths.filter(|name| Path::new(name).is_dir());
        let open = |path: &String| {
            let directory = dn::directory::open(disk.clone(), Path::new(path))?;
            Ok((directory, path.clone()))
        };
        paths.map(open).collect()
    }

    /// Reads the newest or the chosen backup from the nodes. Also returns the other backups that
    /// may contain further changes: the later ones, and those of other generations (each restore
    /// starts a new generation).
    async fn fetch(
        &self,
        session: &Session<'_>,
        directories: &[(Box<dyn NodeDirectory>, String)],
    ) -> Result<(LoadedBackup, Vec<BackupRef>)> {
        let stopped = directories.iter();
        let stopped = stopped.map(|(open, path)| BackupSource::Directory(&**open, path.clone()));
        let mut nodes: Vec<_> = stopped.collect();
        for name in &self.from_nodes {
            if !Path::new(name).is_dir() {
                nodes.push(running_node(session, name)?);
            }
        }
        let keys = node_backups::keys(session)?;
        let mut backups = Backups::find(nodes).await?;
        let mut other_backups: Vec<_> = backups.list().cloned().collect();
        if let Some(entry) = self.entry {
            backups.select_entry(entry)?;
        }
        let loaded_backup = node_backups::read(&backups, &keys, &self.data_dir).await?;
        let (generation, index) = loaded_backup.info.position();
        // Do not offer a later backup that is known to be unreadable. Without `--entry`, all later
        // backups were tried and have failed. With it, only the chosen one was tried.
        let is_untried = |end| end > index && self.entry.is_some_and(|entry| entry != end);
        other_backups.retain(|backup| {
            backup.info.generation != generation || is_untried(backup.state_after_replay().index)
        });
        other_backups.dedup_by_key(|backup| backup.state_after_replay().position());
        Ok((loaded_backup, other_backups))
    }

    /// Returns the result for programs, together with the fields in `extra_fields`.
    fn describe(&self, result: &Installed, extra_fields: Value) -> Value {
        let restored = &result.restored;
        let (header, cluster) = (&restored.summary.header, &restored.new_generation.cluster);
        let mut value = json!({
            "data_dir": self.data_dir,
            "written": timestamp::rfc3339(header.written_ms),
            "kept": restored.old_files_dir,
            "cluster_id": format!("{:032x}", cluster.cluster_id),
            "generation": cluster.generation,
            "index": restored.index,
            "leases_ended": restored.new_generation.leases,
            "uploads_ended": restored.new_generation.bodies,
            "hold_deletes": cluster.hold_deletes.as_ref().map(ToString::to_string),
            "disabled_keys": result.disabled_keys,
        });
        if let (Value::Object(value), Value::Object(extra_fields)) = (&mut value, extra_fields) {
            value.extend(extra_fields);
        }
        value
    }

    fn show(&self, out: &mut dyn Write, result: &Installed) -> io::Result<()> {
        let restored = &result.restored;
        let written = timestamp::rfc3339(restored.summary.header.written_ms);
        writeln!(
            out,
            "{} holds the metadata as of {written}, as generation {}",
            self.data_dir.display(),
            restored.new_generation.cluster.generation
        )?;
        writeln!(out, "changes after that time are lost")?;
        super::show_revocations(out, result.disabled_keys.as_deref())?;
        if let Some(kept) = &restored.old_files_dir {
            writeln!(out, "the former metadata was moved to {}", kept.display())?;
        }
        let start = if self.data_dir.join("../server.toml").exists() {
            "start only this server. When `kvfs status` responds, start the other servers"
        } else {
            "start the coordinator on it"
        };
        let command = stopped::release_command(restored);
        writeln!(out, "next: {start}, then run `{command}`")?;
        writeln!(
            out,
            "no chunk is deleted from any disk until that command has finished"
        )
    }
}

fn show_lost_keys(out: &mut dyn Write, lost: &[String]) -> io::Result<()> {
    if lost.is_empty() {
        return Ok(());
    }
    writeln!(
        out,
        "removed the keys {}: they were encrypted with cluster.key, which is lost with the \
        coordinator",
        lost.join(", ")
    )?;
    writeln!(
        out,
        "the coordinator generates cluster.key at its start, and registers EDGE_URLKEY_SECRET as \
        the first URL key again"
    )
}

/// Returns the index of the last log entry in each of these backups.
fn last_indexes(backups: &[BackupRef]) -> Vec<u64> {
    backups
        .iter()
        .map(|backup| backup.state_after_replay().index)
        .collect()
}

fn show_other_backups(
    out: &mut dyn Write,
    other_backups: &[BackupRef],
    result: &Installed,
) -> io::Result<()> {
    if other_backups.is_empty() {
        return Ok(());
    }
    writeln!(
        out,
        "the data nodes have other backups; to use one, restore again with --from-nodes, --entry \
        and --force:"
    )?;
    let restored = result.restored.summary.header.generation;
    for backup in other_backups {
        let relation = match backup.info.generation.cmp(&restored) {
            Ordering::Equal => "a later backup of this metadata",
            Ordering::Less => {
                "from before an earlier restore: it may have changes which that restore left out"
            }
            Ordering::Greater => {
                "from after another restore: it may lack changes that the restored backup has"
            }
        };
        let entry = backup.state_after_replay().index;
        writeln!(
            out,
            "  {}, {relation} (--entry {entry})",
            recovery::describe_backup(backup)
        )?;
    }
    Ok(())
}

/// Returns the running node at `address`.
fn running_node(session: &Session<'_>, address: &str) -> Result<BackupSource<'static>> {
    Ok(BackupSource::Running {
        store: Arc::new(session.data_node(address)?),
        address: address.into(),
        name: address.into(),
    })
}
