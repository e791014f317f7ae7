//! Progress of long operations: one line that changes on a terminal, otherwise a new line every few
//! seconds. It shows a text, or counts bytes and files.
//!
//! It is written to stderr, because stdout contains the result.

use std::fmt::Display;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use platform::sync::Mutex;

use crate::output::terminal::OneLine;
use crate::output::{Output, human, span};

/// Interval between lines if stderr is not a terminal.
const LINE_EVERY: Duration = Duration::from_secs(5);

/// Reports progress. Clones share the counts, and dropping the last clone removes the line from a
/// terminal.
#[derive(Clone)]
pub struct Progress(Option<Arc<Shared>>);

struct Shared {
    /// Hidden if stderr is not a terminal.
    bar: ProgressBar,
    begun: Instant,
    state: Mutex<ProgressState>,
    printed: Mutex<Printed>,
    /// The name of the current phase, and when it has begun.
    phase: Mutex<Option<(String, Instant)>>,
}

#[derive(Default)]
struct ProgressState {
    files: u64,
    all_files: u64,
    bytes: u64,
    all_bytes: u64,
    /// Bytes that were compared, and need no transfer. They are not part of `all_bytes`.
    spared_bytes: u64,
}

/// The last line that was printed without a terminal.
#[derive(Default)]
struct Printed {
    text: String,
    at: Option<Instant>,
}

impl Progress {
    /// Returns a progress that shows nothing.
    pub fn quiet() -> Self {
        Self(None)
    }

    /// Returns the progress of one object with `bytes` bytes, or of unknown size. Only shown on a
    /// terminal.
    pub fn of_one(bytes: Option<u64>) -> Self {
        Self::of_many(1, bytes.unwrap_or(0)).only_on_terminal()
    }

    /// Returns the progress of `files` files with `bytes` bytes in total.
    pub fn of_many(files: u64, bytes: u64) -> Self {
        let template = match bytes {
            0 => "{binary_bytes} {binary_bytes_per_sec}{msg}",
            _ => "{wide_bar} {binary_bytes} of {binary_total_bytes}  {binary_bytes_per_sec}{msg}",
        };
        let state = ProgressState {
            all_files: files,
            all_bytes: bytes,
            ..ProgressState::default()
        };
        Self::new(template, state).delayed()
    }

    /// Returns a progress for the texts of [`Self::show`].
    pub fn of_text() -> Self {
        Self::new("{msg}", ProgressState::default())
    }

    fn new(template: &str, state: ProgressState) -> Self {
        let bar = ProgressBar::new(state.all_bytes);
        // The template is constant and valid. If it were not, the default bar would be shown.
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        Self(Some(Arc::new(Shared {
            bar,
            begun: Instant::now(),
            state: Mutex::new(state),
            printed: Mutex::default(),
            phase: Mutex::default(),
        })))
    }

    /// Suppresses the lines of the first few seconds if stderr is not a terminal, so that a short
    /// operation prints none.
    pub fn delayed(self) -> Self {
        if let Some(shared) = &self.0 {
            shared.printed.lock().at = Some(Instant::now());
        }
        self
    }

    /// Shows nothing unless stderr is a terminal.
    pub fn only_on_terminal(self) -> Self {
        Self(self.0.filter(|shared| !shared.bar.is_hidden()))
    }

    /// Shows nothing if the output is for a program.
    pub fn unless_json(self, output: Output) -> Self {
        Self(self.0.filter(|_| output == Output::Text))
    }

    /// Shows the current state. Without a terminal, the text is skipped if another line was printed
    /// recently.
    pub fn show(&self, text: impl Display) {
        self.report(text, LINE_EVERY);
    }

    /// Shows a state that must not be left out, such as the beginning of a step.
    pub fn announce(&self, text: impl Display) {
        self.report(text, Duration::ZERO);
    }

    /// Shows the state of a phase, such as `loading: 40 %`. A different name before the colon ends
    /// the previous phase.
    pub fn phase(&self, text: impl AsRef<str>) {
        let Some(shared) = &self.0 else { return };
        let text = text.as_ref();
        let name = text.split_once(": ").map_or(text, |(name, _)| name);
        let is_same = matches!(&*shared.phase.lock(), Some((last, _)) if last == name);
        if is_same {
            return self.show(text);
        }
        self.end_phase();
        *shared.phase.lock() = Some((name.into(), Instant::now()));
        self.announce(text);
    }

    /// Ends the current phase and prints its duration, in a line that later updates do not
    /// overwrite.
    pub fn end_phase(&self) {
        let phase = self
            .0
            .as_ref()
            .and_then(|shared| shared.phase.lock().take());
        if let Some((name, begun)) = phase {
            let seconds = begun.elapsed().as_secs_f64();
            self.suspend(|| print(format!("{}: done in {seconds:.1} s", OneLine(name))));
        }
    }

    /// Removes the bar and prints `text` as a permanent line.
    pub fn finish(self, text: impl Display) {
        self.end();
        if self.0.is_some() {
            print(OneLine(text));
        }
    }

    /// Hides the progress while `write` runs.
    pub fn suspend<T>(&self, write: impl FnOnce() -> T) -> T {
        match &self.0 {
            Some(shared) => shared.bar.suspend(write),
            None => write(),
        }
    }

    /// Adds `bytes` transferred bytes.
    pub fn moved(&self, bytes: u64) {
        let Some(shared) = &self.0 else { return };
        shared.bar.inc(bytes);
        shared.state.lock().bytes += bytes;
        shared.print_counts();
    }

    /// Subtracts `bytes` from the total, because they need not be transferred.
    pub fn spared(&self, bytes: u64) {
        let Some(shared) = &self.0 else { return };
        let mut state = shared.state.lock();
        state.all_bytes = state.all_bytes.saturating_sub(bytes);
        state.spared_bytes += bytes;
        shared.bar.set_length(state.all_bytes);
    }

    /// Counts a finished file.
    pub fn file_done(&self) {
        let Some(shared) = &self.0 else { return };
        shared.state.lock().files += 1;
        shared.print_counts();
    }

    /// Removes the bar.
    pub fn end(&self) {
        if let Some(shared) = &self.0 {
            shared.bar.finish_and_clear();
        }
    }

    fn report(&self, text: impl Display, interval: Duration) {
        let Some(shared) = &self.0 else { return };
        let text = OneLine(text).to_string();
        shared.bar.set_message(text.clone());
        shared.print_line(interval, || text);
    }
}

impl Shared {
    fn print_counts(&self) {
        if !self.bar.is_hidden() {
            let state = self.state.lock();
            let mut text = time_left(&state, self.begun.elapsed());
            if state.all_files > 1 {
                text += &format!(", {} of {} files", state.files, state.all_files);
            }
            self.bar.set_message(text);
        }
        self.print_line(LINE_EVERY, || {
            line(&self.state.lock(), self.begun.elapsed())
        });
    }

    /// Prints a line if there is no terminal, and the previous line is different and at least
    /// `interval` old.
    fn print_line(&self, interval: Duration, text: impl FnOnce() -> String) {
        let mut printed = self.printed.lock();
        if !self.bar.is_hidden() || printed.at.is_some_and(|at| at.elapsed() < interval) {
            return;
        }
        let text = text();
        if text != printed.text {
            print(&text);
            printed.text = text;
            printed.at = Some(Instant::now());
        }
    }
}

fn print(line: impl Display) {
    // Ignore errors: if stderr is closed, nobody needs the progress.
    writeln!(io::stderr(), "{line}").ok();
}

fn line(state: &ProgressState, elapsed: Duration) -> String {
    let rate = state.bytes as f64 / elapsed.as_secs_f64().max(0.001);
    format!(
        "{} of {} files, {} of {}, {}/s{}",
        state.files,
        state.all_files,
        human(state.bytes),
        human(state.all_bytes),
        human(rate as u64),
        time_left(state, elapsed)
    )
}

/// Returns an estimate such as `, 4 s left`, or nothing if there is no basis for one.
fn time_left(state: &ProgressState, elapsed: Duration) -> String {
    let done = state.bytes + state.spared_bytes;
    let rest = state.all_bytes.saturating_sub(state.bytes);
    if done == 0 || rest == 0 {
        return String::new();
    }
    let seconds = elapsed.as_secs_f64() * rest as f64 / done as f64;
    format!(", {} left", span(seconds.ceil() as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_files_count_for_the_remaining_time() {
        for (spared_bytes, expected) in [(0, ""), (50_000, ", 10 s left")] {
            let state = ProgressState {
                all_bytes: 100_000,
                spared_bytes,
                ..ProgressState::default()
            };
            assert_eq!(time_left(&state, Duration::from_secs(5)), expected);
        }
    }

    #[test]
    fn line_shows_rate_and_remaining_time() {
        let state = ProgressState {
            files: 3,
            all_files: 10,
            bytes: 10 << 20,
            all_bytes: 30 << 20,
            spared_bytes: 0,
        };
        let text = line(&state, Duration::from_secs(2));
        assert_eq!(
            text,
            "3 of 10 files, 10.0 MiB of 30.0 MiB, 5.00 MiB/s, 4 s left"
        );
    }
}
