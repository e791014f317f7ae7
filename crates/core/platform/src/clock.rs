//! The interface to time.
//!
//! There are two clocks. Wall time is *data*, such as the time at which an object was written.
//! Monotonic time is used for *time-outs*. Safety depends on neither. Code waits with tokio's
//! timers, which a simulation can control.

use std::time::Duration;

/// A source of time.
pub trait Clock: Send + Sync + 'static {
    /// Returns Unix time in milliseconds. It is shown to people and signed into URLs. Safety must
    /// not depend on it.
    fn wall_ms(&self) -> u64;
    /// Returns the time since a fixed moment of this process. It never goes back.
    fn monotonic(&self) -> Duration;
}
