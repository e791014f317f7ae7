//! Sizes in flags, settings and files: `1048576`, `32MiB`, `1.5 GiB`, `500GB`.
//!
//! `kB`, `MB` and so on are powers of 1000. `KiB`, `Ki` and `K` are powers of 1024, as in the GNU
//! tools. Case does not matter. A rate can also be given in bits, as in `100Mbit/s`.

use std::fmt::{self, Display};
use std::str::FromStr;

use bytesize::{ParseOptions, UnitSystem};

use crate::text::trimmed;

/// A text that is no size, or too large a size.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a size; expected bytes, or a number such as 32MiB, 1.5GiB or 500GB")]
pub struct InvalidSize(String);

/// Parses a size into a number of bytes. A fraction of a byte is dropped.
pub fn parse<T: TryFrom<u64>>(text: &str) -> Result<T, InvalidSize> {
    let bytes = bytes(trimmed(text)).and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or_else(|| InvalidSize(text.into()))
}

/// Parses a rate into bytes per second. It is a size, or a number of bits such as `100Mbit` or
/// `1Gbps`, with or without `/s`.
pub fn parse_rate(text: &str) -> Result<u64, InvalidSize> {
    let amount = trimmed(text);
    let amount = amount.strip_suffix("/s").unwrap_or(amount);
    let Some(scaled) = without_bit_unit(amount) else {
        return parse(amount);
    };
    // Refuse less than a byte, because a rate of zero can mean that there is no limit.
    let bits = bytes(&format!("{scaled}b")).filter(|bits| !(1..8).contains(bits));
    let rate = bits.map(|bits| bits / 8);
    rate.ok_or_else(|| InvalidSize(text.into()))
}

/// Returns a warning if a rate is spelled as bits, such as `100Mb/s`. It is read as bytes.
pub fn bits_warning(text: &str) -> Option<String> {
    let rate = parse_rate(text).ok()?;
    let text = trimmed(text);
    let before = text.trim_end_matches("/s").strip_suffix('b')?;
    // Do not warn about `100mb`, which usually means megabytes written in lower case.
    (text.ends_with("/s") || before.contains(char::is_uppercase)).then(|| {
        let (read, eighth) = (human(rate), human(rate / 8).replace(' ', ""));
        format!("{text} is read as bytes, not bits: {read}/s. If you mean bits, write {eighth}/s")
    })
}

/// Formats a size with three digits and a binary unit, such as `15.0 MiB`. The formats of
/// `bytesize` have a fixed number of decimal places instead.
pub fn human(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit < UNITS.len() - 1 {
        value /= 1024.0;
        unit += 1;
    }
    match (unit, value) {
        (0, _) => format!("{bytes} B"),
        (_, ..10.0) => format!("{value:.2} {}", UNITS[unit]),
        (_, ..100.0) => format!("{value:.1} {}", UNITS[unit]),
        _ => format!("{value:.0} {}", UNITS[unit]),
    }
}

/// The value of a setting in bytes. With a signed `T`, it can also be a number such as -1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size<T>(pub T);

impl<T: FromStr + TryFrom<u64>> FromStr for Size<T> {
    type Err = InvalidSize;

    fn from_str(text: &str) -> Result<Self, InvalidSize> {
        text.parse().or_else(|_| parse(text)).map(Self)
    }
}

impl<T: Display> Display for Size<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The value of a setting in bytes per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rate(pub u64);

impl FromStr for Rate {
    type Err = InvalidSize;

    fn from_str(text: &str) -> Result<Self, InvalidSize> {
        parse_rate(text).map(Self)
    }
}

impl Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Returns the number and the prefix of an amount in bits, such as `100M` for `100Mbit`. `MBps` is
/// not such an amount, because the capital letter stands for bytes.
fn without_bit_unit(amount: &str) -> Option<&str> {
    let lower = amount.to_ascii_lowercase();
    let scaled = amount
        .strip_suffix("bps")
        .or(lower.strip_suffix("bit"))
        .or(lower.strip_suffix("bits"))?;
    Some(&amount[..scaled.len()])
}

fn bytes(text: &str) -> Option<u64> {
    // Text from a web page can have a no-break space before the unit.
    let text = text.strip_prefix('+').unwrap_or(text);
    let text = text.replace(char::is_whitespace, " ");
    let options = ParseOptions::default().short_units(UnitSystem::Iec);
    let bytes = options.parse(&text).ok()?.as_u64();

    // `bytesize` saturates if a size is too large, and reads `1.5` as one byte, although it is more
    // likely that the unit was forgotten. Refuse both.
    let count = text.trim_end_matches(['b', 'B', ' ']);
    let is_exact = if count.ends_with(char::is_alphabetic) {
        bytes < u64::MAX
    } else {
        count.parse::<u64>() == Ok(bytes)
    };
    is_exact.then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_binary_and_decimal_units() {
        for (text, bytes) in [
            ("0", 0),
            ("+7", 7),
            ("10B", 10),
            ("1048576", 1 << 20),
            ("18446744073709551615", u64::MAX),
            ("32MiB", 32 << 20),
            ("1 gib", 1 << 30),
            ("5k", 5 << 10),
            ("2Gi", 2 << 30),
            (" 1.5GiB\n", 3 << 29),
            ("1.01 KiB", 1034),
            ("2 PiB", 2 << 50),
            ("5MB", 5_000_000),
            ("500GB", 500_000_000_000),
            ("0.1 TB", 100_000_000_000),
            ("2.01 kB", 2010),
            ("+.5M", 1 << 19),
            ("1.K", 1 << 10),
            ("007 b", 7),
            ("1\u{a0}GiB", 1 << 30),
            ("16383.999999999PiB", 18_446_744_073_708_425_716),
        ] {
            assert_eq!(parse(text), Ok(bytes), "{text:?}");
        }

        for wrong in [
            "",
            "MiB",
            ".k",
            "-1",
            "1.5",
            "1,5GB",
            "1.2.3k",
            "5Mbit",
            "5ms",
            "5µ",
            "1k/s",
            "99999999999TiB",
            "16384PiB",
            "18446744073709551616",
            "18446744073709551616 B",
            "1.0",
            "1.5B",
            "1e3",
            "1 000",
        ] {
            assert!(parse::<u64>(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn rates_can_be_given_in_bits() {
        for (text, rate) in [
            ("100Mbit", 12_500_000),
            ("100 MBit/s", 12_500_000),
            ("1Gbps", 125_000_000),
            ("2.5 gbits/s", 312_500_000),
            ("512kbit", 64_000),
            ("8Mibit", 1 << 20),
            ("800bit", 100),
            ("100MB/s", 100_000_000),
        ] {
            assert_eq!(parse_rate(text), Ok(rate), "{text}");
            assert_eq!(bits_warning(text), None, "{text}");
        }
        for wrong in ["Mbit", "7bit", "100MBps", "1MBbit", "-1Mbit", "1µbit"] {
            assert!(parse_rate(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn rates_that_look_like_bits_get_a_warning() {
        assert!(bits_warning("100Mb/s").unwrap().ends_with("11.9MiB/s"));
        assert!(bits_warning("1 Gib").unwrap().ends_with("128MiB/s"));
        for text in ["100MB/s", "100mb", "5M", "7", "Mb/s"] {
            assert_eq!(bits_warning(text), None, "{text}");
        }
    }

    #[test]
    fn settings_keep_the_range_of_their_type() {
        assert_eq!("-1".parse(), Ok(Size(-1_i64)));
        assert_eq!("3GiB".parse(), Ok(Size(3_u32 << 30)));
        assert!("4GiB".parse::<Size<u32>>().is_err());
        assert_eq!("32.0 MiB/s".parse(), Ok(Rate(32 << 20)));
    }
}
