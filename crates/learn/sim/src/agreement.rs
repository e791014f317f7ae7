//! Two checks of the Raft group that every simulation must pass.
//!
//! 1. The members have applied equal entries. Their contents are compared, because a leader that
//!    was set back to a snapshot can give one id to two entries.
//! 2. No member has *withdrawn*, that is, left the group because it has detected a regression.
//!
//! A test that sets a machine back must say so with [`Agreement::expect`], which relaxes the
//! checks. A violation makes [`on_one_thread`](crate::cluster::on_one_thread) panic at its end.
//!
//! Each member is inspected once a second, and when its process ends. So an entry is overlooked if
//! the member purges it within a second.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use consensus::Group;
use domain::Crc32c;
use platform::sync::Mutex;

use crate::process_id::ProcessId;

/// Interval between two inspections of a member.
pub(crate) const INSPECT_EVERY: Duration = Duration::from_secs(1);

thread_local! {
    /// The violations in the clusters that this thread has dropped.
    static VIOLATIONS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// The worst accident that a test causes on purpose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Expected {
    /// No member loses what it has acknowledged.
    #[default]
    NoRollback,
    /// Members may withdraw. Only those that take part at the end must have applied equal entries.
    Rollback,
    /// Two copies of the group may still run at the end, so nothing is checked.
    SplitBrain,
}

/// The entries that the members of a cluster have applied, and their withdrawals.
#[derive(Default)]
pub struct Agreement(Mutex<State>);

#[derive(Default)]
struct State {
    expected: Expected,
    /// The members whose processes run.
    members: BTreeMap<ProcessId, Member>,
    /// The entries of all members, including those whose processes have ended.
    all: History,
    /// The first entry that has differed from the one in `all`.
    conflict: Option<String>,
    withdrawals: BTreeMap<ProcessId, String>,
}

#[derive(Default)]
struct Member {
    /// The index after the last entry in `entries`.
    next: u64,
    entries: Vec<(Position, Content)>,
    has_withdrawn: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    cluster: u128,
    generation: u64,
    index: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Content {
    term: u64,
    crc: Crc32c,
}

/// The entry at each position, and the first machine that has applied it.
#[derive(Default)]
struct History(BTreeMap<Position, (ProcessId, Content)>);

impl Agreement {
    /// Announces an accident that the test causes on purpose. The worst announcement counts.
    pub fn expect(&self, expected: Expected) {
        let mut state = self.0.lock();
        state.expected = state.expected.max(expected);
    }

    /// Returns the machines whose members have withdrawn at any time, with their reasons.
    pub fn withdrawals(&self) -> BTreeMap<ProcessId, String> {
        self.0.lock().withdrawals.clone()
    }

    /// Describes the first position at which different entries were applied, at any time.
    pub fn first_conflict(&self) -> Option<String> {
        self.0.lock().conflict.clone()
    }

    /// Does the same only for the members that run and have not withdrawn.
    pub fn current_conflict(&self) -> Option<String> {
        let state = self.0.lock();
        let mut history = History::default();
        let members = state.members.iter();
        members
            .filter(|(_, member)| !member.has_withdrawn)
            .find_map(|(who, member)| {
                let mut entries = member.entries.iter();
                entries.find_map(|(position, content)| history.add(*who, *position, *content))
            })
    }

    /// Records what a member has done since its last inspection.
    pub(crate) fn inspect(&self, who: ProcessId, group: &Group) {
        // A coordinator without a group has no cluster id, and nobody to agree with.
        if group.is_alone() {
            return;
        }
        let known = self.0.lock().members.get(&who).map(|member| member.next);
        let entries = group.applied_checksums(known.unwrap_or(0));
        let withdrawal = withdrawal_of(group);
        let key = group.key();

        let state = &mut *self.0.lock();
        let member = state.members.entry(who).or_default();
        for (index, term, crc) in entries {
            if index > member.next {
                // A snapshot of the leader may have replaced the effects of the earlier entries.
                member.entries.clear();
            }
            let position = Position {
                cluster: key.cluster,
                generation: key.generation,
                index,
            };
            let content = Content { term, crc };
            member.entries.push((position, content));
            member.next = index + 1;
            if state.conflict.is_none() {
                state.conflict = state.all.add(who, position, content);
            }
        }
        if let Some(why) = withdrawal {
            member.has_withdrawn = true;
            state.withdrawals.entry(who).or_insert(why);
        }
    }

    /// Records that the process of a member has ended.
    pub(crate) fn remove(&self, who: ProcessId) {
        self.0.lock().members.remove(&who);
    }

    /// Runs the checks at the end of a simulation, and keeps their result for [`take_violations`].
    pub(crate) fn conclude(&self) {
        let expected = self.0.lock().expected;
        let violation = match expected {
            Expected::NoRollback => self.first_conflict().or_else(|| {
                let (who, why) = self.withdrawals().pop_first()?;
                Some(format!("{who} has withdrawn without a rollback: {why}"))
            }),
            Expected::Rollback => self.current_conflict(),
            Expected::SplitBrain => None,
        };
        VIOLATIONS.with_borrow_mut(|violations| violations.extend(violation));
    }
}

impl History {
    /// Adds an entry. Describes the conflict if another entry has its position.
    fn add(&mut self, who: ProcessId, position: Position, content: Content) -> Option<String> {
        let (first, known) = *self.0.entry(position).or_insert((who, content));
        (known != content).then(|| {
            format!(
                "{first} and {who} have applied different entries at index {} of generation {}: \
                 {known:?} and {content:?}",
                position.index, position.generation
            )
        })
    }
}

/// Returns the reason if a member has withdrawn from its group.
pub fn withdrawal_of(group: &Group) -> Option<String> {
    // The only other problem of a member is a disk that hangs.
    let problem = group.problem();
    problem.filter(|_| group.must_be_replaced() || !group.hangs())
}

/// Returns the violations in the clusters that this thread has dropped since the last call.
pub(crate) fn take_violations() -> Vec<String> {
    VIOLATIONS.take()
}
