//! Progress of long operations: a bar on a terminal, otherwise a line every few seconds. Programs
//! that read JSON get none.
//!
//! It is written to stderr, because stdout contains the result.

use std::io::IsTerminal;
use std::sync::Arc;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use parking_lot::Mutex;

use crate::output::human;

/// Interval between lines if stderr is not a terminal.
const LINE_EVERY: Duration = Duration::from_secs(5);

/// Counts bytes and files. Clones share the counts.
#[derive(Clone)]
pub struct Progress(Option<Arc<Shared>>);

struct Shared {
    bar: ProgressBar,
    terminal: bool,
    begun: Instant,
    state: Mutex<ProgressState>,
}

struct ProgressState {
    files: u64,
    all_files: u64,
    bytes: u64,
    all_bytes: u64,
    last_line: Instant,
}

impl Progress {
    /// Returns a progress that shows nothing.
    pub fn quiet() -> Self {
        Self(None)
    }

    /// Returns the progress of one object with `bytes` bytes, or of unknown size. Only shown on a
    /// terminal.
    pub fn of_one(bytes: Option<u64>) -> Self {
        if std::io::stderr().is_terminal() {
            Self::new(1, bytes.unwrap_or(0), true)
        } else {
            Self::quiet()
        }
    }

    /// Returns the progress of `files` files with `bytes` bytes in total.
    pub fn of_many(files: u64, bytes: u64) -> Self {
        Self::new(files, bytes, std::io::stderr().is_terminal())
    }

    fn new(all_files: u64, all_bytes: u64, terminal: bool) -> Self {
        let bar = if terminal {
            ProgressBar::new(all_bytes)
        } else {
            ProgressBar::with_draw_target(Some(all_bytes), ProgressDrawTarget::hidden())
        };

        let template = match all_bytes {
            0 => "{binary_bytes} {binary_bytes_per_sec} {msg}",
            _ => {
                "{wide_bar} {binary_bytes} of {binary_total_bytes}  {binary_bytes_per_sec}  \
                 {eta} left  {msg}"
            }
        };

        // The template is constant and valid. If it were not, the default bar would be shown.
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }

        let now = Instant::now();
        let state = Mutex::new(ProgressState {
            files: 0,
            all_files,
            bytes: 0,
            all_bytes,
            last_line: now,
        });

        Self(Some(Arc::new(Shared {
            bar,
            terminal,
            begun: now,
            state,
        })))
    }

    /// Adds `bytes` transferred bytes.
    pub fn moved(&self, bytes: u64) {
        let Some(shared) = &self.0 else { return };
        shared.bar.inc(bytes);
        shared.state.lock().bytes += bytes;
        shared.print_line();
    }

    /// Subtracts `bytes` from the total, because they need not be transferred.
    pub fn spared(&self, bytes: u64) {
        let Some(shared) = &self.0 else { return };
        let mut state = shared.state.lock();
        state.all_bytes = state.all_bytes.saturating_sub(bytes);
        shared.bar.set_length(state.all_bytes);
    }

    /// Counts a finished file.
    pub fn file_done(&self) {
        let Some(shared) = &self.0 else { return };
        let mut state = shared.state.lock();
        state.files += 1;
        if state.all_files > 1 {
            shared
                .bar
                .set_message(format!("{} of {} files", state.files, state.all_files));
        }
        drop(state);
        shared.print_line();
    }

    /// Removes the bar.
    pub fn end(&self) {
        if let Some(shared) = &self.0 {
            shared.bar.finish_and_clear();
        }
    }
}

impl Shared {
    fn print_line(&self) {
        let mut state = self.state.lock();
        if self.terminal || state.last_line.elapsed() < LINE_EVERY {
            return;
        }
        state.last_line = Instant::now();
        eprintln!("{}", line(&state, self.begun.elapsed()));
    }
}

fn line(state: &ProgressState, elapsed: Duration) -> String {
    let rate = state.bytes as f64 / elapsed.as_secs_f64().max(0.001);
    let left = state.all_bytes.saturating_sub(state.bytes) as f64 / rate.max(1.0);
    format!(
        "{} of {} files, {} of {}, {}/s, {:.0} s left",
        state.files,
        state.all_files,
        human(state.bytes),
        human(state.all_bytes),
        human(rate as u64),
        left
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_shows_rate_and_remaining_time() {
        let state = ProgressState {
            files: 3,
            all_files: 10,
            bytes: 10 << 20,
            all_bytes: 30 << 20,
            last_line: Instant::now(),
        };
        let text = line(&state, Duration::from_secs(2));
        assert_eq!(
            text,
            "3 of 10 files, 10.0 MiB of 30.0 MiB, 5.00 MiB/s, 4 s left"
        );
    }
}
