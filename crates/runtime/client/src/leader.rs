//! Finds the leader among the coordinators.
//!
//! A coordinator that does not lead responds with 503, and names the leader in
//! [`routes::HEADER_LEADER`]. The request goes there next, or else to another known address. Each
//! address gets one attempt, so coordinators that name each other cause no loop. The caller decides
//! after which failures its request may be sent again.

use api::routes;

use crate::request::Reply;

/// The failed attempts of one request.
#[derive(Default)]
pub(crate) struct LeaderSearch {
    tried: Vec<String>,
    reasons: Vec<String>,
    /// The leader that the last response has named.
    named: Option<String>,
}

impl LeaderSearch {
    /// Records a failed attempt, and the leader that its response has named.
    pub fn failed(&mut self, address: String, reason: String, named: Option<String>) {
        self.tried.push(address);
        self.reasons.push(reason);
        self.named = named;
    }

    /// Returns the address for the next attempt, or `None` if all were tried.
    pub fn next(&self, known: &[String]) -> Option<String> {
        let mut candidates = self.named.iter().chain(known);
        candidates
            .find(|candidate| !self.tried.contains(candidate))
            .cloned()
    }

    /// Returns why the attempts have failed.
    pub fn reasons(&self) -> String {
        self.reasons.join("; ")
    }
}

/// Returns the leader's address, if the response contains it.
pub(crate) fn leader_named(reply: &Reply) -> Option<String> {
    let leader = reply.header(routes::HEADER_LEADER);
    let leader = leader
        .split_once("://")
        .map_or(leader, |(_, address)| address)
        .trim_end_matches('/');
    (!leader.is_empty()).then(|| leader.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_named_leader_comes_first_and_no_address_twice() {
        let known = ["a", "b"].map(String::from);
        let mut search = LeaderSearch::default();
        for (expected, named) in [("a", "c"), ("c", "a"), ("b", "c")] {
            let address = search.next(&known).unwrap();
            assert_eq!(address, expected);
            search.failed(address, format!("not {expected}"), Some(named.into()));
        }
        assert_eq!(search.next(&known), None);
        assert_eq!(search.reasons(), "not a; not c; not b");
    }
}
