//! Compares garbage with all references once more, before it is deleted.
//!
//! A chunk is garbage when its count of references falls to 0. If a bug made a count wrong, an
//! object would lose its data. So before garbage is deleted, one pass reads the references of all
//! bodies. If one of them names garbage, the counts are wrong, and deletes are put on hold until an
//! operator has looked.
//!
//! One pass serves all garbage that existed when it began. It takes some seconds for ten million
//! objects, and the next one begins 20 times later than that, so it costs 5 % of one core at most.
//! The ids of the garbage are in memory, 34 bytes for each.

use std::time::Duration;

use api::MetaError;
use domain::stripe::ClassUnit;
use meta::{Command, Tables, query};

use crate::core::Core;

/// Extents that are read at once.
const PAGE: usize = 1000;

/// The most garbage that one pass compares. The rest waits for the next one.
const MAX_GARBAGE: usize = 1 << 20;

/// Time between two passes, as a multiple of the duration of the last one.
const PAUSE: u32 = 20;

/// The result of the last pass.
#[derive(Debug, Default)]
pub(crate) struct References {
    /// Everything that was garbage before this log index has no references.
    checked: u64,
    took: Duration,
    ended: Duration,
}

impl References {
    /// Returns the log index before which garbage has no references, at most `until`. Starts a pass
    /// if there is other garbage, and if the last one is long ago or if it is `urgent`.
    pub async fn check(&mut self, core: &Core, until: u64, urgent: bool) -> Result<u64, MetaError> {
        let now = core.clock.monotonic();
        let is_time = urgent || now.saturating_sub(self.ended) >= self.took * PAUSE;
        if self.checked < until && is_time {
            let (garbage, checked) = garbage(core, until).await?;
            if !garbage.is_empty() {
                compare(core, &garbage).await?;
                self.took = core.clock.monotonic().saturating_sub(now);
                self.ended = core.clock.monotonic();
                self.checked = checked;
            }
        }
        Ok(until.min(self.checked))
    }
}

/// Returns all garbage from before log index `until`, in order, and the log index before which it
/// is complete.
async fn garbage(core: &Core, until: u64) -> Result<(Vec<ClassUnit>, u64), MetaError> {
    let (mut units, mut after) = (Vec::new(), None);
    let tables = core.read().await?;
    let mut complete = until.min(tables.index() + 1);
    loop {
        let page = query::garbage_page(&tables, complete, after.as_deref(), PAGE)?;
        let last = page.rows.last().map(|garbage| garbage.since.index());
        units.extend(page.rows.iter().map(|it| (it.class, it.unit)));
        after = page.next;
        if after.is_none() {
            break;
        }
        if units.len() >= MAX_GARBAGE {
            complete = last.unwrap_or(complete);
            break;
        }
    }
    units.sort_unstable();
    Ok((units, complete))
}

/// Checks that no reference names one of these units.
async fn compare(core: &Core, garbage: &[ClassUnit]) -> Result<(), MetaError> {
    let tables = core.read().await?;
    let mut next = None;
    loop {
        let page = query::mark_page(&tables, next.as_deref(), PAGE)?;
        for at in page.rows {
            // If the count is above 0, it was referenced again in the meantime, which is normal.
            if garbage.binary_search(&at).is_ok() && references(&tables, at)? == 0 {
                return hold_deletes(core, at).await;
            }
        }
        match page.next {
            Some(key) => next = Some(key),
            None => return Ok(()),
        }
        tokio::task::yield_now().await;
    }
}

/// Returns the number of references in its record, or 0 without a record.
fn references(tables: &dyn Tables, at: ClassUnit) -> Result<u64, MetaError> {
    Ok(query::unit(tables, at)?.map_or(0, |row| row.count))
}

async fn hold_deletes(core: &Core, (_, unit): ClassUnit) -> Result<(), MetaError> {
    let reason =
        format!("{unit} counts no references, and an object refers to it: the counts are wrong");
    tracing::error!(reason, "deletes are on hold");
    core.propose_in_term(Command::HoldDeletes {
        reason: Some(reason.clone()),
    })
    .await?;
    Err(MetaError::Failed { reason })
}
