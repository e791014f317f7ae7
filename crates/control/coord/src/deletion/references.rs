//! Checks once more that no stored object refers to garbage, before that garbage is deleted.
//!
//! A chunk is garbage when its count of references falls to 0. If a bug made a count wrong, an
//! object would lose its data. So before garbage is deleted, the leader reads references. If one of
//! them names garbage, the counts are wrong, and deletes are put on hold until an operator has
//! looked.
//!
//! The number of references that are read depends on the amount of garbage, not on the size of the
//! store. Each check continues where the last one has ended. In a small store, or after a large
//! delete, a check reads all references. Otherwise it reads a sample, which finds a bug that
//! affects many counts, but not every single wrong count. `kvfs fsck` compares all references.

use api::MetaError;
use domain::LogPosition;
use domain::hold::{Hold, HoldCause};
use domain::member::DiskNames;
use domain::stripe::ClassUnit;
use meta::references::{self, Cursor};
use meta::{Tables, query};

use crate::core::Core;

/// Rows that are read at once.
const PAGE: usize = 1000;
/// Maximum amount of garbage in one check. Its ids are in memory, 34 bytes for each.
const MAX_GARBAGE: usize = 1 << 17;
/// Minimum number of references that a check reads, if there are that many. Reading them takes a
/// few milliseconds.
const SAMPLE: usize = 10_000;
/// Number of further references that are read for each garbage chunk or stripe. Reading them costs
/// less than the delete.
const SAMPLE_FOR_EACH: usize = 8;

/// The progress of the checks.
#[derive(Debug, Default)]
pub(crate) struct References {
    /// All garbage from before this log index was checked.
    checked: u64,
    /// Where the next check begins. `None` before the first.
    next: Option<Cursor>,
    /// Whether the last check has left garbage for the next one.
    pub has_left_some: bool,
}

impl References {
    /// Returns the log index before which all garbage is checked, at most `until`.
    pub fn checked(&self, until: u64) -> u64 {
        until.min(self.checked)
    }

    /// Checks the next garbage from before log index `until`. Returns `false` if there is none.
    pub async fn check(&mut self, core: &Core, until: u64) -> Result<bool, MetaError> {
        let (garbage, checked) = garbage(core, self.checked, until).await?;
        self.has_left_some = garbage.len() >= MAX_GARBAGE;
        if garbage.is_empty() {
            return Ok(false);
        }
        self.compare(core, &garbage).await?;
        self.checked = checked;
        Ok(true)
    }

    /// Checks that none of the next references names one of the chunks and stripes in `garbage`.
    async fn compare(&mut self, core: &Core, garbage: &[ClassUnit]) -> Result<(), MetaError> {
        // Each leader begins at a different position, so that frequent elections do not keep
        // checking the same references.
        let applied = core.group.applied().get();
        let generated = || Cursor::at(LogPosition::new(core.entropy.u64() % applied.max(1), 0));
        let first = self.next.unwrap_or_else(generated);

        let (mut at, mut has_wrapped) = (first, false);
        let mut left = SAMPLE + SAMPLE_FOR_EACH * garbage.len();
        while left > 0 && !(has_wrapped && at >= first) {
            let (wrong, read, next) = compare_page(core, garbage, at)?;
            if let Some(wrong) = wrong {
                return hold_deletes(core, wrong).await;
            }
            left = left.saturating_sub(read.max(1));
            if next.is_none() && std::mem::replace(&mut has_wrapped, true) {
                break;
            }
            at = next.unwrap_or_default();
            tokio::task::yield_now().await;
        }
        self.next = Some(at);
        Ok(())
    }
}

/// Returns the sorted garbage that arose from log index `from` up to, but excluding, `until`. The
/// list may be cut short, so this also returns the log index before which it is complete.
async fn garbage(core: &Core, from: u64, until: u64) -> Result<(Vec<ClassUnit>, u64), MetaError> {
    let mut units = Vec::new();
    let mut after = Some(meta::keys::position(LogPosition::new(from, 0)));
    let tables = core.read().await?;
    let mut complete = until.min(tables.index() + 1);
    while after.is_some() {
        let page = query::garbage_page(&tables, complete, after.as_deref(), PAGE)?;
        units.extend(page.rows.iter().map(|row| (row.class, row.unit)));
        if let Some(last) = page.rows.last().filter(|_| units.len() >= MAX_GARBAGE) {
            // The limit is reached. Read only the remaining garbage of this log entry, so that the
            // list ends at an entry boundary.
            complete = last.since.index() + 1;
        }
        after = page.next;
    }
    units.sort_unstable();
    Ok((units, complete))
}

/// Reads one page of references, starting at `from`. Returns a garbage chunk or stripe that is
/// still referenced, if there is one, the number of references read, and the position of the next
/// page.
fn compare_page(
    core: &Core,
    garbage: &[ClassUnit],
    from: Cursor,
) -> Result<(Option<ClassUnit>, usize, Option<Cursor>), MetaError> {
    // A stale read is enough, because the references and their counts come from the same snapshot.
    let tables = core.group.stale_read().map_err(|error| MetaError::Failed {
        reason: error.to_string(),
    })?;
    let (named, next) = references::page(&tables, from, PAGE)?;
    for at in &named {
        // If the count is above 0, an upload has reused the chunk or stripe since it became
        // garbage, which is normal.
        if garbage.binary_search(at).is_ok() && count(&tables, *at)? == 0 {
            return Ok((Some(*at), 0, None));
        }
    }
    Ok((None, named.len(), next))
}

/// Returns the reference count of a chunk or stripe, or 0 if it has no record.
fn count(tables: &dyn Tables, at: ClassUnit) -> Result<u64, MetaError> {
    Ok(query::unit(tables, at)?.map_or(0, |row| row.count))
}

async fn hold_deletes(core: &Core, (_, unit): ClassUnit) -> Result<(), MetaError> {
    let unit = unit.to_string();
    let hold = Hold::new(
        HoldCause::WrongReferenceCount { unit },
        core.clock.wall_ms(),
    );
    let reason = hold.describe(&DiskNames::default());
    tracing::error!(
        reason,
        "deletes are on hold, because a reference count is wrong and garbage collection could \
         delete live data; see `kvfs status`"
    );
    let command = meta::hold_command(&core.read_any().await?, hold.cause)?;
    core.propose_in_term(command).await?;
    Err(MetaError::Failed { reason })
}
