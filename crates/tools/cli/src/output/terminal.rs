//! Keeps a terminal from interpreting user-supplied text as commands.
//!
//! Keys, prefixes and media types can contain control characters. A terminal would take them for
//! commands, for example to hide lines or to write to the clipboard. There are two guards:
//!
//! - All output of commands passes through [`Filter`], so no command can forget it.
//! - [`OneLine`] also replaces line breaks, so that one name cannot look like two lines of output.
//!
//! Both escape a character as JSON does: `\u001b`. So filtered JSON output still decodes to the
//! same values.

use std::fmt::{self, Display};
use std::io::{self, Write};

/// Escapes the control characters in its output, except for line breaks and tabs. Each write must
/// consist of whole characters, as those of `write!` do.
pub struct Filter<W>(pub W);

impl<W: Write> Write for Filter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        let escaped = Escaped {
            text: &text,
            kept: &['\n', '\t'],
        };
        write!(self.0, "{escaped}")?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Shows a name with all control characters escaped, except for tabs.
pub(crate) struct OneLine<T>(pub T);

impl<T: Display> Display for OneLine<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let escaped = Escaped {
            text: &self.0.to_string(),
            kept: &['\t'],
        };
        escaped.fmt(f)
    }
}

struct Escaped<'a> {
    text: &'a str,
    /// The control characters that stay.
    kept: &'a [char],
}

impl Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut written = 0;
        for (at, character) in self.text.char_indices() {
            // Direction marks would reorder the rest of the line.
            let is_mark = matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
            if (character.is_control() || is_mark) && !self.kept.contains(&character) {
                f.write_str(&self.text[written..at])?;
                write!(f, "\\u{:04x}", u32::from(character))?;
                written = at + character.len_utf8();
            }
        }
        f.write_str(&self.text[written..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "ü\u{1b}[2J\r\u{7f}\u{9b}\t한\nb";

    #[test]
    fn control_characters_are_escaped() {
        let start = "ü\\u001b[2J\\u000d\\u007f\\u009b\t한";
        assert_eq!(OneLine(NAME).to_string(), format!("{start}\\u000ab"));
        let mut out = Filter(Vec::new());
        write!(out, "{NAME}").unwrap();
        assert_eq!(out.0, format!("{start}\nb").as_bytes());
    }

    #[test]
    fn json_keeps_its_meaning() {
        let mut out = Filter(Vec::new());
        serde_json::to_writer_pretty(&mut out, &[NAME]).unwrap();
        let text = String::from_utf8(out.0).unwrap();
        assert!(!text.contains('\u{9b}'), "{text}");
        assert_eq!(serde_json::from_str::<[String; 1]>(&text).unwrap(), [NAME]);
    }
}
