//! The placement scan: plans all chunks and stripes again after a change of the nodes. To *plan*
//! one is to compute which of its files must be created or deleted.
//!
//! Losing, adding or draining a node, or changing its class, domain or weight, changes where chunks
//! belong. The records do not say which chunks are affected, because an index by node would slow
//! down every write. So the leader reads all records, plans those that the change can affect
//! (`domain::repair::ChangedNodes`), and lets the state machine correct those whose plan has
//! changed. That takes less time than copying the data of the node.
//!
//! The progress is in the tables, so another leader can continue. If the nodes change during a
//! scan, the scan continues to the last record, wraps around, and ends at the record that it had
//! reached when they changed:
//!
//! ```text
//! records    0 . . . . . . . . . 9
//! pass 1     =======>|                the nodes change here
//!                     ==========>
//! pass 2     =======>|                complete
//! ```
//!
//! So ten changes during one pass cost two passes at most.
//!
//! The scan yields to busy clients, until it finds a unit without redundancy. The records are in
//! the order of their hashes, so if a loss has left many such units, the first pages have some.

use std::sync::Arc;
use std::time::Duration;

use api::MetaError;
use api::pass::{PassKind, Share};
use domain::repair::{self, Rank};
use meta::{Command, MAX_UNITS, Table, Tables, query};

use crate::core::Core;
use crate::repair::reconcile::silent_disks;

/// Records that are read at once.
const PAGE: usize = 1024;

/// Records after which the progress is stored, even if nothing has changed.
const SAVE_EVERY: usize = 64 * PAGE;

/// The share of the time in which the scan works. It is large, because repairs wait for the scan.
const SHARE: Share = Share::percent(50);

/// The share while clients are busy and the queue has at least `LONG_QUEUE` entries. Repairs then
/// have enough to do, and make better use of the budget that both share.
const SHARE_WHEN_AHEAD: Share = Share::percent(10);
const LONG_QUEUE: u64 = 16 * PAGE as u64;

/// Maximum pause with that share, so that the scan soon notices a further loss.
const MAX_REST_WHEN_AHEAD: Duration = Duration::from_secs(5);

/// Pause after an error, and between two checks for a change of the nodes.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Scans the records after each change of the nodes, until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    let mut view = core.view.subscribe();
    loop {
        if let Err(error) = complete(&core).await {
            tracing::warn!(%error,
                "the search for missing or misplaced copies was interrupted, will continue");
            tokio::time::sleep(LOOK_EVERY).await;
            continue;
        }
        core.work.notify_one();
        let known = core.view.get().epoch;
        let changed = view.wait_for(|view| view.epoch != known);
        tokio::time::timeout(LOOK_EVERY, changed).await.ok();
    }
}

/// Scans until all records were planned with the current nodes.
pub(crate) async fn complete(core: &Core) -> Result<(), MetaError> {
    let mut unsaved = 0;
    let mut pass = None;
    let mut is_urgent = false;
    let mut scan = query::placement_scan(&core.read().await?)?;
    loop {
        let cannot_wait = is_urgent || pass.is_none();
        let step = core.budget.step_unless(move || cannot_wait).await;
        let begun = core.clock.monotonic();
        let tables = core.read().await?;
        let layout = core.layout(&tables)?;
        if scan.is_complete(layout.epoch) {
            return Ok(());
        }
        if scan.epoch != layout.epoch {
            scan = scan.restarted(layout.epoch, core.clock.wall_ms());
            pass = None;
        }

        let after = Some(&scan.at[..]).filter(|at| !at.is_empty());
        let page = query::unit_page(&tables, after, PAGE)?;
        let changed_nodes = query::changed_nodes(&tables)?;
        let changed_nodes = changed_nodes.map(|nodes| repair::ChangedNodes::new(&layout, nodes));
        let total = tables.count(Table::Chunks)? + tables.count(Table::Stripes)?;
        let is_ahead = tables.count(Table::Repair)? >= LONG_QUEUE;
        drop(tables);
        let silent = silent_disks(core);
        pass.get_or_insert_with(|| core.group.passes().begin(PassKind::Placement, "", total))
            .advance(page.rows.len() as u64);
        unsaved += page.rows.len();
        let mut changed = Vec::new();
        for (at, row) in &page.rows {
            if changed_nodes
                .as_ref()
                .is_some_and(|changed| !changed.may_affect(*at, row))
            {
                continue;
            }
            let (class, unit) = *at;
            let is_stale = || row.replicas().any(|(_, _, copy)| !layout.counts(copy));
            let planned = repair::plan(class, &unit, row, &layout).chunk_health();
            if row.count > 0 && (planned != row.chunk_health || is_stale()) {
                changed.push(*at);
                let is_exposed = planned.has_lost_all_redundancy(silent)
                    || planned.rank == Some(Rank::Unreadable);
                is_urgent |= is_exposed && planned != row.chunk_health;
            }
        }
        scan.advance(page.next, core.clock.wall_ms());

        let (is_complete, mut is_saved) = (scan.is_complete(layout.epoch), false);
        let mut changed = changed.chunks(MAX_UNITS).peekable();
        while let Some(units) = changed.next() {
            // Store the progress only with the last batch. Otherwise the next leader could skip the
            // remaining chunks and stripes.
            let scan = changed.peek().is_none().then(|| scan.clone());
            is_saved = scan.is_some();
            let units = units.to_vec();
            core.propose_in_term(Command::Review { units, scan })
                .await?;
        }
        if !is_saved && (is_complete || unsaved >= SAVE_EVERY) {
            let (units, scan) = (Vec::new(), Some(scan.clone()));
            core.propose_in_term(Command::Review { units, scan })
                .await?;
            is_saved = true;
        }
        if is_saved {
            unsaved = 0;
        }
        if is_complete {
            return Ok(());
        }
        drop(step);
        let worked = core.clock.monotonic().saturating_sub(begun);
        let rest = if is_ahead && !is_urgent && core.budget.has_busy_clients() {
            SHARE_WHEN_AHEAD.rest_after(worked).min(MAX_REST_WHEN_AHEAD)
        } else {
            SHARE.rest_after(worked)
        };
        tokio::time::sleep(rest).await;
    }
}
