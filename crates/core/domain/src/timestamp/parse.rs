//! Reads the forms of time that requests and stored documents use.
//!
//! This module splits a text into its fields, and `jiff` checks the date and counts the days. The
//! parsers of `jiff` and `httpdate` cannot take the text itself. They refuse forms that stored
//! policies can contain, such as `2030-1-1` or a fraction of twelve digits, and forms that clients
//! send, such as `1 sep 2023 1:01:01 UTC` (ADR 140).

use jiff::civil::DateTime;

use super::UNIX_EPOCH;

/// Reads `20130524T000000Z`, the form in signatures. Returns Unix seconds.
pub fn parse_stamp(text: &str) -> Option<i64> {
    let (date, time) = text.strip_suffix('Z')?.split_once('T')?;
    if date.len() != 8 || time.len() != 6 {
        return None;
    }
    let part = |text: &str, from: usize, to: usize| number(text.get(from..to)?);
    seconds(
        [part(date, 0, 4)?, part(date, 4, 6)?, part(date, 6, 8)?],
        [part(time, 0, 2)?, part(time, 2, 4)?, part(time, 4, 6)?],
    )
}

/// Reads a time of RFC 3339, such as `2013-05-24T00:00:00.000Z` or `2013-05-24T02:00:00+02:00`, or
/// the form of [`parse_stamp`]. Returns Unix milliseconds. A date without a time means its
/// beginning in UTC.
pub fn parse_rfc3339_ms(text: &str) -> Option<i64> {
    if let Some(seconds) = parse_stamp(text) {
        return Some(seconds * 1000);
    }
    let (date, time) = text.split_once(['T', 't']).unwrap_or((text, "00:00:00Z"));
    let (time, zone) = time.split_at(time.find(['Z', 'z', '+', '-'])?);
    let (time, fraction) = time.split_once('.').unwrap_or((time, "0"));
    if fraction.is_empty() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let fraction = fraction.get(..3).unwrap_or(fraction);
    let ms = number(fraction)? * 10_i64.pow(3 - fraction.len() as u32);
    Some((seconds(three(date, '-')?, three(time, ':')?)? - offset(zone)?) * 1000 + ms)
}

/// Like [`parse_rfc3339_ms`], in whole seconds.
pub fn parse_rfc3339(text: &str) -> Option<i64> {
    Some(parse_rfc3339_ms(text)?.div_euclid(1000))
}

/// Reads the date in a header. Returns Unix seconds.
///
/// Besides the three forms of RFC 9110, clients send a day with one digit, no day of the week, a
/// zone such as `+0000` or `UTC`, and RFC 3339.
pub fn parse_http_date(text: &str) -> Option<i64> {
    const MONTHS: [&str; 12] = [
        "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
    ];
    let month = |word: &str| {
        let at = MONTHS
            .iter()
            .position(|month| month.eq_ignore_ascii_case(word))?;
        Some(at as i64 + 1)
    };
    // Some browsers and caches add `; length=…`.
    let text = text.split(';').next()?.trim();
    let mut words: Vec<&str> = text
        .split([' ', ','])
        .filter(|word| !word.is_empty())
        .collect();
    let is_weekday = |word: &str| word.bytes().all(|byte| byte.is_ascii_alphabetic());
    if is_weekday(words.first()?) && month(words[0]).is_none() {
        words.remove(0);
    }

    let (day, name, year, time, zone) = match words[..] {
        [one] => return parse_rfc3339(one),
        [day, name, year, time, zone] => (day, name, year, time, zone),
        [name, day, time, year] => (day, name, year, time, "GMT"),
        [date, time, zone] => {
            let (day, rest) = date.split_once('-')?;
            let (name, year) = rest.split_once('-')?;
            (day, name, year, time, zone)
        }
        _ => return None,
    };
    let year = match number(year)? {
        short @ 0..70 => short + 2000,
        short @ 70..100 => short + 1900,
        year => year,
    };
    Some(seconds([year, month(name)?, number(day)?], three(time, ':')?)? - offset(zone)?)
}

/// Returns the seconds by which a zone such as `Z`, `GMT`, `+02`, `+0200` or `+02:00` is ahead.
fn offset(zone: &str) -> Option<i64> {
    let is_utc = |name: &&str| name.eq_ignore_ascii_case(zone);
    if ["Z", "GMT", "UTC", "UT"].iter().any(is_utc) {
        return Some(0);
    }
    let (sign, digits) = match zone.split_at_checked(1)? {
        ("+", digits) => (1, digits),
        ("-", digits) => (-1, digits),
        _ => return None,
    };
    let (hours, minutes) = digits.split_at_checked(2)?;
    let minutes = match minutes.strip_prefix(':').unwrap_or(minutes) {
        "" => 0,
        two if two.len() == 2 => number(two)?,
        _ => return None,
    };
    let hours = number(hours)?;
    (hours < 24 && minutes < 60).then_some(sign * (hours * 3600 + minutes * 60))
}

fn three(text: &str, separator: char) -> Option<[i64; 3]> {
    let mut parts = text.split(separator).map(number);
    let found = [parts.next()??, parts.next()??, parts.next()??];
    parts.next().is_none().then_some(found)
}

/// Parses digits, without a sign.
fn number(text: &str) -> Option<i64> {
    let digits = (1..=9).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    digits.then(|| {
        text.bytes()
            .fold(0, |sum, byte| sum * 10 + i64::from(byte - b'0'))
    })
}

/// Returns the Unix seconds of a date and a time in UTC, if they exist.
fn seconds([year, month, day]: [i64; 3], [hour, minute, second]: [i64; 3]) -> Option<i64> {
    let year = i16::try_from(year).ok().filter(|year| *year > 0)?;
    let [month, day, hour, minute] = [month, day, hour, minute].map(|part| i8::try_from(part).ok());
    let start = DateTime::new(year, month?, day?, hour?, minute?, 0, 0).ok()?;
    // A leap second has the number 60, which `jiff` does not know.
    (second <= 60).then(|| start.duration_since(UNIX_EPOCH).as_secs() + second)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timestamp::{rfc3339, stamp};

    #[test]
    fn written_times_can_be_read() {
        for seconds in [
            0,
            951_782_400,
            951_868_800,
            1_369_353_600,
            4_102_444_799,
            68_169_600,
        ] {
            assert_eq!(parse_stamp(&stamp(seconds * 1000)), Some(seconds as i64));
            assert_eq!(
                parse_rfc3339(&rfc3339(seconds * 1000)),
                Some(seconds as i64)
            );
        }
        assert_eq!(parse_rfc3339("2000-02-29"), Some(951_782_400));
        assert_eq!(
            parse_rfc3339("2000-02-29T00:00:00+00:00"),
            Some(951_782_400)
        );
    }

    #[test]
    fn each_spelling_names_the_same_time() {
        for text in [
            "Fri, 01 Sep 2023 01:01:01 GMT",
            "Fri, 1 Sep 2023 01:01:01 GMT",
            "1 sep 2023 1:01:01 UTC",
            "Thu, 31 Aug 2023 22:01:01 -0300",
            "Fri, 01 Sep 2023 01:01:01 GMT; length=12",
            "Friday, 01-Sep-23 01:01:01 GMT",
            "Fri Sep  1 01:01:01 2023",
            "2023-09-01T01:01:01Z",
            "2023-09-01t06:31:01.999999999999+05:30",
            "2023-09-01T03:01:01+0200",
            "20230901T010101Z",
        ] {
            assert_eq!(parse_http_date(text), Some(1_693_530_061), "{text}");
        }
        assert_eq!(parse_rfc3339_ms("1970-01-01T01:00:01.5+01"), Some(1500));
        for text in [
            "",
            "Fri",
            "1693530061",
            "Fri, 31 Sep 2023 01:01:01 GMT",
            "Fri, 01 Sep 2023 01:01:01 CEST",
            "2023-09-01T01:01:01+25:00",
            "2023-09-01T01:01:01+ü",
        ] {
            assert_eq!(parse_http_date(text), None, "{text}");
        }
    }

    #[test]
    fn other_times_are_refused() {
        let disk_headers = [
            "",
            "Z",
            "T",
            "20130524T000000",
            "20130524 000000Z",
            "20131324T000000Z",
            "20130230T000000Z",
            "20130524T240000Z",
            "2013052XT000000Z",
            "+0130524T000000Z",
            "00000101T000000Z",
        ];
        for text in disk_headers {
            assert_eq!(parse_stamp(text), None, "{text}");
        }
        for text in [
            "",
            "2013-05",
            "2013-05-24-01",
            "2013-05-24T00:00:00",
            "2013-05-24T00:00:00.Z",
        ] {
            assert_eq!(parse_rfc3339(text), None, "{text}");
        }
    }

    #[test]
    fn each_form_that_a_stored_policy_can_contain_is_read() {
        #[rustfmt::skip]
        let cases = [
            ("2030-1-1",                       Some(1_893_456_000_000)),
            ("2030-01-01T9:5:0z",              Some(1_893_488_700_000)),
            ("02030-001-01T00:00:00Z",         Some(1_893_456_000_000)),
            ("2030-01-01T00:00:00.5Z",         Some(1_893_456_000_500)),
            ("2030-01-01T00:00:00.05Z",        Some(1_893_456_000_050)),
            ("2030-01-01T00:00:00.0059999Z",   Some(1_893_456_000_005)),
            ("2030-01-01T02:00:00+02:",        Some(1_893_456_000_000)),
            ("2030-01-01T00:00:00-00:00",      Some(1_893_456_000_000)),
            ("2029-12-31T23:59:60Z",           Some(1_893_456_000_000)),
            ("20291231T235960Z",               Some(1_893_456_000_000)),
            ("1969-12-31T23:59:59.999Z",       Some(-1)),
            ("0001-01-01T00:00:00+23:59",      Some(-62_135_683_140_000)),
            ("9999-12-31",                     Some(253_402_214_400_000)),
            ("9999-12-31T23:59:59Z",           Some(253_402_300_799_000)),
            ("9999-12-31T23:59:59-08:00",      Some(253_402_329_599_000)),
            ("0000-01-01",                     None),
            ("10000-01-01",                    None),
            ("67566-01-01",                    None),
            ("2030-257-01",                    None),
            ("2030-00-01",                     None),
            ("2030-01-00",                     None),
            ("2100-02-29",                     None),
            ("2030-01-01T24:00:00Z",           None),
            ("2030-01-01T00:60:00Z",           None),
            ("2030-01-01T00:00:61Z",           None),
            ("2030-01-01T00:00:00Z[UTC]",      None),
            ("20300101",                       None),
        ];
        for (text, ms) in cases {
            assert_eq!(parse_rfc3339_ms(text), ms, "{text}");
        }
    }
}
