//! What a process needs from its machine, and the utilities that all asynchronous code shares.
//!
//! [`Disk`], [`Clock`] and [`Entropy`] are traits, so that the simulator can replace the machine.
//! The other modules are checked locks, a pool of buffers, caches, retries, and limits for rates.
//! Nothing here depends on objects or on the messages between servers.

pub mod background;
pub mod cache;
pub mod clock;
pub mod disk;
pub mod entropy;
pub mod invariant;
pub mod latency;
pub mod pace;
pub mod pages;
pub mod poison;
pub mod rate_limit;
pub mod request_id;
pub mod retry;
pub mod shares;
pub mod sync;
pub mod workers;

pub use clock::Clock;
pub use disk::{Disk, DiskFile};
pub use entropy::Entropy;
