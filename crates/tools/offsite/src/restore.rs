//! Reads the metadata of a point, and makes a data directory from it.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, Result, bail, ensure};
use api::{AdminError, disk};
use async_trait::async_trait;
use bootstrap::sizes::human;
use consensus::snapshot::Summary;
use domain::timestamp::rfc3339;
use meta::{Table, Tables, TablesMut, query};
use recovery::{Backups, Candidate, DataNode, Workspace, losses};
use serde::Serialize;

use crate::context::Context;
use crate::format::Name;
use crate::packs::Packs;
use crate::repository::Repository;

/// Maximum number of lost chunks and stripes whose objects are looked for.
const MAX_LOST: usize = 1 << 20;

/// The metadata of a point, compared with the packs.
pub(crate) struct Loaded {
    candidate: Candidate,
    /// Number of objects and versions that lack a chunk, and the first names.
    pub lost: (u64, Vec<String>),
    /// Number of chunks that the metadata needs, and that have no mark.
    pub unmarked: u64,
}

/// The result of a restore.
#[derive(Clone, Debug, Serialize)]
pub struct Restored {
    /// Number of objects.
    pub objects: u64,
    /// Bytes of their chunks, without copies and parity.
    pub bytes: u64,
    /// Number of objects and versions of which the target lacks a chunk.
    pub lost_objects: u64,
    /// The first of their names.
    pub lost_names: Vec<String>,
    /// Whether the directory belongs to a server, whose store keeps its disks.
    pub is_in_place: bool,
    /// The directory with the former metadata.
    pub kept: Option<PathBuf>,
}

/// Writes the metadata of a point into the data directory of a server that does not run. With
/// `force`, this replaces existing metadata, and accepts lost objects.
pub async fn restore(
    repository: &Repository,
    point: Name,
    data_dir: &Path,
    force: bool,
) -> Result<Restored> {
    let context = repository.context.clone();
    let settings = consensus::Settings::new(data_dir.join("meta"));
    let is_in_place = inspect(repository, data_dir, force)?;
    let Loaded {
        mut candidate,
        lost,
        ..
    } = load(repository, &repository.packs().await?, point).await?;
    if lost.0 > 0 && !force {
        bail!(AdminError::Conflict(format!(
            "{}. Choose another point with --at, or accept that with --force",
            describe_loss(&lost)
        )));
    }

    let now_ms = context.clock.wall_ms();
    let time_ms = repository.points[&point].time_ms;
    let how = consensus::Restore {
        from: context.scratch.clone(),
        force,
        now_ms,
        own: None,
    };
    let write = move || {
        let tables = candidate.tables()?;
        let rows = meta::passes::row_count(&tables)?;
        let change = |summary: &Summary, tables: &mut dyn TablesMut| {
            let at = (summary.header.index(), now_ms);
            let progress = |done| context.say(format!("giving up the old disks: {done} records"));
            meta::offsite::prepare_fill(tables, at, is_in_place, &progress)
                .map_err(io::Error::other)?;
            let time = rfc3339(time_ms);
            Ok(format!(
                "restored from the point of {time}: `kvfs backup fill` allows deletes again"
            ))
        };
        let progress = |done| context.say(format!("writing the metadata: {done} of {rows} rows"));
        let backup = candidate.backup(time_ms)?;
        let done =
            consensus::restore_rows(&settings, &context.disk, &how, backup, progress, change)?;
        Ok(Restored {
            objects: tables.count(Table::Objects)?,
            bytes: meta::totals::totals(&tables)?.unique_bytes,
            lost_objects: lost.0,
            lost_names: lost.1,
            is_in_place,
            kept: done.kept,
        })
    };
    disk::run(&*repository.context.disk, move || Ok({ write }())).await?
}

/// Returns whether the directory is that of a server of this store. Fails before any long work.
fn inspect(repository: &Repository, data_dir: &Path, force: bool) -> Result<bool> {
    let files = &*repository.context.disk;
    let meta = data_dir.join("meta");
    let shown = data_dir.display();
    let refuse = |why: String| Err(AdminError::Conflict(why).into());
    if files.exists(&meta)
        && let Err(error) = files.lock(&meta)
    {
        return refuse(format!(
            "{shown} cannot be locked ({error}): stop its server first"
        ));
    }
    let identity = consensus::Identity::read(files, &meta).ok().flatten();
    if identity.is_some_and(|own| format!("{:032x}", own.key.cluster) != repository.key.cluster_id)
    {
        return refuse(format!(
            "{shown} belongs to another store: use an empty one, and empty disks"
        ));
    }
    let is_server = files.exists(&data_dir.join("server.toml"));
    if is_server && !force {
        return refuse(format!(
            "{shown} belongs to a server: choose another --data-dir, or roll its store back \
            with --force"
        ));
    }
    disk::make_dir(files, data_dir).with_context(|| format!("making {shown}"))?;
    Ok(is_server)
}

pub(crate) fn describe_loss((count, names): &(u64, Vec<String>)) -> String {
    let first = &names[..names.len().min(3)];
    format!("the target lacks chunks of {count} objects or versions, such as {first:?}")
}

/// Reads the metadata of a point into temporary tables, and looks for each of its chunks.
pub(crate) async fn load(repository: &Repository, packs: &Packs, name: Name) -> Result<Loaded> {
    let context = &repository.context;
    let point = repository.whole_point(name).await?;
    if context.keys.iter().all(|key| key.id() != point.key_id) {
        bail!(AdminError::Refused(format!(
            "this point needs the cluster secret of its time ({}): set KVFS_OLD_CLUSTER_SECRET too",
            point.key_id
        )));
    }
    let backup = point
        .backup()
        .context("a later version of kvfs has written this point")?;
    let scratch = &context.scratch;
    context
        .disk
        .create_dir_all(scratch)
        .with_context(|| format!("making {}", scratch.display()))?;
    let workspace = Workspace {
        disk: context.disk.clone(),
        dir: scratch,
        progress: &Reading(context, AtomicU64::new(0)),
        buffer_bytes: context.buffer_bytes,
    };
    let backups = Backups::find(vec![DataNode::Archive(packs, backup)]).await?;
    let read = backups.read(&context.keys, &workspace).await;
    let mut read = read.context("the metadata of the point cannot be read")?;
    ensure!(
        !read.lacks_changes,
        "the metadata of the point lacks {}",
        read.skipped.join("; ")
    );

    let tables = read.candidate.tables()?;
    meta::check_level(&tables)?;
    let mut lost = BTreeSet::new();
    let mut unmarked = 0;
    let mut done = 0;
    let mut next = Some(Vec::new());
    while let Some(after) = next.filter(|_| lost.len() < MAX_LOST) {
        let page = query::unit_page(&tables, Some(&after), 1024)?;
        for (at, row) in page.rows.iter().filter(|(_, row)| row.count > 0) {
            for file in row.files.iter().take(row.data()) {
                if !packs.has(&file.id).await? {
                    lost.insert(*at);
                } else if !packs.index.is_marked(&file.id) {
                    unmarked += 1;
                }
            }
        }
        done += page.rows.len();
        context.say(format!("looking for the chunks of {done} records"));
        next = page.next;
    }
    let lost = losses::objects_with(&tables, &lost).await?;
    Ok(Loaded {
        candidate: read.candidate,
        lost,
        unmarked,
    })
}

struct Reading<'a>(&'a Context, AtomicU64);

#[async_trait]
impl recovery::Progress for Reading<'_> {
    async fn advance(&self, bytes: u64) {
        let done = self.1.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.0.say(format!("reading the metadata: {}", human(done)));
    }
}
