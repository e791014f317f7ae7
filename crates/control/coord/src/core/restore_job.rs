//! The restore test that this coordinator runs. The leader's loop requests it, but a loop that
//! outlasts elections does the work, because the test of a large store takes hours.

use std::time::Duration;

use domain::backup::BackupRef;
use domain::passes::RestoreTestNews;
use meta::passes::RestoreTestRow;
use platform::sync::Mutex;
use tokio::sync::Notify;

/// Interval at which a leader looks whether the test of another server has ended.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// At most one restore test, from its request until a leader takes its result.
#[derive(Default)]
pub(crate) struct RestoreJob {
    stage: Mutex<Stage>,
    requested: Notify,
    ended: Notify,
    /// The tests of the other servers, as of the last round of gossip.
    pub of_others: Mutex<Vec<RestoreTestNews>>,
}

#[derive(Default)]
enum Stage {
    #[default]
    Idle,
    Requested(TestRequest),
    /// A test is running with this setup.
    Running(String),
    Ended(Box<TestResult>),
}

/// What a restore test is to do.
#[derive(Clone)]
pub(crate) struct TestRequest {
    /// What the test runs with. The times are set when it ends.
    pub row: RestoreTestRow,
    /// Whether the test runs at its highest pace from the start.
    pub is_hurried: bool,
}

/// The result of a restore test.
pub(crate) struct TestResult {
    pub row: RestoreTestRow,
    /// `None` if the test has passed.
    pub failure: Option<TestFailure>,
    /// The backups with changes that a restore has left out, if the test has got that far.
    pub backups_with_omitted_changes: Option<Vec<BackupRef>>,
}

/// Why a restore test has failed.
pub(crate) struct TestFailure {
    pub problem: String,
    /// The log index before which the full backups are suspect, or 0 if none was read.
    pub first_trusted_index: u64,
    /// Whether newer backups have replaced the tested one, whose chunks may then have been deleted.
    pub is_overtaken: bool,
}

impl From<String> for TestFailure {
    fn from(problem: String) -> Self {
        Self {
            problem,
            first_trusted_index: 0,
            is_overtaken: false,
        }
    }
}

impl RestoreJob {
    /// Returns the result of a restore test for a leader, and requests a test only if no test from
    /// an earlier term of this coordinator can supply it. `stored` is the last pass in the tables.
    ///
    /// A failure from an earlier term does not count, because whatever caused the election may have
    /// caused the failure too. A pass that has ended before this call counts only if it is later
    /// than `stored`. Without `stored`, another leader's test may have failed since.
    pub async fn result(
        &self,
        request: TestRequest,
        stored: Option<&RestoreTestRow>,
    ) -> TestResult {
        let mut is_own = false;
        let mut has_waited = false;
        loop {
            if let Some(result) = self.take_or_request(&request, &mut is_own) {
                let is_later = stored.is_some_and(|row| row.worked_ms < result.row.worked_ms);
                let has_passed = result.failure.is_none() && result.row.setup == request.row.setup;
                if is_own || (has_passed && (has_waited || is_later)) {
                    return *result;
                }
            } else {
                has_waited = true;
                self.ended.notified().await;
            }
        }
    }

    /// Waits while another server runs a test with this setup, and returns its pass. Returns `None`
    /// if there is no such test, if it fails, or if its server stops. A pass that was known before
    /// this call counts under the same rule as in [`Self::result`].
    pub async fn pass_of_another(
        &self,
        setup: &str,
        stored: Option<&RestoreTestRow>,
    ) -> Option<RestoreTestRow> {
        let before = self.of_others.lock().clone();
        loop {
            let mut is_running = false;
            let tests = self.of_others.lock().clone();
            for test in &tests {
                match test {
                    RestoreTestNews::Running(other) => is_running |= other == setup,
                    RestoreTestNews::Passed(row) => {
                        let counts = stored.map_or(!before.contains(test), |stored| {
                            stored.worked_ms < row.worked_ms
                        });
                        if counts && row.setup == setup {
                            return Some(row.clone());
                        }
                    }
                }
            }
            // If this coordinator has a test of its own by now, that one is as good.
            if !is_running || matches!(self.news(), Some(RestoreTestNews::Running(_))) {
                return None;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Returns the running test, or a pass that no leader has taken.
    pub fn news(&self) -> Option<RestoreTestNews> {
        match &*self.stage.lock() {
            Stage::Running(setup) => Some(RestoreTestNews::Running(setup.clone())),
            Stage::Ended(result) if result.failure.is_none() => {
                Some(RestoreTestNews::Passed(result.row.clone()))
            }
            _ => None,
        }
    }

    /// Waits for the next request. The caller must then call [`Self::end`].
    pub async fn begin(&self) -> TestRequest {
        loop {
            if let Some(request) = self.take_request() {
                return request;
            }
            self.requested.notified().await;
        }
    }

    /// Keeps the result of the running test until a leader takes it.
    pub fn end(&self, result: TestResult) {
        *self.stage.lock() = Stage::Ended(Box::new(result));
        self.ended.notify_one();
    }

    /// Takes the result if there is one. If no test is under way, requests one and sets `is_own`.
    fn take_or_request(&self, request: &TestRequest, is_own: &mut bool) -> Option<Box<TestResult>> {
        let mut stage = self.stage.lock();
        match std::mem::take(&mut *stage) {
            Stage::Ended(result) => return Some(result),
            Stage::Running(setup) => *stage = Stage::Running(setup),
            Stage::Idle | Stage::Requested(_) => {
                *stage = Stage::Requested(request.clone());
                *is_own = true;
                self.requested.notify_one();
            }
        }
        None
    }

    fn take_request(&self) -> Option<TestRequest> {
        let mut stage = self.stage.lock();
        let Stage::Requested(request) = &*stage else {
            return None;
        };
        let request = request.clone();
        *stage = Stage::Running(request.row.setup.clone());
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn row(setup: &str, worked_ms: u64) -> RestoreTestRow {
        RestoreTestRow {
            worked_ms,
            took_ms: 0,
            setup: setup.into(),
            keys_revision: 0,
        }
    }

    fn request(setup: &str) -> TestRequest {
        TestRequest {
            row: row(setup, 0),
            is_hurried: false,
        }
    }

    fn result(setup: &str, has_passed: bool) -> TestResult {
        TestResult {
            row: row(setup, 50),
            failure: (!has_passed).then(|| TestFailure::from("damage".to_string())),
            backups_with_omitted_changes: None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn new_leader_takes_over_the_restore_test_of_the_former_one() {
        for (setup, passes, counts) in [("a", true, true), ("a", false, false), ("b", true, false)]
        {
            let former = RestoreJob::default();
            assert!(former.result(request("a"), None).now_or_never().is_none());
            former.begin().await;
            let leader = RestoreJob::default();
            let gossip = || *leader.of_others.lock() = Vec::from_iter(former.news());
            gossip();

            let mut waiting = Box::pin(leader.pass_of_another(setup, None));
            let early = tokio::time::timeout(10 * LOOK_EVERY, &mut waiting).await;
            assert_eq!(early.is_err(), setup == "a");
            former.end(result("a", passes));
            gossip();
            if early.is_err() {
                assert_eq!(waiting.await, counts.then(|| row("a", 50)));
            }

            // A pass that was stored, or followed by a failure, does not count a second time.
            for stored in [None, Some(&row("a", 50))] {
                assert_eq!(leader.pass_of_another(setup, stored).await, None);
            }
        }
    }

    #[test]
    fn restore_test_outlasts_the_term_that_began_it() {
        #[rustfmt::skip]
        let cases = [
            // case                         has ended  passes  setup  stored    counts
            ("it is still running",         false,     true,   "a",   None,     true),
            ("it has passed meanwhile",     true,      true,   "a",   Some(10), true),
            ("another has passed since",    true,      true,   "a",   Some(90), false),
            ("another may have failed",     true,      true,   "a",   None,     false),
            ("a secret has changed",        false,     true,   "b",   Some(10), false),
            ("it fails after the election", false,     false,  "a",   Some(10), false),
        ];
        for (case, has_ended, passes, setup, stored_ms, counts) in cases {
            // The first term requests the test, and ends.
            let job = RestoreJob::default();
            assert!(job.result(request("a"), None).now_or_never().is_none());
            assert!(job.begin().now_or_never().is_some());

            let stored = stored_ms.map(|worked_ms| row("a", worked_ms));
            let mut next_term = Box::pin(job.result(request(setup), stored.as_ref()));
            if !has_ended {
                assert!((&mut next_term).now_or_never().is_none(), "{case}");
                assert!(job.begin().now_or_never().is_none(), "{case}");
            }
            job.end(result("a", passes));
            let found = (&mut next_term).now_or_never();
            assert_eq!(found.is_some(), counts, "{case}");

            // Otherwise the new term runs its own test, whose failure is reported.
            assert_eq!(job.begin().now_or_never().is_none(), counts, "{case}");
            if !counts {
                job.end(result(setup, false));
                assert!(
                    next_term.now_or_never().unwrap().failure.is_some(),
                    "{case}"
                );
            }
        }
    }
}
