//! Deletes what has expired, once a day and only after a check has passed.
//!
//! Each rule prevents a way in which backups get lost (ADR 175):
//!
//! - A point expires only when a later, checked one is itself old enough: the *anchor*.
//! - The anchor moves by at most two daily checks, whatever the clock says.
//! - While a point or a list cannot be read, no pack is deleted.
//! - A pack is first *retired*. It is deleted a day later, after all lists were read again, and
//!   the other copy of each chunk that they name.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use api::offsite::Chunk;
use futures_util::{StreamExt, stream};
use serde::Serialize;

use crate::format::{MAX_NAMED_PACKS, NOTES, Name, Note, OVERHEAD, PACKS, POINTS};
use crate::packs::{BATCH, PACK, PACK_BYTES, Packs, groups};
use crate::repository::{Listed, Repository};

/// A day, less an hour by which a daily timer may come early.
pub const DAY_MS: u64 = 23 * 3_600_000;

/// Small packs are joined when there are this many. Each round adds two.
const SMALL_PACKS: usize = 64;

/// The result of pruning.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Pruned {
    /// Number of points that have expired.
    pub points: usize,
    /// Bytes of the packs that were deleted.
    pub deleted_bytes: u64,
    /// Bytes of the packs that will be in a day.
    pub retired_bytes: u64,
    /// Whether all packs were kept, because a point or a list cannot be read.
    pub is_in_doubt: bool,
}

/// Prunes a target that was just opened. It must be opened again afterwards.
pub async fn prune(mut repository: Repository, keep_ms: u64) -> Result<Pruned> {
    let mut packs = repository.packs().await?;
    let points = expire(&mut repository, &packs, keep_ms).await?;
    let mut pruned = Pruned {
        points,
        ..Pruned::default()
    };

    let kept = Vec::from_iter(repository.points.keys().copied());
    let worst = repository.mark(&packs, &kept).await?.into_values().max();
    if worst.is_none_or(|worst| worst == Listed::Unknown) || !repository.lost_points().is_empty() {
        pruned.is_in_doubt = true;
        return Ok(pruned);
    }

    // Deletes come first, because a rewrite needs room.
    pruned.deleted_bytes = delete_retired(&mut packs, worst == Some(Listed::Lost)).await?;
    let number = repository.next_point_number();
    delete_unfinished(&repository, number).await?;

    let leaving = wasteful(&packs, number);
    let written = rewrite(&packs, number, &leaving).await?;
    let leaving = leaving.iter().map(|nth| &packs.all[*nth]);
    pruned.retired_bytes = leaving.clone().map(|pack| pack.size).sum();
    let retired = Vec::from_iter(leaving.map(|pack| pack.name));
    if !retired.is_empty() || !written.is_empty() {
        repository
            .add_note(Note {
                retired,
                written,
                ..repository.next_note()
            })
            .await?;
    }
    Ok(pruned)
}

/// Deletes expired points and notes. Returns the number of these points.
async fn expire(repository: &mut Repository, packs: &Packs, keep_ms: u64) -> Result<usize> {
    let mut note = repository.next_note();
    if let Some(anchor) = next_anchor(repository, packs, keep_ms).await? {
        note.anchor = anchor.number;
        let mut first = anchor.number;
        for (name, point) in repository.points.iter().rev() {
            if name.number >= first
                && let Some(base) = point.base
            {
                first = first.min(base.number);
            }
        }
        note.first_point = note.first_point.max(first);

        let present = BTreeSet::from_iter(packs.all.iter().map(|pack| pack.name));
        let needed = repository.notes.iter().find(|(_, old)| {
            old.checked.is_some_and(|point| point.number >= first)
                || old.retired.iter().any(|name| present.contains(name))
        });
        note.first_note = needed.map_or(note.first_note, |(name, _)| name.number);
        // This comes first, so that a point is never listed without its base.
        repository.add_note(note.clone()).await?;
    }

    let before = repository.points.len();
    repository
        .points
        .retain(|name, _| name.number >= note.first_point);
    for (folder, files, first) in [
        (POINTS, &repository.point_files, note.first_point),
        (NOTES, &repository.note_files, note.first_note),
    ] {
        for name in files.keys().filter(|name| name.number < first) {
            repository.context.say(format!("deleting expired {folder}"));
            repository.context.target.delete(&name.path(folder)).await?;
        }
    }
    Ok(before - repository.points.len())
}

/// Returns the checked point that lets further ones expire today.
async fn next_anchor(repository: &Repository, packs: &Packs, keep_ms: u64) -> Result<Option<Name>> {
    let Note {
        anchor,
        time_ms: now_ms,
        ..
    } = repository.next_note();
    let daily = repository.notes.values().filter(|note| note.is_daily);
    let checked = BTreeSet::from_iter(daily.filter_map(|note| note.checked));
    // A point with a time ahead of the clock has no known age.
    let ages = repository
        .points
        .iter()
        .filter_map(|(name, point)| Some((*name, now_ms.checked_sub(point.time_ms)?)));
    let old = ages
        .take_while(|(_, age_ms)| *age_ms >= keep_ms)
        .map(|(name, _)| name);
    let candidates =
        Vec::from_iter(old.filter(|name| name.number > anchor && checked.contains(name)));
    let Some(last) = candidates.last() else {
        return Ok(None);
    };

    let until_last = Vec::from_iter(repository.points.range(..=last).map(|(name, _)| *name));
    let states = repository.mark(packs, &until_last).await?;
    let whole = candidates
        .into_iter()
        .filter(|name| states[name] < Listed::Lost);
    Ok(whole.take(2).last())
}

/// Deletes the packs that were retired a day ago, and whose listed chunks have intact copies.
async fn delete_retired(packs: &mut Packs, has_losses: bool) -> Result<u64> {
    let context = packs.files.context.clone();
    let now_ms = context.clock.wall_ms();
    // Each such pack, and those with the other copies.
    let mut due = BTreeMap::<usize, BTreeSet<usize>>::new();
    for (nth, pack) in packs.all.iter().enumerate() {
        let is_old = pack
            .retired_ms
            .is_some_and(|since| since.abs_diff(now_ms) >= DAY_MS);
        if is_old && (pack.has_index || !has_losses) {
            due.insert(nth, BTreeSet::new());
        }
    }
    for id in packs.index.marked() {
        for copy in packs.index.copies(id) {
            if let Some(heirs) = due.get_mut(&(copy.place.pack as usize)) {
                heirs.extend(packs.find(id).map(|best| best.pack as usize));
            }
        }
    }

    for &heir in BTreeSet::from_iter(due.values().flatten()) {
        context.say("verifying rewritten packs");
        if packs.all[heir].is_sound() {
            packs.all[heir].is_damaged = !packs.is_intact(heir).await?;
        }
    }
    let mut bytes = 0;
    for (nth, heirs) in due {
        if heirs.iter().all(|heir| packs.all[*heir].is_sound()) {
            context.say("deleting retired packs");
            context
                .target
                .delete(&packs.all[nth].name.path(PACKS))
                .await?;
            bytes += packs.all[nth].size;
        }
    }
    Ok(bytes)
}

/// Deletes the temporary files of killed rounds in a directory.
async fn delete_unfinished(repository: &Repository, next_point: u64) -> Result<()> {
    let target = &repository.context.target;
    for (path, _) in target.list(PACKS).await? {
        let name = path.strip_suffix(".new").and_then(Name::of_path);
        if name.is_some_and(|name| name.number < next_point) {
            target.delete(&path).await?;
        }
    }
    Ok(())
}

/// Returns the packs that are damaged, small, or less than half needed. Those of a round without a
/// point yet stay.
fn wasteful(packs: &Packs, next_point: u64) -> BTreeSet<usize> {
    let mut needed = vec![0; packs.all.len()];
    for place in packs.index.marked().filter_map(|id| packs.find(id)) {
        // Its entry in the index counts too, or a pack of tiny chunks would never be half needed.
        needed[place.pack as usize] += u64::from(place.length + 3 * OVERHEAD);
    }
    let all = packs.all.iter().enumerate();
    let settled =
        all.filter(|(_, pack)| pack.retired_ms.is_none() && pack.name.number < next_point);
    let is_small = |size| size < PACK_BYTES / 16;
    let joins = settled
        .clone()
        .filter(|(_, pack)| is_small(pack.size))
        .count()
        >= SMALL_PACKS;
    let chosen = settled.filter(|(nth, pack)| {
        pack.is_damaged || 2 * needed[*nth] < pack.size || (joins && is_small(pack.size))
    });
    chosen.map(|(nth, _)| nth).take(MAX_NAMED_PACKS).collect()
}

/// Copies the listed chunks out of the `leaving` and the retired packs. Returns the new packs.
async fn rewrite(packs: &Packs, number: u64, leaving: &BTreeSet<usize>) -> Result<Vec<Name>> {
    let listed = packs
        .index
        .marked()
        .filter_map(|id| Some((packs.find(id)?, id)));
    let mut moving = Vec::from_iter(listed.filter(|(place, _)| {
        leaving.contains(&(place.pack as usize)) || !packs.pack(*place).is_sound()
    }));
    moving.sort_unstable();

    let total = moving
        .iter()
        .map(|(place, _)| u64::from(place.length))
        .sum();
    let mut done = 0;
    let mut names = Vec::new();
    for group in groups(&moving, PACK, |(place, _)| place.length.into()) {
        packs
            .files
            .context
            .say_bytes("rewriting packs", done, total);
        let planned = Vec::from_iter(group.iter().map(|(place, id)| Chunk {
            id: **id,
            length: place.length,
        }));
        let batches = stream::iter(groups(&planned, BATCH, |chunk| chunk.length.into()));
        let batches = batches.then(async |batch| {
            packs
                .read(&Vec::from_iter(batch.iter().map(|chunk| chunk.id)))
                .await
        });
        if let Some(written) = packs.files.write(number, &planned, batches).await? {
            done += written.size;
            names.push(written.name);
        }
    }
    names.truncate(MAX_NAMED_PACKS);
    Ok(names)
}
