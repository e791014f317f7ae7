//! `kvfs migrate`: converts directories and backups from the on-disk format of the first release
//! (format 1) to the current one.
//!
//! The command has two phases. The first locks everything under the path, and prepares and verifies
//! new files next to the old ones. If it fails anywhere, the store is unchanged. The second phase
//! only renames files. After a crash in either phase, the same command completes the work.
//!
//! The end-to-end tests `formats::migrate` cover it.

mod backup;
mod coordinator;
mod files;
mod node;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use consensus::migration::{Converted, Step};
use serde::Serialize;

use crate::recovery::offline::set_private_umask;
use crate::session::Session;

/// Interval between lines about the progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// Convert a directory or a backup that the first release wrote (format 1).
///
/// Stop the store first. The command can be interrupted and repeated, and keeps the old metadata.
/// It does not read or write chunks. Anything that has the current format is left as it is.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs migrate kvfs-data          the directory of `kvfs up`
  kvfs migrate /var/lib/coord     a coordinator; in a group, convert each member
  kvfs migrate /disk1/dn          a data node
  kvfs migrate backup.kvfs        a backup of the metadata")]
pub struct Migrate {
    /// The directory of `kvfs up`, of a coordinator or of a data node, or a backup.
    path: PathBuf,
}

/// The kinds of directories and files that can be converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Coordinator,
    Node,
    Backup,
}

/// A part of a store (a coordinator, a data node or a backup) that is locked, and whose converted
/// files are ready to replace the old ones.
trait Prepared {
    /// Replaces the old files.
    fn commit(self: Box<Self>) -> Result<Outcome>;
}

/// What has happened to a part.
#[derive(Default, Serialize)]
struct Outcome {
    /// `false` if the part already had the current format.
    converted: bool,
    /// The path at which the old files are kept.
    kept: Option<PathBuf>,
    /// A summary of the converted metadata. `None` unless this run has read the metadata.
    contents: Option<Converted>,
}

#[derive(Serialize)]
struct Part {
    path: PathBuf,
    kind: Kind,
    #[serde(flatten)]
    outcome: Outcome,
}

#[derive(Serialize)]
struct Report {
    parts: Vec<Part>,
}

impl Migrate {
    /// Runs the command.
    pub fn run(self, session: &mut Session<'_>) -> Result<()> {
        set_private_umask();
        let mut prepared = Vec::new();
        for (kind, path) in parts(&self.path)? {
            let part = prepare(kind, &path);
            let part = part.with_context(|| format!("cannot convert {}", path.display()))?;
            prepared.push((kind, path, part));
        }

        let mut report = Report { parts: Vec::new() };
        for (kind, path, part) in prepared {
            let outcome = part.commit().with_context(|| {
                format!(
                    "{} is partly converted: run this command again",
                    path.display()
                )
            })?;
            report.parts.push(Part {
                path,
                kind,
                outcome,
            });
        }
        session.show(&report, |out, report| show(out, report))
    }
}

/// Returns the parts at `path`, in the order of their conversion.
fn parts(path: &Path) -> Result<Vec<(Kind, PathBuf)>> {
    let found = std::fs::metadata(path).with_context(|| format!("opening {}", path.display()))?;
    if found.is_file() {
        // Convert the target of a symbolic link. Otherwise the rename would replace the link
        // itself.
        let file = if path.is_symlink() {
            path.canonicalize()?
        } else {
            path.into()
        };
        return Ok(vec![(Kind::Backup, file)]);
    }

    let candidates = [path.to_path_buf(), path.join("meta")];
    let coordinators = candidates.into_iter().filter(|dir| coordinator::is_in(dir));
    let nodes = [vec![path.to_path_buf()], nodes_of(path)?].concat();
    let nodes = nodes.into_iter().filter(|dir| node::is_in(dir));
    let parts: Vec<_> = coordinators
        .map(|dir| (Kind::Coordinator, dir))
        .chain(nodes.map(|dir| (Kind::Node, dir)))
        .collect();
    if parts.is_empty() {
        bail!(
            "{} has nothing to convert: expected a backup file, or the directory of `kvfs up` \
            (with meta/ and nodes/), of a coordinator (with tables.redb) or of a data node (with \
            stamp)",
            path.display()
        );
    }
    Ok(parts)
}

/// Returns the directories of the data nodes of `kvfs up`.
fn nodes_of(store: &Path) -> Result<Vec<PathBuf>> {
    let nodes = store.join("nodes");
    if !nodes.is_dir() {
        return Ok(Vec::new());
    }
    let entries = std::fs::read_dir(&nodes).with_context(|| format!("listing {}", nodes.display()));
    let paths = entries?.map(|entry| Ok(entry?.path()));
    let mut paths: Vec<_> = paths.collect::<Result<_>>()?;
    paths.sort();
    Ok(paths)
}

fn prepare(kind: Kind, path: &Path) -> Result<Box<dyn Prepared>> {
    let mut shown = Instant::now();
    let mut progress = |Step { doing, rows }| {
        if shown.elapsed() >= PROGRESS_EVERY {
            eprintln!("{}: {doing}, {rows} rows read", path.display());
            shown = Instant::now();
        }
    };
    Ok(match kind {
        Kind::Coordinator => Box::new(coordinator::prepare(path, &mut progress)?),
        Kind::Node => Box::new(node::prepare(path)?),
        Kind::Backup => Box::new(backup::prepare(path, &mut progress)?),
    })
}

fn show(out: &mut dyn Write, report: &Report) -> std::io::Result<()> {
    for Part { path, outcome, .. } in &report.parts {
        if !outcome.converted {
            writeln!(out, "{}: has the current format", path.display())?;
            continue;
        }
        write!(out, "{}: converted", path.display())?;
        if let Some(it) = outcome.contents {
            write!(
                out,
                " and verified {} buckets, {} objects, {} chunks, {} stripes and {} nodes",
                it.buckets, it.objects, it.chunks, it.stripes, it.nodes
            )?;
        }
        match &outcome.kept {
            Some(kept) => writeln!(out, "; kept {}", kept.display())?,
            None => writeln!(out)?,
        }
    }
    Ok(())
}
