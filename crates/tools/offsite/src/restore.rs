//! Reads the metadata of a restore point, and supplies it as the source of a restore.
//!
//! The point is in a backup target, whose chunks are in files called *packs*.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use admin_api::AdminError;
use admin_api::recovery::offsite::SpaceNeeded;
use admin_api::recovery::restore::RestorePoint;
use anyhow::{Context as _, Result, bail, ensure};
use async_trait::async_trait;
use bootstrap::sizes::human;
use domain::plural::counted_as;
use domain::timestamp::rfc3339;
use meta::query;
use recovery::plan::losses;
use recovery::{
    BackupSource, Backups, Candidate, CandidateTables, DataSource, RestoreSource, Workspace,
};

use crate::context::Context;
use crate::format::{FileName, PACKS_FOLDER};
use crate::identity::target_id;
use crate::packs::{self, Packs, ReadFailure};
use crate::repository::{ChunkListState, DamagedFile, Repository};

/// Maximum number of lost chunks and stripes for which the affected objects are looked up.
const MAX_LOST_UNITS: usize = 1 << 20;

/// The metadata of a point, compared with the packs.
pub(crate) struct ComparedPoint {
    pub candidate: CandidateTables,
    /// Number of objects and versions that lack a chunk.
    pub lost_objects: u64,
    /// The names of the first few of those objects.
    pub lost_names: Vec<String>,
    /// Number of chunks that the metadata needs, but that the caller has not marked as needed in
    /// the index of the packs. A check marks all chunks in the point's chunk lists, and so learns
    /// whether those lists are incomplete.
    pub unmarked_chunks: u64,
    /// The bytes of all chunks that are in use, without copies and parity.
    data_bytes: u64,
    space: SpaceNeeded,
}

/// A restore point of a target, as the source of a restore.
pub struct ChosenPoint<'a> {
    /// The target. Its context needs a scratch directory.
    pub repository: &'a Repository,
    /// Returns the restore point that the operator has named.
    pub select: &'a dyn Fn() -> Result<FileName>,
}

#[async_trait(?Send)]
impl RestoreSource for ChosenPoint<'_> {
    fn id(&self) -> String {
        let target = target_id(self.repository, None);
        format!("{}-{target:016x}", self.cluster_id())
    }

    fn cluster_id(&self) -> String {
        self.repository.key.cluster_id.clone()
    }

    async fn load(&self, accepts_loss: bool) -> Result<recovery::LoadedPoint> {
        let points = &self.repository.points;
        let name = (self.select)()?;
        let point = RestorePoint {
            name: name.to_string(),
            time_ms: points[&name].time_ms,
            is_newest: points.keys().all(|other| *other <= name),
        };
        let loaded = load_restorable(self.repository, name, accepts_loss).await?;
        Ok(recovery::LoadedPoint {
            candidate: Candidate::Tables {
                tables: loaded.candidate,
                written_ms: point.time_ms,
            },
            point,
            disk: self.repository.context.disk.clone(),
            lost_objects: loaded.lost_objects,
            lost_names: loaded.lost_names,
            data_bytes: loaded.data_bytes,
            space: loaded.space,
        })
    }

    fn data(&self) -> Option<&dyn DataSource> {
        Some(self.repository)
    }
}

/// Reads the metadata of a restore point. Fails if objects are lost, unless `accepts_loss` is set.
pub(crate) async fn load_restorable(
    repository: &Repository,
    point: FileName,
    accepts_loss: bool,
) -> Result<ComparedPoint> {
    let packs = repository.packs().await?;
    let error = match load(repository, &packs, point).await {
        Ok(loaded) if loaded.lost_objects == 0 => return Ok(loaded),
        Ok(loaded) if accepts_loss => return ensure_packs_present(&packs).await.map(|()| loaded),
        Ok(loaded) => AdminError::Conflict(format!(
            "{}. Choose another restore point with --at, or pass --force to restore without these \
             objects",
            describe_loss(&loaded)
        ))
        .into(),
        Err(error) => error,
    };
    Err(suggest_other_point(repository, &packs, point, error).await)
}

pub(crate) fn describe_loss(point: &ComparedPoint) -> String {
    let (count, names) = (point.lost_objects, &point.lost_names);
    let first = &names[..names.len().min(3)];
    let lost = counted_as(count, "object or version", "objects or versions");
    format!("the target lacks chunks of {lost}, such as {first:?}")
}

/// Adds to `error` which restore point to use instead, if the error comes from chunks that the
/// target lacks.
///
/// The usual cause is a copy of a target that was made while backup runs were adding to it. Such a
/// copy has the files of the newest restore points, but not their packs.
pub(crate) async fn suggest_other_point(
    repository: &Repository,
    packs: &Packs,
    point: FileName,
    error: anyhow::Error,
) -> anyhow::Error {
    let problem = match (packs.take_failure(), error.downcast_ref()) {
        (Some(ReadFailure::Target(cause)), _) => return cause,
        (_, Some(AdminError::Conflict(lost_objects))) => lost_objects.clone(),
        (Some(ReadFailure::Missing(_)), None) => "a pack with the metadata of this restore point \
            is missing or damaged. If the target is a copy, finish copying it"
            .into(),
        (None, None) if !error.is::<DamagedFile>() && !error.is::<meta::StorageError>() => {
            return error.context(format!(
                "unpacking the metadata into {} has failed, although the target could be read. \
                 Check the free space there; TMPDIR sets this place",
                repository.context.scratch.display()
            ));
        }
        _ => return error,
    };
    if let Err(gone) = ensure_packs_present(packs).await {
        return gone;
    }
    let all_points = Vec::from_iter(repository.points.keys().copied());
    // If the lists cannot be read either, the first error is the best explanation.
    let Ok(states) = repository.mark_listed_chunks(packs, &all_points).await else {
        return error;
    };
    let is_intact = |name: &FileName| {
        *name != point
            && states
                .get(name)
                .is_some_and(|state| *state < ChunkListState::Lost)
            && repository.points[name].missing_chunks == 0
    };

    // Prefer an earlier point, because the operator may have chosen this point to go back to before
    // an attack.
    let intact_points = || all_points.iter().copied().filter(is_intact);
    let earlier = intact_points().rfind(|name| *name < point);
    let advice = match earlier.or_else(|| intact_points().next()) {
        Some(name) => format!(
            "The nearest restore point that has all its packs is that of {}: pass --at {}",
            rfc3339(repository.points[&name].time_ms),
            name.id()
        ),
        None => "No other restore point has all its packs".into(),
    };
    let text = format!("{problem}. {advice}");
    // Keep the kind of the error, which decides the exit code. Lost objects are a refusal that
    // `--force` overrules, whereas lost metadata is a plain failure.
    if error.is::<AdminError>() {
        AdminError::Conflict(text).into()
    } else {
        anyhow::anyhow!(text)
    }
}

/// Fails unless the target is still reachable, with all packs whose indexes were read. Only then
/// does a chunk that could not be read prove a loss.
pub(crate) async fn ensure_packs_present(packs: &Packs) -> Result<()> {
    let context = &packs.files.context;
    context.ensure_reachable().await?;
    let present = packs::list(context, PACKS_FOLDER).await?;
    let has_packs = packs
        .all
        .iter()
        .all(|pack| present.contains_key(&pack.name));
    if !has_packs {
        bail!(AdminError::Unavailable(
            "the target was disconnected or pruned while this command was reading it. Check that \
             the target is mounted, and run the command again"
                .into()
        ));
    }
    Ok(())
}

/// Reads the metadata of a restore point into temporary tables in the directory `scratch`.
pub(crate) async fn read_metadata(
    repository: &Repository,
    packs: &Packs,
    name: FileName,
    scratch: &Path,
) -> Result<CandidateTables> {
    let context = &repository.context;
    let point = repository.read_full_point(name).await?;
    let backup = point
        .backup()
        .context("a later version of kvfs has written this restore point; upgrade this program")?;
    context
        .disk
        .create_dir_all(scratch)
        .with_context(|| format!("making {}", scratch.display()))?;
    let workspace = Workspace {
        disk: context.disk.clone(),
        dir: scratch,
        progress: &ReadProgress(context, AtomicU64::new(0)),
        buffer_bytes: context.buffer_bytes,
    };
    let backups = Backups::find(vec![BackupSource::Archive(packs, backup)]).await?;
    let read = backups.read(&context.keys, &workspace).await;
    let is_complete = read.as_ref().is_ok_and(|read| !read.has_unreadable_changes);
    // The id matters only after a failure, because a point that release 0.6 has written can have a
    // mistyped id for the right key.
    if !is_complete && context.keys.iter().all(|key| key.id() != point.key_id) {
        bail!(AdminError::Refused(format!(
            "this restore point needs the cluster secret of its time ({}): set \
             KVFS_OLD_CLUSTER_SECRET to the secret that the store had then",
            point.key_id
        )));
    }
    let mut read = read.context("the metadata of the restore point cannot be read")?;
    ensure!(
        !read.has_unreadable_changes,
        "the metadata of the restore point lacks {}",
        read.skip_reasons.join("; ")
    );

    let level = query::level(&read.candidate.tables()?)?;
    ensure!(
        level <= domain::level::LEVEL,
        crate::repository::newer_release_error(&name.id())
    );
    Ok(read.candidate)
}

/// Reads the metadata of a point into temporary tables, and looks for each of its chunks.
pub(crate) async fn load(
    repository: &Repository,
    packs: &Packs,
    name: FileName,
) -> Result<ComparedPoint> {
    let context = &repository.context;
    let mut candidate = read_metadata(repository, packs, name, &context.scratch).await?;
    let tables = candidate.tables()?;
    let disks = query::nodes(&tables)?.len();
    let mut data_bytes = 0;
    let mut space = SpaceNeeded::default();
    let mut lost = BTreeSet::new();
    let mut unmarked_chunks = 0;
    let mut done = 0;
    let mut next = Some(Vec::new());
    while let Some(after) = next.filter(|_| lost.len() < MAX_LOST_UNITS) {
        let page = query::unit_page(&tables, Some(&after), 1024)?;
        for (at, row) in page.rows.iter().filter(|(_, row)| row.count > 0) {
            data_bytes += row.data_bytes();
            space += SpaceNeeded::of(row, row.files.len(), disks);
            for file in row.files.iter().take(row.data()) {
                if !packs.is_restorable(&file.id).await? {
                    lost.insert(*at);
                } else if !packs.index.is_needed(&file.id)? {
                    unmarked_chunks += 1;
                }
            }
        }
        done += page.rows.len();
        context.show_progress(format!("looking for the chunks of {done} records"));
        next = page.next;
        // Nothing above waits for the target, and the service's backup runs share this task.
        tokio::task::yield_now().await;
    }
    let (lost_objects, lost_names) = losses::objects_using_units(&tables, &lost).await?;
    Ok(ComparedPoint {
        candidate,
        data_bytes,
        space,
        lost_objects,
        lost_names,
        unmarked_chunks,
    })
}

struct ReadProgress<'a>(&'a Context, AtomicU64);

#[async_trait]
impl recovery::Progress for ReadProgress<'_> {
    async fn advance(&self, bytes: u64) {
        let done = self.1.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.0
            .show_progress(format!("reading the metadata: {}", human(done)));
    }
}
