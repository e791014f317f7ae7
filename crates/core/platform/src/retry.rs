//! Repeats an operation that can fail for a while.

use std::time::Duration;

use domain::timestamp::parse_http_date;
use tokio::time::Instant;

/// The longest `Retry-After` that is obeyed, in seconds. With a longer pause, `kvfs status` would
/// warn that the delivery of a bucket's changes is lagging.
const MAX_RETRY_AFTER_S: u64 = 300;

/// The failed attempts of an operation so far.
#[derive(Clone, Copy, Debug)]
pub struct Failures {
    /// Their number, which is at least 1.
    pub count: u32,
    /// The time since the first attempt began.
    pub elapsed: Duration,
}

/// An exponential backoff: a pause that doubles with each failure, up to a limit.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    limit: Duration,
    pause: Duration,
}

impl Backoff {
    /// Creates a backoff whose pause is `first` until it grows.
    pub fn new(first: Duration, limit: Duration) -> Self {
        Self {
            first,
            limit,
            pause: first,
        }
    }

    /// Returns the current pause.
    pub fn pause(&self) -> Duration {
        self.pause
    }

    /// Doubles the pause up to the limit, and returns the new pause.
    pub fn grow(&mut self) -> Duration {
        self.pause = self.pause.saturating_mul(2).min(self.limit);
        self.pause
    }

    /// Returns the current pause, and doubles the next one up to the limit.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.pause;
        self.grow();
        pause
    }

    /// Changes the limit. It applies the next time that the pause grows.
    pub fn set_limit(&mut self, limit: Duration) {
        self.limit = limit;
    }

    /// Returns to the first pause, as after a success.
    pub fn reset(&mut self) {
        self.pause = self.first;
    }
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

/// Returns the seconds that a `Retry-After` header asks for. The header has a number or a date.
pub fn retry_after_s(text: &str, now_ms: u64) -> Option<u64> {
    let until_date = || {
        u64::try_from(parse_http_date(text)?)
            .ok()?
            .checked_sub(now_ms / 1000)
    };
    let seconds: u64 = text.parse().ok().or_else(until_date)?;
    Some(seconds.min(MAX_RETRY_AFTER_S))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_a_duration_or_a_date() {
        for (text, expected) in [
            ("30", Some(30)),
            ("18446744073709551615", Some(300)),
            ("Thu, 01 Jan 1970 00:01:00 GMT", Some(50)),
            ("Thu, 01 Jan 1970 00:00:01 GMT", None),
            ("soon", None),
        ] {
            assert_eq!(retry_after_s(text, 10_000), expected, "{text}");
        }
    }

    #[test]
    fn backoff_doubles_up_to_its_limit_until_it_is_reset() {
        let seconds = Duration::from_secs;
        let mut backoff = Backoff::new(seconds(2), seconds(10));
        let pauses = [(); 5].map(|()| backoff.next_pause().as_secs());
        assert_eq!(pauses, [2, 4, 8, 10, 10]);

        backoff.set_limit(seconds(15));
        assert_eq!(backoff.grow(), seconds(15));
        backoff.reset();
        assert_eq!(backoff.pause(), seconds(2));
        assert_eq!(backoff.grow(), seconds(4));
    }

    #[test]
    fn backoff_does_not_overflow() {
        let mut backoff = Backoff::new(Duration::MAX, Duration::MAX);
        assert_eq!(backoff.grow(), Duration::MAX);
    }
}
