//! The details of a slow disk or link.

use std::collections::BTreeSet;

use domain::DiskId;
use platform::latency::Access;

/// The figures of a slow disk or link. Times are averages, in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delay {
    /// The kind of request that is delayed.
    pub access: Access,
    /// The average size of these requests.
    pub request_bytes: u64,
    /// Their latency.
    pub latency_us: u64,
    /// Their latency on a typical other disk or link. `None` if no other link is in use.
    pub usual_us: Option<u64>,
}

/// A disk that is much slower than the others.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs)]
pub struct SlowDisk {
    pub disk: DiskId,
    pub delay: Delay,
}

/// The slow links of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowLink {
    /// The server that these links have in common.
    pub server: String,
    /// The servers at their other ends.
    pub peers: BTreeSet<String>,
    /// The figures of the slowest of these links.
    pub delay: Delay,
    /// The latency of the slowest disk behind that link, in microseconds.
    pub disk_us: u64,
}
