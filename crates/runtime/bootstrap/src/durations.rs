//! Durations in flags, settings and files: `500ms`, `1h30m`, `1.5s`, `14d`, `2 weeks`, `PT36H`.
//!
//! A day has 24 hours, and a year 365 days. Months are refused, because their length varies more.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// Units and their length in nanoseconds. `ms` comes before `m`, because the first match is used.
const UNITS: [(&str, u64); 10] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
    ("d", 86_400_000_000_000),
    ("w", 604_800_000_000_000),
    ("y", 365 * 86_400_000_000_000),
];

/// About 20,000 years, the limit of `jiff`. Adding it to a point in time cannot overflow.
const LONGEST: Duration = Duration::from_hours(20_000 * 366 * 24);

/// Description of valid durations, for error messages.
pub const EXPECTATION: &str = "a duration such as 500ms, 10s, 1h30m, 7d or 0";

/// The time for which a bucket's history keeps changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryLength {
    /// The time, in which `m` counts as minutes.
    pub duration: Duration,
    /// The text, if its author may have meant `m` as months.
    ambiguous_text: Option<String>,
}

impl HistoryLength {
    /// Parses a duration as [`parse`] does.
    pub fn parse(text: &str) -> Result<Self, String> {
        let is_bare = units(text) == ["m"];
        Ok(Self {
            duration: parse(text)?,
            ambiguous_text: (is_bare || may_mean_months(text)).then(|| text.into()),
        })
    }

    /// Fails for a value such as `6m`, which would cut a history of months to minutes, unless the
    /// history already has this length.
    pub fn check(&self, current: Option<Duration>) -> Result<(), String> {
        match &self.ambiguous_text {
            Some(text) if current != Some(self.duration) => Err(format!(
                "the m in {text:?} could mean minutes or months. Write months as days, such as \
                 180d, and minutes as seconds, such as 360s"
            )),
            _ => Ok(()),
        }
    }
}

/// Parses a duration: numbers with units, or `0`. Negative durations are invalid.
pub fn parse(text: &str) -> Result<Duration, String> {
    let trimmed = crate::text::trimmed(text);
    let duration = compact(trimmed).or_else(|| spelled_out(trimmed));
    duration
        .filter(|duration| *duration <= LONGEST)
        .ok_or_else(|| format!("{text:?} is not {EXPECTATION}"))
}

/// Returns whether a duration has the unit `m` where months would stand: right after years, or
/// before weeks or days. Other backup programs read `1y6m` as a year and a half, but [`parse`]
/// reads the `m` as minutes.
pub fn may_mean_months(text: &str) -> bool {
    units(text).windows(2).any(|pair| {
        (pair[0].starts_with('y') && pair[1] == "m")
            || (pair[0] == "m" && pair[1].starts_with(['w', 'd']))
    })
}

/// Returns a warning if a valid duration [may mean months](may_mean_months).
pub fn months_warning(text: &str) -> Option<String> {
    (parse(text).is_ok() && may_mean_months(text)).then(|| {
        format!("the m in {text:?} is read as minutes. If you mean months, write days, as in 180d")
    })
}

fn units(text: &str) -> Vec<&str> {
    let words = text.split(|character: char| !character.is_alphabetic());
    words.filter(|unit| !unit.is_empty()).collect()
}

/// Parses the duration format of the Go language, such as `1h30m`, extended by days, weeks and
/// years. Unlike `jiff`, it allows units in any order, each with a fraction.
fn compact(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }

    let mut rest = text;
    let mut nanos = 0u128;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, after) = rest.split_at(digits);
        let (unit, length) = UNITS.iter().find(|(name, _)| after.starts_with(name))?;
        nanos = nanos.checked_add(scaled(number, *length)?)?;
        rest = &after[unit.len()..];
    }

    let is_valid = !text.is_empty() && nanos <= LONGEST.as_nanos();
    is_valid.then(|| Duration::from_nanos_u128(nanos))
}

/// Reads units in words, `HH:MM:SS` and ISO 8601.
fn spelled_out(text: &str) -> Option<Duration> {
    let span: Span = text.parse().ok()?;
    let days = i64::from(span.get_years()) * 365 + i64::from(span.get_days());
    let span = span.years(0).try_days(days).ok()?;
    let signed = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    signed.try_into().ok()
}

/// Returns `number` × `length`. The number may have up to nine decimal places.
fn scaled(number: &str, length: u64) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.len() + fraction.len() == 0 || whole.len() > 20 || fraction.len() > 9 {
        return None;
    }
    let digits = |text: &str| {
        if text.is_empty() {
            Some(0)
        } else {
            text.parse::<u128>().ok()
        }
    };
    let length = u128::from(length);
    Some(digits(whole)? * length + digits(fraction)? * length / 10u128.pow(fraction.len() as u32))
}

/// Formats a duration exactly, such as `1h30m`, `500ms` or `0s`.
pub fn show(duration: Duration) -> String {
    let mut nanos = duration.as_nanos();
    let mut text = String::new();
    for (unit, length) in [
        ("h", UNITS[6].1),
        ("m", UNITS[5].1),
        ("s", UNITS[4].1),
        ("ms", UNITS[3].1),
        ("us", UNITS[1].1),
        ("ns", 1),
    ] {
        let count = nanos / u128::from(length);
        nanos %= u128::from(length);
        if count > 0 {
            text.push_str(&format!("{count}{unit}"));
        }
    }

    if text.is_empty() { "0s".into() } else { text }
}

/// Formats a time for people, such as `43 s`, `12 min` or `3 days`.
pub fn span(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_days_weeks_and_words() {
        for (text, seconds) in [
            ("14d", 1_209_600),
            ("2w", 1_209_600),
            ("1y", 31_536_000),
            ("2 years 1 day", 63_158_400),
            ("2 weeks", 1_209_600),
            ("1.5d", 129_600),
            ("1d12h", 129_600),
            ("PT36H", 129_600),
            ("P7D", 604_800),
            ("30m1h", 5400),
            ("1h 30min", 5400),
            ("01:30:00", 5400),
            (" 43 s\n", 43),
            ("12 min", 720),
            ("3 days", 259_200),
            ("999999d", 86_399_913_600),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
    }

    #[test]
    fn minutes_in_the_place_of_months_are_noticed() {
        for text in ["1y6m", "1y 6m", "1 year 6m", "6m3d", "6m2w", "2y5m7d3h"] {
            assert!(months_warning(text).is_some(), "{text}");
        }
        for text in [
            "6m", "1d30m", "1y0h6m", "1y6min", "1y6ms", "720h0m0s", "30m1h", "y m",
        ] {
            assert_eq!(months_warning(text), None, "{text}");
        }
    }

    #[test]
    fn durations_use_the_go_format() {
        let table = [
            ("500ms", 500_000_000, "500ms"),
            ("1h30m", 5_400_000_000_000, "1h30m"),
            ("1.5s", 1_500_000_000, "1s500ms"),
            (".5s", 500_000_000, "500ms"),
            ("2m3s", 123_000_000_000, "2m3s"),
            ("7µs", 7_000, "7us"),
            ("0", 0, "0s"),
            ("0s", 0, "0s"),
        ];
        for (text, nanos, shown) in table {
            assert_eq!(parse(text), Ok(Duration::from_nanos(nanos)), "{text}");
            assert_eq!(show(Duration::from_nanos(nanos)), shown);
        }

        for wrong in [
            "",
            "5",
            "s",
            "-1s",
            "1 month",
            "1M",
            "-1 year",
            "2h ago",
            "1x",
            "1..5s",
            "1.s.",
            "5sm",
            "99999999999999h",
            "999999999999h",
            "٣s",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }

        assert_eq!(
            parse("soon"),
            Err("\"soon\" is not a duration such as 500ms, 10s, 1h30m, 7d or 0".into())
        );
    }
}
