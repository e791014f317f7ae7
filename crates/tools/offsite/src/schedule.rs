//! Decides when a backup run, a complete list of chunks, or a check is due.
//!
//! These functions are pure. They get each age as the distance between two readings of the wall
//! clock, in either direction, so that a clock that was set back never postpones work for years.
//!
//! A *step* is one wake-up of the backup service, in which it does whatever is due. A *point* is a
//! restore point, and a *pack* is a file of the backup with many chunks.

use std::time::Duration;

use crate::calendar::{Calendar, DAY_MS};

/// The shortest time between two daily tasks: a day, less an hour by which a timer may come early.
pub const MIN_DAILY_INTERVAL_MS: u64 = 23 * HOUR_MS;

const HOUR_MS: u64 = 3_600_000;

/// The shortest pause between two steps.
const MIN_PAUSE: Duration = Duration::from_secs(60);

/// The ratio of pause to work, so that scans of the store and failing checks take at most a tenth
/// of the time.
const PAUSE_RATIO: u32 = 9;

/// Maximum time from one complete chunk list to the next. The points in between only list new
/// chunks.
const MAX_CHAIN_MS: u64 = 7 * DAY_MS;

/// After days without a check, the next check reads the packs for those days too, but for at most
/// this many days.
const MAX_CATCH_UP_DAYS: u64 = 7;

/// The longest time for which a daily check reads without storing its progress. Each time adds a
/// file to the target.
const MAX_UNSAVED_PROGRESS: Duration = Duration::from_secs(15 * 60);

#[derive(Clone, Copy, Debug)]
pub enum StepResult {
    /// The step has succeeded, and the store has scanned its records for this long.
    Done(Duration),
    TargetFull,
    Failed,
}

/// The reason for a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DueCheck {
    /// The check of the day, which reads a part of the data. Pruning follows it.
    Daily,
    /// A check that only brings the recorded result up to date.
    Extra,
}

/// The packs whose contents a check reads. The random name of each pack gives it a position on a
/// ring of 2³² positions, and each daily check continues where the last one has stopped.
#[derive(Clone, Copy, Debug)]
pub struct PackSlice {
    start: u32,
    length: u64,
}

/// Returns whether to add a restore point. `newest_age_ms` is the age of the newest point, or
/// `None` if there is none that a new point can build on. A store without changes gets one point an
/// hour, which shows that its backup is alive.
pub fn is_run_due(has_changed: bool, newest_age_ms: Option<u64>) -> bool {
    has_changed || newest_age_ms.is_none_or(|age_ms| age_ms >= HOUR_MS)
}

/// Returns whether a new point gets a complete list, instead of continuing the chain of lists that
/// began at `begun_ms`.
///
/// A point needs the lists of all earlier points of its chain, so they cannot expire before it, and
/// a long chain extends the retention. A daily, weekly or monthly point would keep them for
/// especially long, so it begins a chain of its own.
pub fn begins_chain(begun_ms: u64, now_ms: u64, keep_ms: Option<u64>, calendar: Calendar) -> bool {
    let longest_ms = keep_ms.map_or(MAX_CHAIN_MS, |keep_ms| MAX_CHAIN_MS.min(keep_ms / 4));
    let mut periods = calendar.periods();
    begun_ms.abs_diff(now_ms) >= longest_ms
        || periods.any(|(period, _)| period.number_at(begun_ms) != period.number_at(now_ms))
}

/// Returns the check that is due. `daily_age_ms` is the age of the last daily check that has
/// passed, and `is_outdated` says that the recorded result may no longer be true.
pub fn due_check(daily_age_ms: Option<u64>, is_outdated: bool) -> Option<DueCheck> {
    if daily_age_ms.is_none_or(|age_ms| age_ms >= MIN_DAILY_INTERVAL_MS) {
        return Some(DueCheck::Daily);
    }
    is_outdated.then_some(DueCheck::Extra)
}

/// Returns the pause before the next check, after `failures` checks have failed in a row.
pub fn pause_after_check(failures: u32, check_duration: Duration) -> Duration {
    match failures {
        0 => Duration::ZERO,
        // The first failure is usually damage, which the next backup run repairs. So check again
        // soon.
        1 => check_duration * PAUSE_RATIO,
        _ => Duration::from_millis(HOUR_MS).max(check_duration * PAUSE_RATIO),
    }
}

/// Returns whether to store the progress of a check that has run for `total`, of which the last
/// `unsaved` is not stored. The intervals double, so that a service that is restarted every few
/// minutes keeps about half of its work, and a long check adds few files.
pub fn is_progress_due(unsaved: Duration, total: Duration) -> bool {
    unsaved >= MAX_UNSAVED_PROGRESS.min(total / 2)
}

/// Returns the pause until the next step.
pub fn pause_after(step_result: StepResult, interval: Option<Duration>) -> Duration {
    match step_result {
        StepResult::Done(scan) => interval
            .unwrap_or_default()
            .max(MIN_PAUSE)
            .max(scan * PAUSE_RATIO),
        // Pause for longer, because each attempt fetches whole packs before it learns that they do
        // not fit.
        StepResult::TargetFull => 10 * MIN_PAUSE,
        StepResult::Failed => MIN_PAUSE,
    }
}

impl PackSlice {
    pub const NONE: Self = Self {
        start: 0,
        length: 0,
    };
    pub const ALL: Self = Self {
        start: 0,
        length: 1 << 32,
    };

    /// Returns the packs to read in the next check. All packs are read once in `cycle_days`, and
    /// this check gets the share for the `elapsed_ms` since the last one. With a cycle of 0 days,
    /// nothing is read.
    pub fn next(start: u32, elapsed_ms: u64, cycle_days: u32) -> Self {
        let days = (elapsed_ms.saturating_add(DAY_MS / 2) / DAY_MS).clamp(1, MAX_CATCH_UP_DAYS);
        let length = match cycle_days {
            0 => 0,
            _ => (Self::ALL.length * days).div_ceil(cycle_days.into()),
        };
        Self {
            start,
            length: length.min(Self::ALL.length),
        }
    }

    pub fn contains(self, position: u32) -> bool {
        self.offset(position) < self.length
    }

    /// Returns the distance from the start of the slice to `position`.
    pub fn offset(self, position: u32) -> u64 {
        position.wrapping_sub(self.start).into()
    }

    /// Returns what is left once the packs before `position` have been read. A position outside the
    /// slice belongs to another check, and leaves all of it.
    pub fn rest_from(self, position: u32) -> Self {
        match self.length.checked_sub(self.offset(position)) {
            Some(length) => Self {
                start: position,
                length,
            },
            None => self,
        }
    }

    /// Returns the position at which the next slice starts.
    pub fn end(self) -> u32 {
        self.start.wrapping_add(self.length as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::DueCheck::{Daily, Extra};
    use super::*;

    #[test]
    fn runs_and_checks_are_due() {
        #[rustfmt::skip]
        let cases = [
            // case                     changed  point     daily     outdated  run    check
            ("an empty target",         false,   None,     None,     false,    true,  Some(Daily)),
            ("nothing has happened",    false,   Some(0),  Some(5),  false,    false, None),
            ("the store has changed",   true,    Some(0),  Some(5),  false,    true,  None),
            ("an idle hour",            false,   Some(1),  Some(22), false,    true,  None),
            ("a daily timer is early",  false,   Some(23), Some(23), false,    true,  Some(Daily)),
            ("packs have vanished",     false,   None,     Some(5),  true,     true,  Some(Extra)),
            ("the daily check is more", false,   Some(0),  Some(30), true,     false, Some(Daily)),
        ];
        let ms = |hours: Option<u64>| hours.map(|hours| hours * HOUR_MS);
        for (case, has_changed, point, daily, is_outdated, run, check) in cases {
            assert_eq!(is_run_due(has_changed, ms(point)), run, "{case}");
            assert_eq!(due_check(ms(daily), is_outdated), check, "{case}");
        }
    }

    #[test]
    fn chains_are_short() {
        #[rustfmt::skip]
        let cases = [
            // case                        begun  now  keep      monthly  begins
            ("within a week",              10,    16,  None,     0,       false),
            ("after a week",               10,    17,  Some(90), 0,       true),
            ("a quarter of the retention", 10,    12,  Some(8),  0,       true),
            ("the clock was set back",     90,    10,  None,     0,       true),
            ("31 January",                 29,    30,  Some(90), 12,      false),
            ("1 February",                 30,    31,  Some(90), 12,      true),
            ("no month is kept",           30,    31,  Some(90), 0,       false),
        ];
        for (case, begun, now, keep, monthly, begins) in cases {
            let calendar = Calendar {
                monthly,
                ..Calendar::default()
            };
            let keep_ms = keep.map(|days: u64| days * DAY_MS);
            assert_eq!(
                begins_chain(begun * DAY_MS, now * DAY_MS, keep_ms, calendar),
                begins,
                "{case}"
            );
        }
    }

    #[test]
    fn pauses_follow_the_last_step() {
        let seconds = Duration::from_secs;
        #[rustfmt::skip]
        let cases = [
            // ending                   interval    pause
            (StepResult::Done(seconds(1)),  None,       60),
            (StepResult::Done(seconds(20)), None,       180),
            (StepResult::Done(seconds(20)), Some(3600), 3600),
            (StepResult::Failed,            Some(3600), 60),
            (StepResult::TargetFull,        None,       600),
        ];
        for (ending, interval, pause) in cases {
            assert_eq!(
                pause_after(ending, interval.map(seconds)),
                seconds(pause),
                "{ending:?}"
            );
        }
        let rests = [0, 1, 2].map(|failures| pause_after_check(failures, seconds(10)).as_secs());
        assert_eq!(rests, [0, 90, 3600]);
    }

    #[test]
    fn interrupted_check_keeps_the_end_of_its_slice() {
        let slice = PackSlice {
            start: u32::MAX - 9,
            length: 30,
        };
        for (position, left) in [(u32::MAX - 9, 30), (5, 15), (20, 0), (21, 30)] {
            let rest = slice.rest_from(position);
            assert_eq!((rest.length, rest.end()), (left, 20), "{position}");
        }
        let minutes = |count: u64| Duration::from_secs(60 * count);
        for (unsaved, total, is_due) in [(1, 1, true), (3, 7, false), (15, 300, true)] {
            assert_eq!(is_progress_due(minutes(unsaved), minutes(total)), is_due);
        }
    }

    #[test]
    fn slices_cover_all_packs_at_any_interval() {
        for (days, cycle, checks) in [
            (1, 30, 30),
            (2, 30, 15),
            (7, 30, 5),
            (30, 30, 5),
            (1, 1, 1),
            (1, 90, 90),
        ] {
            let mut unread = Vec::from_iter((0..=u32::MAX).step_by(1 << 20));
            let mut start = 3_000_000_000;
            for _ in 0..checks {
                assert!(!unread.is_empty(), "every {days} days: too much was read");
                let slice = PackSlice::next(start, days * DAY_MS, cycle);
                unread.retain(|position| !slice.contains(*position));
                start = slice.end();
            }
            assert!(unread.is_empty(), "every {days} days");
        }
        assert!(!PackSlice::next(5, DAY_MS, 0).contains(5));
    }
}
