//! What the next restore point can build on: the files with the chunks, called *packs*, and the
//! newest point. A point can continue the chunk lists of the previous one, and such points form a
//! *chain*.

use anyhow::Result;
use domain::ChunkId;

use crate::format::FileName;
use crate::packs::{IndexUpdate, Packs};
use crate::repository::{ChunkListState, Repository};

/// What the next restore point can build on.
pub struct Chain {
    pub packs: Packs,
    /// The newest point, if the next point can continue its chunk lists. The chunks in those lists
    /// are marked in the index.
    pub base: Option<FileName>,
    /// Whether a check or a pruning may have changed the target, so that [`Self::update`] is due.
    pub is_stale: bool,
    /// Whether chunks or lists of the newest point were found to be lost. The reader resets this.
    pub has_found_loss: bool,
}

impl Chain {
    /// Finds the point that the next one continues. With `may_skip_index`, the indexes of the packs
    /// are only read if the packs have changed since the newest point.
    pub async fn read(repository: &Repository, may_skip_index: bool) -> Result<Self> {
        if may_skip_index && let Some(packs) = repository.unchanged_packs().await? {
            return Self::with_packs(repository, packs, true).await;
        }
        Self::with_packs(repository, repository.packs().await?, false).await
    }

    /// Does the same as [`Self::read`], but reads only the indexes of new packs. The chunk lists
    /// are read again only if something that they need is no longer in a usable pack.
    pub async fn update(self, repository: &Repository) -> Result<Self> {
        let Self {
            mut packs, base, ..
        } = self;
        let is_intact = match packs.update(&repository.marked_for_deletion()).await? {
            IndexUpdate::NeededChunksIntact => match base {
                Some(base) => is_newest_with_intact_lists(repository, &packs, base)?,
                None => false,
            },
            IndexUpdate::NeededChunksAtRisk => false,
            IndexUpdate::Failed => {
                drop(packs);
                return Self::read(repository, false).await;
            }
        };
        Self::with_packs(repository, packs, is_intact).await
    }

    /// `is_intact` says that the chunks of the newest point need neither marks nor a search.
    async fn with_packs(repository: &Repository, packs: Packs, is_intact: bool) -> Result<Self> {
        let mut chain = Self {
            packs,
            base: None,
            is_stale: false,
            has_found_loss: false,
        };
        if let Some(&newest) = repository.points.keys().next_back() {
            let list_state = if is_intact {
                ChunkListState::Intact
            } else {
                repository
                    .mark_listed_chunks(&chain.packs, &[newest])
                    .await?[&newest]
            };
            chain.has_found_loss = list_state >= ChunkListState::Lost;
            chain.base = is_usable_as_base(repository, newest, list_state).then_some(newest);
        }
        Ok(chain)
    }
}

/// Returns whether `base` is the newest point, all its bases exist, and all their chunk lists are
/// in usable packs.
fn is_newest_with_intact_lists(
    repository: &Repository,
    packs: &Packs,
    base: FileName,
) -> Result<bool> {
    if repository.points.keys().next_back() != Some(&base) {
        return Ok(false);
    }
    let points = repository.points_with_bases(&[base]);
    for point in points.values() {
        if point.base.is_some_and(|name| !points.contains_key(&name)) {
            return Ok(false);
        }
        for list in &point.chunk_lists {
            if !packs.has_usable_copy(&list.parse::<ChunkId>()?)? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Returns whether the next point may continue the lists of the `newest` one.
fn is_usable_as_base(
    repository: &Repository,
    newest: FileName,
    list_state: ChunkListState,
) -> bool {
    // After a failed check, begin a new chain, because the store may have left chunks out of a
    // list. But do so only once. Otherwise a check that fails for another reason would add a
    // complete list each minute.
    let mut checks = repository
        .records
        .values()
        .rev()
        .filter(|record| record.checked_point.is_some());
    let has_just_failed = repository.has_passed_check(newest) == Some(false)
        && checks.nth(1).is_none_or(|before| before.failure.is_none());
    // Begin a new chain if the operator has given up a point of this one with `kvfs backup
    // forget`. That point could never be deleted while new points continue its lists.
    let has_forgotten = repository
        .chain(newest)
        .iter()
        .any(|name| repository.forgotten.contains_key(name));
    list_state == ChunkListState::Intact && !has_just_failed && !has_forgotten
}
