//! Talks to members of release 0.8.0 or earlier, which compare only the ids of entries.
//!
//! A member always sends the checked form of a request first, because the first append after an
//! election is the one that matters. It uses the older form only if the receiver says that it
//! cannot decode the request. A timeout is no such sign, or one lost message would switch the
//! checks off.
//!
//! Everything here is last needed by release 0.8.

use std::collections::BTreeMap;
use std::time::Duration;

use api::sync::Mutex;
use tokio::time::Instant;

use crate::wire::{MemberRequest, PeerResponse, UNKNOWN_MESSAGE};

/// Time after which an old member is offered the checked form again. An upgrade restarts a member,
/// which is usually noticed sooner, by a request that gets no response.
const REMEMBER_FOR: Duration = Duration::from_secs(5);

/// The members that could not decode a checked request, and when that was.
#[derive(Default)]
pub(crate) struct OldMembers(Mutex<BTreeMap<u64, Instant>>);

impl OldMembers {
    pub(crate) fn contains(&self, node: u64) -> bool {
        let since = self.0.lock().get(&node).copied();
        since.is_some_and(|since| since.elapsed() < REMEMBER_FOR)
    }

    pub(crate) fn insert(&self, node: u64) {
        self.0.lock().insert(node, Instant::now());
    }

    pub(crate) fn remove(&self, node: u64) {
        self.0.lock().remove(&node);
    }
}

/// Returns whether the receiver could not decode the request. All releases say so only in words.
pub(crate) fn is_unknown_request(response: &PeerResponse) -> bool {
    matches!(response, PeerResponse::Refused(why) if why.starts_with(UNKNOWN_MESSAGE))
}

/// Returns the form that a request had in an earlier release, if there was one.
pub(crate) fn older_form(request: MemberRequest) -> Option<MemberRequest> {
    match request {
        MemberRequest::CheckedAppend(checked) => Some(MemberRequest::Append(checked.append)),
        MemberRequest::CheckedBallot => Some(MemberRequest::Ballot),
        MemberRequest::CheckedReadIndex(summary) => {
            let with_vote = summary.vote.map(MemberRequest::ReadIndexWith);
            Some(with_vote.unwrap_or(MemberRequest::ReadIndex))
        }
        MemberRequest::ReadIndexWith(_) => Some(MemberRequest::ReadIndex),
        _ => None,
    }
}
