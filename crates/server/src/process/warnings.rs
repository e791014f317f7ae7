//! The problems that the parts of a server have found, and that the status shows.

use health::Problem;
use platform::sync::Mutex;

/// The current warnings about this server, by their source. Each round of gossip copies them into
/// the server's report, from which the leader builds the status.
#[derive(Default)]
pub struct Warnings {
    /// Problems with the settings, which the start or an extension has found.
    pub settings: Mutex<Vec<String>>,
    /// Why the root key of the settings is not in effect, if so.
    pub root_key: Mutex<Option<&'static str>>,
    /// The problem of a built-in access key that was removed or disabled.
    pub built_in_key: Mutex<Option<Problem>>,
    /// The problems from the last check of whether this server could restart.
    pub next_start: Mutex<Vec<Problem>>,
    /// The SSD space or memory that this server will lack as its disks fill.
    pub growth: Mutex<Vec<Problem>>,
}
