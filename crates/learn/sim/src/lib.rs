//! Runs a whole cluster on one thread, with simulated disks, network, clock and entropy.
//!
//! Each process is started by [`server::start`], and runs the production code. One seed determines
//! the lost messages, and the unsynced writes that survive a power failure. Time is that of tokio,
//! and paused: it advances only when all tasks wait. So a minute of lease renewals takes
//! milliseconds, and timers never race with work.
//!
//! | Module | Contents |
//! |---|---|
//! | [`cluster`], [`configs`] | Starts, stops and kills processes |
//! | [`power`], [`mounts`], [`network`], [`directory`] | Faults of machines, disks and messages |
//! | [`brokers`] | The stand-in for message brokers |
//! | [`agreement`] | Checks of the Raft group at the end of every simulation |
//! | [`recorder`] | Records events for people who want to watch |
//! | [`injected_bug`] | Bugs that the tests in `simtest` must find |
//!
//! Limits: all file systems of a machine share one capacity. Tokio's scheduler is deterministic
//! only with the flag `tokio_unstable` from `.cargo/config.toml`. To make recordings repeatable
//! regardless, [`recorder`] sorts events that have the same time.

pub mod agreement;
pub mod brokers;
pub mod cluster;
pub mod configs;
mod coordinator_links;
pub mod directory;
pub mod injected_bug;
pub mod mounts;
pub mod network;
mod node_links;
pub mod options;
pub mod power;
pub mod process_id;
pub mod random;
pub mod recorder;
mod streams;
mod swaps;
mod watching;
