//! The text of the log in files and pipes.
//!
//! It is the library's format. But that has styles for each field, and takes the request id from a
//! span, which together would cost a seventh of a small request.

use std::cell::RefCell;
use std::fmt::{self, Debug};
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
        write_time(&mut out)?;
        let about = event.metadata();
        let level = about.level().as_str();
        write_all(&mut out, &[&"      "[level.len()..], level, " "])?;
        if let Some(id) = api::request_id::current() {
            write!(out, "request{{id={id:?}}}: ")?;
        }
        write_all(&mut out, &[about.target(), ":"])?;

        if about.fields().field("message").is_some() {
            // The library escapes the control characters of messages.
            out.write_str(" ")?;
            context.format_fields(out.by_ref(), event)?;
        } else {
            let mut fields = Fields(out.by_ref(), Ok(()));
            event.record(&mut fields);
            fields.1?;
        }
        out.write_str("\n")
    }
}

fn write_time(out: &mut Writer<'_>) -> fmt::Result {
    thread_local! {
        /// The last second, and its text.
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
        out.write_str(str::from_utf8(text).unwrap_or_default())
    })?;
    write!(out, "{:06}Z", now.subsec_micros())
}

fn write_all(out: &mut Writer<'_>, parts: &[&str]) -> fmt::Result {
    parts.iter().try_for_each(|part| out.write_str(part))
}

struct Fields<'a>(Writer<'a>, fmt::Result);

impl Visit for Fields<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let named = write_all(&mut self.0, &[" ", field.name(), "="]);
        self.1 = self.1.and(named).and(write!(self.0, "{value:?}"));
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
        let text = text.replace(|ch: char| ch.is_ascii_digit(), "0");
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[..2], lines[2..]);
    }
}
