//! Checks a target with the code of a restore.
//!
//! A check *passes* if the newest complete point can be restored. It names all other damage too.
//! Its note retires damaged packs, so that the next round fetches their chunks again.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use api::AdminError;
use domain::timestamp::rfc3339;
use serde::Serialize;

use crate::format::{MAX_NAMED_PACKS, Name, Note, PACKS};
use crate::packs::Packs;
use crate::repository::{Listed, Repository};
use crate::restore::{describe_loss, load};

/// Number of days in which the daily checks read all packs.
const CYCLE_DAYS: u64 = 30;

/// The packs whose contents a check reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// None.
    Index,
    /// This day's part.
    Daily,
    /// All.
    Content,
}

/// The result of a check.
#[derive(Clone, Debug, Serialize)]
pub struct Checked {
    /// The point whose metadata was restored.
    pub point: Name,
    /// Its time.
    pub time_ms: u64,
    /// Why it cannot be restored.
    pub failure: Option<String>,
    /// Damaged and missing files, and the points that they affect.
    pub problems: Vec<String>,
    /// Bytes of the packs that were read.
    pub read_bytes: u64,
    /// Bytes of all packs.
    pub total_bytes: u64,
    /// Why the result could not be stored, as in a read-only target.
    pub unrecorded: Option<String>,
}

/// Checks the target, and stores the result there.
pub async fn check(repository: &mut Repository, depth: Depth) -> Result<Checked> {
    let newest = repository
        .points
        .iter()
        .max_by_key(|(_, point)| point.missing == 0);
    let Some((point, time_ms)) = newest.map(|(name, point)| (*name, point.time_ms)) else {
        let mut problems = repository.problems();
        problems.insert(0, "the target has no point".into());
        bail!(AdminError::NotFound(problems.join("; ")));
    };
    let mut packs = repository.packs().await?;
    let read_bytes = read_packs(&mut packs, depth).await?;
    let damaged = packs
        .all
        .iter()
        .filter(|pack| pack.is_damaged && pack.retired_ms.is_none());
    let retired: Vec<_> = damaged
        .map(|pack| pack.name)
        .take(MAX_NAMED_PACKS)
        .collect();

    let mut problems = repository.problems();
    problems.extend(
        retired
            .iter()
            .map(|name| format!("{} is damaged", name.path(PACKS))),
    );
    problems.extend(hurt_points(repository, &packs).await?);
    let failure = match rehearse(repository, &packs, point).await {
        // A missing key says nothing about the target.
        Err(error) if matches!(error.downcast_ref(), Some(AdminError::Refused(_))) => {
            return Err(error);
        }
        outcome => outcome.err().map(|error| format!("{error:#}")),
    };

    let note = Note {
        checked: Some(point),
        failure: failure.clone(),
        problem: problems.last().cloned(),
        is_daily: depth == Depth::Daily && failure.is_none(),
        retired,
        ..repository.next_note()
    };
    let unrecorded = repository
        .add_note(note)
        .await
        .err()
        .map(|error| format!("{error:#}"));
    let later = repository.points.range(point..).count() - 1;
    if later > 0 {
        problems.push(format!(
            "{later} later points are incomplete, because the store could not read chunks"
        ));
    }
    let total_bytes = packs.all.iter().map(|pack| pack.size).sum();
    Ok(Checked {
        point,
        time_ms,
        failure,
        problems,
        read_bytes,
        total_bytes,
        unrecorded,
    })
}

async fn read_packs(packs: &mut Packs, depth: Depth) -> Result<u64> {
    let day = packs.files.context.clock.wall_ms() / 86_400_000;
    let mut chosen = Vec::from_iter(0..packs.all.len());
    chosen.retain(|nth| {
        let pack = &packs.all[*nth];
        let has_turn = pack.name.random as u64 % CYCLE_DAYS == day % CYCLE_DAYS;
        pack.is_sound() && (depth == Depth::Content || (depth == Depth::Daily && has_turn))
    });
    let total = chosen.iter().map(|nth| packs.all[*nth].size).sum();
    let mut done = 0;
    for nth in chosen {
        packs.all[nth].is_damaged = !packs.is_intact(nth).await?;
        done += packs.all[nth].size;
        packs.files.context.say_bytes("reading packs", done, total);
    }
    Ok(total)
}

/// Names the points that list lost chunks, and the packs that should have had these.
async fn hurt_points(repository: &Repository, packs: &Packs) -> Result<Vec<String>> {
    let all = Vec::from_iter(repository.points.keys().copied());
    let mut hurt = repository.mark(packs, &all).await?;
    hurt.retain(|_, state| *state >= Listed::Lost);
    let points = Vec::from_iter(hurt.keys().map(|name| &repository.points[name]));
    let (Some(first), Some(last)) = (points.first(), points.last()) else {
        return Ok(Vec::new());
    };

    let notes = || repository.notes.values();
    let written = points.iter().flat_map(|point| &point.packs);
    let mut missing = BTreeSet::from_iter(written.chain(notes().flat_map(|note| &note.written)));
    let present = packs.all.iter().map(|pack| &pack.name);
    for name in present.chain(notes().flat_map(|note| &note.retired)) {
        missing.remove(name);
    }
    let mut problems = Vec::from_iter(
        missing
            .iter()
            .map(|name| format!("{} is missing", name.path(PACKS))),
    );
    problems.push(format!(
        "{} of the points from {} to {} may lack chunks",
        points.len(),
        rfc3339(first.time_ms),
        rfc3339(last.time_ms)
    ));
    Ok(problems)
}

async fn rehearse(repository: &Repository, packs: &Packs, point: Name) -> Result<()> {
    let states = repository.mark(packs, &repository.chain(point)).await?;
    let loaded = load(repository, packs, point).await?;
    ensure!(loaded.lost.0 == 0, describe_loss(&loaded.lost));
    // Pruning trusts the lists, which come from the store. Without all of them, it keeps all packs.
    let is_listed = loaded.unmarked == 0 || states[&point] == Listed::Unknown;
    ensure!(
        is_listed,
        "the lists of the point lack {} of its chunks",
        loaded.unmarked
    );
    Ok(())
}
