//! The decisions that a server records about later generations, and the rules that lead to them. A
//! *generation* numbers the metadata of a store, and each recovery begins a new one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::Report;
use crate::generations::{Lineage, MAX_REFUSED, Promise};

/// The decisions about later generations. `server.toml` stores these fields by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Decisions {
    /// The generations that the server ignores.
    pub refused: BTreeSet<u64>,
    /// The generation that the server is joining.
    pub chosen: Option<u64>,
    /// The later generation because of which the server has stopped serving.
    #[serde(rename = "rival")]
    pub rival_generation: Option<u64>,
    /// The incarnations (ids generated at formatting) of the disks from which the rival
    /// generation was recovered.
    pub rival_disks: BTreeSet<String>,
    /// Whether the store was serving clients when it met the rival generation.
    pub was_serving: bool,
    /// The last promise to a server that restores a backup. It has no effect once this server has
    /// the generation of that restore.
    pub promise: Option<Promise>,
}

/// What a server does about the latest generation that it has met.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// Ignore that generation for good, because it was recovered from a copy of a disk.
    Refuse,
    /// Join it, because no responding server of this generation has metadata to lose.
    Join,
    /// Wait for the decision of the servers that have metadata.
    Wait,
    /// Stop all changes, and continue with [`after_stop`].
    Stop,
}

/// What a server does after it has stopped for a later generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterStop {
    /// Let the operator choose a generation.
    Ask,
    /// Wait until a server of the later generation has opened its tables.
    Wait,
    /// Join if this server's log has no change after the recovery's cutoff, and otherwise let the
    /// operator choose.
    JoinIfUnchanged {
        /// The time up to which the recovery has the changes of this generation. `kvfs meta
        /// restore` and older releases record none.
        cutoff_ms: Option<u64>,
    },
}

impl Decisions {
    /// Ignores these generations from now on, except one that the server is joining, or has
    /// promised to join. If the server has stopped serving because of one of them, it serves again.
    pub fn refuse(&mut self, generations: impl IntoIterator<Item = u64>) {
        let promised = self.promise.as_ref().map(|promise| promise.generation);
        let wanted = [self.chosen, promised];
        let others = generations.into_iter();
        self.refused
            .extend(others.filter(|other| !wanted.contains(&Some(*other))));
        while self.refused.len() > MAX_REFUSED {
            self.refused.pop_first();
        }
        self.rival_generation
            .take_if(|rival| self.refused.contains(rival));
    }
}

/// Returns the server that executes a recovery, and so begins the next generation. All servers
/// choose the same one from the same `reports`, so two operators cannot begin two generations.
pub fn recovering_server(reports: BTreeMap<String, Report>) -> Option<String> {
    let best = reports.into_iter().max_by_key(|(name, report)| {
        (
            report.log.map(|log| log.generation),
            report.leads,
            // Rank a server last if its log has changes that a regression has lost. That log may be
            // longer, but the server has saved it in a file that any other server can read. The
            // current history can only be read on a server that has it.
            !report.has_given_up_changes && !report.has_diverged,
            report.log,
            !report.formatted.is_empty(),
            Reverse(name.clone()),
        )
    });
    best.map(|(name, _)| name)
}

/// Decides about a later generation. `sources` are the incarnations of the disks from which it was
/// recovered, and `peers` are the other servers of this generation that respond.
pub fn react(own: &Lineage, peers: &[Lineage], sources: &BTreeSet<String>) -> Reaction {
    let mut disks = peers.iter().chain([own]).flat_map(|server| &server.disks);
    if disks.any(|disk| sources.contains(&disk.to_string())) {
        Reaction::Refuse
    } else if own.has_metadata {
        Reaction::Stop
    } else if peers.iter().any(|peer| peer.has_metadata) {
        Reaction::Wait
    } else {
        Reaction::Join
    }
}

/// Decides whether a stopped server may join the generation of the `later` servers by itself.
pub fn after_stop(
    own: &Lineage,
    was_serving: bool,
    peers: &[Lineage],
    later: &[Lineage],
) -> AfterStop {
    // If a peer waits for the operator's choice, ask too. That peer may have changes that this
    // server's log does not show.
    if was_serving || peers.iter().any(|peer| peer.needs_choice) {
        return AfterStop::Ask;
    }
    match later.iter().find_map(|other| other.successions.as_ref()) {
        Some(successions) if own.is_on_another_branch(successions) => AfterStop::Ask,
        Some(successions) => AfterStop::JoinIfUnchanged {
            cutoff_ms: successions
                .get(&own.generation)
                .map(|succession| succession.cutoff_ms),
        },
        None if later.is_empty() => AfterStop::Ask,
        None => AfterStop::Wait,
    }
}

#[cfg(test)]
mod tests {
    use domain::Incarnation;
    use domain::backup::Succession;

    use super::*;

    /// Parses a server of generation 1: the incarnation of its disk, then `+` if it has metadata,
    /// and `?` if it needs a choice.
    fn server(word: &str) -> Lineage {
        Lineage {
            generation: 1,
            disks: vec![Incarnation(word[..1].parse().unwrap())],
            has_metadata: word.contains('+'),
            needs_choice: word.contains('?'),
            ..Lineage::default()
        }
    }

    #[test]
    fn the_server_with_the_newest_wanted_log_recovers() {
        let report = |(generation, index, words): (u64, u64, &str)| Report {
            log: (generation > 0).then_some(crate::LogEnd {
                generation,
                term: 1,
                index,
            }),
            leads: words == "leads",
            has_given_up_changes: words == "given up",
            has_diverged: words == "diverged",
            formatted: Vec::from_iter((words == "disks").then_some(1)),
            ..Report::default()
        };
        #[rustfmt::skip]
        let table = [
            // case                     a: generation, index  b                 server
            ("equal servers",           (1, 5, ""),           (1, 5, ""),       "a"),
            ("a longer log",            (1, 5, ""),           (1, 6, ""),       "b"),
            ("a later generation",      (1, 9, "leads"),      (2, 1, ""),       "b"),
            ("the leader",              (1, 9, ""),           (1, 5, "leads"),  "b"),
            ("changes were given up",   (1, 9, "given up"),   (1, 5, ""),       "b"),
            ("the earlier history",     (1, 9, "diverged"),   (1, 5, ""),       "b"),
            ("only that has a log",     (1, 9, "diverged"),   (0, 0, "disks"),  "a"),
            ("no metadata, but disks",  (0, 0, ""),           (0, 0, "disks"),  "b"),
        ];
        for (case, a, b, expected) in table {
            let reports = BTreeMap::from([("a".into(), report(a)), ("b".into(), report(b))]);
            assert_eq!(recovering_server(reports).unwrap(), expected, "{case}");
        }
    }

    #[test]
    fn a_generation_from_a_copied_disk_is_refused() {
        let sources = BTreeSet::from([Incarnation(9).to_string()]);
        #[rustfmt::skip]
        let table = [
            // case                           own   peer  reaction
            ("a copy of its own disk",        "9+", "2+", Reaction::Refuse),
            ("a copy of a peer's disk",       "1+", "9",  Reaction::Refuse),
            ("a real recovery",               "1+", "2",  Reaction::Stop),
            ("only a peer has metadata",      "1",  "2+", Reaction::Wait),
            ("no server has metadata",        "1",  "2",  Reaction::Join),
        ];
        for (case, own, peer, expected) in table {
            let found = react(&server(own), &[server(peer)], &sources);
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn a_stopped_server_joins_only_if_its_log_can_show_that_nothing_is_lost() {
        use AfterStop::{Ask, Wait};
        let join = |cutoff_ms| AfterStop::JoinIfUnchanged { cutoff_ms };
        let recovered = |replaced: &[u64]| {
            let succession = Succession {
                cutoff_ms: 100,
                disks: Vec::new(),
            };
            let records = replaced.iter().map(|old| (*old, succession.clone()));
            vec![Lineage {
                successions: Some(BTreeMap::from_iter(records)),
                ..Lineage::default()
            }]
        };
        let starting = vec![Lineage::default()];
        #[rustfmt::skip]
        let table = [
            // case                         served  peer   later servers     next step
            ("a recorded recovery",         false,  "2+",  recovered(&[1]),  join(Some(100))),
            ("a restore without a record",  false,  "2+",  recovered(&[]),   join(None)),
            ("it has served clients",       true,   "2+",  recovered(&[1]),  Ask),
            ("a peer has changes",          false,  "2+?", recovered(&[1]),  Ask),
            ("another branch",              false,  "2+",  recovered(&[5]),  Ask),
            ("the other one is starting",   false,  "2+",  starting,         Wait),
            ("the other one is gone",       false,  "2+",  Vec::new(),       Ask),
        ];
        for (case, was_serving, peer, later, expected) in table {
            let found = after_stop(&server("1+"), was_serving, &[server(peer)], &later);
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn a_refusal_ends_a_stop_and_spares_the_chosen_generation() {
        let mut decided = Decisions {
            chosen: Some(99),
            rival_generation: Some(98),
            ..Decisions::default()
        };
        decided.refuse(1..100);
        assert_eq!(decided.rival_generation, None);
        assert_eq!(decided.refused, BTreeSet::from_iter(35..99));
    }
}
