//! The time that all passes of a coordinator may take together while clients are busy.
//!
//! A [`Share`] limits one pass, but several passes can still add up to the whole machine. So they
//! also share one budget. It counts the time in which any of them works, and lets all of them rest
//! afterwards. Without busy clients, nothing is counted and nothing waits.
//!
//! ```text
//! repair   ======              ======
//! scan       ==                ==
//! clients  ......==============......==============
//! ```
//!
//! A step waits only for the rest that was due when it asked, and never for another step. So each
//! pass makes progress under any load, even while the step of another pass hangs.

use std::time::Duration;

use platform::sync::Mutex;
use tokio::time::Instant;

use super::Share;
use crate::metadata::SEEN_FOR;

/// The share of the time in which passes work while clients are busy. Clients keep about a quarter
/// of their rate during a step, and so about two thirds overall.
const SHARE: Share = Share::percent(40);

/// Maximum wait of a step. A step that has waited for a hanging disk must not stop all work for
/// even longer.
const MAX_REST: Duration = Duration::from_secs(5);

/// Interval at which a waiting step checks whether it still has to wait.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The budget of a coordinator's passes.
#[derive(Debug, Default)]
pub struct Budget(Mutex<Account>);

#[derive(Debug, Default)]
struct Account {
    /// The time of the last report of busy clients.
    reported: Option<Instant>,
    /// The number of running steps.
    steps: usize,
    /// The time up to which the running steps have been charged.
    charged: Option<Instant>,
    /// The end of the rest that the work so far has earned the clients.
    rest_until: Option<Instant>,
}

/// A running step. Its time counts until it is dropped.
#[must_use = "a step counts only until it is dropped"]
pub struct Step<'a>(&'a Budget);

impl Budget {
    /// Records that the clients of a gateway are busy. The report is valid for [`SEEN_FOR`].
    pub fn note_busy_clients(&self) {
        let (now, mut account) = (Instant::now(), self.0.lock());
        account.charge(now);
        account.reported = Some(now);
    }

    /// Returns whether the clients of any gateway are busy.
    pub fn has_busy_clients(&self) -> bool {
        self.0.lock().is_busy(Instant::now())
    }

    /// Waits until the clients have had their share, and begins a step. Hold no snapshot, lease or
    /// other step meanwhile, and drop the result before any wait that is not work.
    pub async fn step(&self) -> Step<'_> {
        self.step_unless(|| false).await
    }

    /// Does the same as [`Self::step`], but ends the wait once `is_urgent` returns `true`. An
    /// urgent step still counts, so the other passes rest for longer.
    pub async fn step_unless(&self, is_urgent: impl Fn() -> bool) -> Step<'_> {
        let until = self.0.lock().charge(Instant::now());
        while Instant::now() < until && self.has_busy_clients() && !is_urgent() {
            tokio::time::sleep_until(until.min(Instant::now() + LOOK_EVERY)).await;
        }
        let mut account = self.0.lock();
        account.charge(Instant::now());
        account.steps += 1;
        Step(self)
    }
}

impl Account {
    fn is_busy(&self, now: Instant) -> bool {
        self.reported
            .is_some_and(|at| now.duration_since(at) <= SEEN_FOR)
    }

    /// Charges the time since the last call, if any step was running. Returns the end of the rest.
    fn charge(&mut self, now: Instant) -> Instant {
        let since = self.charged.replace(now).unwrap_or(now);
        let mut until = self.rest_until.unwrap_or(since);
        if self.steps > 0 && self.is_busy(now) {
            let worked = now.duration_since(since);
            until = (until.max(since) + worked + SHARE.rest_after(worked)).min(now + MAX_REST);
            self.rest_until = Some(until);
        }
        until
    }
}

impl Drop for Step<'_> {
    fn drop(&mut self) {
        let mut account = self.0.0.lock();
        account.charge(Instant::now());
        account.steps -= 1;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Runs ten steps of 200 ms, and returns the milliseconds until the last has ended.
    async fn ten_steps(budget: &Budget, is_busy: bool, is_urgent: bool) -> u128 {
        let begun = Instant::now();
        for _ in 0..10 {
            if is_busy {
                budget.note_busy_clients();
            }
            let _step = budget.step_unless(|| is_urgent).await;
            // waits: the clock is paused, and this is the work.
            sleep(Duration::from_millis(200)).await;
        }
        begun.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn only_steps_that_can_wait_yield_to_busy_clients() {
        for (is_busy, is_urgent, expected_ms) in [
            (false, false, 2000),
            (true, true, 2000),
            (true, false, 4700),
        ] {
            let taken_ms = ten_steps(&Budget::default(), is_busy, is_urgent).await;
            assert_eq!(taken_ms, expected_ms, "busy {is_busy}, urgent {is_urgent}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn overlapping_steps_count_once() {
        let budget = Budget::default();
        budget.note_busy_clients();
        let begun = Instant::now();
        let (short, long) = (budget.step().await, budget.step().await);
        for step in [short, long] {
            // waits: the clock is paused, and this is the work.
            sleep(Duration::from_millis(200)).await;
            drop(step);
        }
        drop(budget.step().await);
        assert_eq!(begun.elapsed(), Duration::from_secs(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_step_does_not_stop_the_others() {
        let budget = Budget::default();
        let _hanging = budget.step().await;
        for _ in 0..60 {
            budget.note_busy_clients();
            // waits: the clock is paused, and the test is about the passing of time.
            sleep(Duration::from_secs(1)).await;
        }
        let begun = Instant::now();
        let stay_busy = || {
            budget.note_busy_clients();
            false
        };
        drop(budget.step_unless(stay_busy).await);
        assert_eq!(begun.elapsed(), MAX_REST);

        // The clients have left, so the rest ends with their last report.
        drop(budget.step().await);
        assert!(begun.elapsed() <= MAX_REST + SEEN_FOR);
    }
}
