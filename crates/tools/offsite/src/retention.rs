//! Decides which restore points stay, and why. The functions are pure.
//!
//! With `--keep 30d`, the store can be restored as it was at any time in the last 30 days. That
//! takes one point that is at least 30 days old, and all later points. This point is the *retention
//! boundary*. It must have passed a check, so a point only expires once a later point is proven to
//! be restorable.
//!
//! A point can continue the chunk lists of an earlier point, its *base*, which must then stay too.
//! A point is *forgotten* once an operator has given it up.
//!
//! Among the points that are older than the boundary, the *calendar* keeps the first undamaged
//! point of a number of days, weeks and months. The first point of a period is chosen because no
//! later event can displace it, not even an attacker who empties the store. Only periods that have
//! an undamaged point count towards those numbers. So no point expires because backups have paused,
//! and a clock that jumps ahead by years costs only one daily, one weekly and one monthly point.
//!
//! An automatic pruning never deletes much at once, whether the clock, `--keep` or a count is
//! wrong. It moves the boundary by a few points, and lowers each count by one point.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::calendar::{Calendar, Period};
use crate::format::FileName;
use crate::selection::PointState;

/// Maximum number of points with a daily check by which one automatic pruning advances the
/// boundary. If the clock jumps ahead by years, all points look old. The operator then loses one
/// extra day of history each day, instead of all history at once.
const MAX_BOUNDARY_STEPS: usize = 2;

/// A reason to keep a restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&str")]
pub enum Reason {
    /// No policy was given, so nothing expires.
    NoPolicy,
    /// The point is younger than `--keep`.
    Recent,
    /// The point is the retention boundary.
    Boundary,
    /// The point is older than `--keep`, but the boundary has not passed it yet.
    Waiting,
    /// The point is kept as the daily point of its day.
    Daily,
    /// The point is kept as the weekly point of its week.
    Weekly,
    /// The point is kept as the monthly point of its month.
    Monthly,
    /// The point is the newest that has passed a check.
    LastChecked,
    /// A point that stays continues the chunk lists of this point.
    Base,
}

/// The restore points that stay, with the reasons for each.
pub type KeptPoints = BTreeMap<FileName, BTreeSet<Reason>>;

/// What retention needs to know about a restore point. Lists of these are ordered by name.
#[derive(Clone, Copy, Debug)]
pub struct PointFacts {
    pub name: FileName,
    pub time_ms: u64,
    pub base: Option<FileName>,
    /// `None` for a forgotten point, which only stays as the base of other points.
    pub state: Option<PointState>,
    pub has_daily_check: bool,
}

/// A retention policy at one moment.
#[derive(Clone, Copy, Debug)]
pub struct RetentionRules {
    pub now_ms: u64,
    /// With `None`, nothing expires.
    pub keep_ms: Option<u64>,
    pub calendar: Calendar,
    /// Whether an operator has asked for this pruning, and so vouches for the clock.
    pub is_manual: bool,
}

/// Returns the number of the point that is the new retention boundary. `previous_boundary` is the
/// previous boundary.
pub fn next_boundary(points: &[PointFacts], rules: &RetentionRules, previous_boundary: u64) -> u64 {
    let Some(keep_ms) = rules.keep_ms else {
        return previous_boundary;
    };
    // A point only counts as old if all earlier points are old too. Otherwise a point that was
    // added while the clock was behind would make its recent predecessors expire. A point whose
    // time is in the future has no known age, and is skipped.
    let with_known_age = points
        .iter()
        .filter(|point| point.time_ms <= rules.now_ms && point.name.number >= previous_boundary);
    let last_old = with_known_age
        .take_while(|point| rules.now_ms - point.time_ms >= keep_ms)
        .last();
    let old_numbers = previous_boundary + 1..=last_old.map_or(0, |point| point.name.number);

    let candidates = points.iter().filter(|point| {
        old_numbers.contains(&point.name.number)
            && point.state == Some(PointState::Checked)
            && (point.has_daily_check || rules.is_manual)
    });
    let steps = if rules.is_manual {
        usize::MAX
    } else {
        MAX_BOUNDARY_STEPS
    };
    candidates
        .take(steps)
        .last()
        .map_or(previous_boundary, |point| point.name.number)
}

/// Returns the counts for an automatic pruning, on the way from `stored_calendar` to
/// `wanted_calendar`.
///
/// A lower count may be a typing error, so it costs at most one point in each pruning. If the
/// target has fewer periods than it may keep, the first step only goes down to their number.
pub fn next_calendar(
    points: &[PointFacts],
    stored_calendar: Calendar,
    wanted_calendar: Calendar,
) -> Calendar {
    let lowest = |period: Period| {
        let listed = points.iter().filter(|point| point.state.is_some());
        let period_count = BTreeSet::from_iter(listed.map(|point| period.number_at(point.time_ms)));
        let period_count = u32::try_from(period_count.len()).unwrap_or(u32::MAX);
        period_count.min(stored_calendar.count(period).saturating_sub(1))
    };
    wanted_calendar.at_least(Calendar {
        daily: lowest(Period::Day),
        weekly: lowest(Period::Week),
        monthly: lowest(Period::Month),
    })
}

/// Returns the daily, weekly and monthly points of a calendar.
pub fn calendar_points(points: &[PointFacts], calendar: Calendar, now_ms: u64) -> KeptPoints {
    let mut kept_points = KeptPoints::new();
    for (period, count) in calendar.periods() {
        let reason = match period {
            Period::Day => Reason::Daily,
            Period::Week => Reason::Weekly,
            Period::Month => Reason::Monthly,
        };
        for name in representatives(points, period, count, now_ms) {
            kept_points.entry(name).or_default().insert(reason);
        }
    }
    kept_points
}

/// Returns the points that the policy keeps, without the bases that they depend on.
pub fn choose_kept_points(
    points: &[PointFacts],
    rules: &RetentionRules,
    boundary: u64,
) -> KeptPoints {
    let mut kept_points = calendar_points(points, rules.calendar, rules.now_ms);
    let mut keep = |name: FileName, reason| kept_points.entry(name).or_default().insert(reason);
    for point in points.iter().filter(|point| point.state.is_some()) {
        let age_ms = rules.now_ms.checked_sub(point.time_ms);
        let reason = match (rules.keep_ms, point.name.number) {
            (None, _) => Reason::NoPolicy,
            (Some(keep_ms), _) if age_ms.is_some_and(|age_ms| age_ms < keep_ms) => Reason::Recent,
            (_, number) if number < boundary => continue,
            (_, number) if number == boundary => Reason::Boundary,
            _ if age_ms.is_none() => Reason::Recent,
            _ => Reason::Waiting,
        };
        keep(point.name, reason);
    }
    if let Some(point) = points
        .iter()
        .rfind(|point| point.state == Some(PointState::Checked))
    {
        keep(point.name, Reason::LastChecked);
    }
    kept_points
}

/// Adds to `kept_points` the points that must stay with them: their bases if `keeps_bases` is set,
/// and the points whose expiry the target could not record separately.
///
/// The target records expiry by number, so two points with the same number stay together.
pub fn with_dependencies(
    points: &[PointFacts],
    mut kept_points: KeptPoints,
    rules: &RetentionRules,
    keeps_bases: bool,
) -> KeptPoints {
    let mut numbers = BTreeSet::from_iter(kept_points.keys().map(|name| name.number));
    let mut bases = BTreeSet::new();
    // A base has a lower number than the points that build on it, so one pass finds whole chains.
    for point in points.iter().rev() {
        let number = point.name.number;
        // Without a calendar, the target records only the lowest number that stays. So any kept
        // point then keeps all points above it.
        let lowest = if rules.calendar.is_empty() { 0 } else { number };
        let expires_with_kept_point =
            point.state.is_some() && numbers.range(lowest..=number).next().is_some();
        if !expires_with_kept_point && !bases.contains(&point.name) {
            continue;
        }
        kept_points
            .entry(point.name)
            .or_insert_with(|| [Reason::Base].into());
        if let Some(base) = point.base.filter(|_| keeps_bases) {
            bases.insert(base);
            numbers.insert(base.number);
        }
    }
    kept_points
}

/// Returns whether `--keep` allows a point to expire, whatever the boundary, the calendar and the
/// bases say. A forgotten point may expire, and so may a point from the future, whose age is
/// unknown.
pub fn may_expire(point: &PointFacts, rules: &RetentionRules) -> bool {
    let age_ms = rules.now_ms.checked_sub(point.time_ms);
    let is_old = |keep_ms| age_ms.is_none_or(|age_ms| age_ms >= keep_ms);
    point.state.is_none() || rules.keep_ms.is_some_and(is_old)
}

/// Returns the points that represent the last `count` periods that have an undamaged point.
///
/// If the first point of a period is damaged, it stays beside the first undamaged point. The
/// damaged point still holds most of its objects, so only the operator may give it up. Periods
/// after `now_ms` keep their points without being counted, because the clock may be behind.
fn representatives(
    points: &[PointFacts],
    period: Period,
    mut count: u32,
    now_ms: u64,
) -> Vec<FileName> {
    // The first point of each period, and its first undamaged point.
    let mut periods = BTreeMap::<u64, (FileName, Option<FileName>)>::new();
    for point in points {
        let Some(state) = point.state else { continue };
        let (_, intact) = periods
            .entry(period.number_at(point.time_ms))
            .or_insert((point.name, None));
        if state.is_intact() {
            intact.get_or_insert(point.name);
        }
    }

    let mut names = Vec::new();
    for (number, (first, intact)) in periods.into_iter().rev() {
        if count == 0 {
            break;
        }
        names.push(first);
        names.extend(intact);
        if intact.is_some() && number <= period.number_at(now_ms) {
            count -= 1;
        }
    }
    names
}

impl From<Reason> for &str {
    fn from(reason: Reason) -> Self {
        match reason {
            Reason::NoPolicy => "no-policy",
            Reason::Recent => "recent",
            Reason::Boundary => "boundary",
            Reason::Waiting => "waiting",
            Reason::Daily => "daily",
            Reason::Weekly => "weekly",
            Reason::Monthly => "monthly",
            Reason::LastChecked => "last-checked",
            Reason::Base => "base",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calendar::DAY_MS;

    /// Parses points such as `3 4+ 5?`. Each number is the day of a point, counted from 1970. The
    /// point has passed a daily check unless it is unchecked (`?`), failed (`!`) or forgotten
    /// (`x`). `+` makes the previous point its base.
    fn points(text: &str) -> Vec<PointFacts> {
        let name = |number| FileName { number, random: 0 };
        let point = |(word, number): (&str, u64)| PointFacts {
            name: name(number),
            time_ms: word
                .trim_matches(['?', '!', 'x', '+'])
                .parse::<u64>()
                .unwrap()
                * DAY_MS,
            base: word.contains('+').then(|| name(number - 1)),
            state: match word.chars().last() {
                Some('?') => Some(PointState::Complete),
                Some('!') => Some(PointState::Failed),
                Some('x') => None,
                _ => Some(PointState::Checked),
            },
            has_daily_check: !word.contains('?'),
        };
        text.split(' ').zip(1..).map(point).collect()
    }

    /// Returns the days of the points that stay with `--keep 2d`.
    fn kept_days(text: &str, today: u64, counts: [u32; 3], is_manual: bool) -> String {
        let [daily, weekly, monthly] = counts;
        let rules = RetentionRules {
            now_ms: today * DAY_MS,
            keep_ms: Some(2 * DAY_MS),
            calendar: Calendar {
                daily,
                weekly,
                monthly,
            },
            is_manual,
        };
        let points = points(text);
        let chosen = choose_kept_points(&points, &rules, next_boundary(&points, &rules, 0));
        let kept_points = with_dependencies(&points, chosen, &rules, true);
        let staying = points
            .iter()
            .filter(|point| kept_points.contains_key(&point.name));
        Vec::from_iter(staying.map(|point| (point.time_ms / DAY_MS).to_string())).join(" ")
    }

    #[test]
    fn points_expire_behind_a_checked_boundary() {
        #[rustfmt::skip]
        let cases = [
            // case                         points           today  daily run        by hand
            ("all are recent",              "8 9",           9,     "8 9",           "8 9"),
            ("two steps a day",             "4 5 6 7 8 9",   9,     "5 6 7 8 9",     "7 8 9"),
            ("no unchecked boundary",       "5 6 7? 9",      9,     "6 7 9",         "6 7 9"),
            ("no failed boundary",          "5 6! 7! 9",     9,     "5 6 7 9",       "5 6 7 9"),
            ("a chain stays whole",         "4 5? 6+? 7+ 9", 9,     "5 6 7 9",       "5 6 7 9"),
            ("the clock is ahead",          "5 6 7 8",       900,   "6 7 8",         "8"),
            ("the clock is behind",         "50 51 52 3",    3,     "50 51 52 3",    "50 51 52 3"),
            ("the clock was behind",        "50 51 3 52",    52,    "50 51 3 52",    "50 51 3 52"),
            ("the clock is behind twice",   "50 51 52 3 9",  9,     "51 52 3 9",     "3 9"),
            ("the clock was ahead",         "900 7 9",       9,     "7 9",           "7 9"),
            ("a forgotten point goes",      "7 8x 9",        9,     "7 9",           "7 9"),
            ("a forgotten base stays",      "7 8x 9+",       9,     "7 8 9",         "7 8 9"),
        ];
        for (case, text, today, daily, manual) in cases {
            assert_eq!(kept_days(text, today, [0; 3], false), daily, "{case}");
            assert_eq!(
                kept_days(text, today, [0; 3], true),
                manual,
                "{case}, by hand"
            );
        }
    }

    #[test]
    fn recent_point_may_expire_only_if_it_is_forgotten() {
        let verdicts = |keep_ms| {
            let rules = RetentionRules {
                now_ms: 9 * DAY_MS,
                keep_ms,
                calendar: Calendar::default(),
                is_manual: true,
            };
            let points = points("7 8 8x 900");
            Vec::from_iter(points.iter().map(|point| may_expire(point, &rules)))
        };
        assert_eq!(verdicts(Some(2 * DAY_MS)), [true, false, true, true]);
        assert_eq!(verdicts(None), [false, false, true, false]);
    }

    #[test]
    fn lower_count_costs_at_most_one_point_in_an_automatic_pruning() {
        let points = points("0 31 59 90 120x");
        let monthly = |monthly| Calendar {
            monthly,
            ..Calendar::default()
        };
        #[rustfmt::skip]
        let cases = [
            // case                            stored  wanted  next
            ("a higher count applies at once", 2,      36,     36),
            ("an equal count stays",           3,      3,      3),
            ("enough for all points",          36,     5,      5),
            ("the first step deletes nothing", 36,     1,      4),
            ("each later step deletes one",    4,      1,      3),
            ("the last step",                  1,      0,      0),
        ];
        for (case, stored, wanted, next) in cases {
            let found = next_calendar(&points, monthly(stored), monthly(wanted));
            assert_eq!(found, monthly(next), "{case}");
        }
    }

    /// The days 4, 11 and 18 are Mondays, and the days 31, 59 and 90 begin a month.
    #[test]
    fn calendar_keeps_the_first_whole_point_of_each_period() {
        #[rustfmt::skip]
        let cases = [
            // case                        points               today  counts     kept
            ("days",                       "1 2 2 3 3 7",       9,     [3, 0, 0], "2 3 7"),
            ("weeks",                      "3 4 10 11 17 18",   20,    [0, 3, 0], "4 11 18"),
            ("months",                     "30 31 58 59 60 90", 95,    [0, 0, 3], "31 59 90"),
            ("the rules overlap",          "0 3 4 5 11 12 13",  20,    [2, 2, 1], "0 4 11 12 13"),
            ("a pause uses up nothing",    "0 31 32 900",       999,   [0, 0, 3], "0 31 900"),
            ("damage adds a whole point",  "31! 32 33 59",      70,    [0, 0, 2], "31 32 59"),
            ("damage is not counted",      "0 31! 32! 59",      70,    [0, 0, 2], "0 31 59"),
            ("the future is not counted",  "0 31 900 59",       70,    [0, 0, 2], "31 900 59"),
            ("the clock is behind",        "31 32 59 90 3",     9,     [0, 0, 1], "31 59 90 3"),
            ("bases stay",                 "28 30 31+ 32+ 59",  70,    [0, 0, 2], "30 31 59"),
            ("the first was forgotten",    "31x 32 33 59",      70,    [0, 0, 2], "32 59"),
        ];
        for (case, text, today, counts, kept) in cases {
            assert_eq!(kept_days(text, today, counts, true), kept, "{case}");
        }
    }
}
