//! Finds what new metadata would lose of a *move*, in which a bucket takes over the versions of
//! another store, its *source*.
//!
//! A *remote body* is content whose bytes are only in its *original* at the source. After its
//! fetch, the store may *free* the original, which means to delete it there. Older metadata still
//! has the remote body then, and has no record of the only chunks with those bytes.

use std::collections::BTreeMap;
use std::time::Duration;

use api::moving::Sources;
use domain::LogPosition;
use domain::moving::{MoveState, RemoteBody, SourceError};
use futures_util::future::join_all;
use meta::{Tables, moving, query};

use crate::{Progress, Result};

/// Number of requests to a source at once, about as many as an import sends.
const CONCURRENT_CHECKS: usize = 32;

/// Number of attempts for one original, so that a single dropped connection among a million does
/// not block a restore.
const ATTEMPTS: usize = 2;

/// Timeout for one attempt. It ends the wait of a gateway that reaches no leader.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of object names to report.
const MAX_NAMES: usize = 100;

/// The result of a comparison of remote bodies with their sources.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RemoteBodies {
    /// The number of all remote bodies.
    pub count: u64,
    /// The number of those whose originals are gone or have changed.
    pub lost: u64,
    /// The number of those for which no source could be asked.
    pub unchecked: u64,
    /// The first names of the originals of both kinds.
    pub names: Vec<String>,
    /// The error of each source that has failed, by the name of its target.
    pub errors: BTreeMap<String, SourceError>,
}

/// Asks the sources for the original of each remote body in `tables`. A source that fails is not
/// asked again, and without `sources`, none is asked.
pub async fn compare(
    tables: &(dyn Tables + Sync),
    sources: Option<&dyn Sources>,
    progress: &dyn Progress,
) -> Result<RemoteBodies> {
    let moves = moving::all(tables)?;
    let total: u64 = moves.iter().map(|(_, row)| row.remote.count).sum();
    let mut found = RemoteBodies::default();
    for (bucket, row) in &moves {
        let mut after = None;
        loop {
            let page = moving::remote_bodies(tables, bucket, after, None)?;
            for bodies in page.bodies.chunks(CONCURRENT_CHECKS) {
                progress.set_progress("asking the source of a move", found.count, total);
                let asked = sources.filter(|_| !found.errors.contains_key(&row.source));
                let checks = Vec::from_iter(bodies.iter().map(|body| check(asked, body)));
                let results = join_all(checks).await;
                for (body, result) in bodies.iter().zip(results) {
                    found.add(body, result);
                }
            }
            after = page.next;
            if after.is_none() {
                break;
            }
            tokio::task::yield_now().await;
        }
    }
    Ok(found)
}

/// Returns whether the gateways of the `current` metadata have the targets of all sources that the
/// remote bodies of a restore `point` need. The end of a move removes its target.
pub fn can_ask(current: &dyn Tables, point: &dyn Tables) -> Result<bool> {
    let mut known = moving::states(current)?;
    known.retain(|state| state.url.is_some());
    let is_known = |target: &str| known.iter().any(|state| state.source == target);
    let needed = moving::all(point)?;
    let mut rows = needed.iter().map(|(_, row)| row);
    Ok(rows.all(|row| row.remote.count == 0 || is_known(&row.source)))
}

/// Returns the buckets whose source the `current` metadata may have freed, and whose move a restore
/// `point` does not know. No remote body in that point shows that their objects are gone there.
pub fn freed_before_move(current: &dyn Tables, point: &dyn Tables) -> Result<Vec<String>> {
    let marked = moving::moved_in(point)?;
    let mut buckets = Vec::new();
    for mark in moving::moved_in(current)? {
        if !marked.contains(&mark) && moving::of_bucket(point, &mark.0)?.is_none() {
            buckets.push(mark.0.to_string());
        }
    }
    Ok(buckets)
}

/// Returns whether a gateway is comparing the remote bodies of a move with a source that responds.
pub fn is_being_compared(state: &MoveState) -> bool {
    state.needs_comparison
        && state.worker.is_some()
        && state.url.is_some()
        && state.source_error().is_none()
}

/// Returns the number of remote bodies in `moves` that their sources lack. If the metadata stays in
/// place, its gateways have had time to compare the others, so those that they cannot compare count
/// too.
pub fn known_missing(moves: &[MoveState], stays_in_place: bool) -> u64 {
    let missing = |state: &MoveState| {
        let is_stuck = stays_in_place && !is_being_compared(state);
        state.lost.count + if is_stuck { state.unchecked() } else { 0 }
    };
    moves.iter().map(missing).sum()
}

/// Returns whether the `kept` one of two diverged histories can supply the content that the body
/// `id` has in the `dropped` one. `None` if that body is remote in neither.
pub fn has_same_content(
    kept: &dyn Tables,
    dropped: &dyn Tables,
    id: LogPosition,
) -> Result<Option<bool>> {
    let is_fetched_in = |tables: &dyn Tables, remote: &RemoteBody| -> Result<bool> {
        Ok(moving::copy_of(tables, &remote.bucket, &remote.version)? == Some(id))
    };
    let is_same = match (remote_body(kept, id)?, remote_body(dropped, id)?) {
        (None, None) => return Ok(None),
        (Some(one), Some(other)) => one.bucket == other.bucket && one.version == other.version,
        (None, Some(remote)) => is_fetched_in(kept, &remote)?,
        // The kept history needs the original, which the dropped one may have freed.
        (Some(remote), None) => {
            let marks = moving::moved_in(dropped)?;
            let may_be_freed = marks.iter().any(|(bucket, _)| *bucket == remote.bucket);
            !may_be_freed && is_fetched_in(dropped, &remote)?
        }
    };
    Ok(Some(is_same))
}

fn remote_body(tables: &dyn Tables, id: LogPosition) -> Result<Option<RemoteBody>> {
    match query::body(tables, id)? {
        Some(body) => Ok(moving::remote_body(tables, id, &body)?),
        None => Ok(None),
    }
}

/// Returns the response of the source about one original, or `None` without a source.
async fn check(
    sources: Option<&dyn Sources>,
    body: &RemoteBody,
) -> Option<Result<(), SourceError>> {
    let sources = sources?;
    let mut attempts = 1;
    loop {
        let timed_out = || SourceError::Unreachable("it does not respond in time".into());
        let response = tokio::time::timeout(CHECK_TIMEOUT, sources.check(body)).await;
        match response.unwrap_or_else(|_| Err(timed_out())) {
            Err(SourceError::Unreachable(_)) if attempts < ATTEMPTS => attempts += 1,
            result => return Some(result),
        }
    }
}

impl RemoteBodies {
    fn add(&mut self, body: &RemoteBody, result: Option<Result<(), SourceError>>) {
        self.count += 1;
        match result {
            Some(Ok(())) => return,
            Some(Err(SourceError::Lost(_))) => self.lost += 1,
            Some(Err(error)) => {
                self.unchecked += 1;
                self.errors.insert(body.source.clone(), error);
            }
            None => self.unchecked += 1,
        }
        if self.names.len() < MAX_NAMES {
            let name = format!("{}/{}", body.bucket, body.version.key);
            self.names.push(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use api::moving::SourceBytes;
    use async_trait::async_trait;
    use domain::moving::{Loss, MAX_BATCH, Stall};
    use testkit::moving::MovingStore;

    use super::*;

    /// A source that lacks the key `freed`, and whose first `failures` requests fail.
    struct FakeSource {
        failures: usize,
        requests: AtomicUsize,
    }

    #[async_trait]
    impl Sources for FakeSource {
        async fn read(
            &self,
            _: &RemoteBody,
            _: Range<u64>,
        ) -> Result<Box<dyn SourceBytes>, SourceError> {
            panic!("a plan reads no bytes")
        }

        async fn check(&self, body: &RemoteBody) -> Result<(), SourceError> {
            if self.requests.fetch_add(1, Ordering::Relaxed) < self.failures {
                Err(SourceError::Unreachable("connection refused".into()))
            } else if body.version.key == "freed" {
                Err(SourceError::Lost(Loss::Missing))
            } else {
                Ok(())
            }
        }
    }

    #[tokio::test]
    async fn each_remote_body_counts_as_missing_unless_its_source_confirms_it() {
        let mut store = MovingStore::begin();
        let fetched = store.import("fetched");
        store.fetch(fetched);
        for number in 0..MAX_BATCH {
            store.import(&number.to_string());
        }
        store.import("freed");
        let all = MAX_BATCH + 1;

        #[rustfmt::skip]
        let cases = [
            // case                  failures    lost  unchecked  requests
            ("the source responds",  0,          1,    0,         all),
            ("one request fails",    1,          1,    0,         all + 1),
            ("the source is down",   usize::MAX, 0,    all,       CONCURRENT_CHECKS * ATTEMPTS),
        ];
        for (case, failures, lost, unchecked, requests) in cases {
            let source = FakeSource {
                failures,
                requests: AtomicUsize::new(0),
            };
            let found = compare(&store.tables, Some(&source), &()).await.unwrap();
            assert_eq!(found.count, all as u64, "{case}");
            assert_eq!(found.lost, lost, "{case}");
            assert_eq!(found.unchecked, unchecked as u64, "{case}");
            assert_eq!(found.errors.is_empty(), unchecked == 0, "{case}");
            assert_eq!(found.names == ["photos/freed"], lost == 1, "{case}");
            assert_eq!(source.requests.into_inner(), requests, "{case}");
        }

        let on_new_servers = compare(&store.tables, None, &()).await.unwrap();
        assert_eq!(on_new_servers.unchecked, all as u64);
        assert_eq!(on_new_servers.names.len(), MAX_NAMES);
    }

    #[test]
    fn a_rollback_notices_a_move_that_only_one_side_has() {
        let without_move = meta::mem_tables::MemTables::default();
        let mut store = MovingStore::begin();
        assert!(can_ask(&without_move, &store.tables).unwrap());
        store.import("k");
        assert!(can_ask(&store.tables, &store.tables).unwrap());
        assert!(!can_ask(&without_move, &store.tables).unwrap());

        let during_move = store.tables.clone();
        let freed = |current: &dyn Tables, point: &dyn Tables| {
            freed_before_move(current, point).unwrap().concat()
        };
        assert_eq!(freed(&store.tables, &without_move), "");
        store.allow_freeing();
        assert_eq!(freed(&store.tables, &without_move), "photos");
        assert_eq!(freed(&store.tables, &during_move), "");
    }

    #[test]
    fn a_recovery_gives_up_only_what_is_lost_or_cannot_be_compared() {
        let mut store = MovingStore::begin();
        let lost = store.import("lost");
        store.lose(lost);
        store.import("other");
        let comparing = MoveState {
            needs_comparison: true,
            worker: Some(LogPosition::default()),
            ..store.state()
        };
        let down = MoveState {
            stall: Some(Stall::Source(SourceError::OwnAddress)),
            ..comparing.clone()
        };

        assert_eq!(known_missing(&[store.state()], true), 1);
        assert_eq!(known_missing(&[comparing], true), 1);
        assert_eq!(known_missing(std::slice::from_ref(&down), false), 1);
        assert_eq!(known_missing(&[down], true), 2);
    }

    #[test]
    fn a_fetch_in_one_history_loses_nothing_until_its_original_may_be_freed() {
        let mut other = MovingStore::begin();
        let mut remote = other.clone();
        let id = remote.import("k");
        assert_eq!(other.import("another key"), id);
        let mut fetched = remote.clone();
        fetched.fetch(id);
        let mut freed = fetched.clone();
        freed.allow_freeing();

        #[rustfmt::skip]
        let cases = [
            // case                          kept      dropped   same content
            ("remote in both",               &remote,  &remote,  Some(true)),
            ("fetched in both",              &fetched, &freed,   None),
            ("fetched in the kept one",      &freed,   &remote,  Some(true)),
            ("fetched in the dropped one",   &remote,  &fetched, Some(true)),
            ("freed in the dropped one",     &remote,  &freed,   Some(false)),
            ("one id for two originals",     &remote,  &other,   Some(false)),
            ("one id, and one was fetched",  &fetched, &other,   Some(false)),
        ];
        for (case, kept, dropped, expected) in cases {
            let found = has_same_content(&kept.tables, &dropped.tables, id);
            assert_eq!(found.unwrap(), expected, "{case}");
        }
    }
}
