//! The phases of a recovery or a restore, and the one function that checks each change of phase.
//! [The documentation of the crate](crate) explains the phases.
//!
//! Each [`Change`] carries the facts on which it relies. The code that asks for a change has
//! already checked them, so a refusal here reveals a bug, and keeps that bug from destroying data.

use platform::invariant::Violation;

use crate::source::Source;

/// How far a recovery or a restore has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The job has ended before its commit, and the store is unchanged.
    Abandoned,
    /// The operator has accepted the losses, and nothing is written yet.
    Planned,
    /// The new generation is written and verified beside the current metadata.
    Staged,
    /// All other servers have promised to serve nothing until they know the outcome of a restore.
    Promised,
    /// The new generation has replaced the old one. There is no way back, except another restore.
    Committed,
    /// A restored store takes in its disks, and gets the data that they lack. It is not ready.
    Filling,
    /// The store serves clients, but deletes nothing from its disks.
    Held,
    /// The hold and all pauses have ended.
    Done,
}

/// A step to another phase, with the facts that must allow it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change {
    Stage {
        generation: u64,
        /// The highest generation that the host knows to be in use.
        latest_generation: u64,
        has_hold: bool,
    },
    Promise {
        /// Number of servers in the plan that have not promised.
        serving_servers: usize,
    },
    Commit,
    Abandon,
    Fill,
    Hold {
        /// Whether the store still waits for the data of a restore.
        lacks_data: bool,
    },
    Finish {
        has_compared_disks: bool,
        /// Whether the operator has yet to choose between two histories of the metadata.
        awaits_choice: bool,
    },
}

/// The phase of one recovery or restore.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PhaseTracker {
    source: Source,
    phase: Phase,
}

impl PhaseTracker {
    /// Begins in `phase`. A job begins with its plan. A command begins where the store says that it
    /// is, because an earlier command may have run the phases before.
    pub fn new(source: Source, phase: Phase) -> Self {
        Self { source, phase }
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns the phase to which `change` would lead. Call this before a step that cannot be
    /// undone, and [`Self::advance`] after that step.
    pub fn check(&self, change: Change) -> Result<Phase, Violation> {
        let next = next_phase(self.source, self.phase, change);
        let broken_rule = next.err().unwrap_or_default();
        platform::invariant!(next.is_ok(), "{broken_rule}: {self:?}, {change:?}")?;
        Ok(next.unwrap_or(self.phase))
    }

    /// Makes a change. After an error, the caller must stop.
    pub fn advance(&mut self, change: Change) -> Result<(), Violation> {
        self.phase = self.check(change)?;
        tracing::info!(source = ?self.source, phase = ?self.phase,
            "the recovery or restore has entered a phase");
        Ok(())
    }
}

/// Returns the phase after a change, or the rule that forbids the change.
fn next_phase(source: Source, phase: Phase, change: Change) -> Result<Phase, &'static str> {
    let require = |holds: bool, rule| if holds { Ok(()) } else { Err(rule) };
    let is_restore = source.is_restore();
    match (phase, change) {
        (
            Phase::Planned,
            Change::Stage {
                generation,
                latest_generation,
                has_hold,
            },
        ) => {
            let rule = "a new generation must be later than all that are in use";
            require(generation > latest_generation, rule)?;
            require(has_hold, "a new generation must hold deletes")?;
            Ok(Phase::Staged)
        }
        (Phase::Staged, Change::Promise { serving_servers }) if is_restore => {
            let rule = "all other servers must stop before a restore commits";
            require(serving_servers == 0, rule)?;
            Ok(Phase::Promised)
        }
        (Phase::Staged, Change::Commit) if !is_restore => Ok(Phase::Committed),
        (Phase::Promised, Change::Commit) => Ok(Phase::Committed),
        (Phase::Planned | Phase::Staged | Phase::Promised, Change::Abandon) => Ok(Phase::Abandoned),
        (Phase::Committed, Change::Fill) if is_restore => Ok(Phase::Filling),
        (Phase::Committed, Change::Hold { .. }) if !is_restore => Ok(Phase::Held),
        (Phase::Filling, Change::Hold { lacks_data }) => {
            require(!lacks_data, "a restore must get its data first")?;
            Ok(Phase::Held)
        }
        (
            Phase::Held,
            Change::Finish {
                has_compared_disks,
                awaits_choice,
            },
        ) => {
            let rule = "the disks must be compared with the metadata before a hold ends";
            require(has_compared_disks, rule)?;
            let rule = "a hold must protect both histories until one is chosen";
            require(!awaits_choice, rule)?;
            Ok(Phase::Done)
        }
        _ => Err("the phases must follow each other in their order"),
    }
}

#[cfg(test)]
mod tests {
    use super::Phase::*;
    use super::*;

    const fn stage(generation: u64, has_hold: bool) -> Change {
        Change::Stage {
            generation,
            latest_generation: 7,
            has_hold,
        }
    }

    const fn finish(has_compared_disks: bool, awaits_choice: bool) -> Change {
        Change::Finish {
            has_compared_disks,
            awaits_choice,
        }
    }

    /// Returns each pair of phases between which some change leads.
    fn possible_changes(source: Source) -> Vec<(Phase, Phase)> {
        let changes = [
            stage(8, true),
            Change::Promise { serving_servers: 0 },
            Change::Commit,
            Change::Fill,
            Change::Hold { lacks_data: false },
            finish(true, false),
            Change::Abandon,
        ];
        let mut pairs = Vec::new();
        for phase in [
            Abandoned, Planned, Staged, Promised, Committed, Filling, Held, Done,
        ] {
            let reached = changes.map(|change| next_phase(source, phase, change));
            pairs.extend(reached.into_iter().flatten().map(|next| (phase, next)));
        }
        pairs
    }

    #[test]
    fn restore_passes_through_every_phase() {
        let expected = [
            (Planned, Staged),
            (Planned, Abandoned),
            (Staged, Promised),
            (Staged, Abandoned),
            (Promised, Committed),
            (Promised, Abandoned),
            (Committed, Filling),
            (Filling, Held),
            (Held, Done),
        ];
        assert_eq!(possible_changes(Source::RestorePoint), expected);
        assert_eq!(possible_changes(Source::File), expected);
    }

    #[test]
    fn recovery_asks_for_no_promises_and_copies_no_data() {
        for source in [Source::Disks, Source::Survivor] {
            let mut pairs = possible_changes(source);
            pairs.retain(|(from, to)| ![Promised, Filling].contains(from) && *to != Abandoned);
            let expected = [
                (Planned, Staged),
                (Staged, Committed),
                (Committed, Held),
                (Held, Done),
            ];
            assert_eq!(pairs, expected);
        }
    }

    #[test]
    fn change_is_refused_if_its_facts_do_not_allow_it() {
        let serving = Change::Promise { serving_servers: 1 };
        let lacking = Change::Hold { lacks_data: true };
        #[rustfmt::skip]
        let cases = [
            // case                       phase    change                broken rule
            ("a generation in use",       Planned, stage(7, true),       "must be later"),
            ("no hold",                   Planned, stage(8, false),      "must hold deletes"),
            ("a server still serves",     Staged,  serving,              "must stop"),
            ("data is missing",           Filling, lacking,              "must get its data"),
            ("no comparison",             Held,    finish(false, false), "must be compared"),
            ("two histories",             Held,    finish(true, true),   "both histories"),
        ];
        for (case, phase, change, rule) in cases {
            let found = next_phase(Source::RestorePoint, phase, change);
            assert!(found.is_err_and(|text| text.contains(rule)), "{case}");
        }
    }
}
