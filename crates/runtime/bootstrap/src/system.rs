//! The system's clock and random numbers. Simulations replace both.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use api::{Clock, Entropy};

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
    let raised = rustix::process::Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    let in_force = if setrlimit(Resource::Nofile, raised).is_ok() {
        limit.maximum
    } else {
        limit.current
    };
    in_force.unwrap_or(u64::MAX)
}

/// Tells the system not to use huge pages of 2 MiB for this process.
///
/// A huge page is resident as a whole, even if only a few bytes of it are in use. With them, the
/// memory for the buffers of a gateway took a third more, and its requests were not faster.
///
/// Coordinators have few buffers and large tables. Without huge pages, they committed up to 15 %
/// less per second, so they keep them. If the system refuses, huge pages stay.
pub fn avoid_huge_pages() {
    rustix::thread::disable_transparent_huge_pages(true).ok();
}

/// Returns the current limit of open files.
pub fn file_limit() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile)
        .current
        .unwrap_or(u64::MAX)
}

/// Returns the resident memory of this process in bytes, or `None` if the system does not provide
/// it.
pub fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib << 10)
}

/// Returns the memory limit of this process's container in bytes, if it has one.
pub fn memory_limit() -> Option<u64> {
    let files = [
        "/sys/fs/cgroup/memory.max",
        "/sys/fs/cgroup/memory/memory.limit_in_bytes",
    ];
    let read = |path| std::fs::read_to_string(path).ok()?.trim().parse().ok();
    files.into_iter().find_map(read)
}

/// Returns the name of this machine.
pub fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname");
    name.map_or("localhost".into(), |name| name.trim().into())
}

/// Returns the number of open files and sockets, or `None` if the system does not provide it.
pub fn open_files() -> Option<u64> {
    Some(std::fs::read_dir("/proc/self/fd").ok()?.count() as u64)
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
