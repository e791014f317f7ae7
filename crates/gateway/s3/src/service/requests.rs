//! The recent requests of a gateway, in rings of a fixed size.
//!
//! Successes, missing objects and other failures each have a ring buffer, so that a flood of one
//! kind does not push out the others. Readers poll with a cursor. A request never waits for a
//! reader: a slow reader loses entries, and its cursor tells how many.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use admin_api::diagnostics::Authorship;
use admin_api::trace::{MAX_REQUESTS, Trace, TraceQuery, TracedRequest};
use iam::credentials::TEMPORARY;
use platform::sync::Mutex;
use tokio::sync::Notify;

use super::proxy_warnings::ProxyWarnings;

/// The capacity of each ring. A typical entry has 500 bytes, and an entry that explains a denial
/// has up to 6 KiB.
const SIZES: [usize; 3] = [4096, 1024, 2048];

/// Maximum number of setting changes that wait to be recorded as events.
const MAX_WAITING: usize = 10_000;

/// What a gateway remembers of its requests. A restart empties it.
#[derive(Default)]
pub struct Requests {
    rings: Mutex<[Ring; 3]>,
    /// Entries that have left a ring. New ones reuse the memory of their texts.
    spare: Mutex<Vec<TracedRequest>>,
    /// Wall clock at the last request of each permanent key, in milliseconds.
    uses: Mutex<HashMap<String, u64>>,
    changes: Mutex<VecDeque<Authorship>>,
    has_changes: Notify,
    /// The requests that may have come through a proxy that the settings do not list.
    pub proxies: ProxyWarnings,
}

#[derive(Default)]
struct Ring {
    entries: VecDeque<Arc<TracedRequest>>,
    /// The total number of entries that were ever added to the ring.
    count: u64,
}

impl Requests {
    /// Returns an empty entry for [`Self::add`].
    pub(super) fn blank(&self) -> TracedRequest {
        let old = self.spare.lock().pop().unwrap_or_default();
        let cleared = |mut text: String| {
            text.clear();
            text
        };
        TracedRequest {
            id: cleared(old.id),
            operation: cleared(old.operation),
            bucket: cleared(old.bucket),
            key: cleared(old.key),
            user: cleared(old.user),
            account: cleared(old.account),
            access_key: cleared(old.access_key),
            client: cleared(old.client),
            ..TracedRequest::default()
        }
    }

    /// Adds a request.
    pub fn add(&self, request: TracedRequest) {
        let nth = match request.status {
            ..400 if request.error.is_none() => 0,
            404 => 1,
            _ => 2,
        };
        let request = Arc::new(request);
        let ring = &mut self.rings.lock()[nth];
        if ring.entries.len() == SIZES[nth] {
            let old = ring.entries.pop_front().and_then(Arc::into_inner);
            self.spare.lock().extend(old);
        }
        ring.entries.push_back(request);
        ring.count += 1;
    }

    /// Returns the matching requests. `run` distinguishes the cursors of this process from those of
    /// earlier processes.
    pub fn trace(&self, query: &TraceQuery, run: u64, now_ms: u64) -> Trace {
        let seen = query.after.as_ref().map(|text| {
            let numbers: Vec<u64> = text
                .split('.')
                .filter_map(|number| number.parse().ok())
                .collect();
            match numbers[..] {
                [own, first, second, third] if own == run => [first, second, third],
                _ => [0; 3],
            }
        });
        let only_errors = query.errors || query.status.is_some_and(|status| status >= 400);

        let mut trace = Trace {
            cursor: run.to_string(),
            ..Trace::default()
        };
        let mut found = Vec::new();
        for (nth, ring) in self.rings.lock().iter().enumerate() {
            trace.cursor += &format!(".{}", ring.count);
            if nth == 0 && only_errors {
                continue;
            }
            let kept = ring.entries.len() as u64;
            let new = seen.map_or(kept, |counts| ring.count.saturating_sub(counts[nth]));
            trace.lost += new.saturating_sub(kept);
            found.extend(
                ring.entries
                    .range(kept.saturating_sub(new) as usize..)
                    .cloned(),
            );
        }

        found.retain(|request| matches(request, query, now_ms));
        trace.requests = found.into_iter().map(Arc::unwrap_or_clone).collect();
        keep_newest(&mut trace, query);
        trace
    }

    /// Records the time at which a permanent access key has signed a request.
    pub(super) fn note_use(&self, id: &str, now_ms: u64) {
        let mut uses = self.uses.lock();
        if let Some(last) = uses.get_mut(id) {
            *last = now_ms;
        } else if !id.starts_with(TEMPORARY) && uses.len() < 2 * domain::config::MAX_ALL_ROWS {
            uses.insert(id.into(), now_ms);
        }
    }

    /// Returns the time of the last request of each access key, in Unix milliseconds.
    pub fn uses(&self) -> HashMap<String, u64> {
        self.uses.lock().clone()
    }

    /// Notes a change of a setting, for [`Self::next_changes`].
    pub fn note_change(&self, change: Authorship) {
        let mut changes = self.changes.lock();
        // Drop the oldest change. The store would not keep more events than this anyway.
        if changes.len() == MAX_WAITING {
            changes.pop_front();
        }
        changes.push_back(change);
        self.has_changes.notify_one();
    }

    /// Waits for changes, and takes at most `max`.
    pub async fn next_changes(&self, max: usize) -> Vec<Authorship> {
        while self.changes.lock().is_empty() {
            self.has_changes.notified().await;
        }
        let mut changes = self.changes.lock();
        let count = changes.len().min(max);
        changes.drain(..count).collect()
    }
}

/// Sorts the requests by time, and keeps the newest ones up to the query's limit. The others count
/// as lost.
pub fn keep_newest(trace: &mut Trace, query: &TraceQuery) {
    trace.requests.sort_by_key(|request| request.time_ms);
    let limit = query.limit.unwrap_or(100).min(MAX_REQUESTS);
    let surplus = trace.requests.len().saturating_sub(limit);
    trace.requests.drain(..surplus);
    trace.lost += surplus as u64;
}

fn matches(request: &TracedRequest, query: &TraceQuery, now_ms: u64) -> bool {
    let role = request.user.split('/').next().unwrap_or_default();
    let is_named = |name: &str| {
        [&*request.user, role, &request.access_key].contains(&name) || request.caller() == name
    };
    // A batch delete has the status 200, even if it is denied.
    let is_denied = request.denial.is_some() || request.error.as_deref() == Some("AccessDenied");
    let age_ms = now_ms.saturating_sub(request.time_ms);
    query.since_seconds.is_none_or(|max| age_ms / 1000 < max)
        && !(query.errors && request.is_expected)
        && query
            .bucket
            .as_ref()
            .is_none_or(|name| *name == request.bucket)
        && query.user.as_deref().is_none_or(is_named)
        && query
            .account
            .as_ref()
            .is_none_or(|name| *name == request.account)
        && query
            .status
            .is_none_or(|status| status == request.status || status == 403 && is_denied)
        && query
            .slower_ms
            .is_none_or(|min| request.duration_ms >= min as f64)
        && query
            .id
            .as_ref()
            .is_none_or(|start| request.id.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(requests: &Requests, status: u16, count: usize) {
        for _ in 0..count {
            requests.add(TracedRequest {
                status,
                ..TracedRequest::default()
            });
        }
    }

    #[test]
    fn a_flood_does_not_push_out_a_denial() {
        let requests = Requests::default();
        add(&requests, 403, 1);
        add(&requests, 200, 10_000);
        add(&requests, 404, 10_000);
        let query = TraceQuery {
            status: Some(403),
            ..TraceQuery::default()
        };
        assert_eq!(requests.trace(&query, 1, 0).requests.len(), 1);
    }

    #[test]
    fn an_expected_error_is_found_only_by_its_status() {
        let requests = Requests::default();
        add(&requests, 404, 1);
        requests.add(TracedRequest {
            status: 404,
            is_expected: true,
            ..TracedRequest::default()
        });
        for (errors, status, count) in [(true, None, 1), (false, Some(404), 2), (false, None, 2)] {
            let query = TraceQuery {
                errors,
                status,
                ..TraceQuery::default()
            };
            let found = requests.trace(&query, 1, 0).requests;
            assert_eq!(found.len(), count, "{query:?}");
        }
    }

    #[test]
    fn a_reader_gets_or_counts_each_request_once() {
        let requests = Requests::default();
        let mut query = TraceQuery::default();
        for count in [3, 0, 150, 10_000, 1] {
            add(&requests, 200, count);
            add(&requests, 503, count);
            let trace = requests.trace(&query, 1, 0);
            assert_eq!(trace.requests.len(), 100.min(2 * count));
            assert_eq!(trace.requests.len() + trace.lost as usize, 2 * count);
            query.after = Some(trace.cursor);
        }

        let restarted = Requests::default();
        add(&restarted, 200, 2);
        assert_eq!(restarted.trace(&query, 2, 0).requests.len(), 2);
    }
}
