//! The events of a simulation, which are shown if it fails.

use std::fmt::Display;
use std::sync::Arc;

use platform::sync::Mutex;
use tokio::time::Instant;

/// Maximum number of events in the text. A random run has fewer.
const SHOWN_EVENTS: usize = 400;

/// A list of events with their simulated times. Clones share the list.
#[derive(Clone, Default)]
pub struct Journal(Arc<Mutex<Vec<(Instant, String)>>>);

impl Journal {
    /// Adds an event. With `KVFS_LOG`, it is also printed between the log lines of the servers.
    pub fn note(&self, event: impl Display) {
        let event = event.to_string();
        if std::env::var_os("KVFS_LOG").is_some() {
            println!("=== {event}");
        }
        self.0.lock().push((Instant::now(), event));
    }

    /// Returns the last events, each with the seconds since the first one.
    pub fn text(&self) -> String {
        let events = self.0.lock();
        let mut lines = Vec::new();
        for (at, event) in &events[events.len().saturating_sub(SHOWN_EVENTS)..] {
            let seconds = (*at - events[0].0).as_secs_f64();
            let event = event.trim_end().replace('\n', "\n          ");
            lines.push(format!("{seconds:8.3}  {event}"));
        }
        lines.join("\n")
    }
}
