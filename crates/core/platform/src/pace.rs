//! The lowest speed that is accepted from clients.
//!
//! A slow sender or reader holds memory that other requests need. So a client that sends one byte a
//! minute must not hold it forever. Only the time spent waiting for the client counts, not the
//! time in which the client waits for the server. It is measured in windows. If a client transfers
//! too little in one window, the connection ends.
//!
//! Example with 1 KiB/s over 30 s: 30 KiB must arrive in every 30 s of waiting. If a client sends
//! 40 KiB at once and then nothing, the connection ends after 60 s, because the first window was
//! good.

use std::time::Duration;

/// The lowest accepted speed, in bytes per second.
pub const SLOWEST: u64 = 1 << 10;

/// Measures the speed of a client in windows.
#[derive(Clone, Debug)]
pub struct Pace {
    window: Duration,
    waited: Duration,
    bytes: u64,
}

impl Pace {
    /// Creates a measurement with windows of this length.
    pub fn over(window: Duration) -> Self {
        Self {
            window,
            waited: Duration::ZERO,
            bytes: 0,
        }
    }

    /// Returns the rest of the current window.
    pub fn left(&self) -> Duration {
        self.window.saturating_sub(self.waited)
    }

    /// Records that `bytes` arrived after `waited` (0 bytes after a time-out). Fails if a window
    /// ended with fewer than `slowest` bytes per second.
    pub fn step(&mut self, waited: Duration, bytes: u64, slowest: u64) -> Result<(), TooSlow> {
        self.waited += waited;
        self.bytes += bytes;
        if self.waited < self.window {
            return Ok(());
        }
        let owed =
            u64::try_from(u128::from(slowest) * self.waited.as_millis() / 1000).unwrap_or(u64::MAX);
        if self.bytes < owed {
            return Err(TooSlow {
                bytes: self.bytes,
                window: self.waited,
                slowest,
            });
        }

        *self = Self::over(self.window);
        Ok(())
    }
}

/// A client was too slow.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{bytes} bytes arrived in {} s; the minimum is {slowest} per second",
    window.as_secs()
)]
pub struct TooSlow {
    /// Bytes in the window.
    pub bytes: u64,
    /// Length of the window.
    pub window: Duration,
    /// The required bytes per second.
    pub slowest: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_of_waiting() {
        const S: Duration = Duration::from_secs(1);
        // (steps of (seconds waited, bytes), the step that ends it)
        type Steps = &'static [(u32, u64)];
        #[rustfmt::skip]
        let table: [(&str, Steps, Option<usize>); 6] = [
            ("silence", &[(30, 0)], Some(0)),
            ("just fast enough", &[(10, 10_240), (20, 20_480), (30, 30_720)], None),
            ("a byte too few", &[(10, 10_239), (20, 20_480)], Some(1)),
            ("a good window and a silent one", &[(30, 1 << 20), (30, 0)], Some(1)),
            ("no waiting is no slowness", &[(0, 1), (0, 1), (0, 1)], None),
            ("a drop every second", &[(1, 1); 30], Some(29)),
        ];
        for (case, steps, ends) in table {
            let mut pace = Pace::over(30 * S);
            let ended = steps
                .iter()
                .position(|(waited, bytes)| pace.step(*waited * S, *bytes, SLOWEST).is_err());
            assert_eq!(ended, ends, "{case}");
        }
    }
}
