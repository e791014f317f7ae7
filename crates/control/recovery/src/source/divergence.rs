//! Finds the disks that belong to another *history*: a log that begins like the one being
//! recovered, but continues with other entries.
//!
//! Example: the first of two servers is set back to Sunday's snapshot, and accepts puts on Tuesday
//! while the second server is off. The disks of the second server still have Monday's log. Both
//! logs begin alike and have the same generation, a number that only a restore changes. So their
//! lengths do not say which one is right.
//!
//! Each disk therefore contributes *samples*: committed entries that it has stored. A sample
//! belongs to another history if the log that is being read has a different entry at its index.
//! The same is true if its term is out of order, because terms never fall along one log.
//!
//! **Limit:** a sample from before the full backup can only be judged by its term. Counters on the
//! disks, which reveal a regression, cover the remaining cases (see [`super::proof`]).

use std::collections::BTreeSet;

use api::log_replica::LogEntryFingerprint;
use consensus::Group;
use domain::backup::LoggedEntry;

/// The place that a sample comes from.
#[derive(Clone, Debug)]
pub(crate) enum SampleOrigin {
    Disk(String),
    /// The log of the server that runs the recovery.
    Survivor,
}

/// Compares samples with one history, while the entries of that history are read.
#[derive(Default)]
pub(crate) struct Divergence {
    /// The samples. Each disk contributes at most three.
    samples: Vec<(SampleOrigin, LogEntryFingerprint)>,
    /// The disks that have contradicted this history so far.
    pub diverged_disks: BTreeSet<String>,
    /// Whether the log of the server that runs the recovery has contradicted this history.
    pub has_survivor_diverged: bool,
}

impl Divergence {
    pub fn add_sample(&mut self, origin: SampleOrigin, sample: LogEntryFingerprint) {
        self.samples.push((origin, sample));
    }

    /// Compares the samples with consecutive entries of the history.
    pub fn compare_entries(&mut self, generation: u64, entries: &[LoggedEntry]) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return;
        };
        self.compare_terms(generation, (first.term, first.index));
        self.compare_terms(generation, (last.term, last.index));
        self.mark_diverged(generation, |sample| {
            let position = entries.binary_search_by_key(&sample.index, |entry| entry.index);
            position.is_ok_and(|at| LogEntryFingerprint::of(generation, &entries[at]) != *sample)
        });
    }

    /// Compares the samples with an entry of which only the term and the index are known.
    pub fn compare_terms(&mut self, generation: u64, (term, index): (u64, u64)) {
        self.mark_diverged(generation, |sample| {
            sample.term != term && sample.term.cmp(&term) != sample.index.cmp(&index)
        });
    }

    /// Compares the samples with the entries that a server has applied. The server's unapplied
    /// entries are ignored, because they may never have been committed, so a difference would prove
    /// nothing.
    pub async fn compare_log(&mut self, group: &Group) {
        let applied = group.status().applied;
        let indexes = self
            .samples
            .iter()
            .map(|(_, sample)| sample.index.min(applied));
        let first = group.first_entry();
        for index in BTreeSet::from_iter(indexes.map(|index| index.max(first))) {
            // Ignore entries that were purged meanwhile, because they can no longer be compared.
            let entries = group
                .entries(index..=index.min(applied))
                .await
                .unwrap_or_default();
            self.compare_entries(group.key().generation, &entries);
        }
    }

    /// Treats all samples of this generation that come after `index` as belonging to another
    /// history.
    pub fn mark_diverged_after(&mut self, (generation, index): (u64, u64)) {
        self.mark_diverged(generation, |sample| sample.index > index);
    }

    fn mark_diverged(
        &mut self,
        generation: u64,
        contradicts: impl Fn(&LogEntryFingerprint) -> bool,
    ) {
        for (origin, sample) in &self.samples {
            if sample.generation == generation && contradicts(sample) {
                match origin {
                    SampleOrigin::Disk(name) => drop(self.diverged_disks.insert(name.clone())),
                    SampleOrigin::Survivor => self.has_survivor_diverged = true,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_another_history_are_found() {
        let entry = |term, index, command| LoggedEntry {
            term,
            index,
            commands: vec![command],
        };
        let history = [entry(2, 10, 0), entry(2, 11, 0), entry(4, 12, 0)];
        #[rustfmt::skip]
        let cases = [
            // case                            generation  sample           diverges
            ("the same entry",                 1,          entry(2, 11, 0), false),
            ("other commands",                 1,          entry(2, 11, 9), true),
            ("an earlier entry",               1,          entry(1, 5, 9),  false),
            ("a later term before the start",  1,          entry(3, 5, 0),  true),
            ("a later entry",                  1,          entry(4, 20, 9), false),
            ("an earlier term after the end",  1,          entry(3, 20, 0), true),
            ("another generation",             2,          entry(2, 11, 9), false),
        ];
        for (case, generation, sample, diverges) in cases {
            let mut divergence = Divergence::default();
            divergence.add_sample(
                SampleOrigin::Disk("d1".into()),
                LogEntryFingerprint::of(generation, &sample),
            );
            divergence.compare_entries(1, &history);
            assert_eq!(divergence.diverged_disks.contains("d1"), diverges, "{case}");
        }
    }
}
