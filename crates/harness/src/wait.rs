//! The one way in which a test waits for real processes.

use std::time::{Duration, Instant};

use anyhow::Result;

/// Generous, because a busy machine can pause any process for many seconds.
const DEADLINE: Duration = Duration::from_secs(120);

/// The first pause between two attempts.
const SHORTEST_PAUSE: Duration = Duration::from_millis(10);

/// The longest pause. An attempt can start a process, so it must leave the cores to the servers.
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

/// Repeats `attempt` until it succeeds. After two minutes, fails with its last error, which should
/// describe the state that it has found.
pub async fn eventually<T, F>(what: &str, mut attempt: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let mut deadline = Deadline::default();
    loop {
        let error = match attempt().await {
            Ok(found) => return Ok(found),
            Err(error) => error,
        };
        match deadline.next_pause() {
            // waits: between two attempts
            Some(pause) => tokio::time::sleep(pause).await,
            None => return Err(error.context(format!("not within {DEADLINE:?}: {what}"))),
        }
    }
}

/// The pauses and the deadline of [`eventually`], for a test without a runtime.
pub struct Deadline {
    at: Instant,
    pause: Duration,
}

impl Deadline {
    /// Pauses before the next attempt. Returns `false` if the time is up.
    #[must_use]
    pub fn pause(&mut self) -> bool {
        // waits: between two attempts
        self.next_pause().map(std::thread::sleep).is_some()
    }

    fn next_pause(&mut self) -> Option<Duration> {
        let pause = self.pause;
        self.pause = (pause * 2).min(LONGEST_PAUSE);
        (Instant::now() < self.at).then_some(pause)
    }
}

impl Default for Deadline {
    fn default() -> Self {
        Self {
            at: Instant::now() + DEADLINE,
            pause: SHORTEST_PAUSE,
        }
    }
}
