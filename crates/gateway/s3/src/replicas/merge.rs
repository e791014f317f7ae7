//! Merges the tags and the object lock that one version has in two stores, or *sites*, that
//! replicate to each other.
//!
//! Each attribute has a total order, and a merge keeps the greater value. A maximum does not depend
//! on the order of its arguments or on repeats. So all sites end with the same attributes, however
//! the messages were delayed or retried. This is a state-based conflict-free replicated data type.
//!
//! | Attribute | The greater value is |
//! |---|---|
//! | tags | the set that was written later |
//! | retention | the retention that ends later, so a merge never shortens one |
//! | legal hold | the hold that was set later; of the same hold, the state after it was lifted |
//!
//! There is one deliberate exception: a site keeps its legal hold, unless the sender's replication
//! rule also replicates deletes of versions. Otherwise, an intruder at one site could unlock the
//! other site's data.
//!
//! A bucket's default retention, which a site adds to the versions that it receives, takes no part
//! in the merge. It is that site's own decision, and must not lock the version at the site that
//! wrote it.
//!
//! Source: Shapiro et al., "Conflict-free Replicated Data Types", 2011.

use iam::access::lock::{Mode, Retention};

use super::Version;

/// Returns `ours` with each attribute of `theirs` that is greater.
pub fn merged(ours: &Version, theirs: &Version) -> Version {
    let mut merged = ours.clone();
    let their_clocks = theirs.replica.clocks;

    // If the logical clocks are equal, compare the tags themselves, so that all sites choose alike.
    // Such a tie only happens for changes from before the bucket was replicated.
    if (their_clocks.tags, &theirs.tags) > (ours.replica.clocks.tags, &ours.tags) {
        merged.tags.clone_from(&theirs.tags);
        merged.replica.clocks.tags = their_clocks.tags;
    }

    merged.lock.retention = longer(ours.lock.retention, theirs.lock.retention);

    let hold = |version: &Version| {
        let is_lifted = version.lock.legal_hold.map(|is_held| !is_held);
        (version.replica.clocks.legal_hold, is_lifted)
    };
    if hold(theirs) > hold(ours) && (theirs.lifts_hold || !ends_hold(ours, theirs)) {
        merged.lock.legal_hold = theirs.lock.legal_hold;
        merged.replica.clocks.legal_hold = their_clocks.legal_hold;
    }
    debug_assert_eq!(
        longer(ours.lock.retention, merged.lock.retention),
        merged.lock.retention,
        "a merge never shortens a retention"
    );
    debug_assert!(
        theirs.lifts_hold || !ends_hold(ours, &merged),
        "a merge lifts a legal hold only if the sender's rule allows that"
    );
    merged
}

/// Returns the retention that ends later. Of two with the same end, it returns the stricter one.
pub fn longer(one: Option<Retention>, other: Option<Retention>) -> Option<Retention> {
    let rank = |retention: &Retention| (retention.until_ms, retention.mode == Mode::Compliance);
    one.into_iter().chain(other).max_by_key(rank)
}

/// Returns whether `before` has a legal hold, and `after` has none.
pub fn ends_hold(before: &Version, after: &Version) -> bool {
    before.lock.legal_hold == Some(true) && after.lock.legal_hold != Some(true)
}
