//! Decides when failures amount to a *stall*, the reason why a move does not advance.
//!
//! Each report of a stall is a commit. So a failure counts only once it has lasted for a while
//! without any success, and the text of a reported stall changes rarely.

use std::collections::BTreeMap;
use std::time::Duration;

use domain::BucketName;
use domain::moving::freeing::{EndCheck, Freeing};
use domain::moving::{MoveState, SourceError, Stall};
use tokio::time::Instant;

/// The time for which a failure must last. An election or the restart of a source is shorter.
const LASTS: Duration = Duration::from_secs(10);

/// A kind of work on a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    Fetch,
    /// The duties of the move's worker.
    Duties,
}

/// The last failure of each kind of work, and the time of the first one since the last success.
#[derive(Default)]
pub(crate) struct Stalls(BTreeMap<(BucketName, Work), (Stall, Instant)>);

impl Stalls {
    /// Records a failure, or with `None` a success.
    pub fn note(&mut self, bucket: &BucketName, work: Work, stall: Option<Stall>, now: Instant) {
        let key = (bucket.clone(), work);
        let since = self.0.remove(&key).map_or(now, |known| known.1);
        self.0.extend(stall.map(|stall| (key, (stall, since))));
    }

    /// Forgets the failures of the buckets whose moves have ended.
    pub fn retain(&mut self, has_move: impl Fn(&BucketName) -> bool) {
        self.0.retain(|key, _| has_move(&key.0));
    }

    /// Returns whether the fetches of a move keep failing, for another reason than a lack of space.
    pub fn do_fetches_fail(&self, bucket: &BucketName, now: Instant) -> bool {
        let stall = self.lasting(bucket, Work::Fetch, now);
        matches!(stall, Some(Stall::Source(_) | Stall::Store(_)))
    }

    /// Returns the stall that the status should show for a move.
    pub fn of(&self, state: &MoveState, now: Instant) -> Option<Stall> {
        let of_duties = self.lasting(&state.bucket, Work::Duties, now);
        if state.remote.count > state.lost.count {
            // A source that cannot be freed is the cause of a lack of space, so it comes first.
            let of_fetch = self.lasting(&state.bucket, Work::Fetch, now);
            return match of_fetch {
                Some(Stall::NoSpace { .. }) | None => of_duties.or(of_fetch).cloned(),
                Some(stall) => Some(stall.clone()),
            };
        }

        // After a complete end check, the operator may switch the source off.
        let is_done = |end: &EndCheck| {
            let is_refused = matches!(of_duties, Some(Stall::Source(SourceError::Refused(_))));
            let has_deletes_left = state.freeing == Freeing::Allowed && end.safe.count > 0;
            end.is_complete() && !(is_refused && has_deletes_left)
        };
        if state.end.as_ref().is_some_and(is_done) {
            return None;
        }
        of_duties.cloned()
    }

    fn lasting(&self, bucket: &BucketName, work: Work, now: Instant) -> Option<&Stall> {
        let (stall, since) = self.0.get(&(bucket.clone(), work))?;
        (now >= *since + LASTS).then_some(stall)
    }
}

#[cfg(test)]
mod tests {
    use domain::moving::Amount;

    use super::*;

    fn state(remote: u64, end: Option<EndCheck>) -> MoveState {
        MoveState {
            bucket: BucketName::parse("photos").unwrap(),
            has_bucket: true,
            source: "source".into(),
            url: None,
            begun_ms: 0,
            remote: Amount {
                count: remote,
                bytes: remote,
            },
            lost: Amount::default(),
            fetched: Amount::default(),
            freed: Amount::default(),
            bytes_per_second: 0,
            needs_comparison: false,
            freeing: Freeing::Allowed,
            worker: None,
            rules: None,
            stall: None,
            end,
        }
    }

    #[test]
    fn a_failure_counts_once_it_has_lasted_without_a_success() {
        let state = state(1, None);
        let failure = || Some(Stall::Source(SourceError::OwnAddress));
        let start = Instant::now();
        let mut stalls = Stalls::default();
        stalls.note(&state.bucket, Work::Fetch, failure(), start);
        stalls.note(&state.bucket, Work::Fetch, failure(), start + LASTS / 2);
        assert_eq!(stalls.of(&state, start + LASTS / 2), None);
        assert_eq!(stalls.of(&state, start + LASTS), failure());
        assert!(stalls.do_fetches_fail(&state.bucket, start + LASTS));

        stalls.note(&state.bucket, Work::Fetch, None, start + LASTS);
        stalls.note(&state.bucket, Work::Fetch, failure(), start + LASTS);
        assert_eq!(stalls.of(&state, start + LASTS), None);
    }

    #[test]
    fn the_status_shows_the_cause() {
        let full = || Some(Stall::NoSpace { bytes: 1 });
        let down = || Some(Stall::Source(SourceError::Unreachable("down".into())));
        let denied = || Some(Stall::Source(SourceError::Refused("denied".into())));
        let end = |unknown, safe| {
            let amount = |count| Amount { count, bytes: 0 };
            Some(EndCheck {
                unknown: amount(unknown),
                safe: amount(safe),
                ..EndCheck::default()
            })
        };
        #[rustfmt::skip]
        let cases = [
            // case                        state                fetch   duties    shown
            ("the drives are full",        state(1, None),      full(), None,     full()),
            ("because deletes fail",       state(1, None),      full(), denied(), denied()),
            ("others have fetched all",    state(0, None),      down(), None,     None),
            ("the source went too early",  state(0, end(1, 0)), None,   down(),   down()),
            ("the source is switched off", state(0, end(0, 1)), None,   down(),   None),
            ("deletes still fail",         state(0, end(0, 1)), None,   denied(), denied()),
            ("its key was removed",        state(0, end(0, 0)), None,   denied(), None),
        ];
        let start = Instant::now();
        for (case, state, of_fetch, of_duties, expected) in cases {
            let mut stalls = Stalls::default();
            stalls.note(&state.bucket, Work::Fetch, of_fetch, start);
            stalls.note(&state.bucket, Work::Duties, of_duties, start);
            assert_eq!(stalls.of(&state, start + LASTS), expected, "{case}");
        }
    }
}
