//! Finds the patterns of a filter that do not do what their author expects.

use std::collections::BTreeSet;

use bootstrap::shell::quote;

use super::directory::ancestors;
use super::plan::Plan;

impl Plan {
    /// Returns the sizes of the files that a run deletes: those that only the destination has, or
    /// the originals of a move.
    pub fn deleted_sizes(&self) -> impl Iterator<Item = u64> {
        let moved = self.sizes().filter(|_| self.rules.moves);
        self.surplus_sizes().chain(moved)
    }

    /// Adds a warning if the filter admits a name that it was probably meant to exclude. If the run
    /// `deletes` that name, the warning also goes into `rejected_arguments`.
    pub(super) fn review(&mut self, name: &[u8], deletes: bool) {
        let filter = &self.rules.filter;
        if deletes && let Some(bare) = filter.misses_top_level(name) {
            self.rejected_arguments.insert(format!(
                "{} does not match at the top level of the folder; add --exclude {word} to keep \
                 those files, or --include {word} to delete them",
                quote(&format!("*/{bare}")),
                word = quote(bare)
            ));
        }
        if filter.is_empty() || filter.matching(name).next().is_some() {
            return;
        }
        let mut found = BTreeSet::new();
        for folder in ancestors(name).map(String::from_utf8_lossy) {
            let Some(text) = filter.names_folder(&folder) else {
                continue;
            };
            let bare = text.trim_start_matches("*/");
            let below = quote(&format!("{bare}/*"));
            let advice = if text == folder || bare.starts_with('*') {
                below
            } else {
                format!("{below} and {}", quote(&format!("*/{bare}/*")))
            };
            let explanation =
                format!("--exclude {text} does not exclude the files below it; write {advice}");
            if text == folder || !self.matched.contains(text) {
                found.insert(explanation);
            } else if deletes {
                // The pattern matches files elsewhere, and may be meant only for those.
                found.insert(format!(
                    "{explanation}, or add --include {} to delete those files",
                    quote(&format!("{folder}/*"))
                ));
            }
        }
        found.extend(filter.lone_include().map(needs_exclude));
        if deletes {
            self.rejected_arguments.extend(found.clone());
        }
        self.warnings.append(&mut found);
    }

    /// Notes which patterns match a name of either side.
    pub(super) fn note_matches(&mut self, name: &[u8]) {
        for text in self.rules.filter.matching(name) {
            if !self.matched.contains(text) {
                self.matched.insert(text.into());
            }
        }
    }

    /// Adds a warning for each pattern that had no effect, and rejects those whose author must have
    /// meant other files than the run deletes. Call it after all names were seen.
    pub(super) fn review_patterns(&mut self) {
        let deletes = self.deleted_sizes().next().is_some();
        let filter = &self.rules.filter;
        for (nth, (text, includes)) in filter.patterns().enumerate() {
            let is_idle = nth == 0 || deletes && filter.is_other_extension(nth);
            if includes && is_idle {
                // If a later `--exclude` covers the pattern, the run deletes less than was meant.
                if deletes && nth > 0 && filter.admits(text.as_bytes()) {
                    self.rejected_arguments.insert(needs_exclude(text));
                }
                self.warnings.insert(needs_exclude(text));
            } else if has_alternatives(text) && !self.matched.contains(text) {
                let explanation = format!(
                    "the pattern '{text}' matches nothing, because braces are ordinary characters; \
                     repeat the option for each alternative"
                );
                if deletes {
                    self.rejected_arguments.insert(explanation.clone());
                }
                self.warnings.insert(explanation);
            } else if deletes && !self.matched.contains(text) {
                self.warnings.insert(format!(
                    "the pattern '{text}' matches nothing; it is compared with whole names below \
                     the source and the destination"
                ));
            }
        }
    }
}

/// Returns whether a shell would expand the braces of a pattern, as in `*.{jpg,pdf}` or `{1..9}`.
fn has_alternatives(text: &str) -> bool {
    let mut braced = text
        .split('{')
        .skip(1)
        .filter_map(|rest| rest.split_once('}'));
    braced.any(|(inside, _)| inside.contains(',') || inside.contains(".."))
}

fn needs_exclude(text: &str) -> String {
    format!("--include {text:?} needs an earlier --exclude, such as '*'")
}
