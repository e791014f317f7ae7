//! The text of the log in files and pipes.
//!
//! This is a faster implementation of the format of `tracing-subscriber`. That library styles each
//! field and takes the request id from a span, which together would cost a seventh of the time of a
//! small request.

use std::cell::RefCell;
use std::fmt::{self, Debug, Write as _};
use std::time::{SystemTime, UNIX_EPOCH};

use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

pub(super) struct Plain;

impl<S: Subscriber + for<'a> LookupSpan<'a>> FormatEvent<S, DefaultFields> for Plain {
    fn format_event(
        &self,
        context: &FmtContext<'_, S, DefaultFields>,
        mut out: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = Line(String::with_capacity(512));
        write_time(&mut line);
        let about = event.metadata();
        let level = about.level().as_str();
        line.push([&"      "[level.len()..], level, " "]);
        if let Some(id) = platform::request_id::current() {
            write!(line.0, "request{{id={id:?}}}: ")?;
        }
        line.push([about.target(), ":"]);

        if about.fields().field("message").is_some() {
            // Let the library format messages, because it escapes their control characters.
            write!(out, "{} ", line.0)?;
            context.format_fields(out.by_ref(), event)?;
        } else {
            event.record(&mut line);
            out.write_str(&line.0)?;
        }
        out.write_str("\n")
    }
}

fn write_time(line: &mut Line) {
    thread_local! {
        /// The Unix second of the previous log line, and its formatted date and time.
        static LAST: RefCell<(Option<u64>, [u8; 20])> = RefCell::default();
    }
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    LAST.with_borrow_mut(|(second, text)| {
        if second.replace(now.as_secs()) != Some(now.as_secs()) {
            text.copy_from_slice(
                &domain::timestamp::rfc3339(now.as_secs() * 1000).as_bytes()[..20],
            );
        }
        line.push([str::from_utf8(text).unwrap_or_default()]);
    });
    // Zero-pad the microseconds to six digits, by adding 1,000,000 and dropping the leading 1.
    line.push([
        &itoa::Buffer::new().format(1_000_000 + now.subsec_micros())[1..],
        "Z",
    ]);
}

struct Line(String);

impl Line {
    fn push<const N: usize>(&mut self, parts: [&str; N]) {
        for part in parts {
            self.0.push_str(part);
        }
    }
}

/// The methods for numbers and strings are fast paths, which write the same text as `Debug`.
impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.push([" ", field.name(), "="]);
        // If a value fails to format itself, the other fields are still of use.
        write!(self.0, "{value:?}").ok();
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.push([" ", field.name(), "=", itoa::Buffer::new().format(value)]);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        // Fast path for the duration in each access log line, which has at most three decimals.
        let thousandths = (value * 1e3 + 0.5) as u32;
        if thousandths == 0 || f64::from(thousandths) / 1e3 != value {
            return self.record_debug(field, &value);
        }
        self.record_u64(field, (thousandths / 1000).into());
        let mut buffer = itoa::Buffer::new();
        let decimals = &buffer.format(1000 + thousandths % 1000)[1..];
        self.push([".", &decimals[..1], decimals[1..].trim_end_matches('0')]);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if value
            .bytes()
            .all(|byte| matches!(byte, b'#'..=b'[' | b']'..=b'~'))
        {
            self.push([" ", field.name(), "=\"", value, "\""]);
        } else {
            self.record_debug(field, &value);
        }
    }
}

#[cfg(test)]
mod tests {
    use tracing::subscriber::with_default;

    use super::*;

    #[test]
    fn lines_equal_those_of_the_library() {
        let log = || {
            tracing::info!(target: "a", name = "a\"\n", none = None::<u8>, path = %"/", ms = 1.0);
            for ch in '\0'..'\u{100}' {
                tracing::info!(text = ch.to_string(), number = u64::from(ch));
            }
            tracing::error!(
                a = 0.001,
                b = 12.34,
                c = 0.0,
                d = -1.5,
                e = 0.1234,
                f = 1e20,
                status = 5
            );
            tracing::error!(status = 5, "red \x1b[31m");
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = || {
            let writer = file.as_file().try_clone().unwrap();
            tracing_subscriber::fmt()
                .with_ansi(false)
                .with_writer(writer)
        };
        with_default(lines().finish(), log);
        with_default(lines().event_format(Plain).finish(), log);

        let text = std::fs::read_to_string(&file).unwrap();
        let mask_time = |line: &str| {
            let (time, rest) = line.split_once('Z').unwrap();
            time.replace(|ch: char| ch.is_ascii_digit(), "0") + rest
        };
        let lines: Vec<_> = text.lines().map(mask_time).collect();
        assert_eq!(lines[..259], lines[259..]);
    }
}
