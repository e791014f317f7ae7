//! Runs the whole cluster on one thread with simulated disks, and compares it with a model.
//!
//! Data nodes, a coordinator and a gateway run the production code, including the background loops
//! and, optionally, the HTTP between them. Only the disk, network, clock and entropy are simulated.
//! One seed determines the requests, power failures, surviving unsynced writes and lost messages.
//! Time is that of tokio, and paused: it advances only when all tasks wait. So a minute of lease
//! renewals takes milliseconds, and timers never race with work.
//!
//! Example: seed 17. With three nodes, the power fails at the 29th disk write, during a put of
//! 1,535 bytes. After the restart, all keys are listed and read. If the put was acknowledged, its
//! bytes must be there. If not, either all of them or none may be there.
//!
//! | Module | Contents |
//! |---|---|
//! | [`power`], [`network`], [`directory`] | Faults of machines and messages |
//! | [`cluster`] | The production components, connected for the simulation |
//! | [`model`] | The correct responses |
//! | [`contents`], [`requests`], [`faults`] | Random objects, requests and faults |
//! | [`checks`] | Checks of the disks and tables |
//! | [`run_seed`] | Runs one simulation, determined by its seed |
//! | [`repair_run`] | Simulations of damage that needs repairs |
//! | [`rebuild_run`] | Simulations of a lost disk among many |
//! | [`disk_run`] | Simulations of devices that fail behind the page cache |
//! | [`recorder`] | Records events for people who want to watch |
//! | [`injected_bug`] | Bugs that the simulation must find |
//!
//! Limits: the random stories have only one coordinator. Over HTTP, the connection pool of hyper
//! uses the real time. The scheduler of tokio is seeded only with the flag in `.cargo/config.toml`,
//! so [`recorder`] also sorts the events of a moment.

pub mod checks;
pub mod cluster;
pub mod configs;
pub mod contents;
mod coordinator_lines;
pub mod directory;
pub mod disk_run;
pub mod faults;
pub mod injected_bug;
pub mod model;
pub mod network;
mod node_lines;
pub mod notes;
pub mod options;
mod panics;
pub mod power;
pub mod process_id;
pub mod random;
pub mod rebuild_run;
pub mod recorder;
pub mod repair_run;
pub mod requests;
pub mod run_seed;
pub mod server_client;
mod server_story;
mod story;
mod streams;
mod watching;
