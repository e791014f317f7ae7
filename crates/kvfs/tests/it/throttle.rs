//! Slows background clients down while a test only waits for timers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Factor by which pauses grow. Each client still sends a few requests per second.
const SLOWDOWN: usize = 10;

/// Sets the pace of the clients that share it.
#[derive(Default)]
pub struct Throttle {
    is_on: AtomicBool,
}

impl Throttle {
    /// Slows the clients down until `waiting` has ended.
    pub async fn during<T>(&self, waiting: impl Future<Output = T>) -> T {
        self.is_on.store(true, Ordering::Relaxed);
        let output = waiting.await;
        self.is_on.store(false, Ordering::Relaxed);
        output
    }

    /// Pauses a client between two requests.
    pub async fn pause(&self, usual: Duration) {
        // Short steps bring the full load back in time for the next fault.
        for _ in 0..SLOWDOWN {
            // waits: to limit the load
            tokio::time::sleep(usual).await;
            if !self.is_on.load(Ordering::Relaxed) {
                break;
            }
        }
    }
}
