//! Decides what the versions of one key say about an earlier state. It sends no request.

use s3_wire::plans::restore::{Action, Wanted};
use serde::{Deserialize, Serialize};

use super::listing::Entry;

/// The entries of a key so far. Its size does not depend on their number.
#[derive(Serialize, Deserialize)]
pub(super) struct KeyVersions {
    pub key: String,
    pub latest: Entry,
    /// The version or delete marker of the wanted state.
    pub source: Option<Entry>,
    /// The time of the entry that has replaced `source`.
    pub replaced_ms: u64,
    /// Whether there is an entry below `source`.
    pub has_older: bool,
    /// Whether there is a version above `source`.
    pub has_later_version: bool,
    /// The oldest entry so far. It is `None` before the first one is added.
    oldest: Option<Entry>,
    /// Whether all entries so far are delete markers.
    is_only_markers: bool,
}

impl KeyVersions {
    pub fn new(key: String, latest: Entry) -> Self {
        Self {
            key,
            latest,
            source: None,
            replaced_ms: 0,
            has_older: false,
            has_later_version: false,
            oldest: None,
            is_only_markers: true,
        }
    }

    /// Returns the change that counts for a series, given the next entry: its time, and whether it
    /// is a delete.
    pub fn loss(&self, entry: &Entry, wanted: &Wanted) -> Option<(u64, bool)> {
        let lost = match wanted {
            Wanted::LastDeletion => Some(entry).filter(|entry| entry.is_marker),
            Wanted::Series { only_deleted } if !entry.is_marker => {
                let counts = !only_deleted || self.is_only_markers;
                self.oldest.as_ref().filter(|_| counts)
            }
            _ => None,
        };
        lost.map(|later| (later.time_ms, later.is_marker))
    }

    /// Takes the next entry of the key. The newest comes first.
    pub fn add(&mut self, entry: Entry, wanted: &Wanted) {
        let is_wanted = match wanted {
            Wanted::At(time_ms) => entry.time_ms <= *time_ms,
            Wanted::Before(time_ms) => entry.time_ms < time_ms / 1000 * 1000,
            Wanted::DeletedSince(_) => !entry.is_marker,
            Wanted::Previous => !entry.is_marker && self.oldest.is_some(),
            Wanted::Version { id, .. } => !entry.is_marker && entry.id.to_string() == *id,
            Wanted::LastDeletion | Wanted::Replaced | Wanted::Series { .. } => false,
        };
        if self.source.is_some() {
            self.has_older = true;
        } else if is_wanted {
            self.source = Some(entry.clone());
        } else {
            self.replaced_ms = entry.time_ms;
            self.has_later_version |= !entry.is_marker;
        }
        self.is_only_markers &= entry.is_marker;
        self.oldest = Some(entry);
    }

    /// Returns what leads to the wanted state, or `None` if the key stays out of the plan.
    pub fn action(&self, wanted: &Wanted) -> Option<Action> {
        let ends_with_marker = self.oldest.as_ref().is_some_and(|oldest| oldest.is_marker);
        let action = match &self.source {
            Some(source) if source.id == self.latest.id => return None,
            Some(source) if !source.is_marker && self.latest.is_marker => Action::Undelete,
            Some(source) if !source.is_marker => Action::Revert,
            // That marker has hidden something, of which no version is left.
            None if ends_with_marker => Action::Forgotten,
            _ if self.latest.is_marker => return None,
            _ => Action::Delete,
        };
        let comes_back = matches!(action, Action::Undelete | Action::Revert);
        let is_planned = match wanted {
            Wanted::At(_) => true,
            Wanted::DeletedSince(time_ms) => {
                comes_back && self.replaced_ms >= time_ms / 1000 * 1000
            }
            _ => comes_back,
        };
        is_planned.then_some(action)
    }
}

#[cfg(test)]
mod tests {
    use Action::*;

    use super::*;
    use crate::model::VersionId;

    /// Reads entries, the newest first. Each is `v` for a version or `m` for a delete marker, and
    /// its second. Returns them with the seconds of the changes that count for a series.
    fn read(entries: &str, wanted: &Wanted) -> (KeyVersions, Vec<u64>) {
        let entries = entries.split(' ').zip(1..).map(|(word, number)| Entry {
            id: VersionId::Number(number),
            time_ms: word[1..].parse::<u64>().unwrap() * 1000,
            size: 0,
            etag: String::new(),
            is_marker: word.starts_with('m'),
        });
        let mut found = None;
        let mut losses = Vec::new();
        for entry in entries {
            let key = found.get_or_insert_with(|| KeyVersions::new(String::new(), entry.clone()));
            losses.extend(key.loss(&entry, wanted).map(|loss| loss.0 / 1000));
            key.add(entry, wanted);
        }
        (found.unwrap(), losses)
    }

    fn plan(entries: &str, wanted: &Wanted) -> (Option<Action>, Option<u64>) {
        let (key, _) = read(entries, wanted);
        let action = key.action(wanted);
        (action, key.source.map(|source| source.time_ms / 1000))
    }

    #[test]
    fn each_key_returns_to_its_newest_entry_of_that_time() {
        #[rustfmt::skip]
        let cases = [
            // case                             entries        action           source
            ("unchanged",                       "v3 v1",       None,            Some(3)),
            ("changed at that very time",       "v5 v1",       None,            Some(5)),
            ("overwritten twice",               "v8 v7 v3 v1", Some(Revert),    Some(3)),
            ("deleted",                         "m7 v3",       Some(Undelete),  Some(3)),
            ("overwritten and deleted",         "m8 v7 v3",    Some(Undelete),  Some(3)),
            ("deleted and written again",       "v8 m7 v3",    Some(Revert),    Some(3)),
            ("deleted before that time",        "m4 v3",       None,            Some(4)),
            ("deleted before, and again later", "m8 v7 m4 v3", None,            Some(4)),
            ("deleted before, written later",   "v7 m4 v3",    Some(Delete),    Some(4)),
            ("new",                             "v7",          Some(Delete),    None),
            ("new and deleted",                 "m8 v7",       None,            None),
            ("its version has expired",         "m7",          Some(Forgotten), None),
            ("the same, and written again",     "v8 m7",       Some(Forgotten), None),
            ("deleted twice",                   "m8 m7 v3",    Some(Undelete),  Some(3)),
            ("written twice in one second",     "v7 v5 v5",    Some(Revert),    Some(5)),
        ];
        for (case, entries, action, source) in cases {
            assert_eq!(plan(entries, &Wanted::At(5000)), (action, source), "{case}");
        }
    }

    #[test]
    fn an_undo_only_brings_objects_back() {
        #[rustfmt::skip]
        let cases = [
            (Wanted::Before(5999),       "v5 v1",    Some((Revert, 1))),
            (Wanted::Before(5000),       "v7",       None),
            (Wanted::Before(5000),       "m7",       None),
            (Wanted::DeletedSince(5999), "m8 v7 v3", Some((Undelete, 7))),
            (Wanted::DeletedSince(5999), "m5 v3",    Some((Undelete, 3))),
            (Wanted::DeletedSince(5000), "m8 m4 v3", None),
            (Wanted::DeletedSince(5000), "v8 m7 v3", None),
            (Wanted::Previous,           "v8 m7 v3", Some((Revert, 3))),
            (Wanted::Previous,           "m8 v7 v3", Some((Undelete, 7))),
            (Wanted::Previous,           "v8",       None),
        ];
        for (wanted, entries, expected) in cases {
            let (action, source) = plan(entries, &wanted);
            assert_eq!(action.zip(source), expected, "{wanted:?} of {entries}");
            assert_eq!(action.is_some(), expected.is_some(), "{entries}");
        }
    }

    #[test]
    fn a_series_counts_the_changes_that_its_restore_takes_back() {
        let losses = |wanted| read("m9 m8 v7 v6 m5 v4", &wanted).1;
        let series = |only_deleted| Wanted::Series { only_deleted };
        assert_eq!(losses(series(false)), [8, 7, 5]);
        assert_eq!(losses(series(true)), [8]);
        assert_eq!(losses(Wanted::LastDeletion), [9, 8, 5]);
    }
}
