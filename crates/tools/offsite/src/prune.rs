//! Deletes expired restore points, and the packs that no remaining point needs.
//!
//! The backup target keeps its chunks in files called *packs*. Each point has *lists* of the chunks
//! that it needs. Each decision is stored in the target as a *record*.
//!
//! Each rule prevents a way in which backups get lost (ADR 175 and 178):
//!
//! - Pruning only follows a check that has passed.
//! - While the chunks of any point are unknown, no pack is deleted.
//! - A pack is first *marked for deletion*, which the format calls `retired`. A backup run that
//!   sees the mark no longer relies on the pack. A run that has just missed the mark adds its point
//!   long before the pack is deleted a day later, so this wait replaces a lock.
//! - Before that deletion, all lists are read again. If the pack has a needed chunk, the pack with
//!   that chunk's other copy is verified first.
//! - Steps that free space come before steps that take space.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::recovery::offsite::Chunk;
use anyhow::Result;
use domain::ChunkId;
use futures_util::{StreamExt, stream};
use serde::Serialize;

use crate::compaction::{self, PackCondition, PackUsage};
use crate::expiry::ExpiryPlan;
use crate::format::{
    CHECK_RECORDS_FOLDER, CheckRecord, FileName, MAX_PACKS_PER_LIST, PACK_BYTES, PACKS_FOLDER,
    POINTS_FOLDER, RECORD_OVERHEAD,
};
use crate::index::ChunkLocation;
use crate::packs::{BATCH_LIMITS, PACK_LIMITS, Packs, split_into_groups};
use crate::repository::Repository;
use crate::reserve;
use crate::restore_test::{MAX_RESTORE_TESTS, mark_from_metadata};
use crate::retention::RetentionRules;
use crate::schedule::MIN_DAILY_INTERVAL_MS;
use crate::target::{DeleteOutcome, TargetFull, TargetLock};

/// Maximum number of passes of an immediate pruning. Each pass enlarges the free space by at least
/// a tenth, so this many grow it from the small reserve that a full target keeps to about a
/// terabyte. The limit stops the loop on a target that damages everything written to it.
const MAX_PASSES: usize = 100;

/// The result of pruning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PruneReport {
    /// Number of points that have expired.
    #[serde(rename = "points")]
    pub expired_points: usize,
    /// Bytes of the packs that were deleted.
    pub deleted_bytes: u64,
    /// Bytes of the packs that were marked, and will be deleted in a day.
    #[serde(rename = "retired_bytes")]
    pub marked_bytes: u64,
    /// Whether all packs were kept, because the chunks of a point are unknown.
    #[serde(rename = "is_in_doubt")]
    pub is_uncertain: bool,
    /// About how many daily prunings it will take until all old points have expired.
    pub backlog_days: usize,
    /// The free bytes that the next rewrite of a pack needs, if the target lacks them.
    #[serde(rename = "lacking_bytes")]
    pub required_free_bytes: u64,
    /// Number of deleted files that a bucket with versions still stores.
    pub hidden_files: u64,
    /// Number of files that the target has refused to delete.
    pub refused_files: u64,
    /// The target's reason for the last of those refusals.
    pub refusal: Option<String>,
    /// A problem that lets the target grow until its owner acts.
    pub problem: Option<String>,
}

/// How badly space is needed.
pub(crate) enum Urgency {
    Routine,
    /// The target is full. Pruning rewrites even packs with little garbage, and may use the space
    /// that the target keeps in reserve.
    Full,
    /// Like [`Self::Full`], and without the day's wait. The lock keeps out new restore points.
    Immediate {
        _lock: TargetLock,
    },
}

/// A pruning in progress.
struct Pruning<'a> {
    repository: &'a mut Repository,
    packs: Packs,
    urgency: Urgency,
    rules: RetentionRules,
    report: PruneReport,
}

/// Each chunk comes with the location from which it is copied.
type ChunksToCopy = Vec<(ChunkLocation, ChunkId)>;

/// Prunes a target. `packs` is the index that the preceding, successful check has loaded.
pub(crate) async fn prune(
    repository: &mut Repository,
    packs: Packs,
    expiry: &ExpiryPlan,
    urgency: Urgency,
) -> Result<PruneReport> {
    // Record the expiry before deleting anything. Otherwise a crash would leave deleted points that
    // look as if they had been lost.
    expiry.record(repository, &packs).await?;
    let mut pruning = Pruning {
        repository,
        packs,
        urgency,
        rules: expiry.rules,
        report: PruneReport {
            expired_points: expiry
                .expiring_points()
                .filter(|point| point.state.is_some())
                .count(),
            backlog_days: expiry.overdue_point_count(),
            ..PruneReport::default()
        },
    };
    pruning.delete_expired(expiry).await?;

    // Another process may have added points or packs since the check began.
    if pruning.repository.refresh().await? {
        pruning.reload_packs().await?;
    }
    // An immediate pruning does not wait a day, so each pass can delete what the previous pass has
    // marked. Any other pruning makes one pass.
    let is_immediate = matches!(pruning.urgency, Urgency::Immediate { .. });
    for _ in 0..MAX_PASSES {
        if !(pruning.prune_packs().await? && is_immediate) {
            break;
        }
        pruning.reload_packs().await?;
    }
    Ok(pruning.report)
}

impl Pruning<'_> {
    /// Deletes the files of expired points and records, and the temporary files of killed runs.
    async fn delete_expired(&mut self, expiry: &ExpiryPlan) -> Result<()> {
        let repository = &*self.repository;
        let decisions = repository.next_check_record();
        let points = repository.point_files.keys().filter(|name| {
            let is_forgotten =
                decisions.forgotten_points.contains(name) && !expiry.kept_points.contains_key(name);
            is_forgotten || decisions.has_expired(name.number)
        });
        let records = repository
            .check_record_files
            .keys()
            .filter(|name| name.number < decisions.first_check_record);
        // Only the newest record is sure to repeat all decisions of the records that are deleted.
        let newest = repository.records.keys().next_back();
        platform::invariant!(
            records.clone().all(|name| Some(name) < newest),
            "a check record must be deleted only if a later one is readable"
        )?;
        let mut paths = Vec::from_iter(points.map(|name| name.path(POINTS_FOLDER)));
        paths.extend(records.map(|name| name.path(CHECK_RECORDS_FOLDER)));

        // Find the temporary files of packs. One of them may belong to a running process, but
        // deleting it is harmless: that write fails and is repeated.
        let next_point = repository.next_point_number();
        for (path, _) in repository.context.target.list(PACKS_FOLDER).await? {
            let name = path.strip_suffix(".new").and_then(FileName::of_path);
            if name.is_some_and(|name| name.number < next_point || self.is_urgent()) {
                paths.push(path);
            }
        }
        for (nth, path) in paths.iter().enumerate() {
            self.repository
                .context
                .show_progress(format!("deleting expired files: {nth} of {}", paths.len()));
            self.delete(path).await?;
        }
        Ok(())
    }

    async fn reload_packs(&mut self) -> Result<()> {
        // Drop the old index before loading the new one, because two at once would double the
        // memory.
        self.packs = Packs::empty(self.packs.files.clone());
        self.packs = self.repository.packs().await?;
        Ok(())
    }

    /// Deletes the marked packs whose wait is over, and marks further packs for deletion. Returns
    /// whether a later pass can delete more.
    async fn prune_packs(&mut self) -> Result<bool> {
        self.packs
            .set_marked_for_deletion(&self.repository.marked_for_deletion());
        self.report.marked_bytes = 0;
        self.report.required_free_bytes = 0;
        let Some(has_losses) = self.mark_needed_chunks().await? else {
            self.report.is_uncertain = true;
            return Ok(false);
        };
        self.delete_marked_packs(has_losses).await?;

        let usage = self.usage()?;
        let plan = compaction::plan_compaction(&usage, self.is_urgent());
        // Mark the wholly unneeded packs in a record of their own, so that they are deleted even if
        // copying chunks out of the other packs fails.
        self.mark_for_deletion(&plan.unneeded, Vec::new()).await?;
        let (count, written) = self.rewrite(&plan.rewrites, &usage).await?;
        let (rewritten_packs, remaining_packs) = plan.rewrites.split_at(count);
        self.report.required_free_bytes = remaining_packs
            .first()
            .map_or(0, |nth| usage[*nth].needed_bytes);
        let has_copied = !written.is_empty();
        self.mark_for_deletion(rewritten_packs, written).await?;
        Ok(has_copied || self.report.marked_bytes > 0)
    }

    /// Marks each chunk that a point needs, and returns whether some of them are lost. Returns
    /// `None` if the chunks of a point are unknown.
    async fn mark_needed_chunks(&mut self) -> Result<Option<bool>> {
        let repository = &*self.repository;
        let mut points = Vec::from_iter(repository.points.keys().copied());
        let mut uncertainty = repository.describe_lost_points().pop();
        if points.is_empty() {
            uncertainty =
                Some("the target has no restore point; `kvfs backup run` creates one".into());
        }
        let states = repository.mark_listed_chunks(&self.packs, &points).await?;
        points.retain(|name| !states[name].is_known());
        // The remaining points have lost a list, so their chunks must be read from their metadata.
        // The daily pruning does this only for a few points, because it must end within its day. A
        // manual pruning has no limit, since the operator has chosen to wait.
        let is_affordable = self.rules.is_manual || points.len() <= MAX_RESTORE_TESTS;
        if uncertainty.is_none()
            && !(is_affordable && mark_from_metadata(repository, &self.packs, &points).await?)
        {
            uncertainty = Some(format!(
                "{} restore points from {} on have no chunk lists. Until they expire, run `kvfs \
                 backup prune TARGET`, which reads their metadata instead. If the cluster secret \
                 has changed since, also pass the old --key",
                points.len(),
                points[0].id()
            ));
        }
        if let Some(uncertainty) = uncertainty {
            self.report.problem = Some(format!("pruning keeps all packs, because {uncertainty}"));
            return Ok(None);
        }
        Ok(Some(states.values().any(|state| state.has_losses())))
    }

    /// Deletes the packs whose wait is over, and whose needed chunks have intact copies elsewhere.
    async fn delete_marked_packs(&mut self, has_losses: bool) -> Result<()> {
        let context = self.repository.context.clone();
        let now_ms = context.clock.wall_ms();
        let wait_ms = match self.urgency {
            Urgency::Immediate { .. } => 0,
            Urgency::Routine | Urgency::Full => MIN_DAILY_INTERVAL_MS,
        };

        // Find each pack whose wait is over, and the replacement packs from which a restore would
        // read its needed chunks.
        let packs = &mut self.packs;
        let mut due_packs = BTreeMap::<usize, BTreeSet<usize>>::new();
        for (nth, pack) in packs.all.iter().enumerate() {
            let has_waited = pack
                .marked_for_deletion_ms
                .is_some_and(|since| since.abs_diff(now_ms) >= wait_ms);
            // While chunks are lost, keep the packs without an index. They may hold those chunks,
            // and may become readable again.
            if has_waited && (pack.has_index || !has_losses) {
                due_packs.insert(nth, BTreeSet::new());
            }
        }
        packs.index.for_each_needed(|copies| {
            for copy in copies {
                if let Some(replacement_packs) = due_packs.get_mut(&(copy.location.pack as usize)) {
                    replacement_packs.extend(
                        packs
                            .best_copy(copies)
                            .map(|best_copy| best_copy.pack as usize),
                    );
                }
            }
        })?;

        for &replacement in BTreeSet::from_iter(due_packs.values().flatten()) {
            context.show_progress("verifying rewritten packs");
            if packs.all[replacement].is_usable() {
                packs.all[replacement].is_damaged = !packs.is_intact(replacement).await?;
            }
        }
        due_packs.retain(|_, replacement_packs| {
            replacement_packs
                .iter()
                .all(|replacement| packs.all[*replacement].is_usable())
        });

        let usage = self.usage()?;
        for nth in due_packs.into_keys() {
            platform::invariant!(
                usage[nth].needed_bytes == 0,
                "a pack with the best copy of a needed chunk must stay"
            )?;
            context.show_progress("deleting packs");
            let path = self.packs.all[nth].name.path(PACKS_FOLDER);
            let waited_ms = self.packs.all[nth]
                .marked_for_deletion_ms
                .map_or(0, |since| now_ms.saturating_sub(since));
            let is_overdue = self
                .rules
                .keep_ms
                .is_some_and(|keep_ms| waited_ms.saturating_sub(wait_ms) > keep_ms);
            match self.delete(&path).await? {
                DeleteOutcome::Done | DeleteOutcome::DeleteMarkerAdded => {
                    self.report.deleted_bytes += usage[nth].size
                }
                // A refusal is normal while the bucket's object lock lasts. Report it only once the
                // pack has waited longer than the retention, because any lock shorter than the
                // retention has ended by then.
                DeleteOutcome::Refused(why) if is_overdue => {
                    self.report.problem = Some(format!(
                        "the target has refused a delete for longer than --keep. Allow deletes, \
                         or make --keep as long as the bucket's lock: {why}"
                    ));
                }
                DeleteOutcome::Refused(_) => {}
            }
        }
        Ok(())
    }

    fn usage(&self) -> Result<Vec<PackUsage>> {
        let next_point = self.repository.next_point_number();
        let mut usage = Vec::from_iter(self.packs.all.iter().map(|pack| PackUsage {
            size: pack.size,
            needed_bytes: 0,
            condition: match pack.marked_for_deletion_ms {
                Some(_) => PackCondition::MarkedForDeletion,
                None if pack.is_damaged => PackCondition::Damaged,
                None if pack.name.number >= next_point => PackCondition::Pending,
                None => PackCondition::Usable,
            },
        }));
        self.packs.index.for_each_needed(|copies| {
            if let Some(location) = self.packs.best_copy(copies) {
                // Also count the chunk's encryption overhead and its entry in the pack's index.
                // Otherwise a pack of tiny chunks would look like mostly garbage.
                usage[location.pack as usize].needed_bytes +=
                    u64::from(location.length + 3 * RECORD_OVERHEAD);
            }
        })?;
        Ok(usage)
    }

    /// Returns the needed chunks of the first `count` of the `obsolete` packs, and of as many
    /// further packs as fit into memory. This takes a pass over the whole index.
    fn needed_chunks(
        &self,
        obsolete: &[usize],
        count: usize,
    ) -> Result<BTreeMap<usize, ChunksToCopy>> {
        let limit = self.repository.context.chunks_in_memory() as u64;
        let chunks = |nth: &usize| self.packs.all[*nth].chunks as u64;
        let mut fitting = split_into_groups(obsolete, (limit, usize::MAX), chunks);
        let count = count.max(fitting.next().map_or(0, <[usize]>::len));
        let chosen = obsolete[..count].iter();
        let mut to_copy = BTreeMap::from_iter(chosen.map(|nth| (*nth, ChunksToCopy::new())));
        self.packs.index.for_each_needed(|copies| {
            if let Some(location) = self.packs.best_copy(copies)
                && let Some(chunks) = to_copy.get_mut(&(location.pack as usize))
            {
                chunks.push((location, copies[0].id));
            }
        })?;
        Ok(to_copy)
    }

    /// Copies the needed chunks out of the `obsolete` packs, as far as there is space. Returns the
    /// number of packs that are done, and the new packs.
    async fn rewrite(
        &self,
        obsolete: &[usize],
        usage: &[PackUsage],
    ) -> Result<(usize, Vec<FileName>)> {
        let context = &self.repository.context;
        let mut written = Vec::new();
        // Set space aside first, so that the copies cannot use up the space for the record that
        // must follow them.
        if obsolete.is_empty()
            || TargetFull::none_if_full(reserve::fill_for_records(context).await)?.is_none()
        {
            return Ok((0, written));
        }

        let mut to_copy = BTreeMap::<usize, ChunksToCopy>::new();
        let mut done = 0;
        let mut max_group_len = obsolete.len();
        while let Some(group) =
            split_into_groups(&obsolete[done..], (PACK_BYTES, max_group_len), |nth| {
                usage[*nth].needed_bytes
            })
            .next()
        {
            context.show_progress(format!("rewriting packs: {done} of {}", obsolete.len()));
            if group.iter().any(|nth| !to_copy.contains_key(nth)) {
                to_copy.clear();
                to_copy = self.needed_chunks(&obsolete[done..], group.len())?;
            }
            let mut chunks =
                ChunksToCopy::from_iter(group.iter().flat_map(|nth| &to_copy[nth]).copied());
            chunks.sort_unstable();
            if TargetFull::none_if_full(self.copy(&chunks, &mut written).await)?.is_some() {
                done += group.len();
            } else if group.len() > 1 {
                max_group_len = group.len() / 2;
            } else if !(self.is_urgent() && reserve::release_for_packs(context).await?) {
                break;
            }
        }
        Ok((done, written))
    }

    /// Copies the readable ones of `chunks` into new packs, and appends the names of those packs to
    /// `written`.
    async fn copy(
        &self,
        chunks: &[(ChunkLocation, ChunkId)],
        written: &mut Vec<FileName>,
    ) -> Result<()> {
        let number = self.repository.next_point_number();
        for group in split_into_groups(chunks, PACK_LIMITS, |(location, _)| location.length.into())
        {
            let planned = Vec::from_iter(group.iter().map(|(location, id)| Chunk {
                id: *id,
                length: location.length,
            }));
            let batches = stream::iter(split_into_groups(&planned, BATCH_LIMITS, |chunk| {
                chunk.length.into()
            }));
            let batches = batches.then(async |batch| {
                let ids = Vec::from_iter(batch.iter().map(|chunk| chunk.id));
                self.packs.read(&ids).await
            });
            let pack = self.packs.files.write(number, &planned, batches).await?;
            written.extend(pack.map(|pack| pack.name));
        }
        Ok(())
    }

    async fn mark_for_deletion(
        &mut self,
        obsolete: &[usize],
        mut written: Vec<FileName>,
    ) -> Result<()> {
        let packs = obsolete.iter().map(|nth| &self.packs.all[*nth]);
        let packs = packs.filter(|pack| pack.marked_for_deletion_ms.is_none());
        self.report.marked_bytes += packs.clone().map(|pack| pack.size).sum::<u64>();
        let marked_for_deletion = Vec::from_iter(packs.map(|pack| pack.name));
        if marked_for_deletion.is_empty() && written.is_empty() {
            return Ok(());
        }
        written.truncate(MAX_PACKS_PER_LIST);
        let record = CheckRecord {
            marked_for_deletion,
            replacement_packs: written,
            ..self.repository.next_check_record()
        };
        self.repository.add_check_record(record).await
    }

    /// Deletes a file. A refusal is only counted, because it usually comes from an object lock,
    /// which expires by itself.
    async fn delete(&mut self, path: &str) -> Result<DeleteOutcome> {
        let deletion = self.repository.context.target.delete(path).await?;
        match &deletion {
            DeleteOutcome::Done => {}
            DeleteOutcome::DeleteMarkerAdded => self.report.hidden_files += 1,
            DeleteOutcome::Refused(why) => {
                self.report.refused_files += 1;
                self.report.refusal = Some(why.clone());
            }
        }
        Ok(deletion)
    }

    fn is_urgent(&self) -> bool {
        !matches!(self.urgency, Urgency::Routine)
    }
}
