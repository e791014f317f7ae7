//! Finds the leader among the coordinators.
//!
//! A coordinator that does not lead responds with 503, and names the leader in
//! [`routes::HEADER_LEADER`]. The request goes there next, or else to another known address. Each
//! address gets one attempt, so coordinators that name each other cause no loop. The caller decides
//! after which failures its request may be sent again.

use std::sync::Arc;

use api::routes;

use crate::request::Reply;

/// Says whether the coordinator at an address can be the leader. Others get no requests.
pub type LeaderFilter = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// The failed attempts of one request.
pub(crate) struct LeaderSearch<'a> {
    filter: Option<&'a LeaderFilter>,
    tried: Vec<String>,
    reasons: Vec<String>,
    /// The leader that the last response has named.
    named: Option<String>,
}

impl<'a> LeaderSearch<'a> {
    /// Begins a search. `first` is the address that has last responded as the leader.
    pub fn new(first: Option<String>, filter: Option<&'a LeaderFilter>) -> Self {
        Self {
            filter,
            tried: Vec::new(),
            reasons: Vec::new(),
            named: first,
        }
    }

    /// Records a failed attempt, and the leader that its response has named.
    pub fn failed(&mut self, address: String, reason: String, named: Option<String>) {
        self.tried.push(address);
        self.reasons.push(reason);
        self.named = named;
    }

    /// Returns the address for the next attempt, or `None` if all were tried.
    pub fn next(&mut self, known: &[String]) -> Option<String> {
        for candidate in self.named.take().into_iter().chain(known.iter().cloned()) {
            if self.tried.contains(&candidate) {
                continue;
            }
            if self.filter.is_none_or(|can_lead| can_lead(&candidate)) {
                return Some(candidate);
            }
            let reason = format!("{candidate} is not known to be the leader");
            self.failed(candidate, reason, None);
        }
        None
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
        let mut search = LeaderSearch::new(None, None);
        for (expected, named) in [("a", "c"), ("c", "a"), ("b", "c")] {
            let address = search.next(&known).unwrap();
            assert_eq!(address, expected);
            search.failed(address, format!("not {expected}"), Some(named.into()));
        }
        assert_eq!(search.next(&known), None);
        assert_eq!(search.reasons(), "not a; not c; not b");
    }

    #[test]
    fn a_filter_also_excludes_the_named_leader() {
        let known = ["a", "b", "c"].map(String::from);
        let filter: LeaderFilter = Arc::new(|address| address != "a");
        let mut search = LeaderSearch::new(Some("a".into()), Some(&filter));
        assert_eq!(search.next(&known).as_deref(), Some("b"));
        search.failed("b".into(), "b follows".into(), Some("a".into()));
        assert_eq!(search.next(&known).as_deref(), Some("c"));
        assert_eq!(
            search.reasons(),
            "a is not known to be the leader; b follows"
        );
    }
}
