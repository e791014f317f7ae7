//! Finds the problems of *moves*, in which buckets take over the objects of another store, their
//! *source*. To *free* the source is to delete there what is safely here.

use admin_api::status::ClusterStatus;
use domain::moving::freeing::Freeing;
use domain::moving::{MoveState, SourceError, Stall};

use super::backups;
use crate::facts::LeaderFacts;
use crate::problem::Problem;
use crate::problem::moves::{MoveFault, MoveProblem};

/// Maximum number of warnings with the same code. Further ones appear when these are solved.
const MAX_OF_CODE: usize = 10;

/// Returns the problems of all moves. Buckets with the same source and fault share one.
pub(super) fn all(status: &ClusterStatus, leader: &LeaderFacts) -> Vec<Problem> {
    let mut found: Vec<MoveProblem> = Vec::new();
    for state in &status.moves {
        let faults = [
            loss(state, status, leader),
            stall(state),
            expiration(state),
            freeing(state, leader),
        ];
        for fault in faults.into_iter().flatten().chain(leftovers(state)) {
            let bucket = state.bucket.to_string();
            let is_same =
                |known: &MoveProblem| known.target == state.source && known.fault == fault;
            let alike = found
                .iter()
                .filter(|known| known.fault.code() == fault.code());
            let has_room = alike.count() < MAX_OF_CODE;
            match found.iter().position(is_same) {
                Some(nth) => found[nth].buckets.push(bucket),
                None if has_room => found.push(MoveProblem {
                    target: state.source.clone(),
                    url: state.url.clone(),
                    buckets: vec![bucket],
                    fault,
                }),
                None => {}
            }
        }
    }
    found.into_iter().map(Problem::Move).collect()
}

fn loss(state: &MoveState, status: &ClusterStatus, leader: &LeaderFacts) -> Option<MoveFault> {
    let mut examples = leader.lost_at_sources.iter();
    let example = examples.find(|lost| lost.bucket == state.bucket.as_str());
    (state.lost.count > 0).then(|| MoveFault::LacksData {
        objects: state.lost.count,
        example: example.cloned(),
        is_held: status.hold_deletes.is_some(),
        has_bucket: state.has_bucket,
        may_delete: state.freeing == Freeing::NotAllowed,
    })
}

fn stall(state: &MoveState) -> Option<MoveFault> {
    // The source of a finished move may be switched off, but it should not refuse the deletes.
    let refuses_deletes = state.freeing == Freeing::Allowed
        && matches!(state.source_error(), Some(SourceError::Refused(_)));
    if state.is_finished() && !refuses_deletes {
        return None;
    }
    if state.url.is_none() {
        return Some(MoveFault::NoTarget);
    }
    Some(match state.stall.as_ref()? {
        Stall::Source(error) => MoveFault::Source(error.clone()),
        Stall::NoSpace { .. } => MoveFault::NoSpace {
            is_freeing: state.freeing == Freeing::Allowed,
        },
        Stall::Store(error) => MoveFault::Store(error.clone()),
    })
}

fn expiration(state: &MoveState) -> Option<MoveFault> {
    let expires = state.rules.is_some_and(|rules| rules.expires);
    (expires && state.remote.count > 0).then_some(MoveFault::Expires)
}

fn freeing(state: &MoveState, leader: &LeaderFacts) -> Option<MoveFault> {
    let are_switched_off = leader.backups.interval.is_zero();
    let lacks_backups = are_switched_off || backups::failure(&leader.backups).is_some();
    let is_freeing = state.freeing == Freeing::Allowed;
    // The end check waits for those backups too.
    let needs_backups = is_freeing || state.end.iter().any(|end| end.unprotected.count > 0);
    match &state.freeing {
        Freeing::Halted(halt) if halt.may_need_source() || !state.is_finished() => {
            Some(MoveFault::Halted(halt.clone()))
        }
        _ if state.is_finished() => None,
        Freeing::Restored => Some(MoveFault::Restored),
        _ => (needs_backups && lacks_backups).then_some(MoveFault::NoBackups {
            are_switched_off,
            is_freeing,
        }),
    }
}

/// Returns what only the source has after the last fetch. Copies that still lack their redundancy
/// need no operator.
fn leftovers(state: &MoveState) -> Vec<MoveFault> {
    let mut faults = Vec::new();
    let Some(end) = &state.end else {
        return faults;
    };
    if end.unknown.count > 0 {
        faults.push(MoveFault::UnknownVersions {
            versions: end.unknown.count,
            keys: end.unknown_keys.clone(),
        });
    }
    if !end.other_buckets.is_empty() {
        faults.push(MoveFault::OtherBuckets(end.other_buckets.clone()));
    }
    faults
}
