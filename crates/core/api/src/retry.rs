//! Repeats an operation that can fail for a while.

use std::time::Duration;

use tokio::time::Instant;

/// The failed attempts of an operation so far.
#[derive(Clone, Copy, Debug)]
pub struct Failures {
    /// Their number, which is at least 1.
    pub count: u32,
    /// The time since the first attempt began.
    pub elapsed: Duration,
}

/// Calls `attempt` until it succeeds, or until `decide` gives up.
///
/// After each failure, `decide` returns either the pause before the next attempt or the final
/// error. A caller that never gives up uses [`std::convert::Infallible`] as that error.
pub async fn retry<T, E, Final, F: Future<Output = Result<T, E>>>(
    mut attempt: impl FnMut() -> F,
    mut decide: impl FnMut(E, Failures) -> Result<Duration, Final>,
) -> Result<T, Final> {
    let begun = Instant::now();
    let mut count = 0_u32;
    loop {
        count = count.saturating_add(1);
        let pause = match attempt().await {
            Ok(done) => return Ok(done),
            Err(error) => {
                let elapsed = begun.elapsed();
                decide(error, Failures { count, elapsed })?
            }
        };
        tokio::time::sleep(pause).await;
    }
}
