//! Decides what a server does when it meets a later generation of its store.
//!
//! A *generation* numbers the metadata of a store, and each recovery begins a new one. The new
//! generation usually replaces the old one. But it can also come from a recovery drill on a copied
//! disk, or from one side of a network partition. So servers of two generations exchange only
//! gossip, until the server of the earlier generation has decided what to do:
//!
//! | It finds | It does |
//! |---|---|
//! | a disk that is in both generations | refuses the later generation for good, as it is a copy |
//! | a restore of a backup on new machines | refuses it too, until an operator chooses it |
//! | that it still serves clients | stops, until an operator chooses |
//! | a change that the recovery lacks | stops, until an operator chooses |
//! | none of these | joins the later one |
//!
//! Example: someone recovers a store from a copy of the disk of server `c`, and connects it to the
//! network. Server `a` sees that the real `c` still responds with this disk, so it knows that this
//! is a copy and keeps serving. If `c` is down, `a` cannot tell, and stops serving until `c`
//! returns.
//!
//! **Guarantee:** only an operator gives up changes that were acknowledged after a recovery.
//! **Limit:** both generations accept changes until they meet.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::status::warning::Step;
use domain::Incarnation;
use domain::backup::Succession;
use serde::{Deserialize, Serialize};

/// Maximum number of refused generations that a server stores. If it forgets an old one, it detects
/// that copy again.
pub const MAX_REFUSED: usize = 64;

/// A server's generation, the recoveries that led to it, and its decisions about other generations.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Lineage {
    /// The generation of its metadata. Without metadata, the generation of its disks. 0 for an
    /// empty server.
    pub generation: u64,
    /// Whether the server has metadata.
    pub has_metadata: bool,
    /// The ids of the server's disks, except those that a later generation has already used.
    pub disks: Vec<Incarnation>,
    /// The *successions*: a record of each recovery that has led to this generation. `None` until
    /// the server's tables are open.
    pub successions: Option<BTreeMap<u64, Succession>>,
    /// The generation that the last restore on new machines has begun (see
    /// [`first_on_new_machines`]). It is known as soon as `successions` is.
    pub first_on_new_machines: Option<u64>,
    /// The generations that this server refuses to join, and ignores.
    pub refused: BTreeSet<u64>,
    /// The generations that ignore this server's generation.
    #[serde(skip)]
    pub refused_by: BTreeSet<u64>,
    /// The later generation because of which this server has stopped serving.
    #[serde(rename = "rival")]
    pub rival_generation: Option<u64>,
    /// Whether the server may have changes that the rival generation lacks, so that an operator
    /// must choose.
    pub needs_choice: bool,
    /// Whether the server has no metadata yet, and takes only that of a restore whose plan names
    /// it. Its generation is 0 until that restore has committed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_restore: bool,
}

/// A server's promise to serve nothing until it knows the outcome of a restore. `server.toml`
/// stores these fields by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Promise {
    /// The name of the restoring server.
    pub server: String,
    /// The id of its job.
    pub job: String,
    /// The generation that the restoring server has until it commits. It is 0 on a new server.
    pub replaced: u64,
    /// The generation of the restored metadata.
    pub generation: u64,
}

impl Promise {
    /// Returns whether the promise keeps a server of this generation from serving.
    pub fn blocks_serving(&self, generation: u64) -> bool {
        generation < self.generation
    }
}

/// Returns the generation that the last restore on new machines has begun, if there was one.
///
/// A succession is recorded under the generation that it has replaced. So the generation that it
/// has begun is the next one among the `ancestors`, or else the `current` one.
pub fn first_on_new_machines(
    successions: &BTreeMap<u64, Succession>,
    ancestors: &BTreeMap<u64, u64>,
    current: u64,
) -> Option<u64> {
    let (replaced, _) = successions
        .iter()
        .rfind(|(_, succession)| **succession == Succession::ON_NEW_MACHINES)?;
    let next = ancestors.keys().find(|ancestor| *ancestor > replaced);
    Some(next.copied().unwrap_or(current))
}

impl Lineage {
    /// Returns whether this store comes from a restore on new machines, and `other` belongs to a
    /// generation from before that restore.
    pub fn was_restored_on_new_machines_after(&self, other: &Self) -> bool {
        self.first_on_new_machines
            .is_some_and(|first| other.generation < first)
    }

    /// Returns whether both generations keep serving, because one of them ignores the other.
    pub fn either_ignores_other(&self, other: &Self) -> bool {
        let ignores = |one: &Self, other: &Self| {
            one.refused.contains(&other.generation) || other.was_restored_on_new_machines_after(one)
        };
        ignores(self, other) || ignores(other, self)
    }

    /// Returns whether this server has metadata of a later generation than `other`.
    pub fn is_after(&self, other: &Self) -> bool {
        self.has_metadata && (1..self.generation).contains(&other.generation)
    }

    /// Returns whether the server is empty, and waits until a restore names it.
    pub fn is_waiting(&self) -> bool {
        self.awaits_restore && self.generation == 0
    }

    /// Returns whether two servers must exchange nothing but gossip.
    pub fn is_apart_from(&self, other: &Self) -> bool {
        let avoids = |one: &Self, other: &Self| {
            one.is_after(other)
                || one.refused.contains(&other.generation)
                || (one.awaits_restore && ![0, one.generation].contains(&other.generation))
                || (one.is_waiting() && !other.is_waiting())
        };
        avoids(self, other) || avoids(other, self)
    }

    /// Returns whether this server's disks serve a caller of this generation. The generation is 0
    /// if the caller names none.
    pub fn admits(&self, caller: u64) -> bool {
        // A server without metadata also admits callers of an earlier generation. They learn from
        // its disks that their metadata is outdated.
        let is_outdated = caller < self.generation && !self.refused_by.contains(&caller);
        let admits_any =
            !self.has_metadata && !self.awaits_restore && (self.generation == 0 || is_outdated);
        !self.refused.contains(&caller) && (caller == 0 || caller == self.generation || admits_any)
    }

    /// Returns whether a later generation, to which these `recoveries` have led, does not descend
    /// from this generation. A recovery records the time up to which it has the changes of the
    /// generation that it replaces. On another branch there is no such time, so it is unknown which
    /// of this generation's changes are missing.
    pub fn is_on_another_branch(&self, recoveries: &BTreeMap<u64, Succession>) -> bool {
        let is_shared = |(replaced, succession): (&u64, &Succession)| {
            let own = self.successions.as_ref().and_then(|all| all.get(replaced));
            own.is_some_and(|own| {
                own.cutoff_ms == succession.cutoff_ms && own.disks == succession.disks
            })
        };
        !recoveries.contains_key(&self.generation) && !recoveries.iter().all(is_shared)
    }

    /// Returns the disks that this server has, and the disks from which it was recovered. If one of
    /// them still responds with the generation `earlier`, the recovery has used a copy of that
    /// disk.
    pub fn sources(&self, earlier: u64) -> impl Iterator<Item = Incarnation> {
        let recorded = self
            .successions
            .iter()
            .filter_map(move |all| all.get(&earlier));
        recorded
            .flat_map(|succession| &succession.disks)
            .chain(&self.disks)
            .copied()
    }

    /// Returns the advice for a server that waits for the operator to choose a generation. Both
    /// sides print it, so it names the servers that have `stopped`, and those of the `recovered`
    /// store.
    pub fn choice(&self, stopped: &[String], recovered: &[String]) -> Option<Step> {
        let rival = self.rival_generation.filter(|_| self.needs_choice)?;
        let stopped = stopped.join(", ");
        let recovered = match recovered {
            [] => "another server".into(),
            names => names.join(", "),
        };
        Some(Step::by_hand(format!(
            "to keep the original store on {stopped} and ignore the recovered one, as after a \
             drill, run `kvfs cluster choose original` (generation {}). To keep the recovered \
             store on {recovered} and give up what it lacks, run `kvfs cluster choose recovered` \
             (generation {rival})",
            self.generation
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a `Lineage` from a word: the generation, then `+` if it has metadata, `!` if it
    /// refuses generation 7, and `w` if it waits for a restore.
    fn server(word: &str) -> Lineage {
        Lineage {
            generation: word[..1].parse().unwrap(),
            has_metadata: word.contains('+'),
            refused: word.contains('!').then_some(7).into_iter().collect(),
            awaits_restore: word.contains('w'),
            ..Lineage::default()
        }
    }

    #[test]
    fn later_recoveries_do_not_count_as_restores_on_new_machines() {
        #[rustfmt::skip]
        let table = [
            // case                              restored from  ancestors      expected
            ("only a recovery",                  vec![],        vec![1],       None),
            ("a restore",                        vec![1],       vec![1],       Some(9)),
            ("a recovery after a restore",       vec![1],       vec![1, 5],    Some(5)),
            ("a drill of the restored store",    vec![1, 7],    vec![1, 5, 7], Some(9)),
        ];
        for (case, restored, ancestors, expected) in table {
            let record = |replaced: &u64| {
                let cutoff_ms = if restored.contains(replaced) { 0 } else { 100 };
                let disks = Vec::new();
                (*replaced, Succession { cutoff_ms, disks })
            };
            let successions = ancestors.iter().map(record).collect();
            let ancestors = ancestors.iter().map(|ancestor| (*ancestor, 0)).collect();
            let found = first_on_new_machines(&successions, &ancestors, 9);
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn generations_exchange_only_gossip() {
        #[rustfmt::skip]
        let table = [
            // case                              own    other apart  admits
            ("one generation",                   "1+",  "1+", false, true),
            ("a recovered server",               "1+",  "7+", true,  false),
            ("a returning server",               "7+",  "1+", true,  false),
            ("disks before they have joined",    "1",   "7+", true,  false),
            ("disks beside outdated metadata",   "7",   "1+", false, true),
            ("an empty server",                  "0",   "7+", false, true),
            ("an empty server that knows a copy", "0!", "7+", true,  false),
            ("a copy without metadata",          "1+!", "7",  true,  false),
            ("two waiting servers",              "0w",  "0w", false, true),
            ("a drill beside the real store",    "0w",  "1+", true,  false),
            ("a server that would create one",   "0w",  "0",  true,  true),
            ("a restore that has not named it",  "0w",  "7+", true,  false),
            ("a restore that has named it",      "7w",  "7+", false, true),
            ("a server that is added later",     "7w",  "0",  false, true),
            ("a waiting server after that",      "7w",  "0w", true,  true),
            ("the real store after that",        "7w",  "1+", true,  false),
        ];
        for (case, own, other, is_apart, admits) in table {
            let [own, other] = [own, other].map(server);
            assert_eq!(own.is_apart_from(&other), is_apart, "{case}");
            assert_eq!(other.is_apart_from(&own), is_apart, "{case}");
            assert_eq!(own.admits(other.generation), admits, "{case}");
        }
    }
}
