//! Finds out whether a member that must leave has changes which the others lack.
//!
//! Example: `a` is set back to a snapshot from the time when it was the only voter. It elects
//! itself and commits alone, until the real leader reaches it. If no client has written anything
//! meanwhile, `a` has nothing to save, and the store needs no operator.
//!
//! So `a` names *landmarks* from its last change by a user onwards. If the leader has one of them,
//! it has that change too. The first kind of landmark is the fingerprint of an entry.
//!
//! But the leader has usually purged those entries, or has joined with a snapshot. So the second
//! kind is the last event of the cluster before `a` was started again. Each start of an only voter
//! records an event, and the tables keep events far longer than the log keeps entries. If the
//! leader has that event, then the process that made the change has run in the leader's history
//! too.
//!
//! Limit: a process that resumes from a snapshot of its memory records no event. Its own changes
//! are therefore never judged by events. If it is also restarted before any other member reaches
//! it, only the time of its last change reveals that this change is newer than the snapshot.

use std::io;

use domain::event::{EventRow, Retention};
use domain::{Crc32c, codec};
use meta::{Batch, Command};

use crate::log::Log;
use crate::raft::divergence;
use crate::record::{EntryId, Kind, Presence, Voters, damaged};
use crate::tables::Store;
use crate::wire::{History, Landmark};

/// Number of entries that are read at once.
const PAGE: u64 = 64;

/// Maximum number of entries that are searched for a change. An idle store needs hours for them.
const MAX_SEARCHED: usize = 50_000;

/// An entry after which no user has changed anything.
struct LastChange {
    /// The entry with the last change, or a later one if the search has ended before the change.
    at: EntryId,
    /// The wall clock in that entry; 0 if it is not known.
    wall_ms: u64,
    /// The entries after it, the newest first, with their wall clocks.
    later: Vec<(EntryId, u64)>,
}

/// Describes the history of the member `me`, without the landmarks of an only voter.
pub(crate) fn describe_briefly(me: u64, log: &Log, store: &Store) -> History {
    // Read the voters first, so that the summary includes the entry that has named them.
    let applied = store.applied();
    History {
        summary: divergence::summarize(log, store),
        voters: applied.members.voters(me),
        voters_since: applied.voters_since(),
        landmarks: Vec::new(),
    }
}

/// Describes the history of the member `me`. `first_own` is the first index that this process can
/// have written. Blocks.
pub(crate) fn describe(me: u64, first_own: u64, log: &Log, store: &Store) -> io::Result<History> {
    let mut history = describe_briefly(me, log, store);
    // Any other member saves all that it has applied, unless the leader has it.
    if history.voters != Voters::OnlyThisMember {
        return Ok(history);
    }

    let tables = store.snapshot()?;
    let change = last_change(log, tables.index())?;
    let doubling = std::iter::successors(Some(1), |step| Some(step * 2));
    let samples = doubling.map_while(|step| change.later.iter().nth_back(step - 1));
    for id in samples.map(|(id, _)| *id).chain([change.at]) {
        history.landmarks.push(Landmark::Entry(log.fingerprint(id)));
    }

    if change.at.index < first_own {
        let is_of_later_term = |row: &EventRow| {
            let mut later = change.later.iter();
            later.any(|(id, wall_ms)| id.term > change.at.term && *wall_ms == row.time_ms)
        };
        let mut events = cluster_events(&tables, 0)?.into_iter();
        let event = events.rfind(|(_, row)| !is_of_later_term(row));
        history
            .landmarks
            .extend(event.map(|(number, row)| Landmark::Event {
                number,
                crc: checksum(&row),
                change: change.at.index,
                change_ms: change.wall_ms,
            }));
    }
    Ok(history)
}

/// Returns an index up to which this member has the history of another member. Blocks.
pub(crate) fn shared_index(other: &History, log: &Log, store: &Store) -> io::Result<Option<u64>> {
    let Some(applied) = other.summary.applied else {
        return Ok(Some(0));
    };
    let mut shared = None;
    for landmark in other.landmarks.iter().chain([&Landmark::Entry(applied)]) {
        let index = match *landmark {
            Landmark::Entry(entry) => {
                (log.look_for(entry) == Presence::Present).then_some(entry.id.index)
            }
            Landmark::Event {
                number,
                crc,
                change,
                change_ms,
            } => {
                // The other member lacks the next event, so that event is newer than its snapshot.
                let events = cluster_events(&store.snapshot()?, number.saturating_sub(1))?;
                let is_shared = matches!(&events[..], [(found, row), (_, next), ..]
                    if (*found, checksum(row)) == (number, crc) && change_ms <= next.time_ms);
                is_shared.then_some(change)
            }
        };
        shared = shared.max(index);
    }
    Ok(shared)
}

/// Returns whether a user may have changed something after the entry `shared`. Blocks.
pub(crate) fn has_change_after(shared: u64, log: &Log, store: &Store) -> io::Result<bool> {
    Ok(last_change(log, store.applied().index())?.at.index > shared)
}

/// Searches the log backwards from the index `applied`.
fn last_change(log: &Log, applied: u64) -> io::Result<LastChange> {
    let mut later = Vec::new();
    let mut end = applied + 1;
    loop {
        let page = log.read(end.saturating_sub(PAGE), end, usize::MAX)?;
        let Some(first) = page.first() else {
            let at = log.bounds().purged.or(later.last().map(|(id, _)| *id));
            let at = at.ok_or_else(|| damaged("the log has no entries".into()))?;
            return Ok(LastChange {
                at,
                wall_ms: 0,
                later,
            });
        };
        end = first.at.index;

        for entry in page.iter().rev() {
            let batch = (entry.kind == Kind::Commands).then(|| Batch::decode(&entry.body));
            let batch = batch.transpose().map_err(io::Error::other)?;
            let wall_ms = batch.as_ref().map_or(0, |batch| batch.now_ms);
            let is_change =
                batch.is_some_and(|batch| batch.commands.iter().any(Command::is_user_change));
            if is_change || later.len() >= MAX_SEARCHED {
                return Ok(LastChange {
                    at: entry.at,
                    wall_ms,
                    later,
                });
            }
            later.push((entry.at, wall_ms));
        }
    }
}

/// Returns the events about the cluster itself after the number `after`. The events of users do not
/// push them out of the tables.
fn cluster_events(tables: &dyn meta::Tables, after: u64) -> io::Result<Vec<(u64, EventRow)>> {
    let mut events = meta::events::after(tables, after, usize::MAX).map_err(io::Error::other)?;
    events.retain(|(_, row)| row.event.retention() == Some(Retention::Cluster));
    Ok(events)
}

fn checksum(row: &EventRow) -> u32 {
    Crc32c::of(&codec::encode(row)).0
}
