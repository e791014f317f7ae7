//! Output of commands: text for people, or one JSON value for programs.

pub(crate) mod manual;
pub mod progress;
mod table;
pub mod terminal;

use std::io::{self, Write};

use admin_api::status::space::SpaceReport;
pub use bootstrap::durations::span;
pub use bootstrap::sizes::human;
use clap::ValueEnum;
use serde::Serialize;

pub use self::table::padded;
pub(crate) use self::table::{Column, Table};

/// Output format of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Text.
    #[default]
    Text,
    /// JSON only.
    Json,
}

impl Output {
    /// Writes `value` as JSON, or calls `text` to write it as text.
    pub fn write<T: Serialize>(
        self,
        out: &mut dyn Write,
        value: &T,
        text: impl FnOnce(&mut dyn Write, &T) -> io::Result<()>,
    ) -> io::Result<()> {
        match self {
            Output::Text => text(out, value),
            Output::Json => {
                serde_json::to_writer_pretty(&mut *out, value)?;
                writeln!(out)
            }
        }
    }
}

/// Writes the usable capacity, and the failures that new objects survive. `label` begins the first
/// line.
pub fn space(out: &mut dyn Write, label: &str, space: &SpaceReport) -> io::Result<()> {
    writeln!(out, "{label:<10}{}", usable(space))?;
    protection(out, "", space)
}

/// Returns the author of a change as a column of a list. An unknown author is a dash, so that the
/// key in the next column cannot pass for one.
pub(crate) fn author_column(author: Option<&str>) -> String {
    format!(
        "{:<14}",
        terminal::OneLine(author.unwrap_or("-")).to_string()
    )
}

/// Describes the usable capacity.
pub(crate) fn usable(space: &SpaceReport) -> String {
    let redundancy = terminal::OneLine(&space.redundancy);
    let mut text = format!("{} usable with {redundancy}", human(space.usable_bytes));
    // The disks of any store fill up at slightly different times, so ignore a difference of up to
    // 1% between the usable and the fully protected space.
    if space.protected_bytes < space.usable_bytes / 100 * 99 {
        let protected = match space.protected_bytes {
            0 => "none of it".into(),
            bytes => format!("only {}", human(bytes)),
        };
        text += &format!(", but {protected} with the full protection");
    }
    text
}

/// Writes which failures new objects survive.
pub(crate) fn protection(
    out: &mut dyn Write,
    mut label: &str,
    space: &SpaceReport,
) -> io::Result<()> {
    for line in &space.protection {
        writeln!(
            out,
            "{:<10}{}",
            std::mem::take(&mut label),
            terminal::OneLine(line)
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn human_shows_three_digits() {
        let table = [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1.00 KiB"),
            (15 << 20, "15.0 MiB"),
            (u64::MAX, "16384 PiB"),
        ];
        for (bytes, text) in table {
            assert_eq!(human(bytes), text);
        }
    }

    #[test]
    fn printed_sizes_and_durations_can_be_read_again() {
        for bytes in [0_u64, 1023, 1536, 15 << 20, 500 << 30, 2 << 40, 3 << 50] {
            assert_eq!(bootstrap::sizes::parse(&human(bytes)), Ok(bytes));
        }
        for seconds in [0, 43, 720, 7200, 259_200] {
            let read = bootstrap::durations::parse(&span(seconds)).unwrap();
            assert_eq!(read.as_secs(), seconds);
        }
    }

    #[test]
    fn json_output_contains_no_text() {
        let mut out = Vec::new();
        Output::Json
            .write(&mut out, &[1], |_, _| panic!("no text"))
            .unwrap();
        assert_eq!(serde_json::from_slice::<Vec<u8>>(&out).unwrap(), [1]);
    }
}
