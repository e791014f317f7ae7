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
    let begun = Instant::now();
    let mut pause = SHORTEST_PAUSE;
    loop {
        match attempt().await {
            Ok(found) => return Ok(found),
            Err(error) if begun.elapsed() > DEADLINE => {
                return Err(error.context(format!("not within {DEADLINE:?}: {what}")));
            }
            // waits: between two attempts
            Err(_) => tokio::time::sleep(pause).await,
        }
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
}
