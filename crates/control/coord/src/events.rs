//! Records events that only the leader can see: elections, nodes and servers that do not respond,
//! bad files, and chunks that lack copies.
//!
//! All other events are changes of the metadata, which the state machine records by itself (see
//! [`meta::events`]). The stored list of events also shows a new leader what was recorded last, so
//! that it does not repeat those events.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use admin_api::status::CoordInfo;
use api::MetaError;
use domain::event::{Event, EventKind, EventRow};
use domain::member::{DiskId, DiskNames, server_of};
use domain::repair::Rank;
use domain::view::{Health, NodeView};
use meta::{Command, Tables, events, query, totals};

use crate::core::Core;
use crate::core::probes::DOWN_AFTER;

/// Interval between comparisons of the current state with the recorded events.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Time for which chunks must lack copies before an event is recorded. A shorter lack is usually
/// just a slow node that confirms its copy a moment after the put.
const REDUCED_AFTER: Duration = Duration::from_secs(10);

/// The current state according to the recorded events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Recorded {
    /// Nodes that did not respond.
    down: Vec<String>,
    /// Whether chunks lacked copies.
    is_reduced: bool,
}

impl Recorded {
    fn read(tables: &dyn Tables) -> Result<Self, MetaError> {
        let mut recorded = Self::default();
        for (_, row) in events::after(tables, 0, usize::MAX)? {
            recorded.add(&row.event);
        }
        Ok(recorded)
    }

    fn add(&mut self, event: &Event) {
        let node = &event.subject;
        match event.kind {
            EventKind::NodeDown => self.down.push(node.clone()),
            EventKind::NodeUp | EventKind::NodeRemoved | EventKind::CoordinatorRemoved => {
                self.down.retain(|down| down != node);
            }
            EventKind::DataReduced => self.is_reduced = true,
            EventKind::DataComplete => self.is_reduced = false,
            _ => {}
        }
    }
}

/// Records events until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    let leader = core
        .group
        .members()
        .into_iter()
        .find(|member| member.leader);
    let address = leader.map(|leader| leader.address).unwrap_or_default();
    let mut elected = Some(Event::new(EventKind::LeaderElected, address));
    let (mut recorded, mut reduced_since) = (None, None);
    loop {
        let looked = look(&core, &mut elected, &mut recorded, &mut reduced_since).await;
        if let Err(error) = looked {
            // This fails if there is no quorum.
            tracing::debug!(%error, "events were not recorded");
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Records events for the differences between the current state and the recorded state. Reads the
/// list of events only on the first call.
async fn look(
    core: &Core,
    elected: &mut Option<Event>,
    recorded: &mut Option<Recorded>,
    reduced_since: &mut Option<Duration>,
) -> Result<(), MetaError> {
    let tables = core.read().await?;
    let mut known = match recorded.take() {
        Some(known) => known,
        None => Recorded::read(&tables)?,
    };
    let lacking = lacking(core, &tables)?;
    drop(tables);

    let now = core.clock.monotonic();
    let since = (lacking > 0).then(|| reduced_since.unwrap_or(now));
    *reduced_since = since;
    let is_reduced = since.is_some_and(|since| now.saturating_sub(since) >= REDUCED_AFTER);
    let mut news: Vec<_> = elected.iter().cloned().collect();
    news.extend(changed_nodes(core, &known.down));
    news.extend(changed_servers(core, &known.down));
    // During a repair, further bad files add up, so that a failing disk cannot flood the list.
    let bad_files = if !known.is_reduced || lacking == 0 {
        core.bad_files.load(Ordering::Relaxed)
    } else {
        0
    };
    if bad_files > 0 {
        let noun = if bad_files == 1 { "file" } else { "files" };
        let found = format!("a check has found {bad_files} missing or damaged {noun}");
        news.push(Event::new(EventKind::DataReduced, "").with(found));
    } else if is_reduced && !known.is_reduced {
        // The number is a lower bound. Unlike `kvfs status`, it does not treat copies on disks that
        // are merely down as missing.
        news.push(Event::new(EventKind::DataReduced, "").with(format!("at least {lacking}")));
    }
    if lacking == 0 && known.is_reduced {
        news.push(Event::new(EventKind::DataComplete, ""));
    }

    if !news.is_empty() {
        record(core, news.clone()).await?;
        *elected = None;
        core.bad_files.fetch_sub(bad_files, Ordering::Relaxed);
        news.iter().for_each(|event| known.add(event));
    }
    *recorded = Some(known);
    Ok(())
}

/// Adds events to the list.
pub(crate) async fn record(core: &Core, events: Vec<Event>) -> Result<(), MetaError> {
    let recorded = core.propose_in_term(Command::Record { events });
    recorded.await.map(drop)
}

/// Records the name of the disk at `addr` before the disk leaves, unless that was done before.
pub(crate) async fn keep_name(core: &Core, addr: &str) -> Result<(), MetaError> {
    let names = core.disk_names();
    let Some(disk) = DiskId::from_address(addr).filter(|disk| names.knows(disk)) else {
        return Ok(());
    };
    let naming = Event::naming(&disk, &names.disk(&disk));
    let all = events::after(&core.read().await?, 0, usize::MAX)?;
    if all.iter().any(|(_, row)| row.event == naming) {
        return Ok(());
    }
    record(core, vec![naming]).await
}

/// Returns the names of the disks in `page`, including those that their servers no longer have.
pub(crate) fn names_for(
    core: &Core,
    tables: &dyn Tables,
    page: &[(u64, EventRow)],
) -> Result<DiskNames, MetaError> {
    let mut names = core.disk_names();
    let mut disks = page
        .iter()
        .filter_map(|(_, row)| DiskId::from_address(&row.event.subject));
    if disks.any(|disk| !names.knows(&disk)) {
        let all = events::after(tables, 0, usize::MAX)?;
        let newest_first = all.iter().rev();
        for (disk, name) in newest_first.filter_map(|(_, row)| row.event.named_disk()) {
            names.add(disk, name);
        }
    }
    Ok(names)
}

/// Returns events for the servers that have stopped or begun to respond. A server counts as down if
/// its disks and its coordinator are all silent.
fn changed_servers(core: &Core, down: &[String]) -> Vec<Event> {
    let view = core.view.get();
    let members = core.group.members().into_iter();
    let changes = members.filter_map(|member| {
        let server = server_of(&member.address)?;
        let nodes = view.nodes.iter();
        let disks = Vec::from_iter(nodes.filter(|node| server_of(&node.addr) == Some(server)));
        let are_down = !disks.is_empty() && disks.iter().all(|disk| disk.health == Health::Down);
        let is_silent = member.silent_for.is_none_or(|time| time >= DOWN_AFTER);
        let kind = match (is_silent, down.contains(&member.address)) {
            (true, false) if are_down => EventKind::NodeDown,
            (false, true) => EventKind::NodeUp,
            _ => return None,
        };
        Some(Event::new(kind, &member.address))
    });
    changes.collect()
}

/// Returns events for the nodes that were `down` and respond again, and for the nodes that have
/// gone down.
fn changed_nodes(core: &Core, down: &[String]) -> Vec<Event> {
    let problem = |node: &NodeView| {
        core.probes
            .lock()
            .get(&node.id)?
            .describe_problem(&node.addr)
    };
    let change = |node: &NodeView| match (node.health, down.contains(&node.addr)) {
        (Health::Down, false) => {
            let problem = problem(node).unwrap_or_default();
            Some(Event::new(EventKind::NodeDown, &node.addr).with(problem))
        }
        (Health::Up, true) => Some(Event::new(EventKind::NodeUp, &node.addr)),
        _ => None,
    };
    core.view.get().nodes.iter().filter_map(change).collect()
}

/// Returns the number of chunks and stripes that lack copies. In a store that was set up with only
/// one or two disks, one copy on each disk is enough.
fn lacking(core: &Core, tables: &dyn Tables) -> Result<u64, MetaError> {
    let nodes = query::nodes(tables)?;
    let is_intended =
        core.settings.begins_small && nodes.iter().all(|(_, row)| row.site().is_some());
    let counts = |rank: Rank| match (rank, nodes.len()) {
        (Rank::Misplaced, _) => false,
        (Rank::Unreadable, _) => true,
        (_, 1) | (Rank::Waiting, 2) => !is_intended,
        _ => true,
    };
    let totals = totals::totals(tables)?;
    let lacking = totals
        .units
        .iter()
        .filter(|(chunk_health, _)| chunk_health.rank.is_some_and(counts))
        .map(|(_, count)| count.chunks + count.stripes);
    Ok(lacking.sum())
}

/// Returns the events that describe the difference between two lists of coordinators.
pub(crate) fn of_members(before: &[CoordInfo], after: &[CoordInfo]) -> Vec<Event> {
    let find = |list: &[CoordInfo], node| list.iter().find(|member| member.node == node).cloned();
    let removed = before
        .iter()
        .filter(|old| find(after, old.node).is_none())
        .map(|old| Event::new(EventKind::CoordinatorRemoved, &old.addr));
    let new = after.iter().filter_map(|new| {
        let kind = match find(before, new.node) {
            None => EventKind::CoordinatorAdded,
            Some(old) if new.voter && !old.voter => EventKind::CoordinatorPromoted,
            Some(_) => return None,
        };
        Some(Event::new(kind, &new.addr))
    });
    new.chain(removed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_the_group_are_events() {
        let member = |node, voter| CoordInfo {
            node,
            addr: format!("c{node}:9000"),
            voter,
            leader: false,
            lag: None,
            rolled_back: None,
        };
        let before = [member(1, true), member(2, false), member(3, true)];
        let after = [member(1, true), member(2, true), member(4, false)];
        let events = of_members(&before, &after);
        let events: Vec<_> = events
            .iter()
            .map(|event| (event.kind, &*event.subject))
            .collect();
        let expected = [
            (EventKind::CoordinatorPromoted, "c2:9000"),
            (EventKind::CoordinatorAdded, "c4:9000"),
            (EventKind::CoordinatorRemoved, "c3:9000"),
        ];
        assert_eq!(events, expected);
    }
}
