//! The days, weeks and months for which a restore point is kept. All of them are in UTC.

use serde::{Deserialize, Serialize};

/// The length of a day.
pub const DAY_MS: u64 = 86_400_000;

/// How many daily, weekly and monthly restore points are kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs)]
pub struct Calendar<Count = u32> {
    pub daily: Count,
    pub weekly: Count,
    pub monthly: Count,
}

#[derive(Clone, Copy, Debug)]
pub enum Period {
    Day,
    Week,
    Month,
}

impl Calendar {
    /// Returns whether the calendar keeps nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns this calendar with each count replaced that is set in `overrides`.
    pub fn with_overrides(self, overrides: Calendar<Option<u32>>) -> Self {
        Self {
            daily: overrides.daily.unwrap_or(self.daily),
            weekly: overrides.weekly.unwrap_or(self.weekly),
            monthly: overrides.monthly.unwrap_or(self.monthly),
        }
    }

    /// Returns this calendar with each count raised to that of `other`, if that is higher.
    pub(crate) fn at_least(self, other: Self) -> Self {
        Self {
            daily: self.daily.max(other.daily),
            weekly: self.weekly.max(other.weekly),
            monthly: self.monthly.max(other.monthly),
        }
    }

    /// Returns the count for one kind of period.
    pub(crate) fn count(self, period: Period) -> u32 {
        match period {
            Period::Day => self.daily,
            Period::Week => self.weekly,
            Period::Month => self.monthly,
        }
    }

    /// Returns the kinds of period that are in use, with their counts.
    pub(crate) fn periods(self) -> impl Iterator<Item = (Period, u32)> {
        let all = [Period::Day, Period::Week, Period::Month];
        let all = all.map(|period| (period, self.count(period)));
        all.into_iter().filter(|(_, count)| *count > 0)
    }
}

impl Period {
    /// Returns the adjective for the points of this kind of period.
    pub fn adjective(self) -> &'static str {
        match self {
            Self::Day => "daily",
            Self::Week => "weekly",
            Self::Month => "monthly",
        }
    }

    /// Returns a number for the period that contains this time. Later periods have higher numbers.
    pub fn number_at(self, time_ms: u64) -> u64 {
        match self {
            Self::Day => time_ms / DAY_MS,
            // A week begins on Monday, and 1 January 1970 was a Thursday.
            Self::Week => (time_ms / DAY_MS + 3) / 7,
            Self::Month => domain::timestamp::month_number(time_ms),
        }
    }
}
