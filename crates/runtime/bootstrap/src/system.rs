//! The system's clock and random numbers. Simulations replace both.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use platform::{Clock, Entropy};

pub use crate::os::{
    addresses, avoid_huge_pages, host_name, open_files, resident_bytes, usable_memory,
};

/// Returns the system time for data, and the time since the creation of this value for timeouts.
#[derive(Clone, Copy, Debug)]
pub struct SystemClock {
    start: Instant,
}

impl SystemClock {
    /// Creates a clock whose monotonic time starts at 0.
    pub fn new() -> Self {
        Self {
            start: Instant::now(),
        }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn wall_ms(&self) -> u64 {
        // If the clock is set to a time before 1970, return 0.
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| since.as_millis() as u64)
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }
}

/// Raises the limit of open files to the maximum that the system allows, and returns the new limit.
///
/// The usual limit of 1,024 is too low for a server with thousands of connections. If raising it
/// fails, the old limit stays.
pub fn raise_file_limit() -> u64 {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let highest = crate::os::highest_file_limit(limit);
    let raised = rustix::process::Rlimit {
        current: highest,
        maximum: limit.maximum,
    };
    let in_force = if setrlimit(Resource::Nofile, raised).is_ok() {
        highest
    } else {
        limit.current
    };
    in_force.unwrap_or(u64::MAX)
}

/// Returns the current limit of open files.
pub fn file_limit() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile)
        .current
        .unwrap_or(u64::MAX)
}

/// Random bytes from the kernel.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    /// # Panics
    /// If the kernel returns an error, because secrets and ids must not be predictable.
    fn fill(&self, out: &mut [u8]) {
        getrandom::fill(out)
            .unwrap_or_else(|error| panic!("failed to get random bytes from the kernel: {error}"));
    }
}
