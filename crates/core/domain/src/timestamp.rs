//! Formats and parses times, with the calendar of `jiff`.
//!
//! Times are computed as a `DateTime` in UTC. A `jiff::Timestamp` ends on 30 December 9999, but
//! policies and retention periods use the last day of that year to mean "for ever".

mod parse;

use std::time::Duration;

use jiff::civil::DateTime;
use jiff::fmt::temporal::DateTimePrinter;

pub use parse::{parse_http_date, parse_rfc3339, parse_rfc3339_ms, parse_stamp};

const UNIX_EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Formats Unix milliseconds as RFC 3339, UTC. That format ends with the year 9999, so a later time
/// is shown as the end of that year.
pub fn rfc3339(ms: u64) -> String {
    let printer = DateTimePrinter::new().precision(Some(3));
    let mut text = printer.datetime_to_string(&in_utc(ms));
    text.push('Z');
    text
}

/// Formats Unix milliseconds for file names, in seconds: `20260102T030405Z`, UTC.
pub fn stamp(ms: u64) -> String {
    let printer = DateTimePrinter::new().precision(Some(0));
    let mut text = printer.datetime_to_string(&in_utc(ms));
    text.retain(|character| !matches!(character, '-' | ':'));
    text.push('Z');
    text
}

/// Returns the number of whole months from January 1970 to these Unix milliseconds, in UTC.
pub fn month_number(ms: u64) -> u64 {
    let time = in_utc(ms);
    (i64::from(time.year() - 1970) * 12 + i64::from(time.month() - 1)).cast_unsigned()
}

fn in_utc(ms: u64) -> DateTime {
    UNIX_EPOCH.saturating_add(Duration::from_millis(ms))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The last millisecond of the year 9999.
    const LAST_MS: u64 = 253_402_300_799_999;

    #[test]
    fn timestamps() {
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(951_782_400_123), "2000-02-29T00:00:00.123Z");
        assert_eq!(rfc3339(4_102_444_799_000), "2099-12-31T23:59:59.000Z");
        assert_eq!(stamp(1_767_323_045_006), "20260102T030405Z");
    }

    #[test]
    fn times_are_printed_up_to_the_end_of_9999() {
        #[rustfmt::skip]
        let cases = [
            (1,                   "1970-01-01T00:00:00.001Z", "19700101T000000Z", 0),
            (86_399_999,          "1970-01-01T23:59:59.999Z", "19700101T235959Z", 0),
            (1_709_251_199_990,   "2024-02-29T23:59:59.990Z", "20240229T235959Z", 649),
            (4_107_542_400_000,   "2100-03-01T00:00:00.000Z", "21000301T000000Z", 1562),
            (253_402_214_400_000, "9999-12-31T00:00:00.000Z", "99991231T000000Z", 96_359),
            (LAST_MS,             "9999-12-31T23:59:59.999Z", "99991231T235959Z", 96_359),
            (LAST_MS + 1,         "9999-12-31T23:59:59.999Z", "99991231T235959Z", 96_359),
            (u64::MAX,            "9999-12-31T23:59:59.999Z", "99991231T235959Z", 96_359),
        ];
        for (ms, long, short, month) in cases {
            assert_eq!(rfc3339(ms), long);
            assert_eq!(stamp(ms), short);
            assert_eq!(month_number(ms), month, "{long}");
        }
    }

    proptest! {
        #[test]
        fn printed_times_are_read_back(ms in 0..=LAST_MS) {
            prop_assert_eq!(rfc3339(ms).len(), 24);
            prop_assert_eq!(parse_rfc3339_ms(&rfc3339(ms)), Some(ms.cast_signed()));
            prop_assert_eq!(parse_stamp(&stamp(ms)), Some(ms.cast_signed() / 1000));
        }
    }
}
