//! Finds the files in which a data node differs from the metadata, with as few reads of records as
//! possible. The files are compared in 256 *parts*, by the first byte of their ids. For each part,
//! both sides have a *sum*: the number, size and checksum of its files. If the sums differ, up to
//! three steps follow:
//!
//! 1. Usually the difference comes from puts in progress. So the node names its newest files, and
//!    returns only a sum for the rest.
//! 2. Otherwise it names all files of the part. This finds old files without a record.
//! 3. If a file is missing, the node cannot name it. Only then are all records of the part read,
//!    including those of other nodes.
//!
//! The first two steps look up the records of the named files. If these records and the node's sum
//! for its other files add up to the sum in the metadata, nothing is missing. The lengths of the
//! named files come from their records. So this also works right after a start, when the node has
//! not read the lengths yet.

use std::collections::BTreeMap;

use api::chunk_store::Listed;
use api::pass::Share;
use api::{ChunkStore, MetaError};
use domain::{ChunkId, Incarnation, NodeId};
use meta::query;
use meta::recorded_files::{RecordedFile, Search};

use super::unavailable;
use crate::core::Core;

/// Number of newest files that the node names in the first step.
const NEWEST: usize = 256;

/// Records that are read at once.
const PAGE: usize = 1024;

/// The share of one thread's time that these reads may use.
const SHARE: Share = Share::percent(50);

/// One part of a directory, both as the records describe it and as the node has it. Files that are
/// known to match may be left out of both.
pub(super) struct Part {
    /// The log index of the records. The node was asked later.
    pub seen: u64,
    pub held: BTreeMap<ChunkId, Listed>,
    pub recorded: BTreeMap<ChunkId, Vec<RecordedFile>>,
}

pub(super) async fn read(
    core: &Core,
    (node, incarnation): (NodeId, Incarnation),
    store: &dyn ChunkStore,
    part: u8,
) -> Result<Part, MetaError> {
    for newest in [NEWEST, u32::MAX as usize] {
        if newest != NEWEST {
            // Yield to busy clients before the costly steps, while no snapshot is open.
            drop(core.budget.step().await);
        }
        let tables = core.read().await?;
        let (seen, layout) = (tables.index(), core.layout(&tables)?);
        let listing = store.listing(part, newest).await.map_err(unavailable)?;
        let held: BTreeMap<_, _> = listing.files.iter().map(|file| (file.id, *file)).collect();

        let mut ids: Vec<_> = held.keys().copied().collect();
        let (rows, nodes) = (tables.clone(), layout.clone());
        let look_up = move |search: &mut Search| {
            for id in ids.split_off(ids.len().saturating_sub(PAGE)) {
                search.look_up(&rows, &nodes, id)?;
            }
            Ok(!ids.is_empty())
        };
        let recorded = in_pages(core, Search::new(&tables, node, part)?, look_up).await?;
        let mut sum = listing.rest;
        for (id, files) in &recorded {
            sum.add(id, files[0].bytes.into());
        }
        if sum == query::holding(&tables, node, incarnation, part)? {
            return Ok(Part {
                seen,
                held,
                recorded,
            });
        }

        if listing.rest.files == 0 {
            let search = Search::new(&tables, node, part)?;
            let scan = move |search: &mut Search| Ok(search.read_page(&tables, &layout, PAGE)?);
            let recorded = in_pages(core, search, scan).await?;
            return Ok(Part {
                seen,
                held,
                recorded,
            });
        }
    }
    Err(unavailable(format!(
        "node {node} did not send the list of its files"
    )))
}

/// Calls `page` until it returns `false`. Rows may not be in memory, so each call is a disk job.
async fn in_pages(
    core: &Core,
    mut search: Search,
    mut page: impl FnMut(&mut Search) -> Result<bool, MetaError> + Send + 'static,
) -> Result<BTreeMap<ChunkId, Vec<RecordedFile>>, MetaError> {
    loop {
        // The page counts against the budget, but does not wait for it, because a snapshot is open.
        let step = core.budget.step_unless(|| true).await;
        let begun = core.clock.monotonic();
        let job = move || Ok((page(&mut search), search, page));
        let has_more;
        (has_more, search, page) = platform::disk::run(&**core.group.disk(), job)
            .await
            .map_err(unavailable)?;
        drop(step);
        if !has_more? {
            return Ok(search.files);
        }
        tokio::time::sleep(SHARE.rest_after(core.clock.monotonic().saturating_sub(begun))).await;
    }
}
