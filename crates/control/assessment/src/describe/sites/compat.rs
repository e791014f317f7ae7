//! Describes the replication of a store whose leader runs an old release.

use std::collections::BTreeSet;

use api::history::CursorInfo;
use domain::feed::Reader;
use domain::plural::counted_as;

use crate::describe::figures::some_of;

/// Describes replication for a leader before release 0.8, which sends no replication report. It
/// only lists the readers of the buckets' change feeds, where each rule is one reader. That list
/// ends after 100 readers, and does not say which rules are paused. So the sentence gives a lower
/// bound, and does not say whether the rules work.
///
/// Last needed by release 0.7.
pub(super) fn describe_readers(readers: &[CursorInfo]) -> Option<String> {
    let rules = readers
        .iter()
        .filter(|reader| reader.kind == Reader::Replication.name());
    let buckets: BTreeSet<_> = rules.clone().map(|rule| &rule.bucket).collect();
    let targets: BTreeSet<_> = rules.map(|rule| rule.name.clone()).collect();
    (!targets.is_empty()).then(|| {
        format!(
            "{}: at least {} replicated; the leader is older than 0.8, so see `kvfs status -v` \
             for their state",
            some_of(&Vec::from_iter(targets), "and"),
            counted_as(buckets.len(), "bucket is", "buckets are")
        )
    })
}
