//! Priorities for systemd's journal.
//!
//! The journal drops a service's lines above a rate, and counts each priority separately. Without
//! priorities, the lines of requests would use up the share of errors.

use std::io::{self, Write};

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use crate::log_queue::Stderr;

/// Writes lines to stderr, with their priorities if that is the journal.
pub(super) struct Lines {
    is_journal: bool,
}

impl Lines {
    pub fn new() -> Self {
        // A child with another stderr inherits the variable.
        let own =
            rustix::fs::fstat(io::stderr()).map(|file| format!("{}:{}", file.st_dev, file.st_ino));
        Self {
            is_journal: std::env::var("JOURNAL_STREAM").is_ok_and(|journal| Ok(journal) == own),
        }
    }
}

impl MakeWriter<'_> for Lines {
    type Writer = Prefixed;

    fn make_writer(&self) -> Prefixed {
        Prefixed("")
    }

    fn make_writer_for(&self, about: &Metadata<'_>) -> Prefixed {
        Prefixed(match *about.level() {
            Level::ERROR if self.is_journal => "<3>",
            Level::WARN if self.is_journal => "<4>",
            _ => "",
        })
    }
}

/// Writes a line after a prefix of sd-daemon(3), which the journal removes.
pub(super) struct Prefixed(&'static str);

impl Write for Prefixed {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.0.is_empty() {
            return Stderr.write(line);
        }
        Stderr.write_all(&[self.0.as_bytes(), line].concat())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
