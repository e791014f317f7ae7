//! `kvfs meta`: the metadata of a running cluster, and backups.

use std::io::{self, Write};
use std::path::PathBuf;

use admin_api::endpoints::{BACKUP_HISTORY, HOLD, META_INFO, STATE_HASH};
use admin_api::recovery::meta_admin::{BackupHistory, InventoryReport, NodeBackups};
use admin_api::status::MetaInfo;
use anyhow::Result;
use clap::Subcommand;
use client::backups::StoreClient;
use domain::plural::{counted, counted_as};
use recovery::command::hold::{self, Releaser};

use crate::objects::stat::bytes;
use crate::output::human;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::recovery::offline;
use crate::recovery::restore::MetaRestore;
use crate::session::Session;

/// Metadata: back up, verify, restore, count.
#[derive(Subcommand)]
pub enum Meta {
    /// Show the number of rows in the metadata.
    Info,
    /// Write all metadata of the running cluster to a file and verify it.
    ///
    /// The file contains the encrypted secrets of the URL keys. Protect it like a secret.
    #[command(visible_alias = "snapshot")]
    Backup {
        /// The file to write. Default: kvfs-meta-snapshot-TIME.kvfs in the current directory.
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
        /// Encrypt the backup with the first key in this file, which can be the master key file.
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
    },
    /// Decrypt and verify a backup, so that other commands can read it. Needs no cluster.
    Decrypt {
        /// The encrypted backup.
        file: PathBuf,
        /// A file with the key that encrypted it.
        #[arg(long, value_name = "FILE")]
        key_file: PathBuf,
        /// The file for the plain backup.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// Verify a backup and show its contents. Needs no cluster.
    Verify {
        /// The backup.
        file: PathBuf,
    },
    /// Show the hash of the running cluster's state or of a backup. Equal hashes mean equal
    /// metadata.
    Hash {
        /// A backup.
        file: Option<PathBuf>,
    },
    /// Show the scheduled backups.
    History,
    /// Apply a metadata change log to empty tables or to a backup, and show the resulting hash.
    Replay {
        /// The metadata change log, which a server writes with `--wal-path`.
        file: PathBuf,
        /// A backup to start with. Entries that it contains already are skipped.
        #[arg(long, value_name = "BACKUP")]
        from: Option<PathBuf>,
    },
    /// End the hold that keeps kvfs from deleting data on the disks after a restore.
    ///
    /// The command first compares the metadata with all disks. If chunks are lost or disks do not
    /// respond, it lists them, and the hold stays. Once the hold ends, orphans (files that the
    /// metadata does not know) are deleted permanently.
    ReleaseHold {
        /// End the hold even if chunks are missing or could not be checked. The listed objects stay
        /// unreadable, and orphans are deleted.
        #[arg(long)]
        force: bool,
    },
    Restore(MetaRestore),
}

impl Meta {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        match self {
            Meta::Info => info(session).await,
            Meta::Backup { out, key_file } => {
                offline::backup(session, out, key_file.as_deref()).await
            }
            Meta::Decrypt {
                file,
                key_file,
                out,
            } => offline::decrypt(session, &file, &key_file, &out).await,
            Meta::Verify { file } => offline::verify(session, &file),
            Meta::Hash { file: Some(file) } => offline::hash(session, &file),
            Meta::Hash { file: None } => hash(session).await,
            Meta::History => history(session).await,
            Meta::Replay { file, from } => offline::replay(session, &file, from.as_deref()),
            Meta::ReleaseHold { force } => release_hold(session, force).await,
            Meta::Restore(restore) => restore.run(session).await,
        }
    }
}

/// Shows the number of rows in each metadata table.
async fn info(session: &mut Session<'_>) -> Result<()> {
    let admin = session.admin()?;
    let info = admin.fetch(&META_INFO).await?.info;
    session.show(&info, |out, info: &MetaInfo| {
        let rows = [
            ("buckets", info.buckets),
            ("objects", info.objects),
            ("chunks", info.chunks),
            ("stripes", info.stripes),
            ("nodes", info.nodes),
            ("url keys", info.url_keys),
            ("leases", info.leases),
        ];
        rows.iter()
            .try_for_each(|(name, count)| writeln!(out, "{name:<10} {count}"))?;
        writeln!(out, "{:<10} {}", "file", human(info.file_bytes))?;
        bytes(out, info)
    })
}

/// Shows the scheduled backups of the coordinator that responds.
async fn history(session: &mut Session<'_>) -> Result<()> {
    let admin = session.admin()?;
    let history = admin.fetch(&BACKUP_HISTORY).await?;
    session.show(&history, |out, history| {
        if history.enabled {
            show_directory(out, history)?;
        } else {
            writeln!(
                out,
                "no backups to a directory are scheduled: to get them, set KVFS_SNAPSHOT_DIR, and \
                 restart the server"
            )?;
        }
        match &history.on_nodes {
            Some(on_nodes) => show_on_nodes(out, on_nodes),
            None => writeln!(
                out,
                "no backups to the data nodes are scheduled: to get them, set KVFS_NODE_BACKUPS \
                 to an interval such as 5m, and restart the server"
            ),
        }
    })
}

/// Shows the backups to a directory.
fn show_directory(out: &mut dyn Write, history: &BackupHistory) -> io::Result<()> {
    let or_never = |text: &Option<String>| text.clone().unwrap_or_else(|| "never".into());
    writeln!(
        out,
        "directory  {}",
        history.dir.as_deref().unwrap_or_default()
    )?;
    let every = history.interval.as_deref().unwrap_or_default();
    let keep = history.keep.unwrap_or_default();
    writeln!(out, "schedule   every {every}, keeping {keep}")?;
    writeln!(out, "last run   {}", or_never(&history.last_run))?;
    writeln!(
        out,
        "since start {}, {} failed",
        counted(history.total_runs, "run"),
        history.total_errors
    )?;

    if let Some(error) = &history.last_err {
        writeln!(out, "the last run failed: {error}")?;
    }
    history.history.iter().try_for_each(|file| {
        writeln!(
            out,
            "{}  {:>10}  {}",
            file.mod_time,
            human(file.size_bytes),
            file.name
        )
    })
}

/// Shows the backups on the data nodes.
fn show_on_nodes(out: &mut dyn Write, on_nodes: &NodeBackups) -> io::Result<()> {
    match &on_nodes.interval {
        Some(every) => writeln!(
            out,
            "data nodes in full at most every {every}, keeping the newest two"
        )?,
        None => writeln!(out, "data nodes switched off")?,
    }
    if let Some(time) = &on_nodes.log_time {
        writeln!(out, "with the log, a restore has all changes until {time}")?;
    }
    if let Some(error) = &on_nodes.last_err {
        writeln!(out, "the last backup to the data nodes failed: {error}")?;
    }
    on_nodes.history.iter().try_for_each(|backup| {
        let (size, index) = (human(backup.size_bytes), backup.index);
        let place = match backup.nodes {
            0 => "not complete yet".into(),
            nodes => format!("on {nodes} nodes"),
        };
        writeln!(out, "{}  {size:>10}  entry {index}, {place}", backup.time)
    })
}

/// Shows the hash of the metadata state.
async fn hash(session: &mut Session<'_>) -> Result<()> {
    let admin = session.admin()?;
    let hash = admin.fetch(&STATE_HASH).await?;
    session.show(&hash, |out, hash| {
        writeln!(out, "{}  entry {}", hash.hash, hash.index)
    })
}

/// Compares all metadata records with the nodes, shows the result, and allows deletes again if no
/// chunk is missing or `force` is set.
async fn release_hold(session: &mut Session<'_>, force: bool) -> Result<()> {
    let store = StoreClient(session.admin()?);
    let before = store.0.fetch(&HOLD).await?;
    if before.hold.is_none() {
        return session.show(&before, |out, _| {
            writeln!(out, "deletes are not on hold; nothing to do")
        });
    }

    let progress = Progress::of_text().delayed();
    let show_progress = |text: &str| progress.show(text);
    let accepted = hold::Accepted::by_force(force);
    let compared = async {
        hold::wait_for_sources(&store, accepted, &show_progress).await?;
        hold::compare_disks(&store, &show_progress).await
    };
    let compared = compared.await;
    progress.end();
    let mut inventory = compared?;

    let released = hold::release(&store.0, Releaser::Operator, &inventory, accepted).await;
    if let Ok(after) = &released {
        inventory = after.clone();
    }
    session.show(&inventory, show_inventory)?;
    released?;
    Ok(())
}

fn show_inventory(out: &mut dyn Write, inventory: &InventoryReport) -> io::Result<()> {
    writeln!(
        out,
        "compared   {} chunk records with all disks",
        inventory.chunks_done
    )?;
    writeln!(
        out,
        "missing    {}; {} no copy at all",
        counted_as(inventory.copies_missing, "copy", "copies"),
        counted_as(inventory.chunks_lost, "chunk has", "chunks have")
    )?;
    writeln!(
        out,
        "unknown    {} that the metadata does not know",
        counted_as(inventory.copies_unknown, "copy", "copies")
    )?;

    if inventory.chunks_unseen > 0 {
        writeln!(
            out,
            "unchecked  {} whose disks did not respond",
            counted(inventory.chunks_unseen, "chunk")
        )?;
    }

    if inventory.remote_lost + inventory.remote_unchecked > 0 {
        writeln!(
            out,
            "moving     the source lacks {}, and has not confirmed {}",
            counted(inventory.remote_lost, "object"),
            counted(inventory.remote_unchecked, "other object")
        )?;
    }

    inventory
        .silent_nodes
        .iter()
        .try_for_each(|node| writeln!(out, "no response {node}"))?;

    if inventory.objects_hurt > 0 {
        writeln!(
            out,
            "{} chunks:",
            counted_as(inventory.objects_hurt, "object lacks", "objects lack")
        )?;
        let line = |hurt: &admin_api::recovery::meta_admin::DamagedObject| {
            format!(
                "{}  {} missing, {}",
                OneLine(&hurt.name),
                hurt.chunks_missing,
                hurt.chunk
            )
        };
        inventory
            .hurt
            .iter()
            .try_for_each(|hurt| writeln!(out, "  {}", line(hurt)))?;
        let more = inventory
            .objects_hurt
            .saturating_sub(inventory.hurt.len() as u64);
        if more > 0 {
            writeln!(out, "  and {more} more")?;
        }
    }

    match &inventory.hold {
        None => writeln!(out, "deletes are allowed again"),
        Some(reason) => writeln!(out, "deletes are still ON HOLD: {reason}"),
    }
}
